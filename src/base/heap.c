/* SPDX-License-Identifier: Apache-2.0 */
/* A binary min-heap with intrusive nodes; see heap.h. */
#include "base/heap.h"

#include "base/check.h"

enum { HEAP_CAP_MIN = 16 };

struct heap heap_new(struct mem *mem)
{
    return (struct heap){.mem = mem};
}

void heap_free(struct heap *h)
{
    for (uint32_t i = 0; i < h->count; i++)
        h->nodes[i]->position = 0;
    mem_free(h->mem, h->nodes, h->cap * sizeof *h->nodes);
    *h = heap_new(h->mem);
}

static bool sorts_before(const struct heap_node *a, const struct heap_node *b)
{
    return a->key != b->key ? a->key < b->key : a->seq < b->seq;
}

static void set_node_position(struct heap *h, struct heap_node *node, uint32_t position)
{
    h->nodes[position - 1] = node;
    node->position = position;
}

/* Stores `node` at the vacant position `position`, then sifts the node up or down to restore
 * the heap order. At most one of the two loops moves the node. */
static void sift_node(struct heap *h, struct heap_node *node, uint32_t position)
{
    for (; position > 1; position /= 2) {
        struct heap_node *parent = h->nodes[position / 2 - 1];
        if (!sorts_before(node, parent)) break;
        set_node_position(h, parent, position);
    }
    for (;;) {
        uint32_t child = position * 2;
        if (child > h->count) break;
        if (child < h->count && sorts_before(h->nodes[child], h->nodes[child - 1])) child++;
        if (!sorts_before(h->nodes[child - 1], node)) break;
        set_node_position(h, h->nodes[child - 1], position);
        position = child;
    }
    set_node_position(h, node, position);
}

void heap_set(struct heap *h, struct heap_node *node, uint64_t key)
{
    if (node->position == 0) {
        check(h->count < UINT32_MAX / 4);
        MEM_RESERVE_ELEMENT(h->mem, h->nodes, h->count, h->cap, HEAP_CAP_MIN);
        node->position = ++h->count;
    } else {
        check(node->position <= h->count);
        check(h->nodes[node->position - 1] == node);
        if (node->key == key) return;
    }
    node->key = key;
    node->seq = ++h->seq;
    sift_node(h, node, node->position);
}

void heap_remove(struct heap *h, struct heap_node *node)
{
    if (node->position == 0) return;
    check(node->position <= h->count);
    check(h->nodes[node->position - 1] == node);

    const uint32_t position = node->position;
    struct heap_node *last = h->nodes[--h->count];
    node->position = 0;
    if (last != node) sift_node(h, last, position);
}

struct heap_node *heap_min(const struct heap *h)
{
    return h->count > 0 ? h->nodes[0] : NULL;
}
