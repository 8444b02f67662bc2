/* SPDX-License-Identifier: Apache-2.0 */
/* Detects outages: shards that have no leader and will not get one soon.
 *
 * An election takes one or two seconds, so a request normally waits for a leader up to
 * request-timeout. The server assumes an outage as soon as one of these is true:
 *
 *    - A majority of the shard's voters has been unreachable for longer than a failover
 *      takes.
 *    - This server led the shard until a majority became unreachable.
 *    - Requests have found no leader for request-timeout.
 *
 * During an outage, a client's request waits only OUTAGE_WAIT_MS. The client learns
 * quickly that nothing was applied, but is still served if a leader appears in that time.
 * The delay also keeps clients that retry immediately from overloading the servers. */
#pragma once

#include "route/route.h"

enum { OUTAGE_WAIT_MS = 50 };

/* Returns whether `id` is this server or has sent a message within the last few
 * seconds. */
bool outage_has_recent_contact(const struct server *s, struct server_id id);
/* Returns whether server `id` is connected and was active recently enough to be sent a
 * request. A hung server keeps its connection open and may execute the request much
 * later, so the client would wait and then receive UNCERTAIN. A departing server gets no
 * requests either (departure.h). */
bool outage_may_send_request(const struct server *s, struct server_id id);
/* Returns whether enough of the shard's voters are reachable to elect a leader, or to
 * form a majority in MODE paxos. In MODE multi, one replica is enough. */
bool outage_is_majority_reachable(const struct server *s, const struct meta_shard *shard);

/* Returns whether `id` is this server, or has shown within the last few seconds that its
 * link with this server works in both directions. */
bool outage_is_server_responsive(const struct server *s, struct server_id id);
/* Returns whether this server knows that it cannot serve the group: the group has no
 * leader, and too few voters have responded for longer than a failover takes. An ordinary
 * election never makes this true. In MODE multi, one replica that responds is enough. */
bool outage_is_partitioned(const struct server *s, struct group_id group);

/* Checks whether the group has a leader, and tracks the time without a leader. Called
 * when a request starts to wait, and periodically while it waits. */
void outage_check_leader(struct server *s, struct group_state *gs);
/* Records that the group has a leader again, because the group has replied or the local
 * replica knows the leader. */
void outage_on_leader_found(struct server *s, struct group_state *gs);
/* Records that a request has waited for a leader for the whole timeout. */
void outage_on_leader_timeout(const struct server *s, struct group_state *gs);
/* Records that this server stepped down as leader because a majority did not respond for
 * an election timeout. */
void outage_on_step_down(struct server *s, struct group_state *gs);
/* Returns whether the group has an outage, so that waiting for a leader is pointless. */
bool outage_is_ongoing(const struct server *s, const struct group_state *gs);

/* Once per second, logs which servers are unreachable and which shards have lost their
 * majority. */
void outage_on_iteration(struct server *s);

/* Returns whether server `id` has announced that it is about to stop or be removed. */
static inline bool departure_is_announced(const struct server *s, struct server_id id)
{
    const struct peer *p = peer_find(s, id);

    return p != NULL && s->now.ns < p->departure.until.ns &&
           p->departure.incarnation.v == p->incarnation.v;
}
