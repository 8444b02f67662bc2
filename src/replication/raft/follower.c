/* SPDX-License-Identifier: Apache-2.0 */
/* The follower's side of Raft: appending the leader's entries, acknowledging them, and
 * installing snapshots [RAFT 5.3, 7].
 *
 * A follower acknowledges the index `verified`, up to which its log is known to match the
 * current leader's log. Entries after that index may come from another leader and are
 * never acknowledged. The acknowledgement is held until the disk write that contains
 * those entries is durable. A heartbeat or a new read round additionally gets an
 * immediate reply with the index that is already durable, so that neither CheckQuorum nor
 * reads wait for the follower's disk.
 *
 * Under ACK async no client waits for followers, so a follower acknowledges the entries
 * of a few milliseconds together. Acknowledging each append would double the number of
 * messages. A leader that needs a prompt reply starts a read round; see raft_expedite_commit(). */
#include "base/minmax.h"
#include "base/mutation.h"
#include "replication/raft/raft_state.h"
#include "replication/raft/timing.h"

#include <string.h>

/* Returns true if the append is well formed: its indexes are consecutive, its terms do
 * not decrease or exceed the message's term, and its entries are valid. */
static bool is_valid_append(const struct raft_msg *msg)
{
    struct term before = msg->log_term;

    if (msg->index.v > UINT64_MAX / 2 || before.v > msg->term.v) return false;
    for (uint32_t i = 0; i < msg->n_entries; i++) {
        const struct raft_entry *e = &msg->entries[i];
        struct raft_config config;
        if (e->index.v != msg->index.v + 1 + i) return false;
        if (e->term.v < before.v || e->term.v > msg->term.v) return false;
        if (e->kind < RAFT_NOOP || e->kind > RAFT_CONFIG) return false;
        if (e->kind == RAFT_CONFIG && !raft_config_decode(e->payload, &config)) return false;
        before = e->term;
    }
    return true;
}

/* Rejects an AppendEntries request that failed the consistency check. The reply includes
 * a hint for the leader's next attempt: this replica's last entry, at or before
 * prevLogIndex, whose term is at most prevLogTerm. The hint is never below the commit
 * index, because every leader has the committed entries. */
static void reject_append(struct raft *raft, const struct raft_msg *msg)
{
    struct log_index hint = raft_log_find_conflict_by_term(&raft->log, msg->index, msg->log_term);

    hint = raft_trust_verifiable_index(raft, hint);
    if (hint.v < raft->commit.v) hint = raft->commit;
    raft->follower.ack.reject = true;
    raft->follower.ack.rejected_index = msg->index;
    raft->follower.ack.hint = hint;
    raft->follower.ack.hint_term = raft_log_term(&raft->log, hint);
}

/* ---- a leader that lacks committed entries ---- */

/* Returns true if this replica gives up its committed entries when they conflict with the leader's
 * log: after a forced failover, or once such a leader has kept its quorum without this replica. */
static bool yields_to_leader(const struct raft *raft)
{
    return !raft_has_entry_in_epoch(raft) ||
           (raft->divergence.term.v == raft->state.term.v && raft->divergence.is_confirmed);
}

/* Handles a conflict with the leader's log at or below the commit index, and returns whether this
 * replica has diverged.
 *
 * Without a forced failover, a server must have forgotten entries, and the group has two histories.
 * The leader's history may be that of a minority, and a majority that discarded its replicas could
 * not be repaired. So this replica first ignores the leader, which loses its quorum in that
 * case. */
static bool check_divergence(struct raft *raft)
{
    if (yields_to_leader(raft)) {
        raft->is_diverged = true;
    } else if (!IS_MUTANT(raft->settings.mutant, conflict_ignored)) {
        raft->divergence = (struct raft_divergence){.term = raft->state.term};
        raft->follower.verified.v = 0;
        raft_step_down(raft);
    }
    return raft->is_diverged;
}

/* Returns true while this replica ignores the sender of `msg`, as check_divergence() describes. The
 * time is measured on the leader's clock, so delayed messages do not count. */
static bool ignores_leader(struct raft *raft, const struct raft_msg *msg)
{
    enum { IGNORED_TIMEOUTS = 2 }; /* CheckQuorum needs one election timeout. */
    struct raft_divergence *d = &raft->divergence;

    if (LIKELY(d->term.v != msg->term.v) || d->is_confirmed) return false;
    if (d->ignored_since_ns == 0) d->ignored_since_ns = msg->sent_ns;
    d->is_confirmed = msg->sent_ns >=
                      d->ignored_since_ns + IGNORED_TIMEOUTS * raft_election_timeout_ns(raft);
    return !d->is_confirmed;
}

