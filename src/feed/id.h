/* SPDX-License-Identifier: Apache-2.0 */
/* The ids of the feed in MODE raft and primary: `term-index` for a log entry, and `0-n` for a
 * chunk of a snapshot. The term includes the epoch (base/ids.h). */
#pragma once

#include "shard/shard.h"

enum { FEED_ID_MAX = 2 * 20 + 2 };

struct feed_id {
    struct term term;
    struct log_index index; /* For a snapshot chunk (term 0), the n of the id `0-n`. */
};

/* Parses "0" or two decimal numbers with a dash. Returns false for any other text. */
MUST_USE bool feed_id_parse(struct bytes text, struct feed_id *out);
/* Writes the id to the end of `out` and returns the text. */
struct bytes feed_id_format(struct feed_id id, char out[FEED_ID_MAX]);
/* Returns the id of the log entry `index`. The term is 0 if the log does not have it. */
struct feed_id feed_id_at(const struct shard *shard, struct log_index index);
