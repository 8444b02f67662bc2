/* SPDX-License-Identifier: Apache-2.0 */
/* Collects and reports the warnings of administrative commands. See warnings.h. */
#include "controller/reconcile/warnings.h"

#include "context/event_log.h"
#include "controller/reshard/move_check.h"
#include "route/cross_slot.h"
#include "route/request/task.h"
#include "shard/txn/lock_move.h"
#include "wire/status_record.h"

/* ---- on each server: measuring ---- */

/* Returns the locks and requests of a keyspace that this server knows of. If `prefix` is not empty,
 * only keys with that prefix count. */
static struct status_activity measure_keyspace_activity(struct server *s, uint32_t keyspace,
                                                        struct bytes prefix)
{
    const struct keyspace_stats *stats = keyspace_stats_of(s, keyspace);
    struct status_activity a = {
        .cross_slot_requests = prefix.len > 0 ? cross_slot_has_prefix(s, prefix)
                                              : stats->cross_slot_requests,
        .is_prefix_mixed = prefix.len > 0 && cross_slot_mixes_prefix(s, prefix),
        .feed_requests = stats->feed_requests,
    };
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, keyspace, i)) != NULL; i++) {
        struct shard *replica = server_find_replica(s, shard->group);
        if (replica == NULL || !shard_is_ready_leader(replica) || shard_is_leaderless(replica))
            continue;
        a.uses_locks |= lock_was_ever_granted(replica);
        a.locks += prefix.len > 0 ? lock_count_prefix(replica, prefix) : shard_count_locks(replica);
    }
    return a;
}

void warnings_encode_activity(struct server *s, const struct report *request, struct buf *out)
{
    struct cursor in = cursor_of(request->records);
    struct status_record record;

    if (!status_record_find(&in, STATUS_RECORD_ACTIVITY, &record)) return;
    record.as.activity = measure_keyspace_activity(s, request->keyspace, record.as.activity.prefix);
    status_record_put(out, &record);
}

/* ---- on the client's server: collecting ---- */

static void add_activity(struct keyspace_activity *sum, const struct status_activity *a)
{
    sum->locks += a->locks;
    sum->uses_locks |= a->uses_locks != 0;
    sum->cross_slot_requests += a->cross_slot_requests;
    sum->is_prefix_mixed |= a->is_prefix_mixed != 0;
    sum->is_feed_read |= a->feed_requests > 0;
}

void warning_check_begin(struct server *s, struct warning_check *c, const struct bytes *args,
                         uint32_t n_args)
{
    const struct keyspace_transition *t = &c->transition;
    struct status_record request = {.kind = STATUS_RECORD_ACTIVITY};
    struct buf records = buf_new(s->mem);

    *c = (struct warning_check){.text = buf_new(s->mem)};
    if (!warnings_for_command(&s->meta, args, n_args, &c->transition, &c->text)) return;
    const bool is_new = t->kind == TRANSITION_CREATE || t->kind == TRANSITION_ADOPT;
    request.as.activity = (struct status_activity){.prefix = is_new ? args[2] : BYTES_OF("")};
    status_record_put(&records, &request);
    c->gather = gather_start_with_records(s, REPORT_GET_ACTIVITY, t->source, buf_bytes(&records));
    buf_free(&records);

    const struct status_activity own = measure_keyspace_activity(s, t->source,
                                                                 request.as.activity.prefix);
    add_activity(&c->activity, &own);
}

bool warning_check_is_ready(struct server *s, struct warning_check *c)
{
    return c->gather == NULL || gather_is_complete(s, c->gather);
}

/* Adds the keys and the data size of the largest replica of each shard. */
static void add_keyspace_sizes(const struct server *s, const struct gather *g,
                               struct keyspace_activity *sum)
{
    const struct meta_shard *shard;

    sum->is_size_known = true;
    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, g->keyspace, i)) != NULL; i++) {
        struct report_row largest = {.keys = 0};
        for (uint32_t p = 0; p < g->n_parts; p++) {
            const struct report_row *row = gather_find_row(&g->parts[p], shard->group);
            if (row != NULL && row->keys >= largest.keys) largest = *row;
        }
        sum->keys += largest.keys;
        sum->data_bytes += largest.usage.data_bytes;
        sum->is_size_known &= largest.has_usage;
    }
}

