/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for MODE multi requests that are evaluated in steps
 * (shard/steps.h). The plan's budget makes a few elements large.
 *
 * Each client runs the commands of `steps` on new keys, which is called a round. Every command
 * creates or removes a whole collection, and is sent once. Between the commands, the client reads
 * the keys of any round, or sends SESSION TOKEN, which cancels another client's evaluation.
 *
 *    LR1  A command or a read finds all elements of a collection, or none.
 *    LR2  A round whose first command was refused has no keys.
 *    LR3  Once all faults have ended, every replica has the result of each acknowledged RENAME. */
#include <stdio.h>

#include "context/context.h"
#include "sim/workloads/reply.h"
#include "sim/workloads/workload.h"
#include "sim/world/machine.h"

enum { ROUNDS_MAX = 2048, N_ELEMENTS = 8, FINAL_READS = 16, COMMAND_BYTES_MAX = 512 };

/* In these commands, each "#" stands for the number of the round. */
enum { STEP_PUSH = 0, STEP_RENAME = 1 };
static const char *const steps[] = {
    "RPUSH b:#a 1 2 3 4 5 6 7 8",
    "RENAME b:#a b:#b",
    "SORT b:#b DESC STORE b:#c",
    "COPY b:#c b:#d",
    "LTRIM b:#c 1 0",
    "BLMPOP 0.01 1 b:#d LEFT COUNT 8",
    ("EVAL \"for i = 1, 8 do redis.call('XADD', KEYS[1], '*', 'f', i) end "
     "redis.call('XGROUP', 'CREATE', KEYS[1], 'g', 0)\" 1 b:#x"),
    "XREADGROUP GROUP g c STREAMS b:#x >",
    "XGROUP DELCONSUMER b:#x g c",
    "XTRIM b:#x MAXLEN 0",
};
enum { N_STEPS = sizeof steps / sizeof *steps };

static const char read_sizes[] =
    "EVAL \"local n = {} for i = 1, 4 do n[i] = redis.call('LLEN', KEYS[i]) end "
    "n[5] = redis.call('XLEN', KEYS[5]) n[6] = redis.pcall('XPENDING', KEYS[5], 'g')[1] "
    "return n\" 5 b:#a b:#b b:#c b:#d b:#x";

struct round {
    bool is_refused, is_renamed;
};

struct large_client {
    uint32_t round, step, connection;
    uint32_t read_round; /* The round whose keys the pending request reads, plus 1, or 0. */
    uint32_t n_final_reads;
    bool awaits_token;
};

struct large_run {
    struct large_client clients[WORKLOAD_CLIENTS];
    struct round rounds[ROUNDS_MAX];
    uint32_t n_rounds;
    bool has_keyspace;
};

static void send_for_round(struct workload_client *client, const char *pattern, uint32_t round)
{
    char command[COMMAND_BYTES_MAX];
    size_t len = 0;

    for (; *pattern != 0; pattern++) {
        check(len + sizeof "4294967295" < sizeof command);
        if (*pattern == '#')
            len += (size_t)snprintf(command + len, sizeof command - len, "%u", round);
        else
            command[len++] = *pattern;
    }
    workload_send(client, "%.*s", (int)len, command);
}

static void send_next_request(struct workload_client *client)
{
    struct large_run *l = client->run->state;
    struct large_client *c = &l->clients[client->index];
    const bool is_finishing = client->run->is_finishing;

    c->read_round = 0;
    if (!l->has_keyspace) {
        if (client->index != 0) return;
        workload_send(client, "KEYSPACE CREATE b MODE multi CONFLICT %s REPLICAS 3",
                      prng_below(&client->prng, 2) == 0 ? "crdt" : "lww");
    } else if (!is_finishing && prng_below(&client->prng, 2) == 0) {
        c->awaits_token = true;
        workload_send(client, "SESSION TOKEN");
    } else if (l->n_rounds > 0 &&
               (is_finishing || l->n_rounds == ROUNDS_MAX || prng_below(&client->prng, 3) == 0)) {
        /* The final reads cover the last rounds. Earlier reads prefer the running rounds. */
        const uint32_t age = is_finishing ? c->n_final_reads
                                          : (uint32_t)prng_below(&client->prng, WORKLOAD_CLIENTS);
        c->read_round = l->n_rounds - age % l->n_rounds;
        send_for_round(client, read_sizes, c->read_round - 1);
    } else {
        /* A new connection may reach a replica that does not have the round's keys yet. */
        if (c->connection != client->conn.n_conns) c->step = STEP_PUSH;
        c->connection = client->conn.n_conns;
        if (c->step == STEP_PUSH) c->round = l->n_rounds++;
        send_for_round(client, steps[c->step], c->round);
    }
}

static void check_sizes(struct workload_run *run, uint32_t round, const struct parsed_reply *r)
{
    const struct large_run *l = run->state;

    for (uint32_t i = 0; i < r->n_parts; i++) {
        if (r->parts[i].type != ':' || r->parts[i].n == 0) continue;
        if (r->parts[i].n != N_ELEMENTS)
            world_fail(run->world, "a collection of round %u has %lld of %d elements (LR1)", round,
                       (long long)r->parts[i].n, N_ELEMENTS);
        if (l->rounds[round].is_refused)
            world_fail(run->world, "the refused RPUSH of round %u was applied (LR2)", round);
    }
}

static void on_read_reply(struct workload_run *run, struct large_client *c, struct bytes reply)
{
    const struct large_run *l = run->state;
    const uint32_t round = c->read_round - 1;
    struct parsed_reply r;

    check(parse_reply(reply, &r) == PARSED_COMPLETE && r.n_parts > 2);
    check_sizes(run, round, &r);
    if (r.parts[1].n > 0 && r.parts[2].n > 0)
        world_fail(run->world, "both keys of the RENAME of round %u exist (LR1)", round);
    if (!run->is_finishing || (l->rounds[round].is_renamed && r.parts[2].n == 0)) return;
    c->n_final_reads++;
    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        if (l->clients[i].n_final_reads < FINAL_READS) return;
    run->is_done = true;
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct large_run *l = client->run->state;
    struct large_client *c = &l->clients[client->index];
    struct parsed_reply r;

    if (!l->has_keyspace) {
        l->has_keyspace = outcome == OUTCOME_OK;
    } else if (c->awaits_token) {
        c->awaits_token = false;
    } else if (c->read_round != 0) {
        if (outcome == OUTCOME_OK) on_read_reply(client->run, c, reply);
    } else if (outcome != OUTCOME_OK) {
        l->rounds[c->round].is_refused = outcome == OUTCOME_FAILED && c->step == STEP_PUSH;
        c->step = STEP_PUSH;
    } else {
        /* COPY replies with 1, and any other number is a count of elements. */
        if (parse_reply(reply, &r) == PARSED_COMPLETE && steps[c->step][0] != 'C')
            check_sizes(client->run, c->round, &r);
        l->rounds[c->round].is_renamed |= c->step == STEP_RENAME;
        c->step = (c->step + 1) % N_STEPS;
    }
}

static void count_marks(struct workload_run *run, const struct machine *m)
{
    const struct replica_budget *b = &m->process->server->replica_budget;

    run->world->report.marks[MARK_multi_step_requests] += b->n_large > 0;
}

const struct workload workload_multi_requests = {
    .state_bytes = sizeof(struct large_run),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .after_iteration = count_marks,
    .feature_level = META_FEATURE_MULTI_STREAMS,
    .pause_ms_max = 50,
    .timeout_message = "a replica lacks the result of an acknowledged RENAME (LR3), although all "
                       "faults have ended",
};
