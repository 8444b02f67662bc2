/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) and a liveness checker for a single disk that is full or hangs.
 * The plan must have only that fault. Each client increments and reads its own counter. In
 * the modes with a leader, it also acquires a lock and writes to several shards. The first
 * client also sends a command to the meta leader.
 *
 *    DK1  A full disk fails no request. A hung disk fails no request that is sent after
 *         FAILOVER_MS.
 *    DK2  A server whose disk has been failing for FAILOVER_MS leads no shard that has other
 *         voters.
 *    DK3  A client never reads less than it has written or read before. */
#include "route/disk_state.h"
#include "sim/workloads/workload.h"
#include "sim/world/distance.h"

enum { FAILOVER_MS = 5000, FAILOVER_ROUND_TRIPS = 8 };

struct failed_disk_state {
    int64_t counter[WORKLOAD_CLIENTS];
    bool asks_counter[WORKLOAD_CLIENTS];
    uint64_t hung_ns; /* When the disk began to hang, or 0. */
    /* Since when each server has reported a failing disk, or 0. */
    uint64_t failing_ns[PLAN_MACHINES_MAX];
};

static uint64_t failover_ns(const struct world *w)
{
    return FAILOVER_MS * NS_PER_MS + FAILOVER_ROUND_TRIPS * distance_rtt_ns(w);
}

static void inspect(struct workload_run *run, const struct machine *m)
{
    struct world *w = run->world;
    struct failed_disk_state *state = run->state;
    const struct server *server = m->process->server;
    uint64_t *failing_ns = &state->failing_ns[m - w->machines];
    const struct shard *shard;

    if (state->hung_ns == 0 && m->disk_stalled_until_ns != 0) state->hung_ns = w->time.now_ns;
    if (disk_state_of(server, server_get_id(server)) < DISK_FULL)
        *failing_ns = 0;
    else if (*failing_ns == 0)
        *failing_ns = w->time.now_ns;
    if (*failing_ns == 0 || w->time.now_ns < *failing_ns + failover_ns(w)) return;
    w->report.marks[MARK_disk_failovers]++;
    for (uint32_t at = 0; (shard = server_next_replica(server, &at)) != NULL;)
        if (shard_is_ready_leader(shard) && shard_raft_status(shard).config.n_voters > 1)
            world_fail(w, "%s leads shard %u although its disk has failed (DK2)", m->name,
                       shard_group(shard).v);
}

static void ask(struct workload_client *m)
{
    struct failed_disk_state *state = m->run->state;

    if (m->run->ends) {
        m->run->done = !workload_waits(m->run);
        return;
    }
    if (m->run->world->faults_began_ns == 0) return;
    const uint64_t choice = prng_below(&m->prng, 100);
    const bool has_leaders = m->run->workload == &workload_failed_disk;
    state->asks_counter[m->number] = false;
    if (m->number == 0 && choice < 3) {
        workload_send(m, "SERVER ACTIVATE s1");
    } else if (has_leaders && choice < 10) {
        workload_send(m, "LOCK ACQUIRE disk-lock%u 200", m->number);
    } else if (has_leaders && choice < 25) {
        workload_send(m, "MSET own:a%u 1 own:b%u 2 own:c%u 3", m->number, m->number, m->number);
    } else {
        state->asks_counter[m->number] = true;
        workload_send(m, "%s own:disk%u", choice < 70 ? "INCR" : "GET", m->number);
    }
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct world *w = m->run->world;
    struct failed_disk_state *state = m->run->state;
    const bool may_fail = state->hung_ns != 0 &&
                          m->caller.asked_ns < state->hung_ns + failover_ns(w);

    if (fate != FATE_DONE && !may_fail)
        world_fail(w, "s%u fails a request although only one disk has failed (DK1): %.*s",
                   m->caller.target + 1, (int)reply.len, (const char *)reply.at);
    if (fate != FATE_DONE || !state->asks_counter[m->number]) return;
    const int64_t value = workload_counter_value(reply);
    if (value < state->counter[m->number])
        world_fail(w, "the counter of client %u has decreased (DK3)", m->number);
    state->counter[m->number] = value;
}

#define FAILED_DISK                                                                                \
    {                                                                                              \
        .state_bytes = sizeof(struct failed_disk_state), .ask = ask, .told = told,                 \
        .inspect = inspect, .pause_ms = 100, .owns_keyspace = true,                                \
        .stuck = "a client of the failed disk's workload got no reply"                             \
    }

const struct workload workload_failed_disk = FAILED_DISK;
const struct workload workload_failed_disk_leaderless = FAILED_DISK;
