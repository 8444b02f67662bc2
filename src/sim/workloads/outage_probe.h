/* SPDX-License-Identifier: Apache-2.0 */
/* prober - a client at each server, which measures what it is told while a majority is away.
 *
 * It sets its own key to one value after the other, and looks closely where that fails:
 *
 *   P1  once a server has refused it, or led and does not know the outcome, later refusals come within
 *       100 ms, as long as there is no majority
 *   P2  behind a new leader, as soon as its server knows of that, requests succeed within 100 ms
 *   P3  an ordinary failover is waited out: nobody is refused soon unless a majority has been away, or
 *       nobody has led, for longer than that takes
 *   P4  WAIT replies 0 after UNCERTAIN, because no replica is known to have the write */
#pragma once

#include "sim/world/world.h"

struct outage_probes *outage_probes_new(struct world *w); /* NULL: the plan has none */
void outage_probes_stream(struct world *w, struct net_stream *s, enum input_kind kind);
void outage_probes_begin(struct world *w);
void outage_probes_finish(struct world *w); /* nothing more is asked or judged */
