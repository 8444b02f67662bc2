/* SPDX-License-Identifier: Apache-2.0 */
/* Collects outgoing messages and hands each connection's output to the host. The messages
 * of one event loop iteration share a BATCH frame, unless they have to wait in a send
 * queue (send_queue.h). */
#include "peer/peer_state.h"

enum {
    PEER_OUT_MAX = 64 << 20,
    /* An empty output buffer keeps at most 1/OUT_BUFFER_MEMORY_DIVISOR of the memory limit. */
    OUT_BUFFER_MEMORY_DIVISOR = 32,
    BATCH_BYTES = 256 * 1024, /* A batch is sent once it exceeds this size. */
};
static_assert(BATCH_BYTES + PIECE_BYTES_MAX <= COMPRESSION_BODY_MAX, "a batch must fit");

struct frame peer_frame_header(const struct server *s, const struct peer_conn *c,
                               enum frame_kind kind)
{
    /* A member that sends a probe hides its identity, so that the probed server does not
     * use the connection for messages. */
    if (c->probe != NULL) return (struct frame){.kind = kind, .incarnation = s->incarnation};
    return (struct frame){
        .kind = kind,
        .cluster = s->identity.cluster,
        .from = s->identity.server,
        .to = c->id,
        .incarnation = s->incarnation,
    };
}

size_t peer_frame_begin(const struct server *s, const struct peer_conn *c, enum frame_kind kind,
                        struct buf *out)
{
    const struct frame head = peer_frame_header(s, c, kind);

    return frame_begin(out, &head);
}

void peer_send_empty_batch(struct server *s, struct peer_conn *c)
{
    frame_end(&c->out, peer_frame_begin(s, c, FRAME_BATCH, &c->out));
}

void peer_flush_batch(struct server *s, struct peer *p)
{
    if (p->batch.len == 0) return;
    transmit_batch(s, p->send_conn, buf_bytes(&p->batch));
    p->batch.len = 0;
}

/* ---- outgoing messages ---- */

struct buf *peer_message_begin(struct server *s, struct server_id to, struct group_id group,
                               enum message_kind kind)
{
    struct peer *p = peer_find(s, to);
    if (p == NULL || p->send_conn == NULL) return NULL;
    if (p->send_conn->out.len > PEER_OUT_MAX) return NULL;
    /* Raft limits its own data, and its heartbeats must not be dropped. */
    if (p->send_conn->queues.unsent.small_bytes > PEER_OUT_MAX && kind != MESSAGE_RAFT &&
        send_queue_has_messages(&p->send_conn->queues, group, kind))
        return NULL;
    if (kind == MESSAGE_FORWARD) p->forwarded_at = s->now;
    peer_conn_activate(s, p->send_conn);
    p->message_start = message_begin(&p->batch, group, kind);
    return &p->batch;
}

void peer_message_end(struct server *s, struct server_id to)
{
    struct peer *p = peer_find(s, to);
    message_end(&p->batch, p->message_start);
    send_queues_enqueue_if_blocked(s, p, p->message_start, NULL);
    if (p->batch.len > BATCH_BYTES) peer_flush_batch(s, p);
}

void peer_message_end_urgent(struct server *s, struct server_id to)
{
    struct peer *p = peer_find(s, to);
    check(p->batch.len - p->message_start <= PIECE_BYTES_MAX);
    message_end(&p->batch, p->message_start);
    if (p->batch.len > BATCH_BYTES) peer_flush_batch(s, p);
}

void peer_message_end_with_external(struct server *s, struct server_id to,
                                    const struct external_section *external)
{
    struct peer *p = peer_find(s, to);
    message_end_with_extra(&p->batch, p->message_start, external->len);
    send_queues_enqueue_if_blocked(s, p, p->message_start, external);
}

struct peer_unsent peer_unsent_bytes(const struct server *s, struct server_id id)
{
    const struct peer *p = peer_find(s, id);

    if (p == NULL || p->send_conn == NULL) return (struct peer_unsent){0};
    struct peer_unsent unsent = p->send_conn->queues.unsent;
    unsent.small_bytes += p->send_conn->out.len + p->batch.len;
    return unsent;
}

/* ---- output ---- */

static void conn_flush(struct server *s, struct peer_conn *c, bool more)
{
    if (c->is_sending || c->out.len == 0 || c->state == PEER_DIALING) return;
    struct server_action *a = server_add_action(s, SERVER_SEND);
    a->conn = c->conn;
    a->bytes = buf_bytes(&c->out);
    a->has_more = more;
    c->is_sending = true;
}

void peer_on_sent(struct server *s, struct conn_id conn, size_t sent_bytes)
{
    struct peer_conn *c = peer_conn_find(s, conn);
    if (c == NULL) return;
    const bool all = sent_bytes == c->out.len;
    c->carried_bytes += sent_bytes;
    buf_remove_prefix(&c->out, sent_bytes);
    if (!all) return;
    c->is_sending = false;
    if (s->mem->limit != 0 && c->out.cap > s->mem->limit / OUT_BUFFER_MEMORY_DIVISOR)
        buf_free(&c->out);
}

void peer_on_writable(struct server *s, struct conn_id conn)
{
    struct peer_conn *c = peer_conn_find(s, conn);
    if (c == NULL) return;
    c->is_sending = false;
    peer_conn_activate(s, c);
}

void peers_request_wake(struct server *s, struct instant at)
{
    if (at.ns != 0 && (s->peer->wake_at.ns == 0 || at.ns < s->peer->wake_at.ns))
        s->peer->wake_at = at;
}

/* Writes this iteration's frames to the output of `c`. Returns true if more can be written
 * once the host has sent them. */
static bool write_frames(struct server *s, struct peer_conn *c)
{
    struct peer *p = c->id.v != 0 ? peer_find(s, c->id) : NULL;

    transmit_begin_flush(s, c);
    if (p != NULL && p->send_conn == c && p->batch.len > 0) {
        if (transmit_delays_batch(s, c, p->batch.len))
            peers_request_wake(s, c->transmit.batch_at);
        else
            peer_flush_batch(s, p);
    }
    ping_if_due(s, c);
    if (c->must_reply_to_heartbeat && c->state == PEER_UP) peer_send_empty_batch(s, c);
    c->must_reply_to_heartbeat = false;
    const bool more = send_queues_serve(s, c);
    transmit_end_flush(s, c);
    if (c->transmit.has_window) peers_request_wake(s, window_wake_at(c->transmit.window, s->now));
    return more;
}

/* Returns whether a connection that was just flushed may have more to send, although
 * nothing is queued for it or received on it. */
static bool should_stay_active(const struct server *s, const struct peer_conn *c)
{
    const struct transmit *t = &c->transmit;

    return peer_conn_is_tunnel(c) || send_queues_have_messages(&c->queues) ||
           s->now.ns < t->batch_at.ns ||
           (t->has_window && window_wake_at(t->window, s->now).ns != 0);
}

void peers_flush(struct server *s, bool tunnels)
{
    struct peer_conn *broken = NULL;

    for (struct peer_conn *c = s->peer->active_first, *next; c != NULL; c = next) {
        next = c->active_next;
        if (peer_conn_is_tunnel(c) != tunnels) continue;
        s->peer->n_conn_visits++;
        const bool more = write_frames(s, c);
        if (tunnels)
            relay_flush(s, c);
        else
            conn_flush(s, c, more);
        if (send_queues_have_corrupt_value(&c->queues)) broken = c;
        if (!should_stay_active(s, c)) peer_conn_deactivate(s, c);
    }
    if (broken != NULL) peer_conn_close(s, broken, "a stored value in a reply is corrupt");
}
