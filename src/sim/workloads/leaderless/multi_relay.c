/* SPDX-License-Identifier: Apache-2.0 */
/* A workload (workload.h) for relaying between the regions of a MODE multi keyspace
 * (replication/multi/relay.c). Every machine must have a site of the keyspace "own", and
 * the plan must name the regions. Faults may hit machines, but not links.
 *
 *    RL1  The links carry at most 1.1 copies of each write for each other region. All
 *         traffic between the regions counts. With faults the limit is 2 copies, because
 *         the writes that were sent to a failed relay must cross again.
 *    RL2  A write reaches every site within one round trip and 100 ms. In a run with
 *         faults, the limit is 6.2 s and three round trips from the time since which both
 *         sites have worked. A relay may stall for 1 s and then lose power, which is
 *         noticed after 5 s. The round trips are for two switches of the source, and the
 *         remaining 0.2 s are for a late timer and for sending the backlog. The sum
 *         is less than a site waits before it requests entries past its relay. That
 *         wait may apply to the writes of a failed third site, so the time does not count
 *         while the receiver lacks such a write that the writer has.
 *    RL3  In a run without faults, WAIT counts all other sites within two round trips. */
#include <inttypes.h>
#include <stdio.h>

#include "base/minmax.h"
#include "context/context.h"
#include "resp/reply.h"
#include "shard/multi/site.h"
#include "sim/exemption.h"
#include "sim/workloads/workload.h"

enum {
    VALUE_BYTES = 4000,
    KEYS = 20,
    SLACK_MS = 100,
    FAULTS_LIMIT_MS = 6200,
    FAULTS_PAUSE_MS = 100, /* Runs with faults are longer, so their clients write less. */
};

struct timed_writer {
    /* The write whose replication to the other sites is being timed; dot.n is 0 if there is
     * none. */
    struct dot dot;
    uint64_t written_ns;
    uint64_t not_working_ns; /* When the machine was last seen not working. */
    /* For each other machine, the last time that it lacked a write which this machine had and whose
     * originating replica had failed. */
    uint64_t blocked_ns[PLAN_MACHINES_MAX];
};

struct relay_run {
    struct timed_writer writers[PLAN_MACHINES_MAX];
    bool sent_wait[WORKLOAD_CLIENTS];
    uint64_t link_bytes_before, value_bytes;
    uint64_t checked_ns;
};

static uint64_t total_link_bytes(const struct world *w)
{
    uint64_t bytes = 0;

    for (uint32_t from = 0; from < NET_REGIONS_MAX; from++)
        for (uint32_t to = 0; to < NET_REGIONS_MAX; to++)
            bytes += w->net.links[from][to].carried_bytes;
    return bytes;
}

static void init_workload(struct workload_run *run)
{
    struct relay_run *r = run->state;

    check(run->world->plan->regions != NULL);
    r->link_bytes_before = total_link_bytes(run->world);
}

/* ---- checking ---- */

static void check_link_traffic(struct world *w, const struct relay_run *r)
{
    uint64_t other_regions = 0;

    for (int region = 'b'; region < 'a' + NET_REGIONS_MAX; region++)
        other_regions += strchr(w->plan->regions, region) != NULL;
    check(other_regions > 0);
    const uint64_t percent = (total_link_bytes(w) - r->link_bytes_before) * 100 /
                             (r->value_bytes * other_regions);
    for (uint32_t i = 0; i < w->plan->machines; i++)
        world_log(w, "%s received %" PRIu64 " entries twice", w->machines[i].name,
                  w->machines[i].process->server->replica_budget.n_duplicates);
    world_log(w, "the links carried %" PRIu64 " %% of the written bytes", percent);
    if (percent > (w->schedule.n == 0 ? 110u : 200u))
        world_fail(w, "the links carried %" PRIu64 " %% of the written bytes (RL1)", percent);
}

/* Returns the replication core of the machine's site, or NULL if the machine is not
 * working. */
static const struct causal *find_causal_core(const struct machine *m, struct group_id group)
{
    const struct shard *s = machine_find_replica(m, group);

    if (s == NULL || s->site == NULL || !s->site->has_started || m->n_pause_faults > 0 ||
        m->disk_stalled_until_ns > m->world->time.now_ns)
        return NULL;
    return s->site->causal;
}

/* Returns whether machine `to` is missing a write that machine `from` has, and whose writer is not
 * working. Causal delivery then delays the later writes of `from`. */
static bool misses_write_of_failed_site(const struct world *w, const struct causal *const *cores,
                                        uint32_t from, uint32_t to)
{
    const struct version_vector *has = causal_logged_vector(cores[from]);

    for (uint32_t k = 0; k < has->n; k++) {
        bool works = false;

        for (uint32_t i = 0; i < w->plan->machines; i++)
            works |= cores[i] != NULL &&
                     w->machines[i].process->server->identity.server.v == has->at[k].writer >> 32;
        if (!works && !version_vector_includes(causal_logged_vector(cores[to]), has->at[k]))
            return true;
    }
    return false;
}

