/* SPDX-License-Identifier: Apache-2.0 */
/* Checks a cursor against the replica's log, and turns the committed log entries after the
 * cursor into stream entries. A log entry without changes is skipped, unless it is the last
 * one that the job reads. That entry keeps the reader's cursor close to the end of the log. */
#include "feed/log.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "feed/catalog.h"
#include "feed/renamed.h"
#include "feed/reshard.h"
#include "feed/snapshot.h"
#include "feed/transaction.h"
#include "shard/log_reader.h"
#include "shard/quiet_entries.h"
#include "shard/replica/feed_source.h"
#include "shard/reshard/reshard.h"
#include "shard/term_history.h"

enum {
    /* A log entry up to this size is encoded in one step, straight from the log's memory. */
    SMALL_BYTES = 32 << 10,
    ENTRY_COST_BYTES = 64,
    /* A job ends after reading this much of the log, even if it has found no change. */
    READ_BYTES_MAX = 8 << 20,
    /* The fewest entries to request from the write-ahead log, because some have no changes. */
    LOAD_ENTRIES_MIN = 64,
    ENTRY_HEAD_BYTES = 256, /* An estimate for the id and the other fields of an entry. */
};

struct feed_log_state {
    struct feed_id cursor;
    struct log_reader reader;
    struct log_index last_index; /* The last entry to read. */
    /* The last log entry of a shard that a resharding has replaced, or 0. */
    struct log_index final;
    uint64_t read_bytes;

    /* True while the log entry at reader.next is being encoded. The next fields describe that
     * entry. */
    bool is_encoding;
    struct feed_id id;
    struct bytes payload;
    struct block *payload_block; /* Keeps a large payload valid while the log changes, or NULL. */
    struct entry_time time;
    struct feed_transaction transaction;
    struct catalog_entry catalog; /* In the catalog stream, `payload` points into this entry. */
    struct feed_encoder encoder;
    struct buf changes;

    struct feed_renamed renamed;
    bool awaits_renamed; /* The log entry is encoded, but the values of `renamed` are missing. */
    /* Describes the earlier log entries that are merged into the stream entry (renamed.h). */
    struct {
        bool is_set;
        int64_t commit_ms;
        struct buf txn, shards; /* The values of their fields, with commas between them. */
    } merged;
};

void feed_log_free_state(struct server *s, struct feed_job *job)
{
    struct feed_log_state *t = job->tail;

    if (t == NULL) return;
    log_reader_free(&t->reader);
    block_unref(t->payload_block);
    feed_transaction_free(&t->transaction);
    catalog_entry_free(&t->catalog);
    buf_free(&t->changes);
    feed_renamed_clear(&t->renamed);
    buf_free(&t->merged.txn);
    buf_free(&t->merged.shards);
    mem_free(s->mem, t, sizeof *t);
    job->tail = NULL;
}

void feed_log_on_wal_read(struct feed_job *job, const struct wal_read_result *done)
{
    if (job->tail != NULL) log_reader_on_loaded(&job->tail->reader, done);
}

/* Returns the last log entry that readers may receive. */
static struct log_index last_deliverable(const struct server *s, const struct feed_job *job)
{
    if (IS_MUTANT(s->config.mutant, feed_before_commit)) return shard_raft_status(job->shard).last;
    return shard_applied_index(job->shard);
}

/* ---- one entry ---- */

static void retain_payload(struct server *s, struct feed_job *job)
{
    struct feed_log_state *t = job->tail;
    struct buf copy = buf_new(s->mem);
    struct raft_entry entry;

    if (t->reader.loaded.len > 0) return;
    check(raft_entry_at(shard_raft(job->shard), t->reader.next, &entry));
    t->payload_block = block_ref(entry.block);
    if (t->payload_block != NULL) return;
    buf_put(&copy, t->payload.at, t->payload.len);
    t->payload_block = block_from_buf(&copy);
    t->payload = buf_bytes(&t->payload_block->bytes);
}

