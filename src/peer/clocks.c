/* SPDX-License-Identifier: Apache-2.0 */
/* Sends and receives clock readings, and feeds them to the algorithm in clock.h.
 *
 * A server with a wrong wall clock gets the cluster time from the others, so keys do not
 * expire early under its leadership. But the server depends on the others for that, and
 * therefore transfers leadership as soon as another server can lead
 * (controller/membership.c), and is not chosen as a preferred leader. Voting is not
 * affected.
 *
 * The cluster time is saved periodically (storage key "C", u64 ms). The saved time is
 * used only when servers start together with differing clocks, so that a clock that was
 * reset to the past does not win.
 *
 *    CLOCK body: u8 bits (1 the time is agreed, 2 the wall clock is wrong),
 *                u64 monotonic clock, u64 wall clock, u64 cluster time; all in ms */
#include <stdio.h>

#include "peer/peer_state.h"

enum {
    /* Lowest feature level (protocol version) at which servers exchange CLOCK
     * messages. */
    CLOCK_FEATURE = 2,
    TELL_MS = 1000,
    /* Interval for sending clock readings until the cluster time is first agreed. It is
     * short, because keys cannot expire before then. */
    ASK_MS = 100,
    LATELY_MS = 10000,
    SAVE_MS = 300000,
    AGREE_PAUSE_US_PER_SERVER = 500, /* See agree_unless_recent(). */
    AGREE_FREELY_MAX = 16,
    BIT_AGREED = 1,
    BIT_OFF = 2,
    SPAN_MAX = 32,
};

struct clock_job {
    struct kv_job job;
    uint8_t value[8];
};

static bool are_told(const struct server *s)
{
    return s->meta.cluster.feature_level >= CLOCK_FEATURE;
}

static bool get_ms(struct cursor *in, int64_t *out)
{
    uint64_t v;

    if (!get_u64(in, &v) || v >= (uint64_t)CLOCK_MS_END) return false;
    *out = (int64_t)v;
    return true;
}

/* ---- the saved time ---- */

struct wall_time clocks_time(struct server *s, struct instant now, struct wall_time wall)
{
    return clock_time(&s->peer->clock, now, wall);
}

int64_t clocks_own_ms(const struct server *s)
{
    return s->peer->clock.wall_ms + (int64_t)(s->now.ns / NS_PER_MS);
}

void clocks_load(struct server *s)
{
    struct bytes value;

    if (!s->config.kv.ops->get(s->kv_reader, BYTES_OF("C"), &value)) return;
    struct cursor in = cursor_of(value);
    if (!get_ms(&in, &s->peer->clock.past_ms)) s->peer->clock.past_ms = 0;
}

static int job_run(struct kv_job *job, struct kv_txn *txn)
{
    struct clock_job *j = (struct clock_job *)(void *)job;

    return job->ops->put(txn, BYTES_OF("C"), (struct bytes){j->value, sizeof j->value});
}

static void save(struct server *s)
{
    if (!s->peer->clock.agreed || !are_told(s) || s->peer->clock_job != NULL) return;
    if (s->peer->clock_saved_at.ns != 0 &&
        s->now.ns < s->peer->clock_saved_at.ns + SAVE_MS * NS_PER_MS)
        return;
    s->peer->clock_saved_at = s->now;
    s->peer->clock_job = mem_alloc_zeroed(s->mem, sizeof *s->peer->clock_job);
    store_u64le(s->peer->clock_job->value, (uint64_t)clock_say(&s->peer->clock, s->now).time_ms);
    s->peer->clock_job->job = (struct kv_job){
        .run = job_run, .writes = true, .ops = s->config.kv.ops, .id = ++s->next_job};
    server_act(s, SERVER_JOB)->job = &s->peer->clock_job->job;
    s->n_jobs++;
}

/* A save that failed for lack of disk space is not retried, because the next periodic
 * save is soon enough. */
bool clocks_job_done(struct server *s, const struct kv_job *job)
{
    if (s->peer->clock_job == NULL || job != &s->peer->clock_job->job) return false;
    clocks_free(s);
    return true;
}

void clocks_free(struct server *s)
{
    if (s->peer->clock_job != NULL)
        mem_free(s->mem, s->peer->clock_job, sizeof *s->peer->clock_job);
    s->peer->clock_job = NULL;
}

