/* SPDX-License-Identifier: Apache-2.0 */
/* Simulates the loss of a disk and the replacement of the affected server. See
 * lost_disk.h. */
#include "sim/faults/lost_disk.h"

#include "replication/raft/raft.h"
#include "shard/shard.h"
#include "sim/faults/bootstrap.h"
#include "sim/workloads/basic_clients.h"

enum { POLL_INTERVAL_MS = 200 };

static void on_lost_disk_poll_timer(void *ctx, uint64_t fault_index, uint64_t unused);

static void schedule_lost_disk_poll(struct world *w, uint64_t fault_index)
{
    timeline_schedule(&w->time, w->time.now_ns + POLL_INTERVAL_MS * NS_PER_MS,
                      on_lost_disk_poll_timer, w, fault_index, 0);
}

/* ---- deciding whether a disk may be lost now ---- */

static bool has_lost_disk(const struct world *w, struct server_id id)
{
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].lost_server_id.v == id.v) return true;
    return false;
}

static bool raft_group_tolerates_loss(struct world *w, struct group_id group)
{
    const int leader = world_find_leader(w, group);

    if (leader < 0) return false;
    const struct raft_info info = shard_raft_status(
        machine_find_replica(&w->machines[leader], group));
    if (!info.ready || info.joint || !info.config_committed) return false;
    for (uint32_t i = 0; i < info.config.n_voters; i++)
        if (has_lost_disk(w, info.config.voters[i])) return false;
    return info.config.n_voters >= 3;
}

/* Returns whether this MODE paxos shard has at least three members, none of which has
 * lost its disk, as far as this replica knows. */
static bool paxos_shard_tolerates_loss(const struct world *w, const struct shard *s)
{
    struct server_id ids[PAXOS_MEMBERS_MAX];
    const uint32_t n = shard_get_paxos_members(s, ids);

    for (uint32_t i = 0; i < n; i++)
        if (has_lost_disk(w, ids[i])) return false;
    return n >= 3;
}

static bool can_lose_one_disk(struct world *w)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct process *process = w->machines[i].process;
        if (process == NULL || !process->is_ready) continue;
        const struct shard *s;
        for (uint32_t k = 0; (s = server_next_replica(process->server, &k)) != NULL;) {
            if (shard_has_capability(s, CAPABILITY_QUORUM_WRITES) &&
                !paxos_shard_tolerates_loss(w, s))
                return false;
            /* Skip MODE multi shards, which need no majority. A lost disk there loses
             * only the writes that no other replica has. */
            if (shard_is_leaderless(s)) continue;
            if (!raft_group_tolerates_loss(w, shard_group(s))) return false;
        }
    }
    return true;
}

/* ---- restarting with an empty disk ---- */

static void on_restart_with_empty_disk(void *ctx, uint64_t fault_index, uint64_t machine)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[machine];

    (void)fault_index;
    m->has_power = true;
    if (m->process == NULL) world_start_server(w, m->index);
}

/* ---- starting the lost disk on a spare machine (PLAN_SPARE_MACHINE) ---- */

uint32_t lost_disk_reserve_spare(struct world *w)
{
    const uint32_t n = w->plan->machines;

    if ((w->plan->traits & PLAN_SPARE_MACHINE) == 0) return n;
    /* Reserve the last machine as a spare. That machine stays off until the test starts
     * it with a disk that another machine has lost. */
    w->machines[n - 1].is_removed = true;
    return n - 1;
}

static struct machine *unused_spare_machine(struct world *w)
{
    struct machine *m = &w->machines[w->plan->machines - 1];

    return (w->plan->traits & PLAN_SPARE_MACHINE) != 0 && m->is_removed ? m : NULL;
}

/* Moves the disk of machine `from` to the spare machine `to`, and gives `to` the same
 * server name. This simulates a disk that was believed lost and is later started
 * again. */
static void move_disk_to_spare(struct world *w, uint64_t fault_index, struct machine *from,
                               struct machine *to)
{
    const struct disk disk = from->disk;
    struct kv_memory *kv = from->kv;

    world_wipe_disk(w, to->index);
    from->disk = to->disk;
    from->kv = to->kv;
    to->disk = disk;
    to->kv = kv;
    memcpy(to->name, from->name, sizeof to->name);
    to->lost_disk_fault = fault_index + 1;
}

static void on_start_old_disk_timer(void *ctx, uint64_t machine, uint64_t lost_disk_fault)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[machine];

    if (w->is_quiet_period || !m->is_removed || m->lost_disk_fault != lost_disk_fault) return;
    m->is_removed = false;
    m->is_removal_requested = m->has_power = true;
    world_start_server(w, m->index);
}

