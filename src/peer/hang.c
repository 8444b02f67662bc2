/* SPDX-License-Identifier: Apache-2.0 */
/* Detects the peers whose keepalives are missing. See hang.h. */
#include "peer/hang.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "peer/peer_state.h"
#include "shard/shard.h"

enum {
    /* A keepalive is overdue after this gap. The peer is then checked every OVERDUE_CHECK_MS, and
     * the time by which a check is late does not count as part of the gap. */
    OVERDUE_MS = KEEPALIVE_MS + KEEPALIVE_MS / 4,
    OVERDUE_CHECK_MS = 20,
    CHECK_PAUSE_MS = 5, /* A busy event loop checks at most this often. */
    GAP_PERIOD_MS = 30000,
    GAP_FACTOR = 2,
};

/* ---- gaps ---- */

/* Returns when bytes last arrived from `p`. A connection that this server has paused may have
 * unread bytes, and counts as receiving. */
static struct instant last_input_at(const struct server *s, const struct peer *p)
{
    uint64_t ns = 0;

    for (const struct peer_conn *c = peer_first_conn(s, p->id); c != NULL; c = c->next_of_server)
        ns = max_u64(ns, c->is_paused ? s->now.ns : c->received_at.ns);
    return (struct instant){ns};
}

/* Returns the time from `from` to `to`, without the part by which the current check is late. */
static uint64_t time_on_schedule_ns(const struct server *s, struct instant from, struct instant to)
{
    const uint64_t end_ns = IS_MUTANT(s->config.mutant, hang_counts_own_stall)
                                ? to.ns
                                : min_u64(to.ns, s->peer->hang.check_at.ns);

    return end_ns > from.ns ? end_ns - from.ns : 0;
}

/* Discards the longest gaps of all periods but the current one and the one before. */
static void expire_old_gaps(const struct server *s, struct peer_hang *h)
{
    const uint64_t period = s->now.ns / (GAP_PERIOD_MS * NS_PER_MS);

    if (period == h->period) return;
    h->longest_gap_ns[1] = period == h->period + 1 ? h->longest_gap_ns[0] : 0;
    h->longest_gap_ns[0] = 0;
    h->period = period;
}

static void update_gap(const struct server *s, struct peer *p)
{
    struct peer_hang *h = &p->hang;
    const struct instant checked_at = s->peer->hang.checked_at, input_at = last_input_at(s, p);

    expire_old_gaps(s, h);
    if (input_at.ns <= h->received_at.ns) {
        h->gap_ns += time_on_schedule_ns(s, checked_at, s->now);
        return;
    }
    const uint64_t ended_ns = h->gap_ns + time_on_schedule_ns(s, checked_at, input_at);
    if (ended_ns < s->config.limits.election_ns)
        h->longest_gap_ns[0] = max_u64(h->longest_gap_ns[0], ended_ns);
    h->received_at = input_at;
    h->gap_ns = time_on_schedule_ns(s, input_at, s->now);
}

static uint64_t gap_limit_ns(const struct server *s, const struct peer *p)
{
    uint64_t usual_ns = max_u64(KEEPALIVE_MS * NS_PER_MS, p->round_trip_ns);

    if (!IS_MUTANT(s->config.mutant, hang_limit_fixed))
        usual_ns = max_u64(usual_ns, max_u64(p->hang.longest_gap_ns[0], p->hang.longest_gap_ns[1]));
    return max_u64(s->config.limits.hang_timeout_ns, GAP_FACTOR * usual_ns);
}

/* Returns how long the next check of `p` may wait. */
static uint64_t check_delay_ns(const struct server *s, const struct peer *p)
{
    const uint64_t gap_ns = p->hang.gap_ns, step_ns = OVERDUE_CHECK_MS * NS_PER_MS;

    if (gap_ns < OVERDUE_MS * NS_PER_MS) return OVERDUE_MS * NS_PER_MS - gap_ns;
    return p->hang.is_hung ? step_ns : min_u64(step_ns, gap_limit_ns(s, p) - gap_ns);
}

/* ---- reporting ---- */

static void report_hung(struct server *s, const struct peer *p)
{
    char name[META_LABEL_MAX];

    notice_log_event(s, NOTICE_SERVER_HUNG, p->id.v, LOG_INFO,
                     "no data from server %s for %llu ms: treating it as hung (hang-timeout)",
                     meta_server_label(&s->meta, p->id, name),
                     (unsigned long long)(p->hang.gap_ns / NS_PER_MS));
    for (uint32_t i = 0; i < s->n_groups; i++) {
        struct group_state *gs = s->all_groups[i];
        if (group_state_replica(gs) != NULL && shard_on_peer_hung(gs->shard, p->id, s->now))
            group_state_mark_dirty(s, gs);
    }
}

/* Retries the requests that were not forwarded because a peer counted as hung. */
static void report_resumed(struct server *s)
{
    for (uint32_t i = 0; i < s->n_groups; i++)
        s->peer->events->on_group_reachable(s, s->all_groups[i]);
}

static void set_hung(struct server *s, struct peer *p, bool is_hung)
{
    if (is_hung == p->hang.is_hung) return;
    p->hang.is_hung = is_hung;
    if (is_hung)
        report_hung(s, p);
    else
        report_resumed(s);
}

void hang_watch_peer(struct server *s, struct peer *p)
{
    p->hang.received_at = s->now;
    p->hang.gap_ns = 0;
    hmap_put(&s->peer->hang.watched, p->id.v, p);
}

void hang_check_peers(struct server *s)
{
    struct hang_checks *checks = &s->peer->hang;
    struct instant next_check = {0};
    struct server_id unwatched = {0};
    struct peer *p;

    if (s->now.ns < checks->checked_at.ns + CHECK_PAUSE_MS * NS_PER_MS &&
        s->now.ns < checks->check_at.ns)
        return;
    checks->n_hung = 0;
    for (uint64_t at = 0; (p = hmap_next_value(&checks->watched, &at)) != NULL;) {
        if (p->send_conn == NULL || !p->send_conn->keepalives.are_arriving) {
            set_hung(s, p, false);
            unwatched = p->id;
            continue;
        }
        update_gap(s, p);
        set_hung(s, p, p->hang.gap_ns >= gap_limit_ns(s, p));
        checks->n_hung += p->hang.is_hung;
        peer_set_timer_if_earlier(&next_check, s->now.ns + check_delay_ns(s, p));
    }
    /* A removal would disturb the loop above. Later checks remove any further peers. */
    if (unwatched.v != 0) hmap_remove(&checks->watched, unwatched.v);
    checks->checked_at = s->now;
    checks->check_at = next_check;
    if (checks->n_hung > 0) s->peer->events->on_peers_hung(s);
}

bool peer_is_hung(const struct server *s, struct server_id id)
{
    const struct peer *p = s->peer->hang.n_hung == 0 ? NULL : peer_find(s, id);

    return p != NULL && p->hang.is_hung;
}
