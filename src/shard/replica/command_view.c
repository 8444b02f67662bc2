/* SPDX-License-Identifier: Apache-2.0 */
/* Implements struct view, the interface through which commands read and write a shard.
 * Reads record which log entries the reply depends on. Writes append effects to the
 * current log entry and stage them in the store's overlay. */
#include "base/in_steps.h"
#include "base/minmax.h"
#include "base/mutation.h"
#include "data/collection/field_ttl.h"
#include "data/multi/crdt_collection.h"
#include "meta/feed/feed_name.h"
#include "meta/meta.h"
#include "shard/evict/admit.h"
#include "shard/keyspace_error.h"
#include "shard/mirror/mirror.h"
#include "shard/replica/absent_keys.h"
#include "shard/replica/fetch.h"
#include "shard/replica/replica_budget.h"
#include "shard/replica/shard_internal.h"
#include "shard/reshard/hooks.h"
#include "shard/txn/attachment.h"
#include "shard/txn/entry_time.h"
#include "store/readers/verification.h"

static bool shows_uncommitted(const struct shard *s)
{
    return store_has_staged(s->store) ||
           (mode_merges_writes(s) && s->mode->merge->is_memtable_ahead_of_wal(s));
}

void evaluation_record_read(struct shard *s, bool found, const struct item *item)
{
    if (found && item->changed_at_index.v > s->acked.v &&
        txn_is_commit_entry(s, item->changed_at_index)) {
        /* A cross-shard transaction that is already committed wrote this item. If the log
         * entry with the write is lost, the next leader applies the write again from the
         * transaction's PREPARED record. So the reply need not wait for that entry. */
        s->eval.reply_index = s->applied;
        return;
    }
    /* A key may be absent because of an uncommitted delete, so the reply waits for all
     * uncommitted entries. This can be longer than necessary but is never too short. */
    const uint64_t dependency = found ? item->changed_at_index.v
                                : shows_uncommitted(s)
                                    ? s->next_entry.index.v - !s->next_entry.is_open
                                    : 0;
    if (dependency > s->eval.read_dependency.v) s->eval.read_dependency.v = dependency;
    if (!found) s->eval.reply_index = s->applied;
}

static void count_hit_or_miss(struct shard *s, bool found, const struct item *item)
{
    struct shard_counts *counts = s->config.counts;
    if (s->eval.read_time.ms == 0 || counts == NULL) return;
    if (found && (item->expires_at_ms == 0 || item->expires_at_ms >= s->eval.read_time.ms)) {
        counts->hits++;
        s->eval.n_hits++;
    } else {
        counts->misses++;
        s->eval.n_misses++;
    }
}

/* The arguments and results of a read that can be repeated. Each kind of read uses a few fields. */
struct repeatable_read {
    struct shard *s;
    struct bytes key;
    struct item *item;
    bool *found;
    const struct key_walk *from;
    struct key_walk *walk;
    struct tree_id id;
    uint64_t at, len;
    struct bytes *bytes;
    struct buf *out;
};

/* Performs a read of a request that runs in a coroutine. If the read is deferred, waits for the
 * fetch and repeats the read. */
static NOT_INLINED void read_and_await(void (*run)(const void *arg),
                                       const struct repeatable_read *r)
{
    struct store *store = r->s->store;
    const size_t len = r->out != NULL ? r->out->len : 0;

    for (;;) {
        const uint64_t failures = store_read_failure_count(store);
        const struct kv_deferral outer = store_begin_deferral(store, true);
        const bool has_returned = store_try_read(store, run, r);

        if (!store_end_deferral(store, outer)) {
            if (!has_returned && r->s->eval.request != NULL) store_unwind(store);
            return;
        }
        (void)store_clear_failures_since(store, failures);
        if (r->out != NULL) r->out->len = len;
        steps_await_fetch(r->s, store_awaited_fetch(store));
    }
}

static void run_find(const void *arg)
{
    const struct repeatable_read *r = arg;

    *r->found = mode_merges_writes(r->s) ? r->s->mode->merge->find_key(r->s, r->key, r->item)
                                         : store_find(r->s->store, r->key, r->item);
}

