/* SPDX-License-Identifier: Apache-2.0 */
/* The leader's side of Raft: log replication, commitment [RAFT 5.3, 5.4.2] and leadership
 * transfer [THESIS 3.10].
 *
 * For each follower, the leader is in one of three states (enum raft_progress_state):
 *
 *                append accepted               next entry was compacted
 *       PROBE ───────────────────► PIPELINE ───────────────────────────► SNAPSHOT
 *         ▲ ▲   rejected or lost       │                                    │
 *         │ └──────────────────────────┘      snapshot transfer ended       │
 *         └─────────────────────────────────────────────────────────────────┘
 *
 * In PIPELINE, a heartbeat is an empty append whose prevLogIndex is the last entry sent.
 * The follower rejects that heartbeat if any earlier append was lost, so the leader
 * detects losses without a timer per message. In PROBE, the heartbeat repeats the
 * probe. */
#include "base/minmax.h"
#include "base/mutation.h"
#include "replication/raft/raft_state.h"
#include "replication/raft/timing.h"

#include <string.h>

/* Under ACK all, writes start to wait for a new member once the member is at most this
 * many entries behind. The member receives the remaining entries quickly, so client
 * replies are delayed only briefly. */
enum { NEARLY_CAUGHT_UP_ENTRIES = 1000 };

static void inflight_clear(struct raft_progress *peer)
{
    peer->inflight_head = peer->inflight_count = 0;
    peer->inflight_bytes = 0;
    peer->large_index.v = 0;
}

/* Returns true if an append of this size is "large", meaning a single entry above
 * append_bytes_max. The transport sends a large append in fragments, and smaller messages
 * can overtake the fragments. */
static bool is_large_append(const struct raft *raft, uint64_t bytes)
{
    return bytes > raft->settings.append_bytes_max;
}

/* Returns how many bytes of entries the connection to the peer can accept now. 0 means that earlier
 * appends are still queued, so a heartbeat would overtake them. */
static uint64_t send_buffer_space(const struct raft *raft, const struct raft_progress *peer)
{
    return backpressure_allowed_bytes(&raft->settings.backpressure, peer->id);
}

static bool is_large_append_in_flight(const struct raft_progress *peer)
{
    return peer->large_index.v > peer->match.v;
}

static uint32_t inflight_limit(const struct raft *raft, const struct raft_progress *peer)
{
    return raft_inflight_max(raft, rtt_estimate_ns(raft->settings.rtts, peer->id));
}

static bool inflight_has_space(const struct raft *raft, const struct raft_progress *peer)
{
    return (peer->inflight_count < raft->settings.inflight_max ||
            peer->inflight_count < inflight_limit(raft, peer)) &&
           (peer->inflight_count == 0 || peer->inflight_bytes < raft->settings.inflight_bytes_max);
}

/* Doubles the capacity of the inflight window, up to its limit. Windows start small
 * because most groups rarely have much to send. */
static void inflight_grow(struct raft *raft, struct raft_progress *peer)
{
    const uint32_t before = peer->inflight_cap;
    const uint32_t limit = inflight_limit(raft, peer);
    const uint32_t cap = before == 0 ? (limit < 4 ? limit : 4)
                                     : (2 * before < limit ? 2 * before : limit);
    struct raft_inflight *ring = mem_alloc(raft->mem, cap * sizeof *ring);

    for (uint32_t i = 0; i < peer->inflight_count; i++)
        ring[i] = peer->inflight[(peer->inflight_head + i) % before];
    mem_free(raft->mem, peer->inflight, before * sizeof *ring);
    peer->inflight = ring;
    peer->inflight_cap = cap;
    peer->inflight_head = 0;
}

static void inflight_add(struct raft *raft, struct raft_progress *peer, struct log_index last,
                         uint64_t bytes)
{
    if (peer->inflight_count == peer->inflight_cap) inflight_grow(raft, peer);

    const uint32_t at = (peer->inflight_head + peer->inflight_count) % peer->inflight_cap;
    peer->inflight[at] = (struct raft_inflight){last, bytes};
    peer->inflight_count++;
    peer->inflight_bytes += bytes;
}

/* Removes the appends up to the match index from the inflight window. An acknowledgement
 * covers all earlier appends too. */
static void inflight_release_acked(struct raft_progress *peer)
{
    while (peer->inflight_count > 0 &&
           peer->inflight[peer->inflight_head].last.v <= peer->match.v) {
        peer->inflight_bytes -= peer->inflight[peer->inflight_head].bytes;
        peer->inflight_head = (peer->inflight_head + 1) % peer->inflight_cap;
        peer->inflight_count--;
    }
}

static void set_progress_state(struct raft_progress *peer, enum raft_progress_state state)
{
    peer->state = state;
    peer->probe_sent = false;
    inflight_clear(peer);
}

void raft_progress_become_probe(struct raft_progress *peer, uint64_t next)
{
    set_progress_state(peer, RAFT_PROGRESS_PROBE);
    peer->next.v = max_u64(next, peer->match.v + 1);
}

