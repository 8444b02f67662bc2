/* SPDX-License-Identifier: Apache-2.0 */
/* config - what a world gives a server when it makes one: settings, identity, clock, disk.
 *
 * setting.def names the settings that flags, files and CONFIG set, and their bounds. */
#pragma once

#include "base/ids.h"
#include "base/mem.h"
#include "context/mutant.h"
#include "store/disk/kv.h"
#include "wal/wal.h"

/* The most that flags and CONFIG SET take: far from where sums of them would overflow. */
#define SERVER_BYTES_MAX (UINT64_C(1) << 44)
enum {
    SERVER_CLIENTS_MAX = 1000000,
    SERVER_ENTRIES_MAX = 4096, /* of one raft message */
};
#define SERVER_TIMEOUT_MIN_NS (10 * MS_NS)
#define SERVER_TIMEOUT_MAX_NS (3600 * SEC_NS)
#define SERVER_SKEW_MAX_NS (24 * 3600 * SEC_NS)
#define SERVER_REPLACE_MIN_NS SEC_NS
#define SERVER_REPLACE_MAX_NS (366 * 24 * 3600 * SEC_NS)

struct server_limits {
    uint32_t clients_max;               /* 10,000 */
    uint64_t client_output_bytes_max;   /* 1 GB hard: the client is disconnected */
    uint64_t client_output_pause_bytes; /* reading from a client stops above this; 1 MB */
    uint64_t client_input_bytes_max;    /* 1 GB: query buffer */
    uint64_t value_bytes_max;           /* 512 MB */
    uint64_t table_bytes_max;      /* of a shard, before a checkpoint; 64 MB and more */
    uint64_t kept_bytes_max;       /* in memory, of what checkpoints have written */
    uint32_t checkpoint_part_keys; /* written in one transaction; 16,384 */
    uint64_t log_bytes_checkpoint; /* of WAL between checkpoints; 128 MB, likewise */
    uint64_t request_timeout_ns;   /* 5 s */
    uint32_t dedup_max;            /* request ids that a shard remembers; 1,000,000 */
    uint64_t dedup_keep_ns;        /* for how long, at least; 10 min */
    uint64_t election_ns, heartbeat_ns;
    uint32_t append_entries_max; /* in one message between replicas */
    uint64_t append_bytes_max;   /* of them, if there are several; 192 KB */
    uint64_t
        idle_after_ns; /* a shard that nobody asks for so long falls silent; 0: none */
    uint64_t drift_ns;
    uint64_t log_cache_bytes; /* raft entries in memory per group */
    uint64_t uncommitted_bytes_max;
    uint64_t wal_segment_bytes, wal_keep_bytes;
    uint64_t replace_after_ns;
    uint64_t transfer_bytes_per_s; /* of snapshots to others, all shards; 0: no bound */
    uint64_t max_clock_skew_ms;
    uint64_t slow_ns; /* SLOWLOG has calls that took so long; UINT64_MAX: none; 10 ms */
    uint32_t slow_calls_max;      /* the last 128 of them */
    uint64_t latency_ns;          /* LATENCY likewise, 100 ms; 0: nothing */
    uint64_t script_limit_ns;     /* run time of one script; 400 ms */
    uint32_t events;              /* notify-keyspace-events: enum event_flag */
    uint32_t tracked_keys_max;    /* CLIENT TRACKING; 0: bounded by their bytes alone */
    uint32_t redis_compatibility; /* 1: HELLO and INFO report Redis 7.4 */
    uint32_t cross_shard;         /* 1: transactions over several shards; 0: CROSSSLOT */
    uint32_t hang_up;             /* 1: an outage closes connections; 0: it is answered */
};
struct server_limits server_limits_default(void);

/* sennit recover: tell what there is, or make a cluster of one of it, and EXIT. */
enum server_recover { RECOVER_NOT = 0, RECOVER_LOOK, RECOVER_DO };

/* As what a server answers clients: docs/clients.md, admin/presentation.c. */
enum server_present {
    PRESENT_AUTO = 0, /* as what each connection's client takes it for */
    PRESENT_SINGLE,   /* one Redis server */
    PRESENT_CLUSTER,  /* a node of a Redis Cluster */
    PRESENT_SENTINEL, /* a master or one of its replicas, and a Sentinel, at one port */
};

struct server_config {
    enum server_recover recover;
    enum server_present present;
    struct bytes name;                             /* empty: made once and kept */
    struct bytes advertise_client, advertise_peer; /* "host:port" as others dial it */
    struct bytes zone;
    struct bytes join;     /* "host:port" of a member's peer address; empty: found */
    struct bytes password; /* empty: none */
    struct bytes secret;   /* of the cluster; empty: none */
    const char *version;   /* of the product: "0.1.0" */
    uint32_t feature;   /* the newest level to speak; 0: META_FEATURE.  For tests, which
                       * play other versions */
    bool without_relay; /* The simulator sets this to keep partial partitions in place. */
    struct bytes config_file; /* path, for INFO; may be empty */
    uint32_t process_id;
    uint16_t client_port;
    uint64_t seed; /* random: cluster id, incarnation, timeouts */
    uint64_t boot; /* another number after each start of the machine; 0: not known */
    uint64_t
        claim_ns; /* after founding, in which members of a cluster that this server was
                        * of would have dialed it: no key is served; 0: none */
    struct server_limits limits;
    enum mutant mutant;               /* MUTANT_NONE, but in the simulator */
    struct kv kv;                     /* open */
    const struct wal_file *wal_files; /* found on disk; borrowed during server_new */
    uint32_t n_wal_files;
    struct mem *mem; /* mem->limit is --memory */
    /* HMAC-SHA256(secret, message) or an equivalent of the simulator's: 32 bytes. */
    void (*mac)(struct bytes secret, struct bytes message, uint8_t out[32]);
    /* CONFIG GET/SET of what the world owns (log level, ...): may be NULL.  A value that is set
     * is one that setting_read() has taken. */
    bool (*config_get)(void *ctx, const char *name, char *out, size_t out_bytes);
    void (*config_set)(void *ctx, const char *name, uint64_t value);
    /* The time of server_time(), but now: by it a turn tells how long it took.  NULL: it can't. */
    struct instant (*clock)(void *ctx);
    /* The clock that limits scripts.  NULL: their steps are counted instead. */
    uint64_t (*run_time_ns)(void);
    void *world;
};
