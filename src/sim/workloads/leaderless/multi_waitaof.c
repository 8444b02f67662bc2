/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for WAITAOF in keyspaces with DURABILITY memory. Each client
 * has its own MODE multi keyspace, and repeats INCR and WAITAOF on one counter there.
 *
 *    SW1  Once WAITAOF has confirmed a counter value on all three replicas, that value
 *         survives every power cut. Each later INCR must return a higher value, except at a
 *         server that has not yet learned of a move of the shard. */
#include "context/context.h"
#include "resp/reply.h"
#include "sim/checkers/reshard_check.h"
#include "sim/workloads/workload.h"

struct synced_writer {
    bool is_keyspace_created, sent_waitaof;
    /* Number of the connection on which the last INCR succeeded, or 0 if the client has
     * sent another command since. WAITAOF covers only the writes of its own
     * connection. */
    uint32_t wrote_on_conn;
    int64_t written, synced;
};

static void send_next_request(struct workload_client *client)
{
    struct synced_writer *w = (struct synced_writer *)client->run->state + client->index;

    w->sent_waitaof = w->wrote_on_conn == client->conn.n_conns;
    w->wrote_on_conn = 0;
    if (!w->is_keyspace_created)
        workload_send(client, "KEYSPACE CREATE w%u MODE multi CONFLICT crdt DURABILITY memory",
                      client->index);
    else if (w->sent_waitaof)
        workload_send(client, "WAITAOF 1 2 3000");
    else
        workload_send(client, "INCR w%u:n", client->index);
}

/* Returns whether the client's server has not yet learned of a move of the client's shard. Such a
 * server may still use a replica that has left. */
static bool has_missed_move(const struct workload_client *client)
{
    const struct world *w = client->run->world;
    const struct machine *m = &w->machines[client->conn.target];
    const struct meta *newest = reshard_newest_meta(w);
    const uint8_t name[] = {'w', (uint8_t)('0' + client->index)};

    if (newest == NULL || m->process == NULL) return false;
    const struct meta_keyspace *k = meta_keyspace_by_name(newest,
                                                          (struct bytes){name, sizeof name});
    const struct meta_shard *shard = k == NULL ? NULL : meta_keyspace_shard_at(newest, k->id, 0);
    const struct meta_shard *known = shard == NULL
                                         ? NULL
                                         : meta_shard(&m->process->server->meta, shard->group);
    return known != NULL && known->version < shard->version;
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
        world->report.marks[MARK_waits_confirmed]++;
        if (client->run->is_finishing) client->run->is_done = true;
        return;
    }
    check(reply_read_int(reply, &w->written));
    w->wrote_on_conn = client->conn.n_conns;
    if (w->written <= w->synced && !has_missed_move(client))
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
