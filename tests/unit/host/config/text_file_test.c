/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the reading of hand-written text files (host/config/text_file.h): encodings, line
 * endings, quotes and comments. */
#include "host/config/text_file.h"

#include "unit.h"

static void decoded(const char *in, size_t len, const char *wanted)
{
    uint8_t out[TEXT_DECODED_BYTES_MAX(64)];
    size_t n = 0;

    assert_true(len <= 64);
    const char *why = text_file_decode((struct bytes){(const uint8_t *)in, len}, out, &n);
    if (wanted == NULL) {
        assert_non_null(why);
        return;
    }
    assert_null(why);
    assert_int_equal(n, strlen(wanted));
    assert_memory_equal(out, wanted, n);
}
#define DECODED(in, wanted) decoded(in, sizeof(in) - 1, wanted)

static void the_mark_at_the_beginning_says_how_to_read_a_file(void **state)
{
    (void)state;
    DECODED("", "");
    DECODED("a=\xc3\xa4", "a=\xc3\xa4");
    DECODED("\xef\xbb\xbf"
            "a",
            "a");
    DECODED("\xff\xfe"
            "a\0\n\0",
            "a\n");
    DECODED("\xfe\xff"
            "\0a\0\xe4",
            "a\xc3\xa4");
    DECODED("\xff\xfe\xac\x20\x3d\xd8\x00\xde", "\xe2\x82\xac\xf0\x9f\x98\x80");
    DECODED("\xff\xfe"
            "a",
            NULL);
    DECODED("\xff\xfe\x3d\xd8", NULL);         /* Incomplete surrogate pair. */
    DECODED("\xff\xfe\x3d\xd8\x3d\xd8", NULL); /* Two high surrogates. */
    DECODED("\xff\xfe\x00\xde", NULL);
    DECODED("a\0\n\0", NULL); /* UTF-16 without a byte order mark. */
    DECODED("\xff\xfe\0\0a\0\0\0", NULL);
}

/* The output buffer must be large enough for the worst case, in which every 2 bytes of
 * UTF-16 become 3 bytes of UTF-8. */
static void a_decoded_file_has_room(void **state)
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

static void a_line_ends_as_any_editor_ends_it(void **state)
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
} values[] = {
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

static void a_value_is_what_its_writer_sees(void **state)
{
    uint8_t out[64];
    size_t len = 0;

    (void)state;
    for (size_t i = 0; i < sizeof values / sizeof values[0]; i++) {
        const char *why = text_parse_value(bytes_of_str(values[i].line), out, &len);
        if (values[i].value == NULL) {
            if (why == NULL) fail_msg("%s is taken", values[i].line);
            continue;
        }
        if (why != NULL) fail_msg("%s: %s", values[i].line, why);
        if (!bytes_equal((struct bytes){out, len}, bytes_of_str(values[i].value)))
            fail_msg("%s is %.*s", values[i].line, (int)len, (const char *)out);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_mark_at_the_beginning_says_how_to_read_a_file),
        cmocka_unit_test(a_decoded_file_has_room),
        cmocka_unit_test(a_line_ends_as_any_editor_ends_it),
        cmocka_unit_test(a_value_is_what_its_writer_sees),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
