/* SPDX-License-Identifier: Apache-2.0 */
/* Simulates the loss of a disk and the replacement of the affected server. See
 * lost_disk.h. */
#include "sim/faults/lost_disk.h"

#include "sim/faults/bootstrap.h"
#include "sim/workloads/client.h"

enum { LOOK_MS = 200 };

static void on_look(void *ctx, uint64_t number, uint64_t unused);

static void look_later(struct world *w, uint64_t number)
{
    timeline_at(&w->time, w->time.now_ns + LOOK_MS * NS_PER_MS, on_look, w, number, 0);
}

/* ---- deciding whether a disk may be lost now ---- */

static bool was_lost(const struct world *w, struct server_id id)
{
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (w->machines[i].lost_id.v == id.v) return true;
    return false;
}

static bool is_whole(struct world *w, struct group_id group)
{
    const int leader = world_leader(w, group);

    if (leader < 0) return false;
    const struct raft_info info = shard_raft_status(world_replica(&w->machines[leader], group));
    if (!info.ready || info.joint || !info.config_committed) return false;
    for (uint32_t i = 0; i < info.config.n_voters; i++)
        if (was_lost(w, info.config.voters[i])) return false;
    return info.config.n_voters >= 3;
}

/* Returns whether this MODE paxos shard has at least three members, none of which has
 * lost its disk, as far as this replica knows. */
static bool is_agreed(const struct world *w, const struct shard *s)
{
    struct server_id ids[PAXOS_MEMBERS_MAX];
    const uint32_t n = shard_get_paxos_members(s, ids);

    for (uint32_t i = 0; i < n; i++)
        if (was_lost(w, ids[i])) return false;
    return n >= 3;
}

static bool one_may_go(struct world *w)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct process *l = w->machines[i].process;
        if (l == NULL || !l->ready) continue;
        const struct shard *s;
        for (uint32_t k = 0; (s = server_next_replica(l->server, &k)) != NULL;) {
            if (shard_is_acceptor(s) && !is_agreed(w, s)) return false;
            /* Skip MODE multi shards, which need no majority. A lost disk there loses
             * only the writes that no other replica has. */
            if (shard_is_leaderless(s)) continue;
            if (!is_whole(w, shard_group(s))) return false;
        }
    }
    return true;
}

/* ---- restarting with an empty disk ---- */

static void on_again(void *ctx, uint64_t number, uint64_t machine)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[machine];

    (void)number;
    m->power = true;
    if (m->process == NULL) world_start(w, m->index);
}

/* ---- starting the lost disk on a spare machine (PLAN_FOUND) ---- */

uint32_t lost_disk_members(struct world *w)
{
    const uint32_t n = w->plan->machines;

    if ((w->plan->traits & PLAN_FOUND) == 0) return n;
    /* Reserve the last machine as a spare. That machine stays off until the test starts
     * it with a disk that another machine has lost. */
    w->machines[n - 1].removed = true;
    return n - 1;
}

static struct machine *finder(struct world *w)
{
    struct machine *m = &w->machines[w->plan->machines - 1];

    return (w->plan->traits & PLAN_FOUND) != 0 && m->removed ? m : NULL;
}

/* Moves the disk of machine `from` to the spare machine `to`, and gives `to` the same
 * server name. This simulates a disk that was believed lost and is later started
 * again. */
static void keep_old_disk(struct world *w, uint64_t number, struct machine *from,
                          struct machine *to)
{
    const struct disk disk = from->disk;
    struct kv_memory *kv = from->kv;

    world_wipe(w, to->index);
    from->disk = to->disk;
    from->kv = to->kv;
    to->disk = disk;
    to->kv = kv;
    memcpy(to->name, from->name, sizeof to->name);
    to->lost_number = number + 1;
}

static void on_found(void *ctx, uint64_t machine, uint64_t lost_number)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[machine];

    if (w->calm || !m->removed || m->lost_number != lost_number) return;
    m->removed = false;
    m->removal_asked = m->power = true;
    world_start(w, m->index);
}

