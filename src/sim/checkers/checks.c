/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the replication invariants K1 to K15, which checks.h lists. While inspecting the
 * replicas, this file also updates the coverage counters (marks, see report.h). Some
 * faults wait for an event such as an election, and this file reports those events. */
#include "sim/checkers/checks.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include "base/hash.h"
#include "sim/checkers/recycled_wal.h"
#include "sim/checkers/sites.h"
#include "sim/workloads/client.h"
#include "sim/workloads/cross_shard.h"
#include "sim/workloads/sessions.h"

enum {
    GROUPS_MAX = 256,
    VERIFY_EVERY = 16,
    EPOCHS_MAX = 16,
    RECENT_MAX = 128,
    ENTRY_BYTES = 64,
};

struct committed {
    struct term term;
    /* The term in which the entry was committed: the current term of the first replica
     * whose commit index included the entry. This can be later than `term`, in which the
     * entry was created. */
    struct term in;
    /* Hash of the log entry's kind and payload, or 0 if the checker never saw the entry's
     * content. */
    uint64_t hash;
    uint64_t bytes;
    uint32_t by; /* The first machine whose commit index included this entry. */
};

struct moment_of_commit {
    uint64_t at_ns, index;
};

struct log_end {
    struct term term;
    struct log_index index;
};

/* The checker's record of the committed Raft log in one epoch. An epoch is a range of
 * terms, and FAILOVER FORCE or `sennit recover` begins a new epoch. The record starts
 * with those committed entries of earlier epochs that this epoch's first leader had. The
 * new epoch is allowed to discard the committed entries which that leader lacked. */
struct history {
    uint32_t epoch;
    /* An entry that a leader of this epoch (range of terms) created has been
     * committed. */
    bool own;
    bool served; /* The epoch has had a leader that was ready to serve requests. */
    /* This epoch's leader may legitimately keep committing after FAILOVER FORCE has begun
     * a newer epoch (range of terms), because a quorum of the leader's voters had not
     * learned of the newer epoch. */
    bool outlives;
    /* Term and index of the last log entry that this epoch's first leader inherited from
     * older epochs. An epoch is a range of terms. */
    struct log_end before;
    struct committed *entries; /* entries[i] is the entry at log index i + 1. */
    uint64_t n, cap;
};

struct group_check {
    struct group_id group;
    struct hmap leaders; /* Maps each term to the leader's machine index + 1. */
    struct history epochs[EPOCHS_MAX]; /* The epochs that had a leader, oldest first. */
    uint32_t n_epochs;
    /* A ring buffer of the times at which the commit index recently advanced. Only tests
     * of the MAXLAG option use this buffer. */
    struct moment_of_commit recent[RECENT_MAX];
    uint64_t n_recent;
};

struct replica_check {
    bool seen; /* The checker has inspected this replica since the server last started. */
    struct log_index commit, base, checked;
    /* If the replica is a leader, each follower's Raft match index, by machine. The index
     * is 0 if the follower is unresponsive, or cannot catch up from the leader's log. */
    struct log_index held[PLAN_MACHINES_MAX];
    uint32_t epoch;        /* The replica's epoch at the previous check. */
    struct log_end last;   /* The end of the replica's log at the previous check. */
    struct term led;       /* The newest term in which the replica was leader. */
    struct term committed; /* The newest term in which the replica committed as leader. */
    bool joint;
    struct log_index config_index;
    /* Log index of a checkpoint that is only partly written, or 0 if there is none. */
    struct log_index halved;
    /* The replica was awaiting repair at the previous check. Kept across server
     * restarts. */
    bool needs_repair;
    /* Log index of the newest command that the replica had both applied and synced to
     * disk. The checker keeps this index across server restarts, to check that reads
     * after a restart still include that command (invariant K14 in checks.h). */
    struct log_index shown;
    bool quiet;
    /* When the replica stopped being idle. Reset to 0 when the replica starts an election
     * or becomes idle again. */
    uint64_t woke_ns;
    /* Since when the replica has been idle although its leader is dead or deposed, or
     * 0. */
    uint64_t orphan_ns;
};

struct checks {
    /* The last group that was seen in MODE multi or MODE paxos, or 0. A removed replica of
     * that group can look like a Raft replica after a restart, but the Raft invariants
     * do not apply to it. */
    struct group_id leaderless_group;
    struct group_check groups[GROUPS_MAX];
    uint32_t n_groups;
    struct replica_check replicas[PLAN_MACHINES_MAX][GROUPS_MAX];
    /* The server id of each machine, or 0 before the server has joined. */
    struct server_id ids[PLAN_MACHINES_MAX];
    uint64_t turns[PLAN_MACHINES_MAX];
    uint32_t level; /* The highest cluster feature level that any server has seen. */
};

struct checks *checks_new(struct world *w)
{
    return mem_zero(&w->mem, sizeof(struct checks));
}

static uint32_t group_of(struct world *w, struct group_id group)
{
    struct checks *c = w->checks;

    for (uint32_t i = 0; i < c->n_groups; i++)
        if (c->groups[i].group.v == group.v) return i;
    check(c->n_groups < GROUPS_MAX);
    c->groups[c->n_groups] = (struct group_check){.group = group,
                                                  .leaders = hmap_new(&w->mem)};
    return c->n_groups++;
}

void checks_incarnation_begins(struct world *w, uint32_t machine)
{
    for (uint32_t i = 0; i < GROUPS_MAX; i++) {
        struct replica_check *r = &w->checks->replicas[machine][i];
        *r = (struct replica_check){
            .needs_repair = r->needs_repair, .epoch = r->epoch, .shown = r->shown};
    }
}

void checks_wiped(struct world *w, uint32_t machine)
{
    w->checks->ids[machine].v = 0;
    memset(w->checks->replicas[machine], 0, sizeof w->checks->replicas[machine]);
}

void checks_incarnation_ends(struct world *w, uint32_t machine)
{
    checks_incarnation_begins(w, machine);
}

