/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the lock workload and the checks. locks.h lists the rules K1 to K5. */
#include "sim/workloads/commands/locks.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/text.h"
#include "shard/shard.h"
#include "sim/workloads/sim_conn.h"

enum {
    CLIENTS = 4,
    DRIFT_DIVISOR = 1000, /* Clock rates differ by less than 1 part in DRIFT_DIVISOR. */
    ABANDONED_TTL_MS = 6000,
    /* How long after its TTL an abandoned lock may still be held (rule K5 in locks.h).
     * The delay allows for leadership transfers, including a transfer that ends in an
     * election. */
    ABANDONED_LATE_MS = 4000,
    /* A lock's TTL is paused during a leadership transfer. Between regions, a transfer takes one
     * round trip for each of these steps: logging the remaining time, starting the election,
     * voting, and the new leader's first commit. */
    TRANSFER_ROUND_TRIPS = 4,
};

enum lock_client_state {
    LOCKER_IDLE = 0,
    /* The client acquires two uncontended locks, to check that fencing tokens
     * increase. */
    LOCKER_TESTING_TOKENS,
    LOCKER_ACQUIRING,
    LOCKER_RENEWING,
    LOCKER_WRITING,
    LOCKER_RELEASING,
    LOCKER_READING,
    LOCKER_ABANDONING /* The client acquires a lock and never renews or releases it. */
};

struct lock_client {
    struct lock_clients *all;
    struct prng prng;
    struct sim_conn conn;
    enum lock_client_state state;
    /* Number of replies that the client still expects for its pipelined request. The last
     * reply holds the request's result. */
    uint32_t replies_left;
    /* The lock TTL that the client requested in LOCK ACQUIRE or LOCK RENEW. */
    uint64_t ttl_ms;
    bool uses_wait_option;
    /* The next fencing token that this client receives must be higher than this value. This is the
     * highest token that any client had received when the request was sent. If the request acquires
     * two locks (LOCKER_TESTING_TOKENS), the first lock's token replaces this value. */
    uint64_t token_floor;
    uint64_t token;        /* The client's fencing token, or 0 without a lock. */
    uint64_t lease_end_ns; /* The client relies on holding the lock until this time. */
    /* When another client received a higher fencing token than this client's, or 0. */
    uint64_t superseded_ns;
    uint64_t next_ns;
    bool had_long_pause;
};

struct lock_clients {
    struct world *world;
    struct lock_client list[CLIENTS];
    uint64_t highest_token; /* The highest fencing token that any client has received. */
    bool is_finishing, is_checked;
    /* The lock that one client acquires and never renews must have expired by this time.
     * 0 means unknown. */
    uint64_t free_by_ns;
    /* The term of the lock's shard when the abandoned lock was last granted. */
    uint64_t term_at_grant;
};

/* ---- checking ---- */

static uint64_t virtual_now_ns(const struct lock_client *l)
{
    return l->all->world->time.now_ns;
}

static void extend_expected_lease(struct lock_client *l)
{
    const uint64_t ttl_ns = l->ttl_ms * NS_PER_MS;
    const uint64_t until_ns = l->conn.sent_ns + ttl_ns - ttl_ns / DRIFT_DIVISOR;

    if (until_ns > l->lease_end_ns) l->lease_end_ns = until_ns;
}

static void check_lease_has_ended(struct lock_client *l, const char *how)
{
    if (l->lease_end_ns > virtual_now_ns(l))
        world_fail(l->all->world,
                   "client %u lost token %" PRIu64 " %s, %" PRIu64 " ms before its lease ends (K2)",
                   (unsigned)(l - l->all->list), l->token, how,
                   (l->lease_end_ns - virtual_now_ns(l)) / NS_PER_MS);
}

static void supersede_lower_tokens(struct lock_clients *all, const struct lock_client *by,
                                   uint64_t token)
{
    for (uint32_t i = 0; i < CLIENTS; i++) {
        struct lock_client *l = &all->list[i];
        if (l == by || l->token == 0 || l->token >= token) continue;
        check_lease_has_ended(l, "to another client");
        if (l->superseded_ns == 0) l->superseded_ns = virtual_now_ns(l);
    }
}

