/* SPDX-License-Identifier: Apache-2.0 */
/* Advances requests that could not finish immediately. Waiting requests are retried, and
 * the requests in route_group.rounds are checked against the progress of the local
 * replica. See request.h. */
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

    /* Requeue this follower read if this server no longer has a replica, because the
     * leader will not answer its ReadIndex request. Also requeue the read if an earlier
     * request of the client is waiting again, because that request must finish first. */
    if (!request_has_local_replica(s, gs) || (waits != NULL && waits->serial < r->serial)) {
        requeue(s, r);
        return;
    }
    switch (shard_check_read_index(gs->shard, r->round)) {
    case CONDITION_PENDING: return;
    case CONDITION_MET:
        switch (request_check_position(s, gs, r)) {
        case POSITION_LOST: return;
        /* The client has seen a log position that is not committed yet, so only the
         * leader can serve the read. */
        case POSITION_NOT_REACHED: break;
        case POSITION_REACHED:
            if (!request_reads_expired_key(s, gs, r) && request_read_local(s, gs, r)) return;
            break;
        }
        r->at_leader = true;
        requeue(s, r);
        return;
    case CONDITION_DISCARDED:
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
            const uint32_t n = shard_count_acked_replicas(gs->shard, &r->position);
            if (!shard_is_ready_leader(gs->shard))
                request_finish(s, r, NULL, ERROR_UNCERTAIN);
            else if (n >= r->copies)
                request_count_reply(s, r, n);
        } else if (r->state == REQUEST_LEAD) {
            (void)request_check_transfer(s, gs, r);
        } else if (shard_applied_index(gs->shard).v >= r->index.v) {
            struct forward_reply done = {.status = FORWARD_DONE, .bytes = buf_bytes(&r->body)};
            request_finish(s, r, &done, ERROR_NONE);
        }
    }
}

void requests_freed(struct server *s, struct group_state *gs)
{
    uint64_t what;

    while (shard_next_wakeup(gs->shard, &what))
        request_queues_freed(s, gs, what);
}

void requests_group_on_iteration(struct server *s, struct group_state *gs)
{
    if (!group_state_leads(gs)) request_queues_unpark_all(s, gs);
    if (gs->shard != NULL) check_rounds(s, gs);
    if (gs->shard != NULL && shard_leader(gs->shard).v != 0) outage_ends(s, gs);
    request_queues_try(s, gs);
    requests_hurry(s, gs);
}
