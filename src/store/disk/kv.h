/* SPDX-License-Identifier: Apache-2.0 */
/* The interface to the storage engine: an ordered, transactional key-value store that all
 * shards of a server share.
 *
 * There are two implementations: RocksDB (src/host/engine/kv_rocksdb.h) and an in-memory
 * engine for the simulator and tests (kv_memory.h). Both have the same semantics. A reader is
 * a read transaction: it sees one commit, until reader_renew() moves it to the latest commit.
 * A write transaction is atomic, even across a crash.
 *
 *       struct kv_reader *r = kv.ops->reader_open(kv.engine);
 *       if (kv.ops->get(r, key, &value)) ...
 *       kv.ops->reader_close(kv.engine, r);
 *
 * A reader holds a copy of each record that it has returned, until the reader is released,
 * renewed or closed. A caller that reads many records must therefore call release() regularly.
 *
 * A read never waits for a writer, but may wait for the disk. store/fetch.h describes how the
 * event loop avoids that.
 *
 * Writes happen only inside a job (struct kv_job). The host runs jobs on a background
 * thread, one at a time and in order, and reports each result to the event loop. A job's
 * run() may access only the job's own memory, frozen memtables and the transaction, and
 * may allocate only from its own struct mem.
 *
 * The functions that write return 0 or an errno. If run() returns an error, the transaction is
 * rolled back and the error is reported. A transient error (file_error_is_transient()) is
 * retried. Any other error means that the storage engine has failed.
 *
 * There are two kinds of corruption. A *corrupt record* has failed its own checksum
 * (checksum.h). The record is found like any other, but its value is KV_CORRUPT_VALUE, which no
 * decoder accepts. A *corrupt file* makes a range of keys unreadable. A lookup in that range
 * finds KV_CORRUPT_VALUE, whether or not the key exists. The engine then commits no further
 * transaction, and must be copied into a new engine (engine_copy.h). */
#pragma once

#include "base/bytes.h"

enum { KV_KEY_MAX = 511 };

/* A read transaction: a consistent view of one commit, with one cursor. Each engine
 * defines this struct. */
struct kv_reader;
struct kv_txn; /* A write transaction. Each engine defines this struct. */

/* The result of verifying a record. */
enum kv_check_result {
    KV_VALID = 0,
    KV_UNCHECKED, /* The record was written without checksums. */
    KV_RECOVERED, /* Some stored bytes are corrupt, but the correct key and value were recovered. */
    KV_CORRUPT,
    /* The next records are unreadable, and their keys are unknown. The returned key is a
     * placeholder that sorts where they were. The iteration may end here. */
    KV_KEY_LOST,
    /* A cursor from seek_with_gaps() has passed only deleted records. The returned key is a
     * placeholder, which is valid until the cursor moves. The next record is at or after it. */
    KV_GAP,
};

#define KV_CORRUPT_VALUE ((struct bytes){NULL, 0})

/* Returns true if a value from the engine belongs to a corrupt record. */
static inline bool kv_is_corrupt(struct bytes value)
{
    return value.at == NULL;
}

/* Returns true for the key of a control record, which is any key except the three kinds that hold
 * the shards' data (store/store.h). A server cannot start without its control records, so the
 * engines store them redundantly. */
static inline bool kv_is_control_key(struct bytes key)
{
    return key.at[0] != 'D' && key.at[0] != 'P' && key.at[0] != 'T';
}

/* How much a fetch (store/fetch.h) reads into the engine's cache. */
enum kv_fetch_kind {
    KV_FETCH_RECORD = 1,
    KV_FETCH_SEEK, /* The first few records from a key on. */
    KV_FETCH_SCAN, /* About 1 MB of records from a key on. */
    KV_FETCH_KIND_MASK = 3,
};

/* Starts fetches for a reader. The fields other than `start` belong to that function. */
struct kv_fetcher {
    /* Returns false if the reader should read the disk itself. */
    bool (*start)(struct kv_fetcher *f, struct bytes key, enum kv_fetch_kind kind);
    void *shared;
    uint32_t group;
    uint64_t tag;
};

/* Lets a reader's owner repeat a read later if the read misses the cache, or if the disk reports a
 * temporary error. Otherwise the read waits. A *deferred* read returns the same result as a read of
 * a corrupt file, and so may all later reads while both flags are set. */
struct kv_deferral {
    bool is_allowed;            /* Set by the owner. */
    bool has_deferred;          /* Set by the reader, and cleared by the owner. */
    struct kv_fetcher *fetcher; /* NULL if only errors defer a read. */
};

/* Returns whether a reader with the deferral `d`, which may be NULL, should avoid the disk. */
static inline bool kv_may_fetch(const struct kv_deferral *d)
{
    return d != NULL && d->is_allowed && d->fetcher != NULL;
}

/* Handles a read of `key` that has missed the cache. Returns true if the read is deferred. */
static inline bool kv_defer_miss(struct kv_deferral *d, struct bytes key, enum kv_fetch_kind kind)
{
    if (!kv_may_fetch(d) || !d->fetcher->start(d->fetcher, key, kind)) return false;
    return d->has_deferred = true;
}

/* The engine reserves free disk space for a compaction: the size of its files, but at most this. */
enum { KV_RESERVE_BYTES_MAX = 512 << 20 };

struct kv_status {
    bool has_corrupt_file;
    /* A failed write has left the engine read-only, although the disk works again. */
    bool must_reopen;
    bool awaits_space; /* The engine is read-only, because the disk had no space to open it. */
    /* The engine needs the remaining disk space, and that of the deleted data, for compactions. */
    bool is_low_on_space;
    /* The largest total size of memtables that can safely be written to the disk, or 0 for no
     * limit. */
    uint64_t memtable_bytes_max;
    uint64_t records; /* The estimated number of records, for progress reports. */
    uint64_t file_bytes, memory_bytes;
};

