/* SPDX-License-Identifier: Apache-2.0 */
/* The source of a logical resharding, whose sources or destinations are MODE multi or paxos. The
 * modes store keys differently, so the source sends effects that name keys and elements, and the
 * destination writes them in its own way (destination.h). The streams, the windows and the sealing
 * rounds are those of ../source.h.
 *
 * The effects are those of the change feed's full form:
 *
 *  - A source with a leader exports a checkpoint (checkpoint.c) and then tails its log. It replaces
 *    the effects that only MODE raft and primary can apply (log_effect.c).
 *  - The sending replica of a MODE multi or paxos source reads the shard's feed (feed.c), which
 *    reports the current state of each changed key. A counter thus arrives as its total, and no
 *    repetition can count an increment twice.
 *
 * The state exists only in memory. If it is lost, the attempt restarts. */
#pragma once

#include "shard/paxos/feed_entry.h"
#include "shard/reshard/source_state.h"

struct logical_source {
    /* Effects that were read from the checkpoint or the feed. Those before `offset` are routed. */
    struct buf effects;
    size_t offset;
    bool is_complete;      /* No effect in `effects` lacks a part of its value. */
    uint64_t counted_hash; /* The hash of the last key that was counted as copied. */
    struct buf scratch;

    /* ---- checkpoint.c ---- */
    struct store_export *export;
    struct log_index checkpoint_index;
    bool has_read_checkpoint;

    /* ---- log_effect.c ---- */
    size_t element_offset; /* The offset of the next element in the value of a batch effect. */
    uint64_t shrunk_hash;  /* The hash of the key whose elements the last effect removed, or 0. */
    /* The string that was last read from the store, and its last change at that time. */
    struct buf string_key;
    struct log_index string_index;
    uint64_t string_len;

    /* ---- feed.c ---- */
    struct buf cursor;                   /* The id of the last entry, or empty before the first. */
    struct paxos_feed_entry *paxos;      /* The entry that waits for the WAL, or NULL. */
    bool has_scanned_all;                /* The feed's snapshot has passed the last key. */
    struct instant next_read_request_at; /* Limits how often a pending WAL read is requested. */
};

/* ---- source.c ---- */
struct logical_source *logical_source_new(struct mem *mem);
/* Frees s->reshard.source->logical, unless it is NULL. */
void logical_source_free(struct shard *s);
/* Fails the attempt because of `key`. Returns PAUSE_EVENT. */
enum source_pause logical_fail(struct shard *s, enum reshard_failure failure, struct bytes key);
/* Adds an effect that the destination can apply to the streams that need it. Unless the result is
 * PAUSE_DONE, the caller must later repeat the call with the same effect. */
enum source_pause logical_route_effect(struct shard *s, const struct effect *e,
                                       int64_t *budget_bytes);
typedef enum source_pause logical_router(struct shard *s, const struct effect *e,
                                         int64_t *budget_bytes);
/* Passes the remaining `effects` to `route`, and then empties that buffer. */
enum source_pause logical_route_buffered(struct shard *s, logical_router *route,
                                         int64_t *budget_bytes);

/* ---- checkpoint.c ---- */
/* Opens the last checkpoint and enters STEP_COPYING, if that is possible now. */
enum source_pause logical_open_checkpoint(struct shard *s);
/* Adds the checkpoint's next effects to the streams. Enters STEP_TAILING after the last one. */
enum source_pause logical_copy_checkpoint(struct shard *s, int64_t *budget_bytes);

/* ---- log_effect.c ---- */
/* Like logical_route_effect(), for any effect of a checkpoint or log entry with the index `at`. */
enum source_pause logical_route_log_effect(struct shard *s, const struct effect *e,
                                           struct log_index at, int64_t *budget_bytes);

/* ---- feed.c ---- */
/* Does the work of shard_source_step() in the sending replica of a source without a leader. */
enum source_pause logical_run_feed(struct shard *s, struct source_step_limits *limits,
                                   struct source_status *status);
/* Frees the entry of a MODE paxos feed that waits for the WAL, if there is one. */
void logical_end_paxos_entry(struct shard *s);
/* Passes entries from the WAL to that entry. */
void logical_on_entries_loaded(struct shard *s, const struct wal_read_result *done);

/* ---- ops.c ---- */
extern const struct logical_ops shard_logical_ops;