void raft_progress_reset(struct raft *raft, struct raft_progress *peer)
{
    const struct raft_progress old = *peer;

    raft->n_snapshotting -= old.snapshotting;
    *peer = (struct raft_progress){
        .id = old.id,
        .voter = old.voter,
        .learner = old.learner,
        .is_disconnected = old.is_disconnected,
        .inflight = old.inflight,
        .inflight_cap = old.inflight_cap,
        .next = {raft->log.last.v + 1},
        /* Treat the peer as if it had just replied, so that it has a full election
         * timeout before it counts as unreachable. */
        .last_contact = raft->now,
    };
}

void raft_become_leader(struct raft *raft, const struct raft_config *forced)
{
    raft->role = RAFT_LEADER;
    raft->leader = raft->settings.self;
    raft->election.leader_lost = false;
    raft->leadership.since = raft->now;
    raft_idle_record_activity(raft);
    raft->read.lease_disabled = raft->read.lease_used = false;
    raft->read.confirmed_round = raft->read.awaited_round = raft->read.round;
    raft->read.round_wanted = true;
    raft->leadership.uncommitted_bytes = raft->leadership.uncommitted_block_bytes = 0;
    raft->leadership.accounted_index = raft->leadership.acked = raft->commit;
    raft->counts.power_losses += raft->state.trust == RAFT_TRUST_REBOOTED &&
                                 raft_won_only_by_unanimity(raft);
    raft_trust_apply_event(raft,
                           forced != NULL ? RAFT_TRUST_ON_FORCED_FAILOVER : RAFT_TRUST_ON_ELECTED);
    for (uint32_t i = 0; i < raft->n_peers; i++)
        raft_progress_reset(raft, &raft->peers[i]);
    for (uint64_t at = raft->commit.v + 1; at <= raft->log.last.v; at++) {
        const struct raft_entry *entry = raft_log_entry(&raft->log, (struct log_index){at});
        if (entry == NULL) continue;
        raft->leadership.uncommitted_bytes += raft_log_entry_bytes(entry->payload);
        if (entry->block != NULL) raft->leadership.uncommitted_block_bytes += entry->payload.len;
    }
    /* The configuration must be the epoch's first entry. Any entry of the epoch lets a replica
     * campaign, and with the old configuration that replica could become a second leader. */
    if (forced != NULL) raft_force_config(raft, forced);
    raft->leadership.noop_index = raft_append_entry(raft, RAFT_NOOP, raft->state.term,
                                                    (struct bytes){NULL, 0}, NULL);
}

/* ---- replies from followers ---- */

static void on_append_rejected(struct raft *raft, struct raft_progress *peer,
                               const struct raft_msg *msg)
{
    if (peer->state == RAFT_PROGRESS_SNAPSHOT) return;
    if (peer->state == RAFT_PROGRESS_PROBE && msg->index.v + 1 != peer->next.v) return;
    if (peer->state == RAFT_PROGRESS_PIPELINE && msg->index.v <= peer->match.v) return;

    /* The rejection contains a hint: the index (msg->commit) and term (msg->log_term) of
     * the follower's last entry that could match our log. Our entries with a higher term
     * cannot match at or below the hint, so continue from our last entry with at most
     * that term. This skips whole terms instead of one entry per round trip [RAFT
     * 5.3]. */
    const uint64_t refused = msg->index.v > 0 ? msg->index.v - 1 : 0;
    const struct log_index hint = {min_u64(msg->commit.v, refused)};
    const struct log_index last_match = raft_log_find_conflict_by_term(&raft->log, hint,
                                                                       msg->log_term);
    raft_progress_become_probe(peer, (hint.v < raft->log.base.v ? hint.v : last_match.v) + 1);
}

/* Returns true if `msg` acknowledges an entry that this log lacks. A follower acknowledges its
 * committed entries without comparing them. See "Undetected loss" in trust.h. */
static bool acknowledges_unknown_entry(const struct raft *raft, const struct raft_msg *msg)
{
    const struct term ours = raft_log_term(&raft->log, msg->index);

    return msg->index.v > raft->log.last.v ||
           (ours.v != 0 && msg->log_term.v != 0 && ours.v != msg->log_term.v);
}

static void on_append_accepted(struct raft *raft, struct raft_progress *peer,
                               const struct raft_msg *msg)
{
    if (UNLIKELY(acknowledges_unknown_entry(raft, msg))) {
        /* A probe at that entry shows the conflict to the follower. */
        const uint64_t next = min_u64(msg->index.v, raft->log.last.v) + 1;
        if (peer->state != RAFT_PROGRESS_PIPELINE && peer->next.v != next)
            raft_progress_become_probe(peer, next);
        raft->counts.ignored++;
        return;
    }
    if (msg->index.v > peer->match.v) {
        peer->match = msg->index;
        peer->match_advanced_at = raft->now;
    }
    if (peer->is_catching_up && peer->repair == RAFT_REPAIR_NONE &&
        peer->match.v + rtt_window(NEARLY_CAUGHT_UP_ENTRIES, RAFT_APPENDS_PER_SECOND,
                                   rtt_estimate_ns(raft->settings.rtts, peer->id)) >=
            raft->log.last.v) {
        peer->is_catching_up = false;
        peer->caught_up_index = raft->log.last;
    }
    peer->next.v = max_u64(peer->next.v, peer->match.v + 1);
    inflight_release_acked(peer);
    switch (peer->state) {
    case RAFT_PROGRESS_PIPELINE: break;
    case RAFT_PROGRESS_SNAPSHOT:
    case RAFT_PROGRESS_PROBE:
        if (peer->match.v < raft->log.base.v) return;
        set_progress_state(peer, RAFT_PROGRESS_PIPELINE);
        peer->next.v = peer->match.v + 1;
        break;
    }
}

