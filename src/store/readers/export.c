/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes the keys of a shard's last checkpoint as a backup stream
 * (data/backup_format.h). See export.h. */
#include "store/readers/export.h"
#include "base/check.h"
#include "base/hash.h"
#include "base/hmap.h"
#include "base/temporary.h"
#include "data/backup_format.h"
#include "data/collection/chunks.h"
#include "data/feed/portable_item.h"
#include "data/json/rdb/rdb.h"
#include "data/multi/siblings.h"
#include "store/disk/cell_decoder.h"
#include "store/readers/export_dump.h"
#include "store/readers/export_effects.h"

struct store_export {
    struct mem *mem;
    /* The allocator for buffers that would otherwise leak when a corrupt record aborts a read. */
    struct mem *temporary;
    struct checkpoint_reader from; /* Its iterator is at the key being exported. */
    struct backup_writer writer;
    struct group_id group;
    enum { AT_HEAD = 0, AT_KEY, AT_VALUE, AT_DONE } state;
    /* In the state AT_VALUE: the length of the large value being exported, and the bytes
     * written so far. */
    uint64_t length, written_bytes;
    /* Reads the B+tree of the current key, which is a collection (`is_dumping` is set) or a
     * long string (`is_chunked` is set). */
    struct dump_encoder dump;
    bool is_dumping;
    bool may_defer; /* See store_export_allow_deferral(). */
    /* The current value is a long string that is stored in chunks in a B+tree. `dump` has
     * that tree open. */
    bool is_chunked;
    /* For store_export_read_effects(): the reader of the current key, and the number of keys so
     * far. The reader and its buffers belong to `temporary`. */
    struct key_effects *effects;
    uint64_t keys_read;
    /* For store_export_select_key(). `is_pending` means that the key exists and is not open yet. */
    struct {
        bool is_set, is_pending;
        struct data_key at;
        uint8_t suffix[KEY_SUFFIX_MAX];
    } selected;
    /* For store_export_use_full_form(). */
    bool is_full_form, uses_edits;
    uint16_t first_slot, last_slot;
    struct log_index inherited_upto;
    uint8_t portable_kind; /* The kind of system items being read, or 0 while keys are read. */
    bool is_inside_kind;   /* The iterator is at an item of that kind. */

    /* The arguments of store_export_omit_prefix(), and the number of keys omitted so far. */
    bool (*prefix_of)(struct bytes key, struct bytes *prefix);
    struct buf omitted_prefix;
    uint64_t n_omitted;
    struct hmap attached; /* The hashes of the attached keys, which a backup stream omits. */

    struct cell_decoder *cell_decoder; /* The CRDT decoder in MODE multi, else NULL. */
    /* The values of the MODE multi key being exported. Empty if the key's record holds a single
     * plain value. */
    struct sibling_list values;
    uint32_t next_value;
    int64_t expires_at_ms; /* The expiry time of the key that `values` belongs to. */
    bool has_documents;    /* `values` are the DUMP payloads of a whole document's siblings. */
    struct buf encoded;    /* The encoded siblings that `values` points into, if any. */
};

void store_export_set_cell_decoder(struct store_export *x, struct cell_decoder **cells)
{
    x->cell_decoder = *cells;
    *cells = NULL;
}

void store_export_close(struct store_export *x)
{
    if (x->is_dumping || x->is_chunked) dump_encoder_close(&x->dump);
    sibling_list_free(&x->values);
    buf_free(&x->encoded);
    buf_free(&x->omitted_prefix);
    hmap_free(&x->attached);
    if (x->cell_decoder != NULL) cell_decoder_free(x->cell_decoder);
    checkpoint_iter_close(&x->from.iter, x->mem);
    temporary_mem_free(x->temporary);
    mem_free(x->mem, x, sizeof *x);
}

struct store_export *store_export_open(struct mem *mem, struct kv kv, struct group_id group)
{
    struct store_export *x = mem_alloc_zeroed(mem, sizeof *x);
    struct engine_key key;
    struct bytes value;

