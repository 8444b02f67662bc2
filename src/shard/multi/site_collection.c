/* SPDX-License-Identifier: Apache-2.0 */
/* Writes collections at a site (one server's replica of a MODE multi shard). Each element is a cell
 * with its own CRDT state (data/multi/crdt_collection.h). A command's effects are converted into
 * writes of single cells, and only those writes are replicated:
 *
 *    element            PUT, ADD or REMOVE with the element's field
 *    element's expiry   REMOVE with the field and SITE_META_EXPIRY (site_expiry.c)
 *    hash field's TTL   the same, with a negative time (site_field_ttl.c)
 *    collection head    PUT of ITEM_TOMBSTONE, or REMOVE, without a field
 *    DEL tombstone      REMOVE without a field
 *    all elements       REMOVE without a field, with SITE_META_BULK (site_bulk.c)
 *
 * An effect's meta is a u8 type, optionally with SITE_META_ONLY_SEEN, followed by the versions that
 * the write has seen (crdt/cell.h).
 *
 * DEL of a small collection lists every element, which resets counters immediately and lets sites
 * report conflicts. A large collection gets one bulk write instead. An expired collection is
 * removed in the same ways. Under last-writer-wins, DEL also leaves a timestamped tombstone, which
 * later removes the older elements that the DEL had not seen (site_tombstones.c). */
#include "base/coroutine.h"
#include "base/hash.h"
#include "base/mutation.h"
#include "data/multi/stream_amendment.h"
#include "data/type.h"
#include "meta/meta.h"
#include "shard/multi/site_json.h"
#include "shard/multi/site_private_extents.h"

/* ---- one write ---- */

bool site_is_collection_effect(const struct effect *e)
{
    return e->field.len > 0 || e->kind == EFFECT_REMOVE || e->type == ITEM_TOMBSTONE;
}

static size_t meta_header_bytes(uint8_t type)
{
    return (type & SITE_META_EXPIRY) != 0 ? 1 + sizeof(int64_t) : 1;
}

struct cell_name site_effect_cell_name(const struct effect *e, struct cell_write *w)
{
    if (!site_is_collection_effect(e)) return CELL_STRING;
    const uint8_t type = e->meta.at[0];
    w->seen = (struct bytes){e->meta.at + meta_header_bytes(type),
                             e->meta.len - meta_header_bytes(type)};
    w->removes_only_seen = (type & SITE_META_ONLY_SEEN) != 0;
    if ((type & SITE_META_EXPIRY) != 0) {
        w->kind = WRITE_EXPIRY;
        w->expires_at_ms = (int64_t)load_u64le(e->meta.at + 1);
    }
    return (struct cell_name){type & SITE_META_TYPE_MASK, e->field};
}

bool site_collection_effect_is_valid(const struct effect *e, struct cell_write w, bool lww)
{
    if (e->meta.len == 0 || e->meta.len < meta_header_bytes(e->meta.at[0])) return false;
    if ((e->meta.at[0] & SITE_META_EXPIRY) != 0 && e->kind != EFFECT_REMOVE) return false;
    const struct cell_name name = site_effect_cell_name(e, &w);
    if ((e->meta.at[0] & SITE_META_LOST_EDIT) != 0 &&
        (name.type != ITEM_JSON || name.field.len == 0 || json_key_is_header(name.field)))
        return false;
    return crdt_collection_is_valid_write(name, &w, lww);
}

void site_collection_open(struct shard *s, struct store_crdt_collection *sb, struct bytes key,
                          struct log_index index)
{
    store_crdt_collection_open(sb, s->store, key, index, s->site->now);
    crdt_collection_use_buffers(&sb->crdt, &s->site->crdt_buffers);
    sb->crdt.bulk.is_allowed |= site_supports_merge_rules(s);
}

void site_collection_close(struct store_crdt_collection *sb, bool has_changed)
{
    if (has_changed)
        store_crdt_collection_stage(sb);
    else
        crdt_collection_close(&sb->crdt);
}

