/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps this server's copy of the cluster metadata current, and moves the cluster toward
 * the state that the metadata describes.
 *
 * Every server applies the meta shard's log and creates the replicas that the metadata
 * places on it. The meta leader chooses each shard's target membership (meta_leader.c).
 * Each shard's leader moves the Raft membership toward that target (membership.c).
 * All of them act only on committed metadata. */
#include "base/minmax.h"
#include "base/mutation.h"
#include "controller/controller.h"
#include "controller/reconcile/disk_failover.h"
#include "controller/reconcile/survivors.h"
#include "controller/reshard/control.h"
#include "controller/retention/former_replica.h"
#include "controller/retention/registrations.h"
#include "controller/retention/retention.h"
#include "controller/settled_reports.h"
#include "controller/users.h"
#include "meta/former_shard.h"
#include "meta/functions.h"
#include "meta/record.h"
#include "meta/users.h"
#include "peer/clock_sync.h"
#include "replication/raft/raft.h"
#include "route/lifecycle/departure.h"
#include "route/request/reroute.h"
#include "shard/evict/limit.h"
#include "shard/replica/corruption.h"
#include "store/salvage/engine_copy.h"

enum {
    PLAN_INTERVAL_MS = 200,
    /* If more shard records than this have changed, all shards are examined. */
    CHANGED_SHARDS_MAX = 4096,
};

/* ---- the in-memory metadata ---- */

static void record_changed_shard(struct server *s, const struct effect *e)
{
    struct buf *changed = &s->controller->changed_shards;
    struct meta_record_key key;

    if (changed->len < CHANGED_SHARDS_MAX * sizeof key.id && record_key_decode(e->key, &key) &&
        key.kind == RECORD_SHARD)
        buf_put_u32(changed, key.id);
}

static void apply_meta_effect(struct server *s, const struct effect *e)
{
    if (users_apply_effect(s, e) || registrations_apply_effect(s, e)) return;
    if (!meta_apply(&s->meta, e) || !meta_apply_library_effect(s->scripts, e))
        controller_exit_on_newer_meta(s);
    keyspace_record_refused_create(s, e);
    record_changed_shard(s, e);
}

/* Applies a committed effect of the meta shard to the in-memory metadata. */
static void reconcile_on_meta_effect(void *ctx, const struct effect *e)
{
    struct server *s = ctx;
    const struct meta_reshard before = s->meta.reshard;

    if (s->controller->is_replacing_meta) return;
    apply_meta_effect(s, e);
    if (s->phase == PHASE_RUNNING) reshard_log_phase_change(s, &before);
}

/* Schedules a rebuild of the metadata after the meta shard's state was replaced. */
static void reconcile_on_meta_reset(void *ctx)
{
    struct server *s = ctx;
    s->controller->needs_meta_rebuild = true;
}

static void learn_peer_addresses(struct server *s, const struct meta *view)
{
    for (uint32_t i = 0; i < view->n_servers; i++) {
        const struct meta_server *other = view->servers[i];
        if (other->id.v != s->identity.server.v)
            peer_set_meta_address(s, other->id, other->peer_address.at);
    }
}

/* Discards metadata that is incomplete because a record is corrupt. Acting on such metadata could
 * delete replicas or let clients in without a password. The server waits for a snapshot instead. */
static void discard_incomplete_meta(struct server *s, struct group_state *gs)
{
    server_log(s, LOG_ERROR,
               "corrupt cluster metadata: this server accepts no clients until another "
               "server has repaired it; see docs/operations/runbook.md");
    store_halt(shard_store(gs->shard));
    learn_peer_addresses(s, &s->meta);
    meta_free(&s->meta);
    meta_init(&s->meta, s->mem, s->config.feature_level);
    group_state_mark_dirty(s, gs);
}

