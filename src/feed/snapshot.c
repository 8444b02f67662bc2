/* SPDX-License-Identifier: Apache-2.0 */
/* Starts, continues and ends the snapshots of the change feed. See snapshot.h. */
#include "feed/snapshot.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "feed/reshard.h"
#include "shard/replica/feed_source.h"
#include "shard/replica/repair.h"
#include "shard/reshard/reshard.h"
#include "store/corruption.h"
#include "store/readers/export.h"

enum {
    CHUNK_BITS = 24,
    CHUNK_LAST = (1 << CHUNK_BITS) - 1,
    EPOCH_2020_S = 1577836800,
    DAY_S = 86400,
    PIECES_PER_CHUNK = 20,
    /* Maximum number of pieces that are read for one chunk. The filter may exclude all
     * of their data, so a size limit is not enough. */
    PIECES_MAX = 128,
    /* The snapshots that a server remembers, including those that are completely read. */
    SNAPSHOTS_MAX = 64,
    ABANDONED_MS = 10 * BACKUP_IDLE_MS,
};

struct feed_snapshot {
    struct feed_snapshot *next;
    struct group_id group;
    struct term term;
    /* The n in this snapshot's chunk ids `0-n`, with the chunk number set to 0. */
    uint64_t base_id;
    enum feed_form form;
    struct buf caller, prefixes;
    struct feed_id position;     /* The last log entry that the checkpoint includes. */
    int64_t commit_ms;           /* No write in the checkpoint has a later commit time. */
    struct store_export *source; /* NULL once the last chunk is encoded. */

    uint32_t n_chunks; /* The number of encoded chunks. */
    /* The latest encoded chunk, kept for a repeated request. NULL once the reader is past it. */
    struct block *last_chunk;

    /* The next chunk. It is encoded from several pieces of effects. */
    enum { CHUNK_NEW = 0, CHUNK_READING, CHUNK_ENCODING } phase;
    bool is_last_piece;
    uint32_t n_pieces;
    struct buf piece, changes;
    struct feed_encoder encoder;

    /* The log is retained after `retained_after`. The reader has received the log up to
     * `delivered`. */
    struct log_index retained_after, delivered;
    bool has_ended;     /* The reader was sent the snapshot's last entry. */
    bool has_caught_up; /* The reader was sent the whole log, so nothing is retained. */
    struct instant opened_at, last_used_at;
    struct lsn opened_lsn;
    /* When a fast reader has caught up with the log; 0 until `source` is closed. */
    struct instant catch_up_due_at;
    uint64_t emitted_bytes;
};

/* ---- lifecycle ---- */

/* Returns the replica that serves the snapshot, or NULL if that replica is gone or has had a forced
 * failover. The snapshot has only committed entries, so it stays valid under a new leader. */
static struct shard *snapshot_replica(const struct server *s, const struct feed_snapshot *p)
{
    const struct group_state *gs = server_group_state_find(s, p->group);

    if (gs == NULL || gs->shard == NULL || gs->is_being_deleted ||
        term_epoch(shard_term(gs->shard)) != term_epoch(p->term))
        return NULL;
    if (group_state_is_leader(gs) && shard_term(gs->shard).v == p->term.v) return gs->shard;
    const bool may_continue = s->meta.cluster.feature_level >= META_FEATURE_FULL_FEED &&
                              shard_integrity(gs->shard) < INTEGRITY_CORRUPT;
    return may_continue ? gs->shard : NULL;
}

bool feed_has_snapshot(const struct server *s, struct group_id group)
{
    for (const struct feed_snapshot *p = s->feed->snapshots; p != NULL; p = p->next)
        if (p->group.v == group.v && !p->has_caught_up) return true;
    return false;
}

