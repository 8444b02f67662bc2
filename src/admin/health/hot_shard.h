/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the shard that executes most of a keyspace's commands, from the servers' reports. */
#pragma once

#include "route/stats/report.h"

struct hot_shard {
    struct group_id group;
    uint64_t commands_per_s, percent;
    const struct meta_server *server; /* Executes more of the shard's commands than any other. */
};

/* Returns whether the keyspace has a shard above the limits of threshold.h, and sets `*out` if so. */
bool hot_shard_find(const struct server *s, const struct gather *g, const struct meta_keyspace *k,
                    struct hot_shard *out);
