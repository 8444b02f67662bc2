/* SPDX-License-Identifier: Apache-2.0 */
/* move - commands that write in one shard what depends on another: RENAME, RENAMENX, COPY and MOVE from
 * one to the other, and MSETNX.  They are done by TXDUMP, EXISTS, DEL and RESTORE, and which of these there
 * are rests on what the first two reply (plan.h).
 *
 * Limits   TXN_BYTES_MAX for the value
 */
#pragma once

#include "txn/plan.h"

#define MOVE_BYTES_MAX "16777216" /* for TXDUMP */
static_assert(TXN_BYTES_MAX == 16777216, "MOVE_BYTES_MAX must equal TXN_BYTES_MAX");

bool move_is(const struct command *command);
plan_fn move_plan;
/* Gives a key a value as DUMP has it, and a deadline as PEXPIRETIME replies it. */
void move_put(struct plan *p, struct bytes key, struct bytes value, struct bytes until);

/* Returns the latest time at which a shard may evaluate its part of a transaction that began at `begun`.
 * A shard whose clock is earlier uses its clock.
 *
 * The source's leader decides whether a key has expired.  The destination's clock may be ahead, so the
 * result is never after the expiry time of a key or hash field that the plan moves.  Otherwise RESTORE
 * would drop a live value, and the rest of the EXEC would not find the value. */
struct wall move_latest_time(const struct plan *p, struct wall begun);
