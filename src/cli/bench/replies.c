/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the streaming reply scanner of replies.h. */
#include "cli/bench/replies.h"

#include "base/text.h"

/* Sets *line to the next line, without CRLF. If the input ends first, saves the partial
 * line and returns false. */
static bool take_line(struct replies *r, struct cursor *in, struct bytes *line)
{
    const size_t left = cursor_remaining(in);
    const uint8_t *end = left > 0 ? memchr(in->at, '\n', left) : NULL;
    const struct bytes found = {in->at, end != NULL ? (size_t)(end - in->at) : left};

    in->at += found.len + (end != NULL);
    if (end != NULL && r->len == 0) { /* Common case: the whole line is in this input. */
        *line = found;
    } else {
        const size_t room = REPLY_LINE_MAX - r->len;
        const size_t kept = found.len < room ? found.len : room;
        if (kept > 0) memcpy(r->line + r->len, found.at, kept);
        r->len += (uint32_t)kept;
        if (end == NULL) return false;
        *line = (struct bytes){r->line, r->len};
        r->len = 0;
    }
    if (line->len > 0 && line->at[line->len - 1] == '\r') line->len--;
    return true;
}

/* Parses the length of a bulk string. Returns REPLY_MORE if the string's bytes follow. */
static enum reply begin_bulk(struct replies *r, struct bytes length)
{
    int64_t n;

    if (!parse_i64(length, &n) || n < -1) return REPLY_BROKEN;
    if (n == -1) return REPLY_NIL;
    r->skip = (uint64_t)n + 2;
    return REPLY_MORE;
}

/* Parses the length of an array, and adds the elements to the number of values still
 * expected. No stack is needed for nested arrays. */
static enum reply begin_array(struct replies *r, struct bytes length)
{
    int64_t n;

    if (!parse_i64(length, &n) || n < -1 || n > UINT32_MAX) return REPLY_BROKEN;
    if (n == -1) return REPLY_NIL;
    r->due += (uint64_t)n;
    return REPLY_GOOD;
}

static enum reply keep_error(struct replies *r, struct bytes text)
{
    if (r->worst == REPLY_ERROR) return REPLY_ERROR;
    if (text.len > REPLY_LINE_MAX) text.len = REPLY_LINE_MAX;
    memcpy(r->why, text.at, text.len);
    r->error = (struct bytes){r->why, text.len};
    return REPLY_ERROR;
}

static enum reply skip_bulk(struct replies *r, struct cursor *in)
{
    const size_t left = cursor_remaining(in);
    const size_t taken = left < r->skip ? left : (size_t)r->skip;

    in->at += taken;
    r->skip -= taken;
    return r->skip == 0 ? REPLY_GOOD : REPLY_MORE;
}

static enum reply next_value(struct replies *r, struct cursor *in)
{
    struct bytes line;

    if (r->skip > 0) return skip_bulk(r, in);
    if (!take_line(r, in, &line)) return REPLY_MORE;
    if (line.len == 0) return REPLY_BROKEN;

    const struct bytes rest = {line.at + 1, line.len - 1};
    switch (line.at[0]) {
    case '+':
    case ':': return REPLY_GOOD;
    case '-': return keep_error(r, rest);
    case '*': return begin_array(r, rest);
    case '$': {
        const enum reply begun = begin_bulk(r, rest);
        return begun == REPLY_MORE ? skip_bulk(r, in) : begun;
    }
    default: return REPLY_BROKEN;
    }
}

enum reply replies_next(struct replies *r, struct cursor *in)
{
    if (cursor_remaining(in) == 0) return REPLY_MORE;
    if (r->due == 0) {
        r->due = r->each > 0 ? r->each : 1;
        r->worst = REPLY_GOOD;
    }
    while (r->due > 0) {
        const enum reply value = next_value(r, in);
        if (value == REPLY_MORE || value == REPLY_BROKEN) return value;
        r->due--;
        if (value > r->worst) r->worst = value;
    }
    return r->worst;
}
