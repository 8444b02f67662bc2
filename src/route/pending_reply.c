/* SPDX-License-Identifier: Apache-2.0 */
/* Implements pending replies and their reply conditions (see pending_reply.h).
 *
 * The commands that a client sends to one shard in one event loop iteration share a
 * pending reply. Their replies are appended, and the pending reply waits for the
 * strictest of their conditions. If that condition is lost, each reply becomes an error.
 * Commands of a later iteration get a new pending reply, because otherwise a client that
 * keeps sending would postpone its oldest reply forever. */
#include "route/audit_results.h"
#include "route/paxos_wait.h"
#include "route/route.h"

enum {
    FREE_ANSWERS_MAX = 4096,
    /* When a pending reply is kept for reuse, its buffer is freed if it is larger than
     * this. */
    FREE_ANSWER_BYTES_MAX = 4096,
    /* One pending reply can hold the replies to several commands. Once it has reached
     * this size, further replies go into a new pending reply. */
    ANSWER_EXTEND_BYTES_MAX = 256 * 1024,
    /* A buffer is trimmed only after it has grown by this much at once. Otherwise small
     * replies would make it grow and shrink again and again. */
    TRIM_AFTER_BYTES = 16 * 1024,
};

/* ---- allocation ---- */

static struct pending_reply *answer_take(struct server *s)
{
    struct pending_reply *a = s->route->free_answers;

    if (a == NULL) {
        a = mem_alloc_zeroed(s->mem, sizeof *a);
        a->bytes = buf_new(s->mem);
        return a;
    }
    s->route->free_answers = a->next;
    s->route->n_free_answers--;
    const struct buf bytes = a->bytes;
    *a = (struct pending_reply){.bytes = bytes};
    return a;
}

void pending_reply_free(struct server *s, struct pending_reply *a)
{
    check(a->client_ctx == NULL);
    check(a->condition_next == NULL);

    if (UNLIKELY(a->audited != NULL)) audit_results_end(s, a, AUDIT_ABANDONED);
    calls_forget(s, a);
    client_memory_release(s, a);
    external_section_release(&a->far);
    if (a->said.cap > 0) buf_free(&a->said);
    if (a->bytes.cap > FREE_ANSWER_BYTES_MAX) buf_free(&a->bytes);
    if (s->route->n_free_answers == FREE_ANSWERS_MAX) {
        buf_free(&a->bytes);
        mem_free(s->mem, a, sizeof *a);
        return;
    }
    a->bytes.len = 0;
    a->next = s->route->free_answers;
    s->route->free_answers = a;
    s->route->n_free_answers++;
}

void pending_replies_free(struct server *s)
{
    while (s->route->free_answers != NULL) {
        struct pending_reply *a = s->route->free_answers;
        s->route->free_answers = a->next;
        buf_free(&a->bytes);
        mem_free(s->mem, a, sizeof *a);
    }
    s->route->n_free_answers = 0;
}

static bool mutes(const struct client_ctx *c)
{
    return c->reply_off || c->reply_skip;
}

static struct pending_reply *append(struct client_ctx *c, enum pending_reply_state state)
{
    struct pending_reply *a = answer_take(c->server);

    a->state = state;
    a->client_ctx = c;
    a->mute = mutes(c);
    a->command = c->commands_total;
    if (c->last_answer == NULL)
        c->answers = a;
    else
        c->last_answer->next = a;
    c->last_answer = a;
    c->n_filling += state == PENDING_REPLY_FILLING;
    c->n_open += state != PENDING_REPLY_READY;
    return a;
}

struct pending_reply *pending_reply_open(struct client_ctx *c)
{
    return append(c, PENDING_REPLY_FILLING);
}

struct pending_reply *pending_reply_for_request(struct server *s, struct request *r)
{
    struct pending_reply *a = answer_take(s);

    a->request = r;
    return a;
}

/* ---- filling ---- */

