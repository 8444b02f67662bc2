/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the generations of format 1 in the directory of a continuous backup.
 *
 *   DIR/full-N           generation N (generation.h), which has at least one span
 *   DIR/full-N.partial   a generation that is being created
 *
 * On failure, functions print the error and return false. */
#pragma once

#include <limits.h>

#include "base/bytes.h"

enum { ARCHIVE_PATH_MAX = PATH_MAX - 64 }; /* The maximum length of DIR. */

struct archive_dir {
    const char *path;
    uint32_t last_number; /* The highest number of a complete generation, or 0. */
};

/* Finds the newest generation, and deletes partial generations. */
MUST_USE bool archive_dir_open_for_writing(struct archive_dir *d, const char *path);

/* Writes the path of a generation to `out`, and returns `out`. */
const char *archive_dir_generation_path(const struct archive_dir *d, uint32_t number,
                                        bool is_partial, char out[PATH_MAX]);
/* Creates the next generation as an empty, partial one. */
MUST_USE bool archive_dir_create_generation(struct archive_dir *d, uint32_t *number);
/* Makes a partial generation complete. */
MUST_USE bool archive_dir_publish_generation(struct archive_dir *d, uint32_t number);
/* Deletes a partial generation. */
MUST_USE bool archive_dir_delete_partial(struct archive_dir *d, uint32_t number);
