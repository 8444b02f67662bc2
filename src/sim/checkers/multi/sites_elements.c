/* SPDX-License-Identifier: Apache-2.0 */
/* Checks MODE multi collections (rules Y3, Y12 to Y14, Y16 and Y17 of sites.h). A site is one
 * server's replica. A head is the record that holds a collection's type and TTL.
 *
 * The checker stores each write together with the writes that the writing replica had seen. A write
 * is in effect at a replica until that replica sees a later put or removal of the same element,
 * made with knowledge of the write. Under last-writer-wins, any put or removal with a later
 * timestamp supersedes the write.
 *
 * Like the reference model in oracle.h, this model never merges states or removes tombstones. A
 * write can list earlier writes by their dots (writer, sequence number). This model reads that list
 * only for writes that target individual earlier writes: to mark them as expired, to restore or
 * remove them, or to keep a counter row (one writer's run of increments). A bulk write
 * (crdt/bulk_write.h) is recorded as a write to each element. The model ignores its version vector,
 * and reads only its lower limit. */
#include <inttypes.h>
#include <stdio.h>

#include "base/hash.h"
#include "base/text.h"
#include "crdt/array_insert.h"
#include "data/collection/collection.h"
#include "sim/checkers/multi/sites_state.h"
#include "sim/exemption.h"

struct element_write {
    uint32_t entry;
    enum effect_kind kind;
    /* If this write is a removal, the removal deletes only the earlier writes whose ids
     * it lists. Under last-writer-wins, an ordinary removal deletes every write with an
     * older timestamp. */
    bool removes_only_seen;
    struct buf text;
    /* For an increment, the amount. For a write of the collection's header record, the
     * collection's expiry time. */
    int64_t number;
    const struct cell_write *write;
    /* An index in the element's array of writes. For an increment, this is the first
     * increment of the same row, which is a run of increments by one writer. For other
     * writes, this is the write's own index. */
    uint32_t part;
    /* If the write changes only the collection's TTL, this is the creation time of the
     * collection, which the write carries. Otherwise -1. */
    int64_t created_us;
    const struct bulk_write *bulk; /* NULL unless this is a bulk write. */
    /* For a bulk write, whether its replica had seen each earlier write of the element. */
    bool *has_seen;
};

struct site_element {
    enum item_type type;
    /* The element's name. Empty for a string value and for a collection's header
     * record. */
    struct buf field;
    struct element_write *writes;
    uint32_t n, cap;
};

/* ---- recording writes ---- */

/* Returns the checker's record of one element of the collection `k`, and creates the
 * record if needed. `type` is the collection's type, and `field` is the element's storage
 * name, such as a hash field. k->elements is kept sorted by `field`. For a Redis list,
 * `field` encodes the element's position, so list elements are stored in list order. */
static struct site_element *find_or_add_element(struct mem *mem, struct site_key *k,
                                                enum item_type type, struct bytes field)
{
    uint32_t i = 0;

    for (; i < k->n_elements; i++) {
        const int order = bytes_compare(buf_bytes(&k->elements[i].field), field);
        if (order == 0 && k->elements[i].type == type) return &k->elements[i];
        if (order > 0) break;
    }
    k->elements = array_insert_gap(mem, k->elements, &k->n_elements, &k->elements_cap, i,
                                   sizeof *k->elements);
    k->elements[i] = (struct site_element){.type = type, .field = buf_new(mem)};
    buf_put(&k->elements[i].field, field.at, field.len);
    return &k->elements[i];
}

static struct site_element *element_of_effect(struct sites *s, const struct effect *e)
{
    const enum item_type type = site_effect_cell_name(e, &(struct cell_write){0}).type;
    const uint32_t key = sites_find_or_add_key(s, e->key);

    return find_or_add_element(&s->world->mem, &s->keys[key], type, e->field);
}

static bool write_targets(const struct site_element *elem, uint32_t write, uint32_t target)
{
    const struct element_write *w = &elem->writes[write];
    const uint32_t part = elem->writes[target].part;

    if (w->bulk == NULL) return write_has_seen(w->write, elem->writes[part].write->dot);
    return part < write && w->has_seen[part] &&
           !version_vector_includes(&w->bulk->after, elem->writes[part].write->dot);
}