void pending_reply_copy(const struct pending_reply *a, struct buf *out)
{
    const size_t far_at = a->far.block != NULL ? a->far.insert_offset : a->bytes.len;

    buf_put(out, a->bytes.at, far_at);
    if (a->far.block == NULL) return;
    buf_put(out, a->far.block->bytes.at + a->far.block_offset, a->far.len);
    if (far_at < a->bytes.len) buf_put(out, a->bytes.at + far_at, a->bytes.len - far_at);
}

void pending_reply_trim(struct pending_reply *a)
{
    struct buf *b = &a->bytes;

    if (b->cap - b->len <= FREE_ANSWER_BYTES_MAX) return;
    b->at = mem_resize(b->mem, b->at, b->cap, b->len);
    b->cap = b->len;
}

/* Counts a reply whose buffers have changed in the total of all client buffers. A buffer
 * can be twice as large as its content, which matters once memory gets short. */
static void charge(struct pending_reply *a, bool grew_much)
{
    struct server *s = a->client_ctx->server;

    if (UNLIKELY(grew_much) && s->route->memory.bytes + a->bytes.cap > s->route->memory.limit / 4)
        pending_reply_trim(a);
    client_memory_charge(s, a);
}

static void count(struct pending_reply *a)
{
    if (a->client_ctx == NULL) return;
    if (a->mute && a->state == PENDING_REPLY_READY) {
        if (a->client_ctx->discarded_reply != NULL) audit_results_keep_reply(a);
        a->bytes.len = 0;
        external_section_release(&a->far);
    }
    a->client_ctx->owed_bytes += answer_len(a);
    a->client_ctx->owed_bytes -= a->counted;
    if (client_memory_is_stale(a)) charge(a, answer_len(a) >= a->counted + TRIM_AFTER_BYTES);
    a->counted = answer_len(a);
}

/* Called when `a` gets its content. Removes `a` from the client's counters of unanswered
 * commands and their bytes, which control backpressure. */
static void filled(struct server *s, struct pending_reply *a)
{
    struct client_ctx *c = a->client_ctx;

    if (a->state != PENDING_REPLY_FILLING || c == NULL) return;
    check(c->n_filling > 0);
    c->n_filling--;
    c->asked_bytes -= a->asked;
    a->asked = 0;
    if (c->choked) client_ctx_touch(s, c);
}

static void closed(struct server *s, struct client_ctx *c)
{
    check(c->n_open > 0);
    c->n_open--;
    if (c->n_open > 0 || !c->draining) return;
    c->draining = false;
    client_ctx_resume(s, c);
}

static void to_request(struct server *s, struct pending_reply *a, enum error_code o)
{
    struct request *r = a->request;

    a->request = NULL;
    request_condition_result(s, r, a, o);
    pending_reply_free(s, a);
}

static bool tells_of_outage(const struct pending_reply *a)
{
    const struct bytes reply = buf_bytes(&a->bytes);

    return error_matches_reply(ERROR_UNCERTAIN, reply) ||
           error_matches_reply(ERROR_UNCERTAIN_LATE, reply) ||
           error_matches_reply(ERROR_NOLEADER, reply) || error_matches_reply(ERROR_NOQUORUM, reply);
}

void pending_reply_ready(struct server *s, struct pending_reply *a)
{
    check(a->state != PENDING_REPLY_READY);

    if (a->replies == 0) a->replies = 1;
    if (a->request != NULL) {
        to_request(s, a, ERROR_NONE);
        return;
    }
    if (UNLIKELY(a->audited != NULL)) audit_results_end(s, a, AUDIT_REPLIED);
    if (a->waits != NULL) calls_ended(s, a);
    filled(s, a);
    a->state = PENDING_REPLY_READY;
    if (a->client_ctx == NULL) {
        /* The client has disconnected. If this is the reply to a blocking pop, push the
         * popped elements back (B3 in blocking/blocked.h). */
        if (a->popped.type != ITEM_NONE) undo_pop(s, a->gs->group, a->popped, buf_bytes(&a->bytes));
        pending_reply_free(s, a);
        return;
    }
    a->popped.type = ITEM_NONE;
    a->hangs_up = s->config.limits.hang_up != 0 && tells_of_outage(a);
    count(a);
    closed(s, a->client_ctx);
    client_ctx_touch(s, a->client_ctx);
}

