/* SPDX-License-Identifier: Apache-2.0 */
/* Turns the items of a source's checkpoint into effects for the destinations.
 *
 * A collection is copied page by page, so the destination gets an identical tree, and the
 * tailed effects apply unchanged. The record follows the pages, so the destination never has
 * a key with missing pages. Pages of deleted collections have no record and are not copied.
 *
 * A tree id is unique only within its shard, so each collection gets a new id
 * (imported_tree_id()). */
#include "base/mutation.h"
#include "data/collection/collection.h"
#include "shard/reshard/resume.h"
#include "shard/txn/hooks.h"

enum {
    ITEM_WORK_BYTES = 16,    /* The work for each item, besides its key and its value. */
    RATE_CHUNK_BYTES = 4096, /* The amount that is taken from the rate limit at a time. */
};

void source_copy_end(struct source_copy *copy)
{
    item_reader_close(copy->reader);
    copy->reader = NULL;
    buf_free(&copy->large_key);
    buf_free(&copy->record);
}

/* Adds an effect to the stream of the current key, or saves an effect with a large value for
 * copy_value_piece(). */
static void add_copied_effect(struct source_copy *copy, const struct effect *e,
                              struct stream_position after)
{
    if (e->value.len <= STORE_PIECE_BYTES) {
        reshard_stream_add_effect(copy->stream, e, after);
        return;
    }
    copy->after_large = after;
    copy->large_effect = *e;
    buf_set(&copy->large_key, e->key);
    copy->large_effect.key = buf_bytes(&copy->large_key);
}

static void copy_collection(struct shard *s, const struct stored_item *item)
{
    struct source_copy *copy = &s->reshard.source->copy;
    struct cursor rest = cursor_of(item->value);
    uint64_t entry, nth;
    bool has_pages;

    check(collection_read_id(item->value, &copy->old_id, &has_pages));
    check(get_varint(&rest, &entry) && get_varint(&rest, &nth));
    copy->new_id = imported_tree_id(s->config.group, ++copy->n_trees);
    copy->after_record = resume_position_after_item(s, copy->stream, item->position, item->key);
    copy->after_record.n_trees = copy->n_trees;
    if (IS_MUTANT(s->config.mutant, reshard_keeps_tree_ids)) copy->new_id = copy->old_id;

    struct buf *value = &s->wal.scratch;
    value->len = 0;
    buf_put_varint(value, copy->new_id.entry);
    buf_put_varint(value, copy->new_id.nth);
    buf_put(value, rest.at, cursor_remaining(&rest));
    const struct effect e = {.kind = EFFECT_IMPORT,
                             .flags = EFFECT_CREATED,
                             .type = item->type,
                             .key = item->key,
                             .expires_at_ms = item->expires_at_ms,
                             .value = buf_bytes(value)};
    if (has_pages)
        effect_encode(&copy->record, &e);
    else
        reshard_stream_add_effect(copy->stream, &e, copy->after_record);
}

static void copy_system_item(struct shard *s, struct key_position place, const struct effect *e)
{
    uint32_t n;

    for (struct reshard_stream *x = source_system_streams(s, e, &n); n > 0; n--, x++)
        if (!resume_was_item_copied(s, x, place, e->key))
            reshard_stream_add_effect(x, e, resume_position_after_item(s, x, place, e->key));
}

static enum item_read copy_item(struct shard *s)
{
    struct source_copy *copy = &s->reshard.source->copy;
    struct stored_item item;
    const enum item_read result = item_reader_next(copy->reader, &item);

