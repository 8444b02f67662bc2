/* SPDX-License-Identifier: Apache-2.0 */
/* Matches a client's glob pattern against many texts, and counts the work. For a single
 * match, use glob_match() in text.h.
 *
 *      struct glob g = glob_open(mem, pattern);
 *      while (g.steps < GLOB_BATCH_STEPS && next_key(&key))
 *          if (glob_test(&g, key)) ...
 *      glob_close(&g); */
#pragma once

#include "base/buf.h"

/* A caller that can continue later should stop after this many steps. A step takes a few
 * nanoseconds. */
enum { GLOB_BATCH_STEPS = 1 << 21 };

struct glob {
    struct bytes pattern;
    struct buf shortened; /* Holds `pattern` if glob_open() has rewritten the pattern. */
    uint64_t steps;       /* The work of all calls of glob_test(). */
};

/* Prepares `pattern`, which must stay valid until glob_close(). The time of a later test is
 * limited by the length of the text, however long the pattern is. */
struct glob glob_open(struct mem *mem, struct bytes pattern);
/* Returns whether `text` matches the pattern. */
bool glob_test(struct glob *g, struct bytes text);
/* Frees the memory of glob_open(). */
void glob_close(struct glob *g);
