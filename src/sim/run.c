/* SPDX-License-Identifier: Apache-2.0 */
/* Takes one run through its phases, starts runs in child processes, and shrinks the fault
 * schedule of a failed run. See run.h. */
#include "sim/run.h"

#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

#include "route/route.h"
#include "sim/checkers/checks.h"
#include "sim/checkers/paxos_members.h"
#include "sim/checkers/reshard_check.h"
#include "sim/checkers/rollback_check.h"
#include "sim/faults/bootstrap.h"
#include "sim/faults/disaster.h"
#include "sim/faults/flipped_byte.h"
#include "sim/faults/lost_disk.h"
#include "sim/faults/swarm.h"
#include "sim/scale/scale.h"
#include "sim/workloads/client.h"
#include "sim/workloads/client_caching.h"
#include "sim/workloads/cluster_backup.h"
#include "sim/workloads/collections.h"
#include "sim/workloads/cross_shard.h"
#include "sim/workloads/expiry.h"
#include "sim/workloads/feed_reader.h"
#include "sim/workloads/job_queues.h"
#include "sim/workloads/locks.h"
#include "sim/workloads/multi_collections.h"
#include "sim/workloads/multi_feed_reader.h"
#include "sim/workloads/multi_master.h"
#include "sim/workloads/outage_probe.h"
#include "sim/workloads/pubsub.h"
#include "sim/workloads/reshard_operator.h"
#include "sim/workloads/sessions.h"
#include "sim/workloads/shard_backup.h"
#include "sim/workloads/workload.h"

enum { JOBS_MAX = 64 };

static const uint64_t setup_ns = 90 * NS_PER_SEC, calm_ns = 240 * NS_PER_SEC,
                      settle_ns = 15 * NS_PER_SEC, repair_ns = 60 * NS_PER_SEC;

/* ---- the phases of a run ---- */

static bool converged(struct world *w)
{
    /* Test whether the replicas have converged only after every 64th simulation event,
     * because the test is slower than processing an event. */
    return w->time.happened % 64 == 0 && bootstrap_has_formed(w) && checks_converged(w, NULL) &&
           sites_converged(w, NULL);
}

static void wait_converged(struct world *w, uint64_t limit_ns, const char *when)
{
    struct buf why = buf_new(&w->mem);

    if (world_run(w, w->time.now_ns + limit_ns, converged)) return;
    if (checks_converged(w, &why) && sites_converged(w, &why)) return;
    buf_putf(&why, "\n");
    checks_describe(w, &why);
    sites_describe(w, &why);
    world_fail(w, "%s, after %" PRIu64 " s: %.*s", when, limit_ns / NS_PER_SEC, (int)why.len,
               (const char *)why.at);
}

static void wait_clients(struct world *w, bool (*until)(struct world *w), uint64_t limit_ns,
                         const char *when)
{
    struct buf why = buf_new(&w->mem);

    if (world_run(w, w->time.now_ns + limit_ns, until)) return;
    clients_describe(w, &why);
    reshard_operator_describe(w, &why);
    buf_putf(&why, "\n");
    checks_describe(w, &why);
    world_fail(w, "%s, after %" PRIu64 " s: %.*s", when, limit_ns / NS_PER_SEC, (int)why.len,
               (const char *)why.at);
}

static bool is_led(struct world *w)
{
    return w->time.happened % 64 == 0 && checks_led(w);
}

static void make_keyspaces(struct world *w)
{
    const bool goes = (w->plan->traits & PLAN_BEGIN_SHORT) != 0;
    const uint32_t machine = goes ? (uint32_t)prng_below(&w->faults, w->plan->machines) : 0;
    const bool before = goes && prng_chance(&w->faults, 500);

    if (before) {
        world_kill(w, machine, false);
        (void)world_run(w, w->time.now_ns + prng_below(&w->faults, 6 * NS_PER_SEC), NULL);
    }
    clients_make_keyspaces(w);
    if (goes && !before) {
        (void)world_run(w, w->time.now_ns + prng_below(&w->faults, 500 * NS_PER_MS), NULL);
        world_kill(w, machine, false);
    }
    wait_clients(w, clients_operator_done, setup_ns, "creating keyspaces");
    if (!goes) return;
    wait_clients(w, is_led, setup_ns, "a shard has no leader while one server is down");
    world_start(w, machine);
}

