/* SPDX-License-Identifier: Apache-2.0 */
/* An index of the local log of a MODE multi replica (site), used to find the entries that a lagging
 * peer needs without reading the whole log.
 *
 * The durable log is divided into ranges called "spans". Each span records, for each writer id, the
 * highest sequence number in that span. `compacted_vector` covers everything before the first span.
 * If a peer has all of `compacted_vector`, sending starts at the first span that contains an entry
 * that the peer is missing. Otherwise the log does not go back far enough for that peer. */
#include "replication/multi/causal_state.h"

/* The log is summarized in ranges (spans). Two adjacent spans are merged if the log after
 * them is at least SPAN_MERGE_RATIO times as long as the two together. The number of spans is
 * then logarithmic in the log's length. Sending to a lagging peer starts at the beginning
 * of a span, so some entries are read that the peer already has. This rule keeps their
 * number small compared with the number of entries sent. */
enum { SPAN_MERGE_RATIO = 2 };

static void remove_span(struct causal *c, uint32_t i)
{
    version_vector_free(&c->spans[i].vector);
    c->n_spans--;
    memmove(&c->spans[i], &c->spans[i + 1], (c->n_spans - i) * sizeof *c->spans);
}

/* Returns true if the log is likely to be compacted at a point between indexes `a` and
 * `b`. Such points are the last checkpoint, and the current and next limits for removing
 * tombstones (c->stable and c->candidate).
 *
 * Entries for lagging peers are found through summaries of log ranges (spans). A span
 * must not cross such a point, because a span is dropped entirely when compaction removes
 * some of its entries. Peers that need only the span's remaining entries would then have
 * to fetch a whole checkpoint. */
static bool crosses_compaction_point(const struct causal *c, struct log_index a, struct log_index b)
{
    const uint64_t points[] = {c->checkpoint_index.v, c->stable.index.v, c->candidate.index.v};

    for (uint32_t i = 0; i < 3; i++)
        if (a.v <= points[i] && points[i] < b.v) return true;
    return false;
}

static void merge_old_spans(struct causal *c)
{
    if (c->spans == NULL) return;
    for (uint32_t i = 0; i + 2 < c->n_spans;) {
        struct causal_span *s = &c->spans[i];
        const uint64_t after = c->durable.v - s[2].from.v;
        if (crosses_compaction_point(c, s->from, s[1].from) ||
            (s[2].from.v - s->from.v) * SPAN_MERGE_RATIO > after) {
            i++;
            continue;
        }
        version_vector_merge(&s->vector, &s[1].vector);
        remove_span(c, i + 1);
    }
}

struct causal_span *causal_span_new(struct causal *c, struct log_index from)
{
    c->spans = array_insert_gap(c->mem, c->spans, &c->n_spans, &c->spans_cap, c->n_spans,
                                sizeof *c->spans);
    struct causal_span *s = &c->spans[c->n_spans - 1];
    *s = (struct causal_span){from, version_vector_new(c->mem)};
    return s;
}

void causal_spans_add_entry(struct causal *c, struct log_index index, struct dot dot)
{
    struct causal_span *s = c->n_spans > 0 ? &c->spans[c->n_spans - 1] : NULL;

    if (s == NULL || crosses_compaction_point(c, s->from, index) ||
        index.v - s->from.v >= c->config.span_entries_max) {
        merge_old_spans(c);
        s = causal_span_new(c, index);
    }
    version_vector_advance(&s->vector, dot);
}

void causal_on_log_compacted(struct causal *c, struct log_index first)
{
    if (first.v <= c->first.v) return;
    c->first = first;
    causal_on_durable(c, (struct log_index){first.v - 1});
    /* Drop the summary of every log range (span) that starts before `first`, because some
     * or all of its entries have been removed. */
    while (c->n_spans > 0 && c->spans[0].from.v < first.v) {
        version_vector_merge(&c->compacted_vector, &c->spans[0].vector);
        remove_span(c, 0);
    }
    for (uint32_t i = 0; i < c->n_peers; i++) {
        struct causal_peer *p = &c->peers[i];
        if (p->cursor_state == CAUSAL_CURSOR_VALID && p->next_index.v < first.v)
            p->cursor_state = CAUSAL_CURSOR_STALE;
    }
}

bool causal_peer_is_missing(const struct causal *c, const struct causal_peer *p,
                            const struct version_vector *v)
{
    for (uint32_t i = 0; i < v->n; i++)
        if (causal_should_send_to(c, p, v->at[i].writer) &&
            !version_vector_includes(&p->vector, v->at[i]))
            return true;
    return false;
}

struct log_index causal_first_index_for_peer(const struct causal *c, const struct causal_peer *p,
                                             struct log_index from)
{
    for (uint32_t i = 0; i < c->n_spans; i++) {
        const bool is_last = i + 1 == c->n_spans;
        if (!is_last && c->spans[i + 1].from.v <= from.v) continue;
        if (!causal_peer_is_missing(c, p, &c->spans[i].vector)) continue;
        return c->spans[i].from.v < from.v ? from : c->spans[i].from;
    }
    return (struct log_index){c->durable.v + 1};
}

const struct version_vector *causal_compacted_vector(const struct causal *c)
{
    return &c->compacted_vector;
}

struct log_index causal_first_unseen_index(const struct causal *c,
                                           const struct version_vector *seen)
{
    for (uint32_t i = 0; i < c->n_spans; i++)
        if (!version_vector_covers(seen, &c->spans[i].vector)) return c->spans[i].from;
    return (struct log_index){c->durable.v + 1};
}
