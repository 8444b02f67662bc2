/* SPDX-License-Identifier: Apache-2.0 */
/* Runs FAILOVER ... FORCE, which gives a keyspace new leaders without involving the old
 * ones. Also moves the single voter of a keyspace with FAILOVER manual.
 *
 *    1. The meta leader raises the epoch of every shard of the keyspace
 *       (meta_begin_forced_failover()).
 *    2. Each server fences its replicas, which then refuse messages of older epochs. Once
 *       that is on disk, the server reports where their logs end (META_COMMAND_FENCED).
 *    3. When all live members have reported, or after a timeout, the meta leader chooses
 *       the replica with the longest log (meta_choose_failover_leader()), after waiting until any
 *       lease of an old leader that missed the fencing has expired.
 *    4. The chosen replica becomes leader and the only voter. The planner adds voters
 *       later. A replica whose log conflicts with the new leader's is rebuilt, and saves
 *       its extra entries (see Epochs in raft.h, and rollback.c).
 *
 * The client gets its reply when a leader has been chosen for every shard. The reply
 * warns if too few replicas reported to guarantee that no acknowledged write is lost. */
#include <stdio.h>

#include "base/mutation.h"
#include "controller/controller.h"
#include "meta/reshard.h"
#include "meta/reshard_change.h"
#include "route/request/task.h"
#include "shard/replica/repair.h"

enum { REPORTS_WAIT_MS = 3000, WAIT_TIMEOUTS = 4 };

/* A flag in the epoch field of a replica's report to the meta leader during a forced
 * failover. The flag means that the replica's log may lack entries that the replica
 * acknowledged. Epoch numbers never reach this bit. */
static const uint32_t row_needs_repair_flag = 1u << 31;
static_assert(64 - TERM_EPOCH_SHIFT < 31, "an epoch must not use the row_doubtful bit");

struct force_reports {
    uint32_t epoch, n_reports;
    /* When the first and the latest report of a replica's log position arrived. */
    struct instant first_report_at, last_report_at;
    struct meta_failover_report reports[META_REPLICAS_MAX];
};

struct force_task {
    struct task task;
    uint32_t keyspace;
    /* Log index of the failover command in the meta shard. Until this server has applied
     * that index, its metadata cannot show whether the failover has finished. */
    struct log_index command_index;
    /* The task was started by forced_failover_move_voter(), so it also waits until the Raft
     * membership of every shard matches the metadata. */
    bool moves_voter;
};

/* ---- on every server: fencing, reporting and taking leadership ---- */

static void take_leadership_in_new_epoch(struct server *s, struct group_state *gs,
                                         const struct meta_shard *shard)
{
    struct raft_config config = {.version = shard->version, .n_voters = 1};

    config.voters[0] = s->identity.server;
    config.rules = meta_raft_rules(controller_shard_policy(s, shard), 1);
    for (uint8_t i = 0; i < shard->n_voters; i++)
        if (shard->voters[i].v != s->identity.server.v)
            config.learners[config.n_learners++] = shard->voters[i];
    for (uint8_t i = 0; i < shard->n_learners; i++)
        if (shard->learners[i].v != s->identity.server.v)
            config.learners[config.n_learners++] = shard->learners[i];
    server_log(s, LOG_WARNING, "forced failover: this server will lead shard %u in epoch %u",
               shard->group.v, shard->epoch);
    shard_force_failover(gs->shard, shard->epoch, &config, s->now);
    group_state_mark_dirty(s, gs);
}

/* Takes the next step of a forced failover for the local replica of `shard`. First makes
 * the replica refuse messages from the old leader, and later takes leadership if this
 * server was chosen. Returns true if `row` was filled with the end of the replica's log,
 * for the caller to report to the meta leader. */
static bool advance_replica_failover(struct server *s, const struct meta_shard *shard,
                                     struct meta_command_row *row)
{
    struct group_state *gs = server_group_state_find(s, shard->group);

    if (group_state_replica(gs) == NULL || retire_if_log_is_detached(s, gs)) return false;
    const struct raft_info info = shard_raft_status(gs->shard);
    const bool bug_unfenced = IS_MUTANT(s->config.mutant, force_unfenced);
    if (term_epoch(info.term) < shard->epoch && !bug_unfenced) {
        shard_fence_older_epochs(gs->shard, shard->epoch, s->now);
        group_state_mark_dirty(s, gs);
        return false;
    }
    if (!info.state_durable || !raft_may_lead_new_epoch(shard_raft(gs->shard), shard->epoch))
        return false;
    if (shard->forced_failover == FORCED_FAILOVER_NAMED &&
        shard->failover_leader.v == s->identity.server.v)
        take_leadership_in_new_epoch(s, gs, shard);
    if (shard->forced_failover != FORCED_FAILOVER_FENCED) return false;
    *row = (struct meta_command_row){.group = shard->group,
                                     .epoch = shard->epoch |
                                              (info.needs_repair ? row_needs_repair_flag : 0),
                                     .last_term = info.last_term,
                                     .last = info.last};
    /* A stranded replica could not replicate its log, so it ranks after all replicas with data. */
    if (shard_is_stranded(gs->shard))
        *row = (struct meta_command_row){
            .group = shard->group, .epoch = shard->epoch | row_needs_repair_flag, .last = {1}};
    return true;
}

