/* SPDX-License-Identifier: Apache-2.0 */
/* Merges the sender's and the receiver's checkpoints into the new store of a state
 * transfer. See site_transfer.h. */
#include "base/hash.h"
#include "base/mutation.h"
#include "data/multi/stream_amendment.h"
#include "shard/multi/replication/site_transfer.h"
#include "shard/multi/site_json.h"
#include "shard/multi/site_private_extents.h"
#include "shard/reshard/batch.h"

/* Merging a cell searches two stores and writes to one, and so costs this many units of
 * work (replica_budget.h). */
enum { CELL_MERGE_UNITS = 6 };

static uint64_t cell_merge_units(struct encoded_cell cell)
{
    return CELL_MERGE_UNITS + cell.value.len / BUDGET_UNIT_BYTES;
}

/* Writes the string value in site->cell to the new store that the state transfer builds.
 * The key must not have collection data there. */
static void store_merged_string(struct shard *s, struct site_receiver *t, struct bytes key)
{
    struct site *site = s->site;
    struct buf meta = buf_new(mem_temporary(s->config.mem));
    struct effect e = {
        .kind = EFFECT_PUT,
        .type = cell_counts_as_key(&site->cell) ? ITEM_STRING : ITEM_TOMBSTONE,
        .key = key,
        .value = cell_encode(&meta, &t->scratch, &site->cell, causal_writers(t->merged_core)),
    };

    e.flags = e.type == ITEM_STRING ? EFFECT_CREATED : 0;
    e.meta = buf_bytes(&meta);
    e.expires_at_ms = site_cleanup_at_ms(site, meta.len > 0);
    store_apply(t->merged_store, t->applied, &e);
    buf_free(&meta);
}

/* Stores a merged element or value in its key's collection, in the new store. If the key
 * now has several data types, that is recorded as a conflict only if one replica lacked a
 * write to the key. Otherwise both already knew the conflict. */
static void store_merged_collection_cell(struct shard *s, struct site_receiver *t,
                                         const struct site_named_cell *at)
{
    const enum item_type type = at->name.type;
    const bool is_element = at->name.field.len > 0;
    struct causal *const causal = s->site->causal;
    struct store_crdt_collection sb;

    store_crdt_collection_open(&sb, t->merged_store, at->key, t->applied, s->wall);
    const bool is_first = !is_element || (type != ITEM_CHUNKED_STRING &&
                                          crdt_collection_count(&sb.crdt, type) == 0);
    sb.crdt.bulk.is_allowed |= site_supports_merge_rules(s);
    crdt_collection_put_cell(&sb.crdt, at->name, at->cell, causal_writers(t->merged_core));
    /* Queue the counter's reset for replication. Other replicas may have seen it only as a bulk
     * write, which carries no amount (crdt/bulk_write.h). */
    if (is_element && sb.crdt.bulk.is_allowed && cell_count_partial_resets(at->cell) > 0)
        crdt_collection_queue_reset(&sb.crdt, at->name);
    if (is_element && at->cell->reg.expiries.n + at->cell->row_expiries.n > 0)
        site_queue_restore(s, &sb, type);
    if (is_first ||
        at->cell->reg.expiries.n + at->cell->row_expiries.n + at->cell->lifetime_expiries.n > 0)
        site_queue_hidden_types(s, &sb);
    if (type == ITEM_TOMBSTONE) site_queue_key_for_restore(s, at->key);
    if (type == ITEM_CHUNKED_STRING) site_on_merged_chunk(s, at->key, at->name);
    if (is_first && cell_counts_as_key(at->cell) && t->diverged_key_hash == hash64(at->key)) {
        /* Stored values refer to their writers by an index into a table. Decode them with
         * the table of the merged store. */
        s->site->causal = t->merged_core;
        site_check_type_conflict(s, &sb);
        s->site->causal = causal;
    }
    store_crdt_collection_stage(&sb);
    store_commit(t->merged_store, t->applied);
}

