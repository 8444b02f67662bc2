/* SPDX-License-Identifier: Apache-2.0 */
/* Detects the steps of a resharding, and injects the faults that wait for them. See
 * reshard_faults.h. */
#include "sim/faults/reshard_faults.h"

#include "base/hash.h"
#include "replication/raft/raft.h"
#include "shard/reshard/reshard.h"
#include "sim/checkers/reshard_check.h"
#include "sim/checkers/reshard_content.h"
#include "sim/workloads/admin/reshard_operator.h"

struct reshard_faults {
    bool is_armed[SCHEDULE_FAULTS_MAX];
    /* Bit mask of the steps that the current attempt and sealing round have reached. */
    uint32_t reached_steps;
    /* One source and one destination of the current attempt, which the faults hit. */
    struct group_id source, destination;
};

/* For each step: the coverage counter (mark) of its faults, and the maximum delay of a fault. The
 * delay lets a fault hit any of the messages and disk writes that follow the step. */
static const struct {
    enum mark mark;
    uint32_t delay_us;
} steps[STEP_COUNT] = {
    [STEP_BEGIN] = {MARK_faults_at_begin, 20000},
    [STEP_COPY] = {MARK_faults_at_copy, 20000},
    [STEP_CAUGHT_UP] = {MARK_faults_at_caught_up, 3000},
    [STEP_SEALED] = {MARK_faults_at_seal, 5000},
    [STEP_END_LOGGED] = {MARK_faults_at_end, 3000},
    [STEP_CUTOVER_LOGGED] = {MARK_faults_at_report, 2000},
    [STEP_CUTOVER] = {MARK_faults_at_cutover, 2000},
    [STEP_CLEANUP] = {MARK_faults_at_cleanup, 60000},
};

struct reshard_faults *reshard_faults_new(struct world *w)
{
    if (!plan_has_resharding(w->plan)) return NULL;
    return mem_alloc_zeroed(&w->mem, sizeof(struct reshard_faults));
}

void reshard_fault_arm(struct world *w, uint64_t fault_index)
{
    w->reshard_faults->is_armed[fault_index] = true;
}

/* ---- injecting a fault ---- */

/* Returns the leader of the source, of the destination or of the meta shard, or sometimes
 * any machine. */
static uint32_t pick_victim_machine(struct world *w)
{
    const struct reshard_faults *r = w->reshard_faults;
    const struct group_id groups[] = {r->source, r->destination, {META_GROUP}};
    const int leader = world_find_leader(w, groups[prng_below(&w->fault_prng, 3)]);

    if (leader >= 0 && prng_chance(&w->fault_prng, 850)) return (uint32_t)leader;
    return (uint32_t)prng_below(&w->fault_prng, w->plan->machines);
}

/* Returns a bit mask of machines: the group's leaders if `wants_leaders` is set, and otherwise the
 * group's other replicas. */
static uint32_t replica_mask_by_role(struct world *w, struct group_id group, bool wants_leaders)
{
    uint32_t mask = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct shard *s = machine_find_replica(&w->machines[i], group);
        if (s != NULL && shard_is_ready_leader(s) == wants_leaders) mask |= 1u << i;
    }
    return mask;
}

/* Returns the fault for an action that partitions the network. */
static struct fault partition_for_action(struct world *w, enum reshard_action action,
                                         uint32_t victim)
{
    const struct reshard_faults *r = w->reshard_faults;
    const uint32_t n = w->plan->machines, all = plan_all_machines_mask(w->plan);
    const uint32_t other = (victim + (uint32_t)prng_range(&w->fault_prng, 1, n - 1)) % n;
    const uint32_t leader = replica_mask_by_role(w, r->source, true);
    const uint32_t followers = replica_mask_by_role(w, r->source, false);

    if (action == ACTION_CUT_LINK)
        return (struct fault){.kind = FAULT_PARTITION_ONEWAY, .a = 1u << victim, .b = 1u << other};
    if (action == ACTION_ISOLATE)
        return (struct fault){.kind = FAULT_PARTITION, .a = 1u << victim, .b = all};
    if (action == ACTION_NO_META_MAJORITY)
        return (struct fault){
            .kind = FAULT_PARTITION, .a = all & ~leader & ~(followers & -followers), .b = all};
    if (action == ACTION_CUT_REPLIES)
        return (struct fault){.kind = FAULT_PARTITION_ONEWAY,
                              .a = replica_mask_by_role(w, r->destination, true),
                              .b = leader};
    check(action == ACTION_CUT_FOLLOWERS);
    return (struct fault){.kind = FAULT_PARTITION_ONEWAY, .a = followers, .b = leader};
}

/* Returns the ordinary fault that performs `action`. The action must not be ACTION_CANCEL or
 * ACTION_FLUSH, which are operator commands. */
