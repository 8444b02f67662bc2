/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the clients that writers.h describes. */
#include "sim/scale/writers.h"

#include <inttypes.h>

#include "sim/workloads/workload.h"

enum {
    COUNTERS = 64,
    BUILT_IN_SHARDS = 2, /* The meta shard and the shard of the keyspace `default`. */
};

struct counter_writer {
    /* A counter's lowest allowed value, and the number of its increments whose outcome is
     * unknown. */
    struct expected_counter {
        int64_t min_value, n_unknown;
    } counters[COUNTERS];
    enum writers_job pending_job; /* The job of the request that was last sent. */
    uint32_t pending_counter;     /* The counter of that request. */
    uint32_t n_created, n_read_back;
};

struct scale_writers {
    enum writers_job job;
    struct counter_writer writers[WORKLOAD_CLIENTS];
};

static uint32_t shards_to_create(const struct world *w)
{
    return w->plan->scale.shards - BUILT_IN_SHARDS;
}

static uint32_t count_keyspaces(const struct world *w)
{
    return (shards_to_create(w) + POLICY_SHARDS_MAX - 1) / POLICY_SHARDS_MAX;
}

static uint32_t next_keyspace(const struct scale_writers *state, uint32_t client)
{
    return state->writers[client].n_created * WORKLOAD_CLIENTS + client;
}

static void send_keyspace_create(struct workload_client *client, uint32_t keyspace)
{
    const uint32_t left = shards_to_create(client->run->world) - keyspace * POLICY_SHARDS_MAX;

    workload_send(client, "KEYSPACE CREATE k%u MODE raft SHARDS %u", keyspace,
                  left < POLICY_SHARDS_MAX ? left : POLICY_SHARDS_MAX);
}

static void send_next_request(struct workload_client *client)
{
    struct scale_writers *state = client->run->state;
    struct counter_writer *writer = &state->writers[client->index];
    const struct world *w = client->run->world;
    const bool writes = state->job == WRITERS_WRITE;

    writer->pending_job = state->job;
    writer->pending_counter = writes ? (uint32_t)prng_below(&client->prng, COUNTERS)
                                     : writer->n_read_back;
    if (state->job == WRITERS_CREATE && next_keyspace(state, client->index) < count_keyspaces(w))
        send_keyspace_create(client, next_keyspace(state, client->index));
    else if (writes || (state->job == WRITERS_READ_BACK && writer->n_read_back < COUNTERS))
        workload_send(client, "%s k%u:%u-%u", writes ? "INCR" : "GET",
                      writer->pending_counter % count_keyspaces(w), client->index,
                      writer->pending_counter);
}

/* Checks that `value` is the counter's lowest value plus some unknown increments. */
static void check_counter_value(struct workload_client *client, struct expected_counter *c,
                                int64_t value)
{
    if (value < c->min_value || value > c->min_value + c->n_unknown)
        world_fail(client->run->world,
                   "client %u read %" PRId64 " from a counter with %" PRId64 " certain and %" PRId64
                   " uncertain increments (SC3)",
                   client->index, value, c->min_value, c->n_unknown);
    c->n_unknown -= value - c->min_value;
    c->min_value = value;
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct scale_writers *state = client->run->state;
    struct counter_writer *writer = &state->writers[client->index];

    if (writer->pending_job == WRITERS_CREATE) {
        writer->n_created += outcome == OUTCOME_OK;
        return;
    }
    struct expected_counter *c = &writer->counters[writer->pending_counter];
    if (writer->pending_job == WRITERS_WRITE) {
        c->min_value += outcome == OUTCOME_OK;
        c->n_unknown += outcome == OUTCOME_UNKNOWN;
    }
    if (outcome != OUTCOME_OK) return;
    client->run->world->report.marks[MARK_ops_completed]++;
    writer->n_read_back += writer->pending_job == WRITERS_READ_BACK;
    check_counter_value(client, c, workload_parse_counter(reply));
}

void writers_set_job(struct world *w, enum writers_job job)
{
    ((struct scale_writers *)w->workload_run->state)->job = job;
}

bool writers_are_done(const struct world *w)
{
    const struct scale_writers *state = w->workload_run->state;

    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        if (state->job == WRITERS_CREATE ? next_keyspace(state, i) < count_keyspaces(w)
                                         : state->writers[i].n_read_back < COUNTERS)
            return false;
    return true;
}

const struct workload workload_scale = {
    .state_bytes = sizeof(struct scale_writers),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .pause_ms_max = 20,
};
