/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the send window that window.h describes. */
#include "peer/window.h"

#include "base/minmax.h"
#include "wire/frame.h"

#define QUEUE_NS (WINDOW_QUEUE_MS * NS_PER_MS)

enum {
    SIZE_MIN_BYTES = 2 * WINDOW_SLICE_MIN_BYTES,
    SIZE_INITIAL_BYTES = 64 << 10,
    SIZE_MAX_BYTES = 64 << 20,
    /* Each connection adds this much to its target window size. That helps small windows relatively
     * more, so connections on one link converge to equal shares. */
    FAIRNESS_BYTES = 4 << 10,
    SLICES = 8, /* A window is divided into this many slices, and one mark is sent per slice. */
    /* Small messages may exceed the window by RESERVE_BYTES. On a link without queueing delay they
     * may also use RESERVE_BYTES_PER_MS, so that a steady stream of small writes does not wait for
     * the window to grow. */
    RESERVE_BYTES = 32 << 10,
    RESERVE_BYTES_PER_MS = 2 << 10,
    PERIOD_MS = 5000,
    PAUSE_MS = 2 * WINDOW_QUEUE_MS,
    /* The intervals between marks while bulk data is paused to measure the base delay, and on an
     * idle connection. */
    PAUSE_MARK_MS = WINDOW_QUEUE_MS / 4,
    IDLE_MARK_MS = 1000,
    GROWTH_MAX = 4,
    UNUSED_MS = 1000,
};

static uint64_t in_flight_bytes(const struct send_window *w)
{
    return w->sent - w->confirmed;
}

static bool is_paused(const struct send_window *w, struct instant now)
{
    return now.ns < w->paused_until.ns;
}

void window_init(struct send_window *w, uint64_t rtt_ns)
{
    *w = (struct send_window){
        .size = SIZE_INITIAL_BYTES, .rtt_ns = rtt_ns, .rtt_min_ns = UINT64_MAX};
}

static void begin_period(struct send_window *w, struct instant now, struct wall_time wall)
{
    const int64_t elapsed_ms = wall.ms % PERIOD_MS;

    w->period = wall.ms / PERIOD_MS;
    if (w->has_base[0]) {
        w->base_ns[1] = w->base_ns[0];
        w->has_base[1] = true;
        w->has_base[0] = false;
    }
    if (!window_is_link_congested(w) || elapsed_ms < 0 || elapsed_ms >= PAUSE_MS) return;
    w->paused_until.ns = now.ns + (uint64_t)(PAUSE_MS - elapsed_ms) * NS_PER_MS;
    w->mark_at.ns = now.ns + PAUSE_MARK_MS * NS_PER_MS;
}

void window_tick(struct send_window *w, struct instant now, struct wall_time wall)
{
    if (wall.ms / PERIOD_MS != w->period) begin_period(w, now, wall);
    if (now.ns < w->peak_since.ns + UNUSED_MS * NS_PER_MS + w->rtt_ns) return;
    w->size = min_u64(w->size, max_u64(SIZE_INITIAL_BYTES, GROWTH_MAX * w->peak_in_flight));
    if (!window_is_link_congested(w)) w->size = max_u64(w->size, SIZE_INITIAL_BYTES);
    w->peak_in_flight = in_flight_bytes(w);
    w->peak_since = now;
}

struct instant window_wake_at(const struct send_window *w, struct instant now)
{
    if (!is_paused(w, now)) return (struct instant){0};
    return (struct instant){min_u64(w->paused_until.ns, now.ns + PAUSE_MARK_MS * NS_PER_MS)};
}

uint64_t window_bulk_space(const struct send_window *w, struct instant now)
{
    return is_paused(w, now) ? 0 : w->size - min_u64(w->size, in_flight_bytes(w));
}

uint64_t window_small_space(const struct send_window *w)
{
    const uint64_t rtt_ms = min_u64(w->rtt_ns, w->rtt_min_ns) / NS_PER_MS;
    const uint64_t limit = w->size + window_slice_bytes(w) + RESERVE_BYTES +
                           (window_is_link_congested(w) ? 0 : rtt_ms * RESERVE_BYTES_PER_MS);

    return limit - min_u64(limit, in_flight_bytes(w));
}

uint64_t window_slice_bytes(const struct send_window *w)
{
    return min_u64(max_u64(w->size / SLICES, WINDOW_SLICE_MIN_BYTES), PIECE_BYTES_MAX);
}

