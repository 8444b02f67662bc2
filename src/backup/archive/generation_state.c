/* SPDX-License-Identifier: Apache-2.0 */
/* Saves and loads the state of a generation, and computes its spans. See generation_state.h. */
#include "backup/archive/generation_state.h"

#include <stdlib.h>

#include "base/minmax.h"
#include "libclient/tool_mutant.h"

enum {
    /* A stream that is this far behind the catalog no longer delays the other keyspaces. */
    LAG_MS_MAX = 2000,
    /* A generation begins with a partial span only if it needs this long for a complete one. */
    FIRST_SPAN_WAIT_MS = 5000,
    PERIODS_MAX = 256, /* Further exceptions are joined with the last one. */
    GAPS_MAX = 256,    /* From this number on, the gaps of one keyspace are joined. */
};

struct generation_state generation_state_new(struct mem *mem)
{
    return (struct generation_state){.mem = mem,
                                     .streams = hmap_new(mem),
                                     .gaps = buf_new(mem),
                                     .spans = span_list_new(mem),
                                     .catalog_segments = buf_new(mem),
                                     .periods = buf_new(mem),
                                     .changes = buf_new(mem)};
}

static void free_saved_stream(struct generation_state *s, struct buf *saved)
{
    if (saved == NULL) return;
    buf_free(saved);
    mem_free(s->mem, saved, sizeof *saved);
}

void generation_state_free(struct generation_state *s)
{
    struct buf *saved;

    for (uint64_t at = 0; (saved = hmap_next_value(&s->streams, &at)) != NULL;)
        free_saved_stream(s, saved);
    hmap_free(&s->streams);
    buf_free(&s->gaps);
    span_list_free(&s->spans);
    buf_free(&s->catalog_segments);
    buf_free(&s->periods);
    buf_free(&s->changes);
    *s = generation_state_new(s->mem);
}

/* ---- streams and catalog segments ---- */

/* Applies a STATE_STREAM or STATE_STREAM_END record. Returns whether the state has changed. */
static bool save_stream(struct generation_state *s, const struct segment_record *r)
{
    struct buf *old = hmap_remove(&s->streams, r->shard), *saved = NULL;

    if (r->kind == STATE_STREAM) {
        saved = mem_alloc(s->mem, sizeof *saved);
        *saved = buf_new(s->mem);
        segment_record_encode(saved, r);
        (void)hmap_put(&s->streams, r->shard, saved);
    }
    const bool is_same = old == NULL || saved == NULL
                             ? old == saved
                             : bytes_equal(buf_bytes(old), buf_bytes(saved));
    free_saved_stream(s, old);
    return !is_same;
}

void generation_state_update_stream(struct generation_state *s, const struct segment_record *r)
{
    if (save_stream(s, r)) segment_record_encode(&s->changes, r);
}

bool generation_state_next_stream(const struct generation_state *s, uint64_t *at,
                                  struct segment_record *out)
{
    const struct buf *saved = hmap_next_value(&s->streams, at);

    if (saved == NULL) return false;
    struct cursor in = cursor_of(buf_bytes(saved));
    check(segment_record_decode(&in, out) == SEGMENT_DECODED);
    return true;
}

static bool save_catalog_segment(struct generation_state *s, const struct segment_record *r)
{
    const struct catalog_segment added = {r->segment, r->commit_ms};
    const struct catalog_segment *all = (const void *)s->catalog_segments.at;
    const size_t n = s->catalog_segments.len / sizeof added;

    if (n > 0 && all[n - 1].number >= added.number) return false;
    buf_put(&s->catalog_segments, &added, sizeof added);
    return true;
}

void generation_state_add_catalog_segment(struct generation_state *s, uint32_t segment,
                                          int64_t commit_ms)
{
    const struct segment_record r = {STATE_CATALOG_SEGMENT, .commit_ms = commit_ms,
                                     .segment = segment};

    if (save_catalog_segment(s, &r)) segment_record_encode(&s->changes, &r);
}

/* ---- gaps ---- */

static struct keyspace_gap *get_gaps(const struct buf *gaps, size_t *n)
{
    *n = gaps->len / sizeof(struct keyspace_gap);
    return (void *)gaps->at;
}

