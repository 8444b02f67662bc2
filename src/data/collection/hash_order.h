/* SPDX-License-Identifier: Apache-2.0 */
/* Stores the insertion order of the fields of a small hash.
 *
 * The tree of a hash is sorted by the hashes of the field names (collection.h). A field's
 * rank is its index in the tree, and its position is its index in insertion order. An
 * ordered hash has an array of positions, indexed by rank, in the `head` of its record. A
 * position takes one byte for up to 256 fields, and two bytes (little-endian) for more.
 * Finding a field and replacing its value do not use the array.
 *
 * A hash is ordered if the effect that created it has the flag EFFECT_ORDERED. The leader
 * sets the flag, so all replicas store the same bytes whichever feature level they have
 * seen. As in Redis, a hash loses its order permanently when it exceeds one of the limits
 * below. */
#pragma once

#include "data/collection/collection.h"

/* A hash that exceeds one of these limits loses its insertion order. The values are
 * Redis' defaults. They must never change, because every replica has to drop the order at
 * the same log entry. */
enum {
    HASH_ORDER_FIELDS_MAX = 512,
    HASH_ORDER_BYTES_MAX = 64, /* Maximum length of a field's name and of its value. */
};

/* Returns whether the hash stores its insertion order. */
static inline bool hash_is_ordered(const struct collection *hash)
{
    return hash->head.len > 0;
}

/* Applies a PUT of a field to the tree. A new field comes last in the order. */
void hash_order_put(struct collection *hash, const struct effect *put);
/* Removes a field from the tree and from the order. `key` is the field's key in the
 * tree. */
void hash_order_remove(struct collection *hash, struct bytes key);
/* Returns the index in insertion order of the field that is at index `rank` in the tree.
 * The hash must store its insertion order. */
uint32_t hash_order_position(const struct collection *hash, uint32_t rank);
/* Validates the insertion order in a hash's stored value, `record`. Returns true if no
 * order is stored, or if every field has a distinct position. The record must have passed
 * collection_is_sound(). */
MUST_USE bool hash_order_is_sound(struct bytes record);
