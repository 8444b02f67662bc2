/* SPDX-License-Identifier: Apache-2.0 */
/* The life cycle of a shard replica: creation, recovery and event handling. iteration.c produces
 * the replica's output. */
#include "base/mutation.h"
#include "shard/evict/access.h"
#include "shard/evict/evict.h"
#include "shard/evict/limit.h"
#include "shard/evict/score.h"
#include "shard/replica/absent_keys.h"
#include "shard/replica/relog.h"
#include "shard/replica/repair.h"
#include "shard/replica/shard_internal.h"
#include "shard/reshard/hooks.h"
#include "shard/reshard/seal_exchange.h"

/* ---- creation and recovery ---- */

void shard_free(struct shard *s)
{
    struct mem *mem = s->config.mem;
    steps_free(s);
    apply_free(s);
    transfer_end_all(s);
    reshard_free(s);
    backup_hold_end(s);
    repair_free(s);
    relog_free(s);
    if (HAS_HOOK(s, free)) s->mode->hooks.free(s);
    raft_free(s->raft);
    store_free(s->store);
    hmap_free(&s->maybe_closed);
    txn_free_state(s);
    lock_free_state(s);
    evict_free_state(s);
    score_free_timeline(s);
    absent_keys_clear(s);
    access_free(s);
    buf_free(&s->wal.scratch);
    buf_free(&s->next_entry.buf);
    buf_free(&s->notify.pending);
    buf_free(&s->apply.ended_terms);
    buf_free(&s->apply.quiet_ranges);
    buf_free(&s->snapshot.install.extra);
    buf_free(&s->snapshot.install.backlog);
    mem_free(mem, s->snapshot.senders, s->snapshot.n_senders * sizeof *s->snapshot.senders);
    mem_free(mem, s->wal.pending, s->wal.pending_cap * sizeof *s->wal.pending);
    mem_free(mem, s->read_index.replies, s->read_index.replies_cap * sizeof *s->read_index.replies);
    mem_free(mem, s->outbox.queue, s->outbox.queue_cap * sizeof *s->outbox.queue);
    mem_free(mem, s->outbox.msgs, s->outbox.msgs_cap * sizeof *s->outbox.msgs);
    mem_free(mem, s, sizeof *s);
}

/* Replaces the Raft core with a new one. This is allowed only before any record is
 * restored. */
static void recreate_raft(struct shard *s, const struct raft_start *start)
{
    raft_free(s->raft);
    s->raft = raft_new(&s->config.raft, start);
}

void shard_bootstrap(struct shard *s, const struct raft_config *config, uint32_t epoch, bool first)
{
    /* A new group starts as if it had a checkpoint at log index 1. A base index (the
     * index of the checkpoint) of 0 therefore always means an empty replica. */
    const struct raft_start start = {
        .state.term = term_of_epoch(epoch),
        .base = {1},
        .base_term = term_of_epoch(epoch),
        .config = *config,
        .is_bootstrap = first,
        .now = s->now,
        .state.boot_id = s->config.raft.boot_id,
    };
    recreate_raft(s, &start);
    s->applied = start.base;
    s->applied_term = start.base_term;
    s->checkpoint.is_bootstrapping = true;
    if (HAS_HOOK(s, on_bootstrap)) s->mode->hooks.on_bootstrap(s, first);
    s->checkpoint.is_wanted = true;
}

static void restore_entry(struct shard *s, const struct raft_entry *e)
{
    if (mode_merges_writes(s)) s->mode->merge->keep_replaced_entries(s, e);
    raft_restore_entry(s->raft, e);
    if (HAS_HOOK(s, on_entry_restored)) s->mode->hooks.on_entry_restored(s, e);
}

void shard_restore_wal_record(struct shard *s, const struct wal_record *r)
{
    check(r->group.v == s->config.group.v);
    switch (r->kind) {
    case WAL_ENTRY: {
        struct raft_entry e;
        if (shard_decode_wal_entry(r, &e))
            restore_entry(s, &e);
        else
            /* The record's checksum is valid, but this version of sennit never writes an
             * entry of this kind. The log now lacks the entry, so mark the replica for
             * repair. */
            shard_mark_needs_repair(s);
        return;
    }
    case WAL_STATE: {
        struct raft_hard_state state;
        s->wal.has_hard_state = true;
        if (!raft_hard_state_decode(r->body, &state)) {
            shard_mark_needs_repair(s);
            return;
        }
        state.commit = r->index;
        raft_restore_hard_state(s->raft, &state);
        return;
    }
    case WAL_BASE: {
        const bool clears = r->body.len == 0 || r->body.at[0] != 0;
        raft_restore_snapshot_record(s->raft, r->index, r->term, clears);
        if (HAS_HOOK(s, on_base_restored)) s->mode->hooks.on_base_restored(s, r->body);
        return;
    }
    case WAL_REMOVE_GROUP:
    case WAL_WATERMARK:
    case WAL_KIND_END: return;
    }
}

