/* SPDX-License-Identifier: Apache-2.0 */
/* Workloads (workload.h) in which the clients of all servers compete for hash slots of the
 * MODE paxos keyspace "own". Each client sends a batch of commands and waits for all of
 * its replies. The plans have no faults, except that servers and links may stall briefly.
 *
 *    PC1  Every request succeeds. After a stall, a pipelined command may instead fail with
 *         TRYAGAIN. The end of a stall can break a connection between servers, and only
 *         then may a reply be UNCERTAIN.
 *    PC2  Each increment is applied exactly once if it succeeds, and never if it is refused.
 *    PC3  Without stalls, every batch finishes within a number of round trips that allows
 *         for a few turns of each server. So no server's clients starve.
 *    PC4  A reader that sees a write also sees the previous write of that connection. */

#include "peer/peer.h"
#include "sim/exemption.h"
#include "sim/workloads/workload.h"
#include "sim/world/distance.h"

enum {
    COUNTERS = 1500,
    HOT_COUNTERS = 4,
    PAIRS_MAX = 20000,
    /* One acquisition of a hash slot takes at most this many round trips: to pass the slot on, for
     * Phase 1, to fetch the slot and to write. */
    ACQUISITION_ROUND_TRIPS = 4,
    /* Round trips for the client's link, for failed reads, and for keeping a slot that
     * was acquired in advance. */
    OTHER_ROUND_TRIPS = 8,
};

enum contender_op_kind {
    OP_INCREMENT,
    OP_READ,
    OP_FINAL_READ,
    OP_WRITE_FIRST,
    OP_WRITE_SECOND,
    OP_READ_SECOND,
    OP_READ_FIRST
};

/* A command that awaits its reply. `key` is the index of a counter or, for a command on a struct
 * write_pair, the index of the client that writes the pair. */
struct contender_op {
    enum contender_op_kind kind;
    uint32_t key;
    uint32_t n_acked_before; /* The increments that were acknowledged before the command. */
};

/* Two pipelined writes that store the same sequence number in keys of different hash slots. Only
 * the first slot is contended. */
struct write_pair {
    bool first_succeeded;
    bool first_missed; /* A reader has seen the second write without the first. */
};

struct contender {
    struct contender_op ops[COUNTERS];
    uint32_t n_ops, n_replies;
    uint32_t n_acquisitions; /* How often the batch may need to acquire a hash slot. */
    uint64_t sent_ns;
    struct write_pair pairs[PAIRS_MAX]; /* Indexed from 1. */
    uint32_t n_pairs, pair_tag;         /* The latest pair, and the hash tag of its first key. */
    uint32_t pair_read;                 /* The pair that this client is reading. */
    bool saw_second;
};

struct contenders {
    struct contender list[WORKLOAD_CLIENTS];
    uint32_t sent[COUNTERS], acknowledged[COUNTERS], uncertain[COUNTERS];
    /* The connection from each server to each other, and when one last changed. */
    struct conn_id peer_conns[WORKLOAD_CLIENTS][WORKLOAD_CLIENTS];
    uint64_t conn_changed_ns;
    bool final_reads_sent;
};

/* ---- sending ---- */

static struct contender *contender_of_client(const struct workload_client *client)
{
    return &((struct contenders *)client->run->state)->list[client->index];
}

static void expect_reply(struct workload_client *client, enum contender_op_kind kind, uint32_t key)
{
    const struct contenders *all = client->run->state;
    struct contender *c = contender_of_client(client);

    c->ops[c->n_ops++] = (struct contender_op){kind, key, all->acknowledged[key]};
}

static void send_counter_op(struct workload_client *client, enum contender_op_kind kind,
                            uint32_t key)
{
    struct contenders *all = client->run->state;

    workload_send(client, "%s own:{%u}n", kind == OP_INCREMENT ? "INCR" : "GET", key);
    all->sent[key] += kind == OP_INCREMENT;
    expect_reply(client, kind, key);
}

static void send_write_pair(struct workload_client *client, uint32_t tag)
{
    struct contender *c = contender_of_client(client);

    if (c->n_pairs + 1 == PAIRS_MAX) return;
    c->n_pairs++;
    c->pair_tag = tag;
    workload_send(client, "SET own:{%u}first%u %u\r\nSET own:second%u %u", tag, client->index,
                  c->n_pairs, client->index, c->n_pairs);
    expect_reply(client, OP_WRITE_FIRST, client->index);
    expect_reply(client, OP_WRITE_SECOND, client->index);
}

static void send_read_pair(struct workload_client *client)
{
    const struct contenders *all = client->run->state;
    const uint32_t writer = (uint32_t)prng_below(&client->prng, WORKLOAD_CLIENTS);

    contender_of_client(client)->pair_read = all->list[writer].n_pairs;
    workload_send(client, "GET own:second%u\r\nGET own:{%u}first%u", writer,
                  all->list[writer].pair_tag, writer);
    expect_reply(client, OP_READ_SECOND, writer);
    expect_reply(client, OP_READ_FIRST, writer);
}

