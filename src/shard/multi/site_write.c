/* SPDX-License-Identifier: Apache-2.0 */
/* Builds and applies the log entries of a site (one server's replica of a MODE multi
 * shard). This file handles local writes, entries from other sites, and log replay.
 * site.h defines the terms. */
#include "base/coroutine.h"
#include "base/mutation.h"
#include "shard/evict/evictor.h"
#include "shard/multi/site.h"
#include "shard/reshard/hooks.h"

void site_report_collection_change(struct shard *s, const struct effect *e)
{
    if (notifications_is_tracking(s)) notifications_record_change(s, e);
    if (IS_MUTANT(s->config.mutant, site_never_wakes) && s->eval.request == NULL) return;
    if (s->notify.on_staged != NULL) s->notify.on_staged(s->notify.on_staged_ctx, e);
}

/* ---- local writes ---- */

void site_begin_entry(struct shard *s, struct wall_time now)
{
    struct site_intent *intent = &s->site->intent;

    if (s->site->is_stamped) causal_release_stamp(s->site->causal, &s->site->stamp);
    s->site->now = now;
    s->site->is_stamped = s->site->is_local_entry = s->site->has_found = false;
    s->site->appends.is_open = false;
    s->site->appends.batch.entries.len = 0;
    /* A background write must not get the options of the last command, or those of a write that a
     * failed read has interrupted (base/unwind.h). */
    intent->rule = MERGE_NONE;
    intent->removes_lost_edit = intent->keeps_ttl = intent->has_extents = false;
    intent->moves_element = intent->updates_value = false;
    intent->chunk_rule.len = intent->origin.len = intent->renewal.len = 0;
    intent->replaced = NULL;
    intent->extended_ms = 0;
    s->site->n_changes = 0;
    s->site->n_removed = 0;
}

void site_mark_entry_local(struct shard *s)
{
    s->site->is_local_entry = true;
}

void site_stamp_entry(struct shard *s)
{
    struct site *site = s->site;

    if (site->is_stamped) return;
    causal_next_stamp(site->causal, site->now, &site->stamp);
    site->meta.len = 0;
    stamp_encode(&site->meta, &site->stamp);
    entry_encode_meta(&s->next_entry.buf, buf_bytes(&site->meta));
    site->is_stamped = true;
}

void site_set_entry_effect_count(struct shard *s, struct bytes payload)
{
    struct site *site = s->site;
    struct bytes meta;

    if (UNLIKELY(site->appends.is_open)) site_close_appends(s);
    if (!site->is_stamped || site->n_changes <= 1) return;
    site->stamp.n_changes = (uint16_t)(site->n_changes < UINT16_MAX ? site->n_changes : UINT16_MAX);
    (void)entry_effects_cursor(payload, &meta);
    stamp_set_n_changes((uint8_t *)(uintptr_t)meta.at, site->stamp.n_changes);
}

bool site_try_apply_to_memtable(struct shard *s, const struct effect *e)
{
    struct site *site = s->site;

    site->has_found = false;
    /* A request that shares its entry is never undone, so its changes may bypass the overlay. */
    if (!s->next_entry.is_shared || site->memtable_is_paused || store_has_staged(s->store))
        return false;
    store_apply(s->store, s->next_entry.index, e);
    site->memtable_index = s->next_entry.index;
    return true;
}

void site_on_entry_logged(struct shard *s, struct log_index at, struct bytes payload)
{
    struct site *site = s->site;

    (void)payload;
    if (site->is_stamped) causal_on_logged(site->causal, at, &site->stamp);
    if (site_keeps_entries_staged(s)) return;
    store_commit(s->store, at);
    site->memtable_index = at;
}

bool site_keeps_entries_staged(const struct shard *s)
{
    return s->site->memtable_is_paused || s->steps.staged_index.v > s->applied.v;
}

bool site_memtable_is_ahead_of_wal(const struct shard *s)
{
    return s->site->memtable_index.v > s->applied.v;
}

bool site_can_freeze_memtable(struct shard *s)
{
    s->site->memtable_is_paused = site_memtable_is_ahead_of_wal(s) &&
                                  !IS_MUTANT(s->config.mutant, site_runs_ahead);
    return !s->site->memtable_is_paused;
}