/* Stores the timestamp that the next append echoes, which confirms that the peer is up to date. An
 * idle leader may have been deposed long ago, so after waking it first waits for a quorum. */
static void record_echo(struct raft *raft, struct raft_progress *peer, uint64_t echo_ns)
{
    struct instant *woke_at = &raft->leadership.woke_at;

    if (woke_at->ns != 0 && raft_quorum_value(raft, RAFT_QUORUM_REPLY) <= woke_at->ns) return;
    woke_at->ns = 0;
    peer->echo_ns = echo_ns;
}

void raft_handle_append_reply(struct raft *raft, const struct raft_msg *msg)
{
    struct raft_progress *peer = raft_find_progress(raft, msg->from);

    if (peer == NULL || raft->role != RAFT_LEADER) return;
    if (msg->round > raft->read.round || msg->sent_ns > raft->now.ns) {
        raft->counts.ignored++;
        return;
    }
    raft_repair_on_reply(raft, peer, msg);
    peer->is_disconnected = false;
    peer->last_contact = peer->replied_at = raft->now;
    if (msg->echo_ns != 0) record_echo(raft, peer, msg->echo_ns);
    peer->round_acked = max_u64(peer->round_acked, msg->round);
    if (msg->flags & RAFT_LEASE) peer->lease_start_ns = max_u64(peer->lease_start_ns, msg->sent_ns);
    if (msg->kind != RAFT_APPEND_REPLY) return;
    if (msg->flags & RAFT_REJECT)
        on_append_rejected(raft, peer, msg);
    else
        on_append_accepted(raft, peer, msg);
}

void raft_leader_on_peer_lost(struct raft *raft, struct server_id id)
{
    struct raft_progress *peer = raft_find_progress(raft, id);

    if (peer == NULL || raft->role != RAFT_LEADER) return;
    raft_repair_on_peer_lost(raft, peer);
    if (peer->state == RAFT_PROGRESS_PIPELINE) raft_progress_become_probe(peer, peer->match.v + 1);
    peer->n_reads = 0;
    /* echo_ns is a time on the peer's clock, which our messages echo. The peer may have
     * restarted, which resets that clock, so stop echoing the old value. */
    peer->echo_ns = 0;
}

/* ---- snapshots, and entries loaded from disk ---- */

static void request_snapshot(struct raft_progress *peer)
{
    if (peer->state != RAFT_PROGRESS_SNAPSHOT) set_progress_state(peer, RAFT_PROGRESS_SNAPSHOT);
    if (peer->snapshotting) return;
    peer->snapshot_wanted = true;
}

void raft_leader_on_snapshot_ready(struct raft *raft, const struct raft_event *event)
{
    struct raft_progress *peer = raft_find_progress(raft, event->peer);

    if (peer == NULL || raft->role != RAFT_LEADER || !peer->snapshotting) return;
    peer->snapshot_ready = true;
    peer->snapshot_index = event->index;
}

/* Handles the end of a snapshot transfer to a follower. After a successful transfer, the
 * leader probes the follower's log starting at the snapshot's index. After a failed
 * transfer, the next attempt waits for one heartbeat interval. */
void raft_leader_on_snapshot_sent(struct raft *raft, const struct raft_event *event)
{
    struct raft_progress *peer = raft_find_progress(raft, event->peer);

    if (peer == NULL || raft->role != RAFT_LEADER || !peer->snapshotting) return;
    if (peer->state == RAFT_PROGRESS_SNAPSHOT) {
        const bool arrived = event->ok && peer->snapshot_ready &&
                             peer->snapshot_index.v <= raft->log.last.v;
        raft_progress_become_probe(peer, arrived ? peer->snapshot_index.v + 1 : peer->match.v + 1);
        if (!arrived) peer->snapshot_retry_at.ns = raft->now.ns + raft->settings.heartbeat_ns;
    }
    peer->snapshotting = peer->snapshot_ready = false;
    raft->n_snapshotting--;
}

static void copy_loaded_entries(struct raft *raft, const struct raft_entry *entries, uint32_t n)
{
    block_unref(raft->loader.block);
    raft->loader.block = NULL;
    raft->loader.bytes.len = 0;
    /* Ensure a non-NULL pointer even if all payloads are empty. */
    buf_reserve(&raft->loader.bytes, 1);
    for (uint32_t i = 0; i < n; i++)
        buf_put(&raft->loader.bytes, entries[i].payload.at, entries[i].payload.len);

    const uint8_t *at = raft->loader.bytes.at;
    if (raft->loader.bytes.len >= BLOCK_BYTES_MIN)
        raft->loader.block = block_from_buf(&raft->loader.bytes);
    for (uint32_t i = 0; i < n; i++) {
        raft->loader.entries[i] = entries[i];
        raft->loader.entries[i].payload.at = at;
        raft->loader.entries[i].block = entries[i].payload.len >= BLOCK_BYTES_MIN
                                            ? raft->loader.block
                                            : NULL;
        at += raft->loader.entries[i].payload.len;
    }
    raft->loader.n_entries = n;
}

