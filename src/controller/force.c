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

#include "controller/controller.h"
#include "meta/reshard.h"
#include "meta/reshard_change.h"

enum { REPORTS_WAIT_MS = 3000, WAIT_TIMEOUTS = 4 };

/* A flag in the epoch field of a replica's report to the meta leader during a forced
 * failover. The flag means that the replica's log may lack entries that the replica
 * acknowledged. Epoch numbers never reach this bit. */
static const uint32_t row_doubtful = 1u << 31;
static_assert(64 - TERM_EPOCH_SHIFT < 31, "an epoch must not use the row_doubtful bit");

struct force_reports {
    uint32_t epoch, n;
    /* When the first and the latest report of a replica's log position arrived. */
    struct instant since, newest;
    struct meta_failover_report at[META_REPLICAS_MAX];
};

struct force {
    struct task task;
    uint32_t keyspace;
    /* Log index of the failover command in the meta shard. Until this server has applied
     * that index, its metadata cannot show whether the failover has finished. */
    struct log_index begun;
    /* The task was started by force_move(), so it also waits until the Raft membership of
     * every shard matches the metadata. */
    bool moves;
};

/* ---- on every server: fencing, reporting and taking leadership ---- */

static void begin_epoch(struct server *s, struct group_state *gs, const struct meta_shard *shard)
{
    struct raft_config config = {.version = shard->version, .n_voters = 1};

    config.voters[0] = s->identity.server;
    config.rules = meta_raft_rules(reconcile_policy(s, shard), 1);
    for (uint8_t i = 0; i < shard->n_voters; i++)
        if (shard->voters[i].v != s->identity.server.v)
            config.learners[config.n_learners++] = shard->voters[i];
    for (uint8_t i = 0; i < shard->n_learners; i++)
        if (shard->learners[i].v != s->identity.server.v)
            config.learners[config.n_learners++] = shard->learners[i];
    server_log(s, LOG_WARNING, "forced failover: this server will lead shard %u in epoch %u",
               shard->group.v, shard->epoch);
    shard_force_failover(gs->shard, shard->epoch, &config, s->now);
    group_state_touch(s, gs);
}

/* Takes the next step of a forced failover for the local replica of `shard`. First makes
 * the replica refuse messages from the old leader, and later takes leadership if this
 * server was chosen. Returns true if `row` was filled with the end of the replica's log,
 * for the caller to report to the meta leader. */
static bool look_at(struct server *s, const struct meta_shard *shard, struct meta_command_row *row)
{
    struct group_state *gs = server_group_state_find(s, shard->group);

    if (group_state_replica(gs) == NULL) return false;
    const struct raft_info info = shard_raft_status(gs->shard);
    const bool bug_unfenced = s->config.mutant == MUTANT_force_unfenced;
    if (term_epoch(info.term) < shard->epoch && !bug_unfenced) {
        shard_fence_older_epochs(gs->shard, shard->epoch, s->now);
        group_state_touch(s, gs);
        return false;
    }
    if (!info.state_durable || !raft_may_lead_new_epoch(shard_raft(gs->shard), shard->epoch))
        return false;
    if (shard->forced_failover == FORCED_FAILOVER_NAMED &&
        shard->failover_leader.v == s->identity.server.v)
        begin_epoch(s, gs, shard);
    if (shard->forced_failover != FORCED_FAILOVER_FENCED) return false;
    *row = (struct meta_command_row){.group = shard->group,
                                     .epoch = shard->epoch | (info.needs_repair ? row_doubtful : 0),
                                     .last_term = info.last_term,
                                     .last = info.last};
    return true;
}

void force_on_iteration(struct server *s)
{
    struct meta_command o = {.kind = META_COMMAND_FENCED, .server = s->identity.server};

    for (uint32_t i = 0; i < s->n_slots && o.n_rows < META_COMMAND_ROWS_MAX; i++) {
        const struct meta_shard *shard = meta_shard(&s->meta, s->all_groups[i]->group);
        if (shard != NULL && shard->forced_failover != FORCED_FAILOVER_NONE)
            o.n_rows += look_at(s, shard, &o.rows[o.n_rows]);
    }
    if (o.n_rows > 0) (void)reconcile_tell(s, &o);
}

/* ---- the meta leader ---- */

