/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) that fills the keyspace "cache" with values of every type, under a
 * volatile eviction policy. The operator (reshard_operator.h) may change that keyspace's mode and
 * shards meanwhile. One script writes each key, once. A few keys are *pinned*: they have no TTL.
 * Half of the runs write only as many keys as fit into two thirds of the limit.
 *
 *    CA1  A read returns each element of the key once, or no element. A refused key has none.
 *    CA2  After the faults, every acknowledged pinned key exists.
 *    CA3  If all keys fit, every acknowledged key exists then. Keys that fit only in the other
 *         modes count as fitting, unless a write has added to them in MODE multi. A change of the
 *         mode must therefore be refused rather than evict them.
 *    CA4  The elements of the remaining keys then fit into the limit. */
#include <stdio.h>

#include "context/context.h"
#include "sim/exemption.h"
#include "sim/workloads/workload.h"

enum {
    LIMIT_BYTES = 48000,
    ELEMENTS = 40,
    ELEMENT_BYTES = 16,
    KEYS_MAX = 200,
    FITTING_KEYS = 32,
    FITTING_MULTI_KEYS = 10, /* MODE multi stores a version with each element. */
    PIN_INTERVAL = 8,
    PINS_MAX = 6,
    CONVERGE_MS = 60000,
};

/* Element i of key n, as a format of both C and Lua. */
#define ELEMENT_FORMAT "<%07d:%06d>"

/* For each type: the Lua statement that adds the element `v`, and the command that reads all. */
static const struct {
    const char *add, *read, *read_args;
} types[] = {
    {"redis.call('HSET',k,i,v)", "HVALS", ""},
    {"redis.call('SADD',k,v)", "SMEMBERS", ""},
    {"redis.call('ZADD',k,i,v)", "ZRANGE", " 0 -1"},
    {"redis.call('RPUSH',k,v)", "LRANGE", " 0 -1"},
    {"redis.call('XADD',k,'*','f',v)", "XRANGE", " - +"},
    {"redis.call('APPEND',k,v)", "GET", ""},
    {"redis.call('JSON.SET',k,'$','{}','NX') redis.call('JSON.SET',k,'$.f'..i,cjson.encode(v))",
     "JSON.GET", ""},
};
enum { N_TYPES = sizeof types / sizeof *types };

struct cache_client {
    enum { REQUEST_WRITE, REQUEST_READ, REQUEST_FINAL_READ } request;
    uint32_t key;
    uint64_t sent_ns;
};

struct cache_run {
    struct cache_client clients[WORKLOAD_CLIENTS];
    enum op_outcome outcomes[KEYS_MAX];
    uint32_t n_keys, keys_max;
    bool is_created, was_multi;
    uint64_t multi_seen_ns; /* When a server last had the keyspace in MODE multi. */
    /* A write may have taken the keys beyond FITTING_MULTI_KEYS while the mode was multi. */
    bool has_grown_in_multi;
    /* The final reads take the keys in turn, and begin again after a wrong result. */
    uint32_t n_final_reads, n_found;
    uint64_t deadline_ns;
};

static bool starts_in_multi(const struct workload_run *run)
{
    return run->workload == &workload_multi_cache;
}

static bool is_pinned(uint32_t key)
{
    return key % PIN_INTERVAL == 0 && key / PIN_INTERVAL < PINS_MAX;
}

/* ---- checking ---- */

/* Returns whether the reply has the key's elements, and fails the run if it violates CA1. */
static bool has_elements(const struct workload_client *client, uint32_t key, struct bytes reply)
{
    const struct cache_run *r = client->run->state;
    uint32_t n_any = 0, n_expected = 0;
    char element[32];

    for (size_t at = 0; at < reply.len; at++)
        n_any += reply.at[at] == '<';
    for (int i = 1; i <= ELEMENTS; i++) {
        snprintf(element, sizeof element, ELEMENT_FORMAT, (int)key, i);
        for (size_t at = 0; at + ELEMENT_BYTES <= reply.len; at++) {
            if (reply.at[at] != '<' || memcmp(reply.at + at, element, ELEMENT_BYTES) != 0) continue;
            n_expected++;
            break;
        }
    }
    if (n_any > 0 &&
        (n_any != ELEMENTS || n_expected != ELEMENTS || r->outcomes[key] == OUTCOME_FAILED))
        world_fail(client->run->world, "cache:%u has %u elements at s%u, %u of them right (CA1)",
                   key, n_any, client->conn.target + 1, n_expected);
    return n_any > 0;
}

/* A write with an unknown outcome may have run at any later time. */
static bool may_have_grown_in_multi(const struct cache_run *r)
{
    for (uint32_t key = 0; r->was_multi && key < r->n_keys; key++)
        if (r->outcomes[key] != OUTCOME_OK && r->outcomes[key] != OUTCOME_FAILED) return true;
    return r->has_grown_in_multi;
}

/* Returns the rule that the absence of the key violates, or NULL. */
static const char *check_absent_key(const struct workload_run *run, uint32_t key)
{
    const struct cache_run *r = run->state;

    if (r->outcomes[key] != OUTCOME_OK ||
        EXEMPT(cache_lost_replica, r->was_multi && workload_may_lose_replica(run->world)))
        return NULL;
    if (is_pinned(key)) return "is missing, but has no TTL (CA2)";
    if (r->n_keys > FITTING_KEYS || (r->n_keys > FITTING_MULTI_KEYS && may_have_grown_in_multi(r)))
        return NULL;
    return "is missing, but all keys fit (CA3)";
}

