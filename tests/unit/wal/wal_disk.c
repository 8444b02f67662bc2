/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the simulated disk and the test driver of wal_disk.h. */
#include "wal_disk.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "mem_test_alloc.h"
#include "wal/wal_watermark.h"

/* ---- disk ---- */

struct disk_file *disk_find_file(struct disk *disk, uint32_t file)
{
    for (uint32_t i = 0; i < disk->n_files; i++)
        if (disk->files[i].exists && disk->files[i].file == file) return &disk->files[i];
    return NULL;
}

void disk_remove_file(struct disk_file *f)
{
    free(f->cached);
    free(f->durable);
    free(f->unsynced);
    *f = (struct disk_file){0};
}

static struct disk_file *create_file(struct disk *disk, uint32_t file, uint64_t length)
{
    uint32_t at = 0;

    if (file == WAL_WATERMARK_FILE && disk_find_file(disk, file) != NULL)
        disk_remove_file(disk_find_file(disk, file));
    check(disk_find_file(disk, file) == NULL);
    while (at < disk->n_files && disk->files[at].exists)
        at++;
    if (at == disk->n_files) disk->n_files++;
    check(disk->n_files <= DISK_FILES_MAX);
    struct disk_file *f = &disk->files[at];
    *f = (struct disk_file){
        .file = file,
        .exists = true,
        .length = length,
        .cached = calloc(1, length + 1),
        .durable = calloc(1, length + 1),
    };
    return f;
}

void disk_add_file(struct disk *disk, uint32_t file, uint64_t length)
{
    create_file(disk, file, length);
}

static uint64_t disk_bytes(const struct disk *disk)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < disk->n_files; i++)
        sum += disk->files[i].length;
    return sum;
}

/* Makes a random part of an unsynced write durable: all, none, a prefix, a suffix or some
 * sectors. */
static void persist_random_part(struct disk *disk, struct disk_file *f, struct disk_write w)
{
    uint64_t from = w.offset, upto = w.offset + w.length;
    const uint64_t outcome = prng_below(&disk->prng, 5);

    if (outcome == 0 || w.length == 0) return;
    if (outcome == 1) upto = from + prng_below(&disk->prng, w.length + 1);
    if (outcome == 2) from += prng_below(&disk->prng, w.length + 1);
    if (outcome == 3) { /* Random 512-byte sectors become durable. */
        for (uint64_t at = from; at < upto;) {
            uint64_t next = (at / 512 + 1) * 512;
            if (next > upto) next = upto;
            if (prng_below(&disk->prng, 2) == 0) memcpy(f->durable + at, f->cached + at, next - at);
            at = next;
        }
        return;
    }
    memcpy(f->durable + from, f->cached + from, upto - from);
}

void disk_crash(struct disk *disk, enum disk_loss loss)
{
    for (uint32_t i = 0; i < disk->n_files; i++) {
        struct disk_file *f = &disk->files[i];
        if (!f->exists) continue;
        if (loss == DISK_LOSE_NONE) memcpy(f->durable, f->cached, f->length);
        if (loss == DISK_LOSE_SOME)
            for (size_t k = 0; k < f->n_unsynced; k++)
                persist_random_part(disk, f, f->unsynced[k]);
        memcpy(f->cached, f->durable, f->length);
        f->n_unsynced = 0;
    }
}

void disk_free(struct disk *disk)
{
    for (uint32_t i = 0; i < disk->n_files; i++)
        disk_remove_file(&disk->files[i]);
    free(disk);
}

struct disk *disk_copy(const struct disk *disk)
{
    struct disk *copy = malloc(sizeof *copy);

    *copy = *disk;
    copy->n_files = 0;
    memset(copy->files, 0, sizeof copy->files);
    for (uint32_t i = 0; i < disk->n_files; i++) {
        const struct disk_file *f = &disk->files[i];
        if (!f->exists) continue;
        struct disk_file *g = create_file(copy, f->file, f->length);
        memcpy(g->cached, f->cached, f->length);
        memcpy(g->durable, f->durable, f->length);
    }
    return copy;
}

