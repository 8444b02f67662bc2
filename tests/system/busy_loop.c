/* SPDX-License-Identifier: Apache-2.0 */
/* An LD_PRELOAD library with which a script blocks the event loop. math.tanh(n) computes for n
 * milliseconds, and the server cannot suspend a function of the C library. */
#include <time.h>

static double cpu_ms(void)
{
    struct timespec t;

    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
    return (double)t.tv_sec * 1e3 + (double)t.tv_nsec / 1e6;
}

double tanh(double ms)
{
    const double end_ms = cpu_ms() + ms;

    while (cpu_ms() < end_ms)
        continue;
    return 0;
}
