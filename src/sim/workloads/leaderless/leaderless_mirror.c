/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for a mirror of MODE multi or paxos (shard/multi/replication/site_mirror.h and
 * meta/mirror_claim.h). A client writes until an operator has set MIRROR yes. Two imports then take
 * over from each other, repeat writes whose outcome is unknown, and pause just before a write.
 * Step n deletes the key n - 1, and creates the key n. The workload's own state takes the place of
 * the journal of `sennit mirror`.
 *
 *    LM1  No client write that is sent after the acknowledgement of MIRROR yes succeeds.
 *    LM2  No replica ever has two numbered keys. So no step is lost, and no old write is applied
 *         after a later one or concurrently with it.
 *    LM3  In the quiet period a step succeeds, and reaches every server.
 *    LM4  In MODE multi, the import still sees a collection whose TTL has passed. */
#include <inttypes.h>
#include <stdio.h>

#include "data/collection/collection.h"
#include "data/effect.h"
#include "sim/workloads/workload.h"

enum role { IMPORT_A, IMPORT_B, OPERATOR, WRITER, OBSERVER };
enum { TEXT_MAX = 512, PAUSE_MS_MAX = 3000 };

struct importer {
    enum { SENT_SET_UP, SENT_CLAIM, SENT_WRITE, SENT_CHECK } sent;
    uint32_t import_conn; /* The connection on which CLIENT IMPORT has succeeded. */
    uint64_t session;     /* The importer owns the mirror while this is the latest session. */
    int64_t token;        /* 0 if a claim is needed. */
    uint32_t step;        /* The step that the importer has decided to write, or 0. */
};

struct leaderless_mirror {
    struct importer imports[2];
    uint64_t session;
    uint32_t n_steps;   /* The number of acknowledged steps. */
    uint64_t mirror_ns; /* When MIRROR yes was acknowledged, or 0. */
    bool has_final_step, has_checked_set;
    uint32_t final_servers; /* A bit for each server that has shown the final step. */
};

static bool is_multi(const struct world *w)
{
    return strstr(w->plan->policies[0], "multi") != NULL;
}

/* ---- the imports ---- */

static void encode_step(struct world *w, uint32_t step, struct buf *out)
{
    uint8_t member[PART_NAME_OFFSET + 1];
    struct effect e = {.kind = EFFECT_DELETE};
    char key[32];

    snprintf(key, sizeof key, "own:{0}n%u", step - 1);
    e.key = bytes_of_str(key);
    effect_encode(out, &e);
    snprintf(key, sizeof key, "own:{0}n%u", step);
    e = (struct effect){
        .kind = EFFECT_PUT, .type = ITEM_STRING, .key = bytes_of_str(key), .value = BYTES_OF("x")};
    effect_encode(out, &e);
    if (step > 1 || !is_multi(w)) return;
    e = (struct effect){.kind = EFFECT_PUT,
                        .type = ITEM_SET,
                        .key = BYTES_OF("own:{0}set"),
                        .field = tree_key_field_prefix(member, sizeof member, BYTES_OF("x"))};
    effect_encode(out, &e);
    effect_encode(out, &(struct effect){.kind = EFFECT_EXPIRY, .key = e.key, .expires_at_ms = 1});
}

static void send_step(struct workload_client *client, struct importer *importer)
{
    struct buf effects = buf_new(&client->run->world->mem);
    char text[TEXT_MAX];

    encode_step(client->run->world, importer->step, &effects);
    check(4 * effects.len < sizeof text);
    for (size_t i = 0; i < effects.len; i++)
        snprintf(text + 4 * i, 5, "\\x%02x", effects.at[i]);
    buf_free(&effects);
    importer->sent = SENT_WRITE;
    workload_send(client, "MIRROR WRITE own:{0} \"%s\" %" PRId64, text, importer->token);
}

/* Returns whether the plan's one long partition has yet to begin. Until then the first importer
 * writes alone and without pauses, so that the partition can interrupt its writes. */
static bool awaits_partition(const struct workload_run *run)
{
    return strcmp(run->world->plan->name, "mirror-multi-cut") == 0 && !run->is_finishing &&
           run->world->report.marks[MARK_links_cut] == 0;
}

/* Decides on the next step, if the importer owns the mirror or takes it over. */
static void plan_step(struct workload_client *client, struct importer *importer)
{
    struct leaderless_mirror *r = client->run->state;
    const bool is_calm = client->run->is_finishing || awaits_partition(client->run);

    if (importer->session != r->session || r->session == 0) {
        if (is_calm ? client->index != IMPORT_A : !prng_chance(&client->prng, 15)) return;
        importer->session = ++r->session;
        importer->token = 0;
    }
    if (importer->token == 0) {
        importer->sent = SENT_CLAIM;
        workload_send(client, "MIRROR CLAIM own");
        return;
    }
    importer->step = r->n_steps + 1;
    if (!is_calm && prng_chance(&client->prng, 20))
        client->next_ns = client->run->world->time.now_ns +
                          prng_below(&client->prng, PAUSE_MS_MAX * NS_PER_MS);
    else
        send_step(client, importer);
}

static void send_import_request(struct workload_client *client, struct importer *importer)
{
    const struct leaderless_mirror *r = client->run->state;

    if (importer->import_conn != client->conn.n_conns) {
        importer->sent = SENT_SET_UP;
        workload_send(client, "CLIENT IMPORT ON");
    } else if (importer->step != 0) {
        send_step(client, importer);
    } else if (!r->has_final_step) {
        plan_step(client, importer);
    } else if (!r->has_checked_set && r->final_servers != 0) {
        importer->sent = SENT_CHECK;
        workload_send(client, "SADD own:{0}set x");
    }
}