/* Handles a conflict with the leader's log at or below the commit index. The logs agree up to
 * `last_match`. If this replica has diverged, the entries after that index are reported as
 * discarded. */
static void on_committed_conflict(struct raft *raft, struct log_index last_match)
{
    if (!check_divergence(raft)) return;
    raft_save_discarded(raft, last_match);
    raft->divergence.is_point_known = true;
    if (last_match.v + 1 >= raft->log.first_in_memory.v) return;
    raft->divergence.from.v = (last_match.v > raft->log.base.v ? last_match.v : raft->log.base.v) +
                              1;
    raft->divergence.upto.v = raft->log.first_in_memory.v - 1;
}

/* Handles a conflict whose first index cannot be found, because that part of our log or of
 * the leader's log has been compacted. */
static void on_compacted_conflict(struct raft *raft)
{
    raft->divergence.is_point_unknown = check_divergence(raft);
}

void raft_on_conflicting_snapshot(struct raft *raft)
{
    on_compacted_conflict(raft);
}

/* Rejects an AppendEntries request whose prevLogIndex conflicts with a committed entry. Unlike
 * reject_append(), this function lets the hint (the index that the leader should try next) go below
 * the commit index. The leader then probes backward to the last matching entry, which shows exactly
 * which entries are lost. */
static void reject_append_below_commit(struct raft *raft, const struct raft_msg *msg)
{
    const struct log_index below = {msg->index.v - 1};

    raft->follower.ack.reject = true;
    raft->follower.ack.rejected_index = msg->index;
    raft->follower.ack.hint = raft_log_find_conflict_by_term(&raft->log, below, msg->log_term);
    raft->follower.ack.hint_term = raft_log_term(&raft->log, raft->follower.ack.hint);
}

/* ---- appending ---- */

/* Compares the `n` `entries`, which start at index prev + 1, with our log. Returns the
 * index up to which they match, which is `prev` if the first entry differs. */
static struct log_index find_last_match(const struct raft *raft, struct log_index prev,
                                        const struct raft_entry *entries, uint32_t n)
{
    uint32_t i = 0;

    while (i < n && raft_log_term(&raft->log, entries[i].index).v == entries[i].term.v)
        i++;
    return (struct log_index){prev.v + i};
}

/* Rejects an AppendEntries request that passed the consistency check but whose entries do
 * not fit in memory. The reply gives the request's last index as the rejected
 * prevLogIndex. To the leader this looks as if the request had been lost and the next
 * request rejected, so the leader sends the entries again. */
static void reject_append_no_memory(struct raft *raft, const struct raft_msg *msg)
{
    reject_append(raft, &(struct raft_msg){
                            .index = {msg->index.v + msg->n_entries},
                            .log_term = raft_log_term(&raft->log, msg->index),
                        });
}

/* Adds the leader's entries to the log [RAFT 5.3]. Entries that are already present are
 * skipped, and the first conflicting entry truncates the log. Returns false, without
 * truncating, if the conflict is at or below the commit index. */
static bool append_leader_entries(struct raft *raft, struct log_index prev,
                                  const struct raft_entry *entries, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++) {
        const struct log_index at = {prev.v + 1 + i};
        if (at.v <= raft->log.last.v) {
            if (raft_log_term(&raft->log, at).v == entries[i].term.v) continue;
            if (IS_MUTANT(raft->settings.mutant, no_truncate)) continue;
            if (at.v <= raft->commit.v) return false;
            raft_truncate_log(raft, (struct log_index){at.v - 1});
        }
        raft_append_entry(raft, entries[i].kind, entries[i].term, entries[i].payload,
                          entries[i].block);
    }
    return true;
}

/* Records that the log matches the leader's up to `upto`, advances the commit index, and
 * schedules an acknowledgement. */
static void accept_append(struct raft *raft, const struct raft_msg *msg, struct log_index upto)
{
    if (upto.v > raft->follower.verified.v) raft->follower.verified = upto;
    /* Commit only up to `verified`, the index up to which our log is known to match the
     * leader's log. After a forced failover, `verified` restarts at 0 and can be below
     * our commit index. */
    const uint64_t known = msg->commit.v < raft->follower.verified.v ? msg->commit.v
                                                                     : raft->follower.verified.v;
    if (known > raft->commit.v) raft->commit.v = known;
    /* A leader that has committed an entry of its own term knows the true commit index, and only
     * committed entries were applied. So `applied_before_restart`, which is an upper bound, can be
     * lowered to the leader's commit index. */
    if (msg->commit.v < raft->applied_before_restart.v &&
        raft_log_term(&raft->log, msg->commit).v == msg->term.v)
        raft->applied_before_restart = msg->commit;
    raft->follower.ack.accept = true;
    raft->follower.ack.has_large_entry |= msg->n_entries > 0 && msg->entries[0].block != NULL;
    if (raft->follower.ack.reject &&
        raft->follower.ack.rejected_index.v <= raft->follower.verified.v)
        raft->follower.ack.reject = false;
    if (msg->flags & RAFT_REPAIRED) raft_trust_apply_event(raft, RAFT_TRUST_ON_REPAIRED);
}

