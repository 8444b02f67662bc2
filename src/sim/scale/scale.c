/* SPDX-License-Identifier: Apache-2.0 */
/* Takes a scale plan through the phases that scale.h describes. */
#include "sim/scale/scale.h"

#include <stdio.h>

#include "controller/controller.h"
#include "peer/peer_state.h"
#include "sim/scale/census.h"
#include "sim/scale/figures.h"
#include "sim/scale/writers.h"
#include "sim/workloads/workload.h"

enum {
    POLL_INTERVAL_MS = 100,
    PHASE_MS_MAX = 120000,
    STARTING_MS = 2000,
    IDLE_MS = 2000,
    /* The logs are small, so that the disks of all machines fit in memory. */
    SEGMENT_BYTES = 64 << 10,
    LOG_BYTES = 192 << 10,
};

/* ---- waiting and counting ---- */

static uint64_t now_ms(const struct world *w)
{
    return w->time.now_ns / NS_PER_MS;
}

/* Runs the world for one interval. Fails if the phase has taken too long. */
static void run_poll_interval(struct world *w, uint64_t began_ms, const char *failure_text)
{
    if (now_ms(w) > began_ms + PHASE_MS_MAX)
        world_fail(w, "after %d s, %s", PHASE_MS_MAX / 1000, failure_text);
    (void)world_run_until(w, w->time.now_ns + POLL_INTERVAL_MS * NS_PER_MS, NULL);
}

static void wait_until_healthy(struct world *w)
{
    const uint64_t began_ms = now_ms(w);

    for (const char *problem; (problem = census_find_problem(w)) != NULL;)
        run_poll_interval(w, began_ms, problem);
}

static void wait_until_idle(struct world *w)
{
    for (const uint64_t began_ms = now_ms(w); !census_is_cluster_idle(w);)
        run_poll_interval(w, began_ms, "the cluster is not idle");
    wait_until_healthy(w);
}

static void run_writers_until_done(struct world *w, enum writers_job job)
{
    writers_set_job(w, job);
    for (const uint64_t began_ms = now_ms(w); !writers_are_done(w);)
        run_poll_interval(w, began_ms, "a client has not finished");
    writers_set_job(w, WRITERS_IDLE);
}

/* Returns the number of entries in the meta shard's log. The cluster must be healthy. */
static uint64_t count_meta_entries(struct world *w)
{
    return controller_meta_applied_index(census_meta_leader(w)->process->server).v;
}

/* The counters of one server, or their sum over all servers. */
struct load_counters {
    uint64_t sends, bytes, iterations, conn_visits, groups, memory_bytes;
};

static void add_load(struct load_counters *sum, const struct machine *m)
{
    const struct server *s = m->process->server;

    sum->sends += m->n_sends;
    sum->bytes += m->sent_bytes;
    sum->iterations += s->stats.iterations;
    sum->conn_visits += s->peer->n_conn_visits;
    sum->groups += s->n_groups;
    sum->memory_bytes += m->process->mem.used;
}

static struct load_counters load_of_machine(const struct machine *m)
{
    struct load_counters load = {0};

    add_load(&load, m);
    return load;
}

static struct load_counters load_of_cluster(const struct world *w)
{
    struct load_counters sum = {0};

    for (uint32_t i = 0; i < w->plan->machines; i++)
        add_load(&sum, &w->machines[i]);
    return sum;
}

/* ---- the phases ---- */

static uint32_t zone_of(const struct world *w, uint32_t machine)
{
    return machine % w->plan->scale.zones;
}

