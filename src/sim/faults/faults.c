/* SPDX-License-Identifier: Apache-2.0 */
/* Begins and ends the faults of a run's schedule. plan.h describes each kind of fault. */
#include "sim/checkers/checks.h"
#include "sim/checkers/sites.h"
#include "sim/faults/bootstrap.h"
#include "sim/faults/corrupt_file.h"
#include "sim/faults/disaster.h"
#include "sim/faults/flipped_byte.h"
#include "sim/faults/lost_disk.h"
#include "sim/faults/region_outage.h"
#include "sim/faults/reshard_faults.h"
#include "sim/faults/restored_disk.h"
#include "sim/workloads/client.h"
#include "sim/world/world.h"

static void on_fault_ends(void *ctx, uint64_t number, uint64_t machine);

static void ends_later(struct world *w, uint64_t number, uint32_t machine)
{
    const struct fault *f = &w->schedule.faults[number];

    timeline_at(&w->time, w->time.now_ns + f->lasts_ns, on_fault_ends, w, number, machine);
}

static void begin_again(struct world *w, uint32_t index)
{
    struct machine *m = &w->machines[index];

    if (m->away > 0 || m->recovering) return;
    m->power = true;
    if (m->process == NULL && m->started) world_start(w, index);
}

/* ---- partitions ---- */

static void cut(struct world *w, const struct fault *f, bool back, bool mend)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        for (uint32_t k = 0; k < w->plan->machines; k++) {
            const bool there = (f->a & (1u << i)) != 0 && (f->b & (1u << k)) != 0;
            if (!there || i == k) continue;
            if (mend) net_mend(&w->net, i, k);
            if (mend && back) net_mend(&w->net, k, i);
            if (!mend) net_cut(&w->net, i, k);
            if (!mend && back) net_cut(&w->net, k, i);
        }
    }
}

static void cut_clients(struct world *w, uint32_t machine, bool mend)
{
    for (uint32_t c = CLIENT_NODE; c < NET_NODES_MAX; c++) {
        if (mend) net_mend(&w->net, machine, c);
        if (mend) net_mend(&w->net, c, machine);
        if (!mend) net_cut(&w->net, machine, c);
        if (!mend) net_cut(&w->net, c, machine);
    }
}

static void deafen(struct world *w, uint32_t machine, bool mend)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        if (i == machine) continue;
        if (mend)
            net_mend(&w->net, i, machine);
        else
            net_cut(&w->net, i, machine);
    }
}

/* Partitions a server from all other servers and sends SERVER REMOVE, or ends the
 * partition if `mend` is set. Clients keep writing to the partitioned server, and those
 * writes are lost when the server is removed. */
static void cast_out(struct world *w, struct machine *m, bool mend)
{
    const struct fault f = {.a = 1u << m->index, .b = plan_all_machines(w->plan)};

    cut(w, &f, true, mend);
    if (mend || m->removed) return;
    sites_give_up(w, m->index);
    clients_server(w, META_COMMAND_REMOVE, m->index, 0);
}

/* ---- clocks ---- */

/* Changes the rate of the machine's monotonic clock without making the clock jump. */
static void change_rate(struct machine *m, int64_t ppm)
{
    const uint64_t now = m->world->time.now_ns;
    const uint64_t passed = now - m->anchor_ns;
    const uint64_t rate = (uint64_t)(1000000 + m->rate_ppm);

    m->anchor_local_ns += passed / 1000000 * rate + passed % 1000000 * rate / 1000000;
    m->anchor_ns = now;
    m->rate_ppm = ppm;
    /* Wake the server, because the new clock rate changes when the server's timers are
     * due. */
    world_wake(m);
}

/* ---- faults of one machine ---- */

