/* SPDX-License-Identifier: Apache-2.0 */
/* Repairs the local replica of a shard. integrity.h gives an overview.
 *
 * Every step is derived from the replica's state, the Raft membership and the shard's
 * record, all of which are on disk. After a restart the repair therefore continues by
 * itself.
 *
 * A corrupt replica of a Raft group still votes, acknowledges entries and may be elected,
 * because its log is intact. If it were excluded, a healthy replica with a shorter log
 * could never become the leader. */
#include "base/mutation.h"
#include "controller/reconcile/disk_failover.h"
#include "controller/reconcile/integrity.h"
#include "controller/reconcile/survivors.h"
#include "meta/withdrawal.h"
#include "route/outage.h"
#include "shard/multi/replication/site_recovery.h"
#include "shard/multi/replication/site_unsent.h"
#include "store/orphan_pages.h"

enum {
    /* Leadership goes only to a replica that lacks at most this many entries. */
    CAUGHT_UP_ENTRIES = 1000,
    /* A MODE multi replica may take over clients only if it lags by less than this. */
    BEHIND_MAX_MS = 5000,
};

/* Returns 0 if a replica in this state can serve all keys, 1 if it can serve some keys, and 2 if it
 * can serve none. */
static int integrity_severity(enum integrity_state state)
{
    return state <= INTEGRITY_DISPUTED ? 0 : state == INTEGRITY_CORRUPT ? 1 : 2;
}

/* Returns whether server `id` has departed (route/lifecycle/departure.h), but keeps its replica of the
 * meta shard until the remaining replicas are healthy (survivors.h). */
static bool is_awaiting_removal(const struct server *s, const struct group_state *gs,
                                struct server_id id)
{
    const struct meta_server *server = meta_server(&s->meta, id);

    return gs->group.v == META_GROUP && server != NULL && server->state == SERVER_LEAVING &&
           departure_is_announced(s, id) && peer_is_reachable(s, id);
}

/* Returns the state of another replica, or INTEGRITY_ABSENT if its server cannot help. */
static enum integrity_state usable_peer_state(const struct server *s, const struct group_state *gs,
                                              struct server_id id)
{
    if (!(outage_may_send_request(s, id) || is_awaiting_removal(s, gs, id)) ||
        peer_feature_level(s, id) < META_FEATURE_REPAIR)
        return INTEGRITY_ABSENT;
    return integrity_peer_replica_state(s, gs, id);
}

/* ---- MODE raft, MODE primary and the meta shard ---- */

/* Returns the best replica among `ids` to take over from a leader in `state`, or 0. */
static struct server_id find_successor(const struct server *s, const struct group_state *gs,
                                       enum integrity_state state, const struct server_id *ids,
                                       uint32_t n)
{
    const struct raft *raft = shard_raft(gs->shard);
    struct server_id best = {0};
    struct raft_peer_status peer;

    for (uint32_t i = 0; i < n; i++) {
        const enum integrity_state other = usable_peer_state(s, gs, ids[i]);
        if (integrity_severity(other) >= integrity_severity(state) ||
            !raft_find_peer_status(raft, ids[i], &peer))
            continue;
        if (!peer.active || peer.needs_repair || peer.snapshotting || peer.match.v == 0 ||
            peer.match.v + CAUGHT_UP_ENTRIES < raft_last_index(raft).v)
            continue;
        if (disk_failover_should_not_lead(s, gs, ids[i])) continue;
        best = ids[i];
        state = other;
    }
    return best;
}

/* Exchanges the roles of this leader and a learner. The next leader restores the roles
 * from the shard's record once this replica is healthy (membership.c). */
static void swap_roles_with_learner(struct server *s, struct group_state *gs,
                                    const struct raft_members *members, struct server_id learner)
{
    struct raft_config next;

    raft_members_to_config(members, &next);
    for (uint32_t i = 0; i < next.n_voters; i++)
        if (next.voters[i].v == s->identity.server.v) next.voters[i] = learner;
    for (uint32_t i = 0; i < next.n_learners; i++)
        if (next.learners[i].v == learner.v) next.learners[i] = s->identity.server;
    shard_change_config(gs->shard, &next, s->now);
}

/* Gives up leadership. Returns false if no better replica can take over. */
static bool transfer_to_healthier_replica(struct server *s, struct group_state *gs,
                                          enum integrity_state state, const struct raft_info *info)
{
    const struct raft_members *m = &info->config;
    struct integrity_tracker *tracker = gs->controller->integrity;

