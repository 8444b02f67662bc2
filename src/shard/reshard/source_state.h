/* SPDX-License-Identifier: Apache-2.0 */
/* The state of a source's leader, which the files of the source share. */
#pragma once

#include "base/hmap.h"
#include "shard/reshard/source.h"
#include "store/readers/item_reader.h"

/* The progress of copying the checkpoint. */
struct source_copy {
    struct item_reader *reader; /* NULL before and after the copy. */
    uint64_t keys_read, keys_total;
    uint64_t n_trees; /* The number of collections that have received a new tree id. */
    /* An item or page that was read, and whose value is too large to be added at once. The
     * kind is 0 if there is none. */
    struct effect large_effect;
    struct buf large_key;
    struct stream_position after_large;
    /* The collection whose pages are being copied: its ids in the source and in the
     * destination, and the encoded effect that creates its record after the last page. */
    struct tree_id old_id, new_id;
    struct buf record;
    struct stream_position after_record;
    struct reshard_stream *stream; /* The stream of the last user key that moves. */
    uint64_t unmetered_bytes;      /* Copied bytes not yet charged to the rate limit. */
};

struct reshard_source {
    uint32_t attempt;
    enum {
        STEP_AWAITS_UNSEAL = 0, /* This step and the next are explained in resume.h. */
        STEP_AWAITS_POSITIONS,
        STEP_AWAITS_TRANSACTIONS,
        STEP_AWAITS_CHECKPOINT,
        STEP_REPLAYING,
        STEP_COPYING,
        STEP_TAILING,
    } step;
    struct log_index awaited_index; /* The index that the current step waits for. */
    enum reshard_failure failure;
    struct failed_key failed_key; /* The key that has caused a permanent failure. */
    bool has_reported_failure;
    struct logical_source *logical; /* NULL unless the copy is logical (logical/source.h). */
    /* The feed entries that a logical source has read have the replica's state as of this log
     * index, or 0 if they have no complete state. */
    struct log_index current_index;
    bool is_caught_up;
    struct instant stalled_since; /* 0 unless a stream is stalled. */
    bool can_seal; /* Without a leader: the other replicas are ready for a sealing round. */

    struct reshard_stream *streams; /* One for each destination, in the order of ids. */
    uint32_t n_streams;
    struct stream_totals totals;
    uint64_t window_bytes; /* The current step's window in struct source_step_limits. */
    struct source_copy copy;
    struct hmap gaps; /* The hashes of the keys that are gaps (resume.h). */

    struct log_reader log;
    size_t offset;                   /* The offset of the next effect in the entry log.next. */
    struct log_index applied_before; /* The applied index at the previous step. */

    /* The last round for which this leader has logged a seal, and that seal's entry. */
    uint64_t round;
    struct log_index seal_index;
    struct instant sealed_at;
    /* The last log entry to forward before the round's END batch; 0 while a transaction from before
     * the seal is still prepared. */
    struct log_index end_after;
    bool has_sent_end;
};

/* Why source_copy_items() or source_tail_log() has returned. */
enum source_pause {
    PAUSE_DONE = 1, /* Nothing is left to do. */
    PAUSE_BUDGET,   /* The work continues in the next event loop iteration. */
    PAUSE_EVENT,    /* The work waits for a reply or for the WAL, or has failed. */
    PAUSE_TIMER,    /* The work waits for the rate limit or for memory. */
};

/* ---- route.c ---- */
/* Returns the stream for a key or lock name, or NULL if the name stays in the source. */
struct reshard_stream *source_stream_for_key(const struct shard *s, struct bytes name);
/* Returns the streams that receive an effect on a system item, and sets `n` to their number. */
struct reshard_stream *source_system_streams(const struct shard *s, const struct effect *e,
                                             uint32_t *n);
/* Starts a batch for an effect with a value above STORE_PIECE_BYTES, unless the server
 * lacks the memory for that batch. Returns whether the batch was started. */
bool source_begin_large_value(struct shard *s, struct reshard_stream *to, const struct effect *e,
                              struct stream_position after);
/* Returns whether the streams hold as many bytes as the window allows. */
static inline bool source_is_window_full(const struct reshard_source *src)
{
    return src->totals.queued_bytes >= src->window_bytes;
}

/* ---- source.c ---- */
/* Returns the budget for the tail, given that `left_bytes` remain of the iteration's budget. The
 * result grows by twice the size of the new log entries, so the tail keeps up with any writes. */
int64_t source_tail_budget(const struct shard *s, int64_t left_bytes);
/* Closes the last batch (END) of the sealing round in each stream. */
void source_send_end_batch(struct shard *s);

/* ---- copy.c ---- */
/* Returns whether the rate limit covers the bytes that were copied so far. */
bool source_charge_rate_limit(struct shard *s);
/* Adds the next items of the checkpoint to the streams. */
enum source_pause source_copy_items(struct shard *s, int64_t *budget_bytes);
/* Closes the checkpoint and frees the buffers of the copy. */
void source_copy_end(struct source_copy *copy);

/* ---- tail.c ---- */
/* Adds the next pieces of the effect's large value to the stream. Returns PAUSE_DONE after the last
 * piece. Until then, the caller must repeat the call with the same effect. */
enum source_pause source_route_large_effect(struct shard *s, struct reshard_stream *to,
                                            const struct effect *e, int64_t *budget_bytes);
/* Adds the next effects of the entries up to `upto` to the streams, for the tail or for the
 * replay. */
enum source_pause source_tail_log(struct shard *s, struct log_index upto, int64_t *budget_bytes);
