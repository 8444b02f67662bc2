/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the simulated world and runs its events. This file also has the clocks, the
 * allocator, the log output, and the queries that checkers use. See world.h. */
#include "sim/world/world.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "base/minmax.h"
#include "context/context.h"
#include "controller/controller.h"
#include "replication/raft/raft.h"
#include "shard/shard.h"
#include "sim/checkers/raft/checks.h"
#include "sim/checkers/reshard_check.h"
#include "sim/faults/flipped_byte.h"
#include "sim/faults/reshard_faults.h"
#include "sim/workloads/admin/cluster_backup.h"
#include "sim/workloads/admin/shard_backup.h"
#include "sim/workloads/basic_clients.h"
#include "sim/workloads/commands/client_caching.h"
#include "sim/workloads/commands/collections.h"
#include "sim/workloads/commands/cross_shard.h"
#include "sim/workloads/commands/expiry.h"
#include "sim/workloads/commands/job_queues.h"
#include "sim/workloads/commands/locks.h"
#include "sim/workloads/commands/pubsub.h"
#include "sim/workloads/commands/sessions.h"
#include "sim/workloads/leaderless/multi_collections.h"
#include "sim/workloads/leaderless/multi_master.h"
#include "sim/workloads/outage_probe.h"
#include "sim/workloads/workload.h"
#include "sim/world/machine.h"

/* ---- logging and failing ---- */

void world_log(struct world *w, const char *format, ...)
{
    if (!w->verbose) return;
    va_list args;
    va_start(args, format);
    printf("%12.6f  ", (double)w->time.now_ns / 1e9);
    vprintf(format, args);
    printf("\n");
    va_end(args);
}

[[noreturn]] void world_fail(struct world *w, const char *format, ...)
{
    struct run_report *r = &w->report;
    va_list args;

    va_start(args, format);
    const int at = snprintf(r->text, sizeof r->text, "at %.6f s: ", (double)w->time.now_ns / 1e9);
    vsnprintf(r->text + at, sizeof r->text - (size_t)at, format, args);
    va_end(args);
    r->result = REPORT_FAILED;
    r->ended_ns = w->time.now_ns;
    r->n_events = w->time.n_events;
    world_log(w, "FAILED %s", r->text);
    report_write_and_exit(r);
}

void world_add_to_trace(struct world *w, uint64_t a, uint64_t b)
{
    const uint64_t all[4] = {w->report.trace_hash, w->time.now_ns, a, b};

    w->report.trace_hash = hash64((struct bytes){(const uint8_t *)all, sizeof all});
}

/* ---- memory ---- */

/* The simulator's realloc(). `ctx` holds the salt, a byte that differs between two
 * otherwise identical runs. New memory is filled with the salt, and each block is padded
 * by an amount that depends on the salt. Code that reads uninitialized memory or depends
 * on addresses therefore behaves differently in the two runs. */
static void *salted_realloc(void *ctx, void *old, size_t size_old, size_t size_new)
{
    const uint8_t salt = (uint8_t)(uintptr_t)ctx;

    if (size_new == 0) {
        free(old);
        return NULL;
    }
    uint8_t *resized = realloc(old, size_new + (salt & 0x38u) * 2);
    if (resized == NULL) abort();
    /* Filling the stack of a coroutine would take milliseconds. */
    if (size_new > size_old && size_new != MEM_STACK_BYTES)
        memset(resized + size_old, salt, size_new - size_old);
    return resized;
}

/* ---- clocks ---- */

static uint64_t monotonic_ns_at(const struct machine *m, uint64_t now_ns)
{
    const uint64_t passed = now_ns - m->anchor_ns;
    const uint64_t rate = (uint64_t)(1000000 + m->rate_ppm);

    return m->anchor_local_ns + passed / 1000000 * rate + passed % 1000000 * rate / 1000000;
}

