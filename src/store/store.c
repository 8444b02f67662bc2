/* SPDX-License-Identifier: Apache-2.0 */
/* The main file of the store (see store.h). It opens a store, looks up keys, records
 * (stages) uncommitted changes, and commits or discards those changes. */
#include "store/store.h"

#include <string.h>

#include "base/check.h"
#include "base/temporary.h"
#include "data/multi/crdt_collection.h"
#include "store/last_place.h"
#include "store/lost_ranges.h"
#include "store/memory/page_probe.h"
#include "store/memory/page_undo.h"
#include "store/quarantine.h"

/* Limits for the pools of free chunks (struct grave). Some freed memory is kept for
 * reuse, because fresh memory costs one page fault per page. */
enum { GRAVE_CHUNKS_A_CALL = 2, GRAVE_PART = 8, GRAVE_SMALL_BYTES = 8 << 20, GRAVE_LEFT_PART = 64 };
enum { COMMIT_AHEAD = 8 };

static void read_root(struct store *s)
{
    const struct kv_ops *ops = s->config.kv.ops;
    struct ekey key;
    struct bytes value;

    ekey_root(&key, s->config.group);
    if (ops->get(s->reader, ekey_bytes(&key), &value) &&
        !root_decode(value, s->config.mem, &s->root))
        store_halt(s);
    quarantine_load(s);
    lost_ranges_load(s);
}

struct store *store_open(const struct store_config *config, bool *found)
{
    struct mem *mem = config->mem;
    struct store *s = mem_zero(mem, sizeof *s);

    s->config = *config;
    s->reader = config->kv.ops->reader_open(config->kv.engine);
    s->grave.mem = mem;
    s->grave_small.mem = mem;
    s->staging = (struct arena){.grave = &s->grave_small, .passing = true};
    s->kept.nodes.grave = &s->grave;
    s->kept.limbo.grave = &s->grave;
    s->kept.spares.mem = mem;
    s->index.mem = mem;
    s->overlay = overlay_new(mem);
    s->memtable = memtable_new(mem, &s->grave_small);
    s->long_key = buf_new(mem);
    s->due_key = buf_new(mem);
    s->due_at = buf_new(mem);
    s->taken.records = buf_new(mem);
    read_root(s);
    s->count = (struct counts){s->root.keys, s->root.system};
    s->count_newest = s->count;
    s->kept.whole = s->root.gen == 0;
    s->dead_max = DEAD_UNKNOWN;
    due_reset(s);
    ttl_count_begin(s);
    *found = s->root.gen != 0;
    return s;
}

/* ---- the cache of recently used collection records and B+tree pages ---- */

struct hand *hand_open(struct store *s)
{
    struct at_hand *h = &s->at_hand;

    if (UNLIKELY(h->hand == NULL)) {
        h->hand = mem_zero(s->config.mem, sizeof *h->hand);
        h->hand->encoded = buf_new(s->config.mem);
    }
    return h->hand;
}

void hand_close(struct store *s)
{
    struct at_hand *h = &s->at_hand;

    hand_forget(h);
    if (h->hand == NULL) return;
    page_probes_free(s);
    buf_free(&h->hand->encoded);
    mem_free(s->config.mem, h->hand, sizeof *h->hand);
    h->hand = NULL;
}

static void hand_put(struct store *s, struct node *n, bool staged)
{
    const uint32_t at = hand_of(n->place);
    const uint64_t bit = UINT64_C(1) << at % 64;

    s->at_hand.known[at / 64] &= ~bit;
    if (!node_is_of_tree(n)) return;
    struct hand *hand = hand_open(s);
    s->at_hand.known[at / 64] |= bit;
    hand->staged[at] = staged;
    hand->node[at] = n;
}

/* ---- closing, sizes and maintenance ---- */

/* Records that the store holds `bytes` of free chunks that it does not need. These bytes
 * count as reclaimable (mem->spare), so they never cause a request to be refused for lack
 * of memory. */
static void count_unused(struct store *s, uint64_t bytes)
{
    s->config.mem->spare += bytes - s->unused;
    if (s->config.kept != NULL) s->config.kept->unused += bytes - s->unused;
    s->unused = bytes;
}

