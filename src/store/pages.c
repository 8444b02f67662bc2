/* SPDX-License-Identifier: Apache-2.0 */
/* Stores collections (hashes, sets, lists and so on), each of which is a B+tree. A change
 * to an element is applied to the tree. The changed pages and the key's record are then
 * staged, that is, added to the store's uncommitted changes like any other write. This
 * file also removes the pages of deleted collections. */
#include "base/check.h"
#include "base/in_steps.h"
#include "data/collection/collection.h"
#include "store/fetch.h"
#include "store/orphan_pages.h"
#include "store/page_undo.h"
#include "store/quarantine.h"

enum { PAGE_VISIT_WORK = 8 }; /* In the units of base/coroutine.h. */

/* The context of the B+tree callbacks (struct tree_pages) while one effect is applied to a
 * collection. */
struct page_writer {
    struct store *s;
    struct log_index index;
    struct tree_id id;
    /* The effect being applied. If its value is in a block, the value can be shared instead of
     * copied. */
    const struct effect *e;
    /* The log entry being applied is already committed and cannot be undone, so the
     * collection's committed B+tree pages may be modified in place. */
    bool is_final;
    /* The version of the collection's record that this log entry has staged, or NULL. The
     * root page inside that version is edited in place. */
    struct node *record;
    uint64_t record_position;
};

static NOT_INLINED void cache_first_page_position(struct collection_cache *h, struct tree_id id)
{
    uint64_t position = h->previous_first_position;
    uint8_t key[PAGE_KEY_BYTES];

    if (position == 0 || h->previous_tree.entry != id.entry || h->previous_tree.nth != id.nth) {
        page_key_encode(key, id, 0);
        position = page_position_of((struct bytes){key, sizeof key}).v;
    }
    h->previous_tree = h->last_tree;
    h->previous_first_position = h->first_page_position;
    h->last_tree = id;
    h->first_page_position = position;
}

uint64_t store_page_position(struct store *s, struct tree_id id, uint64_t number)
{
    struct collection_cache *h = &s->collection_cache;

    if (UNLIKELY(h->first_page_position == 0 || h->last_tree.entry != id.entry ||
                 h->last_tree.nth != id.nth))
        cache_first_page_position(h, id);
    return page_position_at(h->first_page_position, number);
}

/* Looks up a page in the collection cache, and returns its node or NULL. Each command needs several
 * pages, so this lookup avoids even building the page's key. */
static inline struct node *find_cached_page(struct store *s, struct tree_id id, uint64_t number)
{
    struct node *n = collection_cache_at(&s->collection_cache, store_page_position(s, id, number));

    return n != NULL && page_key_matches(n->data, id, number) ? n : NULL;
}

/* Returns the newest in-memory version (node) of page `number` of the collection `id`, or
 * NULL if there is none. The node holds a B+tree page, a large element value or a
 * deletion marker. */
static NOT_INLINED struct node *find_page_in_memory(struct store *s, struct tree_id id,
                                                    uint64_t number)
{
    uint8_t key[PAGE_KEY_BYTES];
    bool is_definitive;

    page_key_encode(key, id, number);
    return store_find_newest_node(s, store_page_position(s, id, number),
                                  (struct bytes){key, sizeof key}, &is_definitive);
}

struct bytes store_peek_page(struct store *s, struct tree_id id, uint64_t number)
{
    const struct node *n = find_cached_page(s, id, number);

    if (n == NULL) n = find_page_in_memory(s, id, number);
    return n != NULL && node_type(n) == ITEM_PAGE ? node_page(n) : (struct bytes){NULL, 0};
}

/* Returns a B+tree page that the collection refers to and that must therefore exist. The storage
 * engine is searched even if node_memory.has_all_keys is set. That flag does not cover pages: some
 * pages, such as those of lists, are evicted from memory without clearing the flag. */
static NOT_INLINED struct bytes find_required_page(struct store *s, struct tree_id id,
                                                   uint64_t number)
{
    const struct node *n = find_page_in_memory(s, id, number);
    uint8_t key[PAGE_KEY_BYTES];
    struct item item;

    check(n == NULL || n->kind == NODE_RECORD);
    if (n != NULL) return node_value(n);
    page_key_encode(key, id, number);
    const uint64_t position = store_page_position(s, id, number);
    if (!store_find_item_in_engine(s, position, (struct bytes){key, sizeof key}, &item))
        quarantine_and_unwind(s, position, (struct bytes){key, sizeof key});
    return item.value;
}

