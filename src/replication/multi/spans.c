/* SPDX-License-Identifier: Apache-2.0 */
/* An index of the local log of a MODE multi replica (site), used to find the entries that
 * a lagging peer needs without reading the whole log.
 *
 * The durable log is divided into ranges called "spans". Each span records, for each
 * writer id, the highest sequence number in that span (`grew`). The version vector
 * `before` covers everything before the first span. If a peer has all of `before`,
 * sending starts at the first span that contains an entry that the peer is missing.
 * Otherwise the log does not go back far enough for that peer.
 *
 *               spans[0].from      spans[1].from          durable
 *      before ..    │ grew             │ grew   ...          │ */
#include "replication/multi/causal_state.h"

/* The log is summarized in ranges (spans). Two adjacent spans are merged if the log after
 * them is at least SPAN_PART times as long as the two together. The number of spans is
 * then logarithmic in the log's length. Sending to a lagging peer starts at the beginning
 * of a span, so some entries are read that the peer already has. This rule keeps their
 * number small compared with the number of entries sent. */
enum { SPAN_PART = 2 };

static void drop(struct causal *c, uint32_t i)
{
    version_vector_free(&c->spans[i].grew);
    c->n_spans--;
    memmove(&c->spans[i], &c->spans[i + 1], (c->n_spans - i) * sizeof *c->spans);
}

/* Returns true if the log is likely to be compacted at a point between indexes `a` and
 * `b`. Such points are the last checkpoint, and the current and next limits for removing
 * tombstones (c->settled and c->mark).
 *
 * Entries for lagging peers are found through summaries of log ranges (spans). A span
 * must not cross such a point, because a span is dropped entirely when compaction removes
 * some of its entries. Peers that need only the span's remaining entries would then have
 * to fetch a whole checkpoint. */
static bool is_border(const struct causal *c, struct log_index a, struct log_index b)
{
    const uint64_t cuts[] = {c->saved.v, c->settled.index.v, c->mark.index.v};

    for (uint32_t i = 0; i < 3; i++)
        if (a.v <= cuts[i] && cuts[i] < b.v) return true;
    return false;
}

static void thin_out(struct causal *c)
{
    if (c->spans == NULL) return;
    for (uint32_t i = 0; i + 2 < c->n_spans;) {
        struct causal_span *s = &c->spans[i];
        const uint64_t after = c->durable.v - s[2].from.v;
        if (is_border(c, s->from, s[1].from) || (s[2].from.v - s->from.v) * SPAN_PART > after) {
            i++;
            continue;
        }
        version_vector_merge(&s->grew, &s[1].grew);
        drop(c, i + 1);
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

void causal_reach_grows(struct causal *c, struct log_index index, struct dot dot)
{
    struct causal_span *s = c->n_spans > 0 ? &c->spans[c->n_spans - 1] : NULL;

    if (s == NULL || is_border(c, s->from, index) ||
        index.v - s->from.v >= c->config.mark_entries) {
        thin_out(c);
        s = causal_span_new(c, index);
    }
    version_vector_advance(&s->grew, dot);
}

void causal_log_begins(struct causal *c, struct log_index first)
{
    if (first.v <= c->first.v) return;
    c->first = first;
    causal_durable(c, (struct log_index){first.v - 1});
    /* Drop the summary of every log range (span) that starts before `first`, because some
     * or all of its entries have been removed. */
    while (c->n_spans > 0 && c->spans[0].from.v < first.v) {
        version_vector_merge(&c->before, &c->spans[0].grew);
        drop(c, 0);
    }
    for (uint32_t i = 0; i < c->n_peers; i++) {
        struct causal_peer *p = &c->peers[i];
        if (p->cursor == CAUSAL_SET && p->next.v < first.v) p->cursor = CAUSAL_LOST;
    }
}

bool causal_lacks(const struct causal *c, const struct causal_peer *p,
                  const struct version_vector *v)
{
    for (uint32_t i = 0; i < v->n; i++)
        if (causal_is_for(c, p, v->at[i].writer) && !version_vector_includes(&p->vector, v->at[i]))
            return true;
    return false;
}

struct log_index causal_first_for(const struct causal *c, const struct causal_peer *p,
                                  struct log_index from)
{
    for (uint32_t i = 0; i < c->n_spans; i++) {
        const bool is_last = i + 1 == c->n_spans;
        if (!is_last && c->spans[i + 1].from.v <= from.v) continue;
        if (!causal_lacks(c, p, &c->spans[i].grew)) continue;
        return c->spans[i].from.v < from.v ? from : c->spans[i].from;
    }
    return (struct log_index){c->durable.v + 1};
}

const struct version_vector *causal_before_log(const struct causal *c)
{
    return &c->before;
}

struct log_index causal_first_unseen(const struct causal *c, const struct version_vector *seen)
{
    for (uint32_t i = 0; i < c->n_spans; i++)
        if (!version_vector_covers(seen, &c->spans[i].grew)) return c->spans[i].from;
    return (struct log_index){c->durable.v + 1};
}
