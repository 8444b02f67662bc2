/* SPDX-License-Identifier: Apache-2.0 */
/* Converts the two binary encodings of RedisJSON (rdb.h) into JSON text.
 *
 * Both encodings list the nodes in document order, and give each container its number of children.
 * They therefore share one loop, and differ only in how they read a name and a node. */
#include <math.h>

#include "base/coroutine.h"
#include "data/json/rdb/rdb.h"
#include "data/json/text/writer.h"
#include "data/rdb/decoder.h"
#include "data/rdb/module.h"

struct converter {
    struct rdb_decoder *r;
    struct json_writer writer;
    struct buf scratch; /* For version 0: the latest string. */
    struct cursor cbor;
    struct open_container {
        enum json_kind kind;
        uint64_t children_left;
    } open[JSON_DEPTH_MAX];
};

static bool fail_malformed(struct converter *c)
{
    return rdb_fail_corrupt(c->r, "a JSON document has an invalid encoding");
}

static bool write_scalar(struct converter *c, struct json_node node)
{
    if (node.kind == JSON_DOUBLE && !isfinite(node.real)) return fail_malformed(c);
    json_write_node(&c->writer, NULL, &node);
    return true;
}

static bool write_double(struct converter *c, double v)
{
    return write_scalar(c, (struct json_node){.kind = JSON_DOUBLE, .real = v});
}

/* `bits` is a two's complement number if `is_signed` is set. */
static bool write_integer(struct converter *c, uint64_t bits, bool is_signed)
{
    const enum json_kind kind = is_signed || bits <= INT64_MAX ? JSON_INTEGER : JSON_UNSIGNED;

    return write_scalar(c, (struct json_node){.kind = kind, .unsigned_integer = bits});
}

static bool open_container(struct converter *c, enum json_kind kind, uint64_t children)
{
    if (c->writer.depth == JSON_DEPTH_MAX)
        return rdb_fail_unsupported(c->r, "a JSON document is nested too deeply: at most %d levels",
                                    JSON_DEPTH_MAX);
    c->open[c->writer.depth] = (struct open_container){kind, children};
    json_write_open(&c->writer, kind);
    return true;
}

/* `read_node` writes a scalar or opens a container. */
static bool convert(struct converter *c, bool (*read_name)(struct converter *, struct bytes *),
                    bool (*read_node)(struct converter *))
{
    struct bytes name = {NULL, 0};

    c->writer.max_bytes = VALUE_MAX;
    if (!read_node(c)) return false;
    while (c->writer.depth > 0 && !c->writer.is_full) {
        struct open_container *innermost = &c->open[c->writer.depth - 1];

        coroutine_charge(c->r->mem, 4);
        if (innermost->children_left-- == 0) {
            json_write_close(&c->writer, innermost->kind);
            continue;
        }
        if (innermost->kind == JSON_ARRAY)
            json_write_element(&c->writer);
        else if (read_name(c, &name))
            json_write_member(&c->writer, name);
        else
            return false;
        if (!read_node(c)) return false;
    }
    return !c->writer.is_full ||
           rdb_fail_unsupported(c->r, "a JSON document needs more memory than is available, or its "
                                      "text is longer than 512 MB");
}

/* ---- version 0 ---- */

enum node_code {
    CODE_NULL = 0x01,
    CODE_STRING = 0x02,
    CODE_DOUBLE = 0x04,
    CODE_INTEGER = 0x08,
    CODE_BOOLEAN = 0x10, /* Followed by the string "1" or "0". */
    CODE_OBJECT = 0x20,
    CODE_ARRAY = 0x40,
    CODE_MEMBER = 0x80, /* Followed by the name, and then by the member's node. */
};

static bool read_coded_name(struct converter *c, struct bytes *name)
{
    uint64_t code;

    return rdb_read_module_integer(c->r, &code) && (code == CODE_MEMBER || fail_malformed(c)) &&
           rdb_read_module_string(c->r, &c->scratch, name);
}

