/* SPDX-License-Identifier: Apache-2.0 */
/* Times event loop iterations and their steps. See stopwatch.h. */
#include "host/os/stopwatch.h"

#include <stddef.h>

void stopwatch_begin(struct stopwatch *w, uint64_t now_ns)
{
    if (w->is_running) return;
    *w = (struct stopwatch){.is_running = true, .started_at_ns = now_ns};
}

void stopwatch_begin_step(struct stopwatch *w, const char *what, uint64_t coarse_ns)
{
    const uint64_t took = w->step == NULL ? 0 : coarse_ns - w->step_started_at_ns;

    if (took > w->slowest_ns || w->slowest_step == NULL) {
        w->slowest_step = w->step;
        w->slowest_ns = took;
    }
    w->step = what;
    w->step_started_at_ns = coarse_ns;
}

uint64_t stopwatch_end(struct stopwatch *w, uint64_t now_ns, uint64_t coarse_ns)
{
    stopwatch_begin_step(w, NULL, coarse_ns);
    w->is_running = false;
    return now_ns - w->started_at_ns;
}
