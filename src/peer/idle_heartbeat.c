/* SPDX-License-Identifier: Apache-2.0 */
/* Sends one heartbeat per connection on behalf of all idle Raft groups.
 *
 * An idle group (src/replication/raft/idle.c) sends no messages, so its followers cannot
 * tell an idle leader from a dead one. Instead, the leader's server sends a BEAT with a
 * checksum of the set of (group, term) pairs that it leads idly on this connection. The
 * code calls this "vouching" for the groups.
 *
 * Both ends maintain the set from the same ordered messages: an append with RAFT_IDLE
 * adds a group, and WAKE removes a group. A BEAT counts only if its checksum matches the
 * receiver's set. A restart, a deposed leader or a lost message makes the checksums
 * differ, so a live server alone cannot keep a stale leader in place.
 *
 *    leader's server                 follower's server
 *    RAFT_IDLE append        ──►     adds (group, term) to the set
 *    BEAT (checksum)         ──►     if it matches, all groups in the set have a leader
 *                            ◄──     an empty batch, as the reply to the BEAT
 *    WAKE (group)            ──►     removes the group and wakes the replica
 *                            ◄──     DENY: no matching BEAT for an election timeout; the
 *                                    follower has emptied its set and woken those groups
 *                            ◄──     DENY (group): the replica woke for another reason,
 *                                    so the leader must wake too; it then sends WAKE
 *
 * When a connection closes, both sides discard its sets. Before the leader's server starts
 * to send on another connection, it sends WAKE for each group on the old one.
 *
 *    MESSAGE_IDLE body: u8 kind (1 BEAT, 2 WAKE, 3 DENY), u64 value (the checksum of a
 *                       BEAT, 1 in a DENY for one group, otherwise 0) */
#include "base/hash.h"
#include "peer/peer_state.h"

enum { VOUCH_BEAT = 1, VOUCH_WAKE, VOUCH_DENY, BEATS_PER_ELECTION = 4 };

/* ---- the sets ---- */

/* A term is never 0, so the map can store it directly as a non-NULL pointer. */
static_assert(sizeof(void *) >= sizeof(uint64_t), "a term must fit in a pointer");

static void *from_term(struct term term)
{
    return (void *)(uintptr_t)term.v;
}

static struct term to_term(const void *value)
{
    return (struct term){(uint64_t)(uintptr_t)value};
}

static uint64_t digest_of(struct group_id group, struct term term)
{
    uint8_t at[12];

    store_u32le(at, group.v);
    store_u64le(at + 4, term.v);
    return hash64((struct bytes){at, sizeof at});
}

void vouches_init(struct vouches *v, struct mem *mem)
{
    *v = (struct vouches){.terms = hmap_new(mem)};
}

void vouches_free(struct vouches *v)
{
    hmap_free(&v->terms);
    v->sum = 0;
}

static bool take_out(struct vouches *v, struct group_id group)
{
    const void *was = hmap_remove(&v->terms, group.v);

    if (was == NULL) return false;
    v->sum -= digest_of(group, to_term(was));
    return true;
}

static void put_in(struct vouches *v, struct group_id group, struct term term)
{
    take_out(v, group);
    hmap_put(&v->terms, group.v, from_term(term));
    v->sum += digest_of(group, term);
}

static bool is_empty(const struct vouches *v)
{
    return v->terms.count == 0;
}

/* Returns the set of idle groups in `v`, and leaves `v` empty. The caller frees the
 * result. */
static struct vouches take_all(struct vouches *v)
{
    const struct vouches all = *v;

    vouches_init(v, all.terms.mem);
    return all;
}

static uint64_t timeout_ns(const struct server *s, const struct peer_conn *c)
{
    return rtt_timeout_ns(s->config.limits.election_ns, RAFT_ELECTION_ROUND_TRIPS,
                          peer_rtt_ns(s, c->id));
}

/* ---- sending ---- */

static bool say(struct server *s, struct server_id to, struct group_id group, uint8_t kind,
                uint64_t sum)
{
    size_t start;
    struct buf *body = peer_say(s, to, group, MESSAGE_IDLE, &start);

    if (body == NULL) return false;
    buf_put_u8(body, kind);
    buf_put_u64(body, sum);
    peer_said(s, to, start);
    return true;
}

