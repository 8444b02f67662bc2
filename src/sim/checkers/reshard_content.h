/* SPDX-License-Identifier: Apache-2.0 */
/* Summarizes the data that a resharding moves, and compares the summaries of the sources and
 * the destinations. These are the rules RS2 and RS5 of reshard_check.h. */
#pragma once

#include "sim/world/world.h"

/* The content of one shard at one log index. */
struct reshard_content {
    struct group_id group;
    uint16_t slot_first, slot_last;
    /* Arrays of hashes of the keys, of the held locks and of the request ids. */
    struct buf keys, locks, requests;
    uint64_t fencing_token; /* The last fencing token, or 0. */
    /* Two collections share a tree id, or one has an id that the shard may assign later. */
    bool has_conflicting_tree_id;
};

/* An array of the contents of several shards. */
struct reshard_contents {
    const struct reshard_content *const *at;
    uint32_t n;
};

/* Returns whether two shards have a hash slot in common. */
static inline bool reshard_content_overlaps(const struct reshard_content *a,
                                            const struct reshard_content *b)
{
    return a->slot_first <= b->slot_last && b->slot_first <= a->slot_last;
}

/* Returns whether `key` has the keyspace prefix `prefix`. An empty prefix matches every
 * key. */
bool reshard_key_has_prefix(struct bytes key, struct bytes prefix);
struct reshard_content reshard_content_new(struct mem *mem, const struct meta_shard *shard);
/* Replaces the summary with that of the replica's keys and locks that match `prefix`,
 * including uncommitted changes. */
void reshard_content_read(struct reshard_content *c, struct shard *s, struct bytes prefix);
/* Fails the run unless the destinations hold the content of the sources. The locks are
 * compared only if `has_locks` is set. */
void reshard_content_compare(struct world *w, struct reshard_contents sources,
                             struct reshard_contents destinations, bool has_locks);
/* Finds a key of the replica that matches `prefix` and was last changed at or before
 * `index`. Returns false if there is none. */
bool reshard_find_old_key(struct shard *s, struct bytes prefix, struct log_index index,
                          struct bytes *key);
/* Finds a key of the replica that `meta` routes to another shard. Returns false if there is
 * none. */
bool reshard_find_stray_key(struct shard *s, const struct meta *meta, struct bytes *key);
/* Returns the index of the last change to the replica's seal or END records, or 0. */
struct log_index reshard_last_marker_index(struct shard *s);
