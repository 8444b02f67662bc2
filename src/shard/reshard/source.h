/* SPDX-License-Identifier: Apache-2.0 */
/* The leader of a source fills the streams to its destinations (stream.h). The caller sends
 * the batches.
 *
 *      shard_source_step(shard, &turn, &status);        in each event loop iteration
 *      for each of shard_source_streams(): send reshard_stream_next_batch() ...
 *      shard_source_on_reply(shard, destination, &reply, now);
 *
 * The source proceeds in these steps:
 *
 *  1. From now on, a RENAME whose keys will be in different shards is logged as a copy and a
 *     delete. Earlier prepared transactions may contain a plain RENAME, so the source waits
 *     for them.
 *  2. The source waits for a checkpoint that includes those transactions, and copies it.
 *  3. The source tails the log from that checkpoint on. The log is kept until then.
 *  4. In each sealing round, the source logs the seal, waits for prepared transactions,
 *     tails the rest of the log and sends END.
 *
 * The state exists only in the leader's memory. A new leader continues from what the
 * destinations have (resume.h). Below feature level 5, the attempt restarts instead.
 *
 * logical/source.h describes the differences in a logical resharding. */
#pragma once

#include "meta/reshard_record.h"
#include "shard/log_reader.h"
#include "shard/reshard/stream.h"
#include "shard/shard.h"

/* The limits of one call of shard_source_step(). */
struct source_step_limits {
    struct instant now;
    /* The work that the source may do, in bytes. The call subtracts what it has used. */
    int64_t budget_bytes;
    /* The copy and the tail each pause while this many bytes are uncommitted. */
    uint64_t copy_window_bytes, tail_window_bytes;
};

enum source_progress {
    SOURCE_COPYING = 1,
    SOURCE_TAILING,
    SOURCE_CAUGHT_UP, /* The lag is small enough to start sealing. */
    SOURCE_ENDED,     /* Every destination has committed the END of `round`. */
    SOURCE_FAILED,    /* The attempt cannot continue, for the reason in `failure`. */
};

struct source_status {
    enum source_progress progress;
    enum reshard_failure failure;
    struct failed_key failed_key; /* The key that has caused a permanent failure. */
    bool has_just_failed;         /* No earlier status had `failure`. */
    struct server_id awaited;     /* A replica without which no round can end, or 0. */
    uint64_t round;
    uint64_t keys_sent, keys_total, bytes_sent, lag_bytes;
    bool has_checkpoint; /* The source has opened its checkpoint and not read all of it. */
    bool must_step;      /* The caller must call shard_end_iteration(). */
    /* If not 0, the caller must read the entries from this one up to the applied index
     * with wal_read(), and pass the result to shard_source_on_entries_loaded(). */
    struct log_index load_from;
    struct instant wake; /* When the source can continue without another event, or 0. */
};

/* Starts or continues the work of a source in the attempt that the metadata shows. The
 * replica must be a ready leader or the sending replica, with RESHARD_ROLE_SOURCE. */
void shard_source_step(struct shard *s, struct source_step_limits *limits,
                       struct source_status *status);
/* Returns the source's streams and sets `n` to their number, which is 0 if the source has
 * failed or has not started. */
struct reshard_stream *shard_source_streams(struct shard *s, uint32_t *n);
/* Handles a destination's reply. A reply to another stream is ignored. */
void shard_source_on_reply(struct shard *s, struct group_id destination,
                           const struct batch_reply *reply, struct instant now);
/* Takes the log entries that source_status.load_from asked for. */
void shard_source_on_entries_loaded(struct shard *s, const struct wal_read_result *done);
