/* SPDX-License-Identifier: Apache-2.0 */
/* Applies the effects of another cluster's full feed as local writes. See site_mirror.h.
 *
 * The effects report the source's state at several points in time, so an effect may not fit the
 * key's current type. A later effect then replaces the whole key (site_feed_keys.h). */
#include "shard/multi/replication/site_mirror.h"

#include "base/hash.h"
#include "base/mutation.h"
#include "base/prng.h"
#include "data/collection/bulk.h"
#include "data/collection/field_ttl.h"
#include "data/json/stored/edit_effect.h"
#include "data/multi/siblings.h"
#include "data/stream/stream_tree.h"
#include "data/type.h"
#include "meta/mirror_claim.h"
#include "shard/multi/site.h"
#include "shard/txn/record_codec.h"

/* ---- the import replica ---- */

struct server_id site_mirror_import_replica(const struct meta *m, struct group_id group)
{
    const struct meta_shard *record = meta_shard(m, group);

    return record != NULL ? record->import_replica : (struct server_id){0};
}

bool site_mirror_delays_request(const struct shard *s, const struct shard_request *q)
{
    const struct meta_shard *record = shard_meta_record(s);

    if (record == NULL || !shard_request_has_flag(q, CF_WRITE)) return false;
    const uint64_t logged = shard_raft_status(s).config.version;
    const bool is_mirror = meta_shard_is_multi_mirror(s->config.meta, record);
    /* The replica loads its options only some time after the metadata has changed. */
    s->site->has_current_metadata |= (logged <= record->version &&
                                      is_mirror == s->evict.options.is_mirror) ||
                                     IS_MUTANT(s->config.mutant, mirror_version_unlogged);
    if (!s->site->has_current_metadata) return true;
    if (!q->is_import || !is_mirror) return false;
    return logged < record->version || (record->import_replica.v != s->config.self.v &&
                                        !IS_MUTANT(s->config.mutant, mirror_any_replica));
}

void site_mirror_extend_condition(const struct shard *s, const struct shard_request *q,
                                  struct shard_reply_condition *condition)
{
    if (!shard_request_has_flag(q, CF_WRITE)) return;
    /* A repetition may change nothing, and then depends on an earlier entry. */
    condition->index = raft_last_index(s->raft);
    condition->awaits_second_replica = !IS_MUTANT(s->config.mutant, mirror_acks_alone);
}

bool site_mirror_is_replicated(const struct shard *s)
{
    const struct meta_shard *record = shard_meta_record(s);
    struct causal_peer_status peer;

    if (record == NULL) return s->config.meta == NULL;
    if (!server_ids_contain(record->voters, record->n_voters, s->config.self)) return false;
    /* The replication core learns of durable entries only at the end of an iteration. */
    causal_on_durable(s->site->causal, s->applied);
    for (uint32_t i = 0; causal_get_peer_status(s->site->causal, i, s->now, &peer); i++)
        if (peer.n_to_send == 0 && server_ids_contain(record->voters, record->n_voters, peer.id))
            return true;
    return record->n_voters == 1;
}

/* ---- changes of the shard's record ---- */

static bool are_all_writes_durable(const struct shard *s)
{
    const struct causal *core = s->site->causal;

    return !s->next_entry.is_open &&
           version_vector_covers(causal_durable_vector(core), causal_logged_vector(core));
}

enum site_version_state site_mirror_log_version(struct shard *s, const struct meta_shard *record,
                                                struct instant now)
{
    const struct raft_info info = shard_raft_status(s);
    struct raft_config next;

    if (!site_can_append(s) || !info.config_committed) return SITE_VERSION_PENDING;
    if (info.config.version < record->version) {
        raft_members_to_config(&info.config, &next);
        next.version = record->version;
        shard_change_config(s, &next, now);
        return SITE_VERSION_APPENDED;
    }
    /* Peers see only durable writes. A state transfer may bring those of an excluded replica. */
    const bool is_receiving = !are_all_writes_durable(s) ||
                              (s->site->ready && s->site->receiver != NULL);
    return record->import_replica.v == 0 && is_receiving ? SITE_VERSION_PENDING
                                                         : SITE_VERSION_LOGGED;
}

bool site_mirror_may_keep_list(const struct shard *s)
{
    return s->site->n_ids > 0 && !shard_is_halted(s) && s->site->recovery == NULL;
}

