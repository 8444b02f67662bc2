/* SPDX-License-Identifier: Apache-2.0 */
/* Sends and receives snapshots. A snapshot is a checkpoint for a follower that needs
 * entries which the leader's log no longer has. The stream consists of a blob with the
 * membership and the term history, followed by the store's own snapshot stream.
 *
 * From feature level 4, all but small snapshots are differential (replica/snapshot.h).
 * The rest of this comment describes the plain transfer, which sends the stream as it is.
 *
 * The sender keeps unacknowledged bytes in memory for retransmission. The receiver
 * accepts pieces only in order and replies with the next offset that it needs. Data that
 * the receiver has from an earlier attempt is skipped. If the receiver has restarted, the
 * transfer restarts too.
 *
 * The sender gives up on an unreachable follower after 20 seconds. A follower that
 * replies but makes no progress gets STUCK_MS, because its disk may be busy with other
 * groups. The wait is limited because a transfer pins the log and an open reader of the
 * storage engine. The next attempt uses the newest checkpoint. */
#include "base/file_error.h"
#include "base/rtt.h"
#include "shard/commit_clock.h"
#include "shard/replica/shard_internal.h"
#include "shard/replica/snapshot.h"
#include "shard/reshard/hooks.h"
#include "shard/rtt.h"
#include "shard/term_history.h"

enum { RESEND_MS = 1000, RESEND_ROUND_TRIPS = 4, STUCK_MS = 300000 };
/* A follower expects a leader to repeat the start of a snapshot within this time. */
enum { AWAIT_MS = 5 * RESEND_MS };

/* ---- sender ---- */

static struct outgoing_snapshot *find_sender(struct shard *s, struct server_id to)
{
    for (uint32_t i = 0; i < s->snapshot.n_senders; i++)
        if (s->snapshot.senders[i].to.v == to.v) return &s->snapshot.senders[i];
    return NULL;
}

/* Returns an unused struct outgoing_snapshot, or NULL. There is one for each snapshot that the
 * Raft core may send concurrently. */
static struct outgoing_snapshot *find_unused_sender(struct shard *s)
{
    if (s->snapshot.n_senders == 0) {
        s->snapshot.n_senders = RAFT_SNAPSHOTS_MAX;
        s->snapshot.senders = mem_alloc_zeroed(s->config.mem,
                                               s->snapshot.n_senders * sizeof *s->snapshot.senders);
        for (uint32_t i = 0; i < s->snapshot.n_senders; i++)
            s->snapshot.senders[i].send_buffer = buf_new(s->config.mem);
    }
    return find_sender(s, (struct server_id){0});
}

static void postpone_resend(const struct shard *s, struct outgoing_snapshot *x)
{
    x->window.timeout_ns = rtt_timeout_ns(RESEND_MS * NS_PER_MS, RESEND_ROUND_TRIPS,
                                          shard_peer_rtt_ns(s, x->to));
    resend_window_start_timer(&x->window, s->now);
}

/* Restarts a snapshot transfer from the beginning of the newest checkpoint. */
static void restart_sender(struct shard *s, struct outgoing_snapshot *x)
{
    snapshot_sender_close(s, x);
    snapshot_sender_open(s, x);
    x->window = (struct resend_window){0};
    x->receiver_offset = 0;
    x->last_progress_at = s->now;
    x->has_read_all = false;
    x->send_buffer.len = 0;
    if (x->snapshot == NULL) {
        s->checkpoint.is_wanted = true;
        return;
    }
    const struct store_base base = store_snapshot_base(x->snapshot);
    buf_put_blob(&x->send_buffer, base.extra);
    postpone_resend(s, x);
    if (x->session != NULL) x->window.timeout_ns = 0; /* The offer is due. */
    struct raft_event ev = {.kind = RAFT_SNAPSHOT_READY, .now = s->now};
    ev.peer = x->to;
    ev.index = base.index;
    ev.term = base.term;
    raft_step(s->raft, &ev);
}

static void end_sender(struct shard *s, struct outgoing_snapshot *x, bool ok)
{
    struct raft_event ev = {.kind = RAFT_SNAPSHOT_SENT, .now = s->now};
    ev.peer = x->to;
    ev.ok = ok;
    snapshot_sender_close(s, x);
    x->to.v = 0;
    buf_free(&x->send_buffer);
    raft_step(s->raft, &ev);
}

