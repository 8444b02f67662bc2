/* SPDX-License-Identifier: Apache-2.0 */
/* Checks invariant K16 of checks.h. WAL files are reused for new segments, so stale
 * records from an earlier segment can follow the end of the log:
 *
 *   ├── records of this segment ──┤── stale records ──┤
 *                                 └ reading must stop here at startup */
#pragma once

#include "sim/world/world.h"

/* Reads the machine's WAL files once per process, after the server has opened the WAL.
 * Fails the run if the server accepted a stale record. Corrupt disks are skipped, because
 * they can contain anything. */
void recycled_wal_check(struct world *w, uint32_t machine);
