/* SPDX-License-Identifier: Apache-2.0 */
/* Writes rollback files for the SERVER_ROLLBACK action. A rollback file saves the log
 * entries that were discarded because they conflict with a new leader's log.
 *
 * Each file DIR/rollback/NAME is written once, atomically. The server never reads or
 * deletes these files, which are for the operator.
 *
 * If a file cannot be written, the event loop logs an error and retries every second. The
 * core keeps the discarded log until the file exists. */
#pragma once

#include "base/ids.h"
#include "store/disk/kv.h"

enum { ROLLBACK_PATH_MAX = 4400 };

struct rollback_job {
    /* Must be the first field, because a job pointer is cast to struct rollback_job. */
    struct kv_job job;
    char dir[ROLLBACK_PATH_MAX], name[256];
    struct group_id group;
    bool has_failed;                 /* An earlier attempt to write the file has failed. */
    struct rollback_job *next_retry; /* Links the event loop's list of jobs to retry. */
    size_t len;
    uint8_t entries[];
};

/* Returns a job for the job thread that writes `entries` to the file `name` in `dir`. The
 * arguments are copied. The caller must free() the job. */
struct rollback_job *rollback_job_new(const char *dir, struct group_id group, const char *name,
                                      struct bytes entries);
/* Returns the rollback job that `job` belongs to, or NULL for another kind of job. */
struct rollback_job *rollback_job_of(struct kv_job *job);

/* Counts the rollback files in `dir` that are not empty. This blocks while the disk hangs, so
 * the event loop must not call it. A job calls it after writing its file. */
void rollback_recount_files(const char *dir);
/* Returns the last count, without reading the disk. */
uint32_t rollback_file_count(void);
enum { ROLLBACK_SHARDS_LISTED = 256 };
/* Writes the shards that had a file for unreadable log records at the last count, separated by
 * commas. At most ROLLBACK_SHARDS_LISTED shards are listed. */
void rollback_format_unreadable_shards(char *out, size_t out_bytes);
