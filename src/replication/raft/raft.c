/* SPDX-License-Identifier: Apache-2.0 */
/* The entry points of the Raft core: raft_step() dispatches events, and
 * raft_end_iteration() collects the output. This file also tracks the pending disk writes
 * and keeps them consistent with changes to the log. */
#include "base/mutation.h"
#include "replication/raft/orphans.h"
#include "replication/raft/raft_state.h"
#include "replication/raft/timing.h"

#include <string.h>

/* A Raft group may use at most 1 / LOG_CACHE_MEMORY_DIVISOR of the server's free memory for log
 * entries that have already been applied. */
enum { LOG_CACHE_MEMORY_DIVISOR = 32 };

/* ---- pending disk writes ---- */

static struct raft_write *pending_write_at(const struct raft *raft, uint32_t nth)
{
    return &raft->disk.writes[(raft->disk.writes_head + nth) % raft->disk.writes_cap];
}

static void push_pending_write(struct raft *raft, struct raft_write write)
{
    if (raft->disk.n_writes == raft->disk.writes_cap)
        raft->disk.writes = mem_grow_ring(raft->mem, raft->disk.writes, sizeof write,
                                          &raft->disk.writes_cap, 4, raft->disk.writes_head);
    raft->disk.n_writes++;
    *pending_write_at(raft, raft->disk.n_writes - 1) = write;
}

/* Searches the pending disk writes for the first one that covers `index`. If the log was truncated
 * after a write was issued, the write covers only the entries that remain, because clamp_indexes()
 * has lowered the write's `upto`. */
uint64_t raft_write_seq_for_index(const struct raft *raft, struct log_index index)
{
    if (index.v <= raft->durable.v) return 0;
    for (uint32_t i = 0; i < raft->disk.n_writes; i++) {
        const struct raft_write *write = pending_write_at(raft, i);
        if (write->upto.v >= index.v) return write->seq;
    }
    /* No pending disk write covers `index`. That is a bug: this function was called
     * before output_disk_write() had issued this iteration's write. */
    check(false);
    return raft->disk.write_seq;
}

static void on_durable(struct raft *raft, uint64_t write_seq)
{
    if (write_seq > raft->disk.write_seq) {
        raft->counts.ignored++;
        return;
    }
    /* The disk is making progress, so restart the stuck-disk timer. */
    if (raft->disk.n_writes > 0) pending_write_at(raft, 0)->progress_at = raft->now;
    if (write_seq > raft->disk.durable_write_seq) raft->disk.durable_write_seq = write_seq;
    while (raft->disk.n_writes > 0 && pending_write_at(raft, 0)->seq <= write_seq) {
        const struct raft_write *write = pending_write_at(raft, 0);
        if (write->upto.v > raft->durable.v) raft->durable = write->upto;
        raft->disk.writes_head = (raft->disk.writes_head + 1) % raft->disk.writes_cap;
        raft->disk.n_writes--;
        if (raft->disk.n_writes > 0) pending_write_at(raft, 0)->progress_at = raft->now;
    }
}

/* ---- appending to the log ---- */

struct log_index raft_append_entry(struct raft *raft, enum raft_entry_kind kind, struct term term,
                                   struct bytes payload, struct block *block)
{
    struct block *new_block = NULL;

    if (block == NULL && payload.len >= BLOCK_BYTES_MIN) {
        struct buf copy = buf_new(raft->mem);
        buf_put(&copy, payload.at, payload.len);
        block = new_block = block_from_buf(&copy);
        payload = buf_bytes(&new_block->bytes);
    }
    const struct log_index index = raft_log_append(&raft->log, term, kind, payload, block);
    block_unref(new_block);

    if (raft->disk.first_unwritten.v == 0) raft->disk.first_unwritten = index;
    if (raft->role == RAFT_LEADER) {
        raft->leadership.uncommitted_bytes += raft_log_entry_bytes(payload);
        if (block != NULL) raft->leadership.uncommitted_block_bytes += payload.len;
    }
    raft->outbox.iteration_bytes += payload.len;
    raft->disk.appended_at = raft->now;
    raft_idle_wake(raft);
    raft_idle_record_activity(raft);
    if (kind == RAFT_CONFIG) raft_membership_on_append(raft, raft_log_entry(&raft->log, index));
    return index;
}

/* Lowers every index that refers to entries after `last`, which are being removed. */
static void clamp_indexes(struct raft *raft, struct log_index last)
{
    if (raft->durable.v > last.v) raft->durable = last;
    if (raft->follower.verified.v > last.v) raft->follower.verified = last;
    if (raft->disk.first_unwritten.v > last.v) raft->disk.first_unwritten.v = 0;
    for (uint32_t i = 0; i < raft->disk.n_writes; i++)
        if (pending_write_at(raft, i)->upto.v > last.v) pending_write_at(raft, i)->upto = last;
}

/* ---- entries that a new leader overwrites ---- */

bool raft_replies_before_commit(const struct raft *raft)
{
    for (uint32_t i = 0; i < raft->n_configs; i++) {
        const struct raft_members *c = &raft->configs[i].config;
        if (c->rules.replies_before_commit || (c->n_old > 0 && c->old_rules.replies_before_commit))
            return true;
    }
    return false;
}

/* A truncated log entry is reported as discarded once its replacement is committed, or at the
 * latest after this many election timeouts. */
enum { DISCARDED_WAIT_TIMEOUTS = 10 };

static void clear_reported_discarded(struct raft *raft)
{
    if (!raft->discard.is_reported) return;
    raft->discard.is_reported = false;
    raft->discard.n_entries = 0;
    buf_free(&raft->discard.bytes);
}