void raft_leader_on_entries_loaded(struct raft *raft, const struct raft_event *event)
{
    const struct raft_load requested = raft->loader.request;
    uint32_t n = 0;

    if (!raft->loader.is_loading) return;
    raft->loader.is_loading = false;
    if (raft->role != RAFT_LEADER) return;
    while (n < event->n_entries) {
        const struct raft_entry *e = &event->entries[n];
        if (e->index.v != requested.from.v + n || e->index.v > requested.upto.v ||
            e->term.v != raft_log_term(&raft->log, e->index).v)
            break;
        n++;
    }
    raft->loader.n_entries = 0;
    /* The entries that a lagging follower needs are no longer on disk, or their terms on
     * disk differ from those in our log. The follower needs a snapshot instead. */
    if (n == 0) {
        struct raft_progress *peer = raft_find_progress(raft, raft->loader.peer);
        if (peer != NULL && peer->next.v < raft->log.first_in_memory.v) request_snapshot(peer);
        return;
    }
    if (raft->loader.entries_cap < n) {
        raft->loader.entries = mem_resize(raft->mem, raft->loader.entries,
                                          raft->loader.entries_cap * sizeof *raft->loader.entries,
                                          n * sizeof *raft->loader.entries);
        raft->loader.entries_cap = n;
    }
    copy_loaded_entries(raft, event->entries, n);
}

static void request_entries_from_disk(struct raft *raft, const struct raft_progress *peer)
{
    if (raft->loader.is_loading || raft->loader.is_wanted) return;

    raft->loader.request = (struct raft_load){
        .from = peer->next,
        .upto = {raft->log.first_in_memory.v - 1},
        .bytes_max = raft->settings.append_bytes_max,
    };
    raft->loader.peer = peer->id;
    raft->loader.is_wanted = true;
}

/* Returns the consecutive entries starting at `from` that are in memory or were loaded
 * from disk, and sets *n to their number. Returns NULL if there are none. */
static const struct raft_entry *sendable_entries(const struct raft *raft, struct log_index from,
                                                 uint64_t *n)
{
    if (from.v >= raft->log.first_in_memory.v) return raft_log_slice(&raft->log, from, n);
    if (raft->loader.n_entries > 0 && from.v >= raft->loader.entries[0].index.v &&
        from.v < raft->loader.entries[0].index.v + raft->loader.n_entries) {
        const uint64_t at = from.v - raft->loader.entries[0].index.v;
        *n = raft->loader.n_entries - at;
        return &raft->loader.entries[at];
    }
    *n = 0;
    return NULL;
}

/* ---- sending ---- */

static void emit_append(struct raft *raft, struct raft_progress *peer, struct log_index prev,
                        const struct raft_entry *entries, uint32_t n)
{
    uint8_t flags = 0;

    if (raft->read.lease_used) flags |= RAFT_LEASE;
    if (peer->repair == RAFT_REPAIR_FINISHING) flags |= RAFT_REPAIRED;
    if (peer->repair == RAFT_REPAIR_DETECTED) flags |= RAFT_NEEDS_REPAIR;
    if (raft->is_idle) flags |= RAFT_IDLE;
    *raft_emit_message(raft) = (struct raft_msg){
        .kind = RAFT_APPEND,
        .flags = flags,
        .to = peer->id,
        .term = raft->state.term,
        .index = prev,
        .log_term = raft_log_term(&raft->log, prev),
        .commit = raft->commit,
        .round = raft->read.round,
        .sent_ns = raft->now.ns,
        .echo_ns = peer->echo_ns,
        .last = peer->echo_ns != 0 ? raft->log.last : (struct log_index){0},
        .n_entries = n,
        .entries = n > 0 ? entries : NULL,
    };
    peer->append_sent_at = raft->now;
    peer->round_sent = raft->read.round;
    peer->sent_commit.v = max_u64(peer->sent_commit.v, min_u64(raft->commit.v, prev.v + n));
    peer->send_now = false;
    if (n == 0) return;
    if (raft->now.ns >= peer->entries_sent_at.ns + RAFT_STREAM_GAP_NS)
        peer->n_streamed = 0;
    else if (peer->n_streamed < RAFT_STREAM_APPENDS)
        peer->n_streamed++;
    peer->entries_sent_at = raft->now;
}

/* Returns how many of the `n` entries fit in one append, and sets *bytes to their size.
 * The first entry is always taken, whatever its size. */
