/* SPDX-License-Identifier: Apache-2.0 */
/* The incremental parser for RESP and inline commands; see parse.h. */
#include "resp/parse.h"

#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include "base/check.h"
#include "base/text.h"

enum {
    ARGS_CAP_MIN = 16,
    /* An argument array with more elements than this is freed after the command. */
    ARGS_CAP_KEPT = 1024,
    /* An inline command buffer with more bytes than this is freed after the command. */
    LINE_CAP_KEPT = 16 * 1024,
    SHORT_DIGITS_MAX = 6, /* A short length line has at most this many digits. */
};

void resp_parser_init(struct resp_parser *p, struct mem *mem)
{
    *p = (struct resp_parser){
        .args_left = -1,
        .bulk_len = -1,
        .line = buf_new(mem),
        .mem = mem,
    };
}

void resp_parser_free(struct resp_parser *p)
{
    mem_free(p->mem, p->args, p->args_cap * sizeof *p->args);
    buf_free(&p->line);
    resp_parser_init(p, p->mem);
}

static enum resp_result broken(struct resp_parsed *out, const char *error)
{
    out->error = error;
    return RESP_BROKEN;
}

static enum resp_result more(struct resp_parsed *out, size_t want)
{
    out->want = want;
    return RESP_MORE;
}

/* Returns the completed command and resets the parser for the next command. The caller of
 * resp_parse() must drop `used` bytes of input. */
static enum resp_result finish(struct resp_parser *p, struct resp_parsed *out, size_t used)
{
    p->looked = 0;
    p->scanned = 0;
    p->args_left = -1;
    p->bulk_len = -1;

    out->used = used;
    out->args = p->args;
    out->n_args = p->n_args;
    return p->n_args > 0 ? RESP_COMMAND : RESP_NOTHING;
}

/* Records an argument by its offset. The array grows with the arguments received, not
 * with the count that the client announced. Otherwise ten bytes of input could allocate
 * 16 MB. */
static void add_arg(struct resp_parser *p, size_t offset, size_t len)
{
    if (UNLIKELY(p->n_args == p->args_cap)) {
        const uint32_t cap = p->args_cap > 0 ? p->args_cap * 2 : ARGS_CAP_MIN;
        p->args = mem_resize(p->mem, p->args, p->args_cap * sizeof *p->args, cap * sizeof *p->args);
        p->args_cap = cap;
    }
    p->args[p->n_args++] = (struct bytes){(const uint8_t *)(uintptr_t)offset, len};
}

static void args_point_into(struct resp_parser *p, const uint8_t *at)
{
    for (uint32_t i = 0; i < p->n_args; i++)
        p->args[i].at = at + (uintptr_t)p->args[i].at;
}

static void begin(struct resp_parser *p)
{
    p->n_args = 0;
    p->line.len = 0;
    if (UNLIKELY(p->args_cap > ARGS_CAP_KEPT)) {
        mem_free(p->mem, p->args, p->args_cap * sizeof *p->args);
        p->args = NULL;
        p->args_cap = 0;
    }
    if (UNLIKELY(p->line.cap > LINE_CAP_KEPT)) buf_free(&p->line);
}

/* ---- length lines: a type byte ('*' or '$'), a number, CR LF ---- */

enum length_result { LENGTH_OK, LENGTH_MORE, LENGTH_BAD, LENGTH_LONG };

/* Parses the short length line at `at`, which must have the type byte `type`. Returns the
 * end of the line, or NULL if the input up to `end` does not begin with such a line. */
static inline const uint8_t *short_line(const uint8_t *at, const uint8_t *end, uint8_t type,
                                        uint32_t *length)
{
    if (end - at < 4 || at[0] != type) return NULL;
    uint32_t v = (uint32_t)at[1] - '0';
    const uint8_t *cr = at + 2;

    if (v > 9) return NULL;
    for (; *cr != '\r'; cr++) {
        const uint32_t digit = (uint32_t)*cr - '0';
        if (digit > 9 || v == 0 || cr - at > SHORT_DIGITS_MAX || end - cr < 3) return NULL;
        v = v * 10 + digit;
    }
    *length = v;
    return cr[1] == '\n' ? cr + 2 : NULL;
}

/* Parses a complete bulk string with a short length line. Returns as short_line(). */
static inline const uint8_t *short_bulk(const uint8_t *at, const uint8_t *end, struct bytes *out)
{
    uint32_t len;

    at = short_line(at, end, '$', &len);
    if (at == NULL || (size_t)(end - at) < (size_t)len + 2) return NULL;
    *out = (struct bytes){at, len};
    return memcmp(at + len, "\r\n", 2) == 0 ? at + len + 2 : NULL;
}

