/* SPDX-License-Identifier: Apache-2.0 */
/* Builds and applies the log entries of a MODE paxos replica: local writes, entries from other
 * servers, and log replay. This file also transfers a whole hash slot to a replica that has missed
 * writes.
 *
 * A corrupt key does not halt the acceptor, because a majority may need the acceptor for other keys
 * and for the membership change that repairs it. The acceptor still logs writes to that key. It
 * confirms no read of the key, and sends no copy of the key's hash slot. It accepts such a copy
 * only if the copy has a value for the key. */
#include "base/hash.h"
#include "base/mutation.h"
#include "crdt/array_insert.h"
#include "data/type.h"
#include "shard/paxos/acceptor.h"
#include "shard/replica/fetch.h"
#include "shard/replica/relog.h"
#include "shard/replica/repair.h"
#include "shard/reshard/batch.h"
#include "shard/reshard/hooks.h"
#include "store/orphan_pages.h"

static_assert(PAXOS_SLOTS == 1 << 14, "there must be one bucket per hash slot");

/* The budget of one event loop iteration for transfers, in the units of acceptor.work,
 * and the work that is counted for visiting a hash slot and for a kilobyte of values. */
enum { WORK_MAX = 2048, SLOT_WORK = 16, BYTES_PER_WORK = 1024 };

/* ---- building an entry ---- */

void acceptor_begin_entry(struct shard *s, struct wall_time now)
{
    (void)now;
    s->acceptor->has_stamp = s->acceptor->has_deletes = s->acceptor->has_effects = false;
    s->acceptor->grown_keys.len = 0;
}

static void set_stamp(struct acceptor *a, const struct paxos_stamp *stamp, bool is_proposer)
{
    a->stamp = *stamp;
    a->has_stamp = true;
    a->is_proposer = is_proposer;
    a->ticket = 0;
    a->encoded_ballot.len = 0;
    ballot_put(&a->encoded_ballot, stamp->ballot);
}

void acceptor_stamp_entry(struct shard *s, const struct paxos_stamp *stamp, bool is_proposer)
{
    struct acceptor *a = s->acceptor;

    set_stamp(a, stamp, is_proposer);
    a->scratch.len = 0;
    paxos_stamp_encode(&a->scratch, stamp);
    entry_encode_meta(&s->next_entry.buf, buf_bytes(&a->scratch));
}

/* Returns whether the effect records the progress of a mirror (mirror_record_progress()) or of a
 * resharding (reshard/batch.h). Such an item has no ballot. A replica that has missed the write
 * keeps a mirror's old item, and receives the others through acceptor_sources.c. */
static bool is_progress_item(const struct effect *e)
{
    return e->kind == EFFECT_PUT && (e->flags & EFFECT_SYSTEM) != 0 && e->type == ITEM_STRING &&
           e->meta.len == 0 && e->key.len > 1 &&
           (e->key.at[0] == SYSTEM_MIRROR || reshard_is_inherited_item(e->key));
}

/* Returns the effect in the form in which it is stored: with the ballot of the current
 * log entry in its `meta` field. */
static struct effect effect_with_ballot(struct shard *s, const struct effect *e)
{
    struct acceptor *a = s->acceptor;
    struct effect stored = *e;

    if (!a->has_stamp || UNLIKELY(is_progress_item(e))) return stored;
    if (e->kind == EFFECT_DELETE && (e->flags & EFFECT_SYSTEM) == 0) a->has_deletes = true;
    if (e->kind == EFFECT_RENAME) a->has_deletes = true;
    if (e->kind != EFFECT_DELETE && e->meta.len == 0) stored.meta = buf_bytes(&a->encoded_ballot);
    if (e->field.len > 0 && IS_MUTANT(s->config.mutant, paxos_element_version))
        stored.meta = BYTES_OF("\1\1");
    return stored;
}

void acceptor_emit_effect(struct shard *s, const struct effect *e)
{
    const struct effect staged = effect_with_ballot(s, e);

    acceptor_track_growth(s->acceptor, e);
    s->acceptor->has_effects = true;
    shard_append_and_stage(s, e, &staged);
}