/* Frees up to `most` hash buckets of s->old_index, and returns the bytes that remain. */
static uint64_t free_old_index(struct store *s, uint64_t most)
{
    if (s->old_index == NULL) return 0;
    const uint64_t left_bytes = index_free_some(s->old_index, most);
    if (left_bytes > 0) return left_bytes;
    mem_free(s->config.mem, s->old_index, sizeof *s->old_index);
    s->old_index = NULL;
    return 0;
}

void store_free(struct store *s)
{
    struct mem *mem = s->config.mem;

    fills_free(s);
    ttl_scan_free(s);
    store_scrub_free(s);
    quarantine_free(s);
    hand_close(s);
    page_undo_free(s);
    s->config.kv.ops->reader_close(s->config.kv.engine, s->reader);
    install_free(s);
    frozen_drop(s);
    read_cache_forget(s);
    read_cache_release(s);
    (void)free_old_index(s, UINT64_MAX);
    memtable_free(s->memtable);
    overlay_clear(&s->overlay);
    arena_release_all(&s->staging);
    grave_empty(&s->grave, UINT32_MAX);
    grave_empty(&s->grave_small, UINT32_MAX);
    count_unused(s, 0);
    buf_free(&s->long_key);
    buf_free(&s->due_key);
    buf_free(&s->due_at);
    root_free(&s->root, mem);
    root_free(&s->frozen_root, mem);
    job_free(s);
    mem_free(mem, s, sizeof *s);
}

struct store_base store_base(const struct store *s)
{
    return root_base(&s->root);
}

uint64_t store_count(const struct store *s)
{
    return count_or_zero(s->count_newest.keys);
}

uint64_t store_count_system(const struct store *s)
{
    return count_or_zero(s->count_newest.system);
}

bool store_has_staged(const struct store *s)
{
    return s->first_staged != NULL;
}

uint64_t store_count_staged(const struct store *s)
{
    return s->staged - s->committed;
}

uint64_t store_staged_bytes(const struct store *s)
{
    return s->first_staged != NULL ? s->staging.bytes : 0;
}

uint64_t store_memtable_bytes(const struct store *s)
{
    return memtable_bytes(s->memtable) + (s->frozen != NULL ? memtable_bytes(s->frozen) : 0);
}

void grave_on_iteration(struct store *s)
{
    const uint64_t enough = s->kept.nodes.bytes / GRAVE_PART;
    const uint64_t old_index_bytes = free_old_index(s, OLD_INDEX_SETS_A_CALL);

    if (s->grave.bytes > enough) grave_empty(&s->grave, GRAVE_CHUNKS_A_CALL);
    if (s->grave_small.bytes > GRAVE_SMALL_BYTES ||
        s->grave_small.bytes > mem_left(s->config.mem) / GRAVE_LEFT_PART)
        grave_empty(&s->grave_small, GRAVE_CHUNKS_A_CALL);
    count_unused(s, old_index_bytes + (s->grave.bytes > enough ? s->grave.bytes - enough : 0));
}

void store_free_buffers(struct store *s)
{
    if (s->first_staged == NULL && s->staging.bytes > 0) {
        page_undo_free(s);
        arena_release_all(&s->staging);
        overlay_clear(&s->overlay);
    }
    grave_empty(&s->grave, GRAVE_CHUNKS_A_CALL * GRAVE_PART);
    grave_empty(&s->grave_small, GRAVE_CHUNKS_A_CALL * GRAVE_PART);
    grave_on_iteration(s);
}

void store_release(struct store *s)
{
    s->config.kv.ops->release(s->reader, NULL, 0);
}

void store_renew(struct store *s)
{
    store_release(s);
    grave_on_iteration(s);
    if (s->first_staged == NULL) {
        page_undo_free(s);
        arena_release_all(&s->staging);
        overlay_clear(&s->overlay);
    }
    /* A background job of this store may have committed to the storage engine without
     * being reported as done. The store's read transaction must match the checkpoint that
     * the store knows about (S4 in store_state.h), so keep the old transaction. */
    if (store_busy(s)) return;
    s->config.kv.ops->reader_renew(s->config.kv.engine, s->reader);
}

