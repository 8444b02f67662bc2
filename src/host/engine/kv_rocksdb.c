/* SPDX-License-Identifier: Apache-2.0 */
/* Configures, opens and closes RocksDB. See kv_rocksdb.h. */
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/check.h"
#include "host/engine/directory.h"
#include "host/engine/rocksdb_state.h"
#include "host/engine/table_file.h"
#include "host/os/allocation.h"
#include "host/os/priority.h"
#include "store/disk/checksum.h"

enum {
    /* Dividing the memory limit by these constants gives the size of the block cache, of each of
     * the two write buffers, and of the Bloom filter (key_filter.h). */
    CACHE_DIVISOR = 8,
    WRITE_BUFFER_DIVISOR = 64,
    KEY_FILTER_DIVISOR = 64,
    /* The cache has 4 shards, and a shard must be able to hold a record of 1 MB. */
    CACHE_SHARD_BITS = 2,
    CACHE_BYTES_MIN = 8 << 20,
    WRITE_BUFFER_BYTES_MIN = 2 << 20,
    WRITE_BUFFER_BYTES_MAX = 32 << 20,
    FILTER_BITS_PER_KEY = 10,
    /* Prefix compression over this many entries shrinks an index to a quarter of its size. */
    INDEX_RESTART_INTERVAL = 16,
    CORES_PER_COMPACTION = 4,
    COMPACTIONS_MAX = 8,
    /* A memtable may use MEMTABLE_BYTES_MIN plus the free disk space divided by this number. Its
     * data is on disk twice: in the write-ahead log and in a table file. */
    MEMTABLE_SPACE_PART = 4,
    MEMTABLE_BYTES_MIN = 4 << 20,
    OPEN_ATTEMPTS_MAX = 5,
    /* RocksDB writes at most this much to LOG and its other small files while it opens. */
    OPEN_BYTES = 96 << 10,
    /* The threads for flushes, for RocksDB's timer and for the maintenance. */
    OTHER_THREADS = 3,
};
#define CACHE_BYTES_MAX (UINT64_C(8) << 30)

static const char fixed_options[] =
    "compression=kLZ4Compression;"
    "level_compaction_dynamic_level_bytes=true;"
    "target_file_size_base=33554432;"
    "level0_file_num_compaction_trigger=10;"
    /* RocksDB would block a write for as long as the disk is too full for a compaction.
     * rocksdb_write.c delays writes instead. */
    "level0_slowdown_writes_trigger=1000000;"
    "level0_stop_writes_trigger=1000000;"
    "soft_pending_compaction_bytes_limit=0;"
    "hard_pending_compaction_bytes_limit=0;"
    /* Skip the flush during recovery, so that a server can start on an almost full disk. */
    "avoid_flush_during_recovery=true;"
    "allow_fallocate=false;"
    "max_manifest_file_size=4194304;"
    /* Debian's RocksDB 7.8 fails an assertion after a failed write to its text file LOG. At this
     * level, it writes that file only while it opens the database (check_space_to_open()). */
    "info_log_level=HEADER_LEVEL;"
    "keep_log_file_num=1;"
    "stats_dump_period_sec=0;"
    "stats_persist_period_sec=0;"
    /* The event loop must not delete files, or wait behind the sync of a whole file. */
    "avoid_unnecessary_blocking_io=true;"
    "bytes_per_sync=1048576;"
    "compaction_readahead_size=1048576;"
    "max_file_opening_threads=1;"
    "table_cache_numshardbits=2;"
    "memtable_prefix_bloom_size_ratio=0.02;"
    "memtable_whole_key_filtering=true";

#ifdef __SANITIZE_THREAD__
/* ThreadSanitizer cannot see the atomic operations in RocksDB and its libraries. It also takes an
 * unlock that ends a RocksDB function for one of the caller's, whose lock it has not seen. And it
 * misses opendir(), so closedir() seems to race with the previous user of the descriptor number. */
__attribute__((visibility("default"))) const char *__tsan_default_suppressions(void);
const char *__tsan_default_suppressions(void)
{
    return "called_from_lib:librocksdb.so\ncalled_from_lib:liblz4.so\nrace:librocksdb.so\n"
           "race:libstdc++.so\nmutex:src/host/engine/\nrace:closedir\n";
}
#endif