uint64_t machine_to_world_ns(const struct machine *m, uint64_t monotonic_ns)
{
    const uint64_t rate = (uint64_t)(1000000 + m->rate_ppm);

    if (monotonic_ns <= m->anchor_local_ns) return m->anchor_ns;
    const uint64_t ahead = monotonic_ns - m->anchor_local_ns;
    return m->anchor_ns + ahead / rate * 1000000 + ahead % rate * 1000000 / rate + 2;
}

struct wall_time world_true_wall_time(const struct world *w)
{
    return (struct wall_time){INT64_C(1700000000000) +
                              (int64_t)((w->time.now_ns + w->skipped_ns) / NS_PER_MS)};
}

void world_skip_time(struct world *w, uint64_t ns)
{
    w->skipped_ns += ns;
    for (struct machine *m = w->machines; m < w->machines + w->plan->machines; m++) {
        m->anchor_local_ns += ns;
        if (m->process != NULL) world_schedule_iteration(m);
    }
}

struct wall_time machine_wall_time(const struct machine *m)
{
    return (struct wall_time){world_true_wall_time(m->world).ms + m->wall_offset_ms};
}

struct instant machine_monotonic_time(const struct machine *m)
{
    return (struct instant){monotonic_ns_at(m, m->world->time.now_ns)};
}

/* ---- creating and running the world ---- */

static uint64_t pick_random(struct prng *p, const uint64_t *from, uint32_t n)
{
    return from[prng_below(p, n)];
}

/* Chooses the machine's snapshot limits at random. Simulated shards are small, so most runs lower
 * the limits to make even tiny snapshots differential. */
static void draw_snapshot_limits(const struct world *w, struct machine *m)
{
    static const uint64_t range_bytes[] = {1, 64, 128, 512};
    struct prng p = prng_for_stream(w->seed, PRNG_LIMITS + 200 + m->index);

    /* Use small change feed chunks, except with this workload. Each reply holds one chunk, so a
     * distant client that reads megabytes would fall below the minimum rate for reading a
     * snapshot. */
    if (w->plan->workload != &workload_fast_writers) m->limits.feed_chunk_bytes = 400;
    if (w->plan->drill != NULL) m->limits.feed_chunk_bytes = 4000; /* Drills take many snapshots. */
    m->limits.snapshot_range_bytes = (uint32_t)pick_random(&p, range_bytes, 4);
    if (prng_chance(&p, 800)) m->limits.snapshot_small_bytes = 1;
}

/* Chooses the machine's server settings, such as buffer sizes, and the machine's clock
 * errors at random from the seed. The size limits are small enough for a short run to
 * reach them. */