static struct fault fault_for_action(struct world *w, enum reshard_action action)
{
    static const enum fault_kind kinds[ACTION_COUNT] = {
        [ACTION_KILL] = FAULT_KILL,
        [ACTION_POWER_LOSS] = FAULT_POWER_LOSS,
        [ACTION_POWER_LOSS_ALL] = FAULT_POWER_LOSS_ALL,
        [ACTION_PAUSE] = FAULT_PAUSE,
        [ACTION_DISCONNECT] = FAULT_DISCONNECT,
        [ACTION_DISK_STALL] = FAULT_DISK_STALL,
        [ACTION_FAILOVER] = FAULT_FAILOVER,
        [ACTION_DISK_FULL] = FAULT_DISK_FULL,
        [ACTION_FORCE_FAILOVER] = FAULT_FORCE_FAILOVER,
        [ACTION_DISASTER] = FAULT_DISASTER,
        [ACTION_REMOVE] = FAULT_MEMBERSHIP,
        [ACTION_REPLACE] = FAULT_MEMBERSHIP,
        [ACTION_ISOLATE_AND_REMOVE] = FAULT_ISOLATE_AND_REMOVE};
    struct fault f = {.kind = kinds[action], .a = pick_victim_machine(w)};

    if (action == ACTION_FORCE_FAILOVER)
        f.param = (int64_t)prng_below(&w->fault_prng, OUTAGE_ISOLATE_TWO + 1);
    if (f.kind == FAULT_MEMBERSHIP) {
        f.param = action == ACTION_REMOVE ? MEMBER_REMOVE : MEMBER_REPLACE;
        f.b = (uint32_t)prng_below(&w->fault_prng, w->plan->machines);
    }
    return f.kind != 0 ? f : partition_for_action(w, action, f.a);
}

static void on_reshard_fault_timer(void *ctx, uint64_t fault_index, uint64_t unused)
{
    struct world *w = ctx;
    struct fault *f = &w->schedule.faults[fault_index];
    const enum reshard_action action = (enum reshard_action)f->param;
    const uint64_t duration_ns = f->duration_ns;

    (void)unused;
    if (w->is_quiet_period) return;
    w->report.marks[steps[f->b].mark]++;
    if (action == ACTION_CANCEL || action == ACTION_FLUSH) {
        reshard_operator_cancel_or_flush(w, action);
        return;
    }
    *f = fault_for_action(w, action);
    f->start_ns = w->time.now_ns - w->faults_began_ns;
    f->duration_ns = duration_ns;
    faults_begin_now(w, fault_index);
}

/* ---- steps ---- */

/* Chooses the source and the destination of a random hash slot. */
static void pick_source_and_destination(struct world *w, const struct meta *meta)
{
    const uint64_t slot = prng_below(&w->fault_prng, SLOTS);
    const struct meta_shard *s;

    for (uint32_t i = 0; (s = meta_keyspace_shard_at(meta, meta->reshard.source, i)) != NULL; i++)
        if (s->slot_first <= slot) w->reshard_faults->source = s->group;
    for (uint32_t i = 0; (s = meta_keyspace_shard_at(meta, meta->reshard.staging, i)) != NULL; i++)
        if (s->slot_first <= slot) w->reshard_faults->destination = s->group;
}

void reshard_faults_on_step(struct world *w, enum reshard_step step)
{
    struct reshard_faults *r = w->reshard_faults;

    /* A new attempt or sealing round repeats all later steps, so clear their bits. */
    r->reached_steps = (r->reached_steps & ((1u << step) - 1)) | 1u << step;
    if (step == STEP_BEGIN) pick_source_and_destination(w, reshard_newest_meta(w));
    for (uint32_t i = 0; i < w->schedule.n; i++) {
        if (!r->is_armed[i] || w->schedule.faults[i].b != step) continue;
        const uint64_t delay_ns = prng_below(&w->fault_prng, steps[step].delay_us) * 1000;
        r->is_armed[i] = false;
        timeline_schedule(&w->time, w->time.now_ns + delay_ns, on_reshard_fault_timer, w, i, 0);
        return;
    }
}

/* Returns whether the machine's replicas show that the resharding has reached the step. */
static bool has_reached_step(const struct machine *m, const struct meta_reshard *newest,
                             enum reshard_step step)
{
    const struct reshard_faults *r = m->world->reshard_faults;
    const struct shard *meta = machine_find_replica(m, (struct group_id){META_GROUP});
    struct shard *source = machine_find_replica(m, r->source);
    struct shard *destination = machine_find_replica(m, r->destination);
    struct shard_seal seal;

    if (step == STEP_CLEANUP) return newest->phase == RESHARD_CLEANING;
    if (step == STEP_COPY)
        return destination != NULL && reshard_last_marker_index(destination).v != 0;
    if (newest->phase != RESHARD_SEALING) return false;
    if (step == STEP_SEALED)
        return source != NULL && shard_reshard_find_seal(source, &seal) &&
               seal.round == newest->round;
    if (step == STEP_END_LOGGED)
        return destination != NULL &&
               shard_reshard_last_end_round(destination, r->source) == newest->round;
    return step == STEP_CUTOVER_LOGGED && shard_is_ready_leader(meta) &&
           shard_raft_status(meta).last.v > shard_applied_index(meta).v;
}

void reshard_faults_detect_step(const struct machine *m, const struct meta_reshard *newest)
{
    const uint32_t reached = m->world->reshard_faults->reached_steps;
    enum reshard_step next = STEP_BEGIN;

    while (reached >> next != 0)
        next++;
    if (reached != 0 && has_reached_step(m, newest, next)) reshard_faults_on_step(m->world, next);
}