/* Works like site_collection_load_cell(), and also returns the stored cell's cleanup time. */
static struct cell *load_cell(struct site *site, struct crdt_collection *b, struct cell_name name,
                              int64_t *cleanup_ms)
{
    struct cell *c = name.type == ITEM_STRING ? &site->cell : &site->element;
    struct encoded_cell bytes;

    site->has_found = false;
    c->reg.lww = cell_name_is_lww(name, site->is_lww);
    (void)crdt_collection_get_cell(b, name, &site->value_encoded, &bytes);
    check(cell_decode(bytes.meta, bytes.value, causal_writers(site->causal), c));
    if (UNLIKELY(bytes.n_missing_writes > 0)) (void)crdt_bulk_apply_pending(b, name, &bytes, c);
    *cleanup_ms = bytes.cleanup_ms;
    return c;
}

/* Works like load_cell(), for a caller that does not read the cell after storing it. */
static struct cell *load_cell_to_replace(struct site *site, struct crdt_collection *b,
                                         struct cell_name name, int64_t *cleanup_ms)
{
    if (LIKELY(name.type != ITEM_STRING)) return load_cell(site, b, name, cleanup_ms);
    site->has_found = false;
    site->cell.reg.lww = site->is_lww;
    *cleanup_ms = crdt_collection_peek_string(b, causal_writers(site->causal), &site->value_encoded,
                                              &site->cell);
    return &site->cell;
}

struct cell *site_collection_load_cell(struct site *site, struct crdt_collection *b,
                                       struct cell_name name)
{
    int64_t cleanup_ms;

    return load_cell(site, b, name, &cleanup_ms);
}

/* A conflict record normally lists the conflicting values. For a conflict between data
 * types, the record lists the names of the types instead. */
void site_check_type_conflict(struct shard *s, struct store_crdt_collection *sb)
{
    struct crdt_collection *b = &sb->crdt;
    struct reg types = reg_new(mem_temporary(s->config.mem), false);

    for (enum item_type type = ITEM_STRING; type != ITEM_NONE; type = crdt_next_type(type)) {
        const bool has = crdt_collection_has_type(type) && crdt_collection_has_elements(b, type);
        if (!has && (type != ITEM_STRING || b->string != STRING_VALUE)) continue;
        const struct reg *r =
            &site_collection_load_cell(s->site, b, (struct cell_name){.type = type})->reg;
        const struct value_version v = {
            .dot = {r->n > 0 ? r->at[0].dot.writer : 0, type},
            .time = has ? crdt_collection_visible_tree(b, type)->created_us : -1,
            .value = bytes_of_str(data_type_of(type)->name)};
        reg_apply_write(&types, &v, NULL, 0);
    }
    if (types.n > 1)
        site_record_conflict(s, sb->key, CELL_STRING, &types, &(struct value_version){0});
    reg_free(&types);
}

