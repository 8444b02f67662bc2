/* SPDX-License-Identifier: Apache-2.0 */
/* Reliable byte streams for a catch-up. See duplex.h. */
#include "shard/catch_up/duplex.h"

#include "base/check.h"

struct duplex_message {
    uint8_t is_last;
    uint64_t received, limit, gap_pass, progress, pass, offset;
    struct bytes data;
};

struct duplex duplex_new(struct mem *mem, bool is_initiator)
{
    return (struct duplex){.is_initiator = is_initiator,
                           .must_send = true,
                           .out.buf = buf_new(mem),
                           .send_limit = DUPLEX_WINDOW_MIN,
                           .window.pass = 1,
                           .in.buf = buf_new(mem),
                           .receive_limit = DUPLEX_WINDOW_MIN};
}

void duplex_free(struct duplex *c)
{
    buf_free(&c->out.buf);
    buf_free(&c->in.buf);
}

static uint64_t out_end_offset(const struct duplex *c)
{
    return c->window.acked + byte_queue_len(&c->out);
}

static bool decode_message(struct bytes message, struct duplex_message *m)
{
    struct cursor in = cursor_of(message);

    return get_u8(&in, &m->is_last) && m->is_last <= 1 && get_varint(&in, &m->received) &&
           get_varint(&in, &m->limit) && get_varint(&in, &m->gap_pass) &&
           get_varint(&in, &m->progress) && get_varint(&in, &m->pass) &&
           get_varint(&in, &m->offset) && get_blob(&in, &m->data) && cursor_remaining(&in) == 0 &&
           m->pass > 0 && m->data.len <= DUPLEX_DATA_MAX;
}

/* Returns whether a correct peer could have sent the message. */
static bool is_valid_message(const struct duplex *c, const struct duplex_message *m)
{
    if (m->received > out_end_offset(c) || m->gap_pass > c->window.pass) return false;
    if (m->offset > c->receive_limit || m->data.len > c->receive_limit - m->offset) return false;
    const uint64_t end = m->offset + m->data.len;
    return !(c->in_ended && end > c->received) && !(m->is_last && end < c->received);
}

static void on_acknowledgement(struct duplex *c, const struct duplex_message *m)
{
    if (m->limit > c->send_limit) c->send_limit = m->limit;
    if (m->progress > c->peer_progress) c->peer_progress = m->progress;
    const uint64_t n_acked = resend_window_acknowledge(&c->window, m->received);
    if (n_acked > 0) {
        byte_queue_remove(&c->out, (size_t)n_acked);
        byte_queue_compact(&c->out);
    }
    if (m->gap_pass != c->window.pass) return;
    resend_window_rewind(&c->window, c->window.acked);
    c->end_sent = false;
}

static void on_data(struct duplex *c, const struct duplex_message *m)
{
    const uint64_t end = m->offset + m->data.len;

    if (m->offset > c->received) {
        if (m->pass > c->gap_pass) c->gap_pass = m->pass;
        c->must_send = true;
        return;
    }
    if (end > c->received) {
        const size_t len = (size_t)(end - c->received);
        buf_put(&c->in.buf, m->data.at + (m->data.len - len), len);
        c->received = end;
        c->must_send = true;
    }
    if (m->is_last) c->in_ended = true;
}

bool duplex_receive(struct duplex *c, struct bytes message)
{
    struct duplex_message m;

    if (!decode_message(message, &m) || !is_valid_message(c, &m)) return false;
    on_acknowledgement(c, &m);
    on_data(c, &m);
    if (!c->is_initiator) c->must_send = true;
    return true;
}

void duplex_consume(struct duplex *c, size_t len, uint64_t window)
{
    byte_queue_remove(&c->in, len);
    byte_queue_compact(&c->in);

    const uint64_t limit = c->received - byte_queue_len(&c->in) + window;
    /* Raise the flow control limit only in large steps, to send fewer messages. */
    if (limit < c->receive_limit + DUPLEX_WINDOW_MIN / 4) return;
    c->receive_limit = limit;
    c->must_send = true;
}

uint64_t duplex_sendable_bytes(const struct duplex *c)
{
    const uint64_t end = out_end_offset(c) < c->send_limit ? out_end_offset(c) : c->send_limit;

    return resend_window_unsent(&c->window, end);
}

bool duplex_must_send(const struct duplex *c)
{
    return c->must_send || (c->out_ended && !c->end_sent && c->window.sent == out_end_offset(c));
}

void duplex_encode_message(struct duplex *c, size_t len, struct buf *out)
{
    const uint8_t *unacked = byte_queue_bytes(&c->out).at;

    check(len <= duplex_sendable_bytes(c));
    c->end_sent = c->out_ended && c->window.sent + len == out_end_offset(c);
    buf_put_u8(out, c->end_sent);
    buf_put_varint(out, c->received);
    buf_put_varint(out, c->receive_limit);
    buf_put_varint(out, c->gap_pass);
    buf_put_varint(out, c->progress);
    buf_put_varint(out, c->window.pass);
    buf_put_varint(out, c->window.sent);
    buf_put_varint(out, len);
    if (len > 0) buf_put(out, unacked + resend_window_in_flight(&c->window), len);
    c->window.sent += len;
    c->must_send = false;
}
