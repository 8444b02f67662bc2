/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the storage engine with LMDB, and translates LMDB's errors. See
 * kv_lmdb.h. */
#include "host/disk/kv_lmdb.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <lmdb.h>
#include <malloc.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "base/check.h"
#include "base/file_error.h"
#include "host/disk/lmdb_cursor.h"
#include "host/disk/lmdb_file.h"
#include "host/disk/lmdb_lock.h"
#include "host/os/allocation.h"
#include "store/disk/checksum.h"

#define MAP_USUAL_BYTES (UINT64_C(256) << 30)
#define MAP_LEAST_BYTES (UINT64_C(1) << 30)
enum { PROBE_BYTES = 2 << 20, UNEXPLAINED_MAX = 3 };

struct kv_reader {
    struct kv_lmdb *l;
    /* Next reader in kv_lmdb.pool, the list of closed readers that are kept for reuse. */
    struct kv_reader *next;
    MDB_txn *txn;
    /* A lookup has its own cursor, so that it does not move the cursor of an iteration. */
    struct lmdb_cursor walk, lookup;
};

/* A write transaction, which exists only during kv_lmdb_run(). */
struct kv_txn {
    MDB_txn *txn;
    const struct kv_lmdb *l;
    struct lmdb_cursor at;
    /* The key that the last read has searched for or returned, unless a write has followed.
     * A write of that key needs no further search for corrupt keys. */
    uint8_t known[KV_KEY_MAX];
    size_t known_len;
    bool known_exists; /* The cursor is on the record of that key. */
    int error;         /* The error of a repair during a read, as an errno. */
    uint64_t changes;
};

struct kv_lmdb {
    MDB_env *env;
    MDB_dbi dbi;
    uint64_t map_bytes;
    char probe[KV_LMDB_DIR_MAX + 16];
    /* A second descriptor of data.mdb, which LMDB does not use. cause_of_eio() detects
     * write-back errors through this descriptor. */
    int witness;
    /* Number of EIO errors without a known cause since the last commit. */
    uint32_t unexplained;
    /* Closed readers, kept for reuse. Their LMDB transactions are reset, so they do not
     * keep old pages from being reused, but they keep their slots in LMDB's reader
     * table. */
    struct kv_reader *pool;
    uint32_t readers_open;
    /* Largest number of changes in one transaction since the last kv_lmdb_rest(). */
    uint64_t changes_most;
    bool has_checksums; /* Only the thread that runs the jobs reads this field. */
};

static MDB_val val_of(struct bytes b)
{
    return (MDB_val){.mv_size = b.len, .mv_data = (void *)(uintptr_t)b.at};
}

static bool say(const char *text)
{
    return write(STDERR_FILENO, text, strlen(text)) >= 0;
}

/* Prints the error and exits immediately. Safe to call from any thread and from a signal
 * handler. */
static _Noreturn void fatal(const char *why, const char *remedy)
{
    (void)(say("fatal: the store cannot be read: ") && say(why) && say("\n") &&
           say(remedy) && say("\n"));
    _exit(1);
}

static _Noreturn void unreadable(const char *why)
{
    fatal(why, "fix the disk, or start with an empty data directory to resync from other "
               "replicas");
}

/* Handles SIGBUS, which means that a mapped page is unreadable or missing from the file.
 * The page must belong to data.mdb, because the process maps no other data file. */
static void on_bus_error(int number)
{
    (void)number;
    unreadable("a page of data.mdb is missing or unreadable (SIGBUS)");
}

/* An error means that LMDB's own structure is corrupt or that the disk has failed. The
 * server must not continue on such data. */
bool lmdb_found(int rc)
{
    if (rc == MDB_NOTFOUND) return false;
    if (rc == ENOMEM) fatal(file_error_text(rc), file_error_remedy(rc));
    if (rc != 0) unreadable(mdb_strerror(rc));
    return true;
}