/* Parses a length line that short_line() did not accept: an incomplete line, a large or
 * negative number, or malformed input. The result depends only on the bytes up to the line's
 * end or the length limit, and so not on how the input was split into reads. */
static enum length_result length_slow(struct resp_parser *p, uint32_t line_max, struct bytes line,
                                      int64_t *v, size_t *len)
{
    const size_t look = line.len <= line_max ? line.len : (size_t)line_max + 1;
    const uint8_t *cr = NULL;

    if (p->scanned < look) cr = memchr(line.at + p->scanned, '\r', look - p->scanned);
    if (cr == NULL) {
        p->scanned = look;
        return look > line_max ? LENGTH_LONG : LENGTH_MORE;
    }

    const size_t at_cr = (size_t)(cr - line.at);
    p->scanned = at_cr;
    if (line.len - at_cr < 2) return LENGTH_MORE;
    if (cr[1] != '\n') return LENGTH_BAD;
    if (!parse_i64((struct bytes){line.at + 1, at_cr - 1}, v)) return LENGTH_BAD;
    *len = at_cr + 2;
    return LENGTH_OK;
}

static inline enum length_result length_read(struct resp_parser *p, uint32_t line_max,
                                             struct bytes line, int64_t *v, size_t *len)
{
    uint32_t n = 0;
    const uint8_t *after = short_line(line.at, line.at + line.len, line.at[0], &n);

    if (LIKELY(after != NULL && (size_t)(after - line.at) <= line_max)) {
        *v = n;
        *len = (size_t)(after - line.at);
        return LENGTH_OK;
    }
    return length_slow(p, line_max, line, v, len);
}

/* ---- arrays of bulk strings ---- */

static enum resp_result count_read(struct resp_parser *p, const struct resp_limits *limits,
                                   struct bytes in, struct resp_parsed *out)
{
    int64_t count;
    size_t len;

    switch (length_read(p, limits->inline_max, in, &count, &len)) {
    case LENGTH_OK: break;
    case LENGTH_MORE: return more(out, in.len + 1);
    case LENGTH_BAD: return broken(out, "Protocol error: invalid multibulk length");
    case LENGTH_LONG: return broken(out, "Protocol error: too big mbulk count string");
    }
    if (count > INT32_MAX) return broken(out, "Protocol error: invalid multibulk length");
    if (count > (int64_t)limits->args_max)
        return broken(out, limits->args_max <= RESP_UNAUTH_ARGS_MAX
                               ? "Protocol error: unauthenticated multibulk length"
                               : "Protocol error: invalid multibulk length");
    p->looked = len;
    p->scanned = 0;
    p->args_left = count > 0 ? count : 0;
    return RESP_COMMAND;
}

static enum resp_result bulk_len_read(struct resp_parser *p, const struct resp_limits *limits,
                                      struct bytes in, struct resp_parsed *out)
{
    const struct bytes line = {in.at + p->looked, in.len - p->looked};
    int64_t bulk;
    size_t len;

    if (line.len == 0) return more(out, in.len + 1);
    if (UNLIKELY(line.at[0] != '$')) {
        snprintf(p->error, sizeof p->error, "Protocol error: expected '$', got '%c'",
                 (char)line.at[0]);
        return broken(out, p->error);
    }
    switch (length_read(p, limits->inline_max, line, &bulk, &len)) {
    case LENGTH_OK: break;
    case LENGTH_MORE: return more(out, in.len + 1);
    case LENGTH_BAD: return broken(out, "Protocol error: invalid bulk length");
    case LENGTH_LONG: return broken(out, "Protocol error: too big bulk count string");
    }
    if (bulk < 0) return broken(out, "Protocol error: invalid bulk length");
    if ((uint64_t)bulk > limits->bulk_max)
        return broken(out, limits->bulk_max <= RESP_UNAUTH_BULK_MAX
                               ? "Protocol error: unauthenticated bulk length"
                               : "Protocol error: invalid bulk length");
    p->looked += len;
    p->scanned = 0;
    p->bulk_len = bulk;
    return RESP_COMMAND;
}