bool site_mirror_is_in_sync_with(const struct shard *s, const struct server_id *ids, uint32_t n)
{
    const struct causal *core = s->site->causal;
    struct causal_peer_status peer;

    if (!are_all_writes_durable(s)) return false;
    for (uint32_t i = 0; causal_get_peer_status(core, i, s->now, &peer); i++)
        if (server_ids_contain(ids, n, peer.id) &&
            (!peer.has_same_members || peer.n_to_receive > 0 || peer.n_to_send > 0))
            return false;
    return true;
}

/* ---- MIRROR WRITE ---- */

/* A key whose later siblings are not written yet. */
struct pending_siblings {
    struct bytes key;
    int64_t expires_at_ms;
    struct cursor values;
    bool is_document;
};

struct mirror_write {
    struct shard *shard;
    const struct command_call *call;
    const struct view *view;
    struct buf pending;        /* An array of struct pending_siblings. */
    struct hmap pending_index; /* Maps a key's hash to its offset in `pending`, plus 1. */
    uint64_t seed;
};

static struct pending_siblings *pending_at(const struct mirror_write *w, size_t offset)
{
    return (struct pending_siblings *)(void *)(w->pending.at + offset);
}

static void cancel_pending_siblings(struct mirror_write *w, struct bytes key)
{
    if (w->pending_index.count == 0) return;
    const uintptr_t found = (uintptr_t)hmap_remove(&w->pending_index, hash64_seed(key, w->seed));
    if (found != 0) pending_at(w, found - 1)->values = (struct cursor){0};
}

static void emit(const struct mirror_write *w, struct effect e)
{
    w->view->emit(w->view->ctx, &e);
}

/* Emits the change of an element or a document, without the source's TTL and increments. */
static void emit_element(const struct mirror_write *w, const struct effect *e)
{
    emit(
        w,
        (struct effect){
            .kind = e->kind, .type = e->type, .key = e->key, .field = e->field, .value = e->value});
}

/* Returns the type of the key's collection, or ITEM_STRING if the key is a string or absent. */
static enum item_type find_collection(const struct mirror_write *w, struct bytes key,
                                      struct item *item)
{
    return w->view->find(w->view->ctx, key, item) ? item->type : ITEM_STRING;
}

/* Returns whether a command could have written the element that `e` names. */
static bool fits_type(const struct effect *e, enum item_type type)
{
    const struct data_type *t = data_type_of(type);

    return crdt_collection_has_type(type) && t->merge.is_valid_field(e->field) &&
           t->tree.accepts_effect(NULL, e);
}

/* Sets or removes the TTL of a hash field. Does nothing if the field does not exist. */
static enum error_code write_field_ttl(struct mirror_write *w, const struct effect *e)
{
    struct item item;

    if (!field_ttl_effect_is_valid(e)) return ERROR_EFFECTS_INVALID;
    if (find_collection(w, e->key, &item) == ITEM_HASH) emit(w, *e);
    return ERROR_NONE;
}

static enum error_code put_element(struct mirror_write *w, const struct effect *e)
{
    const struct cell_write write = {.kind = WRITE_PUT, .value = e->value};

    if (!fits_type(e, e->type) || e->value.len > CRDT_COLLECTION_ELEMENT_MAX ||
        !crdt_collection_is_valid_write((struct cell_name){e->type, e->field}, &write, false))
        return ERROR_EFFECTS_INVALID;
    emit_element(w, e);
    return ERROR_NONE;
}

static void remove_element(struct mirror_write *w, const struct effect *e)
{
    struct item item;
    const enum item_type type = find_collection(w, e->key, &item);

    if (!fits_type(e, type)) return;
    emit(w, (struct effect){.kind = EFFECT_REMOVE, .key = e->key, .field = e->field});
    if (find_collection(w, e->key, &item) != type)
        emit(w, (struct effect){.kind = EFFECT_DELETE, .key = e->key, .emptied = true});
}

/* Applies an effect on a stream's elements, which has the same form as in MODE raft. */
static enum error_code change_stream(struct mirror_write *w, const struct effect *e)
{
    const struct data_type *t = data_type_of(ITEM_STREAM);
    const bool is_range = e->kind == EFFECT_REMOVE_RANGE;
    struct item item;

    if (!site_supports_streams(w->shard)) return ERROR_STREAM_VERSION;
    if (!t->tree.is_valid_effect(e) || (!is_range && !fits_type(e, ITEM_STREAM)))
        return ERROR_EFFECTS_INVALID;
    if (e->value.len > CRDT_COLLECTION_ELEMENT_MAX) return ERROR_MANY_VALUE;
    if (e->kind == EFFECT_PUT || find_collection(w, e->key, &item) == ITEM_STREAM)
        emit_element(w, e);
    return ERROR_NONE;
}

