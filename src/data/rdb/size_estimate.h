/* SPDX-License-Identifier: Apache-2.0 */
/* Estimates the stored size of a collection from its elements, without building the tree.
 *
 * The estimate decides whether a restore fits into a limit, so it should never be too low.
 * tests/system/test_size_estimates.py compares it with the real size of each type. */
#pragma once

#include "data/effect.h"

enum { SIZE_ESTIMATE_PREFIX_MAX = 24 };

/* All zeros stands for no elements. */
struct size_estimate {
    /* The elements without field TTLs, and the size of their tree keys and values. */
    uint64_t n_elements, element_bytes;
    uint64_t longest_element_bytes; /* The longest name or value. */

    /* The remaining fields are private. */
    uint64_t leaf_bytes, external_bytes;
    uint64_t index_bytes; /* What a large sorted set adds to the leaves. */
    uint64_t cell_bytes;  /* What MODE multi adds. */
    uint64_t shape_hash;  /* The hash of the field names in a stream's first entry. */
    bool has_field_ttls;
    /* A leaf stores the common start of its tree keys only once. */
    struct {
        uint32_t n_elements, bytes;
        uint8_t prefix_len, prefix[SIZE_ESTIMATE_PREFIX_MAX];
    } leaf;
};

/* Adds an element of the tree (collection.h). Ignores the indexes that follow from other elements.
 * For a sorted set, pass only the elements in PART_SCORES. A stream entry must include its field
 * names. The bytes of a value may be missing, with value.at NULL. */
void size_estimate_add(struct size_estimate *z, struct bytes tree_key, struct bytes value);
/* Works like size_estimate_add() for an element of a hash, set, sorted set or list. */
void size_estimate_add_named(struct size_estimate *z, enum tree_part part, uint64_t name_bytes,
                             uint64_t value_bytes);
/* Returns the size of the collection's record and pages. */
uint64_t size_estimate_bytes(const struct size_estimate *z, bool is_multi_master);
