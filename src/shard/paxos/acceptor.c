/* SPDX-License-Identifier: Apache-2.0 */
/* The life cycle of a MODE paxos replica (acceptor), and the evaluation of client requests.
 * acceptor.h defines the terms. */
#include "shard/paxos/acceptor.h"

#include "base/hash.h"
#include "base/mutation.h"
#include "data/type.h"
#include "meta/meta.h"
#include "replication/paxos/witness.h"
#include "shard/rtt.h"

enum {
    SAVED_ACCEPTOR = 2, /* Format byte in a checkpoint. MODE multi uses 1. */
    HELD_MESSAGES_BYTES_MAX = 16 << 20,
};

/* ---- creation, saving and membership ---- */

void acceptor_new(struct shard *s)
{
    struct mem *mem = s->config.mem;
    struct acceptor *a = mem_alloc_zeroed(mem, sizeof *a);
    struct paxos_config config = s->config.paxos;

    config.mem = mem;
    config.log = &acceptor_log_callbacks;
    config.ctx = s;
    config.backpressure = s->config.raft.backpressure;
    a->core = paxos_new(&config);
    a->encoded_ballot = buf_new(mem);
    a->grown_keys = buf_new(mem);
    a->size_bounds = hmap_new(mem);
    a->lookups = buf_new(mem);
    a->scratch = a->held_messages = buf_new(mem);
    s->acceptor = a;
    mode_select(s, &shard_paxos_mode);
}

void acceptor_free(struct shard *s)
{
    struct acceptor *a = s->acceptor;

    acceptor_sweep_cancel(s);
    acceptor_free_deferred_keys(s);
    paxos_free(a->core);
    buf_free(&a->encoded_ballot);
    buf_free(&a->grown_keys);
    hmap_free(&a->size_bounds);
    buf_free(&a->lookups);
    buf_free(&a->scratch);
    buf_free(&a->held_messages);
    mem_free(s->config.mem, a->out_msgs, a->out_msgs_cap * sizeof *a->out_msgs);
    mem_free(s->config.mem, a, sizeof *a);
    s->acceptor = NULL;
}

void acceptor_save(struct shard *s, struct buf *out)
{
    (void)s;
    buf_put_u8(out, SAVED_ACCEPTOR);
}

/* Loads each hash slot's Paxos state from the store's system items. */
static void load_slot_states(struct shard *s)
{
    struct key_walk w = system_kind_walk(SYSTEM_ACCEPTOR);
    struct bytes key;
    struct item item;

    while (store_walk(s->store, &w, &key, &item)) {
        const bool ok = key.len == 3 &&
                        paxos_restore_slot(s->acceptor->core, acceptor_slot_of_system_key(key),
                                           item.value);
        /* This server saved the hash slot's Paxos state itself, so that state must
         * decode. */
        check(ok);
        s->acceptor->n_slot_records++;
    }
}

bool acceptor_load_checkpoint(struct shard *s, struct cursor saved)
{
    uint8_t kind;

    if (cursor_remaining(&saved) != 1 || !get_u8(&saved, &kind) || kind != SAVED_ACCEPTOR)
        return false;
    acceptor_new(s);
    load_slot_states(s);
    return true;
}

void shard_set_paxos_members(struct shard *s, uint64_t epoch, const struct server_id *ids,
                             uint32_t n, const struct server_id *old, uint32_t n_old)
{
    struct acceptor *a = s->acceptor;

    acceptor_check_for_adoption(s);
    paxos_set_members(a->core, epoch, ids, n, old, n_old);
    /* A membership change ends as soon as a majority has all data. The other replicas, usually the
     * new one, must fetch the missing writes themselves, because no hash slot has an owner now. */
    if (a->is_changing_members && n_old == 0 && acceptor_supports_surveys(s))
        (void)shard_has_caught_up(s, s->now);
    a->is_changing_members = n_old > 0;
}

bool shard_pause_writes(struct shard *s, uint64_t epoch, bool has_old)
{
    return paxos_pause_writes(s->acceptor->core, epoch, has_old);
}

bool shard_has_pending_writes(const struct shard *s)
{
    return paxos_has_pending_writes(s->acceptor->core);
}

uint32_t shard_get_paxos_members(const struct shard *s, struct server_id ids[PAXOS_MEMBERS_MAX])
{
    return paxos_get_stable_members(s->acceptor->core, ids);
}

struct paxos_info shard_paxos_info(const struct shard *s, struct instant now)
{
    return paxos_info(s->acceptor->core, now);
}

/* ---- requests ---- */

