/* SPDX-License-Identifier: Apache-2.0 */
/* A buffered output file for `sennit export`. RDB stores a count before the counted items,
 * but a backup delivers a large value in parts. The writer therefore reserves space for a
 * count and fills in the count later, so that no value has to fit into memory.
 *
 * After the first failure, `error` has the errno and nothing more is written. */
#pragma once

#include "base/buf.h"

struct export_file {
    int fd, error;
    uint64_t flushed_bytes; /* The offset in the file at which `buffer` begins. */
    struct buf buffer;      /* Callers may append a few bytes directly. */
};

/* A count whose value is written later. */
struct reserved_count {
    uint64_t offset, n;
};

/* Returns the size of the file, including the buffer. */
uint64_t export_file_size(const struct export_file *f);
/* Appends bytes, and writes the buffer to the file if the buffer is full. */
void export_file_append(struct export_file *f, struct bytes bytes);
/* Writes the buffer to the file. */
void export_file_flush(struct export_file *f);
/* Writes the buffer to the file if the buffer is full. */
void export_file_flush_if_full(struct export_file *f);
/* Reserves space for a count in RDB's encoding of lengths. */
struct reserved_count export_file_reserve_count(struct export_file *f);
/* Writes count->n into the reserved space. */
void export_file_patch_count(struct export_file *f, const struct reserved_count *count);
/* Replaces the first bytes of the file. */
void export_file_overwrite_start(struct export_file *f, struct bytes bytes);
/* Discards everything from `offset` on. */
void export_file_truncate(struct export_file *f, uint64_t offset);
/* Appends the contents of `from` to `to`, and empties `from`. */
void export_file_move_contents(struct export_file *from, struct export_file *to);
/* Reads the whole file again, and returns its CRC64. */
uint64_t export_file_crc(struct export_file *f);