void reconcile_rebuild_meta(struct server *s)
{
    struct group_state *gs = server_group_state_find(s, (struct group_id){META_GROUP});
    s->controller->needs_meta_rebuild = false;
    if (gs == NULL || gs->shard == NULL) return;
    const uint64_t version = s->meta.version;
    library_set_clear(&s->scripts->functions);
    registrations_clear(s);
    meta_free(&s->meta);
    meta_init(&s->meta, s->mem, s->config.feature_level);
    struct store *store = shard_store(gs->shard);
    struct key_position from = {0}, at;
    uint32_t skip = 0;
    struct bytes key;
    struct item item;
    while (store_next_key(store, from, skip, &at, &key, &item)) {
        const struct effect e = {
            .kind = EFFECT_PUT, .type = item.type, .key = key, .value = item.value};
        apply_meta_effect(s, &e);
        skip = at.v == from.v ? skip + 1 : 1;
        from = at;
    }
    if (shard_is_corrupt(gs->shard)) discard_incomplete_meta(s, gs);
    s->meta.version += version + 1;
    s->meta.version_non_shard = s->meta.version_keyspaces = s->meta.version;
    /* Any metadata record may have changed in the rebuild, so force a new comparison of
     * the local replicas with the metadata. */
    s->controller->reconciled_version = 0;
}

/* ---- local replicas ---- */

/* Returns the replication settings for a replica of a MODE multi shard. */
static struct causal_config make_causal_config(const struct server *s)
{
    return (struct causal_config){
        /* A replica that is removed and created again has lost its data. It needs a new id, or its
         * new writes would reuse the ids (dots) of its old writes. */
        .incarnation = s->incarnation.v + s->controller->n_retired,
        .status_interval_ns = NS_PER_SEC,
        .missing_timeout_ns = 100 * NS_PER_MS,
        .ack_interval_ns = 5 * NS_PER_MS,
        .resend_interval_ns = NS_PER_SEC,
        .clock_ahead_max_us = (int64_t)s->config.limits.max_clock_skew_ms * 2000 + 1000000,
        .in_flight_bytes_max = 8 << 20,
        .message_bytes_max = 256 << 10,
        .span_entries_max = 1024,
    };
}

/* Limits the gap for numbers that have fewer bits than a term: the rounds of Paxos, and the epochs
 * that jobs derive from the meta shard's term (controller/retention/cluster_job.h). */
static uint32_t short_gap_max(const struct server *s)
{
    return (uint32_t)min_u64(s->config.limits.term_gap_max, 1000);
}

/* Returns the settings for a replica of a MODE paxos shard. */
static struct paxos_config make_paxos_config(struct server *s)
{
    return (struct paxos_config){
        .self = s->identity.server,
        .seed = prng_next(&s->prng),
        .resend_ns = 100 * NS_PER_MS,
        .backoff_ns = NS_PER_MS,
        /* Only a replica that is loaded from disk can have forgotten rounds. */
        .round_gap_max = s->phase == PHASE_RUNNING ? 0 : short_gap_max(s),
    };
}

