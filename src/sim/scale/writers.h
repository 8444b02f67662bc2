/* SPDX-License-Identifier: Apache-2.0 */
/* The clients of a scale plan (workload_scale). They create the keyspaces, and later
 * increment counters that are spread over all keyspaces. Each counter has one writer.
 *
 *   SC3  A counter includes every acknowledged increment, and no refused one. */
#pragma once

#include "sim/world/world.h"

enum writers_job { WRITERS_IDLE = 0, WRITERS_CREATE, WRITERS_WRITE, WRITERS_READ_BACK };

/* Sets the job of all clients. They continue it until the next call. */
void writers_set_job(struct world *w, enum writers_job job);
/* Returns whether all keyspaces were created, or all counters were read back. */
bool writers_are_done(const struct world *w);