static struct bytes slot_record_key(uint8_t at[3], uint32_t slot)
{
    at[0] = SYSTEM_ACCEPTOR;
    at[1] = (uint8_t)(slot >> 8);
    at[2] = (uint8_t)slot;
    return (struct bytes){at, 3};
}

/* Reports the logged entry to the Paxos state machine. Sets `record` to the effect that
 * stores the hash slot's new Paxos state. */
static void update_slot_state(struct shard *s, struct log_index at, uint8_t key[3],
                              struct effect *record)
{
    struct acceptor *a = s->acceptor;
    const bool is_new = !paxos_slot_has_state(a->core, a->stamp.slot);

    a->n_slot_records += is_new;
    paxos_on_logged(a->core, at, &a->stamp, a->has_deletes);
    a->scratch.len = 0;
    paxos_save_slot(a->core, a->stamp.slot, &a->scratch);
    *record = (struct effect){.kind = EFFECT_PUT,
                              .type = ITEM_STRING,
                              .flags = EFFECT_SYSTEM | (is_new ? EFFECT_CREATED : 0),
                              .key = slot_record_key(key, a->stamp.slot),
                              .value = buf_bytes(&a->scratch)};
}

void acceptor_on_entry_logged(struct shard *s, struct log_index at, struct bytes payload)
{
    struct acceptor *a = s->acceptor;
    struct effect record;
    uint8_t key[3];

    if (!a->has_stamp) return;
    update_slot_state(s, at, key, &record);
    store_stage(s->store, at, &record);
    if (a->is_proposer)
        a->ticket = paxos_propose_write(a->core, &a->stamp, payload, s->next_entry.block);
    a->has_stamp = false;
}

void acceptor_replay_entry(struct shard *s, const struct raft_entry *entry)
{
    struct acceptor *a = s->acceptor;
    struct bytes meta;
    struct cursor in = entry_effects_cursor(entry->payload, &meta);
    struct paxos_stamp stamp;
    struct effect e;
    uint8_t key[3];

    acceptor_begin_entry(s, s->wall);
    if (meta.len > 0) {
        const bool ok = paxos_stamp_decode(meta, &stamp);
        check(ok);
        set_stamp(a, &stamp, false);
    }
    while (effect_decode(&in, &e) == EFFECT_OK) {
        const uint64_t failures = store_read_failure_count(s->store);
        e.block = entry->block;
        e = effect_with_ballot(s, &e);
        store_stage_committed(s->store, entry->index, &e);
        /* Deleting a corrupt key clears its corruption mark, but may leave its pages behind. Flag
         * them, because nothing else would start a repair. */
        if (e.kind == EFFECT_DELETE && store_read_failure_count(s->store) != failures)
            store_flag_orphan_pages(s->store);
        closed_prefix_on_effect(s, &e);
        if ((e.flags & EFFECT_SYSTEM) != 0) seal_on_effect(s, &e);
    }
    store_commit(s->store, entry->index);
    if (!a->has_stamp) return;
    update_slot_state(s, entry->index, key, &e);
    store_apply(s->store, entry->index, &e);
    a->has_stamp = false;
}

/* ---- entries from other servers ---- */

static bool can_log_remote_entry(const struct shard *s)
{
    return s->is_ready && !s->acceptor->is_refusing && !s->steps.is_suspended &&
           raft_may_propose(s->raft) == RAFT_PROPOSED;
}

static void end_remote_entry(struct shard *s)
{
    struct shard_reply_condition condition;

    evaluation_end_entry(s, READ_ANY, &condition);
}

static enum paxos_log_result log_promise(void *ctx, const struct paxos_stamp *stamp)
{
    struct shard *s = ctx;

    if (!can_log_remote_entry(s)) return PAXOS_LOG_FULL;
    evaluation_begin_entry(s, s->wall);
    acceptor_stamp_entry(s, stamp, false);
    end_remote_entry(s);
    return PAXOS_LOG_OK;
}

/* Returns whether a key belongs to the hash slot. Among internal keys (`system`), only the slot's
 * request ids qualify. */