static int op_create(struct disk *disk, const struct wal_op *op, bool loses_power)
{
    if (loses_power) { /* The power fails: the file is shorter than requested, or missing. */
        if (prng_below(&disk->prng, 3) > 0)
            create_file(disk, op->file, prng_below(&disk->prng, op->length + 1));
        return 0;
    }
    if (disk->bytes_max > 0 && disk_bytes(disk) + op->length > disk->bytes_max) {
        create_file(disk, op->file, op->length / 2);
        return ENOSPC;
    }
    create_file(disk, op->file, op->length);
    return disk->create_error;
}

static int op_read(struct disk *disk, const struct wal_op *op, uint64_t *got)
{
    struct disk_file *f = disk_find_file(disk, op->file);
    const uint64_t upto = op->offset + op->length;
    check(f != NULL);

    if (op->length > disk->n_read_bytes_max) disk->n_read_bytes_max = op->length;
    if (op->file == disk->unreadable_file && op->offset < disk->unreadable_upto &&
        upto > disk->unreadable_from)
        return EIO;
    const uint64_t end = upto < f->length ? upto : f->length;
    *got = op->offset < end ? end - op->offset : 0;
    if (*got > 0) memcpy(op->into, f->cached + op->offset, *got);
    return 0;
}

static void op_write(struct disk *disk, const struct wal_op *op)
{
    struct disk_file *f = disk_find_file(disk, op->file);

    check(f != NULL);
    check(op->data.len == op->length);
    check(op->offset + op->length <= f->length);
    memcpy(f->cached + op->offset, op->data.at, op->data.len);
    if (f->n_unsynced == f->cap_unsynced) {
        f->cap_unsynced = f->cap_unsynced * 2 + 8;
        void *grown = realloc(f->unsynced, f->cap_unsynced * sizeof *f->unsynced);
        check(grown != NULL);
        f->unsynced = grown;
    }
    f->unsynced[f->n_unsynced++] = (struct disk_write){op->offset, op->length};
}

static void op_sync(struct disk *disk, const struct wal_op *op)
{
    struct disk_file *f = disk_find_file(disk, op->file);

    check(f != NULL);
    for (size_t i = 0; i < f->n_unsynced; i++)
        memcpy(f->durable + f->unsynced[i].offset, f->cached + f->unsynced[i].offset,
               f->unsynced[i].length);
    f->n_unsynced = 0;
}

/* Simulates a failed sync, after which the kernel drops its dirty pages. Some writes are
 * durable, reads return either the new or the old data, and a later sync writes
 * nothing. */
static void fail_sync(struct disk *disk, const struct wal_op *op)
{
    struct disk_file *f = disk_find_file(disk, op->file);
    const bool reverts = prng_below(&disk->prng, 2) == 0;

    for (size_t i = 0; i < f->n_unsynced; i++) {
        const struct disk_write *w = &f->unsynced[i];
        if (prng_below(&disk->prng, 2) == 0)
            memcpy(f->durable + w->offset, f->cached + w->offset, w->length);
        if (reverts) memcpy(f->cached + w->offset, f->durable + w->offset, w->length);
    }
    f->n_unsynced = 0;
}

static int op_fail_transiently(struct disk *disk, const struct wal_op *op)
{
    if (op->kind == WAL_OP_CREATE) create_file(disk, op->file, op->length / 2);
    if (op->kind == WAL_OP_SYNC) fail_sync(disk, op);
    if (op->kind == WAL_OP_WRITE) { /* A short write. */
        struct wal_op part = *op;
        part.length = part.data.len = prng_below(&disk->prng, op->length);
        op_write(disk, &part);
    }
    return disk->transient_errno;
}

static int op_perform(struct disk *disk, const struct wal_op *op, uint64_t *got, bool *powered)
{
    disk->n_ops++;
    *got = 0;
    *powered = disk->n_ops != disk->crash_at;
    if (disk->n_ops == disk->error_at) return EIO;
    if (disk->transient_errno != 0 && op->kind != WAL_OP_READ &&
        disk->n_ops >= disk->transient_from && disk->n_ops < disk->transient_upto)
        return op_fail_transiently(disk, op);
    switch (op->kind) {
    case WAL_OP_CREATE: return op_create(disk, op, !*powered);
    case WAL_OP_READ: return op_read(disk, op, got);
    case WAL_OP_WRITE: op_write(disk, op); return 0;
    case WAL_OP_SYNC:
        if (*powered || prng_below(&disk->prng, 2) == 0) op_sync(disk, op);
        return 0;
    case WAL_OP_REMOVE:
        check(disk_find_file(disk, op->file) != NULL);
        if (*powered || prng_below(&disk->prng, 2) == 0)
            disk_remove_file(disk_find_file(disk, op->file));
        return 0;
    }
    return EINVAL;
}

