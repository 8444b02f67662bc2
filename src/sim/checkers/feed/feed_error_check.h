/* SPDX-License-Identifier: Apache-2.0 */
/* Checks that each error reply to a reader of the change feed has a cause, which is the rule FD6 of
 * feed_check.h.
 *
 * The checker does not see the moment at which a server chooses its reply. It therefore inspects
 * the replicas when the request is sent and when the reply arrives. The start of a log only
 * advances, so a condition on it that is true for one process at both times was also true in
 * between. */
#pragma once

#include "sim/checkers/feed/feed_check.h"

/* The state of a stream's shard when a request was sent. The sets have a bit per machine. */
struct feed_request_state {
    struct group_id group;
    const struct feed_position *position;
    const struct machine *machine;
    uint64_t sent_ns;
    struct instant sent_at;   /* By the queried machine's monotonic clock. */
    uint64_t last_process_id; /* Processes with a higher id started after the request was sent. */
    bool is_foreign;          /* `sennit recover` has made the stream's name invalid. */
    uint32_t replicas;
    uint32_t sources; /* Machines from whose replicas the queried server could fetch entries. */
    bool has_uninformed_leader; /* A leader's server does not know the cursor's epoch. */
};

/* Records the state at the time of an XREAD of `stream` after `position`. */
struct feed_request_state feed_request_capture_state(const struct machine *machine,
                                                     struct bytes stream,
                                                     const struct feed_position *position);
/* Fails the run if the error has no cause. Returns true if the cursor has become useless, and
 * false if the request may be retried. */
bool feed_check_error(struct world *w, const struct feed_request_state *q, struct bytes error);
