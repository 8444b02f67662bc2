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
    LOOK_MS = 100,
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
static void advance(struct world *w, uint64_t began_ms, const char *waits_for)
{
    if (now_ms(w) > began_ms + PHASE_MS_MAX)
        world_fail(w, "after %d s, %s", PHASE_MS_MAX / 1000, waits_for);
    (void)world_run(w, w->time.now_ns + LOOK_MS * NS_PER_MS, NULL);
}

static void wait_whole(struct world *w)
{
    const uint64_t began_ms = now_ms(w);

    for (const char *flaw; (flaw = census_flaw(w)) != NULL;)
        advance(w, began_ms, flaw);
}

static void wait_idle(struct world *w)
{
    for (const uint64_t began_ms = now_ms(w); !census_is_idle(w);)
        advance(w, began_ms, "the cluster is not idle");
    wait_whole(w);
}

static void wait_writers(struct world *w, enum writers_job job)
{
    writers_assign(w, job);
    for (const uint64_t began_ms = now_ms(w); !writers_are_done(w);)
        advance(w, began_ms, "a client has not finished");
    writers_assign(w, WRITERS_REST);
}

/* Returns the number of entries in the meta shard's log. The cluster must be whole. */
static uint64_t meta_entries(struct world *w)
{
    return reconcile_meta_applied_index(census_meta_leader(w)->process->server).v;
}

/* The counters of one server, or their sum over all servers. */
struct load {
    uint64_t sends, bytes, iterations, visits, groups, memory;
};

static void add_load(struct load *sum, const struct machine *m)
{
    const struct server *s = m->process->server;

    sum->sends += m->sends;
    sum->bytes += m->sent_bytes;
    sum->iterations += s->stats.iterations;
    sum->visits += s->peer->n_conn_visits;
    sum->groups += s->n_groups;
    sum->memory += m->process->mem.used;
}

static struct load load_of(const struct machine *m)
{
    struct load load = {0};

    add_load(&load, m);
    return load;
}

static struct load load_of_all(const struct world *w)
{
    struct load sum = {0};

    for (uint32_t i = 0; i < w->plan->machines; i++)
        add_load(&sum, &w->machines[i]);
    return sum;
}

/* ---- the phases ---- */

static uint32_t zone_of(const struct world *w, uint32_t machine)
{
    return machine % w->plan->scale.zones;
}

static void form(struct world *w, struct figures *f)
{
    const uint32_t n = w->plan->machines;

    for (uint32_t i = 0; i < n; i++) {
        struct machine *m = &w->machines[i];
        snprintf(m->zone, sizeof m->zone, "z%u", zone_of(w, i) + 1);
        m->limits.replace_after_ns = SCALE_REPLACE_AFTER_MS * NS_PER_MS;
        m->limits.wal_segment_bytes = SEGMENT_BYTES;
        m->limits.wal_keep_bytes = m->limits.log_cache_bytes = LOG_BYTES;
        m->limits.log_bytes_checkpoint = LOG_BYTES;
        world_start(w, i);
        (void)world_run(w, w->time.now_ns + STARTING_MS * NS_PER_MS / n, NULL);
    }
    wait_whole(w);
    figure_record(f, FIGURE_forming_ms, now_ms(w));
    figure_record(f, FIGURE_forming_entries, meta_entries(w));
}

static void create(struct world *w, struct figures *f)
{
    const uint64_t began_ms = now_ms(w), entries = meta_entries(w);

    workload_begin(w);
    wait_writers(w, WRITERS_CREATE);
    wait_whole(w);
    check(census_meta_leader(w)->process->server->meta.n_shards == w->plan->scale.shards);
    figure_record(f, FIGURE_creating_ms, now_ms(w) - began_ms);
    figure_record(f, FIGURE_creating_entries, meta_entries(w) - entries);
}

/* The servers check the cluster's health for some time after a change, and then stop. A
 * large cluster would take too long to reach that state, so the idle phase pauses them. */
static void pause_health_checks(struct world *w, bool paused)
{
    for (uint32_t i = 0; i < w->plan->machines; i++)
        w->machines[i].process->server->config.without_timeline = paused;
}

static void measure_idle(struct world *w, struct figures *f)
{
    pause_health_checks(w, true);
    wait_idle(w);
    const struct machine *leader = census_meta_leader(w);
    const struct load all = load_of_all(w), own = load_of(leader);
    const uint64_t entries = meta_entries(w), n = w->plan->machines;
    const uint64_t seconds = IDLE_MS / 1000;

    (void)world_run(w, w->time.now_ns + IDLE_MS * NS_PER_MS, NULL);
    const struct load all_now = load_of_all(w), own_now = load_of(leader);
    figure_record(f, FIGURE_idle_sends, (all_now.sends - all.sends) / n / seconds);
    figure_record(f, FIGURE_idle_bytes, (all_now.bytes - all.bytes) / n / seconds);
    figure_record(f, FIGURE_idle_iterations, (all_now.iterations - all.iterations) / n / seconds);
    figure_record(f, FIGURE_idle_visits, (all_now.visits - all.visits) / n / seconds);
    figure_record(f, FIGURE_idle_groups, all_now.groups / n);
    figure_record(f, FIGURE_idle_memory, all_now.memory / n / 1024);
    figure_record(f, FIGURE_leader_sends, (own_now.sends - own.sends) / seconds);
    figure_record(f, FIGURE_leader_bytes, (own_now.bytes - own.bytes) / seconds);
    figure_record(f, FIGURE_leader_visits, (own_now.visits - own.visits) / seconds);
    figure_record(f, FIGURE_idle_entries, meta_entries(w) - entries);
    pause_health_checks(w, false);
}

