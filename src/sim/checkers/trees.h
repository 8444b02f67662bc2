/* SPDX-License-Identifier: Apache-2.0 */
/* trees - looks into the stores of all replicas, at their collections.
 *
 *   E4  a tree has as many elements as it says, in order
 *   E5  each page belongs to the tree of a key, or to one that is listed to be swept
 *   E6  replicas that have applied the same have the same keys, trees and elements, whenever that is
 *   E7  the first deadline of a field is in the index of deadlines, so that any leader would remove it
 */
#pragma once

#include "sim/world/world.h"

/* `states` is the caller's, empty at first: what earlier calls have seen.  True: no replica has anything to
 * sweep, and none has the key `fleeting`. */
bool trees_audit(struct world *w, struct hmap *states, struct bytes evict_first);
