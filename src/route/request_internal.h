/* SPDX-License-Identifier: Apache-2.0 */
/* Functions of request.c that request_client.c, request_peer.c and request_retry.c use. */
#pragma once

#include "route/request_wait.h"

/* A write does not go beside a read that may come back, and other reads do. */
static inline struct way request_way_here(const struct server *s,
                                          const struct group_state *gs, bool reads_only)
{
    const bool asks = (reads_only ||
                       s->config.mutant == MUTANT_paxos_write_passes_read) &&
                      shard_is_acceptor(gs->shard);

    return (struct way){s->identity.server, shard_term(gs->shard), {asks ? WAY_ASKS : 0}};
}

enum error_code request_refusal_error(const struct server *s, enum shard_refusal refusal);
/* In which term this server leads, or is about to be ready to: requests may wait here.
 * 0: in none. */
struct term request_leader_term_here(const struct group_state *gs);
/* At the shard that leads here.  True: the request is on its way or done (and freed). */
bool request_evaluate(struct server *s, struct group_state *gs, struct request *r,
                      struct forward f, enum shard_refusal *refusal);
/* One of another server lies in what came, and is copied only if it has to be tried again. */
void request_keep_body(struct request *r, const struct forward *f);
/* The map may have changed since it was routed, and nothing of it was applied: the keys may
 * be another shard's now.  True: it has gone there, or is answered.  A later request of
 * its client may have gone there before it, if a newer map routed that one; by the same
 * map it waits behind this one. */
bool request_reroute(struct server *s, struct request *r);
/* The one that was asked does not lead, and sent us nowhere.  Once all have said so, they are asked again
 * after a while that grows: there may be no leader for long, or none that we can reach. */
void request_try_next_replica(struct server *s, struct group_state *gs,
                              struct server_id asked);
/* Our replica has not given up the one that just refused this: it hears of the next one, or of none,
 * before there is any use in asking again. */
bool request_target_still_leads(struct server *s, struct group_state *gs,
                                const struct request *r);
/* A replica that is to go hears nothing more of its shard: it knows no better than a server
 * without one. */
bool request_has_local_replica(const struct server *s, const struct group_state *gs);
/* Whether this replica has what the request must see; if it never will, it is answered so. */
enum shard_position_state request_check_position(struct server *s,
                                                 const struct group_state *gs,
                                                 struct request *r);
/* A follower's clock decides nothing: a key that only it finds past its deadline is the
 * leader's to expire. */
bool request_reads_expired_key(struct server *s, struct group_state *gs,
                               const struct request *r);
/* False: this replica is closed to it; the leader may know more. */
bool request_read_local(struct server *s, struct group_state *gs, struct request *r);
/* True: it is done, and r is freed. */
bool request_check_transfer(struct server *s, const struct group_state *gs,
                            struct request *r);
