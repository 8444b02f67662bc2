/* SPDX-License-Identifier: Apache-2.0 */
/* Takes one run through its phases, starts runs in child processes, and shrinks the fault
 * schedule of a failed run. See run.h. */
#include "sim/run.h"

#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

#include "route/route.h"
#include "sim/checkers/paxos_members.h"
#include "sim/checkers/raft/checks.h"
#include "sim/checkers/raft/rollback_check.h"
#include "sim/checkers/reshard_check.h"
#include "sim/checkers/seal_check.h"
#include "sim/exemption.h"
#include "sim/faults/bootstrap.h"
#include "sim/faults/disaster.h"
#include "sim/faults/flipped_byte.h"
#include "sim/faults/lost_disk.h"
#include "sim/faults/swarm.h"
#include "sim/recovery/drill.h"
#include "sim/scale/scale.h"
#include "sim/workloads/admin/cluster_backup.h"
#include "sim/workloads/admin/reshard_operator.h"
#include "sim/workloads/admin/shard_backup.h"
#include "sim/workloads/basic_clients.h"
#include "sim/workloads/commands/client_caching.h"
#include "sim/workloads/commands/collections.h"
#include "sim/workloads/commands/cross_shard.h"
#include "sim/workloads/commands/expiry.h"
#include "sim/workloads/commands/job_queues.h"
#include "sim/workloads/commands/locks.h"
#include "sim/workloads/commands/pubsub.h"
#include "sim/workloads/commands/sessions.h"
#include "sim/workloads/feed/feed_reader.h"
#include "sim/workloads/feed/multi_feed_reader.h"
#include "sim/workloads/leaderless/multi_collections.h"
#include "sim/workloads/leaderless/multi_master.h"
#include "sim/workloads/outage_probe.h"
#include "sim/workloads/workload.h"

enum { JOBS_MAX = 64 };

static const uint64_t setup_timeout_ns = 90 * NS_PER_SEC,
                      quiet_period_timeout_ns = 240 * NS_PER_SEC,
                      txn_cleanup_timeout_ns = 15 * NS_PER_SEC, repair_timeout_ns = 60 * NS_PER_SEC;

/* ---- the phases of a run ---- */

static bool has_converged(struct world *w)
{
    /* Test whether the replicas have converged only after every 64th simulation event,
     * because the test is slower than processing an event. */
    return w->time.n_events % 64 == 0 && bootstrap_is_cluster_formed(w) &&
           checks_has_converged(w, NULL) && sites_have_converged(w, NULL);
}

static void wait_for_convergence(struct world *w, uint64_t timeout_ns, const char *failure_text)
{
    struct buf why = buf_new(&w->mem);

    if (world_run_until(w, w->time.now_ns + timeout_ns, has_converged)) return;
    if (checks_has_converged(w, &why) && sites_have_converged(w, &why)) return;
    buf_putf(&why, "\n");
    checks_describe_cluster(w, &why);
    sites_describe(w, &why);
    world_fail(w, "%s, after %" PRIu64 " s: %.*s", failure_text, timeout_ns / NS_PER_SEC,
               (int)why.len, (const char *)why.at);
}

static void wait_until_or_fail(struct world *w, bool (*until)(struct world *w), uint64_t timeout_ns,
                               const char *failure_text)
{
    struct buf why = buf_new(&w->mem);

    if (world_run_until(w, w->time.now_ns + timeout_ns, until)) return;
    basic_clients_describe_pending(w, &why);
    reshard_operator_describe(w, &why);
    buf_putf(&why, "\n");
    checks_describe_cluster(w, &why);
    world_fail(w, "%s, after %" PRIu64 " s: %.*s", failure_text, timeout_ns / NS_PER_SEC,
               (int)why.len, (const char *)why.at);
}

static bool all_groups_have_leaders(struct world *w)
{
    return w->time.n_events % 64 == 0 && checks_all_groups_have_leaders(w);
}

