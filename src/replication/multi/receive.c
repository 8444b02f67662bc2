/* SPDX-License-Identifier: Apache-2.0 */
/* Receives entries from the other replicas (sites) of a MODE multi shard and delivers
 * them in causal order.
 *
 * An entry is buffered (in `aside`) if it arrives before its dependencies, or if the
 * caller declines it for lack of time or memory. Each peer may have one window of
 * unacknowledged entries in flight (send.c), and a buffered entry is unacknowledged. A
 * slow replica therefore slows its senders down, and the buffer does not overflow.
 *
 * A peer below feature level 4 ignores the window, so its entries may find the buffer
 * full and are then dropped. This replica later notices that they are missing and
 * requests them with an ASK message. */
#include "replication/multi/causal_state.h"

/* Returns true if the entry with header `s` can be delivered: all earlier entries with
 * the same writer id, and all the entry's causal dependencies, have been delivered (M4 in
 * tests/model/README.md). */
static bool may_come(const struct causal *c, const struct stamp *s)
{
    if (!c->config.bug_no_holes && !version_vector_is_next(&c->vector, s->dot)) return false;
    for (uint32_t i = 0; i < s->n_grew && !c->config.bug_causal_order; i++)
        if (!version_vector_includes(&c->vector, s->grew[i])) return false;
    return true;
}

/* Handles a delivered or repeated entry that came from server `from`. If that server is the
 * usual source of the entry, then that source works, and another peer's help only doubles
 * the traffic. */
static void note_source(struct causal *c, struct server_id from, struct dot dot)
{
    struct causal_peer *writer = causal_peer_find(c, causal_server_of(dot.writer));

    if (writer != NULL && causal_source(writer).v == from.v)
        writer->delivers_until.ns = c->now.ns + causal_resend_ns(c);
}

static bool take(struct causal *c, const struct causal_entry *e)
{
    if (!may_come(c, &e->stamp)) return false;
    c->has_declined = !c->config.take(c->config.ctx, e);
    if (c->has_declined) return false;
    c->declined_since.ns = 0;
    /* The take() callback must have reported the entry with causal_logged(), which adds
     * the entry to this replica's version vector. */
    check(version_vector_includes(&c->vector, e->stamp.dot));
    return true;
}

/* ---- the buffer of undelivered entries ---- */

/* Returns the key of an entry in c->aside. If two entries get the same key, the second
 * one is dropped and later requested again. */
static uint64_t key_of(struct dot dot)
{
    return dot.writer * UINT64_C(0x9e3779b97f4a7c15) + dot.n;
}

static struct causal_aside *find_aside(const struct causal *c, struct dot dot)
{
    struct causal_aside *a = hmap_find(&c->aside, key_of(dot));

    return a != NULL && dot_equal(a->dot, dot) ? a : NULL;
}

/* Returns the buffered entry that directly follows the writer's last logged entry, or
 * NULL. */
static struct causal_aside *next_of(const struct causal *c, uint64_t writer)
{
    return find_aside(c, (struct dot){writer, version_vector_get(&c->vector, writer) + 1});
}

static size_t aside_size(struct bytes payload, const struct block *block)
{
    return sizeof(struct causal_aside) + (block != NULL ? 0 : payload.len);
}

static bool is_full(const struct causal *c, const struct causal_peer *p)
{
    return p->aside_bytes >= CAUSAL_ASIDE_WINDOWS * c->window;
}

static void put_aside(struct causal *c, struct causal_peer *p, const struct causal_entry *e)
{
    const uint64_t key = key_of(e->stamp.dot);

    /* The buffered entries may depend on `e`, so discard them to make space for `e`. */
    if (is_full(c, p) && may_come(c, &e->stamp)) causal_discard(c, p->id);
    if (is_full(c, p) || hmap_find(&c->aside, key) != NULL) {
        c->dropped++;
        return;
    }
    struct causal_aside *a = mem_alloc(c->mem, aside_size(e->payload, e->block));
    *a = (struct causal_aside){e->stamp.dot, p->id, e->payload, block_ref(e->block)};
    if (e->block == NULL) a->payload.at = memcpy(a + 1, e->payload.at, e->payload.len);
    hmap_put(&c->aside, key, a);
    version_vector_advance(&c->aside_last, a->dot);
    p->aside_bytes += causal_cost(a->payload);
}

static void drop(struct causal *c, struct causal_aside *a)
{
    struct block *block = a->block;

    causal_peer_find(c, a->from)->aside_bytes -= causal_cost(a->payload);
    hmap_remove(&c->aside, key_of(a->dot));
    mem_free(c->mem, a, aside_size(a->payload, block));
    block_unref(block);
    if (c->aside.count == 0) c->aside_last.n = 0;
}

void causal_discard(struct causal *c, struct server_id from)
{
    struct buf found = buf_new(c->mem);
    struct causal_aside *a;
    uint64_t at = 0, key;
    void *value;

    /* Collect the entries first, because the map must not change during an iteration. */
    while (hmap_next(&c->aside, &at, &key, &value)) {
        a = value;
        if (from.v == 0 || a->from.v == from.v) buf_put(&found, &value, sizeof value);
    }
    for (size_t i = 0; i < found.len; i += sizeof value) {
        memcpy(&value, found.at + i, sizeof value);
        drop(c, value);
    }
    buf_free(&found);
}

