/* SPDX-License-Identifier: Apache-2.0 */
/* Connects the budget of MODE multi replication (shard/replica/replica_budget.h) to the
 * server's settings, write-ahead log and event loop iteration.
 *
 * Local writers wait at 3/4 of the memory limit (route/request/throttle.h), but received
 * entries are applied up to the limit. Replication therefore has priority, and the replicas do not
 * drift apart under memory pressure. A fast remote writer could then keep the local writers waiting
 * indefinitely. So once they have waited for WRITERS_WAIT_MS, replication pauses until checkpoints
 * have made space for them. */
#include "server/multi_budget.h"

#include "route/route.h"
#include "shard/shard.h"

enum { WRITERS_WAIT_MS = 250 };

static void on_backlog_work_done(void *ctx, struct shard *shard)
{
    struct server *s = ctx;
    struct group_state *gs = server_group_state_find(s, shard_group(shard));

    if (replica_budget_blocks_requests(shard)) group_state_postpone_timeouts(s, gs);
    group_state_mark_dirty(s, gs);
}

void multi_budget_init(struct server *s)
{
    s->replica_budget = (struct replica_budget){
        .work_max = s->config.limits.multi_work_max,
        .on_worked = on_backlog_work_done,
        .ctx = s,
    };
    (void)replica_budget_resize_window(&s->replica_budget, s->mem);
}

static bool are_local_writers_starved(const struct server *s)
{
    const struct throttle *t = &s->route->throttle;

    return t->is_low_on_memory && t->has_waiters &&
           s->now.ns > t->held_since.ns + WRITERS_WAIT_MS * NS_PER_MS;
}

void multi_budget_update_log_space(struct server *s)
{
    s->replica_budget.log_has_space = s->wal_errno == 0 && wal_has_space(s->wal) &&
                                      !s->route->throttle.is_over_limit &&
                                      !are_local_writers_starved(s);
}

void multi_budget_on_iteration(struct server *s)
{
    struct replica_budget *b = &s->replica_budget;
    const bool announces = s->meta.cluster.feature_level >= META_FEATURE_WINDOW;

    b->is_log_full = s->wal_errno != 0;
    if (replica_budget_resize_window(b, s->mem) || announces != b->announces_windows) {
        b->announces_windows = announces;
        for (uint32_t i = 0; i < s->n_groups; i++) {
            struct group_state *gs = s->all_groups[i];
            if (gs->shard != NULL && shard_is_leaderless(gs->shard)) group_state_mark_dirty(s, gs);
        }
    }
    if (b->first == NULL) return;
    multi_budget_update_log_space(s);
    replica_budget_run_queue(b);
}

bool multi_budget_end_iteration(struct server *s)
{
    if (s->replica_budget.first != NULL) multi_budget_update_log_space(s);
    return replica_budget_end_iteration(&s->replica_budget);
}
