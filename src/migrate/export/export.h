/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the data of a cluster or a backup to an RDB file. */
#pragma once

#include "backup/export_dir.h"
#include "migrate/export/export_keys.h"

/* The values of --format, indexed by enum export_format. */
extern const char *const export_format_names[EXPORT_FORMATS];

/* Writes the file and prints the result. Returns the exit code. */
int export_to_file(const struct export_options *options);
/* Writes the file into `dir` without giving it its final name, and prints the result. Returns the
 * file's descriptor, or -1 after printing an error. */
MUST_USE int export_to_dir(const struct export_options *options, struct export_dir *dir);
