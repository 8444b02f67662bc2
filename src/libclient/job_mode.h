/* SPDX-License-Identifier: Apache-2.0 */
/* Records that a server has started this process for backup-to or mirror-from. Such a process
 * reaches its own cluster only through that server's admin socket, because it has no credentials,
 * and reports under the name of its setting. */
#pragma once

void job_mode_enable(void);
bool job_mode_is_enabled(void);
/* Shows the server that the process does not hang, with at most one empty line per second.
 * Every wait and every step of long work calls this. Does nothing unless the mode is enabled. */
void job_mode_send_heartbeat(void);
/* Drops the calling thread's heartbeats, because they do not show that the job advances. */
void job_mode_mute_thread(void);