/* ---- finding ---- */

/* Returns true if the sort position `place` belongs to a user key or a collection page,
 * and false for a system item. A wipe (FLUSHALL) removes exactly the items for which this
 * is true. */
static bool is_key(uint64_t place)
{
    return !key_place_is_system((struct key_place){place});
}

struct node *staged_find(const struct store *s, uint64_t place, struct bytes key, bool *hidden)
{
    struct node *n = overlay_find(&s->overlay, place, key);

    *hidden = n != NULL || (s->wipes > 0 && is_key(place));
    return n;
}

struct node *committed_find(struct store *s, uint64_t place, struct bytes key, bool *hidden)
{
    const uint64_t *entry = index_find(&s->index, place, key);
    const bool none = s->kept.whole || s->memtable->wiped ||
                      (s->frozen != NULL && s->frozen->wiped);

    struct node *n = entry != NULL ? index_node(entry) : NULL;

    s->last_found = (struct last_found){place, entry, n};
    *hidden = n != NULL || (none && is_key(place));
    return n;
}

bool engine_find(struct store *s, uint64_t place, struct bytes key, struct record *out)
{
    uint8_t room[SUFFIX_MAX];
    struct ekey at;
    struct bytes value;

    if (s->root.gen == 0) return false;
    const struct data_key item = {place, suffix_of(key, room)};
    ekey_data(&at, s->root.gen, place, item.suffix);
    if (!s->config.kv.ops->get(s->reader, ekey_bytes(&at), &value)) {
        if (UNLIKELY(s->quarantine != NULL)) (void)lost_ranges_fail(s, place, place);
        return false;
    }
    s->coldness = COLDNESS_MAX;
    if (UNLIKELY(!record_decode(value, out)) ||
        (UNLIKELY(s->quarantine != NULL) && quarantine_has_record(s, &item))) {
        quarantine_fail(s, &item);
        return false;
    }
    return (out->flags & RECORD_LONG_KEY) == 0 || bytes_equal(out->key, key);
}

/* Converts a storage engine record to an item. A value above 1 MB is not part of the
 * record, so the item then has only the value's length. */
static void engine_item(const struct record *r, struct item *out)
{
    *out = (struct item){
        .type = r->type,
        .deadline_ms = r->deadline_ms,
        .meta = r->meta,
        .change = r->change,
        .value = {r->value.at, r->length},
    };
}

void store_read(struct store *s, struct bytes key, uint64_t from, uint64_t len, struct buf *out)
{
    read_at(s, key_place_of(key).v, key, from, len, out);
}

void read_fails(struct store *s, uint64_t place, struct bytes key)
{
    uint8_t room[SUFFIX_MAX];

    quarantine_fail(s, &(struct data_key){place, suffix_of(key, room)});
    store_unwind(s);
}

void read_at(struct store *s, uint64_t place, struct bytes key, uint64_t from, uint64_t len,
             struct buf *out)
{
    uint8_t room[SUFFIX_MAX];
    struct record r;

    if (!engine_find(s, place, key, &r)) read_fails(s, place, key);
    check((r.flags & RECORD_PIECES) != 0);
    check(from <= r.length && len <= r.length - from);
    buf_reserve(out, len);
    while (len > 0) {
        const uint32_t n = (uint32_t)(from / STORE_PIECE_BYTES);
        const uint64_t at = from % STORE_PIECE_BYTES;
        struct ekey piece_at;
        struct bytes piece;

        ekey_piece(&piece_at, s->root.gen, place, suffix_of(key, room), n);
        if (!piece_read(s->config.kv.ops, s->reader, &piece_at, piece_len(r.length, n), &piece))
            read_fails(s, place, key);
        const uint64_t part = len < piece.len - at ? len : piece.len - at;
        buf_put(out, piece.at + at, part);
        from += part;
        len -= part;
    }
}

struct node *newest_find(struct store *s, uint64_t place, struct bytes key, bool *hidden)
{
    struct node *n = hand_find(&s->at_hand, place, key);

