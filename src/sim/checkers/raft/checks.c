/* SPDX-License-Identifier: Apache-2.0 */
/* Inspects a server after each event loop iteration. This file checks the invariants
 * K4, K8, K11 and K17 of checks.h, and calls the files that check the others. */
#include "sim/checkers/raft/checks.h"

#include <inttypes.h>

#include "context/context.h"
#include "script/cache.h"
#include "shard/shard.h"
#include "sim/checkers/feed/feed_log.h"
#include "sim/checkers/feed/full_disk.h"
#include "sim/checkers/multi/sites.h"
#include "sim/checkers/paxos_members.h"
#include "sim/checkers/raft/checks_state.h"
#include "sim/checkers/recycled_wal.h"
#include "sim/checkers/reshard_check.h"
#include "sim/exemption.h"
#include "store/corruption.h"

enum { VERIFY_INTERVAL_ITERATIONS = 16 };

struct checks *checks_new(struct world *w)
{
    struct checks *c = mem_alloc_zeroed(&w->mem, sizeof *c);

    c->leaderless_groups = hmap_new(&w->mem);
    c->deleted_entries = hmap_new(&w->mem);
    return c;
}

static uint32_t find_or_add_group(struct world *w, uint32_t machine, struct group_id group)
{
    struct checks *c = w->checks;

    for (uint32_t i = 0; i < c->n_groups; i++)
        if (c->groups[i].group.v == group.v &&
            (!c->groups[i].is_lost || w->machines[machine].is_excluded))
            return i;
    check(c->n_groups < GROUPS_MAX);
    c->groups[c->n_groups] = (struct group_check){.group = group, .leaders = hmap_new(&w->mem)};
    return c->n_groups++;
}

const struct machine *checks_machine_by_server_id(const struct world *w, struct server_id id)
{
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        if (m->process != NULL && server_get_id(m->process->server).v == id.v) return m;
    }
    return NULL;
}

void checks_on_process_start(struct world *w, uint32_t machine)
{
    if (plan_is_scale(w->plan)) return;
    for (uint32_t i = 0; i < GROUPS_MAX; i++) {
        struct replica_check *r = &w->checks->replicas[machine][i];
        *r = (struct replica_check){.needs_repair = r->needs_repair,
                                    .corruptions_at_start = w->report.marks[MARK_bit_flips],
                                    .corruptions_repaired = r->corruptions_repaired,
                                    .epoch = r->epoch,
                                    .durable_applied = r->durable_applied};
    }
}

void checks_on_disk_wiped(struct world *w, uint32_t machine)
{
    w->checks->server_ids[machine].v = 0;
    memset(w->checks->replicas[machine], 0, sizeof w->checks->replicas[machine]);
}

void checks_on_recovery_start(struct world *w, uint32_t machine)
{
    for (uint32_t i = 0; i < w->checks->n_groups; i++) {
        struct group_check *g = &w->checks->groups[i];
        g->is_lost = machine_find_replica(&w->machines[machine], g->group) == NULL;
    }
}

void checks_on_process_end(struct world *w, uint32_t machine)
{
    checks_on_process_start(w, machine);
}

void checks_on_log_line(struct world *w, uint32_t machine, const char *text)
{
    /* Fail the run if a differential snapshot fails verification. The server falls back to a full
     * snapshot, so no other check would notice. A machine with an injected corrupt byte is exempt,
     * because the snapshot may reuse the corrupt record. */
    if (strstr(text, "failed verification") != NULL &&
        !EXEMPT(snapshot_reuses_corrupt_record, w->machines[machine].has_flipped_byte))
        world_fail(w, "s%u: a differential snapshot failed verification (CU1)", machine + 1);
    if (strstr(text, "not written whole") != NULL) w->report.marks[MARK_torn_tails]++;
    if (strstr(text, "they are not in rollback/") != NULL) {
        w->report.marks[MARK_incomplete_rollbacks]++;
        w->checks->loss_times.unsaved_discard_ns = w->time.now_ns;
    }
}

const struct loss_times *checks_loss_times(const struct world *w)
{
    return &w->checks->loss_times;
}

/* ---- K8: every server supports the cluster's feature level ---- */

