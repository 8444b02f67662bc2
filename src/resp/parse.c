/* SPDX-License-Identifier: Apache-2.0 */
/* The incremental parser for RESP and inline commands; see parse.h. */
#include "resp/parse.h"

#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include "base/check.h"
#include "base/hex.h"
#include "base/text.h"

enum {
    ARGS_CAP_MIN = 16,
    /* An argument array with more elements than this is freed after the command. */
    ARGS_CAP_RETAINED = 1024,
    /* An inline command buffer with more bytes than this is freed after the command. */
    LINE_CAP_RETAINED = 16 * 1024,
    /* The fast path parses length lines, such as "$5", with at most this many digits. */
    SHORT_DIGITS_MAX = 6,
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

static enum resp_result protocol_error(struct resp_parsed *out, const char *error)
{
    out->error = error;
    return RESP_PROTOCOL_ERROR;
}

static enum resp_result need_more_input(struct resp_parsed *out, size_t min_input_len)
{
    out->min_input_len = min_input_len;
    return RESP_INCOMPLETE;
}

/* Returns the completed command and resets the parser for the next command. The caller of
 * resp_parse() must drop `used` bytes of input. */
static enum resp_result finish_command(struct resp_parser *p, struct resp_parsed *out, size_t used)
{
    p->parsed_bytes = 0;
    p->scanned_bytes = 0;
    p->args_left = -1;
    p->bulk_len = -1;

    out->used = used;
    out->args = p->args;
    out->n_args = p->n_args;
    return p->n_args > 0 ? RESP_COMMAND : RESP_EMPTY;
}

/* Records an argument by its offset. The array grows with the arguments received, not
 * with the count that the client announced. Otherwise ten bytes of input could allocate
 * 16 MB. */
static void add_arg(struct resp_parser *p, size_t offset, size_t len)
{
    MEM_RESERVE_ELEMENT(p->mem, p->args, p->n_args, p->args_cap, ARGS_CAP_MIN);
    p->args[p->n_args++] = (struct bytes){(const uint8_t *)(uintptr_t)offset, len};
}

static void arg_offsets_to_pointers(struct resp_parser *p, const uint8_t *at)
{
    const uintptr_t base = p->args_base;

    p->args_base = 0;
    for (uint32_t i = 0; base != (uintptr_t)at && i < p->n_args; i++)
        p->args[i].at = at + ((uintptr_t)p->args[i].at - base);
}

static void begin_command(struct resp_parser *p)
{
    p->n_args = 0;
    p->line.len = 0;
    if (UNLIKELY(p->args_cap > ARGS_CAP_RETAINED)) {
        mem_free(p->mem, p->args, p->args_cap * sizeof *p->args);
        p->args = NULL;
        p->args_cap = 0;
    }
    if (UNLIKELY(p->line.cap > LINE_CAP_RETAINED)) buf_free(&p->line);
}

/* ---- length lines: a type byte ('*' or '$'), a number, CR LF ---- */

enum length_result { LENGTH_OK, LENGTH_INCOMPLETE, LENGTH_INVALID, LENGTH_TOO_LONG };

/* Parses the short length line at `at`, which must have the type byte `type`. Returns the
 * end of the line, or NULL if the input up to `end` does not begin with such a line. */
static inline const uint8_t *parse_short_length_line(const uint8_t *at, const uint8_t *end,
                                                     uint8_t type, uint32_t *length)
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

/* Parses a complete bulk string whose length has at most SHORT_DIGITS_MAX digits. Returns the end
 * of the bulk string, or NULL if the input does not begin with such a string. */
static inline const uint8_t *parse_short_bulk(const uint8_t *at, const uint8_t *end,
                                              struct bytes *out)
{
    uint32_t len;

    at = parse_short_length_line(at, end, '$', &len);
    if (at == NULL || (size_t)(end - at) < (size_t)len + 2) return NULL;
    *out = (struct bytes){at, len};
    return memcmp(at + len, "\r\n", 2) == 0 ? at + len + 2 : NULL;
}

/* Parses a length line that parse_short_length_line() did not accept: an incomplete line, a large
 * or negative number, or malformed input. The result depends only on the bytes up to the line's end
 * or the length limit, and so not on how the input was split into reads. */
static enum length_result parse_length_line_slow(struct resp_parser *p, uint32_t line_max,
                                                 struct bytes line, int64_t *v, size_t *len)
{
    const size_t search_len = line.len <= line_max ? line.len : (size_t)line_max + 1;
    const uint8_t *cr = NULL;

