/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for a keyspace with MIRROR yes (shard/mirror.h). Two imports apply
 * the same stream concurrently, and repeat a batch whose outcome is unknown. Batch n
 * increments three counters, and gives one of them an expiry time in the past. The other two
 * are in different shards. Another client tries to write, and an operator promotes the
 * mirror during the faults.
 *
 *  MR1  In batch n, all counters reach n. So no batch is lost or repeated, and the expired
 *       counter is kept.
 *  MR2  No batch that is sent after the promotion was acknowledged is applied.
 *  MR3  The client's writes fail until the promotion is requested, and do not get READONLY
 *       once it is acknowledged.
 *  MR4  MIRROR WRITTEN returns 0 until the promotion is requested, and more than 0 once a
 *       write of the client is acknowledged.
 *  MR5  The position includes every acknowledged batch. After the promotion, the two
 *       counters without a TTL are equal, and include every acknowledged batch. */
#include <inttypes.h>
#include <stdio.h>

#include "resp/reply.h"
#include "sim/workloads/workload.h"

enum role { IMPORT_A, IMPORT_B, OPERATOR, WRITER, OBSERVER };
enum { BATCH_REPLIES = 7, TEXT_MAX = 64 };

struct import {
    enum { SETS_UP, READS, APPLIES, VERIFIES } step;
    uint32_t marked_on; /* The connection on which CLIENT IMPORT has succeeded. */
    uint32_t replies_left;
    int64_t position;
    int64_t acknowledged; /* mirror_run.acknowledged when the request was sent. */
    bool has_ended;       /* A batch sent after the promotion has been refused. */
    bool has_verified;    /* The counters were read after all faults. */
};

/* The times are 0 until the event has happened. */
struct mirror_run {
    struct import imports[2];
    bool is_created;
    int64_t acknowledged; /* The last batch that an import has seen succeed. */
    uint64_t promotion_asked_ns, promoted_ns, written_ns;
    bool saw_written;
};

static bool was_asked_after(const struct workload_client *m, uint64_t ns)
{
    return ns != 0 && m->caller.asked_ns > ns;
}

/* ---- the imports ---- */

static void import_ask(struct workload_client *m, struct import *i)
{
    const struct mirror_run *r = m->run->state;
    char old[TEXT_MAX] = "\"\"";

    i->acknowledged = r->acknowledged;
    if (i->has_ended && m->run->ends) i->step = VERIFIES;
    if (i->marked_on != m->caller.conns) i->step = SETS_UP;
    if (i->position > 0) snprintf(old, sizeof old, "%" PRId64, i->position);
    i->replies_left = i->step == APPLIES ? BATCH_REPLIES : 1;
    if (i->step == SETS_UP) workload_send(m, "CLIENT IMPORT ON");
    if (i->step == READS) workload_send(m, "MIRROR POSITION mirror:{a}position");
    if (i->step == VERIFIES) workload_send(m, "MGET mirror:{a} mirror:{b}kept");
    if (i->step == APPLIES)
        workload_send(m,
                      "MULTI\r\nMIRROR ADVANCE mirror:{a}position %s %" PRId64
                      "\r\nINCR mirror:{a}\r\nINCR mirror:{b}\r\nPEXPIREAT mirror:{b} "
                      "1\r\nINCR mirror:{b}kept\r\nEXEC",
                      old, i->position + 1);
}

static void check_batch(struct workload_client *m, struct import *i, struct bytes reply)
{
    struct mirror_run *r = m->run->state;
    struct world *w = m->run->world;
    char expected[2 * TEXT_MAX];

    i->position++;
    if (i->position > r->acknowledged) r->acknowledged = i->position;
    if (was_asked_after(m, r->promoted_ns))
        world_fail(w, "batch %" PRId64 " was applied after the promotion (MR2)", i->position);
    snprintf(expected, sizeof expected,
             "*5\r\n+OK\r\n:%" PRId64 "\r\n:%" PRId64 "\r\n:1\r\n:%" PRId64 "\r\n", i->position,
             i->position, i->position);
    if (!bytes_equal(reply, bytes_of_str(expected)))
        world_fail(w, "the counters of batch %" PRId64 " have other values (MR1)", i->position);
}

static void check_position(struct workload_client *m, struct import *i, struct bytes reply)
{
    i->position = reply_begins(reply, "$0") ? 0 : workload_counter_value(reply);
    if (i->position < i->acknowledged)
        world_fail(m->run->world, "the acknowledged batch %" PRId64 " is lost (MR5)",
                   i->acknowledged);
}

/* Checks the reply to the MGET, whose two elements must be equal. */
static void check_counters(struct workload_client *m, struct import *i, struct bytes reply)
{
    const size_t head = strlen("*2\r\n"), len = (reply.len - head) / 2;
    const struct bytes first = {reply.at + head, len};

    if (bytes_equal(first, (struct bytes){first.at + len, reply.len - head - len}))
        check_position(m, i, first);
    else
        world_fail(m->run->world, "the counters differ after the promotion (MR5)");
    i->has_verified = true;
}