static void check_token_increases(struct lock_client *l, uint64_t token)
{
    if (token <= l->token_floor)
        world_fail(l->all->world, "token %" PRIu64 " is granted after token %" PRIu64 " (K1)",
                   token, l->token_floor);
    l->token_floor = token;
}

static void on_lock_granted(struct lock_client *l, uint64_t token)
{
    struct lock_clients *all = l->all;

    check_token_increases(l, token);
    all->world->report.marks[MARK_locks_granted]++;
    l->token = token;
    l->lease_end_ns = 0;
    l->superseded_ns = token < all->highest_token ? virtual_now_ns(l) : 0;
    /* Without the WAIT option of LOCK ACQUIRE, the client relies on holding the lock for
     * the TTL, counted from the time of the request. With WAIT, the server may have
     * granted the lock at any time since the request, so the client does not rely on the
     * lock until a renewal succeeds. */
    if (!l->uses_wait_option) extend_expected_lease(l);
    if (token > all->highest_token) all->highest_token = token;
    supersede_lower_tokens(all, l, token);
}

static void check_token_not_stale(struct lock_client *l, const char *what)
{
    if (l->superseded_ns != 0 && l->superseded_ns < l->conn.sent_ns)
        world_fail(l->all->world,
                   "%s succeeds with token %" PRIu64 " after token %" PRIu64 " was granted (K3)",
                   what, l->token, l->all->highest_token);
}

/* Checks that the writes that FENCE guarded took effect in the order of their fencing
 * tokens (rule K4 in locks.h). Each write appended its token and a dot to `text`. */
static void check_fenced_write_order(struct lock_clients *all, struct bytes text)
{
    int64_t last = 0, token;

    for (size_t at = 0, end; at < text.len; at = end + 1) {
        for (end = at; text.at[end] != '.';)
            end++;
        if (!parse_i64((struct bytes){text.at + at, end - at}, &token) || token < last)
            world_fail(all->world,
                       "a write with token %" PRId64 " is followed by one with token %" PRId64
                       " (K4)",
                       last, token);
        last = token;
    }
    all->is_checked = true;
}

/* Returns the highest term that a replica of the lock's shard has. */
static uint64_t highest_term(struct world *w)
{
    uint64_t term = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct shard *s = machine_find_replica(&w->machines[i], world_group_under_test(w));
        if (s != NULL && shard_term(s).v > term) term = shard_term(s).v;
    }
    return term;
}

/* Returns how much later the abandoned lock may expire because of leadership transfers between
 * regions since the lock was granted. */
static uint64_t transfer_delay_ns(const struct lock_clients *all)
{
    struct world *w = all->world;
    const uint64_t term = highest_term(w);
    const uint64_t transfers = term > all->term_at_grant ? term - all->term_at_grant : 0;

    return transfers * TRANSFER_ROUND_TRIPS * distance_rtt_ns(w);
}

/* Checks a reply to LOCK ACQUIRE for the lock that is never renewed or released. The lock
 * must not be granted again before its TTL ends (rule K2 in locks.h), and must be free
 * soon afterwards (rule K5). `type` is the RESP type of the reply. */
static void check_abandoned_lock(struct lock_client *l, char type)
{
    struct lock_clients *all = l->all;

    if (type == ':') {
        check_lease_has_ended(l, "to its next request");
        extend_expected_lease(l);
    }
    if (type == '_' && all->free_by_ns != 0 &&
        l->conn.sent_ns > all->free_by_ns + transfer_delay_ns(all))
        world_fail(all->world,
                   "an abandoned lock is still held %d ms after its TTL has passed (K5)",
                   ABANDONED_LATE_MS + (int)(transfer_delay_ns(all) / NS_PER_MS));
    if (type == ':') {
        all->free_by_ns = virtual_now_ns(l) + (ABANDONED_TTL_MS + ABANDONED_LATE_MS) * NS_PER_MS;
        all->term_at_grant = highest_term(all->world);
    } else if (type == '-') {
        /* Despite the error reply, LOCK ACQUIRE may have acquired the lock, so the time
         * by which the lock must expire is unknown. */
        all->free_by_ns = 0;
    }
}

/* ---- requests ---- */

static void send_lock_request(struct lock_client *l, enum lock_client_state state, const char *text)
{
    l->state = state;
    l->replies_left = state == LOCKER_WRITING ? 4 : state == LOCKER_TESTING_TOKENS ? 2 : 1;
    l->token_floor = l->all->highest_token;
    sim_conn_send(&l->conn, text);
}

