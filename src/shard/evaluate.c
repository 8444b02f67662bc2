/* SPDX-License-Identifier: Apache-2.0 */
/* evaluate - requests at the leader, on the newest state; reads at a follower. */
#include "data/collection/field_ttl.h"
#include "meta/meta.h"
#include "script/cache.h"
#include "shard/multi/site.h"

enum {
    STAGED_BYTES = 64 << 20, /* beyond what plain values take: */
    STAGED_TIMES = 4,        /* at most so many times their bytes in the log */
    MEMORY_WAIT_MS = 2000,
    MEMORY_WORTH_PART = 16,     /* of the bound, that changed versions take */
    UNCHANGED_MS = 20,          /* a read over shards takes less mostly */
    ENTRY_KEPT_BYTES = 1 << 20, /* a larger buffer is given back after its entry */
};

/* ---- the view that commands read and write through ---- */

static bool shows_uncommitted(const struct shard *s)
{
    return store_has_staged(s->store) || (s->site != NULL && site_is_ahead(s));
}

void evaluation_saw(struct shard *s, bool found, const struct item *item)
{
    if (found && item->change.v > s->acked.v && txn_has_decided(s, item->change)) {
        s->saw = s->applied; /* PREPARED is there */
        return;
    }
    /* A key may be absent because of an uncommitted delete: then the answer waits for all that
     * is uncommitted.  That is longer than it must, and never too short. */
    const uint64_t saw = found                  ? item->change.v
                         : shows_uncommitted(s) ? s->next_index.v - !s->open
                                                : 0;
    if (saw > s->seen.v) s->seen.v = saw;
    if (!found) s->saw = s->applied;
}

static void count_read(const struct shard *s, bool found, const struct item *item)
{
    struct shard_counts *counts = s->config.counts;
    if (s->reads_at.ms == 0 || counts == NULL) return;
    if (found && (item->deadline_ms == 0 || item->deadline_ms >= s->reads_at.ms))
        counts->hits++;
    else
        counts->misses++;
}

static bool find(struct shard *s, struct bytes key, struct item *out)
{
    return s->site == NULL ? store_find(s->store, key, out) : site_find(s, key, out);
}

static bool view_find(void *ctx, struct bytes key, struct item *out)
{
    struct shard *s = ctx;
    const bool found = find(s, key, out);
    evaluation_saw(s, found, out);
    count_read(s, found, out);
    if (found && out->deadline_ms != 0 && notifications_is_tracked(s))
        notifications_read(s, key, out->deadline_ms);
    if (UNLIKELY(s->acceptor != NULL)) acceptor_saw(s, key, found, out);
    return found;
}

/* The value lies in the block that the request came in.  The bytes before it there are
 * not needed any more, and a request's head is longer than an effect's: so the effect's
 * takes its place, and nothing large is copied. */
static bool emit_in_place(struct shard *s, const struct effect *e,
                          const struct effect *staged)
{
    struct block *lent = e->block != NULL ? e->block : s->lent;
    const size_t lent_at = e->block != NULL ? 0 : s->lent_at;
    if (lent == NULL || s->entry_block != NULL || e->kind != EFFECT_PUT) return false;
    if (e->field.len > 0) return false; /* its command goes on, and needs the key */
    const struct bytes whole = buf_bytes(&lent->bytes);
    const uintptr_t at = (uintptr_t)e->value.at - (uintptr_t)whole.at;
    if (at >= whole.len || e->value.len > whole.len - at) return false;
    if (at < lent_at || e->value.len < whole.len / 2) return false; /* too much is kept */

    const size_t before = s->entry.len;
    effect_encode_head(&s->entry, e);
    if (s->entry.len > at - lent_at) {
        s->entry.len = before;
        return false;
    }
    struct effect own = *staged;
    struct cursor key = {s->entry.at + before + 2, s->entry.at + s->entry.len};
    const bool found = get_blob(&key, &own.key) && /* the others are overwritten */
                       (e != staged || e->meta.len == 0 || get_blob(&key, &own.meta));
    check(found);
    uint8_t *start = lent->bytes.at + at - s->entry.len;
    memcpy(start, s->entry.at, s->entry.len);
    s->entry_block = block_ref(lent);
    s->entry_lent = (struct bytes){start, s->entry.len + e->value.len};
    own.block = own.value.at == e->value.at ? s->entry_block : NULL;
    store_stage(s->store, s->next_index, &own);
    return true;
}

/* Makes the entry's block one that can grow: more effects come behind those that are
 * there. */
static void entry_block_own(struct shard *s)
{
    if (s->entry_block == NULL) {
        s->entry_block = block_take(&s->entry);
    } else if (s->entry_lent.len > 0) {
        struct buf copy = buf_new(s->config.mem);
        buf_put(&copy, s->entry_lent.at, s->entry_lent.len);
        block_unref(s->entry_block);
        s->entry_block = block_take(&copy);
        s->entry_lent.len = 0;
    }
}

/* A large value is copied into the entry alone; overlay and log refer to it there. */
static void emit_large(struct shard *s, const struct effect *e,
                       const struct effect *staged)
{
    const bool same_value = staged->value.at == e->value.at;
    struct effect own = *e, shown = *staged;

    if (emit_in_place(s, e, staged)) return;
    entry_block_own(s);
    struct buf *entry = &s->entry_block->bytes;
    const uintptr_t at = (uintptr_t)e->value.at - (uintptr_t)entry->at;
    if (at < entry->len) { /* the same EXEC has put it there, and it may move */
        buf_reserve(entry, effect_size_max(e));
        own.value.at = entry->at + at;
    }
    effect_encode(entry, &own);
    if (same_value) {
        shown.value.at = entry->at + entry->len - own.value.len;
        shown.block = s->entry_block;
    }
    store_stage(s->store, s->next_index, &shown);
}

void shard_log(struct shard *s, const struct effect *e)
{
    if (UNLIKELY(s->entry_block != NULL)) entry_block_own(s);
    effect_encode(s->entry_block != NULL ? &s->entry_block->bytes : &s->entry, e);
}

