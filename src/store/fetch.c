/* SPDX-License-Identifier: Apache-2.0 */
/* Starts fetches for the records that requests and effects will read. See fetch.h. */
#include "store/fetch.h"

#include "base/coroutine.h"
#include "base/hash.h"
#include "data/collection/collection.h"
#include "data/type.h"
#include "store/crdt_collections.h"
#include "store/quarantine.h"

enum {
    RUNNING_FETCHES_MAX = 1 << 16,
    ENDED_FETCHES = 1021,
    /* The page cache is assumed to hold fetched records for this long. */
    PAGE_CACHE_SECONDS = 10,
};

struct ended_fetch {
    uint64_t tag;
    struct instant at;
};

void store_shared_free(struct store_shared *shared)
{
    if (shared->ended != NULL)
        mem_free(shared->fetching.mem, shared->ended, ENDED_FETCHES * sizeof *shared->ended);
    hmap_free(&shared->fetching);
    buf_free(&shared->new_fetches);
}

struct group_id store_finish_fetch(struct store_shared *shared, uint64_t tag)
{
    if (shared->ended == NULL)
        shared->ended = mem_alloc_zeroed(shared->fetching.mem,
                                         ENDED_FETCHES * sizeof *shared->ended);
    shared->ended[tag % ENDED_FETCHES] = (struct ended_fetch){tag, shared->now};
    return (struct group_id){(uint32_t)((uintptr_t)hmap_remove(&shared->fetching, tag) - 1)};
}

static bool has_just_ended(const struct store_shared *shared, uint64_t tag)
{
    const struct ended_fetch *e = shared->ended != NULL ? &shared->ended[tag % ENDED_FETCHES]
                                                        : NULL;

    return e != NULL && e->tag == tag &&
           shared->now.ns < e->at.ns + PAGE_CACHE_SECONDS * NS_PER_SEC;
}

static uint64_t fetch_tag(struct bytes key, enum kv_fetch_kind kind)
{
    return (hash64(key) & ~(uint64_t)KV_FETCH_KIND_MASK) | kind;
}

/* Implements kv_fetcher.start. If too many fetches are running, the read is deferred without one. */
static bool start_fetch(struct kv_fetcher *f, struct bytes key, enum kv_fetch_kind kind)
{
    struct store_shared *shared = f->shared;
    const uint64_t tag = fetch_tag(key, kind);

    if (shared == NULL || has_just_ended(shared, tag)) return false;
    f->tag = tag;
    if (store_fetch_is_running(shared, tag) || shared->fetching.count >= RUNNING_FETCHES_MAX)
        return true;
    (void)hmap_put(&shared->fetching, tag, (void *)((uintptr_t)f->group + 1));
    buf_put_u64(&shared->new_fetches, tag);
    buf_put_blob(&shared->new_fetches, key);
    shared->n_fetches++;
    return true;
}

void store_init_deferral(struct store *s)
{
    s->fetcher = (struct kv_fetcher){start_fetch, s->config.shared, s->config.group.v, 0};
    s->deferral.fetcher = s->config.shared != NULL ? &s->fetcher : NULL;
    s->config.kv.ops->set_deferral(s->reader, &s->deferral);
}

struct kv_fetcher store_fetcher(const struct store *s)
{
    return s->fetcher;
}

uint64_t store_awaited_fetch(const struct store *s)
{
    return store_fetch_is_running(s->config.shared, s->fetcher.tag) ? s->fetcher.tag : 0;
}

uint64_t store_fetch_record(struct store *s, const struct data_key *item)
{
    struct engine_key at;

    if (s->config.shared == NULL || s->root.gen == 0) return 0;
    engine_key_for_item(&at, s->root.gen, item->position, item->suffix);
    const struct bytes key = engine_key_bytes(&at);
    const bool is_cached = !store_fetch_is_running(s->config.shared,
                                                   fetch_tag(key, KV_FETCH_RECORD)) &&
                           s->config.kv.ops->is_cached(s->reader, key);
    return !is_cached && start_fetch(&s->fetcher, key, KV_FETCH_RECORD) ? store_awaited_fetch(s)
                                                                        : 0;
}

