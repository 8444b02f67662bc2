/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for transactions and scripts that meet a limit after they have written.
 * Each client has its own keys, and sends requests of two kinds that increment a counter and then
 * call SRANDMEMBER with a negative count. An "oversized" request asks for more members than the
 * reply limit or the memory allows. A "large" request has a reply that may have to wait for space
 * in the client buffers.
 *
 *   RU1  An oversized request fails as a whole.
 *   RU2  No write of an oversized request is ever visible, in any shard.
 *   RU3  A large request is applied at most once, and not at all if it has failed. */
#include <stdio.h>

#include "resp/reply.h"
#include "sim/checkers/client_buffers.h"
#include "sim/workloads/workload.h"
#include "sim/world/machine.h"

enum {
    MEMBER_BYTES = 900,
    LARGE_PICKS = 300,
    /* The shortest reply to this many picks has 48 MB, which a script may receive. */
    MEMORY_PICKS = 8000000,
    TOO_MANY_PICKS = 1000000000,
};

enum request_kind { REQUEST_OVERSIZED = 0, REQUEST_LARGE, REQUEST_CHECK, N_REQUEST_KINDS };

struct refusal_client {
    enum request_kind kind;
    uint32_t replies_left;
    int64_t counter_max; /* The number of large requests that may have been applied. */
    bool is_finished;    /* A large request has succeeded after the faults ended. */
};

static struct refusal_client *state_of(const struct workload_client *client)
{
    return (struct refusal_client *)client->run->state + client->index;
}

/* Sends a transaction or script that increments the key `counter` and then picks members. */
static void send_write(struct workload_client *client, const char *counter, int picks,
                       bool is_script)
{
    const uint32_t i = client->index;

    state_of(client)->replies_left = is_script ? 1 : 5;
    if (is_script)
        workload_send(client,
                      "EVAL \"local n = redis.call('INCR', KEYS[1]) redis.call('SADD', KEYS[2], "
                      "ARGV[1]) return {n, redis.%s('SRANDMEMBER', KEYS[2], ARGV[2])}\" "
                      "2 %s own:{%u}set %0*d -%d",
                      prng_chance(&client->prng, 500) ? "call" : "pcall", counter, i, MEMBER_BYTES,
                      0, picks);
    else
        workload_send(client,
                      "MULTI\r\nINCR %s\r\nSADD own:{%u}set %0*d\r\nSRANDMEMBER own:{%u}set -%d\r\n"
                      "EXEC",
                      counter, i, MEMBER_BYTES, 0, i, picks);
}

static void count_waits(struct world *w)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct process *p = w->machines[i].process;
        if (p == NULL || p->server == NULL) continue;
        w->report.marks[MARK_reply_memory_waits] += client_buffers_measure(p->server).n_waiting;
        w->report.marks[MARK_replies_deferred] += p->server->stats.replies_deferred > 0;
    }
}

static void send_next_request(struct workload_client *client)
{
    struct refusal_client *c = state_of(client);
    struct workload_run *run = client->run;
    const uint32_t memory_bytes = run->world->plan->memory_bytes;
    const bool is_script = prng_chance(&client->prng, 400);
    char key[48];

    count_waits(run->world);
    run->is_done = true;
    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        run->is_done &= state_of(&run->clients[i])->is_finished;
    if (c->is_finished) return;
    c->kind = (enum request_kind)prng_below(&client->prng, N_REQUEST_KINDS);
    /* A key with another hash tag is often in another shard. */
    const uint32_t tag = client->index + (c->kind != REQUEST_LARGE && !is_script
                                              ? (uint32_t)prng_below(&client->prng, 3)
                                              : 0);
    snprintf(key, sizeof key, "own:{%u}%s", tag, c->kind == REQUEST_LARGE ? "counter" : "refused");
    if (c->kind == REQUEST_CHECK) {
        c->replies_left = 1;
        workload_send(client, "EXISTS %s", key);
    } else if (c->kind == REQUEST_LARGE) {
        send_write(client, key, LARGE_PICKS, is_script);
    } else {
        const bool exceeds_memory = memory_bytes > 0 && memory_bytes <= 32 << 20 &&
                                    prng_chance(&client->prng, 500);
        send_write(client, key, exceeds_memory ? MEMORY_PICKS : TOO_MANY_PICKS, is_script);
    }
}

static void check_large_reply(struct workload_client *client, struct bytes reply)
{
    struct refusal_client *c = state_of(client);
    struct cursor in = cursor_of(reply);
    int64_t n, counter;

    check(reply_read_header(&in, '*', &n) && reply_read_header(&in, ':', &counter));
    if (counter > c->counter_max)
        world_fail(client->run->world, "the counter is %lld after at most %lld increments (RU3)",
                   (long long)counter, (long long)c->counter_max);
    c->is_finished = client->run->is_finishing;
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct refusal_client *c = state_of(client);
    struct world *w = client->run->world;

    client->is_waiting = reply.len > 0 && --c->replies_left > 0;
    if (client->is_waiting) return;
    if (c->kind == REQUEST_LARGE) {
        c->counter_max += outcome != OUTCOME_FAILED;
        if (outcome == OUTCOME_OK) check_large_reply(client, reply);
    } else if (c->kind == REQUEST_OVERSIZED) {
        if (outcome == OUTCOME_OK) world_fail(w, "an oversized request has partly run (RU1)");
        w->report.marks[MARK_limit_refusals] += bytes_start_with(reply, "-ERR reply too large") ||
                                                bytes_start_with(reply, "-FULL the reply");
    } else if (outcome == OUTCOME_OK && !bytes_start_with(reply, ":0")) {
        world_fail(w, "a write of a refused request is visible (RU2)");
    }
}

const struct workload workload_refusals = {
    .state_bytes = WORKLOAD_CLIENTS * sizeof(struct refusal_client),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .pause_ms_max = 200,
    .owns_keyspace = true,
    .expected_error = "-ERR reply too large",
    .timeout_message = "a write with a large reply still waits although all faults have ended",
};
