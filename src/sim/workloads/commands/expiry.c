/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the client that checks TTLs. See expiry.h. */
#include "sim/workloads/commands/expiry.h"

#include <inttypes.h>
#include <stdio.h>

#include "shard/shard.h"
#include "sim/workloads/sim_conn.h"

enum {
    TRACKED_KEYS_MAX = 12,
    /* The maximum difference between clocks that the simulated servers tolerate. */
    SKEW_MS = 500,
    /* The cluster's shared clock may run fast or slow by 1 part in SLEW_DIVISOR. */
    SLEW_DIVISOR = 100,
    REMOVAL_LIMIT_MS = 5000,
};

struct tracked_key {
    uint64_t number; /* The number in the key's name, or 0 if this entry is unused. */
    int64_t ttl_ms;
    /* The server executed the SET, and so started the TTL, between these two times. */
    uint64_t start_ns_min, start_ns_max;
    /* The key was set with an absolute expiry time. The start of the TTL is then known exactly, so
     * `start_ns_min` equals `start_ns_max`. */
    bool uses_pxat;
};

struct expiry_client {
    struct world *world;
    struct prng prng;
    struct sim_conn conn;
    enum { EXPIRY_IDLE = 0, EXPIRY_WRITING, EXPIRY_READING } state;
    struct tracked_key keys[TRACKED_KEYS_MAX];
    struct tracked_key *pending_key;
    uint64_t n_written;
};

/* ---- checking ---- */

static uint64_t clock_tolerance_ns(const struct tracked_key *k)
{
    return (uint64_t)(SKEW_MS + k->ttl_ms / SLEW_DIVISOR) * NS_PER_MS;
}

static void check_expiry_time(struct expiry_client *client, bool exists)
{
    struct world *w = client->world;
    struct tracked_key *k = client->pending_key;
    const uint64_t ttl_ns = (uint64_t)k->ttl_ms * NS_PER_MS;
    const uint64_t earliest_ns = k->start_ns_min + ttl_ns - clock_tolerance_ns(k);
    const uint64_t latest_ns = k->start_ns_max + ttl_ns + clock_tolerance_ns(k);

    if (!exists && w->time.now_ns < earliest_ns)
        world_fail(w,
                   "minded:%" PRIu64 ", with a TTL of %" PRId64 " ms, expired %" PRIu64
                   " ms too early (D1)",
                   k->number, k->ttl_ms, (earliest_ns - w->time.now_ns) / NS_PER_MS);
    if (exists && client->conn.sent_ns > latest_ns)
        world_fail(w,
                   "minded:%" PRIu64 ", with a TTL of %" PRId64 " ms, is still readable %" PRIu64
                   " "
                   "ms too late (D2)",
                   k->number, k->ttl_ms, (client->conn.sent_ns - latest_ns) / NS_PER_MS);
    w->report.marks[MARK_on_time_expiries] += !exists;
    if (!exists) k->number = 0;
}

void expiry_client_check(struct world *w)
{
    const int64_t now_ms = world_true_wall_time(w).ms;

    for (uint32_t i = 0; i < w->plan->machines && w->expiry_client != NULL; i++) {
        const struct machine *client = &w->machines[i];
        for (uint32_t k = 0; client->process != NULL;) {
            struct shard *s = server_next_replica(client->process->server, &k);
            struct wall_time first;
            if (s == NULL) break;
            if (world_find_leader(w, shard_group(s)) != (int)i) continue;
            if (shard_has_capability(s, CAPABILITY_SLOT_OWNERS)) continue;
            if (!store_next_expiry_time(shard_store(s), &first)) continue;
            /* `first` is only a lower bound, which a new leader has not yet updated. */
            const struct wall_time overdue = {now_ms - SKEW_MS - REMOVAL_LIMIT_MS};
            uint32_t steps = UINT32_MAX;
            struct bytes key;
            if (first.ms < overdue.ms &&
                store_next_expired_key(shard_store(s), overdue, &steps, &key))
                world_fail(w,
                           "group %" PRIu32 ": leader %s holds a key that expired %" PRId64
                           " ms ago (D3)",
                           shard_group(s).v, client->name, now_ms - first.ms);
        }
    }
}

/* ---- requests ---- */

static void send_set_or_get(struct expiry_client *client, struct tracked_key *k)
{
    const bool is_new = k->number == 0;
    char text[100];

    client->pending_key = k;
    client->state = is_new ? EXPIRY_WRITING : EXPIRY_READING;
    if (!is_new) {
        snprintf(text, sizeof text, "GET minded:%" PRIu64 "\r\n", k->number);
        sim_conn_send(&client->conn, text);
        return;
    }
    k->number = ++client->n_written;
    k->ttl_ms = (int64_t)prng_range(&client->prng, 1000, 15000);
    k->start_ns_min = client->world->time.now_ns;
    k->uses_pxat = prng_chance(&client->prng, 400);
    snprintf(text, sizeof text, "SET minded:%" PRIu64 " v %s %" PRId64 "\r\n", k->number,
             k->uses_pxat ? "PXAT" : "PX",
             k->uses_pxat ? world_true_wall_time(client->world).ms + k->ttl_ms : k->ttl_ms);
    sim_conn_send(&client->conn, text);
}

static void handle_reply(void *ctx, const struct parsed_reply *reply)
{
    struct expiry_client *client = ctx;
    const char type = reply->parts[0].type;

    if (client->state == EXPIRY_IDLE)
        world_fail(client->world, "a reply arrived without a request");
    if (client->state == EXPIRY_WRITING && type != '+') client->pending_key->number = 0;
    if (client->state == EXPIRY_WRITING)
        client->pending_key->start_ns_max = client->pending_key->uses_pxat
                                                ? client->pending_key->start_ns_min
                                                : client->world->time.now_ns;
    if (client->state == EXPIRY_READING && type != '-') check_expiry_time(client, type != '_');
    client->state = EXPIRY_IDLE;
}

static void on_disconnect(void *ctx)
{
    struct expiry_client *client = ctx;

    /* The reply to SET was lost, so the key may not exist. Stop tracking the key. */
    if (client->state == EXPIRY_WRITING) client->pending_key->number = 0;
    client->state = EXPIRY_IDLE;
}

/* ---- connections and timers ---- */

static void on_tick(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct world *w = ctx;
    struct expiry_client *client = w->expiry_client;

    (void)unused;
    (void)unused_too;
    if (sim_conn_ensure_connected(&client->conn, client->state != EXPIRY_IDLE) &&
        client->state == EXPIRY_IDLE)
        send_set_or_get(client, &client->keys[prng_below(&client->prng, TRACKED_KEYS_MAX)]);
    timeline_schedule(&w->time,
                      w->time.now_ns + prng_range(&client->prng, 5 * NS_PER_MS, 60 * NS_PER_MS),
                      on_tick, w, 0, 0);
}

struct expiry_client *expiry_client_new(struct world *w)
{
    if ((w->plan->traits & PLAN_WRONG_CLOCK) == 0) return NULL;

    struct expiry_client *client = mem_alloc_zeroed(&w->mem, sizeof *client);
    client->world = w;
    client->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 300);
    client->conn = sim_conn_new(w, EXPIRY_NODE, 0, on_disconnect, client);
    client->conn.on_parsed_reply = handle_reply;
    return client;
}

void expiry_client_begin(struct world *w)
{
    if (w->expiry_client != NULL) on_tick(w, 0, 0);
}
