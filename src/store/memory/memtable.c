/* SPDX-License-Identifier: Apache-2.0 */
/* The memtable: the committed changes since the last checkpoint. See memtable.h. */
#include "store/memory/memtable.h"

#include "base/check.h"

enum {
    /* Length of memtable.piece[0], the first of the arrays that point to the memtable's
     * key versions. */
    FIRST = 16,
    /* Newly added keys are sorted in batches of this size. One batch takes about 0.1
     * ms. */
    BATCH = 4096,
};

static int order_of_tied(const void *ctx, uint32_t a, uint32_t b)
{
    return suffix_order(node_key(memtable_node(ctx, a)), node_key(memtable_node(ctx, b)));
}

struct memtable *memtable_new(struct mem *mem, struct grave *grave)
{
    struct memtable *t = mem_zero(mem, sizeof *t);

    t->mem = mem;
    t->order = (struct runs){.mem = mem, .tie = order_of_tied, .ctx = t};
    arena_mem_init(&t->hints, grave);
    t->due = omap_new(&t->hints.mem);
    return t;
}

static size_t piece_size(uint32_t piece)
{
    return (FIRST * sizeof(struct node *) + FIRST / 8) << piece;
}

/* The map t->due needs no separate free, because it is allocated in the `hints` arena. */
void memtable_free(struct memtable *t)
{
    runs_free(&t->order);
    mem_free(t->mem, t->tail, t->tail_cap * sizeof *t->tail);
    for (uint32_t i = 0; t->piece != NULL && i < MEMTABLE_PIECES && t->piece[i] != NULL; i++)
        mem_free(t->mem, t->piece[i], piece_size(i));
    if (t->piece != NULL) mem_free(t->mem, t->piece, MEMTABLE_PIECES * sizeof *t->piece);
    arena_release_all(&t->hints.arena);
    mem_free(t->mem, t, sizeof *t);
}

/* The pointers to the key versions (nodes) are in arrays of doubling length: t->piece[i]
 * holds the insertion numbers from FIRST * (2^i - 1) on. */
static uint32_t piece_of(uint32_t number)
{
    return 31 - (uint32_t)__builtin_clz(number / FIRST + 1);
}

/* Returns the address of the pointer to the node with this insertion number. */
static struct node **place_of(const struct memtable *t, uint32_t number)
{
    const uint32_t piece = piece_of(number);

    return t->piece[piece] + (number - FIRST * ((1U << piece) - 1));
}

/* Returns the byte whose bit `number % 8` says whether the node is a deletion marker. */
static uint8_t *deleted_bits_of(const struct memtable *t, uint32_t number)
{
    const uint32_t piece = piece_of(number);
    uint8_t *bits = (uint8_t *)(t->piece[piece] + ((size_t)FIRST << piece));

    return bits + (number - FIRST * ((1U << piece) - 1)) / 8;
}

bool memtable_is_deleted(const struct memtable *t, uint32_t number)
{
    return (*deleted_bits_of(t, number) >> number % 8 & 1) != 0;
}

static void flip_deleted(struct memtable *t, uint32_t number)
{
    *deleted_bits_of(t, number) ^= (uint8_t)(1U << number % 8);
}

struct node *memtable_node(const struct memtable *t, uint32_t number)
{
    return *place_of(t, number);
}

bool memtable_has(const struct memtable *t, const struct node *n)
{
    if (n->number >= t->n) return false;
    const struct node *listed = memtable_node(t, n->number);
    return listed == n || (listed->place == n->place && bytes_equal(node_key(listed), node_key(n)));
}

uint64_t memtable_bytes(const struct memtable *t)
{
    return t->bytes + t->n * sizeof(struct node *) + t->order.bytes + t->hints.arena.bytes;
}

static void count(struct memtable *t, const struct node *n)
{
    t->bytes += node_cost(n);
    if (n->evict_first) t->evict_first += node_size(n);
    if (n->what == NODE_GONE) t->gone += node_size(n);
}

void memtable_replace(struct memtable *t, const struct node *old, struct node *n)
{
    n->number = old->number;
    *place_of(t, n->number) = n;
    if (n->what != old->what) flip_deleted(t, n->number);
    count(t, n);
    t->bytes -= node_cost(old);
    if (old->evict_first) t->evict_first -= node_size(old);
    if (old->what == NODE_GONE) t->gone -= node_size(old);
}

/* ---- sorting and iteration ---- */

void memtable_order(struct memtable *t)
{
    runs_add(&t->order, t->tail, t->n_tail);
    t->n_tail = 0;
}

