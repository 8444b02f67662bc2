/* SPDX-License-Identifier: Apache-2.0 */
/* Receives entries from the other replicas (sites) of a MODE multi shard and delivers them in
 * causal order.
 *
 * An entry is buffered if it arrives before its dependencies, or if the caller declines it for lack
 * of time or memory. Each peer may have one window of unacknowledged entries in flight (send.c),
 * and a buffered entry is unacknowledged. A slow replica therefore slows its senders down, and the
 * buffer rarely overflows.
 *
 * Entries find the buffer full only if their sender is below feature level 4 and ignores the
 * window, or counted a window as lost and sent another. Such entries are dropped. This replica
 * later notices that they are missing and requests them with a RESEND message. */
#include "base/mutation.h"
#include "replication/multi/causal_state.h"

/* Returns true if the entry with header `s` can be delivered: all earlier entries with
 * the same writer id, and all the entry's causal dependencies, have been delivered (M4 in
 * tests/model/README.md). */
static bool is_deliverable(const struct causal *c, const struct stamp *s)
{
    if (!IS_MUTANT(c->config.mutant, sites_no_holes) && !version_vector_is_next(&c->vector, s->dot))
        return false;
    for (uint32_t i = 0; i < s->n_deps && !IS_MUTANT(c->config.mutant, sites_causal_order); i++)
        if (!version_vector_includes(&c->vector, s->deps[i])) return false;
    return true;
}

/* Records that an entry, new or duplicate, came from server `from`. If that server is the entry's
 * usual source, then that source is working, and asking another peer to resend would only double
 * the traffic. */
static void record_source_activity(struct causal *c, struct server_id from, struct dot dot)
{
    struct causal_peer *writer = causal_peer_find(c, causal_writer_server(dot.writer));

    if (writer != NULL && causal_expected_source(writer).v == from.v)
        writer->delivers_until.ns = c->now.ns + causal_resend_interval_ns(c);
}

static bool try_deliver(struct causal *c, const struct causal_entry *e)
{
    if (!is_deliverable(c, &e->stamp)) return false;
    c->has_declined = !c->config.deliver(c->config.ctx, e);
    if (c->has_declined) return false;
    c->declined_since.ns = 0;
    /* The deliver() callback must have reported the entry with causal_on_logged(), which adds the
     * entry to this replica's version vector. */
    check(version_vector_includes(&c->vector, e->stamp.dot));
    return true;
}

/* ---- the buffer of undelivered entries ---- */

/* Returns the key of an entry in c->buffered. If two entries get the same key, the second
 * one is dropped and later requested again. */
static uint64_t buffer_key(struct dot dot)
{
    return dot.writer * UINT64_C(0x9e3779b97f4a7c15) + dot.n;
}

static struct causal_buffered_entry *find_buffered(const struct causal *c, struct dot dot)
{
    struct causal_buffered_entry *a = hmap_find(&c->buffered, buffer_key(dot));

    return a != NULL && dot_equal(a->dot, dot) ? a : NULL;
}

/* Returns the buffered entry that directly follows the writer's last logged entry, or
 * NULL. */
static struct causal_buffered_entry *next_buffered_of_writer(const struct causal *c,
                                                             uint64_t writer)
{
    return find_buffered(c, (struct dot){writer, version_vector_get(&c->vector, writer) + 1});
}

static size_t buffered_entry_size(struct bytes payload, const struct block *block)
{
    return sizeof(struct causal_buffered_entry) + (block != NULL ? 0 : payload.len);
}

static bool is_buffer_full(const struct causal *c, const struct causal_peer *p)
{
    return p->buffered_bytes >= CAUSAL_BUFFER_WINDOWS_MAX * c->window;
}

static void buffer_entry(struct causal *c, struct causal_peer *p, const struct causal_entry *e)
{
    const uint64_t key = buffer_key(e->stamp.dot);

    /* The buffered entries may depend on `e`, so discard them to make space for `e`. */
    if (is_buffer_full(c, p) && is_deliverable(c, &e->stamp)) causal_discard_buffered(c, p->id);
    if (is_buffer_full(c, p) || hmap_find(&c->buffered, key) != NULL) {
        c->dropped++;
        return;
    }
    struct causal_buffered_entry *a = mem_alloc(c->mem, buffered_entry_size(e->payload, e->block));
    *a = (struct causal_buffered_entry){e->stamp.dot, p->id, e->payload, block_ref(e->block)};
    if (e->block == NULL) a->payload.at = memcpy(a + 1, e->payload.at, e->payload.len);
    hmap_put(&c->buffered, key, a);
    version_vector_advance(&c->buffered_last, a->dot);
    p->buffered_bytes += causal_entry_cost(a->payload);
}

static void remove_buffered(struct causal *c, struct causal_buffered_entry *a)
{
    struct block *block = a->block;

    causal_peer_find(c, a->from)->buffered_bytes -= causal_entry_cost(a->payload);
    hmap_remove(&c->buffered, buffer_key(a->dot));
    mem_free(c->mem, a, buffered_entry_size(a->payload, block));
    block_unref(block);
    if (c->buffered.count == 0) c->buffered_last.n = 0;
}

void causal_discard_buffered(struct causal *c, struct server_id from)
{
    struct buf found = buf_new(c->mem);
    struct causal_buffered_entry *a;
    uint64_t at = 0, key;
    void *value;

    /* Collect the entries first, because the map must not change during an iteration. */
    while (hmap_next(&c->buffered, &at, &key, &value)) {
        a = value;
        if (from.v == 0 || a->from.v == from.v) buf_put(&found, &value, sizeof value);
    }
    for (size_t i = 0; i < found.len; i += sizeof value) {
        memcpy(&value, found.at + i, sizeof value);
        remove_buffered(c, value);
    }
    buf_free(&found);
}

