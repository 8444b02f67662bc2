/* SPDX-License-Identifier: Apache-2.0 */
/* Batch effects, which add or remove thousands of elements of one collection. With one
 * effect per element, each element would repeat the key in the log and rewrite a page of
 * the tree. A batch effect writes each page once.
 *
 *    kind  field                  value
 *    PUT   PART_BATCH             for each element: blob tree key, blob value
 *    CUT   PART_MARKS, u64be rank a bitmap; bit i % 8 of byte i / 8 removes the element
 *                                 at rank + i, counted before the effect
 *
 * Except in a stream, the elements of one PUT belong to one part of the tree. For a
 * sorted set, batch effects name the elements of SCORES and FIELDS separately, so the set
 * is consistent only after all effects of the command. CUT applies only to lists, sets
 * and sorted sets.
 *
 * Batch effects exist from feature level 4, in MODE raft and primary. bulk.h emits
 * them. */
#pragma once

#include "data/collection/collection.h"

enum { BATCH_MARKS_FIELD_BYTES = 1 + sizeof(uint64_t) };

/* Returns whether an effect with a non-empty field is a batch effect. */
static inline bool batch_is(const struct effect *e)
{
    return e->field.at[0] >= PART_BATCH;
}

/* Reads the next element from `in`, a cursor over the value of the batch PUT `batch`.
 * Sets *out to a PUT of that element alone. Returns false if there is no further
 * element. */
bool batch_next(const struct effect *batch, struct cursor *in, struct effect *out);
/* Returns whether a batch effect is well-formed. */
MUST_USE bool batch_takes(const struct effect *e);
/* Applies a batch effect to a collection of the type `type`. */
void batch_apply(struct collection *c, enum item_type type, const struct effect *e);
