/* SPDX-License-Identifier: Apache-2.0 */
/* The keys of one entry of the MODE paxos change feed, and the effects that set their current
 * state. They are grouped by hash slot, so that one slot can be read again. */
#pragma once

#include "shard/shard.h"

/* A key, or a request id if `is_system` is set. */
struct feed_key {
    struct bytes key;
    bool is_system;
};

struct feed_keys {
    struct mem *mem;
    struct hmap slots;     /* Maps a hash slot to its keys and effects. */
    struct hmap seen;      /* Maps one half of each key's 128-bit hash to the other half. */
    size_t bytes;          /* The size of all effects. */
    bool wants_edits;      /* Types with struct feed_edits are read as edits, not as elements. */
    bool is_out_of_memory; /* A value did not fit into memory, so the effects are incomplete. */
};

struct feed_keys feed_keys_new(struct mem *mem);
void feed_keys_free(struct feed_keys *keys);
/* Returns the hash slot of a key or request id. */
uint32_t feed_key_slot(struct feed_key k);
/* Adds a key and reads its state, unless the key was added before. This function and the next must
 * run inside store_try_read(). */
void feed_keys_add(struct feed_keys *keys, struct shard *s, struct feed_key k);
/* Reads the keys again in each hash slot that the comparison reports as stale. */
void feed_keys_read_stale(struct feed_keys *keys, struct shard *s, uint64_t comparison);
/* Appends the effects of all keys. */
void feed_keys_put_effects(const struct feed_keys *keys, struct buf *out);