static bool is_in_slot(struct bytes key, bool system, uint32_t slot)
{
    if (!system) return key.len <= KEY_MAX && key_slot(key) == slot;
    return key.len > 3 && key.len <= SYSTEM_KEY_MAX && key.at[0] == SYSTEM_PAXOS_DEDUP &&
           acceptor_slot_of_system_key(key) == slot;
}

static bool is_collection(enum item_type type)
{
    return item_is_tree_type(type) && data_type_of(type)->leaderless_error == ERROR_NONE;
}

bool acceptor_is_valid_effect(const struct effect *e, uint32_t slot)
{
    if (e->kind == EFFECT_FLUSH || e->meta.len > 0) return false;
    if (e->kind == EFFECT_REMOVE && e->field.len == 0) return false;
    if (e->kind == EFFECT_RENAME && !is_in_slot(e->value, false, slot)) return false;
    if (item_is_tree_type(e->type) && !is_collection(e->type)) return false;
    return is_in_slot(e->key, (e->flags & EFFECT_SYSTEM) != 0, slot);
}

/* Corrects the flags of a progress item, also in the local copy of the entry at `encoded`. */
static void correct_progress_flags(struct shard *s, struct effect *e, const uint8_t *encoded)
{
    struct item item;

    e->flags = EFFECT_SYSTEM |
               (store_find_system_item(s->store, e->key, &item) ? 0 : EFFECT_CREATED);
    ((uint8_t *)(uintptr_t)encoded)[1] = e->flags;
}

/* Returns whether every effect of another server's entry is well formed and belongs to the hash
 * slot. This is checked first, because such an entry must be applied completely or not at all (B2
 * in acceptor.h). */
static bool is_valid_remote_entry(struct bytes payload, uint32_t slot)
{
    struct cursor in = entry_effects_cursor(payload, NULL);
    enum effect_result got;
    struct effect e;

    while ((got = effect_decode(&in, &e)) == EFFECT_OK)
        if (is_progress_item(&e) ? payload.len >= BLOCK_BYTES_MIN
                                 : !acceptor_is_valid_effect(&e, slot))
            return false;
    return got == EFFECT_END;
}

static enum paxos_log_result log_remote_write(void *ctx, const struct paxos_stamp *stamp,
                                              struct bytes payload, struct block *block)
{
    struct shard *s = ctx;
    const uint64_t failures = store_read_failure_count(s->store);
    struct effect e;

    if (!is_valid_remote_entry(payload, stamp->slot)) return PAXOS_LOG_MALFORMED;
    if (!can_log_remote_entry(s)) return PAXOS_LOG_FULL;
    evaluation_begin_entry(s, s->wall);
    set_stamp(s->acceptor, stamp, false);
    if (block == NULL || payload.len < BLOCK_BYTES_MIN) {
        buf_put(&s->next_entry.buf, payload.at, payload.len);
        payload = buf_bytes(&s->next_entry.buf);
        block = NULL;
    } else {
        s->next_entry.block = block_ref(block);
        s->next_entry.in_place = payload;
    }
    struct cursor in = entry_effects_cursor(payload, NULL);
    for (const uint8_t *at = in.at; effect_decode(&in, &e) == EFFECT_OK; at = in.at) {
        if (UNLIKELY(is_progress_item(&e))) correct_progress_flags(s, &e, at);
        e.block = block;
        const struct effect staged = effect_with_ballot(s, &e);
        store_stage(s->store, s->next_entry.index, &staged);
        closed_prefix_on_effect(s, &staged);
        if (notifications_is_tracking(s)) notifications_record_change(s, &staged);
        if (e.type == ITEM_STRING) continue;
        acceptor_invalidate_size(s->acceptor, e.kind == EFFECT_RENAME ? e.value : e.key);
        if (s->notify.on_staged != NULL) s->notify.on_staged(s->notify.on_staged_ctx, &e);
    }
    (void)store_clear_failures_since(s->store, failures);
    end_remote_entry(s);
    return PAXOS_LOG_OK;
}

