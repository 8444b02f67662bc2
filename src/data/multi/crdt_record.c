/* SPDX-License-Identifier: Apache-2.0 */
/* Opens and encodes the record of a CRDT collection, which is the value of the key's stored item.
 * crdt_collection.h describes the format.
 *
 * Every command does this at least once, and nearly every key has only one type. The other types
 * are therefore skipped, and their empty trees are opened only on demand. */
#include "base/check.h"
#include "data/collection/field_ttl.h"
#include "data/multi/crdt_bulk.h"

/* Flags in the first byte of a record. */
enum { RECORD_HAS_STREAM = 0x80, RECORD_HAS_JSON = 0x40, RECORD_HAS_JSON_ROOT = 0x20 };
enum { RECORD_STRING_MASK = 0x1f }; /* The other bits hold an enum crdt_string_state. */
/* An unused type is stored as this many zero bytes: two times and an empty blob. */
enum { UNUSED_TYPE_BYTES = 3 };
/* A reusable buffer that has grown beyond this size is freed after use. */
enum { BUFFER_RETAINED_BYTES_MAX = 64 << 10 };

/* ---- Times ---- */

/* Nearly every creation time is a varint of 8 bytes, and nearly every expiry time is INT64_MAX. The
 * next two functions convert those values without a loop. */
#define VARINT_MORE_BITS UINT64_C(0x0080808080808080)

static inline int64_t load_time(struct cursor *in)
{
    if (cursor_remaining(in) <= sizeof(uint64_t)) return (int64_t)load_varint(&in->at);
    uint64_t v = load_u64le(in->at);

    if (v == UINT64_MAX) {
        in->at += sizeof v + 1;
        return (int64_t)((uint64_t)in->at[-1] << 56 | UINT64_MAX >> 8);
    }
    if ((v & UINT64_C(0x8080808080808080)) != VARINT_MORE_BITS)
        return (int64_t)load_varint(&in->at);
    in->at += sizeof v;
    v = (v & UINT64_C(0x007f007f007f007f)) | (v & UINT64_C(0x7f007f007f007f00)) >> 1;
    v = (v & UINT64_C(0x00003fff00003fff)) | (v & UINT64_C(0x3fff00003fff0000)) >> 2;
    return (int64_t)((v & UINT64_C(0x000000000fffffff)) | (v & UINT64_C(0x0fffffff00000000)) >> 4);
}

/* Stores `time` as a varint, and returns the length. */
static inline size_t store_time(uint8_t *at, int64_t time)
{
    uint64_t v = (uint64_t)time;

    if (time == INT64_MAX) {
        store_u64le(at, UINT64_MAX);
        at[sizeof v] = 0x7f;
        return sizeof v + 1;
    }
    if (v >> 49 == 0 || v >> 56 != 0) return store_varint(at, v);
    v = (v & UINT64_C(0x000000000fffffff)) | (v << 4 & UINT64_C(0x0fffffff00000000));
    v = (v & UINT64_C(0x00003fff00003fff)) | (v << 2 & UINT64_C(0x3fff00003fff0000));
    v = (v & UINT64_C(0x007f007f007f007f)) | (v << 1 & UINT64_C(0x7f007f007f007f00));
    store_u64le(at, v | VARINT_MORE_BITS);
    return sizeof v;
}

/* ---- Decoding ---- */

struct stored_type {
    int64_t created_us, expires_at_ms;
    struct bytes value;
};

static inline uint32_t count_types_in_record(struct bytes record)
{
    return 1 + crdt_type_index((record.at[0] & RECORD_HAS_JSON) != 0     ? ITEM_JSON
                               : (record.at[0] & RECORD_HAS_STREAM) != 0 ? ITEM_STREAM
                                                                         : ITEM_LIST);
}

bool crdt_collection_is_decodable(struct bytes value)
{
    if (value.len == 0) return true;
    struct cursor in = {value.at + 1, value.at + value.len};
    uint64_t created_us, expires_at_ms;
    struct bytes tree;

    if (!get_blob(&in, &tree)) return false;
    for (uint32_t n = count_types_in_record(value); n > 0; n--)
        if (!get_varint(&in, &created_us) || !get_varint(&in, &expires_at_ms) ||
            !get_blob(&in, &tree))
            return false;
    return true;
}