void site_cancel_freeze(struct shard *s)
{
    if (!site_memtable_is_ahead_of_wal(s)) s->site->memtable_is_paused = false;
}

struct cell_write site_effect_to_write(const struct effect *e, const struct stamp *stamp)
{
    static const enum write_kind kinds[EFFECT_KIND_END] = {
        [EFFECT_PUT] = WRITE_PUT,       [EFFECT_ADD] = WRITE_ADD,
        [EFFECT_DELETE] = WRITE_REMOVE, [EFFECT_REMOVE] = WRITE_REMOVE,
        [EFFECT_EXPIRY] = WRITE_EXPIRY,
    };

    return (struct cell_write){
        .kind = kinds[e->kind],
        .dot = stamp->dot,
        .time = stamp->time,
        .value = e->value,
        .expires_at_ms = e->expires_at_ms,
        .seen = e->meta,
        .removes_only_seen = effect_is_eviction(e),
    };
}

struct cell_write site_prepare_local_write(struct shard *s, const struct cell *c, struct effect *e,
                                           int64_t only_ms)
{
    struct site *site = s->site;
    const int64_t now_ms = only_ms != 0       ? only_ms
                           : e->field.len > 0 ? CRDT_COLLECTION_NOW_MS
                                              : site_collection_now_ms(s);
    struct site_context named;

    site_stamp_entry(s);
    site->n_changes++;
    if (e->kind == EFFECT_ADD && site->conflict_policy != CONFLICT_CRDT) e->kind = EFFECT_PUT;
    struct cell_write w = site_effect_to_write(e, &site->stamp);
    w.only_expiring_at_ms = only_ms;
    if (site->intent.keeps_ttl || e->expires_at_ms != 0 || e->kind == EFFECT_EXPIRY ||
        c->lifetime_expiries.n > 0)
        site_set_write_ttl(s, c, e, &w);
    site_set_write_options(s, c, e->type, &w);
    const struct amount increment = {e->delta, e->float_delta};
    const bool by_context = site_context_parse(s, e->key, e->context, &named);
    /* check_versioned_write() in site_versions.c has validated the context of a VSET or VDEL. */
    check(by_context);
    if (UNLIKELY(named.n > 0)) site_context_resolve(&named, &c->reg);
    const struct version_context context = {named.dots, named.n};
    const size_t from = site->seen.len;
    cell_prepare_write(&site->seen, c, &w, increment,
                       e->has_context ? &context : site->intent.replaced, now_ms);
    if (IS_MUTANT(s->config.mutant, site_unnamed) && !site_is_collection_effect(e) &&
        (e->kind == EFFECT_PUT || e->kind == EFFECT_DELETE))
        site->seen.len = 0;
    /* Replicate the increment, not the total, because each replica computes its own
     * sum. */
    if (e->kind == EFFECT_ADD) {
        w.seen = (struct bytes){site->seen.at + from, site->seen.len - from};
        w.value.len = 0;
        w.value = e->value = site_exact_increment_result(s, c, &w, e, now_ms);
    }
    w.seen = e->meta = buf_bytes(&site->seen);
    e->expires_at_ms = w.expires_at_ms;
    return w;
}

static void set_key_delta_flags(uint8_t *flags, enum effect_kind kind, int8_t key_delta)
{
    if (kind == EFFECT_DELETE)
        *flags = (uint8_t)((*flags & (EFFECT_META | EFFECT_EVICTED)) |
                           (key_delta == 0 ? EFFECT_WAS_TOMBSTONE : 0));
    else
        *flags = (uint8_t)((*flags & EFFECT_META) | (key_delta > 0 ? EFFECT_CREATED : 0));
}

/* Logs a command's effect together with the versions that it supersedes. Then merges the
 * effect into the key's CRDT state and stages the result. */
static void emit_local_write(struct shard *s, struct effect *e)
{
    struct site *site = s->site;
    struct item item;

    if (UNLIKELY(e->type == ITEM_CHUNKED_STRING)) {
        site_write_patches(s, e);
        return;
    }
    bool was_key = site_load_stored_cell(s, e->key, &item);
    if (UNLIKELY(e->field.len > 0 || meta_is_crdt_collection(item.meta))) {
        site_report_collection_change(s, e);
        if (site_collection_emit(s, e, &item)) return;
        was_key = site_load_stored_cell(s, e->key, &item);
    }
    site->seen.len = 0;
    const struct site_string_write w = {
        .write = site_prepare_local_write(s, &site->cell, e, 0), .key = e->key, .block = e->block};
    struct effect staged;
    int8_t key_delta;
    const bool ok = site_merge_string_write(s, &w, was_key, &staged, &key_delta);
    check(ok);
    set_key_delta_flags(&e->flags, e->kind, key_delta);
    if (staged.kind != 0) shard_append_and_stage(s, e, &staged);
}

