/* SPDX-License-Identifier: Apache-2.0 */
/* Computes with the 64-bit significand of x86-64's long double, using only integers.
 *
 * Each replica of MODE multi adds up a counter by itself. The type long double has 113 bits of
 * precision on arm64, so with that type the replicas could show different digits. */
#pragma once

#include "crdt/counter.h"

/* The number significand * 2^exponent. The significand is 0 or has its highest bit set. */
struct float80 {
    bool is_negative;
    int32_t exponent;
    uint64_t significand;
};

/* These functions round to the nearest number, and in a tie to an even significand. */
struct float80 float80_from_integer(counter_int_t v);
struct float80 float80_from_double(double finite);
struct float80 float80_add(struct float80 a, struct float80 b);
/* Converts a finite number that number_parse_long_double() has accepted. Returns false if the
 * number would overflow or underflow on x86-64. */
MUST_USE bool float80_parse(struct bytes text, struct float80 *out);
/* Returns the number as a long double, which is exact above 2^-16382. */
long double float80_to_long_double(struct float80 v);
