/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes a document or a part of one (rdb.h), and passes the result to the decoder's sink. */
#include "data/collection/elements.h"
#include "data/json/rdb/rdb.h"
#include "data/json/stored/edit_effect.h"
#include "data/json/text/writer.h"
#include "data/rdb/decoder.h"
#include "data/rdb/module.h"

enum { VERSION_NODES = 0, VERSION_TEXT_AND_INDEX = 2, VERSION_TEXT, VERSION_CBOR, VERSION_MARKED };

/* ---- parts ---- */

static bool decode_part(struct rdb_decoder *r)
{
    struct buf key_scratch = buf_new(r->mem), value_scratch = buf_new(r->mem);
    struct bytes key, value;
    uint64_t n;
    bool ok = rdb_read_item_count(r, &n);

    for (; ok && n > 0; n--)
        ok = rdb_read_string(r, &key_scratch, &key) && rdb_read_string(r, &value_scratch, &value) &&
             (json_element_is_valid(key, value) ||
              rdb_fail_corrupt(r, "a part of a JSON document is invalid")) &&
             r->sink->on_tree_element(r, key, value);
    buf_free(&key_scratch);
    buf_free(&value_scratch);
    return ok;
}

/* ---- documents ---- */

/* Reads the two strings with which version 2 can name a search index. */
static bool skip_index_fields(struct rdb_decoder *r)
{
    uint64_t has_index;
    bool is_end = false;

    if (!rdb_read_module_integer(r, &has_index)) return false;
    for (int i = 0; has_index != 0 && i < 2 && !is_end; i++)
        if (!rdb_skip_module_field(r, &is_end)) return false;
    return !is_end || rdb_fail_corrupt(r, "a JSON document lacks a field");
}

/* Reads the fields of a value, and sets `*text`. That may point into either buffer. */
static bool read_text(struct rdb_decoder *r, uint32_t version, struct buf *scratch,
                      struct buf *converted, struct bytes *text)
{
    struct bytes cbor;

    switch (version) {
    case VERSION_TEXT: return rdb_read_module_string(r, scratch, text);
    case VERSION_TEXT_AND_INDEX:
        return rdb_read_module_string(r, scratch, text) && skip_index_fields(r);
    case VERSION_NODES:
        if (!json_rdb_convert_nodes(r, converted)) return false;
        break;
    case VERSION_CBOR:
    case VERSION_MARKED:
        if (!rdb_read_module_string(r, scratch, &cbor)) return false;
        if (version == VERSION_MARKED && (cbor.len == 0 || cbor.at[0] != 0))
            return rdb_fail_unsupported(r, "a JSON document refers to a dictionary of strings; set "
                                           "json-rdb-dictionary-max-bytes to 0, then save again");
        if (version == VERSION_MARKED) cbor = (struct bytes){cbor.at + 1, cbor.len - 1};
        if (!json_rdb_convert_cbor(r, cbor, converted)) return false;
        break;
    default:
        return rdb_fail_unsupported(
            r, "unknown encoding %u of the type '" RDB_JSON_TYPE_NAME "'; upgrade sennit", version);
    }
    *text = buf_bytes(converted);
    return true;
}

struct expansion {
    struct rdb_decoder *r;
    bool has_stopped;
};

static void pass_element(void *ctx, struct bytes key, struct bytes value)
{
    struct expansion *x = ctx;

    x->has_stopped = x->has_stopped || !x->r->sink->on_tree_element(x->r, key, value);
}

/* Passes the document as the edit that sets its root, which the change feed can report. The text is
 * written again, so that all encodings of a document give the same edit. */
static bool pass_as_edit(struct rdb_decoder *r, struct json_value *value, struct json_size size)
{
    const struct bytes field = json_edit_of_root(BYTES_OF(""), BYTES_OF("")).field;
    struct buf text = buf_new(r->mem);
    struct json_writer w = {.out = &text, .max_bytes = ELEMENT_VALUE_MAX};

    json_write_node(&w, &value->source, &value->root);
    const bool ok = w.is_full ? rdb_fail_unsupported(r, "a JSON document is too large for one "
                                                        "command, or for the available memory")
                              : r->sink->on_whole_value(r, field, buf_bytes(&text), size.n_elements,
                                                        size.bytes);
    buf_free(&text);
    return ok;
}

static bool pass_document(struct rdb_decoder *r, struct bytes text)
{
    struct expansion x = {.r = r};
    struct json_value value;
    struct json_error error;

    if (!json_parse(&value, text, r->mem, &error))
        return rdb_fail_unsupported(r, "cannot read a JSON document: %s", error.text);
    if (r->sink->on_json_text != NULL) r->sink->on_json_text(r, text);
    const struct json_size size = json_measure(&value.source, &value.root, r->mem);
    if (size.has_long_name)
        x.has_stopped = !rdb_fail_unsupported(
            r, "a name in a JSON document is too long: at most %d bytes", JSON_NAME_MAX);
    else if (r->sink->on_whole_value != NULL)
        x.has_stopped = !pass_as_edit(r, &value, size);
    else
        json_expand(&value.source, &value.root, JSON_ROOT_KEY, 0, r->mem, pass_element, &x);
    json_value_free(&value);
    return !x.has_stopped;
}

bool json_rdb_decode(struct rdb_decoder *r, enum rdb_kind kind)
{
    const struct cursor start = r->in;
    struct bytes text = {0};
    uint64_t id;

    if (!rdb_read_length(r, &id)) return false;
    if (id == rdb_module_id(RDB_JSON_PART_TYPE_NAME, 0)) return decode_part(r);
    if (!rdb_module_id_is_json(id)) {
        r->in = start;
        return rdb_fail_unsupported_kind(r, kind, 0);
    }
    struct buf scratch = buf_new(r->mem), converted = buf_new(r->mem);
    const bool ok = read_text(r, id & RDB_MODULE_VERSION_MASK, &scratch, &converted, &text) &&
                    rdb_read_module_end(r) && pass_document(r, text);
    buf_free(&scratch);
    buf_free(&converted);
    return ok;
}
