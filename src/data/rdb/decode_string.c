/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes the lengths and strings of the RDB format (dump.h), and records the failures of the
 * decoder (decoder.h). A length in the input is not trusted: memory is allocated only for data that
 * is actually there. */
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include "data/rdb/decoder.h"
#include "data/rdb/listpack.h"

enum { CODE_LZF = 3 };

/* ---- Failures ---- */

static PRINTF_LIKE(3, 4) bool record_decode_failure(struct rdb_decoder *r, enum error_code error,
                                                    const char *format, ...)
{
    va_list args;

    if (r->error != ERROR_NONE) return false;
    r->error = error;
    va_start(args, format);
    if (r->error_text != NULL) vsnprintf(r->error_text, RDB_ERROR_TEXT_MAX, format, args);
    va_end(args);
    return false;
}

bool rdb_fail_corrupt(struct rdb_decoder *r, const char *what)
{
    return record_decode_failure(r, ERROR_DUMP_DATA, "the file is corrupt: %s", what);
}

bool rdb_fail_unsupported(struct rdb_decoder *r, const char *format, ...)
{
    char text[RDB_ERROR_TEXT_MAX];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    if (r->error == ERROR_NONE) r->is_unsupported = true;
    return record_decode_failure(r, ERROR_DUMP_DATA, "%s", text);
}

bool rdb_fail_too_long(struct rdb_decoder *r, const char *what, uint64_t size, uint64_t max_bytes,
                       enum error_code error)
{
    if (r->error == ERROR_NONE) r->is_too_long = true;
    return record_decode_failure(r, error,
                                 "%s has %" PRIu64 " bytes, and sennit allows at most %" PRIu64
                                 "; shorten or remove it, then save again",
                                 what, size, max_bytes);
}

static bool fail_truncated(struct rdb_decoder *r, uint64_t claimed, const char *unit)
{
    return record_decode_failure(r, ERROR_DUMP_DATA,
                                 "the file is truncated or corrupt: expected %" PRIu64
                                 " more %s, but only %zu bytes remain",
                                 claimed, unit, cursor_remaining(&r->in));
}

/* ---- Lengths ---- */

/* Reads a length. If *is_special is set, *len is not a length but the code of a special string
 * encoding. */