/* Returns whether the entry's effects are valid on any state of their keys. An edit of a JSON
 * document or of a chunked string is not, and neither is a rename. */
static bool is_self_contained(struct cursor in)
{
    struct effect e;

    while (effect_decode(&in, &e) == EFFECT_OK)
        if (e.kind == EFFECT_RENAME ||
            (e.field.len > 0 && e.field.at[0] > PART_LIST && e.field.at[0] != PART_BATCH))
            return false;
    return true;
}

enum relog_result acceptor_relog(struct shard *s, struct bytes payload)
{
    struct paxos_stamp stamp;
    struct bytes meta;
    const struct cursor effects = entry_effects_cursor(payload, &meta);

    /* An entry without a stamp is cleanup, and no other server has received a promise. */
    if (!paxos_stamp_decode(meta, &stamp) || stamp.kind == PAXOS_PROMISE) return RELOG_DONE;
    const struct ballot accepted = paxos_accepted_ballot(s->acceptor->core, stamp.slot);
    if (ballot_compare(stamp.ballot, accepted) <= 0) return RELOG_DONE;
    if (relog_track_slot(s, stamp.slot, ballot_compare(stamp.base, accepted) != 0) &&
        !is_self_contained(effects))
        return RELOG_REJECTED;
    const enum paxos_log_result result = log_remote_write(s, &stamp, payload, NULL);
    return result == PAXOS_LOG_OK     ? RELOG_DONE
           : result == PAXOS_LOG_FULL ? RELOG_RETRY
                                      : RELOG_REJECTED;
}

/* ---- transferring a whole hash slot ---- */

/* One item of a hash slot. Lists of items are in store order: first the keys, then the
 * request ids. */
struct slot_item {
    struct key_position place;
    struct bytes key, meta;
    bool is_system;
    /* The list that another replica sent includes this item's value, not only its key and
     * ballot. */
    bool has_value;
    struct item item;
};

/* The items that another replica has listed. */
struct slot_list {
    struct slot_item *at;
    uint32_t n, cap;
};

struct slot_walk {
    struct shard *s;
    uint32_t slot;
    struct key_walk keys;
    struct slot_item current;
};

static struct slot_walk slot_walk_begin(struct shard *s, uint32_t slot)
{
    s->acceptor->work += SLOT_WORK;
    return (struct slot_walk){.s = s, .slot = slot, .keys = {.at = hash_slot_start(slot)}};
}

static bool slot_walk_next_before(struct slot_walk *w, struct key_position end)
{
    struct slot_item *k = &w->current;

    *k = (struct slot_item){.is_system = key_position_is_system(w->keys.at)};
    w->keys.end = end;
    w->keys.steps = WALK_UNLIMITED;
    const bool found = store_walk_deferrable(w->s->store, &w->keys, &k->key, &k->item);
    w->s->acceptor->work += (uint32_t)(WALK_UNLIMITED - w->keys.steps) + found;
    k->meta = k->item.meta;
    k->place = w->keys.at;
    return found;
}

static bool slot_walk_next(struct slot_walk *w)
{
    if (!key_position_is_system(w->keys.at)) {
        if (slot_walk_next_before(w, hash_slot_start(w->slot + 1))) return true;
        w->keys = (struct key_walk){.at = system_paxos_dedup_start(w->slot)};
    }
    return slot_walk_next_before(w, system_paxos_dedup_start(w->slot + 1));
}

enum { LISTED_VALUE = 1, LISTED_SYSTEM = 2 };

static void encode_slot_item(struct buf *out, const struct slot_item *k, bool with_value)
{
    buf_put_u8(out, (with_value ? LISTED_VALUE : 0) | (k->is_system ? LISTED_SYSTEM : 0));
    buf_put_blob(out, k->key);
    buf_put_blob(out, k->meta);
}

/* Appends the list of a hash slot's items without their values. Each item is u8 flags,
 * blob key, blob meta. */