static void flip(struct world *w, struct machine *m, const struct fault *f, bool kill)
{
    uint32_t flipped = 0;

    /* Do not corrupt data from the last 8 disk syncs. At startup, the server treats a bad
     * record near the end of the WAL as an incomplete write, and drops the record. The
     * server recognizes corruption only if a later record states that the WAL was durable
     * past that position. */
    for (int64_t i = 0; i < f->n; i++)
        flipped += disk_flip(&m->disk, 8, &w->disks);
    w->report.marks[MARK_flips] += flipped;
    if (flipped > 0) m->damaged = true;
    if (kill) world_kill(w, m->index, false);
}

/* Makes some disk sectors unreadable. With `kill`, the server process is also restarted
 * immediately, and so has to read those sectors. If a WAL segment header is unreadable,
 * the server fails to start, and on_supervisor() starts the server again later. */
static void spoil(struct world *w, struct machine *m, const struct fault *f, bool kill)
{
    for (int64_t i = 0; i < f->n; i++)
        m->damaged = disk_spoil(&m->disk, &w->disks) || m->damaged;
    if (!kill || m->process == NULL) return;
    world_kill(w, m->index, false);
    world_start(w, m->index);
}

static void shorten(struct world *w, struct machine *m)
{
    world_kill(w, m->index, false);
    if (!disk_shorten(&m->disk, &w->disks)) return;
    w->report.marks[MARK_shortened]++;
    m->damaged = true;
}

/* Sets whether the machine uses the wrong cluster secret, and restarts the process if one
 * is running. */
static void change_secret(struct world *w, struct machine *m, bool wrong)
{
    m->wrong_secret = wrong;
    w->report.marks[MARK_wrong_secrets] += wrong;
    if (m->process == NULL) return;
    world_kill(w, m->index, false);
    world_start(w, m->index);
}

/* Simulates an upgrade or downgrade by restarting the server with a different supported
 * feature level (data format version). For KNOWN_MS after a downgrade, the checker
 * tolerates that the cluster raises its level beyond what this server supports. Other
 * servers may still rely on the level that this server reported before the restart. The
 * command that raises the level may also already be in the meta shard's log, waiting for
 * a majority. */
static void change_version(struct world *w, struct machine *m, uint32_t feature)
{
    enum { KNOWN_MS = 20000 };
    const bool back = feature < m->feature;

    if (feature == m->feature) return;
    w->report.marks[back ? MARK_put_back : MARK_upgrades]++;
    m->feature = feature;
    m->put_back_until_ns = back ? w->time.now_ns + KNOWN_MS * NS_PER_MS : 0;
    if (m->process == NULL) return;
    world_kill(w, m->index, false);
    world_start(w, m->index);
}

static uint32_t machine_of(struct world *w, const struct fault *f)
{
    if (f->a != MACHINE_LEADER) return f->a;
    const int leader = world_leader(w, world_first_group(w));
    return leader < 0 ? 0 : (uint32_t)leader;
}

static void stall(struct world *w, struct machine *m, const struct fault *f)
{
    const uint64_t until = w->time.now_ns + f->lasts_ns;

    w->report.marks[MARK_stalls]++;
    if (until > m->disk_stalled_until_ns) m->disk_stalled_until_ns = until;
}

static void power_all(struct world *w, uint64_t number)
{
    const struct fault *f = &w->schedule.faults[number];

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        if (!w->machines[i].power) continue;
        w->report.marks[MARK_power_cuts]++;
        world_kill(w, i, true);
        timeline_at(&w->time, w->time.now_ns + f->lasts_ns + i * 37 * NS_PER_MS, on_fault_ends, w,
                    number, i);
    }
}

static void kill_for_a_while(struct world *w, uint64_t number, struct machine *m, bool power)
{
    enum { WELL_MS = 500 }; /* Time for the servers to reconnect after a restart. */
    const struct fault *f = &w->schedule.faults[number];

    if (f->kind == FAULT_KILL && f->n == 1) {
        if (w->time.now_ns < w->well_ns) return;
        w->well_ns = w->time.now_ns + f->lasts_ns + WELL_MS * NS_PER_MS;
    }
    w->report.marks[power ? MARK_power_cuts : MARK_kills]++;
    world_kill(w, m->index, power);
    ends_later(w, number, m->index);
}

