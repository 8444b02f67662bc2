/* SPDX-License-Identifier: Apache-2.0 */
/* Connects the CRDT collections of MODE multi to the store. See crdt_collections.h. */
#include "store/crdt_collections.h"

#include "store/last_lookup.h"
#include "store/store_state.h"

/* ---- pages ---- */

static struct bytes find_page(void *ctx, struct tree_id id, uint64_t number)
{
    const struct store_crdt_collection *sb = ctx;

    return store_get_page(sb->store, id, number);
}

static struct bytes peek_page(void *ctx, struct tree_id id, uint64_t number)
{
    const struct store_crdt_collection *sb = ctx;

    return store_peek_page(sb->store, id, number);
}

static void read_page(void *ctx, struct tree_id id, uint64_t number, struct buf *out)
{
    const struct store_crdt_collection *sb = ctx;

    store_read_page(sb->store, id, number, out);
}

static void put_page(void *ctx, struct tree_id id, uint64_t number, enum item_type type,
                     struct bytes content)
{
    const struct store_crdt_collection *sb = ctx;
    uint8_t name[PAGE_KEY_BYTES];
    const struct bytes key = {name, sizeof name};

    page_key_encode(name, id, number);
    store_stage_node(sb->store, &(struct node_content){
                                    .kind = type != ITEM_NONE ? NODE_RECORD : NODE_DELETED,
                                    .position = store_page_position(sb->store, id, number),
                                    .key = key,
                                    .value = content,
                                    .type = type,
                                    .changed_at_index = sb->crdt.index,
                                });
}

/* Returns whether the newest version `n` of a record or page can be changed in place without being
 * staged. `n` is NULL or from the collection cache. A store that measures its size or has corrupt
 * keys needs to see each change in a commit. */
static bool can_change_in_memtable(const struct store_crdt_collection *sb, const struct node *n)
{
    const struct store *s = sb->store;

    return sb->may_change_memtable && n != NULL &&
           !collection_cache_is_staged(&s->collection_cache, n->position) &&
           !store_is_node_frozen(s, n) && s->replica_size == NULL && s->quarantine == NULL;
}

static void edit_page(void *ctx, struct tree_id id, uint64_t number, struct bytes page,
                      const struct page_edit *edit)
{
    const struct store_crdt_collection *sb = ctx;
    struct store *s = sb->store;
    struct node *n = collection_cache_at(&s->collection_cache, store_page_position(s, id, number));

    if (!can_change_in_memtable(sb, n) || node_page(n).at != page.at ||
        !node_page_fits(n, page_edit_result_size(edit, page.len))) {
        store_stage_page_edit(s, sb->crdt.index, id, number, page, edit);
        return;
    }
    if (!store_is_node_in_memtable(s, n)) read_cache_move_to_memtable(s, n);
    node_edit_page(n, edit);
    node_set_changed_at(n, sb->crdt.index);
}

static struct tree_id new_tree_id(void *ctx)
{
    const struct store_crdt_collection *sb = ctx;

    return store_new_tree_id(sb->store, sb->crdt.index);
}

static void delete_tree(void *ctx, struct tree_id id)
{
    const struct store_crdt_collection *sb = ctx;

    store_stage_tree_delete(sb->store, sb->crdt.index, id);
}

/* ---- opening and staging a CRDT collection ---- */

void store_crdt_collection_open_item(struct store_crdt_collection *sb, struct store *s,
                                     const struct item *item)
{
    struct collection_cache_data *cache = collection_cache_get_or_create(s);
    const struct crdt_collection_pages pages = {.find = find_page,
                                                .read = read_page,
                                                .put = put_page,
                                                .edit = edit_page,
                                                .new_id = new_tree_id,
                                                .free_tree_later = delete_tree,
                                                .cells_path = &cache->cells_path,
                                                .elements_path = &cache->elements_path,
                                                .search_cache = &cache->search_cache,
                                                .peek = peek_page,
                                                .ctx = sb};

    cache->has_crdt_collections = true;
    sb->store = s;
    sb->may_change_memtable = false;
    crdt_collection_open(&sb->crdt, item->value, &pages, mem_temporary(s->config.mem));
}

