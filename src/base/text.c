/* SPDX-License-Identifier: Apache-2.0 */
/* Parses and formats numbers, and matches Redis glob patterns; see text.h. */
#include "base/text.h"

#include "base/glob/glob.h"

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

/* Parses a number followed by a case-insensitive unit name, and stores the number times
 * the unit's scale. The `units` table ends with an entry whose scale is 0. */
static bool parse_with_unit(struct bytes b, const struct unit *units, uint64_t *out)
{
    uint64_t v;
    const size_t n = parse_digits(b, &v);

    if (n == 0) return false;
    for (const struct unit *u = units; u->scale != 0; u++) {
        if (!bytes_equal_nocase((struct bytes){b.at + n, b.len - n}, u->name)) continue;
        if (v > UINT64_MAX / u->scale) return false;
        *out = v * u->scale;
        return true;
    }
    return false;
}

bool parse_size(struct bytes b, uint64_t *out)
{
    static const struct unit sizes[] = {
        {"", 1},         {"b", 1},       {"k", 1 << 10},  {"kb", 1 << 10}, {"m", 1 << 20},
        {"mb", 1 << 20}, {"g", 1 << 30}, {"gb", 1 << 30}, {"", 0},
    };
    return parse_with_unit(b, sizes, out);
}

bool parse_duration(struct bytes b, uint64_t *ns_out)
{
    static const struct unit times[] = {
        {"", UINT64_C(1000000000)},   {"ms", UINT64_C(1000000)},      {"s", UINT64_C(1000000000)},
        {"m", UINT64_C(60000000000)}, {"h", UINT64_C(3600000000000)}, {"", 0},
    };
    return parse_with_unit(b, times, ns_out);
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

bool glob_match(struct bytes pattern, struct bytes text)
{
    return glob_matches_text(&(struct glob){.pattern = pattern}, text);
}
