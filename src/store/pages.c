/* SPDX-License-Identifier: Apache-2.0 */
/* Stores collections (hashes, sets, lists and so on), each of which is a B+tree. A change
 * to an element is applied to the tree. The changed pages and the key's record are then
 * staged, that is, added to the store's uncommitted changes like any other write. This
 * file also removes the pages of deleted collections. */
#include "base/check.h"
#include "data/collection/collection.h"
#include "store/memory/page_undo.h"
#include "store/orphan_pages.h"
#include "store/quarantine.h"

/* The context of the B+tree callbacks (struct tree_pages) while one effect (a logged
 * state change) is applied to a collection. */
struct shelf {
    struct store *s;
    struct log_index index;
    struct tree_id id;
    /* The effect (logged state change) being applied. If its value is in a
     * reference-counted buffer (block), the value can be shared instead of copied. */
    const struct effect *e;
    /* The log entry being applied is already committed and cannot be undone, so the
     * collection's committed B+tree pages may be modified in place. */
    bool is_final;
    /* The version of the collection's record that this log entry has staged, or NULL. The
     * root page inside that version is edited in place. */
    struct node *record;
};

static NOT_INLINED void turn_to(struct at_hand *h, struct tree_id id)
{
    uint8_t key[PAGE_KEY_BYTES];

    page_key(key, id, 0);
    h->id = id;
    h->first = page_place_of((struct bytes){key, sizeof key}).v;
}

uint64_t place_of_page(struct store *s, struct tree_id id, uint64_t number)
{
    struct at_hand *h = &s->at_hand;

    if (UNLIKELY(h->first == 0 || h->id.entry != id.entry || h->id.nth != id.nth)) turn_to(h, id);
    return page_place_at(h->first, number);
}

/* Looks up a collection's B+tree page in the small cache of recently used pages (struct
 * hand). Returns the page's in-memory version (node), or NULL. Each command needs several
 * pages, so this lookup avoids even building the page's key. */
static inline struct node *page_at_hand(struct store *s, struct tree_id id, uint64_t number)
{
    struct node *n = hand_at(&s->at_hand, place_of_page(s, id, number));

    return n != NULL && page_key_is(n->data, id, number) ? n : NULL;
}

/* Returns the newest in-memory version (node) of page `number` of the collection `id`, or
 * NULL if there is none. The node holds a B+tree page, a large element value or a
 * deletion marker. */
static NOT_INLINED struct node *page_in_memory(struct store *s, struct tree_id id, uint64_t number)
{
    uint8_t key[PAGE_KEY_BYTES];
    bool hidden;

    page_key(key, id, number);
    return newest_find(s, place_of_page(s, id, number), (struct bytes){key, sizeof key}, &hidden);
}

struct bytes store_peek_page(struct store *s, struct tree_id id, uint64_t number)
{
    const struct node *n = page_at_hand(s, id, number);

    if (n == NULL) n = page_in_memory(s, id, number);
    return n != NULL && node_type(n) == ITEM_PAGE ? node_page(n) : (struct bytes){NULL, 0};
}

/* Returns a B+tree page that the collection refers to and that must therefore exist. The
 * storage engine is searched even if s->kept.whole says that all keys are in memory. That
 * flag does not cover pages: some pages, such as those of lists, are evicted from memory
 * without clearing the flag. */
static NOT_INLINED struct bytes page_find(struct store *s, struct tree_id id, uint64_t number)
{
    const struct node *n = page_in_memory(s, id, number);
    uint8_t key[PAGE_KEY_BYTES];
    struct item item;

    check(n == NULL || n->what == NODE_RECORD);
    if (n != NULL) return node_value(n);
    page_key(key, id, number);
    const uint64_t place = place_of_page(s, id, number);
    fetch_page_or_return(s, place, (struct bytes){key, sizeof key});
    if (!engine_find_item(s, place, (struct bytes){key, sizeof key}, &item))
        read_fails(s, place, (struct bytes){key, sizeof key});
    return item.value;
}

struct bytes store_page(struct store *s, struct tree_id id, uint64_t number)
{
    const struct node *n = page_at_hand(s, id, number);

    return n != NULL ? node_page(n) : page_find(s, id, number);
}

struct tree_finger *store_finger(struct store *s)
{
    return &hand_open(s)->finger;
}

void store_read_page(struct store *s, struct tree_id id, uint64_t number, struct buf *out)
{
    const struct bytes value = store_page(s, id, number);
    uint8_t key[PAGE_KEY_BYTES];

    page_key(key, id, number);
    if (value.at != NULL || value.len == 0)
        buf_put(out, value.at, value.len);
    else
        read_at(s, place_of_page(s, id, number), (struct bytes){key, sizeof key}, 0, value.len,
                out);
}

/* ---- staging ---- */

