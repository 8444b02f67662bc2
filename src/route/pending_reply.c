/* SPDX-License-Identifier: Apache-2.0 */
/* Implements pending replies and their reply conditions (see pending_reply.h).
 *
 * The commands that a client sends to one shard in one event loop iteration share a
 * pending reply. Their replies are appended, and the pending reply waits for the
 * strictest of their conditions. If that condition is lost, each reply becomes an error.
 * Commands of a later iteration get a new pending reply, because otherwise a client that
 * keeps sending would postpone its oldest reply forever. */
#include "base/mutation.h"
#include "route/audit_results.h"
#include "route/route.h"
#include "shard/shard.h"

enum {
    POOLED_REPLIES_MAX = 4096,
    /* When a pending reply is kept for reuse, its buffer is freed if it is larger than
     * this. */
    POOLED_REPLY_BYTES_MAX = 4096,
    /* One pending reply can hold the replies to several commands. Once it has reached
     * this size, further replies go into a new pending reply. */
    REPLY_APPEND_BYTES_MAX = 256 * 1024,
    /* A reply buffer's unused capacity is freed only after the buffer has grown by this much in one
     * step. Otherwise small replies would make the buffer grow and shrink repeatedly. */
    TRIM_AFTER_BYTES = 16 * 1024,
};

/* ---- allocation ---- */

static struct pending_reply *alloc_pending_reply(struct server *s)
{
    struct pending_reply *a = s->route->reply_pool;

    if (a == NULL) {
        a = mem_alloc_zeroed(s->mem, sizeof *a);
        a->bytes = buf_new(s->mem);
        return a;
    }
    s->route->reply_pool = a->next;
    s->route->n_pooled_replies--;
    const struct buf bytes = a->bytes;
    *a = (struct pending_reply){.bytes = bytes};
    return a;
}

void pending_reply_free(struct server *s, struct pending_reply *a)
{
    check(a->client_ctx == NULL);
    check(a->condition_next == NULL);

    if (UNLIKELY(a->audit_lines != NULL)) audit_results_finish(s, a, AUDIT_ABANDONED);
    calls_discard_timings(s, a);
    client_memory_release_reply(s, a);
    external_section_release(&a->external);
    if (a->pubsub_messages.cap > 0) buf_free(&a->pubsub_messages);
    if (a->bytes.cap > POOLED_REPLY_BYTES_MAX) buf_free(&a->bytes);
    if (s->route->n_pooled_replies == POOLED_REPLIES_MAX) {
        buf_free(&a->bytes);
        mem_free(s->mem, a, sizeof *a);
        return;
    }
    a->bytes.len = 0;
    a->next = s->route->reply_pool;
    s->route->reply_pool = a;
    s->route->n_pooled_replies++;
}

void pending_reply_pool_free(struct server *s)
{
    while (s->route->reply_pool != NULL) {
        struct pending_reply *a = s->route->reply_pool;
        s->route->reply_pool = a->next;
        buf_free(&a->bytes);
        mem_free(s->mem, a, sizeof *a);
    }
}

static bool replies_are_muted(const struct client_ctx *c)
{
    return c->reply_off || c->reply_skip;
}

static struct pending_reply *append_pending_reply(struct client_ctx *c,
                                                  enum pending_reply_state state)
{
    struct pending_reply *a = alloc_pending_reply(c->server);

    a->state = state;
    a->client_ctx = c;
    a->is_muted = replies_are_muted(c);
    a->first_command_number = c->commands_total;
    if (c->last_reply == NULL)
        c->first_reply = a;
    else
        c->last_reply->next = a;
    c->last_reply = a;
    c->n_empty_replies += state == PENDING_REPLY_FILLING;
    c->n_unready_replies += state != PENDING_REPLY_READY;
    return a;
}

struct pending_reply *pending_reply_reserve(struct client_ctx *c)
{
    return append_pending_reply(c, PENDING_REPLY_FILLING);
}

struct pending_reply *pending_reply_new_for_request(struct server *s, struct request *r)
{
    struct pending_reply *a = alloc_pending_reply(s);

    a->owner_request = r;
    return a;
}

/* ---- filling ---- */

void pending_reply_copy(const struct pending_reply *a, struct buf *out)
{
    const size_t external_at = a->external.block != NULL ? a->external.insert_offset : a->bytes.len;

    buf_put(out, a->bytes.at, external_at);
    if (a->external.block == NULL) return;
    buf_put(out, a->external.block->bytes.at + a->external.block_offset, a->external.len);
    if (external_at < a->bytes.len)
        buf_put(out, a->bytes.at + external_at, a->bytes.len - external_at);
}

