/* SPDX-License-Identifier: Apache-2.0 */
/* Serves the change feed of MODE multi. See multi.h. */
#include "feed/multi.h"

#include "base/mutation.h"
#include "shard/multi/replication/site_completeness.h"
#include "shard/multi/replication/site_feed.h"

/* Building an entry costs at least this part of the iteration's budget, because an entry
 * without changes may have searched much of the log. */
enum { ENTRY_COST_BYTES = 128 << 10 };

/* A reader of the full form can use only states that are current. If each round trip brought one
 * step's changes, a steady load could keep the reader behind forever. So a job joins the entries of
 * several steps until the result is current, or exceeds one of these limits. */
enum { JOINED_BYTES_MAX = 4 << 20, JOINED_MS_MAX = 1000 };

/* A reader of the full form that is ahead of a partitioned replica should soon try another one. */
enum { PARTITIONED_WAIT_MS = 500 };

struct feed_multi {
    struct site_feed_entry entry;          /* The entry to send, if `has_entry` is set. */
    struct site_feed_entry next;           /* The result of the current step. */
    struct site_completeness completeness; /* In the full form: of the state in `entry`. */
    bool has_entry, is_complete;
    bool ends_with_drop;        /* The keyspace was being dropped when `entry` was built. */
    struct instant built_since; /* When the first step built `entry`. */
    struct instant waits_since; /* When the job began to wait for the replica, or 0. */
};

static struct feed_multi *get_or_create_state(struct server *s, struct feed_job *job)
{
    if (job->multi == NULL) {
        job->multi = mem_alloc_zeroed(s->mem, sizeof *job->multi);
        job->multi->entry.id = job->multi->entry.changes = buf_new(s->mem);
        job->multi->next = job->multi->entry;
    }
    return job->multi;
}

void feed_multi_free_state(struct server *s, struct feed_job *job)
{
    if (job->multi == NULL) return;
    buf_free(&job->multi->entry.id);
    buf_free(&job->multi->entry.changes);
    buf_free(&job->multi->next.id);
    buf_free(&job->multi->next.changes);
    mem_free(s->mem, job->multi, sizeof *job->multi);
    job->multi = NULL;
}

bool feed_multi_awaits_sync(const struct feed_job *job)
{
    return job->multi != NULL && job->multi->entry.sync_point.end.v != 0;
}

static enum feed_step wait_for_replica(struct server *s, struct feed_job *job, uint64_t timeout_ns)
{
    struct instant *since = &job->multi->waits_since;

    if (since->ns == 0) *since = s->now;
    if (s->now.ns < since->ns + timeout_ns) return FEED_STEP_WAIT;
    return feed_job_fail(job, ERROR_STALE);
}

static enum feed_step send_when_durable(struct server *s, struct feed_job *job)
{
    struct site_feed_entry *entry = &job->multi->entry;
    /* A replica that has moved away lacks newer writes, so its state is not current. */
    const bool is_former = job->gs->withheld;
    const int64_t time_ms = is_former ? 0 : entry->time_ms;
    struct feed_entry_fields fields = {.commit_ms = time_ms, .closed_ms = time_ms};
    const struct site_completeness *completeness = &job->multi->completeness;
    char text[COMPLETENESS_TEXT_SIZE];

    job->multi->is_complete = true;
    if (!site_feed_is_durable(job->shard, &entry->sync_point, wal_durable_lsn(s->wal))) {
        wal_request_sync(s->wal, entry->sync_point.end);
        return wait_for_replica(s, job, server_request_timeout_ns(s));
    }
    if (entry->begins_snapshot) feed_fields_add(&fields, "snapshot", BYTES_OF("begin"));
    if (entry->ends_snapshot) feed_fields_add(&fields, "snapshot", BYTES_OF("end"));
    if (entry->is_current && !is_former) feed_fields_add(&fields, "current", BYTES_OF("1"));
    if (time_ms != 0 && !IS_MUTANT(s->config.mutant, feed_ignores_peers))
        feed_fields_add(&fields, "complete", completeness_format(&completeness->writes, text));
    if (time_ms != 0 && completeness->is_isolated)
        feed_fields_add(&fields, "isolated", BYTES_OF("1"));
    if (time_ms != 0 && job->multi->ends_with_drop)
        feed_fields_add(&fields, "next", BYTES_OF("[]"));
    struct block *block = block_from_buf(&entry->changes);
    feed_job_put_entry(job, buf_bytes(&entry->id), buf_bytes(&block->bytes), block, &fields);
    block_unref(block);
    return FEED_STEP_DONE;
}

/* Appends the changes of m->next to m->entry, which takes over the other fields. */
static void join_next_entry(struct feed_multi *m)
{
    const struct site_feed_entry earlier = m->entry;

    m->entry = m->next;
    m->next = earlier;
    if (!m->has_entry) return;
    const struct buf later = m->entry.changes;
    m->entry.changes = earlier.changes;
    m->next.changes = later;
    buf_put(&m->entry.changes, later.at, later.len);
}

