/* SPDX-License-Identifier: Apache-2.0 */
/* The send window of a connection over a long link, as a state machine without I/O.
 *
 * Bytes that a server has written to a socket can wait in the kernel, in a proxy or in a
 * router. A heartbeat cannot overtake them there, and the socket does not reveal them. A
 * fixed limit does not help either: 8 MB fill a fast link with a long round trip, but
 * take 6 s at 10 Mbit/s. So the sender measures the queue and sizes a window from it.
 *
 * The sender puts numbered "marks" between its frames. The receiving process replies to
 * a mark with a "receipt", which carries the time of arrival. The bytes after the last
 * mark with a receipt are "in flight".
 *
 *  1. The time of arrival minus the time of sending is the one-way delay, plus a constant
 *     difference between the two clocks. The lowest recent value is the "base". The
 *     excess over the base is the time that the mark spent in queues.
 *  2. While that time is short, the window grows to a multiple of the bytes in flight.
 *     Otherwise the window approaches the size at which the time is WINDOW_QUEUE_MS.
 *     Connections that share a link measure the same queue, so their total meets that
 *     goal.
 *  3. A queue that never empties would become part of the base, and would then grow. So
 *     every connection that sees a queue pauses its bulk data at the same moments of the
 *     cluster time. The base comes from the last two periods between such pauses.
 *  4. A window that is not used shrinks, because the link may have become slower.
 *
 * Steps 1 and 2 follow LEDBAT (RFC 6817) and FAST TCP, and step 3 follows BBR. */
#pragma once

#include "base/ids.h"

enum {
    WINDOW_QUEUE_MS = 80,
    WINDOW_MARKS_MAX = 64, /* Maximum number of marks without a receipt. */
    WINDOW_SLICE_MIN_BYTES = 8 << 10,
};

struct window_mark {
    uint64_t offset;          /* The value of send_window.sent at the mark. */
    uint64_t in_flight_bytes; /* The bytes in flight at the mark. */
    struct instant sent_at;
    bool was_full; /* When the mark was sent, data was waiting because the window was full. */
    bool was_paused;
};

struct send_window {
    uint64_t size;
    /* Total bytes sent, sent before the last mark, and confirmed by receipts. */
    uint64_t sent, marked, confirmed;
    uint64_t n_marked, n_confirmed; /* The numbers of the last mark and receipt. */
    struct window_mark marks[WINDOW_MARKS_MAX];
    struct instant mark_at; /* When a mark is due even if nothing is sent. */

    /* The last receipt's round-trip time and queueing delay, and the shortest round-trip time. */
    uint64_t rtt_ns, queue_ns, rtt_min_ns;
    /* The window's growth is limited until these times, after a short and after a long queueing
     * delay respectively. */
    struct instant slow_growth_until, no_growth_until;
    /* The lowest one-way delay of this period and of the previous one, modulo 2^64. */
    uint64_t base_ns[2];
    bool has_base[2];
    int64_t period;
    struct instant paused_until;

    uint64_t peak_in_flight; /* The most bytes in flight since `peak_since`. */
    struct instant peak_since;
};

/* Initializes the window of a link whose round trip is about `rtt_ns`. */
void window_init(struct send_window *w, uint64_t rtt_ns);
/* When due, pauses bulk data so that the link's queue drains (step 3 at the top of this file), and
 * shrinks an unused window. */
void window_tick(struct send_window *w, struct instant now, struct wall_time wall);
/* Returns the time by which the caller must check window_mark_is_due() again, or 0 if
 * any later event loop iteration will do. */
struct instant window_wake_at(const struct send_window *w, struct instant now);

/* Returns how many bytes of bulk data may be sent now. */
uint64_t window_bulk_space(const struct send_window *w, struct instant now);
/* Returns how many bytes of small messages may be sent now. They may exceed the window. */
uint64_t window_small_space(const struct send_window *w);
/* Returns how many bytes one sender may send before the next sender's turn. */
uint64_t window_slice_bytes(const struct send_window *w);
/* Returns whether data waits in the link, so that the link limits the throughput. */
bool window_is_link_congested(const struct send_window *w);
/* Counts `bytes` as sent. */
void window_on_sent(struct send_window *w, uint64_t bytes);

/* Returns whether the caller must send a mark now. */
bool window_mark_is_due(const struct send_window *w, struct instant now);
/* Records a mark and returns its number. `is_full` says that data waits for the window. */
uint64_t window_add_mark(struct send_window *w, struct instant now, bool is_full);
/* Handles the receipt for mark `number`, which arrived at `their_ns` on the receiver's
 * clock. Returns false if no such mark awaits a receipt. */
MUST_USE bool window_on_receipt(struct send_window *w, uint64_t number, uint64_t their_ns,
                                struct instant now);