static void start_sender(struct shard *s, struct outgoing_snapshot *x)
{
    restart_sender(s, x);
    if (x->snapshot != NULL && s->config.counts != NULL) s->config.counts->snapshots_sent++;
}

void transfer_start_sending(struct shard *s, struct server_id to)
{
    if (find_sender(s, to) != NULL) return;
    struct outgoing_snapshot *x = find_unused_sender(s);
    /* No sender is free if all are still sending snapshots to former members of the
     * group. In that case, report to the Raft core that this transfer has failed. */
    if (x == NULL) {
        const struct raft_event ev = {.kind = RAFT_SNAPSHOT_SENT, .now = s->now, .peer = to};
        raft_step(s->raft, &ev);
        return;
    }
    x->to = to;
    x->last_reply_at = s->now;
    x->snapshot = NULL;
    /* Send the existing checkpoint. If there is none, request one first. */
    if (store_checkpoint_base(s->store).index.v != 0)
        start_sender(s, x);
    else
        s->checkpoint.is_wanted = true;
}

void transfer_on_checkpoint_ready(struct shard *s)
{
    for (uint32_t i = 0; i < s->snapshot.n_senders; i++)
        if (s->snapshot.senders[i].to.v != 0 && s->snapshot.senders[i].snapshot == NULL)
            start_sender(s, &s->snapshot.senders[i]);
}

void transfer_on_peer_lost(struct shard *s, struct server_id peer)
{
    struct outgoing_snapshot *x = find_sender(s, peer);
    if (x == NULL) return;
    if (s->leader_term.v == 0) {
        end_sender(s, x, false);
        return;
    }
    /* Resend the unacknowledged bytes once the connection is back. */
    resend_window_rewind(&x->window, x->window.acked);
}

void transfer_end_all(struct shard *s)
{
    for (uint32_t i = 0; i < s->snapshot.n_senders; i++) {
        snapshot_sender_close(s, &s->snapshot.senders[i]);
        buf_free(&s->snapshot.senders[i].send_buffer);
    }
    snapshot_receiver_free(s);
}

static uint64_t buffered_end(const struct outgoing_snapshot *x)
{
    return x->window.acked + x->send_buffer.len;
}

/* Drops the bytes that the receiver already has from the front of the send buffer. */
static void drop_acked_bytes(struct shard *s, struct outgoing_snapshot *x)
{
    const uint64_t end = buffered_end(x);
    const uint64_t n = resend_window_acknowledge(
        &x->window, x->receiver_offset < end ? x->receiver_offset : end);
    if (n == 0) return;
    buf_remove_prefix(&x->send_buffer, (size_t)n);
    x->last_progress_at = s->now;
    postpone_resend(s, x);
}

static void on_plain_reply(struct shard *s, struct outgoing_snapshot *x, uint64_t offset)
{
    if (offset < x->window.acked) { /* The receiver has restarted the snapshot transfer. */
        if (s->config.counts != NULL) s->config.counts->snapshots_restarted++;
        restart_sender(s, x);
        return;
    }
    if (offset > x->receiver_offset) x->receiver_offset = offset;
    drop_acked_bytes(s, x);
}

bool transfer_on_reply(struct shard *s, const struct raft_msg *m)
{
    struct outgoing_snapshot *x = find_sender(s, m->from);
    if (x == NULL || x->snapshot == NULL) return true;
    if (m->index.v != store_snapshot_base(x->snapshot).index.v ||
        !snapshot_sender_expects_reply(x, m))
        return true; /* The reply belongs to an earlier snapshot, so ignore it. */
    x->last_reply_at = s->now;
    if (m->flags & (RAFT_REJECT | RAFT_LAST_CHUNK))
        end_sender(s, x, (m->flags & RAFT_REJECT) == 0);
    else if (x->session != NULL)
        return snapshot_sender_on_reply(s, x, m);
    else
        on_plain_reply(s, x, m->offset);
    return true;
}