struct bytes store_get_page(struct store *s, struct tree_id id, uint64_t number)
{
    const struct node *n = find_cached_page(s, id, number);

    return n != NULL ? node_page(n) : find_required_page(s, id, number);
}

struct tree_search_cache *store_search_cache(struct store *s)
{
    return &collection_cache_get_or_create(s)->search_cache;
}

void store_read_page(struct store *s, struct tree_id id, uint64_t number, struct buf *out)
{
    const struct bytes value = store_get_page(s, id, number);
    uint8_t key[PAGE_KEY_BYTES];

    page_key_encode(key, id, number);
    if (value.at != NULL || value.len == 0)
        buf_put(out, value.at, value.len);
    else
        store_read_at_position(s, store_page_position(s, id, number),
                               (struct bytes){key, sizeof key}, 0, value.len, out);
}

/* ---- staging ---- */

/* A coroutine can be suspended or abandoned here, as it can be at a corrupt page. So one effect may
 * change any number of pages. */
static struct bytes on_find_page(void *ctx, uint64_t number)
{
    const struct page_writer *writer = ctx;

    writer->s->n_page_visits++;
    coroutine_charge(writer->s->config.mem, PAGE_VISIT_WORK);
    return store_get_page(writer->s, writer->id, number);
}

/* Counts the elements of a leaf through which an effect has iterated. */
static void on_next_leaf(void *ctx)
{
    enum { VISITS_PER_LEAF = 64 };
    const struct page_writer *writer = ctx;

    writer->s->n_page_visits += VISITS_PER_LEAF;
    coroutine_add_work(writer->s->config.mem, VISITS_PER_LEAF * PAGE_VISIT_WORK);
}

static struct bytes on_peek_page(void *ctx, uint64_t number)
{
    const struct page_writer *writer = ctx;

    return store_peek_page(writer->s, writer->id, number);
}

static struct node *stage_page(const struct page_writer *writer, uint64_t number,
                               enum item_type type, struct bytes content, size_t extra_bytes)
{
    const struct effect *e = writer->e;
    uint8_t key[PAGE_KEY_BYTES];

    page_key_encode(key, writer->id, number);
    const struct bytes at = {key, sizeof key};
    coroutine_add_work(writer->s->config.mem,
                       PAGE_VISIT_WORK + min_u64(content.len, BLOCK_BYTES_MIN) / BYTES_PER_WORK);
    return store_stage_node(writer->s,
                            &(struct node_content){
                                .kind = type != ITEM_NONE ? NODE_RECORD : NODE_DELETED,
                                .position = store_page_position(writer->s, writer->id, number),
                                .key = at,
                                .value = content,
                                .extra_bytes = (uint32_t)extra_bytes,
                                .block = content.at == e->value.at ? e->block : NULL,
                                .type = type,
                                .changed_at_index = writer->index,
                            });
}

/* Returns true if `n`, an in-memory version of a page or collection record, is an
 * uncommitted change of the log entry being applied. That entry may then modify `n` in
 * place. */
static inline bool is_staged_by_this_entry(const struct page_writer *writer, const struct node *n)
{
    return n != NULL && collection_cache_is_staged(&writer->s->collection_cache, n->position) &&
           node_changed_at(n).v == writer->index.v;
}

/* Prepares the committed B+tree page `n` for modification in place and adds it to the
 * memtable. This avoids copying the page into the uncommitted changes and back. Returns
 * false unless the log entry being applied is already committed, no checkpoint is writing
 * the page, and `len` bytes fit into `n`. */
static inline bool prepare_in_place_edit(const struct page_writer *writer, struct node *n,
                                         size_t len)
{
    struct store *s = writer->s;

    if (!writer->is_final || collection_cache_is_staged(&s->collection_cache, n->position))
        return false;
    if (store_is_node_frozen(s, n) || !node_page_fits(n, len)) return false;
    if (!store_is_node_in_memtable(s, n)) memtable_put(s->memtable, n);
    node_set_changed_at(n, writer->index);
    return true;
}

