/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the facts of a diagnosis (diagnosis.h). A "row" is one map of a reply, encoded in RESP2. An
 * empty text is a row without fields, and a field that an older version lacks reads as unknown. */
#pragma once

#include "resp/reply.h"

/* Runs the next statement with `element` set to each element of the encoded array `array`. */
#define FOR_EACH_FACT(element, array)                                                              \
    for (struct bytes element, element##_rest = fact_elements(array);                              \
         fact_pop(&element##_rest, &element);)

/* Returns the elements of an encoded array, or an empty text for any other value. */
struct bytes fact_elements(struct bytes array);
/* Moves the first encoded value of `*rest` to `*value`. Returns false if there is none. */
bool fact_pop(struct bytes *rest, struct bytes *value);
/* Returns the encoded value of a field, or an empty text. */
struct bytes fact_find(struct bytes row, const char *field);
/* Returns a text field, or an empty text. */
struct bytes fact_text(struct bytes row, const char *field);
/* Returns an integer field, or -1. */
int64_t fact_number(struct bytes row, const char *field);
/* Returns whether a text field has the value `text`. */
bool fact_is(struct bytes row, const char *field, const char *text);
/* Returns the text before the first `delimiter`, and removes both from `*rest`. */
struct bytes pop_item(struct bytes *rest, char delimiter);
