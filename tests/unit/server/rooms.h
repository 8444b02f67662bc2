/* SPDX-License-Identifier: Apache-2.0 */
/* rooms - the rooms of a server with nothing in them, and the parts of one slot, for tests that make a
 * struct server of their own. */
#pragma once

#include "peer/peer_state.h"
#include "server/lifecycle.h"

struct rooms {
    struct peers peer;
    struct route route;
    struct steward steward;
    struct admin admin;
    struct life life;
    struct route_slot route_slot;
    struct steward_slot steward_slot;
};

/* `slot` may be NULL. */
static inline void rooms_give(struct rooms *r, struct server *s, struct slot *slot)
{
    *r = (struct rooms){0};
    s->peer = &r->peer;
    s->route = &r->route;
    s->steward = &r->steward;
    s->admin = &r->admin;
    s->life = &r->life;
    r->route.tasks.calling.end = &r->route.tasks.calling.first;
    r->route.tasks.due.end = &r->route.tasks.due.first;
    r->route.tasks.waiting.end = &r->route.tasks.waiting.first;
    if (slot == NULL) return;
    slot->route = &r->route_slot;
    slot->steward = &r->steward_slot;
    r->route_slot.gated_end = &r->route_slot.gated;
    r->route_slot.lanes_end = &r->route_slot.lanes;
    r->route_slot.rounds_end = &r->route_slot.rounds;
    r->route_slot.lines = hmap_new(s->mem);
}
