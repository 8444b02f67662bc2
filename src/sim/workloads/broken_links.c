/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) and a checker for partial and complete partitions.
 *
 * Three clients write and publish, one subscribes, and one blocks on an empty list. The
 * checks apply once the network is "stable", which means that no fault has begun or ended
 * for STABLE_MS.
 *
 * The cluster is "connected" if all servers run, and any two servers have a link that
 * works in both directions, or both have such a link to the same third server. In a
 * connected cluster:
 *
 *    B1  Every server executes every request promptly, and no blocked client or
 *        subscriber gets an error or is disconnected.
 *    B2  The subscriber receives every published message.
 *    B3  Every replica knows its leader, also in the meta shard and in idle shards.
 *    B4  No Raft term changes once the controller has balanced the leaders.
 *
 * A server is "isolated" if none of its links works in both directions. On an isolated
 * server:
 *
 *    B5  SENTINEL GET-MASTER-ADDR-BY-NAME returns no address.
 *    B6  Blocked clients and subscribers get an error or are disconnected. */
#include "sim/workloads/workload.h"

enum {
    SUBSCRIBER = 3,
    BLOCKER = 4,
    /* The network counts as stable this long after a fault begins or ends. A server needs
     * 5 s to close a dead connection, and 3 s more to notice a lost quorum. */
    STABLE_MS = 10000,
    /* This long after a fault begins or ends, the cluster is assumed to have finished
     * moving shard leaders to balance them across the servers. */
    BALANCED_MS = 15000,
    PROMPT_MS = 1000,
    RELEASED_MS = 6000,
    CHECK_MS = 100,
    KEYS = 4, /* Few keys are used, so that most shards stay idle. */
};

enum request { REQUEST_SET = 0, REQUEST_GET, REQUEST_PUBLISH, REQUEST_SENTINEL, REQUESTS };

struct links_state {
    enum request last[WORKLOAD_CLIENTS];
    uint64_t subscribed_ns; /* When the subscription began, or 0 if there is none. */
    uint64_t received_ns;   /* When the subscriber last received anything. */
    /* When a message was published that the subscriber has not received yet, or 0. */
    uint64_t owed_ns;
    /* Sum of the Raft terms of all replicas at the last check, or 0 if unknown. A changed
     * sum reveals an election. */
    uint64_t terms;
};

/* ---- the network ---- */

/* Returns when a fault last began or ended. */
static uint64_t last_change_ns(const struct world *w)
{
    uint64_t last_ns = w->faults_began_ns == 0 ? w->time.now_ns : w->faults_began_ns;

    for (uint32_t i = 0; w->faults_began_ns != 0 && i < w->schedule.n; i++) {
        const uint64_t begin_ns = w->faults_began_ns + w->schedule.faults[i].at_ns;
        const uint64_t end_ns = begin_ns + w->schedule.faults[i].lasts_ns;
        const uint64_t at_ns = end_ns <= w->time.now_ns ? end_ns : begin_ns;
        if (!w->schedule.left_out[i] && at_ns <= w->time.now_ns && at_ns > last_ns) last_ns = at_ns;
    }
    return last_ns;
}

static bool was_stable_at(const struct world *w, uint64_t then_ns)
{
    return then_ns >= last_change_ns(w) + STABLE_MS * NS_PER_MS;
}

static bool has_link(const struct world *w, uint32_t a, uint32_t b)
{
    return w->net.cut[a][b] == 0 && w->net.cut[b][a] == 0;
}

static bool has_path(const struct world *w, uint32_t a, uint32_t b)
{
    for (uint32_t via = 0; via < w->plan->machines; via++)
        if (has_link(w, a, via) && has_link(w, via, b)) return true;
    return false;
}

static bool all_pairs(const struct world *w,
                      bool (*holds)(const struct world *w, uint32_t a, uint32_t b))
{
    for (uint32_t a = 0; a < w->plan->machines; a++)
        for (uint32_t b = 0; b < a; b++)
            if (!holds(w, a, b)) return false;
    return true;
}

static bool is_connected_since(const struct world *w, uint64_t since_ns)
{
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].process == NULL || w->machines[i].paused > 0) return false;
    return was_stable_at(w, since_ns) && all_pairs(w, has_path);
}

static bool is_isolated_since(const struct world *w, uint32_t machine, uint64_t since_ns)
{
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (i != machine && has_link(w, i, machine)) return false;
    return was_stable_at(w, since_ns);
}

/* ---- periodic checks ---- */

static void check_leaders(struct world *w, struct links_state *all)
{
    uint64_t terms = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct shard *shard;
        for (uint32_t at = 0; (shard = server_next_replica(w->machines[i].process->server, &at));) {
            if (shard_leader(shard).v == 0)
                world_fail(w, "a replica on s%u knows no leader (B3)", i + 1);
            terms += shard_term(shard).v;
        }
    }
    if (all->terms != 0 && all->terms != terms)
        world_fail(w, "a leader changed although the network is stable (B4)");
    all->terms = terms;
}

