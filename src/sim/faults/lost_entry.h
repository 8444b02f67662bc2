/* SPDX-License-Identifier: Apache-2.0 */
/* FAULT_LOST_ENTRY corrupts one log entry of a shard's only voter. Another replica has that entry,
 * so the shard must recover without an operator, and with all acknowledged writes. */
#pragma once

#include "sim/world/world.h"

/* Kills the machine's server, and changes one byte of a log record. Does nothing if there is no
 * suitable record, or if any disk is already corrupt. */
void lost_entry_inject(struct world *w, struct machine *m);