static void record_final_read(struct workload_run *run, uint32_t key, bool exists)
{
    struct cache_run *r = run->state;
    const char *failure = exists ? NULL : check_absent_key(run, key);

    r->n_found += exists;
    if (r->n_found * ELEMENTS * ELEMENT_BYTES > LIMIT_BYTES) failure = "exceeds the limit (CA4)";
    if (failure != NULL && run->world->time.now_ns > r->deadline_ns)
        world_fail(run->world, "cache:%u %s", key, failure);
    r->n_final_reads++;
    if (failure != NULL) r->n_final_reads = r->n_found = 0;
}

static void observe_mode(struct workload_run *run, const struct machine *m)
{
    struct cache_run *r = run->state;
    const struct meta *meta = &m->process->server->meta;
    const struct meta_keyspace *k = meta_keyspace_by_name(meta, BYTES_OF("cache"));

    if (k == NULL || k->policy.mode != MODE_MULTI) return;
    r->was_multi = true;
    r->multi_seen_ns = run->world->time.now_ns;
}

/* ---- requests ---- */

static void send_create(struct workload_client *client)
{
    static const char *const policies[] = {"lru", "lfu", "random", "ttl", "lrm"};
    static const char *const conflicts[] = {"lww", "crdt", "siblings"};
    const bool is_multi = starts_in_multi(client->run);
    const char *conflict = is_multi ? conflicts[prng_below(&client->prng, 3)] : "";
    const char *policy = policies[prng_below(&client->prng, 5)];

    workload_send(client,
                  "KEYSPACE CREATE cache MODE %s%s EVICT volatile-%s SHARDS %d MAXMEMORY %d",
                  is_multi ? "multi CONFLICT " : "raft", conflict, policy,
                  (int)prng_range(&client->prng, 1, 3), LIMIT_BYTES);
}

static void send_write(struct workload_client *client, uint32_t key)
{
    workload_send(client,
                  "EVAL \"local k=KEYS[1] for i=1,%d do local v=string.format('%s',%u,i) %s end "
                  "%s\" 1 cache:%u",
                  ELEMENTS, ELEMENT_FORMAT, key, types[key % N_TYPES].add,
                  is_pinned(key) ? "" : "redis.call('EXPIRE',k,900000)", key);
}

static void send_read(struct workload_client *client, uint32_t key)
{
    workload_send(client, "%s cache:%u%s", types[key % N_TYPES].read, key,
                  types[key % N_TYPES].read_args);
}

/* One client at a time makes the final reads, so that they reach different servers. */
static void send_final_read(struct workload_client *client, struct cache_run *r)
{
    struct cache_client *c = &r->clients[client->index];

    if (workload_has_pending_requests(client->run)) return;
    if (r->deadline_ns == 0)
        r->deadline_ns = client->run->world->time.now_ns + CONVERGE_MS * NS_PER_MS;
    client->run->is_done = r->n_final_reads == r->n_keys;
    *c = (struct cache_client){.request = REQUEST_FINAL_READ, .key = r->n_final_reads};
    if (!client->run->is_done) send_read(client, c->key);
}

/* Returns whether to write another key. Keys that fit only in the other modes wait for those. */
static bool should_write(struct workload_client *client, const struct cache_run *r)
{
    const bool is_multi = client->run->world->time.now_ns < r->multi_seen_ns + NS_PER_SEC / 2;

    if (r->keys_max == FITTING_KEYS && r->n_keys >= FITTING_MULTI_KEYS && is_multi) return false;
    return r->n_keys == 0 ||
           (r->n_keys < r->keys_max && prng_chance(&client->prng, 3 * r->keys_max));
}

static void send_next_request(struct workload_client *client)
{
    struct cache_run *r = client->run->state;
    struct cache_client *c = &r->clients[client->index];

    if (!r->is_created) {
        if (client->index == 0) send_create(client);
    } else if (client->run->is_finishing) {
        send_final_read(client, r);
    } else if (should_write(client, r)) {
        *c = (struct cache_client){REQUEST_WRITE, r->n_keys++, client->run->world->time.now_ns};
        send_write(client, c->key);
    } else {
        *c = (struct cache_client){.request = REQUEST_READ,
                                   .key = (uint32_t)prng_below(&client->prng, r->n_keys)};
        send_read(client, c->key);
    }
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct cache_run *r = client->run->state;
    const struct cache_client *c = &r->clients[client->index];

    if (!r->is_created) {
        r->is_created = outcome == OUTCOME_OK;
    } else if (c->request == REQUEST_WRITE) {
        r->outcomes[c->key] = outcome;
        r->has_grown_in_multi |= r->n_keys > FITTING_MULTI_KEYS && r->multi_seen_ns >= c->sent_ns;
    } else if (outcome == OUTCOME_OK) {
        const bool exists = has_elements(client, c->key, reply);
        if (c->request == REQUEST_FINAL_READ) record_final_read(client->run, c->key, exists);
    }
}

static void init_workload(struct workload_run *run)
{
    struct cache_run *r = run->state;
    struct prng p = prng_for_stream(run->world->seed, PRNG_CLIENTS + 5200);

    r->keys_max = prng_chance(&p, 500)   ? KEYS_MAX
                  : starts_in_multi(run) ? FITTING_MULTI_KEYS
                                         : FITTING_KEYS;
}

#define CACHE_WORKLOAD                                                                             \
    .state_bytes = sizeof(struct cache_run), .init = init_workload,                                \
    .send_request = send_next_request, .on_reply = on_reply, .after_iteration = observe_mode,      \
    .pause_ms_max = 200,                                                                           \
    .timeout_message = "in the quiet period, a key of the keyspace \"cache\" cannot be read"

const struct workload workload_cache = {CACHE_WORKLOAD, .feature_level = META_FEATURE_ADMISSION};
const struct workload workload_multi_cache = {CACHE_WORKLOAD,
                                              .feature_level = META_FEATURE_MULTI_EVICT};
