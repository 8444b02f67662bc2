/* SPDX-License-Identifier: Apache-2.0 */
/* Saves and restores an image of a machine's WAL files and storage engine. See
 * restored_disk.h. */
#include "sim/faults/restored_disk.h"

#include "replication/raft/raft.h"
#include "shard/shard.h"
#include "sim/checkers/multi/sites.h"
#include "sim/checkers/raft/checks.h"
#include "store/disk/checksum.h"

struct disk_image {
    struct disk disk;
    struct kv_memory *kv;
};

/* ---- copying ---- */

static void copy_wal_files(struct world *w, const struct disk *from, struct disk *to)
{
    struct wal_file *files = mem_alloc(&w->mem, DISK_FILES_MAX * sizeof *files);
    const uint32_t n = disk_list_files(from, files, DISK_FILES_MAX);

    disk_init(to, &w->mem);
    for (uint32_t i = 0; i < n; i++) {
        const struct wal_file *f = &files[i];
        uint8_t *contents = mem_alloc(&w->mem, f->length + 1);
        uint64_t n_read = 0;
        /* Plans with this fault have no unreadable sectors, so the read succeeds. */
        int error = disk_read((struct disk *)(uintptr_t)from, f->file, 0, contents, f->length,
                              &n_read);
        if (error == 0) error = disk_create(to, f->file, f->length);
        if (error == 0) error = disk_write(to, f->file, 0, (struct bytes){contents, n_read});
        if (error == 0) error = disk_sync(to, f->file, UINT64_MAX);
        check(error == 0);
        mem_free(&w->mem, contents, f->length + 1);
    }
    mem_free(&w->mem, files, DISK_FILES_MAX * sizeof *files);
}

struct engine_copy_job {
    struct kv_job job;
    struct kv from;
};

static int copy_engine_records(struct kv_job *job, struct kv_txn *txn)
{
    const struct kv *from = &((struct engine_copy_job *)(void *)job)->from;
    struct kv_reader *reader = from->ops->reader_open(from->engine);
    struct bytes key, value;
    int error = 0;

    for (bool more = from->ops->seek_in(reader, (struct bytes){NULL, 0}, 0, &key, &value);
         more && error == 0; more = from->ops->next(reader, &key, &value))
        error = job->ops->put(txn, key, kv_is_corrupt(value) ? checksum_corrupt_value() : value);
    from->ops->reader_close(from->engine, reader);
    return error;
}

/* ---- saving and restoring ---- */

static bool is_raft_voter(const struct machine *m)
{
    for (uint32_t i = 0;;) {
        const struct shard *s = server_next_replica(m->process->server, &i);
        if (s == NULL) return false;
        if (shard_is_leaderless(s)) continue;
        const struct raft_info info = shard_raft_status(s);
        for (uint32_t k = 0; k < info.config.n_voters; k++)
            if (info.config.voters[k].v == server_get_id(m->process->server).v) return true;
    }
}

void disk_image_take(struct machine *m)
{
    struct world *w = m->world;

    world_kill_server(w, m->index, false);
    struct disk_image *image = m->disk_image = mem_alloc(&w->mem, sizeof *image);
    copy_wal_files(w, &m->disk, &image->disk);
    image->kv = kv_memory_new(&w->mem);
    const struct kv to = kv_memory_as_kv(image->kv);
    struct engine_copy_job copy = {{.run = copy_engine_records, .writes = true, .ops = to.ops},
                                   kv_memory_as_kv(m->kv)};
    const int error = kv_memory_run_job(image->kv, &copy.job, 0);
    check(error == 0);
    world_start_server(w, m->index);
}

void disk_image_save(struct machine *m)
{
    if (m->disk_image == NULL && m->process != NULL && m->process->is_ready && !is_raft_voter(m))
        disk_image_take(m);
}

void disk_image_free(struct machine *m)
{
    if (m->disk_image == NULL) return;
    disk_free(&m->disk_image->disk);
    kv_memory_free(m->disk_image->kv);
    mem_free(&m->world->mem, m->disk_image, sizeof *m->disk_image);
    m->disk_image = NULL;
}

void disk_image_revert(struct machine *m)
{
    struct world *w = m->world;
    struct disk_image *image = m->disk_image;

    world_kill_server(w, m->index, false);
    checks_on_disk_wiped(w, m->index);
    sites_on_disk_restored(w, m->index);
    disk_free(&m->disk);
    kv_memory_free(m->kv);
    m->disk = image->disk;
    m->kv = image->kv;
    m->disk_image = NULL;
    mem_free(&w->mem, image, sizeof *image);
    w->report.marks[MARK_disk_rollbacks]++;
    world_start_server(w, m->index);
}

void disk_image_restore(struct machine *m)
{
    if (m->disk_image != NULL && m->process != NULL && m->process->is_ready && !is_raft_voter(m))
        disk_image_revert(m);
    else
        disk_image_free(m);
}
