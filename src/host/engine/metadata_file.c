/* SPDX-License-Identifier: Apache-2.0 */
/* Writes and reads store/metadata. See metadata_file.h. */
#include "host/engine/metadata_file.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdio.h>
#include <unistd.h>

#include "base/buf.h"
#include "base/hash.h"
#include "host/engine/kv_rocksdb.h"
#include "host/os/file_io.h"
#include "host/os/memory.h"
#include "meta/meta.h"
#include "store/disk/record.h"

/* The stored state of the meta shard. `root` belongs to `reader`. */
struct checkpoint {
    struct kv kv;
    struct kv_reader *reader;
    struct bytes root;
    uint32_t gen; /* 0 if there is no readable checkpoint. */
    struct engine_key lost_key;
    bool has_lost_ranges;
};

static struct checkpoint open_checkpoint(struct kv kv)
{
    struct checkpoint c = {.kv = kv, .reader = kv.ops->reader_open(kv.engine)};
    struct mem mem = memory_malloc_allocator();
    struct root_record root = {0};
    struct engine_key key;
    struct bytes lost;

    engine_key_for_root(&key, (struct group_id){META_GROUP});
    if (kv.ops->get(c.reader, engine_key_bytes(&key), &c.root) && !kv_is_corrupt(c.root) &&
        root_record_decode(c.root, &mem, &root))
        c.gen = root.gen;
    root_record_free(&root, &mem);
    engine_key_for_prefix(&c.lost_key, 'U', c.gen);
    c.has_lost_ranges = kv.ops->get(c.reader, engine_key_bytes(&c.lost_key), &lost);
    return c;
}

/* Reads the file into `content`. Returns true and sets `*records` if the file is intact and has the
 * root record `root`. */
static bool read_file(const char *path, struct bytes root, struct buf *content,
                      struct cursor *records)
{
    const int fd = open(path, O_RDONLY | O_CLOEXEC);
    struct bytes saved_root;

    if (fd < 0) return false;
    const bool is_complete = read_fully(fd, content, SIZE_MAX) && content->len > sizeof(uint64_t);
    close(fd);
    if (!is_complete) return false;
    const struct bytes body = {content->at, content->len - sizeof(uint64_t)};
    *records = cursor_of(body);
    return load_u64le(body.at + body.len) == hash64(body) && get_blob(records, &saved_root) &&
           bytes_equal(saved_root, root);
}

/* ---- saving ---- */

static bool encode_checkpoint(const struct checkpoint *c, struct buf *out)
{
    const struct kv_ops *ops = c->kv.ops;
    struct engine_key prefix;
    struct bytes key, value;

    out->len = 0;
    buf_put_blob(out, c->root);
    for (const char *kind = "DPT"; *kind != 0; kind++) {
        engine_key_for_prefix(&prefix, *kind, c->gen);
        for (bool more =
                 ops->seek_in(c->reader, engine_key_bytes(&prefix), GEN_PREFIX_BYTES, &key, &value);
             more; more = ops->next(c->reader, &key, &value)) {
            if (kv_is_corrupt(value)) return false;
            buf_put_blob(out, key);
            buf_put_blob(out, value);
            ops->release(c->reader, NULL, 0);
        }
    }
    buf_put_u64(out, hash64(buf_bytes(out)));
    return true;
}

/* The previous content is already useless, and the checksum reveals an incomplete write. So the
 * file is overwritten in place. */
static bool write_file(const char *path, struct bytes content)
{
    const int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    char dir[KV_ROCKSDB_PATH_MAX];

    if (fd < 0) return false;
    const bool is_written = write(fd, content.at, content.len) == (ssize_t)content.len &&
                            fdatasync(fd) == 0;
    snprintf(dir, sizeof dir, "%s", path);
    return close(fd) == 0 && is_written && fsync_directory(dirname(dir)) == 0;
}

void metadata_file_update(const char *path, struct kv kv, uint64_t *saved_hash)
{
    const struct checkpoint c = open_checkpoint(kv);
    const uint64_t hash = c.gen == 0 || c.has_lost_ranges ? *saved_hash : hash64(c.root);
    struct mem mem = memory_malloc_allocator();
    struct buf content = buf_new(&mem);
    struct cursor records;

    if (hash != *saved_hash &&
        (read_file(path, c.root, &content, &records) || !encode_checkpoint(&c, &content) ||
         write_file(path, buf_bytes(&content))))
        *saved_hash = hash;
    buf_free(&content);
    kv.ops->reader_close(kv.engine, c.reader);
}

/* ---- restoring ---- */

struct restore_job {
    struct kv_job job;
    struct cursor records;
    struct bytes lost_key;
};

static int run_restore_job(struct kv_job *job, struct kv_txn *txn)
{
    struct restore_job *j = (struct restore_job *)(void *)job;
    struct bytes key, value;
    int rc = job->ops->remove(txn, j->lost_key);

    while (rc == 0 && cursor_remaining(&j->records) > 0)
        rc = get_blob(&j->records, &key) && get_blob(&j->records, &value)
                 ? job->ops->put(txn, key, value)
                 : EILSEQ;
    return rc;
}

int metadata_file_restore(const char *path, struct kv_rocksdb *e, bool *has_restored)
{
    const struct checkpoint c = open_checkpoint(kv_rocksdb_as_kv(e));
    struct restore_job j = {.job = {.run = run_restore_job, .writes = true, .ops = c.kv.ops},
                            .lost_key = engine_key_bytes(&c.lost_key)};
    struct mem mem = memory_malloc_allocator();
    struct buf content = buf_new(&mem);

    *has_restored = c.gen != 0 && c.has_lost_ranges &&
                    read_file(path, c.root, &content, &j.records);
    const int rc = *has_restored ? kv_rocksdb_run_job(e, &j.job) : 0;
    buf_free(&content);
    c.kv.ops->reader_close(c.kv.engine, c.reader);
    return rc;
}
