/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for shards that share a limit. During the faults, the clients overfill
 * the keyspace unevenly. After the faults, one client empties the keyspace and writes "cold" keys to
 * one shard. Later it writes "hot" keys to another shard, which are better by every policy. Each set
 * takes 70 % of the limit. checkers/eviction_check.h has the rules EV1 to EV5.
 *
 *    EV9   No hot key is evicted, except under the policy `random`.
 *    EV10  No write fails with OOM, even if its own shard has no key to evict.
 *    EV11  The keyspace returns to its limit, and keeps at least 85 % of that size.
 *
 * A shard without a leader cannot evict for the others. The rules therefore apply only if no
 * shard's term has changed since the keyspace was emptied. */
#include <stdio.h>

#include "context/context.h"
#include "replication/raft/raft.h"
#include "server/evict_memory.h"
#include "shard/evict/admit.h"
#include "sim/checkers/eviction_check.h"
#include "sim/exemption.h"
#include "sim/workloads/workload.h"

enum {
    SHARDS = 4,
    KEYS_PER_LIMIT = 100,
    KEYS_PER_SET = 70,
    BURST_KEYS = 10,
    KEYS_KEPT_MIN = 85,
    KEY_OVERHEAD_BYTES = 64 + sizeof "own:{a}cold00" - 1,
    PAUSE_MS = 4000, /* Between two phases. */
};

enum phase { PHASE_FAULTS, PHASE_FLUSH, PHASE_COLD, PHASE_HOT, PHASE_CHECK };

struct shared_eviction_run {
    struct world *world;
    struct eviction_check *check;
    uint64_t limit_bytes;
    enum evict_policy policy;
    struct term terms[SHARDS];
    bool has_new_term; /* A term has changed since PHASE_COLD began. */
    enum phase phase;
    uint64_t phase_ns;  /* The phase begins at this time. */
    uint32_t n_written; /* In this phase. */
    uint32_t n_burst_replies, n_burst_written;
    uint32_t n_evicted; /* Of the cold and hot keys. */
};

static void on_key_evicted(void *ctx, struct bytes key)
{
    struct shared_eviction_run *r = ctx;
    const bool is_hot = bytes_start_with(key, "own:{b}hot");

    r->n_evicted += is_hot || bytes_start_with(key, "own:{a}cold");
    if (is_hot && r->policy != EVICT_RANDOM &&
        !EXEMPT(shared_limit_after_election, r->has_new_term))
        world_fail(r->world, "%.*s is evicted, but another shard has colder keys (EV9)",
                   (int)key.len, (const char *)key.at);
}

static int value_len(const struct shared_eviction_run *r)
{
    return (int)(r->limit_bytes / KEYS_PER_LIMIT - KEY_OVERHEAD_BYTES);
}

static void begin_phase(struct shared_eviction_run *r, enum phase phase)
{
    r->phase = phase;
    r->phase_ns = r->world->time.now_ns + PAUSE_MS * NS_PER_MS;
    r->n_written = 0;
}

/* Uses a key of one of four shards, each of which gets more requests than the one before. */
static void send_random_request(struct workload_client *client, struct shared_eviction_run *r)
{
    const char tag = "abbcccdddddd"[prng_below(&client->prng, 12)];
    const uint32_t key = (uint32_t)prng_below(&client->prng, KEYS_PER_LIMIT);

    if (prng_chance(&client->prng, 250))
        workload_send(client, "GET own:{%c}%u", tag, key);
    else
        workload_send(client, "SET own:{%c}%u %0*u EX %u", tag, key, value_len(r), key, 1000 + key);
}

static void check_final_size(struct workload_run *run, struct shared_eviction_run *r)
{
    if (!eviction_check_is_within_limit(r->check, r->limit_bytes)) return;
    if (r->n_evicted > 2 * KEYS_PER_SET - KEYS_KEPT_MIN &&
        !EXEMPT(shared_limit_after_election, r->has_new_term))
        world_fail(r->world, "%u of %u keys are evicted, but %u fit (EV11)", r->n_evicted,
                   2 * KEYS_PER_SET, KEYS_PER_LIMIT);
    r->world->report.marks[MARK_evict_comparisons] += !r->has_new_term;
    run->is_done = true;
}

/* Pipelines more hot keys than the shard's allowance admits. Scripts get separate log entries, so
 * each write is admitted by itself. */