/* ---- readings ---- */

void clocks_tell(struct server *s, struct server_id to)
{
    const struct clock_word word = clock_say(&s->peer->clock, s->now);
    size_t start;

    if (!are_told(s)) return;
    struct buf *body = peer_say(s, to, (struct group_id){META_GROUP}, MESSAGE_CLOCK, &start);
    if (body == NULL) return;
    buf_put_u8(body, (uint8_t)((word.agreed ? BIT_AGREED : 0) | (word.off ? BIT_OFF : 0)));
    buf_put_u64(body, (uint64_t)word.now_ms);
    buf_put_u64(body, (uint64_t)word.wall_ms);
    buf_put_u64(body, (uint64_t)word.time_ms);
    peer_said(s, to, start);
}

/* Returns by how much clocks may differ. A remote clock appears to be behind by half a round
 * trip. That delay is tolerated instead of subtracted, because an estimate that is too high
 * would make keys expire early. */
static int64_t tolerance_ms(const struct server *s)
{
    return (int64_t)(server_timeout_ns(s, s->config.limits.max_clock_skew_ms, 1) / NS_PER_MS);
}

static void agree(struct server *s)
{
    struct clock_poll poll = {.n_walls = 0};
    const bool known = s->peer->clock.agreed;

    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct peer *p = peer_find(s, s->meta.servers[i]->id);
        if (p == NULL || p->clock.at.ns == 0) continue;
        if (s->now.ns < p->clock.at.ns + LATELY_MS * NS_PER_MS) clock_poll_add(&poll, &p->clock);
    }
    clock_agree(&s->peer->clock, s->now, &poll, s->meta.n_servers, tolerance_ms(s));
    /* No cluster time was agreed when this event loop iteration began, so s->wall came
     * from the local wall clock. Replace it with the new cluster time. */
    if (!known) s->wall.ms = clock_say(&s->peer->clock, s->now).time_ms;
}

/* Updates the cluster time, unless a large cluster has just done so. An update sorts the
 * readings of all servers, which is too slow to do for the reading of each server. */
static void agree_unless_recent(struct server *s)
{
    const uint64_t n = s->meta.n_servers;

    if (n > AGREE_FREELY_MAX && s->now.ns < s->peer->agree_at.ns) return;
    s->peer->agree_at.ns = s->now.ns + n * AGREE_PAUSE_US_PER_SERVER * 1000;
    agree(s);
}

bool clocks_message(struct server *s, struct server_id from, struct bytes body)
{
    struct cursor in = cursor_of(body);
    struct clock_word word;
    uint8_t bits;

    if (!get_u8(&in, &bits) || bits > (BIT_AGREED | BIT_OFF) || !get_ms(&in, &word.now_ms) ||
        !get_ms(&in, &word.wall_ms) || !get_ms(&in, &word.time_ms) || cursor_remaining(&in) > 0)
        return false;
    word.agreed = (bits & BIT_AGREED) != 0;
    word.off = (bits & BIT_OFF) != 0;
    struct peer *p = peer_find(s, from);
    if (p == NULL) return true;
    clock_hear(&p->clock, s->now, &word);
    const bool agreed = s->peer->clock.agreed;
    if (!agreed || clock_settles(&s->peer->clock, s->now))
        /* Update the cluster time from this reading now, so that requests that arrive
         * after this message use the updated time. */
        agree_unless_recent(s);
    if (agreed && !word.agreed) clocks_tell(s, from);
    return true;
}

/* ---- queries ---- */

bool clocks_wait(struct server *s)
{
    if (!clock_waits(&s->peer->clock, s->now)) return false;
    agree_unless_recent(s);
    /* Do not wait for clock readings if the cluster's feature level (protocol version) is
     * so old that the other servers send none. */
    return clock_waits(&s->peer->clock, s->now) && (are_told(s) || s->meta.n_servers <= 1);
}

bool clocks_off(const struct server *s, struct server_id id)
{
    const struct peer *p = peer_find(s, id);

    if (id.v == s->identity.server.v) return s->peer->clock.state == CLOCK_OFF;
    return p != NULL && p->clock.off;
}

/* ---- messages for operators ---- */

