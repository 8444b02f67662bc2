/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the functions of request.c that request_client.c, request_peer.c and
 * request_retry.c use. request.h defines the terms. */
#pragma once

#include "base/mutation.h"
#include "route/request/request_queue.h"
#include "route/request/request_wait.h"
#include "shard/shard.h"

/* Returns the path (server, term and connection) to record for a request that is executed
 * on this server. A client's requests run concurrently only if their paths are equal.
 * MODE paxos reads get a different path than writes. Reads thus run concurrently with
 * each other, but a write waits for earlier reads, which are executed again if a majority
 * does not confirm their result. */
static inline struct request_path request_local_path(const struct server *s,
                                                     const struct group_state *gs, bool reads_only)
{
    const bool is_paxos_read = (reads_only ||
                                IS_MUTANT(s->config.mutant, paxos_write_passes_read)) &&
                               shard_has_capability(gs->shard, CAPABILITY_SLOT_OWNERS);

    return (struct request_path){
        s->identity.server, shard_term(gs->shard), {is_paxos_read ? PAXOS_READ_CONN_ID : 0}};
}

/* Returns the error for a shard's refusal, or ERROR_NONE if the request should wait and
 * be retried. */
enum error_code request_error_for_refusal(const struct server *s, enum shard_refusal refusal);
/* Returns the term in which this server is the Raft leader, even if it is not ready to
 * serve yet. Returns 0 if this server is not the leader. */
struct term request_local_leader_term(const struct group_state *gs);
/* Evaluates a request at a shard that this server leads. Returns true if the request was
 * accepted or finished. In that case this function may already have freed `r`, so the
 * caller must not use `r` again. Returns false and sets `refusal` if the request must
 * wait; the caller then still owns `r`. */
bool request_evaluate(struct server *s, struct group_state *gs, struct request *r,
                      enum shard_refusal *refusal);
/* Moves on to the next replica after `refused_by` refused a request without naming a reachable
 * leader. Once all replicas have refused, backs off exponentially, because the shard may
 * have no reachable leader for a long time. */
void request_try_next_replica(struct server *s, struct group_state *gs,
                              struct server_id refused_by);
/* Returns whether r->destination.server, which has just refused `r`, is still the presumed leader
 * and the term is unchanged. If so, a retry would go to the same server and be refused again. */
bool request_target_still_leads(struct server *s, struct group_state *gs, const struct request *r);
/* Returns whether this server has a replica of the group that is not being removed. A
 * replica that is being removed receives no more updates, so that replica's view of the
 * leader is unreliable. */
bool request_has_local_replica(const struct server *s, const struct group_state *gs);
/* Returns whether requests may go to route_group.leader_hint. */
bool request_leader_hint_is_usable(const struct server *s, const struct group_state *gs);
/* Returns whether the local replica has reached the log position that the request's
 * client has seen. If the result is POSITION_LOST, the request has been finished with
 * LOST. */
enum shard_position_state request_check_replica_position(struct server *s,
                                                         const struct group_state *gs,
                                                         struct request *r);
/* Returns whether the request reads a key that has expired by this server's clock but is
 * still stored. A follower must forward such a read to the leader, because only the
 * leader's clock decides expiry. Also returns true if the check needs a disk read. */
bool request_reads_expired_key(struct server *s, struct group_state *gs, struct request *r);
/* Returns whether a follower should send its reads to the leader. A follower whose disk cannot be
 * written receives no entries, and one whose disk cannot be read applies none. */
bool request_avoids_failed_disk(const struct server *s, const struct group_state *gs);
/* Returns whether the local replica is too stale for the READ any request `r`. */
bool request_replica_lags(const struct server *s, const struct group_state *gs,
                          const struct request *r);
/* Executes a read at the local replica and finishes the request, or makes it wait there.
 * Returns false if the replica currently refuses one of the keys; the leader may still be able to
 * serve the read. */
bool request_read_local_replica(struct server *s, struct group_state *gs, struct request *r);

/* ---- leader_transfer.c ---- */

/* Starts the leadership transfer that `r` asks for. */
enum shard_refusal evaluate_leader_transfer(struct server *s, struct group_state *gs,
                                            struct request *r);
/* Finishes and frees a leadership transfer request if the transfer has ended. */
void leader_transfer_finish_if_ended(struct server *s, const struct group_state *gs,
                                     struct request *r);