/* Acquires two uncontended locks in one pipeline, to check that their fencing tokens
 * increase (rule K1 in locks.h). */
static void acquire_uncontended_locks(struct lock_client *l)
{
    const unsigned number = (unsigned)(l - l->all->list);
    char text[120];

    snprintf(text, sizeof text, "LOCK ACQUIRE {lock}a%u 1\r\nLOCK ACQUIRE {lock}b%u 1\r\n", number,
             number);
    send_lock_request(l, LOCKER_TESTING_TOKENS, text);
}

/* Returns whether this client tests lock expiry by acquiring a lock and never releasing
 * it. Such a lock is guaranteed to expire soon after its TTL only if all leader changes
 * are planned (rule K5 in locks.h). No client therefore does this if the test has faults
 * other than leadership transfers and clean shutdowns, or if the load is random. */
static bool should_abandon_lock(const struct lock_client *l)
{
    const struct plan_fault *faults = l->all->world->plan->faults;

    for (uint32_t i = 0; i < PLAN_FAULTS_MAX && faults[i].kind != 0; i++)
        if (faults[i].kind != FAULT_FAILOVER && faults[i].kind != FAULT_STOP) return false;
    return !l->all->world->plan->is_swarm && l == &l->all->list[CLIENTS - 1];
}

static void acquire_abandoned_lock(struct lock_client *l)
{
    char text[60];

    l->ttl_ms = ABANDONED_TTL_MS;
    snprintf(text, sizeof text, "LOCK ACQUIRE {lock}abandoned %d\r\n", ABANDONED_TTL_MS);
    send_lock_request(l, LOCKER_ABANDONING, text);
}

static void acquire_shared_lock(struct lock_client *l)
{
    const unsigned number = (unsigned)(l - l->all->list);
    const uint64_t wait_ms = prng_range(&l->prng, 1, 8000);
    char text[120], wait[32] = "";

    l->ttl_ms = prng_range(&l->prng, 100, 3000);
    l->uses_wait_option = prng_chance(&l->prng, 700);
    if (l->uses_wait_option) snprintf(wait, sizeof wait, " WAIT %" PRIu64, wait_ms);
    snprintf(text, sizeof text, "LOCK ACQUIRE {lock} %" PRIu64 " OWNER locker%u%s\r\n", l->ttl_ms,
             number, wait);
    send_lock_request(l, LOCKER_ACQUIRING, text);
}

static void renew_write_or_release(struct lock_client *l)
{
    const uint64_t roll = l->had_long_pause ? 0 : prng_below(&l->prng, 10);
    char text[160];

    if (roll < 3) {
        if (prng_chance(&l->prng, 500)) l->ttl_ms = prng_range(&l->prng, 50, 8000);
        snprintf(text, sizeof text, "LOCK RENEW {lock} %" PRIu64 " %" PRIu64 "\r\n", l->token,
                 l->ttl_ms);
        send_lock_request(l, LOCKER_RENEWING, text);
    } else if (roll < 8) {
        snprintf(text, sizeof text,
                 "MULTI\r\nFENCE {lock} %" PRIu64 "\r\nAPPEND {lock}text %" PRIu64 ".\r\nEXEC\r\n",
                 l->token, l->token);
        send_lock_request(l, LOCKER_WRITING, text);
    } else {
        l->lease_end_ns = 0;
        snprintf(text, sizeof text, "LOCK RELEASE {lock} %" PRIu64 "\r\n", l->token);
        send_lock_request(l, LOCKER_RELEASING, text);
    }
}

/* ---- replies ---- */

static void handle_error_reply(struct lock_client *l, struct bytes text)
{
    const bool fenced = text.len > 7 && memcmp(text.at, "FENCED ", 7) == 0;

    if (!fenced) return;
    l->all->world->report.marks[MARK_tokens_rejected]++;
    check_lease_has_ended(l, "to expiry");
    l->token = l->lease_end_ns = 0;
}