static void create_keyspaces(struct world *w)
{
    const bool kills_server = (w->plan->traits & PLAN_DOWN_IN_SETUP) != 0;
    const uint32_t machine = kills_server ? (uint32_t)prng_below(&w->fault_prng, w->plan->machines)
                                          : 0;
    const bool kills_first = kills_server && prng_chance(&w->fault_prng, 500);

    if (kills_first) {
        world_kill_server(w, machine, false);
        (void)world_run_until(w, w->time.now_ns + prng_below(&w->fault_prng, 6 * NS_PER_SEC), NULL);
    }
    operator_create_keyspaces(w);
    if (kills_server && !kills_first) {
        (void)world_run_until(w, w->time.now_ns + prng_below(&w->fault_prng, 500 * NS_PER_MS),
                              NULL);
        world_kill_server(w, machine, false);
    }
    wait_until_or_fail(w, operator_is_done, setup_timeout_ns, "creating keyspaces");
    if (!kills_server) return;
    wait_until_or_fail(w, all_groups_have_leaders, setup_timeout_ns,
                       "a shard has no leader while one server is down");
    world_start_server(w, machine);
}

static bool all_servers_execute_commands(struct world *w)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct process *p = w->machines[i].process;
        if (p != NULL && p->server->route->awaits_subscriptions) return false;
    }
    return true;
}

static void run_setup_phase(struct world *w)
{
    const bool alone = (w->plan->traits & PLAN_START_ALONE) != 0;
    const bool recovers = (w->plan->traits & PLAN_DISASTER) != 0;
    const uint32_t n = alone ? 1 : recovers ? DISASTER_MEMBERS : lost_disk_reserve_spare(w);

    bootstrap_start_init_jobs(w);
    if (w->plan->start == START_INIT_DURING_FAULTS) {
        world_start_server(w, 0);
        return;
    }
    for (uint32_t i = 0; i < n; i++) {
        (void)world_run_until(w, w->time.now_ns + prng_below(&w->fault_prng, NS_PER_SEC), NULL);
        world_start_server(w, i);
    }
    wait_for_convergence(w, setup_timeout_ns, "setting up");
    create_keyspaces(w);
    wait_for_convergence(w, setup_timeout_ns, "after creating keyspaces");
    /* In a run without faults, wait until every server executes commands, because the latency
     * limits do not allow for startup. A slow connection attempt can delay a server's first command
     * (pubsub/sync.c). */
    if (w->schedule.n == 0 && !w->plan->is_swarm)
        wait_until_or_fail(w, all_servers_execute_commands, setup_timeout_ns,
                           "a server does not finish its start");
}

static void run_fault_phase(struct world *w)
{
    basic_clients_begin(w);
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
    (void)world_run_until(w, w->time.now_ns + NS_PER_SEC, NULL);
    world_log(w, "==== faults begin");
    faults_schedule_all(w);
    (void)world_run_until(w, w->faults_began_ns + w->plan->faults_ms * NS_PER_MS, NULL);
    outage_probes_finish(w);
    world_end_faults(w);
}

static void wait_for_repairs(struct world *w)
{
    if (world_run_until(w, w->time.now_ns + repair_timeout_ns, flipped_byte_all_repaired)) return;
    if (EXEMPT(stranded_replica, flipped_byte_replace_stranded_server(w)))
        wait_until_or_fail(w, lost_disk_all_rejoined, quiet_period_timeout_ns,
                           "the server of a stranded replica has not rejoined (RP5)");
    wait_until_or_fail(w, flipped_byte_all_repaired, NS_PER_SEC,
                       "after the time for repairs, a changed record is not replaced (RP5)");
}

