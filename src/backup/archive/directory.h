/* SPDX-License-Identifier: Apache-2.0 */
/* Manages the directory of a continuous backup.
 *
 *   DIR/continuous       an empty file that identifies the directory
 *   DIR/full-N           generation N (generation.h), which has at least one span
 *   DIR/full-N.partial   a generation that is being created or deleted
 *
 * On failure, functions print the error and return false. */
#pragma once

#include <limits.h>

#include "base/buf.h"

enum { ARCHIVE_PATH_MAX = PATH_MAX - 64 }; /* The maximum length of DIR. */

struct archive_dir {
    const char *path;
    int fd;
    struct buf generation_numbers; /* The u32 numbers of the complete generations, ascending. */
};

/* Returns whether `path` is the directory of a continuous backup. */
bool archive_dir_exists(const char *path);
/* Opens a directory for reading. Fails if it has no complete generation. Call
 * archive_dir_close() in either case. */
MUST_USE bool archive_dir_open(struct archive_dir *d, struct mem *mem, const char *path);
/* Opens or creates a directory for writing, locks it, and deletes partial generations. Call
 * archive_dir_close() in either case. */
MUST_USE bool archive_dir_open_for_writing(struct archive_dir *d, struct mem *mem,
                                           const char *path);
/* Closes the directory, which releases the lock. */
void archive_dir_close(struct archive_dir *d);

/* Returns the number of complete generations. */
size_t archive_dir_n_generations(const struct archive_dir *d);
/* Returns the number of generation i, counted from the oldest. */
uint32_t archive_dir_generation_at(const struct archive_dir *d, size_t i);
/* Writes the path of a generation to `out`, and returns `out`. */
const char *archive_dir_generation_path(const struct archive_dir *d, uint32_t number,
                                        bool is_partial, char out[PATH_MAX]);
/* Creates the next generation as an empty, partial one. */
MUST_USE bool archive_dir_create_generation(struct archive_dir *d, uint32_t *number);
/* Makes a partial generation complete. */
MUST_USE bool archive_dir_publish_generation(struct archive_dir *d, uint32_t number);
/* Deletes a partial generation. */
MUST_USE bool archive_dir_delete_partial(struct archive_dir *d, uint32_t number);
/* Deletes the oldest complete generation. */
MUST_USE bool archive_dir_delete_oldest(struct archive_dir *d);
