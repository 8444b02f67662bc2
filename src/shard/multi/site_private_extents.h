/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the extents of a long string (data/multi/extents.h), and limits the unused ones.
 *
 * Any writer may use an ordinary extent in a new version. So that extent stays until all replicas
 * have stopped using it, which takes as long as an outage. During an outage, or if a key has too
 * many chunks, new extents are therefore "private" to a "group": the writers that have recently
 * changed the string. The marker of a private extent lists its "holders", at first the whole group.
 *
 *  E1  A writer puts a private extent into a new version only while it is a holder. Any other
 *      writer copies that extent.
 *  E2  A holder that finds the extent unused removes itself from the marker. No write adds a
 *      holder, and concurrent versions of a marker are intersected.
 *  E3  The last holder removes the chunks by replicated writes. By E1, E2 and causal delivery, it
 *      has received every version with the extent. So has each replica that applies the removal.
 *
 * Holders follow E2 and E3 in the background, from a queue in memory. An extent that is not queued
 * is released once its group has too many chunks, or is removed like an ordinary extent.
 *
 * Holders are writer ids, because a server that has lost its writes must not be a holder again.
 * If a group still has too many chunks, one of its writers has stopped, and a new group begins. */
#pragma once

#include "data/multi/extents.h"
#include "shard/multi/site.h"

/* Returns the index of the first extent in `list` that this writer must not use, or the number of
 * extents if there is none. */
uint32_t site_first_unheld_extent(struct shard *s, struct crdt_collection *b, struct bytes list);

struct extent_request {
    uint64_t string_bytes;
    uint64_t previous_writer; /* The writer of the version that the command changes, or 0. */
};
/* Writes the marker of a new extent, and returns its id. May first remove private extents that the
 * stored string cell does not use. */
uint64_t site_create_extent(struct shard *s, struct store_crdt_collection *sb,
                            struct extent_request request);
/* Writes the marker of an extent that follows those in `list`, and returns its id. Writers that
 * concurrently pass the same list and `version` get the same extent. */
uint64_t site_create_shared_extent(struct shard *s, struct store_crdt_collection *sb,
                                   struct bytes list, struct dot version);

/* Queues the private extents that the stored string cell has, and its replacement `next` lacks. */
void site_queue_replaced_extents(struct shard *s, struct store_crdt_collection *sb,
                                 const struct cell *next);
/* Queues the extent if `name`, from another replica's write or a state transfer, is its marker. The
 * extent may have lost its other holders, or belong to a version that is already replaced. */
void site_on_merged_chunk(struct shard *s, struct bytes key, struct cell_name name);
/* Takes an extent from the queue, which must not be empty, and releases some or all of that extent
 * in the current log entry. */
void site_release_queued_extent(struct shard *s);
