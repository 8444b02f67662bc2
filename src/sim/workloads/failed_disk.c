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
#include "replication/raft/raft.h"
#include "route/backpressure/disk_health.h"
#include "shard/shard.h"
#include "sim/exemption.h"
#include "sim/workloads/workload.h"
#include "sim/world/distance.h"

enum { FAILOVER_MS = 5000, FAILOVER_ROUND_TRIPS = 8 };

struct failed_disk_state {
    int64_t counter[WORKLOAD_CLIENTS];
    bool is_counter_request[WORKLOAD_CLIENTS];
    uint64_t hung_ns; /* When the disk began to hang, or 0. */
    /* Since when each server has reported a failing disk, or 0. */
    uint64_t failing_ns[PLAN_MACHINES_MAX];
};

static uint64_t failover_limit_ns(const struct world *w)
{
    return FAILOVER_MS * NS_PER_MS + FAILOVER_ROUND_TRIPS * distance_rtt_ns(w);
}

static void check_leadership_moved(struct workload_run *run, const struct machine *m)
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
    if (*failing_ns == 0 || w->time.now_ns < *failing_ns + failover_limit_ns(w)) return;
    w->report.marks[MARK_disk_failovers]++;
    for (uint32_t at = 0; (shard = server_next_replica(server, &at)) != NULL;)
        if (shard_is_ready_leader(shard) && shard_raft_status(shard).config.n_voters > 1)
            world_fail(w, "%s leads shard %u although its disk has failed (DK2)", m->name,
                       shard_group(shard).v);
}

static void send_next_request(struct workload_client *client)
{
    struct failed_disk_state *state = client->run->state;

    if (client->run->is_finishing) {
        client->run->is_done = !workload_has_pending_requests(client->run);
        return;
    }
    if (client->run->world->faults_began_ns == 0) return;
    const uint64_t choice = prng_below(&client->prng, 100);
    const bool has_leaders = client->run->workload == &workload_failed_disk;
    state->is_counter_request[client->index] = false;
    if (client->index == 0 && choice < 3) {
        workload_send(client, "SERVER ACTIVATE s1");
    } else if (has_leaders && choice < 10) {
        workload_send(client, "LOCK ACQUIRE disk-lock%u 200", client->index);
    } else if (has_leaders && choice < 25) {
        workload_send(client, "MSET own:a%u 1 own:b%u 2 own:c%u 3", client->index, client->index,
                      client->index);
    } else {
        state->is_counter_request[client->index] = true;
        workload_send(client, "%s own:disk%u", choice < 70 ? "INCR" : "GET", client->index);
    }
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct world *w = client->run->world;
    struct failed_disk_state *state = client->run->state;
    const bool may_fail = EXEMPT(requests_at_hung_disk,
                                 state->hung_ns != 0 &&
                                     client->conn.sent_ns < state->hung_ns + failover_limit_ns(w));

    if (outcome != OUTCOME_OK && !may_fail)
        world_fail(w, "s%u fails a request although only one disk has failed (DK1): %.*s",
                   client->conn.target + 1, (int)reply.len, (const char *)reply.at);
    if (outcome != OUTCOME_OK || !state->is_counter_request[client->index]) return;
    const int64_t value = workload_parse_counter(reply);
    if (value < state->counter[client->index])
        world_fail(w, "the counter of client %u has decreased (DK3)", client->index);
    state->counter[client->index] = value;
}

#define FAILED_DISK_WORKLOAD                                                                       \
    {.state_bytes = sizeof(struct failed_disk_state),                                              \
     .send_request = send_next_request,                                                            \
     .on_reply = on_reply,                                                                         \
     .after_iteration = check_leadership_moved,                                                    \
     .pause_ms_max = 100,                                                                          \
     .owns_keyspace = true,                                                                        \
     .timeout_message = "a client of the failed disk's workload got no reply"}

const struct workload workload_failed_disk = FAILED_DISK_WORKLOAD;
const struct workload workload_failed_disk_leaderless = FAILED_DISK_WORKLOAD;
