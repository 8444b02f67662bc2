/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the keys and locks that would stop a logical resharding. See suitability.h. */
#include "shard/reshard/logical/suitability.h"

#include "base/minmax.h"
#include "data/collection/chunks.h"
#include "data/multi/siblings.h"
#include "data/stream/stream_tree.h"
#include "meta/reshard.h"
#include "shard/multi/site_json.h"
#include "store/corruption.h"
#include "store/scan.h"

enum {
    STEP_UNITS = 4096,                     /* A unit of work is one item or element. */
    CANDIDATE_UNITS = 4,                   /* The work of looking up a key again. */
    STORED_CHUNK_BYTES = CHUNK_BYTES + 20, /* With its key and its part of a page's header. */
    LOCK_UNITS = 8,                        /* The work of one seek. */
};

struct search_step {
    struct shard *shard;
    struct suitability_search *search;
    struct store_scan scan;
    struct buf candidates; /* The keys that need a lookup, as blobs. A scan cannot do lookups. */
    struct tree_id tree;   /* The collection that is being read. */
};

static uint32_t bit_of(uint32_t kind)
{
    return UINT32_C(1) << kind;
}

uint32_t suitability_possible_obstacles(const struct policy *from, const struct policy *to,
                                        bool resolves_siblings)
{
    const bool has_siblings = from->mode == MODE_MULTI && (from->conflict == CONFLICT_SIBLINGS ||
                                                           from->conflict == CONFLICT_MERGE);
    uint32_t bits = 0;

    if (!reshard_is_logical(from, to)) return 0;
    if (to->mode == MODE_PAXOS && from->mode != MODE_PAXOS)
        bits |= bit_of(OBSTACLE_STREAM) | bit_of(OBSTACLE_LARGE_COLLECTION);
    if (policy_has_capability(from, CAPABILITY_LEADER))
        bits |= bit_of(OBSTACLE_LOCK) |
                (to->mode == MODE_MULTI ? bit_of(OBSTACLE_LARGE_ELEMENT) : 0);
    if (has_siblings && !resolves_siblings && !reshard_keeps_siblings(from, to))
        bits |= bit_of(OBSTACLE_SIBLINGS);
    return bits;
}

uint32_t suitability_size_request(const struct policy *to)
{
    return bit_of(to->mode == MODE_MULTI ? SUITABILITY_MULTI_SIZE : SUITABILITY_SIZE);
}

static bool wants(const struct search_step *x, uint32_t kind)
{
    return (x->search->wanted & bit_of(kind)) != 0;
}

/* Returns a mode in which the keys have the wanted obstacles and size. */
static enum policy_mode destination_mode(const struct search_step *x)
{
    if (wants(x, OBSTACLE_LARGE_COLLECTION)) return MODE_PAXOS;
    return wants(x, OBSTACLE_LARGE_ELEMENT) || wants(x, SUITABILITY_MULTI_SIZE) ? MODE_MULTI
                                                                                : MODE_RAFT;
}

static void report(const struct search_step *x, enum obstacle obstacle, struct bytes key)
{
    if (wants(x, obstacle)) x->search->found(x->search->ctx, obstacle, key);
}

/* ---- trees ---- */

static struct bytes find_page(void *ctx, uint64_t number)
{
    const struct search_step *x = ctx;

    return store_get_page(x->shard->store, x->tree, number);
}

/* Only MODE raft and primary store a string in chunks, which omit its long runs of zeros. */
static uint64_t measure_chunks(struct search_step *x, struct bytes record)
{
    const struct tree_pages pages = {.find = find_page, .ctx = x};
    struct collection c;

    collection_open(&c, record, &pages, mem_temporary(x->shard->config.mem));
    x->tree = c.id;
    const uint64_t bytes = destination_mode(x) == MODE_RAFT ? c.tree.count * STORED_CHUNK_BYTES
                                                            : chunks_string_len(&c.tree);
    collection_close(&c);
    return bytes;
}

static void count_string(struct search_step *x, struct bytes key, const struct item *item)
{
    const struct key_shape shape = {.type = ITEM_STRING,
                                    .name_bytes = key.len,
                                    .string_bytes = item->type == ITEM_CHUNKED_STRING
                                                        ? measure_chunks(x, item->value)
                                                        : item->value.len};

    x->search->estimated_bytes += admission_key_bytes(&shape, destination_mode(x));
}

/* Adds the elements from `rank` up to `end` to `size`. */
static void measure_elements(const struct collection *c, uint64_t rank, uint64_t end,
                             struct mem *mem, struct size_estimate *size)
{
    struct buf scratch = buf_new(mem);
    struct tree_iter walk;
    struct tree_element e;

