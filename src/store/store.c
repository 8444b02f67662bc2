/* SPDX-License-Identifier: Apache-2.0 */
/* The main file of the store (see store.h). It opens a store, looks up keys, records
 * (stages) uncommitted changes, and commits or discards those changes. */
#include "store/store.h"

#include <string.h>

#include "base/check.h"
#include "base/coroutine.h"
#include "base/in_steps.h"
#include "base/mutation.h"
#include "base/temporary.h"
#include "data/multi/crdt_collection.h"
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
    SMALL_POOL_BYTES_MAX = 8 << 20,
    SMALL_POOL_MEMORY_DIVISOR = 64
};
enum { COMMIT_PREFETCH_DISTANCE = 8, COMMIT_PREFETCH_BATCH = 16 };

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
    s->count = (struct item_counts){s->root.keys, s->root.system_items};
    s->count_with_staged = s->count;
    s->node_memory.has_all_keys = s->root.gen == 0;
    s->deleted_trees_max = DELETED_TREES_UNKNOWN;
    expiry_reset_cursor(s);
    ttl_count_begin(s);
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

static void collection_cache_put(struct store *s, struct node *n, bool staged)
{
    collection_cache_invalidate(&s->collection_cache, n->position);
    if (!node_is_collection_data(n)) return;
    (void)collection_cache_get_or_create(s);
    collection_cache_set(&s->collection_cache, n, staged);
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
    const bool is_engine_irrelevant = s->node_memory.has_all_keys || s->memtable->wiped ||
                                      (s->frozen != NULL && s->frozen->wiped);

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

/* Converts a storage engine record to an item. A value above 1 MB is not part of the
 * record, so the item then has only the value's length. */
static void record_to_item(const struct item_record *r, struct item *out)
{
    *out = (struct item){
        .type = r->type,
        .expires_at_ms = r->expires_at_ms,
        .meta = r->meta,
        .changed_at_index = r->changed_at_index,
        .value = {r->value.at, r->length},
    };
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
    record_to_item(&r, out);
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

/* ---- staging ---- */

static struct block *load_full_value(struct store *s, struct bytes key, struct item *item)
{
    struct buf full_value = buf_new(mem_temporary(s->config.mem));

    store_read_value(s, key, 0, item->value.len, &full_value);
    temporary_move_to_parent(&full_value);
    item->block = block_from_buf(&full_value);
    item->value = buf_bytes(&item->block->bytes);
    return item->block;
}

/* Returns how the effect `e` changes the number of keys: 1, 0 or -1. */
static int8_t key_count_delta(const struct effect *e)
{
    if (e->kind == EFFECT_DELETE) return (e->flags & EFFECT_WAS_TOMBSTONE) != 0 ? 0 : -1;
    if ((e->flags & EFFECT_TOMBSTONED) != 0) return -1;
    return (e->flags & EFFECT_CREATED) != 0;
}

/* Creates the node that results from the effect `e`. Returns NULL if `e` changes nothing. */
static struct node *make_node_for_effect(struct store *s, struct log_index index,
                                         const struct effect *e, uint64_t position)
{
    struct node_content content = {
        .kind = NODE_RECORD,
        .key_delta = key_count_delta(e),
        .position = position,
        .key = e->key,
        .meta = e->meta,
        .value = e->value,
        .block = e->block,
        .type = e->type,
        .expires_at_ms = e->expires_at_ms,
        .changed_at_index = index,
    };
    struct block *read = NULL;
    struct item item;

    switch (e->kind) {
    case EFFECT_PUT:
    case EFFECT_ADD: check(e->type > ITEM_NONE && e->type < ITEM_TYPE_END); break;
    /* A checkpoint writes the records and pages of collections in its last transaction. */
    case EFFECT_IMPORT: content.needs_last_part = true; break;
    case EFFECT_EXPIRY:
        if (!store_find_at_position(s, position, e->key, &item)) return NULL;
        if (item.value.at == NULL && item.value.len > 0) read = load_full_value(s, e->key, &item);
        if (content.meta.len == 0) content.meta = item.meta;
        content.value = item.value;
        content.block = item.block;
        content.type = item.type;
        break;
    case EFFECT_DELETE:
        content = (struct node_content){.kind = NODE_DELETED,
                                        .key_delta = key_count_delta(e),
                                        .needs_last_part = (e->flags & EFFECT_WAS_COLLECTION) != 0,
                                        .position = position,
                                        .key = e->key,
                                        .changed_at_index = index};
        break;
    case EFFECT_FLUSH:
        content = (struct node_content){.kind = NODE_WIPE, .changed_at_index = index};
        break;
    /* These four kinds of effect change collections, and stage_collection_effect() handles
     * them. */
    case EFFECT_REMOVE:
    case EFFECT_REMOVE_RANGE:
    case EFFECT_RENAME:
    case EFFECT_FREE_PAGES:
    case EFFECT_KIND_END: check(e->kind != EFFECT_KIND_END);
    }
    struct node *n = node_new_staged(&s->staging, s->n_staged + 1, &content);
    block_unref(read);
    return n;
}

/* Copies the system items (internal records such as locks) out of the memtable `from`.
 * They survive a wipe (FLUSHALL), but the wipe frees the memory that holds them. If
 * `adds_to_memtable` is true, the copies are also added to the new memtable. */
static void copy_system_items(struct store *s, const struct memtable *from, bool adds_to_memtable)
{
    struct runs_iter iter = memtable_iter_from(from, system_kind_start(0).v, NULL);

    for (const struct node *n; (n = memtable_iter_next(from, &iter)) != NULL;) {
        if (!node_is_system(n)) break;
        if (hash_index_find(&s->index, n->position, node_key(n)) != NULL) continue;
        struct node *copy = read_cache_copy_node(s, n);
        copy->is_dead = false; /* A frozen node is dead if a memory compaction has moved it. */
        hash_index_add(&s->index, copy);
        if (adds_to_memtable) memtable_put(s->memtable, copy);
    }
}

static void commit_wipe(struct store *s)
{
    struct memtable *old = s->memtable;

    memtable_sort(old);
    s->memtable = memtable_new(s->config.mem, &s->small_chunk_pool);
    s->memtable->wiped = true;
    ttl_count_clear(s);
    read_cache_discard_all(s);
    s->node_memory.has_all_keys = true;
    /* System items (internal records such as locks) survive FLUSHALL, so copy them to the
     * new memtable. They have no TTL, so the old memtable's expiry times need not be
     * copied. */
    copy_system_items(s, old, true);
    if (s->frozen != NULL) copy_system_items(s, s->frozen, false);
    memtable_free(old);
    read_cache_free_discarded(s);
    s->is_next_expiry_known = false;
}

/* Moves the newly committed key version `n` into the memtable. `n` overwrites the key's
 * previous version if possible, so a frequently written key takes no additional
 * memory. */
static void commit_node(struct store *s, const struct node *n)
{
    const bool is_cached = collection_cache_at(&s->collection_cache, n->position) == n;

    if (UNLIKELY(s->replica_size != NULL)) replica_size_on_commit(s, n);
    s->n_committed++;
    collection_cache_invalidate(&s->collection_cache, n->position);
    item_counts_apply_node(&s->count, n);
    if (n->kind == NODE_WIPE) {
        if (s->quarantine != NULL) quarantine_on_commit(s, n);
        commit_wipe(s);
        return;
    }
    uint64_t *entry = hash_index_find(&s->index, n->position, node_key(n));
    struct node *old = entry != NULL ? hash_index_entry_node(entry) : NULL;
    const bool is_in_memtable = old != NULL && store_is_node_in_memtable(s, old);
    const int64_t due_ms = n->kind == NODE_RECORD ? node_earliest_expiry_ms(n) : 0;
    struct node *current = old;
    if (due_ms > 0 || ttl_count_is_active(s)) ttl_count_on_commit(s, old, n);
    if (UNLIKELY(s->quarantine != NULL)) quarantine_on_commit(s, n);
    if (old == NULL || store_is_node_frozen(s, old) || !node_try_overwrite(old, n)) {
        current = read_cache_copy_node(s, n);
        if (old == NULL)
            hash_index_add(&s->index, current);
        else
            hash_index_replace(entry, current);
        if (is_in_memtable) current->needs_last_part |= old->needs_last_part;
        if (is_in_memtable) memtable_replace(s->memtable, old, current);
        if (old != NULL) read_cache_mark_dead(s, old);
    }
    if (!is_in_memtable) memtable_put(s->memtable, current);
    if (is_cached) collection_cache_put(s, current, false);
    s->memtable->has_last_part_nodes |= current->needs_last_part;
    if (due_ms <= 0) return;
    memtable_add_expiry(s->memtable, current);
    expiry_update_next(s, due_ms);
}

static uint64_t effect_position(const struct effect *e)
{
    if (e->kind == EFFECT_FLUSH) return 0;
    if (e->flags & EFFECT_SYSTEM) return system_item_position(e->key).v;
    if (UNLIKELY(e->type >= ITEM_PAGE)) return page_position_of(e->key).v;
    return key_position_of(e->key).v;
}

static void stage_wipe(struct store *s)
{
    overlay_wipe(&s->overlay);
    s->n_staged_wipes++;
    collection_cache_clear(&s->collection_cache);
    s->entry_undo.is_valid = false;
}

static void enqueue_staged_node(struct store *s, struct node *n)
{
    s->n_staged++;
    if (s->last_found.position == n->position) {
        node_links(n)->index_entry = s->last_found.entry;
        node_links(n)->committed = s->last_found.node;
        node_links(n)->committed_number = s->last_found.number;
        node_links(n)->committed_value_len = s->last_found.value_len;
    }
    item_counts_apply_node(&s->count_with_staged, n);
    if (s->last_staged != NULL)
        node_links(s->last_staged)->next_staged = n;
    else
        s->first_staged = n;
    s->last_staged = n;
    if (n->kind == NODE_WIPE) {
        stage_wipe(s);
        return;
    }
    collection_cache_put(s, n, true);
    struct node *replaced = overlay_put(&s->overlay, n);
    if (replaced == NULL) return;
    /* `n` replaces an older uncommitted version of the same key. A commit may skip the older
     * version, so `n` inherits its flag `needs_last_part`. */
    n->needs_last_part |= replaced->needs_last_part;
    n->replaces_staged = true;
    node_links(replaced)->replaced_at = node_changed_at(n);
    node_links(replaced)->next = s->entry_undo.replaced;
    s->entry_undo.replaced = replaced;
}

static void begin_entry_undo(struct store *s)
{
    s->entry_undo = (struct entry_undo){
        .previous_last_staged = s->last_staged,
        .count_with_staged = s->count_with_staged,
        .n_staged = s->n_staged,
        .is_valid = true,
    };
}

static void add_staged_node(struct store *s, struct log_index index, struct node *n)
{
    const uint64_t last = s->last_staged != NULL ? node_changed_at(s->last_staged).v : 0;

    check(last <= index.v);
    if (s->last_staged == NULL || last < index.v) begin_entry_undo(s);
    enqueue_staged_node(s, n);
}

/* Returns the uncommitted version of a B+tree page or collection record that the current log entry
 * has already created, or NULL. That version may be overwritten. A log entry that adds a million
 * elements thus allocates each page only once or twice, although it changes the page many times. */
static struct node *find_overwritable_node(const struct store *s,
                                           const struct node_content *content)
{
    bool is_definitive;

    if (content->type != ITEM_PAGE && !item_is_tree_type(content->type) &&
        !meta_is_crdt_collection(content->meta))
        return NULL;
    if (content->key_delta != 0 || content->block != NULL) return NULL;
    if (s->last_staged == NULL || node_changed_at(s->last_staged).v != content->changed_at_index.v)
        return NULL;
    struct node *n = collection_cache_find(&s->collection_cache, content->position, content->key);
    if (n == NULL)
        n = store_find_staged_node(s, content->position, content->key, &is_definitive);
    else if (!collection_cache_is_staged(&s->collection_cache, content->position))
        return NULL;
    return n != NULL && n->kind == NODE_RECORD &&
                   node_changed_at(n).v == content->changed_at_index.v
               ? n
               : NULL;
}

struct node *store_stage_node(struct store *s, const struct node_content *content)
{
    struct node *old = find_overwritable_node(s, content);
    struct node *n = old != NULL ? node_overwrite_staged(&s->staging, s->n_staged + 1, content, old)
                                 : node_new_staged(&s->staging, s->n_staged + 1, content);

    if (n != old) add_staged_node(s, content->changed_at_index, n);
    return n;
}

static bool is_collection_effect(const struct effect *e)
{
    return e->field.len > 0 || e->kind == EFFECT_FREE_PAGES || e->kind == EFFECT_RENAME ||
           (e->flags & EFFECT_WAS_COLLECTION) != 0;
}

/* Applies the effect `e` to a collection, as uncommitted (staged) changes. Returns false
 * if `e` deletes the whole key; the caller must then also stage the deletion of the key's
 * own record. */
static bool stage_collection_effect(struct store *s, struct log_index index, const struct effect *e,
                                    bool is_final)
{
    if (IS_MUTANT(s->config.mutant, trees_unburied) && (e->flags & EFFECT_EXPIRED) != 0)
        return false;
    if (e->kind == EFFECT_DELETE)
        store_stage_collection_delete(s, index, e->key);
    else if (e->kind == EFFECT_FREE_PAGES)
        store_stage_page_sweep(s, index, e->key);
    else if (e->kind == EFFECT_RENAME)
        store_stage_collection_rename(s, index, e);
    else
        store_stage_element_effect(s, index, e, is_final);
    return e->kind != EFFECT_DELETE;
}

bool effect_reads_data(const struct effect *e)
{
    return is_collection_effect(e) || e->kind == EFFECT_EXPIRY;
}

struct stage_args {
    struct store *s;
    struct log_index index;
    const struct effect *e;
    bool is_final;
};

static void run_stage_effect(const void *arg)
{
    const struct stage_args *a = arg;

    if (is_collection_effect(a->e) && stage_collection_effect(a->s, a->index, a->e, a->is_final))
        return;
    if (UNLIKELY(a->e->flags == (EFFECT_SYSTEM | EFFECT_CREATED)) &&
        a->e->key.at[0] == SYSTEM_DELETED_TREE) {
        a->s->deleted_trees_max++;
        if (a->s->root.gen != 0) a->s->coldness = COLDNESS_MAX; /* See store_stage_page_sweep(). */
    }
    struct node *n = make_node_for_effect(a->s, a->index, a->e, effect_position(a->e));
    if (n != NULL) add_staged_node(a->s, a->index, n);
}

static void stage_effect(struct store *s, struct log_index index, const struct effect *e,
                         bool is_final)
{
    const struct stage_args a = {s, index, e, is_final};

    /* Staging does not add to the pools, so it only continues to trim pools that are too large. */
    if (UNLIKELY(s->unused_bytes > 0 || s->small_chunk_pool.bytes > SMALL_POOL_BYTES_MAX))
        store_trim_chunk_pools(s);
    /* A corrupt page aborts only this effect, unless the caller is already inside
     * store_try_read(). */
    if (s->unwind.innermost == NULL && effect_reads_data(e))
        (void)store_try_read(s, run_stage_effect, &a);
    else
        run_stage_effect(&a);
}

void store_stage(struct store *s, struct log_index index, const struct effect *e)
{
    stage_effect(s, index, e, false);
}

void store_stage_committed(struct store *s, struct log_index index, const struct effect *e)
{
    stage_effect(s, index, e, true);
}

/* Prefetches the hash index entry and the old key version that committing the uncommitted
 * change `n` will access, and returns the next uncommitted change. The prefetch helps
 * because that data has usually left the CPU cache by the time of the commit. */
static const struct node *prefetch_for_commit(const struct store *s, const struct node *n)
{
    if (n == NULL) return NULL;
    if (node_links(n)->index_entry == NULL) hash_index_prefetch_bucket(&s->index, n->position);
    mem_prefetch(node_links(n)->index_entry);
    node_prefetch(node_links(n)->committed);
    if (node_links(n)->committed != NULL)
        node_prefetch_rest(node_links(n)->committed, NODE_PREFETCH_BYTES, node_prefetch_size(n));
    return node_links(n)->next_staged;
}

/* Prefetches one cache line of each place that the commit will access for a batch of changes
 * from `n` on. The CPU translates these addresses concurrently, because the prefetches follow each
 * other closely. */
static void prefetch_commit_batch(const struct store *s, const struct node *n)
{
    for (uint32_t i = 0; i < COMMIT_PREFETCH_BATCH && n != NULL; i++) {
        const struct node_links *links = node_links(n);

        hash_index_prefetch_bucket(&s->index, n->position);
        if (links->committed != NULL) {
            mem_prefetch(links->committed);
            /* A version of another size usually gets new memory. */
            if (links->committed_value_len != n->value_len)
                memtable_prefetch_pointer(s->memtable, links->committed_number);
        }
        n = links->next_staged;
    }
}

static bool has_staged_upto(const struct store *s, struct log_index upto)
{
    return s->first_staged != NULL && node_changed_at(s->first_staged).v <= upto.v;
}

void store_commit(struct store *s, struct log_index upto)
{
    (void)store_commit_limited(s, upto, UINT64_MAX);
}

bool store_commit_limited(struct store *s, struct log_index upto, uint64_t work_max)
{
    const struct node *ahead = s->first_staged;
    uint32_t n_moved = 0;

    if (!page_undo_is_empty(s)) page_undo_commit(s, upto);
    for (uint32_t i = 0; i < COMMIT_PREFETCH_DISTANCE; i++)
        ahead = prefetch_for_commit(s, ahead);
    for (uint64_t i = 0, work = 0; work < work_max && has_staged_upto(s, upto); i++) {
        struct node *n = s->first_staged;

        work += key_position_kind((struct key_position){n->position}) == POSITION_PAGE
                    ? STORE_PAGE_UNITS
                    : 1;
        if (i % COMMIT_PREFETCH_BATCH == COMMIT_PREFETCH_DISTANCE) prefetch_commit_batch(s, ahead);
        ahead = prefetch_for_commit(s, ahead);
        s->first_staged = node_links(n)->next_staged;
        if (s->first_staged == NULL) s->last_staged = NULL;
        s->entry_undo.is_valid = false;
        const uint64_t replaced_at = node_links(n)->replaced_at.v;
        /* Skip this version, because this call also commits a newer version of the same key. */
        if (replaced_at != 0 && replaced_at <= upto.v) {
            s->n_committed++;
            item_counts_apply_node(&s->count, n);
            continue;
        }
        if (n->kind == NODE_WIPE)
            s->n_staged_wipes--;
        else if (replaced_at == 0)
            overlay_remove(&s->overlay, n);
        commit_node(s, n);
        n_moved++;
    }
    read_cache_compact_after_commit(s, n_moved);
    if (s->first_staged == NULL) {
        arena_reset(&s->staging);
        /* All changes are committed, so no uncommitted key or FLUSHALL remains, and the
         * counts with and without uncommitted changes agree (S1, S2 and S5 in
         * store_state.h). */
        check(overlay_count(&s->overlay) == 0);
        check(s->n_staged_wipes == 0);
        check(s->n_committed == s->n_staged);
        check(s->count.keys == s->count_with_staged.keys);
        check(s->count.system_items == s->count_with_staged.system_items);
    } else {
        arena_release_upto(&s->staging, s->n_committed);
    }
    store_trim_chunk_pools(s);
    return !has_staged_upto(s, upto);
}

/* Truncates the list of uncommitted (staged) changes after `last`, or empties the list if
 * `last` is NULL. */
static void truncate_staged_queue(struct store *s, struct node *last)
{
    s->last_staged = last;
    if (last != NULL)
        node_links(last)->next_staged = NULL;
    else
        s->first_staged = NULL;
}

/* Discards the uncommitted changes of the newest log entry, using the undo information in
 * s->entry_undo. Returns the first discarded change. */
static struct node *undo_newest_entry(struct store *s)
{
    const struct entry_undo *d = &s->entry_undo;
    struct node *first = d->previous_last_staged != NULL
                             ? node_links(d->previous_last_staged)->next_staged
                             : s->first_staged;

    for (struct node *next, *n = d->replaced; n != NULL; n = next) {
        next = node_links(n)->next;
        node_links(n)->replaced_at.v = 0;
        (void)overlay_put(&s->overlay, n);
    }
    for (struct node *n = first; n != NULL; n = node_links(n)->next_staged)
        overlay_remove(&s->overlay, n);
    truncate_staged_queue(s, d->previous_last_staged);
    s->count_with_staged = d->count_with_staged;
    s->n_staged = d->n_staged;
    return first;
}

/* Discards the uncommitted changes of the log entries with index >= `from`, by rebuilding
 * the map of uncommitted changes (the overlay) from the earlier changes. Returns the
 * first discarded change. */
static struct node *rebuild_overlay_before(struct store *s, struct log_index from)
{
    struct node *n = s->first_staged;

    truncate_staged_queue(s, NULL);
    /* The discarded changes may have removed the last pages of a deleted collection.
     * Those pages then exist again, so store_find_deleted_tree() must search again. */
    s->deleted_trees_max = DELETED_TREES_UNKNOWN;
    s->n_staged_wipes = 0;
    s->n_staged = s->n_committed;
    s->count_with_staged = s->count;
    overlay_clear(&s->overlay);
    while (n != NULL && node_changed_at(n).v < from.v) {
        struct node *later = node_links(n)->next_staged;
        node_links(n)->next_staged = NULL;
        node_links(n)->replaced_at.v = 0;
        enqueue_staged_node(s, n);
        n = later;
    }
    return n;
}

void store_discard_staged_from(struct store *s, struct log_index from)
{
    enum { UNDONE_CHANGES_MAX = 4096 };

    if (!IS_MUTANT(s->config.mutant, trees_born)) s->next_tree_id = (struct tree_id){0};
    if (s->last_staged == NULL || node_changed_at(s->last_staged).v < from.v) return;

    page_undo_rollback(s, from);
    /* Rebuilding the overlay is faster if the entry has far more changes than the earlier entries. */
    const bool can_undo = s->entry_undo.is_valid && node_changed_at(s->last_staged).v == from.v &&
                          s->n_staged - s->entry_undo.n_staged <=
                              UNDONE_CHANGES_MAX + s->entry_undo.n_staged - s->n_committed;
    const struct node *first = can_undo ? undo_newest_entry(s) : rebuild_overlay_before(s, from);
    collection_cache_clear(&s->collection_cache);
    arena_rollback(&s->staging, node_links(first), s->n_staged);
    if (!can_undo || s->entry_undo.has_parked_expiries) {
        expiry_restore_parked(s);
        expiry_reset_cursor(s);
    }
    s->entry_undo.is_valid = false;
    store_trim_chunk_pools(s);
}

void store_discard_staged(struct store *s)
{
    store_discard_staged_from(s, (struct log_index){0});
}

void store_apply(struct store *s, struct log_index index, const struct effect *e)
{
    check(s->first_staged == NULL);

    if (UNLIKELY(effect_reads_data(e))) {
        store_stage_committed(s, index, e);
        store_commit(s, index);
        return;
    }
    struct node *n = make_node_for_effect(s, index, e, effect_position(e));
    if (n != NULL) {
        s->n_staged++;
        commit_node(s, n);
        read_cache_compact_after_commit(s, 1);
        arena_reset(&s->staging);
        s->count_with_staged = s->count;
    }
    store_trim_chunk_pools(s);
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
    s->node_memory.has_all_keys = root->gen == 0;
    s->deleted_trees_max = DELETED_TREES_UNKNOWN;
    root_record_copy(&s->root, s->config.mem, root);
    s->count = (struct item_counts){root->keys, root->system_items};
    s->count_with_staged = s->count;
    expiry_reset_cursor(s);
    ttl_count_begin(s);
}
