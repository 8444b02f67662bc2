/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes the keys of a shard's last checkpoint as a backup stream
 * (data/backup_format.h). See export.h. */
#include "store/disk/export.h"
#include "base/check.h"
#include "base/temporary.h"
#include "data/backup_format.h"
#include "data/multi/merged.h"
#include "data/string/chunks.h"
#include "store/disk/export_dump.h"
#include "store/disk/export_effects.h"
#include "store/multi/cells.h"

struct store_export {
    struct kv kv;
    struct mem *mem;
    struct mem *temporary; /* For the buffers that a corrupt record can leave behind. */
    struct kv_reader *reader;
    struct checkpoint_reader from;
    struct root root;
    struct backup_writer writer;
    struct group_id group;
    enum { AT_HEAD = 0, AT_KEY, AT_VALUE, AT_DONE } at;
    /* Storage engine key of the item being exported. Its length is 0 before the first
     * item. */
    struct ekey key;
    /* In the state AT_VALUE: the length of the large value being exported, and the bytes
     * written so far. */
    uint64_t length, given;
    /* Reads the B+tree of the current key, which is a collection (`dumps` is set) or a
     * long string (`chunks` is set). */
    struct dump_out dump;
    bool dumps;
    /* The current value is a long string that is stored in chunks in a B+tree. `dump` has
     * that tree open. */
    bool chunks;
    /* For store_export_effects(): the reader of the current key, and the number of keys so
     * far. The reader and its buffers belong to `temporary`. */
    struct key_effects *effects;
    uint64_t keys_read;

    /* The arguments of store_export_omit(), and the number of keys omitted so far. */
    bool (*prefix_of)(struct bytes key, struct bytes *prefix);
    struct buf omitted_prefix;
    uint64_t omitted;

    struct cells *cells; /* The CRDT decoder in MODE multi, else NULL. */
    /* MODE multi: the concurrent values of the key being exported, latest last. Unused if
     * the key's record holds a single plain value. */
    const struct version **values;
    uint32_t n_values, next, values_cap;
    int64_t until_ms; /* The expiry time of the key that `values` belongs to. */
    /* MODE multi: a value that is computed for the backup instead of read from disk. It
     * is a counter's total, or the result of merging a key's concurrent values. */
    struct version count;
    struct buf sum; /* The buffer that holds the bytes of count.value. */
};

void store_export_take_cells(struct store_export *x, struct cells **cells)
{
    x->cells = *cells;
    *cells = NULL;
}

void store_export_close(struct store_export *x)
{
    if (x->dumps || x->chunks) dump_out_close(&x->dump);
    mem_free(x->mem, x->values, x->values_cap * sizeof *x->values);
    buf_free(&x->sum);
    buf_free(&x->omitted_prefix);
    if (x->cells != NULL) cells_free(x->cells);
    x->kv.ops->reader_close(x->kv.engine, x->reader);
    root_free(&x->root, x->mem);
    temporary_free(x->temporary);
    mem_free(x->mem, x, sizeof *x);
}

struct store_export *store_export_open(struct mem *mem, struct kv kv, struct group_id group)
{
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    struct ekey key;
    struct bytes value;
    ekey_root(&key, group);
    if (!kv.ops->get(reader, ekey_bytes(&key), &value)) {
        kv.ops->reader_close(kv.engine, reader);
        return NULL;
    }
    struct store_export *x = mem_zero(mem, sizeof *x);
    x->kv = kv;
    x->mem = mem;
    x->temporary = temporary_new(mem);
    x->reader = reader;
    x->group = group;
    x->sum = buf_new(mem);
    x->omitted_prefix = buf_new(mem);
    const bool has_root = root_decode(value, mem, &x->root);
    x->from = (struct checkpoint_reader){.ops = kv.ops, .reader = reader, .gen = x->root.gen};
    /* A key in quarantine may be outdated although its checksum is right. */
    ekey_kind(&key, 'Q', x->root.gen);
    if (kv.ops->get(reader, ekey_bytes(&key), &value)) x->from.corrupt = key;
    ekey_kind(&key, 'U', x->root.gen);
    if (kv.ops->get(reader, ekey_bytes(&key), &value)) x->from.corrupt = key;
    if (has_root && x->root.towards.v == 0) return x;
    store_export_close(x);
    return NULL;
}

struct store_base store_export_base(const struct store_export *x)
{
    return root_base(&x->root);
}

uint64_t store_export_keys(const struct store_export *x)
{
    return x->root.keys;
}

bool store_export_find_system(struct store_export *x, struct bytes key, struct bytes *value)
{
    uint8_t suffix[SUFFIX_MAX];
    struct ekey at;
    struct record r;

    ekey_data(&at, x->root.gen, system_place_of(key).v, suffix_of(key, suffix));
    if (!x->kv.ops->get(x->reader, ekey_bytes(&at), value)) return false;
    if (!record_decode(*value, &r)) {
        x->from.corrupt = at;
        return false;
    }
    *value = r.value;
    return true;
}

