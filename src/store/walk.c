/* SPDX-License-Identifier: Apache-2.0 */
/* Iterates over a store's keys. An iteration (walk) merges four layers: the overlay
 * (uncommitted changes), the memtable, the frozen memtable that a checkpoint is writing,
 * and the storage engine. Keys are ordered by hash slot, then by key hash, and then by
 * their bytes. If several layers contain a key, the newest layer wins. */
#include "base/check.h"
#include "store/lost_ranges.h"
#include "store/memory/page_undo.h"
#include "store/quarantine.h"
#include "store/scan.h"

enum { LAYERS_MAX = 4 };

struct layer {
    bool live;
    uint64_t place;
    struct bytes suffix;
    /* The iterator's current in-memory key version, or NULL if this struct iterates over
     * the storage engine. */
    const struct node *node;
    /* The iterator's current record, if this struct iterates over the storage engine. */
    struct bytes record;
    /* The memtable that this struct iterates over, or NULL if it iterates over the
     * uncommitted changes (overlay). */
    const struct memtable *memtable;
    /* The position in `memtable`, if this struct iterates over a memtable. */
    struct runs_walk order;
    struct memtable_march *march; /* If not NULL, this is used instead of `order`. */
    /* The position in the uncommitted changes (overlay), if this struct iterates over
     * those. */
    struct omap_walk rest;
    uint8_t room[SUFFIX_MAX];
};

struct merge {
    struct store *s;
    /* For a scan: prefetching iterators for the two memtables. Otherwise NULL. */
    struct memtable_march *marches;
    uint32_t layers;
    bool has_engine;
    /* One iterator for each source of keys, newest first: uncommitted changes, memtable,
     * frozen memtable, storage engine. */
    struct layer layer[LAYERS_MAX];
};

static void show_node(struct layer *l, const struct node *n)
{
    l->live = n != NULL;
    if (n == NULL) return;
    l->node = n;
    l->place = n->place;
    l->suffix = suffix_of(node_key(n), l->room);
}

static void show_record(const struct merge *m, struct layer *l, bool any, struct bytes key,
                        struct bytes record)
{
    struct data_key at = {0};

    l->live = any && ekey_is_of(key, 'D', m->s->root.gen);
    if (!l->live) return;
    if (!data_key_decode(key, &at)) record = KV_CORRUPT_VALUE;
    l->place = at.place;
    l->suffix = at.suffix;
    l->record = record;
}

static void advance(const struct merge *m, struct layer *l)
{
    if (l->node == NULL) {
        struct bytes key, record;
        const bool any = m->s->config.kv.ops->next(m->s->reader, &key, &record);
        show_record(m, l, any, key, record);
        return;
    }
    if (l->memtable != NULL) {
        show_node(l, l->march != NULL ? memtable_march_next(l->march)
                                      : memtable_walk_next(l->memtable, &l->order));
        return;
    }
    uint64_t place;
    void *chain = node_links(l->node)->next;
    if (chain == NULL && !omap_walk_next(&l->rest, &place, &chain)) chain = NULL;
    show_node(l, chain);
}

static void add_overlay(struct merge *m, uint64_t from)
{
    struct layer *l = &m->layer[m->layers];
    uint64_t place;
    void *chain;

    if (m->s->first_staged == NULL) return;
    l->memtable = NULL;
    l->rest = overlay_walk(&m->s->overlay, from);
    if (!omap_walk_next(&l->rest, &place, &chain)) return;
    show_node(l, chain);
    m->layers++;
}

static void add_table(struct merge *m, const struct memtable *memtable, uint64_t from,
                      struct runs_walk *near)
{
    struct layer *l = &m->layer[m->layers++];

    l->memtable = memtable;
    l->march = m->marches;
    if (l->march != NULL) {
        *m->marches++ = memtable_march_heads(memtable, from);
        show_node(l, memtable_march_next(l->march));
        return;
    }
    *near = memtable_walk_from(memtable, from, near);
    l->order = *near;
    show_node(l, memtable_walk_next(memtable, &l->order));
}

