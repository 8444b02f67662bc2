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
    ALTERS = 6,
    INVALIDATION_MS = 4000,
    TAGGED_KEYS = 12,
    TAGGED_BYTES = 900,
    SAMPLE_MS = 3000, /* After this time, each leader knows the sizes of the other shards. */
};

enum request {
    REQUEST_OTHER = 0,
    REQUEST_READ,
    REQUEST_LAST_ALTER,
    REQUEST_LAST_WRITE,
    REQUEST_FLUSH,
    REQUEST_TAGGED
};

struct cache_client {
    uint32_t connection; /* The connection on which tracking is on (caller.conns). */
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
    uint64_t idle_ns; /* Since when no request has been pending after the faults, or 0. */
    bool has_final_options, has_final_write, is_within_limit;
    uint64_t flushed_ns; /* When the keyspace was emptied for EV8, or 0. */
    uint32_t n_tagged;
};

/* Sets *number and returns true if `key` is one of the keys that clients cache. */
static bool cached_number(struct bytes key, int64_t *number)
{
    const size_t prefix = strlen("own:c");

    return reply_begins(key, "own:c") &&
           parse_i64((struct bytes){key.at + prefix, key.len - prefix}, number);
}

static void evicted(void *ctx, struct bytes key)
{
    struct eviction_run *r = ctx;
    int64_t number;

    if (reply_begins(key, "own:{tag}"))
        world_fail(r->world, "%.*s is evicted, but the keyspace has free space (EV8)", (int)key.len,
                   (const char *)key.at);
    if (cached_number(key, &number)) r->is_evicted[number] = true;
}

/* ---- requests ---- */

static uint32_t draw(struct workload_client *m, uint32_t n)
{
    return (uint32_t)prng_below(&m->prng, n);
}

static void send_alter(struct workload_client *m, bool is_last)
{
    enum { N_ALL_KEYS = 4 }; /* The first policies can evict any key. */
    static const char *const policies[] = {
        "lru", "lfu", "random", "lrm", "volatile-lru", "volatile-random", "volatile-ttl", "none"};
    const uint32_t limit = 12000 + draw(m, 20000);
    const char *policy =
        policies[draw(m, is_last ? N_ALL_KEYS : sizeof policies / sizeof *policies)];

    /* Without both options the size is dropped, and must be counted again later. */
    if (!is_last && prng_chance(&m->prng, 200))
        workload_send(m, "KEYSPACE ALTER own MAXMEMORY 0 EVICT none");
    else
        workload_send(m, "KEYSPACE ALTER own MAXMEMORY %u EVICT %s", limit, policy);
}

/* Sends a command that adds many elements, so that the collection gets pages. */
static void send_collection_write(struct workload_client *m)
{
    static const char *const calls[] = {"'RPUSH',KEYS[1],v", "'HSET',KEYS[1],i*n,v",
                                        "'SADD',KEYS[1],v..i*n", "'ZADD',KEYS[1],i,v..n"};
    const uint32_t type = draw(m, sizeof calls / sizeof *calls), key = draw(m, COLLECTIONS);
    const uint32_t seed = draw(m, 1000), len = prng_chance(&m->prng, 100) ? 1100 : 150;

    workload_send(m,
                  "EVAL \"for i=1,%u do local n=ARGV[1]+i local v=string.rep('v',%u) "
                  "redis.call(%s) end return redis.call('EXPIRE',KEYS[1],ARGV[2])\" "
                  "1 own:t%u-%u %u 1000",
                  len > 1000 ? 2u : 14u, len, calls[type], type, key, seed);
}

/* Pipelines requests that one event loop iteration evaluates in separate log entries. The
 * transaction fills the margin above the limit. The first script then deletes a key, and is
 * undone because its next command must wait for eviction. Returns the number of replies. */
