/* SPDX-License-Identifier: Apache-2.0 */
/* Sends log entries to the other replicas (sites) of a MODE multi shard.
 *
 * Each peer has a cursor in the local log, which is initially computed from the peer's
 * version vector. Usually all cursors are at the same entry, so one encoded message
 * serves all peers. The sender has no retransmission timer. A peer that misses an entry
 * notices the gap in the version vectors and requests the entry with an ASK message.
 *
 * Flow control: a peer announces a window, and acknowledges entries once they are applied
 * and durable. An entry is sent only while the unacknowledged entries are smaller than the
 * window. The last entry may exceed the window, so an entry of any size can be sent. */
#include "replication/multi/causal_state.h"

enum {
    /* Maximum log entries examined per peer and event loop iteration. */
    ENTRIES_PER_ITERATION = 4096,
    /* Unacknowledged entries count as lost after this many nanoseconds per byte, which
     * allows for a link as slow as 1 MB/s. */
    LOST_NS_PER_BYTE = 1000,
};

#define ASKED_NS (3 * NS_PER_SEC)
#define CONGESTED_NS (100 * NS_PER_MS)

/* One ENTRIES message, built from the log entries from index `from` to just before
 * `next`. */
struct parcel {
    struct log_index from, next;
    /* The offset and length of the encoded message in the output buffer c->text. */
    size_t at, len;
    struct external_section far;
    /* The ids of the message's first and last entry. Their sequence numbers are 0 if the
     * message is empty. */
    struct dot first, last;
    /* The total size of the entries, and the part of a window that they take. */
    uint64_t bytes, cost;
    /* True if other peers can be sent the same encoded message. Such a peer must meet
     * three conditions: its next entry to send is at index `from`, it is missing the
     * entry `first`, and it gets exactly this replica's own entries (gets_own_only()). */
    bool is_plain;
};

/* ---- entries in flight ---- */

static uint64_t in_flight(const struct causal_peer *p)
{
    uint64_t bytes = 0;

    for (uint32_t i = 0; i < p->n_flights; i++)
        bytes += p->flight[i].bytes;
    return bytes;
}

static uint64_t window_of(const struct causal *c, const struct causal_peer *p)
{
    const uint64_t most = c->config.flight_bytes_max;

    return p->window == 0 || p->window > most || c->config.bug_window ? most : p->window;
}

/* Returns how many more bytes fit into the window of peer `p`. */
static uint64_t window_left(const struct causal *c, const struct causal_peer *p)
{
    const uint64_t window = window_of(c, p), used = in_flight(p);

    return used < window ? window - used : 0;
}

static void wait_for_it(const struct causal *c, struct causal_peer *p)
{
    p->lost_at.ns = c->now.ns + rtt_timeout_ns(in_flight(p) * LOST_NS_PER_BYTE, 2, c->rtt_ns);
}

/* Counts `parcel` as in flight. The oldest batch never grows, because its acknowledgement
 * could otherwise be postponed indefinitely. */
static void fly(const struct causal *c, struct causal_peer *p, const struct parcel *parcel)
{
    const uint32_t n = p->n_flights;

    if (n < 2 || (n < CAUSAL_FLIGHTS && p->flight[n - 1].bytes >= window_of(c, p) / CAUSAL_FLIGHTS))
        p->flight[p->n_flights++].bytes = 0;
    struct causal_flight *f = &p->flight[p->n_flights - 1];
    f->last = parcel->last;
    f->bytes += parcel->cost;
    p->bytes_sent += parcel->bytes;
    wait_for_it(c, p);
}

void causal_send_heard(struct causal *c, struct causal_peer *p)
{
    while (p->n_flights > 0 && version_vector_includes(&p->vector, p->flight[0].last)) {
        p->n_flights--;
        memmove(p->flight, p->flight + 1, p->n_flights * sizeof *p->flight);
        wait_for_it(c, p);
    }
}

/* ---- positioning a peer's cursor ---- */

/* Handles a request for missing entries (ASK) from peer `p`. The position in the log from
 * which we send to the peer is recomputed, and for ASKED_NS the peer also gets other
 * replicas' entries. A repeated request only extends that period and keeps the position,
 * unless all entries in flight have been acknowledged or count as lost. */
bool causal_send_all(struct causal *c, struct causal_peer *p)
{
    if (c->now.ns >= p->asked_until.ns || in_flight(p) == 0 || c->now.ns >= p->lost_at.ns)
        p->cursor = CAUSAL_LOST;
    p->asked_until.ns = c->now.ns + rtt_timeout_ns(ASKED_NS, 9, c->rtt_ns);
    return true;
}

/* Computes, from the peer's version vector, the log index from which to send to peer `p`.
 * Returns false if sending must wait, or if the log no longer has entries that the peer
 * needs. In the second case the peer is informed with a CUT message. The function waits
 * for entries that may still be in flight, because resending them could duplicate large
 * transfers. */
static bool find_place(struct causal *c, struct causal_peer *p)
{
    if (in_flight(p) > 0 && !causal_due(c, p->lost_at.ns)) return false;
    p->n_flights = 0;

    bool cut = causal_lacks(c, p, &c->before);
    if (cut && p->cursor == CAUSAL_LOST) {
        const size_t at = c->text.len;
        buf_put_u8(&c->text, CAUSAL_CUT);
        causal_post(c, p, at, 1, NULL);
        /* Our log no longer has all entries that the peer is missing, so stop relaying
         * other replicas' entries to the peer. The log may still go back far enough for
         * the entries that this replica wrote itself. */
        p->asked_until.ns = 0;
        cut = causal_lacks(c, p, &c->before);
    }
    p->cursor = cut ? CAUSAL_BEYOND : CAUSAL_SET;
    if (!cut) p->next = causal_first_for(c, p, c->first);
    return !cut;
}

