/* SPDX-License-Identifier: Apache-2.0 */
/* Runs histories, both concurrently and in every serial order, and records what clients see. */
#pragma once

#include "shard/multi/laws/history.h"

/* If true, edits store strings of any length in chunks (data/multi/extents.h). */
extern bool chunks_all_strings;

struct run_options {
    uint32_t feature_level; /* 0 means the highest. */
    const char *mutant;     /* The serial reference has none. */
};

/* Runs `n` histories that have the same rule and schedule, on different keys of one new cluster. */
void run_histories(struct history *histories, uint32_t n, const struct run_options *options);
