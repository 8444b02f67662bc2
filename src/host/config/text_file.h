/* SPDX-License-Identifier: Apache-2.0 */
/* plain - text files as people, editors and Windows save them: one reading for all of them.
 *
 *     file ─► plain_decode() ─► plain_line() ─► plain_value()
 *
 * Lines    end with LF, CR LF or CR; the last one needs no end
 * Values   go to the end of the line, without the blanks around them.
 *          A # at the beginning or behind a blank begins a comment: `a # why` is a, `a#b` is a#b.
 *          Quotes, single or double, keep blanks and # as they are; within double ones \" and \\
 *          stand for " and \.
 *          A value that could be meant in two ways (`a# why`, `a ; why`, `a "b"`) is
 *          refused
 * Errors   a text that goes behind the place: "sennit.conf:12: " and then it
 */
#pragma once

#include "base/bytes.h"

/* Without a byte order mark, and UTF-8 where the mark says UTF-16.  `out` has room for
 * PLAIN_ROOM(in.len) bytes.  NULL, or why it can't be read. */
#define PLAIN_ROOM(len) ((len) / 2 * 3 + 1)
MUST_USE const char *plain_decode(struct bytes in, uint8_t *out, size_t *len);
bool plain_is_text(
    struct bytes b); /* UTF-8, and of control characters only tabs and ends of lines */
/* The next line of *text, without its end; *text goes on behind it.  False: there is none. */
MUST_USE bool plain_line(struct bytes *text, struct bytes *line);
struct bytes plain_trim(struct bytes b); /* of blanks, no-break ones too */
/* `out` has room for in.len bytes.  NULL, or what is wrong and what to do. */
MUST_USE const char *plain_value(struct bytes in, uint8_t *out, size_t *len);