void raft_save_discarded(struct raft *raft, struct log_index after)
{
    clear_reported_discarded(raft);
    for (uint64_t at = after.v + 1; at <= raft->log.last.v; at++) {
        const struct raft_entry *e = raft_log_entry(&raft->log, (struct log_index){at});
        if (e == NULL || e->kind != RAFT_COMMAND) continue;
        if (raft->discard.n_entries == 0)
            raft->discard.deadline.ns = raft->now.ns +
                                        DISCARDED_WAIT_TIMEOUTS * raft->settings.election_ns;
        if (raft->discard.n_entries == 0 || after.v < raft->discard.from.v)
            raft->discard.from.v = after.v + 1;
        MEM_RESERVE_ELEMENT(raft->mem, raft->discard.entries, raft->discard.n_entries,
                            raft->discard.entries_cap, 16);
        raft->discard.entries[raft->discard.n_entries] = *e;
        /* buf_put() below copies the payload, so the saved entry holds no reference to
         * the payload's original buffer (block). */
        raft->discard.entries[raft->discard.n_entries++].block = NULL;
        buf_put(&raft->discard.bytes, e->payload.at, e->payload.len);
    }
}

/* Returns true if `e`, an entry that is not in the log, can never be committed because it conflicts
 * with the committed entries. */
static bool can_never_commit(const struct raft *raft, const struct raft_entry *e)
{
    return raft->divergence.is_point_known ||
           (e->index.v > raft->log.base.v && e->index.v <= raft->commit.v) ||
           e->term.v < raft_log_term(&raft->log, raft->commit).v;
}

void raft_take_discarded(struct raft *raft, struct raft_out *out)
{
    clear_reported_discarded(raft);
    if (raft->discard.n_entries == 0) return;

    const uint8_t *at = raft->discard.bytes.at;
    uint32_t n = 0;
    for (uint32_t i = 0; i < raft->discard.n_entries; i++) {
        struct raft_entry e = raft->discard.entries[i];
        e.payload.at = at;
        at += e.payload.len;
        /* Do not report an entry as discarded if it is in the log again. Another leader
         * may have resent the entry after the truncation. */
        if (raft->is_diverged || raft_log_term(&raft->log, e.index).v != e.term.v)
            raft->discard.entries[n++] = e;
    }
    raft->discard.n_entries = n;
    raft->discard.is_reported = true;
    out->discarded = raft->discard.entries;
    out->n_discarded = raft->discard.n_entries;
    out->discarded_are_lost = true;
    for (uint32_t i = 0; i < n; i++)
        out->discarded_are_lost &= can_never_commit(raft, &raft->discard.entries[i]);
}

static void output_discarded(struct raft *raft, struct raft_out *out)
{
    clear_reported_discarded(raft);
    if (raft->is_diverged || raft->commit.v >= raft->discard.from.v ||
        raft->now.ns >= raft->discard.deadline.ns)
        raft_take_discarded(raft, out);
}

void raft_truncate_log(struct raft *raft, struct log_index last)
{
    check(last.v >= raft->commit.v);

    /* Report the removed entries if a client may have seen them acknowledged. That is
     * possible in MODE primary, which replies before commit, and after a forced failover,
     * which can drop committed entries. */
    if (raft_replies_before_commit(raft) || !raft_has_entry_in_epoch(raft))
        raft_save_discarded(raft, last);
    raft_log_truncate(&raft->log, last);
    clamp_indexes(raft, last);
    raft_membership_on_truncate(raft);
}

bool raft_snapshot_discards_acked(const struct raft *raft, struct log_index index, struct term term)
{
    /* If the last log entry has the same term as the snapshot's last entry, one leader wrote both.
     * The snapshot then includes the whole log, and nothing is discarded. */
    return raft_log_term(&raft->log, index).v != term.v &&
           raft_log_term(&raft->log, raft->log.last).v != term.v &&
           raft->log.last.v > raft->commit.v &&
           (raft_replies_before_commit(raft) || !raft_has_entry_in_epoch(raft));
}

void raft_reset_log(struct raft *raft, struct log_index base, struct term base_term)
{
    clamp_indexes(raft, raft->log.base);
    raft_log_reset(&raft->log, base, base_term);
    raft->durable = base;
}

bool raft_has_committed_in_term(const struct raft *raft)
{
    return raft->role == RAFT_LEADER && raft->commit.v >= raft->leadership.noop_index.v;
}

/* ---- messages ---- */

struct raft_msg *raft_emit_message(struct raft *raft)
{
    MEM_RESERVE_ELEMENT(raft->mem, raft->outbox.msgs, raft->outbox.n_msgs, raft->outbox.msgs_cap,
                        4);
    return &raft->outbox.msgs[raft->outbox.n_msgs++];
}

/* The queue is limited, so that a flood of requests from a peer cannot exhaust memory.
 * Excess messages are dropped. */
void raft_enqueue_message(struct raft *raft, const struct raft_msg *msg)
{
    if (raft->outbox.n_queue == RAFT_QUEUE_MAX) {
        raft->counts.ignored++;
        return;
    }
    MEM_RESERVE_ELEMENT(raft->mem, raft->outbox.queue, raft->outbox.n_queue, raft->outbox.queue_cap,
                        4);
    raft->outbox.queue[raft->outbox.n_queue++] = *msg;
}

