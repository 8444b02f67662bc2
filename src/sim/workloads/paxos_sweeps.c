/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for membership changes in MODE paxos while servers stall briefly.
 * Client 0 changes the number of replicas. Each other client pipelines writes to its own
 * hash slot, so only the sweep of a membership change competes with the slot's owner.
 *
 *   PS1  A sweep discards no write, so no client receives TRYAGAIN. */
#include "sim/workloads/workload.h"

enum { PIPELINE_WRITES = 4, CHANGE_MS = 400 };

struct sweep_clients {
    uint32_t replies_due[WORKLOAD_CLIENTS];
    uint32_t n_changes;
};

static void send_request(struct workload_client *m)
{
    struct sweep_clients *all = m->run->state;

    if (m->number == 0) {
        if (!m->run->world->calm)
            workload_send(m, "KEYSPACE ALTER own REPLICAS %d", all->n_changes++ % 2 == 0 ? 5 : 3);
        return;
    }
    struct buf text = buf_new(&m->run->world->mem);
    for (uint32_t i = 0; i < PIPELINE_WRITES; i++)
        buf_putf(&text, "%sSET own:{%u}%u x", i > 0 ? "\r\n" : "", m->number, i);
    all->replies_due[m->number] = PIPELINE_WRITES;
    workload_send(m, "%.*s", (int)text.len, (const char *)text.at);
    buf_free(&text);
}

static void check_reply(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct sweep_clients *all = m->run->state;

    if (m->number == 0) {
        m->next_ns = m->run->world->time.now_ns + CHANGE_MS * NS_PER_MS;
        return;
    }
    if (reply_begins(reply, "-TRYAGAIN"))
        world_fail(m->run->world, "client %u received %.*s (PS1)", m->number, (int)reply.len - 2,
                   (const char *)reply.at);
    m->waits = --all->replies_due[m->number] > 0 && reply.len > 0;
    m->run->done |= m->run->ends && fate == FATE_DONE;
}

const struct workload workload_paxos_sweeps = {
    .state_bytes = sizeof(struct sweep_clients),
    .ask = send_request,
    .told = check_reply,
    .pause_ms = 20,
    .owns_keyspace = true,
    .stuck = "no write succeeds although all faults have ended",
};
