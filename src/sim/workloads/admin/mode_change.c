/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for the keyspace "own" while the operator (reshard_operator.h) takes it
 * through all twelve changes of mode. Each client has one "counter" of each data type, which a
 * write increases by 1. All clients also increment one shared counter. A client sends pipelines,
 * and moves between the servers with a session token.
 *
 *    MC1  Counters are exact. A counter includes every acknowledged write once, and no write that
 *         failed. Each write with an unknown outcome counts at most once.
 *    MC2  In a session, a read includes the session's writes and never goes back in time. The
 *         session gets LOST only after a fault that can lose writes.
 *    MC3  Without faults, no client receives an error, and WAIT reaches another replica.
 *    MC4  Without faults, a client waits at most PAUSE_MS_MAX for its next reply.
 *
 * In the plan `swarm`, the workload uses the keyspace "modes", which adopts the counters and
 * changes its mode at random. */
#include <inttypes.h>
#include <stdio.h>

#include "resp/reply.h"
#include "sim/checkers/reshard_check.h"
#include "sim/exemption.h"
#include "sim/workloads/workload.h"

enum { WRITES_MAX = 4, PIPELINE_MAX = WRITES_MAX + 4, TOKEN_MAX = 1600 };
enum { PAUSE_MS_MAX = 250, PAUSE_ROUND_TRIPS = 32 };
enum counter_type { STRING, HASH, SORTED_SET, LIST, SET, SHARED, COUNTER_TYPES };

/* The commands of each counter. The arguments that follow the key of a write may be a prefix, to
 * which the workload appends a unique number. */
static const struct {
    const char *write, *write_args, *read, *read_args;
    bool needs_number;
} commands[COUNTER_TYPES] = {
    [STRING] = {"INCR", "", "GET", "", false},
    [HASH] = {"HINCRBY", " field 1", "HGET", " field", false},
    [SORTED_SET] = {"ZINCRBY", " 1 member", "ZSCORE", " member", false},
    [LIST] = {"RPUSH", " e", "LLEN", "", true},
    [SET] = {"SADD", " e", "SCARD", "", true},
    [SHARED] = {"INCR", "", "GET", "", false},
};

struct counter {
    int64_t n_acknowledged; /* Omits the writes that a fault may have lost. */
    int64_t n_possible;     /* The writes that were sent and have not failed. */
    /* The lowest value that the session may read now, and after it resumes from its token. */
    int64_t session_min, token_min;
};

struct sent_command {
    enum { SENT_WRITE, SENT_READ, SENT_FINAL_READ, SENT_WAIT, SENT_RESUME, SENT_TOKEN } kind;
    enum counter_type type;
};

struct session {
    struct counter counters[SHARED];
    struct sent_command pipeline[PIPELINE_MAX];
    uint32_t n_sent, n_replies;
    uint64_t began_ns, waiting_since_ns;
    uint64_t sent_ns; /* When the pipeline was sent. */
    char token[TOKEN_MAX];
    bool is_lost;        /* The session has received LOST. */
    uint32_t n_verified; /* The counters that have passed their final read. */
};

struct mode_change {
    struct session sessions[WORKLOAD_CLIENTS];
    struct counter shared;
    uint32_t next_number;
    uint64_t n_power_cuts;
    uint64_t loss_ns; /* When a fault may last have lost acknowledged writes, or 0. */
};

static struct session *session_of(const struct workload_client *client)
{
    return &((struct mode_change *)client->run->state)->sessions[client->index];
}

static struct counter *counter_of(const struct workload_client *client, enum counter_type type)
{
    struct mode_change *all = client->run->state;

    return type == SHARED ? &all->shared : &session_of(client)->counters[type];
}

/* ---- sending ---- */

static void add_to_pipeline(struct workload_client *client, struct sent_command sent)
{
    struct session *session = session_of(client);

    check(session->n_sent < PIPELINE_MAX);
    session->pipeline[session->n_sent++] = sent;
}