uint64_t rocks_get_int_property(const struct kv_rocksdb *e, const char *name)
{
    uint64_t value;

    return rocksdb_property_int(e->db, name, &value) == 0 ? value : 0;
}

char *rocks_flush(struct kv_rocksdb *e)
{
    rocksdb_flushoptions_t *options = rocksdb_flushoptions_create();
    char *text = NULL;

    rocksdb_flush(e->db, options, &text);
    rocksdb_flushoptions_destroy(options);
    return text;
}

/* ---- the identity file ---- */

int rocks_save_identity(struct kv_rocksdb *e, uint64_t commit, const struct bytes *record)
{
    struct identity_file *f = &e->identity;

    if (e->identity_fd < 0) return 0;
    check(pthread_mutex_lock(&e->identity_lock) == 0);
    const bool has_peers = e->has_peers, has_corrupt_file = e->has_corrupt_file;
    const bool needs_sync = record != NULL || f->has_peers != has_peers;
    int error = 0;
    if (needs_sync || commit != 0 || f->has_corrupt_file != has_corrupt_file) {
        if (commit != 0) f->commit = commit;
        f->has_peers = has_peers;
        f->has_corrupt_file = has_corrupt_file;
        if (record != NULL) {
            struct bytes value;
            f->has_checksums = checksum_decode(BYTES_OF("I"), *record, &value) != KV_UNCHECKED;
            f->record_len = value.len <= sizeof f->record ? value.len : 0;
            if (f->record_len > 0) memcpy(f->record, value.at, value.len);
        }
        error = identity_file_write(e->identity_fd, f);
    }
    check(pthread_mutex_unlock(&e->identity_lock) == 0);
    return error == 0 && needs_sync && fdatasync(e->identity_fd) != 0 ? errno : error;
}

void rocks_mark_corrupt(struct kv_rocksdb *e)
{
    if (!atomic_exchange(&e->has_corrupt_file, true)) (void)rocks_save_identity(e, 0, NULL);
}

static int open_identity_file(struct kv_rocksdb *e, const char *path)
{
    e->identity = identity_file_read(path);
    e->has_peers = e->identity.has_peers;
    e->identity_fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    return e->identity_fd < 0 ? errno : 0;
}

/* ---- options ---- */

static uint64_t clamp(uint64_t value, uint64_t min, uint64_t max)
{
    return value < min ? min : value > max ? max : value;
}

/* The indexes and filters are partitioned and in the cache, so that their memory does not grow
 * with the data. */
static void set_table_options(struct kv_rocksdb *e, uint64_t memory_bytes)
{
    rocksdb_block_based_table_options_t *t = rocksdb_block_based_options_create();
    rocksdb_lru_cache_options_t *cache = rocksdb_lru_cache_options_create();

    rocksdb_lru_cache_options_set_capacity(
        cache, clamp(memory_bytes / CACHE_DIVISOR, CACHE_BYTES_MIN, CACHE_BYTES_MAX));
    rocksdb_lru_cache_options_set_num_shard_bits(cache, CACHE_SHARD_BITS);
    e->cache = rocksdb_cache_create_lru_opts(cache);
    rocksdb_lru_cache_options_destroy(cache);
    rocksdb_block_based_options_set_block_cache(t, e->cache);
    rocksdb_block_based_options_set_format_version(t, TABLE_FORMAT);
    rocksdb_block_based_options_set_checksum(t, CHECKSUM_XXH3);
    rocksdb_block_based_options_set_filter_policy(
        t, rocksdb_filterpolicy_create_bloom_full(FILTER_BITS_PER_KEY));
    rocksdb_block_based_options_set_index_type(
        t, rocksdb_block_based_table_index_type_two_level_index_search);
    rocksdb_block_based_options_set_index_block_restart_interval(t, INDEX_RESTART_INTERVAL);
    rocksdb_block_based_options_set_partition_filters(t, true);
    rocksdb_block_based_options_set_cache_index_and_filter_blocks(t, true);
    rocksdb_block_based_options_set_pin_top_level_index_and_filter(t, true);
    rocksdb_options_set_block_based_table_factory(e->options, t);
    rocksdb_block_based_options_destroy(t);
}

