/* SPDX-License-Identifier: Apache-2.0 */
/* The plans that run the clients of other plans during reshardings. plan.h describes the
 * fields, and checkers/reshard_check.h has the rules. */
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

/* clang-format off */
#define LAN .net_us_low = 100, .net_us_high = 4000, .sync_us_low = 100, .sync_us_high = 4000
/* Crashes, partitions, pauses and leader transfers at the steps of a resharding. */
#define OUTAGES(few, many) {FAULT_RESHARD, few, many, 50, 2000, ACTION_KILL, ACTION_TRANSFER}
#define ACTIONS(action, few, many) {FAULT_RESHARD, few, many, 100, 2000, action, action}
#define ROUND_STEPS (1u << STEP_CAUGHT_UP | 1u << STEP_SEALED | 1u << STEP_END_SENT | \
                     1u << STEP_REPORTED)

static const struct plan plans[] = {
    {
        .name = "reshard",
        .about = "keyspaces get more and fewer shards under pipelines, with a fault at each step",
        .machines = 3, .shards = 1, .faults_ms = 8000, LAN,
        .traits = PLAN_PIPELINES | PLAN_TRANSACTIONS | PLAN_DEADLINES | PLAN_ANY_POLICY,
        .reshard = {.keyspaces = {"own", "own", "default"}, .may_flush_default = true},
        .faults = {
            OUTAGES(4, 8), ACTIONS(ACTION_CANCEL, 0, 1), ACTIONS(ACTION_FLUSH, 0, 2),
            {FAULT_KILL, 0, 1, 50, 1000, 0, 0}, {FAULT_BREAK, 0, 2, 0, 0, 0, 0},
        },
        .marks = {MARK_splits, MARK_merges, MARK_faults_at_begin, MARK_faults_at_copy,
                  MARK_faults_at_caught_up, MARK_faults_at_seal, MARK_faults_at_end,
                  MARK_faults_at_report, MARK_faults_at_cutover, MARK_faults_at_cleanup},
        .n_marks = 10,
        .policies = {"MODE raft", "MODE raft SHARDS 3 READ lease",
                     "MODE primary ACK 1 SHARDS 2 READ lease"},
    },
    {
        .name = "reshard-calm",
        .about = "pipelines and transactions get no error during reshardings without faults",
        .machines = 3, .shards = 1, .faults_ms = 3000, LAN, .reply_ms = 1000,
        .traits = PLAN_PIPELINES | PLAN_TRANSACTIONS | PLAN_CROSS_SHARD,
        .first_feature = META_FEATURE, .log_cache_bytes = 1 << 20,
        .reshard = {.keyspaces = {"default", "own"}},
        .marks = {MARK_splits, MARK_merges, MARK_adoptions, MARK_serial},
        .n_marks = 4,
    },
    {
        .name = "adopt",
        .about = "keyspaces adopt keys that are in use and are dropped again, with a fault at "
                 "each step",
        .machines = 3, .shards = 1, .faults_ms = 8000, LAN,
        .traits = PLAN_KEYSPACES | PLAN_PIPELINES,
        .reshard = {.keyspaces = {"fill", "fill", "default"}},
        .faults = {
            OUTAGES(3, 7), ACTIONS(ACTION_CANCEL, 1, 2), ACTIONS(ACTION_DISK_FULL, 0, 1),
            {FAULT_CUT, 0, 1, 200, 2000, 0, 0},
        },
        .marks = {MARK_adoptions, MARK_prefixes_reopened, MARK_keyspaces_dropped,
                  MARK_cancellations, MARK_attempts_restarted},
        .n_marks = 5,
    },
    {
        .name = "reshard-rounds",
        .about = "sealing rounds on five servers fail and are repeated, in keyspaces that "
                 "acknowledge writes before a sync",
        .machines = 5, .shards = 1, .faults_ms = 8000, LAN, .traits = PLAN_LOSSY,
        .reshard = {.keyspaces = {"own", "fill"}, .steps = ROUND_STEPS,
                    .adopt_options = "MODE primary ACK async DURABILITY memory READ any"},
        .faults = {
            {FAULT_RESHARD, 5, 9, 1000, 2000, ACTION_CUT_LINK, ACTION_STALL},
            ACTIONS(ACTION_KILL, 0, 2), ACTIONS(ACTION_FLUSH, 1, 3),
        },
        .marks = {MARK_cutovers, MARK_rounds_abandoned, MARK_late_destinations},
        .n_marks = 3,
        .policies = {"MODE primary ACK async DURABILITY memory READ any"},
    },
    {
        .name = "reshard-sessions",
        .about = "retried requests, and sessions that change servers, during reshardings",
        .machines = 4, .shards = 1, .faults_ms = 8000, LAN, .traits = PLAN_SESSIONS,
        .reshard = {.keyspaces = {"default", "any", "loose"}, .steps = ROUND_STEPS},
        .faults = {
            OUTAGES(1, 3), {FAULT_RESHARD, 2, 3, 3000, 5000, ACTION_ISOLATE, ACTION_ISOLATE},
        },
        .marks = {MARK_cutovers, MARK_repeats, MARK_resumed},
        .n_marks = 3,
    },
    {
        .name = "reshard-links",
        .about = "the leaders of sources receive late replies, repeat batches and miss rounds",
        .machines = 5, .shards = 1, .faults_ms = 10000, LAN, .is_long = true,
        .reshard = {.keyspaces = {"own"}, .steps = 1u << STEP_COPY | 1u << STEP_CAUGHT_UP | 1u << STEP_SEALED},
        .faults = {
            {FAULT_RESHARD, 8, 12, 300, 1800, ACTION_CUT_REPLIES, ACTION_CUT_REPLIES},
            {FAULT_RESHARD, 4, 8, 100, 500, ACTION_CUT_FOLLOWERS, ACTION_CUT_FOLLOWERS},
        },
        .marks = {MARK_cutovers, MARK_rounds_abandoned},
        .n_marks = 2,
        .policies = {"MODE raft SHARDS 2"},
    },
    {
        .name = "reshard-apart",
        .about = "cross-shard transactions during reshardings, with coordinators that fail",
        .machines = 3, .shards = 1, .faults_ms = 10000, LAN, .is_long = true,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS | PLAN_ANY_POLICY,
        .first_feature = META_FEATURE, .log_cache_bytes = 1 << 20, .reshard = {.keyspaces = {"own"}},
        .faults = {
            OUTAGES(2, 6), {FAULT_KILL_ASKED, 1, 4, 50, 1500, 0, 1},
            {FAULT_PAUSE_ASKED, 0, 2, 500, 2000, 0, 0}, ACTIONS(ACTION_CANCEL, 0, 1),
        },
        .marks = {MARK_cutovers, MARK_transactions, MARK_moments, MARK_serial},
        .n_marks = 4,
        .policies = {"MODE raft SHARDS 3", "MODE primary ACK 1 SHARDS 2 READ lease"},
    },
    {
        .name = "reshard-backups",
        .about = "backups of all shards, and cross-shard transactions, during reshardings",
        .machines = 3, .shards = 1, .faults_ms = 10000, LAN, .is_long = true,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS | PLAN_BACKUPS,
        .first_feature = META_FEATURE, .log_cache_bytes = 1 << 20,
        .reshard = {.keyspaces = {"own", "default"}},
        .faults = {OUTAGES(1, 4), {FAULT_KILL_ASKED, 0, 2, 50, 1500, 0, 1}},
        .marks = {MARK_cutovers, MARK_adoptions, MARK_copies, MARK_serial},
        .n_marks = 4,
    },
    {
        .name = "reshard-trees",
        .about = "collections and scripts during reshardings, with short logs and snapshots",
        .machines = 3, .shards = 1, .faults_ms = 10000, LAN, .is_long = true,
        .collection_clients = true, .traits = PLAN_SNAPSHOTS | PLAN_HALVES,
        .reshard = {.keyspaces = {"own", "default"}},
        .faults = {
            OUTAGES(2, 6), {FAULT_KILL_HALVED, 0, 2, 20, 500, 0, 1},
            {FAULT_CUT_BOTH, 0, 2, 500, 3000, 0, 0},
        },
        .marks = {MARK_cutovers, MARK_adoptions, MARK_collected, MARK_snapshots},
        .n_marks = 4,
    },
    {
        .name = "reshard-streams",
        .about = "consumer groups with blocked readers during reshardings",
        .machines = 4, .shards = 1, .faults_ms = 10000, LAN, .is_long = true,
        .workload = &workload_streams, .traits = PLAN_ANY_POLICY, .reshard = {.keyspaces = {"own"}},
        .faults = {OUTAGES(2, 6), ACTIONS(ACTION_CANCEL, 0, 1)},
        .marks = {MARK_cutovers, MARK_consumed},
        .n_marks = 2,
        .policies = {"MODE raft", "MODE primary ACK 1 READ lease"},
    },
    {
        .name = "reshard-queues",
        .about = "job queues with blocked workers during reshardings",
        .machines = 4, .shards = 1, .faults_ms = 12000, LAN, .is_long = true,
        .queue_clients = true, .reshard = {.keyspaces = {"default"}},
        .faults = {OUTAGES(1, 4)},
        .marks = {MARK_cutovers, MARK_jobs_got, MARK_jobs_moved, MARK_news_read},
        .n_marks = 4,
    },
    {
        .name = "reshard-locks",
        .about = "clients compete for a lock during reshardings, while wall clocks jump",
        .machines = 3, .shards = 1, .faults_ms = 12000, LAN, .is_long = true,
        .traits = PLAN_LOCKS, .reshard = {.keyspaces = {"default"}},
        .faults = {OUTAGES(1, 5), {FAULT_WALL_JUMP, 0, 3, 0, 0, -2000, 2000}},
        .marks = {MARK_cutovers, MARK_locked, MARK_fenced},
        .n_marks = 3,
    },
    {
        .name = "reshard-expiry",
        .about = "TTLs during reshardings, while one wall clock is wrong by hours",
        .machines = 3, .shards = 1, .faults_ms = 15000, LAN, .is_long = true,
        .traits = PLAN_WRONG_CLOCK | PLAN_DEADLINES, .reshard = {.keyspaces = {"default"}},
        .faults = {OUTAGES(1, 4), {FAULT_WALL_JUMP, 1, 3, 0, 0, -18000000, 18000000}},
        .marks = {MARK_cutovers, MARK_minded, MARK_lapsed},
        .n_marks = 3,
    },
    {
        .name = "reshard-watches",
        .about = "reshardings between WATCH and EXEC",
        .machines = 3, .shards = 1, .faults_ms = 15000, LAN, .is_long = true,
        .traits = PLAN_WATCHERS, .log_cache_bytes = 1 << 20, .reshard = {.keyspaces = {"own", "fill"}},
        .faults = {OUTAGES(0, 4)},
        .marks = {MARK_cutovers, MARK_transactions, MARK_watches_broken},
        .n_marks = 3,
        .policies = {"MODE raft"},
    },
    {
        .name = "reshard-scans",
        .about = "KEYS and SCAN return every key during reshardings",
        .machines = 4, .shards = 1, .faults_ms = 6000, LAN, .is_long = true,
        .workload = &workload_reshard_scans, .reshard = {.keyspaces = {"default", "own", "fill"}},
        .faults = {OUTAGES(0, 3)},
        .marks = {MARK_cutovers, MARK_adoptions, MARK_listed},
        .n_marks = 3,
    },
    {
        .name = "reshard-caches",
        .about = "client-side caching and keyspace events during reshardings",
        .machines = 3, .shards = 1, .faults_ms = 10000, LAN, .is_long = true,
        .caching_clients = true, .reshard = {.keyspaces = {"own"}},
        .faults = {OUTAGES(0, 3)},
        .marks = {MARK_cutovers, MARK_heard, MARK_invalidated},
        .n_marks = 3,
        .policies = {"MODE raft"},
    },
    {
        .name = "reshard-evict",
        .about = "a keyspace evicts keys during reshardings",
        .machines = 3, .shards = 1, .faults_ms = 7000, LAN, .is_long = true,
        .workload = &workload_eviction, .traits = PLAN_ANY_POLICY, .log_cache_bytes = 1 << 20,
        .reshard = {.keyspaces = {"own"}},
        .faults = {OUTAGES(1, 3)},
        .marks = {MARK_cutovers, MARK_evictions, MARK_size_recounts},
        .n_marks = 3,
        .policies = {"MODE raft EVICT lru SHARDS 2 MAXMEMORY 24000",
                     "MODE primary READ any EVICT lfu MAXMEMORY 24000"},
    },
    {
        .name = "reshard-force",
        .about = "FAILOVER FORCE at each step of a resharding",
        .machines = 5, .shards = 1, .faults_ms = 15000, LAN, .is_long = true,
        .traits = PLAN_LOSSY | PLAN_ANY_POLICY | PLAN_LONG_LOGS, .reshard = {.keyspaces = {"own"}},
        .faults = {{FAULT_RESHARD, 1, 3, 3000, 6000, ACTION_FORCE, ACTION_FORCE}, OUTAGES(0, 2)},
        .marks = {MARK_cutovers, MARK_epochs, MARK_attempts_restarted},
        .n_marks = 3,
        .policies = {"MODE primary ACK 1 READ lease", "MODE raft READ lease",
                     "MODE primary FAILOVER manual READ lease"},
    },
    {
        .name = "reshard-recover",
        .about = "two of three machines are lost at a step of a resharding, and the third is "
                 "recovered",
        .machines = 5, .shards = 1, .faults_ms = 15000, LAN, .is_long = true,
        .traits = PLAN_LOSSY | PLAN_RECOVERS, .reshard = {.keyspaces = {"default", "fill"}},
        .faults = {{FAULT_RESHARD, 1, 1, 5000, 8000, ACTION_DISASTER, ACTION_DISASTER}},
        .marks = {MARK_cutovers, MARK_recovered},
        .n_marks = 2,
    },
    {
        .name = "reshard-moves",
        .about = "reshardings on five servers that are drained and removed, and whose disks "
                 "fill up",
        .machines = 5, .shards = 1, .faults_ms = 15000, LAN, .is_long = true,
        .traits = PLAN_TRANSACTIONS, .reshard = {.keyspaces = {"default", "fill"}},
        .faults = {
            {FAULT_SERVER, 2, 5, 0, 0, META_COMMAND_DRAIN, META_COMMAND_ACTIVATE},
            {FAULT_SERVER, 0, 1, 0, 0, META_COMMAND_REMOVE, META_COMMAND_REPLACE},
            ACTIONS(ACTION_DISK_FULL, 1, 3), OUTAGES(0, 3), {FAULT_FRAMES, 0, 1, 1000, 4000, 0, 0},
        },
        .marks = {MARK_cutovers, MARK_server_orders, MARK_cancellations},
        .n_marks = 3,
    },
};
/* clang-format on */
const struct plan_table reshard_plans = PLAN_TABLE(plans);
