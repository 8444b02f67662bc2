/* SPDX-License-Identifier: Apache-2.0 */
/* Prepares, commits and aborts a shard's part of cross-shard transactions. txn.h describes the
 * protocol. */
#include "shard/txn/txn.h"

#include <string.h>

#include "base/in_steps.h"
#include "base/mutation.h"
#include "data/feed/portable_item.h"
#include "meta/meta.h"
#include "shard/txn/claims.h"
#include "shard/txn/entry_time.h"
#include "shard/txn/hooks.h"
#include "shard/txn/mirror_portable.h"
#include "shard/txn/record.h"

enum { META_FEATURE_NUMBERED_RECORDS = 5 };

/* ---- PREPARED and DONE records in memory ---- */

static size_t open_txn_size(const struct open_txn *o)
{
    return sizeof *o + o->txn.groups.len + o->claims.len +
           txn_n_groups(&o->txn) * sizeof *o->has_reported;
}

static struct open_txn *find_by_record_key(struct shard *s, const struct txn_record_key *key)
{
    return key->number != 0 ? record_numbers_find(&s->txns->numbers, key->number)
                            : shard_txn_find(s, &key->id);
}

static void release_prepared_claims(struct shard *s, struct open_txn *o)
{
    claims_unlock_keys(s, o->claims);
    heap_remove(&s->txns->prepared, &o->by_time);
    claims_wake_waiters(s, o->claims);
}

/* Changes the PREPARED transaction `o` to DONE, if `value` is its whole DONE record. This is cheaper
 * than replacing `o`. */
static bool try_mark_done(struct shard *s, struct open_txn *o, struct bytes value,
                          struct log_index change)
{
    const struct txn_record_key key = txn_record_key_of(o);
    struct txn_record record;

    if (o->state != TXN_PREPARED || value.len == SYSTEM_VALUE_MAX ||
        !txn_parse_record(&key, value, &record) || record.state != TXN_DONE)
        return false;
    release_prepared_claims(s, o);
    o->state = TXN_DONE;
    o->change = change;
    o->time_ms = o->latest_ms = record.rest.len >= sizeof(uint64_t)
                                    ? (int64_t)load_u64le(record.rest.at)
                                    : 0;
    o->since = s->now;
    o->queried_at.ns = o->n_reported = 0;
    memset(o->has_reported, 0, txn_n_groups(&o->txn) * sizeof *o->has_reported);
    o->n_parts = 1;
    return true;
}

static void remove_open_txn(struct shard *s, struct open_txn *o, bool is_overwritten)
{
    hmap_remove(&s->txns->open_txns, txn_id_hash(&o->txn.id));
    if (o->record_number != 0) record_numbers_remove(&s->txns->numbers, o, is_overwritten);
    if (o->state == TXN_PREPARED) release_prepared_claims(s, o);
    mem_free(s->config.mem, o, open_txn_size(o));
}

static void add_open_txn(struct shard *s, struct txn_record_key key, struct bytes first_part,
                         struct log_index change, bool inherited)
{
    struct txn_record_reader r;
    const struct txn_record_head h = txn_record_open(&r, s, key, first_part);
    const struct entry_time times = txn_record_read_times(&r, h.state);
    const int64_t time_ms = times.is_level_5 ? times.commit_ms : 0;

    if (r.is_corrupt) {
        buf_free(&r.bytes);
        return;
    }
    const struct open_txn sizes = {.txn.groups.len = h.groups_len, .claims.len = h.claims_len};
    struct open_txn *o = mem_alloc_zeroed(s->config.mem, open_txn_size(&sizes));
    uint8_t *claims = o->storage + h.groups_len;

    *o = (struct open_txn){.txn = {h.id, {o->storage, h.groups_len}},
                           .state = h.state,
                           .change = change,
                           .time_ms = time_ms,
                           .latest_ms = time_ms,
                           .since = s->now,
                           .has_reported = (bool *)(claims + h.claims_len),
                           .is_in_doubt = inherited,
                           .record_number = key.number,
                           .n_parts = r.n_parts,
                           .claims = {claims, h.claims_len}};
    memcpy(o->storage, r.bytes.at + h.groups_at, h.groups_len);
    memcpy(claims, r.bytes.at + h.claims_at, h.claims_len);
    buf_free(&r.bytes);
    if (o->state == TXN_PREPARED) {
        claims_lock_keys(s, o->claims);
        heap_set(&s->txns->prepared, &o->by_time, (uint64_t)times.commit_ms);
    }
    if (key.number != 0) record_numbers_add(&s->txns->numbers, s->config.mem, o);
    const void *old = hmap_put(&s->txns->open_txns, txn_id_hash(&h.id), o);
    check(old == NULL);
}