/* Completes c->text with the replies that have arrived. */
static void finish_warning_check(struct server *s, struct warning_check *c)
{
    struct status_record record;

    if (c->gather == NULL) return;
    for (uint32_t i = 0; i < c->gather->n_parts; i++) {
        struct cursor in = cursor_of(buf_bytes(&c->gather->parts[i].records));
        if (status_record_find(&in, STATUS_RECORD_ACTIVITY, &record))
            add_activity(&c->activity, &record.as.activity);
    }
    add_keyspace_sizes(s, c->gather, &c->activity);
    warnings_for_activity(&c->transition, &c->activity, &c->text);
}

void warning_check_log(struct server *s, struct warning_check *c)
{
    struct bytes line;

    finish_warning_check(s, c);
    for (struct bytes rest = buf_bytes(&c->text); bytes_pop_until(&rest, '\n', &line);) {
        const char *text = (const char *)line.at;
        server_log(s, LOG_WARNING, "side effect of an administrative command: %.*s", (int)line.len,
                   text);
        event_log_add(s, CLUSTER_EVENT_SIDE_EFFECT, BYTES_OF(""),
                      bytes_of_str(c->transition.name.at),
                      "Side effect of an administrative command: %.*s", (int)line.len, text);
    }
    warning_check_free(s, c);
}

void warning_check_free(struct server *s, struct warning_check *c)
{
    if (c->gather != NULL) gather_release(s, c->gather);
    c->gather = NULL;
    buf_free(&c->text);
}

/* ---- DRYRUN ---- */

struct dry_run {
    struct task task;
    struct warning_check check;
    struct move_check *move; /* NULL if the command would start no resharding. */
};

static bool dry_run_step(struct server *s, struct task *t)
{
    struct dry_run *d = (struct dry_run *)(void *)t;
    struct warning_check *c = &d->check;
    struct reply reply = {&t->reply->bytes, t->resp};
    struct bytes line;
    uint32_t n = 0;

    if (reply.out->len > 0) return true; /* Validation has written an error. */
    if (d->move != NULL && !move_check_step(s, d->move, t->reply->client_ctx)) return false;
    if (d->move != NULL && move_check_reply_if_refused(d->move, &reply)) return true;
    if (!warning_check_is_ready(s, c)) return false;
    if (d->move != NULL) move_check_append_warnings(d->move, &c->text);
    finish_warning_check(s, c);
    for (struct bytes rest = buf_bytes(&c->text); bytes_pop_until(&rest, '\n', &line);)
        n++;
    reply_array(&reply, n);
    for (struct bytes rest = buf_bytes(&c->text); bytes_pop_until(&rest, '\n', &line);)
        reply_bulk(&reply, line);
    return true;
}

static void free_dry_run(struct server *s, struct task *t)
{
    struct dry_run *d = (struct dry_run *)(void *)t;

    if (d->move != NULL) move_check_free(s, d->move);
    warning_check_free(s, &d->check);
}

/* Evaluates the command on this server's metadata, and discards the change. If the command
 * fails, appends the error reply to `out`. */
static void validate_command_locally(struct server *s, const struct bytes *args, uint32_t n_args,
                                     struct buf *out)
{
    struct buf effects = buf_new(s->mem);
    struct meta_change change = {&effects};
    struct reply reply = {out, 2};

    if (bytes_equal_nocase(args[0], "server"))
        meta_eval_server_command(&s->meta, NULL, args, n_args, &change, &reply);
    else
        meta_eval_keyspace_command(&s->meta, NULL, args, n_args, &change, &reply);
    if (out->at[0] != '-') out->len = 0;
    buf_free(&effects);
}

bool warnings_handle_dry_run(struct server *s, struct client_ctx *c, const struct command *command,
                             const struct bytes *args, uint32_t n_args)
{
    static const struct task_kind kind = {
        .size = sizeof(struct dry_run), .step = dry_run_step, .cleanup = free_dry_run};

    /* The last argument of SERVER REPLACE is a server name, even if it is "DRYRUN". */
    if (n_args < 4 || command->id == COMMAND_SERVER_REPLACE ||
        !bytes_equal_nocase(args[n_args - 1], "dryrun"))
        return false;
    struct dry_run *d = task_new(s, c, &kind);
    validate_command_locally(s, args, n_args - 1, &d->task.reply->bytes);
    warning_check_begin(s, &d->check, args, n_args - 1);
    if (command->id == COMMAND_KEYSPACE_CREATE || command->id == COMMAND_KEYSPACE_ALTER)
        d->move = move_check_begin(s, args, n_args - 1, false);
    task_start(s, &d->task);
    return true;
}
