/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the client connection that sim_conn.h describes. */
#include "sim/workloads/sim_conn.h"

enum { REPLY_TIMEOUT_MS = 15000, CONNECT_TIMEOUT_MS = 3000 };

void sim_conn_send(struct sim_conn *c, const char *text)
{
    const size_t sent = net_send(&c->world->net, c->stream, 0, bytes_of_str(text));

    /* Only requests with long names are larger than the simulated TCP send window. */
    check(sent == strlen(text) || c->world->plan->long_names);
    if (text[sent] != 0) net_send_all(&c->world->net, c->stream, bytes_of_str(text + sent));
    c->sent_ns = c->world->time.now_ns;
}

void sim_conn_disconnect(struct sim_conn *c)
{
    c->on_disconnect(c->ctx);
    c->in.len = 0;
    if (c->stream != NULL && c->is_connected) net_close(&c->world->net, c->stream, 0);
    c->stream = NULL;
    c->is_connected = c->is_reading_paused = false;
}

void sim_conn_select_next_server(struct sim_conn *c)
{
    c->target = (c->target + 1) % c->world->plan->machines;
}

static void deliver_raw_replies(struct sim_conn *c)
{
    while (c->in.len > 0) {
        struct cursor in = cursor_of(buf_bytes(&c->in));
        struct bytes reply;

        if (!reply_read_any(&in, &reply)) return;
        c->on_raw_reply(c->ctx, reply);
        if (c->stream != NULL) buf_remove_prefix(&c->in, reply.len);
    }
}

static void read_replies(struct sim_conn *c)
{
    struct parsed_reply a;
    struct buf *arrived = net_receive_buffer(c->stream, 0);

    buf_put(&c->in, arrived->at, arrived->len);
    net_consume_received(&c->world->net, c->stream, 0, arrived->len);
    if (c->on_raw_reply != NULL) {
        deliver_raw_replies(c);
        return;
    }
    while (c->stream != NULL && parse_reply(buf_bytes(&c->in), &a) == PARSED_COMPLETE) {
        c->on_parsed_reply(c->ctx, &a);
        if (c->stream != NULL) buf_remove_prefix(&c->in, a.used_bytes);
    }
}

void sim_conn_resume_reading(struct sim_conn *c)
{
    c->is_reading_paused = false;
    read_replies(c);
}

void sim_conn_on_net_event(struct sim_conn *c, struct net_stream *s, enum input_kind kind)
{
    /* The event is for an old connection, which the client abandoned while connecting. */
    if (c->stream != s) {
        if (kind == INPUT_OPEN) net_close(&c->world->net, s, 0);
        return;
    }
    if (c->on_net_event != NULL) {
        c->on_net_event(c, kind);
        return;
    }
    switch (kind) {
    case INPUT_OPEN: c->is_connected = true; break;
    case INPUT_READ:
        if (!c->is_reading_paused) read_replies(c);
        break;
    case INPUT_CLOSED:
        read_replies(c);
        sim_conn_disconnect(c);
        break;
    case INPUT_DIAL_FAILED:
        sim_conn_select_next_server(c);
        sim_conn_disconnect(c);
        break;
    case INPUT_WRITABLE: break;
    case INPUT_WAL_DONE:
    case INPUT_FETCH_DONE:
    case INPUT_JOB_DONE:
    case INPUT_ROLLBACK_DONE: check(false); break;
    }
}

struct sim_conn sim_conn_new(struct world *w, uint32_t node, uint32_t target,
                             void (*on_disconnect)(void *ctx), void *ctx)
{
    return (struct sim_conn){.world = w,
                             .node = node,
                             .target = target,
                             .in = buf_new(&w->mem),
                             .on_disconnect = on_disconnect,
                             .ctx = ctx};
}

void sim_conn_init(struct sim_conn *c, struct world *w,
                   void (*on_raw_reply)(void *ctx, struct bytes reply),
                   void (*on_disconnect)(void *ctx), void *ctx)
{
    const uint32_t target = w->n_attached_callers++ % w->plan->machines;

    *c = sim_conn_new(w, ATTACHED_NODE, target, on_disconnect, ctx);
    c->on_raw_reply = on_raw_reply;
}

bool sim_conn_ensure_connected(struct sim_conn *c, bool is_waiting)
{
    struct world *w = c->world;
    const uint64_t timeout_ns =
        (c->is_connected ? REPLY_TIMEOUT_MS + c->extra_timeout_ms : CONNECT_TIMEOUT_MS) * NS_PER_MS;

    if (c->stream != NULL && (!c->is_connected || is_waiting) &&
        w->time.now_ns > c->sent_ns + timeout_ns) {
        sim_conn_select_next_server(c);
        sim_conn_disconnect(c);
    }
    if (c->stream != NULL) return c->is_connected;
    c->sent_ns = w->time.now_ns;
    c->stream = net_dial(&w->net, c->node, 0, (struct conn_id){++c->n_conns}, c->target, false);
    c->stream->caller = c;
    return false;
}
