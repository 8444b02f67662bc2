/* SPDX-License-Identifier: Apache-2.0 */
/* Takes snapshots of several shards so that each cross-shard transaction is in all of the
 * snapshots or in none.
 *
 *      struct holds h = {0};
 *      if (holds_take(&h, mem, link, shards, n) == HOLDS_TAKEN) ...
 *      link_call(holds_link(&h, i), BACKUP BEGIN of shards[i])    reads one snapshot
 *      holds_free(&h);
 *
 * This takes two rounds. BACKUP HOLD makes every server delay new cross-shard
 * transactions and wait for the open transactions to finish. BACKUP FIX then takes the
 * snapshots. Other commands keep running during both rounds. */
#pragma once

#include "cli/link.h"

struct holds {
    struct mem *mem;
    struct link *links; /* One connection per server. */
    /* of[i] is the index in `links` of the connection to the leader of the i-th shard
     * that is being backed up. */
    uint32_t *of;
    uint32_t n_links, n;
    uint64_t told_ms; /* When the servers last received a keep-alive. */
    char error[LINK_ERROR_MAX];
};

enum holds_result {
    HOLDS_TAKEN = 1,
    /* A server is too old for BACKUP HOLD. Such a cluster cannot run cross-shard
     * transactions, so the shards can be backed up one at a time. */
    HOLDS_NEEDLESS,
    /* The snapshots could not be taken. holds.error has the reason, and the caller may
     * retry. */
    HOLDS_FAILED,
};

/* Connects to every server that `known` lists, and takes mutually consistent snapshots of
 * the n shards. `known` is not modified. Call holds_free() whatever the result. */
MUST_USE enum holds_result holds_take(struct holds *h, struct mem *mem, const struct link *known,
                                      struct manifest_shard *const *shards, uint32_t n);
/* Sends a keep-alive to every server except the one on connection `giving`, from which
 * the caller is downloading. This keeps the snapshots on those servers from expiring.
 * Call this function often; it limits the rate of keep-alives itself. */
void holds_keep_alive(struct holds *h, const struct link *giving);
/* Returns the connection to the server that has the snapshot of shards[i], where `shards`
 * is the array passed to holds_take(). */
struct link *holds_link(struct holds *h, uint32_t i);
/* Closes all connections, which releases the snapshots, and frees the memory. */
void holds_free(struct holds *h);
