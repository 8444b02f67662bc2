/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the LMDB engine for conversions. See kv_lmdb.h. */
#include "host/engine/kv_lmdb.h"

#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/check.h"
#include "host/engine/lmdb_cursor.h"
#include "host/os/allocation.h"
#include "store/disk/checksum.h"
#include "store/disk/record.h"

struct kv_lmdb {
    MDB_env *env;
    MDB_dbi dbi;
    bool has_checksums;
};

struct kv_reader {
    MDB_txn *txn;
    struct lmdb_cursor cursor;
    struct engine_key prefix;
};

struct kv_txn {
    MDB_txn *txn;
    const struct kv_lmdb *engine;
};

static bool write_stderr(const char *text)
{
    return write(STDERR_FILENO, text, strlen(text)) >= 0;
}

/* Prints the error and exits immediately. Safe to call from a signal handler. */
[[noreturn]] static void exit_on_unreadable_store(const char *why)
{
    (void)(write_stderr("fatal: the store cannot be read: ") && write_stderr(why) &&
           write_stderr("\nfix the disk, or start with an empty data directory to resync from "
                        "other "
                        "replicas\n"));
    _exit(1);
}

static void on_bus_error(int number)
{
    (void)number;
    exit_on_unreadable_store("a page of data.mdb is missing or unreadable (SIGBUS)");
}

bool lmdb_check_found(int rc)
{
    if (rc != 0 && rc != MDB_NOTFOUND) exit_on_unreadable_store(mdb_strerror(rc));
    return rc == 0;
}

/* ---- reading ---- */

static struct kv_reader *reader_open(void *engine)
{
    const struct kv_lmdb *l = engine;
    struct kv_reader *r = calloc_or_exit(1, sizeof *r);

    check(lmdb_check_found(mdb_txn_begin(l->env, NULL, MDB_RDONLY, &r->txn)) &&
          lmdb_check_found(mdb_cursor_open(r->txn, l->dbi, &r->cursor.cursor)));
    return r;
}

/* Does nothing, because the data does not change while it is being copied. */
static void reader_renew(void *engine, struct kv_reader *r)
{
    (void)engine;
    (void)r;
}

static void reader_close(void *engine, struct kv_reader *r)
{
    (void)engine;
    mdb_cursor_close(r->cursor.cursor);
    mdb_txn_abort(r->txn);
    free(r);
}

/* The records are in LMDB's memory map, so the reader holds no copies. */
static void reader_release(struct kv_reader *r, const void *const *keep, uint32_t n)
{
    (void)r;
    (void)keep;
    (void)n;
}

static bool return_current_record(const struct kv_reader *r, struct bytes *key, struct bytes *value)
{
    *key = r->cursor.key;
    *value = r->cursor.value;
    return key->len >= r->prefix.len && memcmp(key->at, r->prefix.at, r->prefix.len) == 0;
}

static bool reader_seek_in(struct kv_reader *r, struct bytes from, uint32_t prefix_len,
                           struct bytes *key, struct bytes *value)
{
    engine_key_set(&r->prefix, (struct bytes){from.at, prefix_len});
    return lmdb_cursor_seek(&r->cursor, from) && return_current_record(r, key, value);
}

static bool reader_get(struct kv_reader *r, struct bytes key, struct bytes *value)
{
    struct bytes found;

    return reader_seek_in(r, key, 0, &found, value) && bytes_equal(found, key);
}

static bool reader_next(struct kv_reader *r, struct bytes *key, struct bytes *value)
{
    return lmdb_cursor_next(&r->cursor) && return_current_record(r, key, value);
}

static enum kv_check_result reader_last_check(const struct kv_reader *r)
{
    return r->cursor.check;
}

/* ---- writing ---- */

/* LMDB reports EIO for a write that a full disk has cut short. */
static int lmdb_error_to_errno(int rc)
{
    return rc == EIO || rc == MDB_MAP_FULL ? ENOSPC : rc >= 0 ? rc : EILSEQ;
}