void site_emit_effect(struct shard *s, const struct effect *e)
{
    struct effect own = *e;

    if (UNLIKELY(s->site->appends.is_open) && site_defer_append(s, e)) return;
    if (s->site->is_local_entry) {
        shard_append_and_stage(s, e, e);
    } else if (UNLIKELY(e->kind == EFFECT_FLUSH)) {
        /* The flush has already deleted its keys one by one. */
        if (notifications_is_tracking(s)) notifications_record_change(s, e);
    } else if ((e->flags & EFFECT_SYSTEM) != 0) {
        site_stamp_entry(s);
        shard_append_and_stage(s, e, e);
        /* The removal of an expired key or hash field is not logged or replicated here, because
         * each replica treats it as absent once its expiry time has passed. */
    } else if ((e->flags & EFFECT_EXPIRED) == 0 && !e->is_field_expiry) {
        emit_local_write(s, &own);
    }
    /* The charge comes last, because the effect may point to data that other reads overwrite. */
    if (!s->next_entry.is_shared) {
        const uint64_t units = (e->field.len + e->value.len) / BUDGET_UNIT_BYTES;
        coroutine_charge(s->config.mem, WORK_ELEMENT + units * WORK_PER_UNIT);
    }
}

/* ---- merging replicated entries ---- */

/* Context for merging one replicated log entry. When the entry first arrives, the flags
 * of each effect are updated in this replica's copy to record how the key count changed
 * (W1 in site.h). */
struct merge_context {
    struct shard *s;
    const struct stamp *stamp;
    struct block *block;
    bool is_replay; /* The entry is already in the log and is being replayed. */
    /* The flags in the entry's effects already say how each effect changes this store's
     * number of keys, so that is not recomputed. */
    bool has_key_deltas;
    /* Apply the entry's changes directly to the memtable, not to the store's overlay of
     * uncommitted changes. This is allowed if the overlay is empty and no checkpoint is
     * waiting. */
    bool writes_to_memtable;
    /* The store is the new one of a state transfer, where a bulk write may need steps. */
    bool is_for_transfer;
};

/* The effects of an entry that are not merged yet, and the work that a step may do. Effects are
 * decoded in batches, so that the cache misses for their collections overlap. */
struct effect_reader {
    struct cursor *in;
    const uint8_t *start;
    uint64_t effect_units, units_max;
    uint32_t next, n_decoded; /* decoded[next] is the effect at `in`. */
    struct decoded_effect {
        struct effect effect;
        const uint8_t *end;
    } decoded[STORE_PREFETCH_BATCH];
};

enum { ELEMENT_UNITS = 4 }; /* An element is stored in two B+trees. */

static uint64_t units_spent(const struct effect_reader *r)
{
    return r->effect_units + (uint64_t)(r->in->at - r->start) / BUDGET_UNIT_BYTES;
}

static bool has_next_effect(const struct effect_reader *r)
{
    return cursor_remaining(r->in) > 0 && (r->effect_units == 0 || units_spent(r) < r->units_max);
}

static void decode_batch(struct store *store, struct effect_reader *r)
{
    struct cursor ahead = *r->in;
    bool has_elements = false;

    r->next = r->n_decoded = 0;
    while (r->n_decoded < STORE_PREFETCH_BATCH && cursor_remaining(&ahead) > 0) {
        struct decoded_effect *d = &r->decoded[r->n_decoded++];

        check(effect_decode(&ahead, &d->effect) == EFFECT_OK);
        d->end = ahead.at;
        /* The validation of the entry has prefetched the other keys (site_remote.c). */
        if (d->effect.field.len == 0) continue;
        store_prefetch_effect(store, &d->effect);
        has_elements = true;
    }
    if (has_elements) store_finish_prefetch(store);
}

