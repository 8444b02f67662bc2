/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the encoding of replies in RESP2 and RESP3 (src/resp/reply.h). */
#include "resp/reply.h"

#include <math.h>
#include <stdint.h>
#include <stdio.h>

#include "mem_test_alloc.h"
#include "unit.h"

/* Runs `call` once for RESP2 and once for RESP3, and compares the output with `resp2` and
 * `resp3`. `call` must write to the reply `r`. */
#define EXPECT_REPLY(call, resp2, resp3)                                                           \
    do {                                                                                           \
        struct mem mem = mem_for_test();                                                           \
        struct buf out = buf_new(&mem);                                                            \
        struct reply reply_2 = {&out, 2}, reply_3 = {&out, 3}, *r = &reply_2;                      \
        call;                                                                                      \
        buf_put_u8(&out, 0);                                                                       \
        assert_string_equal((const char *)out.at, resp2);                                          \
        out.len = 0;                                                                               \
        r = &reply_3;                                                                              \
        call;                                                                                      \
        buf_put_u8(&out, 0);                                                                       \
        assert_string_equal((const char *)out.at, resp3);                                          \
        buf_free(&out);                                                                            \
    } while (0)

static void basic_types_are_identical_in_resp2_and_resp3(void **state)
{
    (void)state;
    EXPECT_REPLY(reply_ok(r), "+OK\r\n", "+OK\r\n");
    EXPECT_REPLY(reply_simple(r, "PONG"), "+PONG\r\n", "+PONG\r\n");
    EXPECT_REPLY(reply_int(r, 0), ":0\r\n", ":0\r\n");
    EXPECT_REPLY(reply_int(r, -12), ":-12\r\n", ":-12\r\n");
    EXPECT_REPLY(reply_int(r, INT64_MIN), ":-9223372036854775808\r\n", ":-9223372036854775808\r\n");
    EXPECT_REPLY(reply_bulk(r, BYTES_OF("a\r\nb")), "$4\r\na\r\nb\r\n", "$4\r\na\r\nb\r\n");
    EXPECT_REPLY(reply_bulk(r, BYTES_OF("")), "$0\r\n\r\n", "$0\r\n\r\n");
    EXPECT_REPLY(reply_bulk_str(r, "hello world!"), "$12\r\nhello world!\r\n",
                 "$12\r\nhello world!\r\n");
    EXPECT_REPLY(reply_bulk_int(r, -5), "$2\r\n-5\r\n", "$2\r\n-5\r\n");
    EXPECT_REPLY(reply_array(r, 3), "*3\r\n", "*3\r\n");
}

static void small_integers_encode_like_printf(void **state)
{
    char text[16];

    (void)state;
    for (int v = -2; v < 1100; v++) {
        snprintf(text, sizeof text, ":%d\r\n", v);
        EXPECT_REPLY(reply_int(r, v), text, text);
    }
}

static void resp3_types_fall_back_to_resp2_types(void **state)
{
    (void)state;
    EXPECT_REPLY(reply_null(r), "$-1\r\n", "_\r\n");
    EXPECT_REPLY(reply_null_array(r), "*-1\r\n", "_\r\n");
    EXPECT_REPLY(reply_map(r, 2), "*4\r\n", "%2\r\n");
    EXPECT_REPLY(reply_set(r, 2), "*2\r\n", "~2\r\n");
    EXPECT_REPLY(reply_verbatim(r, "txt", BYTES_OF("hi")), "$2\r\nhi\r\n", "=6\r\ntxt:hi\r\n");
}

static void doubles_encode_in_shortest_form(void **state)
{
    (void)state;
    EXPECT_REPLY(reply_double(r, 3), "$1\r\n3\r\n", ",3\r\n");
    EXPECT_REPLY(reply_double(r, 0.1), "$3\r\n0.1\r\n", ",0.1\r\n");
    EXPECT_REPLY(reply_double(r, 1.0 / 3), "$18\r\n0.3333333333333333\r\n",
                 ",0.3333333333333333\r\n");
    EXPECT_REPLY(reply_double(r, 1e17), "$18\r\n100000000000000000\r\n", ",100000000000000000\r\n");
    EXPECT_REPLY(reply_double(r, 1e20), "$5\r\n1e+20\r\n", ",1e+20\r\n");
    EXPECT_REPLY(reply_double(r, -1.5e22), "$8\r\n-1.5e+22\r\n", ",-1.5e+22\r\n");
    EXPECT_REPLY(reply_double(r, 1.25e-5), "$7\r\n1.25e-5\r\n", ",1.25e-5\r\n");
    EXPECT_REPLY(reply_double(r, 1e-7), "$4\r\n1e-7\r\n", ",1e-7\r\n");
    EXPECT_REPLY(reply_double(r, 1234.5), "$6\r\n1234.5\r\n", ",1234.5\r\n");
    EXPECT_REPLY(reply_double(r, (double)INFINITY), "$3\r\ninf\r\n", ",inf\r\n");
    EXPECT_REPLY(reply_double(r, (double)-INFINITY), "$4\r\n-inf\r\n", ",-inf\r\n");
    EXPECT_REPLY(reply_double(r, (double)NAN), "$3\r\nnan\r\n", ",nan\r\n");
}

static void error_replies_replace_line_breaks(void **state)
{
    (void)state;
    EXPECT_REPLY(reply_error(r, "ERR a\r\nb"), "-ERR a  b\r\n", "-ERR a  b\r\n");
    EXPECT_REPLY(reply_errorf(r, "ERR %d '%s'", 7, "x\ny"), "-ERR 7 'x y'\r\n", "-ERR 7 'x y'\r\n");
}

static void read_any_splits_replies_and_rejects_partial_one(void **state)
{
    static const char *const replies[] = {"+OK\r\n",
                                          "$-1\r\n",
                                          "$4\r\na\r\nb\r\n",
                                          ":7\r\n",
                                          "*0\r\n",
                                          "*-1\r\n",
                                          "*2\r\n*1\r\n$0\r\n\r\n:1\r\n",
                                          "%1\r\n+a\r\n*1\r\n_\r\n",
                                          "-ERR no\r\n"};
    enum { N = sizeof replies / sizeof *replies };
    char all[200] = "";
    struct bytes one;
    (void)state;

    for (size_t i = 0; i < N; i++)
        strcat(all, replies[i]);
    struct cursor in = cursor_of(bytes_of_str(all));
    for (size_t i = 0; i < N; i++) {
        assert_true(reply_read_any(&in, &one));
        assert_true(bytes_equal(one, bytes_of_str(replies[i])));
    }
    assert_false(reply_read_any(&in, &one));
    for (size_t len = 1; len < strlen(replies[6]); len++) {
        in = cursor_of((struct bytes){(const uint8_t *)replies[6], len});
        assert_false(reply_read_any(&in, &one));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(basic_types_are_identical_in_resp2_and_resp3),
        cmocka_unit_test(small_integers_encode_like_printf),
        cmocka_unit_test(resp3_types_fall_back_to_resp2_types),
        cmocka_unit_test(doubles_encode_in_shortest_form),
        cmocka_unit_test(error_replies_replace_line_breaks),
        cmocka_unit_test(read_any_splits_replies_and_rejects_partial_one),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