static bool read_coded_node(struct converter *c)
{
    struct json_node node = {.kind = JSON_STRING};
    uint64_t code, number;
    double real;

    if (!rdb_read_module_integer(c->r, &code)) return false;
    switch (code) {
    case CODE_NULL: return write_scalar(c, (struct json_node){.kind = JSON_NULL});
    case CODE_DOUBLE: return rdb_read_module_double(c->r, &real) && write_double(c, real);
    case CODE_INTEGER:
        return rdb_read_module_integer(c->r, &number) && write_integer(c, number, true);
    case CODE_STRING:
    case CODE_BOOLEAN:
        if (!rdb_read_module_string(c->r, &c->scratch, &node.string)) return false;
        if (code == CODE_BOOLEAN)
            node.kind = bytes_start_with(node.string, "1") ? JSON_TRUE : JSON_FALSE;
        return write_scalar(c, node);
    case CODE_OBJECT:
    case CODE_ARRAY:
        return rdb_read_module_integer(c->r, &number) &&
               open_container(c, code == CODE_OBJECT ? JSON_OBJECT : JSON_ARRAY, number);
    default: return fail_malformed(c);
    }
}

bool json_rdb_convert_nodes(struct rdb_decoder *r, struct buf *text)
{
    struct converter c = {.r = r, .writer = {.out = text}, .scratch = buf_new(r->mem)};
    const bool ok = convert(&c, read_coded_name, read_coded_node);

    buf_free(&c.scratch);
    return ok;
}

/* ---- CBOR ---- */

enum cbor_type {
    CBOR_UNSIGNED = 0,
    CBOR_NEGATIVE,
    CBOR_BYTES,
    CBOR_TEXT,
    CBOR_ARRAY,
    CBOR_MAP,
    CBOR_TAG,
    CBOR_SIMPLE, /* false, true, null or a floating-point number. */
};

/* The start of a data item. */
struct cbor_head {
    enum cbor_type type;
    uint64_t argument;
    size_t argument_bytes; /* 0 if the first byte holds the argument. */
};

/* Refuses indefinite lengths, which RedisJSON does not write. */
static bool read_head(struct converter *c, struct cbor_head *head)
{
    struct bytes argument;
    uint8_t first;

    *head = (struct cbor_head){0};
    if (!get_u8(&c->cbor, &first) || (first & 31) > 27) return fail_malformed(c);
    head->type = first >> 5;
    if ((first & 31) < 24) {
        head->argument = first & 31;
        return true;
    }
    head->argument_bytes = (size_t)1 << (first & 3);
    if (!get_bytes(&c->cbor, head->argument_bytes, &argument)) return fail_malformed(c);
    for (size_t i = 0; i < argument.len; i++)
        head->argument = head->argument << 8 | argument.at[i];
    return true;
}

static bool read_cbor_string(struct converter *c, enum cbor_type type, struct bytes *out)
{
    struct cbor_head head;

    return read_head(c, &head) &&
           ((head.type == type && get_bytes(&c->cbor, head.argument, out)) || fail_malformed(c));
}

static bool read_cbor_name(struct converter *c, struct bytes *name)
{
    return read_cbor_string(c, CBOR_TEXT, name);
}

/* Returns the value of an IEEE 754 number of 2, 4 or 8 bytes. */
static double float_of_bits(uint64_t bits, size_t size)
{
    const uint32_t low = (uint32_t)bits, exponent = low >> 10 & 31, fraction = low & 1023;
    double wide;
    float narrow;

    memcpy(&wide, &bits, sizeof wide);
    memcpy(&narrow, &low, sizeof narrow);
    if (size > 2) return size == 8 ? wide : narrow;
    if (exponent == 31) return INFINITY;
    const uint64_t scaled = exponent == 0 ? fraction
                                          : (uint64_t)(fraction + 1024) << (exponent - 1);
    return (double)scaled * (low & 0x8000 ? -0x1p-24 : 0x1p-24);
}

