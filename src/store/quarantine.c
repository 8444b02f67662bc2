/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the list of a store's corrupt keys and collections. See corruption.h.
 *
 * The list is stored under the storage engine key 'Q' u32be generation. Each entry is:
 *
 *      u64 place   blob suffix
 *
 * The entry of a collection names its page 0, whichever page is corrupt. The entry for
 * orphan pages names page 0 of the tree whose id has all bits set. */
#include "store/quarantine.h"

#include "base/check.h"
#include "base/temporary.h"
#include "data/multi/crdt_collection.h"
#include "store/lost_ranges.h"
#include "store/orphan_pages.h"

/* With more entries than this, the store halts. Lookups search the list linearly. */
enum { ENTRIES_MAX = 4096 };
enum { TREE_ID_BYTES = PAGE_KEY_BYTES - sizeof(uint64_t) };

struct entry_name {
    uint32_t len;
    uint8_t at[SUFFIX_MAX];
};

struct quarantined {
    uint64_t place;
    struct entry_name suffix;
    struct entry_name owner; /* For a collection: its key, if `has_owner` is set. */
    bool has_owner, is_logged;
    /* The log entry that has replaced the corrupt data, or 0. The entry stays in the list
     * until a checkpoint has written the replacement. */
    struct log_index replaced;
};

struct quarantine {
    struct quarantined *at;
    uint32_t n, cap;
    uint32_t n_active; /* The number of entries that are not replaced. */
    bool is_unsaved, is_halt_logged, lacks_records, is_lack_logged;
    struct buf encoded; /* The list that the running checkpoint job writes. */
    struct buf lost;    /* The stored list of lost ranges (lost_ranges.h). */
    bool is_loss_logged;
};

static struct bytes name_bytes(const struct entry_name *name)
{
    return (struct bytes){name->at, name->len};
}

static void name_set(struct entry_name *name, struct bytes b)
{
    name->len = (uint32_t)(b.len < SUFFIX_MAX ? b.len : SUFFIX_MAX);
    if (name->len > 0) memcpy(name->at, b.at, name->len);
}

static enum place_kind kind_of(uint64_t place)
{
    return key_place_kind((struct key_place){place});
}

static struct store *owner_of(struct store *s)
{
    return s->owner != NULL ? s->owner : s;
}

static struct quarantine *list_of(struct store *s)
{
    if (s->quarantine == NULL) {
        s->quarantine = mem_zero(s->config.mem, sizeof *s->quarantine);
        s->quarantine->encoded = s->quarantine->lost = buf_new(s->config.mem);
    }
    return s->quarantine;
}

void quarantine_free(struct store *s)
{
    struct quarantine *q = s->quarantine;

    s->is_halted = false;
    if (q == NULL) return;
    buf_free(&q->encoded);
    buf_free(&q->lost);
    mem_free(s->config.mem, q->at, q->cap * sizeof *q->at);
    mem_free(s->config.mem, q, sizeof *q);
    s->quarantine = NULL;
}

struct store_corruption store_corruption(const struct store *s)
{
    if (LIKELY(s->quarantine == NULL)) return (struct store_corruption){0};
    const uint32_t n_lost = (uint32_t)(s->quarantine->lost.len / LOST_RANGE_BYTES);
    return (struct store_corruption){s->quarantine->n_active + n_lost, s->quarantine->lacks_records,
                                     s->is_halted};
}

uint64_t store_failures(const struct store *s)
{
    return s->failures;
}

bool store_take_failures(struct store *s, uint64_t before)
{
    const bool has_failed = s->failures != before;

    s->failures = before;
    return has_failed;
}

bool store_try(struct store *s, void (*run)(const void *arg), const void *arg)
{
    return unwind_try(&owner_of(s)->unwind, run, arg);
}

void store_unwind(struct store *s)
{
    temporary_abandon(mem_temporary(s->config.mem));
    unwind_now(&owner_of(s)->unwind);
}

void store_set_owner(struct store *s, struct store *owner)
{
    s->owner = owner;
    if (s->is_halted) store_halt(s);
}

void store_halt(struct store *s)
{
    (void)list_of(owner_of(s));
    owner_of(s)->is_halted = true;
}

void quarantine_note_missing(struct store *s)
{
    list_of(s)->lacks_records = true;
}

void quarantine_clear_missing(struct store *s)
{
    if (s->quarantine != NULL) s->quarantine->lacks_records = s->quarantine->is_lack_logged = false;
}