static enum error_code check_edit(const struct mirror_write *w, const struct effect *e)
{
    struct mem *mem = mem_temporary(w->shard->config.mem);
    struct json_value value;
    struct json_edit edit;

    if (e->type != ITEM_JSON || !json_edit_decode(e, &edit) || !json_key_is_valid(edit.tree_key))
        return ERROR_EFFECTS_INVALID;
    if (edit.kind == JSON_EDIT_REMOVE) return ERROR_NONE;
    if (!json_edit_parse(&edit, &value, mem)) return ERROR_EFFECTS_INVALID;
    const struct json_size size = json_measure(&value.source, &value.root, mem);
    json_value_free(&value);
    if (size.has_long_name) return ERROR_EFFECTS_INVALID;
    if (size.has_long_string) return ERROR_MANY_VALUE;
    return bulk_check_limits(w->call, e->key,
                             (struct bulk_size){.n_effects = size.n_elements, .bytes = size.bytes});
}

/* Applies an edit of a JSON document, which comes from a source in MODE raft or primary, or
 * replaces a whole document. */
static enum error_code edit_document(struct mirror_write *w, const struct effect *e)
{
    const enum error_code error = check_edit(w, e);
    struct json_edit edit;
    struct item item;

    if (error != ERROR_NONE) return error;
    check(json_edit_decode(e, &edit));
    if (json_key_depth(edit.tree_key) == 0 || find_collection(w, e->key, &item) == ITEM_JSON)
        emit_element(w, e);
    return ERROR_NONE;
}

static struct effect sibling_effect(const struct pending_siblings *p, struct bytes value)
{
    if (p->is_document) return json_edit_of_root(p->key, value);
    return (struct effect){.kind = EFFECT_PUT,
                           .type = ITEM_STRING,
                           .key = p->key,
                           .expires_at_ms = p->expires_at_ms,
                           .value = value};
}

static enum error_code check_documents(const struct mirror_write *w, struct pending_siblings p)
{
    enum error_code error = type_is_too_new(w->view, ITEM_JSON) ? ERROR_NEWER_COMMAND : ERROR_NONE;
    struct bytes text;

    while (error == ERROR_NONE && get_blob(&p.values, &text)) {
        const struct effect edit = sibling_effect(&p, text);

        error = check_edit(w, &edit);
    }
    return error;
}

/* Writes a string, or the first sibling of a string or a whole document. */
static enum error_code put_string(struct mirror_write *w, const struct effect *e)
{
    struct pending_siblings later = {e->key, e->expires_at_ms, cursor_of(e->value),
                                     meta_is_document_siblings(e->meta)};
    const struct site *site = w->shard->site;
    const bool keeps_only_latest = site->is_lww ||
                                   (later.is_document && !site->has_whole_documents);
    struct bytes first = e->value;

    if (e->type != ITEM_STRING) return ERROR_EFFECTS_INVALID;
    if (e->meta.len > 0) {
        if (!meta_is_siblings(e->meta) || siblings_count(e->value) == 0)
            return ERROR_EFFECTS_INVALID;
        const enum error_code error = later.is_document ? check_documents(w, later) : ERROR_NONE;
        if (error != ERROR_NONE) return error;
        do {
            check(get_blob(&later.values, &first));
        } while (keeps_only_latest && cursor_remaining(&later.values) > 0);
        (void)hmap_put(&w->pending_index, hash64_seed(e->key, w->seed),
                       (void *)(uintptr_t)(w->pending.len + 1));
        buf_put(&w->pending, &later, sizeof later);
    }
    emit(w, sibling_effect(&later, first));
    return ERROR_NONE;
}

/* Stores a request id, which this replica later removes by its own timer. */
static enum error_code put_request_id(struct shard *s, struct effect e)
{
    struct dedup_value record;
    struct item item;

    if (e.kind != EFFECT_PUT || e.type != ITEM_STRING || e.key.at[0] != SYSTEM_DEDUP ||
        e.key.len < 2 || !dedup_value_decode(e.value, &record))
        return ERROR_EFFECTS_INVALID;
    if (store_find_system_item(s->store, e.key, &item) || !dedup_has_space(s)) return ERROR_NONE;
    e.flags = EFFECT_SYSTEM | EFFECT_CREATED;
    shard_emit_effect(s, &e);
    return ERROR_NONE;
}

static enum error_code apply_effect(struct mirror_write *w, const struct effect *e)
{
    const struct meta *m = w->shard->config.meta;
    const bool is_string = e->kind == EFFECT_PUT && e->field.len == 0;
    struct item item;

