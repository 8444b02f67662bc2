/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the client-side caching workload and the checks. See client_caching.h. */
#include "sim/workloads/client_caching.h"

#include <stdio.h>

#include "base/text.h"
#include "sim/workloads/caller.h"

enum {
    CLIENTS = 3,
    WRITERS = 2,
    /* Number of keys that clients cache (own:C0, own:C1, ...). Each key is written
     * repeatedly for KEY_MS, and then the writers move to the next key. */
    KEYS = 1024,
    KEY_MS = 100,
    /* Number of keys for testing keyspace events (own:E0, own:E1, ...). Each key is
     * written once. */
    WRITES = 4096,
    /* The caching clients read this many of the most recently written keys from the
     * server again, even if the keys are cached, to detect stale values in the cache. */
    AUDITED = 40,
    /* Longest time that a cached value may stay stale. The limit is long enough for a
     * partitioned old leader to step down. */
    STALE_MS = 4000,
    TICK_MS = 30,
    KEY_PREFIX_BYTES = sizeof "own:C" - 1,
};

struct cached {
    uint64_t read_ns;  /* When the value was cached, or 0 if the key is not cached. */
    int64_t value;     /* The cached value, or -1 if the key did not exist. */
    uint64_t stale_ns; /* Since when the cached value is known to be stale, or 0. */
};

/* A simulated client that either reads and caches keys, or writes them. */
struct caching_client {
    struct caching_clients *all;
    struct prng prng;
    struct caller_permissions caller;
    uint32_t waits; /* Number of outstanding replies. */
    enum { ASKED_NOTHING = 0, ASKED_OTHER, ASKED_KEY, ASKED_WRITE } asked;
    uint32_t key;
    struct cached cache[KEYS];
    bool heard[WRITES];
};

struct caching_clients {
    struct world *world;
    struct caching_client list[CLIENTS + WRITERS];
    uint64_t begun_ns;
    /* `writes` is the number of keys that have been written to test keyspace events. At
     * the end of the run, a client reads each such key whose event was received, to check
     * that the write was not lost. `found` is the index of the next key to read. */
    uint32_t writes, found;
    bool announced[WRITES];
    bool ends;
};

static uint32_t key_now(const struct caching_clients *all)
{
    return (uint32_t)((all->world->time.now_ns - all->begun_ns) / (KEY_MS * NS_PER_MS) % KEYS);
}

/* Parses the number after `prefix` into `n`. Returns false if the key does not have that
 * form. */
static bool number_of(struct bytes key, const char *prefix, int64_t *n)
{
    return key.len > KEY_PREFIX_BYTES && memcmp(key.at, prefix, KEY_PREFIX_BYTES) == 0 &&
           parse_i64((struct bytes){key.at + KEY_PREFIX_BYTES, key.len - KEY_PREFIX_BYTES}, n);
}

/* ---- replies and push messages ---- */

static void pushed(struct caching_client *c, const struct parsed_reply *a)
{
    const struct parsed_part *last = &a->parts[a->n - 1];
    struct world *w = c->all->world;
    int64_t n;

    if (!bytes_equal(a->parts[1].b, BYTES_OF("invalidate"))) {
        if (!number_of(last->b, "own:E", &n)) return;
        if (c->heard[n]) world_fail(w, "the keyspace event of write %d arrived twice (E1)", (int)n);
        c->heard[n] = c->all->announced[n] = true;
        w->report.marks[MARK_heard]++;
    } else if (last->type == '_') {
        memset(c->cache, 0, sizeof c->cache);
    } else if (number_of(last->b, "own:C", &n)) {
        c->cache[n] = (struct cached){0};
        w->report.marks[MARK_invalidated]++;
    }
}

static void keep(struct caching_client *c, const struct parsed_part *reply)
{
    struct world *w = c->all->world;
    struct cached *at = &c->cache[c->key];
    int64_t value = -1;

    check(reply->type == '_' || parse_i64(reply->b, &value));
    if (at->read_ns == 0) *at = (struct cached){w->time.now_ns, value, 0};
    if (at->value != value && at->stale_ns == 0) at->stale_ns = w->time.now_ns;
}

/* Handles the acknowledgement of a write. Marks each cached value of the key as stale if
 * that value was read before the write was sent. Does nothing if the test plan allows
 * acknowledged writes to be lost. */
static void written(const struct caching_client *writer)
{
    const struct world *w = writer->all->world;

    for (uint32_t i = 0; i < CLIENTS && (w->plan->traits & PLAN_LOSSY) == 0; i++) {
        struct cached *at = &writer->all->list[i].cache[writer->key];
        if (at->read_ns != 0 && at->read_ns < writer->caller.asked_ns && at->stale_ns == 0)
            at->stale_ns = w->time.now_ns;
    }
}

/* Fails the run if a cached value has been stale for longer than STALE_MS (rule E3 in
 * client_caching.h). Call this only when a reply arrives. A reply proves that the server
 * is running and could have sent an invalidation. */
