/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for WAITAOF in keyspaces with DURABILITY memory. Each client
 * has its own MODE multi keyspace, and repeats INCR and WAITAOF on one counter there.
 *
 *    SW1  Once WAITAOF has confirmed a counter value on all three replicas, that value
 *         survives every power cut. Each later INCR must return a higher value.
 *
 * While a shard moves, it has more than three replicas. WAITAOF says nothing about the others. */
#include "context/context.h"
#include "resp/reply.h"
#include "shard/multi/site.h"
#include "sim/checkers/reshard_check.h"
#include "sim/exemption.h"
#include "sim/workloads/workload.h"

enum { COUNTED_REPLICAS = 3 };

struct synced_writer {
    bool is_keyspace_created, sent_waitaof;
    /* Number of the connection on which the last INCR succeeded, or 0 if the client has
     * sent another command since. WAITAOF covers only the writes of its own
     * connection. */
    uint32_t wrote_on_conn;
    int64_t written, synced;
    /* The last write of each machine's replica, as of the last request or reply. */
    struct dot last_writes[PLAN_MACHINES_MAX];
    /* Bit masks of machines: those that may have executed the last INCR, and those whose replica
     * may have lacked the value `synced` although three others had it. */
    uint32_t writers, uncounted;
};

/* Returns the replication state of the machine's replica of the client's keyspace, or NULL. */
static const struct causal *find_replica(const struct workload_client *client, uint32_t machine)
{
    const struct world *w = client->run->world;
    const struct meta *newest = reshard_newest_meta(w);
    const uint8_t name[] = {'w', (uint8_t)('0' + client->index)};

    if (newest == NULL) return NULL;
    const struct meta_keyspace *k = meta_keyspace_by_name(newest,
                                                          (struct bytes){name, sizeof name});
    const struct meta_shard *shard = k == NULL ? NULL : meta_keyspace_shard_at(newest, k->id, 0);
    const struct shard *replica = shard == NULL
                                      ? NULL
                                      : machine_find_replica(&w->machines[machine], shard->group);
    return replica == NULL || replica->site == NULL ? NULL : replica->site->causal;
}

/* Returns the machines whose replicas have written since the last call. */
static uint32_t poll_writers(const struct workload_client *client, struct synced_writer *w)
{
    uint32_t writers = 0;

    for (uint32_t i = 0; i < client->run->world->plan->machines; i++) {
        const struct causal *replica = find_replica(client, i);
        const struct dot last = replica != NULL ? causal_last_own_dot(replica) : (struct dot){0};

        if (last.n == 0 || dot_equal(last, w->last_writes[i])) continue;
        w->last_writes[i] = last;
        writers |= 1u << i;
    }
    return writers;
}

static bool has_last_incr(const struct causal *replica, const struct synced_writer *w)
{
    for (uint32_t i = 0; i < PLAN_MACHINES_MAX; i++)
        if ((w->writers >> i & 1) != 0 &&
            !version_vector_includes(causal_durable_vector(replica), w->last_writes[i]))
            return false;
    return true;
}

/* Returns the machines with an extra replica, which WAITAOF has not counted for the last INCR. The
 * replica of a machine that is down is unknown. */
static uint32_t find_uncounted(const struct workload_client *client, const struct synced_writer *w)
{
    const struct world *world = client->run->world;
    uint32_t n_synced = 0, lacking = 0, down = 0;

    for (uint32_t i = 0; i < world->plan->machines; i++) {
        const struct causal *replica = find_replica(client, i);

        if (world->machines[i].process == NULL)
            down |= 1u << i;
        else if (replica != NULL && has_last_incr(replica, w))
            n_synced++;
        else if (replica != NULL)
            lacking |= 1u << i;
    }
    if (n_synced >= COUNTED_REPLICAS) return lacking | down;
    return n_synced + (uint32_t)__builtin_popcount(down) >= COUNTED_REPLICAS ? lacking : 0;
}

static void send_next_request(struct workload_client *client)
{
    struct synced_writer *w = (struct synced_writer *)client->run->state + client->index;

    /* Change the server now and then, so that INCR runs on another replica than WAITAOF. */
    if (w->sent_waitaof && prng_chance(&client->prng, 300)) {
        w->sent_waitaof = false;
        client->conn.target = (uint32_t)prng_below(&client->prng,
                                                   client->run->world->plan->machines);
        sim_conn_disconnect(&client->conn);
        return;
    }
    w->sent_waitaof = w->wrote_on_conn == client->conn.n_conns;
    w->wrote_on_conn = 0;
    if (!w->sent_waitaof) (void)poll_writers(client, w);
    if (!w->is_keyspace_created)
        workload_send(client, "KEYSPACE CREATE w%u MODE multi CONFLICT crdt DURABILITY memory",
                      client->index);
    else if (w->sent_waitaof)
        workload_send(client, "WAITAOF 1 2 3000");
    else
        workload_send(client, "INCR w%u:n", client->index);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct synced_writer *w = (struct synced_writer *)client->run->state + client->index;
    struct world *world = client->run->world;

    if (!w->is_keyspace_created) {
        w->is_keyspace_created = outcome == OUTCOME_OK;
        return;
    }
    if (outcome != OUTCOME_OK) return;
    if (w->sent_waitaof) {
        if (!bytes_start_with(reply, "*2\r\n:1\r\n:2\r\n")) return;
        w->synced = w->written;
        w->uncounted = find_uncounted(client, w);
        world->report.marks[MARK_waits_confirmed]++;
        if (client->run->is_finishing) client->run->is_done = true;
        return;
    }
    check(reply_read_int(reply, &w->written));
    w->wrote_on_conn = client->conn.n_conns;
    w->writers = poll_writers(client, w);
    if (w->written <= w->synced && !EXEMPT(waitaof_uncounted_replica, w->writers & w->uncounted))
        world_fail(world, "client %u got %d from INCR after WAITAOF had counted %d (SW1)",
                   client->index, (int)w->written, (int)w->synced);
}

const struct workload workload_synced_writes = {
    .state_bytes = WORKLOAD_CLIENTS * sizeof(struct synced_writer),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .pause_ms_max = 100,
    .timeout_message = "WAITAOF does not count all replicas although all faults have ended",
};
