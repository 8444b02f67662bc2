/* SPDX-License-Identifier: Apache-2.0 */
/* Iterates over the items of a checkpoint. See item_reader.h. */
#include "store/readers/item_reader.h"

#include "store/quarantine.h"

struct item_reader {
    struct store *store;
    struct checkpoint_iter iter;
    uint64_t keys_read;
    /* While pages are read, the storage engine key of the last item. Otherwise empty. */
    struct engine_key item;
};

void item_reader_close(struct item_reader *r)
{
    if (r == NULL) return;
    checkpoint_iter_close(&r->iter, r->store->config.mem);
    mem_free(r->store->config.mem, r, sizeof *r);
}

struct item_reader *item_reader_open(struct store *s)
{
    if (store_checkpoint_is_corrupt(s)) return NULL;

    struct item_reader *r = mem_alloc_zeroed(s->config.mem, sizeof *r);
    r->store = s;
    if (checkpoint_iter_open(&r->iter, s->config.kv, s->config.mem, s->config.group)) return r;
    item_reader_close(r);
    return NULL;
}

struct log_index item_reader_log_index(const struct item_reader *r)
{
    return r->iter.root.index;
}

uint64_t item_reader_key_count(const struct item_reader *r)
{
    return r->iter.root.keys;
}

static enum item_read report_corrupt(const struct item_reader *r, struct bytes key)
{
    (void)store_report_corrupt(r->store, key);
    return ITEM_READ_CORRUPT;
}

static struct stored_item to_stored_item(const struct checkpoint_record *record)
{
    const struct item_record *r = &record->r;

    return (struct stored_item){
        .position = {record->at.position},
        .key = (r->flags & RECORD_LONG_KEY) != 0 ? r->key : record->at.suffix,
        .type = r->type,
        .expires_at_ms = r->expires_at_ms,
        .value = {(r->flags & RECORD_PIECES) != 0 ? NULL : r->value.at, r->length},
    };
}

enum item_read item_reader_next(struct item_reader *r, struct stored_item *out)
{
    struct checkpoint_record record;
    enum item_read result = ITEM_READ_OK;

    if (r->item.len > 0) result = checkpoint_iter_seek(&r->iter, &r->item, &record);
    r->item.len = 0;
    if (result != ITEM_READ_END) result = checkpoint_iter_next_or_pause(&r->iter, false, &record);
    if (result == ITEM_READ_PAUSED) return result;
    if (result != ITEM_READ_END && !checkpoint_record_is(&record, POSITION_PAGE)) {
        if (result == ITEM_READ_CORRUPT) return report_corrupt(r, record.key);
        r->keys_read += checkpoint_record_is(&record, POSITION_KEY);
        *out = to_stored_item(&record);
        return ITEM_READ_OK;
    }
    if (r->keys_read >= r->iter.root.keys) return ITEM_READ_END;
    /* Some records were not found, because the storage engine's own structure is corrupt. */
    quarantine_flag_missing_records(r->store);
    return ITEM_READ_CORRUPT;
}

enum item_read item_reader_next_page(struct item_reader *r, struct tree_id id,
                                     struct stored_item *out)
{
    uint8_t name[PAGE_KEY_BYTES];
    struct checkpoint_record record;
    struct engine_key from;
    enum item_read result;

    page_key_encode(name, id, 0);
    const uint64_t first = page_position_of((struct bytes){name, sizeof name}).v;
    if (r->item.len == 0) {
        r->item = r->iter.key;
        engine_key_for_item(&from, r->iter.root.gen, first, (struct bytes){NULL, 0});
        result = checkpoint_iter_seek(&r->iter, &from, &record);
    } else {
        result = checkpoint_iter_next(&r->iter, &record);
    }
    for (; result != ITEM_READ_END; result = checkpoint_iter_next(&r->iter, &record)) {
        if (record.has_position && !page_positions_share_tree(record.at.position, first)) break;
        if (result == ITEM_READ_CORRUPT) return report_corrupt(r, record.key);
        *out = to_stored_item(&record);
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
    struct engine_key key;

    if (!checkpoint_iter_has_piece(&r->iter)) return ITEM_READ_END;
    if (!checkpoint_iter_next_piece(&r->iter, &key, out))
        return report_corrupt(r, engine_key_bytes(&key));
    return ITEM_READ_OK;
}
