/* SPDX-License-Identifier: Apache-2.0 */
/* Advances requests that could not finish immediately. Waiting requests are retried, and
 * the requests in route_group.replica_waits are checked against the progress of the local
 * replica. See request.h. */
#include "route/outage.h"
#include "route/request/request_internal.h"

static void check_read_index_request(struct server *s, struct group_state *gs, struct request *r)
{
    const struct request *first_waiting = r->queue->first_waiting;

    /* Requeue this follower read if this server no longer has a replica, because the leader will
     * not reply to its ReadIndex request. Also requeue the read if an earlier request of the client
     * is waiting again, because that request must finish first. */
    if (!request_has_local_replica(s, gs) ||
        (first_waiting != NULL && first_waiting->serial < r->serial)) {
        request_wait_again(s, r);
        return;
    }
    switch (shard_check_read_index(gs->shard, r->replica_wait.read_index_round)) {
    case CONDITION_PENDING:
        if (request_avoids_failed_disk(s, gs)) request_wait_again(s, r);
        return;
    case CONDITION_MET:
        if (UNLIKELY(s->replica_budget.delays_requests)) return;
        switch (request_check_replica_position(s, gs, r)) {
        case POSITION_LOST: return;
        /* The client has seen a log position that is not committed yet, so only the
         * leader can serve the read. */
        case POSITION_NOT_REACHED: break;
        case POSITION_REACHED:
            if (!request_reads_expired_key(s, gs, r) && request_read_local_replica(s, gs, r))
                return;
            break;
        }
        r->replica_read.needs_leader = true;
        request_wait_again(s, r);
        return;
    case CONDITION_DISCARDED:
    case CONDITION_LOST: request_wait_again(s, r); return;
    }
}

static void check_replica_waits(struct server *s, struct group_state *gs)
{
    for (struct dlist_link *at = gs->route->replica_waits.first, *next; at != NULL; at = next) {
        struct request *r = CONTAINER_OF(at, struct request, replica_wait.link);
        next = at->next;
        if (r->state == REQUEST_READ_INDEX) {
            check_read_index_request(s, gs, r);
        } else if (r->kind == FORWARD_WAIT) {
            const uint32_t n = shard_count_acked_replicas(gs->shard, &r->position);
            if (!shard_is_ready_leader(gs->shard))
                request_finish(s, r, NULL, ERROR_UNCERTAIN);
            else if (n >= r->replica_wait.n_acks_needed)
                request_finish_with_ack_count(s, r, n);
        } else if (r->kind == FORWARD_TRANSFER_LEADER) {
            leader_transfer_finish_if_ended(s, gs, r);
        } else if (shard_applied_index(gs->shard).v >= r->replica_wait.meta_index.v) {
            request_finish_with_bytes(s, r, buf_bytes(&r->body));
        }
    }
}

void requests_retry_unlocked(struct server *s, struct group_state *gs)
{
    uint64_t resource_id;

    while (shard_next_wakeup(gs->shard, &resource_id))
        wait_list_on_resource_released(s, gs, resource_id);
}

void requests_group_on_iteration(struct server *s, struct group_state *gs)
{
    if (!group_state_is_leader(gs)) wait_lists_retry_all(s, gs);
    if (gs->shard != NULL) check_replica_waits(s, gs);
    if (gs->shard != NULL && shard_leader(gs->shard).v != 0) outage_on_leader_found(s, gs);
    request_queues_retry(s, gs);
    requests_apply_outage_timeout(s, gs);
}
