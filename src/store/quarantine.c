/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps the list of a store's corrupt keys and collections. See corruption.h.
 *
 * The list is stored under the storage engine key 'Q' u32be generation. Each entry is:
 *
 *      u64 position   blob suffix
 *
 * The entry of a collection names its page 0, whichever page is corrupt. The entry for orphan pages
 * names page 0 of the tree whose id has all bits set. */
#include "store/quarantine.h"

#include "base/check.h"
#include "base/temporary.h"
#include "crdt/array_insert.h"
#include "data/multi/crdt_collection.h"
#include "store/lost_ranges.h"
#include "store/orphan_pages.h"

/* With more entries than this, the store halts. Lookups search the list linearly. */
enum { ENTRIES_MAX = 4096 };
enum { TREE_ID_BYTES = PAGE_KEY_BYTES - sizeof(uint64_t) };

struct quarantine_entry {
    uint64_t position;
    struct engine_key suffix;
    struct engine_key owner; /* For a collection: its user key, if `has_owner` is set. */
    bool has_owner, is_logged;
    /* The log index of the write that replaced the corrupt data, or 0. This quarantine entry stays
     * in the list until a checkpoint has written the replacement. */
    struct log_index replaced_at;
};

struct quarantine {
    struct quarantine_entry *entries;
    uint32_t n, cap;
    /* The number of quarantine entries whose corrupt data has not been replaced yet. */
    uint32_t n_active;
    bool is_unsaved, is_halt_logged, has_missing_records, is_missing_logged;
    struct buf encoded;     /* The list that the running checkpoint job writes. */
    struct buf lost_ranges; /* The stored list of lost ranges (lost_ranges.h). */
    bool is_loss_logged;
};

static enum position_kind item_kind_at(uint64_t position)
{
    return key_position_kind((struct key_position){position});
}

static struct store *owning_store(struct store *s)
{
    return s->owner != NULL ? s->owner : s;
}

static struct quarantine *get_or_create_quarantine(struct store *s)
{
    if (s->quarantine == NULL) {
        s->quarantine = mem_alloc_zeroed(s->config.mem, sizeof *s->quarantine);
        s->quarantine->encoded = s->quarantine->lost_ranges = buf_new(s->config.mem);
    }
    return s->quarantine;
}

void quarantine_free(struct store *s)
{
    struct quarantine *q = s->quarantine;

    s->is_halted = false;
    if (q == NULL) return;
    buf_free(&q->encoded);
    buf_free(&q->lost_ranges);
    mem_free(s->config.mem, q->entries, q->cap * sizeof *q->entries);
    mem_free(s->config.mem, q, sizeof *q);
    s->quarantine = NULL;
}

struct store_corruption store_corruption_status(const struct store *s)
{
    if (LIKELY(s->quarantine == NULL)) return (struct store_corruption){0};
    const uint32_t n_lost = (uint32_t)(s->quarantine->lost_ranges.len / LOST_RANGE_BYTES);
    return (struct store_corruption){s->quarantine->n_active + n_lost,
                                     s->quarantine->has_missing_records, s->is_halted};
}

uint64_t store_read_failure_count(const struct store *s)
{
    return s->n_read_failures;
}

bool store_clear_failures_since(struct store *s, uint64_t before)
{
    const bool has_failed = s->n_read_failures != before;

    s->n_read_failures = before;
    return has_failed;
}

bool store_try_read(struct store *s, void (*run)(const void *arg), const void *arg)
{
    return unwind_try(&owning_store(s)->unwind, run, arg);
}

void store_swap_call_state(struct store *s, struct unwind *unwind, struct kv_deferral *deferral)
{
    const struct unwind own_unwind = s->unwind;
    const struct kv_deferral own_deferral = s->deferral;

    s->unwind = *unwind;
    s->deferral.is_allowed = deferral->is_allowed;
    s->deferral.has_deferred = deferral->has_deferred;
    *unwind = own_unwind;
    *deferral = own_deferral;
}

void store_unwind(struct store *s)
{
    temporary_mark_abandoned(mem_temporary(s->config.mem));
    unwind_throw(&owning_store(s)->unwind);
}

void store_set_owner(struct store *s, struct store *owner)
{
    s->owner = owner;
    if (s->is_halted) store_halt(s);
}

void store_halt(struct store *s)
{
    (void)get_or_create_quarantine(owning_store(s));
    owning_store(s)->is_halted = true;
}

void quarantine_flag_missing_records(struct store *s)
{
    get_or_create_quarantine(s)->has_missing_records = true;
}

void quarantine_clear_missing_records(struct store *s)
{
    if (s->quarantine != NULL)
        s->quarantine->has_missing_records = s->quarantine->is_missing_logged = false;
}

