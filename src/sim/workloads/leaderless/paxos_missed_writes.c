/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) in which servers of a MODE paxos keyspace miss writes while they
 * are down. Each key is written once, and each client later reads every key at its own
 * server. The writer may be down or have restarted by then, so nobody sends the key.
 *
 *    PM1  A read returns the acknowledged value within ROUND_TRIPS_MAX round trips, if the
 *         client's server has been connected to a majority for SETTLE_MS, and no server
 *         starts or stops. New connections may still be replaced and lose messages. A round
 *         trip includes the local network and one sync. The slowest read fails twice while
 *         a write may be in transit, and then acquires, fetches and writes the slot. The
 *         servers do that in turn, so each concurrent read of the key adds the same time.
 *         So does each running resync (shard/paxos/acceptor_resync.c).
 *         Clients do not read while their server postpones all commands after its start.
 *    PM2  In the quiet period, every replica stores every acknowledged key, although the clients
 *         have read only some keys. */
#include <stdio.h>

#include "peer/peer.h"
#include "route/route.h"
#include "shard/paxos/acceptor.h"
#include "sim/workloads/workload.h"
#include "sim/world/distance.h"

enum { KEYS_MAX = 1000, ROUND_TRIPS_MAX = 5, READERS = 3, SETTLE_MS = 1000 };

struct missed_write_client {
    uint32_t key;    /* The key that the client is reading or writing. */
    uint32_t n_read; /* The client has read this many keys of `written`. */
    uint64_t sent_ns;
    bool is_reading;
    uint32_t n_concurrent; /* The number of other reads of `key` during this read. */
    uint64_t conns_changed_ns;
    /* The last result of fingerprint_processes() that the client has seen. */
    uint64_t process_fingerprint;
};

struct missed_writes_state {
    struct missed_write_client list[WORKLOAD_CLIENTS];
    uint32_t n_keys, n_written;
    uint32_t written[KEYS_MAX]; /* The keys whose writes were acknowledged. */
};

/* Returns a number that changes whenever a server starts or stops. */
static uint64_t fingerprint_processes(const struct world *w)
{
    uint64_t sum = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].process != NULL) sum += w->machines[i].process->id + 1;
    return sum;
}

/* Returns true if the machine's server is connected to all running servers, and these are
 * a majority. */
static bool is_connected_to_majority(const struct world *w, uint32_t machine)
{
    const struct process *own = w->machines[machine].process;
    uint32_t n = 1;

    for (uint32_t i = 0; own != NULL && i < w->plan->machines; i++) {
        const struct process *other = w->machines[i].process;
        if (other == NULL || other == own) continue;
        if (!other->is_ready || !peer_is_reachable(own->server, other->server->identity.server))
            return false;
        n++;
    }
    return n > w->plan->machines / 2;
}

static uint32_t count_running_resyncs(const struct world *w)
{
    uint32_t n = 0;
    const struct shard *s;

    for (const struct machine *m = w->machines; m < w->machines + w->plan->machines; m++)
        for (uint32_t at = 0;
             m->process != NULL && (s = server_next_replica(m->process->server, &at)) != NULL;)
            n += s->acceptor != NULL && s->acceptor->resync.ticket != 0;
    return n;
}

static void begin_read(const struct world *w, struct missed_writes_state *all,
                       struct missed_write_client *r)
{
    r->sent_ns = w->time.now_ns;
    r->n_concurrent = count_running_resyncs(w);
    for (struct missed_write_client *other = all->list; other < all->list + READERS; other++) {
        if (other == r || !other->is_reading || other->key != r->key) continue;
        other->n_concurrent++;
        r->n_concurrent++;
    }
    r->is_reading = true;
}

static bool does_server_store_all_keys(const struct missed_writes_state *all,
                                       const struct machine *m)
{
    char key[32];
    struct item item;

    for (uint32_t i = 0; m->process != NULL && i < all->n_written; i++) {
        bool is_found = false;
        struct shard *s;
        snprintf(key, sizeof key, "own:%u", all->written[i]);
        for (uint32_t at = 0; (s = server_next_replica(m->process->server, &at)) != NULL;)
            is_found |= shard_has_capability(s, CAPABILITY_QUORUM_WRITES) &&
                        store_find(shard_store(s), bytes_of_str(key), &item);
        if (!is_found) return false;
    }
    return m->process != NULL;
}

static bool is_finished(const struct workload_run *run)
{
    if (workload_has_pending_requests(run)) return false;
    for (uint32_t i = 0; i < run->world->plan->machines; i++)
        if (!does_server_store_all_keys(run->state, &run->world->machines[i])) return false;
    return true;
}

static void send_request(struct workload_client *client)
{
    const struct world *w = client->run->world;
    struct missed_writes_state *all = client->run->state;
    struct missed_write_client *r = &all->list[client->index];

    if (client->run->is_finishing) {
        client->run->is_done = is_finished(client->run);
    } else if (client->index >= READERS) {
        if (all->n_keys == KEYS_MAX) return;
        r->key = all->n_keys++;
        workload_send(client, "SET own:%u %u", r->key, r->key + 1);
    } else if (client->conn.target != client->index) {
        /* Return to the client's own server once that server has restarted. */
        if (w->machines[client->index].process == NULL) return;
        sim_conn_disconnect(&client->conn);
        client->conn.target = client->index;
    } else if (!is_connected_to_majority(w, client->index) ||
               r->process_fingerprint != fingerprint_processes(w)) {
        r->conns_changed_ns = w->time.now_ns;
        r->process_fingerprint = fingerprint_processes(w);
    } else if (r->n_read < all->n_written &&
               w->time.now_ns >= r->conns_changed_ns + SETTLE_MS * NS_PER_MS &&
               !route_postpones_commands(w->machines[client->index].process->server)) {
        /* Skip half of the unread keys, to keep up with the writers. */
        r->n_read += (all->n_written - r->n_read) / 2;
        r->key = all->written[r->n_read++];
        begin_read(w, all, r);
        workload_send(client, "GET own:%u", r->key);
    }
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct world *w = client->run->world;
    struct missed_writes_state *all = client->run->state;
    struct missed_write_client *r = &all->list[client->index];
    const uint32_t round_trips_max = ROUND_TRIPS_MAX * (1 + r->n_concurrent);
    const uint64_t took_ns = w->time.now_ns - r->sent_ns;
    const uint64_t round_trip_ns = workload_round_trip_ns(w);

    if (client->index >= READERS) {
        if (outcome == OUTCOME_OK) all->written[all->n_written++] = r->key;
        return;
    }
    r->is_reading = false;
    if (r->process_fingerprint != fingerprint_processes(w) || reply.len == 0) return;
    world_log(w, "     workload client %u read key %u in %.1f round trips", client->index, r->key,
              (double)took_ns / (double)round_trip_ns);
    if (outcome != OUTCOME_OK || workload_parse_counter(reply) != r->key + 1)
        world_fail(w, "client %u could not read key %u (PM1)", client->index, r->key);
    if (distance_rtt_ns(w) != 0 && took_ns > round_trips_max * round_trip_ns)
        world_fail(w, "client %u waited %u ms for key %u, more than %u round trips (PM1)",
                   client->index, (unsigned)(took_ns / NS_PER_MS), r->key, round_trips_max);
}

const struct workload workload_paxos_missed = {
    .state_bytes = sizeof(struct missed_writes_state),
    .send_request = send_request,
    .on_reply = on_reply,
    .pause_ms_max = 20,
    .owns_keyspace = true,
    .timeout_message = "a read receives no reply (PM1), or a replica lacks a key (PM2)",
};
