/* SPDX-License-Identifier: Apache-2.0 */
/* Sends one heartbeat per connection on behalf of all idle Raft groups.
 *
 * An idle group (src/replication/raft/idle.c) sends no messages, so its followers cannot tell an
 * idle leader from a dead one. Instead, the leader's server sends a BEAT with a checksum of the set
 * of (group, term) pairs that it leads idly on this connection.
 *
 * Both ends maintain the set from the same ordered messages: an append with RAFT_IDLE adds a group,
 * and WAKE removes a group. A BEAT counts only if its checksum matches the receiver's set. A
 * restart, a deposed leader or a lost message makes the checksums differ, so a live server alone
 * cannot keep a stale leader in place.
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
 * When a connection closes, both sides discard its sets. Before the leader's server starts to send
 * on another connection, it sends WAKE for each group on the old one.
 *
 *    MESSAGE_IDLE body: u8 kind (1 BEAT, 2 WAKE, 3 DENY), u64 value (the checksum of a
 *                       BEAT, 1 in a DENY for one group, otherwise 0) */
#include "base/hash.h"
#include "base/minmax.h"
#include "base/mutation.h"
#include "peer/peer_state.h"
#include "replication/raft/raft.h"
#include "shard/shard.h"

enum { IDLE_MSG_BEAT = 1, IDLE_MSG_WAKE, IDLE_MSG_DENY, BEATS_PER_ELECTION = 4 };

/* ---- the sets ---- */

/* A term is never 0, so the map can store it directly as a non-NULL pointer. */
static_assert(sizeof(void *) >= sizeof(uint64_t), "a term must fit in a pointer");

static void *term_to_pointer(struct term term)
{
    return (void *)(uintptr_t)term.v;
}

static struct term pointer_to_term(const void *value)
{
    return (struct term){(uint64_t)(uintptr_t)value};
}

static uint64_t hash_group_term(struct group_id group, struct term term)
{
    uint8_t at[12];

    store_u32le(at, group.v);
    store_u64le(at + 4, term.v);
    return hash64((struct bytes){at, sizeof at});
}

void idle_group_set_init(struct idle_group_set *v, struct mem *mem)
{
    *v = (struct idle_group_set){.terms = hmap_new(mem)};
}

void idle_group_set_free(struct idle_group_set *v)
{
    hmap_free(&v->terms);
    v->checksum = 0;
}

static bool set_remove(struct idle_group_set *v, struct group_id group)
{
    const void *was = hmap_remove(&v->terms, group.v);

    if (was == NULL) return false;
    v->checksum -= hash_group_term(group, pointer_to_term(was));
    return true;
}

static void set_add(struct idle_group_set *v, struct group_id group, struct term term)
{
    set_remove(v, group);
    hmap_put(&v->terms, group.v, term_to_pointer(term));
    v->checksum += hash_group_term(group, term);
}

static bool set_is_empty(const struct idle_group_set *v)
{
    return v->terms.count == 0;
}

/* Returns the set of idle groups in `v`, and leaves `v` empty. The caller frees the
 * result. */
static struct idle_group_set set_drain(struct idle_group_set *v)
{
    const struct idle_group_set all = *v;

    idle_group_set_init(v, all.terms.mem);
    return all;
}

static uint64_t heartbeat_timeout_ns(const struct server *s, const struct peer_conn *c)
{
    return rtt_timeout_ns(s->config.limits.election_ns, RAFT_ELECTION_ROUND_TRIPS,
                          peer_rtt_ns(s, c->id));
}

/* ---- sending ---- */

static bool send_idle_message(struct server *s, struct server_id to, struct group_id group,
                              uint8_t kind, uint64_t sum)
{
    struct buf *body = peer_message_begin(s, to, group, MESSAGE_IDLE);

    if (body == NULL) return false;
    buf_put_u8(body, kind);
    buf_put_u64(body, sum);
    peer_message_end(s, to);
    return true;
}

void idle_heartbeat_on_append_sent(struct server *s, struct group_state *gs,
                                   const struct raft_msg *msg)
{
    struct peer *p = peer_find(s, msg->to);

    /* The caller has just queued the Raft message `msg` for this peer, so a connection to
     * the peer must exist. */
    check(p != NULL && p->send_conn != NULL);
    gs->announced_idle = true;
    if (set_is_empty(&p->send_conn->idle_groups_out)) {
        p->send_conn->next_heartbeat_at = p->send_conn->heartbeats_started_at = s->now;
        peer_set_timer_if_earlier(&s->peer->idle_heartbeat_at, s->now.ns);
    }
    set_add(&p->send_conn->idle_groups_out, gs->group, msg->term);
}