static void on_put_page(void *ctx, uint64_t number, struct bytes content, bool is_external)
{
    const struct page_writer *writer = ctx;
    struct node *n = find_cached_page(writer->s, writer->id, number);

    if (n != NULL && n->evict_first == collection_is_queue_page(content) &&
        prepare_in_place_edit(writer, n, content.len))
        node_set_page(n, content);
    else if (!is_staged_by_this_entry(writer, n) || !node_set_value(n, content))
        stage_page(writer, number, is_external ? ITEM_EXTERNAL_VALUE : ITEM_PAGE, content, 0);
}

/* Applies an edit to the root page in place, if that page is stored at the end of
 * writer->record. */
static bool edit_root_page(const struct page_writer *writer, struct bytes root,
                           const struct page_edit *edit)
{
    struct node *n = writer->record;

    if (n == NULL) return false;
    const size_t len = n->value_len - root.len + page_edit_result_size(edit, root.len);
    if (len != n->value_len && !node_value_fits(n, len)) return false;
    page_edit_apply((uint8_t *)(uintptr_t)root.at, root, edit);
    n->value_len = (uint32_t)len;
    return true;
}

/* Applies an edit to the committed page `n` if possible. */
static bool edit_committed_page(const struct page_writer *writer, struct node *n,
                                const struct page_edit *edit)
{
    if (!writer->is_final)
        return writer->record != NULL && page_undo_apply_edit(writer->s, n, writer->index, edit);
    if (!prepare_in_place_edit(writer, n, page_edit_result_size(edit, n->value_len))) return false;
    node_edit_page(n, edit);
    return true;
}

/* Applies an edit to the version of a page that this log entry has staged. `n` is the newest
 * version in memory, or NULL. */
static inline void edit_staged_page(const struct page_writer *writer, struct node *n,
                                    uint64_t number, struct bytes page,
                                    const struct page_edit *edit)
{
    const size_t len = page_edit_result_size(edit, page.len);

    if (!is_staged_by_this_entry(writer, n) || !node_value_fits(n, len))
        n = stage_page(writer, number, ITEM_PAGE, page, len > page.len ? len - page.len : 0);
    node_edit_page(n, edit);
}

void store_stage_page_edit(struct store *s, struct log_index index, struct tree_id id,
                           uint64_t number, struct bytes page, const struct page_edit *edit)
{
    static const struct effect no_effect;
    const struct page_writer writer = {.s = s, .index = index, .id = id, .e = &no_effect};
    struct node *n = find_cached_page(s, id, number);

    edit_staged_page(&writer, n != NULL ? n : find_page_in_memory(s, id, number), number, page,
                     edit);
}

static bool on_edit_page(void *ctx, uint64_t number, struct bytes page,
                         const struct page_edit *edit)
{
    const struct page_writer *writer = ctx;

    if (number == 0) return edit_root_page(writer, page, edit);
    struct node *n = find_cached_page(writer->s, writer->id, number);
    if (n == NULL) n = find_page_in_memory(writer->s, writer->id, number);
    if (n != NULL && !collection_cache_is_staged(&writer->s->collection_cache, n->position) &&
        edit_committed_page(writer, n, edit))
        return true;
    edit_staged_page(writer, n, number, page, edit);
    return true;
}

static void on_drop_page(void *ctx, uint64_t number)
{
    stage_page(ctx, number, ITEM_NONE, (struct bytes){NULL, 0}, 0);
}

/* A collection's id is the log index plus a counter of the collections that this entry
 * has created. */
struct tree_id store_new_tree_id(struct store *s, struct log_index index)
{
    if (s->next_tree_id.entry != index.v) s->next_tree_id = (struct tree_id){.entry = index.v};
    return (struct tree_id){index.v, s->next_tree_id.nth++};
}

/* Stages the collection's record with the given value. */
static struct node *stage_collection_record(const struct page_writer *writer,
                                            const struct item *item, struct bytes value,
                                            size_t extra_bytes)
{
    const struct effect *e = writer->e;

    return store_stage_node(writer->s, &(struct node_content){
                                           .kind = NODE_RECORD,
                                           .key_delta = (e->flags & EFFECT_CREATED) != 0,
                                           .position = writer->record_position,
                                           .key = e->key,
                                           .meta = e->meta,
                                           .value = value,
                                           .extra_bytes = (uint32_t)extra_bytes,
                                           .type = item->type,
                                           .expires_at_ms = item->expires_at_ms,
                                           .changed_at_index = writer->index,
                                       });
}

