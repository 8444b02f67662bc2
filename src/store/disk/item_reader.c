/* SPDX-License-Identifier: Apache-2.0 */
/* Iterates over the items of a checkpoint. See item_reader.h. */
#include "store/disk/item_reader.h"

#include "base/check.h"
#include "store/quarantine.h"

struct item_reader {
    struct store *store;
    const struct kv_ops *ops;
    struct kv_reader *reader;
    struct root root;
    uint64_t keys_read;
    /* The storage engine keys of the last user key or system item, and of the last page
     * after that item. Each is empty if there is none. */
    struct ekey item, page;
    uint64_t length; /* The length of the last value. */
    uint32_t piece;  /* The next piece of that value. */
};

void item_reader_close(struct item_reader *r)
{
    if (r == NULL) return;
    const struct store_config *config = &r->store->config;

    r->ops->reader_close(config->kv.engine, r->reader);
    root_free(&r->root, config->mem);
    mem_free(config->mem, r, sizeof *r);
}

struct item_reader *item_reader_open(struct store *s)
{
    const struct kv kv = s->config.kv;
    struct ekey key;
    struct bytes value;

    if (store_checkpoint_is_tainted(s)) return NULL;
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);

    struct item_reader *r = mem_zero(s->config.mem, sizeof *r);
    r->store = s;
    r->ops = kv.ops;
    r->reader = reader;
    ekey_root(&key, s->config.group);
    if (kv.ops->get(reader, ekey_bytes(&key), &value) &&
        root_decode(value, s->config.mem, &r->root) && r->root.towards.v == 0)
        return r;
    item_reader_close(r);
    return NULL;
}

struct log_index item_reader_index(const struct item_reader *r)
{
    return r->root.index;
}

uint64_t item_reader_keys(const struct item_reader *r)
{
    return r->root.keys;
}

static enum item_read report_corrupt(const struct item_reader *r, struct bytes key)
{
    (void)store_report_corrupt(r->store, key);
    return ITEM_READ_CORRUPT;
}

static enum item_read decode(struct item_reader *r, struct bytes key, struct bytes value,
                             struct stored_item *out)
{
    struct data_key at;
    struct record record;

    if (!data_key_decode(key, &at) || !record_decode(value, &record)) return report_corrupt(r, key);
    *out = (struct stored_item){
        .place = {at.place},
        .key = (record.flags & RECORD_LONG_KEY) != 0 ? record.key : at.suffix,
        .type = record.type,
        .deadline_ms = record.deadline_ms,
        .value = {(record.flags & RECORD_PIECES) != 0 ? NULL : record.value.at, record.length},
    };
    r->length = record.length;
    r->piece = 0;
    return ITEM_READ_OK;
}

/* Moves the engine's cursor to the record after the last item. */
static bool advance(struct item_reader *r, struct bytes *key, struct bytes *value)
{
    const bool has_read_pages = r->page.len > 0;

    r->page.len = 0;
    if (r->item.len == 0) {
        ekey_kind(&r->item, 'D', r->root.gen);
        return r->ops->seek(r->reader, ekey_bytes(&r->item), key, value);
    }
    if (has_read_pages && !r->ops->seek(r->reader, ekey_bytes(&r->item), key, value)) return false;
    return r->ops->next(r->reader, key, value);
}

static bool is_page(struct bytes key)
{
    struct data_key at;

    return data_key_decode(key, &at) && key_place_kind((struct key_place){at.place}) == PLACE_PAGE;
}

enum item_read item_reader_next(struct item_reader *r, struct stored_item *out)
{
    struct bytes key, value;

    r->ops->release(r->reader, NULL, 0);
    if (advance(r, &key, &value) && ekey_is_of(key, 'D', r->root.gen) && !is_page(key)) {
        ekey_set(&r->item, key);
        const enum item_read result = decode(r, key, value, out);
        r->keys_read += result == ITEM_READ_OK && key_place_kind(out->place) == PLACE_KEY;
        return result;
    }
    if (r->keys_read >= r->root.keys) return ITEM_READ_END;
    /* Damage to the engine's own structure has hidden records. */
    quarantine_note_missing(r->store);
    return ITEM_READ_CORRUPT;
}

enum item_read item_reader_next_page(struct item_reader *r, struct tree_id id,
                                     struct stored_item *out)
{
    uint8_t name[PAGE_KEY_BYTES];
    struct bytes key, value;
    struct data_key at;
    bool found;

    r->ops->release(r->reader, NULL, 0);
    page_key(name, id, 0);
    const uint64_t first = page_place_of((struct bytes){name, sizeof name}).v;
    if (r->page.len == 0) {
        ekey_data(&r->page, r->root.gen, first, (struct bytes){NULL, 0});
        found = r->ops->seek(r->reader, ekey_bytes(&r->page), &key, &value);
    } else {
        found = r->ops->next(r->reader, &key, &value);
    }
    for (; found && ekey_is_of(key, 'D', r->root.gen);
         found = r->ops->next(r->reader, &key, &value)) {
        if (!data_key_decode(key, &at)) return report_corrupt(r, key);
        if (!page_place_is_same(at.place, first)) break;
        ekey_set(&r->page, key);
        if (decode(r, key, value, out) != ITEM_READ_OK) return ITEM_READ_CORRUPT;
        /* After a hash collision, the pages of two collections are interleaved. */
        if (out->key.len == PAGE_KEY_BYTES &&
            memcmp(out->key.at, name, PAGE_KEY_BYTES - sizeof(uint64_t)) == 0)
            return ITEM_READ_OK;
    }
    return ITEM_READ_END;
}

enum item_read item_reader_piece(struct item_reader *r, struct bytes *out)
{
    struct data_key of;
    struct ekey key;

    if (r->piece == piece_count(r->length)) return ITEM_READ_END;
    check(data_key_decode(ekey_bytes(r->page.len > 0 ? &r->page : &r->item), &of));
    ekey_piece(&key, r->root.gen, of.place, of.suffix, r->piece);
    if (!piece_read(r->ops, r->reader, &key, piece_len(r->length, r->piece++), out))
        return report_corrupt(r, ekey_bytes(&key));
    return ITEM_READ_OK;
}
