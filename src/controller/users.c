/* SPDX-License-Identifier: Apache-2.0 */
/* Puts committed changes of the users into effect. See users.h. */
#include "controller/users.h"

#include "base/mutation.h"
#include "controller/controller.h"
#include "controller/meta_position.h"
#include "meta/users.h"
#include "replication/raft/raft.h"
#include "shard/replica/durable_commit.h"

/* A starting server waits at most this long for the changes that it has missed. Without a
 * quorum, the server then continues with the users that it has. */
enum { CATCH_UP_MS = 2000 };

bool users_apply_effect(struct server *s, const struct effect *e)
{
    if (e->kind != EFFECT_PUT || !bytes_equal(e->key, META_USERS_KEY)) return false;
    if (!meta_users_is_valid(e->value)) {
        controller_exit_on_newer_meta(s);
        return true;
    }
    buf_set(&s->users->committed, e->value);
    return true;
}

/* ---- enforcing changes ---- */

/* Returns whether the pending record of the ACL users (users->saving) would survive a restart. */
static bool is_users_record_saved(struct server *s, struct group_state *meta)
{
    const struct users *u = s->users;
    bool must_step = false;

    if (store_checkpoint_base(shard_store(meta->shard)).index.v >= u->saving_index.v) return true;
    if (u->enforced.len == 0) return false;
    const bool is_logged = shard_commit_is_logged(meta->shard, u->saving_index, s->durable,
                                                  &must_step);
    if (must_step) group_state_mark_dirty(s, meta);
    return is_logged;
}

static void enforce_users_if_saved(struct server *s, struct group_state *meta)
{
    struct users *u = s->users;

    if (u->saving.len == 0) return;
    if (!is_users_record_saved(s, meta) && s->store_errno == 0 &&
        !IS_MUTANT(s->config.mutant, users_unsaved))
        return;
    if (!users_enforce(s, buf_bytes(&u->saving))) {
        controller_exit_on_newer_meta(s);
        return;
    }
    server_log(s, LOG_INFO, "enforcing revision %llu of the users (%u users)",
               (unsigned long long)meta_users_revision(buf_bytes(&u->enforced)), u->n);
    u->enforced_index = u->saving_index;
    buf_free(&u->saving);
}

/* Starts saving the newest record of the ACL users. An earlier save is allowed to finish first.
 * Otherwise frequent changes could keep any of them from taking effect. */
static void save_users_if_changed(struct server *s, struct group_state *meta)
{
    struct users *u = s->users;

    if (u->saving.len > 0 || meta_users_revision(buf_bytes(&u->committed)) <=
                                 meta_users_revision(buf_bytes(&u->enforced)))
        return;
    buf_put(&u->saving, u->committed.at, u->committed.len);
    u->saving_index = shard_applied_index(meta->shard);
    shard_request_checkpoint(meta->shard);
    group_state_mark_dirty(s, meta);
    enforce_users_if_saved(s, meta);
}

void users_on_meta_replaced(struct server *s)
{
    struct users *u = s->users;

    buf_free(&u->saving);
    if (bytes_equal(buf_bytes(&u->committed), buf_bytes(&u->enforced))) return;
    if (!users_enforce(s, buf_bytes(&u->committed))) controller_exit_on_newer_meta(s);
}

/* ---- startup ---- */

static void on_meta_position_reply(struct server *s, struct request *r,
                                   const struct forward_reply *reply, enum error_code error)
{
    (void)r;
    if (error != ERROR_NONE || reply->position.index.v == 0) return;
    s->users->catch_up = CATCH_UP_INDEX_KNOWN;
    s->users->catch_up_index = reply->position.index;
}

/* Returns whether this server enforces the changes that it missed while it was down, or
 * has waited long enough for them. */
static bool have_users_caught_up(struct server *s)
{
    struct users *u = s->users;

    if (u->committed.len == 0 || s->meta.n_servers == 1) return true;
    if (u->catch_up == CATCH_UP_NEW) {
        struct request *r = meta_position_request(s);
        u->catch_up = CATCH_UP_REQUESTED;
        u->catch_up_started_at = s->now;
        r->origin = FROM_SERVER;
        r->on_done = on_meta_position_reply;
        request_submit(s, r);
    }
    return s->now.ns >= u->catch_up_started_at.ns + server_timeout_ns(s, CATCH_UP_MS, 8) ||
           (u->catch_up == CATCH_UP_INDEX_KNOWN && u->enforced_index.v >= u->catch_up_index.v);
}

static bool are_users_known(struct server *s, const struct shard *meta)
{
    if (IS_MUTANT(s->config.mutant, users_unknown)) return s->meta.has_cluster;
    return meta_server(&s->meta, s->identity.server) != NULL && have_users_caught_up(s) &&
           s->users->enforced_index.v >= shard_raft_status(meta).commit.v;
}

/* Stops enforcing initial-users-file in a cluster that was created without users. Otherwise this
 * server would differ from the others, and the first ACL SETUSER would drop the file's users. */
static void discard_unstored_initial_users(struct server *s)
{
    if (s->users->committed.len > 0 || s->config.initial_users.len == 0) return;
    s->config.initial_users.len = 0;
    users_on_password_change(s);
    server_log(s, LOG_WARNING,
               "initial-users-file ignored: the cluster was created without it, and has only the "
               "user default; create the users with ACL SETUSER");
}

void users_enforce_saved_changes(struct server *s)
{
    struct users *u = s->users;
    struct group_state *meta = server_group_state_find(s, (struct group_id){META_GROUP});

    if (meta == NULL || meta->shard == NULL || s->controller->needs_meta_rebuild) return;
    /* After a restart, first apply the committed log, which may have newer ACL users than the
     * checkpoint. */
    if (u->enforced_index.v == 0 &&
        shard_applied_index(meta->shard).v < shard_raft_status(meta->shard).commit.v)
        return;
    enforce_users_if_saved(s, meta);
    save_users_if_changed(s, meta);
    if (u->saving.len == 0) u->enforced_index = shard_applied_index(meta->shard);
    if (UNLIKELY(!u->are_known)) {
        u->are_known = are_users_known(s, meta->shard);
        if (u->are_known) discard_unstored_initial_users(s);
    }
}
