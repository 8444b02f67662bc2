/* SPDX-License-Identifier: Apache-2.0 */
/* Iterates over the items of a checkpoint. See item_reader.h. */
#include "store/disk/item_reader.h"

#include "base/check.h"
#include "store/quarantine.h"

struct item_reader {
    struct store *store;
    const struct kv_ops *ops;
    struct kv_reader *reader;
    struct root_record root;
    uint64_t keys_read;
    /* The storage engine keys of the last user key or system item, and of the last page
     * after that item. Each is empty if there is none. */
    struct engine_key item, page;
    uint64_t length; /* The length of the last value. */
    uint32_t piece;  /* The next piece of that value. */
};

void item_reader_close(struct item_reader *r)
{
    if (r == NULL) return;
    const struct store_config *config = &r->store->config;

    r->ops->reader_close(config->kv.engine, r->reader);
    root_record_free(&r->root, config->mem);
    mem_free(config->mem, r, sizeof *r);
}

struct item_reader *item_reader_open(struct store *s)
{
    const struct kv kv = s->config.kv;
    struct engine_key key;
    struct bytes value;

    if (store_checkpoint_is_corrupt(s)) return NULL;
    struct kv_reader *reader = kv.ops->reader_open(kv.engine);

    struct item_reader *r = mem_alloc_zeroed(s->config.mem, sizeof *r);
    r->store = s;
    r->ops = kv.ops;
    r->reader = reader;
    engine_key_for_root(&key, s->config.group);
    if (kv.ops->get(reader, engine_key_bytes(&key), &value) &&
        root_record_decode(value, s->config.mem, &r->root) && r->root.partial_index.v == 0)
        return r;
    item_reader_close(r);
    return NULL;
}

struct log_index item_reader_log_index(const struct item_reader *r)
{
    return r->root.index;
}

uint64_t item_reader_key_count(const struct item_reader *r)
{
    return r->root.keys;
}

static enum item_read report_corrupt(const struct item_reader *r, struct bytes key)
{
    (void)store_report_corrupt(r->store, key);
    return ITEM_READ_CORRUPT;
}

static enum item_read decode_stored_item(struct item_reader *r, struct bytes key,
                                         struct bytes value, struct stored_item *out)
{
    struct data_key at;
    struct item_record record;

    if (!data_key_decode(key, &at) || !record_decode(value, &record)) return report_corrupt(r, key);
    *out = (struct stored_item){
        .position = {at.position},
        .key = (record.flags & RECORD_LONG_KEY) != 0 ? record.key : at.suffix,
        .type = record.type,
        .expires_at_ms = record.expires_at_ms,
        .value = {(record.flags & RECORD_PIECES) != 0 ? NULL : record.value.at, record.length},
    };
    r->length = record.length;
    r->piece = 0;
    return ITEM_READ_OK;
}

/* Moves the engine's cursor to the record after the last item. */
static bool seek_next_item(struct item_reader *r, struct bytes *key, struct bytes *value)
{
    const bool has_read_pages = r->page.len > 0;

    r->page.len = 0;
    if (r->item.len == 0) {
        engine_key_for_prefix(&r->item, 'D', r->root.gen);
        return r->ops->seek(r->reader, engine_key_bytes(&r->item), key, value);
    }
    if (has_read_pages && !r->ops->seek(r->reader, engine_key_bytes(&r->item), key, value))
        return false;
    return r->ops->next(r->reader, key, value);
}

static bool is_page(struct bytes key)
{
    struct data_key at;

    return data_key_decode(key, &at) &&
           key_position_kind((struct key_position){at.position}) == POSITION_PAGE;
}

enum item_read item_reader_next(struct item_reader *r, struct stored_item *out)
{
    struct bytes key, value;

    r->ops->release(r->reader, NULL, 0);
    if (seek_next_item(r, &key, &value) && engine_key_has_prefix(key, 'D', r->root.gen) &&
        !is_page(key)) {
        engine_key_set(&r->item, key);
        const enum item_read result = decode_stored_item(r, key, value, out);
        r->keys_read += result == ITEM_READ_OK && key_position_kind(out->position) == POSITION_KEY;
        return result;
    }
    if (r->keys_read >= r->root.keys) return ITEM_READ_END;
    /* Some records were not found, because the storage engine's own structure is corrupt. */
    quarantine_flag_missing_records(r->store);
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
    page_key_encode(name, id, 0);
    const uint64_t first = page_position_of((struct bytes){name, sizeof name}).v;
    if (r->page.len == 0) {
        engine_key_for_item(&r->page, r->root.gen, first, (struct bytes){NULL, 0});
        found = r->ops->seek(r->reader, engine_key_bytes(&r->page), &key, &value);
    } else {
        found = r->ops->next(r->reader, &key, &value);
    }
    for (; found && engine_key_has_prefix(key, 'D', r->root.gen);
         found = r->ops->next(r->reader, &key, &value)) {
        if (!data_key_decode(key, &at)) return report_corrupt(r, key);
        if (!page_positions_share_tree(at.position, first)) break;
        engine_key_set(&r->page, key);
        if (decode_stored_item(r, key, value, out) != ITEM_READ_OK) return ITEM_READ_CORRUPT;
        /* Skip the pages of other collections. If two collection ids have the same hash, their
         * pages are interleaved. */
        if (out->key.len == PAGE_KEY_BYTES &&
            memcmp(out->key.at, name, PAGE_KEY_BYTES - sizeof(uint64_t)) == 0)
            return ITEM_READ_OK;
    }
    return ITEM_READ_END;
}

enum item_read item_reader_next_piece(struct item_reader *r, struct bytes *out)
{
    struct data_key of;
    struct engine_key key;

    if (r->piece == value_piece_count(r->length)) return ITEM_READ_END;
    check(data_key_decode(engine_key_bytes(r->page.len > 0 ? &r->page : &r->item), &of));
    engine_key_for_piece(&key, r->root.gen, of.position, of.suffix, r->piece);
    if (!value_piece_read(r->ops, r->reader, &key, value_piece_len(r->length, r->piece++), out))
        return report_corrupt(r, engine_key_bytes(&key));
    return ITEM_READ_OK;
}
