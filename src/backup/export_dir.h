/* SPDX-License-Identifier: Apache-2.0 */
/* The temporary directory of `sennit export`, which is named FILE.partial. It holds the
 * backup and the unfinished RDB file, so FILE appears only when it is complete.
 *
 * The directory is locked while in use. It is removed at the end, also after SIGINT, SIGHUP
 * or SIGTERM. The next export reuses a directory that a killed export has left behind.
 *
 * On failure, functions print the error and return false. */
#pragma once

#include <limits.h>

#include "base/bytes.h"

struct export_dir {
    const char *final_path; /* The final name of the RDB file. */
    char path[PATH_MAX];
    int fd;
};

/* Creates the directory. Fails if `file` exists, unless `overwrite` is set. */
MUST_USE bool export_dir_open(struct export_dir *d, const char *file, bool overwrite);
/* Creates the RDB file and a scratch file, and returns their descriptors. */
MUST_USE bool export_dir_create_files(struct export_dir *d, int *rdb_fd, int *scratch_fd);
/* Syncs the RDB file and gives it its final name. */
MUST_USE bool export_dir_publish(struct export_dir *d, int rdb_fd, bool overwrite);
/* Reports that writing failed with the errno `error`. */
bool export_dir_report_error(const struct export_dir *d, int error);
/* Removes the directory that export_dir_open() has created. */
void export_dir_remove(struct export_dir *d);
