/* SPDX-License-Identifier: Apache-2.0 */
/* The interface to the storage engine: an ordered, transactional key-value store that all
 * shards of a server share.
 *
 * There are two implementations: LMDB (src/host/disk/kv_lmdb.h) and an in-memory engine
 * for the simulator and tests (kv_memory.h). Both have the same semantics. A reader is a
 * read transaction: it sees one commit, until reader_renew() moves it to the latest
 * commit. A write transaction is atomic, even across a crash.
 *
 *       struct kv_reader *r = kv.ops->reader_open(kv.engine);
 *       if (kv.ops->get(r, key, &value)) ...
 *       kv.ops->reader_close(kv.engine, r);
 *
 * The event loop reads directly and never waits for a writer. Keys and values from a
 * reader are valid until reader_renew() or reader_close() is called on that reader. Those
 * from `next` are valid only until the next call on the same cursor.
 *
 * Writes happen only inside a job (struct kv_job). The host runs jobs on a background
 * thread, one at a time and in order, and reports each result to the event loop. A job's
 * run() may access only the job's own memory, frozen memtables and the transaction, and
 * may allocate only from its own struct mem.
 *
 * `put` and `remove` return 0 or an errno. If run() returns an error, the transaction is
 * rolled back and the error is reported. A transient error (file_error_is_transient()) is
 * retried. Any other error means that the storage engine has failed.
 *
 * The engine verifies the checksums of every record that it returns (checksum.h). A corrupt
 * record is found like any other, but its value is KV_CORRUPT_VALUE, which no decoder
 * accepts. */
#pragma once

#include "base/bytes.h"

enum { KV_KEY_MAX = 511 };

/* A read transaction: a consistent view of one commit, with one cursor. Each engine
 * defines this struct. */
struct kv_reader;
struct kv_txn; /* A write transaction. Each engine defines this struct. */

/* The result of verifying a record. */
enum kv_check {
    KV_VALID = 0,
    KV_UNCHECKED, /* The record was written without checksums. */
    KV_RECOVERED, /* Stored bytes have changed, but the returned key and value are right. */
    KV_CORRUPT,
    /* The record is corrupt, and its key is unknown. The returned key is a substitute that
     * has the right position in the iteration. */
    KV_KEY_LOST,
};

#define KV_CORRUPT_VALUE ((struct bytes){NULL, 0})

/* Returns true if a value from the engine belongs to a corrupt record. */
static inline bool kv_is_corrupt(struct bytes value)
{
    return value.at == NULL;
}

struct kv_ops {
    /* Opens a read transaction on the latest commit. Returns NULL if too many are
     * open. */
    struct kv_reader *(*reader_open)(void *engine);
    void (*reader_renew)(void *engine, struct kv_reader *reader);
    void (*reader_close)(void *engine, struct kv_reader *reader);
    bool (*get)(struct kv_reader *reader, struct bytes key, struct bytes *value);
    /* Moves the cursor to the first key >= `from`. Returns false if there is none. */
    bool (*seek)(struct kv_reader *reader, struct bytes from, struct bytes *key,
                 struct bytes *value);
    bool (*next)(struct kv_reader *reader, struct bytes *key, struct bytes *value);
    /* Returns the state of the record that `seek` or `next` returned last. */
    enum kv_check (*last_check)(const struct kv_reader *reader);
    /* Returns the number of records in the engine, for progress reports. */
    uint64_t (*count)(struct kv_reader *reader);

    int (*put)(struct kv_txn *txn, struct bytes key, struct bytes value);
    /* Deletes a key. Also returns 0 if the key did not exist. */
    int (*remove)(struct kv_txn *txn, struct bytes key);
    /* Reads inside a transaction. These functions see the transaction's own writes. */
    bool (*txn_get)(struct kv_txn *txn, struct bytes key, struct bytes *value);
    bool (*txn_seek)(struct kv_txn *txn, struct bytes from, struct bytes *key,
                     struct bytes *value);
    /* Makes all later writes include checksums. Call this inside a job, or while no job is
     * queued. Releases below feature level 4 cannot read such records. */
    void (*enable_checksums)(void *engine);
};

struct kv {
    const struct kv_ops *ops;
    void *engine;
};

/* Work for the background job thread. The job's owner embeds this struct. */
struct kv_job {
    /* Does the work. Returns 0 to commit, or an errno to roll back. */
    int (*run)(struct kv_job *job, struct kv_txn *txn);
    /* False for a read-only job, such as hashing a shard's data. run() then receives NULL
     * as its transaction. */
    bool writes;
    bool is_checkpoint; /* The job counts in the statistics of checkpoints. */
    const struct kv_ops *ops;
    uint64_t id; /* Assigned by the server, and reported back when the job is done. */
};
