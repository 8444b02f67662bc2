/* SPDX-License-Identifier: Apache-2.0 */
/* zset - what the commands on one sorted set and on several share.  Private to src/data. */
#pragma once

#include "data/collection/elements.h"

struct span { /* of ranks, without `to` */
    uint64_t from, to;
};
enum zset_by { BY_RANK = 0, BY_SCORE, BY_MEMBER };

bool zset_open(struct elements *e, const struct command_call *call); /* its first key */
MUST_USE bool zset_score_read(struct bytes text, double *out);
void zset_put(struct elements *e, struct bytes member, double score);
/* Member and score, also of a set's member, which has 1. */
void zset_give(struct elements *e, struct reply *reply, const struct element *element);
/* False: there is no room for the answer, which says so, and nothing is taken. */
bool zset_pop(struct elements *e, bool most, uint64_t n, bool pairs);

/* Appends a span to an array of ascending spans.  Empty spans are dropped and adjacent ones
 * are merged. */
void zset_add_span(struct buf *spans, struct span span);
/* Returns whether the text is a valid bound of a BYLEX range. */
bool zset_lex_is_bound(struct bytes text);
/* Appends the spans of all members between two valid BYLEX bounds.  Returns false after
 * replying with an error if that takes too many reads. */
MUST_USE bool zset_lex_spans(const struct elements *set, struct bytes low,
                             struct bytes high, struct buf *spans);

/* Members with their scores, to be put under the first key in place of what it has. */
void zset_gather(struct buf *all, struct bytes member, double score);
void zset_store(const struct command_call *call, struct bytes all);
