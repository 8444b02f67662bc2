/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the CLI's table output (cli/grid.h): column widths, colours, narrow terminals and
 * word wrapping. */
#include "cli/grid.h"

#include <string.h>

#include "unit.h"

static const struct text_column columns[] = {
    {"NAME", COLUMN_TEXT}, {"NONE", COLUMN_TEXT}, {"N", COLUMN_NUMBER}, {"LAST", COLUMN_TEXT}};

enum { TEXT_MAX = 512 };

static const char *read_back(FILE *out, char text[TEXT_MAX])
{
    rewind(out);
    text[fread(text, 1, TEXT_MAX - 1, out)] = 0;
    assert_int_equal(fclose(out), 0);
    return text;
}

static const char *printed(const struct text_table *g, bool coloured, char text[TEXT_MAX])
{
    FILE *out = tmpfile();

    assert_non_null(out);
    text_table_print(g, out, coloured);
    return read_back(out, text);
}

static struct text_table sample(void)
{
    struct text_table g = text_table_new(columns, 4);

    g.width_max = 0;

    text_table_add(&g, BYTES_OF("a"), STYLE_PLAIN);
    text_table_add(&g, BYTES_OF(""), STYLE_PLAIN);
    text_table_addf(&g, STYLE_PLAIN, "%d", 7);
    text_table_add(&g, BYTES_OF("x"), STYLE_PLAIN);
    text_table_add(&g, BYTES_OF("longer"), STYLE_ERROR);
    text_table_add(&g, BYTES_OF(""), STYLE_WARNING);
    text_table_addf(&g, STYLE_PLAIN, "%d", 1234);
    text_table_add(&g, BYTES_OF(""), STYLE_PLAIN);
    return g;
}

static void columns_are_as_wide_as_their_widest_cell_and_empty_ones_left_out(void **state)
{
    (void)state;
    /* The sample has no width limit, as when the output goes to a pipe. */
    struct text_table g = sample();
    char text[TEXT_MAX];

    assert_string_equal(printed(&g, false, text), "  NAME       N  LAST\n"
                                                  "  a          7  x\n"
                                                  "  longer  1234  -\n");
    text_table_free(&g);
}

static void only_what_has_a_tone_is_coloured(void **state)
{
    (void)state;
    struct text_table g = sample();
    char text[TEXT_MAX];

    assert_string_equal(printed(&g, true, text),
                        "  \033[2mNAME  \033[0m  \033[2m   N\033[0m  \033[2mLAST\033[0m\n"
                        "  a          7  x\n"
                        "  \033[31mlonger\033[0m  1234  -\n");
    text_table_free(&g);
}

static void without_rows_all_heads_are_there(void **state)
{
    (void)state;
    struct text_table g = text_table_new(columns, 4);

    g.width_max = 0;
    char text[TEXT_MAX];

    assert_string_equal(printed(&g, false, text), "  NAME  NONE  N  LAST\n");
    text_table_free(&g);
}

static const struct text_column wide[] = {{"NAME", COLUMN_TEXT},
                                          {"HOST", COLUMN_TEXT},
                                          {"N", COLUMN_NUMBER},
                                          {"MORE", COLUMN_OPTIONAL},
                                          {"TROUBLE", COLUMN_TEXT}};

/* Prints a table of two servers, one of which has a problem, for a terminal of `width`
 * columns. If `all` is true, optional columns are kept. Returns `text`, which receives
 * the output. */
static const char *on_a_terminal(uint32_t width, bool all, char text[TEXT_MAX])
{
    static const char *const cells[] = {"s1", "10.0.0.1", "7",  "extra", "its disk is full",
                                        "s2", "10.0.0.2", "12", "extra", ""};
    struct text_table g = text_table_new(wide, 5);

    g.width_max = width;
    g.show_all = all;
    for (size_t i = 0; i < 10; i++)
        text_table_add(&g, bytes_of_str(cells[i]), STYLE_PLAIN);
    printed(&g, false, text);
    text_table_free(&g);
    for (const char *line = text; *line != 0; line += strcspn(line, "\n") + 1)
        assert_true(width < 30 || strcspn(line, "\n") <= width);
    return text;
}

static void where_there_is_no_room_extras_go_first(void **state)
{
    (void)state;
    char text[TEXT_MAX];

    assert_string_equal(on_a_terminal(80, false, text),
                        "  NAME  HOST       N  MORE   TROUBLE\n"
                        "  s1    10.0.0.1   7  extra  its disk is full\n"
                        "  s2    10.0.0.2  12  extra  -\n");
    assert_string_equal(on_a_terminal(40, false, text), "  NAME  HOST       N  TROUBLE\n"
                                                        "  s1    10.0.0.1   7  its disk is full\n"
                                                        "  s2    10.0.0.2  12  -\n");
}

static void then_the_table_is_folded_and_nothing_is_cut(void **state)
{
    (void)state;
    char text[TEXT_MAX];

    assert_string_equal(on_a_terminal(40, true, text), "  NAME  HOST       N  MORE\n"
                                                       "  s1    10.0.0.1   7  extra\n"
                                                       "  s2    10.0.0.2  12  extra\n"
                                                       "\n"
                                                       "  NAME  TROUBLE\n"
                                                       "  s1    its disk is full\n");
    assert_string_equal(on_a_terminal(22, false, text), "  NAME     s1\n"
                                                        "  HOST     10.0.0.1\n"
                                                        "  N        7\n"
                                                        "  TROUBLE  its disk is full\n"
                                                        "\n"
                                                        "  NAME     s2\n"
                                                        "  HOST     10.0.0.2\n"
                                                        "  N        12\n");
}

static void texts_break_between_words(void **state)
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
        cmocka_unit_test(columns_are_as_wide_as_their_widest_cell_and_empty_ones_left_out),
        cmocka_unit_test(only_what_has_a_tone_is_coloured),
        cmocka_unit_test(without_rows_all_heads_are_there),
        cmocka_unit_test(where_there_is_no_room_extras_go_first),
        cmocka_unit_test(then_the_table_is_folded_and_nothing_is_cut),
        cmocka_unit_test(texts_break_between_words),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
