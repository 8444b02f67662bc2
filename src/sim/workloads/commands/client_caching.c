/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the client-side caching workload and the checks. See client_caching.h. */
#include "sim/workloads/commands/client_caching.h"

#include <stdio.h>

#include "base/text.h"
#include "sim/checkers/raft/checks.h"
#include "sim/exemption.h"
#include "sim/workloads/sim_conn.h"

enum {
    CLIENTS = 3,
    WRITERS = 2,
    /* Number of keys that clients cache (own:C0, own:C1, ...). Each key is written
     * repeatedly for KEY_MS, and then the writers move to the next key. */
    N_CACHED_KEYS = 1024,
    KEY_MS = 100,
    /* Number of keys for testing keyspace events (own:E0, own:E1, ...). Each key is
     * written once. */
    N_EVENT_KEYS = 4096,
    /* The caching clients read this many of the most recently written keys from the
     * server again, even if the keys are cached, to detect stale values in the cache. */
    N_REREAD_KEYS = 40,
    /* Longest time that a cached value may stay stale. The limit is long enough for a
     * partitioned old leader to step down. */
    STALE_LIMIT_MS = 4000,
    TICK_MS = 30,
    KEY_PREFIX_BYTES = sizeof "own:C" - 1,
};

struct cached_value {
    uint64_t read_ns;  /* When the value was cached, or 0 if the key is not cached. */
    int64_t value;     /* The cached value, or -1 if the key did not exist. */
    uint64_t stale_ns; /* When a later read returned another value, or 0. */
    /* When a later write of the key was sent and acknowledged, or 0. */
    uint64_t write_sent_ns, overwritten_ns;
};

/* A simulated client that either reads and caches keys, or writes them. */
struct caching_client {
    struct caching_clients *all;
    struct prng prng;
    struct sim_conn conn;
    uint32_t replies_left;
    enum { SENT_NOTHING = 0, SENT_SETUP, SENT_CACHED_READ, SENT_FINAL_READ } last_request;
    uint32_t key;
    struct cached_value cache[N_CACHED_KEYS];
    bool event_received[N_EVENT_KEYS];
};

struct caching_clients {
    struct world *world;
    struct caching_client list[CLIENTS + WRITERS];
    uint64_t began_ns;
    /* `n_writes` is the number of keys that have been written to test keyspace events. At the end
     * of the run, a client reads each such key whose event was received, to check that the write
     * was not lost. `n_verified` is the index of the next key to read. */
    uint32_t n_writes, n_verified;
    bool has_event[N_EVENT_KEYS];
    bool is_finishing;
};

static uint32_t current_key(const struct caching_clients *all)
{
    return (uint32_t)((all->world->time.now_ns - all->began_ns) / (KEY_MS * NS_PER_MS) %
                      N_CACHED_KEYS);
}

/* Parses the number after `prefix` into `n`. Returns false if the key does not have that
 * form. */
static bool parse_key_number(struct bytes key, const char *prefix, int64_t *n)
{
    return key.len > KEY_PREFIX_BYTES && memcmp(key.at, prefix, KEY_PREFIX_BYTES) == 0 &&
           parse_i64((struct bytes){key.at + KEY_PREFIX_BYTES, key.len - KEY_PREFIX_BYTES}, n);
}

/* ---- replies and push messages ---- */

static void on_push_message(struct caching_client *c, const struct parsed_reply *reply)
{
    const struct parsed_part *last = &reply->parts[reply->n_parts - 1];
    struct world *w = c->all->world;
    int64_t n;

    if (!bytes_equal(reply->parts[1].text, BYTES_OF("invalidate"))) {
        if (!parse_key_number(last->text, "own:E", &n)) return;
        if (c->event_received[n])
            world_fail(w, "the keyspace event of write %d arrived twice (E1)", (int)n);
        c->event_received[n] = c->all->has_event[n] = true;
        w->report.marks[MARK_pubsub_messages]++;
    } else if (last->type == '_') {
        memset(c->cache, 0, sizeof c->cache);
    } else if (parse_key_number(last->text, "own:C", &n)) {
        c->cache[n] = (struct cached_value){0};
        w->report.marks[MARK_cache_invalidations]++;
    }
}

static void cache_reply(struct caching_client *c, const struct parsed_part *reply)
{
    struct world *w = c->all->world;
    struct cached_value *at = &c->cache[c->key];
    int64_t value = -1;

    check(reply->type == '_' || parse_i64(reply->text, &value));
    if (at->read_ns == 0) *at = (struct cached_value){.read_ns = w->time.now_ns, .value = value};
    if (at->value != value && at->stale_ns == 0) at->stale_ns = w->time.now_ns;
}

/* Returns whether the write that has made a cached value stale may never be committed. */
static bool may_be_uncommitted(struct world *w, const struct cached_value *at)
{
    return EXEMPT(stale_cache_after_failover,
                  (w->plan->traits & PLAN_LOSSY) != 0 &&
                      (at->write_sent_ns <= checks_loss_times(w)->leader_change_ns ||
                       !checks_all_groups_have_leaders(w)));
}

/* Marks each cached value of the written key as overwritten, if that value was read before the
 * write was sent. */
static void on_write_acknowledged(const struct caching_client *writer)
{
    struct world *w = writer->all->world;

    for (uint32_t i = 0; i < CLIENTS; i++) {
        struct cached_value *at = &writer->all->list[i].cache[writer->key];
        if (at->read_ns == 0 || at->read_ns >= writer->conn.sent_ns) continue;
        if (at->overwritten_ns != 0 && !may_be_uncommitted(w, at)) continue;
        at->write_sent_ns = writer->conn.sent_ns;
        at->overwritten_ns = w->time.now_ns;
    }
}

