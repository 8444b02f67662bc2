/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the clients that writers.h describes. */
#include "sim/scale/writers.h"

#include <inttypes.h>

#include "sim/workloads/workload.h"

enum {
    COUNTERS = 64,
    BUILT_IN_SHARDS = 2, /* The meta shard and that of the keyspace default. */
};

struct writer {
    /* The lowest value of each counter, and the increments with an unknown outcome. */
    struct counter {
        int64_t least, unknown;
    } counters[COUNTERS];
    enum writers_job asked; /* The job of the request that was last sent. */
    uint32_t at;            /* The counter of that request. */
    uint32_t created, read_back;
};

struct scale_writers {
    enum writers_job job;
    struct writer all[WORKLOAD_CLIENTS];
};

static uint32_t shards_to_create(const struct world *w)
{
    return w->plan->scale.shards - BUILT_IN_SHARDS;
}

static uint32_t keyspaces(const struct world *w)
{
    return (shards_to_create(w) + POLICY_SHARDS_MAX - 1) / POLICY_SHARDS_MAX;
}

static uint32_t next_keyspace(const struct scale_writers *all, uint32_t client)
{
    return all->all[client].created * WORKLOAD_CLIENTS + client;
}

static void ask_create(struct workload_client *m, uint32_t keyspace)
{
    const uint32_t left = shards_to_create(m->run->world) - keyspace * POLICY_SHARDS_MAX;

    workload_send(m, "KEYSPACE CREATE k%u MODE raft SHARDS %u", keyspace,
                  left < POLICY_SHARDS_MAX ? left : POLICY_SHARDS_MAX);
}

static void ask(struct workload_client *m)
{
    struct scale_writers *all = m->run->state;
    struct writer *me = &all->all[m->number];
    const struct world *w = m->run->world;
    const bool writes = all->job == WRITERS_WRITE;

    me->asked = all->job;
    me->at = writes ? (uint32_t)prng_below(&m->prng, COUNTERS) : me->read_back;
    if (all->job == WRITERS_CREATE && next_keyspace(all, m->number) < keyspaces(w))
        ask_create(m, next_keyspace(all, m->number));
    else if (writes || (all->job == WRITERS_READ_BACK && me->read_back < COUNTERS))
        workload_send(m, "%s k%u:%u-%u", writes ? "INCR" : "GET", me->at % keyspaces(w), m->number,
                      me->at);
}

/* Checks that `value` is the counter's lowest value plus some unknown increments. */
static void check_value(struct workload_client *m, struct counter *c, int64_t value)
{
    if (value < c->least || value > c->least + c->unknown)
        world_fail(m->run->world,
                   "client %u read %" PRId64 " from a counter with %" PRId64 " certain and %" PRId64
                   " uncertain increments (SC3)",
                   m->number, value, c->least, c->unknown);
    c->unknown -= value - c->least;
    c->least = value;
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct scale_writers *all = m->run->state;
    struct writer *me = &all->all[m->number];

    if (me->asked == WRITERS_CREATE) {
        me->created += fate == FATE_DONE;
        return;
    }
    struct counter *c = &me->counters[me->at];
    if (me->asked == WRITERS_WRITE) {
        c->least += fate == FATE_DONE;
        c->unknown += fate == FATE_OPEN;
    }
    if (fate != FATE_DONE) return;
    m->run->world->report.marks[MARK_answered]++;
    me->read_back += me->asked == WRITERS_READ_BACK;
    check_value(m, c, workload_counter_value(reply));
}

void writers_assign(struct world *w, enum writers_job job)
{
    ((struct scale_writers *)w->workload_run->state)->job = job;
}

bool writers_are_done(const struct world *w)
{
    const struct scale_writers *all = w->workload_run->state;

    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        if (all->job == WRITERS_CREATE ? next_keyspace(all, i) < keyspaces(w)
                                       : all->all[i].read_back < COUNTERS)
            return false;
    return true;
}

const struct workload workload_scale = {
    .state_bytes = sizeof(struct scale_writers),
    .ask = ask,
    .told = told,
    .pause_ms = 20,
};