static int compaction_thread_count(void)
{
    return (int)clamp((uint64_t)sysconf(_SC_NPROCESSORS_ONLN) / CORES_PER_COMPACTION, 1,
                      COMPACTIONS_MAX);
}

static void set_database_options(struct kv_rocksdb *e, const struct kv_rocksdb_config *c)
{
    rocksdb_options_t *defaults = rocksdb_options_create(), *o = rocksdb_options_create();
    const uint64_t memory_bytes = c->memory_bytes;
    const bool is_source = c->mode == ROCKSDB_INSPECT || c->mode == ROCKSDB_DRAIN;
    char options[sizeof fixed_options + 64], *text = NULL;

    rocksdb_options_set_max_compaction_bytes(defaults, COMPACTION_LIMIT_BYTES);
    /* A rebuilt table file (table_file.h) has no unique id. */
    snprintf(options, sizeof options, "%s;verify_sst_unique_id_in_manifest=%s", fixed_options,
             is_source ? "false" : "true");
    rocksdb_get_options_from_string(defaults, options, o, &text);
    check(text == NULL);
    rocksdb_options_destroy(defaults);
    e->options = o;
    e->filter_bytes_max = memory_bytes / KEY_FILTER_DIVISOR;
    set_table_options(e, memory_bytes);
    rocksdb_options_set_uint64add_merge_operator(o);
    rocksdb_options_set_write_buffer_size(o, clamp(memory_bytes / WRITE_BUFFER_DIVISOR,
                                                   WRITE_BUFFER_BYTES_MIN, WRITE_BUFFER_BYTES_MAX));
    rocksdb_options_set_max_open_files(o,
                                       (int)clamp(c->files_max, KV_ROCKSDB_FILES_MIN, INT32_MAX));
    rocksdb_options_set_max_background_flushes(o, 1);
    rocksdb_options_set_max_background_compactions(o, compaction_thread_count());
    rocksdb_options_set_create_if_missing(o, c->mode == ROCKSDB_CREATE ||
                                                 c->mode == ROCKSDB_COPY_TARGET);
    rocksdb_options_set_paranoid_checks(o, c->mode != ROCKSDB_DRAIN);
    if (c->mode == ROCKSDB_INSPECT)
        rocksdb_options_set_wal_recovery_mode(o, rocksdb_tolerate_corrupted_tail_records_recovery);
    rocksdb_options_set_disable_auto_compactions(o, is_source);
}

/* RocksDB's threads inherit the priority of the thread that starts them. */
static void *start_rocksdb_thread_pools(void *unused)
{
    rocksdb_env_t *env = rocksdb_create_default_env();

    thread_lower_priority();
    rocksdb_env_set_background_threads(env, compaction_thread_count());
    rocksdb_env_set_high_priority_background_threads(env, 1);
    rocksdb_env_destroy(env);
    return unused;
}

static void *probe_thread_main(void *unused)
{
    return unused;
}

/* Returns whether the address space suffices for opening the database. RocksDB does not check all
 * of its allocations there, and would crash. */
static bool has_address_space_to_open(void)
{
    const size_t bytes = 16 << 20;
    void *probe = mmap(NULL, bytes, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);

    return probe != MAP_FAILED && munmap(probe, bytes) == 0;
}

/* Returns whether the engine's threads can be started. This is checked first, because RocksDB
 * aborts the process if it cannot start a thread. */
static bool can_start_threads(void)
{
    pthread_t threads[COMPACTIONS_MAX + OTHER_THREADS];
    const int wanted = compaction_thread_count() + OTHER_THREADS;
    int n = 0;

    while (n < wanted && pthread_create(&threads[n], NULL, probe_thread_main, NULL) == 0)
        n++;
    for (int i = 0; i < n; i++)
        check(pthread_join(threads[i], NULL) == 0);
    return n == wanted;
}

/* ---- opening ---- */

/* Checks that the disk has the OPEN_BYTES that RocksDB needs to open, by allocating them in place
 * of the old LOG file and then deleting that file. Returns 0 or an errno. Without this check,
 * RocksDB would abort the process on a full disk. */