void vouch_said(struct server *s, struct group_state *gs, const struct raft_msg *msg)
{
    struct peer *p = peer_find(s, msg->to);

    /* The caller has just queued the Raft message `msg` for this peer, so a connection to
     * the peer must exist. */
    check(p != NULL && p->way != NULL);
    gs->vouched = true;
    if (is_empty(&p->way->out_vouches)) {
        p->way->beat_at = p->way->beats_began = s->now;
        peer_timer_by(&s->peer->vouch_at, s->now.ns);
    }
    put_in(&p->way->out_vouches, gs->group, msg->term);
}

void vouch_end(struct server *s, struct group_state *gs)
{
    uint64_t at = 0, key;
    void *value;

    if (!gs->vouched) return;
    gs->vouched = false;
    while (hmap_next(&s->peer->conns, &at, &key, &value)) {
        struct peer_conn *c = value;
        if (!take_out(&c->out_vouches, gs->group)) continue;
        /* WAKE informs the follower that the group is no longer idle. If the message is
         * lost, the checksum in the next idle heartbeat will not match the follower's, so
         * the follower wakes anyway. */
        (void)say(s, c->id, gs->group, VOUCH_WAKE, 0);
    }
}

/* Sends DENY to the leader, which ends the leader's idle state too. An idle leader sends
 * no Raft messages and so gets no replies. Without DENY, a leader that was replaced would
 * not learn of the new term. */
void vouch_woken(struct server *s, struct group_state *gs)
{
    uint64_t at = 0, key;
    void *value;

    if (!gs->followed) return;
    gs->followed = false;
    while (hmap_next(&s->peer->conns, &at, &key, &value)) {
        const struct peer_conn *c = value;
        if (hmap_find(&c->in_vouches.terms, gs->group.v) != NULL)
            (void)say(s, c->id, gs->group, VOUCH_DENY, 1);
    }
}

/* ---- receiving ---- */

static struct shard *shard_at(const struct server *s, struct group_id group,
                              struct group_state **gs)
{
    *gs = server_group_state_find(s, group);
    return group_state_replica(*gs);
}

static void silent(struct server *s, struct group_id group, struct server_id peer)
{
    struct group_state *gs;
    struct shard *shard = shard_at(s, group, &gs);

    if (shard != NULL && shard_on_peer_unreachable(shard, peer, s->now)) group_state_touch(s, gs);
}

void vouch_heard(struct server *s, struct peer_conn *c, struct group_state *gs,
                 const struct raft_msg *msg)
{
    if (msg->kind != RAFT_APPEND || !(msg->flags & RAFT_IDLE)) return;
    const void *known = hmap_find(&c->in_vouches.terms, gs->group.v);
    /* Ignore a delayed message from an older term. */
    if (known != NULL && to_term(known).v > msg->term.v) return;
    if (is_empty(&c->in_vouches)) {
        c->vouched_at = s->now;
        peer_timer_by(&s->peer->vouch_at, s->now.ns + timeout_ns(s, c));
    }
    put_in(&c->in_vouches, gs->group, msg->term);
    gs->followed = true;
}

static void wake(struct server *s, struct peer_conn *c, struct group_id group)
{
    struct group_state *gs;
    struct shard *shard = shard_at(s, group, &gs);

    take_out(&c->in_vouches, group);
    if (shard != NULL && shard_on_leader_wake(shard, c->id, s->now)) group_state_touch(s, gs);
}

/* Wakes all idle groups that this server leads and covers with heartbeats on connection
 * `c`, and empties that set. If `tell` is set, also sends WAKE for each group. */
static void wake_led(struct server *s, struct peer_conn *c, bool tell)
{
    struct vouches all = take_all(&c->out_vouches);
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&all.terms, &at, &key, &value)) {
        const struct group_id group = {(uint32_t)key};
        if (tell) (void)say(s, c->id, group, VOUCH_WAKE, 0);
        silent(s, group, c->id);
    }
    vouches_free(&all);
}

static void wake_followed(struct server *s, struct peer_conn *c)
{
    struct vouches all = take_all(&c->in_vouches);
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&all.terms, &at, &key, &value))
        silent(s, (struct group_id){(uint32_t)key}, c->id);
    vouches_free(&all);
}

bool vouch_message(struct server *s, struct peer_conn *c, struct group_id group, struct bytes body)
{
    struct cursor in = cursor_of(body);
    uint8_t kind;
    uint64_t sum;

    if (!get_u8(&in, &kind) || !get_u64(&in, &sum) || cursor_remaining(&in) != 0) return false;
    switch (kind) {
    case VOUCH_BEAT:
        if (sum == c->in_vouches.sum)
            c->vouched_at = s->now;
        else
            s->stats.vouches_differ++;
        c->pong_due = true;
        return true;
    case VOUCH_WAKE: wake(s, c, group); return true;
    case VOUCH_DENY: {
        struct peer *p = peer_find(s, c->id);
        if (sum != 0)
            silent(s, group, c->id);
        else if (p != NULL && p->way != NULL)
            wake_led(s, p->way, true);
        return true;
    }
    }
    return false;
}

