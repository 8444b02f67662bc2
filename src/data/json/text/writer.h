/* SPDX-License-Identifier: Apache-2.0 */
/* Writes nodes as JSON text, in the form that RedisJSON uses. */
#pragma once

#include "data/json/source.h"

/* The options of JSON.GET. With all three empty, the text has no white space. */
struct json_format {
    struct bytes indent;  /* Written once for each level of nesting, after each newline. */
    struct bytes newline; /* Written before each child, and after the last child. */
    struct bytes space;   /* Written after the colon of a member. */
};

/* Initialize the first three fields, and leave the others zero. The writer uses temporary memory
 * from the allocator of `out`. */
struct json_writer {
    struct buf *out;
    struct json_format format;
    /* The writer stops when `out` is longer than this, or would exceed the limit of its allocator.
     * The value 0 sets neither limit. */
    size_t max_bytes;

    bool is_full; /* The writer has stopped, and the text is incomplete. */
    uint32_t depth;
    bool has_child; /* The innermost open container has a child. */
};

/* Writes a node and its descendants. `source` may be NULL if the node is a scalar. */
void json_write_node(struct json_writer *writer, struct json_source *source,
                     const struct json_node *node);

/* These functions put values into containers that no source has, such as the array of a path's
 * matches. Call json_write_element() or json_write_member() before each child. `kind` is
 * JSON_ARRAY or JSON_OBJECT. */
void json_write_open(struct json_writer *writer, enum json_kind kind);
void json_write_element(struct json_writer *writer);
void json_write_member(struct json_writer *writer, struct bytes name);
void json_write_close(struct json_writer *writer, enum json_kind kind);

/* Appends a node and its descendants without white space and without a limit. */
void json_put_node(struct buf *out, struct json_source *source, const struct json_node *node);
/* Appends UTF-8 text as a quoted string. Escapes only the characters that JSON requires. */
void json_put_string(struct buf *out, struct bytes text);

enum { JSON_NUMBER_TEXT_MAX = 32 };
/* Formats a number without a terminating zero, and returns the length. A double has the fewest
 * digits that identify it, and always a fraction or an exponent: 3.0, 0.1, 1e21 or 1.5e-7. */
size_t json_format_number(char text[JSON_NUMBER_TEXT_MAX], const struct json_node *number);
