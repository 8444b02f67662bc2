/* SPDX-License-Identifier: Apache-2.0 */
/* Checks MODE multi collections (rules Y3, Y12 to Y14, Y16 and Y17 of sites.h). A site is one
 * server's replica. A head is the record that holds a collection's type and TTL.
 *
 * The checker stores each write together with the writes that the writing replica had
 * seen. A write is in effect at a replica until that replica sees a later put or removal
 * of the same element, made with knowledge of the write. Under last-writer-wins, any put
 * or removal with a later timestamp supersedes the write.
 *
 * Like the reference model in oracle.h, this model never merges states or removes
 * tombstones. A write can list earlier writes by their dots (writer, sequence number).
 * This model reads that list only for writes that target individual earlier writes: to
 * mark them as expired, to restore or remove them, or to keep a counter row (one writer's
 * run of increments). A mass write (crdt/mass.h) is recorded as a write to each element.
 * The model ignores its version vector, and reads only its lower limit. */
#include <inttypes.h>
#include <stdio.h>

#include "base/hash.h"
#include "base/text.h"
#include "crdt/rows.h"
#include "data/collection/collection.h"
#include "sim/checkers/sites_state.h"

struct element_write {
    uint32_t entry;
    enum effect_kind kind;
    /* If this write is a removal, the removal deletes only the earlier writes whose ids
     * it lists. Under last-writer-wins, an ordinary removal deletes every write with an
     * older timestamp. */
    bool only_seen;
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
    int64_t begun_us;
    const struct bulk_write *mass; /* NULL unless this is a mass write. */
    /* For a mass write, the elements of the array that its replica had seen. */
    bool *saw;
};

struct site_element {
    enum item_type type;
    /* The element's name. Empty for a string value and for a collection's header
     * record. */
    struct buf field;
    struct element_write *at;
    uint32_t n, cap;
};

/* ---- recording writes ---- */

/* Returns the checker's record of one element of the collection `k`, and creates the
 * record if needed. `type` is the collection's type, and `field` is the element's storage
 * name, such as a hash field. k->elements is kept sorted by `field`. For a Redis list,
 * `field` encodes the element's position, so list elements are stored in list order. */
static struct site_element *element_of(struct mem *mem, struct site_key *k, enum item_type type,
                                       struct bytes field)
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

static struct site_element *element_written(struct sites *s, const struct effect *e)
{
    const enum item_type type = site_effect_cell_name(e, &(struct cell_write){0}).type;
    const uint32_t key = sites_key(s, e->key);

    return element_of(&s->world->mem, &s->keys[key], type, e->field);
}

static bool names(const struct site_element *x, uint32_t write, uint32_t named)
{
    const struct element_write *w = &x->at[write];
    const uint32_t part = x->at[named].part;

    if (w->mass == NULL) return write_has_seen(w->write, x->at[part].write->dot);
    return part < write && w->saw[part] &&
           !version_vector_includes(&w->mass->after, x->at[part].write->dot);
}

/* Returns the sequence number up to which the write `w` resets the row of x->at[i]. */
static uint64_t reset_upto(const struct site_element *x, const struct cell_write *w, uint32_t i)
{
    if (w->kind != WRITE_PUT && w->kind != WRITE_REMOVE) return 0;
    return write_last_reset_seq(w, x->at[x->at[i].part].write->dot);
}

/* Returns whether the removal `w` in the entry `entry` only repeats an earlier reset of
 * the row of x->at[i]. Such a write omits increments that its replica had seen. The model
 * ignores the write, so it must not reset more than the earlier removal did. */
static bool repeats_reset(const struct oracle *o, const struct site_element *x, uint32_t entry,
                          const struct cell_write *w, uint32_t i)
{
    const uint64_t upto = x->at[i].kind == EFFECT_ADD ? reset_upto(x, w, i) : 0;

    for (uint32_t k = 0; upto > 0 && k < x->n; k++)
        if (x->at[k].part == x->at[i].part && x->at[k].write->dot.n > upto &&
            oracle_sees(o, oracle_write(o, entry)->past, x->at[k].entry))
            return true;
    return false;
}

