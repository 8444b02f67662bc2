/* SPDX-License-Identifier: Apache-2.0 */
/* Starts, stops and kills the server process of a machine, and checks that each exit of a
 * process has a valid reason. */
#include "sim/faults/corrupt_file.h"
#include "sim/world/machine.h"

#include <inttypes.h>

#include "base/hash.h"
#include "pubsub/pubsub.h"
#include "sim/checkers/checks.h"
#include "sim/checkers/multi_feed_check.h"
#include "sim/checkers/sites.h"
#include "sim/faults/bootstrap.h"
#include "sim/faults/disaster.h"
#include "sim/faults/restored_disk.h"
#include "sim/workloads/secret_rotation.h"
#include "sim/workloads/workload.h"
#include "sim/world/work.h"

enum { FILES_MAX = DISK_FILES_MAX };

/* Replaces the real HMAC with a cheap keyed hash. The simulator only needs different
 * secrets to give different results. */
static void mac(struct bytes secret, struct bytes message, uint8_t out[32])
{
    for (uint64_t i = 0; i < 4; i++)
        store_u64le(out + i * 8, hash64_pair(secret, message, i + 1));
}

static struct process *process_new(struct machine *m)
{
    struct world *w = m->world;
    struct process *l = mem_alloc_zeroed(&w->mem, sizeof *l);

    l->number = ++w->incarnations;
    l->mem = w->server_mem;
    l->mem.limit = w->plan->memory_bytes;
    l->next_conn = 1;
    l->streams = hmap_new(&w->mem);
    l->paused = hmap_new(&w->mem);
    l->notices = hmap_new(&w->mem);
    m->process = l;
    m->incarnations++;
    return l;
}

/* Returns the machine's boot id, which changes with each power cut. A server compares
 * boot ids to distinguish a power cut from a process restart. In some runs one machine
 * reports 0 (unknown), so that server must assume a power cut at every start. */
static uint64_t boot_of(const struct world *w, const struct machine *m)
{
    const bool is_shy = (w->plan->traits & PLAN_POWER_VICTIM) != 0 && w->seed % 5 == 2 &&
                        m->index == w->seed / 5 % w->plan->machines;

    return is_shy ? 0 : (m->boots + 1) * 1000 + m->index;
}

/* Returns whether servers in this run relay messages through a third server when a direct
 * link is broken. Relaying hides most partial partitions within two seconds. Half of the
 * seeds therefore disable relaying, to test the other protocols under long partial
 * partitions. */
static bool relays(const struct world *w)
{
    return w->plan->workload == &workload_links || plan_is_scale(w->plan) || w->seed % 2 == 0;
}

/* Returns whether servers in this run check the cluster's health and exchange events, as
 * real servers do. Only a third of the seeds do so, because the checks add messages that
 * slow down a run. */
static bool keeps_timeline(const struct world *w)
{
    for (uint32_t i = 0; plan_workload(w->plan, i) != NULL; i++)
        if (plan_workload(w->plan, i) == &workload_event_logs) return true;
    return plan_is_scale(w->plan) || w->seed % 3 == 0;
}

void world_start(struct world *w, uint32_t index)
{
    struct machine *m = &w->machines[index];
    static_assert(FILES_MAX < 100000, "the list is allocated at each start");

    const uint32_t founder = w->recovered_ns > 0 ? w->survivor : w->founder;
    check(m->process == NULL && m->power);
    struct wal_file *files = mem_alloc(&w->mem, FILES_MAX * sizeof *files);
    const uint32_t n_files = disk_list(&m->disk, files, FILES_MAX);
    struct process *l = process_new(m);

    if (m->started) w->report.marks[MARK_restarts]++;
    corrupt_file_salvage(w, m);
    machine_choose_misses(m);
    m->started = true;
    m->wanted = true;
    m->anchor_ns = w->time.now_ns;
    m->anchor_local_ns = prng_range(&w->servers, 1, 100 * NS_PER_SEC);
    struct server_config config = {
        .recover = m->recovering ? RECOVER_APPLY : RECOVER_NONE,
        .name = bytes_of_str(m->name),
        .advertise_client = bytes_of_str(m->client_address),
        .advertise_peer = bytes_of_str(m->peer_address),
        .join = index == founder ? (struct bytes){0}
                                 : bytes_of_str(w->machines[founder].peer_address),
        .version = "0.1.0",
        .feature_level = m->feature,
        .region = bytes_of_str(m->region != NULL ? m->region : ""),
        .zone = bytes_of_str(m->zone),
        .without_relay = !relays(w),
        .without_timeline = !keeps_timeline(w),
        .without_entry_times = !w->plan->entry_times && !plan_has_feed_reader(w->plan, w->seed),
        .process_id = (uint32_t)(1000 + l->number),
        .client_port = 6379,
        .seed = prng_next(&w->servers),
        .boot_id = boot_of(w, m),
        .limits = m->limits,
        .mutant = w->mutant,
        .kv = kv_memory_as_kv(m->kv),
        .wal_files = files,
        .n_wal_files = n_files,
        .mem = &l->mem,
        .hmac = mac,
        .host_ctx = w,
        .on_multi_feed = multi_feed_check_record,
    };
    secret_rotation_configure(m, &config);
    bootstrap_configure(w, &config);
    world_log(w, "%s starts, incarnation %" PRIu64 ", %u WAL files", m->name, l->number, n_files);
    checks_incarnation_begins(w, index);
    l->server = server_new(&config, world_instant(m), world_wall(m));
    /* In a quarter of the seeds, matching a message against a pattern takes several iterations. */
    if (w->seed % 4 == 1) l->server->channel->match_queue.budget_steps = 1;
    mem_free(&w->mem, files, FILES_MAX * sizeof *files);
    world_wake(m);
}

