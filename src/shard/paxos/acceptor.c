/* SPDX-License-Identifier: Apache-2.0 */
/* The life cycle of a MODE paxos replica (acceptor), and the evaluation of client
 * requests. A bucket is a hash slot; acceptor.h defines the other terms. */
#include "shard/paxos/acceptor.h"

#include "base/hash.h"
#include "data/collection/field_ttl.h"
#include "meta/meta.h"
#include "shard/corruption.h"
#include "shard/rtt.h"

enum {
    SAVED_ACCEPTOR = 2, /* Format byte in a checkpoint. MODE multi uses 1. */
    EXPIRED_PER_ITERATION = 64,
    EXPIRED_STEPS = 512,
    /* This long after a key has expired, any server may acquire its hash slot to delete
     * the key. */
    STRAY_MS = 10000,
};

/* ---- creation, saving and membership ---- */

void acceptor_new(struct shard *s)
{
    struct mem *mem = s->config.mem;
    struct acceptor *a = mem_alloc_zeroed(mem, sizeof *a);
    struct paxos_config config = s->config.paxos;

    config.mem = mem;
    config.log = &acceptor_log;
    config.ctx = s;
    config.backpressure = s->config.raft.backpressure;
    a->core = paxos_new(&config);
    a->change = buf_new(mem);
    a->grown = buf_new(mem);
    a->size_bounds = hmap_new(mem);
    a->looks = buf_new(mem);
    a->scratch = buf_new(mem);
    s->acceptor = a;
}

void acceptor_free(struct shard *s)
{
    struct acceptor *a = s->acceptor;

    if (a == NULL) return;
    acceptor_sweep_end(s);
    paxos_free(a->core);
    buf_free(&a->change);
    buf_free(&a->grown);
    hmap_free(&a->size_bounds);
    buf_free(&a->looks);
    buf_free(&a->scratch);
    mem_free(s->config.mem, a->letters, a->letters_cap * sizeof *a->letters);
    mem_free(s->config.mem, a, sizeof *a);
    s->acceptor = NULL;
}

void acceptor_save(const struct shard *s, struct buf *out)
{
    (void)s;
    buf_put_u8(out, SAVED_ACCEPTOR);
}

/* Loads each hash slot's Paxos state from the store's system items. */
static void load(struct shard *s)
{
    const struct key_position end = system_kind_start(SYSTEM_ACCEPTOR + 1);
    struct key_position from = system_kind_start(SYSTEM_ACCEPTOR), at;
    uint32_t skip = 0;
    struct bytes key;
    struct item item;

    while (store_next_key(s->store, from, skip, &at, &key, &item) && at.v < end.v) {
        const bool ok = key.len == 3 &&
                        paxos_load(s->acceptor->core, acceptor_bucket_of(key), item.value);
        /* This server saved the hash slot's Paxos state itself, so that state must
         * decode. */
        check(ok);
        s->acceptor->n_records++;
        skip = at.v == from.v ? skip + 1 : 1;
        from = at;
    }
}

bool acceptor_open(struct shard *s, struct cursor saved)
{
    uint8_t kind;

    if (cursor_remaining(&saved) != 1 || !get_u8(&saved, &kind) || kind != SAVED_ACCEPTOR)
        return false;
    acceptor_new(s);
    load(s);
    return true;
}

bool shard_is_acceptor(const struct shard *s)
{
    return s->acceptor != NULL;
}

void shard_members(struct shard *s, uint64_t epoch, const struct server_id *ids, uint32_t n,
                   const struct server_id *old, uint32_t n_old)
{
    struct acceptor *a = s->acceptor;

    paxos_members(a->core, epoch, ids, n, old, n_old);
    /* A change ends as soon as a majority has all data. The other replicas, usually the
     * new one, must fetch the rest themselves, because no hash slot has an owner now. */
    if (a->members_change && n_old == 0 && acceptor_has_surveys(s))
        (void)shard_has_caught_up(s, s->now);
    a->members_change = n_old > 0;
}

bool shard_pause_writes(struct shard *s, uint64_t epoch, bool has_old)
{
    return paxos_pause(s->acceptor->core, epoch, has_old);
}

bool shard_has_pending_writes(const struct shard *s)
{
    return paxos_has_pending_writes(s->acceptor->core);
}