void forced_failover_on_iteration(struct server *s)
{
    struct meta_command command = {.kind = META_COMMAND_FENCED, .server = s->identity.server};

    for (uint32_t i = 0; i < s->n_groups && command.n_rows < META_COMMAND_ROWS_MAX; i++) {
        const struct meta_shard *shard = meta_shard(&s->meta, s->all_groups[i]->group);
        if (shard != NULL && shard->forced_failover != FORCED_FAILOVER_NONE)
            command.n_rows += advance_replica_failover(s, shard, &command.rows[command.n_rows]);
    }
    if (command.n_rows > 0) (void)controller_send_meta_command(s, &command);
}

/* ---- the meta leader ---- */

void forced_failover_record_report(struct server *s, struct server_id from,
                                   const struct meta_command_row *row)
{
    const uint32_t epoch = row->epoch & ~row_needs_repair_flag;
    const struct meta_shard *shard = meta_shard(&s->meta, row->group);
    const struct meta_failover_report report = {
        .id = from,
        .last_term = row->last_term,
        .last_index = row->last,
        .needs_repair = (row->epoch & row_needs_repair_flag) != 0};

    if (shard == NULL || shard->forced_failover != FORCED_FAILOVER_FENCED || shard->epoch != epoch)
        return;
    if (!meta_shard_may_have_replica(shard, from)) return;
    struct group_state *gs = server_group_state_ensure(s, row->group);
    if (gs->controller->force_reports == NULL)
        gs->controller->force_reports = mem_alloc_zeroed(s->mem,
                                                         sizeof *gs->controller->force_reports);
    struct force_reports *reports = gs->controller->force_reports;
    if (reports->epoch != epoch)
        *reports = (struct force_reports){.epoch = epoch, .first_report_at = s->now};
    for (uint32_t i = 0; i < reports->n_reports; i++)
        if (reports->reports[i].id.v == from.v) {
            reports->reports[i] = report;
            return;
        }
    if (reports->n_reports == META_REPLICAS_MAX) return;
    reports->reports[reports->n_reports++] = report;
    reports->last_report_at = s->now;
}

void forced_failover_evaluate(struct server *s, const struct meta_command *command,
                              struct meta_change *change, struct reply *reply)
{
    const struct meta_observer callbacks = reconcile_meta_callbacks(s);

    if (command->kind == META_COMMAND_HOME) {
        meta_move_home_region(&s->meta, &callbacks, command->keyspace, command->region,
                              command->force != 0, change, reply);
        return;
    }
    if (command->kind == META_COMMAND_FORCE
            ? meta_begin_forced_failover(&s->meta, command->keyspace, command->server, change)
            : meta_move_single_voter(&s->meta, command->keyspace, command->server, change)) {
        /* Restart the resharding, because the new leader of a source shard may lack the record that
         * stops writes (the seal), or writes that the destination shards have. The restart is in
         * the same log entry as the failover, so no cutover can happen in between. */
        if (command->kind == META_COMMAND_FORCE && meta_reshard_is_copying(&s->meta) &&
            s->meta.reshard.source == command->keyspace)
            meta_reshard_restart(&s->meta, &callbacks, RESHARD_FAILURE_FORCE, change);
        reply_ok(reply);
        return;
    }
    reply_error(reply, "ERR the keyspace was changed or dropped in the meantime, or that "
                       "server lacks a replica of one of its shards; nothing was "
                       "changed; SHARD LIST shows the replicas");
}

/* Returns how many reports of log positions the meta leader waits for in a forced
 * failover of `shard`. That is the number of reachable servers that may hold a replica of
 * the shard. */
static uint32_t count_expected_reports(const struct server *s, const struct meta_shard *shard)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        if (!meta_shard_may_have_replica(shard, id)) continue;
        n += id.v == s->identity.server.v || peer_is_reachable(s, id);
    }
    return n;
}

/* Returns whether the meta leader may choose the new leader of a forced failover now. A
 * replica that has reported is fenced: it refuses messages from the old leader. If all
 * members have reported, no old leader remains. Otherwise an old leader may still hold a
 * lease. Fenced replicas no longer renew that lease, so the lease expires within one
 * election timeout of the latest report. */
static bool can_choose_new_leader(const struct server *s, const struct meta_shard *shard,
                                  const struct force_reports *reports)
{
    const uint32_t members = (uint32_t)shard->n_voters + shard->n_learners + shard->n_old;
    const bool bug_leased = IS_MUTANT(s->config.mutant, force_before_lease_ends);
    const uint64_t lease_ns = bug_leased ? 0 : s->config.limits.election_ns;

    if (reports->n_reports >= members) return true;
    if (s->now.ns < reports->last_report_at.ns + lease_ns) return false;
    return reports->n_reports >= count_expected_reports(s, shard) ||
           s->now.ns >= reports->first_report_at.ns + server_timeout_ns(s, REPORTS_WAIT_MS, 8);
}

