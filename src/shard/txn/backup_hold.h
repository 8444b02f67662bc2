/* SPDX-License-Identifier: Apache-2.0 */
/* hold - several shards are copied so that each transaction is in all of their copies, or in none.
 *
 *     shard_hold()   no transaction over several shards is prepared here from now on.  It is refused, and does
 *                    not wait: it may be prepared elsewhere, and others wait for its end
 *     HOLD_QUIET     ... and none is any more
 *                    ── it is so in all of the shards ──
 *     shard_fix()    the copy has at least what the log holds now
 *     HOLD_FROZEN    what it has stands, and transactions go on
 *     HOLD_WRITTEN   it may be read: shard_take_copy()
 *
 * H1  a transaction that was committed in one shard when all were quiet was settled in each, and so is in
 *     each copy; one that comes later is prepared behind what the copies have.  That holds for a leader:
 *     so whoever takes copies has a majority confirm, once all are quiet, that it is still the one
 *
 * Owner     one holds a shard at a time, known by a number; the end of its leader's term ends the hold
 */
#pragma once

#include "shard/shard.h"
#include "store/disk/export.h"

enum hold_state {
    HOLD_NONE = 0, /* it is not held by this one, or not any more */
    HOLD_BEGUN,    /* transactions are open */
    HOLD_QUIET,
    HOLD_FIXING,
    HOLD_FROZEN,
    HOLD_WRITTEN,
};

/* False: another one holds it, or it does not lead. */
MUST_USE bool shard_hold(struct shard *s, uint64_t by);
bool shard_holds(const struct shard *s); /* transactions back */
enum hold_state shard_held(const struct shard *s, uint64_t by);
void shard_fix(struct shard *s, uint64_t by); /* it is quiet */
/* It ends the hold.  NULL: too many readers of the engine are open. */
struct store_export *shard_take_copy(struct shard *s, uint64_t by);
void shard_let_go(struct shard *s, uint64_t by);