/* Returns the next effect, which must exist. The result is valid until the next batch is decoded. */
static inline struct effect *peek_effect(struct store *store, struct effect_reader *r)
{
    if (r->next == r->n_decoded) decode_batch(store, r);
    return &r->decoded[r->next].effect;
}

static inline void consume_effect(struct effect_reader *r)
{
    const struct decoded_effect *d = &r->decoded[r->next++];

    r->in->at = d->end;
    r->effect_units += d->effect.field.len > 0 ? ELEMENT_UNITS : 1;
}

static int8_t logged_key_delta(const struct effect *e)
{
    if (e->kind == EFFECT_DELETE) return (e->flags & EFFECT_WAS_TOMBSTONE) != 0 ? 0 : -1;
    return (e->flags & EFFECT_CREATED) != 0;
}

/* Commits the staged changes of collections, as apply_to_store() requires. A commit moves values in
 * memory, so it must come before the reads from which an effect is built. */
static void commit_staged(const struct merge_context *j, struct log_index index)
{
    if (j->writes_to_memtable && store_has_staged(j->s->store)) store_commit(j->s->store, index);
}

static void apply_to_store(const struct merge_context *j, struct log_index index,
                           const struct effect *e)
{
    if (j->writes_to_memtable)
        store_apply(j->s->store, index, e);
    else
        store_stage(j->s->store, index, e);
    closed_prefix_on_effect(j->s, e);
    if (UNLIKELY((e->flags & EFFECT_SYSTEM) != 0)) seal_on_effect(j->s, e);
    if (notifications_is_tracking(j->s)) notifications_record_change(j->s, e);
}

/* Applies a change to an internal record (system item), such as a request id. The last
 * write to arrive wins. The effect's flags are recomputed, because the record may exist
 * at the writing replica and not here, or vice versa. */
static void merge_system_effect(const struct merge_context *j, struct log_index index,
                                struct effect *e, uint8_t *flags)
{
    struct item item;

    commit_staged(j, index);
    if (!j->has_key_deltas) {
        const bool exists = store_find_system_item(j->s->store, e->key, &item);
        if (e->kind == EFFECT_DELETE && !exists) return;
        e->flags = EFFECT_SYSTEM | (e->kind == EFFECT_PUT && !exists ? EFFECT_CREATED : 0);
        if (!j->is_replay) *flags = e->flags;
    }
    if (e->key.at[0] == SYSTEM_MIRROR) j->s->untracked_term.v = 0;
    apply_to_store(j, index, e);
}

/* For a simulator bug: removes the merge rule from a write and keeps its list of seen
 * versions. */
static void drop_merge_rule(struct cell_write *w)
{
    const struct bytes rule = write_merge_rule(w);

    if (rule.len == 0) return;
    w->seen.len -= (size_t)(rule.at + rule.len - w->seen.at);
    w->seen.at = rule.at + rule.len;
}

/* Returns whether the key that site_find_key() has just found as expired is a hash that has no
 * expired TTL of its own. The removal of such a hash causes other events than `expired`. */
static bool has_only_expired_fields(const struct shard *s)
{
    struct item item = s->site->found;

    return meta_is_crdt_collection(item.meta) && crdt_collection_to_visible_item(&item, 0) &&
           (item.expires_at_ms == 0 || item.expires_at_ms >= s->wall.ms);
}

static void report_to_evictor(const struct merge_context *j, const struct effect *e)
{
    if (UNLIKELY(j->s->evict.state != NULL) && !j->is_replay)
        evictor_on_remote_effect(j->s, (struct server_id){(uint32_t)(j->stamp->dot.writer >> 32)},
                                 e);
}

static struct cell_write received_write(const struct merge_context *j, const struct effect *e)
{
    struct cell_write w = site_effect_to_write(e, j->stamp);

    if (IS_MUTANT(j->s->config.mutant, site_last_wins)) w.time = INT64_MAX;
    return w;
}

static bool puts_element(const struct effect *e)
{
    return e->kind == EFFECT_PUT && e->field.len > 0 && (e->flags & EFFECT_SYSTEM) == 0;
}

/* Takes the next effect from the reader if that effect writes an element of the key. Otherwise
 * returns NULL. */
static const struct effect *take_next_element(struct store *store, struct effect_reader *r,
                                              struct bytes key)
{
    if (!has_next_effect(r)) return NULL;
    const struct effect *e = peek_effect(store, r);

