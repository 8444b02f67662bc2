/* SPDX-License-Identifier: Apache-2.0 */
/* Creates data.mdb with 4 KB pages, and converts a file with larger pages.
 *
 * LMDB gives a new file the page size of the system, up to 32 KB. With pages larger than
 * 4 KB, LMDB 0.9.24 can split a page at the wrong place when values differ much in size
 * (ITS#9806). The transaction then fails with MDB_PAGE_FULL. The file stays intact, but
 * the same checkpoint fails again after every restart.
 *
 * LMDB has no setting for the page size, but it uses the size that an existing file names
 * in its two meta pages. So we let LMDB create an empty file and rewrite those two pages.
 *
 * Each new file is written as data.new, synced and then renamed. A crash or a full disk
 * therefore never leaves a partial data.mdb. */
#pragma once

#include "host/os/log.h"

/* Creates `dir`/data.mdb if it is missing, or converts it if its pages are too large. If
 * a conversion fails, the function logs a warning and keeps the old file. Returns 0, an
 * errno or an LMDB error code. No process may have the file open. The caller must sync
 * `dir` before it writes to the file. */
int lmdb_file_prepare(const char *dir, const struct log *log);
