/* SPDX-License-Identifier: Apache-2.0 */
#include "host/os/priority.h"

#include <sys/resource.h>
#include <unistd.h>

enum { NICE = 5 };

/* On Linux this is a property of the thread.  That it fails would change nothing but latencies. */
void priority_lower(void)
{
    (void)setpriority(PRIO_PROCESS, (id_t)gettid(), NICE);
}
