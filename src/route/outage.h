/* SPDX-License-Identifier: Apache-2.0 */
/* outage - shards that have no leader and will not soon: how a server knows, and how long requests
 * wait then.
 *
 * An election takes a second or two, so a request waits for a leader up to request-timeout.  That
 * none will come is known as soon as
 *
 *     fewer than a majority of the shard's voters were heard for longer than a failover takes,
 *     the server led the shard itself until they fell silent, or
 *     requests have found no leader for request-timeout.
 *
 * From then on a client's request waits OUTAGE_WAIT_MS: so it learns soon that nothing was applied,
 * it is served if a leader comes meanwhile, and clients that ask again at once load nobody. */
#pragma once

#include "route/route.h"

enum { OUTAGE_WAIT_MS = 50 };

/* Whether this server has heard that one, or is it, within the last seconds. */
bool outage_hears(const struct server *s, struct server_id id);
/* Whether to send it a request.  One that stands still may carry it out later, though its connection
 * stands: a client would hear UNCERTAIN, and late. */
bool outage_may_ask(const struct server *s, struct server_id id);
/* Whether enough of a shard's voters are heard that they could elect a leader, or agree without one (MODE
 * paxos); of sites (MODE multi) any is one. */
bool outage_has_majority(const struct server *s, const struct meta_shard *shard);

/* Returns whether `id` is this server, or has shown within the last seconds that its link with
 * this server works in both directions. */
bool outage_responds(const struct server *s, struct server_id id);
/* Returns whether this server knows that it cannot serve the group: it has no leader, and too
 * few voters have responded for longer than a failover takes.  An ordinary election never makes
 * this true.  In MODE multi, one replica that responds is enough. */
bool outage_is_cut_off(const struct server *s, struct group_id group);

/* Whether there is a leader of this group is looked at whenever a request waits for one, and now and
 * then while it does; the group has answered, or this server's replica of it knows a leader. */
void outage_look(struct server *s, struct group_state *gs);
void outage_ends(struct server *s, struct group_state *gs);
/* A request has waited for a leader in vain for all of its time. */
void outage_waited(const struct server *s, struct group_state *gs);
/* This server led it, and most voters have not answered for an election time-out. */
void outage_deposed(struct server *s, struct group_state *gs);
/* Whether requests for it wait in vain. */
bool outage_lasts(const struct server *s, const struct group_state *gs);

/* Now and then: tells in the log which servers are not heard, and what that costs. */
void outage_on_iteration(struct server *s);