static struct bytes read_full_value(struct store *s, struct bytes key, const struct item *item,
                                    struct buf *scratch)
{
    if (item->value.at != NULL || item->value.len == 0) return item->value;
    scratch->len = 0;
    store_read_value(s, key, 0, item->value.len, scratch);
    return buf_bytes(scratch);
}

void store_crdt_collection_open(struct store_crdt_collection *sb, struct store *s, struct bytes key,
                                struct log_index index, struct wall_time now)
{
    struct item item = {0};
    const bool is_string = store_find(s, key, &item) && !meta_is_crdt_collection(item.meta);

    store_crdt_collection_open_item(sb, s, is_string ? &(struct item){0} : &item);
    sb->key = key;
    sb->position = store_last_lookup_position(s);
    sb->was_visible = item.type == ITEM_STRING;
    sb->crdt.index = index;
    sb->crdt.now = now;
    sb->old_cleanup_ms = is_string ? -1 : item.expires_at_ms;
    if (!is_string) return;
    struct buf scratch = buf_new(mem_temporary(s->config.mem));
    item.value = read_full_value(s, key, &item, &scratch);
    crdt_collection_import_string(&sb->crdt, &item);
    buf_free(&scratch);
}

/* Returns the expiry time for the key's record, which schedules the key's next background work. */
static int64_t next_cleanup_ms(struct store_crdt_collection *sb)
{
    struct crdt_collection *b = &sb->crdt;
    const enum crdt_work work = crdt_bulk_next_work(b);
    struct crdt_cleanup_entry first;

    if (UNLIKELY(work != CRDT_WORK_NONE)) return work;
    if (!b->has_changed_cleanups &&
        (sb->old_cleanup_ms == 0 || sb->old_cleanup_ms >= CRDT_WORK_NONE))
        return sb->old_cleanup_ms;
    if (!crdt_collection_next_cleanup(b, &b->buffers->key, &first)) return 0;
    return first.cleanup_ms > CRDT_WORK_NONE ? first.cleanup_ms : CRDT_WORK_NONE;
}

static void move_record_to_memtable(struct store *s, struct node *n)
{
    read_cache_move_to_memtable(s, n);
    n->needs_last_part = s->memtable->has_last_part_nodes = true;
    if (node_earliest_expiry_ms(n) > 0) memtable_add_expiry(s->memtable, n);
}

/* Replaces the value of the key's record in the memtable, if the record keeps its size. The caller
 * has checked that the type and the expiry time stay the same. */
static bool try_overwrite_record(const struct store_crdt_collection *sb, struct bytes value)
{
    struct store *s = sb->store;
    struct node *n = collection_cache_find(&s->collection_cache, sb->position.v, sb->key);
    const bool may_have_ttl = sb->old_cleanup_ms != 0;

    if (!can_change_in_memtable(sb, n) || !node_keeps_size(n, value.len)) return false;
    if (!store_is_node_in_memtable(s, n)) move_record_to_memtable(s, n);
    if (may_have_ttl) ttl_sum_add(&s->ttls, node_key_expiry_ms(n), -1);
    memcpy((uint8_t *)(uintptr_t)node_value(n).at, value.at, value.len);
    n->value_len = (uint32_t)value.len;
    if (may_have_ttl) ttl_sum_add(&s->ttls, node_key_expiry_ms(n), 1);
    node_set_changed_at(n, sb->crdt.index);
    return true;
}

