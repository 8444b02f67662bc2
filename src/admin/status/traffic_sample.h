/* SPDX-License-Identifier: Apache-2.0 */
/* Computes one sample of /api/history: the cluster's traffic between two collections of status
 * reports.
 *
 * Subtracting the sums over all servers would give a negative count when a server drops out, and a
 * spike when that server returns. Each server's counters are therefore compared with that server's
 * earlier counters. A server counts only if it is in both collections. */
#pragma once

#include "route/stats/report.h"

/* A sample covers only this many keyspaces, the oldest ones. */
enum { TRAFFIC_KEYSPACES_MAX = 200 };

/* Appends the members "cluster", "keyspaces" and "servers" to the open JSON object in `out`.
 * Keyspaces without requests and servers without log syncs are left out. */
void traffic_sample_write_json(const struct meta *m, const struct gather *before,
                               const struct gather *after, struct buf *out);
