/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes the payload of RESTORE into the elements of a collection's tree (dump_decode_payload() in
 * dump.h), within the server's memory limit. */
#include "base/hash.h"
#include "base/in_steps.h"
#include "base/minmax.h"
#include "data/collection/bulk.h"
#include "data/collection/field_ttl.h"
#include "data/rdb/decoder.h"
#include "data/type.h"

enum {
    ELEMENT_WORK = 8, /* The work of decoding one element (base/coroutine.h). */
    SMALL_VALUE_BYTES = 4096,
    SMALL_ELEMENTS = 32,
};

struct payload_builder {
    struct decoded_payload *result;
    struct buf key;
    bool any_expired;
    uint64_t decompressed_bytes;
    uint64_t n_unordered; /* Number of elements that could be duplicates. */
};

static bool check_free_memory(struct rdb_decoder *r, uint64_t bytes)
{
    return rdb_check_size(r, "the value", bytes, mem_available_bytes(r->mem), ERROR_WRITE_MEMORY);
}

/* Returns whether the output may grow by `more` bytes. A small compressed payload can
 * expand to a very large value. */
static bool check_output_growth(struct rdb_decoder *r, uint64_t used_bytes, uint64_t more)
{
    enum { SMALL_BYTES = 8 << 20 };
    /* Storing the value needs at least as much memory again. A large value that cannot be
     * stored therefore fails here, long before memory is full. */
    const uint64_t need = used_bytes > SMALL_BYTES ? used_bytes + more : more;

    return rdb_check_size(r, "the value", used_bytes + more, BULK_ENTRY_MAX, ERROR_WRITE_LARGE) &&
           check_free_memory(r, need);
}

static bool check_decompression(struct rdb_decoder *r, uint64_t len)
{
    struct payload_builder *b = r->ctx;

    if (!check_output_growth(r, b->decompressed_bytes, len)) return false;
    b->decompressed_bytes += len;
    return true;
}

/* Returns whether an element with this tree key could occur twice in a payload. The
 * positions of a list and the IDs of a stream's entries always ascend. */
static bool can_be_duplicate(struct bytes key)
{
    return key.at[0] != PART_LIST && key.at[0] != PART_ENTRIES;
}

/* Returns a hash of a tree key. The key of a field or member already contains a hash. */
static uint64_t hash_tree_key(struct bytes key)
{
    return key.at[0] == PART_FIELDS ? load_u32be(key.at + 1) : hash64(key) >> 32;
}

/* Returns whether the decoded elements have distinct tree keys. */
static bool has_distinct_keys(struct rdb_decoder *r)
{
    const struct payload_builder *b = r->ctx;
    struct cursor in = cursor_of(buf_bytes(&b->result->value));
    struct bytes key, value;
    bool distinct = true;
    size_t n = 0;

    if (b->n_unordered < 2) return true;
    if (!check_free_memory(r, b->n_unordered * SORT_ITEM_BYTES)) return false;
    struct sort_item few[SMALL_ELEMENTS];
    struct sort_item *items = b->n_unordered <= SMALL_ELEMENTS
                                  ? few
                                  : mem_alloc(r->mem, b->n_unordered * sizeof *items);
    for (const uint8_t *at = in.at; get_blob(&in, &key) && get_blob(&in, &value); at = in.at) {
        coroutine_charge(r->mem, 1);
        if (can_be_duplicate(key)) items[n++] = (struct sort_item){hash_tree_key(key), at};
    }
    sort_items(items, n, result_set_compare_keys, r->mem);
    for (size_t i = 1; i < n && distinct; i++) {
        coroutine_charge(r->mem, 1);
        distinct = items[i - 1].sort_key != items[i].sort_key ||
                   result_set_compare_keys(&items[i - 1], &items[i]) != 0;
    }
    if (items != few) mem_free(r->mem, items, n * sizeof *items);
    return distinct;
}

/* Appends an element with the tree key b->key and this value to the result. */
static bool append_decoded_element(struct rdb_decoder *r, struct bytes value)
{
    struct payload_builder *b = r->ctx;
    struct buf *out = &b->result->value;

    coroutine_charge(r->mem, ELEMENT_WORK);
    if (!check_output_growth(r, out->len, b->key.len + value.len)) return false;
    b->result->n_elements++;
    b->n_unordered += can_be_duplicate(buf_bytes(&b->key));
    buf_put_blob(out, buf_bytes(&b->key));
    buf_put_varint(out, value.len);
    buf_put_in_steps(out, value);
    return true;
}

