/* SPDX-License-Identifier: Apache-2.0 */
/* Records that a server has started this process for backup-to or mirror-from. Such a process
 * reaches its own cluster only through that server's admin socket, because it has no credentials,
 * and reports under the name of its setting. */
#pragma once

#include <stdbool.h>

void job_mode_enable(void);
bool job_mode_is_enabled(void);
