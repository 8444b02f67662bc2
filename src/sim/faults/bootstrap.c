/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the init jobs, the faults and the checker that bootstrap.h describes. */
#include "sim/faults/bootstrap.h"

#include <stdio.h>

#include "controller/bootstrap.h"
#include "sim/checkers/raft/checks.h"

enum {
    /* If the first server loses its disk before the cluster has formed, the operator wipes all
     * disks after this delay. */
    WIPE_ALL_DELAY_MS = 8000,
    /* The machines that EMPTY_MAJORITY wipes stay off this long, so that the remaining server stops
     * leading. */
    MAJORITY_OFF_MS = 3000,
    ADDRESS_BYTES = 24,
};

struct bootstrap_machine {
    /* The cluster id on the machine's disk, or zeros. */
    struct cluster_id cluster;
    struct server_id id;
    bool was_empty;     /* The server has run without an identity on this disk. */
    bool must_not_join; /* The cluster must refuse this server, whose disk is empty (rule I5). */
    /* The real disk, while EMPTY_MAJORITY has replaced it with an empty one. */
    struct disk saved_disk;
    struct kv_memory *saved_kv;
};

struct bootstrap_run {
    struct prng prng;
    char join_list[PLAN_MACHINES_MAX * ADDRESS_BYTES];
    uint32_t n_listed, n_new_addresses;
    bool init_was_sent, is_formed;
    struct cluster_id cluster; /* The newest cluster. */
    uint64_t used_ids;         /* Bit mask of the server ids in that cluster. */
    uint64_t next_wipe_ns;
    struct bootstrap_machine machines[PLAN_MACHINES_MAX];
};

/* ---- configuration and init jobs ---- */

static void format_host_name(uint32_t machine, char out[ADDRESS_BYTES])
{
    snprintf(out, ADDRESS_BYTES, "db%u.test:16379", machine + 1);
}

static void on_init_job_timer(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct world *w = ctx;
    struct bootstrap_run *run = w->bootstrap;

    (void)unused;
    (void)unused_too;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        struct machine *m = &w->machines[i];
        if (m->process == NULL || m->n_pause_faults > 0 || prng_chance(&run->prng, 400)) continue;
        world_log(w, "---- SERVER INIT on %s", m->name);
        run->init_was_sent = true;
        server_set_time(m->process->server, machine_monotonic_time(m), machine_wall_time(m));
        bootstrap_mark_init_requested(m->process->server);
        world_schedule_iteration(m);
    }
    timeline_schedule(&w->time, w->time.now_ns + prng_range(&run->prng, NS_PER_MS, 2 * NS_PER_SEC),
                      on_init_job_timer, w, 0, 0);
}

void bootstrap_start_init_jobs(struct world *w)
{
    if (w->plan->start == START_WITH_FOUNDER) return;
    struct bootstrap_run *run = w->bootstrap = mem_alloc_zeroed(&w->mem, sizeof *run);
    run->prng = prng_for_stream(w->seed, PRNG_CLIENTS + 900);
    run->n_listed = w->plan->machines - ((w->plan->traits & PLAN_SPARE_MACHINE) != 0);
    for (uint32_t i = 0; i < run->n_listed; i++) {
        char *end = run->join_list + strlen(run->join_list);
        if (i > 0) *end++ = ',';
        format_host_name(i, end);
    }
    timeline_schedule(&w->time, prng_below(&run->prng, 5 * NS_PER_SEC), on_init_job_timer, w, 0, 0);
}

void bootstrap_add_join_config(const struct world *w, struct server_config *config)
{
    if (w->bootstrap == NULL) return;
    config->join = bytes_of_str(w->bootstrap->join_list);
    config->limits.replace_lost = 1;
}

uint32_t bootstrap_resolve_host(const struct world *w, const char *address)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        char name[ADDRESS_BYTES];
        format_host_name(i, name);
        if (strcmp(name, address) == 0) return i;
    }
    return UINT32_MAX;
}

