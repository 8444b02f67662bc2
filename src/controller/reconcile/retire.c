/* SPDX-License-Identifier: Apache-2.0 */
/* Retires replicas: removes them from this server when they no longer belong here.
 *
 * If the keyspace was dropped, the replica is removed immediately, because the drop is
 * committed in the meta shard.
 *
 * If the shard moved to other servers, a majority may still need this replica. So this
 * server periodically asks the shard's leader with a STATUS message. Once a membership
 * without this server is committed, the leader replies "out" with that membership's log
 * index. A reply older than the replica's own committed membership is ignored, because
 * the shard may have moved back.
 *
 *    STATUS body: u8 kind (1 ask, 2 out), u64 index (ask: the sender's last entry; out:
 *                 the membership entry). An "out" may continue with u64 index of the
 *                 asking replica's last entry, and u64 term of that index in the leader's
 *                 log.
 *
 * The optional fields show a replica that left under load whether its last entries were
 * committed. Committed entries need not be saved in rollback/.
 *
 * A replica of a MODE multi shard (a site) is not needed for any majority. The shard's
 * record lists the site until the other sites have its writes, or until an operator
 * removes its server. So the record alone decides, once the metadata is at least as new
 * as before the last restart.
 *
 * A replica whose writes may be lost stops, and waits a limited time for the members to
 * report which writes they have (holdings.h). The other writes are saved in rollback/.
 *
 * A replica stays while a backup or a standby needs its log (retention/former_replica.h). The
 * replica of a replaced shard stays until this server's new replicas have the keys.
 *
 * A removed replica leaves a tombstone (context/replica_tombstone.h). */
#include "base/mutation.h"
#include "context/out_of_space.h"
#include "context/replica_tombstone.h"
#include "controller/reconcile/holdings.h"
#include "controller/reconcile/integrity.h"
#include "controller/reshard/control.h"
#include "controller/retention/former_replica.h"
#include "meta/record.h"
#include "meta/reshard.h"
#include "peer/idle_heartbeat.h"
#include "replication/raft/detached_log.h"
#include "route/request/request.h"
#include "shard/multi/replication/site_holdings.h"
#include "shard/multi/replication/site_loss.h"
#include "shard/multi/replication/site_recovery.h"
#include "shard/multi/replication/site_replicated.h"
#include "shard/replica/repair.h"
#include "shard/reshard/reshard.h"

enum { STATUS_QUERY_MEMBERSHIP = 1, STATUS_NOT_MEMBER };
enum {
    RETIRE_CHECK_INTERVAL_MS = 2000,
    ROLLBACK_READ_BYTES = 1 << 20,
    HOLDINGS_QUERY_INTERVAL_MS = 250,
    /* Replicas that are being removed wait this long for the members to report which writes they
     * have. The time restarts whenever one of those replicas begins or finishes waiting. */
    HOLDINGS_WAIT_MS = 10000,
};

struct tombstone_job {
    struct kv_job job;
    uint8_t key[REPLICA_TOMBSTONE_KEY_BYTES];
    struct buf hard_state;
};

static int run_tombstone_job(struct kv_job *job, struct kv_txn *txn)
{
    struct tombstone_job *j = (struct tombstone_job *)(void *)job;
    return job->ops->put(txn, (struct bytes){j->key, sizeof j->key}, buf_bytes(&j->hard_state));
}

bool retire_restore_from_tombstone(const struct server *s, struct group_state *gs)
{
    struct bytes hard_state;

    if (!replica_tombstone_find(s, gs->group, &hard_state)) return false;
    shard_restore_hard_state(gs->shard, hard_state);
    return true;
}

static void submit_retire_job(struct server *s, struct group_state *gs, struct kv_job *job)
{
    gs->controller->retire_job = job;
    group_state_submit_job(s, gs, job);
}

static void free_tombstone_job(struct server *s, struct kv_job *job)
{
    struct tombstone_job *j = (struct tombstone_job *)(void *)job;

    buf_free(&j->hard_state);
    mem_free(s->mem, j, sizeof *j);
}

