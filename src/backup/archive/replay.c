/* SPDX-License-Identifier: Apache-2.0 */
/* Applies effects to stores outside a server. See replay.h. */
#include "backup/archive/replay.h"

#include <errno.h>

#include "base/hash.h"
#include "data/mirror_effects.h"
#include "host/os/entropy.h"
#include "host/os/log.h"
#include "libclient/report.h"
#include "store/disk/export.h"

enum {
    MEMTABLE_BYTES_MAX = 128 << 20, /* All stores are written to disk at this size. */
    MEMORY_CHECK_INTERVAL_BYTES = 1 << 20,
    /* Estimated memory use of one effect, which may change a whole page. */
    EFFECT_COST_BYTES = 4096,
    FLUSH_BATCH_KEYS = 4096,
    POSITION_SLOT_SHIFT = 48,
    ENGINE_MEMORY_BYTES = 128 << 20,
};

static const struct term placeholder_term = {1};

bool replay_open(struct archive_replay *r, struct backup_dir *dir,
                 const struct manifest_shard *shards, uint32_t n)
{
    const struct kv_rocksdb_config config = {
        .dir = dir->path, .mode = ROCKSDB_CREATE, .memory_bytes = ENGINE_MEMORY_BYTES};
    struct kv_rocksdb_error error;
    bool found;

    *r = (struct archive_replay){dir->mem, dir, kv_rocksdb_open(&config, &error), .index = 1,
                                 .prng = prng_seed(entropy_u64())};
    if (r->engine == NULL) {
        print_problem("cannot create a store in %s: %s", dir->path, error.text);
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

void replay_close(struct archive_replay *r)
{
    for (uint32_t i = 0; i < r->n_stores; i++)
        store_free(r->stores[i]);
    mem_free(r->mem, r->stores, r->n_stores * sizeof(struct store *));
    if (r->engine == NULL) return;
    kv_rocksdb_close(r->engine);
    kv_rocksdb_destroy(r->dir->path);
}

static bool report_rebuild_error(const struct archive_replay *r, const char *error)
{
    print_problem("cannot rebuild the data in %s: %s; the restore needs free space for about three "
                  "times the size of the data, and --work-dir chooses another place",
                  r->dir->path, error);
    return false;
}

static bool checkpoint_all_stores(struct archive_replay *r)
{
    const struct store_base base = {.index = {r->index}, .term = placeholder_term};

    for (uint32_t i = 0; i < r->n_stores; i++) {
        struct kv_job *job = store_checkpoint_job(r->stores[i], &base);
        const int error = kv_rocksdb_run_job(r->engine, job);
        store_job_done(r->stores[i], job, error);
        if (error != 0) return report_rebuild_error(r, strerror(error));
    }
    for (uint32_t i = 0; i < r->n_stores; i++) {
        store_renew_reader(r->stores[i]);
        while (store_trim_memory(r->stores[i])) {
        }
    }
    return true;
}

static bool checkpoint_if_over_limit(struct archive_replay *r)
{
    uint64_t bytes = 0;

    if (r->unchecked_bytes < MEMORY_CHECK_INTERVAL_BYTES) return true;
    for (uint32_t i = 0; i < r->n_stores; i++)
        store_release_records(r->stores[i]);
    r->unchecked_bytes = 0;
    for (uint32_t i = 0; i < r->n_stores; i++)
        bytes += store_memtable_bytes(r->stores[i]);
    return bytes < MEMTABLE_BYTES_MAX || checkpoint_all_stores(r);
}

static void stage_effect(struct archive_replay *r, struct store *s, const struct effect *e)
{
    store_stage(s, (struct log_index){r->index}, e);
    r->unchecked_bytes += EFFECT_COST_BYTES + e->value.len;
}

/* Commits the staged effects, and frees the pages of the collections that they deleted. */
static bool commit_staged_effects(struct archive_replay *r, struct store *s)
{
    uint8_t copy[SYSTEM_KEY_MAX];
    struct bytes key;

    for (;;) {
        store_commit(s, (struct log_index){r->index++});
        if (!checkpoint_if_over_limit(r)) return false;
        if (!store_find_deleted_tree(s, &key)) return true;
        key.at = memcpy(copy, key.at, key.len);
        stage_effect(
            r, s, &(struct effect){.kind = EFFECT_FREE_PAGES, .flags = EFFECT_SYSTEM, .key = key});
    }
}

/* Appends an effect that deletes each of the next keys from *from up to the hash slot
 * `slot_last`, and advances *from. */
static void encode_delete_batch(struct store *s, struct key_position *from, uint64_t slot_last,
                                struct buf *out)
{
    struct key_position at;
    struct bytes key;
    struct item item;

    for (uint32_t n = 0, skip = 0; n < FLUSH_BATCH_KEYS; n++) {
        if (!store_next_key(s, *from, skip, &at, &key, &item) ||
            at.v >> POSITION_SLOT_SHIFT > slot_last)
            return;
        skip = at.v == from->v ? skip + 1 : 1;
        *from = at;
        effect_encode(
            out, &(struct effect){.kind = EFFECT_DELETE,
                                  .flags = item_is_tree_type(item.type) ? EFFECT_WAS_COLLECTION : 0,
                                  .key = key});
    }
}

static bool delete_keys_in_slots(struct archive_replay *r, struct store *s, uint64_t slot_first,
                                 uint64_t slot_last)
{
    struct key_position from = {slot_first << POSITION_SLOT_SHIFT};
    struct buf deletes = buf_new(r->mem);
    struct effect e;
    bool ok = commit_staged_effects(r, s);

    do {
        deletes.len = 0;
        encode_delete_batch(s, &from, slot_last, &deletes);
        for (struct cursor in = cursor_of(buf_bytes(&deletes));
             effect_decode(&in, &e) == EFFECT_OK;)
            stage_effect(r, s, &e);
        ok = ok && commit_staged_effects(r, s);
    } while (ok && deletes.len > 0);
    buf_free(&deletes);
    return ok;
}

/* ---- the view through which the effects are validated ---- */

struct replay_entry_context {
    struct archive_replay *replay;
    struct store *store;
    uint64_t slot_first, slot_last;
    bool has_failed;
};

static bool find_item_in_store(void *ctx, struct bytes key, struct item *out)
{
    const struct replay_entry_context *entry = ctx;

    return store_find(entry->store, key, out);
}

static struct bytes get_page_from_store(void *ctx, struct tree_id id, uint64_t number)
{
    const struct replay_entry_context *entry = ctx;

    return store_get_page(entry->store, id, number);
}

static void on_effect_emitted(void *ctx, const struct effect *e)
{
    struct replay_entry_context *entry = ctx;

    if (e->kind != EFFECT_FLUSH)
        stage_effect(entry->replay, entry->store, e);
    else
        entry->has_failed = !delete_keys_in_slots(entry->replay, entry->store, entry->slot_first,
                                                  entry->slot_last);
}

/* Allows any key, but refuses the entry's remaining effects if an earlier flush has failed. */
static enum error_code check_effect_key(void *ctx, const struct effect *e)
{
    const struct replay_entry_context *entry = ctx;

    (void)e;
    return entry->has_failed ? ERROR_CLOSED : ERROR_NONE;
}

enum replay_result replay_apply_effects(struct archive_replay *r, uint32_t i, struct bytes effects,
                                        uint64_t slot_first, uint64_t slot_last)
{
    struct replay_entry_context entry = {r, r->stores[i], slot_first, slot_last, false};
    const struct view view = {.ctx = &entry,
                              .find = find_item_in_store,
                              .emit = on_effect_emitted,
                              .get_page = get_page_from_store};
    /* No reply is written, but a command_call takes its allocator from the reply buffer. */
    struct buf no_reply = buf_new(r->mem);
    const struct command_call call = {
        .prng = &r->prng, .view = &view, .reply = &(struct reply){.out = &no_reply}};
    struct mirror_effects m = {
        .call = &call, .check_key = check_effect_key, .resolves_conflicts = true};
    const enum error_code refusal = mirror_effects_emit(&m, effects);

    r->n_conflicts += m.n_conflicts;
    if (entry.has_failed) return REPLAY_FAILED;
    if (refusal != ERROR_NONE) return REPLAY_INVALID;
    return commit_staged_effects(r, entry.store) ? REPLAY_APPLIED : REPLAY_FAILED;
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

static bool export_shard(struct archive_replay *r, struct manifest_shard *shard)
{
    struct object_writer *file = shard_file_create(r->dir, shard->shard);
    if (file == NULL) return report_rebuild_error(r, r->dir->error);

    struct store_export *x = store_export_open(r->mem, kv_rocksdb_as_kv(r->engine),
                                               (struct group_id){shard->shard});
    struct backup_reader reader = {0};
    struct buf out = buf_new(r->mem);
    bool ok = true;

    check(x != NULL);
    while (ok && store_export_read(x, 4 * BACKUP_RECORD_MAX, &out)) {
        count_records(&reader, buf_bytes(&out));
        ok = shard_file_write(r->dir, file, buf_bytes(&out)) ||
             report_rebuild_error(r, r->dir->error);
        shard->file_bytes += out.len;
        out.len = 0;
    }
    shard->term = placeholder_term;
    shard->index.v = r->index;
    shard->n_keys = reader.n_keys;
    shard->value_bytes = reader.bytes;
    shard->checksum = reader.prev_checksum;
    buf_free(&out);
    store_export_close(x);
    if (!shard_file_close(r->dir, file, ok) && ok) ok = report_rebuild_error(r, r->dir->error);
    return ok && (reader.has_trailer || report_rebuild_error(r, strerror(EIO)));
}

bool replay_write_shard_files(struct archive_replay *r, struct manifest_shard *shards)
{
    bool ok = checkpoint_all_stores(r);

    for (uint32_t i = 0; ok && i < r->n_stores; i++)
        ok = export_shard(r, &shards[i]);
    return ok;
}
