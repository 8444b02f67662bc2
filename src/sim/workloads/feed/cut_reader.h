/* SPDX-License-Identifier: Apache-2.0 */
/* A simulated cluster feed (mirror/feed/cluster_feed.h). The reader follows the catalog stream and
 * the full form of all other streams at uneven speeds, and computes cuts with the real
 * data/archive/cut_tracker.h. It stops if entries are lost. It checks the rules for commit times in
 * docs/internals/recovery.md:
 *
 *  CT1  No entry has a commit time before an earlier closed time of its stream.
 *  CT2  A write is later than the creation of its keyspace, and than the writes of the shards that
 *       its shard replaces. It is not before those shards' closed times.
 *  CT3  The DROP of a keyspace is later than its writes.
 *  CT8  While all servers are reachable, the reader can finish the log of a dropped keyspace. */
#pragma once

#include "data/archive/cut_tracker.h"
#include "data/effect.h"
#include "sim/workloads/sim_conn.h"

enum { CUT_READER_STREAMS_MAX = 200, CUT_READER_TEXT_MAX = 1024 };

struct cut_stream {
    struct cut_reader *reader;
    struct sim_conn conn;
    uint32_t shard;
    char name[CUT_READER_TEXT_MAX], id[CUT_READER_TEXT_MAX];
    bool has_pending_write; /* A write takes effect with the next entry that has a commit time. */
    uint32_t n_sources;     /* Unfinished streams of the shards that this shard replaces. */
    bool is_waiting, has_ended;
    uint64_t next_ns;
    int64_t snapshot_ms; /* As in struct cluster_stream. */
    int64_t closed_ms;
    int64_t began_ms;   /* Every write must be after this time. */
    int64_t written_ms; /* The latest commit time of a write, also in the replaced shards. */
    int64_t dropped_ms; /* The commit time of the keyspace's DROP, or 0. */
};

struct cut_sink {
    void *ctx;
    /* Reports an effect of a shard. `commit_ms` is 0 in a snapshot, and `txn` is empty outside of
     * cross-shard transactions. */
    void (*on_effect)(void *ctx, uint32_t shard, const struct effect *e, int64_t commit_ms,
                      struct bytes txn);
    /* Reports that the effects so far form a cut at this time, at which a real sink could stop. */
    void (*on_cut)(void *ctx, int64_t time_ms);
};

struct cut_reader {
    struct world *world;
    struct cut_sink sink;
    struct prng prng;
    struct cut_tracker tracker;
    struct cut_stream streams[CUT_READER_STREAMS_MAX];
    uint32_t n_streams;
    bool has_stopped;
};

/* Starts with a snapshot of the stream in `reply`, the reply to KEYSPACE FEED *. `r` must never
 * move. */
void cut_reader_begin(struct cut_reader *r, struct world *w, struct cut_sink sink,
                      struct bytes reply);
