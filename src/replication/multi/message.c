/* SPDX-License-Identifier: Apache-2.0 */
/* The messages between the sites (replicas) of a MODE multi shard. This file dispatches all
 * messages and implements all but ENTRIES and the sending of ACK. The first byte of a message is
 * its kind, and the rest is as follows:
 *
 *   ENTRIES    Log entries: one blob per entry.
 *   STATUS     The sender's full status:
 *                u8      1 if the receiver must reply with a STATUS
 *                u64     the sender's incarnation id
 *                u64     the sum of all sites' incarnation ids, as known to the sender
 *                varint  the version of the member list; 0 if not ready, or suspended
 *                i64     the sender's clock
 *                vector  the durable entries
 *                vector  the entries that are logged but not yet durable
 *              Only if the sender uses or offers a relay (relay.c), from level 4:
 *                u8      1 if the sender gets the receiver's writes through a relay
 *                vector  the servers whose writes the sender offers to relay
 *                vector  the servers whose writes the receiver must relay to the sender
 *   ACK        The changed part of the durable version vector.
 *   RESEND     A request for missing entries of any writer: the durable version vector.
 *   COMPACTED  No fields. The sender's log no longer has entries that the receiver needs.
 *   WINDOW     varint: the bytes of unacknowledged entries that the receiver of this
 *              message may send. Sent before each STATUS and after a change, from
 *              feature level 4.
 *
 * STATUS messages are not periodic. A site requests one from a peer after connecting, when the peer
 * has been missing an entry for status_interval_ns, or when causal stability or peer_progress.h
 * needs one. */
#include "base/minmax.h"
#include "base/mutation.h"
#include "replication/multi/causal_state.h"

/* While RESEND messages bring no entries, the interval between them doubles, up to this multiple of
 * resend_interval_ns. */
enum { RESEND_BACKOFF_MAX = 8 };
/* How long to wait before asking a peer in another region for a missing entry, in multiples of
 * status_interval_ns. See resend_request_delay_ns(). */
enum { SOURCE_WAIT_INTERVALS = 10, RELAY_TRANSFER_WAIT_INTERVALS = 30 };

/* ---- WINDOW ---- */

static void send_window(struct causal *c, struct causal_peer *p)
{
    const size_t at = c->msg_buf.len;

    if (!c->announces_window) return;
    buf_put_u8(&c->msg_buf, CAUSAL_MSG_WINDOW);
    buf_put_varint(&c->msg_buf, c->window);
    causal_queue_message(c, p, at, c->msg_buf.len - at, NULL);
    p->window_sent = c->window;
}

static bool on_window(struct causal_peer *p, struct cursor *in)
{
    uint64_t bytes;

    if (!get_varint(in, &bytes) || bytes == 0 || cursor_remaining(in) > 0) return false;
    p->window = bytes;
    return true;
}

/* ---- STATUS ---- */

/* Returns the sum of the random process ids of all replicas, as far as this replica knows
 * them. A server gets a new id at each start, so two replicas that compute the same sum
 * know about the same restarts. Both have then discarded the undelivered entries that
 * they received from the earlier processes; see on_peer_restart(). */
uint64_t causal_incarnation_sum(const struct causal *c)
{
    uint64_t sum = c->config.incarnation;

    for (uint32_t i = 0; i < c->n_peers; i++)
        sum += c->peers[i].incarnation;
    return sum;
}

int64_t causal_advance_clock(struct causal *c, struct wall_time wall)
{
    /* The replica's clock never decreases, even if the wall clock does (N6 in
     * causal_state.h). */
    if (wall.ms * 1000 > c->clock) c->clock = wall.ms * 1000;
    return c->clock;
}