void quarantine_note_lost(struct store *s, struct bytes list)
{
    buf_put(&list_of(s)->lost, list.at, list.len);
}

struct bytes quarantine_lost_ranges(const struct store *s)
{
    return buf_bytes(&s->quarantine->lost);
}

/* ---- entries ---- */

static struct quarantined *find(const struct store *s, const struct data_key *at)
{
    const struct quarantine *q = s->quarantine;

    for (uint32_t i = 0; q != NULL && i < q->n; i++)
        if (q->at[i].place == at->place && bytes_equal(name_bytes(&q->at[i].suffix), at->suffix))
            return &q->at[i];
    return NULL;
}

/* Returns the position of page 0 of the collection whose page keys start with `id`. */
static struct data_key first_page(const uint8_t *id, uint8_t key[PAGE_KEY_BYTES])
{
    const struct bytes name = {key, PAGE_KEY_BYTES};

    memset(key, 0, PAGE_KEY_BYTES);
    memcpy(key, id, TREE_ID_BYTES);
    return (struct data_key){page_place_of(name).v, name};
}

static struct data_key orphan_pages_entry(uint8_t key[PAGE_KEY_BYTES])
{
    uint8_t id[TREE_ID_BYTES];

    memset(id, UINT8_MAX, sizeof id);
    return first_page(id, key);
}

static struct quarantined *find_orphan_pages(const struct store *s)
{
    uint8_t key[PAGE_KEY_BYTES];
    const struct data_key at = orphan_pages_entry(key);

    return find(s, &at);
}

static bool is_page(const struct data_key *at)
{
    return kind_of(at->place) == PLACE_PAGE && at->suffix.len == PAGE_KEY_BYTES;
}

/* Returns true for the system items that decide about requests for any key. */
static bool is_essential(uint64_t place)
{
    static const uint8_t kinds[] = {SYSTEM_CLOSED, SYSTEM_TXN, SYSTEM_BUCKET};

    for (size_t i = 0; i < sizeof kinds; i++)
        if (place >= system_kind_place(kinds[i]).v &&
            place < system_kind_place((uint8_t)(kinds[i] + 1)).v)
            return true;
    return false;
}

void quarantine_add(struct store *s, const struct data_key *item)
{
    uint8_t key[PAGE_KEY_BYTES];
    const struct data_key at = is_page(item) ? first_page(item->suffix.at, key) : *item;
    struct quarantine *q = list_of(s);

    if (find(s, &at) != NULL) return;
    if (is_essential(at.place) || q->n == ENTRIES_MAX) store_halt(s);
    if (q->n == ENTRIES_MAX) return;
    if (q->n == q->cap) {
        const uint32_t cap = q->cap == 0 ? 1 : 2 * q->cap;
        q->at = mem_resize(s->config.mem, q->at, q->cap * sizeof *q->at, cap * sizeof *q->at);
        q->cap = cap;
    }
    q->at[q->n] = (struct quarantined){.place = at.place};
    name_set(&q->at[q->n++].suffix, at.suffix);
    q->n_active++;
    q->is_unsaved = true;
}

void store_note_orphan_pages(struct store *s)
{
    uint8_t key[PAGE_KEY_BYTES];
    const struct data_key at = orphan_pages_entry(key);

    quarantine_add(s, &at);
}

void store_accept_orphan_pages(struct store *s)
{
    struct quarantine *q = s->quarantine;
    struct quarantined *e = find_orphan_pages(s);

    if (e == NULL || e->replaced.v != 0) return;
    *e = q->at[--q->n];
    q->n_active--;
    q->is_unsaved = true;
}

void quarantine_count_failure(struct store *s)
{
    s->failures++;
    if (s->owner != NULL) store_halt(s);
}

void quarantine_fail(struct store *s, const struct data_key *at)
{
    quarantine_add(s, at);
    quarantine_count_failure(s);
}

bool quarantine_has_record(const struct store *s, const struct data_key *at)
{
    /* A collection's pages stay readable, so that they can be swept. */
    return kind_of(at->place) != PLACE_PAGE && find(s, at) != NULL;
}