void claims_init(struct shard *s)
{
    if (s->txns != NULL) return;
    s->txns = mem_alloc(s->config.mem, sizeof *s->txns);
    *s->txns = (struct shard_txns){.open_txns = hmap_new(s->config.mem),
                                   .reservations = hmap_new(s->config.mem),
                                   .locked_keys = hmap_new(s->config.mem),
                                   .blocked_ids = hmap_new(s->config.mem),
                                   .prepared = heap_new(s->config.mem),
                                   .waiters = hmap_new(s->config.mem),
                                   .key_queues = hmap_new(s->config.mem)};
}

void txn_free_state(struct shard *s)
{
    uint64_t at = 0;

    if (s->txns == NULL) return;
    heap_free(&s->txns->prepared);
    for (struct open_txn *o; (o = shard_txn_next(s, &at)) != NULL;)
        mem_free(s->config.mem, o, open_txn_size(o));
    reservations_free(s);
    claims_free_waiters(s);
    hmap_free(&s->txns->open_txns);
    record_numbers_free(&s->txns->numbers, s->config.mem);
    hmap_free(&s->txns->locked_keys);
    hmap_free(&s->txns->blocked_ids);
    mem_free(s->config.mem, s->txns, sizeof *s->txns);
    s->txns = NULL;
}

/* A transaction's record is stored in several numbered items. Only item 0 triggers an
 * update. It is written last and deleted last, so the other items are already in their
 * final state. */
void txn_on_effect(struct shard *s, struct log_index index, const struct effect *e, bool inherited)
{
    struct txn_record_key key;
    uint32_t part;

    if ((e->flags & EFFECT_SYSTEM) == 0 || !txn_parse_item_key(e->key, &key, &part) || part != 0)
        return;
    claims_init(s);
    struct open_txn *old = find_by_record_key(s, &key);
    if (old != NULL && try_mark_done(s, old, e->value, index)) return;
    if (old != NULL) remove_open_txn(s, old, e->kind == EFFECT_PUT);
    if (e->kind == EFFECT_PUT) add_open_txn(s, key, e->value, index, inherited);
}

void txn_rebuild_state(struct shard *s)
{
    struct key_walk w = system_kind_walk(SYSTEM_TXN);
    struct bytes key;
    struct item item;

    txn_free_state(s);
    while (store_walk(s->store, &w, &key, &item)) {
        const struct log_index change = item.changed_at_index;
        struct txn_record_key record_key;
        uint32_t part;
        if (!txn_parse_item_key(key, &record_key, &part) || part != 0) continue;
        claims_init(s);
        add_open_txn(s, record_key, BYTES_OF(""), change, true);
    }
}

/* ---- preparing ---- */

static size_t txn_bytes_max(const struct shard *s)
{
    return shard_has_feature(s, META_FEATURE_TXN_RESERVATIONS) ? TXN_BYTES_MAX : TXN_LEVEL_3_BYTES;
}

/* Returns the key for a new record, and sets `old_parts` to the number of items of the finished
 * record that it overwrites. */
static struct txn_record_key choose_record_key(struct shard *s, const struct txn_id *id,
                                               uint32_t *old_parts)
{
    *old_parts = 0;
    if (!shard_has_feature(s, META_FEATURE_NUMBERED_RECORDS))
        return (struct txn_record_key){.id = *id};
    claims_init(s);
    const uint32_t number = record_numbers_choose(&s->txns->numbers);
    const struct open_txn *old = record_numbers_find(&s->txns->numbers, number);
    if (old != NULL) *old_parts = old->n_parts;
    return (struct txn_record_key){number, *id};
}

static void emit_prepared_record(struct shard *s, const struct txn *txn, struct bytes claims,
                                 struct bytes effects, struct wall_time now)
{
    /* Store the keyspace events in the transaction's PREPARED record, so that any leader
     * that commits the transaction can send them. */
    const bool stores_events = s->notify.events != NULL &&
                               s->notify.events->out.len <= txn_bytes_max(s);
    const struct bytes events = stores_events ? buf_bytes(&s->notify.events->out) : BYTES_OF("");
    struct buf record = buf_new(mem_temporary(s->config.mem));
    uint32_t old_parts;
    const struct txn_record_key key = choose_record_key(s, &txn->id, &old_parts);

