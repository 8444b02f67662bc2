/* SPDX-License-Identifier: Apache-2.0 */
/* Produces the fields of XINFO STREAM for a feed stream. */
#include "feed/id.h"
#include "feed/job.h"
#include "feed/reshard.h"
#include "shard/replica/feed_source.h"

static void put_text_field(struct feed_job *job, const char *name, struct bytes value)
{
    struct reply r = {&job->out, 2};

    reply_bulk_str(&r, name);
    reply_bulk(&r, value);
    job->n_entries++;
}

static void put_number_field(struct feed_job *job, const char *name, uint64_t value)
{
    reply_map_field_uint(&(struct reply){&job->out, 2}, name, value);
    job->n_entries++;
}

/* The server that the client is connected to adds the field `keyspace` and the fields that are
 * always null. */
void feed_info_put_common(struct server *s, struct feed_job *job, struct bytes first_id,
                          struct bytes last_id)
{
    const struct meta_shard *shard = meta_shard(&s->meta, job->group);

    job->status = FEED_ENTRIES;
    put_number_field(job, "shard", job->group.v);
    put_number_field(job, "first-slot", shard->slot_first);
    put_number_field(job, "last-slot", shard->slot_last);
    put_text_field(job, "first-id", first_id);
    put_text_field(job, "last-generated-id", last_id);
}

enum feed_step feed_info_step(struct server *s, struct feed_job *job)
{
    char first[FEED_ID_MAX], last[FEED_ID_MAX];

    if (!feed_job_confirm_watermark(s, job)) return FEED_STEP_WAIT;
    struct log_index start = feed_reshard_start_index(job, shard_log_start(job->shard, s->wal));
    const struct log_index end = feed_reshard_last_index(job);
    if (start.v > end.v) return feed_job_fail(job, ERROR_FEED_RESHARDED);
    /* The start of a new shard's log has no term, and so no valid id. Use the next entry, which
     * contains no changes. */
    if (feed_id_at(job->shard, start).term.v == 0) start.v++;
    feed_info_put_common(s, job, feed_id_format(feed_id_at(job->shard, start), first),
                         feed_id_format(feed_id_at(job->shard, end), last));
    put_number_field(job, "time", (uint64_t)job->watermark.time_ms);
    put_number_field(job, "prepared", job->watermark.n_prepared);
    put_number_field(job, "prepared-index", job->watermark.prepared_index.v);
    return FEED_STEP_DONE;
}