    if (!puts_element(e) || !bytes_equal(e->key, key)) return NULL;
    consume_effect(r);
    return e;
}

/* Adds `e` to the batch, and returns true, if `e` is a stream entry that replaces no version. */
static bool add_to_batch(struct stream_batch *batch, const struct crdt_collection *b,
                         const struct effect *e)
{
    return e->meta.len == 1 && e->meta.at[0] == ITEM_STREAM &&
           (batch->entries.len > 0 || stream_batch_begin(batch, b)) && stream_batch_add(batch, e);
}

/* Merges an effect into its collection. If the effect writes an element, also merges the elements
 * of that key which follow, so that the collection is opened and encoded only once. Those
 * effects may overwrite `e`. Returns false if the key is corrupt.
 *
 * Opening a collection again resets its empty trees. The replica that made the writes does that
 * after each effect, and a replay must give the same tree ids. A run therefore has no removals, and
 * does not include a scan for survivors, whose tree any write can empty. */
static bool merge_collection_effects(const struct merge_context *j, struct log_index index,
                                     const struct effect *e, struct effect_reader *rest)
{
    struct writer_table *writers = causal_writers(j->s->site->causal);
    struct stream_batch batch = {.entries = buf_new(mem_temporary(j->s->config.mem))};
    const struct cell_write first = received_write(j, e);
    const struct value_version version = {.dot = first.dot, .time = first.time};
    const bool begins_run = puts_element(e);
    const uint64_t failures = store_read_failure_count(j->s->store);
    struct store_crdt_collection sb;
    const struct effect *next;

    if (!site_is_chunk_effect(e)) site_report_collection_change(j->s, e);
    site_collection_open(j->s, &sb, e->key, index);
    /* The key stays corrupt, because a merge with empty state would lose versions. */
    if (UNLIKELY(store_read_failure_count(j->s->store) != failures)) {
        crdt_collection_close(&sb.crdt);
        return false;
    }
    sb.may_change_memtable = j->writes_to_memtable;
    site_collection_merge_effect(j->s, &sb, e, first, !j->has_key_deltas);
    while (begins_run && sb.crdt.bulk.scan == NULL &&
           (next = take_next_element(j->s->store, rest, sb.key)) != NULL) {
        report_to_evictor(j, next);
        if (add_to_batch(&batch, &sb.crdt, next)) continue;
        stream_batch_apply(&batch, &sb.crdt, version, writers);
        site_collection_merge_effect(j->s, &sb, next, received_write(j, next), !j->has_key_deltas);
    }
    stream_batch_apply(&batch, &sb.crdt, version, writers);
    buf_free(&batch.entries);
    store_crdt_collection_stage(&sb);
    return true;
}

/* Merges an effect into a key that is, or becomes, a CRDT collection. The effect may finish removing
 * an expired collection before this replica's own cleanup does. This function must then create the
 * `expired` keyspace event. */
static void merge_into_collection(const struct merge_context *j, struct log_index index,
                                  const struct effect *e, struct effect_reader *rest)
{
    struct shard *s = j->s;
    const struct bytes key = e->key;
    struct item item;
    const bool was_expired = UNLIKELY(s->notify.events != NULL) && !j->is_replay &&
                             site_find_key_lazily(s, key, &item) && item.expires_at_ms != 0 &&
                             item.expires_at_ms < s->wall.ms && !has_only_expired_fields(s);

    if (merge_collection_effects(j, index, e, rest) && was_expired &&
        !site_find_key_lazily(s, key, &item))
        site_record_expired_event(s, key);
}

