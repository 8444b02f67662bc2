/* SPDX-License-Identifier: Apache-2.0 */
/* Measures the duration of an event loop iteration, and finds its slowest step.
 *
 * Steps are timed with the coarse clock, which is very cheap to read but has a resolution
 * of a few milliseconds. */
#pragma once

#include <stdint.h>

struct stopwatch {
    bool is_running; /* An iteration is being timed. */
    uint64_t started_at_ns;
    const char *step; /* Name of the current step. Step names are string literals. */
    uint64_t step_started_at_ns;
    const char *slowest_step;
    uint64_t slowest_ns;
};

/* Starts timing an iteration, unless one is already being timed. */
void stopwatch_begin(struct stopwatch *w, uint64_t now_ns);
/* Ends the timing of the event loop iteration's current step, and starts timing a step
 * named `what`. `coarse_ns` is the current time from clock_coarse_ns(). */
void stopwatch_begin_step(struct stopwatch *w, const char *what, uint64_t coarse_ns);
/* Ends the iteration and returns its duration. `slowest_step` and `slowest_ns` then describe its
 * longest step. */
uint64_t stopwatch_end(struct stopwatch *w, uint64_t now_ns, uint64_t coarse_ns);