uint32_t item_tree_ids(struct store *s, const struct item *item, struct tree_id ids[ITEM_TREES_MAX])
{
    bool has_pages = false;
    uint32_t n = 0;

    if (item_has_fields(item->type))
        return collection_id(item->value, ids, &has_pages) && has_pages;
    if (!meta_is_crdt_collection(item->meta) || item->value.at == NULL) return 0;

    struct crdt_collection b;
    static_assert(ITEM_TREES_MAX == 1 + CRDT_COLLECTION_TYPES, "all trees fit");
    crdt_collection_open(&b, item->value, &(struct crdt_collection_pages){0}, s->config.mem);
    if (b.cells.c.tree.last > 0) ids[n++] = b.cells.c.id;
    for (uint32_t i = 0; i < CRDT_COLLECTION_TYPES; i++)
        if (b.types[i].c.tree.last > 0) ids[n++] = b.types[i].c.id;
    crdt_collection_close(&b);
    return n;
}

bool quarantine_has_collection(struct store *s, struct bytes key, const struct item *item)
{
    struct tree_id ids[ITEM_TREES_MAX];
    uint8_t page[PAGE_KEY_BYTES];
    const struct bytes name = {page, sizeof page};

    if (s->quarantine->n == 0) return false;
    for (uint32_t i = item_tree_ids(s, item, ids); i-- > 0;) {
        page_key(page, ids[i], 0);
        struct quarantined *e = find(s, &(struct data_key){page_place_of(name).v, name});
        if (e == NULL) continue;
        if (!e->has_owner) e->is_logged = false;
        e->has_owner = true;
        name_set(&e->owner, key);
        quarantine_count_failure(s);
        return true;
    }
    return false;
}

bool store_is_readable(struct store *s, struct bytes key)
{
    const uint64_t before = s->failures;
    struct item item;

    (void)store_find(s, key, &item);
    return !store_take_failures(s, before);
}

static void replace(struct quarantine *q, struct quarantined *e, struct log_index index)
{
    if (e == NULL || e->replaced.v != 0) return;
    e->replaced = index;
    q->n_active--;
    q->is_unsaved = true;
}

void quarantine_commit(struct store *s, const struct node *n)
{
    struct quarantine *q = s->quarantine;
    const struct bytes key = node_key(n);
    uint8_t room[SUFFIX_MAX];

    if (n->what == NODE_WIPE) {
        for (uint32_t i = 0; i < q->n; i++)
            replace(q, &q->at[i], node_change(n));
        q->is_unsaved |= q->lost.len > 0;
        return;
    }
    if (q->n_active == 0 || kind_of(n->place) == PLACE_PAGE) return;
    replace(q, find(s, &(struct data_key){n->place, suffix_of(key, room)}), node_change(n));
    if (node_is_system(n) && key.len == 1 + TREE_ID_BYTES && key.at[0] == SYSTEM_DEAD) {
        const struct data_key page = first_page(key.at + 1, room);
        replace(q, find(s, &page), node_change(n));
    }
}

/* ---- reports of other readers ---- */

/* Returns true if a checkpoint will replace the item, or the sweep will delete it. */
static bool is_obsolete(struct store *s, const struct data_key *at)
{
    uint8_t dead[1 + TREE_ID_BYTES] = {SYSTEM_DEAD};
    struct item item;
    bool hidden;

    if (s->memtable->wiped || (s->frozen != NULL && s->frozen->wiped)) return true;
    const struct node *n = committed_find(s, at->place, at->suffix, &hidden);
    if (n != NULL && node_change(n).v > s->root.index.v) return true;
    if (!is_page(at)) return false;
    memcpy(dead + 1, at->suffix.at, TREE_ID_BYTES);
    return store_find_system(s, (struct bytes){dead, sizeof dead}, &item);
}

/* Returns false if a checkpoint has replaced the record since the report's author read
 * it. */
static bool is_still_corrupt(const struct store *s, struct bytes ekey)
{
    const struct kv kv = s->config.kv;
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    struct bytes value;
    struct record r;

    const bool is_corrupt = kv.ops->get(reader, ekey, &value) &&
                            (ekey.at[0] == 'D' ? !record_decode(value, &r) : kv_is_corrupt(value));
    kv.ops->reader_close(kv.engine, reader);
    return is_corrupt;
}

bool store_report_corrupt(struct store *s, struct bytes ekey)
{
    const bool is_piece = ekey_is_of(ekey, 'P', s->root.gen);
    struct data_key at = {0};

    if (!is_piece && !ekey_is_of(ekey, 'D', s->root.gen)) return false;
    if (ekey.len == 1 + sizeof s->root.gen) {
        quarantine_note_missing(s);
        return true;
    }
    if (data_key_decode(ekey, &at) && is_piece && at.suffix.len >= sizeof(uint32_t))
        at.suffix.len -= sizeof(uint32_t);
    if (!is_obsolete(s, &at) && is_still_corrupt(s, ekey)) quarantine_add(s, &at);
    return true;
}

