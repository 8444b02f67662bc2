/* SPDX-License-Identifier: Apache-2.0 */
/* A client that produces every kind of data and of change for a resharding to copy: strings,
 * collections with pages, TTLs, renames, locks and request ids. The client pipelines random writes
 * to the keyspaces of plan.reshard. It checks no results, because the rules RS2 and RS5
 * (checkers/reshard_check.h) compare the shards at each cutover. */
#pragma once

#include "sim/workloads/sim_conn.h"

/* Returns the name of a random keyspace of plan.reshard. */
const char *reshard_draw_keyspace(const struct world *w, struct prng *prng);
/* Returns a writer that is not connected yet. */
struct reshard_writer *reshard_writer_new(struct world *w);
/* Connects, or sends the next pipeline if no reply is outstanding. */
void reshard_writer_tick(struct reshard_writer *writer);