static void change_clock(struct world *w, struct machine *m, const struct fault *f)
{
    w->report.marks[MARK_clock_changes]++;
    if (f->kind == FAULT_WALL_JUMP)
        m->wall_offset_ms += f->n;
    else
        change_rate(m, f->n);
}

/* ---- FAILOVER FORCE ---- */

/* Returns a random machine that is not in the bit mask `mask`, preferring a machine with
 * a replica of the keyspace under test. */
static uint32_t other_replica(struct world *w, uint32_t mask)
{
    const struct group_id group = world_first_group(w);
    const uint32_t n = w->plan->machines;
    const uint32_t from = (uint32_t)prng_below(&w->faults, n);
    uint32_t other = from;

    check(n > 0);
    for (uint32_t i = 0; i < n; i++) {
        const uint32_t at = (from + i) % n;
        if ((mask & (1u << at)) != 0) continue;
        other = at;
        if (world_replica(&w->machines[at], group) != NULL) return at;
    }
    return other;
}

static uint32_t all_but(const struct world *w, uint32_t mask)
{
    return plan_all_machines(w->plan) & ~mask;
}

static uint32_t peers_of(struct world *w, uint32_t leader)
{
    uint32_t mask = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (i != leader && world_replica(&w->machines[i], world_first_group(w)) != NULL)
            mask |= 1u << i;
    return mask;
}

static bool is_cut_off(const struct fault *f)
{
    return f->n == TROUBLE_CUT || f->n == TROUBLE_CUT_TWO || f->n == TROUBLE_PEERS ||
           f->n == TROUBLE_RETURNS || f->n == TROUBLE_LATE;
}

static void on_force(void *ctx, uint64_t number, uint64_t unused)
{
    struct world *w = ctx;
    const struct fault *f = &w->schedule.faults[number];
    const uint32_t n = w->plan->machines;
    uint32_t asked = (uint32_t)prng_below(&w->faults, n);

    (void)unused;
    check(n > 0);
    for (uint32_t i = 0; i < n && (f->a & (1u << asked)) != 0; i++)
        asked = (asked + 1) % n;
    clients_force(w, asked);
}

/* Partitions the leader `m` from its followers, and halves the leader's clock rate.
 * Servers without a replica can still reach the leader. Because of the slow clock, the
 * leader notices the loss of leadership later than the followers do. With `mend`, ends
 * the partition and restores the clock rate. */
static void depose(struct world *w, struct fault *f, struct machine *m, bool mend)
{
    if (!mend) f->b = peers_of(w, m->index);
    cut(w, &(struct fault){.a = 1u << m->index, .b = f->b}, true, mend);
    change_rate(m, mend ? 0 : -500000);
}

/* Starts an outage, and schedules a FAILOVER FORCE after a random delay, as an operator
 * would react. Sets the fault's field `a` to the bit mask of the affected machines, and
 * `b` to the bit mask of the machines that those cannot reach. */
static void begin_trouble(struct world *w, uint64_t number, uint32_t leader)
{
    struct fault *f = &w->schedule.faults[number];
    const bool two = f->n == TROUBLE_KILLED_TWO || f->n == TROUBLE_CUT_TWO;

    f->a = f->n == TROUBLE_NONE || f->n == TROUBLE_LATE ? 0 : 1u << leader;
    if (two) f->a |= 1u << other_replica(w, 1u << leader);
    f->b = f->n == TROUBLE_PEERS ? peers_of(w, leader) : all_but(w, f->a);
    for (uint32_t i = 0; i < w->plan->machines && !is_cut_off(f); i++) {
        if ((f->a & (1u << i)) == 0) continue;
        w->report.marks[MARK_kills]++;
        world_kill(w, i, false);
    }
    if (is_cut_off(f)) cut(w, f, true, false);
    if (f->n == TROUBLE_RETURNS) w->waiting[MOMENT_EPOCH] = number + 1;
    if (f->n == TROUBLE_LATE) w->waiting[MOMENT_FENCE] = number + 1;
    timeline_at(&w->time, w->time.now_ns + prng_below(&w->faults, 2500 * NS_PER_MS), on_force, w,
                number, 0);
}