static void write_tombstone(struct server *s, struct group_state *gs)
{
    struct tombstone_job *j = mem_alloc_zeroed(s->mem, sizeof *j);
    j->job = (struct kv_job){.run = run_tombstone_job, .writes = true, .ops = s->config.kv.ops};
    replica_tombstone_key(gs->group, j->key);
    j->hard_state = buf_new(s->mem);
    shard_save_hard_state(gs->shard, &j->hard_state);
    gs->is_being_deleted = true;
    gs->controller->retire_phase = RETIRE_WRITE_TOMBSTONE;
    submit_retire_job(s, gs, &j->job);
}

static void finish_replica_removal(struct server *s, struct group_state *gs)
{
    const struct wal_record forget = {.kind = WAL_REMOVE_GROUP, .group = gs->group};
    wal_append(s->wal, &forget);
    heap_remove(&s->group_state_timers, &gs->timer);
    heap_remove(&s->expiry_heap, &gs->expiry_node);
    shard_free(gs->shard);
    gs->shard = NULL;
    s->controller->n_retired++;
    gs->controller->retire_phase = RETIRE_NONE;
    gs->withheld = gs->is_site_learner = gs->is_being_deleted = false;
    gs->controller->rollback_from.v = gs->controller->rollback_upto.v =
        gs->controller->pending_trim_index.v = 0;
    gs->controller->retire_epoch = 0;
    gs->controller->retire_comparison = (struct log_comparison){0};
    gs->route->leader_hint.v = 0;
    /* Recheck the replies that were waiting for this replica, now that the replica is
     * gone. */
    pending_replies_check_conditions(s, gs);
    requests_on_replica_removed(s, gs);
    /* Force a new comparison of the local replicas with the cluster metadata, because the
     * shard may have been assigned to this server again during the removal. */
    s->controller->reconciled_version = 0;
    server_log(s, LOG_INFO, "removed the replica of shard %u from this server", gs->group.v);
    if (gs->group.v == META_GROUP) reconcile_replace_meta_replica(s);
}

/* Continues removing a replica. Reads the next log entries that must be saved in
 * rollback/ (rollback_from to rollback_upto), one file at a time. Once all files are written,
 * goes on to the next removal step. */
static void save_next_rollback_entries(struct server *s, struct group_state *gs)
{
    gs->controller->retire_phase = RETIRE_WAIT_FOR_IO;
    if (gs->controller->n_rollback_writes > 0) return;
    if (gs->controller->rollback_from.v == 0 ||
        gs->controller->rollback_from.v > gs->controller->rollback_upto.v) {
        if (s->removed)
            gs->controller->retire_phase = RETIRE_DATA_RETAINED;
        else if (!former_replica_must_stay(s, gs))
            write_tombstone(s, gs);
        return;
    }
    gs->controller->retire_phase = RETIRE_SAVE_ROLLBACK;
    gs->loading = true;
    wal_read(s->wal, gs->group.v, gs->group, gs->controller->rollback_from,
             gs->controller->rollback_upto, ROLLBACK_READ_BYTES);
}

void retire_on_wal_read(struct server *s, struct group_state *gs,
                        const struct wal_read_result *done)
{
    struct raft_entry *entries = mem_alloc(s->mem, (done->n_records + 1) * sizeof *entries);
    struct raft_entry e;
    uint32_t n = 0;

    for (uint32_t i = 0; i < done->n_records; i++)
        if (shard_decode_wal_entry(&done->records[i], &e) && e.kind == RAFT_COMMAND &&
            !shard_entry_is_replicated(gs->shard, &e))
            entries[n++] = e;
    if (n > 0)
        rollback_save_entries(s, gs, entries, n, gs->controller->retire_comparison.lost_from);
    mem_free(s->mem, entries, (done->n_records + 1) * sizeof *entries);
    if (done->failed || done->n_records == 0) {
        server_log(s, LOG_ERROR,
                   "cannot save discarded entries %llu to %llu of shard %u: a new leader "
                   "replaced them and the write-ahead log can no longer be read there, "
                   "so they are not in rollback/",
                   (unsigned long long)gs->controller->rollback_from.v,
                   (unsigned long long)gs->controller->rollback_upto.v, gs->group.v);
        gs->controller->rollback_from.v = gs->controller->rollback_upto.v + 1;
    } else {
        gs->controller->rollback_from.v = done->records[done->n_records - 1].index.v + 1;
    }
    save_next_rollback_entries(s, gs);
}