static void send_status(struct causal *c, struct causal_peer *p, struct wall_time wall,
                        bool wants_reply)
{
    const size_t at = c->msg_buf.len;

    c->scratch.n = 0;
    for (uint32_t i = 0; i < c->n_unsynced; i++)
        version_vector_advance(&c->scratch, c->unsynced[i].dot);
    buf_put_u8(&c->msg_buf, CAUSAL_MSG_STATUS);
    buf_put_u8(&c->msg_buf, wants_reply);
    buf_put_u64(&c->msg_buf, c->config.incarnation);
    buf_put_u64(&c->msg_buf, causal_incarnation_sum(c));
    buf_put_varint(&c->msg_buf, c->is_ready && !c->is_suspended ? c->members_version : 0);
    buf_put_u64(&c->msg_buf, (uint64_t)causal_advance_clock(c, wall));
    version_vector_encode(&c->msg_buf, &c->durable_vector);
    version_vector_encode(&c->msg_buf, &c->scratch);
    causal_relay_encode(c, p);
    causal_queue_message(c, p, at, c->msg_buf.len - at, NULL);
}

/* Returns when to request a STATUS message from peer `p`, or UINT64_MAX if none is needed. */
static uint64_t status_request_time_ns(const struct causal *c, const struct causal_peer *p)
{
    if (p->progress.must_request) return 0;
    if (p->cursor_state == CAUSAL_CURSOR_AWAITS_STATUS || causal_stability_needs_status(c, p))
        return p->status_request_at.ns;
    if (p->outbound_lag.dot.n == 0) return UINT64_MAX;
    return max_u64(p->status_request_at.ns,
                   p->outbound_lag.since.ns + causal_status_interval_ns(c));
}

static void send_due_statuses(struct causal *c, struct wall_time wall)
{
    for (uint32_t i = 0; i < c->n_peers; i++) {
        struct causal_peer *p = &c->peers[i];
        if (!p->is_connected) continue;
        const bool wants_reply = causal_check_timer(c, status_request_time_ns(c, p));
        if (wants_reply) p->status_request_at.ns = c->now.ns + causal_status_interval_ns(c);
        /* Send the flow-control window before each STATUS and after a change. A peer sends entries
         * only after a STATUS, so it always knows the window. */
        if (wants_reply || p->must_send_status || p->window_sent != c->window) send_window(c, p);
        if (wants_reply || p->must_send_status) send_status(c, p, wall, wants_reply);
        p->must_send_status = p->progress.must_request = false;
    }
}

/* A decoded STATUS message. Its two version vectors are stored in c->scratch and c->scratch2. */
struct status_msg {
    uint8_t wants_reply;
    uint64_t incarnation, incarnation_sum, members_version, clock;
};

static bool decode_status(struct causal *c, struct cursor *in, struct status_msg *out)
{
    return get_u8(in, &out->wants_reply) && out->wants_reply <= 1 &&
           get_u64(in, &out->incarnation) && out->incarnation != 0 &&
           get_u64(in, &out->incarnation_sum) && get_varint(in, &out->members_version) &&
           get_u64(in, &out->clock) && version_vector_decode(in, &c->scratch) &&
           version_vector_decode(in, &c->scratch2);
}

/* Handles a restart of peer `p`, whose new process has the id `incarnation`. The peer may have lost
 * entries that it had reported, for example by a restore from backup. Our copy of its version
 * vector and the pending attempt to remove tombstones (c->candidate) are therefore reset, so that
 * we do not wait forever for those entries. The peer's entries that await delivery are discarded
 * too, so that an entry which the peer has lost cannot be applied here later (M13 in
 * tests/model/README.md). Every peer then gets a STATUS message, which shows that we know of the
 * restart. */
static void on_peer_restart(struct causal *c, struct causal_peer *p, uint64_t incarnation)
{
    p->incarnation = incarnation;
    p->vector.n = p->unsynced.n = 0;
    p->progress.target_ms = 0;
    p->is_compacted = false;
    p->cursor_state = CAUSAL_CURSOR_AWAITS_STATUS;
    causal_discard_buffered(c, p->id);
    if (!IS_MUTANT(c->config.mutant, sites_same_incarnation)) c->candidate.is_set = false;
    for (uint32_t i = 0; i < c->n_peers; i++)
        c->peers[i].must_send_status = true;
}