/* Returns the offset in the store's snapshot stream at which the send buffer ends. The transmitted
 * stream has the encoded Raft membership in front of the store's stream, so that length is
 * subtracted. */
static uint64_t stream_offset(const struct outgoing_snapshot *x)
{
    const struct bytes extra = store_snapshot_base(x->snapshot).extra;
    uint64_t head = extra.len + 1;
    for (uint64_t v = extra.len; v >= 0x80; v >>= 7)
        head++;
    return buffered_end(x) - head;
}

static void fill_send_buffer(struct shard *s, struct outgoing_snapshot *x)
{
    const size_t piece = s->config.snapshot_piece_bytes;
    while (!x->has_read_all && !store_snapshot_failed(x->snapshot) &&
           x->send_buffer.len + piece <= piece * s->config.snapshot_pieces_max) {
        const size_t before = x->send_buffer.len;
        store_snapshot_read(x->snapshot, stream_offset(x), piece, &x->send_buffer,
                            &x->has_read_all);
        if (store_snapshot_is_skipping(x->snapshot)) x->last_reply_at = s->now;
        if (x->send_buffer.len == before) return; /* Deleted records, or a deferred read. */
    }
}

/* ---- rate limit ---- */

/* Queues the unsent part of the send buffer. If `should_probe` is set and all bytes are
 * acknowledged, sends an empty last piece to check whether the follower has finished installing the
 * snapshot. */
static void send_pieces(struct shard *s, struct outgoing_snapshot *x, bool should_probe)
{
    const struct store_base base = store_snapshot_base(x->snapshot);
    const uint64_t end = buffered_end(x);
    uint64_t space = shard_send_space(s, x->to);
    should_probe = should_probe && x->has_read_all && x->window.acked == end;
    while (x->window.sent < end || should_probe) {
        should_probe = false;
        const uint64_t left = resend_window_unsent(&x->window, end);
        const uint64_t len = left < s->config.snapshot_piece_bytes ? left
                                                                   : s->config.snapshot_piece_bytes;
        const bool last = x->has_read_all && x->window.sent + len == end;
        x->is_rate_limited = space == 0 || !shard_consume_rate(s, len);
        if (x->is_rate_limited) return;
        const struct raft_msg m = {
            .kind = RAFT_SNAPSHOT,
            .flags = last ? RAFT_LAST_CHUNK : 0,
            .from = s->config.self,
            .to = x->to,
            .term = s->leader_term,
            .index = base.index,
            .log_term = base.term,
            .offset = x->window.sent,
            .data = {x->send_buffer.at + resend_window_in_flight(&x->window), len},
        };
        shard_queue_message(s, &m);
        x->window.sent += len;
        if (s->config.counts != NULL) s->config.counts->snapshot_bytes_sent += len;
        space -= len < space ? len : space;
    }
}

void transfer_on_iteration(struct shard *s)
{
    if (s->leader_term.v == 0) return;
    for (uint32_t i = 0; i < s->snapshot.n_senders; i++) {
        struct outgoing_snapshot *x = &s->snapshot.senders[i];
        if (x->to.v == 0) continue;
        if (x->session != NULL) {
            if (!snapshot_sender_step(s, x)) end_sender(s, x, false);
            continue;
        }
        if (s->now.ns > x->last_reply_at.ns + catch_up_timeout_ns(s, x->to) ||
            (x->snapshot != NULL && s->now.ns > x->last_progress_at.ns + STUCK_MS * NS_PER_MS)) {
            end_sender(s, x, false);
            continue;
        }
        if (x->snapshot == NULL) continue;
        /* The connection's send queue is full. The queued pieces are delayed but not lost, so
         * postpone both the timeout and the retransmission. */
        if (shard_send_space(s, x->to) == 0) {
            x->last_reply_at = s->now;
            postpone_resend(s, x);
            x->is_rate_limited = false;
            continue;
        }
        const bool should_resend = resend_window_poll_timer(&x->window, s->now);
        if (should_resend) {
            resend_window_rewind(&x->window, x->window.acked);
            postpone_resend(s, x);
        }
        fill_send_buffer(s, x);
        drop_acked_bytes(s, x);
        if (x->receiver_offset > x->window.acked)
            /* The sender is skipping data that the receiver already has. It sends nothing
             * meanwhile, so the lack of replies must not cause a timeout. */
            x->last_reply_at = s->now;
        else
            send_pieces(s, x, should_resend);
    }
}

