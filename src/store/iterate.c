/* SPDX-License-Identifier: Apache-2.0 */
/* Iterates over a store's keys. An iteration (walk) merges four layers: the overlay
 * (uncommitted changes), the memtable, the frozen memtable that a checkpoint is writing,
 * and the storage engine. Keys are ordered by hash slot, then by key hash, and then by
 * their bytes. If several layers contain a key, the newest layer wins. */
#include "base/check.h"
#include "store/fetch.h"
#include "store/lost_ranges.h"
#include "store/page_undo.h"
#include "store/quarantine.h"
#include "store/scan.h"

enum { LAYERS_MAX = 4 };

struct layer_iter {
    bool is_valid;
    bool is_gap; /* The storage engine has no further record before `position` (KV_GAP). */
    uint64_t position;
    struct bytes suffix;
    /* The current in-memory key, or NULL when iterating over the storage engine. */
    const struct node *node;
    /* The current record, when iterating over the storage engine. */
    struct bytes record;
    /* The memtable being iterated, or NULL for the uncommitted changes (overlay). */
    const struct memtable *memtable;
    /* The position in `memtable`. */
    struct runs_iter memtable_iter;
    /* If not NULL, this is used instead of `memtable_iter`. */
    struct memtable_prefetch_iter *prefetch_iter;
    struct omap_iter overlay_iter;
    uint8_t suffix_buf[KEY_SUFFIX_MAX];
};

struct merge_iter {
    struct store *s;
    /* For a scan: prefetching iterators for the two memtables. Otherwise NULL. */
    struct memtable_prefetch_iter *prefetch_iters;
    int64_t *steps; /* The caller's work budget. */
    uint32_t n_layers;
    bool has_engine;
    /* For a scan: the result of the engine's next step, if that step has been taken already. */
    struct {
        bool is_read, exists, is_gap;
        struct bytes key, record;
    } ahead;
    /* One iterator for each source of keys, newest first: uncommitted changes, memtable,
     * frozen memtable, storage engine. */
    struct layer_iter layers[LAYERS_MAX];
};

static void set_current_node(struct layer_iter *l, const struct node *n)
{
    l->is_valid = n != NULL;
    if (n == NULL) return;
    l->is_gap = false;
    l->node = n;
    l->position = n->position;
    l->suffix = engine_key_suffix(node_key(n), l->suffix_buf);
}

static void set_current_record(const struct merge_iter *m, struct layer_iter *l)
{
    struct data_key at = {0};

    l->is_valid = m->ahead.exists && engine_key_has_prefix(m->ahead.key, 'D', m->s->root.gen);
    if (!l->is_valid) return;
    l->is_gap = m->ahead.is_gap;
    l->record = data_key_decode(m->ahead.key, &at) ? m->ahead.record : KV_CORRUPT_VALUE;
    l->position = at.position;
    l->suffix = at.suffix;
}

static void read_ahead(struct merge_iter *m)
{
    if (m->ahead.is_read) return;
    m->ahead.exists = m->s->config.kv.ops->next(m->s->reader, &m->ahead.key, &m->ahead.record);
    m->ahead.is_gap = m->ahead.exists && kv_is_at_gap(m->s->config.kv.ops, m->s->reader);
    m->ahead.is_read = true;
}

static void advance_layer(struct merge_iter *m, struct layer_iter *l)
{
    if (l->node == NULL) {
        read_ahead(m);
        m->ahead.is_read = false;
        set_current_record(m, l);
        return;
    }
    if (l->memtable != NULL) {
        set_current_node(l, l->prefetch_iter != NULL
                                ? memtable_prefetch_iter_next(l->prefetch_iter)
                                : memtable_iter_next(l->memtable, &l->memtable_iter));
        return;
    }
    uint64_t position;
    void *chain = node_links(l->node)->next;
    if (chain == NULL && !omap_iter_next(&l->overlay_iter, &position, &chain)) chain = NULL;
    set_current_node(l, chain);
}

static void add_overlay_layer(struct merge_iter *m, uint64_t from)
{
    struct layer_iter *l = &m->layers[m->n_layers];
    uint64_t position;
    void *chain;

    if (m->s->first_staged == NULL) return;
    l->memtable = NULL;
    l->overlay_iter = overlay_iter_from(&m->s->overlay, from);
    if (!omap_iter_next(&l->overlay_iter, &position, &chain)) return;
    set_current_node(l, chain);
    m->n_layers++;
}