static void record_read_round(struct raft *raft, const struct raft_msg *msg)
{
    struct raft_pending_ack *ack = &raft->follower.ack;

    if (!ack->accept && !ack->reject) *ack = (struct raft_pending_ack){0};
    if (msg->n_entries == 0 || msg->round > raft->follower.round_seen) ack->is_urgent = true;
    if (msg->round > raft->follower.round_seen) raft->follower.round_seen = msg->round;
    if (msg->round > ack->round) ack->round = msg->round;
    if (msg->sent_ns > ack->sent_ns) ack->sent_ns = msg->sent_ns;
    ack->flags |= msg->flags & RAFT_LEASE;
}

/* ---- staleness of the follower's state (see raft.h) ---- */

static void record_echo(struct raft *raft, const struct raft_msg *msg)
{
    const uint64_t newest = raft->staleness.n_echoes > 0
                                ? raft->staleness.echoes[raft->staleness.n_echoes - 1].at_ns
                                : raft->staleness.current_as_of_ns;

    /* `last` is 0 until the leader has received a reply, which a full disk can prevent. */
    raft->staleness.leader_last.v = max_u64(raft->staleness.leader_last.v,
                                            max_u64(msg->last.v, msg->commit.v));
    if (msg->echo_ns <= newest || msg->echo_ns > raft->now.ns) return;
    /* Store the timestamp that the leader echoed, together with the leader's last log
     * index. Once that index is applied, our state is known to be at least as recent as
     * the timestamp. If the array is full, replace the newest timestamp. Dropping the
     * oldest instead could keep a slow follower from ever reaching the index of any
     * stored timestamp. */
    if (raft->staleness.n_echoes == RAFT_ECHOES_MAX) raft->staleness.n_echoes--;
    raft->staleness.echoes[raft->staleness.n_echoes++] = (struct raft_echo){msg->echo_ns,
                                                                            msg->last};
    raft_update_staleness(raft);
}

void raft_update_staleness(struct raft *raft)
{
    uint32_t n = 0;

    while (n < raft->staleness.n_echoes && raft->staleness.echoes[n].last.v <= raft->applied.v)
        raft->staleness.current_as_of_ns = raft->staleness.echoes[n++].at_ns;
    if (n == 0) return;
    raft->staleness.n_echoes -= n;
    memmove(raft->staleness.echoes, raft->staleness.echoes + n,
            raft->staleness.n_echoes * sizeof *raft->staleness.echoes);
}

/* Returns true if this follower has memory for more log entries. Returns false if the
 * in-memory log is over its limit and committed entries are still waiting to be applied.
 * New entries are then rejected, and the leader resends them.
 *
 * Applied entries normally fill the log up to log_bytes_max. The limit therefore has a margin for
 * the appends in flight. Without it, a lagging follower would accept one append per round trip. */
static bool has_log_space(const struct raft *raft)
{
    const uint64_t cache_bytes = raft->settings.log_bytes_max;
    const uint64_t margin_bytes = min_u64(cache_bytes, raft->settings.inflight_bytes_max);

    return raft->log.bytes <= cache_bytes + margin_bytes || raft->applied.v == raft->commit.v;
}

/* Returns true unless the leader may lack entries that this replica has compacted. */
static bool leader_has_compacted_entries(const struct raft *raft)
{
    return !yields_to_leader(raft) || raft->follower.has_leader_snapshot;
}

/* Returns true if `msg`, which starts below log.base, shows that the leader has another entry at
 * log.base. Terms never decrease within a log. */
static bool conflicts_with_base(const struct raft *raft, const struct raft_msg *msg)
{
    const uint64_t n = min_u64(msg->n_entries, raft->log.base.v - msg->index.v);
    const struct term term = n > 0 ? msg->entries[n - 1].term : msg->log_term;

    return term.v > raft->log.base_term.v ||
           (msg->index.v + n == raft->log.base.v && term.v != raft->log.base_term.v);
}

