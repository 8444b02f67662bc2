/* SPDX-License-Identifier: Apache-2.0 */
/* The exports that a server starts for SAVE, BGSAVE and SYNC (host/jobs/rdb_jobs.h). They write
 * into the data directory, so they give up before the server would run out of disk space. */
#pragma once

#include "migrate/export/export.h"

enum export_job_action {
    /* Replaces the file, and writes its modification time to the result pipe as an i64. */
    EXPORT_JOB_SAVE = 1,
    /* Writes the reply to SYNC to the result pipe, and leaves no file. */
    EXPORT_JOB_SEND,
    EXPORT_JOB_SEND_FUNCTIONS,
};

struct export_job_request {
    enum export_job_action action;
    int64_t last_save_s; /* A saved file gets a later time, so that LASTSAVE changes. */
};

/* Runs the export, and returns the exit code. */
int export_job_run(const struct export_options *options, const struct export_job_request *request);
/* Removes the temporary files that a killed export to `file` has left. */
void export_job_clean(const char *file);