/* Returns false for a message that no correct peer could have sent to this replica. */
static bool is_plausible_message(const struct raft *raft, const struct raft_msg *msg)
{
    const uint64_t low = msg->term.v & ((UINT64_C(1) << TERM_EPOCH_SHIFT) - 1);

    if (msg->kind < RAFT_APPEND || msg->kind >= RAFT_MSG_KIND_END) return false;
    if (msg->to.v != raft->settings.self.v || msg->from.v == raft->settings.self.v) return false;
    if (msg->from.v == 0 || msg->index.v > UINT64_MAX / 2) return false;
    /* The high bits of a term are the epoch, which only a forced failover may change. The
     * low bits count elections. Reject a term whose low bits are in the upper half of
     * their range. No group gets that far through real elections, and adopting such a
     * term could make later elections overflow into the epoch bits. */
    return low < UINT64_C(1) << (TERM_EPOCH_SHIFT - 1);
}

/* Handles a message from an older term. A request is rejected with the current term, so
 * that its sender steps down [RAFT 5.1]. Replies and TimeoutNow are ignored. */
static void on_old_term(struct raft *raft, const struct raft_msg *msg)
{
    struct raft_msg reply = {
        .flags = RAFT_REJECT,
        .to = msg->from,
        .term = raft->state.term,
        .round = msg->round,
    };

    switch (msg->kind) {
    case RAFT_APPEND:
    case RAFT_SNAPSHOT:
        reply.kind = RAFT_APPEND_REPLY;
        reply.index = msg->index;
        break;
    case RAFT_VOTE: reply.kind = RAFT_VOTE_REPLY; break;
    case RAFT_READ_INDEX: reply.kind = RAFT_READ_INDEX_REPLY; break;
    case RAFT_PREVOTE:
    case RAFT_APPEND_REPLY:
    case RAFT_PREVOTE_REPLY:
    case RAFT_VOTE_REPLY:
    case RAFT_TIMEOUT_NOW:
    case RAFT_SNAPSHOT_REPLY:
    case RAFT_READ_INDEX_REPLY:
    case RAFT_MSG_KIND_END: return;
    }
    raft_enqueue_message(raft, &reply);
}

/* Applies the term rules of [RAFT 5.1]: rejects a message from an older term and adopts a
 * newer term. Returns true if the message should be processed further.
 *
 * A PreVote request and a granted PreVote carry a term that has not begun, so they are
 * exempt. A vote request is ignored, without adopting its term, while a leader is
 * active. */
static bool check_term(struct raft *raft, const struct raft_msg *msg)
{
    const bool hypothetical = msg->kind == RAFT_PREVOTE ||
                              (msg->kind == RAFT_PREVOTE_REPLY && !(msg->flags & RAFT_REJECT));

    if (hypothetical) return true;
    if (IS_MUTANT(raft->settings.mutant, old_epoch_accepted) &&
        term_epoch(msg->term) < term_epoch(raft->state.term))
        return true;
    if (msg->term.v < raft->state.term.v) {
        on_old_term(raft, msg);
        return false;
    }
    if (msg->term.v > raft->state.term.v) {
        if (msg->kind == RAFT_VOTE && raft_must_deny_vote(raft, msg)) return false;
        raft_become_follower(raft, msg->term, (struct server_id){0});
    }
    return true;
}

/* Returns true if the sender can be the leader of the current term. A term has at most
 * one leader, so a message from a second one indicates a bug and is ignored. */
static bool check_sender_is_leader(struct raft *raft, const struct raft_msg *msg)
{
    if (raft->role != RAFT_LEADER && (raft->leader.v == 0 || raft->leader.v == msg->from.v))
        return true;
    raft->counts.ignored++;
    return false;
}

static void on_message(struct raft *raft, const struct raft_msg *msg)
{
    if (!is_plausible_message(raft, msg)) {
        raft->counts.ignored++;
        return;
    }
    if (UNLIKELY(raft->detached != NULL)) {
        raft_detached_on_message(raft, msg);
        return;
    }
    raft_idle_on_message(raft, msg);
    if (!check_term(raft, msg)) return;

    switch (msg->kind) {
    case RAFT_APPEND:
        if (check_sender_is_leader(raft, msg)) raft_handle_append(raft, msg);
        break;
    case RAFT_SNAPSHOT:
        if (check_sender_is_leader(raft, msg)) raft_handle_snapshot(raft, msg);
        break;
    case RAFT_APPEND_REPLY:
    case RAFT_SNAPSHOT_REPLY: raft_handle_append_reply(raft, msg); break;
    case RAFT_PREVOTE: raft_handle_prevote(raft, msg); break;
    case RAFT_VOTE: raft_handle_vote(raft, msg); break;
    case RAFT_PREVOTE_REPLY:
    case RAFT_VOTE_REPLY: raft_handle_vote_reply(raft, msg); break;
    case RAFT_TIMEOUT_NOW: raft_handle_timeout_now(raft, msg); break;
    case RAFT_READ_INDEX: raft_handle_read_index(raft, msg); break;
    case RAFT_READ_INDEX_REPLY: raft_handle_read_index_reply(raft, msg); break;
    case RAFT_MSG_KIND_END: break;
    }
}

/* ---- other events ---- */

static bool is_peer_active(const struct raft *raft, const struct raft_progress *peer)
{
    return (raft->is_idle && !peer->is_disconnected) || raft_peer_recently_active(raft, peer);
}

/* Returns the highest index up to which the leader may compact its log without forcing
 * `peer` to take another snapshot. That is the index of the snapshot being sent to the
 * peer, or else the match index of an active or connected peer. Returns UINT64_MAX if the peer
 * imposes no limit. A peer that cannot save its state on a full disk sends no replies. That peer
 * still applies the entries of probes, but could not install a snapshot.
 *
 * Delaying compaction for a peer cannot fill the memory or the disk. Entries in memory
 * have a separate limit, and the write-ahead log deletes old files by size regardless of
 * this index (wal.h). */
