/* SPDX-License-Identifier: Apache-2.0 */
/* Stores the insertion order of the fields of a small hash, because Redis returns such
 * fields in that order.
 *
 * The tree that holds a hash is sorted by the hashes of the field names (collection.h). A
 * field's rank is its index in the tree, and its position is its index in insertion
 * order. An ordered hash has an array of positions, indexed by rank, in the field `head`
 * of struct collection. A position takes one byte for up to 256 fields, and two bytes
 * (little-endian) for more. Finding a field and replacing its value do not use the array.
 *
 * A hash is ordered if the effect that created it has the flag EFFECT_ORDERED. The leader
 * sets that flag once the cluster's feature level allows ordered hashes. The decision is
 * thus in the log, and all replicas store the same bytes even if they learn of the
 * feature level at different times. As in Redis, a hash loses its order permanently when
 * it exceeds HASH_ORDER_FIELDS_MAX or HASH_ORDER_BYTES_MAX. */
#pragma once

#include "data/collection/collection.h"

/* A hash that exceeds one of these limits loses its insertion order. The values are
 * Redis' defaults. They must never change, because every replica has to drop the order at
 * the same log entry. */
enum {
    HASH_ORDER_FIELDS_MAX = 512,
    /* A hash keeps its insertion order only while no field name or value is longer than
     * this. */
    HASH_ORDER_BYTES_MAX = 64,
};

/* Returns whether the hash stores its insertion order. */
static inline bool hash_is_ordered(const struct collection *hash)
{
    return hash->head.len > 0;
}

/* Applies an effect that sets a field of a hash that stores its insertion order. A new
 * field comes last in that order. */
void hash_order_put(struct collection *hash, const struct effect *put);
/* Removes a field from the tree and from the order. `key` is the field's key in the
 * tree. */
void hash_order_remove(struct collection *hash, struct bytes key);
/* Returns the index in insertion order of the field that is at index `rank` in the tree.
 * The hash must store its insertion order. */
uint32_t hash_order_position(const struct collection *hash, uint32_t rank);
/* Validates the insertion order in a hash's stored value, `record`. Returns true if no
 * order is stored, or if every field has a distinct position. The record must have passed
 * collection_is_valid(). */
MUST_USE bool hash_order_is_valid(struct bytes record);