/* Processes the clock and member list version in a peer's STATUS message. A peer whose clock is too
 * far ahead is treated as having a different member list. Reports from such a peer do not count
 * towards removing tombstones. */
static void on_peer_clock(struct causal *c, struct causal_peer *p, const struct status_msg *b,
                          struct wall_time wall)
{
    const int64_t clock = (int64_t)b->clock;
    const bool is_clock_ahead = causal_exceeds_clock_skew(c, clock, wall);

    p->members_version = is_clock_ahead ? 0 : b->members_version;
    if (is_clock_ahead) c->clock_ahead_peer = p->id;
    /* A new replica that is still catching up advances its clock to the peers' clocks.
     * The peers may have removed tombstones up to those times without waiting for the new
     * replica. If the new replica made a write with an older timestamp, the peers could
     * no longer see that a delete overrides the write (M14 in tests/model/README.md). */
    if (!c->is_ready && !is_clock_ahead && clock > c->clock) c->clock = clock;
    causal_stability_on_status(c, p, clock);
}

static bool on_peer_vector(struct causal *c, struct causal_peer *p)
{
    version_vector_merge(&p->vector, &c->scratch);
    causal_release_acked_batches(c, p);
    c->progressed = true;
    return true;
}

static bool on_status(struct causal *c, struct causal_peer *p, struct cursor *in,
                      struct wall_time wall)
{
    struct status_msg b;

    if (!decode_status(c, in, &b)) return false;
    if (b.members_version != 0 && b.members_version < p->absent_in_version) return true;
    if (!causal_relay_decode(c, p, in)) return false;
    p->absent_in_version = 0;
    if (b.incarnation != p->incarnation) on_peer_restart(c, p, b.incarnation);
    if (p->cursor_state == CAUSAL_CURSOR_AWAITS_STATUS) p->cursor_state = CAUSAL_CURSOR_STALE;
    p->incarnation_sum = b.incarnation_sum;
    p->must_send_status = p->must_send_status || b.wants_reply;
    version_vector_merge(&p->unsynced, &c->scratch2);
    on_peer_clock(c, p, &b, wall);
    (void)on_peer_vector(c, p);
    causal_progress_on_status(c, p, b.members_version, (int64_t)b.clock, wall);
    return true;
}

/* ---- RESEND and COMPACTED ---- */

/* Returns whether every peer has reported that its log lacks the missing entries. */
static bool are_all_peers_compacted(const struct causal *c)
{
    for (uint32_t i = 0; i < c->n_peers; i++)
        if (!c->peers[i].is_compacted) return false;
    return true;
}

/* Returns how long to wait before asking peer `p` for the missing entry `dot`. A peer in
 * another region is asked late if the entry's usual source is working, because the entry may only
 * be queued and would then cross the link twice. The wait is longer still if this replica's relay
 * needs a state transfer, because the rest of the region can then fetch the state from that
 * relay. */
static uint64_t resend_request_delay_ns(const struct causal *c, const struct causal_peer *p,
                                        struct dot dot)
{
    const uint64_t usual = rtt_timeout_ns(c->config.missing_timeout_ns, 2, c->rtt_ns);

    if (!p->is_distant) return usual;
    const struct causal_peer *writer = causal_peer_find(c, causal_writer_server(dot.writer));
    if (writer == NULL) return usual;
    if (writer->relay.v != 0)
        return causal_status_interval_ns(c) *
               (p->is_compacted ? RELAY_TRANSFER_WAIT_INTERVALS : SOURCE_WAIT_INTERVALS);
    /* No peer's log has the entry any more, so it cannot be in transit and waiting is pointless. */
    if (are_all_peers_compacted(c)) return 0;
    if (!writer->is_connected || writer->is_compacted) return usual;
    return usual + causal_status_interval_ns(c) * (writer == p ? 1 : SOURCE_WAIT_INTERVALS);
}

