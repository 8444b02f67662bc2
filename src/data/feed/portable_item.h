/* SPDX-License-Identifier: Apache-2.0 */
/* A "portable item" is a system item (data/item.h) that the change feed's full form delivers,
 * because an application's guarantees depend on it:
 *
 *      key                             effects        a receiver with other shards applies it to
 *      SYSTEM_LOCK, name               PUT, DELETE    the shard of the key `name`
 *      SYSTEM_ATTACHMENT, key          PUT, DELETE    the shard of that key
 *      SYSTEM_FENCING_TOKEN            PUT            every shard that overlaps the source shard
 *      SYSTEM_DEDUP, id                PUT, DELETE    every shard that overlaps the source shard
 *      SYSTEM_PAXOS_DEDUP, slot, id    PUT, DELETE    the shard of that hash slot
 *
 * The values have their stored form (shard/txn/record_codec.h). All these effects are idempotent.
 * In a snapshot, a request id that a resharding has copied may have an empty value, because its
 * reply may belong to another keyspace. A receiver replies to a retry of that request with DONE.
 *
 * A flush keeps system items. A snapshot therefore has a "lock reset" before its locks, which
 * deletes the receiver's locks and attachments in the source shard's hash slots. The reset is a PUT
 * of the key SYSTEM_LOCK without a name, whose value is u16 first slot, u16 last slot. */
#pragma once

#include "data/item.h"

/* Returns whether `e` is a well-formed effect on a portable item, or a lock reset. The values of
 * items are not examined. */
bool effect_is_portable(const struct effect *e);
/* Sets `out` to the key by which a portable effect is routed. Returns false if there is none. */
bool portable_effect_key(const struct effect *e, struct bytes *out);

/* Appends a lock reset to `out`. */
void lock_reset_encode(struct buf *out, uint16_t first_slot, uint16_t last_slot);
/* Gets the hash slots of a lock reset. Returns false if `e` is another effect. */
bool lock_reset_decode(const struct effect *e, uint16_t *first_slot, uint16_t *last_slot);