/* Calls site_check_merge_conflict() for the cells that have been merged into `at`. The paths of a
 * JSON document come from this replica's checkpoint, because the new store is incomplete. */
static bool check_merge_conflict(struct shard *s, struct site_receiver *t,
                                 struct site_named_cell at)
{
    const struct site_merge_side ours = {.cell = &t->local_cell,
                                         .seen = causal_logged_vector(t->local_core)};
    struct store_crdt_collection sb;
    struct item item;

    if (at.name.type == ITEM_JSON) {
        if (!store_find(t->local_checkpoint, at.key, &item) || !meta_is_crdt_collection(item.meta))
            item = (struct item){0};
        store_crdt_collection_open_item(&sb, t->local_checkpoint, &item);
        at.collection = &sb.crdt;
        if (json_key_is_header(at.name.field)) {
            site_json_on_header_merged(s, &at);
            t->has_stored_array = site_json_has_unseen_store(&at, ours.seen);
        }
    }
    const bool is_new = site_check_merge_conflict(
        s, &at, &ours,
        &(struct site_merge_side){&t->sender_cell, causal_logged_vector(t->sender_core),
                                  t->has_stored_array});
    if (at.name.type == ITEM_JSON) crdt_collection_close(&sb.crdt);
    return is_new;
}

/* Merges this replica's CRDT state of one key or element (`our`) with the sender's
 * (`their`), and writes the result to the new store. Returns false if the sender's state
 * is malformed. */
static bool merge_cell(struct shard *s, struct site_receiver *t, const struct stored_cell *our,
                       struct encoded_cell their)
{
    const bool is_string = our->name.type == ITEM_STRING;
    struct cell *merged = is_string ? &s->site->cell : &s->site->element;
    struct item item;

    merged->reg.lww = cell_name_is_lww(our->name, s->site->is_lww);
    t->local_cell.reg.lww = t->sender_cell.reg.lww = merged->reg.lww;
    if (!cell_decode(their.meta, their.value, &t->writers, &t->sender_cell)) return false;
    if (!is_string && !crdt_collection_is_valid_cell(our->name, &t->sender_cell)) return false;
    check(cell_decode(our->bytes.meta, our->bytes.value, causal_writers(t->local_core),
                      &t->local_cell));
    cell_merge(merged, &t->local_cell, causal_logged_vector(t->local_core), &t->sender_cell,
               causal_logged_vector(t->sender_core));
    stream_amendment_settle(our->name, merged);
    if (cell_is_empty(merged)) return true;
    const struct site_named_cell at = {our->key, our->name, merged, NULL};
    if (check_merge_conflict(s, t, at)) t->diverged_key_hash = hash64(our->key);
    if (is_string && !store_find(t->merged_store, our->key, &item)) {
        store_merged_string(s, t, our->key);
        return true;
    }
    store_merged_collection_cell(s, t, &at);
    return true;
}

/* Applies the pending bulk writes to a cell of this replica's checkpoint. */
static void apply_pending_bulk_writes(struct shard *s, struct site_receiver *t,
                                      struct stored_cell *our)
{
    store_cell_apply_bulk_writes(
        t->local_checkpoint, our,
        (struct cell_format){causal_writers(t->local_core), s->site->is_lww}, &t->value_buf);
}

/* Stores the sender's system item, unless this replica's own is as new. Without
 * the stream records, the replica would wait for a resharding's END forever. */
static bool merge_inherited_item(struct shard *s, struct site_receiver *t, struct bytes key,
                                 struct cursor *in)
{
    struct effect e = system_item_put(key, BYTES_OF(""), true);
    struct stream_record theirs;
    struct item item;

