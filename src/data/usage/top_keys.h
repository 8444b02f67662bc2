/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the keys with the largest sums of weights in a stream, in limited memory, with the
 * Space-Saving algorithm (Metwally, Agrawal and El Abbadi, 2005).
 *
 * The table has at most TOP_KEYS_MAX entries. A new key replaces the entry with the lowest *rank*,
 * and inherits that rank. A key with more than 1/TOP_KEYS_MAX of the total weight is therefore
 * always in the table. An entry's `weight` excludes the inherited part. So it is never too high,
 * and it is too low by at most 1/TOP_KEYS_MAX of the total. */
#pragma once

#include "base/bytes.h"
#include "base/heap.h"
#include "base/hmap.h"

enum { TOP_KEYS_MAX = 1024, TOP_KEY_BYTES_MAX = 1024 };

/* Identifies a key. Only the first TOP_KEY_BYTES_MAX bytes of a longer key are kept. */
struct top_key_id {
    uint64_t hash, len; /* Of the whole key. */
};

struct top_key {
    struct heap_node rank;
    struct top_key_id id;
    uint64_t weight;
    uint8_t name[]; /* Has top_key_name_len() bytes. */
};

struct top_keys {
    struct hmap by_hash;
    struct heap by_rank;
    uint64_t total; /* Includes the weights of the keys that were replaced. */
};

static inline size_t top_key_name_len(struct top_key_id id)
{
    return id.len < TOP_KEY_BYTES_MAX ? (size_t)id.len : TOP_KEY_BYTES_MAX;
}

/* Returns an empty table. */
struct top_keys top_keys_new(struct mem *mem);
/* Frees the entries. Accepts a zeroed table. */
void top_keys_free(struct top_keys *t);
/* Adds `weight` to a key. `name` has top_key_name_len() bytes. */
void top_keys_add(struct top_keys *t, struct top_key_id id, const uint8_t *name, uint64_t weight);
/* Lists the entries in `out`, the largest weight first, and returns their number. */
uint32_t top_keys_sort(const struct top_keys *t, const struct top_key *out[TOP_KEYS_MAX]);
