/* SPDX-License-Identifier: Apache-2.0 */
/* Makes a MODE multi replica catch up if it becomes a member again before it has been deleted.
 *
 * The other replicas may have dropped the replica meanwhile, and removed tombstones without it.
 * From feature level 6 the shard's record shows that, and the server replaces the replica
 * (controller/reconcile/sites.c). At a lower level, the departure may instead have been cancelled
 * before the others had all the replica's writes, so the replica must keep its data. This wait then
 * protects the replica's next write, but neither survives a restart nor covers two returning
 * replicas. */
#pragma once

#include "meta/meta.h"
#include "shard/shard.h"

/* Follows the shard's record, and returns whether the replica must serve no requests. Call this
 * after each change of the record, and after each step of the replica. */
bool shard_poll_rejoin(struct shard *s, const struct meta_shard *record);
/* Lets a MODE multi replica serve the data that it has, although it has not caught up. Only
 * `sennit recover` may call this, because no other replica remains then. */
void shard_stop_joining(struct shard *s);
/* Sets whether a new replica gets this replica's checkpoint instead of its log, which may hold much
 * deleted data. */
void shard_send_state_to_new_sites(struct shard *s, bool sends_state);

/* ---- for use within src/shard ---- */
void site_rejoin_free(struct shard *s);
