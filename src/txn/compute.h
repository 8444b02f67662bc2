/* SPDX-License-Identifier: Apache-2.0 */
/* Plans commands that compute one result from whole values in several shards, such as
 * SINTER, ZUNIONSTORE, BITOP and PFCOUNT. The coordinator fetches the values with TXDUMP
 * and runs the ordinary command on those copies (store/workbench.h). A result that must
 * be stored is written with RESTORE, and the plan then depends on the fetched values
 * (plan.h).
 *
 * The sources may total at most TXN_BYTES_MAX and 100,000 elements, because they are
 * copied within one event loop iteration. */
#pragma once

#include "txn/plan.h"

/* Returns whether the command computes a result from whole values, like SINTER or
 * BITOP. */
bool compute_is(const struct command *command);
/* Adds to the plan a command that stores its result, such as SINTERSTORE. */
plan_fn compute_plan_store;
/* Adds to the plan a read-only command such as SINTER, as one TXDUMP per key. This
 * function writes no reply; compute_reply() does that. */
plan_fn compute_plan_read;
/* Runs a read-only command on the TXDUMP replies and writes its reply. */
void compute_reply(const struct plan *p, const struct plan_call *call,
                   const struct bytes *dumps, struct reply *out);
