/* SPDX-License-Identifier: Apache-2.0 */
/* Changes the membership of MODE multi and MODE paxos shards.
 *
 * A site is one server's replica of such a shard. Each site is a Raft group with itself
 * as the only voter, so Raft membership changes do not apply. Instead, all sites follow
 * the list of sites in the shard's record in the cluster metadata:
 *
 *     - A new site creates its group and receives the data of the other sites, and serves
 *       no requests until it has that data.
 *     - A leaving site is in the record's `old` list and serves no requests. The site
 *       stays listed until the other sites have all its writes. Then the site is removed
 *       from the record, and its server deletes the replica (retire.c). A MODE multi site
 *       reports that it is leaving only once that metadata would survive a restart.
 *     - The others may remove tombstones without a MODE multi site that the record no longer
 *       lists. If the record adds the server again, a site that still exists is "obsolete".
 *       The server replaces it with a new site (M16 in tests/model/README.md).
 *
 * An unreachable site that stays does not block a change. An unreachable site that is
 * leaving does, because its last writes may exist nowhere else, unless an operator has
 * removed its server or the shard is a mirror. */
#include "base/mutation.h"
#include "controller/reconcile/integrity.h"
#include "controller/retention/former_replica.h"
#include "replication/multi/causal.h"
#include "route/backpressure/disk_health.h"
#include "route/outage.h"
#include "route/route.h"
#include "shard/multi/replication/site_mirror.h"
#include "shard/multi/replication/site_rejoin.h"
#include "shard/replica/durable_commit.h"
#include "shard/replica/repair.h"

static_assert(2 * META_REPLICAS_MAX <= CAUSAL_SITES_MAX,
              "a site list must hold all servers of a shard's record");

/* Records which writes this server's replica had when it stopped serving requests. This
 * server's clients now go to another replica, and must not see older data there. */
static void record_last_served_position(struct server *s, struct group_state *gs)
{
    gs->route->site_final_position = shard_session_position(gs->shard);
    s->route->any_site_stopped = true;
    group_state_mark_dirty(s, gs);
}

/* Like record_last_served_position(), for a replica that cannot write to its log. Recording its
 * last durable write is enough, because the other replicas have everything that this replica has
 * received (disk_failover.c). The position advances if the disk later completes pending writes. */
static void record_last_durable_write(struct server *s, struct group_state *gs)
{
    if (shard_has_capability(gs->shard, CAPABILITY_QUORUM_READS)) return;
    const struct shard_position last = shard_position_at(gs->shard, (struct log_index){0});
    if (last.index.v > gs->route->site_final_position.index.v)
        gs->route->site_final_position = last;
    s->route->any_site_stopped = true;
}

void sites_update_withheld(struct server *s, struct group_state *gs,
                           const struct meta_shard *record)
{
    const struct server_id self = s->identity.server;

    if (gs->shard == NULL || gs->controller->retire_phase != RETIRE_NONE) return;
    gs->is_site_learner = meta_shard_has_member(record, self) &&
                          !meta_shard_has_voter(record, self);
    const bool ready = shard_are_sites_ready(gs->shard, &self, 1);
    const bool must_rejoin = shard_poll_rejoin(gs->shard, record);
    const bool withheld = !meta_shard_has_member(record, self) || !ready || must_rejoin ||
                          gs->is_site_learner || gs->route->disks.is_withheld ||
                          shard_service(gs->shard) == SERVICE_WITHHELD;
    if (!withheld) gs->route->site_final_position = (struct shard_position){0};
    if (gs->route->disks.is_withheld) record_last_durable_write(s, gs);
    if (gs->withheld == withheld) return;
    if (withheld && ready && !gs->route->disks.is_withheld &&
        meta_shard_may_have_replica(record, self))
        record_last_served_position(s, gs);
    /* A replica that is still receiving its data, or is leaving the shard, must not serve
     * requests. While `withheld` is set, requests go to a replica on another server. */
    gs->withheld = withheld;
    group_state_schedule_retry(s, gs);
}

void sites_log_refused_write(struct server *s, const struct group_state *gs,
                             const struct shard_out *out)
{
    char name[META_LABEL_MAX];

    if (out->clock_ahead_peer.v != 0)
        notice_log_event(s, NOTICE_CLOCK_AHEAD, out->clock_ahead_peer.v, LOG_WARNING,
                         "writes from server %s have timestamps far in the future: its MODE "
                         "multi writes are applied here only when that time is reached; "
                         "correct the wrong clock (see docs/operations/runbook.md)",
                         meta_server_label(&s->meta, out->clock_ahead_peer, name));
    if (out->malformed_peer.v != 0)
        notice_log_event(s, NOTICE_MALFORMED_WRITE, out->malformed_peer.v, LOG_ERROR,
                         "malformed write from server %s in shard %u: this replica applies neither "
                         "that write nor any later write from that server; please report this bug",
                         meta_server_label(&s->meta, out->malformed_peer, name), gs->group.v);
}

