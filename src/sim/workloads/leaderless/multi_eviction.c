/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for eviction in MODE multi. Clients at all replicas create strings and
 * hashes with a TTL, under a volatile policy. They "pin" some keys with a write that removes the
 * TTL, while another replica may be evicting the key.
 *
 *   ME1  A replica's data size agrees with a recount.
 *   ME2  No write fails with OOM, not even at a partitioned replica.
 *   ME3  All replicas finally have every acknowledged pin.
 *   ME4  Without faults, only one server evicts, and the replicas end close below the limit.
 *        tests/exemptions.def lists the cases in which another server may take over.
 *   ME5  Writes wait for eviction for at most WAIT_MS_MAX and four round trips.
 *   ME6  After the faults, the replicas have the same writes within CATCH_UP_MS_MAX and four round
 *        trips.
 *   ME7  While one of a server's shards has no reachable evictor, the server's replicas of less
 *        than half the limit evict at most LOPSIDED_BYTES_MAX. */
#include "context/context.h"
#include "shard/evict/evict.h"
#include "shard/keyspace_error.h"
#include "shard/multi/site.h"
#include "shard/shard_state.h"
#include "sim/exemption.h"
#include "sim/workloads/workload.h"
#include "store/data_size.h"
#include "store/scan.h"

enum {
    LIMIT_BYTES = 60000,
    VALUE_BYTES = 400,
    HASH_FIELDS = 24,
    RECENT_KEYS = 100,
    PINS_MAX = 60,
    FINAL_KEYS = 300, /* The keys that are written after the faults. */
    RECOUNT_INTERVAL_ITERATIONS = 32,
    SETTLE_MS = 4000,
    WAIT_MS_MAX = 4000,
    COMMIT_MS_MAX = 200, /* An eviction is counted only when it is committed. */
    CATCH_UP_MS_MAX = 12000,
    /* A takeover needs a wait of 600 ms (shard/evict/evictor.h), whose end may fall between two
 * inspections. */
    TAKEOVER_MS_MIN = 400,
    SHARDS_MAX = 3,
    LOPSIDED_BYTES_MAX = LIMIT_BYTES / 4,
};

enum phase { PHASE_FAULTS, PHASE_SETTLE, PHASE_WRITE, PHASE_CHECK };

struct cache_client {
    bool is_pinning;
    uint32_t key;
    uint32_t n_checked; /* The pins that the client has found after the faults. */
    bool is_finished;
};

struct cache_run {
    struct cache_client clients[WORKLOAD_CLIENTS];
    bool is_keyspace_created;
    enum phase phase;
    uint64_t phase_ns; /* No request is sent before this time. */
    uint32_t n_keys, final_keys_end, n_finished;
    uint32_t pins[PINS_MAX + WORKLOAD_CLIENTS], n_pins;
    struct cache_server {
        uint32_t n_iterations;
        uint64_t bytes, evicted, evicted_before;
        bool is_in_sync;      /* Its replicas have the same writes as all others. */
        bool was_throttled;   /* The write throttle has stopped replication since PHASE_SETTLE. */
        bool has_waited_long; /* Writes have waited for TAKEOVER_MS_MIN since PHASE_SETTLE. */
        uint64_t old_takeover_until_ns; /* The end of a takeover that the faults have caused. */
        struct cache_replica {
            uint64_t done_bytes;   /* The bytes evicted, as of the last inspection. */
            uint64_t spared_bytes; /* The evictions in the other shards that count for ME7. */
        } replicas[SHARDS_MAX];
    } servers[PLAN_MACHINES_MAX];
};

static bool is_hash(uint32_t key)
{
    return key % 16 == 0;
}

static int shard_count(const struct world *w)
{
    return 1 + (int)(w->seed % SHARDS_MAX);
}

/* ---- the replicas ---- */

struct recount_totals {
    uint64_t key_bytes, page_bytes;
    bool has_deleted_collection;
};

static bool recount_item(void *ctx, struct key_position position, struct bytes key,
                         const struct item *item)
{
    struct recount_totals *t = ctx;

    if (key_position_kind(position) == POSITION_PAGE)
        t->page_bytes += item->value.len;
    else if (item->type != ITEM_TOMBSTONE)
        t->key_bytes += data_size_of_key(key.len, item->value.len);
    else
        t->has_deleted_collection |= item->meta.len == 1;
    return true;
}

