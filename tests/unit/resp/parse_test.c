/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the parser of client requests in the Redis protocol (src/resp/parse.c). */
#include "resp/parse.h"

#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mem_test_alloc.h"
#include "unit.h"

static const struct resp_limits default_limits = {
    .bulk_max = 512 << 20, .args_max = 1024 * 1024, .inline_max = 64 * 1024};

/* The results of parsing a stream, as text. In "[a|bc] [d] - !error", each bracket is a command,
 * '-' is RESP_EMPTY, and '!' starts an error. */
struct transcript {
    char text[4096];
    size_t len;
    enum resp_result last;
    size_t min_input_len;
};

static void transcript_append(struct transcript *s, const void *at, size_t len)
{
    if (len > sizeof s->text - 1 - s->len) len = sizeof s->text - 1 - s->len;
    memcpy(s->text + s->len, at, len);
    s->len += len;
    s->text[s->len] = 0;
}

static void transcript_append_result(struct transcript *s, const struct resp_parsed *got)
{
    if (s->len > 0) transcript_append(s, " ", 1);
    switch (s->last) {
    case RESP_COMMAND:
        for (uint32_t i = 0; i < got->n_args; i++) {
            transcript_append(s, i == 0 ? "[" : "|", 1);
            transcript_append(s, got->args[i].at, got->args[i].len);
        }
        transcript_append(s, "]", 1);
        break;
    case RESP_EMPTY: transcript_append(s, "-", 1); break;
    case RESP_PROTOCOL_ERROR:
        transcript_append(s, "!", 1);
        transcript_append(s, got->error, strlen(got->error));
        break;
    case RESP_INCOMPLETE: break;
    }
}

/* Parses the `len` bytes at `at` in steps of `step` bytes. Each call of the parser gets a
 * new copy of the exact size, so that the sanitizer detects a read past the end or a
 * pointer into an earlier copy. */
static struct transcript parse_in_steps(const struct resp_limits *limits, const void *at,
                                        size_t len, size_t step)
{
    struct mem mem = mem_for_test();
    struct resp_parser p;
    struct transcript s = {.last = RESP_INCOMPLETE};
    size_t from = 0, to = 0;

    resp_parser_init(&p, &mem);
    /* The shortcut for complete commands applies from a connection's second command on. */
    if (step >= len)
        assert_int_equal(
            resp_parse(&p, &default_limits, BYTES_OF("*1\r\n$0\r\n\r\n"), &(struct resp_parsed){0}),
            RESP_COMMAND);
    while (to < len && s.last != RESP_PROTOCOL_ERROR) {
        to = len - to < step ? len : to + step;
        do {
            uint8_t *run = malloc(to - from + (to == from));
            memcpy(run, (const uint8_t *)at + from, to - from);
            struct resp_parsed got;
            s.last = resp_parse(&p, limits, (struct bytes){run, to - from}, &got);
            assert_true(got.used <= to - from);
            if (s.last == RESP_INCOMPLETE) {
                assert_true(got.min_input_len > to - from);
                s.min_input_len = got.min_input_len;
            } else {
                transcript_append_result(&s, &got);
            }
            from += got.used;
            free(run);
        } while (s.last == RESP_COMMAND || s.last == RESP_EMPTY);
    }
    resp_parser_free(&p);
    assert_int_equal(mem.used, 0);
    return s;
}

static void expect_parse_with_limits(const struct resp_limits *limits, const void *in, size_t len,
                                     const char *expected)
{
    const size_t steps[] = {len > 0 ? len : 1, 1, 2, 3, 7};
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++) {
        const struct transcript s = parse_in_steps(limits, in, len, steps[i]);
        assert_string_equal(s.text, expected);
    }
}

#define EXPECT_PARSE(in, expected)                                                                 \
    expect_parse_with_limits(&default_limits, in, sizeof(in) - 1, expected)

