/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the cluster time from the servers' clock readings. clock.h states the rules C1
 * to C7. */
#include "peer/clock.h"

enum {
    /* How long a starting server waits for clock readings from a majority. If those
     * clocks disagree, the server waits this long again for more readings. */
    WAIT_MS = 3000,
    /* Clock readings are grouped into periods of this length. The least delayed reading
     * of the current and the previous period is used. */
    HALF_WINDOW_MS = 30000,
    /* If a server's wall clock shifts by more than this against its monotonic clock
     * between two readings, the wall clock is considered to have been set. */
    SET_MS = 20,
    /* The cluster time moves toward the median wall clock by at most 1 ms per this many
     * ms of elapsed time (C1 in clock.h). */
    SLEW = 100,
    /* The cluster time follows the median of the servers' wall clocks only if the two
     * differ by at most this much. A larger difference needs an operator (C2 in
     * clock.h). */
    FAR_MS = 60000,
    /* How long after its first agreement the cluster time may still jump forward, to
     * correct for delayed clock readings (C6 in clock.h). */
    SETTLE_MS = 10000,
    /* Just after the first agreement, the cluster time may jump forward to correct for
     * delayed readings (C6 in clock.h). A jump of at most this size is skipped, because
     * the difference may be a rounding error. */
    ROUNDING_MS = 2,
};

static int64_t to_ms(struct instant now)
{
    return (int64_t)(now.ns / NS_PER_MS);
}

static int64_t apart(int64_t a, int64_t b)
{
    return a > b ? a - b : b - a;
}

static int64_t within(int64_t v, int64_t end)
{
    return v < 0 ? 0 : v < end ? v : end - 1;
}

void clock_begin(struct clock *c, struct instant now, struct wall_time wall)
{
    const int64_t offset_ms = wall.ms - to_ms(now);

    *c = (struct clock){
        .offset_ms = offset_ms,
        .wall_ms = offset_ms,
        .last_ms = wall.ms,
        .turned = now,
        .begun = now,
        .until = {now.ns + WAIT_MS * NS_PER_MS},
    };
}

/* ---- readings ---- */

struct clock_word clock_say(const struct clock *c, struct instant now)
{
    const int64_t now_ms = to_ms(now);

    return (struct clock_word){
        .now_ms = within(now_ms, CLOCK_MS_END),
        .wall_ms = within(now_ms + c->wall_ms, CLOCK_MS_END),
        .time_ms = within(now_ms + c->offset_ms, CLOCK_MS_END),
        .agreed = c->agreed,
        .off = c->state == CLOCK_OFF,
    };
}

void clock_hear(struct clock_heard *h, struct instant now, const struct clock_word *word)
{
    const int64_t wall_ms = word->wall_ms - to_ms(now);
    const int64_t set_ms = word->wall_ms - word->now_ms;

    if (h->at.ns == 0 || apart(set_ms, h->set_ms) > SET_MS) {
        h->wall_ms[0] = h->wall_ms[1] = wall_ms;
        h->since = now;
    } else if (now.ns >= h->since.ns + HALF_WINDOW_MS * NS_PER_MS) {
        h->wall_ms[1] = h->wall_ms[0];
        h->wall_ms[0] = wall_ms;
        h->since = now;
    } else if (wall_ms > h->wall_ms[0]) {
        h->wall_ms[0] = wall_ms;
    }
    h->at = now;
    h->set_ms = set_ms;
    h->time_ms = word->time_ms - word->wall_ms;
    h->agreed = word->agreed;
    h->off = word->off;
}

/* ---- medians ---- */

static void put_in_order(int64_t *all, uint32_t *n, int64_t v)
{
    uint32_t at = (*n)++;

    check(at < CLOCKS_MAX);
    for (; at > 0 && all[at - 1] > v; at--)
        all[at] = all[at - 1];
    all[at] = v;
}

void clock_poll_add(struct clock_poll *p, const struct clock_heard *h)
{
    const int64_t wall_ms = clock_heard_wall(h);

    put_in_order(p->walls, &p->n_walls, wall_ms);
    if (h->agreed) put_in_order(p->times, &p->n_times, wall_ms + h->time_ms);
}

/* Returns the median wall clock. With an even count there are two middle values. Returns
 * the one closer to the cluster time, because the other has probably been changed by an
 * operator or NTP. */
static int64_t middle_wall(const struct clock_poll *p, int64_t time_ms)
{
    const int64_t low = p->walls[(p->n_walls - 1) / 2], high = p->walls[p->n_walls / 2];

    return apart(low, time_ms) <= apart(high, time_ms) ? low : high;
}

/* Returns the median of the servers' cluster times. With an even count, returns the later
 * of the two middle values, because the time of a server that was paused is too early. */
static int64_t middle_time(const struct clock_poll *p)
{
    return p->times[p->n_times / 2];
}

static bool most_agree(const struct clock_poll *p, int64_t wall_ms, uint32_t members,
                       int64_t bound_ms)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < p->n_walls; i++)
        n += apart(p->walls[i], wall_ms) <= bound_ms;
    return n > members / 2;
}

/* ---- agreeing ---- */

static void leap(struct clock *c, struct instant now, int64_t offset_ms)
{
    c->offset_ms = offset_ms;
    c->last_ms = to_ms(now) + offset_ms;
    c->turned = now;
}

