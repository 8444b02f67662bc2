/* SPDX-License-Identifier: Apache-2.0 */
/* Two reliable byte streams, one in each direction, over messages that may be lost,
 * duplicated or reordered. A catch-up sends summaries in one direction and edits in the
 * other.
 *
 * Each message has a stream offset and acknowledges the opposite stream. It also sets a
 * limit up to which the peer may send, so a slow consumer delays no acknowledgement.
 *
 * No timer retransmits data, because on a slow link that would duplicate megabytes that
 * are only queued. Instead, a side that receives an offset beyond its data reports a gap,
 * and the peer starts a new *pass* from the acknowledged offset. A gap report names its
 * pass, so each loss causes one retransmission. The side that began the transfer (the
 * *initiator*) sends empty messages periodically, and the other side replies to every
 * message. That reveals the loss of the last message in either direction. */
#pragma once

#include "shard/catch_up/byte_queue.h"
#include "shard/resend_window.h"

enum {
    /* Each side may send this much before it has received a limit. */
    DUPLEX_WINDOW_MIN = 1 << 20,
    DUPLEX_DATA_MAX = 1 << 20, /* Maximum stream bytes in one message. */
};

struct duplex {
    bool is_initiator;
    bool must_send; /* A message must be sent, even without data. */

    /* The outgoing stream from offset window.acked on. Set `out_ended` after its last byte. */
    struct byte_queue out;
    struct resend_window window;
    uint64_t send_limit;
    bool out_ended, end_sent;

    /* The incoming stream up to offset `received`, without the consumed bytes. */
    struct byte_queue in;
    uint64_t received, receive_limit;
    /* The peer's retransmission round (pass) in which data was found missing, or 0. */
    uint64_t gap_pass;
    bool in_ended;

    /* Counters that each side increases while it works, even if it has nothing to send. */
    uint64_t progress, peer_progress;
};

struct duplex duplex_new(struct mem *mem, bool is_initiator);
void duplex_free(struct duplex *c);
/* Processes a message. Returns false and changes nothing if the message is malformed. */
MUST_USE bool duplex_receive(struct duplex *c, struct bytes message);
/* Removes `len` bytes from the incoming stream, and lets the peer send up to `window`
 * bytes beyond them. */
void duplex_consume(struct duplex *c, size_t len, uint64_t window);
/* Returns the number of stream bytes that may be sent now. */
uint64_t duplex_sendable_bytes(const struct duplex *c);
/* Returns whether a message must be sent even if it cannot carry data. */
bool duplex_must_send(const struct duplex *c);
/* Appends a message with the next `len` bytes, at most duplex_sendable_bytes(). */
void duplex_encode_message(struct duplex *c, size_t len, struct buf *out);
