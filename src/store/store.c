/* SPDX-License-Identifier: Apache-2.0 */
/* The main file of the store (see store.h). It opens and frees a store, returns its unused memory,
 * and looks up keys. */
#include "store/store.h"

#include "base/check.h"
#include "base/coroutine.h"
#include "base/in_steps.h"
#include "data/multi/crdt_collection.h"
#include "store/disk_size.h"
#include "store/fetch.h"
#include "store/last_lookup.h"
#include "store/lost_ranges.h"
#include "store/page_probe.h"
#include "store/page_undo.h"
#include "store/quarantine.h"
#include "store/replica_size.h"

/* Limits for the pools of free chunks. Some freed memory is kept for reuse, because new memory
 * costs one page fault per page. */
enum {
    POOL_CHUNKS_PER_CALL = 2,
    POOL_SIZE_DIVISOR = 8,
    ENGINE_READ_WORK = 512, /* In the units of base/coroutine.h. */
    SMALL_POOL_MEMORY_DIVISOR = 64
};

static void load_root_record(struct store *s)
{
    const struct kv_ops *ops = s->config.kv.ops;
    struct engine_key key;
    struct bytes value;

    engine_key_for_root(&key, s->config.group);
    if (ops->get(s->reader, engine_key_bytes(&key), &value) &&
        !root_record_decode(value, s->config.mem, &s->root))
        store_halt(s);
    quarantine_load(s);
    lost_ranges_load(s);
}

/* Derives the state that depends on s->root, for a store without changes in memory. */
static void start_at_root(struct store *s)
{
    s->count = (struct item_counts){s->root.keys, s->root.system_items};
    s->count_with_staged = s->count;
    s->node_memory.has_all_keys = s->root.gen == 0;
    s->deleted_trees_max = DELETED_TREES_UNKNOWN;
    expiry_reset_cursor(s);
    ttl_count_begin(s);
}

struct store *store_open(const struct store_config *config, bool *found)
{
    struct mem *mem = config->mem;
    struct store *s = mem_alloc_zeroed(mem, sizeof *s);

    s->config = *config;
    s->reader = config->kv.ops->reader_open(config->kv.engine);
    store_init_deferral(s);
    s->chunk_pool.mem = mem;
    s->small_chunk_pool.mem = mem;
    s->staging = (struct arena){.pool = &s->small_chunk_pool, .is_short_lived = true};
    s->node_memory.nodes.pool = &s->chunk_pool;
    s->node_memory.pending_free.pool = &s->chunk_pool;
    s->node_memory.free_lists.mem = mem;
    s->index.mem = mem;
    s->overlay = overlay_new(mem);
    s->memtable = memtable_new(mem, &s->small_chunk_pool);
    s->expired_key = buf_new(mem);
    s->expiry_cursor = buf_new(mem);
    s->install_batch.records = buf_new(mem);
    load_root_record(s);
    start_at_root(s);
    *found = s->root.gen != 0;
    return s;
}

/* ---- the cache of recently used collection records and B+tree pages ---- */

struct collection_cache_data *collection_cache_get_or_create(struct store *s)
{
    struct collection_cache *h = &s->collection_cache;

    if (UNLIKELY(h->data == NULL)) {
        h->data = mem_alloc_zeroed(s->config.mem, sizeof *h->data);
        h->data->encoded = buf_new(s->config.mem);
    }
    return h->data;
}

void collection_cache_free(struct store *s)
{
    struct collection_cache *h = &s->collection_cache;

    collection_cache_clear(h);
    if (h->data == NULL) return;
    page_probes_free(s);
    buf_free(&h->data->encoded);
    mem_free(s->config.mem, h->data, sizeof *h->data);
    h->data = NULL;
}

/* ---- closing, sizes and maintenance ---- */

/* Records that the store holds `bytes` of free chunks that it does not need. These bytes count as
 * reclaimable, so they never cause a request to be refused for lack of memory. */
static void set_unused_bytes(struct store *s, uint64_t bytes)
{
    s->config.mem->reclaimable += bytes - s->unused_bytes;
    if (s->config.read_cache != NULL) s->config.read_cache->unused_bytes += bytes - s->unused_bytes;
    s->unused_bytes = bytes;
}

