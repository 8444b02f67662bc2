/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for the MODE multi keyspace "own" while its number of shards changes.
 * Each client repeats three commands on a key of its own: VGET, a VSET that adds a sibling, and a
 * VSET with the context of that VGET. After an error or a change of server, the client takes a new
 * key, because its writes may be in doubt or at another replica.
 *
 *    SC1  A context replaces exactly its siblings, however many cutovers follow the VGET. The next
 *         VGET thus returns the values of the two VSETs, in their order. */
#include <stdio.h>

#include "resp/reply.h"
#include "sim/workloads/workload.h"

enum { CONTEXT_MAX = 256 };
enum step { STEP_READ, STEP_ADD, STEP_REPLACE, N_STEPS };

struct context_client {
    uint32_t key_number;
    uint32_t server;
    uint32_t n_steps; /* The commands on the current key that have succeeded. */
    char context[CONTEXT_MAX];
};

static struct context_client *state_of(const struct workload_client *client)
{
    return (struct context_client *)client->run->state + client->index;
}

static void take_new_key(const struct workload_client *client)
{
    struct context_client *c = state_of(client);

    *c = (struct context_client){.key_number = c->key_number + 1, .server = client->conn.target};
}

static void send_next_request(struct workload_client *client)
{
    struct context_client *c = state_of(client);
    const bool has_context = c->n_steps % N_STEPS == STEP_REPLACE;

    if (client->run->is_finishing) {
        client->run->is_done = true;
        return;
    }
    if (c->server != client->conn.target) take_new_key(client);
    if (c->n_steps % N_STEPS == STEP_READ)
        workload_send(client, "VGET own:siblings%u.%u", client->index, c->key_number);
    else
        workload_send(client, "VSET own:siblings%u.%u \"%s\" v%u", client->index, c->key_number,
                      has_context ? c->context : "", c->n_steps);
}

static void check_siblings(struct workload_client *client, struct bytes reply)
{
    struct context_client *c = state_of(client);
    struct cursor in = cursor_of(reply);
    struct bytes context, value;
    char expected[16];
    int64_t n;

    check(reply_read_header(&in, '*', &n) && reply_read_bulk(&in, &context) &&
          context.len < CONTEXT_MAX && reply_read_header(&in, '*', &n));
    snprintf(c->context, sizeof c->context, "%.*s", (int)context.len, (const char *)context.at);
    bool is_right = n == (c->n_steps == 0 ? 0 : 2);
    for (; is_right && n > 0; n--) {
        snprintf(expected, sizeof expected, "v%u", c->n_steps - (uint32_t)n);
        is_right = reply_read_bulk(&in, &value) && bytes_equal(value, bytes_of_str(expected));
    }
    if (!is_right)
        world_fail(client->run->world, "client %u reads wrong siblings after %u commands (SC1)",
                   client->index, c->n_steps);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct context_client *c = state_of(client);

    if (outcome != OUTCOME_OK) {
        take_new_key(client);
        return;
    }
    if (c->n_steps % N_STEPS == STEP_READ) check_siblings(client, reply);
    c->n_steps++;
}

const struct workload workload_sibling_contexts = {
    .state_bytes = WORKLOAD_CLIENTS * sizeof(struct context_client),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .pause_ms_max = 300,
    .owns_keyspace = true,
    .timeout_message = "the clients of siblings have not finished",
};
