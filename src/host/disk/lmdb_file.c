/* SPDX-License-Identifier: Apache-2.0 */
/* Creates data.mdb, and converts it to 4 KB pages. lmdb_file.h explains why. */
#include "host/disk/lmdb_file.h"

#include <errno.h>
#include <fcntl.h>
#include <lmdb.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "host/disk/kv_lmdb.h"

enum {
    PAGE_BYTES = 4096,
    META_PAGES = 2,
    /* Offset of the page size within an LMDB meta page. The page size follows the page
     * header (one machine word and 8 bytes), the magic number and the version (4 bytes
     * each), and the address and size of the memory map (one machine word each). */
    PAGE_SIZE_OFFSET = 3 * sizeof(size_t) + 16,
    /* Bytes copied per transaction, which limits the memory of a conversion. */
    COPY_BATCH_BYTES = 16 << 20,
};

struct paths {
    char data[KV_LMDB_DIR_MAX + 16], temporary[KV_LMDB_DIR_MAX + 16];
};

/* Opens the LMDB file `path` for use by this thread alone. `map_bytes` may be smaller
 * than the file's data, because LMDB then enlarges the memory map. The caller must close
 * *env, even after an error. */
static int open_env(const char *path, size_t map_bytes, unsigned flags, MDB_env **env)
{
    int rc = mdb_env_create(env);

    if (rc == 0) rc = mdb_env_set_mapsize(*env, map_bytes);
    if (rc == 0)
        rc = mdb_env_open(*env, path, MDB_NOSUBDIR | MDB_NOLOCK | MDB_NOSYNC | flags,
                          0600);
    return rc;
}

static int sync_path(const char *path)
{
    const int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) return errno;

    const int rc = fsync(fd) == 0 ? 0 : errno;
    close(fd);
    return rc;
}

/* Changes the page size of an empty LMDB file from `old_bytes` to PAGE_BYTES, by
 * rewriting the two header pages (LMDB's meta pages). */
static int shrink_meta_pages(int fd, uint32_t old_bytes)
{
    const uint32_t new_bytes = PAGE_BYTES;
    uint8_t page[PAGE_BYTES];

    for (off_t i = 0; i < META_PAGES; i++) {
        if (pread(fd, page, sizeof page, i * old_bytes) != PAGE_BYTES) return EIO;
        if (memcmp(page + PAGE_SIZE_OFFSET, &old_bytes, sizeof old_bytes) != 0)
            return MDB_VERSION_MISMATCH;
        memcpy(page + PAGE_SIZE_OFFSET, &new_bytes, sizeof new_bytes);
        const ssize_t written = pwrite(fd, page, sizeof page, i * PAGE_BYTES);
        if (written != PAGE_BYTES) return written < 0 ? errno : ENOSPC;
    }
    return ftruncate(fd, (off_t)META_PAGES * PAGE_BYTES) == 0 ? 0 : errno;
}

static int create_empty(const char *path)
{
    MDB_env *env = NULL;
    MDB_stat info;

    int rc = open_env(path, COPY_BATCH_BYTES, 0, &env);
    if (rc == 0) rc = mdb_env_stat(env, &info);
    mdb_env_close(env);
    if (rc != 0 || info.ms_psize <= PAGE_BYTES) return rc;

    const int fd = open(path, O_RDWR | O_CLOEXEC);
    if (fd < 0) return errno;
    rc = shrink_meta_pages(fd, info.ms_psize);
    close(fd);
    return rc;
}

/* Copies the next records from the cursor `from` to the database `to`, about
 * COPY_BATCH_BYTES in one transaction. Sets *done once the last record has been
 * copied. */
static int copy_batch(MDB_cursor *from, MDB_env *to, bool *done)
{
    MDB_val key, value;
    MDB_txn *txn;
    MDB_dbi dbi;

    int rc = mdb_txn_begin(to, NULL, 0, &txn);
    if (rc != 0) return rc;
    rc = mdb_dbi_open(txn, NULL, 0, &dbi);
    for (size_t bytes = 0; rc == 0 && bytes < COPY_BATCH_BYTES;) {
        rc = mdb_cursor_get(from, &key, &value, MDB_NEXT);
        *done = rc == MDB_NOTFOUND;
        if (rc != 0) break;
        bytes += key.mv_size + value.mv_size;
        rc = mdb_put(txn, dbi, &key, &value, MDB_APPEND);
    }
    if (rc == 0 || *done) return mdb_txn_commit(txn);
    mdb_txn_abort(txn);
    return rc;
}

