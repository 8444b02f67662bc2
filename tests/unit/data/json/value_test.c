/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the JSON parser, the writer and the comparison of values. */
#include "data/json/text/value.h"

#include <math.h>

#include "base/prng.h"
#include "data/json/compare.h"
#include "data/json/text/writer.h"
#include "mem_test_alloc.h"
#include "unit.h"

/* Parses and writes `text`. `expected` is the written text, or the error. */
static void expect_formatted(struct bytes text, struct json_format format, const char *expected)
{
    struct mem mem = mem_for_test();
    struct buf out = buf_new(&mem);
    struct json_writer writer = {.out = &out, .format = format};
    struct json_value value;
    struct json_error error;

    if (json_parse(&value, text, &mem, &error)) {
        json_write_node(&writer, &value.source, &value.root);
        buf_put_u8(&out, 0);
        assert_string_equal((const char *)out.at, expected);
        json_value_free(&value);
    } else {
        assert_string_equal(error.text, expected);
    }
    buf_free(&out);
    assert_int_equal(mem.used, 0);
}

static void expect(const char *text, const char *expected)
{
    expect_formatted(bytes_of_str(text), (struct json_format){0}, expected);
}

static void test_structure_and_strings(void **state)
{
    (void)state;
    expect(" { \"b\" : [ 1 , [ ] , { } , null ] ,\r\n\t\"\" : true , \"a\":[[false]] } ",
           "{\"b\":[1,[],{},null],\"\":true,\"a\":[[false]]}");
    expect("{\"a\":1,\"b\":2,\"\\u0061\":[3]}", "{\"a\":[3],\"b\":2}");
    expect("\"\\u00e9\\u20AC\\ud834\\udd1e\\/é\"", "\"é€𝄞/é\"");
    expect("[\"\\u0000\\u001f\\b\\f\\n\\r\\t\\\"\\\\\x7f\",\"\\n\"]",
           "[\"\\u0000\\u001f\\b\\f\\n\\r\\t\\\"\\\\\x7f\",\"\\n\"]");
    expect_formatted(BYTES_OF("{\"a\":[1,{}],\"b\":[]}"),
                     (struct json_format){BYTES_OF("\t"), BYTES_OF("\n"), BYTES_OF(" ")},
                     "{\n\t\"a\": [\n\t\t1,\n\t\t{}\n\t],\n\t\"b\": []\n}");
}

static void test_numbers(void **state)
{
    (void)state;
    expect("[0,-9223372036854775808,9223372036854775807,18446744073709551615]",
           "[0,-9223372036854775808,9223372036854775807,18446744073709551615]");
    expect("[18446744073709551616,-9223372036854775809]",
           "[1.8446744073709552e19,-9.223372036854776e18]");
    expect(
        "[-0,1.0,1.50,1E2,0.1,-12.25,1e15,1e16,0.00001,0.000001,1.5e-7,1e-999,5e-324]",
        "[-0.0,1.0,1.5,100.0,0.1,-12.25,1000000000000000.0,1e16,0.00001,1e-6,1.5e-7,0.0,5e-324]");
    expect("0.1000000000000000000000000000000000000000000000000000000000000000000000001", "0.1");
}

static void test_doubles_survive_a_round_trip(void **state)
{
    struct mem mem = mem_for_test();
    struct prng prng = prng_seed(1);
    char text[JSON_NUMBER_TEXT_MAX];
    struct json_value value;
    struct json_error error;

    (void)state;
    for (uint64_t i = 0; i < unit_seeds(30000); i++) {
        struct json_node number = {.kind = JSON_DOUBLE, .unsigned_integer = prng_next(&prng)};
        if (i % 2 == 0)
            number.real = (double)(number.integer >> i % 60) / pow(10, (double)(i % 13));
        if (!isfinite(number.real)) continue;
        const struct bytes written = {(const uint8_t *)text, json_format_number(text, &number)};
        assert_true(json_parse(&value, written, &mem, &error));
        assert_int_equal(value.root.kind, JSON_DOUBLE);
        assert_int_equal(value.root.unsigned_integer, number.unsigned_integer);
    }
}

static void test_errors(void **state)
{
    (void)state;
    expect("", "EOF while parsing a value at line 1 column 0");
    expect("hello", "expected value at line 1 column 1");
    expect("nul!", "expected ident at line 1 column 4");
    expect("1 2", "trailing characters at line 1 column 3");
    expect("[1,\n ]", "trailing comma at line 2 column 2");
    expect("[,1]", "expected value at line 1 column 2");
    expect("[1}", "expected `,` or `]` at line 1 column 3");
    expect("[[1]", "EOF while parsing a list at line 1 column 4");
    expect("{a:1}", "key must be a string at line 1 column 2");
    expect("{\"a\" 1}", "expected `:` at line 1 column 6");
    expect("01", "invalid number at line 1 column 2");
    expect("[1.]", "invalid number at line 1 column 4");
    expect("-", "invalid number at line 1 column 1");
    expect("1e309", "number out of range at line 1 column 5");
    expect("\"a\\n", "EOF while parsing a string at line 1 column 4");
    expect("\"\\'\"", "invalid escape at line 1 column 3");
    expect("\"\\ud800x\"", "unpaired surrogate in hex escape at line 1 column 8");
    expect("\"\t\"", "unescaped control character in a string at line 1 column 2");
    expect("\"\xc0\x80\"", "invalid UTF-8 in a string at line 1 column 2");
    expect("{\"\xed\xa0\x80\":1}", "invalid UTF-8 in a string at line 1 column 3");
}

