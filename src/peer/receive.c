/* SPDX-License-Identifier: Apache-2.0 */
/* Parses and decompresses incoming frames, reassembles messages from PIECE frames, and
 * dispatches each message to the handler for its kind. */
#include "peer/events.h"
#include "peer/peer_state.h"
#include "peer/tls_failure.h"
#include "replication/raft/raft.h"
#include "shard/shard.h"
#include "wire/tls_hello.h"

/* Maximum size of a message that is reassembled from pieces. A request can hold two
 * values of maximum size (client-query-buffer-limit). The extra 32 MiB are for the
 * request's encoding. */
#define LARGE_MESSAGE_BYTES_MAX (2 * VALUE_MAX + (UINT64_C(32) << 20))
static_assert(LARGE_MESSAGE_BYTES_MAX > REPLY_BYTES_MAX + (UINT64_C(128) << 20),
              "the largest reply plus one error per command of an EXEC must fit");

/* A few bytes can decompress to megabytes. So an event loop iteration defers the further
 * compressed frames once it has decompressed this much. */
enum { DECOMPRESS_BYTES_MAX = 4 << 20 };

/* ---- incoming messages ---- */

static bool on_raft_message(struct server *s, struct peer_conn *c, const struct message *m,
                            struct block *block)
{
    struct raft_msg msg;
    if (!raft_msg_decode(m->body, &msg, s->peer->entries, SERVER_ENTRIES_MAX)) return false;
    for (uint32_t i = 0; block != NULL && i < msg.n_entries; i++)
        if (s->peer->entries[i].payload.len >= BLOCK_BYTES_MIN) s->peer->entries[i].block = block;
    if (msg.from.v != c->id.v || msg.to.v != s->identity.server.v) return false;
    struct group_state *gs = server_group_state_find(s, m->group);
    if (group_state_replica(gs) == NULL) return true; /* The shard has no replica here. */
    if (!shard_receive_raft(gs->shard, &msg, s->now)) return false;
    idle_heartbeat_on_raft_message(s, c, gs, &msg);
    group_state_mark_dirty(s, gs);
    return true;
}

/* Handles a message that arrives before the log is open. Most messages are sent again and can
 * be dropped. A forwarded request is refused, because its sender would wait for the timeout and
 * report UNCERTAIN. */
static bool on_early_message(struct server *s, const struct peer_conn *c, const struct message *m)
{
    struct forward f;

    if (m->kind != MESSAGE_FORWARD) return true;
    if (!forward_decode(m->body, &f)) return false;
    struct buf *body = peer_message_begin(s, c->id, m->group, MESSAGE_FORWARD_REPLY);
    if (body == NULL) return true;
    forward_reply_encode(body, &(struct forward_reply){.id = f.id, .status = FORWARD_REFUSED});
    peer_message_end(s, c->id);
    return true;
}

static bool on_message(struct server *s, struct peer_conn *c, const struct message *m,
                       struct block *block)
{
    const struct peer_message message = {c->id, m->group, m->body, block};

    if (UNLIKELY(!s->wal_open)) return on_early_message(s, c, m);
    switch ((int)m->kind) {
    case MESSAGE_RAFT: return on_raft_message(s, c, m, block);
    case MESSAGE_IDLE: return idle_heartbeat_on_message(s, c, m->group, m->body);
    case MESSAGE_MOVED: return peer_on_moved_message(s, c->id, m->body);
    case MESSAGE_CLOCK: return clock_sync_on_message(s, c->id, m->body);
    case MESSAGE_RELAY: return relay_on_message(s, c, m->body);
    case MESSAGE_BACKLOG: return backlog_on_message(s, m->body);
    case MESSAGE_LINKS: return links_on_message(s, &message);
    case MESSAGE_TLS_FAILURES: return tls_failure_on_message(s, &message);
    }
    return s->peer->handlers[m->kind](s, &message);
}

void peers_register_handler(struct server *s, enum message_kind kind, peer_message_fn *handler)
{
    s->peer->handlers[kind] = handler;
}

/* Dispatches the messages in `body`. If `block` is not NULL, the block contains `body`,
 * and large entries reference the block instead of being copied. Returns false if the
 * connection was closed. */
static bool on_batch(struct server *s, struct peer_conn *c, struct bytes body, struct block *block)
{
    struct cursor in = cursor_of(body);
    struct message m;
    enum message_result got;
    do
        got = message_decode(&in, &m);
    while (got == MESSAGE_OK && on_message(s, c, &m, block));
    if (got == MESSAGE_END) return true;
    return peer_refuse(s, c, "malformed message");
}