static uint32_t count_entries_for_append(const struct raft *raft, const struct raft_entry *entries,
                                         uint64_t n, uint64_t *bytes)
{
    uint32_t taken = 0;

    *bytes = 0;
    while (taken < n && taken < raft->settings.append_entries_max) {
        const uint64_t cost = raft_log_entry_bytes(entries[taken].payload);
        if (taken > 0 && *bytes + cost > raft->settings.append_bytes_max) break;
        *bytes += cost;
        taken++;
    }
    return taken;
}

/* Sends an AppendEntries request that tests whether the logs match at peer->next - 1.
 * This probe includes entries if they are in memory; an empty probe works equally well.
 * An entry above append_bytes_max is left out, because that entry would be sent again
 * with every rejected probe. A repeated probe is empty too if the reply to the previous
 * one cannot have arrived yet. */
static void send_probe(struct raft *raft, struct raft_progress *peer)
{
    const struct log_index prev = {peer->next.v - 1};
    uint64_t n, bytes = 0;
    const struct raft_entry *entries = sendable_entries(raft, peer->next, &n);
    uint32_t taken = entries != NULL ? count_entries_for_append(raft, entries, n, &bytes) : 0;
    const bool is_early = peer->probe_sent && rtt_estimate_ns(raft->settings.rtts, peer->id) >
                                                  raft->settings.heartbeat_ns;

    if (is_early || is_large_append(raft, bytes) || send_buffer_space(raft, peer) == 0 ||
        !raft_pause_allows_append(raft, peer, taken, bytes))
        taken = 0;
    emit_append(raft, peer, prev, entries, taken);
    peer->probe_sent = true;
}

/* Sets the time at which an unacknowledged large entry of this size is presumed lost and is
 * resent. */
static void reset_large_append_timer(const struct raft *raft, struct raft_progress *peer,
                                     uint64_t bytes)
{
    peer->large_resend_at.ns = raft->now.ns +
                               RAFT_LOST_TIMEOUTS * raft_peer_timeout_ns(raft, peer) +
                               RAFT_LOST_NS_PER_BYTE * bytes;
}

/* Sends `peer` its next entries without waiting for replies. A small append must not overtake a
 * large one, which the transport sends in fragments. If the transport reports its free buffer space
 * (backpressure), that space shows when the large append has been sent. Otherwise the leader waits
 * for the large append's acknowledgement. */
static void send_pipelined(struct raft *raft, struct raft_progress *peer)
{
    const bool has_backpressure = raft->settings.backpressure.allowed_bytes != NULL;
    bool follows_large = !has_backpressure && is_large_append_in_flight(peer);
    uint64_t space = peer->next.v <= raft->log.last.v ? send_buffer_space(raft, peer) : 0;

    if (space == 0) return;
    while (peer->next.v <= raft->log.last.v && inflight_has_space(raft, peer)) {
        uint64_t n, bytes;
        const struct raft_entry *entries = sendable_entries(raft, peer->next, &n);
        if (entries == NULL || n == 0) {
            if (peer->pause == RAFT_PAUSE_NONE) request_entries_from_disk(raft, peer);
            return;
        }
        if (raft->outbox.iteration_bytes > RAFT_ITERATION_BYTES || space == 0) {
            raft->outbox.has_unsent_entries = true;
            return;
        }
        const struct log_index prev = {peer->next.v - 1};
        const uint32_t taken = count_entries_for_append(raft, entries, n, &bytes);
        if (follows_large && !is_large_append(raft, bytes)) {
            raft->outbox.has_unsent_entries |= has_backpressure;
            return;
        }
        if (!raft_pause_allows_append(raft, peer, taken, bytes)) return;
        if (entries[0].block == NULL) raft->outbox.iteration_bytes += bytes;
        emit_append(raft, peer, prev, entries, taken);
        peer->next.v += taken;
        space -= min_u64(space, bytes);
        inflight_add(raft, peer, (struct log_index){peer->next.v - 1}, bytes);
        if (!is_large_append(raft, bytes)) continue;
        follows_large = true;
        peer->large_index.v = peer->next.v - 1;
        reset_large_append_timer(raft, peer, bytes);
    }
}

static uint64_t next_heartbeat_ns(const struct raft *raft, const struct raft_progress *peer)
{
    return peer->append_sent_at.ns + raft->settings.heartbeat_ns;
}

/* Returns when the leader must send `peer` an empty AppendEntries request to announce a
 * new commit index, or UINT64_MAX if the peer already knows the index.
 *
 * The commit index normally travels with the next entries, so the leader waits a fraction
 * of a heartbeat interval for those. In MODE primary, followers serve reads locally and a
 * delay would make those reads staler. There the leader announces the index immediately,
 * unless entries follow each other so closely that the next ones will probably carry the
 * index. Announcing it anyway would double the messages of a client that writes in a loop.
 *
 * The exception in MODE primary is a keyspace with the option ACK async. Reads on its
 * followers already include uncommitted entries, so the leader waits as usual, unless a
 * request is waiting for the commit (raft_expedite_commit()). */
