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

struct counter_reader {
    /* The highest value of each counter that this connection has read. */
    int64_t highest_seen[WRITERS];
    uint32_t connection;
    uint32_t counter; /* Index of the counter that the pending request uses. */
    bool is_increment;
    /* `is_final_request` means that the client's current request was sent after all faults ended.
     * The client is finished once such a request has succeeded. */
    bool is_final_request, is_finished;
};

struct counter_readers {
    struct counter_reader list[WORKLOAD_CLIENTS];
    bool is_keyspace_created;
    uint32_t n_finished;
};

static void send_next_request(struct workload_client *client)
{
    struct counter_readers *all = client->run->state;
    struct counter_reader *r = &all->list[client->index];
    const uint64_t roll = prng_below(&client->prng, 10);

    if (!all->is_keyspace_created) {
        if (client->index == 0)
            workload_send(client, "KEYSPACE CREATE m MODE multi CONFLICT crdt REPLICAS 3");
        return;
    }
    if (r->is_finished) return;
    if (r->connection != client->conn.n_conns)
        *r = (struct counter_reader){.connection = client->conn.n_conns};
    r->is_final_request = client->run->is_finishing;
    r->is_increment = roll < 2 && client->index < WRITERS;
    r->counter = r->is_increment ? client->index : (uint32_t)prng_below(&client->prng, WRITERS);
    if (r->is_increment)
        workload_send(client, "INCR m:%u", r->counter);
    else if (roll == 2)
        workload_send(client, "EVAL \"return redis.call('GET', KEYS[1])\" 1 m:%u", r->counter);
    else
        workload_send(client, "GET m:%u", r->counter);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct counter_readers *all = client->run->state;
    struct counter_reader *r = &all->list[client->index];
    struct world *w = client->run->world;

    if (!all->is_keyspace_created) {
        all->is_keyspace_created = outcome == OUTCOME_OK;
        return;
    }
    w->report.marks[MARK_stale_rejections] += bytes_start_with(reply, "-STALE");
    if (bytes_start_with(reply, "-LOST")) memset(r->highest_seen, 0, sizeof r->highest_seen);
    if (outcome != OUTCOME_OK) return;
    const int64_t value = workload_parse_counter(reply);
    if (value < r->highest_seen[r->counter] + r->is_increment)
        world_fail(w, "client %u got %d for counter %u after %d on the same connection (CR1)",
                   client->index, (int)value, r->counter, (int)r->highest_seen[r->counter]);
    r->highest_seen[r->counter] = value;
    r->is_finished = r->is_final_request;
    all->n_finished += r->is_finished;
    client->run->is_done = all->n_finished == WORKLOAD_CLIENTS;
}

const struct workload workload_multi_counters = {
    .state_bytes = sizeof(struct counter_readers),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .pause_ms_max = 40,
    .timeout_message = "a connection cannot read its counters although all faults have ended",
};
