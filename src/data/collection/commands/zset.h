/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the sorted set operations that several files share. A member's rank is its
 * index in score order. Private to src/data. */
#pragma once

#include "data/collection/bulk.h"

enum zset_range_type { BY_RANK = 0, BY_SCORE, BY_LEX };

/* Opens the sorted set in args[1]. Returns false after replying with an error. */
bool zset_open(struct elements *e, const struct command_call *call);
/* Parses a score, and returns whether it is valid. */
MUST_USE bool zset_parse_score(struct bytes text, double *out);
/* Returns the score of an element of either index. A member of a plain set has the score 1. */
double zset_element_score(const struct elements *e, const struct tree_element *element);
/* Writes a member and its score to the reply. */
void zset_reply_member_and_score(struct elements *e, struct reply *reply,
                                 const struct tree_element *element);
/* Pops up to `n` members with the highest (if `highest`) or lowest scores, and replies with them.
 * With `pairs`, each member and its score form an array. Returns false after replying with an
 * error; nothing is popped then. */
bool zset_pop_and_reply(struct elements *e, bool highest, uint64_t n, bool pairs);

/* Returns whether the text is a valid bound of a BYLEX range. */
bool zset_is_lex_bound(struct bytes text);
/* Finds the members between two valid BYLEX bounds, and appends the ranges of their ranks
 * to `spans`, an array of struct rank_span. */
void zset_find_lex_spans(const struct elements *set, struct bytes low, struct bytes high,
                         struct buf *spans);
/* Returns whether `member` lies between two valid BYLEX bounds. */
bool zset_lex_range_contains(struct bytes low, struct bytes high, struct bytes member);

/* Adds a member and its score to a command's result. `key` is a scratch buffer. Returns
 * false if the result has exceeded a limit. */
bool zset_add_to_result(struct result_set *g, struct buf *key, struct bytes member, double score);
/* Returns whether Redis leaves the members of this valid BYLEX range undefined, because the scores
 * of the set differ. */
bool zset_lex_range_is_undefined(const struct elements *set, struct bytes low, struct bytes high);