static int errno_of(int rc)
{
    if (rc == 0) return 0;
    if (rc == MDB_MAP_FULL) return EOVERFLOW;
    if (rc == MDB_PAGE_FULL) return EMSGSIZE;
    return rc > 0 ? rc : EILSEQ;
}

/* ---- reading ---- */

static void *reader_fail(struct kv_reader *r)
{
    if (r->walk.cursor != NULL) mdb_cursor_close(r->walk.cursor);
    if (r->txn != NULL) mdb_txn_abort(r->txn);
    free(r);
    return NULL;
}

static struct kv_reader *reader_new(struct kv_lmdb *l)
{
    struct kv_reader *r = calloc(1, sizeof *r);
    if (r == NULL) return NULL;

    r->l = l;
    if (mdb_txn_begin(l->env, NULL, MDB_RDONLY, &r->txn) != 0) return reader_fail(r);
    if (mdb_cursor_open(r->txn, l->dbi, &r->walk.cursor) != 0 ||
        mdb_cursor_open(r->txn, l->dbi, &r->lookup.cursor) != 0)
        return reader_fail(r);
    return r;
}

static void refresh(struct kv_reader *r)
{
    const int rc = mdb_txn_renew(r->txn);

    /* LMDB returns MDB_PANIC after the job thread has failed to write LMDB's root page.
     * The event loop can get here before it has received that job's error. */
    if (rc == MDB_PANIC)
        fatal(file_error_text(ENOTRECOVERABLE), file_error_remedy(ENOTRECOVERABLE));
    if (rc != 0) unreadable(mdb_strerror(rc));
    check(mdb_cursor_renew(r->txn, r->walk.cursor) == 0);
    check(mdb_cursor_renew(r->txn, r->lookup.cursor) == 0);
}

static struct kv_reader *reader_open(void *engine)
{
    struct kv_lmdb *l = engine;
    struct kv_reader *r = l->pool;

    if (r != NULL) {
        l->pool = r->next;
        refresh(r);
    } else {
        r = reader_new(l);
    }
    if (r != NULL) l->readers_open++;
    return r;
}

static void reader_renew(void *engine, struct kv_reader *r)
{
    (void)engine;
    mdb_txn_reset(r->txn);
    refresh(r);
}

static void reader_close(void *engine, struct kv_reader *r)
{
    struct kv_lmdb *l = engine;

    mdb_txn_reset(r->txn);
    r->next = l->pool;
    l->pool = r;
    l->readers_open--;
}

static bool reader_get(struct kv_reader *r, struct bytes key, struct bytes *value)
{
    if (!lmdb_cursor_get(&r->lookup, key)) return false;
    *value = r->lookup.value;
    return true;
}

static bool give(const struct lmdb_cursor *c, struct bytes *key, struct bytes *value)
{
    *key = c->key;
    *value = c->value;
    return true;
}

static bool reader_seek(struct kv_reader *r, struct bytes from, struct bytes *key,
                        struct bytes *value)
{
    return lmdb_cursor_seek(&r->walk, from) && give(&r->walk, key, value);
}

static bool reader_next(struct kv_reader *r, struct bytes *key, struct bytes *value)
{
    return lmdb_cursor_next(&r->walk) && give(&r->walk, key, value);
}

static enum kv_check reader_last_check(const struct kv_reader *r)
{
    return r->walk.check;
}

static uint64_t reader_count(struct kv_reader *r)
{
    MDB_stat stat;

    return mdb_stat(r->txn, r->l->dbi, &stat) == 0 ? stat.ms_entries : 0;
}

/* ---- writing ---- */

static bool txn_find(struct kv_txn *txn, struct bytes from, bool exact)
{
    bool any = false;

    if (txn->error == 0)
        txn->error = errno_of(lmdb_cursor_seek_to_write(&txn->at, from, exact, &any));
    txn->known_exists = any && txn->error == 0;
    const struct bytes known = txn->known_exists ? txn->at.key : from;
    txn->known_len = known.len < KV_KEY_MAX ? known.len : KV_KEY_MAX;
    memcpy(txn->known, known.at, txn->known_len);
    return txn->known_exists;
}

