/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) with a registered backup that lags far behind, on servers whose logs are
 * otherwise short. The backup reads the keyspace "r", whose only replica is moved while it lags.
 *
 *    RT1  The backup never receives GONE.
 *    RT2  A server's registration never has a time that the backup has not reported.
 *    RT3  A new registration is soon in a checkpoint, so that a restarted server keeps the log. */
#include <stdio.h>

#include "base/text.h"
#include "controller/retention/registrations.h"
#include "resp/reply.h"
#include "shard/replica/shard_internal.h"
#include "sim/checkers/reshard_check.h"
#include "sim/workloads/feed/feed_reply.h"
#include "sim/workloads/workload.h"

enum {
    CLIENT_BACKUP = 0,
    CLIENT_OPERATOR = 1,
    CLIENT_WRITER = 2,
    CLIENT_CURRENT_JOB = 3, /* A second job, which never lags. */
    /* A pause is longer than the retention's margin, so that the margin does not hide a bug. */
    PAUSE_MS_MIN = 8000,
    PAUSE_MS_MAX = 14000,
    REPORT_INTERVAL_MS = 1000,
    CHECKPOINT_MS_MAX = 1000,
    VALUE_BYTES = 600,
};

enum backup_step {
    STEP_CREATE = 0,
    STEP_REGISTER,
    STEP_LIST,
    STEP_READ,
    STEP_UNREGISTER,
    STEP_UNREGISTER_CURRENT,
    STEP_DROP
};

/* When a process first had the registration, and the meta shard's applied index at that time. */
struct first_sight {
    uint64_t at_ns;
    struct log_index index;
};

struct retention_run {
    struct first_sight sights[PLAN_MACHINES_MAX];
    enum backup_step step;
    bool is_reporting; /* The pending request is a periodic BACKUP REPORT. */
    char stream[128], id[48];
    int64_t time_ms; /* The time of the last entry read. */
    uint64_t report_at_ns, current_report_at_ns, paused_until_ns;

    uint64_t move_at_ns;             /* When the operator sends its next command, or 0. */
    char drained[META_NAME_MAX + 1]; /* The server that the operator drains, or empty. */
    bool is_activating;
};

/* ---- the backup ---- */

static void send_backup_request(struct workload_client *client, struct retention_run *r)
{
    const uint64_t now_ns = client->run->world->time.now_ns;

    r->is_reporting = r->step == STEP_READ && now_ns >= r->report_at_ns;
    if (r->step == STEP_CREATE)
        workload_send(client, "KEYSPACE CREATE r MODE raft REPLICAS 1");
    else if (r->step == STEP_REGISTER || r->is_reporting)
        workload_send(client, "BACKUP REPORT job backup %lld", (long long)r->time_ms);
    else if (r->step == STEP_LIST)
        workload_send(client, "KEYSPACE FEED r");
    else if (r->step == STEP_UNREGISTER)
        workload_send(client, "BACKUP UNREGISTER job");
    else if (r->step == STEP_UNREGISTER_CURRENT)
        workload_send(client, "BACKUP UNREGISTER current");
    else if (r->step == STEP_DROP)
        workload_send(client, "KEYSPACE DROP r"); /* The final checks expect three replicas. */
    else if (now_ns >= r->paused_until_ns || client->run->is_finishing)
        workload_send(client, "XREAD COUNT 200 STREAMS %s:full %s", r->stream, r->id);
}

static void on_entries(struct workload_client *client, struct retention_run *r, struct bytes reply)
{
    struct world *w = client->run->world;
    struct feed_reply entries = feed_reply_open(reply);
    struct feed_reply_entry e;
    bool has_advanced = false;

    while (feed_reply_next_entry(&entries, &e)) {
        has_advanced |= !bytes_equal(e.id, bytes_of_str(r->id));
        snprintf(r->id, sizeof r->id, "%.*s", (int)e.id.len, (const char *)e.id.at);
        if (e.time.len > 0) check(parse_i64(e.time, &r->time_ms));
    }
    if (!has_advanced && client->run->is_finishing) r->step = STEP_UNREGISTER;
    if (r->paused_until_ns != 0 && !prng_chance(&client->prng, 50)) return;
    r->paused_until_ns = w->time.now_ns +
                         prng_range(&client->prng, PAUSE_MS_MIN, PAUSE_MS_MAX) * NS_PER_MS;
    if (r->move_at_ns == 0) r->move_at_ns = w->time.now_ns + NS_PER_SEC;
}

static void on_backup_reply(struct workload_client *client, struct retention_run *r,
                            struct bytes reply)
{
    struct cursor in = cursor_of(reply);
    struct bytes name;
    int64_t n;

    if (r->is_reporting) {
        r->report_at_ns = client->run->world->time.now_ns + REPORT_INTERVAL_MS * NS_PER_MS;
    } else if (r->step == STEP_READ) {
        on_entries(client, r, reply);
    } else if (r->step == STEP_DROP) {
        client->run->is_done = true;
    } else if (r->step++ == STEP_LIST) {
        check(reply_read_header(&in, '*', &n) && reply_read_bulk(&in, &name));
        snprintf(r->stream, sizeof r->stream, "%.*s", (int)name.len, (const char *)name.at);
        snprintf(r->id, sizeof r->id, "$");
    }
}

