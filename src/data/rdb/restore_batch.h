/* SPDX-License-Identifier: Apache-2.0 */
/* Logs the elements of a RESTORE as batch effects (collection/batch.h), in the order of the
 * payload. bulk_store() does that only for a large new collection. These functions cover a small
 * collection, and the later parts of a large one. */
#pragma once

#include "data/collection/elements.h"
#include "data/rdb/dump.h"

/* Returns whether the shard and the type of the decoded value allow such batch effects. */
bool restore_can_batch(const struct command_call *call, const struct decoded_payload *u);
/* Returns whether a whole value is stored with restore_small_batch() instead of bulk_store(). */
bool restore_is_small_batch(const struct command_call *call, const struct decoded_payload *u);

/* Replaces the key in args[1] with the collection `u`, which must have elements. `old_type` is
 * the key's type, or ITEM_NONE. Returns an error, with nothing changed, if the write exceeds a
 * limit. */
MUST_USE enum error_code restore_small_batch(const struct command_call *call,
                                             const struct decoded_payload *u,
                                             enum item_type old_type);
/* Adds `part` to the existing collection `e`, which may only be closed afterwards. Changes the
 * tree keys in `part` if the collection is a list. */
void restore_part_in_batches(const struct elements *e, struct decoded_payload *part);
