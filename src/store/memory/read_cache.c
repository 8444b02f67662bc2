/* SPDX-License-Identifier: Apache-2.0 */
/* Manages the memory of committed key versions (nodes). Nodes stay in memory after a
 * checkpoint has written them, and then form the read cache.
 *
 * The nodes are in one arena that works like a log: new nodes go to the end. Compaction
 * (tidy()) runs when too much of the arena holds replaced (dead) nodes or the server's
 * read cache is over its limit. With each write, compaction takes a few nodes from the
 * start of the arena, copies those that are still wanted to the end, and drops the
 * others. Memory is thus freed in whole chunks, and no call does much work. */
#include "base/check.h"
#include "store/memory/page_undo.h"

enum {
    /* A store with less data than this keeps no read cache, because a server may have
     * thousands of stores. */
    KEPT_MIN_BYTES = 16 << 10,
    /* Compact the store's memory when more than 1/DEAD_PART of its bytes hold key
     * versions that newer ones have replaced. */
    DEAD_PART = 6,
    /* While the shard is idle, compact the store's memory when more than 1/RESTING_PART
     * of its bytes are replaced or not worth caching. */
    RESTING_PART = 16,
    /* Evict from a store's read cache only if that cache is more than 1/WORTH_PART of the
     * store's committed data in memory. */
    WORTH_PART = 8,
    /* Evict even recently used keys when the server's read cache exceeds its limit by
     * more than 1/PATIENCE_PART of that limit. */
    PATIENCE_PART = 16,
    STEPS_PER_NODE = 4,
    STEPS_PER_CALL = 4096,
    STEPS_PER_REST = 1024,
    SMALL_CHUNKS_PER_REST = 8,
};

bool read_cache_is_changed(const struct store *s, const struct node *n)
{
    const struct root *last = s->frozen != NULL ? &s->frozen_root : &s->root;
    return node_change(n).v > last->index.v;
}

bool read_cache_is_being_written(const struct store *s, const struct node *n)
{
    return s->frozen != NULL && !read_cache_is_changed(s, n) && node_change(n).v > s->root.index.v;
}

static uint64_t bytes_max(const struct store *s)
{
    return s->config.kept != NULL ? s->config.kept->bytes_max : 0;
}

static uint64_t all_bytes(const struct store *s)
{
    return s->config.kept != NULL ? s->config.kept->bytes : s->kept.bytes;
}

static uint64_t without(uint64_t bytes, uint64_t memtable, uint64_t frozen)
{
    return bytes > memtable + frozen ? bytes - memtable - frozen : 0;
}

/* Recomputes the read cache size (committed data in memory, minus both memtables) and
 * updates the server-wide totals. The size may be too low during a checkpoint, because
 * the memtable being written still counts key versions that were already replaced and
 * released. */
static void count(struct store *s)
{
    const uint64_t bytes = without(s->kept.used, s->memtable->bytes,
                                   s->frozen != NULL ? s->frozen->bytes : 0);

    if (s->config.kept != NULL) {
        s->config.kept->bytes += bytes - s->kept.bytes;
        s->config.kept->changed += s->kept.used - bytes - s->kept.changed;
    }
    s->kept.changed = s->kept.used - bytes;
    /* The read cache can be evicted, so it counts as reclaimable (mem->spare) and never
     * causes a request to be refused for lack of memory. */
    s->config.mem->spare += bytes - s->kept.bytes;
    s->kept.bytes = bytes;
}

/* ---- adding and removing nodes ---- */

struct node *read_cache_put(struct store *s, const struct node *n)
{
    const size_t size = node_size(n);
    struct node *copy = n->in_block ? NULL : spares_take(&s->kept.spares, size);

    if (copy != NULL) {
        memcpy(copy, n, size);
        s->kept.dead -= size;
    } else {
        copy = node_copy(&s->kept.nodes, n);
        s->kept.used += node_cost(copy);
    }
    if (copy->evict_first) s->kept.evict_first += node_size(copy);
    if (copy->what == NODE_GONE) s->kept.gone += node_size(copy);
    return copy;
}

/* Do not cache a record that is newer than the last complete checkpoint (s->root). Such a
 * record comes from a partly written checkpoint. The key's current value is then in the
 * memtable being written or, after a restart, comes from log replay. */