void pending_reply_error(struct server *s, struct pending_reply *a, enum error_code o)
{
    check(a->state != PENDING_REPLY_READY);
    check(a->sent == 0);

    if (a->request != NULL) {
        to_request(s, a, o);
        return;
    }
    if (a->replies == 0) a->replies = 1;
    a->bytes.len = 0;
    external_section_release(&a->far);
    /* Errors are encoded identically in RESP2 and RESP3. */
    struct reply r = {&a->bytes, 2};
    for (uint32_t i = 0; i < a->replies; i++)
        reply_error(&r, error_by_code(o)->text);
    if (a->audited != NULL) audit_results_end(s, a, AUDIT_REPLACED);
    if (a->state == PENDING_REPLY_AWAITING) calls_replaced(s, a, error_by_code(o)->text);
    pending_reply_ready(s, a);
}

/* ---- replies without a reply condition ---- */

/* Returns whether another reply may be appended to `a`, the client's last pending
 * reply. */
static bool may_extend(const struct client_ctx *c, const struct pending_reply *a)
{
    return !a->in_flight && a->mute == mutes(c) && a->popped.type == ITEM_NONE &&
           answer_len(a) < ANSWER_EXTEND_BYTES_MAX;
}

struct reply pending_reply_now(struct client_ctx *c)
{
    struct pending_reply *a = c->last_answer;

    if (a == NULL || a->state != PENDING_REPLY_READY || !may_extend(c, a))
        a = append(c, PENDING_REPLY_READY);
    a->mark = a->bytes.len;
    return (struct reply){&a->bytes, c->resp};
}

void pending_reply_now_done(struct server *s, struct client_ctx *c)
{
    struct pending_reply *a = c->last_answer;

    check(a != NULL && a->state == PENDING_REPLY_READY);
    a->replies++;
    count(a);
    client_ctx_touch(s, c);
}

/* ---- push messages ---- */

static struct pending_reply *last_ready(const struct client_ctx *c)
{
    struct pending_reply *last = NULL;

    if (c->n_open == 0) return c->last_answer;
    for (struct pending_reply *a = c->answers; a->state == PENDING_REPLY_READY; a = a->next)
        last = a;
    return last;
}

uint64_t pending_replies_first_open(const struct client_ctx *c)
{
    if (c->n_open == 0) return UINT64_MAX;
    const struct pending_reply *before = last_ready(c);
    return (before != NULL ? before->next : c->answers)->command;
}

struct pending_reply *pending_reply_push(struct client_ctx *c)
{
    struct pending_reply *before = last_ready(c);

    if (before != NULL && !before->in_flight && !before->mute &&
        answer_len(before) < ANSWER_EXTEND_BYTES_MAX)
        return before;
    return pending_reply_push_new(c);
}

struct pending_reply *pending_reply_push_new(struct client_ctx *c)
{
    struct pending_reply *before = last_ready(c), *a = answer_take(c->server);
    struct pending_reply **at = before != NULL ? &before->next : &c->answers;

    a->state = PENDING_REPLY_READY;
    a->client_ctx = c;
    a->next = *at;
    *at = a;
    if (a->next == NULL) c->last_answer = a;
    return a;
}

void pending_reply_pushed(struct server *s, struct pending_reply *a)
{
    a->replies++;
    count(a);
    client_ctx_touch(s, a->client_ctx);
}

/* ---- reply conditions ---- */

/* Returns whether a new reply from group `gs` may be appended to `a`, so that both are
 * sent after the same commit. `a` must be waiting on the same group, and must have begun
 * to wait in this event loop iteration. */
