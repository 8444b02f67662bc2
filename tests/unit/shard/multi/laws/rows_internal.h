/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the functions that recognize the exceptions of rows.def, and what they share. Each
 * function checks the situation that its row names, and that the merged value is the one that the
 * row states. */
#pragma once

#include "shard/multi/laws/rows.h"

#define ROW(...)
#define JSON_ROW ROW
#define EXCEPTION(name, ...) bool row_##name(const struct key_history *k, struct place p);
#define JSON_EXCEPTION EXCEPTION
#include "shard/multi/laws/rows.def"
#undef ROW
#undef JSON_ROW
#undef EXCEPTION
#undef JSON_EXCEPTION

const char *merged(const struct key_history *k, struct place p);
struct place owner_of(struct place ttl);
bool is_lww(const struct key_history *k, struct place p);
/* Returns the step whose write of the place clients should see, as a set. The checker's merge
 * script returns the oldest sibling. */
uint32_t winner(const struct key_history *k, struct place p);
bool shows_winner(const struct key_history *k, struct place p);
/* Returns the steps that removed the place, or a container of it, or that replaced the key. */
uint32_t steps_erasing(const struct key_history *k, struct place p);
/* Returns the steps that removed an element which a concurrent step removed too. */
uint32_t steps_removing_twice(const struct history *h);
bool some_order_agrees(const struct key_history *k, struct place p);
double number_at(const struct state *s, struct place p);
bool is_chosen_locally(const struct key_history *k, struct place p);
/* Returns whether each bit of the merged string is that of one of the steps. */
bool has_only_bits_of(const struct key_history *k, struct place p, uint32_t steps);
/* Like has_only_bits_of(), but false unless there are several steps, and one changes bits. */
bool has_bits_of(const struct key_history *k, struct place p, uint32_t steps);
