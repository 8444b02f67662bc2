/* SPDX-License-Identifier: Apache-2.0 */
/* Parses JSON text (RFC 8259) into a source.
 *
 *      struct json_value value;
 *      struct json_error error;
 *
 *      if (!json_parse(&value, text, mem, &error)) return fail(error.text);
 *      use(&value.source, &value.root);
 *      json_value_free(&value);
 *
 * The text must be valid UTF-8 with at most JSON_DEPTH_MAX nested containers. A number without a
 * fraction or exponent stays exact if it fits into 64 bits, and every other number becomes the
 * nearest double. If an object repeats a name, the member has the first position and the last
 * value. A scalar without escapes needs no memory. */
#pragma once

#include "data/json/error.h"
#include "data/json/source.h"

struct json_value {
    struct json_source source;
    struct json_node root;
    uint32_t depth; /* The deepest nesting of containers: 0 for a scalar, 1 for [1], and so on. */

    struct bytes text;
    struct buf entries;   /* All nodes except the root. The children of a container are adjacent. */
    struct buf sorted;    /* For each large object, its members' indexes in the order of names. */
    struct buf unescaped; /* The strings that have escapes in the text. */
};

/* Parses all of `text`, which must stay valid until json_value_free(). On failure, fills `*error`,
 * and `*value` holds no memory. */
MUST_USE bool json_parse(struct json_value *value, struct bytes text, struct mem *mem,
                         struct json_error *error);
/* Works like json_parse(), but ignores the limit of the allocator. */
MUST_USE bool json_parse_unlimited(struct json_value *value, struct bytes text, struct mem *mem,
                                   struct json_error *error);
/* Returns whether `text` is one JSON object that may be copied into a document of base/json.h: the
 * text is printable, and has no white space around the object. */
MUST_USE bool json_is_printable_object(struct bytes text, struct mem *mem);
void json_value_free(struct json_value *value);
