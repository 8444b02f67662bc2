/* SPDX-License-Identifier: Apache-2.0 */
/* The plans that test MODE multi. plan.h describes the fields. */
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "multi",
        .about = "MODE multi with three replicas: cut, slow and broken links, kills, "
                 "power cuts and pauses",
        .machines = 3, .shards = 1, .faults_ms = 25000, .traits = PLAN_MULTI | PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_PARTITION_ONEWAY, 1, 6, 200, 9000, 0, 0},
            {FAULT_PARTITION, 1, 6, 200, 9000, 0, 0}, {FAULT_SLOW_LINKS, 0, 3, 500, 5000, 3, 60},
            {FAULT_DISCONNECT, 0, 4, 0, 0, 0, 0}, {FAULT_LOSSY_NETWORK, 0, 2, 1000, 6000, 0, 0},
            {FAULT_KILL, 0, 6, 50, 4000, 0, 0}, {FAULT_POWER_LOSS, 0, 5, 50, 4000, 0, 0},
            {FAULT_PAUSE, 0, 2, 200, 5000, 0, 0}, {FAULT_DISK_SLOW, 0, 2, 500, 3000, 5, 50},
            {FAULT_DISK_STALL, 0, 1, 500, 4000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_ops_unknown, MARK_sessions_resumed, MARK_links_cut,
                  MARK_kills, MARK_power_cuts, MARK_write_conflicts},
        .n_marks = 7,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT siblings",
                     "MODE multi CONFLICT lww",
                     "MODE multi CONFLICT merge SCRIPT return(table.concat(values))"},
    },
    {
        .name = "multi-away",
        .about = "MODE multi: a replica is down for longer than the other logs reach "
                 "back, or loses its disk",
        .machines = 3, .shards = 1, .faults_ms = 40000,
        .traits = PLAN_MULTI | PLAN_ANY_POLICY | PLAN_SHORT_LOGS | PLAN_CHECKPOINTS,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_PARTITION, 1, 4, 5000, 20000, 0, 0}, {FAULT_KILL, 1, 4, 2000, 15000, 0, 0},
            {FAULT_POWER_LOSS, 0, 4, 50, 5000, 0, 0}, {FAULT_DISK_FULL, 0, 2, 1000, 6000, 0, 0},
            {FAULT_KILL_IN_CHECKPOINT, 2, 8, 50, 2000, 0, 1},
            {FAULT_LOST_DISK, 0, 1, 50, 5000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_links_cut, MARK_kills, MARK_write_conflicts,
                  MARK_state_transfers, MARK_partial_checkpoints, MARK_lost_disk_rejoins},
        .n_marks = 7,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT siblings",
                     "MODE multi CONFLICT lww"},
    },
    {
        .name = "multi-clocks",
        .about = "MODE multi: clocks drift and jump by hours",
        .machines = 3, .shards = 1, .faults_ms = 30000, .traits = PLAN_MULTI | PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 5000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_CLOCK_JUMP, 2, 8, 0, 0, -18000000, 18000000},
            {FAULT_CLOCK_DRIFT, 0, 4, 500, 10000, -200, 200},
            /* This plan has no partitions. A server that reaches no majority within 3 s
             * of starting trusts its own wall clock, which in this plan may be wrong by
             * hours. */
            {FAULT_KILL, 0, 5, 50, 1000, 0, 0}, {FAULT_PAUSE, 0, 3, 200, 1000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_clock_changes, MARK_write_conflicts},
        .n_marks = 3,
        .policies = {"MODE multi CONFLICT lww", "MODE multi CONFLICT crdt"},
    },
    {
        .name = "multi-copies",
        .about = "MODE multi with four replicas: one disk is restored from older "
                 "images, and power cuts lose unsynced writes",
        .machines = 4, .shards = 1, .faults_ms = 30000, .traits = PLAN_MULTI | PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 5000, .sync_min_us = 100, .sync_max_us = 20000,
        .faults = {
            {FAULT_RESTORED_DISK, 1, 3, 500, 8000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 4, 200, 6000, 0, 0},
            {FAULT_PARTITION, 0, 4, 200, 6000, 0, 0}, {FAULT_POWER_LOSS, 1, 8, 50, 2000, 0, 0},
            {FAULT_LOSSY_NETWORK, 2, 8, 1000, 6000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_disk_rollbacks, MARK_power_cuts, MARK_write_conflicts},
        .n_marks = 4,
        .policies = {"MODE multi CONFLICT crdt REPLICAS 4", "MODE multi CONFLICT lww REPLICAS 4",
                     "MODE multi CONFLICT crdt REPLICAS 4 DURABILITY memory",
                     "MODE multi CONFLICT lww REPLICAS 4 DURABILITY memory"},
    },
    {
        .name = "multi-large",
        .about = "MODE multi with values of about 1 MB, sent in pieces",
        .machines = 3, .shards = 1, .faults_ms = 15000,
        .traits = PLAN_MULTI | PLAN_ANY_POLICY | PLAN_LARGE_VALUES | PLAN_SHORT_LOGS,
        .net_min_us = 100, .net_max_us = 3000, .sync_min_us = 200, .sync_max_us = 5000,
        .faults = {
            {FAULT_PARTITION, 1, 3, 500, 6000, 0, 0}, {FAULT_KILL, 1, 4, 100, 3000, 0, 0},
            {FAULT_DISCONNECT, 1, 5, 0, 0, 0, 0}, {FAULT_POWER_LOSS, 0, 2, 100, 2000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_kills, MARK_write_conflicts, MARK_state_transfers},
        .n_marks = 4,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT siblings",
                     "MODE multi CONFLICT lww"},
    },
    {
        .name = "multi-types",
        .about = "MODE multi collections: long partitions, and kills during checkpoints",
        .machines = 3, .shards = 1, .faults_ms = 25000, .crdt_clients = true,
        .traits = PLAN_MULTI | PLAN_ANY_POLICY | PLAN_SHORT_LOGS | PLAN_CHECKPOINTS,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_PARTITION, 2, 6, 500, 12000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 3, 200, 4000, 0, 0}, {FAULT_KILL, 0, 3, 100, 8000, 0, 0},
            {FAULT_POWER_LOSS, 0, 3, 50, 3000, 0, 0},
            {FAULT_KILL_IN_CHECKPOINT, 2, 6, 50, 1000, 0, 1},
            {FAULT_LOST_DISK, 0, 1, 50, 5000, 0, 0},
        },
        .marks = {MARK_multi_collection_writes, MARK_links_cut, MARK_write_conflicts,
                  MARK_state_transfers, MARK_partial_checkpoints},
        .n_marks = 5,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT crdt DURABILITY memory",
                     "MODE multi CONFLICT lww"},
    },
    {
        .name = "multi-merges",
        .about = "MODE multi with PFADD, SETBIT, ZADD GT, and collections that expire "
                 "during partitions",
        .machines = 3, .shards = 1, .faults_ms = 25000, .crdt_clients = true, .crdt_merges = true,
        .traits = PLAN_MULTI | PLAN_ANY_POLICY | PLAN_SHORT_LOGS,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_PARTITION, 4, 8, 1000, 9000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 3, 200, 4000, 0, 0}, {FAULT_KILL, 0, 3, 100, 6000, 0, 0},
            {FAULT_POWER_LOSS, 0, 2, 50, 3000, 0, 0},
        },
        .marks = {MARK_merge_rule_writes, MARK_elements_restored, MARK_links_cut,
                  MARK_state_transfers},
        .n_marks = 4,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT lww",
                     "MODE multi CONFLICT siblings"},
    },
    {
        .name = "multi-extend",
        .about = "MODE multi: TTLs are extended while partitioned replicas execute PFADD "
                 "and SETBIT",
        .machines = 3, .shards = 1, .faults_ms = 10000, .workload = &workload_ttl_extension,
        .traits = PLAN_LONG_LOGS,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_PARTITION, 2, 4, 500, 4000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 1, 3, 200, 3000, 0, 0}, {FAULT_KILL, 1, 3, 50, 2000, 0, 0},
            {FAULT_POWER_LOSS, 0, 2, 50, 2000, 0, 0},
        },
        .marks = {MARK_ttls_extended, MARK_links_cut, MARK_kills},
        .n_marks = 3,
    },
    {
        .name = "multi-elements",
        .about = "MODE multi: field TTLs, LINSERT and BLPOP during partitions, kills and state "
                 "transfers",
        .machines = 3, .shards = 1, .faults_ms = 12000, .workload = &workload_multi_elements,
        .traits = PLAN_SHORT_LOGS | PLAN_CHECKPOINTS, .multi_work_max = 4,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_PARTITION, 2, 4, 1000, 6000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 1, 3, 200, 3000, 0, 0}, {FAULT_KILL, 0, 2, 50, 4000, 0, 0},
            {FAULT_POWER_LOSS, 0, 2, 50, 2000, 0, 0},
        },
        .marks = {MARK_ttls_extended, MARK_links_cut, MARK_kills, MARK_state_transfers},
        .n_marks = 4,
    },
    {
        .name = "multi-upgrade",
        .about = "MODE multi merge rules while the feature level rises from 3 to 4, and "
                 "partitioned replicas learn of it late",
        .machines = 3, .shards = 1, .faults_ms = 25000, .crdt_clients = true, .crdt_merges = true,
        .initial_level = META_FEATURE_MULTI,
        .traits = PLAN_MULTI | PLAN_ANY_POLICY | PLAN_SHORT_LOGS,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_UPGRADE, 3, 6, 200, 2000, 0, 0}, {FAULT_PARTITION, 2, 6, 500, 6000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 1, 4, 200, 4000, 0, 0}, {FAULT_KILL, 0, 2, 100, 4000, 0, 0},
        },
        .marks = {MARK_multi_collection_writes, MARK_merge_rule_writes, MARK_upgrades,
                  MARK_feature_level_raises},
        .n_marks = 4,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT lww",
                     "MODE multi CONFLICT siblings"},
    },
    {
        .name = "multi-joins",
        .about = "MODE multi under load grows from one server to five, with three "
                 "replicas",
        .machines = 5, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_MULTI | PLAN_ANY_POLICY | PLAN_START_ALONE | PLAN_SHORT_LOGS,
        .net_min_us = 100, .net_max_us = 3000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_FIRST_START, 4, 4, 0, 0, 0, 0}, {FAULT_KILL, 0, 4, 50, 2000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 3, 200, 4000, 0, 0},
            {FAULT_POWER_LOSS, 0, 2, 100, 2000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_joins, MARK_write_conflicts, MARK_state_transfers},
        .n_marks = 4,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT lww"},
    },
    {
        .name = "multi-backlog",
        .about = "MODE multi on healthy links, while slow disks and a low memory limit "
                 "cause backlogs",
        .machines = 3, .shards = 1, .faults_ms = 6000, .workload = &workload_multi_backlog,
        .traits = PLAN_LONG_LOGS, .memory_bytes = 8 << 20, .multi_work_max = 16,
        .net_min_us = 100, .net_max_us = 2000, .sync_min_us = 100, .sync_max_us = 2000,
        .faults = {
            /* Stall only one disk. With two stalled disks, a sender could not read its log, and a
             * third server would legitimately relay that sender's entries. */
            {FAULT_DISK_STALL, 1, 1, 1500, 3000, 0, 0},
        },
        .marks = {MARK_multi_backlogs, MARK_multi_step_applies},
        .n_marks = 2,
    },
    {
        .name = "multi-steps",
        .about = "MODE multi with so small a budget that entries and state transfers "
                 "take many steps, while servers are partitioned and killed",
        .machines = 3, .shards = 1, .faults_ms = 12000, .crdt_clients = true,
        .traits = PLAN_MULTI | PLAN_ANY_POLICY | PLAN_SHORT_LOGS | PLAN_CHECKPOINTS,
        .multi_work_max = 2,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_PARTITION, 1, 3, 1000, 5000, 0, 0}, {FAULT_KILL, 1, 3, 50, 4000, 0, 0},
            {FAULT_POWER_LOSS, 0, 2, 50, 2000, 0, 0}, {FAULT_DISCONNECT, 2, 5, 0, 0, 0, 0},
        },
        .marks = {MARK_multi_step_applies, MARK_state_transfers, MARK_kills},
        .n_marks = 3,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT lww"},
    },
    {
        .name = "multi-mass",
        .about = "MODE multi where a few elements make a collection large, so that one "
                 "mass write deletes or hides it, during partitions and kills",
        .machines = 3, .shards = 1, .faults_ms = 15000, .crdt_clients = true, .crdt_merges = true,
        .traits = PLAN_MULTI | PLAN_ANY_POLICY | PLAN_SHORT_LOGS | PLAN_CHECKPOINTS,
        .multi_work_max = 4,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_PARTITION, 3, 6, 1000, 6000, 0, 0}, {FAULT_KILL, 0, 2, 100, 4000, 0, 0},
            {FAULT_POWER_LOSS, 0, 2, 50, 2000, 0, 0},
            {FAULT_KILL_IN_CHECKPOINT, 0, 2, 50, 1000, 0, 1},
        },
        .marks = {MARK_bulk_removals, MARK_bulk_expiries, MARK_bulk_scan_reads,
                  MARK_counter_reset_waits, MARK_state_transfers, MARK_multi_step_requests},
        .n_marks = 6,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT lww"},
    },
    {
        .name = "multi-requests",
        .about = "MODE multi where commands on a few elements are evaluated in steps, during "
                 "partitions, kills and state transfers",
        .machines = 3, .shards = 1, .faults_ms = 10000, .workload = &workload_multi_requests,
        .traits = PLAN_SHORT_LOGS | PLAN_CHECKPOINTS, .multi_work_max = 4, .work_us = 500,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_PARTITION, 2, 4, 1000, 5000, 0, 0}, {FAULT_KILL, 1, 3, 100, 3000, 0, 0},
            {FAULT_POWER_LOSS, 0, 2, 50, 2000, 0, 0}, {FAULT_DISK_STALL, 0, 2, 200, 3000, 0, 0},
            {FAULT_KILL_IN_CHECKPOINT, 0, 2, 50, 1000, 0, 1},
        },
        .marks = {MARK_multi_step_requests, MARK_links_cut, MARK_kills},
        .n_marks = 3,
    },
    {
        .name = "feed-multi",
        .about = "the change feed of MODE multi, in entries so small that collections "
                 "take several, during partitions and power cuts",
        .machines = 3, .shards = 1, .faults_ms = 10000, .crdt_clients = true, .crdt_merges = true,
        .traits = PLAN_MULTI | PLAN_ANY_POLICY | PLAN_LONG_LOGS, .feed_reader = true,
        .multi_work_max = 12,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_PARTITION, 2, 4, 500, 4000, 0, 0}, {FAULT_KILL, 0, 2, 100, 3000, 0, 0},
            {FAULT_POWER_LOSS, 1, 3, 50, 2000, 0, 0},
        },
        .marks = {MARK_multi_feed_current, MARK_multi_feed_partial, MARK_bulk_removals,
                  MARK_write_conflicts},
        .n_marks = 4,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT lww",
                     "MODE multi CONFLICT siblings", "MODE multi CONFLICT crdt DURABILITY memory"},
    },
    {
        .name = "multi-forwarded",
        .about = "MODE multi through servers without a replica, while replicas are "
                 "partitioned, killed and drained",
        .machines = 5, .shards = 1, .faults_ms = 25000, .workload = &workload_multi_counters,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 4000,
        .faults = {
            {FAULT_PARTITION_ONEWAY, 10, 20, 500, 4000, 0, 0},
            {FAULT_PARTITION, 2, 5, 1000, 6000, 0, 0}, {FAULT_KILL, 1, 4, 500, 6000, 0, 0},
            {FAULT_POWER_LOSS, 0, 2, 100, 3000, 0, 0}, {FAULT_DISCONNECT, 20, 40, 0, 0, 0, 0},
            {FAULT_SLOW_LINKS, 4, 10, 1000, 5000, 10, 60},
            {FAULT_MEMBERSHIP, 0, 2, 0, 0, MEMBER_DRAIN, MEMBER_ACTIVATE},
        },
        .marks = {MARK_links_cut, MARK_kills},
        .n_marks = 2,
    },
    {
        .name = "multi-streams",
        .about = "a job queue in a MODE multi stream, during partitions, kills and state "
                 "transfers",
        .machines = 3, .shards = 1, .faults_ms = 12000, .workload = &workload_multi_streams,
        .traits = PLAN_SHORT_LOGS | PLAN_CHECKPOINTS,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_PARTITION, 3, 6, 1000, 6000, 0, 0}, {FAULT_KILL, 1, 2, 100, 4000, 0, 0},
            {FAULT_POWER_LOSS, 0, 2, 50, 2000, 0, 0},
            {FAULT_KILL_IN_CHECKPOINT, 0, 2, 50, 1000, 0, 1},
        },
        .marks = {MARK_links_cut, MARK_kills},
        .n_marks = 2,
    },
    {
        .name = "multi-documents",
        .about = "edits of a JSON document in MODE multi, during partitions, kills and state "
                 "transfers",
        .machines = 3, .shards = 1, .faults_ms = 12000, .workload = &workload_multi_documents,
        .traits = PLAN_SHORT_LOGS | PLAN_CHECKPOINTS,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_PARTITION, 3, 6, 1000, 6000, 0, 0}, {FAULT_KILL, 1, 2, 100, 4000, 0, 0},
            {FAULT_POWER_LOSS, 0, 2, 50, 2000, 0, 0},
            {FAULT_KILL_IN_CHECKPOINT, 0, 2, 50, 1000, 0, 1},
        },
        .marks = {MARK_links_cut, MARK_kills},
        .n_marks = 2,
    },
    {
        .name = "multi-members",
        .about = "MODE multi on five servers that are drained, removed and replaced "
                 "under load and faults",
        .machines = 5, .shards = 1, .faults_ms = 40000, .traits = PLAN_MULTI | PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 4000,
        .faults = {
            {FAULT_MEMBERSHIP, 1, 4, 0, 0, MEMBER_DRAIN, MEMBER_ACTIVATE},
            {FAULT_MEMBERSHIP, 0, 1, 0, 0, MEMBER_REMOVE, MEMBER_REPLACE},
            {FAULT_ISOLATE_AND_REMOVE, 0, 1, 3000, 15000, 0, 0},
            {FAULT_KILL, 0, 5, 50, 4000, 0, 0}, {FAULT_PARTITION_ONEWAY, 0, 3, 200, 4000, 0, 0},
            {FAULT_PARTITION, 0, 3, 200, 6000, 0, 0}, {FAULT_POWER_LOSS, 0, 3, 100, 3000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_server_commands, MARK_removed_server_exits,
                  MARK_write_conflicts},
        .n_marks = 4,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT lww"},
    },
    {
        .name = "multi-drain-restarts",
        .about = "a drained MODE multi replica restarts, and cannot reach the meta leader",
        .machines = 4, .shards = 1, .faults_ms = 8000, .traits = PLAN_MULTI,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 4000,
        .faults = {
            {FAULT_DRAIN_AND_RESTART, 1, 3, 1000, 2500, 300, 1500},
            {FAULT_MEMBERSHIP, 2, 6, 0, 0, MEMBER_ACTIVATE, MEMBER_ACTIVATE},
        },
        .marks = {MARK_ops_completed, MARK_server_commands},
        .n_marks = 2,
        .policies = {"MODE multi CONFLICT crdt"},
    },
    {
        .name = "multi-drain-kills",
        .about = "MODE multi on four servers that are often killed while they are drained",
        .machines = 4, .shards = 1, .faults_ms = 15000, .traits = PLAN_MULTI,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 4000,
        .faults = {
            {FAULT_MEMBERSHIP, 4, 8, 0, 0, MEMBER_DRAIN, MEMBER_ACTIVATE},
            {FAULT_KILL, 12, 20, 50, 600, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_server_commands, MARK_kills},
        .n_marks = 3,
        .policies = {"MODE multi CONFLICT crdt"},
    },
};
/* clang-format on */
const struct plan_table multi_plans = PLAN_TABLE(plans);
