/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the dependency graph of transactions and searches for a cycle. See serializability.h. */
#include "sim/checkers/serializability.h"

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
struct dependency_graph {
    uint32_t n_nodes, n_edges;
    struct edge *edges;
    /* For each node, the number of predecessors that the topological sort has not output
     * yet. */
    uint32_t *in_degree;
};

static void add_edge(struct dependency_graph *g, uint32_t from, uint32_t to)
{
    if (from == to) return;
    g->edges[g->n_edges++] = (struct edge){from, to};
    g->in_degree[to]++;
}

/* ---- dependencies from reads and writes ---- */

static int compare_accesses(const void *a, const void *b)
{
    const struct serial_access *x = a, *y = b;

    if (x->key != y->key) return x->key < y->key ? -1 : 1;
    if (x->version != y->version) return x->version < y->version ? -1 : 1;
    if (x->is_write != y->is_write) return x->is_write ? -1 : 1;
    return x->txn < y->txn ? -1 : x->txn > y->txn;
}

static void add_data_dependencies(struct dependency_graph *g, struct serial_access *accesses,
                                  uint32_t n)
{
    /* The loop visits the accesses sorted by key and version. `current` is the index of the first
     * access to the version being visited. `previous` is the same for the key's previous
     * version. */
    uint32_t current = 0, previous = 0;

    if (n > 0) qsort(accesses, n, sizeof *accesses, compare_accesses);
    for (uint32_t i = 0; i < n; i++) {
        const bool is_new_key = i > 0 && accesses[i].key != accesses[i - 1].key;
        if (is_new_key || (i > 0 && accesses[i].version != accesses[i - 1].version)) {
            previous = is_new_key ? i : current;
            current = i;
        }
        check(accesses[i].is_write == (i == current && accesses[i].version > 0));
        for (uint32_t k = previous; accesses[i].is_write && k < current; k++)
            add_edge(g, accesses[k].txn, accesses[i].txn);
        if (accesses[current].is_write) add_edge(g, accesses[current].txn, accesses[i].txn);
    }
}

/* ---- dependencies from real time ---- */

struct invocation {
    uint64_t at_ns;
    uint32_t txn;
};

static int compare_invocations(const void *a, const void *b)
{
    const struct invocation *x = a, *y = b;

    if (x->at_ns != y->at_ns) return x->at_ns < y->at_ns ? -1 : 1;
    return x->txn < y->txn ? -1 : x->txn > y->txn;
}

/* Returns the index in `sent` of the first transaction that was sent after the time `at`,
 * or `n` if there is none. `sent` is sorted by time. */
static uint32_t first_invocation_after(const struct invocation *sent, uint32_t n, uint64_t at)
{
    uint32_t low = 0, high = n;

    while (low < high) {
        const uint32_t middle = (low + high) / 2;
        if (sent[middle].at_ns > at)
            high = middle;
        else
            low = middle + 1;
    }
    return low;
}

static void add_real_time_dependencies(struct dependency_graph *g, struct mem *mem,
                                       const struct serial_txn *txns, uint32_t n)
{
    struct invocation *sent = mem_alloc(mem, (n + 1) * sizeof *sent);

    for (uint32_t i = 0; i < n; i++)
        sent[i] = (struct invocation){txns[i].invoked_ns, i};
    if (n > 0) qsort(sent, n, sizeof *sent, compare_invocations);
    for (uint32_t i = 0; i < n; i++) {
        add_edge(g, n + i, sent[i].txn);
        if (i > 0) add_edge(g, n + i - 1, n + i);
        const uint32_t next = first_invocation_after(sent, n, txns[i].completed_ns);
        if (next < n) add_edge(g, i, n + next);
    }
    mem_free(mem, sent, (n + 1) * sizeof *sent);
}

/* ---- finding a cycle ---- */