static void import_told(struct workload_client *m, struct import *i, enum fate fate,
                        struct bytes reply)
{
    const struct mirror_run *r = m->run->state;

    m->waits = reply.len > 0 && --i->replies_left > 0;
    if (m->waits) return;
    if (i->step == APPLIES && reply_begins(reply, "-ERR")) i->step = READS;
    i->has_ended |= reply_begins(reply, "-READONLY") && was_asked_after(m, r->promoted_ns);
    if (fate != FATE_DONE) return;
    if (i->step == SETS_UP) i->marked_on = m->caller.conns;
    if (i->step == READS) check_position(m, i, reply);
    if (i->step == VERIFIES) check_counters(m, i, reply);
    if (i->step == APPLIES) check_batch(m, i, reply);
    i->step = APPLIES;
}

/* ---- all clients ---- */

static void operator_ask(struct workload_client *m, struct mirror_run *r)
{
    const struct world *w = m->run->world;
    const uint64_t after_ns = w->plan->faults_ms * NS_PER_MS / 8 * (3 + w->seed % 4);

    if (!r->is_created && m->run->workload == &workload_async_mirror) {
        workload_send(m, "KEYSPACE CREATE mirror MODE primary ACK async DURABILITY memory "
                         "READ leader SHARDS 4 MIRROR yes");
    } else if (!r->is_created) {
        workload_send(m, "KEYSPACE CREATE mirror MODE raft SHARDS %d MIRROR yes",
                      w->seed % 3 == 0 ? 1 : 2);
    } else if (r->promoted_ns == 0 && w->faults_began_ns != 0 &&
               w->time.now_ns > w->faults_began_ns + after_ns) {
        if (r->promotion_asked_ns == 0) r->promotion_asked_ns = w->time.now_ns;
        workload_send(m, "KEYSPACE ALTER mirror MIRROR no");
    }
}

static void ask(struct workload_client *m)
{
    struct mirror_run *r = m->run->state;

    if (m->run->ends && r->saw_written && r->imports[0].has_verified && r->imports[1].has_verified)
        m->run->done = true;
    else if (m->number == OPERATOR)
        operator_ask(m, r);
    else if (r->is_created && m->number == WRITER)
        workload_send(m, "SET mirror:client 1");
    else if (r->is_created && m->number == OBSERVER)
        workload_send(m, "MIRROR WRITTEN mirror");
    else if (r->is_created)
        import_ask(m, &r->imports[m->number]);
}

static void writer_told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct mirror_run *r = m->run->state;
    struct world *w = m->run->world;

    if (fate == FATE_DONE && r->promotion_asked_ns == 0)
        world_fail(w, "a client has written to the mirror (MR3)");
    if (reply_begins(reply, "-READONLY") && was_asked_after(m, r->promoted_ns))
        world_fail(w, "a client got READONLY after the promotion (MR3)");
    if (fate == FATE_DONE && r->written_ns == 0) r->written_ns = w->time.now_ns;
}

static void observer_told(struct workload_client *m, int64_t shards)
{
    struct mirror_run *r = m->run->state;

    if (shards > 0 ? r->promotion_asked_ns == 0 : was_asked_after(m, r->written_ns))
        world_fail(m->run->world, "MIRROR WRITTEN wrongly returns %" PRId64 " (MR4)", shards);
    r->saw_written |= shards > 0;
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct mirror_run *r = m->run->state;

    /* A repeated KEYSPACE CREATE does not wait until the shards have started. */
    if (reply_begins(reply, "-ERR") && !reply_begins(reply, "-ERR the import's stored position") &&
        !reply_begins(reply, "-ERR keyspace 'mirror' has shards that have not started"))
        world_fail(m->run->world, "workload client %u received an unexpected error: %.*s",
                   m->number, (int)reply.len - 2, (const char *)reply.at);
    if (m->number <= IMPORT_B) import_told(m, &r->imports[m->number], fate, reply);
    if (m->number == WRITER) writer_told(m, fate, reply);
    if (fate != FATE_DONE) return;
    if (m->number == OBSERVER) observer_told(m, workload_counter_value(reply));
    if (m->number != OPERATOR) return;
    if (r->is_created) r->promoted_ns = m->run->world->time.now_ns;
    r->is_created = true;
}

#define MIRROR_WORKLOAD                                                                            \
    {                                                                                              \
        .state_bytes = sizeof(struct mirror_run), .ask = ask, .told = told, .pause_ms = 30,        \
        .expected_error = "-ERR", .stuck = "the mirror was not promoted, or accepts no writes",    \
    }

const struct workload workload_mirror = MIRROR_WORKLOAD;
const struct workload workload_async_mirror = MIRROR_WORKLOAD;
