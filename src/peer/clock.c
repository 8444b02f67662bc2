/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the cluster time from the servers' clock readings. clock.h states the rules C1
 * to C7. */
#include "peer/clock.h"

#include "base/minmax.h"

enum {
    /* How long a starting server waits for clock readings from a majority. If those
     * clocks disagree, the server waits this long again for more readings. */
    READINGS_WAIT_MS = 3000,
    /* Clock readings are grouped into periods of this length. The least delayed reading
     * of the current and the previous period is used. */
    READING_PERIOD_MS = 30000,
    /* If a server's wall clock shifts by more than this against its monotonic clock
     * between two readings, the wall clock is considered to have been set. */
    CLOCK_SET_THRESHOLD_MS = 20,
    /* Readings that arrive within this time may all have waited in the same queue. */
    PROVISIONAL_MS = 500,
    /* The cluster time moves toward the median wall clock by at most 1 ms per this many
     * ms of elapsed time (C1 in clock.h). */
    SLEW_DIVISOR = 100,
    /* The cluster time follows the median of the servers' wall clocks only if the two
     * differ by at most this much. A larger difference needs an operator (C2 in
     * clock.h). */
    FOLLOW_DIFFERENCE_MAX_MS = 60000,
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

static int64_t abs_difference(int64_t a, int64_t b)
{
    return a > b ? a - b : b - a;
}

static int64_t clamp_below(int64_t v, int64_t end)
{
    return v < 0 ? 0 : v < end ? v : end - 1;
}

void clock_init(struct clock *c, struct instant now, struct wall_time wall)
{
    const int64_t offset_ms = wall.ms - to_ms(now);

    *c = (struct clock){
        .offset_ms = offset_ms,
        .wall_offset_ms = offset_ms,
        .last_ms = wall.ms,
        .adjusted_at = now,
        .started_at = now,
        .wait_until = {now.ns + READINGS_WAIT_MS * NS_PER_MS},
    };
}

/* ---- readings ---- */

struct clock_reading clock_read(const struct clock *c, struct instant now)
{
    const int64_t now_ms = to_ms(now);

    return (struct clock_reading){
        .monotonic_ms = clamp_below(now_ms, CLOCK_MS_END),
        .wall_ms = clamp_below(now_ms + c->wall_offset_ms, CLOCK_MS_END),
        .cluster_time_ms = clamp_below(now_ms + c->offset_ms, CLOCK_MS_END),
        .is_agreed = c->is_agreed,
        .is_skewed = c->state == CLOCK_SKEWED,
    };
}

void clock_update_estimate(struct clock_estimate *h, struct instant now,
                           const struct clock_reading *reading)
{
    const int64_t wall_ms = reading->wall_ms - to_ms(now);
    const int64_t set_ms = reading->wall_ms - reading->monotonic_ms;

    if (h->received_at.ns == 0 ||
        abs_difference(set_ms, h->wall_minus_monotonic_ms) > CLOCK_SET_THRESHOLD_MS) {
        if (h->received_at.ns != 0) h->provisional_until.ns = now.ns + PROVISIONAL_MS * NS_PER_MS;
        h->wall_offset_ms[0] = h->wall_offset_ms[1] = wall_ms;
        h->period_start = now;
    } else if (now.ns >= h->period_start.ns + READING_PERIOD_MS * NS_PER_MS) {
        h->wall_offset_ms[1] = h->wall_offset_ms[0];
        h->wall_offset_ms[0] = wall_ms;
        h->period_start = now;
    } else if (wall_ms > h->wall_offset_ms[0]) {
        h->wall_offset_ms[0] = wall_ms;
    }
    h->received_at = now;
    h->wall_minus_monotonic_ms = set_ms;
    h->cluster_minus_wall_ms = reading->cluster_time_ms - reading->wall_ms;
    h->is_agreed = reading->is_agreed;
    h->is_skewed = reading->is_skewed;
}

/* ---- medians ---- */

static void insert_sorted(int64_t *all, uint32_t *n, int64_t v)
{
    uint32_t at = (*n)++;

    check(at < CLOCKS_MAX);
    for (; at > 0 && all[at - 1] > v; at--)
        all[at] = all[at - 1];
    all[at] = v;
}

void clock_samples_add(struct clock_samples *p, const struct clock_estimate *h)
{
    const int64_t wall_ms = clock_estimate_wall_offset(h);

    insert_sorted(p->walls, &p->n_walls, wall_ms);
    if (h->is_agreed) insert_sorted(p->times, &p->n_times, wall_ms + h->cluster_minus_wall_ms);
    p->has_provisional |= h->received_at.ns < h->provisional_until.ns;
}

/* Returns the median wall clock. With an even count there are two middle values. Returns
 * the one closer to the cluster time, because the other has probably been changed by an
 * operator or NTP. */
static int64_t median_wall_clock(const struct clock_samples *p, int64_t time_ms)
{
    const int64_t low = p->walls[(p->n_walls - 1) / 2], high = p->walls[p->n_walls / 2];

    return abs_difference(low, time_ms) <= abs_difference(high, time_ms) ? low : high;
}

int64_t clock_median_wall_offset(const struct clock *c, struct clock_samples *p)
{
    insert_sorted(p->walls, &p->n_walls, c->wall_offset_ms);
    return median_wall_clock(p, c->offset_ms);
}

/* Returns the median of the servers' cluster times. With an even count, returns the later
 * of the two middle values, because the time of a server that was paused is too early. */
static int64_t median_cluster_time(const struct clock_samples *p)
{
    return p->times[p->n_times / 2];
}

static bool majority_agrees(const struct clock_samples *p, int64_t wall_ms, uint32_t members,
                            int64_t skew_max_ms)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < p->n_walls; i++)
        n += abs_difference(p->walls[i], wall_ms) <= skew_max_ms;
    return n > members / 2;
}

