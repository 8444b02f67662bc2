/* SPDX-License-Identifier: Apache-2.0 */
/* The parts of the Paxos core that proposer and acceptor share: creation and recovery, the member
 * list, tracking of log entries per hash slot, the handles of pending reads and writes (tickets),
 * and status. */
#include "base/rtt.h"
#include "replication/paxos/paxos_state.h"

enum {
    RESEND_RTTS = 3,
    /* The minimum time for which a server may keep a hash slot while others wait for it, in
     * multiples of paxos_config.backoff_ns. */
    TENURE_BACKOFFS = 8,
    WINDOW_MIN = 128,
    WINDOW_PER_SECOND = 8000,
};

/* ---- creation, checkpoints and destruction ---- */

bool paxos_restore_slot(struct paxos *p, uint32_t slot, struct bytes saved)
{
    struct cursor in = cursor_of(saved);
    struct paxos_acceptor_state k = {0};
    uint64_t epoch;

    if (!get_varint(&in, &epoch) || !get_varint(&in, &k.promised) ||
        !ballot_get(&in, &k.accepted) || !ballot_get(&in, &k.deleted) || slot >= PAXOS_SLOTS)
        return false;
    struct paxos_slot *state = paxos_slot_ensure(p, slot);
    state->latest = state->durable = k;
    state->copied = k.accepted;
    /* The checkpoint does not store the log index of the hash slot's last entry. Use 1,
     * because 0 would mean that nothing was ever logged for the slot; see
     * paxos_slot_has_state(). */
    state->index.v = 1;
    if (epoch > p->epoch) p->epoch = epoch;
    if (epoch > p->epoch_logged) p->epoch_logged = epoch;
    return true;
}

void paxos_save_slot(const struct paxos *p, uint32_t slot, struct buf *out)
{
    const struct paxos_slot *state = hmap_find(&p->slots, slot);

    buf_put_varint(out, p->epoch);
    buf_put_varint(out, state->latest.promised);
    ballot_put(out, state->latest.accepted);
    ballot_put(out, state->latest.deleted);
}

struct paxos *paxos_new(const struct paxos_config *config)
{
    struct paxos *p = mem_alloc_zeroed(config->mem, sizeof *p);

    p->config = *config;
    p->mem = config->mem;
    p->prng = prng_seed(config->seed);
    /* Start request (ticket) ids at a random value, so that a late reply to a read from
     * before this server restarted matches no new read. */
    p->last_ticket = prng_next(&p->prng) >> 8;
    p->slots = hmap_new(p->mem);
    p->loading_slots = hmap_new(p->mem);
    p->tickets = hmap_new(p->mem);
    p->timers = heap_new(p->mem);
    p->scratch = buf_new(p->mem);
    paxos_begin_iteration(p, &(struct paxos_network){0}, p->now);
    return p;
}

static void members_free(struct paxos *p)
{
    paxos_clear_messages(p);
    for (uint32_t i = 0; i < p->n_members; i++)
        buf_free(&p->members[i].msg_buf);
    p->n_members = 0;
}

void paxos_free(struct paxos *p)
{
    uint64_t at = 0, key;
    void *value;

    paxos_surveys_free(p);
    paxos_comparisons_free(p);
    paxos_history_free(p);
    paxos_in_doubt_free_all(p);
    paxos_backlog_free(p);
    while (hmap_next(&p->slots, &at, &key, &value)) {
        paxos_proposer_free(p, value);
        mem_free(p->mem, value, sizeof(struct paxos_slot));
    }
    for (at = 0; hmap_next(&p->tickets, &at, &key, &value);)
        mem_free(p->mem, value, sizeof(struct paxos_ticket));
    members_free(p);
    hmap_free(&p->slots);
    hmap_free(&p->tickets);
    heap_free(&p->timers);
    buf_free(&p->scratch);
    mem_free(p->mem, p->unsynced, p->unsynced_cap * sizeof *p->unsynced);
    mem_free(p->mem, p->pending_replies, p->pending_replies_cap * sizeof *p->pending_replies);
    mem_free(p->mem, p->msgs, p->msgs_cap * sizeof *p->msgs);
    mem_free(p->mem, p, sizeof *p);
}

struct paxos_slot *paxos_slot_ensure(struct paxos *p, uint32_t number)
{
    struct paxos_slot *state = hmap_find(&p->slots, number);

