/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for the budget and the flow control of MODE multi replication
 * (shard/replica/replica_budget.h). Clients at all servers write sets and strings, while slow
 * disks and a low memory limit make the replicas fall behind. The plan must not have
 * faults that lose or delay messages.
 *
 *    MB1  No event loop iteration exceeds its budget by more than one step.
 *    MB2  A server buffers no more entries than its windows allow.
 *    MB3  No server drops an entry or receives an entry twice, unless a disk stall changed
 *         the source of the entries. Distant servers without --region may get duplicates at any
 *         time, because they request a queued entry after two round trips.
 *    MB4  No client sees a part of a SADD, although each SADD takes several steps.
 *    MB5  In the quiet period, every server has all acknowledged members. */
#include <inttypes.h>
#include <stdio.h>

#include "context/context.h"
#include "replication/multi/causal_state.h"
#include "resp/reply.h"
#include "shard/multi/site.h"
#include "sim/exemption.h"
#include "sim/workloads/workload.h"
#include "sim/world/machine.h"

enum {
    SETS = 4,
    MEMBERS = 60, /* The number of members in each SADD. */
    STRINGS = 40,
    STRING_BYTES = 20000,
    /* A step may exceed its size by one change, and by the cost of logging an entry. */
    STEP_SLACK_UNITS = STRING_BYTES / 1024 + 4,
    ENTRY_BYTES_MAX = 96 << 10,
    /* The clients start this long after KEYSPACE CREATE. Messages to a replica that does
     * not exist yet are lost. */
    START_MS = 1000,
    /* A third replica keeps relaying entries for 3 s after the last request for missing entries.
     * The other 2 s, plus some round trips, let the stalled replica catch up. */
    DUPLICATES_MS = 5000,
    DUPLICATES_ROUND_TRIPS = 4,
};

enum request { REQUEST_ADD = 1, REQUEST_STRING, REQUEST_COUNT, REQUEST_FINAL_COUNT };

struct backlog_client {
    enum request request;
    uint32_t set;
    uint32_t n_complete_sets; /* The number of sets that this client has found complete. */
};

struct backlog_state {
    struct backlog_client list[WORKLOAD_CLIENTS];
    uint64_t start_at_ns; /* 0 until the keyspace exists. */
    uint32_t n_adds;
    int64_t acknowledged[SETS]; /* The number of acknowledged members of each set. */
    uint32_t n_finished;
    bool had_stalled_sender;
    /* Each server's counters when duplicates and drops were last allowed. */
    uint64_t allowed_duplicates[PLAN_MACHINES_MAX], allowed_drops[PLAN_MACHINES_MAX];
};

/* Returns whether a replica waits for log entries from a stalled disk in order to send them. */
static bool has_stalled_sender(const struct world *w, const struct machine *m)
{
    const struct server *s = m->process->server;

    for (uint32_t i = 0; i < s->n_groups && w->time.now_ns < m->disk_stalled_until_ns; i++) {
        const struct shard *shard = s->all_groups[i]->shard;
        if (shard == NULL || shard->site == NULL) continue;
        const struct causal *c = shard->site->causal;
        if (c != NULL && c->is_loading) return true;
    }
    return false;
}

/* Returns whether a recent disk stall may have made a server request entries from a second source:
 * a sender could not read its log, or a relay between regions was replaced. The second source also
 * repeats its unacknowledged entries, which can overflow the receiver's buffer. */
static bool stall_may_change_source(const struct world *w, const struct backlog_state *all)
{
    const bool is_distant = distance_rtt_ns(w) > 0;
    const uint64_t after_ns = DUPLICATES_MS * NS_PER_MS +
                              DUPLICATES_ROUND_TRIPS * distance_rtt_ns(w);

    for (uint32_t i = 0; i < w->plan->machines && (is_distant || all->had_stalled_sender); i++) {
        const uint64_t until_ns = w->machines[i].disk_stalled_until_ns;
        if (until_ns > 0 && w->time.now_ns < until_ns + after_ns) return true;
    }
    return false;
}

static bool has_distant_server_without_region(const struct world *w)
{
    for (uint32_t i = 0; i < w->plan->machines && distance_rtt_ns(w) > 0; i++)
        if (w->machines[i].region == NULL) return true;
    return false;
}

