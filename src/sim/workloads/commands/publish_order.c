/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) that checks that a pub/sub message is not delivered before the
 * publisher's earlier writes (src/route/publish.h). Publishers pipeline pairs of SET and
 * PUBLISH, where the message is the number in the key's name. A subscriber reads that key
 * as soon as the message arrives.
 *
 *   PO1  A subscriber that has received a message finds the key, unless the SET failed.
 *   PO2  The messages of one connection reach a subscriber's connection in order, and at most
 *        once. */
#include "base/text.h"
#include "resp/reply.h"
#include "sim/workloads/workload.h"

enum { PUBLISHERS = 3, PAIRS_MAX = 3, WRITES_MAX = 8000 };

/* One pair of SET and PUBLISH. */
struct set_publish_pair {
    uint32_t publisher, connection;
    bool acknowledged; /* The SET has succeeded. */
    /* A subscriber received this PUBLISH message, and then did not find the key that the
     * preceding SET writes. */
    bool missed;
};

struct publisher {
    /* Number of the pipelined SET and PUBLISH pair whose SET gets its reply next. */
    uint32_t pair;
    /* Number of outstanding replies. SET and PUBLISH alternate, so an even number means
     * that the next reply is that of a SET. */
    uint32_t replies_left;
};

struct subscriber {
    uint32_t subscribed_on_conn; /* The connection on which SUBSCRIBE was sent. */
    /* Number of the SET and PUBLISH pair whose key the subscriber is reading, or 0. */
    uint32_t pair_being_read;
    /* For each publisher, the number in the last message that this subscriber received,
     * or 0. */
    uint32_t last_message[PUBLISHERS];
};

struct publish_order_state {
    /* Every SET and PUBLISH pair sent so far, indexed by the pair's number, starting at
     * 1. */
    struct set_publish_pair pairs[WRITES_MAX + 1];
    uint32_t n_pairs;
    struct publisher publishers[PUBLISHERS];
    struct subscriber subscribers[WORKLOAD_CLIENTS - PUBLISHERS];
    bool is_keyspace_created;
};

static void send_set_publish_pairs(struct workload_client *client, struct publish_order_state *all)
{
    const uint32_t n = (uint32_t)prng_range(&client->prng, 1, PAIRS_MAX);
    struct buf text = buf_new(&client->run->world->mem);

    check(all->n_pairs + n <= WRITES_MAX);
    all->publishers[client->index] = (struct publisher){all->n_pairs + 1, 2 * n};
    for (uint32_t i = 0; i < n; i++) {
        const uint32_t number = ++all->n_pairs;
        all->pairs[number] = (struct set_publish_pair){.publisher = client->index,
                                                       .connection = client->conn.n_conns};
        buf_putf(&text, "%sSET news:%u 1\r\nPUBLISH keys %u", i > 0 ? "\r\n" : "", number, number);
    }
    workload_send(client, "%.*s", (int)text.len, (const char *)text.at);
    buf_free(&text);
}

static void send_next_request(struct workload_client *client)
{
    struct publish_order_state *all = client->run->state;

    if (!all->is_keyspace_created) {
        if (client->index == 0) workload_send(client, "KEYSPACE CREATE news MODE raft SHARDS 2");
    } else if (client->index < PUBLISHERS) {
        /* While faults are injected, use only half of the array `pairs`. The other half
         * is reserved for publishing after the faults have ended. */
        if (all->n_pairs < (client->run->is_finishing ? WRITES_MAX - PAIRS_MAX : WRITES_MAX / 2))
            send_set_publish_pairs(client, all);
    } else if (all->subscribers[client->index - PUBLISHERS].subscribed_on_conn !=
               client->conn.n_conns) {
        all->subscribers[client->index - PUBLISHERS] = (struct subscriber){
            .subscribed_on_conn = client->conn.n_conns};
        /* Only HELLO has a reply. SUBSCRIBE is confirmed by a push message. */
        workload_send(client, "HELLO 3\r\nSUBSCRIBE keys");
    }
}

/* Checks that the subscriber found the key after receiving the message with this
 * `number`, if the key's SET succeeded (rule PO1 in the file header). The reply to SET
 * and the subscriber's read may arrive in either order, so both events call this
 * function. */
static void check_key_was_visible(struct workload_run *run, uint32_t number)
{
    const struct set_publish_pair *p =
        &((const struct publish_order_state *)run->state)->pairs[number];

    if (p->acknowledged && p->missed)
        world_fail(run->world, "message %u arrived before its key could be read (PO1)", number);
}

static void on_push_message(struct workload_client *client, struct bytes message)
{
    struct publish_order_state *all = client->run->state;
    struct subscriber *s = &all->subscribers[client->index - PUBLISHERS];
    struct parsed_reply parsed;
    int64_t number;

    check(parse_reply(message, &parsed) == PARSED_COMPLETE);
    if (!bytes_equal(parsed.parts[1].text, BYTES_OF("message"))) return;
    check(parse_i64(parsed.parts[3].text, &number) && number > 0 && number <= all->n_pairs);
    const struct set_publish_pair *p = &all->pairs[number];
    uint32_t *last = &s->last_message[p->publisher];
    if (number <= *last && all->pairs[*last].connection == p->connection)
        world_fail(client->run->world, "message %d arrived after message %u (PO2)", (int)number,
                   *last);
    *last = (uint32_t)number;
    if (client->is_waiting) return;
    s->pair_being_read = *last;
    workload_send(client, "EXISTS news:%u", s->pair_being_read);
    client->run->world->report.marks[MARK_pubsub_messages]++;
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct publish_order_state *all = client->run->state;

    if (!all->is_keyspace_created) {
        all->is_keyspace_created = outcome == OUTCOME_OK;
    } else if (client->index < PUBLISHERS) {
        struct publisher *p = &all->publishers[client->index];
        if (p->replies_left-- % 2 == 0) {
            all->pairs[p->pair].acknowledged = outcome == OUTCOME_OK;
            check_key_was_visible(client->run, p->pair++);
        }
        client->is_waiting = p->replies_left > 0 && reply.len > 0;
    } else {
        struct subscriber *s = &all->subscribers[client->index - PUBLISHERS];
        if (outcome == OUTCOME_OK && s->pair_being_read != 0) {
            all->pairs[s->pair_being_read].missed |= bytes_start_with(reply, ":0");
            check_key_was_visible(client->run, s->pair_being_read);
            client->run->is_done |= client->run->is_finishing;
        }
        s->pair_being_read = 0;
    }
}

const struct workload workload_publish_order = {
    .state_bytes = sizeof(struct publish_order_state),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .on_push = on_push_message,
    .pause_ms_max = 100,
    .timeout_message = "no message reaches a subscriber although all faults have ended",
};
