/* SPDX-License-Identifier: Apache-2.0 */
/* Schedules a client for flushing output and for parsing more input. pending_reply.h
 * defines struct client_ctx. */
#include "route/route.h"

void client_schedule_flush(struct server *s, struct client_ctx *c)
{
    if (c->needs_flush || c->is_disconnected) return;
    c->needs_flush = true;
    c->flush_next = NULL;
    if (s->route->clients_to_flush == NULL)
        s->route->clients_to_flush_end = &s->route->clients_to_flush;
    *s->route->clients_to_flush_end = c;
    s->route->clients_to_flush_end = &c->flush_next;
}

void client_schedule_parse(struct server *s, struct client_ctx *c)
{
    if (c->needs_parse || c->is_disconnected) return;
    c->needs_parse = true;
    c->parse_next = NULL;
    if (s->route->clients_to_parse == NULL)
        s->route->clients_to_parse_end = &s->route->clients_to_parse;
    *s->route->clients_to_parse_end = c;
    s->route->clients_to_parse_end = &c->parse_next;
    /* Also schedule the client's processing at the end of this event loop iteration,
     * which resumes reading from the socket if reading was paused. */
    client_schedule_flush(s, c);
}
