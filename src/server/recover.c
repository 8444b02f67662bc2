/* SPDX-License-Identifier: Apache-2.0 */
/* Implements `sennit recover`, which turns a stopped server into a single-server cluster
 * after a majority is permanently lost. The server opens its data as usual. Then, instead
 * of serving:
 *
 *    1  Report for each shard where the local log ends and what may be lost. A dry
 *       run (RECOVER_INSPECT) ends here.
 *    2  Save the identity as IDENTITY_RECOVERING, which prevents a normal start.
 *    3  Apply each replica's whole log to the store, including uncommitted entries,
 *       because those may have been acknowledged. Only the entry with which a resharding
 *       deletes a shard's keys is left out. The checkpoint has this server as the only
 *       member, and starts a new epoch.
 *    4  Rewrite the cluster metadata, placing every shard on this server. A shard
 *       without a local replica is recreated empty under a new group id.
 *    5  Save the identity as IDENTITY_WAL_OBSOLETE with a new cluster id, so that no
 *       member of the old cluster is accepted. The caller then removes the log files.
 *    6  The next start finds IDENTITY_WAL_OBSOLETE and no log, and proceeds normally.
 *
 * An interrupted recovery can be run again. */
#include "base/file_error.h"
#include "meta/former_shard.h"
#include "meta/record.h"
#include "meta/region_option.h"
#include "meta/reshard.h"
#include "meta/reshard_change.h"
#include "replication/raft/raft.h"
#include "server/lifecycle.h"
#include "shard/multi/replication/site_loss.h"
#include "shard/multi/replication/site_rejoin.h"
#include "shard/reshard/reshard.h"

static bool has_nonempty_replica(const struct group_state *gs)
{
    return gs != NULL && gs->shard != NULL && shard_raft_status(gs->shard).last.v > 0;
}

/* Applies and frees `effects`, which change the metadata. The recovery's checkpoint stores them. */
static void apply_meta_effects(struct server *s, struct buf *effects)
{
    struct shard *replica = server_group_state_find(s, (struct group_id){META_GROUP})->shard;
    const struct log_index index = {shard_raft_status(replica).last.v + 1};
    struct cursor in = cursor_of(buf_bytes(effects));
    struct effect e;
    enum effect_result result;

    while ((result = effect_decode(&in, &e)) == EFFECT_OK)
        store_apply(shard_store(replica), index, &e);
    check(result == EFFECT_END);
    buf_free(effects);
}

/* ---- a cutover that is missing from the local metadata ---- */

/* Detects a resharding cutover that the metadata lacks: the local replica's log has the final
 * entry, but the metadata still routes keys to the shard. Returns the round number of that cutover,
 * or 0 if there is none. */
static uint64_t missed_cutover_round(const struct server *s, const struct meta_shard *shard)
{
    const struct group_state *gs = server_group_state_find(s, shard->group);
    struct shard_seal seal;

    if (!has_nonempty_replica(gs) || meta_reshard_is_staged(&s->meta, shard) ||
        !shard_reshard_find_seal(gs->shard, &seal))
        return 0;
    /* The replay of the log stops only at a final entry. */
    const bool has_final = shard_applied_index(gs->shard).v < shard_raft_status(gs->shard).last.v ||
                           shard_reshard_final_index(gs->shard).v > seal.index.v;
    return has_final ? seal.round : 0;
}

/* Returns the round number of the running ADOPT if the local replica has begun to clean up the
 * moved keys. That cleanup starts by refusing their key prefix. Otherwise returns 0. */
static uint64_t adopt_cleanup_round(const struct server *s, const struct meta_shard *shard)
{
    const struct group_state *gs = server_group_state_find(s, shard->group);
    const struct bytes prefix = meta_reshard_adopted_prefix(&s->meta);
    struct shard_closed_prefix closed;

    if (!has_nonempty_replica(gs) || prefix.len == 0 ||
        !shard_find_closed_prefix(gs->shard, prefix, &closed) ||
        closed.keyspace != s->meta.planned.id)
        return 0;
    return shard_reshard_last_end_round(gs->shard, shard->group);
}