    if (IS_MUTANT(s->config.mutant, corrupt_leader_stays)) return false;
    const struct server_id voter = find_successor(s, gs, state, m->voters, m->n_voters);
    const struct server_id learner = find_successor(s, gs, state, m->learners, m->n_learners);
    if (voter.v == 0 && learner.v == 0) return false;
    /* Transfer leadership only when this replica's health report is due, so that the new leader
     * knows this replica's state. */
    if (info->transferring || s->now.ns < tracker->next_query_at.ns) return true;
    if (voter.v != 0)
        shard_transfer_leadership(gs->shard, voter, s->now);
    else if (!info->joint && info->config_committed &&
             raft_members_has_voter(m, s->identity.server))
        swap_roles_with_learner(s, gs, m, learner);
    group_state_mark_dirty(s, gs);
    return true;
}

/* Returns whether a healthier replica serves the shard, or is about to. */
static bool repair_raft_replica(struct server *s, struct group_state *gs,
                                enum integrity_state state)
{
    const struct raft_info info = shard_raft_status(gs->shard);
    const bool has_source = info.role != RAFT_LEADER && info.leader.v != 0 &&
                            usable_peer_state(s, gs, info.leader) == INTEGRITY_HEALTHY;

    shard_await_snapshot(gs->shard, has_source ? info.leader : (struct server_id){0});
    /* This is the only replica, for example after `sennit recover`, so accept its data although it
     * had diverged. */
    if (state == INTEGRITY_DIVERGED && info.config.n_voters + info.config.n_learners == 1)
        shard_set_comparison_result(gs->shard, RAFT_DIGEST_NONE);
    return has_source ||
           (info.role == RAFT_LEADER && transfer_to_healthier_replica(s, gs, state, &info));
}

/* Whether a healthy replica can get the entries of a corrupt replica, and then take over. */
enum takeover { TAKEOVER_NO_SUCCESSOR, TAKEOVER_STUCK, TAKEOVER_POSSIBLE };

/* A takeover is stuck if this replica cannot be elected, or if it leads and all healthy replicas
 * need a snapshot. A stranded leader stays stuck while a forced failover chooses its successor. */
static enum takeover assess_takeover(const struct server *s, const struct group_state *gs)
{
    const struct raft *raft = shard_raft(gs->shard);
    const bool cannot_lead = raft_leader(raft).v == 0 &&
                             (raft_is_corrupt(raft) || shard_is_stranded(gs->shard));
    enum takeover result = TAKEOVER_NO_SUCCESSOR;
    struct raft_peer_status peer;
    struct server_id id;

    for (uint64_t at = 0; (id = integrity_next_raft_peer(s, gs, &at)).v != 0;) {
        if (usable_peer_state(s, gs, id) != INTEGRITY_HEALTHY) continue;
        if (raft_find_peer_status(raft, id, &peer) ? !peer.snapshotting && !peer.probing
                                                   : !cannot_lead)
            return TAKEOVER_POSSIBLE;
        result = TAKEOVER_STUCK;
    }
    return result;
}

/* Records whether the replica is stranded. Returns whether a healthy replica may still take over.
 * Right after startup, the other servers get some time to connect. */
static bool track_takeover(struct server *s, struct group_state *gs)
{
    struct instant *since = &gs->controller->integrity->stuck_since;
    const enum takeover takeover = assess_takeover(s, gs);
    const uint64_t timeout_ns = integrity_reply_timeout_ns(s);
    uint64_t at = 0;

    if (takeover != TAKEOVER_STUCK)
        since->ns = 0;
    else if (since->ns == 0)
        *since = s->now;
    const bool is_stranded = since->ns != 0 && s->now.ns >= since->ns + timeout_ns;
    shard_set_stranded(gs->shard, is_stranded);
    if (takeover != TAKEOVER_NO_SUCCESSOR) return !is_stranded;
    return s->now.ns < s->started.ns + timeout_ns && integrity_next_raft_peer(s, gs, &at).v != 0;
}

/* ---- MODE multi and MODE paxos ---- */

/* Returns whether the replica on server `id` is healthy and can serve our clients. */
static bool can_replica_take_over(struct server *s, struct group_state *gs, struct server_id id)
{
    struct causal_peer_status site;

    if (IS_MUTANT(s->config.mutant, withdrawal_unverified)) return outage_may_send_request(s, id);
    if (usable_peer_state(s, gs, id) != INTEGRITY_HEALTHY) return false;
    if (shard_has_capability(gs->shard, CAPABILITY_QUORUM_READS))
        return s->now.ns >= gs->controller->integrity->stalled_until.ns;
    /* This corrupt replica cannot send some writes that no other replica has. Withdrawing it from
     * the shard could never finish, and would hide those writes. */
    if (shard_is_stranded(gs->shard)) return false;
    for (uint32_t i = 0; shard_get_site_status(gs->shard, i, s->now, s->wall, &site); i++)
        if (site.id.v == id.v) return site.lag_ns < BEHIND_MAX_MS * NS_PER_MS;
    return false;
}