    x->mem = mem;
    x->temporary = temporary_mem_new(mem);
    x->group = group;
    x->values = sibling_list_new(mem);
    x->encoded = buf_new(mem);
    x->omitted_prefix = buf_new(mem);
    x->attached = hmap_new(mem);
    if (!checkpoint_iter_open(&x->from.iter, kv, mem, group)) {
        store_export_close(x);
        return NULL;
    }
    /* A key in quarantine may have missed writes, so it may be outdated even if its checksum is
     * right. */
    engine_key_for_prefix(&key, 'Q', x->from.iter.root.gen);
    if (checkpoint_iter_get(&x->from.iter, &key, &value)) x->from.corrupt_key = key;
    engine_key_for_prefix(&key, 'U', x->from.iter.root.gen);
    if (checkpoint_iter_get(&x->from.iter, &key, &value)) x->from.corrupt_key = key;
    return x;
}

struct store_base store_export_base(const struct store_export *x)
{
    return root_record_base(&x->from.iter.root);
}

uint64_t store_export_key_count(const struct store_export *x)
{
    return x->from.iter.root.keys;
}

bool store_export_find_system_item(struct store_export *x, struct bytes key, struct bytes *value)
{
    uint8_t suffix[KEY_SUFFIX_MAX];
    struct engine_key at;
    struct item_record r;

    engine_key_for_item(&at, x->from.iter.root.gen, system_item_position(key).v,
                        engine_key_suffix(key, suffix));
    if (!checkpoint_iter_get(&x->from.iter, &at, value)) return false;
    if (!record_decode(*value, &r)) {
        x->from.corrupt_key = at;
        return false;
    }
    *value = r.value;
    return true;
}

void store_export_omit_prefix(struct store_export *x,
                              bool (*prefix_of)(struct bytes key, struct bytes *prefix),
                              struct bytes prefix)
{
    x->prefix_of = prefix_of;
    buf_set(&x->omitted_prefix, prefix);
}

void store_export_allow_deferral(struct store_export *x, struct kv_fetcher fetcher)
{
    x->may_defer = true;
    x->from.iter.fetcher = fetcher;
}

/* ---- the stream ---- */

static bool is_omitted(const struct store_export *x, struct bytes key)
{
    struct bytes prefix;

    return x->prefix_of != NULL && x->prefix_of(key, &prefix) &&
           bytes_equal(prefix, buf_bytes(&x->omitted_prefix));
}

/* Returns the key being exported, given its record. */
static struct bytes current_key(const struct store_export *x, const struct item_record *r)
{
    return (r->flags & RECORD_LONG_KEY) != 0 ? r->key
                                             : checkpoint_iter_data_key(&x->from.iter).suffix;
}

/* Returns false after the last key, or if the iterator has paused (checkpoint_iter.must_seek). */
static bool next_user_key(struct store_export *x, struct item_record *out)
{
    struct checkpoint_record record;
    const enum item_read result = checkpoint_iter_next_or_pause(&x->from.iter, x->may_defer,
                                                                &record);

    /* Stop after the user keys. The internal records (system items) and B+tree pages that
     * sort after them are not exported as keys. */
    if (result == ITEM_READ_END || result == ITEM_READ_PAUSED ||
        (record.has_position && !checkpoint_record_is(&record, POSITION_KEY)))
        return false;
    if (result == ITEM_READ_CORRUPT) checkpoint_fail_on_record(&x->from, record.key);
    *out = record.r;
    return true;
}

/* In MODE multi, a record may hold CRDT state for several data
 * types at once. If clients see the key as a hash, set, sorted set or list, *r then
 * describes that visible value instead of the CRDT state. */