static void encode_slot_inventory(void *ctx, uint32_t slot, struct buf *out)
{
    struct slot_walk w = slot_walk_begin(ctx, slot);
    const uint64_t failures = store_read_failure_count(w.s->store);

    while (slot_walk_next(&w))
        encode_slot_item(out, &w.current, false);
    (void)store_clear_failures_since(w.s->store, failures);
}

/* Returns whether the hash slot has an item that is known to be corrupt. */
static bool has_corrupt_item(struct shard *s, uint32_t slot)
{
    if (LIKELY(!shard_is_corrupt(s))) return false;
    const uint64_t failures = store_read_failure_count(s->store);
    for (struct slot_walk w = slot_walk_begin(s, slot); slot_walk_next(&w);) {
    }
    return store_clear_failures_since(s->store, failures);
}

static const struct slot_item *find_slot_item(const struct slot_list *list,
                                              struct key_position place, struct bytes key)
{
    uint32_t from = 0, to = list->n;

    while (from < to) {
        const uint32_t middle = from + (to - from) / 2;
        if (list->at[middle].place.v < place.v)
            from = middle + 1;
        else
            to = middle;
    }
    for (; from < list->n && list->at[from].place.v == place.v; from++)
        if (bytes_equal(list->at[from].key, key)) return &list->at[from];
    return NULL;
}

/* Returns the logged write that stores the key `k`, which another replica has sent. The caller
 * adds EFFECT_CREATED if the key is new. For a collection, k's value lists the elements
 * (acceptor_collection.c). */
static struct effect make_put_effect(const struct slot_item *k)
{
    return (struct effect){.kind = EFFECT_PUT,
                           .flags = k->is_system ? EFFECT_SYSTEM : 0,
                           .type = k->item.type,
                           .key = k->key,
                           .expires_at_ms = k->item.expires_at_ms,
                           .meta = k->meta,
                           .value = k->item.value};
}

static bool is_ballot(struct bytes meta)
{
    struct cursor in = cursor_of(meta);
    struct ballot ballot;

    return ballot_get(&in, &ballot) && cursor_remaining(&in) == 0;
}

static bool decode_slot_item(struct cursor *in, uint32_t slot, struct slot_item *k)
{
    uint8_t flags, type;

    if (!get_u8(in, &flags) || flags > (LISTED_VALUE | LISTED_SYSTEM) || !get_blob(in, &k->key) ||
        !get_blob(in, &k->meta) || !is_ballot(k->meta))
        return false;
    k->has_value = (flags & LISTED_VALUE) != 0;
    k->is_system = (flags & LISTED_SYSTEM) != 0;
    if (!is_in_slot(k->key, k->is_system, slot)) return false;
    k->place = k->is_system ? system_item_position(k->key) : key_position_of(k->key);
    if (!k->has_value) return true;
    if (!get_u8(in, &type) || !get_i64(in, &k->item.expires_at_ms) || !get_blob(in, &k->item.value))
        return false;
    k->item.type = (enum item_type)type;
    const struct effect e = make_put_effect(k);
    return is_collection(e.type) ? acceptor_collection_is_valid(&e)
                                 : e.type == ITEM_STRING && effect_is_valid(&e);
}

/* Parses a list of a hash slot's items, as written by encode_slot_inventory() or
 * encode_slot_state(). Returns false if the list is malformed. */
static bool decode_item_list(struct mem *mem, struct bytes text, uint32_t slot,
                             struct slot_list *list)
{
    for (struct cursor in = cursor_of(text); cursor_remaining(&in) > 0;) {
        struct slot_item k = {.has_value = false};
        if (!decode_slot_item(&in, slot, &k)) return false;
        if (list->n > 0 && k.place.v < list->at[list->n - 1].place.v) return false;
        list->at = array_insert_gap(mem, list->at, &list->n, &list->cap, list->n, sizeof k);
        list->at[list->n - 1] = k;
    }
    return true;
}

static void encode_value(struct shard *s, struct bytes key, const struct item *item,
                         struct buf *out)
{
    if (item_is_tree_type(item->type)) {
        acceptor_encode_collection(s, item, out);
        return;
    }
    buf_put_varint(out, item->value.len);
    if (item->value.at != NULL || item->value.len == 0)
        buf_put(out, item->value.at, item->value.len);
    else
        store_read_value(s->store, key, 0, item->value.len, out);
}

