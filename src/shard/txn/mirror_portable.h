/* SPDX-License-Identifier: Apache-2.0 */
/* Stores the locks, fencing tokens and request ids of a mirror's source
 * (data/feed/portable_item.h). From feature level 5, a mirror follows these rules:
 *
 *  - Locks have no leases. The promotion starts each lease with the lock's logged remaining time,
 *    as a new leader does (txn/lock.c).
 *  - The highest fencing token is kept. The source may have issued later tokens that never arrived,
 *    so the first token after the promotion waits as it does after a forced failover.
 *  - Request ids stay until the source deletes them, and are then kept for the usual time after the
 *    promotion (txn/dedup.c). */
#pragma once

#include "shard/shard.h"

/* Returns whether the shard is a mirror that follows the rules above. */
bool mirror_keeps_portable_items(const struct shard *s);
/* Validates the value of a portable effect, and adds the effect to the current entry. The caller
 * must have checked that a lock's name belongs to this shard. */
MUST_USE enum error_code mirror_emit_portable(struct shard *s, const struct effect *e);
/* Adds an effect on a portable item to the current entry, and fits it to the stored state. A
 * transaction commits such effects in this way, because the items, and even the option MIRROR, may
 * have changed since the transaction was prepared. */
void mirror_store_portable(struct shard *s, const struct effect *e);
