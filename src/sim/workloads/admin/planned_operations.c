/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) in which an operator performs one planned operation after another:
 * failovers, restarts, drains, removals and joins. Meanwhile every server has the clients of
 * planned_clients.h, which check that the operations go unnoticed. */
#include "context/context.h"
#include "sim/workloads/admin/planned_clients.h"
#include "sim/workloads/workload.h"

enum operation { DO_FAILOVER = 1, DO_RESTART, DO_DRAIN, DO_REMOVE };

/* What the operator waits for. */
enum step {
    AWAITS_NOTHING = 0,
    AWAITS_EXIT,  /* The server has received SIGTERM. */
    AWAITS_DRAIN, /* The server's replicas are moving to other servers. */
    AWAITS_REMOVAL,
    AWAITS_START, /* The server is down, and starts next. */
};

/* No operation begins in the last part of the fault phase. */
enum { END_MARGIN_MS = 5000 };

static const enum operation operations[] = {
    DO_FAILOVER, DO_RESTART,  DO_FAILOVER, DO_RESTART,  DO_REMOVE,  DO_FAILOVER,
    DO_RESTART,  DO_FAILOVER, DO_DRAIN,    DO_FAILOVER, DO_RESTART,
};

static const char *const keyspaces[] = {
    "raft MODE raft SHARDS 2", "second MODE raft", "primary MODE primary",
    "multi MODE multi",        "paxos MODE paxos",
};

struct operator_state {
    uint32_t n_keyspaces, n_operations;
    struct planned_clients *clients; /* NULL until the keyspaces are ready. */
    enum step step;
    struct machine *target;
    /* The SERVER subcommand that has not succeeded yet, or NULL. */
    const char *subcommand;
    uint64_t next_ns;
};

/* Returns whether every server serves, and sees every shard with its intended replicas. */
static bool is_cluster_settled(const struct world *w)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct process *p = w->machines[i].process;
        if (p == NULL || !p->is_ready || p->server->serve_keys_at.ns != 0) return false;
        const struct meta *meta = &p->server->meta;
        if (meta->n_servers != w->plan->machines) return false;
        for (uint32_t k = 0; k < meta->n_shards; k++)
            if (!meta->shards[k]->settled) return false;
    }
    return true;
}

static bool is_drained(const struct world *w, const struct machine *m)
{
    const struct server *s = m->process->server;

    return is_cluster_settled(w) && meta_count_server_replicas(&s->meta, s->identity.server) == 0;
}

static void begin_operation(struct workload_client *client, struct operator_state *o)
{
    static const char *const keyspaces_with_leader[] = {"raft", "second", "primary"};
    struct world *w = client->run->world;
    const size_t at = (w->seed + o->n_operations++) % (sizeof operations / sizeof *operations);

    o->target = &w->machines[prng_below(&client->prng, w->plan->machines)];
    switch (operations[at]) {
    case DO_FAILOVER:
        workload_send(client, "FAILOVER %s", keyspaces_with_leader[prng_below(&client->prng, 3)]);
        break;
    case DO_RESTART:
        planned_clients_on_server_leave(o->clients, o->target->index);
        world_log(w, "---- %s receives SIGTERM", o->target->name);
        world_stop_server(w, o->target->index);
        o->step = AWAITS_EXIT;
        break;
    case DO_DRAIN:
        o->subcommand = "DRAIN";
        o->step = AWAITS_DRAIN;
        break;
    case DO_REMOVE:
        /* Never remove the cluster's first server (the founder), because the other servers join
         * through it. */
        if (o->target->index == w->founder)
            o->target = &w->machines[(w->founder + 1) % w->plan->machines];
        planned_clients_on_server_leave(o->clients, o->target->index);
        o->target->is_removal_requested = true;
        o->subcommand = "REMOVE";
        o->step = AWAITS_REMOVAL;
        break;
    }
}

static void start_target_server(struct world *w, struct operator_state *o)
{
    struct machine *m = o->target;

    if (m->is_removed) world_wipe_disk(w, m->index);
    m->is_removed = m->is_removal_requested = false;
    if (m->process == NULL) world_start_server(w, m->index);
    planned_clients_on_server_return(o->clients, m->index);
}

/* Continues the current operation. Returns false if it has to wait. */
static bool continue_operation(struct world *w, struct operator_state *o)
{
    const struct process *p = o->target->process;

    switch (o->step) {
    case AWAITS_EXIT:
    case AWAITS_REMOVAL:
        if (o->step == AWAITS_EXIT ? p != NULL && p->is_stopping : !o->target->is_removed)
            return false;
        o->target->should_restart = false;
        o->step = AWAITS_START;
        return true;
    case AWAITS_DRAIN:
        if (!is_drained(w, o->target)) return false;
        o->subcommand = "ACTIVATE";
        break;
    case AWAITS_START: start_target_server(w, o); break;
    case AWAITS_NOTHING: break;
    }
    o->step = AWAITS_NOTHING;
    return true;
}

static void send_next_request(struct workload_client *client)
{
    struct operator_state *o = client->run->state;
    struct world *w = client->run->world;
    const uint64_t now_ns = w->time.now_ns;

    if (client->index != 0 || now_ns < o->next_ns) return;
    if (o->n_keyspaces < sizeof keyspaces / sizeof *keyspaces) {
        workload_send(client, "KEYSPACE CREATE %s", keyspaces[o->n_keyspaces]);
        return;
    }
    if (o->subcommand != NULL) {
        workload_send(client, "SERVER %s %s", o->subcommand, o->target->name);
        return;
    }
    if (o->step != AWAITS_NOTHING ? !continue_operation(w, o) : !is_cluster_settled(w)) return;
    o->next_ns = now_ns + prng_range(&client->prng, 100, 1000) * NS_PER_MS;
    if (o->clients == NULL) {
        o->clients = planned_clients_new(w);
        o->next_ns += 2 * NS_PER_SEC;
    } else if (o->step != AWAITS_NOTHING || o->subcommand != NULL || !is_cluster_settled(w)) {
        return;
    } else if (now_ns + END_MARGIN_MS * NS_PER_MS <
               w->faults_began_ns + w->plan->faults_ms * NS_PER_MS) {
        begin_operation(client, o);
    } else if (client->run->is_finishing) {
        client->run->is_done = planned_clients_finish(o->clients);
    }
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct operator_state *o = client->run->state;

    (void)reply;
    if (o->clients == NULL) {
        o->n_keyspaces += outcome == OUTCOME_OK;
    } else if (o->subcommand == NULL) {
        client->run->world->report.marks[MARK_failovers] += outcome == OUTCOME_OK;
    } else if (outcome == OUTCOME_OK || o->target->is_removed) {
        client->run->world->report.marks[MARK_server_commands]++;
        o->subcommand = NULL;
    }
}

const struct workload workload_planned_operations = {
    .state_bytes = sizeof(struct operator_state),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .pause_ms_max = 10,
    /* FAILOVER is refused while a shard's replicas are moving. */
    .expected_error = "-ERR",
    .timeout_message = "a planned operation does not finish, or a client gets no reply",
};
