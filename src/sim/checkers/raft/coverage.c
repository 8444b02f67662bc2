/* SPDX-License-Identifier: Apache-2.0 */
/* Updates the coverage counters (marks, see report.h) from the state of the replicas,
 * and triggers the faults that wait for an event such as a leadership transfer. */
#include <inttypes.h>

#include "shard/shard.h"
#include "sim/checkers/raft/checks_state.h"

static void format_server_ids(struct buf *out, const struct server_id *ids, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++)
        buf_putf(out, " %" PRIu32, ids[i].v);
}

static void log_membership(struct world *w, uint32_t machine, const struct group_check *g,
                           const struct raft_info *info)
{
    const struct raft_members *c = &info->config;

    if (!w->verbose) return;
    struct buf text = buf_new(&w->mem);
    format_server_ids(&text, c->voters, c->n_voters);
    buf_putf(&text, "; old");
    format_server_ids(&text, c->old, c->n_old);
    buf_putf(&text, "; learners");
    format_server_ids(&text, c->learners, c->n_learners);
    buf_putf(&text, "; early %d ack %u", c->rules.replies_before_commit, c->rules.ack);
    world_log(w, "     s%u: group %" PRIu32 " membership at %" PRIu64 ":%.*s", machine + 1,
              g->group.v, info->config_index.v, (int)text.len, (const char *)text.at);
    buf_free(&text);
}

void coverage_count_replica_events(struct world *w, uint32_t machine, const struct group_check *g,
                                   struct replica_check *r, const struct raft_info *info)
{
    uint64_t *marks = w->report.marks;

    if (r->was_inspected && info->base.v > 1 && info->base.v > r->commit.v) {
        marks[MARK_snapshots]++;
        if (g->group.v != 0) faults_fire_trigger(w, TRIGGER_SNAPSHOT_INSTALLED, machine);
        world_log(w, "     s%u installed a snapshot of group %" PRIu32 " at %" PRIu64, machine + 1,
                  g->group.v, info->base.v);
    }
    if (r->was_inspected && info->config_index.v > r->config_index.v) {
        marks[MARK_config_changes]++;
        log_membership(w, machine, g, info);
    }
    if (info->needs_repair != r->needs_repair) {
        marks[info->rebooted       ? MARK_unsynced_power_losses
              : info->needs_repair ? MARK_logs_needing_repair
                                   : MARK_logs_repaired]++;
        world_log(w, "     s%u: group %" PRIu32 " is %s", machine + 1, g->group.v,
                  info->needs_repair ? "awaiting repair" : "repaired");
    }
    if (r->was_inspected && info->is_idle != r->is_idle) {
        marks[info->is_idle ? MARK_idle_transitions : MARK_idle_wakeups]++;
        r->woke_ns = info->is_idle ? 0 : w->time.now_ns;
    }
    /* An idle replica runs no election timer. For test coverage, count the cases in which
     * a replica leaves the idle state and starts an election before a full election
     * timeout has passed. */
    if (r->woke_ns != 0 && info->role == RAFT_PRECANDIDATE) {
        marks[MARK_election_wakeups] += w->time.now_ns < r->woke_ns + 900 * NS_PER_MS;
        r->woke_ns = 0;
    }
    r->is_idle = info->is_idle;
    r->needs_repair = info->needs_repair;
    r->config_index = info->config_index;
}

void coverage_trigger_leader_faults(struct world *w, uint32_t machine, struct replica_check *r,
                                    const struct raft_info *info)
{
    if (info->transferring) faults_fire_trigger(w, TRIGGER_LEADERSHIP_TRANSFER, machine);
    if (info->joint && !r->is_joint) faults_fire_trigger(w, TRIGGER_JOINT_CONSENSUS, machine);
    if (r->last_commit_term.v != info->term.v && info->commit.v > r->commit.v && r->was_inspected) {
        r->last_commit_term = info->term;
        faults_fire_trigger(w, TRIGGER_FIRST_COMMIT, machine);
    }
}

void coverage_trigger_checkpoint_faults(struct world *w, uint32_t machine, struct replica_check *r,
                                        struct shard *s)
{
    struct term term;
    const struct log_index at = store_partial_checkpoint_index(shard_store(s), &term);

    if (at.v != 0 && !r->was_inspected) w->report.marks[MARK_partial_checkpoints]++;
    if (at.v != 0 && at.v != r->partial_checkpoint.v)
        faults_fire_trigger(w, TRIGGER_PARTIAL_CHECKPOINT, machine);
    r->partial_checkpoint = at;
}

void coverage_trigger_epoch_faults(struct world *w, struct group_id group,
                                   const struct replica_check *r, const struct raft_info *info)
{
    if (!r->was_inspected || r->epoch == term_epoch(info->term) || info->leader.v != 0) return;
    const int leader = world_find_leader(w, group);
    if (group.v != 0 && leader >= 0)
        faults_fire_trigger(w, TRIGGER_NEW_EPOCH_SEEN, (uint32_t)leader);
}
