/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for a keyspace with MIRROR yes (shard/mirror.h). Two imports apply
 * the same stream concurrently, and repeat a batch whose outcome is unknown. Batch n
 * increments two counters in different shards, and gives one of them an expiry time in the
 * past. Another client tries to write, and an operator promotes the mirror during the faults.
 *
 *  MR1  In batch n, both counters reach n. So no batch is lost or repeated, and the expired
 *       counter is kept.
 *  MR2  No batch that is sent after the promotion was acknowledged is applied.
 *  MR3  The client's writes fail until the promotion is requested, and do not get READONLY
 *       once it is acknowledged.
 *  MR4  MIRROR WRITTEN returns 0 until the promotion is requested, and more than 0 once a
 *       write of the client is acknowledged. */
#include <inttypes.h>
#include <stdio.h>

#include "resp/reply.h"
#include "sim/workloads/workload.h"

enum role { IMPORT_A, IMPORT_B, OPERATOR, WRITER, OBSERVER };
enum { BATCH_REPLIES = 6, TEXT_MAX = 64 };

struct import {
    enum { SETS_UP, READS, APPLIES } step;
    uint32_t marked_on; /* The connection on which CLIENT IMPORT has succeeded. */
    uint32_t replies_left;
    int64_t position;
    bool has_ended; /* A batch sent after the promotion has been refused. */
};

/* The times are 0 until the event has happened. */
struct mirror_run {
    struct import imports[2];
    bool is_created;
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
    char old[TEXT_MAX] = "\"\"";

    if (i->marked_on != m->caller.conns) i->step = SETS_UP;
    if (i->position > 0) snprintf(old, sizeof old, "%" PRId64, i->position);
    i->replies_left = i->step == APPLIES ? BATCH_REPLIES : 1;
    if (i->step == SETS_UP) workload_send(m, "CLIENT IMPORT ON");
    if (i->step == READS) workload_send(m, "MIRROR POSITION mirror:{a}position");
    if (i->step == APPLIES)
        workload_send(m,
                      "MULTI\r\nMIRROR ADVANCE mirror:{a}position %s %" PRId64
                      "\r\nINCR mirror:{a}\r\nINCR mirror:{b}\r\nPEXPIREAT mirror:{b} "
                      "1\r\nEXEC",
                      old, i->position + 1);
}

static void check_batch(struct workload_client *m, struct import *i, struct bytes reply)
{
    const struct mirror_run *r = m->run->state;
    struct world *w = m->run->world;
    char expected[2 * TEXT_MAX];

    i->position++;
    if (was_asked_after(m, r->promoted_ns))
        world_fail(w, "batch %" PRId64 " was applied after the promotion (MR2)",
                   i->position);
    snprintf(expected, sizeof expected,
             "*4\r\n+OK\r\n:%" PRId64 "\r\n:%" PRId64 "\r\n:1\r\n", i->position,
             i->position);
    if (!bytes_equal(reply, bytes_of_str(expected)))
        world_fail(w, "the counters of batch %" PRId64 " have other values (MR1)",
                   i->position);
}

static void import_told(struct workload_client *m, struct import *i, enum fate fate,
                        struct bytes reply)
{
    const struct mirror_run *r = m->run->state;

    m->waits = reply.len > 0 && --i->replies_left > 0;
    if (m->waits) return;
    if (i->step == APPLIES && reply_begins(reply, "-ERR")) i->step = READS;
    i->has_ended |= reply_begins(reply, "-READONLY") &&
                    was_asked_after(m, r->promoted_ns);
    if (fate != FATE_DONE) return;
    if (i->step == SETS_UP) i->marked_on = m->caller.conns;
    if (i->step == READS && !reply_begins(reply, "$0"))
        i->position = workload_counter_value(reply);
    if (i->step == APPLIES) check_batch(m, i, reply);
    i->step = APPLIES;
}

/* ---- all clients ---- */

static void operator_ask(struct workload_client *m, struct mirror_run *r)
{
    const struct world *w = m->run->world;
    const uint64_t after_ns = w->plan->faults_ms * MS_NS / 8 * (3 + w->seed % 4);

    if (!r->is_created) {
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

    if (m->run->ends && r->saw_written && r->imports[0].has_ended &&
        r->imports[1].has_ended)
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
        world_fail(m->run->world, "MIRROR WRITTEN wrongly returns %" PRId64 " (MR4)",
                   shards);
    r->saw_written |= shards > 0;
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct mirror_run *r = m->run->state;

    if (m->number <= IMPORT_B) import_told(m, &r->imports[m->number], fate, reply);
    if (m->number == WRITER) writer_told(m, fate, reply);
    if (fate != FATE_DONE) return;
    if (m->number == OBSERVER) observer_told(m, workload_counter_value(reply));
    if (m->number != OPERATOR) return;
    if (r->is_created) r->promoted_ns = m->run->world->time.now_ns;
    r->is_created = true;
}

const struct workload workload_mirror = {
    .state_bytes = sizeof(struct mirror_run),
    .ask = ask,
    .told = told,
    .pause_ms = 30,
    .expected_error = "-ERR the import's stored position",
    .stuck = "the mirror was not promoted, or accepts no writes",
};
