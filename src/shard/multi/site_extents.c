/* SPDX-License-Identifier: Apache-2.0 */
/* Changes parts of a long string at a site (one server's replica of a MODE multi shard).
 * data/multi/extents.h defines the terms.
 *
 * A command logs the chunks that it changes in the last extent, and then a version with the extent
 * list. If the command may not change that extent, it first adds one:
 *
 *  - A bit command adds an empty extent, which covers the whole string.
 *  - An APPEND adds an extent for the end. That extent absorbs the one of the bit commands, and any
 *    that is no larger than its successors together. So the list stays short, and each written byte
 *    is copied only a logarithmic number of times.
 *  - If the string has no list, the command copies the string.
 *
 * A command also absorbs the extents that its writer must not use (site_private_extents.h). */
#include "base/coroutine.h"
#include "base/minmax.h"
#include "base/mutation.h"
#include "crdt/edits.h"
#include "data/collection/chunks.h"
#include "data/string/edit.h"
#include "shard/multi/site_private_extents.h"

/* An extent of this size is absorbed only if a later extent overlaps it. */
enum { LONG_EXTENT_BYTES = 256 << 10 };

struct extent_write {
    struct shard *s;
    struct store_crdt_collection sb;
    struct extent_reader reader;
    struct bytes patches;
    bool is_append;
    uint64_t old_len, len;
    uint64_t previous_writer; /* The writer of the continued list, or 0. */
    struct buf list;          /* The new extent list. */
    struct buf chunk, ranges, rule;
};

/* ---- reading ---- */

void site_expand_cell(struct shard *s, struct bytes key)
{
    struct site *site = s->site;
    struct store_crdt_collection sb;
    bool has_extents = false;

    for (uint32_t i = 0; i < site->cell.reg.n; i++)
        has_extents = has_extents || site->cell.reg.at[i].has_extents;
    if (LIKELY(!has_extents)) return;
    store_crdt_collection_open(&sb, s->store, key, s->next_entry.index, site->now);
    extents_expand_cell((struct extent_reader){&sb.crdt, causal_writers(site->causal), {NULL, 0}},
                        &site->cell, site_collection_now_ms(s), &site->expanded);
    crdt_collection_close(&sb.crdt);
}

bool site_find_extent_string(const struct shard *s, struct extent_string *out)
{
    return extents_find_visible(&s->site->cell, site_collection_now_ms(s),
                                s->site->merge_source.len > 0, out);
}

bool site_read_extents(struct shard *s, struct bytes key, uint64_t from, uint64_t len,
                       struct buf *out)
{
    struct store_crdt_collection sb;
    struct extent_string string;
    struct item item;

    if (!store_find(s->store, key, &item) || !meta_is_crdt_collection(item.meta)) return false;
    store_crdt_collection_open_item(&sb, s->store, &item);
    (void)site_collection_load_cell(s->site, &sb.crdt, CELL_STRING);
    check(site_find_extent_string(s, &string));
    extents_read(&(struct extent_reader){&sb.crdt, causal_writers(s->site->causal), {NULL, 0}},
                 string.list, from, len, out);
    crdt_collection_close(&sb.crdt);
    return true;
}

/* ---- writing chunks ---- */

static struct extent last_extent(const struct extent_write *w)
{
    return extents_last(buf_bytes(&w->list));
}

/* Returns the offset in the string at which a chunk of the extent begins. */
static uint64_t chunk_start(struct extent x, uint64_t number)
{
    return max_u64(x.from, number * EXTENT_CHUNK_BYTES);
}

/* Loads the bytes for a chunk of the last extent into w->chunk, up to the offset `end` of the
 * string. Reads them from `list`, and forgets the changed ranges. */
static void load_chunk(struct extent_write *w, struct bytes list, uint64_t number, uint64_t end)
{
    const uint64_t from = chunk_start(last_extent(w), number);

    w->chunk.len = w->ranges.len = 0;
    extents_read(&w->reader, list, from, min_u64(end, (number + 1) * EXTENT_CHUNK_BYTES) - from,
                 &w->chunk);
}

