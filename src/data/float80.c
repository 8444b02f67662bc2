/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the arithmetic of float80.h. */
#include "data/float80.h"

#include <float.h>
#include <math.h>
#include <string.h>

static_assert(LDBL_MANT_DIG >= 64 && LDBL_MAX_EXP >= 16384, "long double holds a float80");

__extension__ typedef unsigned __int128 wide_t;

enum {
    /* The range of exponents of numbers that neither overflow nor round to zero. */
    EXPONENT_MAX = 16384 - 64,
    EXPONENT_MIN = -16446 - 63,
    /* Size of a big number. The input has fewer than 5,120 digits and a value above 10^-4967, so
     * the divisor during parsing is below 10^10100, which has 33,552 bits. */
    LIMBS_MAX = 1100,
    /* A quotient of this size has two more bits than a significand, for the rounding. */
    QUOTIENT_BITS = 66,
};

/* Rounds v * 2^exponent to a 64-bit significand. If the caller has dropped non-zero low bits, it
 * must set the lowest bit of v (the sticky bit). */
static struct float80 round_to_64_bits(bool is_negative, wide_t v, int32_t exponent)
{
    if (v == 0) return (struct float80){0};
    /* NOLINTNEXTLINE(clang-analyzer-core.*): the analyzer may forget that v has 128 bits. */
    const uint64_t high = (uint64_t)(v >> 64);
    const int zeros = high != 0 ? __builtin_clzll(high) : 64 + __builtin_clzll((uint64_t)v);
    const uint64_t half = UINT64_C(1) << 63, rest = (uint64_t)(v << zeros);
    struct float80 out = {is_negative, exponent + 64 - zeros, (uint64_t)(v << zeros >> 64)};

    if (rest < half || (rest == half && out.significand % 2 == 0)) return out;
    out.significand++;
    return out.significand != 0 ? out : (struct float80){is_negative, out.exponent + 1, half};
}

struct float80 float80_from_integer(counter_int_t v)
{
    return round_to_64_bits(v < 0, v < 0 ? -(wide_t)v : (wide_t)v, 0);
}

struct float80 float80_from_double(double finite)
{
    int exponent;
    const double fraction = frexp(finite, &exponent);
    struct float80 out = float80_from_integer((int64_t)(fraction * 0x1p53));

    out.exponent += exponent - 53;
    return out;
}

struct float80 float80_add(struct float80 a, struct float80 b)
{
    if (a.significand == 0) return b;
    if (b.significand == 0) return a;
    const bool is_a_larger = a.exponent != b.exponent ? a.exponent > b.exponent
                                                      : a.significand > b.significand;
    const struct float80 large = is_a_larger ? a : b, small = is_a_larger ? b : a;
    const int32_t gap = large.exponent - small.exponent, shift = gap < 127 ? gap : 127;
    const wide_t x = (wide_t)large.significand << 63, exact = (wide_t)small.significand << 63;
    const wide_t y = exact >> shift | (exact >> shift << shift != exact);

    return round_to_64_bits(large.is_negative, a.is_negative == b.is_negative ? x + y : x - y,
                            large.exponent - 63);
}

long double float80_to_long_double(struct float80 v)
{
    const long double magnitude = ldexpl((long double)v.significand, v.exponent);

    return v.is_negative ? -magnitude : magnitude;
}

/* ---- parsing ---- */

/* The number limbs * 2^exp2 * 10^exp10. The least significant limb comes first. */
struct bignum {
    uint32_t limbs[LIMBS_MAX], n;
    int32_t exp2, exp10;
    bool is_inexact; /* A division has left a remainder. */
};

static void multiply_add(struct bignum *v, uint32_t factor, uint32_t addend)
{
    uint64_t carry = addend;

    for (uint32_t i = 0; i < v->n; i++) {
        carry += (uint64_t)v->limbs[i] * factor;
        v->limbs[i] = (uint32_t)carry;
        carry >>= 32;
    }
    if (carry == 0) return;
    check(v->n < LIMBS_MAX);
    v->limbs[v->n++] = (uint32_t)carry;
}

