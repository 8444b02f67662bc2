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

#include "replication/raft/raft.h"
#include "shard/shard.h"
#include "sim/exemption.h"
#include "sim/workloads/workload.h"
#include "sim/world/distance.h"

enum {
    BULK_CLIENTS = 2,
    CLIENT_BYTES = 4 << 20, /* Bytes in each bulk client's burst. */
    VALUE_BYTES_MAX = 320 << 10,
    SETTLE_MS = 3000, /* The burst begins when no leader has changed for this long. */
    SMALL_PAUSE_MS = 50,
    QUEUES_MS = 360,
    QUEUES_BYTES = 100000,
    COPIES_MAX = 3, /* One copy of the data goes to the leader, and one to each follower. */
    MARGIN_PERCENT = 15,
    RAMP_ROUND_TRIPS = 40,
};

struct burst_writer {
    struct buf out; /* The unsent part of the burst. */
    uint32_t replies_left;
    uint64_t sent_ns;
    uint64_t n_elections_before; /* The number of elections before the last small write. */
};

struct burst_state {
    struct burst_writer writers[WORKLOAD_CLIENTS];
    uint64_t n_elections, elected_ns;
    uint64_t began_ns, ended_ns, bytes_before, slowest_ns;
    uint32_t n_finished;
};

static uint64_t total_link_bytes(const struct world *w)
{
    uint64_t bytes = 0;

    for (const char *from = "abc"; *from != 0; from++)
        for (const char *to = "abc"; *to != 0; to++)
            if (*from != *to) bytes += distance_bytes_sent(w, *from, *to);
    return bytes;
}

/* Returns the time that a link needs for `bytes`. */
static uint64_t link_transfer_ns(const struct world *w, uint64_t bytes)
{
    return w->plan->link.mbit > 0 ? bytes * 8000 / w->plan->link.mbit : 0;
}

static void put_random_set(struct workload_client *client, struct burst_writer *w, size_t len)
{
    char key[48];

    snprintf(key, sizeof key, "own:%u.%u", client->index, w->replies_left++);
    buf_putf(&w->out, "*3\r\n$3\r\nSET\r\n$%zu\r\n%s\r\n$%zu\r\n", strlen(key), key, len);
    for (size_t i = 0; i < len; i += sizeof(uint64_t))
        buf_put_u64(&w->out, prng_next(&client->prng));
    buf_putf(&w->out, "\r\n");
}

static void begin_burst(struct workload_run *run, struct burst_state *b)
{
    b->began_ns = run->world->time.now_ns;
    b->bytes_before = total_link_bytes(run->world);
    for (uint32_t i = 0; i < BULK_CLIENTS; i++) {
        struct workload_client *client = &run->clients[i];
        while (b->writers[i].out.len < CLIENT_BYTES)
            put_random_set(client, &b->writers[i],
                           i == 0 ? CLIENT_BYTES
                                  : (size_t)VALUE_BYTES_MAX >> prng_below(&client->prng, 10));
        client->is_waiting = client->may_block = true;
    }
}

static void begin_burst_when_settled(struct workload_run *run, struct burst_state *b)
{
    struct world *w = run->world;

    if (w->report.marks[MARK_elections] != b->n_elections || b->elected_ns == 0) {
        b->n_elections = w->report.marks[MARK_elections];
        b->elected_ns = w->time.now_ns;
    }
    if (b->began_ns == 0 && w->time.now_ns > b->elected_ns + SETTLE_MS * NS_PER_MS)
        begin_burst(run, b);
}