void site_collection_merge_effect(struct shard *s, struct store_crdt_collection *sb,
                                  const struct effect *e, struct cell_write w,
                                  bool records_conflicts)
{
    const struct cell_name name = site_effect_cell_name(e, &w);
    struct write_conflict clash;
    int64_t cleanup_ms;

    if (UNLIKELY(site_is_bulk_effect(e))) {
        site_bulk_apply(s, sb, e);
        if (name.type == ITEM_JSON) site_queue_restore(s, sb, ITEM_JSON);
        return;
    }
    if (name.type == ITEM_JSON && json_key_is_header(name.field))
        site_json_on_header_write(s, sb, name.field, &w, records_conflicts);
    struct cell *c = load_cell_to_replace(s->site, &sb->crdt, name, &cleanup_ms);
    const uint32_t resets = cell_count_partial_resets(c);
    const bool expires_field = w.removes_only_seen && records_conflicts &&
                               site_is_expired_field(&sb->crdt, name, w.time / 1000);
    if (IS_MUTANT(s->config.mutant, site_removes_all) && e->kind == EFFECT_REMOVE) c->reg.n = 0;
    if (IS_MUTANT(s->config.mutant, site_sweeps_by_time)) w.removes_only_seen = false;
    const struct site_named_cell at = {e->key, name, c, &sb->crdt};
    if (name.type == ITEM_JSON && (e->meta.at[0] & SITE_META_LOST_EDIT) != 0 && records_conflicts)
        site_json_record_lost_edit(s, &at);
    /* The write cannot fail, because site_collection_effect_is_valid() validated it on arrival. */
    check(cell_apply_write(c, &w, &clash));
    if (records_conflicts) site_check_write_conflict(s, &at, &w, &clash);
    site_remember_delete(s, &at, &w, false);
    stream_amendment_settle(name, c);
    if (UNLIKELY(name.type == ITEM_STRING)) site_queue_replaced_extents(s, sb, c);
    if (UNLIKELY(name.type == ITEM_CHUNKED_STRING)) site_on_merged_chunk(s, sb->key, name);
    crdt_collection_replace_cell(&sb->crdt, name, cleanup_ms, c, causal_writers(s->site->causal));
    /* The increment adds to a per-writer count that this replica has reset. The writer may have
     * seen that reset only as a bulk write, which carries no amount (crdt/bulk_write.h). So queue
     * the amount for replication. */
    if (w.kind == WRITE_ADD && name.field.len > 0 && cell_count_partial_resets(c) > resets &&
        sb->crdt.bulk.is_allowed)
        crdt_collection_queue_reset(&sb->crdt, name);
    if (records_conflicts && (w.kind == WRITE_PUT || w.kind == WRITE_ADD) && name.field.len == 0)
        site_check_type_conflict(s, sb);
    if (cell_name_is_head(name) || (name.type == ITEM_JSON && name.field.len == 1))
        site_queue_restore(s, sb, name.type);
    if (name.type == ITEM_TOMBSTONE && site_json_is_older_than_delete(s, sb))
        site_queue_key_for_restore(s, sb->key);
    if (name.field.len == 0 || w.kind == WRITE_EXPIRY) site_queue_hidden_types(s, sb);
    if (UNLIKELY(expires_field)) site_record_field_expiry_event(s, sb);
}

/* Logs and applies a local write to one part (`name`) of a collection, such as an
 * element. The function fills in the key, field and meta of `e`. The flag EFFECT_EXPIRED
 * marks a REMOVE as background cleanup. If `only_ms` is not 0, the write affects only the
 * versions with exactly that expiry time. */
static void write_cell_versions(struct shard *s, struct store_crdt_collection *sb,
                                struct cell_name name, struct effect e, int64_t only_ms)
{
    struct site *site = s->site;
    int64_t cleanup_ms;
    struct cell *c = load_cell_to_replace(site, &sb->crdt, name, &cleanup_ms);
    const uint8_t removal_flags = ((e.flags & EFFECT_EXPIRED) != 0 ? SITE_META_ONLY_SEEN : 0) |
                                  (site->intent.removes_lost_edit ? SITE_META_LOST_EDIT : 0);

    if (!effect_is_eviction(&e)) e.flags = 0;
    e.key = sb->key;
    e.field = name.field;
    site->seen.len = 0;
    const bool expiry = e.kind == EFFECT_EXPIRY && name.type != ITEM_STRING;
    if (name.type != ITEM_STRING)
        buf_put_u8(&site->seen, (uint8_t)name.type | (expiry ? SITE_META_EXPIRY : removal_flags));
    if (expiry) buf_put_u64(&site->seen, (uint64_t)e.expires_at_ms);
    struct cell_write w = site_prepare_local_write(s, c, &e, only_ms);
    if (expiry) {
        e.kind = EFFECT_REMOVE;
        e.expires_at_ms = 0;
    }
    (void)site_effect_cell_name(&e, &w);
    check(cell_apply_write(c, &w, NULL));
    site_remember_delete(s, &(struct site_named_cell){sb->key, name, c, NULL}, &w,
                         site->intent.returns_removed);
    if (UNLIKELY(site->intent.updates_value))
        site_remember_update(s, &(struct site_named_cell){sb->key, name, c, NULL}, &w);
    if (IS_MUTANT(s->config.mutant, site_forgets_early) && name.field.len > 0)
        cell_remove_garbage(c, 0);
    stream_amendment_settle(name, c);
    if (UNLIKELY(name.type == ITEM_STRING)) site_queue_replaced_extents(s, sb, c);
    crdt_collection_replace_cell(&sb->crdt, name, cleanup_ms, c, causal_writers(site->causal));
    shard_append_effect(s, &e);
}