void pending_reply_trim(struct pending_reply *a)
{
    struct buf *b = &a->bytes;

    if (b->cap - b->len <= POOLED_REPLY_BYTES_MAX) return;
    b->at = mem_resize(b->mem, b->at, b->cap, b->len);
    b->cap = b->len;
}

/* Updates the total of all client buffers after the buffers of `a` have changed. A buffer's
 * capacity can be twice its content, which matters when memory is short. */
static void charge_reply_memory(struct pending_reply *a, bool grew_much)
{
    struct server *s = a->client_ctx->server;

    if (UNLIKELY(grew_much) &&
        s->route->memory.total_bytes + a->bytes.cap > s->route->memory.limit_bytes / 4)
        pending_reply_trim(a);
    client_memory_charge_reply(s, a);
}

static void update_reply_accounting(struct pending_reply *a)
{
    if (a->client_ctx == NULL) return;
    if (a->is_muted && a->state == PENDING_REPLY_READY) {
        if (a->client_ctx->discarded_reply != NULL) audit_results_save_reply(a);
        a->bytes.len = 0;
        external_section_release(&a->external);
    }
    a->client_ctx->pending_reply_bytes += pending_reply_len(a);
    a->client_ctx->pending_reply_bytes -= a->counted_bytes;
    if (client_memory_needs_recount(a))
        charge_reply_memory(a, pending_reply_len(a) >= a->counted_bytes + TRIM_AFTER_BYTES);
    a->counted_bytes = pending_reply_len(a);
}

/* Called when `a` gets its content. Removes `a` from the client's counters of commands without a
 * reply and of their bytes, which control backpressure. */
static void on_reply_filled(struct server *s, struct pending_reply *a)
{
    struct client_ctx *c = a->client_ctx;

    if (a->state != PENDING_REPLY_FILLING || c == NULL) return;
    check(c->n_empty_replies > 0);
    c->n_empty_replies--;
    c->pending_command_bytes -= a->command_bytes;
    a->command_bytes = 0;
    if (c->is_backpressured) client_schedule_flush(s, c);
}

static void on_client_reply_ready(struct server *s, struct client_ctx *c)
{
    check(c->n_unready_replies > 0);
    c->n_unready_replies--;
    if (c->n_unready_replies > 0 || !c->awaits_all_replies) return;
    c->awaits_all_replies = false;
    client_schedule_parse(s, c);
}

static void deliver_to_owner_request(struct server *s, struct pending_reply *a,
                                     enum error_code error)
{
    struct request *r = a->owner_request;

    a->owner_request = NULL;
    s->route->request_hooks.on_condition_result(s, r, a, error);
    pending_reply_free(s, a);
}

static bool is_outage_error(const struct pending_reply *a)
{
    const struct bytes reply = buf_bytes(&a->bytes);

    return result_is_uncertain(ERROR_NONE, reply) || error_matches_reply(ERROR_NOLEADER, reply) ||
           error_matches_reply(ERROR_NOQUORUM, reply);
}

void pending_reply_mark_ready(struct server *s, struct pending_reply *a)
{
    check(a->state != PENDING_REPLY_READY);

    if (a->n_replies == 0) a->n_replies = 1;
    if (a->owner_request != NULL) {
        deliver_to_owner_request(s, a, ERROR_NONE);
        return;
    }
    if (UNLIKELY(a->audit_lines != NULL)) audit_results_finish(s, a, AUDIT_REPLIED);
    if (a->call_timings != NULL) calls_on_reply_ready(s, a);
    on_reply_filled(s, a);
    a->state = PENDING_REPLY_READY;
    if (a->client_ctx == NULL) {
        /* The client has disconnected. If this is the reply to a blocking pop, push the
         * popped elements back (B3 in blocking/blocked.h). */
        if (a->popped.type != ITEM_NONE)
            s->route->request_hooks.undo_pop(s, a->gs->group, a->popped, buf_bytes(&a->bytes));
        pending_reply_free(s, a);
        return;
    }
    a->popped.type = ITEM_NONE;
    a->closes_connection = s->config.limits.disconnect_on_outage != 0 && is_outage_error(a);
    update_reply_accounting(a);
    on_client_reply_ready(s, a->client_ctx);
    client_schedule_flush(s, a->client_ctx);
}