void store_crdt_collection_stage(struct store_crdt_collection *sb)
{
    struct crdt_collection *b = &sb->crdt;
    struct buf *value = &collection_cache_get_or_create(sb->store)->encoded;
    const bool is_visible = crdt_collection_counts_as_key(b);
    const int64_t cleanup_ms = next_cleanup_ms(sb);

    value->len = 0;
    crdt_collection_encode(b, value);
    crdt_collection_close(b);
    if (value->len > 0 && is_visible == sb->was_visible && cleanup_ms == sb->old_cleanup_ms &&
        try_overwrite_record(sb, buf_bytes(value)))
        return;

    struct node_content node = {
        .kind = NODE_DELETED,
        .key_delta = (int8_t)(is_visible - sb->was_visible),
        .needs_last_part = true,
        .position = sb->position.v,
        .key = sb->key,
        .expires_at_ms = cleanup_ms,
        .changed_at_index = b->index,
    };
    if (value->len > 0) {
        node.kind = NODE_RECORD;
        node.type = is_visible ? ITEM_STRING : ITEM_TOMBSTONE;
        node.meta = CRDT_COLLECTION_META;
        node.value = buf_bytes(value);
    }
    store_stage_node(sb->store, &node);
}

/* ---- cells of any key ---- */

bool store_read_cell(struct store *s, struct bytes key, struct cell_name name, struct buf *scratch,
                     struct encoded_cell *out)
{
    struct store_crdt_collection sb;
    struct item item;

    *out = (struct encoded_cell){0};
    if (!store_find(s, key, &item)) return false;
    if (!meta_is_crdt_collection(item.meta)) {
        if (name.type != ITEM_STRING) return false;
        *out = (struct encoded_cell){.meta = item.meta,
                                     .value = read_full_value(s, key, &item, scratch)};
        return true;
    }
    store_crdt_collection_open_item(&sb, s, &item);
    const bool found = crdt_collection_get_cell(&sb.crdt, name, scratch, out);
    crdt_collection_close(&sb.crdt);
    return found;
}

bool store_next_cell(struct store *s, struct cell_iter *w, struct buf *scratch,
                     struct stored_cell *out)
{
    struct store_crdt_collection sb;
    struct key_walk keys = {
        .at = w->position, .skip = w->skip, .steps = WALK_STEPS, .includes_tombstones = true};
    struct item item;

    w->is_paused = false;
    while (store_walk(s, &keys, &out->key, &item)) {
        if (keys.at.v != w->position.v) *w = (struct cell_iter){.position = keys.at};
        if (!meta_is_crdt_collection(item.meta)) {
            out->name = CELL_STRING;
            out->bytes = (struct encoded_cell){
                .meta = item.meta, .value = read_full_value(s, out->key, &item, scratch)};
            w->skip++;
            return true;
        }
        store_crdt_collection_open_item(&sb, s, &item);
        const bool found = crdt_collection_cell_at_rank(&sb.crdt, w->rank++, scratch, &out->name,
                                                        &out->bytes);
        crdt_collection_close(&sb.crdt);
        if (found) return true;
        w->skip++;
        w->rank = 0;
    }
    if (keys.is_paused) *w = (struct cell_iter){.position = keys.at, .is_paused = true};
    return false;
}

void store_cell_apply_bulk_writes(struct store *s, struct stored_cell *cell,
                                  struct cell_format format, struct buf *scratch)
{
    struct store_crdt_collection sb;
    struct item item;

    if (LIKELY(cell->bytes.n_missing_writes == 0) || cell->name.field.len == 0) return;
    struct cell c = cell_new(mem_temporary(s->config.mem),
                             cell_name_is_lww(cell->name, format.lww));
    struct buf meta = buf_new(s->config.mem), packed = buf_new(s->config.mem);
    check(store_find(s, cell->key, &item));
    check(cell_decode(cell->bytes.meta, cell->bytes.value, format.writers, &c));
    store_crdt_collection_open_item(&sb, s, &item);
    (void)crdt_bulk_apply_pending(&sb.crdt, cell->name, &cell->bytes, &c);
    crdt_collection_close(&sb.crdt);

    const struct bytes value = cell_encode(&meta, &packed, &c, format.writers);
    const size_t meta_len = meta.len;
    buf_put(&meta, value.at, value.len);
    buf_put(&meta, cell->name.field.at, cell->name.field.len);
    buf_free(scratch);
    *scratch = meta;
    cell->bytes = (struct encoded_cell){.meta = {scratch->at, meta_len},
                                        .value = {scratch->at + meta_len, value.len}};
    cell->name.field.at = scratch->at + meta_len + value.len;
    buf_free(&packed);
    cell_free(&c);
}
