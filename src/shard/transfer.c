/* SPDX-License-Identifier: Apache-2.0 */
/* Sends and receives snapshots. A snapshot is a checkpoint for a follower that needs
 * entries which the leader's log no longer has. The stream consists of a blob with the
 * membership and the term history, followed by the store's own snapshot stream.
 *
 * From feature level 4, all but small snapshots are differential (catch_up/snapshot.h).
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
#include "base/rtt.h"
#include "shard/catch_up/snapshot.h"
#include "shard/corruption.h"
#include "shard/reshard/hooks.h"
#include "shard/rtt.h"
#include "shard/shard_internal.h"
#include "shard/term_history.h"

enum { RESEND_MS = 1000, RESEND_ROUND_TRIPS = 4, STUCK_MS = 300000 };

/* ---- sender ---- */

static struct shard_sender *sender_of(struct shard *s, struct server_id to)
{
    for (uint32_t i = 0; i < s->n_senders; i++)
        if (s->senders[i].to.v == to.v) return &s->senders[i];
    return NULL;
}

/* Returns an unused struct shard_sender, or NULL. There is one for each snapshot that the
 * Raft core may send concurrently. */
static struct shard_sender *sender_free(struct shard *s)
{
    if (s->n_senders == 0) {
        s->n_senders = RAFT_SNAPSHOTS_MAX;
        s->senders = mem_alloc_zeroed(s->config.mem, s->n_senders * sizeof *s->senders);
        for (uint32_t i = 0; i < s->n_senders; i++)
            s->senders[i].window = buf_new(s->config.mem);
    }
    return sender_of(s, (struct server_id){0});
}

static void postpone_resend(const struct shard *s, struct shard_sender *x)
{
    x->resend.ns = s->now.ns + rtt_timeout_ns(RESEND_MS * NS_PER_MS, RESEND_ROUND_TRIPS,
                                              shard_peer_rtt_ns(s, x->to));
}

/* Restarts a snapshot transfer from the beginning of the newest checkpoint. */
static void sender_rewind(struct shard *s, struct shard_sender *x)
{
    snapshot_sender_close(s, x);
    snapshot_sender_open(s, x);
    x->acked = x->sent = x->ahead = 0;
    x->moved = s->now;
    x->end_read = false;
    x->window.len = 0;
    if (x->snap == NULL) {
        s->want_checkpoint = true;
        return;
    }
    const struct store_base base = store_snapshot_base(x->snap);
    buf_put_blob(&x->window, base.extra);
    postpone_resend(s, x);
    if (x->session != NULL) x->resend = s->now; /* The offer is due. */
    struct raft_event ev = {.kind = RAFT_SNAPSHOT_READY, .now = s->now};
    ev.peer = x->to;
    ev.index = base.index;
    ev.term = base.term;
    raft_step(s->raft, &ev);
}

static void sender_end(struct shard *s, struct shard_sender *x, bool ok)
{
    struct raft_event ev = {.kind = RAFT_SNAPSHOT_SENT, .now = s->now};
    ev.peer = x->to;
    ev.ok = ok;
    snapshot_sender_close(s, x);
    x->to.v = 0;
    buf_free(&x->window);
    raft_step(s->raft, &ev);
}

static void sender_start(struct shard *s, struct shard_sender *x)
{
    sender_rewind(s, x);
    if (x->snap != NULL && s->config.counts != NULL) s->config.counts->snapshots_sent++;
}

void transfer_wanted(struct shard *s, struct server_id to)
{
    if (sender_of(s, to) != NULL) return;
    struct shard_sender *x = sender_free(s);
    /* No sender is free if all are still sending snapshots to former members of the
     * group. In that case, report to the Raft core that this transfer has failed. */
    if (x == NULL) {
        const struct raft_event ev = {.kind = RAFT_SNAPSHOT_SENT, .now = s->now, .peer = to};
        raft_step(s->raft, &ev);
        return;
    }
    x->to = to;
    x->heard = s->now;
    x->snap = NULL;
    /* Send the existing checkpoint. If there is none, request one first. */
    if (store_checkpoint_base(s->store).index.v != 0)
        sender_start(s, x);
    else
        s->want_checkpoint = true;
}