/* Merges a write of a string value. The parameters are those of merge_effect(). */
static void merge_string_effect(const struct merge_context *j, struct log_index index,
                                const struct effect *e, uint8_t *flags, struct effect_reader *rest)
{
    struct shard *s = j->s;
    const int8_t logged_delta = logged_key_delta(e);
    const uint64_t failures = store_read_failure_count(s->store);
    struct site_string_write w = {
        .write = received_write(j, e),
        .key = e->key,
        .block = e->block,
        .logged_key_delta = j->has_key_deltas && !IS_MUTANT(s->config.mutant, site_recounts)
                                ? &logged_delta
                                : NULL,
    };
    struct effect out;
    struct item item;
    int8_t key_delta;

    if (IS_MUTANT(s->config.mutant, site_ignores_rules)) drop_merge_rule(&w.write);
    commit_staged(j, index);
    const bool was_key = site_load_stored_cell(s, e->key, &item);
    /* The key stays corrupt, because a merge with empty state would lose versions. */
    if (UNLIKELY(store_read_failure_count(s->store) != failures)) {
        /* Count the skipped effect anyway. The replay may later replace the corrupt key, and the
         * key count must then be exact. */
        if (j->has_key_deltas) store_count_skipped_effect(s->store, logged_delta);
        if (!j->is_replay) set_key_delta_flags(flags, e->kind, 0);
        return;
    }
    if (UNLIKELY(meta_is_crdt_collection(item.meta))) {
        merge_into_collection(j, index, e, rest);
        return;
    }
    const bool ok = site_merge_string_write(s, &w, was_key, &out, &key_delta);
    check(ok); /* The merge cannot fail, because site_accept_remote_entry() has validated it. */
    if (!j->is_replay) set_key_delta_flags(flags, e->kind, key_delta);
    if (out.kind != 0) apply_to_store(j, index, &out);
}

/* Merges one effect of a replicated log entry into the key's CRDT state. `flags` points
 * to the effect's flags byte inside the entry, where this function records how a newly
 * arrived effect changed the number of keys. May also merge further effects from `rest`. */
static void merge_effect(const struct merge_context *j, struct log_index index, struct effect *e,
                         uint8_t *flags, struct effect_reader *rest)
{
    e->block = j->block;
    if ((e->flags & EFFECT_SYSTEM) != 0) {
        merge_system_effect(j, index, e, flags);
        return;
    }
    report_to_evictor(j, e);
    if (site_is_collection_effect(e))
        merge_into_collection(j, index, e, rest);
    else
        merge_string_effect(j, index, e, flags, rest);
}

/* The arguments of merge_effect() or replay_local_effect(), for store_try_read(). */
struct effect_args {
    const struct merge_context *j;
    struct log_index index;
    struct effect *e;
    uint8_t *flags;
    struct effect_reader *rest;
};

static void run_merge_effect(const void *arg)
{
    const struct effect_args *c = arg;

    merge_effect(c->j, c->index, c->e, c->flags, c->rest);
}

/* Replays one effect of an entry that is local to this replica. */
static void replay_local_effect(const void *arg)
{
    const struct effect_args *c = arg;
    struct shard *s = c->j->s;

    if (!site_is_bulk_effect(c->e) && c->e->kind != EFFECT_REMOVE) {
        commit_staged(c->j, c->index);
        apply_to_store(c->j, c->index, c->e);
        return;
    }
    if (!store_is_key_readable(s->store, c->e->key)) return;
    if (site_is_bulk_effect(c->e))
        site_bulk_replay_step(s, c->index, c->e);
    else
        site_collection_replay_cleanup(s, c->index, c->e);
}

/* Merges effects from `in` until about `units` of work are done, and returns the units
 * spent. Changes of collections are committed together, so that a page which several
 * effects change is copied to the memtable only once. */
static uint64_t merge_effects_within_budget(const struct merge_context *j, struct log_index index,
                                            struct cursor *in, uint64_t units)
{
    struct effect_reader reader;
    uint64_t spent = 0;

    /* The fields are set one by one, so that the batch is not cleared. */
    reader.in = in;
    reader.start = in->at;
    reader.units_max = units;
    reader.effect_units = reader.next = reader.n_decoded = 0;
    while (has_next_effect(&reader)) {
        uint8_t *flags = (uint8_t *)(uintptr_t)in->at + 1;
        struct effect *e = peek_effect(j->s->store, &reader);

        if (UNLIKELY(j->is_for_transfer) && site_is_bulk_effect(e)) {
            const uint64_t step = site_bulk_prepare_for_transfer(j->s, index, e);

            if (step > 0) return spent + step;
        }
        consume_effect(&reader);
        (void)store_try_read(j->s->store, run_merge_effect,
                             &(struct effect_args){j, index, e, flags, &reader});
        spent = units_spent(&reader);
        if (IS_MUTANT(j->s->config.mutant, site_halves) && !j->is_replay) in->at = in->end;
    }
    commit_staged(j, index);
    return spent;
}