void checks_log_line(struct world *w, uint32_t machine, const char *text)
{
    /* The server recovers with a full snapshot, so no other rule would notice. */
    if (strstr(text, "failed verification") != NULL)
        world_fail(w, "s%u: a differential snapshot failed verification (CU1)",
                   machine + 1);
    if (strstr(text, "not written whole") != NULL) w->report.marks[MARK_torn_tails]++;
    if (strstr(text, "they are not in rollback/") != NULL) w->report.marks[MARK_untold]++;
}

/* ---- epochs ---- */

static struct history *history_of(struct group_check *g, uint32_t epoch)
{
    for (uint32_t i = 0; i < g->n_epochs; i++)
        if (g->epochs[i].epoch == epoch) return &g->epochs[i];
    return NULL;
}

static const struct history *newest_history(const struct group_check *g)
{
    static const struct history none = {.epoch = 0};

    return g->n_epochs > 0 ? &g->epochs[g->n_epochs - 1] : &none;
}

static struct committed *committed_at(struct world *w, struct history *h, uint64_t index)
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

static bool is_longer(struct log_end a, struct log_end b)
{
    if (a.term.v != b.term.v) return a.term.v > b.term.v;
    return a.index.v > b.index.v;
}

/* Returns the last entry in this log that belongs to an epoch before `epoch`. */
static struct log_end end_before(uint32_t epoch, const struct raft *raft,
                                 const struct raft_info *info)
{
    struct log_index at = info->last;

    while (at.v > info->base.v && term_epoch(raft_term_at(raft, at)) >= epoch)
        at.v--;
    return (struct log_end){raft_term_at(raft, at), at};
}

/* Returns the recorded committed log of the older epoch (range of terms) from which
 * `epoch` continues, or NULL if there is none. `before` is the last log entry that the
 * first leader of `epoch` inherited from older epochs. The result is the newest recorded
 * epoch that is not newer than the epoch of that entry. */
static const struct history *history_before(const struct group_check *g, uint32_t epoch,
                                            struct log_end before)
{
    const struct history *found = NULL;
    const uint32_t newest = term_epoch(before.term);

    for (uint32_t i = 0; i < g->n_epochs; i++)
        if (g->epochs[i].epoch < epoch && g->epochs[i].epoch <= newest)
            found = &g->epochs[i];
    return found;
}

/* Initializes the checker's record of the committed log for the epoch (range of terms) of
 * a new leader. Copies the previous epoch's committed entries for as long as they match
 * the leader's log. The copy is made again for each new leader until the epoch commits an
 * entry of its own, because a leader may crash and return with a shorter log. */
static void epoch_begins(struct world *w, uint32_t machine, struct group_check *g,
                         const struct raft *raft, const struct raft_info *info)
{
    const uint32_t epoch = term_epoch(info->term);
    struct history *h = history_of(g, epoch);

    if (h != NULL && h->own) return;
    if (h == NULL) {
        uint32_t at = g->n_epochs++;
        check(g->n_epochs <= EPOCHS_MAX);
        for (; at > 0 && g->epochs[at - 1].epoch > epoch; at--)
            g->epochs[at] = g->epochs[at - 1];
        g->epochs[at] = (struct history){.epoch = epoch};
        h = &g->epochs[at];
    }
    const struct log_end end = end_before(epoch, raft, info);
    const struct history *before = history_before(g, epoch, end);
    if (is_longer(end, h->before)) h->before = end;
    h->n = 0;
    for (uint64_t i = 1; before != NULL && i <= before->n && i <= info->last.v; i++) {
        const struct committed *c = &before->entries[i - 1];
        const struct term term = raft_term_at(raft, (struct log_index){i});
        if (i > info->base.v && c->term.v != term.v) break;
        *committed_at(w, h, i) = *c;
        /* The base entry is the last entry that compaction has removed from the log.
         * `sennit recover` applies the whole log to the store, and gives the base entry a
         * term of the new epoch. Record the leader's term for that entry instead of the
         * original term. */
        if (i == info->base.v)
            *committed_at(w, h,
                          i) = (struct committed){.term = term, .in = c->in, .by = c->by};
    }
    if (epoch == 0 || g->group.v == 0) return;
    w->report.marks[MARK_epochs]++;
    faults_moment(w, MOMENT_EPOCH, machine);
}

uint32_t checks_epoch(const struct world *w, struct group_id group)
{
    const struct checks *c = w->checks;

    for (uint32_t i = 0; i < c->n_groups; i++) {
        const struct group_check *g = &c->groups[i];
        if (g->group.v == group.v && g->n_epochs > 0)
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
static struct history *history_here(struct group_check *g, const struct replica_check *r,
                                    const struct raft *raft, const struct raft_info *info,
                                    uint64_t index)
{
    const uint32_t epoch = term_epoch(info->term);
    struct history *h = history_of(g, epoch);

    const bool brought_in = info->last.v == info->base.v;
    if (term_epoch(info->last_term) < epoch && (info->leader.v == 0 || brought_in))
        return history_of(g, term_epoch(info->last_term));
    if (!r->seen || r->epoch == epoch) return h;
    const struct term here = raft_term_at(raft, (struct log_index){index});
    if (h != NULL && index <= h->n && h->entries[index - 1].term.v == here.v) return h;
    struct history *before = history_of(g, r->epoch);
    return before != NULL ? before : h;
}

static void check_committed(struct world *w, uint32_t machine,
                            const struct group_check *g, struct history *h,
                            const struct raft *raft, struct term in, uint64_t index)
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
                   "group %" PRIu32 ", index %" PRIu64
                   ": s%u committed the entry in epoch %u, "
                   "which has had no leader (K2)",
                   g->group.v, index, machine + 1, term_epoch(in));
    struct committed *c = committed_at(w, h, index);
    h->own = h->own || term_epoch(term) == h->epoch;
    if (raft_entry_at(raft, at, &e)) {
        hash = hash64_seed(e.payload, (uint64_t)e.kind) | 1;
        c->bytes = e.payload.len + ENTRY_BYTES;
    }
    if (c->term.v == 0) {
        session_clients_committed(w, hash == 0 ? NULL : &e);
        cross_shard_committed(w, g->group, index, hash == 0 ? NULL : &e);
        *c = (struct committed){term, in, hash, c->bytes, machine};
        return;
    }
    if (c->term.v != term.v)
        world_fail(w,
                   "group %" PRIu32 ", index %" PRIu64
                   ": s%u committed an entry of term %" PRIu64 ", "
                   "but s%u committed one of term %" PRIu64 " (K2)",
                   g->group.v, index, machine + 1, term.v, c->by + 1, c->term.v);
    if (c->hash != 0 && hash != 0 && c->hash != hash)
        world_fail(w,
                   "group %" PRIu32 ", index %" PRIu64
                   ": s%u and s%u committed different "
                   "entries in term %" PRIu64 " (K2)",
                   g->group.v, index, machine + 1, c->by + 1, term.v);
    if (c->hash == 0) c->hash = hash;
}