/* Frees up to `buckets_max` hash buckets of s->old_index, and returns the bytes that remain. */
static uint64_t free_old_index(struct store *s, uint64_t buckets_max)
{
    if (s->old_index == NULL) return 0;
    const uint64_t left_bytes = hash_index_free_buckets(s->old_index, buckets_max);
    if (left_bytes > 0) return left_bytes;
    mem_free(s->config.mem, s->old_index, sizeof *s->old_index);
    s->old_index = NULL;
    return 0;
}

void store_free(struct store *s)
{
    struct mem *mem = s->config.mem;

    store_finish_value_loads(s);
    ttl_scan_free(s);
    store_scrub_free(s);
    replica_size_free(s);
    quarantine_free(s);
    collection_cache_free(s);
    page_undo_free(s);
    s->config.kv.ops->reader_close(s->config.kv.engine, s->reader);
    install_free(s);
    store_free_frozen_memtable(s);
    read_cache_discard_all(s);
    read_cache_free_discarded(s);
    (void)free_old_index(s, UINT64_MAX);
    memtable_free(s->memtable);
    overlay_clear(&s->overlay);
    arena_release_all(&s->staging);
    chunk_pool_shrink(&s->chunk_pool, UINT32_MAX);
    chunk_pool_shrink(&s->small_chunk_pool, UINT32_MAX);
    set_unused_bytes(s, 0);
    buf_free(&s->expired_key);
    buf_free(&s->expiry_cursor);
    root_record_free(&s->root, mem);
    root_record_free(&s->frozen_root, mem);
    store_free_job(s);
    mem_free(mem, s, sizeof *s);
}

struct store_base store_checkpoint_base(const struct store *s)
{
    return root_record_base(&s->root);
}

uint64_t store_key_count(const struct store *s)
{
    return clamp_count(s->count_with_staged.keys);
}

uint64_t store_system_item_count(const struct store *s)
{
    return clamp_count(s->count_with_staged.system_items);
}

bool store_has_staged(const struct store *s)
{
    return s->first_staged != NULL;
}

uint64_t store_staged_count(const struct store *s)
{
    return s->n_staged - s->n_committed;
}

uint64_t store_staged_bytes(const struct store *s)
{
    return s->first_staged != NULL ? s->staging.bytes : 0;
}

uint64_t store_memtable_bytes(const struct store *s)
{
    return memtable_bytes(s->memtable) + (s->frozen != NULL ? memtable_bytes(s->frozen) : 0);
}

uint64_t store_disk_size(const struct store *s)
{
    const struct kv kv = s->config.kv;
    uint64_t bytes = store_memtable_bytes(s);
    struct engine_key prefix;

    for (const char *kind = "DPT"; *kind != 0; kind++) {
        engine_key_for_prefix(&prefix, *kind, s->root.gen);
        bytes += kv.ops->estimate_bytes(kv.engine, engine_key_bytes(&prefix));
    }
    return bytes;
}

void store_trim_chunk_pools(struct store *s)
{
    const uint64_t retained_bytes_max = s->node_memory.nodes.bytes / POOL_SIZE_DIVISOR;
    const uint64_t old_index_bytes = free_old_index(s, OLD_INDEX_BUCKETS_PER_STEP);

    if (s->chunk_pool.bytes > retained_bytes_max)
        chunk_pool_shrink(&s->chunk_pool, POOL_CHUNKS_PER_CALL);
    if (s->small_chunk_pool.bytes > SMALL_POOL_BYTES_MAX ||
        s->small_chunk_pool.bytes > mem_available_bytes(s->config.mem) / SMALL_POOL_MEMORY_DIVISOR)
        chunk_pool_shrink(&s->small_chunk_pool, POOL_CHUNKS_PER_CALL);
    set_unused_bytes(s, old_index_bytes + (s->chunk_pool.bytes > retained_bytes_max
                                               ? s->chunk_pool.bytes - retained_bytes_max
                                               : 0));
}

void store_free_buffers(struct store *s)
{
    if (s->first_staged == NULL && s->staging.bytes > 0) {
        page_undo_free(s);
        arena_release_all(&s->staging);
        overlay_clear(&s->overlay);
    }
    chunk_pool_shrink(&s->chunk_pool, POOL_CHUNKS_PER_CALL * POOL_SIZE_DIVISOR);
    chunk_pool_shrink(&s->small_chunk_pool, POOL_CHUNKS_PER_CALL * POOL_SIZE_DIVISOR);
    store_trim_chunk_pools(s);
}

void store_set_pinned(struct store *s, bool is_pinned)
{
    s->is_pinned = is_pinned;
}

bool store_is_pinned(const struct store *s)
{
    return s->is_pinned;
}