void pending_reply_fail(struct server *s, struct pending_reply *a, enum error_code error)
{
    check(a->state != PENDING_REPLY_READY);
    check(a->sent_bytes == 0);

    if (a->owner_request != NULL) {
        deliver_to_owner_request(s, a, error);
        return;
    }
    if (a->n_replies == 0) a->n_replies = 1;
    a->bytes.len = 0;
    external_section_release(&a->external);
    /* Errors are encoded identically in RESP2 and RESP3. */
    struct reply r = {&a->bytes, 2};
    for (uint32_t i = 0; i < a->n_replies; i++)
        reply_error(&r, error_by_code(error)->text);
    if (a->audit_lines != NULL) audit_results_finish(s, a, AUDIT_REPLACED);
    if (a->state == PENDING_REPLY_AWAITING)
        calls_count_replaced_replies(s, a, error_by_code(error)->text);
    pending_reply_mark_ready(s, a);
}

/* ---- replies without a reply condition ---- */

/* Returns whether another reply may be appended to `a`, the client's last pending
 * reply. */
static bool can_append_reply(const struct client_ctx *c, const struct pending_reply *a)
{
    return !a->is_being_sent && a->is_muted == replies_are_muted(c) &&
           a->popped.type == ITEM_NONE && pending_reply_len(a) < REPLY_APPEND_BYTES_MAX;
}

struct reply immediate_reply_begin(struct client_ctx *c)
{
    struct pending_reply *a = c->last_reply;

    if (a == NULL || a->state != PENDING_REPLY_READY || !can_append_reply(c, a))
        a = append_pending_reply(c, PENDING_REPLY_READY);
    a->last_reply_offset = a->bytes.len;
    return (struct reply){&a->bytes, c->resp};
}

void immediate_reply_end(struct server *s, struct client_ctx *c)
{
    struct pending_reply *a = c->last_reply;

    check(a != NULL && a->state == PENDING_REPLY_READY);
    a->n_replies++;
    update_reply_accounting(a);
    client_schedule_flush(s, c);
}

/* ---- push messages ---- */

static struct pending_reply *last_ready_reply(const struct client_ctx *c)
{
    struct pending_reply *last = NULL;

    if (c->n_unready_replies == 0) return c->last_reply;
    for (struct pending_reply *a = c->first_reply; a->state == PENDING_REPLY_READY; a = a->next)
        last = a;
    return last;
}

uint64_t client_first_unready_command(const struct client_ctx *c)
{
    if (c->n_unready_replies == 0) return UINT64_MAX;
    const struct pending_reply *before = last_ready_reply(c);
    return (before != NULL ? before->next : c->first_reply)->first_command_number;
}

struct pending_reply *push_message_begin(struct client_ctx *c)
{
    struct pending_reply *before = last_ready_reply(c);

    if (before != NULL && !before->is_being_sent && !before->is_muted &&
        pending_reply_len(before) < REPLY_APPEND_BYTES_MAX)
        return before;
    return push_message_begin_separate(c);
}

struct pending_reply *push_message_begin_separate(struct client_ctx *c)
{
    struct pending_reply *before = last_ready_reply(c), *a = alloc_pending_reply(c->server);
    struct pending_reply **at = before != NULL ? &before->next : &c->first_reply;

    a->state = PENDING_REPLY_READY;
    a->client_ctx = c;
    a->next = *at;
    *at = a;
    if (a->next == NULL) c->last_reply = a;
    return a;
}

void push_message_end(struct server *s, struct pending_reply *a)
{
    a->n_replies++;
    update_reply_accounting(a);
    client_schedule_flush(s, a->client_ctx);
}

/* ---- reply conditions ---- */

/* Returns whether a new reply from group `gs` may be appended to `a`, so that both are
 * sent after the same commit. `a` must be waiting on the same group, and must have begun
 * to wait in this event loop iteration. */
static bool may_share_condition(const struct server *s, const struct pending_reply *a,
                                const struct group_state *gs)
{
    return a->gs == gs &&
           (a->awaiting_since.ns == s->now.ns || IS_MUTANT(s->config.mutant, reply_joins_older));
}

struct pending_reply *pending_reply_reuse_or_reserve(struct client_ctx *c, struct group_state *gs)
{
    struct pending_reply *a = c->last_reply;

    if (a == NULL || a->state == PENDING_REPLY_FILLING || !can_append_reply(c, a) ||
        (a->state == PENDING_REPLY_AWAITING && !may_share_condition(c->server, a, gs)))
        a = append_pending_reply(c, PENDING_REPLY_FILLING);
    a->last_reply_offset = a->bytes.len;
    return a;
}