void store_export_omit(struct store_export *x,
                       bool (*prefix_of)(struct bytes key, struct bytes *prefix),
                       struct bytes prefix)
{
    x->prefix_of = prefix_of;
    x->omitted_prefix.len = 0;
    buf_put(&x->omitted_prefix, prefix.at, prefix.len);
}

/* ---- the stream ---- */

static bool is_omitted(const struct store_export *x, struct bytes key)
{
    struct bytes prefix;

    return x->prefix_of != NULL && x->prefix_of(key, &prefix) &&
           bytes_equal(prefix, buf_bytes(&x->omitted_prefix));
}

static bool next_key(struct store_export *x, struct bytes *key, struct bytes *value)
{
    const struct kv_ops *ops = x->kv.ops;
    struct data_key at;

    ops->release(x->reader, NULL, 0);
    if (x->key.len > 0) {
        if (!ops->next(x->reader, key, value)) return false;
    } else {
        ekey_kind(&x->key, 'D', x->root.gen);
        if (!ops->seek(x->reader, ekey_bytes(&x->key), key, value)) return false;
    }
    if (!ekey_is_of(*key, 'D', x->root.gen)) return false;
    /* Stop after the user keys. The internal records (system items) and B+tree pages that
     * sort after them are not exported as keys. */
    return !data_key_decode(*key, &at) || key_place_kind((struct key_place){at.place}) == PLACE_KEY;
}

/* In MODE multi, a record may hold CRDT state for several data
 * types at once. If clients see the key as a hash, set, sorted set or list, *r then
 * describes that visible value instead of the CRDT state. */
static void show(const struct store_export *x, struct record *r)
{
    if (x->cells == NULL || !meta_is_crdt_collection(r->meta)) return;

    struct item item = {.value = r->value};
    if (!crdt_collection_show(&item, x->cells->from_ms)) return;
    r->type = item.type;
    r->deadline_ms = item.deadline_ms;
    r->value = item.value;
    r->length = item.value.len;
}

/* Reads and decodes the stored record of the key being exported, x->key. */
static void read_record(struct store_export *x, struct data_key *at, struct record *out)
{
    check(data_key_decode(ekey_bytes(&x->key), at));
    checkpoint_item(&x->from, at, out);
    show(x, out);
}

/* Fills x->values with the current MODE multi key's values as VGET returns them: a
 * counter's total, or all concurrent values. */
static void unpack(struct store_export *x)
{
    struct cells *c = x->cells;
    const uint32_t cap = x->values_cap;
    struct data_key at;
    struct record r;
    struct shown shown;

    read_record(x, &at, &r);
    cells_load(c, &x->from, &at, &r);
    if (!cell_shown(&c->cell, c->from_ms, &shown)) return;
    x->until_ms = shown.deadline_ms;
    if (cap <= c->cell.reg.n) {
        x->values_cap = c->cell.reg.n + 1;
        x->values = mem_resize(x->mem, x->values, cap * sizeof *x->values,
                               x->values_cap * sizeof *x->values);
    }
    if (!shown.counts) x->n_values = reg_alive(&c->cell.reg, c->from_ms, x->values);
    if (!shown.counts && shown.value->rule.len == 0) return;
    /* This key has a merge rule that combines its concurrent values, or is a counter. A
     * key restored from a backup has no merge rule, so the backup stores the combined
     * value. */
    x->count.value = merged_value(&c->cell, &shown, ITEM_STRING, c->from_ms, &x->sum);
    if (!shown.counts && !merged_loses_nothing(&c->cell.reg, c->from_ms)) {
        x->count.dot = shown.value->dot;
        x->values[x->n_values - 1] = &x->count;
        return;
    }
    x->values[0] = &x->count;
    x->n_values = 1;
}

static bool find_next(struct store_export *x, struct record *r)
{
    struct bytes key, value;
    struct data_key at;

    while (next_key(x, &key, &value)) {
        checkpoint_decode(&x->from, key, value, &at, r);
        show(x, r);
        ekey_set(&x->key, key);
        x->n_values = x->next = 0;
        if (r->type == ITEM_MARK) continue;
        if (is_omitted(x, (r->flags & RECORD_LONG_KEY) != 0 ? r->key : at.suffix)) {
            x->omitted++;
            continue;
        }
        if (x->cells == NULL || item_has_fields(r->type)) return true;
        if (r->meta.len > 0 && !meta_is_crdt_collection(r->meta)) return true;
        unpack(x);
        if (x->n_values > 0) return true;
    }
    return false;
}