/* ---- agreeing ---- */

static void jump_to_offset(struct clock *c, struct instant now, int64_t offset_ms)
{
    c->offset_ms = offset_ms;
    c->last_ms = to_ms(now) + offset_ms;
    c->adjusted_at = now;
}

/* Returns the earliest of the servers' wall clocks that is not before the last saved
 * cluster time. The earliest is the safe choice, because expiring a key late is
 * harmless. */
static int64_t earliest_plausible_wall(const struct clock *c, struct instant now,
                                       const struct clock_samples *p)
{
    uint32_t i = 0;

    while (i + 1 < p->n_walls && to_ms(now) + p->walls[i] < c->saved_ms)
        i++;
    return p->walls[i];
}

/* Returns whether this server's time is so far ahead of `offset_ms` that a clock seems wrong,
 * although the first readings may only have been delayed (C7 in clock.h). */
static bool may_be_delayed(const struct clock *c, struct instant now, int64_t offset_ms,
                           int64_t skew_max_ms)
{
    const int64_t ahead_ms = max_i64(c->offset_ms, c->wall_offset_ms) - offset_ms;

    return now.ns < c->wait_until.ns && ahead_ms > skew_max_ms &&
           ahead_ms <= to_ms(now) - to_ms(c->started_at);
}

/* Attempts to agree with the other servers on the time of day (cluster time) for the
 * first time since startup. The caller has clock readings from a majority (C4 in
 * clock.h). If no majority of the wall clocks match, a time is still chosen after
 * READINGS_WAIT_MS. */
static void agree_on_first_time(struct clock *c, struct instant now, const struct clock_samples *p,
                                uint32_t members, int64_t skew_max_ms)
{
    if (!c->has_majority) {
        c->has_majority = true;
        c->wait_until.ns = now.ns + READINGS_WAIT_MS * NS_PER_MS;
    }
    const int64_t median_ms = p->walls[p->n_walls / 2];
    const bool has_majority = majority_agrees(p, median_ms, members, skew_max_ms);
    const bool is_agreed = p->n_times > 0 || has_majority || p->n_walls >= members ||
                           now.ns >= c->wait_until.ns;
    const bool uses_median = has_majority || (is_agreed && p->n_walls % 2 == 1);
    const int64_t offset_ms = p->n_times > 0 ? median_cluster_time(p)
                              : uses_median  ? median_ms
                                             : earliest_plausible_wall(c, now, p);

    if (may_be_delayed(c, now, min_i64(offset_ms, median_ms), skew_max_ms)) return;
    jump_to_offset(c, now, offset_ms);
    c->is_agreed = is_agreed;
    c->is_from_wall_clocks = p->n_times == 0 && uses_median;
    if (is_agreed) c->settling_until.ns = now.ns + SETTLE_MS * NS_PER_MS;
}

