/* SPDX-License-Identifier: Apache-2.0 */
/* number - parses and formats floating-point numbers.  As in Redis, INCRBYFLOAT, HINCRBYFLOAT and
 * timeouts use long double, and everything else uses double. */
#pragma once

#include "crdt/counter.h"

enum { NUMBER_TEXT_MAX = 5 * 1024 }; /* as large as the longest long double in full */

/* Redis' string2ld: the whole text, no space before it, not NaN, and no number that is too large or
 * too small to be held. */
MUST_USE bool number_parse(struct bytes b, long double *out);
enum number_range {
    NUMBER_IN_RANGE, /* Overflow and underflow are errors. */
    NUMBER_ANY_SIZE, /* Overflow gives infinity, and underflow gives zero. */
};
/* Parses the whole text to the nearest double.  Casting the result of number_parse() instead
 * would round twice, which can give a neighbouring double. */
MUST_USE bool number_parse_double(struct bytes b, enum number_range range, double *out);
/* The part of a text that counts where Redis calls strtod() and asks no more: up to a NUL, without spaces before it, and "0" for
 * none. */
struct bytes number_loose(struct bytes b);
/* 17 places, then without the zeros at the end; the length. */
size_t number_format(char text[NUMBER_TEXT_MAX], long double v);
/* Readers see this of a counter, which was set to a text before, or to none.  False: that is no
 * number. */
MUST_USE bool number_put_sum(struct buf *out, struct bytes base, struct amount sum);