/* Returns true if the client should send a batch. At the end of the run, one client
 * instead reads all counters. */
static bool begin_batch(struct workload_client *client, uint32_t n_acquisitions)
{
    struct contenders *all = client->run->state;
    struct contender *c = contender_of_client(client);

    c->n_ops = c->n_replies = 0;
    c->n_acquisitions = n_acquisitions;
    c->sent_ns = client->run->world->time.now_ns;
    if (!client->run->is_finishing) return true;
    if (workload_has_pending_requests(client->run)) return false;
    client->run->is_done = all->final_reads_sent;
    c->n_acquisitions = 2;
    for (uint32_t key = 0; !all->final_reads_sent && key < COUNTERS; key++)
        if (all->sent[key] > 0) send_counter_op(client, OP_FINAL_READ, key);
    all->final_reads_sent = true;
    return false;
}

/* Sends a command on the one counter that all clients share. With some seeds, sometimes sends a
 * pipeline over several counters instead. */
static void use_hot_counter(struct workload_client *client)
{
    if (!begin_batch(client, 1)) return;
    if (client->run->world->seed / 2 % 2 == 0 || prng_chance(&client->prng, 700)) {
        send_counter_op(client, prng_chance(&client->prng, 800) ? OP_INCREMENT : OP_READ, 0);
        return;
    }
    contender_of_client(client)->n_acquisitions = 2 * HOT_COUNTERS;
    for (uint32_t i = 0; i < 2 * HOT_COUNTERS; i++)
        send_counter_op(client, prng_chance(&client->prng, 700) ? OP_INCREMENT : OP_READ,
                        (uint32_t)prng_below(&client->prng, HOT_COUNTERS));
}

static void use_counter_and_pairs(struct workload_client *client)
{
    if (!begin_batch(client, 2)) return;
    switch (prng_below(&client->prng, 4)) {
    case 0: send_counter_op(client, OP_INCREMENT, 0); break;
    case 1: send_write_pair(client, 0); break;
    default: send_read_pair(client);
    }
}

/* Moves to a new hash slot regularly, so that several servers acquire it concurrently. */
static void race_for_new_slots(struct workload_client *client)
{
    const struct world *w = client->run->world;
    const uint32_t tag = (uint32_t)(w->time.now_ns / workload_round_trip_ns(w) % COUNTERS);

    if (!begin_batch(client, 2)) return;
    switch (prng_below(&client->prng, 8)) {
    case 0: send_counter_op(client, OP_INCREMENT, tag); break;
    case 1:
    case 2: send_write_pair(client, tag); break;
    default: send_read_pair(client);
    }
}

/* Increments every counter, in an order that differs between the clients. */
static void send_long_pipeline(struct workload_client *client)
{
    static const uint32_t strides[] = {1, 7, COUNTERS - 1}; /* Coprime with COUNTERS. */
    const uint32_t stride = strides[prng_below(&client->prng, 3)];
    const uint32_t first = (uint32_t)prng_below(&client->prng, COUNTERS);
    const bool has_sent = contender_of_client(client)->n_acquisitions != 0;

    if ((has_sent && !client->run->is_finishing) || !begin_batch(client, 8)) return;
    client->conn.extra_timeout_ms = 60000; /* PC3 allows more than the usual timeout. */
    for (uint32_t i = 0; i < COUNTERS; i++)
        send_counter_op(client, OP_INCREMENT, (first + i * stride) % COUNTERS);
}

/* ---- checking ---- */

static void check_counter_value(struct workload_client *client, const struct contender_op *op,
                                uint32_t value)
{
    struct contenders *all = client->run->state;
    const uint32_t value_min = op->n_acked_before + (op->kind == OP_INCREMENT);
    const uint32_t value_max = op->kind == OP_FINAL_READ
                                   ? op->n_acked_before + all->uncertain[op->key]
                                   : all->sent[op->key];

    all->acknowledged[op->key] += op->kind == OP_INCREMENT;
    if (value < value_min || value > value_max)
        world_fail(client->run->world,
                   "client %u received %u for counter %u, but expected %u to %u (PC2)",
                   client->index, value, op->key, value_min, value_max);
}

static void check_pair_order(struct workload_client *client, const struct contender_op *op,
                             uint32_t value)
{
    struct contender *c = contender_of_client(client);
    struct contender *writer = &((struct contenders *)client->run->state)->list[op->key];
    const uint32_t number = op->kind == OP_WRITE_FIRST ? c->n_pairs : c->pair_read;
    struct write_pair *pair = &writer->pairs[number];

    if (op->kind == OP_WRITE_FIRST) pair->first_succeeded = true;
    if (op->kind == OP_READ_SECOND) c->saw_second = value >= number;
    if (op->kind == OP_READ_FIRST && c->saw_second && value < number) pair->first_missed = true;
    if (pair->first_succeeded && pair->first_missed)
        world_fail(client->run->world,
                   "a reader saw the second write of client %u's pair %u without the "
                   "first (PC4)",
                   op->key, number);
}