static void check_feature_level(struct world *w, uint32_t machine)
{
    struct checks *c = w->checks;
    const uint32_t level = server_feature_level(w->machines[machine].process->server);

    if (level <= c->feature_level) return;
    w->report.marks[MARK_feature_level_raises] += c->feature_level != 0;
    c->feature_level = level;
    for (uint32_t i = 0; i < w->plan->machines; i++) {
        const struct machine *m = &w->machines[i];
        if (!m->was_started || m->feature_level >= level) continue;
        if (EXEMPT(level_raised_during_downgrade, w->time.now_ns < m->downgrade_grace_until_ns))
            continue;
        world_fail(
            w, "the feature level is %" PRIu32 ", but s%" PRIu32 " supports only %" PRIu32 " (K8)",
            level, i + 1, m->feature_level);
    }
}

/* ---- K11: server ids are stable and unique ---- */

static void check_server_id(struct world *w, uint32_t machine)
{
    const struct server_id self = server_get_id(w->machines[machine].process->server);
    struct server_id *ids = w->checks->server_ids;

    if (self.v == ids[machine].v) return;
    /* Wait until the server is ready before recording the id. A new server's id may
     * change until the id is stored on disk, and a ready server has stored the id. */
    if (ids[machine].v == 0 && !w->machines[machine].process->is_ready) return;
    if (ids[machine].v != 0)
        world_fail(w, "s%u changed its server id from %" PRIu32 " to %" PRIu32 " (K11)",
                   machine + 1, ids[machine].v, self.v);
    for (uint32_t i = 0; i < w->plan->machines; i++)
        if (ids[i].v == self.v)
            world_fail(w, "s%u and s%u both have server id %" PRIu32 " (K11)", i + 1, machine + 1,
                       self.v);
    ids[machine] = self;
    if (machine > 0) w->report.marks[MARK_joins]++;
}

/* ---- after each event loop iteration ---- */

/* Also flushes the script cache, which the suspended scripts of other shards must survive. */
static void cancel_evaluation(struct world *w, uint32_t machine, struct shard *s)
{
    struct script_cache *scripts = w->machines[machine].process->server->scripts;
    const uint32_t n_before = scripts->n_executions;

    shard_cancel_evaluation(s);
    w->report.marks[MARK_scripts_cancelled] += n_before - scripts->n_executions;
    if (scripts->n_executions > 0) script_cache_clear(scripts);
}

/* Suspends requests after a random amount of work, and cancels some of them (shard/steps.h). */
static void disturb_requests(struct world *w, uint32_t machine, struct shard *s)
{
    enum { SEEDS_FIRST = 500000, SEEDS_LAST = 599999, SEEDS_PERIOD = 1000000, WORK_BITS_MAX = 11 };
    const uint64_t seed = w->seed % SEEDS_PERIOD;
    const bool is_plan = w->plan->cancels_requests;

    /* The plans without faults check latencies, which assume that small requests need one step. */
    if (!is_plan && (seed < SEEDS_FIRST || seed > SEEDS_LAST || w->plan->faults[0].kind == 0))
        return;
    w->machines[machine].process->server->replica_budget.step_work =
        1 + (uint32_t)prng_below(&w->fault_prng,
                                 1u << prng_range(&w->fault_prng, 3, is_plan ? 6 : WORK_BITS_MAX));
    if (!shard_delays_large_requests(s)) return;
    w->report.marks[MARK_multi_step_requests]++;
    if (prng_chance(&w->fault_prng, is_plan ? 100 : 10)) cancel_evaluation(w, machine, s);
}

