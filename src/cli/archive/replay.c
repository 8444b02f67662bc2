/* SPDX-License-Identifier: Apache-2.0 */
/* Applies effects to stores outside a server. See replay.h. */
#include "cli/archive/replay.h"

#include <errno.h>
#include <unistd.h>

#include "base/hash.h"
#include "cli/cli.h"
#include "data/mirror_effects.h"
#include "host/os/entropy.h"
#include "host/os/log.h"
#include "store/disk/export.h"

enum {
    MEMTABLES_BYTES = 128 << 20, /* All stores are written to disk at this size. */
    CHECK_BYTES = 1 << 20,
    EFFECT_BYTES = 4096, /* An effect may change a page. */
    FLUSH_KEYS = 4096,
    PLACE_SLOT_SHIFT = 48,
    ENGINE_MEMORY_BYTES = 128 << 20,
};

static const struct term any_term = {1};

bool replay_open(struct replay *r, struct backup_dir *dir, const struct manifest_shard *shards,
                 uint32_t n)
{
    const struct kv_rocksdb_config config = {
        .dir = dir->path, .mode = ROCKSDB_CREATE, .memory_bytes = ENGINE_MEMORY_BYTES};
    struct kv_rocksdb_error error;
    bool found;

    *r = (struct replay){dir->mem, dir, kv_rocksdb_open(&config, &error), .index = 1,
                         .prng = prng_seed(entropy_u64())};
    if (r->engine == NULL) {
        problem("cannot create a store in %s: %s", dir->path, error.text);
        return false;
    }
    r->stores = mem_alloc(r->mem, n * sizeof(struct store *));
    for (; r->n_stores < n; r->n_stores++)
        r->stores[r->n_stores] = store_open(
            &(struct store_config){.group = {shards[r->n_stores].shard},
                                   .kv = kv_rocksdb_as_kv(r->engine),
                                   .mem = r->mem},
            &found);
    return true;
}

void replay_close(struct replay *r)
{
    for (uint32_t i = 0; i < r->n_stores; i++)
        store_free(r->stores[i]);
    mem_free(r->mem, r->stores, r->n_stores * sizeof(struct store *));
    if (r->engine == NULL) return;
    kv_rocksdb_close(r->engine);
    kv_rocksdb_destroy(r->dir->path);
}

static bool fail(const struct replay *r, const char *error)
{
    problem("cannot rebuild the data in %s: %s; the restore needs free space for about three "
            "times the size of the data, and --work-dir chooses another place",
            r->dir->path, error);
    return false;
}

static bool checkpoint_all(struct replay *r)
{
    const struct store_base base = {.index = {r->index}, .term = any_term};

    for (uint32_t i = 0; i < r->n_stores; i++) {
        struct kv_job *job = store_checkpoint_job(r->stores[i], &base);
        const int error = kv_rocksdb_run_job(r->engine, job);
        store_job_done(r->stores[i], job, error);
        if (error != 0) return fail(r, strerror(error));
    }
    for (uint32_t i = 0; i < r->n_stores; i++) {
        store_renew_reader(r->stores[i]);
        while (store_trim_memory(r->stores[i])) {
        }
    }
    return true;
}

static bool limit_memory(struct replay *r)
{
    uint64_t bytes = 0;

    if (r->unchecked_bytes < CHECK_BYTES) return true;
    for (uint32_t i = 0; i < r->n_stores; i++)
        store_release_records(r->stores[i]);
    r->unchecked_bytes = 0;
    for (uint32_t i = 0; i < r->n_stores; i++)
        bytes += store_memtable_bytes(r->stores[i]);
    return bytes < MEMTABLES_BYTES || checkpoint_all(r);
}

static void stage(struct replay *r, struct store *s, const struct effect *e)
{
    store_stage(s, (struct log_index){r->index}, e);
    r->unchecked_bytes += EFFECT_BYTES + e->value.len;
}

/* Commits the staged effects, and frees the pages of the collections that they deleted. */
static bool commit(struct replay *r, struct store *s)
{
    uint8_t copy[SYSTEM_KEY_MAX];
    struct bytes key;

    for (;;) {
        store_commit(s, (struct log_index){r->index++});
        if (!limit_memory(r)) return false;
        if (!store_find_deleted_tree(s, &key)) return true;
        key.at = memcpy(copy, key.at, key.len);
        stage(r, s,
              &(struct effect){.kind = EFFECT_FREE_PAGES, .flags = EFFECT_SYSTEM, .key = key});
    }
}

/* Appends an effect that deletes each of the next keys from *from up to the hash slot
 * `slot_last`, and advances *from. */
static void list_deletes(struct store *s, struct key_position *from, uint64_t slot_last,
                         struct buf *out)
{
    struct key_position at;
    struct bytes key;
    struct item item;