    *hidden = true;
    if (n != NULL) return n;
    n = staged_find(s, place, key, hidden);
    const bool staged = *hidden;
    if (!staged) n = committed_find(s, place, key, hidden);
    if (n == NULL) return NULL;
    if (!n->found) n->found = true;
    if (node_is_of_tree(n)) hand_put(s, n, staged);
    return n;
}

bool engine_find_item(struct store *s, uint64_t place, struct bytes key, struct item *out)
{
    struct record r;

    if (!engine_find(s, place, key, &r)) return false;
    read_cache_remember(s, place, key, &r);
    engine_item(&r, out);
    return true;
}

bool find_at(struct store *s, uint64_t place, struct bytes key, struct item *out)
{
    bool hidden;
    struct node *n = newest_find(s, place, key, &hidden);

    if (!hidden) return engine_find_item(s, place, key, out);
    if (n == NULL || n->what != NODE_RECORD) return false;
    node_item(n, out);
    if (item_has_fields(out->type)) s->at_hand.record = place;
    return true;
}

bool store_find(struct store *s, struct bytes key, struct item *out)
{
    const struct node *n = hand_record(&s->at_hand, key);

    s->last_place = n != NULL ? s->at_hand.record : key_place_of(key).v;
    if (n != NULL)
        node_item(n, out);
    else if (!find_at(s, s->last_place, key, out))
        return false;
    return LIKELY(s->quarantine == NULL) || !quarantine_has_collection(s, key, out);
}

struct key_place store_last_place(const struct store *s)
{
    return (struct key_place){s->last_place};
}

bool store_find_system(struct store *s, struct bytes key, struct item *out)
{
    return find_at(s, system_place_of(key).v, key, out);
}

/* ---- staging ---- */

static struct block *read_whole(struct store *s, struct bytes key, struct item *item)
{
    struct buf whole = buf_new(mem_temporary(s->config.mem));

    store_read(s, key, 0, item->value.len, &whole);
    temporary_keep(&whole);
    item->block = block_take(&whole);
    item->value = buf_bytes(&item->block->bytes);
    return item->block;
}

/* Returns how the effect (logged state change) `e` changes the number of keys: 1, 0 or
 * -1. */
static int8_t more_keys(const struct effect *e)
{
    if (e->kind == EFFECT_CLEAR) return (e->flags & EFFECT_ABSENT) != 0 ? 0 : -1;
    if ((e->flags & EFFECT_ENDED) != 0) return -1;
    return (e->flags & EFFECT_CREATED) != 0;
}

/* Creates the node (in-memory version of a key) that results from the logged state change
 * `e`. Returns NULL if `e` changes nothing. */
static struct node *make_node(struct store *s, struct log_index index, const struct effect *e,
                              uint64_t place)
{
    struct node_content of = {
        .what = NODE_RECORD,
        .more = more_keys(e),
        .place = place,
        .key = e->key,
        .meta = e->meta,
        .value = e->value,
        .block = e->block,
        .type = e->type,
        .deadline_ms = e->deadline_ms,
        .change = index,
    };
    struct block *read = NULL;
    struct item item;

    switch (e->kind) {
    case EFFECT_PUT:
    case EFFECT_ADD: check(e->type > ITEM_NONE && e->type < ITEM_TYPE_END); break;
    /* A checkpoint writes the records and pages of collections in its last transaction. */
    case EFFECT_IMPORT: of.late = true; break;
    case EFFECT_DEADLINE:
        if (!find_at(s, place, e->key, &item)) return NULL;
        if (item.value.at == NULL && item.value.len > 0) read = read_whole(s, e->key, &item);
        if (of.meta.len == 0) of.meta = item.meta;
        of.value = item.value;
        of.block = item.block;
        of.type = item.type;
        break;
    case EFFECT_CLEAR:
        of = (struct node_content){.what = NODE_GONE,
                                   .more = more_keys(e),
                                   .late = (e->flags & EFFECT_ELEMENTS) != 0,
                                   .place = place,
                                   .key = e->key,
                                   .change = index};
        break;
    case EFFECT_WIPE: of = (struct node_content){.what = NODE_WIPE, .change = index}; break;
    /* These four kinds of effect change collections, and stage_elements() handles
     * them. */
    case EFFECT_REMOVE:
    case EFFECT_CUT:
    case EFFECT_RENAME:
    case EFFECT_SWEEP:
    case EFFECT_KIND_END: check(e->kind != EFFECT_KIND_END);
    }
    struct node *n = node_stage(&s->staging, s->staged + 1, &of);
    block_unref(read);
    return n;
}

