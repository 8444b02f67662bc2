/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the storage engine interface (store/disk/kv.h) with RocksDB. All shards of a
 * server share one database. README.md in this directory explains the design.
 *
 * One thread at a time may use a reader, and one thread at a time may run jobs. Any thread may
 * call kv_rocksdb_fetch() and kv_rocksdb_stats(). */
#pragma once

#include "host/engine/identity_file.h"
#include "store/disk/kv.h"

struct engine_key;
struct kv_rocksdb;

enum { KV_ROCKSDB_PATH_MAX = 4300, KV_ROCKSDB_FILES_MIN = 64 };

enum kv_rocksdb_mode {
    ROCKSDB_SERVE = 0, /* For a server. The database must exist. */
    ROCKSDB_CREATE,    /* Like ROCKSDB_SERVE, but creates a missing database. */
    /* Creates or opens the destination of a copy (store/salvage/engine_copy.h), which ends with
     * kv_rocksdb_finish_copy(). */
    ROCKSDB_COPY_TARGET,
    ROCKSDB_INSPECT, /* Changes no file, and opens even if some files are corrupt. */
    ROCKSDB_DRAIN,   /* Like ROCKSDB_INSPECT, but allows kv_rocksdb_delete_files_before(). */
};

struct kv_rocksdb_config {
    const char *dir;
    enum kv_rocksdb_mode mode;
    /* With ROCKSDB_INSPECT: the disk is too full for ROCKSDB_SERVE. Commits fail with ENOSPC, and
     * the engine asks to be reopened once the disk has space. */
    bool awaits_space;
    uint64_t memory_bytes;     /* The server's memory limit, which determines the caches' sizes. */
    uint32_t files_max;        /* Maximum open files; raised to at least KV_ROCKSDB_FILES_MIN. */
    const char *identity_path; /* Path of the identity file (identity_file.h), or NULL. */
    const char *reserve_path;  /* A file that reserves disk space for a full disk, or NULL. */
    const char *metadata_path; /* Path of the metadata file (metadata_file.h), or NULL. */
    /* kv_ops.discard_corrupt_files() deletes the paths that have this prefix. May be NULL. */
    const char *corrupt_prefix;
};

struct kv_rocksdb_error {
    int code; /* An errno. EILSEQ means that the database is corrupt. */
    char text[512];
};

/* Opens the engine. On failure, returns NULL and sets *error. */
struct kv_rocksdb *kv_rocksdb_open(const struct kv_rocksdb_config *config,
                                   struct kv_rocksdb_error *error);
/* Closes the engine. All readers must be closed, and no job may be running. */
void kv_rocksdb_close(struct kv_rocksdb *e);
/* Deletes the files of the closed database in `dir`. */
void kv_rocksdb_destroy(const char *dir);
struct kv kv_rocksdb_as_kv(struct kv_rocksdb *e);

/* Runs a job on the calling thread. `engine` is a struct kv_rocksdb. Returns 0 once the job's
 * transaction is durable, or an errno after the transaction was rolled back. */
int kv_rocksdb_run_job(void *engine, struct kv_job *job);
/* Reads records from `key` on into the engine's cache. `engine` is a struct kv_rocksdb. */
void kv_rocksdb_fetch(void *engine, struct bytes key, enum kv_fetch_kind kind);

/* Returns the number of the last commit, or 0 if there is none or if an earlier commit is
 * missing. Each copy of a store starts a new range of KV_ROCKSDB_COPY_COMMITS numbers. */
uint64_t kv_rocksdb_last_commit(const struct kv_rocksdb *e);
#define KV_ROCKSDB_COPY_COMMITS (UINT64_C(1) << 40)
/* Completes an engine in the mode ROCKSDB_COPY_TARGET, which replaces a store whose last commit was
 * `commit`. Returns 0 or an errno. */
int kv_rocksdb_finish_copy(struct kv_rocksdb *e, uint64_t commit);
/* Returns the first and the last key of each table file, as the manifest states them, in ascending
 * order. Sets *n to their number. The caller must free() the result. */
struct engine_key *kv_rocksdb_list_file_bounds(const struct kv_rocksdb *e, size_t *n);
struct kv_rocksdb_rebuild {
    uint32_t n_rebuilt;
    char lost_file[32]; /* A table file that is missing or entirely unreadable, or "". */
};
/* Rebuilds the corrupt indexes of the table files (table_file.h). The engine must be in the mode
 * ROCKSDB_INSPECT, and must be reopened to see the result. Returns 0 or an errno. */
int kv_rocksdb_rebuild_files(const struct kv_rocksdb *e, struct kv_rocksdb_rebuild *out);
/* Deletes the files that hold only data keys before `key`. Older readers become invalid. */
void kv_rocksdb_delete_files_before(struct kv_rocksdb *e, struct bytes key);

struct kv_rocksdb_stats {
    uint64_t files, file_bytes;
    uint64_t unmerged_files;    /* The files in level 0. A lookup may have to search each. */
    uint64_t upper_level_bytes; /* The size of all levels but the last. */
    uint64_t backlog_bytes;     /* Bytes that compactions still have to rewrite. */
    uint64_t records, memory_bytes;
    /* The disk space that writes may still use, or else the space that they lack. Deleted data
     * counts as free. */
    uint64_t free_bytes, missing_bytes;
    uint64_t shortfall_bytes; /* The space that the reserve lacks until deleted data is removed. */
    bool has_large_merge;     /* The compaction of level 0 needs much of the free space. */
};
/* Returns statistics that are at most a few seconds old. */
struct kv_rocksdb_stats kv_rocksdb_stats(struct kv_rocksdb *e);