void site_collection_write_cell(struct shard *s, struct store_crdt_collection *sb,
                                struct cell_name name, struct effect e)
{
    write_cell_versions(s, sb, name, e, 0);
}

void site_collection_write_hidden(struct shard *s, struct store_crdt_collection *sb,
                                  const struct crdt_hidden_element *x, enum effect_kind kind)
{
    write_cell_versions(s, sb, x->name, (struct effect){.kind = kind, .flags = EFFECT_EXPIRED},
                        x->expires_at_ms);
}

/* ---- converting the effects of commands ---- */

/* Writes the collection's head, the record that holds its creation time and expiry time. Unless the
 * collection `is_new`, the head keeps the original creation time. */
static void write_head(struct shard *s, struct store_crdt_collection *sb, enum item_type type,
                       int64_t expires_at_ms, bool is_new)
{
    uint8_t value[2 * sizeof expires_at_ms];
    const struct effect e = {.kind = EFFECT_PUT,
                             .type = ITEM_TOMBSTONE,
                             .value = {value, is_new ? sizeof expires_at_ms : sizeof value}};

    if (type == ITEM_JSON && site_json_has_generations(s)) {
        if (is_new)
            site_json_create_head(s, sb);
        else
            site_json_set_ttl(s, sb, expires_at_ms);
        return;
    }
    store_u64le(value, (uint64_t)expires_at_ms);
    if (!is_new)
        store_u64le(value + sizeof expires_at_ms,
                    (uint64_t)site_collection_creation_time(s, &sb->crdt, type));
    site_collection_write_cell(s, sb, (struct cell_name){.type = type}, e);
}

struct removal_options {
    uint64_t elements_max;
    /* True if a client requested the removal. False if the elements are removed because
     * they have expired or belong to another data type than the one being written. */
    bool is_by_client;
    /* Hide expired elements instead of removing them, so that a concurrent TTL extension
     * can restore them (site_expiry.c). */
    bool hides;
};

/* Returns the expiry time with which the removal hides the elements, or 0 if it removes
 * them. */
static int64_t hide_until_ms(const struct shard *s, const struct crdt_collection *b,
                             enum item_type type, struct removal_options options)
{
    const int64_t until_ms = crdt_collection_visible_tree(b, type)->expires_at_ms;

    /* A JSON document is created as a whole, so an expired one is never restored into it. */
    return options.hides && type != ITEM_JSON && until_ms < s->site->now.ms ? until_ms : 0;
}

/* Removes the elements in the range that an EFFECT_REMOVE_RANGE describes. */
static void remove_range(struct shard *s, struct store_crdt_collection *sb, enum item_type type,
                         const struct effect *cut, struct removal_options options)
{
    const int64_t until_ms = hide_until_ms(s, &sb->crdt, type, options);
    struct buf field = buf_new(mem_temporary(s->config.mem));
    struct effect e = {.kind = EFFECT_REMOVE, .flags = options.is_by_client ? 0 : EFFECT_EXPIRED};

    if (until_ms != 0) e = (struct effect){.kind = EFFECT_EXPIRY, .expires_at_ms = until_ms};
    while (options.elements_max-- > 0 &&
           crdt_collection_first_in_range(&sb->crdt, type, cut->field, cut->value, &field)) {
        site_collection_write_cell(s, sb, (struct cell_name){type, buf_bytes(&field)}, e);
        coroutine_charge(s->config.mem, WORK_ELEMENT * crdt_collection_work_units(&sb->crdt, 1));
    }
    buf_free(&field);
}

/* Removes the consumers of a stream before its groups, because the removal of a group makes its
 * provisional consumers invisible (data/multi/stream_amendment.h). */
static void remove_stream_consumers(struct shard *s, struct store_crdt_collection *sb,
                                    struct removal_options options)
{
    static const uint8_t from[] = {PART_CONSUMERS}, to[] = {PART_CONSUMERS + 1};

    remove_range(s, sb, ITEM_STREAM, &(struct effect){.field = {from, 1}, .value = {to, 1}},
                 options);
}