static void check_latency(struct workload_client *client, const struct contender *c)
{
    struct world *w = client->run->world;
    const uint64_t took_ns = w->time.now_ns - c->sent_ns;
    const uint32_t round_trips_max =
        c->n_acquisitions * w->plan->machines * ACQUISITION_ROUND_TRIPS + OTHER_ROUND_TRIPS;

    world_log(w, "     workload client %u waited %.1f round trips for %u commands", client->index,
              (double)took_ns / (double)workload_round_trip_ns(w), c->n_ops);
    if (w->schedule.n == 0 && took_ns > round_trips_max * workload_round_trip_ns(w))
        world_fail(w, "client %u waited %u ms, more than %u round trips (PC3)", client->index,
                   (unsigned)(took_ns / NS_PER_MS), round_trips_max);
}

static void track_peer_connections(struct workload_run *run, const struct machine *m)
{
    struct contenders *all = run->state;
    const struct world *w = m->world;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct process *other = w->machines[i].process;
        if (i == m->index || other == NULL) continue;
        const struct conn_id conn_id = peer_send_conn_id(m->process->server,
                                                         other->server->identity.server);
        if (conn_id.v == 0 ||
            (all->peer_conns[m->index][i].v != 0 && conn_id.v != all->peer_conns[m->index][i].v))
            all->conn_changed_ns = w->time.now_ns;
        all->peer_conns[m->index][i] = conn_id;
    }
}

static void check_error_is_allowed(struct workload_client *client, const struct contender_op *op,
                                   enum op_outcome outcome, struct bytes reply)
{
    enum { RECONNECT_MS = 1000 }; /* Further stalls can delay the new connection. */
    struct world *w = client->run->world;
    struct contenders *all = client->run->state;
    const struct contender *c = contender_of_client(client);
    const uint64_t reconnected_ns = all->conn_changed_ns + RECONNECT_MS * NS_PER_MS +
                                    2 * workload_round_trip_ns(w);
    /* UNCERTAIN and NOLEADER are allowed only after a connection broke. A command that changed
     * nothing gets NOLEADER if its confirmation is lost. */
    const bool is_allowed = outcome == OUTCOME_UNKNOWN || bytes_start_with(reply, "-NOLEADER")
                                ? EXEMPT(paxos_connection_broke, reconnected_ns >= c->sent_ns)
                                : EXEMPT(paxos_pipeline_preempted,
                                         c->n_ops > 1 && bytes_start_with(reply, "-TRYAGAIN"));

    all->uncertain[op->key] += outcome == OUTCOME_UNKNOWN && op->kind == OP_INCREMENT;
    if (w->schedule.n == 0 || !is_allowed)
        world_fail(w, "a request of client %u failed: %.*s (PC1)", client->index,
                   reply.len > 2 ? (int)reply.len - 2 : 0, (const char *)reply.at);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct world *w = client->run->world;
    struct contender *c = contender_of_client(client);
    const struct contender_op *op = &c->ops[c->n_replies++];

    client->is_waiting = c->n_replies < c->n_ops;
    w->report.marks[MARK_pipelined_replies] += workload_has_pending_requests(client->run);
    if (outcome != OUTCOME_OK) {
        c->saw_second = false;
        check_error_is_allowed(client, op, outcome, reply);
    } else if (op->kind <= OP_FINAL_READ) {
        check_counter_value(client, op, (uint32_t)workload_parse_counter(reply));
    } else if (op->kind != OP_WRITE_SECOND) {
        check_pair_order(client, op,
                         op->kind == OP_WRITE_FIRST ? 0 : (uint32_t)workload_parse_counter(reply));
    }
    if (!client->is_waiting) check_latency(client, c);
}

#define CONTENTION_WORKLOAD(send)                                                                  \
    {                                                                                              \
        .state_bytes = sizeof(struct contenders),                                                  \
        .send_request = (send),                                                                    \
        .on_reply = on_reply,                                                                      \
        .after_iteration = track_peer_connections,                                                 \
        .pause_ms_max = 1,                                                                         \
        .owns_keyspace = true,                                                                     \
        .timeout_message = "a client of a contended hash slot receives no reply (PC3)",            \
    }

const struct workload workload_paxos_hot = CONTENTION_WORKLOAD(use_hot_counter);
const struct workload workload_paxos_stalls = CONTENTION_WORKLOAD(use_counter_and_pairs);
const struct workload workload_paxos_races = CONTENTION_WORKLOAD(race_for_new_slots);
const struct workload workload_paxos_pipelines = CONTENTION_WORKLOAD(send_long_pipeline);