void transfer_ready(struct shard *s)
{
    for (uint32_t i = 0; i < s->n_senders; i++)
        if (s->senders[i].to.v != 0 && s->senders[i].snap == NULL) sender_start(s, &s->senders[i]);
}

void transfer_peer_lost(struct shard *s, struct server_id peer)
{
    struct shard_sender *x = sender_of(s, peer);
    if (x == NULL) return;
    if (s->lead_term.v == 0) {
        sender_end(s, x, false);
        return;
    }
    x->sent = x->acked; /* Resend the unacknowledged bytes once the connection is back. */
}

void transfer_end_all(struct shard *s)
{
    for (uint32_t i = 0; i < s->n_senders; i++) {
        snapshot_sender_close(s, &s->senders[i]);
        buf_free(&s->senders[i].window);
    }
    snapshot_receiver_free(s);
}

/* Drops the bytes that the receiver already has from the front of the send buffer
 * (x->window). */
static void sender_advance(struct shard *s, struct shard_sender *x)
{
    const uint64_t more = x->ahead > x->acked ? x->ahead - x->acked : 0;
    const size_t n = more < x->window.len ? (size_t)more : x->window.len;
    if (n == 0) return;
    buf_remove_prefix(&x->window, n);
    x->acked += n;
    if (x->sent < x->acked) x->sent = x->acked;
    x->moved = s->now;
    postpone_resend(s, x);
}

static void on_plain_reply(struct shard *s, struct shard_sender *x, uint64_t offset)
{
    if (offset < x->acked) { /* The receiver has restarted the snapshot transfer. */
        if (s->config.counts != NULL) s->config.counts->snapshots_restarted++;
        sender_rewind(s, x);
        return;
    }
    if (offset > x->ahead) x->ahead = offset;
    sender_advance(s, x);
}

bool transfer_reply(struct shard *s, const struct raft_msg *m)
{
    struct shard_sender *x = sender_of(s, m->from);
    if (x == NULL || x->snap == NULL) return true;
    if (m->index.v != store_snapshot_base(x->snap).index.v || !snapshot_sender_expects(x, m))
        return true; /* The reply belongs to an earlier snapshot, so ignore it. */
    x->heard = s->now;
    if (m->flags & (RAFT_REJECT | RAFT_DONE))
        sender_end(s, x, (m->flags & RAFT_REJECT) == 0);
    else if (x->session != NULL)
        return snapshot_sender_reply(s, x, m);
    else
        on_plain_reply(s, x, m->offset);
    return true;
}

/* Returns the offset in the store's snapshot stream at which the send buffer (x->window)
 * ends. The transmitted stream has the encoded Raft membership in front of the store's
 * stream, so that length is subtracted. */
static uint64_t stream_offset(const struct shard_sender *x)
{
    const struct bytes extra = store_snapshot_base(x->snap).extra;
    uint64_t head = extra.len + 1;
    for (uint64_t v = extra.len; v >= 0x80; v >>= 7)
        head++;
    return x->acked + x->window.len - head;
}

static void fill_window(struct shard *s, struct shard_sender *x)
{
    const size_t piece = s->config.snapshot_piece_bytes;
    while (!x->end_read && !store_snapshot_failed(x->snap) &&
           x->window.len + piece <= piece * s->config.snapshot_pieces_max)
        store_snapshot_read(x->snap, stream_offset(x), piece, &x->window, &x->end_read);
}

/* ---- rate limit ---- */

/* A burst of snapshot data is at most 1/10 of the bytes allowed per second, or one piece
 * if that is larger. */
enum { RATE_PARTS = 10 };

static uint64_t rate_burst(const struct shard *s)
{
    const uint64_t piece = s->config.snapshot_piece_bytes;
    const uint64_t part = s->config.rate->bytes_per_s / RATE_PARTS;

    return part > piece ? part : piece;
}

