/* SPDX-License-Identifier: Apache-2.0 */
/* Connects the CRDT collections of MODE multi to the store. See crdt_collections.h. */
#include "store/multi/crdt_collections.h"

#include "store/store_state.h"

/* ---- pages ---- */

static struct bytes find_page(void *ctx, struct tree_id id, uint64_t number)
{
    const struct store_crdt_collection *sb = ctx;

    return store_page(sb->store, id, number);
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

    page_key(name, id, number);
    stage_node(sb->store, &(struct node_content){
                              .what = type != ITEM_NONE ? NODE_RECORD : NODE_GONE,
                              .place = page_place_of(key).v,
                              .key = key,
                              .value = content,
                              .type = type,
                              .change = sb->crdt.index,
                          });
}

static struct tree_id new_id(void *ctx)
{
    const struct store_crdt_collection *sb = ctx;

    return elements_new_id(sb->store, sb->crdt.index);
}

static void bury(void *ctx, struct tree_id id)
{
    const struct store_crdt_collection *sb = ctx;

    elements_bury_tree(sb->store, sb->crdt.index, id);
}

/* ---- opening and staging a CRDT collection ---- */

void store_crdt_collection_read(struct store_crdt_collection *sb, struct store *s,
                                const struct item *item)
{
    const struct crdt_collection_pages pages = {find_page, read_page, put_page, new_id, bury, sb};

    sb->store = s;
    crdt_collection_open(&sb->crdt, item->value, &pages, mem_temporary(s->config.mem));
}

static struct bytes whole_value(struct store *s, struct bytes key, const struct item *item,
                                struct buf *room)
{
    if (item->value.at != NULL || item->value.len == 0) return item->value;
    room->len = 0;
    store_read(s, key, 0, item->value.len, room);
    return buf_bytes(room);
}

void store_crdt_collection_open(struct store_crdt_collection *sb, struct store *s, struct bytes key,
                                struct log_index index, struct wall now)
{
    struct item item = {0};
    const bool is_string = store_find(s, key, &item) && !meta_is_crdt_collection(item.meta);

    store_crdt_collection_read(sb, s, is_string ? &(struct item){0} : &item);
    sb->key = key;
    sb->was_key = item.type == ITEM_STRING;
    sb->crdt.index = index;
    sb->crdt.now = now;
    if (!is_string) return;

    struct buf room = buf_new(mem_temporary(s->config.mem));
    item.value = whole_value(s, key, &item, &room);
    crdt_collection_adopt(&sb->crdt, &item);
    buf_free(&room);
}

void store_crdt_collection_stage(struct store_crdt_collection *sb)
{
    struct crdt_collection *b = &sb->crdt;
    struct buf value = buf_new(b->mem);
    const bool is_key = crdt_collection_is_key(b);
    const enum crdt_work work = crdt_mass_work(b);
    struct crdt_collection_due first;
    struct node_content node = {
        .what = NODE_GONE,
        .more = (int8_t)(is_key - sb->was_key),
        .late = true,
        .place = key_place_of(sb->key).v,
        .key = sb->key,
        .change = b->index,
    };

    if (UNLIKELY(work != CRDT_WORK_NONE))
        node.deadline_ms = work;
    else if (crdt_collection_due(b, &value, &first))
        node.deadline_ms = first.ms > CRDT_WORK_NONE ? first.ms : CRDT_WORK_NONE;
    value.len = 0;
    crdt_collection_encode(b, &value);
    crdt_collection_close(b);
    if (value.len > 0) {
        node.what = NODE_RECORD;
        node.type = is_key ? ITEM_STRING : ITEM_MARK;
        node.meta = CRDT_COLLECTION_META;
        node.value = buf_bytes(&value);
    }
    stage_node(sb->store, &node);
    buf_free(&value);
}

/* ---- cells of any key ---- */

bool store_cell(struct store *s, struct bytes key, struct cell_name name, struct buf *room,
                struct cell_bytes *out)
{
    struct store_crdt_collection sb;
    struct item item;

    *out = (struct cell_bytes){0};
    if (!store_find(s, key, &item)) return false;
    if (!meta_is_crdt_collection(item.meta)) {
        if (name.type != ITEM_STRING) return false;
        *out = (struct cell_bytes){.meta = item.meta, .value = whole_value(s, key, &item, room)};
        return true;
    }
    store_crdt_collection_read(&sb, s, &item);
    const bool found = crdt_collection_get(&sb.crdt, name, room, out);
    crdt_collection_close(&sb.crdt);
    return found;
}

bool store_next_cell(struct store *s, struct cell_walk *w, struct buf *room, struct cell_found *out)
{
    struct store_crdt_collection sb;
    struct key_place place;
    struct item item;

    while (store_walk_all(s, w->place, w->skip, &place, &out->key, &item)) {
        if (place.v != w->place.v) *w = (struct cell_walk){.place = place};
        if (!meta_is_crdt_collection(item.meta)) {
            out->name = CELL_STRING;
            out->bytes = (struct cell_bytes){.meta = item.meta,
                                             .value = whole_value(s, out->key, &item, room)};
            w->skip++;
            return true;
        }
        store_crdt_collection_read(&sb, s, &item);
        const bool found = crdt_collection_at(&sb.crdt, w->rank++, room, &out->name, &out->bytes);
        crdt_collection_close(&sb.crdt);
        if (found) return true;
        w->skip++;
        w->rank = 0;
    }
    return false;
}

void store_cell_catch_up(struct store *s, struct cell_found *cell, struct cell_format format,
                         struct buf *room)
{
    struct store_crdt_collection sb;
    struct item item;

    if (LIKELY(cell->bytes.behind == 0) || cell->name.field.len == 0) return;
    struct cell c = cell_new(mem_temporary(s->config.mem), format.lww);
    struct buf meta = buf_new(s->config.mem), packed = buf_new(s->config.mem);
    check(store_find(s, cell->key, &item));
    check(cell_decode(cell->bytes.meta, cell->bytes.value, format.writers, &c));
    store_crdt_collection_read(&sb, s, &item);
    (void)crdt_mass_catch_up(&sb.crdt, cell->name, &cell->bytes, &c);
    crdt_collection_close(&sb.crdt);

    const struct bytes value = cell_encode(&meta, &packed, &c, format.writers);
    const size_t meta_len = meta.len;
    buf_put(&meta, value.at, value.len);
    buf_put(&meta, cell->name.field.at, cell->name.field.len);
    buf_free(room);
    *room = meta;
    cell->bytes = (struct cell_bytes){.meta = {room->at, meta_len},
                                      .value = {room->at + meta_len, value.len}};
    cell->name.field.at = room->at + meta_len + value.len;
    buf_free(&packed);
    cell_free(&c);
}