struct shard_config reconcile_shard_config(struct server *s, struct group_id group)
{
    const struct server_limits *l = &s->config.limits;
    const bool is_meta = group.v == META_GROUP;
    /* A checkpoint is normally written in parts, and replaying the log completes a partly
     * written checkpoint. Write checkpoints in one piece where no replay can do that:
     * during `sennit recover`, and for the meta shard, whose store is read before the log
     * is replayed. */
    const bool writes_in_one_piece = is_meta || s->config.recover != RECOVER_NONE;
    s->transfer_rate.bytes_per_s = l->transfer_bytes_per_s;
    struct shard_config c = {
        .rate = &s->transfer_rate,
        .counts = &keyspace_stats_of_group(s, group)->shards,
        .work = &s->work,
        .budget = &s->replica_budget,
        .hotkeys = s->hotkeys.is_active ? &s->hotkeys : NULL,
        .notifications = is_meta ? NULL : &s->notifications,
        .scripts = s->scripts,
        .meta = &s->meta,
        .without_entry_times = s->config.without_entry_times,
        .string_bytes_max = &s->config.limits.value_bytes_max,
        .is_time_agreed = &clock_sync_local_clock(s)->is_agreed,
        .group = group,
        .self = s->identity.server,
        .kv = s->config.kv,
        .mem = s->mem,
        /* The meta shard needs no read cache, because s->meta already keeps the cluster
         * metadata in memory. */
        .read_cache = is_meta ? NULL : &s->read_cache,
        .shared = s->config.recover == RECOVER_NONE ? &s->stores : NULL,
        .checkpoint_part_keys = writes_in_one_piece ? 0 : l->checkpoint_part_keys,
        .memtable_bytes_max = l->memtable_bytes_max,
        .log_keep_bytes = l->wal_keep_bytes,
        .snapshot_piece_bytes = 128 * 1024,
        .snapshot_pieces_max = 8,
        .snapshot_range_bytes = l->snapshot_range_bytes,
        .snapshot_small_bytes = l->snapshot_small_bytes,
        .dedup_max = l->dedup_max,
        .dedup_keep_ns = l->dedup_keep_ns,
        .on_effect = is_meta ? reconcile_on_meta_effect : NULL,
        .on_reset = is_meta ? reconcile_on_meta_reset : NULL,
        .needs_old_keys = reshard_needs_old_keys,
        .ctx = s,
        .clock_skew_ms = (int64_t)l->max_clock_skew_ms,
        .causal = make_causal_config(s),
        .paxos = make_paxos_config(s),
        .raft =
            {
                .self = s->identity.server,
                .election_ns = l->election_ns,
                .heartbeat_ns = l->heartbeat_ns,
                .rtts = &s->rtts,
                .backpressure = peers_backpressure(s, group),
                .is_unfit = disk_failover_is_disk_failing,
                .unfit_ctx = s,
                .idle_after_ns = l->idle_after_ns,
                .campaign_order_seed = group.v,
                .clock_drift_ns = l->clock_drift_ns,
                .term_gap_max = is_meta ? short_gap_max(s) : l->term_gap_max,
                .append_entries_max = l->append_entries_max,
                .append_bytes_max = l->append_bytes_max,
                .inflight_max = 64,
                .inflight_bytes_max = 8 << 20,
                .uncommitted_bytes_max = l->uncommitted_bytes_max,
                .log_bytes_max = l->log_cache_bytes,
                .seed = prng_next(&s->prng),
                .mem = s->mem,
                .boot_id = s->config.boot_id,
            },
    };
    c.mutant = c.raft.mutant = c.causal.mutant = c.paxos.mutant = s->config.mutant;
    return c;
}

/* Returns the initial Raft membership of a new group. In MODE multi and MODE paxos, this
 * server is the only member. */
static struct raft_config initial_raft_config(const struct server *s,
                                              const struct meta_shard *target, bool is_only_member)
{
    struct raft_config c = {.n_voters = is_only_member ? 1 : target->n_voters};

    /* This version distinguishes the replica from the server's earlier replicas of the shard, for
     * the change feed of MODE paxos and for sites.c. */
    if (is_only_member) c.version = target->version;
    c.rules = meta_raft_rules(controller_shard_policy(s, target), c.n_voters);
    for (uint32_t i = 0; i < c.n_voters; i++)
        c.voters[i] = is_only_member ? s->identity.server : target->voters[i];
    return c;
}

/* Returns whether this server is an initial voter of a shard whose Raft group is not yet
 * known to have started. Each initial voter creates the group independently, with
 * identical state. */
static bool is_initial_voter(const struct server *s, const struct meta_shard *target)
{
    return target != NULL && meta_shard_is_unstarted(target) &&
           server_ids_contain(target->voters, target->n_voters, s->identity.server);
}