static void check_replica(struct world *w, uint32_t machine, struct shard *s)
{
    const uint32_t at = find_or_add_group(w, machine, shard_group(s));
    struct group_check *g = &w->checks->groups[at];
    struct replica_check *r = &w->checks->replicas[machine][at];
    const struct raft *raft = shard_raft(s);
    struct raft_info info;

    raft_info(raft, &info);
    /* An empty log means that the replica was removed from this server and created
     * again. */
    if (info.last.v == 0) *r = (struct replica_check){0};
    if (r->was_inspected && info.commit.v < r->commit.v)
        world_fail(w, "s%u, group %" PRIu32 ": commit went from %" PRIu64 " to %" PRIu64 " (K4)",
                   machine + 1, g->group.v, r->commit.v, info.commit.v);
    if (info.applied.v > info.commit.v)
        world_fail(w, "s%u, group %" PRIu32 ": applied %" PRIu64 " beyond commit %" PRIu64 " (K4)",
                   machine + 1, g->group.v, info.applied.v, info.commit.v);
    if (r->was_inspected && info.base.v > r->commit.v && info.config.n_voters == 0)
        world_fail(w, "s%u, group %" PRIu32 ": knows no voter after a snapshot (K21)", machine + 1,
                   g->group.v);
    coverage_count_replica_events(w, machine, g, r, &info);
    disturb_requests(w, machine, s);
    coverage_trigger_checkpoint_faults(w, machine, r, s);
    replica_check_idle_has_leader(w, machine, g->group, r, &info);
    committed_log_check_stale_epoch(w, machine, g, r, &info);
    coverage_trigger_epoch_faults(w, g->group, r, &info);
    if (info.role == RAFT_LEADER) {
        committed_log_check_leader(w, machine, g, r, raft, &info);
        replica_check_promotions(w, machine, g->group, r, raft, &info);
    }
    committed_log_check_leases(w, machine, g, &info);
    if (!r->was_inspected) r->checked = info.base;
    for (uint64_t i = r->checked.v + 1; i <= info.commit.v; i++)
        committed_log_check_entry(w, machine, g, committed_log_for_entry(g, r, raft, &info, i),
                                  raft, info.term, i);
    if (info.commit.v > r->checked.v) r->checked = info.commit;
    if (g->group.v != META_GROUP && plan_has_feed_reader(w->plan, w->seed))
        feed_log_record(w, &g->feed_log, raft, &info);
    replica_record_commit_time(w, g);
    replica_check_lag(w, machine, g, s);
    replica_check_reads_after_restart(w, machine, r, s, &info);
    replica_check_repair_lasts(w, machine, r, s);
    replica_check_uncommitted_reads(w, machine, s);
    if (info.role == RAFT_LEADER && g->group.v != 0)
        coverage_trigger_leader_faults(w, machine, r, &info);
    replica_check_snapshots(w, machine, g, r, raft, &info);
    r->is_joint = info.joint;
    r->commit = info.commit;
    r->base = info.base;
    r->epoch = term_epoch(info.term);
    r->last = (struct log_end){info.last_term, info.last};
    r->was_inspected = true;
}

static void check_store_totals(struct world *w, const struct machine *m, struct shard *s)
{
    const uint64_t n_corruptions = (uint64_t)w->report.marks[MARK_bit_flips] +
                                   w->report.marks[MARK_hidden_records];

    if (store_correction_count(shard_store(s)) > 0 &&
        !EXEMPT(totals_after_corruption, n_corruptions > 0))
        world_fail(w, "group %" PRIu32 ": the totals of %s did not match its records (K17)",
                   shard_group(s).v, m->name);
}

void checks_after_iteration(struct world *w, uint32_t machine)
{
    const struct machine *m = &w->machines[machine];
    struct checks *c = w->checks;

    /* Skip large-cluster (scale) plans, which scale/census.h checks instead. */
    if (plan_is_scale(w->plan)) return;
    recycled_wal_check(w, machine);
    reshard_check_after_iteration(w, m);
    for (uint32_t i = 0;;) {
        struct shard *s = server_next_replica(m->process->server, &i);
        if (s == NULL) break;
        check_store_totals(w, m, s);
        if (shard_is_leaderless(s)) {
            hmap_put(&c->leaderless_groups, shard_group(s).v, c);
            full_disk_record_replica(w, machine, s);
        }
        const bool is_raft = shard_group(s).v == META_GROUP ||
                             hmap_find(&c->leaderless_groups, shard_group(s).v) == NULL;
        if (!sites_after_iteration(w, machine, s) && is_raft &&
            !EXEMPT(restored_majority, w->has_lost_commits))
            check_replica(w, machine, s);
    }
    sites_detect_replica_removal(w, machine);
    paxos_members_check_switch(w, machine);
    check_feature_level(w, machine);
    if (c->n_iterations[machine]++ % VERIFY_INTERVAL_ITERATIONS == 0 && m->process->is_ready)
        server_check_invariants(m->process->server);
    check_server_id(w, machine);
}