    if (state != NULL) return state;
    state = mem_alloc_zeroed(p->mem, sizeof *state);
    state->number = number;
    (void)hmap_put(&p->slots, number, state);
    return state;
}

/* ---- members ---- */

uint32_t paxos_member_index(const struct paxos *p, struct server_id id)
{
    uint32_t i = 0;

    while (i < p->n_members && p->members[i].id.v != id.v)
        i++;
    return i;
}

uint32_t paxos_connected_members(const struct paxos *p)
{
    uint32_t up = 0;

    for (uint32_t i = 0; i < p->n_members; i++)
        if (p->members[i].is_connected) up |= member_bit(i);
    return up;
}

static bool has_more_than_half(const struct paxos *p, uint32_t set, uint32_t members)
{
    const int half_too = !IS_MUTANT(p->config.mutant, paxos_more_than_half) ? 0 : 1;

    return 2 * __builtin_popcount(set & members) + half_too > __builtin_popcount(set);
}

bool paxos_is_quorum(const struct paxos *p, uint32_t members)
{
    const bool both = p->member_sets[1] != 0 && !IS_MUTANT(p->config.mutant, paxos_both_sets);

    return has_more_than_half(p, p->member_sets[0], members) &&
           (!both || has_more_than_half(p, p->member_sets[1], members));
}

bool paxos_is_connected_to_quorum(const struct paxos *p)
{
    uint32_t connected = 0;

    for (uint32_t i = 0; i < p->n_members; i++)
        if (i == p->self || p->members[i].is_connected) connected |= member_bit(i);
    return paxos_is_quorum(p, connected);
}

/* Gives up ownership of all hash slots and fails all pending reads, because the member
 * list has changed. Promises and confirmations from a majority of the old list are no
 * longer a quorum, because a majority of the new list may have promised a higher proposal
 * number. */
static void relinquish_all_slots(struct paxos *p)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&p->slots, &at, &key, &value)) {
        struct paxos_slot *state = value;
        paxos_in_doubt_begin(p, state);
        paxos_proposer_free(p, state);
        state->holder.v = state->waiting = state->preempted = 0;
    }
    paxos_in_doubt_ignore_acks(p);
    while (p->reads != NULL)
        paxos_ticket_complete(p, p->reads, PAXOS_LOST);
    p->progressed = true;
}

void paxos_observe_epoch(struct paxos *p, uint64_t epoch)
{
    if (epoch <= p->epoch) return;
    p->epoch = epoch;
    relinquish_all_slots(p);
}

static uint32_t add_members(struct paxos *p, const struct server_id *ids, uint32_t n)
{
    uint32_t set = 0;

    for (uint32_t i = 0; i < n; i++) {
        const uint32_t at = paxos_member_index(p, ids[i]);
        check(at < PAXOS_MEMBERS_MAX);
        if (at == p->n_members)
            p->members[p->n_members++] = (struct paxos_member){.id = ids[i],
                                                               .is_connected = ids[i].v ==
                                                                               p->config.self.v,
                                                               .msg_buf = buf_new(p->mem)};
        set |= UINT32_C(1) << at;
    }
    return set;
}

void paxos_set_members(struct paxos *p, uint64_t epoch, const struct server_id *ids, uint32_t n,
                       const struct server_id *old, uint32_t n_old)
{
    struct server_id up[PAXOS_MEMBERS_MAX];
    uint32_t n_up = 0;

    p->is_paused = false;
    if (epoch < p->epoch || epoch == p->epoch_known) return;
    paxos_observe_epoch(p, epoch);
    relinquish_all_slots(p);
    for (uint32_t i = 0; i < p->n_members; i++)
        if (p->members[i].is_connected) up[n_up++] = p->members[i].id;
    members_free(p);
    p->epoch_known = epoch;
    p->member_sets[0] = add_members(p, ids, n);
    p->member_sets[1] = n_old > 0 ? add_members(p, old, n_old) : 0;
    p->self = paxos_member_index(p, p->config.self);
    while (n_up-- > 0)
        paxos_on_peer_connected(p, up[n_up]);
}

bool paxos_pause_writes(struct paxos *p, uint64_t epoch, bool has_old)
{
    if (epoch <= p->epoch || (p->epoch_known == 0 && !has_old)) return false;
    p->is_paused = true;
    return true;
}

