/* SPDX-License-Identifier: Apache-2.0 */
/* Saves discarded log entries in the rollback/ directory.
 *
 * MODE primary acknowledges writes before they are committed, so a leader change can lose
 * acknowledged writes. A replica that discards such entries writes them to a file. The
 * file name contains the group, term and indexes, so a restart that discards the same
 * entries again writes no second file. Some entries can still appear in two files: a
 * restart discards the entries of several leader changes together, and may know less
 * about what was committed.
 *
 * Entries that the shard is known to have are not saved (holdings.h). The outcome of a saved
 * entry is "discarded" if the shard certainly lacks the entry, and otherwise "unknown".
 *
 * The host or the simulator writes the file, retries until that succeeds, and calls
 * rollback_on_file_written(). Until then the shard's log is not trimmed, the shard runs no
 * storage job (a snapshot could replace the log), and the replica is not removed.
 *
 *    SERVER_ROLLBACK bytes: u32 shard, then per entry u64 term, u64 index, u8 whether
 *                           certainly lost, u32 length, payload
 *
 * The file has one JSON line per change:
 *
 *    {"shard":7,"epoch":0,"term":3,"index":812,"change":"put","key":"a:1","value":"42",
 *     "outcome":"discarded"}
 *
 * An entry with term 0 and no payload stands for log records that could not be read.
 *
 * Bytes that are not printable ASCII are written as \u00XX, so each character code equals
 * one byte of the value. */
#include "controller/reconcile/rollback.h"

#include <math.h>
#include <stdio.h>

#include "base/mutation.h"
#include "context/event_log.h"
#include "controller/controller.h"
#include "data/collection/batch.h"
#include "data/collection/chunks.h"
#include "data/collection/field_ttl.h"
#include "data/feed/change.h"
#include "data/multi/crdt_json.h"
#include "data/type.h"
#include "meta/reshard.h"
#include "shard/keyspace_error.h"
#include "shard/multi/replication/site_holdings.h"
#include "shard/multi/replication/site_recovery.h"
#include "shard/multi/replication/site_replicated.h"
#include "shard/replica/repair.h"

static void append_json_string_field(struct buf *out, const char *name, struct bytes text)
{
    static const char hex[] = "0123456789abcdef";

    buf_putf(out, ",\"%s\":\"", name);
    for (size_t i = 0; i < text.len; i++) {
        const uint8_t c = text.at[i];
        if (c >= 0x20 && c < 0x7f && c != '"' && c != '\\') {
            buf_put_u8(out, c);
            continue;
        }
        buf_put(out, "\\u00", 4);
        buf_put_u8(out, (uint8_t)hex[c >> 4]);
        buf_put_u8(out, (uint8_t)hex[c & 15]);
    }
    buf_put_u8(out, '"');
}

static const char *effect_change_name(const struct effect *e)
{
    if (e->field.len > 0 && e->field.at[0] == PART_TTLS) return "deadline";
    switch (e->kind) {
    case EFFECT_PUT: return "put";
    case EFFECT_ADD: return "add";
    case EFFECT_REMOVE: return "remove";
    case EFFECT_EXPIRY: return "deadline";
    case EFFECT_DELETE: return "delete";
    case EFFECT_FLUSH: return "flush";
    case EFFECT_REMOVE_RANGE: return "cut";
    case EFFECT_RENAME: return "rename";
    case EFFECT_IMPORT: return "import";
    case EFFECT_FREE_PAGES:
    case EFFECT_KIND_END: break;
    }
    return "unknown";
}

/* Appends the JSON fields that describe a change to one element of a collection. A hash
 * field or a member of a set or sorted set is identified by its name. Other elements are
 * identified by the raw bytes of their position in the collection. */
