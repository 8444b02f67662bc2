/* SPDX-License-Identifier: Apache-2.0 */
/* The plans that test eviction (workloads/commands/eviction.c and shared_eviction.c). plan.h
 * describes the fields. */
#include "sim/faults/plan.h"
#include "sim/workloads/workload.h"

#define CACHE " SHARDS 2 MAXMEMORY 24000"
#define SHARED " SHARDS 4 MAXMEMORY 40000"

/* clang-format off */
static const struct plan plans[] = {
    {
        .name = "evict",
        .about = "a keyspace evicts under kills, partitions, failovers and snapshots",
        .machines = 3, .shards = 1, .faults_ms = 7000, .workload = &workload_eviction,
        /* The log cache is large because the checker reads each committed entry from memory. */
        .traits = PLAN_ANY_POLICY | PLAN_SHORT_LOGS, .log_cache_bytes = 1 << 20,
        .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 2, 50, 2000, 0, 0}, {FAULT_POWER_LOSS, 0, 1, 50, 1000, 0, 0},
            {FAULT_FAILOVER, 1, 3, 0, 0, 0, 0}, {FAULT_PARTITION, 0, 1, 200, 2500, 0, 0},
            {FAULT_DISCONNECT, 0, 1, 0, 0, 0, 0},
        },
        .marks = {MARK_evictions, MARK_evict_waits, MARK_evict_refusals, MARK_size_recounts,
                  MARK_evict_invalidations, MARK_failovers, MARK_snapshots},
        .n_marks = 7,
        .policies = {"MODE raft EVICT lru" CACHE, "MODE raft READ any EVICT volatile-lfu" CACHE,
                     "MODE primary ACK 1 READ lease EVICT random" CACHE,
                     "MODE primary READ any EVICT lfu" CACHE,
                     "MODE raft EVICT lru SHARDS 1 MAXMEMORY 24000"},
    },
    {
        .name = "evict-spread",
        .about = "shards on different servers share one MAXMEMORY: kills, partitions and failovers",
        .machines = 5, .shards = 1, .faults_ms = 7000, .workload = &workload_eviction,
        .traits = PLAN_ANY_POLICY, .log_cache_bytes = 1 << 20, .is_long = true,
        .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 2, 50, 2000, 0, 0}, {FAULT_FAILOVER, 1, 3, 0, 0, 0, 0},
            {FAULT_PARTITION, 0, 1, 200, 2500, 0, 0},
        },
        .marks = {MARK_evictions, MARK_evict_waits},
        .n_marks = 2,
        .policies = {"MODE raft EVICT lru" CACHE, "MODE primary READ any EVICT lfu" CACHE},
    },
    {
        .name = "evict-shared",
        .about = "uneven shards on different servers evict the best keys of the whole keyspace",
        .machines = 5, .shards = 1, .faults_ms = 3000, .workload = &workload_shared_eviction,
        .traits = PLAN_ANY_POLICY, .log_cache_bytes = 1 << 20,
        .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 2, 50, 2000, 0, 0}, {FAULT_FAILOVER, 1, 3, 0, 0, 0, 0},
            {FAULT_PARTITION, 0, 1, 200, 2500, 0, 0}, {FAULT_DISCONNECT, 0, 1, 0, 0, 0, 0},
        },
        .marks = {MARK_evictions, MARK_evict_waits, MARK_evict_comparisons},
        .n_marks = 3,
        .policies = {"MODE raft EVICT lru" SHARED, "MODE raft EVICT lfu" SHARED,
                     "MODE raft EVICT volatile-ttl" SHARED, "MODE primary EVICT lrm" SHARED,
                     "MODE primary EVICT volatile-lru" SHARED, "MODE raft EVICT random" SHARED},
    },
    {
        .name = "evict-multi",
        .about = "MODE multi replicas evict through partitions, kills and state transfers",
        .machines = 3, .shards = 1, .faults_ms = 8000, .workload = &workload_multi_eviction,
        .traits = PLAN_SHORT_LOGS,
        .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_PARTITION, 2, 3, 1000, 4000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 2, 200, 3000, 0, 0},
            {FAULT_KILL, 0, 2, 50, 2000, 0, 0}, {FAULT_POWER_LOSS, 0, 1, 50, 1000, 0, 0},
        },
        .marks = {MARK_evictions, MARK_size_recounts, MARK_links_cut},
        .n_marks = 3,
    },
    {
        .name = "evict-multi-steps",
        .about = "the same while requests are evaluated in steps",
        .machines = 3, .shards = 1, .faults_ms = 8000, .workload = &workload_multi_eviction,
        .traits = PLAN_SHORT_LOGS, .multi_work_max = 2,
        .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_PARTITION, 2, 3, 1000, 4000, 0, 0},
            {FAULT_PARTITION_ONEWAY, 0, 2, 200, 3000, 0, 0},
            {FAULT_KILL, 0, 2, 50, 2000, 0, 0}, {FAULT_POWER_LOSS, 0, 1, 50, 1000, 0, 0},
        },
        .marks = {MARK_evictions, MARK_size_recounts, MARK_links_cut},
        .n_marks = 3,
    },
    {
        .name = "evict-multi-oneway",
        .about = "a MODE multi replica receives evictions, but cannot send its writes",
        .machines = 3, .regions = "abc", .link = {.rtt_ms = 100}, .shards = 1, .faults_ms = 8000,
        .workload = &workload_multi_eviction,
        .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {{FAULT_PARTITION_ONEWAY, 1, 2, 6000, 9000, 0, 0}},
        .marks = {MARK_evictions, MARK_links_cut},
        .n_marks = 2,
    },
    {
        .name = "evict-memory",
        .about = "shards without MAXMEMORY share a part of each server's memory",
        .machines = 3, .shards = 1, .faults_ms = 3000, .workload = &workload_shared_eviction,
        .traits = PLAN_ANY_POLICY, .log_cache_bytes = 1 << 20,
        .memory_bytes = 16 << 20, .evict_percent = 1,
        .net_min_us = 100, .net_max_us = 6000, .sync_min_us = 100, .sync_max_us = 5000,
        .faults = {
            {FAULT_KILL, 1, 2, 50, 2000, 0, 0}, {FAULT_FAILOVER, 1, 3, 0, 0, 0, 0},
            {FAULT_PARTITION, 0, 1, 200, 2500, 0, 0}, {FAULT_DISCONNECT, 0, 1, 0, 0, 0, 0},
        },
        .marks = {MARK_evictions, MARK_evict_waits, MARK_evict_comparisons},
        .n_marks = 3,
        .policies = {"MODE raft EVICT lru SHARDS 4", "MODE raft EVICT volatile-lfu SHARDS 4",
                     "MODE raft EVICT volatile-random SHARDS 4",
                     "MODE primary EVICT volatile-ttl SHARDS 4"},
    },
};
/* clang-format on */
const struct plan_table eviction_plans = PLAN_TABLE(plans);
