/* SPDX-License-Identifier: Apache-2.0 */
/* Applies effects to stores outside a server. See replay.h. */
#include "backup/archive/replay.h"

#include <errno.h>
#include <stdio.h>

#include "base/hash.h"
#include "data/mirror_effects.h"
#include "host/os/entropy.h"
#include "libclient/output/timestamp.h"
#include "libclient/report.h"
#include "store/readers/export.h"

enum {
    MEMTABLE_BYTES_MAX = 128 << 20, /* All stores are written to disk at this size. */
    MEMORY_CHECK_INTERVAL_BYTES = 1 << 20,
    /* Estimated memory use of one effect, which may change a whole page. */
    EFFECT_COST_BYTES = 4096,
    FLUSH_BATCH_KEYS = 4096,
    MOVE_CHUNK_BYTES = 1 << 20,
    POSITION_SLOT_SHIFT = 48,
    ENGINE_MEMORY_BYTES = 128 << 20,
};

static const struct term placeholder_term = {1};

bool replay_open(struct archive_replay *r, struct backup_dir *dir, uint32_t first_shard, uint32_t n,
                 bool encrypts)
{
    const struct kv_rocksdb_config config = {
        .dir = dir->path, .mode = ROCKSDB_CREATE, .memory_bytes = ENGINE_MEMORY_BYTES};
    struct kv_rocksdb_error error;
    bool found;

    *r = (struct archive_replay){dir->mem,
                                 dir,
                                 kv_rocksdb_open(&config, &error),
                                 .index = 1,
                                 .first_shard = first_shard,
                                 .prng = prng_seed(entropy_u64())};
    if (r->engine == NULL) return replay_report_error(r, error.text);
    r->kv = kv_rocksdb_as_kv(r->engine);
    if (encrypts) {
        r->encrypted = encrypted_engine_new(r->mem, r->kv, kv_rocksdb_run_job);
        r->kv = encrypted_engine_as_kv(r->encrypted);
    }
    r->stores = mem_alloc(r->mem, n * sizeof(struct store *));
    for (; r->n_stores < n; r->n_stores++)
        r->stores[r->n_stores] = store_open(
            &(struct store_config){
                .group = {first_shard + r->n_stores}, .kv = r->kv, .mem = r->mem},
            &found);
    return true;
}

void replay_close(struct archive_replay *r)
{
    for (uint32_t i = 0; i < r->n_stores; i++)
        store_free(r->stores[i]);
    mem_free(r->mem, r->stores, r->n_stores * sizeof(struct store *));
    encrypted_engine_free(r->encrypted);
    if (r->engine == NULL) return;
    kv_rocksdb_close(r->engine);
    kv_rocksdb_destroy(r->dir->path);
}

bool replay_report_error(struct archive_replay *r, const char *error)
{
    snprintf(r->io_error, sizeof r->io_error, "%.*s", (int)sizeof r->io_error - 1, error);
    return false;
}

