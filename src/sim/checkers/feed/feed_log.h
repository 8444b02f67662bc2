/* SPDX-License-Identifier: Apache-2.0 */
/* The reference for the readers of the change feed (workloads/feed/feed_reader.h): every log
 * entry that a replica has held, and the state of the shard after that entry.
 *
 * A term and an index identify an entry and all entries before it. The entries of a shard
 * therefore form a tree, which branches where a new leader has replaced entries. The states
 * come from replaying a branch into a private store. */
#pragma once

#include "replication/raft/raft.h"
#include "sim/checkers/feed/feed_map.h"
#include "sim/world/world.h"

struct feed_log;

struct feed_log_entry {
    struct feed_log *log;
    struct feed_log_entry *previous; /* NULL for the first entry that was seen. */
    struct term term;
    struct log_index index;
    bool is_committed;
    /* The shard's state after this entry can be computed, because the checker has seen all entries
     * up to this one. False after `sennit recover`, which replaces the log with a checkpoint of a
     * new term. */
    bool has_state;
    /* The entry changes data that the feed's JSON format reports. Data that a resharding copies
     * does not count. */
    bool has_changes;
    /* The entry sets the counters of a stream. That may create an empty stream. */
    bool has_stream_head;
    bool commits_transaction; /* The entry resolves a cross-shard transaction. */

    /* The remaining fields are private. */
    struct buf payload;
    bool has_hash;
    uint64_t hash;
};

/* Records the new and the newly committed entries of a replica in *log, which is NULL at
 * first. Call this after each event loop iteration. */
void feed_log_record(struct world *w, struct feed_log **log, const struct raft *raft,
                     const struct raft_info *info);
/* Returns the group's entry with this id, or NULL if no replica has held that entry. */
struct feed_log_entry *feed_log_find(const struct world *w, struct group_id group, struct term term,
                                     struct log_index index);
/* Returns whether `e` is `ancestor` or comes after `ancestor` in the same branch. */
bool feed_log_descends_from(const struct feed_log_entry *e, const struct feed_log_entry *ancestor);
/* Returns whether the committed log of one of the group's epochs has replaced the entry. */
bool feed_log_is_replaced(const struct world *w, struct group_id group,
                          const struct feed_log_entry *e);
/* Returns the shard's data after an entry that has a state. The result is valid until the
 * next call for that shard. */
const struct feed_map *feed_log_state_after(struct feed_log_entry *e);
/* Returns the hash of feed_log_state_after(), which is remembered for each entry. */
uint64_t feed_log_state_hash(struct feed_log_entry *e);
