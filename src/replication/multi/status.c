/* SPDX-License-Identifier: Apache-2.0 */
/* Status queries and invariant checks for the MODE multi replication core. A site is one
 * server's replica of the shard. */
#include "replication/multi/causal_state.h"

struct stable_point causal_stable_point(const struct causal *c)
{
    return c->stable;
}

const struct version_vector *causal_logged_vector(const struct causal *c)
{
    return &c->vector;
}

const struct version_vector *causal_durable_vector(const struct causal *c)
{
    return &c->durable_vector;
}

struct writer_table *causal_writers(struct causal *c)
{
    return &c->writers;
}

struct dot causal_last_own_dot(const struct causal *c)
{
    return (struct dot){c->writer, version_vector_get(&c->vector, c->writer)};
}

struct log_index causal_own_durable_index(const struct causal *c)
{
    return c->own_durable;
}

uint32_t causal_count_acks(const struct causal *c, struct dot own)
{
    uint32_t n_acks = 0;

    for (uint32_t i = 0; i < c->n_peers; i++)
        n_acks += version_vector_includes(&c->peers[i].vector, own);
    return n_acks;
}

void causal_join_peer_vectors(const struct causal *c, bool only_connected,
                              struct version_vector *out)
{
    for (uint32_t i = 0; i < c->n_peers; i++)
        if (c->peers[i].is_connected || !only_connected)
            version_vector_merge(out, &c->peers[i].vector);
}

const struct version_vector *causal_peer_vector(const struct causal *c, uint32_t i)
{
    return &c->peers[i].vector;
}

const struct version_vector *causal_peer_unsynced_vector(const struct causal *c, uint32_t i)
{
    return &c->peers[i].unsynced;
}

/* Returns how long peer `p` has been missing a write, beyond the delay that is normal for
 * the acknowledgement of that write. */
static uint64_t outbound_lag_ns(const struct causal *c, const struct causal_peer *p,
                                struct instant now)
{
    if (p->outbound_lag.dot.n == 0) return 0;
    const uint64_t ns = now.ns - p->outbound_lag.since.ns;
    const uint64_t normal_ns = causal_ack_delay_ns(c, p, p->outbound_lag.dot);

    return ns > normal_ns ? ns - normal_ns : 0;
}

/* Returns the number of changes that the version vector `ahead` covers and `behind` does not. */
static uint64_t count_missing_changes(const struct version_vector *ahead,
                                      const struct version_vector *behind)
{
    uint64_t sum = 0;

    for (uint32_t i = 0; i < ahead->n; i++) {
        const uint64_t n = version_vector_get(behind, ahead->at[i].writer);
        if (n < ahead->at[i].n) sum += ahead->at[i].n - n;
    }
    return sum;
}

/* Returns the number of changes that the peer has logged and this replica lacks. Changes
 * that the peer has not synced count too. The peer will acknowledge those to its clients, so
 * a leaving peer must not be removed before they have arrived. */
static uint64_t count_changes_to_receive(const struct causal *c, const struct causal_peer *p)
{
    uint64_t sum = count_missing_changes(&p->vector, &c->durable_vector);

    for (uint32_t i = 0; i < p->unsynced.n; i++) {
        const struct dot logged = p->unsynced.at[i];
        const uint64_t synced = version_vector_get(&p->vector, logged.writer);
        const uint64_t here = version_vector_get(&c->durable_vector, logged.writer);
        const uint64_t counted = synced > here ? synced : here;
        if (logged.n > counted) sum += logged.n - counted;
    }
    return sum;
}

static bool peer_is_missing_received(const struct causal *c, const struct causal_peer *p)
{
    for (uint32_t i = 0; i < c->vector.n; i++)
        if (c->vector.at[i].writer != c->writer &&
            !version_vector_includes(&p->vector, c->vector.at[i]))
            return true;
    return false;
}

static bool has_reported(const struct causal_peer *p)
{
    return p->is_connected && p->cursor_state != CAUSAL_CURSOR_AWAITS_STATUS;
}

bool causal_get_peer_status(const struct causal *c, uint32_t i, struct instant now,
                            struct causal_peer_status *out)
{
    if (i >= c->n_peers) return false;

    const struct causal_peer *p = &c->peers[i];
    *out = (struct causal_peer_status){
        .id = p->id,
        .is_connected = p->is_connected,
        .has_reported = has_reported(p),
        .has_same_members = p->members_version == c->members_version,
        .relay = p->relay,
        .n_to_send = count_missing_changes(&c->durable_vector, &p->vector),
        .n_to_receive = count_changes_to_receive(c, p),
        .lag_ns = outbound_lag_ns(c, p, now),
        .is_missing_received = peer_is_missing_received(c, p),
        .bytes_sent = p->bytes_sent,
        .last_contact = p->last_contact,
    };
    return true;
}

void causal_age_update(struct causal_age *age, const struct version_vector *peer,
                       const struct version_vector *own, struct instant now)
{
    const struct dot old = age->target;
    uint64_t largest_gap = 0;

    if (old.n > 0 && version_vector_includes(peer, old) && !version_vector_includes(own, old))
        return;
    *age = (struct causal_age){.target_at = now, .current_at = old.n > 0 ? age->target_at : now};
    for (uint32_t i = 0; i < peer->n; i++) {
        const uint64_t n = version_vector_get(own, peer->at[i].writer);
        if (peer->at[i].n <= n + largest_gap) continue;
        largest_gap = peer->at[i].n - n;
        age->target = peer->at[i];
    }
}

