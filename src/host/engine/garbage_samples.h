/* SPDX-License-Identifier: Apache-2.0 */
/* Remembers where deleted data is, in a fixed amount of memory.
 *
 * One key is kept for each `interval_bytes` of deleted data, so a random sample most probably lies
 * where a compaction frees the most space. When the array is full, every second sample is dropped
 * and the interval doubles. A zeroed struct is empty. */
#pragma once

#include "store/disk/record.h"

enum { GARBAGE_SAMPLES_MAX = 512 };

struct garbage_sample {
    struct engine_key key;
    bool is_prefix;  /* All keys that start with `key` were deleted. */
    uint64_t serial; /* The first snapshot that no longer has the data. */
};

struct garbage_samples {
    uint32_t n;
    uint64_t interval_bytes, unsampled_bytes, n_taken;
    struct garbage_sample at[GARBAGE_SAMPLES_MAX];
};

/* Records that `bytes` were deleted at `sample`. */
void garbage_samples_add(struct garbage_samples *s, const struct garbage_sample *sample,
                         uint64_t bytes);
/* Returns whether the snapshot `serial` no longer has the data of some sample. */
bool garbage_samples_has_unneeded(const struct garbage_samples *s, uint64_t serial);
/* Moves a random one of those samples to *out. Returns false if there is none. */
bool garbage_samples_take(struct garbage_samples *s, uint64_t serial, struct garbage_sample *out);
