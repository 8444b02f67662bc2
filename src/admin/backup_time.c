/* SPDX-License-Identifier: Apache-2.0 */
/* Saves and loads the time of the last successful backup. See backup_time.h. */
#include "admin/backup_time.h"

#include "admin/admin.h"

#define BACKUP_TIME_KEY BYTES_OF("B")

void backup_time_load(struct server *s)
{
    struct backup_time *t = &s->admin->backup_time;
    struct bytes value;

    if (s->config.kv.ops->get(s->kv_reader, BACKUP_TIME_KEY, &value) && value.len == sizeof t->ms)
        t->ms = t->job_ms = load_u64le(value.at);
}

static int run_backup_time_job(struct kv_job *job, struct kv_txn *txn)
{
    uint8_t value[sizeof(uint64_t)];

    store_u64le(value, ((const struct backup_time *)(void *)job)->job_ms);
    return job->ops->put(txn, BACKUP_TIME_KEY, (struct bytes){value, sizeof value});
}

static void save_backup_time(struct server *s)
{
    struct backup_time *t = &s->admin->backup_time;

    if (t->job.id != 0 || t->job_ms == t->ms) return;
    t->job_ms = t->ms;
    t->job = (struct kv_job){.run = run_backup_time_job, .writes = true, .ops = s->config.kv.ops};
    server_submit_job(s, &t->job);
}

void backup_time_record_success(struct server *s)
{
    s->admin->backup_time.ms = (uint64_t)s->wall.ms;
    save_backup_time(s);
}

/* A save that failed for lack of disk space is not retried. The next backup saves again,
 * and until then a restart reports an older time. */
bool backup_time_on_job_done(struct server *s, const struct kv_job *job)
{
    struct backup_time *t = &s->admin->backup_time;

    if (job != &t->job) return false;
    t->job.id = 0;
    save_backup_time(s);
    return true;
}