/* Copies the system items (internal records such as locks) out of the memtable `from`.
 * They survive a wipe (FLUSHALL), but the wipe frees the memory that holds them. If
 * `changed` is true, the copies are also added to the new memtable. */
static void take_system(struct store *s, const struct memtable *from, bool changed)
{
    struct runs_walk walk = memtable_walk_from(from, system_kind_place(0).v, NULL);

    for (const struct node *n; (n = memtable_walk_next(from, &walk)) != NULL;) {
        if (!node_is_system(n)) break;
        if (index_find(&s->index, n->place, node_key(n)) != NULL) continue;
        struct node *copy = read_cache_put(s, n);
        index_add(&s->index, copy);
        if (changed) memtable_put(s->memtable, copy);
    }
}

static void memtable_wipe(struct store *s)
{
    struct memtable *old = s->memtable;

    memtable_order(old);
    s->memtable = memtable_new(s->config.mem, &s->grave_small);
    s->memtable->wiped = true;
    ttl_count_clear(s);
    read_cache_forget(s);
    s->kept.whole = true;
    /* System items (internal records such as locks) survive FLUSHALL, so copy them to the
     * new memtable. They have no TTL, so the old memtable's expiry times need not be
     * copied. */
    take_system(s, old, true);
    if (s->frozen != NULL) take_system(s, s->frozen, false);
    memtable_free(old);
    read_cache_release(s);
    s->next_known = false;
}

/* Moves the newly committed key version `n` into the memtable. `n` overwrites the key's
 * previous version if possible, so a frequently written key takes no additional
 * memory. */
static void take_down(struct store *s, const struct node *n)
{
    const bool is_at_hand = hand_at(&s->at_hand, n->place) == n;

    s->committed++;
    hand_forget_place(&s->at_hand, n->place);
    counts_add(&s->count, n);
    if (n->what == NODE_WIPE) {
        if (s->quarantine != NULL) quarantine_commit(s, n);
        memtable_wipe(s);
        return;
    }
    uint64_t *entry = index_find(&s->index, n->place, node_key(n));
    struct node *old = entry != NULL ? index_node(entry) : NULL;
    const bool changed = old != NULL && read_cache_is_changed(s, old);
    const int64_t due_ms = n->what == NODE_RECORD ? node_due_ms(n) : 0;
    struct node *now = old;
    if (due_ms > 0 || ttl_count_is_active(s)) ttl_count_commit(s, old, n);
    if (UNLIKELY(s->quarantine != NULL)) quarantine_commit(s, n);
    if (old == NULL || read_cache_is_being_written(s, old) || !node_renew(old, n)) {
        now = read_cache_put(s, n);
        if (old == NULL)
            index_add(&s->index, now);
        else
            index_replace(entry, now);
        if (changed) now->late |= old->late;
        if (changed) memtable_replace(s->memtable, old, now);
        if (old != NULL) read_cache_die(s, old);
    }
    if (!changed) memtable_put(s->memtable, now);
    if (is_at_hand) hand_put(s, now, false);
    s->memtable->late |= now->late;
    if (due_ms <= 0) return;
    memtable_put_due(s->memtable, now);
    due_add(s, due_ms);
}

static uint64_t place_of(const struct effect *e)
{
    if (e->kind == EFFECT_WIPE) return 0;
    if (e->flags & EFFECT_SYSTEM) return system_place_of(e->key).v;
    if (UNLIKELY(e->type >= ITEM_PAGE)) return page_place_of(e->key).v;
    return key_place_of(e->key).v;
}

