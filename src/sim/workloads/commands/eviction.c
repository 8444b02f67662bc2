/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) that overfills a keyspace of two shards with strings, collections,
 * TTLs, transactions and scripts, and changes MAXMEMORY and EVICT meanwhile. All clients use
 * client tracking. checkers/eviction_check.h has the rules EV1 to EV5.
 *
 *    EV6  A client that has read a key receives an invalidation when the key is evicted,
 *         unless its connection ends.
 *    EV7  After the faults, a write under the policy `lru` succeeds, and the keyspace returns
 *         to its limit.
 *    EV8  When the keyspace is then emptied and filled to three quarters with keys of one
 *         hash tag, every write succeeds and no key is evicted. */
#include <stdio.h>

#include "base/text.h"
#include "context/context.h"
#include "shard/evict/admit.h"
#include "sim/checkers/eviction_check.h"
#include "sim/workloads/commands/collections.h"
#include "sim/workloads/workload.h"

enum {
    FINAL_LIMIT_BYTES = 16000,
    STRINGS = 60,
    COLLECTIONS = 4, /* The number of keys of each type of collection. */
    /* A cached key is written once, so only eviction can invalidate it. */
    CACHED_MAX = 2000,
    CACHED_RECENT = 8,
    /* KEYSPACE ALTER invalidates all caches, so it is sent only in the first part of a run. */
    ALTER_MS = 1200,
    N_ALTERS = 6,
    INVALIDATION_MS = 4000,
    TAGGED_KEYS = 12,
    TAGGED_BYTES = 900,
    SAMPLE_MS = 3000, /* After this time, each leader knows the sizes of the other shards. */
};

enum request {
    REQUEST_OTHER = 0,
    REQUEST_READ,
    REQUEST_FINAL_ALTER,
    REQUEST_FINAL_WRITE,
    REQUEST_FLUSH,
    REQUEST_TAGGED
};

struct cache_client {
    uint32_t connection; /* The connection on which tracking is on (conn.n_conns). */
    enum request request;
    uint32_t replies_left, key;
    bool is_cached[CACHED_MAX];
};

struct eviction_run {
    struct world *world;
    struct eviction_check *check;
    struct cache_client clients[WORKLOAD_CLIENTS];
    uint32_t n_cached, n_alters;
    bool is_evicted[CACHED_MAX];
    uint64_t alter_at_ns;
    /* The time since which no request has been pending, once the faults have ended, or 0. */
    uint64_t idle_ns;
    bool has_final_options, has_final_write, is_within_limit;
    uint64_t flushed_ns; /* When the keyspace was emptied for EV8, or 0. */
    uint32_t n_tagged;
};

/* Sets *number and returns true if `key` is one of the keys that clients cache. */
static bool parse_cached_key(struct bytes key, int64_t *number)
{
    const size_t prefix = strlen("own:c");

    return bytes_start_with(key, "own:c") &&
           parse_i64((struct bytes){key.at + prefix, key.len - prefix}, number);
}

static void on_key_evicted(void *ctx, struct bytes key)
{
    struct eviction_run *r = ctx;
    int64_t number;

    if (bytes_start_with(key, "own:{tag}"))
        world_fail(r->world, "%.*s is evicted, but the keyspace has free space (EV8)", (int)key.len,
                   (const char *)key.at);
    if (parse_cached_key(key, &number)) r->is_evicted[number] = true;
    collection_clients_on_evicted(r->world, key);
}

/* ---- requests ---- */

static uint32_t random_below(struct workload_client *client, uint32_t n)
{
    return (uint32_t)prng_below(&client->prng, n);
}

static void send_alter(struct workload_client *client, bool is_last)
{
    enum { N_ALL_KEYS = 4 }; /* The first four policies can evict any key. */
    static const char *const policies[] = {
        "lru", "lfu", "random", "lrm", "volatile-lru", "volatile-random", "volatile-ttl", "none"};
    const uint32_t limit = 12000 + random_below(client, 20000);
    const char *policy =
        policies[random_below(client, is_last ? N_ALL_KEYS : sizeof policies / sizeof *policies)];

    /* Sometimes turn off both MAXMEMORY and EVICT. The shard then stops tracking its data size, and
     * must recount it later. */
    if (!is_last && prng_chance(&client->prng, 200))
        workload_send(client, "KEYSPACE ALTER own MAXMEMORY 0 EVICT none");
    else
        workload_send(client, "KEYSPACE ALTER own MAXMEMORY %u EVICT %s", limit, policy);
}

