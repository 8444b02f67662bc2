/* SPDX-License-Identifier: Apache-2.0 */
/* Detects the steps of a resharding, and injects the faults that wait for them. See
 * reshard_faults.h. */
#include "sim/faults/reshard_faults.h"

#include "base/hash.h"
#include "shard/reshard/reshard.h"
#include "sim/checkers/reshard_check.h"
#include "sim/checkers/reshard_content.h"
#include "sim/workloads/reshard_operator.h"

struct reshard_faults {
    bool is_armed[SCHEDULE_MAX];
    uint32_t reached; /* A bit for each step of the current attempt and round. */
    /* One source and one destination of the current attempt, which the faults hit. */
    struct group_id source, destination;
};

/* For each step: the mark that counts its faults, and the longest delay of a fault. The
 * delay lets a fault hit any of the messages and disk writes that follow the step. */
static const struct {
    enum mark mark;
    uint32_t delay_us;
} steps[STEP_COUNT] = {
    [STEP_BEGIN] = {MARK_faults_at_begin, 20000},
    [STEP_COPY] = {MARK_faults_at_copy, 20000},
    [STEP_CAUGHT_UP] = {MARK_faults_at_caught_up, 3000},
    [STEP_SEALED] = {MARK_faults_at_seal, 5000},
    [STEP_END_SENT] = {MARK_faults_at_end, 3000},
    [STEP_REPORTED] = {MARK_faults_at_report, 2000},
    [STEP_CUTOVER] = {MARK_faults_at_cutover, 2000},
    [STEP_CLEANUP] = {MARK_faults_at_cleanup, 60000},
};

struct reshard_faults *reshard_faults_new(struct world *w)
{
    if (!plan_reshards(w->plan)) return NULL;
    return mem_alloc_zeroed(&w->mem, sizeof(struct reshard_faults));
}

void reshard_fault_arm(struct world *w, uint64_t number)
{
    w->reshard_faults->is_armed[number] = true;
}

/* ---- injecting a fault ---- */

/* Returns the leader of the source, of the destination or of the meta shard, or sometimes
 * any machine. */
static uint32_t draw_victim(struct world *w)
{
    const struct reshard_faults *r = w->reshard_faults;
    const struct group_id groups[] = {r->source, r->destination, {META_GROUP}};
    const int leader = world_leader(w, groups[prng_below(&w->faults, 3)]);

    if (leader >= 0 && prng_chance(&w->faults, 850)) return (uint32_t)leader;
    return (uint32_t)prng_below(&w->faults, w->plan->machines);
}

/* Returns the bit mask of the machines that have a replica of the group and that lead it or,
 * unless `leads` is set, do not lead it. */
static uint32_t machines_of(struct world *w, struct group_id group, bool leads)
{
    uint32_t mask = 0;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct shard *s = world_replica(&w->machines[i], group);
        if (s != NULL && shard_is_ready_leader(s) == leads) mask |= 1u << i;
    }
    return mask;
}

/* Returns the fault for an action that partitions the network. */
static struct fault partition(struct world *w, enum reshard_action action, uint32_t victim)
{
    const struct reshard_faults *r = w->reshard_faults;
    const uint32_t n = w->plan->machines, all = plan_all_machines(w->plan);
    const uint32_t other = (victim + (uint32_t)prng_range(&w->faults, 1, n - 1)) % n;
    const uint32_t leader = machines_of(w, r->source, true);
    const uint32_t followers = machines_of(w, r->source, false);

    if (action == ACTION_CUT_LINK)
        return (struct fault){.kind = FAULT_CUT, .a = 1u << victim, .b = 1u << other};
    if (action == ACTION_ISOLATE)
        return (struct fault){.kind = FAULT_CUT_BOTH, .a = 1u << victim, .b = all};
    if (action == ACTION_NO_META_MAJORITY)
        return (struct fault){
            .kind = FAULT_CUT_BOTH, .a = all & ~leader & ~(followers & -followers), .b = all};
    if (action == ACTION_CUT_REPLIES)
        return (struct fault){
            .kind = FAULT_CUT, .a = machines_of(w, r->destination, true), .b = leader};
    check(action == ACTION_CUT_FOLLOWERS);
    return (struct fault){.kind = FAULT_CUT, .a = followers, .b = leader};
}

