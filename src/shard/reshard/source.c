/* SPDX-License-Identifier: Apache-2.0 */
/* Takes the leader of a source through the steps that source.h lists. */
#include "base/mutation.h"
#include "meta/reshard.h"
#include "shard/mirror/mirror.h"
#include "shard/reshard/former_log.h"
#include "shard/reshard/hooks.h"
#include "shard/reshard/logical_ops.h"
#include "shard/reshard/resume.h"
#include "shard/txn/attachment.h"
#include "shard/txn/lock_move.h"

enum {
    POLL_MS = 5, /* The interval for checking the rate limit, memory and readers. */
    /* A source that has read its whole log counts as caught up while its destinations have at most
     * this many bytes left to commit. It stays caught up until the lag is twice as large. */
    CAUGHT_UP_BYTES = 1 << 20,
    STALL_MAX_MS = 30000, /* See has_stalled_for_too_long(). */
    BUG_REOPEN_MS = 10,
};

/* ---- starting and ending ---- */

static struct log_index flush_and_get_last_index(struct shard *s)
{
    s->ops->flush_shared_entry(s);
    return raft_last_index(s->raft);
}

static void begin_streams(struct shard *s, bool has_positions)
{
    const struct group_range to = meta_reshard_source_destinations(s->config.meta, s->config.group);
    const bool is_logical = s->config.meta->reshard.is_logical;
    const bool marks_copy = s->config.meta->cluster.feature_level >= META_FEATURE_COPY_BATCHES &&
                            policy_has_capability(&s->config.meta->planned.policy,
                                                  CAPABILITY_LEADER);
    const struct stream_record record = {.source = s->config.group,
                                         .flags = (is_logical ? STREAM_IS_LOGICAL : 0) |
                                                  (marks_copy ? STREAM_IS_COPY : 0),
                                         .id = prng_next(&s->prng) ^ s->leader_term.v,
                                         .term = {has_positions ? s->leader_term.v : 0},
                                         .has_position = has_positions};
    struct mem *mem = s->config.mem;
    struct reshard_source *src = s->reshard.source;

    src->step = has_positions ? STEP_AWAITS_POSITIONS : STEP_AWAITS_TRANSACTIONS;
    src->awaited_index = flush_and_get_last_index(s);
    src->n_streams = to.n;
    src->streams = mem_alloc(mem, to.n * sizeof *src->streams);
    for (uint32_t i = 0; i < to.n; i++)
        reshard_stream_begin(&src->streams[i], mem, (struct group_id){to.first.v + i}, &record,
                             &src->totals);
}

/* Returns the failure of a source whose earlier streams are lost. */
static enum reshard_failure lost_state_failure(const struct shard *s)
{
    return mode_has(s, CAPABILITY_LEADER) ? RESHARD_FAILURE_LEADER_CHANGE
                                          : RESHARD_FAILURE_SENDER_LOST;
}

static void create_source(struct shard *s)
{
    const struct meta *m = s->config.meta;
    struct mem *mem = s->config.mem;
    struct reshard_source *src = mem_alloc_zeroed(mem, sizeof *src);
    struct bytes key;

    s->reshard.source = src;
    src->attempt = m->reshard.staging;
    src->copy.large_key = buf_new(mem);
    src->copy.record = buf_new(mem);
    src->gaps = hmap_new(mem);
    src->log = log_reader_new(mem, (struct log_index){0});
    /* From now on, LOCK ATTACH refuses such keys. */
    if (attachments_find_separated(s, &key)) {
        src->failure = RESHARD_FAILURE_ATTACHED_KEY;
        src->failed_key = failed_key_of(key);
        return;
    }
    if (resume_is_enabled(s)) return;
    if (m->reshard.is_logical) src->logical = s->logical->new_source(mem);
    /* If sealing has begun, an earlier leader has already sent the data. This leader cannot resume
     * that work, so the attempt fails. */
    if (m->reshard.phase == RESHARD_SEALING)
        src->failure = lost_state_failure(s);
    else
        begin_streams(s, false);
}

