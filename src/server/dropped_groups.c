/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the group states that can be freed. See dropped_groups.h. */
#include "server/dropped_groups.h"

#include <string.h>

#include "admin/admin.h"
#include "controller/controller.h"
#include "route/route.h"

static bool has_requests(const struct route_group *r)
{
    return r->awaiting != NULL || r->request_queues != NULL || r->lines.count > 0 ||
           r->rounds != NULL || r->blocked != NULL || r->queues != NULL || r->n_refused > 0;
}

static bool is_unused(const struct server *s, const struct group_state *gs)
{
    /* Group ids are never reused, so a lower id without a record was dropped. */
    return gs->shard == NULL && gs->group.v != META_GROUP &&
           gs->group.v < s->meta.cluster.next_group_id && meta_shard(&s->meta, gs->group) == NULL &&
           !gs->dirty && !gs->watched && !gs->syncing && !gs->loading && gs->job == NULL &&
           gs->controller->n_keeping == 0 && !has_requests(gs->route);
}

struct group_state *dropped_group_take(struct server *s, uint32_t *next, uint32_t *budget)
{
    /* A closing points to its group state, and a scrape has an index into s->all_groups. */
    if (s->n_slots == 0 || s->controller->closings != NULL || s->admin->n_scrapes > 0) return NULL;
    for (; *budget > 0; --*budget, ++*next) {
        *next %= s->n_slots;
        struct group_state *gs = s->all_groups[*next];
        if (!is_unused(s, gs)) continue;
        throttle_count(s, gs);
        hmap_free(&gs->route->lines);
        hmap_remove(&s->slots, gs->group.v);
        s->n_slots--;
        memmove(s->all_groups + *next, s->all_groups + *next + 1,
                (s->n_slots - *next) * sizeof *s->all_groups);
        return gs;
    }
    return NULL;
}
