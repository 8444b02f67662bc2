/* SPDX-License-Identifier: Apache-2.0 */
/* Reads an RDB file from start to end, once for each step of an import.
 *
 * The file is mapped into memory, and the pages that have been read are released, so
 * resident memory does not grow with the file. Only the first scan verifies the checksum.
 * Later scans instead check that the file's size and modification time are unchanged. A
 * file that is replaced by renaming, as Redis does, stays readable. */
#pragma once

#include <sys/stat.h>

#include "cli/progress.h"
#include "data/rdb/file.h"

struct scan {
    int fd;
    const char *name; /* Names the file in messages. */
    struct mem *mem;
    struct stat status;
    struct bytes all;
    bool is_validated; /* A scan has reached the end. */
    struct rdb_file file;
    uint64_t released; /* The pages before this offset are not resident. */
    struct progress progress;
};

/* Receives a record. Returns false, after printing an error, to stop the scan. */
typedef bool scan_visit(void *context, const struct rdb_record *record);

/* The functions that return bool print an error and return false on failure. */

/* Maps the regular file `fd`. Call scan_close() in either case. */
MUST_USE bool scan_open(struct scan *s, int fd, const char *name, struct mem *mem);
void scan_close(struct scan *s);
/* Passes every record but the end to `visit`. `verb` starts the progress line. */
MUST_USE bool scan_run(struct scan *s, const char *verb, scan_visit *visit, void *context);
/* Checks that the file is as it was at scan_open(). */
MUST_USE bool scan_is_unchanged(struct scan *s);
/* Prints an error about the file's contents at `offset`. Names the key of `record`, if it
 * has one. */
void scan_report(struct scan *s, uint64_t offset, const struct rdb_record *record,
                 const char *cause);