uint32_t shard_members_now(const struct shard *s, struct server_id ids[PAXOS_MEMBERS_MAX])
{
    return paxos_members_now(s->acceptor->core, ids);
}

struct paxos_info shard_agreement(const struct shard *s, struct instant now)
{
    return paxos_info(s->acceptor->core, now);
}

/* ---- requests ---- */

/* The hash slot (bucket) of a request's keys. `apart` means that the keys are in several
 * slots, which MODE paxos does not allow (B1 in acceptor.h). */
struct names {
    uint32_t bucket;
    bool any, apart;
};

static void name(struct names *n, struct bytes key)
{
    const uint32_t bucket = key_slot(key);

    n->apart = n->apart || (n->any && n->bucket != bucket);
    n->any = true;
    n->bucket = bucket;
}

static struct names names_of(const struct shard_request *q)
{
    struct names n = {.any = false};

    for (uint32_t i = 0; i < q->n_watches; i++)
        name(&n, q->watches[i].key);
    for (uint32_t i = 0; i < q->n_commands; i++) {
        uint32_t at = 0;
        while ((at = command_next_key(q->commands[i], at, q->args[i], q->n_args[i])) != 0)
            name(&n, q->args[i][at]);
    }
    return n;
}

bool acceptor_has_collections(const struct shard *s)
{
    const struct meta *m = s->config.meta;

    return m == NULL || m->cluster.feature >= META_FEATURE_PAXOS_TYPES;
}

bool acceptor_has(const struct shard *s, struct bytes key)
{
    return key_slot(key) == s->acceptor->bucket;
}

bool shard_prefetch(struct shard *s, struct bytes key, struct instant now)
{
    if (now.ns > s->now.ns) s->now = now;
    return paxos_prefetch(s->acceptor->core, key_slot(key), s->now);
}

static enum shard_refusal answer_with(struct shard *s, struct reply *reply, enum error_code o)
{
    shard_reply_error(s, reply, o, NULL);
    return SHARD_TAKEN;
}

static bool is_flush(const struct shard_request *q)
{
    return q->n_commands == 1 && q->commands[0]->id == COMMAND_FLUSHALL;
}

/* Returns whether a request with a CLIENT REQUEST id should be executed. If not, either
 * the request is a retry and its original reply was written, or s->refused is set because
 * the shard cannot store another id. */
static bool is_new(struct shard *s, const struct shard_request *q, struct reply *reply)
{
    if (dedup_repeat_reply(s, q, reply)) return false;
    if (!dedup_has_space(s)) s->refused = SHARD_DEDUP_FULL;
    return s->refused == SHARD_TAKEN;
}

/* Returns whether replies to writes may carry a MODE paxos position (hash slot and
 * ballot). An older server would misread that as an index in this replica's log. */
static bool gives_positions(const struct shard *s)
{
    const struct meta *m = s->config.meta;

    return m != NULL && m->cluster.feature >= META_FEATURE_COPIES;
}

void acceptor_begin_own(struct shard *s, struct wall_time now, uint32_t bucket)
{
    const struct paxos_stamp stamp = paxos_next(s->acceptor->core, bucket);

    evaluation_begin(s, now);
    acceptor_stamp(s, &stamp, true);
}

/* Evaluates a request as a write. The reply waits until a majority has the entry on disk.
 * A command that changes nothing still logs an entry, which proves that this server still
 * owns the hash slot. */
static enum shard_refusal run_write(struct shard *s, const struct shard_request *q,
                                    struct reply *reply, struct shard_reply_condition *condition)
{
    struct acceptor *a = s->acceptor;
    const enum shard_refusal refusal = shard_may_write(s, q);