static int compare_edges(const void *a, const void *b)
{
    const struct edge *x = a, *y = b;

    if (x->from != y->from) return x->from < y->from ? -1 : 1;
    return x->to < y->to ? -1 : x->to > y->to;
}

/* Runs a topological sort, which repeatedly removes a node that has no remaining
 * predecessors. Afterwards, g->in_degree is not 0 exactly for the nodes that are in a cycle
 * or depend on a cycle. */
static void sort_topologically(struct dependency_graph *g, struct mem *mem)
{
    uint32_t *ready = mem_alloc(mem, (g->n_nodes + 1) * sizeof *ready);
    /* For each node, the index in g->edges of the node's first outgoing edge. */
    uint32_t *first = mem_alloc_zeroed(mem, (g->n_nodes + 1) * sizeof *first);
    uint32_t n = 0;

    if (g->n_edges > 0) qsort(g->edges, g->n_edges, sizeof *g->edges, compare_edges);
    for (uint32_t i = g->n_edges; i-- > 0;)
        first[g->edges[i].from] = i;
    for (uint32_t i = 0; i < g->n_nodes; i++)
        if (g->in_degree[i] == 0) ready[n++] = i;
    for (uint32_t at = 0; at < n; at++)
        for (uint32_t i = first[ready[at]]; i < g->n_edges && g->edges[i].from == ready[at]; i++)
            if (--g->in_degree[g->edges[i].to] == 0) ready[n++] = g->edges[i].to;
    mem_free(mem, ready, (g->n_nodes + 1) * sizeof *ready);
    mem_free(mem, first, (g->n_nodes + 1) * sizeof *first);
}

/* Returns a predecessor of `node` that the topological sort could not remove. */
static uint32_t find_unsorted_predecessor(const struct dependency_graph *g, uint32_t node)
{
    uint32_t i = 0;

    while (g->edges[i].to != node || g->in_degree[g->edges[i].from] == 0)
        i++;
    return g->edges[i].from;
}

/* Finds a cycle by walking backwards from a node that the topological sort could not
 * remove. Stores at most `max` of the cycle's transactions in `cycle_txns`. Returns the
 * number of transactions in the cycle, or 0 if there is no cycle. */
static uint32_t find_cycle(const struct dependency_graph *g, uint32_t n_txns, uint32_t *cycle_txns,
                           uint32_t max)
{
    uint32_t node = 0, n = 0, from = 0;

    while (node < g->n_nodes && g->in_degree[node] == 0)
        node++;
    if (node == g->n_nodes) return 0;
    for (uint32_t i = 0; i < g->n_nodes; i++)
        node = find_unsorted_predecessor(g, node);
    const uint32_t start = node;
    do {
        n += node < n_txns;
        node = find_unsorted_predecessor(g, node);
    } while (node != start);
    do {
        if (node < n_txns && n - ++from < max) cycle_txns[n - from] = node;
        node = find_unsorted_predecessor(g, node);
    } while (node != start);
    return n;
}

uint32_t serializability_check(struct mem *mem, const struct serial_txn *txns, uint32_t n,
                               struct serial_access *accesses, uint32_t n_accesses,
                               uint32_t *cycle_txns, uint32_t max)
{
    const size_t edges_bytes = (2 * (size_t)n_accesses + 3 * (size_t)n + 1) * sizeof(struct edge);
    struct dependency_graph g = {.n_nodes = 2 * n};

    g.edges = mem_alloc(mem, edges_bytes);
    g.in_degree = mem_alloc_zeroed(mem, (g.n_nodes + 1) * sizeof *g.in_degree);
    add_data_dependencies(&g, accesses, n_accesses);
    add_real_time_dependencies(&g, mem, txns, n);
    sort_topologically(&g, mem);
    const uint32_t cycle_len = find_cycle(&g, n, cycle_txns, max);
    mem_free(mem, g.edges, edges_bytes);
    mem_free(mem, g.in_degree, (g.n_nodes + 1) * sizeof *g.in_degree);
    return cycle_len;
}