void vouch_way_replaced(struct server *s, struct peer_conn *c)
{
    if (s->config.mutant != MUTANT_idle_on_old_connection) wake_led(s, c, true);
}

void vouch_conn_lost(struct server *s, struct peer_conn *c)
{
    wake_led(s, c, false);
    wake_followed(s, c);
}

/* ---- timers ---- */

static uint64_t beat_ns(const struct server *s)
{
    return s->config.limits.election_ns / BEATS_PER_ELECTION;
}

static bool is_due(const struct server *s)
{
    return s->peer->vouch_at.ns != 0 && s->now.ns >= s->peer->vouch_at.ns;
}

static bool is_stale(const struct server *s, const struct peer_conn *c, struct instant since)
{
    return s->now.ns >= since.ns + timeout_ns(s, c);
}

void vouch_on_iteration(struct server *s)
{
    uint64_t at = 0, key;
    void *value;

    if (!is_due(s)) return;
    while (hmap_next(&s->peer->conns, &at, &key, &value)) {
        struct peer_conn *c = value;
        /* Before the first BEAT, only the replies to pings arrived on the connection. */
        if (!is_empty(&c->out_vouches) && is_stale(s, c, c->heard) &&
            is_stale(s, c, c->beats_began))
            wake_led(s, c, true);
        if (is_empty(&c->in_vouches) || !is_stale(s, c, c->vouched_at)) continue;
        if (s->config.mutant == MUTANT_missed_beat_ignored) {
            c->vouched_at = s->now;
            continue;
        }
        s->stats.vouches_lost++;
        wake_followed(s, c);
        (void)say(s, c->id, (struct group_id){0}, VOUCH_DENY, 0);
    }
}

/* Sends the connection's idle heartbeat if it is due. The heartbeats of all connections
 * are due at the same times, so that one event loop iteration sends them all. */
static void beat_if_due(struct server *s, struct peer_conn *c)
{
    const struct instant replied = c->heard.ns > c->beats_began.ns ? c->heard : c->beats_began;

    if (s->now.ns >= c->beat_at.ns) {
        c->beat_at.ns = (s->now.ns / beat_ns(s) + 1) * beat_ns(s);
        (void)say(s, c->id, (struct group_id){0}, VOUCH_BEAT, c->out_vouches.sum);
    }
    peer_timer_by(&s->peer->vouch_at, c->beat_at.ns);
    peer_timer_by(&s->peer->vouch_at, replied.ns + timeout_ns(s, c));
}

void vouch_beats(struct server *s)
{
    uint64_t at = 0, key;
    void *value;

    if (!is_due(s)) return;
    s->peer->vouch_at.ns = 0;
    s->peer->visits += s->peer->conns.count;
    while (hmap_next(&s->peer->conns, &at, &key, &value)) {
        struct peer_conn *c = value;
        if (!is_empty(&c->out_vouches)) beat_if_due(s, c);
        if (!is_empty(&c->in_vouches))
            peer_timer_by(&s->peer->vouch_at, c->vouched_at.ns + timeout_ns(s, c));
    }
}

/* Checks that only the connections on which this server sends have idle groups to
 * confirm. */
static void verify_leader(const struct server *s)
{
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&s->peer->conns, &at, &key, &value)) {
        const struct peer_conn *c = value;
        check(is_empty(&c->out_vouches) || peer_find(s, c->id)->way == c);
    }
}

void vouch_verify(const struct server *s, const struct group_state *gs)
{
    uint64_t at = 0, key;
    void *value;
    bool found = false;

    if (gs->vouched) verify_leader(s);
    const struct raft_info info = shard_raft_status(gs->shard);
    if (!info.is_idle || info.role == RAFT_LEADER || group_state_replica(gs) == NULL) return;
    while (hmap_next(&s->peer->conns, &at, &key, &value)) {
        const struct peer_conn *c = value;
        const void *term = hmap_find(&c->in_vouches.terms, gs->group.v);
        found = found ||
                (c->id.v == info.leader.v && term != NULL && to_term(term).v == info.term.v);
    }
    check(found);
}
