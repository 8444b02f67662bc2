/* SPDX-License-Identifier: Apache-2.0 */
/* Returns the disk space of deleted data. See rocksdb_reclaim.h. */
#include "host/engine/rocksdb_reclaim.h"

#include <malloc.h>
#include <string.h>
#include <unistd.h>

#include "base/check.h"
#include "base/minmax.h"

enum {
    GARBAGE_DIVISOR = 8,
    UPPER_LEVELS_DIVISOR = 6,
    COMPACTION_BYTES_MIN = 1 << 20,
    /* Writes count as paused once fewer than QUIET_BYTES per second were written for QUIET_TICKS
     * seconds in a row. */
    QUIET_BYTES = 64 << 10,
    QUIET_TICKS = 10,
    TICKS_BETWEEN_COMPACTIONS = 5,
    FLUSH_STEPS = 200,
    FLUSH_STEP_US = 10000,
};

/* A copy of the engine's figures. */
struct garbage_state {
    struct kv_rocksdb_stats stats;
    uint64_t garbage_bytes, written_bytes;
    bool has_older_reader; /* A reader still needs some of the deleted records. */
    bool has_sample;       /* No reader needs the records of some sample. */
};

static struct garbage_state get_garbage_state(struct kv_rocksdb *e)
{
    check(pthread_mutex_lock(&e->lock) == 0);
    const struct garbage_state g = {
        .stats = e->stats,
        .garbage_bytes = e->garbage_bytes,
        .written_bytes = e->written_bytes,
        .has_older_reader = e->oldest->serial < e->garbage_serial,
        .has_sample = garbage_samples_has_unneeded(&e->samples, e->oldest->serial)};
    check(pthread_mutex_unlock(&e->lock) == 0);
    return g;
}

static uint64_t table_file_bytes(const struct kv_rocksdb *e)
{
    return rocks_get_int_property(e, "rocksdb.live-sst-files-size");
}

static void subtract_garbage(struct kv_rocksdb *e, uint64_t bytes)
{
    check(pthread_mutex_lock(&e->lock) == 0);
    e->garbage_bytes -= min_u64(e->garbage_bytes, bytes);
    check(pthread_mutex_unlock(&e->lock) == 0);
}

static void subtract_reclaimed_garbage(struct kv_rocksdb *e, uint64_t previous_file_bytes)
{
    subtract_garbage(e, previous_file_bytes - min_u64(previous_file_bytes, table_file_bytes(e)));
    rocks_update_stats(e);
}

/* ---- deleting whole files ---- */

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

/* Deleting whole files ignores snapshots, so it must wait for the older readers. */
static void delete_files_of_removed_prefixes(struct kv_rocksdb *e)
{
    struct rocks_prefix removed[REMOVED_PREFIXES_MAX];

    check(pthread_mutex_lock(&e->lock) == 0);
    const uint32_t n_removed = e->oldest->serial < e->removed_serial ? 0 : e->n_removed;
    memcpy(removed, e->removed, sizeof removed);
    e->n_removed -= n_removed;
    check(pthread_mutex_unlock(&e->lock) == 0);
    if (n_removed == 0) return;

    const uint64_t file_bytes = table_file_bytes(e);
    for (uint32_t i = 0; i < n_removed; i++) {
        const struct bytes from = {removed[i].at, removed[i].len};
        const struct rocks_prefix end = rocks_prefix_end(from);
        delete_files_in_range(e, from, (struct bytes){end.at, end.len});
    }
    subtract_reclaimed_garbage(e, file_bytes);
}

/* ---- the temporary thread ---- */

/* Flushes the write buffers, and returns whether their data has reached table files. After RocksDB
 * 7.8 has recovered from a failed write, neither a flush nor a compaction waits for the data to be
 * written. */
static bool flush_write_buffers(struct kv_rocksdb *e)
{
    (void)rocks_ensure_disk_space(e, rocks_get_int_property(e, "rocksdb.cur-size-all-mem-tables"));
    if (rocks_error_to_errno(rocks_flush(e)) != 0) return false;
    for (uint32_t i = 0; i < FLUSH_STEPS; i++) {
        if (rocks_get_int_property(e, "rocksdb.num-immutable-mem-table") == 0) return true;
        usleep(FLUSH_STEP_US);
    }
    return false;
}

/* Compacts the keys from `from` to `to`, or all keys if both are NULL. Returns whether that has
 * probably not failed. The C API reports no result. */
