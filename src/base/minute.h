/* SPDX-License-Identifier: Apache-2.0 */
/* Estimates how many events occurred in the last 60 seconds. Two counters, for the
 * current and the previous clock minute, replace a timestamp per event. */
#pragma once

#include <stdint.h>

enum { MINUTE_MS = 60000 };

/* Counts the events of about the last minute. A zeroed struct has counted no events. */
struct minute {
    /* The current clock minute: time in ms / MINUTE_MS. */
    int64_t number;
    uint64_t in_it, in_last; /* Events in the current and in the previous minute. */
};

/* Returns the event counter `m` with its two counts shifted, so that its current minute
 * is the one that contains `now_ms`. */
static inline struct minute minute_at(struct minute m, int64_t now_ms)
{
    const int64_t number = now_ms / MINUTE_MS;

    if (number == m.number) return m;
    return (struct minute){.number = number, .in_last = number == m.number + 1 ? m.in_it : 0};
}

/* Counts one event at time `now_ms`. */
static inline void minute_count(struct minute *m, int64_t now_ms)
{
    *m = minute_at(*m, now_ms);
    m->in_it++;
}

/* Returns the estimated number of events in the last 60 seconds. The estimate assumes
 * that the events of the previous clock minute were evenly spread. */
static inline uint64_t minute_lately(struct minute m, int64_t now_ms)
{
    m = minute_at(m, now_ms);
    return m.in_it + m.in_last * (uint64_t)(MINUTE_MS - now_ms % MINUTE_MS) / MINUTE_MS;
}