static bool parse_length_or_code(struct cursor *in, uint64_t *len, bool *is_special)
{
    struct bytes more;
    uint8_t first, second;

    if (!get_u8(in, &first)) return false;
    *is_special = first >= 0xC0;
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

/* Records why the bytes at r->item_start are not a length, and returns false. */
static bool fail_invalid_length(struct rdb_decoder *r)
{
    r->in.at = r->item_start;
    if (cursor_remaining(&r->in) == 0) return fail_truncated(r, 1, "byte");
    const uint8_t first = r->in.at[0];
    if (first > 0x81) return rdb_fail_corrupt(r, "a length has an invalid encoding");
    return fail_truncated(r, first == 0x81 ? 9 : first == 0x80 ? 5 : 2, "bytes");
}

bool rdb_parse_length(struct cursor *in, uint64_t *n)
{
    bool is_special;

    return parse_length_or_code(in, n, &is_special) && !is_special;
}

bool rdb_read_length(struct rdb_decoder *r, uint64_t *n)
{
    r->item_start = r->in.at;
    *n = 0;
    return rdb_parse_length(&r->in, n) || fail_invalid_length(r);
}

bool rdb_read_item_count(struct rdb_decoder *r, uint64_t *n)
{
    return rdb_read_length(r, n) &&
           (*n <= cursor_remaining(&r->in) || fail_truncated(r, *n, "elements"));
}

static bool consume_bytes(struct rdb_decoder *r, uint64_t len, struct bytes *out)
{
    *out = (struct bytes){r->in.at, 0};
    return get_bytes(&r->in, len, out) || fail_truncated(r, len, len == 1 ? "byte" : "bytes");
}

bool rdb_read_bytes(struct rdb_decoder *r, uint64_t len, struct bytes *out)
{
    r->item_start = r->in.at;
    return consume_bytes(r, len, out);
}

bool rdb_read_time_ms(struct rdb_decoder *r, int64_t *ms)
{
    struct bytes b;

    if (!rdb_read_bytes(r, sizeof *ms, &b)) return false;
    *ms = (int64_t)load_u64le(b.at);
    return true;
}

/* ---- Strings ---- */

/* Each length says where the next one is, so the processor cannot read ahead by itself. */
static inline void prefetch_input(const struct rdb_decoder *r)
{
    enum { DISTANCE_BYTES = 2048, CACHE_LINE_BYTES = 64 };

    mem_prefetch((const void *)((uintptr_t)r->in.at + DISTANCE_BYTES));
    mem_prefetch((const void *)((uintptr_t)r->in.at + DISTANCE_BYTES + CACHE_LINE_BYTES));
}

static bool read_integer_string(struct rdb_decoder *r, uint32_t size, struct rdb_raw_string *out)
{
    int64_t v;

    if (!listpack_read_int_le(&r->in, size, &v)) return fail_truncated(r, size, "bytes");
    out->len = format_i64(out->number, v);
    out->bytes = (struct bytes){(const uint8_t *)out->number, out->len};
    return true;
}

bool rdb_read_raw_string(struct rdb_decoder *r, struct rdb_raw_string *out)
{
    const uint8_t *start = r->item_start = r->in.at;
    uint64_t stored;
    bool is_special;

    prefetch_input(r);
    if (!parse_length_or_code(&r->in, &stored, &is_special)) return fail_invalid_length(r);
    out->len = stored;
    out->is_compressed = is_special && stored == CODE_LZF;
    if (is_special && stored < CODE_LZF) return read_integer_string(r, 1U << stored, out);
    if (is_special && stored > CODE_LZF)
        return rdb_fail_corrupt(r, "a string has an invalid encoding");
    if (is_special && (!rdb_read_length(r, &stored) || !rdb_read_length(r, &out->len)))
        return false;
    r->item_start = start;
    return consume_bytes(r, stored, &out->bytes) &&
           rdb_check_size(r, "a string", out->len, VALUE_MAX, ERROR_DUMP_DATA);
}

/* Works like lzf_decompress(), and records a failure. */
static bool rdb_decompress(struct rdb_decoder *r, struct lzf_decoder *z, size_t step,
                           struct buf *out)
{
    return lzf_decompress(z, step, out) ||
           rdb_fail_corrupt(r, "a compressed string does not expand to its stated length");
}

bool rdb_decode_raw_string(struct rdb_decoder *r, const struct rdb_raw_string *text,
                           struct buf *scratch, struct bytes *out)
{
    *out = text->bytes;
    if (!text->is_compressed && text->bytes.at != (const uint8_t *)text->number) return true;
    scratch->len = 0;
    if (text->is_compressed) {
        struct lzf_decoder z = {cursor_of(text->bytes), text->len};
        if (r->sink->may_decompress != NULL && !r->sink->may_decompress(r, text->len)) return false;
        if (!rdb_decompress(r, &z, SIZE_MAX, scratch)) return false;
    } else {
        buf_put(scratch, text->bytes.at, text->bytes.len);
    }
    *out = buf_bytes(scratch);
    return true;
}

static NOT_INLINED bool read_any_string(struct rdb_decoder *r, struct buf *scratch,
                                        struct bytes *out)
{
    struct rdb_raw_string text = {0};

    return rdb_read_raw_string(r, &text) && rdb_decode_raw_string(r, &text, scratch, out);
}

static bool decode_integer_string(struct rdb_decoder *r, uint32_t size, struct buf *scratch,
                                  struct bytes *out)
{
    int64_t v;

    r->in.at++;
    if (!listpack_read_int_le(&r->in, size, &v)) return fail_truncated(r, size, "bytes");
    scratch->len = 0;
    buf_reserve(scratch, I64_TEXT_MAX);
    scratch->len = format_i64((char *)scratch->at, v);
    *out = buf_bytes(scratch);
    return true;
}

/* Nearly all strings are integers or have a length of one or two bytes, so those come first. */
bool rdb_read_string(struct rdb_decoder *r, struct buf *scratch, struct bytes *out)
{
    const uint8_t *at = r->item_start = r->in.at;
    const size_t left = cursor_remaining(&r->in);

    prefetch_input(r);
    if (left >= 2 && at[0] < 0x80) {
        const size_t head = at[0] < 0x40 ? 1 : 2;
        const size_t len = head == 1 ? at[0] : (size_t)(at[0] & 0x3F) << 8 | at[1];
        if (len > left - head) return read_any_string(r, scratch, out);
        *out = (struct bytes){at + head, len};
        r->in.at = at + head + len;
        return true;
    }
    if (left > 0 && at[0] >= 0xC0 && at[0] < 0xC0 + CODE_LZF)
        return decode_integer_string(r, 1U << (at[0] - 0xC0), scratch, out);
    return read_any_string(r, scratch, out);
}

static bool decompress_in_pieces(struct rdb_decoder *r, const struct rdb_raw_string *text,
                                 size_t step, struct buf *scratch, rdb_string_piece_fn *on_piece,
                                 void *ctx)
{
    struct lzf_decoder z = {cursor_of(text->bytes), text->len};

    scratch->len = 0;
    do {
        if (scratch->len > LZF_WINDOW) buf_remove_prefix(scratch, scratch->len - LZF_WINDOW);
        const size_t window_len = scratch->len;
        if (!rdb_decompress(r, &z, step, scratch)) return false;
        if (scratch->len > window_len &&
            !on_piece(ctx, (struct bytes){scratch->at + window_len, scratch->len - window_len},
                      z.in.at))
            return false;
    } while (z.bytes_left > 0);
    return true;
}

bool rdb_decode_string_in_pieces(struct rdb_decoder *r, const struct rdb_raw_string *text,
                                 size_t step, struct buf *scratch, rdb_string_piece_fn *on_piece,
                                 void *ctx)
{
    if (text->is_compressed) return decompress_in_pieces(r, text, step, scratch, on_piece, ctx);
    for (size_t done = 0; done < text->len;) {
        const size_t len = text->len - done < step ? text->len - done : step;
        const struct bytes piece = {text->bytes.at + done, len};
        done += len;
        if (!on_piece(ctx, piece, done < text->len ? piece.at + len : r->in.at)) return false;
    }
    return true;
}
