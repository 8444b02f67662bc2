/* SPDX-License-Identifier: Apache-2.0 */
/* Packs outgoing messages into frames. The small messages of one event loop iteration
 * share a BATCH frame. A large message is sent as a series of PIECE frames, so that it
 * does not delay the small ones. */
#include "peer/peer_state.h"

enum {
    PEER_OUT_MAX = 64 << 20,
    /* An empty output buffer keeps at most 1/KEPT_PART of the memory limit. */
    KEPT_PART = 32,
    BATCH_FRAME_BYTES = 512 * 1024,
    /* Pieces of large messages are added to a connection's output only below this size,
     * because a heartbeat waits for all output before it. */
    PIECES_AHEAD_BYTES = 2 * PIECE_BYTES,
    MESSAGE_HEAD = 9, /* Message header size: u32 length, u32 group, u8 kind. */
};

void peer_bulk_free(struct server *s, struct bulk *b)
{
    buf_free(&b->bytes);
    far_drop(&b->far);
    mem_free(s->mem, b, sizeof *b);
}

struct frame peer_frame_head(const struct server *s, const struct peer_conn *c,
                             enum frame_kind kind)
{
    /* A member that sends a probe hides its identity, so that the probed server does not
     * use the connection for messages. */
    if (c->probe != NULL)
        return (struct frame){.kind = kind, .incarnation = s->incarnation};
    return (struct frame){
        .kind = kind,
        .cluster = s->identity.cluster,
        .from = s->identity.server,
        .to = c->id,
        .incarnation = s->incarnation,
    };
}

void peer_send_empty_batch(struct server *s, struct peer_conn *c)
{
    const struct frame head = peer_frame_head(s, c, FRAME_BATCH);
    frame_end(&c->out, frame_begin(&c->out, &head));
}

void peer_flush_batch(struct server *s, struct peer *p)
{
    if (p->batch.len == 0) return;
    const struct frame head = peer_frame_head(s, p->way, FRAME_BATCH);
    const size_t at = frame_begin(&p->way->out, &head);
    buf_put(&p->way->out, p->batch.at, p->batch.len);
    frame_end(&p->way->out, at);
    p->batch.len = 0;
}

/* ---- outgoing messages ---- */

struct buf *peer_say(struct server *s, struct server_id to, struct group_id group,
                     enum message_kind kind, size_t *start)
{
    struct peer *p = peer_find(s, to);
    if (p == NULL || p->way == NULL) return NULL;
    if (p->way->out.len > PEER_OUT_MAX) return NULL;
    *start = message_begin(&p->batch, group, kind);
    return &p->batch;
}

bool peer_is_congested(const struct server *s, struct server_id to)
{
    const struct peer *p = peer_find(s, to);

    return p != NULL && p->way != NULL && p->way->out.len >= PEER_OUT_PAUSE_BYTES;
}

/* Moves the last message in p->batch, which begins at offset `start`, to the queue of
 * large messages that are sent in pieces. To avoid copying that message, the queue takes
 * over the buffer, and the smaller preceding messages are copied instead. */
static struct bulk *make_bulk(struct server *s, struct peer *p, size_t start)
{
    struct bulk *b = mem_zero(s->mem, sizeof *b);
    struct buf before = buf_new(s->mem);
    buf_put(&before, p->batch.at, start);
    b->bytes = p->batch;
    b->skip = start;
    b->stream = ++s->peer->next_stream;
    p->batch = before;
    *p->way->bulk_end = b;
    p->way->bulk_end = &b->next;
    return b;
}

void peer_said(struct server *s, struct server_id to, size_t start)
{
    struct peer *p = peer_find(s, to);
    message_end(&p->batch, start);
    const size_t len = p->batch.len - start;
    if (len > PIECE_BYTES) make_bulk(s, p, start);
    if (p->batch.len > BATCH_FRAME_BYTES - PIECE_BYTES - MESSAGE_HEAD)
        peer_flush_batch(s, p);
}

void peer_said_around(struct server *s, struct server_id to, size_t start,
                      const struct far *far)
{
    struct peer *p = peer_find(s, to);
    message_end_with(&p->batch, start, far->len);
    struct bulk *b = make_bulk(s, p, start);
    b->far = *far;
    block_ref(far->block);
}