/* Withdrawing a MODE paxos replica is a membership change. Returns whether a majority of the old
 * members can take part in that change. */
static bool has_old_majority(const struct server *s, const struct group_state *gs,
                             const struct meta_shard *record)
{
    const struct server_id *ids = record->settled ? record->voters : record->old;
    const uint32_t n = record->settled ? record->n_voters : record->n_old;
    uint32_t halted = 0;

    for (uint32_t i = 0; i < n; i++)
        halted += integrity_replica_state(s, gs, ids[i]) == INTEGRITY_HALTED;
    return 2 * halted < n;
}

/* Chooses the healthy replica to repair from. Returns whether the shard can work without its
 * corrupt replicas. */
static bool choose_repair_source(struct server *s, struct group_state *gs,
                                 const struct meta_shard *record)
{
    struct integrity_tracker *tracker = gs->controller->integrity;
    const struct server_id partner = IS_MUTANT(s->config.mutant, partner_ignored)
                                         ? (struct server_id){0}
                                         : meta_withdrawal_partner(&s->meta, record,
                                                                   s->identity.server);
    struct server_id source = {0};
    uint32_t staying = 0, healthy = 0;

    for (uint8_t i = 0; i < record->n_voters; i++) {
        const struct server_id id = record->voters[i];
        if (id.v == s->identity.server.v || (partner.v != 0 && id.v != partner.v)) continue;
        staying += !integrity_needs_repair(integrity_peer_replica_state(s, gs, id));
        if (!can_replica_take_over(s, gs, id)) continue;
        healthy++;
        if (source.v == 0 || id.v == tracker->repair_source.v) source = id;
    }
    if (source.v != tracker->repair_source.v) tracker->probe = (struct integrity_scrub_probe){0};
    tracker->repair_source = source;
    if (!shard_has_capability(gs->shard, CAPABILITY_MAJORITY_CATCH_UP) || partner.v != 0)
        return healthy > 0;
    return 2 * healthy > staying && has_old_majority(s, gs, record);
}

static bool may_change_metadata(const struct server *s)
{
    const struct group_state *meta = server_group_state_find(s, (struct group_id){META_GROUP});

    return s->meta.cluster.feature_level >= META_FEATURE_REPAIR && s->phase == PHASE_RUNNING &&
           meta->shard != NULL && shard_leader(meta->shard).v != 0;
}

static void send_repair_command(struct server *s, const struct meta_shard *record,
                                enum meta_command_kind kind)
{
    const struct meta_command command = {.kind = kind,
                                         .group = record->group,
                                         .server = s->identity.server,
                                         .version = record->version};

    if (may_change_metadata(s)) (void)controller_send_meta_command(s, &command);
}

/* Returns whether the local replica is a new MODE multi replica that has not caught up. */
static bool is_site_joining(const struct server *s, const struct group_state *gs)
{
    return !shard_are_sites_ready(gs->shard, &s->identity.server, 1);
}

/* Repairs a replica that is still joining its shard by deleting it; this server then creates it
 * again. The usual repair, a withdrawal from the shard, would wait for the membership change, which
 * in turn waits for this replica. A replica that has lost its store counts as joining too, and must
 * first send the writes in its log. */
static void restart_site_join(struct server *s, struct group_state *gs)
{
    if (shard_unsent_state(gs->shard) != UNSENT_NONE) return;
    gs->controller->integrity->is_rebuilding = true;
    retire_replica(s, gs);
    group_state_mark_dirty(s, gs);
}

/* Cancels this server's withdrawal if the other replicas have failed before it is complete. */
static void cancel_stuck_withdrawal(struct server *s, struct group_state *gs,
                                    const struct meta_shard *record)
{
    if (!record->settled && meta_shard_may_have_replica(record, s->identity.server) &&
        s->now.ns > gs->controller->integrity->had_quorum_at.ns + integrity_reply_timeout_ns(s))
        send_repair_command(s, record, META_COMMAND_READMIT);
}

