/* SPDX-License-Identifier: Apache-2.0 */
/* Converts, salvages or replaces the store before it is opened. See store_dir.h. */
#include "host/engine/store_dir.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file_error.h"
#include "base/ids.h"
#include "host/engine/directory.h"
#include "host/engine/kv_lmdb.h"
#include "host/engine/metadata_file.h"
#include "host/os/clock.h"
#include "host/os/memory.h"
#include "server/server.h"
#include "store/lost_ranges.h"
#include "store/salvage/engine_copy.h"

enum {
    COPY_STEP_BYTES = 16 << 20,
    PROGRESS_INTERVAL_S = 5,
    /* After a copy has failed for lack of space, the next attempt starts when this much more is
     * free, or after the given time. */
    MORE_SPACE_BYTES = 16 << 20,
    RETRY_AFTER_S = 30,
};

#define FREE_BYTES_MAX (UINT64_C(1) << 44)

struct store_dir {
    const struct store_dir_config *config;
    struct data_dir_error *why;
    struct mem mem;
    char db_path[KV_ROCKSDB_PATH_MAX], new_path[KV_ROCKSDB_PATH_MAX],
        corrupt_path[KV_ROCKSDB_PATH_MAX];
    bool awaits_space; /* For open_engine(); see kv_rocksdb_config. */
    char lmdb_path[KV_ROCKSDB_PATH_MAX], reserve_path[KV_ROCKSDB_PATH_MAX];
    char identity_path[KV_ROCKSDB_PATH_MAX], metadata_path[KV_ROCKSDB_PATH_MAX];
    /* Path of a marker file, which exists once a copy has started to delete files from db/. */
    char drained_path[KV_ROCKSDB_PATH_MAX];
    struct identity_file identity;
    /* The source engine if the running copy deletes files as it reads them, or else NULL. */
    struct kv_rocksdb *source;
    uint64_t logged_at_ns;
    struct kv_rocksdb_error error; /* Why the last step has failed. */
};

/* ---- files ---- */

static void store_dir_init(struct store_dir *s, const struct store_dir_config *config,
                           struct data_dir_error *why)
{
    const char *dir = config->dir->store;

    *s = (struct store_dir){.config = config, .why = why, .mem = memory_malloc_allocator()};
    snprintf(s->db_path, sizeof s->db_path, "%s/db", dir);
    snprintf(s->new_path, sizeof s->new_path, "%s/new", dir);
    snprintf(s->corrupt_path, sizeof s->corrupt_path, "%s/corrupt", dir);
    snprintf(s->lmdb_path, sizeof s->lmdb_path, "%s/data.mdb", dir);
    snprintf(s->reserve_path, sizeof s->reserve_path, "%s/reserve", dir);
    snprintf(s->metadata_path, sizeof s->metadata_path, "%s/metadata", dir);
    snprintf(s->drained_path, sizeof s->drained_path, "%s/db/drained", dir);
    snprintf(s->identity_path, sizeof s->identity_path, "%s/IDENTITY", config->dir->path);
    s->identity = identity_file_read(s->identity_path);
}

static bool path_exists(const char *path)
{
    return access(path, F_OK) == 0 || errno != ENOENT;
}

/* Returns the size of the table files and logs of the database in `path`. */
static uint64_t database_file_bytes(const char *path)
{
    return directory_file_bytes(path, ".sst") + directory_file_bytes(path, ".log");
}

static uint64_t disk_free_bytes(const struct store_dir *s)
{
    const uint64_t bytes = directory_free_bytes(s->config->dir->store);

    return bytes < FREE_BYTES_MAX ? bytes : FREE_BYTES_MAX;
}

/* Sets s->error from `code`, which may be 0, and returns `code`. */
static int set_store_error(struct store_dir *s, int code)
{
    s->error.code = code;
    snprintf(s->error.text, sizeof s->error.text, "%s",
             code == EBADMSG ? "the copy differs from the original" : file_error_text(code));
    return code;
}

static int sync_data_directories(struct store_dir *s)
{
    return data_dir_sync(s->config->dir, s->why) ? 0 : set_store_error(s, EIO);
}