/* The operator may still have twelve changes of mode to make, so a cutover restarts the timeout. */
static void wait_for_reshardings(struct world *w)
{
    for (uint64_t before = UINT64_MAX; before != w->report.marks[MARK_cutovers];) {
        before = w->report.marks[MARK_cutovers];
        if (world_run_until(w, w->time.now_ns + repair_timeout_ns, reshard_operator_finished))
            return;
    }
    wait_until_or_fail(w, reshard_operator_finished, NS_PER_SEC,
                       "in the quiet period, a resharding does not finish (RS8)");
}

static void run_quiet_period(struct world *w)
{
    wait_until_or_fail(w, lost_disk_all_rejoined, quiet_period_timeout_ns,
                       "a server that lost its disk has not rejoined");
    if (flipped_byte_is_planned(w->plan)) wait_for_repairs(w);
    operator_queue_probe_writes(w);
    wait_until_or_fail(w, operator_is_done, quiet_period_timeout_ns,
                       "in the quiet period, a write is not accepted");
    basic_clients_stop(w);
    multi_clients_finish(w);
    wait_until_or_fail(w, basic_clients_are_idle, quiet_period_timeout_ns,
                       "in the quiet period, a client gets no reply");
    wait_for_reshardings(w);
    wait_until_or_fail(w, multi_clients_finished, quiet_period_timeout_ns,
                       "in the quiet period, a client gets no reply");
    queue_clients_finish(w);
    wait_until_or_fail(w, queue_clients_finished, quiet_period_timeout_ns,
                       "in the quiet period, a blocked client gets no job (Q4)");
    for (struct workload_run *run = w->workload_run; run != NULL; run = run->next) {
        run->is_finishing = true;
        wait_until_or_fail(w, workload_finished, quiet_period_timeout_ns,
                           run->workload->timeout_message);
    }
    lock_clients_finish(w);
    wait_until_or_fail(w, lock_clients_finished, quiet_period_timeout_ns,
                       "in the quiet period, the text that the lock protects cannot be read");
    caching_clients_finish(w);
    /* One client reads hundreds of keys in turn, perhaps from another region. */
    wait_until_or_fail(w, caching_clients_finished, 4 * quiet_period_timeout_ns,
                       "a write is lost although its keyspace event was sent (E2)");
    pubsub_clients_finish(w);
    wait_until_or_fail(w, pubsub_clients_finished, quiet_period_timeout_ns,
                       "in the quiet period, a message does not reach every subscriber (H3)");
    collection_clients_finish(w);
    wait_until_or_fail(w, collection_clients_finished, quiet_period_timeout_ns,
                       "in the quiet period, a collection is not read, expired or swept (E3)");
    cross_shard_finish(w);
    wait_until_or_fail(w, cross_shard_finished, quiet_period_timeout_ns,
                       "in the quiet period, a client gets no reply");
    wait_until_or_fail(w, cross_shard_is_cleaned_up, txn_cleanup_timeout_ns,
                       "in the quiet period, a shard still has an open transaction (A4)");
    shard_backup_client_finish(w);
    cluster_backup_client_finish(w);
    wait_until_or_fail(w, shard_backup_client_finished, quiet_period_timeout_ns,
                       "in the quiet period, no backup succeeds");
    wait_until_or_fail(w, cluster_backup_client_finished, quiet_period_timeout_ns,
                       "in the quiet period, no backup succeeds");
    session_clients_finish(w);
    wait_until_or_fail(w, session_clients_finished, quiet_period_timeout_ns,
                       "in the quiet period, a retried request gets no reply");
    /* Wait for the replicas to converge before the final reads, so that even reads under
     * READ any return the final values. */
    wait_for_convergence(w, quiet_period_timeout_ns, "in the quiet period");
    multi_feed_readers_catch_up(w, quiet_period_timeout_ns);
    basic_clients_begin_final_reads(w);
    wait_until_or_fail(w, basic_clients_finished, quiet_period_timeout_ns,
                       "in the quiet period, a key cannot be read");
    feed_readers_catch_up(w, quiet_period_timeout_ns);
    wait_for_convergence(w, quiet_period_timeout_ns, "in the quiet period");
}