/* ---- K1 and K3: one leader per term, which has all committed entries ---- */

static void check_complete(struct world *w, uint32_t machine, struct group_check *g,
                           const struct raft *raft, const struct raft_info *info)
{
    const struct history *h = history_of(g, term_epoch(info->term));
    uint64_t index = h->n;

    /* A leader must have only the entries that were committed in earlier terms. Skip
     * entries that were committed in the leader's term or later, even if they were
     * created earlier. Another leader with a higher term may have committed them before
     * this leader learned that it had won its election. */
    while (index > 0 && h->entries[index - 1].in.v >= info->term.v)
        index--;
    if (index == 0 || index < info->base.v) return;
    const struct term term = raft_term_at(raft, (struct log_index){index});
    if (info->last.v < index || term.v != h->entries[index - 1].term.v)
        world_fail(w,
                   "group %" PRIu32 ": s%u leads term %" PRIu64
                   " without the entry that was "
                   "committed at %" PRIu64 " (its log ends at %" PRIu64 ") (K3)",
                   g->group.v, machine + 1, info->term.v, index, info->last.v);
}

static void check_leader(struct world *w, uint32_t machine, struct group_check *g,
                         struct replica_check *r, const struct raft *raft,
                         const struct raft_info *info)
{
    void *found = hmap_find(&g->leaders, info->term.v);

    if (found == NULL)
        (void)hmap_put(&g->leaders, info->term.v, (void *)(uintptr_t)(machine + 1));
    else if ((uintptr_t)found != machine + 1)
        world_fail(w, "group %" PRIu32 ": s%u and s%u both lead term %" PRIu64 " (K1)",
                   g->group.v, machine + 1, (unsigned)(uintptr_t)found, info->term.v);
    if (r->led.v == info->term.v) return;
    r->led = info->term;
    epoch_begins(w, machine, g, raft, info);
    if (g->group.v != 0) faults_moment(w, MOMENT_LEADS, machine);
    w->report.marks[MARK_elections]++;
    world_log(w, "     s%u leads group %" PRIu32 " in term %" PRIu64 ", last %" PRIu64,
              machine + 1, g->group.v, info->term.v, info->last.v);
    check_complete(w, machine, g, raft, info);
}

/* ---- coverage counters, and events that trigger faults ---- */

static void put_ids(struct buf *out, const struct server_id *ids, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++)
        buf_putf(out, " %" PRIu32, ids[i].v);
}

static void tell_config(struct world *w, uint32_t machine, const struct group_check *g,
                        const struct raft_info *info)
{
    const struct raft_members *c = &info->config;

    if (!w->verbose) return;
    struct buf text = buf_new(&w->mem);
    put_ids(&text, c->voters, c->n_voters);
    buf_putf(&text, "; old");
    put_ids(&text, c->old, c->n_old);
    buf_putf(&text, "; learners");
    put_ids(&text, c->learners, c->n_learners);
    buf_putf(&text, "; early %d ack %u", c->rules.early, c->rules.ack);
    world_log(w, "     s%u: group %" PRIu32 " membership at %" PRIu64 ":%.*s",
              machine + 1, g->group.v, info->config_index.v, (int)text.len,
              (const char *)text.at);
    buf_free(&text);
}

static void note(struct world *w, uint32_t machine, const struct group_check *g,
                 struct replica_check *r, const struct raft_info *info)
{
    uint64_t *marks = w->report.marks;

    if (r->seen && info->base.v > 1 && info->base.v > r->commit.v) {
        marks[MARK_snapshots]++;
        if (g->group.v != 0) faults_moment(w, MOMENT_INSTALLED, machine);
        world_log(w, "     s%u installed a snapshot of group %" PRIu32 " at %" PRIu64,
                  machine + 1, g->group.v, info->base.v);
    }
    if (r->seen && info->config_index.v > r->config_index.v) {
        marks[MARK_config_changes]++;
        tell_config(w, machine, g, info);
    }
    if (info->needs_repair != r->needs_repair) {
        marks[info->rebooted       ? MARK_rebooted
              : info->needs_repair ? MARK_doubtful
                                   : MARK_repaired]++;
        world_log(w, "     s%u: group %" PRIu32 " is %s", machine + 1, g->group.v,
                  info->needs_repair ? "awaiting repair" : "repaired");
    }
    if (r->seen && info->quiet != r->quiet) {
        marks[info->quiet ? MARK_silences : MARK_wakes]++;
        r->woke_ns = info->quiet ? 0 : w->time.now_ns;
    }
    /* An idle replica runs no election timer. For test coverage, count the cases in which
     * a replica leaves the idle state and starts an election before a full election
     * timeout has passed. */
    if (r->woke_ns != 0 && info->role == RAFT_PRECANDIDATE) {
        marks[MARK_bereaved] += w->time.now_ns < r->woke_ns + 900 * MS_NS;
        r->woke_ns = 0;
    }
    r->quiet = info->quiet;
    r->needs_repair = info->needs_repair;
    r->config_index = info->config_index;
}

