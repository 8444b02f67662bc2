/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) and a checker for the event log and /api/status
 * (admin/status/status.h). The clients write, and a dashboard polls every server.
 *
 *    E1  No event log contains an event twice.
 *    E2  After the faults, every server has the last shared event of every other server.
 *    E3  After the faults, every server reports that the cluster is healthy, or that only
 *        its size or a keyspace option keeps the cluster from tolerating a failure. */
#include <string.h>

#include "admin/status/status.h"
#include "context/event_log.h"
#include "sim/workloads/feed/json_reader.h"
#include "sim/workloads/workload.h"

enum { POLL_MS = 150, KEYS = 16 };

static void check_events_unique(struct world *w, uint32_t machine, const struct event_log *log)
{
    for (uint32_t i = 0; i < log->n; i++)
        for (uint32_t k = 0; k < i; k++)
            if (log->at[i]->origin.v == log->at[k]->origin.v &&
                log->at[i]->origin_id == log->at[k]->origin_id)
                world_fail(w, "s%u has logged an event twice: %.*s (E1)", machine + 1,
                           (int)log->at[i]->text.len, (const char *)log->at[i]->text.at);
}

/* Servers send no side effects to each other while the cluster may have older servers. */
static bool must_be_shared(const struct world *w, enum cluster_event_kind kind)
{
    if (kind == CLUSTER_EVENT_SIDE_EFFECT)
        return world_initial_feature_level(w) >= META_FEATURE_WARNINGS;
    return cluster_event_type(kind)->shared;
}

/* Finds the last event in `log` that the server `origin` shared with the cluster. Returns the id
 * that `origin` gave that event, or 0 if there is none. */
static uint64_t last_shared_event_id(const struct world *w, const struct event_log *log,
                                     struct incarnation origin)
{
    for (uint32_t i = log->n; i-- > 0;)
        if (log->at[i]->origin.v == origin.v && must_be_shared(w, log->at[i]->kind))
            return log->at[i]->origin_id;
    return 0;
}

static bool has_all_events(const struct world *w, const struct event_log *log)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        if (w->machines[i].is_removed) continue;
        if (w->machines[i].process == NULL) return false;
        struct server *other = w->machines[i].process->server;
        if (last_shared_event_id(w, log, other->incarnation) !=
            last_shared_event_id(w, event_log_ensure(other), other->incarnation))
            return false;
    }
    return true;
}

/* Returns whether the summary says that the cluster tolerates no failure, for a reason that the
 * metadata confirms. */
static bool reports_configured_limit(const struct meta *meta, const char *summary)
{
    bool is_confirmed = (meta->n_servers == 1 && strstr(summary, "has only one server") != NULL) ||
                        (meta->n_servers == 2 && strstr(summary, "has two servers") != NULL);

    for (uint32_t i = 0; i < meta->n_keyspaces; i++) {
        const struct policy *p = &meta->keyspaces[i]->policy;
        const bool is_primary = p->mode == MODE_PRIMARY;
        is_confirmed |=
            (is_primary && p->ack == ACK_ALL && strstr(summary, "ACK option requires all")) ||
            (is_primary && p->failover == FAILOVER_MANUAL && strstr(summary, "FAILOVER manual")) ||
            (p->replicas == 1 && strstr(summary, "can accept writes"));
    }
    return is_confirmed;
}

static bool status_reports_healthy(struct world *w, const struct server *s, struct bytes document)
{
    struct buf summary = buf_new(&w->mem);

    if (document.at[document.len - 1] == '\n') document.len--;
    check(json_get_bytes(json_get(document, "health"), "summary", &summary));
    buf_put_u8(&summary, 0);
    const char *text = (const char *)summary.at;
    const bool healthy = strstr(text, ", and the cluster tolerates ") != NULL ||
                         reports_configured_limit(&s->meta, text);
    if (!healthy && w->is_quiet_period)
        world_log(w, "     server %u reports: %s", s->identity.server.v, text);
    buf_free(&summary);
    return healthy;
}

/* Requests /api/status without waiting. The request starts a health check, and one of the next
 * polls receives the resulting document. Returns true if a document reports that the cluster is
 * healthy. */
static bool poll_status(struct world *w, struct server *s)
{
    struct status_request *request = status_request_start(s, VIEWER_OPERATOR);
    struct buf document = buf_new(&w->mem);
    bool healthy = false;

    if (status_request_poll(s, request, &document))
        healthy = status_reports_healthy(w, s, buf_bytes(&document));
    status_request_free(s, request);
    buf_free(&document);
    return healthy;
}

struct event_logs_state {
    /* One bit for each machine that has reported a healthy cluster after the faults (rule E3). */
    uint32_t healthy_mask;
};

static void on_poll_timer(void *ctx, uint64_t polls, uint64_t unused)
{
    struct workload_run *run = ctx;
    struct event_logs_state *state = run->state;
    struct world *w = run->world;
    bool complete = true;

    (void)unused;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        if (w->machines[i].is_removed) state->healthy_mask |= 1u << i;
        if (w->machines[i].process == NULL) continue;
        struct server *s = w->machines[i].process->server;
        check_events_unique(w, i, event_log_ensure(s));
        complete = complete && has_all_events(w, event_log_ensure(s));
        /* During the faults, poll only one server at a time, so that the others must start their
         * health checks without a dashboard's request. */
        if ((run->is_finishing || polls / 32 % w->plan->machines == i) && poll_status(w, s) &&
            run->is_finishing)
            state->healthy_mask |= 1u << i;
    }
    run->is_done = complete && state->healthy_mask + 1 == 1u << w->plan->machines;
    if (!run->is_done)
        timeline_schedule(&w->time, w->time.now_ns + POLL_MS * NS_PER_MS, on_poll_timer, run,
                          polls + 1, 0);
}

static void init_workload(struct workload_run *run)
{
    on_poll_timer(run, 0, 0);
}

static void send_next_request(struct workload_client *client)
{
    workload_send(client, "SET event%u 1", (uint32_t)prng_below(&client->prng, KEYS));
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    if (outcome == OUTCOME_OK && !bytes_start_with(reply, "+OK"))
        world_fail(client->run->world, "SET got an unexpected reply");
}

const struct workload workload_event_logs = {
    .state_bytes = sizeof(struct event_logs_state),
    .init = init_workload,
    .send_request = send_next_request,
    .on_reply = on_reply,
    .pause_ms_max = 1000,
    .timeout_message = "a server lacks an event of another server (E2), or is not healthy (E3)",
};
