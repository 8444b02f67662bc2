/* SPDX-License-Identifier: Apache-2.0 */
/* Tests base/json.c and base/utf8.c. */
#include "base/json.h"

#include "base/utf8.h"
#include "mem_test_alloc.h"
#include "unit.h"

static const struct {
    const char *in, *json, *escaped;
} texts[] = {
    {"a é€😀", "\"a é€😀\"", "a é€😀"},
    {"\"\\<&>", "\"\\\"\\\\\\u003c\\u0026\\u003e\"", "\"\\<&>"},
    {"\n\x1b\x7f", "\"\\u000a\\u001b\\u007f\"", "\\x0a\\x1b\\x7f"},
    {"\xc2\x9b", "\"\\u009b\"", "\\xc2\\x9b"},                        /* A C1 control. */
    {"\xe2\x80\xa8", "\"\\u2028\"", "\\xe2\\x80\\xa8"},               /* A line separator. */
    {"\xff-\xc3", "\"\\\\xff-\\\\xc3\"", "\\xff-\\xc3"},              /* Invalid and truncated. */
    {"\xc0\xaf", "\"\\\\xc0\\\\xaf\"", "\\xc0\\xaf"},                 /* Overlong. */
    {"\xed\xa0\x80", "\"\\\\xed\\\\xa0\\\\x80\"", "\\xed\\xa0\\x80"}, /* A surrogate. */
    {"\xf4\x90\x80\x80", "\"\\\\xf4\\\\x90\\\\x80\\\\x80\"", "\\xf4\\x90\\x80\\x80"},
};

static void arbitrary_bytes_escape_to_valid_text(void **state)
{
    struct mem mem = mem_for_test();
    struct buf out = buf_new(&mem);

    (void)state;
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        struct bytes in = bytes_of_str(texts[i].in);
        char escaped[64] = "";
        out.len = 0;
        json_put_text(&out, in);
        buf_put_u8(&out, 0);
        assert_string_equal((const char *)out.at, texts[i].json);
        utf8_escape(&in, escaped, sizeof escaped - 1);
        assert_string_equal(escaped, texts[i].escaped);
    }
    buf_free(&out);
}

static void escaping_never_splits_a_character(void **state)
{
    struct bytes in = BYTES_OF("a€\n");
    char out[3];

    (void)state;
    assert_int_equal(utf8_escape(&in, out, sizeof out), 1);
    assert_int_equal(utf8_escape(&in, out, sizeof out), 3);
    assert_int_equal(utf8_escape(&in, out, sizeof out), 0);
    assert_int_equal(in.len, 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(arbitrary_bytes_escape_to_valid_text),
        cmocka_unit_test(escaping_never_splits_a_character),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