static void tell_moments(struct world *w, uint32_t machine, struct replica_check *r,
                         const struct raft_info *info)
{
    if (info->transferring) faults_moment(w, MOMENT_TRANSFER, machine);
    if (info->joint && !r->joint) faults_moment(w, MOMENT_JOINT, machine);
    if (r->committed.v != info->term.v && info->commit.v > r->commit.v && r->seen) {
        r->committed = info->term;
        faults_moment(w, MOMENT_COMMITS, machine);
    }
}

static void tell_halves(struct world *w, uint32_t machine, struct replica_check *r,
                        struct shard *s)
{
    struct term term;
    const struct log_index at = store_mixed(shard_store(s), &term);

    if (at.v != 0 && !r->seen) w->report.marks[MARK_halves]++;
    if (at.v != 0 && at.v != r->halved.v) faults_moment(w, MOMENT_HALVED, machine);
    r->halved = at;
}

/* ---- K7: an idle replica has a leader ---- */

static const struct machine *machine_of(const struct world *w, struct server_id id);

static bool leads_in(const struct world *w, struct server_id id, struct group_id group,
                     struct term term)
{
    const struct machine *m = machine_of(w, id);
    const struct shard *s = m == NULL ? NULL : world_replica(m, group);

    if (s == NULL) return false;
    const struct raft_info info = shard_status(s);
    return info.role == RAFT_LEADER && info.term.v == term.v;
}

/* Returns whether the group has a leader with a term higher than `term` in the same epoch
 * (range of terms). Leaders of later epochs do not count. After FAILOVER FORCE begins a
 * new epoch, a partitioned old leader may continue until it learns of that epoch
 * (invariant K13 in checks.h). */
static bool is_deposed(const struct world *w, struct group_id group, struct term term)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct shard *s = world_replica(&w->machines[i], group);
        if (s == NULL) continue;
        const struct raft_info info = shard_status(s);
        if (info.role == RAFT_LEADER && info.term.v > term.v &&
            term_epoch(info.term) == term_epoch(term))
            return true;
    }
    return false;
}

/* Checks that a replica of an idle shard, which exchanges no regular Raft heartbeats,
 * still has a leader (invariant K7 in checks.h, scenario R115). Fails the run if the
 * replica relies on a deposed or dead leader for much longer than an election timeout.
 * This includes an idle leader that has itself been deposed. */
static void check_silence(struct world *w, uint32_t machine, struct group_id group,
                          struct replica_check *r, const struct raft_info *info)
{
    /* Across regions, the election timeout is up to this many round trips longer. */
    enum { ORPHAN_MS = 2500, ORPHAN_ROUND_TRIPS = 8 };

    if (!info->quiet ||
        (leads_in(w, info->leader, group, info->term) &&
         !(info->role == RAFT_LEADER && is_deposed(w, group, info->term)))) {
        r->orphan_ns = 0;
        return;
    }
    if (r->orphan_ns == 0) r->orphan_ns = w->time.now_ns;
    if (w->time.now_ns >
        r->orphan_ns + ORPHAN_MS * MS_NS + ORPHAN_ROUND_TRIPS * distance_rtt_ns(w))
        world_fail(w,
                   "group %" PRIu32 ": s%u is idle, but server %" PRIu32
                   " no longer leads term "
                   "%" PRIu64 " (K7)",
                   group.v, machine + 1, info->leader.v, info->term.v);
}

/* ---- K8: every server supports the cluster's feature level ---- */

static void check_level(struct world *w, uint32_t machine)
{
    struct checks *c = w->checks;
    const uint32_t level = server_feature(w->machines[machine].process->server);

    if (level <= c->level) return;
    w->report.marks[MARK_raised] += c->level != 0;
    c->level = level;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        if (!m->started || m->feature >= level) continue;
        if (w->time.now_ns < m->put_back_until_ns) continue;
        world_fail(w,
                   "the feature level is %" PRIu32 ", but s%" PRIu32
                   " supports only %" PRIu32 " (K8)",
                   level, i + 1, m->feature);
    }
}

/* ---- K9: reads lag by at most MAXLAG ---- */

static void note_commit(const struct world *w, struct group_check *g)
{
    const uint64_t known = g->n_recent > 0
                               ? g->recent[(g->n_recent - 1) % RECENT_MAX].index
                               : 0;

    const uint64_t n = newest_history(g)->n;
    if (w->plan->maxlag_ms == 0 || n == known) return;
    g->recent[g->n_recent++ % RECENT_MAX] = (struct moment_of_commit){w->time.now_ns, n};
}

static uint64_t committed_by(const struct group_check *g, uint64_t time_ns)
{
    const uint64_t n = g->n_recent < RECENT_MAX ? g->n_recent : RECENT_MAX;

    for (uint64_t i = 1; i <= n; i++) {
        const struct moment_of_commit *c = &g->recent[(g->n_recent - i) % RECENT_MAX];
        if (c->at_ns <= time_ns) return c->index;
    }
    return 0;
}

/* Checks that a replica that would serve reads has applied every entry that was committed
 * at least MAXLAG ago (invariant K9 in checks.h). The lag is measured with the
 * simulator's time, so a wrong clock on the replica cannot hide an error. */
static void check_lag(struct world *w, uint32_t machine, const struct group_check *g,
                      const struct shard *s)
{
    const uint64_t lag_ns = w->plan->maxlag_ms * MS_NS;
    const struct machine *m = &w->machines[machine];

    if (lag_ns == 0 || w->time.now_ns < lag_ns) return;
    if (!shard_is_fresh(s, world_instant(m), lag_ns)) return;
    const uint64_t committed = committed_by(g, w->time.now_ns - lag_ns);
    if (shard_applied(s).v < committed)
        world_fail(
            w,
            "group %" PRIu32 ": s%u considers itself within MAXLAG, but has applied "
            "only %" PRIu64 " of %" PRIu64 " entries that were committed %" PRIu32
            " ms ago "
            "(K9)",
            g->group.v, machine + 1, shard_applied(s).v, committed, w->plan->maxlag_ms);
}