/* Extends a partition that isolates the old leader, just after FAILOVER FORCE has elected
 * the new leader `leader`. One more replica moves to the old leader's side. The new
 * leader's first messages to that replica are still in transit, so the partition delays
 * them. */
static void change_sides(struct world *w, struct fault *f, uint32_t leader)
{
    cut(w, f, true, true);
    f->a |= 1u << other_replica(w, f->a | 1u << leader);
    f->b = all_but(w, f->a);
    cut(w, f, true, false);
}

static void cut_off(struct world *w, struct fault *f, uint32_t leader)
{
    f->a = 1u << leader;
    f->b = all_but(w, f->a);
    cut(w, f, true, false);
    net_break_all_of(&w->net, leader);
}

static void end_trouble(struct world *w, uint64_t number)
{
    const struct fault *f = &w->schedule.faults[number];

    if (w->waiting[MOMENT_EPOCH] == number + 1) w->waiting[MOMENT_EPOCH] = 0;
    if (w->waiting[MOMENT_FENCE] == number + 1) w->waiting[MOMENT_FENCE] = 0;
    if (is_cut_off(f)) cut(w, f, true, true);
    for (uint32_t i = 0; i < w->plan->machines && !is_cut_off(f); i++)
        if ((f->a & (1u << i)) != 0) begin_again(w, i);
}

/* ---- faults that wait for an event (enum moment) ---- */

static enum moment moment_of(const struct fault *f)
{
    if (f->kind == FAULT_DEAF_AT_FAILOVER) return MOMENT_TRANSFER;
    if (f->kind == FAULT_CUT_AT_JOINT) return MOMENT_JOINT;
    if (f->kind == FAULT_KILL_INSTALLED) return MOMENT_INSTALLED;
    if (f->kind == FAULT_KILL_HALVED) return MOMENT_HALVED;
    if (f->kind == FAULT_KILL_ASKED) return f->n == 0 ? MOMENT_ASKED : MOMENT_PREPARED;
    if (f->kind == FAULT_PAUSE_ASKED) return f->n == 0 ? MOMENT_ASKED : MOMENT_AGAIN;
    return f->n == 0 ? MOMENT_LEADS : MOMENT_COMMITS;
}

static void pause_machine(struct world *w, struct machine *m)
{
    w->report.marks[MARK_pauses]++;
    m->paused++;
}

static void on_hand_over(void *ctx, uint64_t machine, uint64_t unused)
{
    (void)unused;
    clients_failover(ctx, (uint32_t)machine);
}

/* Schedules two leadership transfers during the pause `f` of the machine `besides`, which
 * coordinates a cross-shard transaction. A shard that has reported a transaction as
 * unknown must never prepare that transaction, but the shard's leader remembers such
 * reports only for the current term (C2 in shard/txn/txn.h). The transfers test this
 * rule, because the coordinator resumes with leaders that no longer remember the
 * report. */
static void lead_in_turn(struct world *w, const struct fault *f, uint32_t besides)
{
    for (uint32_t i = 1; i <= 2; i++)
        timeline_at(&w->time, w->time.now_ns + f->lasts_ns * i / 3, on_hand_over, w,
                    (besides + i) % w->plan->machines, 0);
}

static void on_moment(void *ctx, uint64_t number, uint64_t machine)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[machine];
    const struct fault *f = &w->schedule.faults[number];
    const bool power = f->kind == FAULT_KILL_HALVED && f->n == 1;

    if (m->process == NULL || w->calm) return;
    if (f->kind != FAULT_PAUSE_ASKED) {
        kill_for_a_while(w, number, m, power);
        return;
    }
    pause_machine(w, m);
    if (f->n != 0) lead_in_turn(w, f, m->index);
    ends_later(w, number, m->index);
}