void raft_handle_append(struct raft *raft, const struct raft_msg *msg)
{
    const struct raft_entry *entries = msg->entries;
    struct log_index prev = msg->index;
    uint32_t n = has_log_space(raft) ? msg->n_entries : 0;

    if (!is_valid_append(msg)) {
        raft->counts.ignored++;
        return;
    }
    if (ignores_leader(raft, msg)) return;
    raft_on_leader_contact(raft, msg);
    if (raft->is_diverged) return;
    record_read_round(raft, msg);
    record_echo(raft, msg);
    if (msg->flags & RAFT_NEEDS_REPAIR) raft_trust_apply_event(raft, RAFT_TRUST_ON_LOSS_DETECTED);

    if (prev.v < raft->log.base.v &&
        (!leader_has_compacted_entries(raft) || conflicts_with_base(raft, msg))) {
        on_compacted_conflict(raft);
        return;
    }
    /* Skip the entries that we have already compacted (up to log.base). They are
     * committed and therefore match the leader's entries. */
    if (prev.v < raft->log.base.v) {
        const uint64_t skip = raft->log.base.v - prev.v;
        if (n <= skip) {
            accept_append(raft, msg, raft->log.base);
            return;
        }
        entries += skip;
        n -= (uint32_t)skip;
        prev = raft->log.base;
    } else if (prev.v > raft->log.last.v || raft_log_term(&raft->log, prev).v != msg->log_term.v) {
        if (prev.v > raft->commit.v)
            reject_append(raft, msg);
        else if (prev.v > raft->log.base.v && yields_to_leader(raft))
            reject_append_below_commit(raft, msg);
        else
            on_compacted_conflict(raft);
        return;
    } else if (raft_trust_verifiable_index(raft, prev).v < prev.v) {
        reject_append(raft, msg);
        return;
    }
    if (!append_leader_entries(raft, prev, entries, n)) {
        on_committed_conflict(raft, find_last_match(raft, prev, entries, n));
        return;
    }
    accept_append(raft, msg, (struct log_index){prev.v + n});
    if (n == 0 && msg->n_entries > 0) reject_append_no_memory(raft, msg);
    if (msg->flags & RAFT_IDLE) raft_follower_try_become_idle(raft, msg);
}

/* ---- snapshots ---- */

void raft_handle_snapshot(struct raft *raft, const struct raft_msg *msg)
{
    const bool matches_log = raft_log_term(&raft->log, msg->index).v == msg->log_term.v;

    if (ignores_leader(raft, msg)) return;
    raft_on_leader_contact(raft, msg);
    if (raft->is_diverged) return;
    raft->follower.offered_snapshot.index = msg->index;
    raft->follower.offered_snapshot.term = msg->log_term;
    /* The leader may lack entries that we have committed. If its snapshot does not match our log,
     * the snapshot may replace such entries, and there is no way to find out which ones. */
    if (yields_to_leader(raft) && raft->commit.v > 0 && !matches_log) {
        on_compacted_conflict(raft);
        return;
    }
    if (msg->index.v > raft->commit.v) return;

    /* This replica has already committed everything in the snapshot. Acknowledge our
     * position, so that the leader continues from there. */
    record_read_round(raft, &(struct raft_msg){.n_entries = 1});
    raft->follower.ack.accept = true;
}

bool raft_should_accept_snapshot(const struct raft *raft, const struct raft_msg *msg)
{
    return msg->kind == RAFT_SNAPSHOT && raft->role == RAFT_FOLLOWER &&
           msg->term.v == raft->state.term.v && msg->from.v == raft->leader.v &&
           msg->index.v > raft->commit.v && !raft->is_diverged;
}

/* The entries after the snapshot are kept only if the log contains the snapshot's last
 * entry, with the same index and term [RAFT 7]. Otherwise they come from a conflicting
 * history, and keeping them would make this replica reject every later append. */