static void resolve_visible_value(const struct store_export *x, struct item_record *r)
{
    if (x->cell_decoder == NULL || !meta_is_crdt_collection(r->meta)) return;

    struct item item = {.value = r->value};
    if (!crdt_collection_to_visible_item(&item, x->cell_decoder->expiry_cutoff_ms)) return;
    r->type = item.type;
    r->expires_at_ms = item.expires_at_ms;
    r->value = item.value;
    r->length = item.value.len;
}

/* Reads and decodes the stored record of the key being exported, and returns its location. */
static struct data_key read_record(struct store_export *x, struct item_record *out)
{
    const struct data_key at = checkpoint_iter_data_key(&x->from.iter);
    checkpoint_read_item(&x->from, &at, out);
    resolve_visible_value(x, out);
    return at;
}

/* Fills x->values with the current MODE multi key's values as VGET returns them: a
 * counter's total, or all concurrent values. */
static void load_sibling_values(struct store_export *x)
{
    struct cell_decoder *c = x->cell_decoder;
    struct item_record r;
    struct visible_state shown;
    const struct data_key at = read_record(x, &r);

    cell_decoder_load(c, &x->from, &at, &r);
    if (!cell_visible_state(&c->cell, c->expiry_cutoff_ms, &shown)) return;
    x->expires_at_ms = shown.expires_at_ms;
    sibling_list_load_cell(&x->values, &c->cell, &shown, c->expiry_cutoff_ms);
}

/* Replaces the JSON texts in x->encoded with their payloads, and lists those in x->values. */
static void list_documents(struct store_export *x)
{
    struct buf payloads = buf_new(x->encoded.mem), payload = payloads;
    struct bytes text;

    for (struct cursor in = cursor_of(buf_bytes(&x->encoded)); get_blob(&in, &text);) {
        payload.len = 0;
        json_rdb_put_payload(&payload, text);
        buf_put_blob(&payloads, buf_bytes(&payload));
    }
    buf_free(&payload);
    buf_free(&x->encoded);
    x->encoded = payloads;
    sibling_list_decode(&x->values, buf_bytes(&x->encoded));
    x->has_documents = x->values.n > 0;
}

/* Fills x->values if the current MODE multi key is a whole document with several versions, whose
 * nodes are all in its tree. Updates `r`, which describes the visible value. */
static void load_sibling_documents(struct store_export *x, struct item_record *r)
{
    struct data_key at = checkpoint_iter_data_key(&x->from.iter);

    checkpoint_read_item(&x->from, &at, r);
    x->encoded.len = 0;
    cell_decoder_put_documents(x->cell_decoder, &x->from, r, &x->encoded);
    list_documents(x);
    (void)read_record(x, r);
    x->expires_at_ms = r->expires_at_ms;
}

/* Fills x->values from a record that a restore has built from the full feed of MODE multi. */
static void load_encoded_siblings(struct store_export *x, const struct item_record *r)
{
    const struct data_key at = checkpoint_iter_data_key(&x->from.iter);

    x->encoded.len = 0;
    if ((r->flags & RECORD_PIECES) != 0)
        checkpoint_read_pieces(&x->from, &at, r->length, &x->encoded);
    else
        buf_put(&x->encoded, r->value.at, r->value.len);
    x->expires_at_ms = r->expires_at_ms;
    if (meta_is_document_siblings(r->meta))
        list_documents(x);
    else
        sibling_list_decode(&x->values, buf_bytes(&x->encoded));
}

/* Moves to the next system item of this kind. Returns false after the last one. */
static bool next_item_of_kind(struct store_export *x, uint8_t kind, struct checkpoint_record *out)
{
    struct engine_key first;

    engine_key_for_item(&first, x->from.iter.root.gen, system_kind_start(kind).v, BYTES_OF(""));
    const enum item_read result = x->is_inside_kind
                                      ? checkpoint_iter_next(&x->from.iter, out)
                                      : checkpoint_iter_seek(&x->from.iter, &first, out);
    x->is_inside_kind = result != ITEM_READ_END &&
                        !(out->has_position &&
                          out->at.position >= system_kind_start((uint8_t)(kind + 1)).v);
    if (x->is_inside_kind && result == ITEM_READ_CORRUPT)
        checkpoint_fail_on_record(&x->from, out->key);
    return x->is_inside_kind;
}

