/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for WAITAOF in keyspaces with DURABILITY memory. Each client
 * has its own MODE multi keyspace, and repeats INCR and WAITAOF on one counter there.
 *
 *    SW1  Once WAITAOF has confirmed a counter value on all three replicas, that value
 *         survives every power cut. Each later INCR must return a higher value. */
#include "resp/reply.h"
#include "sim/workloads/workload.h"

struct writer {
    bool created, waits;
    /* Number of the connection on which the last INCR succeeded, or 0 if the client has
     * sent another command since. WAITAOF covers only the writes of its own
     * connection. */
    uint32_t wrote_on;
    int64_t written, synced;
};

static void ask(struct workload_client *m)
{
    struct writer *w = (struct writer *)m->run->state + m->number;

    w->waits = w->wrote_on == m->caller.conns;
    w->wrote_on = 0;
    if (!w->created)
        workload_send(m, "KEYSPACE CREATE w%u MODE multi CONFLICT crdt DURABILITY memory",
                      m->number);
    else if (w->waits)
        workload_send(m, "WAITAOF 1 2 3000");
    else
        workload_send(m, "INCR w%u:n", m->number);
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct writer *w = (struct writer *)m->run->state + m->number;
    struct world *world = m->run->world;

    if (!w->created) {
        w->created = fate == FATE_DONE;
        return;
    }
    if (fate != FATE_DONE) return;
    if (w->waits) {
        if (!reply_begins(reply, "*2\r\n:1\r\n:2\r\n")) return;
        w->synced = w->written;
        world->report.marks[MARK_held]++;
        if (m->run->ends) m->run->done = true;
        return;
    }
    check(reply_read_int(reply, &w->written));
    w->wrote_on = m->caller.conns;
    if (w->written <= w->synced)
        world_fail(world, "client %u got %d from INCR after WAITAOF had counted %d (SW1)",
                   m->number, (int)w->written, (int)w->synced);
}

const struct workload workload_synced_writes = {
    .state_bytes = WORKLOAD_CLIENTS * sizeof(struct writer),
    .ask = ask,
    .told = told,
    .pause_ms = 100,
    .stuck = "WAITAOF does not count all replicas although all faults have ended",
};