    if (p->scanned_bytes < search_len)
        cr = memchr(line.at + p->scanned_bytes, '\r', search_len - p->scanned_bytes);
    if (cr == NULL) {
        p->scanned_bytes = search_len;
        return search_len > line_max ? LENGTH_TOO_LONG : LENGTH_INCOMPLETE;
    }

    const size_t at_cr = (size_t)(cr - line.at);
    p->scanned_bytes = at_cr;
    if (line.len - at_cr < 2) return LENGTH_INCOMPLETE;
    if (cr[1] != '\n') return LENGTH_INVALID;
    if (!parse_i64((struct bytes){line.at + 1, at_cr - 1}, v)) return LENGTH_INVALID;
    *len = at_cr + 2;
    return LENGTH_OK;
}

static inline enum length_result parse_length_line(struct resp_parser *p, uint32_t line_max,
                                                   struct bytes line, int64_t *v, size_t *len)
{
    uint32_t n = 0;
    const uint8_t *after = parse_short_length_line(line.at, line.at + line.len, line.at[0], &n);

    if (LIKELY(after != NULL && (size_t)(after - line.at) <= line_max)) {
        *v = n;
        *len = (size_t)(after - line.at);
        return LENGTH_OK;
    }
    return parse_length_line_slow(p, line_max, line, v, len);
}

/* ---- arrays of bulk strings ---- */

static enum resp_result parse_arg_count(struct resp_parser *p, const struct resp_limits *limits,
                                        struct bytes in, struct resp_parsed *out)
{
    int64_t count;
    size_t len;

    switch (parse_length_line(p, limits->inline_max, in, &count, &len)) {
    case LENGTH_OK: break;
    case LENGTH_INCOMPLETE: return need_more_input(out, in.len + 1);
    case LENGTH_INVALID: return protocol_error(out, "Protocol error: invalid multibulk length");
    case LENGTH_TOO_LONG: return protocol_error(out, "Protocol error: too big mbulk count string");
    }
    if (count > INT32_MAX) return protocol_error(out, "Protocol error: invalid multibulk length");
    if (count > (int64_t)limits->args_max)
        return protocol_error(out, limits->args_max <= RESP_UNAUTH_ARGS_MAX
                                       ? "Protocol error: unauthenticated multibulk length"
                                       : "Protocol error: invalid multibulk length");
    p->parsed_bytes = len;
    p->scanned_bytes = 0;
    p->args_left = count > 0 ? count : 0;
    return RESP_COMMAND;
}

static enum resp_result parse_bulk_len(struct resp_parser *p, const struct resp_limits *limits,
                                       struct bytes in, struct resp_parsed *out)
{
    const struct bytes line = {in.at + p->parsed_bytes, in.len - p->parsed_bytes};
    int64_t bulk;
    size_t len;