void shard_put(struct shard *s, const struct effect *e, const struct effect *staged)
{
    close_note(s, staged);
    if (UNLIKELY((e->flags & EFFECT_SYSTEM) != 0)) raft_hurry(s->raft);
    if (UNLIKELY(s->awaits != NULL) && e->type != ITEM_STRING)
        s->awaits(s->awaits_ctx, e);
    if (notifications_is_tracked(s)) notifications_note(s, staged);
    if ((e->flags & EFFECT_EXPIRED) != 0 && s->config.counts != NULL)
        s->config.counts->expired++;
    if (UNLIKELY(e->value.len >= BLOCK_BYTES_MIN)) {
        emit_large(s, e, staged);
        return;
    }
    shard_log(s, e);
    if (s->site == NULL || !site_applies(s, staged))
        store_stage(s->store, s->next_index, staged);
    if (staged->kind != EFFECT_PUT && (staged->flags & EFFECT_SYSTEM) == 0)
        s->cleared = s->next_index;
    txn_note(s, s->next_index, staged, false);
}

void shard_emit(struct shard *s, const struct effect *e)
{
    if (s->acceptor != NULL)
        acceptor_emit(s, e);
    else if (s->site == NULL)
        shard_put(s, e, e);
    else
        site_emit(s, e);
}

static void view_emit(void *ctx, const struct effect *e)
{
    struct shard *s = ctx;

    /* At a site a key expires when it is forgotten, not each time that it is read. */
    if (UNLIKELY(s->events != NULL) &&
        (s->site == NULL || (e->flags & EFFECT_EXPIRED) == 0))
        event_effect(s->events, e);
    shard_emit(s, e);
}

static bool view_walk(void *ctx, struct key_place from, uint32_t skip,
                      struct key_place *place, struct bytes *key, struct item *out)
{
    struct shard *s = ctx;
    const bool found = store_walk(s->store, from, skip, place, key, out);
    evaluation_saw(s, false, NULL);
    if (UNLIKELY(s->acceptor != NULL)) acceptor_walked(s, from, found ? place : NULL);
    if (found && s->site != NULL) site_show(s, *key, out);
    return found;
}

static uint64_t view_count(void *ctx)
{
    struct shard *s = ctx;
    evaluation_saw(s, false, NULL);
    if (s->acceptor != NULL) acceptor_walked(s, (struct key_place){0}, NULL);
    return store_count(s->store);
}

static void view_read(void *ctx, struct bytes key, uint64_t from, uint64_t len,
                      struct buf *out)
{
    const struct shard *s = ctx;
    store_read(s->store, key, from, len, out);
}

static struct bytes view_page(void *ctx, struct tree_id id, uint64_t number)
{
    const struct shard *s = ctx;
    return store_page(s->store, id, number);
}

static void view_read_page(void *ctx, struct tree_id id, uint64_t number, struct buf *out)
{
    const struct shard *s = ctx;
    store_read_page(s->store, id, number, out);
}

static struct bytes view_peek_page(void *ctx, struct tree_id id, uint64_t number)
{
    const struct shard *s = ctx;
    return store_peek_page(s->store, id, number);
}

static struct tree_finger *view_finger(void *ctx)
{
    const struct shard *s = ctx;
    return store_finger(s->store);
}

/* Not where servers agree on each key, nor before all know of collections. */
static bool has_collections(const struct shard *s)
{
    const struct meta *m = s->config.meta;

    return s->acceptor == NULL && (m == NULL || m->cluster.feature >= META_FEATURE_TYPES);
}

/* Concurrent writers have no common insertion order, and older servers cannot store one. */
static bool orders_hashes(const struct shard *s)
{
    const struct meta *m = s->config.meta;

    return s->site == NULL &&
           (m == NULL || m->cluster.feature >= META_FEATURE_HASH_ORDER);
}

static struct block *view_share(void *ctx, struct bytes key, const struct item *item)
{
    const struct shard *s = ctx;
    return store_share(s->store, key, item);
}

static bool is_here(const struct shard *s, struct bytes key)
{
    const struct meta *m = s->config.meta;

    return m == NULL || meta_group_has(m, s->config.group, key);
}

static uint8_t view_database(void *ctx)
{
    const struct shard *s = ctx;
    const struct meta *m = s->config.meta;

    return m == NULL ? 0 : meta_group_database(m, s->config.group);
}

/* All that is asked of the keys that a request names before it is evaluated.  A script waits for a claim.
 * It does not wait for a closed key: it would be run again and again until that is another's. */
static enum error_code view_touch(void *ctx, struct bytes key, bool writes)
{
    struct shard *s = ctx;
    const struct shard_request *q = s->request;

    if (key.len > KEY_MAX) return ERROR_KEY_LONG;
    if (!is_here(s, key) || (s->acceptor != NULL && !acceptor_has(s, key)))
        return ERROR_LUA_KEY_APART;
    if (q->claims) return ERROR_LUA_KEY_TXN; /* it has claimed what it names */
    if (close_refuses_key(s, key, writes)) return ERROR_CLOSED;
    if (s->config.data_bugs.script_halves && s->entry.len > 0) {
        s->open = true;
        evaluation_begin(s, q->now);
    }
    if (txn_meets(s, key, writes))
        s->refused = SHARD_CLAIMED;
    else if (q->read != READ_ANY && s->site == NULL && evaluation_is_past(s, key, q->now))
        s->refused = shard_may_write(s, q); /* shard_sees_deadline() */
    return s->refused == SHARD_TAKEN ? ERROR_NONE : ERROR_CLAIMED;
}

static uint64_t view_entry_bytes(void *ctx)
{
    const struct shard *s = ctx;
    return s->entry_block != NULL ? s->entry_block->bytes.len : s->entry.len;
}

