/* SPDX-License-Identifier: Apache-2.0 */
/* The memtable: the committed changes since the last checkpoint. See memtable.h. */
#include "store/memory/memtable.h"

#include "base/check.h"

enum {
    /* The length of memtable.arrays[0]. */
    FIRST_ARRAY_LEN = 16,
    /* Newly added keys are sorted in batches of this size. One batch takes about 0.1
     * ms. */
    SORT_BATCH_KEYS = 4096,
};

static int compare_tied_keys(const void *ctx, uint32_t a, uint32_t b)
{
    return compare_key_suffixes(node_key(memtable_node(ctx, a)), node_key(memtable_node(ctx, b)));
}

struct memtable *memtable_new(struct mem *mem, struct chunk_pool *pool)
{
    struct memtable *t = mem_alloc_zeroed(mem, sizeof *t);

    t->mem = mem;
    t->order = (struct sorted_runs){.mem = mem, .compare_tied = compare_tied_keys, .ctx = t};
    arena_mem_init(&t->hints, pool);
    t->expiry_index = omap_new(&t->hints.mem);
    return t;
}

static size_t array_bytes(uint32_t array)
{
    return (FIRST_ARRAY_LEN * sizeof(struct node *) + FIRST_ARRAY_LEN / 8) << array;
}

/* The map t->expiry_index needs no separate free, because it is allocated in the `hints` arena. */
void memtable_free(struct memtable *t)
{
    runs_free(&t->order);
    mem_free(t->mem, t->unsorted, t->unsorted_cap * sizeof *t->unsorted);
    for (uint32_t i = 0; t->arrays != NULL && i < MEMTABLE_ARRAYS && t->arrays[i] != NULL; i++)
        mem_free(t->mem, t->arrays[i], array_bytes(i));
    if (t->arrays != NULL) mem_free(t->mem, t->arrays, MEMTABLE_ARRAYS * sizeof *t->arrays);
    arena_release_all(&t->hints.arena);
    mem_free(t->mem, t, sizeof *t);
}

/* The pointers to the nodes are in arrays of doubling length: t->arrays[i] holds the insertion
 * numbers from FIRST_ARRAY_LEN * (2^i - 1) on. */
static uint32_t array_of_number(uint32_t number)
{
    return 31 - (uint32_t)__builtin_clz(number / FIRST_ARRAY_LEN + 1);
}

/* Returns the address of the pointer to the node with this insertion number. */
static struct node **node_pointer_address(const struct memtable *t, uint32_t number)
{
    const uint32_t array = array_of_number(number);

    return t->arrays[array] + (number - FIRST_ARRAY_LEN * ((1U << array) - 1));
}

/* Returns the byte whose bit `number % 8` says whether the node is a deletion marker. */
static uint8_t *deleted_bits_of(const struct memtable *t, uint32_t number)
{
    const uint32_t array = array_of_number(number);
    uint8_t *bits = (uint8_t *)(t->arrays[array] + ((size_t)FIRST_ARRAY_LEN << array));

    return bits + (number - FIRST_ARRAY_LEN * ((1U << array) - 1)) / 8;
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
    return *node_pointer_address(t, number);
}

bool memtable_has(const struct memtable *t, const struct node *n)
{
    if (n->number >= t->n) return false;
    const struct node *listed = memtable_node(t, n->number);
    return listed == n ||
           (listed->position == n->position && bytes_equal(node_key(listed), node_key(n)));
}

uint64_t memtable_bytes(const struct memtable *t)
{
    return t->bytes + t->n * sizeof(struct node *) + t->order.bytes + t->hints.arena.bytes;
}

static void add_node_bytes(struct memtable *t, const struct node *n)
{
    t->bytes += node_memory_bytes(n);
    if (n->evict_first) t->evict_first_bytes += node_size(n);
    if (n->kind == NODE_DELETED) t->deletion_bytes += node_size(n);
}

void memtable_prefetch_pointer(const struct memtable *t, uint32_t number)
{
    if (number < t->n) mem_prefetch(node_pointer_address(t, number));
}

void memtable_replace(struct memtable *t, const struct node *old, struct node *n)
{
    n->number = old->number;
    *node_pointer_address(t, n->number) = n;
    if (n->kind != old->kind) flip_deleted(t, n->number);
    add_node_bytes(t, n);
    t->bytes -= node_memory_bytes(old);
    if (old->evict_first) t->evict_first_bytes -= node_size(old);
    if (old->kind == NODE_DELETED) t->deletion_bytes -= node_size(old);
}

/* ---- sorting and iteration ---- */

void memtable_sort(struct memtable *t)
{
    runs_add_batch(&t->order, t->unsorted, t->n_unsorted);
    t->n_unsorted = 0;
}

static void add_unsorted(struct memtable *t, const struct node *n)
{
    MEM_RESERVE_ELEMENT(t->mem, t->unsorted, t->n_unsorted, t->unsorted_cap, FIRST_ARRAY_LEN);
    t->unsorted[t->n_unsorted++] = (struct runs_item){n->position, n->number};
    if (t->n_unsorted == SORT_BATCH_KEYS) memtable_sort(t);
}

