/* SPDX-License-Identifier: Apache-2.0 */
/* The plans that run the tools for disaster recovery. See recovery/drill.h. */
#include "sim/recovery/drill.h"
#include "sim/workloads/workload.h"

#define DRILL_FIELDS                                                                               \
    .machines = 3, .shards = 1, .timestamps_entries = true, .part_keys_min = 16,                   \
    .reshard = {.keyspaces = {"own"}}, .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100,  \
    .sync_max_us = 4000, .policies = {"MODE raft SHARDS 3"},                                       \
    .no_feed_reader = "the tools read the feed"

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "standby",
        .about = "sennit mirror with a rival, promotions at random moments, and --compare",
        DRILL_FIELDS, .drill = standby_drill, .faults_ms = 12000,
        .workload = &workload_ledger, .traits = PLAN_SHORT_LOGS,
        .faults = {
            {FAULT_KILL, 0, 2, 50, 1000, 1, 1}, {FAULT_DISCONNECT, 0, 4, 0, 0, 0, 0},
            {FAULT_PARTITION, 0, 1, 200, 1500, 0, 0}, {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_checked_copies, MARK_mirrored_locks, MARK_finished_journals,
                  MARK_difference_snapshots, MARK_comparisons},
        .n_marks = 5,
    },
    {
        .name = "archive",
        .about = "sennit backup --follow as a job that moves, and restores to many times",
        DRILL_FIELDS, .drill = archive_drill, .faults_ms = 10000,
        .workload = &workload_ledger, .traits = PLAN_SHORT_LOGS,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 1500, 1, 1}, {FAULT_DISCONNECT, 0, 4, 0, 0, 0, 0},
            {FAULT_PARTITION, 0, 2, 500, 2500, 0, 0}, {FAULT_FAILOVER, 0, 2, 0, 0, 0, 0},
        },
        .marks = {MARK_checked_copies, MARK_replaced_jobs}, .n_marks = 2,
    },
    {
        .name = "standby-modes",
        .about = "sennit mirror and promotions while a keyspace changes its mode",
        DRILL_FIELDS, .drill = standby_drill, .faults_ms = 12000,
        .workload = &workload_ledger_with_modes, .traits = PLAN_SHORT_LOGS,
        .faults = {
            {FAULT_KILL, 0, 2, 50, 1000, 1, 1}, {FAULT_DISCONNECT, 0, 4, 0, 0, 0, 0},
            {FAULT_PARTITION, 0, 1, 200, 1500, 0, 0},
        },
        .marks = {MARK_checked_copies}, .n_marks = 1,
    },
    {
        .name = "archive-modes",
        .about = "sennit backup --follow and restores while a keyspace changes its mode",
        DRILL_FIELDS, .drill = archive_drill, .faults_ms = 10000,
        .workload = &workload_ledger_with_modes, .traits = PLAN_SHORT_LOGS,
        .faults = {
            {FAULT_KILL, 0, 2, 50, 1500, 1, 1}, {FAULT_DISCONNECT, 0, 4, 0, 0, 0, 0},
            {FAULT_PARTITION, 0, 2, 500, 2500, 0, 0},
        },
        .marks = {MARK_checked_copies}, .n_marks = 1,
    },
    {
        .name = "standby-partitions",
        .about = "the times that a standby reports while MODE multi or paxos is partitioned",
        DRILL_FIELDS, .drill = standby_drill, .faults_ms = 16000,
        .workload = &workload_ledger_leaderless,
        .faults = {
            {FAULT_KILL, 0, 1, 50, 5000, 1, 1}, {FAULT_DISCONNECT, 0, 2, 0, 0, 0, 0},
            {FAULT_PARTITION, 2, 3, 2000, 9000, 0, 0},
        },
        .marks = {MARK_checked_copies}, .n_marks = 1,
    },
    {
        .name = "standby-outages",
        .about = "a standby suspends a keyspace whose only replica is down, and is promoted",
        DRILL_FIELDS, .drill = standby_outage_drill, .faults_ms = 1000,
        .workload = &workload_ledger, .faults = {{FAULT_DISCONNECT, 0, 4, 0, 0, 0, 0}},
        .marks = {MARK_checked_copies}, .n_marks = 1,
    },
    {
        .name = "archive-partitions",
        .about = "the times that a backup reports while MODE multi or paxos is partitioned",
        DRILL_FIELDS, .drill = archive_drill, .faults_ms = 14000,
        .workload = &workload_ledger_leaderless,
        .faults = {
            {FAULT_KILL, 0, 1, 50, 5000, 1, 1}, {FAULT_DISCONNECT, 0, 2, 0, 0, 0, 0},
            {FAULT_PARTITION, 2, 3, 2000, 9000, 0, 0},
        },
        .marks = {MARK_checked_copies}, .n_marks = 1,
    },
};
/* clang-format on */
const struct plan_table drill_plans = PLAN_TABLE(plans);