static void add_memtable_layer(struct merge_iter *m, const struct memtable *memtable, uint64_t from,
                               struct runs_iter *near)
{
    struct layer_iter *l = &m->layers[m->n_layers++];

    l->memtable = memtable;
    l->prefetch_iter = m->prefetch_iters;
    if (l->prefetch_iter != NULL) {
        *m->prefetch_iters++ = memtable_prefetch_key_iter_from(memtable, from);
        set_current_node(l, memtable_prefetch_iter_next(l->prefetch_iter));
        return;
    }
    *near = memtable_iter_from(memtable, from, near);
    l->memtable_iter = *near;
    set_current_node(l, memtable_iter_next(memtable, &l->memtable_iter));
}

static void add_engine_layer(struct merge_iter *m, uint64_t from)
{
    struct layer_iter *l = &m->layers[m->n_layers];
    const struct kv_ops *ops = m->s->config.kv.ops;
    struct engine_key at;

    if (m->s->root.gen == 0) return;
    engine_key_for_item(&at, m->s->root.gen, from, (struct bytes){NULL, 0});
    m->ahead.exists = kv_seek_with_gaps(ops, m->s->reader, engine_key_bytes(&at), GEN_PREFIX_BYTES,
                                        m->steps, &m->ahead.key, &m->ahead.record);
    m->ahead.is_gap = kv_is_at_gap(ops, m->s->reader);
    l->node = NULL;
    set_current_record(m, l);
    m->n_layers++;
    m->has_engine = true;
}

static void open_merge_iter(struct merge_iter *m, struct store *s, uint64_t from, bool staged)
{
    /* FLUSHALL deletes the user keys in all older layers (memtables and storage engine),
     * so a walk over user keys can omit those layers. System items such as locks survive
     * FLUSHALL, so a walk over them needs every layer. */
    const bool system = key_position_is_system((struct key_position){from});

    m->s = s;
    m->n_layers = 0;
    m->has_engine = m->ahead.is_read = false;
    if (staged) add_overlay_layer(m, from);
    if (s->n_staged_wipes > 0 && !system) return;
    memtable_sort(s->memtable);
    add_memtable_layer(m, s->memtable, from, &s->last_seek[0]);
    if (s->memtable->wiped && !system) return;
    if (s->frozen != NULL) {
        add_memtable_layer(m, s->frozen, from, &s->last_seek[1]);
        if (s->frozen->wiped && !system) return;
    }
    add_engine_layer(m, from);
}

static int compare_layers(const struct layer_iter *a, const struct layer_iter *b)
{
    if (a->position != b->position) return a->position < b->position ? -1 : 1;
    if (a->is_gap != b->is_gap) return a->is_gap ? -1 : 1;
    return bytes_compare(a->suffix, b->suffix);
}

static struct layer_iter *find_lowest_layer(struct merge_iter *m)
{
    struct layer_iter *best = NULL;

    for (uint32_t i = 0; i < m->n_layers; i++) {
        struct layer_iter *l = &m->layers[i];
        if (l->is_valid && (best == NULL || compare_layers(l, best) < 0)) best = l;
    }
    return best;
}

/* Advances each of the merged iterators past the current key of the iterator `best`.
 * `best` advances last, because the others are compared with it. */
static void advance_past_key(struct merge_iter *m, struct layer_iter *best)
{
    for (uint32_t i = 0; i < m->n_layers; i++) {
        struct layer_iter *l = &m->layers[i];
        if (l == best || !l->is_valid || compare_layers(l, best) != 0) continue;
        if (l->node == NULL) *m->steps -= (int64_t)(l->record.len / SCAN_BYTES_PER_STEP);
        advance_layer(m, l);
    }
    advance_layer(m, best);
}

/* Sets *key and *out to the record at the engine's iterator. Returns false if the record
 * is corrupt. A corrupt page is returned without its content, so that it can be swept. */