static void run_site_show(const void *arg)
{
    const struct repeatable_read *r = arg;

    r->s->mode->merge->resolve_value(r->s, r->key, r->item);
}

static void run_walk(const void *arg)
{
    const struct repeatable_read *r = arg;

    *r->walk = *r->from;
    *r->found = store_walk(r->s->store, r->walk, r->bytes, r->item);
}

static void run_get_page(const void *arg)
{
    const struct repeatable_read *r = arg;

    *r->bytes = store_get_page(r->s->store, r->id, r->at);
}

static void run_read_page(const void *arg)
{
    const struct repeatable_read *r = arg;

    store_read_page(r->s->store, r->id, r->at, r->out);
}

static void run_read_value(const void *arg)
{
    const struct repeatable_read *r = arg;

    store_read_value(r->s->store, r->key, r->at, r->len, r->out);
}

/* A lookup in MODE multi may read pages, and so needs a guard even outside a command. */
static NOT_INLINED bool find_guarded(struct shard *s, struct bytes key, struct item *out)
{
    bool found = false;
    const struct repeatable_read r = {s, key, out, .found = &found};

    if (s->view.is_in_steps)
        read_and_await(run_find, &r);
    else
        (void)store_try_read(s->store, run_find, &r);
    return found;
}

static bool find_key(struct shard *s, struct bytes key, struct item *out)
{
    coroutine_charge(s->config.mem, WORK_KEY);
    if (UNLIKELY(s->view.is_in_steps)) return find_guarded(s, key, out);
    if (!mode_merges_writes(s)) return store_find(s->store, key, out);
    return s->eval.request != NULL ? s->mode->merge->find_key(s, key, out)
                                   : find_guarded(s, key, out);
}

/* Leaves a command whose read was deferred, because the request will be undone. */
static void stop_if_deferred(struct shard *s)
{
    if (UNLIKELY(store_has_deferred_read(s->store)) && s->eval.request != NULL)
        store_unwind(s->store);
}

/* Aborts the running command if it has read a corrupt record and shares its log entry with other
 * requests. Effects in a shared entry may be impossible to undo, so the command must not emit
 * more. */
static void stop_if_corrupt(struct shard *s)
{
    if (corruption_was_encountered(s) && s->next_entry.is_shared) store_unwind(s->store);
}

static bool view_guard(void *ctx, void (*run)(const void *arg), const void *arg)
{
    return store_try_read(((struct shard *)ctx)->store, run, arg);
}

/* Arranges to invalidate cached copies of the key when it, or one of its hash fields, expires. The
 * hash's record has only the earliest time. While that time has passed and the field is still
 * stored, the copies are invalidated after a short time. */
static void track_expiry(struct shard *s, struct bytes key, const struct item *item)
{
    enum { RECHECK_MS = 100 };
    int64_t expiry_ms = item->expires_at_ms;

    if (item->type == ITEM_HASH && s->eval.request != NULL) {
        const struct wall_time now = s->eval.request->now;

        expiry_ms = hash_first_expiry_ms(item->value, expiry_ms);
        if (item_has_expired_data(item, now) && !item_is_fully_expired(item, now))
            expiry_ms = now.ms + RECHECK_MS;
    }
    if (expiry_ms != 0) notifications_track_expiry(s, key, expiry_ms);
}

static bool view_find(void *ctx, struct bytes key, struct item *out)
{
    struct shard *s = ctx;
    const bool found = find_key(s, key, out);
    if (!found) stop_if_deferred(s);
    evaluation_record_read(s, found, out);
    count_hit_or_miss(s, found, out);
    if (found && notifications_is_tracking(s)) track_expiry(s, key, out);
    if (HAS_HOOK(s, record_lookup)) s->mode->hooks.record_lookup(s, key, found, out);
    return found;
}

/* Builds the log entry inside the buffer in which the request arrived, so that a large
 * value is not copied. The header of the effect `e` overwrites the request bytes before
 * the value, which are no longer needed and are normally longer than that header. Then
 * applies `staged`, the stored form of `e`, to the uncommitted state. Returns false, with
 * nothing changed, if the entry cannot be built in that buffer. */
