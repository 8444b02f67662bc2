/* SPDX-License-Identifier: Apache-2.0 */
/* cacher - clients that keep a cache by CLIENT TRACKING and hear keyspace events, while others write.
 * A key is written for a moment and then never again, so no later write hides a missing invalidation.
 *
 *   E1  a connection hears of a write once at most
 *   E2  a write that was announced is there in the end
 *   E3  a cached value that was overwritten or lost is invalidated within seconds */
#pragma once

#include "sim/world/world.h"

struct caching_clients *caching_clients_new(
    struct world *w); /* NULL: the plan has none */
void caching_clients_stream(struct world *w, struct net_stream *s, enum input_kind kind);
void caching_clients_begin(struct world *w);
void caching_clients_finish(struct world *w); /* all that was announced is read */
bool caching_clients_finished(struct world *w);