/* Returns whether `round` belongs to the resharding attempt that the cluster metadata describes. */
static bool is_round_of_current_reshard(const struct server *s, struct group_id source,
                                        uint64_t round)
{
    const struct meta *m = &s->meta;
    const struct group_range destinations = meta_reshard_source_destinations(m, source);

    if (destinations.n == 0) return false;
    if (m->reshard.phase == RESHARD_SEALING && m->reshard.round == round) return true;
    for (uint32_t i = 0; i < destinations.n; i++) {
        const struct group_state *gs = server_group_state_find(
            s, (struct group_id){destinations.first.v + i});
        if (has_nonempty_replica(gs) && shard_reshard_last_end_round(gs->shard, source) == round)
            return true;
    }
    return false;
}

/* Adds a missing resharding cutover to the metadata if a source shard has begun its cleanup.
 * Cancelling that resharding would drop the destination shards, which have the later writes and may
 * have the only copy of the keys. */
static void redo_missed_cutover(struct server *s)
{
    for (uint32_t i = 0; i < s->meta.n_shards; i++) {
        const struct meta_shard *shard = s->meta.shards[i];
        const uint64_t round = s->meta.reshard.kind == RESHARD_ADOPT
                                   ? adopt_cleanup_round(s, shard)
                                   : missed_cutover_round(s, shard);
        if (round == 0 || !is_round_of_current_reshard(s, shard->group, round)) continue;

        struct meta sealing = s->meta;
        struct buf effects = buf_new(s->mem);
        sealing.reshard.phase = RESHARD_SEALING;
        sealing.reshard.round = round;
        meta_reshard_cut_over(&sealing, NULL, &(struct meta_change){&effects});
        apply_meta_effects(s, &effects);
        reconcile_rebuild_meta(s);
        server_log(s, LOG_INFO,
                   "the resharding has cut over although this server's metadata lacks the "
                   "cutover; the recovery keeps the new shards if they are complete");
        return;
    }
}

/* Returns whether the shard can continue from the local replica. */
static bool is_shard_recoverable(const struct server *s, const struct meta_shard *shard)
{
    const struct group_state *gs = server_group_state_find(s, shard->group);

    return has_nonempty_replica(gs) &&
           (missed_cutover_round(s, shard) == 0 || !shard_reshard_has_applied_final(gs->shard));
}

/* ---- a cutover whose keys have not arrived ---- */

/* Returns whether the replica lacks a part of what a finished resharding has sent to its shard.
 * `epoch` is the shard's epoch. A later epoch has already accepted that loss. */
static bool has_incomplete_import(const struct server *s, struct shard *replica, uint32_t epoch)
{
    struct reshard_origin origin;
    struct log_index end;

    return epoch == 0 && meta_reshard_find_origin(&s->meta, shard_group(replica), &origin) &&
           !shard_reshard_get_import_end(replica, &end);
}

/* Returns whether this server has a replica of a shard with a leader, with the shard's keys as of
 * some time. */
static bool has_all_keys(const struct server *s, struct group_id group, uint32_t epoch)
{
    const struct group_state *gs = server_group_state_find(s, group);

    return has_nonempty_replica(gs) && !shard_is_leaderless(gs->shard) &&
           !shard_reshard_has_applied_final(gs->shard) &&
           !has_incomplete_import(s, gs->shard, epoch);
}

/* Returns the newest cutover of keyspace `k` whose sources this server still has, if the server
 * lacks keys of the current shards. Otherwise returns NULL. */
static const struct meta_cutover *find_cutover_to_revert(const struct server *s,
                                                         const struct meta_keyspace *k)
{
    const struct meta_shard *shard;
    uint32_t n = 0;

    while ((shard = meta_keyspace_shard_at(&s->meta, k->id, n)) != NULL &&
           has_all_keys(s, shard->group, shard->epoch))
        n++;
    if (shard == NULL || !policy_has_capability(&k->policy, CAPABILITY_LEADER)) return NULL;
    for (uint32_t i = s->meta.n_cutovers; i-- > 0;) {
        const struct meta_cutover *c = &s->meta.cutovers[i];
        /* Older shards of `default` would bring back the adopted keys. */
        if (c->kind == RESHARD_ADOPT && k->id == KEYSPACE_DEFAULT) break;
        if (c->kind != RESHARD_SHARDS || c->keyspace != k->id) continue;
        for (n = 0; n < c->sources.n && has_all_keys(s, c->sources.at[n], c->epoch);)
            n++;
        if (n == c->sources.n) return c;
    }
    return NULL;
}

/* Returns the keyspace to its old shards, if only those are complete on this server (R9 in
 * shard/reshard/reshard.h). */