/* Sends a command that adds many elements, so that the collection gets pages. */
static void send_collection_write(struct workload_client *client)
{
    static const char *const calls[] = {"'RPUSH',KEYS[1],v", "'HSET',KEYS[1],i*n,v",
                                        "'SADD',KEYS[1],v..i*n", "'ZADD',KEYS[1],i,v..n"};
    const uint32_t type = random_below(client, sizeof calls / sizeof *calls),
                   key = random_below(client, COLLECTIONS);
    const uint32_t seed = random_below(client, 1000),
                   len = prng_chance(&client->prng, 100) ? 1100 : 150;

    workload_send(client,
                  "EVAL \"for i=1,%u do local n=ARGV[1]+i local v=string.rep('v',%u) "
                  "redis.call(%s) end return redis.call('EXPIRE',KEYS[1],ARGV[2])\" "
                  "1 own:t%u-%u %u 1000",
                  len > 1000 ? 2u : 14u, len, calls[type], type, key, seed);
}

/* Pipelines requests that one event loop iteration evaluates in separate log entries. The
 * transaction fills the margin above the limit. The first script then deletes a key, and is
 * undone because its next command must wait for eviction. Returns the number of replies. */
static uint32_t send_pipelined_burst(struct workload_client *client)
{
    const uint32_t tag = random_below(client, 4), first = random_below(client, 4),
                   second = random_below(client, 4);
    const char *move = "EVAL \"redis.call('DEL',KEYS[1]) return redis.call('SET',KEYS[2],1)\"";

    workload_send(client,
                  "MULTI\r\nSETRANGE own:{%u}big 1500 x\r\nSET own:{%u}%u x EX 1000\r\n"
                  "PEXPIRE own:{%u}big 2000\r\nEXEC\r\n"
                  "%s 2 own:{%u}%u own:{%u}%u\r\n%s 2 own:{%u}%u own:{%u}%u",
                  tag, tag, first, tag, move, tag, first, tag, second, move, tag, second, tag,
                  first);
    return 7;
}

/* Sends a write, and returns its number of replies. */
static uint32_t send_random_write(struct workload_client *client, struct eviction_run *r)
{
    const uint32_t roll = random_below(client, 100), a = random_below(client, STRINGS),
                   b = random_below(client, STRINGS);
    const int len = 1 + (int)random_below(client, 400);

    if (roll < 20 && r->n_cached < CACHED_MAX) {
        workload_send(client, "SET own:c%u %0*u EX 1000", r->n_cached, len, a);
        r->n_cached++;
    } else if (roll < 35) {
        workload_send(client, "SET own:s%u %0*u", a, len, b);
    } else if (roll < 45) {
        workload_send(client, "SET own:s%u %0*u PX %u", a, len, b, 50 * (1 + b));
    } else if (roll < 65) {
        workload_send(client,
                      "MULTI\r\nAPPEND own:s%u %0*u\r\nEXPIRE own:s%u 1000\r\n"
                      "MSET own:s%u x own:s%u y\r\nEXEC",
                      a, len, b, a, b, (a + b) % STRINGS);
        return 5;
    } else if (roll < 78) {
        send_collection_write(client);
    } else if (roll < 82) {
        workload_send(client, "DEL own:t%u-%u own:s%u", a % 4, b % COLLECTIONS, a);
    } else if (roll < 86) {
        workload_send(client, "LTRIM own:t0-%u 5 -1", b % COLLECTIONS);
    } else {
        return send_pipelined_burst(client);
    }
    return 1;
}

static void check_caches(const struct workload_run *run)
{
    const struct eviction_run *r = run->state;

    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++) {
        const struct cache_client *c = &r->clients[i];
        const struct sim_conn *conn = &run->clients[i].conn;
        if (!conn->is_connected || conn->n_conns != c->connection) continue;
        for (uint32_t key = 0; key < r->n_cached; key++)
            if (c->is_cached[key] && r->is_evicted[key])
                world_fail(run->world, "own:c%u is evicted, but stays in a cache at s%u (EV6)", key,
                           conn->target + 1);
    }
}

static void send_final_request(struct workload_client *client, struct eviction_run *r)
{
    struct cache_client *c = &r->clients[client->index];
    const uint64_t now_ns = client->run->world->time.now_ns;

    collection_clients_finish(r->world); /* EV7 and EV8 need a keyspace without other writers. */
    if (r->idle_ns == 0 || workload_has_pending_requests(client->run)) r->idle_ns = now_ns;
    if (now_ns < r->idle_ns + INVALIDATION_MS * NS_PER_MS) return;
    if (!r->has_final_options) {
        check_caches(client->run);
        c->request = REQUEST_FINAL_ALTER;
        workload_send(client, "KEYSPACE ALTER own MAXMEMORY %u EVICT lru", FINAL_LIMIT_BYTES);
    } else if (!r->has_final_write) {
        c->request = REQUEST_FINAL_WRITE;
        workload_send(client, "SET own:s0 last");
    } else if (!r->is_within_limit) {
        r->is_within_limit = collection_clients_finished(r->world) &&
                             eviction_check_is_within_limit(r->check, FINAL_LIMIT_BYTES);
    } else if (r->flushed_ns == 0) {
        c->request = REQUEST_FLUSH;
        workload_send(client, "KEYSPACE FLUSH own");
    } else if (r->n_tagged == TAGGED_KEYS) {
        client->run->is_done = true;
    } else if (now_ns >= r->flushed_ns + SAMPLE_MS * NS_PER_MS) {
        c->request = REQUEST_TAGGED;
        workload_send(client, "SETRANGE own:{tag}%u %u x", r->n_tagged, TAGGED_BYTES);
    }
}