static void check_size(struct world *w, const struct machine *m, struct shard *s)
{
    const struct shard_size size = shard_data_size(s);
    struct recount_totals t = {0};
    struct store_scan scan = {
        .steps = INT64_MAX, .includes_tombstones = true, .visit = recount_item, .ctx = &t};

    if (!size.is_complete || !s->is_ready || store_has_staged(shard_store(s))) return;
    if (s->next_entry.is_open) return; /* The size is updated at the end of the entry. */
    while (store_scan(shard_store(s), &scan))
        scan.steps = INT64_MAX;
    scan.from.v = (uint64_t)POSITION_PAGE << KEY_POSITION_BITS;
    while (store_scan(shard_store(s), &scan))
        scan.steps = INT64_MAX;
    w->report.marks[MARK_size_recounts]++;
    if (size.bytes > t.key_bytes + t.page_bytes ||
        size.bytes <
            t.key_bytes +
                (EXEMPT(pages_of_deleted_collection, t.has_deleted_collection) ? 0 : t.page_bytes))
        world_fail(w, "%s has the size %u, but %u bytes of keys and %u of pages (ME1)", m->name,
                   (unsigned)size.bytes, (unsigned)t.key_bytes, (unsigned)t.page_bytes);
}

/* Returns for how long writes have been waiting for eviction. */
static uint64_t check_wait(struct world *w, const struct machine *m, const struct shard *s)
{
    if (s->evict.state == NULL || s->evict.state->writes_wait_since.ns == 0) return 0;
    const uint64_t waited_ns = s->now.ns - s->evict.state->writes_wait_since.ns;

    if (waited_ns > WAIT_MS_MAX * NS_PER_MS + 4 * distance_rtt_ns(w))
        world_fail(w, "writes at %s have waited %u ms for eviction (ME5)", m->name,
                   (unsigned)(waited_ns / NS_PER_MS));
    return waited_ns;
}

/* Returns whether messages can get from one machine to another, directly or through a third. */
static bool has_path(const struct world *w, uint32_t from, uint32_t to)
{
    for (uint32_t via = 0; via < w->plan->machines; via++)
        if (w->net.n_cuts[from][via] == 0 && w->net.n_cuts[via][to] == 0) return true;
    return false;
}

static bool is_reachable(const struct world *w, const struct machine *from, struct server_id id)
{
    for (const struct machine *m = w->machines; m < w->machines + w->plan->machines; m++)
        if (m->process != NULL && m->process->server->identity.server.v == id.v)
            return has_path(w, from->index, m->index) && has_path(w, m->index, from->index);
    return false;
}

/* Another server may have taken over before the server of machine `from` has noticed. */
static bool has_reachable_evictor(const struct world *w, const struct machine *from,
                                  const struct shard *s)
{
    for (const struct machine *m = w->machines; m < w->machines + w->plan->machines; m++) {
        const struct shard *other = machine_find_replica(m, shard_group(s));
        if (other != NULL && other->evict.state != NULL && !other->evict.state->evictor.defers &&
            is_reachable(w, from, other->config.self))
            return true;
    }
    return false;
}

static void check_even_eviction(struct world *w, const struct machine *m, struct cache_replica *all,
                                const struct shard *const *shards, uint32_t n)
{
    uint64_t evicted = 0;

    for (uint32_t i = 0; i < n; i++) {
        const uint64_t done = shards[i]->evict.state->orders.done_bytes;
        if (done > all[i].done_bytes && shards[i]->evict.state->size.bytes < LIMIT_BYTES / 2)
            evicted += done - all[i].done_bytes;
        all[i].done_bytes = done;
    }
    for (uint32_t i = 0; i < n; i++) {
        const struct evictor *v = &shards[i]->evict.state->evictor;
        const bool is_spared = v->defers && !is_reachable(w, m, v->expected) &&
                               !has_reachable_evictor(w, m, shards[i]);
        all[i].spared_bytes = is_spared ? all[i].spared_bytes + evicted : 0;
        if (all[i].spared_bytes > LOPSIDED_BYTES_MAX)
            world_fail(w, "%s has evicted %u bytes, and none of them from shard %u (ME7)", m->name,
                       (unsigned)all[i].spared_bytes, i);
    }
}

static bool is_in_sync(const struct shard *s)
{
    struct causal_peer_status peer;

    if (!s->is_ready) return false;
    for (uint32_t i = 0; causal_get_peer_status(s->site->causal, i, s->now, &peer); i++)
        if (!peer.is_connected || peer.n_to_send > 0 || peer.n_to_receive > 0) return false;
    return true;
}

