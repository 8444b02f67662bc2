/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the bodies of HELLO, JOIN, JOINED, PROBE and PIECE frames (frame.h). Each
 * body has exactly one encoding, and the decoders reject trailing bytes. */
#include "wire/frame.h"

static bool get_bool(struct cursor *in, bool *out)
{
    uint8_t v;

    if (!get_u8(in, &v) || v > 1) return false;
    *out = v;
    return true;
}

static bool get_bounded_blob(struct cursor *in, size_t len_max, struct bytes *out)
{
    return get_blob(in, out) && out->len <= len_max;
}

void hello_encode(struct buf *out, const struct hello *h)
{
    check(h->name.len <= WIRE_NAME_MAX);
    check(h->to_name.len <= WIRE_NAME_MAX);

    buf_put_blob(out, h->name);
    buf_put_blob(out, h->to_name);
    buf_put(out, h->nonce, sizeof h->nonce);
    buf_put_u8(out, h->has_secret);
    buf_put_u32(out, h->feature_level);
}

bool hello_decode(struct bytes in, struct hello *out)
{
    struct cursor c = cursor_of(in);
    struct bytes nonce;
    struct hello h;

    if (!get_bounded_blob(&c, WIRE_NAME_MAX, &h.name)) return false;
    if (!get_bounded_blob(&c, WIRE_NAME_MAX, &h.to_name)) return false;
    if (!get_bytes(&c, sizeof h.nonce, &nonce)) return false;
    if (!get_bool(&c, &h.has_secret)) return false;
    if (!get_u32(&c, &h.feature_level)) return false;
    if (cursor_remaining(&c) != 0) return false;

    memcpy(h.nonce, nonce.at, sizeof h.nonce);
    *out = h;
    return true;
}

/* The bits of the optional flags byte in a FRAME_JOIN. */
enum { JOIN_REPLACES = 1, JOIN_HAS_REGION = 2 };

void join_request_encode(struct buf *out, const struct join_request *j)
{
    check(j->name.len <= WIRE_NAME_MAX);
    check(j->client.len <= WIRE_ADDRESS_MAX);
    check(j->peer.len <= WIRE_ADDRESS_MAX);
    check(j->zone.len <= WIRE_ADDRESS_MAX);
    check(j->region.len <= WIRE_NAME_MAX);

    buf_put_blob(out, j->name);
    buf_put_blob(out, j->client);
    buf_put_blob(out, j->peer);
    buf_put_blob(out, j->zone);
    const uint8_t flags = (j->replace_lost ? JOIN_REPLACES : 0) |
                          (j->region.len > 0 ? JOIN_HAS_REGION : 0);
    if (flags != 0) buf_put_u8(out, flags);
    if (j->region.len > 0) buf_put_blob(out, j->region);
}

bool join_request_decode(struct bytes in, struct join_request *out)
{
    struct cursor c = cursor_of(in);
    struct join_request j = {.replace_lost = false};
    uint8_t flags = 0;

    if (!get_bounded_blob(&c, WIRE_NAME_MAX, &j.name)) return false;
    if (!get_bounded_blob(&c, WIRE_ADDRESS_MAX, &j.client)) return false;
    if (!get_bounded_blob(&c, WIRE_ADDRESS_MAX, &j.peer)) return false;
    if (!get_bounded_blob(&c, WIRE_ADDRESS_MAX, &j.zone)) return false;
    if (get_u8(&c, &flags) && (flags == 0 || flags > (JOIN_REPLACES | JOIN_HAS_REGION)))
        return false;
    j.replace_lost = (flags & JOIN_REPLACES) != 0;
    if (flags & JOIN_HAS_REGION &&
        (!get_bounded_blob(&c, WIRE_NAME_MAX, &j.region) || j.region.len == 0))
        return false;
    if (cursor_remaining(&c) != 0) return false;

    *out = j;
    return true;
}

void join_reply_encode(struct buf *out, const struct join_reply *j)
{
    check(!j->ok || (j->cluster.v != 0 && j->server.v != 0));

    buf_put_u8(out, j->ok);
    buf_put_blob(out, j->text);
    buf_put_u64(out, j->cluster.v);
    buf_put_u32(out, j->server.v);
}

bool join_reply_decode(struct bytes in, struct join_reply *out)
{
    struct cursor c = cursor_of(in);
    struct join_reply j;

    if (!get_bool(&c, &j.ok)) return false;
    if (!get_blob(&c, &j.text)) return false;
    if (!get_u64(&c, &j.cluster.v)) return false;
    if (!get_u32(&c, &j.server.v)) return false;
    if (cursor_remaining(&c) != 0) return false;
    if (j.ok && (j.cluster.v == 0 || j.server.v == 0)) return false;

    *out = j;
    return true;
}

void probe_encode(struct buf *out, const struct probe_body *p)
{
    buf_put_u64(out, p->list_hash);
    buf_put_u8(out, p->flag);
    buf_put_blob(out, p->text);
}

bool probe_decode(struct bytes in, struct probe_body *out)
{
    struct cursor c = cursor_of(in);
    struct probe_body p;

    if (!get_u64(&c, &p.list_hash) || !get_bool(&c, &p.flag)) return false;
    if (!get_blob(&c, &p.text) || cursor_remaining(&c) != 0) return false;

    *out = p;
    return true;
}

void piece_encode_header(uint8_t out[PIECE_HEADER_BYTES], const struct piece *p)
{
    check(p->bytes.len > 0 && p->bytes.len <= PIECE_BYTES_MAX);
    check(p->bytes.len <= p->total && p->offset <= p->total - p->bytes.len);

    store_u64le(out, p->stream);
    store_u64le(out + 8, p->offset);
    store_u64le(out + 16, p->total);
}

bool piece_decode(struct bytes in, struct piece *out)
{
    struct cursor c = cursor_of(in);
    struct piece p;

    if (!get_u64(&c, &p.stream)) return false;
    if (!get_u64(&c, &p.offset)) return false;
    if (!get_u64(&c, &p.total)) return false;
    if (cursor_remaining(&c) == 0 || cursor_remaining(&c) > PIECE_BYTES_MAX) return false;
    if (!get_bytes(&c, cursor_remaining(&c), &p.bytes)) return false;
    if (p.bytes.len > p.total || p.offset > p.total - p.bytes.len) return false;

    *out = p;
    return true;
}
