/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the value of one KEY record of a backup as a stream of bytes, across its PIECE
 * records. After a failure, `failed` is set, the backup directory has the error text, and
 * the functions return zeros. */
#pragma once

#include "backup/backup_dir.h"
#include "libclient/output/progress.h"
#include "migrate/export/export_file.h"

struct export_input {
    struct shard_reader reader;
    struct progress_line *progress;
    struct bytes piece;       /* The unread bytes of the current record. */
    uint64_t remaining_bytes; /* The unread bytes of the value, including `piece`. */
    bool failed;
};

/* Reads the next record, and starts reading its value if it is a KEY record. Returns false
 * at the end of the file or after a failure. */
MUST_USE bool export_input_next_record(struct export_input *in, struct backup_record *out);
/* Fails because the value is not a valid DUMP payload. */
void export_input_fail_invalid(struct export_input *in);
/* Appends the next `len` bytes to `out`, or skips them if `out` is NULL. */
void export_input_copy(struct export_input *in, uint64_t len, struct export_file *out);
/* Reads the next `len` bytes into `into`. */
void export_input_read(struct export_input *in, void *into, size_t len);
/* Reads a number in RDB's encoding of lengths. */
uint64_t export_input_read_length(struct export_input *in);
/* Replaces the contents of `out` with the next string, and returns them. */
struct bytes export_input_read_string(struct export_input *in, struct buf *out);
/* Appends the next string with its length to `out`, or skips it if `out` is NULL. */
void export_input_copy_string(struct export_input *in, struct export_file *out);
