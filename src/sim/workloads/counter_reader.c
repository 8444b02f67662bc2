/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for MODE multi with fewer replicas than servers. Two clients
 * each increment a counter, and all clients read both counters. A server without a
 * replica forwards these requests to another server.
 *
 *    CR1  On one connection a counter never decreases, and every reply includes the
 *         connection's earlier increments.
 *
 * The check starts again after a LOST error and on each new connection. */
#include "base/text.h"
#include "resp/reply.h"
#include "sim/workloads/workload.h"

enum { WRITERS = 2 };

struct reader {
    /* The highest value of each counter that this connection has read. */
    int64_t seen[WRITERS];
    uint32_t connection;
    uint32_t counter; /* Index of the counter that the pending request uses. */
    bool increments;
    /* `finishing` means that the client's current request was sent after all faults
     * ended. `finished` means that such a request has succeeded, so this client is
     * done. */
    bool finishing, finished;
};

struct readers {
    struct reader list[WORKLOAD_CLIENTS];
    bool created;
    uint32_t n_finished;
};

static void ask(struct workload_client *m)
{
    struct readers *all = m->run->state;
    struct reader *r = &all->list[m->number];
    const uint64_t dice = prng_below(&m->prng, 10);

    if (!all->created) {
        if (m->number == 0)
            workload_send(m, "KEYSPACE CREATE m MODE multi CONFLICT crdt REPLICAS 3");
        return;
    }
    if (r->finished) return;
    if (r->connection != m->caller.conns) *r = (struct reader){.connection = m->caller.conns};
    r->finishing = m->run->ends;
    r->increments = dice < 2 && m->number < WRITERS;
    r->counter = r->increments ? m->number : (uint32_t)prng_below(&m->prng, WRITERS);
    if (r->increments)
        workload_send(m, "INCR m:%u", r->counter);
    else if (dice == 2)
        workload_send(m, "EVAL \"return redis.call('GET', KEYS[1])\" 1 m:%u", r->counter);
    else
        workload_send(m, "GET m:%u", r->counter);
}

static int64_t value_of(struct bytes reply)
{
    struct cursor in = cursor_of(reply);
    struct bytes text;
    int64_t n;

    if (reply_begins(reply, "$-1")) return 0;
    check(reply_read_int(reply, &n) || (reply_read_bulk(&in, &text) && parse_i64(text, &n)));
    return n;
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct readers *all = m->run->state;
    struct reader *r = &all->list[m->number];
    struct world *w = m->run->world;

    if (!all->created) {
        all->created = fate == FATE_DONE;
        return;
    }
    w->report.marks[MARK_stale] += reply_begins(reply, "-STALE");
    if (reply_begins(reply, "-LOST")) memset(r->seen, 0, sizeof r->seen);
    if (fate != FATE_DONE) return;
    const int64_t value = value_of(reply);
    if (value < r->seen[r->counter] + r->increments)
        world_fail(w, "client %u got %d for counter %u after %d on the same connection (CR1)",
                   m->number, (int)value, r->counter, (int)r->seen[r->counter]);
    r->seen[r->counter] = value;
    r->finished = r->finishing;
    all->n_finished += r->finished;
    m->run->done = all->n_finished == WORKLOAD_CLIENTS;
}

const struct workload workload_counters = {
    .state_bytes = sizeof(struct readers),
    .ask = ask,
    .told = told,
    .pause_ms = 40,
    .stuck = "a connection cannot read its counters although all faults have ended",
};