    if (line.len == 0) return need_more_input(out, in.len + 1);
    if (UNLIKELY(line.at[0] != '$')) {
        snprintf(p->error, sizeof p->error, "Protocol error: expected '$', got '%c'",
                 (char)line.at[0]);
        return protocol_error(out, p->error);
    }
    switch (parse_length_line(p, limits->inline_max, line, &bulk, &len)) {
    case LENGTH_OK: break;
    case LENGTH_INCOMPLETE: return need_more_input(out, in.len + 1);
    case LENGTH_INVALID: return protocol_error(out, "Protocol error: invalid bulk length");
    case LENGTH_TOO_LONG: return protocol_error(out, "Protocol error: too big bulk count string");
    }
    if (bulk < 0) return protocol_error(out, "Protocol error: invalid bulk length");
    if ((uint64_t)bulk > limits->bulk_max)
        return protocol_error(out, limits->bulk_max <= RESP_UNAUTH_BULK_MAX
                                       ? "Protocol error: unauthenticated bulk length"
                                       : "Protocol error: invalid bulk length");
    p->parsed_bytes += len;
    p->scanned_bytes = 0;
    p->bulk_len = bulk;
    return RESP_COMMAND;
}

static enum resp_result parse_bulk_args(struct resp_parser *p, const struct resp_limits *limits,
                                        struct bytes in, struct resp_parsed *out)
{
    while (p->args_left > 0) {
        if (p->bulk_len < 0) {
            const enum resp_result r = parse_bulk_len(p, limits, in, out);
            if (UNLIKELY(r != RESP_COMMAND)) return r;
        }

        const size_t len = (size_t)p->bulk_len;
        const uint8_t *at = in.at + p->parsed_bytes;
        if (in.len - p->parsed_bytes < len + 2)
            return need_more_input(out, p->parsed_bytes + len + 2);
        if (UNLIKELY(at[len] != '\r' || at[len + 1] != '\n'))
            return protocol_error(out, "Protocol error: expected CRLF after an argument");

        add_arg(p, p->parsed_bytes, len);
        p->parsed_bytes += len + 2;
        p->bulk_len = -1;
        p->args_left--;
    }
    arg_offsets_to_pointers(p, in.at);
    return finish_command(p, out, p->parsed_bytes);
}

/* The fast path: parses a command that has arrived completely and has few, short arguments. Saves
 * no partial progress. Returns the command's size, or 0 if the incremental parser must handle the
 * input. */
static size_t parse_short_command(struct resp_parser *p, const struct resp_limits *limits,
                                  struct bytes in)
{
    const uint8_t *end = in.at + in.len;
    struct bytes *args = p->args;
    uint32_t n = 0;
    const uint8_t *at = parse_short_length_line(in.at, end, '*', &n);