static void bulk_string_arrays_parse_as_commands(void **state)
{
    (void)state;
    EXPECT_PARSE("*1\r\n$4\r\nPING\r\n", "[PING]");
    EXPECT_PARSE("*2\r\n$3\r\nGET\r\n$0\r\n\r\n", "[GET|]");
    EXPECT_PARSE("*3\r\n$3\r\nSET\r\n$3\r\na\r\n\r\n$2\r\nxy\r\n", "[SET|a\r\n|xy]");
    EXPECT_PARSE("*1\r\n$1\r\na\r\n*2\r\n$1\r\nb\r\n$1\r\nc\r\nPING\r\n*1\r\n$1\r\nd\r\n",
                 "[a] [b|c] [PING] [d]");
    EXPECT_PARSE("*1\r\n$4\r\nPIN", "");
    EXPECT_PARSE("*1\r\n$12\r\nabcdefghijkl\r\n", "[abcdefghijkl]");
}

static void empty_arrays_and_blank_lines_parse_as_empty(void **state)
{
    (void)state;
    EXPECT_PARSE("*0\r\n", "-");
    EXPECT_PARSE("*-1\r\n", "-");
    EXPECT_PARSE("*-10\r\n*1\r\n$1\r\na\r\n", "- [a]");
    EXPECT_PARSE("\r\n", "-");
    EXPECT_PARSE("\n   \r\n\t\n", "- - -");
    EXPECT_PARSE("", "");
}

static void malformed_arrays_return_redis_error_texts(void **state)
{
    (void)state;
    EXPECT_PARSE("*x\r\n", "!Protocol error: invalid multibulk length");
    EXPECT_PARSE("*\r\n", "!Protocol error: invalid multibulk length");
    EXPECT_PARSE("*01\r\n", "!Protocol error: invalid multibulk length");
    EXPECT_PARSE("*+1\r\n", "!Protocol error: invalid multibulk length");
    EXPECT_PARSE("*3000000000\r\n", "!Protocol error: invalid multibulk length");
    EXPECT_PARSE("*20000000000000000000000\r\n", "!Protocol error: invalid multibulk length");
    EXPECT_PARSE("*1048577\r\n", "!Protocol error: invalid multibulk length");
    EXPECT_PARSE("*1\rx", "!Protocol error: invalid multibulk length");
    EXPECT_PARSE("*3\r\n$3\r\nSET\r\n$1\r\nx\r\nfooz\r\n",
                 "!Protocol error: expected '$', got 'f'");
    EXPECT_PARSE("*1\r\n$-1\r\n", "!Protocol error: invalid bulk length");
    EXPECT_PARSE("*1\r\n$-10\r\n", "!Protocol error: invalid bulk length");
    EXPECT_PARSE("*1\r\n$2000000000\r\n", "!Protocol error: invalid bulk length");
    EXPECT_PARSE("*1\r\n$536870913\r\n", "!Protocol error: invalid bulk length");
    EXPECT_PARSE("*1\r\n$blabla\r\n", "!Protocol error: invalid bulk length");
    EXPECT_PARSE("*1\r\n$1\r\nab\r\n", "!Protocol error: expected CRLF after an argument");
    EXPECT_PARSE("*1\r\n$1\r\na\r\n*1\r\n$x\r\n", "[a] !Protocol error: invalid bulk length");
}

static void overlong_lines_are_rejected(void **state)
{
    (void)state;
    const struct resp_limits small = {.bulk_max = 1000, .args_max = 100, .inline_max = 8};

    expect_parse_with_limits(&small, "abcdefgh", 8, "");
    expect_parse_with_limits(&small, "abcdefgh\n", 9, "[abcdefgh]");
    expect_parse_with_limits(&small, "abcdefghi", 9, "!Protocol error: too big inline request");
    expect_parse_with_limits(&small, "*00000000", 9, "!Protocol error: too big mbulk count string");
    expect_parse_with_limits(&small, "*1\r\n$00000000", 13,
                             "!Protocol error: too big bulk count string");
    expect_parse_with_limits(&small, "*\0\0\0\0\0\0\0\0\0\0", 11,
                             "!Protocol error: too big mbulk count string");
}