static bool emit_in_place(struct shard *s, const struct effect *e, const struct effect *staged)
{
    struct block *block = e->block != NULL ? e->block : s->eval.borrowed_block;
    const size_t writable_from = e->block != NULL ? 0 : s->eval.borrowed_offset;
    if (block == NULL || s->next_entry.block != NULL || e->kind != EFFECT_PUT) return false;
    /* A command that writes an element of a collection may continue after this effect.
     * The command then still needs the key's bytes in the receive buffer, which building
     * the log entry there would overwrite. */
    if (e->field.len > 0) return false;
    const struct bytes buffer = buf_bytes(&block->bytes);
    const uintptr_t at = (uintptr_t)e->value.at - (uintptr_t)buffer.at;
    if (at >= buffer.len || e->value.len > buffer.len - at) return false;
    /* The value must fill at least half of the buffer, because the log entry keeps the
     * whole buffer allocated. */
    if (at < writable_from || e->value.len < buffer.len / 2) return false;

    const size_t before = s->next_entry.buf.len;
    effect_encode_header(&s->next_entry.buf, e);
    if (s->next_entry.buf.len > at - writable_from) {
        s->next_entry.buf.len = before;
        return false;
    }
    struct effect copy = *staged;
    struct cursor key = {s->next_entry.buf.at + before + 2,
                         s->next_entry.buf.at + s->next_entry.buf.len};
    /* The key and meta bytes in the receive buffer are about to be overwritten, so point
     * to their copies in the encoded effect. */
    const bool found = get_blob(&key, &copy.key) &&
                       (e != staged || e->meta.len == 0 || get_blob(&key, &copy.meta));
    check(found);
    uint8_t *start = block->bytes.at + at - s->next_entry.buf.len;
    memcpy(start, s->next_entry.buf.at, s->next_entry.buf.len);
    s->next_entry.block = block_ref(block);
    s->next_entry.in_place = (struct bytes){start, s->next_entry.buf.len + e->value.len};
    copy.block = copy.value.at == e->value.at ? s->next_entry.block : NULL;
    store_stage(s->store, s->next_entry.index, &copy);
    return true;
}

/* Moves the log entry that is being built into a reference-counted block of its own, so
 * that more effects can be appended. An entry inside a request's receive buffer is copied
 * out of that buffer. */
static void move_entry_to_own_block(struct shard *s)
{
    if (s->next_entry.block == NULL) {
        s->next_entry.block = block_from_buf(&s->next_entry.buf);
    } else if (s->next_entry.in_place.len > 0) {
        struct buf copy = buf_new(s->config.mem);
        buf_put(&copy, s->next_entry.in_place.at, s->next_entry.in_place.len);
        block_unref(s->next_entry.block);
        s->next_entry.block = block_from_buf(&copy);
        s->next_entry.in_place.len = 0;
    }
}

/* Adds an effect with a large value to the current log entry. The value is copied at most
 * once, into the block that holds the entry. The store's uncommitted state and the Raft
 * log both refer to that block. */
static void emit_large_effect(struct shard *s, const struct effect *e, const struct effect *staged)
{
    const bool same_value = staged->value.at == e->value.at;
    struct effect logged = *e, stored = *staged;

    if (emit_in_place(s, e, staged)) return;
    move_entry_to_own_block(s);
    struct buf *entry = &s->next_entry.block->bytes;
    const uintptr_t at = (uintptr_t)e->value.at - (uintptr_t)entry->at;
    /* The value points into the log entry itself, where an earlier command of this EXEC
     * put it. Growing the entry may move the value, so grow the entry first and then
     * recompute the pointer. */
    if (at < entry->len) {
        buf_reserve(entry, effect_size_max(e));
        logged.value.at = entry->at + at;
    }
    if (logged.kind == EFFECT_PUT) {
        buf_reserve(entry, effect_size_max(e));
        effect_encode_header(entry, &logged);
        buf_put_in_steps(entry, logged.value);
    } else {
        effect_encode(entry, &logged);
    }
    if (same_value) {
        stored.value.at = entry->at + entry->len - logged.value.len;
        stored.block = s->next_entry.block;
    }
    store_stage(s->store, s->next_entry.index, &stored);
}

