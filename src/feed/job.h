/* SPDX-License-Identifier: Apache-2.0 */
/* A job executes one query at a local replica, for a client of this or another server. It
 * runs in steps, and ends with one outcome.
 *
 * job.c schedules the steps and builds the outcome. The content comes from a step function,
 * such as feed_log_step(). A step function appends entries with feed_job_put_entry(), and
 * subtracts its work from s->feed->budget_bytes. */
#pragma once

#include "base/text.h"
#include "data/feed/encoder.h"
#include "feed/state.h"
#include "shard/txn/entry_time.h"

/* Size limit of a feed reply. A reply with a single entry may exceed it. */
enum { FEED_REPLY_BYTES = 1 << 20 };

enum feed_step {
    FEED_STEP_MORE = 1, /* The budget is used up. Continue in the next iteration. */
    /* Continue when the replica has made progress or a read from the write-ahead log has
     * ended, and after 100 ms at the latest. */
    FEED_STEP_WAIT,
    /* There is no entry after the reader's cursor yet. Continue when the replica has made progress,
     * or end with FEED_EMPTY when the query times out. */
    FEED_STEP_IDLE,
    FEED_STEP_DONE, /* The outcome is complete. */
};

struct feed_job {
    uint64_t serial;
    struct server_id client_server; /* The client's server, which may be this one. */
    uint64_t query_serial;
    struct group_id group;
    struct feed_query query; /* Points into `texts`. */
    struct buf texts;
    struct buf prefixes; /* The decoded query.prefixes. Empty for the catalog. */
    struct instant started_at, reported_working_at;
    struct term term; /* The replica's term at the first step. */

    /* These fields are valid only during a step. */
    struct group_state *gs;
    struct shard *shard;
    const struct meta_shard *meta_shard;
    const struct caller_permissions *caller; /* NULL if the client may read all keys. */
    struct feed_filter filter;

    /* See feed_job_confirm_leadership(). */
    struct shard_reply_condition barrier;
    struct instant barrier_at;

    /* The outcome so far. */
    enum feed_status status;
    struct server_id redirect; /* With FEED_REFUSED: the server to try instead of the leader. */
    uint32_t n_entries;
    struct buf out;
    struct external_section external;
    /* With prefixes: whether the outcome has more than a new cursor, and its last id. */
    bool has_content;
    struct buf last_id;
    /* An earlier outcome that has only a new cursor, and that cursor. See postpone_outcome(). */
    struct buf postponed, postponed_id;

    struct shard_watermark watermark; /* See feed_job_confirm_watermark(). */
    bool has_watermark;
    struct feed_multi *multi;    /* The state of multi.c, or NULL. */
    struct feed_paxos *paxos;    /* The state of paxos.c, or NULL. */
    struct feed_log_state *tail; /* The state of log.c, or NULL. */
    /* For a snapshot: `chunk_id` is the n of the chunk id `0-n` after which the job continues. The
     * next field is when the job last requested a checkpoint. */
    uint64_t chunk_id;
    struct instant checkpoint_at;

    struct heap_node timer;
    struct feed_job *prev, *next; /* The other jobs of the group. */
};

/* A field of a stream entry. */
struct feed_entry_field {
    const char *name;
    struct bytes value;
};

/* The fields that accompany the changes in a stream entry. */
struct feed_entry_fields {
    struct feed_entry_field at[12];
    uint32_t n;
    /* The fields `commit`, `closed` and `promised` (docs/internals/recovery.md). A time is left out
     * if it is 0, or if the job does not have the full form. */
    int64_t commit_ms, closed_ms, promised_ms;
};

/* ---- job.c ---- */
/* Starts a job for the query that server `client_server` identifies by `serial`. The outcome is
 * delivered in a later call of feed_on_iteration(). */
void feed_job_start(struct server *s, struct server_id client_server, uint64_t serial,
                    struct group_id group, const struct feed_query *query);
/* Cancels the job for query `serial` of server `client_server`, if the job is still running. No
 * outcome is delivered. */
void feed_job_cancel(struct server *s, struct server_id client_server, uint64_t serial,
                     struct group_id group);
