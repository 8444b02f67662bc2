/* SPDX-License-Identifier: Apache-2.0 */
/* Paces the sends to subscribers, and the publishers. See fanout_pacing.h. */
#include "client/client.h"

enum {
    BUDGET_BYTES = 8 << 20,
    /* A send costs as much as copying this many bytes, whatever its size. */
    SEND_BYTES = 8 << 10,
    /* A socket accepts at most about this much at once. */
    SOCKET_BYTES = 4 << 20,
    /* Publishers stay paused while more output than this awaits the host. */
    AWAITING_MAX_BYTES = BUDGET_BYTES / 8,
    /* Publishers continue after this time even if the subscribers still have output,
     * because messages from other servers may never let the output end. */
    PAUSE_MAX_MS = 5000,
};

void pacing_published(struct server *s, struct client *c)
{
    struct client_memory *m = &s->route->memory;
    struct pacing *all = &s->client->pacing;

    c->pacing.pushed_bytes += m->pushed_bytes;
    m->pushed_bytes = 0;
    if (!pacing_pauses(c)) return;
    if (all->publishers.first == NULL) all->paused_at = s->now;
    dlist_append(&all->publishers, &c->pacing.paused);
    c->client_ctx.is_backpressured = true;
}

bool pacing_pauses(const struct client *c)
{
    return c->pacing.pushed_bytes >= BUDGET_BYTES;
}

bool pacing_may_send(struct server *s, struct client *c)
{
    struct pacing *all = &s->client->pacing;

    if (all->spent_bytes < BUDGET_BYTES) return true;
    dlist_append(&all->subscribers, &c->pacing.queued);
    return false;
}

void pacing_sent(struct server *s, size_t bytes, bool more)
{
    s->client->pacing.spent_bytes += SEND_BYTES + (bytes < SOCKET_BYTES ? bytes : SOCKET_BYTES);
    s->client->pacing.has_more |= more;
}

void pacing_await_host(struct server *s, struct client *c)
{
    const uint64_t bytes = client_unsent_bytes(&c->client_ctx);

    s->client->pacing.awaiting_bytes += bytes - c->pacing.awaiting_bytes;
    c->pacing.awaiting_bytes = bytes;
}

void pacing_host_reported(struct server *s, struct client *c)
{
    struct pacing *all = &s->client->pacing;

    all->awaiting_bytes -= c->pacing.awaiting_bytes;
    c->pacing.awaiting_bytes = 0;
    /* Touching a publisher causes another iteration, which may resume the publishers. */
    if (all->publishers.first != NULL)
        client_schedule_flush(
            s, &CONTAINER_OF(all->publishers.first, struct client, pacing.paused)->client_ctx);
}

void pacing_begin_sends(struct server *s)
{
    struct pacing *all = &s->client->pacing;

    all->spent_bytes = 0;
    all->has_more = false;
    while (all->subscribers.first != NULL && all->spent_bytes < BUDGET_BYTES) {
        struct client *c = CONTAINER_OF(all->subscribers.first, struct client, pacing.queued);
        dlist_remove(&all->subscribers, &c->pacing.queued);
        /* A client that is about to be closed must not begin a send. */
        if (c->steps == NULL) buffers_check(s, c);
        if (!c->dropped && !c->disconnected) client_flush(s, c);
    }
}

bool pacing_end_sends(struct server *s)
{
    struct pacing *all = &s->client->pacing;
    const bool is_sending = all->subscribers.first != NULL;

    if (all->publishers.first == NULL) return is_sending;
    if (s->now.ns < all->paused_at.ns + PAUSE_MAX_MS * NS_PER_MS) {
        if (is_sending || all->has_more) return true;
        if (all->awaiting_bytes > AWAITING_MAX_BYTES) return false;
    }
    while (all->publishers.first != NULL) {
        struct client *c = CONTAINER_OF(all->publishers.first, struct client, pacing.paused);
        dlist_remove(&all->publishers, &c->pacing.paused);
        c->pacing.pushed_bytes = 0;
        client_schedule_flush(s, &c->client_ctx);
    }
    return true;
}

void pacing_leave(struct server *s, struct client *c)
{
    dlist_remove(&s->client->pacing.subscribers, &c->pacing.queued);
    dlist_remove(&s->client->pacing.publishers, &c->pacing.paused);
    if (c->pacing.awaiting_bytes > 0) pacing_host_reported(s, c);
}
