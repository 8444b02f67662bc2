/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) of open-loop clients. Such a client sends a request every few
 * milliseconds without waiting for replies, as a client library does when many threads
 * share one connection.
 *
 * Each client increments and reads its own counters in the keyspace "own". The seed
 * chooses the mix of commands for each client. The checker has three rules:
 *
 *    O1  In a run without faults, every request succeeds within ROUND_TRIPS_MAX network
 *        round trips. A round trip includes the longest one between two regions.
 *    O2  A reply includes every earlier increment that was acknowledged to the client,
 *        and no increment that the client sent later.
 *    O3  In a run without faults, no replica starts an election on its own. A leadership
 *        transfer is allowed, because leader balancing may outlast the setup. */
#include <stdio.h>

#include "base/hash.h"
#include "replication/raft/raft.h"
#include "shard/shard.h"
#include "sim/workloads/workload.h"

enum {
    KEYS = 1024,
    HOT_KEYS = 4,
    OUTSTANDING_MAX = 4096, /* A client with this many outstanding requests stops sending. */
    /* In a run without faults, each request must complete within this many network round
     * trips. The slowest path is in MODE paxos, through a server without a replica. That
     * path takes one round trip from the client to that server, one from there to a
     * replica, two for waiting on earlier reads, two to acquire ownership of the hash
     * slot, and one to write. */
    ROUND_TRIPS_MAX = 8,
};

enum operation { OP_INCR, OP_GET, OP_EXEC, OP_EVAL, OP_NO_CHANGE, OP_PUBLISH, OP_END };

/* The command mixes, of which each client uses one. A mix is a bit mask of enum operation
 * values. */
static const uint32_t mixes[] = {
    1 << OP_INCR,
    1 << OP_GET,
    1 << OP_INCR | 1 << OP_GET,
    1 << OP_INCR | 1 << OP_PUBLISH,
    1 << OP_INCR | 1 << OP_NO_CHANGE,
    1 << OP_EXEC | 1 << OP_EVAL | 1 << OP_GET,
};

enum reply_kind { REPLY_OTHER, REPLY_READ, REPLY_INCREMENT };

/* A reply that a client is waiting for. */
struct expected_reply {
    enum reply_kind kind;
    uint32_t key;
    /* The highest counter value that the reply may contain. This is the number of
     * increments of the key that the client had sent, up to and including this
     * request. */
    uint32_t value_max;
    uint64_t sent_ns;
};

struct sender {
    uint32_t tags[KEYS]; /* The hash tag of each counter. */
    uint32_t sent[KEYS], acknowledged[KEYS];
    struct expected_reply queue[OUTSTANDING_MAX];
    uint32_t queue_head, queue_len;
};

/* ---- sending ---- */

static struct sender *sender_of_client(const struct workload_client *client)
{
    return (struct sender *)client->run->state + client->index;
}

/* Chooses the hash tags of each client's keys. In a run without faults, no two clients
 * share a hash slot. In MODE paxos the ownership of a shared slot would move between
 * servers, and the latency limit (rule O1 in the file header) does not allow time for
 * that. In a run with faults, all clients use the same slots. */
static void choose_hash_tags(struct workload_run *run)
{
    const bool shared = run->world->schedule.n > 0;

    for (uint32_t id = 0; id < WORKLOAD_CLIENTS; id++) {
        struct sender *s = (struct sender *)run->state + id;
        for (uint32_t tag = 0, n = 0; n < KEYS; tag++) {
            char text[16];
            snprintf(text, sizeof text, "%u", tag);
            if (shared || (uint32_t)key_slot(bytes_of_str(text)) % WORKLOAD_CLIENTS == id)
                s->tags[n++] = tag;
        }
    }
}

static void expect_reply(struct workload_client *client, enum reply_kind kind, uint32_t key)
{
    struct sender *s = sender_of_client(client);

    s->sent[key] += kind == REPLY_INCREMENT;
    s->queue[(s->queue_head + s->queue_len++) % OUTSTANDING_MAX] = (struct expected_reply){
        kind, key, s->sent[key], client->run->world->time.now_ns};
}

static enum operation draw_operation(struct workload_client *client)
{
    const uint64_t mix_index = client->run->world->seed + client->index;
    const uint32_t mix = mixes[mix_index % (sizeof mixes / sizeof *mixes)];

    for (;;) {
        const uint64_t op = prng_below(&client->prng, OP_END);
        if (mix & (1u << op)) return (enum operation)op;
    }
}