void quarantine_set_lost_ranges(struct store *s, struct bytes list)
{
    buf_put(&get_or_create_quarantine(s)->lost_ranges, list.at, list.len);
}

struct bytes quarantine_lost_ranges(const struct store *s)
{
    return buf_bytes(&s->quarantine->lost_ranges);
}

/* ---- entries ---- */

static struct quarantine_entry *find_entry(const struct store *s, const struct data_key *at)
{
    const struct quarantine *q = s->quarantine;

    for (uint32_t i = 0; q != NULL && i < q->n; i++)
        if (q->entries[i].position == at->position &&
            bytes_equal(engine_key_bytes(&q->entries[i].suffix), at->suffix))
            return &q->entries[i];
    return NULL;
}

/* Returns the key of page 0 of the collection `id`. The key's bytes are written to `key`. */
static struct data_key first_page_key(const uint8_t *id, uint8_t key[PAGE_KEY_BYTES])
{
    const struct bytes name = {key, PAGE_KEY_BYTES};

    memset(key, 0, PAGE_KEY_BYTES);
    memcpy(key, id, TREE_ID_BYTES);
    return (struct data_key){page_position_of(name).v, name};
}

static struct data_key orphan_pages_entry(uint8_t key[PAGE_KEY_BYTES])
{
    return page_data_key((struct tree_id){UINT64_MAX, UINT32_MAX}, 0, key);
}

static struct quarantine_entry *find_orphan_pages(const struct store *s)
{
    uint8_t key[PAGE_KEY_BYTES];
    const struct data_key at = orphan_pages_entry(key);

    return find_entry(s, &at);
}

static bool is_page(const struct data_key *at)
{
    return item_kind_at(at->position) == POSITION_PAGE && at->suffix.len == PAGE_KEY_BYTES;
}

/* Returns true for the system items that can affect a request for any key: closed prefixes,
 * transactions and Paxos acceptor state. */
static bool is_essential_system_item(uint64_t position)
{
    static const uint8_t kinds[] = {SYSTEM_CLOSED_PREFIX, SYSTEM_TXN, SYSTEM_ACCEPTOR};

    for (size_t i = 0; i < sizeof kinds; i++)
        if (position >= system_kind_start(kinds[i]).v &&
            position < system_kind_start((uint8_t)(kinds[i] + 1)).v)
            return true;
    return false;
}

/* Puts an item into quarantine, as quarantine_add_failed_read() does, but counts no failed read. */
static void quarantine_add(struct store *s, const struct data_key *item)
{
    uint8_t key[PAGE_KEY_BYTES];
    const struct data_key at = is_page(item) ? first_page_key(item->suffix.at, key) : *item;

    if (s->deferral.has_deferred || find_entry(s, &at) != NULL) return;
    struct quarantine *q = get_or_create_quarantine(s);
    if (is_essential_system_item(at.position) || q->n == ENTRIES_MAX) store_halt(s);
    if (q->n == ENTRIES_MAX) return;
    q->entries = array_insert_gap(s->config.mem, q->entries, &q->n, &q->cap, q->n,
                                  sizeof *q->entries);
    q->entries[q->n - 1] = (struct quarantine_entry){.position = at.position};
    engine_key_set(&q->entries[q->n - 1].suffix, at.suffix);
    q->n_active++;
    q->is_unsaved = true;
}

void store_flag_orphan_pages(struct store *s)
{
    uint8_t key[PAGE_KEY_BYTES];
    const struct data_key at = orphan_pages_entry(key);

    quarantine_add(s, &at);
}

void store_accept_orphan_pages(struct store *s)
{
    struct quarantine *q = s->quarantine;
    struct quarantine_entry *e = find_orphan_pages(s);

    if (e == NULL || e->replaced_at.v != 0) return;
    *e = q->entries[--q->n];
    q->n_active--;
    q->is_unsaved = true;
}

void quarantine_count_failure(struct store *s)
{
    s->n_read_failures++;
    if (s->owner != NULL && !s->deferral.has_deferred) store_halt(s);
}

void quarantine_add_failed_read(struct store *s, const struct data_key *at)
{
    quarantine_add(s, at);
    quarantine_count_failure(s);
}

bool quarantine_has_record(const struct store *s, const struct data_key *at)
{
    /* A collection in quarantine keeps its pages readable, so that they can be deleted. */
    return item_kind_at(at->position) != POSITION_PAGE && find_entry(s, at) != NULL;
}

