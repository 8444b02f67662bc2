/* SPDX-License-Identifier: Apache-2.0 */
/* Clients of a cluster whose servers are in distant regions. wan_clients.h states the rules. */
#include "sim/workloads/wan_clients.h"

#include "base/text.h"
#include "resp/reply.h"

enum {
    PIPELINE_REQUESTS = 20000,
    OUTSTANDING_MAX = PIPELINE_REQUESTS + 1,
    STREAM_GAP_US = 200,
    STREAM_REQUESTS = 4000,
    N_ALTERNATING_REQUESTS = 12,
    /* The longest election timeout on a LAN, plus time for the election. */
    ELECTION_MS = 2300,
};

struct sent_request {
    uint64_t sent_ns;
    uint32_t value; /* The expected reply. */
};

struct sender {
    struct sent_request queue[OUTSTANDING_MAX];
    uint32_t n_sent, n_replied, n_increments;
    uint32_t n_slow; /* The number of replies that took a round trip or more. */
    uint64_t slowest_ns;
};

struct wan_state {
    struct sender senders[WORKLOAD_CLIENTS];
    bool has_started;
    uint64_t leader_ran_ns; /* When the leader was last seen not to be paused. */
};

static struct sender *sender_of_client(const struct workload_client *client)
{
    return &((struct wan_state *)client->run->state)->senders[client->index];
}

/* ---- sending and receiving ---- */

/* Returns whether the client may send. Each machine has one client, and the clients start
 * once leadership has reached the home region. */
static bool may_send(struct workload_client *client)
{
    struct world *w = client->run->world;
    struct wan_state *state = client->run->state;

    if (!state->has_started) {
        const int leader = world_find_leader(w, world_group_under_test(w));
        state->has_started = leader >= 0 && w->plan->regions[leader] == w->plan->regions[0];
    }
    return state->has_started && client->index < w->plan->machines;
}

static void send_counter_request(struct workload_client *client, bool writes)
{
    struct sender *s = sender_of_client(client);

    check(s->n_sent - s->n_replied < OUTSTANDING_MAX);
    s->n_increments += writes;
    s->queue[s->n_sent++ % OUTSTANDING_MAX] = (struct sent_request){client->run->world->time.now_ns,
                                                                    s->n_increments};
    workload_send(client, "%s own:%u", writes ? "INCR" : "GET", client->index);
}

/* Ends the workload if its time is over and all replies have arrived. Returns whether the
 * time is over. */
static bool finish_if_time_is_over(struct workload_client *client)
{
    if (client->run->is_finishing)
        client->run->is_done = !workload_has_pending_requests(client->run);
    return client->run->is_finishing;
}

static bool parse_counter_reply(struct bytes reply, int64_t *value)
{
    struct cursor in = cursor_of(reply);
    struct bytes text;

    *value = 0;
    return bytes_start_with(reply, "$-1") || reply_read_int(reply, value) ||
           (reply_read_bulk(&in, &text) && parse_i64(text, value));
}

/* Checks that a request succeeded and reflects the client's earlier increments (rule T1). Returns
 * how long the request took. */
static uint64_t check_reply(struct workload_client *client, enum op_outcome outcome,
                            struct bytes reply)
{
    struct world *w = client->run->world;
    struct sender *s = sender_of_client(client);
    const struct sent_request r = s->queue[s->n_replied++ % OUTSTANDING_MAX];
    const uint64_t took_ns = w->time.now_ns - r.sent_ns;
    int64_t value;

    client->is_waiting = s->n_replied < s->n_sent;
    if (outcome != OUTCOME_OK || !parse_counter_reply(reply, &value) || value != r.value)
        world_fail(w, "distant client %u expected %u, but received '%.*s' (T1)", client->index,
                   r.value, reply.len > 2 ? (int)reply.len - 2 : 0, (const char *)reply.at);
    w->report.marks[MARK_pipelined_replies] += client->is_waiting;
    return took_ns;
}

/* ---- leadership transfers in the default keyspace ---- */

static void transfers_send_request(struct workload_client *client)
{
    if (!finish_if_time_is_over(client) && prng_chance(&client->prng, 100))
        send_counter_request(client, true);
}

static void transfers_on_reply(struct workload_client *client, enum op_outcome outcome,
                               struct bytes reply)
{
    (void)check_reply(client, outcome, reply);
}

const struct workload workload_wan_transfers = {
    .state_bytes = sizeof(struct wan_state),
    .send_request = transfers_send_request,
    .on_reply = transfers_on_reply,
    .is_open_loop = true,
    .timeout_message = "a distant client receives no reply",
};

/* ---- steady streams ---- */

/* Sends the next request of the client that writes to the leader at a high, steady rate. */
static void on_stream_tick(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct workload_client *client = ctx;
    struct timeline *time = &client->run->world->time;

    (void)unused;
    (void)unused_too;
    send_counter_request(client, true);
    if (sender_of_client(client)->n_sent < STREAM_REQUESTS)
        timeline_schedule(time, time->now_ns + STREAM_GAP_US * UINT64_C(1000), on_stream_tick,
                          client, 0, 0);
}

/* Client 0 writes at the leader, client 1 writes remotely, and client 2 reads remotely. */
static void stream_send_request(struct workload_client *client)
{
    const uint32_t n_at_leader = sender_of_client(&client->run->clients[0])->n_sent;

    if (n_at_leader == STREAM_REQUESTS) {
        (void)finish_if_time_is_over(client);
    } else if (may_send(client)) {
        if (client->index > 0) send_counter_request(client, client->index == 1);
        if (client->index == 0 && n_at_leader == 0) on_stream_tick(client, 0, 0);
    }
}

