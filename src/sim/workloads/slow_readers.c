/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for the limit on client buffers (src/route/client_memory.h).
 * All clients use one server, which depending on the seed is the leader, a follower or
 * has no replica. Each client pipelines pairs of a large read and a write: an MGET of a
 * long value and the client's counter, and an INCR of that counter. The replies to one
 * pipeline exceed the limit. Before it reads them, a client may stall briefly or for
 * seconds.
 *
 *   SR1  A server's unsent replies, apart from those of its largest client, stay within
 *        the limit.
 *   SR2  A read that waited for memory does not see the client's later write.
 *   SR3  A server evicts no more clients than have stalled for seconds.
 *   SR4  When the clients have read everything, the servers count no large replies. */
#include "base/text.h"
#include "sim/checkers/client_buffers.h"
#include "sim/workloads/workload.h"
#include "sim/world/machine.h"

enum { VALUE_BYTES = 40000, PAIRS_MAX = 20, BRIEF_STALL_MS = 300, LONG_STALL_MS = 2500 };

struct slow_reader {
    /* Number of outstanding replies. An even number means that a read replies next. */
    uint32_t replies_due;
    int64_t read; /* The counter that the last read returned, or -1 if the read failed. */
    uint64_t stall_ends_ns, next_ns;
    bool placed;   /* The client has moved to the common server. */
    bool finished; /* A pipeline has succeeded after the faults ended. */
};

struct slow_readers {
    enum { CREATING = 0, FILLING, READING } phase;
    struct slow_reader readers[WORKLOAD_CLIENTS];
    uint64_t long_stalls;
    uint64_t finished_ns; /* When the last client finished, or 0. */
};

/* ---- checks ---- */

static void check_server(struct workload_run *run, const struct server *s, bool at_end)
{
    const struct slow_readers *all = run->state;
    const uint64_t limit = run->world->plan->client_memory_bytes;
    uint64_t *marks = run->world->report.marks;
    const struct client_buffers_figures f = client_buffers_measure(s);

    marks[MARK_awaited_space] += f.n_waiting;
    marks[MARK_replies_deferred] += s->stats.replies_deferred > 0;
    marks[MARK_clients_evicted] += s->stats.evicted_clients > 0;
    if (f.others_bytes > limit)
        world_fail(run->world, "%s holds %llu bytes of replies besides its largest client's (SR1)",
                   s->identity.name, (unsigned long long)f.others_bytes);
    if (s->stats.evicted_clients > all->long_stalls)
        world_fail(run->world, "%s has evicted a client that reads (SR3)", s->identity.name);
    if (at_end && f.counted_bytes >= VALUE_BYTES)
        world_fail(run->world, "%s still counts %llu bytes of client buffers (SR4)",
                   s->identity.name, (unsigned long long)f.counted_bytes);
}

static void check_servers(struct workload_run *run, bool at_end)
{
    for (uint32_t i = 0; i < run->world->plan->machines; i++) {
        const struct process *p = run->world->machines[i].process;
        if (p != NULL && p->server != NULL) check_server(run, p->server, at_end);
    }
}

/* ---- clients ---- */

static void send_pipeline(struct workload_client *m, struct slow_readers *all)
{
    struct slow_reader *r = &all->readers[m->number];
    struct world *w = m->run->world;
    const uint32_t pairs = (uint32_t)prng_range(&m->prng, 1, PAIRS_MAX);
    struct buf text = buf_new(&w->mem);

    for (uint32_t i = 0; i < pairs; i++)
        buf_putf(&text, "%sMGET slow:{a}long slow:{a}%u\r\nINCR slow:{a}%u", i > 0 ? "\r\n" : "",
                 m->number, m->number);
    workload_send(m, "%.*s", (int)text.len, (const char *)text.at);
    buf_free(&text);
    r->replies_due = 2 * pairs;
    if (m->run->ends || prng_chance(&m->prng, 300)) return;
    const bool is_long = prng_chance(&m->prng, 400);
    all->long_stalls += is_long;
    r->stall_ends_ns = w->time.now_ns + (is_long ? LONG_STALL_MS : BRIEF_STALL_MS) * NS_PER_MS;
    m->caller.stalls = true;
}

static void prepare(struct workload_client *m, const struct slow_readers *all)
{
    static const char *const policies[] = {"raft", "raft READ any", "raft READ lease", "paxos"};

    if (all->phase == CREATING)
        workload_send(m, "KEYSPACE CREATE slow MODE %s REPLICAS 3",
                      policies[m->run->world->seed / 4 % 4]);
    else
        workload_send(m, "SETRANGE slow:{a}long %d x", VALUE_BYTES - 1);
}

static void ask(struct workload_client *m)
{
    struct slow_readers *all = m->run->state;
    struct slow_reader *r = &all->readers[m->number];
    const struct world *w = m->run->world;
    bool done = true;

    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        done &= all->readers[i].finished;
    if (done && all->finished_ns == 0) all->finished_ns = w->time.now_ns;
    /* A server may still hold a reply or a reservation for a request in transit. */
    done = done && w->time.now_ns >= all->finished_ns + NS_PER_SEC + 4 * distance_rtt_ns(w);
    check_servers(m->run, done);
    m->run->done = done;
    if (m->caller.stalls && w->time.now_ns >= r->stall_ends_ns) caller_resume(&m->caller);
    if (m->waits || !m->caller.up || r->finished || w->time.now_ns < r->next_ns) return;
    if (!r->placed) {
        r->placed = true;
        m->caller.target = (uint32_t)(w->seed % w->plan->machines);
        caller_give_up(&m->caller);
    } else if (all->phase == READING) {
        send_pipeline(m, all);
    } else if (m->number == 0) {
        prepare(m, all);
    }
}

/* Returns the counter in the reply to an MGET. */
static int64_t counter_read(struct workload_client *m, struct bytes reply)
{
    struct parsed_reply got;
    int64_t counter = 0;

    check(parse_reply(reply, &got) == PARSED_WHOLE);
    /* With READ any, a replica may not have the value yet. */
    if (got.parts[1].b.len != VALUE_BYTES && !reply_begins(reply, "*2\r\n$-1"))
        world_fail(m->run->world, "the long value has %zu bytes", got.parts[1].b.len);
    return parse_i64(got.parts[2].b, &counter) ? counter : 0;
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct slow_readers *all = m->run->state;
    struct slow_reader *r = &all->readers[m->number];
    int64_t counter;

    r->next_ns = m->run->world->time.now_ns + prng_below(&m->prng, 100 * NS_PER_MS);
    if (all->phase != READING) {
        if (fate == FATE_DONE) all->phase++;
        return;
    }
    if (r->replies_due-- % 2 == 0) {
        r->read = fate == FATE_DONE ? counter_read(m, reply) : -1;
    } else if (fate == FATE_DONE) {
        check(parse_i64((struct bytes){reply.at + 1, reply.len - 3}, &counter));
        if (r->read >= counter)
            world_fail(m->run->world, "a read returned %lld, and the next INCR %lld (SR2)",
                       (long long)r->read, (long long)counter);
        r->finished = m->run->ends && r->replies_due == 0;
    }
    m->waits = r->replies_due > 0 && reply.len > 0;
}

const struct workload workload_slow_readers = {
    .state_bytes = sizeof(struct slow_readers),
    .ask = ask,
    .told = told,
    .open_loop = true,
    .stuck = "a client that reads its replies does not get them all",
};
