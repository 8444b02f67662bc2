/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the texts of the change feed: stream names, ids and the field `next`. */
#pragma once

#include "base/bytes.h"

/* The parts of "__feed__:{KEYSPACE}:SHARD:CLUSTER", which ":prefix=TEXT" and then ":raw" or ":full"
 * may follow. */
struct stream_name_parts {
    struct bytes keyspace, cluster;
    struct bytes prefixes; /* Equal for streams with the same prefixes, and empty without any. */
    uint32_t shard;
    bool is_raw;
};

/* Returns false if `text` is not a stream name. */
MUST_USE bool parse_feed_stream_name(struct bytes text, struct stream_name_parts *out);
/* Returns whether `id` is "0", "$", or two decimal numbers with a dash between them. */
bool feed_id_is_valid(struct bytes id);
/* Compares two ids other than "$" as pairs of numbers of any size, like memcmp(). */
int feed_id_compare(struct bytes a, struct bytes b);

/* One element of the field `next`, which names a stream that continues the feed after a resharding.
 * The slices point into the field. */
struct feed_successor {
    struct bytes stream, id;
    struct bytes sources; /* A JSON array of stream names, for feed_parse_next_source(). */
    struct bytes mode;    /* The stream's mode after a logical resharding, or else empty. */
    uint32_t first_slot, last_slot;
};

/* Returns whether `next` is well-formed. */
bool feed_next_field_is_valid(struct bytes next);
/* Reads one successor from the rest of a `next` field, and advances *rest. Returns false
 * at the end of the field. */
MUST_USE bool feed_parse_next_successor(struct bytes *rest, struct feed_successor *out);
/* Reads one name from the rest of feed_successor.sources, and advances *rest. Returns false at the
 * end of the array. */
MUST_USE bool feed_parse_next_source(struct bytes *rest, struct bytes *name);

/* Removes the first word from a text whose words are separated by spaces or tabs, and
 * returns that word. The word is empty at the end of the text. */
struct bytes feed_pop_word(struct bytes *rest);
