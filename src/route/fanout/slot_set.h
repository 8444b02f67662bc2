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

static inline bool slot_set_contains(const struct slot_set *set, uint32_t slot)
{
    return (set->words[slot / 64] >> (slot % 64) & 1) != 0;
}

void slot_set_add_range(struct slot_set *set, struct slot_range range);
/* Returns the first range of consecutive slots that are in both `set` and `within`. If there
 * is no such slot, the result is empty and starts at within.end. */
struct slot_range slot_set_first_range(const struct slot_set *set, struct slot_range within);