void evaluation_open(struct shard *s)
{
    s->view = (struct view){
        .ctx = s,
        .find = view_find,
        .emit = view_emit,
        .walk = view_walk,
        .count = view_count,
        .read = view_read,
        .chunk = view_page,
        .read_page = view_read_page,
        .finger = view_finger,
        .peek_page = view_peek_page,
        .share = view_share,
        .database = view_database,
        .lock = lock_run,
        .touch = view_touch,
        .may_list = listing_check,
        .entry_bytes = view_entry_bytes,
        .bugs = s->config.data_bugs,
    };
}

/* ---- at the leader ---- */

static enum shard_refusal may_serve(const struct shard *s)
{
    if (s->site != NULL && s->site->switches) return SHARD_NOT_READY;
    if (s->ready) return SHARD_TAKEN;

    struct raft_info info;
    raft_info(s->raft, &info);
    if (info.role == RAFT_LEADER) return SHARD_NOT_READY;
    if (info.needs_repair && info.config.n_voters == 1) return SHARD_DAMAGED;
    return SHARD_NOT_LEADER;
}

/* The core bounds the bytes of entries that wait for their commit; but each few of them may have staged pages. */
static bool stages_too_much(const struct shard *s)
{
    const uint64_t bytes = store_staged_bytes(s->store);

    return bytes > STAGED_BYTES &&
           bytes - STAGED_BYTES > STAGED_TIMES * raft_uncommitted_bytes(s->raft);
}

/* A checkpoint follows when memory is full.  A writer that is faster than they are is held up, for a while. */
static bool frees_memory_soon(const struct shard *s, const struct shard_request *q)
{
    if (q->since.ns != 0 && q->at.ns > q->since.ns + MEMORY_WAIT_MS * MS_NS) return false;
    return store_memtable_bytes(s->store) > s->config.mem->limit / MEMORY_WORTH_PART;
}

static enum shard_refusal may_write(const struct shard *s, const struct shard_request *q)
{
    switch (raft_may_propose(s->raft)) {
    case RAFT_PROPOSED: break;
    case RAFT_NOT_LEADER: return SHARD_NOT_LEADER;
    case RAFT_TRANSFERRING: return SHARD_BUSY;
    case RAFT_FULL: /* followers that are slower than the clients hold these up, and refuse nobody */
        return raft_is_answered(s->raft) ? SHARD_BUSY : SHARD_FULL;
    case RAFT_LONELY: return SHARD_LONELY;
    }
    if (UNLIKELY(stages_too_much(s))) return SHARD_BUSY;
    if (q->clock_off && s->site != NULL && s->site->lww) return SHARD_CLOCK_OFF;
    const bool no_room = q->log_full || s->disk_full;
    if (q->log_full && !q->log_low) return SHARD_NO_ROOM;
    if (q->log_behind) return SHARD_FULL;
    if (!q->memory_full && !no_room) return SHARD_TAKEN;
    for (uint32_t i = 0; i < q->n_commands; i++)
        if (q->commands[i]->flags & CF_DENYOOM)
            return no_room                   ? SHARD_NO_ROOM
                   : frees_memory_soon(s, q) ? SHARD_BUSY
                                             : SHARD_NO_MEMORY;
    return SHARD_TAKEN;
}

enum shard_refusal shard_may_write(const struct shard *s, const struct shard_request *q)
{
    const enum shard_refusal refusal = may_serve(s);

    return refusal == SHARD_TAKEN ? may_write(s, q) : refusal;
}

static bool writes(const struct shard_request *q)
{
    for (uint32_t i = 0; i < q->n_commands; i++)
        if (q->commands[i]->flags & CF_WRITE) return true;
    return false;
}

struct log_index evaluation_change(struct shard *s, struct bytes key, struct wall now)
{
    struct item item;
    const bool found = find(s, key, &item);
    evaluation_saw(s, found, &item);
    const bool there = found && !item_is_over(&item, now);
    const struct log_index change = {there ? item.change.v : 0};
    return s->site == NULL && s->acceptor == NULL ? change : site_change(s, change);
}

/* Watches are told by index, and an index tells an entry as long as the log that had it
 * goes on: if the position of the WATCH is lost, so is all that was known of the keys. */
static bool watches_lost(const struct shard *s, const struct shard_request *q)
{
    return q->n_watches > 0 && shard_position(s, &q->position) == POSITION_LOST;
}

static bool watches_hold(struct shard *s, const struct shard_request *q)
{
    if (watches_lost(s, q)) return false;
    for (uint32_t i = 0; i < q->n_watches; i++) {
        const uint64_t was = q->watches[i].change.v;
        const uint64_t change = evaluation_change(s, q->watches[i].key, q->now).v;
        const uint64_t is = change == 0 && (was & SHARD_CHANGE_ABSENT) != 0
                                ? SHARD_CHANGE_ABSENT | s->cleared.v
                                : change;
        if (is != was) return false;
    }
    return true;
}

bool evaluation_is_past(struct shard *s, struct bytes key, struct wall now)
{
    struct item item;

    return store_find(s->store, key, &item) && item_is_due(&item, now);
}

/* Whether a key of the request is past its deadline by our clock, and that is not logged.  To
 * call it absent would be a guess that the next leader's clock need not share, so a read that
 * must be linearizable leaves it to a leader that can log it. */
bool shard_sees_deadline(struct shard *s, const struct shard_request *q)
{
    enum { KEYS_MAX = 256 };
    struct wall first;
    if (s->site != NULL) return false; /* there it is told by time alone */
    if (!store_next_deadline(s->store, &first) || first.ms >= q->now.ms) return false;

    for (uint32_t i = 0; i < q->n_commands; i++) {
        const struct bytes *args = q->args[i];
        uint32_t n = 0, at = 0;
        while ((at = command_next_key(q->commands[i], at, args, q->n_args[i])) != 0) {
            if (n++ == KEYS_MAX || evaluation_is_past(s, args[at], q->now)) return true;
        }
    }
    return false;
}

