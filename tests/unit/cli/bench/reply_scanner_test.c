/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the benchmark's incremental RESP parser (cli/bench/reply_scanner.h), which classifies
 * each reply as a success, a null or an error. */
#include "cli/bench/reply_scanner.h"

#include "unit.h"

static const char stream[] = "+OK\r\n"
                             "$5\r\nhello\r\n"
                             "$-1\r\n"
                             ":42\r\n"
                             "-NOLEADER shard 1 has none\r\n"
                             "$0\r\n\r\n"
                             ":-1\r\n"
                             /* A bulk string whose content looks like replies. */
                             "$14\r\n\r\n-ERR $1\r\n+OK\r\n"
                             "+OK\r\n"
                             "*3\r\n+OK\r\n*2\r\n:1\r\n$1\r\nx\r\n*0\r\n"
                             "*2\r\n$-1\r\n:1\r\n"
                             "*-1\r\n"
                             "*3\r\n-NOLEADER shard 1 has none\r\n-ERR\r\n$-1\r\n"
                             "+OK\r\n";
static const enum reply_scan_result expected_replies[] = {
    REPLY_SCAN_OK,  REPLY_SCAN_OK,  REPLY_SCAN_NIL,   REPLY_SCAN_OK, REPLY_SCAN_ERROR,
    REPLY_SCAN_OK,  REPLY_SCAN_OK,  REPLY_SCAN_OK,    REPLY_SCAN_OK, REPLY_SCAN_OK,
    REPLY_SCAN_NIL, REPLY_SCAN_NIL, REPLY_SCAN_ERROR, REPLY_SCAN_OK};
enum {
    STREAM_BYTES = sizeof stream - 1,
    N_REPLIES = sizeof expected_replies / sizeof expected_replies[0]
};

static uint32_t parse_range(struct reply_scanner *r, size_t from, size_t to, uint32_t n)
{
    /* Parse a copy of only these bytes, so that the parser cannot see the rest of the
     * stream. */
    uint8_t piece[STREAM_BYTES + 1];
    memcpy(piece, stream + from, to - from);
    struct cursor in = {piece, piece + (to - from)};
    enum reply_scan_result reply;

    while ((reply = reply_scanner_next(r, &in)) != REPLY_SCAN_INCOMPLETE) {
        assert_true(n < N_REPLIES);
        assert_int_equal(reply, expected_replies[n]);
        if (reply == REPLY_SCAN_ERROR)
            assert_true(bytes_equal(r->error, BYTES_OF("NOLEADER shard 1 has none")));
        n++;
    }
    assert_ptr_equal(in.at, in.end);
    return n;
}

static void replies_parse_at_every_split_point(void **state)
{
    (void)state;

    for (size_t a = 0; a <= STREAM_BYTES; a++)
        for (size_t b = a; b <= STREAM_BYTES; b++) {
            struct reply_scanner r = {.bulk_bytes_left = 0};
            uint32_t n = parse_range(&r, 0, a, 0);
            n = parse_range(&r, a, b, n);
            assert_int_equal(parse_range(&r, b, STREAM_BYTES, n), N_REPLIES);
        }
}

static void replies_parse_byte_by_byte(void **state)
{
    (void)state;
    struct reply_scanner r = {.bulk_bytes_left = 0};
    uint32_t n = 0;

    for (size_t i = 0; i < STREAM_BYTES; i++)
        n = parse_range(&r, i, i + 1, n);
    assert_int_equal(n, N_REPLIES);
}

static void grouped_replies_yield_one_result(void **state)
{
    (void)state;
    struct reply_scanner r = {.replies_per_request = 3};
    static const char text[] = "+OK\r\n+QUEUED\r\n*1\r\n-ERR\r\n"
                               "+OK\r\n:1\r\n*-1\r\n+OK\r\n:1\r\n";
    struct cursor in = cursor_of(bytes_of_str(text));

    assert_int_equal(reply_scanner_next(&r, &in), REPLY_SCAN_ERROR);
    assert_int_equal(reply_scanner_next(&r, &in), REPLY_SCAN_NIL);
    assert_int_equal(reply_scanner_next(&r, &in), REPLY_SCAN_INCOMPLETE);
}

static enum reply_scan_result parse_first_reply(struct reply_scanner *r, const char *text)
{
    struct cursor in = cursor_of(bytes_of_str(text));

    return reply_scanner_next(r, &in);
}

static void long_error_is_truncated_to_its_prefix(void **state)
{
    (void)state;
    struct reply_scanner r = {.bulk_bytes_left = 0};
    char piece[101];

    memset(piece, 'x', 100);
    piece[100] = 0;
    assert_int_equal(parse_first_reply(&r, "-ERR "), REPLY_SCAN_INCOMPLETE);
    for (int i = 0; i < 10; i++)
        assert_int_equal(parse_first_reply(&r, piece), REPLY_SCAN_INCOMPLETE);
    assert_int_equal(parse_first_reply(&r, "end\r\n"), REPLY_SCAN_ERROR);
    assert_int_equal(r.error.len, REPLY_LINE_MAX - 1);
    assert_memory_equal(r.error.at, "ERR xxx", 7);
    assert_int_equal(parse_first_reply(&r, "+OK\r\n"), REPLY_SCAN_OK);
}

static void invalid_or_unexpected_reply_is_rejected(void **state)
{
    (void)state;
    static const char *const inputs[] = {"HTTP/1.1 400 Bad Request\r\n",
                                         "\r\n",
                                         "$x\r\n",
                                         "$-2\r\n",
                                         "$99999999999999999999\r\n",
                                         "*x\r\n",
                                         "*-2\r\n",
                                         "*99999999999\r\n",
                                         "_\r\n"};

    for (size_t i = 0; i < sizeof inputs / sizeof inputs[0]; i++) {
        struct reply_scanner r = {.bulk_bytes_left = 0};
        assert_int_equal(parse_first_reply(&r, inputs[i]), REPLY_SCAN_INVALID);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(replies_parse_at_every_split_point),
        cmocka_unit_test(replies_parse_byte_by_byte),
        cmocka_unit_test(grouped_replies_yield_one_result),
        cmocka_unit_test(long_error_is_truncated_to_its_prefix),
        cmocka_unit_test(invalid_or_unexpected_reply_is_rejected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
