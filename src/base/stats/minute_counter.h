/* SPDX-License-Identifier: Apache-2.0 */
/* Estimates how many events occurred in the last 60 seconds. Two counters, for the
 * current and the previous clock minute, replace a timestamp per event. */
#pragma once

#include <stdint.h>

enum { MINUTE_MS = 60000 };

/* Counts the events of about the last minute. A zeroed struct has counted no events. */
struct minute_counter {
    /* The current clock minute: time in ms / MINUTE_MS. */
    int64_t minute;
    uint64_t n_current, n_previous; /* Events in the current and in the previous minute. */
};

/* Returns the event counter `m` with its two counts shifted, so that its current minute
 * is the one that contains `now_ms`. */
static inline struct minute_counter minute_counter_advance(struct minute_counter m, int64_t now_ms)
{
    const int64_t number = now_ms / MINUTE_MS;

    if (number == m.minute) return m;
    return (struct minute_counter){.minute = number,
                                   .n_previous = number == m.minute + 1 ? m.n_current : 0};
}

/* Counts one event at time `now_ms`. */
static inline void minute_counter_add(struct minute_counter *m, int64_t now_ms)
{
    *m = minute_counter_advance(*m, now_ms);
    m->n_current++;
}

/* Returns the estimated number of events in the last 60 seconds. The estimate assumes
 * that the events of the previous clock minute were evenly spread. */
static inline uint64_t minute_counter_estimate(struct minute_counter m, int64_t now_ms)
{
    m = minute_counter_advance(m, now_ms);
    return m.n_current + m.n_previous * (uint64_t)(MINUTE_MS - now_ms % MINUTE_MS) / MINUTE_MS;
}