void idle_heartbeat_remove_group(struct server *s, struct group_state *gs)
{
    struct peer_conn *c;

    if (!gs->announced_idle) return;
    gs->announced_idle = false;
    for (uint64_t at = 0; (c = hmap_next_value(&s->peer->conns, &at)) != NULL;) {
        if (!set_remove(&c->idle_groups_out, gs->group)) continue;
        /* WAKE informs the follower that the group is no longer idle. If the message is
         * lost, the checksum in the next idle heartbeat will not match the follower's, so
         * the follower wakes anyway. */
        (void)send_idle_message(s, c->id, gs->group, IDLE_MSG_WAKE, 0);
    }
}

/* Sends DENY to the leader, which ends the leader's idle state too. An idle leader sends
 * no Raft messages and so gets no replies. Without DENY, a leader that was replaced would
 * not learn of the new term. */
void idle_heartbeat_on_follower_woken(struct server *s, struct group_state *gs)
{
    const struct peer_conn *c;

    if (!gs->leader_announced_idle) return;
    gs->leader_announced_idle = false;
    for (uint64_t at = 0; (c = hmap_next_value(&s->peer->conns, &at)) != NULL;)
        if (hmap_find(&c->idle_groups_in.terms, gs->group.v) != NULL)
            (void)send_idle_message(s, c->id, gs->group, IDLE_MSG_DENY, 1);
}

/* ---- receiving ---- */

static void report_peer_unresponsive(struct server *s, struct group_id group, struct server_id peer)
{
    struct group_state *gs = server_group_state_find(s, group);
    struct shard *shard = group_state_replica(gs);

    if (shard != NULL && shard_on_peer_unreachable(shard, peer, s->now))
        group_state_mark_dirty(s, gs);
}

void idle_heartbeat_on_raft_message(struct server *s, struct peer_conn *c, struct group_state *gs,
                                    const struct raft_msg *msg)
{
    if (msg->kind != RAFT_APPEND || !(msg->flags & RAFT_IDLE)) return;
    const void *known = hmap_find(&c->idle_groups_in.terms, gs->group.v);
    /* Ignore a delayed message from an older term. */
    if (known != NULL && pointer_to_term(known).v > msg->term.v) return;
    if (set_is_empty(&c->idle_groups_in)) {
        c->heartbeat_matched_at = s->now;
        peer_set_timer_if_earlier(&s->peer->idle_heartbeat_at,
                                  s->now.ns + heartbeat_timeout_ns(s, c));
    }
    set_add(&c->idle_groups_in, gs->group, msg->term);
    gs->leader_announced_idle = true;
}

static void on_wake_message(struct server *s, struct peer_conn *c, struct group_id group)
{
    struct group_state *gs = server_group_state_find(s, group);
    struct shard *shard = group_state_replica(gs);

    set_remove(&c->idle_groups_in, group);
    if (shard != NULL && shard_on_leader_wake(shard, c->id, s->now)) group_state_mark_dirty(s, gs);
}

/* Wakes all idle groups that this server leads and covers with heartbeats on connection
 * `c`, and empties that set. If `sends_wake` is set, also sends WAKE for each group. */
static void wake_led_groups(struct server *s, struct peer_conn *c, bool sends_wake)
{
    struct idle_group_set all = set_drain(&c->idle_groups_out);
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&all.terms, &at, &key, &value)) {
        const struct group_id group = {(uint32_t)key};
        if (sends_wake) (void)send_idle_message(s, c->id, group, IDLE_MSG_WAKE, 0);
        report_peer_unresponsive(s, group, c->id);
    }
    idle_group_set_free(&all);
}

static void wake_followed_groups(struct server *s, struct peer_conn *c)
{
    struct idle_group_set all = set_drain(&c->idle_groups_in);
    uint64_t at = 0, key;
    void *value;

    while (hmap_next(&all.terms, &at, &key, &value))
        report_peer_unresponsive(s, (struct group_id){(uint32_t)key}, c->id);
    idle_group_set_free(&all);
}

bool idle_heartbeat_on_message(struct server *s, struct peer_conn *c, struct group_id group,
                               struct bytes body)
{
    struct cursor in = cursor_of(body);
    uint8_t kind;
    uint64_t sum;

    if (!get_u8(&in, &kind) || !get_u64(&in, &sum) || cursor_remaining(&in) != 0) return false;
    switch (kind) {
    case IDLE_MSG_BEAT:
        if (sum == c->idle_groups_in.checksum)
            c->heartbeat_matched_at = s->now;
        else
            s->stats.idle_heartbeat_mismatches++;
        c->must_reply_to_heartbeat = true;
        return true;
    case IDLE_MSG_WAKE: on_wake_message(s, c, group); return true;
    case IDLE_MSG_DENY: {
        struct peer *p = peer_find(s, c->id);
        if (sum != 0)
            report_peer_unresponsive(s, group, c->id);
        else if (p != NULL && p->send_conn != NULL)
            wake_led_groups(s, p->send_conn, true);
        return true;
    }
    }
    return false;
}