struct peer_unsent peer_unsent(const struct server *s, struct server_id id, uint64_t most)
{
    const struct peer *p = peer_find(s, id);
    struct peer_unsent unsent = {0};

    if (p == NULL || p->way == NULL) return unsent;
    unsent.small_bytes = p->way->out.len + p->batch.len;
    for (const struct bulk *b = p->way->bulk; b != NULL && unsent.large_bytes <= most;
         b = b->next)
        unsent.large_bytes += b->bytes.len - b->skip + b->far.len - b->sent;
    return unsent;
}

/* Returns the next contiguous unsent bytes of a large message, as far as they are
 * loaded. */
static struct bytes bulk_next(const struct bulk *b)
{
    const struct far *far = &b->far;
    const uint64_t head = (far->block != NULL ? far->at : b->bytes.len) - b->skip;
    if (b->sent < head)
        return (struct bytes){b->bytes.at + b->skip + b->sent, head - b->sent};
    const uint64_t in = b->sent - head;
    if (far->block != NULL && in < far->len)
        return (struct bytes){far->block->bytes.at + far->from + in, far_there(far) - in};
    const uint64_t at = far->at + (in - far->len);
    return (struct bytes){b->bytes.at + at, b->bytes.len - at};
}

static void flush_bulk(struct server *s, struct peer_conn *c)
{
    while (c->bulk != NULL && c->out.len < PIECES_AHEAD_BYTES) {
        struct bulk *b = c->bulk;
        const uint64_t total = b->bytes.len - b->skip + b->far.len;
        struct bytes run = bulk_next(b);
        /* The next part of the message is a large value that is still being read from
         * disk. */
        if (run.len == 0) return;
        if (run.len > PIECE_BYTES) run.len = PIECE_BYTES;
        const struct frame head = peer_frame_head(s, c, FRAME_PIECE);
        const struct piece piece = {b->stream, b->sent, total, run};
        const size_t at = frame_begin(&c->out, &head);
        piece_encode(&c->out, &piece);
        frame_end(&c->out, at);
        b->sent += run.len;
        if (b->sent < total) continue;
        c->bulk = b->next;
        if (c->bulk == NULL) c->bulk_end = &c->bulk;
        peer_bulk_free(s, b);
    }
}

static void conn_flush(struct server *s, struct peer_conn *c)
{
    if (c->send_busy || c->out.len == 0 || c->state == PEER_DIALING) return;
    struct server_action *a = server_act(s, SERVER_SEND);
    a->conn = c->conn;
    a->bytes = buf_bytes(&c->out);
    a->more = c->bulk != NULL && bulk_next(c->bulk).len > 0;
    c->send_busy = true;
}

void peer_sent(struct server *s, struct conn_id conn, size_t taken)
{
    struct peer_conn *c = peer_conn_find(s, conn);
    if (c == NULL) return;
    const bool all = taken == c->out.len;
    buf_cut_front(&c->out, taken);
    if (!all) return;
    c->send_busy = false;
    if (s->mem->limit != 0 && c->out.cap > s->mem->limit / KEPT_PART) buf_free(&c->out);
}

void peer_writable(struct server *s, struct conn_id conn)
{
    struct peer_conn *c = peer_conn_find(s, conn);
    if (c != NULL) c->send_busy = false;
}

void peers_flush(struct server *s, bool tunnels)
{
    uint64_t at = 0, key;
    void *value;
    while (hmap_next(&s->peer->all, &at, &key, &value)) {
        struct peer *p = value;
        if (p->way != NULL) peer_flush_batch(s, p);
    }
    at = 0;
    while (hmap_next(&s->peer->conns, &at, &key, &value)) {
        struct peer_conn *c = value;
        if (peer_conn_is_tunnel(c) != tunnels) continue;
        ping_if_due(s, c);
        if (c->pong_due && c->state == PEER_UP) peer_send_empty_batch(s, c);
        c->pong_due = false;
        flush_bulk(s, c);
        if (tunnels)
            relay_flush(s, c);
        else
            conn_flush(s, c);
    }
}
