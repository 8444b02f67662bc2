/* SPDX-License-Identifier: Apache-2.0 */
/* The private state of the RocksDB engine (kv_rocksdb.h).
 *
 * RocksDB holds the keys of kv.h, and these keys of the engine itself:
 *
 *      0x01 key     the *mirror* of a control record or of the next two records
 *      0xff 'n'     u64 number of the last commit, u64 `garbage_bytes`
 *      0xff '+'     u64 number of commits, to which each commit adds 1 (a merge operand)
 *
 * A mirror is far from the original in key order, so one corrupt block rarely holds both. The
 * two numbers differ if RocksDB has skipped a corrupt commit in its log. */
#pragma once

#include <pthread.h>
#include <rocksdb/c.h>
#include <stdatomic.h>

#include "host/engine/fetch_results.h"
#include "host/engine/garbage_samples.h"
#include "host/engine/key_filter.h"
#include "host/engine/kv_rocksdb.h"
#include "store/disk/record.h"

enum { MIRROR_BYTE = 0x01, ENGINE_KEY_BYTE = 0xff, REMOVED_PREFIXES_MAX = 64, PREFIX_MAX = 8 };
enum {
    /* RocksDB's `max_compaction_bytes`, which applies to all levels but level 0. */
    COMPACTION_LIMIT_BYTES = 192 << 20,
    RESERVE_FILE_BYTES_MIN = 4 << 20,
    /* The newest format that RocksDB 7.8, which Debian 12 has, can read. */
    TABLE_FORMAT = 5,
    CHECKSUM_XXH3 = 4,
    SECTOR_BYTES = 4096,
};
#define LAST_COMMIT_KEY BYTES_OF("\xffn")
#define COMMIT_COUNT_KEY BYTES_OF("\xff+")

/* A view of the database after one commit, which the readers of that commit share. */
struct rocks_snapshot {
    struct rocks_snapshot *older, *newer;
    const rocksdb_snapshot_t *handle;
    rocksdb_readoptions_t *blocking, *cached_only;
    uint64_t serial; /* The snapshot's number since the engine was opened. */
    uint32_t refs;
    struct key_filter *filter; /* Bloom filter of the keys; may be NULL. */
};

struct rocks_prefix {
    uint8_t at[PREFIX_MAX];
    size_t len;
};

struct kv_rocksdb {
    rocksdb_t *db;
    rocksdb_options_t *options;
    rocksdb_cache_t *cache;
    rocksdb_column_family_handle_t *family;
    rocksdb_readoptions_t *latest_read_options;
    struct fetch_results *fetched;
    enum kv_rocksdb_mode mode;
    bool awaits_space; /* See kv_rocksdb_config. */
    char dir[KV_ROCKSDB_PATH_MAX], reserve_path[KV_ROCKSDB_PATH_MAX];
    char corrupt_prefix[KV_ROCKSDB_PATH_MAX], metadata_path[KV_ROCKSDB_PATH_MAX];

    /* Only the thread that runs the jobs accesses these fields. */
    bool has_checksums;
    uint64_t last_commit;
    struct key_filter *filter; /* The filter that commits add their keys to, or NULL. */
    uint64_t filter_bytes_max;
    /* Number of lookups of absent keys that the Bloom filter did not prevent. */
    uint64_t n_filter_misses;

    atomic_bool has_corrupt_file, must_reopen, is_low_on_space, has_peers,
        may_discard_corrupt_files;
    /* See rocksdb_space.c. */
    atomic_bool is_short_of_space, is_reclaiming, has_failed_compaction;
    atomic_uint space_failure_ticks;
    /* The uncompressed size of all keys, when the table files had `measured_file_bytes`. */
    _Atomic uint64_t key_bytes, measured_file_bytes;
    /* The error text of a deferred read that the maintenance thread has yet to repeat, or NULL. */
    _Atomic(char *) deferred_error;
    atomic_bool has_redundancy; /* Padding and the metadata file are enabled. */
    bool has_padded_buffer;     /* Some write buffer has got padding since the engine was opened. */
    bool has_failed_write;      /* Belongs to the thread that commits. See can_ingest_table(). */
    _Atomic(struct rocks_snapshot *) newest; /* Changes only under `lock`. */

    pthread_mutex_t lock; /* Protects the snapshots and the next fields. Never held for I/O. */
    pthread_cond_t wake;
    struct rocks_snapshot *oldest;
    struct kv_rocksdb_stats stats;
    /* `garbage_bytes` is the approximate size of the deleted records that no compaction has removed
     * yet. `garbage_serial` is the first snapshot in which all of them are deleted. */
    uint64_t garbage_bytes, garbage_serial;
    /* Where records were deleted while the engine was short of space. */
    struct garbage_samples samples;
    /* Large deleted key ranges that await compaction, and the first snapshot that lacks them. */
    struct rocks_prefix removed[REMOVED_PREFIXES_MAX];
    uint32_t n_removed;
    uint64_t removed_serial;
    uint64_t written_bytes;
    bool is_closing;

    pthread_mutex_t identity_lock;
    struct identity_file identity;
    int identity_fd; /* The identity file, or -1 if there is none. */

