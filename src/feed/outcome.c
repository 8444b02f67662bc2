/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the outcome of a job. See job.h. */
#include "data/eval.h"
#include "feed/job.h"
#include "meta/former_shard.h"
#include "shard/replica/repair.h"

void feed_fields_add_number(struct feed_entry_fields *fields, const char *name, int64_t value,
                            char text[I64_TEXT_MAX])
{
    if (value != 0) feed_fields_add(fields, name, format_i64_as_bytes(text, value));
}

void feed_job_begin_encoder(const struct feed_job *job, struct feed_encoder *encoder,
                            struct buf *out)
{
    feed_encoder_begin(encoder, feed_job_form(job), job->filter, out);
    encoder->first_slot = job->meta_shard->slot_first;
    encoder->last_slot = job->meta_shard->slot_last;
}

/* Returns the fields of an entry, including its times. `texts` receives their digits. */
static struct feed_entry_fields with_times(const struct feed_job *job,
                                           const struct feed_entry_fields *given,
                                           char texts[3][I64_TEXT_MAX])
{
    struct feed_entry_fields fields = given != NULL ? *given : (struct feed_entry_fields){.n = 0};

    if (feed_job_form(job) != FEED_FULL) return fields;
    feed_fields_add_number(&fields, "commit", fields.commit_ms, texts[0]);
    feed_fields_add_number(&fields, "closed", fields.closed_ms, texts[1]);
    feed_fields_add_number(&fields, "promised", fields.promised_ms, texts[2]);
    return fields;
}

/* Returns whether an entry gives the reader more than a new cursor. */
static bool has_content(const struct feed_job *job, struct bytes changes,
                        const struct feed_entry_fields *fields)
{
    for (uint32_t i = 0; i < fields->n; i++)
        if (bytes_is_one_of(bytes_of_str(fields->at[i].name),
                            (const char *const[]){"snapshot", "txn", "next", NULL}))
            return true;
    return changes.len > (feed_job_form(job) == FEED_JSON ? strlen("[]") : 0);
}

void feed_job_put_entry(struct feed_job *job, struct bytes id, struct bytes changes,
                        struct block *block, const struct feed_entry_fields *fields)
{
    char texts[3][I64_TEXT_MAX];
    const struct feed_entry_fields all = with_times(job, fields, texts);
    struct reply r = {&job->out, 2};

    reply_array(&r, 2);
    reply_bulk(&r, id);
    reply_array(&r, 2 + 2 * (uint64_t)all.n);
    reply_bulk_str(&r, feed_job_form(job) != FEED_JSON ? "effects" : "changes");
    if (block != NULL && changes.len >= BLOCK_BYTES_MIN && job->external.block == NULL) {
        reply_bulk_begin(&r, changes.len);
        job->external = (struct external_section){
            .block = block_ref(block),
            .block_offset = (uint64_t)(changes.at - block->bytes.at),
            .len = changes.len,
            .insert_offset = job->out.len};
        reply_bulk_end(&r);
    } else {
        reply_bulk(&r, changes);
    }
    for (uint32_t i = 0; i < all.n; i++) {
        reply_bulk_str(&r, all.at[i].name);
        reply_bulk(&r, all.at[i].value);
    }
    job->status = FEED_ENTRIES;
    job->n_entries++;
    if (job->prefixes.len == 0) return;
    job->has_content |= has_content(job, changes, &all);
    buf_set(&job->last_id, id);
}

void feed_job_put_empty(struct feed_job *job, struct bytes id,
                        const struct feed_entry_fields *fields)
{
    const struct bytes none = feed_job_form(job) != FEED_JSON ? BYTES_OF("") : BYTES_OF("[]");

    feed_job_put_entry(job, id, none, NULL, fields);
}

enum error_code feed_size_error(const struct server *s, const struct buf *changes)
{
    if (changes->len > REPLY_BYTES_MAX) return ERROR_FEED_LONG;
    /* Check that there is memory for the buffer's next growth, which is a quarter of its capacity
     * or the output of one encoding step. */
    if (changes->len >= FEED_REPLY_BYTES &&
        !mem_has_space(s->mem, changes->cap / 4 + 4 * FEED_REPLY_BYTES))
        return ERROR_FEED_MEMORY;
    return ERROR_NONE;
}

enum feed_step feed_job_fail(struct feed_job *job, enum error_code o)
{
    if (job->n_entries > 0) return FEED_STEP_DONE;
    /* Such errors ask for a new snapshot, which a dropped keyspace does not have. */
    if (meta_shard_is_dropped(job->meta_shard) &&
        (o == ERROR_FEED_RESHARDED || o == ERROR_FEED_GONE || o == ERROR_FEED_RENAMED ||
         o == ERROR_FEED_LOST))
        o = ERROR_FEED_UNKNOWN;
    reply_error(&(struct reply){&job->out, 2}, error_by_code(o)->text);
    job->status = FEED_FAILED;
    return FEED_STEP_DONE;
}

enum feed_step feed_job_defer_to_other_replica(struct feed_job *job, enum feed_status status)
{
    if (job->n_entries == 0) job->status = status;
    return FEED_STEP_DONE;
}

enum feed_step feed_job_end_corrupt(struct server *s, struct feed_job *job)
{
    if (shard_service(job->shard) == SERVICE_LAST_RESORT)
        return feed_job_fail(job, ERROR_FEED_CORRUPT);
    group_state_mark_dirty(s, job->gs);
    return feed_job_defer_to_other_replica(job, FEED_REFUSED);
}