static int check_space_to_open(const struct kv_rocksdb *e)
{
    char path[KV_ROCKSDB_PATH_MAX + 16];

    if (e->mode == ROCKSDB_CREATE || e->mode == ROCKSDB_COPY_TARGET) (void)mkdir(e->dir, 0700);
    snprintf(path, sizeof path, "%s/LOG", e->dir);
    const int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) return errno == ENOENT ? 0 : errno;
    const int error = posix_fallocate(fd, 0, OPEN_BYTES);
    close(fd);
    (void)unlink(path);
    return error;
}

static bool read_u64_record(struct kv_rocksdb *e, struct bytes key, uint64_t *first,
                            uint64_t *second)
{
    bool is_corrupt = false;
    rocksdb_pinnableslice_t *slice = rocks_get(e, e->latest_read_options, key, &is_corrupt);

    if (slice == NULL) return false;
    struct cursor in = cursor_of(rocks_slice_bytes(slice));
    const bool is_valid = get_u64(&in, first) && (second == NULL || get_u64(&in, second));
    rocksdb_pinnableslice_destroy(slice);
    return is_valid;
}

static void load_engine_state(struct kv_rocksdb *e)
{
    struct bytes value;
    uint64_t count;
    bool is_corrupt;

    if (!read_u64_record(e, LAST_COMMIT_KEY, &e->last_commit, &e->garbage_bytes) ||
        !read_u64_record(e, COMMIT_COUNT_KEY, &count, NULL) || count != e->last_commit)
        e->last_commit = 0;
    rocksdb_pinnableslice_t *identity = rocks_get(e, e->latest_read_options, BYTES_OF("I"),
                                                  &is_corrupt);
    if (identity == NULL) return;
    const struct bytes record = rocks_slice_bytes(identity);
    e->has_checksums = checksum_decode(BYTES_OF("I"), record, &value) != KV_UNCHECKED;
    /* A failure is ignored, because a server must start on a full disk. */
    (void)rocks_save_identity(e, e->last_commit, &record);
    rocksdb_pinnableslice_destroy(identity);
}

static int try_open_database(struct kv_rocksdb *e, struct kv_rocksdb_error *error)
{
    const char *const names[] = {"default"};
    const rocksdb_options_t *const options[] = {e->options};
    char *text = NULL;

    if (e->mode == ROCKSDB_INSPECT)
        e->db = rocksdb_open_for_read_only_column_families(e->options, e->dir, 1, names, options,
                                                           &e->family, false, &text);
    else
        e->db = rocksdb_open_column_families(e->options, e->dir, 1, names, options, &e->family,
                                             &text);
    snprintf(error->text, sizeof error->text, "%s", text != NULL ? text : "");
    return rocks_error_to_errno(text);
}

/* Without its paranoid checks, RocksDB opens a corrupt database, but also skips a log that it
 * cannot read for a temporary reason. An inspection therefore disables those checks only after they
 * have found corruption. */
static int open_database(struct kv_rocksdb *e, struct kv_rocksdb_error *error)
{
    int rc = EAGAIN;

    for (int i = 0; rc == EAGAIN && i < OPEN_ATTEMPTS_MAX; i++) {
        rc = try_open_database(e, error);
        if (rc != EILSEQ || e->mode != ROCKSDB_INSPECT || e->awaits_space) continue;
        rocksdb_options_set_paranoid_checks(e->options, false);
        rc = try_open_database(e, error);
    }
    return rc;
}

static void *close_with_error(struct kv_rocksdb *e, int code, struct kv_rocksdb_error *error)
{
    if (error->text[0] == 0) snprintf(error->text, sizeof error->text, "%s", strerror(code));
    error->code = code;
    kv_rocksdb_close(e);
    return NULL;
}

static void exit_out_of_memory(void)
{
    exit_unless_allocated(NULL);
}

/* Calls std::set_new_handler(). A failed allocation in RocksDB would otherwise abort the process
 * with an uncaught C++ exception. */
static void report_failed_allocations(void)
{
    void *const address = dlsym(RTLD_DEFAULT, "_ZSt15set_new_handlerPFvvE");
    void (*(*set_new_handler)(void (*)(void)))(void);

    memcpy(&set_new_handler, &address, sizeof address);
    if (address != NULL) (void)set_new_handler(exit_out_of_memory);
}

