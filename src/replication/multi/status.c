/* SPDX-License-Identifier: Apache-2.0 */
/* Status queries and invariant checks for the MODE multi replication core. A site is one
 * server's replica of the shard. */
#include "replication/multi/causal_state.h"

struct settled causal_settled(const struct causal *c)
{
    return c->settled;
}

const struct version_vector *causal_vector(const struct causal *c)
{
    return &c->vector;
}

const struct version_vector *causal_durable_vector(const struct causal *c)
{
    return &c->on_disk;
}

struct writer_table *causal_writers(struct causal *c)
{
    return &c->writers;
}

struct dot causal_last(const struct causal *c)
{
    return (struct dot){c->writer, version_vector_get(&c->vector, c->writer)};
}

struct log_index causal_own_durable(const struct causal *c)
{
    return c->own_durable;
}

uint32_t causal_copies(const struct causal *c, struct dot own)
{
    uint32_t copies = 0;

    for (uint32_t i = 0; i < c->n_peers; i++)
        copies += version_vector_includes(&c->peers[i].vector, own);
    return copies;
}

void causal_join_peer_vectors(const struct causal *c, bool only_connected,
                              struct version_vector *out)
{
    for (uint32_t i = 0; i < c->n_peers; i++)
        if (c->peers[i].up || !only_connected) version_vector_merge(out, &c->peers[i].vector);
}

const struct version_vector *causal_peer_vector(const struct causal *c, uint32_t i)
{
    return &c->peers[i].vector;
}

/* Returns how long peer `p` has been missing a write, beyond the delay that is normal for
 * the acknowledgement of that write. */
static uint64_t lag_ns(const struct causal *c, const struct causal_peer *p, struct instant now)
{
    if (p->lacks.dot.n == 0) return 0;
    const uint64_t ns = now.ns - p->lacks.since.ns;
    const uint64_t normal_ns = causal_acknowledgement_delay_ns(c, p, p->lacks.dot);

    return ns > normal_ns ? ns - normal_ns : 0;
}

/* Returns the number of changes that the version vector `has` covers and `lacks` does
 * not. */
static uint64_t count(const struct version_vector *has, const struct version_vector *lacks)
{
    uint64_t sum = 0;

    for (uint32_t i = 0; i < has->n; i++) {
        const uint64_t n = version_vector_get(lacks, has->at[i].writer);
        if (n < has->at[i].n) sum += has->at[i].n - n;
    }
    return sum;
}

/* Returns the number of changes that the peer has logged and this replica lacks. Changes
 * that the peer has not synced count too. The peer will acknowledge those to its clients, so
 * a leaving peer must not be removed before they have arrived. */
static uint64_t count_to_come(const struct causal *c, const struct causal_peer *p)
{
    uint64_t sum = count(&p->vector, &c->on_disk);

    for (uint32_t i = 0; i < p->more.n; i++) {
        const struct dot logged = p->more.at[i];
        const uint64_t synced = version_vector_get(&p->vector, logged.writer);
        const uint64_t here = version_vector_get(&c->on_disk, logged.writer);
        const uint64_t counted = synced > here ? synced : here;
        if (logged.n > counted) sum += logged.n - counted;
    }
    return sum;
}

static bool lacks_received(const struct causal *c, const struct causal_peer *p)
{
    for (uint32_t i = 0; i < c->vector.n; i++)
        if (c->vector.at[i].writer != c->writer &&
            !version_vector_includes(&p->vector, c->vector.at[i]))
            return true;
    return false;
}