static int rename_durably(struct store_dir *s, const char *from, const char *to)
{
    return rename(from, to) == 0 ? sync_data_directories(s) : set_store_error(s, errno);
}

static struct kv_rocksdb *open_engine(struct store_dir *s, const char *dir,
                                      enum kv_rocksdb_mode mode)
{
    return kv_rocksdb_open(
        &(struct kv_rocksdb_config){
            .dir = dir,
            .mode = mode,
            .awaits_space = s->awaits_space,
            .memory_bytes = s->config->memory_bytes,
            .files_max = s->config->files_max,
            .identity_path = mode <= ROCKSDB_CREATE || s->awaits_space ? s->identity_path : NULL,
            .reserve_path = mode == ROCKSDB_INSPECT ? NULL : s->reserve_path,
            .metadata_path = s->metadata_path,
            .corrupt_prefix = s->corrupt_path},
        &s->error);
}

/* ---- copying ---- */

static void on_copy_progress(void *ctx, struct bytes next, uint64_t copied_bytes)
{
    struct store_dir *s = ctx;
    const uint64_t now_ns = clock_monotonic_ns();

    if (s->source != NULL) kv_rocksdb_delete_files_before(s->source, next);
    if (now_ns < s->logged_at_ns + PROGRESS_INTERVAL_S * NS_PER_SEC) return;
    s->logged_at_ns = now_ns;
    log_linef(s->config->log, LOG_INFO, "copying the store: %llu MB done",
              (unsigned long long)copied_bytes >> 20);
}

static struct engine_copy make_engine_copy(struct store_dir *s, struct kv from, struct kv to,
                                           int (*run)(void *engine, struct kv_job *job))
{
    s->logged_at_ns = clock_monotonic_ns();
    return (struct engine_copy){.from = from,
                                .to = to,
                                .run = run,
                                .on_progress = on_copy_progress,
                                .ctx = s,
                                .mem = &s->mem,
                                .step_bytes = COPY_STEP_BYTES};
}

/* Reads the identity record. Returns false if there is none. */
static bool has_identity_record(struct kv kv, bool *allows_downgrade)
{
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    struct bytes value;
    const bool found = kv.ops->get(reader, BYTES_OF("I"), &value);

    *allows_downgrade = !found || server_identity_allows_downgrade(value);
    kv.ops->reader_close(kv.engine, reader);
    return found;
}

/* Copies `from` to store/new, or completes that copy. `salvaged` is the engine of `from` in a
 * salvage, and NULL in a conversion. */
static int copy_to_new_database(struct store_dir *s, struct kv from, struct kv_rocksdb *salvaged)
{
    struct kv_rocksdb *to = open_engine(s, s->new_path, ROCKSDB_COPY_TARGET);
    bool unused;

    if (to == NULL) return s->error.code;
    struct engine_copy copy = make_engine_copy(s, from, kv_rocksdb_as_kv(to), kv_rocksdb_run_job);
    const bool is_complete = !engine_copy_is_unfinished(copy.to) &&
                             has_identity_record(copy.to, &unused);
    struct engine_key *file_bounds = NULL;
    copy.is_salvage = salvaged != NULL;
    if (copy.is_salvage) file_bounds = kv_rocksdb_list_file_bounds(salvaged, &copy.n_known_keys);
    copy.known_keys = file_bounds;
    int rc = is_complete ? 0 : engine_copy_run(&copy);
    free(file_bounds);
    bool has_restored = false;
    if (rc == 0 && copy.is_salvage) rc = metadata_file_restore(s->metadata_path, to, &has_restored);
    if (rc == 0 && has_restored)
        log_linef(s->config->log, LOG_INFO, "restored the cluster metadata from %s",
                  s->metadata_path);
    if (rc == 0)
        rc = kv_rocksdb_finish_copy(to, copy.is_salvage ? kv_rocksdb_last_commit(salvaged) : 0);
    kv_rocksdb_close(to);
    if (copy.has_failed_proof)
        log_line(s->config->log, LOG_ERROR,
                 "incomplete copy of the store: some shards lack records that were not reported as "
                 "unreadable; those shards halt until other replicas have repaired them");
    if (rc == 0 && copy.n_lost_ranges > 0)
        log_linef(s->config->log, LOG_ERROR,
                  "skipped %llu unreadable ranges of the store, with at least %llu keys; "
                  "shards with other replicas are repaired automatically",
                  (unsigned long long)copy.n_lost_ranges, (unsigned long long)copy.n_lost_keys);
    return set_store_error(s, rc);
}

