/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes the tree keys and values of a stored JSON document (ITEM_JSON).
 *
 * A document is a collection tree with one element for each node, and one more for each container
 * (array or object), called its header. The tree keys of a container's header and children start
 * with the container's prefix, so they are adjacent.
 *
 *    element   tree key                        value
 *    root      PART_JSON                       node
 *    header    prefix                          varint next order number, [0, varint generation],
 *                                              the container's tree key
 *    member    prefix, 1, name                 node
 *    element   prefix, 1, position             node
 *
 *    prefix    PART_JSON, u8 2 * depth + is_array, 11 bytes of hash (absent at depth 0)
 *              At depth 0 with a generation: PART_JSON, u8 is_array, 3, u64be generation
 *    node      u8 enum json_kind, varint order number, payload
 *    payload   integer: zigzag varint; unsigned or double: u64; string: its bytes;
 *              container: [varint generation]; otherwise none
 *
 * The depth of a node is the number of containers around it. The hash is that of the container's
 * own tree key. So no key grows with the depth, and all replicas give a container the same prefix.
 * The depth in the prefix sorts each container before its descendants, and rules out cycles.
 *
 * A generation distinguishes the containers that MODE multi creates at one place, and is part of
 * the hash (data/multi/crdt_json.h). It needs feature level 6. The generation 0 is not stored.
 *
 * The members of an object are in the order of their order numbers, then of their names. The
 * elements of an array are in the order of their positions. The order numbers of elements and of
 * the root, and the next order number of an array, are 0 unless MODE multi has set them. */
#pragma once

#include "data/effect.h"
#include "data/json/source.h"

enum {
    JSON_PREFIX_MAX = 13,
    JSON_CHILD_TAG = 1,
    JSON_GENERATION_TAG = 3, /* The third byte in the prefix of a root that has a generation. */
    JSON_ROOT_PREFIX_MAX = 11,
    JSON_NAME_MAX = 256 << 10,    /* The longest name of a member, in bytes. */
    JSON_POSITION_MAX = 60 << 10, /* The longest position of an array element, in bytes. */
};

static const uint8_t json_root_key_byte = PART_JSON;
#define JSON_ROOT_KEY ((struct bytes){&json_root_key_byte, 1})

struct json_prefix {
    uint8_t len, at[JSON_PREFIX_MAX + 1]; /* The prefix, followed by JSON_CHILD_TAG. */
};

/* Returns the prefix of the container with this tree key and kind. The key must be that of a node
 * whose depth is below JSON_DEPTH_MAX. */
struct json_prefix json_prefix_of(struct bytes key, enum json_kind kind, uint64_t generation);
/* Returns whether `value`, the stored value of the node `key`, is a container. If so, sets
 * *prefix. */
bool json_decode_container(struct bytes key, struct bytes value, struct json_prefix *prefix);

/* Returns the tree key of a container's header. */
static inline struct bytes json_header_key(const struct json_prefix *p)
{
    return (struct bytes){p->at, p->len};
}

/* Returns the bytes with which the tree keys of a container's children start. */
static inline struct bytes json_children_start(const struct json_prefix *p)
{
    return (struct bytes){p->at, p->len + 1u};
}

/* Returns the first tree key after a container's children. The result points into `storage`. */
struct bytes json_children_end(const struct json_prefix *p, struct json_prefix *storage);

enum json_key_kind { JSON_KEY_ROOT = 1, JSON_KEY_HEADER, JSON_KEY_MEMBER, JSON_KEY_ELEMENT };

struct json_key {
    enum json_key_kind kind;
    uint32_t depth;      /* Of the node. For a header, the depth of the container's children. */
    struct bytes header; /* The tree key of the container's header. Empty for the root. */
    struct bytes step;   /* The name of a member, or the position of an element. */
};

/* Splits a tree key. Returns false if the key is malformed. */
MUST_USE bool json_key_decode(struct bytes key, struct json_key *out);
/* Returns the depth of the node with this valid tree key. */
static inline uint32_t json_key_depth(struct bytes key)
{
    return key.len == 1 ? 0 : key.at[1] / 2u + 1;
}
/* Returns the length of the prefix in a tree key other than the root's. */
static inline size_t json_key_prefix_len(struct bytes key)
{
    if (json_key_depth(key) > 1) return JSON_PREFIX_MAX;
    return key.len == 2 || key.at[2] < JSON_GENERATION_TAG ? 2 : JSON_ROOT_PREFIX_MAX;
}
/* Returns whether a valid tree key is that of a header. */
static inline bool json_key_is_header(struct bytes key)
{
    return key.len > 1 && key.len == json_key_prefix_len(key);
}
/* Appends the tree key of a container's child. */
void json_key_append_child(struct buf *out, const struct json_prefix *container, struct bytes step);
/* Appends the tree key that element `index` has in a newly written array. */
void json_key_append_index(struct buf *out, const struct json_prefix *array, uint64_t index);

/* Appends the value of a node's tree element. The children of a container are not included. */
void json_node_encode(struct buf *out, const struct json_node *node, uint64_t order);
/* Decodes a node's value into the kind and the scalar fields of `*node`. A string points into
 * `value`, and a container has its generation in `unsigned_integer`. Returns false if the value is
 * malformed. */
MUST_USE bool json_node_decode(struct bytes value, struct json_node *node, uint64_t *order);

struct json_header {
    uint64_t next_order;
    struct bytes container_key;
    uint64_t generation;
};

void json_header_encode(struct buf *out, struct json_header header);
MUST_USE bool json_header_decode(struct bytes value, struct json_header *out);

/* Returns whether a command could have stored this element. Takes time linear in its size. */
MUST_USE bool json_element_is_valid(struct bytes key, struct bytes value);
/* Returns whether a tree key or its value has a generation, or an order number that only MODE multi
 * sets. Both need feature level 6. The value may be empty. */
bool json_element_needs_generations(struct bytes key, struct bytes value);
/* Returns whether a command could have produced this tree key. */
MUST_USE bool json_key_is_valid(struct bytes key);

typedef void json_element_fn(void *ctx, struct bytes key, struct bytes value);
/* Calls `put` for each tree element that stores `node` of `source` and its descendants, in document
 * order. The node gets the tree key `key` and the order number `order`. The depth of `key` plus the
 * nesting of the node must be at most JSON_DEPTH_MAX. */
void json_expand(struct json_source *source, const struct json_node *node, struct bytes key,
                 uint64_t order, struct mem *mem, json_element_fn *put, void *ctx);
