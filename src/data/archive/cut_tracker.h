/* SPDX-License-Identifier: Apache-2.0 */
/* Computes the latest time at which the entries read so far form a complete cut. This module does
 * no I/O. docs/internals/recovery.md defines the terms.
 *
 * The cut time is the earliest closed time of all streams. That rule alone would be wrong for a
 * promised closed time: the shard's next leader may have a slower clock, and prepare a transaction
 * before the promised time. A cut could then have only the transaction's parts in other shards.
 *
 * A part in any stream proves that all shards have prepared the transaction. A promise that was
 * requested after the part was read therefore accounts for the transaction. So the tracker lowers
 * each promise to the commit times of the parts that were read after its request.
 *
 * A cut consists of the entries that were read when its time was computed. An entry that breaks a
 * promise arrives later, and belongs to a later cut. */
#pragma once

#include "base/hmap.h"

/* What one reply of a stream says about times. An absent value is 0. */
struct cut_progress {
    int64_t closed_ms, promised_ms;
    /* The earliest commit time in the reply of a transaction's part, or of a snapshot, which may
     * contain parts. */
    int64_t earliest_part_ms;
};

struct cut_tracker {
    struct hmap streams;      /* Maps a shard to its times. */
    bool bug_trusts_promises; /* A deliberate bug for the simulator. */
};

/* Returns a tracker without streams. */
struct cut_tracker cut_tracker_new(struct mem *mem);
/* Frees all streams. */
void cut_tracker_free(struct cut_tracker *t);

/* Adds a stream, or restarts an existing one. Its closed time is 0 until its first reply. */
void cut_tracker_add_stream(struct cut_tracker *t, uint32_t shard);
/* Removes a stream that has ended. */
void cut_tracker_remove_stream(struct cut_tracker *t, uint32_t shard);
/* Records a reply. The stream's next request must be sent after this reply was received. */
void cut_tracker_on_reply(struct cut_tracker *t, uint32_t shard, struct cut_progress progress);
/* Records that a forced failover at `time_ms` has replaced the leader that the stream was read
 * from. The old leader's closed times do not cover the new leader's writes. */
void cut_tracker_on_forced_failover(struct cut_tracker *t, uint32_t shard, int64_t time_ms);

/* Returns the closed time of one stream, or 0. The cut time of any set of streams is the earliest
 * of these times. The result may decrease, but earlier cuts stay valid. */
int64_t cut_tracker_closed_time(const struct cut_tracker *t, uint32_t shard);
