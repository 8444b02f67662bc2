/* SPDX-License-Identifier: Apache-2.0 */
/* Begins and ends the faults of a run's schedule. plan.h describes each kind of fault. */
#include "context/context.h"
#include "peer/feature_level.h"
#include "sim/checkers/multi/sites.h"
#include "sim/checkers/raft/checks.h"
#include "sim/faults/bootstrap.h"
#include "sim/faults/corrupt_file.h"
#include "sim/faults/disaster.h"
#include "sim/faults/flipped_byte.h"
#include "sim/faults/lost_disk.h"
#include "sim/faults/lost_entry.h"
#include "sim/faults/region_outage.h"
#include "sim/faults/reshard_faults.h"
#include "sim/faults/restored_disk.h"
#include "sim/workloads/basic_clients.h"
#include "sim/world/world.h"
#include "wal/wal_state.h"

static void on_fault_end_timer(void *ctx, uint64_t fault_index, uint64_t machine);

static void schedule_fault_end(struct world *w, uint64_t fault_index, uint32_t machine)
{
    const struct fault *f = &w->schedule.faults[fault_index];

    timeline_schedule(&w->time, w->time.now_ns + f->duration_ns, on_fault_end_timer, w, fault_index,
                      machine);
}

static void restart_machine(struct world *w, uint32_t index)
{
    struct machine *m = &w->machines[index];

    if (m->n_power_off_faults > 0 || m->runs_recover) return;
    m->has_power = true;
    if (m->process == NULL && m->was_started) world_start_server(w, index);
}

/* ---- partitions ---- */

static void set_partition(struct world *w, const struct fault *f, bool is_symmetric, bool heal)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        for (uint32_t k = 0; k < w->plan->machines; k++) {
            const bool is_affected = (f->a & (1u << i)) != 0 && (f->b & (1u << k)) != 0;
            if (!is_affected || i == k) continue;
            if (heal) net_heal_link(&w->net, i, k);
            if (heal && is_symmetric) net_heal_link(&w->net, k, i);
            if (!heal) net_cut_link(&w->net, i, k);
            if (!heal && is_symmetric) net_cut_link(&w->net, k, i);
        }
    }
}

static void set_client_partition(struct world *w, uint32_t machine, bool heal)
{
    for (uint32_t c = CLIENT_NODE; c < NET_NODES_MAX; c++) {
        if (heal) net_heal_link(&w->net, machine, c);
        if (heal) net_heal_link(&w->net, c, machine);
        if (!heal) net_cut_link(&w->net, machine, c);
        if (!heal) net_cut_link(&w->net, c, machine);
    }
}

static void set_inbound_partition(struct world *w, uint32_t machine, bool heal)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        if (i == machine) continue;
        if (heal)
            net_heal_link(&w->net, i, machine);
        else
            net_cut_link(&w->net, i, machine);
    }
}

/* Partitions a server from all other servers and sends SERVER REMOVE, or ends the partition if
 * `heal` is set. Clients keep writing to the partitioned server, and those writes are lost when the
 * server is removed. */
static void isolate_and_remove_server(struct world *w, struct machine *m, bool heal)
{
    const struct fault f = {.a = 1u << m->index, .b = plan_all_machines_mask(w->plan)};

    set_partition(w, &f, true, heal);
    if (heal || m->is_removed) return;
    sites_on_server_removal(w, m->index);
    operator_queue_server_command(w, MEMBER_REMOVE, m->index, 0);
}

/* ---- clocks ---- */

/* Changes the rate of the machine's monotonic clock without making the clock jump. */
static void set_clock_drift(struct machine *m, int64_t ppm)
{
    const uint64_t now = m->world->time.now_ns;
    const uint64_t elapsed_ns = now - m->anchor_ns;
    const uint64_t rate = (uint64_t)(1000000 + m->rate_ppm);

    m->anchor_local_ns += elapsed_ns / 1000000 * rate + elapsed_ns % 1000000 * rate / 1000000;
    m->anchor_ns = now;
    m->rate_ppm = ppm;
    /* Wake the server, because the new clock rate changes when the server's timers are
     * due. */
    world_schedule_iteration(m);
}

/* ---- faults of one machine ---- */

static void flip_wal_bits(struct world *w, struct machine *m, const struct fault *f, bool kill)
{
    uint32_t n_flipped = 0;

    /* Do not corrupt data from the last 8 disk syncs. At startup, the server treats a bad
     * record near the end of the WAL as an incomplete write, and drops the record. The
     * server recognizes corruption only if a later record states that the WAL was durable
     * past that position. */
    for (int64_t i = 0; i < f->param; i++)
        n_flipped += disk_flip_bit(&m->disk, 8, &w->disk_prng);
    w->report.marks[MARK_bit_flips] += n_flipped;
    if (n_flipped > 0) m->is_disk_corrupt = true;
    if (kill) world_kill_server(w, m->index, false);
}

/* Makes some disk sectors unreadable. With `kill`, the server process is also restarted
 * immediately, and so has to read those sectors. If a WAL segment header is unreadable, the server
 * fails to start, and on_supervisor_timer() starts the server again later. */
static void add_bad_sectors(struct world *w, struct machine *m, const struct fault *f, bool kill)
{
    for (int64_t i = 0; i < f->param; i++)
        m->is_disk_corrupt = disk_add_bad_sector(&m->disk, &w->disk_prng) || m->is_disk_corrupt;
    if (!kill || m->process == NULL) return;
    world_kill_server(w, m->index, false);
    world_start_server(w, m->index);
}

