/* SPDX-License-Identifier: Apache-2.0 */
/* The work of each shard's leader: it moves the Raft membership toward the target in the
 * cluster metadata, reports when the two match, and transfers leadership to the preferred
 * leader. */
#include "base/mutation.h"
#include "controller/controller.h"
#include "controller/reconcile/blocked_change.h"
#include "controller/reconcile/disk_failover.h"
#include "controller/reconcile/integrity.h"
#include "controller/reconcile/survivors.h"
#include "meta/region_option.h"
#include "meta/reshard.h"
#include "peer/clock_sync.h"
#include "route/backpressure/disk_health.h"
#include "route/outage.h"

enum {
    CAUGHT_UP_ENTRIES = 1000,
    /* Leadership returns to a preferred leader only after that server has been connected
     * for this long. Only a few shards move per BALANCE_INTERVAL_MS, so that a restart causes
     * no burst of transfers. */
    LEADER_CONNECTED_MS_MIN = 5000,
    BALANCE_INTERVAL_MS = 1000,
    /* The number of leadership transfers allowed per BALANCE_INTERVAL_MS is 1 plus the number
     * of shards divided by this value, so that thousands of shards are balanced as
     * quickly as hundreds. */
    SHARDS_PER_EXTRA_TRANSFER = 32,
    PROMOTION_POLL_MS = 2,
    PROMOTION_POLLING_MAX_MS = 300,
};

/* ---- reporting settled shards ---- */

/* Returns whether all learners have received the shard's data. Being a member does not imply that,
 * because a learner is added before it receives anything. Two kinds of learner are ignored:
 * unreachable ones that are not new, and those of the meta shard, where every non-voting server is
 * a learner. */
static bool do_learners_have_data(const struct server *s, const struct group_state *gs,
                                  const struct raft_info *info)
{
    struct raft_peer_status peer;

    for (uint32_t i = 0; i < info->config.n_learners && gs->group.v != META_GROUP; i++) {
        const struct server_id id = info->config.learners[i];
        const bool known = raft_find_peer_status(shard_raft(gs->shard), id, &peer);
        if (known && peer.is_catching_up) return false;
        if (!controller_is_server_alive(s, id)) continue;
        if (!known || peer.snapshotting || peer.match.v < info->config_index.v) return false;
    }
    return true;
}

/* Sets `out` to the membership that the cluster metadata asks for in the local Raft
 * group. In MODE multi and MODE paxos, each replica is its own Raft group, so this server
 * is the only member. */
static void get_target_membership(const struct server *s, const struct meta_shard *record,
                                  const struct raft_info *info, struct meta_target *out)
{
    meta_get_target_members(&s->meta, record, out);
    /* Without a leader, each replica is the only member of its Raft group (sites.c). */
    if (!meta_shard_is_leaderless(&s->meta, record)) return;
    out->version = info->config.version;
    out->n_voters = 1;
    out->voters[0] = s->identity.server;
    out->n_learners = 0;
}

/* Returns whether this server leads the group and the Raft membership matches the one
 * that the metadata `record` asks for. The replicas on all other servers are then no
 * longer needed. */
static bool has_reached_target(struct server *s, struct group_state *gs,
                               const struct meta_shard *record)
{
    struct meta_target target;
    if (!group_state_is_leader(gs)) return false;
    const struct raft_info info = shard_raft_status(gs->shard);
    get_target_membership(s, record, &info, &target);
    return !info.joint && info.config_committed &&
           meta_config_matches_target(&target, controller_shard_policy(s, record), &info.config) &&
           (meta_shard_is_leaderless(&s->meta, record)
                ? sites_is_change_complete(s, gs, record) && survivors_are_verified(s, gs, record)
                : do_learners_have_data(s, gs, &info));
}

void membership_report_settled(struct server *s)
{
    struct meta_command command = {.kind = META_COMMAND_SETTLED};
    if (s->controller->has_command_in_flight) return;
    for (uint32_t i = 0; i < s->n_groups && command.n_rows < META_COMMAND_ROWS_MAX; i++) {
        struct group_state *gs = s->all_groups[i];
        const struct meta_shard *target = meta_shard(&s->meta, gs->group);
        if (target == NULL || target->settled || !has_reached_target(s, gs, target)) continue;
        command.rows[command.n_rows++] = (struct meta_command_row){.group = target->group,
                                                                   .version = target->version};
    }
    if (command.n_rows > 0) (void)controller_send_meta_command(s, &command);
}

/* ---- changing the membership ---- */

struct follower_check {
    const struct server *server;
    const struct group_state *gs;
};

/* Returns whether a follower whose log matches up to `match` has an entry from the leader's epoch.
 * A follower without one must not become a voter, because an earlier forced failover may still make
 * it discard its replica. If a quorum then needed that voter, the voter could neither vote nor be
 * repaired. */
