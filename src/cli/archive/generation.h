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

#include "cli/archive/catalog.h"

struct generation_end {
    uint64_t segment, size, checksum;
};

struct generation {
    char path[PATH_MAX];
    struct catalog catalog; /* The result of the records that were read or appended. */
    /* The position after the last record that was read or appended. */
    struct generation_end at;

    /* The remaining fields are private. */
    int dir_fd, fd;
    struct generation_end end;
    struct buf bytes; /* Unwritten records, or input from `bytes_at` on. */
    size_t bytes_at;
    uint64_t file_size, previous;
};

/* Opens the directory of a generation. Call generation_close() in either case. */
MUST_USE bool generation_open(struct generation *g, struct mem *mem, const char *path);
/* Closes the files without syncing, and frees the catalog. */
void generation_close(struct generation *g);

/* ---- reading ---- */

/* Starts reading, with an empty catalog, at the first or the last segment. */
MUST_USE bool generation_rewind(struct generation *g, bool is_last_only);
/* Returns whether records remain to be read. */
bool generation_has_more(const struct generation *g);
/* Reads and verifies the next record, which the caller must then pass to generation_apply().
 * The record is valid until the next call. */
MUST_USE bool generation_read(struct generation *g, struct archive_record *out);
/* Applies the record that was just read to the catalog. */
MUST_USE bool generation_apply(struct generation *g, const struct archive_record *r);
/* Reads all segments or only the last one. The catalog then has at least one span. */
MUST_USE bool generation_load(struct generation *g, bool is_last_only);

/* ---- writing ---- */

/* Prepares a loaded generation for generation_append(). */
MUST_USE bool generation_resume(struct generation *g);
/* Syncs the current segment, if there is one, and begins the next. */
MUST_USE bool generation_next_segment(struct generation *g, uint64_t cluster);
/* Appends a record and applies it to the catalog. */
MUST_USE bool generation_append(struct generation *g, const struct archive_record *r);
/* Makes all appended records durable and visible to readers. */
MUST_USE bool generation_sync(struct generation *g);