bool causal_site(const struct causal *c, uint32_t i, struct instant now, struct causal_site *out)
{
    if (i >= c->n_peers) return false;

    const struct causal_peer *p = &c->peers[i];
    *out = (struct causal_site){
        .id = p->id,
        .up = p->up,
        .follows = p->members == c->members,
        .relay = p->relay,
        .to_send = count(&c->on_disk, &p->vector),
        .to_come = count_to_come(c, p),
        .behind_ns = lag_ns(c, p, now),
        .lacks_received = lacks_received(c, p),
        .bytes_sent = p->bytes_sent,
        .heard = p->heard,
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

bool causal_missing(const struct causal *c, uint32_t i, struct instant now, struct server_id *from,
                    uint64_t *ns)
{
    if (i >= c->n_peers) return false;

    const struct causal_peer *p = &c->peers[i];
    *from = p->id;
    /* `brings` visits every writer, so it also finds a few writes that never arrive. */
    const uint64_t stalled_ns = p->brings.dot.n > 0 ? now.ns - p->brings.since.ns : 0;
    const uint64_t age_ns = causal_age_ns(&p->age, now);
    *ns = age_ns > stalled_ns ? age_ns : stalled_ns;
    return true;
}

bool causal_must_send_state(const struct causal *c)
{
    for (uint32_t i = 0; i < c->n_peers; i++)
        if (!c->peers[i].up || c->peers[i].cursor == CAUSAL_WAITS) return false;
    for (uint32_t i = 0; i < c->before.n && c->n_peers > 0; i++)
        if (causal_copies(c, c->before.at[i]) == 0) return true;
    return false;
}

uint64_t causal_buffered(const struct causal *c)
{
    uint64_t bytes = 0;

    for (uint32_t i = 0; i < c->n_peers; i++)
        bytes += c->peers[i].aside_bytes;
    return bytes;
}

struct server_id causal_waits_for(const struct causal *c)
{
    for (uint32_t i = 0; i < c->n_peers; i++) {
        const struct causal_peer *p = &c->peers[i];
        if (causal_settle_waits(c, p) || (c->mark.is_set && c->mark.is_kept && p->brings.dot.n > 0))
            return p->id;
    }
    return (struct server_id){0};
}

/* ---- invariants ---- */

static void verify_log(const struct causal *c)
{
    struct version_vector all = version_vector_copy(c->mem, &c->on_disk),
                          spans = version_vector_copy(c->mem, &c->before);

    /* The version vector of all logged entries equals that of the durable entries plus
     * the entries not yet synced (N1 in causal_state.h). */
    for (uint32_t i = 0; i < c->n_fresh; i++) {
        check(c->fresh[i].index.v > (i > 0 ? c->fresh[i - 1].index : c->durable).v);
        version_vector_advance(&all, c->fresh[i].dot);
    }
    check(version_vector_covers(&all, &c->vector) && version_vector_covers(&c->vector, &all));
    /* Each writer id in the version vector has an index in c->writers (N2 in
     * causal_state.h). */
    check(c->writers.n == c->vector.n);
    /* The summaries of log ranges (spans) are in log order. With c->before, which covers
     * all older entries, they cover exactly the durable entries (N3 in
     * causal_state.h). */
    for (uint32_t i = 0; i < c->n_spans; i++) {
        check(i == 0 || c->spans[i].from.v > c->spans[i - 1].from.v);
        check(c->spans[i].from.v >= c->first.v);
        version_vector_merge(&spans, &c->spans[i].grew);
    }
    check(version_vector_covers(&spans, &c->on_disk) && version_vector_covers(&c->on_disk, &spans));
    version_vector_free(&all);
    version_vector_free(&spans);
}

/* Checks the accounting of the received entries that await delivery (N5 in
 * causal_state.h). */
static void verify_aside(const struct causal *c)
{
    uint64_t at = 0, key, bytes = 0;
    void *value;

    while (hmap_next(&c->aside, &at, &key, &value)) {
        const struct causal_aside *a = value;
        check(causal_peer_find(c, a->from) != NULL);
        check(version_vector_includes(&c->aside_last, a->dot));
        bytes += causal_cost(a->payload);
    }
    check(bytes == causal_buffered(c));
}

static void verify_peers(const struct causal *c)
{
    for (uint32_t i = 0; i < c->n_peers; i++) {
        const struct causal_peer *p = &c->peers[i];
        /* The next entry to send to a peer has not been removed from the log (N4 in
         * causal_state.h). */
        check(p->cursor != CAUSAL_SET || p->next.v >= c->first.v);
        /* Only a connected peer has entries in flight (N8 in causal_state.h). */
        check(p->up || p->n_flights == 0);
        /* The peers do not include this replica, and no peer is listed twice (N9 in
         * causal_state.h). */
        check(p->id.v != c->config.self.v);
        check(causal_peer_find(c, p->id) == p);
    }
}

void causal_verify(const struct causal *c)
{
    const struct causal_mark *m = &c->mark;

    /* The replica's clock is not behind c->settled, the point up to which tombstones can
     * be removed, nor behind c->mark, the next such point (N6 in causal_state.h). */
    check(c->settled.time_ms * 1000 <= c->clock);
    check(!m->is_set || m->clock <= c->clock);
    /* The log index up to which tombstones can be removed never decreases (N7 in
     * causal_state.h). */
    check(!m->is_set || m->index.v >= c->settled.index.v);
    verify_peers(c);
#ifdef SENNIT_CHECK_SLOW
    verify_log(c);
    verify_aside(c);
#else
    (void)verify_log;
    (void)verify_aside;
#endif
}