/* The checkers call this function while a server's event loop iteration is still being
 * processed. A fault that kills the server therefore cannot run here, and is scheduled as
 * a later event. */
void faults_moment(struct world *w, enum moment moment, uint32_t leader)
{
    if (w->waiting[moment] == 0 || w->calm) return;
    const uint64_t number = w->waiting[moment] - 1;
    struct fault *f = &w->schedule.faults[number];

    w->waiting[moment] = 0;
    w->report.marks[MARK_moments]++;
    world_log(w, "---- a waiting fault is triggered on s%u", leader + 1);
    switch (moment) {
    case MOMENT_TRANSFER: deafen(w, leader, false); break;
    case MOMENT_JOINT: cut(w, f, true, false); break;
    /* MOMENT_FENCE and MOMENT_EPOCH only change the partition of a FAULT_FORCE that has
     * already begun. Return early, because the end of that fault is already scheduled. */
    case MOMENT_FENCE: cut_off(w, f, leader); return;
    case MOMENT_EPOCH: change_sides(w, f, leader); return;
    /* For MOMENT_ASKED (a client has sent a cross-shard transaction), the code below
     * delays the fault by up to 30 ms. Each step of two-phase commit takes a few
     * milliseconds, so the fault can hit any step. */
    case MOMENT_ASKED:
    case MOMENT_PREPARED:
    case MOMENT_AGAIN:
    case MOMENT_INSTALLED:
    case MOMENT_HALVED:
    case MOMENT_LEADS:
    case MOMENT_COMMITS: {
        /* Kill or pause the server after a short random delay, so that the fault hits
         * varied intermediate states. For example, a new leader's first entry may be on
         * the leader's disk but on no other server. */
        const bool unheard = moment == MOMENT_PREPARED || moment == MOMENT_AGAIN;
        const uint64_t most = moment == MOMENT_ASKED   ? 30 * NS_PER_MS
                              : unheard                ? NS_PER_MS / 10
                              : moment == MOMENT_LEADS ? 6 * NS_PER_MS
                                                       : NS_PER_MS;
        timeline_at(&w->time, w->time.now_ns + prng_below(&w->faults, most), on_moment, w, number,
                    leader);
        return;
    }
    case MOMENT_END: check(false);
    }
    ends_later(w, number, leader);
}

/* Returns whether the FAULT_SERVER would remove the founder while another server still has
 * to join, and has only the founder's address in --join. */
static bool strands_joiner(const struct world *w, const struct fault *f)
{
    if (f->n < META_COMMAND_REMOVE || f->a != w->founder) return false;
    return w->disks_lost > 0 || (w->plan->traits & PLAN_START_ALONE) != 0;
}