/* Lists the keys that end with a lock, and rewinds the iterator. A backup has no locks. */
static void list_attached_keys(struct store_export *x)
{
    struct checkpoint_record record;

    while (x->cell_decoder == NULL && next_item_of_kind(x, SYSTEM_ATTACHMENT, &record)) {
        const struct bytes item_key = current_key(x, &record.r);
        hmap_put(&x->attached, hash64((struct bytes){item_key.at + 1, item_key.len - 1}), x);
    }
    x->from.iter.key.len = 0;
}

static bool is_attached(struct store_export *x, struct item_record *r)
{
    uint8_t item_key[SYSTEM_KEY_MAX] = {SYSTEM_ATTACHMENT};
    struct bytes key = current_key(x, r), value;

    if (key.len == 0 || key.len >= sizeof item_key || hmap_find(&x->attached, hash64(key)) == NULL)
        return false;
    memcpy(item_key + 1, key.at, key.len);
    if (store_export_find_system_item(x, (struct bytes){item_key, 1 + key.len}, &value))
        return true;
    (void)read_record(x, r);
    return false;
}

static bool find_next_exported_key(struct store_export *x, struct item_record *r)
{
    while (next_user_key(x, r)) {
        resolve_visible_value(x, r);
        x->values.n = x->next_value = 0;
        x->has_documents = false;
        if (r->type == ITEM_TOMBSTONE) continue;
        if (is_omitted(x, current_key(x, r)) || (x->attached.count > 0 && is_attached(x, r))) {
            x->n_omitted++;
            continue;
        }
        if (meta_is_siblings(r->meta)) load_encoded_siblings(x, r);
        if (r->type == ITEM_JSON && x->cell_decoder != NULL && x->cell_decoder->has_whole_documents)
            load_sibling_documents(x, r);
        if (x->cell_decoder == NULL || item_is_tree_type(r->type)) return true;
        if (r->meta.len > 0 && !meta_is_crdt_collection(r->meta)) return true;
        load_sibling_values(x);
        if (x->values.n > 0) return true;
    }
    return false;
}

/* Returns the current value's bytes from offset `from` on. For a large value that the
 * storage engine holds in 1 MB pieces, the result ends where that piece ends. */
static struct bytes read_value_from(struct store_export *x, uint64_t from)
{
    struct item_record r;
    const struct data_key of = read_record(x, &r);
    const struct bytes full_value = x->next_value > 0 ? x->values.at[x->next_value - 1] : r.value;
    if (x->next_value > 0 || (r.flags & RECORD_PIECES) == 0)
        return (struct bytes){full_value.at + from, full_value.len - from};

    const uint64_t at = from % STORE_PIECE_BYTES;
    const struct bytes run = checkpoint_read_piece(&x->from, &of, r.length,
                                                   (uint32_t)(from / STORE_PIECE_BYTES));
    return (struct bytes){run.at + at, run.len - at};
}

static_assert(STORE_PIECE_BYTES % BACKUP_PIECE_BYTES == 0, "a piece lies in one run");

/* Appends a KEY record to the backup stream for the current key. A MODE multi key with
 * several concurrent values gets one record per call, each with the next value. */
static void put_key_record(struct store_export *x, struct buf *out, const struct item_record *r)
{
    const bool is_sibling = x->next_value < x->values.n;
    const struct bytes value = is_sibling ? x->values.at[x->next_value++] : r->value;

    x->length = is_sibling ? value.len : r->length;
    x->written_bytes = 0;
    x->state = x->length > BACKUP_PIECE_BYTES ? AT_VALUE : AT_KEY;
    backup_put_key(&x->writer, out, x->has_documents ? ITEM_JSON : r->type,
                   is_sibling ? x->expires_at_ms : r->expires_at_ms, current_key(x, r), x->length,
                   x->state == AT_VALUE ? (struct bytes){NULL, 0} : value);
}