/* The arguments of encode_slot_items(), for store_try_read(). */
struct slot_copy {
    struct shard *s;
    uint32_t slot;
    const struct slot_list *list;
    struct buf *out;
};

static void encode_slot_items(const void *arg)
{
    const struct slot_copy *c = arg;

    acceptor_encode_source_items(c->s, c->slot, c->out);
    for (struct slot_walk w = slot_walk_begin(c->s, c->slot); slot_walk_next(&w);) {
        const struct item *item = &w.current.item;
        const struct slot_item *k = find_slot_item(c->list, w.current.place, w.current.key);
        const bool has = k != NULL && bytes_equal(k->meta, w.current.meta);
        encode_slot_item(c->out, &w.current, !has);
        if (has) continue;
        buf_put_u8(c->out, (uint8_t)item->type);
        buf_put_u64(c->out, (uint64_t)item->expires_at_ms);
        encode_value(c->s, w.current.key, item, c->out);
    }
}

/* Appends all items of a hash slot for a replica that has missed writes, in the format of
 * encode_slot_inventory(). `known` lists the items that this receiver already has. An item that is
 * missing there or has another ballot gets the flag LISTED_VALUE, followed by u8 type,
 * i64 expiry time, blob value. Returns false if `known` is malformed or an item is
 * corrupt. */
static bool encode_slot_state(void *ctx, uint32_t slot, struct bytes known, struct buf *out)
{
    struct shard *s = ctx;
    const uint64_t failures = store_read_failure_count(s->store);
    struct slot_list list = {0};

    const bool ok = decode_item_list(mem_temporary(s->config.mem), known, slot, &list);
    if (ok)
        (void)store_try_read(s->store, encode_slot_items, &(struct slot_copy){s, slot, &list, out});
    s->acceptor->work += out->len / BYTES_PER_WORK;
    mem_free(mem_temporary(s->config.mem), list.at, list.cap * sizeof *list.at);
    if (!store_clear_failures_since(s->store, failures)) return ok;
    repair_on_refused_transfer(s);
    return false;
}

static bool find_local_item(struct shard *s, const struct slot_item *k, struct item *out)
{
    return k->is_system ? store_find_system_item(s->store, k->key, out)
                        : store_find(s->store, k->key, out);
}

static bool is_any_value_missing(struct shard *s, const struct slot_list *list)
{
    const uint64_t failures = store_read_failure_count(s->store);
    bool is_missing = false;
    struct item item;

    for (uint32_t i = 0; i < list->n && !is_missing; i++)
        is_missing = !list->at[i].has_value && (!find_local_item(s, &list->at[i], &item) ||
                                                !bytes_equal(item.meta, list->at[i].meta));
    return store_clear_failures_since(s->store, failures) || is_missing;
}

/* Deletes the items of a hash slot that are not in `list`, the sender's complete list for
 * that slot. The keys are collected first, because the store must not change during a
 * scan. */
static void delete_unlisted_items(struct shard *s, uint32_t slot, const struct slot_list *list)
{
    struct slot_walk w = slot_walk_begin(s, slot);
    struct buf deleted = buf_new(mem_temporary(s->config.mem));
    struct effect e = {.kind = EFFECT_DELETE};

    while (slot_walk_next(&w)) {
        if (find_slot_item(list, w.current.place, w.current.key) != NULL) continue;
        buf_put_u8(&deleted,
                   w.current.is_system ? EFFECT_SYSTEM : acceptor_clear_flags(w.current.item.type));
        buf_put_blob(&deleted, w.current.key);
    }
    struct cursor in = cursor_of(buf_bytes(&deleted));
    while (get_u8(&in, &e.flags) && get_blob(&in, &e.key))
        shard_append_and_stage(s, &e, &e);
    buf_free(&deleted);
}

