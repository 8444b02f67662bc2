/* SPDX-License-Identifier: Apache-2.0 */
/* The figures of a scale plan, and their limits.
 *
 * A limit has a constant part, and parts for each server and each shard of the cluster.
 * All plans have the same limits, so a figure fails if it grows faster than that.
 *
 *   SC4  No figure exceeds its limit. */
#pragma once

#include "sim/world/world.h"

/* The columns are the name, the description, and the parts of the limit: constant, for each
 * server, and for each 1,000 shards. */
#define SCALE_FIGURES                                                                              \
    FIGURE(forming_ms, "forming: ms", 4000, 20, 0)                                                 \
    FIGURE(forming_entries, "forming: meta entries", 40, 2, 0)                                     \
    FIGURE(creating_ms, "creating: ms", 3000, 0, 300)                                              \
    FIGURE(creating_entries, "creating: meta entries", 150, 0, 10)                                 \
    FIGURE(idle_sends, "idle, average server: sends/s", 60, 3, 0)                                  \
    FIGURE(idle_bytes, "idle, average server: bytes/s", 4000, 200, 0)                              \
    FIGURE(idle_iterations, "idle, average server: iterations/s", 80, 2, 0)                        \
    FIGURE(idle_visits, "idle, average server: connections examined/s", 200, 40, 0)                \
    FIGURE(idle_groups, "idle, average server: groups with state", 110, 0, 0)                      \
    FIGURE(idle_memory, "idle, average server: memory in KB", 1500, 12, 700)                       \
    FIGURE(leader_sends, "idle, meta leader: sends/s", 60, 7, 0)                                   \
    FIGURE(leader_bytes, "idle, meta leader: bytes/s", 4000, 450, 0)                               \
    FIGURE(leader_visits, "idle, meta leader: connections examined/s", 200, 50, 0)                 \
    FIGURE(idle_entries, "idle: meta entries", 0, 0, 0)                                            \
    FIGURE(restart_ms, "restarting: ms for the slowest zone", 2000, 10, 0)                         \
    FIGURE(restart_unwritable, "restarting: longest ms with an unwritable shard", 300, 0, 0)       \
    FIGURE(restart_entries, "restarting: meta entries", 20, 0, 0)                                  \
    FIGURE(server_writable_ms, "lost server: ms until all shards are writable", 3500, 0, 0)        \
    FIGURE(server_rebuilt_ms, "lost server: ms from replace-after until rebuilt", 5000, 0, 0)      \
    FIGURE(server_entries, "lost server: meta entries", 60, 0, 0)                                  \
    FIGURE(zone_writable_ms, "lost zone: ms until all shards are writable", 3500, 0, 0)            \
    FIGURE(zone_rebuilt_ms, "lost zone: ms from replace-after until rebuilt", 15000, 0, 0)         \
    FIGURE(zone_entries, "lost zone: meta entries", 300, 0, 0)                                     \
    FIGURE(zone_leader_sends, "lost zone, new meta leader: sends/s", 600, 45, 0)                   \
    FIGURE(zone_leader_bytes, "lost zone, new meta leader: KB/s per server", 20, 0, 10)

enum figure {
#define FIGURE(name, text, constant, per_server, per_1000_shards) FIGURE_##name,
    SCALE_FIGURES
#undef FIGURE
        FIGURE_END,
};

struct figures {
    struct world *world;
    uint64_t values[FIGURE_END];
};

/* Stores a measurement, and appends it to the report as a line of text. Also checks the measurement
 * against its limit, unless the plan is a long one. */
void figure_record(struct figures *f, enum figure figure, uint64_t value);
/* Checks every measurement against its limit (rule SC4). This happens last, so that a long run
 * reports all its measurements before failing. */
void figures_check_limits(const struct figures *f);
