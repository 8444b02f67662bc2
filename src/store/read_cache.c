/* SPDX-License-Identifier: Apache-2.0 */
/* Manages the memory of committed key versions (nodes). Nodes stay in memory after a
 * checkpoint has written them, and then form the read cache.
 *
 * The nodes are in one arena that works like a log: new nodes go to the end. Compaction
 * (compact_nodes()) runs when too much of the arena holds replaced (dead) nodes or the server's
 * read cache is over its limit. With each write, compaction takes a few nodes from the
 * start of the arena, copies those that are still wanted to the end, and drops the
 * others. Memory is thus freed in whole chunks, and no call does much work. */
#include "store/page_undo.h"

enum {
    /* A store with less data than this keeps no read cache, because a server may have
     * thousands of stores. */
    CACHE_BYTES_MIN = 16 << 10,
    /* Compact the store's memory when more than 1/DEAD_DIVISOR of its bytes hold key
     * versions that newer ones have replaced. */
    DEAD_DIVISOR = 6,
    /* While the shard is idle, compact the store's memory when more than 1/IDLE_DIVISOR
     * of its bytes are replaced or not worth caching. */
    IDLE_DIVISOR = 16,
    /* Evict from a store's read cache only if that cache is more than 1/EVICTABLE_DIVISOR of the
     * store's committed data in memory. */
    EVICTABLE_DIVISOR = 8,
    /* Evict even recently used keys when the server's read cache exceeds its limit by
     * more than 1/OVERSHOOT_DIVISOR of that limit. */
    OVERSHOOT_DIVISOR = 16,
    STEPS_PER_NODE = 4,
    STEPS_PER_CALL = 4096,
    STEPS_PER_IDLE_CALL = 1024,
    SMALL_CHUNKS_PER_IDLE_CALL = 8,
};

bool store_is_node_in_memtable(const struct store *s, const struct node *n)
{
    const struct root_record *last = s->frozen != NULL ? &s->frozen_root : &s->root;
    return node_changed_at(n).v > last->index.v;
}

bool store_is_node_frozen(const struct store *s, const struct node *n)
{
    return s->frozen != NULL && !store_is_node_in_memtable(s, n) &&
           node_changed_at(n).v > s->root.index.v;
}

static uint64_t server_cache_limit(const struct store *s)
{
    return s->config.read_cache != NULL ? s->config.read_cache->bytes_max : 0;
}

static uint64_t server_cache_bytes(const struct store *s)
{
    return s->config.read_cache != NULL ? s->config.read_cache->bytes : s->node_memory.cached_bytes;
}

static uint64_t subtract_memtables(uint64_t bytes, uint64_t memtable, uint64_t frozen)
{
    return bytes > memtable + frozen ? bytes - memtable - frozen : 0;
}

/* Recomputes the read cache size (committed data in memory, minus both memtables) and
 * updates the server-wide totals. The size may be too low during a checkpoint, because
 * the memtable being written still counts key versions that were already replaced and
 * released. */
static void update_cache_size(struct store *s)
{
    const uint64_t bytes = subtract_memtables(s->node_memory.used_bytes, s->memtable->bytes,
                                              s->frozen != NULL ? s->frozen->bytes : 0);

    if (s->config.read_cache != NULL) {
        s->config.read_cache->bytes += bytes - s->node_memory.cached_bytes;
        s->config.read_cache->dirty_bytes += s->node_memory.used_bytes - bytes -
                                             s->node_memory.dirty_bytes;
    }
    s->node_memory.dirty_bytes = s->node_memory.used_bytes - bytes;
    /* The read cache can be evicted, so it counts as reclaimable and never causes a request to be
     * refused for lack of memory. */
    s->config.mem->reclaimable += bytes - s->node_memory.cached_bytes;
    s->node_memory.cached_bytes = bytes;
}

/* ---- adding and removing nodes ---- */

struct node *read_cache_copy_node(struct store *s, const struct node *n)
{
    const size_t size = node_size(n);
    struct node *copy = n->in_block ? NULL : free_lists_pop(&s->node_memory.free_lists, size);

