/* SPDX-License-Identifier: Apache-2.0 */
/* Records (stages) the uncommitted changes of a store, and commits or discards those changes. See
 * store.h. */
#include "base/check.h"
#include "base/mutation.h"
#include "base/temporary.h"
#include "data/multi/crdt_collection.h"
#include "store/page_undo.h"
#include "store/quarantine.h"
#include "store/replica_size.h"

enum { COMMIT_PREFETCH_DISTANCE = 8, COMMIT_PREFETCH_BATCH = 16 };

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
