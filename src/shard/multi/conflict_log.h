/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the recent conflicts of a MODE multi replica directly, for /api/status. */
#pragma once

#include "shard/shard.h"

struct shard_conflict {
    struct wall_time time;
    enum policy_conflict policy;
    struct bytes key;
    struct server_id winner; /* The server that wrote the visible value, or 0. */
    struct bytes error;      /* The error of the merge script, or empty. */
};

/* Returns the replica's conflict number `i`, where 0 is the newest. Returns false if the
 * replica remembers no such conflict. The texts are valid until the replica changes. */
bool shard_conflict_at(const struct shard *s, uint32_t i, struct shard_conflict *out);