static void create_replica(struct server *s, struct group_id group, const struct meta_shard *target)
{
    struct group_state *gs = server_group_state_ensure(s, group);
    if (gs->shard != NULL) return;
    const struct shard_config config = reconcile_shard_config(s, group);
    gs->shard = shard_new(&config, s->now);
    const bool was_removed = retire_restore_from_tombstone(s, gs);
    /* A shard elects a leader and accepts writes before the metadata lists it as started. */
    const bool may_be_forgotten = !was_removed && s->controller->may_have_forgotten_replicas &&
                                  !IS_MUTANT(s->config.mutant, lost_voter_starts_again);
    const bool is_initial = !was_removed && !may_be_forgotten && is_initial_voter(s, target);
    const bool is_site = target != NULL && meta_shard_is_leaderless(&s->meta, target);
    /* If the storage engine's data was lost, this server may have forgotten the last Raft vote of a
     * removed replica (kept in its tombstone). */
    if (!is_initial && !is_site && engine_was_replaced(s->config.kv.ops, s->kv_reader))
        shard_mark_needs_repair(gs->shard);
    if (is_site) shard_set_policy(gs->shard, controller_shard_policy(s, target));
    if (is_initial || is_site) {
        const struct raft_config members = initial_raft_config(s, target, is_site);
        shard_bootstrap(gs->shard, &members, target->epoch,
                        is_initial && (is_site || target->founder.v == s->identity.server.v));
    }
    /* An empty acceptor would count in quorums, although it may have lost promises and writes. */
    if (may_be_forgotten && shard_has_capability(gs->shard, CAPABILITY_QUORUM_WRITES) &&
        !IS_MUTANT(s->config.mutant, lost_acceptor_counts))
        shard_mark_needs_repair(gs->shard);
    gs->controller->retention = (struct replica_retention){.since_ms = is_initial ? 1 : 0};
    shard_start(gs->shard, s->now);
    peers_report_connected_to_shard(s, gs->shard);
    group_state_mark_dirty(s, gs);
}

/* Returns whether every entry in the local log of the meta shard has been applied. Only
 * then is a server that is missing from the metadata known not to be a member. */
static bool is_meta_log_fully_applied(const struct server *s)
{
    const struct group_state *gs = server_group_state_find(s, (struct group_id){META_GROUP});
    if (gs == NULL || gs->shard == NULL || !s->meta.has_cluster) return false;
    const struct raft_info info = shard_raft_status(gs->shard);
    return info.applied.v == info.last.v;
}

/* Requests a checkpoint of the meta shard, so that after a restart this server knows the
 * metadata without contacting a leader. */
static void request_meta_checkpoint(struct server *s)
{
    struct group_state *gs = server_group_state_find(s, (struct group_id){META_GROUP});
    if (gs == NULL || gs->shard == NULL || !s->meta.has_cluster) return;
    shard_request_checkpoint(gs->shard);
    group_state_mark_dirty(s, gs);
}

/* Reacts to a higher cluster feature level by disconnecting servers that do not support
 * the level. Such a server, restarted with an older version, would not understand the new
 * messages. */
static void apply_feature_level(struct server *s)
{
    const uint32_t level = s->meta.cluster.feature_level;

    if (level == s->controller->enforced_feature) return;
    if (s->controller->enforced_feature != 0)
        server_log(s, LOG_INFO, "the cluster is now at feature level %u", level);
    if (level > s->config.limits.max_feature_level)
        server_log(s, LOG_WARNING,
                   "max-feature-level %u has no effect: the cluster is at feature level %u, so a "
                   "downgrade is not possible; remove the setting",
                   s->config.limits.max_feature_level, level);
    s->controller->enforced_feature = level;
    peers_refuse_outdated(s);
}

static void reconcile_peers(struct server *s, uint64_t since_version)
{
    if (s->meta.version_non_shard > since_version) learn_peer_addresses(s, &s->meta);
    if (s->controller->peers_reconciled_version == s->meta.version_non_shard ||
        !is_meta_log_fully_applied(s))
        return;
    s->controller->peers_reconciled_version = s->meta.version_non_shard;
    peers_remove_non_members(s);
}

/* Returns whether a MODE multi shard waits for the last writes of this server's leaving replica.
 * Only a replica can end that wait. This server has none if it was down while it was a member, or
 * has deleted a corrupt replica that was still joining. */
static bool is_awaited_as_leaving(const struct server *s, const struct meta_shard *target)
{
    return !target->settled && server_ids_contain(target->old, target->n_old, s->identity.server) &&
           meta_shard_has_capability(&s->meta, target, CAPABILITY_MERGES_WRITES);
}

/* Updates the local replica to match the shard's metadata record. No group state is allocated for a
 * shard that does not concern this server, so that periodic work does not grow with the number of
 * shards in the cluster. */