static void send_request(struct workload_client *client)
{
    enum { REPLIES_MAX = 3 };
    const uint32_t id = client->index;
    const uint32_t key = (uint32_t)prng_below(&client->prng,
                                              prng_chance(&client->prng, 500) ? HOT_KEYS : KEYS);
    const uint32_t tag = sender_of_client(client)->tags[key];

    if (client->run->is_finishing) {
        client->run->is_done = !workload_has_pending_requests(client->run);
        return;
    }
    if (sender_of_client(client)->queue_len + REPLIES_MAX > OUTSTANDING_MAX) return;
    const enum operation op = draw_operation(client);
    switch (op) {
    case OP_INCR: workload_send(client, "INCR own:{%u}%u", tag, id); break;
    case OP_GET: workload_send(client, "GET own:{%u}%u", tag, id); break;
    case OP_EXEC:
        workload_send(client, "MULTI\r\nINCR own:{%u}%u\r\nEXEC", tag, id);
        expect_reply(client, REPLY_OTHER, key);
        expect_reply(client, REPLY_OTHER, key);
        break;
    case OP_EVAL:
        workload_send(client, "EVAL \"return redis.call('INCR', KEYS[1])\" 1 own:{%u}%u", tag, id);
        break;
    case OP_NO_CHANGE: workload_send(client, "DEL own:{%u}%uabsent", tag, id); break;
    case OP_PUBLISH: workload_send(client, "PUBLISH changes %u", key); break;
    case OP_END: check(false);
    }
    const bool increments = op == OP_INCR || op == OP_EXEC || op == OP_EVAL;
    expect_reply(client,
                 increments     ? REPLY_INCREMENT
                 : op == OP_GET ? REPLY_READ
                                : REPLY_OTHER,
                 key);
}

/* ---- checking ---- */

static void check_latency(struct workload_client *client, const struct expected_reply *e,
                          enum op_outcome outcome)
{
    struct world *w = client->run->world;
    const uint64_t round_trip_us = workload_round_trip_ns(w) / 1000;
    const uint64_t took_us = (w->time.now_ns - e->sent_ns) / 1000;

    if (outcome != OUTCOME_OK)
        world_fail(w, "a request of open-loop client %u failed without any fault (O1)",
                   client->index);
    if (took_us > ROUND_TRIPS_MAX * round_trip_us)
        world_fail(w,
                   "open-loop client %u waited %u ms for a reply, more than %u round "
                   "trips (O1)",
                   client->index, (unsigned)(took_us / 1000), ROUND_TRIPS_MAX);
}

static void check_no_election(struct workload_run *run, const struct machine *m)
{
    const struct shard *shard;
    uint32_t at = 0;

    if (run->world->schedule.n > 0) return;
    while ((shard = server_next_replica(m->process->server, &at)) != NULL)
        if (shard_raft_status(shard).role == RAFT_PRECANDIDATE)
            world_fail(run->world, "%s starts an election of shard %u without any fault (O3)",
                       m->name, shard_group(shard).v);
}

static void check_counter_value(struct workload_client *client, const struct expected_reply *e,
                                struct bytes reply)
{
    struct sender *s = sender_of_client(client);
    const int64_t value = workload_parse_counter(reply);

    s->acknowledged[e->key] += e->kind == REPLY_INCREMENT;
    if (value < s->acknowledged[e->key] || value > e->value_max)
        world_fail(client->run->world,
                   "open-loop client %u received %d for counter %u, but expected %u to "
                   "%u (O2)",
                   client->index, (int)value, e->key, s->acknowledged[e->key], e->value_max);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct world *w = client->run->world;
    struct sender *s = sender_of_client(client);
    const struct expected_reply e = s->queue[s->queue_head];
    const bool disconnected = reply.len == 0;

    s->queue_head = (s->queue_head + 1) % OUTSTANDING_MAX;
    s->queue_len = disconnected ? 0 : s->queue_len - 1;
    client->is_waiting = s->queue_len > 0;
    if (w->schedule.n == 0) check_latency(client, &e, outcome);
    if (outcome != OUTCOME_OK || e.kind == REPLY_OTHER) return;
    check_counter_value(client, &e, reply);
    w->report.marks[MARK_pipelined_replies] += client->is_waiting;
}

const struct workload workload_open_loop = {
    .state_bytes = WORKLOAD_CLIENTS * sizeof(struct sender),
    .init = choose_hash_tags,
    .send_request = send_request,
    .on_reply = on_reply,
    .after_iteration = check_no_election,
    .is_open_loop = true,
    .timeout_message = "an open-loop client receives no reply after the faults have ended",
};