/* Moves the cursor to `key` for a write, and returns true if the key exists. */
static bool txn_prepare(struct kv_txn *txn, struct bytes key)
{
    if (!bytes_equal(key, (struct bytes){txn->known, txn->known_len}))
        (void)txn_find(txn, key, true);
    txn->known_len = 0;
    txn->changes++;
    return txn->known_exists;
}

static int txn_put(struct kv_txn *txn, struct bytes key, struct bytes value)
{
    MDB_val k = val_of(key), v = val_of(value);
    const unsigned flags = txn_prepare(txn, key) ? MDB_CURRENT : 0;

    if (txn->error != 0) return txn->error;
    if (!txn->l->has_checksums)
        return errno_of(mdb_cursor_put(txn->at.cursor, &k, &v, flags));
    v.mv_size = checksum_stored_bytes(key, value.len);
    const int rc = mdb_cursor_put(txn->at.cursor, &k, &v, flags | MDB_RESERVE);
    if (rc == 0) checksum_encode(key, value, v.mv_data);
    return errno_of(rc);
}

static int txn_remove(struct kv_txn *txn, struct bytes key)
{
    return txn_prepare(txn, key) ? errno_of(mdb_cursor_del(txn->at.cursor, 0))
                                 : txn->error;
}

static bool txn_get(struct kv_txn *txn, struct bytes key, struct bytes *value)
{
    if (!txn_find(txn, key, true)) return false;
    *value = txn->at.value;
    return true;
}

static bool txn_seek(struct kv_txn *txn, struct bytes from, struct bytes *key,
                     struct bytes *value)
{
    return txn_find(txn, from, false) && give(&txn->at, key, value);
}

static void enable_checksums(void *engine)
{
    ((struct kv_lmdb *)engine)->has_checksums = true;
}

/* Tests for free disk space by writing a temporary file next to the store. Returns 0 or
 * an errno. */
static int probe(const struct kv_lmdb *l)
{
    /* The array is not const, because a const array would add 2 MB of zeros to the
     * executable file. */
    static uint8_t zeros[PROBE_BYTES];
    struct rlimit most;
    struct stat st;

    if (getrlimit(RLIMIT_FSIZE, &most) == 0 && fstat(l->witness, &st) == 0 &&
        most.rlim_cur != RLIM_INFINITY &&
        (uint64_t)st.st_size + PROBE_BYTES > most.rlim_cur)
        return EFBIG;
    const int fd = open(l->probe, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) return errno;
    const ssize_t n = write(fd, zeros, sizeof zeros);
    int error = n < 0 ? errno : 0;
    if (n >= 0 && n < (ssize_t)sizeof zeros) error = ENOSPC;
    /* A short write() sets no errno. Write one more byte, so that the kernel reports the
     * actual error. */
    if (write(fd, zeros, 1) < 0) error = errno;
    if (error == 0 && fdatasync(fd) != 0) error = errno;
    close(fd);
    unlink(l->probe);
    return error;
}

/* Determines the real cause of an EIO from LMDB, as an errno.
 *
 * LMDB reports EIO both for a disk failure and for a write that a full disk cut short.
 * The failed transaction is discarded, and the next one rewrites all its pages. The store
 * is therefore broken only if the disk lost data that it had accepted. Linux reports such
 * a write-back error once to every descriptor that was open at the time, so `witness`
 * sees the error too (errseq_t, since Linux 4.13, on ext4, xfs, btrfs and NFS).
 *
 * If neither `witness` nor probe() finds an error, the disk may have been full until some
 * WAL segments were deleted. That is assumed unless it happens UNEXPLAINED_MAX times in a
 * row. */
static int cause_of_eio(struct kv_lmdb *l)
{
    if (fdatasync(l->witness) != 0) return errno;
    const int error = probe(l);
    if (error != 0) return error;
    return ++l->unexplained < UNEXPLAINED_MAX ? ENOSPC : EIO;
}

/* Returns whether LMDB refuses all new transactions, as it does after it failed to write
 * its root page. */