/* ---- converting ---- */

static int convert_from_lmdb(struct store_dir *s)
{
    const char *why = NULL;
    struct stat file = {0};

    (void)stat(s->lmdb_path, &file);
    log_linef(s->config->log, LOG_WARNING,
              "converting %s (%llu MB) to the new storage engine; this happens once", s->lmdb_path,
              (unsigned long long)file.st_size >> 20);
    struct kv_lmdb *old = kv_lmdb_open(s->lmdb_path, 0, &why);
    if (old == NULL) {
        snprintf(s->error.text, sizeof s->error.text, "%s", why);
        return s->error.code = EILSEQ;
    }
    directory_remove(s->new_path);
    directory_remove(s->db_path);
    int rc = copy_to_new_database(s, kv_lmdb_as_kv(old), NULL);
    kv_lmdb_close(old);
    if (rc == 0) rc = rename_durably(s, s->new_path, s->db_path);
    if (rc == 0) rc = set_store_error(s, data_dir_set_format(s->config->dir, DATA_DIR_FORMAT));
    if (rc == 0) rc = sync_data_directories(s);
    if (rc != 0) {
        directory_remove(s->new_path);
        return rc;
    }
    if (unlink(s->lmdb_path) != 0) return set_store_error(s, errno);
    char lock[KV_ROCKSDB_PATH_MAX];
    snprintf(lock, sizeof lock, "%s/lock.mdb", s->config->dir->store);
    (void)unlink(lock);
    log_line(s->config->log, LOG_INFO, "converted the store");
    return sync_data_directories(s);
}

static int copy_to_lmdb(struct store_dir *s, struct kv_rocksdb *from, const char *path)
{
    /* A large map is free, because it only reserves address space. */
    const uint64_t map_bytes = 2 * disk_free_bytes(s) + COPY_STEP_BYTES;
    const char *why = NULL;

    (void)unlink(path);
    struct kv_lmdb *to = kv_lmdb_open(path, map_bytes, &why);
    if (to == NULL) {
        snprintf(s->error.text, sizeof s->error.text, "%s", why);
        return s->error.code = EIO;
    }
    struct engine_copy copy = make_engine_copy(s, kv_rocksdb_as_kv(from), kv_lmdb_as_kv(to),
                                               kv_lmdb_run_job);
    const int rc = engine_copy_run(&copy);
    kv_lmdb_close(to);
    return set_store_error(s, rc == 0 && copy.n_lost_ranges > 0 ? EILSEQ : rc);
}

bool store_dir_downgrade(const struct store_dir_config *config, struct data_dir_error *why)
{
    char partial[KV_ROCKSDB_PATH_MAX];
    bool allows_downgrade = true;
    struct store_dir s;
    int rc = 0;

    store_dir_init(&s, config, why);
    snprintf(partial, sizeof partial, "%s/data.new", config->dir->store);
    if (!path_exists(s.lmdb_path)) {
        struct kv_rocksdb *e = store_dir_open(config, why);
        if (e == NULL) return false;
        (void)has_identity_record(kv_rocksdb_as_kv(e), &allows_downgrade);
        if (allows_downgrade)
            rc = lost_ranges_exist(kv_rocksdb_as_kv(e)) || path_exists(s.corrupt_path)
                     ? set_store_error(&s, EILSEQ)
                     : copy_to_lmdb(&s, e, partial);
        kv_rocksdb_close(e);
        if (!allows_downgrade)
            return data_dir_error_set(why, 1,
                                      "the cluster has reached feature level 5, which earlier "
                                      "releases cannot run; to go back, restore a backup");
        if (rc == 0 && unlink(s.identity_path) != 0) rc = set_store_error(&s, errno);
        if (rc == 0) rc = sync_data_directories(&s);
        if (rc == 0) rc = rename_durably(&s, partial, s.lmdb_path);
        (void)unlink(partial);
    }
    if (rc == 0) rc = set_store_error(&s, data_dir_set_format(config->dir, DATA_DIR_FORMAT_LMDB));
    if (rc == 0) rc = sync_data_directories(&s);
    if (rc != 0)
        return data_dir_error_set(why, 1, "cannot convert the store in %s: %s; %s",
                                  config->dir->store, s.error.text, file_error_remedy(rc));
    directory_remove(s.db_path);
    (void)unlink(s.reserve_path);
    (void)unlink(s.metadata_path);
    return true;
}