static void send_next_request(struct workload_client *client)
{
    struct eviction_run *r = client->run->state;
    struct cache_client *c = &r->clients[client->index];
    const uint64_t now_ns = client->run->world->time.now_ns;

    c->request = REQUEST_OTHER;
    c->replies_left = 1;
    if (c->connection != client->conn.n_conns) {
        *c = (struct cache_client){.connection = client->conn.n_conns, .replies_left = 2};
        workload_send(client, "HELLO 3\r\nCLIENT TRACKING ON");
    } else if (client->run->is_finishing) {
        if (client->index == 0) send_final_request(client, r);
    } else if (client->index == 0 && now_ns >= r->alter_at_ns && r->n_alters < N_ALTERS) {
        r->alter_at_ns = now_ns + prng_below(&client->prng, ALTER_MS * NS_PER_MS);
        send_alter(client, ++r->n_alters == N_ALTERS);
    } else if (r->n_cached >= CACHED_RECENT && prng_chance(&client->prng, 250)) {
        c->request = REQUEST_READ;
        c->key = r->n_cached - 1 - random_below(client, CACHED_RECENT);
        workload_send(client, "GET own:c%u", c->key);
    } else {
        c->replies_left = send_random_write(client, r);
    }
}

/* ---- replies ---- */

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct eviction_run *r = client->run->state;
    struct cache_client *c = &r->clients[client->index];
    uint64_t *marks = client->run->world->report.marks;

    /* An empty reply means that the connection has ended. */
    client->is_waiting = reply.len > 0 && --c->replies_left > 0;
    marks[MARK_evict_refusals] += bytes_start_with(reply, "-OOM");
    if (outcome != OUTCOME_OK) return;
    if (c->request == REQUEST_READ && bytes_start_with(reply, "$")) c->is_cached[c->key] = true;
    r->has_final_options |= c->request == REQUEST_FINAL_ALTER;
    r->n_tagged += c->request == REQUEST_TAGGED;
    if (c->request == REQUEST_FLUSH) r->flushed_ns = client->run->world->time.now_ns;
    r->has_final_write |= c->request == REQUEST_FINAL_WRITE;
}

static void on_push_message(struct workload_client *client, struct bytes message)
{
    struct eviction_run *r = client->run->state;
    struct cache_client *c = &r->clients[client->index];
    struct parsed_reply push;
    int64_t number;

    check(parse_reply(message, &push) == PARSED_COMPLETE);
    for (const struct parsed_part *p = push.parts; p < push.parts + push.n_parts; p++) {
        if (p->type == '_') memset(c->is_cached, 0, sizeof c->is_cached);
        if (p->type != '$' || !parse_cached_key(p->text, &number)) continue;
        client->run->world->report.marks[MARK_evict_invalidations] += c->is_cached[number];
        c->is_cached[number] = false;
    }
}

static void inspect_server(struct workload_run *run, const struct machine *m)
{
    const struct eviction_run *r = run->state;
    struct shard *s = machine_find_replica(m, world_group_under_test(run->world));

    eviction_check_after_iteration(r->check, m);
    if (s != NULL) run->world->report.marks[MARK_evict_waits] += shard_evicting_since(s).ns != 0;
}

static void init_workload(struct workload_run *run)
{
    struct eviction_run *r = run->state;

    r->world = run->world;
    r->check = eviction_check_new(run->world, (struct eviction_listener){on_key_evicted, r});
    r->alter_at_ns = run->world->time.now_ns + ALTER_MS * NS_PER_MS;
}

const struct workload workload_eviction = {
    .state_bytes = sizeof(struct eviction_run),
    .init = init_workload,
    .send_request = send_next_request,
    .on_reply = on_reply,
    .on_push = on_push_message,
    .after_iteration = inspect_server,
    .pause_ms_max = 30,
    .owns_keyspace = true,
    .timeout_message =
        "a shard refuses writes or stays above its limit after the faults (EV7, EV8)",
};