static void copy_optional_path(char out[KV_ROCKSDB_PATH_MAX], const char *path)
{
    snprintf(out, KV_ROCKSDB_PATH_MAX, "%s", path != NULL ? path : "");
}

struct kv_rocksdb *kv_rocksdb_open(const struct kv_rocksdb_config *config,
                                   struct kv_rocksdb_error *error)
{
    struct kv_rocksdb *e = calloc_or_exit(1, sizeof *e);
    pthread_t starter;

    report_failed_allocations();
    *error = (struct kv_rocksdb_error){0};
    /* Exceeding the file size limit must return EFBIG instead of killing the process. */
    signal(SIGXFSZ, SIG_IGN);
    /* Set the umask, because RocksDB would otherwise create files that all users can read. */
    (void)umask(S_IRWXG | S_IRWXO);
    e->mode = config->mode;
    e->awaits_space = config->awaits_space;
    e->identity_fd = -1;
    snprintf(e->dir, sizeof e->dir, "%s", config->dir);
    copy_optional_path(e->reserve_path, config->reserve_path);
    copy_optional_path(e->corrupt_prefix, config->corrupt_prefix);
    copy_optional_path(e->metadata_path, config->metadata_path);
    check(pthread_mutex_init(&e->lock, NULL) == 0);
    check(pthread_mutex_init(&e->identity_lock, NULL) == 0);
    check(pthread_cond_init(&e->wake, NULL) == 0);
    e->latest_read_options = rocksdb_readoptions_create();
    e->fetched = fetch_results_new();
    set_database_options(e, config);
    if (!can_start_threads() ||
        pthread_create(&starter, NULL, start_rocksdb_thread_pools, NULL) != 0) {
        snprintf(error->text, sizeof error->text,
                 "cannot start a thread within the limits of processes (ulimit -u) and of "
                 "the address space (ulimit -v)");
        return close_with_error(e, ENOMEM, error);
    }
    check(pthread_join(starter, NULL) == 0);
    if (!has_address_space_to_open()) {
        snprintf(error->text, sizeof error->text,
                 "out of memory; raise the limit of the address space (ulimit -v)");
        return close_with_error(e, ENOMEM, error);
    }

    /* Opening moves the commits in RocksDB's log into a table file. */
    (void)rocks_ensure_disk_space(e, directory_file_bytes(e->dir, ".log"));
    int rc = e->mode == ROCKSDB_INSPECT ? 0 : check_space_to_open(e);
    if (rc == 0) rc = open_database(e, error);
    if (rc != 0) return close_with_error(e, rc, error);
    if (config->identity_path != NULL) rc = open_identity_file(e, config->identity_path);
    load_engine_state(e);
    rocks_publish_snapshot(e);
    rocks_update_stats(e);
    if (rc == 0 && (e->mode <= ROCKSDB_CREATE || e->awaits_space)) rc = rocks_start_maintenance(e);
    return rc == 0 ? e : close_with_error(e, rc, error);
}

void kv_rocksdb_close(struct kv_rocksdb *e)
{
    if (e->db != NULL) {
        rocks_stop_maintenance(e);
        (void)rocks_save_identity(e, 0, NULL);
        rocks_free_snapshots(e);
        key_filter_unref(e->filter);
        rocksdb_column_family_handle_destroy(e->family);
        rocksdb_close(e->db);
    }
    rocksdb_free(e->deferred_error);
    fetch_results_free(e->fetched);
    rocksdb_readoptions_destroy(e->latest_read_options);
    rocksdb_options_destroy(e->options);
    rocksdb_cache_destroy(e->cache);
    if (e->identity_fd >= 0) close(e->identity_fd);
    check(pthread_cond_destroy(&e->wake) == 0);
    check(pthread_mutex_destroy(&e->identity_lock) == 0);
    check(pthread_mutex_destroy(&e->lock) == 0);
    free(e);
}

void kv_rocksdb_destroy(const char *dir)
{
    rocksdb_options_t *options = rocksdb_options_create();
    char *text = NULL;

    rocksdb_destroy_db(options, dir, &text);
    rocksdb_options_destroy(options);
    rocksdb_free(text);
}

/* ---- the interface ---- */

uint64_t kv_rocksdb_last_commit(const struct kv_rocksdb *e)
{
    return e->last_commit;
}

