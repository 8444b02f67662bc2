/* SPDX-License-Identifier: Apache-2.0 */
/* stopwatch - how long the turns of a loop take, and what it was that took it.
 *
 *     stopwatch_step(&w, "data", now)   begins with each thing that the loop does
 *     stopwatch_end(&w, now)            how long the turn took; w.slowest, w.slowest_ns: the longest step
 *
 * Times of steps are told by a clock that is read for next to nothing and shows some milliseconds at once. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

struct stopwatch {
    bool runs; /* a turn does */
    uint64_t begun_ns;
    const char *step; /* a literal; likewise `slowest` */
    uint64_t step_ns;
    const char *slowest;
    uint64_t slowest_ns;
};

void stopwatch_begin(struct stopwatch *w, uint64_t now_ns); /* unless it was */
void stopwatch_step(struct stopwatch *w, const char *what, uint64_t coarse_ns);
uint64_t stopwatch_end(struct stopwatch *w, uint64_t now_ns, uint64_t coarse_ns);