static bool is_leaving_and_unreachable(const struct server *s, struct server_id id)
{
    const struct meta_server *server = meta_server(&s->meta, id);

    return !outage_has_recent_contact(s, id) && (server == NULL || server->state == SERVER_LEAVING);
}

/* Returns whether a MODE paxos membership change is complete. The first reachable new
 * member that is not corrupt must sweep the hash slots, which means a Paxos round for each slot
 * with data. After that, a majority of the new members has every value that a majority of the old
 * members had accepted. */
static bool is_paxos_change_complete(struct server *s, struct group_state *gs,
                                     const struct meta_shard *record)
{
    struct server_id sweeper = {0};

    /* A change of MIRROR keeps the members, but needs the sweep too (acceptor_mirror.c). */
    const bool may_fence = record->version > 0 &&
                           s->meta.cluster.feature_level >= META_FEATURE_FULL_FEED &&
                           !IS_MUTANT(s->config.mutant, paxos_fence_unswept);
    if (record->n_old == 0 && !may_fence) return true;
    if (gs->controller->paxos_change.epoch != 0) return false;
    for (uint8_t i = 0; i < record->n_voters && sweeper.v == 0; i++) {
        const struct server_id id = record->voters[i];
        if (outage_has_recent_contact(s, id) &&
            !integrity_needs_repair(integrity_replica_state(s, gs, id)))
            sweeper = id;
    }
    if (sweeper.v != s->identity.server.v) return false;
    if (gs->controller->sweep_version == record->version &&
        shard_is_slot_sweep_done(gs->shard, gs->controller->sweep_id))
        return !former_replica_delays_paxos_move(s, gs, record);
    if (shard_is_sweeping_slots(gs->shard)) return false;
    gs->controller->sweep_version = record->version;
    gs->controller->sweep_id = shard_start_slot_sweep(gs->shard, record->slot_first,
                                                      record->slot_last);
    group_state_mark_dirty(s, gs);
    return false;
}

/* Returns whether a mirror's change may complete (I3 in site_mirror.h). Without an import replica,
 * an unreachable replica blocks the change, unless an operator has removed its server. */
static bool is_mirror_in_sync(struct server *s, struct group_state *gs,
                              const struct meta_shard *record)
{
    struct server_id ids[META_REPLICAS_MAX];
    uint32_t n = 0;

    if (record->import_replica.v != 0)
        return record->n_old == 0 || (record->import_replica.v == s->identity.server.v &&
                                      site_mirror_is_replicated(gs->shard));
    if (gs->controller->must_log_version) return false;
    for (uint8_t i = 0; i < record->n_voters; i++)
        if (!is_leaving_and_unreachable(s, record->voters[i])) ids[n++] = record->voters[i];
    return site_mirror_is_in_sync_with(gs->shard, ids, n) ||
           IS_MUTANT(s->config.mutant, mirror_change_unsynced);
}

/* Returns whether a leaving replica need not send its writes. A mirror's import replica has all
 * writes, so another replica that is unreachable holds nothing of its own. */
static bool may_leave_without_reply(const struct server *s, const struct meta_shard *record,
                                    struct server_id id)
{
    return is_leaving_and_unreachable(s, id) ||
           (record->import_replica.v != 0 && !outage_has_recent_contact(s, id));
}

static bool is_multi_change_complete(struct server *s, struct group_state *gs,
                                     const struct meta_shard *record)
{
    struct server_id reachable[META_REPLICAS_MAX];
    uint32_t n = 0;

    /* Version 0 is a new shard, which has no writes. */
    if (controller_shard_policy(s, record)->mirror && record->version > 0 &&
        !is_mirror_in_sync(s, gs, record))
        return false;
    for (uint8_t i = 0; i < record->n_old; i++)
        if (!shard_has_all_writes_of(gs->shard, record->old[i]) &&
            !may_leave_without_reply(s, record, record->old[i]))
            return false;
    for (uint8_t i = 0; i < record->n_voters; i++)
        if (outage_has_recent_contact(s, record->voters[i])) reachable[n++] = record->voters[i];
    return shard_are_sites_ready(gs->shard, reachable, n);
}

/* Logs the version of a mirror's record, and returns whether the replica must keep its old member
 * list until then (I5 in site_mirror.h). A replica that cannot write to its log serves no requests,
 * and needs the list to leave the shard. */
static bool must_delay_mirror_list(struct server *s, struct group_state *gs,
                                   const struct meta_shard *record)
{
    if (gs->controller->retire_phase != RETIRE_NONE || gs->route->disks.is_withheld) return false;
    const enum site_version_state state = site_mirror_log_version(gs->shard, record, s->now);
    if (state == SITE_VERSION_LOGGED) return false;
    gs->controller->must_log_version = true;
    group_state_mark_active(s, gs);
    if (state == SITE_VERSION_APPENDED) group_state_mark_dirty(s, gs);
    return record->import_replica.v == 0 && site_mirror_may_keep_list(gs->shard);
}

