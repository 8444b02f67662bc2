/* SPDX-License-Identifier: Apache-2.0 */
/* The RocksDB engine's maintenance thread. Once per second, it measures the disk space
 * (rocksdb_space.c), reclaims deleted data (rocksdb_reclaim.h) and watches for failures. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <time.h>
#include <unistd.h>

#include "base/check.h"
#include "base/file_error.h"
#include "host/engine/directory.h"
#include "host/engine/metadata_file.h"
#include "host/engine/rocksdb_reclaim.h"
#include "host/os/priority.h"

enum {
    /* Seconds to wait before reopening the database after ENOSPC. RocksDB tries to recover by
     * itself every 5 seconds. */
    RECOVERY_TICKS = 12,
    FILTER_STEPS_PER_TICK = 16,
    PROBE_BYTES = 4 << 20,
};

/* State that only the maintenance thread uses. */
struct maintenance {
    struct kv_rocksdb *e;
    struct reclaimer reclaimer;
    uint32_t stuck_ticks;
    struct engine_key next_filter_key;
    uint64_t metadata_hash;
};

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
    const bool accepts = posix_fallocate(fd, 0, PROBE_BYTES) == 0 && write(fd, "", 1) == 1 &&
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
    if (rocks_error_to_errno(atomic_exchange(&e->deferred_error, NULL)) == EILSEQ)
        rocks_mark_corrupt(e);
    if (e->space_failure_ticks > 0) e->space_failure_ticks--;
    if (error == ENOSPC || error == EDQUOT) rocks_on_out_of_space(e, UINT32_MAX);
    if (error == 0) rocks_adjust_reserve(e);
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

static void update_metadata_file(struct maintenance *m)
{
    if (m->e->has_redundancy && m->e->metadata_path[0] != 0 && !m->e->has_corrupt_file)
        metadata_file_update(m->e->metadata_path, kv_rocksdb_as_kv(m->e), &m->metadata_hash);
}

static void *maintenance_thread_main(void *engine)
{
    struct maintenance m = {.e = engine};

    reclaimer_init(&m.reclaimer, m.e);
    thread_lower_priority();
    do {
        (void)rocks_save_identity(m.e, 0, NULL);
        if (atomic_exchange(&m.e->may_discard_corrupt_files, false) && m.e->corrupt_prefix[0] != 0)
            directory_remove_by_prefix(m.e->corrupt_prefix);
        rocks_update_stats(m.e);
        check_for_failure(&m);
        if (m.e->has_corrupt_file) continue;
        update_metadata_file(&m);
        for (int i = 0; i < FILTER_STEPS_PER_TICK; i++)
            if (!rocks_fill_key_filter(m.e, &m.next_filter_key)) break;
        rocks_limit_compactions(m.e);
        reclaimer_on_tick(&m.reclaimer);
    } while (wait_for_tick(m.e));
    reclaimer_stop(&m.reclaimer);
    update_metadata_file(&m);
    return NULL;
}

/* Replaces the maintenance of an engine that is open only for reading. */
static void *await_space_thread_main(void *engine)
{
    struct kv_rocksdb *e = engine;

    while (wait_for_tick(e)) {
        rocks_update_stats(e);
        if (directory_free_bytes(e->dir) >= directory_file_bytes(e->dir, ".log") + PROBE_BYTES &&
            disk_accepts_writes(e))
            e->must_reopen = true;
    }
    return NULL;
}

int rocks_start_maintenance(struct kv_rocksdb *e)
{
    const int error = pthread_create(
        &e->maintenance_thread, NULL,
        e->awaits_space ? await_space_thread_main : maintenance_thread_main, e);

    e->has_maintenance_thread = error == 0;
    return error;
}

/* The final flush moves the newest commits from RocksDB's log into a table file. A corrupt byte in
 * a table file destroys one block, but in the log it would destroy the whole store. */
void rocks_stop_maintenance(struct kv_rocksdb *e)
{
    if (!e->has_maintenance_thread) return;
    check(pthread_mutex_lock(&e->lock) == 0);
    e->is_closing = true;
    check(pthread_cond_signal(&e->wake) == 0);
    check(pthread_mutex_unlock(&e->lock) == 0);
    check(pthread_join(e->maintenance_thread, NULL) == 0);
    rocksdb_free(rocks_flush(e));
}
