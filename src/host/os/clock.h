/* SPDX-License-Identifier: Apache-2.0 */
/* Reads this machine's clocks. base/ids.h defines the types for monotonic and wall-clock
 * time. */
#pragma once

#include <time.h>

#include "base/ids.h"

/* Returns the time of any clock of clock_gettime(). */
static inline uint64_t clock_read_ns(clockid_t clock)
{
    struct timespec t;

    check(clock_gettime(clock, &t) == 0);
    return (uint64_t)t.tv_sec * NS_PER_SEC + (uint64_t)t.tv_nsec;
}

/* Returns the time since an arbitrary fixed point. This clock never goes backward. */
uint64_t clock_monotonic_ns(void);
/* Returns a monotonic time that is cheaper to read, but has a resolution of a few
 * milliseconds. */
uint64_t clock_coarse_ns(void);
/* Returns the CPU time of the calling thread, for the time limit of Lua scripts. The result
 * advances in steps of a few milliseconds. */
uint64_t clock_script_time_ns(void);
/* Returns the wall-clock time in milliseconds since 1970. */
struct wall_time clock_wall(void);
