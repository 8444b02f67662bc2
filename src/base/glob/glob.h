/* SPDX-License-Identifier: Apache-2.0 */
/* Matches a client's glob pattern against many texts, and counts the work. For a single
 * match, use glob_match().
 *
 *      struct glob g = glob_compile(mem, pattern);
 *      while (g.steps < GLOB_BATCH_STEPS && next_key(&key))
 *          if (glob_matches_text(&g, key)) ...
 *      glob_free(&g); */
#pragma once

#include "base/buf.h"

/* Returns whether `text` matches the Redis glob `pattern` (* ? [abc] [^a] [a-z] \x). The
 * matcher does not recurse, and even a hostile pattern takes only O(pattern * text)
 * time. */
bool glob_match(struct bytes pattern, struct bytes text);

/* A caller that can continue later should stop after this many steps. A step takes a few
 * nanoseconds. */
enum { GLOB_BATCH_STEPS = 1 << 21 };

struct glob {
    struct bytes pattern;
    struct buf shortened; /* Holds `pattern` if glob_compile() has rewritten the pattern. */
    uint64_t steps;       /* The total steps of all calls of glob_matches_text(). */
};

/* Prepares `pattern`, which must stay valid until glob_free(). The time of each later match is
 * limited by the length of the text, however long the pattern is. */
struct glob glob_compile(struct mem *mem, struct bytes pattern);
/* Returns whether `text` matches the pattern. */
bool glob_matches_text(struct glob *g, struct bytes text);
/* Frees the memory of glob_compile(). */
void glob_free(struct glob *g);
/* Returns the approximate maximum number of steps that it takes to match one text against
 * `n_patterns` patterns, which have `pattern_bytes` in total. */
uint64_t glob_estimate_steps(uint64_t n_patterns, uint64_t pattern_bytes, size_t text_len);

/* ---- a match that can pause ---- */

enum glob_result { GLOB_MISMATCH, GLOB_MATCH, GLOB_UNDECIDED };
enum { GLOB_WINDOW_POSITIONS = 1 << 16 };

/* The state of a match. The fields are private to glob.c, which defines the terms. */
struct glob_search {
    struct cursor pattern; /* The rest of the pattern after `segment`. */
    struct cursor text;    /* Begins at the window. */
    struct glob_segment {
        struct cursor elements;
        size_t n; /* 0 if the next segment must be read. */
    } segment;
    size_t positions, position; /* The window's size, and the next position to try. */
    uint64_t steps, filter_at, filter_all_at;
    /* While all blocks are being compared, the next block and the number of its first element. */
    const uint8_t *next_block;
    size_t next_element;
    bool is_filtered; /* `candidates` is initialized. */
    uint64_t candidates[GLOB_WINDOW_POSITIONS / 64];
};

/* Begins to match `text`. The pattern and the text must stay valid until the result is known. */
void glob_search_begin(struct glob_search *s, const struct glob *g, struct bytes text);
/* Continues the match, and adds its steps to *spent. Returns GLOB_UNDECIDED once *spent has reached
 * `budget`. The budget is exceeded by at most one window and two passes over the pattern. */
enum glob_result glob_search_continue(struct glob_search *s, uint64_t *spent, uint64_t budget);