static void kill_and_truncate_wal(struct world *w, struct machine *m)
{
    world_kill_server(w, m->index, false);
    if (!disk_truncate_random_file(&m->disk, &w->disk_prng)) return;
    w->report.marks[MARK_wal_truncations]++;
    m->is_disk_corrupt = true;
}

/* Zeroes the newest segment from a random record on, or as a whole. The zeros begin before the LSN
 * in the watermark file, because recovery cannot detect the loss of later records alone. */
static void kill_and_zero_wal_end(struct world *w, struct machine *m)
{
    enum { ZEROED_BYTES_MAX = 16 << 10 };
    struct wal *wal = m->process != NULL ? m->process->server->wal : NULL;
    const uint64_t upto = wal != NULL && wal->phase == WAL_OPEN ? wal->watermark_file.lsn : 0;

    if (upto != 0 && wal->n_segments > 0 && upto > wal_last_segment(wal)->base &&
        upto <= wal->durable) {
        const struct wal_segment *last = wal_last_segment(wal);
        const uint64_t n_bytes = prng_range(&w->disk_prng, 1, ZEROED_BYTES_MAX);
        const uint64_t end = wal_file_offset(last, upto);
        const uint32_t file = last->file;
        /* The server does not start without the only segment that it needs. */
        const uint64_t from_min = wal->n_segments > 2 ? 0 : WAL_SEGMENT_HEADER_BYTES;

        world_kill_server(w, m->index, false);
        (void)disk_sync(&m->disk, WAL_WATERMARK_FILE, UINT64_MAX);
        disk_zero_from(&m->disk, file, end > from_min + n_bytes ? end - n_bytes : from_min);
        w->report.marks[MARK_wal_zeroed_ends]++;
        m->is_disk_corrupt = true;
        return;
    }
    world_kill_server(w, m->index, false);
}

/* Sets whether the machine uses the wrong cluster secret, and restarts the process if one
 * is running. */
static void set_wrong_secret(struct world *w, struct machine *m, bool is_wrong)
{
    m->has_wrong_secret = is_wrong;
    w->report.marks[MARK_wrong_secrets] += is_wrong;
    if (m->process == NULL) return;
    world_kill_server(w, m->index, false);
    world_start_server(w, m->index);
}

/* Changes max-feature-level as CONFIG SET does. Returns false if that command would fail. */
static bool set_feature_limit(struct machine *m)
{
    struct server *s = m->process->server;

    if (peers_have_passed_feature_level(s, m->feature_level)) return false;
    s->config.limits.max_feature_level = m->feature_level;
    peers_announce_feature_level(s);
    world_schedule_iteration(m);
    return true;
}

/* Simulates an upgrade or downgrade by restarting the server with a different supported
 * feature level (data format version). For DOWNGRADE_GRACE_MS after a downgrade, the checker
 * tolerates that the cluster raises its level beyond what this server supports. Other
 * servers may still rely on the level that this server reported before the restart. The
 * command that raises the level may also already be in the meta shard's log, waiting for
 * a majority. */
static void restart_at_feature_level(struct world *w, struct machine *m, uint32_t feature_level)
{
    enum { DOWNGRADE_GRACE_MS = 20000 };
    const bool is_downgrade = feature_level < m->feature_level;

    if (feature_level == m->feature_level) return;
    w->report.marks[is_downgrade ? MARK_downgrades : MARK_upgrades]++;
    m->feature_level = feature_level;
    m->downgrade_grace_until_ns = is_downgrade ? w->time.now_ns + DOWNGRADE_GRACE_MS * NS_PER_MS
                                               : 0;
    if (m->process == NULL || (w->plan->limits_feature_level && set_feature_limit(m))) return;
    world_kill_server(w, m->index, false);
    world_start_server(w, m->index);
}

static uint32_t resolve_target_machine(struct world *w, const struct fault *f)
{
    if (f->a != TARGET_LEADER) return f->a;
    const int leader = world_find_leader(w, world_group_under_test(w));
    return leader < 0 ? 0 : (uint32_t)leader;
}

static void stall_disk(struct world *w, struct machine *m, const struct fault *f)
{
    const uint64_t until_ns = w->time.now_ns + f->duration_ns;

    w->report.marks[MARK_disk_stalls]++;
    if (until_ns > m->disk_stalled_until_ns) m->disk_stalled_until_ns = until_ns;
}

static void power_off_all_machines(struct world *w, uint64_t fault_index)
{
    const struct fault *f = &w->schedule.faults[fault_index];

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        if (!w->machines[i].has_power) continue;
        w->report.marks[MARK_power_cuts]++;
        world_kill_server(w, i, true);
        timeline_schedule(&w->time, w->time.now_ns + f->duration_ns + i * 37 * NS_PER_MS,
                          on_fault_end_timer, w, fault_index, i);
    }
}