/* A large collection is exported in several parts, each a complete DUMP payload. Writes
 * the next part to the backup stream. Returns false if no part is left. */
static bool put_next_dump_part(struct store_export *x, struct buf *out)
{
    const struct backup_key_part part = {x->dump.n_done, x->dump.n_elements};
    struct buf value = buf_new(x->temporary);
    struct item_record r;

    x->is_dumping = dump_encoder_next_part(&x->dump, &x->length);
    if (!x->is_dumping) {
        dump_encoder_close(&x->dump);
        return false;
    }
    (void)read_record(x, &r);
    x->written_bytes = 0;
    x->state = x->length > BACKUP_PIECE_BYTES ? AT_VALUE : AT_KEY;
    if (x->state == AT_KEY) dump_encoder_read(&x->dump, x->length, &value);
    if (x->state == AT_VALUE || x->dump.n_done - part.n_before < part.n_total ||
        x->dump.c.ttls.count > 0)
        backup_put_part(&x->writer, out, part);
    backup_put_key(&x->writer, out, r.type, r.expires_at_ms, current_key(x, &r), x->length,
                   buf_bytes(&value));
    buf_free(&value);
    return true;
}

/* Appends the next `len` bytes of a long string that is stored as a tree of chunks. The
 * backup contains the value as a plain string. */
static void read_chunks(struct store_export *x, uint64_t len, struct buf *out)
{
    chunks_read(&x->dump.c.tree, x->written_bytes, len, out);
    x->is_chunked = x->written_bytes + len < x->length;
    if (!x->is_chunked) dump_encoder_close(&x->dump);
}

static void put_chunked_string(struct store_export *x, struct buf *out, const struct item_record *r)
{
    struct buf value = buf_new(x->temporary);

    dump_encoder_open(&x->dump, &x->from, x->temporary, r);
    x->is_chunked = true;
    x->length = chunks_string_len(&x->dump.c.tree);
    x->written_bytes = 0;
    x->state = x->length > BACKUP_PIECE_BYTES ? AT_VALUE : AT_KEY;
    if (x->state == AT_KEY) read_chunks(x, x->length, &value);
    backup_put_key(&x->writer, out, ITEM_STRING, r->expires_at_ms, current_key(x, r), x->length,
                   buf_bytes(&value));
    buf_free(&value);
}

/* Fails unless the export has found all keys. Corruption of the engine's own structure can hide
 * records that are intact. */
static void verify_key_count(struct store_export *x, uint64_t exported)
{
    if (x->cell_decoder == NULL && exported + x->n_omitted < x->from.iter.root.keys)
        checkpoint_fail_missing(&x->from);
}

static void put_next_key(struct store_export *x, struct buf *out)
{
    struct item_record r;

    if (x->is_dumping && put_next_dump_part(x, out)) return;
    if (x->next_value < x->values.n) {
        (void)read_record(x, &r);
        put_key_record(x, out, &r);
    } else if (!find_next_exported_key(x, &r)) {
        if (x->from.iter.must_seek) return;
        verify_key_count(x, x->writer.n_keys);
        backup_put_trailer(&x->writer, out);
        x->state = AT_DONE;
    } else if (x->values.n > 1) {
        backup_put_siblings(&x->writer, out, x->values.n);
    } else if (r.type == ITEM_CHUNKED_STRING) {
        put_chunked_string(x, out, &r);
    } else if (item_is_tree_type(r.type) && !x->has_documents) {
        dump_encoder_open(&x->dump, &x->from, x->temporary, &r);
        /* A collection is exported in one or more parts, so the first put_next_dump_part() call
         * always writes one. */
        check(put_next_dump_part(x, out));
    } else {
        put_key_record(x, out, &r);
    }
}