static uint64_t next_commit_notify_ns(const struct raft *raft, const struct raft_progress *peer)
{
    const uint64_t known = min_u64(raft->commit.v, peer->match.v);

    if (peer->state != RAFT_PROGRESS_PIPELINE || peer->sent_commit.v >= known) return UINT64_MAX;
    const bool is_async = raft_is_ack_async(raft);
    if (!raft_current_rules(raft)->replies_before_commit ||
        (is_async && peer->sent_commit.v >= raft->leadership.expedited_index.v))
        return peer->append_sent_at.ns + raft->settings.heartbeat_ns / RAFT_COMMIT_NOTIFY_DIVISOR;
    if (peer->n_streamed < RAFT_STREAM_APPENDS) return peer->append_sent_at.ns;
    return peer->append_sent_at.ns + (is_async ? RAFT_EXPEDITED_WAIT_NS : RAFT_STREAM_WAIT_NS);
}

void raft_expedite_commit(struct raft *raft)
{
    if (raft->role != RAFT_LEADER || raft->n_peers == 0 || !raft_is_ack_async(raft)) return;
    raft->leadership.expedited_index.v = raft->log.last.v + 1;
    if (!raft->is_idle) raft->read.round_wanted = true;
}

/* Sends an append without entries (a heartbeat). Its prevLogIndex is normally the last
 * entry sent, so the follower rejects the heartbeat if an append was lost. While entries
 * are queued, or a large entry or a snapshot is in flight, the heartbeat would overtake that
 * transfer and be rejected although nothing was lost, so the match index is used instead. */
static void send_heartbeat(struct raft *raft, struct raft_progress *peer)
{
    struct log_index prev = {peer->next.v - 1};

    if (peer->state == RAFT_PROGRESS_PIPELINE &&
        (is_large_append_in_flight(peer) ||
         (peer->inflight_count > 0 && send_buffer_space(raft, peer) == 0)))
        prev.v = max_u64(peer->match.v, raft->log.base.v);
    if (peer->state == RAFT_PROGRESS_SNAPSHOT) prev.v = max_u64(peer->match.v, raft->log.base.v);
    emit_append(raft, peer, prev, NULL, 0);
}

static void replicate_to_peer(struct raft *raft, struct raft_progress *peer)
{
    const bool is_heartbeat_due = raft->now.ns >= next_heartbeat_ns(raft, peer);
    const uint64_t sent_before = raft->outbox.n_msgs;

    if (peer->state != RAFT_PROGRESS_SNAPSHOT && peer->next.v <= raft->log.base.v)
        set_progress_state(peer, RAFT_PROGRESS_SNAPSHOT);
    raft_repair_try_finish(raft, peer);

    if (is_large_append_in_flight(peer) && send_buffer_space(raft, peer) == 0)
        reset_large_append_timer(raft, peer, peer->inflight_bytes);
    if (is_large_append_in_flight(peer) && raft->now.ns >= peer->large_resend_at.ns)
        raft_progress_become_probe(peer, peer->match.v + 1);

    switch (peer->state) {
    case RAFT_PROGRESS_PROBE:
        if (!peer->probe_sent || is_heartbeat_due) send_probe(raft, peer);
        break;
    case RAFT_PROGRESS_PIPELINE: send_pipelined(raft, peer); break;
    case RAFT_PROGRESS_SNAPSHOT:
        if (raft_peer_recently_active(raft, peer) && raft->now.ns >= peer->snapshot_retry_at.ns)
            request_snapshot(peer);
        break;
    }
    if (raft->outbox.n_msgs > sent_before) return;
    if (is_heartbeat_due || peer->send_now || raft->now.ns >= next_commit_notify_ns(raft, peer) ||
        (raft->read.round > peer->round_sent &&
         (peer->voter || raft_current_config(raft)->n_voters == 1)))
        send_heartbeat(raft, peer);
}

/* Makes the group idle and sends a final heartbeat, with RAFT_IDLE, to each reachable
 * peer. The group then sends no heartbeats of its own. Instead, the server sends one
 * heartbeat that covers all its idle groups. */
static void become_idle(struct raft *raft)
{
    raft->is_idle = true;
    for (uint32_t i = 0; i < raft->n_peers; i++)
        if (raft_idle_should_notify(raft, &raft->peers[i])) send_heartbeat(raft, &raft->peers[i]);
}

void raft_leader_send_appends(struct raft *raft, struct raft_out *out)
{
    if (raft->is_idle) return;
    if (raft_should_become_idle(raft)) {
        become_idle(raft);
        return;
    }
    for (uint32_t i = 0; i < raft->n_peers; i++) {
        struct raft_progress *peer = &raft->peers[i];
        replicate_to_peer(raft, peer);
        if (!peer->snapshot_wanted || raft->n_snapshotting == RAFT_SNAPSHOTS_MAX)
            /* Skip a peer that needs no snapshot. If RAFT_SNAPSHOTS_MAX transfers are
             * running, the peer waits until one of them has ended. */
            continue;
        peer->snapshot_wanted = false;
        peer->snapshotting = true;
        raft->n_snapshotting++;
        peer->snapshot_ready = false;
        out->snapshots_wanted[out->n_snapshots_wanted++] = peer->id;
    }
    if (raft->loader.is_wanted) {
        raft->loader.is_wanted = false;
        raft->loader.is_loading = true;
        out->load_wanted = true;
        out->load = raft->loader.request;
    }
}