/* All that the request did is taken back, and of its replies those from `at` on are the answer: the last
 * one, if a script was stopped; none, if it is to wait. */
static void undo(struct shard *s, const struct shard_request *q, struct buf *out,
                 size_t start, size_t at)
{
    if (!s->config.data_bugs.script_stays) {
        store_unstage(s->store, s->next_index);
        s->entry.len = s->entry_lent.len = 0;
        block_unref(s->entry_block);
        s->entry_block = NULL;
    }
    if (s->site != NULL) site_begin(s, q->now);
    lock_undone(s, q);
    notifications_begin(s);
    s->seen.v = s->saw.v = s->next_index.v - 1; /* it may have seen what is gone now */
    if (q->far != NULL) far_drop(q->far);
    if (q->outbox != NULL && q->outbox->said != NULL) q->outbox->said->len = 0;
    if (s->refused != SHARD_TAKEN) at = out->len;
    memmove(out->at + start, out->at + at, out->len - at);
    out->len -= at - start;
}

/* False: nothing was done, and the answer says why. */
static bool run_commands(struct shard *s, const struct shard_request *q,
                         struct reply *reply, bool may_write_now)
{
    const uint64_t from = command_reply_bytes(reply, q->far);
    s->request = q;
    const size_t start = reply->out->len;
    bool stopped = false;
    if (UNLIKELY(s->events != NULL)) s->events->origins = cursor_of(q->origins);
    if (q->exec) reply_array(reply, q->n_commands);
    for (uint32_t i = 0; i < q->n_commands && !stopped; i++) {
        const size_t at = reply->out->len;
        const struct command_call call = {
            .command = q->commands[i],
            .args = q->args[i],
            .n_args = q->n_args[i],
            .now = q->now,
            .prng = &s->prng,
            .view = &s->view,
            .reply = reply,
            .far = q->far,
            .reply_from = from,
            .may_write = may_write_now,
            .steps_max = 4096,
            .strict = s->site != NULL && s->site->strict,
            .many_write = s->site != NULL,
            .scripts = s->config.scripts,
            .outbox = q->outbox,
            .events = s->events,
            .full = q->memory_full || q->log_full || s->disk_full,
            .stopped = &stopped,
        };
        s->reads_at.ms = (q->commands[i]->flags & CF_WRITE) != 0 ? 0 : q->now.ms;
        if (UNLIKELY(s->events != NULL)) event_next_command(s->events);
        command_run(&call);
        if (UNLIKELY(stopped)) undo(s, q, reply->out, start, at);
    }
    s->reads_at.ms = 0;
    s->request = NULL;
    if (UNLIKELY(s->events != NULL) && !may_write_now) notifications_hold(s, false);
    return !stopped;
}

/* The one place that asks whether an EXEC may be carried out.  False: it may not, and the answer
 * says so. */
bool evaluation_run(struct shard *s, const struct shard_request *q, struct reply *reply,
                    bool may_write_now)
{
    const enum error_code fenced = lock_fences(s, q);

    if (fenced != ERROR_NONE)
        reply_error(reply, error_row(fenced)->text);
    else if (watches_hold(s, q))
        return run_commands(s, q, reply, may_write_now);
    else
        reply_null_array(reply);
    return false;
}

static bool has_effects(const struct shard *s)
{
    return s->entry.len > 0 || s->entry_block != NULL;
}

static struct bytes entry_payload(const struct shard *s)
{
    if (s->entry_lent.len > 0) return s->entry_lent;
    return buf_bytes(s->entry_block != NULL ? &s->entry_block->bytes : &s->entry);
}

static void entry_end(struct shard *s)
{
    block_unref(s->entry_block);
    s->entry_block = NULL;
    s->entry_lent.len = 0;
    if (s->entry.cap > ENTRY_KEPT_BYTES) buf_free(&s->entry);
    s->open = false;
}

static void propose(struct shard *s)
{
    if (s->entry_block != NULL && s->entry_lent.len == 0) block_trim(s->entry_block);
    const struct bytes payload = entry_payload(s);
    if (s->site != NULL) site_count(s, payload);
    const struct log_index at = raft_propose(s->raft, payload, s->entry_block);
    check(at.v == s->next_index.v);
    if (s->site != NULL) site_logged(s, at);
    if (UNLIKELY(s->acceptor != NULL)) acceptor_logged(s, at, payload, s->entry_block);
    entry_end(s);
}

void evaluation_close(struct shard *s)
{
    if (s->open) propose(s);
}

void evaluation_begin(struct shard *s, struct wall now)
{
    evaluation_close(s);
    s->next_index.v = raft_last(s->raft).v + 1;
    s->seen.v = s->saw.v = 0;
    s->proves = false;
    s->refused = SHARD_TAKEN;
    notifications_begin(s);
    s->entry.len = 0;
    s->view.page = has_collections(s) ? view_page : NULL;
    s->view.orders_hashes = orders_hashes(s);
    if (s->site != NULL) site_begin(s, now);
    if (UNLIKELY(s->acceptor != NULL)) acceptor_begin(s);
}

/* Its own commit proves more than a read round would. */
static void condition_write(const struct shard *s,
                            struct shard_reply_condition *condition)
{
    condition->index = condition->saw = s->next_index;
    condition->wrote = true;
    condition->ahead_bytes = raft_uncommitted_bytes(s->raft);
}

static void condition_read(struct shard *s, enum policy_read read,
                           struct shard_reply_condition *condition)
{
    condition->ahead_bytes = raft_uncommitted_bytes(s->raft);
    if (s->seen.v > s->acked.v) condition->index = s->seen;
    condition->saw = s->saw.v > s->seen.v ? s->saw : s->seen;
    if (s->proves) read = s->config.lock_bugs.unproved ? READ_ANY : READ_LINEARIZABLE;
    /* The lease is asked for after the evaluation: a pause in between can't make the
     * answer stale unseen. */
    if (read == READ_LINEARIZABLE)
        condition->round = raft_read(s->raft, RAFT_READ_ROUND, s->now);
    if (read == READ_LEASE)
        condition->round = raft_read(s->raft, RAFT_READ_LEASE, s->now);
}