    if (refusal != SHARD_TAKEN) return refusal;
    if (!paxos_owns(a->core, a->bucket, s->now)) return SHARD_BUSY;
    acceptor_begin_own(s, q->now, a->bucket);
    if (is_flush(q))
        acceptor_flush_bucket(s, reply);
    else if (q->dedup.len == 0)
        (void)evaluation_run(s, q, reply, true);
    else if (is_new(s, q, reply))
        (void)evaluation_dedup(s, q, reply);
    if (s->refused != SHARD_TAKEN) return s->refused;
    /* The request was undone together with the entry's stamp. Its error depends on the
     * data, so a majority must still confirm an entry. */
    if (s->entry.len == 0 && s->entry_block == NULL) acceptor_begin_own(s, q->now, a->bucket);
    const bool changes = a->changes;
    evaluation_end(s, READ_ANY, condition);
    *condition = (struct shard_reply_condition){.term = s->lead_term,
                                                .round = a->ticket,
                                                .ahead_bytes = condition->ahead_bytes,
                                                .agreed = a->ticket != 0,
                                                .wrote = changes};
    if ((changes || q->dedup.len > 0) && gives_positions(s)) condition->saw.v = a->bucket + 1;
    if (is_flush(q)) acceptor_flush_ahead(s);
    return SHARD_TAKEN;
}

/* Evaluates a read on the local state. The reply waits until a majority of the replicas
 * confirms that they have the same data. */
static enum shard_refusal run_read(struct shard *s, const struct shard_request *q,
                                   struct reply *reply, struct shard_reply_condition *condition)
{
    struct acceptor *a = s->acceptor;

    evaluation_begin(s, q->now);
    a->looks.len = 0;
    a->looking = true;
    a->needs_owner = false;
    a->walked_first = PAXOS_BUCKETS;
    a->walked_last = 0;
    (void)evaluation_run(s, q, reply, false);
    a->looking = false;
    if (a->needs_owner) return run_write(s, q, reply, condition);
    if (s->refused != SHARD_TAKEN) return s->refused;
    const bool has_keys = a->bucket != PAXOS_BUCKETS;
    if (a->walked_first <= a->walked_last) {
        const struct key_position own = acceptor_place(a->bucket);
        if (has_keys) acceptor_walked(s, own, &own);
        acceptor_confirm_range(s, q, a->walked_first, a->walked_last, condition);
    } else if (has_keys) {
        const uint64_t ticket = paxos_read(a->core, a->bucket, buf_bytes(&a->looks), s->now);
        *condition = (struct shard_reply_condition){
            .term = s->lead_term, .round = ticket, .agreed = true};
    }
    return SHARD_TAKEN;
}

static bool has_flag(const struct shard_request *q, uint32_t flag)
{
    for (uint32_t i = 0; i < q->n_commands; i++)
        if (q->commands[i]->flags & flag) return true;
    return false;
}

enum shard_refusal acceptor_run(struct shard *s, const struct shard_request *q, struct reply *reply,
                                struct shard_reply_condition *condition)
{
    const struct names names = names_of(q);
    const bool writes = has_flag(q, CF_WRITE);

    *condition = (struct shard_reply_condition){0};
    if (names.apart) return answer_with(s, reply, ERROR_BUCKETS);
    if (has_flag(q, CF_FANOUT) && !paxos_may_survey(s->acceptor->core)) return SHARD_BUSY;
    if (!names.any && is_flush(q) && acceptor_flush_meets_corruption(s, q)) return SHARD_CORRUPT;
    if (!names.any && is_flush(q))
        return acceptor_flush_skips(s, q, reply, condition) ? SHARD_TAKEN
                                                            : run_write(s, q, reply, condition);
    if (!names.any && writes) return answer_with(s, reply, ERROR_NEEDS_KEY);
    if (!names.any) {
        /* The request declares no keys, so a script in it may not access any. */
        s->acceptor->bucket = PAXOS_BUCKETS;
        return run_read(s, q, reply, condition);
    }
    s->acceptor->bucket = names.bucket;
    const bool ends = shard_sees_deadline(s, q) && s->config.paxos.without != RULE_EXPIRY_AGREED;
    return writes || q->settles || ends ? run_write(s, q, reply, condition)
                                        : run_read(s, q, reply, condition);
}

enum error_code shard_may_block(struct shard *s, const struct shard_request *q, enum item_type type)
{
    const struct names names = names_of(q);

    if (!acceptor_has_collections(s)) return ERROR_TYPES_VERSION;
    if (type == ITEM_STREAM) return ERROR_MANY_STREAM;
    s->acceptor->bucket = names.bucket;
    return names.apart ? ERROR_BUCKETS : ERROR_NONE;
}