static int copy_records(MDB_env *from, const char *path, size_t used_bytes)
{
    MDB_env *to = NULL;
    MDB_cursor *cursor = NULL;
    MDB_txn *txn;
    MDB_dbi dbi;

    int rc = mdb_txn_begin(from, NULL, MDB_RDONLY, &txn);
    if (rc != 0) return rc;
    rc = mdb_dbi_open(txn, NULL, 0, &dbi);
    if (rc == 0) rc = mdb_cursor_open(txn, dbi, &cursor);
    /* Make the new file's map much larger than the old file. With small pages, a value of
     * just over half a page takes a whole page, so the copy can need more space. */
    if (rc == 0) rc = open_env(path, 4 * used_bytes + COPY_BATCH_BYTES, 0, &to);
    for (bool done = false; rc == 0 && !done;)
        rc = copy_batch(cursor, to, &done);
    mdb_env_close(to);
    if (cursor != NULL) mdb_cursor_close(cursor);
    mdb_txn_abort(txn);
    return rc;
}

/* Replaces data.mdb with a new file that holds the records of `from`. If `from` is NULL,
 * the new file is empty. Returns 0, an errno or an LMDB error code. */
static int replace_file(const struct paths *p, MDB_env *from, size_t used_bytes)
{
    int rc = create_empty(p->temporary);

    if (rc == 0 && from != NULL) rc = copy_records(from, p->temporary, used_bytes);
    if (rc == 0) rc = sync_path(p->temporary);
    if (rc == 0 && rename(p->temporary, p->data) != 0) rc = errno;
    if (rc != 0) (void)unlink(p->temporary);
    return rc;
}

static void convert(const struct paths *p, MDB_env *env, const struct log *log)
{
    MDB_envinfo map;
    MDB_stat info;

    if (mdb_env_stat(env, &info) != 0 || mdb_env_info(env, &map) != 0 ||
        info.ms_psize <= PAGE_BYTES)
        return;
    const size_t used_bytes = (map.me_last_pgno + 1) * info.ms_psize;
    log_linef(
        log, LOG_WARNING,
        "converting %s (%zu MB) from %u KB pages to 4 KB pages, because LMDB can fail "
        "to split larger pages; this happens once",
        p->data, used_bytes >> 20, info.ms_psize >> 10);
    const int rc = replace_file(p, env, used_bytes);
    if (rc == 0) {
        log_linef(log, LOG_INFO, "converted %s to 4 KB pages", p->data);
        return;
    }
    /* EIO may only mean that the disk is full, because LMDB reports a short write as EIO.
     * The message therefore names both causes. */
    log_linef(
        log, LOG_WARNING,
        "conversion of %s failed: %s. The file is unchanged and stays in use, but a "
        "checkpoint may fail and stop the server. Make sure that the disk has %zu MB "
        "free, then restart the server",
        p->data, rc == EIO ? "the disk is full or failed" : mdb_strerror(rc),
        (2 * used_bytes >> 20) + 1);
}

int lmdb_file_prepare(const char *dir, const struct log *log)
{
    struct paths p;
    MDB_env *env = NULL;
    struct stat file;
    int rc;

    snprintf(p.data, sizeof p.data, "%s/data.mdb", dir);
    snprintf(p.temporary, sizeof p.temporary, "%s/data.new", dir);
    /* Remove any temporary file that a crash left behind while data.mdb was being created
     * or converted. */
    (void)unlink(p.temporary);
    const bool exists = stat(p.data, &file) == 0;
    if (!exists && errno != ENOENT) return errno;
    if (exists && file.st_size > 0) {
        rc = open_env(p.data, PAGE_BYTES, MDB_RDONLY, &env);
        if (rc == 0) convert(&p, env, log);
        mdb_env_close(env);
    } else {
        rc = replace_file(&p, NULL, 0);
    }
    return rc;
}