    buf_reserve(&record,
                TXN_FIXED_BYTES_MAX + txn->groups.len + claims.len + events.len + effects.len);
    txn_record_encode_header(&record, txn, TXN_PREPARED, key.number != 0);
    buf_put_u32(&record, (uint32_t)(claims.len / sizeof(uint64_t)));
    buf_put_in_steps(&record, claims);
    buf_put_u32(&record, (uint32_t)events.len);
    buf_put(&record, events.at, events.len);
    entry_time_encode(s, &record, NULL);
    buf_put_in_steps(&record, effects);
    s->ops->begin_entry(s, now);
    txn_record_emit(s, key, &record, old_parts);
    buf_free(&record);
}

static bool can_add_open_txn(const struct shard *s, const struct txn_id *id)
{
    return s->txns == NULL || (s->txns->open_txns.count < TXN_OPEN_MAX &&
                               hmap_find(&s->txns->open_txns, txn_id_hash(id)) == NULL);
}

static bool is_id_blocked(const struct shard *s, const struct txn_id *id)
{
    return s->txns != NULL && hmap_find(&s->txns->blocked_ids, txn_id_hash(id)) != NULL;
}

/* The arguments of shard_txn_prepare() or shard_txn_resolve(). An evaluation in steps (steps.h) may
 * use them before its first suspension, and after steps_await_retry(). */
struct txn_call {
    const struct txn *txn;
    enum txn_vote *vote;
    const struct txn_id *id;
    bool commits;
    int64_t commit_ms;
};

/* Implements steps_fn for shard_txn_prepare(). */
static enum shard_refusal prepare_txn(struct shard *s, const struct shard_request *q,
                                      struct reply *reply, struct shard_reply_condition *condition,
                                      bool may_write_now)
{
    const size_t before = reply->out->len;
    struct buf claims = buf_new(mem_temporary(s->config.mem)), effects = claims, groups = claims;
    struct txn txn = *s->eval.txn_call->txn;

    (void)may_write_now;
    if (s->view.is_in_steps) {
        buf_put(&groups, txn.groups.at, txn.groups.len);
        txn.groups = buf_bytes(&groups);
    }
    enum txn_vote vote = s->ops->vote_on_txn(s, q, reply, &effects);
    if (s->eval.refusal != SHARD_ACCEPTED) return s->eval.refusal;
    *condition = (struct shard_reply_condition){0};
    if (vote == TXN_VOTE_YES)
        claims_collect(s, q, &claims, s->view.is_in_steps);
    else
        s->ops->end_entry(s, READ_LINEARIZABLE, condition);
    if (claims.len + effects.len > txn_bytes_max(s)) vote = TXN_VOTE_TOO_LARGE;
    if (vote == TXN_VOTE_YES) {
        emit_prepared_record(s, &txn, buf_bytes(&claims), buf_bytes(&effects), q->now);
        s->ops->end_entry(s, READ_ANY, condition);
    } else if (vote == TXN_VOTE_WATCH_CHANGED || vote == TXN_VOTE_TOO_LARGE) {
        reply->out->len = before;
    }
    if (s->view.is_in_steps) s->ops->await_retry(s);
    buf_free(&groups);
    buf_free(&claims);
    buf_free(&effects);
    *s->eval.txn_call->vote = vote;
    return vote != TXN_VOTE_YES && s->ops->delays_for_corruption(s) ? SHARD_BUSY : SHARD_ACCEPTED;
}

static enum shard_refusal check_can_prepare(struct shard *s, const struct shard_request *q,
                                            const struct txn_id *id)
{
    enum shard_refusal refusal = s->ops->check_can_run(s, q);
    if (refusal == SHARD_ACCEPTED) refusal = s->ops->check_can_write(s, q);
    if (refusal != SHARD_ACCEPTED) return refusal;
    if (is_id_blocked(s, id)) return SHARD_NOT_LEADER;
    return can_add_open_txn(s, id) ? SHARD_ACCEPTED : SHARD_BACKLOG_FULL;
}

