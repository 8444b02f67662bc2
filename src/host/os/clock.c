/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the system clocks with clock_gettime(). See clock.h. */
#include "host/os/clock.h"

#include <time.h>

/* CLOCK_BOOTTIME keeps running while the machine is suspended, so leases and timeouts
 * expire during a suspend. */
uint64_t clock_monotonic_ns(void)
{
    struct timespec t;

    check(clock_gettime(CLOCK_BOOTTIME, &t) == 0);
    return (uint64_t)t.tv_sec * NS_PER_SEC + (uint64_t)t.tv_nsec;
}

uint64_t clock_coarse_ns(void)
{
    struct timespec t;

    check(clock_gettime(CLOCK_MONOTONIC_COARSE, &t) == 0);
    return (uint64_t)t.tv_sec * NS_PER_SEC + (uint64_t)t.tv_nsec;
}

/* Reading the CPU clock is a system call, so the result is reused until the coarse clock
 * advances. */
uint64_t clock_script_time_ns(void)
{
    enum { GAP_MAX_MS = 200 };
    static _Thread_local uint64_t last_ns, last_cpu_ns, total_ns;
    const uint64_t now_ns = clock_coarse_ns(), gap_ns = now_ns - last_ns;
    struct timespec t;

    if (gap_ns == 0) return total_ns;
    check(clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t) == 0);
    const uint64_t cpu_ns = (uint64_t)t.tv_sec * NS_PER_SEC + (uint64_t)t.tv_nsec;
    const uint64_t min_ns = (gap_ns < GAP_MAX_MS * NS_PER_MS ? gap_ns : GAP_MAX_MS * NS_PER_MS) *
                            2 / 3;
    total_ns += cpu_ns - last_cpu_ns > min_ns ? cpu_ns - last_cpu_ns : min_ns;
    last_ns = now_ns;
    last_cpu_ns = cpu_ns;
    return total_ns;
}

struct wall_time clock_wall(void)
{
    struct timespec t;

    check(clock_gettime(CLOCK_REALTIME, &t) == 0);
    return (struct wall_time){(int64_t)t.tv_sec * 1000 + t.tv_nsec / 1000000};
}
