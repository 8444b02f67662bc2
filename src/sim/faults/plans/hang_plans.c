/* SPDX-License-Identifier: Apache-2.0 */
/* The plans that test the detection of hung servers. See workloads/hangs.h. plan.h describes the
 * fields. */
#include "sim/faults/plan.h"
#include "sim/workloads/hangs.h"

#define COMMON                                                                                     \
    .shards = 4, .faults_ms = 35000, .net_min_us = 100, .net_max_us = 2000, .sync_min_us = 100,    \
    .sync_max_us = 3000
#define HANGS                                                                                      \
    COMMON, .workload = &workload_hung_leaders,                                                    \
        .faults = {{FAULT_DISK_SLOW, 0, 2, 500, 5000, 2, 3}},                                      \
        .marks = {MARK_hang_failovers, MARK_ops_completed}, .n_marks = 2
#define STALLS                                                                                     \
    COMMON, .machines = 3, .workload = &workload_short_stalls, .policies = {"MODE raft"},          \
        .faults = {{FAULT_SLOW_LINKS, 1, 3, 500, 5000, 2, 4},                                      \
                   {FAULT_DISK_SLOW, 1, 3, 500, 5000, 10, 50}},                                    \
        .marks = {MARK_harmless_stalls}, .n_marks = 1

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "hangs",
        .about = "a leader is paused or isolated, and is replaced within 500 ms",
        HANGS, .machines = 5, .regions = "aaaaa", .traits = PLAN_ANY_POLICY,
        .policies = {"MODE raft", "MODE raft REPLICAS 5", "MODE primary ACK 1 READ leader"},
    },
    {
        .name = "hangs-lease",
        .about = "a paused or isolated leader holds a lease, which its followers wait for",
        HANGS, .machines = 3, .regions = "aaa", .policies = {"MODE raft READ lease"},
    },
    {
        .name = "hangs-async",
        .about = "a paused or isolated primary with ACK async keeps its election timeout",
        HANGS, .machines = 3, .regions = "aaa", .traits = PLAN_LOSSY,
        .policies = {"MODE primary ACK async READ any"},
    },
    {
        .name = "stalls",
        .about = "jitter, slow disks, blocked event loops and short pauses cause no election",
        STALLS, .regions = "aaa",
    },
    {
        .name = "stalls-far",
        .about = "pauses below the election timeout cause no election across regions",
        STALLS, .regions = "abc", .link = {.rtt_ms = 20},
    },
};
/* clang-format on */

const struct plan_table hang_plans = PLAN_TABLE(plans);