static uint64_t peer_compaction_limit(const struct raft *raft, const struct raft_progress *peer)
{
    if (peer->snapshot_ready) return peer->snapshot_index.v;
    if (peer->snapshotting || peer->match.v == 0) return UINT64_MAX;
    return is_peer_active(raft, peer) || !peer->is_disconnected ? peer->match.v : UINT64_MAX;
}

static void on_compact(struct raft *raft, struct log_index index, struct log_index keep)
{
    uint64_t upto = index.v > keep.v ? index.v - keep.v : 0;

    if (index.v > raft->applied.v) {
        raft->counts.ignored++;
        return;
    }
    for (uint32_t i = 0; i < raft->n_peers && raft->role == RAFT_LEADER; i++) {
        const uint64_t needed = peer_compaction_limit(raft, &raft->peers[i]);
        if (needed < upto) upto = needed;
    }
    if (IS_MUTANT(raft->settings.mutant, cut_past_followers)) upto = index.v;
    if (upto <= raft->log.base.v) return;
    raft_log_compact(&raft->log, (struct log_index){upto});
    raft_membership_on_compact(raft);
    /* The compacted entries count as durable even if their log write has not completed,
     * because the checkpoint on disk includes them. */
    if (raft->durable.v < upto) raft->durable.v = upto;
    if (raft->disk.first_unwritten.v > 0 && raft->disk.first_unwritten.v <= upto)
        raft->disk.first_unwritten.v = upto < raft->log.last.v ? upto + 1 : 0;
    if (raft->follower.verified.v < upto) raft->follower.verified.v = upto;
}

static void on_tick(struct raft *raft)
{
    if (raft->is_idle) return;
    if (raft->role == RAFT_LEADER)
        raft_leader_on_tick(raft);
    else
        raft_election_on_tick(raft);
}

static void on_peer_lost(struct raft *raft, struct server_id peer)
{
    const bool is_our_leader = raft->role == RAFT_FOLLOWER && raft->leader.v != 0 &&
                               raft->leader.v == peer.v;
    struct raft_progress *member = raft_find_progress(raft, peer);

    if (is_our_leader || (raft->role == RAFT_LEADER && member != NULL && !member->is_disconnected))
        raft_idle_wake(raft);
    raft_leader_on_peer_lost(raft, peer);
    if (member != NULL) member->is_disconnected = true;
    if (is_our_leader) raft_election_on_leader_lost(raft);
}

static void on_applied(struct raft *raft, struct log_index index)
{
    check(index.v <= raft->commit.v);
    if (index.v > raft->applied.v) raft->applied = index;
    raft_update_staleness(raft);
}

void raft_step(struct raft *raft, const struct raft_event *event)
{
    raft_check_invariants(raft);
    if (event->now.ns > raft->now.ns) raft->now = event->now;

    switch (event->kind) {
    case RAFT_TICK: on_tick(raft); break;
    case RAFT_RECV: on_message(raft, event->msg); break;
    case RAFT_DURABLE: on_durable(raft, event->write_seq); break;
    case RAFT_MESSAGES_DROPPED: raft_leader_on_peer_lost(raft, event->peer); break;
    case RAFT_PEER_LOST: on_peer_lost(raft, event->peer); break;
    case RAFT_PEER_HUNG: raft_election_on_peer_hung(raft, event->peer); break;
    case RAFT_PEER_UP:
        raft_idle_on_peer_up(raft, event->peer);
        raft_election_on_peer_up(raft);
        break;
    case RAFT_WAKE:
        if (raft->leader.v == event->peer.v) raft_idle_wake(raft);
        break;
    case RAFT_PEER_UNREACHABLE: raft_idle_on_peer_unreachable(raft, event->peer); break;
    case RAFT_CONFIG_CHANGE: raft_handle_config_change(raft, event->config); break;
    case RAFT_TRANSFER_TO: raft_start_leader_transfer(raft, event->peer); break;
    case RAFT_COMPACT: on_compact(raft, event->index, event->keep); break;
    case RAFT_SNAPSHOT_READY: raft_leader_on_snapshot_ready(raft, event); break;
    case RAFT_SNAPSHOT_SENT: raft_leader_on_snapshot_sent(raft, event); break;
    case RAFT_SNAPSHOT_INSTALLED: raft_on_snapshot_installed(raft, event); break;
    case RAFT_ENTRIES_LOADED: raft_leader_on_entries_loaded(raft, event); break;
    case RAFT_APPLIED: on_applied(raft, event->index); break;
    case RAFT_NEW_EPOCH:
        if (event->term.v <= raft->state.term.v) break;
        raft_drop_detached_log(raft);
        raft_become_follower(raft, event->term, (struct server_id){0});
        break;
    case RAFT_FORCED_FAILOVER: raft_handle_forced_failover(raft, event); break;
    }
    raft_check_invariants(raft);
}

enum raft_propose_result raft_may_propose(const struct raft *raft)
{
    if (raft->role != RAFT_LEADER) return RAFT_NOT_LEADER;
    if (raft->transfer.to.v != 0 || raft_is_removed_voter(raft)) return RAFT_TRANSFERRING;
    if (raft->leadership.uncommitted_bytes - raft->leadership.uncommitted_block_bytes >=
        raft->settings.uncommitted_bytes_max)
        return RAFT_UNCOMMITTED_LIMIT;
    return raft_has_enough_followers(raft) ? RAFT_PROPOSED : RAFT_TOO_FEW_FOLLOWERS;
}