static void put_value_piece(struct store_export *x, struct buf *out)
{
    const uint64_t left = x->length - x->written_bytes;
    const uint64_t len = left < BACKUP_PIECE_BYTES ? left : BACKUP_PIECE_BYTES;
    struct buf scratch = buf_new(x->temporary);

    if (x->is_dumping) dump_encoder_read(&x->dump, len, &scratch);
    if (x->is_chunked) read_chunks(x, len, &scratch);
    const struct bytes run = scratch.len > 0 ? buf_bytes(&scratch)
                                             : read_value_from(x, x->written_bytes);
    check(run.len >= len);
    backup_put_piece(&x->writer, out, (struct bytes){run.at, len});
    buf_free(&scratch);
    x->written_bytes += len;
    if (x->written_bytes == x->length) x->state = AT_KEY;
}

struct read_args {
    struct store_export *x;
    struct buf *out;
    size_t len_max;
};

static void put_records(const void *arg)
{
    const struct read_args *r = arg;
    struct store_export *x = r->x;
    struct buf *out = r->out;

    while (x->state != AT_DONE && out->len + BACKUP_RECORD_MAX <= r->len_max) {
        if (x->is_dumping || x->is_chunked) dump_encoder_release_records(&x->dump);
        switch (x->state) {
        case AT_HEAD:
            list_attached_keys(x);
            backup_put_head(&x->writer, out, x->group, x->from.iter.root.term,
                            x->from.iter.root.index);
            x->state = AT_KEY;
            break;
        case AT_KEY: put_next_key(x, out); break;
        case AT_VALUE: put_value_piece(x, out); break;
        case AT_DONE: break;
        }
        if (x->from.iter.must_seek) return;
    }
}

bool store_export_read(struct store_export *x, size_t bytes_max, struct buf *out)
{
    check(bytes_max >= BACKUP_RECORD_MAX);
    const size_t begin = out->len;

    if (x->from.corrupt_key.len > 0 ||
        !unwind_try(&x->from.unwind, put_records, &(struct read_args){x, out, begin + bytes_max}))
        out->len = begin;
    return out->len > begin || x->from.iter.must_seek;
}

/* ---- effects ---- */

struct read_effects_args {
    struct store_export *x;
    size_t chunk_bytes, *budget;
    struct buf *chunk;
};

void store_export_use_full_form(struct store_export *x, uint16_t first_slot, uint16_t last_slot,
                                struct log_index inherited_upto)
{
    x->is_full_form = true;
    x->inherited_upto = inherited_upto;
    x->first_slot = first_slot;
    x->last_slot = last_slot;
}

void store_export_use_edits(struct store_export *x)
{
    x->uses_edits = true;
}

struct log_index store_export_select_key(struct store_export *x, struct bytes key)
{
    struct data_key *at = &x->selected.at;
    struct engine_key stored;
    struct item_record r;
    struct bytes value;

    x->state = AT_KEY;
    x->selected.is_set = true;
    at->position = key_position_of(key).v;
    at->suffix = engine_key_suffix(key, x->selected.suffix);
    engine_key_for_item(&stored, x->from.iter.root.gen, at->position, at->suffix);
    x->selected.is_pending = checkpoint_iter_get(&x->from.iter, &stored, &value);
    return x->selected.is_pending && record_decode(value, &r) ? r.changed_at_index
                                                              : x->from.iter.root.index;
}

static void open_selected_key(struct store_export *x)
{
    struct item_record r;

    if (!x->selected.is_pending) {
        x->state = AT_DONE;
        return;
    }
    x->selected.is_pending = false;
    checkpoint_read_item(&x->from, &x->selected.at, &r);
    if (r.type != ITEM_TOMBSTONE) key_effects_open(x->effects, &x->selected.at, &r, x->uses_edits);
}