static bool is_distant_writer(const struct causal_peer *p, struct dot dot)
{
    return p->is_distant && causal_writer_server(dot.writer).v == p->id.v;
}

/* Returns true if the wait for the entry in `lag` has timed out, so that peer `p` may be asked. A
 * distant writer is not asked while it still sends other replicas' entries for an earlier RESEND.
 * The missing entry is queued after those entries, and a RESEND would only lengthen the queue. */
static bool is_overdue(struct causal *c, const struct causal_peer *p, const struct causal_lag *lag)
{
    if (!version_vector_includes(&p->vector, lag->dot)) return false;
    if (is_distant_writer(p, lag->dot) && !causal_check_timer(c, p->relays_until.ns)) return false;
    return causal_check_timer(
        c, max_u64(lag->since.ns + resend_request_delay_ns(c, p, lag->dot), c->next_resend_at.ns));
}

/* Returns true if peer `p` has an overdue entry. Only one missing entry is timed for each peer, and
 * the other distant peers wait for that entry's writer to be asked. So the entries that are timed
 * for other peers count too, if `p` wrote them. */
static bool may_request_resend(struct causal *c, const struct causal_peer *p)
{
    if (!p->is_connected || p->inbound_lag.dot.n == 0) return false;
    for (const struct causal_peer *q = c->peers; q < c->peers + c->n_peers; q++)
        if ((q == p || is_distant_writer(p, q->inbound_lag.dot)) &&
            is_overdue(c, p, &q->inbound_lag))
            return true;
    return false;
}

/* Returns a peer in this region that has an overdue entry which this replica lacks, and that has
 * not been asked for that entry yet. Returns NULL if there is none. */
static struct causal_peer *find_nearby_resend_peer(struct causal *c)
{
    for (uint32_t i = 0; i < c->n_peers; i++) {
        struct causal_peer *p = &c->peers[i];
        if (!p->is_distant && !p->is_compacted &&
            p->resend_requested_at.ns <= p->inbound_lag.since.ns && may_request_resend(c, p))
            return p;
    }
    return NULL;
}

void causal_on_transfer_failed(struct causal *c, struct server_id source)
{
    c->failed_source = source;
}

/* Returns how suitable peer `p` is as the source of a state transfer. Higher is better. */
static int transfer_source_rank(const struct causal *c, const struct causal_peer *p)
{
    if (p->id.v == c->failed_source.v) return 0;
    return p->is_distant ? 1 : 2;
}

/* Returns the peer to send a RESEND message to, or NULL if no request is due. The peer that is
 * already sending missing entries is preferred, and then a nearby peer. Otherwise peers are tried
 * round-robin. If a peer that is due has replied that its log no longer has the entries, that peer
 * is stored in `*transfer_source` instead, so that its checkpoint can be fetched. */
static struct causal_peer *choose_resend_peer(struct causal *c, struct server_id *transfer_source)
{
    bool is_missing = false;
    int best_rank = 0;

    if (c->resend_is_useful && c->now.ns >= c->next_resend_at.ns &&
        c->peers[c->resend_peer].is_connected)
        return &c->peers[c->resend_peer];
    struct causal_peer *nearby = c->uses_relays ? find_nearby_resend_peer(c) : NULL;
    if (nearby != NULL) return nearby;
    for (uint32_t i = 1; i <= c->n_peers; i++) {
        struct causal_peer *p = &c->peers[(c->resend_peer + i) % c->n_peers];
        is_missing = is_missing || (p->is_connected && p->inbound_lag.dot.n > 0);
        if (!may_request_resend(c, p)) continue;
        if (!p->is_compacted) return p;
        if (transfer_source_rank(c, p) < best_rank) continue;
        best_rank = transfer_source_rank(c, p);
        *transfer_source = p->id;
    }
    if (!is_missing) c->resend_backoff_ns = causal_resend_interval_ns(c);
    return NULL;
}