/* Moves the most recent reply in `a` into a new pending reply, and returns the new one.
 * This is needed if that reply must wait for a different event than the earlier replies
 * in `a`. */
static struct pending_reply *split_off_last_reply(struct pending_reply *a)
{
    struct pending_reply *next = append_pending_reply(a->client_ctx, PENDING_REPLY_FILLING);

    check(a->last_reply_offset <= a->bytes.len);
    buf_put(&next->bytes, a->bytes.at + a->last_reply_offset, a->bytes.len - a->last_reply_offset);
    next->is_muted = a->is_muted;
    if (a->external.block != NULL && a->external.insert_offset > a->last_reply_offset) {
        next->external = a->external;
        next->external.insert_offset -= a->last_reply_offset;
        a->external = (struct external_section){0};
    }
    a->bytes.len = a->last_reply_offset;
    update_reply_accounting(a);
    return next;
}

static enum shard_condition_state check_reply_condition(
    const struct group_state *gs, const struct shard_reply_condition *condition)
{
    if (condition->term.v == 0) return CONDITION_MET;
    return gs->shard == NULL ? CONDITION_LOST : shard_check_reply_condition(gs->shard, condition);
}

/* Replaces a pending reply with an error because the event that it waits for, such as a commit,
 * will not happen. */
static void fail_unmet_condition(struct server *s, struct pending_reply *a,
                                 enum error_code write_error, enum error_code read_error)
{
    if (a->condition.wrote) s->stats.uncertain += a->n_replies;
    if (a->condition.wrote && a->client_ctx != NULL) client_record_uncertain_write(a->client_ctx);
    pending_reply_fail(s, a, a->condition.wrote ? write_error : read_error);
}

/* Records the log position that the reply reflects as seen by the client. Session
 * guarantees and WAIT use that position. */
static void record_seen_position(struct pending_reply *a, const struct group_state *gs,
                                 const struct shard_reply_condition *condition)
{
    if (a->client_ctx == NULL || condition->reply_index.v == 0 || gs->shard == NULL) return;
    const struct shard_position seen = shard_position_at(gs->shard, condition->reply_index);
    client_record_position(a->client_ctx, gs->group, &seen, condition->wrote);
}

static void begin_condition_wait(struct server *s, struct pending_reply *a, struct group_state *gs,
                                 const struct shard_reply_condition *condition,
                                 enum shard_condition_state state)
{
    a->condition = *condition;
    a->n_replies = 1;
    if (state == CONDITION_MET) {
        record_seen_position(a, gs, condition);
        pending_reply_mark_ready(s, a);
        return;
    }
    if (state == CONDITION_LOST) {
        fail_unmet_condition(s, a, ERROR_UNCERTAIN, ERROR_NOLEADER);
        return;
    }
    on_reply_filled(s, a);
    a->state = PENDING_REPLY_AWAITING;
    a->gs = gs;
    a->awaiting_since = s->now;
    a->deadline = server_request_deadline(s, condition->uncommitted_bytes);
    if (condition->is_paxos) a->deadline.ns += paxos_wait_extra_timeout_ns(s);
    a->condition_next = NULL;
    group_state_mark_active(s, gs);
    if (gs->route->awaiting == NULL) gs->route->awaiting_end = &gs->route->awaiting;
    *gs->route->awaiting_end = a;
    gs->route->awaiting_end = &a->condition_next;
    update_reply_accounting(a);
}

/* Moves the pub/sub messages of the request just evaluated into `a`, so that they are
 * published only when the reply condition is met. */
static void attach_pubsub_messages(struct server *s, struct pending_reply *a)
{
    struct buf *messages = &s->route->pubsub_messages;

    if (LIKELY(messages->len == 0)) return;
    if (a->pubsub_messages.mem == NULL) a->pubsub_messages = buf_new(s->mem);
    buf_put(&a->pubsub_messages, messages->at, messages->len);
    messages->len = 0;
}