void shard_mark_needs_repair(struct shard *s)
{
    raft_drop_detached_log(s->raft);
    s->mode->mark_needs_repair(s);
}

void shard_save_hard_state(const struct shard *s, struct buf *out)
{
    struct raft_hard_state state;

    if (raft_get_hard_state(s->raft, &state)) raft_hard_state_encode(out, &state);
}

void shard_restore_hard_state(struct shard *s, struct bytes hard_state)
{
    struct raft_hard_state state;

    if (hard_state.len > 0 && raft_hard_state_decode(hard_state, &state))
        raft_restore_for_rejoin(s->raft, &state);
    else
        shard_mark_needs_repair(s);
}

/* Every WAL segment starts with a record of the term and vote of every group. So if the
 * checkpoint is from a term that had an election, the WAL must contain such a record. If
 * the record is missing, the replica has lost its vote and the entries after the
 * checkpoint. The first term after a group's creation or forced recovery (the first term
 * of an epoch) is exempt, because that term begins without an election. */
bool shard_is_log_missing(const struct shard *s)
{
    const struct term term = store_checkpoint_base(s->store).term;

    return term.v != term_of_epoch(term_epoch(term)).v && !s->wal.has_hard_state;
}

/* Completes a multi-part checkpoint that a crash interrupted. Such a checkpoint has some
 * keys that are newer than the others. The entries that wrote those keys are committed
 * and still in the log, so they are applied before any read. */
static void complete_partial_checkpoint(struct shard *s)
{
    struct term term;
    const struct log_index upto = store_partial_checkpoint_index(s->store, &term);

    if (upto.v == 0) return;
    if (!raft_restore_commit(s->raft, upto, term)) {
        /* The log has lost those entries, and no leader will send them again. */
        if (!mode_has(s, CAPABILITY_LEADER)) store_halt(s->store);
        return;
    }
    for (uint64_t i = s->applied.v + 1; HAS_HOOK(s, prepare_replay) && i <= upto.v; i++) {
        struct raft_entry e;
        if (raft_entry_at(s->raft, (struct log_index){i}, &e)) s->mode->hooks.prepare_replay(s, &e);
    }
    while (s->applied.v < upto.v && !shard_is_halted(s))
        apply_committed(s, upto);
}

void shard_start(struct shard *s, struct instant now)
{
    s->now = now;
    /* A halted replica without a checkpoint has lost the root record of its store, and so also
     * needs repair. Its log stays detached. */
    const bool has_lost_root = shard_is_halted(s) && s->applied.v == 0;
    if (shard_is_log_missing(s) || has_lost_root) s->mode->mark_needs_repair(s);
    if (has_lost_root)
        raft_verify_detached_log(s->raft);
    else
        raft_drop_detached_log(s->raft);
    if (mode_owns_slots(s) &&
        IS_MUTANT(s->config.mutant, acceptor_ignores_lost_log, site_serves_lost_log))
        raft_accept_data_loss(s->raft);
    if (mode_has(s, CAPABILITY_LEADER))
        raft_await_anchor(s->raft);
    else
        relog_on_start(s);
    raft_finish_restore(s->raft);
    if (IS_MUTANT(s->config.mutant, verdict_unsaved))
        raft_set_digest_result(s->raft, RAFT_DIGEST_NONE);
    complete_partial_checkpoint(s);
    shard_load_evict_options(s);
}

/* ---- events ---- */

static struct raft_event prepare_raft_event(struct shard *s, enum raft_event_kind kind)
{
    /* Requests of this iteration may share a log entry that is not proposed yet. Propose
     * it first, because the event may append to the log. */
    evaluation_flush_shared_entry(s);
    /* A partly applied MODE multi entry has reserved the next log index. */
    if (HAS_HOOK(s, finish_entry) &&
        (kind == RAFT_CONFIG_CHANGE || kind == RAFT_NEW_EPOCH || kind == RAFT_FORCED_FAILOVER))
        s->mode->hooks.finish_entry(s);
    return (struct raft_event){.kind = kind, .now = s->now};
}

