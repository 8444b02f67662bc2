/* SPDX-License-Identifier: Apache-2.0 */
/* The plans that run the clients of other plans during reshardings. plan.h describes the
 * fields, and checkers/reshard_check.h has the rules. */
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

/* clang-format off */
#define LAN .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 4000
/* Crashes, partitions, pauses and leader transfers at the steps of a resharding. */
#define OUTAGES(min, max) {FAULT_RESHARD, min, max, 50, 2000, ACTION_KILL, ACTION_FAILOVER}
#define ACTIONS(action, min, max) {FAULT_RESHARD, min, max, 100, 2000, action, action}
#define ROUND_STEPS (1u << STEP_CAUGHT_UP | 1u << STEP_SEALED | 1u << STEP_END_LOGGED |            \
                     1u << STEP_CUTOVER_LOGGED)
#define MODE_CHANGES .workload = &workload_mode_change, .policies = {"MODE raft"},                  \
                     .initial_level = META_FEATURE_LEVEL_MAX
#define SEALS(policy) .workload = &workload_mode_change, .policies = {policy},                      \
                      .initial_level = META_FEATURE_LEVEL_MAX,                                     \
                      .reshard = {.keyspaces = {"own"}, .step_mask = ROUND_STEPS | 1u << STEP_CUTOVER}
#define SEAL_FAULTS OUTAGES(3, 6), ACTIONS(ACTION_CUT_LINK, 1, 3), ACTIONS(ACTION_ISOLATE, 1, 2),  \
                    ACTIONS(ACTION_POWER_LOSS, 1, 3), ACTIONS(ACTION_CANCEL, 0, 1),                \
                    {FAULT_PARTITION_ONEWAY, 0, 2, 200, 2000, 0, 0}

