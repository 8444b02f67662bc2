/* SPDX-License-Identifier: Apache-2.0 */
/* Clients that read the change feed of each keyspace of MODE raft or primary. A reader gets
 * the streams from KEYSPACE FEED, and reads them in turn over one connection. At random, the
 * reader switches servers, stalls, returns to an older cursor, and starts again from a
 * snapshot or from $. After a resharding, the reader continues as the field `next` says.
 * checkers/feed/feed_check.h has the rules.
 *
 * The functions do nothing unless plan_has_feed_reader() is true. */
#pragma once

#include "sim/world/world.h"

/* Starts the readers. A keyspace that is created later also gets one. */
void feed_readers_begin(struct world *w);
/* Makes the readers catch up and stop. Fails the run if that takes longer than `limit_ns`
 * (FD7). */
void feed_readers_catch_up(struct world *w, uint64_t limit_ns);