static void kill_all_servers(struct world *w)
{
    for (uint32_t i = 0; i < w->plan->machines; i++)
        world_kill_server(w, i, false);
}

static void run_phases(struct world *w, const struct run_options *options)
{
    distance_set_up(w, &options->distance);
    memcpy(w->schedule.is_omitted, options->is_fault_omitted, sizeof options->is_fault_omitted);
    run_setup_phase(w);
    run_fault_phase(w);
    run_quiet_period(w);
    checks_compare_store_digests(w);
    reshard_check_pages(w);
    seal_check_rollbacks(w);
    expiry_client_check(w);
    basic_clients_check_histories(w);
    rollback_check_none_committed(w);
    session_clients_check(w);
    sites_check_final_state(w);
    cross_shard_check(w);
}

static void run_scenario_phases(struct world *w, const struct run_options *options)
{
    distance_set_up(w, &options->distance);
    run_setup_phase(w);
    w->plan->scenario(w);
    checks_compare_store_digests(w);
}

static void run_drill_phases(struct world *w, const struct run_options *options)
{
    struct world *target = drill_new_target(w, options->salt);

    distance_set_up(w, &options->distance);
    memcpy(w->schedule.is_omitted, options->is_fault_omitted, sizeof options->is_fault_omitted);
    run_setup_phase(w);
    run_setup_phase(target);
    drill_run(w, target);
    kill_all_servers(target);
    world_add_to_trace(w, target->report.trace_hash, 0);
}

[[noreturn]] void run_in_this_process(const struct run_options *options)
{
    struct swarm swarm;
    const struct plan *plan = swarm_resolve_plan(options->plan, options->seed, &swarm);
    struct world *w = world_new(plan, options->seed, options->salt, options->verbose);
    char choices[REPORT_TEXT_MAX] = "";

    if (plan->is_swarm) {
        swarm_describe_choices(options->seed, choices, sizeof choices);
        world_log(w, "%s", choices);
    }
    w->mutant = options->mutant;
    /* The limit is on processor time, so that a busy machine cannot fail a run. */
    (void)setitimer(ITIMER_PROF, &(struct itimerval){.it_value.tv_sec = options->cpu_seconds_max},
                    NULL);
    if (plan_is_scale(w->plan))
        scale_run(w);
    else if (plan->drill != NULL)
        run_drill_phases(w, options);
    else if (plan->scenario != NULL)
        run_scenario_phases(w, options);
    else
        run_phases(w, options);
    kill_all_servers(w);
    distance_log_traffic(w);

    w->report.result = REPORT_PASSED;
    w->report.n_events = w->time.n_events;
    w->report.ended_ns = w->time.now_ns;
    report_write_and_exit(&w->report);
}

/* ---- child processes ---- */

struct child_run {
    pid_t pid; /* 0 if this entry is unused. */
    int report_fd;
    uint32_t run_index;
    struct run_options options;
};

static void child_start(struct child_run *c)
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
        run_in_this_process(&c->options);
    }
    (void)close(pipes[1]);
    c->report_fd = pipes[0];
}

/* The parent reads the report only after the child has exited, so the whole report must
 * fit in the pipe's buffer. */
static_assert(sizeof(struct run_report) < 60000, "a report must fit in a pipe");

static void read_report(struct child_run *c, int status, struct run_report *out)
{
    const ssize_t got = read(c->report_fd, out, sizeof *out);

    (void)close(c->report_fd);
    c->pid = 0;
    if (got == (ssize_t)sizeof *out) return;
    memset(out, 0, sizeof *out);
    out->result = REPORT_FAILED;
    if (WIFSIGNALED(status))
        snprintf(out->text, sizeof out->text, "killed by signal %d%s", WTERMSIG(status),
                 WTERMSIG(status) == SIGPROF ? ": the run exceeded its time limit" : "");
    else
        snprintf(out->text, sizeof out->text, "exited with code %d and without a report",
                 WEXITSTATUS(status));
}

