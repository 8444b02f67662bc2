/* SPDX-License-Identifier: Apache-2.0 */
/* Parses RESP replies for the simulated clients. See reply.h. */
#include "sim/workloads/reply.h"

#include "base/text.h"

static bool line(struct bytes in, size_t from, struct bytes *out, size_t *after)
{
    for (size_t i = from; i + 1 < in.len; i++) {
        if (in.at[i] != '\r') continue;
        if (in.at[i + 1] != '\n') return false;
        *out = (struct bytes){in.at + from, i - from};
        *after = i + 2;
        return true;
    }
    return false;
}

/* Parses one RESP value or array header at offset `*at` of `in`, and advances `*at` past
 * the parsed bytes. */
static enum parse_reply_result part(struct bytes in, size_t *at, struct parsed_part *out)
{
    struct bytes text;
    size_t next;

    if (*at >= in.len) return PARSED_MORE;
    if (!line(in, *at + 1, &text, &next)) return PARSED_MORE;
    *out = (struct parsed_part){.type = (char)in.at[*at], .b = text};
    const bool counted = out->type == ':' || out->type == '$' || out->type == '*' ||
                         out->type == '>' || out->type == '%';
    if (!counted && out->type != '+' && out->type != '-' && out->type != '_') return PARSED_BROKEN;
    if (counted && !parse_i64(text, &out->n)) return PARSED_BROKEN;
    if (out->type == '$' && out->n >= 0) {
        const size_t len = (size_t)out->n;
        if (in.len - next < len + 2) return PARSED_MORE;
        if (in.at[next + len] != '\r' || in.at[next + len + 1] != '\n') return PARSED_BROKEN;
        out->b = (struct bytes){in.at + next, len};
        next += len + 2;
    }
    if ((out->type == '$' || out->type == '*') && out->n < 0) out->type = '_';
    *at = next;
    return PARSED_WHOLE;
}

enum parse_reply_result parse_reply(struct bytes in, struct parsed_reply *out)
{
    int64_t left = 1;
    size_t at = 0;

    out->n = 0;
    while (left > 0) {
        if (out->n == PARSED_PARTS_MAX) return PARSED_BROKEN;
        struct parsed_part *p = &out->parts[out->n];
        const enum parse_reply_result r = part(in, &at, p);
        if (r != PARSED_WHOLE) return r;
        out->n++;
        left--;
        if (p->type == '*' || p->type == '>') left += p->n;
        if (p->type == '%') left += 2 * p->n;
    }
    out->used = at;
    return PARSED_WHOLE;
}