static void on_import_reply(struct workload_client *client, struct importer *importer,
                            enum op_outcome outcome, struct bytes reply)
{
    struct leaderless_mirror *r = client->run->state;
    struct world *w = client->run->world;
    const bool is_ok = outcome == OUTCOME_OK;

    if (importer->sent == SENT_SET_UP && is_ok) importer->import_conn = client->conn.n_conns;
    if (importer->sent == SENT_CLAIM && is_ok) importer->token = workload_parse_counter(reply);
    if (importer->sent == SENT_CHECK && is_ok) {
        if (is_multi(w) && workload_parse_counter(reply) != 0)
            world_fail(w, "the expired collection is gone (LM4)");
        r->has_checked_set = true;
    }
    if (importer->sent != SENT_WRITE) return;
    w->report.marks[MARK_mirror_fenced_writes] += bytes_start_with(reply, "-ERR the token");
    if (is_ok && importer->session == r->session) {
        r->n_steps = importer->step;
        r->has_final_step = client->run->is_finishing && client->index == IMPORT_A;
        w->report.marks[MARK_mirror_steps]++;
    }
    if (!is_ok) importer->token = 0;
    importer->step = 0;
}

/* ---- the other clients ---- */

static void on_observer_reply(struct workload_client *client, struct bytes reply)
{
    struct leaderless_mirror *r = client->run->state;
    char expected[32];

    if (!bytes_start_with(reply, "*0\r") && !bytes_start_with(reply, "*1\r"))
        world_fail(client->run->world, "server s%u has several numbered keys (LM2)",
                   client->conn.target + 1);
    const size_t len = (size_t)snprintf(expected, sizeof expected, "n%u\r\n", r->n_steps);
    if (r->has_final_step && reply.len > len &&
        memcmp(reply.at + reply.len - len, expected, len) == 0)
        r->final_servers |= 1u << client->conn.target;
}

/* In some runs, all servers crash after MIRROR yes, before they have a checkpoint of the new
 * metadata. */
static bool crashes_after_change(const struct workload_run *run)
{
    return run->world->seed % 4 == 0 && !run->is_finishing;
}

static void send_mirror_change(struct workload_client *client)
{
    struct world *w = client->run->world;

    for (uint32_t i = 0; crashes_after_change(client->run) && i < w->plan->machines; i++)
        w->machines[i].engine_stalled_until_ns = w->time.now_ns + NS_PER_SEC;
    workload_send(client, "KEYSPACE ALTER own MIRROR yes");
}

static void restart_running_servers(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct world *w = ctx;

    (void)unused;
    (void)unused_too;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        w->machines[i].engine_stalled_until_ns = 0;
        if (w->machines[i].process == NULL) continue;
        world_kill_server(w, i, false);
        world_start_server(w, i);
    }
}

/* Runs a client that moves from server to server. */
static void send_roaming_request(struct workload_client *client, const char *command)
{
    if (prng_chance(&client->prng, 200)) {
        client->conn.target = (uint32_t)prng_below(&client->prng,
                                                   client->run->world->plan->machines);
        sim_conn_disconnect(&client->conn);
    } else {
        workload_send(client, "%s", command);
    }
}

static void send_request(struct workload_client *client)
{
    struct leaderless_mirror *r = client->run->state;
    const struct world *w = client->run->world;
    const bool all_servers_agree = r->final_servers + 1 == 1u << w->plan->machines;

    client->run->is_done = all_servers_agree && r->has_checked_set;
    if (client->run->is_done || w->faults_began_ns == 0) return;
    if (client->index == WRITER) send_roaming_request(client, "SET own:{0}client 1");
    if (client->index == OBSERVER) send_roaming_request(client, "KEYS own:{0}n*");
    if (client->index == OPERATOR && r->mirror_ns == 0 &&
        w->time.now_ns > w->faults_began_ns + w->seed % 2 * w->plan->faults_ms * NS_PER_MS / 4)
        send_mirror_change(client);
    if (client->index <= IMPORT_B && r->mirror_ns != 0)
        send_import_request(client, &r->imports[client->index]);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct leaderless_mirror *r = client->run->state;
    struct world *w = client->run->world;

    if (client->index <= IMPORT_B)
        on_import_reply(client, &r->imports[client->index], outcome, reply);
    if (outcome != OUTCOME_OK) return;
    if (client->index == OPERATOR) r->mirror_ns = w->time.now_ns;
    if (client->index == OPERATOR && crashes_after_change(client->run))
        timeline_schedule(&w->time, w->time.now_ns, restart_running_servers, w, 0, 0);
    if (client->index == OBSERVER) on_observer_reply(client, reply);
    if (client->index == WRITER && r->mirror_ns != 0 && client->conn.sent_ns > r->mirror_ns)
        world_fail(w, "a client has written to the mirror at s%u (LM1)", client->conn.target + 1);
}

const struct workload workload_leaderless_mirror = {
    .state_bytes = sizeof(struct leaderless_mirror),
    .send_request = send_request,
    .on_reply = on_reply,
    .pause_ms_max = 10,
    .owns_keyspace = true,
    .expected_error = "-ERR the token",
    .timeout_message = "the mirror accepts no write, or a server lacks the last one (LM3)",
};
