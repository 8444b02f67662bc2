/* SPDX-License-Identifier: Apache-2.0 */
/* The RocksDB engine's maintenance thread, which returns disk space and watches for failures.
 *
 * RocksDB compacts only when enough new data has arrived, so deleted data could stay forever.
 * This thread compacts the whole database in two cases. Each requires changes that are a fixed
 * part of the database, which limits the additional writes:
 *
 *  - Deleted records take more than 1/GARBAGE_DIVISOR of the size of the files.
 *  - The writes have paused, and the upper levels have more than 1/UPPER_LEVELS_DIVISOR of that
 *    size. The records in those levels may have replaced others.
 *
 * A compaction writes its output before it deletes its input. The server therefore refuses
 * growing writes while the disk still has space for one compaction (kv_status.is_low_on_space). */
#include <errno.h>
#include <fcntl.h>
#include <malloc.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "base/check.h"
#include "base/file_error.h"
#include "base/minmax.h"
#include "host/engine/directory.h"
#include "host/engine/rocksdb_state.h"
#include "host/os/priority.h"

enum {
    GARBAGE_DIVISOR = 8,
    UPPER_LEVELS_DIVISOR = 6,
    COMPACTION_BYTES_MIN = 1 << 20,
    /* Writes count as paused once fewer than QUIET_BYTES per second were written for QUIET_TICKS
     * seconds in a row. */
    QUIET_BYTES = 64 << 10,
    QUIET_TICKS = 10,
    TICKS_BETWEEN_COMPACTIONS = 5,
    /* RocksDB needs this much for its manifest and its other small files. */
    METADATA_HEADROOM_BYTES = 256 << 10,
    RESERVE_BYTES = 4 << 20,
    /* Seconds to wait before reopening the database after ENOSPC. RocksDB tries to recover by
     * itself every 5 seconds. */
    RECOVERY_TICKS = 12,
    LEVELS = 7,
    FILTER_STEPS_PER_TICK = 16,
    FLUSH_STEPS = 200,
    FLUSH_STEP_US = 10000,
};

/* State that only the maintenance thread uses. */
struct maintenance {
    struct kv_rocksdb *e;
    uint64_t written_bytes;
    /* The value of `garbage_bytes` when the database was opened. Reset to 0 by a successful
     * compaction. */
    uint64_t garbage_bytes_at_open;
    uint32_t quiet_ticks, cooldown_ticks, stuck_ticks;
    struct engine_key next_filter_key;
};

/* ---- disk space ---- */

bool rocks_ensure_disk_space(struct kv_rocksdb *e, uint64_t bytes)
{
    if (directory_free_bytes(e->dir) >= bytes + METADATA_HEADROOM_BYTES) return true;
    return unlink(e->reserve_path) == 0 &&
           directory_free_bytes(e->dir) >= bytes + METADATA_HEADROOM_BYTES;
}

static void recreate_reserve_file(const struct kv_rocksdb *e)
{
    if (e->reserve_path[0] == 0 || access(e->reserve_path, F_OK) == 0 || e->is_low_on_space ||
        directory_free_bytes(e->dir) < 4 * (uint64_t)RESERVE_BYTES)
        return;
    const int fd = open(e->reserve_path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0) return;
    if (posix_fallocate(fd, 0, RESERVE_BYTES) != 0) (void)unlink(e->reserve_path);
    close(fd);
}

static uint64_t last_level_bytes(const struct kv_rocksdb *e)
{
    rocksdb_column_family_metadata_t *all = rocksdb_get_column_family_metadata(e->db);
    rocksdb_level_metadata_t *level = rocksdb_column_family_metadata_get_level_metadata(all,
                                                                                        LEVELS - 1);
    const uint64_t bytes = rocksdb_level_metadata_get_size(level);

    rocksdb_level_metadata_destroy(level);
    rocksdb_column_family_metadata_destroy(all);
    return bytes;
}