    if (at == NULL || n > p->args_cap || n > limits->args_max) return 0;
    for (uint32_t i = 0; i < n; i++)
        if ((at = parse_short_bulk(at, end, &args[i])) == NULL) return 0;
    /* Checking the whole command's size against the limits also covers each argument and line. */
    const size_t used = (size_t)(at - in.at);
    if (used > limits->bulk_max || used > limits->inline_max) return 0;
    p->n_args = n;
    return used;
}

void resp_keep_command(struct resp_parser *p, struct bytes in, size_t used)
{
    if (in.at[0] != '*') return; /* An inline command is short. */
    p->args_base = (uintptr_t)in.at;
    p->parsed_bytes = used;
    p->args_left = 0;
}

/* ---- skipping a command ---- */

struct bytes resp_partial_command_name(const struct resp_parser *p, struct bytes in)
{
    if (p->args_left <= 0 || p->n_args == 0) return (struct bytes){0};
    return (struct bytes){in.at + (uintptr_t)p->args[0].at, p->args[0].len};
}

size_t resp_skip_command(struct resp_parser *p)
{
    const size_t used = p->parsed_bytes;

    check(p->args_left > 0);
    p->is_skipping = true;
    p->parsed_bytes = 0;
    p->n_args = 0;
    if (p->bulk_len >= 0) p->bulk_len += 2;
    return used;
}

/* Discards a length line or a part of an argument of a command that is being skipped. During the
 * skip, `bulk_len` counts the bytes of the argument and its CRLF that are still to come. */
static enum resp_result discard_skipped_input(struct resp_parser *p,
                                              const struct resp_limits *limits, struct bytes in,
                                              struct resp_parsed *out)
{
    if (p->bulk_len < 0) {
        const enum resp_result r = parse_bulk_len(p, limits, in, out);
        if (r != RESP_COMMAND) return r;
        out->used = resp_skip_command(p);
        return RESP_EMPTY;
    }
    if (in.len == 0) return need_more_input(out, 1);
    out->used = in.len < (uint64_t)p->bulk_len ? in.len : (size_t)p->bulk_len;
    p->bulk_len -= (int64_t)out->used;
    if (p->bulk_len > 0) return RESP_EMPTY;
    p->bulk_len = -1;
    p->is_skipping = --p->args_left > 0;
    if (!p->is_skipping) p->args_left = -1;
    return RESP_EMPTY;
}

/* ---- inline commands ---- */

static bool is_space(uint8_t c)
{
    return c == ' ' || (c >= '\t' && c <= '\r');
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
static bool parse_quoted_string(struct cursor *in, uint8_t quote, struct buf *out)
{
    while (in->at < in->end && *in->at != quote) {
        const uint8_t *c = in->at;
        const size_t left = cursor_remaining(in);
        uint32_t byte;

        if (quote == '"' && c[0] == '\\' && left >= 4 && c[1] == 'x' &&
            hex_read(&(struct cursor){c + 2, in->end}, 2, &byte)) {
            buf_put_u8(out, (uint8_t)byte);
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
static bool parse_inline_arg(struct cursor *in, struct buf *out)
{
    while (in->at < in->end) {
        const uint8_t c = *in->at;

        if (c == ' ' || c == '\t' || c == '\r' || c == '\n') return true;
        in->at++;
        if (c == '"' || c == '\'') return parse_quoted_string(in, c, out);
        buf_put_u8(out, c);
    }
    return true;
}

static enum resp_result split_inline_args(struct resp_parser *p, const struct resp_limits *limits,
                                          struct bytes line, struct resp_parsed *out, size_t used)
{
    struct cursor in = cursor_of(line);

    buf_reserve(&p->line, line.len);
    while (true) {
        while (in.at < in.end && is_space(*in.at))
            in.at++;
        if (in.at == in.end) break;

        const size_t start = p->line.len;
        if (!parse_inline_arg(&in, &p->line))
            return protocol_error(out, "Protocol error: unbalanced quotes in request");
        if (p->n_args == limits->args_max)
            return protocol_error(out, "Protocol error: too big inline request");
        add_arg(p, start, p->line.len - start);
    }
    if (p->n_args > 0) arg_offsets_to_pointers(p, p->line.at);
    return finish_command(p, out, used);
}

static enum resp_result parse_inline_command(struct resp_parser *p,
                                             const struct resp_limits *limits, struct bytes in,
                                             struct resp_parsed *out)
{
    const size_t max = limits->inline_max;
    const size_t search_len = in.len <= max ? in.len : max + 1;
    const uint8_t *lf = NULL;

    if (p->scanned_bytes < search_len)
        lf = memchr(in.at + p->scanned_bytes, '\n', search_len - p->scanned_bytes);
    if (lf == NULL) {
        p->scanned_bytes = search_len;
        if (search_len > max) return protocol_error(out, "Protocol error: too big inline request");
        return need_more_input(out, in.len + 1);
    }

    struct bytes line = {in.at, (size_t)(lf - in.at)};
    const size_t used = line.len + 1;
    if (line.len > 0 && line.at[line.len - 1] == '\r') line.len--;
    return split_inline_args(p, limits, line, out, used);
}

enum resp_result resp_parse(struct resp_parser *p, const struct resp_limits *limits,
                            struct bytes in, struct resp_parsed *out)
{
    check(in.len >= p->parsed_bytes);
    check(limits->bulk_max <= INT64_MAX / 2);

    *out = (struct resp_parsed){0};
    if (p->args_left < 0) {
        if (p->scanned_bytes == 0) begin_command(p);
        if (in.len == 0) return need_more_input(out, 1);
        if (in.at[0] != '*') return parse_inline_command(p, limits, in, out);
        const size_t used = parse_short_command(p, limits, in);
        if (LIKELY(used > 0)) return finish_command(p, out, used);

        const enum resp_result r = parse_arg_count(p, limits, in, out);
        if (r != RESP_COMMAND) return r;
    } else if (p->is_skipping) {
        return discard_skipped_input(p, limits, in, out);
    }
    return parse_bulk_args(p, limits, in, out);
}

/* ---- looking ahead ---- */

size_t resp_peek_command(struct bytes in, struct resp_peeked *out)
{
    if (in.len == 0) return 0;
    const uint8_t *end = in.at + in.len;
    uint32_t n = 0;
    const uint8_t *at = parse_short_length_line(in.at, end, '*', &n);

    if (at == NULL || n < 2 || n > ARGS_CAP_RETAINED) return 0;
    for (uint32_t i = 0; i < n; i++) {
        struct bytes argument;

        if ((at = parse_short_bulk(at, end, &argument)) == NULL) return 0;
        if (i == 0) *out = (struct resp_peeked){.name = argument};
        if (i == 1) out->key = argument;
        if (i == 2) out->next = argument;
        if (i >= 2) out->last = argument;
    }
    return (size_t)(at - in.at);
}
