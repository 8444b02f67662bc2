/* SPDX-License-Identifier: Apache-2.0 */
/* Batch effects, which add or remove thousands of elements of one collection. With one effect per
 * element, each element would repeat the key in the log and rewrite a page of the tree. A batch
 * effect writes each page once.
 *
 *    kind          field                    value
 *    PUT           PART_BATCH               for each element: blob tree key, blob value
 *    REMOVE_RANGE  PART_KEY_LIST            for each element, in ascending order: blob tree key
 *    REMOVE_RANGE  PART_RANGE, tree key     a tree key, the exclusive end of a range in SCORES
 *    REMOVE_RANGE  PART_BITMAP, u64be rank  a bitmap; bit i % 8 of byte i / 8 removes the element
 *                                           at rank + i, counted before the effect
 *
 * Except in a stream, the elements of one effect belong to one part of the tree. For a sorted set,
 * batch effects change SCORES and FIELDS separately, so the set is consistent only after all
 * effects of the command. REMOVE_RANGE applies only to lists, sets and sorted sets.
 *
 * A reader of the change feed has no tree, so the log must name what a command removes. PART_BITMAP
 * therefore only removes members from FIELDS that earlier effects have removed from SCORES. If a
 * mirror's sorted set has no FIELDS, those ranks are past the last element and are ignored.
 *
 * Batch effects exist from feature level 4, in MODE raft and primary. bulk.h emits them. */
#pragma once

#include "data/collection/collection.h"

enum { BATCH_MARKS_FIELD_BYTES = 1 + sizeof(uint64_t) };

/* Returns whether an effect with a non-empty field is a batch effect. */
static inline bool effect_is_batch(const struct effect *e)
{
    return e->field.at[0] >= PART_BATCH;
}

/* Reads the next element from `in`, a cursor over the value of the batch PUT `batch`.
 * Sets *out to a PUT of that element alone. Returns false if there is no further
 * element. */
bool batch_next_put(const struct effect *batch, struct cursor *in, struct effect *out);

/* Iterates over an effect as if each element had its own effect, for output to users. The
 * walk omits changes that only update the second index of a sorted set. A REMOVE from a
 * sorted set may have a tree key in SCORES. A zeroed walk is at its end. */
struct batch_walk {
    struct effect effect;
    bool is_effect_next;    /* The next step returns `effect` itself. */
    struct cursor elements; /* The remaining elements of a batch effect. */
};
/* Starts a walk over a valid effect, which need not be a batch effect. */
void batch_walk_begin(struct batch_walk *w, const struct effect *e);
/* Reads the next effect. Returns false at the end. */
bool batch_walk_next(struct batch_walk *w, struct effect *out);

/* Returns whether a batch effect is well-formed. */
MUST_USE bool batch_effect_is_valid(const struct effect *e);
/* Applies a batch effect to a collection of the type `type`. */
void batch_effect_apply(struct collection *c, enum item_type type, const struct effect *e);