static void kill_and_schedule_restart(struct world *w, uint64_t fault_index, struct machine *m,
                                      bool cuts_power)
{
    enum { RECONNECT_MS = 500 }; /* Time for the servers to reconnect after a restart. */
    const struct fault *f = &w->schedule.faults[fault_index];

    if (f->kind == FAULT_KILL && f->param == 1) {
        if (w->time.now_ns < w->next_kill_allowed_ns) return;
        w->next_kill_allowed_ns = w->time.now_ns + f->duration_ns + RECONNECT_MS * NS_PER_MS;
    }
    w->report.marks[cuts_power ? MARK_power_cuts : MARK_kills]++;
    world_kill_server(w, m->index, cuts_power);
    schedule_fault_end(w, fault_index, m->index);
}

static void inject_clock_fault(struct world *w, struct machine *m, const struct fault *f)
{
    w->report.marks[MARK_clock_changes]++;
    if (f->kind == FAULT_CLOCK_JUMP)
        m->wall_offset_ms += f->param;
    else
        set_clock_drift(m, f->param);
}

/* ---- FAILOVER FORCE ---- */

/* Returns a random machine that is not in the bit mask `mask`, preferring a machine with
 * a replica of the keyspace under test. */
static uint32_t pick_replica_outside_mask(struct world *w, uint32_t mask)
{
    const struct group_id group = world_group_under_test(w);
    const uint32_t n = w->plan->machines;
    const uint32_t from = (uint32_t)prng_below(&w->fault_prng, n);
    uint32_t other = from;

    check(n > 0);
    for (uint32_t i = 0; i < n; i++) {
        const uint32_t at = (from + i) % n;
        if ((mask & (1u << at)) != 0) continue;
        other = at;
        if (machine_find_replica(&w->machines[at], group) != NULL) return at;
    }
    return other;
}

static uint32_t all_machines_except(const struct world *w, uint32_t mask)
{
    return plan_all_machines_mask(w->plan) & ~mask;
}

static uint32_t follower_mask(struct world *w, uint32_t leader)
{
    uint32_t mask = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (i != leader && machine_find_replica(&w->machines[i], world_group_under_test(w)) != NULL)
            mask |= 1u << i;
    return mask;
}

static bool is_partition_outage(const struct fault *f)
{
    return f->param == OUTAGE_ISOLATE || f->param == OUTAGE_ISOLATE_TWO ||
           f->param == OUTAGE_CUT_FOLLOWERS || f->param == OUTAGE_SWITCH_SIDES ||
           f->param == OUTAGE_AT_NEW_EPOCH;
}

static void on_force_failover_timer(void *ctx, uint64_t fault_index, uint64_t unused)
{
    struct world *w = ctx;
    const struct fault *f = &w->schedule.faults[fault_index];
    const uint32_t n = w->plan->machines;
    uint32_t target = (uint32_t)prng_below(&w->fault_prng, n);

    (void)unused;
    check(n > 0);
    for (uint32_t i = 0; i < n && (f->a & (1u << target)) != 0; i++)
        target = (target + 1) % n;
    operator_queue_forced_failover(w, target);
}

/* Partitions the leader `m` from its followers, and halves the leader's clock rate. Servers without
 * a replica can still reach the leader. Because of the slow clock, the leader notices the loss of
 * leadership later than the followers do. With `heal`, ends the partition and restores the clock
 * rate. */
static void set_stale_leader_partition(struct world *w, struct fault *f, struct machine *m,
                                       bool heal)
{
    if (!heal) f->b = follower_mask(w, m->index);
    set_partition(w, &(struct fault){.a = 1u << m->index, .b = f->b}, true, heal);
    set_clock_drift(m, heal ? 0 : -500000);
}

/* Starts an outage, and schedules a FAILOVER FORCE after a random delay, as an operator
 * would react. Sets the fault's field `a` to the bit mask of the affected machines, and
 * `b` to the bit mask of the machines that those cannot reach. */
static void begin_leader_outage(struct world *w, uint64_t fault_index, uint32_t leader)
{
    struct fault *f = &w->schedule.faults[fault_index];
    const bool hits_two = f->param == OUTAGE_KILL_TWO || f->param == OUTAGE_ISOLATE_TWO;

    f->a = f->param == OUTAGE_NONE || f->param == OUTAGE_AT_NEW_EPOCH ? 0 : 1u << leader;
    if (hits_two) f->a |= 1u << pick_replica_outside_mask(w, 1u << leader);
    f->b = f->param == OUTAGE_CUT_FOLLOWERS ? follower_mask(w, leader)
                                            : all_machines_except(w, f->a);
    for (uint32_t i = 0; i < w->plan->machines && !is_partition_outage(f); i++) {
        if ((f->a & (1u << i)) == 0) continue;
        w->report.marks[MARK_kills]++;
        world_kill_server(w, i, false);
    }
    if (is_partition_outage(f)) set_partition(w, f, true, false);
    if (f->param == OUTAGE_SWITCH_SIDES)
        w->waiting_faults[TRIGGER_NEW_EPOCH_LEADER] = fault_index + 1;
    if (f->param == OUTAGE_AT_NEW_EPOCH)
        w->waiting_faults[TRIGGER_NEW_EPOCH_SEEN] = fault_index + 1;
    timeline_schedule(&w->time, w->time.now_ns + prng_below(&w->fault_prng, 2500 * NS_PER_MS),
                      on_force_failover_timer, w, fault_index, 0);
}

/* Extends a partition that isolates the old leader, just after FAILOVER FORCE has elected
 * the new leader `leader`. One more replica moves to the old leader's side. The new
 * leader's first messages to that replica are still in transit, so the partition delays
 * them. */
