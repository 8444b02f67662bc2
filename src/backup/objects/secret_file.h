/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the small text files that hold keys and credentials. No message quotes their contents. */
#pragma once

#include "backup/objects/frame.h"

/* Puts the text of the file into the empty buffer `out`, as UTF-8 without a byte order mark.
 * Returns NULL, or the reason for a failure. Sets *is_missing if the file does not exist. */
MUST_USE const char *secret_file_read(const char *path, struct buf *out, bool *is_missing);
/* Erases and frees a buffer. */
void secret_free(struct buf *b);
/* Reads a key of 64 hexadecimal digits. Ignores white space, quotes and comments. Returns NULL, or
 * the reason for a failure. */
MUST_USE const char *secret_file_read_key(struct mem *mem, const char *path, struct frame_key *out);