const struct keyspace_gap *generation_state_gaps(const struct generation_state *s, size_t *n)
{
    return get_gaps(&s->gaps, n);
}

static void append_gap(struct buf *gaps, struct bytes keyspace, struct archive_span times,
                       bool is_leaderless)
{
    struct keyspace_gap gap = {.times = times, .is_leaderless = is_leaderless};

    check(keyspace.len <= MANIFEST_NAME_MAX);
    if (keyspace.len > 0) memcpy(gap.keyspace, keyspace.at, keyspace.len);
    buf_put(gaps, &gap, sizeof gap);
}

void generation_state_add_gap(struct generation_state *s, const char *keyspace,
                              struct archive_span times, bool is_leaderless)
{
    size_t n;
    struct keyspace_gap *gaps = get_gaps(&s->gaps, &n);

    if (times.from_ms > times.to_ms) return;
    for (size_t i = 0; n >= GAPS_MAX && times.to_ms != INT64_MAX && i < n; i++) {
        if (strcmp(gaps[i].keyspace, keyspace) != 0 || gaps[i].times.to_ms == INT64_MAX) continue;
        gaps[i].times.from_ms = min_i64(gaps[i].times.from_ms, times.from_ms);
        gaps[i].times.to_ms = max_i64(gaps[i].times.to_ms, times.to_ms);
        return;
    }
    append_gap(&s->gaps, bytes_of_str(keyspace), times, is_leaderless);
}

static void remove_settled_gaps(struct generation_state *s)
{
    size_t n, n_kept = 0;
    struct keyspace_gap *gaps = get_gaps(&s->gaps, &n);

    for (size_t i = 0; i < n; i++)
        if (gaps[i].times.to_ms > s->settled_ms) gaps[n_kept++] = gaps[i];
    s->gaps.len = n_kept * sizeof *gaps;
}

void generation_state_close_gaps(struct generation_state *s, struct bytes keyspace,
                                 int64_t dropped_ms)
{
    size_t n;
    struct keyspace_gap *gaps = get_gaps(&s->gaps, &n);

    for (struct keyspace_gap *g = gaps; g < gaps + n; g++) {
        if (g->times.to_ms != INT64_MAX || !bytes_equal_str(keyspace, g->keyspace)) continue;
        const int64_t tolerance_ms = g->is_leaderless ? STATE_INTERVAL_MS_MAX : 0;
        g->times.to_ms = dropped_ms - g->times.from_ms < tolerance_ms ? 0 : dropped_ms;
    }
    remove_settled_gaps(s);
}

/* ---- spans ---- */

static int compare_gap_keyspaces(const void *a, const void *b)
{
    const struct keyspace_gap *x = a, *y = b;

    return strcmp(x->keyspace, y->keyspace);
}

/* Sets `excluded` to the keyspaces that lack the time `span.from_ms`. Returns the first part of
 * `span`, in which that set stays the same. */
static struct archive_span find_next_span(const struct buf *sorted_gaps, struct archive_span span,
                                          struct buf *excluded)
{
    size_t n;
    const struct keyspace_gap *gaps = get_gaps(sorted_gaps, &n);
    const char *previous = "";

    excluded->len = 0;
    for (size_t i = 0; i < n; i++) {
        const struct keyspace_gap *g = &gaps[i];
        if (g->times.from_ms > span.from_ms) span.to_ms = min_i64(span.to_ms, g->times.from_ms - 1);
        if (!span_contains(g->times, span.from_ms)) continue;
        span.to_ms = min_i64(span.to_ms, g->times.to_ms);
        if (strcmp(g->keyspace, previous) != 0)
            buf_putf(excluded, "%s%s", excluded->len > 0 ? " " : "", g->keyspace);
        previous = g->keyspace;
    }
    return span;
}

static bool excludes_all(struct bytes excluded, const struct stream_progress *streams, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (!names_contain(excluded, bytes_of_str(streams[i].keyspace))) return false;
    return excluded.len > 0;
}