    if (!site_is_transferred_item(key) || !get_blob(in, &e.value) ||
        e.value.len > SYSTEM_VALUE_MAX || store_find_system_item(t->merged_store, key, &item))
        return false;
    const bool is_record = key.at[0] == SYSTEM_RESHARD;
    if (is_record && !stream_record_decode(key, e.value, &theirs)) return false;
    /* The mark of an ADOPT (reshard/seal.c) describes only the sender. */
    if (is_record && theirs.source.v == s->config.group.v) return true;
    if (!store_find_system_item(t->local_checkpoint, key, &item) ||
        (key.at[0] == SYSTEM_MIRROR ? bytes_compare(e.value, item.value) > 0
                                    : reshard_item_is_newer(key, e.value, item.value)))
        store_apply(t->merged_store, t->applied, &e);
    return true;
}

bool site_merge_record(struct shard *s, struct site_receiver *t, struct cursor *in)
{
    struct stored_cell our = {0};
    struct encoded_cell their;
    uint8_t type;

    if (!get_u8(in, &type) || !get_blob(in, &our.key)) return false;
    if (type == ITEM_NONE) return merge_inherited_item(s, t, our.key, in);
    our.name.type = type;
    if (type != ITEM_STRING && type != ITEM_TOMBSTONE && type != ITEM_CHUNKED_STRING &&
        !crdt_collection_has_type(type))
        return false;
    if (type != ITEM_STRING && !get_blob(in, &our.name.field)) return false;
    if (!get_blob(in, &their.meta) || !get_blob(in, &their.value)) return false;
    if (our.key.len > KEY_MAX || their.value.len > STORED_VALUE_MAX) return false;
    t->n_shared_cells += store_read_cell(t->local_checkpoint, our.key, our.name, &t->value_buf,
                                         &our.bytes);
    apply_pending_bulk_writes(s, t, &our);
    t->n_received++;
    replica_budget_spend(s, cell_merge_units(their));
    return merge_cell(s, t, &our, their);
}

void site_merge_local_cells(struct shard *s, struct site_receiver *t)
{
    struct stored_cell our;
    struct encoded_cell there;
    /* An earlier scan has counted this replica's keys and elements (cells). If the sender has sent
     * every one of them, none is left to copy. That is usual for a replica that was down. */
    const bool are_all_merged = t->local_scans[0].has_ended &&
                                t->local_scans[0].count == t->n_shared_cells;

    for (const uint64_t end = replica_budget_step_end(s); site_step_has_budget(s, end);) {
        if (are_all_merged ||
            !store_next_cell(t->local_checkpoint, &t->local_walk, &t->value_buf, &our)) {
            if (t->local_walk.is_paused && !are_all_merged) {
                replica_budget_spend(s, WALK_STEPS);
                continue;
            }
            t->phase = TRANSFER_COPY_SYSTEM_ITEMS;
            t->system_walk = (struct key_walk){
                .at = system_kind_start(0), .steps = WALK_UNLIMITED, .includes_tombstones = true};
            return;
        }
        replica_budget_spend(s, cell_merge_units(our.bytes));
        if (IS_MUTANT(s->config.mutant, site_own_elements_lost) && our.name.field.len > 0) continue;
        apply_pending_bulk_writes(s, t, &our);
        if (!store_read_cell(t->merged_store, our.key, our.name, &t->scratch, &there))
            check(merge_cell(s, t, &our, (struct encoded_cell){0}));
    }
}

void site_merge_system_items(struct shard *s, struct site_receiver *t)
{
    struct bytes key;
    struct item item, newer;

    for (const uint64_t end = replica_budget_step_end(s); site_step_has_budget(s, end);) {
        if (!store_walk(t->local_checkpoint, &t->system_walk, &key, &item)) {
            t->phase = TRANSFER_WRITE_MERGED;
            return;
        }
        struct effect e = system_item_put(key, item.value, true);
        e.type = item.type;
        /* Skip the records of deleted B+trees. The new store has none of their pages, and may reuse
         * their ids. */
        if (key.at[0] != SYSTEM_DELETED_TREE &&
            !(site_is_transferred_item(key) &&
              store_find_system_item(t->merged_store, key, &newer)))
            store_apply(t->merged_store, store_checkpoint_base(t->local_checkpoint).index, &e);
        replica_budget_spend(s, 1 + item.value.len / BUDGET_UNIT_BYTES);
    }
}