enum shard_refusal shard_txn_prepare(struct shard *s, const struct shard_request *q,
                                     const struct txn *txn, struct reply *reply,
                                     struct shard_reply_condition *condition, enum txn_vote *vote)
{
    struct reservation *own = reservation_of_request(s, q);

    if (q->monotonic_now.ns > s->now.ns) s->now = q->monotonic_now;
    if (own != NULL) reservation_suspend(s, own);
    struct txn_call call = {.txn = txn, .vote = vote};
    enum shard_refusal refusal = check_can_prepare(s, q, &txn->id);
    s->eval.txn_call = &call;
    if (s->ops->awaits_retry(s, q->ticket)) {
        if (is_id_blocked(s, &txn->id) || shard_is_held_for_backup(s)) s->ops->cancel_steps(s);
        refusal = s->ops->complete_steps(s, q, reply, condition);
    } else if (refusal == SHARD_ACCEPTED && claims_to_reserve(q).len > 0) {
        *vote = TXN_VOTE_RESERVED;
        reservation_grant(s, q, reply, condition);
    } else if (refusal == SHARD_ACCEPTED) {
        refusal = s->ops->run_in_steps(s, q, reply, condition, true, prepare_txn);
    }
    s->eval.txn_call = NULL;
    if (own == NULL) return refusal;
    reservation_resume(s, own);
    if (refusal == SHARD_ACCEPTED && *vote == TXN_VOTE_YES)
        reservation_release(s, &q->reservation->id);
    return refusal;
}

/* ---- commit, abort and status queries ---- */

int64_t txn_prepared_ms(struct shard *s, const struct txn_id *id)
{
    struct txn_record_reader r;

    (void)txn_record_open(&r, s, txn_record_key_of(shard_txn_find(s, id)), BYTES_OF(""));
    const int64_t time_ms = txn_record_read_times(&r, TXN_PREPARED).time_ms;
    buf_free(&r.bytes);
    return time_ms;
}

int64_t txn_oldest_prepare_ms(const struct shard *s)
{
    const struct heap_node *oldest = s->txns != NULL ? heap_min(&s->txns->prepared) : NULL;

    return oldest != NULL ? (int64_t)oldest->key : INT64_MAX;
}

/* Opens a PREPARED record and loads all its items. Returns false if an item is corrupt.
 * Otherwise the caller must free r->bytes. */
static bool open_complete_record(struct txn_record_reader *r, struct shard *s,
                                 struct txn_record_key key)
{
    (void)txn_record_open(r, s, key, BYTES_OF(""));
    buf_reserve(&r->bytes, (size_t)(r->n_parts - r->n_loaded) * SYSTEM_VALUE_MAX);
    while (r->n_loaded < r->n_parts && !r->is_corrupt) {
        if (s->view.is_in_steps) coroutine_charge(s->config.mem, SYSTEM_VALUE_MAX / BYTES_PER_WORK);
        txn_record_load(r, r->bytes.len + 1);
    }
    if (r->is_corrupt) buf_free(&r->bytes);
    return !r->is_corrupt;
}

/* Starts the log entry that commits a transaction, by adding the effects stored in its PREPARED
 * record `r`. */
static void emit_prepared_effects(struct shard *s, const struct txn_record_reader *r,
                                  struct log_index prepared_index, int64_t commit_ms)
{
    struct bytes events;
    struct effect e;
    enum effect_result result;
    uint32_t n = 0;

    struct cursor in = cursor_of(buf_bytes(&r->bytes));
    in.at += r->at;
    check(get_u32(&in, &n) && get_bytes(&in, n, &events));
    if (s->notify.events != NULL) buf_put(&s->notify.events->out, events.at, events.len);
    const struct bytes effects = {in.at, cursor_remaining(&in)};
    const struct entry_time prepare = entry_time_decode(effects);
    entry_time_encode(s, &s->next_entry.buf,
                      &(struct entry_time){.commit_ms = max_i64(commit_ms, prepare.commit_ms),
                                           .prepared_ms = prepare.time_ms,
                                           .prepared_index = prepared_index});
    in = entry_effects_cursor(effects, NULL);
    while ((result = effect_decode(&in, &e)) == EFFECT_OK) {
        (effect_is_portable(&e) ? mirror_store_portable : s->ops->emit_effect)(s, &e);
        s->ops->charge_effect(s, &e);
    }
    check(result == EFFECT_END);
}