/* Frees all jobs at shutdown. */
void feed_jobs_free(struct server *s);
/* Returns true once a majority has confirmed this leader, and the replica has applied every
 * write that was acknowledged before the first call. Until then, the step must return
 * FEED_STEP_WAIT. The job fails with NOLEADER if that takes longer than request-timeout. */
MUST_USE bool feed_job_confirm_leadership(struct server *s, struct feed_job *job);
/* Works like feed_job_confirm_leadership(), and also sets job->watermark in the first call. */
MUST_USE bool feed_job_confirm_watermark(struct server *s, struct feed_job *job);
/* Returns whether the replica's last checkpoint includes the log entry `index`. If not, requests
 * such a checkpoint. */
MUST_USE bool feed_job_ensure_checkpoint(struct server *s, struct feed_job *job,
                                         struct log_index index);
/* Returns whether the client's wait for an entry is over. In the full form, a step must then
 * deliver an entry with a closed time instead of returning FEED_STEP_IDLE. */
bool feed_job_must_reply(const struct server *s, const struct feed_job *job);
/* Returns whether the job reads the full form of a keyspace that is being dropped. In MODE multi
 * and paxos, the next current entry then ends the stream, and feed_delays_drop() waits for it. */
bool feed_job_ends_with_drop(struct server *s, const struct feed_job *job);

/* ---- outcome.c ---- */
static inline enum feed_form feed_job_form(const struct feed_job *job)
{
    if ((job->query.flags & FEED_QUERY_FULL) != 0) return FEED_FULL;
    return (job->query.flags & FEED_QUERY_RAW) != 0 ? FEED_RAW : FEED_JSON;
}

static inline void feed_fields_add(struct feed_entry_fields *fields, const char *name,
                                   struct bytes value)
{
    check(fields->n < sizeof fields->at / sizeof *fields->at);
    fields->at[fields->n++] = (struct feed_entry_field){name, value};
}

/* Adds a field unless its value is 0. `text` receives the digits. */
void feed_fields_add_number(struct feed_entry_fields *fields, const char *name, int64_t value,
                            char text[I64_TEXT_MAX]);
/* Calls feed_encoder_begin() with the job's form, filter and hash slots. */
void feed_job_begin_encoder(const struct feed_job *job, struct feed_encoder *encoder,
                            struct buf *out);
/* Appends a stream entry. `fields` may be NULL. If `changes` lies in `block` and is large, the
 * outcome refers to the block instead of copying the bytes; otherwise `block` is NULL. */
void feed_job_put_entry(struct feed_job *job, struct bytes id, struct bytes changes,
                        struct block *block, const struct feed_entry_fields *fields);
/* Appends a stream entry without changes. */
void feed_job_put_empty(struct feed_job *job, struct bytes id,
                        const struct feed_entry_fields *fields);
/* Checks the size of a stream entry whose encoded `changes` may still grow by one more step.
 * Returns an error if the entry is too long or memory is short, and otherwise ERROR_NONE. */
enum error_code feed_size_error(const struct server *s, const struct buf *changes);
/* Ends the job with the error `o`. If the job has already collected entries, those are delivered
 * instead, and the client gets the error on its next request. Returns FEED_STEP_DONE. */
enum feed_step feed_job_fail(struct feed_job *job, enum error_code o);
/* Works like feed_job_fail(), but ends the job with FEED_REFUSED or FEED_LOG_SHORT. */
enum feed_step feed_job_defer_to_other_replica(struct feed_job *job, enum feed_status status);
/* Ends a job that needs a corrupt record. The client's server repeats the query elsewhere,
 * unless no healthy replica can take over. */
enum feed_step feed_job_end_corrupt(struct server *s, struct feed_job *job);

/* ---- info.c ---- */
/* Appends the fields of XINFO STREAM that are the same in all modes. */
void feed_info_put_common(struct server *s, struct feed_job *job, struct bytes first_id,
                          struct bytes last_id);
/* The step function for XINFO STREAM in MODE raft and primary. */
enum feed_step feed_info_step(struct server *s, struct feed_job *job);
