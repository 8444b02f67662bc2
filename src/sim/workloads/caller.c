/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the client connection that caller.h describes. */
#include "sim/workloads/caller.h"

enum { PATIENCE_MS = 15000, DIAL_MS = 3000 };

void caller_ask(struct caller_permissions *c, const char *text)
{
    const size_t sent = net_send(&c->world->net, c->stream, 0, bytes_of_str(text));

    /* net_send() must accept the whole request, because requests are smaller than the
     * simulated TCP send window. */
    check(sent == strlen(text));
    c->asked_ns = c->world->time.now_ns;
}

void caller_give_up(struct caller_permissions *c)
{
    c->gone(c->ctx);
    c->in.len = 0;
    if (c->stream != NULL && c->up) net_close(&c->world->net, c->stream, 0);
    c->stream = NULL;
    c->up = c->stalls = false;
}

void caller_next(struct caller_permissions *c)
{
    c->target = (c->target + 1) % c->world->plan->machines;
}

static void take_replies(struct caller_permissions *c)
{
    while (c->in.len > 0) {
        struct cursor in = cursor_of(buf_bytes(&c->in));
        struct bytes reply;

        if (!reply_read_any(&in, &reply)) return;
        c->replied(c->ctx, reply);
        if (c->stream != NULL) buf_remove_prefix(&c->in, reply.len);
    }
}

static void take_bytes(struct caller_permissions *c)
{
    struct parsed_reply a;
    struct buf *arrived = net_readable(c->stream, 0);

    buf_put(&c->in, arrived->at, arrived->len);
    net_took(&c->world->net, c->stream, 0, arrived->len);
    if (c->replied != NULL) {
        take_replies(c);
        return;
    }
    while (c->stream != NULL && parse_reply(buf_bytes(&c->in), &a) == PARSED_WHOLE) {
        c->answered(c->ctx, &a);
        if (c->stream != NULL) buf_remove_prefix(&c->in, a.used);
    }
}

void caller_resume(struct caller_permissions *c)
{
    c->stalls = false;
    take_bytes(c);
}

void caller_stream(struct caller_permissions *c, struct net_stream *s, enum input_kind kind)
{
    /* The event is for an old connection, which the client abandoned while connecting. */
    if (c->stream != s) {
        if (kind == INPUT_OPEN) net_close(&c->world->net, s, 0);
        return;
    }
    switch (kind) {
    case INPUT_OPEN: c->up = true; break;
    case INPUT_READ:
        if (!c->stalls) take_bytes(c);
        break;
    case INPUT_CLOSED:
        take_bytes(c);
        caller_give_up(c);
        break;
    case INPUT_DIAL_FAILED:
        caller_next(c);
        caller_give_up(c);
        break;
    case INPUT_WRITABLE: break;
    case INPUT_WAL_DONE:
    case INPUT_FETCH_DONE:
    case INPUT_JOB_DONE:
    case INPUT_ROLLBACK_DONE: check(false); break;
    }
}

void caller_attach(struct caller_permissions *c, struct world *w)
{
    *c = (struct caller_permissions){.world = w,
                                     .node = ATTACHED_NODE,
                                     .target = w->n_attached_callers++ % w->plan->machines,
                                     .in = buf_new(&w->mem)};
}

bool caller_tick(struct caller_permissions *c, bool waits)
{
    struct world *w = c->world;
    const uint64_t most_ns = (c->up ? PATIENCE_MS : DIAL_MS) * NS_PER_MS;

    if (c->stream != NULL && (!c->up || waits) && w->time.now_ns > c->asked_ns + most_ns) {
        caller_next(c);
        caller_give_up(c);
    }
    if (c->stream != NULL) return c->up;
    c->asked_ns = w->time.now_ns;
    c->stream = net_dial(&w->net, c->node, 0, (struct conn_id){++c->conns}, c->target, false);
    c->stream->caller = c;
    return false;
}