/* Implements steps_fn for shard_txn_resolve(). */
static enum shard_refusal resolve_txn(struct shard *s, const struct shard_request *q,
                                      struct reply *reply, struct shard_reply_condition *condition,
                                      bool may_write_now)
{
    const struct open_txn *o = shard_txn_find(s, s->eval.txn_call->id);
    const bool commit = s->eval.txn_call->commits;
    const int64_t commit_ms = s->eval.txn_call->commit_ms;
    const uint32_t parts = o->n_parts;
    const struct txn_record_key key = txn_record_key_of(o);
    struct txn_record_reader prepared;

    (void)reply, (void)may_write_now;
    s->ops->begin_entry(s, q->now);
    if (commit && !open_complete_record(&prepared, s, key)) return shard_check_can_log(s);
    struct buf done = buf_new(mem_temporary(s->config.mem));
    txn_record_encode_header(&done, &o->txn, TXN_DONE, key.number != 0);
    if (commit_ms != 0) buf_put_u64(&done, (uint64_t)commit_ms);
    if (commit) {
        if (!IS_MUTANT(s->config.mutant, time_ignores_resolved)) commit_clock_observe(s, commit_ms);
        emit_prepared_effects(s, &prepared, o->change, commit_ms);
        buf_free(&prepared.bytes);
    }
    if (s->view.is_in_steps) s->ops->await_retry(s);
    if (commit && !IS_MUTANT(s->config.mutant, txn_undone))
        txn_record_emit(s, key, &done, parts);
    else
        txn_record_clear_parts(s, key, 0, parts);
    s->ops->end_entry(s, READ_ANY, condition);
    if (commit)
        s->txns->commit_indexes[condition->index.v % COMMIT_INDEXES_MAX] = condition->index.v;
    buf_free(&done);
    return SHARD_ACCEPTED;
}

enum shard_refusal shard_txn_resolve(struct shard *s, const struct txn_id *id,
                                     enum txn_decision decision, int64_t commit_ms, uint64_t ticket,
                                     struct shard_reply_condition *condition)
{
    const struct shard_request q = {
        .now = s->wall, .ticket = ticket, .may_run_in_steps = ticket != 0};
    struct txn_call call = {.id = id, .commits = decision == TXN_COMMIT, .commit_ms = commit_ms};
    struct buf no_bytes = buf_new(s->config.mem);
    struct reply no_reply = {&no_bytes, 2};

    reservation_release(s, id);
    if (s->ops->awaits_retry(s, ticket)) return s->ops->complete_steps(s, &q, &no_reply, condition);
    enum shard_refusal refusal = shard_check_can_log(s);
    if (refusal != SHARD_ACCEPTED) return refusal;
    *condition = (struct shard_reply_condition){0};
    struct open_txn *o = shard_txn_find(s, id);
    if (o != NULL && decision == TXN_IN_DOUBT) o->is_in_doubt = true;
    if (o == NULL || o->state != TXN_PREPARED || decision == TXN_IN_DOUBT) return SHARD_ACCEPTED;

    const uint64_t work = (uint64_t)(o->n_parts - 1) * SYSTEM_VALUE_MAX / 2 + o->claims.len;
    s->eval.txn_call = &call;
    refusal = call.commits && s->ops->are_steps_advised(s, &q, work)
                  ? s->ops->start_steps(s, &q, &no_reply, condition, true, resolve_txn)
                  : resolve_txn(s, &q, &no_reply, condition, true);
    s->eval.txn_call = NULL;
    return refusal;
}

bool txn_is_commit_entry(const struct shard *s, struct log_index index)
{
    return s->txns != NULL && s->txns->commit_indexes[index.v % COMMIT_INDEXES_MAX] == index.v;
}

/* If the shard has no record and the asking shard is PREPARED, the id is first blocked
 * from being prepared in this term (C2 in txn.h). The reply then waits until a majority
 * confirms this leader, which proves that no newer leader has prepared the
 * transaction. */
enum shard_refusal shard_txn_query_state(struct shard *s, const struct txn_id *id, bool prepared,
                                         enum txn_state *state,
                                         struct shard_reply_condition *condition)
{
    const enum shard_refusal refusal = shard_check_can_log(s);
    if (refusal != SHARD_ACCEPTED) return refusal;
    if (!raft_may_confirm_reads(s->raft)) return SHARD_BUSY;

