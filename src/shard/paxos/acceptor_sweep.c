/* SPDX-License-Identifier: Apache-2.0 */
/* A sweep acquires each hash slot of a MODE paxos shard that has data, and writes an empty entry to
 * the slot. Afterwards this server and a majority of the current members have every write that was
 * agreed before the sweep. Membership changes need this, and so do backups below feature level 4.
 *
 *     1. Write to the first slot, so that the members log the current epoch.
 *     2. Take a census of the slots that have data (replication/paxos/survey.c).
 *     3. Acquire these slots and write to them.
 *
 * Below feature level 4 there is no census, and step 3 acquires every slot. */
#include "base/mutation.h"
#include "shard/paxos/acceptor.h"
#include "shard/replica/repair.h"

/* Starts to confirm with a majority that this server still owns a hash slot, which
 * another server may have acquired meanwhile. An empty slot needs only a read; any other
 * needs a write. Returns the id (ticket) for paxos_ticket_outcome(). */
static uint64_t confirm_ownership(struct shard *s, const struct acceptor_sweep_slot *b)
{
    struct paxos *core = s->acceptor->core;

    if (!b->must_write && paxos_slot_is_empty(core, b->slot))
        return paxos_confirm_read(core, b->slot, (struct bytes){NULL, 0}, s->now);
    acceptor_begin_proposal(s, s->wall, b->slot);
    shard_end_entry(s);
    return s->acceptor->ticket;
}

/* Continues to acquire and confirm one hash slot. Returns true when the slot is done. */
static bool advance_slot(struct shard *s, struct acceptor_sweep_slot *b)
{
    struct paxos *core = s->acceptor->core;

    if (b->ticket == 0) {
        if (!paxos_try_acquire_for_sweep(core, b->slot, s->now)) return false;
        if (IS_MUTANT(s->config.mutant, paxos_sweep_writes)) return true;
        b->ticket = confirm_ownership(s, b);
    }
    const enum paxos_outcome outcome = paxos_ticket_outcome(core, b->ticket);
    if (outcome == PAXOS_PENDING) return false;
    paxos_ticket_release(core, b->ticket);
    b->ticket = 0;
    b->must_write = outcome != PAXOS_AGREED;
    if (!b->must_write) paxos_yield_slot(core, b->slot, s->now);
    return !b->must_write;
}

void acceptor_sweep_cancel(struct shard *s)
{
    struct acceptor *a = s->acceptor;
    struct acceptor_sweep *w = &a->sweep;

    for (uint32_t i = 0; i < w->n_in_flight; i++)
        if (w->in_flight[i].ticket != 0) paxos_ticket_release(a->core, w->in_flight[i].ticket);
    if (w->census_ticket != 0) paxos_ticket_release(a->core, w->census_ticket);
    w->census_ticket = w->n_in_flight = 0;
    w->active = false;
}

static void log_epoch(struct acceptor_sweep *w)
{
    w->phase = SWEEP_LOGS_EPOCH;
    w->in_flight[w->n_in_flight++] = (struct acceptor_sweep_slot){.slot = w->next_slot,
                                                                  .must_write = true};
}

/* Continues the query for the hash slots that have data (census), once the write to the first slot
 * has succeeded. */
static void advance_census(struct shard *s, struct acceptor_sweep *w)
{
    struct paxos *core = s->acceptor->core;

    if (w->census_ticket == 0 && paxos_may_confirm_range_read(core))
        w->census_ticket = paxos_find_occupied_slots(core, w->next_slot, w->last_slot, w->occupied,
                                                     s->now);
    const enum paxos_outcome outcome = w->census_ticket == 0
                                           ? PAXOS_PENDING
                                           : paxos_ticket_outcome(core, w->census_ticket);
    if (outcome == PAXOS_PENDING) return;
    paxos_ticket_release(core, w->census_ticket);
    w->census_ticket = 0;
    if (outcome == PAXOS_AGREED)
        w->phase = SWEEP_COPIES;
    else
        log_epoch(w);
}

void acceptor_sweep_on_iteration(struct shard *s)
{
    struct acceptor *a = s->acceptor;
    struct acceptor_sweep *w = &a->sweep;
    uint32_t n_remaining = 0;

    if (!w->active || raft_may_propose(s->raft) != RAFT_PROPOSED) return;
    /* The membership has changed, so cancel this pass over the hash slots. The caller of
     * shard_start_slot_sweep() will start a new one. */
    if (w->epoch != paxos_epoch(a->core)) acceptor_sweep_cancel(s);
    /* A corrupt replica cannot finish, and would keep preempting the replica that takes over. */
    if (shard_service(s) == SERVICE_WITHHELD && shard_is_corrupt(s)) acceptor_sweep_cancel(s);
    if (!w->active) return;
    if (w->phase == SWEEP_TAKES_CENSUS) advance_census(s, w);
    for (uint32_t i = 0; i < w->n_in_flight; i++)
        if (!advance_slot(s, &w->in_flight[i])) w->in_flight[n_remaining++] = w->in_flight[i];
    if (n_remaining < w->n_in_flight || w->progress_at.ns == UINT64_MAX) w->progress_at = s->now;
    w->n_in_flight = n_remaining;
    if (w->phase == SWEEP_LOGS_EPOCH && w->n_in_flight == 0) {
        w->phase = SWEEP_TAKES_CENSUS;
        advance_census(s, w);
    }
    if (w->phase != SWEEP_COPIES) return;
    while (w->n_in_flight < paxos_acquire_window(a->core) && w->next_slot <= w->last_slot) {
        /* The write also supersedes the round of an owner that has not written yet. */
        struct acceptor_sweep_slot b = {.slot = w->next_slot++,
                                        .must_write = acceptor_supports_surveys(s)};
        const bool occupied = (w->occupied[b.slot / 8] >> b.slot % 8 & 1) != 0;
        if (occupied && !advance_slot(s, &b)) w->in_flight[w->n_in_flight++] = b;
    }
    if (w->n_in_flight > 0) return;
    w->active = w->is_stalled = false;
    w->last_completed = w->last_started;
}

uint64_t shard_start_slot_sweep(struct shard *s, uint32_t first, uint32_t last)
{
    struct acceptor_sweep *w = &s->acceptor->sweep;

    acceptor_sweep_cancel(s);
    w->active = true;
    w->progress_at.ns = UINT64_MAX;
    w->epoch = paxos_epoch(s->acceptor->core);
    w->next_slot = IS_MUTANT(s->config.mutant, paxos_sweep) ? last + 1 : first;
    w->last_slot = last;
    w->phase = SWEEP_COPIES;
    memset(w->occupied, 0xff, sizeof w->occupied);
    if (acceptor_supports_surveys(s) && w->next_slot <= last) log_epoch(w);
    return ++w->last_started;
}

bool shard_is_slot_sweep_done(const struct shard *s, uint64_t sweep)
{
    return s->acceptor->sweep.last_completed >= sweep;
}

bool shard_poll_stalled_sweep(struct shard *s, struct instant now, uint64_t limit_ns)
{
    struct acceptor_sweep *w = &s->acceptor->sweep;

    w->is_stalled |= w->active && now.ns > w->progress_at.ns &&
                     now.ns - w->progress_at.ns > limit_ns;
    return w->is_stalled && !IS_MUTANT(s->config.mutant, stalled_sweep_ignored);
}

bool shard_is_sweeping_slots(const struct shard *s)
{
    return s->acceptor->sweep.active;
}