/* ---- repairing ---- */

/* Replaces the store with the verified copy in store/new. An existing store/corrupt from an earlier
 * repair is kept, because it may have the only copy of records that the repair lost. */
static int switch_to_new_database(struct store_dir *s)
{
    char archive_path[KV_ROCKSDB_PATH_MAX + 32];
    int rc = 0;

    snprintf(archive_path, sizeof archive_path, "%s-%lld", s->corrupt_path,
             (long long)clock_wall().ms);
    if (path_exists(s->db_path) && path_exists(s->corrupt_path))
        rc = rename_durably(s, s->corrupt_path, archive_path);
    if (rc == 0 && path_exists(s->db_path)) rc = rename_durably(s, s->db_path, s->corrupt_path);
    return rc == 0 ? rename_durably(s, s->new_path, s->db_path) : rc;
}

/* Replaces the store with one that has only the server's identity. */
static int replace_with_empty_store(struct store_dir *s)
{
    const struct identity_file *f = &s->identity;

    if (f->record_len == 0 || !f->has_peers) return s->error.code = EILSEQ;
    log_linef(s->config->log, LOG_ERROR,
              "corrupt store: %s; setting it aside as %s; this server's replicas need a "
              "repair from other servers, and sennit status shows whether that is automatic; check "
              "the disk",
              s->error.text, s->corrupt_path);
    directory_remove(s->new_path);
    struct kv_rocksdb *to = open_engine(s, s->new_path, ROCKSDB_COPY_TARGET);
    if (to == NULL) return s->error.code;
    struct engine_copy copy = make_engine_copy(s, (struct kv){0}, kv_rocksdb_as_kv(to),
                                               kv_rocksdb_run_job);
    int rc = engine_init_replacement(&copy, (struct bytes){f->record, f->record_len},
                                     f->has_checksums);
    if (rc == 0) rc = kv_rocksdb_finish_copy(to, f->commit);
    kv_rocksdb_close(to);
    return rc == 0 ? switch_to_new_database(s) : set_store_error(s, rc);
}

/* Opens db/ for reading. Returns NULL if it is corrupt as a whole, or for another error. */
static struct kv_rocksdb *open_for_inspection(struct store_dir *s)
{
    struct kv_rocksdb *e = open_engine(s, s->db_path, ROCKSDB_INSPECT);

    if (e == NULL) return NULL;
    /* A store without commits is valid only while it is being created. */
    if (kv_rocksdb_last_commit(e) >= s->identity.commit &&
        (kv_rocksdb_last_commit(e) > 0 || kv_rocksdb_stats(e).records == 0))
        return e;
    kv_rocksdb_close(e);
    s->error = (struct kv_rocksdb_error){EILSEQ, "committed changes are missing"};
    return NULL;
}

/* Copies the readable records of db/, which `e` has open, and closes `e`. If the disk has no space
 * for both stores and for the snapshots that will repair the replicas, the copy deletes the files
 * that it has read. */