struct kv_ops {
    /* Opens a read transaction on the latest commit. */
    struct kv_reader *(*reader_open)(void *engine);
    void (*reader_renew)(void *engine, struct kv_reader *reader);
    void (*reader_close)(void *engine, struct kv_reader *reader);
    /* Frees the records that the reader holds, but keeps each record that contains one of the `n`
     * addresses in `keep`. The cursor keeps its position. */
    void (*release)(struct kv_reader *reader, const void *const *keep, uint32_t n);
    /* Makes the reader use `deferral`, which may be NULL, until the next call. */
    void (*set_deferral)(struct kv_reader *reader, struct kv_deferral *deferral);
    bool (*get)(struct kv_reader *reader, struct bytes key, struct bytes *value);
    /* Like get(), but the next call of this function frees the value. */
    bool (*get_transient)(struct kv_reader *reader, struct bytes key, struct bytes *value);
    /* Returns whether get() can look up `key` without waiting for the disk. */
    bool (*is_cached)(struct kv_reader *reader, struct bytes key);
    /* Moves the cursor to the first key >= `from`. Returns false if there is none. The iteration
     * covers only the keys that start with the first `prefix_len` bytes of `from`, so that it does
     * not have to skip other shards' deleted records. With 0, it covers all keys. */
    bool (*seek_in)(struct kv_reader *reader, struct bytes from, uint32_t prefix_len,
                    struct bytes *key, struct bytes *value);
    /* Like seek_in(), but this call and each following next() pass a limited number of deleted
     * records, and may return a KV_GAP. They subtract that work from *steps, in units of about a
     * microsecond. NULL if the engine keeps no deleted records. */
    bool (*seek_with_gaps)(struct kv_reader *reader, struct bytes from, uint32_t prefix_len,
                           int64_t *steps, struct bytes *key, struct bytes *value);
    bool (*next)(struct kv_reader *reader, struct bytes *key, struct bytes *value);
    /* Returns the state of the record that the cursor has returned last. */
    enum kv_check_result (*last_check)(const struct kv_reader *reader);

    /* Writes a record. */
    int (*put)(struct kv_txn *txn, struct bytes key, struct bytes value);
    /* Like put(), but may not copy the value, which must stay unchanged until the job is done. */
    int (*put_borrowed)(struct kv_txn *txn, struct bytes key, struct bytes value);
    /* Deletes a key. Also returns 0 if the key did not exist. */
    int (*remove)(struct kv_txn *txn, struct bytes key);
    /* Deletes all keys that start with `prefix`. This transaction must not use such a key, and no
     * later one may write one. Iterations, but not lookups, may return them until a compaction. */
    int (*remove_prefix)(struct kv_txn *txn, struct bytes prefix);
    /* Looks up a key, and sees the transaction's own writes. The result of this function and of
     * txn_seek() is valid until the next call of either, or the next write of that key. */
    bool (*txn_get)(struct kv_txn *txn, struct bytes key, struct bytes *value);
    /* Finds the first key >= `from`, as of the start of the transaction. */
    bool (*txn_seek)(struct kv_txn *txn, struct bytes from, struct bytes *key, struct bytes *value);
    /* Makes all later writes include checksums. Call this inside a job, or while no job is
     * queued. Releases below feature level 4 cannot read such records. */
    void (*enable_checksums)(void *engine);

    /* Returns the state of the engine, without reading the disk. */
    struct kv_status (*status)(void *engine);
    /* Returns the approximate disk space of the records whose keys start with `prefix`. */
    uint64_t (*estimate_bytes)(void *engine, struct bytes prefix);
    /* Sets whether the cluster has other servers, which could rebuild a lost store. */
    void (*set_has_peers)(void *engine, bool has_peers);
    /* Allows the engine to store redundant data that older releases do not know, until it closes. */
    void (*enable_redundancy)(void *engine);
    /* Allows the engine to delete the corrupt files that an earlier repair has retained. */
    void (*discard_corrupt_files)(void *engine);
};

struct kv {
    const struct kv_ops *ops;
    void *engine;
};

/* Calls seek_with_gaps(), or seek_in() if the engine has no gaps. */
static inline bool kv_seek_with_gaps(const struct kv_ops *ops, struct kv_reader *reader,
                                     struct bytes from, uint32_t prefix_len, int64_t *steps,
                                     struct bytes *key, struct bytes *value)
{
    return ops->seek_with_gaps != NULL
               ? ops->seek_with_gaps(reader, from, prefix_len, steps, key, value)
               : ops->seek_in(reader, from, prefix_len, key, value);
}

/* Returns whether the cursor has returned a KV_GAP last. */
static inline bool kv_is_at_gap(const struct kv_ops *ops, const struct kv_reader *reader)
{
    return ops->seek_with_gaps != NULL && ops->last_check(reader) == KV_GAP;
}

/* Work for the background job thread. The job's owner embeds this struct. */
struct kv_job {
    /* Does the work. Returns 0 to commit, or an errno to roll back. */
    int (*run)(struct kv_job *job, struct kv_txn *txn);
    /* False for a read-only job, such as hashing a shard's data. run() then receives NULL
     * as its transaction. */
    bool writes;
    bool is_checkpoint; /* The job is included in the checkpoint statistics. */
    const struct kv_ops *ops;
    uint64_t id; /* Assigned by the server, and reported back when the job is done. */
};