static void append_element_fields(struct buf *out, const struct effect *e)
{
    const bool has_value = e->kind == EFFECT_PUT && e->type != ITEM_SET;
    const uint8_t part = e->field.at[0];
    const bool is_expiry = part == PART_TTLS;

    if (e->type == ITEM_CHUNKED_STRING) {
        buf_putf(out, ",\"offset\":%llu", (unsigned long long)chunks_key_offset(e->field));
        append_json_string_field(out, "value", e->value);
        return;
    }
    if (e->kind == EFFECT_REMOVE_RANGE) {
        append_json_string_field(out, "from", e->field);
        append_json_string_field(
            out, "to",
            part == PART_EXPIRY ? (struct bytes){e->value.at, FIELD_TTL_PREFIX_BYTES} : e->value);
        return;
    }
    append_json_string_field(out, "field",
                             part == PART_FIELDS || part == PART_SCORES || is_expiry
                                 ? tree_key_member(e->field)
                                 : e->field);
    if (is_expiry)
        buf_putf(out, ",\"deadline_ms\":%lld", has_value ? (long long)load_u64be(e->value.at) : 0);
    else if (has_value && e->type == ITEM_ZSET && !isfinite(score_decode(e->value.at)))
        /* JSON has no number for infinity or NaN, so write such a score as a string. */
        buf_putf(out, ",\"score\":\"%g\"", score_decode(e->value.at));
    else if (has_value && e->type == ITEM_ZSET)
        buf_putf(out, ",\"score\":%.17g", score_decode(e->value.at));
    else if (has_value)
        append_json_string_field(out, "value", e->value);
}

/* Sets `*out` to the change of the feed, if `e` is an edit that names a path. */
static bool find_edit(const struct effect *e, struct feed_change *out)
{
    const struct feed_type *feed = &data_type_of(e->type)->feed;

    return e->field.len > 0 && feed->edits != NULL && feed->translate(e, out);
}

static void append_edit_fields(struct buf *out, const struct effect *e, const struct feed_change *c)
{
    append_json_string_field(out, "path", c->field);
    if (c->op == FEED_REMOVE)
        buf_putf(out, ",\"count\":%llu", (unsigned long long)c->count);
    else
        append_json_string_field(out, "value", e->value);
}

/* Returns whether `e` writes or removes one node of a JSON document, as MODE multi does. */
static bool is_json_node_change(const struct effect *e)
{
    return json_key_is_valid(e->field) && !json_key_is_header(e->field) &&
           (e->kind == EFFECT_REMOVE || json_element_is_valid(e->field, e->value));
}

static void append_json_node_fields(struct buf *out, const struct effect *e)
{
    struct buf text = buf_new(out->mem);

    append_json_string_field(out, "field", e->field);
    crdt_json_put_short_path(&text, e->field);
    append_json_string_field(out, "path", buf_bytes(&text));
    if (e->kind != EFFECT_REMOVE) {
        text.len = 0;
        crdt_json_put_text(&text, e->value, SIZE_MAX);
        append_json_string_field(out, "value", buf_bytes(&text));
    }
    buf_free(&text);
}

static void append_effect_line(struct buf *out, uint32_t shard, const struct rollback_entry *entry,
                               const struct effect *e)
{
    const struct term t = entry->term;
    struct feed_change edit = {.op = FEED_PUT};
    const bool is_edit = find_edit(e, &edit);
    const char *change = edit.op == FEED_INSERT   ? "insert"
                         : edit.op == FEED_REMOVE ? "remove"
                                                  : effect_change_name(e);

    buf_putf(out, "{\"shard\":%u,\"epoch\":%u,\"term\":%llu,\"index\":%llu,\"change\":\"%s\"",
             shard, term_epoch(t), (unsigned long long)term_number(t),
             (unsigned long long)entry->index.v, change);
    append_json_string_field(out, "key", e->key);
    if (is_edit)
        append_edit_fields(out, e, &edit);
    else if (is_json_node_change(e))
        append_json_node_fields(out, e);
    else if (e->field.len > 0)
        append_element_fields(out, e);
    else if (e->kind == EFFECT_PUT || e->kind == EFFECT_ADD)
        append_json_string_field(out, "value", e->value);
    if (e->kind == EFFECT_RENAME) append_json_string_field(out, "to", e->value);
    if (e->kind == EFFECT_ADD) buf_putf(out, ",\"delta\":%lld", (long long)e->delta);
    if (e->expires_at_ms != 0) buf_putf(out, ",\"deadline_ms\":%lld", (long long)e->expires_at_ms);
    buf_putf(out, ",\"outcome\":\"%s\"}\n", entry->is_lost ? "discarded" : "unknown");
}

/* Appends one line for an effect, or one line for each element of a batch. Appends nothing
 * if `out` is NULL. Returns the number of lines. */
static uint64_t append_effect_lines(struct buf *out, uint32_t shard,
                                    const struct rollback_entry *entry, const struct effect *e)
{
    struct batch_walk walk;
    struct effect element;
    uint64_t n = 0;

    if ((e->flags & EFFECT_SYSTEM) != 0) return 0;
    for (batch_walk_begin(&walk, e); batch_walk_next(&walk, &element); n++)
        if (out != NULL) append_effect_line(out, shard, entry, &element);
    return n;
}

