/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the option --keep for generations of both formats. */
#pragma once

#include "backup/archive/layout.h"

/* Deletes the oldest generations before the generation `current` while all their times are before
 * `oldest_ms`, and completes interrupted deletions. Sets *retained_ms to the last time of the
 * oldest remaining generation before `current`, or to INT64_MAX. Prints an error and returns false
 * on failure. */
MUST_USE bool archive_prune(struct archive *a, uint32_t current, int64_t oldest_ms,
                            int64_t *retained_ms);
