/* SPDX-License-Identifier: Apache-2.0 */
/* Searches for the shortest decimal form of a double. See decimal.h. */
#include "base/decimal.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/text.h"

/* No two decimal numbers of this many digits are the same normal double. */
enum { UNIQUE_DIGITS = 15 };

/* Handles numbers with few decimal places, such as prices, without the slow snprintf(). Returns 0
 * for other numbers. */
static int digits_by_scaling(double v, char *digits, int *point)
{
    double scale = 1;

    for (int places = 0; places <= 8 && v * scale < 1e15; places++, scale *= 10) {
        const int64_t scaled = (int64_t)(v * scale + 0.5);
        char text[I64_TEXT_MAX];

        if ((double)scaled / scale != v) continue;
        const size_t n = format_i64(text, scaled);
        memcpy(digits, text, n);
        *point = (int)n - places;
        return (int)n;
    }
    return 0;
}

static int digits_by_printing(double v, char *digits, int *point)
{
    char text[32];
    /* Subnormal numbers have less precision and may need fewer digits. */
    int n = isnormal(v) ? UNIQUE_DIGITS : 1, exponent = 0;

    for (;; n++) {
        snprintf(text, sizeof text, "%#.*e", n - 1, v);
        if (n == DECIMAL_DIGITS_MAX || strtod(text, NULL) == v) break;
    }
    digits[0] = text[0];
    memcpy(digits + 1, text + 2, (size_t)n - 1);
    for (const char *at = text + n + 3; *at != 0; at++)
        exponent = exponent * 10 + (*at - '0');
    *point = (text[n + 2] == '-' ? -exponent : exponent) + 1;
    return n;
}

int decimal_shortest_digits(double v, char digits[DECIMAL_DIGITS_MAX + 1], int *point)
{
    int n = digits_by_scaling(v, digits, point);

    if (n == 0) n = digits_by_printing(v, digits, point);
    while (n > 1 && digits[n - 1] == '0')
        n--;
    digits[n] = 0;
    return n;
}