static bool compact_range(struct kv_rocksdb *e, struct bytes from, struct bytes to)
{
    rocksdb_compactoptions_t *options = rocksdb_compactoptions_create();
    const uint64_t errors = rocks_get_int_property(e, "rocksdb.background-errors");

    rocksdb_compactoptions_set_exclusive_manual_compaction(options, false);
    rocksdb_compact_range_opt(e->db, options, bytes_as_chars(from), from.len, bytes_as_chars(to),
                              to.len);
    rocksdb_compactoptions_destroy(options);
    return rocks_get_int_property(e, "rocksdb.background-errors") == errors;
}

static bool take_sample(struct kv_rocksdb *e, struct garbage_sample *sample)
{
    check(pthread_mutex_lock(&e->lock) == 0);
    const bool has_sample = garbage_samples_take(&e->samples, e->oldest->serial, sample);
    check(pthread_mutex_unlock(&e->lock) == 0);
    return has_sample;
}

/* A compaction of one key moves one file of each level down to the deleted record. RocksDB does
 * nothing if an earlier compaction has already removed that record. */
static bool compact_samples(struct reclaimer *r)
{
    struct kv_rocksdb *e = r->e;
    struct garbage_sample sample;

    while (!r->is_cancelled && e->is_short_of_space &&
           rocks_compaction_can_fit(e, get_garbage_state(e).garbage_bytes) &&
           take_sample(e, &sample)) {
        const struct bytes key = engine_key_bytes(&sample.key);
        const struct rocks_prefix end = sample.is_prefix ? rocks_prefix_end(key)
                                                         : (struct rocks_prefix){0};
        const uint64_t file_bytes = table_file_bytes(e);
        if (!compact_range(e, key, sample.is_prefix ? (struct bytes){end.at, end.len} : key))
            return false;
        subtract_reclaimed_garbage(e, file_bytes);
    }
    return true;
}

/* RocksDB chooses the deepest level of a compaction before it waits for the running compactions.
 * Those may move records into a last level that was empty, where only a second pass reaches
 * them. */
static bool compact_database(struct reclaimer *r, uint64_t garbage_bytes)
{
    const uint64_t file_bytes = table_file_bytes(r->e);
    const unsigned n_passes = rocks_is_last_level_empty(r->e) ? 2 : 1;
    bool has_succeeded = true;

    for (unsigned i = 0; i < n_passes && has_succeeded; i++)
        has_succeeded = compact_range(r->e, (struct bytes){0}, (struct bytes){0});
    if (has_succeeded && !r->is_cancelled)
        subtract_garbage(r->e, garbage_bytes);
    else
        subtract_reclaimed_garbage(r->e, file_bytes);
    return has_succeeded;
}

static void *reclaimer_thread_main(void *reclaimer)
{
    struct reclaimer *r = reclaimer;
    const uint64_t garbage_bytes = get_garbage_state(r->e).garbage_bytes;

    r->has_succeeded = flush_write_buffers(r->e) &&
                       (r->task == RECLAIM_SAMPLES ? compact_samples(r)
                                                   : compact_database(r, garbage_bytes));
    r->e->has_failed_compaction = !r->has_succeeded;
    (void)malloc_trim(0);
    rocks_update_stats(r->e);
    r->e->is_reclaiming = false;
    return NULL;
}

/* ---- choosing the task ---- */

void reclaimer_init(struct reclaimer *r, struct kv_rocksdb *e)
{
    *r = (struct reclaimer){.e = e, .garbage_bytes_at_open = get_garbage_state(e).garbage_bytes};
}

static bool is_full_compaction_due(const struct reclaimer *r, const struct garbage_state *g)
{
    const uint64_t file_bytes = g->stats.file_bytes;

    return g->garbage_bytes >= max_u64(COMPACTION_BYTES_MIN, file_bytes / GARBAGE_DIVISOR) ||
           (r->quiet_ticks == QUIET_TICKS &&
            g->stats.upper_level_bytes >
                max_u64(8 * (uint64_t)COMPACTION_BYTES_MIN, file_bytes / UPPER_LEVELS_DIVISOR));
}

/* Returns whether removing the deleted records could end a shortage of space. They count twice,
 * because the reserve may shrink with the store. */
