/* SPDX-License-Identifier: Apache-2.0 */
/* The plans that test how timeouts and flow control windows adapt to the round-trip time. See
 * wan_clients.h. plan.h describes the fields. */
#include "sim/faults/plan.h"
#include "sim/workloads/wan_clients.h"

#define COMMON                                                                                     \
    .shards = 1, .measures_speed = true, .net_min_us = 100, .net_max_us = 500,                     \
    .no_feed_reader = "the plan measures throughput", .sync_min_us = 100, .sync_max_us = 2000
#define THREE_REGIONS                                                                              \
    .machines = 3, .regions = "abc", .policies = {"MODE raft REGIONS eu:1,us:1,ap:1 SURVIVE region"}
#define OVERLAP_MARK .marks = {MARK_pipelined_replies}, .n_marks = 1

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "far-failover",
        .about = "a cluster forms at 600 ms, and leadership transfers fail no request",
        COMMON, OVERLAP_MARK, .machines = 3, .regions = "abc", .link = {.rtt_ms = 600},
        .faults_ms = 12000, .workload = &workload_wan_transfers,
        .faults = {{FAULT_FAILOVER, 2, 3, 0, 0, 0, 0}},
    },
    {
        .name = "far-learner",
        .about = "the leader hangs in a shard with nearby voters and a learner at 600 ms",
        COMMON, .machines = 4, .regions = "aaab", .link = {.rtt_ms = 600}, .faults_ms = 4000,
        .workload = &workload_wan_learner, .varies_hang_timeout = true,
        .faults = {{FAULT_PAUSE, 1, 1, 4000, 4500, 1, 1}},
        .policies = {"MODE raft REGIONS eu:3,us:1"},
    },
    {
        .name = "far-stream",
        .about = "5,000 writes per second at the leader, and remote reads and writes",
        COMMON, THREE_REGIONS, OVERLAP_MARK, .link = {.rtt_ms = 250}, .faults_ms = 100,
        .workload = &workload_wan_stream,
    },
    {
        .name = "far-pipeline",
        .about = "a pipeline of 20,000 writes or reads through a remote server",
        COMMON, THREE_REGIONS, OVERLAP_MARK, .link = {.rtt_ms = 250}, .faults_ms = 100,
        .workload = &workload_wan_pipeline,
    },
    {
        .name = "far-nearest",
        .about = "servers without a replica have one replica in their region",
        COMMON, OVERLAP_MARK, .machines = 5, .regions = "aaabb", .link = {.rtt_ms = 80},
        .faults_ms = 3000, .workload = &workload_wan_nearest, .traits = PLAN_ANY_POLICY,
        .policies = {"MODE raft READ any REGIONS eu:3,us:1", "MODE multi REGIONS eu:1,us:1"},
    },
};
/* clang-format on */

const struct plan_table high_latency_plans = PLAN_TABLE(plans);
