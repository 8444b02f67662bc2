/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) and a checker for partial and complete partitions.
 *
 * Three clients write and publish, one subscribes, and one blocks on an empty list. The
 * checks apply once the network is "stable", which means that no fault has begun or ended
 * for STABLE_MS.
 *
 * The cluster is "connected" if all servers run, and any two servers have a link that
 * works in both directions, or both have such a link to the same third server. In a
 * connected cluster:
 *
 *    B1  Every server executes every request promptly, and no blocked client or
 *        subscriber gets an error or is disconnected.
 *    B2  The subscriber receives every published message.
 *    B3  Every replica knows its leader, also in the meta shard and in idle shards.
 *    B4  No Raft term changes once the controller has balanced the leaders.
 *
 * A server is "isolated" if none of its links works in both directions. On an isolated
 * server:
 *
 *    B5  SENTINEL GET-MASTER-ADDR-BY-NAME returns no address.
 *    B6  Blocked clients and subscribers get an error or are disconnected. */
#include "shard/shard.h"
#include "sim/workloads/workload.h"
#include "sim/world/distance.h"

enum {
    SUBSCRIBER = 3,
    BLOCKED_CLIENT = 4,
    /* The network counts as stable this long after a fault begins or ends. A server needs
     * 5 s to close a dead connection, and 3 s more to notice a lost quorum. */
    STABLE_MS = 10000,
    /* This long after a fault begins or ends, the cluster is assumed to have finished
     * moving shard leaders to balance them across the servers. */
    BALANCED_MS = 15000,
    REPLY_LIMIT_MS = 1000,
    UNBLOCK_LIMIT_MS = 6000,
    CHECK_INTERVAL_MS = 100,
    KEYS = 4, /* Few keys are used, so that most shards stay idle. */
};

enum request { REQUEST_SET = 0, REQUEST_GET, REQUEST_PUBLISH, REQUEST_SENTINEL, N_REQUEST_KINDS };

struct links_state {
    enum request last_request[WORKLOAD_CLIENTS];
    uint64_t subscribed_ns; /* When the subscription began, or 0 if there is none. */
    uint64_t received_ns;   /* When the subscriber last received anything. */
    /* When a message was published that the subscriber has not received yet, or 0. */
    uint64_t undelivered_since_ns;
    /* Sum of the Raft terms of all replicas at the last check, or 0 if unknown. A changed
     * sum reveals an election. */
    uint64_t term_sum;
};

/* ---- the network ---- */

/* Returns when a fault last began or ended. */
static uint64_t last_change_ns(const struct world *w)
{
    uint64_t last_ns = w->faults_began_ns == 0 ? w->time.now_ns : w->faults_began_ns;

    for (uint32_t i = 0; w->faults_began_ns != 0 && i < w->schedule.n; i++) {
        const uint64_t begin_ns = w->faults_began_ns + w->schedule.faults[i].start_ns;
        const uint64_t end_ns = begin_ns + w->schedule.faults[i].duration_ns;
        const uint64_t at_ns = end_ns <= w->time.now_ns ? end_ns : begin_ns;
        if (!w->schedule.is_omitted[i] && at_ns <= w->time.now_ns && at_ns > last_ns)
            last_ns = at_ns;
    }
    return last_ns;
}

static bool was_stable_at(const struct world *w, uint64_t then_ns)
{
    return then_ns >= last_change_ns(w) + STABLE_MS * NS_PER_MS;
}

static bool has_link(const struct world *w, uint32_t a, uint32_t b)
{
    return w->net.n_cuts[a][b] == 0 && w->net.n_cuts[b][a] == 0;
}

static bool has_path(const struct world *w, uint32_t a, uint32_t b)
{
    for (uint32_t via = 0; via < w->plan->machines; via++)
        if (has_link(w, a, via) && has_link(w, via, b)) return true;
    return false;
}

static bool holds_for_all_pairs(const struct world *w,
                                bool (*holds)(const struct world *w, uint32_t a, uint32_t b))
{
    for (uint32_t a = 0; a < w->plan->machines; a++)
        for (uint32_t b = 0; b < a; b++)
            if (!holds(w, a, b)) return false;
    return true;
}

static bool is_connected_since(const struct world *w, uint64_t since_ns)
{
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].process == NULL || w->machines[i].n_pause_faults > 0) return false;
    return was_stable_at(w, since_ns) && holds_for_all_pairs(w, has_path);
}

static bool is_isolated_since(const struct world *w, uint32_t machine, uint64_t since_ns)
{
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (i != machine && has_link(w, i, machine)) return false;
    return was_stable_at(w, since_ns);
}

/* ---- periodic checks ---- */

static void check_leaders(struct world *w, struct links_state *all)
{
    uint64_t terms = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct shard *shard;
        for (uint32_t at = 0; (shard = server_next_replica(w->machines[i].process->server, &at));) {
            if (shard_leader(shard).v == 0)
                world_fail(w, "a replica on s%u knows no leader (B3)", i + 1);
            terms += shard_term(shard).v;
        }
    }
    if (all->term_sum != 0 && all->term_sum != terms)
        world_fail(w, "a leader changed although the network is stable (B4)");
    all->term_sum = terms;
}