    if (rank >= end) return;
    for (tree_seek_rank(&walk, &c->tree, rank); rank < end && tree_next(&walk, &e); rank++) {
        const bool is_small = e.value.len < TREE_EXTERNAL_BYTES_MIN;

        size_estimate_add(size, e.key,
                          is_small ? stream_element_effect_value(c, e.key.at[0], e.value, &scratch)
                                   : (struct bytes){NULL, e.value.len});
    }
    tree_iter_close(&walk);
    buf_free(&scratch);
}

/* Examines elements from `rank` on. If some remain, the search continues with this key. The limits
 * of MODE paxos apply to a whole collection, and are low enough for a single step. */
static void examine_elements(struct search_step *x, const struct collection *c,
                             struct key_shape shape, struct bytes key, uint64_t rank)
{
    const enum policy_mode mode = destination_mode(x);
    const uint64_t count = collection_count(c, shape.type);
    const uint64_t n = shape.type == ITEM_ZSET ? count : c->tree.count;
    const uint64_t counted_bytes = rank > 0 ? admission_key_bytes(&shape, mode) : 0;
    const uint64_t end = mode == MODE_PAXOS ? n : min_u64(n, rank + STEP_UNITS);

    if (shape.type == ITEM_STREAM && rank == 0)
        size_estimate_add(&shape.elements, STREAM_HEAD_FIELD, c->head);
    if (mode == MODE_PAXOS && (count > PAXOS_ELEMENTS_MAX || shape.type == ITEM_STREAM))
        shape.elements.n_elements = count;
    else
        measure_elements(c, rank, end, mem_temporary(x->shard->config.mem), &shape.elements);
    x->search->estimated_bytes += admission_key_bytes(&shape, mode) - counted_bytes;
    const enum obstacle obstacle = admission_key_obstacle(&shape, mode);
    if (obstacle != OBSTACLE_NONE) {
        report(x, obstacle, key);
    } else if (end < n) {
        x->search->position = key_position_of(key).v;
        x->search->rank = end;
    }
}

/* Returns whether the tree element `e` is a scalar of the document for which VGET would return
 * different values. */
static bool is_unresolved_scalar(struct shard *s, struct crdt_collection *b,
                                 const struct tree_element *e)
{
    if (!site_json_can_have_siblings(s, e)) return false;
    const struct reg *r = &site_json_load_cell(s->site, b, e->key)->reg;
    if (s->site->has_whole_documents && r->n > 1) {
        struct buf texts = buf_new(b->mem);
        const bool differ = crdt_json_put_siblings(&texts, b, r, false,
                                                   causal_writers(s->site->causal)) > 1;

        buf_free(&texts);
        return differ;
    }
    return crdt_json_has_different_values(r) && crdt_json_is_reachable(b, e->key);
}

/* Examines a document's elements from `rank` on. If some remain, the search continues with it. */
static bool document_has_siblings(struct search_step *x, struct bytes key, uint64_t rank)
{
    const uint64_t end = rank + STEP_UNITS;
    struct store_crdt_collection sb;
    struct tree_iter walk;
    struct tree_element e;
    bool found = false;

    site_collection_open(x->shard, &sb, key, x->shard->next_entry.index);
    const struct tree *t = crdt_json_tree(&sb.crdt);
    if (rank < t->count) {
        for (tree_seek_rank(&walk, t, rank); !found && rank < end && tree_next(&walk, &e); rank++)
            found = is_unresolved_scalar(x->shard, &sb.crdt, &e);
        tree_iter_close(&walk);
    }
    if (!found && rank < t->count) {
        x->search->position = key_position_of(key).v;
        x->search->rank = rank;
    }
    crdt_collection_close(&sb.crdt);
    return found;
}

static void examine_collection(struct search_step *x, struct bytes key, const struct item *item,
                               uint64_t rank)
{
    const struct tree_pages pages = {.find = find_page, .ctx = x};
    struct collection c;

    collection_open(&c, item->value, &pages, mem_temporary(x->shard->config.mem));
    x->tree = c.id;
    if (destination_mode(x) != MODE_RAFT || wants(x, SUITABILITY_SIZE))
        examine_elements(x, &c, (struct key_shape){.type = item->type, .name_bytes = key.len}, key,
                         rank);
    collection_close(&c);
    if (item->type == ITEM_JSON && wants(x, OBSTACLE_SIBLINGS) &&
        document_has_siblings(x, key, rank))
        report(x, OBSTACLE_SIBLINGS, key);
}

/* ---- keys ---- */

/* Returns whether the string that site_find_key() has found has different values. */
static bool has_unresolved_siblings(const struct shard *s)
{
    const struct site *site = s->site;
    struct sibling_list l = sibling_list_new(mem_temporary(s->config.mem));
    struct visible_state shown;
    bool differ = false;

    if (cell_visible_state(&site->cell, site->now.ms, &shown))
        sibling_list_load_cell(&l, &site->cell, &shown, site->now.ms);
    for (uint32_t i = 1; i < l.n && !differ; i++)
        differ = !bytes_equal(l.at[0], l.at[i]);
    sibling_list_free(&l);
    return differ;
}

