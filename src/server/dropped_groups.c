/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the group states that can be freed. See dropped_groups.h. */
#include "server/dropped_groups.h"

#include <string.h>

#include "admin/admin.h"
#include "controller/controller.h"
#include "route/request/throttle.h"
#include "route/route.h"

static bool has_waiting_requests(const struct route_group *r)
{
    return r->awaiting != NULL || r->request_queues != NULL || r->wait_lists.count > 0 ||
           r->replica_waits.first != NULL || r->blocked != NULL || r->waiter_queues != NULL ||
           r->n_blocked_txns > 0;
}

static bool is_group_unused(const struct server *s, const struct group_state *gs)
{
    /* Group ids are never reused. So a group was dropped if its id is below next_group_id and the
     * cluster metadata has no such shard. */
    return gs->shard == NULL && gs->group.v != META_GROUP &&
           gs->group.v < s->meta.cluster.next_group_id && meta_shard(&s->meta, gs->group) == NULL &&
           !gs->dirty && !gs->watched && !gs->syncing && !gs->loading && gs->deferred_job == NULL &&
           gs->controller->n_rollback_writes == 0 && !has_waiting_requests(gs->route);
}

struct group_state *dropped_group_remove_next(struct server *s, uint32_t *next, uint32_t *budget)
{
    /* A shard close in progress points to its group state, and a metrics scrape has an index into
     * s->all_groups. */
    if (s->n_groups == 0 || s->controller->shard_closes != NULL || s->admin->n_scrapes > 0)
        return NULL;
    for (; *budget > 0; --*budget, ++*next) {
        *next %= s->n_groups;
        struct group_state *gs = s->all_groups[*next];
        if (!is_group_unused(s, gs)) continue;
        throttle_update_group_totals(s, gs);
        hmap_free(&gs->route->wait_lists);
        hmap_remove(&s->groups, gs->group.v);
        s->n_groups--;
        memmove(s->all_groups + *next, s->all_groups + *next + 1,
                (s->n_groups - *next) * sizeof *s->all_groups);
        return gs;
    }
    return NULL;
}