static void revert_incomplete_cutover(struct server *s, uint32_t keyspace)
{
    const struct meta *m = &s->meta;
    struct buf effects = buf_new(s->mem);

    if (find_cutover_to_revert(s, meta_keyspace(m, keyspace)) == NULL) return;
    if (m->reshard.phase != RESHARD_IDLE && m->reshard.source == keyspace) {
        if (meta_reshard_is_copying(m))
            meta_reshard_cancel(m, RESHARD_FAILURE_RECOVER, &(struct meta_change){&effects});
        else
            meta_reshard_finish(m, &(struct meta_change){&effects});
        apply_meta_effects(s, &effects);
        reconcile_rebuild_meta(s);
    }
    const struct meta_keyspace *k = meta_keyspace(m, keyspace);
    const struct meta_cutover *c = find_cutover_to_revert(s, k);
    server_log(s, LOG_WARNING,
               "keyspace %s: this server has not received all keys of the new shards, so the "
               "keyspace returns to its old shards (SHARDS %u); ALL writes to the new shards "
               "will be lost",
               k->name.at, c->sources.n);
    meta_reshard_revert(m, c, &(struct meta_change){&effects});
    apply_meta_effects(s, &effects);
    reconcile_rebuild_meta(s);
}

/* ---- the report ---- */

static void format_other_voters(struct server *s, const struct raft_members *c, struct buf *out)
{
    for (uint32_t i = 0; i < c->n_voters; i++) {
        if (c->voters[i].v == s->identity.server.v) continue;
        buf_putf(out, "%s%s", out->len > 0 ? ", " : "", meta_server_name(&s->meta, c->voters[i]));
    }
    buf_put_u8(out, 0);
}

static void report_shard_recovery(struct server *s, const struct meta_shard *shard)
{
    const struct group_state *gs = server_group_state_find(s, shard->group);
    const struct meta_keyspace *k = meta_keyspace(&s->meta, shard->keyspace);
    const char *keyspace = k == NULL ? "(meta)" : k->name.at;

    if (!is_shard_recoverable(s, shard)) {
        server_log(s, LOG_WARNING,
                   "shard %u of %s: %s, so ALL of the shard's data is lost; the shard will "
                   "be recreated empty",
                   shard->group.v, keyspace,
                   has_nonempty_replica(gs)
                       ? "a resharding has moved the keys to shards that this server lacks"
                       : "this server has no replica");
        return;
    }
    const struct raft_info info = shard_raft_status(gs->shard);
    const bool is_voter = raft_members_has_voter(&info.config, s->identity.server);
    struct buf others = buf_new(s->mem);
    format_other_voters(s, &info.config, &others);
    const uint64_t committed = store_checkpoint_base(shard_store(gs->shard)).index.v;
    server_log(
        s, LOG_INFO,
        "shard %u of %s: %s, log ends at index %llu in epoch %u, term %llu; entries up "
        "to index %llu are known to be committed, and later entries are kept too%s",
        shard->group.v, keyspace, is_voter ? "voter" : "learner", (unsigned long long)info.last.v,
        term_epoch(info.term), (unsigned long long)term_number(info.term),
        (unsigned long long)committed,
        info.needs_repair
            ? "; THE LOG IS CORRUPT, and entries after the corruption are only saved in rollback/"
            : "");
    if (others.len > 1)
        server_log(s, LOG_WARNING,
                   "shard %u of %s: any writes after log index %llu that the other "
                   "servers (%s) acknowledged will be lost",
                   shard->group.v, keyspace, (unsigned long long)info.last.v,
                   (const char *)others.at);
    /* In MODE multi and paxos, each replica is the only voter of its log, so `others` is empty. */
    if (shard_is_leaderless(gs->shard) && shard->n_voters > 1)
        server_log(s, LOG_WARNING,
                   "shard %u of %s: any writes that have not reached this server will be lost%s",
                   shard->group.v, keyspace,
                   meta_shard_has_capability(&s->meta, shard, CAPABILITY_QUORUM_WRITES)
                       ? "; after a recent resharding, OLDER keys may be lost too"
                       : "");
    /* A MODE paxos replica may lack END forever. */
    if (!meta_shard_has_capability(&s->meta, shard, CAPABILITY_QUORUM_WRITES) &&
        !meta_reshard_is_staged(&s->meta, shard) &&
        has_incomplete_import(s, gs->shard, shard->epoch))
        server_log(s, LOG_WARNING,
                   "shard %u of %s: this server has not received the end of the last resharding, "
                   "so OLDER keys may be lost too; prefer another server or a backup",
                   shard->group.v, keyspace);
    else if (!shard_are_sites_ready(gs->shard, &s->identity.server, 1))
        server_log(s, LOG_WARNING,
                   "shard %u of %s: this new replica has not received the shard's data, so OLDER "
                   "keys may be lost too; prefer another server or a backup",
                   shard->group.v, keyspace);
    buf_free(&others);
}

