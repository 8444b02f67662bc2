/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the headline: one short sentence that names the cause of an incident and the affected
 * keyspaces. It is the first line of `sennit status` and of the dashboard.
 *
 *    region eu is down: reads and writes to profiles fail; default cannot tolerate another failure
 */
#pragma once

#include "admin/health/diagnosis.h"

/* Appends the headline, or nothing if nothing has failed. `d` has at least one keyspace. */
void headline_append(const struct diagnosis *d, struct buf *out);
