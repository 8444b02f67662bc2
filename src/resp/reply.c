/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes and decodes RESP2 and RESP3 replies; see reply.h. */
#include "resp/reply.h"

#include <math.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "base/check.h"
#include "base/decimal.h"
#include "base/text.h"

enum {
    /* Size of a header line: a type byte, a number, CR LF. */
    HEADER_MAX = 1 + I64_TEXT_MAX + 2,
    ERROR_TEXT_MAX = 1024,
};
/* Redis prints a whole-numbered double as an integer up to this magnitude. */
#define PRINT_AS_INTEGER_MAX 4611686018427387903.0

static void put_str(struct reply *r, const char *text)
{
    buf_put(r->out, text, strlen(text));
}

/* Appends a header line whose number is below 1,000. Most lengths and counts are that small.
 * The multiplications divide exactly in this range, and are much faster than a division. */
static void put_short_header(struct buf *out, char type, uint32_t v)
{
    const uint32_t hundreds = v * 41 >> 12, tens = v * 205 >> 11;
    uint8_t *at = buf_extend(out, 4U + (v >= 10) + (v >= 100));

    *at++ = (uint8_t)type;
    if (v >= 100) *at++ = (uint8_t)('0' + hundreds);
    if (v >= 10) *at++ = (uint8_t)('0' + tens - 10 * hundreds);
    *at++ = (uint8_t)('0' + v - 10 * tens);
    at[0] = '\r';
    at[1] = '\n';
}

/* Appends a header line: the RESP type byte, the number `v`, and CR LF. */
static void put_header(struct buf *out, char type, int64_t v)
{
    char text[HEADER_MAX];
    size_t len = 1;

    if (LIKELY(v >= 0 && v < 1000)) {
        put_short_header(out, type, (uint32_t)v);
        return;
    }
    text[0] = type;
    len += format_i64(text + 1, v);
    text[len++] = '\r';
    text[len++] = '\n';
    buf_put(out, text, len);
}

void reply_ok(struct reply *r)
{
    buf_put(r->out, "+OK\r\n", 5);
}

static void put_line(struct reply *r, char type, const char *text, size_t len)
{
    uint8_t *at = buf_extend(r->out, len + 3);

    at[0] = (uint8_t)type;
    for (size_t i = 0; i < len; i++)
        at[1 + i] = text[i] == '\r' || text[i] == '\n' ? ' ' : (uint8_t)text[i];
    at[len + 1] = '\r';
    at[len + 2] = '\n';
}

void reply_simple(struct reply *r, const char *text)
{
    put_line(r, '+', text, strlen(text));
}

void reply_error(struct reply *r, const char *text)
{
    put_line(r, '-', text, strlen(text));
}

/* An error may quote client input of any length, so the text is truncated to fit
 * ERROR_TEXT_MAX. */
void reply_errorf(struct reply *r, const char *format, ...)
{
    char text[ERROR_TEXT_MAX];
    va_list args;

    va_start(args, format);
    const int len = vsnprintf(text, sizeof text, format, args);
    va_end(args);
    check(len >= 0);
    put_line(r, '-', text, (size_t)len < sizeof text ? (size_t)len : sizeof text - 1);
}

void reply_int(struct reply *r, int64_t v)
{
    put_header(r->out, ':', v);
}

void reply_bulk_begin(struct reply *r, uint64_t len)
{
    put_header(r->out, '$', (int64_t)len);
}

void reply_bulk_end(struct reply *r)
{
    buf_put(r->out, "\r\n", 2);
}

void reply_bulk(struct reply *r, struct bytes v)
{
    buf_reserve(r->out, HEADER_MAX + v.len + 2);
    reply_bulk_begin(r, v.len);
    buf_put(r->out, v.at, v.len);
    reply_bulk_end(r);
}

void reply_bulk_str(struct reply *r, const char *v)
{
    reply_bulk(r, bytes_of_str(v));
}

void reply_bulk_int(struct reply *r, int64_t v)
{
    char text[I64_TEXT_MAX];

    reply_bulk(r, format_i64_as_bytes(text, v));
}

void reply_map_field_str(struct reply *r, const char *name, const char *v)
{
    reply_bulk_str(r, name);
    reply_bulk_str(r, v);
}

void reply_map_field_bytes(struct reply *r, const char *name, struct bytes v)
{
    reply_bulk_str(r, name);
    reply_bulk(r, v);
}

void reply_map_field_int(struct reply *r, const char *name, int64_t v)
{
    reply_bulk_str(r, name);
    reply_int(r, v);
}

void reply_map_field_uint(struct reply *r, const char *name, uint64_t v)
{
    reply_map_field_int(r, name, v < INT64_MAX ? (int64_t)v : INT64_MAX);
}

void reply_null(struct reply *r)
{
    put_str(r, r->version >= 3 ? "_\r\n" : "$-1\r\n");
}

void reply_null_array(struct reply *r)
{
    put_str(r, r->version >= 3 ? "_\r\n" : "*-1\r\n");
}

void reply_array(struct reply *r, uint64_t n)
{
    put_header(r->out, '*', (int64_t)n);
}

void reply_map(struct reply *r, uint64_t pairs)
{
    if (r->version >= 3)
        put_header(r->out, '%', (int64_t)pairs);
    else
        put_header(r->out, '*', (int64_t)(pairs * 2));
}

void reply_set(struct reply *r, uint64_t n)
{
    put_header(r->out, r->version >= 3 ? '~' : '*', (int64_t)n);
}

void reply_push(struct reply *r, uint64_t n)
{
    put_header(r->out, r->version >= 3 ? '>' : '*', (int64_t)n);
}

