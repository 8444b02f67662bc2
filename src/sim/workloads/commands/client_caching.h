/* SPDX-License-Identifier: Apache-2.0 */
/* A workload for client-side caching. Some clients keep a cache with CLIENT TRACKING and
 * subscribe to keyspace events, while other clients write. Each key is written only for a
 * short time, so that no later write hides a missing invalidation.
 *
 *   E1  A connection receives the event for a write at most once.
 *   E2  A write whose event was received is never lost.
 *   E3  A cached value that was overwritten or lost is invalidated within seconds. */
#pragma once

#include "sim/world/world.h"

/* Creates the clients. Returns NULL if the plan does not use this workload. */
struct caching_clients *caching_clients_new(struct world *w);
/* Starts the clients, if the plan has them. */
void caching_clients_begin(struct world *w);
/* Stops the writers. One client then reads every key for which a keyspace event was
 * received, to check that the write was not lost. */
void caching_clients_finish(struct world *w);
/* Returns whether the final reads have found every write for which a keyspace event was
 * received (rule E2 in the file header). */
bool caching_clients_finished(struct world *w);
