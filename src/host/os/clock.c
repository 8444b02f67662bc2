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
    static _Thread_local uint64_t last_ns, cpu_ns;
    const uint64_t now_ns = clock_coarse_ns();
    struct timespec t;

    if (now_ns == last_ns) return cpu_ns;
    check(clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t) == 0);
    last_ns = now_ns;
    return cpu_ns = (uint64_t)t.tv_sec * NS_PER_SEC + (uint64_t)t.tv_nsec;
}

struct wall_time clock_wall(void)
{
    struct timespec t;

    check(clock_gettime(CLOCK_REALTIME, &t) == 0);
    return (struct wall_time){(int64_t)t.tv_sec * 1000 + t.tv_nsec / 1000000};
}
