/* SPDX-License-Identifier: Apache-2.0 */
/* Tests Lua scripts and functions: their effects (logged state changes), conversions
 * between Lua values and replies, resource limits and access to keys. */
#include <stdlib.h>
#include <string.h>

#include "data/command.h"
#include "data/script/function.h"

#include "data/naive_view.h"
#include "unit.h"

/* Runs `script` with EVAL, with the keys a and b and the argument v. */
static void run(struct naive *n, const char *script)
{
    const struct bytes args[] = {BYTES_OF("EVAL"), bytes_of_str(script), BYTES_OF("2"),
                                 BYTES_OF("a"),    BYTES_OF("b"),        BYTES_OF("v")};
    naive_run_args(n, args, sizeof args / sizeof *args);
}

#define expect_run(n, script, reply_, effects_)                                                    \
    do {                                                                                           \
        run(n, script);                                                                            \
        assert_string_equal((n)->reply, reply_);                                                   \
        assert_string_equal((n)->effects, effects_);                                               \
    } while (0)

static void expect_error(struct naive *n, const char *script, const char *part)
{
    run(n, script);
    assert_int_equal(n->reply[0], '-');
    if (strstr(n->reply, part) == NULL) fail_msg("%s", n->reply);
}

static void effects_are_those_of_its_commands(void **state)
{
    struct naive *n = *state;
    expect_run(n, "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('GET', KEYS[1])", "$1 v",
               "put a v new");
    expect_run(n, "return redis.call('MSET', KEYS[1], 1, KEYS[2], 2)", "+OK",
               "put a 1; put b 2 new");
    expect_run(n, "return redis.call('DEL', unpack(KEYS))", ":2", "clear a; clear b");
    expect_run(n, "return redis.call('MSET', 'a', 0.1, 'b', 1e17)", "+OK",
               "put a 0.1 new; put b 100000000000000000 new");
}

static void values_of_lua_become_replies(void **state)
{
    struct naive *n = *state;
    expect_run(n, "return 3.99", ":3", "");
    expect_run(n, "return -1e300", ":-9223372036854775808", "");
    expect_run(n, "return 0/0", ":-9223372036854775808", "");
    expect_run(n, "return {1, {}, {false, {'x'}}, nil, 5}", "*3 :1 *0 *2 $-1 *1 $1 x", "");
    expect_run(n, "return {ok = 'two\\nlines'}", "+two lines", "");
    expect_run(n, "return {err = 'NO such'}", "-NO such", "");
    expect_run(n, "return {map = {a = {double = 2.5}}}", "*2 $1 a $3 2.5", "");
    n->version = 3;
    expect_run(n, "return {map = {a = {double = 2.5}}}", "%1 $1 a ,2.5", "");
    expect_run(n, "return {set = {[7] = true}}", "~1 :7", "");
    expect_run(n, "redis.setresp(3) return {true, false}", "*2 #t #f", "");
    expect_run(n, "return nil", "_", "");
}

static void replies_become_values_of_lua(void **state)
{
    struct naive *n = *state;
    expect_run(n, "return type(redis.call('INCR', KEYS[1]))", "$6 number", "add a 1 1 new");
    expect_run(n, "return redis.call('MGET', KEYS[2], KEYS[1])[2]", "$1 1", "");
    expect_run(n, "return tostring(redis.call('MGET', KEYS[2])[1])", "$5 false", "");
    expect_run(n, "redis.setresp(3) return tostring(redis.call('GET', KEYS[2]))", "$3 nil", "");
    expect_run(n, "return redis.pcall('INCR', KEYS[1], 1).err",
               "$58 ERR Wrong number of args calling Redis command from script", "");
}

static void tohex_takes_any_width(void **state)
{
    struct naive *n = *state;
    expect_run(n, "return bit.tohex(255, -2^31)", "$8 000000FF", "");
    expect_run(n, "return bit.tohex(255, 2^31) .. bit.tohex(255, 3)", "$11 000000ff0ff", "");
}

