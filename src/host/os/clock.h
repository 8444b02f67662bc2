/* SPDX-License-Identifier: Apache-2.0 */
/* clock - the two times of base/ids.h, as this machine tells them. */
#pragma once

#include "base/ids.h"

uint64_t clock_monotonic_ns(void); /* since some fixed point; never goes back */
uint64_t clock_coarse_ns(
    void); /* likewise; cheaper, and shows some milliseconds at once */
/* Returns the clock that limits scripts.  It advances by the CPU time of the calling thread, but at
 * least by two thirds of the elapsed time, so that a script on an overloaded machine ends before the
 * election timeout.  A long pause between two calls, such as a suspended process, counts as 200 ms.
 * The result advances in steps of a few milliseconds. */
uint64_t clock_run_time_ns(void);
struct wall clock_wall(void);
