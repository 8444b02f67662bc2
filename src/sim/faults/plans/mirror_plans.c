/* SPDX-License-Identifier: Apache-2.0 */
/* The plans for keyspaces with MIRROR yes. See workloads/feed/mirror_import.c and mirror_feed.c.
 * plan.h describes the fields. */
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "mirror",
        .about = "two imports write to a mirror that is then promoted: kills, power cuts "
                 "and cut links",
        .machines = 3, .shards = 1, .faults_ms = 10000, .workload = &workload_mirror,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 2000, 0, 0}, {FAULT_POWER_LOSS, 0, 2, 50, 2000, 0, 0},
            {FAULT_PARTITION, 1, 3, 500, 3000, 0, 0}, {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0},
            {FAULT_POWER_LOSS_ALL, 0, 2, 50, 300, 0, 0},
        },
        .marks = {MARK_requests_unknown, MARK_kills}, .n_marks = 2,
    },
    {
        .name = "mirror-async",
        .about = "the same in MODE primary with ACK async and DURABILITY memory: kills "
                 "and cut links",
        .machines = 3, .shards = 1, .faults_ms = 10000, .workload = &workload_async_mirror,
        .traits = PLAN_LOSSY,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 2, 4, 50, 2000, 0, 0}, {FAULT_PARTITION, 1, 3, 500, 3000, 0, 0},
            {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_requests_unknown, MARK_kills}, .n_marks = 2,
    },
    {
        .name = "mirror-feed",
        .about = "two clients copy a keyspace's raw feed with MIRROR APPLY: kills, power "
                 "cuts and cut links",
        .machines = 3, .shards = 1, .faults_ms = 6000, .workload = &workload_mirror_feed,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 2000, 0, 0}, {FAULT_POWER_LOSS, 0, 2, 50, 2000, 0, 0},
            {FAULT_PARTITION, 1, 2, 500, 3000, 0, 0}, {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0},
            {FAULT_POWER_LOSS_ALL, 0, 1, 50, 300, 0, 0},
        },
        .marks = {MARK_requests_unknown, MARK_mirror_states, MARK_mirror_conflicts}, .n_marks = 3,
    },
    {
        .name = "mirror-multi",
        .about = "a MODE multi keyspace becomes a mirror, and two imports take over from each "
                 "other: kills, power cuts and cut links",
        .machines = 3, .shards = 1, .faults_ms = 14000, .workload = &workload_leaderless_mirror,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 4000, 0, 0}, {FAULT_POWER_LOSS, 0, 2, 50, 4000, 0, 0},
            {FAULT_PARTITION, 1, 2, 500, 7000, 0, 0}, {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0},
            {FAULT_POWER_LOSS_ALL, 0, 1, 50, 300, 0, 0},
        },
        .marks = {MARK_mirror_steps, MARK_mirror_fenced_writes, MARK_kills}, .n_marks = 3,
        .policies = {"MODE multi"},
    },
    {
        .name = "mirror-multi-cut",
        .about = "the same with partitions that last until a replica is excluded",
        .machines = 3, .shards = 1, .faults_ms = 6000, .workload = &workload_leaderless_mirror,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {{FAULT_PARTITION, 1, 1, 9000, 12000, 0, 0}},
        .marks = {MARK_mirror_steps, MARK_mirror_fenced_writes, MARK_links_cut}, .n_marks = 3,
        .policies = {"MODE multi"},
    },
    {
        .name = "mirror-multi-moves",
        .about = "the same while the number of replicas changes",
        .machines = 4, .shards = 1, .faults_ms = 14000, .workload = &workload_leaderless_mirror,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_SET_REPLICAS, 2, 6, 0, 0, 1, 4}, {FAULT_KILL, 1, 3, 50, 4000, 0, 0},
            {FAULT_POWER_LOSS, 0, 2, 50, 4000, 0, 0}, {FAULT_PARTITION, 0, 2, 500, 7000, 0, 0},
        },
        .marks = {MARK_mirror_steps, MARK_mirror_fenced_writes, MARK_kills}, .n_marks = 3,
        .policies = {"MODE multi"},
    },
    {
        .name = "mirror-paxos",
        .about = "a MODE paxos keyspace becomes a mirror, and two imports take over from each "
                 "other: kills, power cuts and cut links",
        .machines = 3, .shards = 1, .faults_ms = 10000, .workload = &workload_leaderless_mirror,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 2000, 0, 0}, {FAULT_POWER_LOSS, 0, 2, 50, 2000, 0, 0},
            {FAULT_PARTITION, 1, 2, 500, 5000, 0, 0}, {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0},
            {FAULT_POWER_LOSS_ALL, 0, 1, 50, 300, 0, 0},
        },
        .marks = {MARK_mirror_steps, MARK_mirror_fenced_writes, MARK_kills}, .n_marks = 3,
        .policies = {"MODE paxos"},
    },
};
/* clang-format on */
const struct plan_table mirror_plans = PLAN_TABLE(plans);
