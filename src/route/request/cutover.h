/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether a leader holds or returns a request whose keys are changing shards.
 *
 * Keys change shards at the cutover of a resharding, and when a keyspace is created or
 * dropped. The old shard stops serving the keys first, and the servers then learn the new
 * metadata at different times. The leader decides by its own metadata:
 *
 *  K1  The leader "holds" a request while its metadata still routes the request to the
 *      shard, and also while the shard is a destination whose cutover the sender knows
 *      before the leader does. The client's later requests wait after the held one.
 *  K2  Otherwise the leader returns the request with FORWARD_CLOSED, and ends the client's
 *      run (reply_flow.h). No later request of that client is then executed, so the sender
 *      can reroute the whole request queue in order (reroute.h).
 *  K3  A PREPARE is never held, because a sealed source waits for the transactions that
 *      are prepared in it. The coordinator aborts the attempt and tries again. */
#pragma once

#include "route/request/request_eval.h"

/* Returns the round number of the latest ADOPT, which moves keys from keyspace `default` to a new
 * keyspace, or 0. A command that visits every shard carries this number. `default` refuses such a
 * command from a server that does not know the new keyspace, because the command would miss the
 * moved keys. */
uint64_t cutover_adoption_round(const struct meta *m);
/* Returns whether this server's cluster metadata now maps the keys of request `r` to a shard other
 * than r->group. */
bool cutover_keys_have_moved(struct server *s, struct request *r);
/* Handles a request that its shard has refused with SHARD_PREFIX_CLOSED or SHARD_SEALED because the
 * keys are changing shards. Returns SHARD_SEALED if the request should wait here (K1), and
 * otherwise SHARD_PREFIX_CLOSED. */
enum shard_refusal cutover_handle_refusal(struct server *s, struct request *r);
/* Returns whether a forwarded request has waited too long for its keys to change shards. The
 * request then fails, so the sender learns before its own timeout that nothing was applied. */
bool cutover_hold_timed_out(const struct server *s, const struct request *r);
/* Returns a forwarded request unexecuted, so that its sender can reroute it (K2). Frees the
 * request. */
void cutover_return_to_sender(struct server *s, struct group_state *gs, struct request *r);
