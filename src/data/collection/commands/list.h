/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the list operations that list.c shares with the blocking commands. Private to
 * src/data. */
#pragma once

#include "data/collection/elements.h"

/* Pops up to `n` elements and replies with them as an array. If the reply would be too
 * large, replies with an error, pops nothing and returns false. */
bool list_pop_and_reply(struct elements *e, bool left, uint64_t n);
/* Pops one element of a non-empty list. Appends its value to `copy`, or replies with the value if
 * `copy` is NULL. */
void list_pop_one(struct elements *e, bool left, struct buf *copy);
/* Parses LEFT or RIGHT. Returns false for any other word. */
MUST_USE bool list_parse_side(struct bytes word, bool *left);