static const char *span(int64_t ms, char out[SPAN_MAX])
{
    static const struct {
        int64_t ms;
        const char *name;
    } units[] = {{3600000, "h"}, {60000, "min"}, {1000, "s"}, {1, "ms"}};
    const int64_t long_ms = ms < 0 ? -ms : ms;
    uint32_t i = 0;

    while (i < 3 && long_ms < 2 * units[i].ms)
        i++;
    snprintf(out, SPAN_MAX, "%lld %s %s", (long long)((long_ms + units[i].ms / 2) / units[i].ms),
             units[i].name, ms < 0 ? "behind" : "ahead of");
    return out;
}

static void say_state(struct server *s)
{
    const struct clock *c = &s->peer->clock;
    const enum clock_state before = s->peer->clock_said;
    char text[SPAN_MAX];

    if (c->state == before) return;
    s->peer->clock_said = c->state;
    switch (c->state) {
    case CLOCK_UNKNOWN: return;
    case CLOCK_GOOD:
        if (before != CLOCK_UNKNOWN)
            server_log(s, LOG_INFO,
                       "this server's clock is correct again: it matches the cluster time, "
                       "by which keys expire");
        return;
    case CLOCK_OFF:
        server_log(s, LOG_WARNING,
                   "this server's clock is %s the other servers' clocks: correct it (is "
                   "NTP running?). Keys still expire by the cluster time, and other "
                   "servers take over leadership where they can",
                   span(c->ahead_ms, text));
        return;
    case CLOCK_APART:
        server_log(s, LOG_WARNING,
                   "this server's clock is %s the cluster time, by which keys expire, and the "
                   "difference is too large for the cluster time to adjust: correct the clock; "
                   "if the clock is correct, stop all servers of the cluster, then start them "
                   "again",
                   span(-c->apart_ms, text));
        return;
    }
}

/* Logs a jump of the cluster time that is larger than --max-clock-skew. */
static void say_leap(struct server *s, int64_t by_ms)
{
    const int64_t bound_ms = tolerance_ms(s);
    char text[SPAN_MAX];

    if (by_ms >= -bound_ms && by_ms <= bound_ms) return;
    server_log(s, LOG_INFO,
               "cluster time corrected: it was %s the other servers' cluster time, which "
               "can happen after a pause of the whole machine",
               span(-by_ms, text));
}

/* Returns how far a server's wall clock is ahead of the median, as estimated by this
 * server. */
static int64_t ahead_of_most(const struct server *s, struct server_id id)
{
    const struct peer *p = peer_find(s, id);

    if (p == NULL) return s->peer->clock.ahead_ms;
    return clock_heard_wall(&p->clock) - (s->peer->clock.wall_ms - s->peer->clock.ahead_ms);
}

void clocks_problem(const struct server *s, struct server_id id, char out[CLOCKS_PROBLEM_MAX])
{
    char text[SPAN_MAX];

    out[0] = 0;
    if (clocks_off(s, id))
        snprintf(out, CLOCKS_PROBLEM_MAX,
                 "its clock is %s the other servers' clocks: correct the clock",
                 span(ahead_of_most(s, id), text));
    else if (id.v == s->identity.server.v && s->peer->clock.state == CLOCK_APART)
        snprintf(out, CLOCKS_PROBLEM_MAX,
                 "its clock is %s the cluster time, by which keys expire: see its log",
                 span(-s->peer->clock.apart_ms, text));
}

const struct clock *clocks_own(const struct server *s)
{
    return &s->peer->clock;
}

/* ---- periodic work ---- */

void clocks_on_iteration(struct server *s)
{
    const struct clock before = s->peer->clock;
    uint64_t at = 0, key;
    void *value;

    if (s->peer->clock.agreed && s->now.ns < s->peer->clocks_at.ns) return;
    agree(s);
    say_state(s);
    if (before.agreed) say_leap(s, s->peer->clock.offset_ms - before.offset_ms);
    if (s->now.ns < s->peer->clocks_at.ns) return;
    s->peer->clocks_at.ns = s->now.ns + (s->peer->clock.agreed ? TELL_MS : ASK_MS) * NS_PER_MS;
    save(s);
    while (hmap_next(&s->peer->all, &at, &key, &value)) {
        const struct peer *p = value;
        if (p->way != NULL) clocks_tell(s, p->id);
    }
}