static int salvage_readable_records(struct store_dir *s, struct kv_rocksdb *e)
{
    const uint64_t commit = kv_rocksdb_last_commit(e), bytes = database_file_bytes(s->db_path);

    if (path_exists(s->drained_path) && !path_exists(s->new_path)) {
        kv_rocksdb_close(e);
        return set_store_error(s, ENODATA);
    }
    log_linef(s->config->log, LOG_ERROR,
              "corrupt file in %s: copying the readable records (%llu MB); check the disk",
              s->db_path, (unsigned long long)bytes >> 20);
    if (bytes > 4 * (uint64_t)COPY_STEP_BYTES && disk_free_bytes(s) < 2 * bytes + bytes / 4) {
        kv_rocksdb_close(e);
        if (mkdir(s->new_path, 0700) != 0 && errno != EEXIST) return set_store_error(s, errno);
        if (mknod(s->drained_path, S_IFREG | 0600, 0) != 0 && errno != EEXIST)
            return set_store_error(s, errno);
        e = s->source = open_engine(s, s->db_path, ROCKSDB_DRAIN);
        if (e == NULL) return s->error.code;
    }
    /* ROCKSDB_DRAIN skips a log that it cannot read, even for a temporary reason. */
    const int rc = kv_rocksdb_last_commit(e) == commit
                       ? copy_to_new_database(s, kv_rocksdb_as_kv(e), e)
                       : set_store_error(s, EIO);
    s->source = NULL;
    kv_rocksdb_close(e);
    if (rc == EILSEQ || rc == EBADMSG) directory_remove(s->new_path);
    return rc == 0 ? switch_to_new_database(s) : rc;
}

/* Returns whether a file with control records is corrupt. The server reads those at its start,
 * and cannot handle a failure then. */
static bool has_corrupt_control_file(struct kv kv)
{
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    struct bytes key, value;

    for (uint8_t kind = 'A'; kind <= (uint8_t)'Z'; kind++)
        for (bool more = kv_is_control_key((struct bytes){&kind, 1}) &&
                         kv.ops->seek_in(reader, (struct bytes){&kind, 1}, 1, &key, &value);
             more; more = kv.ops->next(reader, &key, &value))
            kv.ops->release(reader, NULL, 0);
    kv.ops->reader_close(kv.engine, reader);
    return kv.ops->status(kv.engine).has_corrupt_file;
}

/* Makes the intact data blocks of db/ readable, even in files whose index is corrupt. */
static int rebuild_table_files(struct store_dir *s, struct kv_rocksdb_rebuild *result)
{
    struct kv_rocksdb *e = open_engine(s, s->db_path, ROCKSDB_INSPECT);

    if (e == NULL) return s->error.code;
    const int rc = kv_rocksdb_rebuild_files(e, result);
    kv_rocksdb_close(e);
    if (rc == 0 && result->n_rebuilt > 0)
        log_linef(s->config->log, LOG_WARNING, "rebuilt the index of %u of the files in %s",
                  result->n_rebuilt, s->db_path);
    return set_store_error(s, rc);
}

static int salvage_or_replace(struct store_dir *s)
{
    struct kv_rocksdb_rebuild rebuild = {0};
    struct kv_rocksdb *e = rebuild_table_files(s, &rebuild) == 0 ? open_for_inspection(s) : NULL;

    if (e == NULL && s->error.code != EILSEQ) return s->error.code;
    if (e != NULL) {
        const int rc = salvage_readable_records(s, e);
        if (rc != ENODATA) return rc;
        s->error = (struct kv_rocksdb_error){EILSEQ, "its internal records are unreadable"};
    }
    if (rebuild.lost_file[0] != 0)
        snprintf(s->error.text, sizeof s->error.text, "the file db/%s is missing or destroyed",
                 rebuild.lost_file);
    return replace_with_empty_store(s);
}

/* Repairs db/ if it is known or found to be corrupt. The store is first opened only for reading,
 * because RocksDB would delete the files that a truncated manifest does not name. */
static int repair_if_corrupt(struct store_dir *s, bool is_corrupt)
{
    struct kv_rocksdb *e = open_for_inspection(s);

    if (e == NULL) return s->error.code == EILSEQ ? salvage_or_replace(s) : s->error.code;
    is_corrupt = is_corrupt || path_exists(s->new_path) || path_exists(s->drained_path) ||
                 (s->identity.has_corrupt_file &&
                  kv_rocksdb_last_commit(e) / KV_ROCKSDB_COPY_COMMITS ==
                      s->identity.commit / KV_ROCKSDB_COPY_COMMITS) ||
                 has_corrupt_control_file(kv_rocksdb_as_kv(e));
    kv_rocksdb_close(e);
    return is_corrupt ? salvage_or_replace(s) : 0;
}

/* ---- opening ---- */