static bool has_given_up(const struct kv_lmdb *l)
{
    MDB_txn *txn;
    const int rc = mdb_txn_begin(l->env, NULL, 0, &txn);

    if (rc == 0) mdb_txn_abort(txn);
    return rc == MDB_PANIC;
}

static int run(struct kv_lmdb *l, struct kv_job *job)
{
    struct kv_txn txn = {.l = l};
    int rc = errno_of(mdb_txn_begin(l->env, NULL, 0, &txn.txn));
    if (rc != 0) return rc;
    rc = errno_of(mdb_cursor_open(txn.txn, l->dbi, &txn.at.cursor));
    if (rc == 0) rc = job->run(job, &txn);
    if (rc == 0) rc = txn.error;
    if (txn.at.cursor != NULL) mdb_cursor_close(txn.at.cursor);
    if (txn.changes > l->changes_most) l->changes_most = txn.changes;
    if (rc != 0) {
        mdb_txn_abort(txn.txn);
        return rc;
    }
    return errno_of(mdb_txn_commit(txn.txn));
}

int kv_lmdb_run(struct kv_lmdb *l, struct kv_job *job)
{
    if (!job->writes) return job->run(job, NULL);

    int rc = run(l, job);
    if (rc == 0) l->unexplained = 0;
    if (rc == EIO) rc = cause_of_eio(l);
    return file_error_is_transient(rc) && has_given_up(l) ? ENOTRECOVERABLE : rc;
}

/* ---- releasing memory ----
 *
 * LMDB allocates a copy of each page that a transaction changes, and keeps up to 512 MB
 * of these copies forever for reuse. LMDB frees a copy only when a nested transaction
 * replaces that page. kv_lmdb_rest() therefore overwrites page-sized values in many
 * nested transactions, and then aborts the outer transaction. Nothing is written to
 * disk. */

enum { REST_PAGES = 256, DIRTY_PAGES_MAX = 1 << 17 };

static int touch_pages(const struct kv_lmdb *l, MDB_txn *txn, size_t page_bytes)
{
    int rc = 0;

    for (uint32_t i = 0; rc == 0 && i < REST_PAGES; i++) {
        uint8_t name[] = {0xff, (uint8_t)i};
        MDB_val k = {sizeof name, name}, v = {page_bytes / 4 * 3, NULL};
        rc = mdb_put(txn, l->dbi, &k, &v, MDB_RESERVE);
    }
    return rc;
}

static int replace_pages(const struct kv_lmdb *l, MDB_txn *outer, size_t page_bytes)
{
    MDB_txn *txn;
    int rc = mdb_txn_begin(l->env, outer, 0, &txn);

    if (rc != 0) return rc;
    rc = touch_pages(l, txn, page_bytes);
    if (rc == 0) return mdb_txn_commit(txn);
    mdb_txn_abort(txn);
    return rc;
}

void kv_lmdb_rest(struct kv_lmdb *l)
{
    const uint64_t changes = l->changes_most;
    MDB_txn *txn;
    MDB_stat stat;

    if (changes < 4 * REST_PAGES || mdb_env_stat(l->env, &stat) != 0) return;
    if (mdb_txn_begin(l->env, NULL, 0, &txn) != 0) return;
    l->changes_most = 0;
    const uint64_t most = changes + stat.ms_branch_pages;
    int rc = touch_pages(l, txn, stat.ms_psize);
    for (uint64_t n = 0; rc == 0 && n < most && n < DIRTY_PAGES_MAX; n += REST_PAGES)
        rc = replace_pages(l, txn, stat.ms_psize);
    mdb_txn_abort(txn);
    (void)malloc_trim(0);
}

/* ---- opening ---- */