/* Makes the group's replica retain the log that its snapshots need. */
static void update_log_retention(struct server *s, struct group_id group)
{
    struct group_state *gs = server_group_state_find(s, group);
    struct log_index floor = {0};

    for (const struct feed_snapshot *p = s->feed->snapshots; p != NULL; p = p->next)
        if (p->group.v == group.v && !p->has_caught_up && snapshot_replica(s, p) != NULL &&
            (floor.v == 0 || p->retained_after.v < floor.v))
            floor = p->retained_after;
    if (gs->shard == NULL) return;
    shard_feed_retain_log(gs->shard, floor);
    group_state_mark_dirty(s, gs);
}

static void close_source(struct server *s, struct feed_snapshot *p)
{
    if (p->source == NULL) return;
    store_export_close(p->source);
    p->source = NULL;
    s->feed->snapshot_turn_at = s->now;
    buf_free(&p->piece);
    p->catch_up_due_at.ns = s->now.ns + (s->now.ns - p->opened_at.ns) + BACKUP_GRACE_MS * NS_PER_MS;
}

static void snapshot_free(struct server *s, struct feed_snapshot *p)
{
    struct feed_snapshot **at = &s->feed->snapshots;

    while (*at != p)
        at = &(*at)->next;
    *at = p->next;
    update_log_retention(s, p->group);
    close_source(s, p);
    block_unref(p->last_chunk);
    buf_free(&p->changes);
    buf_free(&p->caller);
    buf_free(&p->prefixes);
    mem_free(s->mem, p, sizeof *p);
}

void feed_snapshots_free(struct server *s)
{
    while (s->feed->snapshots != NULL)
        snapshot_free(s, s->feed->snapshots);
}

static bool is_less_useful(const struct feed_snapshot *a, const struct feed_snapshot *b)
{
    if (a->has_caught_up != b->has_caught_up) return a->has_caught_up;
    return a->last_used_at.ns <= b->last_used_at.ns;
}

/* Frees the least useful snapshot that is completely encoded, if there are too many. */
static void limit_snapshots(struct server *s)
{
    struct feed_snapshot *oldest = NULL;
    uint32_t n = 0;

    for (struct feed_snapshot *p = s->feed->snapshots; p != NULL; p = p->next, n++)
        if (p->source == NULL && (oldest == NULL || is_less_useful(p, oldest))) oldest = p;
    if (n >= SNAPSHOTS_MAX && oldest != NULL) snapshot_free(s, oldest);
}

static struct feed_snapshot *find_snapshot(const struct server *s, const struct feed_job *job,
                                           uint64_t n)
{
    struct feed_snapshot *p = s->feed->snapshots;

    while (p != NULL && (p->base_id != (n & ~(uint64_t)CHUNK_LAST) || p->group.v != job->group.v ||
                         snapshot_replica(s, p) == NULL))
        p = p->next;
    return p;
}

/* Returns the base for a new snapshot's chunk ids, which is greater than the id `requested`. If
 * `requested` is far ahead of the clock, it does not raise the ids of later snapshots. */
static uint64_t next_base_id(struct server *s, const struct feed_job *job, uint64_t requested)
{
    const int64_t clock = s->wall.ms / 1000 - EPOCH_2020_S;
    const uint64_t now = clock > 0 ? (uint64_t)clock : 0;
    const uint64_t term_hash = (job->term.v + UINT64_C(101) * term_epoch(job->term)) % 256;
    uint64_t second = requested >> 32;

    if (second < s->feed->snapshot_second) second = s->feed->snapshot_second;
    if (second < now) second = now;
    const bool is_near = second - s->feed->snapshot_second < DAY_S || second - now < DAY_S;
    do
        second++;
    while (find_snapshot(s, job, second << 32 | term_hash << CHUNK_BITS) != NULL);
    if (is_near) s->feed->snapshot_second = (uint32_t)second;
    return second << 32 | term_hash << CHUNK_BITS;
}

/* Returns the commit time of a snapshot that is opened now. A snapshot of the full form omits the
 * keys that an ADOPT has moved, so that time must not be before the ADOPT. */
