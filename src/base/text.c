/* SPDX-License-Identifier: Apache-2.0 */
/* Parses and formats numbers; see text.h. */
#include "base/text.h"

#include <stdio.h>

/* Parses the leading decimal digits of `b`. Returns the number of digits, or 0 if there
 * are none or the number overflows. */
static size_t parse_digits(struct bytes b, uint64_t *out)
{
    uint64_t v = 0;
    size_t n = 0;

    for (; n < b.len && b.at[n] >= '0' && b.at[n] <= '9'; n++) {
        const uint64_t digit = (uint64_t)(b.at[n] - '0');
        if (v > (UINT64_MAX - digit) / 10) return 0;
        v = v * 10 + digit;
    }
    *out = v;
    return n;
}

bool parse_u64(struct bytes b, uint64_t *out)
{
    return b.len > 0 && parse_digits(b, out) == b.len;
}

bool parse_i64(struct bytes b, int64_t *out)
{
    const bool minus = b.len > 0 && b.at[0] == '-';
    const struct bytes digits = minus ? (struct bytes){b.at + 1, b.len - 1} : b;
    uint64_t v;

    if (digits.len == 0 || parse_digits(digits, &v) != digits.len) return false;
    if (digits.at[0] == '0' && (digits.len > 1 || minus)) return false;
    if (v > (uint64_t)INT64_MAX + minus) return false;
    *out = minus ? (int64_t)(0 - v) : (int64_t)v;
    return true;
}

struct unit {
    const char *name;
    uint64_t scale;
};

/* A decimal number: whole + fraction / divisor. */
struct decimal {
    uint64_t whole, fraction, divisor;
};

/* Parses the number at the start of `b`, such as 15 or 1.5, with at most six decimals. Returns the
 * number of bytes used, or 0 if there is no valid number. */
static size_t parse_decimal(struct bytes b, struct decimal *out)
{
    const size_t n = parse_digits(b, &out->whole);

    out->fraction = 0;
    out->divisor = 1;
    if (n == 0 || n == b.len || b.at[n] != '.') return n;
    const size_t n_decimals = parse_digits((struct bytes){b.at + n + 1, b.len - n - 1},
                                           &out->fraction);
    if (n_decimals == 0 || n_decimals > 6) return 0;
    for (size_t i = 0; i < n_decimals; i++)
        out->divisor *= 10;
    return n + 1 + n_decimals;
}

/* Parses a number followed by a case-insensitive unit name, and stores the number times the unit's
 * scale, rounded down. The `units` table ends with an entry whose scale is 0. A fraction needs a
 * unit whose scale is above 1. A positive number is never rounded to 0, which often means
 * "unlimited". */
static bool parse_with_unit(struct bytes b, const struct unit *units, uint64_t *out)
{
    struct decimal v;
    const size_t n = parse_decimal(b, &v);
    const struct unit *u = units;

    if (n == 0) return false;
    while (u->scale != 0 && !bytes_equal_nocase((struct bytes){b.at + n, b.len - n}, u->name))
        u++;
    if (u->scale == 0 || (v.divisor > 1 && (n == b.len || u->scale == 1))) return false;
    const uint64_t part = v.fraction * u->scale / v.divisor; /* Below 2^20 * 2^40. */
    if (v.whole > (UINT64_MAX - part) / u->scale) return false;
    if (v.whole == 0 && v.fraction > 0 && part == 0) return false;
    *out = v.whole * u->scale + part;
    return true;
}

#define SIZE_UNITS(letter, scale)                                                                  \
    {letter, scale}, {letter "b", scale}, {letter "i", scale},                                     \
    {                                                                                              \
        letter "ib", scale                                                                         \
    }

bool parse_size(struct bytes b, uint64_t *out)
{
    static const struct unit sizes[] = {
        {"", 1},
        {"b", 1},
        SIZE_UNITS("k", UINT64_C(1) << 10),
        SIZE_UNITS("m", UINT64_C(1) << 20),
        SIZE_UNITS("g", UINT64_C(1) << 30),
        SIZE_UNITS("t", UINT64_C(1) << 40),
        {"", 0},
    };
    return parse_with_unit(b, sizes, out);
}

bool parse_duration(struct bytes b, uint64_t *ns_out)
{
    static const struct unit times_ms[] = {
        {"", 1000}, {"ms", 1}, {"s", 1000}, {"m", 60000}, {"h", 3600000}, {"d", 86400000}, {"", 0},
    };
    const uint64_t ns_per_ms = 1000000;
    uint64_t ms;

    if (!parse_with_unit(b, times_ms, &ms) || ms > UINT64_MAX / ns_per_ms) return false;
    *ns_out = ms * ns_per_ms;
    return true;
}

bool parse_count_or_duration(struct bytes b, uint64_t unit_ns, int64_t *out)
{
    uint64_t ns;

    if (parse_i64(b, out)) return true;
    if (b.len == 0 || b.at[b.len - 1] <= '9' || !parse_duration(b, &ns) || ns % unit_ns != 0)
        return false;
    *out = (int64_t)(ns / unit_ns);
    return true;
}

size_t format_i64(char text[I64_TEXT_MAX], int64_t v)
{
    char backward[I64_TEXT_MAX];
    uint64_t left = v < 0 ? 0 - (uint64_t)v : (uint64_t)v;
    size_t digits = 0, len = 0;

    do
        backward[digits++] = (char)('0' + left % 10);
    while ((left /= 10) > 0);

    if (v < 0) text[len++] = '-';
    while (digits > 0)
        text[len++] = backward[--digits];
    return len;
}

const char *format_human_size(uint64_t bytes, char text[UNIT_TEXT_MAX])
{
    static const char *const units[] = {"bytes", "KB", "MB", "GB", "TB"};
    double v = (double)bytes;
    size_t i = 0;

    for (; v >= 1024 && i < 4; i++)
        v /= 1024;
    snprintf(text, UNIT_TEXT_MAX, i == 0 ? "%.0f %s" : "%.1f %s", v, units[i]);
    return text;
}

bool parse_nonnegative_i64(struct bytes b, uint64_t *out)
{
    int64_t v;

    if (!parse_i64(b, &v) || v < 0) return false;
    *out = (uint64_t)v;
    return true;
}

struct bytes format_i64_as_bytes(char text[I64_TEXT_MAX], int64_t v)
{
    return (struct bytes){(const uint8_t *)text, format_i64(text, v)};
}

void copy_to_str(char *out, size_t size, struct bytes text)
{
    snprintf(out, size, "%.*s", (int)text.len, text.len > 0 ? (const char *)text.at : "");
}