static void move_replica_to_old_leader_side(struct world *w, struct fault *f, uint32_t leader)
{
    set_partition(w, f, true, true);
    f->a |= 1u << pick_replica_outside_mask(w, f->a | 1u << leader);
    f->b = all_machines_except(w, f->a);
    set_partition(w, f, true, false);
}

static void isolate_old_leader(struct world *w, struct fault *f, uint32_t leader)
{
    f->a = 1u << leader;
    f->b = all_machines_except(w, f->a);
    set_partition(w, f, true, false);
    net_reset_node_streams(&w->net, leader);
}

static void end_leader_outage(struct world *w, uint64_t fault_index)
{
    const struct fault *f = &w->schedule.faults[fault_index];

    if (w->waiting_faults[TRIGGER_NEW_EPOCH_LEADER] == fault_index + 1)
        w->waiting_faults[TRIGGER_NEW_EPOCH_LEADER] = 0;
    if (w->waiting_faults[TRIGGER_NEW_EPOCH_SEEN] == fault_index + 1)
        w->waiting_faults[TRIGGER_NEW_EPOCH_SEEN] = 0;
    if (is_partition_outage(f)) set_partition(w, f, true, true);
    for (uint32_t i = 0; i < w->plan->machines && !is_partition_outage(f); i++)
        if ((f->a & (1u << i)) != 0) restart_machine(w, i);
}

/* ---- faults that wait for an event (enum fault_trigger) ---- */

static enum fault_trigger trigger_for_fault(const struct fault *f)
{
    if (f->kind == FAULT_PARTITION_AT_FAILOVER) return TRIGGER_LEADERSHIP_TRANSFER;
    if (f->kind == FAULT_PARTITION_AT_JOINT) return TRIGGER_JOINT_CONSENSUS;
    if (f->kind == FAULT_KILL_AFTER_SNAPSHOT) return TRIGGER_SNAPSHOT_INSTALLED;
    if (f->kind == FAULT_KILL_IN_CHECKPOINT) return TRIGGER_PARTIAL_CHECKPOINT;
    if (f->kind == FAULT_KILL_COORDINATOR)
        return f->param == 0 ? TRIGGER_TXN_SENT : TRIGGER_TXN_PREPARED;
    if (f->kind == FAULT_PAUSE_COORDINATOR)
        return f->param == 0 ? TRIGGER_TXN_SENT : TRIGGER_TXN_RETRY_PREPARED;
    return f->param == 0 ? TRIGGER_LEADER_ELECTED : TRIGGER_FIRST_COMMIT;
}

static void pause_machine(struct world *w, struct machine *m)
{
    w->report.marks[MARK_pauses]++;
    m->n_pause_faults++;
}

static void on_leader_transfer_timer(void *ctx, uint64_t machine, uint64_t unused)
{
    (void)unused;
    operator_queue_failover(ctx, (uint32_t)machine);
}

/* Schedules two leadership transfers while the fault `f` pauses the coordinator of a cross-shard
 * transaction. A shard that has reported a transaction as unknown must never prepare that
 * transaction, but the shard's leader remembers such reports only for the current term (C2 in
 * shard/txn/txn.h). The transfers test this rule, because the coordinator resumes with leaders that
 * no longer remember the report. */
static void schedule_two_leader_transfers(struct world *w, const struct fault *f,
                                          uint32_t coordinator)
{
    for (uint32_t i = 1; i <= 2; i++)
        timeline_schedule(&w->time, w->time.now_ns + f->duration_ns * i / 3,
                          on_leader_transfer_timer, w, (coordinator + i) % w->plan->machines, 0);
}

static void on_triggered_kill_or_pause(void *ctx, uint64_t fault_index, uint64_t machine)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[machine];
    const struct fault *f = &w->schedule.faults[fault_index];
    const bool cuts_power = f->kind == FAULT_KILL_IN_CHECKPOINT && f->param == 1;

    if (m->process == NULL || w->is_quiet_period) return;
    if (f->kind != FAULT_PAUSE_COORDINATOR) {
        kill_and_schedule_restart(w, fault_index, m, cuts_power);
        return;
    }
    pause_machine(w, m);
    if (f->param != 0) schedule_two_leader_transfers(w, f, m->index);
    schedule_fault_end(w, fault_index, m->index);
}

/* The checkers call this function while a server's event loop iteration is still being
 * processed. A fault that kills the server therefore cannot run here, and is scheduled as
 * a later event. */
