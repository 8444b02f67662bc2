/* SPDX-License-Identifier: Apache-2.0 */
/* Builds and applies the log entries of a MODE paxos replica: local writes, entries from
 * other servers, and log replay. This file also transfers a whole hash slot (bucket) to a
 * replica that has missed writes.
 *
 * A corrupt key does not halt the acceptor, because a majority may need the acceptor for
 * other keys and for the membership change that repairs it. The acceptor still logs writes
 * to that key. It confirms no read of the key, and neither sends nor takes a copy of the
 * key's hash slot. */
#include "base/hash.h"
#include "shard/corruption.h"
#include "shard/paxos/acceptor.h"
#include "shard/repair.h"
#include "store/orphan_pages.h"

enum { BUCKET_SHIFT = KEY_POSITION_BITS - 14 };
static_assert(PAXOS_BUCKETS == 1 << 14, "there must be one bucket per hash slot");

/* The budget of one event loop iteration for transfers, in the units of acceptor.work,
 * and the work that is counted for visiting a hash slot and for a kilobyte of values. */
enum { WORK_MAX = 2048, SLOT_WORK = 16, BYTES_PER_WORK = 1024 };

/* ---- building an entry ---- */

void acceptor_begin(struct shard *s)
{
    s->acceptor->stamped = s->acceptor->deletes = s->acceptor->changes = false;
    s->acceptor->grown.len = 0;
}

static void set_stamp(struct acceptor *a, const struct paxos_stamp *stamp, bool is_own)
{
    a->stamp = *stamp;
    a->stamped = true;
    a->is_own = is_own;
    a->ticket = 0;
    a->change.len = 0;
    ballot_put(&a->change, stamp->ballot);
}

void acceptor_stamp(struct shard *s, const struct paxos_stamp *stamp, bool is_own)
{
    struct acceptor *a = s->acceptor;

    set_stamp(a, stamp, is_own);
    a->scratch.len = 0;
    paxos_stamp_put(&a->scratch, stamp);
    entry_encode_meta(&s->entry, buf_bytes(&a->scratch));
}

/* Returns the effect in the form in which it is stored: with the ballot of the current
 * log entry in its `meta` field. */
static struct effect marked(struct shard *s, const struct effect *e)
{
    struct acceptor *a = s->acceptor;
    struct effect own = *e;

    if (!a->stamped) return own;
    if (e->kind == EFFECT_DELETE && (e->flags & EFFECT_SYSTEM) == 0) a->deletes = true;
    if (e->kind == EFFECT_RENAME) a->deletes = true;
    if (e->kind != EFFECT_DELETE && e->meta.len == 0) own.meta = buf_bytes(&a->change);
    if (e->field.len > 0 && s->config.paxos.without == RULE_ELEMENT_VERSION)
        own.meta = BYTES_OF("\1\1");
    return own;
}

void acceptor_emit(struct shard *s, const struct effect *e)
{
    const struct effect staged = marked(s, e);

    acceptor_note_growth(s->acceptor, e);
    s->acceptor->changes = true;
    shard_put(s, e, &staged);
}

static struct bytes bucket_key(uint8_t at[3], uint32_t bucket)
{
    at[0] = SYSTEM_ACCEPTOR;
    at[1] = (uint8_t)(bucket >> 8);
    at[2] = (uint8_t)bucket;
    return (struct bytes){at, 3};
}

/* Reports the logged entry to the Paxos state machine. Sets `record` to the effect that
 * stores the hash slot's new Paxos state. */
static void note(struct shard *s, struct log_index at, uint8_t key[3], struct effect *record)
{
    struct acceptor *a = s->acceptor;
    const bool is_new = !paxos_knows(a->core, a->stamp.bucket);

    a->n_records += is_new;
    paxos_logged(a->core, at, &a->stamp, a->deletes);
    a->scratch.len = 0;
    paxos_save(a->core, a->stamp.bucket, &a->scratch);
    *record = (struct effect){.kind = EFFECT_PUT,
                              .type = ITEM_STRING,
                              .flags = EFFECT_SYSTEM | (is_new ? EFFECT_CREATED : 0),
                              .key = bucket_key(key, a->stamp.bucket),
                              .value = buf_bytes(&a->scratch)};
}

