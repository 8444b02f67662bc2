/* SPDX-License-Identifier: Apache-2.0 */
/* Writes and reads the times of log entries. See entry_time.h. */
#include "shard/entry_time.h"

#include "meta/meta.h"
#include "shard/shard_internal.h"

enum { TIME_BYTES = 6, RESOLVING_BYTES = 2 * TIME_BYTES + 8 };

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

struct entry_time entry_time_decode(struct bytes payload)
{
    struct entry_time t = {0};
    struct bytes meta;

    (void)entry_effects_cursor(payload, &meta);
    if (meta.len >= TIME_BYTES) t.time_ms = t.commit_ms = t.closed_ms = load_time(meta.at);
    if (meta.len >= RESOLVING_BYTES) {
        t.prepared_ms = load_time(meta.at + TIME_BYTES);
        t.prepared_index.v = load_u64le(meta.at + RESOLVING_BYTES - 8);
    }
    return t;
}

static bool has_level(const struct shard *s, uint32_t level)
{
    return s->config.meta != NULL && s->config.meta->cluster.feature_level >= level;
}

static bool has_entry_times(const struct shard *s)
{
    const bool is_meta = s->config.group.v == META_GROUP;

    return has_level(s, is_meta ? META_FEATURE_COMMIT_TIME : META_FEATURE_ENTRY_TIME) &&
           !s->config.without_entry_times && mode_has(s, CAPABILITY_LEADER);
}

void entry_time_encode(const struct shard *s, struct buf *out, const struct entry_time *prepare)
{
    uint8_t meta[RESOLVING_BYTES];

    if (!has_entry_times(s)) return;
    store_time(meta, s->next_entry.time.ms);
    if (prepare != NULL) {
        store_time(meta + TIME_BYTES, prepare->prepared_ms);
        store_u64le(meta + RESOLVING_BYTES - 8, prepare->prepared_index.v);
    }
    entry_encode_meta(out, (struct bytes){meta, prepare != NULL ? sizeof meta : TIME_BYTES});
}

void entry_time_overwrite(const struct shard *s, struct bytes payload)
{
    struct bytes meta;

    if (!mode_has(s, CAPABILITY_LEADER)) return;
    (void)entry_effects_cursor(payload, &meta);
    if (meta.len >= TIME_BYTES) store_time((uint8_t *)(uintptr_t)meta.at, s->next_entry.time.ms);
}

void entry_time_on_applied(struct shard *s, struct bytes payload)
{
    if (mode_has(s, CAPABILITY_LEADER))
        entry_time_advance(s, (struct wall_time){entry_time_decode(payload).time_ms});
}

struct shard_watermark shard_watermark(struct shard *s, struct wall_time now)
{
    const struct open_txn *o, *oldest = NULL;
    uint64_t at = 0;

    evaluation_flush_shared_entry(s);
    entry_time_advance(s, now);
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
    return w;
}

int64_t shard_latest_write_ms(const struct shard *s, struct wall_time now)
{
    return s->next_entry.time.ms > now.ms ? s->next_entry.time.ms : now.ms;
}