static void begin_entry(struct server *s, struct feed_job *job)
{
    struct feed_log_state *t = job->tail;

    t->is_encoding = true;
    t->read_bytes += t->payload.len + ENTRY_COST_BYTES;
    t->time = entry_time_decode(t->payload);
    if (job->group.v == META_GROUP)
        t->payload = catalog_translate_entry(s, job, t->payload, &t->catalog);
    else if (feed_job_form(job) == FEED_FULL && reshard_entry_is_cleanup(t->payload) &&
             !IS_MUTANT(s->config.mutant, feed_shows_cleanup))
        t->payload = BYTES_OF("");
    else if (t->payload.len > SMALL_BYTES)
        retain_payload(s, job);
    const bool may_resolve = t->time.prepared_index.v != 0 || t->time.time_ms == 0;
    feed_transaction_begin(&t->transaction, may_resolve ? t->payload : BYTES_OF(""));
    if (!t->merged.is_set) {
        t->changes.len = 0;
        feed_job_begin_encoder(job, &t->encoder, &t->changes);
    }
    feed_encoder_add(&t->encoder, IS_MUTANT(s->config.mutant, feed_shows_prepared)
                                      ? txn_bug_prepared_effects(t->payload)
                                      : t->payload);
}

/* Continues to encode the current entry within the budget of this iteration. */
static enum feed_result encode_entry_step(struct server *s, struct feed_job *job)
{
    struct feed_log_state *t = job->tail;
    size_t *budget = &s->feed->budget_bytes, unlimited = SIZE_MAX - ENTRY_COST_BYTES;
    size_t *allowed = t->payload.len > SMALL_BYTES ? budget : &unlimited;

    t->encoder.filter = feed_renamed_filter(&t->renamed, job);
    if (!feed_transaction_step(&t->transaction, allowed)) return FEED_MORE;
    const enum feed_result result = feed_encoder_step(&t->encoder, allowed, &t->changes);
    const size_t spent = SIZE_MAX - unlimited;
    *budget -= spent < *budget ? spent : *budget;
    return result;
}

static bool fits_in_reply(const struct feed_job *job, size_t bytes)
{
    return job->n_entries == 0 ||
           job->out.len + job->external.len + ENTRY_HEAD_BYTES + bytes <= FEED_REPLY_BYTES;
}

static bool has_changes(const struct feed_log_state *t)
{
    return t->encoder.n_changes > 0 || t->merged.is_set ||
           feed_transaction_is_found(&t->transaction);
}

/* Returns the leader's promise, if the job has confirmed one that holds after the entry `index`. */
static int64_t promised_time(struct server *s, struct feed_job *job, struct log_index index)
{
    return job->has_watermark && index.v >= job->watermark.last.v &&
                   feed_job_confirm_watermark(s, job)
               ? job->watermark.promised_ms
               : 0;
}

/* Adds the commit time and the transaction of the current log entry to t->merged. */
static void merge_entry(const struct feed_job *job)
{
    struct feed_log_state *t = job->tail;
    struct feed_entry_fields fields = {.n = 0};

    t->merged.is_set = true;
    t->merged.commit_ms = max_i64(t->merged.commit_ms, t->time.commit_ms);
    feed_transaction_add_fields(&t->transaction, job->group, &fields);
    for (uint32_t i = 0; i < fields.n; i++) {
        struct buf *list = strcmp(fields.at[i].name, "txn") == 0 ? &t->merged.txn
                                                                 : &t->merged.shards;
        buf_putf(list, "%s%.*s", list->len > 0 ? "," : "", BYTES_ARGS(fields.at[i].value));
    }
}

static void add_merged_fields(const struct feed_job *job, struct feed_entry_fields *fields)
{
    const struct feed_log_state *t = job->tail;

    merge_entry(job);
    fields->commit_ms = t->merged.commit_ms;
    feed_fields_add(fields, "merged", BYTES_OF("1"));
    if (t->merged.txn.len == 0) return;
    feed_fields_add(fields, "txn", buf_bytes(&t->merged.txn));
    feed_fields_add(fields, "shards", buf_bytes(&t->merged.shards));
}

