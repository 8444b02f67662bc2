/* SPDX-License-Identifier: Apache-2.0 */
/* Records the committed log of each group and epoch, and compares the replicas with
 * that record: the invariants K1 to K3, K12 and K13 of checks.h. */
#include <inttypes.h>

#include "base/hash.h"
#include "context/context.h"
#include "shard/reshard/reshard.h"
#include "sim/checkers/raft/checks_state.h"
#include "sim/checkers/reshard_check.h"
#include "sim/exemption.h"
#include "sim/workloads/commands/cross_shard.h"
#include "sim/workloads/commands/sessions.h"

enum { ENTRY_OVERHEAD_BYTES = 64 };

/* ---- epochs ---- */

static struct epoch_log *find_epoch_log(struct group_check *g, uint32_t epoch)
{
    for (uint32_t i = 0; i < g->n_epochs; i++)
        if (g->epochs[i].epoch == epoch) return &g->epochs[i];
    return NULL;
}

const struct epoch_log *committed_log_newest(const struct group_check *g)
{
    static const struct epoch_log none = {.epoch = 0};

    return g->n_epochs > 0 ? &g->epochs[g->n_epochs - 1] : &none;
}

static struct committed_entry *committed_entry_at(struct world *w, struct epoch_log *h,
                                                  uint64_t index)
{
    if (index > h->cap) {
        uint64_t cap = h->cap > 0 ? h->cap * 2 : 256;
        while (cap < index)
            cap *= 2;
        h->entries = mem_resize(&w->mem, h->entries, h->cap * sizeof *h->entries,
                                cap * sizeof *h->entries);
        memset(h->entries + h->cap, 0, (cap - h->cap) * sizeof *h->entries);
        h->cap = cap;
    }
    if (index > h->n) h->n = index;
    return &h->entries[index - 1];
}

static bool is_more_up_to_date(struct log_end a, struct log_end b)
{
    if (a.term.v != b.term.v) return a.term.v > b.term.v;
    return a.index.v > b.index.v;
}

/* Returns the last entry in this log that belongs to an epoch before `epoch`. */
static struct log_end last_entry_before_epoch(uint32_t epoch, const struct raft *raft,
                                              const struct raft_info *info)
{
    struct log_index at = info->last;

    while (at.v > info->base.v && term_epoch(raft_term_at(raft, at)) >= epoch)
        at.v--;
    return (struct log_end){raft_term_at(raft, at), at};
}

/* Returns the recorded log of the older epoch from which `epoch` continues, or NULL if there is
 * none. `inherited_end` is the last entry that the first leader of `epoch` inherited from older
 * epochs. The result is the newest recorded epoch that is not newer than the epoch of that
 * entry. */
static const struct epoch_log *find_parent_epoch_log(const struct group_check *g, uint32_t epoch,
                                                     struct log_end inherited_end)
{
    const struct epoch_log *found = NULL;
    const uint32_t newest = term_epoch(inherited_end.term);

    for (uint32_t i = 0; i < g->n_epochs; i++)
        if (g->epochs[i].epoch < epoch && g->epochs[i].epoch <= newest) found = &g->epochs[i];
    return found;
}

/* Initializes the recorded log for the epoch of a new leader. Copies the previous epoch's committed
 * entries for as long as they match the leader's log. The copy is made again for each new leader
 * until the epoch commits an entry of its own, because a leader may crash and return with a shorter
 * log. */