/* Makes a running member the machine that new servers contact, in place of `lost`. The
 * founder starts without --join, so with an empty disk it would found a second cluster. */
static void replace_founder(struct world *w, const struct machine *lost)
{
    w->founder = lost->index == 0;
    for (uint32_t i = w->plan->machines; i-- > 0;) {
        const struct machine *m = &w->machines[i];
        if (m != lost && m->process != NULL && m->process->ready && !m->removal_asked)
            w->founder = i;
    }
}

static void give_up_server(struct world *w, struct machine *m)
{
    m->lost_id = server_get_id(m->process->server);
    w->disks_lost++;
    w->report.marks[MARK_power_cuts]++;
    world_kill(w, m->index, true);
    if (w->founder == m->index || w->machines[w->founder].removal_asked) replace_founder(w, m);
}

static void lose(struct world *w, uint64_t number, struct machine *m)
{
    const struct fault *f = &w->schedule.faults[number];

    give_up_server(w, m);
    if (finder(w) != NULL) keep_old_disk(w, number, m, finder(w));
    world_wipe(w, m->index);
    timeline_at(&w->time, w->time.now_ns + f->lasts_ns, on_again, w, number, m->index);
}

/* A timer callback that drives the lost-disk fault with this `number`. Waits until the
 * cluster can tolerate the loss of a disk, and then wipes the disk. Afterwards, sends
 * SERVER REPLACE from time to time until the restarted server is ready, unless the
 * servers have --replace-lost. */
static void on_look(void *ctx, uint64_t number, uint64_t unused)
{
    struct world *w = ctx;
    struct fault *f = &w->schedule.faults[number];
    struct machine *m = &w->machines[f->a];
    const bool is_there = m->process != NULL && m->process->ready;

    (void)unused;
    if (f->b == 0) {
        if (w->calm) return;
        f->b = is_there && bootstrap_has_formed(w) && one_may_go(w);
        if (f->b != 0) lose(w, number, m);
    } else if (is_there) {
        w->report.marks[MARK_renewed]++;
        w->disks_lost--;
        if (finder(w) != NULL && finder(w)->lost_number == number + 1)
            timeline_at(&w->time, w->time.now_ns + prng_below(&w->faults, 2 * NS_PER_SEC), on_found,
                        w, finder(w)->index, number + 1);
        return;
    } else if (w->bootstrap == NULL && prng_chance(&w->faults, 150)) {
        clients_server(w, META_COMMAND_RENEW, f->a, 0);
    }
    look_later(w, number);
}

void lost_disk_begin(struct world *w, uint64_t number)
{
    struct fault *f = &w->schedule.faults[number];

    if (f->a == MACHINE_LEADER) {
        const int leader = world_leader(w, world_first_group(w));
        f->a = leader < 0 ? 0 : (uint32_t)leader;
    }
    if ((w->plan->traits & PLAN_FOUND) != 0) f->a %= w->plan->machines - 1;
    /* This fault uses the field `b` as a flag, which on_look() sets once the disk is
     * lost. */
    f->b = 0;
    on_look(w, number, 0);
}

/* Sends SERVER REPLACE every second until the machine's server is ready. */
static void on_replace(void *ctx, uint64_t machine, uint64_t unused)
{
    struct world *w = ctx;
    const struct process *process = w->machines[machine].process;

    (void)unused;
    if (process != NULL && process->ready) {
        w->disks_lost--;
        return;
    }
    clients_server(w, META_COMMAND_RENEW, (uint32_t)machine, 0);
    timeline_at(&w->time, w->time.now_ns + NS_PER_SEC, on_replace, w, machine, 0);
}

void lost_disk_replace(struct world *w, struct machine *m)
{
    give_up_server(w, m);
    world_wipe(w, m->index);
    on_again(w, 0, m->index);
    on_replace(w, m->index, 0);
}

bool lost_disk_all_back(struct world *w)
{
    return w->disks_lost == 0;
}
