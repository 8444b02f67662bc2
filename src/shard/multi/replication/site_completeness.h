/* SPDX-License-Identifier: Apache-2.0 */
/* States which acknowledged writes a MODE multi replica (site) has, for the change feed and for
 * backups. replication/multi/peer_progress.h describes the proof. */
#pragma once

#include "data/archive/completeness.h"
#include "shard/shard.h"

struct site_completeness {
    struct completeness writes;
    bool is_awaited;  /* The exception names a peer whose report can still be expected. */
    bool is_isolated; /* The exception names most of the shard's replicas. */
};

/* Asks the peers for reports, at a limited rate. Returns whether the shard needs an iteration. */
bool site_request_completeness(struct shard *s, struct instant now);
/* Returns the completeness of the site's log. A peer becomes an exception if it would hold the time
 * before `needed_ms`. With 0, that is the time that a working peer always reaches. */
struct site_completeness site_get_completeness(const struct shard *s, struct instant now,
                                               struct wall_time wall, int64_t needed_ms);