void faults_fire_trigger(struct world *w, enum fault_trigger trigger, uint32_t leader)
{
    if (w->waiting_faults[trigger] == 0 || w->is_quiet_period) return;
    const uint64_t fault_index = w->waiting_faults[trigger] - 1;
    struct fault *f = &w->schedule.faults[fault_index];

    w->waiting_faults[trigger] = 0;
    w->report.marks[MARK_triggered_faults]++;
    world_log(w, "---- a waiting fault is triggered on s%u", leader + 1);
    switch (trigger) {
    case TRIGGER_LEADERSHIP_TRANSFER: set_inbound_partition(w, leader, false); break;
    case TRIGGER_JOINT_CONSENSUS: set_partition(w, f, true, false); break;
    /* The next two triggers only change the partition of a FAULT_FORCE_FAILOVER that has already
     * begun. Return early, because the end of that fault is already scheduled. */
    case TRIGGER_NEW_EPOCH_SEEN: isolate_old_leader(w, f, leader); return;
    case TRIGGER_NEW_EPOCH_LEADER: move_replica_to_old_leader_side(w, f, leader); return;
    /* For TRIGGER_TXN_SENT, the code below delays the fault by up to 30 ms. Each step of two-phase
     * commit takes a few milliseconds, so the fault can hit any step. */
    case TRIGGER_TXN_SENT:
    case TRIGGER_TXN_PREPARED:
    case TRIGGER_TXN_RETRY_PREPARED:
    case TRIGGER_SNAPSHOT_INSTALLED:
    case TRIGGER_PARTIAL_CHECKPOINT:
    case TRIGGER_LEADER_ELECTED:
    case TRIGGER_FIRST_COMMIT: {
        /* Kill or pause the server after a short random delay, so that the fault hits
         * varied intermediate states. For example, a new leader's first entry may be on
         * the leader's disk but on no other server. */
        const bool is_prepared = trigger == TRIGGER_TXN_PREPARED ||
                                 trigger == TRIGGER_TXN_RETRY_PREPARED;
        const uint64_t delay_max_ns = trigger == TRIGGER_TXN_SENT         ? 30 * NS_PER_MS
                                      : is_prepared                       ? NS_PER_MS / 10
                                      : trigger == TRIGGER_LEADER_ELECTED ? 6 * NS_PER_MS
                                                                          : NS_PER_MS;
        timeline_schedule(&w->time, w->time.now_ns + prng_below(&w->fault_prng, delay_max_ns),
                          on_triggered_kill_or_pause, w, fault_index, leader);
        return;
    }
    case TRIGGER_END: check(false);
    }
    schedule_fault_end(w, fault_index, leader);
}

/* Returns whether the FAULT_MEMBERSHIP would remove the founder while another server still has
 * to join, and has only the founder's address in --join. */
static bool would_strand_joining_server(const struct world *w, const struct fault *f)
{
    if (f->param < MEMBER_REMOVE || f->a != w->founder) return false;
    return w->n_disks_lost > 0 || (w->plan->traits & PLAN_START_ALONE) != 0;
}

static void on_drained_restart_timer(void *ctx, uint64_t fault_index, uint64_t machine)
{
    struct world *w = ctx;
    struct fault *f = &w->schedule.faults[fault_index];

    if (w->is_quiet_period || w->machines[machine].process == NULL) return;
    world_kill_server(w, (uint32_t)machine, false);
    world_start_server(w, (uint32_t)machine);
    *f = (struct fault){.kind = FAULT_PARTITION,
                        .start_ns = w->time.now_ns - w->faults_began_ns,
                        .duration_ns = f->duration_ns,
                        .a = 1u << machine,
                        .b = plan_all_machines_mask(w->plan)};
    faults_begin_now(w, fault_index);
}

static void drain_and_schedule_restart(struct world *w, uint64_t fault_index, struct machine *m)
{
    const uint64_t restart_ns = w->time.now_ns +
                                (uint64_t)w->schedule.faults[fault_index].param * NS_PER_MS;

    m->engine_stalled_until_ns = restart_ns + 1;
    operator_queue_server_command(w, MEMBER_DRAIN, m->index, 0);
    timeline_schedule(&w->time, restart_ns, on_drained_restart_timer, w, fault_index, m->index);
}

/* The time from the activation to the restart in a FAULT_DRAIN_AND_RETURN. */
enum { RETURN_MS = 1500 };

static void on_drained_return_timer(void *ctx, uint64_t fault_index, uint64_t machine)
{
    struct world *w = ctx;

    if (w->is_quiet_period) return;
    operator_queue_server_command(w, MEMBER_ACTIVATE, (uint32_t)machine, 0);
    operator_queue_server_command(w, MEMBER_DRAIN, (uint32_t)(machine + 1) % w->plan->machines, 0);
    timeline_schedule(&w->time, w->time.now_ns + RETURN_MS * NS_PER_MS, on_drained_restart_timer, w,
                      fault_index, machine);
}

static void drain_and_schedule_return(struct world *w, uint64_t fault_index, struct machine *m)
{
    const uint64_t return_ns = w->time.now_ns +
                               (uint64_t)w->schedule.faults[fault_index].param * NS_PER_MS;

    m->engine_stalled_until_ns = return_ns + RETURN_MS * NS_PER_MS + 1;
    operator_queue_server_command(w, MEMBER_DRAIN, m->index, 0);
    timeline_schedule(&w->time, return_ns, on_drained_return_timer, w, fault_index, m->index);
}