void acceptor_logged(struct shard *s, struct log_index at, struct bytes payload,
                     struct block *block)
{
    struct acceptor *a = s->acceptor;
    struct effect record;
    uint8_t key[3];

    if (!a->stamped) return;
    note(s, at, key, &record);
    store_stage(s->store, at, &record);
    if (a->is_own) a->ticket = paxos_wrote(a->core, &a->stamp, payload, block);
    a->stamped = false;
}

void acceptor_replay(struct shard *s, const struct raft_entry *entry)
{
    struct acceptor *a = s->acceptor;
    struct bytes meta;
    struct cursor in = entry_effects_cursor(entry->payload, &meta);
    struct paxos_stamp stamp;
    struct effect e;
    uint8_t key[3];

    acceptor_begin(s);
    if (meta.len > 0) {
        const bool ok = paxos_stamp_get(meta, &stamp);
        check(ok);
        set_stamp(a, &stamp, false);
    }
    while (effect_decode(&in, &e) == EFFECT_OK) {
        const uint64_t failures = store_read_failure_count(s->store);
        e.block = entry->block;
        e = marked(s, &e);
        store_stage_committed(s->store, entry->index, &e);
        /* The deletion ends the key's quarantine, so nothing else would start a repair. */
        if (e.kind == EFFECT_DELETE && store_read_failure_count(s->store) != failures)
            store_flag_orphan_pages(s->store);
        close_note(s, &e);
    }
    store_commit(s->store, entry->index);
    if (!a->stamped) return;
    note(s, entry->index, key, &e);
    store_apply(s->store, entry->index, &e);
    a->stamped = false;
}

/* ---- entries from other servers ---- */

static bool may_log(const struct shard *s)
{
    return s->ready && !s->acceptor->refuses && raft_may_propose(s->raft) == RAFT_PROPOSED;
}

static void end(struct shard *s)
{
    struct shard_reply_condition condition;

    evaluation_end(s, READ_ANY, &condition);
}

static enum paxos_took take_promise(void *ctx, const struct paxos_stamp *stamp)
{
    struct shard *s = ctx;

    if (!may_log(s)) return PAXOS_NOT_NOW;
    evaluation_begin(s, s->wall);
    acceptor_stamp(s, stamp, false);
    end(s);
    return PAXOS_TOOK;
}

/* Returns whether a key belongs to the hash slot `bucket`. Among internal keys
 * (`system`), only the slot's request ids qualify. */
static bool is_in_bucket(struct bytes key, bool system, uint32_t bucket)
{
    if (!system) return key.len <= KEY_MAX && key_slot(key) == bucket;
    return key.len > 3 && key.len <= SYSTEM_KEY_MAX && key.at[0] == SYSTEM_PAXOS_DEDUP &&
           acceptor_bucket_of(key) == bucket;
}

static bool is_collection(enum item_type type)
{
    return type >= ITEM_HASH && type <= ITEM_LIST;
}

static bool is_sound_effect(const struct effect *e, uint32_t bucket)
{
    if (e->kind == EFFECT_FLUSH || e->meta.len > 0) return false;
    if (e->kind == EFFECT_REMOVE && e->field.len == 0) return false;
    if (e->kind == EFFECT_RENAME && !is_in_bucket(e->value, false, bucket)) return false;
    if (item_is_tree_type(e->type) && !is_collection(e->type)) return false;
    return is_in_bucket(e->key, (e->flags & EFFECT_SYSTEM) != 0, bucket);
}

/* Returns whether every effect of another server's entry is well formed and belongs to
 * the hash slot `bucket`. This is checked first, because such an entry must be applied
 * completely or not at all (B2 in acceptor.h). */