void read_cache_remember(struct store *s, uint64_t place, struct bytes key, const struct record *r)
{
    const struct store_read_cache *all = s->config.kept;

    /* The cache may exceed its limit a little, so that eviction makes space for hot keys. */
    if (all == NULL ||
        all->bytes + r->length >= all->bytes_max + all->bytes_max / (2 * (uint64_t)PATIENCE_PART))
        return;
    if ((r->flags & RECORD_PIECES) != 0 || r->change.v > s->root.index.v) return;
    struct node *n = node_new(&s->kept.nodes, 0,
                              &(struct node_content){.what = NODE_RECORD,
                                                     .place = place,
                                                     .key = key,
                                                     .meta = r->meta,
                                                     .value = r->value,
                                                     .type = r->type,
                                                     .deadline_ms = r->deadline_ms,
                                                     .change = r->change});
    s->kept.used += node_cost(n);
    if (n->evict_first) s->kept.evict_first += node_size(n);
    index_add(&s->index, n);
    count(s);
}

/* Frees the discarded memory chunks and large values that wait in s->kept.limbo. Does
 * nothing while a checkpoint is in progress, because the checkpoint may still read
 * them. */
static void limbo_turn(struct store *s)
{
    if (s->frozen == NULL) arena_release_all(&s->kept.limbo);
}

static void let_go_block(struct store *s, struct node *n)
{
    if (!n->in_block) return;
    arena_give_held(&s->kept.nodes, node_held(n), &s->kept.limbo);
    s->kept.used -= n->value_len;
    limbo_turn(s);
}

static void die(struct store *s, struct node *n)
{
    const size_t size = node_size(n);

    n->dead = true;
    s->kept.dead += size;
    if (n->evict_first) s->kept.evict_first -= size;
    if (n->what == NODE_GONE) s->kept.gone -= size;
    let_go_block(s, n);
}

/* A checkpoint in progress may still have to write the replaced key version `n`, so the
 * space of `n` is reused only when no checkpoint is in progress. */
void read_cache_die(struct store *s, struct node *n)
{
    die(s, n);
    if (n->in_block) return;
    if (read_cache_is_being_written(s, n)) s->kept.displaced += node_size(n);
    spares_put(&s->kept.spares, n);
    if (s->frozen == NULL) spares_release(&s->kept.spares);
}

void read_cache_forget(struct store *s)
{
    if (s->kept.used > 0) s->kept.whole = false;
    hand_forget(&s->at_hand);
    if (s->index.sets > OLD_INDEX_SETS_A_CALL && s->old_index == NULL) {
        s->old_index = mem_alloc(s->config.mem, sizeof *s->old_index);
        *s->old_index = s->index;
        s->index = (struct index){.mem = s->config.mem};
    }
    index_clear(&s->index);
    spares_forget(&s->kept.spares);
    arena_give_all(&s->kept.nodes, &s->kept.limbo);
    s->kept.used = s->kept.dead = s->kept.evict_first = s->kept.gone = 0;
    s->kept.passed = 0;
}

void read_cache_release(struct store *s)
{
    limbo_turn(s);
    if (s->frozen == NULL) spares_release(&s->kept.spares);
    count(s);
}

void read_cache_written(struct store *s)
{
    s->kept.displaced_last = s->kept.displaced;
    s->kept.displaced = 0;
    if (s->memtable->n == 0 && page_undo_is_empty(s) &&
        (s->config.kept == NULL || s->kept.used < KEPT_MIN_BYTES))
        read_cache_forget(s);
    read_cache_release(s);
}

/* ---- compaction and eviction ---- */

/* Returns true if this store should evict keys from its read cache, because the
 * server-wide cache is over its limit. A store with little evictable data is exempt,
 * because eviction works by compaction, which would copy all the store's other data. */
static bool is_too_much(const struct store *s)
{
    return s->kept.bytes > s->kept.used / WORTH_PART && all_bytes(s) > bytes_max(s);
}

/* Returns true if the store's memory holds enough garbage to compact. Garbage means key
 * versions that newer ones have replaced, and deletion markers that a checkpoint has
 * written.
 *
 * Other data that is not worth caching (`evict_first`), such as list pages, counts as
 * garbage only while the shard is idle. Otherwise a busy list would trigger compaction,
 * which copies all other data, again and again. The space of versions that were replaced
 * during a checkpoint is not counted, because writes during the next checkpoint will
 * reuse that space. */
static bool is_untidy(const struct store *s)
{
    const uint64_t evict_first = without(s->kept.evict_first, s->memtable->evict_first,
                                         s->frozen != NULL ? s->frozen->evict_first : 0);
    const uint64_t gone = without(s->kept.gone, s->memtable->gone,
                                  s->frozen != NULL ? s->frozen->gone : 0);
    const struct kept *k = &s->kept;
    const uint64_t needed = k->displaced > k->displaced_last ? k->displaced : k->displaced_last;
    const uint64_t most = k->resting ? k->used / RESTING_PART : k->used / DEAD_PART + needed;

    return k->dead + (k->resting ? evict_first : gone) > most + KEPT_MIN_BYTES;
}

