/* SPDX-License-Identifier: Apache-2.0 */
/* The plans in which stored records are corrupted and repaired. In the repair-* plans, the
 * workloads of repairs.c corrupt the records and send KEYSPACE CHECK. The flips-* plans run the
 * ordinary clients under FAULT_CORRUPT_RECORD (flipped_byte.h). plan.h describes the fields. */
#include "sim/faults/corrupt_file.h"
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

/* clang-format off */
#define CLUSTER                                                                                    \
    .machines = 3, .shards = 1, .faults_ms = 8000,                                                 \
    .traits = PLAN_ANY_POLICY | PLAN_LONG_LOGS,                                                    \
    .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,                \
    .faults = {                                                                                    \
        {FAULT_KILL, 1, 4, 10, 800, 0, 0}, {FAULT_POWER_LOSS, 0, 2, 10, 800, 0, 0},                \
        {FAULT_PARTITION, 0, 2, 100, 2500, 0, 0}, {FAULT_DISCONNECT, 0, 2, 0, 0, 0, 0},            \
    }
#define REPAIR_MARKS .marks = {MARK_data_repairs, MARK_data_checks}, .n_marks = 2
#define RECORD_FLIPS(more_traits)                                                                  \
    .machines = 3, .shards = 1, .faults_ms = 8000,                                                 \
    .traits = PLAN_ANY_POLICY | PLAN_CORRUPT_ONE | PLAN_CHECKPOINTS | (more_traits),               \
    .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 4000,                \
    .faults = {                                                                                    \
        {FAULT_CORRUPT_RECORD, 2, 5, 0, 0, 1, 6}, {FAULT_KILL, 0, 3, 10, 800, 0, 0},               \
        {FAULT_POWER_LOSS, 0, 1, 10, 800, 0, 0}, {FAULT_PARTITION, 0, 2, 100, 2500, 0, 0},         \
    },                                                                                             \
    .marks = {MARK_bit_flips}, .n_marks = 1
#define ENGINE_FAULT(kind, max, more_traits)                                                       \
    .machines = 3, .shards = 1, .faults_ms = 8000,                                                 \
    .traits = PLAN_ANY_POLICY | PLAN_CORRUPT_ONE | (more_traits),                                  \
    .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 4000,                \
    .faults = {                                                                                    \
        {kind, 1, max, 10, 800, 0, 0}, {FAULT_KILL, 0, 2, 10, 800, 0, 0},                          \
        {FAULT_POWER_LOSS, 0, 1, 10, 800, 0, 0}, {FAULT_PARTITION, 0, 2, 100, 2500, 0, 0},         \
    },                                                                                             \
    .marks = {MARK_bit_flips}, .n_marks = 1
#define ONE_VOTER(n_machines, more_traits, ...)                                                    \
    .machines = n_machines, .shards = 1, .faults_ms = 8000,                                        \
    .traits = PLAN_ANY_POLICY | (more_traits),                                                     \
    .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 4000,                \
    .faults = {                                                                                    \
        __VA_ARGS__, {FAULT_KILL, 0, 5, 10, 800, 0, 0}, {FAULT_POWER_LOSS, 0, 1, 10, 800, 0, 0},   \
        {FAULT_PARTITION, 1, 3, 100, 2500, 0, 0},                                                  \
    },                                                                                             \
    .policies = {"MODE raft REPLICAS 2", "MODE primary ACK all FAILOVER manual READ lease",        \
                 "MODE primary ACK async FAILOVER manual READ lease"},                             \
    .marks = {MARK_bit_flips}, .n_marks = 1
#define WAL_FLIPS(more_traits)                                                                     \
    .machines = 3, .shards = 1, .faults_ms = 10000,                                                \
    .traits = PLAN_ANY_POLICY | PLAN_CORRUPT_ONE | (more_traits),                                  \
    .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 4000,                \
    .faults = {                                                                                    \
        {FAULT_WAL_BITFLIP, 1, 3, 100, 1500, 2, 8}, {FAULT_WAL_TRUNCATE, 0, 1, 100, 1500, 0, 0},   \
        {FAULT_WAL_ZEROED, 0, 1, 100, 1500, 0, 0},                                                 \
        {FAULT_KILL, 0, 3, 10, 1500, 0, 0}, {FAULT_PARTITION, 0, 3, 100, 2500, 0, 0},              \
    },                                                                                             \
    .marks = {MARK_bit_flips}, .n_marks = 1