static void handle_reply(void *ctx, const struct parsed_reply *reply)
{
    struct lock_client *l = ctx;
    const struct parsed_part *first = &reply->parts[0];

    if (l->state == LOCKER_IDLE) world_fail(l->all->world, "a reply arrived without a request");
    if (l->state == LOCKER_TESTING_TOKENS && first->type == ':')
        check_token_increases(l, (uint64_t)first->n);
    if (--l->replies_left > 0) return;
    if (l->state == LOCKER_ABANDONING)
        check_abandoned_lock(l, first->type);
    else if (first->type == '-')
        handle_error_reply(l, first->text);
    else if (l->state == LOCKER_ACQUIRING && first->type == ':')
        on_lock_granted(l, (uint64_t)first->n);
    else if (l->state == LOCKER_RENEWING) {
        check_token_not_stale(l, "RENEW");
        extend_expected_lease(l);
        if (l->superseded_ns != 0) check_lease_has_ended(l, "to another client");
    } else if (l->state == LOCKER_WRITING)
        check_token_not_stale(l, "a write");
    else if (l->state == LOCKER_RELEASING)
        l->token = 0;
    else if (l->state == LOCKER_READING)
        /* The key does not exist if no write has passed FENCE. */
        check_fenced_write_order(l->all, first->type == '_' ? BYTES_OF("") : first->text);
    l->state = LOCKER_IDLE;
    /* Sometimes pause for so long that the lease expires. */
    l->had_long_pause = !should_abandon_lock(l) && prng_chance(&l->prng, 150);
    l->next_ns = virtual_now_ns(l) +
                 prng_below(&l->prng, l->had_long_pause ? 5 * NS_PER_SEC : 50 * NS_PER_MS);
}

static void on_disconnect(void *ctx)
{
    struct lock_client *l = ctx;

    /* The server may have granted or released the lock although the reply was lost, so
     * the client no longer relies on holding the lock. */
    if (l->state == LOCKER_ACQUIRING || l->state == LOCKER_RELEASING) l->lease_end_ns = 0;
    if (l->state == LOCKER_ABANDONING) l->all->free_by_ns = 0;
    l->state = LOCKER_IDLE;
}

/* ---- connections and timers ---- */

static void on_tick(void *ctx, uint64_t number, uint64_t unused)
{
    struct world *w = ctx;
    struct lock_clients *all = w->lock_clients;
    struct lock_client *l = &all->list[number];

    (void)unused;
    if (sim_conn_ensure_connected(&l->conn, l->state != LOCKER_IDLE) && l->state == LOCKER_IDLE &&
        virtual_now_ns(l) >= l->next_ns) {
        if (all->is_finishing && number == 0 && !all->is_checked)
            send_lock_request(l, LOCKER_READING, "GET {lock}text\r\n");
        else if (!all->is_finishing && should_abandon_lock(l))
            acquire_abandoned_lock(l);
        else if (!all->is_finishing && l->token == 0 && prng_chance(&l->prng, 100))
            acquire_uncontended_locks(l);
        else if (!all->is_finishing && l->token == 0)
            acquire_shared_lock(l);
        else if (!all->is_finishing)
            renew_write_or_release(l);
    }
    timeline_schedule(&w->time, w->time.now_ns + prng_range(&l->prng, NS_PER_MS, 20 * NS_PER_MS),
                      on_tick, w, number, 0);
}

struct lock_clients *lock_clients_new(struct world *w)
{
    if ((w->plan->traits & PLAN_LOCKS) == 0) return NULL;

    struct lock_clients *all = mem_alloc_zeroed(&w->mem, sizeof *all);
    all->world = w;
    for (uint32_t i = 0; i < CLIENTS; i++) {
        struct lock_client *l = &all->list[i];
        l->all = all;
        l->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 400 + i);
        l->conn = sim_conn_new(w, WORKLOAD_NODE + i, i % w->plan->machines, on_disconnect, l);
        l->conn.on_parsed_reply = handle_reply;
    }
    return all;
}

void lock_clients_begin(struct world *w)
{
    for (uint32_t i = 0; i < CLIENTS && w->lock_clients != NULL; i++)
        on_tick(w, i, 0);
}

void lock_clients_finish(struct world *w)
{
    if (w->lock_clients != NULL) w->lock_clients->is_finishing = true;
}

bool lock_clients_finished(struct world *w)
{
    return w->lock_clients == NULL || w->lock_clients->is_checked;
}
