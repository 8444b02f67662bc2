/* SPDX-License-Identifier: Apache-2.0 */
/* Measures the RocksDB engine's disk space, and keeps enough of it for compactions.
 *
 * A compaction writes its output before it deletes its input, so deleting data needs free space.
 * Two reserves provide that space:
 *
 *  - The *free reserve* is the size of the table files, but at most KV_RESERVE_BYTES_MAX. The
 *    engine is *short of space* while less than that is free.
 *  - The *reserve file* occupies the space of the largest compaction, so that no other program can
 *    take that space. The file shrinks while a compaction or a commit needs the space. In a small
 *    store the file is smaller, because no compaction writes more than the size of the table files.
 *    The two reserves together still exceed that size by 1/SLACK_DIVISOR, because the store grows
 *    after the server has begun to refuse writes: the accepted writes await their checkpoint, DEL
 *    writes a tombstone, and EXPIRE writes the value again. A store of small values gets more
 *    slack, because its tombstones are almost as large as its records.
 *
 * The server refuses writes that add data while the engine is short of space. Deleted data counts
 * as free for that decision, because reclaiming a few MB of scattered keys from a large store can
 * take hours. Only 1/FLOOR_DIVISOR of the free reserve must really be free. */
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/check.h"
#include "base/minmax.h"
#include "host/engine/directory.h"
#include "host/engine/rocksdb_state.h"

enum {
    /* RocksDB needs this much for its manifest and its other small files. */
    METADATA_HEADROOM_BYTES = 256 << 10,
    /* A compaction of one file can exceed RocksDB's limit by a file of the next level. */
    ONE_FILE_COMPACTION_BYTES = COMPACTION_LIMIT_BYTES + (64 << 20),
    /* A compaction of a key range takes files until it has exceeded the limit. */
    RANGE_COMPACTION_BYTES = COMPACTION_LIMIT_BYTES + ONE_FILE_COMPACTION_BYTES,
    /* Space for the commits that write the deletions. */
    DELETIONS_BYTES = 64 << 20,
    FLOOR_DIVISOR = 8,
    SLACK_DIVISOR = 4,
    /* A tombstone is in RocksDB's log and in a table file at the same time. */
    TOMBSTONE_COPIES = 2,
    /* After a write has failed for lack of space, the engine counts as short of space for this many
     * seconds. The free space does not show a quota. */
    FAILURE_TICKS = 60,
    LEVELS = 7,
    STAT_BLOCK_BYTES = 512,
};
#define FREE_BYTES_MAX (UINT64_C(1) << 60)

struct disk_space {
    uint64_t level_files[LEVELS], level_bytes[LEVELS], file_bytes;
    /* RocksDB merges all of level 0 with the next level in one compaction, whatever their size. */
    uint64_t merge_bytes;
    uint64_t compaction_bytes; /* The space that the largest compaction needs. */
    uint64_t free_bytes, free_reserve_bytes;
    uint64_t reserve_file_bytes, wanted_reserve_file_bytes;
    /* The free space, plus the reserve file, plus the output of the running compactions. */
    uint64_t available_bytes;
    bool is_compacting;
};

static uint64_t subtract_or_zero(uint64_t a, uint64_t b)
{
    return a - min_u64(a, b);
}

/* ---- measuring ---- */

static uint64_t reserve_file_bytes(const struct kv_rocksdb *e)
{
    struct stat file;

    if (stat(e->reserve_path, &file) != 0) return 0;
    return min_u64((uint64_t)file.st_size, (uint64_t)file.st_blocks * STAT_BLOCK_BYTES);
}

/* Parses a table with two lines of headings, and the columns level, files and MB. */
static void measure_levels(const struct kv_rocksdb *e, struct disk_space *s)
{
    char *text = rocksdb_property_value(e->db, "rocksdb.levelstats");
    char *at = text != NULL ? strstr(text, "-\n") : NULL;
    const uint64_t base_level = rocks_get_int_property(e, "rocksdb.base-level");

    check(at != NULL);
    at++;
    for (unsigned level = 0; level < LEVELS; level++) {
        (void)strtoull(at, &at, 10);
        s->level_files[level] = strtoull(at, &at, 10);
        s->level_bytes[level] = strtoull(at, &at, 10) << 20;
        if (level == 0 || level == base_level) s->merge_bytes += s->level_bytes[level];
    }
    rocksdb_free(text);
}