bool store_has_keys_on_disk(const struct store *s)
{
    return !s->node_memory.has_all_keys;
}

static uint64_t fetch_at_position(struct store *s, uint64_t position, struct bytes key)
{
    uint8_t suffix[KEY_SUFFIX_MAX];
    bool is_in_memory;

    (void)store_find_newest_node(s, position, key, &is_in_memory);
    if (is_in_memory) return 0;
    return store_fetch_record(s, &(struct data_key){position, engine_key_suffix(key, suffix)});
}

uint64_t store_fetch_key(struct store *s, struct bytes key)
{
    return fetch_at_position(s, key_position_of(key).v, key);
}

uint64_t store_fetch_system_item(struct store *s, struct bytes key)
{
    return fetch_at_position(s, system_item_position(key).v, key);
}

/* ---- effects ---- */

struct element_search {
    struct store *s;
    const struct effect *e;
    struct tree_id id;
};

static struct bytes find_page(void *ctx, uint64_t number)
{
    const struct element_search *search = ctx;

    return store_get_page(search->s, search->id, number);
}

static void search_plain_element(struct element_search search, const struct item *item)
{
    const struct tree_pages pages = {.find = find_page, .ctx = &search};
    const struct feed_edits *edits = data_type_of(search.e->type)->feed.edits;
    struct collection c;

    collection_open(&c, item->value, &pages, mem_temporary(search.s->config.mem));
    search.id = c.id;
    collection_read_element_pages(&c, edits != NULL ? edits->tree_key(search.e) : search.e->field,
                                  search.e->value);
    collection_close(&c);
}

/* A removal does not name its type, so this searches every type that the key has. */
static void search_crdt_element(struct element_search search, const struct item *item)
{
    struct store_crdt_collection sb;

    store_crdt_collection_open_item(&sb, search.s, item);
    for (enum item_type type = ITEM_HASH; type != ITEM_NONE; type = crdt_next_type(type)) {
        if (!crdt_collection_is_type_open(&sb.crdt, type)) continue;
        (void)crdt_collection_cell_rank(&sb.crdt, (struct cell_name){type, search.e->field});
        collection_read_element_pages(&crdt_collection_tree(&sb.crdt, type)->c, search.e->field,
                                      search.e->value);
    }
    crdt_collection_close(&sb.crdt);
}

static void search_element(const void *arg)
{
    const struct element_search *search = arg;
    struct item item;

    if (!store_find(search->s, search->e->key, &item)) return;
    if (meta_is_crdt_collection(item.meta))
        search_crdt_element(*search, &item);
    else if (item_is_tree_type(item.type))
        search_plain_element(*search, &item);
}

void store_read_element_pages(struct store *s, const struct effect *e)
{
    if (s->deferral.is_allowed && store_has_keys_on_disk(s))
        search_element(&(struct element_search){s, e, {0}});
}

uint64_t store_fetch_effect(struct store *s, const struct effect *e, bool merges)
{
    if (e->kind == EFFECT_FREE_PAGES)
        return store_defers_page_sweep(s, e->key) ? store_awaited_fetch(s) : 0;
    if ((e->flags & EFFECT_SYSTEM) != 0) return merges ? store_fetch_system_item(s, e->key) : 0;
    if (e->type >= ITEM_PAGE || e->kind == EFFECT_FLUSH) return 0;
    if (!merges && !effect_reads_data(e) && !ttl_count_is_active(s)) return 0;
    const uint64_t tag = store_fetch_key(s, e->key), failures = s->n_read_failures;
    if (tag != 0 || e->field.len == 0) return tag;

    const struct kv_deferral outer = store_begin_deferral(s, true);
    (void)store_try_read(s, search_element, &(struct element_search){s, e, {0}});
    s->n_read_failures = failures;
    return store_end_deferral(s, outer) ? store_awaited_fetch(s) : 0;
}