/* Sets w->rule to the edit history of the chunk `name` after the changes in w->ranges. */
static void encode_chunk_rule(struct extent_write *w, struct cell_name name)
{
    struct site *site = w->s->site;
    const struct reg *r = &site_collection_load_cell(site, &w->sb.crdt, name)->reg;
    const struct value_version **at = mem_alloc(w->rule.mem, r->n * sizeof *at);

    edits_encode_merge_rule(
        &w->rule, (struct bitmap_versions){w->rule.mem, at, reg_unexpired_versions(r, 0, at)},
        &(struct value_version){.dot = site->stamp.dot, .time = site->stamp.time},
        (const struct bit_range *)(const void *)w->ranges.at,
        (uint32_t)(w->ranges.len / sizeof(struct bit_range)), NULL);
    mem_free(w->rule.mem, at, r->n * sizeof *at);
}

static struct bytes without_trailing_zeros(struct bytes b)
{
    while (b.len > 0 && b.at[b.len - 1] == 0)
        b.len--;
    return b;
}

/* Writes a chunk of the last extent. The chunk gets an edit history if w->ranges has changes. */
static void write_chunk(struct extent_write *w, uint64_t number, struct bytes value)
{
    uint8_t field[EXTENT_FIELD_BYTES];
    const struct cell_name name = extent_chunk_name(field, last_extent(w).id, (uint32_t)number);

    w->rule.len = 0;
    if (w->ranges.len > 0 && !IS_MUTANT(w->s->config.mutant, site_overwrites_chunks))
        encode_chunk_rule(w, name);
    w->s->site->intent.chunk_rule = buf_bytes(&w->rule);
    /* Of all types of effect, only that of a list allows this field. */
    site_collection_write_cell(
        w->s, &w->sb, name,
        (struct effect){.kind = EFFECT_PUT,
                        .type = ITEM_LIST,
                        .value = w->rule.len > 0 ? value : without_trailing_zeros(value)});
    w->s->site->intent.chunk_rule.len = 0;
    coroutine_charge(w->s->config.mem, WORK_ELEMENT);
}

static struct bytes chunk_of(struct bytes string, uint64_t number)
{
    const uint64_t from = min_u64(number * EXTENT_CHUNK_BYTES, string.len);

    return (struct bytes){string.at + from, min_u64(string.len - from, EXTENT_CHUNK_BYTES)};
}

static void add_range(struct extent_write *w, struct bit_range range)
{
    buf_put(&w->ranges, &range, sizeof range);
}

/* Changes the last extent to `merged`, which includes the changes of concurrent versions that do
 * not share the extent. The replicas that made those versions thus all move to one extent. */
static void merge_into_extent(struct extent_write *w, struct bytes merged)
{
    for (uint64_t i = 0; i * EXTENT_CHUNK_BYTES < merged.len; i++) {
        const struct bytes next = chunk_of(merged, i);
        struct bit_range cleared = {0};

        load_chunk(w, buf_bytes(&w->list), i, merged.len);
        if (bytes_equal(next, buf_bytes(&w->chunk))) continue;
        add_range(w, (struct bit_range){0, 0, true});
        for (uint64_t bit = 0; bit <= next.len * 8; bit++) {
            if (bit < next.len * 8 &&
                (w->chunk.at[bit / 8] & ~next.at[bit / 8] & 0x80 >> bit % 8)) {
                if (cleared.n++ == 0) cleared.from = bit;
            } else if (cleared.n > 0) {
                if (w->ranges.len <= EDITS_MAX * sizeof cleared) add_range(w, cleared);
                cleared.n = 0;
            }
        }
        write_chunk(w, i, next);
    }
}