static void init_epoch_log(struct world *w, uint32_t machine, struct group_check *g,
                           const struct raft *raft, const struct raft_info *info)
{
    const uint32_t epoch = term_epoch(info->term);
    struct epoch_log *h = find_epoch_log(g, epoch);

    if (h != NULL && h->has_own_commit) return;
    if (h == NULL) {
        uint32_t at = g->n_epochs++;
        check(g->n_epochs <= EPOCHS_MAX);
        for (; at > 0 && g->epochs[at - 1].epoch > epoch; at--)
            g->epochs[at] = g->epochs[at - 1];
        g->epochs[at] = (struct epoch_log){.epoch = epoch};
        h = &g->epochs[at];
    }
    const struct log_end end = last_entry_before_epoch(epoch, raft, info);
    const struct epoch_log *parent = find_parent_epoch_log(g, epoch, end);
    if (is_more_up_to_date(end, h->inherited_end)) h->inherited_end = end;
    h->n = 0;
    for (uint64_t i = 1; parent != NULL && i <= parent->n && i <= info->last.v; i++) {
        const struct committed_entry *c = &parent->entries[i - 1];
        const struct term term = raft_term_at(raft, (struct log_index){i});
        if (i > info->base.v && c->term.v != term.v) break;
        *committed_entry_at(w, h, i) = *c;
        /* The base entry is the last entry that compaction has removed from the log.
         * `sennit recover` applies the whole log to the store, and gives the base entry a
         * term of the new epoch. Record the leader's term for that entry instead of the
         * original term. */
        if (i == info->base.v)
            *committed_entry_at(w, h, i) = (struct committed_entry){
                .term = term, .commit_term = c->commit_term, .first_machine = c->first_machine};
    }
    if (epoch == 0 || g->group.v == 0) return;
    w->report.marks[MARK_epochs]++;
    faults_fire_trigger(w, TRIGGER_NEW_EPOCH_LEADER, machine);
}

uint32_t checks_newest_epoch(const struct world *w, struct group_id group)
{
    const struct checks *c = w->checks;

    for (uint32_t i = 0; i < c->n_groups; i++) {
        const struct group_check *g = &c->groups[i];
        if (g->group.v == group.v && !g->is_lost && g->n_epochs > 0)
            return g->epochs[g->n_epochs - 1].epoch;
    }
    return 0;
}

/* ---- K2: committed entries never change ---- */

/* Returns the recorded committed log with which to compare the replica's entry at
 * `index`. Each epoch (range of terms) has such a log, and normally the replica's current
 * epoch is used. There are two exceptions.
 *
 * If the replica entered the epoch in this event loop iteration, the entry may have been
 * committed in the previous epoch.
 *
 * If the replica's log ends in an older epoch, and the replica has no leader or has just
 * installed a snapshot, that older epoch is used. Such a replica may still commit old
 * entries as the only voter, or install a snapshot that was already received. */
struct epoch_log *committed_log_for_entry(struct group_check *g, const struct replica_check *r,
                                          const struct raft *raft, const struct raft_info *info,
                                          uint64_t index)
{
    const uint32_t epoch = term_epoch(info->term);
    struct epoch_log *h = find_epoch_log(g, epoch);

    const bool ends_at_snapshot = info->last.v == info->base.v;
    if (term_epoch(info->last_term) < epoch && (info->leader.v == 0 || ends_at_snapshot))
        return find_epoch_log(g, term_epoch(info->last_term));
    if (!r->was_inspected || r->epoch == epoch) return h;
    const struct term entry_term = raft_term_at(raft, (struct log_index){index});
    if (h != NULL && index <= h->n && h->entries[index - 1].term.v == entry_term.v) return h;
    struct epoch_log *previous = find_epoch_log(g, r->epoch);
    return previous != NULL ? previous : h;
}

void committed_log_check_entry(struct world *w, uint32_t machine, const struct group_check *g,
                               struct epoch_log *h, const struct raft *raft,
                               struct term commit_term, uint64_t index)
{
    struct raft_entry e;
    const struct log_index at = {index};
    const struct term term = raft_term_at(raft, at);
    uint64_t hash = 0;