void retire_advance_removal(struct server *s, struct group_state *gs)
{
    /* In the other phases, retire_on_holdings(), retire_on_wal_read(), retire_on_job_done() or a
     * timeout continues the removal. */
    if (gs->controller->retire_phase == RETIRE_WAIT_FOR_IO && !shard_has_storage_job(gs->shard) &&
        !gs->loading)
        save_next_rollback_entries(s, gs);
}

/* Logs an error that the entries up to index `upto` of a replica that is being removed
 * cannot be saved in rollback/. Those entries are already gone, because the write-ahead
 * log retains only a limited amount (setting wal-keep). */
static void log_unsaved_entries(struct server *s, struct group_state *gs, uint64_t upto)
{
    s->stats.discarded_unknown++;
    server_log(s, LOG_ERROR,
               "discarding the replica of shard %u, whose log no longer reaches back to "
               "entry %llu: if the other replicas lack changes up to that entry, they "
               "are not in rollback/",
               gs->group.v, (unsigned long long)upto);
}

/* Saves in rollback/ the log entries of a MODE multi replica (site) that no other replica
 * is known to have. These can include entries that came from other replicas and that this
 * replica had yet to pass on. */
static void save_unreplicated_entries(struct server *s, struct group_state *gs)
{
    rollback_record_gap(s, gs, shard_poll_lost_writes(gs->shard, true));
    if (!shard_may_have_unreplicated(gs->shard)) return;
    if (shard_has_lost_checkpoint(gs->shard)) {
        gs->controller->rollback_from = wal_first_index(s->wal, gs->group);
        gs->controller->rollback_upto = wal_last_index(s->wal, gs->group);
        return;
    }
    const struct raft_entry *orphans;
    const uint32_t n_orphans = shard_end_recovery(gs->shard, &orphans);
    bool is_complete;
    struct log_index first = shard_first_unreplicated(gs->shard, &is_complete);
    /* The write-ahead log has at least the entries after the checkpoint. */
    struct log_index oldest = wal_first_index(s->wal, gs->group);

    if (oldest.v == 0) oldest.v = shard_applied_index(gs->shard).v + 1;
    if (!is_complete || first.v < oldest.v)
        log_unsaved_entries(s, gs, (first.v > oldest.v ? first.v : oldest.v) - 1);
    if (first.v < oldest.v) first = oldest;
    if (first.v <= shard_raft_status(gs->shard).last.v)
        rollback_save_entries_after(s, gs, (struct log_index){first.v - 1},
                                    (struct log_comparison){0});
    if (n_orphans > 0) rollback_save_entries(s, gs, orphans, n_orphans, (struct log_index){0});
}

/* Returns whether a forced failover (a new epoch) may have discarded even committed entries of the
 * replica, without Raft knowing which entries those are. */
static bool may_have_lost_committed_entries(const struct group_state *gs,
                                            const struct raft_info *info)
{
    return info->is_diverged ? info->divergence_point_unknown
                             : term_epoch(info->last_term) < gs->controller->retire_epoch;
}

/* Returns whether the replica has entries that were acknowledged before their commit (MODE
 * primary), and that are not known to be committed. */
static bool has_unconfirmed_entries(const struct group_state *gs, const struct raft_info *info)
{
    return !info->is_diverged && info->last.v > info->commit.v &&
           raft_replies_before_commit(shard_raft(gs->shard));
}

