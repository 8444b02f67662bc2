/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the streaming reply scanner of reply_scanner.h. */
#include "cli/bench/reply_scanner.h"

#include "base/text.h"

/* Sets *line to the next line, without CRLF. If the input ends first, saves the partial
 * line and returns false. */
static bool read_reply_line(struct reply_scanner *r, struct cursor *in, struct bytes *line)
{
    const size_t left = cursor_remaining(in);
    const uint8_t *end = left > 0 ? memchr(in->at, '\n', left) : NULL;
    const struct bytes found = {in->at, end != NULL ? (size_t)(end - in->at) : left};

    in->at += found.len + (end != NULL);
    if (end != NULL && r->line_len == 0) { /* Common case: the complete line is in this input. */
        *line = found;
    } else {
        const size_t space = REPLY_LINE_MAX - r->line_len;
        const size_t n_saved = found.len < space ? found.len : space;
        if (n_saved > 0) memcpy(r->line + r->line_len, found.at, n_saved);
        r->line_len += (uint32_t)n_saved;
        if (end == NULL) return false;
        *line = (struct bytes){r->line, r->line_len};
        r->line_len = 0;
    }
    if (line->len > 0 && line->at[line->len - 1] == '\r') line->len--;
    return true;
}

/* Parses the length of a bulk string. Returns REPLY_SCAN_INCOMPLETE if the string's bytes
 * follow. */
static enum reply_scan_result parse_bulk_header(struct reply_scanner *r, struct bytes length)
{
    int64_t n;

    if (!parse_i64(length, &n) || n < -1) return REPLY_SCAN_INVALID;
    if (n == -1) return REPLY_SCAN_NIL;
    r->bulk_bytes_left = (uint64_t)n + 2;
    return REPLY_SCAN_INCOMPLETE;
}

/* Parses the length of an array, and adds the elements to the number of values still
 * expected. No stack is needed for nested arrays. */
static enum reply_scan_result parse_array_header(struct reply_scanner *r, struct bytes length)
{
    int64_t n;

    if (!parse_i64(length, &n) || n < -1 || n > UINT32_MAX) return REPLY_SCAN_INVALID;
    if (n == -1) return REPLY_SCAN_NIL;
    r->values_left += (uint64_t)n;
    return REPLY_SCAN_OK;
}

static enum reply_scan_result save_first_error(struct reply_scanner *r, struct bytes text)
{
    if (r->worst == REPLY_SCAN_ERROR) return REPLY_SCAN_ERROR;
    if (text.len > REPLY_LINE_MAX) text.len = REPLY_LINE_MAX;
    memcpy(r->error_storage, text.at, text.len);
    r->error = (struct bytes){r->error_storage, text.len};
    return REPLY_SCAN_ERROR;
}

static enum reply_scan_result skip_bulk(struct reply_scanner *r, struct cursor *in)
{
    const size_t left = cursor_remaining(in);
    const size_t taken = left < r->bulk_bytes_left ? left : (size_t)r->bulk_bytes_left;

    in->at += taken;
    r->bulk_bytes_left -= taken;
    return r->bulk_bytes_left == 0 ? REPLY_SCAN_OK : REPLY_SCAN_INCOMPLETE;
}

static enum reply_scan_result scan_next_value(struct reply_scanner *r, struct cursor *in)
{
    struct bytes line;

    if (r->bulk_bytes_left > 0) return skip_bulk(r, in);
    if (!read_reply_line(r, in, &line)) return REPLY_SCAN_INCOMPLETE;
    if (line.len == 0) return REPLY_SCAN_INVALID;

    const struct bytes rest = {line.at + 1, line.len - 1};
    switch (line.at[0]) {
    case '+':
    case ':': return REPLY_SCAN_OK;
    case '-': return save_first_error(r, rest);
    case '*': return parse_array_header(r, rest);
    case '$': {
        const enum reply_scan_result begun = parse_bulk_header(r, rest);
        return begun == REPLY_SCAN_INCOMPLETE ? skip_bulk(r, in) : begun;
    }
    default: return REPLY_SCAN_INVALID;
    }
}

enum reply_scan_result reply_scanner_next(struct reply_scanner *r, struct cursor *in)
{
    if (cursor_remaining(in) == 0) return REPLY_SCAN_INCOMPLETE;
    if (r->values_left == 0) {
        r->values_left = r->replies_per_request > 0 ? r->replies_per_request : 1;
        r->worst = REPLY_SCAN_OK;
    }
    while (r->values_left > 0) {
        const enum reply_scan_result value = scan_next_value(r, in);
        if (value == REPLY_SCAN_INCOMPLETE || value == REPLY_SCAN_INVALID) return value;
        r->values_left--;
        if (value > r->worst) r->worst = value;
    }
    return r->worst;
}
