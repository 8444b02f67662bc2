/* SPDX-License-Identifier: Apache-2.0 */
/* Routes the effects in a source's log to the destinations of their keys. The effects of
 * one entry may end up in several batches, which is harmless because no client sees a
 * destination before END. */
#include "base/mutation.h"
#include "shard/reshard/logical_ops.h"
#include "shard/reshard/resume.h"
#include "shard/shard_state.h"

enum {
    EFFECT_WORK_BYTES = 16, /* The work for each entry and effect, besides its bytes. */
    BUG_SKIPS_EVERY = 16,
};

/* Returns the reason why the effect on a user key makes the attempt restart. */
static enum reshard_failure effect_failure(struct shard *s, const struct effect *e)
{
    if (e->kind == EFFECT_FLUSH) return RESHARD_FAILURE_FLUSH;
    /* A RENAME whose two keys go to different shards can only have been logged by an earlier
     * leader. Only the replay step (resume.h) can handle it; otherwise the attempt restarts. */
    if (e->kind == EFFECT_RENAME && s->reshard.source->step != STEP_REPLAYING &&
        s->view.reshard_separates(s, e->key, e->value))
        return RESHARD_FAILURE_LEADER_CHANGE;
    return RESHARD_FAILURE_NONE;
}

enum source_pause source_route_large_effect(struct shard *s, struct reshard_stream *to,
                                            const struct effect *e, int64_t *budget_bytes)
{
    if (to->missing_bytes == 0) {
        if (source_is_window_full(s->reshard.source)) return PAUSE_EVENT;
        if (!source_begin_large_value(s, to, e, resume_position_after_effect(s, to)))
            return PAUSE_TIMER;
    }
    while (*budget_bytes > 0) {
        const size_t left = to->missing_bytes;
        const size_t len = left < STORE_PIECE_BYTES ? left : STORE_PIECE_BYTES;
        reshard_stream_append_value(to, (struct bytes){e->value.at + e->value.len - left, len});
        *budget_bytes -= (int64_t)len;
        if (len == left) return PAUSE_DONE;
    }
    return PAUSE_BUDGET;
}

/* Returns whether the stream must receive the effect. */
static bool stream_needs_effect(struct shard *s, const struct reshard_stream *x,
                                const struct effect *e)
{
    return x != NULL && (s->reshard.source->step != STEP_REPLAYING || resume_needs_effect(s, x, e));
}

static void route_small_effect(struct shard *s, const struct effect *e)
{
    uint32_t n = 1;
    struct reshard_stream *x = (e->flags & EFFECT_SYSTEM) != 0 ? source_system_streams(s, e, &n)
                                                               : source_stream_for_key(s, e->key);

    for (uint32_t i = 0; x != NULL && i < n; i++)
        if (stream_needs_effect(s, &x[i], e))
            reshard_stream_add_effect(&x[i], e, resume_position_after_effect(s, &x[i]));
}

/* Returns PAUSE_DONE if the effect needs no more work. */
static enum source_pause route_effect(struct shard *s, const struct effect *e,
                                      int64_t *budget_bytes)
{
    struct reshard_source *src = s->reshard.source;

    if (src->failure == RESHARD_FAILURE_NONE) src->failure = effect_failure(s, e);
    if (src->failure != RESHARD_FAILURE_NONE) return PAUSE_EVENT;
    if (src->logical != NULL)
        return s->logical->route_log_effect(s, e, src->log.next, budget_bytes);
    if (e->kind == EFFECT_PUT && e->value.len > STORE_PIECE_BYTES) {
        struct reshard_stream *to = source_stream_for_key(s, e->key);
        if (stream_needs_effect(s, to, e)) return source_route_large_effect(s, to, e, budget_bytes);
    }
    if (source_is_window_full(src)) return PAUSE_EVENT;

    const uint64_t before = src->totals.queued_bytes;
    if (e->kind == EFFECT_RENAME && src->step == STEP_REPLAYING)
        resume_replay_rename(s, e);
    else
        route_small_effect(s, e);
    *budget_bytes -= (int64_t)(EFFECT_WORK_BYTES + src->totals.queued_bytes - before);
    return PAUSE_DONE;
}

/* Continues with the entry whose effects are `payload`. Returns PAUSE_DONE at its end. */
static enum source_pause route_entry(struct shard *s, struct bytes payload, int64_t *budget_bytes)
{
    struct reshard_source *src = s->reshard.source;
    struct cursor in = entry_effects_cursor(payload, NULL);
    const uint8_t *begin = in.at;
    struct effect e;

    if (IS_MUTANT(s->config.mutant, reshard_skips_entry) && src->log.next.v % BUG_SKIPS_EVERY == 0)
        return PAUSE_DONE;
    if (src->offset > 0) in.at += src->offset;
    while (cursor_remaining(&in) > 0) {
        if (*budget_bytes <= 0) return PAUSE_BUDGET;
        check(effect_decode(&in, &e) == EFFECT_OK);
        const enum source_pause pause = route_effect(s, &e, budget_bytes);
        if (pause != PAUSE_DONE) return pause;
        src->offset = (size_t)(in.at - begin);
    }
    return PAUSE_DONE;
}

enum source_pause source_tail_log(struct shard *s, struct log_index upto, int64_t *budget_bytes)
{
    struct reshard_source *src = s->reshard.source;
    struct bytes payload;

    if (src->log.load == LOAD_FAILED) src->failure = RESHARD_FAILURE_LOG_TRUNCATED;
    while (src->log.next.v <= upto.v) {
        if (*budget_bytes <= 0) return PAUSE_BUDGET;
        if (!log_reader_peek(&src->log, s->raft, &payload)) return PAUSE_EVENT;
        const enum source_pause pause = route_entry(s, payload, budget_bytes);
        if (pause != PAUSE_DONE) return pause;
        log_reader_advance(&src->log);
        src->offset = 0;
        *budget_bytes -= EFFECT_WORK_BYTES;
    }
    return PAUSE_DONE;
}
