/* SPDX-License-Identifier: Apache-2.0 */
/* Generates the fault schedule of a run (the list of faults with their times) from the
 * test plan and the seed, and prints faults. See plan.h. */
#include <inttypes.h>

#include "base/hash.h"
#include "sim/faults/plan.h"
#include "sim/faults/swarm.h"

struct prng prng_for(uint64_t seed, uint64_t concern)
{
    const uint64_t both[2] = {seed, concern};

    return prng_seed(hash64((struct bytes){(const uint8_t *)both, sizeof both}));
}

static uint32_t some_machine(const struct plan *plan, struct prng *p)
{
    if (plan->machines > 1 && prng_chance(p, 400)) return MACHINE_LEADER;
    return (uint32_t)prng_below(p, plan->machines);
}

/* Splits the machines at random into the two non-empty sides of a partition, and stores
 * the bit masks of the sides in f->a and f->b. */
static void draw_sides(const struct plan *plan, struct prng *p, struct fault *f)
{
    const uint32_t all = plan_all_machines(plan);

    if (plan->machines <= 1) return;
    f->a = (uint32_t)prng_range(p, 1, all - 1);
    f->b = all & ~f->a;
    /* Sometimes cut only one link, so that a third machine still reaches both ends. */
    if (prng_chance(p, 400)) {
        const uint32_t from = (uint32_t)prng_below(p, plan->machines);
        const uint32_t step = (uint32_t)prng_range(p, 1, plan->machines - 1);
        f->a = 1u << from;
        f->b = 1u << (from + step) % plan->machines;
    }
}

static uint32_t draw_step(const struct plan *plan, struct prng *p)
{
    for (;;) {
        const uint32_t step = (uint32_t)prng_below(p, STEP_COUNT);
        if (plan->reshard.steps == 0 || (plan->reshard.steps & 1u << step) != 0) return step;
    }
}

static struct fault draw_fault(const struct plan *plan, const struct plan_fault *row,
                               uint32_t victim, struct prng *p)
{
    struct fault f = {.kind = row->kind};

    f.at_ns = prng_below(p, plan->faults_ms) * NS_PER_MS + prng_below(p, NS_PER_MS);
    f.lasts_ns = prng_range(p, row->short_ms, row->long_ms) * NS_PER_MS;
    f.n = row->low + (int64_t)prng_below(p, (uint64_t)(row->high - row->low) + 1);
    f.a = some_machine(plan, p);
    switch (row->kind) {
    case FAULT_CUT:
    case FAULT_CUT_BOTH:
    case FAULT_CUT_AT_JOINT: draw_sides(plan, p, &f); break;
    case FAULT_KILL_NEW_LEADER:
    case FAULT_DEPOSE:
    case FAULT_FORCE: f.a = MACHINE_LEADER; break;
    case FAULT_FLIP:
    case FAULT_FLIP_LIVE:
    case FAULT_FLIP_STORED:
    case FAULT_CORRUPT_FILE:
    case FAULT_LOST_STORE:
    case FAULT_SHORTEN:
    case FAULT_SPOIL:
    case FAULT_SPOIL_LIVE:
        if ((plan->traits & PLAN_ONE_VICTIM) != 0) f.a = victim;
        break;
    case FAULT_FAILOVER:
    case FAULT_DEAF_AT_FAILOVER: f.a = (uint32_t)prng_below(p, plan->machines); break;
    case FAULT_POWER:
        if ((plan->traits & PLAN_POWER_VICTIM) != 0) f.a = victim;
        break;
    case FAULT_WALL_JUMP:
        if ((plan->traits & PLAN_WRONG_CLOCK) != 0) f.a = victim;
        break;
    case FAULT_PAUSE:
        if (f.n != 0) f.a = MACHINE_LEADER;
        f.n = 0;
        break;
    /* Round the new replica count to an odd number: 1, 3 or 5. */
    case FAULT_REPLICAS: f.n = f.n / 2 * 2 + 1; break;
    case FAULT_SERVER:
        f.a = (uint32_t)prng_below(p, plan->machines);
        f.b = (uint32_t)prng_below(p, plan->machines);
        break;
    case FAULT_KILL:
    case FAULT_KILL_ASKED:
    case FAULT_PAUSE_ASKED:
    case FAULT_KILL_HALVED:
    case FAULT_KILL_INSTALLED:
    case FAULT_AWAY:
    case FAULT_DISASTER:
    case FAULT_ALTER:
    case FAULT_POWER_ALL:
    case FAULT_CUT_CLIENTS:
    case FAULT_BREAK:
    case FAULT_SLOW_LINKS:
    case FAULT_FRAMES:
    case FAULT_DISK_SLOW:
    case FAULT_DISK_STALL:
    case FAULT_DISK_FULL:
    case FAULT_ERRNO:
    case FAULT_SYNC_ERROR:
    case FAULT_ENGINE_ERROR:
    case FAULT_WRONG_SECRET:
    case FAULT_CLOCK_RATE:
    case FAULT_STOP:
    case FAULT_START:
    case FAULT_UPGRADE:
    case FAULT_LOST:
    case FAULT_OUTCAST:
    case FAULT_EMPTY_DISK:
    case FAULT_REGION:
    case FAULT_KIND_END: break;
    case FAULT_RESHARD: f.b = draw_step(plan, p); break;
    case FAULT_COPY: f.a = plan->machines - 1; break;
    }
    return f;
}

