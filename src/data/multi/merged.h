/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the value that clients see for a cell, which is the CRDT state of one key or
 * element in MODE multi (crdt/cell.h).
 *
 * A cell holds concurrent versions of the value and counter rows, which are the
 * increments of each writer. The latest version is the base. If that version has a merge
 * rule (crdt/rule.h), the concurrent versions are merged into the base. Then the counter
 * rows are added. The result depends only on the cell and the time, so all replicas that
 * have the same writes show the same value. */
#pragma once

#include "crdt/cell.h"
#include "data/effect.h"

/* Returns the value of a string or element for which cell_shown() has filled in `shown`.  The
 * value is borrowed from the cell or from `room`, whose contents are replaced. */
struct bytes merged_value(const struct cell *c, const struct shown *shown,
                          enum item_type type, int64_t now_ms, struct buf *room);
/* Returns whether the latest version has a merge rule, and the merged value includes the
 * changes of every unexpired version. */
bool merged_loses_nothing(const struct reg *r, int64_t now_ms);