uint32_t item_tree_ids(struct store *s, const struct item *item, struct tree_id ids[ITEM_TREES_MAX])
{
    bool has_pages = false;
    uint32_t n = 0;

    if (item_is_tree_type(item->type))
        return collection_read_id(item->value, ids, &has_pages) && has_pages;
    if (!meta_is_crdt_collection(item->meta) || item->value.at == NULL) return 0;

    struct crdt_collection b;
    static_assert(ITEM_TREES_MAX == 1 + CRDT_COLLECTION_TYPES, "all trees fit");
    crdt_collection_open(&b, item->value, &(struct crdt_collection_pages){0}, s->config.mem);
    if (b.cells.c.tree.last_page_number > 0) ids[n++] = b.cells.c.id;
    for (uint32_t i = 0; i < CRDT_COLLECTION_TYPES; i++)
        if (crdt_collection_is_type_open(&b, crdt_type_at_index(i)) &&
            b.types[i].c.tree.last_page_number > 0)
            ids[n++] = b.types[i].c.id;
    crdt_collection_close(&b);
    return n;
}

bool quarantine_has_collection(struct store *s, struct bytes key, const struct item *item)
{
    struct tree_id ids[ITEM_TREES_MAX];
    uint8_t page[PAGE_KEY_BYTES];

    if (s->quarantine->n == 0) return false;
    for (uint32_t i = item_tree_ids(s, item, ids); i-- > 0;) {
        const struct data_key at = page_data_key(ids[i], 0, page);
        struct quarantine_entry *e = find_entry(s, &at);
        if (e == NULL) continue;
        if (!e->has_owner) e->is_logged = false;
        e->has_owner = true;
        engine_key_set(&e->owner, key);
        quarantine_count_failure(s);
        return true;
    }
    return false;
}

bool store_is_key_readable(struct store *s, struct bytes key)
{
    const uint64_t before = s->n_read_failures;
    struct item item;

    (void)store_find(s, key, &item);
    return !store_clear_failures_since(s, before);
}

static void mark_entry_replaced(struct quarantine *q, struct quarantine_entry *e,
                                struct log_index index)
{
    if (e == NULL || e->replaced_at.v != 0) return;
    e->replaced_at = index;
    q->n_active--;
    q->is_unsaved = true;
}

void quarantine_on_commit(struct store *s, const struct node *n)
{
    struct quarantine *q = s->quarantine;
    const struct bytes key = node_key(n);
    uint8_t scratch[KEY_SUFFIX_MAX];

    if (n->kind == NODE_WIPE) {
        for (uint32_t i = 0; i < q->n; i++)
            mark_entry_replaced(q, &q->entries[i], node_changed_at(n));
        q->is_unsaved |= q->lost_ranges.len > 0;
        return;
    }
    if (q->n_active == 0 || item_kind_at(n->position) == POSITION_PAGE) return;
    mark_entry_replaced(
        q, find_entry(s, &(struct data_key){n->position, engine_key_suffix(key, scratch)}),
        node_changed_at(n));
    if (node_is_system(n) && key.len == 1 + TREE_ID_BYTES && key.at[0] == SYSTEM_DELETED_TREE) {
        const struct data_key page = first_page_key(key.at + 1, scratch);
        mark_entry_replaced(q, find_entry(s, &page), node_changed_at(n));
    }
}

/* ---- reports of other readers ---- */

/* Returns true if a checkpoint will replace the item, or a background cleanup (sweep) will delete
 * it. */
static bool is_obsolete(struct store *s, const struct data_key *at)
{
    uint8_t deleted_key[1 + TREE_ID_BYTES] = {SYSTEM_DELETED_TREE};
    struct item item;
    bool is_definitive;

    if (store_is_engine_wiped(s)) return true;
    const struct node *n = store_find_committed_node(s, at->position, at->suffix, &is_definitive);
    if (n != NULL && node_changed_at(n).v > s->root.index.v) return true;
    if (!is_page(at)) return false;
    memcpy(deleted_key + 1, at->suffix.at, TREE_ID_BYTES);
    return store_find_system_item(s, (struct bytes){deleted_key, sizeof deleted_key}, &item);
}

/* Returns false if a checkpoint has replaced the record since it was found to be corrupt. */
static bool is_still_corrupt(const struct store *s, struct bytes stored_key)
{
    const struct kv kv = s->config.kv;
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);
    struct bytes value;
    struct item_record r;

    const bool is_corrupt = kv.ops->get(reader, stored_key, &value) &&
                            (stored_key.at[0] == 'D' ? !record_decode(value, &r)
                                                     : kv_is_corrupt(value));
    kv.ops->reader_close(kv.engine, reader);
    return is_corrupt;
}

bool store_report_corrupt(struct store *s, struct bytes stored_key)
{
    const bool is_piece = engine_key_has_prefix(stored_key, 'P', s->root.gen);
    struct data_key at = {0};

    if (!is_piece && !engine_key_has_prefix(stored_key, 'D', s->root.gen)) return false;
    if (stored_key.len == 1 + sizeof s->root.gen) {
        quarantine_flag_missing_records(s);
        return true;
    }
    if (data_key_decode(stored_key, &at) && is_piece && at.suffix.len >= sizeof(uint32_t))
        at.suffix.len -= sizeof(uint32_t);
    if (!is_obsolete(s, &at) && is_still_corrupt(s, stored_key)) quarantine_add(s, &at);
    return true;
}

