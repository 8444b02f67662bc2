/* SPDX-License-Identifier: Apache-2.0 */
/* Implements check_failed() for the real server. The function prints the failed check and
 * the latest events of the event loop, and then aborts.
 *
 * The loop records each event for the core in a small ring buffer, the trace. That costs
 * three stores per event. */
#pragma once

#include <stdint.h>

#include "base/check.h"

enum { TRACE_EVENTS_MAX = 128 };

struct trace_event {
    const char *name; /* Must be a string literal. */
    /* Details of the event, such as a connection id and a length, or an operation id and
     * an errno. */
    uint64_t a, b;
};

struct trace {
    struct trace_event events[TRACE_EVENTS_MAX];
    uint64_t count;
};

/* Records an event, overwriting the oldest if the ring is full. */
static inline void trace_record_event(struct trace *t, const char *what, uint64_t a, uint64_t b)
{
    t->events[t->count++ % TRACE_EVENTS_MAX] = (struct trace_event){what, a, b};
}

/* Registers the trace that a failed check prints, or unregisters it if `trace` is NULL. A
 * process has at most one registered trace. */
void fatal_register_trace(const struct trace *trace);