static void tell_mass(struct sites *s, uint32_t entry, const struct effect *e)
{
    struct mem *mem = &s->world->mem;
    struct bulk_write *mass = mem_alloc(mem, sizeof *mass);
    struct cell_write *write = mem_alloc(mem, sizeof *write);
    const enum item_type type = site_effect_cell_name(e, write).type;
    const uint32_t key = sites_key(s, e->key);

    *mass = bulk_write_new(mem);
    check(site_bulk_decode(e, mass));
    *write = (struct cell_write){.dot = mass->dot, .time = mass->time};
    write->expires_at_ms = mass->expires_at_ms;
    s->world->report.marks[mass->expires_at_ms != 0 ? MARK_mass_hides : MARK_mass_removals]++;
    for (uint32_t k = 0; k < s->keys[key].n_elements; k++) {
        struct site_element *x = &s->keys[key].elements[k];

        if (x->type != type || x->field.len == 0) continue;
        const struct element_write w = {.entry = entry,
                                        .kind = mass->expires_at_ms != 0 ? EFFECT_EXPIRY
                                                                         : EFFECT_REMOVE,
                                        .only_seen = true,
                                        .write = write,
                                        .part = x->n,
                                        .mass = mass,
                                        .saw = mem_alloc(mem, x->n * sizeof *w.saw)};
        for (uint32_t i = 0; i < x->n; i++)
            w.saw[i] = x->at[i].entry == entry ||
                       oracle_sees(s->oracle, oracle_write(s->oracle, entry)->past, x->at[i].entry);
        x->at = array_insert_gap(mem, x->at, &x->n, &x->cap, x->n, sizeof w);
        x->at[x->n - 1] = w;
    }
}

static uint32_t part_of(const struct site_element *x, const struct cell_write *w)
{
    if (w->kind != WRITE_ADD || write_has_seen(w, w->dot)) return x->n;
    for (uint32_t i = x->n; i-- > 0;)
        if (x->at[i].kind == EFFECT_ADD && x->at[i].part == i &&
            write_has_seen(w, x->at[i].write->dot))
            return i;
    return x->n;
}

static void tell_write(struct sites *s, uint32_t entry, const struct effect *e)
{
    struct mem *mem = &s->world->mem;
    struct site_element *x = element_written(s, e);
    const struct cell_write *write = sites_write_of(s, entry, e);
    struct element_write w = {.entry = entry,
                              .kind = write->kind == WRITE_EXPIRY ? EFFECT_EXPIRY : e->kind,
                              .only_seen = write->removes_only_seen,
                              .text = buf_new(mem),
                              .number = e->delta,
                              .write = write,
                              .part = part_of(x, write),
                              .begun_us = -1};

    if (w.kind == EFFECT_EXPIRY && write->expires_at_ms == 0)
        s->world->report.marks[MARK_restored]++;
    if (e->type == ITEM_TOMBSTONE && e->value.len > sizeof w.number)
        w.begun_us = (int64_t)load_u64le(e->value.at + sizeof w.number);
    if (e->type == ITEM_TOMBSTONE)
        w.number = (int64_t)load_u64le(e->value.at);
    else if (e->type == ITEM_ZSET && e->kind == EFFECT_ADD)
        w.number = SITES_SCORE_STEP;
    else if (e->type == ITEM_ZSET)
        buf_putf(&w.text, "%.0f", score_decode(e->value.at));
    else
        buf_put(&w.text, e->value.at, e->value.len);
    x->at = array_insert_gap(mem, x->at, &x->n, &x->cap, x->n, sizeof w);
    x->at[x->n - 1] = w;
}

void sites_tell_element(struct sites *s, uint32_t entry, const struct effect *e)
{
    if (site_is_bulk_effect(e))
        tell_mass(s, entry, e);
    else
        tell_write(s, entry, e);
}

/* ---- computing the expected state ---- */

struct look {
    struct sites *s;
    const struct site_key *key;
    uint32_t machine;
    struct shard *shard;
};