/* Sets e->key_bytes. This reads the properties of every table file, so it is skipped in a large
 * store, whose reserve file has its full size anyway. */
static void measure_keys(struct kv_rocksdb *e)
{
    static const char name[] = "raw key size=";
    const bool is_serving = e->mode == ROCKSDB_SERVE || e->mode == ROCKSDB_CREATE;
    const uint64_t file_bytes = rocks_get_int_property(e, "rocksdb.live-sst-files-size");

    if (!is_serving || file_bytes > 2 * (uint64_t)KV_RESERVE_BYTES_MAX ||
        atomic_exchange(&e->measured_file_bytes, file_bytes) == file_bytes)
        return;
    char *text = rocksdb_property_value(e->db, "rocksdb.aggregated-table-properties");
    const char *at = text != NULL ? strstr(text, name) : NULL;
    if (at != NULL) e->key_bytes = strtoull(at + sizeof name - 1, NULL, 10);
    rocksdb_free(text);
}

/* Returns by how much the two reserves together exceed the size of the table files. */
static uint64_t wanted_slack_bytes(const struct kv_rocksdb *e, uint64_t file_bytes)
{
    return RESERVE_FILE_BYTES_MIN + max_u64(file_bytes / SLACK_DIVISOR,
                                            min_u64(file_bytes, TOMBSTONE_COPIES * e->key_bytes));
}

static struct disk_space measure_once(const struct kv_rocksdb *e)
{
    struct disk_space s = {
        .file_bytes = rocks_get_int_property(e, "rocksdb.live-sst-files-size"),
        .is_compacting = e->is_reclaiming ||
                         rocks_get_int_property(e, "rocksdb.num-running-compactions") > 0 ||
                         rocks_get_int_property(e, "rocksdb.compaction-pending") > 0,
        .reserve_file_bytes = reserve_file_bytes(e),
        .free_bytes = min_u64(directory_free_bytes(e->dir), FREE_BYTES_MAX)};

    measure_levels(e, &s);
    const uint64_t largest_bytes = max_u64(s.merge_bytes, RANGE_COMPACTION_BYTES) + DELETIONS_BYTES;
    s.compaction_bytes = min_u64(s.file_bytes, largest_bytes);
    s.free_reserve_bytes = min_u64(s.file_bytes, KV_RESERVE_BYTES_MAX);
    const uint64_t slack_bytes = wanted_slack_bytes(e, s.file_bytes);
    s.wanted_reserve_file_bytes = min_u64(largest_bytes,
                                          s.file_bytes + slack_bytes - s.free_reserve_bytes);
    s.available_bytes = s.free_bytes + max_u64(s.reserve_file_bytes, RESERVE_FILE_BYTES_MIN);
    /* Reading the directory is slow, and the result matters only on an almost full disk. */
    if (s.is_compacting && s.available_bytes < s.wanted_reserve_file_bytes + s.compaction_bytes)
        s.available_bytes += min_u64(
            s.compaction_bytes,
            subtract_or_zero(directory_file_bytes(e->dir, ".sst"), s.file_bytes));
    return s;
}

/* The figures would not match if a compaction ended between them. */
static struct disk_space measure_space(const struct kv_rocksdb *e)
{
    const struct disk_space s = measure_once(e);

    return s.file_bytes == rocks_get_int_property(e, "rocksdb.live-sst-files-size")
               ? s
               : measure_once(e);
}

