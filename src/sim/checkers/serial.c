/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the dependency graph of transactions and searches for a cycle. See serial.h. */
#include "sim/checkers/serial.h"

#include <stdlib.h>

#include "base/check.h"

struct edge {
    uint32_t from, to;
};

/* The dependency graph. The first half of the nodes are the transactions. The second half
 * are the times at which transactions were sent, chained in order. Each transaction has
 * an edge to the first send time after its reply, and each send time has an edge to its
 * transaction. This expresses "completed before the other was sent" with a linear number
 * of edges. */
struct graph {
    uint32_t n, n_edges;
    struct edge *edges;
    /* For each node, the number of predecessors that the topological sort has not output
     * yet. */
    uint32_t *before;
};

static void edge_add(struct graph *g, uint32_t from, uint32_t to)
{
    if (from == to) return;
    g->edges[g->n_edges++] = (struct edge){from, to};
    g->before[to]++;
}

/* ---- dependencies from reads and writes ---- */

static int by_version(const void *a, const void *b)
{
    const struct serial_access *x = a, *y = b;

    if (x->key != y->key) return x->key < y->key ? -1 : 1;
    if (x->version != y->version) return x->version < y->version ? -1 : 1;
    if (x->writes != y->writes) return x->writes ? -1 : 1;
    return x->txn < y->txn ? -1 : x->txn > y->txn;
}

static void add_accesses(struct graph *g, struct serial_access *of, uint32_t n)
{
    /* The loop below visits the accesses sorted by key and version. `here` is the index
     * in `of` of the first access to the version being visited. `last` is the same for
     * the key's previous version. */
    uint32_t here = 0, last = 0;

    if (n > 0) qsort(of, n, sizeof *of, by_version);
    for (uint32_t i = 0; i < n; i++) {
        const bool other = i > 0 && of[i].key != of[i - 1].key;
        if (other || (i > 0 && of[i].version != of[i - 1].version)) {
            last = other ? i : here;
            here = i;
        }
        check(of[i].writes == (i == here && of[i].version > 0));
        for (uint32_t k = last; of[i].writes && k < here; k++)
            edge_add(g, of[k].txn, of[i].txn);
        if (of[here].writes) edge_add(g, of[here].txn, of[i].txn);
    }
}

/* ---- dependencies from real time ---- */

struct instant_sent {
    uint64_t at;
    uint32_t txn;
};

static int by_time(const void *a, const void *b)
{
    const struct instant_sent *x = a, *y = b;

    if (x->at != y->at) return x->at < y->at ? -1 : 1;
    return x->txn < y->txn ? -1 : x->txn > y->txn;
}

/* Returns the index in `sent` of the first transaction that was sent after the time `at`,
 * or `n` if there is none. `sent` is sorted by time. */
static uint32_t next_sent(const struct instant_sent *sent, uint32_t n, uint64_t at)
{
    uint32_t low = 0, high = n;

    while (low < high) {
        const uint32_t middle = (low + high) / 2;
        if (sent[middle].at > at)
            high = middle;
        else
            low = middle + 1;
    }
    return low;
}

static void add_instants(struct graph *g, struct mem *mem, const struct serial_txn *txns,
                         uint32_t n)
{
    struct instant_sent *sent = mem_alloc(mem, (n + 1) * sizeof *sent);

    for (uint32_t i = 0; i < n; i++)
        sent[i] = (struct instant_sent){txns[i].call, i};
    if (n > 0) qsort(sent, n, sizeof *sent, by_time);
    for (uint32_t i = 0; i < n; i++) {
        edge_add(g, n + i, sent[i].txn);
        if (i > 0) edge_add(g, n + i - 1, n + i);
        const uint32_t next = next_sent(sent, n, txns[i].done);
        if (next < n) edge_add(g, i, n + next);
    }
    mem_free(mem, sent, (n + 1) * sizeof *sent);
}

/* ---- finding a cycle ---- */

static int by_from(const void *a, const void *b)
{
    const struct edge *x = a, *y = b;

    if (x->from != y->from) return x->from < y->from ? -1 : 1;
    return x->to < y->to ? -1 : x->to > y->to;
}

/* Runs a topological sort, which repeatedly removes a node that has no remaining
 * predecessors. Afterwards, g->before is not 0 exactly for the nodes that are in a cycle
 * or depend on a cycle. */
static void place(struct graph *g, struct mem *mem)
{
    uint32_t *ready = mem_alloc(mem, (g->n + 1) * sizeof *ready);
    /* For each node, the index in g->edges of the node's first outgoing edge. */
    uint32_t *first = mem_alloc_zeroed(mem, (g->n + 1) * sizeof *first);
    uint32_t n = 0;

    if (g->n_edges > 0) qsort(g->edges, g->n_edges, sizeof *g->edges, by_from);
    for (uint32_t i = g->n_edges; i-- > 0;)
        first[g->edges[i].from] = i;
    for (uint32_t i = 0; i < g->n; i++)
        if (g->before[i] == 0) ready[n++] = i;
    for (uint32_t at = 0; at < n; at++)
        for (uint32_t i = first[ready[at]]; i < g->n_edges && g->edges[i].from == ready[at]; i++)
            if (--g->before[g->edges[i].to] == 0) ready[n++] = g->edges[i].to;
    mem_free(mem, ready, (g->n + 1) * sizeof *ready);
    mem_free(mem, first, (g->n + 1) * sizeof *first);
}

/* Returns a predecessor of `node` that the topological sort could not remove. */
static uint32_t one_before(const struct graph *g, uint32_t node)
{
    uint32_t i = 0;

    while (g->edges[i].to != node || g->before[g->edges[i].from] == 0)
        i++;
    return g->edges[i].from;
}

/* Finds a cycle by walking backwards from a node that the topological sort could not
 * remove. Stores at most `max` of the cycle's transactions in `circle`. Returns the
 * number of transactions in the cycle, or 0 if there is no cycle. */
static uint32_t find_circle(const struct graph *g, uint32_t n_txns, uint32_t *circle, uint32_t max)
{
    uint32_t node = 0, n = 0, from = 0;

    while (node < g->n && g->before[node] == 0)
        node++;
    if (node == g->n) return 0;
    for (uint32_t i = 0; i < g->n; i++)
        node = one_before(g, node);
    const uint32_t start = node;
    do {
        n += node < n_txns;
        node = one_before(g, node);
    } while (node != start);
    do {
        if (node < n_txns && n - ++from < max) circle[n - from] = node;
        node = one_before(g, node);
    } while (node != start);
    return n;
}

uint32_t serial_check(struct mem *mem, const struct serial_txn *txns, uint32_t n,
                      struct serial_access *accesses, uint32_t n_accesses, uint32_t *circle,
                      uint32_t max)
{
    const size_t room = (2 * (size_t)n_accesses + 3 * (size_t)n + 1) * sizeof(struct edge);
    struct graph g = {.n = 2 * n};

    g.edges = mem_alloc(mem, room);
    g.before = mem_alloc_zeroed(mem, (g.n + 1) * sizeof *g.before);
    add_accesses(&g, accesses, n_accesses);
    add_instants(&g, mem, txns, n);
    place(&g, mem);
    const uint32_t found = find_circle(&g, n, circle, max);
    mem_free(mem, g.edges, room);
    mem_free(mem, g.before, (g.n + 1) * sizeof *g.before);
    return found;
}