void evaluation_end(struct shard *s, enum policy_read read,
                    struct shard_reply_condition *condition)
{
    *condition = (struct shard_reply_condition){.term = s->lead_term};
    if (has_effects(s)) {
        propose(s);
        condition_write(s, condition);
    } else {
        condition_read(s, read, condition);
    }
    if (UNLIKELY(s->events != NULL)) notifications_hold(s, condition->wrote);
}

static enum shard_refusal may_see(const struct shard *s, const struct shard_request *q)
{
    switch (shard_position(s, &q->position)) {
    case POSITION_HERE: break;
    case POSITION_AHEAD: return SHARD_BEHIND;
    case POSITION_LOST: return q->n_watches > 0 ? SHARD_TAKEN : SHARD_LOST;
    }
    return SHARD_TAKEN;
}

/* An answer about watched keys is as of now, all that is staged included: a replica that
 * answers the client's reads afterwards (READ any) must have come as far.  Else it would
 * compute from an older value than the one that EXEC finds unchanged. */
static void condition_all(const struct shard *s, struct shard_reply_condition *condition)
{
    const uint64_t last = s->next_index.v - 1;

    if (condition->index.v < last) condition->index.v = last;
    condition->saw = condition->index;
}

/* The end of an answer about watches.  To one whose position is lost nothing was shown: its
 * session is as far as it was, and learns of the loss by what it reads next. */
static void condition_watches(const struct shard *s, const struct shard_request *q,
                              struct shard_reply_condition *condition)
{
    condition_all(s, condition);
    if (watches_lost(s, q)) condition->saw.v = 0;
}

static bool reaches_keys(const struct shard_request *q)
{
    for (uint32_t i = 0; i < q->n_commands; i++)
        if (command_reaches_keys(q->commands[i])) return true;
    return false;
}

/* It changes little, and is never taken back. */
static bool is_plain(const struct shard_request *q)
{
    if (q->exec || q->n_commands != 1) return false;
    const struct command *c = q->commands[0];
    switch ((int)c->id) {
    case COMMAND_SET:
    case COMMAND_SETEX:
    case COMMAND_PSETEX:
    case COMMAND_LMOVE:
    case COMMAND_RPOPLPUSH:
    case COMMAND_BLPOP:
    case COMMAND_BRPOP:
    case COMMAND_BLMOVE:
    case COMMAND_BRPOPLPUSH: return true;
    default: return (c->flags & (CF_FAST | CF_LOCK | CF_FANOUT)) == CF_FAST;
    }
}

/* The plain requests of a turn share one entry: it is one record in the log and in messages, and stages each page
 * of a collection once.  But who watches keys tells changes by entries, and what a script did may have to be taken
 * back alone.
 *
 * At a site all others share it, too.  There an entry has one dot, and clients tell versions by their dots. */
static bool may_share(struct shard *s, const struct shard_request *q)
{
    if (q->lent != NULL || q->n_watches > 0) return false;
    if (s->site == NULL) return is_plain(q);
    return !reaches_keys(q) && lock_fences(s, q) == ERROR_NONE &&
           (!site_names_versions(q) || s->config.bugs.one_dot);
}

static void run_shared(struct shard *s, const struct shard_request *q,
                       struct reply *reply, struct shard_reply_condition *condition,
                       bool may_write_now)
{
    if (s->open && (s->site == NULL || s->site->now.ms == q->now.ms))
        s->seen.v = s->saw.v = 0;
    else
        evaluation_begin(s, q->now);

    const size_t before = s->entry.len;
    notifications_begin(s);
    if (s->site != NULL) s->site->stands = true;
    (void)run_commands(s, q, reply, may_write_now);
    if (s->site != NULL) s->site->stands = false;
    *condition = (struct shard_reply_condition){.term = s->lead_term};
    const bool wrote = s->entry.len != before || s->entry_block != NULL;
    if (UNLIKELY(s->events != NULL)) notifications_hold(s, wrote);
    if (!wrote) {
        condition_read(s, q->read, condition);
        return;
    }
    condition_write(s, condition);
    s->open = true;
    if (s->entry.len > SHARED_BYTES || s->entry_block != NULL) evaluation_close(s);
}

bool evaluation_dedup(struct shard *s, const struct shard_request *q, struct reply *reply)
{
    /* The answer whole, and the request as it came: both are looked at once more. */
    const size_t start = reply->out->len;
    struct shard_request plain = *q;
    plain.far = NULL;
    const bool hold = evaluation_run(s, &plain, reply, true);
    if (s->refused != SHARD_TAKEN || !hold) return hold;
    const struct bytes answer = {reply->out->at + start, reply->out->len - start};
    dedup_record(s, q, reply->version, answer);
    return true;
}

/* A request with an id that may write: carried out once. */
static enum shard_refusal run_once(struct shard *s, const struct shard_request *q,
                                   struct reply *reply,
                                   struct shard_reply_condition *condition)
{
    if (s->site != NULL && s->site->strict) {
        *condition = (struct shard_reply_condition){0};
        reply_error(reply, error_row(ERROR_STRICT_REQUEST)->text);
        return SHARD_TAKEN;
    }
    const size_t start = reply->out->len;
    evaluation_begin(s, q->now);
    if (dedup_again(s, q, reply)) {
        /* The item that it saw is true for ever once it is committed, whoever leads by
         * then. */
        evaluation_end(s, READ_ANY, condition);
        /* The first execution may still be uncommitted.  WAIT counts its copies. */
        condition->wrote = condition->index.v != 0 || reply->out->at[start] != '-';
        return SHARD_TAKEN;
    }
    if (!dedup_room(s)) return SHARD_DEDUP_FULL;
    if (lock_parks(s, q)) return SHARD_PARKED;

