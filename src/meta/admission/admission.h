/* SPDX-License-Identifier: Apache-2.0 */
/* Decides whether keys may be moved or converted. A "move" is any operation that gives the keys of
 * one keyspace another place or form: a resharding, a restore, an import, a mirror, a backup or an
 * export.
 *
 * The caller collects the facts in a struct move, and admission_check() turns them into a refusal
 * and warnings. The check has no other input, so a dry run and the real operation agree.
 *
 * Sizes are estimates, and clients keep writing during a move. So a move that could cause evictions
 * repeats the check with measured sizes: a resharding before its cutover, a restore or an import
 * while it writes, and a mirror before its promotion.
 *
 *    struct admission a = admission_new(mem);
 *    if (!admission_check(&move, &a)) ...        a.code and a.refusal are the error
 *    admission_free(&a); */
#pragma once

#include "data/rdb/size_estimate.h"
#include "meta/policy.h"

/* ---- one key ---- */

/* The reasons why a mode cannot store a key or lock. The numbers are sent to other servers. */
enum obstacle {
    OBSTACLE_NONE = 0,
    OBSTACLE_STREAM,           /* MODE paxos has no streams. */
    OBSTACLE_LARGE_COLLECTION, /* The collection exceeds the limits of MODE paxos. */
    OBSTACLE_LARGE_ELEMENT,    /* An element exceeds the limit of MODE multi. */
    OBSTACLE_SIBLINGS,         /* The key has several different values. */
    OBSTACLE_LOCK,             /* The lock is held. */
    OBSTACLE_END,
};

struct obstacle_text {
    const char *name; /* For programs, such as "stream". */
    const char *singular, *plural, *remedy;
    const char *rule; /* The mode's rule, as a clause. */
};
const struct obstacle_text *obstacle_text(enum obstacle kind);

/* The properties of a key that do not depend on the mode. */
struct key_shape {
    enum item_type type;
    uint64_t name_bytes;
    uint64_t string_bytes;         /* For a string. */
    struct size_estimate elements; /* For a collection. */
};

/* Estimates the data size (shard/evict/limit.h) of a key in a mode. */
uint64_t admission_key_bytes(const struct key_shape *key, enum policy_mode mode);
/* Returns why a mode cannot store the key, or OBSTACLE_NONE. */
enum obstacle admission_key_obstacle(const struct key_shape *key, enum policy_mode mode);

/* ---- one move ---- */

enum move_kind {
    MOVE_RESHARD = 1, /* KEYSPACE ALTER with MODE or SHARDS, or KEYSPACE CREATE ... ADOPT. */
    MOVE_RESTORE,
    MOVE_IMPORT,
    MOVE_MIRROR,
    MOVE_BACKUP,
    MOVE_EXPORT, /* `sennit export` writes a file on the operator's machine. */
    MOVE_SAVE,   /* SAVE, BGSAVE or SYNC writes a file on a server. */
};

enum { OBSTACLE_EXAMPLES_MAX = 5 };

struct obstacle_summary {
    uint64_t count;
    uint32_t n_examples;
    struct buf examples; /* Escaped and shortened names that the reader may see, as blobs. */
};

enum size_accuracy { SIZE_UNKNOWN = 0, SIZE_ESTIMATED, SIZE_MEASURED };

/* The limit on the destination's data size. That is its MAXMEMORY, or else the limit that the
 * keyspaces with EVICT but no MAXMEMORY share (server/evict_memory.h). */
struct move_size {
    enum size_accuracy accuracy;
    uint64_t limit_bytes;  /* 0 if the move needs no check of its size. */
    uint64_t needed_bytes; /* The moving keys, after their conversion. */
    uint64_t old_bytes;    /* The moving keys, if they already count toward this limit. */
    uint64_t live_bytes;   /* The other keys that count toward this limit. */
    uint64_t evicted_keys; /* The keys that this limit has evicted since the move began. */
    const char *server;    /* The server whose shared limit this is, or NULL. */
};

/* The disk of a server that would store moving keys. */
struct move_disk {
    const char *server;
    uint64_t needed_bytes, free_bytes;
};

/* Returns the disk space that a server needs for its `n_hash_slots` of a copy of `data_bytes`. */
uint64_t admission_disk_bytes(uint64_t data_bytes, uint32_t n_hash_slots);

/* How the region of a file is known. */
enum region_source {
    REGION_UNKNOWN = 0,
    REGION_ASSUMED, /* A tool assumes the region of the server to which it has connected. */
    REGION_KNOWN,
};

struct move {
    enum move_kind kind;
    const char *keyspace;
    /* The options of the keys before and after the move. NULL stands for a file. */
    const struct policy *from, *to;
    struct bytes region; /* The region of the file, if `to` is NULL. */
    enum region_source region_source;
    /* A mirror already has the keys. Stopping that mirror would protect nothing, so the check only
     * warns. */
    bool is_running;
    bool ignores_regions; /* The operator has allowed the keys to leave their REGIONS. */
    const struct obstacle_summary *obstacles; /* Indexed by enum obstacle, or NULL. */
    struct move_size size;
    struct move_disk disk;
};

struct admission {
    const char *code;    /* The error code of the refusal, or NULL if the move may proceed. */
    struct buf refusal;  /* The error text, without the code. */
    struct buf warnings; /* Each warning is a sentence that ends with a newline. */
};

struct admission admission_new(struct mem *mem);
void admission_free(struct admission *a);
/* Appends the warnings of a move to `out`. If the move must not proceed, returns false, and stores
 * the first reason. `out` must not have a refusal yet. */
MUST_USE bool admission_check(const struct move *move, struct admission *out);

/* Returns whether a keyspace shares the limit that follows from the setting `memory`. */
static inline bool policy_shares_server_limit(const struct policy *p)
{
    return p->evict != EVICT_NONE && p->maxmemory_bytes == 0;
}
