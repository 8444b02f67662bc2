/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for WAITAOF in keyspaces with DURABILITY memory. Each client
 * has its own MODE multi keyspace, and repeats INCR and WAITAOF on one counter there.
 *
 *    SW1  Once WAITAOF has confirmed a counter value on all three replicas, that value
 *         survives every power cut. Each later INCR must return a higher value. */
#include "resp/reply.h"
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
    if (w->written <= w->synced)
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