    const bool hold = evaluation_dedup(s, q, reply);
    if (s->refused != SHARD_TAKEN) return s->refused;
    evaluation_end(s, q->read, condition);
    if (!hold) condition_watches(s, q, condition);
    return SHARD_TAKEN;
}

/* As run_once(), for one of several shards. */
static enum txn_vote try_once(struct shard *s, const struct shard_request *q,
                              struct reply *reply)
{
    const size_t start = reply->out->len;

    if (dedup_again(s, q, reply))
        return reply->out->at[start] == '-' ? TXN_REFUSED : TXN_KNOWN;
    if (dedup_room(s)) return TXN_YES;
    reply_error(reply, error_row(ERROR_REQUEST_FULL)->text);
    return TXN_REFUSED;
}

static bool is_as_expected(struct bytes expects, struct bytes replies)
{
    struct cursor in = cursor_of(expects), rest = cursor_of(replies);
    struct bytes expected, reply = {NULL, 0};
    uint32_t number, next = 0;

    while (get_u32(&in, &number) && get_blob(&in, &expected)) {
        while (next <= number && reply_read_whole(&rest, &reply))
            next++;
        if (next != number + 1 || !bytes_equal(reply, expected)) return false;
    }
    return true;
}

static enum txn_vote try_run(struct shard *s, const struct shard_request *q,
                             struct reply *reply)
{
    const enum error_code fenced = lock_fences(s, q);
    const size_t start = reply->out->len;

    if (fenced != ERROR_NONE) {
        reply_error(reply, error_row(fenced)->text);
        return TXN_REFUSED;
    }
    if (!watches_hold(s, q)) return TXN_CHANGED;
    if (!run_commands(s, q, reply, true)) return TXN_REFUSED;
    const struct bytes replies = {reply->out->at + start, reply->out->len - start};
    if (!is_as_expected(q->expects, replies)) {
        undo(s, q, reply->out, start, start);
        return TXN_OTHER;
    }
    if (q->dedup.len > 0) dedup_record(s, q, reply->version, replies);
    return TXN_YES;
}

enum txn_vote evaluation_try(struct shard *s, const struct shard_request *q,
                             struct reply *reply, struct buf *effects)
{
    evaluation_begin(s, q->now);
    enum txn_vote vote = q->dedup.len > 0 ? try_once(s, q, reply) : TXN_YES;
    if (vote == TXN_YES) vote = try_run(s, q, reply);
    if (vote != TXN_YES || !has_effects(s)) return vote;
    const struct bytes payload = entry_payload(s);
    buf_put(effects, payload.at, payload.len);
    store_unstage(s->store, s->next_index);
    entry_end(s);
    return TXN_YES;
}

/* Whether the answer has to prove something that this leader has no time for any more. */
static bool reads_too_late(const struct shard *s, enum policy_read read)
{
    return (read == READ_LINEARIZABLE || read == READ_LEASE) && !raft_may_read(s->raft);
}

/* FCALL must not run older code than this server had before its last start. */
static bool calls_stale_function(const struct shard *s, const struct shard_request *q)
{
    if (LIKELY(s->config.scripts == NULL || !s->config.scripts->functions_stale))
        return false;
    for (uint32_t i = 0; i < q->n_commands; i++)
        if (command_is_fcall(q->commands[i])) return true;
    return false;
}

/* Returns whether the request has a script that must wait for the next event loop iteration. */
static bool must_yield(const struct shard *s, const struct shard_request *q)
{
    if (LIKELY(s->config.scripts == NULL || !scripts_must_yield(s->config.scripts)))
        return false;
    for (uint32_t i = 0; i < q->n_commands; i++)
        if (command_is_script(q->commands[i])) return true;
    return false;
}

enum shard_refusal evaluation_may_run(struct shard *s, const struct shard_request *q)
{
    enum shard_refusal refusal = may_serve(s);
    if (refusal == SHARD_TAKEN) refusal = may_see(s, q);
    if (refusal != SHARD_TAKEN) return refusal;
    if (close_refuses(s, q)) return SHARD_CLOSED;
    if (calls_stale_function(s, q)) return SHARD_BEHIND;
    return txn_makes_wait(s, q) ? SHARD_CLAIMED : SHARD_TAKEN;
}

/* The claims of others count, but for the simulator's bugs. */
static enum shard_refusal may_run(struct shard *s, const struct shard_request *q)
{
    const enum shard_refusal refusal = evaluation_may_run(s, q);
    const struct txn_bugs *bugs = &s->config.txn_bugs;
    const bool passes = writes(q) ? bugs->overwrite : bugs->look && q->n_watches > 0;

    return refusal == SHARD_CLAIMED && passes ? SHARD_TAKEN : refusal;
}

enum shard_refusal shard_run(struct shard *s, const struct shard_request *q,
                             struct reply *reply, struct shard_reply_condition *condition)
{
    /* A process that stood still for a while gets its requests before the shard is stepped: by
     * the time of the last step a lease would seem to hold that ran out meanwhile. */
    if (q->at.ns > s->now.ns) s->now = q->at;
    enum shard_refusal refusal = may_run(s, q);
    if (refusal != SHARD_TAKEN) return refusal;
    if (must_yield(s, q)) return SHARD_BUSY;
    if (UNLIKELY(s->acceptor != NULL)) return acceptor_run(s, q, reply, condition);
    if (s->site != NULL && site_lacks(s, q)) return SHARD_BEHIND;
    bool may_write_now = true;
    refusal = may_write(s, q);
    if (refusal != SHARD_TAKEN) {
        if (writes(q) || shard_sees_deadline(s, q)) return refusal;
        if (reads_too_late(s, q->read)) return SHARD_BUSY;
        may_write_now = false; /* a read goes on */
    }
    if (q->dedup.len > 0 && writes(q)) return run_once(s, q, reply, condition);
    if (lock_parks(s, q)) return SHARD_PARKED;
    if (may_share(s, q)) {
        run_shared(s, q, reply, condition, may_write_now);
        return SHARD_TAKEN;
    }
    evaluation_begin(s, q->now);
    /* A script may have to be evaluated anew, and then the request must be as it came. */
    s->lent = q->lent != NULL && reaches_keys(q) ? NULL : q->lent;
    s->lent_at = q->lent_at;
    const bool hold = evaluation_run(s, q, reply, may_write_now);
    s->lent = NULL;
    if (s->refused != SHARD_TAKEN) return s->refused;
    evaluation_end(s, q->read, condition);
    if (!hold) condition_watches(s, q, condition);
    return SHARD_TAKEN;
}

