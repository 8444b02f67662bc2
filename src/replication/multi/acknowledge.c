/* SPDX-License-Identifier: Apache-2.0 */
/* Sends acknowledgements (ACK messages) in MODE multi.
 *
 * Every nearby peer receives each acknowledgement within ack_interval_ns. Doing the same across
 * regions would put more acknowledgements than writes on a link, because every pair of sites would
 * exchange them. A distant peer is therefore acknowledged promptly only for the entries that it
 * waits for: its own writes (for WAIT) and the entries that it has sent (for its window). The rest
 * follows in a summary, twice in each status_interval_ns. The summary also has this site's own
 * writes, of which a peer with a relay has no other report. */
#include "replication/multi/causal_state.h"

/* Prompt acknowledgements to a peer in another region are batched for 1/ROUND_TRIP_PARTS of the
 * round-trip time. */
enum { ROUND_TRIP_PARTS = 4 };

static void send_ack(struct causal *c, struct causal_peer *p, const struct version_vector *acked)
{
    const size_t at = c->msg_buf.len;

    buf_put_u8(&c->msg_buf, CAUSAL_MSG_ACK);
    version_vector_encode(&c->msg_buf, acked);
    causal_queue_message(c, p, at, c->msg_buf.len - at, NULL);
}

/* Copies from c->unacked to p->unacked the entries whose acknowledgement `p`, a peer in another
 * region, is waiting for. */
static void collect_awaited_acks(struct causal *c, struct causal_peer *p)
{
    const bool relays = c->now.ns < p->relays_until.ns;

    for (uint32_t i = 0; i < c->unacked.n; i++)
        if (relays || causal_writer_server(c->unacked.at[i].writer).v == p->id.v)
            version_vector_advance(&p->unacked, c->unacked.at[i]);
}

/* Acknowledges the remote entries that have become durable. The first acknowledgement
 * after a pause is sent immediately, and later ones are batched for ack_interval_ns. */
static void acknowledge_nearby(struct causal *c)
{
    const size_t at = c->msg_buf.len;

    if (c->unacked.n == 0 || !causal_check_timer(c, c->ack_at.ns)) return;
    buf_put_u8(&c->msg_buf, CAUSAL_MSG_ACK);
    version_vector_encode(&c->msg_buf, &c->unacked);
    const size_t len = c->msg_buf.len - at;
    for (uint32_t i = 0; i < c->n_peers; i++) {
        struct causal_peer *p = &c->peers[i];
        if (!p->is_connected) continue;
        if (c->uses_relays && p->is_distant)
            collect_awaited_acks(c, p);
        else
            causal_queue_message(c, p, at, len, NULL);
    }
    c->unacked.n = 0;
    c->ack_at.ns = c->now.ns + c->config.ack_interval_ns;
}

static uint64_t summary_interval_ns(const struct causal *c)
{
    return causal_status_interval_ns(c) / 2;
}

uint64_t causal_ack_delay_ns(const struct causal *c, const struct causal_peer *p, struct dot dot)
{
    const bool is_own = causal_writer_server(dot.writer).v == c->config.self.v;

    return c->uses_relays && p->is_distant && !is_own ? summary_interval_ns(c) + c->rtt_ns : 0;
}

static void acknowledge_distant(struct causal *c)
{
    const bool sends_summary = c->summary.n > 0 && causal_check_timer(c, c->summary_at.ns);

    for (uint32_t i = 0; i < c->n_peers; i++) {
        struct causal_peer *p = &c->peers[i];
        if (!p->is_connected || !p->is_distant) continue;
        if (sends_summary)
            version_vector_merge(&p->unacked, &c->summary);
        else if (p->unacked.n == 0 || !causal_check_timer(c, p->ack_at.ns))
            continue;
        else
            p->ack_at.ns = c->now.ns + c->rtt_ns / ROUND_TRIP_PARTS;
        send_ack(c, p, &p->unacked);
        p->unacked.n = 0;
    }
    if (!sends_summary) return;
    c->summary.n = 0;
    c->summary_at.ns = c->now.ns + summary_interval_ns(c);
}

void causal_send_acks(struct causal *c)
{
    acknowledge_nearby(c);
    if (c->uses_relays) acknowledge_distant(c);
}
