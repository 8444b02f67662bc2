/* SPDX-License-Identifier: Apache-2.0 */
/* The sender's state of a reliable stream, with cumulative acknowledgements and go-back-N
 * retransmission. A position counts the stream's units, which are bytes or batches.
 *
 *      0 ... acknowledged ... `acked` ... in flight ... `sent` ... unsent ...
 *
 * The owner keeps the units after `acked`, encodes the messages, and advances `sent`. Plain
 * snapshots, catch-up sessions and resharding use this struct, each with its own wire format. */
#pragma once

#include "base/ids.h"

struct resend_window {
    uint64_t acked, sent; /* acked <= sent */
    /* Each rewind starts a new pass. If a report of a loss names its pass, the sender can ignore
     * later reports of the same loss. */
    uint32_t pass;

    /* The resend timer, which a stream need not use. Each expiry doubles the timeout. */
    uint32_t n_timeouts;
    struct instant waits_since;
    uint64_t timeout_ns;
};

/* Returns the number of units that are sent but not acknowledged. */
static inline uint64_t resend_window_in_flight(const struct resend_window *w)
{
    return w->sent - w->acked;
}

/* Returns the number of unsent units before the position `end`. */
static inline uint64_t resend_window_unsent(const struct resend_window *w, uint64_t end)
{
    return end > w->sent ? end - w->sent : 0;
}

/* Records that the receiver has all units before `position`. Returns the number of units that the
 * owner may now free. After a rewind, `position` may be beyond `sent`. */
static inline uint64_t resend_window_acknowledge(struct resend_window *w, uint64_t position)
{
    if (position <= w->acked) return 0;
    const uint64_t n = position - w->acked;

    w->acked = position;
    if (w->sent < position) w->sent = position;
    return n;
}

/* Starts a new pass at `position`, which must be at least `acked`. */
static inline void resend_window_rewind(struct resend_window *w, uint64_t position)
{
    w->sent = position;
    w->pass++;
}

/* Starts the resend timer at the time `at`, and undoes the doubling of the timeout. */
static inline void resend_window_start_timer(struct resend_window *w, struct instant at)
{
    w->waits_since = at;
    w->n_timeouts = 0;
}

/* Returns when the resend timer expires. */
static inline struct instant resend_window_due_at(const struct resend_window *w)
{
    return (struct instant){w->waits_since.ns + (w->timeout_ns << w->n_timeouts)};
}

/* Returns true if the resend timer has expired, and then restarts it with twice the timeout. The
 * owner limits the doubling with resend_window_start_timer(). */
static inline bool resend_window_poll_timer(struct resend_window *w, struct instant now)
{
    if (now.ns < resend_window_due_at(w).ns) return false;
    w->waits_since = now;
    w->n_timeouts++;
    return true;
}