void memtable_put(struct memtable *t, struct node *n)
{
    const uint32_t from = t->n / FIRST_ARRAY_LEN + 1;

    if (t->n % FIRST_ARRAY_LEN == 0 && (from & (from - 1)) == 0) {
        const uint32_t array = array_of_number(t->n);
        check(array < MEMTABLE_ARRAYS);
        if (t->arrays == NULL)
            t->arrays = mem_alloc_zeroed(t->mem, MEMTABLE_ARRAYS * sizeof *t->arrays);
        t->arrays[array] = mem_alloc(t->mem, array_bytes(array));
    }
    n->number = t->n++;
    *node_pointer_address(t, n->number) = n;
    if (n->number % 8 == 0) *deleted_bits_of(t, n->number) = 0;
    if (n->kind == NODE_DELETED) flip_deleted(t, n->number);
    add_node_bytes(t, n);
    add_unsorted(t, n);
}

struct runs_iter memtable_iter_from(const struct memtable *t, uint64_t position,
                                    const struct runs_iter *near)
{
    check(t->n_unsorted == 0);
    return runs_iter_from(&t->order, position, near);
}

struct node *memtable_iter_next(const struct memtable *t, struct runs_iter *iter)
{
    struct runs_item item;

    return runs_iter_next(&t->order, iter, &item) ? memtable_node(t, item.number) : NULL;
}

static struct memtable_prefetch_iter begin_prefetch_iter(const struct memtable *t,
                                                         uint64_t position, bool keys_only)
{
    struct memtable_prefetch_iter m = {
        .memtable = t, .iter = memtable_iter_from(t, position, NULL), .keys_only = keys_only};

    for (uint32_t i = 0; i < MEMTABLE_PREFETCH_DISTANCE; i++)
        (void)memtable_prefetch_iter_next(&m);
    return m;
}

struct memtable_prefetch_iter memtable_prefetch_iter_from(const struct memtable *t,
                                                          uint64_t position)
{
    return begin_prefetch_iter(t, position, false);
}

struct memtable_prefetch_iter memtable_prefetch_key_iter_from(const struct memtable *t,
                                                              uint64_t position)
{
    return begin_prefetch_iter(t, position, true);
}

/* Prefetches in two stages: the pointer to a key version MEMTABLE_PREFETCH_DISTANCE steps before
 * the iterator returns it, and the version itself MEMTABLE_PREFETCH_DISTANCE / 2 steps before. */
const struct node *memtable_prefetch_iter_next(struct memtable_prefetch_iter *m)
{
    struct node *const *now = m->next[m->at];
    struct node *const *soon =
        m->next[(m->at + MEMTABLE_PREFETCH_DISTANCE / 2) % MEMTABLE_PREFETCH_DISTANCE];
    struct runs_item item;

    if (soon != NULL && m->keys_only)
        node_prefetch_header(*soon);
    else if (soon != NULL)
        node_prefetch(*soon);
    m->next[m->at] = NULL;
    if (runs_iter_next(&m->memtable->order, &m->iter, &item)) {
        m->next[m->at] = node_pointer_address(m->memtable, item.number);
        mem_prefetch(m->next[m->at]);
    }
    m->at = (m->at + 1) % MEMTABLE_PREFETCH_DISTANCE;
    return now != NULL ? *now : NULL;
}

/* ---- expiry hints ---- */

static void add_expiry_hint(struct memtable *t, struct expiry_hint *hint)
{
    void **head = omap_find_or_insert(t->expiry_index, (uint64_t)hint->expires_at_ms);

    hint->next = *head;
    *head = hint;
}

void memtable_add_expiry(struct memtable *t, const struct node *n)
{
    struct expiry_hint *hint = mem_alloc(&t->hints.mem, sizeof *hint);

    hint->expires_at_ms = node_earliest_expiry_ms(n);
    hint->number = n->number;
    add_expiry_hint(t, hint);
}

struct expiry_hint *memtable_first_expiry(const struct memtable *t, int64_t *expires_at_ms)
{
    uint64_t key;
    void *chain;

    if (!omap_seek(t->expiry_index, 0, &key, &chain)) return NULL;
    *expires_at_ms = (int64_t)key;
    return chain;
}

void memtable_remove_first_expiry(struct memtable *t, bool park)
{
    uint64_t key;
    void *chain;
    check(omap_seek(t->expiry_index, 0, &key, &chain));

    struct expiry_hint *hint = chain;
    if (hint->next == NULL)
        omap_remove(t->expiry_index, key);
    else
        *omap_find_or_insert(t->expiry_index, key) = hint->next;
    if (park) {
        hint->next = t->parked;
        t->parked = hint;
    }
}

void memtable_restore_parked_expiries(struct memtable *t)
{
    while (t->parked != NULL) {
        struct expiry_hint *hint = t->parked;
        t->parked = hint->next;
        add_expiry_hint(t, hint);
    }
}