/* ---- committing ---- */

/* Only an entry of the leader's current term is committed by counting replicas; earlier
 * entries are committed indirectly [RAFT 5.4.2]. An entry of an older term can still be
 * overwritten even if stored on a majority, as Figure 8 of the paper shows. */
void raft_maybe_commit(struct raft *raft)
{
    struct log_index upto = {raft_quorum_value(raft, RAFT_QUORUM_MATCH)};

    if (upto.v > raft->log.last.v) upto = raft->log.last;
    if (upto.v <= raft->commit.v) return;
    if (raft_log_term(&raft->log, upto).v != raft->state.term.v &&
        !IS_MUTANT(raft->settings.mutant, commit_old_term))
        return;
    raft->commit = upto;
    /* `applied_before_restart` is only an upper bound, because a replica with a corrupt log does
     * not know how far it had applied. The replica cannot have applied more than a leader has
     * committed in its own term, so lower the bound to that index. */
    if (upto.v < raft->applied_before_restart.v) raft->applied_before_restart = upto;
    while (raft->leadership.accounted_index.v < upto.v) {
        raft->leadership.accounted_index.v++;
        const struct raft_entry *entry = raft_log_entry(&raft->log,
                                                        raft->leadership.accounted_index);
        if (entry == NULL) continue;
        const uint64_t cost = raft_log_entry_bytes(entry->payload);
        const uint64_t block = entry->block != NULL ? entry->payload.len : 0;
        raft->leadership.uncommitted_bytes -= min_u64(cost, raft->leadership.uncommitted_bytes);
        raft->leadership.uncommitted_block_bytes -= min_u64(
            block, raft->leadership.uncommitted_block_bytes);
    }
}

/* ---- timers ---- */

/* Returns when the leader must step down unless a quorum replies again (CheckQuorum). */
static uint64_t check_quorum_deadline(const struct raft *raft)
{
    const uint64_t contact_ns = raft_quorum_value(raft, RAFT_QUORUM_CONTACT);

    return max_u64(contact_ns, raft->leadership.since.ns) + raft_election_timeout_ns(raft);
}

bool raft_has_quorum_contact(const struct raft *raft)
{
    return raft->now.ns < check_quorum_deadline(raft);
}

/* Returns whether a majority of the voters, not counting this leader, may have working disks. */
static bool others_may_elect(const struct raft *raft)
{
    uint32_t n_fit = 0;

    for (uint32_t i = 0; i < raft->n_peers; i++)
        n_fit += raft->peers[i].voter && !raft_is_unfit_leader(raft, raft->peers[i].id);
    return n_fit > raft_current_config(raft)->n_voters / 2u;
}

/* Returns when the leader must step down unless its disk makes progress. A leader with a
 * stuck disk cannot persist entries, but its heartbeats would prevent the election of
 * another leader. If no other replica could take over, the leader stays and serves reads. */
static uint64_t disk_stall_deadline(const struct raft *raft)
{
    if (raft->disk.n_writes == 0 || raft_is_sole_voter(raft)) return UINT64_MAX;
    const uint64_t at = raft->disk.writes[raft->disk.writes_head].progress_at.ns +
                        RAFT_DISK_STALL_TIMEOUTS * raft->settings.election_ns;
    return raft->now.ns < at || others_may_elect(raft) ? at : UINT64_MAX;
}

void raft_leader_on_tick(struct raft *raft)
{
    if (raft->now.ns >= check_quorum_deadline(raft) || raft->now.ns >= disk_stall_deadline(raft)) {
        raft_step_down(raft);
        return;
    }
    if (raft->transfer.to.v != 0 && raft->now.ns >= raft->transfer.deadline.ns)
        raft_end_leader_transfer(raft);
}

struct instant raft_leader_next_timeout(const struct raft *raft)
{
    uint64_t at = min_u64(check_quorum_deadline(raft), disk_stall_deadline(raft));

    if (raft->transfer.to.v != 0) at = min_u64(at, raft->transfer.deadline.ns);
    if (raft->leadership.step_down_deadline.ns > raft->now.ns)
        at = min_u64(at, raft->leadership.replied_index.v < raft->leadership.acked.v
                             ? raft->now.ns
                             : raft->leadership.step_down_deadline.ns);
    for (uint32_t i = 0; i < raft->n_peers; i++) {
        at = min_u64(at, next_heartbeat_ns(raft, &raft->peers[i]));
        at = min_u64(at, next_commit_notify_ns(raft, &raft->peers[i]));
    }
    return (struct instant){at};
}

/* ---- leadership transfer ---- */

static bool is_better_successor(const struct raft *raft, const struct raft_progress *a,
                                const struct raft_progress *b)
{
    const bool b_is_unfit = raft_is_unfit_leader(raft, b->id);

    return raft_is_unfit_leader(raft, a->id) != b_is_unfit ? b_is_unfit : a->match.v > b->match.v;
}

/* Returns the active, healthy voter with the highest match index, or 0 if none exists. A voter that
 * should not lead (raft_settings.is_unfit) is chosen only as a last resort. */
static struct server_id most_up_to_date_voter(const struct raft *raft)
{
    const struct raft_members *c = raft_current_config(raft);
    const struct raft_progress *best = NULL;

