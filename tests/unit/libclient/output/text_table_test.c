/* SPDX-License-Identifier: Apache-2.0 */
/* Tests tables (libclient/output/text_table.h): column widths, colours, narrow terminals and
 * word wrapping. */
#include "libclient/output/text_table.h"

#include <string.h>

#include "unit.h"

static const struct text_column columns[] = {
    {"NAME", COLUMN_TEXT}, {"NONE", COLUMN_TEXT}, {"N", COLUMN_NUMBER}, {"LAST", COLUMN_TEXT}};

enum { TEXT_MAX = 512 };

static const char *read_back(FILE *out, char text[TEXT_MAX])
{
    assert_int_equal(fseek(out, 0, SEEK_SET), 0);
    text[fread(text, 1, TEXT_MAX - 1, out)] = 0;
    assert_int_equal(fclose(out), 0);
    return text;
}

static const char *print_to_string(const struct text_table *table, bool coloured,
                                   char text[TEXT_MAX])
{
    FILE *out = tmpfile();

    assert_non_null(out);
    text_table_print(table, out, coloured);
    return read_back(out, text);
}

static struct text_table sample_table(void)
{
    struct text_table table = text_table_new(columns, 4);

    table.width_max = 0;

    text_table_add(&table, BYTES_OF("a"), STYLE_PLAIN);
    text_table_add(&table, BYTES_OF(""), STYLE_PLAIN);
    text_table_addf(&table, STYLE_PLAIN, "%d", 7);
    text_table_add(&table, BYTES_OF("x"), STYLE_PLAIN);
    text_table_add(&table, BYTES_OF("longer"), STYLE_ERROR);
    text_table_add(&table, BYTES_OF(""), STYLE_WARNING);
    text_table_addf(&table, STYLE_PLAIN, "%d", 1234);
    text_table_add(&table, BYTES_OF(""), STYLE_PLAIN);
    return table;
}

static void columns_fit_widest_cell_and_empty_ones_are_omitted(void **state)
{
    (void)state;
    /* The sample has no width limit, as when the output goes to a pipe. */
    struct text_table table = sample_table();
    char text[TEXT_MAX];

    assert_string_equal(print_to_string(&table, false, text), "  NAME       N  LAST\n"
                                                              "  a          7  x\n"
                                                              "  longer  1234  -\n");
    text_table_free(&table);
}

static void only_styled_cells_are_coloured(void **state)
{
    (void)state;
    struct text_table table = sample_table();
    char text[TEXT_MAX];

    assert_string_equal(print_to_string(&table, true, text),
                        "  \033[2mNAME  \033[0m  \033[2m   N\033[0m  \033[2mLAST\033[0m\n"
                        "  a          7  x\n"
                        "  \033[31mlonger\033[0m  1234  -\n");
    text_table_free(&table);
}

static void empty_table_prints_all_headers(void **state)
{
    (void)state;
    struct text_table table = text_table_new(columns, 4);

    table.width_max = 0;
    char text[TEXT_MAX];

    assert_string_equal(print_to_string(&table, false, text), "  NAME  NONE  N  LAST\n");
    text_table_free(&table);
}

static const struct text_column wide_columns[] = {{"NAME", COLUMN_TEXT},
                                                  {"HOST", COLUMN_TEXT},
                                                  {"N", COLUMN_NUMBER},
                                                  {"MORE", COLUMN_OPTIONAL},
                                                  {"TROUBLE", COLUMN_TEXT}};

/* Prints a table of two servers, one of which has a problem, for a terminal of `width` columns. If
 * `show_all` is true, optional columns are printed too. Returns `text`, which receives the
 * output. */
static const char *print_at_width(uint32_t width, bool show_all, char text[TEXT_MAX])
{
    static const char *const cells[] = {"s1", "10.0.0.1", "7",  "extra", "its disk is full",
                                        "s2", "10.0.0.2", "12", "extra", ""};
    struct text_table table = text_table_new(wide_columns, 5);

    table.width_max = width;
    table.show_all = show_all;
    for (size_t i = 0; i < 10; i++)
        text_table_add(&table, bytes_of_str(cells[i]), STYLE_PLAIN);
    print_to_string(&table, false, text);
    text_table_free(&table);
    for (const char *line = text; *line != 0; line += strcspn(line, "\n") + 1)
        assert_true(width < 30 || strcspn(line, "\n") <= width);
    return text;
}

static void narrow_terminal_drops_optional_columns_first(void **state)
{
    (void)state;
    char text[TEXT_MAX];

    assert_string_equal(print_at_width(80, false, text),
                        "  NAME  HOST       N  MORE   TROUBLE\n"
                        "  s1    10.0.0.1   7  extra  its disk is full\n"
                        "  s2    10.0.0.2  12  extra  -\n");
    assert_string_equal(print_at_width(40, false, text), "  NAME  HOST       N  TROUBLE\n"
                                                         "  s1    10.0.0.1   7  its disk is full\n"
                                                         "  s2    10.0.0.2  12  -\n");
}

static void too_wide_table_is_folded_not_truncated(void **state)
{
    (void)state;
    char text[TEXT_MAX];

    assert_string_equal(print_at_width(40, true, text), "  NAME  HOST       N  MORE\n"
                                                        "  s1    10.0.0.1   7  extra\n"
                                                        "  s2    10.0.0.2  12  extra\n"
                                                        "\n"
                                                        "  NAME  TROUBLE\n"
                                                        "  s1    its disk is full\n");
    assert_string_equal(print_at_width(22, false, text), "  NAME     s1\n"
                                                         "  HOST     10.0.0.1\n"
                                                         "  N        7\n"
                                                         "  TROUBLE  its disk is full\n"
                                                         "\n"
                                                         "  NAME     s2\n"
                                                         "  HOST     10.0.0.2\n"
                                                         "  N        12\n");
}

static void text_wraps_between_words(void **state)
{
    (void)state;
    char text[TEXT_MAX];
    FILE *out = tmpfile();

    assert_non_null(out);
    print_wrapped(out, 12, 2, "one two three fourteenlettrs x");
    fputc('|', out);
    print_wrapped(out, 0, 2, "one two three four five");
    assert_string_equal(read_back(out, text),
                        "one two\n  three\n  fourteenlettrs\n  x|one two three four five");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(columns_fit_widest_cell_and_empty_ones_are_omitted),
        cmocka_unit_test(only_styled_cells_are_coloured),
        cmocka_unit_test(empty_table_prints_all_headers),
        cmocka_unit_test(narrow_terminal_drops_optional_columns_first),
        cmocka_unit_test(too_wide_table_is_folded_not_truncated),
        cmocka_unit_test(text_wraps_between_words),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