enum shard_refusal shard_confirm_keys(struct shard *s, const struct shard_request *q,
                                      struct shard_reply_condition *condition)
{
    struct acceptor *a = s->acceptor;
    const bool writes = q->settles || shard_sees_deadline(s, q);
    const enum shard_refusal refusal = writes ? shard_may_write(s, q) : SHARD_TAKEN;
    const struct bytes *args = q->args[0];
    struct item item;

    if (refusal != SHARD_TAKEN) return refusal;
    if (writes && !paxos_owns(a->core, a->bucket, s->now)) return SHARD_BUSY;
    if (writes) acceptor_begin_own(s, q->now, a->bucket);
    a->looks.len = 0;
    a->looking = !writes;
    for (uint32_t at = 0; (at = command_next_key(q->commands[0], at, args, q->n_args[0])) != 0;)
        if (writes)
            (void)command_delete_if_expired(&s->view, args[at], q->now);
        else
            acceptor_saw(s, args[at], store_find(s->store, args[at], &item), &item);
    a->looking = false;
    if (writes) evaluation_end(s, READ_ANY, condition);
    /* An earlier attempt may have acquired the hash slot for an element that another
     * server has popped meanwhile. */
    paxos_yield(a->core, a->bucket, s->now);
    const uint64_t ticket = writes ? a->ticket
                                   : paxos_read(a->core, a->bucket, buf_bytes(&a->looks), s->now);
    *condition = (struct shard_reply_condition){
        .term = s->lead_term, .round = ticket, .agreed = true};
    return SHARD_TAKEN;
}

enum shard_condition_state acceptor_condition(const struct shard *s,
                                              const struct shard_reply_condition *condition)
{
    switch (paxos_outcome(s->acceptor->core, condition->round)) {
    case PAXOS_AGREED: return CONDITION_MET;
    case PAXOS_WAITS: return CONDITION_PENDING;
    case PAXOS_DISCARDED: return CONDITION_DISCARDED;
    case PAXOS_LOST: break;
    }
    return CONDITION_LOST;
}

/* WATCH records the local log index of each key's last change, so it needs no messages to
 * other acceptors. */
enum shard_refusal acceptor_watch(struct shard *s, const struct shard_request *q,
                                  struct log_index *changes,
                                  struct shard_reply_condition *condition)
{
    *condition = (struct shard_reply_condition){0};
    evaluation_begin(s, q->now);
    for (uint32_t i = 0; i < q->n_watches; i++)
        changes[i] = evaluation_change(s, q->watches[i].key, q->now);
    return corruption_makes_wait(s) ? SHARD_BUSY : SHARD_TAKEN;
}

void shard_condition_end(struct shard *s, const struct shard_reply_condition *condition)
{
    if (condition->agreed) paxos_drop(s->acceptor->core, condition->round);
}

/* ---- removing expired keys and old request ids ---- */

void acceptor_end_own(struct shard *s)
{
    struct shard_reply_condition condition;

    evaluation_end(s, READ_ANY, &condition);
    paxos_drop(s->acceptor->core, s->acceptor->ticket);
}

static void forget_end(struct shard *s)
{
    if (s->acceptor->forgets != PAXOS_BUCKETS) acceptor_end_own(s);
    s->acceptor->forgets = PAXOS_BUCKETS;
}

bool acceptor_forgets(struct shard *s, struct bytes key, struct log_index change)
{
    struct acceptor *a = s->acceptor;
    const uint32_t bucket = acceptor_bucket_of(key);

    if (bucket == a->forgets) return true;
    /* End the current log entry first, because acquiring another hash slot logs an entry
     * of its own. */
    forget_end(s);
    if (!paxos_has(a->core, bucket) &&
        (change.v > s->ages.older.v || !paxos_owns(a->core, bucket, s->now)))
        return false;
    acceptor_begin_own(s, s->wall, bucket);
    a->forgets = bucket;
    return true;
}

/* Returns whether this server should delete an expired key. Normally the hash slot's
 * owner does. After STRAY_MS any server may acquire the hash slot, in case it has no
 * active owner. */
static bool is_ours(struct shard *s, struct bytes key, struct wall_time now)
{
    const uint32_t bucket = key_slot(key);
    struct item item;

    if (paxos_has(s->acceptor->core, bucket)) return true;
    return store_find(s->store, key, &item) &&
           item_has_expired_data(&item, (struct wall_time){now.ms - STRAY_MS}) &&
           paxos_owns(s->acceptor->core, bucket, s->now);
}