static bool is_head(const struct site_element *x)
{
    return x->type != ITEM_STRING && x->field.len == 0;
}

/* Returns whether the write x->at[k] discards the earlier increment x->at[i]. Each
 * writer's increments are grouped into runs (rows). The increment is discarded if write
 * `k` begins a new row of the same writer, and does not list the increment's row among
 * the rows to keep. */
static bool replaces_row(const struct site_element *x, uint32_t k, uint32_t i)
{
    return x->at[i].kind == EFFECT_ADD && x->at[k].part == k && k > x->at[i].part &&
           x->at[k].write->dot.writer == x->at[i].write->dot.writer && !names(x, k, i);
}

static bool counts(const struct look *l, const struct site_element *x, uint32_t i)
{
    const struct oracle *o = l->s->oracle;
    const struct sight *seen = &l->s->logs[l->machine].seen;
    const bool by_time = l->s->lww && !is_head(x);
    const uint32_t entry = x->at[i].entry;

    if (x->at[i].kind != EFFECT_PUT && x->at[i].kind != EFFECT_ADD) return false;
    if (!oracle_sees(o, seen, entry)) return false;
    for (uint32_t k = by_time ? 0 : i + 1; k < x->n; k++) {
        const uint32_t other = x->at[k].entry;

        if (x->at[k].kind == EFFECT_EXPIRY || !oracle_sees(o, seen, other)) continue;
        if (x->at[k].kind == EFFECT_ADD) {
            if (replaces_row(x, k, i)) return false;
            continue;
        }
        if (x->at[k].only_seen &&
            (!names(x, k, i) || repeats_reset(o, x, other, x->at[k].write, i)))
            continue;
        if (other == entry                   ? k > i
            : by_time && !x->at[k].only_seen ? oracle_is_later(o, other, entry)
                                             : oracle_sees(o, oracle_write(o, other)->past, entry))
            return false;
    }
    return true;
}

static bool sets_expiry(const struct look *l, const struct site_element *x, uint32_t k, uint32_t i)
{
    return x->at[k].kind == EFFECT_EXPIRY && names(x, k, i) &&
           oracle_sees(l->s->oracle, &l->s->logs[l->machine].seen, x->at[k].entry);
}

/* Returns the write that marked x->at[i], a write to the collection element `x`, as
 * expired. Returns NULL if the replica has seen no such write, or if the expiry was
 * undone because of a TTL extension. Of concurrent expiry times, the latest time wins.
 * Under last-writer-wins, the most recently written one wins instead. */
static const struct cell_write *hidden_by(const struct look *l, const struct site_element *x,
                                          uint32_t i)
{
    const struct oracle *o = l->s->oracle;
    const struct cell_write *longest = NULL;

    for (uint32_t k = 0; k < x->n; k++) {
        const uint32_t entry = x->at[k].entry;
        bool holds = sets_expiry(l, x, k, i);

        for (uint32_t by = 0; holds && by < x->n; by++) {
            const uint32_t other = x->at[by].entry;

            if (!sets_expiry(l, x, by, i)) continue;
            holds = !(other == entry ? by > k
                      : l->s->lww    ? oracle_is_later(o, other, entry)
                                     : oracle_sees(o, oracle_write(o, other)->past, entry));
        }
        if (!holds) continue;
        if (x->at[k].write->expires_at_ms == 0) return NULL;
        if (longest == NULL || x->at[k].write->expires_at_ms > longest->expires_at_ms)
            longest = x->at[k].write;
    }
    return longest;
}

/* Returns a mass removal whose reset the replica may not know yet, or NULL. That is the
 * case if the removal had seen only some increments of a row, and the replica has no
 * ordinary write that resets those increments. */