static void send_counter_command(struct workload_client *client, struct sent_command sent)
{
    struct mode_change *all = client->run->state;
    const bool writes = sent.kind == SENT_WRITE;
    char number[16] = "";

    if (writes && commands[sent.type].needs_number)
        snprintf(number, sizeof number, "%u", all->next_number++);
    counter_of(client, sent.type)->n_possible += writes;
    add_to_pipeline(client, sent);
    workload_send(client, "%s %s:counter%u.%u%s%s",
                  writes ? commands[sent.type].write : commands[sent.type].read,
                  client->run->workload->owns_keyspace ? "own" : "modes", sent.type,
                  sent.type == SHARED ? 0 : client->index,
                  writes ? commands[sent.type].write_args : commands[sent.type].read_args, number);
}

static void send_pipeline(struct workload_client *client)
{
    struct session *session = session_of(client);
    struct prng *prng = &client->prng;

    if (session->token[0] != 0) {
        add_to_pipeline(client, (struct sent_command){.kind = SENT_RESUME});
        workload_send(client, "SESSION RESUME %s", session->token);
    }
    for (enum counter_type type = 0; type < SHARED; type++)
        session->counters[type].session_min = session->counters[type].token_min;
    const uint64_t n_writes = prng_below(prng, WRITES_MAX + 1);
    for (uint64_t i = 0; i < n_writes; i++)
        send_counter_command(
            client, (struct sent_command){SENT_WRITE, (enum counter_type)prng_below(prng, SHARED)});
    send_counter_command(
        client, (struct sent_command){SENT_READ, (enum counter_type)prng_below(prng, SHARED)});
    if (n_writes > 0 && prng_chance(prng, 200)) {
        add_to_pipeline(client, (struct sent_command){.kind = SENT_WAIT});
        workload_send(client, "WAIT 1 %" PRIu64,
                      1000 + PAUSE_ROUND_TRIPS * distance_rtt_ns(client->run->world) / NS_PER_MS);
    }
    add_to_pipeline(client, (struct sent_command){.kind = SENT_TOKEN});
    workload_send(client, "SESSION TOKEN");
}

static void start_new_session(struct workload_client *client)
{
    struct session *session = session_of(client);

    session->is_lost = false;
    session->token[0] = 0;
    session->began_ns = client->run->world->time.now_ns;
    for (enum counter_type type = 0; type < SHARED; type++)
        session->counters[type].session_min = session->counters[type].token_min = 0;
    add_to_pipeline(client, (struct sent_command){.kind = SENT_RESUME});
    workload_send(client, "RESET");
}

static bool are_all_verified(const struct mode_change *all)
{
    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        if (all->sessions[i].n_verified < COUNTER_TYPES) return false;
    return true;
}

static void send_next_request(struct workload_client *client)
{
    struct session *session = session_of(client);

    session->n_sent = session->n_replies = 0;
    session->sent_ns = session->waiting_since_ns = client->run->world->time.now_ns;
    if (session->is_lost)
        start_new_session(client);
    else if (client->run->is_finishing && session->n_verified < COUNTER_TYPES)
        send_counter_command(client, (struct sent_command){SENT_FINAL_READ, session->n_verified});
    else if (client->run->is_finishing)
        client->run->is_done = are_all_verified(client->run->state);
    else if (prng_chance(&client->prng, 200))
        send_counter_command(client, (struct sent_command){SENT_WRITE, SHARED});
    else
        send_pipeline(client);
}

/* ---- checking ---- */

static bool may_lose_any_write(const struct workload_run *run)
{
    return !run->workload->owns_keyspace &&
           EXEMPT(mode_change_lost_replica, workload_may_lose_replica(run->world));
}

/* Stops requiring the earlier writes after a power cut, and while a removed server still runs. */
static void record_losses(struct workload_run *run, const struct machine *m)
{
    struct mode_change *all = run->state;
    const struct world *w = run->world;
    const bool is_power_cut = all->n_power_cuts != w->report.marks[MARK_power_cuts];

    all->n_power_cuts = w->report.marks[MARK_power_cuts];
    if (!EXEMPT(mode_change_after_loss,
                (w->plan->traits & PLAN_LOSSY) != 0 && (is_power_cut || m->is_removal_requested)))
        return;
    all->loss_ns = w->time.now_ns;
    all->shared.n_acknowledged = 0;
    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        for (enum counter_type type = 0; type < SHARED; type++)
            all->sessions[i].counters[type].n_acknowledged = 0;
}