static bool on_piece(struct server *s, struct peer_conn *c, struct bytes body)
{
    struct piece p;
    if (!piece_decode(body, &p) || p.total > LARGE_MESSAGE_BYTES_MAX)
        return peer_refuse(s, c, "malformed piece");
    struct partial_message *m = &c->partial[p.stream % 2];
    if (p.offset == 0) {
        m->bytes.len = 0;
        m->stream = p.stream;
        m->total_bytes = p.total;
        buf_reserve(&m->bytes, p.total);
    }
    if (p.stream != m->stream || p.offset != m->bytes.len || p.total != m->total_bytes)
        /* An earlier piece of this message was missed. Drop this piece too, which is safe
         * because senders must tolerate the loss of any message. */
        return true;
    buf_put(&m->bytes, p.bytes.at, p.bytes.len);
    if (m->bytes.len < p.total) return true;
    struct block *complete = block_from_buf(&m->bytes);
    m->stream = m->total_bytes = 0;
    const bool is_open = on_batch(s, c, buf_bytes(&complete->bytes), complete);
    block_unref(complete);
    return is_open;
}

/* Replaces the FRAME_COMPRESSED `f` with the original frame. Returns NULL, or else the
 * reason to close the connection. */
static const char *decompress_frame(struct server *s, struct peer_conn *c, struct frame *f)
{
    if (c->id.v == 0 || peer_conn_is_tunnel(c)) return "unexpected compressed frame";
    if (c->decompressor == NULL) c->decompressor = decompressor_new(s->mem);
    const char *error = decompressor_decompress(c->decompressor, f, &s->peer->decompressed);
    s->peer->decompressed_bytes += f->body.len;
    return error;
}

/* Handles a BATCH, PIECE or COMPRESSED frame. Returns false if the connection was
 * closed. */
static bool on_data_frame(struct server *s, struct peer_conn *c, const struct frame *received)
{
    struct frame f = *received;
    struct peer *p = c->id.v == 0 ? NULL : peer_find(s, c->id);
    const char *error = f.kind == FRAME_COMPRESSED ? decompress_frame(s, c, &f) : NULL;

    if (error != NULL) return peer_refuse(s, c, error);
    if (p != NULL) p->traffic[PEER_RECEIVED] += FRAME_HEADER_BYTES + received->body.len;
    if (p != NULL) p->traffic[PEER_RECEIVED_UNCOMPRESSED] += FRAME_HEADER_BYTES + f.body.len;
    if (c->id.v == 0) return true;
    if (c->awaits_fallback) peer_notify_fallback(s, c);
    return f.kind == FRAME_BATCH ? on_batch(s, c, f.body, NULL) : on_piece(s, c, f.body);
}

static bool on_frame(struct server *s, struct peer_conn *c, const struct frame *f)
{
    if (c->probe != NULL) return probe_on_frame(s, c, f);
    if (f->kind == FRAME_REFUSED) return peer_on_refused(s, c, f);
    if (peer_conn_is_tunnel(c) && f->from.v != c->tunnel.remote.v)
        return peer_refuse(s, c, "the frame is not from the other end of the tunnel");
    /* Busy notices and keepalives do not show that the sender's event loop works. A busy notice
     * counts as contact with the sender for a limited time, which busy.c decides. */
    const bool is_notice = f->kind == FRAME_BUSY || f->kind == FRAME_KEEPALIVE;
    if (!is_notice) c->last_contact = s->now;
    if (c->has_hello) {
        if (f->from.v != c->id.v || f->incarnation.v != c->incarnation.v ||
            (f->cluster.v != s->identity.cluster.v && f->cluster.v != 0 &&
             s->identity.cluster.v != 0 && !c->is_foreign_claim))
            return peer_refuse(s, c,
                               "the frame is from a different sender, cluster or incarnation");
        struct peer *p = c->id.v == 0 || is_notice ? NULL : peer_find(s, c->id);
        if (p != NULL) p->last_contact = s->now;
        if (p != NULL) p->busy_since.ns = 0;
        if (p != NULL && c->state == PEER_UP) p->last_reply_at = s->now;
    }
    if (f->kind == FRAME_HELLO) return peer_on_hello(s, c, f);
    if (f->kind == FRAME_PROOF) return peer_on_proof(s, c, f);
    if (c->state != PEER_UP)
        return peer_refuse(s, c, "received a message before the handshake was complete");
    if (f->kind == FRAME_KEEPALIVE)
        return keepalive_on_frame(s, c, f->body) || peer_refuse(s, c, "malformed keepalive");
    if (f->kind == FRAME_BUSY)
        return c->id.v == 0 || busy_on_notice(s, c, f->body) ||
               peer_refuse(s, c, "malformed busy notice");
    if (f->kind == FRAME_PING) return ping_on_frame(s, c, f->body);
    if (f->kind == FRAME_MARK || f->kind == FRAME_RECEIPT)
        return transmit_on_mark_or_receipt(s, c, f) ||
               peer_refuse(s, c, "malformed mark or receipt");
    if (f->kind == FRAME_JOIN) return peer_on_join_request(s, c, f);
    if (f->kind == FRAME_PROBE) return probe_on_request(s, c, f);
    if (f->kind == FRAME_JOINED) return peer_on_join_reply(s, c, f);
    if (f->kind == FRAME_BATCH && f->body.len == 0) {
        ping_on_empty_batch(s, c);
        return true;
    }
    return on_data_frame(s, c, f);
}

