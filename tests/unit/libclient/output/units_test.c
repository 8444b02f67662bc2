/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how the CLI formats sizes, durations, counts and rates (libclient/output/units.h). */
#include "libclient/output/units.h"

#include "unit.h"

static void sizes_are_in_powers_of_1024(void **state)
{
    (void)state;
    char text[UNIT_TEXT_MAX];

    assert_string_equal(format_human_size(0, text), "0 bytes");
    assert_string_equal(format_human_size(1023, text), "1023 bytes");
    assert_string_equal(format_human_size(1536, text), "1.5 KB");
    assert_string_equal(format_human_size(UINT64_C(12) << 30, text), "12.0 GB");
    assert_string_equal(format_human_size(UINT64_MAX, text), "16777216.0 TB");
}

static void durations_switch_unit_at_two_of_the_larger(void **state)
{
    (void)state;
    char text[UNIT_TEXT_MAX];

    assert_string_equal(format_human_duration(0, text), "0 ms");
    assert_string_equal(format_human_duration(1999, text), "1999 ms");
    assert_string_equal(format_human_duration(2000, text), "2 s");
    assert_string_equal(format_human_duration(119999, text), "119 s");
    assert_string_equal(format_human_duration(7200000, text), "2 h");
    assert_string_equal(format_human_duration(UINT64_C(10) * 24 * 3600000, text), "10 d");
}

static void counts_and_rates_are_in_powers_of_1000(void **state)
{
    (void)state;
    char text[UNIT_TEXT_MAX];

    assert_string_equal(format_human_count(999, text), "999");
    assert_string_equal(format_human_count(12345, text), "12.3 k");
    assert_string_equal(format_human_rate(0, text), "0/s");
    assert_string_equal(format_human_rate(1234, text), "1.2 k/s");
    assert_string_equal(format_human_rate(2.5e6, text), "2.5 M/s");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(sizes_are_in_powers_of_1024),
        cmocka_unit_test(durations_switch_unit_at_two_of_the_larger),
        cmocka_unit_test(counts_and_rates_are_in_powers_of_1000),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
