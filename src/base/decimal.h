/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the decimal digits of a double. */
#pragma once

enum { DECIMAL_DIGITS_MAX = 17 };

/* Stores the fewest decimal digits that parse back to `v`, with a terminating zero, and returns
 * their count. `v` must be finite and positive. `*point` receives the position of the decimal
 * point, counted from the first digit. */
int decimal_shortest_digits(double v, char digits[DECIMAL_DIGITS_MAX + 1], int *point);