void rocks_update_stats(struct kv_rocksdb *e)
{
    measure_keys(e);
    const struct disk_space s = measure_space(e);
    const uint64_t usable_bytes = subtract_or_zero(s.available_bytes, s.wanted_reserve_file_bytes);
    struct kv_rocksdb_stats stats = {
        .file_bytes = s.file_bytes,
        .unmerged_files = s.level_files[0],
        .upper_level_bytes = subtract_or_zero(s.file_bytes, s.level_bytes[LEVELS - 1]),
        .backlog_bytes = rocks_get_int_property(e, "rocksdb.estimate-pending-compaction-bytes"),
        .records = rocks_get_int_property(e, "rocksdb.estimate-num-keys"),
        .memory_bytes = rocksdb_cache_get_usage(e->cache) +
                        rocks_get_int_property(e, "rocksdb.cur-size-all-mem-tables"),
        .shortfall_bytes = subtract_or_zero(s.free_reserve_bytes, usable_bytes),
        .has_large_merge = s.merge_bytes > max_u64(RANGE_COMPACTION_BYTES, usable_bytes),
    };

    for (unsigned level = 0; level < LEVELS; level++)
        stats.files += s.level_files[level];
    check(pthread_mutex_lock(&e->lock) == 0);
    const uint64_t reclaimable_bytes = e->has_failed_compaction ? 0 : e->garbage_bytes;
    const uint64_t required_bytes = max_u64(
        s.free_reserve_bytes / FLOOR_DIVISOR,
        subtract_or_zero(s.free_reserve_bytes, reclaimable_bytes));
    stats.free_bytes = subtract_or_zero(usable_bytes, required_bytes);
    stats.missing_bytes = subtract_or_zero(required_bytes, usable_bytes);
    e->stats = stats;
    e->is_low_on_space = stats.missing_bytes > 0 || e->awaits_space;
    e->is_short_of_space = stats.shortfall_bytes > 0 || e->space_failure_ticks > 0;
    check(pthread_mutex_unlock(&e->lock) == 0);
}

bool rocks_is_last_level_empty(const struct kv_rocksdb *e)
{
    struct disk_space s = {0};

    measure_levels(e, &s);
    return s.level_files[LEVELS - 1] == 0;
}

uint64_t rocks_prefix_file_bytes(const struct kv_rocksdb *e, struct bytes prefix)
{
    const struct rocks_prefix end = rocks_prefix_end(prefix);
    char *text = NULL;
    uint64_t bytes = 0;

    rocksdb_approximate_sizes(e->db, 1, &(const char *){bytes_as_chars(prefix)}, &prefix.len,
                              &(const char *){(const char *)end.at}, &end.len, &bytes, &text);
    rocksdb_free(text);
    return bytes;
}

/* The deleted records that await compaction are assumed to be spread evenly. */
uint64_t rocks_estimate_bytes(void *engine, struct bytes prefix)
{
    struct kv_rocksdb *e = engine;
    const uint64_t bytes = rocks_prefix_file_bytes(e, prefix);

    check(pthread_mutex_lock(&e->lock) == 0);
    const double live_share = (double)subtract_or_zero(e->stats.file_bytes + 1, e->garbage_bytes) /
                              (double)(e->stats.file_bytes + 1);
    check(pthread_mutex_unlock(&e->lock) == 0);
    return (uint64_t)((double)bytes * live_share);
}

bool rocks_can_grow(const struct kv_rocksdb *e, uint64_t bytes)
{
    const struct disk_space s = measure_space(e);

    return s.available_bytes >= s.wanted_reserve_file_bytes + bytes +
                                    rocks_get_int_property(e, "rocksdb.cur-size-all-mem-tables");
}

/* Returns the space for the tombstones that may be written while a compaction runs. */
static uint64_t future_tombstone_bytes(const struct kv_rocksdb *e, uint64_t file_bytes,
                                       uint64_t live_bytes)
{
    const double key_share = (double)min_u64(e->key_bytes, file_bytes) / (double)(file_bytes + 1);

    return min_u64(DELETIONS_BYTES, (uint64_t)(key_share * (double)live_bytes));
}

bool rocks_compaction_can_fit(const struct kv_rocksdb *e, uint64_t garbage_bytes)
{
    const struct disk_space s = measure_space(e);
    const uint64_t live_bytes = subtract_or_zero(s.file_bytes, garbage_bytes);
    const uint64_t output_bytes = min_u64(
        live_bytes,
        max_u64(subtract_or_zero(s.merge_bytes, garbage_bytes), ONE_FILE_COMPACTION_BYTES));
    const uint64_t tombstone_bytes = future_tombstone_bytes(e, s.file_bytes, live_bytes);

    return output_bytes + tombstone_bytes + RESERVE_FILE_BYTES_MIN <= s.available_bytes;
}