bool acceptor_expire(struct shard *s, struct wall_time now)
{
    struct acceptor *a = s->acceptor;
    uint32_t steps = EXPIRED_STEPS;
    struct bytes key;
    uint32_t n = 0;

    while (n < EXPIRED_PER_ITERATION &&
           store_next_expired_key(s->store, (struct wall_time){now.ms - 1}, &steps, &key) &&
           is_ours(s, key, now)) {
        acceptor_begin_own(s, now, key_slot(key));
        const uint32_t gone = command_delete_if_expired(&s->view, key, now);
        if (gone == 0) break;
        acceptor_end_own(s);
        /* The hash may have more expired fields, so request another pass. */
        if (gone == FIELD_TTL_CUT_MAX) s->tidying = s->next_index;
        n += gone;
    }
    a->forgets = PAXOS_BUCKETS;
    dedup_sweep(s);
    forget_end(s);
    return n > 0;
}

/* ---- messages between acceptors ---- */

void acceptor_peer(struct shard *s, struct server_id peer, bool lost, bool up)
{
    if (lost) paxos_peer_lost(s->acceptor->core, peer);
    if (up) paxos_peer_up(s->acceptor->core, peer);
}

bool acceptor_receive(struct shard *s, struct server_id from, struct bytes body,
                      struct block *block, bool has_room)
{
    struct acceptor *a = s->acceptor;

    /* Drop the message if this replica has not finished starting. The sender will
     * retransmit. */
    if (!s->ready) return true;
    a->had_room = has_room;
    a->refuses = !has_room;
    const bool ok = paxos_receive(a->core, from, body, block, s->now);
    a->refuses = false;
    return ok;
}

static void count(struct shard *s)
{
    struct paxos_counts *old = &s->acceptor->counted, *all = &s->config.counts->paxos;
    const struct paxos_counts now = shard_agreement(s, s->now).counts;

    all->taken += now.taken - old->taken;
    all->ballot_conflicts += now.ballot_conflicts - old->ballot_conflicts;
    all->writes += now.writes - old->writes;
    all->reads += now.reads - old->reads;
    all->trips += now.trips - old->trips;
    all->again += now.again - old->again;
    *old = now;
}

void acceptor_on_iteration(struct shard *s, struct shard_out *out)
{
    struct acceptor *a = s->acceptor;
    struct paxos_out p;

    if (!s->ready) return;
    const struct log_index logged = raft_last(s->raft);
    const struct meta *m = s->config.meta;
    const struct paxos_network network = {.rtt_ns = shard_rtt_ns(s),
                                          .has_turns = m == NULL || m->cluster.feature >=
                                                                        META_FEATURE_PAXOS_TURNS};
    paxos_begin_iteration(a->core, &network, s->now);
    paxos_durable(a->core, s->applied);
    acceptor_catch_up_on_iteration(s);
    acceptor_sweep_on_iteration(s);
    a->refuses = !a->had_room && paxos_has_backlog(a->core);
    paxos_end_iteration(a->core, s->now, &p);
    a->refuses = false;
    a->work = 0;
    /* Run another iteration to write new entries to the WAL, or to look at the outcome of
     * a survey. */
    if (raft_last(s->raft).v > logged.v ||
        (p.progressed && (a->catch_up.aim.ns != 0 || a->sweep.active)))
        out->wake = s->now;
    if (s->config.counts != NULL) count(s);
    if (p.n_msgs > a->letters_cap) {
        a->letters = mem_resize(s->config.mem, a->letters, a->letters_cap * sizeof *a->letters,
                                p.n_msgs * sizeof *a->letters);
        a->letters_cap = p.n_msgs;
    }
    for (uint32_t i = 0; i < p.n_msgs; i++)
        a->letters[i] = (struct causal_msg){p.msgs[i].to, p.msgs[i].body, p.msgs[i].far};
    out->letters = a->letters;
    out->n_letters = p.n_msgs;
    out->progressed = out->progressed || p.progressed;
    if (p.wake.ns != 0 && (out->wake.ns == 0 || p.wake.ns < out->wake.ns)) out->wake = p.wake;
}