/* The hash slot of a request's keys. MODE paxos does not allow keys in several slots (B1 in
 * acceptor.h). */
struct request_slot {
    uint32_t slot;
    bool has_keys, is_cross_slot;
};

static void add_key_slot(struct request_slot *n, struct bytes key)
{
    const uint32_t slot = key_slot(key);

    n->is_cross_slot = n->is_cross_slot || (n->has_keys && n->slot != slot);
    n->has_keys = true;
    n->slot = slot;
}

static struct request_slot hash_slot_of_request(const struct shard_request *q)
{
    struct request_slot n = {.has_keys = false};

    for (uint32_t i = 0; i < q->n_watches; i++)
        add_key_slot(&n, q->watches[i].key);
    for (uint32_t i = 0; i < q->n_commands; i++) {
        uint32_t at = 0;
        while ((at = command_next_key(q->commands[i], at, q->args[i], q->n_args[i])) != 0)
            add_key_slot(&n, q->args[i][at]);
    }
    return n;
}

bool acceptor_supports_collections(const struct shard *s)
{
    return shard_has_feature(s, META_FEATURE_PAXOS_COLLECTIONS);
}

bool acceptor_is_in_request_slot(const struct shard *s, struct bytes key)
{
    return key_slot(key) == s->acceptor->slot;
}

bool shard_acquire_slot_early(struct shard *s, struct bytes key, struct instant now)
{
    if (now.ns > s->now.ns) s->now = now;
    return !s->steps.is_suspended && paxos_prefetch_slot(s->acceptor->core, key_slot(key), s->now);
}

static enum shard_refusal accept_with_error(struct shard *s, struct reply *reply,
                                            enum error_code error)
{
    shard_reply_error(s, reply, error, NULL);
    return SHARD_ACCEPTED;
}

static bool is_flushall(const struct shard_request *q)
{
    return q->n_commands == 1 && q->commands[0]->id == COMMAND_FLUSHALL;
}

/* Returns whether a request with a CLIENT REQUEST id should be executed. If not, either
 * the request is a retry and its original reply was written, or s->eval.refusal is set because
 * the shard cannot store another id. */
static bool should_run_request_id(struct shard *s, const struct shard_request *q,
                                  struct reply *reply)
{
    if (dedup_repeat_reply(s, q, reply)) return false;
    if (!dedup_has_space(s)) s->eval.refusal = SHARD_DEDUP_FULL;
    return s->eval.refusal == SHARD_ACCEPTED;
}

/* Returns whether replies to writes may carry a MODE paxos position (hash slot and
 * ballot). An older server would misread that as an index in this replica's log. */
static bool supports_positions(const struct shard *s)
{
    const struct meta *m = s->config.meta;

    return m != NULL && m->cluster.feature_level >= META_FEATURE_COPIES;
}

void acceptor_begin_proposal(struct shard *s, struct wall_time now, uint32_t slot)
{
    const struct paxos_stamp stamp = paxos_next_stamp(s->acceptor->core, slot);

    evaluation_begin_entry(s, now);
    acceptor_stamp_entry(s, &stamp, true);
}

void acceptor_end_proposal(struct shard *s)
{
    shard_end_entry(s);
    paxos_ticket_release(s->acceptor->core, s->acceptor->ticket);
}

/* Returns whether a MODE paxos replica must catch up before it can find all inherited ids. All
 * inherited ids were written before the cutover or the promotion, so catching up once after that is
 * enough. A promotion changes the import token. */
static bool awaits_inherited_ids(struct shard *s)
{
    if (!dedup_may_have_inherited_ids(s)) return false;
    struct acceptor *a = s->acceptor;
    const uint64_t token = meta_shard(s->config.meta, s->config.group)->import_token;
    if (a->first_request_id_at.ns == 0 || a->import_token != token) a->first_request_id_at = s->now;
    a->import_token = token;
    return !shard_has_caught_up(s, a->first_request_id_at);
}

/* Evaluates a request as a write. The reply waits until a majority has the entry on disk.
 * A command that changes nothing still logs an entry, which proves that this server still
 * owns the hash slot. */
static enum shard_refusal run_write(struct shard *s, const struct shard_request *q,
                                    struct reply *reply, struct shard_reply_condition *condition)
{
    struct acceptor *a = s->acceptor;
    const enum shard_refusal refusal = shard_check_can_write(s, q);

