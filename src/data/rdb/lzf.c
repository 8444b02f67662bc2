/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the LZF decompressor. lzf.h describes the format. */
#include "data/rdb/lzf.h"

enum { LITERAL_MAX = 32, COPY_MIN = 2, COPY_LONG = 7 };

/* Decodes one back-reference and appends the earlier output that it repeats. Returns the number of
 * bytes appended, or 0 if the reference is invalid. */
static size_t copy_back_reference(struct lzf_decoder *z, uint8_t control, struct buf *out)
{
    uint8_t more = 0, low;

    if (control >> 5 == COPY_LONG && !get_u8(&z->in, &more)) return 0;
    if (!get_u8(&z->in, &low)) return 0;
    const size_t n = (size_t)(control >> 5) + more + COPY_MIN;
    const size_t distance = ((size_t)(control & 31) << 8 | low) + 1;
    if (distance > out->len) return 0;

    uint8_t *to = buf_extend(out, n);
    const uint8_t *from = to - distance;
    if (distance >= n)
        memcpy(to, from, n);
    else if (distance == 1)
        memset(to, *from, n);
    else
        for (size_t i = 0; i < n; i++)
            to[i] = from[i];
    return n;
}

bool lzf_decompress(struct lzf_decoder *z, size_t step, struct buf *out)
{
    const size_t start = out->len;

    while (z->bytes_left > 0 && out->len - start < step) {
        struct bytes literal;
        uint8_t control;
        size_t n;

        if (!get_u8(&z->in, &control)) return false;
        if (control < LITERAL_MAX) {
            n = control + 1U;
            if (!get_bytes(&z->in, n, &literal)) return false;
            memcpy(buf_extend(out, n), literal.at, n);
        } else {
            n = copy_back_reference(z, control, out);
        }
        if (n == 0 || n > z->bytes_left) return false;
        z->bytes_left -= n;
    }
    return z->bytes_left > 0 || cursor_remaining(&z->in) == 0;
}
