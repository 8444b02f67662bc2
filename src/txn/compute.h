/* SPDX-License-Identifier: Apache-2.0 */
/* Plans commands that compute one result from values in several shards, such as SINTER,
 * ZUNIONSTORE, BITOP and PFCOUNT. The coordinator fetches the sources (data/rdb/txdump.h)
 * and runs the ordinary command on those copies (store/scratch_store.h). A result that must
 * be stored is written with RESTORE, and the plan then depends on the fetched values
 * (plan.h).
 *
 * From feature level 4, only the data that the result needs is fetched:
 *
 * - If all sources of a STORE command are in one shard, that shard computes the result.
 * - Each member of an intersection is in the smallest source, and each member of a
 *   difference is in the first. That source is the "base". The plan fetches the sizes of
 *   the sources, then the base, and then only the base's members from larger sources. The
 *   first attempt guesses that all sources are small, and fetches them all.
 *
 * The fetched data may total at most plan.limits. */
#pragma once

#include "txn/plan.h"

/* Returns whether the command computes a result from whole values, like SINTER or
 * BITOP. */
bool compute_handles_command(const struct command *command);
/* Adds to the plan a command that stores its result, such as SINTERSTORE. */
txn_planner_fn compute_plan_store;
/* Adds to the plan a read-only command such as SINTER. Instead of a reply, the function
 * writes a note for compute_reply() to `client_reply`. */
txn_planner_fn compute_plan_read;
/* Adds such a command to the plan of a transaction that writes. The plan then depends on the
 * fetched values, so that a limit refuses the transaction before it can commit. */
txn_planner_fn compute_plan_read_before_commit;
/* Runs a read-only command on the fetched values and writes its reply. `replies` are the
 * `n` replies to the commands that compute_plan_read() has added. */
void compute_reply(const struct txn_plan *p, const struct parsed_command *call, struct bytes note,
                   const struct bytes *replies, uint32_t n, struct reply *out);