static void test_depth_limit(void **state)
{
    char text[2 * (JSON_DEPTH_MAX + 1) + 1] = "";

    (void)state;
    memset(text, '[', JSON_DEPTH_MAX + 1);
    memset(text + JSON_DEPTH_MAX + 1, ']', JSON_DEPTH_MAX);
    expect(text + 1, text + 1);
    expect(text, "recursion limit exceeded: at most 128 nested levels at line 1 column 129");
}

static void test_large_objects_with_repeated_names(void **state)
{
    struct mem mem = mem_for_test();
    struct json_value value;
    struct json_error error;
    struct json_node member;

    (void)state;
    for (int names = 5; names < 700; names *= 2) {
        struct buf text = buf_new(&mem), expected = buf_new(&mem);
        for (int i = 0; i < 2 * names; i++)
            buf_putf(&text, "%c\"long prefix %d\":%d", i == 0 ? '{' : ',', i % names, i);
        for (int i = 0; i < names; i++)
            buf_putf(&expected, "%c\"long prefix %d\":%d", i == 0 ? '{' : ',', i, i + names);
        buf_put_u8(&text, '}');
        buf_put(&expected, "}", 2);
        expect_formatted(buf_bytes(&text), (struct json_format){0}, (const char *)expected.at);

        assert_true(json_parse(&value, buf_bytes(&text), &mem, &error));
        for (int i = 0; i <= names; i++) {
            expected.len = 0;
            buf_putf(&expected, "long prefix %d", i);
            assert_int_equal(
                value.source.ops->member(&value.source, &value.root, buf_bytes(&expected), &member),
                i < names);
            if (i < names) assert_int_equal(member.integer, i + names);
        }
        json_value_free(&value);
        buf_free(&text);
        buf_free(&expected);
    }
}

static void test_memory_and_length_limits(void **state)
{
    struct mem mem = mem_for_test(), small = mem_for_test();
    struct buf text = buf_new(&mem), out = buf_new(&mem);
    struct json_writer writer = {.out = &out, .max_bytes = 1000};
    struct json_value value;
    struct json_error error;

    (void)state;
    for (int i = 0; i < 100000; i++)
        buf_put(&text, i == 0 ? "[1" : ",1", 2);
    buf_put_u8(&text, ']');
    small.limit = 1 << 20;
    assert_false(json_parse(&value, buf_bytes(&text), &small, &error));
    assert_true(error.is_out_of_memory);
    assert_int_equal(small.used, 0);

    assert_true(json_parse(&value, buf_bytes(&text), &mem, &error));
    json_write_node(&writer, &value.source, &value.root);
    assert_true(writer.is_full);
    assert_int_equal(out.len, 1000);
    json_value_free(&value);
    buf_free(&text);
    buf_free(&out);
    assert_int_equal(mem.used, 0);
}

static bool are_equal(enum json_equality equality, const char *text_a, const char *text_b)
{
    struct mem mem = mem_for_test();
    struct json_comparison comparison = {equality, &mem, 0};
    struct json_value a, b;
    struct json_error error;

    assert_true(json_parse(&a, bytes_of_str(text_a), &mem, &error));
    assert_true(json_parse(&b, bytes_of_str(text_b), &mem, &error));
    const bool is_equal = json_equal(&comparison, &a.source, &a.root, &b.source, &b.root);
    assert_int_equal(json_equal(&comparison, &b.source, &b.root, &a.source, &a.root), is_equal);
    json_value_free(&a);
    json_value_free(&b);
    assert_int_equal(mem.used, 0);
    return is_equal;
}

static void test_equality(void **state)
{
    (void)state;
    assert_true(are_equal(JSON_SAME_VALUE, "{\"a\":[1,{}],\"b\":2}", "{\"b\":2.0,\"a\":[1,{}]}"));
    assert_false(are_equal(JSON_SAME_KIND, "[2]", "[2.0]"));
    assert_false(are_equal(JSON_SAME_VALUE, "{\"a\":1}", "{\"a\":1,\"b\":1}"));
    assert_false(are_equal(JSON_SAME_VALUE, "[[1],[2]]", "[[1],[3]]"));
    assert_false(are_equal(JSON_SAME_VALUE, "[]", "{}"));
    assert_false(are_equal(JSON_SAME_VALUE, "9007199254740993", "9007199254740992.0"));
    assert_false(are_equal(JSON_SAME_VALUE, "9223372036854775807", "9223372036854775808.0"));
    assert_true(are_equal(JSON_SAME_VALUE, "9223372036854775808", "9223372036854775808.0"));
}

static void test_only_printable_objects_may_be_embedded(void **state)
{
    static const char *const bad[] = {"",
                                      "{",
                                      "{}{}",
                                      "{} ",
                                      "[{}]",
                                      "{\n}",
                                      "{\"a\":nan}",
                                      "{\"\xff\":1}",
                                      "{\"\\ud800\":1}",
                                      "{\"\xe2\x80\xa8\":1}"};
    struct mem mem = mem_for_test();

    (void)state;
    assert_true(json_is_printable_object(BYTES_OF("{\"b\":-1.50,\"c\":\"é\\u001b\"}"), &mem));
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++)
        assert_false(json_is_printable_object(bytes_of_str(bad[i]), &mem));
    assert_int_equal(mem.used, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_structure_and_strings),
        cmocka_unit_test(test_numbers),
        cmocka_unit_test(test_doubles_survive_a_round_trip),
        cmocka_unit_test(test_errors),
        cmocka_unit_test(test_depth_limit),
        cmocka_unit_test(test_large_objects_with_repeated_names),
        cmocka_unit_test(test_memory_and_length_limits),
        cmocka_unit_test(test_equality),
        cmocka_unit_test(test_only_printable_objects_may_be_embedded),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
