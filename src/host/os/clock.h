/* SPDX-License-Identifier: Apache-2.0 */
/* Reads this machine's clocks. base/ids.h defines the types for monotonic and wall-clock
 * time. */
#pragma once

#include "base/ids.h"

/* Returns the time since an arbitrary fixed point. This clock never goes backward. */
uint64_t clock_monotonic_ns(void);
/* Returns a monotonic time that is cheaper to read, but has a resolution of a few
 * milliseconds. */
uint64_t clock_coarse_ns(void);
/* Returns the time on the clock that enforces the time limit of Lua scripts. This clock
 * advances by the CPU time of the calling thread, but at least by two thirds of the
 * elapsed time, so that a script on an overloaded machine ends before the election
 * timeout. A long pause between two calls, such as a suspended process, counts as 200 ms.
 * The result advances in steps of a few milliseconds. */
uint64_t clock_script_time_ns(void);
/* Returns the wall-clock time in milliseconds since 1970. */
struct wall_time clock_wall(void);
