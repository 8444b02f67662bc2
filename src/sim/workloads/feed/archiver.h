/* SPDX-License-Identifier: Apache-2.0 */
/* A simulated `sennit backup --follow` of one keyspace. The archiver reads the raw feeds at
 * uneven speeds, runs the real rounds of data/archive/horizon.h, and keeps its records in
 * memory. After GONE or LOST it stops, and the records so far stay valid. */
#pragma once

#include "data/archive/cut.h"
#include "data/archive/horizon.h"
#include "sim/workloads/sim_conn.h"

enum { ARCHIVER_STREAMS_MAX = 48, ARCHIVER_TEXT_MAX = 96 };

struct archiver_record {
    enum {
        ARCHIVED_SNAPSHOT = 1,
        ARCHIVED_ENTRY,
        /* A resharding has moved keys of `entry.shard` to the shard `number`. */
        ARCHIVED_SUCCESSOR,
        /* A restore includes entries of `entry.shard` only up to log index `number`. */
        ARCHIVED_LIMIT,
        ARCHIVED_HORIZON,
    } kind;
    struct cut_entry entry; /* For ARCHIVED_HORIZON, `time_ms` is the latest restorable time. */
    uint64_t number;
    size_t effects_offset, effects_len; /* A range of archiver.effects. */
};

struct archiver_stream {
    struct archiver *archiver;
    struct sim_conn conn;
    uint32_t shard;
    char name[ARCHIVER_TEXT_MAX], id[ARCHIVER_TEXT_MAX];
    uint32_t n_sources; /* Unfinished streams of the shards that this shard replaces. */
    bool is_waiting, sent_xinfo, is_finished;
    uint64_t next_ns;
};

struct archiver {
    struct world *world;
    struct prng prng;
    struct horizon horizon;
    struct archiver_stream streams[ARCHIVER_STREAMS_MAX];
    uint32_t n_streams;
    struct buf records; /* An array of struct archiver_record. */
    struct buf effects;
    bool has_stopped;
};

/* Starts reading the streams in `reply`, the reply to KEYSPACE FEED. `a` must never move. */
void archiver_begin(struct archiver *a, struct world *w, struct bytes reply);
