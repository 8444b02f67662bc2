/* SPDX-License-Identifier: Apache-2.0 */
/* Matches many glob patterns in one pass over a text. Each byte of the text costs one step for
 * every 128 bytes of patterns. Each byte of the patterns needs 32 bytes of memory. */
#pragma once

#include "base/buf.h"

struct glob_set;

/* Returns a set of `n` patterns, which are numbered from 0. The set keeps no pointers to
 * `patterns`. */
struct glob_set *glob_set_new(struct mem *mem, const struct bytes *patterns, uint32_t n);
/* Frees a set. Accepts NULL. */
void glob_set_free(struct glob_set *set, struct mem *mem);
/* Returns the number of steps (glob.h) that glob_set_match() takes for a text of `len` bytes. */
uint64_t glob_set_estimate_steps(const struct glob_set *set, size_t len);
/* Matches all patterns against `text`, and stores the results in the set. */
void glob_set_match(struct glob_set *set, struct bytes text);
/* Returns whether a pattern matched in the last call of glob_set_match(). */
bool glob_set_has_matched(const struct glob_set *set, uint32_t pattern);