static void add_engine(struct merge *m, uint64_t from)
{
    struct layer *l = &m->layer[m->layers];
    struct ekey at;
    struct bytes key, record;

    if (m->s->root.gen == 0) return;
    ekey_data(&at, m->s->root.gen, from, (struct bytes){NULL, 0});
    const bool any = m->s->config.kv.ops->seek_in(m->s->reader, ekey_bytes(&at), GEN_PREFIX_BYTES,
                                                  &key, &record);
    l->node = NULL;
    show_record(m, l, any, key, record);
    m->layers++;
    m->has_engine = true;
}

static void merge_from(struct merge *m, struct store *s, uint64_t from, bool staged)
{
    /* FLUSHALL deletes the user keys in all older layers (memtables and storage engine),
     * so a walk over user keys can omit those layers. System items such as locks survive
     * FLUSHALL, so a walk over them needs every layer. */
    const bool system = key_place_is_system((struct key_place){from});

    m->s = s;
    m->layers = 0;
    m->has_engine = false;
    if (staged) add_overlay(m, from);
    if (s->wipes > 0 && !system) return;
    memtable_order(s->memtable);
    add_table(m, s->memtable, from, &s->near[0]);
    if (s->memtable->wiped && !system) return;
    if (s->frozen != NULL) {
        add_table(m, s->frozen, from, &s->near[1]);
        if (s->frozen->wiped && !system) return;
    }
    add_engine(m, from);
}

static int order(const struct layer *a, const struct layer *b)
{
    if (a->place != b->place) return a->place < b->place ? -1 : 1;
    return bytes_compare(a->suffix, b->suffix);
}

static struct layer *least(struct merge *m)
{
    struct layer *best = NULL;

    for (uint32_t i = 0; i < m->layers; i++) {
        struct layer *l = &m->layer[i];
        if (l->live && (best == NULL || order(l, best) < 0)) best = l;
    }
    return best;
}

/* Advances each of the merged iterators past the current key of the iterator `best`.
 * `best` advances last, because the others are compared with it. */
static void pass(struct merge *m, struct layer *best)
{
    for (uint32_t i = 0; i < m->layers; i++) {
        struct layer *l = &m->layer[i];
        if (l != best && l->live && order(l, best) == 0) advance(m, l);
    }
    advance(m, best);
}

/* Sets *key and *out to the record at the engine's iterator. Returns false if the record
 * is corrupt. A corrupt page is returned without its content, so that it can be swept. */
static bool give_record(struct store *s, const struct layer *l, struct bytes *key, struct item *out)
{
    const struct data_key at = {l->place, l->suffix};
    struct record r = {.type = ITEM_PAGE};
    const bool is_valid = record_decode(l->record, &r) &&
                          (LIKELY(s->quarantine == NULL) || !quarantine_has_record(s, &at));

    if (!is_valid && (key_place_kind((struct key_place){at.place}) != PLACE_PAGE ||
                      at.suffix.len != PAGE_KEY_BYTES)) {
        quarantine_fail(s, &at);
        return false;
    }
    *key = (r.flags & RECORD_LONG_KEY) != 0 ? r.key : l->suffix;
    *out = (struct item){
        .type = r.type,
        .deadline_ms = r.deadline_ms,
        .meta = r.meta,
        .change = r.change,
        .value = {r.value.at, r.length},
    };
    return true;
}

/* Sets *key and *out to the iterator's current item. Returns false if the walk must omit
 * that item. */
