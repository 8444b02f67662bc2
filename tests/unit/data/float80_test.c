/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that counters of MODE multi have the same text on every processor (data/float80.h). */
#include "unit.h"

#include <float.h>
#include <math.h>
#include <stdio.h>
#include <string.h>

#include "base/prng.h"
#include "data/float80.h"
#include "data/number.h"
#include "mem_test_alloc.h"

/* With the long double of arm64, the first three sums would have other digits. */
static void sums_have_the_digits_of_x86_64(void **state)
{
    (void)state;
    static const struct {
        const char *base;
        int64_t integer;
        double fraction;
        const char *text;
    } cases[] = {
        {"1000.1", 0, 0.5, "1000.59999999999999998"},
        {"5000", 200, 0.1, "5200.10000000000000009"},
        {"1e20", 1, 0.5, "100000000000000000000"},
        {"", -3, 0.25, "-2.75"},
        {"0x1.8p1", 0, -3, "0"},
        {"-0e99999999999999999999", 0, 0.5, "0.5"},
        {"-inf", 1, 0.5, "-inf"},
        {"1e-4960", 1, 0.5, NULL},
        {"text", 1, 0.5, NULL},
    };
    struct mem mem = mem_for_test();

    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct buf text = buf_new(&mem);
        const struct amount sum = {cases[i].integer, cases[i].fraction};
        assert_int_equal(number_format_counter(&text, bytes_of_str(cases[i].base), sum),
                         cases[i].text != NULL);
        buf_put_u8(&text, 0);
        if (cases[i].text != NULL) assert_string_equal(text.at, cases[i].text);
        buf_free(&text);
    }
}

static void expect_equal(struct float80 v, long double expected)
{
    if (float80_to_long_double(v) != expected)
        fail_msg("%La is not %La", float80_to_long_double(v), expected);
}

/* Writes a random number. Some are exactly between two neighbours, or just above that. */
static void random_text(struct prng *r, char text[NUMBER_TEXT_MAX])
{
    const unsigned long long a = prng_next(r) >> prng_below(r, 64), b = prng_next(r);
    const int exponent = (int)prng_below(r, 9800) - 4900;
    const char *sign = prng_below(r, 2) ? "-" : "", *above = prng_below(r, 2) ? "1" : "";

    switch (prng_below(r, 5)) {
    case 0: sprintf(text, "%s%llu.%llu", sign, a, b >> prng_below(r, 64)); break;
    case 1: sprintf(text, "%s.%llu%llue%d", sign, a, b, exponent); break;
    case 2: sprintf(text, "%s0X%llx.8%040d%sP%d", sign, b, 0, above, exponent); break;
    case 3:
        sprintf(text, "%s%llu.5%0*d%s", sign, b, (int)prng_below(r, 1 + prng_below(r, 5000)), 0,
                above);
        break;
    default: sprintf(text, "+%lluE%+d", a, exponent % 30); break;
    }
}

static void results_equal_those_of_the_x87_unit(void **state)
{
    (void)state;
    struct prng r = prng_seed(80);
    char text[NUMBER_TEXT_MAX];

    if (LDBL_MANT_DIG != 64) skip();
    for (int i = 0; i < 10000; i++) {
        long double base;
        struct float80 v;
        random_text(&r, text);
        assert_true(number_parse_long_double(bytes_of_str(text), &base));
        assert_true(float80_parse(bytes_of_str(text), &v));
        expect_equal(v, base);

        const counter_int_t integer = (counter_int_t)(int64_t)prng_next(&r) *
                                      (int64_t)(prng_next(&r) >> (1 + prng_below(&r, 63)));
        const double fraction = i % 4 == 0 && fabsl(base) < 1e300L
                                    ? (double)-base
                                    : ldexp((double)(int32_t)prng_next(&r),
                                            (int)prng_below(&r, 300) - 200);
        expect_equal(float80_from_integer(integer), (long double)integer);
        expect_equal(float80_add(v, float80_from_double(fraction)), base + (long double)fraction);
        expect_equal(float80_add(float80_from_integer(integer), v), (long double)integer + base);
    }
}

static void float80_range_matches_x86_64(void **state)
{
    (void)state;
    char text[NUMBER_TEXT_MAX];
    struct float80 v;

    assert_true(float80_parse(BYTES_OF("0xffffffffffffffff.7p16320"), &v));
    assert_false(float80_parse(BYTES_OF("0xffffffffffffffff.8p16320"), &v));
    assert_true(float80_parse(BYTES_OF("0x1.1p-16446"), &v));
    assert_false(float80_parse(BYTES_OF("0x1p-16446"), &v));
    memset(text, '9', sizeof text);
    strcpy(text + 5110, "e-10075");
    assert_false(float80_parse(bytes_of_str(text), &v));
    strcpy(text + 5110, "e-178");
    assert_true(float80_parse(bytes_of_str(text), &v));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(sums_have_the_digits_of_x86_64),
        cmocka_unit_test(results_equal_those_of_the_x87_unit),
        cmocka_unit_test(float80_range_matches_x86_64),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