/* Stops the zone's servers, and starts each when it has exited. Returns the longest time
 * for which some shard was not writable. */
static uint64_t restart_zone(struct world *w, uint32_t zone)
{
    const uint64_t began_ms = now_ms(w);
    uint64_t writable_ms = began_ms, longest_ms = 0;

    for (uint32_t i = zone; i < w->plan->machines; i += w->plan->scale.zones)
        world_stop(w, i);
    for (const char *flaw = "a server is stopping"; flaw != NULL; flaw = census_flaw(w)) {
        advance(w, began_ms, flaw);
        if (census_unwritable(w) == 0) writable_ms = now_ms(w);
        if (now_ms(w) - writable_ms > longest_ms) longest_ms = now_ms(w) - writable_ms;
        for (uint32_t i = zone; i < w->plan->machines; i += w->plan->scale.zones)
            if (w->machines[i].process == NULL) world_start(w, i);
    }
    return longest_ms;
}

static void restart(struct world *w, struct figures *f)
{
    const uint64_t entries = meta_entries(w);
    uint64_t slowest_ms = 0, unwritable_ms = 0;

    for (uint32_t zone = 0; zone < w->plan->scale.zones; zone++) {
        const uint64_t began_ms = now_ms(w), ms = restart_zone(w, zone);
        if (ms > unwritable_ms) unwritable_ms = ms;
        if (now_ms(w) - began_ms > slowest_ms) slowest_ms = now_ms(w) - began_ms;
    }
    figure_record(f, FIGURE_restart_ms, slowest_ms);
    figure_record(f, FIGURE_restart_unwritable, unwritable_ms);
    figure_record(f, FIGURE_restart_entries, meta_entries(w) - entries);
}

/* Waits for the cluster to recover from the power cuts that have just happened. */
static void recover(struct world *w, struct figures *f, enum figure writable, enum figure rebuilt)
{
    const uint64_t began_ms = now_ms(w);

    while (census_unwritable(w) > 0)
        advance(w, began_ms, "a shard is not writable");
    figure_record(f, writable, now_ms(w) - began_ms);
    (void)world_run(w, (began_ms + SCALE_REPLACE_AFTER_MS) * NS_PER_MS, NULL);
    const struct machine *leader = census_meta_leader(w);
    const struct load before = load_of(leader);
    wait_whole(w);
    const uint64_t ms = now_ms(w) - began_ms - SCALE_REPLACE_AFTER_MS;
    figure_record(f, rebuilt, ms);
    if (rebuilt != FIGURE_zone_rebuilt_ms || ms == 0) return;
    figure_record(f, FIGURE_zone_leader_sends, (leader->sends - before.sends) * 1000 / ms);
    figure_record(f, FIGURE_zone_leader_bytes,
                  (leader->sent_bytes - before.bytes) / ms / w->plan->machines);
}

/* Cuts the power of the server that leads the most shards, other than the meta leader. */
static void lose_server(struct world *w, struct figures *f)
{
    const uint64_t entries = meta_entries(w);
    const uint32_t leader = census_meta_leader(w)->index;
    uint32_t victim = 0, most = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        uint32_t at = 0, led = 0;
        for (struct shard *s; (s = server_next_replica(w->machines[i].process->server, &at));)
            led += shard_is_ready_leader(s);
        if (i == leader || led <= most) continue;
        most = led;
        victim = i;
    }
    world_kill(w, victim, true);
    recover(w, f, FIGURE_server_writable_ms, FIGURE_server_rebuilt_ms);
    figure_record(f, FIGURE_server_entries, meta_entries(w) - entries);
}

static void lose_zone(struct world *w, struct figures *f)
{
    const uint64_t entries = meta_entries(w);
    const uint32_t zone = zone_of(w, census_meta_leader(w)->index);

    for (uint32_t i = zone; i < w->plan->machines; i += w->plan->scale.zones)
        world_kill(w, i, true);
    recover(w, f, FIGURE_zone_writable_ms, FIGURE_zone_rebuilt_ms);
    figure_record(f, FIGURE_zone_entries, meta_entries(w) - entries);
}

void scale_run(struct world *w)
{
    struct figures figures = {.world = w};

    form(w, &figures);
    create(w, &figures);
    measure_idle(w, &figures);
    writers_assign(w, WRITERS_WRITE);
    restart(w, &figures);
    lose_server(w, &figures);
    lose_zone(w, &figures);
    wait_writers(w, WRITERS_READ_BACK);
    wait_whole(w);
    census_verify(w);
    figures_verify(&figures);
}