    if (refusal != SHARD_ACCEPTED) return refusal;
    if (q->request_id.len > 0 && awaits_inherited_ids(s)) return SHARD_BUSY;
    if (!paxos_try_acquire(a->core, a->slot, s->now)) return SHARD_BUSY;
    acceptor_begin_proposal(s, q->now, a->slot);
    if (is_flushall(q))
        acceptor_flush_slot(s, reply);
    else if (q->request_id.len == 0)
        (void)evaluation_run_checked(s, q, reply, true);
    else if (should_run_request_id(s, q, reply))
        (void)evaluation_run_and_record_id(s, q, reply);
    if (s->eval.refusal != SHARD_ACCEPTED) return s->eval.refusal;
    /* If the request was undone, the entry's Paxos header is gone too, so start the entry again.
     * The error reply depends on the data, so a majority must still confirm an entry. */
    if (s->next_entry.buf.len == 0 && s->next_entry.block == NULL)
        acceptor_begin_proposal(s, q->now, a->slot);
    const bool changes = a->has_effects;
    evaluation_end_entry(s, READ_ANY, condition);
    *condition = (struct shard_reply_condition){.term = s->leader_term,
                                                .round = a->ticket,
                                                .uncommitted_bytes = condition->uncommitted_bytes,
                                                .is_paxos = a->ticket != 0,
                                                .wrote = changes};
    if ((changes || q->request_id.len > 0) && supports_positions(s))
        condition->reply_index.v = a->slot + 1;
    if (is_flushall(q)) acceptor_flush_next_slots(s);
    return SHARD_ACCEPTED;
}

/* Evaluates a read on the local state. The reply waits until a majority of the replicas
 * confirms that they have the same data. */
static enum shard_refusal run_read(struct shard *s, const struct shard_request *q,
                                   struct reply *reply, struct shard_reply_condition *condition)
{
    struct acceptor *a = s->acceptor;

    evaluation_begin_entry(s, q->now);
    a->lookups.len = 0;
    a->is_recording_lookups = true;
    a->needs_owner = false;
    a->scanned_first = PAXOS_SLOTS;
    a->scanned_last = 0;
    (void)evaluation_run_checked(s, q, reply, false);
    a->is_recording_lookups = false;
    if (a->needs_owner) return run_write(s, q, reply, condition);
    if (s->eval.refusal != SHARD_ACCEPTED) return s->eval.refusal;
    const bool has_keys = a->slot != PAXOS_SLOTS;
    if (a->scanned_first <= a->scanned_last) {
        const struct key_position own = hash_slot_start(a->slot);
        if (has_keys) acceptor_record_scan(s, own, &own);
        acceptor_confirm_range(s, q, a->scanned_first, a->scanned_last, condition);
    } else if (has_keys) {
        const uint64_t ticket = paxos_confirm_read(a->core, a->slot, buf_bytes(&a->lookups),
                                                   s->now);
        *condition = (struct shard_reply_condition){
            .term = s->leader_term, .round = ticket, .is_paxos = true};
    }
    return SHARD_ACCEPTED;
}

enum shard_refusal acceptor_run_request(struct shard *s, const struct shard_request *q,
                                        struct reply *reply,
                                        struct shard_reply_condition *condition)
{
    const struct request_slot keys = hash_slot_of_request(q);
    const bool writes = shard_request_has_flag(q, CF_WRITE);

    *condition = (struct shard_reply_condition){0};
    if (keys.is_cross_slot) return accept_with_error(s, reply, ERROR_BUCKETS);
    if (is_flushall(q) && shard_mirror_refusal(s, q) != ERROR_NONE)
        return accept_with_error(s, reply, shard_mirror_refusal(s, q));
    if (shard_request_has_flag(q, CF_FANOUT) && !paxos_may_confirm_range_read(s->acceptor->core))
        return SHARD_BUSY;
    if (!keys.has_keys && is_flushall(q) && acceptor_flush_hits_corruption(s, q))
        return SHARD_CORRUPT;
    if (!keys.has_keys && is_flushall(q))
        return acceptor_flush_skip_empty_slots(s, q, reply, condition)
                   ? SHARD_ACCEPTED
                   : run_write(s, q, reply, condition);
    if (!keys.has_keys && writes) return accept_with_error(s, reply, ERROR_NEEDS_KEY);
    if (!keys.has_keys) {
        /* The request declares no keys, so a script in it may not access any. */
        s->acceptor->slot = PAXOS_SLOTS;
        return run_read(s, q, reply, condition);
    }
    s->acceptor->slot = keys.slot;
    const bool has_expired_key = shard_request_has_expired_key(s, q) &&
                                 !IS_MUTANT(s->config.mutant, paxos_expiry);
    return writes || q->read_as_write || has_expired_key ? run_write(s, q, reply, condition)
                                                         : run_read(s, q, reply, condition);
}