uint64_t raft_uncommitted_bytes(const struct raft *raft)
{
    return raft->leadership.uncommitted_bytes;
}

/* This function does not enforce uncommitted_bytes_max. The caller checks that limit
 * beforehand with raft_may_propose(), so that a batch which started below the limit can
 * always be completed. */
struct log_index raft_propose(struct raft *raft, struct bytes payload, struct block *block)
{
    if (raft->role != RAFT_LEADER || raft->transfer.to.v != 0 || raft_is_removed_voter(raft))
        return (struct log_index){0};
    return raft_append_entry(raft, RAFT_COMMAND, raft->state.term, payload, block);
}

/* ---- the end of an event loop iteration ---- */

static void advance_leader(struct raft *raft)
{
    raft_maybe_commit(raft);
    raft_maybe_leave_joint(raft);
    /* Leaving the joint configuration may have reduced the quorum, so try to commit
     * again. */
    raft_maybe_commit(raft);
    const uint64_t acked = raft_acked_index(raft);
    if (acked > raft->leadership.acked.v) raft->leadership.acked.v = acked;
    if (raft->read.round_wanted) {
        raft->read.round_wanted = false;
        raft->read.round++;
    }
    raft_confirm_reads(raft);
    raft_advance_leader_transfer(raft);
}

/* Returns the commit index to persist. The index is limited to the durable part of the
 * log, so that recovery always finds the committed entries. */
static struct log_index commit_index_to_persist(const struct raft *raft)
{
    return raft->commit.v < raft->durable.v ? raft->commit : raft->durable;
}

void raft_persist_commit(struct raft *raft)
{
    if (commit_index_to_persist(raft).v <= raft->state.commit.v) return;
    raft_idle_wake(raft);
    raft->disk.must_persist_commit = true;
}

/* Returns true if the commit index should be persisted now. Raft does not require this,
 * but a persisted commit index lets a restarted replica serve reads before finding a
 * leader. The index is written only when client writes pause. During continuous writes
 * that would not help: a restart would find entries after the persisted index, and only a
 * leader can say whether those are committed. */
static bool should_persist_commit(const struct raft *raft)
{
    if (raft->is_idle || commit_index_to_persist(raft).v <= raft->state.commit.v) return false;
    return raft->disk.must_persist_commit ||
           (raft->commit.v == raft->log.last.v && raft->disk.n_writes == 0 &&
            raft->now.ns >= raft->disk.appended_at.ns + raft->settings.heartbeat_ns);
}

/* Returns true if the commit index should be persisted together with a write of log entries. MODE
 * primary does that once per second to keep the persisted index recent. After a restart, a replica
 * may have to list every entry after that index in the rollback/ directory. Every busy replica with
 * peers does the same. A detached log would keep those entries in memory, and a leader could
 * replace them unnoticed ("Undetected loss" in trust.h). */
static bool should_piggyback_commit(const struct raft *raft)
{
    enum { BUSY_ENTRIES = 64 };
    const uint64_t commit = commit_index_to_persist(raft).v;

    if (raft->now.ns < raft->disk.commit_persisted_at.ns + NS_PER_SEC) return false;
    if (raft_replies_before_commit(raft)) return commit > raft->state.commit.v;
    return raft->n_peers > 0 && commit > raft->state.commit.v + BUSY_ENTRIES;
}

/* Adds this iteration's disk write to `out`, if the state or the log has changed. */
static void output_disk_write(struct raft *raft, struct raft_out *out)
{
    const bool persists_commit = should_persist_commit(raft);

    if (!raft->disk.state_dirty && !persists_commit && raft->disk.first_unwritten.v == 0) return;

    out->write_seq = ++raft->disk.write_seq;
    const bool syncs_state = raft->disk.state_dirty || persists_commit;
    if (syncs_state || should_piggyback_commit(raft)) {
        /* Outgoing messages must wait until a changed term, vote or need for repair
         * (state.trust) is on disk. They need not wait for a write that only updates the
         * commit index. */
        if (raft->disk.state_dirty) raft->disk.state_write_seq = out->write_seq;
        raft->disk.state_dirty = raft->disk.must_persist_commit = false;
        raft->state.commit = commit_index_to_persist(raft);
        raft->disk.commit_persisted_at = raft->now;
        out->write_state = true;
        out->state = *raft_persistent_state(raft);
    }
    if (raft->disk.first_unwritten.v != 0) {
        out->append_from = raft->disk.first_unwritten;
        out->append_upto = raft->log.last;
        raft->disk.first_unwritten.v = 0;
    }
    /* A configuration entry is always synced, even with DURABILITY memory. The entry
     * contains the DURABILITY setting, which detect_reboot() reads after a power loss to
     * decide whether unsynced entries may have been lost. */
    out->may_skip_fsync = raft_current_rules(raft)->skips_fsync && !syncs_state &&
                          raft_current_config_index(raft).v < out->append_from.v;
    push_pending_write(raft, (struct raft_write){out->write_seq, out->append_upto, raft->now});
}

/* Sets the sender and the flags that report data loss (RAFT_NEEDS_REPAIR, RAFT_HAS_HARD_STATE)
 * in the outgoing messages, and makes each message wait until the current term and vote
 * are durable. Otherwise a replica could crash, forget a vote that was already sent, and
 * vote again in the same term. Snapshot chunks, which src/shard sends directly, need not
 * wait; README.md explains why. */
