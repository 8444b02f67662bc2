/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the tree elements of a JSON document. See layout.h. */
#include "data/json/stored/layout.h"

#include <math.h>

#include "base/check.h"
#include "base/in_steps.h"
#include "base/utf8.h"
#include "data/collection/collection.h"
#include "data/json/walk.h"

enum { ROOT_PREFIX_BYTES = 2 };

/* ---- Tree keys ---- */

static uint64_t rotate(uint64_t x, unsigned bits)
{
    return x << bits | x >> (64 - bits);
}

static void sip_rounds(uint64_t v[4], unsigned n)
{
    while (n-- > 0) {
        v[0] += v[1];
        v[2] += v[3];
        v[1] = rotate(v[1], 13) ^ v[0];
        v[3] = rotate(v[3], 16) ^ v[2];
        v[0] = rotate(v[0], 32) + v[3];
        v[2] += v[1];
        v[1] = rotate(v[1], 17) ^ v[2];
        v[3] = rotate(v[3], 21) ^ v[0];
        v[2] = rotate(v[2], 32);
    }
}

/* Computes the 128-bit SipHash-2-4 with the generation as its key. Two containers with one hash
 * would share their children. An application's users may choose member names, and collisions of the
 * faster hash128() are easy to construct. */
static void hash_tree_key(struct bytes key, uint64_t generation, uint8_t out[16])
{
    uint64_t v[4] = {UINT64_C(0x736f6d6570736575) ^ generation, UINT64_C(0x646f72616e646f6d) ^ 0xee,
                     UINT64_C(0x6c7967656e657261) ^ generation, UINT64_C(0x7465646279746573)};
    const size_t whole = key.len / 8 * 8;
    uint8_t last[8] = {[7] = (uint8_t)key.len};

    memcpy(last, key.at + whole, key.len - whole);
    for (size_t at = 0; at <= whole; at += 8) {
        const uint64_t word = load_u64le(at < whole ? key.at + at : last);
        v[3] ^= word;
        sip_rounds(v, 2);
        v[0] ^= word;
    }
    v[2] ^= 0xee;
    sip_rounds(v, 4);
    store_u64le(out, v[0] ^ v[1] ^ v[2] ^ v[3]);
    v[1] ^= 0xdd;
    sip_rounds(v, 4);
    store_u64le(out + 8, v[0] ^ v[1] ^ v[2] ^ v[3]);
}

struct json_prefix json_prefix_of(struct bytes key, enum json_kind kind, uint64_t generation)
{
    const uint32_t depth = json_key_depth(key);
    struct json_prefix p = {ROOT_PREFIX_BYTES,
                            {PART_JSON, (uint8_t)(2 * depth + (kind == JSON_ARRAY))}};
    uint8_t hash[16];

    check(depth < JSON_DEPTH_MAX);
    if (depth > 0) {
        hash_tree_key(key, generation, hash);
        memcpy(p.at + ROOT_PREFIX_BYTES, hash, JSON_PREFIX_MAX - ROOT_PREFIX_BYTES);
        p.len = JSON_PREFIX_MAX;
    } else if (generation != 0) {
        p.at[ROOT_PREFIX_BYTES] = JSON_GENERATION_TAG;
        store_u64be(p.at + ROOT_PREFIX_BYTES + 1, generation);
        p.len = JSON_ROOT_PREFIX_MAX;
    }
    p.at[p.len] = JSON_CHILD_TAG;
    return p;
}

bool json_decode_container(struct bytes key, struct bytes value, struct json_prefix *prefix)
{
    struct json_node node = {0};
    uint64_t order;

    /* Only a string is too large to be loaded. */
    if (value.at == NULL || value.len == 0 ||
        (value.at[0] != JSON_ARRAY && value.at[0] != JSON_OBJECT) ||
        json_key_depth(key) == JSON_DEPTH_MAX || !json_node_decode(value, &node, &order))
        return false;
    *prefix = json_prefix_of(key, node.kind, node.unsigned_integer);
    return true;
}

struct bytes json_children_end(const struct json_prefix *p, struct json_prefix *storage)
{
    *storage = *p;
    storage->at[p->len]++;
    return json_children_start(storage);
}

