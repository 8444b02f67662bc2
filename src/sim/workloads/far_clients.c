/* SPDX-License-Identifier: Apache-2.0 */
/* Clients of a cluster whose servers are far apart. far_clients.h states the rules. */
#include "sim/workloads/far_clients.h"

#include "base/text.h"
#include "resp/reply.h"

enum {
    PIPELINE_REQUESTS = 20000,
    OUTSTANDING_MAX = PIPELINE_REQUESTS + 1,
    STREAM_GAP_US = 200,
    STREAM_REQUESTS = 4000,
    ALTERNATING = 12,
    /* The longest election timeout on a LAN, plus time for the election. */
    ELECTION_MS = 2300,
};

struct sent_request {
    uint64_t sent_ns;
    uint32_t value; /* The expected reply. */
};

struct sender {
    struct sent_request queue[OUTSTANDING_MAX];
    uint32_t n_sent, n_replied, increments;
    uint32_t n_slow; /* The number of replies that took a round trip or more. */
    uint64_t slowest_ns;
};

struct state {
    struct sender senders[WORKLOAD_CLIENTS];
    bool started;
    uint64_t leader_ran_ns; /* When the leader was last seen not to be paused. */
};

static struct sender *sender_of(const struct workload_client *m)
{
    return &((struct state *)m->run->state)->senders[m->number];
}

/* ---- sending and receiving ---- */

/* Returns whether the client may send. Each machine has one client, and the clients start
 * once leadership has reached the home region. */
static bool may_send(struct workload_client *m)
{
    struct world *w = m->run->world;
    struct state *state = m->run->state;

    if (!state->started) {
        const int leader = world_leader(w, world_first_group(w));
        state->started = leader >= 0 && w->plan->regions[leader] == w->plan->regions[0];
    }
    return state->started && m->number < w->plan->machines;
}

static void send_request(struct workload_client *m, bool writes)
{
    struct sender *s = sender_of(m);

    check(s->n_sent - s->n_replied < OUTSTANDING_MAX);
    s->increments += writes;
    s->queue[s->n_sent++ % OUTSTANDING_MAX] = (struct sent_request){m->run->world->time.now_ns,
                                                                    s->increments};
    workload_send(m, "%s own:%u", writes ? "INCR" : "GET", m->number);
}

/* Ends the workload if its time is over and all replies have arrived. Returns whether the
 * time is over. */
static bool has_ended(struct workload_client *m)
{
    if (m->run->ends) m->run->done = !workload_waits(m->run);
    return m->run->ends;
}

static bool read_counter(struct bytes reply, int64_t *value)
{
    struct cursor in = cursor_of(reply);
    struct bytes text;

    *value = 0;
    return reply_begins(reply, "$-1") || reply_read_int(reply, value) ||
           (reply_read_bulk(&in, &text) && parse_i64(text, value));
}

/* Checks a reply (T1), and returns how long the request took. */
static uint64_t check_reply(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct world *w = m->run->world;
    struct sender *s = sender_of(m);
    const struct sent_request r = s->queue[s->n_replied++ % OUTSTANDING_MAX];
    const uint64_t took_ns = w->time.now_ns - r.sent_ns;
    int64_t value;

    m->waits = s->n_replied < s->n_sent;
    if (fate != FATE_DONE || !read_counter(reply, &value) || value != r.value)
        world_fail(w, "distant client %u expected %u, but received '%.*s' (T1)", m->number, r.value,
                   reply.len > 2 ? (int)reply.len - 2 : 0, (const char *)reply.at);
    w->report.marks[MARK_overlapped] += m->waits;
    return took_ns;
}

/* ---- leadership transfers in the default keyspace ---- */

static void transfers_ask(struct workload_client *m)
{
    if (!has_ended(m) && prng_chance(&m->prng, 100)) send_request(m, true);
}

static void transfers_told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    (void)check_reply(m, fate, reply);
}

const struct workload workload_far_transfers = {
    .state_bytes = sizeof(struct state),
    .ask = transfers_ask,
    .told = transfers_told,
    .open_loop = true,
    .stuck = "a distant client receives no reply",
};

/* ---- steady streams ---- */

/* Sends the next request of the fast stream at the leader. */
static void stream_tick(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct workload_client *m = ctx;
    struct timeline *time = &m->run->world->time;

    (void)unused;
    (void)unused_too;
    send_request(m, true);
    if (sender_of(m)->n_sent < STREAM_REQUESTS)
        timeline_at(time, time->now_ns + STREAM_GAP_US * UINT64_C(1000), stream_tick, m, 0, 0);
}

/* Client 0 writes at the leader, client 1 writes remotely, and client 2 reads remotely. */
static void stream_ask(struct workload_client *m)
{
    const uint32_t n_at_leader = sender_of(&m->run->clients[0])->n_sent;

    if (n_at_leader == STREAM_REQUESTS) {
        (void)has_ended(m);
    } else if (may_send(m)) {
        if (m->number > 0) send_request(m, m->number == 1);
        if (m->number == 0 && n_at_leader == 0) stream_tick(m, 0, 0);
    }
}

