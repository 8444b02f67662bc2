/* SPDX-License-Identifier: Apache-2.0 */
/* Collects the votes of a round, and sends the decision to the shards. */
#include "txn/round.h"

#include "base/minmax.h"
#include "route/request/request_wait.h"
#include "route/request/task_compute.h"

struct txn_round *round_new(struct server *s, const struct txn_plan *plan, enum forward_kind kind)
{
    struct txn_round *c = mem_alloc_zeroed(s->mem,
                                           sizeof *c + plan->n_parts * sizeof *c->participants);

    c->kind = kind;
    c->id = (struct txn_id){s->identity.server, s->incarnation, ++s->route->next_serial};
    c->n = plan->n_parts;
    for (uint32_t i = 0; i < plan->n_parts; i++) {
        c->participants[i].group = plan->parts[i].group;
        c->participants[i].round = c;
        c->participants[i].reply = buf_new(s->mem);
    }
    return c;
}

void round_free(struct server *s, struct txn_round *c)
{
    for (uint32_t i = 0; i < c->n; i++)
        buf_free(&c->participants[i].reply);
    mem_free(s->mem, c, sizeof *c + c->n * sizeof *c->participants);
}

bool participant_voted_yes(const struct txn_participant *c)
{
    return c->request == NULL && c->outcome == ERROR_NONE && c->reply.len > 0 &&
           c->reply.at[0] == TXN_VOTE_YES;
}

bool participant_saw_duplicate(const struct txn_participant *c)
{
    return c->outcome == ERROR_NONE && c->reply.len > 0 && c->reply.at[0] == TXN_VOTE_DUPLICATE;
}

/* Sends the decision to one shard, for an attempt that the transaction has abandoned. A
 * shard whose vote is unknown may have prepared. It gets TXN_IN_DOUBT, which makes it ask the
 * other shards for the outcome (X2 in coordinator.h). */
static void send_decision(struct server *s, const struct txn_round *c,
                          const struct txn_participant *participant)
{
    const struct group_id group = participant->group;

    if (c->decision == TXN_COMMIT || !participant->is_sent || participant->request != NULL) return;
    if (participant_voted_yes(participant))
        txn_send_decision(s, group, &c->id, c->decision, 0);
    else if (result_is_uncertain(participant->outcome, buf_bytes(&participant->reply)))
        txn_send_decision(s, group, &c->id, TXN_IN_DOUBT, 0);
}

/* Removes the prepare time from a vote TXN_VOTE_YES_AT, which then is a TXN_VOTE_YES. */
static void take_prepare_time(struct txn_round *c, struct txn_participant *participant)
{
    struct buf *reply = &participant->reply;
    const size_t size = sizeof(uint64_t);
    int64_t time_ms;

    if (c->kind != FORWARD_PREPARE || reply->len == 0 || reply->at[0] != TXN_VOTE_YES_AT) return;
    if (reply->len <= size ||
        !txn_time_decode((struct bytes){reply->at + reply->len - size, size}, &time_ms)) {
        participant->outcome = ERROR_UNCERTAIN;
        return;
    }
    reply->at[0] = TXN_VOTE_YES;
    reply->len -= size;
    c->commit_ms = max_i64(c->commit_ms, time_ms);
}

void round_on_reply(struct server *s, struct request *r, const struct forward_reply *reply,
                    enum error_code o)
{
    struct txn_participant *participant = r->ctx;
    struct txn_round *c = participant->round;

    participant->request = NULL;
    participant->outcome = o;
    if (o == ERROR_NONE) {
        buf_put(&participant->reply, reply->bytes.at, reply->bytes.len);
        participant->position = position_from_wire(&reply->position);
        take_prepare_time(c, participant);
    }
    c->n_in_flight--;
    if (!c->is_detached) {
        task_note_input(s, c->task, participant->reply.len);
        task_wake(s, c->task);
        return;
    }
    send_decision(s, c, participant);
    if (c->n_in_flight == 0) round_free(s, c);
}

void round_detach(struct server *s, struct txn_round *c, enum txn_decision end)
{
    c->is_detached = true;
    c->decision = c->kind == FORWARD_PREPARE ? end : TXN_COMMIT;
    for (uint32_t i = 0; i < c->n; i++)
        send_decision(s, c, &c->participants[i]);
    if (c->n_in_flight == 0) round_free(s, c);
}

const struct txn_participant *round_next_participant(const struct txn_round *c)
{
    const struct txn_participant *next = NULL;
    uint32_t group = UINT32_MAX;

    for (uint32_t i = 0; i < c->n; i++) {
        if (!c->participants[i].is_sent && c->participants[i].group.v == c->first_group.v)
            return &c->participants[i];
        if (c->participants[i].is_sent || c->participants[i].group.v > group) continue;
        group = c->participants[i].group.v;
        next = &c->participants[i];
    }
    return next;
}

static bool is_successful_reply(const struct txn_round *c,
                                const struct txn_participant *participant)
{
    const struct buf *reply = &participant->reply;

    if (participant->outcome != ERROR_NONE) return false;
    if (c->kind == FORWARD_PREPARE)
        return participant_voted_yes(participant) || participant_saw_duplicate(participant);
    if (c->kind == FORWARD_EXEC)
        return reply->len > 1 && reply->at[0] == '*' && reply->at[1] != '-';
    return reply->len > TXN_READ_HEADER_BYTES && reply->at[0] == TXN_VOTE_YES;
}

enum round_result round_tally_votes(const struct txn_round *c,
                                    const struct txn_participant **refuser)
{
    bool has_uncertain = false;

    for (uint32_t i = 0; i < c->n; i++) {
        *refuser = &c->participants[i];
        if (!(*refuser)->is_sent || (*refuser)->request != NULL || is_successful_reply(c, *refuser))
            continue;
        if (!result_is_uncertain((*refuser)->outcome, buf_bytes(&(*refuser)->reply)))
            return ROUND_NO;
        has_uncertain = true;
    }
    if (has_uncertain) return ROUND_UNCERTAIN;
    return c->n_in_flight > 0 || round_next_participant(c) != NULL ? ROUND_PENDING : ROUND_YES;
}

/* If the message is lost, the shards resolve the transaction among themselves
 * (in_doubt.c). */
void txn_send_decision(struct server *s, struct group_id group, const struct txn_id *id,
                       enum txn_decision end, int64_t commit_ms)
{
    const uint8_t digit = (uint8_t)('0' + end);
    struct buf txn = buf_new(s->mem);
    uint8_t time[sizeof(uint64_t)];

    store_u64le(time, (uint64_t)commit_ms);
    txn_encode(&txn, &(struct txn){.id = *id});
    struct request *r = request_new_command(
        s, group, (struct forward){.kind = FORWARD_RESOLVE},
        (struct bytes[]){buf_bytes(&txn), {&digit, 1}, {time, sizeof time}},
        commit_ms != 0 ? 3 : 2);
    buf_free(&txn);
    /* The request is idempotent, so it may be resent like a read after a lost
     * connection. */
    r->reads_only = true;
    request_submit(s, r);
}
