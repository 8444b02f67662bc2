/* SPDX-License-Identifier: Apache-2.0 */
/* Translates one effect into the changes of the change feed (change.h).
 *
 *     if (!feed_changes_open(&r, &effect)) the effect does not name what it removes;
 *     while (feed_changes_next(&r, &change)) ...
 *
 * Most effects give one change. A batch effect gives one change per element. Effects on
 * system items, consumer groups and internal indexes give none. */
#pragma once

#include "data/collection/batch.h"
#include "data/feed/change.h"

/* The fields are private. A zeroed reader has no changes. */
struct feed_change_reader {
    struct batch_walk walk;
    struct cursor expired; /* The remaining names of expired hash fields. */
};

/* Returns whether an effect changes users' data, including consumer groups. */
bool feed_effect_changes_user_data(const struct effect *e);
/* Starts reading the changes of `e`, which must be valid (effect_is_valid()). Returns false
 * if the effect cannot be expressed as changes. */
MUST_USE bool feed_changes_open(struct feed_change_reader *r, const struct effect *e);
/* Reads the next change, which points into the effect's bytes. Returns false at the end. */
bool feed_changes_next(struct feed_change_reader *r, struct feed_change *out);
