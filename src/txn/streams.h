/* SPDX-License-Identifier: Apache-2.0 */
/* Plans XREAD and XREADGROUP on streams in several shards. Each stream is read
 * separately, and the replies are joined. */
#pragma once

#include "txn/plan.h"

/* Returns whether the command is XREAD or XREADGROUP. */
bool streams_handles_command(const struct command *command);
/* Adds one read per stream to the plan. This function writes no reply; streams_join_replies()
 * does that. */
txn_planner_fn streams_plan;
/* Joins the `n` replies of the planned commands into the client's reply. */
void streams_join_replies(const struct bytes *replies, uint32_t n, struct reply *out);