/* ---- K10: no unnecessary snapshots ---- */

/* A safety margin for the check that leaders send no unnecessary snapshots (invariant K10
 * in checks.h). A follower must catch up from the log if the follower lacks fewer than
 * wal_keep_bytes / KEEP_PART / (number of Raft groups) bytes of log. The margin is needed
 * because the server estimates a log's size from the average entry, and because all
 * groups and other records share the WAL files. */
enum { KEEP_PART = 2 };

/* Stores in `bytes` how much of the leader's log follows index `held`. Returns false if
 * the size of some entry is unknown. */
static bool lacks_bytes(const struct group_check *g, const struct raft_info *leader,
                        struct log_index held, uint64_t *bytes)
{
    const struct history *h = newest_history(g);

    *bytes = leader->uncommitted_bytes;
    for (uint64_t i = held.v; i < h->n; i++) {
        if (h->entries[i].bytes == 0) return false;
        *bytes += h->entries[i].bytes;
    }
    return true;
}

static void check_snapshot(struct world *w, uint32_t machine, const struct group_check *g,
                           const struct raft_info *leader, struct log_index held,
                           const struct machine *to)
{
    const uint64_t keeps = w->machines[machine].limits.wal_keep_bytes;
    uint64_t bytes;

    if (held.v == 0 || !lacks_bytes(g, leader, held, &bytes)) return;
    if (bytes >= keeps / KEEP_PART / w->checks->n_groups) return;
    world_fail(w,
               "group %" PRIu32 ": s%u sends a snapshot to %s, which is responsive, has "
               "index %" PRIu64 ", and lacks only %" PRIu64 " bytes of a log that keeps "
               "%" PRIu64 " (K10)",
               g->group.v, machine + 1, to->name, held.v, bytes, keeps);
}

static void check_snapshots(struct world *w, uint32_t machine,
                            const struct group_check *g, struct replica_check *r,
                            const struct raft *raft, const struct raft_info *info)
{
    struct raft_peer peer;

    if (info->role != RAFT_LEADER) memset(r->held, 0, sizeof r->held);
    for (uint32_t i = 0; raft_peer(raft, i, &peer); i++) {
        const struct machine *to = machine_of(w, peer.id);
        if (to == NULL) continue;
        struct log_index *held = &r->held[to->index];
        const bool sound = peer.active && !peer.needs_repair;
        if (sound && peer.snapshotting) check_snapshot(w, machine, g, info, *held, to);
        *held = peer.match;
        if (!sound || peer.snapshotting || peer.match.v < info->base.v) held->v = 0;
    }
}

/* ---- K12: no stale entries from older epochs ---- */

/* Checks invariant K12 in checks.h (scenario P5). FAILOVER FORCE begins a new epoch
 * (range of terms). A replica that has learned of the new epoch must accept log entries
 * only from that epoch's leader. The replica may still install a snapshot that was
 * already received, because a snapshot holds only committed entries and counts towards no
 * quorum. */
static void check_fence(struct world *w, uint32_t machine, struct group_check *g,
                        const struct replica_check *r, const struct raft_info *info)
{
    const uint32_t epoch = term_epoch(info->term);
    const struct log_end last = {info->last_term, info->last};
    const struct history *h = history_of(g, epoch);

    if (!r->seen || r->epoch != epoch || term_epoch(last.term) >= epoch) return;
    if (last.index.v == info->base.v) return;
    if (!is_longer(last, r->last) || (h != NULL && !is_longer(last, h->before))) return;
    world_fail(w,
               "group %" PRIu32 ": s%u is in epoch %" PRIu32
               " and accepted entry %" PRIu64 " of "
               "term %" PRIu64 ", which that epoch's first leader never had (K12)",
               g->group.v, machine + 1, epoch, last.index.v, last.term.v);
}

/* ---- K13: no leases from older epochs ---- */

/* Returns whether the replica that `info` describes could still form a quorum from the
 * voters that have not learned of a newer epoch (range of terms). As leader, such a
 * replica can keep committing writes after FAILOVER FORCE has begun the newer epoch, and
 * those writes may be lost. */
static bool may_lead_on(const struct world *w, struct group_id group,
                        const struct raft_info *info)
{
    const struct raft_members *c = &info->config;
    const uint32_t needed = c->rules.copies > 0 ? c->rules.copies : c->n_voters / 2u + 1;
    uint32_t n = 0;

    for (uint32_t i = 0; i < c->n_voters; i++) {
        const struct machine *m = machine_of(w, c->voters[i]);
        const struct shard *s = m == NULL ? NULL : world_replica(m, group);
        n += s == NULL || term_epoch(shard_term(s)) <= term_epoch(info->term);
    }
    return n >= needed;
}

static void check_leases(struct world *w, uint32_t machine, struct group_check *g,
                         const struct raft_info *info)
{
    const uint32_t epoch = term_epoch(info->term);
    struct history *h = history_of(g, epoch);

    if (!info->ready || h == NULL || h->served) return;
    h->served = true;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        const struct shard *s = world_replica(m, g->group);
        struct raft_info old;
        if (s == NULL) continue;
        old = shard_status(s);
        struct history *past = history_of(g, term_epoch(old.term));
        if (past == NULL || past->epoch >= epoch) continue;
        past->outlives = past->outlives || may_lead_on(w, g->group, &old);
        if (past->outlives || !raft_lease_valid(shard_raft(s), world_instant(m)))
            continue;
        world_fail(w,
                   "group %" PRIu32 ": s%u leads epoch %" PRIu32
                   ", and s%u has a lease of epoch %" PRIu32 " (K13)",
                   g->group.v, machine + 1, epoch, i + 1, term_epoch(old.term));
    }
}

static void tell_fence(struct world *w, struct group_id group,
                       const struct replica_check *r, const struct raft_info *info)
{
    if (!r->seen || r->epoch == term_epoch(info->term) || info->leader.v != 0) return;
    const int leader = world_leader(w, group);
    if (group.v != 0 && leader >= 0) faults_moment(w, MOMENT_FENCE, (uint32_t)leader);
}

