/* SPDX-License-Identifier: Apache-2.0 */
/* Collects the pub/sub messages of the request being evaluated, and creates a group's state. */
#include "route/route.h"

const struct pubsub_outbox *route_reset_outbox(struct server *s)
{
    s->route->pubsub_messages.len = 0;
    return &s->route->outbox;
}

void route_publish_outbox(struct server *s)
{
    enum { RETAINED_BYTES_MAX = 64 << 10 };
    struct buf *messages = &s->route->pubsub_messages;

    if (messages->len == 0) return;
    s->route->publish(s, buf_bytes(messages));
    messages->len = 0;
    if (messages->cap > RETAINED_BYTES_MAX) buf_free(messages);
}

void route_group_init(struct route_group *r, struct mem *mem)
{
    r->wait_lists = hmap_new(mem);
    r->awaiting_end = &r->awaiting;
    r->request_queues_end = &r->request_queues;
}