static bool is_sound(struct bytes payload, uint32_t bucket)
{
    struct cursor in = entry_effects_cursor(payload, NULL);
    enum effect_result got;
    struct effect e;

    while ((got = effect_decode(&in, &e)) == EFFECT_OK)
        if (!is_sound_effect(&e, bucket)) return false;
    return got == EFFECT_END;
}

static enum paxos_took take_write(void *ctx, const struct paxos_stamp *stamp, struct bytes payload,
                                  struct block *block)
{
    struct shard *s = ctx;
    const uint64_t failures = store_read_failure_count(s->store);
    struct effect e;

    if (!is_sound(payload, stamp->bucket)) return PAXOS_SENSELESS;
    if (!may_log(s)) return PAXOS_NOT_NOW;
    evaluation_begin(s, s->wall);
    set_stamp(s->acceptor, stamp, false);
    if (block == NULL || payload.len < BLOCK_BYTES_MIN) {
        buf_put(&s->entry, payload.at, payload.len);
        payload = buf_bytes(&s->entry);
        block = NULL;
    } else {
        s->entry_block = block_ref(block);
        s->entry_lent = payload;
    }
    struct cursor in = entry_effects_cursor(payload, NULL);
    while (effect_decode(&in, &e) == EFFECT_OK) {
        e.block = block;
        const struct effect staged = marked(s, &e);
        store_stage(s->store, s->next_index, &staged);
        close_note(s, &staged);
        if (notifications_is_tracked(s)) notifications_note(s, &staged);
        if (e.type == ITEM_STRING) continue;
        acceptor_forget_size(s->acceptor, e.kind == EFFECT_RENAME ? e.value : e.key);
        if (s->awaits != NULL) s->awaits(s->awaits_ctx, &e);
    }
    (void)store_clear_failures_since(s->store, failures);
    end(s);
    return PAXOS_TOOK;
}

/* ---- transferring a whole hash slot ---- */

struct key_position acceptor_place(uint32_t bucket)
{
    return (struct key_position){(uint64_t)bucket << BUCKET_SHIFT};
}

uint32_t acceptor_bucket_at(struct key_position place)
{
    const uint64_t bucket = place.v >> BUCKET_SHIFT;

    return bucket < PAXOS_BUCKETS ? (uint32_t)bucket : PAXOS_BUCKETS;
}

/* One item of a hash slot. Lists of items are in store order: first the keys, then the
 * request ids. */
struct known {
    struct key_position place;
    struct bytes key, meta;
    bool system;
    /* The list that another replica sent includes this item's value, not only its key and
     * ballot. */
    bool there;
    struct item item;
};

struct walk {
    struct shard *s;
    uint32_t bucket;
    struct key_position at;
    uint32_t skip;
    struct known now;
};

static struct walk walk_from(struct shard *s, uint32_t bucket)
{
    s->acceptor->work += SLOT_WORK;
    return (struct walk){.s = s, .bucket = bucket, .at = acceptor_place(bucket)};
}

static bool walk_part(struct walk *w, struct key_position end)
{
    struct known *k = &w->now;

    *k = (struct known){.system = key_position_is_system(w->at)};
    if (!store_next_key(w->s->store, w->at, w->skip, &k->place, &k->key, &k->item) ||
        k->place.v >= end.v)
        return false;
    w->s->acceptor->work++;
    k->meta = k->item.meta;
    w->skip = k->place.v == w->at.v ? w->skip + 1 : 1;
    w->at = k->place;
    return true;
}

static bool walk_next(struct walk *w)
{
    if (!key_position_is_system(w->at)) {
        if (walk_part(w, acceptor_place(w->bucket + 1))) return true;
        w->at = system_paxos_dedup_start(w->bucket);
        w->skip = 0;
    }
    return walk_part(w, system_paxos_dedup_start(w->bucket + 1));
}