static void unauthenticated_limits_have_own_error_texts(void **state)
{
    (void)state;
    const struct resp_limits unauthenticated = {.bulk_max = RESP_UNAUTH_BULK_MAX,
                                                .args_max = RESP_UNAUTH_ARGS_MAX,
                                                .inline_max = 64 * 1024};

    expect_parse_with_limits(&unauthenticated, "*11\r\n", 5,
                             "!Protocol error: unauthenticated multibulk length");
    expect_parse_with_limits(&unauthenticated, "*1\r\n$16385\r\n", 12,
                             "!Protocol error: unauthenticated bulk length");
    expect_parse_with_limits(&unauthenticated, "*10\r\n", 5, "");
}

static void inline_lines_are_split_with_quotes(void **state)
{
    (void)state;
    EXPECT_PARSE("PING\r\nECHO  hi \n", "[PING] [ECHO|hi]");
    EXPECT_PARSE("SET k \"a b\\n\\x41\\q\\\"\"\r\n", "[SET|k|a b\nAq\"]");
    EXPECT_PARSE("SET k 'a\\'b\\n'\r\n", "[SET|k|a'b\\n]");
    EXPECT_PARSE("SET \"\" ''\r\n", "[SET||]");
    EXPECT_PARSE("foo\"bar\" x\r\n", "[foobar|x]");
    EXPECT_PARSE("a \"\\x4\"\r\n", "[a|x4]");
    EXPECT_PARSE("a\x0b\x01 b c\r\nd\r\n", "[a\x0b\x01|b|c] [d]");
    EXPECT_PARSE("a \"b\r\n", "!Protocol error: unbalanced quotes in request");
    EXPECT_PARSE("a 'b\r\n", "!Protocol error: unbalanced quotes in request");
    EXPECT_PARSE("a \"b\"c\r\n", "!Protocol error: unbalanced quotes in request");
    EXPECT_PARSE("a \"b\\\r\n", "!Protocol error: unbalanced quotes in request");
}

static void incomplete_command_reports_needed_length(void **state)
{
    (void)state;
    const char head[] = "*2\r\n$3\r\nSET\r\n$1000000\r\nab";
    const struct transcript s = parse_in_steps(&default_limits, head, sizeof head - 1,
                                               sizeof head - 1);

    assert_int_equal(s.last, RESP_INCOMPLETE);
    assert_int_equal(s.min_input_len, sizeof head - 1 - 2 + 1000000 + 2);
}

static void announced_sizes_allocate_no_memory(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct resp_parser p;
    struct resp_parsed got;

    resp_parser_init(&p, &mem);
    assert_int_equal(resp_parse(&p, &default_limits, BYTES_OF("*1048576\r\n$500000000\r\n"), &got),
                     RESP_INCOMPLETE);
    assert_true(mem.used < 1024);
    resp_parser_free(&p);
}

static void argument_table_shrinks_after_large_command(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct buf in = buf_new(&mem);
    struct resp_parser p;
    struct resp_parsed got;

    buf_putf(&in, "*5000\r\n");
    for (int i = 0; i < 5000; i++)
        buf_putf(&in, "$1\r\nx\r\n");
    resp_parser_init(&p, &mem);
    assert_int_equal(resp_parse(&p, &default_limits, buf_bytes(&in), &got), RESP_COMMAND);
    assert_int_equal(got.n_args, 5000);
    assert_int_equal(got.used, in.len);
    buf_free(&in);
    assert_int_equal(resp_parse(&p, &default_limits, BYTES_OF(""), &got), RESP_INCOMPLETE);
    assert_int_equal(got.min_input_len, 1);
    assert_true(mem.used < 1024);
    resp_parser_free(&p);
    assert_int_equal(mem.used, 0);
}

static void expect_peeked_key(const char *in, size_t used, const char *argument)
{
    struct resp_peeked got = {0};

    assert_int_equal(resp_peek_command(bytes_of_str(in), &got), used);
    if (used > 0) assert_true(bytes_equal(got.key, bytes_of_str(argument)));
}