static void report_current_job(struct workload_client *client, struct retention_run *r)
{
    const struct world *w = client->run->world;

    if (r->step != STEP_READ || w->time.now_ns < r->current_report_at_ns) return;
    r->current_report_at_ns = w->time.now_ns + REPORT_INTERVAL_MS * NS_PER_MS;
    workload_send(client, "BACKUP REPORT current standby %lld",
                  (long long)world_true_wall_time(w).ms);
}

/* ---- the operator ---- */

/* Alternately drains the server that has the replica, and activates that server again. */
static void send_operator_request(struct workload_client *client, struct retention_run *r)
{
    struct world *w = client->run->world;
    const struct meta *meta = reshard_newest_meta(w);

    if (r->drained[0] == 0) {
        if (r->move_at_ns == 0 || w->time.now_ns < r->move_at_ns || client->run->is_finishing ||
            meta == NULL)
            return;
        const struct meta_shard *shard = meta_shard(
            meta, (struct group_id){feed_stream_group_id(bytes_of_str(r->stream))});
        if (shard == NULL) return;
        snprintf(r->drained, sizeof r->drained, "%s", meta_server_name(meta, shard->voters[0]));
    }
    if (!r->is_activating || w->time.now_ns >= r->move_at_ns || client->run->is_finishing)
        workload_send(client, "SERVER %s %s", r->is_activating ? "ACTIVATE" : "DRAIN", r->drained);
}

static void on_operator_reply(struct workload_client *client, struct retention_run *r)
{
    r->move_at_ns = client->run->world->time.now_ns +
                    prng_range(&client->prng, 2 * NS_PER_SEC, 8 * NS_PER_SEC);
    if (r->is_activating) r->drained[0] = 0;
    r->is_activating = !r->is_activating;
}

/* ---- the workload ---- */

static void send_request(struct workload_client *client)
{
    struct retention_run *r = client->run->state;

    if (client->index == CLIENT_BACKUP && (r->step != STEP_UNREGISTER || r->drained[0] == 0))
        send_backup_request(client, r);
    else if (client->index == CLIENT_OPERATOR)
        send_operator_request(client, r);
    else if (client->index == CLIENT_CURRENT_JOB)
        report_current_job(client, r);
    else if (client->index == CLIENT_WRITER && r->step == STEP_READ && !client->run->is_finishing)
        workload_send(client, "SET r:%u %0*d", (uint32_t)prng_below(&client->prng, 20), VALUE_BYTES,
                      0);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct retention_run *r = client->run->state;

    if (bytes_start_with(reply, "-GONE"))
        world_fail(client->run->world, "the registered backup lost its cursor %s of %s (RT1)",
                   r->id, r->stream);
    if (r->step == STEP_DROP && bytes_start_with(reply, "-NOKEYSPACE")) outcome = OUTCOME_OK;
    if (outcome != OUTCOME_OK) return;
    if (client->index == CLIENT_BACKUP) on_backup_reply(client, r, reply);
    if (client->index == CLIENT_OPERATOR) on_operator_reply(client, r);
}

static void check_checkpoint(struct retention_run *r, const struct machine *m)
{
    struct server *s = m->process->server;
    const struct group_state *meta = server_group_state_find(s, (struct group_id){META_GROUP});
    const uint64_t now_ns = m->world->time.now_ns;
    struct first_sight *sight = &r->sights[m->index];

    if (registration_find(&s->controller->retention->saved, BYTES_OF("job")) == NULL) {
        sight->at_ns = 0;
    } else if (sight->at_ns == 0) {
        *sight = (struct first_sight){now_ns, shard_raft_status(meta->shard).applied};
    } else if (now_ns > sight->at_ns + CHECKPOINT_MS_MAX * NS_PER_MS &&
               store_checkpoint_base(meta->shard->store).index.v < sight->index.v) {
        world_fail(m->world, "s%u has no checkpoint with the registration (RT3)", m->index + 1);
    }
}

static void after_iteration(struct workload_run *run, const struct machine *m)
{
    const struct retention_run *r = run->state;
    const struct server *s = m->process->server;
    const struct registration *job = registration_find(registrations_latest(s), BYTES_OF("job"));

    if (job != NULL && job->time_ms > r->time_ms)
        world_fail(run->world, "s%u has a later time than the backup has reported (RT2)",
                   m->index + 1);
    check_checkpoint(run->state, m);
    if (s->controller->retention->n_former_replicas > 0)
        run->world->report.marks[MARK_former_replicas] = 1;
}

const struct workload workload_retention = {
    .state_bytes = sizeof(struct retention_run),
    .send_request = send_request,
    .on_reply = on_reply,
    .after_iteration = after_iteration,
    .pause_ms_max = 60,
    .expected_error = "-ERR only", /* Too few servers are reachable for a removal. */
    .timeout_message = "the registered backup does not catch up although all faults have ended",
};