void idle_heartbeat_on_conn_replaced(struct server *s, struct peer_conn *c)
{
    if (!IS_MUTANT(s->config.mutant, idle_on_old_connection)) wake_led_groups(s, c, true);
}

void idle_heartbeat_on_conn_lost(struct server *s, struct peer_conn *c)
{
    wake_led_groups(s, c, false);
    wake_followed_groups(s, c);
}

/* ---- timers ---- */

static uint64_t heartbeat_interval_ns(const struct server *s)
{
    return s->config.limits.election_ns / BEATS_PER_ELECTION;
}

static bool is_timer_due(const struct server *s)
{
    return s->peer->idle_heartbeat_at.ns != 0 && s->now.ns >= s->peer->idle_heartbeat_at.ns;
}

static bool has_heartbeat_timed_out(const struct server *s, const struct peer_conn *c,
                                    struct instant since)
{
    return s->now.ns >= since.ns + heartbeat_timeout_ns(s, c);
}

void idle_heartbeat_check_timeouts(struct server *s)
{
    struct peer_conn *c;

    if (!is_timer_due(s)) return;
    for (uint64_t at = 0; (c = hmap_next_value(&s->peer->conns, &at)) != NULL;) {
        /* Before the first BEAT, only the replies to pings arrived on the connection. */
        if (!set_is_empty(&c->idle_groups_out) && has_heartbeat_timed_out(s, c, c->last_contact) &&
            has_heartbeat_timed_out(s, c, c->heartbeats_started_at))
            wake_led_groups(s, c, true);
        if (set_is_empty(&c->idle_groups_in) ||
            !has_heartbeat_timed_out(s, c, c->heartbeat_matched_at))
            continue;
        if (IS_MUTANT(s->config.mutant, missed_beat_ignored)) {
            c->heartbeat_matched_at = s->now;
            continue;
        }
        s->stats.idle_heartbeat_timeouts++;
        wake_followed_groups(s, c);
        (void)send_idle_message(s, c->id, (struct group_id){0}, IDLE_MSG_DENY, 0);
    }
}

/* Sends the connection's idle heartbeat if it is due. The heartbeats of all connections
 * are due at the same times, so that one event loop iteration sends them all. */
static void send_heartbeat_if_due(struct server *s, struct peer_conn *c)
{
    const uint64_t replied_ns = max_u64(c->last_contact.ns, c->heartbeats_started_at.ns);

    if (s->now.ns >= c->next_heartbeat_at.ns) {
        c->next_heartbeat_at.ns = (s->now.ns / heartbeat_interval_ns(s) + 1) *
                                  heartbeat_interval_ns(s);
        (void)send_idle_message(s, c->id, (struct group_id){0}, IDLE_MSG_BEAT,
                                c->idle_groups_out.checksum);
    }
    peer_set_timer_if_earlier(&s->peer->idle_heartbeat_at, c->next_heartbeat_at.ns);
    peer_set_timer_if_earlier(&s->peer->idle_heartbeat_at, replied_ns + heartbeat_timeout_ns(s, c));
}

void idle_heartbeat_send_due(struct server *s)
{
    struct peer_conn *c;

    if (!is_timer_due(s)) return;
    s->peer->idle_heartbeat_at.ns = 0;
    s->peer->n_conn_visits += s->peer->conns.count;
    for (uint64_t at = 0; (c = hmap_next_value(&s->peer->conns, &at)) != NULL;) {
        if (!set_is_empty(&c->idle_groups_out)) send_heartbeat_if_due(s, c);
        if (!set_is_empty(&c->idle_groups_in))
            peer_set_timer_if_earlier(&s->peer->idle_heartbeat_at,
                                      c->heartbeat_matched_at.ns + heartbeat_timeout_ns(s, c));
    }
}

/* Checks that idle heartbeats are sent only on the connections that this server uses for
 * sending. */
static void verify_leader(const struct server *s)
{
    const struct peer_conn *c;

    for (uint64_t at = 0; (c = hmap_next_value(&s->peer->conns, &at)) != NULL;)
        check(set_is_empty(&c->idle_groups_out) || peer_find(s, c->id)->send_conn == c);
}

void idle_heartbeat_verify(const struct server *s, const struct group_state *gs)
{
    const struct peer_conn *c;
    bool found = false;

    if (gs->announced_idle) verify_leader(s);
    const struct raft_info info = shard_raft_status(gs->shard);
    if (!info.is_idle || info.role == RAFT_LEADER || group_state_replica(gs) == NULL) return;
    for (uint64_t at = 0; (c = hmap_next_value(&s->peer->conns, &at)) != NULL;) {
        const void *term = hmap_find(&c->idle_groups_in.terms, gs->group.v);
        found = found || (c->id.v == info.leader.v && term != NULL &&
                          pointer_to_term(term).v == info.term.v);
    }
    check(found);
}