/* Removes the key's collection of one data type. The record with the collection's expiry
 * time (head) is removed last, because in an expired collection that time keeps the
 * remaining elements invisible. */
static void remove_collection_of_type(struct shard *s, struct store_crdt_collection *sb,
                                      enum item_type type, struct removal_options options)
{
    const struct crdt_collection *b = &sb->crdt;
    const uint64_t count = crdt_collection_count(b, type);
    const struct site_bulk_options bulk = {.until_ms = hide_until_ms(s, b, type, options)};
    const bool keeps_paths = type == ITEM_JSON && options.is_by_client &&
                             site_json_can_remove_each_node(s, sb);
    const uint64_t next_generation = type == ITEM_JSON ? site_json_begin_removal(s, sb) : 0;

    if (count > 0 && !(crdt_collection_has_elements(b, type) && !keeps_paths &&
                       site_needs_bulk_write(s, b, count) && site_bulk_write(s, sb, type, bulk))) {
        /* A part of a document would look like a lost edit, so all of it is removed at once. */
        if (type == ITEM_JSON) options.elements_max = UINT64_MAX;
        if (type == ITEM_STREAM) remove_stream_consumers(s, sb, options);
        if (type != ITEM_JSON || !site_json_remove_document(s, sb, options.is_by_client))
            remove_range(s, sb, type, &(struct effect){0}, options);
        s->site->n_removed += count - crdt_collection_count(b, type);
    }
    if (next_generation != 0) site_json_end_removal(s, sb, next_generation);
    if (!crdt_collection_has_elements(b, type) &&
        crdt_collection_visible_tree(b, type)->expires_at_ms != 0)
        site_collection_write_cell(s, sb, (struct cell_name){.type = type},
                                   (struct effect){.kind = EFFECT_REMOVE});
}

/* Removes the key's data of every type except `retained`. A write uses this to remove what
 * its client could not see: other types and expired data. */
static void remove_other_types(struct shard *s, struct store_crdt_collection *sb,
                               enum item_type retained, struct removal_options options)
{
    if (retained != ITEM_STRING && sb->crdt.string == STRING_VALUE)
        site_collection_write_cell(s, sb, CELL_STRING, (struct effect){.kind = EFFECT_DELETE});
    for (enum item_type type = ITEM_HASH; type != ITEM_NONE; type = crdt_next_type(type))
        if (type != retained && crdt_collection_is_type_open(&sb->crdt, type))
            remove_collection_of_type(s, sb, type, options);
}

bool site_remove_hidden_types(struct shard *s, struct store_crdt_collection *sb,
                              enum item_type visible_type)
{
    if (visible_type == ITEM_STRING || !shard_has_feature(s, META_FEATURE_MERGE_LAWS) ||
        IS_MUTANT(s->config.mutant, site_keeps_hidden_types))
        return false;
    const struct crdt_collection_tree *t = crdt_collection_visible_tree(&sb->crdt, visible_type);
    if ((t->expires_at_ms == 0 || t->expires_at_ms == INT64_MAX) && t->c.ttls.count == 0)
        return false;
    remove_other_types(s, sb, visible_type, (struct removal_options){.elements_max = UINT64_MAX});
    return s->site->is_stamped;
}

/* Adjusts `number`, the list position of the first element of a new list. The key may
 * still have invisible (hidden) elements of an expired list, which a concurrent TTL
 * extension can restore. The position is moved before those elements for LPUSH, and
 * otherwise after them, so that the list is in order if they are restored. */
static void skip_hidden_positions(struct shard *s, struct crdt_collection *b, uint8_t *number)
{
    const bool left = s->site->intent.pushes_left;
    struct buf scratch = buf_new(mem_temporary(s->config.mem));
    struct cell_name end;
    struct encoded_cell bytes;

    if (!s->site->intent.overwrites && b->bulk.hidden[ITEM_LIST - ITEM_HASH].n > 0) {
        const uint64_t rank =
            left ? crdt_collection_cell_rank(b, (struct cell_name){ITEM_LIST, BYTES_OF("\0")})
                 : crdt_collection_cell_rank(b, (struct cell_name){.type = ITEM_LIST + 1}) - 1;
        if (crdt_collection_cell_at_rank(b, rank, &scratch, &end, &bytes) &&
            end.type == ITEM_LIST && end.field.len > 0)
            store_u64be(number, load_u64be(end.field.at + 1) + (left ? UINT64_MAX : 1));
    }
    buf_free(&scratch);
}