/* Lists the parts of the command's bit ranges that are in a chunk. */
static void add_command_ranges(struct extent_write *w, uint64_t number)
{
    const struct buf *all = &w->s->site->intent.bit_ranges;
    const struct bit_range *ranges = (const struct bit_range *)(const void *)all->at;
    const uint64_t first = number * EXTENT_CHUNK_BYTES * 8, end = first + w->chunk.len * 8;
    const size_t n = all->len / sizeof *ranges;

    if (n > EDITS_MAX) add_range(w, (struct bit_range){0, end - first, false});
    for (size_t i = 0; n <= EDITS_MAX && i < n; i++) {
        const uint64_t from = max_u64(ranges[i].from, first);
        const uint64_t to = min_u64(ranges[i].from + ranges[i].n, end);

        if (from < to)
            add_range(w, (struct bit_range){from - first, to - from, ranges[i].only_sets});
    }
}

/* Returns the first chunk from `number` on that a patch changes, or UINT64_MAX. */
static uint64_t next_patched_chunk(struct bytes patches, uint64_t number)
{
    uint64_t next = UINT64_MAX;
    struct string_patch p;

    for (struct cursor in = cursor_of(patches); string_patch_next(&in, &p);)
        if ((p.from + p.bytes.len - 1) / EXTENT_CHUNK_BYTES >= number)
            next = min_u64(next, max_u64(number, p.from / EXTENT_CHUNK_BYTES));
    return next;
}

static void patch_last_extent(struct extent_write *w)
{
    struct extent last = last_extent(w);

    last.to = (uint32_t)w->len;
    w->list.len -= EXTENT_ENCODED_BYTES;
    extents_append(&w->list, last);
    for (uint64_t i = 0; (i = next_patched_chunk(w->patches, i)) != UINT64_MAX; i++) {
        load_chunk(w, buf_bytes(&w->list), i, w->len);
        string_patches_apply(w->patches, chunk_start(last, i), w->chunk.at, w->chunk.len);
        if (w->list.at[0] == EXTENTS_EDITED) add_command_ranges(w, i);
        write_chunk(w, i, buf_bytes(&w->chunk));
    }
}

/* ---- adding an extent ---- */

/* Adds an extent without chunks to the list, which then has this kind. */
static void add_extent(struct extent_write *w, enum extents_kind kind, uint64_t id, uint64_t from)
{
    w->list.at[0] = (uint8_t)kind;
    extents_append(&w->list, (struct extent){id, (uint32_t)from, (uint32_t)w->old_len});
}

/* Adds the extent of the bit commands. Replicas that change `version` concurrently share it. */
static void add_edited_extent(struct extent_write *w, struct dot version)
{
    add_extent(w, EXTENTS_EDITED,
               site_create_shared_extent(w->s, &w->sb, buf_bytes(&w->list), version), 0);
}

static void add_appended_extent(struct extent_write *w, uint64_t from)
{
    const struct extent_request request = {w->len, w->previous_writer};

    add_extent(w, EXTENTS_APPENDED, site_create_extent(w->s, &w->sb, request), from);
}

/* Returns whether the log entry, which repeats the key for each chunk, and the memory can take a
 * copy of this size. */
static bool can_copy(const struct extent_write *w, uint64_t bytes)
{
    bytes += w->patches.len;
    return bytes / EXTENT_CHUNK_BYTES * w->sb.key.len <= max_u64(EDIT_SPLIT_MAX, bytes / 2) &&
           (bytes <= EDIT_SPLIT_MAX || mem_has_space(w->s->config.mem, 2 * bytes));
}

/* Returns about how many bytes the chunks of an extent have. */
static uint64_t stored_bytes(struct crdt_collection *b, struct extent x)
{
    const uint64_t n = extent_chunk_rank(b, x.id, EXTENT_MARKER) - extent_chunk_rank(b, x.id, 0);

    return min_u64(n * EXTENT_CHUNK_BYTES, x.to - x.from);
}

