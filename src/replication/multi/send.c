/* SPDX-License-Identifier: Apache-2.0 */
/* Sends log entries to the other replicas (sites) of a MODE multi shard.
 *
 * Each peer has a cursor in the local log, which is initially computed from the peer's version
 * vector. Usually all cursors are at the same entry, so one encoded message serves all peers. The
 * sender has no retransmission timer. A peer that misses an entry notices the gap in the version
 * vectors and requests the entry with a RESEND message.
 *
 * Flow control: a peer announces a window, and acknowledges entries once they are applied and
 * durable. An entry is sent only while the unacknowledged entries are smaller than the window. The
 * last entry may exceed the window, so an entry of any size can be sent. */
#include "base/minmax.h"
#include "base/mutation.h"
#include "replication/multi/causal_state.h"

enum {
    /* Maximum log entries examined per peer and event loop iteration. */
    ENTRIES_PER_ITERATION = 4096,
    /* Unacknowledged entries count as lost after this many nanoseconds per byte in flight, which
     * allows for a link as slow as 1 MB/s. */
    LOST_NS_PER_BYTE = 1000,
};

#define RESEND_PERIOD_NS (3 * NS_PER_SEC)
#define CONGESTION_RETRY_NS (100 * NS_PER_MS)

/* One ENTRIES message, built from the log entries from index `from` to just before
 * `next`. */
struct entries_msg {
    struct log_index from, next;
    /* The offset and length of the encoded message in the output buffer c->msg_buf. */
    size_t offset, len;
    struct external_section external;
    /* The ids of the message's first and last entry. Their sequence numbers are 0 if the
     * message is empty. */
    struct dot first, last;
    /* The total size of the entries, and how much they count against the peer's flow-control
     * window. */
    uint64_t bytes, cost;
    /* True if other peers can be sent the same encoded message. Such a peer must meet
     * three conditions: its next entry to send is at index `from`, it is missing the
     * entry `first`, and it gets exactly this replica's own entries
     * (receives_only_our_entries()). */
    bool is_shareable;
};

/* ---- entries in flight ---- */

static uint64_t in_flight_bytes(const struct causal_peer *p)
{
    uint64_t bytes = 0;

    for (uint32_t i = 0; i < p->n_in_flight; i++)
        bytes += p->in_flight[i].bytes;
    return bytes;
}

static uint64_t effective_window(const struct causal *c, const struct causal_peer *p)
{
    const uint64_t max_bytes = c->config.in_flight_bytes_max;

    return p->window == 0 || p->window > max_bytes || IS_MUTANT(c->config.mutant, sites_window)
               ? max_bytes
               : p->window;
}

/* Returns how many more bytes fit into the window of peer `p`. */
static uint64_t window_left(const struct causal *c, const struct causal_peer *p)
{
    const uint64_t window = effective_window(c, p), used = in_flight_bytes(p);

    return used < window ? window - used : 0;
}

static void reset_loss_timer(const struct causal *c, struct causal_peer *p)
{
    p->lost_at.ns = c->now.ns + rtt_timeout_ns(in_flight_bytes(p) * LOST_NS_PER_BYTE, 2, c->rtt_ns);
}

/* Counts `msg` as in flight. The message is never added to the oldest in-flight batch, because that
 * batch might then never be fully acknowledged. */
static void track_in_flight(const struct causal *c, struct causal_peer *p,
                            const struct entries_msg *msg)
{
    const uint32_t n = p->n_in_flight;

    if (n < 2 ||
        (n < CAUSAL_IN_FLIGHT_BATCHES_MAX &&
         p->in_flight[n - 1].bytes >= effective_window(c, p) / CAUSAL_IN_FLIGHT_BATCHES_MAX))
        p->in_flight[p->n_in_flight++].bytes = 0;
    struct causal_in_flight_batch *f = &p->in_flight[p->n_in_flight - 1];
    f->last = msg->last;
    f->bytes += msg->cost;
    p->bytes_sent += msg->bytes;
    reset_loss_timer(c, p);
}

void causal_release_acked_batches(struct causal *c, struct causal_peer *p)
{
    while (p->n_in_flight > 0 && version_vector_includes(&p->vector, p->in_flight[0].last)) {
        p->n_in_flight--;
        memmove(p->in_flight, p->in_flight + 1, p->n_in_flight * sizeof *p->in_flight);
        reset_loss_timer(c, p);
    }
}

/* ---- positioning a peer's cursor ---- */

static uint64_t resend_period_ns(const struct causal *c)
{
    return rtt_timeout_ns(RESEND_PERIOD_NS, 9, c->rtt_ns);
}