/* Ends the wait of a former replica, because the shard's record lists this server again. A stopped
 * Raft replica continues as after a restart. A site has missed writes whose tombstones may be gone,
 * so it starts again without data. */
static void former_replica_on_member(struct server *s, struct group_state *gs)
{
    struct controller_group *c = gs->controller;

    if (LIKELY(c->retention.stopped_ms == 0) || gs->shard == NULL) return;
    /* The log lacks the writes since the replica stopped, so no other server may rely on it. */
    c->retention = (struct replica_retention){0};
    if (shard_is_leaderless(gs->shard)) {
        retire_replica(s, gs);
    } else if (c->retire_phase == RETIRE_WAIT_FOR_IO && !gs->is_being_deleted) {
        c->retire_phase = RETIRE_NONE;
        c->rollback_from.v = c->rollback_upto.v = c->retire_epoch = 0;
        c->retire_comparison = (struct log_comparison){0};
        gs->withheld = false;
    }
}

static void reconcile_shard(struct server *s, const struct meta_shard *target)
{
    if (target == NULL) return;
    if (meta_shard_has_member(target, s->identity.server) || is_awaited_as_leaving(s, target))
        create_replica(s, target->group, target);
    const bool needs_state = target->n_withdrawn > 0 ||
                             IS_MUTANT(s->config.mutant, state_for_foreign_shards);
    struct group_state *gs = needs_state ? server_group_state_ensure(s, target->group)
                                         : server_group_state_find(s, target->group);
    if (gs == NULL) return;
    if (meta_shard_has_member(target, s->identity.server)) former_replica_on_member(s, gs);
    if (meta_shard_is_leaderless(&s->meta, target)) sites_apply_shard_record(s, gs, target);
    if (gs->shard != NULL) shard_load_evict_options(gs->shard);
    membership_detect_promotion(s, gs, target);
    /* Once the shard is settled, a new replica has received its snapshot. */
    if (target->settled && gs->controller->retention.since_ms == 0)
        gs->controller->retention.since_ms = s->wall.ms;
    group_state_schedule_retry(s, gs);
}

/* Reconciles the shards that may have changed since metadata version `since_version`. Each change
 * adds 1 to the version, so the difference in versions shows whether `changed_shards` is
 * complete. */
static void reconcile_changed_shards(struct server *s, uint64_t since_version)
{
    struct buf *changed = &s->controller->changed_shards;
    const bool others = s->meta.version_non_shard > since_version;

    if (!others && changed->len / sizeof(uint32_t) == s->meta.version - since_version) {
        reconcile_shard(s, meta_shard(&s->meta, (struct group_id){META_GROUP}));
        for (size_t at = 0; at < changed->len; at += sizeof(uint32_t)) {
            const struct group_id group = {load_u32le(changed->at + at)};
            reconcile_shard(s, meta_shard(&s->meta, group));
        }
    } else {
        for (uint32_t i = 0; i < s->meta.n_shards; i++) {
            const struct meta_shard *target = s->meta.shards[i];
            if (others || target->changed_at_version > since_version ||
                target->group.v == META_GROUP)
                reconcile_shard(s, target);
        }
        const struct meta_shard *former;
        for (uint32_t i = 0;
             (former = meta_keyspace_shard_at(&s->meta, KEYSPACE_FORMER, i)) != NULL; i++)
            reconcile_shard(s, former);
    }
    buf_free(changed);
}

static void reconcile_with_new_meta(struct server *s)
{
    const uint64_t since_version = s->controller->reconciled_version;

    s->controller->reconciled_version = s->meta.version;
    if (meta_server_was_removed(&s->meta, s->identity.server)) {
        s->removed = true;
        return;
    }
    request_meta_checkpoint(s);
    apply_feature_level(s);
    keyspace_stats_on_meta_change(s);
    reconcile_peers(s, since_version);
    reconcile_changed_shards(s, since_version);
    /* The metadata change may have moved keys between shards, so route the waiting
     * requests again. */
    reroute_on_metadata_change(s);
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        retire_withhold_unsealed_site(s, gs);
        if (gs->route->request_queues != NULL) requests_group_on_iteration(s, gs);
    }
}

