/* SPDX-License-Identifier: Apache-2.0 */
/* A spool is a first-in, first-out queue of bytes on disk. The queue uses two files: the
 * writer appends to one file while the reader drains the other. A drained file is
 * truncated, so the disk usage depends on the backlog and not on the total traffic.
 *
 * The files have no names, so they disappear however the process ends. They need no sync,
 * because a restarted import continues from the position that is stored in sennit.
 *
 * Functions that fail set errno. A spool does no locking of its own. */
#pragma once

#include "base/buf.h"

struct spool {
    int read_fd, write_fd;
    uint64_t read_offset, read_end, write_end;
};

/* Creates an empty file without a name in `directory`. Returns the descriptor, or -1. */
int spool_file_create(const char *directory);
/* Writes all of `data` at offset *end and advances *end. Returns false on failure. */
MUST_USE bool spool_file_append(int fd, uint64_t *end, struct bytes data);

/* Creates an empty spool. Returns false on failure. Call spool_close() in either case. */
MUST_USE bool spool_open(struct spool *s, const char *directory);
/* Closes the files, which frees their disk space. */
void spool_close(struct spool *s);
/* Discards the contents. Returns false on failure. */
MUST_USE bool spool_clear(struct spool *s);
/* Appends `data`. Returns false on failure. */
MUST_USE bool spool_write(struct spool *s, struct bytes data);
/* Moves at most `max_bytes` bytes to the end of `out`. Returns false on failure. */
MUST_USE bool spool_read(struct spool *s, struct buf *out, size_t max_bytes);
/* Returns the number of unread bytes. */
uint64_t spool_unread_bytes(const struct spool *s);