static bool all_execute_commands(struct world *w)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct process *p = w->machines[i].process;
        if (p != NULL && p->server->route->awaits_subscriptions) return false;
    }
    return true;
}

static void set_up(struct world *w)
{
    const bool alone = (w->plan->traits & PLAN_START_ALONE) != 0;
    const bool recovers = (w->plan->traits & PLAN_RECOVERS) != 0;
    const uint32_t n = alone ? 1 : recovers ? DISASTER_MEMBERS : lost_disk_members(w);

    bootstrap_run_begin(w);
    if (w->plan->start == START_INIT_DURING_FAULTS) {
        world_start(w, 0);
        return;
    }
    for (uint32_t i = 0; i < n; i++) {
        (void)world_run(w, w->time.now_ns + prng_below(&w->faults, NS_PER_SEC), NULL);
        world_start(w, i);
    }
    wait_converged(w, setup_ns, "setting up");
    make_keyspaces(w);
    wait_converged(w, setup_ns, "after creating keyspaces");
    /* A slow connection attempt delays a server's first command (pubsub/sync.c). The limits
     * on latency in a run without faults apply only to servers that have started. */
    if (w->schedule.n == 0 && !w->plan->is_swarm)
        wait_clients(w, all_execute_commands, setup_ns, "a server does not finish its start");
}

static void run_fault_phase(struct world *w)
{
    clients_begin(w);
    session_clients_begin(w);
    shard_backup_client_begin(w);
    crdt_clients_begin(w);
    collection_clients_begin(w);
    paxos_members_check_begin(w);
    cluster_backup_client_begin(w);
    outage_probes_begin(w);
    expiry_client_begin(w);
    queue_clients_begin(w);
    lock_clients_begin(w);
    caching_clients_begin(w);
    pubsub_clients_begin(w);
    multi_clients_begin(w);
    multi_feed_readers_begin(w);
    cross_shard_begin(w);
    workload_begin(w);
    reshard_operator_begin(w);
    feed_readers_begin(w);
    (void)world_run(w, w->time.now_ns + NS_PER_SEC, NULL);
    world_log(w, "==== faults begin");
    faults_plan(w);
    (void)world_run(w, w->faults_began_ns + w->plan->faults_ms * NS_PER_MS, NULL);
    outage_probes_finish(w);
    world_heal(w);
}

static void wait_repaired(struct world *w)
{
    if (world_run(w, w->time.now_ns + repair_ns, flipped_byte_all_repaired)) return;
    if (flipped_byte_replace_stranded(w))
        wait_clients(w, lost_disk_all_back, calm_ns,
                     "the server of a stranded replica has not rejoined (RP5)");
    wait_clients(w, flipped_byte_all_repaired, NS_PER_SEC,
                 "after the time for repairs, a changed record is not replaced (RP5)");
}