void repair_start_rebuild(struct server *s, struct group_state *gs)
{
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);

    if (!choose_repair_source(s, gs, record)) return;
    gs->controller->integrity->had_quorum_at = s->now;
    if (is_site_joining(s, gs))
        restart_site_join(s, gs);
    else
        send_repair_command(s, record, META_COMMAND_WITHDRAW);
}

/* Withdraws this server once a scrub has confirmed that another replica is healthy. Cancels
 * the withdrawal if the other replicas fail before they have this replica's data. Returns
 * whether the repair can proceed. */
static bool repair_leaderless_replica(struct server *s, struct group_state *gs)
{
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);
    struct integrity_tracker *tracker = gs->controller->integrity;

    if (record == NULL) return false;
    const bool has_quorum = choose_repair_source(s, gs, record);
    if (has_quorum || tracker->had_quorum_at.ns == 0) tracker->had_quorum_at = s->now;
    if (s->now.ns < tracker->next_query_at.ns) return has_quorum;
    if (tracker->repair_source.v != 0) gs->route->leader_hint = tracker->repair_source;
    if (!meta_is_replica_withdrawn(record, s->identity.server) || is_site_joining(s, gs)) {
        if (!has_quorum || !tracker->probe.has_ended) return has_quorum;
        if (IS_MUTANT(s->config.mutant, acceptor_wiped))
            retire_replica(s, gs);
        else if (is_site_joining(s, gs))
            restart_site_join(s, gs);
        else
            send_repair_command(s, record, META_COMMAND_WITHDRAW);
    } else {
        cancel_stuck_withdrawal(s, gs, record);
    }
    return has_quorum;
}

/* Stops trying to repair the replica's orphan pages, unless an unreachable server might still make
 * the repair possible. Such pages only waste space, and other replicas may need to repair
 * themselves from this one. */
static void accept_orphan_pages(struct server *s, struct group_state *gs)
{
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);

    if (record == NULL || meta_is_replica_withdrawn(record, s->identity.server)) return;
    for (uint8_t i = 0; i < record->n_voters; i++) {
        const struct server_id id = record->voters[i];
        if (id.v == s->identity.server.v) continue;
        if (!outage_may_send_request(s, id)) return;
        /* Keep waiting: a healthy Raft replica can repair this one as soon as it becomes the
         * leader. */
        if (!shard_has_capability(gs->shard, CAPABILITY_WITHDRAWAL) &&
            usable_peer_state(s, gs, id) == INTEGRITY_HEALTHY)
            return;
    }
    store_accept_orphan_pages(shard_store(gs->shard));
}

/* Continues a rebuild after the corrupt replica is gone, or is no longer corrupt. */
static void continue_rebuild(struct server *s, struct group_state *gs)
{
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);
    struct integrity_tracker *tracker = gs->controller->integrity;

    if (record == NULL) return; /* A recovering replica may outlive its shard's record. */
    if (meta_is_replica_withdrawn(record, s->identity.server)) {
        tracker->is_rebuilding = true;
        if (gs->shard == NULL || record->settled || tracker->had_quorum_at.ns == 0 ||
            choose_repair_source(s, gs, record))
            tracker->had_quorum_at = s->now;
        if (s->now.ns < tracker->next_query_at.ns) return;
        cancel_stuck_withdrawal(s, gs, record);
        if (gs->shard == NULL && record->settled) {
            tracker->next_query_at.ns = s->now.ns + NS_PER_SEC / 5;
            send_repair_command(s, record, META_COMMAND_READMIT);
        }
    } else if (record->settled && group_state_is_leader(gs)) {
        tracker->is_rebuilding = shard_has_capability(gs->shard, CAPABILITY_MAJORITY_CATCH_UP) &&
                                 !shard_has_caught_up(gs->shard, tracker->had_quorum_at);
        if (s->now.ns >= tracker->next_query_at.ns) group_state_mark_dirty(s, gs);
    }
}

/* Returns whether other replicas can serve the clients while this MODE multi replica fetches the
 * writes that its log has lost. Right after startup, the other servers get some time to connect. */
static bool is_replaced_during_recovery(struct server *s, struct group_state *gs)
{
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);
    bool has_healthy = false;

    for (uint8_t i = 0; record != NULL && i < record->n_voters; i++)
        has_healthy |= record->voters[i].v != s->identity.server.v &&
                       usable_peer_state(s, gs, record->voters[i]) == INTEGRITY_HEALTHY;
    gs->controller->integrity->status.is_blocked = !has_healthy || shard_unsent_state(gs->shard) ==
                                                                       UNSENT_AWAITS_PEER;
    return has_healthy || s->now.ns < s->started.ns + integrity_reply_timeout_ns(s);
}