void store_release_records(struct store *s)
{
    if (LIKELY(!s->is_pinned)) s->config.kv.ops->release(s->reader, NULL, 0);
}

void store_renew_reader(struct store *s)
{
    if (s->is_pinned) return;
    store_release_records(s);
    store_trim_chunk_pools(s);
    if (s->first_staged == NULL) {
        page_undo_free(s);
        arena_release_all(&s->staging);
        overlay_clear(&s->overlay);
    }
    /* A background job of this store may have committed to the storage engine without
     * being reported as done. The store's read transaction must match the checkpoint that
     * the store knows about (S4 in store_state.h), so keep the old transaction. */
    if (store_has_job(s)) return;
    s->config.kv.ops->reader_renew(s->config.kv.engine, s->reader);
}

/* ---- finding ---- */

/* Returns true if the sort position `position` belongs to a user key or a collection page,
 * and false for a system item. A wipe (FLUSHALL) removes exactly the items for which this
 * is true. */
static bool is_removed_by_wipe(uint64_t position)
{
    return !key_position_is_system((struct key_position){position});
}

struct node *store_find_staged_node(const struct store *s, uint64_t position, struct bytes key,
                                    bool *is_definitive)
{
    struct node *n = overlay_find(&s->overlay, position, key);

    *is_definitive = n != NULL || (s->n_staged_wipes > 0 && is_removed_by_wipe(position));
    return n;
}

bool store_is_key_staged(struct store *s, struct bytes key)
{
    bool is_staged;

    (void)store_find_staged_node(s, key_position_of(key).v, key, &is_staged);
    return is_staged;
}

struct node *store_find_committed_node(struct store *s, uint64_t position, struct bytes key,
                                       bool *is_definitive)
{
    const uint64_t *entry = hash_index_find(&s->index, position, key);
    const bool is_engine_irrelevant = s->node_memory.has_all_keys || store_is_engine_wiped(s);

    struct node *n = entry != NULL ? hash_index_entry_node(entry) : NULL;

    s->last_found = (struct last_found){position, entry, n, n != NULL ? n->number : 0,
                                        n != NULL ? n->value_len : 0};
    *is_definitive = n != NULL || (is_engine_irrelevant && is_removed_by_wipe(position));
    return n;
}

bool store_find_record_in_engine(struct store *s, uint64_t position, struct bytes key,
                                 struct item_record *out)
{
    uint8_t scratch[KEY_SUFFIX_MAX];
    struct engine_key at;
    struct bytes value;

    if (s->root.gen == 0) return false;
    const struct data_key item = {position, engine_key_suffix(key, scratch)};
    engine_key_for_item(&at, s->root.gen, position, item.suffix);
    if (!s->config.kv.ops->get(s->reader, engine_key_bytes(&at), &value)) {
        if (UNLIKELY(s->quarantine != NULL))
            (void)lost_ranges_fail_if_overlap(s, position, position);
        return false;
    }
    s->coldness = COLDNESS_MAX;
    coroutine_add_work(s->config.mem, ENGINE_READ_WORK);
    if (UNLIKELY(!record_decode(value, out)) ||
        (UNLIKELY(s->quarantine != NULL) && quarantine_has_record(s, &item))) {
        quarantine_add_failed_read(s, &item);
        return false;
    }
    return (out->flags & RECORD_LONG_KEY) == 0 || bytes_equal(out->key, key);
}

void store_read_value(struct store *s, struct bytes key, uint64_t from, uint64_t len,
                      struct buf *out)
{
    store_read_at_position(s, key_position_of(key).v, key, from, len, out);
}

void quarantine_and_unwind(struct store *s, uint64_t position, struct bytes key)
{
    uint8_t scratch[KEY_SUFFIX_MAX];

    quarantine_add_failed_read(s, &(struct data_key){position, engine_key_suffix(key, scratch)});
    store_unwind(s);
}

