/* SPDX-License-Identifier: Apache-2.0 */
/* Handles the lost log entries of a MODE multi or paxos replica that no other replica may have. See
 * shard/replica/relog.h and shard/multi/replication/site_loss.h. */
#include "controller/controller.h"
#include "replication/raft/raft.h"
#include "route/request/task.h"
#include "shard/multi/replication/site_loss.h"
#include "shard/replica/relog.h"

enum { ACCEPT_WAIT_MS = 20000 };

/* Decides whether a replica continues alone after a loss in its log. Older metadata than before the
 * restart could lack a replica that has the lost writes. */
static void resolve_log_loss(struct server *s, struct group_state *gs)
{
    const struct group_state *meta = server_group_state_find(s, (struct group_id){META_GROUP});
    const struct meta_shard *record = meta_shard(&s->meta, gs->group);

    if (record == NULL || meta->shard == NULL || !shard_has_reapplied_log(meta->shard)) {
        group_state_mark_active(s, gs);
        return;
    }
    shard_resolve_log_loss(gs->shard, record->settled && record->n_voters == 1 &&
                                          record->voters[0].v == s->identity.server.v);
    if (shard_awaits_loss_acceptance(gs->shard))
        server_log(s, LOG_ERROR,
                   "shard %u serves no requests: its log may have lost acknowledged writes, and no "
                   "other replica has them; sennit status shows how to continue",
                   gs->group.v);
    group_state_schedule_retry(s, gs);
}

void log_loss_advance(struct server *s, struct group_state *gs)
{
    if (gs->shard == NULL || gs->controller->retire_phase != RETIRE_NONE) return;
    if (UNLIKELY(shard_has_unresolved_log_loss(gs->shard))) resolve_log_loss(s, gs);
    const struct log_index lost = shard_poll_lost_writes(gs->shard, false);
    if (UNLIKELY(lost.v != 0)) rollback_record_gap(s, gs, lost);
}

/* Waits for the checkpoints after which a restart no longer finds the gaps in the logs. */
static bool accept_loss_step(struct server *s, struct task *t)
{
    if (t->deadline.ns == 0) t->deadline.ns = s->now.ns + ACCEPT_WAIT_MS * NS_PER_MS;
    for (uint32_t i = 0; i < s->n_groups; i++) {
        const struct group_state *gs = s->all_groups[i];
        if (gs->shard != NULL &&
            store_checkpoint_base(shard_store(gs->shard)).index.v < gs->controller->accepted_loss.v)
            return false;
        gs->controller->accepted_loss.v = 0;
    }
    reply_simple(&(struct reply){&t->reply->bytes, 2},
                 "OK but acknowledged writes may be lost: this server's replicas continue "
                 "without their corrupt log records");
    return true;
}

bool log_loss_accept(struct server *s, struct client_ctx *c, uint32_t keyspace)
{
    static const struct task_kind kind = {
        .size = sizeof(struct task),
        .step = accept_loss_step,
        .timeout_error = "UNCERTAIN the replicas are still applying their intact log entries; see "
                         "sennit status"};
    const struct meta_shard *record;
    bool has_accepted = false;

    for (uint32_t i = 0; (record = meta_keyspace_shard_at(&s->meta, keyspace, i)) != NULL; i++) {
        struct group_state *gs = server_group_state_find(s, record->group);
        if (group_state_replica(gs) == NULL || !shard_awaits_loss_acceptance(gs->shard)) continue;
        gs->controller->accepted_loss.v = shard_raft_status(gs->shard).last.v + 1;
        rollback_record_gap(s, gs, gs->controller->accepted_loss);
        shard_accept_log_loss(gs->shard);
        group_state_mark_dirty(s, gs);
        group_state_schedule_retry(s, gs);
        has_accepted = true;
    }
    if (has_accepted) task_start(s, task_new(s, c, &kind));
    return has_accepted;
}
