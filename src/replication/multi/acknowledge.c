/* SPDX-License-Identifier: Apache-2.0 */
/* Sends acknowledgements (SEEN messages) in MODE multi.
 *
 * Every nearby peer receives each acknowledgement within seen_ns. Doing the same across
 * regions would put more acknowledgements than writes on a link, because every pair of
 * sites would exchange them. A distant peer is therefore acknowledged promptly only for
 * the entries that it waits for: its own writes (for WAIT) and the entries that it has sent
 * (for its window). The rest follows in a summary, twice in each beat_ns. The summary also
 * has this site's own writes, of which a peer with a relay has no other report. */
#include "replication/multi/causal_state.h"

/* Prompt acknowledgements to a distant peer are batched for this part of a round trip. */
enum { ROUND_TRIP_PARTS = 4 };

static void send_seen(struct causal *c, struct causal_peer *p, const struct version_vector *seen)
{
    const size_t at = c->text.len;

    buf_put_u8(&c->text, CAUSAL_SEEN);
    version_vector_encode(&c->text, seen);
    causal_post(c, p, at, c->text.len - at, NULL);
}

/* Adds the entries of c->untold that the distant peer `p` waits for to p->untold. */
static void note_awaited(struct causal *c, struct causal_peer *p)
{
    const bool relays = c->now.ns < p->relays_until.ns;

    for (uint32_t i = 0; i < c->untold.n; i++)
        if (relays || causal_server_of(c->untold.at[i].writer).v == p->id.v)
            version_vector_advance(&p->untold, c->untold.at[i]);
}

/* Acknowledges the remote entries that have become durable. The first acknowledgement
 * after a pause is sent immediately, and later ones are batched for seen_ns. */
static void acknowledge_nearby(struct causal *c)
{
    const size_t at = c->text.len;

    if (c->untold.n == 0 || !causal_due(c, c->seen_at.ns)) return;
    buf_put_u8(&c->text, CAUSAL_SEEN);
    version_vector_encode(&c->text, &c->untold);
    const size_t len = c->text.len - at;
    for (uint32_t i = 0; i < c->n_peers; i++) {
        struct causal_peer *p = &c->peers[i];
        if (!p->up) continue;
        if (c->uses_relays && p->is_distant)
            note_awaited(c, p);
        else
            causal_post(c, p, at, len, NULL);
    }
    c->untold.n = 0;
    c->seen_at.ns = c->now.ns + c->config.seen_ns;
}

static uint64_t summary_interval_ns(const struct causal *c)
{
    return causal_beat_ns(c) / 2;
}

uint64_t causal_acknowledgement_delay_ns(const struct causal *c, const struct causal_peer *p,
                                         struct dot dot)
{
    const bool is_own = causal_server_of(dot.writer).v == c->config.self.v;

    return c->uses_relays && p->is_distant && !is_own ? summary_interval_ns(c) + c->rtt_ns : 0;
}

static void acknowledge_distant(struct causal *c)
{
    const bool sums_up = c->summary.n > 0 && causal_due(c, c->summary_at.ns);

    for (uint32_t i = 0; i < c->n_peers; i++) {
        struct causal_peer *p = &c->peers[i];
        if (!p->up || !p->is_distant) continue;
        if (sums_up)
            version_vector_merge(&p->untold, &c->summary);
        else if (p->untold.n == 0 || !causal_due(c, p->seen_at.ns))
            continue;
        else
            p->seen_at.ns = c->now.ns + c->rtt_ns / ROUND_TRIP_PARTS;
        send_seen(c, p, &p->untold);
        p->untold.n = 0;
    }
    if (!sums_up) return;
    c->summary.n = 0;
    c->summary_at.ns = c->now.ns + summary_interval_ns(c);
}

void causal_acknowledge(struct causal *c)
{
    acknowledge_nearby(c);
    if (c->uses_relays) acknowledge_distant(c);
}
