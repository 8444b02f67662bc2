/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes the bodies of HELLO, JOIN, JOINED, PROBE and PIECE frames (frame.h). Each
 * body has exactly one encoding, and the decoders reject trailing bytes. */
#include "wire/frame.h"

static bool get_flag(struct cursor *in, bool *out)
{
    struct cursor ahead = *in;
    uint8_t v;

    if (!get_u8(&ahead, &v) || v > 1) return false;
    *out = v;
    *in = ahead;
    return true;
}

static bool get_text(struct cursor *in, size_t len_max, struct bytes *out)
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
    buf_put_u8(out, h->secret);
    buf_put_u32(out, h->feature);
}

bool hello_decode(struct bytes in, struct hello *out)
{
    struct cursor c = cursor_of(in);
    struct bytes nonce;
    struct hello h;

    if (!get_text(&c, WIRE_NAME_MAX, &h.name)) return false;
    if (!get_text(&c, WIRE_NAME_MAX, &h.to_name)) return false;
    if (!get_bytes(&c, sizeof h.nonce, &nonce)) return false;
    if (!get_flag(&c, &h.secret)) return false;
    if (!get_u32(&c, &h.feature)) return false;
    if (cursor_left(&c) != 0) return false;

    memcpy(h.nonce, nonce.at, sizeof h.nonce);
    *out = h;
    return true;
}

/* The bits of the optional flags byte in a FRAME_JOIN. */
enum { JOIN_REPLACES = 1, JOIN_HAS_REGION = 2 };

void join_encode(struct buf *out, const struct join *j)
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

bool join_decode(struct bytes in, struct join *out)
{
    struct cursor c = cursor_of(in);
    struct join j = {.replace_lost = false};
    uint8_t flags = 0;

    if (!get_text(&c, WIRE_NAME_MAX, &j.name)) return false;
    if (!get_text(&c, WIRE_ADDRESS_MAX, &j.client)) return false;
    if (!get_text(&c, WIRE_ADDRESS_MAX, &j.peer)) return false;
    if (!get_text(&c, WIRE_ADDRESS_MAX, &j.zone)) return false;
    if (get_u8(&c, &flags) && (flags == 0 || flags > (JOIN_REPLACES | JOIN_HAS_REGION)))
        return false;
    j.replace_lost = (flags & JOIN_REPLACES) != 0;
    if (flags & JOIN_HAS_REGION && (!get_text(&c, WIRE_NAME_MAX, &j.region) || j.region.len == 0))
        return false;
    if (cursor_left(&c) != 0) return false;

    *out = j;
    return true;
}

void joined_encode(struct buf *out, const struct joined *j)
{
    check(!j->ok || (j->cluster.v != 0 && j->server.v != 0));

    buf_put_u8(out, j->ok);
    buf_put_blob(out, j->text);
    buf_put_u64(out, j->cluster.v);
    buf_put_u32(out, j->server.v);
}

bool joined_decode(struct bytes in, struct joined *out)
{
    struct cursor c = cursor_of(in);
    struct joined j;

    if (!get_flag(&c, &j.ok)) return false;
    if (!get_blob(&c, &j.text)) return false;
    if (!get_u64(&c, &j.cluster.v)) return false;
    if (!get_u32(&c, &j.server.v)) return false;
    if (cursor_left(&c) != 0) return false;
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

    if (!get_u64(&c, &p.list_hash) || !get_flag(&c, &p.flag)) return false;
    if (!get_blob(&c, &p.text) || cursor_left(&c) != 0) return false;

    *out = p;
    return true;
}

void piece_encode_head(uint8_t out[PIECE_HEAD], const struct piece *p)
{
    check(p->bytes.len > 0 && p->bytes.len <= PIECE_BYTES);
    check(p->bytes.len <= p->total && p->offset <= p->total - p->bytes.len);

    store_u64le(out, p->stream);
    store_u64le(out + 8, p->offset);
    store_u64le(out + 16, p->total);
}

void piece_encode(struct buf *out, const struct piece *p)
{
    piece_encode_head(buf_extend(out, PIECE_HEAD), p);
    buf_put(out, p->bytes.at, p->bytes.len);
}

bool piece_decode(struct bytes in, struct piece *out)
{
    struct cursor c = cursor_of(in);
    struct piece p;

    if (!get_u64(&c, &p.stream)) return false;
    if (!get_u64(&c, &p.offset)) return false;
    if (!get_u64(&c, &p.total)) return false;
    if (cursor_left(&c) == 0 || cursor_left(&c) > PIECE_BYTES) return false;
    if (!get_bytes(&c, cursor_left(&c), &p.bytes)) return false;
    if (p.bytes.len > p.total || p.offset > p.total - p.bytes.len) return false;

    *out = p;
    return true;
}
