/* SPDX-License-Identifier: Apache-2.0 */
/* FAULT_REGION: the outage of a whole region, and failovers to a region. The fault hits the region
 * of machine `a`. The fault's `param` is an enum region_outage. */
#pragma once

#include "sim/world/world.h"

/* Begins a FAULT_REGION in the region of machine `m`. */
void region_outage_begin(struct world *w, uint64_t fault_index, const struct machine *m);
/* Ends the outage, and starts the region's machines again. */
void region_outage_end(struct world *w, const struct fault *f);
/* Returns the region to which the operator forces a failover after the loss of `lost_region`. */
const char *region_outage_failover_target(const char *lost_region);