#define WAL_FLIPS_AND_DRAINS(more_traits)                                                          \
    .machines = 4, .shards = 1, .faults_ms = 8000,                                                 \
    .traits = PLAN_CORRUPT_ONE | PLAN_CHECKPOINTS | (more_traits),                                 \
    .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 4000,                \
    .faults = {                                                                                    \
        {FAULT_WAL_BITFLIP, 1, 3, 100, 1500, 2, 8}, {FAULT_WAL_BITFLIP_LIVE, 1, 4, 0, 0, 2, 8},    \
        {FAULT_KILL_IN_CHECKPOINT, 2, 6, 50, 500, 0, 0},                                           \
        {FAULT_MEMBERSHIP, 2, 4, 0, 0, MEMBER_DRAIN, MEMBER_ACTIVATE},                             \
    },                                                                                             \
    .marks = {MARK_bit_flips, MARK_server_commands}, .n_marks = 2
#define UNSENT_WRITES(more_traits, ...)                                                            \
    .machines = 4, .shards = 1, .faults_ms = 8000,                                                 \
    .traits = PLAN_MULTI | PLAN_ANY_POLICY | PLAN_CORRUPT_ONE | (more_traits),                     \
    .net_min_us = 100, .net_max_us = 4000, .sync_min_us = 100, .sync_max_us = 4000,                \
    .faults = {                                                                                    \
        __VA_ARGS__, {FAULT_PARTITION, 3, 5, 1000, 3000, 0, 3}, {FAULT_KILL, 1, 5, 10, 800, 0, 0}, \
        {FAULT_MEMBERSHIP, 0, 2, 0, 0, MEMBER_DRAIN, MEMBER_ACTIVATE},                             \
    },                                                                                             \
    .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT lww"},                           \
    .marks = {MARK_bit_flips}, .n_marks = 1

