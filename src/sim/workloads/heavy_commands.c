/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) of commands that keep a server busy for seconds. Client 0 runs
 * scripts that write thousands of keys and list elements, through each server in turn.
 * The other clients read those keys, and write to two other keyspaces, also in
 * cross-shard transactions.
 *
 *    HV1  In a healthy cluster (sim/checkers/stalls.h), every request succeeds.
 *    HV2  A read sees all of a script's writes or none of them. */
#include "sim/checkers/stalls.h"
#include "sim/workloads/workload.h"

enum {
    /* A script's duration on the leader. The longest exceeds all timeouts except busy-timeout. */
    SHORTEST_MS = 500,
    LONGEST_MS = 7000,
    ENDLESS_MS = 15000,
    SCRIPT_PAUSE_MS_MAX = 3000,
};

struct heavy_state {
    uint32_t n_scripts;
    bool is_reading[WORKLOAD_CLIENTS];
};

/* The script's first and last write store the same value. The list makes a replica differ
 * from the others if it applies a part of the script twice. */
static void send_long_script(struct workload_client *client)
{
    struct heavy_state *h = client->run->state;
    const struct plan *plan = client->run->world->plan;
    const bool is_endless = plan->endless_commands && h->n_scripts % 3 == 1;
    const uint64_t ms = is_endless ? ENDLESS_MS
                                   : prng_range(&client->prng, SHORTEST_MS, LONGEST_MS);

    client->may_block = true;
    workload_send(client,
                  "EVAL \"redis.call('SET', KEYS[1], ARGV[1]) for i = 1, ARGV[2] / 2 do "
                  "redis.call('SET', KEYS[1] .. i, ARGV[1]) "
                  "redis.call('RPUSH', KEYS[3], i) end "
                  "redis.call('SET', KEYS[2], ARGV[1])\" 3 "
                  "own:{h}first own:{h}last own:{h}list %u %u",
                  ++h->n_scripts, (unsigned)(ms * 1000 / plan->work_us));
}

static void send_next_request(struct workload_client *client)
{
    struct heavy_state *h = client->run->state;

    if (client->run->is_finishing) {
        client->run->is_done = !workload_has_pending_requests(client->run);
        return;
    }
    if (client->index == 0) {
        if (!client->run->world->is_quiet_period) send_long_script(client);
        return;
    }
    client->may_block = stalls_plan_is_healthy(client->run->world->plan);
    h->is_reading[client->index] = prng_chance(&client->prng, 700);
    if (h->is_reading[client->index])
        workload_send(client, "MGET own:{h}first own:{h}last");
    else if (prng_chance(&client->prng, 300))
        workload_send(client, "MSET beside%u 1 lease:beside%u 1", client->index, client->index);
    else
        workload_send(client, "INCR beside");
}

static void check_read_is_atomic(struct workload_client *client, struct bytes reply)
{
    const struct bytes head = BYTES_OF("*2\r\n");
    const size_t half = (reply.len - head.len) / 2;
    const uint8_t *first = reply.at + head.len;

    if (reply.len != head.len + 2 * half || memcmp(first, first + half, half) != 0)
        world_fail(client->run->world, "client %u read a part of a script's writes (HV2)",
                   client->index);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    const struct heavy_state *h = client->run->state;
    struct world *w = client->run->world;

    if (outcome != OUTCOME_OK && stalls_plan_is_healthy(w->plan))
        world_fail(w, "client %u got an error in a healthy cluster (HV1): %.*s", client->index,
                   (int)reply.len, (const char *)reply.at);
    if (outcome == OUTCOME_OK && h->is_reading[client->index]) check_read_is_atomic(client, reply);
    if (client->index != 0) return;
    client->next_ns += prng_below(&client->prng, SCRIPT_PAUSE_MS_MAX * NS_PER_MS);
    /* Without a reply the connection is already being closed. */
    if (reply.len == 0) return;
    sim_conn_select_next_server(&client->conn);
    sim_conn_disconnect(&client->conn);
}

const struct workload workload_heavy_commands = {
    .state_bytes = sizeof(struct heavy_state),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .pause_ms_max = 200,
    .owns_keyspace = true,
    .timeout_message = "a client gets no reply although all faults have ended",
};