static void measure_forming(struct world *w, struct figures *f)
{
    const uint32_t n = w->plan->machines;

    for (uint32_t i = 0; i < n; i++) {
        struct machine *m = &w->machines[i];
        snprintf(m->zone, sizeof m->zone, "z%u", zone_of(w, i) + 1);
        m->limits.replace_after_ns = SCALE_REPLACE_AFTER_MS * NS_PER_MS;
        m->limits.wal_segment_bytes = SEGMENT_BYTES;
        m->limits.wal_keep_bytes = m->limits.log_cache_bytes = LOG_BYTES;
        m->limits.log_bytes_checkpoint = LOG_BYTES;
        world_start_server(w, i);
        (void)world_run_until(w, w->time.now_ns + STARTING_MS * NS_PER_MS / n, NULL);
    }
    wait_until_healthy(w);
    figure_record(f, FIGURE_forming_ms, now_ms(w));
    figure_record(f, FIGURE_forming_entries, count_meta_entries(w));
}

static void measure_keyspace_creation(struct world *w, struct figures *f)
{
    const uint64_t began_ms = now_ms(w), entries = count_meta_entries(w);

    workload_begin(w);
    run_writers_until_done(w, WRITERS_CREATE);
    wait_until_healthy(w);
    check(census_meta_leader(w)->process->server->meta.n_shards == w->plan->scale.shards);
    figure_record(f, FIGURE_creating_ms, now_ms(w) - began_ms);
    figure_record(f, FIGURE_creating_entries, count_meta_entries(w) - entries);
}

/* Pauses or resumes the servers' health checks. After a change, servers run these checks for some
 * time and then stop. A large cluster would take too long to stop, so the idle phase pauses the
 * checks. */
static void pause_health_checks(struct world *w, bool paused)
{
    for (uint32_t i = 0; i < w->plan->machines; i++)
        w->machines[i].process->server->config.without_timeline = paused;
}

static void measure_idle(struct world *w, struct figures *f)
{
    pause_health_checks(w, true);
    wait_until_idle(w);
    const struct machine *leader = census_meta_leader(w);
    const struct load_counters all = load_of_cluster(w), own = load_of_machine(leader);
    const uint64_t entries = count_meta_entries(w), n = w->plan->machines;
    const uint64_t seconds = IDLE_MS / 1000;

    (void)world_run_until(w, w->time.now_ns + IDLE_MS * NS_PER_MS, NULL);
    const struct load_counters all_now = load_of_cluster(w), own_now = load_of_machine(leader);
    figure_record(f, FIGURE_idle_sends, (all_now.sends - all.sends) / n / seconds);
    figure_record(f, FIGURE_idle_bytes, (all_now.bytes - all.bytes) / n / seconds);
    figure_record(f, FIGURE_idle_iterations, (all_now.iterations - all.iterations) / n / seconds);
    figure_record(f, FIGURE_idle_visits, (all_now.conn_visits - all.conn_visits) / n / seconds);
    figure_record(f, FIGURE_idle_groups, all_now.groups / n);
    figure_record(f, FIGURE_idle_memory, all_now.memory_bytes / n / 1024);
    figure_record(f, FIGURE_leader_sends, (own_now.sends - own.sends) / seconds);
    figure_record(f, FIGURE_leader_bytes, (own_now.bytes - own.bytes) / seconds);
    figure_record(f, FIGURE_leader_visits, (own_now.conn_visits - own.conn_visits) / seconds);
    figure_record(f, FIGURE_idle_entries, count_meta_entries(w) - entries);
    pause_health_checks(w, false);
}

/* Stops the zone's servers, and starts each when it has exited. Returns the longest time
 * for which some shard was not writable. */
static uint64_t restart_zone(struct world *w, uint32_t zone)
{
    const uint64_t began_ms = now_ms(w);
    uint64_t writable_ms = began_ms, longest_ms = 0;

    for (uint32_t i = zone; i < w->plan->machines; i += w->plan->scale.zones)
        world_stop_server(w, i);
    for (const char *problem = "a server is stopping"; problem != NULL;
         problem = census_find_problem(w)) {
        run_poll_interval(w, began_ms, problem);
        if (census_count_unwritable_shards(w) == 0) writable_ms = now_ms(w);
        if (now_ms(w) - writable_ms > longest_ms) longest_ms = now_ms(w) - writable_ms;
        for (uint32_t i = zone; i < w->plan->machines; i += w->plan->scale.zones)
            if (w->machines[i].process == NULL) world_start_server(w, i);
    }
    return longest_ms;
}

