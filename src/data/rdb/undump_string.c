/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes the lengths and strings of the RDB format (dump.h), and records the failures of
 * the decoder (undump.h). No claimed length is allocated before the input has proved it. */
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include "data/rdb/listpack.h"
#include "data/rdb/undump.h"

enum { CODE_LZF = 3 };

/* ---- Failures ---- */

static PRINTF_LIKE(3, 4) bool fail(struct reading *r, enum error_code refusal, const char *format,
                                   ...)
{
    va_list args;

    if (r->refusal != ERROR_NONE) return false;
    r->refusal = refusal;
    va_start(args, format);
    if (r->cause != NULL) vsnprintf(r->cause, UNDUMP_CAUSE_MAX, format, args);
    va_end(args);
    return false;
}

bool undump_corrupt(struct reading *r, const char *what)
{
    return fail(r, ERROR_DUMP_DATA, "the file is corrupt: %s", what);
}

bool undump_unsupported(struct reading *r, const char *format, ...)
{
    char text[UNDUMP_CAUSE_MAX];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    if (r->refusal == ERROR_NONE) r->is_unsupported = true;
    return fail(r, ERROR_DUMP_DATA, "%s", text);
}

bool undump_too_long(struct reading *r, const char *what, uint64_t size, uint64_t most,
                     enum error_code refusal)
{
    return fail(r, refusal,
                "%s has %" PRIu64 " bytes, and sennit allows at most %" PRIu64
                "; shorten or remove it, then save again",
                what, size, most);
}

static bool truncated(struct reading *r, uint64_t claimed, const char *unit)
{
    return fail(r, ERROR_DUMP_DATA,
                "the file is truncated or corrupt: expected %" PRIu64
                " more %s, but only %zu bytes remain",
                claimed, unit, cursor_left(&r->in));
}

/* ---- Lengths ---- */

/* Reads a length. If *coded is set, *len is not a length but the code of a special string
 * encoding. */
static bool get_length(struct cursor *in, uint64_t *len, bool *coded)
{
    struct bytes more;
    uint8_t first, second;

    if (!get_u8(in, &first)) return false;
    *coded = first >= 0xC0;
    *len = first & 0x3F;
    switch (first >> 6) {
    case 1:
        if (!get_u8(in, &second)) return false;
        *len = *len << 8 | second;
        break;
    case 2:
        if (first != 0x80 && first != 0x81) return false;
        if (!get_bytes(in, first == 0x80 ? 4 : 8, &more)) return false;
        *len = first == 0x80 ? load_u32be(more.at) : load_u64be(more.at);
        break;
    default: break;
    }
    return true;
}

/* Records why the bytes at r->item are not a length, and returns false. */
static bool not_a_length(struct reading *r)
{
    r->in.at = r->item;
    if (cursor_left(&r->in) == 0) return truncated(r, 1, "byte");
    const uint8_t first = r->in.at[0];
    if (first > 0x81) return undump_corrupt(r, "a length has an invalid encoding");
    return truncated(r, first == 0x81 ? 9 : first == 0x80 ? 5 : 2, "bytes");
}

bool undump_count(struct cursor *in, uint64_t *n)
{
    bool coded;

    return get_length(in, n, &coded) && !coded;
}

bool undump_length(struct reading *r, uint64_t *n)
{
    r->item = r->in.at;
    *n = 0;
    return undump_count(&r->in, n) || not_a_length(r);
}

bool undump_items(struct reading *r, uint64_t *n)
{
    return undump_length(r, n) && (*n <= cursor_left(&r->in) || truncated(r, *n, "elements"));
}

static bool take_bytes(struct reading *r, uint64_t len, struct bytes *out)
{
    *out = (struct bytes){r->in.at, 0};
    return get_bytes(&r->in, len, out) || truncated(r, len, len == 1 ? "byte" : "bytes");
}

bool undump_bytes(struct reading *r, uint64_t len, struct bytes *out)
{
    r->item = r->in.at;
    return take_bytes(r, len, out);
}

bool undump_time(struct reading *r, int64_t *ms)
{
    struct bytes b;

    if (!undump_bytes(r, sizeof *ms, &b)) return false;
    *ms = (int64_t)load_u64le(b.at);
    return true;
}

/* ---- Strings ---- */

static bool locate_number(struct reading *r, uint32_t size, struct undump_text *out)
{
    int64_t v;

    if (!listpack_get_signed(&r->in, size, &v)) return truncated(r, size, "bytes");
    out->len = format_i64(out->number, v);
    out->bytes = (struct bytes){(const uint8_t *)out->number, out->len};
    return true;
}

bool undump_locate(struct reading *r, struct undump_text *out)
{
    const uint8_t *start = r->item = r->in.at;
    uint64_t stored;
    bool coded;

    if (!get_length(&r->in, &stored, &coded)) return not_a_length(r);
    out->len = stored;
    out->is_compressed = coded && stored == CODE_LZF;
    if (coded && stored < CODE_LZF) return locate_number(r, 1U << stored, out);
    if (coded && stored > CODE_LZF) return undump_corrupt(r, "a string has an invalid encoding");
    if (coded && (!undump_length(r, &stored) || !undump_length(r, &out->len))) return false;
    r->item = start;
    return take_bytes(r, stored, &out->bytes) &&
           undump_fits(r, "a string", out->len, VALUE_MAX, ERROR_DUMP_DATA);
}

bool undump_expand(struct reading *r, struct lzf *z, size_t step, struct buf *out)
{
    return lzf_expand(z, step, out) ||
           undump_corrupt(r, "a compressed string does not expand to its stated length");
}

bool undump_decode(struct reading *r, const struct undump_text *text, struct buf *room,
                   struct bytes *out)
{
    *out = text->bytes;
    if (!text->is_compressed && text->bytes.at != (const uint8_t *)text->number) return true;
    room->len = 0;
    if (text->is_compressed) {
        struct lzf z = {cursor_of(text->bytes), text->len};
        if (r->sink->may_expand != NULL && !r->sink->may_expand(r, text->len)) return false;
        if (!undump_expand(r, &z, SIZE_MAX, room)) return false;
    } else {
        buf_put(room, text->bytes.at, text->bytes.len);
    }
    *out = buf_bytes(room);
    return true;
}

bool undump_next(struct reading *r, struct buf *room, struct bytes *out)
{
    struct undump_text text = {0};

    return undump_locate(r, &text) && undump_decode(r, &text, room, out);
}

static bool expand_pieces(struct reading *r, const struct undump_text *text, size_t step,
                          struct buf *room, undump_take_piece *take, void *ctx)
{
    struct lzf z = {cursor_of(text->bytes), text->len};

    room->len = 0;
    do {
        if (room->len > LZF_WINDOW) buf_cut_front(room, room->len - LZF_WINDOW);
        const size_t kept = room->len;
        if (!undump_expand(r, &z, step, room)) return false;
        if (room->len > kept &&
            !take(ctx, (struct bytes){room->at + kept, room->len - kept}, z.in.at))
            return false;
    } while (z.left > 0);
    return true;
}

bool undump_pieces(struct reading *r, const struct undump_text *text, size_t step, struct buf *room,
                   undump_take_piece *take, void *ctx)
{
    if (text->is_compressed) return expand_pieces(r, text, step, room, take, ctx);
    for (size_t done = 0; done < text->len;) {
        const size_t len = text->len - done < step ? text->len - done : step;
        const struct bytes piece = {text->bytes.at + done, len};
        done += len;
        if (!take(ctx, piece, done < text->len ? piece.at + len : r->in.at)) return false;
    }
    return true;
}