/* Appends the encoded entry to the outcome. */
static void put_entry(struct server *s, struct feed_job *job)
{
    struct feed_log_state *t = job->tail;
    struct feed_entry_fields fields = {.commit_ms = has_changes(t) ? t->time.commit_ms : 0,
                                       .closed_ms = t->time.closed_ms,
                                       .promised_ms = promised_time(s, job, t->id.index)};
    const struct entry_time shown = feed_job_form(job) == FEED_FULL ? (struct entry_time){0}
                                                                    : t->time;
    char id[FEED_ID_MAX], numbers[3][I64_TEXT_MAX];

    feed_fields_add_number(&fields, "time", shown.time_ms, numbers[0]);
    if (t->merged.is_set) {
        add_merged_fields(job, &fields);
    } else {
        feed_transaction_add_fields(&t->transaction, job->group, &fields);
        feed_fields_add_number(&fields, "prepared", shown.prepared_ms, numbers[1]);
        feed_fields_add_number(&fields, "prepared-index", (int64_t)shown.prepared_index.v,
                               numbers[2]);
    }
    if (IS_MUTANT(s->config.mutant, feed_hides_adoption)) t->catalog.adopted.len = 0;
    if (job->group.v == META_GROUP) catalog_add_fields(s, job, &t->catalog, &fields);
    const struct bytes changes = buf_bytes(&t->changes);
    struct block *block = changes.len >= BLOCK_BYTES_MIN ? block_from_buf(&t->changes) : NULL;
    feed_job_put_entry(job, feed_id_format(t->id, id),
                       block != NULL ? buf_bytes(&block->bytes) : changes, block, &fields);
    block_unref(block);
}

static void leave_entry(struct feed_log_state *t)
{
    t->is_encoding = t->awaits_renamed = false;
    block_unref(t->payload_block);
    t->payload_block = NULL;
    log_reader_advance(&t->reader);
}

/* Completes the current entry. Returns true if the job should read another one. */
static bool end_entry(struct server *s, struct feed_job *job)
{
    struct feed_log_state *t = job->tail;
    const bool is_last = t->id.index.v == t->last_index.v || t->read_bytes >= READ_BYTES_MAX;

    feed_encoder_end(&t->encoder, &t->changes);
    if (!fits_in_reply(job, t->changes.len)) return false;
    if (is_last || has_changes(t)) {
        put_entry(s, job);
        if (UNLIKELY(s->feed->snapshots != NULL))
            feed_snapshots_advance_retention(s, job, t->cursor.index, t->id.index);
    }
    leave_entry(t);
    return !is_last && job->n_entries < job->query.count;
}

/* Continues after a log entry if the stream entry has renamed keys, as renamed.h describes. Such
 * an entry is the only one of its outcome. Returns false and sets `step` unless the job should
 * read the next log entry. */
static bool continue_renamed(struct server *s, struct feed_job *job, enum feed_step *step)
{
    struct feed_log_state *t = job->tail;

    *step = FEED_STEP_DONE;
    t->awaits_renamed = true;
    if (job->n_entries > 0 || !feed_renamed_find_end(s, job, &t->renamed, t->id.index, step))
        return false;
    t->last_index.v = max_u64(t->id.index.v, t->renamed.end.v);
    if (t->id.index.v < t->last_index.v) {
        merge_entry(job);
        leave_entry(t);
        return true;
    }
    if (!feed_renamed_encode(s, job, &t->renamed, &t->encoder, &t->changes, step)) return false;
    (void)end_entry(s, job);
    *step = FEED_STEP_DONE;
    return false;
}

/* ---- the entries after a cursor ---- */

/* Requests the next log entries from the write-ahead log, unless the job already has entries to
 * reply with or an earlier read failed. */
static enum feed_step request_wal_read(struct server *s, struct feed_job *job)
{
    struct feed_log_state *t = job->tail;
    const uint32_t count = job->query.count;
    const uint64_t wanted = t->reader.next.v - 1 +
                            (count > LOAD_ENTRIES_MIN ? count : LOAD_ENTRIES_MIN);

    if (job->n_entries > 0 || t->reader.load == LOAD_FAILED)
        return feed_job_defer_to_other_replica(job, FEED_LOG_SHORT);
    if (log_reader_wants_load(&t->reader))
        wal_read(s->wal, FEED_READ_TAG | job->serial, job->group, t->reader.next,
                 (struct log_index){wanted < t->last_index.v ? wanted : t->last_index.v},
                 FEED_REPLY_BYTES / 2);
    return FEED_STEP_WAIT;
}

static enum feed_step read_entries(struct server *s, struct feed_job *job)
{
    struct feed_log_state *t = job->tail;
    enum feed_step step;