static bool is_overdue(const struct world *w, uint64_t since_ns)
{
    return since_ns != 0 && w->time.now_ns > since_ns + STALE_LIMIT_MS * NS_PER_MS;
}

/* Fails the run if a cached value has been stale for longer than STALE_LIMIT_MS (rule E3 in
 * client_caching.h). Call this only when a reply arrives. A reply proves that the server
 * is running and could have sent an invalidation. */
static void check_no_stale_values(const struct caching_client *c)
{
    struct world *w = c->all->world;

    for (uint32_t key = 0; key <= current_key(c->all); key++) {
        const struct cached_value *at = &c->cache[key];
        if (is_overdue(w, at->stale_ns) ||
            (is_overdue(w, at->overwritten_ns) && !may_be_uncommitted(w, at)))
            world_fail(w, "own:C%u stays stale in a cache at s%u (E3)", key, c->conn.target + 1);
    }
}

static void on_reply(void *ctx, const struct parsed_reply *reply)
{
    struct caching_client *c = ctx;
    const char type = reply->parts[0].type;

    if (type == '>') {
        on_push_message(c, reply);
        return;
    }
    c->replies_left--;
    if (c->last_request == SENT_CACHED_READ && type != '-') cache_reply(c, &reply->parts[0]);
    if (c->last_request == SENT_CACHED_READ) check_no_stale_values(c);
    if (c >= c->all->list + CLIENTS && c->replies_left == 1 && type == '+')
        on_write_acknowledged(c);
    if (c->last_request == SENT_FINAL_READ && type == '$') c->all->n_verified = c->key + 1;
}

static void on_disconnect(void *ctx)
{
    struct caching_client *c = ctx;

    c->replies_left = 0;
    c->last_request = SENT_NOTHING;
    memset(c->cache, 0, sizeof c->cache);
    memset(c->event_received, 0, sizeof c->event_received);
}

/* ---- requests ---- */

static void send_next_write(struct caching_client *c)
{
    struct caching_clients *all = c->all;
    char text[80];

    if (all->is_finishing || all->n_writes == N_EVENT_KEYS || prng_chance(&c->prng, 700)) return;
    snprintf(text, sizeof text, "SET own:C%u %u\r\nSET own:E%u x\r\n", current_key(all),
             all->n_writes, all->n_writes);
    c->key = current_key(all);
    all->n_writes++;
    c->replies_left = 2;
    sim_conn_send(&c->conn, text);
}

static void enable_tracking(struct caching_client *c)
{
    char text[160];

    snprintf(text, sizeof text,
             "HELLO 3\r\nCONFIG SET notify-keyspace-events E$\r\n"
             "SUBSCRIBE __keyevent@0__:set\r\nCLIENT TRACKING ON%s\r\n",
             prng_chance(&c->prng, 300) ? " BCAST PREFIX own:C" : "");
    c->replies_left = 3;
    c->last_request = SENT_SETUP;
    sim_conn_send(&c->conn, text);
}

static void send_next_read(struct caching_client *c)
{
    struct caching_clients *all = c->all;
    char text[40];

    if (all->is_finishing && (c != all->list || caching_clients_finished(all->world))) return;
    c->last_request = all->is_finishing ? SENT_FINAL_READ : SENT_CACHED_READ;
    c->key = all->is_finishing ? all->n_verified : current_key(all);
    if (!all->is_finishing && c->cache[c->key].read_ns != 0 && c->key >= N_REREAD_KEYS)
        c->key -= (uint32_t)prng_below(&c->prng, N_REREAD_KEYS);
    snprintf(text, sizeof text, "GET own:%c%u\r\n", all->is_finishing ? 'E' : 'C', c->key);
    c->replies_left = 1;
    sim_conn_send(&c->conn, text);
}

static void on_tick(void *ctx, uint64_t number, uint64_t unused)
{
    struct world *w = ctx;
    struct caching_client *c = &w->caching_clients->list[number];
    const uint64_t pause_ms_max = w->caching_clients->is_finishing && number == 0 ? 2 : TICK_MS;

    (void)unused;
    if (sim_conn_ensure_connected(&c->conn, c->replies_left > 0) && c->replies_left == 0) {
        if (number >= CLIENTS)
            send_next_write(c);
        else if (c->last_request == SENT_NOTHING)
            enable_tracking(c);
        else
            send_next_read(c);
    }
    timeline_schedule(&w->time,
                      w->time.now_ns + prng_range(&c->prng, NS_PER_MS, pause_ms_max * NS_PER_MS),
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
        c->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 520 + i);
        c->conn = sim_conn_new(w, WORKLOAD_NODE + i, i % w->plan->machines, on_disconnect, c);
        c->conn.on_parsed_reply = on_reply;
    }
    return all;
}

void caching_clients_begin(struct world *w)
{
    if (w->caching_clients == NULL) return;
    w->caching_clients->began_ns = w->time.now_ns;
    for (uint32_t i = 0; i < CLIENTS + WRITERS; i++)
        on_tick(w, i, 0);
}

void caching_clients_finish(struct world *w)
{
    if (w->caching_clients != NULL) w->caching_clients->is_finishing = true;
}

bool caching_clients_finished(struct world *w)
{
    struct caching_clients *all = w->caching_clients;

    while (all != NULL && all->n_verified < all->n_writes && !all->has_event[all->n_verified])
        all->n_verified++;
    return all == NULL || all->n_verified == all->n_writes;
}
