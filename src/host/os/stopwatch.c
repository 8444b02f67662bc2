/* SPDX-License-Identifier: Apache-2.0 */
/* Times event loop iterations and their steps. See stopwatch.h. */
#include "host/os/stopwatch.h"

#include <stddef.h>

void stopwatch_begin(struct stopwatch *w, uint64_t now_ns)
{
    if (w->runs) return;
    *w = (struct stopwatch){.runs = true, .begun_ns = now_ns};
}

void stopwatch_step(struct stopwatch *w, const char *what, uint64_t coarse_ns)
{
    const uint64_t took = w->step == NULL ? 0 : coarse_ns - w->step_ns;

    if (took > w->slowest_ns || w->slowest == NULL) {
        w->slowest = w->step;
        w->slowest_ns = took;
    }
    w->step = what;
    w->step_ns = coarse_ns;
}

uint64_t stopwatch_end(struct stopwatch *w, uint64_t now_ns, uint64_t coarse_ns)
{
    stopwatch_step(w, NULL, coarse_ns);
    w->runs = false;
    return now_ns - w->begun_ns;
}
