/* SPDX-License-Identifier: Apache-2.0 */
/* Writes and reads one "generation" of a continuous backup: a full backup and the changes
 * after it.
 *
 *   base/       an ordinary backup of everything that is not read from the change feed
 *   segment-N   the records (record.h), each with a checksum that covers all earlier records
 *   end         the last segment, and how many of its bytes are synced
 *
 * Only the bytes up to `end` count. Later bytes are from an interrupted write and are ignored.
 * Anything missing or wrong before `end` is corruption.
 *
 * On failure, functions print the error and return false. */
#pragma once

#include <limits.h>

#include "backup/archive/format1/catalog.h"

struct generation_position {
    uint64_t segment, offset, checksum;
};

struct archive_generation {
    char path[PATH_MAX];
    struct archive_catalog catalog; /* The result of the records that were read or appended. */
    /* The position after the last record that was read or appended. */
    struct generation_position position;

    /* The remaining fields are private. */
    int dir_fd, fd;
    struct generation_position end;
    struct buf buffer; /* Unwritten records, or input from `buffer_offset` on. */
    size_t buffer_offset;
    uint64_t file_size, prev_segment_checksum;
};

/* Opens the directory of a generation. Call generation_close() in either case. */
MUST_USE bool generation_open(struct archive_generation *g, struct mem *mem, const char *path);
/* Closes the files without syncing, and frees the catalog. */
void generation_close(struct archive_generation *g);

/* ---- reading ---- */

/* Starts reading, with an empty catalog, at the first or the last segment. */
MUST_USE bool generation_rewind(struct archive_generation *g, bool is_last_only);
/* Reads and verifies the next record, which the caller must then pass to generation_apply_record().
 * The record is valid until the next call. */
MUST_USE bool generation_read_record(struct archive_generation *g, struct archive_record *out);
/* Applies the record that was just read to the catalog. */
MUST_USE bool generation_apply_record(struct archive_generation *g, const struct archive_record *r);
/* Reads all segments or only the last one. The catalog then has at least one span. */
MUST_USE bool generation_load_catalog(struct archive_generation *g, bool is_last_only);

/* ---- writing ---- */

/* Prepares a loaded generation for generation_append_record(). */
MUST_USE bool generation_resume_writing(struct archive_generation *g);
/* Syncs the current segment, if there is one, and begins the next. */
MUST_USE bool generation_begin_segment(struct archive_generation *g, uint64_t cluster);
/* Appends a record and applies it to the catalog. */
MUST_USE bool generation_append_record(struct archive_generation *g,
                                       const struct archive_record *r);
/* Makes all appended records durable and visible to readers. */
MUST_USE bool generation_sync(struct archive_generation *g);
