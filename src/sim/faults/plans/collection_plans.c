/* SPDX-License-Identifier: Apache-2.0 */
/* The plans that test collections, long strings, scripts, queues and streams. plan.h
 * describes the fields. */
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "trees",
        .about = "collections and scripts: kills, power cuts, cut links and snapshots",
        .machines = 3, .shards = 1, .faults_ms = 15000, .collection_clients = true,
        .traits = PLAN_SHORT_LOGS | PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 3000, 0, 0}, {FAULT_POWER_LOSS, 0, 3, 50, 2000, 0, 0},
            {FAULT_PARTITION, 1, 3, 500, 3000, 0, 0},
            {FAULT_KILL_AFTER_SNAPSHOT, 0, 2, 50, 500, 0, 0}, {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_collection_txns, MARK_scripts_aborted, MARK_script_step_limits,
                  MARK_scripts_failed, MARK_out_of_line_values, MARK_pages_dead, MARK_snapshots},
        .n_marks = 7,
        .policies = {"MODE raft", "MODE primary ACK 1 READ any", "MODE raft SHARDS 4"},
    },
    {
        .name = "trees-steps",
        .about = "collections with so small a budget that most requests and scripts are suspended "
                 "and some are cancelled, during kills, partitions and failovers",
        .machines = 3, .shards = 1, .faults_ms = 12000, .collection_clients = true,
        .traits = PLAN_SHORT_LOGS | PLAN_CHECKPOINTS | PLAN_ANY_POLICY,
        .multi_work_max = 2, .work_us = 200, .cancels_requests = true,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 3000, 0, 0}, {FAULT_PARTITION, 1, 3, 500, 3000, 0, 0},
            {FAULT_FAILOVER, 2, 6, 0, 0, 0, 0}, {FAULT_DISCONNECT, 4, 12, 0, 0, 0, 0},
        },
        .marks = {MARK_collection_txns, MARK_multi_step_requests, MARK_elections,
                  MARK_scripts_cancelled},
        .n_marks = 4,
        .policies = {"MODE raft", "MODE primary ACK 1 READ any", "MODE raft SHARDS 4"},
    },
    {
        .name = "trees-effects",
        .about = "collections with so small a budget that followers suspend single effects, during "
                 "kills, failovers, checkpoints and snapshots",
        .machines = 3, .shards = 1, .faults_ms = 12000, .collection_clients = true,
        .traits = PLAN_SHORT_LOGS | PLAN_CHECKPOINTS | PLAN_ANY_POLICY,
        .multi_work_max = 2, .apply_work_max = 4,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 3000, 0, 0}, {FAULT_PARTITION, 1, 3, 500, 3000, 0, 0},
            {FAULT_FAILOVER, 2, 6, 0, 0, 0, 0},
        },
        .marks = {MARK_suspended_effects, MARK_elections, MARK_snapshots},
        .n_marks = 3,
        .policies = {"MODE raft", "MODE primary ACK 1 READ any", "MODE raft SHARDS 4"},
    },
    {
        .name = "trees-long",
        .about = "fields and members of more than 64 KB: kills, power cuts, cut links and "
                 "snapshots",
        .machines = 3, .shards = 1, .faults_ms = 6000, .collection_clients = true,
        .long_names = true,
        .traits = PLAN_SHORT_LOGS | PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 2000, 0, 0}, {FAULT_POWER_LOSS, 0, 2, 50, 2000, 0, 0},
            {FAULT_PARTITION, 1, 2, 500, 2000, 0, 0},
        },
        .marks = {MARK_collection_txns, MARK_pages_dead, MARK_snapshots},
        .n_marks = 3,
        .policies = {"MODE raft", "MODE primary ACK 1 READ any", "MODE raft SHARDS 4"},
    },
    {
        .name = "trees-halves",
        .about = "collections and scripts: kills and power cuts while a checkpoint is "
                 "half written",
        .machines = 3, .shards = 1, .faults_ms = 15000, .collection_clients = true,
        .traits = PLAN_CHECKPOINTS | PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 3000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL_IN_CHECKPOINT, 8, 16, 20, 500, 0, 1},
            {FAULT_POWER_LOSS_ALL, 0, 1, 0, 0, 0, 0},
        },
        .marks = {MARK_collection_txns, MARK_partial_checkpoints, MARK_power_cuts},
        .n_marks = 3,
        .policies = {"MODE raft", "MODE primary ACK 1", "MODE raft SHARDS 2"},
    },
    {
        .name = "trees-async",
        .about = "collections with ACK async: partitioned leaders continue, and "
                 "followers show writes that are later rolled back",
        .machines = 3, .shards = 1, .faults_ms = 15000, .collection_clients = true,
        .traits = PLAN_LOSSY,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {{FAULT_PARTITION, 3, 8, 1500, 4000, 0, 0}, {FAULT_KILL, 0, 3, 50, 2000, 0, 0}},
        .marks = {MARK_collection_txns, MARK_rollbacks, MARK_uncommitted_reads},
        .n_marks = 3,
        .policies = {"MODE primary ACK async READ any"},
    },
    {
        .name = "scripts",
        .about = "scripts with one log entry per message and dropped frames, so that a "
                 "replica has one entry without the next",
        .machines = 3, .shards = 1, .faults_ms = 15000, .collection_clients = true,
        .traits = PLAN_SINGLE_ENTRIES | PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_LOSSY_NETWORK, 3, 5, 3000, 8000, 0, 0}, {FAULT_KILL, 1, 4, 50, 1000, 0, 0},
        },
        .marks = {MARK_collection_txns, MARK_script_step_limits, MARK_scripts_failed,
                  MARK_frames_dropped},
        .n_marks = 4,
        .policies = {"MODE raft READ any", "MODE primary ACK 1 READ any"},
    },
    {
        .name = "chunks",
        .about = "partial writes to long strings: kills (also during checkpoints), "
                 "power cuts, cut links and snapshots",
        .machines = 3, .shards = 1, .faults_ms = 15000, .collection_clients = true,
        .long_strings = true,
        .traits = PLAN_SHORT_LOGS | PLAN_CHECKPOINTS | PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 3000, 0, 0}, {FAULT_POWER_LOSS, 0, 3, 50, 2000, 0, 0},
            {FAULT_PARTITION, 1, 3, 500, 3000, 0, 0},
            {FAULT_KILL_AFTER_SNAPSHOT, 0, 2, 50, 500, 0, 0},
            {FAULT_KILL_IN_CHECKPOINT, 0, 3, 20, 500, 0, 1}, {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_collection_txns, MARK_chunked_strings, MARK_scripts_aborted, MARK_pages_dead,
                  MARK_snapshots, MARK_partial_checkpoints},
        .n_marks = 6,
        .policies = {"MODE raft", "MODE primary ACK 1 READ any", "MODE raft SHARDS 4"},
    },
    {
        .name = "hash-order",
        .about = "small hashes keep their insertion order through kills, power cuts, "
                 "partitions and snapshots",
        .machines = 3, .shards = 1, .faults_ms = 10000, .collection_clients = true,
        .small_hashes = true,
        .traits = PLAN_SHORT_LOGS | PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 3000, 0, 0}, {FAULT_POWER_LOSS, 0, 3, 50, 2000, 0, 0},
            {FAULT_PARTITION, 1, 3, 500, 3000, 0, 0},
            {FAULT_KILL_AFTER_SNAPSHOT, 0, 2, 50, 500, 0, 0},
        },
        .marks = {MARK_collection_txns, MARK_snapshots},
        .n_marks = 2,
        .policies = {"MODE raft", "MODE primary ACK 1 READ any", "MODE raft SHARDS 4"},
    },
    {
        .name = "queues",
        .about = "job queues without faults: blocked clients get jobs, time out and "
                 "disconnect",
        .machines = 3, .shards = 1, .faults_ms = 15000, .queue_clients = true,
        .net_min_us = 100, .net_max_us = 3000, .sync_min_us = 100, .sync_max_us = 3000,
        .marks = {MARK_jobs_popped, MARK_jobs_moved, MARK_xread_entries},
        .n_marks = 3,
    },
    {
        .name = "queues-lost",
        .about = "job queues, with one server that has no replica: kills, pauses and "
                 "partitions",
        .machines = 4, .shards = 1, .faults_ms = 25000, .queue_clients = true,
        .net_min_us = 100, .net_max_us = 3000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_KILL, 0, 3, 50, 3000, 0, 0}, {FAULT_PAUSE, 0, 3, 500, 6000, 1, 1},
            {FAULT_PARTITION_ONEWAY, 1, 4, 500, 7000, 0, 0},
            {FAULT_PARTITION, 0, 3, 500, 7000, 0, 0}, {FAULT_DISCONNECT, 0, 2, 0, 0, 0, 0},
            {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_jobs_popped, MARK_kills, MARK_elections},
        .n_marks = 3,
    },
    {
        .name = "queues-steps",
        .about = "job queues with so small a budget that a pop handles one key in each step, "
                 "during kills and failovers",
        .machines = 3, .shards = 1, .faults_ms = 10000, .queue_clients = true,
        .multi_work_max = 2,
        .net_min_us = 100, .net_max_us = 3000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_KILL, 0, 2, 50, 3000, 0, 0}, {FAULT_DISCONNECT, 0, 2, 0, 0, 0, 0},
            {FAULT_FAILOVER, 1, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_jobs_popped, MARK_elections},
        .n_marks = 2,
    },
    {
        .name = "queues-cut",
        .about = "job queues with delayed replies between servers: clients stay "
                 "connected, so only UNCERTAIN can explain a lost job",
        .machines = 3, .shards = 1, .faults_ms = 30000, .queue_clients = true,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 1000, .sync_max_us = 8000,
        .faults = {
            {FAULT_PARTITION_ONEWAY, 2, 5, 1500, 4000, 0, 0}, {FAULT_PAUSE, 3, 5, 2500, 4000, 1, 1},
        },
        .marks = {MARK_jobs_popped, MARK_elections},
        .n_marks = 2,
    },
    {
        .name = "streams",
        .about = "consumer groups on a stream: kills, power cuts, cut links and "
                 "snapshots",
        .machines = 3, .shards = 1, .faults_ms = 15000, .workload = &workload_streams,
        .traits = PLAN_SHORT_LOGS | PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 3000, 0, 0}, {FAULT_POWER_LOSS, 0, 3, 50, 2000, 0, 0},
            {FAULT_PARTITION, 1, 3, 500, 3000, 0, 0},
            {FAULT_KILL_AFTER_SNAPSHOT, 0, 2, 50, 500, 0, 0}, {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0},
            {FAULT_POWER_LOSS_ALL, 0, 1, 0, 0, 0, 0},
        },
        .marks = {MARK_group_deliveries, MARK_requests_unknown, MARK_power_cuts, MARK_snapshots},
        .n_marks = 4,
        .policies = {"MODE raft", "MODE primary ACK 1 READ lease"},
    },
    {
        .name = "streams-cut",
        .about = "consumer groups whose clients stay connected, one to a server without "
                 "a replica: pauses, cut links and leadership transfers",
        .machines = 4, .shards = 1, .faults_ms = 20000, .workload = &workload_streams,
        .traits = PLAN_ANY_POLICY,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 1000, .sync_max_us = 8000,
        .faults = {
            {FAULT_PARTITION_ONEWAY, 5, 9, 1500, 4000, 0, 0}, {FAULT_PAUSE, 3, 5, 2500, 4000, 1, 1},
            {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_group_deliveries, MARK_unknown_deliveries, MARK_elections},
        .n_marks = 3,
        .policies = {"MODE raft", "MODE primary ACK 1 READ lease"},
    },
    {
        .name = "functions",
        .about = "a function library is replaced and called, with few faults, so that "
                 "all servers are often reachable",
        .machines = 3, .shards = 1, .faults_ms = 20000, .workload = &workload_functions,
        .traits = PLAN_SHORT_LOGS,
        .net_min_us = 100, .net_max_us = 8000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 0, 2, 50, 1000, 0, 0}, {FAULT_POWER_LOSS, 0, 1, 50, 1000, 0, 0},
            {FAULT_PARTITION, 0, 1, 500, 3000, 0, 0}, {FAULT_POWER_LOSS_ALL, 0, 1, 50, 500, 0, 0},
        },
        .marks = {MARK_function_calls, MARK_kills, MARK_power_cuts},
        .n_marks = 3,
    },
};
/* clang-format on */
const struct plan_table collection_plans = PLAN_TABLE(plans);
