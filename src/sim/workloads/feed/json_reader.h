/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the JSON that servers send to simulated clients, without building a tree. A value
 * is a slice of the original text.
 *
 *      struct cursor in = json_children(changes);
 *      while (json_next(&in, NULL, &change))
 *          if (json_get_bytes(change, "key", &key)) ...
 *
 * The text must have no white space between its tokens. Malformed text fails a check(),
 * and thus the run. */
#pragma once

#include "base/buf.h"

/* Returns a cursor over the elements of an array or the members of an object. */
struct cursor json_children(struct bytes container);
/* Reads the next member of an object or, if `name` is NULL, the next element of an array.
 * Returns false at the end. */
bool json_next(struct cursor *in, struct bytes *name, struct bytes *value);
/* Replaces the contents of `out` with the unescaped text of a string. */
void json_unescape(struct bytes string, struct buf *out);
/* Replaces the contents of `out` with the bytes that a string encodes in base64. */
void json_decode_base64(struct bytes string, struct buf *out);

/* Returns the value of an object's member, or empty bytes if the member is absent. */
struct bytes json_get(struct bytes object, const char *name);
/* Returns whether the member is the string `text`, which must need no escapes. */
bool json_member_equals(struct bytes object, const char *name, const char *text);
/* Returns the value of an integer member, or `absent`. */
int64_t json_get_int(struct bytes object, const char *name, int64_t absent);
/* Replaces the contents of `out` with the string member NAME or the decoded member
 * NAME_base64. If the object has neither, empties `out` and returns false. */
bool json_get_bytes(struct bytes object, const char *name, struct buf *out);