struct instant transfer_wake_time(const struct shard *s)
{
    struct instant wake = snapshot_receiver_wake_time(s);
    if (wake.ns == 0 && transfer_is_awaited(s)) wake = s->snapshot.awaited_until;
    for (uint32_t i = 0; i < s->snapshot.n_senders; i++) {
        const struct outgoing_snapshot *x = &s->snapshot.senders[i];
        if (x->to.v == 0) continue;
        uint64_t at = x->snapshot != NULL ? resend_window_due_at(&x->window).ns
                                          : x->last_reply_at.ns + catch_up_timeout_ns(s, x->to) + 1;
        if (x->snapshot != NULL && x->is_rate_limited)
            at = s->now.ns + NS_PER_SEC / BURSTS_PER_SECOND / 4;
        if (x->snapshot != NULL &&
            ((x->receiver_offset > x->window.acked && !x->has_read_all) ||
             (store_snapshot_is_skipping(x->snapshot) && shard_send_space(s, x->to) > 0)))
            at = s->now.ns;
        if (x->session != NULL) at = snapshot_sender_wake_time(s, x).ns;
        if (wake.ns == 0 || at < wake.ns) wake.ns = at;
    }
    return wake;
}

/* ---- receiver ---- */

struct raft_msg transfer_make_reply(struct shard *s, struct server_id to,
                                    const struct store_base *base, uint8_t flags)
{
    struct raft_info info;
    raft_info(s->raft, &info);
    return (struct raft_msg){
        .kind = RAFT_SNAPSHOT_REPLY,
        .flags = (uint8_t)(flags | (info.needs_repair ? RAFT_NEEDS_REPAIR : 0)),
        .from = s->config.self,
        .to = to,
        .term = info.term,
        .index = base->index,
        .log_term = base->term,
    };
}

static void send_install_reply(struct shard *s, uint8_t flags)
{
    const struct incoming_snapshot *in = &s->snapshot.install;
    struct raft_msg m = transfer_make_reply(s, in->from, &in->base, flags);

    m.offset = in->received;
    shard_queue_message(s, &m);
}

/* Asks the sender to start the snapshot from offset 0. */
static void request_restart(struct shard *s, const struct raft_msg *m)
{
    const struct store_base base = {.index = m->index, .term = m->log_term};
    const struct raft_msg reply = transfer_make_reply(s, m->from, &base, 0);

    shard_queue_message(s, &reply);
}

void transfer_install_abort(struct shard *s)
{
    snapshot_receiver_free(s);
    store_install_abort(s->store);
    s->snapshot.install.active = false;
    s->snapshot.install.is_complete = false;
    s->snapshot.install.backlog.len = 0;
}

void transfer_abort_if_log_suffices(struct shard *s, struct log_index commit)
{
    struct raft_entry e;
    if (!s->snapshot.install.active || s->storage.job != NULL || commit.v <= s->applied.v) return;
    /* The entry after the last applied one is in our log, so a leader is now sending log
     * entries instead of the snapshot. The rest of the snapshot may never arrive, so
     * abort its installation. */
    if (raft_entry_at(s->raft, (struct log_index){s->applied.v + 1}, &e)) transfer_install_abort(s);
}

bool transfer_install_begin(struct shard *s, const struct raft_msg *m, struct bytes *rest)
{
    struct incoming_snapshot *in = &s->snapshot.install;
    struct cursor c = cursor_of(m->data);
    struct bytes extra;
    struct raft_config config;
    if (!get_blob(&c, &extra)) return false;
    struct cursor saved = cursor_of(extra);
    if (!raft_config_decode_next(&saved, &config)) return false;
    (void)commit_clock_read_saved(&saved);
    if (!term_history_is_valid(saved)) return false;
    in->extra.len = 0;
    buf_put(&in->extra, extra.at, extra.len);
    s->snapshot.awaited_until.ns = 0;
    in->active = true;
    in->is_complete = false;
    in->from = m->from;
    in->base = (struct store_base){m->index, m->log_term, buf_bytes(&in->extra)};
    in->backlog.len = 0;
    in->received = m->data.len;
    *rest = (struct bytes){c.at, cursor_remaining(&c)};
    store_install_begin(s->store, &in->base);
    return true;
}