static const struct element_write *unsent_reset(const struct look *l, const struct site_element *x)
{
    const struct sight *seen = &l->s->logs[l->machine].seen;

    for (uint32_t i = 0; i < x->n; i++) {
        const struct element_write *removal = NULL;
        bool has_grown = false, is_known = false;

        if (x->at[i].kind != EFFECT_ADD || counts(l, x, i)) continue;
        for (uint32_t k = i + 1; k < x->n; k++) {
            const struct element_write *w = &x->at[k];

            if (!oracle_sees(l->s->oracle, seen, w->entry)) continue;
            has_grown = has_grown || (w->part == x->at[i].part && counts(l, x, k));
            is_known = is_known || reset_upto(x, w->write, i) >= x->at[i].write->dot.n;
            if (w->mass != NULL && w->kind == EFFECT_REMOVE && w->saw[i] && names(x, k, i))
                removal = w;
        }
        if (removal != NULL && has_grown && !is_known) return removal;
    }
    return NULL;
}

/* Stores the element's expected value in l->s->text. Returns false if the element is
 * absent. */
static bool value_of(const struct look *l, const struct site_element *x)
{
    const struct element_write *latest = NULL;
    struct buf *out = &l->s->text;
    int64_t sum = 0, base = 0;

    for (uint32_t i = 0; i < x->n; i++) {
        const struct element_write *w = &x->at[i];

        if (!counts(l, x, i) || hidden_by(l, x, i) != NULL) continue;
        if (w->kind == EFFECT_ADD)
            /* Clients send only positive increments, so sum > 0 below means that the
             * element has an increment. */
            sum += w->number;
        else if (latest == NULL || oracle_is_later(l->s->oracle, w->entry, latest->entry))
            latest = w;
    }
    out->len = 0;
    if (sum > 0 && (latest == NULL || parse_i64(buf_bytes(&latest->text), &base)))
        buf_putf(out, "%" PRId64, base + sum);
    else if (latest != NULL)
        buf_put(out, latest->text.at, latest->text.len);
    return sum > 0 || latest != NULL;
}

static int64_t begun_us(const struct element_write *head)
{
    return head->begun_us >= 0 ? head->begun_us : head->write->time;
}

/* Returns whether the replica has seen an extension of the collection's TTL, because of
 * which an expired element should become visible again. `hides` is the write that marked
 * the element as expired. The extension counts only if the extended TTL had not ended at
 * the time of that write. */
static bool is_extended(const struct look *l, enum item_type type, const struct cell_write *hides)
{
    for (uint32_t e = 0; e < l->key->n_elements; e++) {
        const struct site_element *x = &l->key->elements[e];

        for (uint32_t i = 0; x->type == type && is_head(x) && i < x->n; i++)
            if (begun_us(&x->at[i]) / 1000 <= hides->expires_at_ms &&
                (x->at[i].number == 0 || x->at[i].number >= hides->time / 1000) && counts(l, x, i))
                return true;
    }
    return false;
}

void sites_check_sweep(struct sites *s, uint32_t machine, uint32_t entry, const struct effect *e)
{
    const struct cell_write *w = sites_write_of(s, entry, e);
    const struct site_element *x = element_written(s, e);
    const struct look l = {s, &s->keys[sites_key(s, e->key)], machine, NULL};

    for (uint32_t i = 0; w->kind == WRITE_REMOVE && i < x->n; i++) {
        const struct cell_write *hides = counts(&l, x, i) ? hidden_by(&l, x, i) : NULL;

        /* The replica's background cleanup must not remove an expired element whose TTL
         * was extended. Skip that check under last-writer-wins, where the cleanup also
         * removes elements that are older than a DEL of the key, whatever their TTL. */
        if (hides != NULL && write_has_seen(w, x->at[x->at[i].part].write->dot) && !s->lww &&
            !repeats_reset(s->oracle, x, entry, w, i) && is_extended(&l, x->type, hides))
            world_fail(s->world,
                       "s%" PRIu32 " removes an element of %s whose TTL was extended (Y13)",
                       machine + 1, l.key->name);
    }
}

bool sites_is_overruled(struct sites *s, uint32_t machine, uint32_t entry, const struct effect *e)
{
    const uint32_t key = sites_key(s, e->key);
    const struct look l = {s, &s->keys[key], machine, NULL};

    if (!l.key->has_elements || e->kind != EFFECT_REMOVE || e->field.len == 0 ||
        (e->meta.at[0] & (SITE_META_ONLY_SEEN | SITE_META_EXPIRY)) != 0)
        return false;
    const struct site_element *x = element_written(s, e);
    for (uint32_t i = 0; i < x->n; i++)
        if (x->at[i].kind == EFFECT_PUT && x->at[i].entry != entry && counts(&l, x, i) &&
            hidden_by(&l, x, i) == NULL)
            return true;
    return false;
}