/* The remaining decoders cannot fail, because this server encoded the record itself. Servers never
 * send a whole record to each other. */
static inline struct bytes load_blob(struct cursor *in)
{
    const size_t len = (size_t)load_varint(&in->at);

    check(in->at <= in->end && len <= cursor_remaining(in));
    in->at += len;
    return (struct bytes){in->at - len, len};
}

/* Skips the next type and returns true if that type is unused. */
static inline bool skip_unused_type(struct cursor *in)
{
    if ((load_u16le(in->at) | in->at[2]) != 0) return false;
    in->at += UNUSED_TYPE_BYTES;
    return true;
}

static inline struct stored_type load_type(struct cursor *in)
{
    const int64_t created_us = load_time(in);
    const int64_t expires_at_ms = load_time(in);

    return (struct stored_type){created_us, expires_at_ms, load_blob(in)};
}

bool crdt_collection_has_string_cell(struct bytes value)
{
    return value.len > 0 && (value.at[0] & RECORD_STRING_MASK) != STRING_NONE;
}

struct bytes crdt_collection_stored_cells(struct bytes value)
{
    return load_blob(&(struct cursor){value.at + 1, value.at + value.len});
}

/* Returns whether the collection has elements that have not expired. */
static bool has_live_elements(const struct stored_type *t, enum item_type type, int64_t now_ms)
{
    if (t->value.len == 0) return false;
    const struct item item = {.type = type, .value = t->value, .expires_at_ms = t->expires_at_ms};

    return !item_is_fully_expired(&item, (struct wall_time){now_ms});
}

bool crdt_collection_to_visible_item(struct item *item, int64_t now_ms)
{
    const struct bytes record = item->value;
    bool found = false;
    int64_t newest_us = 0;

    if (record.len == 0) return false;
    struct cursor in = {record.at + 1, record.at + record.len};
    (void)load_blob(&in);
    for (uint32_t i = 0, n = count_types_in_record(record); i < n; i++) {
        if (skip_unused_type(&in)) continue;
        const enum item_type type = crdt_type_at_index(i);
        const struct stored_type t = load_type(&in);

        if (!has_live_elements(&t, type, now_ms) || (found && t.created_us <= newest_us) ||
            (type == ITEM_JSON && (record.at[0] & RECORD_HAS_JSON_ROOT) == 0))
            continue;
        found = true;
        newest_us = t.created_us;
        item->type = type;
        item->value = t.value;
        item->expires_at_ms = t.expires_at_ms == INT64_MAX ? 0 : t.expires_at_ms;
    }
    return found;
}

/* ---- Trees ---- */

static struct bytes find_page(void *ctx, uint64_t number)
{
    const struct crdt_collection_tree *t = ctx;

    return t->owner->pages.find(t->owner->pages.ctx, t->c.id, number);
}

static struct bytes peek_page(void *ctx, uint64_t number)
{
    const struct crdt_collection_tree *t = ctx;

    return t->owner->pages.peek(t->owner->pages.ctx, t->c.id, number);
}

/* Stores a page of one of the trees. A tree gets an ID only when its first page is stored. */
static void put_page(void *ctx, uint64_t number, struct bytes content, bool is_external)
{
    struct crdt_collection_tree *t = ctx;
    const struct crdt_collection_pages *pages = &t->owner->pages;

    if (t->c.id.entry == 0) t->c.id = pages->new_id(pages->ctx);
    pages->put(pages->ctx, t->c.id, number, is_external ? ITEM_EXTERNAL_VALUE : ITEM_PAGE, content);
}

static void drop_page(void *ctx, uint64_t number)
{
    const struct crdt_collection_tree *t = ctx;

    t->owner->pages.put(t->owner->pages.ctx, t->c.id, number, ITEM_NONE, (struct bytes){NULL, 0});
}

/* Returns the index in root_space that belongs to `t`, or that `t` may claim. */
static uint32_t root_space_index(const struct crdt_collection_tree *t)
{
    return t != &t->owner->cells;
}

