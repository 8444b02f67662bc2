/* SPDX-License-Identifier: Apache-2.0 */
/* Parses RESP replies for the simulated clients. See reply.h. */
#include "sim/workloads/reply.h"

#include "base/text.h"

static bool find_line(struct bytes in, size_t from, struct bytes *out, size_t *after)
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
static enum parse_reply_result parse_part(struct bytes in, size_t *at, struct parsed_part *out)
{
    struct bytes text;
    size_t next;

    if (*at >= in.len) return PARSED_INCOMPLETE;
    if (!find_line(in, *at + 1, &text, &next)) return PARSED_INCOMPLETE;
    *out = (struct parsed_part){.type = (char)in.at[*at], .text = text};
    const bool has_number = out->type == ':' || out->type == '$' || out->type == '*' ||
                            out->type == '>' || out->type == '%';
    if (!has_number && out->type != '+' && out->type != '-' && out->type != '_')
        return PARSED_INVALID;
    if (has_number && !parse_i64(text, &out->n)) return PARSED_INVALID;
    if (out->type == '$' && out->n >= 0) {
        const size_t len = (size_t)out->n;
        if (in.len - next < len + 2) return PARSED_INCOMPLETE;
        if (in.at[next + len] != '\r' || in.at[next + len + 1] != '\n') return PARSED_INVALID;
        out->text = (struct bytes){in.at + next, len};
        next += len + 2;
    }
    if ((out->type == '$' || out->type == '*') && out->n < 0) out->type = '_';
    *at = next;
    return PARSED_COMPLETE;
}

enum parse_reply_result parse_reply(struct bytes in, struct parsed_reply *out)
{
    int64_t left = 1;
    size_t at = 0;

    out->n_parts = 0;
    while (left > 0) {
        if (out->n_parts == PARSED_PARTS_MAX) return PARSED_INVALID;
        struct parsed_part *p = &out->parts[out->n_parts];
        const enum parse_reply_result r = parse_part(in, &at, p);
        if (r != PARSED_COMPLETE) return r;
        out->n_parts++;
        left--;
        if (p->type == '*' || p->type == '>') left += p->n;
        if (p->type == '%') left += 2 * p->n;
    }
    out->used_bytes = at;
    return PARSED_COMPLETE;
}