static void run_quiet_period(struct world *w)
{
    wait_clients(w, lost_disk_all_back, calm_ns, "a server that lost its disk has not rejoined");
    if (flipped_byte_is_planned(w->plan)) wait_repaired(w);
    clients_probe(w);
    wait_clients(w, clients_operator_done, calm_ns, "in the quiet period, a write is not accepted");
    clients_stop(w);
    multi_clients_finish(w);
    wait_clients(w, clients_quiet, calm_ns, "in the quiet period, a client gets no reply");
    wait_clients(w, reshard_operator_finished, repair_ns,
                 "in the quiet period, a resharding does not finish (RS8)");
    wait_clients(w, multi_clients_finished, calm_ns, "in the quiet period, a client gets no reply");
    queue_clients_finish(w);
    wait_clients(w, queue_clients_finished, calm_ns,
                 "in the quiet period, a blocked client gets no job (Q4)");
    for (struct workload_run *run = w->workload_run; run != NULL; run = run->next) {
        run->ends = true;
        wait_clients(w, workload_finished, calm_ns, run->workload->stuck);
    }
    lock_clients_finish(w);
    wait_clients(w, lock_clients_finished, calm_ns,
                 "in the quiet period, the text that the lock protects cannot be read");
    caching_clients_finish(w);
    wait_clients(w, caching_clients_finished, calm_ns,
                 "a write is lost although its keyspace event was sent (E2)");
    pubsub_clients_finish(w);
    wait_clients(w, pubsub_clients_finished, calm_ns,
                 "in the quiet period, a message does not reach every subscriber (H3)");
    collection_clients_finish(w);
    wait_clients(w, collection_clients_finished, calm_ns,
                 "in the quiet period, a collection is not read, expired or swept (E3)");
    cross_shard_finish(w);
    wait_clients(w, cross_shard_finished, calm_ns, "in the quiet period, a client gets no reply");
    wait_clients(w, cross_shard_forgotten, settle_ns,
                 "in the quiet period, a shard still has an open transaction (A4)");
    shard_backup_client_finish(w);
    cluster_backup_client_finish(w);
    wait_clients(w, shard_backup_client_finished, calm_ns,
                 "in the quiet period, no backup succeeds");
    wait_clients(w, cluster_backup_client_finished, calm_ns,
                 "in the quiet period, no backup succeeds");
    session_clients_finish(w);
    wait_clients(w, session_clients_finished, calm_ns,
                 "in the quiet period, a retried request gets no reply");
    /* Wait for the replicas to converge before the final reads, so that even reads under
     * READ any return the final values. */
    wait_converged(w, calm_ns, "in the quiet period");
    multi_feed_readers_catch_up(w, calm_ns);
    clients_finish(w);
    wait_clients(w, clients_finished, calm_ns, "in the quiet period, a key cannot be read");
    feed_readers_catch_up(w, calm_ns);
    wait_converged(w, calm_ns, "in the quiet period");
}

static void end_all(struct world *w)
{
    for (uint32_t i = 0; i < w->plan->machines; i++)
        world_kill(w, i, false);
}

static void run_phases(struct world *w, const struct run_options *order)
{
    distance_set_up(w, &order->distance);
    memcpy(w->schedule.left_out, order->left_out, sizeof order->left_out);
    set_up(w);
    run_fault_phase(w);
    run_quiet_period(w);
    checks_digests(w);
    reshard_check_pages(w);
    expiry_client_check(w);
    clients_check(w);
    rollback_check(w);
    session_clients_check(w);
    sites_check(w);
    cross_shard_check(w);
}

_Noreturn void run_here(const struct run_options *order)
{
    struct swarm swarm;
    const struct plan *plan = swarm_resolve(order->plan, order->seed, &swarm);
    struct world *w = world_new(plan, order->seed, order->salt, order->verbose);
    char choices[REPORT_TEXT_MAX] = "";

    if (plan->is_swarm) {
        swarm_describe(order->seed, choices, sizeof choices);
        world_log(w, "%s", choices);
    }
    w->mutant = order->mutant;
    /* The limit is on processor time, so that a busy machine cannot fail a run. */
    (void)setitimer(ITIMER_PROF, &(struct itimerval){.it_value.tv_sec = order->seconds_max}, NULL);
    if (plan_is_scale(w->plan))
        scale_run(w);
    else
        run_phases(w, order);
    end_all(w);
    distance_log_traffic(w);

    w->report.verdict = REPORT_PASSED;
    w->report.happened = w->time.happened;
    w->report.ended_ns = w->time.now_ns;
    report_end(&w->report);
}

/* ---- child processes ---- */

struct child {
    pid_t pid; /* 0 if this entry is unused. */
    int from;
    uint32_t number;
    struct run_options order;
};

static void child_start(struct child *c)
{
    int pipes[2];

    if (pipe(pipes) != 0) {
        perror("pipe");
        exit(1);
    }
    fflush(stdout);
    c->pid = fork();
    if (c->pid < 0) {
        perror("fork");
        exit(1);
    }
    if (c->pid == 0) {
        (void)close(pipes[0]);
        if (pipes[1] != REPORT_FD) {
            (void)dup2(pipes[1], REPORT_FD);
            (void)close(pipes[1]);
        }
        run_here(&c->order);
    }
    (void)close(pipes[1]);
    c->from = pipes[0];
}

