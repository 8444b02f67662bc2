/* SPDX-License-Identifier: Apache-2.0 */
/* Starts, restarts and stops the processes of backup-to and mirror-from, as the core orders
 * (controller/retention/cluster_job.h).
 *
 * A process uses the admin socket, so it needs no user and no certificate. Each job has at most one
 * process at a time. On a server that does not run the backup, that process checks whether the
 * directory is shared. Only the event loop's thread calls these functions. */
#pragma once

#include "host/loop/loop.h"

struct supervisor;

/* Returns a supervisor that runs on a timer of `loop`. */
struct supervisor *supervisor_new(struct loop *loop);
/* Writes an INFO field such as backup_to_pid. Returns false if the field is unknown or absent. */
bool supervisor_get_info_field(const struct supervisor *v, const char *name, char *out,
                               size_t out_bytes);
/* Kills the processes, without waiting for them. The loop must not run again. */
void supervisor_kill_all(const struct supervisor *v);
/* Frees the supervisor, after its loop has been freed. */
void supervisor_free(struct supervisor *v);