void force_report(struct server *s, struct server_id from, const struct meta_command_row *row)
{
    const uint32_t epoch = row->epoch & ~row_doubtful;
    const struct meta_shard *shard = meta_shard(&s->meta, row->group);
    const struct meta_failover_report report = {.id = from,
                                                .last_term = row->last_term,
                                                .last_index = row->last,
                                                .needs_repair = (row->epoch & row_doubtful) != 0};

    if (shard == NULL || shard->forced_failover != FORCED_FAILOVER_FENCED || shard->epoch != epoch)
        return;
    if (!meta_shard_may_have_replica(shard, from)) return;
    struct group_state *gs = server_group_state(s, row->group);
    if (gs->controller->fenced == NULL)
        gs->controller->fenced = mem_alloc_zeroed(s->mem, sizeof *gs->controller->fenced);
    struct force_reports *reports = gs->controller->fenced;
    if (reports->epoch != epoch) *reports = (struct force_reports){.epoch = epoch, .since = s->now};
    for (uint32_t i = 0; i < reports->n; i++)
        if (reports->at[i].id.v == from.v) {
            reports->at[i] = report;
            return;
        }
    if (reports->n == META_REPLICAS_MAX) return;
    reports->at[reports->n++] = report;
    reports->newest = s->now;
}

void force_evaluate(struct server *s, const struct meta_command *o, struct meta_change *change,
                    struct reply *reply)
{
    const struct meta_observer judge = reconcile_judge(s);

    if (o->kind == META_COMMAND_HOME) {
        meta_move_home_region(&s->meta, &judge, o->keyspace, o->region, o->force != 0, change,
                              reply);
        return;
    }
    if (o->kind == META_COMMAND_FORCE
            ? meta_begin_forced_failover(&s->meta, o->keyspace, o->server, change)
            : meta_move_single_voter(&s->meta, o->keyspace, o->server, change)) {
        /* A forced leader may lack the seal, or writes that the destinations have. The
         * restart is in the same log entry, so that no cutover can come between. */
        if (o->kind == META_COMMAND_FORCE && meta_reshard_is_copying(&s->meta) &&
            s->meta.reshard.source == o->keyspace)
            meta_reshard_restart(&s->meta, &judge, RESHARD_FAILURE_FORCE, change);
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
static uint32_t expected(const struct server *s, const struct meta_shard *shard)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < s->meta.n_servers; i++) {
        const struct server_id id = s->meta.servers[i]->id;
        if (!meta_shard_may_have_replica(shard, id)) continue;
        n += id.v == s->identity.server.v || peer_reachable(s, id);
    }
    return n;
}

/* Returns whether the meta leader may choose the new leader of a forced failover now. A
 * replica that has reported is fenced: it refuses messages from the old leader. If all
 * members have reported, no old leader remains. Otherwise an old leader may still hold a
 * lease. Fenced replicas no longer renew that lease, so the lease expires within one
 * election timeout of the latest report. */
static bool all_have_reported(const struct server *s, const struct meta_shard *shard,
                              const struct force_reports *reports)
{
    const uint32_t members = (uint32_t)shard->n_voters + shard->n_learners + shard->n_old;
    const bool bug_leased = s->config.mutant == MUTANT_force_before_lease_ends;
    const uint64_t lease_ns = bug_leased ? 0 : s->config.limits.election_ns;

    if (reports->n >= members) return true;
    if (s->now.ns < reports->newest.ns + lease_ns) return false;
    return reports->n >= expected(s, shard) ||
           s->now.ns >= reports->since.ns + server_timeout_ns(s, REPORTS_WAIT_MS, 8);
}

bool force_plan(struct server *s, struct meta_change *change)
{
    for (uint32_t i = 0; i < s->meta.n_shards; i++) {
        const struct meta_shard *shard = s->meta.shards[i];
        if (shard->forced_failover != FORCED_FAILOVER_FENCED) continue;
        const struct group_state *gs = server_group_state_find(s, shard->group);
        if (gs == NULL || gs->controller->fenced == NULL ||
            gs->controller->fenced->epoch != shard->epoch)
            continue;
        if (!all_have_reported(s, shard, gs->controller->fenced)) continue;
        if (meta_choose_failover_leader(&s->meta, shard->group, shard->epoch,
                                        gs->controller->fenced->at, gs->controller->fenced->n,
                                        change))
            return true;
    }
    return false;
}

void force_group_free(struct server *s, struct group_state *gs)
{
    if (gs->controller->fenced != NULL)
        mem_free(s->mem, gs->controller->fenced, sizeof *gs->controller->fenced);
}

/* ---- the client ---- */

static void forced(struct server *s, const struct force *w, struct reply *r)
{
    const struct meta_shard *shard;
    char text[200];

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, w->keyspace, i)) != NULL; i++) {
        if ((shard->failover_reports & META_FAILOVER_LOSSLESS) != 0) continue;
        snprintf(text, sizeof text,
                 "OK but acknowledged writes may be lost: only %u replicas of shard %u "
                 "replied, too few to be sure; a replica that returns later saves such "
                 "writes in its rollback/ directory",
                 shard->failover_reports, shard->group.v);
        reply_simple(r, text);
        return;
    }
    reply_ok(r);
}