/* Begins a fault. Returns true if the caller must schedule the end of the fault. */
static bool begin_fault(struct world *w, uint64_t fault_index, struct machine *m)
{
    const struct fault *f = &w->schedule.faults[fault_index];

    switch (f->kind) {
    case FAULT_KILL: kill_and_schedule_restart(w, fault_index, m, false); return false;
    case FAULT_LONG_OUTAGE:
        m->n_power_off_faults++;
        kill_and_schedule_restart(w, fault_index, m, true);
        return false;
    case FAULT_POWER_LOSS: kill_and_schedule_restart(w, fault_index, m, true); return false;
    case FAULT_POWER_LOSS_ALL: power_off_all_machines(w, fault_index); return false;
    case FAULT_PARTITION_ONEWAY: set_partition(w, f, false, false); return true;
    case FAULT_PARTITION: set_partition(w, f, true, false); return true;
    case FAULT_PARTITION_CLIENTS: set_client_partition(w, m->index, false); return true;
    case FAULT_STALE_LEADER:
        set_stale_leader_partition(w, &w->schedule.faults[fault_index], m, false);
        return true;
    case FAULT_DISCONNECT: net_reset_node_streams(&w->net, m->index); return false;
    case FAULT_SLOW_LINKS: w->net.delay_factor[m->index] *= (uint32_t)f->param; return true;
    case FAULT_LOSSY_NETWORK: w->net.frame_faults_per_mille += 120; return true;
    case FAULT_DISK_SLOW: m->disk_latency_factor *= (uint32_t)f->param; return true;
    case FAULT_DISK_STALL: stall_disk(w, m, f); return false;
    case FAULT_DISK_FULL: m->n_disk_full_faults++; return true;
    case FAULT_ERRNO: errno_fault_begin(m, f); return true;
    case FAULT_SYNC_ERROR: m->fails_next_sync = m->process != NULL; return false;
    case FAULT_WAL_BITFLIP: flip_wal_bits(w, m, f, true); return true;
    case FAULT_WAL_TRUNCATE: kill_and_truncate_wal(w, m); return true;
    case FAULT_WAL_ZEROED: kill_and_zero_wal_end(w, m); return true;
    case FAULT_BAD_SECTORS: add_bad_sectors(w, m, f, true); return true;
    case FAULT_BAD_SECTORS_LIVE: add_bad_sectors(w, m, f, false); return true;
    case FAULT_WRONG_SECRET: set_wrong_secret(w, m, true); return true;
    case FAULT_UPGRADE:
        restart_at_feature_level(w, m, world_initial_feature_level(w) + 1);
        return f->param == 1;
    case FAULT_ENGINE_ERROR: m->fails_next_engine_write = m->process != NULL; return false;
    case FAULT_WAL_BITFLIP_LIVE: flip_wal_bits(w, m, f, false); return false;
    case FAULT_CORRUPT_RECORD: flipped_byte_inject(w, m, (uint32_t)f->param); return false;
    case FAULT_CORRUPT_FILE: corrupt_file_inject(w, m); return false;
    case FAULT_LOST_STORE:
        corrupt_file_lose_store(w, m);
        if (f->param >= LOST_STORE_WITH_LOG) kill_and_truncate_wal(w, m);
        return true;
    case FAULT_LOST_ENTRY: lost_entry_inject(w, m); return true;
    case FAULT_CLOCK_DRIFT: inject_clock_fault(w, m, f); return true;
    case FAULT_CLOCK_JUMP: inject_clock_fault(w, m, f); return false;
    case FAULT_PAUSE: pause_machine(w, m); return true;
    case FAULT_STOP: world_stop_server(w, m->index); return false;
    case FAULT_FAILOVER: operator_queue_failover(w, m->index); return false;
    case FAULT_PARTITION_AT_FAILOVER:
        w->waiting_faults[trigger_for_fault(f)] = fault_index + 1;
        operator_queue_failover(w, m->index);
        return false;
    case FAULT_KILL_NEW_LEADER:
    case FAULT_KILL_COORDINATOR:
    case FAULT_PAUSE_COORDINATOR:
    case FAULT_KILL_AFTER_SNAPSHOT:
    case FAULT_KILL_IN_CHECKPOINT:
    case FAULT_PARTITION_AT_JOINT:
        w->waiting_faults[trigger_for_fault(f)] = fault_index + 1;
        return false;
    case FAULT_MEMBERSHIP:
        if (!would_strand_joining_server(w, f))
            operator_queue_server_command(w, (enum member_command)f->param, f->a, f->b);
        return false;
    case FAULT_SET_REPLICAS: operator_set_replica_count(w, (uint32_t)f->param); return false;
    case FAULT_ALTER_KEYSPACE: operator_alter_test_keyspace(w, (uint32_t)f->param); return false;
    case FAULT_DISASTER: disaster_begin(w, fault_index); return true;
    case FAULT_FORCE_FAILOVER: begin_leader_outage(w, fault_index, m->index); return true;
    case FAULT_REGION: region_outage_begin(w, fault_index, m); return true;
    case FAULT_RESHARD: reshard_fault_arm(w, fault_index); return false;
    case FAULT_LOST_DISK: lost_disk_begin(w, fault_index); return false;
    case FAULT_RESTORED_DISK: disk_image_save(m); return true;
    case FAULT_ISOLATE_AND_REMOVE: isolate_and_remove_server(w, m, false); return true;
    case FAULT_DRAIN_AND_RESTART: drain_and_schedule_restart(w, fault_index, m); return false;
    case FAULT_DRAIN_AND_RETURN: drain_and_schedule_return(w, fault_index, m); return false;
    case FAULT_EMPTY_DISK: return empty_disk_fault_begin(w, f, m);
    case FAULT_FIRST_START:
        if (!m->was_started && !m->is_removed && m->has_power) world_start_server(w, m->index);
        return false;
    case FAULT_KIND_END: break;
    }
    check(false);
    return false;
}

