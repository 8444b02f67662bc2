/* SPDX-License-Identifier: Apache-2.0 */
/* Checks membership changes in MODE paxos by looking at the replicas' ballots.
 *
 *   M1  If a majority of the members once had a ballot of a hash slot on disk, then a
 *       majority of each later member list has that ballot or a higher one.
 *
 * Clients notice a violation only if a server also fails before the next write to the
 * slot, which is too rare to find.
 *
 *   M2  A replica does not switch to a new member list in the iteration in which the list
 *       arrives if writes are pending. Most such writes would still succeed, so clients rarely
 *       notice. Only the plan `planned` checks this rule, because after a fault the other
 *       members may have switched already. */
#pragma once

#include "sim/world/world.h"

/* Starts the periodic check, if the plan's keyspace is in MODE paxos. */
void paxos_members_check_begin(struct world *w);
/* Checks that the machine's replica did not switch to a new member list immediately while writes
 * were pending (rule M2). Call this after each event loop iteration. */
void paxos_members_check_switch(struct world *w, uint32_t machine);