bool transfer_is_installing(const struct shard *s, const struct raft_msg *m)
{
    const struct incoming_snapshot *in = &s->snapshot.install;

    return in->active && in->from.v == m->from.v && in->base.index.v == m->index.v &&
           in->base.term.v == m->log_term.v;
}

static void receive_plain_piece(struct shard *s, const struct raft_msg *m)
{
    struct incoming_snapshot *in = &s->snapshot.install;
    struct bytes bytes = m->data;
    if (s->config.counts != NULL) s->config.counts->snapshot_bytes_received += bytes.len;
    if (s->snapshot.receiver != NULL || !transfer_is_installing(s, m)) {
        if (s->storage.job == NULL && (in->active || s->snapshot.receiver != NULL))
            transfer_install_abort(s);
        if (s->storage.job != NULL || m->offset != 0) {
            request_restart(s, m);
            return;
        }
        if (!transfer_install_begin(s, m, &bytes)) return;
    } else {
        if (m->offset != in->received || in->is_complete) {
            send_install_reply(s, 0);
            return;
        }
        in->received += m->data.len;
    }
    buf_put(&in->backlog, bytes.at, bytes.len);
    /* Do not acknowledge the piece while much received data is still unwritten, which
     * slows down the sender. An empty piece is only a liveness check and always gets a
     * reply. */
    if (m->data.len == 0 || in->backlog.len <= s->config.snapshot_piece_bytes)
        send_install_reply(s, 0);
}

bool transfer_is_awaited(const struct shard *s)
{
    return s->now.ns < s->snapshot.awaited_until.ns;
}

/* Returns whether `m` begins a snapshot that lacks an entry which this replica has committed. */
static bool begins_conflicting_snapshot(const struct shard *s, const struct raft_msg *m)
{
    struct cursor c = cursor_of(m->data);
    struct bytes extra;
    struct raft_config config;

    if (m->offset != 0 || (m->flags & RAFT_DIFFERENTIAL) || !get_blob(&c, &extra)) return false;
    struct cursor saved = cursor_of(extra);
    if (!raft_config_decode_next(&saved, &config)) return false;
    (void)commit_clock_read_saved(&saved);
    return term_history_omits_commit(s, saved);
}

bool transfer_on_piece(struct shard *s, const struct raft_msg *m)
{
    if (begins_conflicting_snapshot(s, m)) {
        raft_on_conflicting_snapshot(s->raft);
        return true;
    }
    /* The snapshot of a replaced source may have no keys. The leader sends it again. */
    if (!s->snapshot.install.active && seal_keeps_old_keys(s)) return true;
    if (!s->snapshot.install.active && s->storage.job != NULL)
        s->snapshot.awaited_until.ns = s->now.ns + AWAIT_MS * NS_PER_MS;
    if (m->flags & (RAFT_OFFERS_DIFFERENTIAL | RAFT_DIFFERENTIAL))
        return snapshot_receiver_on_message(s, m);
    receive_plain_piece(s, m);
    return true;
}

/* A late rejection of an append can make the leader send a snapshot that this replica
 * already has. Without a reply, the leader would wait for its timeout, and would not
 * promote a learner meanwhile. */
void transfer_on_unneeded_piece(struct shard *s, const struct raft_msg *m)
{
    const struct raft_info info = shard_raft_status(s);
    const struct store_base base = {.index = m->index, .term = m->log_term};

    if (info.term.v != m->term.v || info.leader.v != m->from.v || info.is_diverged) return;
    if (m->index.v > info.commit.v) return;
    const struct raft_msg reply = transfer_make_reply(s, m->from, &base, RAFT_LAST_CHUNK);
    shard_queue_message(s, &reply);
}

/* Passes the received snapshot bytes to the store. Call this only while the store has no
 * earlier snapshot data waiting to be written to disk. */
