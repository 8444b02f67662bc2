/* SPDX-License-Identifier: Apache-2.0 */
/* Reports a failed check and aborts the process. See fatal.h. */
#include "host/os/fatal.h"

#include <inttypes.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

/* The ring buffer of recent events that a failed check prints. This must be a global,
 * because check_failed() has no argument for it. */
static const struct trace *_Atomic registered_trace;

void fatal_register_trace(const struct trace *trace)
{
    atomic_store(&registered_trace, trace);
}

/* Reads the trace of recent events without a lock. Another thread may fail a check while
 * the event loop is writing to the trace, but at worst one printed line is then wrong. */
[[noreturn]] void check_failed(const char *what, const char *file, int line)
{
    const struct trace *t = atomic_exchange(&registered_trace, NULL);

    fprintf(stderr, "%s:%d: check failed: %s\n", file, line, what);
    if (t != NULL) {
        const uint64_t first = t->count > TRACE_EVENTS_MAX ? t->count - TRACE_EVENTS_MAX : 0;
        fprintf(stderr, "the last %" PRIu64 " events, oldest first:\n", t->count - first);
        for (uint64_t i = first; i < t->count; i++) {
            const struct trace_event *n = &t->events[i % TRACE_EVENTS_MAX];
            fprintf(stderr, "  %s %" PRIu64 " %" PRIu64 "\n", n->name, n->a, n->b);
        }
    }
    fprintf(stderr, "this is a bug in sennit; please report it and include these lines\n");
    fflush(stderr);
    abort();
}
