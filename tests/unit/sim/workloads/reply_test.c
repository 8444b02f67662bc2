/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the RESP reply parser of the simulator's clients (sim/workloads/reply.h). */
#include "unit.h"

#include "sim/workloads/reply.h"

static enum parse_reply_result take(const char *text, struct parsed_reply *out)
{
    return parse_reply(bytes_of_str(text), out);
}

static void a_nested_reply_comes_out_in_order(void **state)
{
    (void)state;
    struct parsed_reply a;

    assert_int_equal(take("*3\r\n:7\r\n*2\r\n$1\r\nx\r\n$-1\r\n+OK\r\n:1\r\n", &a),
                     PARSED_COMPLETE);
    assert_int_equal(a.n_parts, 6);
    assert_int_equal(a.parts[1].n, 7);
    assert_int_equal(a.parts[2].type, '*');
    assert_true(bytes_equal(a.parts[3].text, BYTES_OF("x")));
    assert_int_equal(a.parts[4].type, '_');
    assert_int_equal(a.parts[5].type, '+');
    assert_int_equal(a.used_bytes, 29);
}

static void every_prefix_asks_for_more(void **state)
{
    (void)state;
    static const char whole[] = "*3\r\n$5\r\nab\r\nc\r\n-ERR no\r\n*-1\r\n";
    struct parsed_reply a;

    for (size_t n = 0; n < sizeof whole - 1; n++)
        assert_int_equal(parse_reply((struct bytes){(const uint8_t *)whole, n}, &a),
                         PARSED_INCOMPLETE);
    assert_int_equal(take(whole, &a), PARSED_COMPLETE);
    assert_int_equal(a.parts[3].type, '_');
}

static void what_is_not_resp_is_broken(void **state)
{
    (void)state;
    struct parsed_reply a;

    assert_int_equal(take("hello\r\n", &a), PARSED_INVALID);
    assert_int_equal(take(":x\r\n", &a), PARSED_INVALID);
    assert_int_equal(take("$1\r\nabc\r\n", &a), PARSED_INVALID);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_nested_reply_comes_out_in_order),
        cmocka_unit_test(every_prefix_asks_for_more),
        cmocka_unit_test(what_is_not_resp_is_broken),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