static void stage_wipe(struct store *s)
{
    overlay_wipe(&s->overlay);
    s->wipes++;
    hand_forget(&s->at_hand);
    s->draft.whole = false;
}

static void enqueue(struct store *s, struct node *n)
{
    s->staged++;
    if (s->last_found.place == n->place) {
        node_links(n)->entry = s->last_found.entry;
        node_links(n)->before = s->last_found.node;
    }
    counts_add(&s->count_newest, n);
    if (s->last_staged != NULL)
        node_links(s->last_staged)->later = n;
    else
        s->first_staged = n;
    s->last_staged = n;
    if (n->what == NODE_WIPE) {
        stage_wipe(s);
        return;
    }
    hand_put(s, n, true);
    struct node *hidden = overlay_put(&s->overlay, n);
    if (hidden == NULL) return;
    /* `n` replaces `hidden`, an older uncommitted version of the same key. A commit may
     * skip the older version, so `n` inherits its `late` flag, which makes a multi-part
     * checkpoint write the key in its last part. */
    n->late |= hidden->late;
    n->hides = true;
    node_links(hidden)->hidden = node_change(n);
    node_links(hidden)->next = s->draft.hidden;
    s->draft.hidden = hidden;
}

static void draft_begin(struct store *s)
{
    s->draft = (struct draft){
        .before = s->last_staged,
        .count_newest = s->count_newest,
        .staged = s->staged,
        .whole = true,
    };
}

static void stage(struct store *s, struct log_index index, struct node *n)
{
    const uint64_t last = s->last_staged != NULL ? node_change(s->last_staged).v : 0;

    check(last <= index.v);
    if (s->last_staged == NULL || last < index.v) draft_begin(s);
    enqueue(s, n);
}

/* Returns the uncommitted version of a B+tree page or collection record that the same log
 * entry has already created and may overwrite, or NULL. A log entry that adds a million
 * elements changes each page many times; by overwriting, it allocates each page only once
 * or twice. */
static struct node *own_version(const struct store *s, const struct node_content *of)
{
    bool hidden;

    if (of->type != ITEM_PAGE && !item_has_fields(of->type) && !meta_is_crdt_collection(of->meta))
        return NULL;
    if (of->more != 0 || of->block != NULL) return NULL;
    if (s->last_staged == NULL || node_change(s->last_staged).v != of->change.v) return NULL;
    struct node *n = hand_find(&s->at_hand, of->place, of->key);
    if (n == NULL)
        n = staged_find(s, of->place, of->key, &hidden);
    else if (!hand_is_staged(&s->at_hand, of->place))
        return NULL;
    return n != NULL && n->what == NODE_RECORD && node_change(n).v == of->change.v ? n : NULL;
}

struct node *stage_node(struct store *s, const struct node_content *of)
{
    struct node *old = own_version(s, of);
    struct node *n = old != NULL ? node_stage_over(&s->staging, s->staged + 1, of, old)
                                 : node_stage(&s->staging, s->staged + 1, of);

    if (n != old) stage(s, of->change, n);
    return n;
}

static bool is_of_elements(const struct effect *e)
{
    return e->field.len > 0 || e->kind == EFFECT_SWEEP || e->kind == EFFECT_RENAME ||
           (e->flags & EFFECT_ELEMENTS) != 0;
}

/* Applies the effect `e` to a collection, as uncommitted (staged) changes. Returns false
 * if `e` deletes the whole key; the caller must then also stage the deletion of the key's
 * own record. */
static bool stage_elements(struct store *s, struct log_index index, const struct effect *e,
                           bool is_final)
{
    if (s->config.bugs.unburied && (e->flags & EFFECT_EXPIRED) != 0) return false;
    if (e->kind == EFFECT_CLEAR)
        elements_bury(s, index, e->key);
    else if (e->kind == EFFECT_SWEEP)
        elements_sweep(s, index, e->key);
    else if (e->kind == EFFECT_RENAME)
        elements_rename(s, index, e);
    else
        elements_stage(s, index, e, is_final);
    return e->kind != EFFECT_CLEAR;
}