    if (copy != NULL) {
        memcpy(copy, n, size);
        s->node_memory.dead_bytes -= size;
    } else {
        copy = node_copy(&s->node_memory.nodes, n);
        s->node_memory.used_bytes += node_memory_bytes(copy);
    }
    if (copy->evict_first) s->node_memory.evict_first_bytes += node_size(copy);
    if (copy->kind == NODE_DELETED) s->node_memory.deletion_bytes += node_size(copy);
    return copy;
}

/* Do not cache a record that is newer than the last complete checkpoint (s->root). Such a
 * record comes from a partly written checkpoint. The key's current value is then in the
 * memtable being written or, after a restart, comes from log replay. */
void read_cache_add_record(struct store *s, uint64_t position, struct bytes key,
                           const struct item_record *r)
{
    const struct store_read_cache *all = s->config.read_cache;

    /* The cache may exceed its limit a little, so that eviction makes space for hot keys. */
    if (all == NULL || all->bytes + r->length >=
                           all->bytes_max + all->bytes_max / (2 * (uint64_t)OVERSHOOT_DIVISOR))
        return;
    if ((r->flags & RECORD_PIECES) != 0 || r->changed_at_index.v > s->root.index.v) return;
    struct node *n = node_new(&s->node_memory.nodes, 0,
                              &(struct node_content){.kind = NODE_RECORD,
                                                     .position = position,
                                                     .key = key,
                                                     .meta = r->meta,
                                                     .value = r->value,
                                                     .type = r->type,
                                                     .expires_at_ms = r->expires_at_ms,
                                                     .changed_at_index = r->changed_at_index});
    s->node_memory.used_bytes += node_memory_bytes(n);
    if (n->evict_first) s->node_memory.evict_first_bytes += node_size(n);
    hash_index_add(&s->index, n);
    update_cache_size(s);
}

/* Frees the discarded chunks and large values in node_memory.pending_free. Does nothing while a
 * checkpoint is in progress, because the checkpoint may still read them. */
static void free_pending_chunks(struct store *s)
{
    if (s->frozen == NULL) arena_release_all(&s->node_memory.pending_free);
}

static void release_node_block(struct store *s, struct node *n)
{
    if (!n->in_block) return;
    arena_move_block_ref(&s->node_memory.nodes, node_block_ref(n), &s->node_memory.pending_free);
    s->node_memory.used_bytes -= n->value_len;
    free_pending_chunks(s);
}

static void mark_node_dead(struct store *s, struct node *n)
{
    const size_t size = node_size(n);

    n->is_dead = true;
    s->node_memory.dead_bytes += size;
    if (n->evict_first) s->node_memory.evict_first_bytes -= size;
    if (n->kind == NODE_DELETED) s->node_memory.deletion_bytes -= size;
    release_node_block(s, n);
}

/* A checkpoint in progress may still have to write the replaced key version `n`, so the
 * space of `n` is reused only when no checkpoint is in progress. */
void read_cache_mark_dead(struct store *s, struct node *n)
{
    const bool is_frozen = store_is_node_frozen(s, n);

    if (is_frozen && n->kind == NODE_RECORD) s->thaw.replaced_bytes += node_memory_bytes(n);
    mark_node_dead(s, n);
    if (n->in_block) return;
    if (is_frozen) s->node_memory.pinned_bytes += node_size(n);
    free_lists_add(&s->node_memory.free_lists, n, s->frozen == NULL);
}

void read_cache_discard_all(struct store *s)
{
    if (s->node_memory.used_bytes > 0) s->node_memory.has_all_keys = false;
    collection_cache_clear(&s->collection_cache);
    if (s->index.n_buckets > OLD_INDEX_BUCKETS_PER_STEP && s->old_index == NULL) {
        s->old_index = mem_alloc(s->config.mem, sizeof *s->old_index);
        *s->old_index = s->index;
        s->index = (struct hash_index){.mem = s->config.mem};
    }
    hash_index_clear(&s->index);
    free_lists_clear(&s->node_memory.free_lists);
    arena_move_all(&s->node_memory.nodes, &s->node_memory.pending_free);
    s->node_memory.used_bytes = s->node_memory.dead_bytes = s->node_memory.evict_first_bytes =
        s->node_memory.deletion_bytes = 0;
    s->node_memory.compacted_bytes = 0;
}

