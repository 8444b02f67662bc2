/* SPDX-License-Identifier: Apache-2.0 */
/* Advances and saves a shard's commit clock. commit_clock.h states the rules K1 to K4. */
#include "shard/commit_clock.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "meta/record.h"
#include "shard/replica_ops.h"

/* The format byte in a checkpoint. The modes and the term history use lower values. */
enum { SAVED_TIME = 16 };

static bool is_meta_shard(const struct shard *s)
{
    return s->config.group.v == META_GROUP;
}

/* After a restart, this server's metadata can be older than the shard's log. */
bool shard_has_commit_times(const struct shard *s)
{
    const struct meta *m = s->config.meta;

    return s->commit_clock.is_in_use || (m != NULL && !s->config.without_entry_times &&
                                         m->cluster.feature_level >= META_FEATURE_COMMIT_TIME);
}

/* The result is at least 1, because 0 means that there is no time. */
static int64_t read_clock(const struct shard *s, struct wall_time now)
{
    const struct meta *m = s->config.meta;
    int64_t ms = max_i64(1,
                         IS_MUTANT(s->config.mutant, time_goes_back) ? 0 : s->commit_clock.next_ms);

    if (m != NULL && (is_meta_shard(s) || !IS_MUTANT(s->config.mutant, time_ignores_metadata)))
        ms = max_i64(ms, m->commit_ms + !is_meta_shard(s));
    if (shard_is_time_agreed(s) || IS_MUTANT(s->config.mutant, time_without_majority))
        ms = max_i64(ms, now.ms);
    return min_i64(ms, COMMIT_MS_MAX);
}

static void advance_clock(struct shard *s, int64_t time_ms)
{
    s->commit_clock.next_ms = max_i64(s->commit_clock.next_ms, min_i64(time_ms, COMMIT_MS_MAX));
}

int64_t shard_latest_write_ms(const struct shard *s, struct wall_time now)
{
    return read_clock(s, now);
}

void shard_order_after(struct shard *s, int64_t time_ms)
{
    s->ops->flush_shared_entry(s);
    advance_clock(s, min_i64(time_ms, COMMIT_MS_MAX) + 1);
}

void commit_clock_tick(struct shard *s, struct wall_time now)
{
    s->commit_clock.next_ms = read_clock(s, now);
}

void commit_clock_observe(struct shard *s, int64_t time_ms)
{
    s->commit_clock.is_in_use |= time_ms != 0;
    advance_clock(s, time_ms);
}

void commit_clock_on_applied(struct shard *s, int64_t time_ms)
{
    s->commit_clock.applied_ms = max_i64(s->commit_clock.applied_ms, time_ms);
    advance_clock(s, time_ms);
}

/* ---- surviving a restart (K1) ---- */

void commit_clock_emit_record(struct shard *s)
{
    if (!is_meta_shard(s) || !shard_has_commit_times(s)) return;
    const bool exists = s->config.meta->commit_ms != 0 || store_has_staged(s->store);
    struct buf record = buf_new(s->config.mem);
    struct effect e;

    record_put_commit_time(&record, s->commit_clock.next_ms, !exists);
    struct cursor in = cursor_of(buf_bytes(&record));
    const enum effect_result result = effect_decode(&in, &e);
    check(result == EFFECT_OK);
    s->ops->emit_effect(s, &e);
    buf_free(&record);
}

void commit_clock_save(const struct shard *s, struct buf *out)
{
    if (is_meta_shard(s) || !mode_has(s, CAPABILITY_LEADER) || !shard_has_commit_times(s) ||
        s->commit_clock.applied_ms == 0)
        return;
    buf_put_u8(out, SAVED_TIME);
    buf_put_u64(out, (uint64_t)s->commit_clock.applied_ms);
}

int64_t commit_clock_read_saved(struct cursor *saved)
{
    struct cursor in = *saved;
    uint8_t format;
    uint64_t time_ms;

    if (!get_u8(&in, &format) || format != SAVED_TIME || !get_u64(&in, &time_ms) ||
        time_ms > COMMIT_MS_MAX)
        return 0;
    *saved = in;
    return (int64_t)time_ms;
}

void commit_clock_load(struct shard *s, struct cursor *saved)
{
    const int64_t time_ms = commit_clock_read_saved(saved);

    s->commit_clock.is_in_use |= time_ms != 0;
    commit_clock_on_applied(s, time_ms);
}
