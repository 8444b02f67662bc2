/* SPDX-License-Identifier: Apache-2.0 */
/* Decodes and encodes UTF-8, and escapes arbitrary bytes for a log or a terminal.
 *
 * Keys, client names and the texts of other servers may contain any bytes. Printed as
 * they are, such bytes could start a false log line, send commands to a terminal, or
 * reverse the displayed order of the text around them. */
#pragma once

#include "base/bytes.h"

/* Decodes the character at the start of `in` into `*code`, and returns its length in
 * bytes. Returns 0 if `in` does not start with a valid character: the encoding is
 * truncated or overlong, or stands for a surrogate or a value above U+10FFFF. */
size_t utf8_decode(struct bytes in, uint32_t *code);
/* Writes the character `code` to `out`, and returns its length, which is at most 4 bytes. */
size_t utf8_encode(uint8_t *out, uint32_t code);
/* Returns whether a character controls the display instead of being displayed. Those are
 * the C0 and C1 controls, DEL, the line separators and the bidirectional controls. */
bool utf8_is_control(uint32_t code);
/* Returns whether `text` is valid UTF-8 without control characters. */
bool utf8_is_printable(struct bytes text);

enum { UTF8_ESCAPE_BYTES = 4 }; /* The length of an escaped byte, such as \xff. */
/* Copies printable characters from `*in` to `out`, and writes every other byte as \xNN.
 * Stops before the first character that does not fit into `out_bytes`. Advances `*in` and
 * returns the number of bytes written. The output has no terminating zero. */
size_t utf8_escape(struct bytes *in, char *out, size_t out_bytes);
