/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the pub/sub workload and the checks. See pubsub.h. */
#include "sim/workloads/commands/pubsub.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "sim/workloads/sim_conn.h"

enum {
    SUBSCRIBERS = 3,
    PUBLISHERS = 2,
    PIPELINE_MAX = 5,
    PAYLOAD_MAX = 40,
    /* The clients wait this long before their first request. Servers repeat their peer
     * handshake when the whole cluster supports a newer feature level, and the test
     * should start after that. */
    START_DELAY_MS = 5000,
};

/* A subscriber or a publisher. */
struct pubsub_client {
    struct pubsub_clients *all;
    struct prng prng;
    struct sim_conn conn;
    uint32_t replies_left;
    uint64_t next_ns;
    /* Only subscribers use the fields from here to `final_seq`. */
    bool is_subscribed, uses_pattern;
    /* For each publisher connection, 1 + the number of the last message that this
     * subscriber received from that connection. Used to detect duplicates and
     * reordering. */
    struct hmap last_seq_by_conn;
    /* For each publisher, the number of the next message that must arrive. Messages that were
     * published before the reply to SUBSCRIBE may arrive too, with gaps. */
    uint32_t next_seq[PUBLISHERS];
    /* Number of the last message received in the final check, after the faults have
     * ended. */
    uint32_t final_seq;
    /* For a publisher, the number of messages published on this connection. */
    uint32_t n_published;
};

struct pubsub_clients {
    struct world *world;
    struct pubsub_client list[SUBSCRIBERS + PUBLISHERS];
    bool is_finishing;
    /* Number of the newest message published in the final check, after the faults have
     * ended. */
    uint32_t final_seq;
    /* The subscriber count that PUBLISH returned for the newest message of the final
     * check, which runs after the faults have ended. */
    int64_t n_final_receivers;
    /* Number of servers through which the final check has published a message that
     * reached all subscribers. */
    uint32_t n_servers_checked;
};

static bool is_fault_free(const struct pubsub_clients *all)
{
    return plan_is_fault_free(all->world->plan);
}

static uint32_t client_index(const struct pubsub_client *p)
{
    return (uint32_t)(p - p->all->list);
}

/* ---- subscribers ---- */

static void check_message_order(struct pubsub_client *p, uint32_t publisher, uint32_t conn,
                                uint32_t n)
{
    struct world *w = p->all->world;
    const uint64_t key = (uint64_t)publisher << 32 | conn;
    const uintptr_t last = (uintptr_t)hmap_find(&p->last_seq_by_conn, key);
    uint32_t *next_seq = &p->next_seq[publisher];

    if (last > n)
        world_fail(w,
                   "subscriber %u receives message %" PRIu32 " of publisher %" PRIu32 " after "
                   "message %" PRIuPTR " (H1)",
                   client_index(p), n, publisher, last - 1);
    /* NOLINT: the map stores pointers, so the number is cast to a pointer that is never
     * dereferenced. */
    hmap_put(&p->last_seq_by_conn, key, (void *)((uintptr_t)n + 1));
    if (is_fault_free(p->all) && n > *next_seq)
        world_fail(w, "subscriber %u missed message %" PRIu32 " of publisher %" PRIu32 " (H2)",
                   client_index(p), *next_seq, publisher);
    if (n >= *next_seq) *next_seq = n + 1;
    w->report.marks[MARK_pubsub_messages]++;
}

static void on_message(struct pubsub_client *p, struct bytes message)
{
    char text[PAYLOAD_MAX] = "";
    char *at = text;

    check(message.len < sizeof text);
    memcpy(text, message.at, message.len);
    const uint32_t publisher = (uint32_t)strtoul(at, &at, 10);
    const uint32_t conn = (uint32_t)strtoul(at + 1, &at, 10);
    const uint32_t n = (uint32_t)strtoul(at + 1, NULL, 10);
    check(publisher <= PUBLISHERS);
    if (publisher == PUBLISHERS)
        p->final_seq = n;
    else
        check_message_order(p, publisher, conn, n);
}

