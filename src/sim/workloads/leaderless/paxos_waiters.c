/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) in which clients wait in BLPOP in MODE paxos, while other clients push at
 * changing servers. Each BLPOP has a new key, but the keys share a few hash slots, whose owners
 * therefore change. A partition or a restart makes the waiter's server miss pushes. Servers relay
 * around one broken link and owners resend, so the workload also isolates the server of one push.
 *
 *    PW1  A waiter receives an acknowledged push within wake_limit_ns(). That time restarts when
 *         the connections of the waiter's server change, and runs only while that server is
 *         connected to a majority and has noticed each broken link.
 *    PW2  A waiter receives only the element that was pushed for it. */
#include <stdio.h>

#include "route/route.h"
#include "shard/paxos/acceptor.h"
#include "sim/workloads/workload.h"

enum { WAITERS = 3, SLOTS_PER_WAITER = 2, ISOLATION_MS = 12000 };

struct waiting_client {
    uint32_t key;       /* The number of the current key, which is also the pushed element. */
    uint64_t pushed_ns; /* When a push to that key was acknowledged, or 0. */
    uint64_t connections, connections_since_ns; /* The last result of fingerprint_connections(). */
};

struct paxos_waiters_state {
    struct waiting_client waiters[WAITERS];
    struct {
        uint32_t waiter, key;
    } pushes[WORKLOAD_CLIENTS];
    /* The client whose pending push cannot reach the waiter's server, or NULL. */
    const struct workload_client *hidden_push;
    uint32_t owner; /* The machine that executes that push. */
    uint64_t isolated_until_ns;
};

/* Returns a number that identifies the machine's process and those that it is connected to. Returns
 * 0 if these are no majority, or if the machine has a wrong view of a link. */
static uint64_t fingerprint_connections(const struct world *w, uint32_t machine)
{
    const struct process *own = w->machines[machine].process;
    const struct shard *s = NULL;
    uint32_t at = 0, n = 1;

    if (own == NULL || !own->is_ready || route_postpones_commands(own->server)) return 0;
    while ((s = server_next_replica(own->server, &at)) != NULL && s->acceptor == NULL)
        continue;
    uint64_t sum = own->id + 1;
    for (uint32_t i = 0; s != NULL && i < w->plan->machines; i++) {
        const struct process *other = w->machines[i].process;
        if (other == NULL || other == own) continue;
        const bool works = w->net.n_cuts[machine][i] == 0 && w->net.n_cuts[i][machine] == 0;
        if (works != paxos_is_peer_connected(s->acceptor->core, other->server->identity.server))
            return 0;
        n += works;
        sum += works ? other->id + 1 : 0;
    }
    return n > w->plan->machines / 2 ? sum : 0;
}

/* Allows for the interval between resyncs, and for 15 resend intervals: 9 in which a resync waits
 * for the owner, and the others for the survey, the repair and the pop. */
static uint64_t wake_limit_ns(const struct world *w)
{
    const uint64_t resend_ns = 3 * workload_round_trip_ns(w), min_ns = 100 * NS_PER_MS;

    return 1200 * NS_PER_MS + 15 * (resend_ns > min_ns ? resend_ns : min_ns);
}

static void check_waiters(struct workload_run *run, const struct machine *m)
{
    struct paxos_waiters_state *all = run->state;
    struct world *w = run->world;

    for (uint32_t i = 0; i < WAITERS; i++) {
        struct waiting_client *c = &all->waiters[i];
        if (run->clients[i].conn.target != m->index) continue;
        const uint64_t connections = fingerprint_connections(w, m->index);
        if (connections == 0 || connections != c->connections)
            c->connections_since_ns = w->time.now_ns;
        c->connections = connections;
        if (c->pushed_ns != 0 && w->time.now_ns > c->pushed_ns + wake_limit_ns(w) &&
            w->time.now_ns > c->connections_since_ns + wake_limit_ns(w))
            world_fail(w, "client %u still waits for the element of key %u (PW1)", i, c->key);
    }
}

static void heal_link(void *world, uint64_t from, uint64_t to)
{
    net_heal_link(&((struct world *)world)->net, (uint32_t)from, (uint32_t)to);
}

