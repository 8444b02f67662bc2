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
 *         servers do that in turn, so each concurrent read of the key adds the same time. */
#include "peer/peer.h"
#include "sim/workloads/workload.h"
#include "sim/world/distance.h"

enum { KEYS_MAX = 1000, ROUND_TRIPS_MAX = 5, READERS = 3, SETTLE_MS = 1000 };

struct reader {
    uint32_t key;    /* The key that the client is reading or writing. */
    uint32_t n_read; /* The client has read this many keys of `written`. */
    uint64_t sent_ns;
    bool is_reading;
    uint32_t n_concurrent; /* The number of other reads of `key` during this read. */
    uint64_t unsettled_ns; /* When the server's connections last changed. */
    uint64_t processes;    /* processes_now() when the client last looked. */
};

struct missed {
    struct reader list[WORKLOAD_CLIENTS];
    uint32_t n_keys, n_written;
    uint32_t written[KEYS_MAX]; /* The keys whose writes were acknowledged. */
};

/* Returns a number that changes whenever a server starts or stops. */
static uint64_t processes_now(const struct world *w)
{
    uint64_t sum = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].process != NULL) sum += w->machines[i].process->number + 1;
    return sum;
}

/* Returns true if the machine's server is connected to all running servers, and these are
 * a majority. */
static bool is_connected(const struct world *w, uint32_t machine)
{
    const struct process *own = w->machines[machine].process;
    uint32_t n = 1;

    for (uint32_t i = 0; own != NULL && i < w->plan->machines; i++) {
        const struct process *other = w->machines[i].process;
        if (other == NULL || other == own) continue;
        if (!other->ready || !peer_is_reachable(own->server, other->server->identity.server))
            return false;
        n++;
    }
    return n > w->plan->machines / 2;
}

static void begin_read(struct missed *all, struct reader *r, uint64_t now_ns)
{
    r->sent_ns = now_ns;
    r->n_concurrent = 0;
    for (struct reader *other = all->list; other < all->list + READERS; other++) {
        if (other == r || !other->is_reading || other->key != r->key) continue;
        other->n_concurrent++;
        r->n_concurrent++;
    }
    r->is_reading = true;
}

static void send_request(struct workload_client *m)
{
    const struct world *w = m->run->world;
    struct missed *all = m->run->state;
    struct reader *r = &all->list[m->number];

    if (m->run->ends) {
        m->run->done = !workload_waits(m->run);
    } else if (m->number >= READERS) {
        if (all->n_keys == KEYS_MAX) return;
        r->key = all->n_keys++;
        workload_send(m, "SET own:%u %u", r->key, r->key + 1);
    } else if (m->caller.target != m->number) {
        /* Return to the client's own server once that server has restarted. */
        if (w->machines[m->number].process == NULL) return;
        caller_give_up(&m->caller);
        m->caller.target = m->number;
    } else if (!is_connected(w, m->number) || r->processes != processes_now(w)) {
        r->unsettled_ns = w->time.now_ns;
        r->processes = processes_now(w);
    } else if (r->n_read < all->n_written &&
               w->time.now_ns >= r->unsettled_ns + SETTLE_MS * NS_PER_MS) {
        r->n_read += (all->n_written - r->n_read) / 2; /* Keep up with the writers. */
        r->key = all->written[r->n_read++];
        begin_read(all, r, w->time.now_ns);
        workload_send(m, "GET own:%u", r->key);
    }
}

static void receive_reply(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct world *w = m->run->world;
    struct missed *all = m->run->state;
    struct reader *r = &all->list[m->number];
    const uint32_t round_trips_max = ROUND_TRIPS_MAX * (1 + r->n_concurrent);
    const uint64_t took_ns = w->time.now_ns - r->sent_ns;
    const uint64_t round_trip_ns = workload_round_trip_ns(w);

    if (m->number >= READERS) {
        if (fate == FATE_DONE) all->written[all->n_written++] = r->key;
        return;
    }
    r->is_reading = false;
    if (r->processes != processes_now(w) || reply.len == 0) return;
    world_log(w, "     workload client %u read key %u in %.1f round trips", m->number, r->key,
              (double)took_ns / (double)round_trip_ns);
    if (fate != FATE_DONE || workload_counter_value(reply) != r->key + 1)
        world_fail(w, "client %u could not read key %u (PM1)", m->number, r->key);
    if (distance_rtt_ns(w) != 0 && took_ns > round_trips_max * round_trip_ns)
        world_fail(w, "client %u waited %u ms for key %u, more than %u round trips (PM1)",
                   m->number, (unsigned)(took_ns / NS_PER_MS), r->key, round_trips_max);
}

const struct workload workload_paxos_missed = {
    .state_bytes = sizeof(struct missed),
    .ask = send_request,
    .told = receive_reply,
    .pause_ms = 20,
    .owns_keyspace = true,
    .stuck = "a read of a missed write receives no reply (PM1)",
};