/* Frees everything but the status. */
static void free_source_streams(struct shard *s, struct reshard_source *src)
{
    for (uint32_t i = 0; i < src->n_streams; i++)
        reshard_stream_free(&src->streams[i]);
    mem_free(s->config.mem, src->streams, src->n_streams * sizeof *src->streams);
    src->streams = NULL;
    src->n_streams = 0;
    source_copy_end(&src->copy);
    s->logical->free_source(s);
    hmap_free(&src->gaps);
    log_reader_free(&src->log);
    src->log = log_reader_new(s->config.mem, (struct log_index){0});
}

void source_end_streams(struct shard *s)
{
    struct reshard_source *src = s->reshard.source;

    if (src == NULL) return;
    free_source_streams(s, src);
    mem_free(s->config.mem, src, sizeof *src);
    s->reshard.source = NULL;
}

void source_end_if_attempt_over(struct shard *s)
{
    const struct meta *m = s->config.meta;

    if (!meta_reshard_is_copying(m) || m->reshard.staging != s->reshard.source->attempt)
        source_end_streams(s);
}

void source_on_flushall(struct shard *s)
{
    struct reshard_source *src = s->reshard.source;

    if (src != NULL && (src->step == STEP_REPLAYING || src->step == STEP_COPYING))
        src->failure = RESHARD_FAILURE_FLUSH;
}

struct log_index source_log_truncation_limit(const struct shard *s, struct log_index base)
{
    const struct meta *m = s->config.meta;

    if (m != NULL && meta_reshard_is_copying(m) && resume_is_enabled(s) &&
        meta_reshard_role(m, s->config.group) == RESHARD_ROLE_SOURCE)
        return s->checkpoint.released_index;
    if (s->reshard.source == NULL) return base;

    const struct log_index next = s->reshard.source->log.next;
    return next.v != 0 && next.v <= base.v ? (struct log_index){next.v - 1} : base;
}

/* ---- the checkpoint ---- */

static enum source_pause open_checkpoint(struct shard *s, struct source_status *status)
{
    struct reshard_source *src = s->reshard.source;
    struct shard_seal seal;

    if (src->step == STEP_AWAITS_UNSEAL) {
        if (s->config.meta->reshard.phase == RESHARD_SEALING || shard_reshard_find_seal(s, &seal))
            return PAUSE_TIMER;
        begin_streams(s, true);
    }
    if (src->step == STEP_AWAITS_POSITIONS) {
        if (!resume_check_positions(s)) return PAUSE_EVENT;
        src->step = STEP_AWAITS_TRANSACTIONS;
    }
    if (src->step == STEP_AWAITS_TRANSACTIONS) {
        if (!shard_txns_resolved_upto(s, src->awaited_index)) return PAUSE_EVENT;
        if (seal_awaits_cleanup(s)) return PAUSE_TIMER;
        src->awaited_index = flush_and_get_last_index(s);
        src->step = STEP_AWAITS_CHECKPOINT;
        raft_expedite_commit(s->raft);
        status->must_step = true;
    }
    if (store_checkpoint_base(s->store).index.v < src->awaited_index.v) {
        if (s->applied.v < src->awaited_index.v || store_has_frozen_memtable(s->store) ||
            s->checkpoint.is_wanted)
            return PAUSE_EVENT;
        shard_request_checkpoint(s);
        status->must_step = true;
        return PAUSE_EVENT;
    }
    if (src->logical != NULL) return s->logical->open_checkpoint(s);
    src->copy.reader = item_reader_open(s->store);
    if (src->copy.reader == NULL) return PAUSE_TIMER;
    src->copy.keys_total = item_reader_key_count(src->copy.reader);
    src->log.next = resume_first_replay_index(
        s, (struct log_index){item_reader_log_index(src->copy.reader).v + 1});
    src->step = STEP_REPLAYING;
    return PAUSE_DONE;
}

static enum source_pause replay_log(struct shard *s, int64_t *budget_bytes)
{
    struct reshard_source *src = s->reshard.source;
    const enum source_pause pause = source_tail_log(s, item_reader_log_index(src->copy.reader),
                                                    budget_bytes);

    if (pause == PAUSE_DONE && src->failure == RESHARD_FAILURE_NONE) src->step = STEP_COPYING;
    return pause;
}