/* Saves in rollback/ the entries of a Raft log that the members are not known to have. */
static void save_unconfirmed_entries(struct server *s, struct group_state *gs)
{
    const struct raft_info info = shard_raft_status(gs->shard);
    const struct log_comparison c = gs->controller->retire_comparison;
    const struct log_index detached_base = raft_detached_base(shard_raft(gs->shard));

    rollback_save_orphans(s, gs, gs->controller->retire_epoch);
    if (detached_base.v != 0 &&
        raft_detached_epoch(shard_raft(gs->shard)) < gs->controller->retire_epoch) {
        gs->controller->rollback_from.v = detached_base.v + 1;
        gs->controller->rollback_upto = wal_last_index(s->wal, gs->group);
    }
    if (may_have_lost_committed_entries(gs, &info)) {
        /* The entry at index 1 is the same on all replicas of a group. */
        if (info.base.v > 1 && c.retained_upto.v < info.base.v)
            log_unsaved_entries(s, gs, info.base.v);
        rollback_save_entries_after(s, gs, info.base, c);
    } else if (has_unconfirmed_entries(gs, &info)) {
        rollback_save_entries_after(s, gs, info.commit, c);
    }
}

static bool raft_awaits_holdings(struct group_state *gs)
{
    const struct raft_info info = shard_raft_status(gs->shard);

    return info.last.v > 1 && !gs->controller->retire_comparison.is_final &&
           (may_have_lost_committed_entries(gs, &info) || has_unconfirmed_entries(gs, &info));
}

/* A site leaves its shard only after the members have acknowledged its writes. But if this whole
 * server was removed, the member that acknowledged a write may have been removed too. */
static bool site_awaits_holdings(const struct server *s, struct group_state *gs)
{
    return (s->removed || shard_may_have_unreplicated(gs->shard)) &&
           shard_awaits_site_holdings(gs->shard) &&
           !IS_MUTANT(s->config.mutant, site_rollback_unasked);
}

/* Returns whether the replica must learn more about which writes the other replicas have. */
static bool awaits_holdings(const struct server *s, struct group_state *gs)
{
    return shard_is_leaderless(gs->shard) ? site_awaits_holdings(s, gs) : raft_awaits_holdings(gs);
}

/* Saves the replica's writes that may be lost, and goes on to the next removal step. */
static void save_possibly_lost_writes(struct server *s, struct group_state *gs)
{
    (shard_is_leaderless(gs->shard) ? save_unreplicated_entries : save_unconfirmed_entries)(s, gs);
    gs->controller->retire_phase = RETIRE_WAIT_FOR_IO;
    group_state_schedule_retry(s, gs);
}

void retire_on_holdings(struct server *s, struct group_state *gs)
{
    if (awaits_holdings(s, gs)) return;
    save_possibly_lost_writes(s, gs);
    s->controller->holdings_deadline.ns = s->now.ns + HOLDINGS_WAIT_MS * NS_PER_MS;
}

/* Stops the group's local replica, and starts removing it. */
static void stop_replica(struct server *s, struct group_state *gs)
{
    struct shard_out out = {0};

    shard_cancel_evaluation(gs->shard);
    gs->controller->retire_phase = RETIRE_WAIT_FOR_IO;
    gs->withheld = true;
    gs->is_site_learner = false;
    shard_take_discarded(gs->shard, &out);
    rollback_save_discarded(s, gs, &out);
    idle_heartbeat_remove_group(s, gs);
    group_state_schedule_retry(s, gs);
}

/* Stops the replica, and saves in rollback/ its writes that the shard may lack as of `epoch`. If
 * `may_query` is set, first waits for the members to report which writes they have. */
static void stop_replica_and_save_writes(struct server *s, struct group_state *gs, uint32_t epoch,
                                         bool may_query)
{
    const struct raft_info info = shard_raft_status(gs->shard);
    struct controller_group *c = gs->controller;

    if (epoch > c->retire_epoch) c->retire_epoch = epoch;
    if (term_epoch(info.term) > c->retire_epoch) c->retire_epoch = term_epoch(info.term);
    /* The Raft core has found the first lost entry, and `rollback_from` follows that entry. */
    if (info.is_diverged && !info.divergence_point_unknown) c->retire_comparison.lost_from.v = 1;
    stop_replica(s, gs);
    if (!may_query || !awaits_holdings(s, gs)) {
        save_possibly_lost_writes(s, gs);
        return;
    }
    c->retire_phase = RETIRE_QUERY_HOLDINGS;
    s->controller->holdings_query_at = s->now;
    s->controller->holdings_deadline.ns = s->now.ns + HOLDINGS_WAIT_MS * NS_PER_MS;
}

