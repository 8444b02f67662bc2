/* SPDX-License-Identifier: Apache-2.0 */
/* A binary min-heap for timers. Each node is embedded in the object that owns the timer.
 * A node stores its own position, so a timer can be changed or removed in O(log n). */
#pragma once

#include <stdint.h>

#include "base/mem.h"

struct heap_node {
    uint64_t key; /* Sort key, usually the time at which the timer fires. */
    /* Sequence number from heap_set(). Nodes with equal keys are ordered by this number,
     * first in, first out. */
    uint64_t seq;
    /* Position in the heap, counted from 1, or 0 if the node is not in the heap. */
    uint32_t position;
};

struct heap {
    struct heap_node **nodes;
    uint32_t count, cap;
    uint64_t seq;
    struct mem *mem;
};

/* Returns an empty heap. */
struct heap heap_new(struct mem *mem);
/* Removes all nodes and frees the heap's array. The nodes belong to the caller. */
void heap_free(struct heap *h);
/* Inserts `node` with the given key, or changes the key if the node is already in the
 * heap. */
void heap_set(struct heap *h, struct heap_node *node, uint64_t key);
/* Removes `node`. Does nothing if the node is not in the heap. */
void heap_remove(struct heap *h, struct heap_node *node);
/* Returns the node with the smallest key, or NULL if the heap is empty. */
struct heap_node *heap_min(const struct heap *h);
