/* SPDX-License-Identifier: Apache-2.0 */
/* Collects a log without a checkpoint, and attaches it to an anchor. See detached_log.h. */
#include "replication/raft/detached_log.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "replication/raft/raft_state.h"

struct raft_detached_log {
    /* The term at the base is unknown. The write-ahead log drops only committed entries, so the
     * base is committed unless `has_gap` is set. Committed entries are evicted from memory. */
    struct raft_log log;
    bool has_gap;
    struct log_index commit;
    struct raft_hard_state state;
    /* The last committed configuration entry in `log`; the index is 0 if there is none. */
    struct log_index config_index;
    struct buf config;
    struct server_id leader;
};

void raft_begin_detached_log(struct raft *raft)
{
    struct raft_detached_log *d = mem_alloc_zeroed(raft->mem, sizeof *d);

    raft_log_init(&d->log, raft->mem, (struct log_index){0}, (struct term){0});
    d->config = buf_new(raft->mem);
    raft->detached = d;
}

void raft_drop_detached_log(struct raft *raft)
{
    struct raft_detached_log *d = raft->detached;

    if (d == NULL) return;
    raft_log_free(&d->log);
    buf_free(&d->config);
    mem_free(raft->mem, d, sizeof *d);
    raft->detached = NULL;
    /* The disk does not show yet that the replica needs repair. */
    raft->disk.state_dirty |= raft_is_corrupt(raft);
}

struct log_index raft_detached_base(const struct raft *raft)
{
    return raft->detached == NULL ? (struct log_index){0} : raft->detached->log.base;
}

uint32_t raft_detached_epoch(const struct raft *raft)
{
    return term_epoch(raft->detached->state.term);
}

struct server_id raft_detached_leader(const struct raft *raft)
{
    return raft->detached == NULL ? (struct server_id){0} : raft->detached->leader;
}

const struct raft_hard_state *raft_detached_state(const struct raft *raft)
{
    return &raft->detached->state;
}

void raft_detached_on_message(struct raft *raft, const struct raft_msg *msg)
{
    if ((msg->kind == RAFT_APPEND || msg->kind == RAFT_SNAPSHOT) &&
        msg->term.v >= raft->state.term.v)
        raft->detached->leader = msg->from;
}

/* ---- recovery ---- */

static bool has_entries(const struct raft_detached_log *d)
{
    return d->log.last.v > d->log.base.v;
}

static void restart_after(struct raft_detached_log *d, struct log_index base)
{
    raft_log_reset(&d->log, base, (struct term){0});
    d->commit = base;
    d->config_index.v = 0;
}

static void advance_commit(struct raft_detached_log *d, struct log_index index)
{
    if (index.v >= d->log.base.v) d->has_gap = false;
    if (index.v > d->log.last.v) restart_after(d, index);
    while (d->commit.v < index.v) {
        d->commit.v++;
        const struct raft_entry *e = raft_log_entry(&d->log, d->commit);
        if (e->kind != RAFT_CONFIG) continue;
        d->config_index = d->commit;
        d->config.len = 0;
        buf_put(&d->config, e->payload.at, e->payload.len);
    }
    raft_log_evict(&d->log, d->commit, 0);
}

void raft_detached_on_entry(struct raft *raft, const struct raft_entry *entry)
{
    struct raft_detached_log *d = raft->detached;
    const struct log_index before = {entry->index.v - 1};
    struct raft_config config;

    if ((entry->kind == RAFT_CONFIG && !raft_config_decode(entry->payload, &config)) ||
        (d->log.bytes > raft->settings.log_bytes_max &&
         mem_available_bytes(raft->mem) < raft->mem->limit / 2)) {
        raft_drop_detached_log(raft);
        return;
    }
    if (before.v < d->commit.v || before.v > d->log.last.v ||
        entry->term.v < raft_log_term(&d->log, before).v) {
        d->has_gap |= has_entries(d) && before.v >= d->log.base.v;
        restart_after(d, before);
    }
    raft_log_truncate(&d->log, before);
    (void)raft_log_append(&d->log, entry->term, entry->kind, entry->payload, entry->block);
}

void raft_detached_on_state(struct raft *raft, const struct raft_hard_state *state)
{
    raft->detached->state = *state;
    if (raft_trust_may_vote(state->trust)) advance_commit(raft->detached, state->commit);
}

void raft_detached_on_snapshot(struct raft *raft, struct log_index index, bool clears_log)
{
    struct raft_detached_log *d = raft->detached;

    if (clears_log) restart_after(d, index);
    advance_commit(d, index);
}

void raft_verify_detached_log(struct raft *raft)
{
    const struct raft_detached_log *d = raft->detached;

    if (d == NULL) return;
    if (d->has_gap || d->log.base.v == 0 || !raft_trust_may_vote(d->state.trust) ||
        d->state.term.v != raft->state.term.v)
        raft_drop_detached_log(raft);
}

struct log_index raft_releasable_index(const struct raft *raft, struct log_index index)
{
    const bool is_commit_durable = raft->state.commit.v >= index.v && raft->disk.n_writes == 0;