static void examine_key(struct search_step *x, struct bytes key, uint64_t rank)
{
    struct shard *s = x->shard;
    struct item item;

    if (!(s->site != NULL ? site_find_key(s, key, &item) : store_find(s->store, key, &item)) ||
        (item.expires_at_ms != 0 && item.expires_at_ms < x->search->now.ms))
        return;
    if (!item_is_string(item.type)) {
        examine_collection(x, key, &item, rank);
        return;
    }
    count_string(x, key, &item);
    if (s->site != NULL && wants(x, OBSTACLE_SIBLINGS) &&
        (s->site->found.meta.len == 0 || meta_is_crdt_collection(s->site->found.meta)) &&
        has_unresolved_siblings(s))
        report(x, OBSTACLE_SIBLINGS, key);
}

/* Counts a plain string. Notes any other key, and charges the work of examining it. */
static bool note_candidate(void *ctx, struct key_position position, struct bytes key,
                           const struct item *stored)
{
    struct search_step *x = ctx;
    struct item item = *stored;
    struct collection c;

    (void)position;
    const bool is_plain = x->shard->site != NULL ? item.meta.len > 1 : item.type == ITEM_STRING;
    if (!prefix_covers_key(x->search->prefix, key)) return true;
    if (is_plain) {
        count_string(x, key, &item);
        return true;
    }
    buf_put_blob(&x->candidates, key);
    x->scan.steps -= CANDIDATE_UNITS + (int64_t)(item.value.len / SCAN_BYTES_PER_STEP);
    if (item.value.at == NULL) return true;
    if (meta_is_crdt_collection(item.meta)) (void)crdt_collection_to_visible_item(&item, 0);
    if (item_is_string(item.type)) return true;
    collection_open(&c, item.value, NULL, NULL);
    x->scan.steps -= (int64_t)c.tree.count;
    collection_close(&c);
    return true;
}

static void search_keys(struct search_step *x)
{
    struct suitability_search *search = x->search;
    const uint64_t first = search->position, rank = search->rank;
    struct bytes key;

    x->scan = (struct store_scan){
        .from = {first}, .steps = STEP_UNITS, .visit = note_candidate, .ctx = x};
    const bool has_more = (search->wanted & ~bit_of(OBSTACLE_LOCK)) != 0 &&
                          store_scan(x->shard->store, &x->scan);
    search->position = has_more ? x->scan.from.v : system_kind_start(SYSTEM_LOCK).v;
    search->rank = 0;
    for (struct cursor in = cursor_of(buf_bytes(&x->candidates)); get_blob(&in, &key);)
        examine_key(x, key, key_position_of(key).v == first ? rank : 0);
}

/* ---- locks ---- */

/* Here, `rank` counts the examined locks at `position`. */
static void search_locks(struct search_step *x)
{
    struct suitability_search *search = x->search;
    struct key_walk w = {.at = {search->position},
                         .skip = (uint32_t)search->rank,
                         .end = system_kind_start(SYSTEM_LOCK + 1),
                         .steps = WALK_STEPS};
    struct bytes key;
    struct item item;

    for (uint32_t units = 0; units < STEP_UNITS; units += LOCK_UNITS) {
        const bool found = wants(x, OBSTACLE_LOCK) && store_walk(x->shard->store, &w, &key, &item);
        search->rank = w.skip;
        search->position = found || w.is_paused ? w.at.v : SUITABILITY_COMPLETE;
        if (!found) return;
        const struct bytes name = {key.at + 1, key.len - 1};
        if (prefix_covers_key(x->search->prefix, name)) report(x, OBSTACLE_LOCK, name);
    }
}

static void run_step(const void *arg)
{
    struct search_step *x = (struct search_step *)(uintptr_t)arg;

    if (key_position_kind((struct key_position){x->search->position}) == POSITION_KEY)
        search_keys(x);
    if (key_position_is_system((struct key_position){x->search->position}))
        search_locks(x);
    else if (key_position_kind((struct key_position){x->search->position}) != POSITION_KEY)
        x->search->position = SUITABILITY_COMPLETE;
}

bool suitability_search_step(struct shard *s, struct suitability_search *search)
{
    struct search_step x = {.shard = s, .search = search, .candidates = buf_new(s->config.mem)};
    const uint64_t failures = store_read_failure_count(s->store);

    if (s->site != NULL) s->site->now = search->now;
    (void)store_try_read(s->store, run_step, &x);
    if (s->site != NULL) s->site->has_found = false;
    buf_free(&x.candidates);
    return !store_clear_failures_since(s->store, failures);
}