static int compare_engine_keys(const void *a, const void *b)
{
    return bytes_compare(engine_key_bytes(a), engine_key_bytes(b));
}

struct engine_key *kv_rocksdb_list_file_bounds(const struct kv_rocksdb *e, size_t *n)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(e->db);

    *n = 2 * (size_t)rocksdb_livefiles_count(files);
    struct engine_key *keys = calloc_or_exit(*n + 1, sizeof *keys);
    for (size_t i = 0; i < *n; i++) {
        struct bytes key;
        key.at = (const uint8_t *)(i % 2 == 0 ? rocksdb_livefiles_smallestkey
                                              : rocksdb_livefiles_largestkey)(files, (int)(i / 2),
                                                                              &key.len);
        engine_key_set(&keys[i], key);
    }
    rocksdb_livefiles_destroy(files);
    qsort(keys, *n, sizeof *keys, compare_engine_keys);
    return keys;
}

int kv_rocksdb_rebuild_files(const struct kv_rocksdb *e, struct kv_rocksdb_rebuild *out)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(e->db);
    char path[KV_ROCKSDB_PATH_MAX + 32];
    int error = 0;

    *out = (struct kv_rocksdb_rebuild){0};
    for (int i = 0; error == 0 && i < rocksdb_livefiles_count(files); i++) {
        const char *name = rocksdb_livefiles_name(files, i); /* Starts with a slash. */
        struct bytes last_key;
        bool has_rebuilt;

        last_key.at = (const uint8_t *)rocksdb_livefiles_largestkey(files, i, &last_key.len);
        snprintf(path, sizeof path, "%s%s", e->dir, name);
        error = table_file_rebuild_tail(path, rocksdb_livefiles_size(files, i), last_key,
                                        &has_rebuilt);
        out->n_rebuilt += has_rebuilt;
        if (error != ENOENT && error != ENODATA) continue;
        snprintf(out->lost_file, sizeof out->lost_file, "%s", name + 1);
        error = 0;
    }
    rocksdb_livefiles_destroy(files);
    return error;
}

struct kv_rocksdb_stats kv_rocksdb_stats(struct kv_rocksdb *e)
{
    check(pthread_mutex_lock(&e->lock) == 0);
    const struct kv_rocksdb_stats stats = e->stats;
    check(pthread_mutex_unlock(&e->lock) == 0);
    return stats;
}

static struct kv_status get_engine_status(void *engine)
{
    struct kv_rocksdb *e = engine;
    const struct kv_rocksdb_stats stats = kv_rocksdb_stats(e);

    return (struct kv_status){.has_corrupt_file = e->has_corrupt_file,
                              .must_reopen = e->must_reopen,
                              .awaits_space = e->awaits_space,
                              .is_low_on_space = e->is_low_on_space,
                              .memtable_bytes_max = MEMTABLE_BYTES_MIN +
                                                    stats.free_bytes / MEMTABLE_SPACE_PART,
                              .records = stats.records,
                              .file_bytes = stats.file_bytes,
                              .memory_bytes = stats.memory_bytes};
}

static void enable_redundancy(void *engine)
{
    ((struct kv_rocksdb *)engine)->has_redundancy = true;
}

static void set_has_peers(void *engine, bool has_peers)
{
    struct kv_rocksdb *e = engine;

    if (atomic_exchange(&e->has_peers, has_peers) != has_peers)
        check(pthread_cond_signal(&e->wake) == 0);
}

static void discard_corrupt_files(void *engine)
{
    ((struct kv_rocksdb *)engine)->may_discard_corrupt_files = true;
}

static struct kv_ops rocks_ops = {.status = get_engine_status,
                                  .estimate_bytes = rocks_estimate_bytes,
                                  .set_has_peers = set_has_peers,
                                  .enable_redundancy = enable_redundancy,
                                  .discard_corrupt_files = discard_corrupt_files};

static void init_rocks_ops(void)
{
    rocks_set_read_ops(&rocks_ops);
    rocks_set_write_ops(&rocks_ops);
}

struct kv kv_rocksdb_as_kv(struct kv_rocksdb *e)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;

    check(pthread_once(&once, init_rocks_ops) == 0);
    return (struct kv){&rocks_ops, e};
}