static uint64_t count_level_files(const struct kv_rocksdb *e, unsigned level)
{
    char name[64];
    unsigned long long n = 0;

    snprintf(name, sizeof name, "rocksdb.num-files-at-level%u", level);
    char *text = rocksdb_property_value(e->db, name);
    if (text != NULL) n = strtoull(text, NULL, 10);
    rocksdb_free(text);
    return n;
}

void rocks_update_stats(struct kv_rocksdb *e)
{
    struct kv_rocksdb_stats stats = {
        .file_bytes = rocks_get_int_property(e, "rocksdb.live-sst-files-size"),
        .unmerged_files = count_level_files(e, 0),
        .backlog_bytes = rocks_get_int_property(e, "rocksdb.estimate-pending-compaction-bytes"),
        .records = rocks_get_int_property(e, "rocksdb.estimate-num-keys"),
        .memory_bytes = rocksdb_cache_get_usage(e->cache) +
                        rocks_get_int_property(e, "rocksdb.cur-size-all-mem-tables"),
    };
    const uint64_t free_bytes = directory_free_bytes(e->dir);
    const uint64_t reserve_bytes = min_u64(stats.file_bytes, KV_RESERVE_BYTES_MAX);

    stats.free_bytes = free_bytes > reserve_bytes ? free_bytes - reserve_bytes : 0;
    for (unsigned level = 0; level < LEVELS; level++)
        stats.files += count_level_files(e, level);
    /* A running compaction has already taken some of the space that it needs. */
    if (e->is_low_on_space || rocks_get_int_property(e, "rocksdb.num-running-compactions") == 0 ||
        free_bytes < RESERVE_BYTES)
        e->is_low_on_space = free_bytes < reserve_bytes;
    check(pthread_mutex_lock(&e->lock) == 0);
    e->stats = stats;
    check(pthread_mutex_unlock(&e->lock) == 0);
}

/* ---- compactions ---- */

static void delete_files_in_range(struct kv_rocksdb *e, struct bytes from, struct bytes to)
{
    char *text = NULL;

    rocksdb_delete_file_in_range(e->db, bytes_as_chars(from), from.len, bytes_as_chars(to), to.len,
                                 &text);
    rocksdb_free(text);
}

void kv_rocksdb_delete_files_before(struct kv_rocksdb *e, struct bytes key)
{
    /* The end of RocksDB's range is inclusive, so it must be before `key`. */
    if (key.len > 1) delete_files_in_range(e, BYTES_OF("D"), (struct bytes){key.at, key.len - 1});
}

/* Flushes the write buffers, and returns whether their data has reached table files. After RocksDB
 * 7.8 has recovered from a failed write, neither a flush nor a compaction waits for the data to be
 * written. */
static bool flush_write_buffers(struct kv_rocksdb *e)
{
    rocksdb_flushoptions_t *options = rocksdb_flushoptions_create();
    char *text = NULL;

    rocksdb_flush(e->db, options, &text);
    rocksdb_flushoptions_destroy(options);
    if (rocks_error_to_errno(text) != 0) return false;
    for (uint32_t i = 0; i < FLUSH_STEPS; i++) {
        if (rocks_get_int_property(e, "rocksdb.num-immutable-mem-table") == 0) return true;
        usleep(FLUSH_STEP_US);
    }
    return false;
}

/* Compacts the database, and returns whether that probably succeeded. The C API reports no
 * result. */
static bool compact_database(struct kv_rocksdb *e)
{
    rocksdb_compactoptions_t *options = rocksdb_compactoptions_create();
    const uint64_t errors = rocks_get_int_property(e, "rocksdb.background-errors");

    rocksdb_compactoptions_set_exclusive_manual_compaction(options, false);
    rocksdb_compact_range_opt(e->db, options, NULL, 0, NULL, 0);
    rocksdb_compactoptions_destroy(options);
    return rocks_get_int_property(e, "rocksdb.background-errors") == errors;
}