static struct bytes shelf_find(void *ctx, uint64_t number)
{
    const struct shelf *shelf = ctx;

    return store_page(shelf->s, shelf->id, number);
}

static struct bytes shelf_peek(void *ctx, uint64_t number)
{
    const struct shelf *shelf = ctx;

    return store_peek_page(shelf->s, shelf->id, number);
}

static struct node *shelf_stage(const struct shelf *shelf, uint64_t number, enum item_type type,
                                struct bytes content, size_t spare)
{
    const struct effect *e = shelf->e;
    uint8_t key[PAGE_KEY_BYTES];

    page_key(key, shelf->id, number);
    const struct bytes at = {key, sizeof key};
    return stage_node(shelf->s, &(struct node_content){
                                    .what = type != ITEM_NONE ? NODE_RECORD : NODE_GONE,
                                    .place = place_of_page(shelf->s, shelf->id, number),
                                    .key = at,
                                    .value = content,
                                    .spare = (uint32_t)spare,
                                    .block = content.at == e->value.at ? e->block : NULL,
                                    .type = type,
                                    .change = shelf->index,
                                });
}

/* Returns true if `n`, an in-memory version of a page or collection record, is an
 * uncommitted change of the log entry being applied. That entry may then modify `n` in
 * place. */
static inline bool is_own(const struct shelf *shelf, const struct node *n)
{
    return n != NULL && hand_is_staged(&shelf->s->at_hand, n->place) &&
           node_change(n).v == shelf->index.v;
}

/* Prepares the committed B+tree page `n` for modification in place and adds it to the
 * memtable. This avoids copying the page into the uncommitted changes and back. Returns
 * false unless the log entry being applied is already committed, no checkpoint is writing
 * the page, and `len` bytes fit into `n`. */
static inline bool take_over(const struct shelf *shelf, struct node *n, size_t len)
{
    struct store *s = shelf->s;

    if (!shelf->is_final || hand_is_staged(&s->at_hand, n->place)) return false;
    if (read_cache_is_being_written(s, n) || !node_page_fits(n, len)) return false;
    if (!read_cache_is_changed(s, n)) memtable_put(s->memtable, n);
    node_set_change(n, shelf->index);
    return true;
}

static void shelf_put(void *ctx, uint64_t number, struct bytes content, bool apart)
{
    const struct shelf *shelf = ctx;
    struct node *n = page_at_hand(shelf->s, shelf->id, number);

    if (n != NULL && n->evict_first == collection_page_is_of_queue(content) &&
        take_over(shelf, n, content.len))
        node_set_page(n, content);
    else if (!is_own(shelf, n) || !node_set_value(n, content))
        shelf_stage(shelf, number, apart ? ITEM_APART : ITEM_PAGE, content, 0);
}

/* Applies an edit to the root page, if that page is the end of shelf->record. */
static bool edit_root(const struct shelf *shelf, struct bytes root, const struct page_edit *edit)
{
    struct node *n = shelf->record;

    if (n == NULL) return false;
    const size_t len = n->value_len - root.len + page_edit_size(edit, root.len);
    if (len != n->value_len && !node_has_room(n, len)) return false;
    page_edit_apply((uint8_t *)(uintptr_t)root.at, root, edit);
    n->value_len = (uint32_t)len;
    return true;
}

/* Applies an edit to the committed page `n` if possible. */
static bool edit_committed(const struct shelf *shelf, struct node *n, const struct page_edit *edit)
{
    if (!shelf->is_final)
        return shelf->record != NULL && page_undo_edit(shelf->s, n, shelf->index, edit);
    if (!take_over(shelf, n, page_edit_size(edit, n->value_len))) return false;
    node_edit_page(n, edit);
    return true;
}

static bool shelf_edit(void *ctx, uint64_t number, struct bytes page, const struct page_edit *edit)
{
    const struct shelf *shelf = ctx;

    if (number == 0) return edit_root(shelf, page, edit);
    struct node *n = page_at_hand(shelf->s, shelf->id, number);
    if (n == NULL) n = page_in_memory(shelf->s, shelf->id, number);
    if (n != NULL && !hand_is_staged(&shelf->s->at_hand, n->place) &&
        edit_committed(shelf, n, edit))
        return true;

    const size_t len = page_edit_size(edit, page.len);
    if (!is_own(shelf, n) || !node_has_room(n, len))
        n = shelf_stage(shelf, number, ITEM_PAGE, page, len > page.len ? len - page.len : 0);
    node_edit_page(n, edit);
    return true;
}

static void shelf_drop(void *ctx, uint64_t number)
{
    shelf_stage(ctx, number, ITEM_NONE, (struct bytes){NULL, 0}, 0);
}

/* A collection's id is the log index plus a counter of the collections that this entry
 * has created. */
