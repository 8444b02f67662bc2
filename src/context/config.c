/* SPDX-License-Identifier: Apache-2.0 */
/* The default values of the server's limits. */
#include "context/config.h"

#include "data/effect.h"
#include "meta/meta.h"
#include "script/cache.h"

enum { CLIENT_MEMORY_PERCENT = 25 };

struct server_limits server_limits_default(void)
{
    return (struct server_limits){
        .clients_max = 10000,
        .client_output_bytes_max = UINT64_C(1) << 30,
        .client_output_pause_bytes = 1 << 20,
        .client_output_limits.by_class = {[CLIENT_CLASS_REPLICA] = {256 << 20, 64 << 20, 60},
                                          [CLIENT_CLASS_PUBSUB] = {.hard_bytes = 32 << 20}},
        .client_memory = SERVER_PERCENT | CLIENT_MEMORY_PERCENT,
        .evict_percent = 75,
        .client_input_bytes_max = UINT64_C(1) << 30,
        .value_bytes_max = VALUE_MAX,
        .memtable_bytes_max = 64 << 20,
        /* A real server replaces this default with half of the machine's memory. */
        .read_cache_bytes_max = 192 << 20,
        .checkpoint_part_keys = 1 << 20,
        .log_bytes_checkpoint = 128 << 20,
        .request_timeout_ns = 5 * NS_PER_SEC,
        .busy_timeout_ns = 30 * NS_PER_SEC,
        .hang_timeout_ns = 300 * NS_PER_MS,
        .dedup_max = 1000000,
        .dedup_keep_ns = 600 * NS_PER_SEC,
        .election_ns = 1 * NS_PER_SEC,
        .heartbeat_ns = 100 * NS_PER_MS,
        .append_entries_max = SERVER_ENTRIES_MAX,
        .append_bytes_max = 192 << 10,
        .idle_after_ns = 2 * NS_PER_SEC,
        .clock_drift_ns = 200 * NS_PER_MS,
        .term_gap_max = 1 << 22,
        .log_cache_bytes = 64 << 20,
        .uncommitted_bytes_max = 64 << 20,
        .apply_work_max = 8192,
        .wal_segment_bytes = 64 << 20,
        .wal_keep_bytes = 128 << 20,
        .wal_keep_max_bytes = UINT64_C(4) << 30,
        .replace_after_ns = 600 * NS_PER_SEC,
        .scrub_interval_ns = 24 * 3600 * NS_PER_SEC,
        .transfer_bytes_per_s = 64 << 20,
        .multi_work_max = 4096,
        .snapshot_range_bytes = 512,
        .feed_chunk_bytes = 640 << 10,
        .snapshot_small_bytes = 32 << 10,
        .max_clock_skew_ms = 500,
        .slowlog_threshold_ns = 10 * NS_PER_MS,
        .slowlog_entries_max = 128,
        .acl_log_max = 128,
        .tracked_keys_max = 1000000,
        .latency_threshold_ns = 100 * NS_PER_MS,
        .script_limit_ns = SCRIPT_LIMIT_DEFAULT_NS,
        .cross_shard = 1,
        .removed_exit_code = 1,
        .max_feature_level = META_FEATURE_LEVEL_MAX,
        .audit_events = AUDIT_CONNECTION | AUDIT_ADMIN,
        .auth_timeout_ns = 60 * NS_PER_SEC,
    };
}