bool shard_receive_raft(struct shard *s, const struct raft_msg *m, struct instant now)
{
    s->now = now;
    /* A replica of a new group ignores snapshots until its first checkpoint is durable.
     * Until then the replica can neither reply nor install a snapshot. */
    if (s->checkpoint.is_bootstrapping && m->kind == RAFT_SNAPSHOT) return true;
    struct raft_event ev = prepare_raft_event(s, RAFT_RECV);
    ev.msg = m;
    raft_step(s->raft, &ev);
    if (m->kind == RAFT_SNAPSHOT &&
        (raft_should_accept_snapshot(s->raft, m) || repair_accepts_snapshot(s, m)))
        return transfer_on_piece(s, m);
    if (m->kind == RAFT_SNAPSHOT) transfer_on_unneeded_piece(s, m);
    return m->kind != RAFT_SNAPSHOT_REPLY || transfer_on_reply(s, m);
}

static bool on_peer_event(struct shard *s, enum raft_event_kind kind, struct server_id peer,
                          struct instant now)
{
    s->now = now;
    if (HAS_HOOK(s, on_peer_change)) {
        s->mode->hooks.on_peer_change(s, peer,
                                      kind == RAFT_PEER_LOST || kind == RAFT_MESSAGES_DROPPED,
                                      kind == RAFT_PEER_UP || kind == RAFT_MESSAGES_DROPPED);
        return true;
    }
    struct raft_info info;
    raft_info(s->raft, &info);
    if (!raft_members_contains(&info.config, peer) && info.leader.v != peer.v) return false;
    struct raft_event ev = prepare_raft_event(s, kind);
    ev.peer = peer;
    raft_step(s->raft, &ev);
    return true;
}

bool shard_on_peer_lost(struct shard *s, struct server_id peer, struct instant now)
{
    transfer_on_peer_lost(s, peer);
    return on_peer_event(s, RAFT_PEER_LOST, peer, now);
}

bool shard_on_messages_dropped(struct shard *s, struct server_id peer, struct instant now)
{
    return on_peer_event(s, RAFT_MESSAGES_DROPPED, peer, now);
}

bool shard_on_peer_up(struct shard *s, struct server_id peer, struct instant now)
{
    return on_peer_event(s, RAFT_PEER_UP, peer, now);
}

bool shard_on_peer_unreachable(struct shard *s, struct server_id peer, struct instant now)
{
    return on_peer_event(s, RAFT_PEER_UNREACHABLE, peer, now);
}

bool shard_on_leader_wake(struct shard *s, struct server_id leader, struct instant now)
{
    return on_peer_event(s, RAFT_WAKE, leader, now);
}

bool shard_on_peer_hung(struct shard *s, struct server_id peer, struct instant now)
{
    return raft_leader(s->raft).v == peer.v && on_peer_event(s, RAFT_PEER_HUNG, peer, now);
}

void shard_postpone_timers(struct shard *s, struct server_id busy, uint64_t ns, struct instant now)
{
    raft_postpone_timers(s->raft, busy, ns, now);
}

static bool is_write_durable(const struct shard_pending_write *p, struct lsn durable,
                             struct lsn written)
{
    return p->lsn.v <= (p->lazy ? written.v : durable.v);
}

void shard_on_wal_durable(struct shard *s, struct lsn durable, struct lsn written,
                          bool has_progressed, struct instant now)
{
    s->now = now;
    uint64_t mark = has_progressed ? s->wal.durable_mark : 0;
    while (s->wal.n_pending > 0 &&
           is_write_durable(&s->wal.pending[s->wal.pending_head], durable, written)) {
        mark = s->wal.pending[s->wal.pending_head].mark;
        s->wal.pending_head = (s->wal.pending_head + 1) % s->wal.pending_cap;
        s->wal.n_pending--;
    }
    if (mark == 0) return;
    s->wal.durable_mark = mark;
    struct raft_event ev = prepare_raft_event(s, RAFT_DURABLE);
    ev.write_seq = mark;
    raft_step(s->raft, &ev);
}

void shard_tick(struct shard *s, struct instant now, struct wall_time wall)
{
    s->now = now;
    s->wall = wall;
    const struct raft_event ev = prepare_raft_event(s, RAFT_TICK);
    raft_step(s->raft, &ev);
}

void shard_on_entries_loaded(struct shard *s, const struct wal_read_result *done,
                             struct instant now)
{
    s->now = now;
    s->mode->on_entries_loaded(s, done);
}

void log_mode_on_entries_loaded(struct shard *s, const struct wal_read_result *done)
{
    struct raft_entry entries[256];
    uint32_t n = 0;
    while (!done->failed && n < done->n_records && n < 256 &&
           shard_decode_wal_entry(&done->records[n], &entries[n]))
        n++;
    struct raft_event ev = prepare_raft_event(s, RAFT_ENTRIES_LOADED);
    ev.entries = entries;
    ev.n_entries = n;
    raft_step(s->raft, &ev);
}

