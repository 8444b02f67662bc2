/* SPDX-License-Identifier: Apache-2.0 */
/* answer - what is owed to someone, and the gate it waits for.
 *
 * The commands that a client sends to one shard in one event loop iteration share an answer.
 * Their replies are appended, and the answer waits for the strictest of their gates.  If that gate
 * is lost, each reply becomes an error.  Commands of a later iteration get a new answer, because
 * otherwise a client that keeps sending would postpone its oldest reply forever. */
#include "route/route.h"

enum {
    FREE_ANSWERS_MAX = 4096,
    FREE_ANSWER_BYTES_MAX = 4096,         /* a buffer larger than that is given back */
    ANSWER_EXTEND_BYTES_MAX = 256 * 1024, /* a longer one is not appended to */
};

/* ---- life ---- */

static struct answer *answer_take(struct server *s)
{
    struct answer *a = s->route->free_answers;

    if (a == NULL) {
        a = mem_zero(s->mem, sizeof *a);
        a->bytes = buf_new(s->mem);
        return a;
    }
    s->route->free_answers = a->next;
    s->route->n_free_answers--;
    const struct buf bytes = a->bytes;
    *a = (struct answer){.bytes = bytes};
    return a;
}

void answer_free(struct server *s, struct answer *a)
{
    check(a->asker == NULL);
    check(a->gate_next == NULL);

    calls_forget(s, a);
    far_drop(&a->far);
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

void answers_free(struct server *s)
{
    while (s->route->free_answers != NULL) {
        struct answer *a = s->route->free_answers;
        s->route->free_answers = a->next;
        buf_free(&a->bytes);
        mem_free(s->mem, a, sizeof *a);
    }
    s->route->n_free_answers = 0;
}

static bool mutes(const struct asker *c)
{
    return c->reply_off || c->reply_skip;
}

static struct answer *append(struct asker *c, enum answer_state state)
{
    struct answer *a = answer_take(c->server);

    a->state = state;
    a->asker = c;
    a->mute = mutes(c);
    a->command = c->commands_total;
    if (c->last_answer == NULL)
        c->answers = a;
    else
        c->last_answer->next = a;
    c->last_answer = a;
    c->n_filling += state == ANSWER_FILLING;
    c->n_open += state != ANSWER_READY;
    return a;
}

struct answer *answer_open(struct asker *c)
{
    return append(c, ANSWER_FILLING);
}

struct answer *answer_for_request(struct server *s, struct request *r)
{
    struct answer *a = answer_take(s);

    a->request = r;
    return a;
}

/* ---- filling ---- */

static void count(struct answer *a)
{
    if (a->asker == NULL) return;
    if (a->mute && a->state == ANSWER_READY) {
        a->bytes.len = 0;
        far_drop(&a->far);
    }
    a->asker->owed_bytes += answer_len(a);
    a->asker->owed_bytes -= a->counted;
    a->counted = answer_len(a);
}

/* The answer leaves the state FILLING. */
static void filled(struct server *s, struct answer *a)
{
    struct asker *c = a->asker;

    if (a->state != ANSWER_FILLING || c == NULL) return;
    check(c->n_filling > 0);
    c->n_filling--;
    c->asked_bytes -= a->asked;
    a->asked = 0;
    if (c->choked) asker_touch(s, c);
}

static void closed(struct server *s, struct asker *c)
{
    check(c->n_open > 0);
    c->n_open--;
    if (c->n_open > 0 || !c->draining) return;
    c->draining = false;
    asker_go_on(s, c);
}

static void to_request(struct server *s, struct answer *a, enum outcome o)
{
    struct request *r = a->request;

    a->request = NULL;
    request_gate_result(s, r, a, o);
    answer_free(s, a);
}

static bool tells_of_outage(const struct answer *a)
{
    const struct bytes reply = buf_bytes(&a->bytes);

    return outcome_is_reply(OUTCOME_UNCERTAIN, reply) ||
           outcome_is_reply(OUTCOME_UNCERTAIN_LATE, reply) ||
           outcome_is_reply(OUTCOME_NOLEADER, reply) ||
           outcome_is_reply(OUTCOME_NOQUORUM, reply);
}

void answer_ready(struct server *s, struct answer *a)
{
    check(a->state != ANSWER_READY);

    if (a->replies == 0) a->replies = 1;
    if (a->request != NULL) {
        to_request(s, a, OUTCOME_NONE);
        return;
    }
    if (a->waits != NULL) calls_ended(s, a);
    filled(s, a);
    a->state = ANSWER_READY;
    if (a->asker == NULL) {
        if (a->popped.type != ITEM_NONE) /* B3 */
            pop_unheard(s, a->slot->group, a->popped, buf_bytes(&a->bytes));
        answer_free(s, a);
        return;
    }
    a->popped.type = ITEM_NONE;
    a->hangs_up = s->config.limits.hang_up != 0 && tells_of_outage(a);
    count(a);
    closed(s, a->asker);
    asker_touch(s, a->asker);
}

void answer_error(struct server *s, struct answer *a, enum outcome o)
{
    check(a->state != ANSWER_READY);
    check(a->sent == 0);

    if (a->request != NULL) {
        to_request(s, a, o);
        return;
    }
    if (a->replies == 0) a->replies = 1;
    a->bytes.len = 0;
    far_drop(&a->far);
    struct reply r = {&a->bytes, 2}; /* errors read the same in both versions */
    for (uint32_t i = 0; i < a->replies; i++)
        reply_error(&r, outcome_row(o)->text);
    if (a->state == ANSWER_GATED) calls_failed(s, outcome_row(o)->text, a->replies);
    answer_ready(s, a);
}

/* ---- replies that need no gate ---- */

/* Whether one more reply may be written behind those of the client's last answer. */
static bool may_extend(const struct asker *c, const struct answer *a)
{
    return !a->in_flight && a->mute == mutes(c) && a->popped.type == ITEM_NONE &&
           answer_len(a) < ANSWER_EXTEND_BYTES_MAX;
}

struct reply answer_now(struct asker *c)
{
    struct answer *a = c->last_answer;

    if (a == NULL || a->state != ANSWER_READY || !may_extend(c, a))
        a = append(c, ANSWER_READY);
    a->mark = a->bytes.len;
    return (struct reply){&a->bytes, c->resp};
}

void answer_now_done(struct server *s, struct asker *c)
{
    struct answer *a = c->last_answer;

    check(a != NULL && a->state == ANSWER_READY);
    a->replies++;
    count(a);
    asker_touch(s, c);
}

/* ---- what no command asked for ---- */

static struct answer *last_ready(const struct asker *c)
{
    struct answer *last = NULL;

    if (c->n_open == 0) return c->last_answer;
    for (struct answer *a = c->answers; a->state == ANSWER_READY; a = a->next)
        last = a;
    return last;
}

uint64_t answers_first_open(const struct asker *c)
{
    if (c->n_open == 0) return UINT64_MAX;
    const struct answer *before = last_ready(c);
    return (before != NULL ? before->next : c->answers)->command;
}

struct answer *answer_push(struct asker *c)
{
    struct answer *before = last_ready(c);

    if (before != NULL && !before->in_flight && !before->mute &&
        answer_len(before) < ANSWER_EXTEND_BYTES_MAX)
        return before;
    struct answer *a = answer_take(c->server);
    struct answer **at = before != NULL ? &before->next : &c->answers;
    a->state = ANSWER_READY;
    a->asker = c;
    a->next = *at;
    *at = a;
    if (a->next == NULL) c->last_answer = a;
    return a;
}

void answer_pushed(struct server *s, struct answer *a)
{
    a->replies++;
    count(a);
    asker_touch(s, a->asker);
}

/* ---- gates ---- */

/* Returns true if another reply for `slot` may share the gate of `a`, which is GATED. */
static bool may_share_gate(const struct server *s, const struct answer *a,
                           const struct slot *slot)
{
    return a->slot == slot &&
           (a->gated_at.ns == s->now.ns || s->config.mutant == MUTANT_reply_joins_older);
}

struct answer *answer_for_gate(struct asker *c, struct slot *slot)
{
    struct answer *a = c->last_answer;

    if (a == NULL || a->state == ANSWER_FILLING || !may_extend(c, a) ||
        (a->state == ANSWER_GATED && !may_share_gate(c->server, a, slot)))
        a = append(c, ANSWER_FILLING);
    a->mark = a->bytes.len;
    return a;
}

/* The reply just written can't share the fate of those before it. */
static struct answer *split(struct answer *a)
{
    struct answer *next = append(a->asker, ANSWER_FILLING);

    check(a->mark <= a->bytes.len);
    buf_put(&next->bytes, a->bytes.at + a->mark, a->bytes.len - a->mark);
    next->mute = a->mute;
    if (a->far.block != NULL && a->far.at >= a->mark) {
        next->far = a->far;
        next->far.at -= a->mark;
        a->far = (struct far){0};
    }
    a->bytes.len = a->mark;
    count(a);
    return next;
}

static enum shard_gate_state gate_state(const struct slot *slot,
                                        const struct shard_gate *gate)
{
    if (gate->term.v == 0) return GATE_OPEN;
    return slot->shard == NULL ? GATE_LOST : shard_gate(slot->shard, gate);
}

/* A gate that will not open: `unsure` is what a write is answered, `no` anything else. */
static void refuse(struct server *s, struct answer *a, enum outcome unsure,
                   enum outcome no)
{
    if (a->gate.wrote) s->stats.uncertain += a->replies;
    if (a->gate.wrote && a->asker != NULL) asker_doubt(a->asker);
    answer_error(s, a, a->gate.wrote ? unsure : no);
}

static void lost(struct server *s, struct answer *a)
{
    refuse(s, a, OUTCOME_UNCERTAIN, OUTCOME_NOLEADER);
}

/* The client has seen what this answer tells it. */
static void note(struct answer *a, const struct slot *slot, const struct shard_gate *gate)
{
    if (a->asker == NULL || gate->saw.v == 0 || slot->shard == NULL) return;
    asker_note(a->asker, slot->group, shard_position_at(slot->shard, gate->saw),
               gate->wrote);
}

static void gate_begin(struct server *s, struct answer *a, struct slot *slot,
                       const struct shard_gate *gate, enum shard_gate_state state)
{
    a->gate = *gate;
    a->replies = 1;
    if (state == GATE_OPEN) {
        note(a, slot, gate);
        answer_ready(s, a);
        return;
    }
    if (state == GATE_LOST) {
        lost(s, a);
        return;
    }
    filled(s, a);
    a->state = ANSWER_GATED;
    a->slot = slot;
    a->gated_at = s->now;
    a->deadline = server_deadline(s, gate->ahead_bytes);
    a->gate_next = NULL;
    slot_watch(s, slot);
    if (slot->route->gated == NULL) slot->route->gated_end = &slot->route->gated;
    *slot->route->gated_end = a;
    slot->route->gated_end = &a->gate_next;
    count(a);
}

/* Messages of the request just evaluated wait for what it wrote. */
static void hold_said(struct server *s, struct answer *a)
{
    struct buf *said = &s->route->said;

    if (LIKELY(said->len == 0)) return;
    if (a->said.mem == NULL) a->said = buf_new(s->mem);
    buf_put(&a->said, said->at, said->len);
    said->len = 0;
}

/* Returns whether this MODE paxos read must wait for an earlier read of its connection.  That can be so
 * even if it is confirmed immediately, as it is in a shard with one replica. */
static bool follows_open_read(const struct answer *a)
{
    const struct request *r = a->request;

    return UNLIKELY(r != NULL) && r->state == REQUEST_ASKS && !lane_is_first(r);
}

void answer_gate(struct server *s, struct answer *a, struct slot *slot,
                 const struct shard_gate *gate)
{
    const enum shard_gate_state state = follows_open_read(a) ? GATE_WAITS
                                                             : gate_state(slot, gate);
    if (state == GATE_OPEN) route_publish(s);
    if (state == GATE_LOST) s->route->said.len = 0;

    if (gate->agreed && state != GATE_WAITS) shard_gate_end(slot->shard, gate);
    if (a->state == ANSWER_READY && state == GATE_OPEN) {
        a->replies++;
        count(a);
        asker_touch(s, a->asker);
        note(a, slot, gate);
        return;
    }
    if (a->state == ANSWER_GATED && state != GATE_LOST && !gate->agreed &&
        !a->gate.agreed && (gate->term.v == 0 || gate->term.v == a->gate.term.v)) {
        if (gate->index.v > a->gate.index.v) a->gate.index = gate->index;
        if (gate->round > a->gate.round) a->gate.round = gate->round;
        if (gate->saw.v > a->gate.saw.v) a->gate.saw = gate->saw;
        a->gate.wrote |= gate->wrote;
        if (gate->ahead_bytes >= BLOCK_BYTES_MIN)
            a->deadline = server_deadline(s, gate->ahead_bytes);
        if (state == GATE_WAITS) hold_said(s, a);
        a->replies++;
        count(a);
        return;
    }
    if (a->state != ANSWER_FILLING) a = split(a);
    if (state == GATE_WAITS) hold_said(s, a);
    gate_begin(s, a, slot, gate, state);
}

/* Out of the slot's list, in which `at` points to it. */
static struct answer *gate_take(struct slot *slot, struct answer **at)
{
    struct answer *a = *at;

    *at = a->gate_next;
    if (*at == NULL) slot->route->gated_end = at;
    a->gate_next = NULL;
    if (a->gate.agreed && slot->shard != NULL) shard_gate_end(slot->shard, &a->gate);
    return a;
}

/* Returns the state of a GATED answer.  In MODE paxos, the reads of one connection may be confirmed in any
 * order, but they finish in order: if a read must be evaluated again, so must all later ones, or the client
 * would see a newer state before an older one. */
static enum shard_gate_state gated_state(const struct answer *a, const struct slot *slot)
{
    const struct request *r = a->request;

    if (r != NULL && r->state == REQUEST_ASKS && slot->shard != NULL) {
        if (r->early) return GATE_OPEN; /* request_gate_result() discards the reply. */
        if (follows_open_read(a)) return GATE_WAITS;
    }
    return gate_state(slot, &a->gate);
}

void answers_check(struct server *s, struct slot *slot)
{
    struct answer **at = &slot->route->gated;

    while (*at != NULL) {
        const enum shard_gate_state state = gated_state(*at, slot);
        if (state == GATE_WAITS) {
            at = &(*at)->gate_next;
            continue;
        }
        struct answer *a = gate_take(slot, at);
        if (state == GATE_LOST) {
            lost(s, a);
            continue;
        }
        note(a, slot, &a->gate);
        if (a->said.len > 0) s->route->publish(s, buf_bytes(&a->said));
        answer_ready(s, a);
    }
}

void answers_expire(struct server *s, struct slot *slot)
{
    struct answer **at = &slot->route->gated;

    while (*at != NULL) {
        if ((*at)->deadline.ns > s->now.ns) {
            at = &(*at)->gate_next;
            continue;
        }
        refuse(s, gate_take(slot, at), OUTCOME_UNCERTAIN_LATE, OUTCOME_NOQUORUM);
    }
}