bool forced_failover_choose_leader(struct server *s, struct meta_change *change)
{
    for (uint32_t i = 0; i < s->meta.n_shards; i++) {
        const struct meta_shard *shard = s->meta.shards[i];
        if (shard->forced_failover != FORCED_FAILOVER_FENCED) continue;
        const struct group_state *gs = server_group_state_find(s, shard->group);
        const struct force_reports *r = gs != NULL ? gs->controller->force_reports : NULL;
        if (r == NULL || r->epoch != shard->epoch || !can_choose_new_leader(s, shard, r)) continue;
        if (meta_choose_failover_leader(&s->meta, shard->group, shard->epoch, r->reports,
                                        r->n_reports, change))
            return true;
    }
    return false;
}

void forced_failover_free_reports(struct server *s, struct group_state *gs)
{
    if (gs->controller->force_reports != NULL)
        mem_free(s->mem, gs->controller->force_reports, sizeof *gs->controller->force_reports);
}

/* ---- the client ---- */

static void reply_failover_result(struct server *s, const struct force_task *task, struct reply *r)
{
    const struct meta_shard *shard;
    char text[200];

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, task->keyspace, i)) != NULL;
         i++) {
        if ((shard->failover_reports & META_FAILOVER_LOSSLESS) != 0) continue;
        const bool have_all_replied = shard->failover_reports >=
                                      shard->n_voters + shard->n_learners;
        snprintf(text, sizeof text,
                 "OK but acknowledged writes may be lost: %s %u replicas of shard %u replied, %s",
                 have_all_replied ? "all" : "only", shard->failover_reports, shard->group.v,
                 have_all_replied ? "but a log is corrupt or the replicas were being moved"
                                  : "too few to be sure; a replica that returns later saves such "
                                    "writes in its rollback/ directory");
        reply_simple(r, text);
        return;
    }
    reply_ok(r);
}

static bool has_failover_finished(const struct server *s, const struct force_task *task)
{
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, task->keyspace, i)) != NULL;
         i++) {
        if (shard->forced_failover == FORCED_FAILOVER_FENCED) return false;
        if (task->moves_voter && !shard->settled) return false;
    }
    return true;
}

static bool force_task_step(struct server *s, struct task *t)
{
    struct force_task *task = (struct force_task *)(void *)t;
    struct reply reply = {&t->reply->bytes, 2};

    if (t->deadline.ns == 0) {
        const struct task_result *last = &t->last_result;
        if (last->bytes.len == 0 || last->bytes.at[0] == '-') return task_reply_with_last_result(t);
        task->command_index = last->meta_index;
        t->deadline.ns = s->now.ns + WAIT_TIMEOUTS * server_request_timeout_ns(s);
    }
    if (controller_meta_applied_index(s).v < task->command_index.v ||
        !has_failover_finished(s, task))
        return false;
    if (task->moves_voter)
        reply_ok(&reply);
    else
        reply_failover_result(s, task, &reply);
    return true;
}

static void on_force_task_timeout(struct server *s, struct task *t)
{
    struct reply reply = {&t->reply->bytes, 2};

    (void)s;
    reply_errorf(&reply,
                 "UNCERTAIN not every shard has a leader yet, because too few servers "
                 "replied; the failover continues, and SHARD LIST shows its progress%s",
                 ((struct force_task *)(void *)t)->moves_voter
                     ? "; if the only voter is permanently lost, use FAILOVER ... FORCE"
                     : "");
}

void forced_failover_start(struct server *s, struct client_ctx *c,
                           const struct meta_command *command)
{
    static const struct task_kind kind = {.size = sizeof(struct force_task),
                                          .step = force_task_step,
                                          .on_timeout = on_force_task_timeout};
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, command->keyspace, i)) != NULL;
         i++) {
        if (command->server.v == 0 || meta_shard_has_member(shard, command->server)) continue;
        client_reply_errorf(
            s, c, "ERR server '%.64s' has no replica of shard %u; SHARD LIST shows the replicas",
            meta_server_name(&s->meta, command->server), shard->group.v);
        return;
    }
    /* Each initial voter creates its Raft group independently from the metadata, so the voters
     * must not change before the group has started. */
    if (command->kind == META_COMMAND_MOVE &&
        meta_has_unstarted_shard(&s->meta, command->keyspace)) {
        client_reply_error(s, c, "ERR a shard of the keyspace has not started yet; try again");
        return;
    }
    struct force_task *task = task_new(s, c, &kind);

    task->keyspace = command->keyspace;
    task->moves_voter = command->kind == META_COMMAND_MOVE;
    task_submit_request(s, &task->task, request_new_meta_command(s, c->resp, command));
    task_start(s, &task->task);
}