    if (index.v == 0 || raft->n_peers == 0 || raft->durable.v > index.v || is_commit_durable)
        return index;
    return (struct log_index){index.v - 1};
}

/* ---- anchors ---- */

bool raft_get_anchor(const struct raft *raft, struct log_index wanted, struct raft_anchor *out)
{
    const struct log_index last = raft_is_corrupt(raft) ? raft->commit : raft->log.last;

    out->index.v = min_u64(max_u64(wanted.v, raft->commit.v), last.v);
    out->term = raft_log_term(&raft->log, out->index);
    out->last_term = raft_log_term(&raft->log, last);
    out->is_committed = out->index.v == raft->commit.v;
    return out->index.v > 0 && raft_config_at(raft, out->index, &out->config);
}

/* Returns whether the sender of the anchor and this replica have the same committed entries. A
 * forced failover may have given up some of them, so both must be in the same epoch. */
static bool is_same_epoch(const struct raft_detached_log *d, const struct raft_anchor *a)
{
    const struct log_index first = {d->log.base.v + 1};
    const uint32_t epoch = term_epoch(a->last_term);

    return epoch == term_epoch(d->state.term) &&
           (!has_entries(d) || epoch == term_epoch(raft_log_term(&d->log, first)));
}

/* Returns whether the anchor's entry is the one at the base of the detached log, whose term is
 * unknown. The two are the same if both are committed, or if both logs are prefixes of one leader's
 * log. All leaders from the replica's term on have the entry at the base. Without an entry, only a
 * campaign shows that the replica's log had reached the epoch of that term. */
static bool is_entry_at_base(const struct raft *raft, const struct raft_anchor *a)
{
    const struct raft_detached_log *d = raft->detached;
    const struct log_index shared = raft_log_find_conflict_by_term(&d->log, d->log.last,
                                                                   a->last_term);

    if (has_entries(d) && a->term.v > raft_log_term(&d->log, (struct log_index){a->index.v + 1}).v)
        return false;
    if (raft_log_term(&d->log, shared).v == a->last_term.v) return true;
    if (!is_same_epoch(d, a)) return false;
    return a->is_committed || (a->last_term.v >= d->state.term.v &&
                               (has_entries(d) || d->state.vote.v == raft->settings.self.v));
}

/* Makes the detached log begin with a known term. Returns false if the anchor does not fit. */
static bool set_base_term(struct raft *raft, const struct raft_anchor *a)
{
    struct raft_detached_log *d = raft->detached;

    if (a->term.v == 0 || a->term.v > a->last_term.v || a->index.v < d->log.base.v) return false;
    if (a->index.v == d->log.base.v) {
        if (!is_entry_at_base(raft, a)) return false;
        d->log.base_term = a->term;
    } else if (a->is_committed && raft_log_term(&d->log, a->index).v == a->term.v &&
               !IS_MUTANT(raft->settings.mutant, attach_truncates)) {
        raft_log_compact(&d->log, (struct log_index){d->log.base.v + 1});
    } else {
        /* The group has committed an entry that this log lacks. As with a snapshot, the entries of
         * this log are then either obsolete or before that entry. */
        if (!a->is_committed || !is_same_epoch(d, a)) return false;
        if (a->index.v <= d->commit.v && !IS_MUTANT(raft->settings.mutant, attach_truncates))
            return false;
        restart_after(d, a->index);
        d->log.base_term = a->term;
    }
    return true;
}

/* Sets the configurations from the anchor and from the entries after the anchor. */
static void restore_configs(struct raft *raft, const struct raft_anchor *anchor)
{
    const struct raft_detached_log *d = raft->detached;

    raft_membership_on_snapshot(raft, &anchor->config);
    raft->configs[0].index = anchor->index;
    if (d->config_index.v > anchor->index.v && d->config_index.v <= raft->commit.v)
        raft_membership_on_append(
            raft, &(struct raft_entry){.index = d->config_index, .payload = buf_bytes(&d->config)});
    for (uint64_t i = raft->commit.v + 1; i <= raft->log.last.v; i++) {
        const struct raft_entry *e = raft_log_entry(&raft->log, (struct log_index){i});
        if (e->kind == RAFT_CONFIG) raft_membership_on_append(raft, e);
    }
}

bool raft_attach_log(struct raft *raft, const struct raft_anchor *anchor)
{
    struct raft_detached_log *d = raft->detached;

    if (d == NULL || !set_base_term(raft, anchor)) return false;
    const struct raft_log empty = raft->log;
    raft->log = d->log;
    d->log = empty;
    raft->commit.v = max_u64(anchor->index.v, d->commit.v);
    raft->applied = raft->follower.verified = raft->commit;
    raft->durable = raft->log.last;
    restore_configs(raft, anchor);
    raft->state = d->state;
    raft->restore.detected_loss = 0;
    raft->restore.has_gap = false;
    raft_drop_detached_log(raft);
    raft_restore_term(raft, anchor->term);
    raft_wait_out_old_lease(raft);
    raft_finish_restore(raft);
    /* The caller applies nothing, so this lets the log evict the committed entries. */
    raft->applied = raft->commit;
    return true;
}
