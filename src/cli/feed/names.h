/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the texts of the change feed: stream names, ids and the field `next`. */
#pragma once

#include "base/bytes.h"

/* The parts of "__feed__:{KEYSPACE}:SHARD:CLUSTER", which may end with ":raw". */
struct feed_name {
    struct bytes keyspace, cluster;
    uint32_t shard;
    bool is_raw;
};

/* Returns false if `text` is not a stream name. */
MUST_USE bool feed_name_parse(struct bytes text, struct feed_name *out);
/* Returns whether `id` is "0", "$", or two decimal numbers with a dash between them. */
bool feed_id_is_valid(struct bytes id);
/* Compares two ids other than "$" as pairs of numbers of any size, like memcmp(). */
int feed_id_compare(struct bytes a, struct bytes b);

/* One element of `next`. The slices point into the field. */
struct feed_successor {
    struct bytes stream, id;
    struct bytes after; /* A JSON array of stream names, for feed_sources_next(). */
};

/* Returns whether `next` is well-formed. */
bool feed_next_is_valid(struct bytes next);
/* Reads one successor from the rest of a `next` field, and advances *rest. Returns false
 * at the end of the field. */
MUST_USE bool feed_successors_next(struct bytes *rest, struct feed_successor *out);
/* Reads one name from the rest of feed_successor.after, and advances *rest. Returns false
 * at the end of the array. */
MUST_USE bool feed_sources_next(struct bytes *rest, struct bytes *name);

/* Removes the first word from a text whose words are separated by spaces or tabs, and
 * returns that word. The word is empty at the end of the text. */
struct bytes feed_take_word(struct bytes *rest);