bool effect_reads_data(const struct effect *e)
{
    return is_of_elements(e) || e->kind == EFFECT_DEADLINE;
}

struct staging {
    struct store *s;
    struct log_index index;
    const struct effect *e;
    bool is_final;
};

static void run_staging(const void *arg)
{
    const struct staging *a = arg;

    if (is_of_elements(a->e) && stage_elements(a->s, a->index, a->e, a->is_final)) return;
    if (UNLIKELY(a->e->flags == (EFFECT_SYSTEM | EFFECT_CREATED)))
        a->s->dead_max += a->e->key.at[0] == SYSTEM_DEAD;
    struct node *n = make_node(a->s, a->index, a->e, place_of(a->e));
    if (n != NULL) stage(a->s, a->index, n);
}

static void stage_effect(struct store *s, struct log_index index, const struct effect *e,
                         bool is_final)
{
    const struct staging a = {s, index, e, is_final};

    s->allows_page_fetch = false;
    grave_on_iteration(s);
    /* A corrupt page ends only this effect, unless the caller wants to be cut short too. */
    if (s->unwind.innermost == NULL && effect_reads_data(e))
        (void)store_try(s, run_staging, &a);
    else
        run_staging(&a);
}

void store_stage(struct store *s, struct log_index index, const struct effect *e)
{
    stage_effect(s, index, e, false);
}

void store_stage_final(struct store *s, struct log_index index, const struct effect *e)
{
    stage_effect(s, index, e, true);
}

/* Prefetches the hash index entry and the old key version that committing the uncommitted
 * change `n` will access, and returns the next uncommitted change. The prefetch helps
 * because that data has usually left the CPU cache by the time of the commit. */
static const struct node *expect_commit(const struct store *s, const struct node *n)
{
    if (n == NULL) return NULL;
    if (node_links(n)->entry == NULL) index_prefetch(&s->index, n->place);
    mem_prefetch(node_links(n)->entry);
    node_prefetch(node_links(n)->before);
    return node_links(n)->later;
}

static bool has_staged_upto(const struct store *s, struct log_index upto)
{
    return s->first_staged != NULL && node_change(s->first_staged).v <= upto.v;
}

void store_commit(struct store *s, struct log_index upto)
{
    (void)store_commit_some(s, upto, UINT64_MAX);
}

bool store_commit_some(struct store *s, struct log_index upto, uint64_t most)
{
    const struct node *ahead = s->first_staged;
    uint32_t taken = 0;

    if (!page_undo_is_empty(s)) page_undo_commit(s, upto);
    for (uint32_t i = 0; i < COMMIT_AHEAD; i++)
        ahead = expect_commit(s, ahead);
    for (; most > 0 && has_staged_upto(s, upto); most--) {
        struct node *n = s->first_staged;

        ahead = expect_commit(s, ahead);
        s->first_staged = node_links(n)->later;
        if (s->first_staged == NULL) s->last_staged = NULL;
        s->draft.whole = false;
        const uint64_t hidden = node_links(n)->hidden.v;
        /* A newer version of the key is committed too, so skip this version. */
        if (hidden != 0 && hidden <= upto.v) {
            s->committed++;
            counts_add(&s->count, n);
            continue;
        }
        if (n->what == NODE_WIPE)
            s->wipes--;
        else if (hidden == 0)
            overlay_remove(&s->overlay, n);
        take_down(s, n);
        taken++;
    }
    read_cache_on_iteration(s, taken);
    if (s->first_staged == NULL) {
        arena_rewind(&s->staging);
        /* All changes are committed, so no uncommitted key or FLUSHALL remains, and the
         * counts with and without uncommitted changes agree (S1, S2 and S5 in
         * store_state.h). */
        check(s->overlay.chains.count == 0);
        check(s->wipes == 0);
        check(s->committed == s->staged);
        check(s->count.keys == s->count_newest.keys);
        check(s->count.system == s->count_newest.system);
    } else {
        arena_release(&s->staging, s->committed);
    }
    grave_on_iteration(s);
    return !has_staged_upto(s, upto);
}

