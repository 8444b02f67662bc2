/* SPDX-License-Identifier: Apache-2.0 */
/* compute - commands that make one result of whole values in several shards: SINTER, ZUNIONSTORE, BITOP,
 * PFCOUNT ...  The values come to the coordinator by TXDUMP, and the command itself runs on these copies
 * (store/workbench.h), so it needs no code here.  A result that is stored goes on by RESTORE, and the plan
 * rests (plan.h) on the values.
 *
 * Limits   TXN_BYTES_MAX and 100,000 elements in all sources together, since the loop copies them in one go
 */
#pragma once

#include "txn/plan.h"

bool compute_is(const struct command *command);
plan_fn compute_plan_store;
/* It tells nothing: compute_reply() makes the reply of those that the shards give, one for each key. */
plan_fn compute_plan_read;
void compute_reply(const struct plan *p, const struct plan_call *call,
                   const struct bytes *dumps, struct reply *out);