static void jump_forward(struct clock *c, struct instant now, int64_t offset_ms,
                         int64_t skew_max_ms)
{
    const int64_t behind_ms = offset_ms - c->offset_ms;

    if (behind_ms > ROUNDING_MS && behind_ms <= skew_max_ms) jump_to_offset(c, now, offset_ms);
}

/* Corrects a cluster time that is too early because it was first agreed from delayed
 * clock readings (C6 in clock.h). Moves the time forward to the value that the least
 * delayed readings so far give. */
static void correct_for_delayed_readings(struct clock *c, struct instant now,
                                         const struct clock_samples *p, int64_t skew_max_ms)
{
    if (c->is_from_wall_clocks)
        jump_forward(c, now, median_wall_clock(p, c->offset_ms), skew_max_ms);
    if (p->n_times > 0) jump_forward(c, now, median_cluster_time(p), skew_max_ms);
}

/* Moves the cluster time's offset from the monotonic clock toward `target_ms` by at most
 * `step_ms`, so that the time changes only gradually (C1 in clock.h). */
static void slew_toward(struct clock *c, int64_t target_ms, int64_t step_ms)
{
    const int64_t left = target_ms - c->offset_ms;

    c->offset_ms += left > step_ms ? step_ms : left < -step_ms ? -step_ms : left;
}

static void classify_local_clock(struct clock *c, int64_t median_ms, int64_t delay_ms,
                                 int64_t skew_max_ms, int64_t follow_max_ms)
{
    /* Use hysteresis, so that a clock near the limit does not change state with every
     * reading. */
    const int64_t off_ms = c->state == CLOCK_SKEWED ? skew_max_ms - skew_max_ms / 4 : skew_max_ms;

    c->wall_skew_ms = c->wall_offset_ms - median_ms;
    c->cluster_skew_ms = c->offset_ms - median_ms;
    c->state = c->wall_skew_ms > off_ms + delay_ms || c->wall_skew_ms < -off_ms ? CLOCK_SKEWED
               : abs_difference(c->cluster_skew_ms, 0) > follow_max_ms          ? CLOCK_DIVERGED
                                                                                : CLOCK_GOOD;
}

void clock_update_cluster_time(struct clock *c, struct instant now, struct clock_samples *p,
                               uint32_t members, int64_t skew_max_ms)
{
    insert_sorted(p->walls, &p->n_walls, c->wall_offset_ms);
    const bool has_majority = members > 0 && p->n_walls > members / 2;

    if (!c->is_agreed && has_majority) agree_on_first_time(c, now, p, members, skew_max_ms);
    if (clock_is_waiting(c, now)) return;

    if (has_majority && clock_is_settling(c, now))
        correct_for_delayed_readings(c, now, p, skew_max_ms);
    if (has_majority) {
        insert_sorted(p->times, &p->n_times, c->offset_ms);
        const int64_t behind_ms = median_cluster_time(p) - c->offset_ms;
        if (behind_ms > skew_max_ms || (behind_ms < -skew_max_ms && !p->has_provisional))
            /* This server's cluster time is far from that of the others, as after a pause
             * of the machine. Jump to their time (C3 in clock.h). */
            jump_to_offset(c, now, median_cluster_time(p));
    }
    const int64_t step_ms = (int64_t)((now.ns - c->adjusted_at.ns) / NS_PER_MS / SLEW_DIVISOR);
    if (step_ms > 0) c->adjusted_at = now;
    const int64_t follow_max_ms = has_majority && skew_max_ms < FOLLOW_DIFFERENCE_MAX_MS
                                      ? FOLLOW_DIFFERENCE_MAX_MS
                                      : skew_max_ms;
    const int64_t median_ms = has_majority ? median_wall_clock(p, c->offset_ms) : c->wall_offset_ms;
    if (abs_difference(median_ms, c->offset_ms) <= follow_max_ms)
        slew_toward(c, median_ms, step_ms);
    else if (has_majority)
        /* The servers' wall clocks are too far from the cluster time to be followed (C2
         * in clock.h). Only keep this server's cluster time close to that of the other
         * servers. */
        slew_toward(c, median_cluster_time(p), step_ms);
    if (has_majority || c->state != CLOCK_SKEWED)
        classify_local_clock(c, median_ms, p->delay_ms, skew_max_ms, follow_max_ms);
}