/* Delivers the writer's next entry if that entry is buffered and can be delivered. */
static bool deliver_next(struct causal *c, uint64_t writer)
{
    struct causal_aside *a = next_of(c, writer);

    if (a == NULL) return false;
    struct causal_entry e = {.payload = a->payload, .block = a->block};
    const bool is_whole = causal_read_stamp(a->payload, &c->read, &e.stamp);
    check(is_whole);
    if (!take(c, &e)) return false;
    note_source(c, a->from, a->dot);
    drop(c, a);
    return true;
}

/* The writers take turns, and each call starts after the writer of the last delivered
 * entry. One writer's backlog therefore does not hold back the other writers. */
void causal_deliver(struct causal *c)
{
    uint32_t i = c->aside_turn;

    c->stamped.n = 0;
    for (uint32_t in_vain = 0; in_vain < c->aside_last.n; in_vain++) {
        i = (i + 1) % c->aside_last.n;
        while (deliver_next(c, c->aside_last.at[i].writer)) {
            c->aside_turn = i;
            if (c->aside_last.n == 0) return;
            i = (i + 1) % c->aside_last.n;
            in_vain = 0;
        }
    }
}

void causal_arrived(const struct causal *c, struct version_vector *out)
{
    out->n = 0;
    version_vector_merge(out, &c->vector);
    for (uint32_t i = 0; i < c->aside_last.n; i++)
        if (next_of(c, c->aside_last.at[i].writer) != NULL)
            version_vector_advance(out, (struct dot){c->aside_last.at[i].writer, UINT64_MAX});
    for (uint32_t i = 0; i < c->vector.n; i++)
        if (!version_vector_includes(&c->on_disk, c->vector.at[i]))
            version_vector_advance(out, (struct dot){c->vector.at[i].writer, UINT64_MAX});
}

/* ---- handling an ENTRIES message ---- */

/* Records that the peer that we asked for missing entries (ASK) is relaying other
 * replicas' entries to us. The peer relays for only a few seconds per request, so this
 * function schedules the next request before that period ends. `p` is the peer that was
 * asked, and `server` wrote the entry. */
static void on_help(struct causal *c, const struct causal_peer *p, struct server_id server)
{
    const uint64_t again = c->now.ns + causal_resend_ns(c);
    const struct causal_peer *writer = causal_peer_find(c, server);

    if (writer != NULL) {
        /* A distant peer is faster than a relay, so its help would never end. */
        const bool overtakes = writer->relay.v != 0 && p->is_distant;
        if (overtakes || causal_source(writer).v == p->id.v ||
            c->now.ns < writer->delivers_until.ns)
            return;
    }
    c->helps = true;
    if (c->ask_at.ns > again) c->ask_at.ns = again;
}

/* Handles an entry that was received before. */
static void on_repeat(struct causal *c, const struct causal_peer *p, struct dot dot)
{
    c->repeated++;
    if (p != NULL) note_source(c, p->id, dot);
}

static void on_entry(struct causal *c, struct causal_peer *p, const struct causal_entry *e,
                     struct wall_time wall)
{
    const struct dot dot = e->stamp.dot;
    const uint32_t server = (uint32_t)(dot.writer >> 32);

    /* The sender has this entry, and therefore all earlier entries with the same writer
     * id. */
    if (p != NULL) version_vector_advance(&p->vector, stamp_last(&e->stamp));
    if (p != NULL && server != p->id.v) p->relays_until.ns = c->now.ns + causal_resend_ns(c);
    if (version_vector_includes(&c->vector, dot)) {
        /* The entry is a duplicate. Acknowledge the entry again, because the sender may
         * have missed the first acknowledgement. */
        version_vector_advance(
            &c->untold, (struct dot){dot.writer, version_vector_get(&c->on_disk, dot.writer)});
        on_repeat(c, p, dot);
        return;
    }
    if (find_aside(c, dot) != NULL) {
        on_repeat(c, p, dot);
        return;
    }
    /* Only this process writes under the id c->writer, and has logged all of its own
     * entries. An entry with that id that is not in our log cannot be genuine, so ignore
     * the entry. */
    if (dot.writer == c->writer) return;
    if (causal_is_early(c, e->stamp.time, wall)) {
        c->early.v = server;
        return;
    }
    const bool taken = take(c, e);
    if (p == NULL) return;
    if (p == &c->peers[c->asked] && server != p->id.v) on_help(c, p, (struct server_id){server});
    if (taken) {
        note_source(c, p->id, dot);
        return;
    }
    put_aside(c, p, e);
    /* The sender also has the entry's dependencies, and can be asked for them. */
    for (uint32_t i = 0; i < e->stamp.n_grew; i++)
        version_vector_advance(&p->vector, e->stamp.grew[i]);
}

bool causal_take(struct causal *c, struct causal_peer *p, struct cursor *in, struct block *block,
                 struct wall_time wall)
{
    struct causal_entry e;

    while (cursor_remaining(in) > 0) {
        if (!get_blob(in, &e.payload) || !causal_read_stamp(e.payload, &c->read, &e.stamp))
            return false;
        e.block = e.payload.len >= BLOCK_BYTES_MIN ? block : NULL;
        on_entry(c, p, &e, wall);
    }
    causal_deliver(c);
    return true;
}
