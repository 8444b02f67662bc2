/* SPDX-License-Identifier: Apache-2.0 */
/* Schedules a client for flushing output and for parsing more input. pending_reply.h
 * defines struct client_ctx. */
#include "route/route.h"

void client_ctx_touch(struct server *s, struct client_ctx *c)
{
    if (c->dirty || c->gone) return;
    c->dirty = true;
    c->dirty_next = NULL;
    if (s->route->dirty == NULL) s->route->dirty_end = &s->route->dirty;
    *s->route->dirty_end = c;
    s->route->dirty_end = &c->dirty_next;
}

void client_ctx_resume(struct server *s, struct client_ctx *c)
{
    if (c->going_on || c->gone) return;
    c->going_on = true;
    c->going_next = NULL;
    if (s->route->going_on == NULL) s->route->going_on_end = &s->route->going_on;
    *s->route->going_on_end = c;
    s->route->going_on_end = &c->going_next;
    /* Also schedule the client's processing at the end of this event loop iteration,
     * which resumes reading from the socket if reading was paused. */
    client_ctx_touch(s, c);
}