static int64_t snapshot_time(const struct server *s, const struct feed_job *job)
{
    const struct shard *meta = server_group_state_find(s, (struct group_id){META_GROUP})->shard;

    if (IS_MUTANT(s->config.mutant, time_snapshot_early)) return s->meta.commit_ms;
    return max_i64(shard_latest_write_ms(job->shard, s->wall),
                   shard_latest_write_ms(meta, s->wall));
}

/* Returns the last log index whose request ids may have the replies of another keyspace, which the
 * reader need not be allowed to read. An ADOPT copies all ids of `default`, and later reshardings
 * pass them on. A reader of `default` may read every key. */
static struct log_index last_foreign_id_index(const struct server *s, const struct feed_job *job)
{
    const struct meta_keyspace *home = meta_keyspace_by_name(&s->meta, BYTES_OF("default"));

    if (IS_MUTANT(s->config.mutant, feed_shows_foreign_replies)) return (struct log_index){0};
    return job->meta_shard->keyspace == home->id ? (struct log_index){0}
                                                 : shard_reshard_last_record_index(job->shard);
}

static void snapshot_new(struct server *s, struct feed_job *job, struct store_export *source)
{
    const struct store_base base = store_export_base(source);

    if (feed_job_form(job) == FEED_FULL)
        store_export_use_full_form(source, job->meta_shard->slot_first, job->meta_shard->slot_last,
                                   last_foreign_id_index(s, job));
    if (feed_job_form(job) == FEED_JSON) store_export_use_edits(source);
    limit_snapshots(s);
    struct feed_snapshot *p = mem_alloc(s->mem, sizeof *p);
    *p = (struct feed_snapshot){.next = s->feed->snapshots,
                                .group = job->group,
                                .term = job->term,
                                .base_id = next_base_id(s, job, job->chunk_id),
                                .form = feed_job_form(job),
                                .caller = buf_new(s->mem),
                                .prefixes = buf_new(s->mem),
                                .position = {base.term, base.index},
                                .commit_ms = snapshot_time(s, job),
                                .source = source,
                                .piece = buf_new(s->mem),
                                .changes = buf_new(s->mem),
                                .retained_after = base.index,
                                .delivered = base.index,
                                .opened_at = s->now,
                                .opened_lsn = s->durable,
                                .last_used_at = s->now};
    buf_put(&p->caller, job->query.caller.at, job->query.caller.len);
    buf_put(&p->prefixes, job->prefixes.at, job->prefixes.len);
    s->feed->snapshots = p;
    s->feed->snapshot_turn_at = s->now;
    update_log_retention(s, p->group);
    job->chunk_id = p->base_id;
}

static bool has_free_slot(const struct server *s, const struct feed_job *job)
{
    const bool is_full_form = feed_job_form(job) == FEED_FULL;
    uint32_t n = 0;

    for (const struct feed_snapshot *p = s->feed->snapshots; p != NULL; p = p->next)
        n += p->source != NULL && (p->form == FEED_FULL) == is_full_form;
    return n < BACKUPS_MAX;
}

/* Waits for another snapshot to end, for at most request-timeout. If none has ended for that long,
 * a request without BLOCK fails immediately. Its connection may be the one that must read the other
 * snapshots. */
static enum feed_step wait_for_slot(struct server *s, struct feed_job *job)
{
    const struct instant turn_at = s->feed->snapshot_turn_at;
    const struct instant since = job->query.wait_ms == 0 && turn_at.ns < job->started_at.ns
                                     ? turn_at
                                     : job->started_at;

    if (s->now.ns < since.ns + server_request_timeout_ns(s)) return FEED_STEP_WAIT;
    return feed_job_fail(job, ERROR_FEED_SNAPSHOTS);
}

/* Opens a new snapshot for the job. Returns FEED_STEP_MORE once the snapshot exists. */
static enum feed_step start_snapshot(struct server *s, struct feed_job *job)
{
    const uint64_t waited_ns = s->now.ns - job->started_at.ns;

