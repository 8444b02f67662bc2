/* SPDX-License-Identifier: Apache-2.0 */
/* The plans for backpressure on the links between regions. See workloads/slow_link.c. */
#include "sim/workloads/workload.h"

#define BURST                                                                                      \
    .machines = 3, .shards = 1, .net_min_us = 100, .net_max_us = 100, .sync_min_us = 100,          \
    .sync_max_us = 2000, .workload = &workload_slow_link, .log_cache_bytes = 64 << 20,             \
    .log_bytes_checkpoint = 1 << 20, .marks = {MARK_bulk_writes}, .n_marks = 1

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "slow-link",
        .about = "a burst at 4 Mbit/s causes no election, error or slow write elsewhere",
        .no_feed_reader = "the plan measures traffic",
        BURST, .faults_ms = 28000, .regions = "abc", .link = {.rtt_ms = 80, .mbit = 4},
        .traits = PLAN_ANY_POLICY | PLAN_LONG_LOGS,
        .policies = {"MODE raft SHARDS 4", "MODE raft SHARDS 8", "MODE primary ACK all SHARDS 8"},
    },
    {
        .name = "slow-link-shared",
        .about = "several connections share a link of 10 Mbit/s during a burst",
        .no_feed_reader = "the plan measures traffic",
        BURST, .faults_ms = 25000, .regions = "abb", .link = {.rtt_ms = 80, .mbit = 10},
        .traits = PLAN_ANY_POLICY | PLAN_LONG_LOGS,
        .policies = {"MODE raft", "MODE raft SHARDS 4", "MODE primary ACK all SHARDS 3"},
    },
    {
        .name = "slow-link-multi",
        .about = "a burst at 10 Mbit/s in MODE multi",
        .no_feed_reader = "the plan measures traffic",
        BURST, .faults_ms = 15000, .regions = "abc", .link = {.rtt_ms = 80, .mbit = 10},
        .traits = PLAN_LONG_LOGS, .policies = {"MODE multi SHARDS 4"},
    },
    {
        .name = "slow-link-paxos",
        .about = "a burst at 10 Mbit/s in MODE paxos",
        .no_feed_reader = "the plan measures traffic",
        BURST, .faults_ms = 15000, .regions = "abc", .link = {.rtt_ms = 80, .mbit = 10},
        .traits = PLAN_LONG_LOGS, .policies = {"MODE paxos"},
    },
    {
        .name = "long-fast-link",
        .about = "backpressure does not hold back a burst on a fast link of 250 ms",
        .no_feed_reader = "the plan measures throughput",
        BURST, .faults_ms = 10000, .regions = "abc", .link = {.rtt_ms = 250},
        .traits = PLAN_LONG_LOGS | PLAN_LARGE_VALUES, .policies = {"MODE raft"},
    },
};
/* clang-format on */

const struct plan_table slow_link_plans = PLAN_TABLE(plans);
