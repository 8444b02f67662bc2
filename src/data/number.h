/* SPDX-License-Identifier: Apache-2.0 */
/* Parses and formats floating-point numbers. As in Redis, INCRBYFLOAT, HINCRBYFLOAT and
 * timeouts use long double, and everything else uses double. */
#pragma once

#include "crdt/counter.h"

/* Large enough for any long double in decimal notation. */
enum { NUMBER_TEXT_MAX = 5 * 1024 };

/* Parses the whole text as a long double, with the rules of Redis' string2ld(). Returns
 * false for leading whitespace, NaN, overflow and underflow. */
MUST_USE bool number_parse_long_double(struct bytes b, long double *out);
enum number_range {
    NUMBER_IN_RANGE, /* Overflow and underflow are errors. */
    NUMBER_ANY_SIZE, /* Overflow gives infinity, and underflow gives zero. */
};
/* Parses the whole text to the nearest double. Casting the result of number_parse_long_double()
 * instead would round twice, which can give a neighbouring double. */
MUST_USE bool number_parse_double(struct bytes b, enum number_range range, double *out);
/* Returns the part of a text that Redis parses where it calls strtod() without further
 * checks. The text is cut at the first NUL, leading whitespace is dropped, and an empty
 * text becomes "0". */
struct bytes number_trim_for_strtod(struct bytes b);
/* Formats a number with 17 decimal places, drops trailing zeros, and returns the
 * length. */
size_t number_format(char text[NUMBER_TEXT_MAX], long double v);
/* Appends the value that clients see for a MODE multi counter: the number in `base` (0 if
 * empty) plus `sum`. Returns false if `base` is not a number. */
MUST_USE bool number_format_counter(struct buf *out, struct bytes base, struct amount sum);
