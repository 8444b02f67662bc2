/* SPDX-License-Identifier: Apache-2.0 */
/* The plan in which stored bytes change on a server without replicas. The bytes are changed
 * by the workload of flipped_bytes.c. plan.h describes the fields. */
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "checksums",
        .about = "one server: stored bytes change, with kills and power cuts",
        .machines = 1, .shards = 1, .faults_ms = 10000, .traits = PLAN_ANY_POLICY,
        .net_min_us = 50, .net_max_us = 500, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {{FAULT_KILL, 2, 6, 10, 300, 0, 0}, {FAULT_POWER_LOSS, 1, 4, 10, 300, 0, 0}},
        .marks = {MARK_bit_flips, MARK_checkpoints}, .n_marks = 2,
        .workload = &workload_flipped_bytes,
        .policies = {"MODE raft REPLICAS 1", "MODE multi REPLICAS 1"},
    },
};
/* clang-format on */
const struct plan_table checksum_plans = PLAN_TABLE(plans);