/* Handles a request for missing entries (RESEND) from peer `p`. The position in the log from which
 * we send to the peer is recomputed, and for RESEND_PERIOD_NS the peer also gets other replicas'
 * entries. A repeated request only extends that period and keeps the position, unless all entries
 * in flight have been acknowledged or count as lost. */
bool causal_handle_resend(struct causal *c, struct causal_peer *p)
{
    if (c->now.ns >= p->resend_until.ns || in_flight_bytes(p) == 0 || c->now.ns >= p->lost_at.ns)
        p->cursor_state = CAUSAL_CURSOR_STALE;
    p->resend_until.ns = c->now.ns + resend_period_ns(c);
    return true;
}

/* Returns whether entries to peer `p` may still be in flight. The period of a RESEND starts only
 * after this wait. The entries in flight may depend on the requested ones, and then are never
 * acknowledged, so that each period would otherwise end before the cursor has moved back. */
static bool awaits_entries_in_flight(struct causal *c, struct causal_peer *p)
{
    const bool must_wait = in_flight_bytes(p) > 0 && !causal_check_timer(c, p->lost_at.ns);

    if (c->now.ns < p->resend_until.ns) {
        const uint64_t end_ns = (must_wait ? p->lost_at.ns : c->now.ns) + resend_period_ns(c);
        p->resend_until.ns = must_wait ? end_ns : min_u64(p->resend_until.ns, end_ns);
    }
    return must_wait;
}

/* Computes, from the peer's version vector, the log index from which to send to peer `p`. Returns
 * false if sending must wait, or if the log no longer has entries that the peer needs. In the
 * second case the peer is informed with a COMPACTED message. The function waits for entries that
 * may still be in flight, because resending them could duplicate large transfers. */
static bool position_cursor(struct causal *c, struct causal_peer *p)
{
    if (awaits_entries_in_flight(c, p)) return false;
    p->n_in_flight = 0;

    const bool skips_log = c->sends_state_to_empty_peers && p->vector.n == 0;
    bool is_compacted = skips_log || causal_peer_is_missing(c, p, &c->compacted_vector);
    if (is_compacted && p->cursor_state == CAUSAL_CURSOR_STALE) {
        const size_t at = c->msg_buf.len;
        buf_put_u8(&c->msg_buf, CAUSAL_MSG_COMPACTED);
        causal_queue_message(c, p, at, 1, NULL);
        /* Our log no longer has all entries that the peer is missing, so stop relaying
         * other replicas' entries to the peer. The log may still go back far enough for
         * the entries that this replica wrote itself. */
        p->resend_until.ns = 0;
        is_compacted = skips_log || causal_peer_is_missing(c, p, &c->compacted_vector);
    }
    p->cursor_state = is_compacted ? CAUSAL_CURSOR_COMPACTED : CAUSAL_CURSOR_VALID;
    if (!is_compacted) p->next_index = causal_first_index_for_peer(c, p, c->first);
    return !is_compacted;
}

bool causal_send_state_to_empty_peers(struct causal *c, bool sends_state)
{
    const bool has_changed = c->sends_state_to_empty_peers != sends_state;

    c->sends_state_to_empty_peers = sends_state;
    return has_changed;
}

/* ---- building an ENTRIES message ---- */

void causal_append_to_entries_message(struct buf *body, struct bytes payload)
{
    if (body->len == 0) buf_put_u8(body, CAUSAL_MSG_ENTRIES);
    buf_put_blob(body, payload);
}

/* Adds the log entry `e` to `msg`, the message being built for peer `p`. Skips the entry if the
 * peer already has it, or receives it from another replica. Returns false if the message is
 * full. */
static bool add_entry_to_message(struct causal *c, const struct causal_peer *p,
                                 struct entries_msg *msg, const struct causal_entry *e)
{
    const struct dot dot = causal_entry_dot(e->payload);

    if (!causal_should_send_to(c, p, dot.writer)) return true;
    if (version_vector_includes(&p->vector, dot)) {
        msg->is_shareable = false;
        return true;
    }
    if (msg->last.n > 0 &&
        (msg->cost >= window_left(c, p) ||
         msg->cost + causal_entry_cost(e->payload) > c->config.message_bytes_max))
        return false;
    if (msg->last.n == 0) msg->first = dot;
    if (dot.writer != msg->first.writer) msg->is_shareable = false;
    msg->last = dot;
    msg->bytes += e->payload.len;
    msg->cost += causal_entry_cost(e->payload);
    if (e->block == NULL || e->payload.len < BLOCK_BYTES_MIN) {
        buf_put_blob(&c->msg_buf, e->payload);
        return true;
    }
    buf_put_varint(&c->msg_buf, e->payload.len);
    msg->external = (struct external_section){
        .block = e->block,
        .block_offset = (uint64_t)(e->payload.at - e->block->bytes.at),
        .len = e->payload.len,
        .insert_offset = c->msg_buf.len - msg->offset,
    };
    return true;
}