bool store_next_corruption_event(struct store *s, struct corruption_event *out)
{
    struct quarantine *q = s->quarantine;

    if (LIKELY(q == NULL)) return false;
    for (struct quarantine_entry *e = q->entries; q->n > 0 && e < q->entries + q->n; e++) {
        const enum position_kind kind = item_kind_at(e->position);
        if (e->is_logged) continue;
        e->is_logged = true;
        if (e == find_orphan_pages(s)) continue;
        *out = (struct corruption_event){CORRUPTION_KEY,
                                         engine_key_bytes(e->has_owner ? &e->owner : &e->suffix)};
        if (out->key.len > STORE_INLINE_KEY_MAX) out->key.len = STORE_INLINE_KEY_MAX;
        if (kind == POSITION_SYSTEM) out->kind = CORRUPTION_SYSTEM_ITEM;
        if (kind == POSITION_PAGE && !e->has_owner) out->kind = CORRUPTION_COLLECTION;
        return true;
    }
    if (q->lost_ranges.len > 0 && !q->is_loss_logged) {
        q->is_loss_logged = true;
        *out = (struct corruption_event){.kind = CORRUPTION_LOST_RANGES};
        return true;
    }
    if (q->has_missing_records && !q->is_missing_logged) {
        q->is_missing_logged = true;
        *out = (struct corruption_event){.kind = CORRUPTION_MISSING_RECORDS};
        return true;
    }
    if (!s->is_halted || q->is_halt_logged) return false;
    q->is_halt_logged = true;
    *out = (struct corruption_event){.kind = CORRUPTION_HALTED};
    return true;
}

/* ---- saving the list ---- */

bool store_quarantine_is_unsaved(const struct store *s)
{
    return UNLIKELY(s->quarantine != NULL) && s->quarantine->is_unsaved;
}

bool store_checkpoint_is_corrupt(const struct store *s)
{
    return s->quarantine != NULL &&
           (s->quarantine->n > 0 || s->quarantine->lost_ranges.len > 0 || s->is_halted);
}

void quarantine_load(struct store *s)
{
    struct data_key at;
    struct bytes value;
    struct engine_key key;

    engine_key_for_prefix(&key, 'Q', s->root.gen);
    if (s->root.gen == 0 || !s->config.kv.ops->get(s->reader, engine_key_bytes(&key), &value))
        return;
    if (kv_is_corrupt(value)) {
        store_halt(s);
        return;
    }
    for (struct cursor in = cursor_of(value);
         get_u64(&in, &at.position) && get_blob(&in, &at.suffix);)
        quarantine_add(s, &at);
    get_or_create_quarantine(s)->is_unsaved = false;
}

static bool is_in_checkpoint(struct log_index changed_at_index, const struct root_record *root)
{
    return changed_at_index.v != 0 && changed_at_index.v <= root->index.v;
}

void quarantine_begin_save(struct store *s)
{
    struct quarantine *q = s->quarantine;

    q->encoded.len = 0;
    q->is_unsaved = false;
    /* Save no entries after FLUSHALL, because the checkpoint has none of the old records. */
    for (uint32_t i = 0; i < q->n && !s->frozen->wiped; i++) {
        if (is_in_checkpoint(q->entries[i].replaced_at, &s->frozen_root)) continue;
        q->is_unsaved |= q->entries[i].replaced_at.v != 0;
        buf_put_u64(&q->encoded, q->entries[i].position);
        buf_put_blob(&q->encoded, engine_key_bytes(&q->entries[i].suffix));
    }
    s->job->quarantine = buf_bytes(&q->encoded);
    s->job->saves_quarantine = true;
}

int quarantine_write_list(const struct store_job *job, const struct engine_batch *b)
{
    struct engine_key key;

    if (!job->saves_quarantine) return 0;
    engine_key_for_prefix(&key, 'Q', b->gen);
    return job->quarantine.len > 0 ? b->ops->put(b->txn, engine_key_bytes(&key), job->quarantine)
                                   : b->ops->remove(b->txn, engine_key_bytes(&key));
}

void quarantine_end_save(struct store *s, bool is_new_generation)
{
    struct quarantine *q = s->quarantine;
    uint32_t n_retained = 0;

    q->n_active = 0;
    for (uint32_t i = 0; i < q->n && !is_new_generation; i++) {
        if (is_in_checkpoint(q->entries[i].replaced_at, &s->root)) continue;
        q->n_active += q->entries[i].replaced_at.v == 0;
        q->entries[n_retained++] = q->entries[i];
    }
    q->n = n_retained;
    if (is_new_generation) buf_free(&q->lost_ranges);
}