struct typed {
    enum item_type type;
    int64_t count, time_us;
    int64_t until_ms; /* The expected reply to PEXPIRETIME. */
};

static struct typed typed_of(const struct look *l, enum item_type type)
{
    struct typed t = {.type = type, .until_ms = -1};
    bool for_ever = false;

    for (uint32_t e = 0; e < l->key->n_elements; e++) {
        const struct site_element *x = &l->key->elements[e];

        if (x->type != type) continue;
        if (!is_head(x)) t.count += value_of(l, x);
        for (uint32_t i = 0; is_head(x) && i < x->n; i++) {
            if (!counts(l, x, i)) continue;
            const int64_t time_us = begun_us(&x->at[i]);
            if (time_us > t.time_us) t.time_us = time_us;
            if (x->at[i].number > t.until_ms) t.until_ms = x->at[i].number;
            for_ever = for_ever || x->at[i].number == 0;
        }
    }
    if (for_ever) t.until_ms = -1;
    return t;
}

static struct typed shown_of(const struct look *l)
{
    struct typed shown = typed_of(l, ITEM_STRING);

    for (enum item_type type = ITEM_HASH; type <= ITEM_LIST; type++) {
        const struct typed t = typed_of(l, type);

        if (t.count == 0 || (t.until_ms > 0 && l->shard->wall.ms > t.until_ms)) continue;
        if (shown.type == ITEM_STRING || t.time_us > shown.time_us) shown = t;
    }
    if (shown.count == 0) shown.until_ms = -2;
    return shown;
}

/* Checks that no element of the collection is older than a DEL of the key (rule Y12 in
 * sites.h). Call this only at the end of a run, when every replica has received every
 * write. */
void sites_check_cleared(struct sites *s, uint32_t machine, uint32_t key)
{
    const struct look l = {s, &s->keys[key], machine, NULL};
    const struct site_element *marks = NULL, *end = l.key->elements + l.key->n_elements;

    for (const struct site_element *x = l.key->elements; x < end; x++)
        if (x->type == ITEM_TOMBSTONE) marks = x;
    for (uint32_t m = 0; marks != NULL && m < marks->n; m++) {
        const uint32_t del = marks->at[m].entry;

        if (!oracle_sees(s->oracle, &s->logs[machine].seen, del)) continue;
        for (const struct site_element *x = l.key->elements; x < end; x++)
            for (uint32_t i = 0; x->field.len > 0 && i < x->n; i++)
                if (oracle_is_later(s->oracle, del, x->at[i].entry) && counts(&l, x, i))
                    world_fail(s->world,
                               "at s%" PRIu32 " an element of %s outlives a later DEL (Y12)",
                               machine + 1, l.key->name);
    }
}

void sites_check_resets(struct sites *s, uint32_t machine, uint32_t key)
{
    const struct look l = {s, &s->keys[key], machine, NULL};

    for (uint32_t e = 0; e < l.key->n_elements; e++) {
        const struct element_write *removal = unsent_reset(&l, &l.key->elements[e]);

        if (removal == NULL) continue;
        /* The removing replica may have been the only one that knew the amount. */
        const struct site_log *log = &s->logs[s->entries[removal->entry].machine];
        if (!log->forgot && !log->given_up && !log->put_back)
            world_fail(s->world, "at s%" PRIu32 " a counter of %s is never reset (Y16)",
                       machine + 1, l.key->name);
    }
}

/* Returns a hash of the tree id in the key of a page. */
static uint64_t hash_page(const uint8_t key[PAGE_KEY_BYTES])
{
    return hash64((struct bytes){key, PAGE_KEY_BYTES - sizeof(uint64_t)});
}

