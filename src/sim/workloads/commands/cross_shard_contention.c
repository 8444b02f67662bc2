/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) of cross-shard transactions that compete for a few keys, in any
 * order. The plan must have no faults, and a keyspace of four shards.
 *
 *    CO1  No transaction fails, in particular not with TXNABORT.
 *    CO2  No client starves: each transaction gets its reply within REPLY_MS and
 *         REPLY_ROUND_TRIPS round trips between regions.
 *    CO3  The moves neither lose nor duplicate an element of the lists. */
#include "resp/reply.h"
#include "sim/workloads/workload.h"

enum { SHARDS = 4, ELEMENTS = 8, REPLY_MS = 2000 };
/* A transaction may wait for one transaction of every other client. Each transaction takes two
 * attempts of two phases, and each phase takes two round trips: forwarding and replication. */
enum { REPLY_ROUND_TRIPS = WORKLOAD_CLIENTS * 8 };

struct contention_state {
    uint32_t n_lists_filled;
    bool final_read_sent;
    uint64_t sent_ns[WORKLOAD_CLIENTS];
    uint32_t replies_left[WORKLOAD_CLIENTS];
};

/* Sends a transaction, and returns its number of replies. Each of the hash tags a, b, c
 * and d is in another shard. */
static uint32_t send_transaction(struct workload_client *client)
{
    /* Most transactions use the same two shards. */
    const uint32_t n = prng_chance(&client->prng, 700) ? 2 : SHARDS;
    const uint32_t from = (uint32_t)prng_below(&client->prng, n);
    const uint32_t to = (from + 1 + (uint32_t)prng_below(&client->prng, n - 1)) % n;
    const char x = (char)('a' + from), y = (char)('a' + to);
    const unsigned member = (unsigned)prng_below(&client->prng, 3);

    switch (prng_below(&client->prng, 12)) {
    case 0: workload_send(client, "SMOVE own:{%c}s own:{%c}s %u", x, y, member); return 1;
    case 1: workload_send(client, "SUNIONSTORE own:{%c}u own:{a}s own:{b}s own:{c}s", y); return 1;
    case 2:
        workload_send(client, "MSET own:{d}n 1 own:{%c}n 2 own:{c}n 3 own:{%c}n 4", x, y);
        return 1;
    case 3:
        workload_send(client, "MULTI\r\nINCR own:{%c}n\r\nRENAME own:{%c}n own:{%c}n\r\nEXEC", x, x,
                      y);
        return 4;
    case 4:
        workload_send(client,
                      "MULTI\r\nLMOVE own:{%c}l own:{%c}l LEFT LEFT\r\n"
                      "BLMOVE own:{%c}l own:{d}l LEFT RIGHT 0\r\nEXEC",
                      x, y, y);
        return 4;
    case 5: workload_send(client, "COPY own:{%c}l own:{%c}copy REPLACE", x, y); return 1;
    default: workload_send(client, "RPOPLPUSH own:{%c}l own:{%c}l", x, y); return 1;
    }
}

/* Sends a read of all lists. The writers' locks delay the read, and their writes defeat the
 * server's attempts to execute the read without locks. */
static uint32_t send_read(struct workload_client *client)
{
    workload_send(client, "EXISTS own:{a}l own:{b}l own:{c}l own:{d}l");
    return 1;
}

static void send_next_request(struct workload_client *client)
{
    struct contention_state *c = client->run->state;
    const char tag = (char)('a' + c->n_lists_filled);
    uint32_t *replies = &c->replies_left[client->index];

    c->sent_ns[client->index] = client->run->world->time.now_ns;
    if (c->n_lists_filled < SHARDS) {
        if (client->index != 0) return;
        workload_send(client, "SADD own:{%c}s 0 1\r\nRPUSH own:{%c}l 1 2 3 4 5 6 7 8", tag, tag);
        *replies = 2;
    } else if (!client->run->is_finishing) {
        const bool reads = client->index == 0 && client->run->world->plan->contended_reads;
        *replies = reads ? send_read(client) : send_transaction(client);
    } else if (!c->final_read_sent && !workload_has_pending_requests(client->run)) {
        c->final_read_sent = true;
        workload_send(client, "MULTI\r\nLLEN own:{a}l\r\nLLEN own:{b}l\r\nLLEN own:{c}l\r\n"
                              "LLEN own:{d}l\r\nEXEC");
        *replies = 2 + SHARDS;
    }
}

static void check_list_lengths(struct world *w, struct bytes reply)
{
    struct cursor in = cursor_of(reply);
    int64_t n, sum = 0;

    check(reply_read_header(&in, '*', &n) && n == SHARDS);
    while (reply_read_header(&in, ':', &n))
        sum += n;
    if (sum != SHARDS * ELEMENTS)
        world_fail(w, "the lists have %d elements, not %d (CO3)", (int)sum, SHARDS * ELEMENTS);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct contention_state *c = client->run->state;
    struct world *w = client->run->world;
    const uint64_t ms = (w->time.now_ns - c->sent_ns[client->index]) / NS_PER_MS;

    if (outcome != OUTCOME_OK)
        world_fail(w, "a transaction of client %u failed in a healthy cluster (CO1): %.*s",
                   client->index, (int)reply.len, (const char *)reply.at);
    if (ms > REPLY_MS + REPLY_ROUND_TRIPS * distance_rtt_ns(client->run->world) / NS_PER_MS)
        world_fail(w, "client %u waited %u ms for a transaction (CO2)", client->index,
                   (unsigned)ms);
    client->is_waiting = --c->replies_left[client->index] > 0;
    if (client->is_waiting) return;
    w->report.marks[MARK_ops_completed]++;
    w->report.marks[MARK_transactions] += c->n_lists_filled == SHARDS;
    if (c->n_lists_filled < SHARDS) c->n_lists_filled++;
    if (!c->final_read_sent) return;
    check_list_lengths(w, reply);
    client->run->is_done = true;
}

const struct workload workload_contention = {
    .state_bytes = sizeof(struct contention_state),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .pause_ms_max = 1,
    .timeout_message = "a transaction gets no reply in a healthy cluster",
};