    if (job->chunk_id >> 32 >= UINT32_MAX - DAY_S) return feed_job_fail(job, ERROR_FEED_FUTURE);
    if (shard_integrity(job->shard) >= INTEGRITY_CORRUPT) return feed_job_end_corrupt(s, job);
    if (feed_job_form(job) == FEED_FULL && shard_reshard_awaits_adoption(job->shard)) {
        job->barrier_at.ns = 0; /* The checkpoint must have the last writes to the moving keys. */
        return waited_ns < server_request_timeout_ns(s) ? FEED_STEP_WAIT
                                                        : feed_job_fail(job, ERROR_NOLEADER);
    }
    if (!feed_job_confirm_leadership(s, job)) return FEED_STEP_WAIT;
    if (feed_reshard_has_ended(job)) return feed_job_fail(job, ERROR_FEED_RESHARDED);
    if (!has_free_slot(s, job)) return wait_for_slot(s, job);
    if (!feed_job_ensure_checkpoint(s, job, job->barrier.index))
        return waited_ns < BACKUP_GRACE_MS * NS_PER_MS ? FEED_STEP_WAIT
                                                       : feed_job_fail(job, ERROR_FEED_CHECKPOINT);
    struct store_export *source = shard_open_export(job->shard);
    if (source == NULL) return feed_job_fail(job, ERROR_FEED_SNAPSHOTS);
    snapshot_new(s, job, source);
    return FEED_STEP_MORE;
}

/* ---- chunks ---- */

static enum error_code read_piece(struct server *s, struct feed_snapshot *p)
{
    const enum export_effects_result result = store_export_read_effects(
        p->source, s->config.limits.feed_chunk_bytes / PIECES_PER_CHUNK + 1, &s->feed->budget_bytes,
        &p->piece);

    if (result == EXPORT_EFFECTS_CORRUPT) return ERROR_FEED_CORRUPT;
    if (result == EXPORT_EFFECTS_MORE) return feed_size_error(s, &p->piece);
    p->is_last_piece = result == EXPORT_EFFECTS_END;
    p->phase = CHUNK_ENCODING;
    p->n_pieces++;
    feed_encoder_add(&p->encoder, buf_bytes(&p->piece));
    return ERROR_NONE;
}

static void end_chunk(struct server *s, struct feed_snapshot *p)
{
    feed_encoder_end(&p->encoder, &p->changes);
    block_unref(p->last_chunk);
    p->last_chunk = block_from_buf(&p->changes);
    p->n_chunks++;
    p->n_pieces = 0;
    p->phase = CHUNK_NEW;
    buf_free(&p->piece);
    if (p->is_last_piece) close_source(s, p);
}

static enum error_code encode_piece(struct server *s, struct feed_snapshot *p)
{
    const size_t before = p->changes.len;
    const enum feed_result result = feed_encoder_step(&p->encoder, &s->feed->budget_bytes,
                                                      &p->changes);

    if (result != FEED_DONE && result != FEED_MORE) return ERROR_FEED_CORRUPT;
    p->emitted_bytes += p->changes.len - before;
    if (result == FEED_MORE) return feed_size_error(s, &p->changes);
    /* Count a piece as progress even if the filter has excluded all of its data. */
    if (p->changes.len == before) p->emitted_bytes += p->piece.len;
    p->piece.len = 0;
    p->phase = CHUNK_READING;
    if (p->is_last_piece || p->changes.len >= s->config.limits.feed_chunk_bytes ||
        p->n_pieces == PIECES_MAX)
        end_chunk(s, p);
    return ERROR_NONE;
}

/* Continues to encode the next chunk until it is complete or the budget is used up. */
static enum error_code encode_chunk(struct server *s, const struct feed_job *job,
                                    struct feed_snapshot *p)
{
    enum error_code o = ERROR_NONE;