/* Returns whether the metadata has every shard that existed when this server started. */
static bool has_repaired_meta(const struct server *s)
{
    const struct group_state *gs = server_group_state_find(s, (struct group_id){META_GROUP});

    return is_meta_log_fully_applied(s) && !shard_raft_status(gs->shard).needs_repair &&
           !s->controller->needs_meta_rebuild;
}

void reconcile_apply_meta_changes(struct server *s)
{
    if (s->controller->is_replacing_meta) return;
    functions_resume_if_current(s);
    users_enforce_saved_changes(s);
    if (s->meta.version != s->controller->reconciled_version) reconcile_with_new_meta(s);
    if (UNLIKELY(s->controller->may_have_forgotten_replicas) && has_repaired_meta(s))
        s->controller->may_have_forgotten_replicas = false;
    if (s->phase == PHASE_OPENING && s->users->are_known && !s->removed) {
        s->phase = PHASE_RUNNING;
        server_add_action(s, SERVER_READY);
    }
}

/* Learns server addresses from meta shard entries that are not yet known to be committed.
 * Waiting for the commit could deadlock, because committing needs a leader, and electing
 * a leader needs the addresses. A wrong address only causes a refused connection. */
static void learn_peers_from_meta_log(struct server *s, const struct group_state *gs)
{
    struct meta hint;
    const struct raft_info info = shard_raft_status(gs->shard);
    meta_init(&hint, s->mem, s->config.feature_level);
    for (uint64_t i = info.applied.v + 1; i <= info.last.v; i++) {
        struct raft_entry entry;
        struct effect e;
        if (!raft_entry_at(shard_raft(gs->shard), (struct log_index){i}, &entry)) continue;
        if (entry.kind != RAFT_COMMAND) continue;
        struct cursor in = entry_effects_cursor(entry.payload, NULL);
        while (effect_decode(&in, &e) == EFFECT_OK)
            if (!bytes_equal(e.key, META_USERS_KEY) && !meta_apply(&hint, &e)) break;
    }
    learn_peer_addresses(s, &hint);
    meta_free(&hint);
}

/* Unlike other replicas, the meta shard's replica is created unconditionally. The cluster
 * metadata normally says where replicas belong, but that metadata is read from this
 * replica. */
void reconcile_load_meta(struct server *s)
{
    struct group_state *gs = server_group_state_ensure(s, (struct group_id){META_GROUP});
    if (gs->shard == NULL) {
        /* After losing its store, the first server must not create a second meta shard. */
        const bool founds = s->identity.server.v == 1 &&
                            !engine_was_replaced(s->config.kv.ops, s->kv_reader);
        struct meta_shard first = {.founder = {1}, .n_voters = 1};
        first.voters[0] = s->identity.server;
        create_replica(s, gs->group, founds ? &first : NULL);
    }
    reconcile_rebuild_meta(s);
    if (!s->meta.has_cluster && raft_is_corrupt(shard_raft(gs->shard)))
        server_log(
            s, LOG_ERROR,
            "lost cluster metadata: this server accepts no clients until another voter has "
            "repaired it. If this server was the only voter, as in a cluster of two servers, "
            "rebuild the cluster from another server: see sennit recover --help");
    s->scripts->functions_stale = true;
    learn_peers_from_meta_log(s, gs);
}

void reconcile_replace_meta_replica(struct server *s)
{
    create_replica(s, (struct group_id){META_GROUP}, NULL);
}

/* Rebuilds the metadata once the replica that replaces a diverged one has caught up. */
static void finish_meta_replacement(struct server *s)
{
    const struct shard *meta = server_find_replica(s, (struct group_id){META_GROUP});

    if (meta == NULL || !shard_has_reapplied_log(meta)) return;
    s->controller->is_replacing_meta = false;
    s->users->committed.len = 0;
    reconcile_rebuild_meta(s);
    users_on_meta_replaced(s);
}

/* ---- the health of servers ---- */

static enum meta_health get_server_health(void *ctx, struct server_id id)
{
    return controller_server_health(ctx, id);
}

static struct server_id get_shard_leader(void *ctx, struct group_id group)
{
    const struct group_state *gs = server_group_state_find(ctx, group);

