/* SPDX-License-Identifier: Apache-2.0 */
/* This file implements WATCH. WATCH queries the shard of each key for the log position of the key's
 * last change. The connection keeps these positions for the next EXEC. A WATCH of many keys works
 * like several smaller ones, each in an event loop iteration of its own. */
#include "client/multi.h"
#include "route/request/task.h"

static bool is_watch_error_reply(struct bytes reply)
{
    /* A RESP error ends with a newline. A successful reply to WATCH is a list of binary
     * log indexes, so it ends with the top byte of an index. That byte cannot be a
     * newline before entry 2^59. */
    return reply.len > 0 && reply.at[reply.len - 1] == '\n';
}

struct watch_task {
    struct task task;
    struct buf command;      /* The WATCH, encoded by forward_put_command(). */
    struct cursor next_keys; /* The keys in `command` that have not been in a plan yet. */
    /* The current batch of keys, by shard. The task sends one request to each shard. */
    struct txn_plan *plan;
    uint32_t n_requested; /* The number of the plan's shards that have been sent a request. */
};

/* Stores one shard's reply to WATCH, which has the log index of each key's last change.
 * If the keys have moved to another shard since an earlier WATCH, EXEC will report that
 * the watched keys have changed. */
static void store_watched_keys(struct client *c, const struct task_result *last,
                               const struct plan_part *part)
{
    struct cursor in = cursor_of(last->bytes);
    struct cursor keys = cursor_of(buf_bytes(&part->watches));
    struct forward_watch w;

    if (c->client_ctx.n_watches == 0) {
        c->queue_meta_version = last->routed_meta_version;
        c->client_ctx.multi_group = last->group;
    }
    if (c->client_ctx.multi_group.v != last->group.v) c->client_ctx.watches_cross_shard = true;
    while (forward_get_watch(&keys, &w) && get_u64(&in, &w.last_change.v)) {
        forward_put_watch(&c->watches, &w);
        buf_put_u8(&c->watch_databases, c->client_ctx.database);
        c->client_ctx.n_watches++;
    }
}

static void submit_watch_request(struct server *s, struct watch_task *w,
                                 const struct plan_part *part)
{
    const struct forward f = {
        .kind = FORWARD_WATCH, .resp_version = 2, .n_watches = part->n_watches};
    struct request *r = request_new(s, part->group, &f);
    buf_put(&r->body, part->watches.at, part->watches.len);
    r->reads_only = true;
    r->position = part->position;
    r->routed_meta_version = w->plan->meta_version;
    task_submit_request(s, &w->task, r);
}

/* Sets the log position that each shard of the plan must have reached. Returns an error if
 * the client may not watch keys in these shards. */
static enum error_code set_required_positions(const struct server *s, const struct client *c,
                                              struct txn_plan *p)
{
    const bool in_one_shard = p->n_parts == 1 && multi_all_keys_in_group(c, p->parts[0].group);

    if (!in_one_shard && !txn_cross_shard_is_allowed(s)) return ERROR_CROSSSLOT;
    for (uint32_t i = 0; i < p->n_parts; i++)
        p->parts[i].position = client_required_position(&c->client_ctx, p->parts[i].group);
    p->meta_version = s->meta.version;
    return ERROR_NONE;
}

/* Routes the keys that are not watched yet again, because they may have moved to other shards. */
static enum error_code replan_remaining_keys(struct server *s, const struct client *c,
                                             struct watch_task *w)
{
    struct txn_plan *old = w->plan;
    enum error_code error = ERROR_NONE;

    w->plan = txn_plan_new(s, &c->client_ctx, false);
    for (uint32_t i = w->n_requested - 1; i < old->n_parts; i++) {
        struct cursor keys = cursor_of(buf_bytes(&old->parts[i].watches));
        struct forward_watch key;
        while (error == ERROR_NONE && forward_get_watch(&keys, &key))
            error = txn_plan_add_watch(w->plan, &key);
    }
    txn_plan_free(old);
    w->n_requested = 0;
    return error != ERROR_NONE ? error : set_required_positions(s, c, w->plan);
}

/* Replaces the plan with one for the next batch of keys. */
static enum error_code plan_next_keys(struct server *s, const struct client *c,
                                      struct watch_task *w)
{
    struct forward_watch key = {0};

    if (w->plan != NULL) txn_plan_free(w->plan);
    w->plan = txn_plan_new(s, &c->client_ctx, false);
    w->n_requested = 0;
    for (uint32_t n = request_args_per_step(s) / 4 + 1; n > 0 && get_blob(&w->next_keys, &key.key);
         n--)
        if (txn_plan_add_watch(w->plan, &key) != ERROR_NONE) return w->plan->failure;
    return set_required_positions(s, c, w->plan);
}

static bool watch_step(struct server *s, struct task *t)
{
    struct watch_task *w = (struct watch_task *)(void *)t;
    struct client *c = client_of_ctx(t->reply->client_ctx);
    enum error_code error = ERROR_NONE;

    if (w->n_requested == 0)
        error = plan_next_keys(s, c, w);
    else if (t->last_result.outcome == ERROR_CLOSED &&
             w->plan->meta_version < s->meta.version_keyspaces)
        error = replan_remaining_keys(s, c, w);
    if (error != ERROR_NONE) return task_fail(t, error);
    if (w->n_requested > 0) {
        const struct plan_part *part = &w->plan->parts[w->n_requested - 1];
        if (t->last_result.outcome != ERROR_NONE || is_watch_error_reply(t->last_result.bytes))
            return task_reply_with_last_result(t);
        if (t->last_result.bytes.len != part->n_watches * sizeof(uint64_t))
            return task_fail(t, ERROR_NOLEADER);
        client_record_position(&c->client_ctx, t->last_result.group, &t->last_result.seen, false);
        store_watched_keys(c, &t->last_result, part);
    }
    if (w->n_requested < w->plan->n_parts) {
        submit_watch_request(s, w, &w->plan->parts[w->n_requested++]);
        return false;
    }
    if (cursor_remaining(&w->next_keys) > 0) {
        w->n_requested = 0;
        task_schedule_wakeup(s, s->now);
        return false;
    }
    reply_ok(TASK_REPLY(t));
    return true;
}

static void watch_task_cleanup(struct server *s, struct task *t)
{
    struct watch_task *w = (struct watch_task *)(void *)t;

    (void)s;
    txn_plan_free(w->plan);
    buf_free(&w->command);
}

static const struct task_kind watch_task_kind = {
    .size = sizeof(struct watch_task), .step = watch_step, .cleanup = watch_task_cleanup};

void watch_command(struct server *s, struct client *c, const struct command *command,
                   const struct bytes *args, uint32_t n_args)
{
    if (c->in_multi) {
        client_reply_error_keep_multi(s, &c->client_ctx, "ERR WATCH inside MULTI is not allowed");
        return;
    }
    if (n_args - 1 > FORWARD_COMMANDS_MAX - c->client_ctx.n_watches) {
        client_reply_error(s, &c->client_ctx, "ERR too many keys are watched: at most 1048576");
        return;
    }
    const char *why = multi_check_size(s, c, args + 1, n_args - 1, command);
    if (why != NULL) {
        client_reply_error(s, &c->client_ctx, why);
        return;
    }
    struct watch_task *w = task_new(s, &c->client_ctx, &watch_task_kind);
    struct bytes name;
    w->command = buf_new(s->mem);
    large_command_put(s, &w->command, args, n_args);
    w->next_keys = cursor_of(buf_bytes(&w->command));
    check(forward_get_n_args(&w->next_keys, &n_args) && get_blob(&w->next_keys, &name));
    task_start(s, &w->task);
}