/* Truncates the list of uncommitted (staged) changes after `last`, or empties the list if
 * `last` is NULL. */
static void queue_cut(struct store *s, struct node *last)
{
    s->last_staged = last;
    if (last != NULL)
        node_links(last)->later = NULL;
    else
        s->first_staged = NULL;
}

/* Discards the uncommitted changes of the newest log entry, using the undo information in
 * s->draft. Returns the first discarded change. */
static struct node *draft_undo(struct store *s)
{
    const struct draft *d = &s->draft;
    struct node *first = d->before != NULL ? node_links(d->before)->later : s->first_staged;

    for (struct node *next, *n = d->hidden; n != NULL; n = next) {
        next = node_links(n)->next;
        node_links(n)->hidden.v = 0;
        (void)overlay_put(&s->overlay, n);
    }
    for (struct node *n = first; n != NULL; n = node_links(n)->later)
        overlay_remove(&s->overlay, n);
    queue_cut(s, d->before);
    s->count_newest = d->count_newest;
    s->staged = d->staged;
    return first;
}

/* Discards the uncommitted changes of the log entries with index >= `from`, by rebuilding
 * the map of uncommitted changes (the overlay) from the earlier changes. Returns the
 * first discarded change. */
static struct node *restage(struct store *s, struct log_index from)
{
    struct node *n = s->first_staged;

    queue_cut(s, NULL);
    /* The discarded changes may have removed the last pages of a deleted collection.
     * Those pages then exist again, so store_dead() must search again. */
    s->dead_max = DEAD_UNKNOWN;
    s->wipes = 0;
    s->staged = s->committed;
    s->count_newest = s->count;
    overlay_clear(&s->overlay);
    while (n != NULL && node_change(n).v < from.v) {
        struct node *later = node_links(n)->later;
        node_links(n)->later = NULL;
        node_links(n)->hidden.v = 0;
        enqueue(s, n);
        n = later;
    }
    return n;
}

void store_unstage(struct store *s, struct log_index from)
{
    if (!s->config.bugs.born) s->born = (struct tree_id){0};
    if (s->last_staged == NULL || node_change(s->last_staged).v < from.v) return;

    page_undo_discard(s, from);
    const bool known = s->draft.whole && node_change(s->last_staged).v == from.v;
    const struct node *first = known ? draft_undo(s) : restage(s, from);
    hand_forget(&s->at_hand);
    arena_rollback(&s->staging, node_links(first), s->staged);
    if (!known || s->draft.aside) {
        due_unpark(s);
        due_reset(s);
    }
    s->draft.whole = false;
    grave_on_iteration(s);
}

void store_drop_staged(struct store *s)
{
    store_unstage(s, (struct log_index){0});
}

void store_apply(struct store *s, struct log_index index, const struct effect *e)
{
    check(s->first_staged == NULL);

    if (UNLIKELY(effect_reads_data(e))) {
        store_stage_final(s, index, e);
        store_commit(s, index);
        return;
    }
    struct node *n = make_node(s, index, e, place_of(e));
    if (n != NULL) {
        s->staged++;
        take_down(s, n);
        read_cache_on_iteration(s, 1);
        arena_rewind(&s->staging);
        s->count_newest = s->count;
    }
    grave_on_iteration(s);
}

/* ---- replacing the whole state ---- */

void frozen_drop(struct store *s)
{
    if (s->frozen == NULL) return;

    memtable_free(s->frozen);
    s->frozen = NULL;
    s->frozen_next = 0;
}

void state_replace(struct store *s, const struct root *root)
{
    store_drop_staged(s);
    frozen_drop(s);
    memtable_free(s->memtable);
    s->memtable = memtable_new(s->config.mem, &s->grave_small);
    read_cache_forget(s);
    read_cache_release(s);
    quarantine_free(s);
    s->recount = (struct recount){0};
    s->kept.whole = root->gen == 0;
    s->dead_max = DEAD_UNKNOWN;
    root_copy(&s->root, s->config.mem, root);
    s->count = (struct counts){root->keys, root->system};
    s->count_newest = s->count;
    due_reset(s);
    ttl_count_begin(s);
}