static void process_free(struct world *w, struct process *l)
{
    mem_free(&w->mem, l->inputs, l->inputs_cap * sizeof *l->inputs);
    mem_free(&w->mem, l->ops, l->ops_cap * sizeof *l->ops);
    mem_free(&w->mem, l->jobs, l->jobs_cap * sizeof(struct kv_job *));
    hmap_free(&l->streams);
    hmap_free(&l->paused);
    work_free(w, l);
    mem_free(&w->mem, l, sizeof *l);
}

void world_kill(struct world *w, uint32_t index, bool power)
{
    struct machine *m = &w->machines[index];
    struct process *l = m->process;

    if (l != NULL) {
        machine_interrupt_wal_op(m);
        machine_drop_rollback_jobs(m);
        net_incarnation_ended(&w->net, index, l->number, power);
        server_free(l->server);
        if (l->mem.used > 0)
            world_fail(w, "%s: server_free() leaked %zu bytes", m->name, l->mem.used);
        if (kv_memory_has_readers(m->kv))
            world_fail(w, "%s: server_free() left a reader of the storage engine open", m->name);
        checks_incarnation_ends(w, index);
        m->process = NULL;
        process_free(w, l);
    }
    if (!power) return;
    m->power = false;
    m->boots++;
    m->sync_error_next = false;
    const struct disk_loss loss = disk_power_cut(&m->disk, &w->disks);
    w->report.marks[MARK_writes_lost] += loss.dropped;
    w->report.marks[MARK_writes_torn] += loss.torn;
}

void world_wipe(struct world *w, uint32_t index)
{
    struct machine *m = &w->machines[index];

    check(m->process == NULL);
    restored_disk_drop(m);
    disk_free(&m->disk);
    disk_init(&m->disk, &w->mem);
    kv_memory_free(m->kv);
    m->kv = kv_memory_new(&w->mem);
    checks_wiped(w, index);
    sites_wiped(w, index);
    bootstrap_wiped(w, index);
}

void world_stop(struct world *w, uint32_t index)
{
    struct machine *m = &w->machines[index];

    if (m->process == NULL || m->process->stopping || m->paused > 0) return;
    w->report.marks[MARK_stops]++;
    m->process->stopping = true;
    server_set_time(m->process->server, world_instant(m), world_wall(m));
    server_stop(m->process->server);
    world_wake(m);
}

/* Returns whether an operator's action or an injected error has caused this exit. An error
 * counts only if the server ended while it handled that error, and reports that error. */
static bool explain_error_exit(struct machine *m, const char *why)
{
    struct world *w = m->world;

    if (m->removal_asked && strstr(why, "was removed") != NULL) {
        w->report.marks[MARK_removed]++;
        m->removed = true;
        m->started = m->wanted = false;
        return true;
    }
    if (strstr(why, "start the newer version") != NULL && w->time.now_ns < m->put_back_until_ns) {
        w->report.marks[MARK_too_old]++;
        m->feature = world_first_feature(m->world) + 1;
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
    if (disaster_exit(m, code, why)) return;
    if (code == 0 && !m->process->stopping)
        world_fail(w, "%s exited without a stop request", m->name);
    if (code != 0 && !explain_error_exit(m, why))
        world_fail(w, "%s exited with code %d, which no injected fault explains: %s", m->name, code,
                   why);
    world_kill(w, m->index, false);
}