/* Begins a fault. Returns true if the caller must schedule the end of the fault. */
static bool begin_fault(struct world *w, uint64_t number, struct machine *m)
{
    const struct fault *f = &w->schedule.faults[number];

    switch (f->kind) {
    case FAULT_KILL: kill_for_a_while(w, number, m, false); return false;
    case FAULT_AWAY:
        m->away++;
        kill_for_a_while(w, number, m, true);
        return false;
    case FAULT_POWER: kill_for_a_while(w, number, m, true); return false;
    case FAULT_POWER_ALL: power_all(w, number); return false;
    case FAULT_CUT: cut(w, f, false, false); return true;
    case FAULT_CUT_BOTH: cut(w, f, true, false); return true;
    case FAULT_CUT_CLIENTS: cut_clients(w, m->index, false); return true;
    case FAULT_DEPOSE: depose(w, &w->schedule.faults[number], m, false); return true;
    case FAULT_BREAK: net_break_all_of(&w->net, m->index); return false;
    case FAULT_SLOW_LINKS: w->net.slow[m->index] *= (uint32_t)f->n; return true;
    case FAULT_FRAMES: w->net.frames_per_thousand += 120; return true;
    case FAULT_DISK_SLOW: m->disk_factor *= (uint32_t)f->n; return true;
    case FAULT_DISK_STALL: stall(w, m, f); return false;
    case FAULT_DISK_FULL: m->disk_full++; return true;
    case FAULT_ERRNO: errnos_begin(m, f); return true;
    case FAULT_SYNC_ERROR: m->sync_error_next = m->process != NULL; return false;
    case FAULT_FLIP: flip(w, m, f, true); return true;
    case FAULT_SHORTEN: shorten(w, m); return true;
    case FAULT_SPOIL: spoil(w, m, f, true); return true;
    case FAULT_SPOIL_LIVE: spoil(w, m, f, false); return true;
    case FAULT_WRONG_SECRET: change_secret(w, m, true); return true;
    case FAULT_UPGRADE: change_version(w, m, world_first_feature(w) + 1); return f->n == 1;
    case FAULT_ENGINE_ERROR: m->engine_error_next = m->process != NULL; return false;
    case FAULT_FLIP_LIVE: flip(w, m, f, false); return false;
    case FAULT_FLIP_STORED: flipped_byte_inject(w, m, (uint32_t)f->n); return false;
    case FAULT_CORRUPT_FILE: corrupt_file_inject(w, m); return false;
    case FAULT_LOST_STORE: corrupt_file_lose_store(w, m); return true;
    case FAULT_CLOCK_RATE: change_clock(w, m, f); return true;
    case FAULT_WALL_JUMP: change_clock(w, m, f); return false;
    case FAULT_PAUSE: pause_machine(w, m); return true;
    case FAULT_STOP: world_stop(w, m->index); return false;
    case FAULT_FAILOVER: clients_failover(w, m->index); return false;
    case FAULT_DEAF_AT_FAILOVER:
        w->waiting[moment_of(f)] = number + 1;
        clients_failover(w, m->index);
        return false;
    case FAULT_KILL_NEW_LEADER:
    case FAULT_KILL_ASKED:
    case FAULT_PAUSE_ASKED:
    case FAULT_KILL_INSTALLED:
    case FAULT_KILL_HALVED:
    case FAULT_CUT_AT_JOINT: w->waiting[moment_of(f)] = number + 1; return false;
    case FAULT_SERVER:
        if (!strands_joiner(w, f)) clients_server(w, (enum server_meta_command)f->n, f->a, f->b);
        return false;
    case FAULT_REPLICAS: clients_replicas(w, (uint32_t)f->n); return false;
    case FAULT_ALTER: clients_alter(w, (uint32_t)f->n); return false;
    case FAULT_DISASTER: disaster_begins(w, number); return true;
    case FAULT_FORCE: begin_trouble(w, number, m->index); return true;
    case FAULT_REGION: region_outage_begin(w, number, m); return true;
    case FAULT_RESHARD: reshard_fault_arm(w, number); return false;
    case FAULT_LOST: lost_disk_begin(w, number); return false;
    case FAULT_COPY: restored_disk_save(m); return true;
    case FAULT_OUTCAST: cast_out(w, m, false); return true;
    case FAULT_EMPTY_DISK: return bootstrap_fault_begin(w, f, m);
    case FAULT_START:
        if (!m->started && !m->removed && m->power) world_start(w, m->index);
        return false;
    case FAULT_KIND_END: break;
    }
    check(false);
    return false;
}

