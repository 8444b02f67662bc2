/* SPDX-License-Identifier: Apache-2.0 */
/* json - replies as JSON. */
#pragma once

#include <stdio.h>

#include "cli/client.h"

void json_text(FILE *out, struct bytes text);
/* A number stays one; of an array the texts of its elements, and as objects those that are maps. */
void json_value(FILE *out, const struct value *v);
void json_map(FILE *out, const struct value *map);   /* of names and values: an object */
void json_pairs(FILE *out, const struct value *map); /* the same without its braces */
/* "name":"text", with a comma behind it */
void json_field(FILE *out, const char *name, struct bytes text);
/* Prints a standard name for each field of `map` whose name in the server's reply is obscure,
 * such as "problem" for "trouble". Each pair starts with a comma. The original fields must be
 * printed too, because existing scripts read them. */
void json_aliases(FILE *out, const struct value *map);
void json_rows(FILE *out, const struct value *rows); /* an array of maps */
/* The answer of a command that changes something: {"ok":true}, or its text. */
void json_or_text(FILE *out, bool json, const struct value *reply);