static void schedule_put(struct schedule *schedule, const struct fault *f)
{
    uint32_t at = schedule->n;

    if (schedule->n == SCHEDULE_MAX) return;
    for (; at > 0 && schedule->faults[at - 1].at_ns > f->at_ns; at--)
        schedule->faults[at] = schedule->faults[at - 1];
    schedule->faults[at] = *f;
    schedule->n++;
}

/* Adjusts the time of fault `f` in a test of `sennit recover`. Moves the loss of the
 * majority towards the middle of the run, and moves partitions and pauses to the start.
 * Partitions and pauses must not disturb the phase after the recovery. In that phase, old
 * servers that return must learn of the recovery, and the other servers should keep
 * executing requests. */
static void place_around_disaster(const struct plan *plan, struct fault *f)
{
    const uint64_t faults_ns = plan->faults_ms * NS_PER_MS;

    if (f->kind == FAULT_DISASTER) f->at_ns = faults_ns / 4 + f->at_ns / 8;
    if (f->kind == FAULT_CUT_BOTH || f->kind == FAULT_PAUSE) f->at_ns = f->at_ns * 3 / 8;
    if (f->kind == FAULT_CUT_BOTH && f->at_ns + f->lasts_ns > faults_ns * 3 / 8)
        f->lasts_ns = faults_ns * 3 / 8 - f->at_ns;
}

uint32_t plan_victim(const struct plan *plan, uint64_t seed)
{
    struct prng p = prng_for(seed, PRNG_SCHEDULE);

    return (uint32_t)prng_below(&p, plan->machines);
}

void schedule_draw(struct schedule *schedule, const struct plan *plan, uint64_t seed)
{
    struct swarm swarm;

    plan = swarm_resolve(plan, seed, &swarm);
    struct prng p = prng_for(seed, PRNG_SCHEDULE);
    const uint32_t victim = (uint32_t)prng_below(&p, plan->machines);
    uint32_t started = 1, upgraded = 0, errnos = 0;

    memset(schedule, 0, sizeof *schedule);
    for (uint32_t i = 0; i < PLAN_FAULTS_MAX && plan->faults[i].kind != 0; i++) {
        const struct plan_fault *row = &plan->faults[i];
        const uint64_t times = prng_range(&p, row->few, row->many);
        for (uint64_t k = 0; k < times; k++) {
            struct fault f = draw_fault(plan, row, victim, &p);
            if (f.kind == FAULT_START) f.a = started++;
            if (f.kind == FAULT_START) f.at_ns /= 2;
            if (f.kind == FAULT_ERRNO) f.n = errnos++;
            if (f.kind == FAULT_UPGRADE) f.a = upgraded++ % plan->machines;
            if ((plan->traits & PLAN_RECOVERS) != 0) place_around_disaster(plan, &f);
            schedule_put(schedule, &f);
        }
    }
}

