/* SPDX-License-Identifier: Apache-2.0 */
/* A set of Redis Cluster hash slots. */
#pragma once

#include "base/hash.h"

/* A range of hash slots. `end` is exclusive. */
struct slot_range {
    uint32_t first, end;
};

struct slot_set {
    uint64_t words[SLOTS / 64];
};

/* Adds the slots of `range` to the set. */
void slot_set_add(struct slot_set *set, struct slot_range range);
/* Returns the first run of consecutive slots of the set that lie in `within`. If there is
 * none, the result is empty and starts at within.end. */
struct slot_range slot_set_first_run(const struct slot_set *set,
                                     struct slot_range within);
