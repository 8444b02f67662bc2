/* SPDX-License-Identifier: Apache-2.0 */
/* A sweep acquires each hash slot (bucket) of a MODE paxos shard that has data, and writes
 * an empty entry to the slot. Afterwards this server and a majority of the current members
 * have every write that was agreed before the sweep. Membership changes need this, and so
 * do backups below feature level 4.
 *
 *   1. Write to the first slot, so that the members log the current epoch.
 *   2. Take a census of the slots that have data (replication/paxos/survey.c).
 *   3. Acquire these slots and write to them.
 *
 * Below feature level 4 there is no census, and step 3 acquires every slot. */
#include "shard/paxos/acceptor.h"

static uint64_t write_nothing(struct shard *s, uint32_t bucket)
{
    struct shard_reply_condition condition;

    acceptor_begin_own(s, s->wall, bucket);
    evaluation_end(s, READ_ANY, &condition);
    return s->acceptor->ticket;
}

/* Starts to confirm with a majority that this server still owns a hash slot, which
 * another server may have acquired meanwhile. An empty slot needs only a read; any other
 * needs a write. Returns the id (ticket) for paxos_outcome(). */
static uint64_t prove(struct shard *s, const struct acceptor_swept *b)
{
    const struct bytes nothing = {NULL, 0};
    struct paxos *core = s->acceptor->core;

    if (b->differs || !paxos_is_empty(core, b->bucket)) return write_nothing(s, b->bucket);
    return paxos_read(core, b->bucket, nothing, s->now);
}

/* Continues to acquire and confirm one hash slot. Returns true when the slot is done. */
static bool go_on(struct shard *s, struct acceptor_swept *b)
{
    struct paxos *core = s->acceptor->core;

    if (b->ticket == 0) {
        if (!paxos_owns_for_sweep(core, b->bucket, s->now)) return false;
        if (s->config.paxos.without == RULE_SWEEP_WRITES) return true;
        b->ticket = prove(s, b);
    }
    const enum paxos_outcome outcome = paxos_outcome(core, b->ticket);
    if (outcome == PAXOS_WAITS) return false;
    paxos_drop(core, b->ticket);
    b->ticket = 0;
    b->differs = outcome != PAXOS_AGREED;
    if (!b->differs) paxos_yield(core, b->bucket, s->now);
    return !b->differs;
}

static void stop(struct acceptor *a)
{
    struct acceptor_sweep *w = &a->sweep;

    for (uint32_t i = 0; i < w->n; i++)
        if (w->at[i].ticket != 0) paxos_drop(a->core, w->at[i].ticket);
    if (w->census != 0) paxos_drop(a->core, w->census);
    w->census = w->n = 0;
    w->active = false;
}

static void log_epoch(struct acceptor_sweep *w)
{
    w->phase = SWEEP_LOGS_EPOCH;
    w->at[w->n++] = (struct acceptor_swept){.bucket = w->next, .differs = true};
}

/* Continues the census, once the write of step 1 has succeeded. */
static void take_census(struct shard *s, struct acceptor_sweep *w)
{
    struct paxos *core = s->acceptor->core;

    if (w->census == 0 && paxos_may_survey(core))
        w->census = paxos_census(core, w->next, w->last, w->occupied, s->now);
    const enum paxos_outcome outcome = w->census == 0 ? PAXOS_WAITS
                                                      : paxos_outcome(core, w->census);
    if (outcome == PAXOS_WAITS) return;
    paxos_drop(core, w->census);
    w->census = 0;
    if (outcome == PAXOS_AGREED)
        w->phase = SWEEP_COPIES;
    else
        log_epoch(w);
}

void acceptor_sweep_on_iteration(struct shard *s)
{
    struct acceptor *a = s->acceptor;
    struct acceptor_sweep *w = &a->sweep;
    uint32_t kept = 0;

    if (!w->active || raft_may_propose(s->raft) != RAFT_PROPOSED) return;
    /* The membership has changed, so cancel this pass over the hash slots. The caller of
     * shard_sweep() will start a new one. */
    if (w->epoch != paxos_epoch(a->core)) stop(a);
    if (!w->active) return;
    if (w->phase == SWEEP_TAKES_CENSUS) take_census(s, w);
    for (uint32_t i = 0; i < w->n; i++)
        if (!go_on(s, &w->at[i])) w->at[kept++] = w->at[i];
    w->n = kept;
    if (w->phase == SWEEP_LOGS_EPOCH && w->n == 0) {
        w->phase = SWEEP_TAKES_CENSUS;
        take_census(s, w);
    }
    if (w->phase != SWEEP_COPIES) return;
    while (w->n < paxos_window(a->core) && w->next <= w->last) {
        struct acceptor_swept b = {.bucket = w->next++};
        const bool occupied = (w->occupied[b.bucket / 8] >> b.bucket % 8 & 1) != 0;
        if (occupied && !go_on(s, &b)) w->at[w->n++] = b;
    }
    if (w->n > 0) return;
    w->active = false;
    w->done = w->number;
}

void acceptor_sweep_end(struct shard *s)
{
    stop(s->acceptor);
}

uint64_t shard_sweep(struct shard *s, uint32_t first, uint32_t last)
{
    struct acceptor_sweep *w = &s->acceptor->sweep;

    stop(s->acceptor);
    w->active = true;
    w->epoch = paxos_epoch(s->acceptor->core);
    w->next = s->config.paxos.without == RULE_SWEEP ? last + 1 : first;
    w->last = last;
    w->phase = SWEEP_COPIES;
    memset(w->occupied, 0xff, sizeof w->occupied);
    if (acceptor_has_surveys(s) && w->next <= last) log_epoch(w);
    return ++w->number;
}

bool shard_swept(const struct shard *s, uint64_t sweep)
{
    return s->acceptor->sweep.done >= sweep;
}

bool shard_sweeps(const struct shard *s)
{
    return s->acceptor->sweep.active;
}