static void draw_machine_settings(struct world *w, struct machine *m)
{
    static const uint64_t small[] = {16 << 10, 64 << 10, 256 << 10, 1 << 20};
    struct prng p = prng_for_stream(w->seed, PRNG_LIMITS + 100 + m->index);
    struct server_limits *l = &m->limits;
    const bool tight = (w->plan->traits & PLAN_SHORT_LOGS) != 0;
    const bool large = (w->plan->traits & (PLAN_LARGE_VALUES | PLAN_MEDIUM_VALUES)) != 0;

    *l = server_limits_default();
    if (w->plan->varies_hang_timeout && w->seed % 2 == 1) l->hang_timeout_ns = 0;
    /* Skipped terms and rounds hide the bugs that need two candidates with the same number. */
    if (w->plan->machines > 1 || w->plan->scenario == NULL) l->term_gap_max = 1000;
    if (w->seed % 2 == 0 && w->plan->scenario == NULL) l->term_gap_max = 0;
    if (w->plan->measures_speed) return;
    draw_snapshot_limits(w, m);
    l->wal_segment_bytes = pick_random(&p, small, tight ? 2 : 4);
    l->wal_keep_bytes = tight ? 0 : pick_random(&p, small, 4);
    l->log_cache_bytes = pick_random(&p, small, tight ? 1 : 4);
    l->log_bytes_checkpoint = pick_random(&p, small, tight ? 1 : 4);
    l->memtable_bytes_max = prng_chance(&p, 500) ? pick_random(&p, small, 2) : 1 << 20;
    l->uncommitted_bytes_max = prng_chance(&p, 300) ? 64 << 10 : 4 << 20;
    if (large) l->uncommitted_bytes_max = 16 << 20;
    if ((w->plan->traits & PLAN_AUTO_REPLACE) != 0) {
        /* Use a shared generator, so that every machine gets the same setting. */
        struct prng shared_prng = prng_for_stream(w->seed, PRNG_LIMITS + 50);
        l->replace_after_ns = (4000 + prng_below(&shared_prng, 4000)) * NS_PER_MS;
    }
    if ((w->plan->traits & PLAN_LONG_LOGS) != 0) l->wal_keep_bytes = 64 << 20;
    if (flipped_byte_is_planned(w->plan)) l->scrub_interval_ns = prng_range(&p, 1, 6) * NS_PER_SEC;
    if (w->plan->log_cache_bytes > 0) l->log_cache_bytes = w->plan->log_cache_bytes;
    if (w->plan->log_bytes_checkpoint > 0) l->log_bytes_checkpoint = w->plan->log_bytes_checkpoint;
    if (w->plan->multi_work_max > 0) l->multi_work_max = w->plan->multi_work_max;
    if (w->plan->apply_work_max > 0) l->apply_work_max = w->plan->apply_work_max;
    if (w->plan->segment_bytes > 0) {
        l->wal_segment_bytes = l->log_bytes_checkpoint = w->plan->segment_bytes;
        l->wal_keep_bytes = 0;
    }
    if (prng_chance(&p, 300)) l->client_output_pause_bytes = 4096;
    if (w->plan->work_us != 0) {
        /* Limit the work of applying log entries to 200 ms of simulated time. */
        l->apply_work_max = 200000 / w->plan->work_us;
        if (w->plan->endless_commands) l->busy_timeout_ns = 8 * NS_PER_SEC;
    }
    if (w->plan->evict_percent > 0) l->evict_percent = w->plan->evict_percent;
    if (w->plan->client_memory_bytes > 0) l->client_memory = w->plan->client_memory_bytes;
    if ((w->plan->traits & PLAN_SINGLE_ENTRIES) != 0) l->append_entries_max = 1;
    if ((w->plan->traits & PLAN_SESSIONS) != 0) {
        /* Use a shared generator, so that every machine gets the same settings. */
        struct prng shared_prng = prng_for_stream(w->seed, PRNG_LIMITS + 50);
        if (prng_chance(&shared_prng, 600)) l->dedup_keep_ns = 30 * NS_PER_SEC;
        if (prng_chance(&shared_prng, 300)) l->dedup_max = 100;
    }
    /* When event loop iterations take simulated time, a server that handles only one input per
     * iteration would never catch up with a backlog. */
    m->one_input_per_iteration = prng_chance(&p, 150) && w->plan->work_us == 0;
    m->wall_offset_ms = (int64_t)prng_below(&p, 400) - 200;
    if ((w->plan->traits & PLAN_CLOCK_SKEW) != 0)
        m->wall_offset_ms = (int64_t)prng_below(&p, 7200000) - 3600000;
    /* With PLAN_WRONG_CLOCK, one machine starts with a wall clock that is wrong by hours,
     * but never machine 0. Machine 0 creates the cluster, so its clock alone defines the
     * cluster's time until other servers join. */
    const bool has_wrong_clock = (w->plan->traits & PLAN_WRONG_CLOCK) != 0 && m->index != 0 &&
                                 m->index == plan_victim_machine(w->plan, w->seed);
    if (has_wrong_clock) m->wall_offset_ms = (int64_t)prng_below(&p, 36000000) - 18000000;
    m->rate_ppm = (int64_t)prng_below(&p, 400) - 200;
    l->idle_after_ns = (200 + prng_below(&p, 1800)) * NS_PER_MS;
    l->read_cache_bytes_max = prng_chance(&p, 500) ? pick_random(&p, small, 4) : 16 << 20;
    if (prng_chance(&p, 600)) l->checkpoint_part_keys = 1 + (uint32_t)prng_below(&p, 20);
    if ((w->plan->traits & PLAN_CHECKPOINTS) != 0) {
        l->checkpoint_part_keys = 1 + (uint32_t)prng_below(&p, 4);
        l->log_bytes_checkpoint = small[0];
    }
    if (l->checkpoint_part_keys < w->plan->part_keys_min)
        l->checkpoint_part_keys = w->plan->part_keys_min;
    if (plan_has_resharding(w->plan) && prng_chance(&p, 500))
        l->transfer_bytes_per_s = pick_random(&p, small + 2, 2);
    if (w->plan->reshard.transfer_bytes_per_s != 0)
        l->transfer_bytes_per_s = w->plan->reshard.transfer_bytes_per_s;
}