enum error_code shard_check_can_block(struct shard *s, const struct shard_request *q,
                                      enum item_type type)
{
    const struct request_slot keys = hash_slot_of_request(q);

    if (!acceptor_supports_collections(s)) return ERROR_TYPES_VERSION;
    const enum error_code error = data_type_of(type)->leaderless_error;
    if (error != ERROR_NONE) return error;
    if (shard_mirror_refusal(s, q) != ERROR_NONE) return shard_mirror_refusal(s, q);
    s->acceptor->slot = keys.slot;
    return keys.is_cross_slot ? ERROR_BUCKETS : ERROR_NONE;
}

enum shard_refusal shard_confirm_keys(struct shard *s, const struct shard_request *q,
                                      struct shard_reply_condition *condition)
{
    struct acceptor *a = s->acceptor;
    const bool writes = q->read_as_write || shard_request_has_expired_key(s, q);
    const enum shard_refusal refusal = writes ? shard_check_can_write(s, q) : SHARD_ACCEPTED;
    const struct bytes *args = q->args[0];
    struct item item;

    if (refusal != SHARD_ACCEPTED) return refusal;
    if (writes && !paxos_try_acquire(a->core, a->slot, s->now)) return SHARD_BUSY;
    if (writes) acceptor_begin_proposal(s, q->now, a->slot);
    a->lookups.len = 0;
    a->is_recording_lookups = !writes;
    for (uint32_t at = 0; (at = command_next_key(q->commands[0], at, args, q->n_args[0])) != 0;)
        if (writes)
            (void)command_delete_if_expired(&s->view, args[at], q->now);
        else
            acceptor_record_lookup(s, args[at], store_find(s->store, args[at], &item), &item);
    a->is_recording_lookups = false;
    if (writes) evaluation_end_entry(s, READ_ANY, condition);
    /* Give up the hash slot. An earlier attempt may have acquired it to pop an element that another
     * server has popped since. */
    paxos_yield_slot(a->core, a->slot, s->now);
    const uint64_t ticket =
        writes ? a->ticket : paxos_confirm_read(a->core, a->slot, buf_bytes(&a->lookups), s->now);
    *condition = (struct shard_reply_condition){
        .term = s->leader_term, .round = ticket, .is_paxos = true};
    return SHARD_ACCEPTED;
}

enum shard_condition_state acceptor_check_reply_condition(
    const struct shard *s, const struct shard_reply_condition *condition)
{
    switch (paxos_ticket_outcome(s->acceptor->core, condition->round)) {
    case PAXOS_AGREED: return CONDITION_MET;
    case PAXOS_PENDING: return CONDITION_PENDING;
    case PAXOS_DISCARDED: return CONDITION_DISCARDED;
    case PAXOS_LOST: break;
    }
    return CONDITION_LOST;
}

void shard_release_reply_condition(struct shard *s, const struct shard_reply_condition *condition)
{
    if (condition->is_paxos) paxos_ticket_release(s->acceptor->core, condition->round);
}

/* ---- messages between acceptors ---- */

void acceptor_on_peer_change(struct shard *s, struct server_id peer, bool lost, bool up)
{
    buf_free(&s->acceptor->held_messages);
    if (lost) paxos_on_peer_disconnected(s->acceptor->core, peer);
    const bool was_connected = paxos_is_peer_connected(s->acceptor->core, peer);
    if (up) paxos_on_peer_connected(s->acceptor->core, peer);
    if (!was_connected && paxos_is_peer_connected(s->acceptor->core, peer))
        s->acceptor->resync.is_requested = true;
}

static bool deliver_message(struct shard *s, struct server_id from, struct bytes body,
                            struct block *block)
{
    struct acceptor *a = s->acceptor;

    a->is_refusing = !a->had_space;
    const bool ok = paxos_receive(a->core, from, body, block, s->now);
    a->is_refusing = false;
    return ok;
}

static void deliver_held_messages(struct shard *s)
{
    struct buf *held = &s->acceptor->held_messages;
    struct server_id from;
    struct bytes body;

    if (LIKELY(held->len == 0)) return;
    for (struct cursor in = cursor_of(buf_bytes(held));
         get_u32(&in, &from.v) && get_blob(&in, &body);)
        (void)deliver_message(s, from, body, NULL);
    buf_free(held);
}

bool acceptor_receive(struct shard *s, struct server_id from, struct bytes body,
                      struct block *block, bool has_space)
{
    struct acceptor *a = s->acceptor;

