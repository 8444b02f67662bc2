/* SPDX-License-Identifier: Apache-2.0 */
/* merged - computes the value that clients see from the versions and counter rows of a cell.
 *
 * The latest version is the base.  If it has a merge rule (crdt/rule.h), the concurrent versions
 * are merged into it.  Then the rows are added.  The result depends only on the cell and the time,
 * so all sites that have the same writes show the same value.
 */
#pragma once

#include "crdt/cell.h"
#include "data/effect.h"

/* Returns the value of a string or element for which cell_shown() has filled in `shown`.  The
 * value is borrowed from the cell or from `room`, whose contents are replaced. */
struct bytes merged_value(const struct cell *c, const struct shown *shown,
                          enum item_type type, int64_t now_ms, struct buf *room);
/* Returns whether the latest version has a merge rule, and the merged value contains the effect
 * of every version that is alive. */
bool merged_loses_nothing(const struct reg *r, int64_t now_ms);