/* The parent reads the report only after the child has exited, so the whole report must
 * fit in the pipe's buffer. */
static_assert(sizeof(struct report) < 60000, "a report must fit in a pipe");

static void read_report(struct child *c, int status, struct report *out)
{
    const ssize_t got = read(c->from, out, sizeof *out);

    (void)close(c->from);
    c->pid = 0;
    if (got == (ssize_t)sizeof *out) return;
    memset(out, 0, sizeof *out);
    out->verdict = REPORT_FAILED;
    if (WIFSIGNALED(status))
        snprintf(out->text, sizeof out->text, "killed by signal %d%s", WTERMSIG(status),
                 WTERMSIG(status) == SIGPROF ? ": the run exceeded its time limit" : "");
    else
        snprintf(out->text, sizeof out->text, "exited with code %d and without a report",
                 WEXITSTATUS(status));
}

static void child_end(struct child *c, int status, struct report *out)
{
    read_report(c, status, out);
    if (out->verdict == REPORT_FAILED && c->order.plan->is_swarm)
        swarm_describe(c->order.seed, out->text, sizeof out->text);
}

static pid_t wait_for(pid_t pid, int *status)
{
    for (;;) {
        const pid_t ended = waitpid(pid, status, 0);
        if (ended > 0) return ended;
        if (errno != EINTR) {
            perror("waitpid");
            exit(1);
        }
    }
}

void run_in_child(const struct run_options *order, struct report *out)
{
    struct child c = {.order = *order};
    int status = 0;

    child_start(&c);
    (void)wait_for(c.pid, &status);
    child_end(&c, status, out);
}

void run_batch(const struct run_batch *batch)
{
    static_assert(JOBS_MAX * sizeof(struct child) < 1 << 20, "on the stack");
    struct child children[JOBS_MAX] = {0};
    const uint32_t jobs = batch->jobs < JOBS_MAX ? batch->jobs : JOBS_MAX;
    uint32_t next = 0, running = 0;
    bool on = true;

    while (running > 0 || (on && next < batch->n)) {
        for (uint32_t i = 0; i < jobs && on && next < batch->n; i++) {
            struct child *c = &children[i];
            if (c->pid != 0) continue;
            c->order = (struct run_options){0};
            c->number = next++;
            if (!batch->next(batch->ctx, c->number, &c->order)) continue;
            child_start(c);
            running++;
        }
        if (running == 0) continue;
        int status = 0;
        const pid_t ended = wait_for(-1, &status);
        for (uint32_t i = 0; i < jobs; i++) {
            struct child *c = &children[i];
            if (c->pid != ended) continue;
            struct report report;
            child_end(c, status, &report);
            running--;
            on = batch->done(batch->ctx, c->number, &c->order, &report) && on;
        }
    }
}

/* ---- minimizing the fault schedule of a failed run ---- */

/* Tries to omit ranges of faults from the schedule, starting with all faults and halving
 * the range length down to single faults. A range stays omitted if the run still fails
 * without it. */
void run_shrink(struct run_options *order, struct report *report, uint32_t tries)
{
    struct schedule schedule;

    schedule_draw(&schedule, order->plan, order->seed);
    for (uint32_t width = schedule.n; width > 0 && tries > 0;) {
        bool shrunk = false;
        for (uint32_t from = 0; from < schedule.n && tries > 0; from += width) {
            struct run_options smaller = *order;
            struct report r;
            bool changed = false;
            for (uint32_t i = from; i < from + width && i < schedule.n; i++) {
                changed = changed || !smaller.left_out[i];
                smaller.left_out[i] = true;
            }
            if (!changed) continue;
            tries--;
            run_in_child(&smaller, &r);
            if (r.verdict != REPORT_FAILED) continue;
            *order = smaller;
            *report = r;
            shrunk = true;
        }
        if (width > 1)
            width = (width + 1) / 2;
        else if (!shrunk)
            width = 0;
    }
}
