/* SPDX-License-Identifier: Apache-2.0 */
/* Defines everything that the host (or the simulator) passes to server_new(): settings,
 * addresses, the storage engine and callbacks.
 *
 * setting.def lists the settings that operators can change, with their ranges.
 * server_limits_default() has the default values. */
#pragma once

#include "base/client_port.h"
#include "base/ids.h"
#include "base/mem.h"
#include "context/output_limits.h"
#include "store/disk/kv.h"
#include "wal/wal.h"

/* Upper limits for settings. They are low enough that sums of such values cannot
 * overflow. */
#define SERVER_BYTES_MAX (UINT64_C(1) << 44)
enum {
    SERVER_CLIENTS_MAX = 1000000,
    SERVER_JOIN_MAX = 32,      /* Maximum number of addresses in --join. */
    SERVER_ENTRIES_MAX = 4096, /* Maximum number of log entries in one Raft message. */
};
#define SERVER_TIMEOUT_MIN_NS (10 * NS_PER_MS)
#define SERVER_TIMEOUT_MAX_NS (3600 * NS_PER_SEC)
#define SERVER_SKEW_MAX_NS (24 * 3600 * NS_PER_SEC)
#define SERVER_FEATURE_LIMIT_MIN 5 /* The lowest value of max-feature-level. */
#define SERVER_REPLACE_MIN_NS NS_PER_SEC
#define SERVER_REPLACE_MAX_NS (366 * 24 * 3600 * NS_PER_SEC)
/* This bit marks the value of a setting as a percentage of --memory instead of a size. */
#define SERVER_PERCENT (UINT64_C(1) << 63)

/* The classes of events that audit-events selects. */
enum audit_class {
    AUDIT_CONNECTION = 1 << 0,
    AUDIT_ADMIN = 1 << 1,
    AUDIT_WRITE = 1 << 2,
    AUDIT_READ = 1 << 3,
};

/* Which connections a server compresses its messages on (--compress). */
enum server_compress { COMPRESS_AUTO = 0, COMPRESS_YES, COMPRESS_NO };

struct server_limits {
    uint32_t clients_max; /* Maximum number of client connections. */
    /* The server disconnects a client whose unsent replies exceed this many bytes. */
    uint64_t client_output_bytes_max;
    /* The server stops reading from a client whose unsent replies exceed this many
     * bytes. */
    uint64_t client_output_pause_bytes;
    struct output_limits client_output_limits;
    /* The limit on the buffers of all clients together: a size, or SERVER_PERCENT plus a
     * percentage. 0 means unlimited. */
    uint64_t client_memory;
    uint64_t evict_percent; /* The limit of server/evict_memory.h, in percent of the memory. */
    uint64_t client_input_bytes_max; /* Maximum size of a client's query buffer. */
    uint64_t value_bytes_max;        /* Maximum size of one argument or value. */
    /* A shard writes its memtable to the storage engine (a checkpoint) when the memtable
     * reaches this size. checkpoint_log_limit_bytes() raises the threshold for large shards. */
    uint64_t memtable_bytes_max;
    uint64_t read_cache_bytes_max;
    /* Maximum number of keys that a checkpoint writes in one storage engine
     * transaction. */
    uint32_t checkpoint_part_keys;
    /* The shards write checkpoints once the write-ahead log has grown by this many bytes.
     * checkpoint_log_limit_bytes() raises the threshold on servers with much data. */
    uint64_t log_bytes_checkpoint;
    /* How long a request waits for a leader or a majority. */
    uint64_t request_timeout_ns;
    /* How long one event loop iteration of a server may take before the server counts as
     * dead (peer/busy.h). */
    uint64_t busy_timeout_ns;
    /* The shortest time without input after which a nearby server counts as hung (peer/hang.h).
     * With 0, no server does. */
    uint64_t hang_timeout_ns;
    /* Maximum number of request ids that a shard remembers for deduplication. */
    uint32_t dedup_max;
    uint64_t dedup_keep_ns; /* Minimum time for which a shard remembers a request id. */
    uint64_t election_ns, heartbeat_ns;
    /* Maximum number of log entries in one message between replicas. */
    uint32_t append_entries_max;
    /* Maximum size of a message between replicas. A message with only one log entry may
     * be larger. */
    uint64_t append_bytes_max;
    /* A shard that has had no requests for this long becomes idle and stops sending its
     * own Raft heartbeats. With 0, shards never become idle. */
    uint64_t idle_after_ns;
    uint64_t clock_drift_ns;
    uint32_t term_gap_max;    /* See struct raft_settings. Also applies to Paxos rounds. */
    uint64_t log_cache_bytes; /* Bytes of Raft log entries cached in memory per group. */
    uint64_t uncommitted_bytes_max;
    /* The budget for applying committed entries in one event loop iteration. One unit is about one
     * small change to a key (shard/replica/apply.c). */
    uint64_t apply_work_max;
    uint64_t wal_segment_bytes, wal_keep_bytes, wal_keep_max_bytes;
    uint64_t replace_after_ns;
    uint64_t scrub_interval_ns; /* 0 disables the background scrub. */
    /* Rate limit for sending snapshots, shared by all shards. 0 means unlimited. */
    uint64_t transfer_bytes_per_s;
    /* Units of MODE multi replication work per event loop iteration
     * (shard/replica/replica_budget.h). */
    uint32_t multi_work_max;
    /* The size of a range in a differential snapshot, and the size up to which a snapshot
     * is sent in full (shard/catch_up/ranges.h). */
    uint32_t snapshot_range_bytes, snapshot_small_bytes;
    /* The size at which a chunk of a change feed's snapshot ends. */
    uint32_t feed_chunk_bytes;
    uint64_t max_clock_skew_ms;
    /* SLOWLOG records commands that take this long. UINT64_MAX disables the slow log. */
    uint64_t slowlog_threshold_ns;
    uint32_t slowlog_entries_max;
    uint32_t acl_log_max; /* Maximum number of ACL LOG entries. */
    /* LATENCY records events that take this long. 0 disables latency monitoring. */
    uint64_t latency_threshold_ns;
    uint64_t script_limit_ns; /* Maximum run time of one script. */
    uint32_t keyspace_events; /* notify-keyspace-events, as bits of enum event_flag. */
    /* Maximum number of keys that CLIENT TRACKING remembers. With 0, only their total
     * size is limited. */
    uint32_t tracked_keys_max;
    /* If 1, HELLO and INFO identify the server as Redis 7.4. */
    uint32_t redis_compatibility;
    /* If 1, cross-shard transactions are allowed. If 0, they fail with CROSSSLOT. */
    uint32_t cross_shard;
    /* If 1, an outage closes the client's connection instead of returning an error. */
    uint32_t disconnect_on_outage;
    /* If 1, a server without data replaces the unreachable member of the same name. */
    uint32_t replace_lost;
    uint32_t compress;          /* An enum server_compress. */
    uint32_t evict_policy;      /* The enum evict_policy for a new cluster. */
    uint32_t removed_exit_code; /* Exit code after a removal from the cluster. */
    uint32_t max_feature_level; /* See peer/feature_level.h. */
    uint32_t audit_events;      /* The bits of enum audit_class that are recorded. */
    /* The server closes a client connection that has not authenticated within this time.
     * 0 means never. */
    uint64_t auth_timeout_ns;
};
/* Returns the default value of every limit. */
struct server_limits server_limits_default(void);

