/* SPDX-License-Identifier: Apache-2.0 */
/* The plans that test MODE paxos under faults and membership changes. plan.h describes
 * the fields. */
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

/* clang-format off */
static const struct plan plans[] = {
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
};
/* clang-format on */
const struct plan_table paxos_fault_plans = PLAN_TABLE(plans);
