/* SPDX-License-Identifier: Apache-2.0 */
/* Converts bytes to and from lowercase hexadecimal text. */
#include "base/hex.h"

void hex_encode(struct buf *out, struct bytes in)
{
    static const char digits[] = "0123456789abcdef";

    for (size_t i = 0; i < in.len; i++) {
        buf_put_u8(out, (uint8_t)digits[in.at[i] >> 4]);
        buf_put_u8(out, (uint8_t)digits[in.at[i] & 15]);
    }
}

static int hex_digit_value(uint8_t c)
{
    if (c >= '0' && c <= '9') return c - '0';
    return c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1;
}

bool hex_decode(struct bytes text, struct buf *out)
{
    if (text.len % 2 != 0) return false;
    for (size_t i = 0; i < text.len; i += 2) {
        const int high = hex_digit_value(text.at[i]), low = hex_digit_value(text.at[i + 1]);
        if (high < 0 || low < 0) return false;
        buf_put_u8(out, (uint8_t)(high << 4 | low));
    }
    return true;
}

bool hex_parse_number(struct bytes text, size_t n_digits, uint64_t *out)
{
    uint64_t v = 0;

    if (text.len != n_digits) return false;
    for (size_t i = 0; i < text.len; i++) {
        const int digit = hex_digit_value(text.at[i]);
        if (digit < 0) return false;
        v = v << 4 | (uint64_t)digit;
    }
    *out = v;
    return true;
}

bool hex_read(struct cursor *in, size_t n_digits, uint32_t *out)
{
    for (*out = 0; n_digits > 0 && in->at < in->end; n_digits--, in->at++) {
        const int digit = hex_digit_value(*in->at >= 'A' ? *in->at | 0x20 : *in->at);
        if (digit < 0) break;
        *out = *out << 4 | (uint32_t)digit;
    }
    return n_digits == 0;
}
