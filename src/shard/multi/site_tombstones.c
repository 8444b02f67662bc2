/* SPDX-License-Identifier: Apache-2.0 */
/* Cleans up the collections of a site (one server's replica of a MODE multi shard). A cell, the
 * CRDT state of one element, is cleaned up once causally stable, which means that every site has
 * received the cell's writes. Each log entry handles a few cells:
 *
 *  - Tombstones of elements are removed locally. The entry has no stamp, and each REMOVE effect has
 *    the meta u8 type, i64 stable time.
 *  - An expired collection is removed by replicated writes, or by one bulk write.
 *  - Expired hash fields are removed by replicated writes (site_field_ttl.c).
 *  - The orphans of a JSON document are removed by replicated writes (json/site_json_orphans.c).
 *  - So are the consumers of a stream that have lost their group (site_stream.c).
 *  - Hidden elements are restored or removed by replicated writes (site_expiry.c).
 *  - A last-writer-wins DEL leaves a tombstone for the whole key. Once that is stable, all older
 *    elements have arrived. Those that the DEL had not seen are removed by replicated writes, and
 *    then the tombstone is removed.
 *
 * Removing those elements when the DEL arrives would need a search of the whole collection within
 * one event loop iteration. */
#include "base/mutation.h"
#include "data/multi/extents.h"
#include "shard/mirror/mirror.h"
#include "shard/multi/site_json.h"

enum { CLEANUP_CELLS_PER_ENTRY = 16 };

/* Reports the key as expired if the cleanup has removed the last of its data. */
static void report_if_expired(struct shard *s, const struct store_crdt_collection *sb)
{
    if (!sb->was_visible || crdt_collection_counts_as_key(&sb->crdt)) return;
    site_record_expired_event(s, sb->key);
    if (s->config.counts != NULL) s->config.counts->expired++;
}

/* ---- tombstones ---- */

static void remove_cell_tombstones(struct site *site, struct crdt_collection *b,
                                   const struct effect *e)
{
    const struct cell_name name = {e->meta.at[0], e->field};

    if (name.type == ITEM_CHUNKED_STRING) {
        extents_clean_up(b, name, site->is_lww, causal_writers(site->causal));
        return;
    }
    struct cell *c = site_collection_load_cell(site, b, name);
    cell_remove_garbage(c, (int64_t)load_u64le(e->meta.at + 1));
    crdt_collection_put_cell(b, name, c, causal_writers(site->causal));
    crdt_collection_postpone_header(b, name, c);
    if (name.type == ITEM_JSON && site_json_is_sibling_header(site, b, name.field))
        crdt_collection_keep_header(b, name);
}

void site_collection_replay_cleanup(struct shard *s, struct log_index index, const struct effect *e)
{
    struct store_crdt_collection sb;

    store_crdt_collection_open(&sb, s->store, e->key, index, s->site->now);
    remove_cell_tombstones(s->site, &sb.crdt, e);
    store_crdt_collection_stage(&sb);
    store_commit(s->store, index);
}

static bool next_stable_cleanup(const struct crdt_collection *b, struct stable_point settled,
                                struct buf *scratch, struct crdt_cleanup_entry *due)
{
    return crdt_collection_next_cleanup(b, scratch, due) && due->cleanup_ms < settled.time_ms &&
           due->index.v <= settled.index.v;
}

static bool is_hidden(struct shard *s, struct crdt_collection *b, struct cell_name name)
{
    struct crdt_hidden_element x;

    return name.field.len > 0 &&
           crdt_cell_next_hidden_expiry(site_collection_load_cell(s->site, b, name), 0, &x);
}

/* Makes the final decision on hidden elements: those of an expired collection that were
 * kept in case another replica has extended the TTL (site_expiry.c). Restores or removes
 * the hidden elements whose last write every replica has received. Returns false if the
 * first element that is ready for cleanup is not hidden. */
static bool resolve_stable_hidden(struct shard *s, struct store_crdt_collection *sb,
                                  struct stable_point settled, struct buf *scratch)
{
    struct crdt_cleanup_entry due;
    uint32_t n = 0;

    while (site_may_log_element(s, n, CLEANUP_CELLS_PER_ENTRY) &&
           next_stable_cleanup(&sb->crdt, settled, scratch, &due) &&
           site_resolve_hidden(s, sb, due.name))
        n++;
    return n > 0;
}

