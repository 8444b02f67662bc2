/* SPDX-License-Identifier: Apache-2.0 */
/* The plans for MODE paxos under contention and over distance. plan.h describes the fields. */
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

#define LATENCIES .net_min_us = 100, .net_max_us = 1000, .sync_min_us = 100, .sync_max_us = 2000
#define CONTENDED .shards = 1, .marks = {MARK_pipelined_replies}, .n_marks = 1, LATENCIES

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "paxos-hot",
        .about = "five MODE paxos replicas at unequal distances increment the same keys",
        .machines = 5, .faults_ms = 20000, .workload = &workload_paxos_hot, CONTENDED,
        .regions = "aabcd", .link = {.rtt_ms = 250}, .links = {{20, 0, "ab"}, {80, 0, "bc"}},
        .policies = {"MODE paxos REPLICAS 5"},
    },
    {
        .name = "paxos-hot-three",
        .about = "the clients of three replicas and one other server increment the same keys",
        .machines = 4, .faults_ms = 2000, .workload = &workload_paxos_hot, CONTENDED,
        .policies = {"MODE paxos"},
    },
    {
        .name = "paxos-races",
        .about = "MODE paxos replicas at unequal distances acquire idle hash slots concurrently",
        .machines = 5, .faults_ms = 6000, .workload = &workload_paxos_races, CONTENDED,
        .regions = "aabcd", .link = {.rtt_ms = 30},
        .links = {{6, 0, "ab"}, {4, 0, "cd"}, {8, 0, "bc"}},
        .policies = {"MODE paxos REPLICAS 5"},
    },
    {
        .name = "paxos-stalls",
        .about = "the owner of a contended hash slot or its links stall, and it is preempted",
        .machines = 3, .faults_ms = 5000, .workload = &workload_paxos_stalls, CONTENDED,
        .faults = {
            {FAULT_PAUSE, 3, 5, 120, 300, 0, 0}, {FAULT_PARTITION_ONEWAY, 12, 18, 120, 300, 0, 0},
        },
        .policies = {"MODE paxos"},
    },
    {
        .name = "paxos-sweeps",
        .about = "the replicas of a MODE paxos shard change while owners of hash slots stall",
        .machines = 5, .shards = 1, .faults_ms = 5000, .workload = &workload_paxos_sweeps,
        .faults = {{FAULT_PAUSE, 16, 20, 150, 250, 0, 0}},
        .marks = {MARK_pauses}, .n_marks = 1, LATENCIES,
        .policies = {"MODE paxos"},
    },
    {
        .name = "paxos-pipelines",
        .about = "distant MODE paxos replicas pipeline writes to the same 1,500 keys",
        .machines = 3, .faults_ms = 2000, .workload = &workload_paxos_pipelines, CONTENDED,
        .regions = "abc", .link = {.rtt_ms = 250}, .part_keys_min = 16,
        .policies = {"MODE paxos"},
    },
    {
        .name = "paxos-missed",
        .about = "distant MODE paxos replicas read keys that were written while they were down",
        .no_feed_reader = "the plan measures latency",
        .machines = 3, .shards = 1, .faults_ms = 40000, .workload = &workload_paxos_missed,
        .regions = "abc", .link = {.rtt_ms = 250}, LATENCIES,
        .faults = {{FAULT_KILL, 6, 9, 2000, 6000, 0, 0}},
        .marks = {MARK_kills},
        .n_marks = 1,
        .policies = {"MODE paxos"},
    },
    {
        .name = "paxos-waiters",
        .about = "clients wait in BLPOP at MODE paxos replicas that miss the pushes",
        .machines = 3, .shards = 1, .faults_ms = 30000, .workload = &workload_paxos_waiters,
        LATENCIES,
        .faults = {
            {FAULT_PARTITION, 0, 1, 1000, 8000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 1, 1000, 8000, 0, 0},
            {FAULT_KILL, 1, 2, 100, 4000, 0, 0}, {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_jobs_popped, MARK_kills},
        .n_marks = 2,
        .policies = {"MODE paxos"},
    },
    {
        .name = "paxos-expiry",
        .about = "MODE paxos removes expired keys that different servers own, while servers restart",
        .machines = 3, .shards = 1, .faults_ms = 8000, .workload = &workload_paxos_expiry,
        LATENCIES,
        .faults = {{FAULT_KILL, 1, 3, 500, 3000, 0, 0}},
        .marks = {MARK_kills},
        .n_marks = 1,
        .policies = {"MODE paxos"},
    },
};
/* clang-format on */
const struct plan_table paxos_contention_plans = PLAN_TABLE(plans);