bool paxos_has_pending_writes(const struct paxos *p)
{
    uint64_t at = 0, id;
    void *value;

    while (hmap_next(&p->tickets, &at, &id, &value)) {
        const struct paxos_ticket *t = value;
        if (t->number != 0 && t->outcome == PAXOS_PENDING) return true;
    }
    return false;
}

void paxos_abandon_writes(struct paxos *p)
{
    relinquish_all_slots(p);
    paxos_in_doubt_free_all(p);
}

void paxos_set_fence(struct paxos *p, struct paxos_fence fence)
{
    p->fence = fence;
    p->fenced_members = 0;
}

void paxos_confirm_fence(struct paxos *p, struct server_id member)
{
    const uint32_t i = paxos_member_index(p, member);

    if (i < p->n_members) p->fenced_members |= member_bit(i);
}

bool paxos_is_fenced(const struct paxos *p)
{
    return p->fence.epoch != 0 && p->epoch_known <= p->fence.epoch;
}

struct instant paxos_last_risk_of_miss(const struct paxos *p, struct instant now)
{
    for (uint32_t i = 0; i < p->n_members; i++)
        if (i != p->self && !p->members[i].is_connected) return now;
    return p->last_risk_of_miss;
}

bool paxos_is_peer_connected(const struct paxos *p, struct server_id peer)
{
    const uint32_t i = paxos_member_index(p, peer);

    return i < p->n_members && p->members[i].is_connected;
}

static void check_pending_reads(struct paxos *p)
{
    for (struct paxos_ticket *t = p->reads, *later; t != NULL; t = later) {
        later = t->next_read;
        (void)paxos_try_complete_read(p, t);
    }
}

void paxos_on_peer_connected(struct paxos *p, struct server_id peer)
{
    const uint32_t member = paxos_member_index(p, peer);

    if (member == p->n_members || member == p->self || p->members[member].is_connected) return;
    p->last_risk_of_miss = p->now;
    p->members[member].is_connected = true;
    p->members[member].connection = ++p->n_connections;
    /* Report progress, so that the caller retries the reads of many hash slots (such as
     * KEYS) that were waiting for a majority to be connected. */
    p->progressed = true;
    paxos_resend_to_member(p, member);
}

void paxos_on_peer_disconnected(struct paxos *p, struct server_id peer)
{
    const uint32_t member = paxos_member_index(p, peer);

    if (member == p->n_members || member == p->self) return;
    p->members[member].is_connected = false;
    paxos_stop_waiting_for_member(p, member);
    check_pending_reads(p);
}

/* ---- the log ---- */

static void append_unsynced_entry(struct paxos *p, const struct paxos_unsynced_entry *f)
{
    if (p->n_unsynced == p->unsynced_cap)
        p->unsynced = mem_grow_ring(p->mem, p->unsynced, sizeof *f, &p->unsynced_cap, 16,
                                    p->unsynced_head);
    p->unsynced[(p->unsynced_head + p->n_unsynced++) % p->unsynced_cap] = *f;
}

/* Updates the acceptor state `k` for the log entry with header `s`. `deletes` is true if
 * the entry deletes a key. Accepting a write also counts as a promise for the write's
 * proposal number (round), because the acceptor may have missed the PREPARE. */
static void update_acceptor_state(const struct paxos *p, struct paxos_acceptor_state *k,
                                  const struct paxos_stamp *s, bool deletes)
{
    const bool promises = s->kind == PAXOS_PROMISE ||
                          !IS_MUTANT(p->config.mutant, paxos_accept_promises);

    if (promises && s->ballot.round > k->promised) k->promised = s->ballot.round;
    if (s->kind == PAXOS_PROMISE) return;
    if (s->ballot.round != k->accepted.round) k->previous = k->accepted;
    k->accepted = s->ballot;
    if (s->kind == PAXOS_STATE)
        k->deleted = s->deleted;
    else if (deletes)
        k->deleted = s->ballot;
}

void paxos_on_logged(struct paxos *p, struct log_index index, const struct paxos_stamp *s,
                     bool deletes)
{
    struct paxos_slot *state = paxos_slot_ensure(p, s->slot);

    paxos_observe_epoch(p, s->epoch);
    if (s->epoch > p->epoch_logged) p->epoch_logged = s->epoch;
    if (s->kind == PAXOS_PROMISE)
        state->preempted = paxos_known_rivals(p, state);
    else
        state->preempted = 0;
    update_acceptor_state(p, &state->latest, s, deletes);
    state->index = p->last = index;
    if (s->kind != PAXOS_PROMISE) paxos_history_record(p, state, s);
    append_unsynced_entry(p, &(struct paxos_unsynced_entry){index, state, state->latest});
}

