/* SPDX-License-Identifier: Apache-2.0 */
/* An RDB file that is assembled from replies to DUMP. The import can then validate and load those
 * values like any other file. Only the end of the file is in memory. The rest is in a file without
 * a name in the spool directory. */
#pragma once

#include "base/buf.h"

struct dump_file {
    const char *directory;
    int fd;           /* -1 until the first bytes are written to disk. */
    uint64_t written; /* The number of bytes on disk. */
    struct buf tail;  /* The bytes after those. The caller appends records here. */
    struct bytes mapping;
    int error; /* The errno of the first failure, or 0. */
};

struct dump_file dump_file_new(const char *directory, struct mem *mem);
void dump_file_free(struct dump_file *f);
/* Discards the contents, and begins a file in the format of Redis or of Valkey 9. */
void dump_file_begin(struct dump_file *f, bool has_valkey_format);
/* Appends bytes, and writes the tail to disk if it has become large. */
void dump_file_append(struct dump_file *f, struct bytes data);
uint64_t dump_file_size(const struct dump_file *f);
/* Discards the bytes after the first `size`. */
void dump_file_truncate(struct dump_file *f, uint64_t size);

/* The next two functions end the file. They return false if `error` is set. */

/* Makes `fd` a complete RDB file. */
MUST_USE bool dump_file_end_on_disk(struct dump_file *f);
/* Sets *contents to the complete RDB file, which is valid until the next dump_file_begin(). */
MUST_USE bool dump_file_end_mapped(struct dump_file *f, struct bytes *contents);
