/* SPDX-License-Identifier: Apache-2.0 */
/* Makes RDB files for SAVE, BGSAVE and SYNC (context/rdb_host.h), by running `sennit export` as a
 * child process (migrate/export/export_job.h). The process uses the admin socket, so it needs no
 * user and no certificate. The process does all file I/O, and the server only reads a pipe.
 *
 * At most one save and one transfer run at a time. Only the event loop's thread calls these
 * functions. */
#pragma once

#include "host/loop/loop.h"

struct rdb_jobs;

/* Returns the jobs of a server, and fills in their interface *out. Removes the files of exports
 * that a crash has interrupted. */
struct rdb_jobs *rdb_jobs_new(struct loop *loop, const struct config *config, struct rdb_host *out);
/* Writes an INFO field such as rdb_saves. Returns false if the field is unknown or absent. */
bool rdb_jobs_get_info_field(const struct rdb_jobs *j, const char *name, char *out,
                             size_t out_bytes);
/* Makes the processes remove their files and exit, without waiting for them. */
void rdb_jobs_stop(const struct rdb_jobs *j);
/* Frees `j`, after its loop and its server have been freed. */
void rdb_jobs_free(struct rdb_jobs *j);
