/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for backpressure. Two clients write a burst of random bytes to
 * the keyspace "own": one as a single large value, and one as a pipeline of smaller values.
 * The other clients meanwhile write small values to the default keyspace. The plan has no
 * faults.
 *
 *    SL1  No replica starts an election during the burst, except for a leadership transfer.
 *    SL2  A small write takes at most two round trips, for forwarding and for the commit,
 *         plus QUEUES_MS and the time that the link needs for QUEUES_BYTES. That is 0.6 s at
 *         80 ms and 10 Mbit/s. A write during a leadership transfer may take twice as
 *         long, because it waits for the transfer and is then sent to the new leader.
 *    SL3  Every write gets OK.
 *    SL4  The links carry at most COPIES_MAX copies of the burst, plus a margin. So data
 *         that waits is not sent again.
 *    SL5  The links stay busy: the burst takes at most the time that one link needs for
 *         all those copies, plus RAMP_ROUND_TRIPS. */
#include <inttypes.h>
#include <stdio.h>

#include "sim/workloads/workload.h"
#include "sim/world/distance.h"

enum {
    BULK_CLIENTS = 2,
    CLIENT_BYTES = 4 << 20, /* The burst of each bulk client. */
    VALUE_BYTES_MAX = 320 << 10,
    SETTLE_MS = 3000, /* The burst begins when no leader has changed for this long. */
    SMALL_PAUSE_MS = 50,
    QUEUES_MS = 360,
    QUEUES_BYTES = 100000,
    COPIES_MAX = 3, /* One to the leader, and one to each follower. */
    MARGIN_PERCENT = 15,
    RAMP_ROUND_TRIPS = 40,
};

struct writer {
    struct buf out; /* The unsent part of the burst. */
    uint32_t replies_left;
    uint64_t asked_ns;
    uint64_t elections; /* The number of elections before the last small write. */
};

struct burst {
    struct writer writers[WORKLOAD_CLIENTS];
    uint64_t elections, elected_ns;
    uint64_t began_ns, ended_ns, bytes_before, slowest_ns;
    uint32_t n_finished;
};

static uint64_t bytes_on_links(const struct world *w)
{
    uint64_t bytes = 0;

    for (const char *from = "abc"; *from != 0; from++)
        for (const char *to = "abc"; *to != 0; to++)
            if (*from != *to) bytes += distance_bytes_sent(w, *from, *to);
    return bytes;
}

/* Returns the time that a link needs for `bytes`. */
static uint64_t transfer_ns(const struct world *w, uint64_t bytes)
{
    return w->plan->link.mbit > 0 ? bytes * 8000 / w->plan->link.mbit : 0;
}

static void put_set(struct workload_client *m, struct writer *w, size_t len)
{
    char key[48];

    snprintf(key, sizeof key, "own:%u.%u", m->number, w->replies_left++);
    buf_putf(&w->out, "*3\r\n$3\r\nSET\r\n$%zu\r\n%s\r\n$%zu\r\n", strlen(key), key, len);
    for (size_t i = 0; i < len; i += sizeof(uint64_t))
        buf_put_u64(&w->out, prng_next(&m->prng));
    buf_putf(&w->out, "\r\n");
}

static void begin_burst(struct workload_run *run, struct burst *b)
{
    b->began_ns = run->world->time.now_ns;
    b->bytes_before = bytes_on_links(run->world);
    for (uint32_t i = 0; i < BULK_CLIENTS; i++) {
        struct workload_client *m = &run->clients[i];
        while (b->writers[i].out.len < CLIENT_BYTES)
            put_set(m, &b->writers[i],
                    i == 0 ? CLIENT_BYTES : (size_t)VALUE_BYTES_MAX >> prng_below(&m->prng, 10));
        m->waits = m->sleeps = true;
    }
}

static void begin_when_settled(struct workload_run *run, struct burst *b)
{
    struct world *w = run->world;

    if (w->report.marks[MARK_elections] != b->elections || b->elected_ns == 0) {
        b->elections = w->report.marks[MARK_elections];
        b->elected_ns = w->time.now_ns;
    }
    if (b->began_ns == 0 && w->time.now_ns > b->elected_ns + SETTLE_MS * NS_PER_MS)
        begin_burst(run, b);
}