/* ---- the driver ---- */

static void record_list_clear(struct record_list *list)
{
    for (size_t i = 0; i < list->n; i++)
        free(list->at[i].body);
    free(list->at);
    *list = (struct record_list){0};
}

static void record_list_add(struct record_list *list, const struct wal_record *record)
{
    if (list->n == list->cap) {
        list->cap = list->cap * 2 + 64;
        void *grown = realloc(list->at, list->cap * sizeof *list->at);
        check(grown != NULL);
        list->at = grown;
    }
    struct record_copy *copy = &list->at[list->n++];
    *copy = (struct record_copy){*record, malloc(record->body.len + 1)};
    if (record->body.len > 0) memcpy(copy->body, record->body.at, record->body.len);
    copy->record.body.at = copy->body;
}

struct world *world_new(uint64_t seed, uint64_t segment_bytes)
{
    struct world *world = calloc(1, sizeof *world);

    world->disk = calloc(1, sizeof *world->disk);
    world->disk->prng = prng_seed(seed);
    world->disk->unreadable_file = UINT64_MAX;
    world->mem = mem_for_test();
    world->now.ns = 1;
    world->config = (struct wal_config){
        .cluster = {77},
        .server = {3},
        .segment_bytes = segment_bytes,
        .batch_bytes_max = 1 << 16,
        .read_bytes_max = 8192,
        .idle_watermark_ns = 50 * NS_PER_MS,
        .mem = &world->mem,
    };
    return world;
}

void world_stop(struct world *world)
{
    if (world->wal == NULL) return;
    wal_free(world->wal);
    world->wal = NULL;
    check(world->mem.used == 0);
}

void world_free(struct world *world)
{
    world_stop(world);
    disk_free(world->disk);
    record_list_clear(&world->recovered);
    record_list_clear(&world->read);
    free(world);
}

static void save_open_result(struct world *world)
{
    const struct wal_out *out = &world->out;

    world->opened = out->open_error == WAL_OPEN_OK;
    world->torn = out->has_torn_tail;
    world->open_error = out->open_error;
    if (out->open_text != NULL)
        snprintf(world->open_text, sizeof world->open_text, "%s", out->open_text);
    world->n_corrupt_ranges = out->n_corrupt_ranges < 64 ? out->n_corrupt_ranges : 64;
    if (world->n_corrupt_ranges > 0)
        memcpy(world->corrupt_ranges, out->corrupt_ranges,
               world->n_corrupt_ranges * sizeof *world->corrupt_ranges);
}

static void collect_output(struct world *world)
{
    const struct wal_out *out = &world->out;

    check(!out->failed || out->n_ops == 0);
    if (world->queue_at == world->queue_n) world->queue_at = world->queue_n = 0;
    for (uint32_t i = 0; i < out->n_ops; i++) {
        check(world->queue_n < sizeof world->queue / sizeof world->queue[0]);
        world->queue[world->queue_n++] = out->ops[i];
    }
    for (uint32_t i = 0; i < out->n_recovered; i++)
        record_list_add(&world->recovered, &out->recovered[i]);
    check(out->durable.v >= world->durable || !world->opened);
    world->durable = out->durable.v;
    world->failed = out->failed;
    world->full = out->shortage_errno;
    if (out->opened) save_open_result(world);
    if (out->opened && world->handles_corruption) wal_mark_corruption_handled(world->wal);
    for (uint32_t i = 0; i < out->n_reads; i++) {
        world->read_done = true;
        world->read_tag = out->reads[i].tag;
        world->read_failed = out->reads[i].failed;
        record_list_clear(&world->read);
        for (uint32_t k = 0; k < out->reads[i].n_records; k++)
            record_list_add(&world->read, &out->reads[i].records[k]);
    }
}