/* Excludes from ME4 the evictions that belong to the faults. */
static void skip_old_evictions(const struct cache_run *r, struct cache_server *server,
                               bool has_taken_over, uint64_t now_ns)
{
    const bool is_early = r->phase == PHASE_WRITE && r->final_keys_end - r->n_keys > FINAL_KEYS / 2;

    if (r->phase > PHASE_SETTLE &&
        !EXEMPT(takeover_after_faults, is_early && now_ns < server->old_takeover_until_ns))
        return;
    server->evicted_before = server->evicted;
    if (has_taken_over)
        server->old_takeover_until_ns = UINT64_MAX;
    else if (server->old_takeover_until_ns == UINT64_MAX)
        server->old_takeover_until_ns = now_ns + COMMIT_MS_MAX * NS_PER_MS;
}

static void inspect_server(struct workload_run *run, const struct machine *m)
{
    struct cache_run *r = run->state;
    struct cache_server *server = &r->servers[m->index];
    const struct meta *meta = &m->process->server->meta;
    const struct meta_keyspace *k = meta_keyspace_by_name(meta, BYTES_OF("m"));
    const bool recounts = ++server->n_iterations % RECOUNT_INTERVAL_ITERATIONS == 0;
    const struct shard *shards[SHARDS_MAX];
    uint32_t n_shards = 0;
    bool has_taken_over = false;
    struct shard *s;

    server->bytes = 0;
    server->is_in_sync = true;
    for (uint32_t at = 0; (s = server_next_replica(m->process->server, &at)) != NULL;) {
        if (k == NULL || keyspace_of_group(meta, shard_group(s)) != k) continue;
        if (recounts) check_size(run->world, m, s);
        const uint64_t waited_ns = check_wait(run->world, m, s);
        server->has_waited_long |= r->phase > PHASE_SETTLE &&
                                   waited_ns >= TAKEOVER_MS_MIN * NS_PER_MS;
        has_taken_over |= s->evict.state != NULL && s->evict.state->evictor.has_taken_over;
        if (s->evict.state != NULL) shards[n_shards++] = s;
        server->bytes += shard_data_size(s).bytes;
        server->is_in_sync &= is_in_sync(s);
        server->was_throttled |= r->phase > PHASE_SETTLE && !replica_budget_has_space(s);
        server->evicted = s->config.counts->evicted;
    }
    if (n_shards == (uint32_t)shard_count(run->world))
        check_even_eviction(run->world, m, server->replicas, shards, n_shards);
    skip_old_evictions(r, server, has_taken_over, run->world->time.now_ns);
}

static void check_final_state(struct world *w, const struct cache_run *r)
{
    const bool has_distant_allowances = shard_count(w) > 1 && distance_rtt_ns(w) > 0;
    uint32_t n_evictors = 0, n_takeovers = 0;
    bool was_throttled = false;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct cache_server *server = &r->servers[i];
        const bool has_evicted = server->evicted > server->evicted_before;
        n_evictors += has_evicted;
        n_takeovers += has_evicted && EXEMPT(takeover_for_distant_allowance,
                                             has_distant_allowances && server->has_waited_long);
        was_throttled |= server->was_throttled;
        w->report.marks[MARK_evictions] += server->evicted;
        const bool is_nearly_within = !has_evicted && server->bytes <= LIMIT_BYTES / 1000 * 1001;
        if (server->bytes < LIMIT_BYTES / 4 * 3 ||
            (server->bytes > LIMIT_BYTES && !EXEMPT(replica_sizes_differ, is_nearly_within)))
            world_fail(w, "s%u ends with %u bytes (ME4)", i + 1, (unsigned)server->bytes);
    }
    if (n_evictors == 0 ||
        (n_evictors > 1 + n_takeovers && !EXEMPT(takeover_from_throttled_server, was_throttled)))
        world_fail(w, "%u servers have evicted without faults (ME4)", n_evictors);
}

/* ---- the clients ---- */

static void send_new_key(struct workload_client *client, uint32_t key)
{
    if (is_hash(key))
        workload_send(client,
                      "EVAL \"for i=1,%d do redis.call('HSET',KEYS[1],i,string.rep('v',50)) end "
                      "return redis.call('EXPIRE',KEYS[1],9000)\" 1 m:%u",
                      HASH_FIELDS, key);
    else
        workload_send(client, "SET m:%u %0*u EX 9000", key, VALUE_BYTES, key);
}

/* Pins a key that this replica has. The script returns 1 if it did. */
static void send_pin(struct workload_client *client, uint32_t key)
{
    workload_send(
        client, "EVAL \"if redis.call('TTL',KEYS[1]) < 0 then return 0 end %s return 1\" 1 m:%u",
        is_hash(key) ? "redis.call('HSET',KEYS[1],'p','pin') redis.call('PERSIST',KEYS[1])"
                     : "redis.call('SET',KEYS[1],'pin')",
        key);
}

