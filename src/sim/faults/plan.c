/* SPDX-License-Identifier: Apache-2.0 */
/* The main table of plans. plan.h describes the fields. Each row of `faults` is {kind,
 * minimum count, maximum count, minimum duration in ms, maximum duration in ms, minimum
 * n, maximum n}. */
#include "sim/faults/plan.h"

#include "sim/workloads/workload.h"

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "alone",
        .about = "one server: kills, power cuts, a slow disk",
        .machines = 1, .shards = 1, .faults_ms = 20000, .traits = PLAN_TRANSACTIONS,
        .net_us_low = 50, .net_us_high = 500, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_KILL, 1, 5, 50, 2000, 0, 0}, {FAULT_POWER, 2, 8, 100, 3000, 0, 0},
            {FAULT_DISK_SLOW, 0, 2, 500, 3000, 5, 50}, {FAULT_BREAK, 0, 3, 0, 0, 0, 0},
            {FAULT_STOP, 0, 2, 100, 1000, 0, 0}, {FAULT_SYNC_ERROR, 0, 1, 100, 1000, 0, 0},
        },
        .marks = {MARK_answered, MARK_power_cuts, MARK_writes_lost, MARK_writes_torn,
                  MARK_sync_errors, MARK_checkpoints, MARK_transactions},
        .n_marks = 7,
    },
    {
        .name = "recycled",
        .about = "one server with small, quickly reused WAL files: frequent kills and "
                 "power cuts",
        .machines = 1, .shards = 1, .faults_ms = 30000,
        .net_us_low = 50, .net_us_high = 500, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {{FAULT_KILL, 10, 30, 20, 300, 0, 0}, {FAULT_POWER, 20, 50, 20, 300, 0, 0}},
        .marks = {MARK_answered, MARK_power_cuts, MARK_kills, MARK_leftovers, MARK_torn_tails},
        .n_marks = 5,
        .segment_bytes = 4096,
    },
    {
        .name = "network",
        .about = "three servers: cut, slow and broken links; dropped, duplicated and "
                 "reordered frames",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .net_us_low = 100, .net_us_high = 20000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_CUT, 2, 8, 200, 5000, 0, 0}, {FAULT_CUT_BOTH, 2, 8, 200, 5000, 0, 0},
            {FAULT_BREAK, 1, 8, 0, 0, 0, 0}, {FAULT_SLOW_LINKS, 0, 4, 500, 5000, 3, 60},
            {FAULT_FRAMES, 0, 4, 1000, 8000, 0, 0}, {FAULT_CUT_CLIENTS, 0, 3, 200, 3000, 0, 0},
        },
        .marks = {MARK_answered, MARK_unknown, MARK_elections, MARK_links_cut,
                  MARK_streams_broken, MARK_frames_dropped, MARK_frames_doubled,
                  MARK_frames_late},
        .n_marks = 8,
    },
    {
        .name = "crashes",
        .about = "three servers: kills, pauses, clean stops and cut links",
        .machines = 3, .shards = 1, .faults_ms = 25000, .traits = PLAN_TRANSACTIONS,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 4, 14, 50, 4000, 0, 0}, {FAULT_PAUSE, 0, 4, 200, 6000, 0, 0},
            {FAULT_STOP, 0, 3, 100, 2000, 0, 0}, {FAULT_CUT, 0, 3, 200, 3000, 0, 0},
            {FAULT_BREAK, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_unknown, MARK_kills, MARK_pauses, MARK_stops,
                  MARK_transactions},
        .n_marks = 6,
    },
    {
        .name = "halves",
        .about = "kills and power cuts while a checkpoint is half written",
        .machines = 3, .shards = 1, .faults_ms = 30000,
        .traits = PLAN_HALVES | PLAN_TRANSACTIONS | PLAN_DEADLINES,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL_HALVED, 8, 20, 50, 3000, 0, 1}, {FAULT_CUT, 0, 4, 200, 3000, 0, 0},
            {FAULT_POWER_ALL, 0, 2, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_moments, MARK_kills, MARK_power_cuts, MARK_halves},
        .n_marks = 5,
    },
    {
        .name = "trees",
        .about = "collections and scripts: kills, power cuts, cut links and snapshots",
        .machines = 3, .shards = 1, .faults_ms = 15000, .collection_clients = true,
        .traits = PLAN_SNAPSHOTS | PLAN_ANY_POLICY,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 3000, 0, 0}, {FAULT_POWER, 0, 3, 50, 2000, 0, 0},
            {FAULT_CUT_BOTH, 1, 3, 500, 3000, 0, 0}, {FAULT_KILL_INSTALLED, 0, 2, 50, 500, 0, 0},
            {FAULT_BREAK, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_collected, MARK_stopped, MARK_spent, MARK_failed, MARK_values_apart,
                  MARK_pages_dead, MARK_snapshots},
        .n_marks = 7,
        .policies = {"MODE raft", "MODE primary ACK 1 READ any", "MODE raft SHARDS 4"},
    },
    {
        .name = "trees-halves",
        .about = "collections and scripts: kills and power cuts while a checkpoint is "
                 "half written",
        .machines = 3, .shards = 1, .faults_ms = 15000, .collection_clients = true,
        .traits = PLAN_HALVES | PLAN_ANY_POLICY,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {{FAULT_KILL_HALVED, 8, 16, 20, 500, 0, 1}, {FAULT_POWER_ALL, 0, 1, 0, 0, 0, 0}},
        .marks = {MARK_collected, MARK_halves, MARK_power_cuts},
        .n_marks = 3,
        .policies = {"MODE raft", "MODE primary ACK 1", "MODE raft SHARDS 2"},
    },
    {
        .name = "trees-async",
        .about = "collections with ACK async: partitioned leaders continue, and "
                 "followers show writes that are later rolled back",
        .machines = 3, .shards = 1, .faults_ms = 15000, .collection_clients = true, .traits = PLAN_LOSSY,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {{FAULT_CUT_BOTH, 3, 8, 1500, 4000, 0, 0}, {FAULT_KILL, 0, 3, 50, 2000, 0, 0}},
        .marks = {MARK_collected, MARK_discarded, MARK_ahead},
        .n_marks = 3,
        .policies = {"MODE primary ACK async READ any"},
    },
    {
        .name = "scripts",
        .about = "scripts with one log entry per message and dropped frames, so that a "
                 "replica has one entry without the next",
        .machines = 3, .shards = 1, .faults_ms = 15000, .collection_clients = true,
        .traits = PLAN_SINGLE_ENTRIES | PLAN_ANY_POLICY,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {{FAULT_FRAMES, 3, 5, 3000, 8000, 0, 0}, {FAULT_KILL, 1, 4, 50, 1000, 0, 0}},
        .marks = {MARK_collected, MARK_spent, MARK_failed, MARK_frames_dropped},
        .n_marks = 4,
        .policies = {"MODE raft READ any", "MODE primary ACK 1 READ any"},
    },
    {
        .name = "chunks",
        .about = "partial writes to long strings: kills (also during checkpoints), "
                 "power cuts, cut links and snapshots",
        .machines = 3, .shards = 1, .faults_ms = 15000, .collection_clients = true, .long_strings = true,
        .traits = PLAN_SNAPSHOTS | PLAN_HALVES | PLAN_ANY_POLICY,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 3000, 0, 0}, {FAULT_POWER, 0, 3, 50, 2000, 0, 0},
            {FAULT_CUT_BOTH, 1, 3, 500, 3000, 0, 0}, {FAULT_KILL_INSTALLED, 0, 2, 50, 500, 0, 0},
            {FAULT_KILL_HALVED, 0, 3, 20, 500, 0, 1}, {FAULT_BREAK, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_collected, MARK_chunked, MARK_stopped, MARK_pages_dead, MARK_snapshots,
                  MARK_halves},
        .n_marks = 6,
        .policies = {"MODE raft", "MODE primary ACK 1 READ any", "MODE raft SHARDS 4"},
    },
    {
        .name = "hash-order",
        .about = "small hashes keep their insertion order through kills, power cuts, "
                 "partitions and snapshots",
        .machines = 3, .shards = 1, .faults_ms = 10000, .collection_clients = true, .small_hashes = true,
        .traits = PLAN_SNAPSHOTS | PLAN_ANY_POLICY,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 3000, 0, 0}, {FAULT_POWER, 0, 3, 50, 2000, 0, 0},
            {FAULT_CUT_BOTH, 1, 3, 500, 3000, 0, 0}, {FAULT_KILL_INSTALLED, 0, 2, 50, 500, 0, 0},
        },
        .marks = {MARK_collected, MARK_snapshots},
        .n_marks = 2,
        .policies = {"MODE raft", "MODE primary ACK 1 READ any", "MODE raft SHARDS 4"},
    },
    {
        .name = "pauses",
        .about = "leaders are paused and resume with requests queued",
        .machines = 3, .shards = 1, .faults_ms = 30000,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_PAUSE, 3, 7, 3000, 7500, 1, 1}, {FAULT_CUT_BOTH, 0, 2, 1000, 4000, 0, 0},
            {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_pauses, MARK_elections, MARK_answered},
        .n_marks = 3,
    },
    {
        .name = "paxos",
        .about = "MODE paxos on three servers: kills, power cuts, pauses and partitions",
        .machines = 3, .shards = 1, .faults_ms = 25000, .traits = PLAN_TRANSACTIONS | PLAN_BACKUPS,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 2, 10, 50, 4000, 0, 0}, {FAULT_PAUSE, 0, 4, 200, 6000, 0, 0},
            {FAULT_POWER, 0, 5, 50, 3000, 0, 0}, {FAULT_CUT, 0, 4, 200, 3000, 0, 0},
            {FAULT_CUT_BOTH, 0, 4, 200, 5000, 0, 0}, {FAULT_BREAK, 0, 4, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_unknown, MARK_kills, MARK_pauses, MARK_links_cut},
        .n_marks = 5,
        .policies = {"MODE paxos"},
    },
    {
        .name = "paxos-retries",
        .about = "MODE paxos: requests retried with the same id, TTLs, and arbitrary "
                 "clock errors",
        .machines = 3, .shards = 1, .faults_ms = 35000,
        .traits = PLAN_SESSIONS | PLAN_DEADLINES | PLAN_WILD_CLOCKS,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 3, 9, 50, 3000, 0, 0}, {FAULT_CUT_BOTH, 2, 6, 300, 4000, 0, 0},
            {FAULT_CUT, 1, 4, 200, 3000, 0, 0}, {FAULT_BREAK, 1, 6, 0, 0, 0, 0},
            {FAULT_POWER, 0, 3, 100, 3000, 0, 0}, {FAULT_PAUSE, 0, 2, 200, 3000, 0, 0},
            {FAULT_CLOCK_RATE, 0, 8, 500, 10000, -500000, 1000000},
            {FAULT_WALL_JUMP, 0, 5, 0, 0, -3600000, 3600000},
        },
        .marks = {MARK_repeats, MARK_once, MARK_forgotten, MARK_answered},
        .n_marks = 4,
        .policies = {"MODE paxos"},
    },
    {
        .name = "paxos-keyless",
        .about = "keys are listed, counted and flushed at servers that have missed "
                 "writes or are partitioned",
        .machines = 4, .shards = 1, .faults_ms = 15000, .workload = &workload_key_lists,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 15, 30, 20, 300, 0, 0}, {FAULT_POWER, 0, 3, 50, 2000, 0, 0},
            {FAULT_CUT, 8, 16, 200, 1000, 0, 0}, {FAULT_CUT_BOTH, 2, 5, 200, 2000, 0, 0},
            {FAULT_BREAK, 2, 8, 0, 0, 0, 0}, {FAULT_PAUSE, 0, 2, 200, 2000, 0, 0},
        },
        .marks = {MARK_listed, MARK_open, MARK_kills, MARK_links_cut},
        .n_marks = 4,
    },
    {
        .name = "paxos-trees",
        .about = "collections and scripts in MODE paxos: kills, power cuts, partitions "
                 "and lost disks",
        .machines = 4, .shards = 1, .faults_ms = 8000, .collection_clients = true,
        .traits = PLAN_HALVES,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 2, 5, 50, 1500, 0, 0}, {FAULT_POWER, 0, 2, 50, 1500, 0, 0},
            {FAULT_CUT_BOTH, 1, 3, 300, 2000, 0, 0}, {FAULT_BREAK, 0, 3, 0, 0, 0, 0},
            {FAULT_KILL_HALVED, 0, 2, 20, 500, 0, 1}, {FAULT_LOST, 0, 1, 50, 1000, 0, 0},
        },
        .marks = {MARK_collected, MARK_stopped, MARK_values_apart, MARK_pages_dead},
        .n_marks = 4,
        .policies = {"MODE paxos"},
    },
    {
        .name = "paxos-queues",
        .about = "job queues in MODE paxos: kills, pauses and partitions",
        .machines = 4, .shards = 1, .faults_ms = 10000, .queue_clients = true,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_KILL, 1, 4, 50, 1500, 0, 0}, {FAULT_PAUSE, 0, 2, 200, 2000, 0, 0},
            {FAULT_CUT_BOTH, 0, 3, 300, 2000, 0, 0}, {FAULT_BREAK, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_jobs_got, MARK_jobs_moved, MARK_kills},
        .n_marks = 3,
        .policies = {"MODE paxos"},
    },
    {
        .name = "paxos-kills",
        .about = "MODE paxos: one of three servers is killed repeatedly, and clients of "
                 "the others must not wait",
        .machines = 3, .shards = 1, .faults_ms = 30000,
        .traits = PLAN_TRANSACTIONS,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {{FAULT_KILL, 15, 40, 50, 1000, 1, 1}},
        .marks = {MARK_answered, MARK_kills},
        .n_marks = 2,
        .policies = {"MODE paxos"},
        .reply_ms = 250,
    },
    {
        .name = "paxos-joins",
        .about = "MODE paxos: the cluster grows from one server to five, with three "
                 "replicas",
        .machines = 5, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_START_ALONE | PLAN_TRANSACTIONS,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_START, 4, 4, 0, 0, 0, 0}, {FAULT_KILL, 0, 4, 50, 2000, 0, 0},
            {FAULT_CUT, 0, 3, 200, 4000, 0, 0}, {FAULT_POWER, 0, 2, 100, 2000, 0, 0},
        },
        .marks = {MARK_answered, MARK_joins},
        .n_marks = 2,
        .policies = {"MODE paxos"},
    },
    {
        .name = "paxos-members",
        .about = "MODE paxos: servers are drained, removed, replaced and killed",
        .machines = 5, .shards = 1, .faults_ms = 30000, .traits = PLAN_TRANSACTIONS,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_SERVER, 2, 7, 0, 0, META_COMMAND_DRAIN, META_COMMAND_ACTIVATE},
            {FAULT_SERVER, 0, 1, 0, 0, META_COMMAND_REMOVE, META_COMMAND_REPLACE},
            {FAULT_KILL, 0, 4, 50, 3000, 0, 0}, {FAULT_CUT_BOTH, 0, 3, 200, 4000, 0, 0},
        },
        .marks = {MARK_answered, MARK_kills},
        .n_marks = 2,
        .policies = {"MODE paxos"},
    },
    {
        .name = "paxos-lost",
        .about = "MODE paxos: disks are lost one after another",
        .machines = 4, .shards = 1, .faults_ms = 30000, .traits = PLAN_TRANSACTIONS,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_LOST, 1, 4, 50, 4000, 0, 0}, {FAULT_KILL, 0, 4, 50, 2000, 0, 0},
            {FAULT_CUT, 0, 3, 200, 2000, 0, 0},
        },
        .marks = {MARK_answered, MARK_renewed},
        .n_marks = 2,
        .policies = {"MODE paxos"},
    },
    {
        .name = "queues",
        .about = "job queues without faults: blocked clients get jobs, time out and "
                 "disconnect",
        .machines = 3, .shards = 1, .faults_ms = 15000, .queue_clients = true,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .marks = {MARK_jobs_got, MARK_jobs_moved, MARK_news_read},
        .n_marks = 3,
    },
    {
        .name = "queues-lost",
        .about = "job queues, with one server that has no replica: kills, pauses and "
                 "partitions",
        .machines = 4, .shards = 1, .faults_ms = 25000, .queue_clients = true,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_KILL, 0, 3, 50, 3000, 0, 0}, {FAULT_PAUSE, 0, 3, 500, 6000, 1, 1},
            {FAULT_CUT, 1, 4, 500, 7000, 0, 0}, {FAULT_CUT_BOTH, 0, 3, 500, 7000, 0, 0},
            {FAULT_BREAK, 0, 2, 0, 0, 0, 0}, {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_jobs_got, MARK_kills, MARK_elections},
        .n_marks = 3,
    },
    {
        .name = "queues-cut",
        .about = "job queues with delayed replies between servers: clients stay "
                 "connected, so only UNCERTAIN can explain a lost job",
        .machines = 3, .shards = 1, .faults_ms = 30000, .queue_clients = true,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 1000, .sync_us_high = 8000,
        .faults = {{FAULT_CUT, 2, 5, 1500, 4000, 0, 0}, {FAULT_PAUSE, 3, 5, 2500, 4000, 1, 1}},
        .marks = {MARK_jobs_got, MARK_elections},
        .n_marks = 2,
    },
    {
        .name = "streams",
        .about = "consumer groups on a stream: kills, power cuts, cut links and "
                 "snapshots",
        .machines = 3, .shards = 1, .faults_ms = 15000, .workload = &workload_streams,
        .traits = PLAN_SNAPSHOTS | PLAN_ANY_POLICY,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 3000, 0, 0}, {FAULT_POWER, 0, 3, 50, 2000, 0, 0},
            {FAULT_CUT_BOTH, 1, 3, 500, 3000, 0, 0}, {FAULT_KILL_INSTALLED, 0, 2, 50, 500, 0, 0},
            {FAULT_BREAK, 0, 3, 0, 0, 0, 0}, {FAULT_POWER_ALL, 0, 1, 0, 0, 0, 0},
        },
        .marks = {MARK_consumed, MARK_open, MARK_power_cuts, MARK_snapshots},
        .n_marks = 4,
        .policies = {"MODE raft", "MODE primary ACK 1 READ lease"},
    },
    {
        .name = "streams-cut",
        .about = "consumer groups whose clients stay connected, one to a server without "
                 "a replica: pauses, cut links and leadership transfers",
        .machines = 4, .shards = 1, .faults_ms = 20000, .workload = &workload_streams,
        .traits = PLAN_ANY_POLICY,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 1000, .sync_us_high = 8000,
        .faults = {
            {FAULT_CUT, 5, 9, 1500, 4000, 0, 0}, {FAULT_PAUSE, 3, 5, 2500, 4000, 1, 1},
            {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_consumed, MARK_unheard, MARK_elections},
        .n_marks = 3,
        .policies = {"MODE raft", "MODE primary ACK 1 READ lease"},
    },
    {
        .name = "functions",
        .about = "a function library is replaced and called, with few faults, so that "
                 "all servers are often reachable",
        .machines = 3, .shards = 1, .faults_ms = 20000, .workload = &workload_functions,
        .traits = PLAN_SNAPSHOTS,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 0, 2, 50, 1000, 0, 0}, {FAULT_POWER, 0, 1, 50, 1000, 0, 0},
            {FAULT_CUT_BOTH, 0, 1, 500, 3000, 0, 0}, {FAULT_POWER_ALL, 0, 1, 50, 500, 0, 0},
        },
        .marks = {MARK_called, MARK_kills, MARK_power_cuts},
        .n_marks = 3,
    },
    {
        .name = "users",
        .about = "a user is changed and deleted while clients log in: kills, power cuts, "
                 "stalled disks, cut links and snapshots",
        .machines = 3, .shards = 1, .faults_ms = 12000, .workload = &workload_users,
        .traits = PLAN_SNAPSHOTS,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 20000,
        .faults = {
            {FAULT_KILL, 0, 4, 50, 1000, 0, 0}, {FAULT_POWER, 0, 2, 50, 1000, 0, 0},
            {FAULT_CUT_BOTH, 0, 2, 500, 4000, 0, 0}, {FAULT_POWER_ALL, 0, 1, 50, 500, 0, 0},
            {FAULT_DISK_STALL, 0, 2, 100, 2000, 0, 0}, {FAULT_DISK_SLOW, 0, 3, 2000, 6000, 5, 15},
            {FAULT_LOST, 0, 1, 10, 1000, 0, 0},
        },
        .marks = {MARK_logins, MARK_denied, MARK_kills, MARK_power_cuts},
        .n_marks = 4,
    },
    {
        .name = "users-joins",
        .about = "one server with users grows to four, while servers are killed and cut off",
        .machines = 4, .shards = 1, .faults_ms = 8000, .workload = &workload_users,
        .traits = PLAN_START_ALONE | PLAN_SINGLE_ENTRIES,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_START, 3, 3, 0, 0, 0, 0}, {FAULT_KILL, 0, 3, 50, 1000, 0, 0},
            {FAULT_CUT, 0, 2, 200, 2000, 0, 0}, {FAULT_DISK_SLOW, 2, 4, 2000, 6000, 4, 12},
        },
        .marks = {MARK_logins, MARK_denied, MARK_joins},
        .n_marks = 3,
    },
    {
        .name = "databases",
        .about = "ten numbered databases with FLUSHDB and MOVE: kills, power cuts, cut "
                 "links and snapshots",
        .machines = 3, .shards = 1, .faults_ms = 15000, .workload = &workload_databases,
        .traits = PLAN_SNAPSHOTS,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 3000, 0, 0}, {FAULT_POWER, 0, 3, 50, 2000, 0, 0},
            {FAULT_CUT_BOTH, 1, 3, 500, 3000, 0, 0}, {FAULT_BREAK, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_moved, MARK_open, MARK_power_cuts, MARK_snapshots},
        .n_marks = 4,
    },
    {
        .name = "exec-steps",
        .about = "MULTI with DBSIZE, KEYS, FLUSHDB and INFO, and scripts that list keys: "
                 "kills, partitions and full disks",
        .machines = 3, .shards = 1, .faults_ms = 8000, .workload = &workload_exec_steps,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 1000, .sync_us_high = 8000,
        .faults = {
            {FAULT_KILL, 3, 6, 50, 1000, 0, 0}, {FAULT_CUT_BOTH, 1, 2, 500, 4000, 0, 0},
            {FAULT_CUT, 1, 3, 200, 2000, 0, 0}, {FAULT_BREAK, 10, 20, 0, 0, 0, 0},
            {FAULT_DISK_FULL, 2, 3, 1000, 3000, 0, 0},
        },
        .marks = {MARK_listed, MARK_lists_refused, MARK_skipped, MARK_watches_broken,
                  MARK_open, MARK_kills},
        .n_marks = 6,
    },
    {
        .name = "publish-order",
        .about = "subscribers read the writes that were pipelined before a message: "
                 "kills, cut links and slow links",
        .machines = 4, .shards = 1, .faults_ms = 6000, .workload = &workload_publish_order,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 1000, 0, 0}, {FAULT_CUT, 4, 8, 100, 1000, 0, 0},
            {FAULT_SLOW_LINKS, 0, 2, 500, 2000, 3, 20}, {FAULT_BREAK, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_heard, MARK_open, MARK_kills},
        .n_marks = 3,
    },
    {
        .name = "heavy",
        .about = "commands keep the servers of a healthy cluster busy for seconds",
        .machines = 4, .shards = 1, .faults_ms = 20000, .workload = &workload_heavy,
        .work_us = 4000, .traits = PLAN_ANY_POLICY | PLAN_LEASE,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 5000,
        .marks = {MARK_busy_notices, MARK_apply_steps},
        .n_marks = 2,
        .policies = {"MODE raft", "MODE raft READ lease", "MODE raft READ any",
                     "MODE primary ACK async READ any", "MODE primary ACK all READ any"},
    },
    {
        .name = "heavy-multi",
        .about = "heavy MODE multi commands and their backlog, beside Raft shards",
        .machines = 3, .shards = 1, .faults_ms = 15000, .workload = &workload_heavy,
        .work_us = 4000, .multi_work_max = 50, .traits = PLAN_LEASE,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 5000,
        .marks = {MARK_busy_notices},
        .n_marks = 1,
        .policies = {"MODE multi CONFLICT crdt"},
    },
    {
        .name = "heavy-hangs",
        .about = "busy servers are paused, or stay busy beyond busy-timeout",
        .machines = 3, .shards = 1, .faults_ms = 30000, .workload = &workload_heavy,
        .work_us = 4000, .endless_commands = true, .traits = PLAN_LEASE,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {{FAULT_PAUSE, 0, 2, 3000, 7000, 1, 1}},
        .marks = {MARK_busy_notices, MARK_hung},
        .n_marks = 2,
        .policies = {"MODE raft READ any"},
    },
    {
        .name = "heavy-crashes",
        .about = "servers are killed and partitioned while they apply large entries",
        .machines = 3, .shards = 1, .faults_ms = 20000, .workload = &workload_heavy,
        .work_us = 4000, .traits = PLAN_LEASE | PLAN_SNAPSHOTS,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 2, 5, 50, 1500, 0, 0}, {FAULT_CUT_BOTH, 0, 2, 500, 4000, 0, 0},
            {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0}, {FAULT_BREAK, 0, 2, 0, 0, 0, 0},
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
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {{FAULT_KILL, 0, 1, 50, 1000, 0, 0}, {FAULT_BREAK, 0, 3, 0, 0, 0, 0}},
        .marks = {MARK_awaited_space, MARK_replies_deferred, MARK_clients_evicted},
        .n_marks = 3,
    },
    {
        .name = "open-raft",
        .about = "open-loop clients of a healthy MODE raft keyspace",
        .machines = 4, .shards = 1, .faults_ms = 2000, .workload = &workload_open_loop,
        .traits = PLAN_ANY_POLICY,
        .net_us_low = 20000, .net_us_high = 20000, .sync_us_low = 100, .sync_us_high = 3000,
        .marks = {MARK_overlapped},
        .n_marks = 1,
        .policies = {"MODE raft", "MODE raft READ lease", "MODE raft READ any"},
    },
    {
        .name = "open-primary",
        .about = "open-loop clients of a healthy MODE primary keyspace",
        .machines = 4, .shards = 1, .faults_ms = 2000, .workload = &workload_open_loop,
        .traits = PLAN_ANY_POLICY,
        .net_us_low = 20000, .net_us_high = 20000, .sync_us_low = 100, .sync_us_high = 3000,
        .marks = {MARK_overlapped},
        .n_marks = 1,
        .policies = {"MODE primary ACK async", "MODE primary ACK 1", "MODE primary ACK all",
                     "MODE primary ACK async DURABILITY memory READ any"},
    },
    {
        .name = "open-multi",
        .about = "open-loop clients of a healthy MODE multi keyspace",
        .machines = 4, .shards = 1, .faults_ms = 2000, .workload = &workload_open_loop,
        .traits = PLAN_ANY_POLICY,
        .net_us_low = 20000, .net_us_high = 20000, .sync_us_low = 100, .sync_us_high = 3000,
        .marks = {MARK_overlapped},
        .n_marks = 1,
        .policies = {"MODE multi", "MODE multi DURABILITY memory"},
    },
    {
        .name = "open-paxos",
        .about = "open-loop clients of a healthy MODE paxos keyspace",
        .machines = 4, .shards = 1, .faults_ms = 2000, .workload = &workload_open_loop,
        .net_us_low = 20000, .net_us_high = 20000, .sync_us_low = 100, .sync_us_high = 3000,
        .marks = {MARK_overlapped},
        .n_marks = 1,
        .policies = {"MODE paxos"},
    },
    {
        .name = "open-faults",
        .about = "open-loop clients while servers are killed, paused and partitioned",
        .machines = 4, .shards = 1, .faults_ms = 6000, .workload = &workload_open_loop,
        .traits = PLAN_ANY_POLICY,
        .net_us_low = 500, .net_us_high = 10000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_KILL, 1, 3, 50, 1500, 0, 0}, {FAULT_PAUSE, 0, 2, 100, 1500, 0, 0},
            {FAULT_CUT_BOTH, 0, 2, 200, 2000, 0, 0}, {FAULT_BREAK, 0, 2, 0, 0, 0, 0},
        },
        .marks = {MARK_overlapped, MARK_open, MARK_kills},
        .n_marks = 3,
        .policies = {"MODE raft", "MODE paxos"},
    },
    {
        .name = "locks",
        .about = "four clients compete for one lock: kills, pauses, partitions and wall "
                 "clock jumps",
        .machines = 3, .shards = 1, .faults_ms = 40000, .traits = PLAN_LOCKS,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_KILL, 0, 5, 50, 3000, 0, 0}, {FAULT_PAUSE, 2, 6, 2000, 7500, 1, 1},
            {FAULT_CUT_BOTH, 2, 7, 2000, 9000, 0, 0}, {FAULT_CUT_CLIENTS, 0, 3, 200, 5000, 0, 0},
            {FAULT_BREAK, 0, 3, 0, 0, 0, 0}, {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
            {FAULT_WALL_JUMP, 0, 4, 0, 0, -2000, 2000},
        },
        .marks = {MARK_locked, MARK_fenced, MARK_elections, MARK_pauses, MARK_kills},
        .n_marks = 5,
    },
    {
        .name = "lock-transfers",
        .about = "locks, one of them abandoned, during planned leader transfers",
        .machines = 3, .shards = 1, .faults_ms = 40000, .traits = PLAN_LOCKS,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_FAILOVER, 12, 24, 0, 0, 0, 0}, {FAULT_STOP, 0, 1, 50, 2000, 0, 0},
        },
        .marks = {MARK_locked, MARK_fenced, MARK_failovers},
        .n_marks = 3,
    },
    {
        .name = "lock-transfer-faults",
        .about = "locks during leader transfers that fail, are delayed or meet a crash, "
                 "with drifting clocks",
        .machines = 3, .shards = 1, .faults_ms = 40000, .traits = PLAN_LOCKS,
        .net_us_low = 100, .net_us_high = 20000, .sync_us_low = 100, .sync_us_high = 10000,
        .faults = {
            {FAULT_FAILOVER, 8, 16, 0, 0, 0, 0}, {FAULT_DEAF_AT_FAILOVER, 2, 6, 300, 1500, 0, 0},
            {FAULT_KILL_NEW_LEADER, 1, 4, 50, 2000, 0, 1}, {FAULT_KILL, 1, 5, 50, 3000, 0, 0},
            {FAULT_STOP, 0, 3, 50, 2000, 0, 0}, {FAULT_PAUSE, 0, 3, 200, 3000, 0, 0},
            {FAULT_SLOW_LINKS, 0, 3, 500, 5000, 3, 30}, {FAULT_CLOCK_RATE, 2, 6, 1000, 9000, -500, 500},
        },
        .marks = {MARK_locked, MARK_fenced, MARK_failovers, MARK_kills, MARK_clock_changes},
        .n_marks = 5,
    },
    {
        .name = "channels",
        .about = "pub/sub without faults: clients subscribe and unsubscribe while "
                 "others publish",
        .machines = 3, .shards = 1, .faults_ms = 15000, .pubsub_clients = true,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 3000,
        .marks = {MARK_heard},
        .n_marks = 1,
    },
    {
        .name = "caches",
        .about = "client-side caching and keyspace events, where acknowledged writes "
                 "may be lost",
        .machines = 3, .shards = 1, .faults_ms = 20000, .traits = PLAN_LOSSY, .caching_clients = true,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 0, 2, 50, 9000, 0, 0}, {FAULT_CUT_BOTH, 1, 3, 3000, 12000, 0, 0},
            {FAULT_BREAK, 0, 2, 0, 0, 0, 0}, {FAULT_FAILOVER, 0, 1, 0, 0, 0, 0},
        },
        .marks = {MARK_heard, MARK_invalidated, MARK_elections},
        .n_marks = 3,
        .policies = {"MODE primary ACK async READ any"},
    },
    {
        .name = "caches-strict",
        .about = "client-side caching and keyspace events, where writes wait for a "
                 "majority and are never lost",
        .machines = 3, .shards = 1, .faults_ms = 15000, .traits = PLAN_ANY_POLICY, .caching_clients = true,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 0, 1, 50, 9000, 0, 0}, {FAULT_CUT, 0, 2, 200, 9000, 0, 0},
            {FAULT_CUT_BOTH, 1, 2, 6000, 9000, 0, 0}, {FAULT_BREAK, 0, 2, 0, 0, 0, 0},
        },
        .marks = {MARK_heard, MARK_invalidated},
        .n_marks = 2,
        .policies = {"MODE raft", "MODE paxos"},
    },
    {
        .name = "channels-lost",
        .about = "pub/sub: kills, pauses, partitions and broken connections",
        .machines = 3, .shards = 1, .faults_ms = 30000, .pubsub_clients = true,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_KILL, 1, 5, 50, 3000, 0, 0}, {FAULT_PAUSE, 0, 4, 500, 7500, 1, 1},
            {FAULT_CUT_BOTH, 0, 4, 2000, 9000, 0, 0}, {FAULT_CUT_CLIENTS, 0, 3, 200, 5000, 0, 0},
            {FAULT_BREAK, 2, 9, 0, 0, 0, 0},
        },
        .marks = {MARK_heard, MARK_kills, MARK_streams_broken},
        .n_marks = 3,
    },
    {
        .name = "low-memory",
        .about = "clients write large values faster than slow disks store them, with "
                 "little memory",
        .machines = 4, .shards = 2, .faults_ms = 3000, .workload = &workload_fast_writers,
        .traits = PLAN_ANY_POLICY, .memory_bytes = 8 << 20,
        .net_us_low = 100, .net_us_high = 1000, .sync_us_low = 2000, .sync_us_high = 30000,
        .faults = {{FAULT_DISK_SLOW, 1, 3, 300, 2000, 2, 8}},
        .marks = {MARK_short_of_memory},
        .n_marks = 1,
        .policies = {"MODE raft", "MODE primary ACK async", "MODE multi", "MODE paxos",
                     "MODE primary ACK all DURABILITY memory"},
    },
    {
        .name = "waitaof",
        .about = "writes under DURABILITY memory are followed by WAITAOF, and all "
                 "machines lose power",
        .machines = 3, .shards = 1, .faults_ms = 20000, .workload = &workload_synced_writes,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_POWER_ALL, 8, 12, 50, 300, 0, 0}, {FAULT_KILL, 0, 3, 50, 1000, 0, 0},
            {FAULT_BREAK, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_held, MARK_power_cuts},
        .n_marks = 2,
    },
    {
        .name = "outages",
        .about = "four servers with long kills and pauses, so that a majority is often "
                 "unavailable",
        .machines = 4, .shards = 1, .faults_ms = 60000, .traits = PLAN_OUTAGE_PROBES,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_KILL, 3, 7, 3000, 15000, 0, 0}, {FAULT_PAUSE, 2, 5, 3000, 15000, 0, 0},
            {FAULT_PAUSE, 1, 3, 500, 8000, 1, 1},
        },
        .marks = {MARK_answered, MARK_unknown, MARK_refusals, MARK_counted_none,
                  MARK_elections, MARK_pauses},
        .n_marks = 6,
    },
    {
        .name = "links",
        .about = "three servers: single links break for a long time, in one direction "
                 "or both, and servers are isolated",
        .machines = 3, .shards = 8, .faults_ms = 45000, .workload = &workload_links,
        .net_us_low = 100, .net_us_high = 5000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_CUT, 0, 1, 18000, 30000, 0, 0}, {FAULT_CUT_BOTH, 1, 1, 18000, 30000, 0, 0},
            {FAULT_BREAK, 0, 1, 0, 0, 0, 0}, {FAULT_KILL, 0, 1, 50, 2000, 0, 0},
        },
        .marks = {MARK_answered, MARK_relayed, MARK_steered, MARK_silences},
        .n_marks = 4,
    },
    {
        .name = "timeline",
        .about = "four servers exchange events and check their health during kills, pauses "
                 "and partitions",
        .machines = 4, .shards = 4, .faults_ms = 20000, .workload = &workload_event_logs,
        .traits = PLAN_KEYSPACES,
        .net_us_low = 100, .net_us_high = 5000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_KILL, 1, 4, 50, 6000, 0, 0}, {FAULT_PAUSE, 0, 2, 500, 7000, 0, 0},
            {FAULT_CUT_BOTH, 1, 4, 1000, 8000, 0, 0}, {FAULT_BREAK, 2, 6, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_kills, MARK_elections, MARK_streams_broken},
        .n_marks = 4,
    },
    {
        .name = "relays",
        .about = "five servers: many links break and heal under pipelines, while the "
                 "servers that relay are paused and killed",
        .machines = 5, .shards = 2, .faults_ms = 30000, .workload = &workload_links,
        .traits = PLAN_PIPELINES | PLAN_SECRET,
        .net_us_low = 100, .net_us_high = 5000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_CUT, 1, 3, 3000, 30000, 0, 0}, {FAULT_CUT_BOTH, 2, 4, 3000, 30000, 0, 0},
            {FAULT_PAUSE, 1, 4, 500, 7000, 0, 0}, {FAULT_BREAK, 1, 4, 0, 0, 0, 0},
            {FAULT_KILL, 0, 2, 50, 2000, 0, 0},
        },
        .marks = {MARK_answered, MARK_links_cut, MARK_pauses},
        .n_marks = 3,
    },
    {
        .name = "pipelines",
        .about = "pipelined commands on one key: leadership transfers, pauses, "
                 "partitions and kills",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_PIPELINES | PLAN_DEADLINES,
        .net_us_low = 100, .net_us_high = 30000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_FAILOVER, 4, 12, 0, 0, 0, 0}, {FAULT_PAUSE, 1, 5, 500, 4000, 1, 1},
            {FAULT_CUT_BOTH, 0, 4, 300, 3000, 0, 0}, {FAULT_KILL, 0, 4, 50, 3000, 0, 0},
            {FAULT_BREAK, 0, 4, 0, 0, 0, 0}, {FAULT_SLOW_LINKS, 0, 4, 500, 4000, 2, 10},
            {FAULT_WALL_JUMP, 0, 3, 0, 0, -2000, 2000},
        },
        .marks = {MARK_answered, MARK_unknown, MARK_elections, MARK_failovers, MARK_pauses},
        .n_marks = 5,
    },
    {
        .name = "elections",
        .about = "slow disks, long partitions and brief power cuts, so that votes are "
                 "half written and requested again",
        .machines = 3, .shards = 1, .faults_ms = 40000,
        .net_us_low = 100, .net_us_high = 20000, .sync_us_low = 5000, .sync_us_high = 500000,
        .faults = {
            {FAULT_POWER, 20, 50, 1, 40, 0, 0}, {FAULT_KILL, 2, 8, 10, 400, 0, 0},
            {FAULT_CUT_BOTH, 2, 5, 3000, 20000, 0, 0}, {FAULT_CUT, 1, 4, 1000, 10000, 0, 0},
        },
        .marks = {MARK_elections, MARK_power_cuts, MARK_writes_lost},
        .n_marks = 3,
    },
    {
        .name = "power",
        .about = "power cuts of one machine and of all: unsynced writes are lost or "
                 "torn",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 500, .sync_us_high = 20000,
        .faults = {
            {FAULT_POWER, 3, 12, 50, 4000, 0, 0}, {FAULT_POWER_ALL, 1, 4, 100, 2000, 0, 0},
            {FAULT_KILL, 0, 4, 50, 1000, 0, 0}, {FAULT_CUT, 0, 3, 200, 3000, 0, 0},
        },
        .marks = {MARK_power_cuts, MARK_writes_lost, MARK_writes_torn, MARK_torn_tails},
        .n_marks = 4,
    },
    {
        .name = "damage",
        .about = "bits are flipped in the WAL of one server of three, which is then "
                 "repaired",
        .machines = 3, .shards = 1, .faults_ms = 25000, .traits = PLAN_ONE_VICTIM,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_FLIP, 1, 4, 100, 3000, 1, 5}, {FAULT_FLIP_LIVE, 0, 2, 0, 0, 1, 3},
            {FAULT_KILL, 0, 3, 50, 2000, 0, 0}, {FAULT_CUT, 0, 2, 200, 2000, 0, 0},
        },
        .marks = {MARK_flips, MARK_doubtful, MARK_repaired},
        .n_marks = 3,
    },
    {
        .name = "lost-parts",
        .about = "one server of three has unreadable sectors, truncated WAL files and "
                 "failing storage engine commits",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_ONE_VICTIM | PLAN_SNAPSHOTS,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_SHORTEN, 0, 3, 100, 2000, 0, 0}, {FAULT_SPOIL, 0, 3, 100, 4000, 1, 3},
            {FAULT_SPOIL_LIVE, 0, 3, 1000, 6000, 1, 6}, {FAULT_ENGINE_ERROR, 0, 2, 0, 0, 0, 0},
            {FAULT_KILL, 0, 3, 50, 3000, 0, 0}, {FAULT_CUT_BOTH, 0, 3, 200, 3000, 0, 0},
        },
        .marks = {MARK_shortened, MARK_read_errors, MARK_engine_errors, MARK_doubtful,
                  MARK_repaired},
        .n_marks = 5,
    },
    {
        .name = "worn",
        .about = "the WAL of one server of three is corrupted repeatedly, also during "
                 "checkpoints",
        .machines = 3, .shards = 1, .faults_ms = 30000,
        .traits = PLAN_ONE_VICTIM | PLAN_HALVES | PLAN_TRANSACTIONS,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_SHORTEN, 2, 6, 100, 3000, 0, 0}, {FAULT_FLIP, 2, 5, 100, 3000, 1, 3},
            {FAULT_KILL_HALVED, 4, 12, 50, 3000, 0, 1}, {FAULT_CUT, 0, 4, 200, 3000, 0, 0},
        },
        .marks = {MARK_shortened, MARK_flips, MARK_halves, MARK_doubtful, MARK_repaired},
        .n_marks = 5,
    },
    {
        .name = "slow-disks",
        .about = "disks are slow, stall or fail a sync",
        .machines = 3, .shards = 1, .faults_ms = 30000,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 200, .sync_us_high = 30000,
        .faults = {
            {FAULT_DISK_STALL, 1, 4, 2000, 12000, 0, 0},
            {FAULT_DISK_SLOW, 1, 4, 1000, 8000, 5, 60},
            {FAULT_SYNC_ERROR, 0, 3, 200, 3000, 0, 0}, {FAULT_KILL, 0, 3, 50, 2000, 0, 0},
        },
        .marks = {MARK_stalls, MARK_sync_errors, MARK_exits, MARK_answered},
        .n_marks = 4,
    },
    {
        .name = "full-disks",
        .about = "disks fill up and are freed again",
        .machines = 3, .shards = 1, .faults_ms = 25000, .traits = PLAN_SNAPSHOTS,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_DISK_FULL, 2, 8, 1000, 8000, 0, 0}, {FAULT_KILL, 0, 3, 50, 2000, 0, 0},
        },
        .marks = {MARK_creates_refused, MARK_answered},
        .n_marks = 2,
    },
    {
        .name = "errnos",
        .about = "one server: each errno is injected at each write site, with power "
                 "cuts",
        .machines = 1, .shards = 1, .faults_ms = 25000, .traits = PLAN_TRANSACTIONS,
        .net_us_low = 50, .net_us_high = 500, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_ERRNO, 6, 6, 200, 4000, 0, 0}, {FAULT_POWER, 4, 12, 50, 1000, 0, 0},
            {FAULT_KILL, 0, 3, 50, 1000, 0, 0},
        },
        .marks = {MARK_answered, MARK_writes_lacked, MARK_writes_broken, MARK_power_cuts},
        .n_marks = 4,
    },
    {
        .name = "three-errnos",
        .about = "three servers: each errno is injected at each write site, with "
                 "snapshots",
        .machines = 3, .shards = 1, .faults_ms = 25000, .traits = PLAN_SNAPSHOTS,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_ERRNO, 6, 6, 500, 4000, 0, 0}, {FAULT_KILL, 0, 3, 50, 2000, 0, 0},
            {FAULT_POWER, 0, 4, 50, 2000, 0, 0}, {FAULT_CUT, 0, 2, 200, 3000, 0, 0},
        },
        .marks = {MARK_answered, MARK_writes_lacked, MARK_writes_broken, MARK_exits},
        .n_marks = 4,
    },
    {
        .name = "clocks",
        .about = "monotonic clocks run at half to twice the true rate, and wall clocks "
                 "jump",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_WILD_CLOCKS | PLAN_DEADLINES,
        .net_us_low = 100, .net_us_high = 5000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_CLOCK_RATE, 2, 8, 500, 10000, -500000, 1000000},
            {FAULT_WALL_JUMP, 2, 8, 0, 0, -3600000, 3600000},
            {FAULT_PAUSE, 0, 3, 200, 5000, 0, 0}, {FAULT_KILL, 0, 4, 50, 2000, 0, 0},
            {FAULT_CUT, 0, 3, 200, 3000, 0, 0},
        },
        .marks = {MARK_clock_changes, MARK_lapsed, MARK_answered},
        .n_marks = 3,
    },
    {
        .name = "hours",
        .about = "TTLs while one wall clock of three is wrong by hours or jumps, with "
                 "crashes and partitions",
        .machines = 3, .shards = 1, .faults_ms = 40000,
        .traits = PLAN_WRONG_CLOCK | PLAN_DEADLINES,
        .net_us_low = 100, .net_us_high = 5000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_WALL_JUMP, 2, 6, 0, 0, -18000000, 18000000},
            {FAULT_FAILOVER, 1, 4, 0, 0, 0, 0}, {FAULT_KILL, 1, 5, 50, 3000, 0, 0},
            {FAULT_PAUSE, 0, 3, 200, 5000, 0, 0}, {FAULT_CUT, 0, 3, 200, 4000, 0, 0},
            {FAULT_CUT_BOTH, 0, 2, 200, 4000, 0, 0}, {FAULT_POWER_ALL, 0, 1, 100, 2000, 0, 0},
        },
        .marks = {MARK_clock_changes, MARK_minded, MARK_lapsed, MARK_answered, MARK_failovers},
        .n_marks = 5,
    },
    {
        .name = "leases",
        .about = "READ lease with clock drift within the limit, and leadership "
                 "transfers",
        .machines = 3, .shards = 1, .faults_ms = 25000, .traits = PLAN_LEASE,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_CUT_BOTH, 1, 5, 500, 6000, 0, 0}, {FAULT_PAUSE, 1, 5, 500, 6000, 0, 0},
            {FAULT_FAILOVER, 2, 8, 0, 0, 0, 0}, {FAULT_CUT, 1, 4, 500, 5000, 0, 0},
            {FAULT_DEAF_AT_FAILOVER, 2, 6, 300, 1500, 0, 0},
            {FAULT_CLOCK_RATE, 0, 4, 1000, 9000, -2000, 2000},
        },
        .marks = {MARK_failovers, MARK_pauses, MARK_answered},
        .n_marks = 3,
    },
    {
        .name = "joins",
        .about = "one server with data grows to five under load",
        .machines = 5, .shards = 2, .faults_ms = 30000, .traits = PLAN_START_ALONE,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_START, 4, 4, 0, 0, 0, 0}, {FAULT_KILL, 0, 4, 50, 2000, 0, 0},
            {FAULT_CUT, 0, 3, 200, 2000, 0, 0}, {FAULT_POWER, 0, 2, 100, 2000, 0, 0},
        },
        .marks = {MARK_joins, MARK_config_changes, MARK_snapshots, MARK_answered},
        .n_marks = 4,
    },
    {
        .name = "snapshots",
        .about = "logs are so short that returning followers need snapshots",
        .machines = 3, .shards = 1, .faults_ms = 25000, .traits = PLAN_SNAPSHOTS,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_KILL, 1, 6, 500, 6000, 0, 0}, {FAULT_CUT_BOTH, 1, 4, 500, 6000, 0, 0},
            {FAULT_POWER, 0, 4, 500, 5000, 0, 0}, {FAULT_BREAK, 0, 6, 0, 0, 0, 0},
        },
        .marks = {MARK_snapshots, MARK_checkpoints, MARK_answered},
        .n_marks = 3,
    },
    {
        .name = "retries",
        .about = "requests retried with the same id, and sessions that change servers: "
                 "crashes and partitions",
        .machines = 3, .shards = 1, .faults_ms = 35000,
        .traits = PLAN_SESSIONS | PLAN_SNAPSHOTS,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 3, 9, 50, 3000, 0, 0}, {FAULT_CUT_BOTH, 2, 6, 300, 4000, 0, 0},
            {FAULT_CUT, 1, 4, 200, 3000, 0, 0}, {FAULT_BREAK, 1, 6, 0, 0, 0, 0},
            {FAULT_FAILOVER, 0, 4, 0, 0, 0, 0}, {FAULT_POWER, 0, 3, 100, 3000, 0, 0},
            {FAULT_PAUSE, 0, 2, 200, 3000, 0, 0}, {FAULT_CUT_CLIENTS, 0, 3, 200, 3000, 0, 0},
            {FAULT_WALL_JUMP, 0, 3, 0, 0, -3600000, 3600000},
        },
        .marks = {MARK_repeats, MARK_once, MARK_forgotten, MARK_resumed, MARK_sessions_lost,
                  MARK_elections, MARK_snapshots, MARK_answered},
        .n_marks = 8,
    },
    {
        .name = "large",
        .about = "values of up to a few MB, sent in pieces",
        .machines = 3, .shards = 1, .faults_ms = 15000, .traits = PLAN_LARGE,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 200, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 0, 4, 100, 3000, 0, 0}, {FAULT_CUT, 0, 3, 200, 3000, 0, 0},
            {FAULT_BREAK, 1, 5, 0, 0, 0, 0}, {FAULT_POWER, 0, 2, 100, 2000, 0, 0},
        },
        .marks = {MARK_answered, MARK_streams_broken},
        .n_marks = 2,
    },
    {
        .name = "overwrites",
        .about = "five servers, large entries, slow links: partitioned and killed "
                 "leaders leave uncommitted entries of old terms",
        .machines = 5, .shards = 1, .faults_ms = 25000, .traits = PLAN_MIDDLING,
        .net_us_low = 1000, .net_us_high = 40000, .sync_us_low = 200, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 4, 12, 50, 3000, 0, 0}, {FAULT_CUT_BOTH, 4, 12, 300, 4000, 0, 0},
            {FAULT_CUT, 0, 6, 300, 4000, 0, 0}, {FAULT_SLOW_LINKS, 0, 4, 500, 4000, 2, 10},
        },
        .marks = {MARK_answered, MARK_elections},
        .n_marks = 2,
    },
    {
        .name = "backups",
        .about = "backups while clients write: crashes, partitions and pauses",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_BACKUPS | PLAN_TRANSACTIONS | PLAN_MIDDLING,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 1, 5, 50, 3000, 0, 0}, {FAULT_CUT_BOTH, 1, 5, 300, 4000, 0, 0},
            {FAULT_PAUSE, 1, 4, 500, 5000, 1, 1}, {FAULT_POWER, 0, 3, 50, 3000, 0, 0},
            {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0}, {FAULT_BREAK, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_transactions, MARK_elections, MARK_copies,
                  MARK_copies_ended},
        .n_marks = 5,
    },
    {
        .name = "shards",
        .about = "eight shards on three servers: crashes and partitions",
        .machines = 3, .shards = 8, .faults_ms = 20000, .traits = PLAN_TRANSACTIONS,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 1, 5, 50, 3000, 0, 0}, {FAULT_POWER, 0, 4, 50, 3000, 0, 0},
            {FAULT_CUT, 0, 4, 200, 3000, 0, 0}, {FAULT_BREAK, 0, 4, 0, 0, 0, 0},
            {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_elections, MARK_transactions},
        .n_marks = 3,
    },
    {
        .name = "idle",
        .about = "56 mostly idle shards: kills, partitions, pauses and dropped frames",
        .machines = 3, .shards = 56, .faults_ms = 25000,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 1, 5, 50, 6000, 0, 0}, {FAULT_CUT_BOTH, 0, 3, 500, 6000, 0, 0},
            {FAULT_CUT, 0, 4, 200, 14000, 0, 0}, {FAULT_BREAK, 0, 4, 0, 0, 0, 0},
            {FAULT_PAUSE, 0, 3, 500, 6000, 0, 0}, {FAULT_FRAMES, 0, 2, 1000, 4000, 0, 0},
            {FAULT_FAILOVER, 0, 1, 0, 0, 0, 0}, {FAULT_POWER, 0, 2, 500, 6000, 0, 0},
        },
        .marks = {MARK_answered, MARK_silences, MARK_wakes, MARK_bereaved, MARK_pauses,
                  MARK_links_cut, MARK_frames_dropped},
        .n_marks = 7,
    },
    {
        .name = "membership",
        .about = "five servers: the number of replicas goes up and down",
        .machines = 5, .shards = 1, .faults_ms = 30000,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 4000,
        .faults = {
            {FAULT_REPLICAS, 2, 8, 0, 0, 1, 5}, {FAULT_KILL, 0, 6, 50, 3000, 0, 0},
            {FAULT_CUT, 0, 4, 200, 4000, 0, 0}, {FAULT_FAILOVER, 0, 4, 0, 0, 0, 0},
            {FAULT_POWER, 0, 3, 100, 3000, 0, 0},
        },
        .marks = {MARK_config_changes, MARK_answered},
        .n_marks = 2,
    },
    {
        .name = "primary",
        .about = "MODE primary with ACK 1 and two followers: kills and partitions",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 2, 8, 50, 4000, 0, 0}, {FAULT_CUT, 1, 5, 200, 5000, 0, 0},
            {FAULT_CUT_BOTH, 1, 5, 200, 5000, 0, 0}, {FAULT_POWER, 0, 4, 50, 3000, 0, 0},
            {FAULT_PAUSE, 0, 3, 200, 5000, 0, 0}, {FAULT_FAILOVER, 0, 4, 0, 0, 0, 0},
            {FAULT_POWER_ALL, 0, 1, 100, 2000, 0, 0},
        },
        .marks = {MARK_answered, MARK_unknown, MARK_elections, MARK_discarded},
        .n_marks = 4,
        .policies = {"MODE primary ACK 1 READ lease"},
    },
    {
        .name = "minority",
        .about = "MODE primary with ACK 1 and five replicas, so that an election needs "
                 "four votes",
        .machines = 5, .shards = 1, .faults_ms = 25000,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 3, 9, 50, 4000, 0, 0}, {FAULT_CUT_BOTH, 3, 9, 200, 5000, 0, 0},
            {FAULT_CUT, 0, 4, 200, 4000, 0, 0}, {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_elections},
        .n_marks = 2,
        .policies = {"MODE primary ACK 1 READ lease REPLICAS 5"},
    },
    {
        .name = "memory",
        .about = "DURABILITY memory: one machine of three loses power",
        .machines = 3, .shards = 1, .faults_ms = 25000, .traits = PLAN_POWER_VICTIM,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 500, .sync_us_high = 20000,
        .faults = {
            {FAULT_POWER, 4, 16, 1, 500, 0, 0}, {FAULT_KILL, 1, 6, 50, 3000, 0, 0},
            {FAULT_CUT, 0, 4, 200, 4000, 0, 0}, {FAULT_CUT_BOTH, 3, 9, 200, 4000, 0, 0},
        },
        .marks = {MARK_answered, MARK_power_cuts, MARK_writes_lost, MARK_rebooted},
        .n_marks = 4,
        .policies = {"MODE primary ACK 1 DURABILITY memory READ lease"},
    },
    {
        .name = "async",
        .about = "ACK async: every acknowledged write that is lost must be in rollback/",
        .machines = 3, .shards = 1, .faults_ms = 25000, .traits = PLAN_LOSSY,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 2, 6, 50, 3000, 0, 0}, {FAULT_CUT, 0, 3, 200, 3000, 0, 0},
            {FAULT_CUT_BOTH, 12, 24, 1500, 4000, 0, 0}, {FAULT_POWER, 0, 4, 50, 3000, 0, 0},
            {FAULT_PAUSE, 0, 3, 200, 5000, 0, 0}, {FAULT_FAILOVER, 0, 4, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_elections, MARK_discarded, MARK_answers_lost, MARK_held},
        .n_marks = 5,
        .policies = {"MODE primary ACK async READ any"},
    },
    {
        .name = "overtaken",
        .about = "ACK async with short logs: a snapshot replaces acknowledged writes, "
                 "and the server is killed just after",
        .machines = 3, .shards = 1, .faults_ms = 30000, .traits = PLAN_LOSSY | PLAN_SNAPSHOTS,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_CUT_BOTH, 10, 20, 1500, 5000, 0, 0}, {FAULT_KILL_INSTALLED, 4, 12, 50, 2000, 0, 0},
            {FAULT_KILL, 0, 3, 50, 3000, 0, 0}, {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_elections, MARK_discarded, MARK_answers_lost, MARK_snapshots,
                  MARK_moments},
        .n_marks = 6,
        .policies = {"MODE primary ACK async READ any"},
    },
    {
        .name = "ahead",
        .about = "ACK async and READ any on five servers: leaders are partitioned "
                 "together with some followers",
        .machines = 5, .shards = 1, .faults_ms = 25000, .traits = PLAN_LOSSY,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_CUT_BOTH, 12, 24, 1500, 5000, 0, 0}, {FAULT_KILL, 1, 5, 50, 3000, 0, 0},
            {FAULT_PAUSE, 0, 3, 200, 5000, 0, 0}, {FAULT_FAILOVER, 0, 4, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_elections, MARK_discarded, MARK_answers_lost, MARK_ahead},
        .n_marks = 5,
        .policies = {"MODE primary ACK async READ any REPLICAS 5"},
    },
    {
        .name = "watches",
        .about = "long pauses between WATCH and EXEC, where acknowledged writes may be "
                 "lost",
        .machines = 3, .shards = 1, .faults_ms = 60000, .traits = PLAN_WATCHERS | PLAN_LOSSY,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_CUT_BOTH, 12, 20, 1200, 2200, 0, 0}, {FAULT_FRAMES, 0, 3, 1000, 4000, 0, 0},
            {FAULT_KILL, 0, 3, 50, 2000, 0, 0}, {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_transactions, MARK_watches_broken, MARK_elections, MARK_discarded,
                  MARK_sessions_lost},
        .n_marks = 5,
        .policies = {"MODE primary ACK async READ any"},
    },
    {
        .name = "lags",
        .about = "follower reads with MAXLAG: 10% clock drift, wall clock jumps, cut "
                 "and slow links, pauses, dropped and late frames",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_CUT, 1, 5, 500, 5000, 0, 0}, {FAULT_CUT_BOTH, 1, 5, 500, 5000, 0, 0},
            {FAULT_PAUSE, 1, 5, 200, 5000, 0, 0}, {FAULT_SLOW_LINKS, 0, 3, 500, 5000, 3, 60},
            {FAULT_FRAMES, 0, 2, 1000, 8000, 0, 0}, {FAULT_KILL, 0, 3, 50, 3000, 0, 0},
            {FAULT_CLOCK_RATE, 2, 6, 1000, 9000, -100000, 100000},
            {FAULT_WALL_JUMP, 2, 6, 0, 0, -3600000, 3600000},
            {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_lagged, MARK_stale, MARK_elections, MARK_pauses,
                  MARK_clock_changes},
        .n_marks = 6,
        .policies = {"MODE primary ACK 1 READ any"},
        .maxlag_ms = 1000,
    },
    {
        .name = "alters",
        .about = "KEYSPACE ALTER changes the replication policy under load",
        .machines = 3, .shards = 1, .faults_ms = 30000,
        .net_us_low = 100, .net_us_high = 6000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_ALTER, 4, 14, 0, 0, 0, 4}, {FAULT_KILL, 0, 6, 50, 3000, 0, 0},
            {FAULT_CUT, 0, 4, 200, 4000, 0, 0}, {FAULT_CUT_BOTH, 0, 3, 200, 3000, 0, 0},
            {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_elections, MARK_config_changes},
        .n_marks = 3,
        .policies = {"MODE raft READ lease", "MODE primary ACK 1 READ lease",
                     "MODE primary ACK all READ lease",
                     "MODE primary ACK 1 DURABILITY memory READ lease",
                     "MODE primary FAILOVER manual READ lease"},
    },
    {
        .name = "old-terms",
        .about = "figure 8 of the Raft paper: old leaders keep uncommitted entries, and "
                 "new leaders are killed at their first entry or commit",
        .machines = 3, .shards = 1, .faults_ms = 40000, .traits = PLAN_SINGLE_ENTRIES,
        .net_us_low = 5000, .net_us_high = 60000, .sync_us_low = 100, .sync_us_high = 2000,
        .faults = {
            {FAULT_KILL_NEW_LEADER, 16, 32, 1000, 5000, 0, 1},
            {FAULT_CUT_BOTH, 6, 14, 500, 3000, 0, 0}, {FAULT_KILL, 0, 4, 50, 3000, 0, 0},
        },
        .marks = {MARK_answered, MARK_elections, MARK_moments},
        .n_marks = 3,
    },
    {
        .name = "joints",
        .about = "the number of replicas changes between 1, 3 and 5, with a partition "
                 "when each joint consensus begins",
        .machines = 5, .shards = 1, .faults_ms = 30000,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 4000,
        .faults = {
            {FAULT_REPLICAS, 3, 8, 0, 0, 1, 5}, {FAULT_CUT_AT_JOINT, 4, 10, 2000, 6000, 0, 0},
            {FAULT_KILL, 0, 3, 50, 3000, 0, 0},
        },
        .marks = {MARK_config_changes, MARK_answered, MARK_moments},
        .n_marks = 3,
    },
    {
        .name = "secrets",
        .about = "servers share a secret, and some are started with a wrong one",
        .machines = 3, .shards = 1, .faults_ms = 25000, .traits = PLAN_SECRET,
        .net_us_low = 100, .net_us_high = 5000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_WRONG_SECRET, 1, 4, 500, 6000, 0, 0}, {FAULT_KILL, 0, 4, 50, 2000, 0, 0},
            {FAULT_CUT, 0, 3, 200, 3000, 0, 0}, {FAULT_BREAK, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_wrong_secrets},
        .n_marks = 2,
    },
    {
        .name = "secret-rotation",
        .about = "the secret is rotated in a healthy cluster, which no client may notice",
        .machines = 3, .shards = 1, .faults_ms = 10000, .traits = PLAN_SECRET,
        .net_us_low = 100, .net_us_high = 5000, .sync_us_low = 100, .sync_us_high = 3000,
        .marks = {MARK_answered, MARK_rotations},
        .n_marks = 2,
        .workload = &workload_secret_rotation,
    },
    {
        .name = "secret-removal",
        .about = "the secret is rotated during restarts, partitions and an upgrade, and "
                 "some servers keep a removed or wrong one",
        .machines = 3, .shards = 1, .faults_ms = 16000, .traits = PLAN_SECRET,
        .first_feature = META_FEATURE_BOUND_PROOF - 1,
        .net_us_low = 100, .net_us_high = 5000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_UPGRADE, 4, 9, 200, 1000, 0, 0}, {FAULT_WRONG_SECRET, 0, 2, 500, 3000, 0, 0},
            {FAULT_KILL, 0, 3, 50, 2000, 0, 0}, {FAULT_STOP, 0, 1, 100, 1000, 0, 0},
            {FAULT_CUT, 0, 2, 200, 3000, 0, 0}, {FAULT_CUT_BOTH, 0, 2, 500, 4000, 0, 0},
            {FAULT_BREAK, 0, 2, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_rotations, MARK_secrets_differed, MARK_raised},
        .n_marks = 4,
        .workload = &workload_secret_rotation,
    },
    {
        .name = "keyspaces",
        .about = "keyspaces are created and dropped while their key is in use: crashes "
                 "and partitions",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_KEYSPACES | PLAN_TRANSACTIONS,
        .net_us_low = 100, .net_us_high = 15000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 0, 6, 50, 3000, 0, 0}, {FAULT_POWER, 0, 3, 50, 3000, 0, 0},
            {FAULT_CUT, 0, 6, 200, 4000, 0, 0}, {FAULT_CUT_BOTH, 0, 4, 200, 4000, 0, 0},
            {FAULT_BREAK, 0, 4, 0, 0, 0, 0}, {FAULT_PAUSE, 0, 3, 200, 4000, 0, 0},
            {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0}, {FAULT_SLOW_LINKS, 0, 3, 500, 4000, 3, 20},
        },
        .marks = {MARK_answered, MARK_unknown, MARK_elections, MARK_keyspaces_made,
                  MARK_keyspaces_refused, MARK_keyspaces_dropped},
        .n_marks = 6,
    },
    {
        .name = "moving",
        .about = "keyspaces are created and dropped while pipelines use their key",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_KEYSPACES | PLAN_PIPELINES,
        .net_us_low = 100, .net_us_high = 15000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 0, 6, 50, 3000, 0, 0}, {FAULT_POWER, 0, 3, 50, 3000, 0, 0},
            {FAULT_CUT, 0, 6, 200, 4000, 0, 0}, {FAULT_CUT_BOTH, 0, 4, 200, 4000, 0, 0},
            {FAULT_BREAK, 0, 4, 0, 0, 0, 0}, {FAULT_PAUSE, 0, 3, 200, 4000, 0, 0},
            {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0}, {FAULT_SLOW_LINKS, 0, 3, 500, 4000, 3, 20},
        },
        .marks = {MARK_answered, MARK_unknown, MARK_elections, MARK_keyspaces_made,
                  MARK_keyspaces_dropped},
        .n_marks = 5,
    },
    {
        .name = "leaving",
        .about = "five servers are drained, removed and replaced under load and faults",
        .machines = 5, .shards = 4, .faults_ms = 40000,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 4000,
        .faults = {
            {FAULT_SERVER, 1, 4, 0, 0, META_COMMAND_DRAIN, META_COMMAND_ACTIVATE},
            {FAULT_SERVER, 0, 2, 0, 0, META_COMMAND_REMOVE, META_COMMAND_REPLACE},
            {FAULT_KILL, 0, 6, 50, 4000, 0, 0}, {FAULT_CUT, 0, 4, 200, 4000, 0, 0},
            {FAULT_CUT_BOTH, 0, 2, 200, 4000, 0, 0}, {FAULT_POWER, 0, 3, 100, 3000, 0, 0},
            {FAULT_FAILOVER, 0, 2, 0, 0, 0, 0}, {FAULT_PAUSE, 0, 2, 200, 5000, 0, 0},
        },
        .marks = {MARK_config_changes, MARK_answered, MARK_server_orders, MARK_removed},
        .n_marks = 4,
    },
    {
        .name = "upgrades",
        .about = "a rolling upgrade with some downgrades: crashes and partitions",
        .machines = 3, .shards = 1, .faults_ms = 30000,
        .net_us_low = 100, .net_us_high = 5000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_UPGRADE, 3, 7, 200, 6000, 0, 1}, {FAULT_KILL, 1, 6, 50, 5000, 0, 0},
            {FAULT_CUT, 0, 4, 200, 4000, 0, 0}, {FAULT_CUT_BOTH, 0, 4, 200, 4000, 0, 0},
            {FAULT_BREAK, 0, 4, 0, 0, 0, 0}, {FAULT_POWER, 0, 2, 100, 3000, 0, 0},
        },
        .marks = {MARK_answered, MARK_unknown, MARK_elections, MARK_upgrades, MARK_put_back,
                  MARK_raised, MARK_too_old},
        .n_marks = 7,
    },
    {
        .name = "force",
        .about = "leaders and majorities are killed or partitioned, and the operator "
                 "runs FAILOVER FORCE",
        .machines = 5, .shards = 1, .faults_ms = 40000,
        .traits = PLAN_LOSSY | PLAN_ANY_POLICY | PLAN_LONG_LOGS,
        .net_us_low = 100, .net_us_high = 6000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_FORCE, 1, 4, 3000, 9000, TROUBLE_NONE, TROUBLE_CUT_TWO},
            {FAULT_KILL, 0, 4, 50, 3000, 0, 0}, {FAULT_POWER, 0, 3, 50, 3000, 0, 0},
            {FAULT_CUT, 0, 3, 200, 3000, 0, 0}, {FAULT_CUT_BOTH, 0, 3, 200, 3000, 0, 0},
            {FAULT_PAUSE, 0, 2, 200, 5000, 0, 0}, {FAULT_FAILOVER, 0, 2, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_elections, MARK_epochs, MARK_forced, MARK_forced_loss,
                  MARK_discarded, MARK_answers_lost},
        .n_marks = 7,
        .policies = {"MODE primary ACK 1 READ lease", "MODE primary FAILOVER manual READ lease",
                     "MODE raft READ lease", "MODE primary ACK async READ any"},
    },
    {
        .name = "short-logs",
        .about = "FAILOVER FORCE with short logs: servers must report lost writes that "
                 "they cannot save in rollback/",
        .machines = 5, .shards = 1, .faults_ms = 40000,
        .traits = PLAN_LOSSY | PLAN_ANY_POLICY | PLAN_SNAPSHOTS,
        .net_us_low = 100, .net_us_high = 6000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_FORCE, 1, 4, 5000, 12000, TROUBLE_KILLED, TROUBLE_CUT_TWO},
            {FAULT_KILL, 0, 4, 50, 3000, 0, 0}, {FAULT_CUT_BOTH, 0, 3, 200, 3000, 0, 0},
        },
        .marks = {MARK_answered, MARK_epochs, MARK_discarded, MARK_untold},
        .n_marks = 4,
        .policies = {"MODE primary ACK 1 READ lease", "MODE primary ACK async READ any"},
    },
    {
        .name = "reliefs",
        .about = "FAILOVER FORCE while replicas move between servers",
        .machines = 5, .shards = 1, .faults_ms = 40000,
        .traits = PLAN_LOSSY | PLAN_ANY_POLICY | PLAN_LONG_LOGS,
        .net_us_low = 100, .net_us_high = 6000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_SERVER, 4, 10, 0, 0, META_COMMAND_DRAIN, META_COMMAND_ACTIVATE},
            {FAULT_FORCE, 0, 3, 2000, 6000, TROUBLE_NONE, TROUBLE_CUT_TWO},
            {FAULT_KILL, 0, 4, 50, 3000, 0, 0}, {FAULT_POWER, 0, 2, 50, 3000, 0, 0},
            {FAULT_CUT, 0, 3, 200, 3000, 0, 0}, {FAULT_PAUSE, 0, 2, 200, 5000, 0, 0},
        },
        .marks = {MARK_answered, MARK_config_changes, MARK_epochs, MARK_forced,
                  MARK_server_orders},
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
        .net_us_low = 100, .net_us_high = 6000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_FORCE, 1, 3, 9000, 15000, TROUBLE_RETURNS, TROUBLE_LATE},
            {FAULT_KILL, 0, 2, 50, 3000, 0, 0}, {FAULT_POWER, 0, 1, 50, 3000, 0, 0},
            {FAULT_PAUSE, 0, 2, 200, 5000, 0, 0}, {FAULT_FAILOVER, 0, 1, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_elections, MARK_epochs, MARK_forced, MARK_moments,
                  MARK_discarded},
        .n_marks = 6,
        .policies = {"MODE raft READ lease", "MODE primary ACK 1 READ lease",
                     "MODE primary ACK 1 FAILOVER manual READ lease"},
    },
    {
        .name = "replace",
        .about = "five servers: one is down long enough to be replaced automatically, "
                 "under load and faults",
        .machines = 5, .shards = 4, .faults_ms = 40000, .traits = PLAN_REPLACES,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 4000,
        .faults = {
            {FAULT_AWAY, 1, 3, 7000, 25000, 0, 0},
            {FAULT_KILL, 0, 4, 50, 4000, 0, 0}, {FAULT_CUT, 0, 4, 200, 4000, 0, 0},
            {FAULT_CUT_BOTH, 0, 2, 200, 6000, 0, 0}, {FAULT_POWER, 0, 3, 100, 3000, 0, 0},
            {FAULT_FAILOVER, 0, 2, 0, 0, 0, 0}, {FAULT_PAUSE, 0, 2, 200, 5000, 0, 0},
        },
        .marks = {MARK_answered, MARK_config_changes, MARK_snapshots, MARK_replaced},
        .n_marks = 4,
    },
    {
        .name = "lost-disks",
        .about = "one machine after another loses its disk and rejoins under its name; "
                 "some old disks are started again later",
        .machines = 4, .shards = 2, .faults_ms = 45000, .traits = PLAN_ANY_POLICY | PLAN_FOUND,
        .net_us_low = 100, .net_us_high = 6000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_LOST, 2, 6, 50, 5000, 0, 0}, {FAULT_KILL, 0, 6, 50, 4000, 0, 0},
            {FAULT_POWER, 0, 3, 50, 3000, 0, 0}, {FAULT_CUT, 0, 4, 200, 4000, 0, 0},
            {FAULT_CUT_BOTH, 0, 4, 200, 4000, 0, 0}, {FAULT_PAUSE, 0, 2, 200, 5000, 0, 0},
            {FAULT_FAILOVER, 0, 2, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_elections, MARK_renewed, MARK_config_changes,
                  MARK_removed},
        .n_marks = 5,
        .policies = {"MODE raft READ lease", "MODE primary ACK 1 READ lease"},
    },
    {
        .name = "recover",
        .about = "two of three machines are lost and the third is recovered; new "
                 "machines join, and old ones return",
        .machines = 5, .shards = 2, .faults_ms = 40000, .traits = PLAN_LOSSY | PLAN_RECOVERS,
        .net_us_low = 100, .net_us_high = 6000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_DISASTER, 1, 1, 5000, 8000, 0, 2}, {FAULT_KILL, 0, 3, 50, 800, 0, 0},
            {FAULT_CUT_BOTH, 2, 8, 200, 3000, 0, 0}, {FAULT_PAUSE, 0, 3, 200, 3000, 0, 0},
            {FAULT_POWER, 0, 2, 50, 1000, 0, 0}, {FAULT_FAILOVER, 0, 2, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_recovered, MARK_interrupted, MARK_outcasts, MARK_epochs,
                  MARK_joins, MARK_gone},
        .n_marks = 7,
    },
    {
        .name = "multi",
        .about = "MODE multi with three replicas: cut, slow and broken links, kills, "
                 "power cuts and pauses",
        .machines = 3, .shards = 1, .faults_ms = 25000, .traits = PLAN_SITES | PLAN_ANY_POLICY,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_CUT, 1, 6, 200, 9000, 0, 0}, {FAULT_CUT_BOTH, 1, 6, 200, 9000, 0, 0},
            {FAULT_SLOW_LINKS, 0, 3, 500, 5000, 3, 60}, {FAULT_BREAK, 0, 4, 0, 0, 0, 0},
            {FAULT_FRAMES, 0, 2, 1000, 6000, 0, 0}, {FAULT_KILL, 0, 6, 50, 4000, 0, 0},
            {FAULT_POWER, 0, 5, 50, 4000, 0, 0}, {FAULT_PAUSE, 0, 2, 200, 5000, 0, 0},
            {FAULT_DISK_SLOW, 0, 2, 500, 3000, 5, 50}, {FAULT_DISK_STALL, 0, 1, 500, 4000, 0, 0},
        },
        .marks = {MARK_answered, MARK_unknown, MARK_resumed, MARK_links_cut, MARK_kills,
                  MARK_power_cuts, MARK_clashes},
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
        .traits = PLAN_SITES | PLAN_ANY_POLICY | PLAN_SNAPSHOTS | PLAN_HALVES,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_CUT_BOTH, 1, 4, 5000, 20000, 0, 0}, {FAULT_KILL, 1, 4, 2000, 15000, 0, 0},
            {FAULT_POWER, 0, 4, 50, 5000, 0, 0}, {FAULT_DISK_FULL, 0, 2, 1000, 6000, 0, 0},
            {FAULT_KILL_HALVED, 2, 8, 50, 2000, 0, 1}, {FAULT_LOST, 0, 1, 50, 5000, 0, 0},
        },
        .marks = {MARK_answered, MARK_links_cut, MARK_kills, MARK_clashes, MARK_states,
                  MARK_halves, MARK_renewed},
        .n_marks = 7,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT siblings",
                     "MODE multi CONFLICT lww"},
    },
    {
        .name = "multi-clocks",
        .about = "MODE multi: clocks drift and jump by hours",
        .machines = 3, .shards = 1, .faults_ms = 30000, .traits = PLAN_SITES | PLAN_ANY_POLICY,
        .net_us_low = 100, .net_us_high = 5000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_WALL_JUMP, 2, 8, 0, 0, -18000000, 18000000},
            {FAULT_CLOCK_RATE, 0, 4, 500, 10000, -200, 200},
            /* This plan has no partitions. A server that reaches no majority within 3 s
             * of starting trusts its own wall clock, which in this plan may be wrong by
             * hours. */
            {FAULT_KILL, 0, 5, 50, 1000, 0, 0}, {FAULT_PAUSE, 0, 3, 200, 1000, 0, 0},
        },
        .marks = {MARK_answered, MARK_clock_changes, MARK_clashes},
        .n_marks = 3,
        .policies = {"MODE multi CONFLICT lww", "MODE multi CONFLICT crdt"},
    },
    {
        .name = "multi-copies",
        .about = "MODE multi with four replicas: one disk is restored from older "
                 "images, and power cuts lose unsynced writes",
        .machines = 4, .shards = 1, .faults_ms = 30000, .traits = PLAN_SITES | PLAN_ANY_POLICY,
        .net_us_low = 100, .net_us_high = 5000, .sync_us_low = 100, .sync_us_high = 20000,
        .faults = {
            {FAULT_COPY, 1, 3, 500, 8000, 0, 0}, {FAULT_CUT, 0, 4, 200, 6000, 0, 0},
            {FAULT_CUT_BOTH, 0, 4, 200, 6000, 0, 0}, {FAULT_POWER, 1, 8, 50, 2000, 0, 0},
            {FAULT_FRAMES, 2, 8, 1000, 6000, 0, 0},
        },
        .marks = {MARK_answered, MARK_put_back_disks, MARK_power_cuts, MARK_clashes},
        .n_marks = 4,
        .policies = {"MODE multi CONFLICT crdt REPLICAS 4", "MODE multi CONFLICT lww REPLICAS 4",
                     "MODE multi CONFLICT crdt REPLICAS 4 DURABILITY memory",
                     "MODE multi CONFLICT lww REPLICAS 4 DURABILITY memory"},
    },
    {
        .name = "multi-large",
        .about = "MODE multi with values of about 1 MB, sent in pieces",
        .machines = 3, .shards = 1, .faults_ms = 15000,
        .traits = PLAN_SITES | PLAN_ANY_POLICY | PLAN_LARGE | PLAN_SNAPSHOTS,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 200, .sync_us_high = 5000,
        .faults = {
            {FAULT_CUT_BOTH, 1, 3, 500, 6000, 0, 0}, {FAULT_KILL, 1, 4, 100, 3000, 0, 0},
            {FAULT_BREAK, 1, 5, 0, 0, 0, 0}, {FAULT_POWER, 0, 2, 100, 2000, 0, 0},
        },
        .marks = {MARK_answered, MARK_kills, MARK_clashes, MARK_states},
        .n_marks = 4,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT siblings",
                     "MODE multi CONFLICT lww"},
    },
    {
        .name = "multi-types",
        .about = "MODE multi collections: long partitions, and kills during checkpoints",
        .machines = 3, .shards = 1, .faults_ms = 25000, .crdt_clients = true,
        .traits = PLAN_SITES | PLAN_ANY_POLICY | PLAN_SNAPSHOTS | PLAN_HALVES,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_CUT_BOTH, 2, 6, 500, 12000, 0, 0}, {FAULT_CUT, 0, 3, 200, 4000, 0, 0},
            {FAULT_KILL, 0, 3, 100, 8000, 0, 0}, {FAULT_POWER, 0, 3, 50, 3000, 0, 0},
            {FAULT_KILL_HALVED, 2, 6, 50, 1000, 0, 1}, {FAULT_LOST, 0, 1, 50, 5000, 0, 0},
        },
        .marks = {MARK_scored, MARK_links_cut, MARK_clashes, MARK_states, MARK_halves},
        .n_marks = 5,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT crdt DURABILITY memory",
                     "MODE multi CONFLICT lww"},
    },
    {
        .name = "multi-merges",
        .about = "MODE multi with PFADD, SETBIT, ZADD GT, and collections that expire "
                 "during partitions",
        .machines = 3, .shards = 1, .faults_ms = 25000, .crdt_clients = true, .merges = true,
        .traits = PLAN_SITES | PLAN_ANY_POLICY | PLAN_SNAPSHOTS,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_CUT_BOTH, 4, 8, 1000, 9000, 0, 0}, {FAULT_CUT, 0, 3, 200, 4000, 0, 0},
            {FAULT_KILL, 0, 3, 100, 6000, 0, 0}, {FAULT_POWER, 0, 2, 50, 3000, 0, 0},
        },
        .marks = {MARK_merged, MARK_restored, MARK_links_cut, MARK_states},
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
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_CUT_BOTH, 2, 4, 500, 4000, 0, 0}, {FAULT_CUT, 1, 3, 200, 3000, 0, 0},
            {FAULT_KILL, 1, 3, 50, 2000, 0, 0}, {FAULT_POWER, 0, 2, 50, 2000, 0, 0},
        },
        .marks = {MARK_extended, MARK_links_cut, MARK_kills},
        .n_marks = 3,
    },
    {
        .name = "multi-upgrade",
        .about = "MODE multi merge rules while the feature level rises from 3 to 4, and "
                 "partitioned replicas learn of it late",
        .machines = 3, .shards = 1, .faults_ms = 25000, .crdt_clients = true, .merges = true,
        .first_feature = META_FEATURE_MULTI,
        .traits = PLAN_SITES | PLAN_ANY_POLICY | PLAN_SNAPSHOTS,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_UPGRADE, 3, 6, 200, 2000, 0, 0}, {FAULT_CUT_BOTH, 2, 6, 500, 6000, 0, 0},
            {FAULT_CUT, 1, 4, 200, 4000, 0, 0}, {FAULT_KILL, 0, 2, 100, 4000, 0, 0},
        },
        .marks = {MARK_scored, MARK_merged, MARK_upgrades, MARK_raised},
        .n_marks = 4,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT lww",
                     "MODE multi CONFLICT siblings"},
    },
    {
        .name = "multi-joins",
        .about = "MODE multi under load grows from one server to five, with three "
                 "replicas",
        .machines = 5, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_SITES | PLAN_ANY_POLICY | PLAN_START_ALONE | PLAN_SNAPSHOTS,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_START, 4, 4, 0, 0, 0, 0}, {FAULT_KILL, 0, 4, 50, 2000, 0, 0},
            {FAULT_CUT, 0, 3, 200, 4000, 0, 0}, {FAULT_POWER, 0, 2, 100, 2000, 0, 0},
        },
        .marks = {MARK_answered, MARK_joins, MARK_clashes, MARK_states},
        .n_marks = 4,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT lww"},
    },
    {
        .name = "multi-backlog",
        .about = "MODE multi on healthy links, while slow disks and a low memory limit "
                 "cause backlogs",
        .machines = 3, .shards = 1, .faults_ms = 6000, .workload = &workload_multi_backlog,
        .traits = PLAN_LONG_LOGS, .memory_bytes = 8 << 20, .multi_work_max = 16,
        .net_us_low = 100, .net_us_high = 2000, .sync_us_low = 100, .sync_us_high = 2000,
        .faults = {
            /* With two stalled disks, a sender could not read its log, and a third server
             * would rightly relay its entries. */
            {FAULT_DISK_STALL, 1, 1, 1500, 3000, 0, 0},
        },
        .marks = {MARK_backlog, MARK_split},
        .n_marks = 2,
    },
    {
        .name = "multi-steps",
        .about = "MODE multi with so small a budget that entries and state transfers "
                 "take many steps, while servers are partitioned and killed",
        .machines = 3, .shards = 1, .faults_ms = 12000, .crdt_clients = true,
        .traits = PLAN_SITES | PLAN_ANY_POLICY | PLAN_SNAPSHOTS | PLAN_HALVES,
        .multi_work_max = 2,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_CUT_BOTH, 1, 3, 1000, 5000, 0, 0}, {FAULT_KILL, 1, 3, 50, 4000, 0, 0},
            {FAULT_POWER, 0, 2, 50, 2000, 0, 0}, {FAULT_BREAK, 2, 5, 0, 0, 0, 0},
        },
        .marks = {MARK_split, MARK_states, MARK_kills},
        .n_marks = 3,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT lww"},
    },
    {
        .name = "multi-mass",
        .about = "MODE multi where a few elements make a collection large, so that one "
                 "mass write deletes or hides it, during partitions and kills",
        .machines = 3, .shards = 1, .faults_ms = 15000, .crdt_clients = true, .merges = true,
        .traits = PLAN_SITES | PLAN_ANY_POLICY | PLAN_SNAPSHOTS | PLAN_HALVES,
        .multi_work_max = 4,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_CUT_BOTH, 3, 6, 1000, 6000, 0, 0}, {FAULT_KILL, 0, 2, 100, 4000, 0, 0},
            {FAULT_POWER, 0, 2, 50, 2000, 0, 0}, {FAULT_KILL_HALVED, 0, 2, 50, 1000, 0, 1},
        },
        .marks = {MARK_mass_removals, MARK_mass_hides, MARK_mass_scans, MARK_mass_resets,
                  MARK_states},
        .n_marks = 5,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT lww"},
    },
    {
        .name = "multi-forwarded",
        .about = "MODE multi through servers without a replica, while replicas are "
                 "partitioned, killed and drained",
        .machines = 5, .shards = 1, .faults_ms = 25000, .workload = &workload_counters,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 4000,
        .faults = {
            {FAULT_CUT, 10, 20, 500, 4000, 0, 0}, {FAULT_CUT_BOTH, 2, 5, 1000, 6000, 0, 0},
            {FAULT_KILL, 1, 4, 500, 6000, 0, 0}, {FAULT_POWER, 0, 2, 100, 3000, 0, 0},
            {FAULT_BREAK, 20, 40, 0, 0, 0, 0}, {FAULT_SLOW_LINKS, 4, 10, 1000, 5000, 10, 60},
            {FAULT_SERVER, 0, 2, 0, 0, META_COMMAND_DRAIN, META_COMMAND_ACTIVATE},
        },
        .marks = {MARK_links_cut, MARK_kills},
        .n_marks = 2,
    },
    {
        .name = "multi-members",
        .about = "MODE multi on five servers that are drained, removed and replaced "
                 "under load and faults",
        .machines = 5, .shards = 1, .faults_ms = 40000, .traits = PLAN_SITES | PLAN_ANY_POLICY,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 4000,
        .faults = {
            {FAULT_SERVER, 1, 4, 0, 0, META_COMMAND_DRAIN, META_COMMAND_ACTIVATE},
            {FAULT_SERVER, 0, 1, 0, 0, META_COMMAND_REMOVE, META_COMMAND_REPLACE},
            {FAULT_OUTCAST, 0, 1, 3000, 15000, 0, 0},
            {FAULT_KILL, 0, 5, 50, 4000, 0, 0}, {FAULT_CUT, 0, 3, 200, 4000, 0, 0},
            {FAULT_CUT_BOTH, 0, 3, 200, 6000, 0, 0}, {FAULT_POWER, 0, 3, 100, 3000, 0, 0},
        },
        .marks = {MARK_answered, MARK_server_orders, MARK_removed, MARK_clashes},
        .n_marks = 4,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT lww"},
    },
    {
        .name = "apart",
        .about = "cross-shard transactions: kills, pauses, partitions and leadership "
                 "transfers",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS | PLAN_ANY_POLICY,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 1, 6, 50, 4000, 0, 0}, {FAULT_PAUSE, 0, 4, 200, 5000, 0, 0},
            {FAULT_CUT, 0, 5, 200, 5000, 0, 0}, {FAULT_CUT_BOTH, 0, 5, 200, 5000, 0, 0},
            {FAULT_BREAK, 0, 4, 0, 0, 0, 0}, {FAULT_FAILOVER, 0, 5, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_unknown, MARK_transactions, MARK_elections,
                  MARK_failovers, MARK_watches_broken, MARK_serial},
        .n_marks = 7,
        .policies = {"MODE raft SHARDS 4", "MODE raft SHARDS 4 READ lease",
                     "MODE primary ACK 1 SHARDS 4 READ lease"},
    },
    {
        .name = "apart-upgrade",
        .about = "cross-shard transactions while the feature level rises from 3 to 4",
        .machines = 3, .shards = 1, .faults_ms = 10000, .first_feature = META_FEATURE_TXN,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {{FAULT_UPGRADE, 3, 6, 200, 1000, 0, 0}, {FAULT_CUT, 0, 2, 200, 2000, 0, 0}},
        .marks = {MARK_transactions, MARK_serial, MARK_upgrades, MARK_raised},
        .n_marks = 4,
        .policies = {"MODE raft SHARDS 4"},
    },
    {
        .name = "contention",
        .about = "cross-shard transactions compete for the same keys in any order, in a "
                 "healthy cluster with round trips of up to 20 ms",
        .machines = 3, .shards = 1, .faults_ms = 8000, .workload = &workload_contention,
        .net_us_low = 5000, .net_us_high = 10000, .sync_us_low = 100, .sync_us_high = 3000,
        .marks = {MARK_answered, MARK_transactions},
        .n_marks = 2,
        .policies = {"MODE raft SHARDS 4"},
    },
    {
        .name = "apart-steps",
        .about = "cross-shard transactions: coordinators are killed at any step, and "
                 "leaders just after election",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS | PLAN_ANY_POLICY,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL_ASKED, 6, 16, 50, 3000, 0, 1}, {FAULT_KILL_NEW_LEADER, 0, 6, 50, 3000, 0, 1},
            {FAULT_CUT, 0, 3, 200, 4000, 0, 0}, {FAULT_BREAK, 6, 24, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_unknown, MARK_transactions, MARK_moments, MARK_serial},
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
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_PAUSE_ASKED, 4, 10, 1000, 4500, 0, 3}, {FAULT_FAILOVER, 0, 8, 0, 0, 0, 0},
            {FAULT_BREAK, 0, 6, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_unknown, MARK_transactions, MARK_moments, MARK_pauses,
                  MARK_failovers, MARK_serial},
        .n_marks = 7,
        .policies = {"MODE raft SHARDS 6", "MODE raft SHARDS 12 READ lease"},
    },
    {
        .name = "apart-slow",
        .about = "cross-shard transactions on five servers: slow links, disk stalls and "
                 "power cuts",
        .machines = 5, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS | PLAN_ANY_POLICY,
        .net_us_low = 100, .net_us_high = 15000, .sync_us_low = 200, .sync_us_high = 20000,
        .faults = {
            {FAULT_SLOW_LINKS, 1, 5, 500, 6000, 3, 60}, {FAULT_DISK_STALL, 0, 4, 500, 6000, 0, 0},
            {FAULT_POWER, 1, 6, 50, 3000, 0, 0}, {FAULT_POWER_ALL, 0, 2, 100, 2000, 0, 0},
            {FAULT_FAILOVER, 0, 4, 0, 0, 0, 0}, {FAULT_CUT_BOTH, 0, 3, 200, 4000, 0, 0},
        },
        .marks = {MARK_answered, MARK_unknown, MARK_transactions, MARK_stalls, MARK_power_cuts,
                  MARK_serial},
        .n_marks = 6,
        .policies = {"MODE raft SHARDS 6", "MODE raft SHARDS 6 REPLICAS 5 READ lease"},
    },
    {
        .name = "apart-copied",
        .about = "cross-shard transactions during repeated backups of all shards",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS | PLAN_ANY_POLICY | PLAN_BACKUPS,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 0, 4, 50, 4000, 0, 0}, {FAULT_PAUSE, 0, 4, 200, 7000, 0, 0},
            {FAULT_CUT_BOTH, 0, 4, 200, 5000, 0, 0}, {FAULT_FAILOVER, 0, 6, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_transactions, MARK_serial, MARK_copies},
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
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_DEPOSE, 6, 10, 1500, 2500, 0, 0}, {FAULT_KILL_ASKED, 16, 30, 50, 400, 1, 1},
        },
        .marks = {MARK_answered, MARK_unknown, MARK_transactions, MARK_moments, MARK_serial},
        .n_marks = 5,
        .policies = {"MODE raft SHARDS 4", "MODE raft SHARDS 8"},
    },
    {
        .name = "apart-clocks",
        .about = "transactions that move keys with a TTL between shards whose leaders' "
                 "clocks differ",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS | PLAN_ANY_POLICY | PLAN_DEADLINES,
        .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_CLOCK_RATE, 6, 12, 1000, 4000, -300000, 300000}, {FAULT_FAILOVER, 0, 1, 0, 0, 0, 0},
            {FAULT_KILL, 0, 2, 50, 2000, 0, 0},
        },
        .marks = {MARK_transactions, MARK_clock_changes, MARK_moved, MARK_lapsed, MARK_serial},
        .n_marks = 5,
        .policies = {"MODE raft SHARDS 6"},
    },
    {
        .name = "apart-strays",
        .about = "cross-shard transactions with keys in a keyspace that is created and "
                 "dropped",
        .machines = 3, .shards = 1, .faults_ms = 25000,
        .traits = PLAN_CROSS_SHARD | PLAN_STRAYS | PLAN_TRANSACTIONS | PLAN_ANY_POLICY,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 0, 4, 50, 3000, 0, 0}, {FAULT_PAUSE, 0, 3, 200, 4000, 0, 0},
            {FAULT_CUT_BOTH, 0, 3, 200, 4000, 0, 0}, {FAULT_KILL_ASKED, 0, 6, 50, 3000, 0, 1},
            {FAULT_FAILOVER, 0, 4, 0, 0, 0, 0},
        },
        .marks = {MARK_answered, MARK_transactions, MARK_serial, MARK_keyspaces_made,
                  MARK_keyspaces_dropped},
        .n_marks = 5,
        .policies = {"MODE raft SHARDS 4", "MODE raft SHARDS 8 READ lease"},
    },
    {
        .name = "apart-moves",
        .about = "cross-shard transactions on five servers that are drained, removed "
                 "and replaced",
        .machines = 5, .shards = 1, .faults_ms = 30000,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS | PLAN_ANY_POLICY,
        .net_us_low = 100, .net_us_high = 5000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_SERVER, 3, 8, 0, 0, META_COMMAND_DRAIN, META_COMMAND_ACTIVATE},
            {FAULT_SERVER, 0, 1, 0, 0, META_COMMAND_REMOVE, META_COMMAND_REPLACE},
            {FAULT_KILL, 0, 4, 50, 4000, 0, 0}, {FAULT_CUT_BOTH, 0, 3, 200, 5000, 0, 0},
        },
        .marks = {MARK_answered, MARK_transactions, MARK_server_orders, MARK_serial},
        .n_marks = 4,
        .policies = {"MODE raft SHARDS 6", "MODE raft SHARDS 6 READ lease"},
    },
    {
        .name = "begin",
        .about = "shards are created while a server that should lead them goes down",
        .machines = 3, .shards = 6, .faults_ms = 8000, .traits = PLAN_BEGIN_SHORT,
        .net_us_low = 100, .net_us_high = 5000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 0, 3, 50, 3000, 0, 0}, {FAULT_CUT, 0, 3, 200, 3000, 0, 0},
        },
        .marks = {MARK_answered, MARK_elections},
        .n_marks = 2,
    },
    {
        .name = "everything",
        .about = "three servers with a few faults of most kinds",
        .machines = 3, .shards = 2, .faults_ms = 30000,
        .traits = PLAN_TRANSACTIONS | PLAN_SNAPSHOTS | PLAN_DEADLINES | PLAN_ONE_VICTIM,
        .net_us_low = 100, .net_us_high = 10000, .sync_us_low = 100, .sync_us_high = 10000,
        .faults = {
            {FAULT_KILL, 0, 4, 50, 3000, 0, 0}, {FAULT_POWER, 0, 4, 50, 3000, 0, 0},
            {FAULT_CUT, 0, 4, 200, 4000, 0, 0}, {FAULT_CUT_BOTH, 0, 3, 200, 4000, 0, 0},
            {FAULT_FRAMES, 0, 2, 1000, 6000, 0, 0}, {FAULT_PAUSE, 0, 2, 200, 5000, 0, 0},
            {FAULT_DISK_STALL, 0, 2, 1000, 6000, 0, 0}, {FAULT_SYNC_ERROR, 0, 2, 200, 2000, 0, 0},
            {FAULT_FLIP, 0, 1, 100, 2000, 1, 3}, {FAULT_WALL_JUMP, 0, 3, 0, 0, -60000, 60000},
            {FAULT_STOP, 0, 2, 100, 2000, 0, 0}, {FAULT_DISK_FULL, 0, 1, 500, 4000, 0, 0},
            {FAULT_FAILOVER, 0, 3, 0, 0, 0, 0}, {FAULT_POWER_ALL, 0, 1, 100, 2000, 0, 0},
        },
        .marks = {MARK_answered, MARK_unknown, MARK_transactions, MARK_snapshots},
        .n_marks = 4,
    },
};
/* clang-format on */
static const struct plan_table main_plans = PLAN_TABLE(plans);
extern const struct plan_table bootstrap_plans;
extern const struct plan_table catch_up_plans;
extern const struct plan_table paxos_plans;
extern const struct plan_table link_plans;
extern const struct plan_table placement_plans;
extern const struct plan_table far_plans;
extern const struct plan_table region_plans;
extern const struct plan_table repair_plans;
extern const struct plan_table checksum_plans;

static const struct plan_table *const tables[] = {
    &main_plans,   &bootstrap_plans, &paxos_plans,  &link_plans,     &placement_plans,
    &region_plans, &far_plans,       &repair_plans, &checksum_plans, &catch_up_plans,
};

uint32_t plan_count(void)
{
    uint32_t n = 0;

    for (size_t i = 0; i < sizeof tables / sizeof *tables; i++)
        n += tables[i]->n;
    return n;
}

const struct plan *plan_at(uint32_t index)
{
    const struct plan_table *const *table = tables;

    check(index < plan_count());
    for (; index >= (*table)->n; table++)
        index -= (*table)->n;
    return &(*table)->plans[index];
}

bool plan_reserves_keyspace(const struct plan *plan)
{
    return plan->collection_clients ||
           (plan->workload != NULL &&
            (plan->workload->open_loop || plan->workload->owns_keyspace));
}

const struct plan *plan_named(const char *name)
{
    for (uint32_t i = 0; i < plan_count(); i++)
        if (strcmp(plan_at(i)->name, name) == 0) return plan_at(i);
    return NULL;
}