/* Returns whether the local MODE paxos replica cannot sweep the hash slots, and keeps trying.
 *
 * A replica sends no copy of a hash slot with a corrupt key. If that slot is corrupt on a majority,
 * and this replica has missed a write to the slot, the withdrawal of that majority cannot end.
 * This replica then reports that it is blocked, so the others cancel their withdrawal and serve the
 * clients, who can overwrite the key. The repair resumes once a sweep completes. */
static bool continue_stalled_sweep(struct server *s, struct group_state *gs,
                                   const struct meta_shard *record)
{
    if (record == NULL || !shard_has_capability(gs->shard, CAPABILITY_JOINT_MEMBER_LISTS))
        return false;
    const uint64_t limit_ns = record->n_withdrawn > 1 ? integrity_reply_timeout_ns(s) : UINT64_MAX;
    if (!shard_poll_stalled_sweep(gs->shard, s->now, limit_ns)) return false;
    if (shard_is_sweeping_slots(gs->shard)) return true;
    (void)shard_start_slot_sweep(gs->shard, record->slot_first, record->slot_last);
    group_state_mark_dirty(s, gs);
    return true;
}

/* ---- all modes ---- */

static void set_replica_service(struct server *s, struct group_state *gs,
                                enum shard_service service)
{
    if (service == shard_service(gs->shard)) return;
    shard_set_service(gs->shard, service);
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);
    if (record != NULL && shard_is_leaderless(gs->shard)) sites_update_withheld(s, gs, record);
    group_state_schedule_retry(s, gs);
}

static void advance_raft_repair(struct server *s, struct group_state *gs,
                                enum integrity_state state)
{
    struct integrity_tracker *tracker = gs->controller->integrity;
    const bool proceeds = repair_raft_replica(s, gs, state);

    if (!proceeds) accept_orphan_pages(s, gs);
    tracker->status.is_blocked = !proceeds;
    const bool awaits_successor = track_takeover(s, gs);
    set_replica_service(s, gs,
                        proceeds || state == INTEGRITY_DIVERGED ? SERVICE_WITHHELD
                        : awaits_successor                      ? SERVICE_NORMAL
                                                                : SERVICE_LAST_RESORT);
}

static void advance_withdrawal(struct server *s, struct group_state *gs, enum integrity_state state)
{
    struct integrity_tracker *tracker = gs->controller->integrity;
    const bool proceeds = repair_leaderless_replica(s, gs);
    const bool is_replaced = tracker->repair_source.v != 0;
    const bool has_leaving_source = survivors_have_leaving_source(s, gs);

    if (!proceeds && !has_leaving_source) accept_orphan_pages(s, gs);
    tracker->status.is_blocked = !(proceeds || has_leaving_source) || !may_change_metadata(s) ||
                                 shard_unsent_state(gs->shard) == UNSENT_AWAITS_PEER;
    set_replica_service(s, gs,
                        is_replaced || state == INTEGRITY_DIVERGED ? SERVICE_WITHHELD
                        : has_leaving_source                       ? SERVICE_NORMAL
                                                                   : SERVICE_LAST_RESORT);
}

void repair_advance(struct server *s, struct group_state *gs, enum integrity_state state)
{
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);
    struct integrity_tracker *tracker = gs->controller->integrity;

    if (!integrity_needs_repair(state)) {
        tracker->status.is_blocked = state == INTEGRITY_HEALTHY &&
                                     continue_stalled_sweep(s, gs, record);
        tracker->repair_source.v = 0;
        tracker->stuck_since.ns = 0;
        if (state == INTEGRITY_REBUILDING) continue_rebuild(s, gs);
        if (gs->shard != NULL && shard_is_recovering(gs->shard)) {
            set_replica_service(
                s, gs, is_replaced_during_recovery(s, gs) ? SERVICE_WITHHELD : SERVICE_LAST_RESORT);
            return;
        }
        const enum shard_service service = tracker->status.is_blocked && record->settled
                                               ? SERVICE_WITHHELD
                                               : SERVICE_NORMAL;
        if (gs->shard == NULL || shard_service(gs->shard) == service) return;
        shard_await_snapshot(gs->shard, (struct server_id){0});
        set_replica_service(s, gs, service);
        return;
    }
    void (*const advance)(struct server *, struct group_state *, enum integrity_state) = BY_MODE(
        shard_column(gs->shard), advance_raft_repair, advance_withdrawal, advance_withdrawal);
    advance(s, gs, state);
}