void read_cache_free_discarded(struct store *s)
{
    free_pending_chunks(s);
    if (s->frozen == NULL) free_lists_allow_reuse(&s->node_memory.free_lists);
    update_cache_size(s);
}

void read_cache_on_checkpoint_done(struct store *s)
{
    s->node_memory.previous_pinned_bytes = s->node_memory.pinned_bytes;
    s->node_memory.pinned_bytes = 0;
    if (s->memtable->n == 0 && page_undo_is_empty(s) &&
        (s->config.read_cache == NULL || s->node_memory.used_bytes < CACHE_BYTES_MIN))
        read_cache_discard_all(s);
    read_cache_free_discarded(s);
}

/* ---- compaction and eviction ---- */

/* Returns true if this store should evict keys from its read cache, because the
 * server-wide cache is over its limit. A store with little evictable data is exempt,
 * because eviction works by compaction, which would copy all the store's other data. */
static bool should_evict(const struct store *s)
{
    return s->node_memory.cached_bytes > s->node_memory.used_bytes / EVICTABLE_DIVISOR &&
           server_cache_bytes(s) > server_cache_limit(s);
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
static bool should_compact(const struct store *s)
{
    const uint64_t evict_first = subtract_memtables(
        s->node_memory.evict_first_bytes, s->memtable->evict_first_bytes,
        s->frozen != NULL ? s->frozen->evict_first_bytes : 0);
    const uint64_t deletion_bytes = subtract_memtables(
        s->node_memory.deletion_bytes, s->memtable->deletion_bytes,
        s->frozen != NULL ? s->frozen->deletion_bytes : 0);
    const struct node_memory *k = &s->node_memory;
    const uint64_t needed = k->pinned_bytes > k->previous_pinned_bytes ? k->pinned_bytes
                                                                       : k->previous_pinned_bytes;
    const uint64_t garbage_max = k->is_idle ? k->used_bytes / IDLE_DIVISOR
                                            : k->used_bytes / DEAD_DIVISOR + needed;

    return k->dead_bytes + (k->is_idle ? evict_first : deletion_bytes) >
           garbage_max + CACHE_BYTES_MIN;
}

static bool can_evict_node(const struct store *s, const struct node *n)
{
    if (node_changed_at(n).v > s->root.index.v) return false;
    if (n->evict_first) return true;
    if (!should_evict(s)) return false;
    return !n->is_recently_used || server_cache_bytes(s) - server_cache_limit(s) >
                                       server_cache_limit(s) / OVERSHOOT_DIVISOR;
}

static void evict_or_move_node(struct store *s, struct node *n)
{
    const size_t size = node_size(n);

    collection_cache_clear(&s->collection_cache);
    if (!n->is_dead) {
        uint64_t *entry = hash_index_find_node(&s->index, n);

        if (can_evict_node(s, n)) {
            hash_index_remove(&s->index, entry);
            if (!n->evict_first) s->node_memory.has_all_keys = false;
            update_cache_size(s);
        } else {
            struct node *copy = read_cache_copy_node(s, n);
            copy->is_recently_used = false;
            hash_index_replace(entry, copy);
            if (store_is_node_in_memtable(s, n) && memtable_has(s->memtable, n))
                memtable_replace(s->memtable, n, copy);
        }
        mark_node_dead(s, n);
    }
    s->node_memory.dead_bytes -= size;
    s->node_memory.used_bytes -= size;
}

/* Prefetches the hash index entries of the key versions that the next memory compaction
 * step will visit. The versions are contiguous in memory, but their index entries are
 * scattered. */
static void prefetch_next_step(const struct store *s, struct bytes chunk)
{
    size_t at = s->node_memory.compacted_bytes;

    for (uint32_t i = 0; i < STEPS_PER_NODE && at < chunk.len; i++) {
        const struct node *n = (const void *)(chunk.at + at);
        if (!n->is_dead) hash_index_prefetch_bucket(&s->index, n->position);
        at += node_size(n);
    }
}

/* Returns whether memory compaction must wait. During a checkpoint, compaction frees nothing, and
 * the copies that it makes take more memory. */
static bool must_postpone_compaction(const struct store *s)
{
    const struct mem *mem = s->config.mem;

    return s->frozen != NULL && mem->limit != 0 && mem->used > mem->limit / 8 * 7;
}

static void compact_nodes(struct store *s, uint32_t steps)
{
    struct node_memory *k = &s->node_memory;

    if (s->is_pinned || must_postpone_compaction(s)) return;
    while (steps > 0 && k->nodes.head != NULL && (should_evict(s) || should_compact(s))) {
        const struct bytes chunk = arena_oldest_chunk(&k->nodes);

        /* Empty the free lists, because a new key version must not reuse space in the
         * memory chunk that compaction is about to free. */
        free_lists_clear(&k->free_lists);
        if (k->nodes.head == k->nodes.tail) arena_seal_chunk(&k->nodes);
        for (; steps > 0 && k->compacted_bytes < chunk.len; steps--) {
            struct node *n = (void *)(chunk.at + k->compacted_bytes);
            k->compacted_bytes += node_size(n);
            evict_or_move_node(s, n);
        }
        if (k->compacted_bytes < chunk.len) {
            prefetch_next_step(s, chunk);
        } else {
            arena_move_oldest_chunk(&k->nodes, &k->pending_free);
            free_pending_chunks(s);
            k->compacted_bytes = 0;
        }
        update_cache_size(s);
    }
}

void read_cache_move_to_memtable(struct store *s, struct node *n)
{
    memtable_put(s->memtable, n);
    s->node_memory.is_idle = false;
    update_cache_size(s);
}

void read_cache_compact_after_commit(struct store *s, uint32_t nodes)
{
    if (nodes == 0) return;
    s->node_memory.is_idle = false;
    update_cache_size(s);
    compact_nodes(s, nodes * STEPS_PER_NODE);
}

uint64_t store_read_cache_bytes(const struct store *s)
{
    return s->node_memory.cached_bytes;
}

uint64_t store_evict_first_bytes(const struct store *s)
{
    return s->memtable->evict_first_bytes;
}

bool store_trim_idle(struct store *s)
{
    if (s->is_pinned) return false;
    s->node_memory.is_idle = true;
    /* Reads may still use the probes. store_expire_probes() frees them. */
    if (s->collection_cache.data == NULL || s->collection_cache.data->probes == NULL)
        collection_cache_free(s);
    update_cache_size(s);
    compact_nodes(s, STEPS_PER_IDLE_CALL);
    chunk_pool_shrink(&s->chunk_pool, 1);
    chunk_pool_shrink(&s->small_chunk_pool, SMALL_CHUNKS_PER_IDLE_CALL);
    store_trim_chunk_pools(s);
    return (!should_compact(s) || must_postpone_compaction(s)) &&
           s->chunk_pool.bytes + s->small_chunk_pool.bytes == 0;
}

bool store_trim_memory(struct store *s)
{
    if (s->is_pinned) return false;
    update_cache_size(s);
    const uint64_t bytes_before = s->node_memory.cached_bytes;
    const uint64_t pool_bytes_before = s->chunk_pool.bytes;
    compact_nodes(s, STEPS_PER_CALL);
    /* Do not add to a pool that is too large. If a shard reads an evicted record in every event
     * loop iteration, the compaction can add chunks as fast as the next call frees them. */
    while (s->unused_bytes > 0 && s->chunk_pool.bytes > pool_bytes_before)
        chunk_pool_shrink(&s->chunk_pool, 1);
    store_trim_chunk_pools(s);
    /* A page with uncommitted edits is in no memtable, so it counts as cached, but cannot be
     * evicted. More calls would not help until the edits are committed, or until the checkpoint
     * that postpones the compaction has ended. */
    const bool is_stuck = s->node_memory.cached_bytes >= bytes_before &&
                          (!page_undo_is_empty(s) || must_postpone_compaction(s));
    return (should_evict(s) && !is_stuck) || s->unused_bytes > 0;
}
