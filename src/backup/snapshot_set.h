/* SPDX-License-Identifier: Apache-2.0 */
/* Takes snapshots of several shards so that each cross-shard transaction is in all of the snapshots
 * or in none.
 *
 *   struct snapshot_set h = {0};
 *   if (snapshot_set_create(&h, mem, link, shards, n) == SNAPSHOT_SET_CREATED) ...
 *   BACKUP BEGIN of shards[i] on snapshot_set_shard_link(&h, i) reads one snapshot
 *   snapshot_set_free(&h);
 *
 * This takes two rounds. BACKUP HOLD makes every server delay new cross-shard transactions and wait
 * for the open transactions to finish. BACKUP FIX then takes the snapshots. Other commands keep
 * running during both rounds. */
#pragma once

#include "libclient/cluster_link.h"

struct snapshot_set {
    struct mem *mem;
    struct cluster_link *links; /* One connection per server. */
    /* For each shard that is being backed up, the index in `links` of the connection to its
     * leader. */
    uint32_t *link_of_shard;
    uint32_t n_links, n_shards;
    uint64_t keep_alive_sent_ms;
    char error[LINK_ERROR_MAX];
};

enum snapshot_set_result {
    SNAPSHOT_SET_CREATED = 1,
    /* A server is too old for BACKUP HOLD. Such a cluster cannot run cross-shard
     * transactions, so the shards can be backed up one at a time. */
    SNAPSHOT_SET_UNSUPPORTED,
    /* The snapshots could not be taken. snapshot_set.error has the reason, and the caller may
     * retry. */
    SNAPSHOT_SET_FAILED,
};

/* Connects to every server that `cluster_link` lists, and takes mutually consistent snapshots of
 * the n shards. `cluster_link` is not modified. Call snapshot_set_free() whatever the result. */
MUST_USE enum snapshot_set_result snapshot_set_create(struct snapshot_set *h, struct mem *mem,
                                                      const struct cluster_link *cluster_link,
                                                      struct manifest_shard *const *shards,
                                                      uint32_t n);
/* Sends a keep-alive to every server except the one on `download_link`, from which the caller is
 * downloading. This keeps the snapshots on those servers from expiring. Call this function often;
 * it limits the rate of keep-alives itself. */
void snapshot_set_keep_alive(struct snapshot_set *h, const struct cluster_link *download_link);
/* Returns the connection to the server that has the snapshot of shards[i], where `shards`
 * is the array passed to snapshot_set_create(). */
struct cluster_link *snapshot_set_shard_link(struct snapshot_set *h, uint32_t i);
/* Closes all connections, which releases the snapshots, and frees the memory. */
void snapshot_set_free(struct snapshot_set *h);