/* Returns the sequence number up to which the write `w` resets the row of elem->writes[i]. */
static uint64_t last_reset_seq(const struct site_element *elem, const struct cell_write *w,
                               uint32_t i)
{
    if (w->kind != WRITE_PUT && w->kind != WRITE_REMOVE) return 0;
    return write_last_reset_seq(w, elem->writes[elem->writes[i].part].write->dot);
}

/* Returns whether the removal `w` in the entry `entry` only repeats an earlier reset of the row of
 * elem->writes[i]. Such a write omits increments that its replica had seen. The model ignores the
 * write, so it must not reset more than the earlier removal did. */
static bool repeats_reset(const struct oracle *o, const struct site_element *elem, uint32_t entry,
                          const struct cell_write *w, uint32_t i)
{
    const uint64_t reset_seq = elem->writes[i].kind == EFFECT_ADD ? last_reset_seq(elem, w, i) : 0;

    for (uint32_t k = 0; reset_seq > 0 && k < elem->n; k++)
        if (elem->writes[k].part == elem->writes[i].part &&
            elem->writes[k].write->dot.n > reset_seq &&
            oracle_has_seen(o, oracle_get_entry(o, entry)->dependencies, elem->writes[k].entry))
            return true;
    return false;
}

static void record_bulk_write(struct sites *s, uint32_t entry, const struct effect *e)
{
    struct mem *mem = &s->world->mem;
    struct bulk_write *bulk = mem_alloc(mem, sizeof *bulk);
    struct cell_write *write = mem_alloc(mem, sizeof *write);
    const enum item_type type = site_effect_cell_name(e, write).type;
    const uint32_t key = sites_find_or_add_key(s, e->key);

    *bulk = bulk_write_new(mem);
    check(site_bulk_decode(e, bulk));
    *write = (struct cell_write){.dot = bulk->dot, .time = bulk->time};
    write->expires_at_ms = bulk->expires_at_ms;
    s->world->report.marks[bulk->expires_at_ms != 0 ? MARK_bulk_expiries : MARK_bulk_removals]++;
    for (uint32_t k = 0; k < s->keys[key].n_elements; k++) {
        struct site_element *elem = &s->keys[key].elements[k];

        if (elem->type != type || elem->field.len == 0) continue;
        const struct element_write w = {.entry = entry,
                                        .kind = bulk->expires_at_ms != 0 ? EFFECT_EXPIRY
                                                                         : EFFECT_REMOVE,
                                        .removes_only_seen = true,
                                        .write = write,
                                        .part = elem->n,
                                        .bulk = bulk,
                                        .has_seen = mem_alloc(mem, elem->n * sizeof *w.has_seen)};
        for (uint32_t i = 0; i < elem->n; i++)
            w.has_seen[i] = elem->writes[i].entry == entry ||
                            oracle_has_seen(s->oracle,
                                            oracle_get_entry(s->oracle, entry)->dependencies,
                                            elem->writes[i].entry);
        elem->writes = array_insert_gap(mem, elem->writes, &elem->n, &elem->cap, elem->n, sizeof w);
        elem->writes[elem->n - 1] = w;
    }
}

static uint32_t find_row_start(const struct site_element *elem, const struct cell_write *w)
{
    if (w->kind != WRITE_ADD || write_has_seen(w, w->dot)) return elem->n;
    for (uint32_t i = elem->n; i-- > 0;)
        if (elem->writes[i].kind == EFFECT_ADD && elem->writes[i].part == i &&
            write_has_seen(w, elem->writes[i].write->dot))
            return i;
    return elem->n;
}