void raft_on_snapshot_installed(struct raft *raft, const struct raft_event *event)
{
    const bool matches_log = event->index.v <= raft->log.last.v &&
                             raft_log_term(&raft->log, event->index).v == event->term.v;

    check(event->config != NULL);
    if (event->index.v <= raft->applied.v || event->index.v <= raft->log.base.v) return;
    if (!matches_log && (raft->role == RAFT_LEADER || event->index.v <= raft->commit.v)) {
        raft->counts.ignored++;
        return;
    }
    if (matches_log)
        raft_log_compact(&raft->log, event->index);
    else
        raft_reset_log(raft, event->index, event->term);
    raft_membership_on_snapshot(raft, event->config);
    raft->applied = event->index;
    if (raft->commit.v < event->index.v) raft->commit = event->index;
    /* A snapshot that arrived before a forced failover may be installed after it. Such a
     * snapshot may differ from the new leader's log, and must not be acknowledged. */
    raft->follower.has_leader_snapshot = raft->follower.offered_snapshot.index.v ==
                                             event->index.v &&
                                         raft->follower.offered_snapshot.term.v == event->term.v;
    if (leader_has_compacted_entries(raft) && raft->follower.verified.v < event->index.v)
        raft->follower.verified = event->index;
    if (raft->durable.v < event->index.v) raft->durable = event->index;
    if (raft->disk.first_unwritten.v > 0 && raft->disk.first_unwritten.v <= event->index.v)
        raft->disk.first_unwritten.v = event->index.v < raft->log.last.v ? event->index.v + 1 : 0;
    if (raft->role == RAFT_FOLLOWER && raft->leader.v != 0) {
        record_read_round(raft, &(struct raft_msg){.n_entries = 1});
        raft->follower.ack.accept = true;
    }
}

/* ---- replies to the leader ---- */

static void emit_ack(struct raft *raft, struct log_index match, uint64_t write_seq)
{
    const struct raft_pending_ack *ack = &raft->follower.ack;

    *raft_emit_message(raft) = (struct raft_msg){
        .kind = RAFT_APPEND_REPLY,
        .flags = ack->flags,
        .to = raft->leader,
        .term = raft->state.term,
        .index = match,
        .log_term = raft_log_term(&raft->log, match),
        .round = ack->round,
        .sent_ns = ack->sent_ns,
        .echo_ns = raft->now.ns,
        .after_write_seq = write_seq,
    };
}

static void emit_rejection(struct raft *raft)
{
    const struct raft_pending_ack *ack = &raft->follower.ack;

    *raft_emit_message(raft) = (struct raft_msg){
        .kind = RAFT_APPEND_REPLY,
        .flags = ack->flags | RAFT_REJECT,
        .to = raft->leader,
        .term = raft->state.term,
        .index = ack->rejected_index,
        .log_term = ack->hint_term,
        .commit = ack->hint,
        .round = ack->round,
        .sent_ns = ack->sent_ns,
        .echo_ns = raft->now.ns,
    };
}

/* Returns true if this follower may delay its AppendEntries reply, to acknowledge several
 * requests together. That is allowed only in a keyspace with the option ACK async, where
 * no client waits for followers. */
static bool may_delay_ack(const struct raft *raft)
{
    if (raft->follower.ack.is_urgent || raft->follower.ack.reject ||
        raft->follower.ack.has_large_entry)
        return false;
    return raft->now.ns < raft->follower.ack_sent_at.ns + RAFT_DELAYED_ACK_NS &&
           raft->follower.verified.v < raft->follower.ack_sent_index.v + RAFT_DELAYED_ACK_ENTRIES &&
           raft_is_ack_async(raft);
}

/* Returns the latest time at which this follower must send an AppendEntries reply that it
 * has delayed for batching. The limit is three times the usual delay (RAFT_DELAYED_ACK_NS),
 * so that normally the next request triggers the reply before the timer does. A timer
 * shorter than one kernel tick would cost as much CPU time as the message that the delay
 * saves. */
struct instant raft_delayed_ack_deadline(const struct raft *raft)
{
    return (struct instant){raft->follower.ack.accept
                                ? raft->follower.ack_sent_at.ns + 3 * RAFT_DELAYED_ACK_NS
                                : UINT64_MAX};
}

/* This function must run after output_disk_write(), which assigns a sequence number to this
 * iteration's disk write. The acknowledgement carries that number, so that it is sent only once the
 * write is durable. */
void raft_follower_send_reply(struct raft *raft)
{
    const struct raft_pending_ack *ack = &raft->follower.ack;

    if (raft->role == RAFT_FOLLOWER && raft->leader.v != 0 && ack->accept) {
        if (may_delay_ack(raft)) return;
        raft->follower.ack_sent_at = raft->now;
        raft->follower.ack_sent_index = raft->follower.verified;
        const uint64_t mark = raft_write_seq_for_index(raft, raft->follower.verified);
        if (IS_MUTANT(raft->settings.mutant, ack_before_durable)) {
            emit_ack(raft, raft->follower.verified, 0);
        } else {
            if (mark > 0 && ack->is_urgent) emit_ack(raft, raft->durable, 0);
            emit_ack(raft, raft->follower.verified, mark);
        }
    }
    if (raft->role == RAFT_FOLLOWER && raft->leader.v != 0 && ack->reject) emit_rejection(raft);
    raft->follower.ack = (struct raft_pending_ack){0};
}