static const struct plan plans[] = {
    {
        .name = "reshard",
        .about = "keyspaces get more and fewer shards under pipelines, with a fault at each step",
        .machines = 3, .shards = 1, .faults_ms = 8000, LAN,
        .traits = PLAN_PIPELINES | PLAN_TRANSACTIONS | PLAN_TTLS | PLAN_ANY_POLICY,
        .reshard = {.keyspaces = {"own", "own", "default"}, .may_flush_default = true},
        .faults = {
            OUTAGES(4, 8), ACTIONS(ACTION_CANCEL, 0, 1), ACTIONS(ACTION_FLUSH, 0, 2),
            {FAULT_KILL, 0, 1, 50, 1000, 0, 0}, {FAULT_DISCONNECT, 0, 2, 0, 0, 0, 0},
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
        .machines = 3, .shards = 1, .faults_ms = 3000, LAN, .reply_max_ms = 1000,
        .traits = PLAN_PIPELINES | PLAN_TRANSACTIONS | PLAN_CROSS_SHARD,
        .initial_level = META_FEATURE_LEVEL_MAX, .log_cache_bytes = 1 << 20,
        .reshard = {.keyspaces = {"default", "own"}},
        .marks = {MARK_splits, MARK_merges, MARK_adoptions, MARK_serializable_histories},
        .n_marks = 4,
    },
    {
        .name = "mode-change",
        .about = "a keyspace goes through all twelve changes of mode, with a fault at each step",
        .machines = 4, .shards = 1, .faults_ms = 15000, LAN, MODE_CHANGES,
        .reshard = {.keyspaces = {"own"}, .changes_mode = true},
        .faults = {
            OUTAGES(4, 8), ACTIONS(ACTION_CANCEL, 0, 2),
            {FAULT_KILL, 0, 1, 50, 1000, 0, 0}, {FAULT_PARTITION, 0, 2, 500, 4000, 0, 0},
        },
        .marks = {MARK_mode_cycles, MARK_rounds_abandoned, MARK_attempts_restarted,
                  MARK_cancellations},
        .n_marks = 4,
    },
    {
        .name = "mode-change-calm",
        .about = "pipelines, sessions and WAIT get no error during changes of mode without faults",
        .machines = 4, .shards = 1, .faults_ms = 3000, LAN, MODE_CHANGES,
        .reshard = {.keyspaces = {"own"}, .changes_mode = true},
        .marks = {MARK_mode_cycles, MARK_sessions_resumed},
        .n_marks = 2,
    },
    {
        .name = "mode-change-stale",
        .about = "sessions move to servers that have missed a change of mode",
        .machines = 4, .shards = 1, .faults_ms = 20000, LAN, MODE_CHANGES, .is_long = true,
        .reshard = {.keyspaces = {"own"}, .changes_mode = true, .step_mask = 1u << STEP_CAUGHT_UP},
        .faults = {{FAULT_RESHARD, 8, 12, 1000, 2000, ACTION_ISOLATE, ACTION_ISOLATE}},
        .marks = {MARK_mode_cycles, MARK_sessions_resumed},
        .n_marks = 2,
    },
    {
        .name = "seal-multi",
        .about = "the sealing rounds of a MODE multi keyspace meet partitions and crashes",
        .machines = 4, .shards = 1, .faults_ms = 8000, LAN, SEALS("MODE multi"),
        .faults = {SEAL_FAULTS},
        .marks = {MARK_leaderless_seals, MARK_cutovers, MARK_rounds_abandoned},
        .n_marks = 3,
    },
    {
        .name = "seal-paxos",
        .about = "the sealing rounds of a MODE paxos keyspace meet partitions and crashes",
        .machines = 4, .shards = 1, .faults_ms = 8000, LAN, SEALS("MODE paxos"),
        .faults = {SEAL_FAULTS},
        .marks = {MARK_majority_seals, MARK_cutovers, MARK_rounds_abandoned},
        .n_marks = 3,
    },
    {
        .name = "seal-paxos-calm",
        .about = "pending writes of MODE paxos get no error during sealing rounds without faults",
        .machines = 3, .shards = 1, .faults_ms = 4000, LAN, SEALS("MODE paxos"),
        .marks = {MARK_leaderless_seals},
        .n_marks = 1,
    },
    {
        .name = "reshard-resume",
        .about = "the leaders of the sources change, stop and crash during a slow copy",
        .machines = 3, .shards = 1, .faults_ms = 10000, LAN,
        .initial_level = META_FEATURE_LEVEL_MAX,
        .reshard = {.keyspaces = {"own"}, .transfer_bytes_per_s = 4 << 10},
        .faults = {
            {FAULT_FAILOVER, 16, 24, 0, 0, 0, 0}, {FAULT_STOP, 1, 2, 50, 500, 0, 0},
            {FAULT_KILL, 0, 1, 50, 500, 0, 0}, ACTIONS(ACTION_FAILOVER, 2, 4),
        },
        .marks = {MARK_cutovers, MARK_copies_resumed},
        .n_marks = 2,
        .policies = {"MODE raft"},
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
            {FAULT_PARTITION_ONEWAY, 0, 1, 200, 2000, 0, 0},
        },
        .marks = {MARK_adoptions, MARK_prefixes_reopened, MARK_keyspaces_dropped,
                  MARK_cancellations},
        .n_marks = 4,
    },
    {
        .name = "adopt-power",
        .about = "all servers lose power just after the cutover of an adoption, and restart "
                 "with older metadata",
        .machines = 3, .shards = 1, .faults_ms = 8000, LAN, .traits = PLAN_KEYSPACES,
        .initial_level = META_FEATURE_LEVEL_MAX,
        .reshard = {.keyspaces = {"fill"}, .step_mask = 1u << STEP_CLEANUP},
        .faults = {ACTIONS(ACTION_POWER_LOSS_ALL, 4, 6)},
        .marks = {MARK_adoptions},
        .n_marks = 1,
    },
    {
        .name = "reshard-rounds",
        .about = "sealing rounds on five servers fail and are repeated, in keyspaces that "
                 "acknowledge writes before a sync",
        .machines = 5, .shards = 1, .faults_ms = 8000, LAN, .traits = PLAN_LOSSY,
        .reshard = {.keyspaces = {"own", "fill"}, .step_mask = ROUND_STEPS,
                    .adopt_options = "MODE primary ACK async DURABILITY memory READ any"},
        .faults = {
            {FAULT_RESHARD, 5, 9, 1000, 2000, ACTION_CUT_LINK, ACTION_DISK_STALL},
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
        .reshard = {.keyspaces = {"default", "any", "loose"}, .step_mask = ROUND_STEPS},
        .faults = {
            OUTAGES(1, 3), {FAULT_RESHARD, 2, 3, 3000, 5000, ACTION_ISOLATE, ACTION_ISOLATE},
        },
        .marks = {MARK_cutovers, MARK_request_retries, MARK_sessions_resumed},
        .n_marks = 3,
    },
    {
        .name = "reshard-feed",
        .about = "readers of the change feed follow reshardings, with a fault at each step",
        .machines = 3, .shards = 1, .faults_ms = 6000, LAN, .feed_reader = true,
        .traits = PLAN_TRANSACTIONS | PLAN_LONG_LOGS | PLAN_ANY_POLICY,
        .reshard = {.keyspaces = {"own", "own", "fill"}},
        .faults = {OUTAGES(1, 3), ACTIONS(ACTION_CANCEL, 0, 1)},
        .marks = {MARK_splits, MARK_merges, MARK_adoptions, MARK_feed_successors},
        .n_marks = 4,
        .policies = {"MODE raft", "MODE primary ACK 1 SHARDS 2 READ lease"},
    },
    {
        .name = "reshard-links",
        .about = "the leaders of sources receive late replies, repeat batches and miss rounds",
        .machines = 5, .shards = 1, .faults_ms = 10000, LAN, .is_long = true,
        .reshard = {.keyspaces = {"own"},
                    .step_mask = 1u << STEP_COPY | 1u << STEP_CAUGHT_UP | 1u << STEP_SEALED},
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
        .initial_level = META_FEATURE_LEVEL_MAX, .log_cache_bytes = 1 << 20,
        .reshard = {.keyspaces = {"own"}},
        .faults = {
            OUTAGES(2, 6), {FAULT_KILL_COORDINATOR, 1, 4, 50, 1500, 0, 1},
            {FAULT_PAUSE_COORDINATOR, 0, 2, 500, 2000, 0, 0}, ACTIONS(ACTION_CANCEL, 0, 1),
        },
        .marks = {MARK_cutovers, MARK_transactions, MARK_triggered_faults,
                  MARK_serializable_histories},
        .n_marks = 4,
        .policies = {"MODE raft SHARDS 3", "MODE primary ACK 1 SHARDS 2 READ lease"},
    },
    {
        .name = "reshard-backups",
        .about = "backups of all shards, and cross-shard transactions, during reshardings",
        .machines = 3, .shards = 1, .faults_ms = 10000, LAN, .is_long = true,
        .traits = PLAN_CROSS_SHARD | PLAN_TRANSACTIONS | PLAN_BACKUPS,
        .initial_level = META_FEATURE_LEVEL_MAX, .log_cache_bytes = 1 << 20,
        .reshard = {.keyspaces = {"own", "default"}},
        .faults = {OUTAGES(1, 4), {FAULT_KILL_COORDINATOR, 0, 2, 50, 1500, 0, 1}},
        .marks = {MARK_cutovers, MARK_adoptions, MARK_backups, MARK_serializable_histories},
        .n_marks = 4,
    },
    {
        .name = "reshard-trees",
        .about = "collections and scripts during reshardings, with short logs and snapshots",
        .machines = 3, .shards = 1, .faults_ms = 10000, LAN, .is_long = true,
        .collection_clients = true, .traits = PLAN_SHORT_LOGS | PLAN_CHECKPOINTS,
        .reshard = {.keyspaces = {"own", "default"}},
        .faults = {
            OUTAGES(2, 6), {FAULT_KILL_IN_CHECKPOINT, 0, 2, 20, 500, 0, 1},
            {FAULT_PARTITION, 0, 2, 500, 3000, 0, 0},
        },
        .marks = {MARK_cutovers, MARK_adoptions, MARK_collection_txns, MARK_snapshots},
        .n_marks = 4,
    },
    {
        .name = "reshard-streams",
        .about = "consumer groups with blocked readers during reshardings",
        .machines = 4, .shards = 1, .faults_ms = 10000, LAN, .is_long = true,
        .workload = &workload_streams, .traits = PLAN_ANY_POLICY, .reshard = {.keyspaces = {"own"}},
        .faults = {OUTAGES(2, 6), ACTIONS(ACTION_CANCEL, 0, 1)},
        .marks = {MARK_cutovers, MARK_group_deliveries},
        .n_marks = 2,
        .policies = {"MODE raft", "MODE primary ACK 1 READ lease"},
    },
    {
        .name = "reshard-queues",
        .about = "job queues with blocked workers during reshardings",
        .machines = 4, .shards = 1, .faults_ms = 12000, LAN, .is_long = true,
        .queue_clients = true, .reshard = {.keyspaces = {"default"}},
        .faults = {OUTAGES(1, 4)},
        .marks = {MARK_cutovers, MARK_jobs_popped, MARK_jobs_moved, MARK_xread_entries},
        .n_marks = 4,
    },
    {
        .name = "reshard-locks",
        .about = "clients compete for a lock during reshardings, while wall clocks jump",
        .machines = 3, .shards = 1, .faults_ms = 12000, LAN, .is_long = true,
        .traits = PLAN_LOCKS, .reshard = {.keyspaces = {"default"}},
        .faults = {OUTAGES(1, 5), {FAULT_CLOCK_JUMP, 0, 3, 0, 0, -2000, 2000}},
        .marks = {MARK_cutovers, MARK_locks_granted, MARK_tokens_rejected},
        .n_marks = 3,
    },
    {
        .name = "reshard-expiry",
        .about = "TTLs during reshardings, while one wall clock is wrong by hours",
        .machines = 3, .shards = 1, .faults_ms = 15000, LAN, .is_long = true,
        .traits = PLAN_WRONG_CLOCK | PLAN_TTLS, .reshard = {.keyspaces = {"default"}},
        .faults = {OUTAGES(1, 4), {FAULT_CLOCK_JUMP, 1, 3, 0, 0, -18000000, 18000000}},
        .marks = {MARK_cutovers, MARK_on_time_expiries, MARK_values_expired},
        .n_marks = 3,
    },
    {
        .name = "reshard-watches",
        .about = "reshardings between WATCH and EXEC",
        .machines = 3, .shards = 1, .faults_ms = 15000, LAN, .is_long = true,
        .traits = PLAN_WATCHERS, .log_cache_bytes = 1 << 20,
        .reshard = {.keyspaces = {"own", "fill"}},
        .faults = {OUTAGES(0, 4)},
        .marks = {MARK_cutovers, MARK_transactions, MARK_watch_aborts},
        .n_marks = 3,
        .policies = {"MODE raft"},
    },
    {
        .name = "reshard-scans",
        .about = "KEYS and SCAN return every key during reshardings",
        .machines = 4, .shards = 1, .faults_ms = 6000, LAN, .is_long = true,
        .workload = &workload_reshard_scans, .reshard = {.keyspaces = {"default", "own", "fill"}},
        .faults = {OUTAGES(0, 3)},
        .marks = {MARK_cutovers, MARK_adoptions, MARK_key_listings},
        .n_marks = 3,
    },
    {
        .name = "reshard-caches",
        .about = "client-side caching and keyspace events during reshardings",
        .machines = 3, .shards = 1, .faults_ms = 10000, LAN, .is_long = true,
        .caching_clients = true, .reshard = {.keyspaces = {"own"}},
        .faults = {OUTAGES(0, 3)},
        .marks = {MARK_cutovers, MARK_pubsub_messages, MARK_cache_invalidations},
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
        .faults = {
            {FAULT_RESHARD, 1, 3, 3000, 6000, ACTION_FORCE_FAILOVER, ACTION_FORCE_FAILOVER},
            OUTAGES(0, 2),
        },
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
        .traits = PLAN_LOSSY | PLAN_DISASTER, .reshard = {.keyspaces = {"default", "fill"}},
        .faults = {{FAULT_RESHARD, 1, 1, 5000, 8000, ACTION_DISASTER, ACTION_DISASTER}},
        .marks = {MARK_cutovers, MARK_survivors_recovered},
        .n_marks = 2,
    },
    {
        .name = "reshard-moves",
        .about = "reshardings on five servers that are drained and removed, and whose disks "
                 "fill up",
        .machines = 5, .shards = 1, .faults_ms = 15000, LAN, .is_long = true,
        .traits = PLAN_TRANSACTIONS, .reshard = {.keyspaces = {"default", "fill"}},
        .faults = {
            {FAULT_MEMBERSHIP, 2, 5, 0, 0, MEMBER_DRAIN, MEMBER_ACTIVATE},
            {FAULT_MEMBERSHIP, 0, 1, 0, 0, MEMBER_REMOVE, MEMBER_REPLACE},
            ACTIONS(ACTION_DISK_FULL, 1, 3), OUTAGES(0, 3),
            {FAULT_LOSSY_NETWORK, 0, 1, 1000, 4000, 0, 0},
        },
        .marks = {MARK_cutovers, MARK_server_commands, MARK_cancellations},
        .n_marks = 3,
    },
};
/* clang-format on */
const struct plan_table reshard_plans = PLAN_TABLE(plans);