void world_end_iteration(struct world *world)
{
    wal_end_iteration(world->wal, world->now, &world->out);
    collect_output(world);
}

bool world_perform_op(struct world *world)
{
    if (!world->powered || world->queue_at == world->queue_n) return false;

    /* Perform foreground operations before background operations. */
    size_t next = world->queue_at;
    while (next < world->queue_n && world->queue[next].is_background)
        next++;
    if (next == world->queue_n) next = world->queue_at;
    const struct wal_op op = world->queue[next];
    memmove(&world->queue[world->queue_at + 1], &world->queue[world->queue_at],
            (next - world->queue_at) * sizeof op);
    world->queue_at++;
    uint64_t got;
    const int error = op_perform(world->disk, &op, &got, &world->powered);
    if (!world->powered) return false;
    wal_op_done(world->wal, op.id, error, got, world->now, &world->out);
    collect_output(world);
    return true;
}

void world_run(struct world *world)
{
    world_end_iteration(world);
    while (world_perform_op(world))
        ;
}

void world_run_until_watermark(struct world *world)
{
    world_run(world);
    world->now.ns += world->config.idle_watermark_ns;
    world_run(world);
}

void world_start(struct world *world)
{
    struct wal_file files[DISK_FILES_MAX];
    uint32_t n = 0;

    for (uint32_t i = 0; i < world->disk->n_files; i++)
        if (world->disk->files[i].exists)
            files[n++] = (struct wal_file){world->disk->files[i].file,
                                           world->disk->files[i].length};
    record_list_clear(&world->recovered);
    world->opened = world->torn = world->failed = world->full = false;
    world->open_error = WAL_OPEN_OK;
    world->open_text[0] = 0;
    world->n_corrupt_ranges = 0;
    world->durable = 0;
    world->queue_at = world->queue_n = 0;
    world->powered = true;
    world->wal = wal_new(&world->config);
    if (world->has_watermark_file) wal_enable_watermark_file(world->wal);
    wal_open(world->wal, files, n, &world->out);
    collect_output(world);
    while (world_perform_op(world))
        ;
}

uint64_t world_append(struct world *world, const struct wal_record *record)
{
    return wal_append(world->wal, record).v;
}

uint64_t world_append_entry(struct world *world, uint32_t group, uint64_t index, uint64_t serial,
                            size_t len)
{
    uint8_t *body = malloc(len + 8);
    struct wal_record record = {
        .kind = WAL_ENTRY,
        .group = {group},
        .index = {index},
        .term = {1},
        .lazy = world->mixes_lazy_entries && serial % 2 == 0,
        .body = {body, len + 8},
    };

    store_u64le(body, serial);
    for (size_t i = 0; i < len; i++)
        body[8 + i] = (uint8_t)(serial * 31 + i * 7 + 1);
    /* Pass some bodies as a range in the middle of a block. */
    struct block *block = NULL;
    if (len > 200 && serial % 4 == 3) {
        struct buf copy = buf_new(&world->mem);
        buf_put(&copy, "before", 6);
        buf_put(&copy, body, len + 8);
        buf_put(&copy, "behind", 6);
        block = block_from_buf(&copy);
        record.body.at = block->bytes.at + 6;
        record.block = block;
    }
    const uint64_t lsn = world_append(world, &record);
    block_unref(block);
    free(body);
    return lsn;
}

uint64_t record_copy_serial(const struct record_copy *copy)
{
    check(copy->record.body.len >= 8);
    const uint64_t serial = load_u64le(copy->body);
    for (size_t i = 8; i < copy->record.body.len; i++)
        check(copy->body[i] == (uint8_t)(serial * 31 + (i - 8) * 7 + 1));
    return serial;
}

size_t record_list_n_entries(const struct record_list *list)
{
    size_t n = 0;
    for (size_t i = 0; i < list->n; i++)
        n += list->at[i].record.kind == WAL_ENTRY;
    return n;
}

void world_read(struct world *world, uint32_t group, uint64_t from, uint64_t upto,
                uint64_t bytes_max)
{
    world->read_done = false;
    wal_read(world->wal, from, (struct group_id){group}, (struct log_index){from},
             (struct log_index){upto}, bytes_max);
    world_run(world);
}