void crdt_tree_begin_change(struct crdt_collection_tree *t)
{
    struct crdt_collection *b = t->owner;
    struct bytes *root = &t->c.tree.root;
    const uint32_t i = root_space_index(t);

    if (b->is_root_space_used[i] || root->len > sizeof b->root_space[i]) return;
    b->is_root_space_used[i] = true;
    root->at = memcpy(b->root_space[i], root->at, root->len);
}

static bool edit_page(void *ctx, uint64_t number, struct bytes page, const struct page_edit *edit)
{
    const struct crdt_collection_tree *t = ctx;
    struct crdt_collection *b = t->owner;
    uint8_t *space = b->root_space[root_space_index(t)];

    if (number != 0) {
        b->pages.edit(b->pages.ctx, t->c.id, number, page, edit);
        return true;
    }
    if (page.at != space || page_edit_result_size(edit, page.len) > sizeof *b->root_space)
        return false;
    page_edit_apply(space, page, edit);
    return true;
}

void crdt_tree_open(struct crdt_collection *b, struct crdt_collection_tree *t, struct bytes value)
{
    t->owner = b;
    t->mem = b->mem;
    t->created_us = t->expires_at_ms = 0;
    t->many_spans = NULL;
    t->n_spans = t->many_spans_cap = 0;
    t->has_missing_spans = false;
    t->pages = (struct tree_pages){.find = find_page,
                                   .put = put_page,
                                   .drop = drop_page,
                                   .ctx = t,
                                   .edit = edit_page,
                                   .own_path = t == &b->cells ? b->pages.cells_path
                                                              : b->pages.elements_path};
    collection_open(&t->c, value, &t->pages, b->mem);
    if (t->c.tree.last_page_number == 0 || b->pages.peek == NULL) return;
    t->pages.search_cache = b->pages.search_cache;
    t->pages.peek = peek_page;
}

void crdt_tree_encode(const struct crdt_collection_tree *t, struct buf *out)
{
    const struct bytes root = t->c.tree.root;
    uint8_t length[VARINT_MAX];

    if (t->c.tree.count == 0) {
        buf_put_varint(out, 0);
        return;
    }
    /* The blob's length is known only after the header has been encoded. The header is short, so
     * that length usually needs as many bytes as the length of the root. */
    const size_t start = out->len, reserved = store_varint(length, root.len);
    (void)buf_extend(out, reserved);
    collection_encode_header(&t->c, out);
    const size_t header_len = out->len - start - reserved;
    const size_t needed = store_varint(length, header_len + root.len);
    if (UNLIKELY(needed > reserved)) {
        (void)buf_extend(out, needed - reserved);
        memmove(out->at + start + needed, out->at + start + reserved, header_len);
    }
    (void)store_varint(out->at + start, header_len + root.len);
    memcpy(buf_extend(out, root.len), root.at, root.len);
}

void crdt_tree_close(struct crdt_collection_tree *t)
{
    collection_close(&t->c);
    if (t->many_spans != NULL)
        mem_free(t->mem, t->many_spans, t->many_spans_cap * sizeof *t->many_spans);
}

/* ---- Opening and closing ---- */

void crdt_collection_open_unused_type(struct crdt_collection *b, enum item_type type)
{
    b->open_types |= 1U << crdt_type_index(type);
    crdt_tree_open(b, &b->types[crdt_type_index(type)], (struct bytes){NULL, 0});
}

struct crdt_buffers crdt_buffers_new(struct mem *mem)
{
    return (struct crdt_buffers){buf_new(mem), buf_new(mem), buf_new(mem)};
}

void crdt_buffers_free(struct crdt_buffers *buffers)
{
    buf_free(&buffers->key);
    buf_free(&buffers->meta);
    buf_free(&buffers->cell);
}

static size_t capacity_of(const struct crdt_buffers *buffers)
{
    return buffers->key.cap + buffers->meta.cap + buffers->cell.cap;
}

