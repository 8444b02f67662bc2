/* SPDX-License-Identifier: Apache-2.0 */
/* Reads text files that people edit by hand, in the encodings that editors on any system
 * produce.
 *
 *      file ─► text_file_decode() ─► text_next_line() ─► text_parse_value()
 *
 * A line ends with LF, CR LF or CR. The last line needs no line ending.
 *
 * A value extends to the end of the line, without surrounding whitespace. A # at the
 * start or after whitespace begins a comment, so `a # why` is a, but `a#b` is a#b. Single
 * or double quotes preserve whitespace and #. Within double quotes, \" and \\ stand for "
 * and \. An ambiguous value, such as `a# why`, `a ; why` or `a "b"`, is rejected.
 *
 * Error messages are worded to follow a location such as "sennit.conf:12: ". */
#pragma once

#include "base/buf.h"

/* Size of the output buffer that text_file_decode() needs for `len` input bytes. */
#define TEXT_DECODED_BYTES_MAX(len) ((len) / 2 * 3 + 1)
/* Removes a byte order mark, and converts the text to UTF-8 if the mark indicates UTF-16.
 * `out` must hold TEXT_DECODED_BYTES_MAX(in.len) bytes. Returns NULL, or an error message. */
MUST_USE const char *text_file_decode(struct bytes in, uint8_t *out, size_t *len);
/* Reverses text_file_decode(): appends `text` to `out` with the byte order mark and encoding
 * of the file `original`. If that file is UTF-16, `text` must be valid UTF-8. */
void text_file_encode_like(struct bytes original, struct bytes text, struct buf *out);
/* Returns whether `b` is UTF-8 with no control characters except tabs and line
 * endings. */
bool text_is_printable(struct bytes b);
/* Sets *line to the next line of *text, without its line ending, and advances *text to
 * the following line. Returns false at the end of the text. */
MUST_USE bool text_next_line(struct bytes *text, struct bytes *line);
/* Returns `b` without leading and trailing whitespace, including no-break spaces. */
struct bytes text_trim(struct bytes b);
/* Sets *word to the next word of *text, and advances *text past that word. Whitespace and the
 * characters in `separators` separate words. Returns false if no word is left. */
MUST_USE bool text_next_word(struct bytes *text, const char *separators, struct bytes *word);
/* Copies `b` to `out`, which must hold b.len bytes, with an ordinary space for each
 * whitespace character. Returns the copy. */
struct bytes text_normalize_spaces(struct bytes b, uint8_t *out);
/* Extracts the value from the rest of a line by removing quotes and any comment. `out`
 * must hold in.len bytes. Returns NULL, or an error message. */
MUST_USE const char *text_parse_value(struct bytes in, uint8_t *out, size_t *len);
