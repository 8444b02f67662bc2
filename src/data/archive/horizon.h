/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the times that a continuous backup can be restored to. This module does no I/O.
 *
 * A backup reads one feed stream per shard, and the streams advance independently. A
 * cross-shard transaction may therefore be in one stream long before it is in another. A
 * "horizon" is a time and one log index per shard, the "limit", such that:
 *
 *  H1  Every write and every transaction part with an earlier time is at or before the limit.
 *  H2  If one part of a transaction is at or before a limit, all parts have been read.
 *
 * H2 does not depend on clocks. A round finds the next horizon with XINFO STREAM:
 *
 *  1. Each shard reports its watermark (shard/txn/entry_time.h) and its last index, the limit.
 *     A transaction up to that limit is committed, so all its parts are prepared by now.
 *  2. After all have replied, each shard reports its last index again. All those parts were
 *     prepared at or before that index.
 *  3. The shard is asked until it has resolved everything that was prepared up to that index.
 *  4. The stream is read up to the shard's last reply.
 *
 * A "span" is a range of restorable times. The snapshots are from different times and may
 * contain parts of transactions, so a span begins after every time seen in its first round. */
#pragma once

#include "base/check.h"
#include "base/hmap.h"

/* The reply to XINFO STREAM. */
struct horizon_info {
    int64_t watermark_ms; /* 0 if the shard cannot report a watermark. */
    uint64_t last_index;
    /* Log index at which the oldest unresolved transaction was prepared, or 0. */
    uint64_t prepared_index;
    bool is_empty; /* The stream has no entries: its first id is its last. */
};

enum horizon_step {
    HORIZON_QUERY_LIMIT = 1,
    HORIZON_HAS_LIMIT,
    HORIZON_QUERY_PREPARED,
    HORIZON_QUERY_RESOLVED,
    HORIZON_READING,
    HORIZON_DONE,
};

struct horizon_stream {
    uint32_t shard;
    /* The shard's log index in the new restore point. Valid after horizon_advance() has returned
     * true. */
    uint64_t limit;

    /* The remaining fields are private. */
    enum horizon_step step;
    bool has_snapshot, is_finished;
    uint64_t read_index, awaited_index;
    /* The stream's last index in the latest XINFO STREAM reply that had `is_empty` set. */
    uint64_t empty_index;
};

struct horizon {
    struct hmap streams; /* Maps a shard to its struct horizon_stream. */
    /* The current range of restorable times. from_ms is 0 until the range's first round. */
    int64_t from_ms, to_ms;
    enum horizon_step step;  /* QUERY_LIMIT, QUERY_PREPARED, or DONE between rounds. */
    bool bug_skips_prepared; /* A deliberate bug for the simulator. */

    /* The remaining fields are private. */
    int64_t round_ms, newest_ms;
};

/* Returns a horizon without streams. */
struct horizon horizon_new(struct mem *mem);
/* Frees all streams. */
void horizon_free(struct horizon *h);

/* Adds a stream that has been read up to the index `read_index`. A stream that starts with a
 * snapshot ends the current range of restorable times. */
void horizon_add_stream(struct horizon *h, uint32_t shard, bool has_snapshot, uint64_t read_index);
/* Removes a stream whose keyspace was dropped. This ends the current range of restorable times. */
void horizon_remove_stream(struct horizon *h, uint32_t shard);
/* Records an entry after the snapshot, or the snapshot's last entry. */
void horizon_on_entry(struct horizon *h, uint32_t shard, uint64_t index, int64_t time_ms);
/* Records that XREAD has returned no entries. */
void horizon_on_empty_read(struct horizon *h, uint32_t shard);
/* Records that a resharding has ended the stream. Add the streams of the new shards first. */
void horizon_finish_stream(struct horizon *h, uint32_t shard);

/* Starts a round of queries that finds the next restore point. Does nothing during a round or while
 * a snapshot is incomplete. */
void horizon_begin_round(struct horizon *h);
/* Returns whether the round needs a reply to XINFO STREAM from this shard. */
bool horizon_needs_stream_info(const struct horizon *h, uint32_t shard);
/* Handles the reply to a request that was sent while horizon_needs_stream_info() was true. */
void horizon_on_stream_info(struct horizon *h, uint32_t shard, const struct horizon_info *info);
/* Continues the search for the next restore point. Returns true if the round has ended and has
 * extended the range of restorable times. */
MUST_USE bool horizon_advance(struct horizon *h);
