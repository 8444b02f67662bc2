/* SPDX-License-Identifier: Apache-2.0 */
/* The state of the cross-shard transaction workload, shared by cross_shard.c and
 * cross_shard_check.c.
 *
 * Each transaction has a unique number, and writes that number followed by a dot. */
#pragma once

#include "sim/workloads/commands/cross_shard.h"
#include "sim/workloads/sim_conn.h"

enum {
    /* Number of clients. Their node numbers in the simulated network start at
     * WORKLOAD_NODE. */
    N_TXN_CLIENTS = WORKLOAD_CLIENTS_MAX,
    N_ACTIVE_KEYS = 6, /* Number of keys that the transactions share at any one time. */
    /* After this many writes to a key, the clients switch to a new key. */
    WRITES_PER_KEY = 40,
    TXN_ACCESSES_MAX = 4,
    NO_KEY = INT32_MAX,
};

enum txn_form {
    FORM_EXEC = 1,
    FORM_MGET,
    FORM_MSET,
    FORM_APPEND,
    FORM_WATCH,
    FORM_MSETNX,
    /* For RENAME, RENAMENX and COPY, the client first writes the transaction's number to
     * a source key that no other transaction uses. The value that reaches the destination
     * key therefore identifies the transaction. */
    FORM_RENAME,
    FORM_RENAMENX,
    FORM_COPY,
    /* Creates or drops the keyspace "stray", to which some EXECs also write. */
    FORM_KEYSPACE,
    /* A pseudo-transaction that stands for the expiry of a key. No client sends this
     * form. */
    FORM_EXPIRY,
    N_FORMS
};
enum txn_outcome {
    TXN_OUTCOME_PENDING = 0,
    TXN_OUTCOME_OK,
    TXN_OUTCOME_FAILED,
    TXN_OUTCOME_UNKNOWN
};

/* The access of one transaction to one key. If the transaction both reads and writes the
 * key, the read comes first. */
struct key_access {
    uint32_t key;
    bool reads, writes;
    bool deletes; /* The transaction deletes the key before the write. */
    bool uses_script;
    /* The index of the key whose old value forms the start of the written value. That is
     * the same key for APPEND, and the source key for RENAME and COPY. NO_KEY if the
     * written value contains no old value, as with SET. */
    uint32_t base_key;
    uint64_t read_hash; /* 0 if the key was absent. */
    uint64_t length;    /* The length that APPEND returned, or 0 if unknown. */
    /* Position of this write among all committed writes to the key, starting at 1. 0 if
     * no Raft log contains this write. */
    uint32_t version;
};

struct recorded_txn {
    enum txn_form form;
    enum txn_outcome outcome;
    /* This EXEC follows WATCH and MGET, and the MGET did the transaction's reads. */
    bool follows_watch;
    /* The transaction is a single command, such as MSET, that the client wraps in MULTI
     * and EXEC. */
    bool in_multi;
    /* FORM_RENAME or FORM_COPY if this EXEC renames or copies its first key to its second
     * key. Otherwise 0. */
    enum txn_form move_form;
    /* The TTL that the transaction sets on its first key, or on the source key of a
     * RENAME or COPY. 0 for no TTL. */
    uint32_t ttl_ms;
    /* The source key of a RENAME or COPY may have expired or never been set, so a "no
     * such key" error is allowed. */
    bool source_may_be_absent;
    /* MSETNX, RENAMENX or COPY did nothing, because a destination key existed. */
    bool destination_existed;
    /* The transaction also writes to the keyspace "stray", which the test repeatedly
     * creates and drops. */
    bool writes_stray;
    /* Number of this transaction's committed writes that `accesses` does not describe. There are
     * two such writes: the deletion of a RENAME's source key, and a write to the keyspace
     * "stray". */
    uint32_t n_other_writes;
    uint32_t client, n_accesses;
    uint64_t invoked_ns, completed_ns;
    struct key_access accesses[TXN_ACCESSES_MAX];
};

struct key_version {
    uint64_t index; /* The group id and the log index of the write. */
    /* Orders the key's versions that have the same log index. */
    uint32_t tie_breaker;
    uint32_t txn;
    /* `hash` is the hash of the value. `prefix_hash` is the hash of the value without the text that
     * this write appended. A hash of 0 means absent or empty. */
    uint64_t hash, prefix_hash;
    uint64_t length;
};

struct key_history {
    uint32_t n_writes_sent, n_versions, versions_cap;
    bool has_expired; /* The key has expired at least once. */
    struct key_version *versions;
};

/* A backup of all shards. */
struct recorded_backup {
    uint64_t began_ns;
    /* There is one hash for each key that was created before the backup ended. */
    uint32_t n_hashes;
    uint64_t *hashes; /* Hash of each key's value, or 0 if the key is not in the backup. */
};

struct txn_client {
    struct cross_shard_workload *all;
    uint32_t index;
    struct prng prng;
    struct sim_conn conn;
    uint32_t replies_left;
    uint32_t txn;
    /* The client's last request was a WATCH, so the client's next request is an EXEC. */
    bool is_watching;
};

/* The two-phase commit attempts that one machine coordinates. */
struct coordinator_attempts {
    /* Number of the newest two-phase commit attempt that any shard has prepared. */
    uint64_t newest_prepared;
    uint64_t record_hash; /* A hash of the shard and key of that attempt's first record. */
    /* The attempt `newest_prepared` was aborted, so the coordinator's next attempt is a retry. */
    bool is_retry_next;
};

struct cross_shard_workload {
    struct world *world;
    struct txn_client list[N_TXN_CLIENTS];
    struct recorded_txn *txns;
    uint32_t n_txns, txns_cap;
    struct key_history *keys;
    uint32_t n_keys, keys_cap;
    uint32_t active_keys[N_ACTIVE_KEYS];
    struct coordinator_attempts attempts[PLAN_MACHINES_MAX];
    struct recorded_backup *backups;
    uint32_t n_backups, backups_cap;
    bool is_sending;
    /* A server evicted a committed log entry from memory before this workload could read
     * the entry. The recorded history is incomplete and cannot be checked. */
    bool has_gaps;
};

/* Ensures space for one more element in the array `old`, which has `n` elements of `size` bytes and
 * the capacity `*cap`. Returns the array, which may have moved, and updates `*cap`. */
void *cross_shard_grow_array(struct mem *mem, void *old, uint32_t n, uint32_t *cap, size_t size);

/* Returns whether this kind of command writes only to keys that do not exist yet. */
static inline bool form_needs_absent_keys(enum txn_form f)
{
    return f == FORM_MSETNX || f == FORM_RENAMENX || f == FORM_COPY;
}

/* Returns whether this kind of command renames or copies a key. */
static inline bool form_is_rename_or_copy(enum txn_form f)
{
    return f == FORM_RENAME || f == FORM_RENAMENX || f == FORM_COPY;
}
