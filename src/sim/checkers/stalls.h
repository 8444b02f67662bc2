/* SPDX-License-Identifier: Apache-2.0 */
/* Checks how a cluster treats a server that is busy (sim/world/work.h).
 *
 *   ST1  If the plan has no faults and no endless commands, no replica starts an election
 *        on its own, and no server reports another as unreachable. A leadership transfer
 *        is allowed.
 *   ST2  Applying entries takes at most twice the budget in one iteration, plus the
 *        changes that the iteration's own commands have staged.
 *   ST3  A leader that is paused, or busy beyond busy-timeout, is replaced within a few
 *        election timeouts, if the other servers are idle.
 *   ST4  No checkpoint begins within an entry. */
#pragma once

#include "sim/world/world.h"

/* Returns whether nothing in the plan may cause an election or an error. */
bool stalls_plan_is_healthy(const struct plan *plan);
/* Checks ST2, after the machine was charged for work. */
void stalls_check_apply_budget(struct machine *m);
/* Checks ST1, ST3 and ST4 after an iteration of the machine. */
void stalls_after_iteration(struct machine *m);
/* Checks ST1 for a line of the machine's log. */
void stalls_check_log_line(struct machine *m, const char *text);
