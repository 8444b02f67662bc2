/* SPDX-License-Identifier: Apache-2.0 */
/* The plans for healthy distant clusters, and for MODE multi across regions. plan.h describes the
 * fields. */
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

#define LATENCIES .net_min_us = 100, .net_max_us = 1000, .sync_min_us = 100, .sync_max_us = 3000

/* A cluster without faults on three continents. open_loop.c checks the latency of its clients. */
#define HEALTHY                                                                                    \
    .machines = 4, .regions = "abca", .link = {.rtt_ms = 250, .mbit = 100},                        \
    .links = {{80, 100, "ab"}}, .shards = 1, .faults_ms = 3000, .workload = &workload_open_loop,   \
    .traits = PLAN_ANY_POLICY, .marks = {MARK_pipelined_replies}, .n_marks = 1, LATENCIES

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "healthy-raft",
        .about = "open-loop clients of a healthy MODE raft keyspace on three continents",
        HEALTHY,
        .policies = {"MODE raft", "MODE raft READ lease", "MODE raft READ any",
                     "MODE raft REGIONS ap:1,us:1,eu:1 SURVIVE region"},
    },
    {
        .name = "healthy-primary",
        .about = "open-loop clients of a healthy MODE primary keyspace on three continents",
        HEALTHY,
        .policies = {"MODE primary ACK async", "MODE primary ACK 1", "MODE primary ACK all"},
    },
    {
        .name = "healthy-multi",
        .about = "open-loop clients of a healthy MODE multi keyspace on three continents",
        HEALTHY,
        .policies = {"MODE multi REGIONS eu:2,us:1", "MODE multi DURABILITY memory"},
    },
    {
        .name = "healthy-paxos",
        .about = "open-loop clients of a healthy MODE paxos keyspace on three continents",
        HEALTHY,
        .policies = {"MODE paxos"},
    },
    {
        .name = "relay",
        .about = "MODE multi with three sites in each of two regions: each write crosses "
                 "the link once",
        .no_feed_reader = "the plan measures traffic and latency",
        .machines = 6, .regions = "ababab", .link = {.rtt_ms = 80, .mbit = 100}, .shards = 1,
        .faults_ms = 2000,
        .workload = &workload_multi_relay, .traits = PLAN_LONG_LOGS, LATENCIES,
        .log_bytes_checkpoint = 1 << 20,
        .marks = {MARK_waits_confirmed},
        .n_marks = 1,
        .policies = {"MODE multi REGIONS eu:3,us:3"},
    },
    {
        .name = "relay-faults",
        .about = "MODE multi in two regions: sites, often relays, are killed or their "
                 "disks hang",
        .no_feed_reader = "the plan measures traffic and latency",
        .machines = 6, .regions = "ababab", .link = {.rtt_ms = 250, .mbit = 100}, .shards = 1,
        .faults_ms = 2000,
        .workload = &workload_multi_relay, .traits = PLAN_LONG_LOGS, LATENCIES,
        .log_bytes_checkpoint = 1 << 20,
        .faults = {
            {FAULT_LONG_OUTAGE, 1, 1, 7000, 8000, 0, 0}, {FAULT_DISK_STALL, 1, 1, 7000, 8000, 0, 0},
        },
        .marks = {MARK_restarts, MARK_disk_stalls},
        .n_marks = 2,
        .policies = {"MODE multi REGIONS eu:3,us:3"},
    },
    {
        .name = "multi-regions",
        .about = "MODE multi with relays in three regions: partitions, kills, power cuts, "
                 "hung disks and short logs",
        .machines = 6, .regions = "aabbbc", .shards = 1, .faults_ms = 15000,
        .traits = PLAN_MULTI | PLAN_ANY_POLICY | PLAN_SHORT_LOGS, LATENCIES,
        .faults = {
            {FAULT_PARTITION_ONEWAY, 1, 4, 200, 6000, 0, 0},
            {FAULT_PARTITION, 1, 4, 200, 9000, 0, 0}, {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0},
            {FAULT_KILL, 1, 4, 50, 8000, 0, 0}, {FAULT_POWER_LOSS, 0, 3, 50, 4000, 0, 0},
            {FAULT_PAUSE, 0, 2, 200, 5000, 0, 0}, {FAULT_DISK_STALL, 0, 2, 500, 4000, 0, 0},
            {FAULT_DISK_FULL, 0, 1, 1000, 4000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_links_cut, MARK_kills, MARK_write_conflicts,
                  MARK_state_transfers},
        .n_marks = 5,
        .policies = {"MODE multi CONFLICT crdt REGIONS eu:2,us:3,ap:1",
                     "MODE multi CONFLICT lww REGIONS eu:2,us:3,ap:1",
                     "MODE multi CONFLICT siblings REGIONS eu:2,us:3,ap:1"},
    },
    {
        .name = "multi-32",
        .about = "MODE multi with 32 sites in four regions: a partition and a kill",
        .machines = 32, .regions = "abcdabcdabcdabcdabcdabcdabcdabcd", .shards = 1,
        .faults_ms = 2000, .traits = PLAN_MULTI | PLAN_ANY_POLICY, LATENCIES,
        .faults = {{FAULT_PARTITION, 1, 1, 200, 1000, 0, 0}, {FAULT_KILL, 1, 1, 50, 1000, 0, 0}},
        .marks = {MARK_ops_completed, MARK_write_conflicts},
        .n_marks = 2,
        .policies = {"MODE multi CONFLICT crdt REGIONS eu:8,us:8,ap:8,sa:8",
                     "MODE multi CONFLICT siblings REGIONS eu:8,us:8,ap:8,sa:8"},
    },
};
/* clang-format on */
const struct plan_table region_plans = PLAN_TABLE(plans);