/* Handles the case that the next log entry to send is only on disk. If the surrounding
 * range of the log (span) holds nothing that peer `p` needs, skips that range and returns
 * true. Otherwise requests a read from disk and returns false. */
static bool skip_span_or_load(struct causal *c, const struct causal_peer *p,
                              struct entries_msg *msg)
{
    const struct log_index next = causal_first_index_for_peer(c, p, msg->next);

    if (next.v > msg->next.v) {
        msg->next = next;
        msg->is_shareable = false;
        return true;
    }
    if (!c->is_loading && (c->load_from.v == 0 || next.v < c->load_from.v)) c->load_from = next;
    return false;
}

/* Fills `msg` with durable log entries from index msg->next onward. Returns true if more entries
 * can be sent right away. */
static bool fill_message(struct causal *c, const struct causal_peer *p, struct entries_msg *msg)
{
    const struct log_index upto = IS_MUTANT(c->config.mutant, sites_before_durable) ? c->last
                                                                                    : c->durable;
    const struct log_index end = {msg->from.v + ENTRIES_PER_ITERATION};

    while (msg->next.v <= upto.v) {
        struct causal_entry e = {0};
        if (msg->external.block != NULL || msg->next.v >= end.v) return true;
        switch (c->config.entry_at(c->config.ctx, msg->next, &e)) {
        case CAUSAL_ENTRY_FOUND:
            if (!add_entry_to_message(c, p, msg, &e)) return true;
            break;
        case CAUSAL_ENTRY_LOCAL: break;
        case CAUSAL_ENTRY_ON_DISK:
            if (!skip_span_or_load(c, p, msg)) return false;
            continue;
        }
        msg->next.v++;
    }
    return false;
}

static bool receives_only_our_entries(const struct causal *c, const struct causal_peer *p)
{
    return c->now.ns >= p->resend_until.ns && !p->has_relay && p->wants.n == 0;
}

static bool receives_no_entries(const struct causal *c, const struct causal_peer *p)
{
    return c->now.ns >= p->resend_until.ns && p->has_relay && p->wants.n == 0;
}

static bool can_reuse_message(const struct causal *c, const struct causal_peer *p,
                              const struct entries_msg *msg)
{
    return msg->is_shareable && msg->from.v == p->next_index.v && receives_only_our_entries(c, p) &&
           msg->cost <= window_left(c, p) &&
           (msg->first.n == 0 || !version_vector_includes(&p->vector, msg->first));
}

static void send_entries_to_peer(struct causal *c, struct causal_peer *p, struct entries_msg *msg)
{
    if (!can_reuse_message(c, p, msg)) {
        *msg = (struct entries_msg){
            .from = p->next_index,
            .next = p->next_index,
            .offset = c->msg_buf.len,
            .is_shareable = receives_only_our_entries(c, p),
        };
        buf_put_u8(&c->msg_buf, CAUSAL_MSG_ENTRIES);
        if (fill_message(c, p, msg)) c->wake_ns = c->now.ns;
        if (msg->last.n == 0) c->msg_buf.len = msg->offset;
        msg->len = c->msg_buf.len - msg->offset;
    }
    p->next_index = msg->next;
    if (msg->last.n == 0) return;
    causal_queue_message(c, p, msg->offset, msg->len, &msg->external);
    track_in_flight(c, p, msg);
}

/* Returns true if earlier messages to peer `p` are still queued on the connection. Queued messages
 * do not count as lost. The server runs causal_send_entries() again once they have been sent. */
static bool is_congested(struct causal *c, struct causal_peer *p)
{
    if (c->config.may_send == NULL || c->config.may_send(c->config.ctx, p->id)) return false;
    reset_loss_timer(c, p);
    causal_check_timer(c, c->now.ns + CONGESTION_RETRY_NS);
    return true;
}

void causal_send_entries(struct causal *c)
{
    struct entries_msg msg = {0};

    if (!c->is_loading) c->load_from.v = 0;
    for (uint32_t i = 0; i < c->n_peers; i++) {
        struct causal_peer *p = &c->peers[i];
        if (!p->is_connected || p->cursor_state == CAUSAL_CURSOR_AWAITS_STATUS) continue;
        if (receives_no_entries(c, p)) {
            p->cursor_state = CAUSAL_CURSOR_STALE;
            continue;
        }
        if (p->cursor_state != CAUSAL_CURSOR_VALID && !position_cursor(c, p)) continue;
        if (!is_congested(c, p) && window_left(c, p) > 0) send_entries_to_peer(c, p, &msg);
    }
}
