/* SPDX-License-Identifier: Apache-2.0 */
/* Writes BATCH and PIECE frames to a connection's output, and limits how much is written.
 *
 * A link is "long" if it leaves the region, has a long round trip, or is a tunnel. A long
 * link has a send window (window.h). On a short link, only the socket limits the sender,
 * so a cluster on one LAN exchanges no marks and receipts.
 *
 * Frames are compressed (compression.h) as --compress says. The setting only concerns the
 * sender, because every server of feature level 4 can decompress. A tunnel is never
 * compressed itself, but the connections that carry it may be.
 *
 *    FRAME_MARK body:    u64 number of the mark, starting at 1
 *    FRAME_RECEIPT body: u64 number of the mark, u64 the receiver's monotonic time */
#pragma once

#include "peer/compression.h"
#include "peer/peer.h"
#include "peer/window.h"

struct peer_conn;

struct transmit {
    /* The next four fields describe the link. They are updated at `classify_at`. */
    bool is_long_link, has_window, compresses, combines_batches;
    struct instant classify_at;
    /* A short round trip has been measured on this link, so a longer one indicates overload and not
     * distance. */
    bool has_seen_short_rtt;
    struct send_window *window; /* NULL if the connection has never had a window. */
    struct instant receipt_at;  /* When the last receipt arrived. */
    /* The number of the received MARK frame that still needs a RECEIPT, or 0. */
    uint64_t mark_to_confirm;
    struct compressor *compressor;
    /* Bytes before compression that were written in this event loop iteration. */
    uint64_t iteration_bytes;
    /* Small batches wait until this time, to be sent together (`combines_batches`). */
    struct instant batch_at;
};

/* Frees the window and the compressor. */
void transmit_free(struct server *s, struct transmit *t);
/* Updates what is known about the link. Call this before sending in each iteration. */
void transmit_begin_flush(struct server *s, struct peer_conn *c);
/* Writes the flow-control frames (RECEIPT and MARK) that are due. */
void transmit_end_flush(struct server *s, struct peer_conn *c);

/* Returns how many bytes of bulk data the connection takes now. */
uint64_t transmit_bulk_space(const struct server *s, const struct peer_conn *c);
/* Returns how many bytes of small messages the connection takes now. */
uint64_t transmit_small_space(const struct server *s, const struct peer_conn *c);
/* Returns whether the connection has no send window, or one with space. */
bool transmit_window_is_open(const struct server *s, const struct peer_conn *c);
/* Returns whether the send queues are starved: the link works, but urgent messages have kept its
 * send window full for a long time. `last_progress_at` is when a send queue last sent data. */
bool transmit_is_starved(const struct server *s, const struct peer_conn *c,
                         struct instant last_progress_at);
/* Returns the number of bytes that a send queue may send in one turn. */
uint64_t transmit_slice_bytes(const struct peer_conn *c);
/* Returns whether a batch of `bytes` should wait for more messages. If so, the caller
 * must try again at c->transmit.batch_at. */
bool transmit_delays_batch(const struct server *s, const struct peer_conn *c, size_t bytes);

/* Writes a BATCH frame with these messages. */
void transmit_batch(struct server *s, struct peer_conn *c, struct bytes messages);
/* Writes a PIECE frame. */
void transmit_piece(struct server *s, struct peer_conn *c, const struct piece *piece);
/* Handles a MARK or RECEIPT frame. Returns false if the frame is malformed. */
MUST_USE bool transmit_on_mark_or_receipt(struct server *s, struct peer_conn *c,
                                          const struct frame *f);
