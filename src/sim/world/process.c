/* SPDX-License-Identifier: Apache-2.0 */
/* Starts, stops and kills the server process of a machine, and checks that each exit of a
 * process has a valid reason. */
#include "sim/faults/corrupt_file.h"
#include "sim/world/machine.h"

#include <inttypes.h>

#include "base/hash.h"
#include "pubsub/pubsub.h"
#include "sim/checkers/feed/multi_feed_check.h"
#include "sim/checkers/multi/sites.h"
#include "sim/checkers/raft/checks.h"
#include "sim/faults/bootstrap.h"
#include "sim/faults/disaster.h"
#include "sim/faults/restored_disk.h"
#include "sim/workloads/admin/secret_rotation.h"
#include "sim/workloads/workload.h"
#include "sim/world/work.h"

enum { FILES_MAX = DISK_FILES_MAX };

/* Replaces the real HMAC with a cheap keyed hash. The simulator only needs different
 * secrets to give different results. */
static void fake_hmac(struct bytes secret, struct bytes message, uint8_t out[32])
{
    for (uint64_t i = 0; i < 4; i++)
        store_u64le(out + i * 8, hash64_pair(secret, message, i + 1));
}

static struct process *process_new(struct machine *m)
{
    struct world *w = m->world;
    struct process *proc = mem_alloc_zeroed(&w->mem, sizeof *proc);

    proc->id = ++w->n_incarnations;
    proc->mem = w->server_mem;
    proc->mem.limit = w->plan->memory_bytes;
    proc->next_conn_id = 1;
    proc->streams = hmap_new(&w->mem);
    proc->paused_streams = hmap_new(&w->mem);
    proc->busy_notices = hmap_new(&w->mem);
    proc->keepalives = hmap_new(&w->mem);
    m->process = proc;
    m->n_incarnations++;
    return proc;
}

/* Returns the machine's boot id, which changes with each power cut. A server compares
 * boot ids to distinguish a power cut from a process restart. In some runs one machine
 * reports 0 (unknown), so that server must assume a power cut at every start. */
static uint64_t machine_boot_id(const struct world *w, const struct machine *m)
{
    const bool hides_boot_id = (w->plan->traits & PLAN_POWER_LOSS_ONE) != 0 && w->seed % 5 == 2 &&
                               m->index == w->seed / 5 % w->plan->machines;

    return hides_boot_id ? 0 : (m->n_boots + 1) * 1000 + m->index;
}

/* Returns whether servers in this run relay messages through a third server when a direct
 * link is broken. Relaying hides most partial partitions within two seconds. Half of the
 * seeds therefore disable relaying, to test the other protocols under long partial
 * partitions. */
static bool is_relay_enabled(const struct world *w)
{
    return w->plan->workload == &workload_broken_links || plan_is_scale(w->plan) ||
           w->seed % 2 == 0;
}

/* Returns whether servers in this run check the cluster's health and exchange events, as
 * real servers do. Only a third of the seeds do so, because the checks add messages that
 * slow down a run. */
static bool is_event_log_enabled(const struct world *w)
{
    for (uint32_t i = 0; plan_workload_at(w->plan, i) != NULL; i++)
        if (plan_workload_at(w->plan, i) == &workload_event_logs) return true;
    return plan_is_scale(w->plan) || w->seed % 3 == 0;
}

void world_start_server(struct world *w, uint32_t index)
{
    struct machine *m = &w->machines[index];
    static_assert(FILES_MAX < 100000, "the list is allocated at each start");

    const uint32_t founder = w->recovered_ns > 0 ? w->survivor : w->founder;
    check(m->process == NULL && m->has_power);
    struct wal_file *files = mem_alloc(&w->mem, FILES_MAX * sizeof *files);
    const uint32_t n_files = disk_list_files(&m->disk, files, FILES_MAX);
    struct process *proc = process_new(m);

    if (m->was_started) w->report.marks[MARK_restarts]++;
    corrupt_file_salvage(w, m);
    machine_set_cache_miss_rate(m);
    m->was_started = true;
    m->should_restart = true;
    m->anchor_ns = w->time.now_ns;
    m->anchor_local_ns = prng_range(&w->server_prng, 1, 100 * NS_PER_SEC);
    struct server_config config = {
        .recover = m->runs_recover ? RECOVER_APPLY : RECOVER_NONE,
        .name = bytes_of_str(m->name),
        .advertise_client = bytes_of_str(m->client_address),
        .advertise_peer = bytes_of_str(m->peer_address),
        .join = index == founder ? (struct bytes){0}
                                 : bytes_of_str(w->machines[founder].peer_address),
        .version = "0.1.0",
        .feature_level = w->plan->limits_feature_level ? META_FEATURE_LEVEL_MAX : m->feature_level,
        .region = bytes_of_str(m->region != NULL ? m->region : ""),
        .zone = bytes_of_str(m->zone),
        .without_relay = !is_relay_enabled(w),
        .without_timeline = !is_event_log_enabled(w),
        .without_entry_times = !w->plan->timestamps_entries &&
                               !plan_has_feed_reader(w->plan, w->seed),
        .process_id = (uint32_t)(1000 + proc->id),
        .client_port = 6379,
        .seed = prng_next(&w->server_prng),
        .boot_id = machine_boot_id(w, m),
        .limits = m->limits,
        .mutant = w->mutant,
        .kv = kv_memory_as_kv(m->kv),
        .wal_files = files,
        .n_wal_files = n_files,
        .mem = &proc->mem,
        .hmac = fake_hmac,
        .host_ctx = w,
        .on_multi_feed = multi_feed_check_record_state,
    };
    config.limits.max_feature_level = m->feature_level;
    secret_rotation_configure(m, &config);
    bootstrap_add_join_config(w, &config);
    world_log(w, "%s starts, incarnation %" PRIu64 ", %u WAL files", m->name, proc->id, n_files);
    checks_on_process_start(w, index);
    sites_on_process_start(w, index);
    proc->server = server_new(&config, machine_monotonic_time(m), machine_wall_time(m));
    /* In a quarter of the seeds, spread the matching of a pub/sub message against a pattern over
     * several event loop iterations. */
    if (w->seed % 4 == 1) proc->server->channel->match_queue.budget_steps = 1;
    mem_free(&w->mem, files, FILES_MAX * sizeof *files);
    world_schedule_iteration(m);
}