static void install_changed_item(struct shard *s, const struct slot_item *k)
{
    struct item item;

    if (!k->has_value) return;
    struct effect e = make_put_effect(k);
    const bool found = find_local_item(s, k, &item);
    const bool clears = found && (item_is_tree_type(item.type) || item_is_tree_type(e.type));
    if (clears) {
        const struct effect clear = {
            .kind = EFFECT_DELETE, .flags = acceptor_clear_flags(item.type), .key = e.key};
        if (item.type != e.type || !IS_MUTANT(s->config.mutant, paxos_state_merges))
            shard_append_and_stage(s, &clear, &clear);
    }
    if (item_is_tree_type(e.type)) {
        acceptor_install_collection(s, &e);
        return;
    }
    if (!found || clears) e.flags |= EFFECT_CREATED;
    shard_append_and_stage(s, &e, &e);
}

/* Begins the log entry for a copy of a hash slot, and deletes the corrupt keys that the copy
 * replaces. Discards the entry and returns false if a corrupt item would remain. That item may be
 * outdated, and the disk may return its original bytes later. */
static bool begin_copy_entry(struct shard *s, const struct paxos_stamp *stamp,
                             const struct slot_list *list)
{
    struct effect e = {.kind = EFFECT_DELETE, .flags = EFFECT_WAS_COLLECTION};
    struct item item;

    evaluation_begin_entry(s, s->wall);
    acceptor_stamp_entry(s, stamp, false);
    if (!has_corrupt_item(s, stamp->slot)) return true;
    /* The read cache may still serve a corrupt key, so delete the readable keys too. */
    for (uint32_t i = 0; i < list->n; i++) {
        e.key = list->at[i].key;
        if (list->at[i].has_value && !list->at[i].is_system &&
            (store_find(s->store, e.key, &item) || !store_is_key_readable(s->store, e.key)))
            shard_append_and_stage(s, &e, &e);
    }
    (void)store_clear_failures_since(s->store, s->eval.failures_before);
    if (!has_corrupt_item(s, stamp->slot)) return true;
    evaluation_discard_entry(s, s->wall);
    s->acceptor->has_stamp = false;
    return false;
}

static enum paxos_log_result install_slot_state(void *ctx, const struct paxos_stamp *stamp,
                                                struct bytes state)
{
    struct shard *s = ctx;
    struct slot_list list = {0};
    enum paxos_log_result result = PAXOS_LOG_MALFORMED;
    struct bytes source_items;

    if (!acceptor_split_source_items(&state, &source_items)) return result;
    if (decode_item_list(mem_temporary(s->config.mem), state, stamp->slot, &list))
        result = !can_log_remote_entry(s)            ? PAXOS_LOG_FULL
                 : is_any_value_missing(s, &list)    ? PAXOS_LOG_VALUE_MISSING
                 : begin_copy_entry(s, stamp, &list) ? PAXOS_LOG_OK
                                                     : PAXOS_LOG_FULL;
    if (result == PAXOS_LOG_OK) {
        acceptor_install_source_items(s, source_items);
        delete_unlisted_items(s, stamp->slot, &list);
        for (uint32_t i = 0; i < list.n; i++)
            install_changed_item(s, &list.at[i]);
        end_remote_entry(s);
        s->acceptor->work += list.n + state.len / BYTES_PER_WORK;
    }
    mem_free(mem_temporary(s->config.mem), list.at, list.cap * sizeof *list.at);
    return result;
}

static bool is_over_work_budget(void *ctx)
{
    const struct shard *s = ctx;

    return s->acceptor->work >= WORK_MAX;
}

/* ---- confirming reads ---- */

static void encode_lookup(struct shard *s, uint32_t slot, struct bytes key, bool found,
                          const struct item *item, struct buf *out)
{
    buf_put_blob(out, key);
    buf_put_u8(out, found);
    if (found)
        buf_put(out, item->meta.at, item->meta.len);
    else
        ballot_put(out, paxos_last_delete_ballot(s->acceptor->core, slot));
}

void acceptor_record_lookup(struct shard *s, struct bytes key, bool found, const struct item *item)
{
    struct acceptor *a = s->acceptor;

    if (a->is_recording_lookups) encode_lookup(s, a->slot, key, found, item, &a->lookups);
}