static void add_spans(struct generation_state *s, struct buf *gaps, int64_t last_ms,
                      const struct stream_progress *streams, size_t n_streams)
{
    const bool may_begin_partial = last_ms - s->settled_ms >= FIRST_SPAN_WAIT_MS;
    struct archive_span span = {0, s->settled_ms};
    struct buf excluded = buf_new(s->mem);

    if (gaps->len > 0)
        qsort(gaps->at, gaps->len / sizeof(struct keyspace_gap), sizeof(struct keyspace_gap),
              compare_gap_keyspaces);
    while (span.to_ms < last_ms) {
        span = find_next_span(gaps, (struct archive_span){span.to_ms + 1, last_ms}, &excluded);
        const struct segment_record r = {STATE_SPAN, .names = buf_bytes(&excluded), .times = span};
        const size_t n_spans = span_list_count(&s->spans);
        if (excluded.len > 0 &&
            ((n_spans == 0 && !may_begin_partial) || n_spans >= GENERATION_SPANS_MAX ||
             excludes_all(r.names, streams, n_streams)))
            continue;
        if (span_list_add(&s->spans, span, r.names)) segment_record_encode(&s->changes, &r);
    }
    buf_free(&excluded);
}

void generation_state_advance(struct generation_state *s, const struct stream_progress *streams,
                              size_t n, int64_t catalog_ms)
{
    int64_t last_ms = catalog_ms, settled_ms = catalog_ms;
    struct buf gaps = buf_new(s->mem);
    size_t n_gaps;
    const struct keyspace_gap *saved = get_gaps(&s->gaps, &n_gaps);

    if (s->settled_ms == 0) return;
    buf_put(&gaps, s->gaps.at, s->gaps.len);
    for (size_t i = 0; i < n_gaps; i++)
        if (saved[i].times.to_ms == INT64_MAX)
            settled_ms = min_i64(settled_ms, saved[i].times.from_ms - 1);
    for (const struct stream_progress *p = streams; p < streams + n; p++) {
        const int64_t closed_ms = max_i64(p->closed_ms, p->created_ms);
        const int64_t end_ms = p->dropped_ms != 0 ? p->dropped_ms : INT64_MAX;
        if (closed_ms >= end_ms) continue;
        settled_ms = min_i64(settled_ms, closed_ms);
        if (closed_ms >= catalog_ms - LAG_MS_MAX)
            last_ms = min_i64(last_ms, closed_ms);
        else
            append_gap(&gaps, bytes_of_str(p->keyspace),
                       (struct archive_span){closed_ms + 1, end_ms}, false);
    }
    if (IS_MUTANT(tool_mutant, archive_cut_ignores_shards)) last_ms = catalog_ms;
    add_spans(s, &gaps, last_ms, streams, n);
    buf_free(&gaps);
    s->settled_ms = max_i64(s->settled_ms, settled_ms);
    remove_settled_gaps(s);
}

/* ---- completeness ---- */

static struct completeness_period *last_period(const struct generation_state *s)
{
    return s->periods.len > 0
               ? (struct completeness_period *)(void *)(s->periods.at + s->periods.len) - 1
               : NULL;
}

static void save_period(struct generation_state *s, struct completeness_period added)
{
    const struct completeness_period *last = last_period(s);

    if (last != NULL && !completeness_has_exception(&last->writes)) {
        s->periods.len -= sizeof added;
        last = last_period(s);
    }
    if (last != NULL && completeness_has_exception(&added.writes) &&
        (s->periods.len >= PERIODS_MAX * sizeof added ||
         (added.writes.except_ms <= last->times.to_ms &&
          strcmp(added.writes.servers, last->writes.servers) == 0))) {
        struct completeness earlier = last->writes;
        earlier.time_ms = added.writes.time_ms;
        completeness_merge(&added.writes, &earlier);
        added.times.from_ms = min_i64(added.times.from_ms, last->times.from_ms);
        s->periods.len -= sizeof added;
    }
    buf_put(&s->periods, &added, sizeof added);
}

static void encode_period(const struct completeness_period *p, struct buf *out)
{
    segment_record_encode(
        out, &(struct segment_record){STATE_WRITES, .times = p->times, .completeness = p->writes});
}

void generation_state_add_period(struct generation_state *s, const struct completeness_period *p)
{
    save_period(s, *p);
    if (s->stores_completeness) encode_period(p, &s->changes);
}

struct completeness generation_state_completeness(const struct generation_state *s)
{
    const struct completeness_period *last = last_period(s);
    const int64_t time_ms = span_list_last_complete(&s->spans).to_ms;