/* The mode for `sennit recover`. RECOVER_INSPECT reports what the data directory holds, and
 * RECOVER_APPLY turns the server into a cluster of one. In both modes the server then
 * exits. */
enum server_recover { RECOVER_NONE = 0, RECOVER_INSPECT, RECOVER_APPLY };

/* The kind of Redis server that clients see (--present). See docs/guides/clients.md and
 * admin/presentation.c. */
enum server_present {
    PRESENT_AUTO = 0, /* Detect what the client of each connection expects. */
    PRESENT_SINGLE,   /* The server appears to clients as a standalone Redis server. */
    PRESENT_CLUSTER,  /* The server appears to clients as a node of a Redis Cluster. */
    /* The server appears to clients as a Redis master or replica that also acts as a
     * Sentinel on the same port. */
    PRESENT_SENTINEL,
};

/* Returns whether the main client port acts as a Sentinel. */
static inline bool present_includes_sentinel(enum server_present present)
{
    return present == PRESENT_AUTO || present == PRESENT_SENTINEL;
}

struct shard;
struct site_feed_entry;

struct server_config {
    enum server_recover recover;
    enum server_present present;
    /* Server name. If empty, a name is generated at the first start and saved. */
    struct bytes name;
    /* The "host:port" addresses that clients and other servers connect to. */
    struct bytes advertise_client, advertise_peer;
    /* For each extra client port, the advertised "host:port" address and the port number on which
     * the server listens. They are empty and 0 for a port that the server does not have. */
    struct bytes advertise_extra[N_CLIENT_PORTS];
    uint16_t extra_ports[N_CLIENT_PORTS];
    struct bytes sentinel_master_name; /* Another master name for `default`, or empty. */
    /* The "host:port" address of the HTTP endpoint, or empty if there is none. */
    struct bytes advertise_http;
    struct bytes zone, region;
    /* Peer address ("host:port") of a server of the cluster to join, or several such
     * addresses separated by commas. If empty, a new server creates a new cluster. */
    struct bytes join;
    struct bytes password; /* Client password, or empty if there is none. */
    struct bytes secret;   /* Cluster secret, or empty if there is none. */
    /* A further password and cluster secret that are accepted during a rotation, or
     * empty. All four values can change while the server runs (secret_files.h). */
    struct bytes password_second, secret_second;
    /* A record of users (meta/users.h), or empty. The founder stores these users in the new
     * cluster, and every server enforces them until it has a record from the cluster. */
    struct bytes initial_users;
    const char *version; /* sennit's version, such as "0.1.0". */
    /* A client port is reachable from other machines, and --insecure is not set. Only
     * local clients may then log in without a password. */
    bool is_exposed;
    /* Highest feature level that this server supports; 0 means META_FEATURE_LEVEL_MAX. Tests set
     * this field to act as other versions. */
    uint32_t feature_level;
    /* Disables relaying messages through a third server when the direct link between two
     * servers is broken. The simulator sets this field to test such partial
     * partitions. */
    bool without_relay;
    /* Disables the health checks and event messages of admin/status/status.h. The simulator sets
     * this field in most plans, so that recorded seeds still reproduce the same runs. */
    bool without_timeline;
    /* Disables the timestamps in log entries (shard/txn/entry_time.h). The simulator sets this
     * field in runs that do not read the change feed, so that recorded seeds still reproduce the
     * same runs. */
    bool without_entry_times;
    /* Called with `host_ctx` when a replica of MODE multi has built a feed entry, so that the
     * simulator can record the replica's state. May be NULL. */
    void (*on_multi_feed)(void *host_ctx, struct shard *site, const struct site_feed_entry *entry,
                          struct wall_time now);
    struct bytes config_file; /* Path of the config file for INFO; may be empty. */
    uint32_t process_id;
    uint16_t client_port;
    /* Seed of the random numbers that are used for the cluster id, the id of this process
     * run (incarnation) and timeouts. */
    uint64_t seed;
    /* A number that changes whenever the machine reboots, or 0 if unknown. */
    uint64_t boot_id;
    /* How long a server that has just created a new cluster waits before it serves keys;
     * 0 means no wait. A server that has lost its disk also looks new, and the wait gives
     * its old cluster time to make contact (server/lost_disk.c). */
    uint64_t new_cluster_wait_ns;
    struct server_limits limits;
    const char *mutant; /* Only the simulator sets this (base/mutation.h). */
    struct kv kv;       /* The storage engine, already open. */
    /* The WAL files found on disk. The array is used only during server_new(). */
    const struct wal_file *wal_files;
    uint32_t n_wal_files;
    /* The memory allocator. Its limit, mem->limit, is the value of --memory. */
    struct mem *mem;
    /* Computes the 32-byte HMAC-SHA256 of `message`. The simulator supplies a
     * substitute. */
    void (*hmac)(struct bytes secret, struct bytes message, uint8_t out[32]);
    /* Returns cryptographically secure random bits, for ACL GENPASS. NULL in the
     * simulator. */
    uint64_t (*entropy)(void);
    /* Callbacks that read and change the values that the host owns, such as the log
     * level, for CONFIG and INFO. Either may be NULL. config_set() is called after every
     * change by CONFIG SET, with a valid value in the syntax of the config file. */
    bool (*config_get)(void *ctx, const char *name, char *out, size_t out_bytes);
    void (*config_set)(void *ctx, const char *name, const char *value);
    /* Starts or continues saving the changes of CONFIG SET to the config file, without blocking.
     * *request is 0 in the first call. Returns NULL until the save has ended, and then the reply,
     * which starts with "OK" or "ERR". The callback is NULL if there is no config file. */
    const char *(*config_rewrite)(void *ctx, uint64_t *request);
    /* Starts or continues loading the files that depend on the settings in `pairs`
     * (name, value, name, ...), without blocking. Works like config_rewrite(). After
     * "OK", the values of the settings with setting.reloads are in force. May be NULL. */
    const char *(*config_reload)(void *ctx, const struct bytes *pairs, uint32_t n,
                                 uint64_t *request);
    /* Starts or continues reloading every file, for CONFIG RELOAD. Works like config_rewrite(). May
     * be NULL. */
    const char *(*config_reload_all)(void *ctx, uint64_t *request);
    /* Queues a line of the audit log, without blocking. `fields` has the members of a JSON
     * object, without the time and the server's name. NULL if there is no audit log. */
    void (*audit)(void *ctx, const char *server_name, struct bytes fields);
    /* Reads the clock that the host passes to server_set_time(), so that the core can measure
     * time within an event loop iteration. May be NULL. */
    struct instant (*clock)(void *ctx);
    /* Reads the clock that limits the run time of scripts. If this callback is NULL, the
     * core estimates the run time from the number of Lua instructions. */
    uint64_t (*run_time_ns)(void);
    const struct rdb_host *rdb; /* Makes RDB files (rdb_host.h). May be NULL. */
    void *host_ctx;
};
