/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the parsing and formatting of floating-point numbers with the same results
 * as Redis. */
#include "data/number.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/text.h"
#include "data/float80.h"

/* Returns whether a valid number has a non-zero digit before its exponent. */
static bool has_nonzero_mantissa(const char *text)
{
    if (*text == '-' || *text == '+') text++;
    const bool hex = text[0] == '0' && (text[1] | 0x20) == 'x';

    for (; *text != 0; text++) {
        const char c = (char)(*text | 0x20);
        if (c == 'p' || (!hex && c == 'e')) return false;
        if ((*text >= '1' && *text <= '9') || (hex && c >= 'a' && c <= 'f')) return true;
    }
    return false;
}

/* Copies the bytes into a C string. Returns false if they cannot be a number. */
static bool copy_to_c_string(struct bytes b, char text[NUMBER_TEXT_MAX])
{
    if (b.len == 0 || b.len >= NUMBER_TEXT_MAX) return false;
    if (b.at[0] == ' ' || (b.at[0] >= '\t' && b.at[0] <= '\r')) return false;
    memcpy(text, b.at, b.len);
    text[b.len] = 0;
    return true;
}

/* Returns whether parsing the text overflowed to infinity or underflowed to zero. The
 * usual test reads errno, but this module must not use global state. */
static bool is_out_of_range(const char *text, int float_class)
{
    const char first = text[0] == '-' || text[0] == '+' ? text[1] : text[0];

    if (float_class == FP_INFINITE) return (first | 0x20) != 'i';
    return float_class == FP_ZERO && has_nonzero_mantissa(text);
}

bool number_parse_long_double(struct bytes b, long double *out)
{
    char text[NUMBER_TEXT_MAX], *end;
    int64_t integer;

    /* Integers are common, and parse_i64() is ten times as fast as strtold(). */
    if (parse_i64(b, &integer)) {
        *out = (long double)integer;
        return true;
    }
    if (!copy_to_c_string(b, text)) return false;
    const long double v = strtold(text, &end);
    if (end != text + b.len || isnan(v) || is_out_of_range(text, fpclassify(v))) return false;
    *out = v;
    return true;
}

bool number_parse_double(struct bytes b, enum number_range range, double *out)
{
    char text[NUMBER_TEXT_MAX], *end;
    int64_t integer;

    if (parse_i64(b, &integer)) {
        *out = (double)integer;
        return true;
    }
    if (!copy_to_c_string(b, text)) return false;
    const double v = strtod(text, &end);
    if (end != text + b.len || isnan(v)) return false;
    if (range == NUMBER_IN_RANGE && is_out_of_range(text, fpclassify(v))) return false;
    *out = v;
    return true;
}

struct bytes number_trim_for_strtod(struct bytes b)
{
    const uint8_t *nul = b.len > 0 ? memchr(b.at, 0, b.len) : NULL;

    if (nul != NULL) b.len = (size_t)(nul - b.at);
    while (b.len > 1 && (b.at[0] == ' ' || (b.at[0] >= '\t' && b.at[0] <= '\r')))
        b = (struct bytes){b.at + 1, b.len - 1};
    return b.len > 0 ? b : BYTES_OF("0");
}

size_t number_format(char text[NUMBER_TEXT_MAX], long double v)
{
    const int printed = snprintf(text, NUMBER_TEXT_MAX, "%.17Lf", v);
    check(printed > 0 && printed < NUMBER_TEXT_MAX);

    size_t len = (size_t)printed;
    while (text[len - 1] == '0')
        len--;
    if (text[len - 1] == '.') len--;
    if (len == 2 && text[0] == '-' && text[1] == '0') {
        text[0] = '0';
        len = 1;
    }
    return len;
}

bool number_format_counter(struct buf *out, struct bytes base, struct amount sum)
{
    char int_text[I64_TEXT_MAX], float_text[NUMBER_TEXT_MAX];
    long double v = 0;
    int64_t n = 0;
    bool was_clamped;

    if (sum.floating == 0 && (base.len == 0 || parse_i64(base, &n))) {
        sum.integer += n;
        const size_t len = format_i64(int_text, amount_clamp_i64(sum, &was_clamped));
        buf_put(out, int_text, len);
        return true;
    }
    if (base.len > 0 && !number_parse_long_double(base, &v)) return false;
    if (!isinf(v)) {
        struct float80 start = {0};
        if (base.len > 0 && !float80_parse(base, &start)) return false;
        v = float80_to_long_double(
            float80_add(start, float80_add(float80_from_integer(sum.integer),
                                           float80_from_double(sum.floating))));
    }
    buf_put(out, float_text, number_format(float_text, v));
    return true;
}