bool store_next_finding(struct store *s, struct store_finding *out)
{
    struct quarantine *q = s->quarantine;

    if (LIKELY(q == NULL)) return false;
    for (struct quarantined *e = q->at; q->n > 0 && e < q->at + q->n; e++) {
        const enum place_kind kind = kind_of(e->place);
        if (e->is_logged) continue;
        e->is_logged = true;
        if (e == find_orphan_pages(s)) continue;
        *out = (struct store_finding){FOUND_KEY, name_bytes(e->has_owner ? &e->owner : &e->suffix)};
        if (out->key.len > STORE_KEY_INLINE) out->key.len = STORE_KEY_INLINE;
        if (kind == PLACE_SYSTEM) out->kind = FOUND_SYSTEM;
        if (kind == PLACE_PAGE && !e->has_owner) out->kind = FOUND_COLLECTION;
        return true;
    }
    if (q->lost.len > 0 && !q->is_loss_logged) {
        q->is_loss_logged = true;
        *out = (struct store_finding){.kind = FOUND_LOSS};
        return true;
    }
    if (q->lacks_records && !q->is_lack_logged) {
        q->is_lack_logged = true;
        *out = (struct store_finding){.kind = FOUND_MISSING};
        return true;
    }
    if (!s->is_halted || q->is_halt_logged) return false;
    q->is_halt_logged = true;
    *out = (struct store_finding){.kind = FOUND_HALT};
    return true;
}

/* ---- saving the list ---- */

bool store_quarantine_is_unsaved(const struct store *s)
{
    return UNLIKELY(s->quarantine != NULL) && s->quarantine->is_unsaved;
}

bool store_checkpoint_is_tainted(const struct store *s)
{
    return s->quarantine != NULL &&
           (s->quarantine->n > 0 || s->quarantine->lost.len > 0 || s->is_halted);
}

void quarantine_load(struct store *s)
{
    struct data_key at;
    struct bytes value;
    struct ekey key;

    ekey_kind(&key, 'Q', s->root.gen);
    if (s->root.gen == 0 || !s->config.kv.ops->get(s->reader, ekey_bytes(&key), &value)) return;
    if (kv_is_corrupt(value)) {
        store_halt(s);
        return;
    }
    for (struct cursor in = cursor_of(value); get_u64(&in, &at.place) && get_blob(&in, &at.suffix);)
        quarantine_add(s, &at);
    list_of(s)->is_unsaved = false;
}

static bool is_in_checkpoint(struct log_index change, const struct root *root)
{
    return change.v != 0 && change.v <= root->index.v;
}

void quarantine_begin_save(struct store *s)
{
    struct quarantine *q = s->quarantine;

    q->encoded.len = 0;
    q->is_unsaved = false;
    /* After a wipe, the checkpoint contains none of the old records. */
    for (uint32_t i = 0; i < q->n && !s->frozen->wiped; i++) {
        if (is_in_checkpoint(q->at[i].replaced, &s->frozen_root)) continue;
        q->is_unsaved |= q->at[i].replaced.v != 0;
        buf_put_u64(&q->encoded, q->at[i].place);
        buf_put_blob(&q->encoded, name_bytes(&q->at[i].suffix));
    }
    s->job->quarantine = buf_bytes(&q->encoded);
    s->job->saves_quarantine = true;
}

int quarantine_write(const struct job *job, const struct batch *b)
{
    struct ekey key;

    if (!job->saves_quarantine) return 0;
    ekey_kind(&key, 'Q', b->gen);
    return job->quarantine.len > 0 ? b->ops->put(b->txn, ekey_bytes(&key), job->quarantine)
                                   : b->ops->remove(b->txn, ekey_bytes(&key));
}

void quarantine_end_save(struct store *s, bool is_new_generation)
{
    struct quarantine *q = s->quarantine;
    uint32_t kept = 0;

    q->n_active = 0;
    for (uint32_t i = 0; i < q->n && !is_new_generation; i++) {
        if (is_in_checkpoint(q->at[i].replaced, &s->root)) continue;
        q->n_active += q->at[i].replaced.v == 0;
        q->at[kept++] = q->at[i];
    }
    q->n = kept;
    if (is_new_generation) buf_free(&q->lost);
}
