/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the strings and numbers of JSON texts and of paths.
 *
 * Each function that can fail returns NULL or a description of the problem. After a failure, the
 * cursor is at the byte that caused the problem. */
#pragma once

#include "data/json/source.h"

/* Skips spaces, tabs and line breaks. */
static inline void json_skip_space(struct cursor *in)
{
    while (in->at < in->end &&
           (*in->at == ' ' || *in->at == '\n' || *in->at == '\r' || *in->at == '\t'))
        in->at++;
}

/* Skips the next byte if that byte is `c`, and returns whether it was. */
static inline bool json_skip_byte(struct cursor *in, char c)
{
    if (in->at == in->end || *in->at != (uint8_t)c) return false;
    in->at++;
    return true;
}

static inline bool json_is_at_digit(const struct cursor *in)
{
    return in->at < in->end && *in->at >= '0' && *in->at <= '9';
}

/* Reads a string. The cursor is at the opening quote, which may be any byte. `*out` points into the
 * input, or into `unescaped` if the string has escapes. The first such string reserves enough space
 * for the rest of the input, so `unescaped` never moves. Unescaped control characters are errors
 * unless `allows_controls` is set. */
const char *json_read_string(struct cursor *in, bool allows_controls, struct buf *unescaped,
                             struct bytes *out);
/* Reads a number, and sets the kind and the value of `*out`. */
const char *json_read_number(struct cursor *in, struct mem *mem, struct json_node *out);
