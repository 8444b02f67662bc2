/* SPDX-License-Identifier: Apache-2.0 */
/* The lost-disk fault: a machine loses its disk, and the server returns under the same
 * name.
 *
 * The machine loses power and restarts with an empty disk. The server waits until the
 * operator sends SERVER REPLACE, before or after the restart, and then becomes a member
 * again.
 *
 * With PLAN_SPARE_MACHINE, the old disk is started on a spare machine once the new server is a
 * member. The old server may take part for as long as it is still a member too, and must
 * then exit.
 *
 * Only one disk is lost at a time. The next disk is lost only when the previous disk's
 * server is no longer a voter in any group, because a cluster of three does not guarantee
 * to tolerate more. */
#pragma once

#include "sim/world/world.h"

/* Begins a FAULT_LOST_DISK. The disk is lost as soon as the cluster can tolerate that. */
void lost_disk_begin(struct world *w, uint64_t fault_index);
/* Restarts the machine's running server with an empty disk and lets it rejoin, as an
 * operator would. */
void lost_disk_wipe_and_rejoin(struct world *w, struct machine *m);
/* Returns whether every server that lost its disk is ready again. */
bool lost_disk_all_rejoined(struct world *w);
/* With PLAN_SPARE_MACHINE, reserves the last machine as a spare, which later starts a server from
 * another machine's lost disk. Returns the number of remaining machines, which run a server from
 * the start. */
uint32_t lost_disk_reserve_spare(struct world *w);
