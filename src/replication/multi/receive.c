/* SPDX-License-Identifier: Apache-2.0 */
/* Receives entries from the other replicas (sites) of a MODE multi shard and delivers
 * them in causal order.
 *
 * An entry that arrives before its dependencies is buffered (in `aside`) and retried
 * after each ENTRIES message. If the buffer is full, the entry is dropped. This replica
 * later notices that the entry is missing and requests the entry with an ASK message. */
#include "replication/multi/causal_state.h"

/* Each received entry that awaits delivery counts as its payload size plus this many
 * bytes towards the buffer's limit, aside_bytes_max. */
enum { ASIDE_COST = 256 };

/* Returns true if the entry with header `s` can be delivered: all earlier entries with
 * the same writer id, and all the entry's causal dependencies, have been delivered (M4 in
 * tests/model/README.md). */
static bool may_come(const struct causal *c, const struct stamp *s)
{
    if (!c->config.bug_no_holes && !vector_next(&c->vector, s->dot)) return false;
    for (uint32_t i = 0; i < s->n_grew && !c->config.bug_causal_order; i++)
        if (!vector_sees(&c->vector, s->grew[i])) return false;
    return true;
}

static bool take(struct causal *c, const struct causal_entry *e)
{
    if (!may_come(c, &e->stamp) || !c->config.take(c->config.ctx, e)) return false;
    /* The take() callback must have reported the entry with causal_logged(), which adds
     * the entry to this replica's version vector. */
    check(vector_sees(&c->vector, e->stamp.dot));
    return true;
}

/* ---- the buffer of undelivered entries ---- */

static struct block *large_block(struct bytes payload, struct block *block)
{
    return payload.len >= BLOCK_BYTES_MIN ? block : NULL;
}

/* Returns the position of the entry with id `dot` in the sorted buffer of undelivered
 * entries, or the insertion point if the entry is absent. */
static uint32_t place_of(const struct causal *c, struct dot dot)
{
    uint32_t from = 0, to = c->n_aside;

    while (from < to) {
        const uint32_t middle = from + (to - from) / 2;
        if (dot_order(c->aside[middle].dot, dot) < 0)
            from = middle + 1;
        else
            to = middle;
    }
    return from;
}

static void put_aside(struct causal *c, const struct causal_entry *e)
{
    const uint32_t i = place_of(c, e->stamp.dot);
    const uint64_t cost = e->payload.len + ASIDE_COST;

    if (i < c->n_aside && dot_order(c->aside[i].dot, e->stamp.dot) == 0) return;
    if (c->aside_bytes + cost > c->config.aside_bytes_max) return;

    struct bytes payload = e->payload;
    struct block *block = block_ref(e->block);
    if (block == NULL) {
        struct buf copy = buf_new(c->mem);
        buf_put(&copy, payload.at, payload.len);
        block = block_take(&copy);
        payload = buf_bytes(&block->bytes);
    }
    c->aside = rows_open(c->mem, c->aside, &c->n_aside, &c->aside_cap, i,
                         sizeof *c->aside);
    c->aside[i] = (struct causal_aside){e->stamp.dot, payload, block};
    c->aside_bytes += cost;
}

static void drop(struct causal *c, uint32_t from, uint32_t to)
{
    if (from == to) return;
    for (uint32_t i = from; i < to; i++) {
        c->aside_bytes -= c->aside[i].payload.len + ASIDE_COST;
        block_unref(c->aside[i].block);
    }
    memmove(&c->aside[from], &c->aside[to], (c->n_aside - to) * sizeof *c->aside);
    c->n_aside -= to - from;
}

void causal_take_none(struct causal *c)
{
    drop(c, 0, c->n_aside);
}

/* Tries to deliver a buffered entry. Returns true if the entry was delivered, now or
 * earlier, and can leave the buffer. */
static bool try_again(struct causal *c, const struct causal_aside *a)
{
    struct causal_entry e = {.payload = a->payload,
                             .block = large_block(a->payload, a->block)};

    if (vector_sees(&c->vector, a->dot)) return true;
    const bool is_whole = causal_read_stamp(a->payload, &c->read, &e.stamp);
    check(is_whole);
    return take(c, &e);
}

/* Delivers buffered entries until no more can be delivered. The buffer is sorted by
 * writer id and sequence number, and entries with the same writer id must be delivered in
 * order. So when an entry cannot be delivered, the loop skips to the next writer id. */
static void take_aside(struct causal *c)
{
    bool again = c->n_aside > 0;

    while (again) {
        again = false;
        for (uint32_t i = 0; i < c->n_aside;) {
            const uint64_t writer = c->aside[i].dot.writer;
            uint32_t k = i;
            while (k < c->n_aside && c->aside[k].dot.writer == writer &&
                   try_again(c, &c->aside[k]))
                k++;
            again = again || k > i;
            drop(c, i, k);
            i = place_of(c, (struct dot){writer, UINT64_MAX});
        }
    }
}

/* ---- handling an ENTRIES message ---- */

/* Records that the peer that we asked for missing entries (ASK) is relaying other
 * replicas' entries to us. The peer relays for only a few seconds per request, so this
 * function schedules the next request before that period ends. */
static void on_help(struct causal *c)
{
    const uint64_t again = c->now.ns + c->config.resend_ns;

    c->helps = true;
    if (c->ask_at.ns > again) c->ask_at.ns = again;
}

static void on_entry(struct causal *c, struct causal_peer *p,
                     const struct causal_entry *e, struct wall wall)
{
    const struct dot dot = e->stamp.dot;
    const uint32_t server = (uint32_t)(dot.writer >> 32);

    /* The sender has this entry, and therefore all earlier entries with the same writer
     * id. */
    if (p != NULL) vector_raise(&p->vector, stamp_last(&e->stamp));
    if (vector_sees(&c->vector, dot)) {
        /* The entry is a duplicate. Acknowledge the entry again, because the sender may
         * have missed the first acknowledgement. */
        vector_raise(&c->untold,
                     (struct dot){dot.writer, vector_of(&c->on_disk, dot.writer)});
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
    if (!take(c, e))
        put_aside(c, e);
    else if (p != NULL && p == &c->peers[c->asked] && server != p->id.v)
        on_help(c);
}

bool causal_take(struct causal *c, struct causal_peer *p, struct cursor *in,
                 struct block *block, struct wall wall)
{
    struct causal_entry e;

    while (cursor_left(in) > 0) {
        if (!get_blob(in, &e.payload) ||
            !causal_read_stamp(e.payload, &c->read, &e.stamp))
            return false;
        e.block = large_block(e.payload, block);
        on_entry(c, p, &e, wall);
    }
    take_aside(c);
    return true;
}