static void check_results(const struct caching_client *c)
{
    struct world *w = c->all->world;

    for (uint32_t key = 0; key <= key_now(c->all); key++) {
        const uint64_t since_ns = c->cache[key].stale_ns;
        if (since_ns != 0 && w->time.now_ns > since_ns + STALE_MS * NS_PER_MS)
            world_fail(w, "own:C%u stays stale in a cache at s%u (E3)", key, c->caller.target + 1);
    }
}

static void answered(void *ctx, const struct parsed_reply *a)
{
    struct caching_client *c = ctx;
    const char type = a->parts[0].type;

    if (type == '>') {
        pushed(c, a);
        return;
    }
    c->waits--;
    if (c->asked == ASKED_KEY && type != '-') keep(c, &a->parts[0]);
    if (c->asked == ASKED_KEY) check_results(c);
    if (c >= c->all->list + CLIENTS && c->waits == 1 && type == '+') written(c);
    if (c->asked == ASKED_WRITE && type == '$') c->all->found = c->key + 1;
}

static void gone(void *ctx)
{
    struct caching_client *c = ctx;

    c->waits = 0;
    c->asked = ASKED_NOTHING;
    memset(c->cache, 0, sizeof c->cache);
    memset(c->heard, 0, sizeof c->heard);
}

/* ---- requests ---- */

static void write_next(struct caching_client *c)
{
    struct caching_clients *all = c->all;
    char text[80];

    if (all->ends || all->writes == WRITES || prng_chance(&c->prng, 700)) return;
    snprintf(text, sizeof text, "SET own:C%u %u\r\nSET own:E%u x\r\n", key_now(all), all->writes,
             all->writes);
    c->key = key_now(all);
    all->writes++;
    c->waits = 2;
    caller_ask(&c->caller, text);
}

static void greet(struct caching_client *c)
{
    char text[160];

    snprintf(text, sizeof text,
             "HELLO 3\r\nCONFIG SET notify-keyspace-events E$\r\n"
             "SUBSCRIBE __keyevent@0__:set\r\nCLIENT TRACKING ON%s\r\n",
             prng_chance(&c->prng, 300) ? " BCAST PREFIX own:C" : "");
    c->waits = 3;
    c->asked = ASKED_OTHER;
    caller_ask(&c->caller, text);
}

static void read_next(struct caching_client *c)
{
    struct caching_clients *all = c->all;
    char text[40];

    if (all->ends && (c != all->list || caching_clients_finished(all->world))) return;
    c->asked = all->ends ? ASKED_WRITE : ASKED_KEY;
    c->key = all->ends ? all->found : key_now(all);
    if (!all->ends && c->cache[c->key].read_ns != 0 && c->key >= AUDITED)
        c->key -= (uint32_t)prng_below(&c->prng, AUDITED);
    snprintf(text, sizeof text, "GET own:%c%u\r\n", all->ends ? 'E' : 'C', c->key);
    c->waits = 1;
    caller_ask(&c->caller, text);
}

static void on_tick(void *ctx, uint64_t number, uint64_t unused)
{
    struct world *w = ctx;
    struct caching_client *c = &w->caching_clients->list[number];
    const uint64_t most_ms = w->caching_clients->ends && number == 0 ? 2 : TICK_MS;

    (void)unused;
    if (caller_tick(&c->caller, c->waits > 0) && c->waits == 0) {
        if (number >= CLIENTS)
            write_next(c);
        else if (c->asked == ASKED_NOTHING)
            greet(c);
        else
            read_next(c);
    }
    timeline_at(&w->time, w->time.now_ns + prng_range(&c->prng, NS_PER_MS, most_ms * NS_PER_MS),
                on_tick, w, number, 0);
}

/* ---- lifecycle ---- */

struct caching_clients *caching_clients_new(struct world *w)
{
    if (!w->plan->caching_clients) return NULL;

    struct caching_clients *all = mem_alloc_zeroed(&w->mem, sizeof *all);
    all->world = w;
    for (uint32_t i = 0; i < CLIENTS + WRITERS; i++) {
        struct caching_client *c = &all->list[i];
        c->all = all;
        c->prng = prng_for(w->seed, PRNG_CLIENTS + 520 + i);
        c->caller = (struct caller_permissions){.world = w,
                                                .node = WORKLOAD_NODE + i,
                                                .target = i % w->plan->machines,
                                                .in = buf_new(&w->mem),
                                                .answered = answered,
                                                .gone = gone,
                                                .ctx = c};
    }
    return all;
}

void caching_clients_begin(struct world *w)
{
    if (w->caching_clients == NULL) return;
    w->caching_clients->begun_ns = w->time.now_ns;
    for (uint32_t i = 0; i < CLIENTS + WRITERS; i++)
        on_tick(w, i, 0);
}

void caching_clients_finish(struct world *w)
{
    if (w->caching_clients != NULL) w->caching_clients->ends = true;
}

bool caching_clients_finished(struct world *w)
{
    struct caching_clients *all = w->caching_clients;

    while (all != NULL && all->found < all->writes && !all->announced[all->found])
        all->found++;
    return all == NULL || all->found == all->writes;
}