uint32_t world_initial_feature_level(const struct world *w)
{
    if (w->plan->initial_level != 0) return w->plan->initial_level;
    /* Below level 4, a cross-shard transaction is retried by a different protocol. Test
     * each protocol with half of the seeds. */
    const bool old = (w->plan->traits & PLAN_CROSS_SHARD) != 0 && w->seed % 2 == 0;
    return old ? META_FEATURE_TXN : META_FEATURE_LEVEL_MAX;
}

static void machine_init(struct world *w, uint32_t index)
{
    struct machine *m = &w->machines[index];

    m->world = w;
    m->index = index;
    m->has_power = true;
    m->disk_latency_factor = 1;
    m->feature_level = world_initial_feature_level(w);
    snprintf(m->name, sizeof m->name, "s%u", index + 1);
    snprintf(m->client_address, sizeof m->client_address, "10.0.0.%u:6379", index + 1);
    snprintf(m->peer_address, sizeof m->peer_address, "10.0.0.%u:16379", index + 1);
    disk_init(&m->disk, &w->mem);
    m->kv = kv_memory_new(&w->mem);
    draw_machine_settings(w, m);
}

struct world *world_new(const struct plan *plan, uint64_t seed, uint8_t salt, bool verbose)
{
    const struct mem mem = {.resize = salted_realloc, .ctx = (void *)(uintptr_t)salt};
    struct mem first = mem;
    struct world *w = mem_alloc_zeroed(&first, sizeof *w);

    w->plan = plan;
    w->seed = seed;
    w->verbose = verbose;
    w->mem = mem;
    w->server_mem = mem;
    w->rollback_lines = buf_new(&w->mem);
    w->surviving_values = buf_new(&w->mem);
    timeline_init(&w->time, &w->mem);
    w->disk_prng = prng_for_stream(seed, PRNG_DISK);
    w->server_prng = prng_for_stream(seed, PRNG_SERVERS);
    w->fault_prng = prng_for_stream(seed, PRNG_FAULTS);
    fault_schedule_generate(&w->schedule, plan, seed);

    struct prng net = prng_for_stream(seed, PRNG_NET);
    net_init(&w->net, &w->mem, &w->time, prng_next(&net));
    w->net.callbacks = world_net_callbacks(w);
    w->net.marks = w->report.marks;
    /* A single slow connection would exceed the time limits of a large cluster (figures.h). */
    w->net.has_slow_connects = !plan_is_scale(plan);
    w->net.delay_min_ns = (uint64_t)plan->net_min_us * 1000;
    w->net.delay_max_ns = (uint64_t)plan->net_max_us * 1000;
    for (uint32_t i = 0; i < PLAN_FAULTS_MAX; i++)
        if (plan->faults[i].kind == FAULT_LOSSY_NETWORK) w->net.splits_frames = true;
    const uint32_t n = plan->machines > PLAN_MACHINES_MAX ? plan->machines : PLAN_MACHINES_MAX;
    w->machines = mem_alloc_zeroed(&w->mem, n * sizeof *w->machines);
    for (uint32_t i = 0; i < plan->machines; i++)
        machine_init(w, i);
    w->checks = checks_new(w);
    w->reshard_check = reshard_check_new(w);
    w->reshard_faults = reshard_faults_new(w);
    w->clients = basic_clients_new(w);
    w->session_clients = session_clients_new(w);
    w->shard_backup_client = shard_backup_client_new(w);
    w->collection_clients = collection_clients_new(w);
    w->cluster_backup_client = cluster_backup_client_new(w);
    w->outage_probes = outage_probes_new(w);
    w->expiry_client = expiry_client_new(w);
    w->queue_clients = queue_clients_new(w);
    w->lock_clients = lock_clients_new(w);
    w->caching_clients = caching_clients_new(w);
    w->pubsub_clients = pubsub_clients_new(w);
    w->multi_clients = multi_clients_new(w);
    w->cross_shard = cross_shard_new(w);
    w->sites = sites_new(w);
    w->crdt_clients = crdt_clients_new(w);
    return w;
}

