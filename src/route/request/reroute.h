/* SPDX-License-Identifier: Apache-2.0 */
/* Moves waiting requests to their new shards after a resharding or another change of the
 * keyspaces. cutover.h describes the leader's side.
 *
 * A request is "outdated" if it was routed before the last change of the keyspaces. An
 * outdated request of a client is neither evaluated nor forwarded. The server waits until
 * the client has no request in flight, and then routes all the client's waiting requests
 * again, in the order of the commands.
 *
 *  M1  The server parses no command of a client that has outdated requests, so a new
 *      request cannot overtake them (reroute_blocks_parsing()).
 *  M2  A rerouted request keeps its serial number, so queues that merge stay in order.
 *  M3  A request whose keys are now in several shards becomes a cross-shard transaction.
 *      That transaction starts after the client's earlier commands have finished, and the
 *      later requests stay outdated until the transaction has ended.
 *  M4  A moved request gets the whole request timeout again. The new leader may make the
 *      request wait for half of that time, and a write would otherwise time out with
 *      UNCERTAIN before that leader replies.
 *
 * The requests of tasks, transactions and blocking commands are not moved. They fail with
 * ERROR_CLOSED, and their owners then choose the shards again. */
#pragma once

#include "route/request/request.h"
#include "route/route.h"

/* Returns whether the keyspaces have changed since `r` was routed on this server. */
static inline bool request_has_outdated_route(const struct server *s, const struct request *r)
{
    return r->routed_meta_version < s->meta.version_keyspaces && r->origin != FROM_PEER;
}

/* Returns whether the client's next command must wait for the earlier replies, so that it cannot
 * overtake requests that still have to be rerouted (M1). */
static inline bool reroute_blocks_parsing(const struct server *s, struct client_ctx *c)
{
    if (LIKELY(c->routed_meta_version >= s->meta.version_keyspaces)) return false;
    if (c->n_empty_replies > 0) return true;
    c->routed_meta_version = s->meta.version;
    return false;
}

/* Reroutes the client's requests that were routed before the keyspaces last changed, if the client
 * has no request in flight. `queue` is one of the client's queues. The caller must have set
 * queue->is_being_retried. */
void reroute_queue(struct server *s, struct request_queue *queue);
/* Handles a request that has no client and was routed before the keyspaces last changed. Returns
 * true if the request was finished or submitted to another shard. */
bool reroute_internal_request(struct server *s, struct request *r);
/* Replaces the WAIT argument of a LOCK ACQUIRE with the time that is left, because a new leader
 * does not know how long the request has waited. A request with a CLIENT REQUEST id waits for the
 * whole time again, because a retry with that id must have the same arguments. */
void request_restart_lock_wait(struct server *s, struct request *r);
/* Handles the reply FORWARD_CLOSED: the leader has not executed `r`, because the request's keys
 * belong to another shard. */
void reroute_on_request_returned(struct server *s, struct request *r);
/* Schedules another attempt for all waiting requests of a client. */
void reroute_retry_client(struct server *s, const struct client_ctx *c);
/* Resumes rerouting the client's requests after an earlier request, which became a cross-shard
 * transaction, has ended (M3). */
void reroute_on_transaction_end(struct server *s, struct client_ctx *c);
/* Fails the requests in `queue` that still have to be rerouted. Called when the client disconnects
 * while an earlier request runs as a cross-shard transaction (M3), which these requests could
 * otherwise overtake. */
void reroute_fail_outdated_requests(struct server *s, struct request_queue *queue);
/* Wakes the lock waiters and blocked commands whose keys have moved. Call this after the
 * cluster metadata has changed. */
void reroute_on_metadata_change(struct server *s);
