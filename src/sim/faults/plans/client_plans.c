/* SPDX-License-Identifier: Apache-2.0 */
/* The plans that test the features of client connections: retries, users, databases,
 * locks and pub/sub. plan.h describes the fields. */
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "users",
        .about = "a user is changed and deleted while clients log in: kills, power cuts, "
                 "stalled disks, cut links and snapshots",
        .machines = 3, .shards = 1, .faults_ms = 12000, .workload = &workload_users,
        .traits = PLAN_SHORT_LOGS,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 20000,
        .faults = {
            {FAULT_KILL, 0, 4, 50, 1000, 0, 0}, {FAULT_POWER_LOSS, 0, 2, 50, 1000, 0, 0},
            {FAULT_PARTITION, 0, 2, 500, 4000, 0, 0}, {FAULT_POWER_LOSS_ALL, 0, 1, 50, 500, 0, 0},
            {FAULT_DISK_STALL, 0, 2, 100, 2000, 0, 0}, {FAULT_DISK_SLOW, 0, 3, 2000, 6000, 5, 15},
            {FAULT_LOST_DISK, 0, 1, 10, 1000, 0, 0},
        },
        .marks = {MARK_logins, MARK_writes_denied, MARK_kills, MARK_power_cuts},
        .n_marks = 4,
    },
    {
        .name = "users-joins",
        .about = "one server with users grows to four, while servers are killed and cut off",
        .machines = 4, .shards = 1, .faults_ms = 8000, .workload = &workload_users,
        .traits = PLAN_START_ALONE | PLAN_SINGLE_ENTRIES,
        .net_min_us = 100, .net_max_us = 3000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_FIRST_START, 3, 3, 0, 0, 0, 0}, {FAULT_KILL, 0, 3, 50, 1000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 2, 200, 2000, 0, 0},
            {FAULT_DISK_SLOW, 2, 4, 2000, 6000, 4, 12},
        },
        .marks = {MARK_logins, MARK_writes_denied, MARK_joins},
        .n_marks = 3,
    },
    {
        .name = "databases",
        .about = "ten numbered databases with FLUSHDB and MOVE: kills, power cuts, cut "
                 "links and snapshots",
        .machines = 3, .shards = 1, .faults_ms = 15000, .workload = &workload_databases,
        .traits = PLAN_SHORT_LOGS,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 3000, 0, 0}, {FAULT_POWER_LOSS, 0, 3, 50, 2000, 0, 0},
            {FAULT_PARTITION, 1, 3, 500, 3000, 0, 0}, {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_values_moved, MARK_requests_unknown, MARK_power_cuts, MARK_snapshots},
        .n_marks = 4,
    },
    {
        .name = "exec-steps",
        .about = "MULTI with DBSIZE, KEYS, FLUSHDB and INFO, and scripts that list keys: "
                 "kills, partitions and full disks",
        .machines = 3, .shards = 1, .faults_ms = 8000, .workload = &workload_exec_steps,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 1000, .sync_max_us = 8000,
        .faults = {
            {FAULT_KILL, 3, 6, 50, 1000, 0, 0}, {FAULT_PARTITION, 1, 2, 500, 4000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 1, 3, 200, 2000, 0, 0}, {FAULT_DISCONNECT, 10, 20, 0, 0, 0, 0},
            {FAULT_DISK_FULL, 2, 3, 1000, 3000, 0, 0},
        },
        .marks = {MARK_key_listings, MARK_key_listings_rejected, MARK_exec_steps_skipped,
                  MARK_watch_aborts, MARK_requests_unknown, MARK_kills},
        .n_marks = 6,
    },
    {
        .name = "publish-order",
        .about = "subscribers read the writes that were pipelined before a message: "
                 "kills, cut links and slow links",
        .machines = 4, .shards = 1, .faults_ms = 6000, .workload = &workload_publish_order,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 1000, 0, 0}, {FAULT_PARTITION_ONEWAY, 4, 8, 100, 1000, 0, 0},
            {FAULT_SLOW_LINKS, 0, 2, 500, 2000, 3, 20}, {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_pubsub_messages, MARK_requests_unknown, MARK_kills},
        .n_marks = 3,
    },
    {
        .name = "locks",
        .about = "four clients compete for one lock: kills, pauses, partitions and wall "
                 "clock jumps",
        .machines = 3, .shards = 1, .faults_ms = 40000, .traits = PLAN_LOCKS,
        .net_min_us = 100, .net_max_us = 3000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_KILL, 0, 5, 50, 3000, 0, 0}, {FAULT_PAUSE, 2, 6, 2000, 7500, 1, 1},
            {FAULT_PARTITION, 2, 7, 2000, 9000, 0, 0},
            {FAULT_PARTITION_CLIENTS, 0, 3, 200, 5000, 0, 0}, {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0},
            {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0}, {FAULT_CLOCK_JUMP, 0, 4, 0, 0, -2000, 2000},
        },
        .marks = {MARK_locks_granted, MARK_tokens_rejected, MARK_elections, MARK_pauses,
                  MARK_kills},
        .n_marks = 5,
    },
    {
        .name = "attach",
        .about = "keys end with their locks while cross-shard transactions use them: kills, "
                 "partitions and leader transfers",
        .machines = 3, .shards = 1, .faults_ms = 6000, .workload = &workload_attached_keys,
        .policies = {"MODE raft SHARDS 3"}, .initial_level = META_FEATURE_LEVEL_MAX,
        .net_min_us = 100, .net_max_us = 5000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 1500, 0, 0}, {FAULT_PARTITION, 0, 2, 500, 2500, 0, 0},
            {FAULT_FAILOVER, 1, 3, 0, 0, 0, 0}, {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_attached_keys_ended, MARK_kills},
        .n_marks = 2,
    },
    {
        .name = "lock-transfers",
        .about = "locks, one of them abandoned, during planned leader transfers",
        .machines = 3, .shards = 1, .faults_ms = 40000, .traits = PLAN_LOCKS,
        .net_min_us = 100, .net_max_us = 3000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_FAILOVER, 12, 24, 0, 0, 0, 0}, {FAULT_STOP, 0, 1, 50, 2000, 0, 0},
        },
        .marks = {MARK_locks_granted, MARK_tokens_rejected, MARK_failovers},
        .n_marks = 3,
    },
    {
        .name = "lock-transfer-faults",
        .about = "locks during leader transfers that fail, are delayed or meet a crash, "
                 "with drifting clocks",
        .machines = 3, .shards = 1, .faults_ms = 40000, .traits = PLAN_LOCKS,
        .net_min_us = 100, .net_max_us = 20000, .sync_min_us = 100, .sync_max_us = 10000,
        .faults = {
            {FAULT_FAILOVER, 8, 16, 0, 0, 0, 0},
            {FAULT_PARTITION_AT_FAILOVER, 2, 6, 300, 1500, 0, 0},
            {FAULT_KILL_NEW_LEADER, 1, 4, 50, 2000, 0, 1}, {FAULT_KILL, 1, 5, 50, 3000, 0, 0},
            {FAULT_STOP, 0, 3, 50, 2000, 0, 0}, {FAULT_PAUSE, 0, 3, 200, 3000, 0, 0},
            {FAULT_SLOW_LINKS, 0, 3, 500, 5000, 3, 30},
            {FAULT_CLOCK_DRIFT, 2, 6, 1000, 9000, -500, 500},
        },
        .marks = {MARK_locks_granted, MARK_tokens_rejected, MARK_failovers, MARK_kills,
                  MARK_clock_changes},
        .n_marks = 5,
    },
    {
        .name = "planned",
        .about = "failovers, restarts, drains, removals and joins cause no error and lose no "
                 "event at other servers",
        .machines = 5, .shards = 1, .faults_ms = 28000, .measures_speed = true,
        .workload = &workload_planned_operations,
        .net_min_us = 100, .net_max_us = 20000, .sync_min_us = 100, .sync_max_us = 3000,
        .marks = {MARK_failovers, MARK_stops, MARK_removed_server_exits, MARK_server_commands,
                  MARK_locks_granted, MARK_pubsub_messages},
        .n_marks = 6,
    },
    {
        .name = "channels",
        .about = "pub/sub without faults: clients subscribe and unsubscribe while "
                 "others publish",
        .machines = 3, .shards = 1, .faults_ms = 15000, .pubsub_clients = true,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 3000,
        .marks = {MARK_pubsub_messages},
        .n_marks = 1,
    },
    {
        .name = "caches",
        .about = "client-side caching and keyspace events, where acknowledged writes "
                 "may be lost",
        .machines = 3, .shards = 1, .faults_ms = 20000, .traits = PLAN_LOSSY,
        .caching_clients = true,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 0, 2, 50, 9000, 0, 0}, {FAULT_PARTITION, 1, 3, 3000, 12000, 0, 0},
            {FAULT_DISCONNECT, 0, 2, 0, 0, 0, 0}, {FAULT_FAILOVER, 0, 1, 0, 0, 0, 0},
        },
        .marks = {MARK_pubsub_messages, MARK_cache_invalidations, MARK_elections},
        .n_marks = 3,
        .policies = {"MODE primary ACK async READ any"},
    },
    {
        .name = "caches-strict",
        .about = "client-side caching and keyspace events, where writes wait for a "
                 "majority and are never lost",
        .machines = 3, .shards = 1, .faults_ms = 15000, .traits = PLAN_ANY_POLICY,
        .caching_clients = true,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 0, 1, 50, 9000, 0, 0}, {FAULT_PARTITION_ONEWAY, 0, 2, 200, 9000, 0, 0},
            {FAULT_PARTITION, 1, 2, 6000, 9000, 0, 0}, {FAULT_DISCONNECT, 0, 2, 0, 0, 0, 0},
        },
        .marks = {MARK_pubsub_messages, MARK_cache_invalidations},
        .n_marks = 2,
        .policies = {"MODE raft", "MODE paxos"},
    },
    {
        .name = "channels-lost",
        .about = "pub/sub: kills, pauses, partitions and broken connections",
        .machines = 3, .shards = 1, .faults_ms = 30000, .pubsub_clients = true,
        .net_min_us = 100, .net_max_us = 3000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_KILL, 1, 5, 50, 3000, 0, 0}, {FAULT_PAUSE, 0, 4, 500, 7500, 1, 1},
            {FAULT_PARTITION, 0, 4, 2000, 9000, 0, 0},
            {FAULT_PARTITION_CLIENTS, 0, 3, 200, 5000, 0, 0}, {FAULT_DISCONNECT, 2, 9, 0, 0, 0, 0},
        },
        .marks = {MARK_pubsub_messages, MARK_kills, MARK_connections_broken},
        .n_marks = 3,
    },
    {
        .name = "retries",
        .about = "requests retried with the same id, and sessions that change servers: "
                 "crashes and partitions",
        .machines = 3, .shards = 1, .faults_ms = 35000,
        .traits = PLAN_SESSIONS | PLAN_SHORT_LOGS,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 3, 9, 50, 3000, 0, 0}, {FAULT_PARTITION, 2, 6, 300, 4000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 1, 4, 200, 3000, 0, 0}, {FAULT_DISCONNECT, 1, 6, 0, 0, 0, 0},
            {FAULT_FAILOVER, 0, 4, 0, 0, 0, 0}, {FAULT_POWER_LOSS, 0, 3, 100, 3000, 0, 0},
            {FAULT_PAUSE, 0, 2, 200, 3000, 0, 0}, {FAULT_PARTITION_CLIENTS, 0, 3, 200, 3000, 0, 0},
            {FAULT_CLOCK_JUMP, 0, 3, 0, 0, -3600000, 3600000},
        },
        .marks = {MARK_request_retries, MARK_dedup_requests, MARK_request_ids_expired,
                  MARK_sessions_resumed, MARK_sessions_lost, MARK_elections, MARK_snapshots,
                  MARK_ops_completed},
        .n_marks = 8,
    },
    {
        .name = "tunnel",
        .about = "pipelines through CLIENT TUNNEL: broken connections, kills, and slow or "
                 "relayed links",
        .machines = 3, .shards = 1, .faults_ms = 15000, .workload = &workload_tunnels,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_DISCONNECT, 1, 4, 0, 0, 0, 0}, {FAULT_KILL, 0, 2, 50, 2000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 1, 3000, 12000, 0, 0},
            {FAULT_PARTITION, 1, 1, 6000, 12000, 0, 0}, {FAULT_SLOW_LINKS, 0, 2, 500, 4000, 5, 30},
        },
        .marks = {MARK_tunnels_completed, MARK_tunnels_broken, MARK_tunnel_bytes_relayed,
                  MARK_kills},
        .n_marks = 4,
    },
};
/* clang-format on */
const struct plan_table client_plans = PLAN_TABLE(plans);