static enum resp_result bulks_read(struct resp_parser *p, const struct resp_limits *limits,
                                   struct bytes in, struct resp_parsed *out)
{
    while (p->args_left > 0) {
        if (p->bulk_len < 0) {
            const enum resp_result r = bulk_len_read(p, limits, in, out);
            if (UNLIKELY(r != RESP_COMMAND)) return r;
        }

        const size_t len = (size_t)p->bulk_len;
        const uint8_t *at = in.at + p->looked;
        if (in.len - p->looked < len + 2) return more(out, p->looked + len + 2);
        if (UNLIKELY(at[len] != '\r' || at[len + 1] != '\n'))
            return broken(out, "Protocol error: expected CRLF after an argument");

        add_arg(p, p->looked, len);
        p->looked += len + 2;
        p->bulk_len = -1;
        p->args_left--;
    }
    args_point_into(p, in.at);
    return finish(p, out, p->looked);
}

/* Parses the usual command, which is complete and has few, short arguments, without saving
 * any progress. Returns the command's size, or 0 if the incremental parser has to decide. */
static size_t short_command_read(struct resp_parser *p, const struct resp_limits *limits,
                                 struct bytes in)
{
    const uint8_t *end = in.at + in.len;
    struct bytes *args = p->args;
    uint32_t n = 0;
    const uint8_t *at = short_line(in.at, end, '*', &n);

    if (at == NULL || n > p->args_cap || n > limits->args_max) return 0;
    for (uint32_t i = 0; i < n; i++)
        if ((at = short_bulk(at, end, &args[i])) == NULL) return 0;
    /* No argument or line is longer than the whole command. */
    const size_t used = (size_t)(at - in.at);
    if (used > limits->bulk_max || used > limits->inline_max) return 0;
    p->n_args = n;
    return used;
}

/* ---- skipping a command ---- */

struct bytes resp_partial_name(const struct resp_parser *p, struct bytes in)
{
    if (p->args_left <= 0 || p->n_args == 0) return (struct bytes){0};
    return (struct bytes){in.at + (uintptr_t)p->args[0].at, p->args[0].len};
}

size_t resp_skip(struct resp_parser *p)
{
    const size_t used = p->looked;

    check(p->args_left > 0);
    p->skips = true;
    p->looked = 0;
    p->n_args = 0;
    if (p->bulk_len >= 0) p->bulk_len += 2;
    return used;
}

/* Consumes a length line or a part of an argument. While a command is skipped, `bulk_len`
 * counts the missing bytes of the argument and its CRLF. */
static enum resp_result skip_read(struct resp_parser *p, const struct resp_limits *limits,
                                  struct bytes in, struct resp_parsed *out)
{
    if (p->bulk_len < 0) {
        const enum resp_result r = bulk_len_read(p, limits, in, out);
        if (r != RESP_COMMAND) return r;
        out->used = resp_skip(p);
        return RESP_NOTHING;
    }
    if (in.len == 0) return more(out, 1);
    out->used = in.len < (uint64_t)p->bulk_len ? in.len : (size_t)p->bulk_len;
    p->bulk_len -= (int64_t)out->used;
    if (p->bulk_len > 0) return RESP_NOTHING;
    p->bulk_len = -1;
    p->skips = --p->args_left > 0;
    if (!p->skips) p->args_left = -1;
    return RESP_NOTHING;
}

/* ---- inline commands ---- */

static bool is_space(uint8_t c)
{
    return c == ' ' || (c >= '\t' && c <= '\r');
}

static int hex_digit(uint8_t c)
{
    if (c >= '0' && c <= '9') return c - '0';
    if (c >= 'a' && c <= 'f') return c - 'a' + 10;
    if (c >= 'A' && c <= 'F') return c - 'A' + 10;
    return -1;
}

static uint8_t unescape(uint8_t c)
{
    switch (c) {
    case 'n': return '\n';
    case 'r': return '\r';
    case 't': return '\t';
    case 'b': return '\b';
    case 'a': return '\a';
    default: return c;
    }
}

/* Appends the unquoted contents of a quoted string to `out`. The cursor starts after the
 * opening quote and ends after the closing quote. Returns false if the closing quote is
 * missing or does not end the argument. Double quotes support the escapes \n \r \t \b \a
 * and \xHH, and a backslash before any other character. Single quotes support only \'. */
