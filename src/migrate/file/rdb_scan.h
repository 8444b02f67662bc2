/* SPDX-License-Identifier: Apache-2.0 */
/* Reads an RDB file from start to end, once for each step of an import.
 *
 * The file is mapped into memory, and the pages that have been read are released, so
 * resident memory does not grow with the file. Only the first scan verifies the checksum.
 * Later scans instead check that the file's size and modification time are unchanged. A
 * file that is replaced by renaming, as Redis does, stays readable. */
#pragma once

#include <sys/stat.h>

#include "data/rdb/file.h"
#include "libclient/output/progress.h"

struct rdb_scan {
    int fd;
    const char *name; /* Names the file in messages. */
    struct mem *mem;
    struct stat file_stat;
    struct bytes contents;
    bool is_validated; /* A scan has reached the end. */
    struct rdb_file file;
    uint64_t released_offset; /* The pages before this offset are not resident. */
    struct progress_line progress;
};

/* Receives a record. Returns false, after printing an error, to stop the scan. */
typedef bool rdb_scan_visitor(void *context, const struct rdb_record *record);

/* The functions that return bool print an error and return false on failure. */

/* Maps the regular file `fd`. Call rdb_scan_close() in either case. */
MUST_USE bool rdb_scan_open(struct rdb_scan *s, int fd, const char *name, struct mem *mem);
void rdb_scan_close(struct rdb_scan *s);
/* Passes every record but the end to `visit`. `verb` starts the progress line. */
MUST_USE bool rdb_scan_visit_records(struct rdb_scan *s, const char *verb, rdb_scan_visitor *visit,
                                     void *context);
/* Checks that the file is as it was at rdb_scan_open(). */
MUST_USE bool rdb_scan_check_unchanged(struct rdb_scan *s);
/* Prints an error about the file's contents at `offset`. Names the key of `record`, if it
 * has one. */
void rdb_scan_report_error(struct rdb_scan *s, uint64_t offset, const struct rdb_record *record,
                           const char *cause);