static const struct plan plans[] = {
    {
        .name = "repair-diverged",
        .about = "a replica has a wrong value with a valid checksum",
        .no_feed_reader = "the leader may hold the wrong value",
        CLUSTER, REPAIR_MARKS, .workload = &workload_divergence,
        .policies = {"MODE raft READ any", "MODE primary ACK 1",
                     "MODE primary ACK all FAILOVER manual"},
    },
    {
        .name = "repair-raft",
        .about = "a stored byte changes in MODE raft and MODE primary",
        CLUSTER, REPAIR_MARKS, .workload = &workload_corruption,
        .policies = {"MODE raft", "MODE primary ACK 1",
                     "MODE primary ACK all FAILOVER manual"},
    },
    {
        .name = "repair-multi",
        .about = "a stored byte changes in MODE multi, and there is no spare server",
        CLUSTER, REPAIR_MARKS, .workload = &workload_corruption,
        .policies = {"MODE multi CONFLICT lww", "MODE multi CONFLICT crdt"},
    },
    {
        .name = "repair-paxos",
        .about = "a stored byte changes in MODE paxos, and there is no spare server",
        CLUSTER, REPAIR_MARKS, .workload = &workload_corruption,
        .policies = {"MODE paxos"},
    },
    {
        .name = "repair-pair",
        .about = "a MODE paxos replica halts while a rebuild leaves only two members",
        .machines = 3, .shards = 1, .faults_ms = 4000, .traits = PLAN_LONG_LOGS,
        .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {{FAULT_KILL, 0, 2, 10, 800, 0, 0}, {FAULT_DISCONNECT, 0, 2, 0, 0, 0, 0}},
        .workload = &workload_halted_member,
        .marks = {MARK_halted_members, MARK_data_repairs}, .n_marks = 2,
        .policies = {"MODE paxos"},
    },
    {
        .name = "repair-majority",
        .about = "the same record is corrupt on two of three MODE paxos replicas",
        .no_feed_reader = "no replica can supply a snapshot",
        .machines = 3, .shards = 1, .faults_ms = 8000, .traits = PLAN_LONG_LOGS,
        .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {{FAULT_KILL, 0, 3, 10, 800, 0, 0}, {FAULT_DISCONNECT, 0, 3, 0, 0, 0, 0}},
        .workload = &workload_corrupt_majority,
        .marks = {MARK_bit_flips, MARK_data_checks}, .n_marks = 2,
        .policies = {"MODE paxos"},
    },
    {
        .name = "repair-none",
        .about = "the same record is corrupt on all replicas",
        .no_feed_reader = "no replica can supply a snapshot",
        CLUSTER, .workload = &workload_total_loss,
        .marks = {MARK_bit_flips, MARK_data_checks}, .n_marks = 2,
        .policies = {"MODE raft", "MODE multi CONFLICT lww", "MODE paxos"},
    },
    {
        .name = "repair-unreplicated",
        .about = "only the corrupt MODE multi replica has an acknowledged write",
        .machines = 3, .shards = 1, .faults_ms = 8000,
        .traits = PLAN_ANY_POLICY | PLAN_LONG_LOGS,
        .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,
        .workload = &workload_sole_copy,
        .marks = {MARK_sole_replica_writes}, .n_marks = 1,
        .policies = {"MODE multi CONFLICT lww", "MODE multi CONFLICT crdt"},
    },
    {
        .name = "repair-hidden",
        .about = "the leader's storage engine loses records, and a client writes one again",
        .no_feed_reader = "the leader may lack keys",
        CLUSTER, .workload = &workload_hidden_keys,
        .marks = {MARK_recounts, MARK_data_repairs}, .n_marks = 2,
        .policies = {"MODE raft", "MODE primary ACK 1"},
    },
    {
        .name = "repair-survivor",
        .about = "REPLICAS is lowered to 1, and the remaining replica has a corrupt record",
        .no_feed_reader = "a snapshot would find the corrupt record first",
        CLUSTER, REPAIR_MARKS, .workload = &workload_survivor,
        .policies = {"MODE raft", "MODE primary ACK all FAILOVER manual",
                     "MODE multi CONFLICT lww", "MODE paxos"},
    },
    {
        .name = "flips-raft",
        .about = "random stored bytes change in MODE raft, MODE primary and the meta shard",
        RECORD_FLIPS(PLAN_TRANSACTIONS | PLAN_SHORT_LOGS),
        .policies = {"MODE raft", "MODE primary ACK 1 READ lease"},
    },
    {
        .name = "flips-trees",
        .about = "random stored bytes change in the pages of collections",
        RECORD_FLIPS(PLAN_SHORT_LOGS), .collection_clients = true,
        .policies = {"MODE raft", "MODE primary ACK 1 READ any"},
    },
    {
        .name = "flips-paxos-trees",
        .about = "random stored bytes change in the pages of collections in MODE paxos",
        RECORD_FLIPS(0), .collection_clients = true,
        .policies = {"MODE paxos"},
    },
    {
        .name = "flips-paxos",
        .about = "random stored bytes change in MODE paxos",
        RECORD_FLIPS(PLAN_TRANSACTIONS),
        .policies = {"MODE paxos"},
    },
    {
        .name = "flips-multi",
        .about = "random stored bytes change in MODE multi",
        RECORD_FLIPS(PLAN_MULTI | PLAN_SHORT_LOGS), .crdt_clients = true,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT lww"},
    },
    {
        .name = "corrupt-file",
        .about = "a range of the storage engine becomes unreadable",
        ENGINE_FAULT(FAULT_CORRUPT_FILE, 4, PLAN_TRANSACTIONS),
        .policies = {"MODE raft", "MODE primary ACK 1 READ lease", "MODE paxos"},
    },
    {
        .name = "corrupt-file-trees",
        .about = "a range of the storage engine becomes unreadable, with collections",
        ENGINE_FAULT(FAULT_CORRUPT_FILE, 4, 0), .collection_clients = true,
        .policies = {"MODE raft", "MODE primary ACK 1 READ lease"},
    },
    {
        .name = "corrupt-file-paxos-trees",
        .about = "a range of the storage engine becomes unreadable, with MODE paxos collections",
        ENGINE_FAULT(FAULT_CORRUPT_FILE, 4, 0), .collection_clients = true,
        .policies = {"MODE paxos"},
    },
    {
        .name = "corrupt-file-multi",
        .about = "a range of the storage engine becomes unreadable in MODE multi",
        ENGINE_FAULT(FAULT_CORRUPT_FILE, 4, PLAN_MULTI), .crdt_clients = true,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT lww"},
    },
    {
        .name = "lost-store",
        .about = "a server loses its storage engine, but keeps its log",
        ENGINE_FAULT(FAULT_LOST_STORE, 2, PLAN_TRANSACTIONS),
        .policies = {"MODE raft", "MODE primary ACK 1 READ lease", "MODE paxos"},
    },
    {
        .name = "lost-store-multi",
        .about = "a server loses its storage engine in MODE multi",
        ENGINE_FAULT(FAULT_LOST_STORE, 2, PLAN_MULTI), .crdt_clients = true,
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT lww"},
    },
    {
        .name = "lost-new-shard",
        .about = "a server loses its storage engine and the end of its log while a shard starts",
        .machines = 3, .shards = 1, .faults_ms = 6000,
        .traits = PLAN_ANY_POLICY | PLAN_CORRUPT_ONE | PLAN_LONG_LOGS,
        .net_min_us = 100, .net_max_us = 2000, .sync_min_us = 100, .sync_max_us = 2000,
        .reshard = {.keyspaces = {"own"}},
        .faults = {
            {FAULT_LOST_STORE, 2, 4, 1, 30, LOST_STORE_WITH_NEW_SHARD, LOST_STORE_WITH_NEW_SHARD},
            {FAULT_PAUSE, 0, 3, 100, 1000, 0, 0},
        },
        .policies = {"MODE raft", "MODE primary ACK 1 READ lease", "MODE paxos"},
        .marks = {MARK_wal_truncations}, .n_marks = 1,
    },
    {
        .name = "lost-acceptor",
        .about = "a MODE paxos server loses its storage engine and its log while others lag",
        .machines = 3, .shards = 1, .faults_ms = 6000, .segment_bytes = 4 << 20,
        .traits = PLAN_CORRUPT_ONE,
        .net_min_us = 100, .net_max_us = 2000, .sync_min_us = 100, .sync_max_us = 2000,
        .faults = {
            {FAULT_LOST_STORE, 2, 4, 1, 30, LOST_STORE_WITH_LOG, LOST_STORE_WITH_LOG},
            {FAULT_PAUSE, 3, 6, 300, 1500, 0, 0},
        },
        .policies = {"MODE paxos"},
        .marks = {MARK_wal_truncations}, .n_marks = 1,
    },
    {
        .name = "voter-lost-store",
        .about = "the only voter of a shard loses its storage engine, while other replicas lag",
        ONE_VOTER(3, PLAN_TRANSACTIONS, {FAULT_LOST_STORE, 2, 4, 10, 800, 1, 1}),
    },
    {
        .name = "voter-lost-store-pair",
        .about = "one of two servers with short logs loses its storage engine",
        ONE_VOTER(2, PLAN_SHORT_LOGS | PLAN_CHECKPOINTS, {FAULT_LOST_STORE, 2, 5, 10, 800, 0, 1}),
    },
    {
        .name = "voter-corrupt-file",
        .about = "a range of the storage engine becomes unreadable on one of two servers",
        ONE_VOTER(2, PLAN_LONG_LOGS, {FAULT_CORRUPT_FILE, 2, 5, 10, 800, 0, 1}),
    },
    {
        .name = "voter-corrupt-log",
        .about = "a log entry of the only voter is corrupt, and a learner has that entry",
        ONE_VOTER(2, PLAN_LONG_LOGS, {FAULT_LOST_ENTRY, 4, 6, 10, 800, 0, 0}),
    },
    {
        .name = "wal-flips-paxos",
        .about = "bits are flipped in the WAL of one MODE paxos server, which is rebuilt",
        WAL_FLIPS(PLAN_TRANSACTIONS),
        .policies = {"MODE paxos"},
    },
    {
        .name = "wal-flips-multi",
        .about = "bits are flipped in the WAL of one MODE multi server, which catches up",
        WAL_FLIPS(PLAN_MULTI),
        .policies = {"MODE multi CONFLICT crdt", "MODE multi CONFLICT lww"},
    },
    {
        .name = "wal-drain-paxos",
        .about = "bits are flipped in a WAL while MODE paxos servers are drained",
        WAL_FLIPS_AND_DRAINS(0),
        .policies = {"MODE paxos"},
    },
    {
        .name = "wal-drain-multi",
        .about = "bits are flipped in a WAL while MODE multi servers are drained",
        WAL_FLIPS_AND_DRAINS(PLAN_MULTI | PLAN_SHORT_LOGS),
        .policies = {"MODE multi CONFLICT crdt"},
    },
    {
        .name = "unsent-store",
        .about = "a partitioned MODE multi server loses its store, restarts and is drained",
        UNSENT_WRITES(0, {FAULT_LOST_STORE, 1, 3, 10, 800, 0, 0}),
    },
    {
        .name = "unsent-halted",
        .about = "a corrupt file halts a partitioned MODE multi replica",
        UNSENT_WRITES(0, {FAULT_CORRUPT_FILE, 3, 6, 10, 800, 0, 0}),
    },
    {
        .name = "unsent-wal",
        .about = "a partitioned MODE multi server has a corrupt WAL, restarts and is drained",
        UNSENT_WRITES(PLAN_CHECKPOINTS, {FAULT_WAL_BITFLIP, 2, 4, 10, 800, 1, 3},
                      {FAULT_KILL_IN_CHECKPOINT, 0, 2, 50, 500, 0, 0}),
    },
};
/* clang-format on */
const struct plan_table repair_plans = PLAN_TABLE(plans);