static void stream_told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct world *w = m->run->world;
    struct sender *s = sender_of(m);
    const uint64_t took_ns = check_reply(m, fate, reply);
    const uint64_t tenths = m->number == 0 ? 13 : 24;

    if (took_ns > s->slowest_ns) s->slowest_ns = took_ns;
    if (!m->waits)
        world_log(w, "     slowest reply of client %u: %u ms", m->number,
                  (unsigned)(s->slowest_ns / NS_PER_MS));
    if (took_ns > distance_rtt_ns(w) * tenths / 10)
        world_fail(w, "distant client %u waited %u ms for a reply (T2)", m->number,
                   (unsigned)(took_ns / NS_PER_MS));
}

const struct workload workload_far_stream = {
    .state_bytes = sizeof(struct state),
    .ask = stream_ask,
    .told = stream_told,
    .open_loop = true,
    .stuck = "a stream of requests receives no reply",
};

/* ---- pipelines ---- */

/* Client 1 sends one request to find the leader, then a pipeline of writes or of reads. */
static void pipeline_ask(struct workload_client *m)
{
    const struct sender *s = sender_of(m);

    if (m->number != 1 || m->waits || !may_send(m)) return;
    if (s->n_sent == 0)
        send_request(m, true);
    else if (s->n_sent > 1)
        (void)has_ended(m);
    else
        for (uint32_t i = 0; i < PIPELINE_REQUESTS; i++)
            send_request(m, m->run->world->seed % 2 == 1);
}

static void pipeline_told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    const uint64_t took_ns = check_reply(m, fate, reply);

    if (sender_of(m)->n_replied == 1) return;
    if (!m->waits)
        world_log(m->run->world, "     the pipeline took %u ms", (unsigned)(took_ns / NS_PER_MS));
    if (took_ns > rtt_timeout_ns(NS_PER_SEC, 4, distance_rtt_ns(m->run->world)))
        world_fail(m->run->world, "a pipeline completed only %u requests in %u ms (T3)",
                   sender_of(m)->n_replied - 1, (unsigned)(took_ns / NS_PER_MS));
}

const struct workload workload_far_pipeline = {
    .state_bytes = sizeof(struct state),
    .ask = pipeline_ask,
    .told = pipeline_told,
    .open_loop = true,
    .stuck = "a pipeline receives no reply",
};

/* ---- nearby replicas ---- */

/* Each client first alternates between a write and a read, which the nearby replica must
 * refuse until it has the write. A steady stream of reads follows. */
static void nearest_ask(struct workload_client *m)
{
    const struct sender *s = sender_of(m);

    if (!has_ended(m) && may_send(m) && (s->n_sent == 0 || s->n_sent >= ALTERNATING))
        send_request(m, s->n_sent == 0);
}

static void nearest_told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct world *w = m->run->world;
    struct sender *s = sender_of(m);

    const uint64_t took_ns = check_reply(m, fate, reply);
    s->n_slow += distance_rtt_ns(w) > 0 && took_ns >= distance_rtt_ns(w) / 2;
    if (s->n_sent < ALTERNATING) send_request(m, s->n_sent % 2 == 0);
    if (m->run->ends && s->n_slow > s->n_replied / 2)
        world_fail(w, "%u of %u reads of client %u left the client's region (T4)", s->n_slow,
                   s->n_replied, m->number);
}

const struct workload workload_far_nearest = {
    .state_bytes = sizeof(struct state),
    .ask = nearest_ask,
    .told = nearest_told,
    .open_loop = true,
    .stuck = "a client of a server without a replica receives no reply",
};

/* ---- remote learners ---- */

/* The clients only keep the shard from becoming idle. */
static void learner_ask(struct workload_client *m)
{
    struct world *w = m->run->world;
    struct state *state = m->run->state;
    const int leader = world_leader(w, world_first_group(w));

    if (leader < 0 || w->machines[leader].paused == 0) state->leader_ran_ns = w->time.now_ns;
    if (w->time.now_ns > state->leader_ran_ns + ELECTION_MS * NS_PER_MS)
        world_fail(w, "nearby voters have not replaced a hung leader in %u ms (T5)", ELECTION_MS);
    if (!has_ended(m) && !m->waits && prng_chance(&m->prng, 100))
        workload_send(m, "INCR own:%u", m->number);
}

static void learner_told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    (void)m;
    (void)fate;
    (void)reply;
}

const struct workload workload_far_learner = {
    .state_bytes = sizeof(struct state),
    .ask = learner_ask,
    .told = learner_told,
    .open_loop = true,
    .stuck = "a client receives no reply after the failover",
};
