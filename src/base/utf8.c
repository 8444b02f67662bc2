/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes and encodes UTF-8 as defined by RFC 3629. See utf8.h. */
#include "base/utf8.h"

#include <string.h>

size_t utf8_decode(struct bytes in, uint32_t *code)
{
    static const uint32_t min_code[] = {[2] = 0x80, [3] = 0x800, [4] = 0x10000};

    if (in.len == 0) return 0;
    const uint8_t first = in.at[0];
    if (first < 0x80) {
        *code = first;
        return 1;
    }
    const size_t len = first >= 0xf0 ? 4 : first >= 0xe0 ? 3 : 2;
    if (first < 0xc0 || first >= 0xf8 || in.len < len) return 0;
    uint32_t v = first & (0x7fu >> len);
    for (size_t i = 1; i < len; i++) {
        if ((in.at[i] & 0xc0) != 0x80) return 0;
        v = v << 6 | (in.at[i] & 0x3fu);
    }
    if (v < min_code[len] || v > 0x10ffff || (v >= 0xd800 && v <= 0xdfff)) return 0;
    *code = v;
    return len;
}

size_t utf8_encode(uint8_t *out, uint32_t code)
{
    static const uint8_t first_bits[] = {0, 0xc0, 0xe0, 0xf0};
    const size_t more = code < 0x80 ? 0 : code < 0x800 ? 1 : code < 0x10000 ? 2 : 3;

    out[0] = (uint8_t)(first_bits[more] | code >> 6 * more);
    for (size_t i = 1; i <= more; i++)
        out[i] = (uint8_t)(0x80 | (code >> 6 * (more - i) & 0x3f));
    return more + 1;
}

bool utf8_is_control(uint32_t code)
{
    return code < 0x20 || (code >= 0x7f && code <= 0x9f) || (code >= 0x2028 && code <= 0x202e) ||
           (code >= 0x2066 && code <= 0x2069);
}

/* Returns the length of the printable character at the start of `in`, or 0. */
static size_t printable_length(struct bytes in)
{
    uint32_t code;
    const size_t len = utf8_decode(in, &code);

    return len > 0 && !utf8_is_control(code) ? len : 0;
}

bool utf8_is_printable(struct bytes text)
{
    for (size_t len; (len = printable_length(text)) > 0;)
        text = (struct bytes){text.at + len, text.len - len};
    return text.len == 0;
}

size_t utf8_escape(struct bytes *in, char *out, size_t out_bytes)
{
    static const char digits[] = "0123456789abcdef";
    size_t written = 0;

    while (in->len > 0) {
        const size_t len = printable_length(*in), taken = len > 0 ? len : 1;
        const char escape[UTF8_ESCAPE_BYTES] = {'\\', 'x', digits[in->at[0] >> 4],
                                                digits[in->at[0] & 15]};
        const size_t needed = len > 0 ? len : sizeof escape;
        if (out_bytes - written < needed) break;
        memcpy(out + written, len > 0 ? (const void *)in->at : escape, needed);
        written += needed;
        *in = (struct bytes){in->at + taken, in->len - taken};
    }
    return written;
}
