/* SPDX-License-Identifier: Apache-2.0 */
/* Carries a client's log positions across a resharding, for sessions and WAIT.
 *
 * A position belongs to the log of one shard, so a destination cannot compare a position
 * from a source with its own log. No replica of a destination serves before it has applied
 * every END, so each has all data that the client saw in the sources. The exception is data
 * that a failover or a power failure removed from a source before the cutover.
 *
 *  P1  Before a session first uses a destination, the destination's leader confirms the
 *      session's positions in the sources (FORWARD_POSITIONS). The reply is a position in
 *      the destination, or the error LOST. The leader also confirms uncommitted positions in
 *      "ancestors", the shards that had its keys before the sources.
 *  P2  A session with a position in a shard that this server's metadata does not show as
 *      serving waits for newer metadata. The session could otherwise read older data from a
 *      lagging replica of a source.
 *  P3  A read in MODE multi or paxos may leave no position. Each token therefore names the newest
 *      logical cutover that its server knows, and the session waits for that metadata as in P2.
 *  P4  END covers the writes of all replicas of a source without a leader. Positions in MODE paxos
 *      therefore need no confirmation. A replaced MODE multi shard may have lost writes, and is
 *      confirmed like an ancestor.
 *  P5  A MODE paxos replica may have missed the items that the confirmation needs. The replicas are
 *      then asked in turn.
 *  P6  The source of an ADOPT keeps writing after END, and MODE multi positions have no order. A
 *      destination thus cannot distinguish a lost write from a later one. So `default` confirms the
 *      session's MODE multi positions before the session first uses a shard of the new keyspace. A
 *      write that still exists was either copied or made later. Replicas are asked in turn.
 *      `default` also confirms the uncommitted positions in its logs for which P1 does not apply:
 *      only the first shards of the new keyspace know their sources, and none knows older
 *      shards. */
#pragma once

#include "route/route.h"

/* Returns whether a session may need source_positions_check(). */
static inline bool source_positions_need_check(const struct server *s, const struct client_ctx *c)
{
    return UNLIKELY(c->has_session) && (s->meta.n_cutovers > 0 || c->has_unknown_shards);
}
/* Returns whether the session may use the shard `group`, which must have the data that the session
 * saw before a resharding (P1 and P2). With POSITION_NOT_REACHED, the shard's leader has been asked
 * to confirm that if necessary, and the waiting requests are retried when its reply arrives. */
enum shard_position_state source_positions_check(struct server *s, struct client_ctx *c,
                                                 struct group_id group);
/* Returns whether the session may use the shard now. Sends no request. */
bool source_positions_are_reached(const struct server *s, struct client_ctx *c,
                                  struct group_id group);
/* Cancels the pending check of the client's log positions, because those positions are being
 * replaced or freed. */
void source_positions_cancel_check(struct client_ctx *c);
/* Returns whether the client's log position in `group` is redundant, because the client's positions
 * in all shards that replaced `group` imply it. A session token can omit such a position. */
bool source_position_is_covered(const struct client_ctx *c, struct group_id group);
/* Returns the round of the cutover that the client's token must name (P3), or 0. */
uint64_t source_positions_token_round(const struct client_ctx *c);
/* Returns a request that asks the shard `destination` to confirm the client's log positions in the
 * shards that `destination` replaced. With `writes`, the positions of the client's last writes are
 * included. */
struct request *source_positions_new_request(struct server *s, const struct client_ctx *c,
                                             struct group_id destination, bool writes);
/* Returns the replica to ask after a replica has refused `r` (P5 and P6), or else 0. */
struct server_id source_positions_next_replica(const struct server *s, const struct request *r);
/* Evaluates FORWARD_POSITIONS, like the other evaluate_ functions (request_eval.h). */
enum shard_refusal evaluate_source_positions(struct server *s, struct group_state *gs,
                                             struct request *r,
                                             struct shard_reply_condition *condition);
