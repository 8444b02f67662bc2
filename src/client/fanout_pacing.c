/* SPDX-License-Identifier: Apache-2.0 */
/* Paces the sends to subscribers, and the publishers. See fanout_pacing.h. */
#include "client/client.h"

enum {
    SEND_BUDGET_BYTES = 8 << 20,
    /* The fixed cost of one send, as the number of bytes that could be copied in that time. */
    SEND_OVERHEAD_BYTES = 8 << 10,
    /* A socket accepts at most about this much at once. */
    SOCKET_BUFFER_BYTES = 4 << 20,
    /* Publishers stay paused while more than this many bytes are in sends whose result the host has
     * not reported. */
    AWAITING_MAX_BYTES = SEND_BUDGET_BYTES / 8,
    /* Publishers resume after this time even if the subscribers still have unsent output, because
     * messages from other servers may keep adding output forever. */
    PAUSE_MAX_MS = 5000,
};

void pacing_charge_publisher(struct server *s, struct client *c)
{
    struct client_memory *m = &s->route->memory;
    struct pubsub_pacing *pacing = &s->client->pacing;

    c->pacing.pushed_bytes += m->pushed_bytes;
    m->pushed_bytes = 0;
    if (!pacing_is_publisher_paused(c)) return;
    if (pacing->publishers.first == NULL) pacing->paused_at = s->now;
    dlist_append(&pacing->publishers, &c->pacing.publisher_link);
    c->client_ctx.is_backpressured = true;
}

bool pacing_is_publisher_paused(const struct client *c)
{
    return c->pacing.pushed_bytes >= SEND_BUDGET_BYTES;
}

bool pacing_may_send(struct server *s, struct client *c)
{
    struct pubsub_pacing *pacing = &s->client->pacing;

    if (pacing->spent_bytes < SEND_BUDGET_BYTES) return true;
    dlist_append(&pacing->subscribers, &c->pacing.subscriber_link);
    return false;
}

void pacing_charge_send(struct server *s, size_t bytes, bool more)
{
    s->client->pacing.spent_bytes += SEND_OVERHEAD_BYTES +
                                     (bytes < SOCKET_BUFFER_BYTES ? bytes : SOCKET_BUFFER_BYTES);
    s->client->pacing.has_more |= more;
}

void pacing_await_send_result(struct server *s, struct client *c)
{
    const uint64_t bytes = client_unsent_bytes(&c->client_ctx);

    s->client->pacing.awaiting_bytes += bytes - c->pacing.awaiting_bytes;
    c->pacing.awaiting_bytes = bytes;
}

void pacing_on_send_result(struct server *s, struct client *c)
{
    struct pubsub_pacing *pacing = &s->client->pacing;

    pacing->awaiting_bytes -= c->pacing.awaiting_bytes;
    c->pacing.awaiting_bytes = 0;
    /* Schedule a flush of a paused publisher to force another event loop iteration, which may
     * resume the publishers. */
    if (pacing->publishers.first != NULL)
        client_schedule_flush(
            s, &CONTAINER_OF(pacing->publishers.first, struct client, pacing.publisher_link)
                    ->client_ctx);
}

void pacing_begin_sends(struct server *s)
{
    struct pubsub_pacing *pacing = &s->client->pacing;

    pacing->spent_bytes = 0;
    pacing->has_more = false;
    while (pacing->subscribers.first != NULL && pacing->spent_bytes < SEND_BUDGET_BYTES) {
        struct client *c = CONTAINER_OF(pacing->subscribers.first, struct client,
                                        pacing.subscriber_link);
        dlist_remove(&pacing->subscribers, &c->pacing.subscriber_link);
        /* Check the buffer limits first, because a client that is about to be closed must not begin
         * a send. */
        if (c->exec_steps == NULL) buffers_check_client_limits(s, c);
        if (!c->close_asap && !c->disconnected_during_exec) client_send_replies(s, c);
    }
}

bool pacing_end_sends(struct server *s)
{
    struct pubsub_pacing *pacing = &s->client->pacing;
    const bool is_sending = pacing->subscribers.first != NULL;

    if (pacing->publishers.first == NULL) return is_sending;
    if (s->now.ns < pacing->paused_at.ns + PAUSE_MAX_MS * NS_PER_MS) {
        if (is_sending || pacing->has_more) return true;
        if (pacing->awaiting_bytes > AWAITING_MAX_BYTES) return false;
    }
    while (pacing->publishers.first != NULL) {
        struct client *c = CONTAINER_OF(pacing->publishers.first, struct client,
                                        pacing.publisher_link);
        dlist_remove(&pacing->publishers, &c->pacing.publisher_link);
        c->pacing.pushed_bytes = 0;
        client_schedule_flush(s, &c->client_ctx);
    }
    return true;
}

void pacing_on_disconnect(struct server *s, struct client *c)
{
    dlist_remove(&s->client->pacing.subscribers, &c->pacing.subscriber_link);
    dlist_remove(&s->client->pacing.publishers, &c->pacing.publisher_link);
    if (c->pacing.awaiting_bytes > 0) pacing_on_send_result(s, c);
}