    pthread_t maintenance_thread;
    bool has_maintenance_thread;
};

static inline const char *bytes_as_chars(struct bytes b)
{
    return (const char *)b.at;
}

/* ---- rocksdb_errors.c ---- */
/* A read that fails for a reason that may pass is repeated for about 10 seconds. */
enum { READ_ATTEMPTS_MAX = 100, READ_RETRY_US = 100000 };
/* Frees an error text of RocksDB and returns its errno. Returns 0 for NULL, and EILSEQ if a file
 * is corrupt, missing or permanently unreadable. After a disk error in a read, waits until the file
 * is readable again, and then returns EAGAIN. */
int rocks_error_to_errno(char *text);
/* Returns whether the error `text` may pass, without waiting to find out. */
bool rocks_error_may_pass(const char *text);
/* Reads `len` bytes of the file `path`. Waits as rocks_error_to_errno() does, and leaves `out`
 * unchanged where the file is too short or permanently unreadable. Returns 0 or an errno. */
int rocks_read_file(const char *path, uint8_t *out, uint64_t len);

/* ---- kv_rocksdb.c ---- */
/* Returns an integer property of the database, or 0. */
uint64_t rocks_get_int_property(const struct kv_rocksdb *e, const char *name);
/* Flushes the write buffers. Returns NULL, or an error text of RocksDB. */
MUST_USE char *rocks_flush(struct kv_rocksdb *e);
/* Sets has_corrupt_file, also in the identity file. */
void rocks_mark_corrupt(struct kv_rocksdb *e);
/* Updates the identity file. `commit` is 0 and `record` NULL if they have not changed. Returns
 * 0 or an errno. */
int rocks_save_identity(struct kv_rocksdb *e, uint64_t commit, const struct bytes *record);

/* ---- rocksdb_read.c ---- */
/* Fills in the read functions of struct kv_ops. */
void rocks_set_read_ops(struct kv_ops *ops);
/* Makes the database's current state the one that new readers see. */
void rocks_publish_snapshot(struct kv_rocksdb *e);
/* Adds some more of the store's keys to the newest snapshot's filter, from the key *next on.
 * *next must start empty. Returns whether keys are left. */
bool rocks_fill_key_filter(struct kv_rocksdb *e, struct engine_key *next);
/* Frees the last snapshot. All readers must be closed. */
void rocks_free_snapshots(struct kv_rocksdb *e);
/* Looks up `key`, or its mirror if `key` is unreadable. Returns NULL if the key does not exist,
 * and also sets *is_corrupt if both are unreadable. The caller must destroy the result. */
rocksdb_pinnableslice_t *rocks_get(struct kv_rocksdb *e, const rocksdb_readoptions_t *options,
                                   struct bytes key, bool *is_corrupt);
struct bytes rocks_slice_bytes(const rocksdb_pinnableslice_t *slice);
/* Returns the first key after all keys that start with `prefix`. */
struct rocks_prefix rocks_prefix_end(struct bytes prefix);

/* ---- rocksdb_write.c ---- */
/* Fills in the write functions of struct kv_ops. */
void rocks_set_write_ops(struct kv_ops *ops);

/* ---- rocksdb_maintenance.c ---- */
/* Starts the maintenance thread. Returns 0 or an errno. */
int rocks_start_maintenance(struct kv_rocksdb *e);
/* Ends the maintenance thread, if there is one. */
void rocks_stop_maintenance(struct kv_rocksdb *e);

/* ---- rocksdb_space.c ---- */
/* Updates e->stats, is_low_on_space and is_short_of_space. */
void rocks_update_stats(struct kv_rocksdb *e);
/* Returns whether RocksDB's last level has no files. */
bool rocks_is_last_level_empty(const struct kv_rocksdb *e);
/* Returns the size of the table files' blocks that hold the keys with `prefix`. */
uint64_t rocks_prefix_file_bytes(const struct kv_rocksdb *e, struct bytes prefix);
/* Implements kv_ops.estimate_bytes. */
uint64_t rocks_estimate_bytes(void *engine, struct bytes prefix);
/* Returns whether the database can grow by `bytes`, and still flush and keep its reserve file. */
bool rocks_can_grow(const struct kv_rocksdb *e, uint64_t bytes);
/* Returns whether the disk has space for `bytes` and for RocksDB's own needs. Shrinks the
 * reserve file if that is necessary. */
bool rocks_ensure_disk_space(struct kv_rocksdb *e, uint64_t bytes);
/* Releases reserved space after a write of `bytes` has failed with ENOSPC or EDQUOT. */
void rocks_on_out_of_space(struct kv_rocksdb *e, uint64_t bytes);
/* Resizes the reserve file. */
void rocks_adjust_reserve(struct kv_rocksdb *e);
/* Lets only as many compactions run concurrently as have space for their output. New compaction
 * threads inherit the caller's priority. */
void rocks_limit_compactions(const struct kv_rocksdb *e);
/* Returns whether the disk has space for the next compaction, which may drop `garbage_bytes`. */
bool rocks_compaction_can_fit(const struct kv_rocksdb *e, uint64_t garbage_bytes);
