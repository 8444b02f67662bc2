/* SPDX-License-Identifier: Apache-2.0 */
/* The seal of a source that has no leader (MODE multi or paxos). reshard.h defines the terms.
 *
 * Each replica logs a seal of its own, which is not replicated. The sending replica asks the other
 * replicas for their seals in "exchanges". An exchange is one request to each replica, and the
 * replies. The replicas run the exchanges in shard_end_iteration(), as the cluster metadata
 * requires, so the code that copies the keys only reads leaderless_seal_status().
 *
 *  PROBE   Repeated before a round. Shows which replicas can finish a round quickly.
 *  SEAL    A replica syncs its seal, and from then on starts no request for the moving keys.
 *  FINISH  Ends the work that may still change the keys after the seals.
 *
 * MODE multi (multi/replication/site_seal.c) needs the replies of all replicas. MODE paxos
 * (paxos/acceptor_seal.c) needs those of a majority. tests/model/reshard has a model of each. */
#pragma once

#include "shard/shard.h"

struct leaderless_seal_status {
    /* A round would finish quickly. The source must not report that it has caught up otherwise. */
    bool is_ready;
    struct server_id awaited; /* A replica that prevents a round, or 0. */
    /* If `end_after` is not 0, the running round is sealed. The local log up to that entry is
     * durable, and results in the final state of the moving keys. END must cover those entries,
     * and may also cover later ones. */
    uint64_t round;
    struct log_index end_after;
};

/* Returns the state of the seal on the sending replica of a source. */
struct leaderless_seal_status leaderless_seal_status(const struct shard *s);
