/* SPDX-License-Identifier: Apache-2.0 */
/* The cursor file of `sennit feed`, which has one line for each unfinished stream:
 *
 *      sennit-feed-cursor 1
 *      STREAM ID [UNFINISHED SOURCE]...
 *      end CHECKSUM
 *
 * The checksum is a hash of the words of the stream lines. A changed id or a missing
 * line is therefore detected, while a byte order mark, CRLF and extra white space have no
 * effect. A process locks the file for as long as it uses the file.
 *
 * The functions print an error and return false on failure, and then leave the file
 * unchanged. */
#pragma once

#include <limits.h>

#include "mirror/feed/reader.h"

struct cursor_file {
    const char *name;    /* As the user gave it. */
    char path[PATH_MAX]; /* The name with symbolic links resolved. */
    int fd;              /* Holds the lock. -1 if the file does not exist yet. */
};

/* Locks the file, if it exists. Call cursor_file_close() in either case. */
MUST_USE bool cursor_file_open(struct cursor_file *f, const char *name);
/* Replaces the streams of `r`, which are the keyspace's current streams, by those of an
 * existing file. Fails if the file belongs to another keyspace or cluster. */
MUST_USE bool cursor_file_load(const struct cursor_file *f, struct feed_reader *r);
/* Replaces the file atomically by the positions of the streams of `r`. */
MUST_USE bool cursor_file_save(struct cursor_file *f, const struct feed_reader *r);
/* Releases the lock. */
void cursor_file_close(struct cursor_file *f);
