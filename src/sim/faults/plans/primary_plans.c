/* SPDX-License-Identifier: Apache-2.0 */
/* The plans that test MODE primary, forced failovers and `sennit recover`. plan.h
 * describes the fields. */
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "primary",
        .about = "MODE primary with ACK 1 and two followers: kills and partitions",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 2, 8, 50, 4000, 0, 0}, {FAULT_PARTITION_ONEWAY, 1, 5, 200, 5000, 0, 0},
            {FAULT_PARTITION, 1, 5, 200, 5000, 0, 0}, {FAULT_POWER_LOSS, 0, 4, 50, 3000, 0, 0},
            {FAULT_PAUSE, 0, 3, 200, 5000, 0, 0}, {FAULT_FAILOVER, 0, 4, 0, 0, 0, 0},
            {FAULT_POWER_LOSS_ALL, 0, 1, 100, 2000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_ops_unknown, MARK_elections, MARK_rollbacks},
        .n_marks = 4,
        .policies = {"MODE primary ACK 1 READ lease"},
    },
    {
        .name = "minority",
        .about = "MODE primary with ACK 1 and five replicas, so that an election needs "
                 "four votes",
        .machines = 5, .shards = 1, .faults_ms = 25000,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 3, 9, 50, 4000, 0, 0}, {FAULT_PARTITION, 3, 9, 200, 5000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 4, 200, 4000, 0, 0}, {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_elections},
        .n_marks = 2,
        .policies = {"MODE primary ACK 1 READ lease REPLICAS 5"},
    },
    {
        .name = "memory",
        .about = "DURABILITY memory: one machine of three loses power",
        .machines = 3, .shards = 1, .faults_ms = 25000, .traits = PLAN_POWER_LOSS_ONE,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 500, .sync_max_us = 20000,
        .faults = {
            {FAULT_POWER_LOSS, 4, 16, 1, 500, 0, 0}, {FAULT_KILL, 1, 6, 50, 3000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 4, 200, 4000, 0, 0},
            {FAULT_PARTITION, 3, 9, 200, 4000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_power_cuts, MARK_writes_lost,
                  MARK_unsynced_power_losses},
        .n_marks = 4,
        .policies = {"MODE primary ACK 1 DURABILITY memory READ lease"},
    },
    {
        .name = "async",
        .about = "ACK async: every acknowledged write that is lost must be in rollback/",
        .machines = 3, .shards = 1, .faults_ms = 25000, .traits = PLAN_LOSSY,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 2, 6, 50, 3000, 0, 0}, {FAULT_PARTITION_ONEWAY, 0, 3, 200, 3000, 0, 0},
            {FAULT_PARTITION, 12, 24, 1500, 4000, 0, 0}, {FAULT_POWER_LOSS, 0, 4, 50, 3000, 0, 0},
            {FAULT_PAUSE, 0, 3, 200, 5000, 0, 0}, {FAULT_FAILOVER, 0, 4, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_elections, MARK_rollbacks, MARK_acked_rollbacks,
                  MARK_waits_confirmed},
        .n_marks = 5,
        .policies = {"MODE primary ACK async READ any"},
    },
    {
        .name = "overtaken",
        .about = "ACK async with short logs: a snapshot replaces acknowledged writes, "
                 "and the server is killed just after",
        .machines = 3, .shards = 1, .faults_ms = 30000, .traits = PLAN_LOSSY | PLAN_SHORT_LOGS,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_PARTITION, 10, 20, 1500, 5000, 0, 0},
            {FAULT_KILL_AFTER_SNAPSHOT, 4, 12, 50, 2000, 0, 0}, {FAULT_KILL, 0, 3, 50, 3000, 0, 0},
            {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_elections, MARK_rollbacks, MARK_acked_rollbacks,
                  MARK_snapshots, MARK_triggered_faults},
        .n_marks = 6,
        .policies = {"MODE primary ACK async READ any"},
    },
    {
        .name = "ahead",
        .about = "ACK async and READ any on five servers: leaders are partitioned "
                 "together with some followers",
        .machines = 5, .shards = 1, .faults_ms = 25000, .traits = PLAN_LOSSY,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_PARTITION, 12, 24, 1500, 5000, 0, 0}, {FAULT_KILL, 1, 5, 50, 3000, 0, 0},
            {FAULT_PAUSE, 0, 3, 200, 5000, 0, 0}, {FAULT_FAILOVER, 0, 4, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_elections, MARK_rollbacks, MARK_acked_rollbacks,
                  MARK_uncommitted_reads},
        .n_marks = 5,
        .policies = {"MODE primary ACK async READ any REPLICAS 5"},
    },
    {
        .name = "watches",
        .about = "long pauses between WATCH and EXEC, where acknowledged writes may be "
                 "lost",
        .machines = 3, .shards = 1, .faults_ms = 60000, .traits = PLAN_WATCHERS | PLAN_LOSSY,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_PARTITION, 12, 20, 1200, 2200, 0, 0},
            {FAULT_LOSSY_NETWORK, 0, 3, 1000, 4000, 0, 0}, {FAULT_KILL, 0, 3, 50, 2000, 0, 0},
            {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_transactions, MARK_watch_aborts, MARK_elections, MARK_rollbacks,
                  MARK_sessions_lost},
        .n_marks = 5,
        .policies = {"MODE primary ACK async READ any"},
    },
    {
        .name = "lags",
        .about = "follower reads with MAXLAG: 10% clock drift, wall clock jumps, cut "
                 "and slow links, pauses, dropped and late frames",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_PARTITION_ONEWAY, 1, 5, 500, 5000, 0, 0},
            {FAULT_PARTITION, 1, 5, 500, 5000, 0, 0}, {FAULT_PAUSE, 1, 5, 200, 5000, 0, 0},
            {FAULT_SLOW_LINKS, 0, 3, 500, 5000, 3, 60},
            {FAULT_LOSSY_NETWORK, 0, 2, 1000, 8000, 0, 0}, {FAULT_KILL, 0, 3, 50, 3000, 0, 0},
            {FAULT_CLOCK_DRIFT, 2, 6, 1000, 9000, -100000, 100000},
            {FAULT_CLOCK_JUMP, 2, 6, 0, 0, -3600000, 3600000}, {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_stale_histories, MARK_stale_rejections, MARK_elections,
                  MARK_pauses, MARK_clock_changes},
        .n_marks = 6,
        .policies = {"MODE primary ACK 1 READ any"},
        .maxlag_ms = 1000,
    },
    {
        .name = "force-far",
        .about = "FAILOVER FORCE across regions: the new leader adds voters while they catch up",
        .machines = 4, .regions = "abca", .link = {.rtt_ms = 250, .mbit = 100},
        .shards = 1, .faults_ms = 8000, .traits = PLAN_LOSSY | PLAN_ANY_POLICY | PLAN_LONG_LOGS,
        .net_min_us = 100, .net_max_us = 3000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {{FAULT_FORCE_FAILOVER, 1, 2, 3000, 6000, OUTAGE_NONE, OUTAGE_ISOLATE_TWO}},
        .marks = {MARK_ops_completed, MARK_epochs, MARK_forced_failovers},
        .n_marks = 3,
        .policies = {"MODE raft READ lease", "MODE primary ACK async READ any"},
    },
    {
        .name = "force",
        .about = "leaders and majorities are killed or partitioned, and the operator "
                 "runs FAILOVER FORCE",
        .machines = 5, .shards = 1, .faults_ms = 40000,
        .traits = PLAN_LOSSY | PLAN_ANY_POLICY | PLAN_LONG_LOGS,
        .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_FORCE_FAILOVER, 1, 4, 3000, 9000, OUTAGE_NONE, OUTAGE_ISOLATE_TWO},
            {FAULT_KILL, 0, 4, 50, 3000, 0, 0}, {FAULT_POWER_LOSS, 0, 3, 50, 3000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 3, 200, 3000, 0, 0},
            {FAULT_PARTITION, 0, 3, 200, 3000, 0, 0}, {FAULT_PAUSE, 0, 2, 200, 5000, 0, 0},
            {FAULT_FAILOVER, 0, 2, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_elections, MARK_epochs, MARK_forced_failovers,
                  MARK_lossy_forced_failovers, MARK_rollbacks, MARK_acked_rollbacks},
        .n_marks = 7,
        .policies = {"MODE primary ACK 1 READ lease", "MODE primary FAILOVER manual READ lease",
                     "MODE raft READ lease", "MODE primary ACK async READ any"},
    },
    {
        .name = "short-logs",
        .about = "FAILOVER FORCE with short logs: servers must report lost writes that "
                 "they cannot save in rollback/",
        .machines = 5, .shards = 1, .faults_ms = 40000,
        .traits = PLAN_LOSSY | PLAN_ANY_POLICY | PLAN_SHORT_LOGS,
        .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_FORCE_FAILOVER, 1, 4, 5000, 12000, OUTAGE_KILL, OUTAGE_ISOLATE_TWO},
            {FAULT_KILL, 0, 4, 50, 3000, 0, 0}, {FAULT_PARTITION, 0, 3, 200, 3000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_epochs, MARK_rollbacks, MARK_incomplete_rollbacks},
        .n_marks = 4,
        .policies = {"MODE primary ACK 1 READ lease", "MODE primary ACK async READ any"},
    },
    {
        .name = "reliefs",
        .about = "FAILOVER FORCE while replicas move between servers",
        .machines = 5, .shards = 1, .faults_ms = 40000,
        .traits = PLAN_LOSSY | PLAN_ANY_POLICY | PLAN_LONG_LOGS,
        .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_MEMBERSHIP, 4, 10, 0, 0, MEMBER_DRAIN, MEMBER_ACTIVATE},
            {FAULT_FORCE_FAILOVER, 0, 3, 2000, 6000, OUTAGE_NONE, OUTAGE_ISOLATE_TWO},
            {FAULT_KILL, 0, 4, 50, 3000, 0, 0}, {FAULT_POWER_LOSS, 0, 2, 50, 3000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 3, 200, 3000, 0, 0}, {FAULT_PAUSE, 0, 2, 200, 5000, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_config_changes, MARK_epochs, MARK_forced_failovers,
                  MARK_server_commands},
        .n_marks = 5,
        .policies = {"MODE primary ACK all FAILOVER manual READ lease",
                     "MODE primary ACK 1 FAILOVER manual READ lease",
                     "MODE primary ACK all READ lease"},
    },
    {
        .name = "fences",
        .about = "after FAILOVER FORCE, the old leader reaches a fenced follower before "
                 "the new leader does",
        .machines = 5, .shards = 1, .faults_ms = 40000,
        .traits = PLAN_LOSSY | PLAN_ANY_POLICY | PLAN_LONG_LOGS,
        .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_FORCE_FAILOVER, 1, 3, 9000, 15000, OUTAGE_SWITCH_SIDES, OUTAGE_AT_NEW_EPOCH},
            {FAULT_KILL, 0, 2, 50, 3000, 0, 0}, {FAULT_POWER_LOSS, 0, 1, 50, 3000, 0, 0},
            {FAULT_PAUSE, 0, 2, 200, 5000, 0, 0}, {FAULT_FAILOVER, 0, 1, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_elections, MARK_epochs, MARK_forced_failovers,
                  MARK_triggered_faults, MARK_rollbacks},
        .n_marks = 6,
        .policies = {"MODE raft READ lease", "MODE primary ACK 1 READ lease",
                     "MODE primary ACK 1 FAILOVER manual READ lease"},
    },
    {
        .name = "recover",
        .about = "two of three machines are lost and the third is recovered; new "
                 "machines join, and old ones return",
        .machines = 5, .shards = 2, .faults_ms = 40000, .traits = PLAN_LOSSY | PLAN_DISASTER,
        .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_DISASTER, 1, 1, 5000, 8000, 0, 2}, {FAULT_KILL, 0, 3, 50, 800, 0, 0},
            {FAULT_PARTITION, 2, 8, 200, 3000, 0, 0}, {FAULT_PAUSE, 0, 3, 200, 3000, 0, 0},
            {FAULT_POWER_LOSS, 0, 2, 50, 1000, 0, 0}, {FAULT_FAILOVER, 0, 2, 0, 0, 0, 0},
        },
        .marks = {MARK_ops_completed, MARK_survivors_recovered, MARK_recoveries_interrupted,
                  MARK_excluded_member_exits, MARK_epochs, MARK_joins, MARK_acked_writes_lost},
        .n_marks = 7,
    },
    {
        .name = "recover-keyspaces",
        .about = "two of three machines are lost while keyspaces are created and dropped",
        .machines = 5, .shards = 2, .faults_ms = 15000, .is_long = true,
        .traits = PLAN_LOSSY | PLAN_DISASTER | PLAN_KEYSPACES,
        .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_DISASTER, 1, 1, 5000, 8000, 0, 2}, {FAULT_KILL, 0, 3, 50, 800, 0, 0},
            {FAULT_PARTITION, 2, 8, 200, 3000, 0, 0}, {FAULT_PAUSE, 0, 3, 200, 3000, 0, 0},
            {FAULT_POWER_LOSS, 0, 2, 50, 1000, 0, 0}, {FAULT_FAILOVER, 0, 2, 0, 0, 0, 0},
        },
        .marks = {MARK_survivors_recovered}, .n_marks = 1,
    },
};
/* clang-format on */
const struct plan_table primary_plans = PLAN_TABLE(plans);