static uint32_t send_burst(struct workload_client *m)
{
    const uint32_t tag = draw(m, 4), first = draw(m, 4), second = draw(m, 4);
    const char *move = "EVAL \"redis.call('DEL',KEYS[1]) return redis.call('SET',KEYS[2],1)\"";

    workload_send(m,
                  "MULTI\r\nSETRANGE own:{%u}big 1500 x\r\nSET own:{%u}%u x EX 1000\r\n"
                  "PEXPIRE own:{%u}big 2000\r\nEXEC\r\n"
                  "%s 2 own:{%u}%u own:{%u}%u\r\n%s 2 own:{%u}%u own:{%u}%u",
                  tag, tag, first, tag, move, tag, first, tag, second, move, tag, second, tag,
                  first);
    return 7;
}

/* Sends a write, and returns its number of replies. */
static uint32_t send_write(struct workload_client *m, struct eviction_run *r)
{
    const uint32_t dice = draw(m, 100), a = draw(m, STRINGS), b = draw(m, STRINGS);
    const int len = 1 + (int)draw(m, 400);

    if (dice < 20 && r->n_cached < CACHED_MAX) {
        workload_send(m, "SET own:c%u %0*u EX 1000", r->n_cached, len, a);
        r->n_cached++;
    } else if (dice < 35) {
        workload_send(m, "SET own:s%u %0*u", a, len, b);
    } else if (dice < 45) {
        workload_send(m, "SET own:s%u %0*u PX %u", a, len, b, 50 * (1 + b));
    } else if (dice < 65) {
        workload_send(m,
                      "MULTI\r\nAPPEND own:s%u %0*u\r\nEXPIRE own:s%u 1000\r\n"
                      "MSET own:s%u x own:s%u y\r\nEXEC",
                      a, len, b, a, b, (a + b) % STRINGS);
        return 5;
    } else if (dice < 78) {
        send_collection_write(m);
    } else if (dice < 82) {
        workload_send(m, "DEL own:t%u-%u own:s%u", a % 4, b % COLLECTIONS, a);
    } else if (dice < 86) {
        workload_send(m, "LTRIM own:t0-%u 5 -1", b % COLLECTIONS);
    } else {
        return send_burst(m);
    }
    return 1;
}

static void check_caches(const struct workload_run *run)
{
    const struct eviction_run *r = run->state;

    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++) {
        const struct cache_client *c = &r->clients[i];
        const struct caller_permissions *caller = &run->clients[i].caller;
        if (!caller->up || caller->conns != c->connection) continue;
        for (uint32_t key = 0; key < r->n_cached; key++)
            if (c->is_cached[key] && r->is_evicted[key])
                world_fail(run->world, "own:c%u is evicted, but stays in a cache at s%u (EV6)", key,
                           caller->target + 1);
    }
}

static void ask_at_end(struct workload_client *m, struct eviction_run *r)
{
    struct cache_client *c = &r->clients[m->number];
    const uint64_t now_ns = m->run->world->time.now_ns;

    if (r->idle_ns == 0 || workload_waits(m->run)) r->idle_ns = now_ns;
    if (now_ns < r->idle_ns + INVALIDATION_MS * NS_PER_MS) return;
    if (!r->has_final_options) {
        check_caches(m->run);
        c->request = REQUEST_LAST_ALTER;
        workload_send(m, "KEYSPACE ALTER own MAXMEMORY %u EVICT lru", FINAL_LIMIT_BYTES);
    } else if (!r->has_final_write) {
        c->request = REQUEST_LAST_WRITE;
        workload_send(m, "SET own:s0 last");
    } else if (!r->is_within_limit) {
        r->is_within_limit = eviction_check_is_within(r->check, FINAL_LIMIT_BYTES);
    } else if (r->flushed_ns == 0) {
        c->request = REQUEST_FLUSH;
        workload_send(m, "KEYSPACE FLUSH own");
    } else if (r->n_tagged == TAGGED_KEYS) {
        m->run->done = true;
    } else if (now_ns >= r->flushed_ns + SAMPLE_MS * NS_PER_MS) {
        c->request = REQUEST_TAGGED;
        workload_send(m, "SETRANGE own:{tag}%u %u x", r->n_tagged, TAGGED_BYTES);
    }
}