/* The extents of a list from the index `first` on, their lowest offset and their size. */
struct list_tail {
    uint32_t first;
    uint64_t from, bytes;
};

/* Returns the extents that a new extent absorbs, which include all from the index `unheld` on. */
static struct list_tail choose_absorbed(struct extent_write *w, struct bytes list, uint32_t unheld)
{
    const uint32_t count = extents_count(list);
    struct list_tail seen = {count, w->old_len, 0}, absorbed = seen;

    while (seen.first > 0) {
        const struct extent x = extents_at(list, --seen.first);
        const uint64_t bytes = stored_bytes(&w->sb.crdt, x);
        const bool is_needed = seen.first >= unheld ||
                               (seen.first + 1 == count && list.at[0] == EXTENTS_EDITED);
        const bool is_absorbed = is_needed || bytes <= seen.bytes;

        if (!is_needed && bytes >= LONG_EXTENT_BYTES && x.to <= seen.from) break;
        seen.from = min_u64(seen.from, x.from);
        seen.bytes += bytes;
        if (is_absorbed) absorbed = seen;
    }
    return absorbed;
}

/* Returns the first chunk from `number` on that an extent of `list` has, from the index `first`
 * on. Returns EXTENT_MARKER if there is none. */
static uint32_t next_stored_chunk(struct extent_write *w, struct bytes list, uint32_t first,
                                  uint32_t number)
{
    struct crdt_collection *b = &w->sb.crdt;
    uint32_t next = EXTENT_MARKER;
    struct encoded_cell bytes;
    struct cell_name name;

    for (uint32_t i = first; i < extents_count(list) && next > number; i++) {
        const uint64_t id = extents_at(list, i).id, rank = extent_chunk_rank(b, id, number);

        if (rank < extent_chunk_rank(b, id, next) &&
            crdt_collection_cell_at_rank(b, rank, &w->chunk, &name, &bytes))
            next = extent_chunk_number(name);
    }
    return next;
}

/* Ends the list with a new extent that only this writer extends. Returns false if the string must
 * be copied instead. */
static bool absorb_extents(struct extent_write *w, uint32_t unheld)
{
    const struct list_tail tail = choose_absorbed(w, buf_bytes(&w->list), unheld);

    if (!can_copy(w, tail.bytes)) return false;
    struct buf old = buf_new(w->list.mem);
    buf_put(&old, w->list.at, w->list.len);
    w->list.len = 1 + (size_t)tail.first * EXTENT_ENCODED_BYTES;
    add_appended_extent(w, tail.from);
    for (uint32_t i = 0; (i = next_stored_chunk(w, buf_bytes(&old), tail.first, i)) <
                         (w->old_len + EXTENT_CHUNK_BYTES - 1) / EXTENT_CHUNK_BYTES;
         i++) {
        load_chunk(w, buf_bytes(&old), i, w->old_len);
        write_chunk(w, i, buf_bytes(&w->chunk));
    }
    buf_free(&old);
    return true;
}

/* Makes a list of new extents with the bytes of `string`. */
static void copy_string(struct extent_write *w, struct bytes string)
{
    w->list.len = 1;
    w->ranges.len = 0;
    add_appended_extent(w, 0);
    for (uint64_t i = 0; i * EXTENT_CHUNK_BYTES < string.len; i++)
        if (without_trailing_zeros(chunk_of(string, i)).len > 0)
            write_chunk(w, i, chunk_of(string, i));
    if (!w->is_append) add_edited_extent(w, w->s->site->stamp.dot);
}

/* ---- choosing the last extent ---- */

/* Returns whether the string would grow into bytes of the shared extent that are not zero. A
 * version that was replaced while a concurrent one survived may have written such bytes. */