static void rate_fill(struct shard *s)
{
    struct shard_rate *r = s->config.rate;
    const uint64_t burst = rate_burst(s);
    uint64_t ns = s->now.ns - r->at.ns;

    if (ns > NS_PER_SEC) ns = NS_PER_SEC;
    const uint64_t more = ns * (r->bytes_per_s / 1000) / NS_PER_MS;
    /* Less than one byte has accrued. Keep the time of the last refill (`at`) unchanged,
     * so that fractions of a byte accumulate. */
    if (more == 0 && r->at.ns != 0) return;
    r->bytes = r->bytes + more < burst ? r->bytes + more : burst;
    r->at = s->now;
}

bool transfer_rate_take(struct shard *s, uint64_t bytes)
{
    struct shard_rate *r = s->config.rate;

    if (r == NULL || r->bytes_per_s == 0) return true;
    rate_fill(s);
    if (r->bytes < bytes) return false;
    r->bytes -= bytes;
    return true;
}

/* Queues the unsent part of the send buffer (x->window). If `ask_again` is set and all
 * bytes are acknowledged, sends an empty last piece to ask whether the follower has
 * finished installing the snapshot. */
static void send_pieces(struct shard *s, struct shard_sender *x, bool ask_again)
{
    const struct store_base base = store_snapshot_base(x->snap);
    const uint64_t held = x->acked + x->window.len;
    uint64_t space = shard_send_space(s, x->to);
    ask_again = ask_again && x->end_read && x->acked == held;
    while (x->sent < held || ask_again) {
        ask_again = false;
        const uint64_t left = held - x->sent;
        const uint64_t len = left < s->config.snapshot_piece_bytes ? left
                                                                   : s->config.snapshot_piece_bytes;
        const bool last = x->end_read && x->sent + len == held;
        x->paced = space == 0 || !transfer_rate_take(s, len);
        if (x->paced) return;
        const struct raft_msg m = {
            .kind = RAFT_SNAPSHOT,
            .flags = last ? RAFT_DONE : 0,
            .from = s->config.self,
            .to = x->to,
            .term = s->lead_term,
            .index = base.index,
            .log_term = base.term,
            .offset = x->sent,
            .data = {x->window.at + (x->sent - x->acked), len},
        };
        shard_queue_message(s, &m);
        x->sent += len;
        if (s->config.counts != NULL) s->config.counts->snapshot_bytes_sent += len;
        space -= len < space ? len : space;
    }
}

void transfer_on_iteration(struct shard *s)
{
    if (s->lead_term.v == 0) return;
    for (uint32_t i = 0; i < s->n_senders; i++) {
        struct shard_sender *x = &s->senders[i];
        if (x->to.v == 0) continue;
        if (x->session != NULL) {
            if (!snapshot_sender_step(s, x)) sender_end(s, x, false);
            continue;
        }
        if (s->now.ns > x->heard.ns + catch_up_patience_ns(s, x->to) ||
            (x->snap != NULL && s->now.ns > x->moved.ns + STUCK_MS * NS_PER_MS)) {
            sender_end(s, x, false);
            continue;
        }
        if (x->snap == NULL) continue;
        /* Pieces that wait for a slow link are not lost. */
        if (shard_send_space(s, x->to) == 0) {
            x->heard = s->now;
            postpone_resend(s, x);
            x->paced = false;
            continue;
        }
        const bool again = s->now.ns >= x->resend.ns;
        if (again) {
            x->sent = x->acked;
            postpone_resend(s, x);
        }
        fill_window(s, x);
        sender_advance(s, x);
        if (x->ahead > x->acked)
            /* The sender is skipping data that the receiver already has. It sends nothing
             * meanwhile, so the lack of replies must not cause a timeout. */
            x->heard = s->now;
        else
            send_pieces(s, x, again);
    }
}

struct instant transfer_wake(const struct shard *s)
{
    struct instant wake = snapshot_receiver_wake(s);
    for (uint32_t i = 0; i < s->n_senders; i++) {
        const struct shard_sender *x = &s->senders[i];
        if (x->to.v == 0) continue;
        uint64_t at = x->snap != NULL ? x->resend.ns
                                      : x->heard.ns + catch_up_patience_ns(s, x->to) + 1;
        if (x->snap != NULL && x->paced) at = s->now.ns + NS_PER_SEC / RATE_PARTS / 4;
        if (x->snap != NULL && x->ahead > x->acked && !x->end_read) at = s->now.ns;
        if (x->session != NULL) at = snapshot_sender_wake(s, x).ns;
        if (wake.ns == 0 || at < wake.ns) wake.ns = at;
    }
    return wake;
}