static enum source_pause copy_checkpoint(struct shard *s, int64_t *budget_bytes)
{
    struct reshard_source *src = s->reshard.source;

    if (src->logical != NULL) return s->logical->copy_checkpoint(s, budget_bytes);
    const enum source_pause pause = resume_were_all_items_copied(src)
                                        ? PAUSE_DONE
                                        : source_copy_items(s, budget_bytes);
    if (pause != PAUSE_DONE) return pause;
    source_copy_end(&src->copy);
    resume_end_copy(s);
    src->step = STEP_TAILING;
    return PAUSE_DONE;
}

/* ---- sealing rounds ---- */

static bool is_in_sealing_round(const struct shard *s)
{
    const struct meta_reshard *r = &s->config.meta->reshard;

    return r->phase == RESHARD_SEALING && r->round == s->reshard.source->round;
}

/* Logs the seal for a new round, and finds the entry after which END may follow. Returns
 * false if the seal cannot be logged now. */
static bool advance_sealing_round(struct shard *s, struct source_status *status)
{
    const struct meta_reshard *r = &s->config.meta->reshard;
    struct reshard_source *src = s->reshard.source;
    struct shard_seal seal;

    if (r->phase != RESHARD_SEALING) return true;
    if (r->round > src->round) {
        src->seal_index = seal_log_current_round(s);
        if (src->seal_index.v == 0) return false;
        src->round = r->round;
        src->sealed_at = s->now;
        src->end_after.v = 0;
        src->has_sent_end = false;
        status->must_step = true;
    }
    if (src->end_after.v == 0 && (shard_txns_resolved_upto(s, src->seal_index) ||
                                  IS_MUTANT(s->config.mutant, reshard_ends_prepared)))
        src->end_after.v = flush_and_get_last_index(s).v -
                           IS_MUTANT(s->config.mutant, reshard_seal_unsynced);
    if (IS_MUTANT(s->config.mutant, reshard_reopens_on_timer) && src->has_sent_end &&
        s->now.ns > src->sealed_at.ns + BUG_REOPEN_MS * NS_PER_MS &&
        shard_reshard_find_seal(s, &seal))
        status->must_step |= !shard_reshard_unseal(s);
    return true;
}

void source_send_end_batch(struct shard *s)
{
    struct reshard_source *src = s->reshard.source;
    struct stream_record end = {
        .round = src->round,
        .index = {src->log.next.v - 1},
        .term = s->leader_term,
        .request_ids_max = shard_count_dedup_items(s),
        .last_token = IS_MUTANT(s->config.mutant, reshard_omits_token) ? 0 : lock_last_token(s),
    };

    if (mirror_has_write_record(s)) end.flags |= STREAM_HAS_WRITE_RECORD;
    if (mirror_was_written(s)) end.flags |= STREAM_CLIENT_WROTE;
    /* A MODE paxos replica is only now sure to have fetched the histories that it had missed. */
    if (src->logical != NULL) former_log_send_inherited(s);
    former_log_send_history(s);
    for (uint32_t i = 0; i < src->n_streams; i++)
        reshard_stream_close_end_batch(&src->streams[i], &end);
    src->has_sent_end = true;
}

int64_t source_tail_budget(const struct shard *s, int64_t left_bytes)
{
    const uint64_t n_entries = s->applied.v - s->reshard.source->applied_before.v;

    return (left_bytes > 0 ? left_bytes : 0) + (int64_t)(2 * n_entries * s->apply.entry_bytes_mean);
}

/* Forwards new log entries to the destinations. Nothing is sent after a round's last batch (END)
 * while that round lasts. */
static enum source_pause tail_log(struct shard *s, int64_t *budget_bytes)
{
    struct reshard_source *src = s->reshard.source;
    const bool ends = is_in_sealing_round(s) && src->end_after.v != 0;
    struct log_index upto = IS_MUTANT(s->config.mutant, reshard_tails_uncommitted)
                                ? raft_last_index(s->raft)
                                : s->applied;