    for (uint32_t n = 0, skip = 0; n < FLUSH_KEYS; n++) {
        if (!store_next_key(s, *from, skip, &at, &key, &item) ||
            at.v >> PLACE_SLOT_SHIFT > slot_last)
            return;
        skip = at.v == from->v ? skip + 1 : 1;
        *from = at;
        effect_encode(
            out, &(struct effect){.kind = EFFECT_DELETE,
                                  .flags = item_is_tree_type(item.type) ? EFFECT_WAS_COLLECTION : 0,
                                  .key = key});
    }
}

static bool flush_slots(struct replay *r, struct store *s, uint64_t slot_first, uint64_t slot_last)
{
    struct key_position from = {slot_first << PLACE_SLOT_SHIFT};
    struct buf deletes = buf_new(r->mem);
    struct effect e;
    bool good = commit(r, s);

    do {
        deletes.len = 0;
        list_deletes(s, &from, slot_last, &deletes);
        for (struct cursor in = cursor_of(buf_bytes(&deletes));
             effect_decode(&in, &e) == EFFECT_OK;)
            stage(r, s, &e);
        good = good && commit(r, s);
    } while (good && deletes.len > 0);
    buf_free(&deletes);
    return good;
}

/* ---- the view through which the effects are validated ---- */

struct entry {
    struct replay *replay;
    struct store *store;
    uint64_t slot_first, slot_last;
    bool has_failed;
};

static bool view_find(void *ctx, struct bytes key, struct item *out)
{
    const struct entry *entry = ctx;

    return store_find(entry->store, key, out);
}

static struct bytes view_page(void *ctx, struct tree_id id, uint64_t number)
{
    const struct entry *entry = ctx;

    return store_get_page(entry->store, id, number);
}

static void view_emit(void *ctx, const struct effect *e)
{
    struct entry *entry = ctx;

    if (e->kind != EFFECT_FLUSH)
        stage(entry->replay, entry->store, e);
    else
        entry->has_failed = !flush_slots(entry->replay, entry->store, entry->slot_first,
                                         entry->slot_last);
}

/* Any key is allowed, but a failed flush ends the entry. */
static enum error_code key_refusal(void *ctx, const struct effect *e)
{
    const struct entry *entry = ctx;

    (void)e;
    return entry->has_failed ? ERROR_CLOSED : ERROR_NONE;
}

enum replay_result replay_apply(struct replay *r, uint32_t i, struct bytes effects,
                                uint64_t slot_first, uint64_t slot_last)
{
    struct entry entry = {r, r->stores[i], slot_first, slot_last, false};
    const struct view view = {
        .ctx = &entry, .find = view_find, .emit = view_emit, .get_page = view_page};
    struct buf no_reply = buf_new(r->mem); /* A call allocates from its reply's memory. */
    const struct command_call call = {
        .prng = &r->prng, .view = &view, .reply = &(struct reply){.out = &no_reply}};
    struct mirror_effects m = {.call = &call, .check_key = key_refusal, .resolves_conflicts = true};
    const enum error_code refusal = mirror_effects_emit(&m, effects);

    r->n_conflicts += m.n_conflicts;
    if (entry.has_failed) return REPLAY_FAILED;
    if (refusal != ERROR_NONE) return REPLAY_INVALID;
    return commit(r, entry.store) ? REPLAY_APPLIED : REPLAY_FAILED;
}

/* ---- the export ---- */

/* Adds the records in `bytes` to the totals of `reader`. */
static void count_records(struct backup_reader *reader, struct bytes bytes)
{
    struct backup_record record;
    size_t used;

    while (backup_read_record(reader, bytes, &record, &used) == BACKUP_OK)
        bytes = (struct bytes){bytes.at + used, bytes.len - used};
}

static bool export_shard(struct replay *r, struct manifest_shard *shard)
{
    const int fd = shard_file_create(r->dir, shard->shard);
    if (fd < 0) return fail(r, r->dir->error);

    struct store_export *x = store_export_open(r->mem, kv_rocksdb_as_kv(r->engine),
                                               (struct group_id){shard->shard});
    struct backup_reader reader = {0};
    struct buf out = buf_new(r->mem);
    bool good = true;

    check(x != NULL);
    while (good && store_export_read(x, 4 * BACKUP_RECORD_MAX, &out)) {
        count_records(&reader, buf_bytes(&out));
        good = shard_file_write(r->dir, fd, buf_bytes(&out)) || fail(r, r->dir->error);
        shard->size += out.len;
        out.len = 0;
    }
    shard->term = any_term;
    shard->index.v = r->index;
    shard->keys = reader.n_keys;
    shard->bytes = reader.bytes;
    shard->checksum = reader.prev_checksum;
    buf_free(&out);
    store_export_close(x);
    close(fd);
    return good && (reader.has_trailer || fail(r, strerror(EIO)));
}

bool replay_export(struct replay *r, struct manifest_shard *shards)
{
    bool good = checkpoint_all(r);

    for (uint32_t i = 0; good && i < r->n_stores; i++)
        good = export_shard(r, &shards[i]);
    return good;
}
