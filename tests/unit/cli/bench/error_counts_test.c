/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how the benchmark counts error replies by error code (cli/bench/error_counts.h). */
#include "cli/bench/error_counts.h"

#include <stdio.h>

#include "unit.h"

static void errors_are_counted_by_code_with_first_text(void **state)
{
    (void)state;
    static struct error_counts a, b;

    error_counts_add(&a, BYTES_OF("NOLEADER shard 1 has none"), 1);
    error_counts_add(&a, BYTES_OF("NOLEADER shard 2 has none"), 2);
    error_counts_add(&b, BYTES_OF("ERR"), 1);
    error_counts_add(&b, BYTES_OF("NOLEADER shard 3 has none"), 4);
    error_counts_merge(&a, &b);
    assert_int_equal(a.n, 2);
    assert_string_equal(a.items[0].code, "NOLEADER");
    assert_string_equal(a.items[0].text, "NOLEADER shard 1 has none");
    assert_int_equal(a.items[0].count, 7);
    assert_string_equal(a.items[1].text, "ERR");
}

static void too_many_codes_and_long_texts_lose_no_count(void **state)
{
    (void)state;
    static struct error_counts f;
    char text[1000];
    uint64_t sum = 0;

    for (int i = 0; i < 3 * ERROR_COUNTS_MAX; i++) {
        snprintf(text, sizeof text, "%d%0*d", i, (int)sizeof text - 20, 0);
        error_counts_add(&f, bytes_of_str(text), 1);
    }
    assert_int_equal(f.n, ERROR_COUNTS_MAX);
    for (uint32_t i = 0; i < f.n; i++)
        sum += f.items[i].count;
    assert_int_equal(sum, 3 * ERROR_COUNTS_MAX);
    assert_int_equal(strlen(f.items[0].text), ERROR_COUNT_TEXT_MAX - 1);
    assert_string_equal(f.items[ERROR_COUNTS_MAX - 1].code, "OTHERS");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(errors_are_counted_by_code_with_first_text),
        cmocka_unit_test(too_many_codes_and_long_texts_lose_no_count),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