static bool has_large_upper_levels(const struct kv_rocksdb *e, uint64_t file_bytes)
{
    const uint64_t upper_bytes = file_bytes - last_level_bytes(e);

    return upper_bytes <= file_bytes && upper_bytes > file_bytes / UPPER_LEVELS_DIVISOR &&
           upper_bytes > 8 * (uint64_t)COMPACTION_BYTES_MIN;
}

/* Returns whether reopening the database would allow a compaction, because new deletions have made
 * its output fit on the disk. Once a compaction has run out of space, RocksDB refuses any
 * compaction whose input exceeds the free space, until the database is reopened. */
static bool would_fit_after_reopening(const struct maintenance *m, uint64_t garbage_bytes,
                                      uint64_t file_bytes)
{
    return m->e->is_low_on_space &&
           garbage_bytes >= m->garbage_bytes_at_open + COMPACTION_BYTES_MIN &&
           file_bytes < garbage_bytes + directory_free_bytes(m->e->dir) &&
           rocks_get_int_property(m->e, "rocksdb.background-errors") > 1;
}

static void reclaim_space(struct maintenance *m)
{
    struct kv_rocksdb *e = m->e;
    struct rocks_prefix removed[REMOVED_PREFIXES_MAX];

    check(pthread_mutex_lock(&e->lock) == 0);
    /* A reader of an older snapshot still needs the deleted records. Deleting whole files ignores
     * snapshots, so it must wait for that reader. */
    const bool has_older_reader = e->oldest->serial < e->garbage_serial;
    const uint64_t garbage_bytes = e->garbage_bytes, file_bytes = e->stats.file_bytes;
    const uint32_t n_removed = has_older_reader ? 0 : e->n_removed;
    memcpy(removed, e->removed, sizeof removed);
    e->n_removed -= n_removed;
    m->quiet_ticks = e->written_bytes - m->written_bytes < QUIET_BYTES ? m->quiet_ticks + 1 : 0;
    m->written_bytes = e->written_bytes;
    check(pthread_mutex_unlock(&e->lock) == 0);

    for (uint32_t i = 0; i < n_removed; i++) {
        const struct bytes from = {removed[i].at, removed[i].len};
        const struct rocks_prefix end = rocks_prefix_end(from);
        delete_files_in_range(e, from, (struct bytes){end.at, end.len});
    }
    if (m->quiet_ticks == 2) (void)malloc_trim(0);
    if (m->cooldown_ticks > 0) m->cooldown_ticks--;
    if (has_older_reader || m->cooldown_ticks > 0) return;
    if ((garbage_bytes < COMPACTION_BYTES_MIN || garbage_bytes < file_bytes / GARBAGE_DIVISOR) &&
        (m->quiet_ticks != QUIET_TICKS || !has_large_upper_levels(e, file_bytes)))
        return;
    m->cooldown_ticks = TICKS_BETWEEN_COMPACTIONS;
    if (!flush_write_buffers(e)) return;
    if (!compact_database(e)) {
        if (would_fit_after_reopening(m, garbage_bytes, file_bytes)) e->must_reopen = true;
        return;
    }
    m->garbage_bytes_at_open = 0;
    (void)malloc_trim(0);
    check(pthread_mutex_lock(&e->lock) == 0);
    e->garbage_bytes -= garbage_bytes;
    check(pthread_mutex_unlock(&e->lock) == 0);
}

/* ---- failures ---- */

/* Returns the errno of a failure that has made the database read-only, or 0. Only a write
 * reveals that failure. */
static int probe_background_error(const struct kv_rocksdb *e)
{
    rocksdb_writebatch_t *empty = rocksdb_writebatch_create();
    rocksdb_writeoptions_t *options = rocksdb_writeoptions_create();
    char *text = NULL;

    rocksdb_writeoptions_disable_WAL(options, true);
    rocksdb_write(e->db, options, empty, &text);
    rocksdb_writeoptions_destroy(options);
    rocksdb_writebatch_destroy(empty);
    return rocks_error_to_errno(text);
}