static void end_fault(struct world *w, uint64_t fault_index, struct machine *m)
{
    const struct fault *f = &w->schedule.faults[fault_index];

    switch (f->kind) {
    case FAULT_LONG_OUTAGE:
        m->n_power_off_faults--;
        w->report.marks[MARK_replaced_server_returns] += checks_is_machine_drained(w, m->index);
        restart_machine(w, m->index);
        break;
    case FAULT_LOST_STORE:
    case FAULT_KILL:
    case FAULT_POWER_LOSS:
    case FAULT_POWER_LOSS_ALL:
    case FAULT_KILL_NEW_LEADER:
    case FAULT_KILL_COORDINATOR:
    case FAULT_KILL_AFTER_SNAPSHOT:
    case FAULT_KILL_IN_CHECKPOINT:
    case FAULT_LOST_ENTRY:
    case FAULT_WAL_TRUNCATE:
    case FAULT_WAL_ZEROED:
    case FAULT_WAL_BITFLIP: restart_machine(w, m->index); break;
    case FAULT_PARTITION_ONEWAY: set_partition(w, f, false, true); break;
    case FAULT_PARTITION:
    case FAULT_PARTITION_AT_JOINT: set_partition(w, f, true, true); break;
    case FAULT_PARTITION_CLIENTS: set_client_partition(w, m->index, true); break;
    case FAULT_SLOW_LINKS: w->net.delay_factor[m->index] /= (uint32_t)f->param; break;
    case FAULT_LOSSY_NETWORK: w->net.frame_faults_per_mille -= 120; break;
    case FAULT_DISK_SLOW: m->disk_latency_factor /= (uint32_t)f->param; break;
    case FAULT_DISK_FULL: m->n_disk_full_faults--; break;
    case FAULT_ERRNO: errno_fault_end(m, f); break;
    case FAULT_CLOCK_DRIFT: set_clock_drift(m, 0); break;
    case FAULT_STALE_LEADER:
        set_stale_leader_partition(w, &w->schedule.faults[fault_index], m, true);
        break;
    case FAULT_PAUSE:
    case FAULT_PAUSE_COORDINATOR:
        m->resumed_ns = w->time.now_ns;
        if (--m->n_pause_faults == 0) world_schedule_iteration(m);
        break;
    case FAULT_WRONG_SECRET: set_wrong_secret(w, m, false); break;
    case FAULT_UPGRADE: restart_at_feature_level(w, m, world_initial_feature_level(w)); break;
    case FAULT_BAD_SECTORS:
    case FAULT_BAD_SECTORS_LIVE: disk_clear_bad_sectors(&m->disk); break;
    case FAULT_DISCONNECT:
    case FAULT_DISK_STALL:
    case FAULT_SYNC_ERROR:
    case FAULT_ENGINE_ERROR:
    case FAULT_WAL_BITFLIP_LIVE:
    case FAULT_CORRUPT_RECORD:
    case FAULT_CORRUPT_FILE:
    case FAULT_CLOCK_JUMP:
    case FAULT_STOP:
    case FAULT_FAILOVER:
    case FAULT_MEMBERSHIP:
    case FAULT_SET_REPLICAS:
    case FAULT_ALTER_KEYSPACE:
    case FAULT_LOST_DISK:
    case FAULT_RESHARD:
    case FAULT_DRAIN_AND_RESTART:
    case FAULT_DRAIN_AND_RETURN:
    case FAULT_FIRST_START: break;
    case FAULT_RESTORED_DISK: disk_image_restore(m); break;
    case FAULT_ISOLATE_AND_REMOVE: isolate_and_remove_server(w, m, true); break;
    case FAULT_EMPTY_DISK: empty_disk_fault_end(w, f, m); break;
    case FAULT_PARTITION_AT_FAILOVER: set_inbound_partition(w, m->index, true); break;
    case FAULT_DISASTER: disaster_start_recovery(w); break;
    case FAULT_FORCE_FAILOVER: end_leader_outage(w, fault_index); break;
    case FAULT_REGION: region_outage_end(w, f); break;
    case FAULT_KIND_END: check(false); break;
    }
}

static void log_fault(struct world *w, uint64_t fault_index, const char *event)
{
    if (!w->verbose) return;
    struct buf text = buf_new(&w->mem);
    fault_describe(&text, (uint32_t)fault_index, &w->schedule.faults[fault_index]);
    world_log(w, "---- %s%.*s", event, (int)text.len - 1, (const char *)text.at);
    buf_free(&text);
}

static void on_fault_end_timer(void *ctx, uint64_t fault_index, uint64_t machine)
{
    struct world *w = ctx;

    world_add_to_trace(w, 90, fault_index);
    log_fault(w, fault_index, "ends");
    end_fault(w, fault_index, &w->machines[machine]);
}

static void on_fault_start_timer(void *ctx, uint64_t fault_index, uint64_t tries);

/* Postpones a kill or power cut briefly until the disk has unsynced writes, because a
 * crash at such a time is most likely to expose a bug. Every fourth fault is not
 * postponed. Returns true if the fault was postponed. */
static bool postpone_until_unsynced_writes(struct world *w, uint64_t fault_index, uint64_t tries)
{
    enum { TRIES_MAX = 60 };
    const struct fault *f = &w->schedule.faults[fault_index];

    if (f->kind != FAULT_KILL && f->kind != FAULT_POWER_LOSS && f->kind != FAULT_POWER_LOSS_ALL)
        return false;
    if (fault_index % 4 == 0 || tries >= TRIES_MAX) return false;
    const struct machine *m =
        &w->machines[f->kind == FAULT_POWER_LOSS_ALL ? fault_index % w->plan->machines
                                                     : resolve_target_machine(w, f)];
    if (m->process == NULL || m->disk.n_writes > 0) return false;
    const uint64_t delay_ns = prng_range(&w->fault_prng, 100000, 4 * NS_PER_MS);
    timeline_schedule(&w->time, w->time.now_ns + delay_ns, on_fault_start_timer, w, fault_index,
                      tries + 1);
    return true;
}

