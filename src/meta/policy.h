/* SPDX-License-Identifier: Apache-2.0 */
/* A policy is the set of options of a keyspace: MODE, REPLICAS, ACK and so on. This
 * module parses, validates, prints and encodes policies.
 * option.def lists and explains the options.
 *
 *      struct policy p = policy_default(MODE_RAFT);
 *      if (!policy_parse(&p, true, args, n_args, &error_text)) ... `error_text` holds the error text */
#pragma once

#include "base/buf.h"

enum policy_mode { MODE_PRIMARY = 1, MODE_RAFT, MODE_PAXOS, MODE_MULTI, MODE_END };
enum policy_read { READ_LINEARIZABLE = 1, READ_LEASE, READ_LEADER, READ_ANY, READ_END };
enum policy_durability { DURABILITY_FSYNC = 1, DURABILITY_MEMORY, DURABILITY_END };
enum policy_failover { FAILOVER_AUTO = 1, FAILOVER_MANUAL, FAILOVER_END };
/* The special values of the ACK option, `async` and `all`. Any other value is the number
 * of followers that must have a write before the client gets its reply. */
enum { ACK_ASYNC = 0, ACK_ALL = 255 };
/* The values of the CONFLICT option, which says how MODE multi resolves concurrent
 * writes. Keyspaces in other modes store 0. */
enum policy_conflict {
    CONFLICT_CRDT = 1,
    CONFLICT_LWW,
    CONFLICT_SIBLINGS,
    CONFLICT_MERGE,
    CONFLICT_END
};

/* The values of the SURVIVE option. With SURVIVE_ZONE only the replicas in the home
 * region vote; with SURVIVE_REGION all replicas vote. */
enum policy_survive { SURVIVE_ZONE = 0, SURVIVE_REGION, SURVIVE_END };

/* The values of the EVICT option. The numbers are stored in the cluster metadata. */
enum evict_policy {
    EVICT_NONE = 0,
    EVICT_LRU,
    EVICT_LFU,
    EVICT_LRM, /* Least recently modified. */
    EVICT_RANDOM,
    /* These policies evict only keys that have a TTL. */
    EVICT_VOLATILE_LRU,
    EVICT_VOLATILE_LFU,
    EVICT_VOLATILE_LRM,
    EVICT_VOLATILE_RANDOM,
    EVICT_VOLATILE_TTL,
    EVICT_END
};

static inline bool evict_is_lru(enum evict_policy evict)
{
    return evict == EVICT_LRU || evict == EVICT_VOLATILE_LRU;
}

static inline bool evict_is_lfu(enum evict_policy evict)
{
    return evict == EVICT_LFU || evict == EVICT_VOLATILE_LFU;
}

static inline bool evict_is_volatile(enum evict_policy evict)
{
    return evict >= EVICT_VOLATILE_LRU;
}

enum {
    POLICY_REGIONS_MAX = 16,
    POLICY_REGION_NAME_MAX = 64,
    /* The most replicas that REGIONS may ask for in MODE raft and primary. */
    POLICY_MEMBERS_MAX = 16,
    POLICY_SITES_MAX = 32, /* The most replicas that REGIONS may ask for in MODE multi. */
};

/* One entry (row) of the REGIONS option, such as "eu:3". */
struct policy_region {
    char name[POLICY_REGION_NAME_MAX + 1]; /* NUL-terminated. */
    uint8_t count;                         /* The number of replicas in the region. */
};