static void check_traffic(struct world *w, const struct burst *b)
{
    const uint64_t bytes = bytes_on_links(w) - b->bytes_before;
    const uint64_t most = UINT64_C(1) * COPIES_MAX * BULK_CLIENTS * CLIENT_BYTES *
                          (100 + MARGIN_PERCENT) / 100;
    const uint64_t took_ns = b->ended_ns - b->began_ns;

    world_log(w,
              "the burst took %" PRIu64 " ms and %" PRIu64 " bytes; the slowest small "
              "write took %" PRIu64 " ms",
              took_ns / NS_PER_MS, bytes, b->slowest_ns / NS_PER_MS);
    if (bytes > most)
        world_fail(w, "the links carried %" PRIu64 " bytes, not at most %" PRIu64 " (SL4)", bytes,
                   most);
    if (took_ns > transfer_ns(w, most) + RAMP_ROUND_TRIPS * distance_rtt_ns(w))
        world_fail(w, "the burst took %" PRIu64 " ms (SL5)", took_ns / NS_PER_MS);
}

static void ask(struct workload_client *m)
{
    struct workload_run *run = m->run;
    struct burst *b = run->state;
    struct writer *w = &b->writers[m->number];
    const uint64_t now_ns = run->world->time.now_ns;

    begin_when_settled(run, b);
    if (w->out.len > 0)
        buf_remove_prefix(&w->out,
                          net_send(&run->world->net, m->caller.stream, 0, buf_bytes(&w->out)));
    if (run->ends && b->n_finished == BULK_CLIENTS) {
        run->done = !workload_waits(run);
        if (run->done) check_traffic(run->world, b);
    } else if (m->number >= BULK_CLIENTS && b->began_ns != 0 && !m->waits &&
               now_ns > w->asked_ns + SMALL_PAUSE_MS * NS_PER_MS) {
        w->asked_ns = now_ns;
        w->elections = b->elections;
        workload_send(m, "SET small%u %" PRIu64, m->number, now_ns);
    }
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct world *world = m->run->world;
    struct burst *b = m->run->state;
    struct writer *w = &b->writers[m->number];
    const uint64_t took_ns = world->time.now_ns - w->asked_ns;

    if (fate != FATE_DONE)
        world_fail(world, "client %u did not get OK, but '%.*s' (SL3)", m->number,
                   reply.len > 2 ? (int)reply.len - 2 : 0, (const char *)reply.at);
    if (m->number < BULK_CLIENTS) {
        world->report.marks[MARK_bulk_writes]++;
        m->waits = m->sleeps = --w->replies_left > 0;
        b->n_finished += !m->waits;
        b->ended_ns = world->time.now_ns;
        return;
    }
    if (took_ns > b->slowest_ns) b->slowest_ns = took_ns;
    const uint64_t attempts = world->report.marks[MARK_elections] > w->elections ? 2 : 1;
    if (took_ns > attempts * (2 * distance_rtt_ns(world) + QUEUES_MS * NS_PER_MS +
                              transfer_ns(world, QUEUES_BYTES)))
        world_fail(world, "a small write took %" PRIu64 " ms (SL2)", took_ns / NS_PER_MS);
}

static void inspect(struct workload_run *run, const struct machine *m)
{
    const struct burst *b = run->state;
    const struct shard *shard;
    uint32_t at = 0;

    while (b->began_ns != 0 && (shard = server_next_replica(m->process->server, &at)) != NULL)
        if (shard_raft_status(shard).role == RAFT_PRECANDIDATE)
            world_fail(run->world, "s%u started an election during the burst (SL1)", m->index + 1);
}

static void begin(struct workload_run *run)
{
    struct burst *b = run->state;

    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        b->writers[i].out = buf_new(&run->world->mem);
}

const struct workload workload_slow_link = {
    .state_bytes = sizeof(struct burst),
    .begin = begin,
    .ask = ask,
    .told = told,
    .inspect = inspect,
    .open_loop = true,
    .stuck = "the burst has not finished (SL5)",
};
