/* SPDX-License-Identifier: Apache-2.0 */
/* Admits writes to a shard that has a limit on its data size.
 *
 * Eviction starts above the limit, and writes that may add data are refused above 105 % of
 * the limit. The margin lets eviction work in batches without delaying any write. A refused
 * write waits (SHARD_EVICTING) unless waiting cannot help (SHARD_OVER_LIMIT). The caller
 * retries a waiting write whenever shard_out.progressed is set, and limits the wait.
 *
 * A shard that shares its limit also refuses writes beyond its allowance (limit.h). They wait as
 * long as any of the shards may have a key to evict. */
#pragma once

#include "shard/shard.h"

/* Returns since when writes have had to wait for this replica to evict, or 0. A wait for another
 * MODE multi replica does not count, because this replica can still take over (evictor.h). */
struct instant shard_evicting_since(const struct shard *s);

/* ---- for use within src/shard ---- */
/* Returns the refusal that a command which adds data gets now, or SHARD_ACCEPTED. */
enum shard_refusal admit_check_growth(const struct shard *s);
/* Returns the refusal for a whole request, or SHARD_ACCEPTED. The commands of a script are
 * checked when the script calls them. */
enum shard_refusal admit_check_request(const struct shard *s, const struct shard_request *q);
/* Returns whether a script in the running request `q` must not add data. */
bool admit_refuses_script(const struct shard *s, const struct shard_request *q);
/* Records whether writes have to wait. Returns true if writes may have been waiting. */
bool admit_on_iteration(struct shard *s);
