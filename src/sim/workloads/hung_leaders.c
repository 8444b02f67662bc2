/* SPDX-License-Identifier: Apache-2.0 */
/* Makes servers hang, and checks how long the failovers take. hangs.h states the rules. */
#include "base/minmax.h"
#include "peer/peer_state.h"
#include "replication/raft/raft.h"
#include "route/request/request_eval.h"
#include "shard/shard.h"
#include "sim/exemption.h"
#include "sim/workloads/hangs.h"

enum {
    FAILOVER_MS = 500,
    LONG_GAP_MS = 200, /* A server waits twice as long as a recent gap. */
    HANG_MS = 2000,
    /* The time for the servers to reconnect and to balance the leaders after a hang. */
    RECOVERY_MS = 9000,
    GROUPS_MAX = 16,
};

struct hang_state {
    struct prng prng;
    uint32_t victim;
    bool had_long_gap; /* The result of had_long_gap() when the hang began. */
    bool is_isolated;  /* The victim runs, but its links to the other servers are cut. */
    uint64_t began_ns; /* When the latest hang began. */
    struct group_id led[GROUPS_MAX]; /* The groups that the victim led at that time. */
    uint32_t n_led;
    bool has_written[WORKLOAD_CLIENTS]; /* A write that was sent since then has succeeded. */
};

/* ---- checks ---- */

static struct group_id own_group(const struct world *w)
{
    return meta_shard_for_key(&w->machines[0].process->server->meta, 0, BYTES_OF("own:"))->group;
}

static bool is_ack_async(const struct machine *m, struct group_id group)
{
    return raft_is_ack_async(shard_raft(machine_find_replica(m, group)));
}

static bool has_lease_or_ack_async(const struct machine *m, struct group_id group)
{
    const struct policy *policy = policy_of_group(m->process->server, group);

    return policy != NULL && (policy->read == READ_LEASE || is_ack_async(m, group));
}

/* Returns whether another server has raised its limit for the victim. That happens if the end of an
 * earlier partition has delayed the victim's keepalives. */
static bool had_long_gap(const struct world *w, const struct machine *victim)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct peer *p = peer_find(w->machines[i].process->server,
                                         victim->process->server->identity.server);
        if (p != NULL &&
            max_u64(p->hang.longest_gap_ns[0], p->hang.longest_gap_ns[1]) > LONG_GAP_MS * NS_PER_MS)
            return true;
    }
    return false;
}

static bool has_other_leader(struct world *w, struct group_id group, uint32_t victim)
{
    const int leader = world_find_leader(w, group);

    return leader >= 0 && (uint32_t)leader != victim &&
           shard_is_ready_leader(machine_find_replica(&w->machines[leader], group));
}

static void check_clients(const struct workload_run *run)
{
    const struct hang_state *state = run->state;

    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        if (run->clients[i].conn.target != state->victim && !state->has_written[i])
            world_fail(run->world, "s%u has acknowledged no write %u ms after s%u hung (HA2)",
                       run->clients[i].conn.target + 1, FAILOVER_MS, state->victim + 1);
}

static void on_failover_due(void *ctx, uint64_t unused, uint64_t unused_too)
{
    const struct workload_run *run = ctx;
    const struct hang_state *state = run->state;
    struct world *w = run->world;
    const struct machine *victim = &w->machines[state->victim];
    bool checks_clients = true;

    (void)unused;
    (void)unused_too;
    for (uint32_t i = 0; i < state->n_led; i++) {
        const struct group_id group = state->led[i];
        const bool is_replaced = has_other_leader(w, group, state->victim);
        if (is_replaced && is_ack_async(victim, group))
            world_fail(w, "shard %u has ACK async, and replaced %s early (HA3)", group.v,
                       victim->name);
        if (is_replaced && raft_lease_valid(shard_raft(machine_find_replica(victim, group)),
                                            machine_monotonic_time(victim)))
            world_fail(w, "shard %u replaced %s, which still holds a lease (HA3)", group.v,
                       victim->name);
        if (EXEMPT(failover_after_long_gap, state->had_long_gap) ||
            EXEMPT(failover_with_lease_or_async, has_lease_or_ack_async(victim, group))) {
            if (group.v == own_group(w).v) checks_clients = false;
            continue;
        }
        if (!is_replaced)
            world_fail(w, "shard %u has no leader %u ms after %s hung (HA1)", group.v, FAILOVER_MS,
                       victim->name);
        w->report.marks[MARK_hang_failovers]++;
    }
    if (checks_clients) check_clients(run);
}

