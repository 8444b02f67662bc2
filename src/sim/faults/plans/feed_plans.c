/* SPDX-License-Identifier: Apache-2.0 */
/* The plans that test the change feed of MODE raft and primary (workloads/feed/feed_reader.h).
 * plan.h describes the fields. */
#include "meta/meta.h"
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "feed-failover",
        .about = "the change feed while failovers discard writes: ACK async and FAILOVER FORCE",
        .machines = 5, .shards = 1, .faults_ms = 25000, .feed_reader = true,
        .traits = PLAN_LOSSY | PLAN_ANY_POLICY | PLAN_LONG_LOGS,
        .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_FORCE_FAILOVER, 2, 3, 3000, 7000, OUTAGE_ISOLATE_TWO, OUTAGE_ISOLATE_TWO},
            {FAULT_KILL, 0, 2, 50, 2000, 0, 0}, {FAULT_PARTITION, 0, 3, 200, 3000, 0, 0},
            {FAULT_FAILOVER, 0, 2, 0, 0, 0, 0},
        },
        .marks = {MARK_feed_changes, MARK_feed_failovers, MARK_feed_lost, MARK_feed_rewinds,
                  MARK_lossy_forced_failovers, MARK_acked_rollbacks},
        .n_marks = 6,
        .policies = {"MODE primary ACK async READ any", "MODE primary ACK 1 READ lease"},
    },
    {
        .name = "feed-snapshots",
        .about = "the change feed of collections, with logs so short that readers need snapshots",
        .machines = 3, .shards = 1, .faults_ms = 15000, .feed_reader = true,
        .traits = PLAN_SHORT_LOGS | PLAN_TTLS, .collection_clients = true,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_KILL, 1, 4, 50, 2000, 0, 0}, {FAULT_PARTITION_CLIENTS, 0, 3, 500, 4000, 0, 0},
            {FAULT_FAILOVER, 3, 8, 0, 0, 0, 0}, {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_feed_changes, MARK_feed_snapshots, MARK_feed_restarts, MARK_feed_gone,
                  MARK_collection_txns},
        .n_marks = 5,
        .policies = {"MODE raft"},
    },
    {
        .name = "feed-prefix",
        .about = "the change feed of some prefixes, while collections are renamed in and out",
        .machines = 3, .shards = 1, .faults_ms = 12000, .feed_reader = true,
        .feed_prefixes = (const char *const[]){"own:{a}0", "own:{b}", "own:{c}5", NULL},
        .initial_level = META_FEATURE_LEVEL_MAX, .traits = PLAN_TTLS, .collection_clients = true,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 2000, 0, 0}, {FAULT_PARTITION_CLIENTS, 0, 2, 500, 3000, 0, 0},
            {FAULT_FAILOVER, 1, 4, 0, 0, 0, 0}, {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_feed_changes, MARK_feed_snapshots, MARK_feed_merges},
        .n_marks = 3,
        .policies = {"MODE raft", "MODE raft SHARDS 2"},
    },
    {
        .name = "retention",
        .about = "a registered backup lags while servers restart and its shard moves",
        .machines = 4, .shards = 1, .faults_ms = 20000, .workload = &workload_retention,
        .initial_level = META_FEATURE_LEVEL_MAX, .traits = PLAN_SHORT_LOGS,
        .timestamps_entries = true,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 2000, 0, 0}, {FAULT_PARTITION, 0, 1, 200, 2000, 0, 0},
            {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_former_replicas},
        .n_marks = 1,
    },
    {
        .name = "feed-txn",
        .about = "the change feed of cross-shard transactions whose coordinators are killed",
        .machines = 3, .shards = 1, .faults_ms = 12000, .feed_reader = true,
        .initial_level = META_FEATURE_LEVEL_MAX, .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL_COORDINATOR, 2, 6, 50, 2000, 0, 1},
            {FAULT_KILL_NEW_LEADER, 0, 2, 50, 2000, 0, 1}, {FAULT_DISCONNECT, 2, 8, 0, 0, 0, 0},
        },
        .marks = {MARK_feed_transactions, MARK_feed_failovers, MARK_ops_unknown,
                  MARK_serializable_histories},
        .n_marks = 4,
        .policies = {"MODE raft SHARDS 3"},
    },
};
/* clang-format on */
const struct plan_table feed_plans = PLAN_TABLE(plans);