/* ---- the reserve file ---- */

static void shrink_reserve_file(const struct kv_rocksdb *e, uint64_t by_bytes)
{
    const uint64_t bytes = subtract_or_zero(reserve_file_bytes(e), by_bytes);

    if (bytes < RESERVE_FILE_BYTES_MIN || truncate(e->reserve_path, (off_t)bytes) != 0)
        (void)unlink(e->reserve_path);
}

/* Where the file system lacks fallocate(), posix_fallocate() writes the file. That would be too
 * slow for a large one. */
static void grow_reserve_file(const struct kv_rocksdb *e, uint64_t bytes)
{
    const int fd = open(e->reserve_path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);

    if (fd < 0) return;
    const off_t old_bytes = lseek(fd, 0, SEEK_END);
    if (posix_fallocate(fd, 0, RESERVE_FILE_BYTES_MIN) != 0 ||
        (fallocate(fd, 0, 0, (off_t)bytes) != 0 &&
         ftruncate(fd, max_i64(old_bytes, RESERVE_FILE_BYTES_MIN)) != 0))
        (void)unlink(e->reserve_path);
    close(fd);
}

bool rocks_ensure_disk_space(struct kv_rocksdb *e, uint64_t bytes)
{
    const uint64_t missing_bytes = subtract_or_zero(bytes + METADATA_HEADROOM_BYTES,
                                                    directory_free_bytes(e->dir));

    if (missing_bytes == 0) return true;
    shrink_reserve_file(e, missing_bytes + RESERVE_FILE_BYTES_MIN);
    return directory_free_bytes(e->dir) >= bytes + METADATA_HEADROOM_BYTES;
}

void rocks_on_out_of_space(struct kv_rocksdb *e, uint64_t bytes)
{
    e->space_failure_ticks = FAILURE_TICKS;
    e->is_short_of_space = true;
    shrink_reserve_file(e, bytes + RESERVE_FILE_BYTES_MIN);
}

void rocks_adjust_reserve(struct kv_rocksdb *e)
{
    const struct disk_space s = measure_space(e);
    const uint64_t margin_bytes = max_u64(s.free_reserve_bytes / FLOOR_DIVISOR,
                                          3 * (uint64_t)RESERVE_FILE_BYTES_MIN);
    uint64_t bytes = min_u64(s.wanted_reserve_file_bytes,
                             s.reserve_file_bytes + subtract_or_zero(s.free_bytes, margin_bytes));

    if (s.is_compacting) {
        const uint64_t unneeded_bytes = subtract_or_zero(s.available_bytes,
                                                         s.compaction_bytes + margin_bytes);
        bytes = min_u64(bytes, max_u64(RESERVE_FILE_BYTES_MIN, unneeded_bytes));
    }
    if (e->space_failure_ticks > 0)
        bytes = min_u64(bytes, max_u64(RESERVE_FILE_BYTES_MIN, s.reserve_file_bytes));
    if (bytes < s.reserve_file_bytes)
        shrink_reserve_file(e, s.reserve_file_bytes - bytes);
    else if (bytes > s.reserve_file_bytes && bytes >= RESERVE_FILE_BYTES_MIN)
        grow_reserve_file(e, bytes);
}

void rocks_limit_compactions(const struct kv_rocksdb *e)
{
    const struct disk_space s = measure_space(e);
    const uint64_t n_max = (uint64_t)rocksdb_options_get_max_background_compactions(e->options);
    const uint64_t n = subtract_or_zero(s.available_bytes, s.wanted_reserve_file_bytes) /
                       (s.compaction_bytes + 1);
    rocksdb_env_t *env = rocksdb_create_default_env();

    rocksdb_env_set_background_threads(env, (int)max_u64(1, min_u64(n, n_max)));
    rocksdb_env_destroy(env);
}