bool window_is_link_congested(const struct send_window *w)
{
    return w->queue_ns >= QUEUE_NS / 2;
}

void window_on_sent(struct send_window *w, uint64_t bytes)
{
    w->sent += bytes;
    w->peak_in_flight = max_u64(w->peak_in_flight, in_flight_bytes(w));
}

bool window_mark_is_due(const struct send_window *w, struct instant now)
{
    const uint64_t interval = max_u64(max_u64(w->size, in_flight_bytes(w)) / SLICES,
                                      WINDOW_SLICE_MIN_BYTES);

    return w->n_marked - w->n_confirmed < WINDOW_MARKS_MAX &&
           (w->sent - w->marked >= interval || now.ns >= w->mark_at.ns);
}

uint64_t window_add_mark(struct send_window *w, struct instant now, bool is_full)
{
    w->marked = w->sent;
    w->mark_at.ns = now.ns + (is_paused(w, now) ? PAUSE_MARK_MS : IDLE_MARK_MS) * NS_PER_MS;
    w->marks[++w->n_marked % WINDOW_MARKS_MAX] = (struct window_mark){
        .offset = w->sent,
        .in_flight_bytes = in_flight_bytes(w),
        .sent_at = now,
        .was_full = is_full,
        .was_paused = is_paused(w, now)};
    return w->n_marked;
}

/* Compares two delays that are only known modulo 2^64. */
static bool is_lower_delay(uint64_t a_ns, uint64_t b_ns)
{
    return a_ns - b_ns > INT64_MAX;
}

/* Updates the lowest recent one-way delay (the base) with `delay_ns`, and returns the queueing
 * delay, which is the excess over the base. */
static uint64_t queueing_delay_ns(struct send_window *w, uint64_t delay_ns)
{
    if (!w->has_base[0] || is_lower_delay(delay_ns, w->base_ns[0])) w->base_ns[0] = delay_ns;
    w->has_base[0] = true;
    return delay_ns - w->base_ns[w->has_base[1] && is_lower_delay(w->base_ns[1], w->base_ns[0])];
}

/* Returns the new window size after a receipt. A nearly full link can still show no queueing delay,
 * so the window grows fast only if no recent mark was delayed. */
static uint64_t next_window_size(const struct send_window *w, const struct window_mark *m,
                                 struct instant now)
{
    if (m->was_paused) return w->size;
    if (m->was_full && now.ns >= w->slow_growth_until.ns)
        return max_u64(w->size, GROWTH_MAX * m->in_flight_bytes);
    if (now.ns >= w->no_growth_until.ns) return max_u64(w->size, 2 * m->in_flight_bytes);

    /* The link has delivered m->in_flight_bytes bytes in one round trip. */
    const uint64_t goal_ms = (w->rtt_ns - w->queue_ns + QUEUE_NS) / NS_PER_MS;
    const uint64_t rtt_ms = max_u64(w->rtt_ns / NS_PER_MS, goal_ms / 2);
    const uint64_t ideal = m->in_flight_bytes * goal_ms / rtt_ms + FAIRNESS_BYTES;
    return max_u64(ideal, w->queue_ns > QUEUE_NS ? w->size - w->size / SLICES : w->size);
}

bool window_on_receipt(struct send_window *w, uint64_t number, uint64_t their_ns,
                       struct instant now)
{
    if (number <= w->n_confirmed || number > w->n_marked) return false;
    const struct window_mark *m = &w->marks[number % WINDOW_MARKS_MAX];

    w->n_confirmed = number;
    w->confirmed = m->offset;
    w->rtt_ns = now.ns - m->sent_at.ns;
    w->rtt_min_ns = min_u64(w->rtt_min_ns, w->rtt_ns);
    /* Cap the queueing delay at the increase in round-trip time, which is correct even if the
     * receiver's clock runs at another speed. */
    w->queue_ns = min_u64(queueing_delay_ns(w, their_ns - m->sent_at.ns),
                          w->rtt_ns - w->rtt_min_ns);
    const struct instant until = {now.ns + PAUSE_MS * NS_PER_MS + 2 * w->rtt_ns};
    if (w->queue_ns >= QUEUE_NS / 8) w->slow_growth_until = until;
    if (window_is_link_congested(w)) w->no_growth_until = until;
    w->size = min_u64(max_u64(next_window_size(w, m, now), SIZE_MIN_BYTES), SIZE_MAX_BYTES);
    return true;
}