enum shard_refusal shard_may_run(struct shard *s, const struct shard_request *q)
{
    return may_run(s, q);
}

const struct view *shard_view(struct shard *s, struct wall now)
{
    if (!s->open || s->site != NULL) evaluation_begin(s, now);
    return &s->view;
}

void shard_await(struct shard *s, shard_staged_fn *staged, void *ctx)
{
    s->awaits = staged;
    s->awaits_ctx = ctx;
}

/* The end of a key is logged before WATCH tells it.  The next leader's clock may be behind ours: its client
 * would read the old value, and EXEC would find that nothing has changed since. */
static enum shard_refusal watched_may_end(struct shard *s, const struct shard_request *q)
{
    for (uint32_t i = 0; s->site == NULL && i < q->n_watches; i++)
        if (evaluation_is_past(s, q->watches[i].key, q->now))
            return shard_may_write(s, q);
    return SHARD_TAKEN;
}

enum shard_refusal shard_watch(struct shard *s, const struct shard_request *q,
                               struct log_index *changes,
                               struct shard_reply_condition *condition)
{
    const enum shard_refusal refusal = may_run(s, q);
    if (refusal != SHARD_TAKEN) return refusal;
    if (s->acceptor != NULL) return acceptor_watch(s, q, changes, condition);
    if (reads_too_late(s, READ_LINEARIZABLE)) return SHARD_BUSY;
    const enum shard_refusal ends = watched_may_end(s, q);
    if (ends != SHARD_TAKEN) return ends;
    evaluation_begin(s, q->now);
    for (uint32_t i = 0; s->site == NULL && i < q->n_watches; i++)
        (void)command_expire(&s->view, q->watches[i].key, q->now);
    const bool lost = watches_lost(s, q);
    for (uint32_t i = 0; i < q->n_watches; i++)
        changes[i] = lost ? (struct log_index){SHARD_CHANGE_NEVER}
                          : evaluation_change(s, q->watches[i].key, q->now);
    evaluation_end(s, READ_LINEARIZABLE, condition);
    condition_watches(s, q, condition);
    return SHARD_TAKEN;
}

uint64_t shard_unchanged(const struct shard *s, struct log_index *change)
{
    const struct log_index last = change->v != 0 ? *change : s->cleared;

    if (change->v == 0) change->v = SHARD_CHANGE_ABSENT | s->cleared.v;
    for (int i = 0; i < 2; i++)
        if (last.v <= s->moments[i].applied.v) return s->now.ns - s->moments[i].at.ns;
    return 0;
}

/* `applied`: before this turn. */
void evaluation_mark(struct shard *s, struct log_index applied)
{
    if (s->lead_term.v == 0 || s->now.ns < s->moments[1].at.ns + UNCHANGED_MS * MS_NS)
        return;
    s->moments[0] = s->moments[1];
    s->moments[1] = (struct shard_moment){s->now, applied};
}

enum shard_refusal shard_propose_effects(struct shard *s, struct bytes effects,
                                         struct shard_reply_condition *condition)
{
    const enum shard_refusal refusal = may_serve(s);
    if (refusal != SHARD_TAKEN) return refusal;
    static const struct shard_request none = {.n_commands = 0};
    const enum shard_refusal writing = may_write(s, &none);
    if (writing != SHARD_TAKEN) return writing;

    evaluation_begin(s, s->wall);
    if (s->site != NULL) site_stays_here(s);
    struct cursor in = cursor_of(effects);
    struct effect e;
    enum effect_result got;
    while ((got = effect_decode(&in, &e)) == EFFECT_OK)
        view_emit(s, &e);
    check(got == EFFECT_END);
    evaluation_end(s, READ_LINEARIZABLE, condition);
    return SHARD_TAKEN;
}

static bool is_due(struct shard *s, struct wall now)
{
    struct wall first;
    return store_next_deadline(s->store, &first) && first.ms < now.ms;
}

/* Collections that were deleted go bit by bit: until so much is staged. */
static void sweep_dead(struct shard *s, uint64_t staged_max)
{
    uint8_t copy[SYSTEM_KEY_MAX];
    struct bytes key;
    struct item item;

    while (store_count_staged(s->store) < staged_max && store_dead(s->store, &key)) {
        key.at = memcpy(copy, key.at, key.len); /* what the store gives is borrowed */
        shard_emit(s, &(struct effect){
                          .kind = EFFECT_SWEEP, .flags = EFFECT_SYSTEM, .key = key});
        if (s->config.counts != NULL && !store_find_system(s->store, key, &item))
            s->config.counts->swept++;
    }
}

bool shard_is_tidying(const struct shard *s)
{
    return s->tidying.v != 0;
}