/* Returns true if the timed write of machine `from` has reached all working sites. */
static bool has_reached_all_sites(struct world *w, struct relay_run *r,
                                  const struct causal *const *cores, uint32_t from)
{
    struct timed_writer *writer = &r->writers[from];
    const uint64_t limit_ns = w->schedule.n > 0
                                  ? FAULTS_LIMIT_MS * NS_PER_MS + 3 * distance_rtt_ns(w)
                                  : distance_rtt_ns(w) + SLACK_MS * NS_PER_MS;
    bool is_everywhere = true;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        if (cores[i] == NULL ||
            version_vector_includes(causal_logged_vector(cores[i]), writer->dot))
            continue;
        if (EXEMPT(write_waits_for_failed_site, misses_write_of_failed_site(w, cores, from, i)))
            writer->blocked_ns[i] = w->time.now_ns;
        const uint64_t since_ns = max_u64(
            max_u64(writer->written_ns, writer->blocked_ns[i]),
            max_u64(writer->not_working_ns, r->writers[i].not_working_ns));
        if (w->time.now_ns > since_ns + limit_ns)
            world_fail(w, "a write of %s has not reached %s after %" PRIu64 " ms (RL2)",
                       w->machines[from].name, w->machines[i].name, limit_ns / NS_PER_MS);
        is_everywhere = false;
    }
    return is_everywhere;
}

/* Times one write of each site at a time. Returns true if no timed write is in flight. */
static bool check_replication_delays(struct world *w, struct relay_run *r)
{
    const struct group_id group = world_group_under_test(w);
    const struct causal *cores[PLAN_MACHINES_MAX] = {0};
    bool is_idle = true;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        cores[i] = find_causal_core(&w->machines[i], group);
        if (cores[i] == NULL) r->writers[i].not_working_ns = w->time.now_ns;
    }
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        struct timed_writer *writer = &r->writers[i];
        if (cores[i] == NULL) continue;
        if (has_reached_all_sites(w, r, cores, i)) {
            const uint64_t id = causal_last_own_dot(cores[i]).writer;
            writer->dot = (struct dot){id, version_vector_get(causal_durable_vector(cores[i]), id)};
            writer->written_ns = w->time.now_ns;
        }
        is_idle = has_reached_all_sites(w, r, cores, i) && is_idle;
    }
    return is_idle;
}

/* ---- the clients ---- */

/* Sends a SET whose value is random, so that compression cannot hide a second copy. */
static void send_write(struct workload_client *client)
{
    char line[VALUE_BYTES + 64];
    const size_t at = (size_t)snprintf(line, sizeof line, "SET own:%" PRIu32 ":%" PRIu64 " ",
                                       client->index, prng_below(&client->prng, KEYS));

    for (size_t i = 0; i < VALUE_BYTES; i++)
        line[at + i] = (char)('a' + prng_below(&client->prng, 26));
    memcpy(line + at + VALUE_BYTES, "\r\n", sizeof "\r\n");
    sim_conn_send(&client->conn, line);
    client->is_waiting = true;
}

static void send_next_request(struct workload_client *client)
{
    struct relay_run *r = client->run->state;
    struct world *w = client->run->world;

    if (w->time.now_ns >= r->checked_ns + 10 * NS_PER_MS) {
        r->checked_ns = w->time.now_ns;
        client->run->is_done = check_replication_delays(w, r) && client->run->is_finishing &&
                               !workload_has_pending_requests(client->run);
        if (client->run->is_done) check_link_traffic(w, r);
    }
    if (client->run->is_finishing) return;
    r->sent_wait[client->index] = w->schedule.n == 0 && w->faults_began_ns != 0 &&
                                  prng_chance(&client->prng, 10);
    if (r->sent_wait[client->index])
        workload_send(client, "WAIT %" PRIu32 " %" PRIu64, w->plan->machines - 1,
                      2 * distance_rtt_ns(w) / NS_PER_MS + SLACK_MS);
    else
        send_write(client);
}

static void on_reply(struct workload_client *client, enum op_outcome outcome, struct bytes reply)
{
    struct relay_run *r = client->run->state;
    struct world *w = client->run->world;
    int64_t n;

    if (w->schedule.n > 0) client->next_ns += FAULTS_PAUSE_MS * NS_PER_MS;
    if (!r->sent_wait[client->index]) {
        r->value_bytes += outcome != OUTCOME_FAILED ? VALUE_BYTES : 0;
        return;
    }
    if (!reply_read_int(reply, &n) || n < w->plan->machines - 1)
        world_fail(w, "WAIT did not count all other sites: %.*s (RL3)", (int)reply.len,
                   (const char *)reply.at);
    w->report.marks[MARK_waits_confirmed]++;
}

const struct workload workload_multi_relay = {
    .state_bytes = sizeof(struct relay_run),
    .init = init_workload,
    .send_request = send_next_request,
    .on_reply = on_reply,
    .pause_ms_max = 20,
    .owns_keyspace = true,
    .timeout_message = "a write has not reached every site although all faults have ended (RL2)",
};
