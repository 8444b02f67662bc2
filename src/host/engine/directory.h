/* SPDX-License-Identifier: Apache-2.0 */
/* Helpers for the directories of the storage engine. */
#pragma once

#include <stdint.h>

/* Deletes a directory and the files in it. Does nothing if the directory does not exist. */
void directory_remove(const char *path);
/* Calls directory_remove() for each directory whose path starts with `prefix`. */
void directory_remove_by_prefix(const char *prefix);
/* Returns the total size of the files in `path` that have an extension such as ".sst". */
uint64_t directory_file_bytes(const char *path, const char *extension);
/* Returns the free space on the file system of `path`, or UINT64_MAX if that is unknown. */
uint64_t directory_free_bytes(const char *path);