enum { LISTED_VALUE = 1, LISTED_SYSTEM = 2 };

static void put_listed(struct buf *out, const struct known *k, bool with_value)
{
    buf_put_u8(out, (with_value ? LISTED_VALUE : 0) | (k->system ? LISTED_SYSTEM : 0));
    buf_put_blob(out, k->key);
    buf_put_blob(out, k->meta);
}

/* Appends the list of a hash slot's items without their values. Each item is u8 flags,
 * blob key, blob meta. */
static void put_known(void *ctx, uint32_t bucket, struct buf *out)
{
    struct walk w = walk_from(ctx, bucket);
    const uint64_t failures = store_read_failure_count(w.s->store);

    while (walk_next(&w))
        put_listed(out, &w.now, false);
    (void)store_clear_failures_since(w.s->store, failures);
}

/* Returns whether the hash slot has an item that is known to be corrupt. */
static bool has_corrupt_item(struct shard *s, uint32_t bucket)
{
    if (LIKELY(!shard_is_corrupt(s))) return false;
    const uint64_t failures = store_read_failure_count(s->store);
    for (struct walk w = walk_from(s, bucket); walk_next(&w);) {
    }
    return store_clear_failures_since(s->store, failures);
}

static const struct known *find_known(const struct known *list, uint32_t n,
                                      struct key_position place, struct bytes key)
{
    uint32_t from = 0, to = n;

    while (from < to) {
        const uint32_t middle = from + (to - from) / 2;
        if (list[middle].place.v < place.v)
            from = middle + 1;
        else
            to = middle;
    }
    for (; from < n && list[from].place.v == place.v; from++)
        if (bytes_equal(list[from].key, key)) return &list[from];
    return NULL;
}

static struct known *list_room(struct mem *mem, struct known *list, uint32_t n, uint32_t *cap)
{
    if (n < *cap) return list;
    const uint32_t more = *cap == 0 ? 64 : 2 * *cap;
    list = mem_resize(mem, list, *cap * sizeof *list, more * sizeof *list);
    *cap = more;
    return list;
}

/* Returns the effect that stores the item `k`, which another replica has sent. The caller
 * adds EFFECT_CREATED if the key is new. For a collection, the value lists the elements
 * (acceptor_collection.c). */
