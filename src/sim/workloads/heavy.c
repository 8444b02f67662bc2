/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) of commands that keep a server busy for seconds. Client 0 runs
 * scripts that write thousands of keys and list elements, through each server in turn.
 * The other clients read those keys, and write to two other keyspaces, also in
 * cross-shard transactions.
 *
 *    HV1  In a healthy cluster (sim/checkers/stalls.h), every request succeeds.
 *    HV2  A read sees all of a script's writes or none of them. */
#include "sim/checkers/stalls.h"
#include "sim/workloads/workload.h"

enum {
    /* A script's duration on the leader. The longest exceeds all of the server's timeouts
     * except busy-timeout. */
    SHORTEST_MS = 500,
    LONGEST_MS = 7000,
    ENDLESS_MS = 15000,
    REST_MS = 3000, /* Maximum pause between two scripts. */
};

struct heavy {
    uint32_t scripts;
    bool reads[WORKLOAD_CLIENTS];
};

/* The script's first and last write store the same value. The list makes a replica differ
 * from the others if it applies a part of the script twice. */
static void send_script(struct workload_client *m)
{
    struct heavy *h = m->run->state;
    const struct plan *plan = m->run->world->plan;
    const bool is_endless = plan->endless_commands && h->scripts % 3 == 1;
    const uint64_t ms = is_endless ? ENDLESS_MS : prng_range(&m->prng, SHORTEST_MS, LONGEST_MS);

    m->sleeps = true;
    workload_send(m,
                  "EVAL \"redis.call('SET', KEYS[1], ARGV[1]) for i = 1, ARGV[2] / 2 do "
                  "redis.call('SET', KEYS[1] .. i, ARGV[1]) "
                  "redis.call('RPUSH', KEYS[3], i) end "
                  "redis.call('SET', KEYS[2], ARGV[1])\" 3 "
                  "own:{h}first own:{h}last own:{h}list %u %u",
                  ++h->scripts, (unsigned)(ms * 1000 / plan->work_us));
}

static void ask(struct workload_client *m)
{
    struct heavy *h = m->run->state;

    if (m->run->ends) {
        m->run->done = !workload_waits(m->run);
        return;
    }
    if (m->number == 0) {
        if (!m->run->world->calm) send_script(m);
        return;
    }
    m->sleeps = stalls_plan_is_healthy(m->run->world->plan);
    h->reads[m->number] = prng_chance(&m->prng, 700);
    if (h->reads[m->number])
        workload_send(m, "MGET own:{h}first own:{h}last");
    else if (prng_chance(&m->prng, 300))
        workload_send(m, "MSET beside%u 1 lease:beside%u 1", m->number, m->number);
    else
        workload_send(m, "INCR beside");
}

static void check_read(struct workload_client *m, struct bytes reply)
{
    const struct bytes head = BYTES_OF("*2\r\n");
    const size_t half = (reply.len - head.len) / 2;
    const uint8_t *first = reply.at + head.len;

    if (reply.len != head.len + 2 * half || memcmp(first, first + half, half) != 0)
        world_fail(m->run->world, "client %u read a part of a script's writes (HV2)", m->number);
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    const struct heavy *h = m->run->state;
    struct world *w = m->run->world;

    if (fate != FATE_DONE && stalls_plan_is_healthy(w->plan))
        world_fail(w, "client %u got an error in a healthy cluster (HV1): %.*s", m->number,
                   (int)reply.len, (const char *)reply.at);
    if (fate == FATE_DONE && h->reads[m->number]) check_read(m, reply);
    if (m->number != 0) return;
    m->next_ns += prng_below(&m->prng, REST_MS * NS_PER_MS);
    /* Without a reply the connection is already being closed. */
    if (reply.len == 0) return;
    caller_next(&m->caller);
    caller_give_up(&m->caller);
}

const struct workload workload_heavy = {
    .state_bytes = sizeof(struct heavy),
    .ask = ask,
    .told = told,
    .pause_ms = 200,
    .owns_keyspace = true,
    .stuck = "a client gets no reply although all faults have ended",
};