static bool may_share_condition(const struct server *s, const struct pending_reply *a,
                                const struct group_state *gs)
{
    return a->gs == gs &&
           (a->awaiting_at.ns == s->now.ns || s->config.mutant == MUTANT_reply_joins_older);
}

struct pending_reply *pending_reply_for_condition(struct client_ctx *c, struct group_state *gs)
{
    struct pending_reply *a = c->last_answer;

    if (a == NULL || a->state == PENDING_REPLY_FILLING || !may_extend(c, a) ||
        (a->state == PENDING_REPLY_AWAITING && !may_share_condition(c->server, a, gs)))
        a = append(c, PENDING_REPLY_FILLING);
    a->mark = a->bytes.len;
    return a;
}

/* Moves the most recent reply in `a` into a new pending reply, and returns the new one.
 * This is needed if that reply must wait for a different event than the earlier replies
 * in `a`. */
static struct pending_reply *split(struct pending_reply *a)
{
    struct pending_reply *next = append(a->client_ctx, PENDING_REPLY_FILLING);

    check(a->mark <= a->bytes.len);
    buf_put(&next->bytes, a->bytes.at + a->mark, a->bytes.len - a->mark);
    next->mute = a->mute;
    if (a->far.block != NULL && a->far.insert_offset > a->mark) {
        next->far = a->far;
        next->far.insert_offset -= a->mark;
        a->far = (struct external_section){0};
    }
    a->bytes.len = a->mark;
    count(a);
    return next;
}

static enum shard_condition_state condition_state(const struct group_state *gs,
                                                  const struct shard_reply_condition *condition)
{
    if (condition->term.v == 0) return CONDITION_MET;
    return gs->shard == NULL ? CONDITION_LOST : shard_check_reply_condition(gs->shard, condition);
}

/* Fails a pending reply whose condition will not be met. A write gets the error `unsure`,
 * and a read gets the error `no`. */
static void refuse(struct server *s, struct pending_reply *a, enum error_code unsure,
                   enum error_code no)
{
    if (a->condition.wrote) s->stats.uncertain += a->replies;
    if (a->condition.wrote && a->client_ctx != NULL) client_ctx_note_uncertain(a->client_ctx);
    pending_reply_error(s, a, a->condition.wrote ? unsure : no);
}

static void lost(struct server *s, struct pending_reply *a)
{
    refuse(s, a, ERROR_UNCERTAIN, ERROR_NOLEADER);
}

/* Records the log position that the reply reflects as seen by the client. Session
 * guarantees and WAIT use that position. */
static void note(struct pending_reply *a, const struct group_state *gs,
                 const struct shard_reply_condition *condition)
{
    if (a->client_ctx == NULL || condition->reply_index.v == 0 || gs->shard == NULL) return;
    const struct shard_position seen = shard_position_at(gs->shard, condition->reply_index);
    client_ctx_note(a->client_ctx, gs->group, &seen, condition->wrote);
}

static void condition_begin(struct server *s, struct pending_reply *a, struct group_state *gs,
                            const struct shard_reply_condition *condition,
                            enum shard_condition_state state)
{
    a->condition = *condition;
    a->replies = 1;
    if (state == CONDITION_MET) {
        note(a, gs, condition);
        pending_reply_ready(s, a);
        return;
    }
    if (state == CONDITION_LOST) {
        lost(s, a);
        return;
    }
    filled(s, a);
    a->state = PENDING_REPLY_AWAITING;
    a->gs = gs;
    a->awaiting_at = s->now;
    a->deadline = server_deadline(s, condition->uncommitted_bytes);
    if (condition->is_paxos) a->deadline.ns += paxos_wait_turns_ns(s);
    a->condition_next = NULL;
    group_state_watch(s, gs);
    if (gs->route->awaiting == NULL) gs->route->awaiting_end = &gs->route->awaiting;
    *gs->route->awaiting_end = a;
    gs->route->awaiting_end = &a->condition_next;
    count(a);
}