static bool grows_into_old_bytes(struct extent_write *w)
{
    const uint32_t number = (uint32_t)(w->old_len / EXTENT_CHUNK_BYTES);
    const uint64_t id = last_extent(w).id;

    if (w->len == w->old_len) return false;
    load_chunk(w, buf_bytes(&w->list), number, UINT64_MAX);
    return without_trailing_zeros(buf_bytes(&w->chunk)).len > w->old_len % EXTENT_CHUNK_BYTES ||
           extent_chunk_rank(&w->sb.crdt, id, EXTENT_MARKER) >
               extent_chunk_rank(&w->sb.crdt, id, number + 1);
}

/* Loads site->cell, whose values are valid only until the key changes. */
static const struct cell *peek_string(struct extent_write *w)
{
    struct site *site = w->s->site;

    site->has_found = false;
    (void)crdt_collection_peek_string(&w->sb.crdt, w->reader.writers, &site->value_encoded,
                                      &site->cell);
    return &site->cell;
}

/* Ends the step of a large request (steps.h) if a pass over `bytes` fills it. */
static void charge_pass(struct extent_write *w, uint64_t bytes)
{
    coroutine_charge(w->s->config.mem, bytes / BUDGET_UNIT_BYTES * WORK_PER_UNIT);
}

/* Continues the extent list of the visible version. Returns false if the string must be copied. */
static bool continue_list(struct extent_write *w)
{
    struct site *site = w->s->site;
    struct extent_string old;

    (void)peek_string(w);
    if (!site_find_extent_string(w->s, &old) || extents_count(old.list) == 0) return false;
    w->old_len = old.len;
    w->previous_writer = old.dot.writer;
    buf_set(&w->list, old.list);
    const uint32_t unheld = site_first_unheld_extent(w->s, &w->sb.crdt, buf_bytes(&w->list));
    const bool holds_all = unheld == extents_count(buf_bytes(&w->list));
    if (holds_all && !w->is_append) {
        if (w->list.at[0] == EXTENTS_EDITED) return !grows_into_old_bytes(w);
        add_edited_extent(w, old.dot);
        return true;
    }
    if (holds_all && w->list.at[0] == EXTENTS_APPENDED && old.dot.writer == site->stamp.dot.writer)
        return true;
    if (!absorb_extents(w, unheld)) return false;
    if (!w->is_append) add_edited_extent(w, site->stamp.dot);
    return true;
}

/* Returns whether `v` has the creations of all versions that merge with `shown`. Only then may the
 * merged string go into the extent of `v`. Otherwise a deleted string and its successor could both
 * merge with `v`, at different replicas, and would then share its extent. */
static bool has_all_creations(const struct cell *c, const struct value_version *v,
                              const struct value_version *shown, int64_t now_ms)
{
    for (const struct value_version *other = c->reg.at; other < c->reg.at + c->reg.n; other++)
        if (cell_version_expires_at_ms(c, other) >= now_ms &&
            edits_have_same_base(other->rule, shown->rule) &&
            !edits_have_creations_of(v->rule, other->rule))
            return false;
    return true;
}

/* Takes the list with the lowest shared extent among the versions that merge with the visible one.
 * Returns false if there is none, or if this writer must not use that list. */
static bool take_list_to_share(struct extent_write *w)
{
    struct site *site = w->s->site;
    const struct cell *c = peek_string(w);
    const struct value_version *shown = reg_visible_version(&c->reg, site->now.ms), *best = NULL;

    for (const struct value_version *v = c->reg.at; shown && v < c->reg.at + c->reg.n; v++)
        if (version_has_extents(v, EXTENTS_EDITED) && extents_len(v->value) <= w->old_len &&
            cell_version_expires_at_ms(c, v) >= site->now.ms &&
            edits_have_same_base(v->rule, shown->rule) &&
            has_all_creations(c, v, shown, site->now.ms) &&
            (best == NULL || extents_last(v->value).id < extents_last(best->value).id))
            best = v;
    if (best == NULL) return false;
    buf_set(&w->list, best->value);
    const struct bytes list = buf_bytes(&w->list);
    return site_first_unheld_extent(w->s, &w->sb.crdt, list) == extents_count(list) &&
           !grows_into_old_bytes(w);
}

