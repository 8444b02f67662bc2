/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the pub/sub workload and the checks. See pubsub.h. The code calls a
 * publisher a "sayer". */
#include "sim/workloads/pubsub.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "sim/workloads/caller.h"

enum {
    SUBSCRIBERS = 3,
    SAYERS = 2,
    SAID_MAX = 5,
    PAYLOAD_MAX = 40,
    /* The clients wait this long before their first request. Servers repeat their peer
     * handshake when the whole cluster supports a newer feature level, and the test
     * should start after that. */
    SETTLES_MS = 5000,
};

/* The messages that a subscriber has received from one publisher since subscribing. */
struct heard_of {
    /* Sequence number of the next message that the subscriber expects from this
     * publisher. */
    uint32_t next;
    /* The subscriber has received a message from this publisher since subscribing, so the
     * next message must have exactly the number `next`. The first message may have any
     * number up to `next`, because a message published before the subscription may still
     * arrive. */
    bool begun;
};

/* A subscriber or a publisher. */
struct speaker {
    struct pubsub_clients *all;
    struct prng prng;
    struct caller_permissions caller;
    uint32_t waits; /* Number of outstanding replies. */
    uint64_t next_ns;
    /* Only subscribers use the fields from here to `final`. `hears` means that the client
     * is subscribed, and `by_pattern` means that the client uses PSUBSCRIBE. */
    bool hears, by_pattern;
    /* For each publisher connection, 1 + the number of the last message that this
     * subscriber received from that connection. Used to detect duplicates and
     * reordering. */
    struct hmap last;
    struct heard_of sayers[SAYERS];
    /* Number of the last message received in the final check, after the faults have
     * ended. */
    uint32_t final;
    /* For a publisher, the number of messages published on this connection. */
    uint32_t said;
};

struct pubsub_clients {
    struct world *world;
    struct speaker list[SUBSCRIBERS + SAYERS];
    bool ends;
    /* Number of the newest message published in the final check, after the faults have
     * ended. */
    uint32_t final;
    /* The subscriber count that PUBLISH returned for the newest message of the final
     * check, which runs after the faults have ended. */
    int64_t counted;
    /* Number of servers through which the final check has published a message that
     * reached all subscribers. */
    uint32_t passed;
};

static bool nothing_fails(const struct pubsub_clients *all)
{
    return plan_is_undisturbed(all->world->plan);
}

static uint32_t number_of(const struct speaker *p)
{
    return (uint32_t)(p - p->all->list);
}

/* ---- subscribers ---- */

static void check_results(struct speaker *p, uint32_t sayer, uint32_t conn, uint32_t n)
{
    struct world *w = p->all->world;
    const uint64_t key = (uint64_t)sayer << 32 | conn;
    const uintptr_t last = (uintptr_t)hmap_find(&p->last, key);
    struct heard_of *of = &p->sayers[sayer];

    if (last > n)
        world_fail(w,
                   "subscriber %u receives message %" PRIu32 " of publisher %" PRIu32 " after "
                   "message %" PRIuPTR " (H1)",
                   number_of(p), n, sayer, last - 1);
    /* NOLINT: the map stores pointers, so the number is cast to a pointer that is never
     * dereferenced. */
    hmap_put(&p->last, key, (void *)((uintptr_t)n + 1));
    if (nothing_fails(p->all) && (of->begun ? n != of->next : n > of->next))
        world_fail(w, "subscriber %u missed message %" PRIu32 " of publisher %" PRIu32 " (H2)",
                   number_of(p), of->next, sayer);
    *of = (struct heard_of){n + 1, true};
    w->report.marks[MARK_heard]++;
}

static void hear(struct speaker *p, struct bytes message)
{
    char text[PAYLOAD_MAX] = "";
    char *at = text;

    check(message.len < sizeof text);
    memcpy(text, message.at, message.len);
    const uint32_t sayer = (uint32_t)strtoul(at, &at, 10);
    const uint32_t conn = (uint32_t)strtoul(at + 1, &at, 10);
    const uint32_t n = (uint32_t)strtoul(at + 1, NULL, 10);
    check(sayer <= SAYERS);
    if (sayer == SAYERS)
        p->final = n;
    else
        check_results(p, sayer, conn, n);
}

static void subscriber_replied(struct speaker *p, const struct parsed_reply *a)
{
    const struct bytes what = a->parts[1].b;

    if (bytes_equal(what, BYTES_OF("message"))) {
        hear(p, a->parts[3].b);
        return;
    }
    if (bytes_equal(what, BYTES_OF("pmessage"))) {
        hear(p, a->parts[4].b);
        return;
    }
    if (a->parts[0].type != '*' || p->waits == 0)
        world_fail(p->all->world, "subscriber %u received an unexpected reply", number_of(p));
    p->waits--;
    if (bytes_equal(what, BYTES_OF("pong"))) return;
    /* The first element of the reply is "subscribe" or "unsubscribe", or "psubscribe" or
     * "punsubscribe" for a pattern. The letter after the optional "p" is therefore "s" if
     * the client is now subscribed. */
    p->hears = what.at[p->by_pattern] == 's';
    for (uint32_t i = 0; i < SAYERS; i++)
        p->sayers[i] = (struct heard_of){p->all->list[SUBSCRIBERS + i].said, false};
    p->next_ns = p->all->world->time.now_ns + prng_below(&p->prng, 300 * NS_PER_MS);
}