void crdt_collection_open(struct crdt_collection *b, struct bytes value,
                          const struct crdt_collection_pages *pages, struct mem *mem)
{
    static const uint8_t empty[2 + (ITEM_LIST - ITEM_HASH + 1) * UNUSED_TYPE_BYTES] = {0};

    if (value.len == 0) value = (struct bytes){empty, sizeof empty};
    struct cursor in = {value.at + 1, value.at + value.len};
    const uint32_t n_types = count_types_in_record(value);

    /* The fields are set one by one, because clearing the large struct would take longer. */
    b->mem = mem;
    b->pages = *pages;
    b->own_buffers = crdt_buffers_new(mem);
    b->buffers = &b->own_buffers;
    b->string = value.at[0] & RECORD_STRING_MASK;
    b->open_types = 0;
    b->is_root_space_used[0] = b->is_root_space_used[1] = false;
    b->has_changed_cleanups = false;
    b->now.ms = 0;
    b->index.v = 0;
    crdt_tree_open(b, &b->cells, load_blob(&in));
    for (uint32_t i = 0; i < n_types; i++) {
        if (skip_unused_type(&in)) continue;
        const struct stored_type t = load_type(&in);

        b->open_types |= 1U << i;
        crdt_tree_open(b, &b->types[i], t.value);
        b->types[i].created_us = t.created_us;
        b->types[i].expires_at_ms = t.expires_at_ms;
    }
    crdt_bulk_open(b, in, n_types);
}

void crdt_collection_use_buffers(struct crdt_collection *b, struct crdt_buffers *buffers)
{
    if (UNLIKELY(capacity_of(&b->own_buffers) > 0)) crdt_buffers_free(&b->own_buffers);
    b->buffers = buffers;
}

void crdt_collection_close(struct crdt_collection *b)
{
    struct crdt_buffers *buffers = b->buffers;

    crdt_tree_close(&b->cells);
    for (uint32_t rest = b->open_types; rest != 0; rest &= rest - 1)
        crdt_tree_close(&b->types[__builtin_ctz(rest)]);
    crdt_bulk_close(b);
    if (buffers == &b->own_buffers || capacity_of(buffers) > BUFFER_RETAINED_BYTES_MAX)
        crdt_buffers_free(buffers);
}

/* ---- Encoding ---- */

static inline bool has_state_of_type(const struct crdt_collection *b, enum item_type type)
{
    const struct crdt_collection_tree *t = &b->types[crdt_type_index(type)];

    return (crdt_collection_is_type_open(b, type) &&
            (t->c.tree.count > 0 || t->expires_at_ms != 0)) ||
           b->bulk.hidden[crdt_type_index(type)].n > 0;
}

static inline enum item_type last_stored_type(const struct crdt_collection *b)
{
    return has_state_of_type(b, ITEM_JSON)     ? ITEM_JSON
           : has_state_of_type(b, ITEM_STREAM) ? ITEM_STREAM
                                               : ITEM_LIST;
}

uint32_t crdt_collection_count_stored_types(const struct crdt_collection *b)
{
    return 1 + crdt_type_index(last_stored_type(b));
}

static uint8_t record_flags(const struct crdt_collection *b, enum item_type last_type)
{
    if (last_type != ITEM_JSON) return last_type == ITEM_STREAM ? RECORD_HAS_STREAM : 0;
    return RECORD_HAS_JSON |
           (crdt_collection_has_elements(b, ITEM_JSON) ? RECORD_HAS_JSON_ROOT : 0);
}

static void encode_type(const struct crdt_collection_tree *t, struct buf *out)
{
    buf_reserve(out, 2 * VARINT_MAX);
    out->len += store_time(out->at + out->len, t->created_us);
    out->len += store_time(out->at + out->len, t->expires_at_ms);
    crdt_tree_encode(t, out);
}

void crdt_collection_encode(const struct crdt_collection *b, struct buf *out)
{
    if (b->cells.c.tree.count == 0) return;
    const enum item_type last_type = last_stored_type(b);

    buf_put_u8(out, (uint8_t)(b->string | record_flags(b, last_type)));
    crdt_tree_encode(&b->cells, out);
    for (uint32_t i = 0; i <= crdt_type_index(last_type); i++) {
        if ((b->open_types >> i & 1) != 0)
            encode_type(&b->types[i], out);
        else
            memset(buf_extend(out, UNUSED_TYPE_BYTES), 0, UNUSED_TYPE_BYTES);
    }
    crdt_bulk_encode(b, out);
}