    /* The replica has compacted its log past this entry, so there is nothing to
     * compare. */
    if (term.v == 0) return;
    if (h == NULL)
        world_fail(w,
                   "group %" PRIu32 ", index %" PRIu64 ": s%u committed the entry in epoch %u, "
                   "which has had no leader (K2)",
                   g->group.v, index, machine + 1, term_epoch(commit_term));
    struct committed_entry *c = committed_entry_at(w, h, index);
    h->has_own_commit = h->has_own_commit || term_epoch(term) == h->epoch;
    if (raft_entry_at(raft, at, &e)) {
        hash = hash64_seed(e.payload, (uint64_t)e.kind) | 1;
        c->bytes = e.payload.len + ENTRY_OVERHEAD_BYTES;
    }
    if (c->term.v == 0) {
        if (hash != 0) reshard_check_entry(w, g->group, &e);
        if (hash == 0 || !reshard_entry_is_batch(e.payload))
            session_clients_on_commit(w, hash == 0 ? NULL : &e);
        cross_shard_on_commit(w, g->group, index, hash == 0 ? NULL : &e);
        *c = (struct committed_entry){term, commit_term, hash, c->bytes, machine};
        return;
    }
    if (c->term.v != term.v)
        world_fail(w,
                   "group %" PRIu32 ", index %" PRIu64 ": s%u committed an entry of term %" PRIu64
                   ", "
                   "but s%u committed one of term %" PRIu64 " (K2)",
                   g->group.v, index, machine + 1, term.v, c->first_machine + 1, c->term.v);
    if (c->hash != 0 && hash != 0 && c->hash != hash)
        world_fail(w,
                   "group %" PRIu32 ", index %" PRIu64 ": s%u and s%u committed different "
                   "entries in term %" PRIu64 " (K2)",
                   g->group.v, index, machine + 1, c->first_machine + 1, term.v);
    if (c->hash == 0) c->hash = hash;
}

/* ---- K1 and K3: one leader per term, which has all committed entries ---- */

static void check_leader_completeness(struct world *w, uint32_t machine, struct group_check *g,
                                      const struct raft *raft, const struct raft_info *info)
{
    const struct epoch_log *h = find_epoch_log(g, term_epoch(info->term));
    uint64_t index = h->n;

    /* A leader must have only the entries that were committed in earlier terms. Skip
     * entries that were committed in the leader's term or later, even if they were
     * created earlier. Another leader with a higher term may have committed them before
     * this leader learned that it had won its election. */
    while (index > 0 && h->entries[index - 1].commit_term.v >= info->term.v)
        index--;
    if (index == 0 || index < info->base.v) return;
    const struct term term = raft_term_at(raft, (struct log_index){index});
    if (info->last.v < index || term.v != h->entries[index - 1].term.v)
        world_fail(w,
                   "group %" PRIu32 ": s%u leads term %" PRIu64 " without the entry that was "
                   "committed at %" PRIu64 " (its log ends at %" PRIu64 ") (K3)",
                   g->group.v, machine + 1, info->term.v, index, info->last.v);
}

static void record_leader_change(struct world *w, struct group_check *g, struct term term)
{
    struct loss_times *times = &w->checks->loss_times;

    if (g->group.v == META_GROUP || term.v == g->newest_leader_term.v) return;
    times->leader_change_ns = w->time.now_ns;
    if (term_epoch(term) != term_epoch(g->newest_leader_term))
        times->epoch_change_ns = w->time.now_ns;
    if (term.v > g->newest_leader_term.v) g->newest_leader_term = term;
}

void committed_log_check_leader(struct world *w, uint32_t machine, struct group_check *g,
                                struct replica_check *r, const struct raft *raft,
                                const struct raft_info *info)
{
    void *found = hmap_find(&g->leaders, info->term.v);

    if (found == NULL)
        (void)hmap_put(&g->leaders, info->term.v, (void *)(uintptr_t)(machine + 1));
    else if ((uintptr_t)found != machine + 1)
        world_fail(w, "group %" PRIu32 ": s%u and s%u both lead term %" PRIu64 " (K1)", g->group.v,
                   machine + 1, (unsigned)(uintptr_t)found, info->term.v);
    record_leader_change(w, g, info->term);
    if (r->last_leader_term.v == info->term.v) return;
    r->last_leader_term = info->term;
    init_epoch_log(w, machine, g, raft, info);
    if (g->group.v != 0) faults_fire_trigger(w, TRIGGER_LEADER_ELECTED, machine);
    w->report.marks[MARK_elections]++;
    world_log(w, "     s%u leads group %" PRIu32 " in term %" PRIu64 ", last %" PRIu64, machine + 1,
              g->group.v, info->term.v, info->last.v);
    check_leader_completeness(w, machine, g, raft, info);
}