static void end_fault(struct world *w, uint64_t number, struct machine *m)
{
    const struct fault *f = &w->schedule.faults[number];

    switch (f->kind) {
    case FAULT_AWAY:
        m->away--;
        w->report.marks[MARK_replaced] += checks_holds_nothing(w, m->index);
        begin_again(w, m->index);
        break;
    case FAULT_LOST_STORE:
    case FAULT_KILL:
    case FAULT_POWER:
    case FAULT_POWER_ALL:
    case FAULT_KILL_NEW_LEADER:
    case FAULT_KILL_ASKED:
    case FAULT_KILL_INSTALLED:
    case FAULT_KILL_HALVED:
    case FAULT_SHORTEN:
    case FAULT_FLIP: begin_again(w, m->index); break;
    case FAULT_CUT: cut(w, f, false, true); break;
    case FAULT_CUT_BOTH:
    case FAULT_CUT_AT_JOINT: cut(w, f, true, true); break;
    case FAULT_CUT_CLIENTS: cut_clients(w, m->index, true); break;
    case FAULT_SLOW_LINKS: w->net.slow[m->index] /= (uint32_t)f->n; break;
    case FAULT_FRAMES: w->net.frames_per_thousand -= 120; break;
    case FAULT_DISK_SLOW: m->disk_factor /= (uint32_t)f->n; break;
    case FAULT_DISK_FULL: m->disk_full--; break;
    case FAULT_ERRNO: errnos_end(m, f); break;
    case FAULT_CLOCK_RATE: change_rate(m, 0); break;
    case FAULT_DEPOSE: depose(w, &w->schedule.faults[number], m, true); break;
    case FAULT_PAUSE:
    case FAULT_PAUSE_ASKED:
        if (--m->paused == 0) world_wake(m);
        break;
    case FAULT_WRONG_SECRET: change_secret(w, m, false); break;
    case FAULT_UPGRADE: change_version(w, m, world_first_feature(w)); break;
    case FAULT_SPOIL:
    case FAULT_SPOIL_LIVE: disk_mend(&m->disk); break;
    case FAULT_BREAK:
    case FAULT_DISK_STALL:
    case FAULT_SYNC_ERROR:
    case FAULT_ENGINE_ERROR:
    case FAULT_FLIP_LIVE:
    case FAULT_FLIP_STORED:
    case FAULT_CORRUPT_FILE:
    case FAULT_WALL_JUMP:
    case FAULT_STOP:
    case FAULT_FAILOVER:
    case FAULT_SERVER:
    case FAULT_REPLICAS:
    case FAULT_ALTER:
    case FAULT_LOST:
    case FAULT_RESHARD:
    case FAULT_START: break;
    case FAULT_COPY: restored_disk_restore(m); break;
    case FAULT_OUTCAST: cast_out(w, m, true); break;
    case FAULT_EMPTY_DISK: bootstrap_fault_end(w, f, m); break;
    case FAULT_DEAF_AT_FAILOVER: deafen(w, m->index, true); break;
    case FAULT_DISASTER: disaster_recovers(w); break;
    case FAULT_FORCE: end_trouble(w, number); break;
    case FAULT_REGION: region_outage_end(w, f); break;
    case FAULT_KIND_END: check(false); break;
    }
}

static void say_fault(struct world *w, uint64_t number, const char *what)
{
    if (!w->verbose) return;
    struct buf text = buf_new(&w->mem);
    fault_describe(&text, (uint32_t)number, &w->schedule.faults[number]);
    world_log(w, "---- %s%.*s", what, (int)text.len - 1, (const char *)text.at);
    buf_free(&text);
}

static void on_fault_ends(void *ctx, uint64_t number, uint64_t machine)
{
    struct world *w = ctx;

    world_trace(w, 90, number);
    say_fault(w, number, "ends");
    end_fault(w, number, &w->machines[machine]);
}

static void on_fault(void *ctx, uint64_t number, uint64_t tries);

/* Postpones a kill or power cut briefly until the disk has unsynced writes, because a
 * crash at such a time is most likely to expose a bug. Every fourth fault is not
 * postponed. Returns true if the fault was postponed. */