/* Returns whether the metadata shows that the shard no longer exists. A missing record is not
 * enough on a removed server: after the process was killed, its metadata may be older than the
 * shard. */
static bool is_shard_dropped(const struct server *s, const struct group_state *gs)
{
    return meta_shard(&s->meta, gs->group) == NULL &&
           (!s->removed || gs->group.v < s->meta.cluster.next_group_id);
}

/* Returns whether a replica without a leader has taken part in the cutover's round. The new shards
 * then have all its writes, even if no replica of the old shard has acknowledged them. */
static bool has_seal_of_cutover(struct group_state *gs, const struct meta_cutover *cutover)
{
    struct shard_seal seal;

    return shard_is_leaderless(gs->shard) && shard_reshard_find_seal(gs->shard, &seal) &&
           seal.round == cutover->round;
}

static void start_replica_removal(struct server *s, struct group_state *gs, bool may_query)
{
    if (gs->shard == NULL || gs->controller->retire_phase != RETIRE_NONE) return;
    const struct meta_shard *target = meta_shard(&s->meta, gs->group);
    const struct meta_cutover *cutover = meta_reshard_cutover_of_source(&s->meta, gs->group);

    if (!is_shard_dropped(s, gs))
        stop_replica_and_save_writes(s, gs, target != NULL ? target->epoch : 0, may_query);
    else if (cutover != NULL && meta_keyspace(&s->meta, cutover->keyspace) != NULL &&
             !has_seal_of_cutover(gs, cutover))
        /* A resharding has replaced the shard, and the keyspace may lack these writes. */
        stop_replica_and_save_writes(s, gs, cutover->epoch, false);
    else
        stop_replica(s, gs);
}

void retire_replica(struct server *s, struct group_state *gs)
{
    start_replica_removal(s, gs, s->meta.cluster.feature_level >= META_FEATURE_HOLDINGS);
}

/* The cluster will give the group ids of those shards to other shards. */
void retire_lost_shards(struct server *s, const struct raft_entry *entry)
{
    struct cursor in = entry_effects_cursor(entry->payload, NULL);
    struct meta_record_key key;
    struct meta_shard record;
    struct effect e;

    while (effect_decode(&in, &e) == EFFECT_OK) {
        if (!record_key_decode(e.key, &key) || key.kind != RECORD_SHARD ||
            key.id <= GROUP_DEFAULT || !record_shard_decode(e.value, &record) ||
            !meta_shard_is_unstarted(&record))
            continue;
        struct group_state *gs = server_group_state_find(s, (struct group_id){key.id});
        if (gs == NULL || gs->shard == NULL || gs->controller->retire_phase != RETIRE_NONE)
            continue;
        gs->controller->retire_comparison.lost_from.v = 1;
        stop_replica_and_save_writes(s, gs, term_epoch(shard_term(gs->shard)) + 1, false);
    }
}

bool retire_if_log_is_detached(struct server *s, struct group_state *gs)
{
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);
    const struct raft *raft = shard_raft(gs->shard);

    if (record == NULL || raft_detached_base(raft).v == 0 ||
        raft_detached_epoch(raft) >= record->epoch)
        return false;
    retire_replica(s, gs);
    return true;
}

void retire_replica_in_epoch(struct server *s, struct group_state *gs, uint32_t epoch)
{
    if (epoch > gs->controller->retire_epoch) {
        gs->controller->retire_epoch = epoch;
        if (gs->controller->retire_phase == RETIRE_QUERY_HOLDINGS)
            gs->controller->retire_comparison = (struct log_comparison){0};
    }
    start_replica_removal(s, gs, true);
}

/* Asks the members again which writes they have, and stops waiting for their replies after the
 * timeout. */
