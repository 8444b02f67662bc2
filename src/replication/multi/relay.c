/* SPDX-License-Identifier: Apache-2.0 */
/* Relaying in MODE multi: each write crosses the link between two regions once (M15 in
 * tests/model/README.md). tests/model/multi/relay.py models these rules.
 *
 * A peer in another region is distant, and any other peer is nearby. For each distant peer, this
 * site chooses one source of that peer's writes: the peer itself, or a nearby peer, which is then
 * called the relay. The receiver chooses, so two sites cannot disagree about who sends a write.
 *
 *    1. A site offers the writes of each distant peer to which it is connected. A site
 *       offers nothing until it has caught up with its region, or while it is stalled.
 *    2. A site takes a distant peer's writes from the connected nearby site with the
 *       lowest id that offers them. A site that offers those writes itself considers only
 *       lower ids, so the choices form no cycle. Without such a site, the writes come
 *       directly.
 *
 * Offers and choices travel at the end of each STATUS message, and a change causes a STATUS
 * message. A STATUS message without them means that the sender offers nothing and receives
 * directly, which is what a site below feature level 4 does.
 *
 * Relaying affects only where entries come from. Acknowledgements and status messages still go to
 * every peer directly, so WAIT and causal stability do not depend on a relay. If a relay fails
 * unnoticed, a request for missing entries (RESEND) recovers them. */
#include "base/mutation.h"
#include "replication/multi/causal_state.h"

/* ---- sets of servers ---- */

/* A set of servers is stored as a version vector whose writer ids are server ids. */
static bool has_server(const struct version_vector *set, struct server_id id)
{
    return version_vector_get(set, id.v) > 0;
}

static void add_server(struct version_vector *set, struct server_id id)
{
    version_vector_advance(set, (struct dot){id.v, 1});
}

/* ---- choosing relays ---- */

void causal_set_peer_distant(struct causal *c, struct server_id peer, bool is_distant)
{
    struct causal_peer *p = causal_peer_find(c, peer);

    if (p != NULL) p->is_distant = is_distant;
}

/* Returns true if the condition `is_waiting` has lasted for status_interval_ns. *since holds the
 * start of the wait, and clearing it restarts the wait. */
static bool has_waited_too_long(struct causal *c, bool is_waiting, struct instant *since)
{
    if (!is_waiting)
        since->ns = 0;
    else if (since->ns == 0)
        *since = c->now;
    return is_waiting && causal_check_timer(c, since->ns + causal_status_interval_ns(c));
}

/* Returns true if this replica has been unable to sync or to apply any entry for
 * status_interval_ns. A replica that is merely slow does not count as stalled, because the other
 * replicas in its region have the same load. */
static bool is_stalled(struct causal *c)
{
    const bool by_disk = has_waited_too_long(c, c->n_unsynced > 0, &c->unsynced_since);
    const bool by_caller = has_waited_too_long(c, c->has_declined && c->buffered.count > 0,
                                               &c->declined_since);

    return (by_disk || by_caller) && !IS_MUTANT(c->config.mutant, relay_stalled);
}

/* Returns true if this site has every entry that a connected nearby site has reported. */
static bool has_caught_up_with_region(const struct causal *c)
{
    bool has_any_report = false;

    for (uint32_t i = 0; i < c->n_peers; i++) {
        const struct causal_peer *p = &c->peers[i];
        if (p->is_distant || p->cursor_state == CAUSAL_CURSOR_AWAITS_STATUS) continue;
        if (!version_vector_covers(&c->vector, &p->vector)) return false;
        has_any_report = true;
    }
    return has_any_report;
}

/* Returns true if the version vector `other` includes a write from another region that is missing
 * here. */
static bool is_missing_distant_write(const struct causal *c, const struct version_vector *other)
{
    for (uint32_t i = 0; i < other->n; i++) {
        const struct causal_peer *p = causal_peer_find(c,
                                                       causal_writer_server(other->at[i].writer));
        if (p != NULL && p->is_distant && !version_vector_includes(&c->vector, other->at[i]))
            return true;
    }
    return false;
}

/* Returns the relay for the writes of `writer`, or 0 if they should come directly. */
static struct server_id choose_relay(const struct causal *c, const struct causal_peer *writer)
{
    struct server_id best = {0};

    for (uint32_t i = 0; i < c->n_peers && !IS_MUTANT(c->config.mutant, relay_unused); i++) {
        const struct causal_peer *p = &c->peers[i];
        if (p->is_distant || !has_server(&p->offers, writer->id)) continue;
        if (p->cursor_state == CAUSAL_CURSOR_AWAITS_STATUS &&
            !IS_MUTANT(c->config.mutant, relay_dead))
            continue;
        if (writer->is_offered && p->id.v > c->config.self.v) continue;
        if (best.v == 0 || p->id.v < best.v) best = p->id;
    }
    return best;
}

