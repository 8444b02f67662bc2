/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks when each segment of the write-ahead log was begun. The WAL has no wall clock and does
 * not interpret records, so the caller supplies the times. */
#pragma once

#include "wal/wal.h"

/* Returns when a log entry was written, as Unix time in ms, or 0 if that is unknown. */
typedef int64_t wal_time_fn(void *ctx, const struct wal_record *entry);

/* Sets the function that returns a log entry's timestamp. The WAL calls it for the first entries of
 * each segment, both on append and during recovery. Call this before wal_open(). */
void wal_set_time_source(struct wal *wal, wal_time_fn *time_of, void *ctx);
/* Returns the Unix time in ms at which the retained log begins, or 0 if that is unknown. Segments
 * older than the last wal_config.keep_bytes of the log are ignored, because they may be dropped at
 * any time. */
int64_t wal_retained_since_ms(const struct wal *wal);