static void record_single_write(struct sites *s, uint32_t entry, const struct effect *e)
{
    struct mem *mem = &s->world->mem;
    struct site_element *elem = element_of_effect(s, e);
    const struct cell_write *write = sites_effect_to_write(s, entry, e);
    struct element_write w = {.entry = entry,
                              .kind = write->kind == WRITE_EXPIRY ? EFFECT_EXPIRY : e->kind,
                              .removes_only_seen = write->removes_only_seen,
                              .text = buf_new(mem),
                              .number = e->delta,
                              .write = write,
                              .part = find_row_start(elem, write),
                              .created_us = -1};

    if (w.kind == EFFECT_EXPIRY && write->expires_at_ms == 0)
        s->world->report.marks[MARK_elements_restored]++;
    if (e->type == ITEM_TOMBSTONE && e->value.len > sizeof w.number)
        w.created_us = (int64_t)load_u64le(e->value.at + sizeof w.number);
    if (e->type == ITEM_TOMBSTONE)
        w.number = (int64_t)load_u64le(e->value.at);
    else if (e->type == ITEM_ZSET && e->kind == EFFECT_ADD)
        w.number = SITES_SCORE_STEP;
    else if (e->type == ITEM_ZSET)
        buf_putf(&w.text, "%.0f", score_decode(e->value.at));
    else
        buf_put(&w.text, e->value.at, e->value.len);
    elem->writes = array_insert_gap(mem, elem->writes, &elem->n, &elem->cap, elem->n, sizeof w);
    elem->writes[elem->n - 1] = w;
}

void sites_record_element_write(struct sites *s, uint32_t entry, const struct effect *e)
{
    if (site_is_bulk_effect(e))
        record_bulk_write(s, entry, e);
    else
        record_single_write(s, entry, e);
}

/* ---- computing the expected state ---- */

struct collection_query {
    struct sites *s;
    const struct site_key *key;
    uint32_t machine;
    struct shard *shard;
};

static bool is_head(const struct site_element *elem)
{
    return elem->type != ITEM_STRING && elem->field.len == 0;
}

/* Returns whether write `k` of the element discards the earlier increment `i`. That happens if
 * write `k` begins a new row of the same writer, and does not list the increment's row among the
 * rows to keep. */
static bool replaces_row(const struct site_element *elem, uint32_t k, uint32_t i)
{
    return elem->writes[i].kind == EFFECT_ADD && elem->writes[k].part == k &&
           k > elem->writes[i].part &&
           elem->writes[k].write->dot.writer == elem->writes[i].write->dot.writer &&
           !write_targets(elem, k, i);
}

static bool is_write_in_effect(const struct collection_query *q, const struct site_element *elem,
                               uint32_t i)
{
    const struct oracle *o = q->s->oracle;
    const struct oracle_vector *seen = &q->s->logs[q->machine].seen;
    const bool by_time = q->s->is_lww && !is_head(elem);
    const uint32_t entry = elem->writes[i].entry;

    if (elem->writes[i].kind != EFFECT_PUT && elem->writes[i].kind != EFFECT_ADD) return false;
    if (!oracle_has_seen(o, seen, entry)) return false;
    for (uint32_t k = by_time ? 0 : i + 1; k < elem->n; k++) {
        const uint32_t other = elem->writes[k].entry;

        if (elem->writes[k].kind == EFFECT_EXPIRY || !oracle_has_seen(o, seen, other)) continue;
        if (elem->writes[k].kind == EFFECT_ADD) {
            if (replaces_row(elem, k, i)) return false;
            continue;
        }
        if (elem->writes[k].removes_only_seen &&
            (!write_targets(elem, k, i) || repeats_reset(o, elem, other, elem->writes[k].write, i)))
            continue;
        if (other == entry ? k > i
            : by_time && !elem->writes[k].removes_only_seen
                ? oracle_is_later(o, other, entry)
                : oracle_has_seen(o, oracle_get_entry(o, other)->dependencies, entry))
            return false;
    }
    return true;
}

static bool sets_expiry(const struct collection_query *q, const struct site_element *elem,
                        uint32_t k, uint32_t i)
{
    return elem->writes[k].kind == EFFECT_EXPIRY && write_targets(elem, k, i) &&
           oracle_has_seen(q->s->oracle, &q->s->logs[q->machine].seen, elem->writes[k].entry);
}

