/* SPDX-License-Identifier: Apache-2.0 */
/* The data that a reader of the change feed holds: keys with their types, values, elements
 * and expiry times. A map is built from JSON changes or from a store, so that the two can
 * be compared. Neither way uses the feed's encoder. Expired keys stay in a map until they
 * are deleted. */
#pragma once

#include "base/hmap.h"
#include "store/store.h"

struct feed_element {
    /* The name, the list position in hexadecimal, or the stream id with 20 digits in each
     * half. In a JSON document, the node's path or the tree key (see struct feed_map). */
    struct buf field;
    struct buf value; /* For a stream entry, its names and values as blobs. */
    double score;
    int64_t expire_at_ms;
};

struct feed_key {
    struct buf name;
    enum item_type type; /* Never ITEM_CHUNKED_STRING. */
    int64_t expire_at_ms;
    struct buf value;     /* The value of a string. */
    struct hmap elements; /* Maps hash64() of a field to its struct feed_element. */
    uint64_t content_hash;
};

struct feed_map {
    struct hmap keys;     /* Maps hash64() of a name to its struct feed_key. */
    uint64_t hash;        /* Equal maps have equal hashes. */
    bool loads_tree_keys; /* A JSON document is loaded as tree elements, as the full form has it. */
    /* If not NULL, only the keys with these prefixes are loaded. The array ends with NULL. */
    const char *const *prefixes;
};

struct feed_map feed_map_new(struct mem *mem);
/* Removes all keys and frees the map's memory. The map can be used again. */
void feed_map_clear(struct feed_map *map);
/* Applies one change, a JSON object. Returns NULL, or the reason why the change does not fit
 * the map. Removing something that is absent is allowed. */
MUST_USE const char *feed_map_apply_change(struct feed_map *map, struct bytes change);
/* Applies a PUT or REMOVE of one tree element of a JSON document. */
void feed_map_apply_json_element(struct feed_map *map, const struct effect *e);
/* Copies the keys of `from` that are in the given hash slots. */
void feed_map_copy_slots(struct feed_map *map, const struct feed_map *from, uint16_t slot_first,
                         uint16_t slot_last);
/* Replaces a key with `item`, whose pages and large value are in `store`. */
void feed_map_load_item(struct feed_map *map, struct store *store, struct bytes name,
                        const struct item *item);
/* Replaces a key with its state in the store of a shard of MODE raft or primary. */
void feed_map_load_key(struct feed_map *map, struct store *store, struct bytes name);
/* Replaces all keys with those of the store of a shard of MODE raft or primary. */
void feed_map_load_store(struct feed_map *map, struct store *store);
/* Appends a description of a key that differs between the two maps. */
void feed_map_describe_difference(const struct feed_map *map, const struct feed_map *expected,
                                  struct buf *out);
