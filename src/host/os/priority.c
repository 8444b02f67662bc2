/* SPDX-License-Identifier: Apache-2.0 */
/* Sets the nice value of background threads. See priority.h. */
#include "host/os/priority.h"

#include <sys/resource.h>
#include <unistd.h>

enum { NICE = 5 };

/* On Linux the nice value is per thread. A failure is ignored, because only latency is
 * affected. */
void priority_lower(void)
{
    (void)setpriority(PRIO_PROCESS, (id_t)gettid(), NICE);
}