static const char *advice(int rc)
{
    switch (rc) {
    case MDB_VERSION_MISMATCH: return "data.mdb was written by another version of LMDB";
    case MDB_INVALID: return "data.mdb is not an LMDB file, or is corrupt";
    case MDB_CORRUPTED:
    case MDB_PAGE_NOTFOUND:
        return "data.mdb is corrupt; start with an empty data directory to resync from "
               "other replicas, or load a backup with sennit restore";
    case MDB_READERS_FULL: return "too many readers";
    case ENOENT: return "the directory does not exist";
    case EACCES:
    case EPERM: return "permission denied; this user must be able to read and write it";
    case EROFS: return "the file system is read-only";
    case EAGAIN: return "another process has the store open";
    case ENOSPC: return "the disk is full";
    case ENOMEM: return "out of memory or address space; raise the limit (ulimit -v)";
    case EMFILE: return "too many open files; raise the limit (ulimit -n)";
    case EFBIG:
        return "a file is too large for this process; raise the limit (ulimit -f)";
    default: return mdb_strerror(rc);
    }
}

static void *fail(struct kv_lmdb *l, const char *dir, int rc, struct kv_lmdb_error *error)
{
    snprintf(error->text, sizeof error->text, "cannot open the store in %s: %s", dir,
             advice(rc));
    if (l->env != NULL) mdb_env_close(l->env);
    if (l->witness >= 0) close(l->witness);
    free(l);
    return NULL;
}

static int open_env(struct kv_lmdb *l, const struct kv_lmdb_config *config,
                    const char *dir)
{
    int rc = mdb_env_create(&l->env);

    if (rc == 0) rc = mdb_env_set_mapsize(l->env, l->map_bytes);
    if (rc == 0) rc = mdb_env_set_maxreaders(l->env, config->readers);
    if (rc == 0) rc = mdb_env_open(l->env, dir, MDB_NOTLS | MDB_NORDAHEAD, 0600);
    return rc;
}

/* Returns the size of the memory map. Address space is free, so the map is large enough
 * that the disk fills first, even if the disk is later doubled. */
static uint64_t map_bytes(const struct kv_lmdb_config *config)
{
    struct statvfs disk;

    if (config->map_bytes != 0) return config->map_bytes;
    if (statvfs(config->dir, &disk) != 0) return MAP_USUAL_BYTES;
    const uint64_t twice = (uint64_t)disk.f_blocks * disk.f_frsize / MAP_LEAST_BYTES * 2 *
                           MAP_LEAST_BYTES;
    return twice > MAP_USUAL_BYTES ? twice : MAP_USUAL_BYTES;
}

/* Opens the environment, and halves the map size while the address space is too small
 * (ulimit -v). */
static int open_env_with_map(struct kv_lmdb *l, const struct kv_lmdb_config *config,
                             const char *dir)
{
    l->map_bytes = map_bytes(config);

    int rc = open_env(l, config, dir);
    while (rc == ENOMEM && config->map_bytes == 0 && l->map_bytes > MAP_LEAST_BYTES) {
        mdb_env_close(l->env);
        l->env = NULL;
        l->map_bytes /= 2;
        rc = open_env(l, config, dir);
    }
    return rc;
}

static int open_env_with_readers(struct kv_lmdb *l, const struct kv_lmdb_config *config)
{
    struct lmdb_lock lock;

    int rc = lmdb_lock_prepare(&lock, config->dir, config->readers);
    if (rc != 0) return rc;
    rc = open_env_with_map(l, config, lock.dir);
    lmdb_lock_finish(&lock);
    return rc;
}

/* Compares keys as LMDB does by default, but faster. Most keys differ in their first 16
 * bytes, which hold the kind, the generation and the place (store/store.h). */
static int compare_keys(const MDB_val *a, const MDB_val *b)
{
    enum { WORD = sizeof(uint64_t) };
    const uint8_t *x = a->mv_data, *y = b->mv_data;

    if (a->mv_size >= 2 * WORD && b->mv_size >= 2 * WORD) {
        if (load_u64be(x) != load_u64be(y)) return load_u64be(x) < load_u64be(y) ? -1 : 1;
        if (load_u64be(x + WORD) != load_u64be(y + WORD))
            return load_u64be(x + WORD) < load_u64be(y + WORD) ? -1 : 1;
    }
    return bytes_compare((struct bytes){x, a->mv_size}, (struct bytes){y, b->mv_size});
}