/* ---- K14: reads do not go back in time after a restart ---- */

static void check_shown(struct world *w, uint32_t machine, struct replica_check *r,
                        const struct shard *s, const struct raft_info *info)
{
    const struct log_index upto = info->applied.v < info->durable.v ? info->applied
                                                                    : info->durable;
    struct raft_entry e;

    if (info->rebooted || r->epoch != term_epoch(info->term)) r->shown.v = 0;
    if (shard_regained(s) && info->applied.v < r->shown.v)
        world_fail(w,
                   "group %" PRIu32 ": s%u would serve reads at index %" PRIu64
                   ", but had "
                   "applied %" PRIu64 " before its restart (K14)",
                   shard_group(s).v, machine + 1, info->applied.v, r->shown.v);
    for (uint64_t i = upto.v; i > r->shown.v; i--) {
        if (!raft_entry_at(shard_raft(s), (struct log_index){i}, &e)) return;
        if (e.kind == RAFT_COMMAND) r->shown.v = i;
    }
}

/* ---- K15: uncommitted data that readers see matches the log ---- */

/* Returns whether the shard's store holds the value that the last change (effect) in the
 * log entry wrote, so that readers see that change. Returns true without checking unless
 * that change writes a value to a client's key. */
static bool is_shown(struct shard *s, const struct raft_entry *entry)
{
    struct cursor in = entry_effects(entry->payload, NULL);
    struct effect e, last = {0};
    struct item item;

    if (entry->kind != RAFT_COMMAND) return true;
    while (effect_decode(&in, &e) == EFFECT_OK)
        last = e;
    if (last.kind != EFFECT_PUT || (last.flags & EFFECT_SYSTEM) != 0) return true;
    return store_find(shard_store(s), last.key, &item) &&
           item.change.v == entry->index.v &&
           (last.field.len > 0 || bytes_equal(item.value, last.value));
}

static void check_ahead(struct world *w, uint32_t machine, struct shard *s)
{
    const struct log_index shown = shard_shown(s);
    struct raft_entry e;

    if (shown.v == shard_applied(s).v) return;
    w->report.marks[MARK_ahead]++;
    if (!raft_entry_at(shard_raft(s), shown, &e) || !is_shown(s, &e))
        world_fail(w,
                   "group %" PRIu32
                   ": the data that s%u shows differs from its log entry "
                   "%" PRIu64 " (K15)",
                   shard_group(s).v, machine + 1, shown.v);
}

static void check_replica(struct world *w, uint32_t machine, struct shard *s)
{
    const uint32_t at = group_of(w, shard_group(s));
    struct group_check *g = &w->checks->groups[at];
    struct replica_check *r = &w->checks->replicas[machine][at];
    const struct raft *raft = shard_raft(s);
    struct raft_info info;

    raft_info(raft, &info);
    /* An empty log means that the replica was removed from this server and created
     * again. */
    if (info.last.v == 0) *r = (struct replica_check){0};
    if (r->seen && info.commit.v < r->commit.v)
        world_fail(
            w, "s%u, group %" PRIu32 ": commit went from %" PRIu64 " to %" PRIu64 " (K4)",
            machine + 1, g->group.v, r->commit.v, info.commit.v);
    if (info.applied.v > info.commit.v)
        world_fail(w,
                   "s%u, group %" PRIu32 ": applied %" PRIu64 " beyond commit %" PRIu64
                   " (K4)",
                   machine + 1, g->group.v, info.applied.v, info.commit.v);
    note(w, machine, g, r, &info);
    tell_halves(w, machine, r, s);
    check_silence(w, machine, g->group, r, &info);
    check_fence(w, machine, g, r, &info);
    tell_fence(w, g->group, r, &info);
    if (info.role == RAFT_LEADER) check_leader(w, machine, g, r, raft, &info);
    check_leases(w, machine, g, &info);
    if (!r->seen) r->checked = info.base;
    for (uint64_t i = r->checked.v + 1; i <= info.commit.v; i++)
        check_committed(w, machine, g, history_here(g, r, raft, &info, i), raft,
                        info.term, i);
    if (info.commit.v > r->checked.v) r->checked = info.commit;
    note_commit(w, g);
    check_lag(w, machine, g, s);
    check_shown(w, machine, r, s, &info);
    check_ahead(w, machine, s);
    if (info.role == RAFT_LEADER && g->group.v != 0) tell_moments(w, machine, r, &info);
    check_snapshots(w, machine, g, r, raft, &info);
    r->joint = info.joint;
    r->commit = info.commit;
    r->base = info.base;
    r->epoch = term_epoch(info.term);
    r->last = (struct log_end){info.last_term, info.last};
    r->seen = true;
}

/* ---- K11: server ids are stable and unique ---- */

static void check_identity(struct world *w, uint32_t machine)
{
    const struct server_id self = server_self(w->machines[machine].process->server);
    struct server_id *ids = w->checks->ids;

    if (self.v == ids[machine].v) return;
    /* Wait until the server is ready before recording the id. A new server's id may
     * change until the id is stored on disk, and a ready server has stored the id. */
    if (ids[machine].v == 0 && !w->machines[machine].process->ready) return;
    if (ids[machine].v != 0)
        world_fail(w, "s%u changed its server id from %" PRIu32 " to %" PRIu32 " (K11)",
                   machine + 1, ids[machine].v, self.v);
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (ids[i].v == self.v)
            world_fail(w, "s%u and s%u both have server id %" PRIu32 " (K11)", i + 1,
                       machine + 1, self.v);
    ids[machine] = self;
    if (machine > 0) w->report.marks[MARK_joins]++;
}

