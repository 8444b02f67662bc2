/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the RESP2 reply to an XREAD of one stream of the change feed. A malformed reply
 * fails a check(), and thus the run.
 *
 *      struct feed_reply entries = feed_reply_open(reply);
 *      while (feed_reply_next_entry(&entries, &entry)) ... */
#pragma once

#include "base/bytes.h"

/* One entry. All members point into the reply, and are empty if the field is absent. */
struct feed_reply_entry {
    struct bytes id;
    struct bytes changes, effects; /* The JSON form and the raw form. */
    struct bytes time, txn, shards, prepared, prepared_index, snapshot, next;
    struct bytes commit, closed;             /* Only in the full form. */
    struct bytes promised, streams, adopted; /* The full form of a shard or of the catalog. */
    bool is_current, is_merged;
};

struct feed_reply {
    struct bytes stream;
    int64_t entries_left;
    struct cursor in;
};

/* Starts reading a reply that is not an error. A null reply has no entries. */
struct feed_reply feed_reply_open(struct bytes reply);
/* Reads the next entry. Returns false at the end. */
bool feed_reply_next_entry(struct feed_reply *r, struct feed_reply_entry *out);
/* Splits an id of MODE raft or primary into its term and index. */
void feed_reply_split_id(struct bytes id, uint64_t *term, uint64_t *index);
/* Returns the group id in the name of a stream. */
uint32_t feed_stream_group_id(struct bytes stream);