/* Returns the earliest of the servers' wall clocks that is not before the last saved
 * cluster time. The earliest is the safe choice, because expiring a key late is
 * harmless. */
static int64_t earliest(const struct clock *c, struct instant now, const struct clock_poll *p)
{
    uint32_t i = 0;

    while (i + 1 < p->n_walls && to_ms(now) + p->walls[i] < c->past_ms)
        i++;
    return p->walls[i];
}

/* Attempts to agree with the other servers on the time of day (cluster time) for the
 * first time since startup. The caller has clock readings from a majority (C4 in
 * clock.h). If no majority of the wall clocks match, a time is still chosen after
 * WAIT_MS. */
static void agree_first(struct clock *c, struct instant now, const struct clock_poll *p,
                        uint32_t members, int64_t bound_ms)
{
    if (!c->many) {
        c->many = true;
        c->until.ns = now.ns + WAIT_MS * NS_PER_MS;
    }
    const int64_t middle_ms = p->walls[p->n_walls / 2];
    const bool most = most_agree(p, middle_ms, members, bound_ms);
    c->agreed = p->n_times > 0 || most || p->n_walls >= members || now.ns >= c->until.ns;
    const bool in_middle = most || (c->agreed && p->n_walls % 2 == 1);
    leap(c, now, p->n_times > 0 ? middle_time(p) : in_middle ? middle_ms : earliest(c, now, p));
    c->from_walls = p->n_times == 0 && in_middle;
    if (!c->agreed) return;
    c->settled.ns = now.ns + SETTLE_MS * NS_PER_MS;
    c->until.ns = now.ns + WAIT_MS * NS_PER_MS;
    c->first_delay_ms = to_ms(now) - to_ms(c->begun);
}

static void jump_forward(struct clock *c, struct instant now, int64_t offset_ms, int64_t bound_ms)
{
    const int64_t behind_ms = offset_ms - c->offset_ms;

    if (behind_ms > ROUNDING_MS && behind_ms <= bound_ms) leap(c, now, offset_ms);
}

/* Corrects a cluster time that is too early because it was first agreed from delayed
 * clock readings (C6 in clock.h). Moves the time forward to the value that the least
 * delayed readings so far give. */
static void settle(struct clock *c, struct instant now, const struct clock_poll *p,
                   int64_t bound_ms)
{
    if (c->from_walls) jump_forward(c, now, middle_wall(p, c->offset_ms), bound_ms);
    if (p->n_times > 0) jump_forward(c, now, middle_time(p), bound_ms);
}

/* Moves the cluster time's offset from the monotonic clock toward `to_ms` by at most
 * `step_ms`, so that the time changes only gradually (C1 in clock.h). */
static void follow(struct clock *c, int64_t to_ms, int64_t step_ms)
{
    const int64_t left = to_ms - c->offset_ms;

    c->offset_ms += left > step_ms ? step_ms : left < -step_ms ? -step_ms : left;
}

static void judge(struct clock *c, int64_t middle_ms, int64_t bound_ms, int64_t far_ms)
{
    /* Use hysteresis, so that a clock near the limit does not change state with every
     * reading. */
    const int64_t off_ms = c->state == CLOCK_OFF ? bound_ms - bound_ms / 4 : bound_ms;

    c->ahead_ms = c->wall_ms - middle_ms;
    c->apart_ms = c->offset_ms - middle_ms;
    c->state = apart(c->ahead_ms, 0) > off_ms   ? CLOCK_OFF
               : apart(c->apart_ms, 0) > far_ms ? CLOCK_APART
                                                : CLOCK_GOOD;
}

void clock_agree(struct clock *c, struct instant now, struct clock_poll *p, uint32_t members,
                 int64_t bound_ms)
{
    put_in_order(p->walls, &p->n_walls, c->wall_ms);
    const bool most = members > 0 && p->n_walls > members / 2;

    if (!c->agreed && most) agree_first(c, now, p, members, bound_ms);
    if (!c->agreed && clock_waits(c, now)) return;

    if (most && clock_settles(c, now)) settle(c, now, p, bound_ms);
    if (most) {
        put_in_order(p->times, &p->n_times, c->offset_ms);
        if (apart(middle_time(p), c->offset_ms) > bound_ms)
            /* This server's cluster time is far from that of the others, as after a pause
             * of the machine. Jump to their time (C3 in clock.h). */
            leap(c, now, middle_time(p));
    }
    const int64_t step_ms = (int64_t)((now.ns - c->turned.ns) / NS_PER_MS / SLEW);
    if (step_ms > 0) c->turned = now;
    const int64_t far_ms = most && bound_ms < FAR_MS ? FAR_MS : bound_ms;
    const int64_t middle_ms = most ? middle_wall(p, c->offset_ms) : c->wall_ms;
    if (apart(middle_ms, c->offset_ms) <= far_ms)
        follow(c, middle_ms, step_ms);
    else if (most)
        /* The servers' wall clocks are too far from the cluster time to be followed (C2
         * in clock.h). Only keep this server's cluster time close to that of the other
         * servers. */
        follow(c, middle_time(p), step_ms);
    const int64_t ahead_ms = c->wall_ms - middle_ms;
    if (clock_waits(c, now) && ahead_ms > bound_ms && ahead_ms <= c->first_delay_ms)
        return; /* C7 in clock.h */
    if (most || c->state != CLOCK_OFF) judge(c, middle_ms, bound_ms, far_ms);
}
