/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the storage engine interface (store/disk/kv.h) with LMDB. All shards of a
 * server share one LMDB environment.
 *
 * A reader is a read-only transaction, and a job is a unit of work that kv_lmdb_run()
 * runs in a write transaction. Readers belong to the event loop's thread, except that a
 * job that computes a shard's checksum (KEYSPACE DIGEST) borrows a reader. Only the
 * checkpoint thread calls kv_lmdb_run(), which blocks on disk I/O.
 *
 * A job that fails with a transient error (file_error_is_transient()) should be run
 * again. EOVERFLOW means that the memory map is full. A full disk or quota is reported as
 * ENOSPC or EDQUOT, even if LMDB reported something else. Any other error means that the
 * engine is broken, and the caller must stop the process.
 *
 * The size of the memory map limits the amount of data. The map costs only address space,
 * so it is twice the size of the disk. */
#pragma once

#include "store/disk/kv.h"

struct log;
struct kv_lmdb;

enum { KV_LMDB_DIR_MAX = 4200 };

struct kv_lmdb_config {
    /* An existing directory whose path is at most KV_LMDB_DIR_MAX bytes long. */
    const char *dir;
    /* Size of LMDB's memory map, which limits the amount of data. 0 selects twice the
     * disk size but at least 256 GB, or a smaller size if the system refuses that much
     * address space. */
    uint64_t map_bytes;
    uint32_t readers; /* Maximum number of readers that are open at the same time. */
    /* Log for messages about a page size conversion (lmdb_file.h). */
    const struct log *log;
};

struct kv_lmdb_error {
    char text[320];
};

/* Opens the engine. On failure, returns NULL and writes a message to error->text. The
 * caller must sync the directory before the first job, because data.mdb may be a new
 * file. */
struct kv_lmdb *kv_lmdb_open(const struct kv_lmdb_config *config,
                             struct kv_lmdb_error *error);
/* Closes the engine. All readers must be closed, and no job may be running. */
void kv_lmdb_close(struct kv_lmdb *l);
/* Returns the engine as a struct kv for the server core. */
struct kv kv_lmdb_kv(struct kv_lmdb *l);

/* Runs a job on the calling thread. Returns 0 once its transaction is durable, or an
 * errno after the transaction was rolled back. */
int kv_lmdb_run(struct kv_lmdb *l, struct kv_job *job);

/* Frees the memory that LMDB retains after large transactions. Call this on the
 * checkpoint thread after a while without jobs. */
void kv_lmdb_rest(struct kv_lmdb *l);

struct kv_lmdb_stats {
    /* Size of LMDB's memory map, and the used size of data.mdb including its free
     * pages. */
    uint64_t map_bytes, used_bytes;
    uint64_t data_bytes; /* The pages that hold records. */
    uint64_t entries;
    uint32_t readers_open;
};
/* Returns the current sizes and counts of the engine. */
struct kv_lmdb_stats kv_lmdb_stats(struct kv_lmdb *l);