static void subscriber_tick(struct speaker *p)
{
    /* After the faults have ended, a subscriber stays subscribed, and sends PING to
     * detect a connection that broke unnoticed. */
    if (p->hears && p->all->ends) {
        p->next_ns = p->all->world->time.now_ns + NS_PER_SEC;
        p->waits = 1;
        caller_ask(&p->caller, "PING\r\n");
        return;
    }
    if (!p->hears) p->by_pattern = prng_chance(&p->prng, 300);
    char text[40];
    snprintf(text, sizeof text, "%s%sSUBSCRIBE news%s\r\n", p->by_pattern ? "P" : "",
             p->hears ? "UN" : "", p->by_pattern ? "*" : "");
    p->waits = 1;
    caller_ask(&p->caller, text);
}

/* ---- publishers ---- */

static void say(struct speaker *p)
{
    char text[SAID_MAX * 80];
    size_t len = 0;

    p->waits = (uint32_t)prng_range(&p->prng, 1, SAID_MAX);
    for (uint32_t i = 0; i < p->waits; i++)
        len += (size_t)snprintf(text + len, sizeof text - len,
                                "PUBLISH news %" PRIu32 ".%" PRIu32 ".%" PRIu32 "\r\n",
                                number_of(p) - SUBSCRIBERS, p->caller.conns, p->said++);
    caller_ask(&p->caller, text);
}

static bool all_have_heard(const struct pubsub_clients *all)
{
    for (uint32_t i = 0; i < SUBSCRIBERS; i++)
        if (all->list[i].final != all->final || !all->list[i].hears) return false;
    return all->counted == SUBSCRIBERS;
}

/* Checks that a message from any server reaches all subscribers (rule H3 in pubsub.h).
 * Publishes through one server until that happens, and then moves to the next server. */
static void say_last(struct speaker *p)
{
    struct pubsub_clients *all = p->all;
    char text[80];

    if (all->final > 0 && all_have_heard(all)) {
        all->passed++;
        /* Advance to a message number that no subscriber has received. all_have_heard()
         * then stays false until a message published through the next server arrives. */
        all->final++;
        caller_next(&p->caller);
        caller_give_up(&p->caller);
        return;
    }
    snprintf(text, sizeof text, "PUBLISH news %u.0.%" PRIu32 "\r\n", SAYERS, ++all->final);
    p->waits = 1;
    caller_ask(&p->caller, text);
}

static void publisher_replied(struct speaker *p, const struct parsed_reply *a)
{
    struct pubsub_clients *all = p->all;
    const uint64_t most_ns = all->ends ? 200 * NS_PER_MS : 20 * NS_PER_MS;

    if (a->parts[0].type != ':')
        world_fail(all->world, "PUBLISH returned %.*s", (int)a->parts[0].b.len,
                   (const char *)a->parts[0].b.at);
    if (all->ends) all->counted = a->parts[0].n;
    if (all->ends)
        world_log(all->world, "     s%u has sent message %" PRIu32 " to %" PRId64 " clients",
                  p->caller.target + 1, all->final, all->counted);
    if (--p->waits == 0)
        p->next_ns = all->world->time.now_ns + prng_range(&p->prng, most_ns / 2, most_ns);
}

/* ---- connections and timers ---- */

static void answered(void *ctx, const struct parsed_reply *a)
{
    struct speaker *p = ctx;

    if (number_of(p) < SUBSCRIBERS)
        subscriber_replied(p, a);
    else
        publisher_replied(p, a);
}

static void gone(void *ctx)
{
    struct speaker *p = ctx;

    p->hears = false;
    p->waits = p->said = 0;
    /* Reset the check for duplicates. After the client reconnects, the new server may
     * deliver messages that the old server has already delivered. */
    hmap_free(&p->last);
}

static void on_tick(void *ctx, uint64_t number, uint64_t unused)
{
    struct world *w = ctx;
    struct speaker *p = &w->pubsub_clients->list[number];

    (void)unused;
    if (caller_tick(&p->caller, p->waits > 0) && p->waits == 0 && w->time.now_ns >= p->next_ns) {
        if (number < SUBSCRIBERS)
            subscriber_tick(p);
        else if (!w->pubsub_clients->ends)
            say(p);
        else if (number == SUBSCRIBERS && !pubsub_clients_finished(w))
            say_last(p);
    }
    timeline_at(&w->time, w->time.now_ns + prng_range(&p->prng, NS_PER_MS, 20 * NS_PER_MS), on_tick,
                w, number, 0);
}

struct pubsub_clients *pubsub_clients_new(struct world *w)
{
    if (!w->plan->pubsub_clients) return NULL;

    struct pubsub_clients *all = mem_alloc_zeroed(&w->mem, sizeof *all);
    all->world = w;
    for (uint32_t i = 0; i < SUBSCRIBERS + SAYERS; i++) {
        struct speaker *p = &all->list[i];
        p->all = all;
        p->prng = prng_for(w->seed, PRNG_CLIENTS + 500 + i);
        p->last = hmap_new(&w->mem);
        p->caller = (struct caller_permissions){.world = w,
                                                .node = WORKLOAD_NODE + i,
                                                .target = i % w->plan->machines,
                                                .in = buf_new(&w->mem),
                                                .answered = answered,
                                                .gone = gone,
                                                .ctx = p};
    }
    return all;
}

void pubsub_clients_begin(struct world *w)
{
    for (uint32_t i = 0; i < SUBSCRIBERS + SAYERS && w->pubsub_clients != NULL; i++) {
        w->pubsub_clients->list[i].next_ns = w->time.now_ns + SETTLES_MS * NS_PER_MS;
        on_tick(w, i, 0);
    }
}

void pubsub_clients_finish(struct world *w)
{
    if (w->pubsub_clients != NULL) w->pubsub_clients->ends = true;
}

bool pubsub_clients_finished(struct world *w)
{
    return w->pubsub_clients == NULL || w->pubsub_clients->passed == w->plan->machines;
}
