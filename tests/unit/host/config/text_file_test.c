/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the reading of hand-written text files (host/config/text_file.h): encodings, line
 * endings, quotes and comments. */
#include "host/config/text_file.h"

#include "unit.h"

static void expect_decoded(const char *in, size_t len, const char *expected)
{
    uint8_t out[TEXT_DECODED_BYTES_MAX(64)];
    size_t n = 0;

    assert_true(len <= 64);
    const char *error = text_file_decode((struct bytes){(const uint8_t *)in, len}, out, &n);
    if (expected == NULL) {
        assert_non_null(error);
        return;
    }
    assert_null(error);
    assert_int_equal(n, strlen(expected));
    assert_memory_equal(out, expected, n);
}
#define EXPECT_DECODED(in, expected) expect_decoded(in, sizeof(in) - 1, expected)

static void byte_order_mark_selects_encoding(void **state)
{
    (void)state;
    EXPECT_DECODED("", "");
    EXPECT_DECODED("a=\xc3\xa4", "a=\xc3\xa4");
    EXPECT_DECODED("\xef\xbb\xbf"
                   "a",
                   "a");
    EXPECT_DECODED("\xff\xfe"
                   "a\0\n\0",
                   "a\n");
    EXPECT_DECODED("\xfe\xff"
                   "\0a\0\xe4",
                   "a\xc3\xa4");
    EXPECT_DECODED("\xff\xfe\xac\x20\x3d\xd8\x00\xde", "\xe2\x82\xac\xf0\x9f\x98\x80");
    EXPECT_DECODED("\xff\xfe"
                   "a",
                   NULL);
    EXPECT_DECODED("\xff\xfe\x3d\xd8", NULL);         /* Incomplete surrogate pair. */
    EXPECT_DECODED("\xff\xfe\x3d\xd8\x3d\xd8", NULL); /* Two high surrogates. */
    EXPECT_DECODED("\xff\xfe\x00\xde", NULL);
    EXPECT_DECODED("a\0\n\0", NULL); /* UTF-16 without a byte order mark. */
    EXPECT_DECODED("\xff\xfe\0\0a\0\0\0", NULL);
}

/* The output buffer must be large enough for the worst case, in which every 2 bytes of
 * UTF-16 become 3 bytes of UTF-8. */
static void decode_buffer_fits_worst_case_utf16(void **state)
{
    uint8_t in[2 + 2 * 20], out[TEXT_DECODED_BYTES_MAX(sizeof in)];
    size_t len;

    (void)state;
    memset(in, 0x20, sizeof in); /* Each pair of bytes is U+2020. */
    in[0] = 0xff;
    in[1] = 0xfe;
    assert_null(text_file_decode((struct bytes){in, sizeof in}, out, &len));
    assert_int_equal(len, 60);
    assert_true(len <= sizeof out);
}

static void lines_end_with_lf_crlf_or_cr(void **state)
{
    static const char *const texts[] = {"a\nb\n\nc\n", "a\r\nb\r\n\r\nc", "a\rb\r\rc\r",
                                        "a\nb\r\n\rc"};
    static const char *const lines[] = {"a", "b", "", "c"};
    struct bytes line;

    (void)state;
    for (size_t i = 0; i < sizeof texts / sizeof texts[0]; i++) {
        struct bytes text = bytes_of_str(texts[i]);
        for (size_t k = 0; k < 4; k++) {
            assert_true(text_next_line(&text, &line));
            assert_true(bytes_equal(line, bytes_of_str(lines[k])));
        }
        assert_false(text_next_line(&text, &line));
    }
}

static const struct {
    const char *line, *value; /* `value` is NULL if the line must be refused. */
} value_cases[] = {
    {"a", "a"},
    {"  a b\t", "a b"},
    {"", ""},
    {"a # why", "a"},
    {"a\t#why", "a"},
    {"# why", ""},
    {"a#b", "a#b"},
    {"a#", "a#"},
    {"#a", ""},
    {"a# why", NULL},
    {"a ; why", NULL},
    {"a;b", "a;b"},
    {"\"a\"", "a"},
    {"'a'", "a"},
    {"\"a # b\" # why", "a # b"},
    {"'a # b'#why", "a # b"},
    {"\" a \"", " a "},
    {"''", ""},
    {"\"it's\"", "it's"},
    {"it's", "it's"},
    {"'say \"x\"'", "say \"x\""},
    {"\"say \\\"x\\\" \\\\\"", "say \"x\" \\"},
    {"'C:\\a'", "C:\\a"},
    {"C:\\a", "C:\\a"},
    {"\"C:\\a\"", NULL},
    {"\"a", NULL},
    {"\"a\\", NULL},
    {"'a", NULL},
    {"'a' b", NULL},
    {"\"a\",", NULL},
    {"/srv/\"a b\"", NULL},
    {"\xe2\x80\x9c"
     "a\xe2\x80\x9d",
     NULL},
    {"\xc2\xa0"
     "a\xc2\xa0#why",
     "a"},
    {"/srv/\xc3\xa4", "/srv/\xc3\xa4"},
    {"/srv/\xe4", NULL}, /* Latin-1, which is not valid UTF-8. */
    {"/srv/\xc3", NULL},
    {"a # \xe4", "a"},
};

static void values_parse_with_quotes_and_comments(void **state)
{
    uint8_t out[64];
    size_t len = 0;

    (void)state;
    for (size_t i = 0; i < sizeof value_cases / sizeof value_cases[0]; i++) {
        const char *error = text_parse_value(bytes_of_str(value_cases[i].line), out, &len);
        if (value_cases[i].value == NULL) {
            if (error == NULL) fail_msg("%s is taken", value_cases[i].line);
            continue;
        }
        if (error != NULL) fail_msg("%s: %s", value_cases[i].line, error);
        if (!bytes_equal((struct bytes){out, len}, bytes_of_str(value_cases[i].value)))
            fail_msg("%s is %.*s", value_cases[i].line, (int)len, (const char *)out);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(byte_order_mark_selects_encoding),
        cmocka_unit_test(decode_buffer_fits_worst_case_utf16),
        cmocka_unit_test(lines_end_with_lf_crlf_or_cr),
        cmocka_unit_test(values_parse_with_quotes_and_comments),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