/* Returns the current value's bytes from offset `from` on. For a large value that the
 * storage engine holds in 1 MB pieces, the result ends where that piece ends. */
static struct bytes value_run(struct store_export *x, uint64_t from)
{
    struct data_key of;
    struct record r;

    read_record(x, &of, &r);
    const struct bytes whole = x->next > 0 ? x->values[x->next - 1]->value : r.value;
    if (x->next > 0 || (r.flags & RECORD_PIECES) == 0)
        return (struct bytes){whole.at + from, whole.len - from};

    const uint64_t at = from % STORE_PIECE_BYTES;
    const struct bytes run = checkpoint_piece(&x->from, &of, r.length,
                                              (uint32_t)(from / STORE_PIECE_BYTES));
    return (struct bytes){run.at + at, run.len - at};
}

static_assert(STORE_PIECE_BYTES % BACKUP_PIECE_BYTES == 0, "a piece lies in one run");

/* Appends a KEY record to the backup stream for the current key. A MODE multi key with
 * several concurrent values gets one record per call, each with the next value. */
static void put_key(struct store_export *x, struct buf *out, const struct record *r)
{
    const bool packed = x->next < x->n_values;
    const struct bytes value = packed ? x->values[x->next++]->value : r->value;
    struct data_key of;

    x->length = packed ? value.len : r->length;
    x->given = 0;
    x->at = x->length > BACKUP_PIECE_BYTES ? AT_VALUE : AT_KEY;
    check(data_key_decode(ekey_bytes(&x->key), &of));
    backup_put_key(&x->writer, out, r->type, packed ? x->until_ms : r->deadline_ms,
                   (r->flags & RECORD_LONG_KEY) != 0 ? r->key : of.suffix, x->length,
                   x->at == AT_VALUE ? (struct bytes){NULL, 0} : value);
}

/* A large collection is exported in several parts, each a complete DUMP payload. Writes
 * the next part to the backup stream. Returns false if no part is left. */
static bool put_dump(struct store_export *x, struct buf *out)
{
    const struct backup_key_part part = {x->dump.done, x->dump.all};
    struct buf whole = buf_new(x->temporary);
    struct data_key of;
    struct record r;

    x->dumps = dump_out_part(&x->dump, &x->length);
    if (!x->dumps) {
        dump_out_close(&x->dump);
        return false;
    }
    read_record(x, &of, &r);
    x->given = 0;
    x->at = x->length > BACKUP_PIECE_BYTES ? AT_VALUE : AT_KEY;
    if (x->at == AT_KEY) dump_out_read(&x->dump, x->length, &whole);
    if (x->at == AT_VALUE || x->dump.done - part.before < part.all || x->dump.c.timed.count > 0)
        backup_put_part(&x->writer, out, part);
    backup_put_key(&x->writer, out, r.type, r.deadline_ms,
                   (r.flags & RECORD_LONG_KEY) != 0 ? r.key : of.suffix, x->length,
                   buf_bytes(&whole));
    buf_free(&whole);
    return true;
}

/* Appends the next `len` bytes of a long string that is stored as a tree of chunks. The
 * backup contains the value as a plain string. */
static void read_chunks(struct store_export *x, uint64_t len, struct buf *out)
{
    chunks_read(&x->dump.c.tree, x->given, len, out);
    x->chunks = x->given + len < x->length;
    if (!x->chunks) dump_out_close(&x->dump);
}

static void put_chunks(struct store_export *x, struct buf *out, const struct record *r)
{
    struct buf whole = buf_new(x->temporary);
    struct data_key of;

    dump_out_open(&x->dump, &x->from, x->temporary, r);
    x->chunks = true;
    x->length = chunks_len(&x->dump.c.tree);
    x->given = 0;
    x->at = x->length > BACKUP_PIECE_BYTES ? AT_VALUE : AT_KEY;
    if (x->at == AT_KEY) read_chunks(x, x->length, &whole);
    check(data_key_decode(ekey_bytes(&x->key), &of));
    backup_put_key(&x->writer, out, ITEM_STRING, r->deadline_ms,
                   (r->flags & RECORD_LONG_KEY) != 0 ? r->key : of.suffix, x->length,
                   buf_bytes(&whole));
    buf_free(&whole);
}

/* Fails unless the export has found all keys. Damage to the engine's own structure can hide
 * records that are intact. */
static void verify_key_count(struct store_export *x, uint64_t exported)
{
    if (x->cells == NULL && exported + x->omitted < x->root.keys) checkpoint_fail_missing(&x->from);
}