/* Removes the hash fields whose TTL no replica can extend any more. Returns false if the first
 * element that is ready for cleanup is not such a field. */
static bool remove_expired_fields(struct shard *s, struct store_crdt_collection *sb,
                                  struct stable_point settled, struct buf *scratch)
{
    struct crdt_cleanup_entry due;
    uint32_t n = 0;

    if (mirror_keeps_expired_keys(s)) return false;
    for (; n < CLEANUP_CELLS_PER_ENTRY && next_stable_cleanup(&sb->crdt, settled, scratch, &due) &&
           site_is_expired_field(&sb->crdt, due.name, settled.time_ms);
         n++)
        site_collection_clean_element(s, sb, due.name);
    if (n == 0) return false;
    site_record_field_expiry_event(s, sb);
    site_report_collection_change(s, &(struct effect){.kind = EFFECT_REMOVE, .key = sb->key});
    return true;
}

/* Returns false if the first cell that is ready for cleanup has no orphans to remove. */
static bool remove_stable_orphans(struct shard *s, struct store_crdt_collection *sb,
                                  struct stable_point settled, struct buf *scratch)
{
    struct crdt_cleanup_entry due;
    uint32_t n = 0;

    for (; site_may_log_element(s, n, CLEANUP_CELLS_PER_ENTRY) &&
           next_stable_cleanup(&sb->crdt, settled, scratch, &due);
         n++) {
        if (site_json_has_orphans(s, sb, &due))
            site_json_remove_orphans(s, sb, &due);
        else if (!site_stream_remove_orphan(s, sb, due.name))
            break;
    }
    return n > 0;
}

/* Removes the collection's tombstones that every replica has received. The tombstone of a
 * last-writer-wins DEL must stay until remove_elements_older_than_del() has removed the elements
 * older than the DEL. The caller runs that search only for the first item that is ready for
 * cleanup, so a DEL's tombstone is removed here only if it is that first item. */
static void remove_stable_tombstones(struct shard *s, struct store_crdt_collection *sb,
                                     struct stable_point settled, struct buf *scratch)
{
    uint8_t meta[1 + sizeof(int64_t)];
    struct effect e = {.kind = EFFECT_REMOVE, .key = sb->key, .meta = {meta, sizeof meta}};
    struct crdt_cleanup_entry due;

    store_u64le(meta + 1, (uint64_t)settled.time_ms);
    for (uint32_t n = 0; site_may_log_element(s, n, CLEANUP_CELLS_PER_ENTRY); n++) {
        if (!next_stable_cleanup(&sb->crdt, settled, scratch, &due) || cell_name_is_head(due.name))
            return;
        if (due.name.type == ITEM_TOMBSTONE && n > 0) return;
        if (is_hidden(s, &sb->crdt, due.name) || site_json_has_orphans(s, sb, &due)) return;
        if (site_is_expired_field(&sb->crdt, due.name, settled.time_ms)) return;
        meta[0] = (uint8_t)due.name.type;
        e.field = due.name.field;
        remove_cell_tombstones(s->site, &sb->crdt, &e);
        shard_append_effect(s, &e);
        if (due.name.type == ITEM_STRING) report_if_expired(s, sb);
    }
}

/* ---- elements that a DEL had not seen ---- */

/* Returns the progress of the search for elements that are older than the DEL with id
 * `del`. The progress is only in memory, so the search starts over after a restart or
 * after another key was searched. */
static struct site_del_search *get_del_search(struct site *site, struct bytes key, struct dot del)
{
    struct site_del_search *x = &site->del_search;

    if (dot_compare(x->del_dot, del) == 0 && bytes_equal(buf_bytes(&x->key), key)) return x;
    x->del_dot = del;
    x->type = ITEM_HASH;
    x->key.len = x->field.len = 0;
    buf_put(&x->key, key.at, key.len);
    return x;
}

/* Checks the next few elements of a key that a last-writer-wins DEL has deleted, and
 * removes those that are older than the DEL. Returns false if no elements were left to
 * check. A removal leaves a tombstone, so the indexes of the elements do not shift during
 * the loop. */