static void collect_child_report(struct child_run *c, int status, struct run_report *out)
{
    read_report(c, status, out);
    if (out->result == REPORT_FAILED && c->options.plan->is_swarm)
        swarm_describe_choices(c->options.seed, out->text, sizeof out->text);
}

static pid_t wait_for_child(pid_t pid, int *status)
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

void run_in_child(const struct run_options *options, struct run_report *out)
{
    struct child_run c = {.options = *options};
    int status = 0;

    child_start(&c);
    (void)wait_for_child(c.pid, &status);
    collect_child_report(&c, status, out);
}

void run_batch_execute(const struct run_batch *batch)
{
    static_assert(JOBS_MAX * sizeof(struct child_run) < 1 << 20, "on the stack");
    struct child_run children[JOBS_MAX] = {0};
    const uint32_t jobs = batch->n_jobs < JOBS_MAX ? batch->n_jobs : JOBS_MAX;
    uint32_t next = 0, n_running = 0;
    bool continues = true;

    while (n_running > 0 || (continues && next < batch->n)) {
        for (uint32_t i = 0; i < jobs && continues && next < batch->n; i++) {
            struct child_run *c = &children[i];
            if (c->pid != 0) continue;
            c->options = (struct run_options){0};
            c->run_index = next++;
            if (!batch->next_run(batch->ctx, c->run_index, &c->options)) continue;
            child_start(c);
            n_running++;
        }
        if (n_running == 0) continue;
        int status = 0;
        const pid_t ended = wait_for_child(-1, &status);
        for (uint32_t i = 0; i < jobs; i++) {
            struct child_run *c = &children[i];
            if (c->pid != ended) continue;
            struct run_report report;
            collect_child_report(c, status, &report);
            n_running--;
            continues = batch->on_done(batch->ctx, c->run_index, &c->options, &report) && continues;
        }
    }
}

/* ---- minimizing the fault schedule of a failed run ---- */

/* Returns whether two failure messages begin with the same words. Numbers are ignored. */
static bool is_same_failure(const char *a, const char *b)
{
    enum { COMPARED_BYTES = 32 };

    for (uint32_t i = 0; i < COMPARED_BYTES; i++, a++, b++) {
        a += strspn(a, "0123456789");
        b += strspn(b, "0123456789");
        if (*a != *b || *a == 0) return *a == *b;
    }
    return true;
}

/* Tries to omit ranges of faults from the schedule, starting with all faults and halving
 * the range length down to single faults. A range stays omitted if the run still fails
 * in the same way without it. */
void run_shrink_schedule(struct run_options *options, struct run_report *report, uint32_t tries)
{
    struct fault_schedule schedule;

    fault_schedule_generate(&schedule, options->plan, options->seed);
    for (uint32_t width = schedule.n; width > 0 && tries > 0;) {
        bool shrunk = false;
        for (uint32_t from = 0; from < schedule.n && tries > 0; from += width) {
            struct run_options smaller = *options;
            struct run_report r;
            bool changed = false;
            for (uint32_t i = from; i < from + width && i < schedule.n; i++) {
                /* Without an upgrade, a workload may wait forever for its feature level. */
                if (schedule.faults[i].kind == FAULT_UPGRADE) continue;
                changed = changed || !smaller.is_fault_omitted[i];
                smaller.is_fault_omitted[i] = true;
            }
            if (!changed) continue;
            tries--;
            run_in_child(&smaller, &r);
            if (r.result != REPORT_FAILED || !is_same_failure(r.text, report->text)) continue;
            *options = smaller;
            *report = r;
            shrunk = true;
        }
        if (width > 1)
            width = (width + 1) / 2;
        else if (!shrunk)
            width = 0;
    }
}