/* Warns if the recovery puts keyspace `k` outside its REGIONS, which is unavoidable
 * because every shard needs a voter. */
static void warn_if_outside_regions(struct server *s, const struct meta_keyspace *k)
{
    const struct policy *p = &k->policy;

    if (p->n_regions == 0 ||
        regions_find_row(p, meta_server_region(&s->meta, s->identity.server)) < p->n_regions)
        return;
    server_log(s, LOG_WARNING,
               "keyspace %s: this server is OUTSIDE the keyspace's REGIONS, but stores its "
               "new writes until a server of region '%s' joins; to prevent that, add such "
               "a server before clients connect",
               k->name.at, p->regions[0].name);
}

static void report_recovery(struct server *s)
{
    server_log(s, LOG_INFO, "server '%s' (id %u) of a cluster of %u", s->identity.name,
               s->identity.server.v, s->meta.n_servers);
    for (uint32_t i = 0; i < s->meta.n_shards; i++)
        report_shard_recovery(s, s->meta.shards[i]);
    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++)
        warn_if_outside_regions(s, s->meta.keyspaces[i]);
}

/* Returns the epoch in which the shard continues after the recovery, or 0 if the shard is
 * recreated empty. */
static uint32_t epoch_after_recovery(void *ctx, const struct meta_shard *shard)
{
    const struct group_state *gs = server_group_state_find(ctx, shard->group);

    if (!is_shard_recoverable(ctx, shard)) return 0;
    const struct raft_info info = shard_raft_status(gs->shard);
    const uint32_t known = term_epoch(info.term);
    return (known > shard->epoch ? known : shard->epoch) + 1;
}

/* ---- the stores ---- */

static void start_recovery_checkpoint(struct server *s, struct group_state *gs,
                                      struct log_index index, uint32_t epoch, uint64_t version)
{
    const struct raft_config single_voter = {
        .version = version, .n_voters = 1, .voters = {s->identity.server}};
    struct buf extra = buf_new(s->mem);

    shard_stop_joining(gs->shard);
    shard_encode_checkpoint_extra(gs->shard, &single_voter, &extra);
    const struct store_base base = {index, term_of_epoch(epoch), buf_bytes(&extra)};
    struct kv_job *job = store_checkpoint_job(shard_store(gs->shard), &base);
    /* store_checkpoint_job() must return a job, because the shard runs no other storage job
     * during `sennit recover`. */
    check(job != NULL);
    gs->controller->retire_job = job;
    server_submit_job(s, job);
    s->lifecycle->n_recover_jobs++;
    buf_free(&extra);
}

/* Starts a new epoch in the replicas of shards that a resharding has replaced (former shards), and
 * of dropped shards that this server has not removed yet. The next start would otherwise find no
 * log for these replicas, and treat the whole write-ahead log as lost. */
static void checkpoint_dropped_shards(struct server *s)
{
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        const struct meta_shard *record = meta_shard(&s->meta, gs->group);
        if (!has_nonempty_replica(gs) ||
            (record != NULL && !meta_is_former_shard(record) && is_shard_recoverable(s, record)))
            continue;
        const struct raft_info info = shard_raft_status(gs->shard);
        start_recovery_checkpoint(s, gs, info.last, term_epoch(info.term) + 1,
                                  info.config.version + 1);
    }
}

/* A local replica may refuse a key prefix on behalf of a new keyspace that the recovered metadata
 * lacks. This function marks the ids of such keyspaces as used. The keyspaces then count as
 * dropped, so the replica serves their prefixes again. */
static void skip_lost_keyspace_ids(struct server *s)
{
    for (uint32_t i = 0; i < s->n_groups; i++) {
        const struct group_state *gs = s->all_groups[i];
        struct key_position position = {0};
        struct shard_closed_prefix closed;
        struct bytes name;
        uint32_t skip = 0;
        while (has_nonempty_replica(gs) &&
               shard_next_closed_prefix(gs->shard, &position, &skip, &name, &closed, NULL))
            if (closed.keyspace >= s->meta.cluster.next_keyspace_id)
                s->meta.cluster.next_keyspace_id = closed.keyspace + 1;
    }
}