static bool disk_accepts_writes(const struct kv_rocksdb *e)
{
    char path[KV_ROCKSDB_PATH_MAX + 16];

    snprintf(path, sizeof path, "%s/probe", e->dir);
    const int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) return false;
    const bool accepts = posix_fallocate(fd, 0, RESERVE_BYTES) == 0 && write(fd, "", 1) == 1 &&
                         fdatasync(fd) == 0;
    close(fd);
    (void)unlink(path);
    return accepts;
}

/* A permanent error is left to the next job, which reports it to the server. */
static void check_for_failure(struct maintenance *m)
{
    struct kv_rocksdb *e = m->e;
    const int error = probe_background_error(e);

    if (error == EILSEQ) rocks_mark_corrupt(e);
    if (error == ENOSPC) (void)unlink(e->reserve_path);
    if (error == 0) recreate_reserve_file(e);
    m->stuck_ticks = file_error_is_transient(error) && disk_accepts_writes(e) ? m->stuck_ticks + 1
                                                                              : 0;
    if (m->stuck_ticks > (error == ENOSPC ? RECOVERY_TICKS : 0)) e->must_reopen = true;
}

/* ---- the thread ---- */

static bool wait_for_tick(struct kv_rocksdb *e)
{
    struct timespec until;

    check(clock_gettime(CLOCK_MONOTONIC, &until) == 0);
    until.tv_sec++;
    check(pthread_mutex_lock(&e->lock) == 0);
    if (!e->is_closing) (void)pthread_cond_clockwait(&e->wake, &e->lock, CLOCK_MONOTONIC, &until);
    const bool should_continue = !e->is_closing;
    check(pthread_mutex_unlock(&e->lock) == 0);
    return should_continue;
}

static void *maintenance_thread_main(void *engine)
{
    struct maintenance m = {.e = engine};

    check(pthread_mutex_lock(&m.e->lock) == 0);
    m.garbage_bytes_at_open = m.e->garbage_bytes;
    check(pthread_mutex_unlock(&m.e->lock) == 0);
    thread_lower_priority();
    do {
        (void)rocks_save_identity(m.e, 0, NULL);
        if (atomic_exchange(&m.e->may_discard_corrupt_files, false) && m.e->corrupt_prefix[0] != 0)
            directory_remove_by_prefix(m.e->corrupt_prefix);
        rocks_update_stats(m.e);
        check_for_failure(&m);
        if (m.e->has_corrupt_file) continue;
        for (int i = 0; i < FILTER_STEPS_PER_TICK; i++)
            if (!rocks_fill_key_filter(m.e, &m.next_filter_key)) break;
        reclaim_space(&m);
    } while (wait_for_tick(m.e));
    return NULL;
}

int rocks_start_maintenance(struct kv_rocksdb *e)
{
    const int error = pthread_create(&e->maintenance_thread, NULL, maintenance_thread_main, e);

    e->has_maintenance_thread = error == 0;
    return error;
}

/* The final flush moves the newest commits from RocksDB's log into a table file. A corrupt byte in
 * a table file destroys one block, but in the log it would destroy the whole store. */
void rocks_stop_maintenance(struct kv_rocksdb *e)
{
    char *text = NULL;

    if (!e->has_maintenance_thread) return;
    check(pthread_mutex_lock(&e->lock) == 0);
    e->is_closing = true;
    check(pthread_cond_signal(&e->wake) == 0);
    check(pthread_mutex_unlock(&e->lock) == 0);
    rocksdb_disable_manual_compaction(e->db);
    check(pthread_join(e->maintenance_thread, NULL) == 0);
    rocksdb_flushoptions_t *options = rocksdb_flushoptions_create();
    rocksdb_flush(e->db, options, &text);
    rocksdb_flushoptions_destroy(options);
    rocksdb_free(text);
}