struct tree_id elements_new_id(struct store *s, struct log_index index)
{
    if (s->born.entry != index.v) s->born = (struct tree_id){.entry = index.v};
    return (struct tree_id){index.v, s->born.nth++};
}

/* Stages the collection's record with the given value. The key must be the one that was
 * looked up last. */
static struct node *record_stage(const struct shelf *shelf, const struct item *item,
                                 struct bytes value, size_t spare)
{
    const struct effect *e = shelf->e;

    return stage_node(shelf->s, &(struct node_content){
                                    .what = NODE_RECORD,
                                    .more = (e->flags & EFFECT_CREATED) != 0,
                                    .place = shelf->s->last_place,
                                    .key = e->key,
                                    .meta = e->meta,
                                    .value = value,
                                    .spare = (uint32_t)spare,
                                    .type = item->type,
                                    .deadline_ms = item->deadline_ms,
                                    .change = shelf->index,
                                });
}

/* Returns this log entry's version of the existing record `item`. If there is none yet,
 * stages a copy that has space for the effect's element. */
static struct node *record_own(const struct shelf *shelf, const struct item *item)
{
    enum { OVERHEAD_BYTES = 16 };
    const struct effect *e = shelf->e;
    struct node *n = hand_record(&shelf->s->at_hand, e->key);
    const size_t added = e->field.len + e->value.len + OVERHEAD_BYTES;

    if (is_own(shelf, n)) return n;
    return record_stage(shelf, item, item->value,
                        added < PAGE_EDIT_BYTES_MAX ? added : OVERHEAD_BYTES);
}

/* Stores the changed collection in its record. Usually only the header has to be written,
 * because the root page was edited in place. */
static void record_write(const struct shelf *shelf, const struct item *item,
                         const struct collection *c)
{
    struct buf *encoded = &hand_open(shelf->s)->encoded;
    const struct bytes root = c->tree.root;
    struct node *n = shelf->record;

    encoded->len = 0;
    collection_encode_header(c, encoded);
    const size_t len = encoded->len + root.len;
    if (n == NULL || !node_has_room(n, len)) {
        buf_put(encoded, root.at, root.len);
        record_stage(shelf, item, buf_bytes(encoded), 0);
        return;
    }
    uint8_t *value = (uint8_t *)(uintptr_t)node_value(n).at;
    if (value + encoded->len != root.at) memmove(value + encoded->len, root.at, root.len);
    memcpy(value, encoded->at, encoded->len);
    n->value_len = (uint32_t)len;
}

/* Returns whether the PUT `e` must replace the stored collection `item`. That happens only if
 * the leader's storage engine has lost the key. The leader's elements are added to the stored
 * ones if the result is a valid collection. A sorted set would not stay valid, because later
 * batch effects change each of its two indexes by rank. */
static bool cannot_merge(const struct item *item, const struct effect *e)
{
    return e->kind == EFFECT_PUT &&
           (e->type != item->type || (e->type == ITEM_ZSET && (e->flags & EFFECT_CREATED) != 0));
}

void elements_stage(struct store *s, struct log_index index, const struct effect *e, bool is_final)
{
    struct shelf shelf = {.s = s, .index = index, .e = e, .is_final = is_final};
    const struct tree_pages pages = {.find = shelf_find,
                                     .put = shelf_put,
                                     .drop = shelf_drop,
                                     .ctx = &shelf,
                                     .edit = shelf_edit,
                                     .finger = store_finger(s),
                                     .peek = shelf_peek};
    struct collection c;
    struct item item;

    const uint64_t failures = s->failures;
    bool found = store_find(s, e->key, &item) && item_has_fields(item.type);
    if (UNLIKELY(found && cannot_merge(&item, e))) {
        elements_bury(s, index, e->key);
        found = false;
    }
    if (!found && (e->kind != EFFECT_PUT || s->failures != failures)) return;
    if (!found) item = (struct item){.type = e->type};
    if (found && (e->flags & EFFECT_CREATED) == 0) {
        shelf.record = record_own(&shelf, &item);
        item.value = node_value(shelf.record);
    }
    collection_open(&c, item.value, &pages, mem_temporary(s->config.mem));
    if (!found) c.id = elements_new_id(s, index);
    shelf.id = c.id;
    collection_apply(&c, item.type, e);
    record_write(&shelf, &item, &c);
    collection_close(&c);
}

