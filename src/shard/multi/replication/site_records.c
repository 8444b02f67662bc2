/* SPDX-License-Identifier: Apache-2.0 */
/* Reads a site's checkpoint as records. See site_records.h. */
#include "shard/multi/replication/site_records.h"

#include "base/check.h"
#include "shard/reshard/batch.h"

struct site_record_reader site_records_new(struct mem *mem, struct store *store,
                                           struct cell_format format)
{
    return (struct site_record_reader){
        .store = store,
        .format = format,
        .items = {.at = system_kind_start(SYSTEM_MIRROR), .steps = WALK_UNLIMITED},
        .cell = cell_new(mem, format.lww),
        .record = buf_new(mem),
        .value_buf = buf_new(mem),
        .meta = buf_new(mem),
        .value_encoded = buf_new(mem)};
}

void site_records_free(struct site_record_reader *r)
{
    cell_free(&r->cell);
    buf_free(&r->record);
    buf_free(&r->value_buf);
    buf_free(&r->meta);
    buf_free(&r->value_encoded);
}

void site_records_add_writers(struct writer_table *to, const struct writer_table *from)
{
    for (uint32_t i = 0; i < from->n; i++)
        (void)writer_table_intern(to, from->at[i]);
}

static void translate_writers(struct site_record_reader *r, struct stored_cell *cell)
{
    r->cell.reg.lww = cell_name_is_lww(cell->name, r->format.lww);
    check(cell_decode(cell->bytes.meta, cell->bytes.value, r->format.writers, &r->cell));
    r->meta.len = 0;
    cell->bytes.value = cell_encode(&r->meta, &r->value_encoded, &r->cell, r->writers);
    cell->bytes.meta = buf_bytes(&r->meta);
}

bool site_records_append_next(struct site_record_reader *r, struct buf *out,
                              struct stored_cell *cell)
{
    if (!store_next_cell(r->store, &r->walk, &r->value_buf, cell)) {
        r->has_ended = !r->walk.is_paused;
        return false;
    }
    r->has_ended = false;
    r->count++;
    store_cell_apply_bulk_writes(r->store, cell, r->format, &r->value_buf);
    if (r->writers != NULL) translate_writers(r, cell);
    buf_put_u8(out, (uint8_t)cell->name.type);
    buf_put_blob(out, cell->key);
    if (cell->name.type != ITEM_STRING) buf_put_blob(out, cell->name.field);
    buf_put_blob(out, cell->bytes.meta);
    buf_put_blob(out, cell->bytes.value);
    return true;
}

bool site_is_transferred_item(struct bytes key)
{
    return reshard_is_inherited_item(key) || (key.len > 0 && key.at[0] == SYSTEM_MIRROR);
}

/* Appends the next system item that a state transfer includes. */
static bool append_inherited_item(struct site_record_reader *r)
{
    struct bytes key;
    struct item item;

    do {
        if (!store_walk(r->store, &r->items, &key, &item) || key.at[0] > SYSTEM_FORMER_LOG)
            return false;
    } while (!site_is_transferred_item(key));
    buf_put_u8(&r->record, ITEM_NONE);
    buf_put_blob(&r->record, key);
    buf_put_blob(&r->record, item.value);
    return true;
}

static bool next_record(void *ctx, uint64_t *place, struct bytes *record)
{
    struct site_record_reader *r = ctx;
    struct stored_cell cell;

    *place = 0;
    *record = r->first;
    r->first.len = 0;
    if (record->len > 0) return true;
    r->record.len = 0;
    if (!r->has_ended && (site_records_append_next(r, &r->record, &cell) || r->walk.is_paused))
        *place = r->walk.position.v;
    else if (append_inherited_item(r))
        *place = r->items.at.v;
    else
        return false;
    *record = buf_bytes(&r->record);
    return true;
}

struct record_source site_records_source(struct site_record_reader *r)
{
    return (struct record_source){next_record, r};
}