static void ask(struct workload_client *m)
{
    struct eviction_run *r = m->run->state;
    struct cache_client *c = &r->clients[m->number];
    const uint64_t now_ns = m->run->world->time.now_ns;

    c->request = REQUEST_OTHER;
    c->replies_left = 1;
    if (c->connection != m->caller.conns) {
        *c = (struct cache_client){.connection = m->caller.conns, .replies_left = 2};
        workload_send(m, "HELLO 3\r\nCLIENT TRACKING ON");
    } else if (m->run->ends) {
        if (m->number == 0) ask_at_end(m, r);
    } else if (m->number == 0 && now_ns >= r->alter_at_ns && r->n_alters < ALTERS) {
        r->alter_at_ns = now_ns + prng_below(&m->prng, ALTER_MS * NS_PER_MS);
        send_alter(m, ++r->n_alters == ALTERS);
    } else if (r->n_cached >= CACHED_RECENT && prng_chance(&m->prng, 250)) {
        c->request = REQUEST_READ;
        c->key = r->n_cached - 1 - draw(m, CACHED_RECENT);
        workload_send(m, "GET own:c%u", c->key);
    } else {
        c->replies_left = send_write(m, r);
    }
}

/* ---- replies ---- */

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct eviction_run *r = m->run->state;
    struct cache_client *c = &r->clients[m->number];
    uint64_t *marks = m->run->world->report.marks;

    /* An empty reply means that the connection has ended. */
    m->waits = reply.len > 0 && --c->replies_left > 0;
    marks[MARK_evict_refusals] += reply_begins(reply, "-OOM");
    if (fate != FATE_DONE) return;
    if (c->request == REQUEST_READ && reply_begins(reply, "$")) c->is_cached[c->key] = true;
    r->has_final_options |= c->request == REQUEST_LAST_ALTER;
    r->n_tagged += c->request == REQUEST_TAGGED;
    if (c->request == REQUEST_FLUSH) r->flushed_ns = m->run->world->time.now_ns;
    r->has_final_write |= c->request == REQUEST_LAST_WRITE;
}

static void pushed(struct workload_client *m, struct bytes message)
{
    struct eviction_run *r = m->run->state;
    struct cache_client *c = &r->clients[m->number];
    struct parsed_reply push;
    int64_t number;

    check(parse_reply(message, &push) == PARSED_WHOLE);
    for (const struct parsed_part *p = push.parts; p < push.parts + push.n; p++) {
        if (p->type == '_') memset(c->is_cached, 0, sizeof c->is_cached);
        if (p->type != '$' || !cached_number(p->b, &number)) continue;
        m->run->world->report.marks[MARK_evict_invalidations] += c->is_cached[number];
        c->is_cached[number] = false;
    }
}

static void inspect(struct workload_run *run, const struct machine *m)
{
    const struct eviction_run *r = run->state;
    struct shard *s = world_replica(m, world_first_group(run->world));

    eviction_check_inspect(r->check, m);
    if (s != NULL) run->world->report.marks[MARK_evict_waits] += shard_evicting_since(s).ns != 0;
}

static void begin(struct workload_run *run)
{
    struct eviction_run *r = run->state;

    r->world = run->world;
    r->check = eviction_check_new(run->world, (struct eviction_listener){evicted, r});
    r->alter_at_ns = run->world->time.now_ns + ALTER_MS * NS_PER_MS;
}

const struct workload workload_eviction = {
    .state_bytes = sizeof(struct eviction_run),
    .begin = begin,
    .ask = ask,
    .told = told,
    .pushed = pushed,
    .inspect = inspect,
    .pause_ms = 30,
    .owns_keyspace = true,
    .stuck = "a shard refuses writes or stays above its limit after the faults (EV7, EV8)",
};