/* Makes a running member the machine that new servers contact, in place of `lost`. The
 * founder starts without --join, so with an empty disk it would found a second cluster. */
static void replace_founder(struct world *w, const struct machine *lost)
{
    w->founder = lost->index == 0;
    for (uint32_t i = w->plan->machines; i-- > 0;) {
        const struct machine *m = &w->machines[i];
        if (m != lost && m->process != NULL && m->process->is_ready && !m->is_removal_requested)
            w->founder = i;
    }
}

static void kill_and_mark_server_lost(struct world *w, struct machine *m)
{
    m->lost_server_id = server_get_id(m->process->server);
    w->n_disks_lost++;
    w->report.marks[MARK_power_cuts]++;
    world_kill_server(w, m->index, true);
    if (w->founder == m->index || w->machines[w->founder].is_removal_requested)
        replace_founder(w, m);
}

static void lose_disk(struct world *w, uint64_t fault_index, struct machine *m)
{
    const struct fault *f = &w->schedule.faults[fault_index];

    kill_and_mark_server_lost(w, m);
    if (unused_spare_machine(w) != NULL)
        move_disk_to_spare(w, fault_index, m, unused_spare_machine(w));
    world_wipe_disk(w, m->index);
    timeline_schedule(&w->time, w->time.now_ns + f->duration_ns, on_restart_with_empty_disk, w,
                      fault_index, m->index);
}

/* Advances a FAULT_LOST_DISK. Waits until the cluster can tolerate the loss of a disk, and then
 * wipes the disk. Afterwards, sends SERVER REPLACE from time to time until the restarted server is
 * ready, unless the servers have --replace-lost. */
static void on_lost_disk_poll_timer(void *ctx, uint64_t fault_index, uint64_t unused)
{
    struct world *w = ctx;
    struct fault *f = &w->schedule.faults[fault_index];
    struct machine *m = &w->machines[f->a];
    const bool is_ready = m->process != NULL && m->process->is_ready;

    (void)unused;
    if (f->b == 0) {
        if (w->is_quiet_period) return;
        f->b = is_ready && bootstrap_is_cluster_formed(w) && can_lose_one_disk(w);
        if (f->b != 0) lose_disk(w, fault_index, m);
    } else if (is_ready) {
        w->report.marks[MARK_lost_disk_rejoins]++;
        w->n_disks_lost--;
        if (unused_spare_machine(w) != NULL &&
            unused_spare_machine(w)->lost_disk_fault == fault_index + 1)
            timeline_schedule(&w->time, w->time.now_ns + prng_below(&w->fault_prng, 2 * NS_PER_SEC),
                              on_start_old_disk_timer, w, unused_spare_machine(w)->index,
                              fault_index + 1);
        return;
    } else if (w->bootstrap == NULL && prng_chance(&w->fault_prng, 150)) {
        operator_queue_server_command(w, MEMBER_REJOIN, f->a, 0);
    }
    schedule_lost_disk_poll(w, fault_index);
}

void lost_disk_begin(struct world *w, uint64_t fault_index)
{
    struct fault *f = &w->schedule.faults[fault_index];

    if (f->a == TARGET_LEADER) {
        const int leader = world_find_leader(w, world_group_under_test(w));
        f->a = leader < 0 ? 0 : (uint32_t)leader;
    }
    if ((w->plan->traits & PLAN_SPARE_MACHINE) != 0) f->a %= w->plan->machines - 1;
    /* This fault uses the field `b` as a flag, which on_lost_disk_poll_timer() sets once the disk
     * is lost. */
    f->b = 0;
    on_lost_disk_poll_timer(w, fault_index, 0);
}

/* Sends SERVER REPLACE every second until the machine's server is ready. */
static void on_server_replace_timer(void *ctx, uint64_t machine, uint64_t unused)
{
    struct world *w = ctx;
    const struct process *process = w->machines[machine].process;

    (void)unused;
    if (process != NULL && process->is_ready) {
        w->n_disks_lost--;
        return;
    }
    operator_queue_server_command(w, MEMBER_REJOIN, (uint32_t)machine, 0);
    timeline_schedule(&w->time, w->time.now_ns + NS_PER_SEC, on_server_replace_timer, w, machine,
                      0);
}

void lost_disk_wipe_and_rejoin(struct world *w, struct machine *m)
{
    kill_and_mark_server_lost(w, m);
    world_wipe_disk(w, m->index);
    on_restart_with_empty_disk(w, 0, m->index);
    on_server_replace_timer(w, m->index, 0);
}

bool lost_disk_all_rejoined(struct world *w)
{
    return w->n_disks_lost == 0;
}