static void measure_rolling_restart(struct world *w, struct figures *f)
{
    const uint64_t entries = count_meta_entries(w);
    uint64_t slowest_ms = 0, unwritable_ms = 0;

    for (uint32_t zone = 0; zone < w->plan->scale.zones; zone++) {
        const uint64_t began_ms = now_ms(w), ms = restart_zone(w, zone);
        if (ms > unwritable_ms) unwritable_ms = ms;
        if (now_ms(w) - began_ms > slowest_ms) slowest_ms = now_ms(w) - began_ms;
    }
    figure_record(f, FIGURE_restart_ms, slowest_ms);
    figure_record(f, FIGURE_restart_unwritable, unwritable_ms);
    figure_record(f, FIGURE_restart_entries, count_meta_entries(w) - entries);
}

/* Waits for the cluster to recover from the power cuts that have just happened. */
static void measure_recovery(struct world *w, struct figures *f, enum figure writable,
                             enum figure rebuilt)
{
    const uint64_t began_ms = now_ms(w);

    while (census_count_unwritable_shards(w) > 0)
        run_poll_interval(w, began_ms, "a shard is not writable");
    figure_record(f, writable, now_ms(w) - began_ms);
    (void)world_run_until(w, (began_ms + SCALE_REPLACE_AFTER_MS) * NS_PER_MS, NULL);
    const struct machine *leader = census_meta_leader(w);
    const struct load_counters before = load_of_machine(leader);
    wait_until_healthy(w);
    const uint64_t ms = now_ms(w) - began_ms - SCALE_REPLACE_AFTER_MS;
    figure_record(f, rebuilt, ms);
    if (rebuilt != FIGURE_zone_rebuilt_ms || ms == 0) return;
    figure_record(f, FIGURE_zone_leader_sends, (leader->n_sends - before.sends) * 1000 / ms);
    figure_record(f, FIGURE_zone_leader_bytes,
                  (leader->sent_bytes - before.bytes) / ms / w->plan->machines);
}

/* Cuts the power of the server that leads the most shards, other than the meta leader. */
static void measure_server_loss(struct world *w, struct figures *f)
{
    const uint64_t entries = count_meta_entries(w);
    const uint32_t leader = census_meta_leader(w)->index;
    uint32_t victim = 0, led_max = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        uint32_t at = 0, led = 0;
        for (struct shard *s; (s = server_next_replica(w->machines[i].process->server, &at));)
            led += shard_is_ready_leader(s);
        if (i == leader || led <= led_max) continue;
        led_max = led;
        victim = i;
    }
    world_kill_server(w, victim, true);
    measure_recovery(w, f, FIGURE_server_writable_ms, FIGURE_server_rebuilt_ms);
    figure_record(f, FIGURE_server_entries, count_meta_entries(w) - entries);
}

static void measure_zone_loss(struct world *w, struct figures *f)
{
    const uint64_t entries = count_meta_entries(w);
    const uint32_t zone = zone_of(w, census_meta_leader(w)->index);

    for (uint32_t i = zone; i < w->plan->machines; i += w->plan->scale.zones)
        world_kill_server(w, i, true);
    measure_recovery(w, f, FIGURE_zone_writable_ms, FIGURE_zone_rebuilt_ms);
    figure_record(f, FIGURE_zone_entries, count_meta_entries(w) - entries);
}

void scale_run(struct world *w)
{
    struct figures figures = {.world = w};

    measure_forming(w, &figures);
    measure_keyspace_creation(w, &figures);
    measure_idle(w, &figures);
    writers_set_job(w, WRITERS_WRITE);
    measure_rolling_restart(w, &figures);
    measure_server_loss(w, &figures);
    measure_zone_loss(w, &figures);
    run_writers_until_done(w, WRITERS_READ_BACK);
    wait_until_healthy(w);
    census_verify_replicas(w);
    figures_check_limits(&figures);
}