/* As in Redis 7.2, uses plain decimal notation unless that would be much longer than the
 * significant digits, and otherwise uses an exponent. */
void double_format(char text[DOUBLE_TEXT_MAX], double v)
{
    char digits[DECIMAL_DIGITS_MAX + 1];
    const char *sign = signbit(v) ? "-" : "";
    int point;

    if (isnan(v) || isinf(v) || v == 0) {
        snprintf(text, DOUBLE_TEXT_MAX, "%s%s", isnan(v) ? "" : sign,
                 isnan(v)   ? "nan"
                 : isinf(v) ? "inf"
                            : "0");
        return;
    }
    if (fabs(v) <= PRINT_AS_INTEGER_MAX && v == (double)(int64_t)v) {
        snprintf(text, DOUBLE_TEXT_MAX, "%lld", (long long)v);
        return;
    }
    const int n = decimal_shortest_digits(fabs(v), digits, &point);
    /* Number of zeros between the digits and the decimal point. Negative if `v` has a
     * fractional part. */
    const int zeros = point - n;
    if (zeros >= 0 && point < n + 8 - (v < 0))
        snprintf(text, DOUBLE_TEXT_MAX, "%s%s%.*s", sign, digits, zeros, "0000000");
    else if (zeros < 0 && point > 0 && (zeros > -7 || point <= 4))
        snprintf(text, DOUBLE_TEXT_MAX, "%s%.*s.%s", sign, point, digits, digits + point);
    else if (zeros < 0 && point <= 0 && (zeros > -7 || point > -3))
        snprintf(text, DOUBLE_TEXT_MAX, "%s0.%.*s%s", sign, -point, "000000", digits);
    else
        snprintf(text, DOUBLE_TEXT_MAX, "%s%c%s%se%+d", sign, digits[0], n > 1 ? "." : "",
                 digits + 1, point - 1);
}

void reply_double(struct reply *r, double v)
{
    char text[DOUBLE_TEXT_MAX];

    double_format(text, v);
    if (r->version >= 3)
        put_line(r, ',', text, strlen(text));
    else
        reply_bulk_str(r, text);
}

void reply_bool(struct reply *r, bool v)
{
    if (r->version < 3)
        reply_int(r, v);
    else
        put_str(r, v ? "#t\r\n" : "#f\r\n");
}

void reply_big_number(struct reply *r, struct bytes digits)
{
    if (r->version < 3) reply_bulk_begin(r, digits.len);
    const size_t at = r->out->len;

    put_line(r, '(', (const char *)digits.at, digits.len);
    if (r->version >= 3) return;
    memmove(r->out->at + at, r->out->at + at + 1, digits.len + 2); /* Drop the type byte. */
    r->out->len--;
}

void reply_verbatim(struct reply *r, const char format[3], struct bytes text)
{
    if (r->version < 3) {
        reply_bulk(r, text);
        return;
    }
    buf_reserve(r->out, HEADER_MAX + text.len + 6);
    put_header(r->out, '=', (int64_t)text.len + 4);
    buf_put(r->out, format, 3);
    buf_put_u8(r->out, ':');
    buf_put(r->out, text.at, text.len);
    buf_put(r->out, "\r\n", 2);
}

bool reply_read_header(struct cursor *in, char type, int64_t *out)
{
    const size_t left = cursor_remaining(in);
    const uint8_t *cr = left > 0 ? memchr(in->at, '\r', left) : NULL;

    if (cr == NULL || in->at[0] != (uint8_t)type || in->end - cr < 2) return false;
    if (!parse_i64((struct bytes){in->at + 1, (size_t)(cr - in->at) - 1}, out)) return false;
    in->at = cr + 2;
    return true;
}

bool reply_read_bulk(struct cursor *in, struct bytes *out)
{
    int64_t len;

    if (!reply_read_header(in, '$', &len) || len < 0) return false;
    if (!get_bytes(in, (size_t)len, out) || cursor_remaining(in) < 2) return false;
    in->at += 2;
    return true;
}

bool reply_read_int(struct bytes reply, int64_t *out)
{
    struct cursor in = cursor_of(reply);

    return reply_read_header(&in, ':', out) && cursor_remaining(&in) == 0;
}

/* Skips one scalar reply, or the header of an aggregate. For an aggregate, adds the
 * number of nested replies to `*n_pending`. Returns false if the input is incomplete or
 * malformed. */
static bool skip_scalar_or_header(struct cursor *in, uint64_t *n_pending)
{
    const char type = cursor_remaining(in) > 0 ? (char)in->at[0] : 0;
    struct bytes body;
    int64_t n;

    switch (type) {
    case '$':
    case '=':
    case '!':
        if (!reply_read_header(in, type, &n)) return false;
        return n < 0 || get_bytes(in, (size_t)n + 2, &body);
    case '*':
    case '~':
    case '>':
    case '%':
        if (!reply_read_header(in, type, &n)) return false;
        if (n > 0) *n_pending += type == '%' ? 2 * (uint64_t)n : (uint64_t)n;
        return true;
    }
    const uint8_t *end = type == 0 ? NULL : memchr(in->at, '\n', cursor_remaining(in));
    if (end == NULL) return false;
    in->at = end + 1;
    return true;
}

bool reply_read_any(struct cursor *in, struct bytes *out)
{
    const uint8_t *start = in->at;

    for (uint64_t left = 1; left > 0; left--)
        if (!skip_scalar_or_header(in, &left)) return false;
    *out = (struct bytes){start, (size_t)(in->at - start)};
    return true;
}
