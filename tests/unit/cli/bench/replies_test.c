/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the benchmark's incremental RESP parser (cli/bench/replies.h), which classifies
 * each reply as a success, a null or an error. */
#include "cli/bench/replies.h"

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
static const enum reply_scan_result replies[] = {
    REPLY_SCAN_OK,  REPLY_SCAN_OK,  REPLY_SCAN_NIL,   REPLY_SCAN_OK, REPLY_SCAN_ERROR,
    REPLY_SCAN_OK,  REPLY_SCAN_OK,  REPLY_SCAN_OK,    REPLY_SCAN_OK, REPLY_SCAN_OK,
    REPLY_SCAN_NIL, REPLY_SCAN_NIL, REPLY_SCAN_ERROR, REPLY_SCAN_OK};
enum { STREAM = sizeof stream - 1, REPLIES = sizeof replies / sizeof replies[0] };

static uint32_t take(struct reply_scanner *r, size_t from, size_t to, uint32_t n)
{
    /* Parse a copy of only these bytes, so that the parser cannot see the rest of the
     * stream. */
    uint8_t piece[STREAM + 1];
    memcpy(piece, stream + from, to - from);
    struct cursor in = {piece, piece + (to - from)};
    enum reply_scan_result reply;

    while ((reply = reply_scanner_next(r, &in)) != REPLY_SCAN_INCOMPLETE) {
        assert_true(n < REPLIES);
        assert_int_equal(reply, replies[n]);
        if (reply == REPLY_SCAN_ERROR)
            assert_true(bytes_equal(r->error, BYTES_OF("NOLEADER shard 1 has none")));
        n++;
    }
    assert_ptr_equal(in.at, in.end);
    return n;
}

static void replies_are_found_wherever_the_stream_is_cut(void **state)
{
    (void)state;

    for (size_t a = 0; a <= STREAM; a++)
        for (size_t b = a; b <= STREAM; b++) {
            struct reply_scanner r = {.bulk_bytes_left = 0};
            uint32_t n = take(&r, 0, a, 0);
            n = take(&r, a, b, n);
            assert_int_equal(take(&r, b, STREAM, n), REPLIES);
        }
}

static void replies_are_found_in_single_bytes(void **state)
{
    (void)state;
    struct reply_scanner r = {.bulk_bytes_left = 0};
    uint32_t n = 0;

    for (size_t i = 0; i < STREAM; i++)
        n = take(&r, i, i + 1, n);
    assert_int_equal(n, REPLIES);
}

static void several_replies_are_taken_for_one(void **state)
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

static enum reply_scan_result first_of(struct reply_scanner *r, const char *text)
{
    struct cursor in = cursor_of(bytes_of_str(text));

    return reply_scanner_next(r, &in);
}

static void of_a_long_error_the_beginning_is_kept(void **state)
{
    (void)state;
    struct reply_scanner r = {.bulk_bytes_left = 0};
    char piece[101];

    memset(piece, 'x', 100);
    piece[100] = 0;
    assert_int_equal(first_of(&r, "-ERR "), REPLY_SCAN_INCOMPLETE);
    for (int i = 0; i < 10; i++)
        assert_int_equal(first_of(&r, piece), REPLY_SCAN_INCOMPLETE);
    assert_int_equal(first_of(&r, "end\r\n"), REPLY_SCAN_ERROR);
    assert_int_equal(r.error.len, REPLY_LINE_MAX - 1);
    assert_memory_equal(r.error.at, "ERR xxx", 7);
    assert_int_equal(first_of(&r, "+OK\r\n"), REPLY_SCAN_OK);
}

static void what_is_no_reply_to_a_request_of_ours_is_broken(void **state)
{
    (void)state;
    static const char *const all[] = {"HTTP/1.1 400 Bad Request\r\n",
                                      "\r\n",
                                      "$x\r\n",
                                      "$-2\r\n",
                                      "$99999999999999999999\r\n",
                                      "*x\r\n",
                                      "*-2\r\n",
                                      "*99999999999\r\n",
                                      "_\r\n"};

    for (size_t i = 0; i < sizeof all / sizeof all[0]; i++) {
        struct reply_scanner r = {.bulk_bytes_left = 0};
        assert_int_equal(first_of(&r, all[i]), REPLY_SCAN_INVALID);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(replies_are_found_wherever_the_stream_is_cut),
        cmocka_unit_test(replies_are_found_in_single_bytes),
        cmocka_unit_test(several_replies_are_taken_for_one),
        cmocka_unit_test(of_a_long_error_the_beginning_is_kept),
        cmocka_unit_test(what_is_no_reply_to_a_request_of_ours_is_broken),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