static bool could_end_shortage(const struct kv_rocksdb *e, const struct garbage_state *g)
{
    return e->is_short_of_space && 2 * g->garbage_bytes >= g->stats.shortfall_bytes &&
           g->garbage_bytes > min_u64(COMPACTION_BYTES_MIN, g->stats.file_bytes / GARBAGE_DIVISOR);
}

static enum reclaim_task choose_task(const struct reclaimer *r, const struct garbage_state *g)
{
    if (g->has_sample && could_end_shortage(r->e, g)) return RECLAIM_SAMPLES;
    if (g->has_older_reader) return RECLAIM_NOTHING;
    if (r->must_reclaim_all) return RECLAIM_ALL;
    return could_end_shortage(r->e, g) ? RECLAIM_UNTIL_ENOUGH : RECLAIM_NOTHING;
}

static void start_task(struct reclaimer *r, enum reclaim_task task)
{
    r->task = task;
    r->is_cancelled = false;
    r->e->is_reclaiming = true;
    rocks_adjust_reserve(r->e);
    if (pthread_create(&r->thread, NULL, reclaimer_thread_main, r) == 0) return;
    r->task = RECLAIM_NOTHING;
    r->e->is_reclaiming = false;
}

/* Returns whether reopening the database would allow a compaction, because new deletions have made
 * its output fit on the disk. Once a compaction has run out of space, RocksDB refuses any
 * compaction whose input exceeds half of the free space, until the database is reopened. */
static bool would_fit_after_reopening(const struct reclaimer *r, uint64_t garbage_bytes)
{
    return r->e->is_low_on_space &&
           garbage_bytes >= r->garbage_bytes_at_open + COMPACTION_BYTES_MIN &&
           rocks_compaction_can_fit(r->e, garbage_bytes) &&
           rocks_get_int_property(r->e, "rocksdb.background-errors") > 1;
}

static void finish_task(struct reclaimer *r)
{
    check(pthread_join(r->thread, NULL) == 0);
    if (r->has_succeeded) {
        r->garbage_bytes_at_open = 0;
        if (r->task != RECLAIM_SAMPLES && !r->is_cancelled) r->must_reclaim_all = false;
    } else if (would_fit_after_reopening(r, get_garbage_state(r->e).garbage_bytes)) {
        r->e->must_reopen = true;
    }
    if (!r->has_succeeded || (r->task != RECLAIM_SAMPLES && !r->is_cancelled))
        r->cooldown_ticks = TICKS_BETWEEN_COMPACTIONS;
    r->task = RECLAIM_NOTHING;
}

void reclaimer_stop(struct reclaimer *r)
{
    if (r->task == RECLAIM_NOTHING) return;
    r->is_cancelled = true;
    rocksdb_disable_manual_compaction(r->e->db);
    finish_task(r);
    rocksdb_enable_manual_compaction(r->e->db);
}

/* A compaction in key order may reach the deleted records last, so such a compaction is
 * cancelled in favor of RECLAIM_SAMPLES if writes are refused meanwhile. */
static bool should_cancel_task(const struct reclaimer *r, const struct garbage_state *g)
{
    if (r->task == RECLAIM_UNTIL_ENOUGH && !r->e->is_short_of_space) return true;
    return r->task != RECLAIM_SAMPLES && r->e->is_low_on_space &&
           choose_task(r, g) == RECLAIM_SAMPLES;
}

void reclaimer_on_tick(struct reclaimer *r)
{
    struct kv_rocksdb *e = r->e;

    if (r->task != RECLAIM_NOTHING && !e->is_reclaiming) finish_task(r);
    struct garbage_state g = get_garbage_state(e);
    r->quiet_ticks = g.written_bytes - r->written_bytes < QUIET_BYTES ? r->quiet_ticks + 1 : 0;
    r->written_bytes = g.written_bytes;
    if (r->quiet_ticks == 2) (void)malloc_trim(0);
    if (r->cooldown_ticks > 0) r->cooldown_ticks--;
    /* The decision stays, even if removing a part of the records falls below the threshold. */
    if (is_full_compaction_due(r, &g)) r->must_reclaim_all = true;
    delete_files_of_removed_prefixes(e);
    g = get_garbage_state(e);
    if (should_cancel_task(r, &g)) reclaimer_stop(r);
    if (r->task != RECLAIM_NOTHING || r->cooldown_ticks > 0) return;
    const enum reclaim_task task = choose_task(r, &g);
    if (task != RECLAIM_NOTHING && rocks_compaction_can_fit(e, g.garbage_bytes))
        start_task(r, task);
}