static int txn_put(struct kv_txn *txn, struct bytes key, struct bytes value)
{
    MDB_val k = lmdb_val(key), v = lmdb_val(value);

    if (!txn->engine->has_checksums)
        return lmdb_error_to_errno(mdb_put(txn->txn, txn->engine->dbi, &k, &v, 0));
    v.mv_size = checksum_stored_bytes(key, value.len);
    const int rc = mdb_put(txn->txn, txn->engine->dbi, &k, &v, MDB_RESERVE);
    if (rc == 0) checksum_encode(key, value, v.mv_data);
    return lmdb_error_to_errno(rc);
}

static int txn_remove(struct kv_txn *txn, struct bytes key)
{
    MDB_val k = lmdb_val(key);

    return lmdb_error_to_errno(mdb_del(txn->txn, txn->engine->dbi, &k, NULL));
}

static bool txn_get(struct kv_txn *txn, struct bytes key, struct bytes *value)
{
    MDB_val k = lmdb_val(key), v;

    if (!lmdb_check_found(mdb_get(txn->txn, txn->engine->dbi, &k, &v))) return false;
    (void)checksum_decode(key, (struct bytes){v.mv_data, v.mv_size}, value);
    return true;
}

static void enable_checksums(void *engine)
{
    ((struct kv_lmdb *)engine)->has_checksums = true;
}

int kv_lmdb_run_job(void *engine, struct kv_job *job)
{
    struct kv_txn txn = {.engine = engine};
    int rc = lmdb_error_to_errno(mdb_txn_begin(txn.engine->env, NULL, 0, &txn.txn));

    if (rc != 0) return rc;
    rc = job->run(job, &txn);
    if (rc == 0) return lmdb_error_to_errno(mdb_txn_commit(txn.txn));
    mdb_txn_abort(txn.txn);
    return rc;
}

/* ---- opening ---- */

struct kv_lmdb *kv_lmdb_open(const char *path, uint64_t create_bytes, const char **why)
{
    struct kv_lmdb *l = calloc_or_exit(1, sizeof *l);
    MDB_txn *txn;

    check(sigaction(SIGBUS, &(struct sigaction){.sa_handler = on_bus_error}, NULL) == 0);
    int rc = mdb_env_create(&l->env);
    /* LMDB enlarges a map that is smaller than the file's data. */
    if (rc == 0) rc = mdb_env_set_mapsize(l->env, create_bytes + (1 << 20));
    if (rc == 0)
        rc = mdb_env_open(l->env, path,
                          MDB_NOSUBDIR | MDB_NOLOCK | (create_bytes == 0 ? MDB_RDONLY : 0), 0600);
    if (rc == 0) rc = mdb_txn_begin(l->env, NULL, MDB_RDONLY, &txn);
    if (rc == 0) {
        rc = mdb_dbi_open(txn, NULL, 0, &l->dbi);
        mdb_txn_abort(txn);
    }
    if (rc == 0) return l;
    *why = mdb_strerror(rc);
    kv_lmdb_close(l);
    return NULL;
}

void kv_lmdb_close(struct kv_lmdb *l)
{
    mdb_env_close(l->env);
    free(l);
    signal(SIGBUS, SIG_DFL);
}

struct kv kv_lmdb_as_kv(struct kv_lmdb *l)
{
    static const struct kv_ops ops = {
        .reader_open = reader_open,
        .reader_renew = reader_renew,
        .reader_close = reader_close,
        .release = reader_release,
        .get = reader_get,
        .seek_in = reader_seek_in,
        .next = reader_next,
        .last_check = reader_last_check,
        .put = txn_put,
        .put_borrowed = txn_put,
        .remove = txn_remove,
        .txn_get = txn_get,
        .enable_checksums = enable_checksums,
    };
    return (struct kv){&ops, l};
}
