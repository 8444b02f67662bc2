/* SPDX-License-Identifier: Apache-2.0 */
/* Replaces the disk for backup/archive/replay.c. The storage engine is in memory, and the shard
 * files are discarded. */
#include <string.h>

#include "backup/archive/replay.h"
#include "mem_test_alloc.h"
#include "store/disk/kv_memory.h"

/* One short effect can create a string of 512 MB, so the disk is full after this size. */
enum { FILE_BYTES_MAX = 256 << 10 };

struct kv_rocksdb {
    struct mem mem;
    struct kv_memory *engine;
};

static size_t file_bytes;

struct kv_rocksdb *kv_rocksdb_open(const struct kv_rocksdb_config *config,
                                   struct kv_rocksdb_error *error)
{
    static struct kv_rocksdb l;

    (void)config, (void)error;
    l.mem = mem_for_test();
    l.engine = kv_memory_new(&l.mem);
    return &l;
}

void kv_rocksdb_close(struct kv_rocksdb *l)
{
    kv_memory_free(l->engine);
}

struct kv kv_rocksdb_as_kv(struct kv_rocksdb *l)
{
    return kv_memory_as_kv(l->engine);
}

void kv_rocksdb_destroy(const char *dir)
{
    (void)dir;
}

int kv_rocksdb_run_job(void *engine, struct kv_job *job)
{
    return kv_memory_run_job(((struct kv_rocksdb *)engine)->engine, job, 0);
}

struct object_writer *shard_file_create(struct backup_dir *d, uint32_t shard)
{
    (void)shard;
    file_bytes = 0;
    return (struct object_writer *)d; /* The other stubs do not use the writer. */
}

bool shard_file_close(struct backup_dir *d, struct object_writer *file, bool is_complete)
{
    (void)d, (void)file;
    return is_complete;
}

bool shard_file_write(struct backup_dir *d, struct object_writer *file, struct bytes bytes)
{
    (void)file;
    file_bytes += bytes.len;
    if (file_bytes > FILE_BYTES_MAX) strcpy(d->error, "disk full");
    return file_bytes <= FILE_BYTES_MAX;
}