    if (is_in_sealing_round(s) && src->has_sent_end) return PAUSE_DONE;
    if (ends && upto.v > src->end_after.v) upto = src->end_after;
    int64_t own_bytes = source_tail_budget(s, *budget_bytes);
    const enum source_pause pause = source_tail_log(s, upto, &own_bytes);
    if (own_bytes < *budget_bytes) *budget_bytes = own_bytes;
    if (pause == PAUSE_DONE && ends && src->log.next.v > src->end_after.v) source_send_end_batch(s);
    return pause;
}

/* ---- one step ---- */

static enum source_pause run_source_steps(struct shard *s, struct source_step_limits *limits,
                                          struct source_status *status)
{
    struct reshard_source *src = s->reshard.source;
    enum source_pause pause = PAUSE_DONE;

    if (!mode_has(s, CAPABILITY_LEADER)) return s->logical->run_feed(s, limits, status);
    src->window_bytes = limits->tail_window_bytes;
    if (src->step < STEP_REPLAYING) pause = open_checkpoint(s, status);
    if (src->step == STEP_REPLAYING) pause = replay_log(s, &limits->budget_bytes);
    src->window_bytes = limits->copy_window_bytes;
    if (src->step == STEP_COPYING) pause = copy_checkpoint(s, &limits->budget_bytes);
    if (src->step != STEP_TAILING) return pause;
    src->window_bytes = limits->tail_window_bytes;
    const bool could_seal = advance_sealing_round(s, status);
    pause = tail_log(s, &limits->budget_bytes);
    return could_seal || pause == PAUSE_BUDGET ? pause : PAUSE_TIMER;
}

static uint64_t lag_bytes(const struct shard *s)
{
    const struct reshard_source *src = s->reshard.source;
    const uint64_t next = src->log.next.v;
    const uint64_t entries = next != 0 && next <= s->applied.v ? s->applied.v + 1 - next : 0;

    return src->totals.queued_bytes + entries * s->apply.entry_bytes_mean;
}

/* Returns whether this new leader must still wait before it issues its first fencing token. The
 * cutover is delayed until that wait ends. Otherwise each destination would have to start the wait
 * again, and a waiting LOCK ACQUIRE could time out during back-to-back reshardings. */
static bool awaits_first_token(struct shard *s)
{
    return s->reshard.source->logical == NULL &&
           policy_supports_locks(&s->config.meta->planned.policy) && lock_must_wait_for_token(s);
}

static bool has_stalled_stream(const struct reshard_source *src)
{
    for (uint32_t i = 0; i < src->n_streams; i++)
        if (src->streams[i].is_stalled) return true;
    return false;
}

/* A MODE multi source accepts writes during a partition, and cannot learn that the meta leader has
 * restarted the attempt. The source must give up by itself, or it would keep its whole log. */
static bool has_stalled_for_too_long(struct shard *s)
{
    struct reshard_source *src = s->reshard.source;

    if (mode_has(s, CAPABILITY_LEADER) || !has_stalled_stream(src)) {
        src->stalled_since.ns = 0;
        return false;
    }
    if (src->stalled_since.ns == 0) src->stalled_since = s->now;
    return s->now.ns > src->stalled_since.ns + STALL_MAX_MS * NS_PER_MS &&
           lag_bytes(s) - src->totals.queued_bytes > s->config.log_keep_bytes;
}

static enum source_progress update_progress(struct shard *s, enum source_pause pause)
{
    struct reshard_source *src = s->reshard.source;
    const uint64_t lag = lag_bytes(s);
    bool is_copy_confirmed = true;

    if (src->failure != RESHARD_FAILURE_NONE) return SOURCE_FAILED;
    if (src->step != STEP_TAILING) return SOURCE_COPYING;
    if (is_in_sealing_round(s))
        return src->has_sent_end && src->totals.queued_bytes == 0 ? SOURCE_ENDED : SOURCE_CAUGHT_UP;
    for (uint32_t i = 0; i < src->n_streams; i++)
        is_copy_confirmed &= reshard_stream_end_copy(&src->streams[i]);
    if (!is_copy_confirmed) return SOURCE_TAILING;
    if (mode_has(s, CAPABILITY_LEADER) ? awaits_first_token(s) : !src->can_seal)
        return SOURCE_TAILING;
    src->is_caught_up = !has_stalled_stream(src) &&
                        (src->is_caught_up ? lag <= 2 * CAUGHT_UP_BYTES
                                           : pause == PAUSE_DONE && lag <= CAUGHT_UP_BYTES);
    return src->is_caught_up ? SOURCE_CAUGHT_UP : SOURCE_TAILING;
}

