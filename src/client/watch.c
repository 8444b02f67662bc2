/* SPDX-License-Identifier: Apache-2.0 */
/* This file implements WATCH. WATCH asks the shard of each key for the log position of
 * the key's last change. The connection keeps these positions for the next EXEC. */
#include "client/multi.h"

static bool is_error(struct bytes reply)
{
    /* A RESP error ends with a newline. A successful reply to WATCH is a list of binary
     * log indexes, so it ends with the top byte of an index. That byte cannot be a
     * newline before entry 2^59. */
    return reply.len > 0 && reply.at[reply.len - 1] == '\n';
}

struct watch {
    struct task task;
    /* The watched keys by shard. The task sends one request to each shard. */
    struct txn_plan *plan;
    uint32_t n_asked; /* The number of the plan's shards that have been asked. */
};

/* Stores one shard's reply to WATCH, which has the log index of each key's last change.
 * If the keys have moved to another shard since an earlier WATCH, EXEC will report that
 * the watched keys have changed. */
static void watches_keep(struct client *c, const struct task_result *last,
                         const struct plan_part *part)
{
    struct cursor in = cursor_of(last->bytes);
    struct forward f = {.n_watches = part->n_watches,
                        .watches = cursor_of(buf_bytes(&part->watches))};

    if (c->client_ctx.n_watches == 0) {
        c->queue_routed = last->routed_meta_version;
        c->client_ctx.multi_group = last->group;
    }
    if (c->client_ctx.multi_group.v != last->group.v) c->client_ctx.watches_cross_shard = true;
    for (uint32_t i = 0; i < f.n_watches; i++) {
        struct forward_watch w;
        uint64_t change;
        forward_next_watch(&f, &w);
        if (!get_u64(&in, &change)) return;
        w.last_change.v = change;
        forward_put_watch(&c->watches, &w);
        buf_put_u8(&c->watched_in, c->client_ctx.database);
        c->client_ctx.n_watches++;
    }
}

static void watch_call(struct server *s, struct watch *w, const struct plan_part *part)
{
    struct request *r = request_new(s, FORWARD_WATCH, part->group, 2);
    const struct forward f = {
        .kind = FORWARD_WATCH, .resp_version = 2, .n_watches = part->n_watches};

    forward_encode(&r->body, &f);
    buf_put(&r->body, part->watches.at, part->watches.len);
    r->reads_only = true;
    r->read = READ_LINEARIZABLE;
    r->position = part->position;
    r->routed_meta_version = w->plan->meta_version;
    task_submit_request(s, &w->task, r);
}

/* Sets the log position that each shard of the plan must have reached. Returns an error if
 * the client may not watch keys in these shards. */
static enum error_code plan_complete(const struct server *s, const struct client *c,
                                     struct txn_plan *p)
{
    const bool together = p->n_parts == 1 && multi_joins_group(c, p->parts[0].group);

    if (!together && !txn_cross_shard_is_allowed(s)) return ERROR_CROSSSLOT;
    for (uint32_t i = 0; i < p->n_parts; i++)
        p->parts[i].position = client_required_position(&c->client_ctx, p->parts[i].group);
    p->meta_version = s->meta.version;
    return ERROR_NONE;
}

/* Assigns the keys that are not watched yet to their new shards. */
static enum error_code plan_again(struct server *s, const struct client *c, struct watch *w)
{
    struct txn_plan *old = w->plan;
    enum error_code o = ERROR_NONE;

    w->plan = txn_plan_new(s, &c->client_ctx, false);
    for (uint32_t i = w->n_asked - 1; i < old->n_parts; i++) {
        struct forward f = {.n_watches = old->parts[i].n_watches,
                            .watches = cursor_of(buf_bytes(&old->parts[i].watches))};
        for (uint32_t k = 0; o == ERROR_NONE && k < f.n_watches; k++) {
            struct forward_watch key;
            forward_next_watch(&f, &key);
            o = txn_plan_add_watch(w->plan, &key);
        }
    }
    txn_plan_free(old);
    w->n_asked = 0;
    return o != ERROR_NONE ? o : plan_complete(s, c, w->plan);
}

static bool watch_step(struct server *s, struct task *t)
{
    struct watch *w = (struct watch *)(void *)t;
    struct client *c = client_of(t->reply->client_ctx);
    struct reply reply = {&t->reply->bytes, t->resp};

    if (t->last_result.outcome == ERROR_CLOSED &&
        w->plan->meta_version < s->meta.version_keyspaces) {
        const enum error_code o = plan_again(s, c, w);
        if (o != ERROR_NONE) return task_fail(t, o);
    }
    if (w->n_asked > 0) {
        const struct plan_part *part = &w->plan->parts[w->n_asked - 1];
        if (t->last_result.outcome != ERROR_NONE || is_error(t->last_result.bytes))
            return task_reply_with_last_result(t);
        if (t->last_result.bytes.len != part->n_watches * sizeof(uint64_t))
            return task_fail(t, ERROR_NOLEADER);
        client_record_position(&c->client_ctx, t->last_result.group, &t->last_result.seen, false);
        watches_keep(c, &t->last_result, part);
    }
    if (w->n_asked < w->plan->n_parts) {
        watch_call(s, w, &w->plan->parts[w->n_asked++]);
        return false;
    }
    reply_ok(&reply);
    return true;
}

static void watch_end(struct server *s, struct task *t)
{
    (void)s;
    txn_plan_free(((struct watch *)(void *)t)->plan);
}

static const struct task_kind watch_kind = {
    .size = sizeof(struct watch), .step = watch_step, .cleanup = watch_end};

static enum error_code watch_plan(const struct server *s, const struct client *c,
                                  struct txn_plan *p, const struct bytes *args, uint32_t n_args)
{
    for (uint32_t i = 1; i < n_args; i++) {
        const struct forward_watch w = {.key = args[i]};
        const enum error_code o = txn_plan_add_watch(p, &w);
        if (o != ERROR_NONE) return o;
    }
    return plan_complete(s, c, p);
}

void watch_command(struct server *s, struct client *c, const struct command *command,
                   const struct bytes *args, uint32_t n_args)
{
    if (c->multi) {
        client_reply_error_keep_multi(s, &c->client_ctx, "ERR WATCH inside MULTI is not allowed");
        return;
    }
    if (n_args - 1 > FORWARD_COMMANDS_MAX - c->client_ctx.n_watches) {
        client_reply_error(s, &c->client_ctx, "ERR too many keys are watched: at most 1048576");
        return;
    }
    const char *why = multi_size_error(s, c, args + 1, n_args - 1, command);
    if (why != NULL) {
        client_reply_error(s, &c->client_ctx, why);
        return;
    }
    struct txn_plan *p = txn_plan_new(s, &c->client_ctx, false);
    const enum error_code o = watch_plan(s, c, p, args, n_args);
    if (o != ERROR_NONE) {
        txn_plan_free(p);
        client_reply_error_code(s, &c->client_ctx, o);
        return;
    }
    struct watch *w = task_new(s, &c->client_ctx, &watch_kind);
    w->plan = p;
    task_start(s, &w->task);
}