static bool has_entry_of_leader_epoch(const struct follower_check *c, struct log_index match)
{
    const struct shard *shard = c->gs->shard;

    return term_epoch(raft_term_at(shard_raft(shard), match)) == term_epoch(shard_term(shard)) ||
           IS_MUTANT(c->server->config.mutant, promoted_before_epoch);
}

/* The match index of a follower that is being probed may predate a restart with a corrupt log. */
static bool is_follower_caught_up(void *ctx, struct server_id id)
{
    const struct follower_check *c = ctx;
    if (id.v == c->server->identity.server.v) return true;
    struct raft_peer_status peer;
    const struct raft_info info = shard_raft_status(c->gs->shard);
    return raft_find_peer_status(shard_raft(c->gs->shard), id, &peer) && peer.active &&
           !integrity_needs_repair(integrity_peer_replica_state(c->server, c->gs, id)) &&
           !peer.needs_repair && !peer.snapshotting && !peer.probing && peer.match.v > 0 &&
           has_entry_of_leader_epoch(c, peer.match) &&
           peer.match.v + rtt_window(CAUGHT_UP_ENTRIES, RAFT_APPENDS_PER_SECOND,
                                     peer_rtt_ns(c->server, id)) >=
               info.last.v;
}

bool membership_is_caught_up(const struct server *s, const struct group_state *gs,
                             struct server_id id)
{
    return is_follower_caught_up(&(struct follower_check){s, gs}, id);
}

static bool is_follower_filling(void *ctx, struct server_id id)
{
    const struct follower_check *c = ctx;
    struct raft_peer_status peer;

    return raft_find_peer_status(shard_raft(c->gs->shard), id, &peer) && peer.is_catching_up;
}

/* If the `target` membership does not have this leader as a voter, transfers leadership
 * to a caught-up voter that stays. Returns whether a transfer was started. If no voter is
 * ready, the remaining voters elect a leader after this server has left. */
static bool transfer_leadership_if_leaving(struct server *s, struct group_state *gs,
                                           const struct meta_target *target,
                                           const struct raft_info *info)
{
    struct follower_check c = {s, gs};
    if (server_ids_contain(target->voters, target->n_voters, s->identity.server)) return false;
    for (uint32_t i = 0; i < target->n_voters; i++) {
        const struct server_id to = target->voters[i];
        if (!raft_members_has_voter(&info->config, to) || !is_follower_caught_up(&c, to)) continue;
        if (disk_failover_should_not_lead(s, gs, to)) continue;
        shard_transfer_leadership(gs->shard, to, s->now);
        group_state_mark_dirty(s, gs);
        return true;
    }
    return false;
}

/* Returns whether the configuration `next` removes a replica that is leaving the shard. */
static bool removes_replica(const struct meta_shard *record, const struct raft_members *current,
                            const struct raft_config *next)
{
    for (uint8_t i = 0; i < record->n_old; i++) {
        const struct server_id id = record->old[i];
        const bool stays = server_ids_contain(next->voters, next->n_voters, id) ||
                           server_ids_contain(next->learners, next->n_learners, id);
        if (!stays && raft_members_contains(current, id)) return true;
    }
    return false;
}

/* Callers need to call this function only for the groups that were processed in this
 * event loop iteration. Every event that can allow a membership change, including a
 * change to the shard's metadata record, causes the group to be processed. */
void membership_advance_change(struct server *s, struct group_state *gs)
{
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);
    survivors_advance_verification(s, gs, record);
    if (s->phase == PHASE_STOPPING || record == NULL) return;
    if (meta_shard_is_leaderless(&s->meta, record)) {
        sites_update_withheld(s, gs, record);
        blocked_change_step(s, gs, record);
    }
    if (!group_state_is_leader(gs)) return;
    const struct raft_info info = shard_raft_status(gs->shard);
    if (info.joint || !info.config_committed || info.transferring) return;
    struct follower_check c = {s, gs};
    struct meta_target target;
    struct raft_config next;
    get_target_membership(s, record, &info, &target);
    const struct policy *policy = controller_shard_policy(s, record);
    const struct meta_member_progress seen = {is_follower_caught_up, is_follower_filling, &c};
    if (!meta_next_raft_config(&target, policy, &info.config, &seen, &next)) return;
    if (transfer_leadership_if_leaving(s, gs, &target, &info)) return;
    if (removes_replica(record, &info.config, &next) && !survivors_are_verified(s, gs, record)) {
        if (!meta_next_quorum_rules(policy, &info.config, &next)) return;
    }
    shard_change_config(gs->shard, &next, s->now);
    group_state_mark_dirty(s, gs);
}

/* ---- settling after a promotion ---- */

void membership_detect_promotion(struct server *s, struct group_state *gs,
                                 const struct meta_shard *record)
{
    const struct policy *policy = controller_shard_policy(s, record);
    const bool is_mirror = policy != NULL && policy->mirror;

    if (gs->controller->was_mirror && !is_mirror && !record->settled) {
        s->controller->promotion_poll_at = s->now;
        s->controller->promotion_poll_deadline.ns = s->now.ns +
                                                    PROMOTION_POLLING_MAX_MS * NS_PER_MS;
    }
    gs->controller->was_mirror = is_mirror;
}