/* Divides by 10^9. The compiler replaces a division by a constant with a multiplication. */
static void divide_by_billion(struct bignum *v)
{
    const uint32_t divisor = 1000000000;
    uint64_t rest = 0;

    for (uint32_t i = v->n; i > 0; i--) {
        rest = rest << 32 | v->limbs[i - 1];
        v->limbs[i - 1] = (uint32_t)(rest / divisor);
        rest %= divisor;
    }
    v->is_inexact |= rest != 0;
    if (v->limbs[v->n - 1] == 0) v->n--;
}

static bool read_sign(struct cursor *in)
{
    const bool is_negative = *in->at == '-';

    in->at += is_negative || *in->at == '+';
    return is_negative;
}

/* Reads a decimal or hexadecimal number without its sign. */
static void read_number(struct cursor in, struct bignum *v)
{
    const bool is_hex = cursor_remaining(&in) > 2 && (in.at[1] | 0x20) == 'x';
    int32_t *scale = is_hex ? &v->exp2 : &v->exp10, exponent = 0;
    const uint32_t radix = is_hex ? 16 : 10, exponent_mark = is_hex ? 'p' : 'e';
    uint32_t digits = 0, factor = 1; /* The digits that are not in `v` yet. */
    bool is_fraction = false;

    for (in.at += is_hex ? 2 : 0; in.at < in.end && (*in.at | 0x20u) != exponent_mark; in.at++) {
        const uint32_t c = *in.at | 0x20u;
        is_fraction |= c == '.';
        if (c == '.') continue;
        if (is_fraction) *scale -= is_hex ? 4 : 1;
        digits = digits * radix + (c <= '9' ? c - '0' : c - 'a' + 10);
        factor *= radix;
        if (factor <= UINT32_MAX / 16) continue;
        multiply_add(v, factor, digits);
        digits = 0;
        factor = 1;
    }
    multiply_add(v, factor, digits);
    /* Only zero can have an exponent that is too large for an integer. */
    if (in.at == in.end || v->n == 0) return;
    in.at++;
    const bool is_negative = read_sign(&in);
    for (; in.at < in.end; in.at++)
        exponent = exponent * 10 + (*in.at - '0');
    *scale += is_negative ? -exponent : exponent;
}

/* Multiplies or divides the limbs by a power of ten, so that v->exp10 becomes 0. The number must
 * not be zero. */
static void apply_decimal_exponent(struct bignum *v)
{
    /* A factor of ten has less than 3.33 bits. */
    const uint32_t divisor_bits = v->exp10 < 0 ? (uint32_t)-v->exp10 * 333 / 100 + 1 : 0;
    const uint32_t n_needed = (divisor_bits + QUOTIENT_BITS) / 32 + 2;

    if (v->n < n_needed) {
        const uint32_t n_added = n_needed - v->n;
        check(n_needed <= LIMBS_MAX);
        memmove(v->limbs + n_added, v->limbs, v->n * sizeof *v->limbs);
        memset(v->limbs, 0, n_added * sizeof *v->limbs);
        v->n = n_needed;
        v->exp2 -= 32 * (int32_t)n_added;
    }
    for (; v->exp10 >= 9; v->exp10 -= 9)
        multiply_add(v, 1000000000, 0);
    for (; v->exp10 % 9 != 0; v->exp10--)
        multiply_add(v, 10, 0);
    for (; v->exp10 < 0; v->exp10 += 9)
        divide_by_billion(v);
}

bool float80_parse(struct bytes text, struct float80 *out)
{
    struct cursor in = cursor_of(text);
    const bool is_negative = read_sign(&in);
    struct bignum v = {.n = 0};
    wide_t top = 0;

    read_number(in, &v);
    *out = (struct float80){0};
    if (v.n == 0) return true;
    apply_decimal_exponent(&v);
    while (v.n > 0 && top >> 96 == 0)
        top = top << 32 | v.limbs[--v.n];
    for (uint32_t i = 0; i < v.n; i++)
        v.is_inexact |= v.limbs[i] != 0;
    *out = round_to_64_bits(is_negative, top | v.is_inexact, v.exp2 + 32 * (int32_t)v.n);
    return out->exponent <= EXPONENT_MAX &&
           (out->exponent > EXPONENT_MIN ||
            (out->exponent == EXPONENT_MIN && out->significand > UINT64_C(1) << 63));
}