static void check_server_budget(struct world *w, struct backlog_state *all, const struct machine *m)
{
    const struct replica_budget *b = &m->process->server->replica_budget;
    const uint64_t step = (b->work_max + 1) / 2 + STEP_SLACK_UNITS;

    if (b->replication_units_peak > b->work_max + step)
        world_fail(w,
                   "%s did %" PRIu64 " units of work in one iteration, with a budget of %" PRIu32
                   " (MB1)",
                   m->name, b->replication_units_peak, b->work_max);
    if (b->buffered_bytes > b->n_links * (b->window_bytes + ENTRY_BYTES_MAX))
        world_fail(
            w, "%s buffers %" PRIu64 " bytes, with %" PRIu32 " windows of %" PRIu64 " bytes (MB2)",
            m->name, b->buffered_bytes, b->n_links, b->window_bytes);
    all->had_stalled_sender |= has_stalled_sender(w, m);
    if (EXEMPT(duplicates_without_region, has_distant_server_without_region(w)))
        all->allowed_duplicates[m->index] = b->n_duplicates;
    if (b->n_duplicates > 0 && EXEMPT(duplicates_after_stall, stall_may_change_source(w, all))) {
        all->allowed_duplicates[m->index] = b->n_duplicates;
        all->allowed_drops[m->index] = b->n_dropped;
    }
    if (b->n_dropped > all->allowed_drops[m->index] ||
        b->n_duplicates > all->allowed_duplicates[m->index])
        world_fail(w,
                   "%s dropped %" PRIu64 " entries and received %" PRIu64
                   " twice, although no message was lost (MB3)",
                   m->name, b->n_dropped, b->n_duplicates);
    w->report.marks[MARK_multi_backlogs] += b->buffered_bytes > b->window_bytes;
    w->report.marks[MARK_multi_step_applies] += b->n_split > 0;
}

static void send_sadd(struct workload_client *client, uint32_t set, uint32_t number)
{
    char members[MEMBERS * 16];
    size_t len = 0;

    for (uint32_t i = 0; i < MEMBERS; i++)
        len += (size_t)snprintf(members + len, sizeof members - len, " %" PRIu32,
                                number * MEMBERS + i);
    workload_send(client, "SADD m:set%" PRIu32 "%s", set, members);
}

static void send_next_request(struct workload_client *client)
{
    struct backlog_state *all = client->run->state;
    struct backlog_client *c = &all->list[client->index];
    struct world *w = client->run->world;
    const uint64_t roll = prng_below(&client->prng, 10);

    if (all->start_at_ns == 0 && client->index == 0)
        workload_send(client, "KEYSPACE CREATE m MODE multi SHARDS 4");
    if (all->start_at_ns == 0 || w->time.now_ns < all->start_at_ns || c->n_complete_sets == SETS)
        return;
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].process != NULL) check_server_budget(w, all, &w->machines[i]);
    c->request = client->run->is_finishing ? REQUEST_FINAL_COUNT
                 : roll < 1                ? REQUEST_ADD
                 : roll < 7                ? REQUEST_STRING
                                           : REQUEST_COUNT;
    c->set = client->run->is_finishing ? c->n_complete_sets
                                       : (uint32_t)prng_below(&client->prng, SETS);
    if (c->request == REQUEST_ADD)
        send_sadd(client, c->set, all->n_adds++);
    else if (c->request == REQUEST_STRING)
        workload_send(client,
                      "EVAL \"return redis.call('SET',KEYS[1],string.rep('x',%d))\" 1 m:%" PRIu64,
                      STRING_BYTES, prng_below(&client->prng, STRINGS));
    else
        workload_send(client, "SCARD m:set%" PRIu32, c->set);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct backlog_state *all = client->run->state;
    struct backlog_client *c = &all->list[client->index];
    struct world *w = client->run->world;
    int64_t n;

    if (outcome != OUTCOME_OK) return;
    if (all->start_at_ns == 0) {
        all->start_at_ns = w->time.now_ns + START_MS * NS_PER_MS;
        return;
    }
    if (c->request == REQUEST_ADD) all->acknowledged[c->set] += MEMBERS;
    if (c->request == REQUEST_ADD || c->request == REQUEST_STRING) return;
    check(reply_read_int(reply, &n));
    if (n % MEMBERS != 0)
        world_fail(w, "client %" PRIu32 " counted %" PRId64 " members, but each SADD adds %d (MB4)",
                   client->index, n, MEMBERS);
    if (c->request != REQUEST_FINAL_COUNT || n < all->acknowledged[c->set]) return;
    all->n_finished += ++c->n_complete_sets == SETS;
    client->run->is_done = all->n_finished == WORKLOAD_CLIENTS;
}

const struct workload workload_multi_backlog = {
    .state_bytes = sizeof(struct backlog_state),
    .send_request = send_next_request,
    .on_reply = on_reply,
    .pause_ms_max = 40,
    .timeout_message = "a replica lacks acknowledged members although all faults have ended (MB5)",
};