/* Returns the ordinary fault for an action that is not a command. */
static struct fault ordinary_fault(struct world *w, enum reshard_action action)
{
    static const enum fault_kind kinds[ACTION_COUNT] = {
        [ACTION_KILL] = FAULT_KILL,           [ACTION_POWER] = FAULT_POWER,
        [ACTION_POWER_ALL] = FAULT_POWER_ALL, [ACTION_PAUSE] = FAULT_PAUSE,
        [ACTION_BREAK] = FAULT_BREAK,         [ACTION_STALL] = FAULT_DISK_STALL,
        [ACTION_TRANSFER] = FAULT_FAILOVER,   [ACTION_DISK_FULL] = FAULT_DISK_FULL,
        [ACTION_FORCE] = FAULT_FORCE,         [ACTION_DISASTER] = FAULT_DISASTER};
    struct fault f = {.kind = kinds[action], .a = draw_victim(w)};

    if (action == ACTION_FORCE) f.n = (int64_t)prng_below(&w->faults, TROUBLE_CUT_TWO + 1);
    return f.kind != 0 ? f : partition(w, action, f.a);
}

static void on_triggered(void *ctx, uint64_t number, uint64_t unused)
{
    struct world *w = ctx;
    struct fault *f = &w->schedule.faults[number];
    const enum reshard_action action = (enum reshard_action)f->n;
    const uint64_t lasts_ns = f->lasts_ns;

    (void)unused;
    if (w->calm) return;
    w->report.marks[steps[f->b].mark]++;
    if (action == ACTION_CANCEL || action == ACTION_FLUSH) {
        reshard_operator_interfere(w, action);
        return;
    }
    *f = ordinary_fault(w, action);
    f->at_ns = w->time.now_ns - w->faults_began_ns;
    f->lasts_ns = lasts_ns;
    faults_begin_now(w, number);
}

/* ---- steps ---- */

/* Chooses the source and the destination of a random hash slot. */
static void draw_shards(struct world *w, const struct meta *meta)
{
    const uint64_t slot = prng_below(&w->faults, SLOTS);
    const struct meta_shard *s;

    for (uint32_t i = 0; (s = meta_keyspace_shard_at(meta, meta->reshard.source, i)) != NULL; i++)
        if (s->slot_first <= slot) w->reshard_faults->source = s->group;
    for (uint32_t i = 0; (s = meta_keyspace_shard_at(meta, meta->reshard.staging, i)) != NULL; i++)
        if (s->slot_first <= slot) w->reshard_faults->destination = s->group;
}

void reshard_step_reached(struct world *w, enum reshard_step step)
{
    struct reshard_faults *r = w->reshard_faults;

    /* Each attempt and each round repeats all later steps. */
    r->reached = (r->reached & ((1u << step) - 1)) | 1u << step;
    if (step == STEP_BEGIN) draw_shards(w, reshard_newest_meta(w));
    for (uint32_t i = 0; i < w->schedule.n; i++) {
        if (!r->is_armed[i] || w->schedule.faults[i].b != step) continue;
        const uint64_t delay_ns = prng_below(&w->faults, steps[step].delay_us) * 1000;
        r->is_armed[i] = false;
        timeline_at(&w->time, w->time.now_ns + delay_ns, on_triggered, w, i, 0);
        return;
    }
}

/* Returns whether the machine's replicas show that the resharding has reached the step. */
static bool shows(const struct machine *m, const struct meta_reshard *newest,
                  enum reshard_step step)
{
    const struct reshard_faults *r = m->world->reshard_faults;
    const struct shard *meta = world_replica(m, (struct group_id){META_GROUP});
    struct shard *source = world_replica(m, r->source);
    struct shard *destination = world_replica(m, r->destination);
    struct shard_seal seal;

    if (step == STEP_CLEANUP) return newest->phase == RESHARD_CLEANING;
    if (step == STEP_COPY) return destination != NULL && reshard_last_marker(destination).v != 0;
    if (newest->phase != RESHARD_SEALING) return false;
    if (step == STEP_SEALED)
        return source != NULL && shard_reshard_find_seal(source, &seal) &&
               seal.round == newest->round;
    if (step == STEP_END_SENT)
        return destination != NULL &&
               shard_reshard_last_end_round(destination, r->source) == newest->round;
    return step == STEP_REPORTED && shard_is_ready_leader(meta) &&
           shard_raft_status(meta).last.v > shard_applied_index(meta).v;
}

void reshard_faults_inspect(const struct machine *m, const struct meta_reshard *newest)
{
    const uint32_t reached = m->world->reshard_faults->reached;
    enum reshard_step next = STEP_BEGIN;

    while (reached >> next != 0)
        next++;
    if (reached != 0 && shows(m, newest, next)) reshard_step_reached(m->world, next);
}