static bool must_wait_for_space(const struct store_dir *s)
{
    return s->config->waits_for_space && (s->error.code == ENOSPC || s->error.code == EDQUOT);
}

/* Opens db/ only for reading, which needs no space. The server then serves reads, and keeps deletes
 * in its write-ahead log. */
static struct kv_rocksdb *open_without_space(struct store_dir *s)
{
    const struct kv_rocksdb_error error = s->error;

    s->awaits_space = true;
    struct kv_rocksdb *e = open_for_inspection(s);
    s->awaits_space = false;
    s->error = error;
    return e;
}

static struct kv_rocksdb *try_open_store(struct store_dir *s)
{
    if (access(s->lmdb_path, F_OK) != 0 && errno != ENOENT && set_store_error(s, errno) != 0)
        return NULL;
    if (path_exists(s->lmdb_path) && convert_from_lmdb(s) != 0) return NULL;
    if (set_store_error(s, data_dir_set_format(s->config->dir, DATA_DIR_FORMAT)) != 0) return NULL;
    /* A crash has interrupted switch_to_new_database(). */
    if (!path_exists(s->db_path) && path_exists(s->new_path) && path_exists(s->corrupt_path) &&
        rename_durably(s, s->new_path, s->db_path) != 0)
        return NULL;
    if (s->identity.record_len == 0 && database_file_bytes(s->db_path) == 0)
        return open_engine(s, s->db_path, ROCKSDB_CREATE);
    if (repair_if_corrupt(s, false) != 0) return NULL;
    struct kv_rocksdb *e = open_engine(s, s->db_path, ROCKSDB_SERVE);
    /* The read-only check above skips a corrupt part of RocksDB's log, but a normal open stops at
     * that part and loses the later commits. So check the last commit again. */
    if (e != NULL && kv_rocksdb_last_commit(e) < s->identity.commit) {
        kv_rocksdb_close(e);
        s->error = (struct kv_rocksdb_error){EILSEQ, "committed changes are missing"};
        return replace_with_empty_store(s) == 0 ? open_engine(s, s->db_path, ROCKSDB_SERVE) : NULL;
    }
    if (e == NULL && must_wait_for_space(s)) return open_without_space(s);
    if (e != NULL || s->error.code != EILSEQ || repair_if_corrupt(s, true) != 0) return e;
    return open_engine(s, s->db_path, ROCKSDB_SERVE);
}

static void wait_for_disk_space(const struct store_dir *s)
{
    const uint64_t wanted_bytes = disk_free_bytes(s) + MORE_SPACE_BYTES;

    log_linef(s->config->log, LOG_ERROR,
              "cannot open the store in %s yet: %s; %s. No data is lost, and the server "
              "continues when there is space",
              s->config->dir->store, s->error.text, file_error_remedy(s->error.code));
    for (uint32_t i = 0; i < RETRY_AFTER_S && disk_free_bytes(s) < wanted_bytes; i++)
        sleep(1);
}

struct kv_rocksdb *store_dir_open(const struct store_dir_config *config, struct data_dir_error *why)
{
    struct kv_rocksdb *e;
    struct store_dir s;

    store_dir_init(&s, config, why);
    if (access(s.lmdb_path, F_OK) == 0 && s.identity.record_len > 0) {
        (void)data_dir_error_set(
            why, 1,
            "%s was not there when this server last ran; remove it, or restore "
            "the whole data directory",
            s.lmdb_path);
        return NULL;
    }
    while ((e = try_open_store(&s)) == NULL && must_wait_for_space(&s))
        wait_for_disk_space(&s);
    if (e == NULL) {
        const bool is_only_store = s.error.code == EILSEQ && s.identity.record_len > 0 &&
                                   !s.identity.has_peers;
        (void)data_dir_error_set(
            why, 1, "the store cannot be read in %s: %s; %s", config->dir->store, s.error.text,
            is_only_store ? "no other server has this data, so keep the directory, and "
                            "restore a backup into a new one; see docs/operations/runbook.md"
                          : file_error_remedy(s.error.code));
        return NULL;
    }
    if (data_dir_sync(config->dir, why)) return e;
    kv_rocksdb_close(e);
    return NULL;
}