/* Moves the pub/sub messages of the request just evaluated into `a`, so that they are
 * published only when the reply condition is met. */
static void hold_said(struct server *s, struct pending_reply *a)
{
    struct buf *said = &s->route->said;

    if (LIKELY(said->len == 0)) return;
    if (a->said.mem == NULL) a->said = buf_new(s->mem);
    buf_put(&a->said, said->at, said->len);
    said->len = 0;
}

/* Returns whether `a` is the reply to a MODE paxos read that must wait for an earlier
 * read of the same connection. The reply must wait even if a majority has already
 * confirmed its result, which happens immediately in a shard with one replica. */
static bool follows_open_read(const struct pending_reply *a)
{
    const struct request *r = a->request;

    return UNLIKELY(r != NULL) && r->state == REQUEST_ASKS && !request_queue_is_first(r);
}

void pending_reply_hold(struct server *s, struct pending_reply *a, struct group_state *gs,
                        const struct shard_reply_condition *condition)
{
    const enum shard_condition_state state = follows_open_read(a) ? CONDITION_PENDING
                                                                  : condition_state(gs, condition);
    if (state == CONDITION_MET) route_publish(s);
    if (state == CONDITION_LOST) s->route->said.len = 0;

    if (condition->is_paxos && state != CONDITION_PENDING)
        shard_release_reply_condition(gs->shard, condition);
    if (a->state == PENDING_REPLY_READY && state == CONDITION_MET) {
        a->replies++;
        count(a);
        client_ctx_touch(s, a->client_ctx);
        note(a, gs, condition);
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
        if (condition->uncommitted_bytes >= BLOCK_BYTES_MIN)
            a->deadline = server_deadline(s, condition->uncommitted_bytes);
        if (state == CONDITION_PENDING) hold_said(s, a);
        a->replies++;
        count(a);
        return;
    }
    if (a->state != PENDING_REPLY_FILLING) a = split(a);
    if (state == CONDITION_PENDING) hold_said(s, a);
    condition_begin(s, a, gs, condition, state);
}

/* Unlinks and returns the pending reply that `at` points to in the group's `awaiting`
 * list. */
static struct pending_reply *condition_take(struct group_state *gs, struct pending_reply **at)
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
static enum shard_condition_state awaiting_state(const struct pending_reply *a,
                                                 const struct group_state *gs)
{
    const struct request *r = a->request;

    if (r != NULL && r->state == REQUEST_ASKS && gs->shard != NULL) {
        if (r->early)
            /* The read was evaluated before an earlier request of the same client had
             * finished. Report the condition as met, so that request_condition_result()
             * discards the reply and retries the read. */
            return CONDITION_MET;
        if (follows_open_read(a)) return CONDITION_PENDING;
    }
    return condition_state(gs, &a->condition);
}

void pending_replies_check(struct server *s, struct group_state *gs)
{
    struct pending_reply **at = &gs->route->awaiting;

    while (*at != NULL) {
        const enum shard_condition_state state = awaiting_state(*at, gs);
        if (state == CONDITION_PENDING) {
            at = &(*at)->condition_next;
            continue;
        }
        struct pending_reply *a = condition_take(gs, at);
        if (state == CONDITION_LOST) {
            lost(s, a);
            continue;
        }
        if (state == CONDITION_DISCARDED) {
            pending_reply_error(s, a, ERROR_PREEMPTED);
            continue;
        }
        note(a, gs, &a->condition);
        if (a->said.len > 0) s->route->publish(s, buf_bytes(&a->said));
        pending_reply_ready(s, a);
    }
}

void pending_replies_expire(struct server *s, struct group_state *gs)
{
    struct pending_reply **at = &gs->route->awaiting;

    while (*at != NULL) {
        if (!server_is_overdue(s, (*at)->deadline, gs->patient_until)) {
            at = &(*at)->condition_next;
            continue;
        }
        refuse(s, condition_take(gs, at), ERROR_UNCERTAIN_LATE, ERROR_NOQUORUM);
    }
}