void checks_after_iteration(struct world *w, uint32_t machine)
{
    const struct machine *m = &w->machines[machine];
    struct checks *c = w->checks;

    recycled_wal_check(w, machine);
    for (uint32_t i = 0;;) {
        struct shard *s = server_shard(m->process->server, &i);
        if (s == NULL) break;
        if (shard_is_site(s)) c->leaderless_group = shard_group(s);
        const bool is_raft = shard_group(s).v == META_GROUP ||
                             shard_group(s).v != c->leaderless_group.v;
        if (!sites_after_iteration(w, machine, s) && is_raft)
            check_replica(w, machine, s);
    }
    check_level(w, machine);
    if (c->turns[machine]++ % VERIFY_EVERY == 0 && m->process->ready)
        server_verify(m->process->server);
    check_identity(w, machine);
}

/* ---- K6: the cluster converges after the faults ---- */

static const struct machine *machine_of(const struct world *w, struct server_id id)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        if (m->process != NULL && server_self(m->process->server).v == id.v) return m;
    }
    return NULL;
}

static bool tell(struct buf *why, const char *format, ...) PRINTF_LIKE(2, 3);
static bool tell(struct buf *why, const char *format, ...)
{
    char text[200];
    va_list args;

    if (why == NULL) return false;
    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    why->len = 0;
    buf_putf(why, "%s", text);
    return false;
}

static bool member_is_up(struct world *w, struct group_id group, struct server_id id,
                         const struct raft_info *leader, struct buf *why)
{
    const struct machine *m = machine_of(w, id);

    if (m == NULL) return tell(why, "group %u: server %u is not running", group.v, id.v);
    const struct shard *s = world_replica(m, group);
    if (s == NULL) return tell(why, "group %u: %s has no replica", group.v, m->name);
    const struct raft_info info = shard_status(s);
    if (info.needs_repair)
        return tell(why, "group %u: %s is awaiting repair", group.v, m->name);
    if (info.applied.v != leader->commit.v)
        return tell(why, "group %u: %s applied %" PRIu64 " of %" PRIu64, group.v, m->name,
                    info.applied.v, leader->commit.v);
    if (info.term.v != leader->term.v)
        return tell(why, "group %u: %s is in another term", group.v, m->name);
    return true;
}

/* Returns whether only members of the Raft group still have a replica. If not, writes the
 * reason to `why`. A server must delete its replica once the replica has moved to another
 * server, or FAILOVER FORCE has excluded the server. The server may first save discarded
 * entries in rollback/. */
static bool strangers_gone(struct world *w, struct group_id group,
                           const struct raft_info *leader, struct buf *why)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        if (world_replica(m, group) == NULL ||
            raft_members_has(&leader->config, server_self(m->process->server)))
            continue;
        return tell(why, "group %u: %s still has a replica that should be removed",
                    group.v, m->name);
    }
    return true;
}

static uint32_t machines_started(const struct world *w)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++)
        n += w->machines[i].started;
    return n;
}

static bool replicas_vary(const struct plan *plan)
{
    for (uint32_t i = 0; i < PLAN_FAULTS_MAX; i++)
        if (plan->faults[i].kind == FAULT_REPLICAS || plan->faults[i].kind == FAULT_ALTER)
            return true;
    return false;
}

/* Returns whether no server has a replica of the group, as after KEYSPACE DROP. */
static bool is_dropped(struct world *w, struct group_id group)
{
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (world_replica(&w->machines[i], group) != NULL) return false;
    return true;
}

static bool group_converged(struct world *w, struct group_id group, struct buf *why)
{
    const int leader = world_leader(w, group);

    if (is_dropped(w, group)) return true;
    if (leader < 0) return tell(why, "group %u has no leader", group.v);
    const struct shard *s = world_replica(&w->machines[leader], group);
    /* Skip the remaining Raft checks in MODE paxos, where each replica has an independent
     * local log. */
    if (shard_is_acceptor(s)) return true;
    const struct raft_info info = shard_status(s);
    if (!info.ready) return tell(why, "group %u: its leader is not ready", group.v);
    if (info.joint || !info.config_committed)
        return tell(why, "group %u: a membership change is unfinished", group.v);
    if (info.commit.v != info.last.v || info.applied.v != info.last.v)
        return tell(why, "group %u: the leader has committed %" PRIu64 " of %" PRIu64,
                    group.v, info.commit.v, info.last.v);
    const uint32_t servers = machines_started(w);
    const bool one = group.v == world_first_group(w).v && clients_one_voter(w);
    const uint32_t wanted = servers < 3 || one ? 1 : 3;
    const bool varies = replicas_vary(w->plan) && group.v != 0 && w->faults_began_ns > 0;
    if (!varies && info.config.n_voters < wanted)
        return tell(why, "group %u has %u voters", group.v, info.config.n_voters);
    if (group.v == 0 && info.config.n_voters + info.config.n_learners < servers)
        return tell(why, "some server has no replica of the meta shard");
    for (uint32_t i = 0; i < info.config.n_voters; i++)
        if (!member_is_up(w, group, info.config.voters[i], &info, why)) return false;
    for (uint32_t i = 0; i < info.config.n_learners; i++)
        if (!member_is_up(w, group, info.config.learners[i], &info, why)) return false;
    return strangers_gone(w, group, &info, why);
}

static bool level_converged(const struct world *w, struct buf *why)
{
    uint32_t spoken = UINT32_MAX;

    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].started && w->machines[i].feature < spoken)
            spoken = w->machines[i].feature;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        if (!m->started || server_feature(m->process->server) == spoken) continue;
        return tell(why, "all servers support feature level %u, but %s is at level %u",
                    spoken, m->name, server_feature(m->process->server));
    }
    return true;
}

bool checks_converged(struct world *w, struct buf *why)
{
    const struct checks *c = w->checks;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        if (!m->started) continue;
        if (m->process == NULL) return tell(why, "%s is down", m->name);
        if (!m->process->ready) return tell(why, "%s is not ready", m->name);
        if (server_self(m->process->server).v == 0)
            return tell(why, "%s has not joined", m->name);
        if (server_unsettled(m->process->server))
            return tell(why, "%s sees a keyspace whose creation or removal is unfinished",
                        m->name);
    }
    if (c->n_groups < 2) return tell(why, "no shard has been seen yet");
    for (uint32_t i = 0; i < c->n_groups; i++)
        if (!group_converged(w, c->groups[i].group, why)) return false;
    return level_converged(w, why);
}

