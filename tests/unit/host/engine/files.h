/* SPDX-License-Identifier: Apache-2.0 */
/* Copies, lists and corrupts the files of a storage engine under test. A failure fails the test. */
#pragma once

#include <stddef.h>
#include <stdint.h>

enum { FILES_PATH_MAX = 256, FILES_MAX = 32 };

struct file_list {
    struct file {
        char path[FILES_PATH_MAX];
        size_t size;
    } at[FILES_MAX];
    uint32_t n;
};

/* Creates a new directory in $TMPDIR or /tmp, and makes it the working directory. */
void files_enter_temp_dir(void);
/* Deletes the directory of files_enter_temp_dir(). */
void files_remove_temp_dir(void);
/* Returns whether `path` exists. */
bool files_exist(const char *path);
/* Deletes a file or a directory tree, if it exists. */
void files_remove(const char *path);
/* Replaces `to` with a copy of the file or directory tree `from`, without the reserve file. */
void files_copy(const char *from, const char *to);
/* Like files_copy(), for an open database. Repeats the copy if a compaction has meanwhile changed
 * the file that matches the pattern `manifest`. */
void files_copy_open_database(const char *from, const char *to, const char *manifest);
/* Returns the files that match the shell pattern and are not empty, sorted by name. */
struct file_list files_list(const char *pattern);
/* Replaces each of `len` bytes at the offset `at` with (byte & keep) ^ flip. */
void files_change_bytes(const char *path, size_t at, size_t len, uint8_t keep, uint8_t flip);
/* Returns the offset of the first occurrence of `len` bytes in the file, or SIZE_MAX. */
size_t files_find_bytes(const char *path, const void *bytes, size_t len);
