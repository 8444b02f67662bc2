/* SPDX-License-Identifier: Apache-2.0 */
/* Cleans up the collections of a site (one server's replica of a MODE multi shard). A
 * cell, the CRDT state of one element, is cleaned up once causally stable, which means
 * that every site has received the cell's writes. Each log entry handles a few cells:
 *
 *  - Tombstones of elements are removed locally. The entry has no stamp, and each REMOVE
 *    effect has the meta u8 type, i64 stable time.
 *  - An expired collection is removed by replicated writes, or by one mass write.
 *  - Hidden elements are restored or removed by replicated writes (site_expiry.c).
 *  - A last-writer-wins DEL leaves a tombstone for the whole key. Once that is stable,
 *    all older elements have arrived. Those that the DEL had not seen are removed by
 *    replicated writes, and then the tombstone is removed.
 *
 * Removing those elements when the DEL arrives would need a search of the whole
 * collection within one event loop iteration. */
#include "shard/multi/site.h"

enum { FORGET_CELLS = 16 }; /* Maximum elements cleaned up per log entry. */

/* ---- tombstones ---- */

static void forget(struct site *site, struct crdt_collection *b, const struct effect *e)
{
    const struct cell_name name = {e->meta.at[0], e->field};
    struct cell *c = site_collection_load(site, b, name);

    cell_remove_garbage(c, (int64_t)load_u64le(e->meta.at + 1));
    crdt_collection_put_cell(b, name, c, causal_writers(site->causal));
}

void site_collection_forget_again(struct shard *s, struct log_index index, const struct effect *e)
{
    struct store_crdt_collection sb;

    store_crdt_collection_open(&sb, s->store, e->key, index, s->site->now);
    forget(s->site, &sb.crdt, e);
    store_crdt_collection_stage(&sb);
    store_commit(s->store, index);
}

static bool next_due(const struct crdt_collection *b, struct settled settled, struct buf *room,
                     struct crdt_cleanup_entry *due)
{
    return crdt_collection_next_cleanup(b, room, due) && due->cleanup_ms < settled.time_ms &&
           due->index.v <= settled.index.v;
}

static bool is_hidden(struct shard *s, struct crdt_collection *b, struct cell_name name)
{
    struct crdt_hidden_element x;

    return name.field.len > 0 &&
           crdt_cell_next_hidden_expiry(site_collection_load(s->site, b, name), 0, &x);
}

/* Makes the final decision on hidden elements: those of an expired collection that were
 * kept in case another replica has extended the TTL (site_expiry.c). Restores or removes
 * the hidden elements whose last write every replica has received. Returns false if the
 * first element that is ready for cleanup is not hidden. */
static bool resolve_hidden(struct shard *s, struct store_crdt_collection *sb,
                           struct settled settled, struct buf *room)
{
    struct crdt_cleanup_entry due;
    uint32_t n = 0;

    while (n < FORGET_CELLS && next_due(&sb->crdt, settled, room, &due) &&
           site_resolve_hidden(s, sb, due.name))
        n++;
    return n > 0;
}

/* Removes the collection's tombstones that every replica has received. The tombstone of a
 * last-writer-wins DEL must stay until search() has removed the elements older than the
 * DEL. The caller runs that search only for the first item that is ready for cleanup, so
 * a DEL's tombstone is removed here only if it is that first item. */
static void forget_cells(struct shard *s, struct store_crdt_collection *sb, struct settled settled,
                         struct buf *room)
{
    uint8_t meta[1 + sizeof(int64_t)];
    struct effect e = {.kind = EFFECT_REMOVE, .key = sb->key, .meta = {meta, sizeof meta}};
    struct crdt_cleanup_entry due;

    store_u64le(meta + 1, (uint64_t)settled.time_ms);
    for (uint32_t n = 0; n < FORGET_CELLS; n++) {
        if (!next_due(&sb->crdt, settled, room, &due) || cell_name_is_head(due.name)) return;
        if (due.name.type == ITEM_TOMBSTONE && n > 0) return;
        if (is_hidden(s, &sb->crdt, due.name)) return;
        meta[0] = (uint8_t)due.name.type;
        e.field = due.name.field;
        forget(s->site, &sb->crdt, &e);
        shard_log(s, &e);
    }
}