static void cut_link_until(struct world *w, uint32_t from, uint32_t to, uint64_t until_ns)
{
    net_cut_link(&w->net, from, to);
    timeline_schedule(&w->time, until_ns, heal_link, w, from, to);
}

/* Sometimes keeps the client's next push from the machine `to`. on_reply() isolates the owner. */
static void hide_push_sometimes(struct workload_client *client, uint32_t to)
{
    struct paxos_waiters_state *all = client->run->state;
    struct world *w = client->run->world;
    const uint64_t until_ns = w->time.now_ns + ISOLATION_MS * NS_PER_MS;

    if (to == client->conn.target || w->faults_began_ns == 0 ||
        w->time.now_ns < all->isolated_until_ns ||
        until_ns > w->faults_began_ns + w->plan->faults_ms * NS_PER_MS ||
        prng_below(&client->prng, 4) != 0)
        return;
    all->hidden_push = client;
    all->owner = client->conn.target;
    all->isolated_until_ns = until_ns;
    cut_link_until(w, all->owner, to, until_ns);
}

static void isolate_owner(struct world *w, struct paxos_waiters_state *all)
{
    all->hidden_push = NULL;
    for (uint32_t i = 0; i < w->plan->machines && w->time.now_ns < all->isolated_until_ns; i++) {
        if (i == all->owner) continue;
        cut_link_until(w, all->owner, i, all->isolated_until_ns);
        cut_link_until(w, i, all->owner, all->isolated_until_ns);
    }
}

static void send_push(struct workload_client *client)
{
    struct paxos_waiters_state *all = client->run->state;
    const uint32_t i = (uint32_t)prng_below(&client->prng, WAITERS), key = all->waiters[i].key;

    if (!client->run->clients[i].is_waiting || all->waiters[i].pushed_ns != 0) return;
    if (prng_below(&client->prng, 4) == 0) {
        sim_conn_disconnect(&client->conn);
        client->conn.target = (uint32_t)prng_below(&client->prng,
                                                   client->run->world->plan->machines);
        return;
    }
    all->pushes[client->index].waiter = i;
    all->pushes[client->index].key = key;
    hide_push_sometimes(client, client->run->clients[i].conn.target);
    workload_send(client, "RPUSH own:{%u-%u}%u %u", i, key % SLOTS_PER_WAITER, key, key);
}

static void send_request(struct workload_client *client)
{
    struct paxos_waiters_state *all = client->run->state;

    if (client->run->is_finishing && !workload_has_pending_requests(client->run)) {
        client->run->is_done = true;
    } else if (client->index >= WAITERS) {
        send_push(client);
    } else if (!client->run->is_finishing) {
        const uint32_t key = all->waiters[client->index].key;
        workload_send(client, "BLPOP own:{%u-%u}%u 0", client->index, key % SLOTS_PER_WAITER, key);
        client->may_block = true;
    }
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct paxos_waiters_state *all = client->run->state;
    struct world *w = client->run->world;
    char end[32];

    if (client == all->hidden_push) isolate_owner(w, all);
    if (client->index >= WAITERS) {
        struct waiting_client *c = &all->waiters[all->pushes[client->index].waiter];
        if (outcome == OUTCOME_OK && c->key == all->pushes[client->index].key && c->pushed_ns == 0)
            c->pushed_ns = w->time.now_ns;
        return;
    }
    struct waiting_client *c = &all->waiters[client->index];
    const size_t len = (size_t)snprintf(end, sizeof end, "\r\n%u\r\n", c->key);
    if (outcome == OUTCOME_OK &&
        (reply.len < len || memcmp(reply.at + reply.len - len, end, len) != 0))
        world_fail(w, "client %u received a wrong element for key %u (PW2)", client->index, c->key);
    w->report.marks[MARK_jobs_popped] += outcome == OUTCOME_OK;
    c->key++;
    c->pushed_ns = 0;
}

const struct workload workload_paxos_waiters = {
    .state_bytes = sizeof(struct paxos_waiters_state),
    .send_request = send_request,
    .on_reply = on_reply,
    .after_iteration = check_waiters,
    .pause_ms_max = 1500,
    .owns_keyspace = true,
    .feature_level = META_FEATURE_COLLECTIONS,
    .timeout_message = "a client still waits for its element (PW1)",
};