void paxos_on_durable(struct paxos *p, struct log_index upto)
{
    if (upto.v <= p->durable.v) return;
    p->durable = upto;
    while (p->n_unsynced > 0 && p->unsynced[p->unsynced_head].index.v <= upto.v) {
        const struct paxos_unsynced_entry *f = &p->unsynced[p->unsynced_head];
        struct paxos_slot *state = f->slot;
        state->durable = f->acceptor;
        p->unsynced_head = (p->unsynced_head + 1) % p->unsynced_cap;
        p->n_unsynced--;
        paxos_on_slot_durable(p, state);
    }
    check_pending_reads(p);
}

/* ---- tickets ---- */

struct paxos_ticket *paxos_ticket_new(struct paxos *p)
{
    struct paxos_ticket *t = mem_alloc_zeroed(p->mem, sizeof *t);

    t->id = ++p->last_ticket;
    t->outcome = PAXOS_PENDING;
    (void)hmap_put(&p->tickets, t->id, t);
    p->info.n_waiting++;
    return t;
}

static void unlink_read_ticket(struct paxos *p, struct paxos_ticket *t)
{
    if (t->prev_read != NULL)
        t->prev_read->next_read = t->next_read;
    else
        p->reads = t->next_read;
    if (t->next_read != NULL)
        t->next_read->prev_read = t->prev_read;
    else
        p->last_read = t->prev_read;
}

static void ticket_free(struct paxos *p, struct paxos_ticket *t)
{
    (void)hmap_remove(&p->tickets, t->id);
    mem_free(p->mem, t, sizeof *t);
}

void paxos_ticket_complete(struct paxos *p, struct paxos_ticket *t, enum paxos_outcome outcome)
{
    const bool agreed = outcome == PAXOS_AGREED;

    if (t->is_read) unlink_read_ticket(p, t);
    if (t->is_read || t->is_survey) {
        p->info.counts.reads += agreed && !t->is_resync;
        p->info.counts.read_retries += !agreed && !t->is_resync;
    } else {
        p->info.counts.writes += agreed;
        p->info.counts.round_trips += agreed;
    }
    t->outcome = outcome;
    p->info.n_waiting--;
    p->progressed = true;
    if (t->is_released) ticket_free(p, t);
}

enum paxos_outcome paxos_ticket_outcome(const struct paxos *p, uint64_t ticket)
{
    const struct paxos_ticket *t = hmap_find(&p->tickets, ticket);

    check(t != NULL);
    return t->outcome;
}

void paxos_ticket_share(struct paxos *p, uint64_t ticket)
{
    struct paxos_ticket *t = hmap_find(&p->tickets, ticket);

    check(t != NULL && !t->is_shared);
    t->is_shared = true;
}

void paxos_ticket_release(struct paxos *p, uint64_t ticket)
{
    struct paxos_ticket *t = hmap_find(&p->tickets, ticket);

    check(t != NULL);
    t->is_released = !t->is_shared;
    t->is_shared = false;
    if (t->is_released && t->outcome != PAXOS_PENDING) ticket_free(p, t);
}

/* ---- event loop iterations, and status ---- */

void paxos_begin_iteration(struct paxos *p, const struct paxos_network *network, struct instant now)
{
    const uint64_t rtt_ns = !IS_MUTANT(p->config.mutant, paxos_fixed_timers) ? network->rtt_ns : 0;
    const uint64_t window = rtt_window(WINDOW_MIN, WINDOW_PER_SECOND, rtt_ns);

    p->now = now;
    p->has_turns = network->has_turns;
    p->resend_ns = rtt_timeout_ns(p->config.resend_ns, RESEND_RTTS, rtt_ns);
    p->backoff_ns = rtt_timeout_ns(p->config.backoff_ns, 1, rtt_ns / 2);
    p->tenure_ns = rtt_timeout_ns(TENURE_BACKOFFS * p->config.backoff_ns, 1, rtt_ns / 4);
    p->window = window < PAXOS_WINDOW_MAX ? (uint32_t)window : PAXOS_WINDOW_MAX;
}

/* Makes out->wake_at no later than `at`. 0 stands for never. */
static void schedule_wakeup(struct paxos_out *out, struct instant at)
{
    if (at.ns != 0 && (out->wake_at.ns == 0 || at.ns < out->wake_at.ns)) out->wake_at = at;
}

