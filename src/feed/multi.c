/* SPDX-License-Identifier: Apache-2.0 */
/* Serves the change feed of MODE multi. See multi.h. */
#include "feed/multi.h"

#include "shard/multi/site_feed.h"

/* Building an entry costs at least this part of the iteration's budget, because an entry
 * without changes may have searched much of the log. */
enum { ENTRY_COST_BYTES = 128 << 10 };

struct feed_multi {
    struct site_feed_entry entry;
    bool has_entry;
    struct instant waits_since; /* When the job began to wait for the replica, or 0. */
};

static struct feed_multi *get_or_create_state(struct server *s, struct feed_job *job)
{
    if (job->multi == NULL) {
        job->multi = mem_alloc_zeroed(s->mem, sizeof *job->multi);
        job->multi->entry.id = job->multi->entry.changes = buf_new(s->mem);
    }
    return job->multi;
}

void feed_multi_free_state(struct server *s, struct feed_job *job)
{
    if (job->multi == NULL) return;
    buf_free(&job->multi->entry.id);
    buf_free(&job->multi->entry.changes);
    mem_free(s->mem, job->multi, sizeof *job->multi);
    job->multi = NULL;
}

bool feed_multi_awaits_sync(const struct feed_job *job)
{
    return job->multi != NULL && job->multi->entry.sync_point.end.v != 0;
}

static enum feed_step wait_for_replica(struct server *s, struct feed_job *job)
{
    struct instant *since = &job->multi->waits_since;

    if (since->ns == 0) *since = s->now;
    if (s->now.ns < since->ns + server_request_timeout_ns(s)) return FEED_STEP_WAIT;
    return feed_job_fail(job, ERROR_STALE);
}

static enum feed_step send_when_durable(struct server *s, struct feed_job *job)
{
    struct site_feed_entry *entry = &job->multi->entry;
    struct feed_entry_fields fields = {0};

    if (!site_feed_is_durable(job->shard, &entry->sync_point, wal_durable_lsn(s->wal))) {
        wal_request_sync(s->wal, entry->sync_point.end);
        return wait_for_replica(s, job);
    }
    if (entry->begins_snapshot) feed_fields_add(&fields, "snapshot", BYTES_OF("begin"));
    if (entry->ends_snapshot) feed_fields_add(&fields, "snapshot", BYTES_OF("end"));
    if (entry->is_current) feed_fields_add(&fields, "current", BYTES_OF("1"));
    feed_job_put_entry(job, buf_bytes(&entry->id), buf_bytes(&entry->changes), NULL, &fields);
    return FEED_STEP_DONE;
}

static enum feed_step on_entry_built(struct server *s, struct feed_job *job)
{
    const struct site_feed_entry *entry = &job->multi->entry;
    const size_t cost = ENTRY_COST_BYTES + entry->changes.len;

    s->feed->budget_bytes -= cost < s->feed->budget_bytes ? cost : s->feed->budget_bytes;
    job->multi->has_entry = true;
    job->multi->waits_since.ns = 0;
    /* Building the feed entry may have completed a log entry, so schedule the replica to write
     * it. */
    group_state_mark_dirty(s, job->gs);
    if (s->config.on_multi_feed != NULL)
        s->config.on_multi_feed(s->config.host_ctx, job->shard, entry, s->wall);
    return send_when_durable(s, job);
}

static enum feed_step multi_read_step(struct server *s, struct feed_job *job)
{
    const struct meta_shard *shard = meta_shard(&s->meta, job->group);
    const struct site_feed_request request = {.id = job->query.id,
                                              .filter = job->filter,
                                              .first_slot = shard->slot_first,
                                              .last_slot = shard->slot_last,
                                              .now = s->wall};

    switch (site_feed_read(job->shard, &request, &job->multi->entry)) {
    case SITE_FEED_ENTRY: return on_entry_built(s, job);
    case SITE_FEED_IDLE: feed_multi_free_state(s, job); return FEED_STEP_IDLE;
    case SITE_FEED_NEEDS_WAL_READ: group_state_mark_dirty(s, job->gs); break;
    case SITE_FEED_BUSY:
    case SITE_FEED_BEHIND: break;
    case SITE_FEED_MALFORMED: return feed_job_fail(job, ERROR_FEED_ID);
    case SITE_FEED_FUTURE: return feed_job_fail(job, ERROR_FEED_FUTURE);
    case SITE_FEED_TRIMMED: return feed_job_defer_to_other_replica(job, FEED_LOG_SHORT);
    case SITE_FEED_LOST: return feed_job_fail(job, ERROR_FEED_WRITES_LOST);
    case SITE_FEED_CORRUPT: return feed_job_end_corrupt(s, job);
    }
    return wait_for_replica(s, job);
}

static enum feed_step multi_info_step(struct server *s, struct feed_job *job)
{
    struct buf first = buf_new(s->mem), last = buf_new(s->mem);

    site_feed_put_id_range(job->shard, &first, &last);
    feed_info_put_common(s, job, buf_bytes(&first), buf_bytes(&last));
    buf_free(&first);
    buf_free(&last);
    return FEED_STEP_DONE;
}

enum feed_step feed_multi_step(struct server *s, struct feed_job *job)
{
    if ((job->query.flags & FEED_QUERY_INFO) != 0) return multi_info_step(s, job);
    return get_or_create_state(s, job)->has_entry ? send_when_durable(s, job)
                                                  : multi_read_step(s, job);
}
