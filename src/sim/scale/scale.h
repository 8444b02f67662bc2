/* SPDX-License-Identifier: Apache-2.0 */
/* Scale plans measure a large cluster, and fail if a figure exceeds its limit.
 *
 * A run has no fault schedule. It goes through these phases, and each phase ends when the cluster
 * is healthy (census.h):
 *
 *   forming      The servers start within two seconds and join the first one.
 *   creating     Clients create keyspaces until the cluster has the plan's shards.
 *   idle         No client sends a request.
 *   restarting   Each zone in turn is stopped cleanly and started again.
 *   lost server  A machine loses power, and its replicas are rebuilt elsewhere.
 *   lost zone    The same happens to the zone of the meta leader.
 *
 * Clients write during the last three phases (writers.h). figures.h has the limits. The servers
 * have the default settings, except for a short replace-after and small logs. */
#pragma once

#include "sim/world/world.h"

enum { SCALE_REPLACE_AFTER_MS = 5000 };

/* Takes a scale plan through its phases, and writes the figures to the report's text. */
void scale_run(struct world *w);