    const struct open_txn *o = shard_txn_find(s, id);
    struct item item;
    /* A replica whose PREPARED record is corrupt could not commit, and halts at this lookup. */
    if (o != NULL && o->state == TXN_PREPARED &&
        !txn_record_find_item(s, txn_record_key_of(o), 0, &item))
        check(shard_is_halted(s));
    if (shard_is_halted(s)) return shard_check_can_log(s);
    *state = o != NULL ? o->state : TXN_NO_RECORD;
    /* With ACK async, this reply does not wait for the Raft commit, so report PREPARED until the
     * last state change is applied. Otherwise the asking shard could see DONE and remove its
     * record. If a failover then undid DONE here, this shard would abort a committed
     * transaction. */
    if (o != NULL && o->change.v > s->applied.v && raft_is_ack_async(s->raft))
        *state = TXN_PREPARED;
    if (o == NULL && prepared && !IS_MUTANT(s->config.mutant, txn_unmarked)) {
        claims_init(s);
        hmap_put(&s->txns->blocked_ids, txn_id_hash(id), s->txns);
    }
    s->ops->begin_entry(s, s->wall);
    /* Unlike a read of a key, the reply must wait even for an entry that commits a transaction.
     * The asking shard removes its record after DONE, and could then not repeat the outcome. */
    if (o != NULL)
        s->eval.read_dependency = o->change;
    else
        s->ops->record_read(s, false, NULL);
    s->ops->end_entry(s, IS_MUTANT(s->config.mutant, txn_unproved) ? READ_ANY : READ_LINEARIZABLE,
                      condition);
    return SHARD_ACCEPTED;
}

enum shard_refusal shard_txn_remove_done(struct shard *s, const struct txn_id *ids, uint32_t n)
{
    const enum shard_refusal refusal = shard_check_can_log(s);
    if (refusal != SHARD_ACCEPTED) return refusal;

    s->ops->begin_entry(s, s->wall);
    for (uint32_t i = 0; i < n; i++) {
        const struct open_txn *o = shard_txn_find(s, &ids[i]);
        if (o != NULL && o->state == TXN_DONE)
            txn_record_clear_parts(s, txn_record_key_of(o), 0, o->n_parts);
    }
    shard_end_entry(s);
    return SHARD_ACCEPTED;
}

void shard_txn_mark_finished(struct shard *s, struct open_txn *o)
{
    check(o->state == TXN_DONE);
    if (o->record_number != 0) dlist_append(&s->txns->numbers.finished, &o->finished_link);
}

void txn_on_step_down(struct shard *s)
{
    if (s->txns == NULL) return;
    hmap_free(&s->txns->blocked_ids);
    memset(s->txns->commit_indexes, 0, sizeof s->txns->commit_indexes);
    reservations_free(s);
    txn_wake_waiters(s, true);
    claims_free_waiters(s);
}

/* ---- inspection ---- */

struct open_txn *shard_txn_find(const struct shard *s, const struct txn_id *id)
{
    struct open_txn *o = s->txns == NULL ? NULL : hmap_find(&s->txns->open_txns, txn_id_hash(id));

    return o != NULL && txn_id_equal(&o->txn.id, id) ? o : NULL;
}

int64_t shard_txn_time_ms(const struct shard *s, const struct txn_id *id)
{
    const struct open_txn *o = shard_txn_find(s, id);

    return o != NULL ? o->time_ms : 0;
}

struct open_txn *shard_txn_next(const struct shard *s, uint64_t *at)
{
    return s->txns != NULL ? hmap_next_value(&s->txns->open_txns, at) : NULL;
}

uint32_t shard_txn_count(const struct shard *s, uint32_t *prepared)
{
    *prepared = s->txns == NULL ? 0 : s->txns->prepared.count;
    return s->txns == NULL ? 0 : (uint32_t)s->txns->open_txns.count;
}

bool shard_txns_resolved_upto(const struct shard *s, struct log_index upto)
{
    uint64_t at = 0;

    if (s->txns == NULL || s->txns->prepared.count == 0) return true;
    for (const struct open_txn *o; (o = shard_txn_next(s, &at)) != NULL;)
        if (o->state == TXN_PREPARED && o->change.v <= upto.v) return false;
    return true;
}