bool site_can_append(const struct shard *s)
{
    return s->is_ready && !s->site->is_switching_store && !site_has_partial_entry(s) &&
           raft_may_propose(s->raft) == RAFT_PROPOSED;
}

uint64_t site_merge_remote_effects(struct shard *s, const struct stamp *stamp, struct cursor *rest,
                                   bool direct, uint64_t units)
{
    const struct merge_context j = {
        .s = s, .stamp = stamp, .block = s->next_entry.block, .writes_to_memtable = direct};

    return merge_effects_within_budget(&j, s->next_entry.index, rest, units);
}

void site_replay_entry(struct shard *s, const struct raft_entry *entry)
{
    struct site *site = s->site;
    struct stamp stamp;
    struct bytes meta;
    struct effect e;
    struct cursor in = entry_effects_cursor(entry->payload, &meta);

    if (meta.len == 0) {
        const struct merge_context local = {.s = s, .writes_to_memtable = true};
        while (effect_decode(&in, &e) == EFFECT_OK)
            (void)store_try_read(s->store, replay_local_effect,
                                 &(struct effect_args){&local, entry->index, &e, NULL, NULL});
        /* If a corrupt page interrupted an effect, its changes are still uncommitted. Commit
         * them. */
        if (shard_is_corrupt(s)) store_commit(s->store, entry->index);
        return;
    }
    const bool ok = stamp_decode(meta, &site->stamp_deltas, &stamp);
    check(ok);
    causal_on_logged(site->causal, entry->index, &stamp);
    /* Use the entry's own timestamp, because the wall-clock time is not yet known during
     * startup. */
    site->now.ms = stamp.time / 1000;
    const struct merge_context j = {.s = s,
                                    .stamp = &stamp,
                                    .block = entry->block,
                                    .is_replay = true,
                                    .has_key_deltas = true,
                                    .writes_to_memtable = true};
    (void)merge_effects_within_budget(&j, entry->index, &in, UINT64_MAX);
}

uint64_t site_replay_for_transfer(struct shard *s, const struct raft_entry *entry, size_t *done,
                                  uint64_t units)
{
    struct site *site = s->site;
    struct stamp stamp;
    struct bytes meta;
    struct effect e;
    struct cursor in = entry_effects_cursor(entry->payload, &meta);

    /* An entry without a replication header concerns only this replica. Apply only its
     * changes to internal records, such as request ids. Skip its tombstone removals,
     * because the data merged from the other replica may contain the deleted versions
     * again. */
    if (meta.len == 0) {
        const struct merge_context j = {.s = s, .is_replay = true, .writes_to_memtable = true};
        while (effect_decode(&in, &e) == EFFECT_OK)
            if ((e.flags & EFFECT_SYSTEM) != 0) merge_system_effect(&j, entry->index, &e, NULL);
        return entry->payload.len / BUDGET_UNIT_BYTES;
    }
    const bool ok = stamp_decode(meta, &site->stamp_deltas, &stamp);
    check(ok);
    if (*done > 0)
        in.at = entry->payload.at + *done;
    else if (version_vector_includes(causal_logged_vector(site->causal), stamp.dot))
        return 0;
    else
        causal_on_logged(site->causal, entry->index, &stamp);
    const struct merge_context j = {.s = s,
                                    .stamp = &stamp,
                                    .block = entry->block,
                                    .is_replay = true,
                                    .writes_to_memtable = true,
                                    .is_for_transfer = true};
    const uint64_t spent = merge_effects_within_budget(&j, entry->index, &in, units);
    *done = cursor_remaining(&in) > 0 ? (size_t)(in.at - entry->payload.at) : 0;
    return spent;
}

/* A checkpoint that a crash interrupted may already contain values from writers (replica
 * incarnations) whose log entries have not been replayed yet. Those values can be decoded
 * only if the writer is known. So this runs for each entry before the replay. */
void site_register_writer(struct shard *s, const struct raft_entry *entry)
{
    struct stamp stamp;
    struct bytes meta;

    (void)entry_effects_cursor(entry->payload, &meta);
    if (entry->kind != RAFT_COMMAND || meta.len == 0) return;
    const bool ok = stamp_decode(meta, &s->site->stamp_deltas, &stamp);
    check(ok);
    (void)writer_table_intern(causal_writers(s->site->causal), stamp.dot.writer);
}
