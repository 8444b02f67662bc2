/* SPDX-License-Identifier: Apache-2.0 */
/* Read access to a JSON document, wherever the document is kept.
 *
 * A source is one document: a parsed text (text/value.h) or a stored key. A node is one value in
 * a source. A container is an array or an object, and its children are its elements or members.
 * Paths, comparison and the writer use only this interface, so they work on both kinds of source.
 *
 * A node is a plain value that can be copied and needs no cleanup. Its name and its string belong
 * to the source, and must stay valid until the source is closed or changed. */
#pragma once

#include "base/buf.h"

/* A document has at most this many nested containers, as in RedisJSON. */
enum { JSON_DEPTH_MAX = 128 };

/* Stored documents contain these numbers. */
enum json_kind {
    JSON_NULL = 0,
    JSON_FALSE = 1,
    JSON_TRUE = 2,
    JSON_INTEGER = 3,
    JSON_UNSIGNED = 4, /* An integer above INT64_MAX. Smaller integers are always JSON_INTEGER. */
    JSON_DOUBLE = 5,   /* Always finite. */
    JSON_STRING = 6,
    JSON_ARRAY = 7,
    JSON_OBJECT = 8,
};

struct json_node {
    enum json_kind kind;
    union {
        int64_t integer;
        uint64_t unsigned_integer;
        double real;
        struct bytes string;   /* Valid UTF-8 without escapes. May contain zero bytes. */
        uint8_t container[16]; /* Identifies an array or object. Private to the source. */
    };
    struct bytes name; /* The name of a member of an object. Empty in other nodes. */
    union {
        struct bytes bytes;
        uint64_t words[2];
    } handle; /* Identifies this node, for example by its tree key. Private to the source. */
};

struct json_source;

struct json_source_ops {
    /* Returns the number of children of an array or object. */
    uint64_t (*length)(struct json_source *source, const struct json_node *container);
    /* Finds the member `name` of an object. Returns false if the object has no such member. */
    bool (*member)(struct json_source *source, const struct json_node *object, struct bytes name,
                   struct json_node *out);
    /* Appends all members of an object to `out` as struct json_node, in insertion order. */
    void (*members)(struct json_source *source, const struct json_node *object, struct buf *out);
    /* Stores `count` elements of an array in `out`, starting at index `first`. The elements must
     * exist. */
    void (*elements)(struct json_source *source, const struct json_node *array, uint64_t first,
                     size_t count, struct json_node *out);
};

/* An implementation has this struct as its first field. */
struct json_source {
    const struct json_source_ops *ops;
};

static inline bool json_is_container(const struct json_node *node)
{
    return node->kind == JSON_ARRAY || node->kind == JSON_OBJECT;
}

static inline bool json_is_number(const struct json_node *node)
{
    return node->kind == JSON_INTEGER || node->kind == JSON_UNSIGNED || node->kind == JSON_DOUBLE;
}

/* Returns the double that is nearest to a number. */
static inline double json_number_as_double(const struct json_node *number)
{
    if (number->kind == JSON_DOUBLE) return number->real;
    return number->kind == JSON_INTEGER ? (double)number->integer
                                        : (double)number->unsigned_integer;
}