void paxos_end_iteration(struct paxos *p, struct instant now, struct paxos_out *out)
{
    *out = (struct paxos_out){0};
    p->now = now;
    paxos_run_timers(p);
    paxos_disk_queue_resume(p);
    paxos_backlog_resume(p);
    schedule_wakeup(out, paxos_in_doubt_on_iteration(p));
    schedule_wakeup(out, paxos_surveys_on_iteration(p));
    schedule_wakeup(out, paxos_comparisons_on_iteration(p));
    paxos_history_send_durable(p);
    paxos_collect_messages(p, out);
    out->wants_catch_up = p->history.wants_catch_up;
    p->history.wants_catch_up = false;
    out->progressed = p->progressed;
    p->progressed = false;
    const struct heap_node *next = heap_min(&p->timers);
    if (next != NULL) schedule_wakeup(out, (struct instant){next->key});
    if (p->reads != NULL) schedule_wakeup(out, p->reads->deadline);
    if (paxos_has_backlog(p)) out->wake_at = now;
}

uint32_t paxos_acquire_window(const struct paxos *p)
{
    return p->window;
}

bool paxos_slot_has_state(const struct paxos *p, uint32_t slot)
{
    const struct paxos_slot *state = hmap_find(&p->slots, slot);

    return state != NULL && state->index.v != 0;
}

bool paxos_owns_slot(const struct paxos *p, uint32_t slot)
{
    const struct paxos_slot *state = hmap_find(&p->slots, slot);

    return state != NULL && state->proposer != NULL && state->proposer->phase == PROPOSER_OWNER &&
           state->in_doubt == NULL;
}

bool paxos_slot_is_empty(const struct paxos *p, uint32_t slot)
{
    const struct paxos_slot *state = hmap_find(&p->slots, slot);

    return state == NULL || state->latest.accepted.round == 0;
}

struct ballot paxos_accepted_ballot(const struct paxos *p, uint32_t slot)
{
    const struct paxos_slot *state = hmap_find(&p->slots, slot);

    return state == NULL ? (struct ballot){0, 0} : state->latest.accepted;
}

struct ballot paxos_durable_ballot(const struct paxos *p, uint32_t slot)
{
    const struct paxos_slot *state = hmap_find(&p->slots, slot);

    return state == NULL ? (struct ballot){0, 0} : state->durable.accepted;
}

uint32_t paxos_get_stable_members(const struct paxos *p, struct server_id ids[PAXOS_MEMBERS_MAX])
{
    const bool change = p->member_sets[1] != 0 || p->epoch != p->epoch_known;

    for (uint32_t i = 0; i < p->n_members; i++)
        ids[i] = p->members[i].id;
    return change ? 0 : p->n_members;
}

uint64_t paxos_epoch(const struct paxos *p)
{
    return p->epoch;
}

struct ballot paxos_last_delete_ballot(const struct paxos *p, uint32_t slot)
{
    const struct paxos_slot *state = hmap_find(&p->slots, slot);

    if (state == NULL || IS_MUTANT(p->config.mutant, paxos_last_deletion))
        return (struct ballot){0, 0};
    return state->latest.deleted;
}

struct paxos_info paxos_info(const struct paxos *p, struct instant now)
{
    struct paxos_info info = p->info;

    info.ballot_conflicts_recent = minute_counter_estimate(p->ballot_conflicts,
                                                           (int64_t)(now.ns / NS_PER_MS));
    return info;
}

void paxos_check_invariants(const struct paxos *p)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&p->slots, &at, &key, &value)) {
        const struct paxos_slot *state = value;
        const struct paxos_proposer *proposer = state->proposer;
        /* The promise on disk can lag behind the latest logged promise, but is never
         * ahead of that promise (P3 in paxos_state.h). */
        check(state->durable.promised <= state->latest.promised);
        if (proposer == NULL) continue;
        /* While this server owns the hash slot, its own proposal number is the highest
         * that it has promised, so no other proposer can have changed the slot here (P2
         * in paxos_state.h). */
        check(proposer->phase != PROPOSER_OWNER || proposer->round == state->latest.promised);
        for (const struct paxos_ticket *t = proposer->writes; t != NULL && t->next != NULL;
             t = t->next)
            /* Pending writes are listed in increasing order of their ballot numbers (P4
             * in paxos_state.h). */
            check(t->number < t->next->number);
    }
}