static void send_hot_burst(struct workload_client *client, struct shared_eviction_run *r)
{
    const bool has_ttl = !evict_is_volatile(r->policy) || r->policy == EVICT_VOLATILE_TTL;
    char text[BURST_KEYS * 128];
    size_t len = 0;

    for (uint32_t i = 0; i < BURST_KEYS; i++)
        len += (size_t)snprintf(text + len, sizeof text - len,
                                "%sEVAL \"return redis.call('SET',KEYS[1],string.rep('v',%d)%s)\" "
                                "1 own:{b}hot%03u",
                                i > 0 ? "\r\n" : "", value_len(r), has_ttl ? ",'EX',9000" : "",
                                r->n_written + i);
    r->n_burst_replies = r->n_burst_written = 0;
    workload_send(client, "%s", text);
}

static void send_final_request(struct workload_client *client, struct shared_eviction_run *r)
{
    if (r->phase == PHASE_FAULTS && !workload_has_pending_requests(client->run))
        begin_phase(r, PHASE_FLUSH);
    if (r->world->time.now_ns < r->phase_ns) return;
    if (r->phase == PHASE_FLUSH)
        workload_send(client, "KEYSPACE FLUSH own");
    else if (r->phase == PHASE_COLD)
        workload_send(client, "SET own:{a}cold%02u %0*u EX 1000", r->n_written, value_len(r), 0u);
    else if (r->phase == PHASE_HOT)
        send_hot_burst(client, r);
    else if (r->phase == PHASE_CHECK)
        check_final_size(client->run, r);
}

static void send_next_request(struct workload_client *client)
{
    struct shared_eviction_run *r = client->run->state;

    if (r->limit_bytes == 0) return;
    if (!client->run->is_finishing)
        send_random_request(client, r);
    else if (client->index == 0)
        send_final_request(client, r);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct shared_eviction_run *r = client->run->state;

    if (r->phase >= PHASE_COLD && !EXEMPT(shared_limit_after_election, r->has_new_term) &&
        bytes_start_with(reply, "-OOM"))
        world_fail(r->world, "a write fails with OOM, but another shard can evict (EV10)");
    if (r->phase == PHASE_HOT) {
        /* An empty reply means that the connection has ended. */
        client->is_waiting = reply.len > 0 && ++r->n_burst_replies < BURST_KEYS;
        if (outcome == OUTCOME_OK && ++r->n_burst_written == BURST_KEYS) r->n_written += BURST_KEYS;
    } else if (r->phase != PHASE_FAULTS && outcome == OUTCOME_OK) {
        r->n_written += r->phase == PHASE_FLUSH ? KEYS_PER_SET : 1;
    }
    if (r->n_written == KEYS_PER_SET) begin_phase(r, r->phase + 1);
}

static void inspect_server(struct workload_run *run, const struct machine *m)
{
    struct shared_eviction_run *r = run->state;
    const struct server *server = m->process->server;
    const struct meta_keyspace *own = meta_keyspace_by_name(&server->meta, BYTES_OF("own"));

    if (own == NULL) return;
    r->policy = own->policy.evict;
    r->limit_bytes = own->policy.maxmemory_bytes > 0 ? own->policy.maxmemory_bytes
                                                     : evict_memory_data_limit(server);
    for (uint32_t i = 0; i < SHARDS; i++) {
        const struct meta_shard *shard = meta_keyspace_shard_at(&server->meta, own->id, i);
        const struct shard *s = shard != NULL ? machine_find_replica(m, shard->group) : NULL;
        if (s == NULL) continue;
        run->world->report.marks[MARK_evict_waits] += shard_evicting_since(s).ns != 0;
        if (shard_raft_status(s).term.v <= r->terms[i].v) continue;
        r->terms[i] = shard_raft_status(s).term;
        r->has_new_term |= r->phase >= PHASE_COLD;
    }
    eviction_check_after_iteration(r->check, m);
}

static void init_workload(struct workload_run *run)
{
    struct shared_eviction_run *r = run->state;

    r->world = run->world;
    r->check = eviction_check_new(run->world, (struct eviction_listener){on_key_evicted, r});
}

const struct workload workload_shared_eviction = {
    .state_bytes = sizeof(struct shared_eviction_run),
    .init = init_workload,
    .send_request = send_next_request,
    .on_reply = on_reply,
    .after_iteration = inspect_server,
    .pause_ms_max = 30,
    .owns_keyspace = true,
    .timeout_message = "the shards refuse writes or stay above their limit (EV10, EV11)",
};