static bool give(struct store *s, const struct layer *l, bool marks, struct bytes *key,
                 struct item *out)
{
    if (l->node == NULL) {
        if (!give_record(s, l, key, out)) return false;
    } else {
        if (l->node->what != NODE_RECORD) return false;
        *key = node_key(l->node);
        node_item(l->node, out);
    }
    if (UNLIKELY(out->type == ITEM_PAGE) && !page_undo_is_empty(s)) {
        /* A page with uncommitted edits may be in no layer (S13 in store_state.h). */
        bool hidden;
        const struct node *n = newest_find(s, l->place, *key, &hidden);
        if (n != NULL && n->what == NODE_RECORD) node_item(n, out);
    }
    if (!marks && out->type == ITEM_MARK) return false;
    return LIKELY(s->quarantine == NULL) || !quarantine_has_collection(s, *key, out);
}

/* Counts a failure if a walk over the user keys from `from` to `to` may have missed a key. Lost
 * system items halt the store, and lost pages need not be swept. */
static void check_lost_ranges(const struct merge *m, uint64_t from, uint64_t to)
{
    const uint64_t last_key = (UINT64_C(1) << KEY_PLACE_BITS) - 1;

    if (UNLIKELY(m->s->quarantine != NULL) && m->has_engine && from <= last_key)
        (void)lost_ranges_fail(m->s, from, to < last_key ? to : last_key);
}

static bool walk(struct store *s, struct key_place from, uint32_t skip, bool marks,
                 struct key_place *place, struct bytes *key, struct item *out)
{
    struct merge m;
    bool begun = false;
    uint64_t first = 0;

    m.marches = NULL;
    merge_from(&m, s, from.v, true);
    for (struct layer *l; (l = least(&m)) != NULL; pass(&m, l)) {
        if (key_place_kind((struct key_place){l->place}) != key_place_kind(from))
            /* User keys, internal records (system items) and B+tree pages occupy separate
             * ranges of the sort order. An iteration stays in the range where it
             * started. */
            break;
        struct bytes name;
        struct item item;
        if (!give(s, l, marks, &name, &item)) continue;
        if (!begun) first = l->place;
        begun = true;
        if (l->place == first && skip > 0) {
            skip--;
            continue;
        }
        place->v = l->place;
        *key = name;
        *out = item;
        check_lost_ranges(&m, from.v, l->place);
        return true;
    }
    check_lost_ranges(&m, from.v, UINT64_MAX);
    return false;
}

bool store_walk(struct store *s, struct key_place from, uint32_t skip, struct key_place *place,
                struct bytes *key, struct item *out)
{
    return walk(s, from, skip, false, place, key, out);
}

bool store_walk_all(struct store *s, struct key_place from, uint32_t skip, struct key_place *place,
                    struct bytes *key, struct item *out)
{
    return walk(s, from, skip, true, place, key, out);
}

/* Visits the iterator's current item unless it is deleted. Returns false if the scan should
 * end. */
static bool scan_item(struct store *s, struct store_scan *scan, const struct layer *l)
{
    struct bytes key;
    struct item item;

    if (!give(s, l, false, &key, &item)) {
        scan->deleted++;
        return --scan->steps > 0;
    }
    scan->steps -= 1 + (int64_t)((l->node == NULL ? l->record.len : key.len) / SCAN_BYTES_PER_STEP);
    return scan->visit(scan->ctx, (struct key_place){l->place}, key, &item) && scan->steps > 0;
}

bool store_scan(struct store *s, struct store_scan *scan)
{
    const enum place_kind kind = key_place_kind(scan->from);
    const uint64_t from = scan->from.v;
    bool goes_on = true;
    struct memtable_march marches[2];
    struct merge m;

    m.marches = marches;
    merge_from(&m, s, scan->from.v, !scan->omits_staged || s->wipes > 0);
    for (struct layer *l; (l = least(&m)) != NULL; pass(&m, l)) {
        if (key_place_kind((struct key_place){l->place}) != kind) break;
        const bool is_next_place = l->place != scan->from.v;
        scan->from.v = l->place;
        if (!goes_on && is_next_place) {
            check_lost_ranges(&m, from, l->place);
            return true;
        }
        goes_on &= scan_item(s, scan, l);
    }
    check_lost_ranges(&m, from, UINT64_MAX);
    return false;
}
