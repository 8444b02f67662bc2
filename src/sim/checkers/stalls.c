/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the rules of stalls.h. */
#include "sim/checkers/stalls.h"

#include <inttypes.h>

#include "replication/raft/raft.h"
#include "shard/shard.h"
#include "sim/exemption.h"
#include "sim/world/work.h"

enum { REPLACED_WITHIN_MS = 4000 };

bool stalls_plan_is_healthy(const struct plan *plan)
{
    return plan->work_us != 0 && plan->faults[0].kind == 0 && !plan->endless_commands;
}

static bool is_healthy_now(const struct world *w)
{
    return stalls_plan_is_healthy(w->plan) && w->workload_run != NULL;
}

void stalls_check_apply_budget(struct machine *m)
{
    struct process *proc = m->process;
    const struct shard_work_budget *work = server_work_counters(proc->server);
    const uint64_t applied = work->applied - proc->checked_work.applied;
    const uint64_t emitted = work->emitted - proc->checked_work.emitted;

    if (applied == 0) return;
    /* A command that ran after its shard's step is applied in the next iteration. */
    const uint64_t staged = emitted + proc->previous_emitted;
    proc->previous_emitted = emitted;
    proc->checked_work = *work;
    /* A starting server is exempt from the budget, because it may have to complete an interrupted
     * checkpoint first. */
    if (!EXEMPT(apply_budget_at_start, !proc->is_ready) && applied > 2 * (work->apply_max + staged))
        world_fail(m->world,
                   "%s applied %" PRIu64 " units of work in one iteration, with a budget "
                   "of %" PRIu64 " (ST2)",
                   m->name, applied, work->apply_max);
}

void stalls_check_log_line(struct machine *m, const char *text)
{
    if (is_healthy_now(m->world) &&
        (strstr(text, "unreachable") != NULL || strstr(text, "lost the connection") != NULL ||
         strstr(text, "broken link") != NULL || strstr(text, "clock") != NULL))
        world_fail(m->world, "%s logs in a healthy cluster: %s (ST1)", m->name, text);
}

/* Returns the time by which every server had read a notice that this machine is busy. A server
 * starts its busy-timeout at the first notice that it reads, and a paused server reads that notice
 * late. */
static uint64_t busy_noticed_since_ns(const struct machine *m)
{
    const struct world *w = m->world;
    uint64_t since_ns = m->process->busy_since_ns;

    for (uint32_t i = 0; i < w->schedule.n; i++) {
        const struct fault *f = &w->schedule.faults[i];
        const uint64_t began_ns = w->faults_began_ns + f->start_ns;
        if (f->kind == FAULT_PAUSE && !w->schedule.is_omitted[i] &&
            began_ns <= since_ns + 2 * BUSY_NOTICE_MS * NS_PER_MS + distance_rtt_ns(w) &&
            began_ns + f->duration_ns > since_ns)
            since_ns = began_ns + f->duration_ns;
    }
    return since_ns;
}

/* Returns whether the machine is paused, or busy for longer than busy-timeout. */
static bool is_hung(const struct machine *m)
{
    return m->n_pause_faults > 0 ||
           (work_is_busy(m) &&
            m->world->time.now_ns > busy_noticed_since_ns(m) + m->limits.busy_timeout_ns);
}

static bool is_idle(const struct machine *m)
{
    return m->process != NULL && m->process->is_ready && m->n_pause_faults == 0 &&
           m->process->busy_until_ns - m->process->busy_since_ns < BUSY_NOTICE_MS * NS_PER_MS;
}

/* Returns the only machine that is hung while all others are idle, or NULL. */
static const struct machine *find_only_hung_machine(const struct world *w)
{
    const struct machine *hung = NULL;

    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        if (is_idle(m)) continue;
        if (hung != NULL || m->process == NULL || !is_hung(m)) return NULL;
        hung = m;
    }
    return hung;
}

static void check_no_checkpoint_in_entry(struct machine *m, struct shard *s)
{
    struct log_index *unfrozen =
        &m->process->unfrozen_partial_entry[shard_group(s).v % WORK_GROUPS_MAX];
    const bool is_frozen = store_has_frozen_memtable(shard_store(s));
    const uint64_t partial_index = shard_has_partial_entry(s) ? shard_applied_index(s).v + 1 : 0;

    if (partial_index != 0 && is_frozen && unfrozen->v == partial_index)
        world_fail(m->world, "%s begins a checkpoint within an entry (ST4)", m->name);
    unfrozen->v = is_frozen ? 0 : partial_index;
}

void stalls_after_iteration(struct machine *m)
{
    struct world *w = m->world;
    uint32_t at = 0;

    for (struct shard *s; w->plan->apply_work_max > 0 &&
                          (s = server_next_replica(m->process->server, &at)) != NULL;) {
        check_no_checkpoint_in_entry(m, s);
        w->report.marks[MARK_suspended_effects] += shard_has_partial_entry(s) &&
                                                   store_is_pinned(shard_store(s));
    }
    if (w->plan->work_us == 0) return;
    const struct machine *hung = find_only_hung_machine(w);
    if (hung == NULL || hung != w->hung_machine) w->hung_since_ns = w->time.now_ns;
    w->hung_machine = hung;
    const bool is_overdue = w->time.now_ns > w->hung_since_ns + REPLACED_WITHIN_MS * NS_PER_MS;
    w->report.marks[MARK_hung_server_checks] += is_overdue;
    at = 0;
    for (struct shard *s; (s = server_next_replica(m->process->server, &at)) != NULL;) {
        const struct raft_info info = shard_raft_status(s);
        check_no_checkpoint_in_entry(m, s);
        w->report.marks[MARK_apply_steps] += shard_has_partial_entry(s);
        if (is_healthy_now(w) && info.role == RAFT_PRECANDIDATE)
            world_fail(w, "%s starts an election of shard %u in a healthy cluster (ST1)", m->name,
                       shard_group(s).v);
        if (is_overdue && info.leader.v == server_get_id(hung->process->server).v)
            world_fail(w, "%s still follows the hung server %s in shard %u (ST3)", m->name,
                       hung->name, shard_group(s).v);
    }
}
