/* SPDX-License-Identifier: Apache-2.0 */
#include "store/multi/crdt_collections.h"

#include "store/store_state.h"

/* ---- pages ---- */

static struct bytes find_page(void *ctx, struct tree_id id, uint64_t number)
{
    const struct store_bundle *sb = ctx;

    return store_page(sb->store, id, number);
}

static void read_page(void *ctx, struct tree_id id, uint64_t number, struct buf *out)
{
    const struct store_bundle *sb = ctx;

    store_read_page(sb->store, id, number, out);
}

static void put_page(void *ctx, struct tree_id id, uint64_t number, enum item_type type,
                     struct bytes content)
{
    const struct store_bundle *sb = ctx;
    uint8_t name[PAGE_KEY_BYTES];
    const struct bytes key = {name, sizeof name};

    page_key(name, id, number);
    sb->store->pages = PAGES_SOME;
    stage_node(sb->store, &(struct node_content){
                              .what = type != ITEM_NONE ? NODE_RECORD : NODE_GONE,
                              .place = page_place_of(key).v,
                              .key = key,
                              .value = content,
                              .type = type,
                              .change = sb->bundle.index,
                          });
}

static struct tree_id new_id(void *ctx)
{
    const struct store_bundle *sb = ctx;

    return elements_new_id(sb->store, sb->bundle.index);
}

bool store_may_have_pages(struct store *s)
{
    struct key_place at = {(uint64_t)PLACE_PAGE << KEY_PLACE_BITS};
    struct bytes key;
    struct item item;

    if (UNLIKELY(s->pages == PAGES_UNKNOWN))
        s->pages = store_walk(s, at, 0, &at, &key, &item) ? PAGES_SOME : PAGES_NONE;
    return s->pages == PAGES_SOME;
}

/* ---- one bundle ---- */

void store_bundle_read(struct store_bundle *sb, struct store *s, const struct item *item)
{
    const struct bundle_pages pages = {find_page, read_page, put_page, new_id, sb};

    sb->store = s;
    bundle_open(&sb->bundle, item->value, &pages, s->config.mem);
}

static struct bytes whole_value(struct store *s, struct bytes key,
                                const struct item *item, struct buf *room)
{
    if (item->value.at != NULL || item->value.len == 0) return item->value;
    room->len = 0;
    store_read(s, key, 0, item->value.len, room);
    return buf_bytes(room);
}

void store_bundle_open(struct store_bundle *sb, struct store *s, struct bytes key,
                       struct log_index index, struct wall now)
{
    struct item item = {0};
    const bool is_string = store_find(s, key, &item) && !meta_is_bundle(item.meta);

    store_bundle_read(sb, s, is_string ? &(struct item){0} : &item);
    sb->key = key;
    sb->was_key = item.type == ITEM_STRING;
    sb->bundle.index = index;
    sb->bundle.now = now;
    if (!is_string) return;

    struct buf room = buf_new(s->config.mem);
    item.value = whole_value(s, key, &item, &room);
    bundle_adopt(&sb->bundle, &item);
    buf_free(&room);
}

void store_bundle_stage(struct store_bundle *sb)
{
    struct bundle *b = &sb->bundle;
    struct buf value = buf_new(b->mem);
    const bool is_key = bundle_is_key(b);
    struct bundle_due first;
    struct node_content node = {
        .what = NODE_GONE,
        .more = (int8_t)(is_key - sb->was_key),
        .late = true,
        .place = key_place_of(sb->key).v,
        .key = sb->key,
        .change = b->index,
    };

    if (bundle_due(b, &value, &first)) node.deadline_ms = first.ms;
    value.len = 0;
    bundle_encode(b, &value);
    bundle_close(b);
    if (value.len > 0) {
        node.what = NODE_RECORD;
        node.type = is_key ? ITEM_STRING : ITEM_MARK;
        node.meta = BUNDLE_META;
        node.value = buf_bytes(&value);
    }
    stage_node(sb->store, &node);
    buf_free(&value);
}

/* ---- cells of any key ---- */

bool store_cell(struct store *s, struct bytes key, struct cell_name name,
                struct buf *room, struct cell_bytes *out)
{
    struct store_bundle sb;
    struct item item;

    *out = (struct cell_bytes){0};
    if (!store_find(s, key, &item)) return false;
    if (!meta_is_bundle(item.meta)) {
        if (name.type != ITEM_STRING) return false;
        *out = (struct cell_bytes){item.meta, whole_value(s, key, &item, room)};
        return true;
    }
    store_bundle_read(&sb, s, &item);
    const bool found = bundle_get(&sb.bundle, name, room, out);
    bundle_close(&sb.bundle);
    return found;
}

bool store_next_cell(struct store *s, struct cell_walk *w, struct buf *room,
                     struct cell_found *out)
{
    struct store_bundle sb;
    struct key_place place;
    struct item item;

    while (store_walk_all(s, w->place, w->skip, &place, &out->key, &item)) {
        if (place.v != w->place.v) *w = (struct cell_walk){.place = place};
        if (!meta_is_bundle(item.meta)) {
            out->name = CELL_STRING;
            out->bytes.meta = item.meta;
            out->bytes.value = whole_value(s, out->key, &item, room);
            w->skip++;
            return true;
        }
        store_bundle_read(&sb, s, &item);
        const bool found = bundle_at(&sb.bundle, w->rank++, room, &out->name,
                                     &out->bytes);
        bundle_close(&sb.bundle);
        if (found) return true;
        w->skip++;
        w->rank = 0;
    }
    return false;
}
