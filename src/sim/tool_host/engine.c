/* SPDX-License-Identifier: Apache-2.0 */
/* Gives a restore the simulator's storage engine in place of RocksDB, for its temporary stores. */
#include "host/engine/kv_rocksdb.h"
#include "host/os/memory.h"
#include "store/disk/kv_memory.h"

struct kv_rocksdb {
    struct mem mem;
    struct kv_memory *records;
};

struct kv_rocksdb *kv_rocksdb_open(const struct kv_rocksdb_config *config,
                                   struct kv_rocksdb_error *error)
{
    static struct kv_rocksdb e;

    (void)config, (void)error;
    check(e.records == NULL);
    e.mem = memory_malloc_allocator();
    e.records = kv_memory_new(&e.mem);
    return &e;
}

void kv_rocksdb_close(struct kv_rocksdb *e)
{
    kv_memory_free(e->records);
    e->records = NULL;
}

void kv_rocksdb_destroy(const char *dir)
{
    (void)dir;
}

struct kv kv_rocksdb_as_kv(struct kv_rocksdb *e)
{
    return kv_memory_as_kv(e->records);
}

int kv_rocksdb_run_job(void *engine, struct kv_job *job)
{
    return kv_memory_run_job(((struct kv_rocksdb *)engine)->records, job, 0);
}
