/* SPDX-License-Identifier: Apache-2.0 */
/* Virtual time, implemented as a queue of events. Times are nanoseconds since the start
 * of the run. Events run in order of time, and events with the same time run in the order
 * in which they were scheduled. */
#pragma once

#include "base/heap.h"
#include "base/ids.h"

typedef void timeline_callback(void *ctx, uint64_t a, uint64_t b);

struct timeline {
    uint64_t now_ns;
    uint64_t n_events;        /* Number of events executed so far. */
    uint64_t n_events_at_now; /* Number of those events since the time last advanced. */
    struct heap heap;
    struct timeline_event *free_list;
    struct mem *mem;
};

void timeline_init(struct timeline *t, struct mem *mem);
/* Schedules callback(ctx, a, b) for `at_ns`, or for now if that time has passed. */
void timeline_schedule(struct timeline *t, uint64_t at_ns, timeline_callback *callback, void *ctx,
                       uint64_t a, uint64_t b);
/* Advances the time to `now_ns`, if that is later. No event may be due before that time. */
void timeline_advance(struct timeline *t, uint64_t now_ns);
/* Advances the time to the next event and runs it. Returns false if there is no event. */
bool timeline_run_next(struct timeline *t);