static struct effect put_of(const struct known *k)
{
    return (struct effect){.kind = EFFECT_PUT,
                           .flags = k->system ? EFFECT_SYSTEM : 0,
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

static bool get_listed(struct cursor *in, uint32_t bucket, struct known *k)
{
    uint64_t deadline;
    uint8_t flags, type;

    if (!get_u8(in, &flags) || flags > (LISTED_VALUE | LISTED_SYSTEM) || !get_blob(in, &k->key) ||
        !get_blob(in, &k->meta) || !is_ballot(k->meta))
        return false;
    k->there = (flags & LISTED_VALUE) != 0;
    k->system = (flags & LISTED_SYSTEM) != 0;
    if (!is_in_bucket(k->key, k->system, bucket)) return false;
    k->place = k->system ? system_item_position(k->key) : key_position_of(k->key);
    if (!k->there) return true;
    if (!get_u8(in, &type) || !get_u64(in, &deadline) || !get_blob(in, &k->item.value))
        return false;
    k->item.type = (enum item_type)type;
    k->item.expires_at_ms = (int64_t)deadline;
    const struct effect e = put_of(k);
    return is_collection(e.type) ? acceptor_collection_is_sound(&e)
                                 : e.type == ITEM_STRING && effect_is_valid(&e);
}

/* Parses a list of a hash slot's items, as written by put_known() or put_state(). Returns
 * false if the list is malformed. */
static bool read_list(struct mem *mem, struct bytes text, uint32_t bucket, struct known **list,
                      uint32_t *n, uint32_t *cap)
{
    struct cursor in = cursor_of(text);

    *list = NULL;
    *n = *cap = 0;
    while (cursor_remaining(&in) > 0) {
        struct known k = {.there = false};
        if (!get_listed(&in, bucket, &k)) return false;
        if (*n > 0 && k.place.v < (*list)[*n - 1].place.v) return false;
        *list = list_room(mem, *list, *n, cap);
        (*list)[(*n)++] = k;
    }
    return true;
}

static void put_value(struct shard *s, struct bytes key, const struct item *item, struct buf *out)
{
    if (item_is_tree_type(item->type)) {
        acceptor_put_collection(s, item, out);
        return;
    }
    buf_put_varint(out, item->value.len);
    if (item->value.at != NULL || item->value.len == 0)
        buf_put(out, item->value.at, item->value.len);
    else
        store_read_value(s->store, key, 0, item->value.len, out);
}

/* The arguments of put_items(), for store_try_read(). */
struct slot_copy {
    struct shard *s;
    uint32_t bucket;
    const struct known *list;
    uint32_t n;
    struct buf *out;
};

static void put_items(const void *arg)
{
    const struct slot_copy *c = arg;

    for (struct walk w = walk_from(c->s, c->bucket); walk_next(&w);) {
        const struct item *item = &w.now.item;
        const struct known *k = find_known(c->list, c->n, w.now.place, w.now.key);
        const bool has = k != NULL && bytes_equal(k->meta, w.now.meta);
        put_listed(c->out, &w.now, !has);
        if (has) continue;
        buf_put_u8(c->out, (uint8_t)item->type);
        buf_put_u64(c->out, (uint64_t)item->expires_at_ms);
        put_value(c->s, w.now.key, item, c->out);
    }
}

/* Appends all items of a hash slot for a replica that has missed writes, in the format of
 * put_known(). `known` lists the items that this receiver already has. An item that is
 * missing there or has another ballot gets the flag LISTED_VALUE, followed by u8 type,
 * i64 expiry time, blob value. Returns false if `known` is malformed or an item is
 * corrupt. */
static bool put_state(void *ctx, uint32_t bucket, struct bytes known, struct buf *out)
{
    struct shard *s = ctx;
    const uint64_t failures = store_read_failure_count(s->store);
    struct known *list;
    uint32_t n, cap;

    const bool ok = read_list(mem_temporary(s->config.mem), known, bucket, &list, &n, &cap);
    if (ok) (void)store_try_read(s->store, put_items, &(struct slot_copy){s, bucket, list, n, out});
    s->acceptor->work += out->len / BYTES_PER_WORK;
    mem_free(mem_temporary(s->config.mem), list, cap * sizeof *list);
    if (!store_clear_failures_since(s->store, failures)) return ok;
    repair_count_refused_transfer(s);
    return false;
}

static bool find(struct shard *s, const struct known *k, struct item *out)
{
    return k->system ? store_find_system_item(s->store, k->key, out)
                     : store_find(s->store, k->key, out);
}

static bool lacks_any(struct shard *s, const struct known *list, uint32_t n)
{
    struct item item;

    for (uint32_t i = 0; i < n; i++)
        if (!list[i].there && (!find(s, &list[i], &item) || !bytes_equal(item.meta, list[i].meta)))
            return true;
    return false;
}

/* Deletes the items of a hash slot that are not in `list`, the sender's complete list for
 * that slot. The keys are collected first, because the store must not change during a
 * scan. */
static void clear_others(struct shard *s, uint32_t bucket, const struct known *list, uint32_t n)
{
    struct walk w = walk_from(s, bucket);
    struct buf gone = buf_new(mem_temporary(s->config.mem));
    struct effect e = {.kind = EFFECT_DELETE};

    while (walk_next(&w)) {
        if (find_known(list, n, w.now.place, w.now.key) != NULL) continue;
        buf_put_u8(&gone, w.now.system ? EFFECT_SYSTEM : acceptor_clear_flags(w.now.item.type));
        buf_put_blob(&gone, w.now.key);
    }
    struct cursor in = cursor_of(buf_bytes(&gone));
    while (get_u8(&in, &e.flags) && get_blob(&in, &e.key))
        shard_put(s, &e, &e);
    buf_free(&gone);
}

static void put_changed(struct shard *s, const struct known *k)
{
    struct item item;

    if (!k->there) return;
    struct effect e = put_of(k);
    const bool found = find(s, k, &item);
    const bool clears = found && (item_is_tree_type(item.type) || item_is_tree_type(e.type));
    if (clears) {
        const struct effect clear = {
            .kind = EFFECT_DELETE, .flags = acceptor_clear_flags(item.type), .key = e.key};
        if (item.type != e.type || s->config.paxos.without != RULE_STATE_REPLACES)
            shard_put(s, &clear, &clear);
    }
    if (item_is_tree_type(e.type)) {
        acceptor_take_collection(s, &e);
        return;
    }
    if (!found || clears) e.flags |= EFFECT_CREATED;
    shard_put(s, &e, &e);
}

static enum paxos_took take_state(void *ctx, const struct paxos_stamp *stamp, struct bytes state)
{
    struct shard *s = ctx;
    struct known *list;
    uint32_t n, cap;
    enum paxos_took took = PAXOS_SENSELESS;

    if (read_list(mem_temporary(s->config.mem), state, stamp->bucket, &list, &n, &cap))
        took = !may_log(s) || has_corrupt_item(s, stamp->bucket) ? PAXOS_NOT_NOW
               : lacks_any(s, list, n)                           ? PAXOS_LACKS
                                                                 : PAXOS_TOOK;
    if (took == PAXOS_TOOK) {
        evaluation_begin(s, s->wall);
        acceptor_stamp(s, stamp, false);
        clear_others(s, stamp->bucket, list, n);
        for (uint32_t i = 0; i < n; i++)
            put_changed(s, &list[i]);
        end(s);
        s->acceptor->work += n + state.len / BYTES_PER_WORK;
    }
    mem_free(mem_temporary(s->config.mem), list, cap * sizeof *list);
    return took;
}

static bool is_busy(void *ctx)
{
    const struct shard *s = ctx;

    return s->acceptor->work >= WORK_MAX;
}

/* ---- confirming reads ---- */

static void put_look(struct shard *s, uint32_t bucket, struct bytes key, bool found,
                     const struct item *item, struct buf *out)
{
    buf_put_blob(out, key);
    buf_put_u8(out, found);
    if (found)
        buf_put(out, item->meta.at, item->meta.len);
    else
        ballot_put(out, paxos_deleted(s->acceptor->core, bucket));
}

void acceptor_saw(struct shard *s, struct bytes key, bool found, const struct item *item)
{
    struct acceptor *a = s->acceptor;

    if (a->looking) put_look(s, a->bucket, key, found, item, &a->looks);
}

/* Returns whether the key lookups in `looks`, which another replica recorded for a read,
 * give the same results on this replica. */
static bool agrees(void *ctx, uint32_t bucket, struct bytes looks)
{
    struct shard *s = ctx;
    struct buf *own = &s->acceptor->scratch;
    const uint64_t failures = store_read_failure_count(s->store);
    struct cursor in = cursor_of(looks);
    struct ballot change;
    struct bytes key;
    struct item item;
    uint8_t found;

    own->len = 0;
    while (get_blob(&in, &key) && get_u8(&in, &found) && ballot_get(&in, &change)) {
        const bool there = store_find(s->store, key, &item);
        put_look(s, bucket, key, there, &item, own);
    }
    return !store_clear_failures_since(s->store, failures) && bytes_equal(buf_bytes(own), looks);
}

const struct paxos_log acceptor_log = {
    .promise = take_promise,
    .write = take_write,
    .state = take_state,
    .known = put_known,
    .put_state = put_state,
    .agrees = agrees,
    .is_busy = is_busy,
};