void shard_append_effect(struct shard *s, const struct effect *e)
{
    if (UNLIKELY(s->next_entry.block != NULL)) move_entry_to_own_block(s);
    effect_encode(s->next_entry.block != NULL ? &s->next_entry.block->bytes : &s->next_entry.buf,
                  e);
}

void shard_append_and_stage(struct shard *s, const struct effect *e, const struct effect *staged)
{
    if (mode_has(s, CAPABILITY_MERGES_WRITES)) stop_if_corrupt(s);
    closed_prefix_on_effect(s, staged);
    if (UNLIKELY(s->absent.keys.count > 0)) {
        absent_keys_on_write(s, staged->key);
        if (staged->kind == EFFECT_RENAME) absent_keys_on_write(s, staged->value);
    }
    if (UNLIKELY((e->flags & EFFECT_SYSTEM) != 0)) {
        raft_expedite_commit(s->raft);
        seal_on_effect(s, e);
        if (e->key.at[0] == SYSTEM_ATTACHMENT) attachments_on_effect(s, e);
    }
    if (UNLIKELY(s->notify.on_staged != NULL) && e->type != ITEM_STRING)
        s->notify.on_staged(s->notify.on_staged_ctx, e);
    if (notifications_is_tracking(s)) notifications_record_change(s, staged);
    if ((e->flags & EFFECT_EXPIRED) != 0 && s->config.counts != NULL) s->config.counts->expired++;
    if (UNLIKELY(e->value.len >= BLOCK_BYTES_MIN)) {
        emit_large_effect(s, e, staged);
        return;
    }
    shard_append_effect(s, e);
    if (!mode_merges_writes(s) || !s->mode->merge->try_apply_to_memtable(s, staged))
        store_stage(s->store, s->next_entry.index, staged);
    if (staged->kind != EFFECT_PUT && (staged->flags & EFFECT_SYSTEM) == 0)
        s->absent.last_delete_index = s->next_entry.index;
    if (UNLIKELY(staged->kind == EFFECT_FLUSH)) source_on_flushall(s);
    txn_on_effect(s, s->next_entry.index, staged, false);
}

void shard_emit_effect(struct shard *s, const struct effect *e)
{
    if (s->config.work != NULL) s->config.work->emitted++;
    if (s->next_entry.buf.len == 0 && s->next_entry.block == NULL)
        entry_time_encode(s, &s->next_entry.buf, NULL);
    if (HAS_HOOK(s, emit_effect))
        s->mode->hooks.emit_effect(s, e);
    else
        shard_append_and_stage(s, e, e);
}

static void view_emit(void *ctx, const struct effect *e)
{
    struct shard *s = ctx;

    stop_if_corrupt(s);
    /* A MODE multi write in a shared entry cannot be undone, so it must not fail from here on. */
    if (mode_has(s, CAPABILITY_MERGES_WRITES) && s->next_entry.is_shared) {
        if (e->field.len > 0) store_read_element_pages(s->store, e);
        (void)store_begin_deferral(s->store, false);
        coroutine_unlimit_caller(s->config.mem);
    }
    /* In MODE multi the `expired` event is sent when the key is removed, not each time
     * that the expired key is read. */
    if (UNLIKELY(s->notify.events != NULL) &&
        (mode_has(s, CAPABILITY_LOGS_EXPIRY) ||
         ((e->flags & EFFECT_EXPIRED) == 0 && !e->is_field_expiry)))
        event_record_effect(s->notify.events, e);
    shard_emit_effect(s, e);
    /* MODE multi charges for each element. */
    if (!mode_has(s, CAPABILITY_MERGES_WRITES)) steps_charge_effect(s, e);
}

/* Keeps a paused walk within the shard's hash slots. A cursor outside them would make the client's
 * scan repeat or skip another shard's keys. */
static void clamp_paused_walk(const struct shard *s, struct key_walk *w)
{
    uint32_t first = 0, last = SLOTS - 1;

    shard_clamp_slots(s, &first, &last);
    if (w->at.v < hash_slot_start(first).v) w->at = hash_slot_start(first);
    w->is_paused = hash_slot_at(w->at) <= last;
}

