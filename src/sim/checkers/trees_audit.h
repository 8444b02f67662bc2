/* SPDX-License-Identifier: Apache-2.0 */
/* Inspects the collections in the stores of all replicas. A large collection is stored as
 * a tree of pages. The pages of a deleted tree are freed later, by a sweep.
 *
 *   E4  A tree's elements are sorted, and their number matches its count.
 *   E5  Each page belongs to the tree of a key, or to a tree listed for sweeping.
 *   E6  Replicas at the same applied index have the same keys, trees and elements,
 *       even if they reach that index at different times.
 *   E7  The earliest field TTL of a collection is in the expiry index, so that any
 *       leader would expire the field.
 *   E8  In MODE paxos, instead of E6: a collection's key and ballot determine its
 *       elements, on all replicas and at all times. */
#pragma once

#include "sim/world/world.h"

/* Checks on every replica that the page trees of collections are consistent and agree
 * between replicas (rules E4 to E8 above). Pass the same map `states`, initially empty,
 * to every call; the map keeps hashes for comparing replicas. Returns true if every
 * replica has freed the pages of all deleted collections, and no replica still waits for
 * the expiry of the key `expiring_key`. */
bool trees_audit_cluster(struct world *w, struct hmap *states, struct bytes expiring_key);
/* Checks one replica's trees, page ownership and expiry index (rules E4, E5 and E7 above). */
void trees_audit_replica(const struct machine *m, struct shard *s);
