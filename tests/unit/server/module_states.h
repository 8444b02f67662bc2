/* SPDX-License-Identifier: Apache-2.0 */
/* Provides empty per-module state for a server and for one Raft group, for tests that build their
 * own struct server. */
#pragma once

#include "peer/peer_state.h"
#include "server/lifecycle.h"

struct module_states {
    struct peers peer;
    struct route route;
    struct controller controller;
    struct admin admin;
    struct lifecycle lifecycle;
    struct route_group route_group;
    struct controller_group controller_group;
};

/* Resets `r` and makes the module pointers of `s` and `gs` point into `r`. `gs` may be
 * NULL. */
static inline void module_states_attach(struct module_states *r, struct server *s,
                                        struct group_state *gs)
{
    *r = (struct module_states){0};
    s->peer = &r->peer;
    s->route = &r->route;
    s->controller = &r->controller;
    s->admin = &r->admin;
    s->lifecycle = &r->lifecycle;
    if (gs == NULL) return;
    gs->route = &r->route_group;
    gs->controller = &r->controller_group;
    r->route_group.awaiting_end = &r->route_group.awaiting;
    r->route_group.request_queues_end = &r->route_group.request_queues;
    r->route_group.wait_lists = hmap_new(s->mem);
}