void shard_change_config(struct shard *s, const struct raft_config *next, struct instant now)
{
    s->now = now;
    if (lock_handoff_delays_config_change(s, next)) return;
    struct raft_event ev = prepare_raft_event(s, RAFT_CONFIG_CHANGE);
    ev.config = next;
    raft_step(s->raft, &ev);
}

void shard_transfer_leadership(struct shard *s, struct server_id to, struct instant now)
{
    s->now = now;
    if (lock_handoff_delays_transfer(s, to)) return;
    struct raft_event ev = prepare_raft_event(s, RAFT_TRANSFER_TO);
    ev.peer = to;
    raft_step(s->raft, &ev);
}

void shard_log_commit_index(struct shard *s)
{
    raft_persist_commit(s->raft);
}

void shard_fence_older_epochs(struct shard *s, uint32_t epoch, struct instant now)
{
    s->now = now;
    struct raft_event ev = prepare_raft_event(s, RAFT_NEW_EPOCH);
    ev.term = term_of_epoch(epoch);
    raft_step(s->raft, &ev);
}

void shard_force_failover(struct shard *s, uint32_t epoch, const struct raft_config *config,
                          struct instant now)
{
    s->now = now;
    struct raft_event ev = prepare_raft_event(s, RAFT_FORCED_FAILOVER);
    ev.term = term_of_epoch(epoch);
    ev.config = config;
    raft_step(s->raft, &ev);
}

/* ---- inspection ---- */

bool shard_delays_stop(struct shard *s, struct instant before, struct instant now,
                       struct wall_time wall)
{
    return s->mode->delays_stop(s, before, now, wall);
}

bool shard_receive_leaderless(struct shard *s, struct server_id from, struct bytes body,
                              struct block *block, bool has_space, struct instant now,
                              struct wall_time wall)
{
    s->now = now;
    if (UNLIKELY(seal_is_exchange_message(body)) && !mode_has(s, CAPABILITY_LEADER))
        return seal_exchange_receive(s, from, body);
    return s->mode->receive(s, from, body, block, has_space, wall);
}

const char *shard_describe_problem(const struct shard *s)
{
    struct raft_hard_state vote;
    struct raft_info info;
    raft_info(s->raft, &info);
    if (shard_integrity(s) == INTEGRITY_REBUILDING)
        return "log is corrupt; the replica is fetching the missing writes from its "
               "peers";
    if (shard_integrity(s) != INTEGRITY_HEALTHY) return shard_integrity_problem(s);
    if (info.rebooted)
        return "the machine lost power; the replica counts in no quorum until it has "
               "caught up";
    if (info.needs_repair && raft_get_hard_state(s->raft, &vote))
        return "the replica has returned, and counts in no quorum until it has caught up";
    if (info.needs_repair) return INTEGRITY_LOG_CORRUPT;
    if (s->storage.disk_full) return "no disk space for a checkpoint; only deletes are accepted";
    if (s->snapshot.install.active) return "receiving a snapshot";
    return shard_survivor_problem(s);
}

void shard_check_invariants(const struct shard *s)
{
    raft_check_invariants(s->raft);
    struct raft_info info;
    raft_info(s->raft, &info);
    /* The applied index never exceeds the commit index (S1 in shard_state.h). */
    check(s->applied.v <= info.commit.v || s->snapshot.install.active);
    /* Only a follower lets reads see uncommitted entries that it has received (S2 in
     * shard_state.h). */
    check(s->leader_term.v == 0 || s->uncommitted.last_index.v == 0);
    /* The counter has not wrapped around, as it would if an entry were subtracted twice. */
    check(s->uncommitted.bytes <= INT64_MAX);
    /* The store has uncommitted changes only on a leader, or on a follower that shows
     * uncommitted entries to reads or has applied a part of an entry (S2 in shard_state.h). */
    check(s->leader_term.v != 0 || s->uncommitted.last_index.v > s->applied.v ||
          shard_has_partial_entry(s) || !store_has_staged(s->store));
    /* Each pending batch of log writes is newer than the last durable batch (S3 in
     * shard_state.h). */
    for (uint32_t i = 0; i < s->wal.n_pending; i++)
        check(s->wal.pending[(s->wal.pending_head + i) % s->wal.pending_cap].mark >
              s->wal.durable_mark);
    /* Every refused key prefix is in the in-memory set (S5 in shard_state.h). */
    check_slow(closed_prefix_set_is_valid(s));
    /* A ready leader has a timer for exactly the stored locks (S6 in shard_state.h). */
    check_slow(lock_leases_are_valid(s));
}
