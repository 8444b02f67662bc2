/* SPDX-License-Identifier: Apache-2.0 */
/* Connects commands, applied effects and followers' reports to the access history. */
#include "shard/evict/access.h"

#include "shard/evict/evict.h"
#include "shard/evict/history.h"
#include "shard/mode.h"
#include "shard/shard_state.h"
#include "store/last_lookup.h"

enum { HASH_BYTES = 4 };
#define NO_HASH UINT64_MAX

struct shard_access {
    struct instant now;    /* The time that was last passed to the history. */
    uint32_t last_applied; /* The hash of the key of the last applied effect. */
    /* The hash of the key that the running command looked up last, or NO_HASH. */
    uint64_t last_found;
    struct buf report;
};

static void advance_history(struct shard *s, struct instant now)
{
    s->evict.access->now = now;
    (void)history_advance(s->evict.access_history, store_key_count(s->store), now);
}

static inline void record_access(struct shard *s, uint32_t hash, struct instant now)
{
    if (UNLIKELY(now.ns > s->evict.access->now.ns)) advance_history(s, now);
    history_record_access(s->evict.access_history, hash);
}

static struct instant request_time(const struct shard *s)
{
    return s->eval.request != NULL && s->eval.request->monotonic_now.ns != 0
               ? s->eval.request->monotonic_now
               : s->now;
}

/* The evictor of a MODE multi shard receives the writes anyway, so only reads are reported. */
static bool must_report_access(const struct shard *s)
{
    if (!mode_merges_writes(s)) return s->leader_term.v == 0;
    return s->evict.state != NULL && s->evict.state->evictor.defers && s->eval.read_time.ms != 0;
}

static void view_record_access(void *ctx, struct bytes key, bool despite_no_touch)
{
    struct shard *s = ctx;
    struct buf *report = &s->evict.access->report;

    if (s->eval.request == NULL || (s->eval.request->no_touch && !despite_no_touch)) return;
    /* Normally the key has just been looked up, so reuse the hash from that lookup. */
    const uint32_t hash = despite_no_touch ? history_hash(key)
                                           : history_hash_at(store_last_lookup_position(s->store));
    /* Count one access per command, although a command on a collection looks up its key again after
     * each change. */
    if (hash == s->evict.access->last_found) return;
    s->evict.access->last_found = hash;
    if (must_report_access(s) && report->len < ACCESS_REPORT_BYTES_MAX) buf_put_u32(report, hash);
    record_access(s, hash, request_time(s));
}

static bool view_access(void *ctx, struct bytes key, bool frequency, bool sets, uint64_t *value)
{
    struct shard *s = ctx;

    if (frequency != (history_kind(s->evict.access_history) == HISTORY_LFU)) return false;
    advance_history(s, request_time(s));
    if (sets)
        history_set_idle_or_freq(s->evict.access_history, history_hash(key), *value);
    else
        *value = history_get_idle_or_freq(s->evict.access_history, history_hash(key));
    return true;
}

void access_apply_policy(struct shard *s)
{
    const enum evict_policy policy = s->evict.options.policy;
    const enum history_kind kind = evict_is_lfu(policy) ? HISTORY_LFU : HISTORY_LRU;
    const bool is_needed = evict_is_lru(policy) || evict_is_lfu(policy);

    if (is_needed && s->evict.access_history != NULL &&
        history_kind(s->evict.access_history) == kind)
        return;
    access_free(s);
    if (!is_needed) return;
    s->evict.access_history = history_new(s->config.mem, kind, s->now);
    s->evict.access = mem_alloc(s->config.mem, sizeof *s->evict.access);
    *s->evict.access = (struct shard_access){.report = buf_new(s->config.mem)};
    s->view.record_access = view_record_access;
    s->view.access_stats = view_access;
}

void access_free(struct shard *s)
{
    if (s->evict.access_history == NULL) return;
    history_free(s->evict.access_history);
    buf_free(&s->evict.access->report);
    mem_free(s->config.mem, s->evict.access, sizeof *s->evict.access);
    s->evict.access_history = NULL;
    s->evict.access = NULL;
    s->view.record_access = NULL;
    s->view.access_stats = NULL;
}

void access_begin_command(struct shard *s)
{
    s->evict.access->last_found = NO_HASH;
}

void access_record_effect(struct shard *s, const struct effect *e)
{
    if ((e->flags & EFFECT_SYSTEM) != 0 || e->kind == EFFECT_DELETE || e->kind == EFFECT_FLUSH ||
        e->kind == EFFECT_FREE_PAGES || e->type >= ITEM_PAGE)
        return;
    const uint32_t hash = history_hash(e->kind == EFFECT_RENAME ? e->value : e->key);

    /* Count one access per command, although a command on a collection logs one effect per
     * element. */
    if (hash == s->evict.access->last_applied && s->now.ns <= s->evict.access->now.ns) return;
    s->evict.access->last_applied = hash;
    record_access(s, hash, s->now);
}

struct access_history *shard_access_history(const struct shard *s)
{
    return s->evict.access_history;
}

struct bytes shard_access_report(const struct shard *s)
{
    return s->evict.access != NULL ? buf_bytes(&s->evict.access->report) : (struct bytes){NULL, 0};
}

void shard_access_report_clear(struct shard *s)
{
    buf_free(&s->evict.access->report);
}

bool access_report_is_valid(struct bytes report)
{
    return report.len > 0 && report.len <= ACCESS_REPORT_BYTES_MAX && report.len % HASH_BYTES == 0;
}

void shard_access_report_apply(struct shard *s, struct bytes report, struct instant now)
{
    for (size_t at = 0; s->evict.access_history != NULL && at < report.len; at += HASH_BYTES)
        record_access(s, load_u32le(report.at + at), now);
}
