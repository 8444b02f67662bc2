/* SPDX-License-Identifier: Apache-2.0 */
/* Remembers when the last backup succeeded, for INFO and the metrics.
 *
 * A server cannot tell by itself: it streams single shards, and does not know whether the
 * client has read them all and synced its files. `sennit backup` therefore sends BACKUP
 * DONE at the end. The time is saved in the storage engine (key "B", u64 Unix time in ms),
 * so that a restart does not hide an overdue backup from the alert rules. */
#pragma once

#include "store/disk/kv.h"

struct server;

struct backup_time {
    struct kv_job job; /* Must be the first field. job.id is 0 unless the job runs. */
    uint64_t job_ms;   /* The time that the job writes. */
    uint64_t ms;       /* 0 if no backup has succeeded through this server. */
};

/* Loads the saved time at startup. */
void backup_time_load(struct server *s);
/* Records that a backup has just succeeded, and starts to save the time. */
void backup_time_record_success(struct server *s);
/* Handles the end of the job that saves the time. Returns false for any other job. */
bool backup_time_on_job_done(struct server *s, const struct kv_job *job);
