/* SPDX-License-Identifier: Apache-2.0 */
/* index - finds the newest committed version of a key, if it is in memory, at the price of two cache lines,
 * where a search through the engine takes ten and more.
 *
 * Sets of eight entries in a cache line, each 16 bits of a hash and a node; the last entry of a full set
 * leads to a further one.  It grows by one set after the other (linear hashing), so no write pays for
 * many, and what it takes follows the number of keys.
 *
 * Cost     11 bytes a node
 * Owner    nodes stay their arena's
 */
#pragma once

#include "store/memory/node.h"

enum { INDEX_PIECES = 32 };

struct index {
    struct mem *mem;
    void *piece[INDEX_PIECES]; /* the first set; then as many as there were before */
    uint64_t sets, used;
};

void index_clear(struct index *x);
/* The entry of a key, good until the next change; NULL: it has none. */
uint64_t *index_find(const struct index *x, uint64_t place, struct bytes key);
struct node *index_node(const uint64_t *entry);
/* Another node of the same key in its place. */
void index_replace(uint64_t *entry, struct node *n);
void index_add(struct index *x, struct node *n); /* its key has no entry */
uint64_t *index_entry(const struct index *x,
                      const struct node *n); /* that shows this one */
void index_remove(struct index *x, uint64_t *entry);
/* The two cache lines are asked for, first the one and, once that is there, the other. */
void index_prefetch(const struct index *x, uint64_t place);
enum { INDEX_EXPECTED = 16 }; /* places at most */
void index_prefetch_nodes(const struct index *x, const uint64_t *places, uint32_t n);
