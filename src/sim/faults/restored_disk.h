/* SPDX-License-Identifier: Apache-2.0 */
/* copies - an older copy of a machine's disk takes the place of the disk, as when a virtual machine is
 * put back to a snapshot.
 *
 *     stopped, copied, started ──► it runs on ──► killed ──► started from the copy
 *
 * Ordered shards do not promise to bear that (docs/operations.md), multi-master ones do.  So it happens
 * only to a machine that votes nowhere. */
#pragma once

#include "sim/world/world.h"

void restored_disk_save(struct machine *m);
void restored_disk_restore(struct machine *m);
void restored_disk_drop(struct machine *m); /* the disk is lost, and the copy with it */
