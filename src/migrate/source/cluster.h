/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the masters and hash slots of a Redis Cluster. Errors are reported as in source.h.
 *
 * An import cannot follow a hash slot that moves. The old master deletes each key, and the new
 * master restores it. The two replication streams have no common order, so sennit could apply the
 * deletion last. The import therefore stops, and sets `has_moved_slots`. */
#pragma once

#include "migrate/source/source.h"

/* Reads CLUSTER SLOTS into `masters`, which has SOURCE_MASTERS_MAX elements, and sets *n to the
 * number of masters. Adds the masters and their replicas to `nodes`, unless `nodes` is NULL. */
MUST_USE bool redis_cluster_read_masters(struct import_source *s, struct source_master *masters,
                                         uint32_t *n, struct address_list *nodes);
/* Fails unless a master still has exactly the hash slots of `expected`, and the node is moving no
 * slot. If `must_be_owner` is set, also fails unless the node is that master. */
MUST_USE bool redis_cluster_check_slots(struct import_source *s,
                                        const struct source_master *expected, bool must_be_owner);
/* Sets `slots` to the hash slots that the node serves, as a master or as a replica. Fails if the
 * node is moving a slot. */
MUST_USE bool redis_cluster_read_served_slots(struct import_source *s,
                                              uint8_t slots[APPLY_SLOT_BITMAP_BYTES]);
/* Fails unless redis_cluster_read_served_slots() returns `expected`. */
MUST_USE bool redis_cluster_check_served_slots(struct import_source *s,
                                               const uint8_t expected[APPLY_SLOT_BITMAP_BYTES]);
/* Asks `nodes` for the master that serves the first hash slot of *master, and updates
 * master->address and `nodes`. Leaves *s closed. */
MUST_USE bool redis_cluster_find_master(struct import_source *s,
                                        const struct cli_credentials *credentials,
                                        struct address_list *nodes, struct source_master *master);
/* Returns the master's lowest hash slot. */
uint32_t redis_cluster_first_slot(const struct source_master *master);
/* Returns a hash of how the slots are divided among the masters. A failover does not change it. */
uint64_t redis_cluster_hash_layout(const struct source_master *masters, uint32_t n);