    if (gs == NULL) return (struct server_id){0};
    return gs->shard != NULL ? shard_leader(gs->shard) : gs->route->leader_hint;
}

static bool is_server_clock_wrong(void *ctx, struct server_id id)
{
    return clock_sync_is_skewed(ctx, id);
}

static bool should_delay_server_removal(void *ctx, struct server_id id)
{
    struct server *s = ctx;
    struct group_state *gs = server_group_state_ensure(s, (struct group_id){META_GROUP});
    const struct raft_info info = shard_raft_status(gs->shard);

    /* Check the actual Raft membership, because a repair can promote a learner to voter without
     * changing the shard's metadata record (repair.c). */
    if (info.joint || !info.config_committed || raft_members_has_voter(&info.config, id))
        return true;
    return !survivors_are_verified(s, gs, meta_shard(&s->meta, gs->group)) ||
           former_replica_delays_removal(s, id) || departure_delays_removal(s, id);
}

struct meta_observer reconcile_meta_callbacks(struct server *s)
{
    const struct meta_region_bugs bugs = {
        .uses_unlisted_regions = IS_MUTANT(s->config.mutant, region_spills),
        .all_vote = IS_MUTANT(s->config.mutant, region_all_vote),
        .ignores_region_spread = IS_MUTANT(s->config.mutant, region_unspread),
        .keeps_old_home = IS_MUTANT(s->config.mutant, region_home_kept),
    };

    return (struct meta_observer){
        .health = get_server_health,
        .leader = get_shard_leader,
        .ctx = s,
        .has_bad_clock = is_server_clock_wrong,
        .bugs = bugs,
        .delays_removal = should_delay_server_removal,
        .has_registered_job = registration_find_oldest(registrations_latest(s)) != NULL &&
                              !IS_MUTANT(s->config.mutant, dropped_log_deleted),
    };
}

/* ---- reports to the meta leader ---- */

/* Reports this server's addresses, zone, region and extra ports to the meta leader if they differ
 * from the metadata. */
static void report_changed_addresses(struct server *s)
{
    const struct server_config *c = &s->config;
    const struct server_id self = s->identity.server;
    struct buf effects = buf_new(s->mem);
    struct meta_change change = {&effects};
    enum meta_command_kind kind = META_COMMAND_NONE;

    if (meta_update_server_addresses(&s->meta, self, c->advertise_client, c->advertise_peer,
                                     c->zone, &change))
        kind = META_COMMAND_MOVED;
    else if (meta_update_server_region(&s->meta, self, c->region, &change))
        kind = META_COMMAND_REGION;
    else if (meta_update_server_ports(&s->meta, self, c->advertise_extra, &change))
        kind = META_COMMAND_PORTS;
    buf_free(&effects);
    if (kind == META_COMMAND_NONE) return;

    struct meta_command command = {.kind = kind,
                                   .server = self,
                                   .client = c->advertise_client,
                                   .peer = c->advertise_peer,
                                   .zone = c->zone,
                                   .region = c->region};
    memcpy(command.ports, c->advertise_extra, sizeof command.ports);
    (void)controller_send_meta_command(s, &command);
}

void reconcile_on_iteration(struct server *s)
{
    if (UNLIKELY(s->controller->is_replacing_meta))
        finish_meta_replacement(s);
    else if (s->controller->needs_meta_rebuild)
        reconcile_rebuild_meta(s);
    reconcile_apply_meta_changes(s);
    retention_on_iteration(s);
    retire_on_iteration(s);
    membership_poll_after_promotion(s);
    if (s->phase == PHASE_STOPPING) return;
    if (s->now.ns < s->controller->next_plan_at.ns) {
        settled_reports_on_iteration(s);
        return;
    }
    s->controller->next_plan_at.ns = s->now.ns + PLAN_INTERVAL_MS * NS_PER_MS;
    meta_leader_propose_next_change(s);
    if (s->phase == PHASE_RUNNING) {
        report_changed_addresses(s);
        forced_failover_on_iteration(s);
        membership_report_settled(s);
    }
    membership_balance_leaders(s);
}