static void poll_member_holdings(struct server *s)
{
    struct controller *c = s->controller;

    if (c->holdings_deadline.ns == 0 || s->now.ns < c->holdings_query_at.ns) return;
    const bool has_timed_out = s->now.ns >= c->holdings_deadline.ns;
    bool is_waiting = false;
    c->holdings_query_at.ns = s->now.ns + HOLDINGS_QUERY_INTERVAL_MS * NS_PER_MS;
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard == NULL || gs->controller->retire_phase != RETIRE_QUERY_HOLDINGS) continue;
        const struct meta_shard *target = meta_shard(&s->meta, gs->group);
        if (has_timed_out || is_shard_dropped(s, gs)) {
            save_possibly_lost_writes(s, gs);
        } else {
            if (target != NULL) holdings_query_voters(s, target);
            is_waiting = true;
        }
    }
    if (!is_waiting) c->holdings_deadline.ns = 0;
}

void retire_all_replicas(struct server *s)
{
    bool all_saved = true;

    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard == NULL || gs->group.v == META_GROUP) continue;
        retire_replica(s, gs);
        all_saved = all_saved && gs->controller->retire_phase == RETIRE_DATA_RETAINED;
    }
    if (all_saved)
        server_exit(s, (int)s->config.limits.removed_exit_code,
                    "this server was removed from the cluster or replaced by another "
                    "server. Its data directory can be deleted, but check rollback/ "
                    "first for writes that exist nowhere else. To rejoin, start with an "
                    "empty data directory and --join");
}

bool retire_on_job_done(struct server *s, struct group_state *gs, struct kv_job *job, int error)
{
    if (gs->controller->retire_job != job) return false;
    gs->controller->retire_job = NULL;
    if (gs->controller->retire_phase == RETIRE_WRITE_TOMBSTONE) {
        free_tombstone_job(s, job);
        if (error != 0)
            /* Writing the record of the removed replica (tombstone) failed, so go back to
             * the step that writes the record. */
            gs->controller->retire_phase = RETIRE_WAIT_FOR_IO;
        else {
            gs->controller->retire_phase = RETIRE_DELETE_DATA;
            submit_retire_job(s, gs, store_drop_job(shard_store(gs->shard)));
        }
    } else {
        store_job_done(shard_store(gs->shard), job, error);
        if (error == 0)
            finish_replica_removal(s, gs);
        else
            gs->controller->retire_phase = RETIRE_WAIT_FOR_IO;
    }
    group_state_schedule_retry(s, gs);
    return true;
}

void retire_free_tombstone_job(struct server *s, struct group_state *gs)
{
    if (gs->controller->retire_phase == RETIRE_WRITE_TOMBSTONE &&
        gs->controller->retire_job != NULL)
        free_tombstone_job(s, gs->controller->retire_job);
}

/* ---- deciding that a replica must be removed ---- */

struct retire_status_message {
    uint8_t kind;
    struct log_index index;
    /* In the leader's reply to a replica that asked whether it may be removed: the index
     * of that replica's last log entry. 0 if the message omits the index. */
    struct log_index last;
    struct term last_term;
};

static void send_retire_status(struct server *s, struct server_id to, struct group_id group,
                               const struct retire_status_message *m)
{
    struct buf *body = peer_message_begin(s, to, group, MESSAGE_STATUS);
    if (body == NULL) return;
    buf_put_u8(body, m->kind);
    buf_put_u64(body, m->index.v);
    if (m->last.v > 0) {
        buf_put_u64(body, m->last.v);
        buf_put_u64(body, m->last_term.v);
    }
    peer_message_end(s, to);
}

static bool decode_retire_status(struct bytes body, struct retire_status_message *out)
{
    struct cursor in = cursor_of(body);

    *out = (struct retire_status_message){0};
    if (!get_u8(&in, &out->kind) || !get_u64(&in, &out->index.v)) return false;
    if (cursor_remaining(&in) == 0) return true;
    return get_u64(&in, &out->last.v) && get_u64(&in, &out->last_term.v) &&
           cursor_remaining(&in) == 0;
}