static uint64_t hash_tree(struct tree_id id)
{
    uint8_t key[PAGE_KEY_BYTES];

    page_key_encode(key, id, 0);
    return hash_page(key);
}

static void list_trees(struct store *store, const struct item *item, struct hmap *live)
{
    struct store_crdt_collection sb;

    store_crdt_collection_open_item(&sb, store, item);
    (void)hmap_put(live, hash_tree(sb.crdt.cells.c.id), live);
    for (uint32_t i = 0; i < CRDT_COLLECTION_TYPES; i++)
        (void)hmap_put(live, hash_tree(sb.crdt.types[i].c.id), live);
    if (sb.crdt.bulk.scan != NULL)
        (void)hmap_put(live, hash_tree(sb.crdt.bulk.scan->survivors.c.id), live);
    crdt_collection_close(&sb.crdt);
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
                list_trees(store, &item, &live);
            if (kinds[i] == POSITION_PAGE && hmap_find(&live, hash_page(key.at)) == NULL)
                world_fail(s->world, "s%" PRIu32 " has a page of a deleted tree (Y17)",
                           machine + 1);
        }
    }
    hmap_free(&live);
}

/* ---- checking the replica's replies ---- */

static bool is_scanning(struct store *store, const char *key)
{
    struct store_crdt_collection sb;
    struct item item;

    if (!store_find(store, bytes_of_str(key), &item) || !meta_is_crdt_collection(item.meta))
        return false;
    store_crdt_collection_open_item(&sb, store, &item);
    const bool scans = sb.crdt.bulk.scan != NULL;
    crdt_collection_close(&sb.crdt);
    return scans;
}

static void expect_text(const struct look *l, enum command_id id, struct bytes arg)
{
    struct parsed_reply got;

    if (sites_ask_site(l->s, l->shard, id, l->key->name, arg, &got) &&
        !bytes_equal(got.parts[0].b, buf_bytes(&l->s->text)))
        sites_fail_look(l->s, l->machine, l->key->name, command_by_id(id)->name, &got);
}

static void expect_number(const struct look *l, enum command_id id, struct bytes arg, int64_t n)
{
    l->s->text.len = 0;
    buf_putf(&l->s->text, "%" PRId64, n);
    expect_text(l, id, arg);
}

bool sites_look_at_elements(struct sites *s, uint32_t machine, struct shard *shard, uint32_t key)
{
    static const struct {
        enum command_id count, get;
    } reads[] = {[ITEM_STRING] = {COMMAND_EXISTS, COMMAND_GET},
                 [ITEM_HASH] = {COMMAND_HLEN, COMMAND_HGET},
                 [ITEM_SET] = {COMMAND_SCARD, COMMAND_SISMEMBER},
                 [ITEM_ZSET] = {COMMAND_ZCARD, COMMAND_ZSCORE},
                 [ITEM_LIST] = {COMMAND_LLEN, COMMAND_LINDEX}};
    const struct look l = {s, &s->keys[key], machine, shard};
    const struct typed t = shown_of(&l);
    struct bytes arg = {NULL, 0};
    char rank[I64_TEXT_MAX];

    s->world->report.marks[MARK_mass_scans] += is_scanning(shard->store, l.key->name);
    expect_number(&l, COMMAND_PEXPIRETIME, arg, t.until_ms);
    expect_number(&l, reads[t.type].count, arg, t.count);
    for (uint32_t e = 0, n = 0; e < l.key->n_elements; e++) {
        const struct site_element *x = &l.key->elements[e];

        if (x->type != t.type || is_head(x) || !value_of(&l, x)) continue;
        if (t.type == ITEM_LIST)
            arg = (struct bytes){(const uint8_t *)rank, format_i64(rank, n++)};
        else if (t.type != ITEM_STRING)
            arg = tree_key_member(buf_bytes(&x->field));
        if (unsent_reset(&l, x) != NULL) {
            s->world->report.marks[MARK_mass_resets]++;
            continue;
        }
        if (t.type == ITEM_SET) buf_put_u8(&s->text, '1');
        expect_text(&l, reads[t.type].get, arg);
    }
    return t.count > 0;
}