static int open_db(struct kv_lmdb *l)
{
    MDB_txn *txn;

    int rc = mdb_txn_begin(l->env, NULL, 0, &txn);
    if (rc != 0) return rc;
    rc = mdb_dbi_open(txn, NULL, 0, &l->dbi);
    if (rc == 0) rc = mdb_set_compare(txn, l->dbi, compare_keys);
    if (rc != 0) {
        mdb_txn_abort(txn);
        return rc;
    }
    return mdb_txn_commit(txn);
}

static int open_witness(struct kv_lmdb *l, const char *dir)
{
    char path[sizeof l->probe];

    snprintf(l->probe, sizeof l->probe, "%s/probe", dir);
    snprintf(path, sizeof path, "%s/data.mdb", dir);
    l->witness = open(path, O_RDWR | O_CLOEXEC);
    return l->witness < 0 ? errno : 0;
}

struct kv_lmdb *kv_lmdb_open(const struct kv_lmdb_config *config,
                             struct kv_lmdb_error *error)
{
    struct kv_lmdb *l = calloc(1, sizeof *l);
    exit_unless_allocated(l);

    const struct sigaction act = {.sa_handler = on_bus_error};
    check(sigaction(SIGBUS, &act, NULL) == 0);
    /* Exceeding the file size limit must return EFBIG instead of killing the process. */
    signal(SIGXFSZ, SIG_IGN);
    l->witness = -1;
    int rc = lmdb_file_prepare(config->dir, config->log);
    if (rc == 0) rc = open_env_with_readers(l, config);
    if (rc != 0) return fail(l, config->dir, rc, error);
    check(mdb_env_get_maxkeysize(l->env) >= KV_KEY_MAX);
    /* Clear the entries that a killed process left in LMDB's reader table. LMDB would
     * otherwise never reuse the pages that those readers could see. */
    int dead;
    rc = mdb_reader_check(l->env, &dead);
    if (rc == 0) rc = open_db(l);
    if (rc == 0) rc = open_witness(l, config->dir);
    if (rc != 0) return fail(l, config->dir, rc, error);
    return l;
}

void kv_lmdb_close(struct kv_lmdb *l)
{
    check(l->readers_open == 0);

    while (l->pool != NULL) {
        struct kv_reader *r = l->pool;
        l->pool = r->next;
        mdb_cursor_close(r->walk.cursor);
        mdb_cursor_close(r->lookup.cursor);
        mdb_txn_abort(r->txn);
        free(r);
    }
    mdb_env_close(l->env);
    close(l->witness);
    free(l);
}

struct kv kv_lmdb_kv(struct kv_lmdb *l)
{
    static const struct kv_ops ops = {
        .reader_open = reader_open,
        .reader_renew = reader_renew,
        .reader_close = reader_close,
        .get = reader_get,
        .seek = reader_seek,
        .next = reader_next,
        .last_check = reader_last_check,
        .count = reader_count,
        .put = txn_put,
        .remove = txn_remove,
        .txn_get = txn_get,
        .txn_seek = txn_seek,
        .enable_checksums = enable_checksums,
    };
    return (struct kv){&ops, l};
}

struct kv_lmdb_stats kv_lmdb_stats(struct kv_lmdb *l)
{
    MDB_envinfo info;
    MDB_stat stat;

    check(mdb_env_info(l->env, &info) == 0);
    check(mdb_env_stat(l->env, &stat) == 0);
    return (struct kv_lmdb_stats){
        .map_bytes = info.me_mapsize,
        .used_bytes = ((uint64_t)info.me_last_pgno + 1) * stat.ms_psize,
        .data_bytes = (stat.ms_branch_pages + stat.ms_leaf_pages +
                       stat.ms_overflow_pages) *
                      stat.ms_psize,
        .entries = stat.ms_entries,
        .readers_open = l->readers_open,
    };
}
