/* SPDX-License-Identifier: Apache-2.0 */
/* The plans that test cross-shard transactions. plan.h describes the fields. */
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "apart",
        .about = "cross-shard transactions: kills, pauses, partitions and leadership "
                 "transfers",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS | PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 6, 50, 4000, 0, 0}, {FAULT_PAUSE, 0, 4, 200, 5000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 5, 200, 5000, 0, 0},
            {FAULT_PARTITION, 0, 5, 200, 5000, 0, 0}, {FAULT_DISCONNECT, 0, 4, 0, 0, 0, 0},
            {FAULT_FAILOVER, 0, 5, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_ops_unknown, MARK_transactions, MARK_elections,
                  MARK_failovers, MARK_watch_aborts, MARK_serializable_histories},
        .n_marks = 7,
        .policies = {"MODE raft SHARDS 4", "MODE raft SHARDS 4 READ lease",
                     "MODE primary ACK 1 SHARDS 4 READ lease"},
    },
    {
        .name = "apart-suspended",
        .about = "the parts of cross-shard transactions are suspended and cancelled at random",
        .cancels_requests = true,
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS | PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 6, 50, 4000, 0, 0}, {FAULT_PAUSE, 0, 4, 200, 5000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 5, 200, 5000, 0, 0},
            {FAULT_PARTITION, 0, 5, 200, 5000, 0, 0}, {FAULT_DISCONNECT, 0, 4, 0, 0, 0, 0},
            {FAULT_FAILOVER, 0, 5, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_multi_step_requests},
        .n_marks = 2,
        .policies = {"MODE raft SHARDS 4", "MODE raft SHARDS 4 READ lease",
                     "MODE primary ACK 1 SHARDS 4 READ lease"},
    },
    {
        .name = "apart-upgrade",
        .about = "cross-shard transactions while the feature level rises from 3 to 4",
        .machines = 3, .shards = 1, .faults_ms = 10000, .initial_level = META_FEATURE_TXN,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_UPGRADE, 3, 6, 200, 1000, 0, 0}, {FAULT_PARTITION_ONEWAY, 0, 2, 200, 2000, 0, 0},
        },
        .marks = {MARK_transactions, MARK_serializable_histories, MARK_upgrades,
                  MARK_feature_level_raises},
        .n_marks = 4,
        .policies = {"MODE raft SHARDS 4"},
    },
    {
        .name = "contention",
        .about = "cross-shard transactions compete for the same keys in any order, in a "
                 "healthy cluster with round trips of up to 20 ms",
        .machines = 3, .shards = 1, .faults_ms = 8000, .workload = &workload_contention,
        .net_min_us = 5000, .net_max_us = 10000, .sync_min_us = 100, .sync_max_us = 3000,
        .marks = {MARK_ops_completed, MARK_transactions},
        .n_marks = 2,
        .policies = {"MODE raft SHARDS 4"},
    },
    {
        .name = "contention-reads",
        .about = "a cross-shard read competes with transactions that write, over distance",
        .machines = 3, .shards = 1, .faults_ms = 20000, .workload = &workload_contention,
        .contended_reads = true, .regions = "abc", .link = {.rtt_ms = 200},
        .net_min_us = 100, .net_max_us = 1000, .sync_min_us = 100, .sync_max_us = 3000,
        .marks = {MARK_ops_completed, MARK_transactions},
        .n_marks = 2,
        .policies = {"MODE raft SHARDS 4"},
    },
    {
        .name = "apart-steps",
        .about = "cross-shard transactions: coordinators are killed at any step, and "
                 "leaders just after election",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS | PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL_COORDINATOR, 6, 16, 50, 3000, 0, 1},
            {FAULT_KILL_NEW_LEADER, 0, 6, 50, 3000, 0, 1},
            {FAULT_PARTITION_ONEWAY, 0, 3, 200, 4000, 0, 0}, {FAULT_DISCONNECT, 6, 24, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_ops_unknown, MARK_transactions, MARK_triggered_faults,
                  MARK_serializable_histories},
        .n_marks = 5,
        .policies = {"MODE raft SHARDS 6", "MODE raft SHARDS 12",
                     "MODE primary ACK 1 SHARDS 6 READ lease"},
    },
    {
        .name = "apart-wakes",
        .about = "cross-shard transactions: coordinators are paused at any step and "
                 "resume after leadership transfers",
        .machines = 3, .shards = 1, .faults_ms = 30000,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS | PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_PAUSE_COORDINATOR, 4, 10, 1000, 4500, 0, 3}, {FAULT_FAILOVER, 0, 8, 0, 0, 0, 0},
            {FAULT_DISCONNECT, 0, 6, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_ops_unknown, MARK_transactions, MARK_triggered_faults,
                  MARK_pauses, MARK_failovers, MARK_serializable_histories},
        .n_marks = 7,
        .policies = {"MODE raft SHARDS 6", "MODE raft SHARDS 12 READ lease"},
    },
    {
        .name = "apart-slow",
        .about = "cross-shard transactions on five servers: slow links, disk stalls and "
                 "power cuts",
        .machines = 5, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS | PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 15000, .sync_min_us = 200, .sync_max_us = 20000,
        .faults = {
            {FAULT_SLOW_LINKS, 1, 5, 500, 6000, 3, 60}, {FAULT_DISK_STALL, 0, 4, 500, 6000, 0, 0},
            {FAULT_POWER_LOSS, 1, 6, 50, 3000, 0, 0}, {FAULT_POWER_LOSS_ALL, 0, 2, 100, 2000, 0, 0},
            {FAULT_FAILOVER, 0, 4, 0, 0, 0, 0}, {FAULT_PARTITION, 0, 3, 200, 4000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_ops_unknown, MARK_transactions, MARK_disk_stalls,
                  MARK_power_cuts, MARK_serializable_histories},
        .n_marks = 6,
        .policies = {"MODE raft SHARDS 6", "MODE raft SHARDS 6 REPLICAS 5 READ lease"},
    },
    {
        .name = "apart-copied",
        .about = "cross-shard transactions during repeated backups of all shards",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS | PLAN_ANY_POLICY | PLAN_BACKUPS,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 0, 4, 50, 4000, 0, 0}, {FAULT_PAUSE, 0, 4, 200, 7000, 0, 0},
            {FAULT_PARTITION, 0, 4, 200, 5000, 0, 0}, {FAULT_FAILOVER, 0, 6, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_transactions, MARK_serializable_histories, MARK_backups},
        .n_marks = 4,
        .policies = {"MODE raft SHARDS 4", "MODE raft SHARDS 8 READ lease",
                     "MODE primary ACK 1 SHARDS 4 READ lease"},
    },
    {
        .name = "apart-deposed",
        .about = "cross-shard transactions on five servers, with leaders that do not "
                 "know that they were deposed",
        .machines = 5, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS | PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_STALE_LEADER, 6, 10, 1500, 2500, 0, 0},
            {FAULT_KILL_COORDINATOR, 16, 30, 50, 400, 1, 1},
        },
        .marks = {MARK_ops_completed, MARK_ops_unknown, MARK_transactions, MARK_triggered_faults,
                  MARK_serializable_histories},
        .n_marks = 5,
        .policies = {"MODE raft SHARDS 4", "MODE raft SHARDS 8"},
    },
    {
        .name = "apart-clocks",
        .about = "transactions that move keys with a TTL between shards whose leaders' "
                 "clocks differ",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS | PLAN_ANY_POLICY | PLAN_TTLS,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_CLOCK_DRIFT, 6, 12, 1000, 4000, -300000, 300000},
            {FAULT_FAILOVER, 0, 1, 0, 0, 0, 0}, {FAULT_KILL, 0, 2, 50, 2000, 0, 0},
        },
        .marks = {MARK_transactions, MARK_clock_changes, MARK_values_moved, MARK_values_expired,
                  MARK_serializable_histories},
        .n_marks = 5,
        .policies = {"MODE raft SHARDS 6"},
    },
    {
        .name = "apart-strays",
        .about = "cross-shard transactions with keys in a keyspace that is created and "
                 "dropped",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_CROSS_SHARD | PLAN_DROPPED_KEYSPACE | PLAN_TRANSACTIONS | PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 0, 4, 50, 3000, 0, 0}, {FAULT_PAUSE, 0, 3, 200, 4000, 0, 0},
            {FAULT_PARTITION, 0, 3, 200, 4000, 0, 0},
            {FAULT_KILL_COORDINATOR, 0, 6, 50, 3000, 0, 1}, {FAULT_FAILOVER, 0, 4, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_transactions, MARK_serializable_histories,
                  MARK_keyspaces_created, MARK_keyspaces_dropped},
        .n_marks = 5,
        .policies = {"MODE raft SHARDS 4", "MODE raft SHARDS 8 READ lease"},
    },
    {
        .name = "apart-moves",
        .about = "cross-shard transactions on five servers that are drained, removed "
                 "and replaced",
        .machines = 5, .shards = 1, .faults_ms = 30000,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS | PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 5000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_MEMBERSHIP, 3, 8, 0, 0, MEMBER_DRAIN, MEMBER_ACTIVATE},
            {FAULT_MEMBERSHIP, 0, 1, 0, 0, MEMBER_REMOVE, MEMBER_REPLACE},
            {FAULT_KILL, 0, 4, 50, 4000, 0, 0}, {FAULT_PARTITION, 0, 3, 200, 5000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_transactions, MARK_server_commands,
                  MARK_serializable_histories},
        .n_marks = 4,
        .policies = {"MODE raft SHARDS 6", "MODE raft SHARDS 6 READ lease"},
    },
};
/* clang-format on */
const struct plan_table txn_plans = PLAN_TABLE(plans);