    if (result != ITEM_READ_OK) return result;
    struct effect e = {.kind = EFFECT_PUT,
                       .flags = EFFECT_CREATED,
                       .type = item.type,
                       .key = item.key,
                       .expires_at_ms = item.expires_at_ms,
                       .value = item.value};
    if (key_position_is_system(item.position)) {
        e.flags |= EFFECT_SYSTEM;
        copy_system_item(s, item.position, &e);
        return ITEM_READ_OK;
    }
    copy->keys_read++;
    struct reshard_stream *to = source_stream_for_key(s, item.key);
    if (to == NULL || resume_was_item_copied(s, to, item.position, item.key)) return ITEM_READ_OK;
    copy->stream = to;
    if (item_is_tree_type(item.type))
        copy_collection(s, &item);
    else
        add_copied_effect(copy, &e, resume_position_after_item(s, to, item.position, item.key));
    return ITEM_READ_OK;
}

/* Copies the next page of the current collection, or its record after the last page. */
static enum item_read copy_page(struct source_copy *copy)
{
    uint8_t key[PAGE_KEY_BYTES];
    struct stored_item page;
    const enum item_read result = item_reader_next_page(copy->reader, copy->old_id, &page);

    if (result == ITEM_READ_OK) {
        struct stream_position after = copy->stream->record.position;
        after.n_trees = copy->n_trees;
        after.has_partial_tree = true;
        page_key_encode(key, copy->new_id,
                        load_u64be(page.key.at + PAGE_KEY_BYTES - sizeof(uint64_t)));
        add_copied_effect(copy,
                          &(struct effect){.kind = EFFECT_IMPORT,
                                           .type = page.type,
                                           .key = {key, sizeof key},
                                           .value = page.value},
                          after);
    } else if (result == ITEM_READ_END) {
        struct cursor in = cursor_of(buf_bytes(&copy->record));
        struct effect record;
        check(effect_decode(&in, &record) == EFFECT_OK);
        reshard_stream_add_effect(copy->stream, &record, copy->after_record);
        copy->record.len = 0;
    }
    return result == ITEM_READ_CORRUPT ? result : ITEM_READ_OK;
}

static enum item_read copy_value_piece(struct source_copy *copy)
{
    struct bytes piece;

    if (item_reader_next_piece(copy->reader, &piece) != ITEM_READ_OK) return ITEM_READ_CORRUPT;
    reshard_stream_append_value(copy->stream, piece);
    if (copy->stream->missing_bytes == 0) copy->large_effect.kind = 0;
    return ITEM_READ_OK;
}

bool source_charge_rate_limit(struct shard *s)
{
    struct source_copy *copy = &s->reshard.source->copy;

    while (copy->unmetered_bytes >= RATE_CHUNK_BYTES) {
        if (!shard_consume_rate(s, RATE_CHUNK_BYTES)) return false;
        copy->unmetered_bytes -= RATE_CHUNK_BYTES;
    }
    return true;
}

enum source_pause source_copy_items(struct shard *s, int64_t *budget_bytes)
{
    struct reshard_source *src = s->reshard.source;
    struct source_copy *copy = &src->copy;

    while (*budget_bytes > 0) {
        const bool is_large = copy->large_effect.kind != 0;
        if (!source_charge_rate_limit(s)) return PAUSE_TIMER;
        if (!is_large || copy->stream->missing_bytes == 0) {
            if (source_is_window_full(src)) return PAUSE_EVENT;
            if (is_large &&
                !source_begin_large_value(s, copy->stream, &copy->large_effect, copy->after_large))
                return PAUSE_TIMER;
        }
        const uint64_t before = src->totals.queued_bytes;
        const enum item_read result = is_large               ? copy_value_piece(copy)
                                      : copy->record.len > 0 ? copy_page(copy)
                                                             : copy_item(s);
        if (result == ITEM_READ_END) return PAUSE_DONE;
        if (result == ITEM_READ_PAUSED) return PAUSE_BUDGET;
        if (result == ITEM_READ_CORRUPT) src->failure = RESHARD_FAILURE_CORRUPT;
        if (src->failure != RESHARD_FAILURE_NONE) return PAUSE_EVENT;
        copy->unmetered_bytes += src->totals.queued_bytes - before;
        *budget_bytes -= (int64_t)(ITEM_WORK_BYTES + src->totals.queued_bytes - before);
    }
    return PAUSE_BUDGET;
}
