/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps a replica's ranges of log entries without changes. See quiet_entries.h. */
#include "shard/quiet_entries.h"

#include "meta/record.h"
#include "meta/users.h"
#include "shard/shard_state.h"
#include "shard/term_history.h"

enum {
    META_FEATURE_QUIET_ENTRIES = 5,
    SAVED_RANGES = 4, /* Format byte in a checkpoint. See also term_history.c. */
    RANGES_MAX = 16,
    RANGE_BYTES = 2 * sizeof(uint64_t),
    /* A larger entry counts as a change, which limits the cost of classifying it. */
    QUIET_ENTRY_BYTES_MAX = 256 << 10,
};

/* ---- classifying entries ---- */

static bool is_quiet_system_effect(const struct effect *e)
{
    switch (e->key.len > 0 ? e->key.at[0] : SYSTEM_NONE) {
    case SYSTEM_CLOSED_PREFIX:
    case SYSTEM_DELETED_TREE:
    case SYSTEM_SIZE:
    case SYSTEM_MIRROR: return true;
    /* These records are deleted some time after the write that has created them. */
    case SYSTEM_DEDUP:
    case SYSTEM_TXN: return e->kind == EFFECT_DELETE;
    default: return false;
    }
}

/* The catalog stream reports keyspaces, libraries, users and forced failovers (feed/catalog.c). */
static bool is_quiet_meta_effect(const struct effect *e)
{
    struct meta_record_key key;
    struct meta_shard shard;

    if (!record_key_decode(e->key, &key)) return !bytes_equal(e->key, META_USERS_KEY);
    if (key.kind == RECORD_SHARD && record_shard_decode(e->value, &shard))
        return shard.forced_failover != FORCED_FAILOVER_FENCED;
    return key.kind != RECORD_KEYSPACE && key.kind != RECORD_LIBRARY;
}

static bool is_quiet_entry(const struct shard *s, const struct raft_entry *entry)
{
    struct effect e;

    if (entry->kind != RAFT_COMMAND) return true;
    if (entry->payload.len > QUIET_ENTRY_BYTES_MAX) return false;
    struct cursor in = entry_effects_cursor(entry->payload, NULL);
    while (effect_decode(&in, &e) == EFFECT_OK) {
        const bool is_quiet = e.kind == EFFECT_FREE_PAGES ||
                              ((e.flags & EFFECT_SYSTEM) != 0
                                   ? is_quiet_system_effect(&e)
                                   : s->config.group.v == META_GROUP && is_quiet_meta_effect(&e));
        if (!is_quiet) return false;
    }
    return true;
}

/* ---- ranges ---- */

static uint64_t range_start(const struct buf *ranges, size_t at)
{
    return load_u64le(ranges->at + at);
}

static uint64_t range_end(const struct buf *ranges, size_t at)
{
    return load_u64le(ranges->at + at + sizeof(uint64_t));
}

static void remove_range(struct buf *ranges, size_t at)
{
    ranges->len -= RANGE_BYTES;
    memmove(ranges->at + at, ranges->at + at + RANGE_BYTES, ranges->len - at);
}

void quiet_entries_on_applied(struct shard *s, const struct raft_entry *entry)
{
    struct buf *ranges = &s->apply.quiet_ranges;

    if (!shard_has_capability(s, CAPABILITY_SHARED_POSITIONS) || !is_quiet_entry(s, entry)) return;
    if (ranges->len > 0 && range_end(ranges, ranges->len - RANGE_BYTES) == entry->index.v - 1) {
        ranges->len -= sizeof(uint64_t);
    } else {
        /* Keep the oldest range, because the log may already start within it. */
        if (ranges->len == RANGES_MAX * RANGE_BYTES) remove_range(ranges, RANGE_BYTES);
        buf_put_u64(ranges, entry->index.v - 1);
    }
    buf_put_u64(ranges, entry->index.v);
}

void quiet_entries_prune(struct shard *s, struct log_index log_start)
{
    struct buf *ranges = &s->apply.quiet_ranges;

    while (ranges->len > 0 && range_end(ranges, 0) < log_start.v)
        remove_range(ranges, 0);
}

struct log_index shard_skip_quiet_entries(const struct shard *s, struct term term,
                                          struct log_index index)
{
    const struct buf *ranges = &s->apply.quiet_ranges;
    const struct shard_position position = {.index = index, .term = term};

    for (size_t at = 0; at < ranges->len; at += RANGE_BYTES) {
        if (index.v < range_start(ranges, at) || index.v >= range_end(ranges, at)) continue;
        /* The meta shard has no term history, because it never loses a committed entry. */
        const bool has_entry = s->config.group.v == META_GROUP
                                   ? term.v <= s->applied_term.v
                                   : term_history_has_entry(s, &position);
        return has_entry ? (struct log_index){range_end(ranges, at)} : index;
    }
    return index;
}

/* ---- checkpoints ---- */

void quiet_entries_save(const struct shard *s, struct buf *out)
{
    const struct meta *m = s->config.meta;

    if (s->apply.quiet_ranges.len == 0 || !shard_has_capability(s, CAPABILITY_SHARED_POSITIONS) ||
        m == NULL || m->cluster.feature_level < META_FEATURE_QUIET_ENTRIES)
        return;
    buf_put_u8(out, SAVED_RANGES);
    buf_put_blob(out, buf_bytes(&s->apply.quiet_ranges));
}

bool quiet_entries_decode(struct cursor *in, struct bytes *ranges)
{
    *ranges = BYTES_OF("");
    if (cursor_remaining(in) == 0 || in->at[0] != SAVED_RANGES) return true;
    in->at++;
    return get_blob(in, ranges) && ranges->len % RANGE_BYTES == 0 &&
           ranges->len <= RANGES_MAX * RANGE_BYTES;
}