static void handle_membership_query(struct server *s, struct group_state *gs, struct server_id from,
                                    struct log_index last)
{
    const struct meta_shard *target = meta_shard(&s->meta, gs->group);
    if (gs->shard == NULL || !shard_is_ready_leader(gs->shard) || target == NULL) return;
    const struct raft_info info = shard_raft_status(gs->shard);
    if (info.joint || !info.config_committed || raft_members_contains(&info.config, from) ||
        meta_shard_has_member(target, from))
        return;
    /* The replica on server `from` asks whether it may be removed, but its last log entry
     * is not committed yet. Send no reply now; the replica will ask again. */
    if (last.v > info.commit.v && last.v <= info.last.v) return;
    struct retire_status_message out = {.kind = STATUS_NOT_MEMBER, .index = info.config_index};
    if (last.v > 0 && last.v <= info.commit.v) {
        /* Send this log's term at index `last`, from which the asking replica learns
         * whether its last entry was committed. If that index has been trimmed from this
         * log, send the term of the last trimmed entry (the base) instead. If the asking
         * replica's entry has that same term, then the entry was also in this log. */
        const struct log_index at = last.v > info.base.v ? last : info.base;
        out.last = last;
        out.last_term = raft_term_at(shard_raft(gs->shard), at);
    }
    send_retire_status(s, from, gs->group, &out);
}

bool retire_handle_status(struct server *s, const struct peer_message *message)
{
    const uint8_t kind = message->body.len > 0 ? message->body.at[0] : 0;
    if (kind == STATUS_QUERY_HOLDINGS || kind == STATUS_HOLDINGS)
        return holdings_handle_message(s, message);

    struct retire_status_message m;
    if (!decode_retire_status(message->body, &m)) return false;
    struct group_state *gs = server_group_state_find(s, message->group);
    if (gs == NULL) return true;
    if (m.kind == STATUS_QUERY_MEMBERSHIP) {
        handle_membership_query(s, gs, message->from, m.index);
        return true;
    }
    if (m.kind != STATUS_NOT_MEMBER) return false;
    const struct meta_shard *target = meta_shard(&s->meta, gs->group);
    if (gs->shard == NULL || gs->controller->retire_phase != RETIRE_NONE || target == NULL ||
        meta_shard_has_member(target, s->identity.server))
        return true;
    const struct raft_info info = shard_raft_status(gs->shard);
    /* If the replica missed a forced failover (a new epoch), its log indexes cannot be
     * compared with the leader's. */
    const bool missed_epoch = term_epoch(info.last_term) < target->epoch;
    const bool is_older = m.index.v < raft_committed_membership_index(shard_raft(gs->shard)).v;
    if ((is_older && !missed_epoch) || info.role == RAFT_LEADER) return true;
    const bool committed = m.last.v > 0 && m.last.v == info.last.v &&
                           m.last_term.v == info.last_term.v;
    if (committed)
        stop_replica(s, gs);
    else
        retire_replica(s, gs);
    return true;
}

static void send_membership_query(struct server *s, struct group_state *gs,
                                  const struct meta_shard *target)
{
    const struct raft_info info = shard_raft_status(gs->shard);
    const struct retire_status_message query = {.kind = STATUS_QUERY_MEMBERSHIP,
                                                .index = info.last};

    for (uint32_t v = 0; v < target->n_voters; v++)
        send_retire_status(s, target->voters[v], gs->group, &query);
}

/* Removes a MODE multi or MODE paxos replica that the shard's record no longer lists. If its writes
 * may be lost, the replica stays until a member has replied, however long that takes. */
static void retire_unlisted_site(struct server *s, struct group_state *gs,
                                 const struct meta_shard *target)
{
    if (s->meta.cluster.feature_level >= META_FEATURE_HOLDINGS && awaits_holdings(s, gs))
        holdings_query_voters(s, target);
    else
        retire_replica(s, gs);
}

