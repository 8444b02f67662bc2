/* SPDX-License-Identifier: Apache-2.0 */
/* Receives, distributes and saves the reports of backups and standbys. See registrations.h. */
#include "controller/retention/registrations.h"

#include "meta/record.h"
#include "route/request/task.h"

enum { SAVE_INTERVAL_MS = 60000 };

/* ---- this server's copy ---- */

static void log_change(struct server *s, const struct registration *r, const char *event)
{
    if (s->phase == PHASE_RUNNING)
        server_log(s, LOG_INFO, "%s %s '%s'", event, registration_kind_name(r), r->name.at);
}

bool registrations_apply_effect(struct server *s, const struct effect *e)
{
    struct retention *all = s->controller->retention;
    struct registration r;
    struct bytes name;

    if (!registration_parse_key(e->key, &name)) return false;
    const struct registration *old = registration_find(&all->saved, name);
    if (e->kind == EFFECT_DELETE) {
        if (old != NULL) log_change(s, old, "unregistered");
        registration_remove(&all->saved, name);
        registration_remove(&all->latest, name);
    } else if (registration_decode(e->value, &r) && registration_put(&all->saved, &r)) {
        if (old == NULL) log_change(s, &r, "registered");
        (void)registration_put(&all->latest, &r);
    } else {
        controller_exit_on_newer_meta(s);
    }
    all->needs_checkpoint = all->is_tracking_replicas = true;
    all->update_at = s->now;
    return true;
}

void registrations_clear(struct server *s)
{
    s->controller->retention->saved.n = s->controller->retention->latest.n = 0;
}

bool registrations_on_report(struct server *s, struct bytes value)
{
    struct retention *all = s->controller->retention;
    struct registration r;

    if (!registration_decode(value, &r)) return false;
    if (registration_find(&all->saved, meta_text_bytes(&r.name)) != NULL)
        (void)registration_put(&all->latest, &r);
    return true;
}

/* ---- commands ---- */

static bool reply_with_meta_result(struct server *s, struct task *t)
{
    (void)s;
    return task_reply_with_last_result(t);
}

static void forward_to_meta_leader(struct server *s, struct client_ctx *c, const struct bytes *args,
                                   uint32_t n_args)
{
    if (s->meta.cluster.feature_level < META_FEATURE_REGISTRATION) {
        client_reply_error(s, c,
                           "ERR backups and standbys can register only from feature level 5; "
                           "upgrade all servers");
        return;
    }
    struct task *t = task_new_wait(s, c, reply_with_meta_result, NULL);
    task_submit_request(s, t, request_new_for_meta_leader(s, c->resp, args, n_args));
    task_start(s, t);
}

/* Returns whether the meta shard must store the report `r`. `saved` may be NULL. */
static bool must_save(const struct registration *saved, const struct registration *r)
{
    return saved == NULL || r->kind != saved->kind || r->retain_from_ms < saved->retain_from_ms ||
           (r->time_ms == 0) != (saved->time_ms == 0) ||
           (r->problem.len == 0) != (saved->problem.len == 0) ||
           (r->difference.len == 0) != (saved->difference.len == 0) ||
           (r->exception.len == 0) != (saved->exception.len == 0) ||
           r->verified_ms != saved->verified_ms || r->verify_every_ms != saved->verify_every_ms ||
           r->reported_ms - saved->reported_ms >= SAVE_INTERVAL_MS;
}

static void distribute_report(struct server *s, const struct registration *r)
{
    struct buf value = buf_new(s->mem);

    (void)registration_put(&s->controller->retention->latest, r);
    registration_encode(&value, r);
    for (uint32_t i = 0; i < s->meta.n_servers; i++)
        retention_send(s, s->meta.servers[i]->id, (struct group_id){META_GROUP}, RETENTION_REPORT,
                       buf_bytes(&value));
    buf_free(&value);
}

enum { OLD_REPORT_ARGS = 7 };

/* Returns `args`, or a copy in `out` with a warning. The `sennit mirror` of version 0.4.0 cannot
 * notice that its source is newer, but only that version reports a warning without options. */
static const struct bytes *warn_of_old_mirror(const struct server *s, const struct bytes *args,
                                              uint32_t n_args, struct bytes out[OLD_REPORT_ARGS])
{
    struct bytes name = args[2];

    if (n_args != OLD_REPORT_ARGS || args[n_args - 1].len > 0 ||
        s->meta.cluster.feature_level < META_FEATURE_VERIFICATION)
        return args;
    while (name.len > 0 && !bytes_start_with(name, "to cluster "))
        name = (struct bytes){name.at + 1, name.len - 1};
    if (name.len == 0) return args;
    memcpy(out, args, n_args * sizeof *args);
    out[n_args - 1] = BYTES_OF(
        "the standby is older than its source, and stops at the first data that needs the newer "
        "version; upgrade the standby's servers and `sennit mirror`");
    return out;
}

void registrations_report_command(struct server *s, struct client_ctx *c, const struct bytes *args,
                                  uint32_t n_args)
{
    const struct retention *all = s->controller->retention;
    struct buf error = buf_new(s->mem);
    struct bytes amended[OLD_REPORT_ARGS];
    struct registration r;

    args = warn_of_old_mirror(s, args, n_args, amended);
    if (registration_has_options(n_args) &&
        s->meta.cluster.feature_level < META_FEATURE_VERIFICATION) {
        client_reply_error(s, c,
                           "ERR the options of BACKUP REPORT need feature level 6; upgrade all "
                           "servers");
        return;
    }
    if (!registration_parse_report(&all->latest, args, n_args, s->wall, &r,
                                   &(struct reply){&error, c->resp})) {
        buf_put(immediate_reply_begin(c).out, error.at, error.len);
        immediate_reply_end(s, c);
        buf_free(&error);
        return;
    }
    const struct registration *saved = registration_find(&all->saved, args[2]);
    /* Distribute the report first, so that it takes effect even if the meta shard has no leader. */
    if (saved != NULL) distribute_report(s, &r);
    if (must_save(saved, &r))
        forward_to_meta_leader(s, c, args, n_args);
    else
        client_reply_simple(s, c, "OK");
}

void registrations_unregister_command(struct server *s, struct client_ctx *c,
                                      const struct bytes *args, uint32_t n_args)
{
    forward_to_meta_leader(s, c, args, n_args);
}

void registrations_submit(struct server *s, const struct bytes *args, uint32_t n_args)
{
    const struct retention *all = s->controller->retention;
    const struct registration *saved = registration_find(&all->saved, args[2]);
    struct buf error = buf_new(s->mem);
    struct registration r;
    const bool is_report = registration_parse_report(&all->latest, args, n_args, s->wall, &r,
                                                     &(struct reply){&error, 2});

    buf_free(&error);
    if (is_report && saved != NULL) distribute_report(s, &r);
    if (!is_report || must_save(saved, &r))
        request_submit(s, request_new_for_meta_leader(s, 2, args, n_args));
}
