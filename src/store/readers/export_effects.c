/* SPDX-License-Identifier: Apache-2.0 */
/* Reads one key of a checkpoint as effects. See export_effects.h. */
#include "store/readers/export_effects.h"

#include "base/check.h"
#include "data/collection/chunks.h"
#include "data/collection/hash_order.h"
#include "data/collection/ordered_walk.h"
#include "data/multi/siblings.h"
#include "data/stream/stream_tree.h"
#include "data/type.h"

/* Adjacent chunks of a long string are joined into effects of about this size. */
enum { JOINED_BYTES = 64 << 10 };

static_assert((int)BLOCK_BYTES_MIN <= (int)STORE_PIECE_BYTES,
              "a stream entry in pieces must contain its field names");

struct key_effects {
    struct checkpoint_reader *from;
    enum { NEXT_NOTHING = 0, NEXT_STRING, NEXT_ELEMENT, NEXT_EDIT, NEXT_TTL } next;
    struct data_key at;
    struct item_record record;
    struct effect put; /* The key, type and flags of the next PUT. */
    struct tree_pages pages;
    struct collection c;
    struct ordered_walk iter;
    struct edit_reader *edits;
    struct buf field, value;
    /* A value that the storage engine holds in pieces. `page` is 0 for a string. */
    struct {
        uint64_t page, length;
        uint32_t next, n;
    } pieces;
};

static struct bytes find_page(void *ctx, uint64_t number)
{
    const struct key_effects *k = ctx;

    return checkpoint_read_page(k->from, k->c.id, number);
}

struct key_effects *key_effects_new(struct checkpoint_reader *from, struct mem *temporary)
{
    struct key_effects *k = mem_alloc_zeroed(temporary, sizeof *k);

    k->from = from;
    k->pages = (struct tree_pages){.find = find_page, .ctx = k};
    k->field = k->value = buf_new(temporary);
    return k;
}

static void load_value(void *ctx, const struct tree_element *element, struct buf *out)
{
    const struct key_effects *k = ctx;
    uint8_t key[PAGE_KEY_BYTES];
    const struct data_key at = page_data_key(k->c.id, element->external_page, key);

    checkpoint_read_pieces(k->from, &at, element->value.len, out);
}

void key_effects_open(struct key_effects *k, const struct data_key *at, const struct item_record *r,
                      bool as_edits)
{
    k->at = *at;
    k->record = *r;
    k->put = (struct effect){
        .kind = EFFECT_PUT,
        .flags = EFFECT_CREATED,
        .type = r->type,
        .key = (r->flags & RECORD_LONG_KEY) != 0 ? r->key : at->suffix,
    };
    k->next = item_is_tree_type(r->type) ? NEXT_ELEMENT : NEXT_STRING;
    if (k->next == NEXT_STRING) return;
    collection_open(&k->c, r->value, &k->pages, k->field.mem);
    if (as_edits && data_type_of(r->type)->feed.edits != NULL) {
        k->edits = data_type_of(r->type)->feed.edits->open(&k->c, load_value, k, k->field.mem);
        k->next = NEXT_EDIT;
        return;
    }
    if (r->type == ITEM_HASH && hash_is_ordered(&k->c)) k->put.flags |= EFFECT_ORDERED;
    ordered_walk_begin(&k->iter, &k->c, r->type == ITEM_HASH ? ITEM_HASH : ITEM_NONE, 0);
}

void key_effects_release_records(struct key_effects *k)
{
    struct pinned_records pinned = {{k->record.value.at, k->record.key.at}, 2};

    if (k->next == NEXT_EDIT) return; /* The reader points into the pages that it has read. */
    if (k->next == NEXT_ELEMENT) {
        /* Release nothing while iterating in insertion order, because that iterator points into all
         * of the collection's pages. */
        if (k->iter.next < k->iter.n_sorted) return;
        pinned_records_add_path(&pinned, &k->iter.tree);
    }
    checkpoint_release_records(k->from, &pinned);
}

/* ---- Values ---- */

bool key_effects_is_partial(const struct key_effects *k)
{
    return k->pieces.next < k->pieces.n;
}

static struct bytes read_piece(struct key_effects *k)
{
    const uint32_t n = k->pieces.next++;

    return k->pieces.page == 0
               ? checkpoint_read_piece(k->from, &k->at, k->pieces.length, n)
               : checkpoint_read_page_piece(k->from, k->c.id, k->pieces.page, k->pieces.length, n);
}

/* Appends a PUT. If the value is stored in pieces, appends only the first piece. */
static void append_put_effect(struct key_effects *k, struct tree_element element, struct buf *out)
{
    struct bytes first = element.value;

    if (first.at == NULL && first.len > 0) {
        k->pieces.page = element.external_page;
        k->pieces.length = first.len;
        k->pieces.next = 0;
        k->pieces.n = value_piece_count(first.len);
        first = read_piece(k);
    }
    k->put.field = element.key;
    k->put.value = (struct bytes){first.at, element.value.len};
    effect_encode_header(out, &k->put);
    buf_put(out, first.at, first.len);
    k->put.flags = 0;
}