static void check_traffic(struct world *w, const struct burst_state *b)
{
    const uint64_t bytes = total_link_bytes(w) - b->bytes_before;
    const uint64_t bytes_max = UINT64_C(1) * COPIES_MAX * BULK_CLIENTS * CLIENT_BYTES *
                               (100 + MARGIN_PERCENT) / 100;
    const uint64_t took_ns = b->ended_ns - b->began_ns;

    world_log(w,
              "the burst took %" PRIu64 " ms and %" PRIu64 " bytes; the slowest small "
              "write took %" PRIu64 " ms",
              took_ns / NS_PER_MS, bytes, b->slowest_ns / NS_PER_MS);
    if (bytes > bytes_max)
        world_fail(w, "the links carried %" PRIu64 " bytes, not at most %" PRIu64 " (SL4)", bytes,
                   bytes_max);
    if (took_ns > link_transfer_ns(w, bytes_max) + RAMP_ROUND_TRIPS * distance_rtt_ns(w))
        world_fail(w, "the burst took %" PRIu64 " ms (SL5)", took_ns / NS_PER_MS);
}

static void send_next_request(struct workload_client *client)
{
    struct workload_run *run = client->run;
    struct burst_state *b = run->state;
    struct burst_writer *w = &b->writers[client->index];
    const uint64_t now_ns = run->world->time.now_ns;

    begin_burst_when_settled(run, b);
    if (w->out.len > 0)
        buf_remove_prefix(&w->out,
                          net_send(&run->world->net, client->conn.stream, 0, buf_bytes(&w->out)));
    if (run->is_finishing && b->n_finished == BULK_CLIENTS) {
        run->is_done = !workload_has_pending_requests(run);
        if (run->is_done) check_traffic(run->world, b);
    } else if (client->index >= BULK_CLIENTS && b->began_ns != 0 && !client->is_waiting &&
               now_ns > w->sent_ns + SMALL_PAUSE_MS * NS_PER_MS) {
        w->sent_ns = now_ns;
        w->n_elections_before = b->n_elections;
        workload_send(client, "SET small%u %" PRIu64, client->index, now_ns);
    }
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct world *world = client->run->world;
    struct burst_state *b = client->run->state;
    struct burst_writer *w = &b->writers[client->index];
    const uint64_t took_ns = world->time.now_ns - w->sent_ns;

    if (outcome != OUTCOME_OK)
        world_fail(world, "client %u did not get OK, but '%.*s' (SL3)", client->index,
                   reply.len > 2 ? (int)reply.len - 2 : 0, (const char *)reply.at);
    if (client->index < BULK_CLIENTS) {
        world->report.marks[MARK_bulk_writes]++;
        client->is_waiting = client->may_block = --w->replies_left > 0;
        b->n_finished += !client->is_waiting;
        b->ended_ns = world->time.now_ns;
        return;
    }
    if (took_ns > b->slowest_ns) b->slowest_ns = took_ns;
    const uint64_t attempts = EXEMPT(write_during_transfer,
                                     world->report.marks[MARK_elections] > w->n_elections_before)
                                  ? 2
                                  : 1;
    if (took_ns > attempts * (2 * distance_rtt_ns(world) + QUEUES_MS * NS_PER_MS +
                              link_transfer_ns(world, QUEUES_BYTES)))
        world_fail(world, "a small write took %" PRIu64 " ms (SL2)", took_ns / NS_PER_MS);
}

static void check_no_election(struct workload_run *run, const struct machine *m)
{
    const struct burst_state *b = run->state;
    const struct shard *shard;
    uint32_t at = 0;

    while (b->began_ns != 0 && (shard = server_next_replica(m->process->server, &at)) != NULL)
        if (shard_raft_status(shard).role == RAFT_PRECANDIDATE)
            world_fail(run->world, "s%u started an election during the burst (SL1)", m->index + 1);
}

static void init_workload(struct workload_run *run)
{
    struct burst_state *b = run->state;

    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        b->writers[i].out = buf_new(&run->world->mem);
}

const struct workload workload_slow_link = {
    .state_bytes = sizeof(struct burst_state),
    .init = init_workload,
    .send_request = send_next_request,
    .on_reply = on_reply,
    .after_iteration = check_no_election,
    .is_open_loop = true,
    .timeout_message = "the burst has not finished (SL5)",
};