    for (uint32_t i = 0; i < raft->n_peers; i++) {
        const struct raft_progress *peer = &raft->peers[i];
        bool voter = false;
        for (uint16_t v = 0; v < c->n_voters; v++)
            voter = voter || c->voters[v].v == peer->id.v;
        if (!voter || peer->repair != RAFT_REPAIR_NONE || !raft_peer_recently_active(raft, peer))
            continue;
        if (best == NULL || is_better_successor(raft, peer, best)) best = peer;
    }
    return best != NULL ? best->id : (struct server_id){0};
}

/* Starts a leadership transfer to server `id`, which must be a voter in the new
 * configuration. A repeated request for the same target has no effect, and a request for
 * another target replaces the current transfer. */
void raft_start_leader_transfer(struct raft *raft, struct server_id id)
{
    const struct raft_members *c = raft_current_config(raft);
    bool voter = false;

    if (raft->role != RAFT_LEADER) return;
    /* Wake the group first. Peers send no replies while the group is idle, so
     * most_up_to_date_voter() would otherwise consider all of them inactive. */
    raft_idle_wake(raft);
    if (id.v == 0) id = most_up_to_date_voter(raft);
    for (uint16_t i = 0; i < c->n_voters; i++)
        voter = voter || c->voters[i].v == id.v;
    if (!voter || id.v == raft->settings.self.v || id.v == raft->transfer.to.v) return;

    raft_idle_record_activity(raft);
    raft_end_leader_transfer(raft);
    raft->transfer.to = id;
    raft->transfer.deadline.ns = raft->now.ns + raft_election_timeout_ns(raft);
}

/* Ends or abandons the leadership transfer. If TimeoutNow was already sent, the target
 * may start an election at any time, and in that election followers vote even during our
 * lease. The lease therefore stays invalid until the target has replied to a later
 * heartbeat round. After that reply the TimeoutNow is harmless, because a follower
 * ignores a TimeoutNow older than the latest round received. If the target has left the
 * group, no reply will come, so leases are disabled for the rest of the term. */
void raft_end_leader_transfer(struct raft *raft)
{
    struct raft_progress *peer = raft_find_progress(raft, raft->transfer.to);

    if (raft->transfer.to.v != 0 && raft->transfer.is_sent) {
        if (peer != NULL)
            peer->lease_barrier_round = raft->read.round + 1;
        else
            raft->read.lease_disabled = true;
        raft->read.round_wanted = true;
    }
    raft->transfer.to.v = 0;
    raft->transfer.is_ready = raft->transfer.is_sent = raft->leadership.must_step_down = false;
    raft->leadership.step_down_deadline.ns = 0;
}

static void send_timeout_now(struct raft *raft, struct server_id id)
{
    raft_enqueue_message(raft, &(struct raft_msg){
                                   .kind = RAFT_TIMEOUT_NOW,
                                   .to = id,
                                   .term = raft->state.term,
                                   .round = raft->read.round,
                               });
}

/* Returns true if a leader that is transferring leadership, or is being removed from the
 * group, may give up leadership now.
 *
 * The leader accepts no new requests and first finishes the pending ones. Otherwise a
 * writing client would get an error with an unknown outcome, and a reading client would
 * get a no-leader error. The wait is limited to half an election timeout, because the
 * leader may be giving up leadership precisely because its disk is stuck, or because a
 * follower that writes must wait for (the keyspace's ACK option) is stuck. */
static bool may_step_down(struct raft *raft)
{
    if (raft->leadership.step_down_deadline.ns == 0)
        raft->leadership.step_down_deadline.ns = raft->now.ns + raft_election_timeout_ns(raft) / 2;
    return raft->now.ns >= raft->leadership.step_down_deadline.ns ||
           (raft->applied.v == raft->log.last.v &&
            raft->leadership.replied_index.v == raft->log.last.v &&
            raft->read.confirmed_round >= raft->read.awaited_round);
}

void raft_advance_leader_transfer(struct raft *raft)
{
    if (raft_is_removed_voter(raft) && raft->commit.v == raft->log.last.v) {
        raft->leadership.must_step_down = may_step_down(raft);
        const struct server_id best = most_up_to_date_voter(raft);
        /* Let the best remaining voter campaign without waiting for its election
         * timeout. */
        if (raft->leadership.must_step_down && best.v != 0) send_timeout_now(raft, best);
        return;
    }
    if (raft->transfer.to.v == 0 || raft->transfer.is_sent) return;

    const struct raft_progress *peer = raft_find_progress(raft, raft->transfer.to);
    if (peer == NULL || !raft_members_has_voter(raft_current_config(raft), peer->id)) {
        raft_end_leader_transfer(raft);
        return;
    }
    raft->transfer.is_ready = peer->match.v == raft->log.last.v &&
                              peer->repair == RAFT_REPAIR_NONE &&
                              raft->commit.v == raft->log.last.v;
    if (!raft->transfer.is_ready || !may_step_down(raft)) return;
    send_timeout_now(raft, peer->id);
    raft->transfer.is_sent = true;
}