    /* Drop the message if this replica has not finished starting. The sender will
     * retransmit. */
    if (!s->is_ready) return true;
    if (UNLIKELY(!a->seal.has_loaded_fence)) acceptor_load_fence(s);
    a->had_space = has_space;
    if (LIKELY(!s->steps.is_suspended)) {
        deliver_held_messages(s);
        return deliver_message(s, from, body, block);
    }
    /* The Paxos core would log entries, and send the suspended request's changes to its peers. */
    if (a->held_messages.len + body.len <= HELD_MESSAGES_BYTES_MAX) {
        buf_put_u32(&a->held_messages, from.v);
        buf_put_blob(&a->held_messages, body);
    }
    return true;
}

static void add_paxos_counts(struct shard *s)
{
    struct paxos_counts *old = &s->acceptor->reported_counts, *all = &s->config.counts->paxos;
    const struct paxos_counts now = shard_paxos_info(s, s->now).counts;

    all->slots_acquired += now.slots_acquired - old->slots_acquired;
    all->ballot_conflicts += now.ballot_conflicts - old->ballot_conflicts;
    all->writes += now.writes - old->writes;
    all->reads += now.reads - old->reads;
    all->round_trips += now.round_trips - old->round_trips;
    all->read_retries += now.read_retries - old->read_retries;
    *old = now;
}

/* The local Raft group keeps the membership version at which this replica was created, and so that
 * version identifies the log. */
static void update_log_id(struct shard *s)
{
    enum { LOG_TERM_FEATURE_LEVEL = 6 };
    const struct meta *m = s->config.meta;
    const uint64_t old = paxos_log_id(s->acceptor->core);
    const uint64_t term = m != NULL && m->cluster.feature_level >= LOG_TERM_FEATURE_LEVEL
                              ? (uint32_t)s->leader_term.v
                              : 0;

    if (LIKELY(old != 0 && old >> PAXOS_LOG_TERM_SHIFT == term)) return;
    paxos_set_log(s->acceptor->core,
                  term << PAXOS_LOG_TERM_SHIFT |
                      (uint32_t)(shard_raft_status(s).config.version + 1),
                  store_checkpoint_base(s->store).index);
}

void acceptor_on_iteration(struct shard *s, struct shard_out *out)
{
    struct acceptor *a = s->acceptor;
    struct paxos_out p;

    if (!s->is_ready || s->steps.is_suspended) return;
    const struct log_index logged = raft_last_index(s->raft);
    deliver_held_messages(s);
    const struct paxos_network network = {
        .rtt_ns = shard_rtt_ns(s),
        .has_turns = shard_has_feature(s, META_FEATURE_PAXOS_CONTENTION)};
    update_log_id(s);
    paxos_begin_iteration(a->core, &network, s->now);
    paxos_on_durable(a->core, s->applied);
    const struct instant caught_up_to = a->catch_up.done;
    acceptor_catch_up_on_iteration(s);
    out->progressed |= a->catch_up.done.ns != caught_up_to.ns;
    shard_out_wake_by(out, acceptor_resync_on_iteration(s));
    acceptor_sweep_on_iteration(s);
    a->is_refusing = !a->had_space && (paxos_has_backlog(a->core) || paxos_awaits_disk(a->core));
    paxos_end_iteration(a->core, s->now, &p);
    a->is_refusing = false;
    a->work = 0;
    if (p.wants_catch_up) (void)shard_has_caught_up(s, s->now);
    /* Run another iteration to write new entries to the WAL, or to check the result of a quorum
     * read of a slot range (survey). */
    if (raft_last_index(s->raft).v > logged.v || p.wants_catch_up ||
        (p.progressed && (a->catch_up.target.ns != 0 || a->resync.ticket != 0 ||
                          a->resync.slots_ticket != 0 || a->sweep.active)))
        out->wake = s->now;
    if (s->config.counts != NULL) add_paxos_counts(s);
    if (p.n_msgs > a->out_msgs_cap) {
        a->out_msgs = mem_resize(s->config.mem, a->out_msgs, a->out_msgs_cap * sizeof *a->out_msgs,
                                 p.n_msgs * sizeof *a->out_msgs);
        a->out_msgs_cap = p.n_msgs;
    }
    for (uint32_t i = 0; i < p.n_msgs; i++)
        a->out_msgs[i] = (struct causal_msg){p.msgs[i].to, p.msgs[i].body, p.msgs[i].external};
    out->leaderless_msgs = a->out_msgs;
    out->n_leaderless_msgs = p.n_msgs;
    out->progressed = out->progressed || p.progressed;
    shard_out_wake_by(out, p.wake_at);
}
