/* SPDX-License-Identifier: Apache-2.0 */
/* Parses numbers, sizes and durations from untrusted text, and formats integers. */
#pragma once

#include "base/bytes.h"

/* Parses all of `b` as a decimal integer in Redis' strict form (string2ll): no spaces,
 * leading zeros, plus sign or "-0". Returns false and leaves `*out` unchanged if the text
 * is malformed or the number overflows. */
MUST_USE bool parse_i64(struct bytes b, int64_t *out);
/* Parses decimal digits, which may have leading zeros. */
MUST_USE bool parse_u64(struct bytes b, uint64_t *out);

/* Works like parse_i64(), but refuses a negative number. */
MUST_USE bool parse_nonnegative_i64(struct bytes b, uint64_t *out);
/* Parses a size in bytes, such as 512, 64k, 1.5gb or 2Gi. The units k, m, g and t may be followed
 * by b, i or ib, and are always powers of 1024. Returns false if the text is malformed or the size
 * overflows. */
MUST_USE bool parse_size(struct bytes b, uint64_t *out);

/* Parses a duration such as 250ms, 5s, 10m, 1.5h or 7d into nanoseconds, rounded down to whole
 * milliseconds. A number without a unit means seconds. Returns false if the text is malformed or
 * the duration overflows. */
MUST_USE bool parse_duration(struct bytes b, uint64_t *ns_out);
/* Parses a count of time units of `unit_ns` nanoseconds (at least 2). The text is an integer for
 * parse_i64(), or a duration with a unit that is a whole number of those time units. */
MUST_USE bool parse_count_or_duration(struct bytes b, uint64_t unit_ns, int64_t *out);

enum { I64_TEXT_MAX = 21 };
/* Writes `v` in decimal, without a terminating zero, and returns the length. */
size_t format_i64(char text[I64_TEXT_MAX], int64_t v);
/* Works like format_i64(), but returns the text as a slice. */
struct bytes format_i64_as_bytes(char text[I64_TEXT_MAX], int64_t v);
/* Copies as much of `text` as fits into a C string of `size` bytes. */
void copy_to_str(char *out, size_t size, struct bytes text);

enum { UNIT_TEXT_MAX = 24 };

/* Formats a size in powers of 1024, such as "1.5 MB", and returns `text`. */
const char *format_human_size(uint64_t bytes, char text[UNIT_TEXT_MAX]);