void pending_reply_await_condition(struct server *s, struct pending_reply *a,
                                   struct group_state *gs,
                                   const struct shard_reply_condition *condition)
{
    const enum shard_condition_state state =
        UNLIKELY(condition->is_paxos) && a->owner_request != NULL &&
                s->route->request_hooks.follows_unconfirmed_read(a->owner_request)
            ? CONDITION_PENDING
            : check_reply_condition(gs, condition);
    if (state == CONDITION_MET) route_publish_outbox(s);
    if (state == CONDITION_LOST) s->route->pubsub_messages.len = 0;

    if (condition->is_paxos && state != CONDITION_PENDING)
        shard_release_reply_condition(gs->shard, condition);
    if (a->state == PENDING_REPLY_READY && state == CONDITION_MET) {
        a->n_replies++;
        update_reply_accounting(a);
        client_schedule_flush(s, a->client_ctx);
        record_seen_position(a, gs, condition);
        return;
    }
    if (a->state == PENDING_REPLY_AWAITING && state != CONDITION_LOST && !condition->is_paxos &&
        !a->condition.is_paxos &&
        (condition->term.v == 0 || condition->term.v == a->condition.term.v)) {
        if (condition->index.v > a->condition.index.v) a->condition.index = condition->index;
        if (condition->round > a->condition.round) a->condition.round = condition->round;
        if (condition->reply_index.v > a->condition.reply_index.v)
            a->condition.reply_index = condition->reply_index;
        a->condition.wrote |= condition->wrote;
        a->condition.awaits_second_replica |= condition->awaits_second_replica;
        if (condition->uncommitted_bytes >= BLOCK_BYTES_MIN)
            a->deadline = server_request_deadline(s, condition->uncommitted_bytes);
        if (state == CONDITION_PENDING) attach_pubsub_messages(s, a);
        a->n_replies++;
        update_reply_accounting(a);
        return;
    }
    if (a->state != PENDING_REPLY_FILLING) a = split_off_last_reply(a);
    if (state == CONDITION_PENDING) attach_pubsub_messages(s, a);
    begin_condition_wait(s, a, gs, condition, state);
}

/* Unlinks and returns the pending reply that `at` points to in the group's `awaiting`
 * list. */
static struct pending_reply *unlink_awaiting_reply(struct group_state *gs,
                                                   struct pending_reply **at)
{
    struct pending_reply *a = *at;

    *at = a->condition_next;
    if (*at == NULL) gs->route->awaiting_end = at;
    a->condition_next = NULL;
    if (a->condition.is_paxos && gs->shard != NULL)
        shard_release_reply_condition(gs->shard, &a->condition);
    return a;
}

/* Returns whether the event that `a` waits for, such as a commit, has happened, is still
 * pending or can no longer happen. In MODE paxos, a majority may confirm the reads of one
 * connection in any order, but the reads finish in order. If a read must be evaluated
 * again, so must all later reads, or the client would see a newer state before an older
 * one. */
static enum shard_condition_state reply_condition_state(const struct server *s,
                                                        const struct pending_reply *a,
                                                        const struct group_state *gs)
{
    const struct request *r = a->owner_request;

    if (r != NULL && a->condition.is_paxos && gs->shard != NULL) {
        if (s->route->request_hooks.is_early_read(r))
            /* The read was evaluated before an earlier request of the same client had
             * finished. Report the condition as met, so that request_on_condition_result()
             * discards the reply and retries the read. */
            return CONDITION_MET;
        if (s->route->request_hooks.follows_unconfirmed_read(r)) return CONDITION_PENDING;
    }
    return check_reply_condition(gs, &a->condition);
}

void pending_replies_check_conditions(struct server *s, struct group_state *gs)
{
    struct pending_reply **at = &gs->route->awaiting;

    while (*at != NULL) {
        const enum shard_condition_state state = reply_condition_state(s, *at, gs);
        if (state == CONDITION_PENDING) {
            at = &(*at)->condition_next;
            continue;
        }
        struct pending_reply *a = unlink_awaiting_reply(gs, at);
        if (state == CONDITION_LOST) {
            fail_unmet_condition(s, a, ERROR_UNCERTAIN, ERROR_NOLEADER);
            continue;
        }
        if (state == CONDITION_DISCARDED) {
            pending_reply_fail(s, a, ERROR_PREEMPTED);
            continue;
        }
        record_seen_position(a, gs, &a->condition);
        if (a->pubsub_messages.len > 0) s->route->publish(s, buf_bytes(&a->pubsub_messages));
        pending_reply_mark_ready(s, a);
    }
}

void pending_replies_check_timeouts(struct server *s, struct group_state *gs)
{
    struct pending_reply **at = &gs->route->awaiting;

    while (*at != NULL) {
        if (!server_request_timed_out(s, (*at)->deadline, gs->timeouts_postponed_until)) {
            at = &(*at)->condition_next;
            continue;
        }
        fail_unmet_condition(s, unlink_awaiting_reply(gs, at), ERROR_UNCERTAIN_LATE,
                             ERROR_NOQUORUM);
    }
}
