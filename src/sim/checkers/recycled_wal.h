/* SPDX-License-Identifier: Apache-2.0 */
/* Checks invariant K16 of checks.h. WAL files are reused for new segments, so stale
 * records from an earlier segment can follow the end of the log:
 *
 *   ├── records of this segment ──┤── stale records ──┤
 *                                 └ reading must stop here at startup */
#pragma once

#include "sim/world/world.h"

/* Fails the run if the machine's server, at startup, accepted a stale record left from an
 * earlier use of a WAL file. The check runs once per process, after the server has opened
 * the WAL. Disks that a fault has corrupted are skipped, because they can contain
 * anything. */
void recycled_wal_check(struct world *w, uint32_t machine);