static bool should_join_more(const struct server *s, const struct feed_multi *m)
{
    return m->entry.is_full && !m->entry.is_current && !m->entry.begins_snapshot &&
           m->entry.changes.len < JOINED_BYTES_MAX &&
           s->now.ns < m->built_since.ns + JOINED_MS_MAX * NS_PER_MS;
}

static enum feed_step on_entry_built(struct server *s, struct feed_job *job)
{
    struct feed_multi *m = job->multi;
    const size_t cost = ENTRY_COST_BYTES + m->next.changes.len;

    s->feed->budget_bytes -= cost < s->feed->budget_bytes ? cost : s->feed->budget_bytes;
    if (s->config.on_multi_feed != NULL)
        s->config.on_multi_feed(s->config.host_ctx, job->shard, &m->next, s->wall);
    if (m->next.n_omitted_siblings > 0)
        server_log(
            s, LOG_WARNING,
            "siblings omitted from the feed of shard %u: %u; a mirror or a continuous backup "
            "gets at most 512 MB per key; replace the siblings with SET",
            job->group.v, m->next.n_omitted_siblings);
    join_next_entry(m);
    if (!m->has_entry) m->built_since = s->now;
    m->has_entry = true;
    m->waits_since.ns = 0;
    /* Building the feed entry may have completed a log entry, so schedule the replica to write
     * it. */
    group_state_mark_dirty(s, job->gs);
    return should_join_more(s, m) ? FEED_STEP_MORE : send_when_durable(s, job);
}

static enum site_feed_result read_next_entry(struct server *s, struct feed_job *job)
{
    struct feed_multi *m = job->multi;
    const bool is_full = feed_job_form(job) == FEED_FULL;
    const bool is_dropping = feed_job_ends_with_drop(s, job);
    const struct site_feed_request request = {
        .id = m->has_entry ? buf_bytes(&m->entry.id) : job->query.id,
        .is_full = is_full,
        .reports_idle = is_full && (is_dropping || feed_job_must_reply(s, job)) &&
                        !job->gs->withheld,
        .names_history = s->meta.cluster.feature_level >= META_FEATURE_COMPLETENESS &&
                         !IS_MUTANT(s->config.mutant, sole_site_reuses_writer),
        .filter = job->filter,
        .first_slot = job->meta_shard->slot_first,
        .last_slot = job->meta_shard->slot_last,
        .now = s->wall};

    m->ends_with_drop = is_dropping;
    return site_feed_read(job->shard, &request, &m->next);
}

static struct site_completeness track_completeness(struct server *s, struct feed_job *job)
{
    if (feed_job_form(job) != FEED_FULL || job->gs->withheld) return (struct site_completeness){0};
    if (site_request_completeness(job->shard, s->now)) group_state_mark_dirty(s, job->gs);
    return site_get_completeness(job->shard, s->now, s->wall, 0);
}

static enum feed_step multi_read_step(struct server *s, struct feed_job *job)
{
    const struct site_completeness completeness = track_completeness(s, job);

    /* The peers of a replica without readers have not been asked, and are no exceptions yet. */
    if (completeness.is_awaited) return FEED_STEP_WAIT;
    const enum site_feed_result result = read_next_entry(s, job);
    if (result == SITE_FEED_ENTRY) job->multi->completeness = completeness;
    /* The reader meets the obstacle again in its next request. */
    if (result != SITE_FEED_ENTRY && job->multi->has_entry) return send_when_durable(s, job);
    switch (result) {
    case SITE_FEED_ENTRY: return on_entry_built(s, job);
    case SITE_FEED_IDLE: feed_multi_free_state(s, job); return FEED_STEP_IDLE;
    case SITE_FEED_NEEDS_WAL_READ:
        /* An iteration of the replica may run this job again, so ask only to start a read. */
        if (site_feed_can_start_wal_read(job->shard)) group_state_mark_dirty(s, job->gs);
        break;
    case SITE_FEED_BUSY: break;
    case SITE_FEED_BEHIND:
        if (completeness_has_exception(&completeness.writes))
            return wait_for_replica(s, job, PARTITIONED_WAIT_MS * NS_PER_MS);
        break;
    case SITE_FEED_MALFORMED: return feed_job_fail(job, ERROR_FEED_ID);
    case SITE_FEED_FUTURE: return feed_job_fail(job, ERROR_FEED_FUTURE);
    case SITE_FEED_TRIMMED: return feed_job_defer_to_other_replica(job, FEED_LOG_SHORT);
    case SITE_FEED_LOST: return feed_job_fail(job, ERROR_FEED_WRITES_LOST);
    case SITE_FEED_NO_MEMORY: return feed_job_fail(job, ERROR_FEED_MEMORY);
    case SITE_FEED_CORRUPT: return feed_job_end_corrupt(s, job);
    }
    return wait_for_replica(s, job, server_request_timeout_ns(s));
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
    return get_or_create_state(s, job)->is_complete ? send_when_durable(s, job)
                                                    : multi_read_step(s, job);
}
