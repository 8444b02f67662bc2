/* SPDX-License-Identifier: Apache-2.0 */
/* Collects the votes of a round, and sends the decision to the shards. */
#include "txn/round.h"

#include "route/request_wait.h"

static size_t round_size(const struct round *c)
{
    return sizeof *c + c->n * sizeof *c->of;
}

struct round *round_new(struct server *s, const struct plan *plan, enum forward_kind kind)
{
    struct round *c = mem_alloc_zeroed(s->mem, sizeof *c + plan->n_parts * sizeof *c->of);

    c->kind = kind;
    c->id = (struct txn_id){s->identity.server, s->incarnation, ++s->route->next_serial};
    c->n = plan->n_parts;
    for (uint32_t i = 0; i < plan->n_parts; i++) {
        c->of[i].group = plan->parts[i].group;
        c->of[i].round = c;
        c->of[i].reply = buf_new(s->mem);
    }
    return c;
}

void round_free(struct server *s, struct round *c)
{
    for (uint32_t i = 0; i < c->n; i++)
        buf_free(&c->of[i].reply);
    mem_free(s->mem, c, round_size(c));
}

bool call_said_yes(const struct call *c)
{
    return c->request == NULL && c->outcome == ERROR_NONE && c->reply.len > 0 &&
           c->reply.at[0] == TXN_VOTE_YES;
}

bool call_said_known(const struct call *c)
{
    return c->outcome == ERROR_NONE && c->reply.len > 0 && c->reply.at[0] == TXN_VOTE_DUPLICATE;
}

static bool is_uncertain(const struct call *c)
{
    const struct bytes reply = buf_bytes(&c->reply);

    if (c->outcome != ERROR_NONE)
        return c->outcome == ERROR_UNCERTAIN || c->outcome == ERROR_UNCERTAIN_LATE;
    return error_matches_reply(ERROR_UNCERTAIN, reply) ||
           error_matches_reply(ERROR_UNCERTAIN_LATE, reply);
}

/* Sends the decision to one shard, for an attempt that the transaction has abandoned. A
 * shard whose vote is unknown may have prepared. It gets TXN_IN_DOUBT, which makes it ask the
 * other shards for the outcome (X2 in transact.h). */
static void send_decision(struct server *s, const struct round *c, const struct call *call)
{
    const struct group_id group = call->group;

    if (c->end == TXN_COMMIT || !call->sent || call->request != NULL) return;
    if (call_said_yes(call))
        txn_settle(s, group, &c->id, c->end);
    else if (is_uncertain(call))
        txn_settle(s, group, &c->id, TXN_IN_DOUBT);
}

void round_call_done(struct server *s, struct request *r, const struct forward_reply *reply,
                     enum error_code o)
{
    struct call *call = r->ctx;
    struct round *c = call->round;

    call->request = NULL;
    call->outcome = o;
    if (o == ERROR_NONE) {
        buf_put(&call->reply, reply->bytes.at, reply->bytes.len);
        call->position = position_in(&reply->position);
    }
    c->n_out--;
    if (!c->is_detached) {
        task_wake(s, c->task);
        return;
    }
    send_decision(s, c, call);
    if (c->n_out == 0) round_free(s, c);
}

void round_leave(struct server *s, struct round *c, enum txn_decision end)
{
    c->is_detached = true;
    c->end = c->kind == FORWARD_PREPARE ? end : TXN_COMMIT;
    for (uint32_t i = 0; i < c->n; i++)
        send_decision(s, c, &c->of[i]);
    if (c->n_out == 0) round_free(s, c);
}

const struct call *round_next_call(const struct round *c)
{
    const struct call *next = NULL;
    uint32_t group = UINT32_MAX;

    for (uint32_t i = 0; i < c->n; i++) {
        if (!c->of[i].sent && c->of[i].group.v == c->first.v) return &c->of[i];
        if (c->of[i].sent || c->of[i].group.v > group) continue;
        group = c->of[i].group.v;
        next = &c->of[i];
    }
    return next;
}

static bool is_good(const struct round *c, const struct call *call)
{
    const struct buf *reply = &call->reply;

    if (call->outcome != ERROR_NONE) return false;
    if (c->kind == FORWARD_PREPARE) return call_said_yes(call) || call_said_known(call);
    if (c->kind == FORWARD_EXEC)
        return reply->len > 1 && reply->at[0] == '*' && reply->at[1] != '-';
    return reply->len > TXN_LOOK_HEAD && reply->at[0] == TXN_VOTE_YES;
}

enum verdict round_verdict(const struct round *c, const struct call **no)
{
    bool silent = false;

    for (uint32_t i = 0; i < c->n; i++) {
        *no = &c->of[i];
        if (!(*no)->sent || (*no)->request != NULL || is_good(c, *no)) continue;
        if (!is_uncertain(*no)) return VERDICT_NO;
        silent = true;
    }
    if (silent) return VERDICT_UNCERTAIN;
    return c->n_out > 0 || round_next_call(c) != NULL ? VERDICT_OPEN : VERDICT_YES;
}

/* If the message is lost, the shards resolve the transaction among themselves
 * (in_doubt.c). */
void txn_settle(struct server *s, struct group_id group, const struct txn_id *id,
                enum txn_decision end)
{
    struct request *r = request_new(s, FORWARD_RESOLVE, group, 2);
    const struct forward f = {.kind = FORWARD_RESOLVE, .resp_version = 2, .n_commands = 1};
    const uint8_t digit = (uint8_t)('0' + end);
    struct buf txn = buf_new(s->mem);

    forward_encode(&r->body, &f);
    txn_encode(&txn, &(struct txn){.id = *id});
    forward_put_command(&r->body, (struct bytes[]){buf_bytes(&txn), {&digit, 1}}, 2);
    buf_free(&txn);
    r->origin = FROM_SERVER;
    /* The request is idempotent, so it may be resent like a read after a lost
     * connection. */
    r->reads_only = true;
    r->read = READ_LINEARIZABLE;
    request_submit(s, r);
}