/* ---- elements that a DEL had not seen ---- */

/* Returns the progress of the search for elements that are older than the DEL with id
 * `del`. The progress is only in memory, so the search starts over after a restart or
 * after another key was searched. */
static struct site_search *search_of(struct site *site, struct bytes key, struct dot del)
{
    struct site_search *x = &site->search;

    if (dot_compare(x->of, del) == 0 && bytes_equal(buf_bytes(&x->key), key)) return x;
    x->of = del;
    x->type = ITEM_HASH;
    x->key.len = x->field.len = 0;
    buf_put(&x->key, key.at, key.len);
    return x;
}

/* Checks the next few elements of a key that a last-writer-wins DEL has deleted, and
 * removes those that are older than the DEL. Returns false if no elements were left to
 * check. A removal leaves a tombstone, so the indexes of the elements do not shift during
 * the loop. */
static bool search(struct shard *s, struct store_crdt_collection *sb, struct buf *room)
{
    struct crdt_collection *b = &sb->crdt;
    const struct value_version del =
        *site_collection_load(s->site, b, CELL_DELETE_TOMBSTONE)->reg.at;
    struct site_search *x = search_of(s->site, sb->key, del.dot);
    const uint64_t from = crdt_collection_cell_rank(
        b, (struct cell_name){x->type, buf_bytes(&x->field)});
    struct encoded_cell bytes;
    struct cell_name name;
    uint32_t n = 0;

    for (; n < FORGET_CELLS && crdt_collection_cell_at_rank(b, from + n, room, &name, &bytes);
         n++) {
        const struct value_version *v = reg_visible_version(
            &site_collection_load(s->site, b, name)->reg, 0);

        if (name.field.len > 0 && v != NULL && version_is_later(&del, v)) {
            struct value_version kept = del;
            site_record_conflict(s, sb->key, name, &(struct reg){.n = 1, .at = &kept}, v);
            site_collection_sweep(s, sb, name);
        }
        x->type = name.type;
        x->field.len = 0;
        buf_put(&x->field, name.field.at, name.field.len);
        /* Continue after this element next time. Appending a zero byte to its name gives
         * the next possible name in sort order. */
        buf_put_u8(&x->field, 0);
    }
    return n > 0;
}

/* ---- choosing the next cleanup step ---- */

static void end_type(struct shard *s, struct store_crdt_collection *sb, enum item_type type)
{
    site_collection_sweep_type(s, sb, type, FORGET_CELLS);
    if (!sb->was_visible || crdt_collection_counts_as_key(&sb->crdt)) return;
    notifications_site_expired(s, sb->key);
    if (s->config.counts != NULL) s->config.counts->expired++;
}

bool site_collection_forget(struct shard *s, struct bytes key, struct settled settled)
{
    struct buf room = buf_new(mem_temporary(s->config.mem));
    struct store_crdt_collection sb;
    struct crdt_cleanup_entry due;

    store_crdt_collection_open(&sb, s->store, key, s->next_index, s->site->now);
    /* The indexes are out of date until the key's mass writes have reached all cells. */
    if (crdt_bulk_next_work(&sb.crdt) != CRDT_WORK_NONE) {
        crdt_collection_close(&sb.crdt);
        return false;
    }
    if (site_restore(s, &sb, FORGET_CELLS) > 0 || resolve_hidden(s, &sb, settled, &room)) {
        store_crdt_collection_stage(&sb);
        buf_free(&room);
        return true;
    }
    const bool any = next_due(&sb.crdt, settled, &room, &due);
    const bool searched = any && due.name.type == ITEM_TOMBSTONE && !s->config.bugs.leaves_behind &&
                          search(s, &sb, &room);
    if (any && cell_name_is_head(due.name))
        end_type(s, &sb, due.name.type);
    else if (any && !searched)
        forget_cells(s, &sb, settled, &room);
    const bool swept = searched && s->site->stamped;
    if (swept && notifications_is_tracked(s))
        notifications_note(s, &(struct effect){.kind = EFFECT_REMOVE, .key = sb.key});
    if (swept || (any && !searched))
        store_crdt_collection_stage(&sb);
    else
        crdt_collection_close(&sb.crdt);
    buf_free(&room);
    return any;
}