void shard_source_step(struct shard *s, struct source_step_limits *limits,
                       struct source_status *status)
{
    enum source_pause pause = PAUSE_DONE;

    *status = (struct source_status){0};
    if (limits->now.ns > s->now.ns) s->now = limits->now;
    if (s->reshard.source != NULL) source_end_if_attempt_over(s);
    if (s->reshard.source == NULL) create_source(s);

    struct reshard_source *src = s->reshard.source;
    if (shard_is_corrupt(s)) src->failure = RESHARD_FAILURE_CORRUPT;
    if (has_stalled_for_too_long(s)) src->failure = RESHARD_FAILURE_RECEIVER_LOST;
    if (src->failure == RESHARD_FAILURE_NONE) pause = run_source_steps(s, limits, status);
    if (src->failure != RESHARD_FAILURE_NONE) free_source_streams(s, src);
    src->applied_before = s->applied;
    /* Flush the open batches, except one that the copy will add to in the next iteration. */
    for (uint32_t i = 0; i < src->n_streams; i++)
        if (pause != PAUSE_BUDGET || &src->streams[i] != src->copy.stream ||
            src->step == STEP_TAILING)
            reshard_stream_flush(&src->streams[i]);

    if (log_reader_wants_load(&src->log)) status->load_from = src->log.next;
    if (pause == PAUSE_BUDGET) status->wake = s->now;
    if (pause == PAUSE_TIMER) status->wake.ns = s->now.ns + POLL_MS * NS_PER_MS;
    status->progress = update_progress(s, pause);
    status->failure = src->failure;
    status->failed_key = src->failed_key;
    status->has_just_failed = src->failure != RESHARD_FAILURE_NONE && !src->has_reported_failure;
    src->has_reported_failure = src->failure != RESHARD_FAILURE_NONE;
    status->has_checkpoint = src->step >= STEP_REPLAYING && src->step < STEP_TAILING &&
                             src->failure == RESHARD_FAILURE_NONE;
    status->round = src->round;
    status->keys_sent = src->copy.keys_read;
    status->keys_total = src->step < STEP_REPLAYING ? store_key_count(s->store)
                                                    : src->copy.keys_total;
    status->bytes_sent = src->totals.committed_bytes;
    status->lag_bytes = lag_bytes(s);
}

/* ---- events ---- */

struct reshard_stream *shard_source_streams(struct shard *s, uint32_t *n)
{
    const struct reshard_source *src = s->reshard.source;

    *n = src != NULL ? src->n_streams : 0;
    return src != NULL ? src->streams : NULL;
}

void shard_source_on_reply(struct shard *s, struct group_id destination,
                           const struct batch_reply *reply, struct instant now)
{
    struct reshard_source *src = s->reshard.source;

    if (src == NULL || src->n_streams == 0 || src->failure != RESHARD_FAILURE_NONE) return;
    const uint32_t i = destination.v - src->streams[0].destination.v;
    if (i >= src->n_streams || reply->id != src->streams[i].record.id) return;
    src->failed_key = reply->key;
    if (reply->status == BATCH_CONFLICT)
        src->failure = src->logical != NULL && src->streams[i].window.acked > 0
                           ? RESHARD_FAILURE_RECEIVER_LOST
                           : lost_state_failure(s);
    else if (reply->status == BATCH_UNSUITABLE)
        src->failure = RESHARD_FAILURE_UNSUITABLE_DATA;
    else if (reply->status == BATCH_NO_SPACE)
        src->failure = RESHARD_FAILURE_NO_SPACE;
    else
        reshard_stream_on_reply(&src->streams[i], reply, now);
}

void shard_source_on_entries_loaded(struct shard *s, const struct wal_read_result *done)
{
    struct reshard_source *src = s->reshard.source;

    if (src == NULL) return;
    log_reader_on_loaded(&src->log, done);
    if (src->logical != NULL) s->logical->on_entries_loaded(s, done);
}