/* Returns whether this server's copy of the cluster metadata is at least as new as before
 * the last restart. An older copy may lack the record that assigned a replica to this
 * server, and must not be used to remove replicas. */
static bool has_meta_caught_up_after_restart(const struct server *s)
{
    const struct group_state *meta = server_group_state_find(s, (struct group_id){META_GROUP});

    return meta != NULL && meta->shard != NULL && shard_has_reapplied_log(meta->shard);
}

/* Returns whether a restarted replica will still apply entries, which may include a seal. */
static bool is_replaying_log(const struct server *s, struct shard *replica)
{
    return !shard_has_reapplied_log(replica) && !integrity_needs_repair(shard_integrity(replica)) &&
           !shard_is_recovering(replica) && !out_of_space_is_active(s);
}

/* Returns whether the group has a replica without a leader that a resharding has replaced. */
static bool is_replaced_site(const struct server *s, const struct group_state *gs)
{
    return gs->shard != NULL && shard_is_leaderless(gs->shard) &&
           meta_shard(&s->meta, gs->group) == NULL &&
           meta_reshard_cutover_of_source(&s->meta, gs->group) != NULL;
}

void retire_withhold_unsealed_site(struct server *s, struct group_state *gs)
{
    struct shard_seal seal;

    if (is_replaced_site(s, gs) &&
        (is_replaying_log(s, gs->shard) || !shard_reshard_find_seal(gs->shard, &seal)))
        gs->withheld = true;
}

/* Returns whether the replica is a replaced source without a leader, and must keep its seal for
 * now. A restart with older metadata would create the replica again, without the seal. */
static bool must_keep_seal(struct server *s, struct group_state *gs)
{
    struct group_state *meta = server_group_state_find(s, (struct group_id){META_GROUP});
    struct log_index *dropped_at = &gs->controller->dropped_at_index;

    if (!is_replaced_site(s, gs) || meta == NULL || meta->shard == NULL) return false;
    retire_withhold_unsealed_site(s, gs);
    if (is_replaying_log(s, gs->shard)) return true;
    if (dropped_at->v == 0) *dropped_at = shard_applied_index(meta->shard);
    if (store_checkpoint_base(shard_store(meta->shard)).index.v >= dropped_at->v) return false;
    shard_request_checkpoint(meta->shard);
    group_state_mark_dirty(s, meta);
    return true;
}

bool retire_is_unlisted_site(const struct server *s, const struct group_state *gs)
{
    const struct meta_shard *target = meta_shard(&s->meta, gs->group);

    return target != NULL && meta_shard_is_leaderless(&s->meta, target) &&
           !meta_shard_may_have_replica(target, s->identity.server) &&
           has_meta_caught_up_after_restart(s);
}

void retire_on_iteration(struct server *s)
{
    bool all_placed = true;

    poll_member_holdings(s);
    if (!s->meta.has_cluster || s->now.ns < s->controller->next_retire_check_at.ns) return;
    s->controller->next_retire_check_at.ns = s->now.ns + RETIRE_CHECK_INTERVAL_MS * NS_PER_MS;
    if (s->controller->retire_checked_version == s->meta.version) return;
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (gs->shard == NULL || gs->controller->retire_phase != RETIRE_NONE) continue;
        if (gs->group.v == META_GROUP) continue;
        const struct meta_shard *target = meta_shard(&s->meta, gs->group);
        if (target != NULL && meta_shard_has_member(target, s->identity.server)) continue;
        all_placed = false;
        if (target == NULL) {
            if (gs->group.v < s->meta.cluster.next_group_id && !must_keep_seal(s, gs) &&
                !reshard_needs_old_keys(s, gs->group))
                retire_replica(s, gs);
        } else if (!meta_shard_is_leaderless(&s->meta, target)) {
            send_membership_query(s, gs, target);
        } else if (retire_is_unlisted_site(s, gs) && !former_replica_must_stay(s, gs)) {
            /* A site must keep running to serve the change feed, so it waits before it stops. */
            retire_unlisted_site(s, gs, target);
        }
    }
    if (all_placed) s->controller->retire_checked_version = s->meta.version;
}