/* ---- building an ENTRIES message ---- */

/* Adds the log entry `e` to `parcel`, the message being built for peer `p`. Skips the
 * entry if the peer already has it, or receives it from another replica. Returns false if the message is full. */
static bool add(struct causal *c, const struct causal_peer *p, struct parcel *parcel,
                const struct causal_entry *e)
{
    const struct dot dot = causal_dot_of(e->payload);

    if (!causal_is_for(c, p, dot.writer)) return true;
    if (version_vector_includes(&p->vector, dot)) {
        parcel->is_plain = false;
        return true;
    }
    if (parcel->last.n > 0 &&
        (parcel->cost >= window_left(c, p) ||
         parcel->cost + causal_cost(e->payload) > c->config.message_bytes_max))
        return false;
    if (parcel->last.n == 0) parcel->first = dot;
    if (dot.writer != parcel->first.writer) parcel->is_plain = false;
    parcel->last = dot;
    parcel->bytes += e->payload.len;
    parcel->cost += causal_cost(e->payload);
    if (e->block == NULL || e->payload.len < BLOCK_BYTES_MIN) {
        buf_put_blob(&c->text, e->payload);
        return true;
    }
    buf_put_varint(&c->text, e->payload.len);
    parcel->far = (struct external_section){
        .block = e->block,
        .block_offset = (uint64_t)(e->payload.at - e->block->bytes.at),
        .len = e->payload.len,
        .insert_offset = c->text.len - parcel->at,
    };
    return true;
}

/* Handles the case that the next log entry to send is only on disk. If the surrounding
 * range of the log (span) holds nothing that peer `p` needs, skips that range and returns
 * true. Otherwise requests a read from disk and returns false. */
static bool pass_by(struct causal *c, const struct causal_peer *p, struct parcel *parcel)
{
    const struct log_index next = causal_first_for(c, p, parcel->next);

    if (next.v > parcel->next.v) {
        parcel->next = next;
        parcel->is_plain = false;
        return true;
    }
    if (!c->load_out && (c->load.v == 0 || next.v < c->load.v)) c->load = next;
    return false;
}

/* Fills the message `parcel` with durable log entries from index parcel->next onward.
 * Returns true if more entries can be sent right away. */
static bool fill(struct causal *c, const struct causal_peer *p, struct parcel *parcel)
{
    const struct log_index upto = c->config.bug_before_durable ? c->last : c->durable;
    const struct log_index end = {parcel->from.v + ENTRIES_PER_ITERATION};

    while (parcel->next.v <= upto.v) {
        struct causal_entry e = {0};
        if (parcel->far.block != NULL || parcel->next.v >= end.v) return true;
        switch (c->config.entry_at(c->config.ctx, parcel->next, &e)) {
        case CAUSAL_THERE:
            if (!add(c, p, parcel, &e)) return true;
            break;
        case CAUSAL_LOCAL: break;
        case CAUSAL_AWAY:
            if (!pass_by(c, p, parcel)) return false;
            continue;
        }
        parcel->next.v++;
    }
    return false;
}

static bool gets_own_only(const struct causal *c, const struct causal_peer *p)
{
    return c->now.ns >= p->asked_until.ns && !p->has_relay && p->wants.n == 0;
}

static bool gets_nothing(const struct causal *c, const struct causal_peer *p)
{
    return c->now.ns >= p->asked_until.ns && p->has_relay && p->wants.n == 0;
}

static bool suits(const struct causal *c, const struct causal_peer *p, const struct parcel *parcel)
{
    return parcel->is_plain && parcel->from.v == p->next.v && gets_own_only(c, p) &&
           parcel->cost <= window_left(c, p) &&
           (parcel->first.n == 0 || !version_vector_includes(&p->vector, parcel->first));
}

static void send_to(struct causal *c, struct causal_peer *p, struct parcel *parcel)
{
    if (!suits(c, p, parcel)) {
        *parcel = (struct parcel){
            .from = p->next,
            .next = p->next,
            .at = c->text.len,
            .is_plain = gets_own_only(c, p),
        };
        buf_put_u8(&c->text, CAUSAL_ENTRIES);
        if (fill(c, p, parcel)) c->wake = c->now.ns;
        if (parcel->last.n == 0) c->text.len = parcel->at;
        parcel->len = c->text.len - parcel->at;
    }
    p->next = parcel->next;
    if (parcel->last.n == 0) return;
    causal_post(c, p, parcel->at, parcel->len, &parcel->far);
    fly(c, p, parcel);
}

/* Returns true if earlier messages to peer `p` still wait for the connection. They do not
 * count as lost meanwhile. The server runs causal_send() again once they have been sent. */
static bool is_congested(struct causal *c, struct causal_peer *p)
{
    if (c->config.may_send == NULL || c->config.may_send(c->config.ctx, p->id)) return false;
    wait_for_it(c, p);
    causal_due(c, c->now.ns + CONGESTED_NS);
    return true;
}

void causal_send(struct causal *c)
{
    struct parcel parcel = {0};

    if (!c->load_out) c->load.v = 0;
    for (uint32_t i = 0; i < c->n_peers; i++) {
        struct causal_peer *p = &c->peers[i];
        if (!p->up || p->cursor == CAUSAL_WAITS) continue;
        if (gets_nothing(c, p)) {
            p->cursor = CAUSAL_LOST;
            continue;
        }
        if (p->cursor != CAUSAL_SET && !find_place(c, p)) continue;
        if (!is_congested(c, p) && window_left(c, p) > 0) send_to(c, p, &parcel);
    }
}