static void send_random_request(struct workload_client *client, struct cache_run *r)
{
    struct cache_client *c = &r->clients[client->index];
    const uint64_t roll = prng_below(&client->prng, 100);

    if (r->n_keys < RECENT_KEYS || roll < 70) {
        send_new_key(client, r->n_keys++);
        return;
    }
    c->key = r->n_keys - 1 - (uint32_t)prng_below(&client->prng, RECENT_KEYS);
    /* Few hashes are pinned, because the pinned keys must fit into the limit. */
    c->is_pinning = roll < 76 && r->n_pins < PINS_MAX && (!is_hash(c->key) || r->n_pins % 16 == 0);
    if (c->is_pinning)
        send_pin(client, c->key);
    else
        workload_send(client, is_hash(c->key) ? "HLEN m:%u" : "STRLEN m:%u", c->key);
}

static bool have_replicas_caught_up(struct world *w, const struct cache_run *r)
{
    const uint64_t deadline_ns = r->phase_ns + (CATCH_UP_MS_MAX - SETTLE_MS) * NS_PER_MS +
                                 4 * distance_rtt_ns(w);

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        if (r->servers[i].is_in_sync) continue;
        if (w->time.now_ns > deadline_ns)
            world_fail(w, "s%u and another replica still have different writes (ME6)", i + 1);
        return false;
    }
    return true;
}

static void advance_phase(struct workload_run *run, struct cache_run *r)
{
    if (r->phase == PHASE_SETTLE && !have_replicas_caught_up(run->world, r)) return;
    if (r->phase == PHASE_SETTLE)
        r->final_keys_end = r->n_keys + FINAL_KEYS;
    else
        r->phase_ns = run->world->time.now_ns + SETTLE_MS * NS_PER_MS;
    r->phase++;
}

static void send_final_request(struct workload_client *client, struct cache_run *r)
{
    struct cache_client *c = &r->clients[client->index];

    if (client->run->world->time.now_ns < r->phase_ns || c->is_finished) return;
    if (r->phase == PHASE_WRITE && r->n_keys < r->final_keys_end) {
        send_new_key(client, r->n_keys++);
    } else if (r->phase != PHASE_CHECK) {
        if (!workload_has_pending_requests(client->run)) advance_phase(client->run, r);
    } else if (c->n_checked < r->n_pins) {
        c->key = r->pins[c->n_checked];
        workload_send(client, is_hash(c->key) ? "HGET m:%u p" : "GET m:%u", c->key);
    } else {
        c->is_finished = true;
        client->run->is_done = ++r->n_finished == WORKLOAD_CLIENTS;
        if (client->run->is_done) check_final_state(client->run->world, r);
    }
}

static void send_next_request(struct workload_client *client)
{
    static const char *const conflicts[] = {"lww", "crdt", "lww", "siblings"};
    static const char *const policies[] = {"lru", "lfu", "random", "ttl", "lrm"};
    struct cache_run *r = client->run->state;
    const uint64_t seed = client->run->world->seed;

    r->clients[client->index].is_pinning = false;
    if (r->is_keyspace_created)
        (client->run->is_finishing ? send_final_request : send_random_request)(client, r);
    else if (client->index == 0)
        workload_send(client,
                      "KEYSPACE CREATE m MODE multi CONFLICT %s EVICT volatile-%s SHARDS %d "
                      "MAXMEMORY %d",
                      conflicts[seed % 4], policies[seed % 5], shard_count(client->run->world),
                      LIMIT_BYTES);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct cache_run *r = client->run->state;
    struct cache_client *c = &r->clients[client->index];
    struct world *w = client->run->world;

    if (!r->is_keyspace_created) {
        r->is_keyspace_created = outcome == OUTCOME_OK;
        return;
    }
    if (bytes_start_with(reply, "-OOM"))
        world_fail(w, "s%u has refused a write with OOM (ME2)", client->conn.target + 1);
    if (outcome != OUTCOME_OK) return;
    if (c->is_pinning && bytes_start_with(reply, ":1")) r->pins[r->n_pins++] = c->key;
    if (r->phase != PHASE_CHECK) return;
    if (!bytes_start_with(reply, "$3\r\npin"))
        world_fail(w, "at s%u, an eviction has won against the pin of m:%u (ME3)",
                   client->conn.target + 1, c->key);
    c->n_checked++;
    client->next_ns = 0;
}

const struct workload workload_multi_eviction = {
    .state_bytes = sizeof(struct cache_run),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .after_iteration = inspect_server,
    .pause_ms_max = 60,
    .timeout_message = "a MODE multi cache accepts no writes although all faults have ended",
};