static void finalize_messages(struct raft *raft)
{
    const uint64_t state_after = raft->disk.state_write_seq > raft->disk.durable_write_seq
                                     ? raft->disk.state_write_seq
                                     : 0;
    const bool skips_wait = IS_MUTANT(raft->settings.mutant, vote_before_durable);
    const enum raft_trust trust = raft->state.trust;

    for (uint32_t i = 0; i < raft->outbox.n_msgs; i++) {
        struct raft_msg *msg = &raft->outbox.msgs[i];
        const bool is_vote = msg->kind == RAFT_VOTE || msg->kind == RAFT_VOTE_REPLY;
        const bool is_reply = msg->kind == RAFT_APPEND_REPLY || msg->kind == RAFT_VOTE_REPLY ||
                              msg->kind == RAFT_PREVOTE_REPLY;
        msg->from = raft->settings.self;
        if (is_reply && !raft_trust_counts_in_quorum(trust)) msg->flags |= RAFT_NEEDS_REPAIR;
        if (msg->kind == RAFT_APPEND_REPLY && trust == RAFT_TRUST_REJOINED)
            msg->flags |= RAFT_HAS_HARD_STATE;
        if (msg->after_write_seq < state_after && !(is_vote && skips_wait))
            msg->after_write_seq = state_after;
    }
}

static void output_messages(struct raft *raft, struct raft_out *out)
{
    for (uint32_t i = 0; i < raft->outbox.n_queue; i++)
        *raft_emit_message(raft) = raft->outbox.queue[i];
    raft->outbox.n_queue = 0;
    raft_follower_send_reply(raft);
    raft->outbox.has_unsent_entries = false;
    if (raft->role == RAFT_LEADER) raft_leader_send_appends(raft, out);
    raft->outbox.iteration_bytes = 0;
    finalize_messages(raft);
    out->msgs = raft->outbox.msgs;
    out->n_msgs = raft->outbox.n_msgs;
}

static struct instant next_timeout(const struct raft *raft)
{
    struct instant at = raft->election.deadline;

    if (raft->is_idle) return (struct instant){0};
    if (raft->role == RAFT_LEADER && raft->outbox.has_unsent_entries) return raft->now;
    if (raft->role == RAFT_LEADER) return raft_leader_next_timeout(raft);
    if (raft_may_lead_immediately(raft)) return raft->now;
    if (raft_delayed_ack_deadline(raft).ns < at.ns) at = raft_delayed_ack_deadline(raft);
    if (raft->follower_read.requested != raft->follower_read.completed) {
        const uint64_t refuse_at = raft->follower_read.since.ns + raft_election_timeout_ns(raft);
        const uint64_t again_at = raft->follower_read.sent_at.ns + raft->settings.heartbeat_ns;
        if (refuse_at < at.ns) at.ns = refuse_at;
        if (again_at < at.ns) at.ns = again_at;
    }
    return at;
}

static void output_role_change(struct raft *raft, struct raft_out *out)
{
    out->role_changed = raft->role != raft->reported.role ||
                        raft->leader.v != raft->reported.leader.v ||
                        raft->state.term.v != raft->reported.term.v;
    raft->reported.role = raft->role;
    raft->reported.leader = raft->leader;
    raft->reported.term = raft->state.term;
}

/* Returns the number of bytes of log entries that this group may keep in memory. Applied
 * entries are only a cache that saves disk reads for lagging followers, so they should
 * not take memory that other uses need. Each group gets a fraction of the memory that is
 * free below half of the limit, which leaves the other half for any number of groups. */
static uint64_t log_memory_limit(const struct raft *raft)
{
    const uint64_t left = mem_available_bytes(raft->mem), half = raft->mem->limit / 2;
    const uint64_t share = left > half ? (left - half) / LOG_CACHE_MEMORY_DIVISOR : 0;
    const uint64_t max_bytes = raft->settings.log_bytes_max;

    if (share < LOG_IDLE_BYTES) return LOG_IDLE_BYTES;
    return share < max_bytes ? share : max_bytes;
}

void raft_end_iteration(struct raft *raft, struct instant now, struct raft_out *out)
{
    if (now.ns > raft->now.ns) raft->now = now;
    *out = (struct raft_out){0};
    raft->outbox.n_msgs = 0;

    raft_idle_on_iteration(raft);
    /* By now the caller has sent the client replies for all entries up to the `acked`
     * index that the previous iteration reported. */
    raft->leadership.replied_index = raft->leadership.acked;
    if (raft->role == RAFT_LEADER) advance_leader(raft);
    raft_log_evict(&raft->log, raft->applied.v < raft->durable.v ? raft->applied : raft->durable,
                   log_memory_limit(raft));
    raft_send_read_index(raft);
    output_disk_write(raft, out);
    output_messages(raft, out);
    /* A leader that was removed from the voters steps down only here, after this
     * iteration's messages have announced that the removal is committed [THESIS
     * 4.2.2]. */
    if (raft->leadership.must_step_down) raft_step_down(raft);

    raft_output_read_results(raft, out);
    out->commit = raft->commit;
    out->acked = raft->role == RAFT_LEADER ? raft->leadership.acked : raft->commit;
    output_discarded(raft, out);
    out->is_diverged = raft->is_diverged;
    out->diverged_from = raft->divergence.from;
    out->diverged_upto = raft->divergence.upto;
    out->confirmed_round = raft->role == RAFT_LEADER ? raft->read.confirmed_round : 0;
    out->peer_with_data_loss = raft->peer_with_data_loss;
    raft->peer_with_data_loss.v = 0;
    output_role_change(raft, out);
    out->is_idle = raft->is_idle;
    out->wake_at = next_timeout(raft);
    if (raft->discard.n_entries > 0 && !raft->discard.is_reported &&
        (out->wake_at.ns == 0 || raft->discard.deadline.ns < out->wake_at.ns))
        out->wake_at = raft->discard.deadline;
    raft_check_invariants(raft);
}