static void check_read(struct workload_client *client, struct sent_command sent, int64_t value)
{
    struct counter *counter = counter_of(client, sent.type);
    const bool may_lose = may_lose_any_write(client->run);
    const bool is_in_session = sent.kind == SENT_READ && !session_of(client)->is_lost;
    const int64_t min = is_in_session && !may_lose ? counter->session_min : 0;

    if (value < min || value > counter->n_possible)
        world_fail(client->run->world,
                   "client %u at s%u reads %" PRId64 " from counter %u, but expects %" PRId64
                   " to %" PRId64 " (%s)",
                   client->index, client->conn.target + 1, value, sent.type, min,
                   counter->n_possible, value < min ? "MC2" : "MC1");
    counter->session_min = value;
    /* In MODE multi, a replica may still lack writes, so a final read is repeated until then. */
    if (sent.kind == SENT_FINAL_READ && (may_lose || value >= counter->n_acknowledged))
        session_of(client)->n_verified++;
}

static void check_pause(struct workload_client *client)
{
    struct world *w = client->run->world;
    const uint64_t pause_ns = w->time.now_ns - session_of(client)->waiting_since_ns;

    session_of(client)->waiting_since_ns = w->time.now_ns;
    if (plan_is_fault_free(w->plan) && w->faults_began_ns != 0 &&
        pause_ns > PAUSE_MS_MAX * NS_PER_MS + PAUSE_ROUND_TRIPS * distance_rtt_ns(w))
        world_fail(w, "client %u at s%u has waited %" PRIu64 " ms for a reply (MC4)", client->index,
                   client->conn.target + 1, pause_ns / NS_PER_MS);
}

static void save_token(struct workload_client *client, struct bytes reply)
{
    struct session *session = session_of(client);
    struct cursor in = cursor_of(reply);
    struct bytes token;

    check(reply_read_bulk(&in, &token) && token.len < TOKEN_MAX);
    snprintf(session->token, sizeof session->token, "%.*s", (int)token.len, (const char *)token.at);
    for (enum counter_type type = 0; type < SHARED; type++)
        session->counters[type].token_min = session->counters[type].session_min;
    if (!prng_chance(&client->prng, 300)) return;
    sim_conn_select_next_server(&client->conn);
    sim_conn_disconnect(&client->conn);
    client->run->world->report.marks[MARK_sessions_resumed]++;
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct session *session = session_of(client);
    struct world *w = client->run->world;
    const uint64_t loss_ns = ((const struct mode_change *)client->run->state)->loss_ns;

    if (reply.len == 0) return;
    check_pause(client);
    const struct sent_command sent = session->pipeline[session->n_replies++];
    struct counter *counter = counter_of(client, sent.type);
    client->is_waiting = session->n_replies < session->n_sent;
    if (outcome != OUTCOME_OK) reshard_check_client_error(w, reply);
    session->is_lost |= bytes_start_with(reply, "-LOST");
    if (session->is_lost && loss_ns <= session->began_ns && !may_lose_any_write(client->run))
        world_fail(w, "client %u receives LOST, but no write can be lost (MC2)", client->index);
    if (outcome == OUTCOME_FAILED && sent.kind == SENT_WRITE) counter->n_possible--;
    if (outcome != OUTCOME_OK) return;
    switch (sent.kind) {
    case SENT_WRITE:
        counter->n_acknowledged += session->sent_ns > loss_ns;
        counter->session_min++;
        break;
    case SENT_READ:
    case SENT_FINAL_READ: check_read(client, sent, workload_parse_counter(reply)); break;
    case SENT_WAIT:
        if (workload_parse_counter(reply) < 1) reshard_check_client_error(w, BYTES_OF("WAIT is 0"));
        break;
    case SENT_RESUME: break;
    case SENT_TOKEN: save_token(client, reply); break;
    }
}

#define MODE_CHANGE_WORKLOAD                                                                       \
    .state_bytes = sizeof(struct mode_change), .send_request = send_next_request,                  \
    .on_reply = on_reply, .pause_ms_max = 60,                                                      \
    .timeout_message = "in the quiet period, a counter lacks an acknowledged write (MC1)"

const struct workload workload_mode_change = {MODE_CHANGE_WORKLOAD, .owns_keyspace = true,
                                              .after_iteration = record_losses};
const struct workload workload_side_mode_change = {MODE_CHANGE_WORKLOAD};