bool checks_holds_nothing(struct world *w, uint32_t machine)
{
    const struct checks *c = w->checks;

    for (uint32_t i = 0; i < c->n_groups; i++) {
        const int leader = world_leader(w, c->groups[i].group);
        struct raft_info info;
        if (c->groups[i].group.v == 0) continue;
        if (leader < 0) return false;
        raft_info(shard_raft(world_replica(&w->machines[leader], c->groups[i].group)),
                  &info);
        if (raft_members_has(&info.config, c->ids[machine])) return false;
    }
    return true;
}

bool checks_led(struct world *w)
{
    const struct checks *c = w->checks;

    for (uint32_t i = 0; i < c->n_groups; i++)
        if (world_leader(w, c->groups[i].group) < 0) return false;
    return true;
}

/* ---- K5: replicas at the same index hold the same state ---- */

/* Returns a hash of `digest` and of all items in the shard's store from position `from`
 * onwards. Stores the number of those items in `keys`. */
static uint64_t digest_from(struct world *w, struct shard *s, struct key_place from,
                            uint64_t digest, uint64_t *keys)
{
    struct store *store = shard_store(s);
    struct key_place place;
    uint32_t skip = 0;
    struct bytes key;
    struct item item;
    struct buf whole = buf_new(&w->mem);

    *keys = 0;
    while (store_walk(store, from, skip, &place, &key, &item)) {
        whole.len = 0;
        if (item.value.at == NULL && item.value.len > 0) {
            store_read(store, key, 0, item.value.len, &whole);
            item.value = buf_bytes(&whole);
        }
        const uint64_t of_value = hash64_seed(item.value, (uint64_t)item.type);
        const uint64_t parts[5] = {digest, hash64(key), of_value,
                                   (uint64_t)item.deadline_ms, item.change.v};
        digest = hash64((struct bytes){(const uint8_t *)parts, sizeof parts});
        skip = *keys > 0 && place.v == from.v ? skip + 1 : 1;
        from = place;
        (*keys)++;
    }
    buf_free(&whole);
    return digest;
}

static uint64_t digest_of(struct world *w, struct shard *s, uint64_t *keys)
{
    uint64_t items;
    store_verify(shard_store(s));
    const uint64_t digest = digest_from(w, s, system_kind_place(0), 1, &items);

    return digest_from(w, s, (struct key_place){0}, digest, keys);
}

void checks_digests(struct world *w)
{
    const struct checks *c = w->checks;

    for (uint32_t i = 0; i < c->n_groups; i++) {
        const struct group_id group = c->groups[i].group;
        uint64_t at[PLAN_MACHINES_MAX], digests[PLAN_MACHINES_MAX],
            keys[PLAN_MACHINES_MAX];
        for (uint32_t k = 0; k < w->plan->machines; k++) {
            struct shard *s = world_replica(&w->machines[k], group);
            at[k] = 0;
            if (s == NULL) continue;
            at[k] = shard_applied(s).v;
            digests[k] = digest_of(w, s, &keys[k]);
            for (uint32_t j = 0; j < k; j++)
                if (at[j] == at[k] && at[j] != 0 && digests[j] != digests[k])
                    world_fail(w,
                               "group %" PRIu32 ": s%u and s%u applied %" PRIu64
                               " and hold different states, %" PRIu64 " and %" PRIu64
                               " keys (K5)",
                               group.v, j + 1, k + 1, at[k], keys[j], keys[k]);
        }
    }
}

/* ---- describing the cluster ---- */

static void tell_replica(struct buf *out, const struct machine *m, const struct shard *s)
{
    static const char *const roles[] = {"follower", "pre-candidate", "candidate",
                                        "leader"};
    const struct raft_info i = shard_status(s);
    buf_putf(out,
             "  %s group %" PRIu32 " %s term %" PRIu64 " base %" PRIu64 " last %" PRIu64
             " commit %" PRIu64 " applied %" PRIu64 " durable %" PRIu64 "%s%s; voters",
             m->name, shard_group(s).v, roles[i.role], i.term.v, i.base.v, i.last.v,
             i.commit.v, i.applied.v, i.durable.v, i.ready ? " ready" : "",
             i.needs_repair ? " awaiting repair" : "");
    for (uint32_t k = 0; k < i.config.n_voters; k++)
        buf_putf(out, " %" PRIu32, i.config.voters[k].v);
    if (i.config.n_old > 0) buf_putf(out, "; old");
    for (uint32_t k = 0; k < i.config.n_old; k++)
        buf_putf(out, " %" PRIu32, i.config.old[k].v);
    if (i.config.n_learners > 0) buf_putf(out, "; learners");
    for (uint32_t k = 0; k < i.config.n_learners; k++)
        buf_putf(out, " %" PRIu32, i.config.learners[k].v);
    struct raft_peer peer;
    for (uint32_t k = 0; raft_peer(shard_raft(s), k, &peer); k++)
        buf_putf(out, "; %" PRIu32 " has %" PRIu64 " next %" PRIu64 "%s%s%s", peer.id.v,
                 peer.match.v, peer.next.v, peer.active ? "" : " unreachable",
                 peer.probing ? " probing" : "",
                 peer.snapshotting ? " snapshotting" : "");
    buf_putf(out, "\n");
}

void checks_describe(struct world *w, struct buf *out)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        if (m->process == NULL) {
            buf_putf(out, "  %s is down\n", m->name);
            continue;
        }
        buf_putf(out, "  %s is server %" PRIu32 "%s\n", m->name,
                 server_self(m->process->server).v, m->process->ready ? ", ready" : "");
        for (uint32_t k = 0;;) {
            const struct shard *s = server_shard(m->process->server, &k);
            if (s == NULL) break;
            tell_replica(out, m, s);
        }
    }
}
