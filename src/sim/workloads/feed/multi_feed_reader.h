/* SPDX-License-Identifier: Apache-2.0 */
/* Clients that read the change feed of the shards of MODE multi keyspaces, one shard each. At
 * random, a reader switches servers, stalls, returns to an older cursor, or starts again from a
 * snapshot. Every third reader uses the full form. checkers/feed/multi_feed_check.h has the rules.
 *
 * The functions do nothing unless plan_has_feed_reader() is true. */
#pragma once

#include "sim/world/world.h"

/* Starts the readers. A shard that is created later also gets one. */
void multi_feed_readers_begin(struct world *w);
/* Makes the readers catch up and stop. Fails the run if that takes longer than `limit_ns`
 * plus a fixed number of round trips between regions (FM3). */
void multi_feed_readers_catch_up(struct world *w, uint64_t limit_ns);