/* Delivers the writer's next entry if that entry is buffered and can be delivered. */
static bool deliver_next(struct causal *c, uint64_t writer)
{
    struct causal_buffered_entry *a = next_buffered_of_writer(c, writer);

    if (a == NULL) return false;
    struct causal_entry e = {.payload = a->payload, .block = a->block};
    const bool is_valid = causal_decode_entry_stamp(a->payload, &c->scratch, &e.stamp);
    check(is_valid);
    if (!try_deliver(c, &e)) return false;
    record_source_activity(c, a->from, a->dot);
    remove_buffered(c, a);
    return true;
}

/* The writers take turns, and each call starts after the writer of the last delivered
 * entry. One writer's backlog therefore does not hold back the other writers. */
void causal_deliver_buffered(struct causal *c)
{
    uint32_t i = c->delivery_cursor;

    c->stamped.n = 0;
    for (uint32_t n_failed = 0; n_failed < c->buffered_last.n; n_failed++) {
        i = (i + 1) % c->buffered_last.n;
        while (deliver_next(c, c->buffered_last.at[i].writer)) {
            c->delivery_cursor = i;
            if (c->buffered_last.n == 0) return;
            i = (i + 1) % c->buffered_last.n;
            n_failed = 0;
        }
    }
}

void causal_arrived_vector(const struct causal *c, struct version_vector *out)
{
    out->n = 0;
    version_vector_merge(out, &c->vector);
    for (uint32_t i = 0; i < c->buffered_last.n; i++)
        if (next_buffered_of_writer(c, c->buffered_last.at[i].writer) != NULL)
            version_vector_advance(out, (struct dot){c->buffered_last.at[i].writer, UINT64_MAX});
    for (uint32_t i = 0; i < c->vector.n; i++)
        if (!version_vector_includes(&c->durable_vector, c->vector.at[i]))
            version_vector_advance(out, (struct dot){c->vector.at[i].writer, UINT64_MAX});
}

/* ---- handling an ENTRIES message ---- */

/* Records that peer `p`, which was sent a RESEND message, is relaying other replicas' entries to
 * us. The peer relays for only a few seconds per request, so this function schedules the next
 * request before that period ends. `server` wrote the entry. */
static void on_resent_entry(struct causal *c, const struct causal_peer *p, struct server_id server)
{
    const uint64_t renew_at_ns = c->now.ns + causal_resend_interval_ns(c);
    const struct causal_peer *writer = causal_peer_find(c, server);

    if (writer != NULL) {
        /* Do not extend a resend by a peer in another region if the writer has a relay. That peer's
         * entries arrive before the relay's, so the resend would never end. */
        const bool overtakes = writer->relay.v != 0 && p->is_distant;
        if (overtakes || causal_expected_source(writer).v == p->id.v ||
            c->now.ns < writer->delivers_until.ns)
            return;
    }
    c->resend_is_useful = true;
    if (c->next_resend_at.ns > renew_at_ns) c->next_resend_at.ns = renew_at_ns;
}

/* Handles an entry that was received before. */
static void on_duplicate_entry(struct causal *c, const struct causal_peer *p, struct dot dot)
{
    c->duplicates++;
    if (p != NULL) record_source_activity(c, p->id, dot);
}

static void on_entry(struct causal *c, struct causal_peer *p, const struct causal_entry *e,
                     struct wall_time wall)
{
    const struct dot dot = e->stamp.dot;
    const uint32_t server = (uint32_t)(dot.writer >> 32);

    /* The sender has this entry, and therefore all earlier entries with the same writer
     * id. */
    if (p != NULL) version_vector_advance(&p->vector, stamp_last_dot(&e->stamp));
    if (p != NULL && server != p->id.v)
        p->relays_until.ns = c->now.ns + causal_resend_interval_ns(c);
    if (version_vector_includes(&c->vector, dot)) {
        /* The entry is a duplicate. Acknowledge the entry again, because the sender may
         * have missed the first acknowledgement. */
        version_vector_advance(
            &c->unacked,
            (struct dot){dot.writer, version_vector_get(&c->durable_vector, dot.writer)});
        on_duplicate_entry(c, p, dot);
        return;
    }
    if (find_buffered(c, dot) != NULL) {
        on_duplicate_entry(c, p, dot);
        return;
    }
    /* Only this process writes under the id c->writer, and has logged all of its own
     * entries. An entry with that id that is not in our log cannot be genuine, so ignore
     * the entry. */
    if (dot.writer == c->writer) return;
    if (causal_exceeds_clock_skew(c, e->stamp.time, wall)) {
        c->clock_ahead_peer.v = server;
        return;
    }
    const bool is_delivered = try_deliver(c, e);
    if (p == NULL) return;
    if (p == &c->peers[c->resend_peer] && server != p->id.v)
        on_resent_entry(c, p, (struct server_id){server});
    if (is_delivered) {
        record_source_activity(c, p->id, dot);
        return;
    }
    buffer_entry(c, p, e);
    /* The sender also has the entry's dependencies, and can be asked for them. */
    for (uint32_t i = 0; i < e->stamp.n_deps; i++)
        version_vector_advance(&p->vector, e->stamp.deps[i]);
}

bool causal_handle_entries(struct causal *c, struct causal_peer *p, struct cursor *in,
                           struct block *block, struct wall_time wall)
{
    struct causal_entry e;

    while (cursor_remaining(in) > 0) {
        if (!get_blob(in, &e.payload) ||
            !causal_decode_entry_stamp(e.payload, &c->scratch, &e.stamp))
            return false;
        e.block = e.payload.len >= BLOCK_BYTES_MIN ? block : NULL;
        on_entry(c, p, &e, wall);
    }
    causal_deliver_buffered(c);
    return true;
}
