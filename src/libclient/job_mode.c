/* SPDX-License-Identifier: Apache-2.0 */
/* Stores whether this process is one of a server's jobs. See job_mode.h. */
#include "libclient/job_mode.h"

#include <stdatomic.h>
#include <time.h>
#include <unistd.h>

static bool is_enabled;
static thread_local bool is_muted;
static _Atomic time_t heartbeat_s;

void job_mode_enable(void)
{
    is_enabled = true;
}

bool job_mode_is_enabled(void)
{
    return is_enabled;
}

void job_mode_send_heartbeat(void)
{
    struct timespec now;

    if (!is_enabled || is_muted) return;
    clock_gettime(CLOCK_MONOTONIC, &now);
    if (atomic_exchange(&heartbeat_s, now.tv_sec) != now.tv_sec &&
        write(STDOUT_FILENO, "\n", 1) != 1)
        heartbeat_s = 0;
}

void job_mode_mute_thread(void)
{
    is_muted = true;
}