static void pass_backlog_to_store(struct shard *s)
{
    struct incoming_snapshot *in = &s->snapshot.install;
    if (in->backlog.len == 0 || in->is_complete) return;
    const bool paced = s->snapshot.receiver == NULL &&
                       in->backlog.len > s->config.snapshot_piece_bytes;
    switch (store_install_receive(s->store, buf_bytes(&in->backlog))) {
    case STORE_INSTALL_MORE: break;
    case STORE_INSTALL_COMPLETE: in->is_complete = true; break;
    case STORE_INSTALL_INVALID:
        snapshot_receiver_report_result(s, false);
        send_install_reply(s, RAFT_REJECT);
        transfer_install_abort(s);
        return;
    }
    in->backlog.len = 0;
    if (paced) send_install_reply(s, 0);
}

static void start_install_job(struct shard *s, struct shard_out *out)
{
    struct incoming_snapshot *in = &s->snapshot.install;
    if (!in->active || s->storage.job != NULL) return;
    if (s->storage.retry_at.ns > s->now.ns) return;
    s->storage.retry_at.ns = 0;
    struct kv_job *job = store_install_job(s->store);
    if (job == NULL) {
        pass_backlog_to_store(s);
        if (!in->active) return;
        job = store_install_job(s->store);
    }
    if (job == NULL) return;
    s->storage.job = job;
    s->storage.job_kind = SHARD_JOB_INSTALL;
    out->job = job;
    out->discards_entries = in->is_complete &&
                            raft_snapshot_discards_acked(s->raft, in->base.index, in->base.term);
    if (out->discards_entries) out->with_snapshot = term_history_compare_snapshot(s);
    /* Report the truncated log entries as discarded now, because a restart can no longer find them
     * once this job has completed the installation. */
    if (in->is_complete && out->n_discarded == 0) shard_take_discarded(s, out);
}

void transfer_install_on_iteration(struct shard *s, struct shard_out *out)
{
    snapshot_receiver_step(s);
    start_install_job(s, out);
    snapshot_receiver_send(s);
    out->catch_up_report = s->snapshot.catch_up_report;
    s->snapshot.catch_up_report.from.v = 0;
}

void transfer_on_install_job_done(struct shard *s, int error)
{
    struct incoming_snapshot *in = &s->snapshot.install;
    if (!in->active) return;
    if (error != 0) {
        /* Writing the snapshot failed. The replica's old state is intact, and the sender
         * will start over. Also request a checkpoint: its success clears `disk_full` once
         * space is available, even if no further snapshot arrives. */
        if (file_error_is_transient(error)) s->storage.disk_full = true;
        s->checkpoint.is_wanted = true;
        s->storage.retry_at.ns = s->now.ns + NS_PER_SEC;
        send_install_reply(s, RAFT_REJECT);
        transfer_install_abort(s);
        return;
    }
    s->storage.disk_full = false;
    if (!store_poll_installed(s->store)) return;
    uncommitted_drop_entries(s);
    closed_prefix_rebuild(s);
    txn_rebuild_state(s);

    struct raft_config config;
    struct cursor saved = cursor_of(in->base.extra);
    const bool ok = raft_config_decode_next(&saved, &config);
    check(ok);
    commit_clock_load(s, &saved);
    term_history_load(s, saved);
    struct raft_event ev = {.kind = RAFT_SNAPSHOT_INSTALLED, .now = s->now};
    ev.index = in->base.index;
    ev.term = in->base.term;
    ev.config = &config;
    raft_step(s->raft, &ev);
    s->applied = in->base.index;
    s->applied_term = in->base.term;
    reshard_rebuild(s);
    /* A WAL_BASE record will say that the log now begins at the snapshot. Decide now
     * whether that record discards all earlier entries (`wal.base_clears`). By the time
     * that the record is written, entries after the snapshot may have arrived. */
    struct raft_info info;
    raft_info(s->raft, &info);
    s->wal.base_wanted = true;
    if (s->config.counts != NULL) s->config.counts->snapshots_installed++;
    s->wal.base_clears = info.last.v == in->base.index.v;
    snapshot_receiver_report_result(s, true);
    snapshot_receiver_free(s);
    send_install_reply(s, RAFT_LAST_CHUNK);
    in->active = false;
    if (s->config.on_reset != NULL) s->config.on_reset(s->config.ctx);
}