static void on_subscriber_reply(struct pubsub_client *p, const struct parsed_reply *reply)
{
    const struct bytes kind = reply->parts[1].text;

    if (bytes_equal(kind, BYTES_OF("message"))) {
        on_message(p, reply->parts[3].text);
        return;
    }
    if (bytes_equal(kind, BYTES_OF("pmessage"))) {
        on_message(p, reply->parts[4].text);
        return;
    }
    if (reply->parts[0].type != '*' || p->replies_left == 0)
        world_fail(p->all->world, "subscriber %u received an unexpected reply", client_index(p));
    p->replies_left--;
    if (bytes_equal(kind, BYTES_OF("pong"))) return;
    /* The first element of the reply is "subscribe" or "unsubscribe", or "psubscribe" or
     * "punsubscribe" for a pattern. The letter after the optional "p" is therefore "s" if
     * the client is now subscribed. */
    p->is_subscribed = kind.at[p->uses_pattern] == 's';
    for (uint32_t i = 0; i < PUBLISHERS; i++)
        p->next_seq[i] = p->all->list[SUBSCRIBERS + i].n_published;
    p->next_ns = p->all->world->time.now_ns + prng_below(&p->prng, 300 * NS_PER_MS);
}

static void subscriber_tick(struct pubsub_client *p)
{
    /* After the faults have ended, a subscriber stays subscribed, and sends PING to
     * detect a connection that broke unnoticed. */
    if (p->is_subscribed && p->all->is_finishing) {
        p->next_ns = p->all->world->time.now_ns + NS_PER_SEC;
        p->replies_left = 1;
        sim_conn_send(&p->conn, "PING\r\n");
        return;
    }
    if (!p->is_subscribed) p->uses_pattern = prng_chance(&p->prng, 300);
    char text[40];
    snprintf(text, sizeof text, "%s%sSUBSCRIBE news%s\r\n", p->uses_pattern ? "P" : "",
             p->is_subscribed ? "UN" : "", p->uses_pattern ? "*" : "");
    p->replies_left = 1;
    sim_conn_send(&p->conn, text);
}

/* ---- publishers ---- */

static void publish_messages(struct pubsub_client *p)
{
    char text[PIPELINE_MAX * 80];
    size_t len = 0;

    p->replies_left = (uint32_t)prng_range(&p->prng, 1, PIPELINE_MAX);
    for (uint32_t i = 0; i < p->replies_left; i++)
        len += (size_t)snprintf(text + len, sizeof text - len,
                                "PUBLISH news %" PRIu32 ".%" PRIu32 ".%" PRIu32 "\r\n",
                                client_index(p) - SUBSCRIBERS, p->conn.n_conns, p->n_published++);
    sim_conn_send(&p->conn, text);
}

static bool all_received_final_message(const struct pubsub_clients *all)
{
    for (uint32_t i = 0; i < SUBSCRIBERS; i++)
        if (all->list[i].final_seq != all->final_seq || !all->list[i].is_subscribed) return false;
    return all->n_final_receivers == SUBSCRIBERS;
}

/* Checks that a message from any server reaches all subscribers (rule H3 in pubsub.h).
 * Publishes through one server until that happens, and then moves to the next server. */
static void publish_final_message(struct pubsub_client *p)
{
    struct pubsub_clients *all = p->all;
    char text[80];

    if (all->final_seq > 0 && all_received_final_message(all)) {
        all->n_servers_checked++;
        /* Advance to a message number that no subscriber has received. all_received_final_message()
         * then stays false until a message published through the next server arrives. */
        all->final_seq++;
        sim_conn_select_next_server(&p->conn);
        sim_conn_disconnect(&p->conn);
        return;
    }
    snprintf(text, sizeof text, "PUBLISH news %u.0.%" PRIu32 "\r\n", PUBLISHERS, ++all->final_seq);
    p->replies_left = 1;
    sim_conn_send(&p->conn, text);
}

