/* SPDX-License-Identifier: Apache-2.0 */
/* Writes and reads the times of log entries. See entry_time.h. */
#include "shard/txn/entry_time.h"

#include "base/minmax.h"
#include "base/mutation.h"
#include "meta/meta.h"
#include "shard/txn/hooks.h"

enum {
    TIME_BYTES = 6,
    PREPARE_BYTES = TIME_BYTES + 8,
    CUT_BYTES = 2 * TIME_BYTES, /* A commit time and a closed time. */
    META_BYTES_MAX = TIME_BYTES + PREPARE_BYTES + CUT_BYTES,
};
#define LEVEL_5_FLAG (COMMIT_MS_MAX + 1)

static void store_time(uint8_t *at, int64_t time_ms)
{
    uint8_t all[8];

    store_u64le(all, (uint64_t)time_ms);
    memcpy(at, all, TIME_BYTES);
}

static int64_t load_time(const uint8_t *at)
{
    uint8_t all[8] = {0};

    memcpy(all, at, TIME_BYTES);
    return (int64_t)load_u64le(all);
}

/* Returns whether metadata of this size ends with a commit time and a closed time. */
static bool has_cut_times(size_t len)
{
    return len == TIME_BYTES + CUT_BYTES || len == META_BYTES_MAX;
}

struct entry_time entry_time_decode(struct bytes payload)
{
    struct entry_time t = {0};
    struct bytes meta;

    (void)entry_effects_cursor(payload, &meta);
    if (meta.len < TIME_BYTES) return t;
    t.time_ms = t.commit_ms = t.closed_ms = load_time(meta.at) & COMMIT_MS_MAX;
    t.is_level_5 = (load_time(meta.at) & LEVEL_5_FLAG) != 0;
    if (meta.len >= TIME_BYTES + PREPARE_BYTES) {
        t.prepared_ms = load_time(meta.at + TIME_BYTES);
        t.prepared_index.v = load_u64le(meta.at + 2 * TIME_BYTES);
    }
    if (has_cut_times(meta.len)) {
        t.commit_ms = load_time(meta.at + meta.len - CUT_BYTES);
        t.closed_ms = load_time(meta.at + meta.len - TIME_BYTES);
    }
    return t;
}

/* ---- closed times ---- */

/* Returns whether a resharding may be replacing this shard. The new shards' writes follow the seal,
 * but not the entries that this shard logs afterwards. */
static bool may_be_replaced(struct shard *s)
{
    struct shard_seal seal;

    return s->ops->find_seal(s, &seal) && seal.prefix.len == 0;
}

/* Returns the closed time of the log, including the entry that is being built. */
static int64_t closed_time(struct shard *s)
{
    if (UNLIKELY(s->reshard.may_be_sealed) && may_be_replaced(s) &&
        !IS_MUTANT(s->config.mutant, time_closes_past_seal))
        return 0;
    if (IS_MUTANT(s->config.mutant, time_closed_past_prepared)) return s->commit_clock.next_ms;
    return min_i64(s->commit_clock.next_ms, txn_oldest_prepare_ms(s));
}

/* ---- writing ---- */

static bool has_entry_times(const struct shard *s)
{
    const struct meta *m = s->config.meta;

    return m != NULL && m->cluster.feature_level >= META_FEATURE_ENTRY_TIME &&
           s->config.group.v != META_GROUP && !s->config.without_entry_times;
}

/* Returns whether the commit time or the closed time may differ from the time that the current
 * entry has when it is proposed. */
static bool needs_cut_times(const struct shard *s)
{
    return s->view.is_in_steps || s->commit_clock.next_ms != s->next_entry.time.ms ||
           !shard_is_time_agreed(s) || s->reshard.may_be_sealed ||
           (s->txns != NULL && txn_oldest_prepare_ms(s) != INT64_MAX);
}

void entry_time_encode(const struct shard *s, struct buf *out, const struct entry_time *resolved)
{
    const bool is_level_5 = shard_has_commit_times(s);
    uint8_t meta[META_BYTES_MAX] = {0};
    size_t len = TIME_BYTES;

    if (!mode_has(s, CAPABILITY_LEADER) || !(is_level_5 || has_entry_times(s))) return;
    store_time(meta, (s->next_entry.time.ms & COMMIT_MS_MAX) | (is_level_5 ? LEVEL_5_FLAG : 0));
    if (resolved != NULL) {
        store_time(meta + len, resolved->prepared_ms);
        store_u64le(meta + len + TIME_BYTES, resolved->prepared_index.v);
        len += PREPARE_BYTES;
    }
    if (is_level_5 && (resolved != NULL || needs_cut_times(s))) {
        const bool is_part = resolved != NULL && resolved->commit_ms != 0;
        store_time(meta + len, is_part ? resolved->commit_ms : s->commit_clock.next_ms);
        len += CUT_BYTES;
    }
    entry_encode_meta(out, (struct bytes){meta, len});
}

void entry_time_overwrite(struct shard *s, struct bytes payload)
{
    struct bytes meta;

    if (!mode_has(s, CAPABILITY_LEADER)) return;
    (void)entry_effects_cursor(payload, &meta);
    if (meta.len < TIME_BYTES) return;
    uint8_t *const at = (uint8_t *)(uintptr_t)meta.at, *const end = at + meta.len;

    store_time(at, (s->next_entry.time.ms & COMMIT_MS_MAX) | (load_time(at) & LEVEL_5_FLAG));
    if (!has_cut_times(meta.len)) return;
    if (meta.len != META_BYTES_MAX) store_time(end - CUT_BYTES, s->commit_clock.next_ms);
    store_time(end - TIME_BYTES, closed_time(s));
}

void entry_time_on_applied(struct shard *s, struct bytes payload)
{
    if (!mode_has(s, CAPABILITY_LEADER)) return;
    const struct entry_time t = entry_time_decode(payload);

    s->next_entry.time.ms = max_i64(s->next_entry.time.ms, t.time_ms);
    s->commit_clock.is_in_use |= t.is_level_5;
    commit_clock_on_applied(s, max_i64(t.commit_ms, t.closed_ms));
}

struct shard_watermark shard_watermark(struct shard *s, struct wall_time now)
{
    const struct open_txn *o, *oldest = NULL;
    uint64_t at = 0;

    s->ops->flush_shared_entry(s);
    entry_time_advance(s, now);
    commit_clock_tick(s, now);
    struct shard_watermark w = {.time_ms = s->next_entry.time.ms, .last = raft_last_index(s->raft)};
    (void)shard_txn_count(s, &w.n_prepared);
    while (w.n_prepared > 0 && (o = shard_txn_next(s, &at)) != NULL)
        if (o->state == TXN_PREPARED && (oldest == NULL || o->change.v < oldest->change.v))
            oldest = o;
    if (oldest != NULL) {
        w.prepared_index = oldest->change;
        w.time_ms = txn_prepared_ms(s, &oldest->txn.id);
    }
    if (s->reshard.may_be_sealed) w.time_ms = 0;
    w.promised_ms = closed_time(s);
    return w;
}
