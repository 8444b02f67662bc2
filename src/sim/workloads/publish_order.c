/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) that checks that a pub/sub message is not delivered before the
 * publisher's earlier writes (src/route/publish.h). Publishers pipeline pairs of SET and
 * PUBLISH, where the message is the number in the key's name. A subscriber reads that key
 * as soon as the message arrives.
 *
 *   PO1  A subscriber that has received a message finds the key, unless the SET failed.
 *   PO2  The messages of one connection reach a subscriber's connection in order, and at most once. */
#include "base/text.h"
#include "resp/reply.h"
#include "sim/workloads/workload.h"

enum { PUBLISHERS = 3, PAIRS_MAX = 3, WRITES_MAX = 8000 };

/* One pair of SET and PUBLISH. */
struct pair {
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
    uint32_t replies_due;
};

struct subscriber {
    uint32_t subscribed_on; /* The connection on which SUBSCRIBE was sent. */
    /* Number of the SET and PUBLISH pair whose key the subscriber is reading, or 0. */
    uint32_t reading;
    /* For each publisher, the number in the last message that this subscriber received,
     * or 0. */
    uint32_t last[PUBLISHERS];
};

struct publish_order {
    /* Every SET and PUBLISH pair sent so far, indexed by the pair's number, starting at
     * 1. */
    struct pair pairs[WRITES_MAX + 1];
    uint32_t n_pairs;
    struct publisher publishers[PUBLISHERS];
    struct subscriber subscribers[WORKLOAD_CLIENTS - PUBLISHERS];
    bool created;
};

static void publish(struct workload_client *m, struct publish_order *all)
{
    const uint32_t n = (uint32_t)prng_range(&m->prng, 1, PAIRS_MAX);
    struct buf text = buf_new(&m->run->world->mem);

    check(all->n_pairs + n <= WRITES_MAX);
    all->publishers[m->number] = (struct publisher){all->n_pairs + 1, 2 * n};
    for (uint32_t i = 0; i < n; i++) {
        const uint32_t number = ++all->n_pairs;
        all->pairs[number] = (struct pair){.publisher = m->number, .connection = m->caller.conns};
        buf_putf(&text, "%sSET news:%u 1\r\nPUBLISH keys %u", i > 0 ? "\r\n" : "", number, number);
    }
    workload_send(m, "%.*s", (int)text.len, (const char *)text.at);
    buf_free(&text);
}

static void ask(struct workload_client *m)
{
    struct publish_order *all = m->run->state;

    if (!all->created) {
        if (m->number == 0) workload_send(m, "KEYSPACE CREATE news MODE raft SHARDS 2");
    } else if (m->number < PUBLISHERS) {
        /* While faults are injected, use only half of the array `pairs`. The other half
         * is reserved for publishing after the faults have ended. */
        if (all->n_pairs < (m->run->ends ? WRITES_MAX - PAIRS_MAX : WRITES_MAX / 2))
            publish(m, all);
    } else if (all->subscribers[m->number - PUBLISHERS].subscribed_on != m->caller.conns) {
        all->subscribers[m->number - PUBLISHERS] = (struct subscriber){
            .subscribed_on = m->caller.conns};
        /* Only HELLO has a reply. SUBSCRIBE is confirmed by a push message. */
        workload_send(m, "HELLO 3\r\nSUBSCRIBE keys");
    }
}

/* Checks that the subscriber found the key after receiving the message with this
 * `number`, if the key's SET succeeded (rule PO1 in the file header). The reply to SET
 * and the subscriber's read may arrive in either order, so both events call this
 * function. */
static void check_pair(struct workload_run *run, uint32_t number)
{
    const struct pair *p = &((const struct publish_order *)run->state)->pairs[number];

    if (p->acknowledged && p->missed)
        world_fail(run->world, "message %u arrived before its key could be read (PO1)", number);
}

static void pushed(struct workload_client *m, struct bytes message)
{
    struct publish_order *all = m->run->state;
    struct subscriber *s = &all->subscribers[m->number - PUBLISHERS];
    struct parsed_reply got;
    int64_t number;

    check(parse_reply(message, &got) == PARSED_WHOLE);
    if (!bytes_equal(got.parts[1].b, BYTES_OF("message"))) return;
    check(parse_i64(got.parts[3].b, &number) && number > 0 && number <= all->n_pairs);
    const struct pair *p = &all->pairs[number];
    uint32_t *last = &s->last[p->publisher];
    if (number <= *last && all->pairs[*last].connection == p->connection)
        world_fail(m->run->world, "message %d arrived after message %u (PO2)", (int)number, *last);
    *last = (uint32_t)number;
    if (m->waits) return;
    s->reading = *last;
    workload_send(m, "EXISTS news:%u", s->reading);
    m->run->world->report.marks[MARK_heard]++;
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct publish_order *all = m->run->state;

    if (!all->created) {
        all->created = fate == FATE_DONE;
    } else if (m->number < PUBLISHERS) {
        struct publisher *p = &all->publishers[m->number];
        if (p->replies_due-- % 2 == 0) {
            all->pairs[p->pair].acknowledged = fate == FATE_DONE;
            check_pair(m->run, p->pair++);
        }
        m->waits = p->replies_due > 0 && reply.len > 0;
    } else {
        struct subscriber *s = &all->subscribers[m->number - PUBLISHERS];
        if (fate == FATE_DONE && s->reading != 0) {
            all->pairs[s->reading].missed |= reply_begins(reply, ":0");
            check_pair(m->run, s->reading);
            m->run->done |= m->run->ends;
        }
        s->reading = 0;
    }
}

const struct workload workload_publish_order = {
    .state_bytes = sizeof(struct publish_order),
    .ask = ask,
    .told = told,
    .pushed = pushed,
    .pause_ms = 100,
    .stuck = "no message reaches a subscriber although all faults have ended",
};