/* Returns the write that marked the element's write `i` as expired. Returns NULL if the replica has
 * seen no such write, or if the expiry was undone because of a TTL extension. Of concurrent expiry
 * times, the latest time wins. Under last-writer-wins, the most recently written one wins
 * instead. */
static const struct cell_write *find_expiring_write(const struct collection_query *q,
                                                    const struct site_element *elem, uint32_t i)
{
    const struct oracle *o = q->s->oracle;
    const struct cell_write *longest = NULL;

    for (uint32_t k = 0; k < elem->n; k++) {
        const uint32_t entry = elem->writes[k].entry;
        bool is_in_effect = sets_expiry(q, elem, k, i);

        for (uint32_t by = 0; is_in_effect && by < elem->n; by++) {
            const uint32_t other = elem->writes[by].entry;

            if (!sets_expiry(q, elem, by, i)) continue;
            is_in_effect = !(
                other == entry ? by > k
                : q->s->is_lww
                    ? oracle_is_later(o, other, entry)
                    : oracle_has_seen(o, oracle_get_entry(o, other)->dependencies, entry));
        }
        if (!is_in_effect) continue;
        if (elem->writes[k].write->expires_at_ms == 0) return NULL;
        if (longest == NULL || elem->writes[k].write->expires_at_ms > longest->expires_at_ms)
            longest = elem->writes[k].write;
    }
    return longest;
}

/* Returns a bulk removal whose reset the replica may not know yet, or NULL. That is the case if the
 * removal had seen only some increments of a row, and the replica has no ordinary write that resets
 * those increments. */
static const struct element_write *find_unsent_reset(const struct collection_query *q,
                                                     const struct site_element *elem)
{
    const struct oracle_vector *seen = &q->s->logs[q->machine].seen;

    for (uint32_t i = 0; i < elem->n; i++) {
        const struct element_write *removal = NULL;
        bool has_grown = false, is_known = false;

        if (elem->writes[i].kind != EFFECT_ADD || is_write_in_effect(q, elem, i)) continue;
        for (uint32_t k = i + 1; k < elem->n; k++) {
            const struct element_write *w = &elem->writes[k];

            if (!oracle_has_seen(q->s->oracle, seen, w->entry)) continue;
            has_grown = has_grown ||
                        (w->part == elem->writes[i].part && is_write_in_effect(q, elem, k));
            is_known = is_known ||
                       last_reset_seq(elem, w->write, i) >= elem->writes[i].write->dot.n;
            if (w->bulk != NULL && w->kind == EFFECT_REMOVE && w->has_seen[i] &&
                write_targets(elem, k, i))
                removal = w;
        }
        if (removal != NULL && has_grown && !is_known) return removal;
    }
    return NULL;
}

/* Stores the element's expected value in q->s->expected. Returns false if the element is absent. */
static bool compute_element_value(const struct collection_query *q, const struct site_element *elem)
{
    const struct element_write *latest = NULL;
    struct buf *out = &q->s->expected;
    int64_t sum = 0, base = 0;

    for (uint32_t i = 0; i < elem->n; i++) {
        const struct element_write *w = &elem->writes[i];

        if (!is_write_in_effect(q, elem, i) || find_expiring_write(q, elem, i) != NULL) continue;
        if (w->kind == EFFECT_ADD)
            /* Clients send only positive increments, so sum > 0 below means that the
             * element has an increment. */
            sum += w->number;
        else if (latest == NULL || oracle_is_later(q->s->oracle, w->entry, latest->entry))
            latest = w;
    }
    out->len = 0;
    if (sum > 0 && (latest == NULL || parse_i64(buf_bytes(&latest->text), &base)))
        buf_putf(out, "%" PRId64, base + sum);
    else if (latest != NULL)
        buf_put(out, latest->text.at, latest->text.len);
    return sum > 0 || latest != NULL;
}

static int64_t collection_created_us(const struct element_write *head)
{
    return head->created_us >= 0 ? head->created_us : head->write->time;
}

/* Returns whether the replica has seen an extension of the collection's TTL, because of
 * which an expired element should become visible again. `expiring_write` is the write that marked
 * the element as expired. The extension counts only if the extended TTL had not ended at
 * the time of that write. */