static void open_key(struct extent_write *w, struct bytes key)
{
    site_collection_open(w->s, &w->sb, key, w->s->next_entry.index);
    w->reader = (struct extent_reader){&w->sb.crdt, causal_writers(w->s->site->causal), {NULL, 0}};
}

/* Opens the key and returns true, if the command can continue the string's extent list. */
static bool open_list(struct extent_write *w, struct bytes key)
{
    struct item item;

    if (!store_find(w->s->store, key, &item) || !meta_is_crdt_collection(item.meta)) return false;
    open_key(w, key);
    const bool ok = continue_list(w);
    if (!ok) crdt_collection_close(&w->sb.crdt);
    return ok;
}

/* Opens the key and writes the whole string `old` to extents. Returns false if that would cost too
 * much. */
static bool open_copy(struct extent_write *w, struct bytes key, struct bytes old)
{
    w->sb.key = key;
    w->old_len = old.len;
    if (!can_copy(w, old.len)) return false;
    charge_pass(w, old.len);
    open_key(w, key);
    charge_pass(w, old.len);
    if (!w->is_append && w->s->site->merge_source.len == 0 && take_list_to_share(w))
        merge_into_extent(w, old);
    else
        copy_string(w, old);
    return true;
}

/* Copies the string that clients see to `out`. */
static void read_string(struct shard *s, struct bytes key, struct buf *out)
{
    struct item item;

    buf_reserve(out, 1);
    if (!site_find_key(s, key, &item) ||
        (item.expires_at_ms != 0 && item.expires_at_ms < site_collection_now_ms(s)) ||
        item.type != ITEM_STRING)
        return;
    if (item.value.at != NULL)
        buf_put(out, item.value.at, item.value.len);
    else if (item.value.len > 0)
        store_read_value(s->store, key, 0, item.value.len, out);
}

/* Writes the version that has the extent list. Unlike site_emit_effect(), this does not first copy
 * the old value. */
static void write_list(struct extent_write *w, struct effect put)
{
    struct shard *s = w->s;
    struct item item;

    put.value = buf_bytes(&w->list);
    s->site->intent.has_extents = true;
    site_report_collection_change(s, &put);
    check(store_find(s->store, put.key, &item) && site_collection_emit(s, &put, &item));
    s->site->intent.has_extents = false;
}

void site_write_patches(struct shard *s, const struct effect *e)
{
    struct mem *mem = mem_temporary(s->config.mem);
    struct buf whole = buf_new(mem);
    struct effect put = {
        .kind = EFFECT_PUT, .type = ITEM_STRING, .key = e->key, .expires_at_ms = e->expires_at_ms};
    struct extent_write w = {.s = s, .patches = e->value, .len = chunks_key_offset(e->field)};

    w.list = w.chunk = w.ranges = w.rule = buf_new(mem);
    w.is_append = s->site->intent.rule != MERGE_BITS;
    buf_put_u8(&w.list, 0);
    site_stamp_entry(s);
    bool has_extents = open_list(&w, e->key);
    if (!has_extents) {
        charge_pass(&w, w.len);
        read_string(s, e->key, &whole);
        has_extents = open_copy(&w, e->key, buf_bytes(&whole));
    }
    if (has_extents) {
        patch_last_extent(&w);
        store_crdt_collection_stage(&w.sb);
        write_list(&w, put);
    } else {
        const size_t padding = w.len - whole.len;

        memset(buf_extend(&whole, padding), 0, padding);
        string_patches_apply(w.patches, 0, whole.at, whole.len);
        put.value = buf_bytes(&whole);
        s->site->has_found = false;
        site_emit_effect(s, &put);
    }
    buf_free(&w.rule);
    buf_free(&w.ranges);
    buf_free(&w.chunk);
    buf_free(&w.list);
    buf_free(&whole);
}
