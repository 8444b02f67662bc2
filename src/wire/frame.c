/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes frame headers and the message headers inside a BATCH frame. frame.h
 * describes the format. */
#include "wire/frame.h"

#include "base/hash.h"

enum {
    FRAME_MAGIC_NUMBER = 0x5353,
    OFFSET_MAGIC = 4,
    OFFSET_VERSION = 6,
    OFFSET_KIND = 7,
    OFFSET_CHECKSUM = 8,
    OFFSET_CLUSTER = 16,
    OFFSET_FROM = 24,
    OFFSET_TO = 28,
    OFFSET_INCARNATION = 32,
    MESSAGE_HEADER_BYTES = 4 + 4 + 1,
};
static_assert(FRAME_HEADER_BYTES == OFFSET_INCARNATION + 8, "layout of the frame's head");
static_assert(PIECE_BYTES_MAX < FRAME_BYTES_MAX - FRAME_HEADER_BYTES - PIECE_HEADER_BYTES,
              "a piece fits a frame");

/* Returns the checksum of the bytes after the checksum field. The first eight bytes of
 * the frame are the seed, so a corrupt length or kind is detected too. */
static uint64_t frame_checksum(const uint8_t *frame, size_t length)
{
    const struct bytes covered = {frame + OFFSET_CLUSTER, length - OFFSET_CLUSTER};

    return hash64_seed(covered, load_u64le(frame));
}

/* Validates the first eight bytes of a frame. This runs before the rest arrives, so that
 * a client of another protocol is rejected immediately and its bytes are never trusted as
 * a length. */
static enum frame_result validate_frame_start(const uint8_t *p)
{
    const uint32_t length = load_u32le(p);

    if (load_u16le(p + OFFSET_MAGIC) != FRAME_MAGIC_NUMBER) return FRAME_BAD_MAGIC;
    if (p[OFFSET_VERSION] != FRAME_VERSION) return FRAME_BAD_VERSION;
    if (length < FRAME_HEADER_BYTES || length > FRAME_BYTES_MAX) return FRAME_BAD_LENGTH;
    if (p[OFFSET_KIND] == 0 || p[OFFSET_KIND] >= FRAME_KIND_END) return FRAME_BAD_KIND;
    return FRAME_OK;
}

enum frame_result frame_decode(struct bytes in, size_t *used, size_t *needed, struct frame *out)
{
    const uint8_t *p = in.at;

    if (in.len < OFFSET_CHECKSUM) {
        *needed = FRAME_HEADER_BYTES;
        return FRAME_INCOMPLETE;
    }
    const enum frame_result start = validate_frame_start(p);
    if (start != FRAME_OK) return start;

    const size_t length = load_u32le(p);
    if (in.len < length) {
        *needed = length;
        return FRAME_INCOMPLETE;
    }
    if (frame_checksum(p, length) != load_u64le(p + OFFSET_CHECKSUM)) return FRAME_BAD_CHECKSUM;

    *used = length;
    *out = (struct frame){
        .kind = (enum frame_kind)p[OFFSET_KIND],
        .cluster = {load_u64le(p + OFFSET_CLUSTER)},
        .from = {load_u32le(p + OFFSET_FROM)},
        .to = {load_u32le(p + OFFSET_TO)},
        .incarnation = {load_u64le(p + OFFSET_INCARNATION)},
        .body = {p + FRAME_HEADER_BYTES, length - FRAME_HEADER_BYTES},
    };
    return FRAME_OK;
}

const char *frame_result_text(enum frame_result r)
{
    switch (r) {
    case FRAME_OK: return "the frame is complete";
    case FRAME_INCOMPLETE: return "the frame is incomplete";
    case FRAME_BAD_LENGTH: return "the frame's length is out of range";
    case FRAME_BAD_MAGIC: return "the data received is not a sennit peer frame";
    case FRAME_BAD_VERSION: return "the frame has an unsupported format version";
    case FRAME_BAD_KIND: return "the frame has an unknown kind";
    case FRAME_BAD_CHECKSUM: return "the frame's checksum does not match its content";
    }
    return "unknown";
}

size_t frame_begin(struct buf *out, const struct frame *header)
{
    check(header->kind >= FRAME_HELLO && header->kind < FRAME_KIND_END);

    const size_t start = out->len;
    uint8_t *p = buf_extend(out, FRAME_HEADER_BYTES);
    memset(p, 0, FRAME_HEADER_BYTES);
    store_u16le(p + OFFSET_MAGIC, FRAME_MAGIC_NUMBER);
    p[OFFSET_VERSION] = FRAME_VERSION;
    p[OFFSET_KIND] = (uint8_t)header->kind;
    store_u64le(p + OFFSET_CLUSTER, header->cluster.v);
    store_u32le(p + OFFSET_FROM, header->from.v);
    store_u32le(p + OFFSET_TO, header->to.v);
    store_u64le(p + OFFSET_INCARNATION, header->incarnation.v);
    return start;
}

void frame_end(struct buf *out, size_t start)
{
    check(start <= out->len && out->len - start >= FRAME_HEADER_BYTES);
    check(out->len - start <= FRAME_BYTES_MAX);

    uint8_t *p = out->at + start;
    store_u32le(p, (uint32_t)(out->len - start));
    store_u64le(p + OFFSET_CHECKSUM, frame_checksum(p, out->len - start));
}

size_t message_begin(struct buf *out, struct group_id group, enum message_kind kind)
{
    check(kind >= MESSAGE_RAFT && kind < MESSAGE_KIND_END);

    const size_t start = out->len;
    uint8_t *p = buf_extend(out, MESSAGE_HEADER_BYTES);
    store_u32le(p, 0);
    store_u32le(p + 4, group.v);
    p[8] = (uint8_t)kind;
    return start;
}

void message_end_with_extra(struct buf *out, size_t start, size_t extra_bytes)
{
    check(start <= out->len && out->len - start >= MESSAGE_HEADER_BYTES);
    check(out->len - start - MESSAGE_HEADER_BYTES + extra_bytes <= UINT32_MAX);

    store_u32le(out->at + start, (uint32_t)(out->len - start - MESSAGE_HEADER_BYTES + extra_bytes));
}

void message_end(struct buf *out, size_t start)
{
    message_end_with_extra(out, start, 0);
}

struct message message_peek_header(const struct buf *out, size_t start)
{
    const uint8_t *p = out->at + start;

    return (struct message){.group = {load_u32le(p + 4)}, .kind = (enum message_kind)p[8]};
}

enum message_result message_decode(struct cursor *in, struct message *out)
{
    struct cursor lookahead = *in;
    struct message m;
    uint32_t length;
    uint8_t kind;

    if (cursor_remaining(&lookahead) == 0) return MESSAGE_END;
    if (!get_u32(&lookahead, &length)) return MESSAGE_MALFORMED;
    if (!get_u32(&lookahead, &m.group.v)) return MESSAGE_MALFORMED;
    if (!get_u8(&lookahead, &kind)) return MESSAGE_MALFORMED;
    if (kind == 0 || kind >= MESSAGE_KIND_END) return MESSAGE_MALFORMED;
    if (!get_bytes(&lookahead, length, &m.body)) return MESSAGE_MALFORMED;

    m.kind = (enum message_kind)kind;
    *out = m;
    *in = lookahead;
    return MESSAGE_OK;
}