void store_read_at_position(struct store *s, uint64_t position, struct bytes key, uint64_t from,
                            uint64_t len, struct buf *out)
{
    uint8_t scratch[KEY_SUFFIX_MAX];
    struct item_record r;

    if (!store_find_record_in_engine(s, position, key, &r)) quarantine_and_unwind(s, position, key);
    check((r.flags & RECORD_PIECES) != 0);
    check(from <= r.length && len <= r.length - from);
    buf_reserve(out, len);
    while (len > 0) {
        const uint32_t n = (uint32_t)(from / STORE_PIECE_BYTES);
        const uint64_t at = from % STORE_PIECE_BYTES;
        struct engine_key piece_at;
        struct bytes piece;

        engine_key_for_piece(&piece_at, s->root.gen, position, engine_key_suffix(key, scratch), n);
        if (!value_piece_read(s->config.kv.ops, s->reader, &piece_at, value_piece_len(r.length, n),
                              &piece))
            quarantine_and_unwind(s, position, key);
        const uint64_t part = len < piece.len - at ? len : piece.len - at;
        buf_put(out, piece.at + at, part);
        from += part;
        len -= part;
        if (len > 0) coroutine_charge(s->config.mem, part / BYTES_PER_WORK);
    }
}

struct node *store_find_newest_node(struct store *s, uint64_t position, struct bytes key,
                                    bool *is_definitive)
{
    struct node *n = collection_cache_find(&s->collection_cache, position, key);

    *is_definitive = true;
    if (n != NULL) return n;
    n = store_find_staged_node(s, position, key, is_definitive);
    const bool staged = *is_definitive;
    if (!staged) n = store_find_committed_node(s, position, key, is_definitive);
    if (n == NULL) return NULL;
    if (!n->is_recently_used) n->is_recently_used = true;
    if (node_is_collection_data(n)) collection_cache_put(s, n, staged);
    return n;
}

bool store_find_item_in_engine(struct store *s, uint64_t position, struct bytes key,
                               struct item *out)
{
    struct item_record r;

    if (!store_find_record_in_engine(s, position, key, &r)) return false;
    read_cache_add_record(s, position, key, &r);
    *out = record_to_item(&r);
    return true;
}

/* Sets *out to the item in `n`. Returns false if `n` is a deletion marker. */
static bool read_found_node(struct store *s, const struct node *n, struct item *out)
{
    if (n->kind != NODE_RECORD) return false;
    node_to_item(n, out);
    if (item_is_tree_type(out->type) || meta_is_crdt_collection(out->meta))
        s->collection_cache.last_record_position = n->position;
    return true;
}

bool store_find_at_position(struct store *s, uint64_t position, struct bytes key, struct item *out)
{
    bool is_definitive;
    struct node *n = store_find_newest_node(s, position, key, &is_definitive);

    if (!is_definitive) return store_find_item_in_engine(s, position, key, out);
    return n != NULL && read_found_node(s, n, out);
}

/* Returns the newest version of `key` if that can be found without hashing the key, else NULL. */
static const struct node *find_without_hashing(struct store *s, struct bytes key)
{
    const uint64_t guess = store_guess_position(s, key);
    bool is_definitive;

    if (guess == 0) return collection_cache_find_last_key(&s->collection_cache, key);
    const struct node *n = store_find_newest_node(s, guess, key, &is_definitive);
    if (n == NULL) s->prefetched.next++;
    return n;
}

bool store_find(struct store *s, struct bytes key, struct item *out)
{
    const struct node *n = find_without_hashing(s, key);

    s->last_lookup_position = n != NULL ? n->position : key_position_of(key).v;
    if (n != NULL ? !read_found_node(s, n, out)
                  : !store_find_at_position(s, s->last_lookup_position, key, out))
        return false;
    return LIKELY(s->quarantine == NULL) || !quarantine_has_collection(s, key, out);
}

struct key_position store_last_lookup_position(const struct store *s)
{
    return (struct key_position){s->last_lookup_position};
}

bool store_find_system_item(struct store *s, struct bytes key, struct item *out)
{
    const struct kv_deferral outer = store_begin_deferral(s, false);
    const bool found = store_find_at_position(s, system_item_position(key).v, key, out);

    (void)store_end_deferral(s, outer);
    return found;
}

/* ---- replacing the whole state ---- */

void store_free_frozen_memtable(struct store *s)
{
    if (s->frozen == NULL) return;

    memtable_free(s->frozen);
    s->frozen = NULL;
    s->next_part_start = 0;
}

void store_reset_to_checkpoint(struct store *s, const struct root_record *root)
{
    store_discard_staged(s);
    store_free_frozen_memtable(s);
    memtable_free(s->memtable);
    s->memtable = memtable_new(s->config.mem, &s->small_chunk_pool);
    read_cache_discard_all(s);
    read_cache_free_discarded(s);
    quarantine_free(s);
    replica_size_free(s);
    s->recount = (struct recount){0};
    root_record_copy(&s->root, s->config.mem, root);
    start_at_root(s);
}
