/* SPDX-License-Identifier: Apache-2.0 */
/* Stores whether this process is one of a server's jobs. See job_mode.h. */
#include "libclient/job_mode.h"

static bool is_enabled;

void job_mode_enable(void)
{
    is_enabled = true;
}

bool job_mode_is_enabled(void)
{
    return is_enabled;
}