static void send_resend_request(struct causal *c, struct server_id *transfer_source)
{
    const size_t at = c->msg_buf.len;
    struct causal_peer *p = choose_resend_peer(c, transfer_source);

    if (p == NULL && transfer_source->v == 0) return;
    if (c->resend_is_useful) c->resend_backoff_ns = causal_resend_interval_ns(c);
    c->next_resend_at.ns = c->now.ns + c->resend_backoff_ns;
    if (c->resend_backoff_ns < RESEND_BACKOFF_MAX * causal_resend_interval_ns(c))
        c->resend_backoff_ns *= 2;
    /* Forget which peers replied that their logs lack our missing entries (COMPACTED). Either every
     * peer has been tried, or new entries have arrived and different ones are missing now, so the
     * peers' logs are worth trying again. */
    if (p == NULL || c->resend_is_useful)
        for (uint32_t i = 0; i < c->n_peers; i++)
            c->peers[i].is_compacted = false;
    c->resend_is_useful = false;
    if (p == NULL) return;
    transfer_source->v = 0;
    c->resend_peer = (uint32_t)(p - c->peers);
    p->resend_requested_at = c->now;
    buf_put_u8(&c->msg_buf, CAUSAL_MSG_RESEND);
    version_vector_encode(&c->msg_buf, &c->durable_vector);
    causal_queue_message(c, p, at, c->msg_buf.len - at, NULL);
}

/* ---- entry points ---- */

void causal_send_control_messages(struct causal *c, struct wall_time wall,
                                  struct server_id *transfer_source)
{
    causal_send_acks(c);
    if (!c->is_suspended) send_resend_request(c, transfer_source);
    send_due_statuses(c, wall);
}

static bool decode_vector_body(struct causal *c, struct cursor *in)
{
    return version_vector_decode(in, &c->scratch) && cursor_remaining(in) == 0;
}

static bool on_compacted(struct causal *c, struct causal_peer *p)
{
    p->is_compacted = true;
    /* This peer's log lacks our missing entries, so ask the next peer immediately. */
    c->next_resend_at = c->now;
    return true;
}

bool causal_receive(struct causal *c, struct server_id from, struct bytes body, struct block *block,
                    struct instant now, struct wall_time wall)
{
    struct cursor in = cursor_of(body);
    struct causal_peer *p = causal_peer_find(c, from);
    uint8_t kind;

    c->now = now;
    c->stamped.n = 0;
    if (!get_u8(&in, &kind) || kind < CAUSAL_MSG_ENTRIES || kind > CAUSAL_MSG_WINDOW) return false;
    /* If the sender is not a member, ignore its message. Its entries could be older than
     * tombstones that have already been removed, and would then bring back deleted keys
     * (M13 in tests/model/README.md). */
    if (p == NULL)
        return !IS_MUTANT(c->config.mutant, sites_removed) || kind != CAUSAL_MSG_ENTRIES ||
               causal_handle_entries(c, NULL, &in, block, wall);
    if (p->absent_in_version != 0 && kind != CAUSAL_MSG_STATUS && kind != CAUSAL_MSG_WINDOW)
        return true;
    p->last_contact = now;
    switch ((enum causal_msg_kind)kind) {
    case CAUSAL_MSG_ENTRIES:
        return c->is_suspended || causal_handle_entries(c, p, &in, block, wall);
    case CAUSAL_MSG_STATUS: return on_status(c, p, &in, wall);
    case CAUSAL_MSG_ACK: return decode_vector_body(c, &in) && on_peer_vector(c, p);
    case CAUSAL_MSG_RESEND:
        return decode_vector_body(c, &in) && on_peer_vector(c, p) && causal_handle_resend(c, p);
    case CAUSAL_MSG_COMPACTED: return cursor_remaining(&in) == 0 && on_compacted(c, p);
    case CAUSAL_MSG_WINDOW: return on_window(p, &in);
    }
    return false;
}
