/* SPDX-License-Identifier: Apache-2.0 */
/* Prints the documents of --json, which are built with base/json.h, and adds server replies
 * to them. A "map" is a RESP2 array of alternating names and values. */
#pragma once

#include <stdio.h>

#include "base/json.h"
#include "libclient/resp_client.h"

/* Returns an empty document. */
struct buf json_begin(void);
/* Prints and frees a document, or a part of a document. */
void json_print(FILE *out, struct buf *doc);
/* Works like json_print(), and ends the line. */
void json_print_line(FILE *out, struct buf *doc);

/* Returns a document with an open object. json_print_object() closes the object, prints the
 * document as a line of stdout, and frees it. */
struct buf json_begin_object(void);
void json_print_object(struct buf *doc);

/* Appends a number with `decimals` digits after the point. */
void json_add_fixed(struct buf *doc, const char *name, int decimals, double v);
/* Appends a value as null, a number, a string or an array. Within an array, nested arrays
 * are treated as maps and become objects; all other elements become strings. */
void json_add_value(struct buf *doc, const char *name, const struct resp_value *v);
/* Appends a map as an object, or null if `map` is NULL. */
void json_add_map(struct buf *doc, const char *name, const struct resp_value *map);
/* Appends the fields of a map and their aliases to an open object. */
void json_add_map_fields(struct buf *doc, const struct resp_value *map);
/* Appends an array of maps as an array of objects. The array is empty if `rows` is NULL. */
void json_add_rows(struct buf *doc, const char *name, const struct resp_value *rows);
/* Starts a member whose name is the text of `name`. Append its value with the name NULL. */
void json_put_field_name(struct buf *doc, const struct resp_value *name);
/* For each field of `map` that has an obsolete name, appends the value under its documented name,
 * such as "problem" for "trouble". Names that `map` already has are skipped, so this affects only
 * replies from older servers. The caller must append the original fields too, because existing
 * scripts read them. */
void json_add_aliases(struct buf *doc, const struct resp_value *map);

/* Prints an array of maps as an array of objects, and ends the line. */
void json_print_rows(FILE *out, const struct resp_value *rows);
/* Prints the reply to a successful change, either as plain text or, if `json` is set, as
 * {"ok":true,"text":...}. */
void print_success_reply(FILE *out, bool json, const struct resp_value *reply);
