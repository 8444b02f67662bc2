/* SPDX-License-Identifier: Apache-2.0 */
/* Tracks when each segment of the write-ahead log was begun, and retains the segments from a given
 * time on. The WAL has no wall clock and does not interpret records, so the caller supplies the
 * times.
 *
 * Not all entries have a time that recovery could read. While the log is retained, each new segment
 * therefore gets a WAL_WATERMARK record with the current time in the field `index`. */
#pragma once

#include "wal/wal.h"

/* Returns when a log entry was written, as Unix time in ms, or 0 if that is unknown. Once the log
 * is open, returns the current time for any record. */
typedef int64_t wal_time_fn(void *ctx, const struct wal_record *entry);

/* Sets the function that returns a log entry's timestamp. The WAL calls it for the first entries of
 * each segment, both on append and during recovery. Call this before wal_open(). */
void wal_set_time_source(struct wal *wal, wal_time_fn *time_of, void *ctx);
/* Returns the Unix time in ms at which the retained log begins, or 0 if that is unknown. Segments
 * that neither wal_config.keep_bytes nor wal_retain_since() keeps are ignored, because they may be
 * dropped at any time. */
int64_t wal_retained_since_ms(const struct wal *wal);

/* Keeps every segment that may have a record appended at or after the Unix time `since_ms`, up to
 * the limit and unless disk space is short. 0 ends the retention. This is not persisted. */
void wal_retain_since(struct wal *wal, int64_t since_ms);
/* Sets how many bytes of the newest log wal_retain_since() keeps at most. The log is dropped in
 * whole segments, so it may exceed the limit by one segment. */
void wal_set_retention_limit(struct wal *wal, uint64_t bytes);
/* Returns whether wal_retain_since() is in effect. */
bool wal_is_retaining(const struct wal *wal);
/* Returns the size of the segments that wal_retain_since() asks for and that still exist. */
uint64_t wal_retention_bytes(const struct wal *wal);