static bool get_current_record(struct store *s, const struct layer_iter *l, struct bytes *key,
                               struct item *out)
{
    const struct data_key at = {l->position, l->suffix};
    struct item_record r = {.type = ITEM_PAGE};
    const bool is_valid = record_decode(l->record, &r) &&
                          (LIKELY(s->quarantine == NULL) || !quarantine_has_record(s, &at));

    if (!is_valid && (key_position_kind((struct key_position){at.position}) != POSITION_PAGE ||
                      at.suffix.len != PAGE_KEY_BYTES)) {
        quarantine_add_failed_read(s, &at);
        return false;
    }
    *key = (r.flags & RECORD_LONG_KEY) != 0 ? r.key : l->suffix;
    *out = record_to_item(&r);
    return true;
}

/* Sets *key and *out to the iterator's current item. Returns false if the walk must omit
 * that item. */
static bool get_current_item(struct store *s, const struct layer_iter *l, bool includes_tombstones,
                             struct bytes *key, struct item *out)
{
    if (l->node == NULL) {
        if (l->is_gap || !get_current_record(s, l, key, out)) return false;
    } else {
        if (l->node->kind != NODE_RECORD) return false;
        *key = node_key(l->node);
        node_to_item(l->node, out);
    }
    if (UNLIKELY(out->type == ITEM_PAGE) && !page_undo_is_empty(s)) {
        /* Look up the page's newest version, because a page with uncommitted edits may be in none
         * of the merged layers (S13 in store_state.h). */
        bool is_definitive;
        const struct node *n = store_find_newest_node(s, l->position, *key, &is_definitive);
        if (n != NULL && n->kind == NODE_RECORD) node_to_item(n, out);
    }
    if (!includes_tombstones && out->type == ITEM_TOMBSTONE) return false;
    return LIKELY(s->quarantine == NULL) || !quarantine_has_collection(s, *key, out);
}

/* Counts a failed read if the sort positions from `from` to `to` overlap user keys that a corrupt
 * file has destroyed. Only user keys need this check: lost system items halt the store, and lost
 * pages need not be deleted. */
static void check_lost_ranges(const struct merge_iter *m, uint64_t from, uint64_t to)
{
    const uint64_t last_key = (UINT64_C(1) << KEY_POSITION_BITS) - 1;

    if (UNLIKELY(m->s->quarantine != NULL) && m->has_engine && from <= last_key)
        (void)lost_ranges_fail_if_overlap(m->s, from, to < last_key ? to : last_key);
}

/* Returns whether the iterator's item is past the end of a walk. User keys, system items and pages
 * occupy separate ranges of the sort order, and a walk stays in the range where it started. */
static bool is_past_end(const struct key_walk *w, const struct layer_iter *l)
{
    return key_position_kind((struct key_position){l->position}) != key_position_kind(w->at) ||
           (w->end.v != 0 && l->position >= w->end.v);
}

static bool find_next_item(struct store *s, struct key_walk *w, struct bytes *key, struct item *out)
{
    const uint64_t from = w->at.v;
    uint64_t passed = from, first = UINT64_MAX;
    uint32_t skip = w->skip;
    struct merge_iter m;

    w->is_paused = false;
    m.prefetch_iters = NULL;
    m.steps = &w->steps;
    open_merge_iter(&m, s, from, true);
    for (struct layer_iter *l; (l = find_lowest_layer(&m)) != NULL && !is_past_end(w, l);
         advance_past_key(&m, l)) {
        struct bytes name;
        struct item item;
        /* Pause only between positions, and only after some progress. */
        w->is_paused = w->steps <= 0 && l->position != passed;
        passed = l->position;
        if (w->is_paused) {
            w->skip = 0;
        } else if (!get_current_item(s, l, w->includes_tombstones, &name, &item)) {
            w->steps--;
            continue;
        } else {
            if (first == UINT64_MAX) first = l->position;
            if (l->position == first && skip-- > 0) continue;
            w->skip = l->position == from ? w->skip + 1 : 1;
            *key = name;
            *out = item;
        }
        w->at.v = l->position;
        check_lost_ranges(&m, from, l->position);
        return !w->is_paused;
    }
    check_lost_ranges(&m, from, w->end.v - 1);
    return false;
}

