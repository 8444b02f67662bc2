/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the system clocks with clock_gettime(). See clock.h. */
#include "host/os/clock.h"

/* CLOCK_BOOTTIME keeps running while the machine is suspended, so leases and timeouts
 * expire during a suspend. */
uint64_t clock_monotonic_ns(void)
{
    return clock_read_ns(CLOCK_BOOTTIME);
}

uint64_t clock_coarse_ns(void)
{
    return clock_read_ns(CLOCK_MONOTONIC_COARSE);
}

/* Reading the CPU clock is a system call, so the result is reused until the coarse clock
 * advances. */
uint64_t clock_script_time_ns(void)
{
    static thread_local uint64_t last_ns, cpu_ns;
    const uint64_t now_ns = clock_coarse_ns();

    if (now_ns == last_ns) return cpu_ns;
    last_ns = now_ns;
    return cpu_ns = clock_read_ns(CLOCK_THREAD_CPUTIME_ID);
}

struct wall_time clock_wall(void)
{
    return (struct wall_time){(int64_t)(clock_read_ns(CLOCK_REALTIME) / NS_PER_MS)};
}