/* Returns a version of the existing record `item` that the current log entry may modify. If there
 * is none yet, stages a copy with space for the effect's element. */
static struct node *get_writable_record(const struct page_writer *writer, const struct item *item)
{
    enum { OVERHEAD_BYTES = 16 };
    const struct effect *e = writer->e;
    struct node *n = collection_cache_find_last_key(&writer->s->collection_cache, e->key);
    const size_t added = e->field.len + e->value.len + OVERHEAD_BYTES;

    if (is_staged_by_this_entry(writer, n)) return n;
    return stage_collection_record(writer, item, item->value,
                                   added < PAGE_EDIT_BYTES_MAX ? added : OVERHEAD_BYTES);
}

/* Stores the changed collection in its record. Usually only the header has to be written,
 * because the root page was edited in place. */
static void write_collection_record(const struct page_writer *writer, const struct item *item,
                                    const struct collection *c)
{
    struct buf *encoded = &collection_cache_get_or_create(writer->s)->encoded;
    const struct bytes root = c->tree.root;
    struct node *n = writer->record;

    encoded->len = 0;
    collection_encode_header(c, encoded);
    const size_t len = encoded->len + root.len;
    if (n == NULL || !node_value_fits(n, len)) {
        buf_put(encoded, root.at, root.len);
        stage_collection_record(writer, item, buf_bytes(encoded), 0);
        return;
    }
    uint8_t *value = (uint8_t *)(uintptr_t)node_value(n).at;
    if (value + encoded->len != root.at) memmove(value + encoded->len, root.at, root.len);
    memcpy(value, encoded->at, encoded->len);
    n->value_len = (uint32_t)len;
}

/* Returns whether the PUT `e` must replace the stored collection `item` instead of adding to it.
 * The question arises only if the leader's storage engine has lost the key. The leader's elements
 * are added to the stored ones if the result is a valid collection. A sorted set would not stay
 * valid, because later batch effects change each of its two indexes by rank. */
static bool must_replace_collection(const struct item *item, const struct effect *e)
{
    return e->kind == EFFECT_PUT &&
           (e->type != item->type || (e->type == ITEM_ZSET && (e->flags & EFFECT_CREATED) != 0));
}

void store_stage_element_effect(struct store *s, struct log_index index, const struct effect *e,
                                bool is_final)
{
    struct page_writer writer = {.s = s, .index = index, .e = e, .is_final = is_final};
    const struct tree_pages pages = {.find = on_find_page,
                                     .put = on_put_page,
                                     .drop = on_drop_page,
                                     .ctx = &writer,
                                     .edit = on_edit_page,
                                     .search_cache = store_search_cache(s),
                                     .peek = on_peek_page,
                                     .on_next_leaf = on_next_leaf};
    struct collection c;
    struct item item;

    const uint64_t failures = s->n_read_failures;
    bool found = store_find(s, e->key, &item) && item_is_tree_type(item.type);
    writer.record_position = s->last_lookup_position;
    if (UNLIKELY(found && must_replace_collection(&item, e))) {
        store_stage_collection_delete(s, index, e->key);
        found = false;
    }
    if (!found && (e->kind != EFFECT_PUT || s->n_read_failures != failures)) return;
    if (!found) item = (struct item){.type = e->type};
    if (found && (e->flags & EFFECT_CREATED) == 0) {
        writer.record = get_writable_record(&writer, &item);
        item.value = node_value(writer.record);
    }
    collection_open(&c, item.value, &pages, mem_temporary(s->config.mem));
    if (!found) c.id = store_new_tree_id(s, index);
    writer.id = c.id;
    collection_apply(&c, item.type, e);
    write_collection_record(&writer, &item, &c);
    collection_close(&c);
}

uint64_t store_page_visit_count(const struct store *s)
{
    return s->n_page_visits;
}