    if (e->flags == EFFECT_SYSTEM) return put_request_id(w->shard, *e);
    if (e->flags != 0 || e->kind == EFFECT_FLUSH || (e->meta.len > 0 && !is_string))
        return ERROR_EFFECTS_INVALID;
    if (m != NULL && !w->shard->reshard.importing &&
        !meta_group_owns_key(m, w->shard->config.group, e->key))
        return ERROR_EFFECTS_FOREIGN;
    if (w->view->limits_names && collection_effect_has_long_name(e)) return ERROR_NAME_LONG;
    if (e->kind == EFFECT_PUT || e->kind == EFFECT_DELETE) cancel_pending_siblings(w, e->key);
    if ((e->kind == EFFECT_PUT || e->kind == EFFECT_REMOVE) && e->field.len > 0 &&
        e->field.at[0] == PART_TTLS)
        return write_field_ttl(w, e);
    if (e->field.len > 0 && tree_part_is_stream(e->field.at[0])) return change_stream(w, e);
    if (type_is_too_new(w->view, e->type) || json_effect_is_too_new(e, w->view->old_feature_level))
        return ERROR_NEWER_COMMAND;
    if (effect_is_json_edit(e)) return edit_document(w, e);
    switch ((int)e->kind) {
    case EFFECT_PUT: return is_string ? put_string(w, e) : put_element(w, e);
    case EFFECT_REMOVE:
        if (e->field.len == 0) return ERROR_EFFECTS_INVALID;
        remove_element(w, e);
        return ERROR_NONE;
    case EFFECT_EXPIRY:
        if (find_collection(w, e->key, &item) != ITEM_STRING &&
            item.expires_at_ms != e->expires_at_ms)
            emit(w, *e);
        return ERROR_NONE;
    case EFFECT_DELETE:
        if (w->view->find(w->view->ctx, e->key, &item)) emit(w, *e);
        return ERROR_NONE;
    default: return ERROR_EFFECTS_INVALID;
    }
}

/* Starts a new log entry, and adds one more sibling to each pending key. All writes of an entry
 * have the same dot, so a second value in the same entry would replace the first. */
static void write_next_siblings(struct mirror_write *w, struct wall_time now)
{
    struct bytes value;
    size_t remaining_bytes = 0;

    for (size_t at = 0; at < w->pending.len; at += sizeof(struct pending_siblings)) {
        struct pending_siblings p = *pending_at(w, at);

        if (cursor_remaining(&p.values) == 0) continue;
        if (remaining_bytes == 0) {
            shard_end_entry(w->shard);
            evaluation_begin_entry(w->shard, now);
        }
        check(get_blob(&p.values, &value));
        struct effect e = sibling_effect(&p, value);
        e.has_context = true;
        emit(w, e);
        *pending_at(w, remaining_bytes) = p;
        remaining_bytes += sizeof p;
    }
    w->pending.len = remaining_bytes;
}

/* Returns the size of the effects without the values of strings. The source has accepted each of
 * those values in a SET, which needs no memory beyond the server's usual limit check. */
static struct bulk_size size_without_strings(struct bytes effects)
{
    struct bulk_size size = {.bytes = effects.len};
    struct effect e;

    for (struct cursor in = cursor_of(effects); effect_decode(&in, &e) == EFFECT_OK;)
        if (e.type == ITEM_STRING) size.bytes -= e.value.len;
    return size;
}

enum error_code site_mirror_write(struct shard *s, const struct command_call *call,
                                  struct bytes effects)
{
    struct mem *mem = mem_temporary(s->config.mem);
    struct mirror_write w = {
        s, call, call->view, buf_new(mem), hmap_new(mem), prng_next(call->prng)};
    enum error_code error = bulk_check_limits(call, call->args[2], size_without_strings(effects));
    struct effect e;

    s->site->intent.overwrites = true;
    s->site->intent.positions = POSITIONS_COMPLETE;
    s->site->intent.advances_group = s->site->intent.keeps_ttl = false;
    for (struct cursor in = cursor_of(effects); error == ERROR_NONE && cursor_remaining(&in) > 0;)
        error = effect_decode(&in, &e) == EFFECT_OK ? apply_effect(&w, &e) : ERROR_EFFECTS_INVALID;
    while (error == ERROR_NONE && w.pending.len > 0 && !corruption_was_encountered(s))
        write_next_siblings(&w, call->now);
    buf_free(&w.pending);
    hmap_free(&w.pending_index);
    return error;
}