/* Returns whether store_fetch_effect() finds the pages of an effect on an element, except for the
 * neighbours that a removal may merge, and the index of a hash's field TTLs. */
static bool has_obvious_pages(const struct effect *e)
{
    const uint8_t part = e->field.at[0];

    return e->kind != EFFECT_REMOVE_RANGE && (part == PART_FIELDS || part == PART_LIST ||
                                              part == PART_ENTRIES || part == PART_CHUNKS);
}

static bool needs_rehearsal(struct store *s, struct cursor in)
{
    const bool is_cold = store_recently_read_engine(s);
    struct effect e;

    while (effect_decode(&in, &e) == EFFECT_OK)
        if (e.field.len > 0 && (is_cold || !has_obvious_pages(&e))) return true;
    return false;
}

struct rehearsal {
    struct store *s;
    struct log_index index;
    struct cursor in;
};

/* Stages the effects on elements. Stops at an effect that replaces a collection, because such an
 * effect takes a failed read for corruption. */
static void stage_element_effects(const void *arg)
{
    struct rehearsal r = *(const struct rehearsal *)arg;
    const uint64_t failures = r.s->n_read_failures;
    struct effect e;

    while (r.s->n_read_failures == failures && effect_decode(&r.in, &e) == EFFECT_OK) {
        if (e.kind == EFFECT_RENAME || e.kind == EFFECT_FLUSH ||
            (e.flags & EFFECT_WAS_COLLECTION) != 0)
            return;
        if (e.field.len > 0) store_stage(r.s, r.index, &e);
    }
}

static void end_rehearsal(void *s)
{
    store_unwind(s);
}

uint64_t store_rehearse_entry(struct store *s, struct log_index index, struct cursor in,
                              int64_t work_max)
{
    if (!store_has_keys_on_disk(s) || s->quarantine != NULL || !needs_rehearsal(s, in)) return 0;
    const uint64_t failures = s->n_read_failures;
    const struct kv_deferral outer = store_begin_deferral(s, true);

    coroutine_limit_caller(s->config.mem, work_max, end_rehearsal, s);
    (void)store_try_read(s, stage_element_effects, &(struct rehearsal){s, index, in});
    coroutine_unlimit_caller(s->config.mem);
    store_discard_staged_from(s, index);
    s->n_read_failures = failures;
    return store_end_deferral(s, outer) ? store_awaited_fetch(s) : 0;
}

void store_fetch_tree(struct store *s, struct tree_id id)
{
    struct engine_key first;

    if (s->root.gen == 0 || !store_has_keys_on_disk(s)) return;
    engine_key_for_item(&first, s->root.gen, store_page_position(s, id, 0), BYTES_OF(""));
    (void)start_fetch(&s->fetcher, engine_key_bytes(&first), KV_FETCH_SCAN);
}

bool store_recently_read_engine(struct store *s)
{
    if (s->coldness == 0) return false;
    s->coldness--;
    return true;
}

/* ---- deferred reads ---- */

struct kv_deferral store_begin_deferral(struct store *s, bool is_allowed)
{
    const struct kv_deferral outer = {s->deferral.is_allowed, s->deferral.has_deferred, NULL};

    s->deferral.is_allowed = is_allowed;
    s->deferral.has_deferred = false;
    return outer;
}

bool store_has_deferred_read(const struct store *s)
{
    return s->deferral.has_deferred;
}

bool store_end_deferral(struct store *s, struct kv_deferral outer)
{
    const bool has_deferred = s->deferral.has_deferred;

    s->deferral.is_allowed = outer.is_allowed;
    s->deferral.has_deferred = outer.has_deferred;
    return has_deferred;
}
