/* SPDX-License-Identifier: Apache-2.0 */
/* recycled - files of the log have many lives, and what one has left lies behind the end of the next.
 *
 *     ├── written in this life ──┤── left by an earlier one ──┤
 *                                └ where a start has to end
 *
 * The check reads the files by itself, once a start has opened the log (K16 in checks.h).  It is for
 * disks that are sound: in the middle of damage anything may lie. */
#pragma once

#include "sim/world/world.h"

void recycled_wal_check(struct world *w, uint32_t machine);
