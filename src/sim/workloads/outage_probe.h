/* SPDX-License-Identifier: Apache-2.0 */
/* A workload that times replies while a majority of servers is down. Each server has one
 * client (a probe), which repeatedly sets its own key.
 *
 *   P1  Once a server has rejected a request, or has replied UNCERTAIN as leader,
 *       it rejects further requests within 100 ms while there is no majority.
 *       A server without a replica may add one round trip between regions.
 *   P2  Once a server knows the new leader, requests there complete within 100 ms.
 *       A starting server first waits for the other servers' subscriptions (pubsub/sync.c).
 *   P3  Requests wait for an ordinary failover. A server rejects quickly only if
 *       the majority or the leader has been missing for longer than a failover.
 *   P4  WAIT replies 0 after UNCERTAIN, because no replica is known to have the
 *       write. */
#pragma once

#include "sim/world/world.h"

/* Creates the probes, which are clients that measure reply times during outages. Returns
 * NULL if the test plan does not use them. */
struct outage_probes *outage_probes_new(struct world *w);
/* Handles a network event on the connection of one probing client. */
void outage_probes_on_net_event(struct world *w, struct net_stream *s, enum input_kind kind);
/* Starts the probing clients, if the test plan has them. */
void outage_probes_begin(struct world *w);
/* Stops sending requests and checking replies. */
void outage_probes_finish(struct world *w);
