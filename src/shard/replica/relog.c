/* SPDX-License-Identifier: Apache-2.0 */
/* Logs the entries after a gap in the only replica's log again. See relog.h. */
#include "shard/replica/relog.h"

#include "replication/paxos/paxos.h"
#include "shard/replica/repair.h"
#include "shard/replica/shard_internal.h"

enum { ORPHANS_PER_ITERATION = 256, RETRY_MS = 1 };

struct shard_relog {
    bool is_resolved, awaits_acceptance;
    /* The first `n_rejected` entries are the rejected orphans, and `next` is the one to log
     * next. */
    struct raft_entry *orphans;
    uint32_t n_orphans, n_rejected, next;
    struct buf payloads;
    bool has_reported_rejected;
    uint8_t slots_with_loss[PAXOS_SLOTS / 8];
};

void shard_expect_log_entry(struct shard *s, struct log_index index, struct term term)
{
    if (mode_merges_writes(s))
        s->mode->merge->expect_log_entry(s, index, term);
    else if (index.v > s->applied.v && raft_term_at(s->raft, index).v != term.v)
        shard_mark_needs_repair(s);
}

void relog_on_start(struct shard *s)
{
    const struct raft_entry *orphans = NULL;
    const uint32_t n = raft_take_orphans(s->raft, &orphans);

    if (n > 0 || raft_is_corrupt(s->raft) ||
        (mode_merges_writes(s) && s->mode->merge->has_begun_recovery(s))) {
        struct shard_relog *r = s->relog = mem_alloc_zeroed(s->config.mem, sizeof *r);
        r->orphans = mem_alloc(s->config.mem, n * sizeof *r->orphans);
        r->payloads = buf_new(s->config.mem);
        for (; r->n_orphans < n; r->n_orphans++) {
            r->orphans[r->n_orphans] = orphans[r->n_orphans];
            buf_put(&r->payloads, orphans[r->n_orphans].payload.at,
                    orphans[r->n_orphans].payload.len);
        }
        for (size_t i = 0, at = 0; i < n; at += r->orphans[i++].payload.len)
            r->orphans[i].payload.at = r->payloads.at + at;
    }
    raft_drop_orphans(s->raft);
}

void relog_free(struct shard *s)
{
    struct shard_relog *r = s->relog;

    if (r == NULL) return;
    mem_free(s->config.mem, r->orphans, r->n_orphans * sizeof *r->orphans);
    buf_free(&r->payloads);
    mem_free(s->config.mem, r, sizeof *r);
    s->relog = NULL;
}

bool shard_has_unresolved_log_loss(const struct shard *s)
{
    return s->relog != NULL && !s->relog->is_resolved && !s->relog->awaits_acceptance;
}

void shard_resolve_log_loss(struct shard *s, bool is_only_replica)
{
    if (!is_only_replica || shard_is_halted(s) || s->applied.v == 0)
        relog_free(s);
    else if (mode_owns_slots(s) && raft_is_corrupt(s->raft))
        s->relog->awaits_acceptance = true;
    else
        shard_accept_log_loss(s);
}

bool shard_awaits_loss_acceptance(const struct shard *s)
{
    return s->relog != NULL && s->relog->awaits_acceptance && !shard_is_halted(s);
}

void shard_accept_log_loss(struct shard *s)
{
    s->relog->is_resolved = true;
    s->relog->awaits_acceptance = false;
    if (!raft_is_corrupt(s->raft)) return;
    if (mode_merges_writes(s)) s->mode->merge->begin_recovery(s);
    raft_accept_data_loss(s->raft);
}

bool relog_is_pending(const struct shard *s)
{
    return s->relog != NULL && s->relog->n_orphans > 0 && !raft_is_corrupt(s->raft) &&
           (s->relog->is_resolved || !mode_merges_writes(s) || !s->mode->merge->is_recovering(s));
}

bool relog_track_slot(struct shard *s, uint32_t slot, bool has_lost_write)
{
    uint8_t *bits = &s->relog->slots_with_loss[slot / 8];

    *bits |= (uint8_t)(has_lost_write << slot % 8);
    return (*bits >> slot % 8 & 1) != 0;
}

void relog_on_iteration(struct shard *s, struct shard_out *out)
{
    struct shard_relog *r = s->relog;

    if (!r->is_resolved || !s->is_ready) return;
    out->wake = s->now;
    for (uint32_t i = 0; i < ORPHANS_PER_ITERATION && r->next < r->n_orphans; i++, r->next++) {
        const enum relog_result result = s->mode->hooks.relog(s, r->orphans[r->next].payload);
        if (result == RELOG_REJECTED) r->orphans[r->n_rejected++] = r->orphans[r->next];
        if (result != RELOG_RETRY) continue;
        out->wake.ns += RETRY_MS * NS_PER_MS;
        return;
    }
    if (r->next < r->n_orphans || s->applied.v < raft_last_index(s->raft).v) {
        out->wake.ns += RETRY_MS * NS_PER_MS;
    } else if (r->n_rejected > 0 && !r->has_reported_rejected) {
        r->has_reported_rejected = out->discarded_are_lost = true;
        out->discarded = r->orphans;
        out->n_discarded = r->n_rejected;
    } else {
        relog_free(s);
        /* The checkpoint also corrects the key count, which the orphans' flags may have changed. */
        s->checkpoint.is_wanted = out->progressed = true;
    }
}
