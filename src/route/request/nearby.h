/* SPDX-License-Identifier: Apache-2.0 */
/* Sends a request to a nearby replica if any replica may execute it: a read in a keyspace
 * with READ any, or a command in MODE multi or MODE paxos.
 *
 * A replica is "closer" than another if only the first is in this server's region, or else
 * if its round trip is clearly shorter. On a LAN no replica is closer than another. The
 * "usual" target is the server that the request would go to otherwise: the leader, or the
 * MODE multi replica that last served the connection.
 *
 * If a replica is closer than the usual target, the request goes there first, with
 * NEARBY_TERM as its term. That replica may lack data that the client has seen. It then
 * refuses the request, and the request goes to the usual target.
 *
 *  N1  A nearby replica applies the same checks to a read as a local replica does.
 *  N2  A replica that refuses a read ends the client's run (reply_flow.h), so the client's
 *      later reads cannot overtake the refused one.
 *  N3  A client's requests change their target only while none is in flight (L1 in
 *      request_queue.h). A client that always has requests in flight would never return
 *      from a distant target, so its requests periodically wait for the earlier ones. */
#pragma once

#include "route/request/request_queue.h"

/* A special Raft term that marks a request as meant for a nearby replica rather than for the
 * leader. No leader has this term. */
#define NEARBY_TERM UINT64_MAX

/* ---- at the client's server ---- */

/* Returns the index of the voter to try first while no replica of `shard` has replied. */
uint32_t nearby_first_voter_to_try(const struct server *s, const struct meta_shard *shard);
/* Changes `path` from the usual target to a closer replica if there is one, and sets
 * r->nearby_state accordingly. `queue` may be NULL. Returns false if `r` must wait for the client's
 * requests in flight (N3 at the top of this file). */
MUST_USE bool nearby_redirect(const struct server *s, const struct group_state *gs,
                              struct request *r, const struct request_queue *queue,
                              struct request_path *path);
/* Records that `r` has been forwarded, to any target. */
void nearby_on_forwarded(const struct server *s, const struct request *r);
/* Handles a nearby replica's refusal of `r`. The request waits to be sent to the usual target, such
 * as the leader. */
void nearby_on_refused(struct server *s, struct group_state *gs, struct request *r);
/* Returns whether the leader that server `from` names in `reply` replaces
 * route_group.leader_hint. */
bool nearby_accepts_leader_hint(const struct server *s, const struct group_state *gs,
                                struct server_id from, const struct forward_reply *reply);

/* ---- at the replica ---- */

/* Handles the request `r`, which arrived with NEARBY_TERM. Returns true if the
 * caller must not use `r` again. Otherwise the caller continues as for a request without a term. */
MUST_USE bool nearby_handle_request(struct server *s, struct group_state *gs, struct request *r);
/* Retries a read that has waited at this follower (value_wait.h). Returns false if `r` must be
 * refused. */
MUST_USE bool nearby_retry_read(struct server *s, struct group_state *gs, struct request *r);