/* Returns whether the key lookups that another replica recorded for a read give the same results on
 * this replica. */
static bool do_lookups_match(void *ctx, uint32_t slot, struct bytes lookups)
{
    struct shard *s = ctx;
    struct buf *own = &s->acceptor->scratch;
    const uint64_t failures = store_read_failure_count(s->store);
    struct cursor in = cursor_of(lookups);
    struct ballot change;
    struct bytes key;
    struct item item;
    uint8_t found;

    own->len = 0;
    while (get_blob(&in, &key) && get_u8(&in, &found) && ballot_get(&in, &change)) {
        const bool exists = store_find(s->store, key, &item);
        encode_lookup(s, slot, key, exists, &item, own);
    }
    return !store_clear_failures_since(s->store, failures) && bytes_equal(buf_bytes(own), lookups);
}

/* ---- waiting for the disk ---- */

static uint64_t fetch_write(struct shard *s, uint32_t slot, struct bytes payload)
{
    if (!is_valid_remote_entry(payload, slot) || !can_log_remote_entry(s)) return 0;
    const uint64_t tag = fetch_remote_entry(s, payload);

    if (tag != 0) return tag;
    evaluation_flush_shared_entry(s);
    return fetch_rehearse_entry(s, (struct log_index){raft_last_index(s->raft).v + 1}, payload);
}

static uint64_t fetch_lookups(struct shard *s, struct bytes lookups)
{
    struct cursor in = cursor_of(lookups);
    struct ballot change;
    struct bytes key;
    uint64_t last_tag = 0;
    uint8_t found;

    while (get_blob(&in, &key) && get_u8(&in, &found) && ballot_get(&in, &change)) {
        const uint64_t tag = store_fetch_key(s->store, key);
        if (tag != 0) last_tag = tag;
    }
    return last_tag;
}

/* Rehearses the reads of a transfer, until one of them starts a fetch. */
static uint64_t fetch_slot(struct shard *s, uint32_t slot, const struct bytes *known)
{
    struct mem *mem = mem_temporary(s->config.mem);
    const uint64_t failures = store_read_failure_count(s->store);
    const struct kv_deferral outer = store_begin_deferral(s->store, true);
    struct buf encoded = buf_new(mem);
    struct slot_list list = {0};

    if (known == NULL)
        encode_slot_inventory(s, slot, &encoded);
    else if (decode_item_list(mem, *known, slot, &list))
        (void)store_try_read(s->store, encode_slot_items,
                             &(struct slot_copy){s, slot, &list, &encoded});
    buf_free(&encoded);
    mem_free(mem, list.at, list.cap * sizeof *list.at);
    (void)store_clear_failures_since(s->store, failures);
    return store_end_deferral(s->store, outer) ? store_awaited_fetch(s->store) : 0;
}

static uint64_t start_fetches(void *ctx, enum paxos_data data, uint32_t slot, struct bytes body)
{
    struct shard *s = ctx;

    if (LIKELY(!store_has_keys_on_disk(s->store))) return 0;
    switch (data) {
    case PAXOS_DATA_OF_WRITE: return fetch_write(s, slot, body);
    case PAXOS_DATA_OF_READ: return fetch_lookups(s, body);
    case PAXOS_DATA_KEYS: return fetch_slot(s, slot, NULL);
    case PAXOS_DATA_STATE: break;
    }
    return fetch_slot(s, slot, &body);
}

static bool is_fetch_running(void *ctx, uint64_t tag)
{
    const struct shard *s = ctx;

    return store_fetch_is_running(s->config.shared, tag);
}

const struct paxos_log acceptor_log_callbacks = {
    .log_promise = log_promise,
    .log_write = log_remote_write,
    .log_state = install_slot_state,
    .encode_versions = encode_slot_inventory,
    .encode_state = encode_slot_state,
    .versions_match = do_lookups_match,
    .is_busy = is_over_work_budget,
    .start_loading = start_fetches,
    .is_loading = is_fetch_running,
};