static bool view_walk(void *ctx, struct key_walk *w, struct bytes *key, struct item *out)
{
    struct shard *s = ctx;
    const struct key_walk from = *w;
    bool found;
    const struct repeatable_read r = {s,         .item = out, .found = &found, .from = &from,
                                      .walk = w, .bytes = key};

    if (s->view.is_in_steps)
        read_and_await(run_walk, &r);
    else
        run_walk(&r);
    stop_if_deferred(s);
    if (w->is_paused) clamp_paused_walk(s, w);
    evaluation_record_read(s, false, NULL);
    if (HAS_HOOK(s, record_scan))
        s->mode->hooks.record_scan(s, from.at, found || w->is_paused ? &w->at : NULL);
    return found && (!mode_merges_writes(s) ||
                     store_try_read(s->store, run_site_show,
                                    &(struct repeatable_read){s, *key, .item = out}));
}

static uint64_t view_count(void *ctx)
{
    struct shard *s = ctx;
    evaluation_record_read(s, false, NULL);
    if (HAS_HOOK(s, record_scan)) s->mode->hooks.record_scan(s, (struct key_position){0}, NULL);
    return store_key_count(s->store);
}

static void view_read(void *ctx, struct bytes key, uint64_t from, uint64_t len, struct buf *out)
{
    struct shard *s = ctx;

    if (mode_merges_writes(s) && s->mode->merge->read_value(s, key, from, len, out)) return;
    buf_reserve(out, len);
    for (struct repeatable_read r = {s, key, .at = from, .out = out}; r.at < from + len;
         r.at += r.len) {
        r.len = min_u64(from + len - r.at, STORE_PIECE_BYTES - r.at % STORE_PIECE_BYTES);
        coroutine_charge(s->config.mem, r.len / BUDGET_UNIT_BYTES * WORK_PER_UNIT);
        if (s->view.is_in_steps)
            read_and_await(run_read_value, &r);
        else
            run_read_value(&r);
    }
}

static NOT_INLINED struct bytes await_page(struct shard *s, struct tree_id id, uint64_t number)
{
    struct bytes page = store_peek_page(s->store, id, number);

    if (page.at == NULL)
        read_and_await(run_get_page,
                       &(struct repeatable_read){s, .id = id, .at = number, .bytes = &page});
    return page;
}

static struct bytes view_page(void *ctx, struct tree_id id, uint64_t number)
{
    struct shard *s = ctx;

    coroutine_charge(s->config.mem,
                     mode_has(s, CAPABILITY_MERGES_WRITES) ? WORK_PAGE : WORK_PLAIN_PAGE);
    return UNLIKELY(s->view.is_in_steps) ? await_page(s, id, number)
                                         : store_get_page(s->store, id, number);
}

static void view_read_page(void *ctx, struct tree_id id, uint64_t number, struct buf *out)
{
    struct shard *s = ctx;
    const size_t before = out->len;

    if (UNLIKELY(s->view.is_in_steps))
        read_and_await(run_read_page,
                       &(struct repeatable_read){s, .id = id, .at = number, .out = out});
    else
        store_read_page(s->store, id, number, out);
    coroutine_charge(s->config.mem, (out->len - before) / BUDGET_UNIT_BYTES * WORK_PER_UNIT);
}

static struct bytes view_peek_page(void *ctx, struct tree_id id, uint64_t number)
{
    const struct shard *s = ctx;
    return store_peek_page(s->store, id, number);
}

static struct tree_search_cache *view_finger(void *ctx)
{
    const struct shard *s = ctx;
    return store_search_cache(s->store);
}

/* Returns whether collections may be used, which requires that all servers support them. */
static bool supports_collections(const struct shard *s)
{
    if (HAS_HOOK(s, supports_collections)) return s->mode->hooks.supports_collections(s);
    return shard_has_feature(s, META_FEATURE_COLLECTIONS);
}

/* Returns whether hashes keep their fields in insertion order. They do not in MODE multi,
 * where concurrent writers have no common order, or while the cluster has older servers,
 * which cannot store the order. */
static bool supports_hash_order(const struct shard *s)
{
    return mode_has(s, CAPABILITY_HASH_ORDER) && shard_has_feature(s, META_FEATURE_HASH_ORDER);
}

/* Returns whether commands may log batch effects. MODE multi and MODE paxos replicate
 * single elements, and older servers cannot apply batch effects. */