static void stream_on_reply(struct workload_client *client, enum op_outcome outcome,
                            struct bytes reply)
{
    struct world *w = client->run->world;
    struct sender *s = sender_of_client(client);
    const uint64_t took_ns = check_reply(client, outcome, reply);
    const uint64_t tenths = client->index == 0 ? 13 : 24;

    if (took_ns > s->slowest_ns) s->slowest_ns = took_ns;
    if (!client->is_waiting)
        world_log(w, "     slowest reply of client %u: %u ms", client->index,
                  (unsigned)(s->slowest_ns / NS_PER_MS));
    if (took_ns > distance_rtt_ns(w) * tenths / 10)
        world_fail(w, "distant client %u waited %u ms for a reply (T2)", client->index,
                   (unsigned)(took_ns / NS_PER_MS));
}

const struct workload workload_wan_stream = {
    .state_bytes = sizeof(struct wan_state),
    .send_request = stream_send_request,
    .on_reply = stream_on_reply,
    .is_open_loop = true,
    .timeout_message = "a stream of requests receives no reply",
};

/* ---- pipelines ---- */

/* Client 1 sends one request to find the leader, then a pipeline of writes or of reads. */
static void pipeline_send_request(struct workload_client *client)
{
    const struct sender *s = sender_of_client(client);

    if (client->index != 1 || client->is_waiting || !may_send(client)) return;
    if (s->n_sent == 0)
        send_counter_request(client, true);
    else if (s->n_sent > 1)
        (void)finish_if_time_is_over(client);
    else
        for (uint32_t i = 0; i < PIPELINE_REQUESTS; i++)
            send_counter_request(client, client->run->world->seed % 2 == 1);
}

static void pipeline_on_reply(struct workload_client *client, enum op_outcome outcome,
                              struct bytes reply)
{
    const uint64_t took_ns = check_reply(client, outcome, reply);

    if (sender_of_client(client)->n_replied == 1) return;
    if (!client->is_waiting)
        world_log(client->run->world, "     the pipeline took %u ms",
                  (unsigned)(took_ns / NS_PER_MS));
    if (took_ns > rtt_timeout_ns(NS_PER_SEC, 4, distance_rtt_ns(client->run->world)))
        world_fail(client->run->world, "a pipeline completed only %u requests in %u ms (T3)",
                   sender_of_client(client)->n_replied - 1, (unsigned)(took_ns / NS_PER_MS));
}

const struct workload workload_wan_pipeline = {
    .state_bytes = sizeof(struct wan_state),
    .send_request = pipeline_send_request,
    .on_reply = pipeline_on_reply,
    .is_open_loop = true,
    .timeout_message = "a pipeline receives no reply",
};

/* ---- nearby replicas ---- */

/* Each client first alternates between a write and a read, which the nearby replica must
 * refuse until it has the write. A steady stream of reads follows. */
static void nearest_send_request(struct workload_client *client)
{
    const struct sender *s = sender_of_client(client);

    if (!finish_if_time_is_over(client) && may_send(client) &&
        (s->n_sent == 0 || s->n_sent >= N_ALTERNATING_REQUESTS))
        send_counter_request(client, s->n_sent == 0);
}

static void nearest_on_reply(struct workload_client *client, enum op_outcome outcome,
                             struct bytes reply)
{
    struct world *w = client->run->world;
    struct sender *s = sender_of_client(client);

    const uint64_t took_ns = check_reply(client, outcome, reply);
    s->n_slow += distance_rtt_ns(w) > 0 && took_ns >= distance_rtt_ns(w) / 2;
    if (s->n_sent < N_ALTERNATING_REQUESTS) send_counter_request(client, s->n_sent % 2 == 0);
    if (client->run->is_finishing && s->n_slow > s->n_replied / 2)
        world_fail(w, "%u of %u reads of client %u left the client's region (T4)", s->n_slow,
                   s->n_replied, client->index);
}

const struct workload workload_wan_nearest = {
    .state_bytes = sizeof(struct wan_state),
    .send_request = nearest_send_request,
    .on_reply = nearest_on_reply,
    .is_open_loop = true,
    .timeout_message = "a client of a server without a replica receives no reply",
};

/* ---- remote learners ---- */

/* The clients only keep the shard from becoming idle. */
static void learner_send_request(struct workload_client *client)
{
    struct world *w = client->run->world;
    struct wan_state *state = client->run->state;
    const int leader = world_find_leader(w, world_group_under_test(w));

    if (leader < 0 || w->machines[leader].n_pause_faults == 0)
        state->leader_ran_ns = w->time.now_ns;
    if (w->time.now_ns > state->leader_ran_ns + ELECTION_MS * NS_PER_MS)
        world_fail(w, "nearby voters have not replaced a hung leader in %u ms (T5)", ELECTION_MS);
    if (!finish_if_time_is_over(client) && !client->is_waiting && prng_chance(&client->prng, 100))
        workload_send(client, "INCR own:%u", client->index);
}

static void learner_on_reply(struct workload_client *client, enum op_outcome outcome,
                             struct bytes reply)
{
    (void)client;
    (void)outcome;
    (void)reply;
}

const struct workload workload_wan_learner = {
    .state_bytes = sizeof(struct wan_state),
    .send_request = learner_send_request,
    .on_reply = learner_on_reply,
    .is_open_loop = true,
    .timeout_message = "a client receives no reply after the failover",
};