/* ---- creation and destruction ---- */

struct raft *raft_new(const struct raft_settings *settings, const struct raft_start *start)
{
    struct raft *raft = mem_alloc_zeroed(settings->mem, sizeof *raft);

    check(settings->self.v != 0);
    check(settings->inflight_max > 0);
    check(settings->append_entries_max > 0);
    check(settings->heartbeat_ns > 0);
    check(settings->heartbeat_ns < settings->election_ns);
    check(settings->clock_drift_ns < settings->election_ns);

    raft->settings = *settings;
    raft->mem = settings->mem;
    raft->prng = prng_seed(settings->seed);
    raft->now = raft->staleness.lag_start_at = start->now;
    raft->state = start->state;
    /* If this replica may have lost data, write that fact to disk before any message
     * reports it with RAFT_NEEDS_REPAIR. */
    raft->disk.state_dirty = !raft_trust_counts_in_quorum(start->state.trust);
    raft->reported.term = start->state.term;
    raft->loader.bytes = buf_new(raft->mem);
    raft->discard.bytes = buf_new(raft->mem);
    raft_log_init(&raft->log, raft->mem, start->base, start->base_term);
    raft->commit = raft->applied = raft->durable = raft->follower.verified = start->base;
    /* Assume the maximum until raft_finish_restore() computes a better upper bound. */
    raft->applied_before_restart.v = UINT64_MAX;
    raft_membership_init(raft, &start->config);
    raft_restore_term(raft, start->base_term);
    raft_wait_out_old_lease(raft);
    for (uint32_t i = 0; i < raft->n_peers; i++)
        raft->peers[i].is_disconnected = true; /* Peers count as disconnected until RAFT_PEER_UP. */
    /* Start ReadIndex request numbers at a random value, so that a late reply to a
     * request sent before this server restarted matches no new request. */
    raft->follower_read.requested = raft->follower_read.completed = prng_next(&raft->prng) >>
                                                                    24 << 20;
    raft_reset_election_timer(raft);
    if (start->is_bootstrap) raft->election.deadline.ns = start->now.ns + settings->heartbeat_ns;
    return raft;
}

void raft_free(struct raft *raft)
{
    struct mem *mem = raft->mem;

    raft_log_free(&raft->log);
    raft_restore_free(raft);
    raft_drop_orphans(raft);
    raft_drop_detached_log(raft);
    raft_membership_free(raft);
    buf_free(&raft->loader.bytes);
    buf_free(&raft->discard.bytes);
    mem_free(mem, raft->discard.entries, raft->discard.entries_cap * sizeof *raft->discard.entries);
    block_unref(raft->loader.block);
    mem_free(mem, raft->loader.entries, raft->loader.entries_cap * sizeof *raft->loader.entries);
    mem_free(mem, raft->disk.writes, raft->disk.writes_cap * sizeof *raft->disk.writes);
    mem_free(mem, raft->outbox.queue, raft->outbox.queue_cap * sizeof *raft->outbox.queue);
    mem_free(mem, raft->outbox.msgs, raft->outbox.msgs_cap * sizeof *raft->outbox.msgs);
    mem_free(mem, raft, sizeof *raft);
}

/* ---- status and invariant checks ---- */

void raft_info(const struct raft *raft, struct raft_info *out)
{
    *out = (struct raft_info){
        .role = raft->role,
        .term = raft->state.term,
        .leader = raft->leader,
        .ready = raft_has_committed_in_term(raft) &&
                 raft->applied.v >= raft->leadership.noop_index.v,
        .needs_repair = !raft_trust_counts_in_quorum(raft->state.trust),
        .transferring = raft->transfer.to.v != 0,
        .joint = raft_is_joint(raft),
        .is_idle = raft->is_idle,
        .first = {raft->log.base.v + 1},
        .last = raft->log.last,
        .commit = raft->commit,
        .applied = raft->applied,
        .durable = raft->durable,
        .base = raft->log.base,
        .config = *raft_current_config(raft),
        .config_index = raft_current_config_index(raft),
        .config_committed = raft_current_config_index(raft).v <= raft->commit.v,
        .uncommitted_bytes = raft->leadership.uncommitted_bytes,
        .log_bytes = raft->log.bytes,
        .elections = raft->counts.elections,
        .n_ignored = raft->counts.ignored,
        .n_data_losses_detected = raft->counts.data_losses_detected,
        .leader_contact_at = raft->election.leader_contact_at,
        .acked = raft->role == RAFT_LEADER ? raft->leadership.acked : raft->commit,
        .last_term = raft_log_term(&raft->log, raft->log.last),
        .rebooted = raft->state.trust == RAFT_TRUST_REBOOTED,
        .is_diverged = raft->is_diverged,
        .divergence_point_unknown = raft->divergence.is_point_unknown,
        .state_durable = !raft->disk.state_dirty &&
                         raft->disk.state_write_seq <= raft->disk.durable_write_seq,
        .power_losses = raft->counts.power_losses,
        .current_as_of_ns = raft->staleness.current_as_of_ns,
        .leader_last = raft->role == RAFT_LEADER ? raft->log.last : raft->staleness.leader_last,
        .has_reapplied_log = raft->applied.v >= raft->applied_before_restart.v,
    };
}

struct term raft_term(const struct raft *raft)
{
    return raft->state.term;
}

struct server_id raft_leader(const struct raft *raft)
{
    return raft->leader;
}

