/* SPDX-License-Identifier: Apache-2.0 */
/* The sending end of the stream from one source to one destination.
 *
 * Effects are added to the "open" batch. Closing that batch gives it the next sequence
 * number. A closed batch is kept until the destination has committed it. If a batch is
 * refused or the destination's leader changes, the stream goes back and resends. If no reply
 * arrives in time, the stream resends only its last batch, and the reply to that batch shows
 * what is missing. */
#pragma once

#include "shard/resend_window.h"
#include "shard/reshard/batch.h"

enum {
    BATCH_BYTES = 60 << 10, /* The open batch is closed when it reaches this size. */
    /* A batch of this size is sent by reference. A smaller message can overtake it. */
    BATCH_LARGE_BYTES = 128 << 10,
};

struct closed_batch {
    struct block *block;
    struct closed_batch *next;
};

/* The sums over all streams of a source. */
struct stream_totals {
    uint64_t queued_bytes; /* The open batches, and the batches that are not committed. */
    uint64_t committed_bytes;
};

struct reshard_stream {
    struct group_id destination;
    struct stream_totals *totals;
    /* The header of the last closed batch, except that its position already includes the open
     * batch. */
    struct stream_record record;
    struct stream_position inherited;  /* The position that the previous leader reached. */
    struct buf open;                   /* The open batch's header and user data, or empty. */
    struct buf open_system;            /* The open batch's system items (batch.h). */
    size_t missing_bytes;              /* The open batch lacks this many bytes of a large value. */
    struct closed_batch *first, *last; /* The batches after window.acked. */
    /* Sequence numbers. A batch counts as acknowledged when the destination has committed it. */
    struct resend_window window;
    uint64_t last_copy_sequence; /* The last batch with a part of the copy, or 0 if unknown. */

    struct server_id leader; /* The presumed leader of the destination, or 0. */
    /* For the caller's choice of `leader`: the leader that the local replica of the destination
     * last knew, and the number of replicas that were tried. */
    struct server_id local_leader;
    uint32_t n_tries;
    struct instant send_at; /* Nothing is sent before this time. */
    bool is_stalled;        /* No batch committed since the start or the last resend. */
};

/* Starts a stream with an empty first batch, which finds the destination's leader. */
void reshard_stream_begin(struct reshard_stream *x, struct mem *mem, struct group_id destination,
                          const struct stream_record *record, struct stream_totals *totals);
void reshard_stream_free(struct reshard_stream *x);

/* ---- filling ---- */
/* Adds an effect to the open batch. `after` is the stream's position with that effect. */
void reshard_stream_add_effect(struct reshard_stream *x, const struct effect *e,
                               struct stream_position after);
/* Starts a batch with the effect `e`, whose value is passed to reshard_stream_append_value()
 * later. */
void reshard_stream_begin_large_value(struct reshard_stream *x, const struct effect *e,
                                      struct stream_position after);
/* Moves the stream to a new position without an effect. */
void reshard_stream_advance(struct reshard_stream *x, struct stream_position after);
/* Adds the next bytes of a large value, and closes the batch after the last byte. */
void reshard_stream_append_value(struct reshard_stream *x, struct bytes part);
/* Closes the open batch if it has effects and no earlier batch awaits its commit. */
void reshard_stream_flush(struct reshard_stream *x);
/* Closes the open batch and marks it as the last one (END) of a sealing round. The fields of `end`
 * from `round` on are copied to the batch's header. */
void reshard_stream_close_end_batch(struct reshard_stream *x, const struct stream_record *end);
/* Notes that the stream has the whole copy, and returns whether the destination has confirmed the
 * copy. Call this repeatedly. */
bool reshard_stream_end_copy(struct reshard_stream *x);

/* ---- sending ---- */
/* Returns the next batch to send to x->leader, or NULL. The stream counts the batch as sent. */
struct block *reshard_stream_next_batch(struct reshard_stream *x, struct instant now);
/* Makes the stream resend all uncommitted batches to `to`, which may be 0. */
void reshard_stream_redirect(struct reshard_stream *x, struct server_id to, struct instant now);
/* Handles a reply with the status BATCH_COMMITTED, BATCH_REFUSED or BATCH_NOT_LEADER. */
void reshard_stream_on_reply(struct reshard_stream *x, const struct batch_reply *reply,
                             struct instant now);
/* Prepares a resend if a reply is overdue. `base_ns` is the timeout for a small batch.
 * Returns when to call this function again, or 0. */
struct instant reshard_stream_check_timeout(struct reshard_stream *x, struct instant now,
                                            uint64_t base_ns);
