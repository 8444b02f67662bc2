/* SPDX-License-Identifier: Apache-2.0 */
/* Splits the texts that a server returns, such as the replies to INFO and CLIENT LIST. */
#pragma once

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

/* Returns whether `line` is one of the lines of `text`. */
static inline bool text_has_line(struct bytes text, struct bytes line)
{
    while (text.len > 0)
        if (bytes_equal(next_token(&text, '\n'), line)) return true;
    return false;
}

/* Removes the next line from a reply to INFO, and splits it. Returns false at the end. */
static inline bool info_next_field(struct bytes *text, struct bytes *name, struct bytes *value)
{
    if (text->len == 0) return false;
    struct bytes line = next_token(text, '\n');

    *name = next_token(&line, ':');
    *value = next_token(&line, '\r');
    return true;
}

/* Finds the field `name` in a reply to INFO. Sets *value to an empty text if there is none. */
static inline bool info_find(struct bytes text, const char *name, struct bytes *value)
{
    for (struct bytes other; info_next_field(&text, &other, value);)
        if (bytes_equal_nocase(other, name)) return true;
    *value = BYTES_OF("");
    return false;
}

/* Returns the value that info_find() finds. */
static inline struct bytes info_get(struct bytes text, const char *name)
{
    info_find(text, name, &text);
    return text;
}

static inline bool info_equals(struct bytes text, const char *name, const char *value)
{
    return bytes_equal_str(info_get(text, name), value);
}
