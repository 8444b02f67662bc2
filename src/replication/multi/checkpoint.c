/* SPDX-License-Identifier: Apache-2.0 */
/* Saves and restores the state of one replica's MODE multi replication core in a
 * checkpoint. A writer is an id under which a replica numbers its writes. A span is a
 * range of the log (spans.c). The encoding is:
 *
 *    i64 highest timestamp, i64 clock, u64 this server's last writer id
 *    varint count, then for each writer in the order of its first log entry:
 *        u64 writer, varint its last sequence number before the first span
 *    varint count, then for each span of the log:
 *        varint index of the span's first entry, version vector of the span's entries
 *
 * A writer costs 9 to 13 bytes, plus the same again for each span in which the writer
 * wrote. Five replicas need 1 to 3 KB. Thousands of writers would need tens of KB, but
 * writers are rarely added: a restarted replica keeps its writer id if its peers confirm,
 * before its first write, that it has lost no writes (M2 in tests/model/README.md). */
#include "replication/multi/causal_state.h"

void causal_save(struct causal *c, struct buf *out)
{
    buf_put_u64(out, (uint64_t)c->max_timestamp);
    buf_put_u64(out, (uint64_t)c->clock);
    buf_put_u64(out, c->last_writer);
    /* Save only the writer ids that have durable entries. c->writers lists all ids in the
     * order of their first log entry, so those with durable entries are the first
     * c->durable_vector.n. */
    buf_put_varint(out, c->durable_vector.n);
    for (uint32_t i = 0; i < c->durable_vector.n; i++) {
        buf_put_u64(out, c->writers.at[i]);
        buf_put_varint(out, version_vector_get(&c->compacted_vector, c->writers.at[i]));
    }
    buf_put_varint(out, c->n_spans);
    for (uint32_t i = 0; i < c->n_spans; i++) {
        buf_put_varint(out, c->spans[i].from.v);
        version_vector_encode(out, &c->spans[i].vector);
    }
    c->checkpoint_index = c->durable;
}

static bool load_spans(struct causal *c, struct cursor *in, struct log_index base)
{
    struct log_index from, previous = {0};
    uint64_t n;

    if (!get_varint(in, &n)) return false;
    for (; n > 0; n--, previous = from) {
        if (!get_varint(in, &from.v) || from.v <= previous.v || from.v > base.v) return false;
        struct version_vector *vector = &causal_span_new(c, from)->vector;
        if (!version_vector_decode(in, vector)) return false;
        version_vector_merge(&c->vector, vector);
    }
    return true;
}

static bool load_writers(struct causal *c, struct cursor *in)
{
    uint64_t n;
    struct dot d;

    if (!get_varint(in, &n)) return false;
    for (uint64_t i = 0; i < n; i++) {
        if (!get_u64(in, &d.writer) || !get_varint(in, &d.n)) return false;
        if (writer_table_intern(&c->writers, d.writer) != i) return false;
        version_vector_advance(&c->compacted_vector, d);
    }
    version_vector_merge(&c->vector, &c->compacted_vector);
    return true;
}

bool causal_restore(struct causal *c, struct bytes saved, struct log_index base)
{
    struct cursor in = cursor_of(saved);
    uint64_t time, clock;

    if (!get_u64(&in, &time) || !get_u64(&in, &clock) || !get_u64(&in, &c->last_writer))
        return false;
    if (!load_writers(c, &in) || !load_spans(c, &in, base) || cursor_remaining(&in) > 0)
        return false;
    c->max_timestamp = (int64_t)time;
    c->clock = (int64_t)clock;
    /* The table of writer ids and the version vector must list the same ids (N2 in
     * causal_state.h). */
    for (uint32_t i = 0; i < c->writers.n; i++)
        if (version_vector_get(&c->vector, c->writers.at[i]) == 0) return false;
    return c->vector.n == c->writers.n;
}

/* Creates the replication state for a replica that has merged another replica's
 * checkpoint into its own. The result treats its log as starting after `base` and never
 * sends earlier entries to peers, because the local log does not contain the entries that
 * came with the other replica's checkpoint. */
struct causal *causal_new_merged(const struct causal *a, const struct causal *b,
                                 struct log_index base)
{
    struct causal *c = causal_new(&a->config, (struct bytes){NULL, 0}, base);

    c->max_timestamp = a->max_timestamp > b->max_timestamp ? a->max_timestamp : b->max_timestamp;
    c->clock = a->clock > b->clock ? a->clock : b->clock;
    c->last_writer = a->last_writer;
    version_vector_merge(&c->compacted_vector, &a->vector);
    version_vector_merge(&c->compacted_vector, &b->vector);
    /* Give every writer id in the merged version vector an index in the table of writer
     * ids (N2 in causal_state.h). */
    for (uint32_t i = 0; i < c->compacted_vector.n; i++)
        (void)writer_table_intern(&c->writers, c->compacted_vector.at[i].writer);
    version_vector_merge(&c->vector, &c->compacted_vector);
    version_vector_merge(&c->durable_vector, &c->compacted_vector);
    version_vector_merge(&c->next_deps, &c->compacted_vector);
    causal_on_log_compacted(c, (struct log_index){base.v + 1});
    return c;
}
