/* SPDX-License-Identifier: Apache-2.0 */
/* The state that cross_shard.c and cross_shard_check.c share.
 *
 * A deed is one transaction, and its form is the kind of command. A touch is the access
 * of a deed to one key. A deed's word is its number followed by a dot, which is the text
 * that the deed writes. */
#pragma once

#include "sim/workloads/caller.h"
#include "sim/workloads/cross_shard.h"

enum {
    /* Number of clients. They use the network nodes that start at WORKLOAD_NODE. */
    CALLERS = WORKLOAD_CLIENTS_MAX,
    PLACES = 6,          /* Number of keys in use at a time. */
    WRITES_PER_KEY = 40, /* After this many writes, a new key replaces the key. */
    TOUCHED_MAX = 4,
    NO_KEY = INT32_MAX,
};

enum form {
    FORM_EXEC = 1,
    FORM_MGET,
    FORM_MSET,
    FORM_APPEND,
    FORM_WATCH,
    FORM_MSETNX,
    /* The next three forms use a private source key, so that the value identifies the
     * transaction that moved it. */
    FORM_RENAME,
    FORM_RENAMENX,
    FORM_COPY,
    /* Creates or drops the keyspace "stray", to which some EXECs also write. */
    FORM_KEYSPACE,
    FORM_END, /* The expiry of a key. No client sends this. */
    FORMS
};
enum deed_state { DEED_OPEN = 0, DEED_DONE, DEED_REFUSED, DEED_UNKNOWN };

/* The access of a transaction to one key. A read comes before a write. */
struct touch {
    uint32_t key;
    bool reads, writes;
    bool deletes;    /* The transaction deletes the key before the write. */
    bool calls;      /* The write is done by a script. */
    uint32_t under;  /* The key whose text the write appends to, or NO_KEY. */
    uint64_t read;   /* Hash of the value that was read, or 0 if the key was absent. */
    uint64_t length; /* The length that APPEND returned, or 0 if unknown. */
    /* The version that this write created according to the log, or 0. */
    uint32_t version;
};

struct deed {
    enum form form;
    enum deed_state state;
    bool watched;  /* The reads were done by the preceding WATCH request. */
    bool in_multi; /* A single command is wrapped in MULTI and EXEC. */
    /* In an EXEC: FORM_RENAME or FORM_COPY from the first key to the second, or 0. */
    enum form moves;
    /* The TTL to set on the first key or the moved key, or 0 for none. */
    uint32_t lives_ms;
    bool lacks;    /* The source key of a move may be missing. */
    bool declined; /* The command did nothing because the target key existed. */
    bool strays;   /* The transaction also writes to the keyspace "stray". */
    /* Number of logged effects on private source keys and on "stray" keys. */
    uint32_t besides;
    uint32_t client, n;
    uint64_t call, done;
    struct touch of[TOUCHED_MAX];
};

struct version {
    uint64_t index; /* Log index of the write. */
    uint32_t nth;   /* Orders the versions within one log entry. */
    uint32_t deed;
    uint64_t hash,
        /* Hashes of the value with and without the last word. 0 means absent or empty. */
        before;
    uint64_t length;
};

struct key {
    uint32_t asked, n, cap;
    bool ended; /* The key has expired at least once. */
    struct version *versions;
};

/* A backup of all shards. */
struct backup {
    uint64_t begun;
    uint32_t n;       /* Number of keys that had been used when the backup ended. */
    uint64_t *hashes; /* Hash of each key's value, or 0 if the backup lacks the key. */
};

struct one {
    struct cross_shard *all;
    uint32_t index;
    struct prng prng;
    struct caller caller;
    uint32_t answers_left; /* Number of outstanding replies. */
    uint32_t deed;
    bool watches; /* The last request was a WATCH, so an EXEC comes next. */
};

/* The two-phase commit attempts that one machine coordinates. */
struct tries {
    uint64_t newest; /* Number of the newest attempt that a shard has prepared. */
    bool again;      /* That attempt was aborted. */
};

struct cross_shard {
    struct world *world;
    struct one list[CALLERS];
    struct deed *deeds;
    uint32_t n_deeds, deeds_cap;
    struct key *keys;
    uint32_t n_keys, keys_cap;
    uint32_t places[PLACES];
    struct tries tries[PLAN_MACHINES_MAX];
    struct backup *backups;
    uint32_t n_backups, backups_cap;
    bool asking;
    bool gaps; /* A committed entry left memory without being recorded. */
};

/* Grows an array of `n` elements, if needed, so that one more fits. Returns the array. */
void *cross_shard_more(struct mem *mem, void *old, uint32_t n, uint32_t *cap,
                       size_t size);

/* Returns whether the form writes only to keys that do not exist. */
static inline bool form_is_new(enum form f)
{
    return f == FORM_MSETNX || f == FORM_RENAMENX || f == FORM_COPY;
}

/* Returns whether the form renames or copies a key. */
static inline bool form_moves(enum form f)
{
    return f == FORM_RENAME || f == FORM_RENAMENX || f == FORM_COPY;
}