static bool may_remove_many_elements(const struct effect *e)
{
    const uint8_t part = e->field.at[0];

    return e->kind == EFFECT_REMOVE_RANGE || part == PART_JSON_EDIT ||
           (e->kind == EFFECT_REMOVE && (part == PART_GROUPS || part == PART_CONSUMERS));
}

bool store_effect_may_be_long(struct store *s, const struct effect *e, uint64_t units)
{
    enum { BYTES_PER_UNIT = 16 };
    struct collection c;
    struct item item;

    if (e->field.len == 0)
        return e->kind == EFFECT_EXPIRY && store_find(s, e->key, &item) && item.value.at == NULL &&
               item.value.len > 0;
    if (e->value.len > units * BYTES_PER_UNIT) return true;
    if (LIKELY(!may_remove_many_elements(e)) || !store_find(s, e->key, &item) ||
        !item_is_tree_type(item.type))
        return false;
    collection_open(&c, item.value, NULL, NULL);
    return c.tree.count > units;
}

void store_stage_collection_rename(struct store *s, struct log_index index, const struct effect *e)
{
    const struct bytes from = e->key, to = e->value;
    struct node_content deletion = {.kind = NODE_DELETED,
                                    .key_delta = -1,
                                    .needs_last_part = true,
                                    .position = key_position_of(from).v,
                                    .key = from,
                                    .changed_at_index = index};
    struct item item;

    const uint64_t failures = s->n_read_failures;
    if (!store_find_at_position(s, deletion.position, from, &item)) {
        /* If the source of the rename is corrupt, halt the store, because the destination key has
         * no record that could be put into quarantine. */
        if (s->n_read_failures != failures) store_halt(s);
        return;
    }
    store_stage_node(s, &(struct node_content){
                            .kind = NODE_RECORD,
                            .key_delta = 1,
                            .needs_last_part = true,
                            .position = key_position_of(to).v,
                            .key = to,
                            .meta = e->meta,
                            .value = item.value,
                            .type = item.type,
                            .expires_at_ms = item.expires_at_ms,
                            .changed_at_index = index,
                        });
    store_stage_node(s, &deletion);
}

/* ---- deleted collections ---- */

void store_stage_collection_delete(struct store *s, struct log_index index, struct bytes key)
{
    const uint64_t failures = store_read_failure_count(s);
    struct tree_id ids[ITEM_TREES_MAX];
    struct item item;

    if (!store_find_at_position(s, key_position_of(key).v, key, &item)) {
        /* If the key's record is corrupt, flag its pages as orphans. The deletion ends the key's
         * quarantine, so nothing else would start a repair. */
        if (store_read_failure_count(s) != failures) store_flag_orphan_pages(s);
        return;
    }
    for (uint32_t i = item_tree_ids(s, &item, ids); i-- > 0;)
        store_stage_tree_delete(s, index, ids[i]);
}

struct effect store_deleted_tree_effect(uint8_t key[STORE_DELETED_TREE_KEY_BYTES],
                                        struct tree_id id)
{
    uint8_t page[PAGE_KEY_BYTES];

    page_key_encode(page, id, 0);
    key[0] = SYSTEM_DELETED_TREE;
    memcpy(key + 1, page, STORE_DELETED_TREE_KEY_BYTES - 1);
    return (struct effect){.kind = EFFECT_PUT,
                           .flags = EFFECT_CREATED | EFFECT_SYSTEM,
                           .type = ITEM_STRING,
                           .key = {key, STORE_DELETED_TREE_KEY_BYTES}};
}

void store_stage_tree_delete(struct store *s, struct log_index index, struct tree_id id)
{
    uint8_t key[STORE_DELETED_TREE_KEY_BYTES];
    const struct effect e = store_deleted_tree_effect(key, id);

    s->deleted_tree_cursor = system_item_position(e.key);
    store_stage(s, index, &e);
}

static bool find_deleted_tree_from(struct store *s, struct key_position from, struct bytes *key,
                                   bool *is_deferred)
{
    struct key_walk w = system_kind_walk(SYSTEM_DELETED_TREE);
    struct item item;

    w.at = from;
    if (!(is_deferred != NULL ? store_try_walk(s, &w, key, &item, is_deferred)
                              : store_walk(s, &w, key, &item)))
        return false;
    s->deleted_tree_cursor = w.at;
    return true;
}