static bool on_collection_element(struct rdb_decoder *r, const struct rdb_element *e)
{
    static_assert((int)SCORE_BYTES == (int)FIELD_TTL_BYTES, "one array holds either");
    struct payload_builder *b = r->ctx;
    uint8_t number[SCORE_BYTES];

    if (e->expiry_ms != 0 && e->expiry_ms < b->result->now.ms) {
        b->any_expired = true;
        return true;
    }
    b->key.len = 0;
    if (!type_has_flag(r->type, TYPE_HAS_NAMES))
        tree_key_append_list_position(&b->key, LIST_POSITION_INITIAL + b->result->n_elements);
    else
        tree_key_append_field(&b->key, e->name);
    if (type_has_flag(r->type, TYPE_HAS_SCORES)) {
        score_encode(number, e->score);
        return append_decoded_element(r, (struct bytes){number, sizeof number});
    }
    if (!append_decoded_element(r, e->value)) return false;
    if (e->expiry_ms == 0) return true;
    b->key.at[0] = PART_TTLS;
    store_u64be(number, (uint64_t)e->expiry_ms);
    return append_decoded_element(r, (struct bytes){number, sizeof number});
}

static bool on_stream_element(struct rdb_decoder *r, const struct stream_key *key,
                              struct bytes value)
{
    struct payload_builder *b = r->ctx;

    stream_key_encode(&b->key, key);
    return append_decoded_element(r, value);
}

static bool on_tree_element(struct rdb_decoder *r, struct bytes key, struct bytes value)
{
    struct payload_builder *b = r->ctx;

    buf_set(&b->key, key);
    return append_decoded_element(r, value);
}

static bool on_whole_value(struct rdb_decoder *r, struct bytes field, struct bytes value,
                           uint64_t n_elements, uint64_t bytes)
{
    struct payload_builder *b = r->ctx;

    b->result->expanded_elements = n_elements;
    b->result->expanded_bytes = bytes;
    return on_tree_element(r, field, value);
}

static const struct rdb_sink payload_sink = {.on_element = on_collection_element,
                                             .on_tree_element = on_tree_element,
                                             .on_whole_value = on_whole_value,
                                             .on_stream_element = on_stream_element,
                                             .may_decompress = check_decompression};

static bool decode_string_value(struct rdb_decoder *r, struct buf *out)
{
    struct bytes s;

    if (!rdb_read_string(r, out, &s)) return false;
    if (s.at != out->at) buf_put_in_steps(out, s);
    return true;
}

bool dump_read_string(struct cursor *in, struct buf *scratch, struct bytes *out)
{
    struct payload_builder b = {0};
    struct rdb_decoder r = {.in = *in, .mem = scratch->mem, .sink = &payload_sink, .ctx = &b};
    const bool ok = rdb_read_string(&r, scratch, out);

    *in = r.in;
    return ok;
}

static uint16_t payload_version(struct bytes payload)
{
    return load_u16le(payload.at + payload.len - DUMP_FOOTER_BYTES);
}

bool dump_footer_is_valid_in_steps(struct bytes payload, struct mem *mem)
{
    if (payload.len <= DUMP_FOOTER_BYTES) return false;

    const struct bytes before = {payload.at, payload.len - sizeof(uint64_t)};
    return rdb_is_version_supported(payload_version(payload)) &&
           load_u64le(before.at + before.len) == crc64_in_steps(before, mem);
}

bool dump_footer_is_valid(struct bytes payload)
{
    return dump_footer_is_valid_in_steps(payload, &(struct mem){0});
}

enum error_code dump_decode_payload(struct bytes payload, struct decoded_payload *out)
{
    check(payload.len > DUMP_FOOTER_BYTES);
    const enum rdb_kind kind = rdb_kind_of_byte(payload.at[0], payload_version(payload));
    struct payload_builder b = {.result = out, .key = buf_new(out->value.mem)};
    struct rdb_decoder r = {.in = {payload.at + 1, payload.at + payload.len - DUMP_FOOTER_BYTES},
                            .mem = out->value.mem,
                            .sink = &payload_sink,
                            .ctx = &b,
                            .error_text = out->unsupported};
    bool ok;

    /* A small collection then needs only one allocation. */
    buf_reserve(&out->value, min_u64(2 * payload.len, SMALL_VALUE_BYTES));
    out->type = rdb_kind_to_item_type(kind);
    out->has_field_ttls = rdb_kind_has_field_ttls(kind);
    out->n_elements = out->expanded_elements = out->expanded_bytes = 0;
    if (out->type == ITEM_NONE)
        ok = rdb_fail_unsupported_kind(&r, kind, payload_version(payload));
    else if (out->type == ITEM_STRING)
        ok = decode_string_value(&r, &out->value);
    else
        ok = rdb_decode_collection(&r, kind) && (out->n_elements > 0 || b.any_expired) &&
             has_distinct_keys(&r);
    buf_free(&b.key);
    if (!r.is_unsupported) out->unsupported[0] = 0;
    if (ok && cursor_remaining(&r.in) == 0) return ERROR_NONE;
    return r.error != ERROR_NONE ? r.error : ERROR_DUMP_DATA;
}

bool dump_elements_fit(const struct decoded_payload *u, size_t name_max, size_t value_max)
{
    struct cursor in = cursor_of(buf_bytes(&u->value));
    struct bytes key, value;

    while (get_blob(&in, &key) && get_blob(&in, &value))
        if (key.len > PART_NAME_OFFSET + name_max || value.len > value_max) return false;
    return true;
}
