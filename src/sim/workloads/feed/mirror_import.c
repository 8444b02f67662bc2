/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for a keyspace with MIRROR yes (shard/mirror/mirror.h). Two imports apply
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

enum mirror_client_role { IMPORT_A, IMPORT_B, OPERATOR, WRITER, OBSERVER };
enum { BATCH_REPLIES = 7, TEXT_MAX = 64 };

struct importer {
    enum { STEP_SET_UP, STEP_READ_POSITION, STEP_APPLY, STEP_VERIFY } step;
    uint32_t import_conn; /* The connection on which CLIENT IMPORT has succeeded. */
    uint32_t replies_left;
    int64_t position;
    int64_t acknowledged; /* The last acknowledged batch when the request was sent. */
    bool has_ended;       /* A batch sent after the promotion has been refused. */
    bool has_verified;    /* The counters were read after all faults. */
};

/* The times are 0 until the event has happened. */
struct mirror_run {
    struct importer imports[2];
    bool is_created;
    int64_t acknowledged; /* The last batch that an import has seen succeed. */
    uint64_t promotion_sent_ns, promoted_ns, written_ns;
    bool saw_written;
};

static bool was_sent_after(const struct workload_client *client, uint64_t ns)
{
    return ns != 0 && client->conn.sent_ns > ns;
}

/* ---- the imports ---- */

static void send_import_request(struct workload_client *client, struct importer *importer)
{
    const struct mirror_run *r = client->run->state;
    char old[TEXT_MAX] = "\"\"";

    importer->acknowledged = r->acknowledged;
    if (importer->has_ended && client->run->is_finishing) importer->step = STEP_VERIFY;
    if (importer->import_conn != client->conn.n_conns) importer->step = STEP_SET_UP;
    if (importer->position > 0) snprintf(old, sizeof old, "%" PRId64, importer->position);
    importer->replies_left = importer->step == STEP_APPLY ? BATCH_REPLIES : 1;
    if (importer->step == STEP_SET_UP) workload_send(client, "CLIENT IMPORT ON");
    if (importer->step == STEP_READ_POSITION)
        workload_send(client, "MIRROR POSITION mirror:{a}position");
    if (importer->step == STEP_VERIFY) workload_send(client, "MGET mirror:{a} mirror:{b}kept");
    if (importer->step == STEP_APPLY)
        workload_send(client,
                      "MULTI\r\nMIRROR ADVANCE mirror:{a}position %s %" PRId64
                      "\r\nINCR mirror:{a}\r\nINCR mirror:{b}\r\nPEXPIREAT mirror:{b} "
                      "1\r\nINCR mirror:{b}kept\r\nEXEC",
                      old, importer->position + 1);
}

static void check_batch_reply(struct workload_client *client, struct importer *importer,
                              struct bytes reply)
{
    struct mirror_run *r = client->run->state;
    struct world *w = client->run->world;
    char expected[2 * TEXT_MAX];

    importer->position++;
    if (importer->position > r->acknowledged) r->acknowledged = importer->position;
    if (was_sent_after(client, r->promoted_ns))
        world_fail(w, "batch %" PRId64 " was applied after the promotion (MR2)",
                   importer->position);
    snprintf(expected, sizeof expected,
             "*5\r\n+OK\r\n:%" PRId64 "\r\n:%" PRId64 "\r\n:1\r\n:%" PRId64 "\r\n",
             importer->position, importer->position, importer->position);
    if (!bytes_equal(reply, bytes_of_str(expected)))
        world_fail(w, "the counters of batch %" PRId64 " have other values (MR1)",
                   importer->position);
}

static void check_import_position(struct workload_client *client, struct importer *importer,
                                  struct bytes reply)
{
    importer->position = bytes_start_with(reply, "$0") ? 0 : workload_parse_counter(reply);
    if (importer->position < importer->acknowledged)
        world_fail(client->run->world, "the acknowledged batch %" PRId64 " is lost (MR5)",
                   importer->acknowledged);
}

/* Checks the reply to the MGET, whose two elements must be equal. */
static void check_counters_equal(struct workload_client *client, struct importer *importer,
                                 struct bytes reply)
{
    const size_t head = strlen("*2\r\n"), len = (reply.len - head) / 2;
    const struct bytes first = {reply.at + head, len};

    if (bytes_equal(first, (struct bytes){first.at + len, reply.len - head - len}))
        check_import_position(client, importer, first);
    else
        world_fail(client->run->world, "the counters differ after the promotion (MR5)");
    importer->has_verified = true;
}

static void on_import_reply(struct workload_client *client, struct importer *importer,
                            enum op_outcome outcome, struct bytes reply)
{
    const struct mirror_run *r = client->run->state;

