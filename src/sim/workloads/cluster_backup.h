/* SPDX-License-Identifier: Apache-2.0 */
/* holder - a client that takes copies of all shards together (BACKUP HOLD, FIX), one connection to each
 * server.
 *
 *   B4  each transaction over several shards is in all of its shards' copies or in none, and what was
 *       answered before the first question is there: across_copied()
 *   B5  once the storm is over there are some to be had
 */
#pragma once

#include "sim/world/world.h"

struct holder *holder_new(struct world *w); /* NULL: the plan has none */
void holder_stream(struct world *w, struct net_stream *s, enum input_kind kind);
void holder_begin(struct world *w);
void holder_finish(struct world *w); /* once more, and then no more */
bool holder_finished(struct world *w);
