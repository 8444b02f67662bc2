/* SPDX-License-Identifier: Apache-2.0 */
/* The plans for point-in-time restore and cuts. See workloads/feed/point_in_time.c and cuts.c. */
#include "meta/meta.h"
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

#define RESTORE_FIELDS                                                                             \
    .machines = 3, .shards = 1, .workload = &workload_point_in_time,                               \
    .initial_level = META_FEATURE_LEVEL_MAX, .timestamps_entries = true, .net_min_us = 100,        \
    .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000

#define CUTS_FIELDS                                                                                \
    .machines = 3, .shards = 1, .workload = &workload_cuts, .timestamps_entries = true,            \
    .part_keys_min = 16, .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100,                \
    .sync_max_us = 5000

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "restore",
        .about = "point-in-time restore of cross-shard transactions: kills at any step, "
                 "partitions and leadership transfers",
        RESTORE_FIELDS, .faults_ms = 8000, .traits = PLAN_LONG_LOGS | PLAN_ANY_POLICY,
        .faults = {
            {FAULT_KILL, 1, 2, 50, 1500, 0, 0}, {FAULT_KILL_COORDINATOR, 0, 3, 50, 500, 0, 1},
            {FAULT_PARTITION, 0, 2, 200, 2000, 0, 0}, {FAULT_DISCONNECT, 0, 4, 0, 0, 0, 0},
            {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_restores, MARK_kills}, .n_marks = 2,
        .policies = {"MODE raft SHARDS 4", "MODE primary ACK 1 SHARDS 6"},
    },
    {
        .name = "restore-clocks",
        .about = "point-in-time restore while the leaders' clocks differ",
        RESTORE_FIELDS, .faults_ms = 8000, .traits = PLAN_LONG_LOGS | PLAN_ANY_POLICY,
        .faults = {
            {FAULT_CLOCK_DRIFT, 4, 8, 1000, 4000, -300000, 300000},
            {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0}, {FAULT_KILL, 0, 2, 50, 1000, 0, 0},
            {FAULT_DISCONNECT, 0, 6, 0, 0, 0, 0},
        },
        .marks = {MARK_restores, MARK_clock_changes}, .n_marks = 2,
        .policies = {"MODE raft SHARDS 6"},
    },
    {
        .name = "restore-async",
        .about = "point-in-time restore with ACK async, where failovers lose writes",
        RESTORE_FIELDS, .faults_ms = 8000, .traits = PLAN_LONG_LOGS | PLAN_ANY_POLICY | PLAN_LOSSY,
        .faults = {{FAULT_KILL, 1, 3, 50, 2000, 0, 0}, {FAULT_PARTITION, 0, 2, 500, 2500, 0, 0}},
        .marks = {MARK_restores, MARK_kills}, .n_marks = 2,
        .policies = {"MODE primary ACK async READ leader SHARDS 4"},
    },
    {
        .name = "restore-reshard",
        .about = "point-in-time restore across reshardings, while the clocks differ",
        RESTORE_FIELDS, .faults_ms = 5000, .traits = PLAN_LONG_LOGS | PLAN_ANY_POLICY,
        .reshard = {.keyspaces = {"own"}}, .part_keys_min = 16,
        .faults = {{FAULT_CLOCK_DRIFT, 0, 4, 1000, 3000, -100000, 100000}},
        .marks = {MARK_restores, MARK_splits}, .n_marks = 2,
        .policies = {"MODE raft SHARDS 3"},
    },
    {
        .name = "cuts",
        .about = "cuts of the full feeds while clocks jump, leaders change and coordinators die",
        CUTS_FIELDS, .faults_ms = 5000, .traits = PLAN_LONG_LOGS | PLAN_ANY_POLICY,
        .initial_level = META_FEATURE_LEVEL_MAX,
        .faults = {
            {FAULT_FAILOVER, 6, 12, 0, 0, 0, 0}, {FAULT_KILL_COORDINATOR, 1, 3, 50, 300, 0, 1},
            {FAULT_STOP, 0, 1, 50, 500, 0, 0}, {FAULT_PARTITION, 0, 1, 200, 1500, 0, 0},
            {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0}, {FAULT_POWER_LOSS_ALL, 0, 1, 50, 300, 0, 0},
        },
        .marks = {MARK_cuts, MARK_final_cuts}, .n_marks = 2,
        .policies = {"MODE raft SHARDS 4", "MODE primary ACK 1 SHARDS 3"},
    },
    {
        .name = "cuts-reshard",
        .about = "cuts of the full feeds across reshardings, ADOPT and DROP, while clocks jump",
        CUTS_FIELDS, .faults_ms = 5000, .traits = PLAN_LONG_LOGS,
        .initial_level = META_FEATURE_LEVEL_MAX,
        .reshard = {.keyspaces = {"own", "fill", "fill"}},
        .faults = {
            {FAULT_FAILOVER, 0, 4, 0, 0, 0, 0},
            {FAULT_RESHARD, 0, 2, 50, 500, ACTION_KILL, ACTION_DISCONNECT},
        },
        .marks = {MARK_cuts, MARK_final_cuts, MARK_splits, MARK_adoptions}, .n_marks = 4,
    },
    {
        .name = "cuts-upgrade",
        .about = "cuts of the full feeds while transactions straddle the raise to feature level 5",
        CUTS_FIELDS, .faults_ms = 5000, .traits = PLAN_LONG_LOGS, .is_long = true,
        .initial_level = META_FEATURE_COMMIT_TIME - 1,
        .faults = {{FAULT_UPGRADE, 5, 7, 50, 300, 0, 0}, {FAULT_FAILOVER, 0, 4, 0, 0, 0, 0}},
        .marks = {MARK_cuts, MARK_final_cuts}, .n_marks = 2,
        .policies = {"MODE raft SHARDS 4"},
    },
};
/* clang-format on */
const struct plan_table restore_plans = PLAN_TABLE(plans);
