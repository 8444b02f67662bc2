/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the value that clients see for a cell, which is the CRDT state of one key or
 * element in MODE multi (crdt/cell.h).
 *
 * A cell holds two things: the concurrently written versions of the value, and the
 * increments (as from INCR) that each replica has made. The value starts as the latest
 * version. If that version has a merge rule (crdt/rule.h), such as the union of
 * HyperLogLogs, the concurrent versions are merged into the value. Then the increments
 * are added. The result depends only on the cell and the time, so all replicas that have
 * the same writes show the same value. */
#pragma once

#include "crdt/cell.h"
#include "crdt/edits.h"
#include "crdt/rule.h"
#include "data/effect.h"

/* Returns the value that clients see for the string or element whose CRDT state is `c`.
 * The caller must have filled in `visible` with cell_visible_state(). The result points into `c` or
 * into the scratch buffer `scratch`, whose contents are replaced. */
struct bytes merged_cell_value(const struct cell *c, const struct visible_state *visible,
                               enum item_type type, int64_t now_ms, struct buf *scratch);
/* Returns whether merging the concurrent versions in `r` loses no write. That requires
 * the latest version to have a merge rule (crdt/rule.h), and the merged value to include
 * the changes of every unexpired version. */
bool merged_value_is_lossless(const struct reg *r, int64_t now_ms);
/* Implements merge_type.merge_versions (type.h) for bitmaps and HyperLogLogs. */
struct bytes merged_string_versions(const struct bitmap_versions *unexpired, enum merge_rule rule,
                                    struct bytes latest, struct buf *scratch);