void membership_poll_after_promotion(struct server *s)
{
    struct controller *c = s->controller;
    bool is_waiting = false;

    if (LIKELY(c->promotion_poll_at.ns == 0) || s->now.ns < c->promotion_poll_at.ns) return;
    c->promotion_poll_at.ns = 0;
    if (s->phase != PHASE_RUNNING || s->now.ns >= c->promotion_poll_deadline.ns) return;
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        const struct meta_shard *record = meta_shard(&s->meta, gs->group);
        if (record == NULL || record->settled || !group_state_is_leader(gs)) continue;
        membership_advance_change(s, gs);
        is_waiting = true;
    }
    if (!is_waiting) return;
    membership_report_settled(s);
    c->promotion_poll_at.ns = s->now.ns + PROMOTION_POLL_MS * NS_PER_MS;
}

/* ---- balancing leaders ---- */

static bool is_ready_to_lead(const struct server *s, const struct group_state *gs,
                             const struct raft_info *info, struct server_id id)
{
    const struct peer *p = peer_find(s, id);
    struct follower_check c = {s, gs};

    if (disk_state_of(s, id) != DISK_OK && !IS_MUTANT(s->config.mutant, failed_disk_regains))
        return false;
    return p != NULL && p->send_conn != NULL && !clock_sync_is_skewed(s, id) &&
           !departure_is_announced(s, id) &&
           s->now.ns >= peer_send_conn_opened_at(p).ns + LEADER_CONNECTED_MS_MIN * NS_PER_MS &&
           raft_members_has_voter(&info->config, id) && is_follower_caught_up(&c, id);
}

/* Returns a voter that is ready to lead and whose region comes before this server's in the REGIONS
 * list, preferring the first such region. Returns 0 if there is none. This works without a meta
 * leader. */
static struct server_id find_leader_in_earlier_region(const struct server *s,
                                                      const struct group_state *gs,
                                                      const struct raft_info *info,
                                                      const struct policy *policy)
{
    struct server_id found = {0};

    if (policy == NULL || IS_MUTANT(s->config.mutant, region_leads_anywhere)) return found;
    uint32_t best = regions_find_row(policy, meta_server_region(&s->meta, s->identity.server));
    for (uint32_t i = 0; i < info->config.n_voters && best > 0; i++) {
        const struct server_id id = info->config.voters[i];
        const uint32_t row = regions_find_row(policy, meta_server_region(&s->meta, id));
        if (row >= best || !is_ready_to_lead(s, gs, info, id)) continue;
        best = row;
        found = id;
    }
    return found;
}

/* Returns the server to which this leader should transfer leadership now, or 0 for none.
 * Normally that is the preferred leader, or else a voter in an earlier region. While the
 * local clock is wrong, any voter that is ready qualifies. */
static struct server_id find_better_leader(const struct server *s, const struct group_state *gs)
{
    const struct server_id none = {0}, self = s->identity.server;
    if (!group_state_is_leader(gs)) return none;
    const struct meta_shard *target = meta_shard(&s->meta, gs->group);
    if (target == NULL || (target->preferred_leader.v == self.v && !clock_sync_is_skewed(s, self)))
        return none;
    const struct raft_info info = shard_raft_status(gs->shard);
    if (info.joint || info.transferring) return none;
    /* Keep the leader of a shard that a resharding is copying from, because a leader change would
     * restart the resharding. */
    if (meta_reshard_role(&s->meta, gs->group) == RESHARD_ROLE_SOURCE &&
        !clock_sync_is_skewed(s, self))
        return none;
    if (is_ready_to_lead(s, gs, &info, target->preferred_leader)) return target->preferred_leader;
    for (uint32_t i = 0; i < info.config.n_voters && clock_sync_is_skewed(s, self); i++)
        if (is_ready_to_lead(s, gs, &info, info.config.voters[i])) return info.config.voters[i];
    return find_leader_in_earlier_region(s, gs, &info, controller_shard_policy(s, target));
}

void membership_balance_leaders(struct server *s)
{
    uint32_t transfers_left = 1 + s->n_groups / SHARDS_PER_EXTRA_TRANSFER;
    if (s->now.ns < s->controller->next_balance_at.ns) return;
    for (uint32_t i = 0; i < s->n_groups && transfers_left > 0; i++) {
        struct group_state *gs = s->all_groups[i];
        const struct server_id to = find_better_leader(s, gs);
        if (to.v == 0) continue;
        s->controller->next_balance_at.ns = s->now.ns + BALANCE_INTERVAL_MS * NS_PER_MS;
        shard_transfer_leadership(gs->shard, to, s->now);
        group_state_mark_dirty(s, gs);
        transfers_left--;
    }
}