struct log_index raft_verified_index(const struct raft *raft)
{
    return raft->follower.verified;
}

struct log_index raft_last_index(const struct raft *raft)
{
    return raft->log.last;
}

struct log_index raft_base_index(const struct raft *raft)
{
    return raft->log.base;
}

bool raft_get_peer_status(const struct raft *raft, uint32_t i, struct raft_peer_status *out)
{
    if (raft->role != RAFT_LEADER || i >= raft->n_peers) return false;

    const struct raft_progress *peer = &raft->peers[i];
    *out = (struct raft_peer_status){
        .id = peer->id,
        .voter = peer->voter,
        .learner = peer->learner,
        .active = is_peer_active(raft, peer),
        .probing = peer->state == RAFT_PROGRESS_PROBE,
        .snapshotting = peer->state == RAFT_PROGRESS_SNAPSHOT || peer->snapshotting,
        .needs_repair = peer->repair != RAFT_REPAIR_NONE,
        .is_catching_up = peer->is_catching_up || peer->match.v < peer->caught_up_index.v,
        .data_loss_detected = peer->repair == RAFT_REPAIR_DETECTED,
        .match = peer->match,
        .next = peer->next,
        .last_contact = peer->last_contact,
    };
    return true;
}

bool raft_find_peer_status(const struct raft *raft, struct server_id id,
                           struct raft_peer_status *out)
{
    for (uint32_t i = 0; raft_get_peer_status(raft, i, out); i++)
        if (out->id.v == id.v) return true;
    return false;
}

bool raft_entry_at(const struct raft *raft, struct log_index index, struct raft_entry *out)
{
    const struct raft_entry *entry = raft_log_entry(&raft->log, index);

    if (entry == NULL) return false;
    *out = *entry;
    return true;
}

struct term raft_term_at(const struct raft *raft, struct log_index index)
{
    return raft_log_term(&raft->log, index);
}

static void check_progress_invariants(const struct raft *raft)
{
    for (uint32_t i = 0; i < raft->n_peers; i++) {
        const struct raft_progress *peer = &raft->peers[i];
        /* For every peer of a leader, matchIndex < nextIndex <= last log index + 1 (I7 in
         * raft_state.h). */
        check(peer->match.v < peer->next.v);
        check(peer->next.v <= raft->log.last.v + 1);
        /* Only a limited number of AppendEntries requests to the peer are unacknowledged (I10
         * in raft_state.h). */
        check(peer->inflight_count <= raft_inflight_max(raft, RTT_MAX_NS));
    }
}

static void check_write_and_config_lists(const struct raft *raft)
{
    for (uint32_t i = 0; i < raft->disk.n_writes; i++) {
        /* No pending disk write covers an index beyond the end of the log, and the writes' sequence
         * numbers increase (I3 in raft_state.h). */
        check(pending_write_at(raft, i)->upto.v <= raft->log.last.v);
        check(i == 0 || pending_write_at(raft, i - 1)->seq < pending_write_at(raft, i)->seq);
    }
    for (uint32_t i = 0; i < raft->n_configs; i++) {
        const struct log_index at = raft->configs[i].index;
        /* The configurations are ordered by log index, and none is beyond the end of the
         * log. The first has been applied, and the others are in entries that have not
         * been compacted (I9 in raft_state.h). */
        check(i > 0 ? at.v > raft->log.base.v : at.v <= raft->applied.v);
        check(at.v <= raft->log.last.v);
        check(i == 0 || raft->configs[i - 1].index.v < at.v);
    }
}

void raft_check_invariants(const struct raft *raft)
{
    const bool is_candidate_or_leader = raft->role == RAFT_CANDIDATE || raft->role == RAFT_LEADER;
    const enum raft_trust trust = raft->state.trust;

    /* Only applied entries are compacted, only committed entries are applied, and the
     * commit index is within the log (I1 in raft_state.h). */
    check(raft->log.base.v <= raft->applied.v);
    check(raft->applied.v <= raft->commit.v);
    check(raft->commit.v <= raft->log.last.v);
    /* The durable index is between the last compacted index and the end of the log (I2 in
     * raft_state.h). */
    check(raft->log.base.v <= raft->durable.v);
    check(raft->durable.v <= raft->log.last.v);
    /* The last entry's term is at most the current term (I5 in raft_state.h). */
    check(raft_log_term(&raft->log, raft->log.last).v <= raft->state.term.v);
    /* The index up to which the log is known to match the leader's is within the log (I6
     * in raft_state.h). */
    check(raft->follower.verified.v <= raft->log.last.v);
    /* A candidate or leader has voted for itself. A candidate has lost no data that would
     * bar it from elections, and a leader is not awaiting repair after any data loss (I8
     * in raft_state.h). */
    check(!is_candidate_or_leader || raft->state.vote.v == raft->settings.self.v);
    check(!is_candidate_or_leader || raft_trust_may_vote(trust));
    check(raft->role != RAFT_LEADER || raft_trust_counts_in_quorum(trust));
    if (raft->role == RAFT_LEADER) {
        /* The no-op entry with which this leader began has the current term, unless that
         * entry has been compacted (I4 in raft_state.h). */
        check(raft_log_term(&raft->log, raft->leadership.noop_index).v == raft->state.term.v ||
              raft->leadership.noop_index.v < raft->log.base.v);
        check_progress_invariants(raft);
    }
    raft_idle_check_invariants(raft);
#ifdef SENNIT_CHECK_SLOW
    check_write_and_config_lists(raft);
    raft_log_check_invariants(&raft->log);
#else
    (void)check_write_and_config_lists;
#endif
}
