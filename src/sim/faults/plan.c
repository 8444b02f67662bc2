/* SPDX-License-Identifier: Apache-2.0 */
#include "sim/faults/plan.h"

#include "sim/workloads/workload.h"

/* clang-format off */
const struct plan plans[] = {
    {
        .name = "alone", .about = "one server: killed, power cut, slow disk",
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
        .name = "recycled", .about = "one server whose log files are small and used again at once: "
                                     "killed, and without power, again and again",
        .machines = 1, .shards = 1, .faults_ms = 30000,
        .net_us_low = 50, .net_us_high = 500, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {{FAULT_KILL, 10, 30, 20, 300, 0, 0}, {FAULT_POWER, 20, 50, 20, 300, 0, 0}},
        .marks = {MARK_answered, MARK_power_cuts, MARK_kills, MARK_leftovers, MARK_torn_tails},
        .n_marks = 5,
        .segment_bytes = 4096,
    },
    {
        .name = "network", .about = "three servers: links cut one way and both, slow, broken; "
                                    "frames lost, doubled, overtaken",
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
        .name = "crashes", .about = "three servers killed, paused, stopped, with links cut",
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
        .name = "halves", .about = "killed, or without power, as a checkpoint is half written",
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
        .name = "trees", .about = "collections, and scripts on them: kills, power cuts, links cut, "
                                  "and logs so short that snapshots are needed",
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
        .name = "trees-halves", .about = "the same, killed or without power as a checkpoint is half "
                                         "written",
        .machines = 3, .shards = 1, .faults_ms = 15000, .collection_clients = true,
        .traits = PLAN_HALVES | PLAN_ANY_POLICY,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {{FAULT_KILL_HALVED, 8, 16, 20, 500, 0, 1}, {FAULT_POWER_ALL, 0, 1, 0, 0, 0, 0}},
        .marks = {MARK_collected, MARK_halves, MARK_power_cuts},
        .n_marks = 3,
        .policies = {"MODE raft", "MODE primary ACK 1", "MODE raft SHARDS 2"},
    },
    {
        .name = "trees-async", .about = "the same where leaders that are cut off go on, and followers "
                                        "show what is taken back later",
        .machines = 3, .shards = 1, .faults_ms = 15000, .collection_clients = true, .traits = PLAN_LOSSY,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {{FAULT_CUT_BOTH, 3, 8, 1500, 4000, 0, 0}, {FAULT_KILL, 0, 3, 50, 2000, 0, 0}},
        .marks = {MARK_collected, MARK_discarded, MARK_ahead},
        .n_marks = 3,
        .policies = {"MODE primary ACK async READ any"},
    },
    {
        .name = "scripts", .about = "the same where each entry travels alone and frames are lost, so that "
                                    "followers and new leaders have one entry without the next",
        .machines = 3, .shards = 1, .faults_ms = 15000, .collection_clients = true,
        .traits = PLAN_SINGLE_ENTRIES | PLAN_ANY_POLICY,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {{FAULT_FRAMES, 3, 5, 3000, 8000, 0, 0}, {FAULT_KILL, 1, 4, 50, 1000, 0, 0}},
        .marks = {MARK_collected, MARK_spent, MARK_failed, MARK_frames_dropped},
        .n_marks = 4,
        .policies = {"MODE raft READ any", "MODE primary ACK 1 READ any"},
    },
    {
        .name = "chunks", .about = "long strings that change in parts: kills, also as a checkpoint is "
                                   "half written, power cuts, links cut, snapshots",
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
        .name = "hash-order", .about = "small hashes keep their insertion order through kills, power cuts, "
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
        .name = "pauses", .about = "leaders that stand still and wake with requests waiting",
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
        .name = "paxos", .about = "keys that three servers agree on without a leader: killed, without "
                                  "power, standing still, cut off",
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
        .name = "paxos-retries", .about = "requests for them that are repeated with their id; deadlines, "
                                          "and clocks that run as they like",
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
        .name = "paxos-keyless", .about = "keys are listed, counted and flushed at servers that have "
                                          "missed writes or are partitioned",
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
        .name = "paxos-kills", .about = "one server of three is killed again and again: nobody else waits",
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
        .name = "paxos-joins", .about = "keys that are agreed on by one server, and then by three of five",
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
        .name = "paxos-members", .about = "they are agreed on while members are drained, removed, "
                                          "replaced and killed",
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
        .name = "paxos-lost", .about = "they are agreed on while one disk after the other is lost",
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
        .name = "queues", .about = "workers wait for jobs, give up and hang up, and nothing fails",
        .machines = 3, .shards = 1, .faults_ms = 15000, .queue_clients = true,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .marks = {MARK_jobs_got, MARK_jobs_moved, MARK_news_read},
        .n_marks = 3,
    },
    {
        .name = "queues-lost", .about = "they wait, one at a server without a replica, while servers "
                                        "are killed, stand still and are cut off",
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
        .name = "queues-cut", .about = "they keep their connections, so that only UNCERTAIN can "
                                       "explain a lost job, while replies between servers are held up",
        .machines = 3, .shards = 1, .faults_ms = 30000, .queue_clients = true,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 1000, .sync_us_high = 8000,
        .faults = {{FAULT_CUT, 2, 5, 1500, 4000, 0, 0}, {FAULT_PAUSE, 3, 5, 2500, 4000, 1, 1}},
        .marks = {MARK_jobs_got, MARK_elections},
        .n_marks = 2,
    },
    {
        .name = "streams", .about = "groups share the entries of a stream: kills, power cuts, links cut, "
                                    "and logs so short that snapshots are needed",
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
        .name = "streams-cut", .about = "readers keep their connections, one at a server without a "
                                        "replica, while leaders stand still, are cut off and hand over",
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
        .name = "functions", .about = "a library is replaced and called, with few faults, so that all "
                                      "servers can often be reached",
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
        .name = "databases", .about = "ten numbered databases are created, flushed, and keys moved "
                                      "between them: kills, power cuts, links cut, snapshots",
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
        .name = "open-raft", .about = "open-loop clients of a healthy MODE raft keyspace",
        .machines = 4, .shards = 1, .faults_ms = 2000, .workload = &workload_open_loop,
        .traits = PLAN_ANY_POLICY,
        .net_us_low = 20000, .net_us_high = 20000, .sync_us_low = 100, .sync_us_high = 3000,
        .marks = {MARK_overlapped},
        .n_marks = 1,
        .policies = {"MODE raft", "MODE raft READ lease", "MODE raft READ any"},
    },
    {
        .name = "open-primary", .about = "open-loop clients of a healthy MODE primary keyspace",
        .machines = 4, .shards = 1, .faults_ms = 2000, .workload = &workload_open_loop,
        .traits = PLAN_ANY_POLICY,
        .net_us_low = 20000, .net_us_high = 20000, .sync_us_low = 100, .sync_us_high = 3000,
        .marks = {MARK_overlapped},
        .n_marks = 1,
        .policies = {"MODE primary ACK async", "MODE primary ACK 1", "MODE primary ACK all",
                     "MODE primary ACK async DURABILITY memory READ any"},
    },
    {
        .name = "open-multi", .about = "open-loop clients of a healthy MODE multi keyspace",
        .machines = 4, .shards = 1, .faults_ms = 2000, .workload = &workload_open_loop,
        .traits = PLAN_ANY_POLICY,
        .net_us_low = 20000, .net_us_high = 20000, .sync_us_low = 100, .sync_us_high = 3000,
        .marks = {MARK_overlapped},
        .n_marks = 1,
        .policies = {"MODE multi", "MODE multi DURABILITY memory"},
    },
    {
        .name = "open-paxos", .about = "open-loop clients of a healthy MODE paxos keyspace",
        .machines = 4, .shards = 1, .faults_ms = 2000, .workload = &workload_open_loop,
        .net_us_low = 20000, .net_us_high = 20000, .sync_us_low = 100, .sync_us_high = 3000,
        .marks = {MARK_overlapped},
        .n_marks = 1,
        .policies = {"MODE paxos"},
    },
    {
        .name = "open-faults", .about = "open-loop clients while servers are killed, paused and partitioned",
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
        .name = "locks", .about = "one lock that four clients want, while its leader is killed, stands "
                                  "still, is cut off, and wall clocks jump",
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
        .name = "lock-transfers", .about = "locks, one of them abandoned, during planned leader transfers",
        .machines = 3, .shards = 1, .faults_ms = 40000, .traits = PLAN_LOCKS,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_FAILOVER, 12, 24, 0, 0, 0, 0}, {FAULT_STOP, 0, 1, 50, 2000, 0, 0},
        },
        .marks = {MARK_locked, MARK_fenced, MARK_failovers},
        .n_marks = 3,
    },
    {
        .name = "lock-transfer-faults", .about = "locks during leader transfers that fail, are delayed or "
                                                 "meet a crash, with drifting clocks",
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
        .name = "channels", .about = "clients that listen to a channel, and that leave it, while others "
                                     "send messages there, and nothing fails",
        .machines = 3, .shards = 1, .faults_ms = 15000, .pubsub_clients = true,
        .net_us_low = 100, .net_us_high = 8000, .sync_us_low = 100, .sync_us_high = 3000,
        .marks = {MARK_heard},
        .n_marks = 1,
    },
    {
        .name = "caches", .about = "clients with caches hear keyspace events, where answers may be lost",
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
        .name = "caches-strict", .about = "the same where none is lost, and replies wait for a majority",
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
        .name = "channels-lost", .about = "the same while servers are killed and stand still, and "
                                          "connections break",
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
        .name = "waitaof", .about = "writes under DURABILITY memory are followed by WAITAOF, and all "
                                    "machines lose power",
        .machines = 3, .shards = 1, .faults_ms = 20000, .workload = &workload_synced_writes,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_POWER_ALL, 2, 4, 50, 1000, 0, 0}, {FAULT_KILL, 0, 3, 50, 1000, 0, 0},
            {FAULT_BREAK, 0, 3, 0, 0, 0, 0},
        },
        .marks = {MARK_held, MARK_power_cuts},
        .n_marks = 2,
    },
    {
        .name = "outages", .about = "four servers, so many killed and paused for long that a "
                                    "majority is often away",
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
        .name = "links", .about = "three servers: single links break for a long time, in one direction "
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
        .name = "relays", .about = "five servers: many links break and heal under pipelines, while "
                                   "the servers that relay are paused and killed",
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
        .name = "pipelines", .about = "much of one key asked at once on each connection, while "
                                      "leaders hand over, stand still, are cut off and killed",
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
        .name = "elections", .about = "slow disks, links cut for long, power cuts of an instant: "
                                      "votes half written and asked for again",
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
        .name = "power", .about = "power cuts of one and of all, unsynced writes lost or torn",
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
        .name = "damage", .about = "bits flipped in one log of three, and that one repaired",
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
        .name = "lost-parts", .about = "sectors that cannot be read, log files that lost their end, "
                                       "commits of the engine that fail, on one of three",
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
        .name = "worn", .about = "the log of one of three hit again and again, also while a "
                                 "checkpoint is half written",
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
        .name = "slow-disks", .about = "disks that are slow, stand still, or fail a sync",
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
        .name = "full-disks", .about = "disks that fill up and are freed again",
        .machines = 3, .shards = 1, .faults_ms = 25000, .traits = PLAN_SNAPSHOTS,
        .net_us_low = 100, .net_us_high = 3000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_DISK_FULL, 2, 8, 1000, 8000, 0, 0}, {FAULT_KILL, 0, 3, 50, 2000, 0, 0},
        },
        .marks = {MARK_creates_refused, MARK_answered},
        .n_marks = 2,
    },
    {
        .name = "errnos", .about = "one server whose writes are told every errno there is, at every "
                                   "place, and that loses its power",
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
        .name = "three-errnos", .about = "the same of three servers, with snapshots",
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
        .name = "clocks", .about = "clocks that run at half or twice the rate, walls that jump",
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
        .name = "hours", .about = "one wall clock of three that is hours off, or jumps by hours, "
                                  "under crashes and cuts: deadlines are minded",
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
        .name = "leases", .about = "reads by lease, clocks within the bound, hand-overs",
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
        .name = "joins", .about = "one server with data grows to five under load",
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
        .name = "snapshots", .about = "logs so short that followers who were away need snapshots",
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
        .name = "retries", .about = "requests repeated with their id, sessions that move on, "
                                    "under crashes and cuts",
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
        .name = "large", .about = "values of up to a few MB, in pieces",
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
        .name = "overwrites", .about = "five servers, large entries over slow links, leaders cut "
                                       "off and killed: tails of old terms",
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
        .name = "backups", .about = "backups taken while clients write, under crashes, cuts, pauses",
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
        .name = "shards", .about = "eight shards on three servers, crashes and cuts",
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
        .name = "idle", .about = "56 shards that few ask for, so that most are silent: kills, cuts, "
                                 "pauses, lost frames",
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
        .name = "membership", .about = "five servers, the number of replicas going up and down",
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
        .name = "primary", .about = "leader-follower, answered by one follower of two: kills, cuts",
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
        .name = "minority", .about = "five servers, two copies are enough: elections need four votes",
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
        .name = "memory", .about = "written and not synced: one machine of three loses its power",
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
        .name = "async", .about = "answered before anybody else has it: what is lost is kept aside",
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
        .name = "overtaken", .about = "the same with logs so short that a snapshot takes the place of "
                                      "what was answered; killed as it has",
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
        .name = "ahead", .about = "the same of five servers, read where it has arrived: leaders are "
                                  "cut off with some of them",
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
        .name = "watches", .about = "WATCH and EXEC with time between, where answers may be lost",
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
        .name = "lags", .about = "reads at followers within MAXLAG: clocks off by a tenth, walls "
                                 "that jump, links cut and slow, pauses, frames lost and late",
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
        .name = "alters", .about = "a keyspace that moves between strategies under load",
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
        .name = "old-terms", .about = "leaders cut off with long tails, new ones killed with their "
                                      "first entry or at their first commit: figure 8",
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
        .name = "joints", .about = "three members become one and five and three again, cut in two "
                                   "as each joint membership begins",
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
        .name = "secrets", .about = "servers that know a secret, and are started with a wrong one",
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
        .name = "keyspaces", .about = "keyspaces that come and go with their key in use, "
                                      "crashes and cuts",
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
        .name = "moving", .about = "the same with much of the key asked at once on each connection",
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
        .name = "leaving", .about = "five servers that are drained, removed, replaced, under "
                                    "load and faults",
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
        .name = "upgrades", .about = "servers get a newer version one by one, some the old one again, "
                                     "under crashes and cuts",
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
        .name = "force", .about = "leaders and majorities that die or are cut off, and an operator "
                                  "who does without their consent",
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
        .name = "short-logs", .about = "the same where logs reach back for a moment only: what can't be "
                                       "kept aside is told",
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
        .name = "reliefs", .about = "replicas that take the places of others, and an operator who "
                                    "names a leader meanwhile",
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
        .name = "fences", .about = "leaders that an operator does without, and that are back with a "
                                   "follower which was asked, before it hears the new one",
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
        .name = "replace", .about = "five servers, and one that is gone for so long that another "
                                    "takes its place, under load and faults",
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
        .name = "lost-disks", .about = "one machine of three loses its disk, and comes again under its "
                                       "name; then another; some disks are found later",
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
        .name = "recover", .about = "two of three machines are lost, the third is recovered; new ones "
                                    "join it, and old ones come back",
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
        .name = "multi", .about = "three sites that write one keyspace: links cut, slow, broken, "
                                  "servers killed, without power, paused",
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
        .name = "multi-away", .about = "the same, where one is away for longer than the others' logs "
                                       "reach back, or loses its disk",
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
        .name = "multi-clocks", .about = "the same, where clocks run at other rates and jump by hours",
        .machines = 3, .shards = 1, .faults_ms = 30000, .traits = PLAN_SITES | PLAN_ANY_POLICY,
        .net_us_low = 100, .net_us_high = 5000, .sync_us_low = 100, .sync_us_high = 3000,
        .faults = {
            {FAULT_WALL_JUMP, 2, 8, 0, 0, -18000000, 18000000},
            {FAULT_CLOCK_RATE, 0, 4, 500, 10000, -200, 200},
            /* No link is cut: a start that hears no majority for 3 s believes its own clock. */
            {FAULT_KILL, 0, 5, 50, 1000, 0, 0}, {FAULT_PAUSE, 0, 3, 200, 1000, 0, 0},
        },
        .marks = {MARK_answered, MARK_clock_changes, MARK_clashes},
        .n_marks = 3,
        .policies = {"MODE multi CONFLICT lww", "MODE multi CONFLICT crdt"},
    },
    {
        .name = "multi-copies", .about = "four sites, of which one is put back to older copies of its "
                                         "disk; or all lose what was not synced",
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
        .name = "multi-large", .about = "three sites with values of a MB, in pieces",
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
        .name = "multi-types", .about = "three sites that write the same collections, are away for long, "
                                        "and are killed within checkpoints",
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
        .name = "multi-merges", .about = "three sites with sketches, bitmaps, high scores and collections "
                                         "that expire while the sites are partitioned",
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
        .name = "multi-upgrade", .about = "the same while the feature level rises from 3 to 4, and "
                                          "partitioned sites learn of it late",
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
        .name = "multi-joins", .about = "one site under load grows to three, of five servers",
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
        .name = "multi-forwarded", .about = "connections through servers without a site, while sites "
                                            "are partitioned, killed and drained",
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
        .name = "multi-members", .about = "sites of five servers that are drained, removed, replaced, "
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
        .name = "apart", .about = "transactions over several shards, whose leaders are killed, stand "
                                  "still, are cut off, and hand over",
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
        .name = "apart-steps", .about = "the same, whose coordinators are killed at any step, and "
                                        "leaders as they begin",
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
        .name = "apart-wakes", .about = "the same, whose coordinators stand still at any step, while "
                                        "leaders hand over, and wake",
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
        .name = "apart-slow", .about = "the same of five servers, with slow links, disks that stand "
                                       "still, power cuts of one and of all",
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
        .name = "apart-copied", .about = "the same, while all shards are copied together, again and again",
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
        .name = "apart-deposed", .about = "the same of five servers, whose leaders are deposed and do "
                                          "not hear of it",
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
        .name = "apart-clocks", .about = "transactions that move keys with a TTL between shards whose "
                                         "leaders' clocks differ",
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
        .name = "apart-strays", .about = "the same, with keys in a keyspace that comes and goes",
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
        .name = "apart-moves", .about = "the same of five servers, whose shards move as servers are drained, "
                                        "removed, replaced",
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
        .name = "begin", .about = "shards that begin while a server goes that should lead them",
        .machines = 3, .shards = 6, .faults_ms = 8000, .traits = PLAN_BEGIN_SHORT,
        .net_us_low = 100, .net_us_high = 5000, .sync_us_low = 100, .sync_us_high = 5000,
        .faults = {
            {FAULT_KILL, 0, 3, 50, 3000, 0, 0}, {FAULT_CUT, 0, 3, 200, 3000, 0, 0},
        },
        .marks = {MARK_answered, MARK_elections},
        .n_marks = 2,
    },
    {
        .name = "everything", .about = "three or five servers, a little of all at once",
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
const uint32_t n_plans = sizeof plans / sizeof plans[0];

bool plan_reserves_keyspace(const struct plan *plan)
{
    return plan->collection_clients ||
           (plan->workload != NULL && plan->workload->open_loop);
}

const struct plan *plan_named(const char *name)
{
    for (uint32_t i = 0; i < n_plans; i++)
        if (strcmp(plans[i].name, name) == 0) return &plans[i];
    return NULL;
}