static void check_waiting(const struct workload_client *m)
{
    struct world *w = m->run->world;
    const uint64_t limit_ns = (m->sleeps ? RELEASED_MS : PROMPT_MS) * NS_PER_MS;
    const uint64_t since_ns = w->time.now_ns - limit_ns;

    if (!m->waits || m->caller.asked_ns + limit_ns > w->time.now_ns) return;
    if (m->sleeps && is_isolated_since(w, m->caller.target, since_ns))
        world_fail(w, "s%u is isolated and keeps client %u waiting (B6)", m->caller.target + 1,
                   m->number);
    if (!m->sleeps && is_connected_since(w, m->caller.asked_ns))
        world_fail(w, "s%u does not reply to client %u (B1)", m->caller.target + 1, m->number);
}

static void on_check(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct workload_run *run = ctx;
    struct world *w = run->world;
    struct links_state *all = run->state;
    const uint64_t now_ns = w->time.now_ns;

    (void)unused;
    (void)unused_too;
    run->done = run->ends;
    if (run->done) return;
    for (uint32_t i = 0; i < WORKLOAD_CLIENTS; i++)
        check_waiting(&run->clients[i]);
    if (all->owed_ns != 0 && now_ns > all->owed_ns + PROMPT_MS * NS_PER_MS) {
        if (is_connected_since(w, all->owed_ns))
            world_fail(w, "the subscriber misses a published message (B2)");
        all->owed_ns = 0;
    }
    if (is_connected_since(w, now_ns) && now_ns >= last_change_ns(w) + BALANCED_MS * NS_PER_MS)
        check_leaders(w, all);
    else
        all->terms = 0;
    timeline_at(&w->time, now_ns + CHECK_MS * NS_PER_MS, on_check, run, 0, 0);
}

/* ---- clients ---- */

static void ask(struct workload_client *m)
{
    struct links_state *all = m->run->state;
    const uint32_t key = (uint32_t)prng_below(&m->prng, KEYS);

    if (m->number == SUBSCRIBER || m->number == BLOCKER) {
        workload_send(m, m->number == BLOCKER ? "BLPOP empty 0" : "SUBSCRIBE links");
        m->sleeps = true;
        return;
    }
    all->last[m->number] = (enum request)prng_below(&m->prng, REQUESTS);
    switch (all->last[m->number]) {
    case REQUEST_SET: workload_send(m, "SET link%u 1", key); break;
    case REQUEST_GET: workload_send(m, "GET link%u", key); break;
    case REQUEST_PUBLISH: workload_send(m, "PUBLISH links 1"); break;
    case REQUEST_SENTINEL:
    case REQUESTS: workload_send(m, "SENTINEL GET-MASTER-ADDR-BY-NAME default"); break;
    }
}

static void subscriber_received(struct workload_client *m)
{
    struct links_state *all = m->run->state;

    all->received_ns = m->run->world->time.now_ns;
    all->owed_ns = 0;
    if (all->subscribed_ns == 0) all->subscribed_ns = all->received_ns;
    /* The subscriber keeps waiting for the next pub/sub message, without a timeout. */
    m->waits = m->sleeps = true;
}

static void check_reply(struct workload_client *m, struct bytes reply)
{
    struct world *w = m->run->world;
    struct links_state *all = m->run->state;
    const uint64_t asked_ns = m->caller.asked_ns;
    const bool no_master = reply_begins(reply, "*-1");

    if (is_connected_since(w, asked_ns)) {
        w->report.marks[MARK_relayed] += !all_pairs(w, has_link);
        if (no_master)
            world_fail(w, "s%u names no master although it is connected (B1)",
                       m->caller.target + 1);
        if (all->last[m->number] == REQUEST_PUBLISH && all->owed_ns == 0 &&
            all->subscribed_ns != 0 && all->received_ns < asked_ns)
            all->owed_ns = asked_ns;
    }
    if (all->last[m->number] == REQUEST_SENTINEL &&
        is_isolated_since(w, m->caller.target, asked_ns)) {
        w->report.marks[MARK_steered]++;
        if (!no_master)
            world_fail(w, "s%u is isolated and names a master (B5)", m->caller.target + 1);
    }
}

static void told(struct workload_client *m, enum fate fate, struct bytes reply)
{
    struct world *w = m->run->world;
    struct links_state *all = m->run->state;
    const bool sleeps = m->number == SUBSCRIBER || m->number == BLOCKER;

    if (fate == FATE_DONE && m->number == SUBSCRIBER) {
        subscriber_received(m);
    } else if (fate == FATE_DONE) {
        check_reply(m, reply);
    } else {
        if (is_connected_since(w, sleeps ? w->time.now_ns : m->caller.asked_ns))
            world_fail(w, "s%u fails the request of client %u: %.*s (B1)", m->caller.target + 1,
                       m->number, (int)reply.len, (const char *)reply.at);
        if (m->number == SUBSCRIBER) all->subscribed_ns = 0;
    }
}

static void begin(struct workload_run *run)
{
    timeline_at(&run->world->time, run->world->time.now_ns, on_check, run, 0, 0);
}

const struct workload workload_links = {
    .state_bytes = sizeof(struct links_state),
    .begin = begin,
    .ask = ask,
    .told = told,
    .pause_ms = 300,
    .stuck = "the link checker did not finish",
};
