/* SPDX-License-Identifier: Apache-2.0 */
/* Plans RENAME, RENAMENX, COPY, MOVE and MSETNX when their keys are in different shards.
 * They are translated into TXDUMP, EXISTS, DEL, RESTORE and MSET. The writes depend on
 * the replies of the reads (plan.h). A moved value must be within plan.limits. */
#pragma once

#include "txn/plan.h"

/* Returns whether the command is RENAME, RENAMENX, COPY, MOVE or MSETNX. */
bool move_handles_command(const struct command *command);
/* Adds to the plan the single-shard commands that implement RENAME, RENAMENX, COPY, MOVE
 * or MSETNX. */
txn_planner_fn move_plan;
/* Adds a RESTORE of `key` to the plan. `value` is in DUMP format, and `expiry_reply` is a
 * PEXPIRETIME reply. */
void move_plan_restore(struct txn_plan *p, struct bytes key, struct bytes value,
                       struct bytes expiry_reply);

/* Returns the latest time at which a shard may evaluate its part of a transaction that
 * began at `start_time`. A shard whose clock is earlier uses its own clock.
 *
 * The leader of the source shard decides whether a moved key has expired. The
 * destination's clock may be ahead, so the result is never after the expiry time of a key
 * or hash field that the plan moves. Otherwise RESTORE would drop a live value, and the
 * rest of the EXEC would not find the value. */
struct wall_time move_latest_eval_time(const struct txn_plan *p, struct wall_time start_time);
