/* SPDX-License-Identifier: Apache-2.0 */
/* Finds out up to which time this site has the writes that each peer has acknowledged.
 *
 * The absence of missing entries proves nothing, because a partition also hides that entries are
 * missing. A STATUS message is a proof: it has the peer's clock, and a version vector with all
 * writes that the peer had logged by then. Once this site has that vector, it is *complete* up to
 * that clock. A site requests such messages only while its caller needs them, for a backup or a
 * standby. */
#pragma once

#include "replication/multi/causal.h"

struct causal_peer_progress {
    struct server_id id;
    int64_t complete_ms; /* This site has all that the peer had logged before this time, or 0. */
    /* The peer is connected, and has not had causal_progress_timeout_ms() to advance that time. */
    bool is_awaited;
};

/* Requests a STATUS message from each peer that has not just been asked. Returns whether
 * causal_end_iteration() has such a request to send. */
bool causal_request_progress(struct causal *c, struct instant now);
/* Fills `out` for the `i`th peer, counting from 0. Returns false if there is no such peer. */
bool causal_get_peer_progress(const struct causal *c, uint32_t i, struct instant now,
                              struct causal_peer_progress *out);
/* Returns the age up to which `complete_ms` is normal while the caller keeps requesting it. */
int64_t causal_progress_timeout_ms(const struct causal *c);
/* Returns a timestamp that no logged entry exceeds. */
int64_t causal_max_timestamp(const struct causal *c);