static bool supports_batch_effects(const struct shard *s)
{
    return mode_has(s, CAPABILITY_LEADER) && shard_has_feature(s, META_FEATURE_BATCHES);
}

bool evaluation_has_overwritten_request(const struct shard *s)
{
    return s->eval.borrowed_block != NULL && s->next_entry.block != NULL;
}

static struct block *view_share(void *ctx, struct bytes key, const struct item *item, bool *waits)
{
    struct shard *s = ctx;
    const struct shard_request *q = s->eval.request;
    bool needs_verification = false;
    struct item stored;

    /* The caller copies a MODE multi string that is stored in chunks. */
    if (mode_merges_writes(s) && store_find(s->store, key, &stored) &&
        meta_is_crdt_collection(stored.meta))
        return NULL;
    if (q->verification != NULL && value_verification_covers(*q->verification, key, item))
        return store_start_value_load(s->store, key, item, NULL);
    struct block *block = store_start_value_load(s->store, key, item, &needs_verification);
    /* Waiting for the value's verification means undoing the request. Do not wait if that is
     * impossible, as for the earlier commands of a request in a shared log entry. */
    if (!needs_verification || evaluation_has_overwritten_request(s) ||
        (s->next_entry.is_shared && q->n_commands > 1))
        return block;
    if (q->verification != NULL) {
        value_verification_free(s->config.mem, *q->verification);
        *q->verification = value_verification_new(s->config.mem, key, item);
    }
    /* The request will be retried and count this cache hit again, so undo the count. */
    if (s->eval.read_time.ms != 0 && s->config.counts != NULL) s->config.counts->hits--;
    s->eval.refusal = SHARD_BUSY;
    *waits = true;
    return NULL;
}

static bool is_key_in_shard(const struct shard *s, struct bytes key)
{
    const struct meta *m = s->config.meta;

    return m == NULL || meta_group_owns_key(m, s->config.group, key);
}

static uint8_t view_database(void *ctx)
{
    const struct shard *s = ctx;
    const struct meta *m = s->config.meta;

    return m == NULL ? 0 : meta_group_database(m, s->config.group);
}

static struct error_keyspace view_keyspace(void *ctx)
{
    const struct shard *s = ctx;

    return keyspace_error_names(keyspace_of_group(s->config.meta, s->config.group));
}

void shard_reply_error(struct shard *s, struct reply *reply, enum error_code error,
                       const char *command)
{
    char text[ERROR_FORMAT_MAX];

    reply_error(reply, error_format(error, command, view_keyspace(s), text));
}

/* Checks a key that a Lua script accesses, in the same way as declared keys are checked
 * before evaluation. If a transaction has locked the key, the script waits and is
 * retried. If the key's prefix is moving to another keyspace, the script gets an error
 * instead, because waiting would end only with the key in another shard. */
static enum error_code view_check_script_key(void *ctx, struct bytes key, bool writes)
{
    struct shard *s = ctx;
    const struct shard_request *q = s->eval.request;

    if (key.len > KEY_MAX) return ERROR_KEY_LONG;
    if (s->config.meta != NULL && feed_name_is_live(s->config.meta, key))
        return ERROR_FEED_ONLY_READ;
    if (!is_key_in_shard(s, key) ||
        (mode_has(s, CAPABILITY_SLOT_OWNERS) && key_slot(key) != s->mode->slots->request_slot(s)))
        return ERROR_LUA_KEY_APART;
    /* A script in a cross-shard transaction may use only its declared keys, because only
     * those are locked. */
    if (q->is_cross_shard) return ERROR_LUA_KEY_TXN;
    if (closed_prefix_refuses_key(s, key, writes)) return ERROR_CLOSED;
    if (IS_MUTANT(s->config.mutant, script_halves) && s->next_entry.buf.len > 0) {
        s->next_entry.is_open = true;
        evaluation_begin_entry(s, q->now);
    }
    if (UNLIKELY(s->config.hotkeys != NULL))
        hotkeys_add_undeclared_key(s->config.hotkeys, &s->eval.measured, key);
    if (txn_delays_script_key(s, key, writes))
        s->eval.refusal = SHARD_KEYS_LOCKED;
    else if (q->read != READ_ANY && mode_has(s, CAPABILITY_LOGS_EXPIRY) &&
             evaluation_is_key_expired(s, key, q->now))
        /* The key has expired. Its removal must be logged before the script may see it as
         * absent, so the shard must accept writes (see shard_request_has_expired_key()). */
        s->eval.refusal = shard_check_can_write(s, q);
    return s->eval.refusal == SHARD_ACCEPTED ? ERROR_NONE : ERROR_CLAIMED;
}

