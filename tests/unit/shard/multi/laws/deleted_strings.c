/* SPDX-License-Identifier: Apache-2.0 */
/* Implements deleted_strings.h. */
#include "shard/multi/laws/deleted_strings.h"

#include "shard/multi/laws/rows_internal.h"

/* Returns the steps that were deleted or replaced at the replica of step `i`. */
static uint32_t steps_deleted_before(const struct key_history *k, uint32_t i)
{
    return steps_seen_by(k, steps_clearing(k) & k->history->steps[i].seen);
}

/* Stores for each step the steps whose data its string can contain. */
static void list_sources(const struct key_history *k, uint32_t sources[STEPS_MAX])
{
    const struct place p = place_of_key(PLACE_STRING);

    for (uint32_t i = 0; i < k->history->n_steps; i++) {
        sources[i] = steps_writing(k, p) & 1U << i;
        if (sources[i] == 0 || (steps_replacing(k) >> i & 1) != 0) continue;
        FOR_STEPS (j, k->history->steps[i].seen & ~steps_deleted_before(k, i))
            sources[i] |= sources[j];
    }
}

bool mixes_deleted_string(const struct key_history *k)
{
    const struct place p = place_of_key(PLACE_STRING);
    uint32_t sources[STEPS_MAX];

    if (merged(k, p) == NULL) return false;
    const uint32_t surviving = steps_surviving(k, p);
    if (!has_bits_of(k, p, surviving)) return false;
    list_sources(k, sources);
    FOR_STEPS (i, surviving) {
        uint32_t same_string = surviving;

        FOR_STEPS (j, surviving)
            if (((sources[j] & steps_deleted_before(k, i) & ~sources[i]) |
                 (sources[i] & steps_deleted_before(k, j) & ~sources[j])) != 0)
                same_string &= ~(1U << j);
        if (has_only_bits_of(k, p, same_string)) return false;
    }
    return true;
}
