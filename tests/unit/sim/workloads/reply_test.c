/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the RESP reply parser of the simulator's clients (sim/workloads/reply.h). */
#include "unit.h"

#include "sim/workloads/reply.h"

static enum parse_reply_result parse_text(const char *text, struct parsed_reply *out)
{
    return parse_reply(bytes_of_str(text), out);
}

static void nested_reply_is_parsed_in_order(void **state)
{
    (void)state;
    struct parsed_reply reply;

    assert_int_equal(parse_text("*3\r\n:7\r\n*2\r\n$1\r\nx\r\n$-1\r\n+OK\r\n:1\r\n", &reply),
                     PARSED_COMPLETE);
    assert_int_equal(reply.n_parts, 6);
    assert_int_equal(reply.parts[1].n, 7);
    assert_int_equal(reply.parts[2].type, '*');
    assert_true(bytes_equal(reply.parts[3].text, BYTES_OF("x")));
    assert_int_equal(reply.parts[4].type, '_');
    assert_int_equal(reply.parts[5].type, '+');
    assert_int_equal(reply.used_bytes, 29);
}

static void every_prefix_is_incomplete(void **state)
{
    (void)state;
    static const char complete[] = "*3\r\n$5\r\nab\r\nc\r\n-ERR no\r\n*-1\r\n";
    struct parsed_reply reply;

    for (size_t n = 0; n < sizeof complete - 1; n++)
        assert_int_equal(parse_reply((struct bytes){(const uint8_t *)complete, n}, &reply),
                         PARSED_INCOMPLETE);
    assert_int_equal(parse_text(complete, &reply), PARSED_COMPLETE);
    assert_int_equal(reply.parts[3].type, '_');
}

static void invalid_resp_is_rejected(void **state)
{
    (void)state;
    struct parsed_reply reply;

    assert_int_equal(parse_text("hello\r\n", &reply), PARSED_INVALID);
    assert_int_equal(parse_text(":x\r\n", &reply), PARSED_INVALID);
    assert_int_equal(parse_text("$1\r\nabc\r\n", &reply), PARSED_INVALID);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(nested_reply_is_parsed_in_order),
        cmocka_unit_test(every_prefix_is_incomplete),
        cmocka_unit_test(invalid_resp_is_rejected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
