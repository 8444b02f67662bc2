/* SPDX-License-Identifier: Apache-2.0 */
/* A set of hash slots, stored as a bitmap. */
#include "route/fanout/slot_set.h"

void slot_set_add_range(struct slot_set *set, struct slot_range range)
{
    for (uint32_t slot = range.first; slot < range.end;) {
        const bool fills_word = slot % 64 == 0 && slot + 64 <= range.end;

        set->words[slot / 64] |= fills_word ? UINT64_MAX : UINT64_C(1) << slot % 64;
        slot += fills_word ? 64 : 1;
    }
}

/* Returns the first slot of `within` that is in `set` (if `member` is true) or not in `set` (if
 * false). Returns within.end if there is no such slot. */
static uint32_t find_first_slot(const struct slot_set *set, struct slot_range within, bool member)
{
    for (uint32_t slot = within.first; slot < within.end; slot += 64 - slot % 64) {
        const uint64_t word = set->words[slot / 64];
        const uint64_t rest = (member ? word : ~word) >> slot % 64;

        if (rest == 0) continue;
        const uint32_t found = slot + (uint32_t)__builtin_ctzll(rest);
        return found < within.end ? found : within.end;
    }
    return within.end;
}

struct slot_range slot_set_first_range(const struct slot_set *set, struct slot_range within)
{
    within.first = find_first_slot(set, within, true);
    return (struct slot_range){within.first, find_first_slot(set, within, false)};
}