static bool may_go(const struct store *s, const struct node *n)
{
    if (node_change(n).v > s->root.index.v) return false;
    if (n->evict_first) return true;
    if (!is_too_much(s)) return false;
    return !n->found || all_bytes(s) - bytes_max(s) > bytes_max(s) / PATIENCE_PART;
}

static void pass(struct store *s, struct node *n)
{
    const size_t size = node_size(n);

    hand_forget(&s->at_hand);
    if (!n->dead) {
        uint64_t *entry = index_entry(&s->index, n);

        if (may_go(s, n)) {
            index_remove(&s->index, entry);
            if (!n->evict_first) s->kept.whole = false;
            count(s);
        } else {
            struct node *copy = read_cache_put(s, n);
            copy->found = false;
            index_replace(entry, copy);
            if (read_cache_is_changed(s, n) && memtable_has(s->memtable, n))
                memtable_replace(s->memtable, n, copy);
        }
        die(s, n);
    }
    s->kept.dead -= size;
    s->kept.used -= size;
}

/* Prefetches the hash index entries of the key versions that the next memory compaction
 * step will visit. The versions are contiguous in memory, but their index entries are
 * scattered. */
static void expect_next(const struct store *s, struct bytes pieces)
{
    size_t at = s->kept.passed;

    for (uint32_t i = 0; i < STEPS_PER_NODE && at < pieces.len; i++) {
        const struct node *n = (const void *)(pieces.at + at);
        if (!n->dead) index_prefetch(&s->index, n->place);
        at += node_size(n);
    }
}

/* During a checkpoint, compaction frees nothing and its copies take more memory. */
static bool must_postpone_compaction(const struct store *s)
{
    const struct mem *mem = s->config.mem;

    return s->frozen != NULL && mem->limit != 0 && mem->used > mem->limit / 8 * 7;
}

static void tidy(struct store *s, uint32_t steps)
{
    struct kept *k = &s->kept;

    if (must_postpone_compaction(s)) return;
    while (steps > 0 && k->nodes.head != NULL && (is_too_much(s) || is_untidy(s))) {
        const struct bytes pieces = arena_oldest(&k->nodes);

        /* Empty the free lists, because a new key version must not reuse space in the
         * memory chunk that compaction is about to free. */
        spares_forget(&k->spares);
        if (k->nodes.head == k->nodes.tail) arena_seal(&k->nodes);
        for (; steps > 0 && k->passed < pieces.len; steps--) {
            struct node *n = (void *)(pieces.at + k->passed);
            k->passed += node_size(n);
            pass(s, n);
        }
        if (k->passed < pieces.len) {
            expect_next(s, pieces);
        } else {
            arena_give_oldest(&k->nodes, &k->limbo);
            limbo_turn(s);
            k->passed = 0;
        }
        count(s);
    }
}

void read_cache_on_iteration(struct store *s, uint32_t nodes)
{
    if (nodes == 0) return;
    s->kept.resting = false;
    count(s);
    tidy(s, nodes * STEPS_PER_NODE);
}

uint64_t store_read_cache_bytes(const struct store *s)
{
    return s->kept.bytes;
}

uint64_t store_evict_first_bytes(const struct store *s)
{
    return s->memtable->evict_first;
}

bool store_rest(struct store *s)
{
    s->kept.resting = true;
    hand_close(s);
    count(s);
    tidy(s, STEPS_PER_REST);
    grave_empty(&s->grave, 1);
    grave_empty(&s->grave_small, SMALL_CHUNKS_PER_REST);
    grave_on_iteration(s);
    return (!is_untidy(s) || must_postpone_compaction(s)) &&
           s->grave.bytes + s->grave_small.bytes == 0;
}

bool store_trim(struct store *s)
{
    count(s);
    const uint64_t bytes_before = s->kept.bytes;
    tidy(s, STEPS_PER_CALL);
    grave_on_iteration(s);
    /* A page with uncommitted edits is in no memtable, so it counts as cached, but cannot be
     * evicted. More calls would not help until the edits are committed, or until the checkpoint
     * that postpones the compaction has ended. */
    const bool is_stuck = s->kept.bytes >= bytes_before &&
                          (!page_undo_is_empty(s) || must_postpone_compaction(s));
    return (is_too_much(s) && !is_stuck) || s->unused > 0;
}