    while (s->feed->budget_bytes > 0) {
        if (!t->is_encoding) {
            t->id = feed_id_at(job->shard, t->reader.next);
            if (t->id.term.v == 0 || t->id.index.v > last_deliverable(s, job).v)
                return feed_job_defer_to_other_replica(job, FEED_LOG_SHORT);
            if (t->id.index.v == t->final.v) return feed_reshard_put_next_streams(s, job, t->id);
            if (!log_reader_peek(&t->reader, shard_raft(job->shard), &t->payload))
                return request_wal_read(s, job);
            if (!fits_in_reply(job, t->payload.len)) return FEED_STEP_DONE;
            /* The full form needs the keys that an ADOPT has moved, but the checkpoint lacks them. */
            if (t->merged.is_set && feed_job_form(job) == FEED_FULL &&
                reshard_entry_is_cleanup(t->payload))
                return feed_job_fail(job, ERROR_FEED_RENAMED);
            begin_entry(s, job);
        }
        const enum feed_result result = t->awaits_renamed ? FEED_DONE : encode_entry_step(s, job);
        const enum error_code o = result == FEED_GAP         ? ERROR_FEED_GAP
                                  : result == FEED_MALFORMED ? ERROR_FEED_CORRUPT
                                                             : feed_size_error(s, &t->changes);
        if (o != ERROR_NONE) return feed_job_fail(job, t->merged.is_set ? ERROR_FEED_RENAMED : o);
        if (result != FEED_DONE) continue;
        if (feed_renamed_has_keys(&t->renamed)) {
            if (!continue_renamed(s, job, &step)) return step;
        } else if (!end_entry(s, job)) {
            return FEED_STEP_DONE;
        }
    }
    return FEED_STEP_MORE;
}

static enum feed_step start_reading(struct server *s, struct feed_job *job, struct feed_id cursor)
{
    if (!mem_has_space(s->mem, 2 * FEED_REPLY_BYTES)) return feed_job_fail(job, ERROR_FEED_MEMORY);
    struct feed_log_state *t = job->tail = mem_alloc_zeroed(s->mem, sizeof *t);

    t->cursor = cursor;
    t->reader = log_reader_new(s->mem, (struct log_index){cursor.index.v + 1});
    t->last_index = last_deliverable(s, job);
    t->final = shard_reshard_final_index(job->shard);
    t->transaction = feed_transaction_new(s->mem);
    t->catalog = catalog_entry_new(s->mem);
    t->changes = t->merged.txn = t->merged.shards = buf_new(s->mem);
    t->renamed = feed_renamed_new(s->mem);
    return read_entries(s, job);
}

/* ---- cursors ---- */

/* Returns whether a FAILOVER FORCE may have started this epoch. A server that knows no meta
 * leader may have missed that command, and may itself be the leader that was replaced. */
static bool may_be_forced_epoch(const struct server *s, struct group_id group, uint32_t epoch)
{
    const struct group_state *meta = server_group_state_find(s, (struct group_id){META_GROUP});

    return epoch <= meta_shard(&s->meta, group)->epoch ||
           (meta != NULL && meta->shard != NULL && shard_leader(meta->shard).v == 0);
}

/* Rejects a reader's cursor that matches no log entry applied by this leader. The reply is LOST
 * if a forced failover or DURABILITY memory explains the loss. Otherwise the cursor belongs to
 * another history, for example because this server has started from an old copy of its disk. */
static enum feed_step reject_cursor(struct server *s, struct feed_job *job, struct feed_id cursor)
{
    const uint32_t epoch = term_epoch(job->term), cursor_epoch = term_epoch(cursor.term);

    if (cursor_epoch > epoch && may_be_forced_epoch(s, job->group, cursor_epoch))
        return feed_job_defer_to_other_replica(job, FEED_REFUSED);
    const bool may_be_lost = cursor.term.v < job->term.v &&
                             (cursor_epoch < epoch || shard_may_lose_commits(job->shard));
    return feed_job_fail(job, may_be_lost ? ERROR_FEED_LOST : ERROR_FEED_FUTURE);
}

/* Handles a cursor at the end of the log. The full form replies with the leader's promise, which
 * costs one round of heartbeats and no log entry. */