/* RedisJSON stores an array of similar numbers as a tag of RFC 8746 and little-endian bytes. */
static const struct typed_array {
    uint32_t tag;
    uint8_t size;
    enum { UNSIGNED, SIGNED, FLOAT, BRAIN_FLOAT } format;
} typed_arrays[] = {
    {64, 1, UNSIGNED}, {69, 2, UNSIGNED}, {70, 4, UNSIGNED}, {71, 8, UNSIGNED},
    {72, 1, SIGNED},   {77, 2, SIGNED},   {78, 4, SIGNED},   {79, 8, SIGNED},
    {84, 2, FLOAT},    {85, 4, FLOAT},    {86, 8, FLOAT},    {0x10000, 2, BRAIN_FLOAT},
};

static bool write_typed_element(struct converter *c, const struct typed_array *type,
                                const uint8_t *at)
{
    const bool is_negative = type->format == SIGNED && at[type->size - 1] >= 0x80;
    uint64_t bits = is_negative ? UINT64_MAX : 0;

    memcpy(&bits, at, type->size);
    json_write_element(&c->writer);
    if (type->format == FLOAT) return write_double(c, float_of_bits(bits, type->size));
    if (type->format == BRAIN_FLOAT) return write_double(c, float_of_bits(bits << 16, 4));
    return write_integer(c, bits, is_negative);
}

static bool read_typed_array(struct converter *c, uint64_t tag)
{
    const struct typed_array *type = NULL;
    struct bytes data = {0};

    for (size_t i = 0; i < sizeof typed_arrays / sizeof *typed_arrays; i++)
        if (typed_arrays[i].tag == tag) type = &typed_arrays[i];
    if (type == NULL || !read_cbor_string(c, CBOR_BYTES, &data) || data.len % type->size != 0)
        return fail_malformed(c);
    if (!open_container(c, JSON_ARRAY, 0)) return false;
    for (size_t at = 0; at < data.len && !c->writer.is_full; at += type->size)
        if (!write_typed_element(c, type, data.at + at)) return false;
    return true;
}

static bool read_cbor_node(struct converter *c)
{
    static const enum json_kind simple_values[] = {JSON_FALSE, JSON_TRUE, JSON_NULL};
    enum { FIRST_SIMPLE_VALUE = 20 };
    struct json_node node = {.kind = JSON_STRING};
    struct cbor_head head;

    if (!read_head(c, &head)) return false;
    switch (head.type) {
    case CBOR_UNSIGNED: return write_integer(c, head.argument, false);
    case CBOR_NEGATIVE:
        if (head.argument > INT64_MAX) break;
        return write_integer(c, ~head.argument, true);
    case CBOR_BYTES: break;
    case CBOR_TEXT:
        if (!get_bytes(&c->cbor, head.argument, &node.string)) break;
        return write_scalar(c, node);
    case CBOR_ARRAY: return open_container(c, JSON_ARRAY, head.argument);
    case CBOR_MAP: return open_container(c, JSON_OBJECT, head.argument);
    case CBOR_TAG: return read_typed_array(c, head.argument);
    case CBOR_SIMPLE:
        if (head.argument_bytes >= 2)
            return write_double(c, float_of_bits(head.argument, head.argument_bytes));
        if (head.argument - FIRST_SIMPLE_VALUE > 2) break;
        node.kind = simple_values[head.argument - FIRST_SIMPLE_VALUE];
        return write_scalar(c, node);
    }
    return fail_malformed(c);
}

bool json_rdb_convert_cbor(struct rdb_decoder *r, struct bytes cbor, struct buf *text)
{
    struct converter c = {.r = r, .writer = {.out = text}, .cbor = cursor_of(cbor)};

    return convert(&c, read_cbor_name, read_cbor_node) &&
           (cursor_remaining(&c.cbor) == 0 || fail_malformed(&c));
}