/* ---- K12: no stale entries from older epochs ---- */

/* Checks invariant K12 in checks.h (scenario P5). FAILOVER FORCE begins a new epoch
 * (range of terms). A replica that has learned of the new epoch must accept log entries
 * only from that epoch's leader. The replica may still install a snapshot that was
 * already received, because a snapshot holds only committed entries and counts towards no
 * quorum. */
void committed_log_check_stale_epoch(struct world *w, uint32_t machine, struct group_check *g,
                                     const struct replica_check *r, const struct raft_info *info)
{
    const uint32_t epoch = term_epoch(info->term);
    const struct log_end last = {info->last_term, info->last};
    const struct epoch_log *h = find_epoch_log(g, epoch);

    if (!r->was_inspected || r->epoch != epoch || term_epoch(last.term) >= epoch) return;
    if (last.index.v == info->base.v) return;
    if (!is_more_up_to_date(last, r->last) ||
        (h != NULL && !is_more_up_to_date(last, h->inherited_end)))
        return;
    world_fail(w,
               "group %" PRIu32 ": s%u is in epoch %" PRIu32 " and accepted entry %" PRIu64 " of "
               "term %" PRIu64 ", which that epoch's first leader never had (K12)",
               g->group.v, machine + 1, epoch, last.index.v, last.term.v);
}

/* ---- K13: no leases from older epochs ---- */

/* Returns whether the replica that `info` describes could still form a quorum from the voters that
 * have not learned of a newer epoch. As leader, such a replica can keep committing writes after
 * FAILOVER FORCE has begun the newer epoch, and those writes may be lost. The voters that had not
 * reported when the leader of that epoch was chosen count too, because they may have renewed the
 * lease until a moment ago. */
static bool can_keep_leading(const struct world *w, struct group_id group, uint32_t n_reported,
                             const struct raft_info *info)
{
    const struct raft_members *c = &info->config;
    const uint32_t needed = c->rules.commit_quorum > 0 ? c->rules.commit_quorum
                                                       : c->n_voters / 2u + 1;
    uint32_t n = 0;

    for (uint32_t i = 0; i < c->n_voters; i++) {
        const struct machine *m = checks_machine_by_server_id(w, c->voters[i]);
        const struct shard *s = m == NULL ? NULL : machine_find_replica(m, group);
        n += s == NULL || term_epoch(shard_term(s)) <= term_epoch(info->term);
    }
    return n >= needed || c->n_voters >= n_reported + needed;
}

void committed_log_check_leases(struct world *w, uint32_t machine, struct group_check *g,
                                const struct raft_info *info)
{
    const uint32_t epoch = term_epoch(info->term);
    struct epoch_log *h = find_epoch_log(g, epoch);

    if (!info->ready || h == NULL || h->had_ready_leader) return;
    h->had_ready_leader = true;
    const struct meta_shard *record = meta_shard(&w->machines[machine].process->server->meta,
                                                 g->group);
    const bool has_warned = record != NULL && record->epoch == epoch &&
                            record->failover_reports > 0 &&
                            (record->failover_reports & META_FAILOVER_LOSSLESS) == 0;
    const uint32_t n_reported = has_warned ? record->failover_reports : META_REPLICAS_MAX;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        const struct shard *s = machine_find_replica(m, g->group);
        struct raft_info old;
        if (s == NULL) continue;
        old = shard_raft_status(s);
        struct epoch_log *past = find_epoch_log(g, term_epoch(old.term));
        if (past == NULL || past->epoch >= epoch) continue;
        past->may_keep_leading = past->may_keep_leading ||
                                 can_keep_leading(w, g->group, n_reported, &old);
        if (EXEMPT(lease_after_lossy_failover, past->may_keep_leading) ||
            !raft_lease_valid(shard_raft(s), machine_monotonic_time(m)))
            continue;
        world_fail(w,
                   "group %" PRIu32 ": s%u leads epoch %" PRIu32
                   ", and s%u has a lease of epoch %" PRIu32 " (K13)",
                   g->group.v, machine + 1, epoch, i + 1, term_epoch(old.term));
    }
}