static void expect_peeked_args_after_key(const char *in, const char *next, const char *last)
{
    struct resp_peeked got;

    assert_int_equal(resp_peek_command(bytes_of_str(in), &got), strlen(in));
    assert_memory_equal(got.name.at, strchr(in + strlen("*1\r\n"), '\n') + 1, got.name.len);
    assert_true(got.name.len > 0);
    assert_true(bytes_equal(got.next, bytes_of_str(next)));
    assert_true(bytes_equal(got.last, bytes_of_str(last)));
}

static void peek_returns_key_of_next_complete_command(void **state)
{
    static const char set[] = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2\r\nvv\r\n*1\r\n$4\r\nPING\r\n";
    char part[sizeof set];
    (void)state;

    expect_peeked_key(set, 28, "k");
    for (size_t len = 0; len < 28; len++) { /* The first command is incomplete. */
        snprintf(part, sizeof part, "%.*s", (int)len, set);
        expect_peeked_key(part, 0, NULL);
    }
    expect_peeked_key("*2\r\n$3\r\nGET\r\n$0\r\n\r\n", 19, "");
    expect_peeked_key("*1\r\n$4\r\nPING\r\n", 0, NULL);
    expect_peeked_key("GET k\r\n", 0, NULL);
    expect_peeked_key("*2\r\n$3\r\nGET\r\n$9999999\r\nk\r\n", 0, NULL);
    expect_peeked_key("*2\r\n$-1\r\n$1\r\nk\r\n", 0, NULL);
    expect_peeked_key("*2\r\n$\r\n", 0, NULL);
    expect_peeked_args_after_key("*2\r\n$3\r\nGET\r\n$1\r\nk\r\n", "", "");
    expect_peeked_args_after_key("*3\r\n$4\r\nHGET\r\n$1\r\nk\r\n$1\r\nf\r\n", "f", "f");
    expect_peeked_args_after_key("*4\r\n$4\r\nZADD\r\n$1\r\nk\r\n$1\r\n7\r\n$1\r\nm\r\n", "7", "m");
}

static void kept_command_is_returned_again_after_the_input_moves(void **state)
{
    static const char text[] = "*2\r\n$3\r\nGET\r\n$1\r\nk\r\n*1\r\n$4\r\nPING\r\n";
    enum { LEN = sizeof text - 1, FIRST_LEN = 20, N_COPIES = 3 };
    uint8_t copies[N_COPIES][LEN];
    struct mem mem = mem_for_test();
    struct resp_parser p;
    struct resp_parsed got;

    (void)state;
    resp_parser_init(&p, &mem);
    for (size_t i = 0; i < 2 * N_COPIES; i++) {
        const struct bytes in = {memcpy(copies[i / 2], text, LEN), LEN};
        if (i > 0) resp_keep_command(&p, (struct bytes){copies[(i - 1) / 2], LEN}, FIRST_LEN);
        assert_int_equal(resp_parse(&p, &default_limits, in, &got), RESP_COMMAND);
        assert_int_equal(got.used, FIRST_LEN);
        assert_int_equal(got.n_args, 2);
        assert_ptr_equal(got.args[1].at, in.at + FIRST_LEN - 3);
    }
    const struct bytes rest = {copies[0] + FIRST_LEN, LEN - FIRST_LEN};
    assert_int_equal(resp_parse(&p, &default_limits, rest, &got), RESP_COMMAND);
    assert_true(got.n_args == 1 && bytes_equal(got.args[0], BYTES_OF("PING")));
    resp_parser_free(&p);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(peek_returns_key_of_next_complete_command),
        cmocka_unit_test(bulk_string_arrays_parse_as_commands),
        cmocka_unit_test(empty_arrays_and_blank_lines_parse_as_empty),
        cmocka_unit_test(malformed_arrays_return_redis_error_texts),
        cmocka_unit_test(overlong_lines_are_rejected),
        cmocka_unit_test(unauthenticated_limits_have_own_error_texts),
        cmocka_unit_test(inline_lines_are_split_with_quotes),
        cmocka_unit_test(incomplete_command_reports_needed_length),
        cmocka_unit_test(announced_sizes_allocate_no_memory),
        cmocka_unit_test(argument_table_shrinks_after_large_command),
        cmocka_unit_test(kept_command_is_returned_again_after_the_input_moves),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