bool rollback_decode_shard_id(struct cursor *in, uint32_t *shard)
{
    return get_u32(in, shard);
}

bool rollback_decode_entry(struct cursor *in, struct rollback_entry *out)
{
    uint8_t is_lost;
    uint32_t len;

    if (!get_u64(in, &out->term.v) || !get_u64(in, &out->index.v) || !get_u8(in, &is_lost) ||
        !get_u32(in, &len))
        return false;
    out->is_lost = is_lost != 0;
    return get_bytes(in, len, &out->payload);
}

bool rollback_format_next_entry(struct cursor *in, uint32_t shard, struct buf *out)
{
    struct rollback_entry entry;
    struct effect e;

    if (!rollback_decode_entry(in, &entry)) return false;
    if (entry.term.v == 0)
        buf_putf(
            out,
            "{\"shard\":%u,\"index\":%llu,\"change\":\"unreadable\",\"outcome\":\"discarded\"}\n",
            shard, (unsigned long long)entry.index.v);
    struct cursor effects = entry_effects_cursor(entry.payload, NULL);
    while (effect_decode(&effects, &e) == EFFECT_OK)
        append_effect_lines(out, shard, &entry, &e);
    return true;
}

static uint64_t count_changes(struct bytes payload)
{
    struct cursor in = entry_effects_cursor(payload, NULL);
    struct effect e;
    uint64_t n = 0;

    while (effect_decode(&in, &e) == EFFECT_OK)
        n += append_effect_lines(NULL, 0, NULL, &e);
    return n;
}

static void add_writes_discarded_event(struct server *s, struct group_id group, uint64_t changes,
                                       const char *file)
{
    /* If a resharding has replaced the shard, only the cutover record still names the shard's
     * keyspace. */
    const struct meta_cutover *cutover = meta_reshard_cutover_of_source(&s->meta, group);
    const struct meta_keyspace *k = cutover != NULL ? meta_keyspace(&s->meta, cutover->keyspace)
                                                    : keyspace_of_group(&s->meta, group);

    if (changes == 0 || k == NULL) return;
    event_log_add(
        s, CLUSTER_EVENT_WRITES_DISCARDED, bytes_of_str(s->identity.name), bytes_of_str(k->name.at),
        "%s discarded %llu change%s to %s that the other replicas may lack; "
        "see rollback/%s",
        s->identity.name, (unsigned long long)changes, changes == 1 ? "" : "s", k->name.at, file);
}

static void put_entry(struct buf *out, const struct raft_entry *e, bool is_lost)
{
    buf_put_u64(out, e->term.v);
    buf_put_u64(out, e->index.v);
    buf_put_u8(out, is_lost);
    buf_put_u32(out, (uint32_t)e->payload.len);
    buf_put(out, e->payload.at, e->payload.len);
}

static void write_file(struct server *s, struct group_state *gs, const char *name, struct bytes raw)
{
    struct server_action *a = server_add_action(s, SERVER_ROLLBACK);

    a->group = gs->group;
    a->bytes = server_copy_for_action(s, raw);
    a->text = (const char *)server_copy_for_action(
                  s, (struct bytes){(const uint8_t *)name, strlen(name) + 1})
                  .at;
    gs->controller->n_rollback_writes++;
}

void rollback_record_gap(struct server *s, struct group_state *gs, struct log_index first)
{
    const struct raft_entry gap = {.index = first};
    struct buf raw = buf_new(s->mem);
    char name[80];

    if (first.v == 0) return;
    buf_put_u32(&raw, gs->group.v);
    put_entry(&raw, &gap, true);
    snprintf(name, sizeof name, "shard-%u-unreadable-%llu.jsonl", gs->group.v,
             (unsigned long long)gap.index.v);
    write_file(s, gs, name, buf_bytes(&raw));
    buf_free(&raw);
    s->stats.discarded_entries++;
    server_log(s, LOG_ERROR,
               "continuing shard %u without the corrupt log records: they may have held "
               "acknowledged writes that no other replica has; see rollback/%s",
               gs->group.v, name);
    add_writes_discarded_event(s, gs->group, 1, name);
}