static const char *fault_name(enum fault_kind kind)
{
    switch (kind) {
    case FAULT_KILL: return "kill";
    case FAULT_POWER: return "power cut";
    case FAULT_POWER_ALL: return "power cut of all machines";
    case FAULT_CUT: return "cut one way";
    case FAULT_CUT_BOTH: return "cut both ways";
    case FAULT_CUT_CLIENTS: return "cut from clients";
    case FAULT_DEPOSE: return "partition from followers, slow clock";
    case FAULT_BREAK: return "break connections";
    case FAULT_SLOW_LINKS: return "slow links";
    case FAULT_FRAMES: return "frames dropped, duplicated, reordered";
    case FAULT_DISK_SLOW: return "slow disk";
    case FAULT_DISK_STALL: return "disk stall";
    case FAULT_DISK_FULL: return "disk full";
    case FAULT_ERRNO: return "writes fail";
    case FAULT_SYNC_ERROR: return "sync fails";
    case FAULT_FLIP: return "bits flipped, killed";
    case FAULT_FLIP_LIVE: return "bits flipped while running";
    case FAULT_CLOCK_RATE: return "clock rate";
    case FAULT_WALL_JUMP: return "wall clock jumps";
    case FAULT_PAUSE: return "paused";
    case FAULT_STOP: return "stopped by the operator";
    case FAULT_FAILOVER: return "leadership transfer";
    case FAULT_DEAF_AT_FAILOVER: return "leadership transfer, old leader receives nothing";
    case FAULT_REPLICAS: return "number of replicas";
    case FAULT_ALTER: return "policy change";
    case FAULT_START: return "first start";
    case FAULT_UPGRADE: return "upgrade";
    case FAULT_KILL_NEW_LEADER: return "kill after election";
    case FAULT_KILL_ASKED: return "kill during a cross-shard transaction";
    case FAULT_PAUSE_ASKED: return "pause during a cross-shard transaction";
    case FAULT_KILL_INSTALLED: return "kill after installing a snapshot";
    case FAULT_KILL_HALVED: return "kill during a checkpoint";
    case FAULT_FLIP_STORED: return "bytes changed in the storage engine";
    case FAULT_CORRUPT_FILE: return "corrupt file in the storage engine";
    case FAULT_LOST_STORE: return "storage engine lost";
    case FAULT_SHORTEN: return "WAL file truncated, killed";
    case FAULT_SPOIL: return "sectors unreadable, killed";
    case FAULT_SPOIL_LIVE: return "sectors unreadable while running";
    case FAULT_ENGINE_ERROR: return "storage engine commit fails";
    case FAULT_WRONG_SECRET: return "wrong secret";
    case FAULT_CUT_AT_JOINT: return "cut when joint consensus begins";
    case FAULT_SERVER: return "SERVER DRAIN, ACTIVATE, REMOVE or REPLACE";
    case FAULT_AWAY: return "long outage";
    case FAULT_DISASTER: return "all machines but one lost";
    case FAULT_FORCE: return "outage, then FAILOVER FORCE";
    case FAULT_LOST: return "disk lost";
    case FAULT_COPY: return "disk restored from an older image";
    case FAULT_OUTCAST: return "partitioned and removed";
    case FAULT_EMPTY_DISK: return "empty disk";
    case FAULT_RESHARD: return "fault during a resharding";
    case FAULT_REGION: return "outage of or failover to the region";
    case FAULT_KIND_END: break;
    }
    check(false);
    return "";
}

static void tell_mask(struct buf *out, uint32_t mask)
{
    for (uint32_t i = 0; i < PLAN_MACHINES_MAX; i++)
        if ((mask & (1u << i)) != 0) buf_putf(out, "s%" PRIu32, i + 1);
}

void fault_describe(struct buf *out, uint32_t number, const struct fault *f)
{
    buf_putf(out, "  %3" PRIu32 "  at %9.3f ms  %s", number, (double)f->at_ns / 1e6,
             fault_name(f->kind));
    if (f->kind == FAULT_CUT || f->kind == FAULT_CUT_BOTH || f->kind == FAULT_CUT_AT_JOINT) {
        buf_putf(out, " ");
        tell_mask(out, f->a);
        buf_putf(out, f->kind == FAULT_CUT ? " -> " : " <-> ");
        tell_mask(out, f->b);
    } else if (f->kind == FAULT_RESHARD) {
        buf_putf(out, " at step %" PRIu32, f->b);
    } else if (f->kind != FAULT_POWER_ALL && f->kind != FAULT_FRAMES && f->kind != FAULT_REPLICAS &&
               f->kind != FAULT_ALTER && f->kind != FAULT_FORCE && f->kind != FAULT_DISASTER) {
        if (f->a == MACHINE_LEADER)
            buf_putf(out, " of the leader");
        else
            buf_putf(out, " s%" PRIu32, f->a + 1);
    }
    if (f->n != 0) buf_putf(out, " (%" PRId64 ")", f->n);
    if (f->lasts_ns > 0) buf_putf(out, " for %.0f ms", (double)f->lasts_ns / 1e6);
    buf_putf(out, "\n");
}
