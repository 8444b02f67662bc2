/* SPDX-License-Identifier: Apache-2.0 */
/* Checks how a cluster treats a server that is busy (sim/world/work.h).
 *
 *   ST1  If the plan has no faults and no endless commands, no replica starts an election
 *        on its own, and no server reports another as unreachable. A leadership transfer
 *        is allowed.
 *   ST2  Applying entries takes at most twice the budget in one iteration, plus the
 *        changes that the commands of this and the previous iteration have staged.
 *   ST3  A leader that is paused, or busy beyond busy-timeout, is replaced within a few
 *        election timeouts, if the other servers are idle.
 *   ST4  No checkpoint begins within an entry. */
#pragma once

#include "sim/world/world.h"

/* Returns whether nothing in the plan may cause an election or an error. */
bool stalls_plan_is_healthy(const struct plan *plan);
/* Checks that applying entries stayed within the work budget of one event loop iteration (rule
 * ST2). Call this after the simulator has accounted for the machine's work. */
void stalls_check_apply_budget(struct machine *m);
/* Checks after an event loop iteration that there is no needless election, that a hung leader is
 * replaced, and that no checkpoint begins within an entry (rules ST1, ST3 and ST4). */
void stalls_after_iteration(struct machine *m);
/* Checks that a server in a healthy cluster logs no unreachable server, broken connection or clock
 * problem (rule ST1). */
void stalls_check_log_line(struct machine *m, const char *text);
