/* SPDX-License-Identifier: Apache-2.0 */
/* Turns the peers' STATUS messages into times up to which this site is complete. See
 * peer_progress.h. */
#include "replication/multi/peer_progress.h"

#include "base/minmax.h"
#include "replication/multi/causal_state.h"

enum { REQUEST_INTERVAL_MS = 50, TIMEOUT_MS = 3000, TIMEOUT_ROUND_TRIPS = 3 };

int64_t causal_progress_timeout_ms(const struct causal *c)
{
    return TIMEOUT_MS + (int64_t)(TIMEOUT_ROUND_TRIPS * c->rtt_ns / NS_PER_MS);
}

bool causal_request_progress(struct causal *c, struct instant now)
{
    bool has_request = false;

    for (struct causal_peer *p = c->peers; p < c->peers + c->n_peers; p++) {
        if (!p->is_connected || now.ns < p->progress.request_at.ns) continue;
        p->progress.request_at.ns = now.ns +
                                    max_u64(REQUEST_INTERVAL_MS * NS_PER_MS, c->rtt_ns / 2);
        if (p->progress.requested_since.ns == 0) p->progress.requested_since = now;
        p->progress.must_request = has_request = true;
    }
    return has_request;
}

/* Returns whether the version vectors of a STATUS message have all writes that this site needs from
 * the peer. With another member list, the peer may know of writers that this site would not ask. A
 * suspended peer omits writes, and reports no list. So does a new peer, which has not written. */
static bool is_proof(const struct causal *c, const struct causal_peer *p, uint64_t members_version)
{
    if (members_version != 0) return members_version == c->members_version;
    for (uint32_t i = 0; i < p->vector.n; i++)
        if (causal_writer_server(p->vector.at[i].writer).v == p->id.v) return false;
    return true;
}

void causal_progress_on_status(struct causal *c, struct causal_peer *p, uint64_t members_version,
                               int64_t clock, struct wall_time wall)
{
    struct causal_progress *g = &p->progress;

    /* Under load, a target that each message replaced might never be reached. */
    causal_progress_advance(c, p, wall);
    if (g->target_ms != 0 || !is_proof(c, p, members_version)) return;
    g->target_ms = max_i64(min_i64(clock / 1000, wall.ms), 0);
    g->target.n = 0;
    version_vector_merge(&g->target, &c->scratch);
    version_vector_merge(&g->target, &c->scratch2);
}

void causal_progress_advance(struct causal *c, struct causal_peer *p, struct wall_time wall)
{
    struct causal_progress *g = &p->progress;

    if (g->target_ms == 0 || !version_vector_covers(&c->vector, &g->target)) return;
    g->complete_ms = g->target_ms;
    g->target_ms = 0;
    version_vector_free(&g->target);
    g->target = version_vector_new(c->mem);
    if (g->complete_ms >= wall.ms - causal_progress_timeout_ms(c)) g->requested_since.ns = 0;
}

bool causal_get_peer_progress(const struct causal *c, uint32_t i, struct instant now,
                              struct causal_peer_progress *out)
{
    if (i >= c->n_peers) return false;

    const struct causal_peer *p = &c->peers[i];
    const uint64_t since_ns = p->progress.requested_since.ns;
    const uint64_t timeout_ns = (uint64_t)causal_progress_timeout_ms(c) * NS_PER_MS;
    *out = (struct causal_peer_progress){p->id, p->progress.complete_ms,
                                         p->is_connected &&
                                             (since_ns == 0 || now.ns < since_ns + timeout_ns)};
    return true;
}

int64_t causal_max_timestamp(const struct causal *c)
{
    return c->max_timestamp;
}
