/* SPDX-License-Identifier: Apache-2.0 */
#include "route/outage.h"
#include "route/request_internal.h"

static void requeue(struct server *s, struct request *r)
{
    request_leave(s, r);
    request_enter(s, r, REQUEST_WAITING);
}

static void check_read_round(struct server *s, struct group_state *gs, struct request *r)
{
    const struct request *waits = r->queue->next;

    /* A server that is no replica any more gets no answer from the leader.  And an
     * earlier request may have gone back: then this one is not to be answered first. */
    if (!request_has_local_replica(s, gs) ||
        (waits != NULL && waits->serial < r->serial)) {
        requeue(s, r);
        return;
    }
    switch (shard_round_done(gs->shard, r->round)) {
    case CONDITION_PENDING: return;
    case CONDITION_MET:
        switch (request_check_position(s, gs, r)) {
        case POSITION_LOST: return;
        case POSITION_AHEAD: break; /* it was not committed yet: the leader has it */
        case POSITION_HERE:
            if (!request_reads_expired_key(s, gs, r) && request_read_local(s, gs, r))
                return;
            break;
        }
        r->at_leader = true;
        requeue(s, r);
        return;
    case CONDITION_LOST: requeue(s, r); return;
    }
}

static void check_rounds(struct server *s, struct group_state *gs)
{
    struct request *next;
    for (struct request *r = gs->route->rounds; r != NULL; r = next) {
        next = r->next;
        if (r->state == REQUEST_ROUND) {
            check_read_round(s, gs, r);
        } else if (r->state == REQUEST_COPIES) {
            const uint32_t n = shard_copies(gs->shard, &r->position);
            if (!shard_leads(gs->shard))
                request_finish(s, r, NULL, ERROR_UNCERTAIN);
            else if (n >= r->copies)
                request_count_reply(s, r, n);
        } else if (r->state == REQUEST_LEAD) {
            (void)request_check_transfer(s, gs, r);
        } else if (shard_applied(gs->shard).v >= r->index.v) {
            struct forward_reply done = {.status = FORWARD_DONE,
                                         .bytes = buf_bytes(&r->body)};
            request_finish(s, r, &done, ERROR_NONE);
        }
    }
}

void requests_freed(struct server *s, struct group_state *gs)
{
    uint64_t what;

    while (shard_freed(gs->shard, &what))
        request_queues_freed(s, gs, what);
}

void requests_group_on_iteration(struct server *s, struct group_state *gs)
{
    if (!group_state_leads(gs)) lines_end(s, gs);
    if (gs->shard != NULL) check_rounds(s, gs);
    if (gs->shard != NULL && shard_leader(gs->shard).v != 0) outage_ends(s, gs);
    request_queues_try(s, gs);
    requests_hurry(s, gs);
}
