/* SPDX-License-Identifier: Apache-2.0 */
/* list - what the commands on one list and on several share.  Private to src/data. */
#pragma once

#include "data/collection/elements.h"

bool list_open(struct elements *e, const struct command_call *call, uint32_t at);
void list_push(struct elements *e, bool left, struct bytes value);
/* So many as an array, if there is room for the answer; it says so if not. */
bool list_pop(struct elements *e, bool left, uint64_t n);
/* One, appended; false: there is none. */
bool list_take(struct elements *e, bool left, struct buf *value);
MUST_USE bool list_side(struct bytes word, bool *left); /* LEFT or RIGHT */