bool shard_expire(struct shard *s, struct wall now, struct instant at)
{
    enum { KEYS_PER_ENTRY = 128, STEPS = 512, STAGED = 200 };
    const uint64_t staged_max = store_count_staged(s->store) + STAGED;
    uint32_t steps = STEPS;
    struct bytes key;
    dedup_age(s, at);
    if (s->tidying.v <= s->applied.v) s->tidying.v = 0;
    if (!s->ready || raft_may_propose(s->raft) != RAFT_PROPOSED) return false;
    if (s->site != NULL) return site_expire(s, now);
    if (s->acceptor != NULL) return acceptor_expire(s, now);
    const struct wall due = {now.ms -
                             1}; /* a deadline has passed when now is beyond it */
    if (shard_remembered(s) == 0 && !store_due(s->store, due, &steps, &key))
        return is_due(s, now);

    evaluation_begin(s, now);
    uint32_t gone = 0;
    for (uint32_t n = 0; n < KEYS_PER_ENTRY && store_due(s->store, due, &steps, &key);
         n += gone) {
        gone = txn_has_claimed(s, key) ? 0 : command_expire(&s->view, key, now);
        if (gone == 0) break;
    }
    if (!shard_is_tidying(s)) {
        sweep_dead(s, store_count_staged(s->store) + STAGED);
        if (store_count_staged(s->store) >= staged_max) s->tidying = s->next_index;
    }
    /* The further fields of that hash are not seen to be due before these are committed. */
    if (gone == FIELD_TTL_CUT_MAX) s->tidying = s->next_index;
    if (shard_is_tidying(s)) raft_hurry(s->raft);
    dedup_sweep(s);
    struct shard_reply_condition condition;
    evaluation_end(s, READ_ANY, &condition);
    return condition.wrote || is_due(s, now);
}

enum shard_condition_state shard_reply_condition(
    const struct shard *s, const struct shard_reply_condition *condition)
{
    if (condition->term.v == 0) return CONDITION_MET;
    if (condition->agreed) return acceptor_condition(s, condition);
    if (s->lead_term.v != condition->term.v) return CONDITION_LOST;
    if (condition->index.v > s->acked.v || condition->round > s->confirmed_round)
        return CONDITION_PENDING;
    return CONDITION_MET;
}

/* ---- positions of clients ---- */

struct shard_position shard_position_at(const struct shard *s, struct log_index index)
{
    if (s->site != NULL) return site_position(s);
    if (UNLIKELY(s->acceptor != NULL)) return acceptor_position(s, index);
    struct term term = raft_term_at(s->raft, index);

    if (term.v == 0) {
        index = raft_base(s->raft);
        term = raft_term_at(s->raft, index);
    }
    /* Under DURABILITY memory a power cut may take what was committed. */
    const bool settled = index.v <= s->applied.v && !s->unsynced;
    return (struct shard_position){index, term, settled};
}

/* A leader's log is what its answers come from; any other replica has what it shows.  That
 * two entries at one index are the same is told by their terms [RAFT 5.3]. */
enum shard_position_state shard_position(const struct shard *s,
                                         const struct shard_position *p)
{
    if (p->index.v == 0) return POSITION_HERE;
    if (s->site != NULL) return site_position_state(s, p);

    const struct term now = raft_term(s->raft);
    const bool settled = p->settled && term_epoch(p->term) == term_epoch(now);
    const struct log_index upto = s->ready ? raft_last(s->raft) : shard_shown(s);
    /* A later leader's log that lacks it: no majority had it, and nobody will have it. */
    const bool is_out = s->ready && !settled && p->term.v < now.v;
    if (p->term.v > now.v) return POSITION_AHEAD;
    if (p->index.v > upto.v) return is_out ? POSITION_LOST : POSITION_AHEAD;
    if (s->config.bug_position_index) return POSITION_HERE;

    const struct term term = raft_term_at(s->raft, p->index);
    if (term.v == p->term.v) return POSITION_HERE;
    if (term.v == 0) {
        /* Too old to be told by its own entry.  All behind the base is committed. */
        const bool same = raft_term_at(s->raft, raft_base(s->raft)).v == p->term.v;
        return settled || same ? POSITION_HERE : POSITION_LOST;
    }
    return p->index.v <= s->applied.v || is_out ? POSITION_LOST : POSITION_AHEAD;
}

/* ---- at a follower ---- */

bool shard_read_here(struct shard *s, const struct shard_request *q, struct reply *reply)
{
    if (close_refuses(s, q) || must_yield(s, q)) return false;
    if (!s->config.txn_bugs.read_here && txn_makes_wait(s, q)) return false;
    evaluation_begin(s, q->now);
    (void)run_commands(s, q, reply, false);
    check(s->entry.len == 0);
    return s->refused == SHARD_TAKEN;
}

uint64_t shard_read_round(struct shard *s, struct instant now)
{
    return raft_read(s->raft, RAFT_READ_ROUND, now);
}

enum shard_condition_state shard_round_done(const struct shard *s, uint64_t round)
{
    /* The first answer that covers the round: later ones have larger indexes. */
    for (uint32_t i = 0; i < s->n_rounds; i++) {
        if (s->rounds[i].round < round) continue;
        if (s->rounds[i].index.v == 0) return CONDITION_LOST;
        return s->rounds[i].index.v <= s->applied.v ? CONDITION_MET : CONDITION_PENDING;
    }
    return CONDITION_PENDING;
}

struct log_index shard_applied(const struct shard *s)
{
    return s->applied;
}

bool shard_is_fresh(const struct shard *s, struct instant now, uint64_t lag_max_ns)
{
    const struct raft_settings *clock = &s->config.raft;
    /* Our clock may be as slow as a lease allows for; then more time has passed. */
    const uint64_t slow_ns = clock->drift_ns == 0
                                 ? 0
                                 : lag_max_ns / (clock->election_ns / clock->drift_ns);
    struct raft_info info;
    raft_info(s->raft, &info);
    return info.fresh_ns != 0 && now.ns + slow_ns <= info.fresh_ns + lag_max_ns;
}

bool shard_regained(const struct shard *s)
{
    struct raft_info info;

    raft_info(s->raft, &info);
    return info.regained;
}

void shard_hurry(struct shard *s)
{
    raft_hurry(s->raft);
}

uint32_t shard_copies(const struct shard *s, const struct shard_position *p)
{
    if (s->lead_term.v == 0) return 0;
    if (s->site != NULL) return site_copies(s, p);
    struct raft_peer peer;
    uint32_t copies = 0;
    for (uint32_t i = 0; raft_peer(s->raft, i, &peer); i++)
        copies += peer.match.v >= p->index.v;
    return copies;
}