static void on_publisher_reply(struct pubsub_client *p, const struct parsed_reply *reply)
{
    struct pubsub_clients *all = p->all;
    const uint64_t pause_ns_max = all->is_finishing ? 200 * NS_PER_MS : 20 * NS_PER_MS;

    if (reply->parts[0].type != ':')
        world_fail(all->world, "PUBLISH returned %.*s", (int)reply->parts[0].text.len,
                   (const char *)reply->parts[0].text.at);
    if (all->is_finishing) all->n_final_receivers = reply->parts[0].n;
    if (all->is_finishing)
        world_log(all->world, "     s%u has sent message %" PRIu32 " to %" PRId64 " clients",
                  p->conn.target + 1, all->final_seq, all->n_final_receivers);
    if (--p->replies_left == 0)
        p->next_ns = all->world->time.now_ns + prng_range(&p->prng, pause_ns_max / 2, pause_ns_max);
}

/* ---- connections and timers ---- */

static void on_reply(void *ctx, const struct parsed_reply *reply)
{
    struct pubsub_client *p = ctx;

    if (client_index(p) < SUBSCRIBERS)
        on_subscriber_reply(p, reply);
    else
        on_publisher_reply(p, reply);
}

static void on_disconnect(void *ctx)
{
    struct pubsub_client *p = ctx;

    p->is_subscribed = false;
    p->replies_left = p->n_published = 0;
    /* Reset the check for duplicates. After the client reconnects, the new server may
     * deliver messages that the old server has already delivered. */
    hmap_free(&p->last_seq_by_conn);
}

static void on_tick(void *ctx, uint64_t number, uint64_t unused)
{
    struct world *w = ctx;
    struct pubsub_client *p = &w->pubsub_clients->list[number];

    (void)unused;
    if (sim_conn_ensure_connected(&p->conn, p->replies_left > 0) && p->replies_left == 0 &&
        w->time.now_ns >= p->next_ns) {
        if (number < SUBSCRIBERS)
            subscriber_tick(p);
        else if (!w->pubsub_clients->is_finishing)
            publish_messages(p);
        else if (number == SUBSCRIBERS && !pubsub_clients_finished(w))
            publish_final_message(p);
    }
    timeline_schedule(&w->time, w->time.now_ns + prng_range(&p->prng, NS_PER_MS, 20 * NS_PER_MS),
                      on_tick, w, number, 0);
}

struct pubsub_clients *pubsub_clients_new(struct world *w)
{
    if (!w->plan->pubsub_clients) return NULL;

    struct pubsub_clients *all = mem_alloc_zeroed(&w->mem, sizeof *all);
    all->world = w;
    for (uint32_t i = 0; i < SUBSCRIBERS + PUBLISHERS; i++) {
        struct pubsub_client *p = &all->list[i];
        p->all = all;
        p->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 500 + i);
        p->last_seq_by_conn = hmap_new(&w->mem);
        p->conn = sim_conn_new(w, WORKLOAD_NODE + i, i % w->plan->machines, on_disconnect, p);
        p->conn.on_parsed_reply = on_reply;
    }
    return all;
}

void pubsub_clients_begin(struct world *w)
{
    for (uint32_t i = 0; i < SUBSCRIBERS + PUBLISHERS && w->pubsub_clients != NULL; i++) {
        w->pubsub_clients->list[i].next_ns = w->time.now_ns + START_DELAY_MS * NS_PER_MS;
        on_tick(w, i, 0);
    }
}

void pubsub_clients_finish(struct world *w)
{
    if (w->pubsub_clients != NULL) w->pubsub_clients->is_finishing = true;
}

bool pubsub_clients_finished(struct world *w)
{
    return w->pubsub_clients == NULL || w->pubsub_clients->n_servers_checked == w->plan->machines;
}