void bootstrap_on_disk_wiped(struct world *w, uint32_t machine)
{
    struct machine *m = &w->machines[machine];

    if (w->bootstrap == NULL) return;
    struct bootstrap_machine *b = &w->bootstrap->machines[machine];
    b->cluster.v = 0;
    b->id.v = 0;
    b->was_empty = false;
    if (w->seed / 2 % 2 == 0)
        snprintf(m->peer_address, sizeof m->peer_address, "10.1.0.%u:16379",
                 ++w->bootstrap->n_new_addresses % 256);
}

bool bootstrap_is_cluster_formed(const struct world *w)
{
    return w->bootstrap == NULL || w->bootstrap->is_formed;
}

/* ---- faults ---- */

static void start_if_down(struct world *w, struct machine *m)
{
    if (m->process == NULL && m->has_power && m->was_started) world_start_server(w, m->index);
}

/* A forming cluster cannot survive the loss of its founder's disk. As the manual says,
 * the operator then empties all disks. The linearizability check proves that this loses
 * no acknowledged write. */
static void on_wipe_all_disks_timer(void *ctx, uint64_t unused, uint64_t unused_too)
{
    struct world *w = ctx;

    (void)unused;
    (void)unused_too;
    if (w->bootstrap->is_formed) return;
    world_log(w, "---- the operator empties all disks");
    w->report.marks[MARK_bootstrap_restarts]++;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        world_kill_server(w, i, false);
        world_wipe_disk(w, i);
        start_if_down(w, &w->machines[i]);
    }
}

static bool wipe_before_forming(struct world *w, struct machine *m)
{
    struct bootstrap_run *run = w->bootstrap;

    if (run->is_formed || w->time.now_ns <= run->next_wipe_ns) return false;
    const struct server_id id = run->machines[m->index].id;
    if (id.v != 0) run->next_wipe_ns = w->time.now_ns + WIPE_ALL_DELAY_MS * NS_PER_MS;
    if (id.v == 1) timeline_schedule(&w->time, run->next_wipe_ns, on_wipe_all_disks_timer, w, 0, 0);
    w->report.marks[MARK_bootstrap_disk_losses] += id.v != 0;
    if (id.v != 0) m->lost_server_id = id;
    world_kill_server(w, m->index, false);
    world_wipe_disk(w, m->index);
    return true;
}

static void on_power_returns(void *ctx, uint64_t machine, uint64_t unused)
{
    struct world *w = ctx;
    struct machine *m = &w->machines[machine];

    (void)unused;
    m->n_power_off_faults--;
    m->has_power = true;
    start_if_down(w, m);
}

static void swap_in_empty_disk(struct world *w, struct machine *m)
{
    struct bootstrap_machine *b = &w->bootstrap->machines[m->index];

    world_kill_server(w, m->index, true);
    b->saved_disk = m->disk;
    b->saved_kv = m->kv;
    b->must_not_join = true;
    disk_init(&m->disk, &w->mem);
    m->kv = kv_memory_new(&w->mem);
    world_wipe_disk(w, m->index);
    m->n_power_off_faults++;
    timeline_schedule(&w->time, w->time.now_ns + MAJORITY_OFF_MS * NS_PER_MS, on_power_returns, w,
                      m->index, 0);
}

static void swap_back_saved_disk(struct world *w, struct machine *m)
{
    struct bootstrap_machine *b = &w->bootstrap->machines[m->index];

    world_kill_server(w, m->index, false);
    world_wipe_disk(w, m->index);
    disk_free(&m->disk);
    kv_memory_free(m->kv);
    m->disk = b->saved_disk;
    m->kv = b->saved_kv;
    b->must_not_join = false;
    start_if_down(w, m);
}

/* Starts or stops a server on the spare machine. That server has an empty disk and the same name as
 * `m`. */
static void set_duplicate_server_running(struct world *w, const struct machine *m, bool should_run)
{
    struct machine *spare = &w->machines[w->plan->machines - 1];

    w->bootstrap->machines[spare->index].must_not_join = should_run;
    spare->is_removed = !should_run;
    spare->was_started = spare->should_restart = should_run;
    if (!should_run) {
        world_kill_server(w, spare->index, false);
        return;
    }
    memcpy(spare->name, m->name, sizeof spare->name);
    start_if_down(w, spare);
}

