/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the client that checks TTLs. See expiry.h. */
#include "sim/workloads/expiry.h"

#include <inttypes.h>
#include <stdio.h>

#include "sim/workloads/caller.h"

enum {
    MINDED_MAX = 12, /* Number of keys that are tracked at a time. */
    /* The maximum difference between clocks that the simulated servers tolerate. */
    SKEW_MS = 500,
    SLEW = 100, /* The cluster's shared clock may run fast or slow by 1 part in SLEW. */
    REMOVED_MS = 5000,
};

struct minded {
    uint64_t number; /* The number in the key's name, or 0 if this entry is unused. */
    int64_t lives_ms;
    /* The server executed the SET, and so started the TTL, between these two times. */
    uint64_t from_ns, upto_ns;
    /* The key was set with an absolute expiry time (PXAT). The start of the TTL is then
     * known exactly, so `from_ns` equals `upto_ns`. */
    bool until;
};

struct expiry_client {
    struct world *world;
    struct prng prng;
    struct caller_permissions caller;
    enum { RESTS = 0, WRITES, READS } state;
    struct minded keys[MINDED_MAX];
    struct minded *at; /* The key of the pending request. */
    uint64_t n_written;
};

/* ---- checking ---- */

static uint64_t tolerance_ns(const struct minded *k)
{
    return (uint64_t)(SKEW_MS + k->lives_ms / SLEW) * NS_PER_MS;
}

static void check_read(struct expiry_client *m, bool there)
{
    struct world *w = m->world;
    struct minded *k = m->at;
    const uint64_t lives_ns = (uint64_t)k->lives_ms * NS_PER_MS;
    const uint64_t earliest_ns = k->from_ns + lives_ns - tolerance_ns(k);
    const uint64_t latest_ns = k->upto_ns + lives_ns + tolerance_ns(k);

    if (!there && w->time.now_ns < earliest_ns)
        world_fail(w,
                   "minded:%" PRIu64 ", with a TTL of %" PRId64 " ms, expired %" PRIu64
                   " ms too early (D1)",
                   k->number, k->lives_ms, (earliest_ns - w->time.now_ns) / NS_PER_MS);
    if (there && m->caller.asked_ns > latest_ns)
        world_fail(w,
                   "minded:%" PRIu64 ", with a TTL of %" PRId64 " ms, is still readable %" PRIu64
                   " "
                   "ms too late (D2)",
                   k->number, k->lives_ms, (m->caller.asked_ns - latest_ns) / NS_PER_MS);
    w->report.marks[MARK_minded] += !there;
    if (!there) k->number = 0;
}

void expiry_client_check(struct world *w)
{
    const int64_t now_ms = world_unix(w).ms;

    for (uint32_t i = 0; i < w->plan->machines && w->expiry_client != NULL; i++) {
        const struct machine *m = &w->machines[i];
        for (uint32_t k = 0; m->process != NULL;) {
            struct shard *s = server_next_replica(m->process->server, &k);
            struct wall_time first;
            if (s == NULL) break;
            if (world_leader(w, shard_group(s)) != (int)i) continue;
            if (!store_next_expiry_time(shard_store(s), &first)) continue;
            if (first.ms + SKEW_MS + REMOVED_MS < now_ms)
                world_fail(w,
                           "group %" PRIu32 ": leader %s holds a key that expired %" PRId64
                           " ms ago (D3)",
                           shard_group(s).v, m->name, now_ms - first.ms);
        }
    }
}

/* ---- requests ---- */

static void ask_of(struct expiry_client *m, struct minded *k)
{
    const bool fresh = k->number == 0;
    char text[100];

    m->at = k;
    m->state = fresh ? WRITES : READS;
    if (!fresh) {
        snprintf(text, sizeof text, "GET minded:%" PRIu64 "\r\n", k->number);
        caller_ask(&m->caller, text);
        return;
    }
    k->number = ++m->n_written;
    k->lives_ms = (int64_t)prng_range(&m->prng, 1000, 15000);
    k->from_ns = m->world->time.now_ns;
    k->until = prng_chance(&m->prng, 400);
    snprintf(text, sizeof text, "SET minded:%" PRIu64 " v %s %" PRId64 "\r\n", k->number,
             k->until ? "PXAT" : "PX",
             k->until ? world_unix(m->world).ms + k->lives_ms : k->lives_ms);
    caller_ask(&m->caller, text);
}

static void handle_reply(void *ctx, const struct parsed_reply *a)
{
    struct expiry_client *m = ctx;
    const char type = a->parts[0].type;

    if (m->state == RESTS) world_fail(m->world, "a reply arrived without a request");
    if (m->state == WRITES && type != '+') m->at->number = 0;
    if (m->state == WRITES) m->at->upto_ns = m->at->until ? m->at->from_ns : m->world->time.now_ns;
    if (m->state == READS && type != '-') check_read(m, type != '_');
    m->state = RESTS;
}

static void lose_reply(void *ctx)
{
    struct expiry_client *m = ctx;

    /* The reply to SET was lost, so the key may not exist. Stop tracking the key. */
    if (m->state == WRITES) m->at->number = 0;
    m->state = RESTS;
}

/* ---- connections and timers ---- */

static void on_tick(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct world *w = ctx;
    struct expiry_client *m = w->expiry_client;

    (void)unused;
    (void)unused_too;
    if (caller_tick(&m->caller, m->state != RESTS) && m->state == RESTS)
        ask_of(m, &m->keys[prng_below(&m->prng, MINDED_MAX)]);
    timeline_at(&w->time, w->time.now_ns + prng_range(&m->prng, 5 * NS_PER_MS, 60 * NS_PER_MS),
                on_tick, w, 0, 0);
}

struct expiry_client *expiry_client_new(struct world *w)
{
    if ((w->plan->traits & PLAN_WRONG_CLOCK) == 0) return NULL;

    struct expiry_client *m = mem_alloc_zeroed(&w->mem, sizeof *m);
    m->world = w;
    m->prng = prng_for(w->seed, PRNG_CLIENTS + 300);
    m->caller = (struct caller_permissions){.world = w,
                                            .node = EXPIRY_NODE,
                                            .in = buf_new(&w->mem),
                                            .answered = handle_reply,
                                            .gone = lose_reply,
                                            .ctx = m};
    return m;
}

void expiry_client_begin(struct world *w)
{
    if (w->expiry_client != NULL) on_tick(w, 0, 0);
}