void rollback_save_entries(struct server *s, struct group_state *gs,
                           const struct raft_entry *entries, uint32_t n, struct log_index lost_from)
{
    struct buf raw = buf_new(s->mem);
    const uint64_t discarded_before = s->stats.discarded_entries;
    char name[80];

    buf_put_u32(&raw, gs->group.v);
    for (uint32_t i = 0; i < n; i++) {
        const bool is_lost = lost_from.v != 0 && entries[i].index.v >= lost_from.v;
        if (is_lost && gs->group.v == META_GROUP && s->controller->is_replacing_meta)
            retire_lost_shards(s, &entries[i]);
        put_entry(&raw, &entries[i], is_lost || shard_is_lost_write(gs->shard, &entries[i]));
        const uint64_t changes = count_changes(entries[i].payload);
        s->stats.discarded_entries += changes;
        keyspace_stats_of_group(s, gs->group)->discarded_writes += changes;
    }
    snprintf(name, sizeof name, "shard-%u-term-%llu-%llu-%llu.jsonl", gs->group.v,
             (unsigned long long)entries[n - 1].term.v, (unsigned long long)entries[0].index.v,
             (unsigned long long)entries[n - 1].index.v);
    write_file(s, gs, name, buf_bytes(&raw));
    server_log(s, LOG_WARNING,
               "discarding %u log entries of shard %u that the other replicas may lack: "
               "saving them to rollback/%s",
               n, gs->group.v, name);
    add_writes_discarded_event(s, gs->group, s->stats.discarded_entries - discarded_before, name);
    buf_free(&raw);
}

void rollback_save_discarded(struct server *s, struct group_state *gs, const struct shard_out *out)
{
    if (out->n_discarded > 0)
        rollback_save_entries(s, gs, out->discarded, out->n_discarded,
                              (struct log_index){out->discarded_are_lost ? 1 : 0});
}

void rollback_save_orphans(struct server *s, struct group_state *gs, uint32_t epoch)
{
    const struct raft *raft = shard_raft(gs->shard);
    const struct raft_entry *orphans = NULL;

    if (LIKELY(raft_orphans_epoch(raft) == UINT32_MAX)) return;
    if (raft_orphans_epoch(raft) < epoch) {
        const uint32_t n = shard_take_orphans(gs->shard, &orphans);
        if (n > 0) rollback_save_entries(s, gs, orphans, n, (struct log_index){0});
    } else if (raft_is_corrupt(raft)) {
        return;
    }
    shard_drop_orphans(gs->shard);
}

void rollback_save_entries_after(struct server *s, struct group_state *gs, struct log_index from,
                                 struct log_comparison c)
{
    const struct raft *raft = shard_raft(gs->shard);
    uint32_t n = 0;

    const struct raft_info info = shard_raft_status(gs->shard);
    if (c.retained_upto.v > from.v) from = c.retained_upto;
    if (info.last.v == from.v) return;
    const size_t bytes = (info.last.v - from.v) * sizeof(struct raft_entry);
    struct raft_entry *entries = mem_alloc(s->mem, bytes);
    for (uint64_t i = from.v + 1; i <= info.last.v; i++) {
        if (!raft_entry_at(raft, (struct log_index){i}, &entries[n])) {
            gs->controller->rollback_from.v = from.v + 1;
            gs->controller->rollback_upto.v = i;
        } else if (entries[n].kind == RAFT_COMMAND &&
                   !shard_entry_is_replicated(gs->shard, &entries[n])) {
            n++;
        }
    }
    if (n > 0) rollback_save_entries(s, gs, entries, n, c.lost_from);
    mem_free(s->mem, entries, bytes);
}

void rollback_save_replaced(struct server *s, struct group_state *gs, struct log_comparison c)
{
    if (IS_MUTANT(s->config.mutant, rollback_uncompared))
        c = (struct log_comparison){.lost_from = {1}};
    rollback_save_entries_after(s, gs, shard_raft_status(gs->shard).commit, c);
}

void rollback_on_file_written(struct server *s, struct group_id group)
{
    struct group_state *gs = server_group_state_find(s, group);

    if (s->phase == PHASE_ENDED) return;
    check(gs != NULL && gs->controller->n_rollback_writes > 0);
    gs->controller->n_rollback_writes--;
    /* Until the next checkpoint, a restart would save the entries again. By then the operator
     * may have repeated the writes and deleted the file. A recovery ends with a checkpoint. */
    if (gs->controller->retire_phase == RETIRE_NONE && !shard_is_recovering(gs->shard))
        shard_request_checkpoint(gs->shard);
    group_state_mark_dirty(s, gs);
}