/* Moves to the next key, and starts reading it as effects unless it is omitted. */
static void open_next_key(struct store_export *x)
{
    struct item_record r;

    if (!next_user_key(x, &r)) {
        if (x->from.iter.must_seek) return;
        verify_key_count(x, x->keys_read);
        x->portable_kind = SYSTEM_DEDUP;
        if (!x->is_full_form) x->state = AT_DONE;
        return;
    }
    if (r.type == ITEM_TOMBSTONE) return;
    x->keys_read++;
    if (x->is_full_form && is_omitted(x, current_key(x, &r))) return;
    const struct data_key at = checkpoint_iter_data_key(&x->from.iter);
    key_effects_open(x->effects, &at, &r, x->uses_edits);
}

/* Appends the next request id, fencing token, lock or attachment, in that order. The lock reset
 * follows the token, so a shard that has never granted a lock has none. */
static void put_portable_item(struct store_export *x, struct buf *out)
{
    struct checkpoint_record record;
    struct bytes name;

    if (!next_item_of_kind(x, x->portable_kind, &record)) {
        if (x->portable_kind == SYSTEM_ATTACHMENT) x->state = AT_DONE;
        x->portable_kind = x->portable_kind == SYSTEM_DEDUP           ? SYSTEM_FENCING_TOKEN
                           : x->portable_kind == SYSTEM_FENCING_TOKEN ? SYSTEM_LOCK
                                                                      : SYSTEM_ATTACHMENT;
        return;
    }
    const bool omits_value = x->portable_kind == SYSTEM_DEDUP &&
                             record.r.changed_at_index.v <= x->inherited_upto.v;
    const struct effect e = {.kind = EFFECT_PUT,
                             .flags = EFFECT_SYSTEM,
                             .type = ITEM_STRING,
                             .key = current_key(x, &record.r),
                             .value = omits_value ? BYTES_OF("") : record.r.value};
    if (!portable_effect_key(&e, &name) || !is_omitted(x, name)) effect_encode(out, &e);
    if (x->portable_kind == SYSTEM_FENCING_TOKEN)
        lock_reset_encode(out, x->first_slot, x->last_slot);
}

static bool is_chunk_full(const struct read_effects_args *r)
{
    return r->chunk->len >= r->chunk_bytes && !key_effects_is_partial(r->x->effects);
}

static void put_effects(const void *arg)
{
    /* The cost of finding one effect, in the unit of the read budget (bytes). */
    enum { EFFECT_WORK = 64 };
    const struct read_effects_args *r = arg;
    struct store_export *x = r->x;

    key_effects_release_records(x->effects);
    while (*r->budget > 0 && x->state != AT_DONE && !is_chunk_full(r)) {
        const size_t before = r->chunk->len;
        if (x->portable_kind != 0)
            put_portable_item(x, r->chunk);
        else if (!key_effects_next(x->effects, r->chunk))
            (x->selected.is_set ? open_selected_key : open_next_key)(x);
        const size_t work = EFFECT_WORK + r->chunk->len - before;
        *r->budget -= work < *r->budget && !x->from.iter.must_seek ? work : *r->budget;
    }
}

enum export_effects_result store_export_read_effects(struct store_export *x, size_t chunk_bytes,
                                                     size_t *budget, struct buf *chunk)
{
    const struct read_effects_args r = {x, chunk_bytes, budget, chunk};

    check(x->cell_decoder == NULL && chunk_bytes > 0);
    if (x->effects == NULL) x->effects = key_effects_new(&x->from, x->temporary);
    if (x->from.corrupt_key.len > 0 || !unwind_try(&x->from.unwind, put_effects, &r))
        return EXPORT_EFFECTS_CORRUPT;
    if (x->state == AT_DONE) return EXPORT_EFFECTS_END;
    return is_chunk_full(&r) ? EXPORT_EFFECTS_CHUNK : EXPORT_EFFECTS_MORE;
}

bool store_export_failed(const struct store_export *x, struct bytes *stored_key)
{
    *stored_key = engine_key_bytes(&x->from.corrupt_key);
    return stored_key->len > 0;
}