static bool is_new_list_position(const struct site_intent *intent, const struct effect *e)
{
    if (e->kind != EFFECT_PUT || intent->positions == POSITIONS_COMPLETE) return false;
    return intent->positions == POSITIONS_INSERTED || e->field.len == 1 + sizeof(uint64_t);
}

/* Adds an element to a list. Two replicas may concurrently choose the same position, so the
 * position gets the unique id of the log entry (its dot) as a suffix. A command that stores a whole
 * list, such as COPY, uses a hash of the element instead, so that two equal copies are not
 * doubled. */
static void add_list_element(struct shard *s, struct store_crdt_collection *sb,
                             const struct effect *e)
{
    struct buf position = buf_new(mem_temporary(s->config.mem));

    site_stamp_entry(s);
    buf_put(&position, e->field.at, e->field.len);
    if (crdt_collection_count(&sb->crdt, ITEM_LIST) == 0)
        skip_hidden_positions(s, &sb->crdt, position.at + 1);
    if (!IS_MUTANT(s->config.mutant, site_shares_positions)) {
        const bool is_copy = s->site->intent.restores ||
                             (s->site->intent.overwrites &&
                              shard_has_feature(s, META_FEATURE_MERGE_LAWS) &&
                              !IS_MUTANT(s->config.mutant, site_doubles_copies));
        const struct dot id = is_copy ? (struct dot){hash64(e->value), 1} : s->site->stamp.dot;
        store_u64be(buf_extend(&position, sizeof(uint64_t)), id.writer);
        store_u64be(buf_extend(&position, sizeof(uint64_t)), id.n);
    }
    site_collection_write_cell(s, sb, (struct cell_name){ITEM_LIST, buf_bytes(&position)}, *e);
    buf_free(&position);
}

static void write_element(struct shard *s, struct store_crdt_collection *sb, enum item_type type,
                          const struct effect *e)
{
    if (type == ITEM_HASH)
        site_write_hash_field(s, sb, e);
    else if (type == ITEM_JSON)
        site_json_write(s, sb, e);
    else if (type == ITEM_LIST && is_new_list_position(&s->site->intent, e))
        add_list_element(s, sb, e);
    else
        site_collection_write_cell(s, sb, (struct cell_name){type, e->field}, *e);
}

/* Returns whether a write that creates a collection of this type leaves the old elements in place.
 * That is the case for a hash that is absent only because the TTLs of all its fields have ended.
 * Another replica may have extended those TTLs. */
static bool keeps_expired_fields(const struct shard *s, const struct crdt_collection *b,
                                 enum item_type type)
{
    const struct crdt_collection_tree *t = crdt_collection_visible_tree(b, ITEM_HASH);

    if (IS_MUTANT(s->config.mutant, site_expires_fields_early)) return false;
    return type == ITEM_HASH && t->c.ttls.count > 0 && !s->site->intent.overwrites &&
           (t->expires_at_ms == 0 || t->expires_at_ms >= site_collection_now_ms(s));
}

static void change_elements(struct shard *s, struct store_crdt_collection *sb, enum item_type type,
                            const struct effect *e)
{
    if (type == ITEM_STREAM && !site_stream_prepare_effect(s, sb, e)) return;
    if (e->kind == EFFECT_REMOVE_RANGE)
        remove_range(s, sb, type, e,
                     (struct removal_options){.elements_max = UINT64_MAX, .is_by_client = true});
    else
        write_element(s, sb, type, e);
}

enum item_type site_visible_type(const struct shard *s, struct item item)
{
    return meta_is_crdt_collection(item.meta) &&
                   crdt_collection_to_visible_item(&item, site_collection_now_ms(s))
               ? item.type
               : ITEM_STRING;
}

/* Lets a local write change its collection in the memtable, if possible. A request that shares its
 * entry is never undone. But the request may stop at a corrupt page before it has logged anything,
 * so an earlier request must have ensured that the entry is logged. */