bool json_key_decode(struct bytes key, struct json_key *out)
{
    *out = (struct json_key){.kind = JSON_KEY_ROOT};
    if (key.len == 0 || key.at[0] != PART_JSON) return false;
    if (key.len == 1) return true;
    out->depth = json_key_depth(key);
    const size_t len = json_key_prefix_len(key);
    if (len == JSON_ROOT_PREFIX_MAX && key.at[2] != JSON_GENERATION_TAG) return false;
    out->header = (struct bytes){key.at, len};
    out->kind = JSON_KEY_HEADER;
    if (key.len <= len) return key.len == len;
    out->kind = key.at[1] % 2 == 1 ? JSON_KEY_ELEMENT : JSON_KEY_MEMBER;
    out->step = (struct bytes){key.at + len + 1, key.len - len - 1};
    return key.at[len] == JSON_CHILD_TAG && (out->kind == JSON_KEY_MEMBER || out->step.len > 0);
}

void json_key_append_child(struct buf *out, const struct json_prefix *container, struct bytes step)
{
    uint8_t *at = buf_extend(out, container->len + 1u + step.len);

    memcpy(at, container->at, container->len + 1u);
    if (step.len > 0) memcpy(at + container->len + 1, step.at, step.len);
}

void json_key_append_index(struct buf *out, const struct json_prefix *array, uint64_t index)
{
    uint8_t position[sizeof index];

    store_u64be(position, LIST_POSITION_INITIAL + index);
    json_key_append_child(out, array, (struct bytes){position, sizeof position});
}

/* ---- Values ---- */

void json_node_encode(struct buf *out, const struct json_node *node, uint64_t order)
{
    uint64_t bits;

    buf_put_u8(out, (uint8_t)node->kind);
    buf_put_varint(out, order);
    if (node->kind == JSON_INTEGER) {
        bits = (uint64_t)node->integer;
        buf_put_varint(out, bits << 1 ^ (0 - (bits >> 63)));
    } else if (node->kind == JSON_UNSIGNED) {
        buf_put_u64(out, node->unsigned_integer);
    } else if (node->kind == JSON_DOUBLE) {
        memcpy(&bits, &node->real, sizeof bits);
        buf_put_u64(out, bits);
    } else if (node->kind == JSON_STRING) {
        buf_put_in_steps(out, node->string);
    }
}

bool json_node_decode(struct bytes value, struct json_node *node, uint64_t *order)
{
    struct cursor in = cursor_of(value);
    uint64_t bits;
    uint8_t kind;

    if (!get_u8(&in, &kind) || kind > JSON_OBJECT || !get_varint(&in, order)) return false;
    node->kind = (enum json_kind)kind;
    if (kind == JSON_STRING) {
        node->string = (struct bytes){in.at, cursor_remaining(&in)};
        return true;
    }
    if (kind == JSON_INTEGER) {
        if (!get_varint(&in, &bits)) return false;
        node->integer = (int64_t)(bits >> 1 ^ (0 - (bits & 1)));
    } else if (kind == JSON_UNSIGNED) {
        if (!get_u64(&in, &node->unsigned_integer) || node->unsigned_integer <= INT64_MAX)
            return false;
    } else if (kind == JSON_DOUBLE) {
        if (!get_u64(&in, &bits)) return false;
        memcpy(&node->real, &bits, sizeof bits);
        if (!isfinite(node->real)) return false;
    } else if (kind >= JSON_ARRAY) {
        node->unsigned_integer = 0;
        if (cursor_remaining(&in) > 0 &&
            (!get_varint(&in, &node->unsigned_integer) || node->unsigned_integer == 0))
            return false;
    }
    return cursor_remaining(&in) == 0;
}

void json_header_encode(struct buf *out, struct json_header header)
{
    buf_put_varint(out, header.next_order);
    if (header.generation != 0) {
        buf_put_u8(out, 0);
        buf_put_varint(out, header.generation);
    }
    buf_put(out, header.container_key.at, header.container_key.len);
}

bool json_header_decode(struct bytes value, struct json_header *out)
{
    struct cursor in = cursor_of(value);
    struct json_key key;

    out->generation = 0;
    if (!get_varint(&in, &out->next_order)) return false;
    if (cursor_remaining(&in) > 0 && in.at[0] == 0) {
        in.at++;
        if (!get_varint(&in, &out->generation) || out->generation == 0) return false;
    }
    out->container_key = (struct bytes){in.at, cursor_remaining(&in)};
    return json_key_decode(out->container_key, &key) && key.kind != JSON_KEY_HEADER &&
           key.depth < JSON_DEPTH_MAX;
}

