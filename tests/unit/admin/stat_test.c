/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the table of INFO fields: names are unique, every field has a help text, and
 * text fields have no unit. Also checks that the metrics have a label for each error code. */
#include "unit.h"

#include <string.h>

#include "context/keyspace_stats.h"

enum stat_type { TEXT, GAUGE, COUNTER, MULTI_LINE };

static const struct stat_row {
    const char *name;
    enum stat_type type;
    const char *unit, *help;
} rows[] = {
#define STAT(name_, type_, unit_, help_, value_) {#name_, type_, unit_, help_},
#define LINES(name_, help_, lines_) {#name_, MULTI_LINE, "", help_},
#define STAT_ALIASED(name_, old_name_, ...) STAT(name_, __VA_ARGS__) STAT(old_name_, __VA_ARGS__)
#define LINES_ALIASED(name_, old_name_, ...) LINES(name_, __VA_ARGS__) LINES(old_name_, __VA_ARGS__)
#define METRIC(name_, type_, labels_, help_, ...) {#name_, MULTI_LINE, "", help_},
#define KEYSPACE_METRIC(name_, type_, scope_, ...) METRIC(name_, type_, __VA_ARGS__)
#include "admin/stat.def"
#include "admin/status/metric.def"
};
enum { N_ROWS = sizeof rows / sizeof rows[0] };

static void stat_names_are_unique(void **state)
{
    (void)state;
    for (size_t i = 0; i < N_ROWS; i++)
        for (size_t j = 0; j < i; j++)
            assert_string_not_equal(rows[i].name, rows[j].name);
}

/* Metrics exporters print a help text on one line, in which a newline, a double quote or
 * a backslash would need escaping. */
static void every_stat_has_single_line_help(void **state)
{
    (void)state;
    for (size_t i = 0; i < N_ROWS; i++) {
        assert_true(strlen(rows[i].help) > 0);
        assert_null(strpbrk(rows[i].help, "\n\"\\"));
    }
}

static void text_stats_have_no_unit(void **state)
{
    (void)state;
    for (size_t i = 0; i < N_ROWS; i++)
        if (rows[i].type == TEXT) assert_string_equal(rows[i].unit, "");
}

static void each_error_code_has_a_label(void **state)
{
    (void)state;
    struct keyspace_stats k = {0};

#define ERROR_CODE(name_, code_, ...) keyspace_stats_add_errors(&k, BYTES_OF(code_), 1);
#include "data/error_code.def"
    assert_string_equal(error_labels[ERROR_LABELS - 1], "(other)");
    assert_int_equal(k.errors[ERROR_LABELS - 1], 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(stat_names_are_unique),
        cmocka_unit_test(every_stat_has_single_line_help),
        cmocka_unit_test(text_stats_have_no_unit),
        cmocka_unit_test(each_error_code_has_a_label),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