static enum feed_step wait_for_entries(struct server *s, struct feed_job *job,
                                       struct feed_id cursor)
{
    char id[FEED_ID_MAX];

    if (feed_job_form(job) != FEED_FULL || !feed_job_must_reply(s, job)) return FEED_STEP_IDLE;
    if (!feed_job_confirm_watermark(s, job)) return FEED_STEP_WAIT;
    feed_job_put_empty(
        job, feed_id_format(cursor, id),
        &(struct feed_entry_fields){.promised_ms = promised_time(s, job, cursor.index)});
    return FEED_STEP_DONE;
}

/* If the log has dropped the entries after the cursor, but those entries had no changes, replies
 * with an empty entry that moves the cursor past them. Returns whether it has done so. */
static bool skip_dropped_entries(struct server *s, struct feed_job *job, struct feed_id cursor)
{
    struct log_index end = shard_skip_quiet_entries(job->shard, cursor.term, cursor.index);
    char id[FEED_ID_MAX];

    if (LIKELY(end.v == cursor.index.v)) return false;
    const struct log_index start = shard_log_start(job->shard, s->wal);
    const struct log_index final = shard_reshard_final_index(job->shard);
    if (IS_MUTANT(s->config.mutant, feed_skips_dropped_changes)) end = start;
    if (cursor.index.v >= start.v || end.v < start.v || (final.v != 0 && final.v <= start.v))
        return false;
    feed_job_put_empty(job, feed_id_format(feed_id_at(job->shard, start), id), NULL);
    return true;
}

static enum feed_step read_after_cursor(struct server *s, struct feed_job *job,
                                        struct feed_id cursor)
{
    const struct log_index applied = last_deliverable(s, job);
    const struct term term = feed_id_at(job->shard, cursor.index).term;
    const bool term_matches = term.v == cursor.term.v ||
                              (term.v != 0 && IS_MUTANT(s->config.mutant, feed_ignores_term));
    const bool is_valid = cursor.index.v <= applied.v && term_matches;

    if (skip_dropped_entries(s, job, cursor)) return FEED_STEP_DONE;
    if (is_valid && cursor.index.v < applied.v) return start_reading(s, job, cursor);
    if (job->query.flags & FEED_QUERY_ANY_REPLICA)
        return feed_job_defer_to_other_replica(job, FEED_LOG_SHORT);
    if (is_valid) return wait_for_entries(s, job, cursor);
    if (cursor.index.v <= applied.v && term.v == 0 && cursor.term.v <= job->term.v &&
        !shard_term_history_omits(
            job->shard, &(struct shard_position){.index = cursor.index, .term = cursor.term}))
        return feed_job_defer_to_other_replica(job, FEED_LOG_SHORT);
    /* The cursor may come from a newer leader, so confirm this server's leadership before rejecting
     * the cursor. */
    return feed_job_confirm_leadership(s, job) ? reject_cursor(s, job, cursor) : FEED_STEP_WAIT;
}

static enum feed_step read_from_now(struct server *s, struct feed_job *job)
{
    char id[FEED_ID_MAX];

    if (!feed_job_confirm_leadership(s, job)) return FEED_STEP_WAIT;
    if (feed_reshard_has_ended(job)) return feed_job_fail(job, ERROR_FEED_RESHARDED);
    feed_job_put_empty(job, feed_id_format(feed_id_at(job->shard, last_deliverable(s, job)), id),
                       NULL);
    return FEED_STEP_DONE;
}

enum feed_step feed_log_step(struct server *s, struct feed_job *job)
{
    struct feed_id cursor;
    enum feed_step step;

    if (job->tail != NULL) return read_entries(s, job);
    if (bytes_equal(job->query.id, BYTES_OF("$"))) return read_from_now(s, job);
    if (!feed_id_parse(job->query.id, &cursor)) return feed_job_fail(job, ERROR_FEED_ID);
    if (cursor.term.v == 0 && job->group.v == META_GROUP) return catalog_snapshot_step(s, job);
    if (cursor.term.v == 0) return feed_snapshot_step(s, job, cursor.index.v);
    if (!feed_reshard_check_cursor(s, job, &cursor, &step)) return step;
    return read_after_cursor(s, job, cursor);
}