static void tail_put(struct memtable *t, const struct node *n)
{
    if (t->n_tail == t->tail_cap) {
        const uint32_t cap = t->tail_cap > 0 ? 2 * t->tail_cap : FIRST;
        t->tail = mem_resize(t->mem, t->tail, t->tail_cap * sizeof *t->tail, cap * sizeof *t->tail);
        t->tail_cap = cap;
    }
    t->tail[t->n_tail++] = (struct runs_item){n->place, n->number};
    if (t->n_tail == BATCH) memtable_order(t);
}

void memtable_put(struct memtable *t, struct node *n)
{
    const uint32_t from = t->n / FIRST + 1;

    if (t->n % FIRST == 0 && (from & (from - 1)) == 0) {
        const uint32_t piece = piece_of(t->n);
        check(piece < MEMTABLE_PIECES);
        if (t->piece == NULL) t->piece = mem_zero(t->mem, MEMTABLE_PIECES * sizeof *t->piece);
        t->piece[piece] = mem_alloc(t->mem, piece_size(piece));
    }
    n->number = t->n++;
    *place_of(t, n->number) = n;
    if (n->number % 8 == 0) *deleted_bits_of(t, n->number) = 0;
    if (n->what == NODE_GONE) flip_deleted(t, n->number);
    count(t, n);
    tail_put(t, n);
}

struct runs_walk memtable_walk_from(const struct memtable *t, uint64_t place,
                                    const struct runs_walk *near)
{
    check(t->n_tail == 0);
    return runs_from(&t->order, place, near);
}

struct node *memtable_walk_next(const struct memtable *t, struct runs_walk *walk)
{
    struct runs_item item;

    return runs_next(&t->order, walk, &item) ? memtable_node(t, item.number) : NULL;
}

static struct memtable_march march_begin(const struct memtable *t, uint64_t place, bool heads_only)
{
    struct memtable_march m = {
        .memtable = t, .walk = memtable_walk_from(t, place, NULL), .heads_only = heads_only};

    for (uint32_t i = 0; i < MEMTABLE_AHEAD; i++)
        (void)memtable_march_next(&m);
    return m;
}

struct memtable_march memtable_march_from(const struct memtable *t, uint64_t place)
{
    return march_begin(t, place, false);
}

struct memtable_march memtable_march_heads(const struct memtable *t, uint64_t place)
{
    return march_begin(t, place, true);
}

/* Prefetches in two stages: the pointer to a key version MEMTABLE_AHEAD steps before the
 * iterator returns it, and the version itself MEMTABLE_AHEAD / 2 steps before. */
const struct node *memtable_march_next(struct memtable_march *m)
{
    struct node *const *now = m->next[m->at];
    struct node *const *soon = m->next[(m->at + MEMTABLE_AHEAD / 2) % MEMTABLE_AHEAD];
    struct runs_item item;

    if (soon != NULL && m->heads_only)
        node_prefetch_head(*soon);
    else if (soon != NULL)
        node_prefetch(*soon);
    m->next[m->at] = NULL;
    if (runs_next(&m->memtable->order, &m->walk, &item)) {
        m->next[m->at] = place_of(m->memtable, item.number);
        mem_prefetch(m->next[m->at]);
    }
    m->at = (m->at + 1) % MEMTABLE_AHEAD;
    return now != NULL ? *now : NULL;
}

/* ---- expiry hints ---- */

static void put_hint(struct memtable *t, struct hint *hint)
{
    void **slot = omap_slot(t->due, (uint64_t)hint->deadline_ms);

    hint->next = *slot;
    *slot = hint;
}

void memtable_put_due(struct memtable *t, const struct node *n)
{
    struct hint *hint = mem_alloc(&t->hints.mem, sizeof *hint);

    hint->deadline_ms = node_due_ms(n);
    hint->number = n->number;
    put_hint(t, hint);
}

struct hint *memtable_first_due(const struct memtable *t, int64_t *deadline_ms)
{
    uint64_t key;
    void *chain;

    if (!omap_seek(t->due, 0, &key, &chain)) return NULL;
    *deadline_ms = (int64_t)key;
    return chain;
}

void memtable_drop_due(struct memtable *t, bool park)
{
    uint64_t key;
    void *chain;
    check(omap_seek(t->due, 0, &key, &chain));

    struct hint *hint = chain;
    if (hint->next == NULL)
        omap_remove(t->due, key);
    else
        *omap_slot(t->due, key) = hint->next;
    if (park) {
        hint->next = t->parked;
        t->parked = hint;
    }
}

void memtable_unpark(struct memtable *t)
{
    while (t->parked != NULL) {
        struct hint *hint = t->parked;
        t->parked = hint->next;
        put_hint(t, hint);
    }
}