static void process_free(struct world *w, struct process *proc)
{
    mem_free(&w->mem, proc->inputs, proc->inputs_cap * sizeof *proc->inputs);
    mem_free(&w->mem, proc->wal_ops, proc->wal_ops_cap * sizeof *proc->wal_ops);
    mem_free(&w->mem, proc->jobs, proc->jobs_cap * sizeof(struct kv_job *));
    hmap_free(&proc->streams);
    hmap_free(&proc->paused_streams);
    work_free_busy_notices(w, proc);
    mem_free(&w->mem, proc, sizeof *proc);
}

void world_kill_server(struct world *w, uint32_t index, bool cuts_power)
{
    struct machine *m = &w->machines[index];
    struct process *proc = m->process;

    if (proc != NULL) {
        machine_interrupt_wal_op(m);
        machine_drop_rollback_jobs(m);
        net_end_process_streams(&w->net, index, proc->id, cuts_power);
        server_free(proc->server);
        if (proc->mem.used > 0)
            world_fail(w, "%s: server_free() leaked %zu bytes", m->name, proc->mem.used);
        if (kv_memory_has_readers(m->kv))
            world_fail(w, "%s: server_free() left a reader of the storage engine open", m->name);
        checks_on_process_end(w, index);
        m->process = NULL;
        process_free(w, proc);
    }
    if (!cuts_power) return;
    m->has_power = false;
    m->n_boots++;
    m->fails_next_sync = false;
    const struct disk_loss loss = disk_power_cut(&m->disk, &w->disk_prng);
    w->report.marks[MARK_writes_lost] += loss.n_dropped;
    w->report.marks[MARK_writes_torn] += loss.n_torn;
}

void world_wipe_disk(struct world *w, uint32_t index)
{
    struct machine *m = &w->machines[index];

    check(m->process == NULL);
    disk_image_free(m);
    disk_free(&m->disk);
    disk_init(&m->disk, &w->mem);
    kv_memory_free(m->kv);
    m->kv = kv_memory_new(&w->mem);
    checks_on_disk_wiped(w, index);
    sites_on_disk_wiped(w, index);
    bootstrap_on_disk_wiped(w, index);
}

void world_stop_server(struct world *w, uint32_t index)
{
    struct machine *m = &w->machines[index];

    if (m->process == NULL || m->process->is_stopping || m->n_pause_faults > 0) return;
    w->report.marks[MARK_stops]++;
    m->process->is_stopping = true;
    server_set_time(m->process->server, machine_monotonic_time(m), machine_wall_time(m));
    server_stop(m->process->server);
    world_schedule_iteration(m);
}

/* Returns whether an operator's action or an injected error has caused this exit. An injected error
 * counts only if the server exited while handling it and the exit message names it. */
static bool accept_expected_exit(struct machine *m, const char *why)
{
    struct world *w = m->world;

    if (m->is_removal_requested && strstr(why, "was removed") != NULL) {
        w->report.marks[MARK_removed_server_exits]++;
        m->is_removed = true;
        m->was_started = m->should_restart = false;
        return true;
    }
    if (strstr(why, "start the newer version") != NULL &&
        w->time.now_ns < m->downgrade_grace_until_ns) {
        w->report.marks[MARK_old_version_exits]++;
        m->feature_level = world_initial_feature_level(m->world) + 1;
        return true;
    }
    if (strstr(why, "has a corrupt file") != NULL) return kv_memory_has_corrupt_range(m->kv);
    return m->process->exit_text != NULL && strstr(why, m->process->exit_text) != NULL;
}

void machine_handle_exit(struct machine *m, int code, const char *why)
{
    struct world *w = m->world;

    w->report.marks[MARK_exits]++;
    world_log(w, "%s exits with %d: %s", m->name, code, why);
    if (disaster_handle_exit(m, code, why)) return;
    if (code == 0 && !m->process->is_stopping)
        world_fail(w, "%s exited without a stop request", m->name);
    if (code != 0 && !accept_expected_exit(m, why))
        world_fail(w, "%s exited with code %d, which no injected fault explains: %s", m->name, code,
                   why);
    world_kill_server(w, m->index, false);
}