static bool is_ttl_extended(const struct collection_query *q, enum item_type type,
                            const struct cell_write *expiring_write)
{
    for (uint32_t e = 0; e < q->key->n_elements; e++) {
        const struct site_element *elem = &q->key->elements[e];

        for (uint32_t i = 0; elem->type == type && is_head(elem) && i < elem->n; i++)
            if (collection_created_us(&elem->writes[i]) / 1000 <= expiring_write->expires_at_ms &&
                (elem->writes[i].number == 0 ||
                 elem->writes[i].number >= expiring_write->time / 1000) &&
                is_write_in_effect(q, elem, i))
                return true;
    }
    return false;
}

void sites_check_sweep(struct sites *s, uint32_t machine, uint32_t entry, const struct effect *e)
{
    const struct cell_write *w = sites_effect_to_write(s, entry, e);
    const struct site_element *elem = element_of_effect(s, e);
    const struct collection_query q = {s, &s->keys[sites_find_or_add_key(s, e->key)], machine,
                                       NULL};

    for (uint32_t i = 0; w->kind == WRITE_REMOVE && i < elem->n; i++) {
        const struct cell_write *expiring_write = is_write_in_effect(&q, elem, i)
                                                      ? find_expiring_write(&q, elem, i)
                                                      : NULL;

        /* The replica's background cleanup must not remove an expired element whose TTL
         * was extended. Skip that check under last-writer-wins, where the cleanup also
         * removes elements that are older than a DEL of the key, whatever their TTL. */
        if (expiring_write != NULL &&
            write_has_seen(w, elem->writes[elem->writes[i].part].write->dot) && !s->is_lww &&
            !repeats_reset(s->oracle, elem, entry, w, i) &&
            is_ttl_extended(&q, elem->type, expiring_write))
            world_fail(s->world,
                       "s%" PRIu32 " removes an element of %s whose TTL was extended (Y13)",
                       machine + 1, q.key->name);
    }
}

bool sites_is_removal_overruled(struct sites *s, uint32_t machine, uint32_t entry,
                                const struct effect *e)
{
    const uint32_t key = sites_find_or_add_key(s, e->key);
    const struct collection_query q = {s, &s->keys[key], machine, NULL};

    if (!q.key->is_collection || e->kind != EFFECT_REMOVE || e->field.len == 0 ||
        (e->meta.at[0] & (SITE_META_ONLY_SEEN | SITE_META_EXPIRY)) != 0)
        return false;
    const struct site_element *elem = element_of_effect(s, e);
    for (uint32_t i = 0; i < elem->n; i++)
        if (elem->writes[i].kind == EFFECT_PUT && elem->writes[i].entry != entry &&
            is_write_in_effect(&q, elem, i) && find_expiring_write(&q, elem, i) == NULL)
            return true;
    return false;
}

struct expected_collection {
    enum item_type type;
    int64_t count, time_us;
    int64_t expires_at_ms; /* The expected reply to PEXPIRETIME. */
};

static struct expected_collection compute_collection_of_type(const struct collection_query *q,
                                                             enum item_type type)
{
    struct expected_collection t = {.type = type, .expires_at_ms = -1};
    bool has_no_ttl = false;

    for (uint32_t e = 0; e < q->key->n_elements; e++) {
        const struct site_element *elem = &q->key->elements[e];

        if (elem->type != type) continue;
        if (!is_head(elem)) t.count += compute_element_value(q, elem);
        for (uint32_t i = 0; is_head(elem) && i < elem->n; i++) {
            if (!is_write_in_effect(q, elem, i)) continue;
            const int64_t time_us = collection_created_us(&elem->writes[i]);
            if (time_us > t.time_us) t.time_us = time_us;
            if (elem->writes[i].number > t.expires_at_ms) t.expires_at_ms = elem->writes[i].number;
            has_no_ttl = has_no_ttl || elem->writes[i].number == 0;
        }
    }
    if (has_no_ttl) t.expires_at_ms = -1;
    return t;
}