void elements_rename(struct store *s, struct log_index index, const struct effect *e)
{
    const struct bytes from = e->key, to = e->value;
    struct node_content gone = {.what = NODE_GONE,
                                .more = -1,
                                .late = true,
                                .place = key_place_of(from).v,
                                .key = from,
                                .change = index};
    struct item item;

    const uint64_t failures = s->failures;
    if (!find_at(s, gone.place, from, &item)) {
        /* The new key has no record that could be put into quarantine. */
        if (s->failures != failures) store_halt(s);
        return;
    }
    stage_node(s, &(struct node_content){
                      .what = NODE_RECORD,
                      .more = 1,
                      .late = true,
                      .place = key_place_of(to).v,
                      .key = to,
                      .meta = e->meta,
                      .value = item.value,
                      .type = item.type,
                      .deadline_ms = item.deadline_ms,
                      .change = index,
                  });
    stage_node(s, &gone);
}

/* ---- deleted collections ---- */

void elements_bury(struct store *s, struct log_index index, struct bytes key)
{
    const uint64_t failures = store_failures(s);
    struct tree_id ids[ITEM_TREES_MAX];
    struct item item;

    if (!find_at(s, key_place_of(key).v, key, &item)) {
        /* The deletion ends the key's quarantine, so nothing else would start a repair. */
        if (store_failures(s) != failures) store_note_orphan_pages(s);
        return;
    }
    for (uint32_t i = item_tree_ids(s, &item, ids); i-- > 0;)
        elements_bury_tree(s, index, ids[i]);
}

struct effect store_dead_effect(uint8_t key[STORE_DEAD_KEY_BYTES], struct tree_id id)
{
    uint8_t page[PAGE_KEY_BYTES];

    page_key(page, id, 0);
    key[0] = SYSTEM_DEAD;
    memcpy(key + 1, page, STORE_DEAD_KEY_BYTES - 1);
    return (struct effect){.kind = EFFECT_PUT,
                           .flags = EFFECT_CREATED | EFFECT_SYSTEM,
                           .type = ITEM_STRING,
                           .key = {key, STORE_DEAD_KEY_BYTES}};
}

void elements_bury_tree(struct store *s, struct log_index index, struct tree_id id)
{
    uint8_t key[STORE_DEAD_KEY_BYTES];
    const struct effect e = store_dead_effect(key, id);

    s->dead_at = system_place_of(e.key);
    store_stage(s, index, &e);
}

static bool dead_from(struct store *s, struct key_place from, struct bytes *key)
{
    struct key_place place;
    struct item item;

    if (!store_walk(s, from, 0, &place, key, &item) || key->at[0] != SYSTEM_DEAD) return false;
    s->dead_at = place;
    return true;
}

/* The search for a deleted collection with remaining pages continues from the previous
 * result. Starting over would rescan the deletion markers that all fully removed
 * collections have left in the memtable since the last checkpoint. */
bool store_dead(struct store *s, struct bytes *key)
{
    if (s->dead_max == 0) return false;
    if ((s->dead_at.v != 0 && dead_from(s, s->dead_at, key)) ||
        dead_from(s, system_kind_place(SYSTEM_DEAD), key))
        return true;
    s->dead_max = 0;
    return false;
}

/* Each call removes at most PAGES_MAX pages of the deleted collection. `dead` is the key
 * of the internal record (system item) that lists the collection as deleted. That record
 * stores the position at which to continue, so that removed pages are not scanned again.
 * The record is deleted after the last page. */
void elements_sweep(struct store *s, struct log_index index, struct bytes dead)
{
    enum { PAGES_MAX = 200 };
    uint8_t key[PAGE_KEY_BYTES] = {0}, next[sizeof(uint64_t)];
    const struct bytes page = {key, sizeof key};
    struct item item;
    struct key_place from, at;
    struct bytes found;
    uint32_t n = 0, skip = 0;
    bool more;

    if (dead.len != STORE_DEAD_KEY_BYTES || !store_find_system(s, dead, &item)) return;
    memcpy(key, dead.at + 1, dead.len - 1);
    const uint64_t first = page_place_of(page).v;
    from.v = item.value.len == sizeof next ? load_u64le(item.value.at) : first;
    while (
        (more = store_walk(s, from, skip, &at, &found, &item) && page_place_is_same(at.v, first)) &&
        n < PAGES_MAX) {
        const bool same = memcmp(found.at, key, dead.len - 1) == 0;
        skip = same ? 0 : at.v == from.v ? skip + 1 : 1;
        from = at;
        if (!same) continue;
        memcpy(key, found.at, sizeof key);
        stage_node(s, &(struct node_content){
                          .what = NODE_GONE, .place = at.v, .key = page, .change = index});
        n++;
    }
    store_u64le(next, from.v);
    if (!more && s->dead_max > 0) s->dead_max--;
    store_stage(s, index,
                &(struct effect){.kind = more ? EFFECT_PUT : EFFECT_CLEAR,
                                 .flags = EFFECT_SYSTEM,
                                 .type = more ? ITEM_STRING : ITEM_NONE,
                                 .key = dead,
                                 .value = {next, more ? sizeof next : 0}});
}
