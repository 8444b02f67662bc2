/* SPDX-License-Identifier: Apache-2.0 */
/* Writes the JSON lines of `sennit feed` to standard output. The functions that return
 * false have printed an error. */
#pragma once

#include <signal.h>

#include "base/buf.h"
#include "mirror/feed/reader.h"

/* Appends the line for one entry of a shard. */
void feed_lines_format(struct buf *out, uint32_t shard, const struct feed_entry *entry);
/* Writes complete lines, and waits for a slow consumer until a signal sets *is_overdue.
 * After a failure, removes the incomplete last line from a regular file. */
MUST_USE bool feed_lines_write(struct bytes lines, const volatile sig_atomic_t *is_overdue);
/* Makes the written lines durable, if standard output is a regular file. */
MUST_USE bool feed_lines_sync(void);
/* Reports that standard output has failed with the errno `error`. Returns false. */
bool feed_lines_report_error(int error);