bool empty_disk_fault_begin(struct world *w, const struct fault *f, struct machine *m)
{
    if (f->param == EMPTY_BEFORE_FORMING) return wipe_before_forming(w, m);
    if (f->param == EMPTY_DUPLICATE_NAME)
        set_duplicate_server_running(w, &w->machines[m->index % w->bootstrap->n_listed], true);
    for (uint32_t i = 0; i < w->plan->machines && f->param == EMPTY_MAJORITY; i++)
        if (i != m->index) swap_in_empty_disk(w, &w->machines[i]);
    return true;
}

void empty_disk_fault_end(struct world *w, const struct fault *f, struct machine *m)
{
    if (f->param == EMPTY_BEFORE_FORMING) start_if_down(w, m);
    if (f->param == EMPTY_DUPLICATE_NAME) set_duplicate_server_running(w, m, false);
    for (uint32_t i = 0; i < w->plan->machines && f->param == EMPTY_MAJORITY; i++)
        if (i != m->index) swap_back_saved_disk(w, &w->machines[i]);
}

/* ---- the checker ---- */

/* Checks that a new cluster was allowed to form on `machine`, and records that cluster as the
 * newest. */
static void check_new_cluster(struct world *w, uint32_t machine, struct cluster_id id)
{
    struct bootstrap_run *run = w->bootstrap;

    if (!run->init_was_sent)
        world_fail(w, "s%u has created a cluster without SERVER INIT (I2)", machine + 1);
    if (run->is_formed)
        world_fail(w, "s%u is in a second cluster, after the first has served (I1)", machine + 1);
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        if (run->machines[i].cluster.v != 0)
            world_fail(w, "s%u and s%u are in different clusters (I1)", machine + 1, i + 1);
        w->machines[i].lost_server_id.v = 0;
    }
    w->report.marks[MARK_cluster_inits]++;
    run->cluster = id;
    run->used_ids = 0;
    w->checks = checks_new(w);
}

static void check_new_identity(struct world *w, uint32_t machine, const struct server *s)
{
    struct bootstrap_run *run = w->bootstrap;
    struct bootstrap_machine *b = &run->machines[machine];
    const uint32_t id = s->identity.server.v;

    if (s->identity.cluster.v != run->cluster.v) check_new_cluster(w, machine, s->identity.cluster);
    if (b->must_not_join)
        world_fail(w, "the empty server on machine %u was admitted (I5)", machine + 1);
    check(id < 64);
    if (b->was_empty && (run->used_ids >> id & 1) != 0)
        world_fail(w, "s%u has an empty disk, but got the used id %u (I4)", machine + 1, id);
    run->used_ids |= UINT64_C(1) << id;
    b->cluster = s->identity.cluster;
    b->id = s->identity.server;
}

void bootstrap_check_rules(struct world *w, uint32_t machine)
{
    struct bootstrap_run *run = w->bootstrap;
    const struct server *s = w->machines[machine].process->server;

    if (run == NULL) return;
    struct bootstrap_machine *b = &run->machines[machine];
    /* A server opens its log only when its identity is on disk. */
    if (s->wal == NULL) {
        b->was_empty = true;
        w->report.marks[MARK_joins_rejected] += b->must_not_join &&
                                                s->bootstrap_wait_reason != NULL &&
                                                strstr(s->bootstrap_wait_reason,
                                                       "existing cluster: ");
        return;
    }
    if (b->id.v == 0) check_new_identity(w, machine, s);
    if (run->is_formed || s->phase != PHASE_RUNNING || s->bootstrap_wait_reason != NULL) return;
    run->is_formed = true;
    if ((uint32_t)__builtin_popcountll(run->used_ids) < run->n_listed)
        world_fail(w, "s%u serves clients before all listed servers have joined (I3)", machine + 1);
}
