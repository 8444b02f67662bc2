/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the conversion of a command's syntax line, such as "key [key ...]", into the
 * argument list of COMMAND DOCS (data/synopsis.h). */
#include "data/synopsis.h"

#include <stdlib.h>

#include "data/command.h"
#include "mem_test_alloc.h"
#include "unit.h"

/* Appends the strings and integers of a RESP reply to `out`, separated by spaces. Array
 * counts and string lengths are omitted, because another test checks them. */
static void flatten_reply(struct bytes reply, struct buf *out)
{
    for (size_t i = 0; i < reply.len;) {
        size_t end = i;
        while (reply.at[end] != '\r')
            end++;
        if (reply.at[i] != '*' && reply.at[i] != '$') {
            if (out->len > 0) buf_put_u8(out, ' ');
            const bool plain = reply.at[i] != '+' && reply.at[i] != ':';
            buf_put(out, reply.at + i + !plain, end - i - !plain);
        }
        i = end + 2;
    }
    buf_put_u8(out, 0);
}

static void expect_arguments(const char *text, const char *expected)
{
    struct mem mem = mem_for_test();
    struct buf out = buf_new(&mem), words = buf_new(&mem);
    struct reply r = {&out, 2};
    struct synopsis s;

    synopsis_parse(&s, text);
    synopsis_reply(&r, &s);
    flatten_reply(buf_bytes(&out), &words);
    assert_string_equal((const char *)words.at, expected);
    buf_free(&out);
    buf_free(&words);
}

#define ARG(name, type) "name " name " type " type
#define KEY(name) "name " name " type key key_spec_index 0"

static void plain_words_are_arguments(void **state)
{
    (void)state;
    expect_arguments("", "");
    expect_arguments("key value", KEY("key") " " ARG("value", "string"));
    expect_arguments("key newkey", KEY("key") " name newkey type key key_spec_index 1");
    expect_arguments("key unix-time-seconds", KEY("key") " " ARG("unix-time-seconds", "unix-time"));
}

static void tokens_appear_alone_or_before_an_argument(void **state)
{
    (void)state;
    expect_arguments("GET", "name get type pure-token token GET");
    expect_arguments("[DB destination-db] [REPLACE]",
                     "name destination-db type integer token DB flags optional "
                     "name replace type pure-token token REPLACE flags optional");
    expect_arguments("MODE <a | b>", "name mode type oneof token MODE arguments " ARG(
                                         "a", "string") " " ARG("b", "string"));
}

static void choices_are_oneof(void **state)
{
    (void)state;
    expect_arguments("[NX | EX seconds]",
                     "name nx type oneof flags optional arguments "
                     "name nx type pure-token token NX name seconds type integer token EX");
    expect_arguments("<ON | a b>",
                     "name on type oneof arguments name on type pure-token token ON "
                     "name a type block arguments " ARG("a", "string") " " ARG("b", "string"));
}

static void repeated_arguments_get_multiple_flag(void **state)
{
    (void)state;
    expect_arguments("key [key ...]", KEY("key") " flags multiple");
    expect_arguments(
        "key value [key value ...]",
        "name key type block flags multiple arguments " KEY("key") " " ARG("value", "string"));
    expect_arguments("x [a [a ...]]",
                     ARG("x", "string") " " ARG("a", "string") " flags optional multiple");
    expect_arguments("x [a b ...]",
                     ARG("x", "string") " name a type block flags optional multiple "
                                        "arguments " ARG("a", "string") " " ARG("b", "string"));
}

/* Skips one RESP2 value, including nested values. Returns false if the input is
 * malformed. */
static bool skip_resp_value(struct cursor *in)
{
    uint64_t left = 1;

    while (left > 0) {
        if (cursor_remaining(in) < 3) return false;
        const uint8_t kind = *in->at++;
        char *end;
        const long n = strtol((const char *)in->at, &end, 10);
        if (kind == '+') {
            while (*in->at != '\r')
                in->at++;
        } else {
            in->at = (const uint8_t *)end;
        }
        if (in->at[0] != '\r' || in->at[1] != '\n') return false;
        in->at += 2;
        left--;
        if (kind == '*') left += (uint64_t)n;
        if (kind == '$' && n >= 0) in->at += n + 2;
    }
    return true;
}

/* Each reply of COMMAND must parse as exactly one RESP value. An array's count is written
 * before its elements, so a wrong count would misalign the rest of the reply. */
static void command_replies_are_exactly_one_resp_value(void **state)
{
    (void)state;
    static const enum command_id ids[] = {COMMAND_COMMAND_DOCS, COMMAND_COMMAND_INFO,
                                          COMMAND_COMMAND};
    struct mem mem = mem_for_test();

    for (size_t i = 0; i < sizeof ids / sizeof *ids; i++) {
        const struct bytes args[] = {BYTES_OF("COMMAND"), BYTES_OF("x")};
        struct buf out = buf_new(&mem);
        struct reply r = {&out, 2};
        command_table_reply(&r, command_by_id(ids[i]), args, ids[i] == COMMAND_COMMAND ? 1 : 2);
        buf_put_u8(&out, 0);
        struct cursor in = cursor_of((struct bytes){out.at, out.len - 1});
        assert_true(skip_resp_value(&in));
        assert_int_equal(cursor_remaining(&in), 0);
        buf_free(&out);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(plain_words_are_arguments),
        cmocka_unit_test(tokens_appear_alone_or_before_an_argument),
        cmocka_unit_test(choices_are_oneof),
        cmocka_unit_test(repeated_arguments_get_multiple_flag),
        cmocka_unit_test(command_replies_are_exactly_one_resp_value),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