    client->is_waiting = reply.len > 0 && --importer->replies_left > 0;
    if (client->is_waiting) return;
    if (importer->step == STEP_APPLY && bytes_start_with(reply, "-ERR"))
        importer->step = STEP_READ_POSITION;
    importer->has_ended |= bytes_start_with(reply, "-READONLY") &&
                           was_sent_after(client, r->promoted_ns);
    if (outcome != OUTCOME_OK) return;
    if (importer->step == STEP_SET_UP) importer->import_conn = client->conn.n_conns;
    if (importer->step == STEP_READ_POSITION) check_import_position(client, importer, reply);
    if (importer->step == STEP_VERIFY) check_counters_equal(client, importer, reply);
    if (importer->step == STEP_APPLY) check_batch_reply(client, importer, reply);
    importer->step = STEP_APPLY;
}

/* ---- all clients ---- */

static void send_operator_request(struct workload_client *client, struct mirror_run *r)
{
    const struct world *w = client->run->world;
    const uint64_t after_ns = w->plan->faults_ms * NS_PER_MS / 8 * (3 + w->seed % 4);

    if (!r->is_created && client->run->workload == &workload_async_mirror) {
        workload_send(client, "KEYSPACE CREATE mirror MODE primary ACK async DURABILITY memory "
                              "READ leader SHARDS 4 MIRROR yes");
    } else if (!r->is_created) {
        workload_send(client, "KEYSPACE CREATE mirror MODE raft SHARDS %d MIRROR yes",
                      w->seed % 3 == 0 ? 1 : 2);
    } else if (r->promoted_ns == 0 && w->faults_began_ns != 0 &&
               w->time.now_ns > w->faults_began_ns + after_ns) {
        if (r->promotion_sent_ns == 0) r->promotion_sent_ns = w->time.now_ns;
        workload_send(client, "KEYSPACE ALTER mirror MIRROR no");
    }
}

static void send_next_request(struct workload_client *client)
{
    struct mirror_run *r = client->run->state;

    if (client->run->is_finishing && r->saw_written && r->imports[0].has_verified &&
        r->imports[1].has_verified)
        client->run->is_done = true;
    else if (client->index == OPERATOR)
        send_operator_request(client, r);
    else if (r->is_created && client->index == WRITER)
        workload_send(client, "SET mirror:client 1");
    else if (r->is_created && client->index == OBSERVER)
        workload_send(client, "MIRROR WRITTEN mirror");
    else if (r->is_created)
        send_import_request(client, &r->imports[client->index]);
}

static void on_writer_reply(struct workload_client *client, enum op_outcome outcome,
                            struct bytes reply)
{
    struct mirror_run *r = client->run->state;
    struct world *w = client->run->world;

    if (outcome == OUTCOME_OK && r->promotion_sent_ns == 0)
        world_fail(w, "a client has written to the mirror (MR3)");
    if (bytes_start_with(reply, "-READONLY") && was_sent_after(client, r->promoted_ns))
        world_fail(w, "a client got READONLY after the promotion (MR3)");
    if (outcome == OUTCOME_OK && r->written_ns == 0) r->written_ns = w->time.now_ns;
}

static void on_observer_reply(struct workload_client *client, int64_t shards)
{
    struct mirror_run *r = client->run->state;

    if (shards > 0 ? r->promotion_sent_ns == 0 : was_sent_after(client, r->written_ns))
        world_fail(client->run->world, "MIRROR WRITTEN wrongly returns %" PRId64 " (MR4)", shards);
    r->saw_written |= shards > 0;
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct mirror_run *r = client->run->state;

    /* "Shards that have not started" is an expected error, because a retried KEYSPACE CREATE does
     * not wait for the shards to start. */
    if (bytes_start_with(reply, "-ERR") &&
        !bytes_start_with(reply, "-ERR the import's stored position") &&
        !bytes_start_with(reply, "-ERR keyspace 'mirror' has shards that have not started"))
        world_fail(client->run->world, "workload client %u received an unexpected error: %.*s",
                   client->index, (int)reply.len - 2, (const char *)reply.at);
    if (client->index <= IMPORT_B)
        on_import_reply(client, &r->imports[client->index], outcome, reply);
    if (client->index == WRITER) on_writer_reply(client, outcome, reply);
    if (outcome != OUTCOME_OK) return;
    if (client->index == OBSERVER) on_observer_reply(client, workload_parse_counter(reply));
    if (client->index != OPERATOR) return;
    if (r->is_created) r->promoted_ns = client->run->world->time.now_ns;
    r->is_created = true;
}

#define MIRROR_WORKLOAD                                                                            \
    {                                                                                              \
        .state_bytes = sizeof(struct mirror_run),                                                  \
        .send_request = send_next_request,                                                         \
        .on_reply = on_reply,                                                                      \
        .pause_ms_max = 30,                                                                        \
        .expected_error = "-ERR",                                                                  \
        .timeout_message = "the mirror was not promoted, or accepts no writes",                    \
    }

const struct workload workload_mirror = MIRROR_WORKLOAD;
const struct workload workload_async_mirror = MIRROR_WORKLOAD;