/* ---- receiver ---- */

struct raft_msg transfer_reply_for(struct shard *s, struct server_id to,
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

static void answer(struct shard *s, uint8_t flags)
{
    const struct shard_install *in = &s->install;
    struct raft_msg m = transfer_reply_for(s, in->from, &in->base, flags);

    m.offset = in->received;
    shard_queue_message(s, &m);
}

/* Asks the sender to start the snapshot from offset 0. */
static void request_restart(struct shard *s, const struct raft_msg *m)
{
    const struct store_base base = {.index = m->index, .term = m->log_term};
    const struct raft_msg reply = transfer_reply_for(s, m->from, &base, 0);

    shard_queue_message(s, &reply);
}

void transfer_install_abort(struct shard *s)
{
    snapshot_receiver_free(s);
    store_install_abort(s->store);
    s->install.active = false;
    s->install.whole = false;
    s->install.backlog.len = 0;
}

void transfer_overtaken(struct shard *s, struct log_index commit)
{
    struct raft_entry e;
    if (!s->install.active || s->job != NULL || commit.v <= s->applied.v) return;
    /* The entry after the last applied one is in our log, so a leader is now sending log
     * entries instead of the snapshot. The rest of the snapshot may never arrive, so
     * abort its installation. */
    if (raft_entry_at(s->raft, (struct log_index){s->applied.v + 1}, &e)) transfer_install_abort(s);
}

bool transfer_install_begin(struct shard *s, const struct raft_msg *m, struct bytes *rest)
{
    struct shard_install *in = &s->install;
    struct cursor c = cursor_of(m->data);
    struct bytes extra;
    struct raft_config config;
    if (!get_blob(&c, &extra)) return false;
    struct cursor saved = cursor_of(extra);
    if (!raft_config_get(&saved, &config) || !term_history_is_valid(saved)) return false;
    in->extra.len = 0;
    buf_put(&in->extra, extra.at, extra.len);
    in->active = true;
    in->whole = false;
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
    const struct shard_install *in = &s->install;

    return in->active && in->from.v == m->from.v && in->base.index.v == m->index.v &&
           in->base.term.v == m->log_term.v;
}

static void receive_plain(struct shard *s, const struct raft_msg *m)
{
    struct shard_install *in = &s->install;
    struct bytes bytes = m->data;
    if (s->config.counts != NULL) s->config.counts->snapshot_bytes_received += bytes.len;
    if (s->receiver != NULL || !transfer_is_installing(s, m)) {
        if (s->job == NULL && (in->active || s->receiver != NULL)) transfer_install_abort(s);
        if (s->job != NULL || m->offset != 0) {
            request_restart(s, m);
            return;
        }
        if (!transfer_install_begin(s, m, &bytes)) return;
    } else {
        if (m->offset != in->received || in->whole) {
            answer(s, 0);
            return;
        }
        in->received += m->data.len;
    }
    buf_put(&in->backlog, bytes.at, bytes.len);
    /* Do not acknowledge the piece while much received data is still unwritten, which
     * slows down the sender. An empty piece is only a liveness check and always gets a
     * reply. */
    if (m->data.len == 0 || in->backlog.len <= s->config.snapshot_piece_bytes) answer(s, 0);
}

bool transfer_receive(struct shard *s, const struct raft_msg *m)
{
    if (m->flags & (RAFT_OFFER | RAFT_DIFFERENTIAL)) return snapshot_receiver_receive(s, m);
    receive_plain(s, m);
    return true;
}

/* A late rejection of an append can make the leader send a snapshot that this replica
 * already has. Without a reply, the leader would wait for its timeout, and would not
 * promote a learner meanwhile. */
void transfer_unneeded(struct shard *s, const struct raft_msg *m)
{
    const struct raft_info info = shard_status(s);
    const struct store_base base = {.index = m->index, .term = m->log_term};

    if (info.term.v != m->term.v || info.leader.v != m->from.v || info.apart) return;
    if (m->index.v > info.commit.v) return;
    const struct raft_msg reply = transfer_reply_for(s, m->from, &base, RAFT_DONE);
    shard_queue_message(s, &reply);
}

/* Passes the received snapshot bytes to the store. Call this only while the store has no
 * earlier snapshot data waiting to be written to disk. */
static void feed(struct shard *s)
{
    struct shard_install *in = &s->install;
    if (in->backlog.len == 0 || in->whole) return;
    const bool paced = s->receiver == NULL && in->backlog.len > s->config.snapshot_piece_bytes;
    switch (store_install_receive(s->store, buf_bytes(&in->backlog))) {
    case STORE_INSTALL_MORE: break;
    case STORE_INSTALL_COMPLETE: in->whole = true; break;
    case STORE_INSTALL_INVALID:
        snapshot_receiver_report(s, false);
        answer(s, RAFT_REJECT);
        transfer_install_abort(s);
        return;
    }
    in->backlog.len = 0;
    if (paced) answer(s, 0);
}

static void start_install_job(struct shard *s, struct shard_out *out)
{
    struct shard_install *in = &s->install;
    if (!in->active || s->job != NULL) return;
    if (s->retry_at.ns > s->now.ns) return;
    s->retry_at.ns = 0;
    struct kv_job *job = store_install_job(s->store);
    if (job == NULL) {
        feed(s);
        if (!in->active) return;
        job = store_install_job(s->store);
    }
    if (job == NULL) return;
    s->job = job;
    s->job_kind = SHARD_JOB_INSTALL;
    out->job = job;
    out->gives_way = in->whole && raft_gives_way(s->raft, in->base.index, in->base.term);
    if (out->gives_way) out->with_snapshot = term_history_compare_snapshot(s);
    /* After this job, a restart no longer finds the entries that were truncated earlier. */
    if (in->whole && out->n_discarded == 0) shard_take_discarded(s, out);
}

void transfer_install_on_iteration(struct shard *s, struct shard_out *out)
{
    snapshot_receiver_step(s);
    start_install_job(s, out);
    snapshot_receiver_send(s);
    out->catch_up = s->catch_up;
    s->catch_up.from.v = 0;
}

void transfer_install_done(struct shard *s, int error)
{
    struct shard_install *in = &s->install;
    if (!in->active) return;
    if (error != 0) {
        /* Writing the snapshot failed. The replica's old state is intact, and the sender
         * will start over. Also request a checkpoint: its success clears `disk_full` once
         * space is available, even if no further snapshot arrives. */
        s->disk_full = s->want_checkpoint = true;
        s->retry_at.ns = s->now.ns + NS_PER_SEC;
        answer(s, RAFT_REJECT);
        transfer_install_abort(s);
        return;
    }
    s->disk_full = false;
    if (!store_poll_installed(s->store)) return;
    received_forget(s);
    close_rebuild(s);
    txn_rebuild(s);

    struct raft_config config;
    struct cursor saved = cursor_of(in->base.extra);
    const bool ok = raft_config_get(&saved, &config);
    check(ok);
    term_history_load(s, saved);
    struct raft_event ev = {.kind = RAFT_INSTALLED, .now = s->now};
    ev.index = in->base.index;
    ev.term = in->base.term;
    ev.config = &config;
    raft_step(s->raft, &ev);
    s->applied = in->base.index;
    s->applied_term = in->base.term;
    reshard_rebuild(s);
    /* A WAL_BASE record will say that the log now begins at the snapshot. Decide now
     * whether that record discards all earlier entries (`log_base_clears`). By the time
     * that the record is written, entries after the snapshot may have arrived. */
    struct raft_info info;
    raft_info(s->raft, &info);
    s->log_base_wanted = true;
    if (s->config.counts != NULL) s->config.counts->snapshots_installed++;
    s->log_base_clears = info.last.v == in->base.index.v;
    snapshot_receiver_report(s, true);
    snapshot_receiver_free(s);
    answer(s, RAFT_DONE);
    in->active = false;
    if (s->config.on_reset != NULL) s->config.on_reset(s->config.ctx);
}