/* The search for a deleted collection with remaining pages continues from the previous
 * result. Starting over would rescan the deletion markers that all fully removed
 * collections have left in the memtable since the last checkpoint. */
static bool find_deleted_tree(struct store *s, struct bytes *key, bool *is_deferred)
{
    if (s->deleted_trees_max == 0) return false;
    if ((s->deleted_tree_cursor.v != 0 &&
         find_deleted_tree_from(s, s->deleted_tree_cursor, key, is_deferred)) ||
        find_deleted_tree_from(s, system_kind_start(SYSTEM_DELETED_TREE), key, is_deferred))
        return true;
    if (is_deferred == NULL || !*is_deferred) s->deleted_trees_max = 0;
    return false;
}

bool store_find_deleted_tree(struct store *s, struct bytes *key)
{
    return find_deleted_tree(s, key, NULL);
}

bool store_try_find_deleted_tree(struct store *s, struct bytes *key, bool *is_deferred)
{
    *is_deferred = false;
    return find_deleted_tree(s, key, is_deferred);
}

/* Each call removes at most PAGES_MAX pages. The system item `deleted_key` stores the position at
 * which to continue, so that removed pages are not scanned again. That item is deleted after the
 * last page. */
enum { SWEEP_PAGES_MAX = 200 };

/* Sets `w` to a walk over the remaining pages of a deleted collection, and `key` to a key of one of
 * its pages. Returns false if the collection has been swept. */
static bool begin_page_sweep(struct store *s, struct bytes deleted_key, uint8_t key[PAGE_KEY_BYTES],
                             struct key_walk *w)
{
    struct item item;

    if (deleted_key.len != STORE_DELETED_TREE_KEY_BYTES ||
        !store_find_system_item(s, deleted_key, &item))
        return false;
    memcpy(key, deleted_key.at + 1, deleted_key.len - 1);
    const uint64_t first = page_position_of((struct bytes){key, PAGE_KEY_BYTES}).v;
    /* All replicas must remove the same pages, so the walk cannot pause. */
    *w = (struct key_walk){
        .at = {item.value.len == sizeof first ? load_u64le(item.value.at) : first},
        .end = {page_position_at(first, UINT64_MAX) + 1},
        .steps = WALK_UNLIMITED};
    return true;
}

bool store_defers_page_sweep(struct store *s, struct bytes deleted_key)
{
    uint8_t key[PAGE_KEY_BYTES] = {0};
    struct key_walk w;
    struct item item;
    struct bytes found;
    bool is_deferred = false;

    if (!begin_page_sweep(s, deleted_key, key, &w)) return false;
    for (uint32_t n = 0;
         n <= SWEEP_PAGES_MAX && store_try_walk(s, &w, &found, &item, &is_deferred);)
        n++;
    return is_deferred;
}

void store_stage_page_sweep(struct store *s, struct log_index index, struct bytes deleted_key)
{
    uint8_t key[PAGE_KEY_BYTES] = {0}, next[sizeof(uint64_t)];
    const struct bytes page = {key, sizeof key};
    struct key_walk w;
    struct item item;
    struct bytes found;
    uint32_t n = 0;
    bool more;

    if (!begin_page_sweep(s, deleted_key, key, &w)) return;
    uint64_t from = w.at.v;
    s->coldness = COLDNESS_MAX; /* A follower then fetches the pages for the next sweep. */
    while ((more = store_walk(s, &w, &found, &item)) && n < SWEEP_PAGES_MAX) {
        from = w.at.v;
        if (memcmp(found.at, key, deleted_key.len - 1) != 0) continue;
        w.skip = 0;
        memcpy(key, found.at, sizeof key);
        store_stage_node(
            s, &(struct node_content){
                   .kind = NODE_DELETED, .position = from, .key = page, .changed_at_index = index});
        n++;
    }
    store_u64le(next, from);
    if (!more && s->deleted_trees_max > 0) s->deleted_trees_max--;
    store_stage(s, index,
                &(struct effect){.kind = more ? EFFECT_PUT : EFFECT_DELETE,
                                 .flags = EFFECT_SYSTEM,
                                 .type = more ? ITEM_STRING : ITEM_NONE,
                                 .key = deleted_key,
                                 .value = {next, more ? sizeof next : 0}});
}