static bool checkpoint_all_stores(struct archive_replay *r)
{
    const struct store_base base = {.index = {r->index}, .term = placeholder_term};

    if (r->checkpoint_index == r->index) return true;
    r->checkpoint_index = r->index;
    for (uint32_t i = 0; i < r->n_stores; i++) {
        struct kv_job *job = store_checkpoint_job(r->stores[i], &base);
        const int error = r->encrypted != NULL ? encrypted_engine_run_job(r->encrypted, job)
                                               : kv_rocksdb_run_job(r->engine, job);
        store_job_done(r->stores[i], job, error);
        if (error != 0) return replay_report_error(r, strerror(error));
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
    /* The index must be above that of the last checkpoint, or the store never writes the change. */
    store_stage(s, (struct log_index){r->index + 1}, e);
    r->unchecked_bytes += EFFECT_COST_BYTES + e->value.len;
}

/* Commits the staged effects, and frees the pages of the collections that they deleted. */
static bool commit_staged_effects(struct archive_replay *r, struct store *s)
{
    uint8_t copy[SYSTEM_KEY_MAX];
    struct bytes key;

    for (;;) {
        store_commit(s, (struct log_index){++r->index});
        if (!checkpoint_if_over_limit(r)) return false;
        if (!store_find_deleted_tree(s, &key)) return true;
        key.at = memcpy(copy, key.at, key.len);
        stage_effect(
            r, s, &(struct effect){.kind = EFFECT_FREE_PAGES, .flags = EFFECT_SYSTEM, .key = key});
    }
}

static bool is_key_selected(const struct key_selection *keys, struct bytes key)
{
    const uint16_t slot = key_slot(key);

    return keys->slot_first <= slot && slot <= keys->slot_last &&
           (keys->skipped_slots == NULL || !keys->skipped_slots[slot]) &&
           (keys->prefix.len == 0 || bytes_equal(manifest_key_prefix(key), keys->prefix));
}

/* Appends an effect that deletes each selected key among the next keys from *from on, and advances
 * *from. Returns whether more keys may follow. */
static bool encode_delete_batch(struct store *s, struct key_position *from,
                                const struct key_selection *keys, struct buf *out)
{
    struct key_position at;
    struct bytes key;
    struct item item;

    for (uint32_t n = 0, skip = 0; n < FLUSH_BATCH_KEYS; n++) {
        if (!store_next_key(s, *from, skip, &at, &key, &item) ||
            at.v >> POSITION_SLOT_SHIFT > keys->slot_last)
            return false;
        skip = at.v == from->v ? skip + 1 : 1;
        *from = at;
        if (!is_key_selected(keys, key)) continue;
        effect_encode(
            out, &(struct effect){.kind = EFFECT_DELETE,
                                  .flags = item_is_tree_type(item.type) ? EFFECT_WAS_COLLECTION : 0,
                                  .key = key});
    }
    return true;
}

/* Stages a PUT or DELETE of an attachment. The export omits the keys that have one. */
static void stage_attachment(struct archive_replay *r, struct store *s, struct effect e)
{
    struct item old;
    const bool exists = store_find_system_item(s, e.key, &old);

    e.flags = EFFECT_SYSTEM | (exists ? 0 : EFFECT_CREATED);
    if (exists != (e.kind == EFFECT_PUT)) stage_effect(r, s, &e);
}

/* Stages, in the store `to`, an effect of `kind` for the attachment of each selected key in `from`. */
static void stage_attachments(struct archive_replay *r, struct store *from, struct store *to,
                              const struct key_selection *keys, enum effect_kind kind)
{
    struct key_walk w = system_kind_walk(SYSTEM_ATTACHMENT);
    struct buf selected = buf_new(r->mem);
    struct bytes key;
    struct item item;

    while (store_walk(from, &w, &key, &item))
        if (is_key_selected(keys, (struct bytes){key.at + 1, key.len - 1}))
            buf_put_blob(&selected, key);
    for (struct cursor in = cursor_of(buf_bytes(&selected)); get_blob(&in, &key);)
        stage_attachment(r, to, (struct effect){.kind = kind, .type = ITEM_STRING, .key = key});
    buf_free(&selected);
}

static bool delete_keys(struct archive_replay *r, struct store *s, const struct key_selection *keys)
{
    struct key_position from = {keys->slot_first << POSITION_SLOT_SHIFT};
    struct buf deletes = buf_new(r->mem);
    struct effect e;

    stage_attachments(r, s, s, keys, EFFECT_DELETE);
    bool ok = commit_staged_effects(r, s), has_more = true;
    while (ok && has_more) {
        deletes.len = 0;
        has_more = encode_delete_batch(s, &from, keys, &deletes);
        for (struct cursor in = cursor_of(buf_bytes(&deletes));
             effect_decode(&in, &e) == EFFECT_OK;)
            stage_effect(r, s, &e);
        ok = commit_staged_effects(r, s);
        store_release_records(s);
    }
    buf_free(&deletes);
    return ok;
}

/* ---- the view through which the effects are validated ---- */

struct replay_entry_context {
    struct archive_replay *replay;
    struct store *store;
    struct key_selection flushed_keys;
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
        entry->has_failed = !delete_keys(entry->replay, entry->store, &entry->flushed_keys);
}

/* Allows any key, but refuses the entry's remaining effects if an earlier flush has failed. */
static enum error_code check_effect_key(void *ctx, const struct effect *e)
{
    const struct replay_entry_context *entry = ctx;

    (void)e;
    return entry->has_failed ? ERROR_CLOSED : ERROR_NONE;
}

/* Stores an attachment, and skips a lock, a fencing token or a request id. */
static enum error_code on_portable_effect(void *ctx, const struct effect *e)
{
    const struct replay_entry_context *entry = ctx;
    struct archive_replay *r = entry->replay;

    if (e->key.at[0] == SYSTEM_ATTACHMENT) stage_attachment(r, entry->store, *e);
    if (e->kind != EFFECT_PUT || e->key.len < 2) return ERROR_NONE;
    r->has_skipped_locks |= e->key.at[0] == SYSTEM_LOCK;
    r->has_skipped_request_ids |= e->key.at[0] == SYSTEM_DEDUP ||
                                  e->key.at[0] == SYSTEM_PAXOS_DEDUP;
    return ERROR_NONE;
}

static void print_bad_entry(const struct replay_entry *e, bool is_invalid)
{
    char text[TIMESTAMP_TEXT_MAX];
    const char *time = e->time_ms != 0 ? timestamp_format(e->time_ms, text)
                                       : "the start of a full backup";

    if (is_invalid)
        print_problem("the backup has a change to keyspace %.*s at %s that is invalid, or that "
                      "needs a newer sennit version; choose an earlier time with --to",
                      BYTES_ARGS(e->keyspace), time);
    else
        print_problem(
            "warning: a change to keyspace %.*s at %s does not match the earlier data, so "
            "a replica may have lost a key; the change was applied as far as possible",
            BYTES_ARGS(e->keyspace), time);
}

bool replay_apply_entry(struct archive_replay *r, uint32_t i, const struct replay_entry *e)
{
    struct replay_entry_context entry = {
        r, r->stores[i], {.slot_first = e->slot_first, .slot_last = e->slot_last}, false};
    const struct view view = {.ctx = &entry,
                              .find = find_item_in_store,
                              .emit = on_effect_emitted,
                              .get_page = get_page_from_store};
    /* No reply is written, but a command_call takes its allocator from the reply buffer. */
    struct buf no_reply = buf_new(r->mem);
    const struct command_call call = {
        .prng = &r->prng, .view = &view, .reply = &(struct reply){.out = &no_reply}};
    struct mirror_effects m = {.call = &call,
                               .check_key = check_effect_key,
                               .emit_portable = on_portable_effect,
                               .resolves_conflicts = true};
    const bool is_invalid = mirror_effects_emit(&m, e->effects) != ERROR_NONE;

    if (entry.has_failed) return false;
    r->has_invalid_entry |= is_invalid;
    if (is_invalid || (m.n_conflicts > 0 && !e->is_state && !r->has_warned)) {
        print_bad_entry(e, is_invalid);
        r->has_warned = true;
    }
    return !is_invalid && commit_staged_effects(r, entry.store);
}

/* ---- moving keys ---- */

static struct store_export *open_export(struct archive_replay *r, uint32_t i)
{
    struct store_export *x = store_export_open(r->mem, r->kv,
                                               (struct group_id){r->first_shard + i});

    check(x != NULL);
    return x;
}

bool replay_read_effects(struct archive_replay *r, uint32_t i,
                         bool (*on_effects)(void *context, struct bytes effects), void *context)
{
    if (!checkpoint_all_stores(r)) return false;
    struct store_export *x = open_export(r, i);
    struct buf chunk = buf_new(r->mem);
    enum export_effects_result result = EXPORT_EFFECTS_CHUNK;
    bool ok = true;

    while (ok && result == EXPORT_EFFECTS_CHUNK) {
        size_t budget = SIZE_MAX;
        chunk.len = 0;
        result = store_export_read_effects(x, MOVE_CHUNK_BYTES, &budget, &chunk);
        ok = result == EXPORT_EFFECTS_CORRUPT ? replay_report_error(r, strerror(EIO))
                                              : on_effects(context, buf_bytes(&chunk));
    }
    buf_free(&chunk);
    store_export_close(x);
    return ok;
}

struct key_copy {
    struct archive_replay *replay;
    uint32_t to;
    const struct key_selection *keys;
};

static bool copy_selected_keys(void *context, struct bytes effects)
{
    const struct key_copy *copy = context;
    struct buf selected = buf_new(copy->replay->mem);
    struct effect e;

    for (struct cursor in = cursor_of(effects); effect_decode(&in, &e) == EFFECT_OK;)
        if (is_key_selected(copy->keys, e.key)) effect_encode(&selected, &e);
    const bool ok = replay_apply_entry(
        copy->replay, copy->to,
        &(struct replay_entry){.effects = buf_bytes(&selected), .keyspace = copy->keys->prefix});
    buf_free(&selected);
    return ok;
}

bool replay_move_keys(struct archive_replay *r, uint32_t from, uint32_t to,
                      const struct key_selection *keys)
{
    if (to != REPLAY_NO_STORE) {
        stage_attachments(r, r->stores[from], r->stores[to], keys, EFFECT_PUT);
        if (!commit_staged_effects(r, r->stores[to])) return false;
    }
    return (to == REPLAY_NO_STORE ||
            replay_read_effects(r, from, copy_selected_keys, &(struct key_copy){r, to, keys})) &&
           delete_keys(r, r->stores[from], keys);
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

bool replay_write_shard_file(struct archive_replay *r, uint32_t i, struct manifest_shard *shard)
{
    shard->shard = r->first_shard + i;
    if (!checkpoint_all_stores(r)) return false;
    struct object_writer *file = shard_file_create(r->dir, shard->shard);
    if (file == NULL) return replay_report_error(r, r->dir->error);

    struct store_export *x = open_export(r, i);
    struct backup_reader reader = {0};
    struct buf out = buf_new(r->mem);
    bool ok = true;

    while (ok && store_export_read(x, 4 * BACKUP_RECORD_MAX, &out)) {
        count_records(&reader, buf_bytes(&out));
        ok = shard_file_write(r->dir, file, buf_bytes(&out)) ||
             replay_report_error(r, r->dir->error);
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
    if (!shard_file_close(r->dir, file, ok) && ok) ok = replay_report_error(r, r->dir->error);
    return ok && (reader.has_trailer || replay_report_error(r, strerror(EIO)));
}