static struct expected_collection compute_visible_collection(const struct collection_query *q)
{
    struct expected_collection visible = compute_collection_of_type(q, ITEM_STRING);

    for (enum item_type type = ITEM_HASH; type <= ITEM_LIST; type++) {
        const struct expected_collection t = compute_collection_of_type(q, type);

        if (t.count == 0 || (t.expires_at_ms > 0 && q->shard->wall.ms > t.expires_at_ms)) continue;
        if (visible.type == ITEM_STRING || t.time_us > visible.time_us) visible = t;
    }
    if (visible.count == 0) visible.expires_at_ms = -2;
    return visible;
}

/* Checks that no element of the collection is older than a DEL of the key (rule Y12 in
 * sites.h). Call this only at the end of a run, when every replica has received every
 * write. */
void sites_check_no_element_before_del(struct sites *s, uint32_t machine, uint32_t key)
{
    const struct collection_query q = {s, &s->keys[key], machine, NULL};
    const struct site_element *deletes = NULL, *end = q.key->elements + q.key->n_elements;

    for (const struct site_element *elem = q.key->elements; elem < end; elem++)
        if (elem->type == ITEM_TOMBSTONE) deletes = elem;
    for (uint32_t m = 0; deletes != NULL && m < deletes->n; m++) {
        const uint32_t del = deletes->writes[m].entry;

        if (!oracle_has_seen(s->oracle, &s->logs[machine].seen, del)) continue;
        for (const struct site_element *elem = q.key->elements; elem < end; elem++)
            for (uint32_t i = 0; elem->field.len > 0 && i < elem->n; i++)
                if (oracle_is_later(s->oracle, del, elem->writes[i].entry) &&
                    is_write_in_effect(&q, elem, i))
                    world_fail(s->world,
                               "at s%" PRIu32 " an element of %s outlives a later DEL (Y12)",
                               machine + 1, q.key->name);
    }
}

void sites_check_counter_resets(struct sites *s, uint32_t machine, uint32_t key)
{
    const struct collection_query q = {s, &s->keys[key], machine, NULL};

    for (uint32_t e = 0; e < q.key->n_elements; e++) {
        const struct element_write *removal = find_unsent_reset(&q, &q.key->elements[e]);

        if (removal == NULL) continue;
        /* A missing counter reset is allowed if the replica that made the removal has lost data or
         * is leaving. It may have been the only replica that knew the amount to reset. */
        const struct site_log *log = &s->logs[s->entries[removal->entry].machine];
        if (!EXEMPT(reset_lost_with_site,
                    log->has_lost_entries || log->is_being_removed || log->was_disk_restored))
            world_fail(s->world, "at s%" PRIu32 " a counter of %s is never reset (Y16)",
                       machine + 1, q.key->name);
    }
}

/* Returns a hash of the tree id in the key of a page. */
static uint64_t hash_page_tree_id(const uint8_t key[PAGE_KEY_BYTES])
{
    return hash64((struct bytes){key, PAGE_KEY_BYTES - sizeof(uint64_t)});
}

static uint64_t hash_tree_id(struct tree_id id)
{
    uint8_t key[PAGE_KEY_BYTES];

    page_key_encode(key, id, 0);
    return hash_page_tree_id(key);
}

static void collect_live_trees(struct store *store, const struct item *item, struct hmap *live)
{
    struct store_crdt_collection collection;

    store_crdt_collection_open_item(&collection, store, item);
    (void)hmap_put(live, hash_tree_id(collection.crdt.cells.c.id), live);
    for (enum item_type type = ITEM_HASH; type != ITEM_NONE; type = crdt_next_type(type))
        (void)hmap_put(live, hash_tree_id(crdt_collection_tree(&collection.crdt, type)->c.id),
                       live);
    if (collection.crdt.bulk.scan != NULL)
        (void)hmap_put(live, hash_tree_id(collection.crdt.bulk.scan->survivors.c.id), live);
    crdt_collection_close(&collection.crdt);
}