static void check_waiting_client(const struct workload_client *client)
{
    struct world *w = client->run->world;
    /* A request and its replication may each take a detour through a distant server. */
    const uint64_t limit_ns = client->may_block
                                  ? UNBLOCK_LIMIT_MS * NS_PER_MS
                                  : REPLY_LIMIT_MS * NS_PER_MS + 2 * distance_rtt_ns(w);
    const uint64_t since_ns = w->time.now_ns - limit_ns;

    if (!client->is_waiting || client->conn.sent_ns + limit_ns > w->time.now_ns) return;
    if (client->may_block && is_isolated_since(w, client->conn.target, since_ns))
        world_fail(w, "s%u is isolated and keeps client %u waiting (B6)", client->conn.target + 1,
                   client->index);
    if (!client->may_block && is_connected_since(w, client->conn.sent_ns))
        world_fail(w, "s%u does not reply to client %u (B1)", client->conn.target + 1,
                   client->index);
}

static void on_check_timer(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct workload_run *run = ctx;
    struct world *w = run->world;
    struct links_state *all = run->state;
    const uint64_t now_ns = w->time.now_ns;

    (void)unused;
    (void)unused_too;
    run->is_done = run->is_finishing;
    if (run->is_done) return;
    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        check_waiting_client(&run->clients[i]);
    if (all->undelivered_since_ns != 0 &&
        now_ns > all->undelivered_since_ns + REPLY_LIMIT_MS * NS_PER_MS) {
        if (is_connected_since(w, all->undelivered_since_ns))
            world_fail(w, "the subscriber misses a published message (B2)");
        all->undelivered_since_ns = 0;
    }
    if (is_connected_since(w, now_ns) && now_ns >= last_change_ns(w) + BALANCED_MS * NS_PER_MS)
        check_leaders(w, all);
    else
        all->term_sum = 0;
    timeline_schedule(&w->time, now_ns + CHECK_INTERVAL_MS * NS_PER_MS, on_check_timer, run, 0, 0);
}

/* ---- clients ---- */

static void send_next_request(struct workload_client *client)
{
    struct links_state *all = client->run->state;
    const uint32_t key = (uint32_t)prng_below(&client->prng, KEYS);

    if (client->index == SUBSCRIBER || client->index == BLOCKED_CLIENT) {
        workload_send(client,
                      client->index == BLOCKED_CLIENT ? "BLPOP empty 0" : "SUBSCRIBE links");
        client->may_block = true;
        return;
    }
    all->last_request[client->index] = (enum request)prng_below(&client->prng, N_REQUEST_KINDS);
    switch (all->last_request[client->index]) {
    case REQUEST_SET: workload_send(client, "SET link%u 1", key); break;
    case REQUEST_GET: workload_send(client, "GET link%u", key); break;
    case REQUEST_PUBLISH: workload_send(client, "PUBLISH links 1"); break;
    case REQUEST_SENTINEL:
    case N_REQUEST_KINDS: workload_send(client, "SENTINEL GET-MASTER-ADDR-BY-NAME default"); break;
    }
}

static void on_subscriber_message(struct workload_client *client)
{
    struct links_state *all = client->run->state;

    all->received_ns = client->run->world->time.now_ns;
    all->undelivered_since_ns = 0;
    if (all->subscribed_ns == 0) all->subscribed_ns = all->received_ns;
    /* The subscriber keeps waiting for the next pub/sub message, without a timeout. */
    client->is_waiting = client->may_block = true;
}

static void check_reply(struct workload_client *client, struct bytes reply)
{
    struct world *w = client->run->world;
    struct links_state *all = client->run->state;
    const uint64_t sent_ns = client->conn.sent_ns;
    const bool no_master = bytes_start_with(reply, "*-1");

    if (is_connected_since(w, sent_ns)) {
        w->report.marks[MARK_requests_relayed] += !holds_for_all_pairs(w, has_link);
        if (no_master)
            world_fail(w, "s%u names no master although it is connected (B1)",
                       client->conn.target + 1);
        if (all->last_request[client->index] == REQUEST_PUBLISH && all->undelivered_since_ns == 0 &&
            all->subscribed_ns != 0 && all->received_ns < sent_ns)
            all->undelivered_since_ns = sent_ns;
    }
    if (all->last_request[client->index] == REQUEST_SENTINEL &&
        is_isolated_since(w, client->conn.target, sent_ns)) {
        w->report.marks[MARK_sentinel_rejections]++;
        if (!no_master)
            world_fail(w, "s%u is isolated and names a master (B5)", client->conn.target + 1);
    }
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct world *w = client->run->world;
    struct links_state *all = client->run->state;
    const bool is_blocking = client->index == SUBSCRIBER || client->index == BLOCKED_CLIENT;

    if (outcome == OUTCOME_OK && client->index == SUBSCRIBER) {
        on_subscriber_message(client);
    } else if (outcome == OUTCOME_OK) {
        check_reply(client, reply);
    } else {
        if (is_connected_since(w, is_blocking ? w->time.now_ns : client->conn.sent_ns))
            world_fail(w, "s%u fails the request of client %u: %.*s (B1)", client->conn.target + 1,
                       client->index, (int)reply.len, (const char *)reply.at);
        if (client->index == SUBSCRIBER) all->subscribed_ns = 0;
    }
}

static void init_workload(struct workload_run *run)
{
    timeline_schedule(&run->world->time, run->world->time.now_ns, on_check_timer, run, 0, 0);
}

const struct workload workload_broken_links = {
    .state_bytes = sizeof(struct links_state),
    .init = init_workload,
    .send_request = send_next_request,
    .on_reply = on_reply,
    .pause_ms_max = 300,
    .timeout_message = "the link checker did not finish",
};