/* Returns whether a leaving replica must keep its old member list, because a restart could still
 * bring back metadata in which the replica serves. The new list lets the other replicas drop this
 * replica, so writes after such a restart would be lost. A server with a failed disk cannot wait,
 * or it could never leave. */
static bool must_delay_leaving(struct server *s, struct group_state *gs,
                               const struct meta_shard *record)
{
    struct group_state *meta = server_group_state_find(s, (struct group_id){META_GROUP});
    struct controller_group *c = gs->controller;
    bool must_step = false;

    if (meta_shard_has_member(record, s->identity.server) || s->route->disks.own >= DISK_FULL ||
        meta == NULL || meta->shard == NULL)
        return false;
    if (c->leaving_version != record->version) {
        c->leaving_version = record->version;
        c->leaving_index = shard_applied_index(meta->shard);
    }
    if (store_checkpoint_base(shard_store(meta->shard)).index.v >= c->leaving_index.v ||
        shard_commit_is_logged(meta->shard, c->leaving_index, s->durable, &must_step))
        return false;
    if (must_step) group_state_mark_dirty(s, meta);
    c->must_log_version = true;
    group_state_mark_active(s, gs);
    return true;
}

/* Passes the list of sites to the local MODE multi replica, but only if the list includes this
 * server. Otherwise the replica would forget which of its writes the other replicas have. */
static void apply_multi_members(struct server *s, struct group_state *gs,
                                const struct meta_shard *record)
{
    struct server_id ids[2 * META_REPLICAS_MAX];
    uint32_t n = 0;

    gs->controller->must_log_version = false;
    if (!meta_shard_may_have_replica(record, s->identity.server)) return;
    if (controller_shard_policy(s, record)->mirror && must_delay_mirror_list(s, gs, record)) return;
    if (must_delay_leaving(s, gs, record)) return;
    /* The log would fill the disk of a rebuilt replica again (full_follower.c). */
    if (record->settled && record->n_withdrawn == 0)
        shard_send_state_to_new_sites(gs->shard, false);
    for (uint8_t i = 0; i < record->n_withdrawn; i++)
        if (disk_state_of(s, record->withdrawn[i]) != DISK_OK)
            shard_send_state_to_new_sites(gs->shard, true);
    for (uint8_t i = 0; i < record->n_voters; i++)
        ids[n++] = record->voters[i];
    for (uint8_t i = 0; i < record->n_old; i++)
        ids[n++] = record->old[i];
    shard_set_sites(gs->shard, meta_shard_member_list_version(record) - 1, ids, n);
}

/* Returns whether the local replica is older than the record that added this server. The replica
 * stores its version with its Raft membership, so the result does not depend on which records the
 * server has seen. A replica that has lost that membership is rebuilt anyway (repair.c). */
static bool is_site_obsolete(const struct server *s, const struct group_state *gs,
                             const struct meta_shard *record)
{
    const uint32_t join_version = meta_shard_join_version(record, s->identity.server);

    if (join_version == 0 || IS_MUTANT(s->config.mutant, obsolete_site_returns)) return false;
    const struct raft_info info = shard_raft_status(gs->shard);
    return info.config.n_voters > 0 && info.config.version < join_version;
}

void sites_apply_shard_record(struct server *s, struct group_state *gs,
                              const struct meta_shard *record)
{
    /* A server that has withdrawn from the shard for a repair must continue that repair even while
     * it has no replica (repair.c). */
    if (record->n_withdrawn > 0) group_state_mark_active(s, gs);
    if (gs->shard == NULL) return;
    shard_set_policy(gs->shard, controller_shard_policy(s, record));
    if (is_site_obsolete(s, gs, record)) {
        retire_replica(s, gs);
        return;
    }
    /* A site has COLUMN_LOG only until it gets its policy. Raft groups use membership.c. */
    BY_MODE(shard_column(gs->shard), apply_multi_members(s, gs, record),
            apply_multi_members(s, gs, record), paxos_change_apply_members(s, gs, record));
    /* The shard's list of replicas may have new servers. Report to the local replica
     * which servers are connected. */
    peers_report_connected_to_shard(s, gs->shard);
    sites_update_withheld(s, gs, record);
}

void sites_continue_change(struct server *s, struct group_state *gs)
{
    log_loss_advance(s, gs);
    if (LIKELY(!gs->controller->must_log_version)) return;
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);
    gs->controller->must_log_version = false;
    if (record == NULL || gs->shard == NULL) return;
    sites_apply_shard_record(s, gs, record);
    if (!gs->controller->must_log_version) group_state_schedule_retry(s, gs);
}

bool sites_is_change_complete(struct server *s, struct group_state *gs,
                              const struct meta_shard *record)
{
    if (IS_MUTANT(s->config.mutant, withdrawal_undrained) && record->n_withdrawn > 0) return true;
    return BY_MODE(shard_column(gs->shard), is_multi_change_complete, is_multi_change_complete,
                   is_paxos_change_complete)(s, gs, record);
}