uint64_t causal_age_ns(const struct causal_age *age, struct instant now)
{
    return age->target.n > 0 ? now.ns - age->current_at.ns : 0;
}

bool causal_get_inbound_lag(const struct causal *c, uint32_t i, struct instant now,
                            struct server_id *from, uint64_t *ns)
{
    if (i >= c->n_peers) return false;

    const struct causal_peer *p = &c->peers[i];
    *from = p->id;
    /* `inbound_lag` checks each writer id in rotation, so it also detects a few writes that never
     * arrive while others do. */
    const uint64_t stalled_ns = p->inbound_lag.dot.n > 0 ? now.ns - p->inbound_lag.since.ns : 0;
    const uint64_t age_ns = causal_age_ns(&p->age, now);
    *ns = age_ns > stalled_ns ? age_ns : stalled_ns;
    return true;
}

bool causal_must_send_state(const struct causal *c)
{
    for (uint32_t i = 0; i < c->n_peers; i++)
        if (!has_reported(&c->peers[i])) return false;
    for (uint32_t i = 0; i < c->compacted_vector.n && c->n_peers > 0; i++)
        if (causal_count_acks(c, c->compacted_vector.at[i]) == 0) return true;
    return false;
}

uint64_t causal_buffered_bytes(const struct causal *c)
{
    uint64_t bytes = 0;

    for (uint32_t i = 0; i < c->n_peers; i++)
        bytes += c->peers[i].buffered_bytes;
    return bytes;
}

struct server_id causal_stability_blocker(const struct causal *c)
{
    for (uint32_t i = 0; i < c->n_peers; i++) {
        const struct causal_peer *p = &c->peers[i];
        if (causal_stability_needs_status(c, p) ||
            (c->candidate.is_set && c->candidate.is_confirmed && p->inbound_lag.dot.n > 0))
            return p->id;
    }
    return (struct server_id){0};
}

/* ---- invariants ---- */

static void check_log_invariants(const struct causal *c)
{
    struct version_vector all = version_vector_copy(c->mem, &c->durable_vector),
                          spans = version_vector_copy(c->mem, &c->compacted_vector);

    /* The version vector of all logged entries equals that of the durable entries plus
     * the entries not yet synced (N1 in causal_state.h). */
    for (uint32_t i = 0; i < c->n_unsynced; i++) {
        check(c->unsynced[i].index.v > (i > 0 ? c->unsynced[i - 1].index : c->durable).v);
        version_vector_advance(&all, c->unsynced[i].dot);
    }
    check(version_vector_covers(&all, &c->vector) && version_vector_covers(&c->vector, &all));
    /* Each writer id in the version vector has an index in c->writers (N2 in
     * causal_state.h). */
    check(c->writers.n == c->vector.n || c->writers.n == c->vector.n + 1);
    for (uint32_t i = 0; i < c->vector.n; i++)
        check(version_vector_get(&c->vector, c->writers.at[i]) > 0);
    /* The summaries of log ranges (spans) are in log order. With c->compacted_vector, which covers
     * all older entries, they cover exactly the durable entries (N3 in
     * causal_state.h). */
    for (uint32_t i = 0; i < c->n_spans; i++) {
        check(i == 0 || c->spans[i].from.v > c->spans[i - 1].from.v);
        check(c->spans[i].from.v >= c->first.v);
        version_vector_merge(&spans, &c->spans[i].vector);
    }
    check(version_vector_covers(&spans, &c->durable_vector) &&
          version_vector_covers(&c->durable_vector, &spans));
    version_vector_free(&all);
    version_vector_free(&spans);
}

/* Checks the accounting of the received entries that await delivery (N5 in
 * causal_state.h). */
static void check_buffer_invariants(const struct causal *c)
{
    uint64_t at = 0, key, bytes = 0;
    void *value;

    while (hmap_next(&c->buffered, &at, &key, &value)) {
        const struct causal_buffered_entry *a = value;
        check(causal_peer_find(c, a->from) != NULL);
        check(version_vector_includes(&c->buffered_last, a->dot));
        bytes += causal_entry_cost(a->payload);
    }
    check(bytes == causal_buffered_bytes(c));
}

static void check_peer_invariants(const struct causal *c)
{
    for (uint32_t i = 0; i < c->n_peers; i++) {
        const struct causal_peer *p = &c->peers[i];
        /* The next entry to send to a peer has not been removed from the log (N4 in
         * causal_state.h). */
        check(p->cursor_state != CAUSAL_CURSOR_VALID || p->next_index.v >= c->first.v);
        /* Only a connected peer has entries in flight (N8 in causal_state.h). */
        check(p->is_connected || p->n_in_flight == 0);
        /* The peers do not include this replica, and no peer is listed twice (N9 in
         * causal_state.h). */
        check(p->id.v != c->config.self.v);
        check(causal_peer_find(c, p->id) == p);
    }
}

void causal_check_invariants(const struct causal *c)
{
    const struct causal_candidate *m = &c->candidate;

    /* The replica's clock is not behind c->stable, the point up to which tombstones can
     * be removed, nor behind c->candidate, the next such point (N6 in causal_state.h). */
    check(c->stable.time_ms * 1000 <= c->clock);
    check(!m->is_set || m->clock <= c->clock);
    /* The log index up to which tombstones can be removed never decreases (N7 in
     * causal_state.h). */
    check(!m->is_set || m->index.v >= c->stable.index.v);
    check_peer_invariants(c);
#ifdef SENNIT_CHECK_SLOW
    check_log_invariants(c);
    check_buffer_invariants(c);
#else
    (void)check_log_invariants;
    (void)check_buffer_invariants;
#endif
}