    return last != NULL && last->times.to_ms >= time_ms ? last->writes
                                                        : (struct completeness){.time_ms = time_ms};
}

/* ---- heads and cuts ---- */

static void encode_gaps(const struct generation_state *s, struct buf *out)
{
    size_t n;
    const struct keyspace_gap *gaps = get_gaps(&s->gaps, &n);

    for (size_t i = 0; i < n; i++)
        segment_record_encode(
            out, &(struct segment_record){STATE_GAP, gaps[i].is_leaderless * STREAM_IS_LEADERLESS,
                                          .keyspace = bytes_of_str(gaps[i].keyspace),
                                          .times = gaps[i].times});
}

void generation_state_encode_cut(struct generation_state *s, struct buf *out)
{
    encode_gaps(s, &s->changes);
    segment_record_encode(out, &(struct segment_record){SEGMENT_CUT, .n_cuts = ++s->n_cuts,
                                                        .settled_ms = s->settled_ms,
                                                        .state = buf_bytes(&s->changes)});
    s->changes.len = 0;
}

void generation_state_encode_head(const struct generation_state *s, uint32_t flags, struct buf *out)
{
    const struct catalog_segment *segments = (const void *)s->catalog_segments.at;
    struct buf state = buf_new(s->mem);
    const struct buf *saved;

    check(s->changes.len == 0);
    for (uint64_t at = 0; (saved = hmap_next_value(&s->streams, &at)) != NULL;)
        buf_put(&state, saved->at, saved->len);
    encode_gaps(s, &state);
    for (size_t i = 0; i < span_list_count(&s->spans); i++) {
        const struct listed_span *span = span_list_at(&s->spans, i);
        segment_record_encode(&state,
                              &(struct segment_record){STATE_SPAN, .times = span->times,
                                                       .names = buf_bytes(&span->excluded)});
    }
    for (size_t i = 0; i < s->catalog_segments.len / sizeof *segments; i++)
        segment_record_encode(&state,
                              &(struct segment_record){STATE_CATALOG_SEGMENT,
                                                       .commit_ms = segments[i].first_commit_ms,
                                                       .segment = segments[i].number});
    for (size_t at = 0; s->stores_completeness && at < s->periods.len;
         at += sizeof(struct completeness_period))
        encode_period((const void *)(s->periods.at + at), &state);
    if (s->stores_completeness) flags |= HEAD_HAS_COMPLETENESS;
    segment_record_encode(out, &(struct segment_record){SEGMENT_HEAD, flags, s->identity, s->n_cuts,
                                                        s->settled_ms, .state = buf_bytes(&state)});
    buf_free(&state);
}

static bool is_well_formed_state(struct bytes state)
{
    struct cursor in = cursor_of(state);
    struct segment_record item;

    while (cursor_remaining(&in) > 0)
        if (segment_record_decode(&in, &item) != SEGMENT_DECODED || item.kind < STATE_STREAM)
            return false;
    return true;
}

bool generation_state_apply(struct generation_state *s, const struct segment_record *r)
{
    struct segment_record item;

    if (r->kind != SEGMENT_HEAD && r->kind != SEGMENT_CUT) return true;
    if (!is_well_formed_state(r->state)) return false;
    if (r->kind == SEGMENT_HEAD) {
        generation_state_free(s);
        s->identity = r->identity;
        s->stores_completeness = (r->flags & HEAD_HAS_COMPLETENESS) != 0;
    }
    s->n_cuts = r->n_cuts;
    s->settled_ms = r->settled_ms;
    s->gaps.len = 0;
    for (struct cursor in = cursor_of(r->state);
         segment_record_decode(&in, &item) == SEGMENT_DECODED;) {
        if (item.kind == STATE_GAP)
            append_gap(&s->gaps, item.keyspace, item.times, item.flags & STREAM_IS_LEADERLESS);
        else if (item.kind == STATE_SPAN)
            (void)span_list_add(&s->spans, item.times, item.names);
        else if (item.kind == STATE_CATALOG_SEGMENT)
            (void)save_catalog_segment(s, &item);
        else if (item.kind == STATE_WRITES)
            save_period(s, (struct completeness_period){item.times, item.completeness});
        else if (item.kind != STATE_SHARD_WRITES)
            (void)save_stream(s, &item);
    }
    return true;
}
