/* SPDX-License-Identifier: Apache-2.0 */
/* Plans commands that take elements from one of several keys in different shards: SMOVE,
 * LMOVE, RPOPLPUSH, LMPOP, ZMPOP, and the blocking pops inside MULTI.
 *
 * The plan depends only on the moved element and on the keys' existence and types
 * (plan.h). So the size of a collection does not matter, and writes to its other elements
 * do not conflict. */
#pragma once

#include "txn/plan.h"

/* Returns whether the command is SMOVE, a list move such as LMOVE, or a multi-key pop. */
bool pop_handles_command(const struct command *command);
/* Adds to the plan the single-shard commands that implement SMOVE, a list move or a
 * multi-key pop. */
txn_planner_fn pop_plan;