void causal_relay_choose(struct causal *c)
{
    bool is_on = false, has_changed = false;

    for (uint32_t i = 0; i < c->n_peers && c->announces_window; i++)
        is_on = is_on || c->peers[i].is_distant;
    if (!is_on && !c->uses_relays) return;
    c->uses_relays = is_on;
    c->can_relay = is_on && !is_stalled(c) && c->is_ready &&
                   (c->can_relay || has_caught_up_with_region(c));
    for (uint32_t i = 0; i < c->n_peers; i++) {
        struct causal_peer *p = &c->peers[i];
        const bool was_offered = p->is_offered;
        const struct server_id old = p->relay;
        /* `members_version` is 0 if the peer's clock is so far ahead that its entries are
         * rejected here. */
        p->is_offered = c->can_relay && p->is_distant &&
                        p->cursor_state != CAUSAL_CURSOR_AWAITS_STATUS && p->members_version != 0;
        p->relay = is_on && p->is_distant ? choose_relay(c, p) : (struct server_id){0};
        p->must_send_status = p->must_send_status || (p->relay.v == 0) != (old.v == 0);
        has_changed = has_changed || p->is_offered != was_offered || p->relay.v != old.v;
    }
    for (uint32_t i = 0; i < c->n_peers && has_changed; i++)
        c->peers[i].must_send_status = c->peers[i].must_send_status || !c->peers[i].is_distant;
}

struct server_id causal_expected_source(const struct causal_peer *writer)
{
    return writer->relay.v != 0 ? writer->relay : writer->id;
}

/* ---- the end of a STATUS message ---- */

void causal_relay_encode(struct causal *c, const struct causal_peer *to)
{
    struct version_vector *offers = &c->scratch, *wants = &c->scratch2;

    offers->n = wants->n = 0;
    for (uint32_t i = 0; i < c->n_peers && c->uses_relays && !to->is_distant; i++) {
        const struct causal_peer *p = &c->peers[i];
        if (p->is_offered) add_server(offers, p->id);
        if (p->relay.v == to->id.v) add_server(wants, p->id);
    }
    if (to->relay.v == 0 && offers->n + wants->n == 0) return;
    buf_put_u8(&c->msg_buf, to->relay.v != 0);
    version_vector_encode(&c->msg_buf, offers);
    version_vector_encode(&c->msg_buf, wants);
}

static bool decode_server_set(struct cursor *in, struct version_vector *out)
{
    return version_vector_decode(in, out) && out->n <= CAUSAL_SITES_MAX;
}

static void swap_vectors(struct version_vector *a, struct version_vector *b)
{
    const struct version_vector old = *a;

    *a = *b;
    *b = old;
}

bool causal_relay_decode(struct causal *c, struct causal_peer *p, struct cursor *in)
{
    struct version_vector offers = version_vector_new(c->mem), wants = version_vector_new(c->mem);
    uint8_t has_relay = 0;
    const bool is_valid = cursor_remaining(in) == 0 ||
                          (get_u8(in, &has_relay) && has_relay <= 1 &&
                           decode_server_set(in, &offers) && decode_server_set(in, &wants) &&
                           cursor_remaining(in) == 0);

    if (is_valid) {
        /* If the peer now wants more writers' entries from us, recompute its send cursor, which has
         * skipped those entries. */
        const bool wants_more = (p->has_relay && !has_relay) ||
                                !version_vector_covers(&p->wants, &wants);
        if (wants_more && p->cursor_state != CAUSAL_CURSOR_AWAITS_STATUS)
            p->cursor_state = CAUSAL_CURSOR_STALE;
        /* A peer in this region that connects late may have writes from other regions that are
         * missing here. If so, stop acting as a relay until this replica has caught up. */
        if (p->cursor_state == CAUSAL_CURSOR_AWAITS_STATUS && !p->is_distant && c->can_relay)
            c->can_relay = !is_missing_distant_write(c, &c->scratch);
        p->has_relay = has_relay;
        swap_vectors(&p->offers, &offers);
        swap_vectors(&p->wants, &wants);
    }
    version_vector_free(&offers);
    version_vector_free(&wants);
    return is_valid;
}

/* ---- sending ---- */

bool causal_should_send_to(const struct causal *c, const struct causal_peer *p, uint64_t writer)
{
    const struct server_id server = causal_writer_server(writer);

    if (c->now.ns < p->resend_until.ns) return true;
    if (server.v == c->config.self.v) return !p->has_relay;
    return p->wants.n > 0 && has_server(&p->wants, server) &&
           !IS_MUTANT(c->config.mutant, relay_nothing);
}