struct policy {
    enum policy_mode mode;
    enum policy_read read;
    enum policy_durability durability;
    enum policy_failover failover;
    uint8_t ack;
    /* With REGIONS, `replicas` is the number of replicas that may vote, and `learners` is
     * the number of the others. */
    uint8_t replicas, learners;
    /* The REGIONS option, which has no rows if it was not given. regions[0] is the home
     * region. */
    uint8_t n_regions;
    struct policy_region regions[POLICY_REGIONS_MAX];
    enum policy_survive survive;
    uint16_t shards;
    uint64_t maxlag_ms;
    uint64_t maxmemory_bytes; /* The limit on one replica's data size; 0 means none. */
    enum evict_policy evict;
    /* The keyspace is a mirror: it replicates an external database, and clients cannot write to
     * it. */
    bool mirror;
    enum policy_conflict conflict;
    bool strict;
    bool has_whole_documents; /* In MODE multi, a JSON document is one value. */
    /* The DATABASE option was given: the keyspace holds all keys of that database, and
     * its name is not a key prefix. All other keyspaces share the database number of
     * keyspace `default` (meta_keyspace_database()). */
    bool is_numbered_db;
    uint8_t database;
    /* The Lua source of the merge function for `CONFLICT merge`; empty for other
     * settings. The policy does not own these bytes: they point into the input that the
     * policy was parsed or decoded from. For a policy inside struct meta, they belong to
     * the cluster metadata and are valid until the next meta_apply(). */
    struct bytes script;
};

enum { POLICY_REPLICAS_MAX = 5, POLICY_LEARNERS_MAX = 8, POLICY_SHARDS_MAX = 1024 };
#define POLICY_MAXLAG_MAX INT64_C(31536000000) /* One year in milliseconds. */

/* Returns whether the keyspace has MAXMEMORY or EVICT. */
static inline bool policy_has_memory_options(const struct policy *p)
{
    return p->maxmemory_bytes > 0 || p->evict != EVICT_NONE;
}

/* Returns the default options of a mode. */
struct policy policy_default(enum policy_mode mode);
/* Applies options such as "MODE raft SHARDS 8" to `p`. `create` distinguishes KEYSPACE
 * CREATE from ALTER. On failure, returns false and writes an error text, starting with
 * the error code, to `error_text`. */
MUST_USE bool policy_parse(struct policy *p, bool create, const struct bytes *args, uint32_t n_args,
                           struct buf *error_text);
/* Returns whether the options are consistent with each other. If not, writes the error to
 * `error_text`. */
MUST_USE bool policy_is_consistent(const struct policy *p, struct buf *error_text);
/* Appends the policy as command options, for example "MODE raft REPLICAS 3 ...". */
void policy_print(struct buf *out, const struct policy *p);
/* Works like policy_print(), but in the form of a backup's manifest: SCRIPT is hex-encoded, and
 * keyspace `default` has the option DATABASE after a SWAPDB. */
void policy_print_for_manifest(struct buf *out, const struct policy *p);
/* Returns the READ level that the leader must satisfy before it replies to a read. */
enum policy_read policy_leader_read_level(const struct policy *p);
/* Returns the name of a MODE value. */
const char *policy_mode_name(enum policy_mode mode);
/* Returns the name of a CONFLICT value. */
const char *policy_conflict_name(enum policy_conflict conflict);
/* Returns the name of an EVICT value, such as "lru". */
const char *policy_evict_name(enum evict_policy evict);
/* Returns the name that Redis uses for an EVICT value, such as "allkeys-lru". */
const char *policy_evict_redis_name(enum evict_policy evict);
/* Appends the binary form of the policy, without DATABASE, REGIONS, SURVIVE, EVICT and
 * MIRROR. */
void policy_encode(struct buf *out, const struct policy *p);
/* Reads the output of policy_encode(). Returns false if the input is malformed. */
MUST_USE bool policy_decode(struct cursor *in, struct policy *out);
/* Returns whether EVICT or MIRROR differs from its default. */
bool policy_has_extension(const struct policy *p);
/* Appends the binary form of EVICT and MIRROR, or nothing if both have their defaults. */
void policy_encode_extension(struct buf *out, const struct policy *p);
/* Reads the output of policy_encode_extension(), if that comes next in `in`. Returns false
 * if the input is malformed. */
MUST_USE bool policy_decode_extension(struct cursor *in, struct policy *p);