static void a_stopped_script_says_so(void **state)
{
    struct naive *n = *state;
    expect_error(n, "while true do end", "too many steps");
    assert_true(n->stopped);
    expect_error(n, "local s = 'x' while true do s = s .. s end", "not enough memory");
    assert_true(n->stopped);
    expect_error(n, "error('own')", "ERR user_script:1: own script: ");
    assert_false(n->stopped);
}

static void it_is_asked_whether_other_keys_may_be_touched(void **state)
{
    struct naive *n = *state;
    expect_run(n, "redis.call('GET', KEYS[2]) return redis.call('MSET', 'a', 1, 'c', 2)", "+OK",
               "touch to write c; put a 1 new; put c 2 new");
    expect_run(n, "return redis.call('GET', 'c')", "$1 2", "touch c");
    n->touched = ERROR_CLOSED;
    expect_run(n, "return redis.call('GET', KEYS[1])", "$1 1", "");
    expect_error(n, "return redis.pcall('GET', 'c')",
                 "TRYAGAIN a keyspace with this key's name is being created or dropped, "
                 "or its database swapped; "
                 "nothing was applied, try again: user_script:1: 'c'");
    assert_true(n->stopped);
}

static void writes_are_refused_where_they_may_not_be(void **state)
{
    struct naive *n = *state;
    expect(n, "EVAL_RO \"return redis.pcall('SET', KEYS[1], 1).err\" 1 a",
           "$58 ERR Write commands are not allowed from read-only scripts.", "");
    n->full = true;
    expect_error(n, "return redis.call('SET', KEYS[1], 1)", "FULL the disk");
    expect_run(n, "return redis.call('DEL', KEYS[1])", ":0", "");
    n->replica = true;
    expect(n, "EVAL_RO \"return redis.call('EXISTS', KEYS[1])\" 1 a", ":0", "");
}

static void flags_decide_whether_a_function_begins(void **state)
{
    struct naive *n = *state;
    struct buf why = buf_new(&n->mem);
    const struct bytes code = BYTES_OF(
        "#!lua name=a\n"
        "local function f(keys, args) return redis.pcall(args[1], keys[1]) end\n"
        "local add = redis.register_function\n"
        "add('plain', f)\n"
        "add{function_name = 'reads', callback = f, flags = {'no-writes'}}\n"
        "add{function_name = 'frees', callback = f, flags = {'allow-oom'}}\n");
    const char *full = "-FULL the disk of this shard's leader is full; free some space "
                       "there; reads still work";

    assert_true(function_load_library(n->scripts, code, &n->scripts->functions, &why));
    expect(n, "FCALL plain 1 a INCR", ":1", "add a 1 1 new");
    n->full = true;
    expect(n, "FCALL plain 1 a GET", "$1 1", "");
    assert_false(n->stopped);
    expect(n, "FCALL reads 1 a GET", "$1 1", "");
    expect(n, "FCALL frees 1 a INCR", full, "");
    expect(n, "FCALL plain 1 a DEL", ":1", "clear a");
}

static void an_answer_too_long_is_refused(void **state)
{
    struct naive *n = *state;
    n->reply_from = 0 - (REPLY_BYTES_MAX - 1000);
    expect_error(n, "return {1, string.rep('x', 2000)}", "reply too large");
    expect_run(n, "return #string.rep('x', 2000)", ":2000", "");
}

static void keys_are_told_by_their_number(void **state)
{
    struct naive *n = *state;
    expect(n, "COMMAND GETKEYS EVAL x 2 a b c", "*2 $1 a $1 b", "");
    expect(n, "COMMAND GETKEYS EVAL x 0 a", "*0", "");
    expect(n, "COMMAND GETKEYS EVALSHA x 9 a", "*0", "");
    expect(n, "EVAL x 2 a", "-ERR Number of keys can't be greater than number of args", "");
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, naive_setup, naive_teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(effects_are_those_of_its_commands),
        TEST(values_of_lua_become_replies),
        TEST(replies_become_values_of_lua),
        TEST(tohex_takes_any_width),
        TEST(a_stopped_script_says_so),
        TEST(it_is_asked_whether_other_keys_may_be_touched),
        TEST(writes_are_refused_where_they_may_not_be),
        TEST(flags_decide_whether_a_function_begins),
        TEST(an_answer_too_long_is_refused),
        TEST(keys_are_told_by_their_number),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
