/* SPDX-License-Identifier: Apache-2.0 */
/* Splits the texts that a source returns, such as the replies to INFO and CLIENT LIST. */
#pragma once

#include <stdio.h>

#include "base/text.h"

/* Removes the text up to the next `separator` from *text, and returns that text. */
static inline struct bytes next_token(struct bytes *text, char separator)
{
    const uint8_t *end = memchr(text->at, separator, text->len);
    const struct bytes part = {text->at, end != NULL ? (size_t)(end - text->at) : text->len};
    const size_t used = part.len + (end != NULL);

    *text = (struct bytes){text->at + used, text->len - used};
    return part;
}

static inline bool text_contains(struct bytes text, const char *word)
{
    return text.len > 0 && memmem(text.at, text.len, word, strlen(word)) != NULL;
}

static inline uint64_t parse_number_or_zero(struct bytes text)
{
    int64_t number;

    return parse_i64(text, &number) && number > 0 ? (uint64_t)number : 0;
}
