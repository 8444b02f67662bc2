/* SPDX-License-Identifier: Apache-2.0 */
/* Updates the coverage counters (marks, see report.h) from the state of the replicas,
 * and triggers the faults that wait for an event such as a leadership transfer. */
#include <inttypes.h>

#include "sim/checkers/checks_state.h"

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
    buf_putf(&text, "; early %d ack %u", c->rules.replies_before_commit, c->rules.ack);
    world_log(w, "     s%u: group %" PRIu32 " membership at %" PRIu64 ":%.*s", machine + 1,
              g->group.v, info->config_index.v, (int)text.len, (const char *)text.at);
    buf_free(&text);
}

void coverage_note_replica(struct world *w, uint32_t machine, const struct group_check *g,
                           struct replica_check *r, const struct raft_info *info)
{
    uint64_t *marks = w->report.marks;

    if (r->seen && info->base.v > 1 && info->base.v > r->commit.v) {
        marks[MARK_snapshots]++;
        if (g->group.v != 0) faults_moment(w, MOMENT_INSTALLED, machine);
        world_log(w, "     s%u installed a snapshot of group %" PRIu32 " at %" PRIu64, machine + 1,
                  g->group.v, info->base.v);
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
    if (r->seen && info->is_idle != r->quiet) {
        marks[info->is_idle ? MARK_silences : MARK_wakes]++;
        r->woke_ns = info->is_idle ? 0 : w->time.now_ns;
    }
    /* An idle replica runs no election timer. For test coverage, count the cases in which
     * a replica leaves the idle state and starts an election before a full election
     * timeout has passed. */
    if (r->woke_ns != 0 && info->role == RAFT_PRECANDIDATE) {
        marks[MARK_bereaved] += w->time.now_ns < r->woke_ns + 900 * NS_PER_MS;
        r->woke_ns = 0;
    }
    r->quiet = info->is_idle;
    r->needs_repair = info->needs_repair;
    r->config_index = info->config_index;
}

void coverage_report_moments(struct world *w, uint32_t machine, struct replica_check *r,
                             const struct raft_info *info)
{
    if (info->transferring) faults_moment(w, MOMENT_TRANSFER, machine);
    if (info->joint && !r->joint) faults_moment(w, MOMENT_JOINT, machine);
    if (r->committed.v != info->term.v && info->commit.v > r->commit.v && r->seen) {
        r->committed = info->term;
        faults_moment(w, MOMENT_COMMITS, machine);
    }
}

void coverage_report_checkpoint(struct world *w, uint32_t machine, struct replica_check *r,
                                struct shard *s)
{
    struct term term;
    const struct log_index at = store_partial_checkpoint_index(shard_store(s), &term);

    if (at.v != 0 && !r->seen) w->report.marks[MARK_halves]++;
    if (at.v != 0 && at.v != r->halved.v) faults_moment(w, MOMENT_HALVED, machine);
    r->halved = at;
}

void coverage_report_fence(struct world *w, struct group_id group, const struct replica_check *r,
                           const struct raft_info *info)
{
    if (!r->seen || r->epoch == term_epoch(info->term) || info->leader.v != 0) return;
    const int leader = world_leader(w, group);
    if (group.v != 0 && leader >= 0) faults_moment(w, MOMENT_FENCE, (uint32_t)leader);
}