static bool remove_elements_older_than_del(struct shard *s, struct store_crdt_collection *sb,
                                           struct buf *scratch)
{
    struct crdt_collection *b = &sb->crdt;
    const struct value_version del =
        *site_collection_load_cell(s->site, b, CELL_DELETE_TOMBSTONE)->reg.at;
    struct site_del_search *x = get_del_search(s->site, sb->key, del.dot);
    const uint64_t from = crdt_collection_cell_rank(
        b, (struct cell_name){x->type, buf_bytes(&x->field)});
    struct encoded_cell bytes;
    struct cell_name name;
    uint32_t n = 0;

    for (; site_may_log_element(s, n, CLEANUP_CELLS_PER_ENTRY) &&
           crdt_collection_cell_at_rank(b, from + n, scratch, &name, &bytes);
         n++) {
        const struct value_version *v = reg_visible_version(
            &site_collection_load_cell(s->site, b, name)->reg, 0);

        if (name.field.len > 0 && crdt_type_follows_lww(name.type) && v != NULL &&
            version_is_later(&del, v)) {
            struct value_version winner = del;
            site_record_conflict(s, sb->key, name, &(struct reg){.n = 1, .at = &winner}, v);
            site_collection_clean_element(s, sb, name);
        }
        if (name.type == ITEM_JSON && name.field.len == 1) (void)site_json_remove_if_older(s, sb);
        x->type = name.type;
        buf_set(&x->field, name.field);
        /* Continue after this element next time. Appending a zero byte to its name gives
         * the next possible name in sort order. */
        buf_put_u8(&x->field, 0);
    }
    return n > 0;
}

/* ---- choosing the next cleanup step ---- */

static void remove_expired_collection(struct shard *s, struct store_crdt_collection *sb,
                                      enum item_type type, struct stable_point settled)
{
    if (type == ITEM_JSON && site_json_clean_up_head(s, sb, settled.time_ms)) return;
    site_collection_remove_expired(s, sb, type, CLEANUP_CELLS_PER_ENTRY);
    report_if_expired(s, sb);
}

/* Returns whether `name` is an expired hash field, or the head of an expired collection, that only
 * the mirror's source may remove (site_mirror.h). */
static bool is_kept_by_mirror(const struct shard *s, const struct crdt_collection *b,
                              struct cell_name name, struct stable_point settled)
{
    if (!mirror_keeps_expired_keys(s)) return false;
    return cell_name_is_head(name) ? crdt_collection_has_elements(b, name.type)
                                   : site_is_expired_field(b, name, settled.time_ms);
}

bool site_collection_clean_up(struct shard *s, struct bytes key, struct stable_point settled)
{
    struct buf scratch = buf_new(mem_temporary(s->config.mem));
    struct store_crdt_collection sb;
    struct crdt_cleanup_entry due;

    store_crdt_collection_open(&sb, s->store, key, s->next_entry.index, s->site->now);
    /* The indexes are out of date until the key's bulk writes have reached all cells. */
    if (crdt_bulk_next_work(&sb.crdt) != CRDT_WORK_NONE) {
        crdt_collection_close(&sb.crdt);
        return false;
    }
    if (site_restore_hidden(s, &sb, CLEANUP_CELLS_PER_ENTRY) > 0 ||
        resolve_stable_hidden(s, &sb, settled, &scratch) ||
        remove_expired_fields(s, &sb, settled, &scratch) ||
        remove_stable_orphans(s, &sb, settled, &scratch)) {
        store_crdt_collection_stage(&sb);
        buf_free(&scratch);
        return true;
    }
    const bool any = next_stable_cleanup(&sb.crdt, settled, &scratch, &due) &&
                     !is_kept_by_mirror(s, &sb.crdt, due.name, settled);
    const bool searched = any && due.name.type == ITEM_TOMBSTONE &&
                          !IS_MUTANT(s->config.mutant, site_leaves_behind) &&
                          remove_elements_older_than_del(s, &sb, &scratch);
    if (any && cell_name_is_head(due.name))
        remove_expired_collection(s, &sb, due.name.type, settled);
    else if (any && !searched)
        remove_stable_tombstones(s, &sb, settled, &scratch);
    const bool swept = searched && s->site->is_stamped;
    /* Removing one collection can also make a collection of another type visible. */
    if (s->site->is_stamped)
        site_report_collection_change(s, &(struct effect){.kind = EFFECT_REMOVE, .key = sb.key});
    site_collection_close(&sb, swept || (any && !searched));
    buf_free(&scratch);
    return any;
}
