/* SPDX-License-Identifier: Apache-2.0 */
/* Makes a MODE multi replica catch up if it becomes a member again before it has been deleted.
 *
 * The other replicas may have dropped the replica meanwhile, and removed tombstones without it.
 * Its next write must not be concurrent with those deletes, just like the first write of a new
 * replica (M14 in tests/model/README.md). The replica cannot start empty instead, because its
 * departure may have been cancelled before the others had all its writes. */
#pragma once

#include "meta/meta.h"
#include "shard/shard.h"

/* Follows the shard's record, and returns whether the replica must serve no requests. Call this
 * after each change of the record, and after each step of the replica. */
bool shard_poll_rejoin(struct shard *s, const struct meta_shard *record);
/* Lets a MODE multi replica serve the data that it has, although it has not caught up. Only
 * `sennit recover` may call this, because no other replica remains then. */
void shard_stop_joining(struct shard *s);

/* ---- for use within src/shard ---- */
void site_rejoin_free(struct shard *s);
