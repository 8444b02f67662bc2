/* SPDX-License-Identifier: Apache-2.0 */
/* The plans for the cost of a differential snapshot. See workloads/catch_up.c. The plans
 * with PLAN_SHORT_LOGS test such snapshots under faults. */
#include "sim/workloads/workload.h"

#define CATCH_UP_FIELDS                                                                            \
    .machines = 3, .shards = 1, .net_min_us = 100, .net_max_us = 100, .sync_min_us = 100,          \
    .sync_max_us = 2000, .faults_ms = 40000, .regions = "aab",                                     \
    .link = {.rtt_ms = 250, .mbit = 10}, .workload = &workload_catch_up,                           \
    .marks = {MARK_snapshots}, .n_marks = 1

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "catch-up",
        .about = "a distant replica that the log no longer covers receives only the "
                 "difference",
        .no_feed_reader = "the plan measures traffic",
        CATCH_UP_FIELDS, .traits = PLAN_ANY_POLICY | PLAN_SHORT_LOGS,
        .policies = {"MODE raft", "MODE primary ACK 1"},
    },
    {
        .name = "multi-catch-up",
        .about = "a distant MODE multi replica receives only the difference",
        .no_feed_reader = "the plan measures traffic",
        CATCH_UP_FIELDS, .traits = PLAN_SHORT_LOGS,
        .policies = {"MODE multi", "MODE multi CONFLICT crdt"},
    },
};
/* clang-format on */

const struct plan_table catch_up_plans = PLAN_TABLE(plans);