/* Postpones LOST_STORE_WITH_NEW_SHARD until the machine has a replica of a new shard, but at most
 * until the faults end. Returns true if the fault must not begin now. */
static bool postpone_until_new_shard(struct world *w, uint64_t fault_index, uint64_t tries)
{
    const struct fault *f = &w->schedule.faults[fault_index];

    if (f->kind != FAULT_LOST_STORE || f->param != LOST_STORE_WITH_NEW_SHARD ||
        corrupt_file_has_new_shard(&w->machines[resolve_target_machine(w, f)]))
        return false;
    if (f->start_ns / NS_PER_MS + tries < w->plan->faults_ms)
        timeline_schedule(&w->time, w->time.now_ns + NS_PER_MS, on_fault_start_timer, w,
                          fault_index, tries + 1);
    return true;
}

static void on_fault_start_timer(void *ctx, uint64_t fault_index, uint64_t tries)
{
    if (!postpone_until_unsynced_writes(ctx, fault_index, tries) &&
        !postpone_until_new_shard(ctx, fault_index, tries))
        faults_begin_now(ctx, fault_index);
}

void faults_begin_now(struct world *w, uint64_t fault_index)
{
    const struct fault *f = &w->schedule.faults[fault_index];
    const bool has_target_machine = f->kind != FAULT_PARTITION_ONEWAY &&
                                    f->kind != FAULT_PARTITION && f->kind != FAULT_LOSSY_NETWORK &&
                                    f->kind != FAULT_POWER_LOSS_ALL &&
                                    f->kind != FAULT_SET_REPLICAS &&
                                    f->kind != FAULT_ALTER_KEYSPACE;
    const uint32_t machine = has_target_machine ? resolve_target_machine(w, f) : 0;
    world_add_to_trace(w, 91, fault_index);
    log_fault(w, fault_index, "begins");
    if (begin_fault(w, fault_index, &w->machines[machine]))
        schedule_fault_end(w, fault_index, machine);
}

/* Periodically restarts processes that are down, as a service manager would. */
static void on_supervisor_timer(void *ctx, uint64_t a, uint64_t b)
{
    struct world *w = ctx;

    (void)a;
    (void)b;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        struct machine *m = &w->machines[i];
        if (!m->should_restart || m->process != NULL || !m->has_power || m->runs_recover) continue;
        world_start_server(w, i);
    }
    const uint64_t delay_ns = prng_range(&w->fault_prng, 5 * NS_PER_SEC, 8 * NS_PER_SEC);
    timeline_schedule(&w->time, w->time.now_ns + delay_ns, on_supervisor_timer, w, 0, 0);
}

void faults_schedule_all(struct world *w)
{
    w->faults_began_ns = w->time.now_ns;
    for (uint32_t i = 0; i < w->schedule.n; i++)
        if (!w->schedule.is_omitted[i])
            timeline_schedule(&w->time, w->faults_began_ns + w->schedule.faults[i].start_ns,
                              on_fault_start_timer, w, i, 0);
    timeline_schedule(&w->time, w->faults_began_ns + 5 * NS_PER_SEC, on_supervisor_timer, w, 0, 0);
}

/* Returns a time at which all faults have ended, and that is not in the past. */
static uint64_t last_fault_end_ns(const struct world *w)
{
    uint64_t last = w->time.now_ns;

    for (uint32_t i = 0; i < w->schedule.n; i++) {
        const struct fault *f = &w->schedule.faults[i];
        const uint64_t end = w->faults_began_ns + f->start_ns + f->duration_ns + NS_PER_SEC;
        if (!w->schedule.is_omitted[i] && end > last) last = end;
    }
    return last;
}

/* Ends the fault phase. Every fault has a scheduled end, so this function runs the
 * simulation until the last fault has ended, and then starts the machines that are still
 * down. */
void world_end_faults(struct world *w)
{
    /* A fault that waits for an event may begin during this wait, and then ends later. */
    do {
        (void)world_run_until(w, last_fault_end_ns(w), NULL);
    } while (last_fault_end_ns(w) > w->time.now_ns);
    w->is_quiet_period = true;
    w->quiet_since_ns = w->time.now_ns;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        struct machine *m = &w->machines[i];
        if (m->n_power_off_faults > 0) continue;
        m->has_power = true;
        m->fails_next_sync = m->fails_next_engine_write = false;
        /* In MODE multi tests, correct the wall clock. Otherwise the server would keep
         * rejecting writes with CLOCKSKEW. */
        if ((w->plan->traits & PLAN_MULTI) != 0 || w->plan->corrects_clocks) m->wall_offset_ms = 0;
        /* Before the end of `sennit recover`, a new machine would ask to join a lost server. */
        if (!m->was_started && w->machines[w->survivor].runs_recover) continue;
        if (m->process == NULL && !m->is_removed) world_start_server(w, i);
    }
    world_log(w, "==== quiet period");
}
