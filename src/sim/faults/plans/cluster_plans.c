/* SPDX-License-Identifier: Apache-2.0 */
/* The plans that test membership changes, keyspace changes, upgrades and the cluster
 * secret. plan.h describes the fields. */
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "timeline",
        .about = "four servers exchange events and check their health during kills, pauses "
                 "and partitions",
        .machines = 4, .shards = 4, .faults_ms = 20000, .workload = &workload_event_logs,
        .traits = PLAN_KEYSPACES,
        .net_min_us = 100, .net_max_us = 5000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_KILL, 1, 4, 50, 6000, 0, 0}, {FAULT_PAUSE, 0, 2, 500, 7000, 0, 0},
            {FAULT_PARTITION, 1, 4, 1000, 8000, 0, 0}, {FAULT_DISCONNECT, 2, 6, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_kills, MARK_elections, MARK_connections_broken},
        .n_marks = 4,
    },
    {
        .name = "joins",
        .about = "one server with data grows to five under load",
        .machines = 5, .shards = 2, .faults_ms = 30000, .traits = PLAN_START_ALONE,
        .net_min_us = 100, .net_max_us = 3000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_FIRST_START, 4, 4, 0, 0, 0, 0}, {FAULT_KILL, 0, 4, 50, 2000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 3, 200, 2000, 0, 0},
            {FAULT_POWER_LOSS, 0, 2, 100, 2000, 0, 0},
        },
        .marks = {MARK_joins, MARK_config_changes, MARK_snapshots, MARK_ops_completed},
        .n_marks = 4,
    },
    {
        .name = "membership",
        .about = "five servers: the number of replicas goes up and down",
        .machines = 5, .shards = 1, .faults_ms = 30000,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 4000,
        .faults = {
            {FAULT_SET_REPLICAS, 2, 8, 0, 0, 1, 5}, {FAULT_KILL, 0, 6, 50, 3000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 4, 200, 4000, 0, 0}, {FAULT_FAILOVER, 0, 4, 0, 0, 0, 0},
            {FAULT_POWER_LOSS, 0, 3, 100, 3000, 0, 0},
        },
        .marks = {MARK_config_changes, MARK_ops_completed},
        .n_marks = 2,
    },
    {
        .name = "alters",
        .about = "KEYSPACE ALTER changes the replication policy under load",
        .machines = 3, .shards = 1, .faults_ms = 30000,
        .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_ALTER_KEYSPACE, 4, 14, 0, 0, 0, 4}, {FAULT_KILL, 0, 6, 50, 3000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 4, 200, 4000, 0, 0},
            {FAULT_PARTITION, 0, 3, 200, 3000, 0, 0}, {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_elections, MARK_config_changes},
        .n_marks = 3,
        .policies = {"MODE raft READ lease", "MODE primary ACK 1 READ lease",
                     "MODE primary ACK all READ lease",
                     "MODE primary ACK 1 DURABILITY memory READ lease",
                     "MODE primary FAILOVER manual READ lease"},
    },
    {
        .name = "joints",
        .about = "the number of replicas changes between 1, 3 and 5, with a partition "
                 "when each joint consensus begins",
        .machines = 5, .shards = 1, .faults_ms = 30000,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 4000,
        .faults = {
            {FAULT_SET_REPLICAS, 3, 8, 0, 0, 1, 5},
            {FAULT_PARTITION_AT_JOINT, 4, 10, 2000, 6000, 0, 0}, {FAULT_KILL, 0, 3, 50, 3000, 0, 0},
        },
        .marks = {MARK_config_changes, MARK_ops_completed, MARK_triggered_faults},
        .n_marks = 3,
    },
    {
        .name = "secrets",
        .about = "servers share a secret, and some are started with a wrong one",
        .machines = 3, .shards = 1, .faults_ms = 25000, .traits = PLAN_SECRET,
        .net_min_us = 100, .net_max_us = 5000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_WRONG_SECRET, 1, 4, 500, 6000, 0, 0}, {FAULT_KILL, 0, 4, 50, 2000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 3, 200, 3000, 0, 0}, {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_wrong_secrets},
        .n_marks = 2,
    },
    {
        .name = "secret-rotation",
        .about = "the secret is rotated in a healthy cluster, which no client may notice",
        .machines = 3, .shards = 1, .faults_ms = 13000, .traits = PLAN_SECRET,
        .net_min_us = 100, .net_max_us = 5000, .sync_min_us = 100, .sync_max_us = 3000,
        .marks = {MARK_ops_completed, MARK_secret_rotations},
        .n_marks = 2,
        .workload = &workload_secret_rotation,
    },
    {
        .name = "secret-removal",
        .about = "the secret is rotated during restarts, partitions and an upgrade, and "
                 "some servers keep a removed or wrong one",
        .machines = 3, .shards = 1, .faults_ms = 16000, .traits = PLAN_SECRET,
        .initial_level = META_FEATURE_BOUND_PROOF - 1,
        .net_min_us = 100, .net_max_us = 5000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_UPGRADE, 4, 9, 200, 1000, 0, 0}, {FAULT_WRONG_SECRET, 0, 2, 500, 3000, 0, 0},
            {FAULT_KILL, 0, 3, 50, 2000, 0, 0}, {FAULT_STOP, 0, 1, 100, 1000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 2, 200, 3000, 0, 0},
            {FAULT_PARTITION, 0, 2, 500, 4000, 0, 0}, {FAULT_DISCONNECT, 0, 2, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_secret_rotations, MARK_secret_mismatches,
                  MARK_feature_level_raises},
        .n_marks = 4,
        .workload = &workload_secret_rotation,
    },
    {
        .name = "keyspaces",
        .about = "keyspaces are created and dropped while their key is in use: crashes "
                 "and partitions",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_KEYSPACES | PLAN_TRANSACTIONS,
        .net_min_us = 100, .net_max_us = 15000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 0, 6, 50, 3000, 0, 0}, {FAULT_POWER_LOSS, 0, 3, 50, 3000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 6, 200, 4000, 0, 0},
            {FAULT_PARTITION, 0, 4, 200, 4000, 0, 0}, {FAULT_DISCONNECT, 0, 4, 0, 0, 0, 0},
            {FAULT_PAUSE, 0, 3, 200, 4000, 0, 0}, {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
            {FAULT_SLOW_LINKS, 0, 3, 500, 4000, 3, 20},
        },
        .marks = {MARK_ops_completed, MARK_ops_unknown, MARK_elections, MARK_keyspaces_created,
                  MARK_keyspaces_refused, MARK_keyspaces_dropped},
        .n_marks = 6,
    },
    {
        .name = "moving",
        .about = "keyspaces are created and dropped while pipelines use their key",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_KEYSPACES | PLAN_PIPELINES,
        .net_min_us = 100, .net_max_us = 15000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 0, 6, 50, 3000, 0, 0}, {FAULT_POWER_LOSS, 0, 3, 50, 3000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 6, 200, 4000, 0, 0},
            {FAULT_PARTITION, 0, 4, 200, 4000, 0, 0}, {FAULT_DISCONNECT, 0, 4, 0, 0, 0, 0},
            {FAULT_PAUSE, 0, 3, 200, 4000, 0, 0}, {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
            {FAULT_SLOW_LINKS, 0, 3, 500, 4000, 3, 20},
        },
        .marks = {MARK_ops_completed, MARK_ops_unknown, MARK_elections, MARK_keyspaces_created,
                  MARK_keyspaces_dropped},
        .n_marks = 5,
    },
    {
        .name = "leaving",
        .about = "five servers are drained, removed and replaced under load and faults",
        .machines = 5, .shards = 4, .faults_ms = 40000,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 4000,
        .faults = {
            {FAULT_MEMBERSHIP, 1, 4, 0, 0, MEMBER_DRAIN, MEMBER_ACTIVATE},
            {FAULT_MEMBERSHIP, 0, 2, 0, 0, MEMBER_REMOVE, MEMBER_REPLACE},
            {FAULT_KILL, 0, 6, 50, 4000, 0, 0}, {FAULT_PARTITION_ONEWAY, 0, 4, 200, 4000, 0, 0},
            {FAULT_PARTITION, 0, 2, 200, 4000, 0, 0}, {FAULT_POWER_LOSS, 0, 3, 100, 3000, 0, 0},
            {FAULT_FAILOVER, 0, 2, 0, 0, 0, 0}, {FAULT_PAUSE, 0, 2, 200, 5000, 0, 0},
        },
        .marks = {MARK_config_changes, MARK_ops_completed, MARK_server_commands,
                  MARK_removed_server_exits},
        .n_marks = 4,
    },
    {
        .name = "upgrades",
        .about = "a rolling upgrade with some downgrades: crashes and partitions",
        .machines = 3, .shards = 1, .faults_ms = 30000,
        .net_min_us = 100, .net_max_us = 5000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_UPGRADE, 3, 7, 200, 6000, 0, 1}, {FAULT_KILL, 1, 6, 50, 5000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 4, 200, 4000, 0, 0},
            {FAULT_PARTITION, 0, 4, 200, 4000, 0, 0}, {FAULT_DISCONNECT, 0, 4, 0, 0, 0, 0},
            {FAULT_POWER_LOSS, 0, 2, 100, 3000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_ops_unknown, MARK_elections, MARK_upgrades,
                  MARK_downgrades, MARK_feature_level_raises, MARK_old_version_exits},
        .n_marks = 7,
    },
    {
        .name = "feature-limit",
        .about = "max-feature-level is raised and lowered on running servers: crashes and "
                 "partitions",
        .machines = 3, .shards = 1, .faults_ms = 15000,
        .initial_level = META_FEATURE_LEVEL_MAX - 1, .limits_feature_level = true,
        .net_min_us = 100, .net_max_us = 20000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_UPGRADE, 3, 7, 5, 2000, 0, 1}, {FAULT_KILL, 0, 2, 50, 5000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 2, 200, 4000, 0, 0}, {FAULT_DISCONNECT, 0, 2, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_upgrades, MARK_downgrades, MARK_feature_level_raises},
        .n_marks = 4,
    },
    {
        .name = "replace",
        .about = "five servers: one is down long enough to be replaced automatically, "
                 "under load and faults",
        .machines = 5, .shards = 4, .faults_ms = 40000, .traits = PLAN_AUTO_REPLACE,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 4000,
        .faults = {
            {FAULT_LONG_OUTAGE, 1, 3, 7000, 25000, 0, 0},
            {FAULT_KILL, 0, 4, 50, 4000, 0, 0}, {FAULT_PARTITION_ONEWAY, 0, 4, 200, 4000, 0, 0},
            {FAULT_PARTITION, 0, 2, 200, 6000, 0, 0}, {FAULT_POWER_LOSS, 0, 3, 100, 3000, 0, 0},
            {FAULT_FAILOVER, 0, 2, 0, 0, 0, 0}, {FAULT_PAUSE, 0, 2, 200, 5000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_config_changes, MARK_snapshots,
                  MARK_replaced_server_returns},
        .n_marks = 4,
    },
    {
        .name = "lost-disks",
        .about = "one machine after another loses its disk and rejoins under its name; "
                 "some old disks are started again later",
        .machines = 4, .shards = 2, .faults_ms = 45000,
        .traits = PLAN_ANY_POLICY | PLAN_SPARE_MACHINE,
        .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_LOST_DISK, 2, 6, 50, 5000, 0, 0}, {FAULT_KILL, 0, 6, 50, 4000, 0, 0},
            {FAULT_POWER_LOSS, 0, 3, 50, 3000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 4, 200, 4000, 0, 0},
            {FAULT_PARTITION, 0, 4, 200, 4000, 0, 0}, {FAULT_PAUSE, 0, 2, 200, 5000, 0, 0},
            {FAULT_FAILOVER, 0, 2, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_elections, MARK_lost_disk_rejoins, MARK_config_changes,
                  MARK_removed_server_exits},
        .n_marks = 5,
        .policies = {"MODE raft READ lease", "MODE primary ACK 1 READ lease"},
    },
    {
        .name = "begin",
        .about = "shards are created while a server that should lead them goes down",
        .machines = 3, .shards = 6, .faults_ms = 8000, .traits = PLAN_DOWN_IN_SETUP,
        .net_min_us = 100, .net_max_us = 5000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 0, 3, 50, 3000, 0, 0}, {FAULT_PARTITION_ONEWAY, 0, 3, 200, 3000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_elections},
        .n_marks = 2,
    },
};
/* clang-format on */
const struct plan_table cluster_plans = PLAN_TABLE(plans);