/* ---- Validation ---- */

static bool is_utf8(struct bytes text)
{
    uint32_t code;

    for (size_t at = 0, len; at < text.len; at += len) {
        len = text.at[at] < 0x80 ? 1
                                 : utf8_decode((struct bytes){text.at + at, text.len - at}, &code);
        if (len == 0) return false;
    }
    return true;
}

bool json_key_is_valid(struct bytes key)
{
    struct json_key k;

    if (!json_key_decode(key, &k)) return false;
    if (k.kind != JSON_KEY_MEMBER) return k.step.len <= JSON_POSITION_MAX;
    return k.step.len <= JSON_NAME_MAX && is_utf8(k.step);
}

static bool is_valid_header(struct bytes key, struct bytes value)
{
    struct json_header header;

    if (!json_header_decode(value, &header) || !json_key_is_valid(header.container_key))
        return false;
    const struct json_prefix p = json_prefix_of(
        header.container_key, key.at[1] % 2 == 1 ? JSON_ARRAY : JSON_OBJECT, header.generation);
    return bytes_equal(json_header_key(&p), key);
}

bool json_element_is_valid(struct bytes key, struct bytes value)
{
    struct json_key k;
    struct json_node node;
    uint64_t order;

    if (!json_key_is_valid(key) || !json_key_decode(key, &k)) return false;
    if (k.kind == JSON_KEY_HEADER) return is_valid_header(key, value);
    if (!json_node_decode(value, &node, &order)) return false;
    return node.kind == JSON_STRING ? is_utf8(node.string)
                                    : !json_is_container(&node) || k.depth < JSON_DEPTH_MAX;
}

bool json_element_needs_generations(struct bytes key, struct bytes value)
{
    struct json_header header;
    struct json_node node;
    struct json_key k;
    uint64_t order;

    if (!json_key_decode(key, &k)) return false;
    if (k.depth == 1 && k.header.len > ROOT_PREFIX_BYTES) return true;
    if (k.kind == JSON_KEY_HEADER)
        return json_header_decode(value, &header) &&
               (header.generation != 0 || (key.at[1] % 2 == 1 && header.next_order != 0) ||
                (json_key_depth(header.container_key) == 1 &&
                 json_key_prefix_len(header.container_key) > ROOT_PREFIX_BYTES));
    return json_node_decode(value, &node, &order) &&
           ((json_is_container(&node) && node.unsigned_integer != 0) ||
            (k.kind != JSON_KEY_MEMBER && order != 0));
}

/* ---- Expansion ---- */

void json_expand(struct json_source *source, const struct json_node *node, struct bytes key,
                 uint64_t order, struct mem *mem, json_element_fn *put, void *ctx)
{
    struct json_prefix open[JSON_DEPTH_MAX];
    struct buf child_key = buf_new(mem), value = buf_new(mem);
    struct json_walk walk;
    struct json_visit v;

    for (json_walk_start(&walk, source, node, mem); json_walk_next(&walk, &v);) {
        if (v.is_end) continue;
        child_key.len = value.len = 0;
        if (v.is_member)
            json_key_append_child(&child_key, &open[v.depth - 1], v.node.name);
        else if (v.depth > 0)
            json_key_append_index(&child_key, &open[v.depth - 1], v.index);
        const struct bytes own_key = v.depth > 0 ? buf_bytes(&child_key) : key;
        json_node_encode(&value, &v.node, v.depth == 0 ? order : v.is_member ? v.index : 0);
        put(ctx, own_key, buf_bytes(&value));
        if (!json_is_container(&v.node)) continue;

        const uint64_t members = v.node.kind == JSON_OBJECT ? source->ops->length(source, &v.node)
                                                            : 0;
        open[v.depth] = json_prefix_of(own_key, v.node.kind, 0);
        value.len = 0;
        json_header_encode(&value, (struct json_header){members, own_key, 0});
        put(ctx, json_header_key(&open[v.depth]), buf_bytes(&value));
    }
    json_walk_free(&walk);
    buf_free(&child_key);
    buf_free(&value);
}