static bool has_ended(const struct server *s, const struct force *w)
{
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, w->keyspace, i)) != NULL; i++) {
        if (shard->forced_failover == FORCED_FAILOVER_FENCED) return false;
        if (w->moves && !shard->settled) return false;
    }
    return true;
}

static bool force_step(struct server *s, struct task *t)
{
    struct force *w = (struct force *)(void *)t;
    struct reply reply = {&t->answer->bytes, 2};

    if (t->deadline.ns == 0) {
        const struct task_result *last = &t->last;
        if (last->bytes.len == 0 || last->bytes.at[0] == '-') return task_pass(t);
        w->begun = last->index;
        t->deadline.ns = s->now.ns + WAIT_TIMEOUTS * server_request_timeout_ns(s);
    }
    if (reconcile_known(s).v < w->begun.v || !has_ended(s, w)) return false;
    if (w->moves)
        reply_ok(&reply);
    else
        forced(s, w, &reply);
    return true;
}

static void force_too_late(struct server *s, struct task *t)
{
    struct reply reply = {&t->answer->bytes, 2};

    (void)s;
    reply_errorf(&reply,
                 "UNCERTAIN not every shard has a leader yet, because too few servers "
                 "replied; the failover continues, and SHARD LIST shows its progress%s",
                 ((struct force *)(void *)t)->moves
                     ? "; if the only voter is permanently lost, use FAILOVER ... FORCE"
                     : "");
}

static void order(struct server *s, struct client_ctx *c, const struct meta_command *o)
{
    static const struct task_kind kind = {
        .size = sizeof(struct force), .step = force_step, .too_late = force_too_late};
    struct force *w = task_new(s, c, &kind);

    w->keyspace = o->keyspace;
    w->moves = o->kind == META_COMMAND_MOVE;
    task_call(s, &w->task, request_meta_command(s, c->resp, o));
    task_start(s, &w->task);
}

static const struct meta_shard *shard_without(const struct server *s, const struct meta_keyspace *k,
                                              struct server_id id)
{
    const struct meta_shard *shard;

    for (uint32_t i = 0; (shard = meta_keyspace_shard_at(&s->meta, k->id, i)) != NULL; i++)
        if (id.v != 0 && !meta_shard_has_member(shard, id)) return shard;
    return NULL;
}

static bool is_member(struct server *s, struct client_ctx *c, const struct meta_keyspace *keyspace,
                      struct server_id to)
{
    const struct meta_shard *shard = shard_without(s, keyspace, to);
    char text[160];

    if (shard == NULL) return true;
    snprintf(text, sizeof text,
             "ERR server '%.64s' has no replica of shard %u; SHARD LIST shows the replicas",
             meta_server(&s->meta, to)->name.at, shard->group.v);
    client_ctx_error(s, c, text);
    return false;
}

/* Returns whether the Raft groups of all shards of the keyspace are known to have
 * started, and replies with an error if not. Each initial voter creates its group
 * independently from the metadata, so the voters must not change before the group has
 * started. */
static bool has_begun(struct server *s, struct client_ctx *c, const struct meta_keyspace *keyspace)
{
    if (!meta_has_unstarted_shard(&s->meta, keyspace->id)) return true;

    client_ctx_error(s, c, "ERR a shard of the keyspace has not started yet; try again");
    return false;
}

void force_begin(struct server *s, struct client_ctx *c, const struct meta_keyspace *keyspace,
                 struct server_id to)
{
    const struct meta_command o = {
        .kind = META_COMMAND_FORCE, .keyspace = keyspace->id, .server = to};

    if (is_member(s, c, keyspace, to)) order(s, c, &o);
}

void force_to_region(struct server *s, struct client_ctx *c, const struct meta_keyspace *keyspace,
                     struct bytes region)
{
    const struct meta_command o = {
        .kind = META_COMMAND_HOME, .keyspace = keyspace->id, .force = 1, .region = region};

    order(s, c, &o);
}

void force_move(struct server *s, struct client_ctx *c, const struct meta_keyspace *keyspace,
                struct server_id to)
{
    const struct meta_command o = {
        .kind = META_COMMAND_MOVE, .keyspace = keyspace->id, .server = to};

    if (is_member(s, c, keyspace, to) && has_begun(s, c, keyspace)) order(s, c, &o);
}