static bool waits_for_its_moment(struct world *w, uint64_t number, uint64_t tries)
{
    enum { TRIES_MAX = 60 };
    const struct fault *f = &w->schedule.faults[number];

    if (f->kind != FAULT_KILL && f->kind != FAULT_POWER && f->kind != FAULT_POWER_ALL) return false;
    if (number % 4 == 0 || tries >= TRIES_MAX) return false;
    const struct machine *m =
        &w->machines[f->kind == FAULT_POWER_ALL ? number % w->plan->machines : machine_of(w, f)];
    if (m->process == NULL || m->disk.n_writes > 0) return false;
    const uint64_t later = prng_range(&w->faults, 100000, 4 * NS_PER_MS);
    timeline_at(&w->time, w->time.now_ns + later, on_fault, w, number, tries + 1);
    return true;
}

static void on_fault(void *ctx, uint64_t number, uint64_t tries)
{
    if (!waits_for_its_moment(ctx, number, tries)) faults_begin_now(ctx, number);
}

void faults_begin_now(struct world *w, uint64_t number)
{
    const struct fault *f = &w->schedule.faults[number];
    const bool one = f->kind != FAULT_CUT && f->kind != FAULT_CUT_BOTH && f->kind != FAULT_FRAMES &&
                     f->kind != FAULT_POWER_ALL && f->kind != FAULT_REPLICAS &&
                     f->kind != FAULT_ALTER;
    const uint32_t machine = one ? machine_of(w, f) : 0;
    world_trace(w, 91, number);
    say_fault(w, number, "begins");
    if (begin_fault(w, number, &w->machines[machine])) ends_later(w, number, machine);
}

/* Periodically restarts processes that are down, as a service manager would. */
static void on_supervisor(void *ctx, uint64_t a, uint64_t b)
{
    struct world *w = ctx;

    (void)a;
    (void)b;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        struct machine *m = &w->machines[i];
        if (!m->wanted || m->process != NULL || !m->power || m->recovering) continue;
        world_start(w, i);
    }
    const uint64_t again = prng_range(&w->faults, 5 * NS_PER_SEC, 8 * NS_PER_SEC);
    timeline_at(&w->time, w->time.now_ns + again, on_supervisor, w, 0, 0);
}

void faults_plan(struct world *w)
{
    w->faults_began_ns = w->time.now_ns;
    for (uint32_t i = 0; i < w->schedule.n; i++)
        if (!w->schedule.left_out[i])
            timeline_at(&w->time, w->faults_began_ns + w->schedule.faults[i].at_ns, on_fault, w, i,
                        0);
    timeline_at(&w->time, w->faults_began_ns + 5 * NS_PER_SEC, on_supervisor, w, 0, 0);
}

/* Returns a time at which all faults have ended, and that is not in the past. */
static uint64_t faults_end_ns(const struct world *w)
{
    uint64_t last = w->time.now_ns;

    for (uint32_t i = 0; i < w->schedule.n; i++) {
        const struct fault *f = &w->schedule.faults[i];
        const uint64_t end = w->faults_began_ns + f->at_ns + f->lasts_ns + NS_PER_SEC;
        if (!w->schedule.left_out[i] && end > last) last = end;
    }
    return last;
}

/* Ends the fault phase. Every fault has a scheduled end, so this function runs the
 * simulation until the last fault has ended, and then starts the machines that are still
 * down. */
void world_heal(struct world *w)
{
    /* A fault that waits for an event may begin during this wait, and then ends later. */
    do {
        (void)world_run(w, faults_end_ns(w), NULL);
    } while (faults_end_ns(w) > w->time.now_ns);
    w->calm = true;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        struct machine *m = &w->machines[i];
        if (m->away > 0) continue;
        m->power = true;
        m->sync_error_next = m->engine_error_next = false;
        /* In MODE multi tests, correct the wall clock. Otherwise the server would keep
         * rejecting writes with CLOCKSKEW. */
        if ((w->plan->traits & PLAN_SITES) != 0) m->wall_offset_ms = 0;
        if (m->process == NULL && !m->removed) world_start(w, i);
    }
    world_log(w, "==== quiet period");
}
