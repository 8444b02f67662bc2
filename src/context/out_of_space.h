/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks whether the write-ahead log or the store cannot be written because of a
 * transient error, such as a full disk (see file_error_is_transient()). A line is logged
 * when the condition starts, when its cause changes and when it ends. Clients get a FULL
 * error that names the cause. */
#pragma once

#include <stddef.h>

#include "data/error_code.h"

enum { OUT_OF_SPACE_PATH_MAX = 4200 };

struct server;

/* Records the errno that currently prevents writes to the WAL, or 0 if writes work. Logs
 * any change. */
void out_of_space_set_wal_errno(struct server *s, int error);
/* Records the errno that currently prevents writes to the store, or 0 if writes work.
 * Logs any change. */
void out_of_space_set_store_errno(struct server *s, int error);
/* Sets s->is_low_on_space, and logs a change. */
void out_of_space_set_low(struct server *s, bool is_low);
/* Returns whether the WAL or the store cannot be written, or only the store's reserve is free. */
bool out_of_space_is_active(const struct server *s);
/* Returns the FULL error code for a write that is refused because of the recorded
 * errno. */
enum error_code out_of_space_error_code(const struct server *s);
/* Writes the path of `name` inside the data directory to `out`, for use in messages.
 * Returns `out`. */
const char *out_of_space_format_path(const struct server *s, const char *name, char *out,
                                     size_t out_bytes);