static void allow_memtable_changes(struct shard *s, struct store_crdt_collection *sb)
{
    if (!s->next_entry.is_shared || !s->next_entry.is_open || site_keeps_entries_staged(s)) return;
    sb->may_change_memtable = true;
    s->site->memtable_index = s->next_entry.index;
}

/* Changes that need new memory go to the overlay of uncommitted changes. Committing them now would
 * move pages of collections that the command still has open. */
bool site_collection_emit(struct shard *s, const struct effect *e, const struct item *item)
{
    const enum item_type visible_type = site_visible_type(s, *item);
    const enum item_type type = e->type != ITEM_NONE ? e->type : visible_type;
    const bool clears = e->kind == EFFECT_DELETE && !e->has_context;
    const bool is_new = type != visible_type && type != ITEM_STRING;
    const bool is_by_client = visible_type != ITEM_STRING && (clears || type == ITEM_STRING) &&
                              !effect_is_eviction(e);
    const bool overwrites = s->site->intent.overwrites;
    struct store_crdt_collection sb;

    site_collection_open(s, &sb, e->key, s->next_entry.index);
    allow_memtable_changes(s, &sb);
    /* This write also marks the eviction for the other replicas (evict/evictor.h). */
    if (effect_is_eviction(e))
        site_collection_write_cell(
            s, &sb, CELL_STRING,
            (struct effect){.kind = e->kind, .flags = EFFECT_EVICTED | EFFECT_WAS_TOMBSTONE});
    /* Before setting a TTL, restore the elements that became invisible when the
     * collection expired but whose TTL another replica has extended (site_expiry.c). The
     * new TTL replaces all earlier ones, including that extension. site_collection_creation_time()
     * handles the elements that remain. */
    if (e->kind == EFFECT_EXPIRY && visible_type != ITEM_STRING)
        (void)site_restore_hidden(s, &sb, (uint32_t)replica_budget_step_units(s));
    if (clears ? !e->emptied : overwrites && (is_new || type == ITEM_STRING))
        site_discard_hidden(s, &sb);
    const bool starts_empty = clears || (is_new && !keeps_expired_fields(s, &sb.crdt, type));
    remove_other_types(s, &sb, starts_empty ? ITEM_NONE : type,
                       (struct removal_options){
                           clears && e->delta > 0 ? (uint64_t)e->delta : UINT64_MAX, is_by_client,
                           is_new && !overwrites && site_supports_merge_rules(s)});
    if (is_by_client && s->site->is_lww && !e->emptied)
        site_collection_write_cell(s, &sb, CELL_DELETE_TOMBSTONE,
                                   (struct effect){.kind = EFFECT_REMOVE});
    /* No collection data remains, so let the caller write a plain string. Log replay will
     * also find a plain string here. Replay then needs the logged flags that say how the
     * write changed the number of keys (W1 in site.h), and only the code for plain
     * strings logs those flags. */
    if (!clears && type == ITEM_STRING && sb.crdt.cells.c.tree.count == 0) {
        store_crdt_collection_stage(&sb);
        return false;
    }
    if (clears)
        s->absent.last_delete_index = s->next_entry.index;
    else if (type == ITEM_STRING)
        site_collection_write_cell(s, &sb, CELL_STRING, *e);
    else if (e->kind == EFFECT_EXPIRY)
        write_head(s, &sb, type, e->expires_at_ms, false);
    else
        change_elements(s, &sb, type, e);
    if (is_new) write_head(s, &sb, type, 0, true);
    if (type == ITEM_STREAM) site_open_appends(s, &sb);
    store_crdt_collection_stage(&sb);
    return true;
}

void site_collection_clean_element(struct shard *s, struct store_crdt_collection *sb,
                                   struct cell_name name)
{
    site_collection_write_cell(s, sb, name,
                               (struct effect){.kind = EFFECT_REMOVE, .flags = EFFECT_EXPIRED});
}

void site_collection_remove_expired(struct shard *s, struct store_crdt_collection *sb,
                                    enum item_type type, uint64_t elements_max)
{
    remove_collection_of_type(s, sb, type, (struct removal_options){.elements_max = elements_max});
}
