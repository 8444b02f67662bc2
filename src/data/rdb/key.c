/* SPDX-License-Identifier: Apache-2.0 */
/* Converts a key of an RDB file into the arguments of SET or RESTORE (key.h). The parts
 * of a large collection have the same form as those in a backup (part_dump.h). */
#include "data/rdb/key.h"

#include "data/rdb/decoder.h"
#include "data/type.h"

/* ---- Whole values ---- */

struct piece_forwarder {
    struct rdb_file *f;
    rdb_piece_fn *on_piece;
    void *ctx;
};

static bool forward_piece(void *ctx, struct bytes piece, const uint8_t *read)
{
    const struct piece_forwarder *p = ctx;

    if (!p->on_piece(p->ctx, piece)) return false;
    rdb_file_report_progress(p->f, read);
    return true;
}

bool rdb_key_read_string(struct rdb_file *f, const struct rdb_record *key, rdb_piece_fn *on_piece,
                         void *ctx)
{
    struct rdb_decoder r = {.in = cursor_of(key->value), .mem = f->mem};
    struct piece_forwarder p = {f, on_piece, ctx};
    struct rdb_raw_string text;

    rdb_file_report_progress(f, key->value.at);
    return rdb_read_raw_string(&r, &text) &&
           rdb_decode_string_in_pieces(&r, &text, RDB_PART_BYTES, &f->text, forward_piece, &p);
}

bool rdb_key_is_small(const struct rdb_record *key)
{
    return key->n_elements <= RDB_PART_ELEMENTS && key->decoded_bytes <= RDB_PART_BYTES &&
           key->value.len <= 2 * RDB_PART_BYTES;
}

static bool append_plain_field(struct rdb_decoder *r, const struct rdb_element *e)
{
    dump_put_string(r->ctx, e->name);
    dump_put_string(r->ctx, e->value);
    return true;
}

/* Appends a zipmap as a plain hash, because servers of earlier releases cannot decode zipmaps. */
static void append_zipmap_as_hash(const struct rdb_record *key, struct buf *out)
{
    static const struct rdb_sink sink = {.on_element = append_plain_field};
    struct rdb_decoder r = {
        .in = cursor_of(key->value), .mem = out->mem, .sink = &sink, .ctx = out};

    dump_put_type(out, ITEM_HASH);
    dump_put_length(out, key->n_elements);
    /* This can fail only if the file has changed, which the caller detects. */
    const bool ignored = rdb_decode_collection(&r, KIND_HASH_ZIPMAP);
    (void)ignored;
}

void rdb_key_append_payload(const struct rdb_record *key, struct buf *out)
{
    const size_t start = out->len;

    if (key->encoding == KIND_HASH_ZIPMAP) {
        append_zipmap_as_hash(key, out);
    } else {
        buf_put_u8(out, (uint8_t)key->encoding);
        buf_put(out, key->value.at, key->value.len);
    }
    dump_put_footer(out, key->encoding,
                    crc64(0, (struct bytes){out->at + start, out->len - start}));
}

/* ---- Parts ---- */

static void write_collection_part(struct rdb_splitter *s, struct buf *out)
{
    if (s->key->has_field_ttls) {
        /* Field expiry times are stored relative to an earliest time (dump.h). Writing 1 as that
         * time makes them absolute. */
        buf_put_u8(out, KIND_HASH_TTL);
        buf_put_u64(out, 1);
    } else {
        dump_put_type(out, s->key->type);
    }
    dump_put_list(out, &s->items);
}

static bool emit_part(struct rdb_splitter *s)
{
    struct buf *out = &s->payload;
    const uint64_t before = s->elements_before;

    out->len = 0;
    s->write_part(s, out);
    dump_put_footer(out, out->at[0], crc64(0, buf_bytes(out)));
    s->elements_before += s->elements;
    s->elements = s->bytes = 0;
    return s->on_part(s->ctx, buf_bytes(out), before);
}

static bool emit_part_if_full(struct rdb_splitter *s)
{
    return (s->elements < RDB_PART_ELEMENTS && s->bytes < RDB_PART_BYTES) || emit_part(s);
}

bool rdb_splitter_emit_if_full(struct rdb_decoder *r)
{
    struct rdb_splitter *s = r->ctx;

    rdb_file_report_progress(s->f, r->item_start);
    return emit_part_if_full(s);
}

static void count_added_element(struct rdb_splitter *s)
{
    s->items.n++;
    s->elements++;
    s->bytes = s->items.encoded.len;
}

bool rdb_splitter_add_encoded(struct rdb_splitter *s, struct bytes element)
{
    if (!emit_part_if_full(s)) return false;
    buf_put(&s->items.encoded, element.at, element.len);
    count_added_element(s);
    return true;
}

static bool add_element_to_part(struct rdb_decoder *r, const struct rdb_element *e)
{
    struct rdb_splitter *s = r->ctx;
    struct buf *out = &s->items.encoded;

    if (!rdb_splitter_emit_if_full(r)) return false;
    if (s->key->has_field_ttls) dump_put_length(out, (uint64_t)e->expiry_ms);
    if (type_has_flag(r->type, TYPE_HAS_NAMES)) dump_put_string(out, e->name);
    if (type_has_flag(r->type, TYPE_HAS_SCORES)) dump_put_score(out, e->score);
    if (type_has_flag(r->type, TYPE_HAS_VALUES)) dump_put_string(out, e->value);
    count_added_element(s);
    return true;
}

void rdb_splitter_open(struct rdb_splitter *s)
{
    s->write_part = write_collection_part;
    s->items.encoded = s->payload = buf_new(s->f->mem);
}

bool rdb_splitter_close(struct rdb_splitter *s, bool is_complete)
{
    const bool ok = is_complete && emit_part(s);

    buf_free(&s->items.encoded);
    buf_free(&s->payload);
    return ok;
}

bool rdb_splitter_run(struct rdb_splitter *s, const struct rdb_sink *sink,
                      rdb_write_part_fn *write_part)
{
    struct rdb_decoder r = {
        .in = cursor_of(s->key->value), .mem = s->f->mem, .sink = sink, .ctx = s};

    rdb_splitter_open(s);
    s->write_part = write_part;
    return rdb_splitter_close(s, rdb_decode_collection(&r, s->key->encoding));
}

bool rdb_split_elements(const struct rdb_splitter *base)
{
    static const struct rdb_sink sink = {.on_element = add_element_to_part};
    struct rdb_splitter s = *base;

    return rdb_splitter_run(&s, &sink, write_collection_part);
}

bool rdb_key_split_into_parts(struct rdb_file *f, const struct rdb_record *key,
                              rdb_part_fn *on_part, void *ctx)
{
    return data_type_of(key->type)->tree.split(
        &(struct rdb_splitter){.f = f, .key = key, .on_part = on_part, .ctx = ctx});
}