bool store_walk(struct store *s, struct key_walk *walk, struct bytes *key, struct item *out)
{
    if (!key_position_is_system(walk->at)) return find_next_item(s, walk, key, out);
    const struct kv_deferral outer = store_begin_deferral(s, false);
    const bool found = find_next_item(s, walk, key, out);
    (void)store_end_deferral(s, outer);
    return found;
}

bool store_walk_deferrable(struct store *s, struct key_walk *walk, struct bytes *key,
                           struct item *out)
{
    return find_next_item(s, walk, key, out) && !store_has_deferred_read(s);
}

bool store_try_walk(struct store *s, struct key_walk *walk, struct bytes *key, struct item *out,
                    bool *is_deferred)
{
    const uint64_t failures = s->n_read_failures;
    const struct kv_deferral outer = store_begin_deferral(s, true);
    const bool found = find_next_item(s, walk, key, out);

    *is_deferred = store_end_deferral(s, outer);
    if (*is_deferred) s->n_read_failures = failures;
    return found && !*is_deferred;
}

bool store_next_key(struct store *s, struct key_position from, uint32_t skip,
                    struct key_position *position, struct bytes *key, struct item *out)
{
    struct key_walk w = {.at = from, .skip = skip, .steps = WALK_UNLIMITED};

    if (!store_walk(s, &w, key, out)) return false;
    *position = w.at;
    return true;
}

bool store_next_key_or_tombstone(struct store *s, struct key_position from, uint32_t skip,
                                 struct key_position *position, struct bytes *key, struct item *out)
{
    struct key_walk w = {
        .at = from, .skip = skip, .steps = WALK_UNLIMITED, .includes_tombstones = true};

    if (!store_walk(s, &w, key, out)) return false;
    *position = w.at;
    return true;
}

/* Visits the iterator's current item unless it is deleted. Returns false if the scan should
 * end. */
static bool scan_item(struct store *s, struct store_scan *scan, const struct layer_iter *l)
{
    struct bytes key;
    struct item item;

    if (!get_current_item(s, l, scan->includes_tombstones, &key, &item)) {
        scan->n_deleted++;
        return --scan->steps > 0;
    }
    scan->steps -= 1 + (int64_t)((l->node == NULL ? l->record.len : key.len) / SCAN_BYTES_PER_STEP);
    return scan->visit(scan->ctx, (struct key_position){l->position}, key, &item) &&
           scan->steps > 0;
}

/* Takes the engine's next step before the items at `position` are visited, because a scan cannot
 * stop between those items. Returns false if the read was deferred. */
static bool try_read_ahead(struct merge_iter *m, uint64_t position)
{
    const struct layer_iter *last = &m->layers[m->has_engine ? m->n_layers - 1 : 0];

    if (!m->has_engine || !last->is_valid || last->position != position) return true;
    const struct kv_deferral outer = store_begin_deferral(m->s, true);
    read_ahead(m);
    return !store_end_deferral(m->s, outer);
}

bool store_scan(struct store *s, struct store_scan *scan)
{
    const enum position_kind kind = key_position_kind(scan->from);
    const uint64_t from = scan->from.v;
    bool continues = true, is_first = true;
    struct memtable_prefetch_iter prefetch_iters[2];
    struct merge_iter m;

    m.prefetch_iters = prefetch_iters;
    m.steps = &scan->steps;
    const struct kv_deferral outer = store_begin_deferral(s, true);
    open_merge_iter(&m, s, scan->from.v, !scan->omits_staged || s->n_staged_wipes > 0);
    if (store_end_deferral(s, outer)) {
        scan->steps = 0;
        return true;
    }
    for (struct layer_iter *l; (l = find_lowest_layer(&m)) != NULL; advance_past_key(&m, l)) {
        if (key_position_kind((struct key_position){l->position}) != kind) break;
        const bool is_next_position = is_first || l->position != scan->from.v;
        is_first = false;
        scan->from.v = l->position;
        if (is_next_position && continues && !try_read_ahead(&m, l->position)) {
            scan->steps = 0;
            continues = false;
        }
        if (is_next_position && !continues) {
            check_lost_ranges(&m, from, l->position);
            return true;
        }
        continues &= scan_item(s, scan, l);
    }
    check_lost_ranges(&m, from, UINT64_MAX);
    return false;
}
