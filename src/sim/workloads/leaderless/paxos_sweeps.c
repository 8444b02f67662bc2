/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for membership changes in MODE paxos while servers stall briefly.
 * Client 0 changes the number of replicas. Each other client pipelines writes to its own
 * hash slot, so only the sweep of a membership change competes with the slot's owner.
 *
 *   PS1  A sweep discards no write, so no client receives TRYAGAIN. */
#include "sim/workloads/workload.h"

enum { PIPELINE_WRITES = 4, CHANGE_INTERVAL_MS = 400 };

struct sweep_clients {
    uint32_t replies_left[WORKLOAD_CLIENTS];
    uint32_t n_changes;
};

static void send_request(struct workload_client *client)
{
    struct sweep_clients *all = client->run->state;

    if (client->index == 0) {
        if (!client->run->world->is_quiet_period)
            workload_send(client, "KEYSPACE ALTER own REPLICAS %d",
                          all->n_changes++ % 2 == 0 ? 5 : 3);
        return;
    }
    struct buf text = buf_new(&client->run->world->mem);
    for (uint32_t i = 0; i < PIPELINE_WRITES; i++)
        buf_putf(&text, "%sSET own:{%u}%u x", i > 0 ? "\r\n" : "", client->index, i);
    all->replies_left[client->index] = PIPELINE_WRITES;
    workload_send(client, "%.*s", (int)text.len, (const char *)text.at);
    buf_free(&text);
}

static void check_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct sweep_clients *all = client->run->state;

    if (client->index == 0) {
        client->next_ns = client->run->world->time.now_ns + CHANGE_INTERVAL_MS * NS_PER_MS;
        return;
    }
    if (bytes_start_with(reply, "-TRYAGAIN"))
        world_fail(client->run->world, "client %u received %.*s (PS1)", client->index,
                   (int)reply.len - 2, (const char *)reply.at);
    client->is_waiting = --all->replies_left[client->index] > 0 && reply.len > 0;
    client->run->is_done |= client->run->is_finishing && outcome == OUTCOME_OK;
}

const struct workload workload_paxos_sweeps = {
    .state_bytes = sizeof(struct sweep_clients),
    .send_request = send_request,
    .on_reply = check_reply,
    .pause_ms_max = 20,
    .owns_keyspace = true,
    .timeout_message = "no write succeeds although all faults have ended",
};
