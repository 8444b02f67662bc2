/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the payloads of documents and of their parts (rdb.h), for DUMP, backups and imports. */
#include "data/backup_format.h"
#include "data/collection/elements.h"
#include "data/json/rdb/rdb.h"
#include "data/json/stored/document.h"
#include "data/json/stored/edit_effect.h"
#include "data/json/text/writer.h"
#include "data/rdb/decoder.h"
#include "data/rdb/key.h"
#include "data/rdb/part_dump.h"

void json_rdb_put_text_header(struct buf *out, uint64_t text_bytes)
{
    dump_put_length(out, rdb_module_id(RDB_JSON_TYPE_NAME, 3));
    dump_put_length(out, RDB_MODULE_TAG_STRING);
    dump_put_length(out, text_bytes);
}

void json_rdb_put_part_header(struct buf *out, uint64_t n_elements)
{
    buf_put_u8(out, KIND_MODULE);
    dump_put_length(out, rdb_module_id(RDB_JSON_PART_TYPE_NAME, 0));
    dump_put_length(out, n_elements);
}

/* Turns the text in `out` into a payload without its footer. */
static void wrap_text(struct buf *out)
{
    const size_t text_bytes = out->len;
    struct buf header = buf_new(out->mem);

    buf_put_u8(&header, KIND_MODULE);
    json_rdb_put_text_header(&header, text_bytes);
    buf_extend(out, header.len);
    memmove(out->at + header.len, out->at, text_bytes);
    memcpy(out->at, header.at, header.len);
    buf_put_u8(out, JSON_RDB_TEXT_END);
    buf_free(&header);
}

void json_rdb_put_payload(struct buf *out, struct bytes text)
{
    const size_t at = out->len;

    buf_put_u8(out, KIND_MODULE);
    json_rdb_put_text_header(out, text.len);
    buf_put(out, text.at, text.len);
    buf_put_u8(out, JSON_RDB_TEXT_END);
    dump_put_footer(out, KIND_MODULE, crc64(0, (struct bytes){out->at + at, out->len - at}));
}

bool json_rdb_payload_text(struct bytes payload, struct bytes *text)
{
    struct cursor in = cursor_of(payload);
    uint64_t id, tag, len;
    uint8_t kind;

    return get_u8(&in, &kind) && rdb_parse_length(&in, &id) && rdb_parse_length(&in, &tag) &&
           rdb_parse_length(&in, &len) && get_bytes(&in, len, text);
}

/* Writes a stored document into the empty buffer `out`. Returns false if the text is incomplete
 * because of `max_bytes` or the memory limit. With `max_bytes` 0, neither limit applies. */
static bool write_text(const struct tree *tree, json_load_fn *load_value, void *ctx,
                       size_t max_bytes, struct buf *out)
{
    struct json_writer w = {.out = out, .max_bytes = max_bytes};
    struct json_document d;

    json_document_open(&d, tree, load_value, ctx, out->mem);
    d.omits_keys = true;
    d.ignores_memory_limit = max_bytes == 0;
    json_write_node(&w, &d.source, &d.root);
    const bool is_complete = !w.is_full && !d.is_out_of_memory;
    json_document_close(&d);
    return is_complete;
}

/* ---- DUMP and RESTORE ---- */

/* Writes the merge script's result for the siblings of a whole document into `w`. Returns false if
 * there is no such result. */
static bool write_merged_text(const struct elements *e, struct json_writer *w)
{
    const struct view *view = e->call->view;
    struct buf result = buf_new(w->out->mem);
    struct json_value merged;
    const bool has_result = e->call->is_multi_master &&
                            view->multi_master->has_whole_documents(view->ctx) &&
                            view->multi_master->merge_documents(view->ctx, e->key, &result,
                                                                &merged);

    if (has_result) {
        json_write_node(w, &merged.source, &merged.root);
        json_value_free(&merged);
    }
    buf_free(&result);
    return has_result;
}

bool json_rdb_dump(struct elements *e, uint64_t max_bytes, struct buf *out,
                   enum rdb_kind *footer_kind)
{
    struct json_writer w = {.out = out, .max_bytes = max_bytes};

    if (write_merged_text(e, &w) ? w.is_full
                                 : !write_text(&e->c.tree, elements_load_value, e, max_bytes, out))
        return false;
    wrap_text(out);
    *footer_kind = KIND_MODULE;
    return true;
}

bool json_rdb_has_element(struct elements *e, uint64_t rank, struct bytes field, struct bytes value)
{
    struct tree_element element;
    bool exists;

    (void)rank;
    e->field.len = 0;
    if (field.at[0] == PART_JSON_EDIT) {
        exists = write_text(&e->c.tree, elements_load_value, e, value.len, &e->field);
    } else {
        exists = tree_find(&e->c.tree, field, &element) && element.value.len == value.len;
        if (exists) elements_read_value(e, &element, &e->field);
    }
    return exists && bytes_equal(buf_bytes(&e->field), value);
}

/* ---- imports ---- */

static bool add_element_to_part(struct rdb_decoder *r, struct bytes key, struct bytes value)
{
    struct rdb_splitter *s = r->ctx;

    if (!rdb_splitter_emit_if_full(r)) return false;
    dump_put_string(&s->items.encoded, key);
    dump_put_string(&s->items.encoded, value);
    s->elements++;
    s->bytes = s->items.encoded.len;
    return true;
}

static void write_import_part(struct rdb_splitter *s, struct buf *out)
{
    json_rdb_put_part_header(out, s->elements);
    buf_put(out, s->items.encoded.at, s->items.encoded.len);
    s->items.encoded.len = 0;
}

/* Passes the document as its only part, so that the change feed of the target can report it. */
static bool pass_whole_document(const struct rdb_splitter *s)
{
    struct buf payload = buf_new(s->f->mem);

    rdb_key_append_payload(s->key, &payload);
    const bool ok = s->on_part(s->ctx, buf_bytes(&payload), 0);
    buf_free(&payload);
    return ok;
}

bool json_rdb_split(const struct rdb_splitter *base)
{
    /* The target executes one part without a pause. */
    enum { WHOLE_ELEMENTS_MAX = 65536, WHOLE_BYTES_MAX = 4 << 20 };
    static const struct rdb_sink sink = {.on_tree_element = add_element_to_part};
    struct rdb_splitter s = *base;

    if (s.key->n_elements <= WHOLE_ELEMENTS_MAX && s.key->decoded_bytes <= WHOLE_BYTES_MAX &&
        s.key->value.len <= WHOLE_BYTES_MAX)
        return pass_whole_document(&s);
    return rdb_splitter_run(&s, &sink, write_import_part);
}

/* ---- backups ---- */

static void open_backup(struct part_dump *d, stream_dump_load_fn *load_value, void *ctx)
{
    d->as.json.load_value = load_value;
    d->as.json.ctx = ctx;
}

/* A document that fits into one part is written as its text, like the reply to DUMP. */
static struct dump_part write_backup_part(struct part_dump *d, uint64_t n_done, struct buf *out)
{
    struct dump_part part = dump_measure_part(d, n_done);

    part.footer_kind = KIND_MODULE;
    if (part.n_elements < d->c->tree.count || part.element_bytes > BACKUP_PIECE_BYTES) {
        json_rdb_put_part_header(out, part.n_elements);
        return part;
    }
    check(write_text(&d->c->tree, d->as.json.load_value, d->as.json.ctx, 0, out));
    wrap_text(out);
    part.n_elements = part.element_bytes = 0;
    return part;
}

const struct backup_type json_backup = {open_backup, NULL, NULL, write_backup_part};