static bool quoted_read(struct cursor *in, uint8_t quote, struct buf *out)
{
    while (in->at < in->end && *in->at != quote) {
        const uint8_t *c = in->at;
        const size_t left = cursor_left(in);

        if (quote == '"' && c[0] == '\\' && left >= 4 && c[1] == 'x' && hex_digit(c[2]) >= 0 &&
            hex_digit(c[3]) >= 0) {
            buf_put_u8(out, (uint8_t)(hex_digit(c[2]) * 16 + hex_digit(c[3])));
            in->at += 4;
        } else if (quote == '"' && c[0] == '\\' && left >= 2) {
            buf_put_u8(out, unescape(c[1]));
            in->at += 2;
        } else if (quote == '\'' && c[0] == '\\' && left >= 2 && c[1] == '\'') {
            buf_put_u8(out, '\'');
            in->at += 2;
        } else {
            buf_put_u8(out, c[0]);
            in->at++;
        }
    }
    if (in->at == in->end) return false;
    in->at++;
    return in->at == in->end || is_space(*in->at);
}

/* Appends one argument of an inline command to `out`. Returns false if the argument's
 * quotes are unbalanced. */
static bool inline_arg_read(struct cursor *in, struct buf *out)
{
    while (in->at < in->end) {
        const uint8_t c = *in->at;

        if (c == ' ' || c == '\t' || c == '\r' || c == '\n') return true;
        in->at++;
        if (c == '"' || c == '\'') return quoted_read(in, c, out);
        buf_put_u8(out, c);
    }
    return true;
}

static enum resp_result line_split(struct resp_parser *p, const struct resp_limits *limits,
                                   struct bytes line, struct resp_parsed *out, size_t used)
{
    struct cursor in = cursor_of(line);

    buf_reserve(&p->line, line.len);
    while (true) {
        while (in.at < in.end && is_space(*in.at))
            in.at++;
        if (in.at == in.end) break;

        const size_t start = p->line.len;
        if (!inline_arg_read(&in, &p->line))
            return broken(out, "Protocol error: unbalanced quotes in request");
        if (p->n_args == limits->args_max)
            return broken(out, "Protocol error: too big inline request");
        add_arg(p, start, p->line.len - start);
    }
    if (p->n_args > 0) args_point_into(p, p->line.at);
    return finish(p, out, used);
}

static enum resp_result inline_read(struct resp_parser *p, const struct resp_limits *limits,
                                    struct bytes in, struct resp_parsed *out)
{
    const size_t max = limits->inline_max;
    const size_t look = in.len <= max ? in.len : max + 1;
    const uint8_t *lf = NULL;

    if (p->scanned < look) lf = memchr(in.at + p->scanned, '\n', look - p->scanned);
    if (lf == NULL) {
        p->scanned = look;
        if (look > max) return broken(out, "Protocol error: too big inline request");
        return more(out, in.len + 1);
    }

    struct bytes line = {in.at, (size_t)(lf - in.at)};
    const size_t used = line.len + 1;
    if (line.len > 0 && line.at[line.len - 1] == '\r') line.len--;
    return line_split(p, limits, line, out, used);
}

enum resp_result resp_parse(struct resp_parser *p, const struct resp_limits *limits,
                            struct bytes in, struct resp_parsed *out)
{
    check(in.len >= p->looked);
    check(limits->bulk_max <= INT64_MAX / 2);

    *out = (struct resp_parsed){0};
    if (p->args_left < 0) {
        if (p->scanned == 0) begin(p);
        if (in.len == 0) return more(out, 1);
        if (in.at[0] != '*') return inline_read(p, limits, in, out);
        const size_t used = short_command_read(p, limits, in);
        if (LIKELY(used > 0)) return finish(p, out, used);

        const enum resp_result r = count_read(p, limits, in, out);
        if (r != RESP_COMMAND) return r;
    } else if (p->skips) {
        return skip_read(p, limits, in, out);
    }
    return bulks_read(p, limits, in, out);
}

/* ---- looking ahead ---- */

size_t resp_peek(struct bytes in, struct resp_peeked *out)
{
    if (in.len == 0) return 0;
    const uint8_t *end = in.at + in.len;
    uint32_t n = 0;
    const uint8_t *at = short_line(in.at, end, '*', &n);

    if (at == NULL || n < 2) return 0;
    for (uint32_t i = 0; i < n; i++) {
        struct bytes argument;

        if ((at = short_bulk(at, end, &argument)) == NULL) return 0;
        if (i == 0) *out = (struct resp_peeked){.name = argument};
        if (i == 1) out->key = argument;
        if (i == 2) out->next = argument;
        if (i >= 2) out->last = argument;
    }
    return (size_t)(at - in.at);
}