static void rewrite_as_single_server(struct server *s)
{
    struct group_state *meta_gs = server_group_state_find(s, (struct group_id){META_GROUP});
    struct buf effects = buf_new(s->mem);

    /* Choose the new cluster id before rewriting the cluster metadata, because the
     * metadata contains the id. */
    s->identity.previous_cluster = s->identity.cluster;
    do
        s->identity.cluster.v = prng_next(&s->prng) | 1;
    while (s->identity.cluster.v == s->identity.previous_cluster.v);
    skip_lost_keyspace_ids(s);
    meta_recover_cluster(&s->meta, s->identity.server, s->identity.cluster, epoch_after_recovery, s,
                         &(struct meta_change){&effects});

    for (uint32_t i = 0; i < s->meta.n_shards; i++) {
        const struct meta_shard *shard = s->meta.shards[i];
        struct group_state *gs = server_group_state_find(s, shard->group);
        if (!is_shard_recoverable(s, shard)) continue;
        const uint32_t epoch = epoch_after_recovery(s, shard);
        const struct raft_info info = shard_raft_status(gs->shard);
        struct log_index index = info.last;
        if (gs == meta_gs) {
            index.v++;
            apply_meta_effects(s, &effects);
        }
        start_recovery_checkpoint(s, gs, index, epoch, shard->version + 1);
    }
    checkpoint_dropped_shards(s);
}

/* ---- steps ---- */

/* Records in rollback/ what a corrupt log has cost the replica. */
static void save_lost_entries(struct server *s, struct group_state *gs)
{
    const struct raft_info info = shard_raft_status(gs->shard);
    struct log_index lost = shard_poll_lost_writes(gs->shard, true);

    if (shard_has_capability(gs->shard, CAPABILITY_QUORUM_READS) && info.needs_repair)
        lost.v = info.last.v + 1;
    rollback_record_gap(s, gs, lost);
    rollback_save_orphans(s, gs, UINT32_MAX);
}

void recover_begin(struct server *s)
{
    struct group_state *meta_gs = server_group_state_find(s, (struct group_id){META_GROUP});

    s->lifecycle->is_recovering = true;
    for (uint32_t i = 0; i < s->n_groups; i++)
        if (s->all_groups[i]->shard != NULL) shard_replay_entire_log(s->all_groups[i]->shard);
    if (has_nonempty_replica(meta_gs)) reconcile_rebuild_meta(s);
    if (!s->meta.has_cluster) {
        server_exit(s, 1,
                    "this server never received the cluster metadata, so there is "
                    "nothing to recover; start it with an empty data directory");
        return;
    }
    redo_missed_cutover(s);
    for (uint32_t i = 0; i < s->meta.n_keyspaces; i++)
        revert_incomplete_cutover(s, s->meta.keyspaces[i]->id);
    report_recovery(s);
    if (s->config.recover == RECOVER_INSPECT) {
        server_exit(s, 0, "nothing was changed");
        return;
    }
    for (uint32_t i = 0; i < s->n_groups; i++)
        if (s->all_groups[i]->shard != NULL) save_lost_entries(s, s->all_groups[i]);
    s->identity.state = IDENTITY_RECOVERING;
    /* `sennit recover` continues in recover_on_identity_saved() once the identity is saved. */
    identity_save(s);
}

void recover_on_identity_saved(struct server *s)
{
    if (s->identity.state == IDENTITY_RECOVERING)
        rewrite_as_single_server(s);
    else
        server_exit(s, 0, "this server is now a single-server cluster");
}

bool recover_on_job_done(struct server *s, struct kv_job *job, int error)
{
    if (!s->lifecycle->is_recovering || identity_is_save_job(s, job)) return false;
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->controller->retire_job != job) continue;
        gs->controller->retire_job = NULL;
        store_job_done(shard_store(gs->shard), job, error);
    }
    if (error != 0) {
        server_exit(s, 1,
                    "a shard could not be written to the store: %s; %s, then run sennit "
                    "recover again",
                    file_error_text(error), file_error_remedy(error));
        return true;
    }
    if (--s->lifecycle->n_recover_jobs > 0) return true;
    s->identity.state = IDENTITY_WAL_OBSOLETE;
    identity_save(s);
    return true;
}