/* Makes the running request wait for memory that is about to be freed, or for eviction. A request
 * cannot be retried, and so cannot wait, if it may have overwritten its receive buffer or has
 * written to a shared log entry. */
static bool view_await_memory(void *ctx, bool throttled)
{
    struct shard *s = ctx;
    const struct shard_request *q = s->eval.request;

    if (q == NULL || q->is_cross_shard || q->log_full || s->storage.disk_full) return false;
    if (evaluation_has_overwritten_request(s)) return false;
    if (s->next_entry.is_shared &&
        (s->next_entry.buf.len != s->next_entry.request_start || s->next_entry.block != NULL))
        return false;
    if (throttled && admit_check_growth(s) != SHARD_ACCEPTED) {
        if (admit_check_growth(s) == SHARD_OVER_LIMIT) return false;
        s->eval.refusal = SHARD_EVICTING;
        return true;
    }
    if (throttled ? (q->pressure & PRESSURE_FULL) != 0 : !(q->pressure & PRESSURE_DRAINING))
        return false;
    s->eval.refusal = throttled ? SHARD_THROTTLED : SHARD_AWAITS_MEMORY;
    return true;
}

static uint64_t view_entry_bytes(void *ctx)
{
    const struct shard *s = ctx;
    return s->next_entry.block != NULL ? s->next_entry.block->bytes.len : s->next_entry.buf.len;
}

void evaluation_init_view(struct shard *s)
{
    s->view = (struct view){
        .ctx = s,
        .find = view_find,
        .emit = view_emit,
        .next_key = view_walk,
        .count_keys = view_count,
        .read_value = view_read,
        .get_string_page = view_page,
        .read_page = view_read_page,
        .search_cache = view_finger,
        .peek_page = view_peek_page,
        .share_value = view_share,
        .database = view_database,
        .keyspace = view_keyspace,
        .lock = lock_run_command,
        .mirror = mirror_run_command,
        .check_undeclared_key = view_check_script_key,
        .await_memory = view_await_memory,
        .check_key_listing = listing_check_allowed,
        .reshard_separates = source_will_separate_keys,
        .entry_bytes = view_entry_bytes,
        .run_guarded = view_guard,
        .mutant = s->config.mutant,
    };
}

void evaluation_refresh_view(struct shard *s)
{
    s->view.get_page = supports_collections(s) ? view_page : NULL;
    s->view.in_paxos = mode_has(s, CAPABILITY_SLOT_OWNERS);
    s->view.orders_hashes = supports_hash_order(s);
    s->view.allows_batches = supports_batch_effects(s);
    s->view.limits_names = !shard_has_feature(s, META_FEATURE_LONG_NAMES);
    const uint32_t level = s->config.meta != NULL ? s->config.meta->cluster.feature_level : 0;
    s->view.old_feature_level = level < META_FEATURE_LEVEL_MAX ? level : 0;
    s->view.string_bytes_max = s->config.string_bytes_max != NULL ? *s->config.string_bytes_max : 0;
    s->view.scratch = mem_temporary(s->config.mem);
    s->view.is_moved_out = NULL;
    if (UNLIKELY(s->reshard.may_be_sealed)) seal_refresh_view(s);
}

struct log_index evaluation_key_change_index(struct shard *s, struct bytes key,
                                             struct wall_time now)
{
    struct item item;
    const bool found = find_key(s, key, &item);
    evaluation_record_read(s, found, &item);
    const bool exists = found && !item_is_fully_expired(&item, now);
    const struct log_index change = {exists ? item.changed_at_index.v : 0};
    return mode_has(s, CAPABILITY_LEADER) ? change : shard_tag_change_index(s, change);
}