/* ---- faults ---- */

static void set_victim_links(struct world *w, uint32_t victim,
                             void (*change)(struct net *n, uint32_t from, uint32_t to))
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        if (i == victim) continue;
        change(&w->net, i, victim);
        change(&w->net, victim, i);
    }
}

static void on_hang_end(void *ctx, uint64_t unused, uint64_t unused_too)
{
    const struct workload_run *run = ctx;
    const struct hang_state *state = run->state;
    struct machine *victim = &run->world->machines[state->victim];

    (void)unused;
    (void)unused_too;
    if (state->is_isolated)
        set_victim_links(run->world, state->victim, net_heal_link);
    else if (--victim->n_pause_faults == 0)
        world_schedule_iteration(victim);
}

/* Chooses the leader of "own" or, less often, of the meta shard. */
static void choose_victim(struct world *w, struct hang_state *state)
{
    const bool hits_meta = prng_chance(&state->prng, 300);
    const int leader = world_find_leader(w,
                                         hits_meta ? (struct group_id){META_GROUP} : own_group(w));
    const struct shard *shard;

    if (leader < 0) world_fail(w, "a shard has no leader before the next hang (HA1)");
    state->victim = (uint32_t)leader;
    state->n_led = 0;
    for (uint32_t at = 0; (shard = server_next_replica(w->machines[leader].process->server, &at));)
        if (shard_is_ready_leader(shard) && state->n_led < GROUPS_MAX)
            state->led[state->n_led++] = shard_group(shard);
}

static void on_hang_begin(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct workload_run *run = ctx;
    struct hang_state *state = run->state;
    struct world *w = run->world;
    const uint64_t now_ns = w->time.now_ns, end_ns = now_ns + HANG_MS * NS_PER_MS;

    (void)unused;
    (void)unused_too;
    if (end_ns >= w->faults_began_ns + w->plan->faults_ms * NS_PER_MS) return;
    choose_victim(w, state);
    state->began_ns = now_ns;
    state->had_long_gap = had_long_gap(w, &w->machines[state->victim]);
    state->is_isolated = prng_chance(&state->prng, 500);
    memset(state->has_written, 0, sizeof state->has_written);
    world_log(w, "==== s%u is %s", state->victim + 1, state->is_isolated ? "isolated" : "paused");
    if (state->is_isolated)
        set_victim_links(w, state->victim, net_cut_link);
    else
        w->machines[state->victim].n_pause_faults++;
    timeline_schedule(&w->time, now_ns + FAILOVER_MS * NS_PER_MS, on_failover_due, run, 0, 0);
    timeline_schedule(&w->time, end_ns, on_hang_end, run, 0, 0);
    timeline_schedule(&w->time,
                      end_ns + RECOVERY_MS * NS_PER_MS + prng_below(&state->prng, NS_PER_SEC),
                      on_hang_begin, run, 0, 0);
}

/* ---- clients ---- */

static void send_write(struct workload_client *client)
{
    client->run->is_done = client->run->is_finishing;
    if (!client->run->is_done) workload_send(client, "SET own:hang%u 1", client->index);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct hang_state *state = client->run->state;

    (void)reply;
    if (outcome == OUTCOME_OK && client->conn.sent_ns > state->began_ns)
        state->has_written[client->index] = true;
}

static void init_workload(struct workload_run *run)
{
    struct hang_state *state = run->state;
    struct world *w = run->world;

    state->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 700);
    timeline_schedule(&w->time, w->time.now_ns + RECOVERY_MS * NS_PER_MS, on_hang_begin, run, 0, 0);
}

const struct workload workload_hung_leaders = {
    .state_bytes = sizeof(struct hang_state),
    .init = init_workload,
    .send_request = send_write,
    .on_reply = on_reply,
    .pause_ms_max = 20,
    .timeout_message = "the clients of the hang checker did not finish",
};