static uint64_t next_event_ns(const struct world *w)
{
    const struct heap_node *next = w != NULL ? heap_min(&w->time.heap) : NULL;

    return next != NULL ? next->key : UINT64_MAX;
}

bool world_run_until(struct world *w, uint64_t until_ns, bool (*until)(struct world *w))
{
    enum { EVENTS_MAX = 40000000, SIMULTANEOUS_MAX = 200000 };

    while (until == NULL || !until(w)) {
        struct world *first = next_event_ns(w->other) < next_event_ns(w) ? w->other : w;
        const uint64_t next_ns = next_event_ns(first);
        if (w->other != NULL) {
            timeline_advance(&w->time, min_u64(next_ns, until_ns));
            timeline_advance(&w->other->time, min_u64(next_ns, until_ns));
        }
        if (next_ns == UINT64_MAX || next_ns > until_ns) {
            w->time.now_ns = until_ns;
            return false;
        }
        (void)timeline_run_next(&first->time);
        if (w->time.n_events > EVENTS_MAX && !plan_is_scale(w->plan))
            world_fail(w, "the run exceeded the limit on events");
        if (first->time.n_events_at_now > SIMULTANEOUS_MAX)
            world_fail(w, "time does not advance: a server probably keeps asking to be "
                          "woken at a time that has passed");
    }
    return true;
}

/* ---- inspecting servers ---- */

bool machine_has_former_replica(const struct machine *m, struct group_id group)
{
    const struct group_state *gs = server_group_state_find(m->process->server, group);

    return gs != NULL && gs->controller->retention.stopped_ms != 0;
}

struct shard *machine_find_replica(const struct machine *m, struct group_id group)
{
    if (m->process == NULL) return NULL;
    const struct group_state *gs = server_group_state_find(m->process->server, group);
    return gs != NULL ? gs->shard : NULL;
}

int world_find_leader(struct world *w, struct group_id group)
{
    struct term newest = {0};
    int leader = -1;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct shard *s = machine_find_replica(&w->machines[i], group);
        if (s == NULL) continue;
        const struct raft_info info = shard_raft_status(s);
        if (info.role != RAFT_LEADER || info.term.v <= newest.v) continue;
        newest = info.term;
        leader = (int)i;
    }
    return leader;
}

struct group_id world_group_under_test(struct world *w)
{
    const bool is_routed = plan_has_resharding(w->plan) || w->plan->is_swarm;
    const struct meta *meta = is_routed ? reshard_newest_meta(w) : NULL;
    const struct meta_shard *routed = meta == NULL ? NULL
                                                   : meta_shard_for_key(meta, 0, BYTES_OF("own:"));
    struct group_id first = {0};

    if (routed != NULL) return meta_keyspace_shard_at(meta, routed->keyspace, 0)->group;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        if (m->process == NULL) continue;
        for (uint32_t k = 0;;) {
            const struct shard *s = server_next_replica(m->process->server, &k);
            if (s == NULL) break;
            const struct group_id g = shard_group(s);
            const bool own = w->plan->policies[0] != NULL;
            if (g.v != 0 && (first.v == 0 || (own ? g.v > first.v : g.v < first.v))) first = g;
        }
    }
    return first;
}