void sites_check_pages(struct sites *s, uint32_t machine, struct store *store)
{
    static const enum position_kind kinds[] = {POSITION_KEY, POSITION_PAGE};
    struct hmap live = hmap_new(&s->world->mem);
    struct bytes key;
    struct item item;

    for (uint32_t i = 0; i < 2; i++) {
        struct key_position from = {(uint64_t)kinds[i] << KEY_POSITION_BITS}, at;

        for (uint32_t skip = 0; store_next_key_or_tombstone(store, from, skip, &at, &key, &item);
             from = at) {
            skip = at.v == from.v ? skip + 1 : 1;
            if (kinds[i] == POSITION_KEY && meta_is_crdt_collection(item.meta))
                collect_live_trees(store, &item, &live);
            if (kinds[i] == POSITION_PAGE && hmap_find(&live, hash_page_tree_id(key.at)) == NULL)
                world_fail(s->world, "s%" PRIu32 " has a page of a deleted tree (Y17)",
                           machine + 1);
        }
    }
    hmap_free(&live);
}

/* ---- checking the replica's replies ---- */

static bool has_running_bulk_scan(struct store *store, const char *key)
{
    struct store_crdt_collection collection;
    struct item item;

    if (!store_find(store, bytes_of_str(key), &item) || !meta_is_crdt_collection(item.meta))
        return false;
    store_crdt_collection_open_item(&collection, store, &item);
    const bool scans = collection.crdt.bulk.scan != NULL;
    crdt_collection_close(&collection.crdt);
    return scans;
}

static void check_reply_text(const struct collection_query *q, enum command_id id, struct bytes arg)
{
    struct parsed_reply got;

    if (sites_read_locally(q->s, q->shard, id, q->key->name, arg, &got) &&
        !bytes_equal(got.parts[0].text, buf_bytes(&q->s->expected)))
        sites_fail_wrong_reply(q->s, q->machine, q->key->name, command_by_id(id)->name, &got);
}

static void check_reply_number(const struct collection_query *q, enum command_id id,
                               struct bytes arg, int64_t n)
{
    q->s->expected.len = 0;
    buf_putf(&q->s->expected, "%" PRId64, n);
    check_reply_text(q, id, arg);
}

bool sites_check_collection(struct sites *s, uint32_t machine, struct shard *shard, uint32_t key)
{
    static const struct {
        enum command_id count, get;
    } reads[] = {[ITEM_STRING] = {COMMAND_EXISTS, COMMAND_GET},
                 [ITEM_HASH] = {COMMAND_HLEN, COMMAND_HGET},
                 [ITEM_SET] = {COMMAND_SCARD, COMMAND_SISMEMBER},
                 [ITEM_ZSET] = {COMMAND_ZCARD, COMMAND_ZSCORE},
                 [ITEM_LIST] = {COMMAND_LLEN, COMMAND_LINDEX}};
    const struct collection_query q = {s, &s->keys[key], machine, shard};
    const struct expected_collection t = compute_visible_collection(&q);
    struct bytes arg = {NULL, 0};
    char rank[I64_TEXT_MAX];

    s->world->report.marks[MARK_bulk_scan_reads] += has_running_bulk_scan(shard->store,
                                                                          q.key->name);
    check_reply_number(&q, COMMAND_PEXPIRETIME, arg, t.expires_at_ms);
    check_reply_number(&q, reads[t.type].count, arg, t.count);
    for (uint32_t e = 0, n = 0; e < q.key->n_elements; e++) {
        const struct site_element *elem = &q.key->elements[e];

        if (elem->type != t.type || is_head(elem) || !compute_element_value(&q, elem)) continue;
        if (t.type == ITEM_LIST)
            arg = (struct bytes){(const uint8_t *)rank, format_i64(rank, n++)};
        else if (t.type != ITEM_STRING)
            arg = tree_key_member(buf_bytes(&elem->field));
        if (find_unsent_reset(&q, elem) != NULL) {
            s->world->report.marks[MARK_counter_reset_waits]++;
            continue;
        }
        if (t.type == ITEM_SET) buf_put_u8(&s->expected, '1');
        check_reply_text(&q, reads[t.type].get, arg);
    }
    return t.count > 0;
}
