/* SPDX-License-Identifier: Apache-2.0 */
/* Writes JSON into a buffer.
 *
 *      json_open(out, NULL, '{');
 *      json_add_str(out, "name", "s1");        {"name":"s1","ports":[6379]}
 *      json_open(out, "ports", '[');
 *      json_add_uint(out, NULL, 6379);
 *      json_close(out, ']');
 *      json_close(out, '}');
 *
 * A NULL name stands for an element of an array, or for the outermost value. The writer
 * has no state: the last byte of the buffer shows whether a comma is needed. So the
 * buffer must be empty or end with white space before the outermost value. The output is
 * always valid UTF-8, whatever the strings contain. */
#pragma once

#include "base/buf.h"

/* Appends `text` as a quoted string. A byte that is not part of valid UTF-8 becomes four
 * characters such as \xff in the string's value. Control characters, '<', '>' and '&' use
 * the \u form, so that the document is also safe to print on a terminal. */
void json_put_text(struct buf *out, struct bytes text);
/* Starts a member or an element: appends a comma if needed, and "name": unless `name` is
 * NULL. The caller then appends the value. */
void json_put_name(struct buf *out, const char *name);
/* Starts an object ('{') or an array ('['). */
void json_open(struct buf *out, const char *name, char bracket);
/* Ends an object ('}') or an array (']'). */
void json_close(struct buf *out, char bracket);

/* Each of these functions appends one member or element. */
void json_add_text(struct buf *out, const char *name, struct bytes text);
void json_add_int(struct buf *out, const char *name, int64_t v);
void json_add_uint(struct buf *out, const char *name, uint64_t v);
void json_add_bool(struct buf *out, const char *name, bool v);
void json_add_null(struct buf *out, const char *name);
/* Appends a string, or null if `text` is NULL. */
void json_add_str(struct buf *out, const char *name, const char *text);
/* Appends a string, or null if `text` is empty. */
void json_add_text_or_null(struct buf *out, const char *name, struct bytes text);
/* Appends a number, or null if the number is not `known`. */
void json_add_int_or_null(struct buf *out, const char *name, bool known, int64_t v);
