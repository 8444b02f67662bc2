/* SPDX-License-Identifier: Apache-2.0 */
/* Finds out what a generation of either format can restore. */
#pragma once

#include "backup/archive/generation_state.h"
#include "backup/archive/layout.h"

struct stored_generation {
    struct generation_objects objects;
    /* The state at the last intact cut. Format 1 has only the cluster and the spans. */
    struct generation_state state;
    size_t n_segments; /* The number of segments in the chain that `state` describes. */
    bool is_corrupt;   /* An object is corrupt or missing, which was printed. */
    /* OBJECT_WRONG_KEY or OBJECT_ARCHIVED if the generation cannot be read for that reason, and 0
     * otherwise. Such a generation counts as corrupt and has no times. Many generations may have
     * the same refusal, so only the first is printed. */
    enum object_result refusal;
};

/* Reads the last intact segment. With `verifies`, reads and checks all objects, and `state` then
 * ends before the first damage. Returns false, after printing the error, if the store fails.
 * Call stored_generation_free() in either case. */
MUST_USE bool stored_generation_load(struct stored_generation *g, struct archive *a,
                                     uint32_t number, bool verifies);
void stored_generation_free(struct stored_generation *g);
