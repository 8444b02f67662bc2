/* SPDX-License-Identifier: Apache-2.0 */
/* The plans that test busy servers, slow clients and the memory limit. plan.h
 * describes the fields. */
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

/* With this budget, the long scripts of heavy_commands.c are never suspended. */
enum { UNINTERRUPTED_WORK = 1 << 20 };

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "heavy",
        .about = "commands keep the servers of a healthy cluster busy for seconds",
        .no_feed_reader = "the simulator's tiny chunks make a snapshot take minutes",
        .machines = 4, .shards = 1, .faults_ms = 20000, .workload = &workload_heavy_commands,
        .work_us = 4000, .multi_work_max = UNINTERRUPTED_WORK,
        .traits = PLAN_ANY_POLICY | PLAN_LEASE,
        .net_min_us = 100, .net_max_us = 3000, .sync_min_us = 100, .sync_max_us = 5000,
        .marks = {MARK_busy_notices, MARK_apply_steps},
        .n_marks = 2,
        .policies = {"MODE raft", "MODE raft READ lease", "MODE raft READ any",
                     "MODE primary ACK async READ any", "MODE primary ACK all READ any"},
    },
    {
        .name = "heavy-multi",
        .about = "heavy MODE multi commands and their backlog, beside Raft shards",
        .machines = 3, .shards = 1, .faults_ms = 15000, .workload = &workload_heavy_commands,
        .work_us = 4000, .multi_work_max = 50, .traits = PLAN_LEASE,
        .net_min_us = 100, .net_max_us = 3000, .sync_min_us = 100, .sync_max_us = 5000,
        .marks = {MARK_busy_notices},
        .n_marks = 1,
        .policies = {"MODE multi CONFLICT crdt"},
    },
    {
        .name = "heavy-hangs",
        .about = "busy servers are paused, or stay busy beyond busy-timeout",
        .no_feed_reader = "the simulator's tiny chunks make a snapshot take minutes",
        .machines = 3, .shards = 1, .faults_ms = 30000, .workload = &workload_heavy_commands,
        .work_us = 4000, .multi_work_max = UNINTERRUPTED_WORK, .endless_commands = true,
        .traits = PLAN_LEASE,
        .net_min_us = 100, .net_max_us = 3000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {{FAULT_PAUSE, 0, 2, 3000, 7000, 1, 1}},
        .marks = {MARK_busy_notices, MARK_hung_server_checks},
        .n_marks = 2,
        .policies = {"MODE raft READ any"},
    },
    {
        .name = "heavy-crashes",
        .about = "servers are killed and partitioned while they apply large entries",
        .no_feed_reader = "the simulator's tiny chunks make a snapshot take minutes",
        .machines = 3, .shards = 1, .faults_ms = 20000, .workload = &workload_heavy_commands,
        .work_us = 4000, .traits = PLAN_LEASE | PLAN_SHORT_LOGS,
        .net_min_us = 100, .net_max_us = 3000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 2, 5, 50, 1500, 0, 0}, {FAULT_PARTITION, 0, 2, 500, 4000, 0, 0},
            {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0}, {FAULT_DISCONNECT, 0, 2, 0, 0, 0, 0},
        },
        .marks = {MARK_busy_notices, MARK_apply_steps, MARK_kills},
        .n_marks = 3,
        .policies = {"MODE raft READ any"},
    },
    {
        .name = "slow-readers",
        .about = "clients that read large replies late, with little memory for client "
                 "buffers: kills and broken connections",
        .machines = 4, .shards = 1, .faults_ms = 4000, .workload = &workload_slow_readers,
        .client_memory_bytes = 128 << 10,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {{FAULT_KILL, 0, 1, 50, 1000, 0, 0}, {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0}},
        .marks = {MARK_reply_memory_waits, MARK_replies_deferred, MARK_clients_evicted},
        .n_marks = 3,
    },
    {
        .name = "refusals",
        .about = "transactions and scripts exceed the limits on replies, or wait for client "
                 "buffers: kills and broken connections",
        .machines = 4, .shards = 2, .faults_ms = 3000, .workload = &workload_refusals,
        .traits = PLAN_ANY_POLICY, .memory_bytes = 32 << 20, .client_memory_bytes = 512 << 10,
        .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {{FAULT_KILL, 0, 1, 50, 1000, 0, 0}, {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0}},
        .marks = {MARK_limit_refusals, MARK_reply_memory_waits, MARK_replies_deferred},
        .n_marks = 3,
        .policies = {"MODE raft", "MODE primary ACK async", "MODE multi", "MODE paxos"},
    },
    {
        .name = "open-raft",
        .about = "open-loop clients of a healthy MODE raft keyspace",
        .machines = 4, .shards = 1, .faults_ms = 2000, .workload = &workload_open_loop,
        .traits = PLAN_ANY_POLICY,
        .net_min_us = 20000, .net_max_us = 20000, .sync_min_us = 100, .sync_max_us = 3000,
        .marks = {MARK_pipelined_replies},
        .n_marks = 1,
        .policies = {"MODE raft", "MODE raft READ lease", "MODE raft READ any"},
    },
    {
        .name = "open-primary",
        .about = "open-loop clients of a healthy MODE primary keyspace",
        .machines = 4, .shards = 1, .faults_ms = 2000, .workload = &workload_open_loop,
        .traits = PLAN_ANY_POLICY,
        .net_min_us = 20000, .net_max_us = 20000, .sync_min_us = 100, .sync_max_us = 3000,
        .marks = {MARK_pipelined_replies},
        .n_marks = 1,
        .policies = {"MODE primary ACK async", "MODE primary ACK 1", "MODE primary ACK all",
                     "MODE primary ACK async DURABILITY memory READ any"},
    },
    {
        .name = "open-multi",
        .about = "open-loop clients of a healthy MODE multi keyspace",
        .machines = 4, .shards = 1, .faults_ms = 2000, .workload = &workload_open_loop,
        .traits = PLAN_ANY_POLICY,
        .net_min_us = 20000, .net_max_us = 20000, .sync_min_us = 100, .sync_max_us = 3000,
        .marks = {MARK_pipelined_replies},
        .n_marks = 1,
        .policies = {"MODE multi", "MODE multi DURABILITY memory"},
    },
    {
        .name = "open-paxos",
        .about = "open-loop clients of a healthy MODE paxos keyspace",
        .machines = 4, .shards = 1, .faults_ms = 2000, .workload = &workload_open_loop,
        .net_min_us = 20000, .net_max_us = 20000, .sync_min_us = 100, .sync_max_us = 3000,
        .marks = {MARK_pipelined_replies},
        .n_marks = 1,
        .policies = {"MODE paxos"},
    },
    {
        .name = "open-faults",
        .about = "open-loop clients while servers are killed, paused and partitioned",
        .machines = 4, .shards = 1, .faults_ms = 6000, .workload = &workload_open_loop,
        .traits = PLAN_ANY_POLICY,
        .net_min_us = 500, .net_max_us = 10000, .sync_min_us = 100, .sync_max_us = 3000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 1500, 0, 0}, {FAULT_PAUSE, 0, 2, 100, 1500, 0, 0},
            {FAULT_PARTITION, 0, 2, 200, 2000, 0, 0}, {FAULT_DISCONNECT, 0, 2, 0, 0, 0, 0},
        },
        .marks = {MARK_pipelined_replies, MARK_requests_unknown, MARK_kills},
        .n_marks = 3,
        .policies = {"MODE raft", "MODE paxos"},
    },
    {
        .name = "low-memory",
        .about = "clients write large values faster than slow disks store them, with "
                 "little memory",
        .machines = 4, .shards = 2, .faults_ms = 3000, .workload = &workload_fast_writers,
        .traits = PLAN_ANY_POLICY, .memory_bytes = 8 << 20,
        .net_min_us = 100, .net_max_us = 1000, .sync_min_us = 2000, .sync_max_us = 30000,
        .faults = {{FAULT_DISK_SLOW, 1, 3, 300, 2000, 2, 8}},
        .marks = {MARK_memory_pressure},
        .n_marks = 1,
        .policies = {"MODE raft", "MODE primary ACK async", "MODE multi", "MODE paxos",
                     "MODE primary ACK all DURABILITY memory"},
    },
};
/* clang-format on */
const struct plan_table load_plans = PLAN_TABLE(plans);