/* ---- Elements ---- */

/* Returns the bytes of `chunk` and of the chunks that follow without a gap. */
static struct tree_element join_chunks(struct key_effects *k, struct tree_element chunk)
{
    const uint64_t offset = chunks_key_offset(chunk.key);

    buf_put(&k->field, chunk.key.at, chunk.key.len);
    for (;;) {
        buf_put(&k->value, chunk.value.at, chunk.value.len);
        if (k->value.len >= JOINED_BYTES || !tree_next(&k->iter.tree, &chunk)) break;
        if (chunks_key_offset(chunk.key) == offset + k->value.len) continue;
        check(tree_prev(&k->iter.tree, &chunk));
        break;
    }
    return (struct tree_element){.key = buf_bytes(&k->field), .value = buf_bytes(&k->value)};
}

/* Converts a stored element to the field and value of the PUT that creates it. */
static struct tree_element element_to_effect_form(struct key_effects *k,
                                                  struct tree_element element)
{
    struct stream_fields fields;

    k->field.len = k->value.len = 0;
    if (element.key.at[0] == PART_CHUNKS) return join_chunks(k, element);
    if (element.key.at[0] == PART_SCORES) {
        tree_key_append_field(&k->field, tree_key_member(element.key));
        element.value = (struct bytes){element.key.at + 1, SCORE_BYTES};
        element.key = buf_bytes(&k->field);
    } else if (element.key.at[0] == PART_ENTRIES && element.value.len < BLOCK_BYTES_MIN) {
        stream_fields_open(&fields, stream_head_decode(k->c.head).shapes, element.value);
        element.value = stream_fields_encode(&k->value, &fields);
    }
    return element;
}

/* Reads the next element that needs an effect. Index elements are skipped, because applying the
 * effects rebuilds them. */
static bool next_element(struct key_effects *k, struct tree_element *out)
{
    static const uint8_t entries[] = {PART_ENTRIES};

    if (!ordered_walk_next(&k->iter, out)) return false;
    if (out->key.at[0] == PART_OWNED) {
        tree_iter_close(&k->iter.tree);
        tree_seek(&k->iter.tree, &k->c.tree, (struct bytes){entries, sizeof entries});
        return tree_next(&k->iter.tree, out);
    }
    return out->key.at[0] != (k->put.type == ITEM_ZSET ? PART_FIELDS : PART_EXPIRY);
}

/* Appends the effect for a stream's head. It must come after the stream's entries, because storing
 * an entry changes the head's counters. */
static void put_stream_head(struct key_effects *k, struct buf *out)
{
    const struct stream_head old = stream_head_decode(k->c.head);
    const struct stream_head head = {.last_id = old.last_id,
                                     .max_deleted_id = old.max_deleted_id,
                                     .entries_added = old.entries_added};

    append_put_effect(k,
                      (struct tree_element){.key = STREAM_HEAD_FIELD,
                                            .value = stream_head_encode(&k->value, &head)},
                      out);
}

static void put_element(struct key_effects *k, struct buf *out)
{
    struct tree_element element;

    if (next_element(k, &element)) {
        append_put_effect(k, element_to_effect_form(k, element), out);
        return;
    }
    if (k->put.type == ITEM_STREAM) put_stream_head(k, out);
    ordered_walk_end(&k->iter);
    collection_close(&k->c);
    k->next = k->record.expires_at_ms != 0 ? NEXT_TTL : NEXT_NOTHING;
}

static void put_edit(struct key_effects *k, struct buf *out)
{
    const struct feed_edits *edits = data_type_of(k->put.type)->feed.edits;

    if (edits->next(k->edits, &k->put)) {
        effect_encode(out, &k->put);
        k->put.flags = 0;
        return;
    }
    edits->close(k->edits);
    collection_close(&k->c);
    k->next = k->record.expires_at_ms != 0 ? NEXT_TTL : NEXT_NOTHING;
}

bool key_effects_next(struct key_effects *k, struct buf *out)
{
    const struct item_record *r = &k->record;

    if (key_effects_is_partial(k)) {
        const struct bytes piece = read_piece(k);
        buf_put(out, piece.at, piece.len);
        return true;
    }
    switch (k->next) {
    case NEXT_NOTHING: return false;
    case NEXT_ELEMENT: put_element(k, out); return true;
    case NEXT_EDIT: put_edit(k, out); return true;
    case NEXT_STRING:
        k->put.expires_at_ms = r->expires_at_ms;
        if (meta_is_siblings(r->meta)) k->put.meta = r->meta;
        append_put_effect(
            k,
            (struct tree_element){
                .value = {(r->flags & RECORD_PIECES) != 0 ? NULL : r->value.at, r->length}},
            out);
        break;
    case NEXT_TTL:
        effect_encode(out, &(struct effect){.kind = EFFECT_EXPIRY,
                                            .key = k->put.key,
                                            .expires_at_ms = r->expires_at_ms});
        break;
    }
    k->next = NEXT_NOTHING;
    return true;
}