    if (p->phase == CHUNK_NEW) {
        feed_job_begin_encoder(job, &p->encoder, &p->changes);
        if (p->n_chunks == 0) feed_encoder_put_flush(&p->encoder, &p->changes);
        p->phase = CHUNK_READING;
    }
    p->encoder.filter = job->filter;
    while (o == ERROR_NONE && p->phase != CHUNK_NEW && s->feed->budget_bytes > 0)
        o = p->phase == CHUNK_READING ? read_piece(s, p) : encode_piece(s, p);
    return o;
}

static void put_chunk(struct feed_job *job, const struct feed_snapshot *p)
{
    const struct feed_id chunk = {.index = {p->base_id + p->n_chunks}};
    struct feed_entry_fields fields = {.n = 0};
    char id[FEED_ID_MAX];

    if (p->n_chunks == 1) feed_fields_add(&fields, "snapshot", BYTES_OF("begin"));
    feed_job_put_entry(job, feed_id_format(chunk, id), buf_bytes(&p->last_chunk->bytes),
                       p->last_chunk, &fields);
}

static void put_snapshot_end(struct server *s, struct feed_job *job, const struct feed_snapshot *p)
{
    struct feed_entry_fields fields = {.commit_ms = p->commit_ms};
    struct buf changes = buf_new(s->mem);
    struct feed_id position = p->position;
    struct feed_encoder encoder;
    char id[FEED_ID_MAX];

    feed_job_begin_encoder(job, &encoder, &changes);
    feed_encoder_put_snapshot_end(&encoder, &changes);
    feed_encoder_end(&encoder, &changes);
    feed_fields_add(&fields, "snapshot", BYTES_OF("end"));
    if (IS_MUTANT(s->config.mutant, feed_tail_late) &&
        position.index.v < shard_applied_index(job->shard).v)
        position = feed_id_at(job->shard, (struct log_index){position.index.v + 1});
    feed_job_put_entry(job, feed_id_format(position, id), buf_bytes(&changes), NULL, &fields);
    buf_free(&changes);
}

/* Returns whether snapshot `p` can serve a reader that has received the chunks up to number
 * `after`. */
static bool can_continue(const struct feed_snapshot *p, const struct feed_job *job, uint32_t after)
{
    return p != NULL && p->form == feed_job_form(job) &&
           bytes_equal(buf_bytes(&p->caller), job->query.caller) &&
           bytes_equal(buf_bytes(&p->prefixes), buf_bytes(&job->prefixes)) &&
           (after == p->n_chunks || (after + 1 == p->n_chunks && p->last_chunk != NULL));
}

/* Frees a snapshot whose next chunk has failed with the error `o`, and ends the job. */
static enum feed_step abort_snapshot(struct server *s, struct feed_job *job,
                                     struct feed_snapshot *p, enum error_code o)
{
    struct bytes ekey;
    const bool is_corrupt = store_export_failed(p->source, &ekey);

    if (is_corrupt) (void)store_report_corrupt(shard_store(job->shard), ekey);
    snapshot_free(s, p);
    return is_corrupt ? feed_job_end_corrupt(s, job) : feed_job_fail(job, o);
}

enum feed_step feed_snapshot_step(struct server *s, struct feed_job *job, uint64_t n)
{
    if (job->chunk_id == 0) job->chunk_id = n;
    const uint32_t after = job->chunk_id & CHUNK_LAST;
    struct feed_snapshot *p = find_snapshot(s, job, job->chunk_id);