uint8_t *server_peer_read_buffer(struct server *s, struct conn_id conn, size_t *capacity)
{
    struct peer_conn *c = peer_conn_find(s, conn);
    if (c == NULL) {
        *capacity = PEER_DISCARD_BYTES;
        return s->peer->discard_buf;
    }
    buf_reserve(&c->in, c->read_bytes);
    *capacity = c->in.cap - c->in.len;
    return c->in.at + c->in.len;
}

void server_peer_received(struct server *s, struct conn_id conn, size_t len)
{
    struct peer_conn *c = peer_conn_find(s, conn);
    if (c == NULL) return;
    /* Most connections of a large cluster carry only pings, and keep a small buffer. */
    if (len >= c->read_bytes && c->read_bytes < PEER_READ_MAX_BYTES) c->read_bytes *= 8;
    c->carried_bytes += len;
    c->received_at = s->now;
    buf_extend(&c->in, len);
    if (!c->is_deferred) peer_conn_handle_frames(s, c);
}

void peer_conn_handle_frames(struct server *s, struct peer_conn *c)
{
    size_t at = 0;

    peer_conn_activate(s, c);
    for (;;) {
        struct frame f;
        size_t used, want;
        const struct bytes left = {c->in.at + at, c->in.len - at};
        const enum frame_result got = frame_decode(left, &used, &want, &f);
        if (got == FRAME_INCOMPLETE) break;
        if (got != FRAME_OK) {
            if (!c->has_hello) peer_report_no_handshake(s, c);
            peer_refuse(s, c,
                        !c->has_hello && tls_is_hello(left)
                            ? "received a TLS handshake, but tls-peers is off"
                            : frame_result_text(got));
            return;
        }
        if (f.kind == FRAME_COMPRESSED && !peer_conn_is_tunnel(c) &&
            s->peer->decompressed_bytes >= DECOMPRESS_BYTES_MAX) {
            c->is_deferred = s->peer->any_deferred = true;
            break;
        }
        if (!on_frame(s, c, &f)) return; /* The connection was closed and freed. */
        at += used;
    }
    buf_remove_prefix(&c->in, at);
}

/* ---- deferred frames ---- */

/* Returns the connection with deferred frames that has waited longest, or NULL. */
static struct peer_conn *next_deferred_conn(const struct server *s)
{
    struct peer_conn *next = NULL;
    struct peer_conn *c;

    for (uint64_t at = 0; (c = hmap_next_value(&s->peer->conns, &at)) != NULL;)
        if (c->is_deferred && (next == NULL || c->last_contact.ns < next->last_contact.ns))
            next = c;
    return next;
}

void peers_receive_deferred(struct server *s)
{
    while (s->peer->any_deferred && s->peer->decompressed_bytes < DECOMPRESS_BYTES_MAX) {
        struct peer_conn *c = next_deferred_conn(s);
        if (c == NULL) return;
        c->is_deferred = false;
        peer_conn_handle_frames(s, c);
    }
}

void receive_end_iteration(struct server *s)
{
    struct peer_conn *c;

    s->peer->decompressed_bytes = 0;
    if (!s->peer->any_deferred) return;
    s->peer->any_deferred = false;
    for (uint64_t at = 0; (c = hmap_next_value(&s->peer->conns, &at)) != NULL;) {
        s->peer->any_deferred |= c->is_deferred;
        if (c->is_paused == c->is_deferred) continue;
        c->is_paused = c->is_deferred;
        server_add_action(s, c->is_paused ? SERVER_PAUSE : SERVER_RESUME)->conn = c->conn;
    }
    if (s->peer->any_deferred) peers_request_wake(s, s->now);
}
