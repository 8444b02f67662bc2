/* SPDX-License-Identifier: Apache-2.0 */
/* Prints server replies as JSON, for --json. A "map" is a RESP2 array of alternating
 * names and values. */
#pragma once

#include <stdio.h>

#include "cli/resp_client.h"

/* Prints `text` as a quoted and escaped JSON string. */
void json_print_string(FILE *out, struct bytes text);
/* Prints a value as null, a number, a string or an array. Within an array, nested arrays
 * are treated as maps and printed as objects; all other elements become strings. */
void json_print_value(FILE *out, const struct resp_value *v);
/* Prints a map as a JSON object. */
void json_print_map(FILE *out, const struct resp_value *map);
/* Prints the fields of a map as JSON pairs, without the enclosing braces. A field with an
 * obsolete name is also printed under its documented name (see json_print_aliases()). */
void json_print_map_fields(FILE *out, const struct resp_value *map);
/* Prints "name":"text" followed by a comma. */
void json_print_field(FILE *out, const char *name, struct bytes text);
/* Prints the fields of `map` that have an obsolete name again under their documented
 * name, such as "trouble" as "problem". A name that `map` already has is skipped, so this
 * function adds names only for older servers. Each pair starts with a comma. The caller
 * must print the original fields too, because existing scripts read them. */
void json_print_aliases(FILE *out, const struct resp_value *map);
/* Prints an array of maps as a JSON array of objects. */
void json_print_rows(FILE *out, const struct resp_value *rows);
/* Prints the reply to a successful change, either as plain text or, if `json` is set, as
 * {"ok":true,"text":...}. */
void print_success_reply(FILE *out, bool json, const struct resp_value *reply);