    if (!can_continue(p, job, after))
        return (job->query.flags & FEED_QUERY_RESUMES) != 0
                   ? feed_job_defer_to_other_replica(job, FEED_LOG_SHORT)
                   : start_snapshot(s, job);
    p->last_used_at = s->feed->snapshot_read_at = s->now;
    if (after == p->n_chunks && p->source != NULL) {
        if (p->phase == CHUNK_NEW && !mem_has_space(s->mem, 2 * FEED_REPLY_BYTES))
            return feed_job_fail(job, ERROR_FEED_MEMORY);
        const enum error_code o = after == CHUNK_LAST ? ERROR_FEED_LONG : encode_chunk(s, job, p);
        if (o != ERROR_NONE) return abort_snapshot(s, job, p, o);
        if (after == p->n_chunks) return FEED_STEP_MORE;
    }
    if (after < p->n_chunks) put_chunk(job, p);
    if (p->source == NULL && job->n_entries < job->query.count &&
        job->external.len < FEED_REPLY_BYTES) {
        put_snapshot_end(s, job, p);
        p->has_ended = true;
        p->has_caught_up |= p->position.index.v == shard_applied_index(job->shard).v;
        update_log_retention(s, p->group);
    }
    return FEED_STEP_DONE;
}

/* ---- retention of the log ---- */

/* A cursor does not identify its reader, and may match several snapshots of the same checkpoint.
 * Release log entries for only one of those snapshots, because the other readers may still need the
 * entries. */
void feed_snapshots_advance_retention(struct server *s, const struct feed_job *job,
                                      struct log_index cursor, struct log_index delivered)
{
    struct feed_snapshot *found = NULL;

    for (struct feed_snapshot *p = s->feed->snapshots; p != NULL; p = p->next)
        if (p->group.v == job->group.v && p->has_ended && !p->has_caught_up &&
            p->retained_after.v <= cursor.v && cursor.v <= p->delivered.v &&
            (found == NULL || p->retained_after.v > found->retained_after.v))
            found = p;
    if (found == NULL) return;
    found->last_used_at = s->feed->snapshot_read_at = s->now;
    if (delivered.v > found->delivered.v) found->delivered = delivered;
    found->has_caught_up = delivered.v == shard_applied_index(job->shard).v;
    if (cursor.v == found->retained_after.v && !found->has_caught_up) return;
    /* The reader is past the snapshot, and will not request a chunk again. */
    block_unref(found->last_chunk);
    found->last_chunk = NULL;
    found->retained_after = cursor;
    update_log_retention(s, job->group);
}

static bool is_reader_too_slow(const struct server *s, const struct feed_snapshot *p)
{
    const uint64_t due_ns = p->emitted_bytes / BACKUP_RATE_BYTES_S * NS_PER_SEC +
                            BACKUP_GRACE_MS * NS_PER_MS;
    const uint64_t idle_ns = s->now.ns - p->last_used_at.ns;

    if (idle_ns > ABANDONED_MS * NS_PER_MS) return true;
    if (idle_ns > BACKUP_IDLE_MS * NS_PER_MS &&
        s->now.ns - s->feed->snapshot_read_at.ns > BACKUP_IDLE_MS * NS_PER_MS)
        return true;
    if (s->durable.v - p->opened_lsn.v < s->config.limits.wal_keep_max_bytes) return false;
    return p->source != NULL ? s->now.ns - p->opened_at.ns > due_ns
                             : s->now.ns > p->catch_up_due_at.ns;
}

void feed_snapshots_sweep(struct server *s)
{
    const bool is_disk_full = s->wal_errno != 0 || s->store_errno != 0 || s->is_low_on_space;
    struct feed_snapshot *next;

    for (struct feed_snapshot *p = s->feed->snapshots; p != NULL; p = next) {
        next = p->next;
        /* If the disk is full, abort any snapshot that prevents the log from being truncated. */
        struct shard *replica = snapshot_replica(s, p);
        const bool blocks_log = is_disk_full && replica != NULL && !p->has_caught_up &&
                                store_checkpoint_base(shard_store(replica)).index.v >
                                    p->retained_after.v;
        if (replica != NULL && !blocks_log && !is_reader_too_slow(s, p)) continue;
        if (replica != NULL && p->source != NULL)
            server_log(s, LOG_WARNING, "feed snapshot of shard %u aborted: %s", p->group.v,
                       blocks_log ? "the disk is full" : "the reader was idle or too slow");
        snapshot_free(s, p);
    }
}
