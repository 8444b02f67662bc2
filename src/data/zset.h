/* SPDX-License-Identifier: Apache-2.0 */
/* zset - what the commands on one sorted set and on several share.  Private to src/data. */
#pragma once

#include "data/elements.h"

struct span { /* of ranks, without `to` */
    uint64_t from, to;
};
enum zset_by { BY_RANK = 0, BY_SCORE, BY_MEMBER };

bool zset_open(struct elements *e, const struct command_call *call); /* its first key */
MUST_USE bool zset_score_read(struct bytes text, double *out);
void zset_put(struct elements *e, struct bytes member, double score);
/* Member and score, also of a set's member, which has 1. */
void zset_give(struct elements *e, struct reply *reply, const struct element *element);
/* Whether these are ends of a range. */
enum outcome zset_ends(const struct command_call *call, enum zset_by by,
                       struct bytes first, struct bytes last);
/* With `reverse` the first of them is the upper one. */
struct span zset_span(const struct elements *e, enum zset_by by, struct bytes first,
                      struct bytes last, bool reverse);
void zset_reply(struct elements *e, struct span span, bool reverse, bool scores,
                bool pairs);
/* False: there is no room for the answer, which says so, and nothing is taken. */
bool zset_pop(struct elements *e, bool most, uint64_t n, bool pairs);

/* Members with their scores, to be put under the first key in place of what it has. */
void zset_gather(struct buf *all, struct bytes member, double score);
void zset_store(const struct command_call *call, struct bytes all);
