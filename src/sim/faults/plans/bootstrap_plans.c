/* SPDX-License-Identifier: Apache-2.0 */
/* The plans in which all servers have the same --join list. See bootstrap.h. plan.h
 * describes the fields. */
#include "sim/faults/plan.h"

#define LATENCIES .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "init",
        .about = "the cluster is created during crashes, partitions and disk losses",
        .machines = 3, .shards = 1, .faults_ms = 9000, .start = START_INIT_DURING_FAULTS,
        .traits = PLAN_SECRET, LATENCIES,
        .faults = {
            {FAULT_FIRST_START, 2, 2, 0, 0, 0, 0},
            {FAULT_EMPTY_DISK, 1, 6, 10, 600, EMPTY_BEFORE_FORMING, EMPTY_BEFORE_FORMING},
            {FAULT_KILL, 0, 4, 10, 600, 0, 0}, {FAULT_POWER_LOSS, 0, 2, 10, 600, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 2, 100, 2500, 0, 0},
            {FAULT_PARTITION, 0, 2, 100, 2500, 0, 0}, {FAULT_PAUSE, 0, 1, 100, 2500, 0, 0},
            {FAULT_DISK_STALL, 0, 2, 100, 2000, 0, 0}, {FAULT_DISCONNECT, 0, 2, 0, 0, 0, 0},
            {FAULT_LOST_DISK, 0, 1, 10, 1000, 0, 0},
        },
        .marks = {MARK_cluster_inits, MARK_bootstrap_disk_losses, MARK_ops_completed},
        .n_marks = 3,
    },
    {
        .name = "init-majority",
        .about = "two of three disks are empty and init runs again, while the third "
                 "server is up, down or partitioned",
        .machines = 3, .shards = 1, .faults_ms = 8000, .start = START_INIT, LATENCIES,
        .faults = {
            {FAULT_EMPTY_DISK, 1, 1, 6000, 12000, EMPTY_MAJORITY, EMPTY_MAJORITY},
            {FAULT_KILL, 0, 3, 2000, 7000, 0, 0}, {FAULT_PARTITION, 0, 2, 2000, 8000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_joins_rejected},
        .n_marks = 2,
    },
    {
        .name = "replace-lost",
        .about = "--replace-lost in MODE raft, primary and paxos; the old disk returns",
        .machines = 4, .shards = 1, .faults_ms = 10000, .start = START_INIT,
        .traits = PLAN_ANY_POLICY | PLAN_SPARE_MACHINE, LATENCIES,
        .faults = {
            {FAULT_LOST_DISK, 1, 3, 10, 3000, 0, 0}, {FAULT_KILL, 0, 3, 50, 3000, 0, 0},
            {FAULT_POWER_LOSS_ALL, 0, 1, 100, 2000, 0, 0}, {FAULT_PARTITION, 0, 2, 200, 4000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_lost_disk_rejoins, MARK_removed_server_exits},
        .n_marks = 3,
        .policies = {"MODE raft READ lease", "MODE primary ACK 1 READ lease", "MODE paxos"},
    },
    {
        .name = "replace-multi",
        .about = "--replace-lost in MODE multi",
        .machines = 3, .shards = 1, .faults_ms = 6000, .start = START_INIT,
        .traits = PLAN_MULTI | PLAN_ANY_POLICY, LATENCIES,
        .faults = {
            {FAULT_LOST_DISK, 1, 1, 10, 2000, 0, 0}, {FAULT_KILL, 0, 2, 50, 2000, 0, 0},
            {FAULT_PARTITION, 0, 2, 200, 3000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_lost_disk_rejoins},
        .n_marks = 2,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT lww"},
    },
    {
        .name = "replace-twin",
        .about = "an empty server with --replace-lost has the name of a member that only "
                 "restarts",
        .machines = 4, .shards = 1, .faults_ms = 4000, .start = START_INIT,
        .traits = PLAN_SPARE_MACHINE, LATENCIES,
        .faults = {
            {FAULT_EMPTY_DISK, 1, 1, 4000, 5000, EMPTY_DUPLICATE_NAME, EMPTY_DUPLICATE_NAME},
            {FAULT_KILL, 1, 2, 600, 1200, 1, 1},
        },
        .marks = {MARK_ops_completed, MARK_joins_rejected},
        .n_marks = 2,
    },
};
/* clang-format on */
const struct plan_table bootstrap_plans = PLAN_TABLE(plans);