static void put_next(struct store_export *x, struct buf *out)
{
    struct data_key at;
    struct record r;

    if (x->dumps && put_dump(x, out)) return;
    if (x->next < x->n_values) {
        read_record(x, &at, &r);
        put_key(x, out, &r);
    } else if (!find_next(x, &r)) {
        verify_key_count(x, x->writer.keys);
        backup_put_end(&x->writer, out);
        x->at = AT_DONE;
    } else if (r.type == ITEM_CHUNKS) {
        put_chunks(x, out, &r);
    } else if (item_has_fields(r.type)) {
        dump_out_open(&x->dump, &x->from, x->temporary, &r);
        /* A collection is exported in one or more parts, so the first put_dump() call
         * always writes one. */
        check(put_dump(x, out));
    } else if (x->n_values > 1) {
        backup_put_beside(&x->writer, out, x->n_values);
    } else {
        put_key(x, out, &r);
    }
}

static void put_piece(struct store_export *x, struct buf *out)
{
    const uint64_t left = x->length - x->given;
    const uint64_t len = left < BACKUP_PIECE_BYTES ? left : BACKUP_PIECE_BYTES;
    struct buf made = buf_new(x->temporary);

    if (x->dumps) dump_out_read(&x->dump, len, &made);
    if (x->chunks) read_chunks(x, len, &made);
    const struct bytes run = made.len > 0 ? buf_bytes(&made) : value_run(x, x->given);
    check(run.len >= len);
    backup_put_piece(&x->writer, out, (struct bytes){run.at, len});
    buf_free(&made);
    x->given += len;
    if (x->given == x->length) x->at = AT_KEY;
}

struct reading {
    struct store_export *x;
    struct buf *out;
    size_t len_max;
};

static void put_records(const void *arg)
{
    const struct reading *r = arg;
    struct store_export *x = r->x;
    struct buf *out = r->out;

    while (x->at != AT_DONE && out->len + BACKUP_RECORD_MAX <= r->len_max) {
        if (x->dumps || x->chunks) dump_out_release(&x->dump);
        switch (x->at) {
        case AT_HEAD:
            backup_put_head(&x->writer, out, x->group, x->root.term, x->root.index);
            x->at = AT_KEY;
            break;
        case AT_KEY: put_next(x, out); break;
        case AT_VALUE: put_piece(x, out); break;
        case AT_DONE: break;
        }
    }
}

bool store_export_read(struct store_export *x, size_t bytes_max, struct buf *out)
{
    check(bytes_max >= BACKUP_RECORD_MAX);
    const size_t begin = out->len;

    if (x->from.corrupt.len > 0 ||
        !unwind_try(&x->from.unwind, put_records, &(struct reading){x, out, begin + bytes_max}))
        out->len = begin;
    return out->len > begin;
}

/* ---- effects ---- */

struct chunk_reading {
    struct store_export *x;
    size_t chunk_bytes, *budget;
    struct buf *chunk;
};

/* Starts reading the next key as effects. Returns false after the last key. */
static bool open_next_key(struct store_export *x)
{
    struct data_key at;
    struct record r;

    if (!find_next(x, &r)) {
        verify_key_count(x, x->keys_read);
        return false;
    }
    x->keys_read++;
    check(data_key_decode(ekey_bytes(&x->key), &at));
    key_effects_open(x->effects, &at, &r);
    return true;
}

static bool is_chunk_full(const struct chunk_reading *r)
{
    return r->chunk->len >= r->chunk_bytes && !key_effects_is_partial(r->x->effects);
}

static void put_effects(const void *arg)
{
    enum { EFFECT_WORK = 64 }; /* The cost of finding an effect, in bytes. */
    const struct chunk_reading *r = arg;
    struct store_export *x = r->x;

    key_effects_release(x->effects);
    while (*r->budget > 0 && x->at != AT_DONE && !is_chunk_full(r)) {
        const size_t before = r->chunk->len;
        if (!key_effects_next(x->effects, r->chunk) && !open_next_key(x)) x->at = AT_DONE;
        const size_t work = EFFECT_WORK + r->chunk->len - before;
        *r->budget -= work < *r->budget ? work : *r->budget;
    }
}

enum export_effects store_export_effects(struct store_export *x, size_t chunk_bytes, size_t *budget,
                                         struct buf *chunk)
{
    const struct chunk_reading r = {x, chunk_bytes, budget, chunk};

    check(x->cells == NULL && chunk_bytes > 0);
    x->prefix_of = NULL;
    if (x->effects == NULL) x->effects = key_effects_new(&x->from, x->temporary);
    if (x->from.corrupt.len > 0 || !unwind_try(&x->from.unwind, put_effects, &r))
        return EXPORT_EFFECTS_CORRUPT;
    if (x->at == AT_DONE) return EXPORT_EFFECTS_END;
    return is_chunk_full(&r) ? EXPORT_EFFECTS_CHUNK : EXPORT_EFFECTS_MORE;
}

bool store_export_failed(const struct store_export *x, struct bytes *ekey)
{
    *ekey = ekey_bytes(&x->from.corrupt);
    return ekey->len > 0;
}
