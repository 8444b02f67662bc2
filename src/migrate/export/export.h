/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the data of a cluster or a backup to an RDB file. */
#pragma once

#include "migrate/export/export_keys.h"

/* The values of --format, indexed by enum export_format. */
extern const char *const export_format_names[EXPORT_VALKEY_9 + 1];

/* Writes the file and prints the result. Returns the exit code. */
int export_to_file(const struct export_options *options);
