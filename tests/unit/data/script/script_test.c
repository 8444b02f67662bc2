/* SPDX-License-Identifier: Apache-2.0 */
/* Tests Lua scripts and functions: their effects (logged state changes), conversions
 * between Lua values and replies, resource limits and access to keys. */
#include <stdlib.h>
#include <string.h>

#include "base/coroutine.h"
#include "data/command.h"
#include "data/script/function.h"

#include "data/test_db.h"
#include "unit.h"

/* Runs `script` with EVAL, with the keys a and b and the argument v. */
static void run_script(struct test_db *db, const char *script)
{
    const struct bytes args[] = {BYTES_OF("EVAL"), bytes_of_str(script), BYTES_OF("2"),
                                 BYTES_OF("a"),    BYTES_OF("b"),        BYTES_OF("v")};
    test_db_run_args(db, args, sizeof args / sizeof *args);
}

#define expect_run(db, script, reply_, effects_)                                                   \
    do {                                                                                           \
        run_script(db, script);                                                                    \
        assert_string_equal((db)->reply, reply_);                                                  \
        assert_string_equal((db)->effects, effects_);                                              \
    } while (0)

static void expect_error(struct test_db *db, const char *script, const char *part)
{
    run_script(db, script);
    assert_int_equal(db->reply[0], '-');
    if (strstr(db->reply, part) == NULL) fail_msg("%s", db->reply);
}

static void script_effects_are_those_of_its_commands(void **state)
{
    struct test_db *db = *state;
    expect_run(db, "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('GET', KEYS[1])", "$1 v",
               "put a v new");
    expect_run(db, "return redis.call('MSET', KEYS[1], 1, KEYS[2], 2)", "+OK",
               "put a 1; put b 2 new");
    expect_run(db, "return redis.call('DEL', unpack(KEYS))", ":2", "clear a; clear b");
    expect_run(db, "return redis.call('MSET', 'a', 0.1, 'b', 1e17)", "+OK",
               "put a 0.1 new; put b 100000000000000000 new");
}

static void lua_values_convert_to_replies(void **state)
{
    struct test_db *db = *state;
    expect_run(db, "return 3.99", ":3", "");
    expect_run(db, "return -1e300", ":-9223372036854775808", "");
    expect_run(db, "return 0/0", ":-9223372036854775808", "");
    expect_run(db, "return {1, {}, {false, {'x'}}, nil, 5}", "*3 :1 *0 *2 $-1 *1 $1 x", "");
    expect_run(db, "return {ok = 'two\\nlines'}", "+two lines", "");
    expect_run(db, "return {err = 'NO such'}", "-NO such", "");
    expect_run(db, "return {map = {a = {double = 2.5}}}", "*2 $1 a $3 2.5", "");
    db->resp_version = 3;
    expect_run(db, "return {map = {a = {double = 2.5}}}", "%1 $1 a ,2.5", "");
    expect_run(db, "return {set = {[7] = true}}", "~1 :7", "");
    expect_run(db, "redis.setresp(3) return {true, false}", "*2 #t #f", "");
    expect_run(db, "return nil", "_", "");
}

static void replies_convert_to_lua_values(void **state)
{
    struct test_db *db = *state;
    expect_run(db, "return type(redis.call('INCR', KEYS[1]))", "$6 number", "add a 1 1 new");
    expect_run(db, "return redis.call('MGET', KEYS[2], KEYS[1])[2]", "$1 1", "");
    expect_run(db, "return tostring(redis.call('MGET', KEYS[2])[1])", "$5 false", "");
    expect_run(db, "redis.setresp(3) return tostring(redis.call('GET', KEYS[2]))", "$3 nil", "");
    expect_run(db, "return redis.pcall('INCR', KEYS[1], 1).err",
               "$58 ERR Wrong number of args calling Redis command from script", "");
}

static void tohex_takes_any_width(void **state)
{
    struct test_db *db = *state;
    expect_run(db, "return bit.tohex(255, -2^31)", "$8 000000FF", "");
    expect_run(db, "return bit.tohex(255, 2^31) .. bit.tohex(255, 3)", "$11 000000ff0ff", "");
}

static void only_resource_limits_mark_script_aborted(void **state)
{
    struct test_db *db = *state;
    expect_error(db, "while true do end", "too many steps");
    assert_true(db->aborted);
    expect_error(db, "local s = 'x' while true do s = s .. s end", "not enough memory");
    assert_true(db->aborted);
    expect_error(db, "error('own')", "ERR user_script:1: own script: ");
    assert_false(db->aborted);
}

static void script_checks_access_to_undeclared_keys(void **state)
{
    struct test_db *db = *state;
    expect_run(db, "redis.call('GET', KEYS[2]) return redis.call('MSET', 'a', 1, 'c', 2)", "+OK",
               "touch to write c; put a 1 new; put c 2 new");
    expect_run(db, "return redis.call('GET', 'c')", "$1 2", "touch c");
    db->undeclared_key_error = ERROR_CLOSED;
    expect_run(db, "return redis.call('GET', KEYS[1])", "$1 1", "");
    expect_error(db, "return redis.pcall('GET', 'c')",
                 "TRYAGAIN a keyspace with this key's name is being created or dropped, "
                 "or its database swapped; "
                 "nothing was applied, try again: user_script:1: 'c'");
    assert_true(db->aborted);
}

static void script_writes_fail_if_read_only_or_disk_full(void **state)
{
    struct test_db *db = *state;
    expect(db, "EVAL_RO \"return redis.pcall('SET', KEYS[1], 1).err\" 1 a",
           "$58 ERR Write commands are not allowed from read-only scripts.", "");
    db->is_disk_full = true;
    expect_error(db, "return redis.call('SET', KEYS[1], 1)", "FULL the disk");
    expect_run(db, "return redis.call('DEL', KEYS[1])", ":0", "");
    db->is_replica = true;
    expect(db, "EVAL_RO \"return redis.call('EXISTS', KEYS[1])\" 1 a", ":0", "");
}

static void functions_may_read_and_delete_on_full_disk(void **state)
{
    struct test_db *db = *state;
    struct buf why = buf_new(&db->mem);
    const struct bytes code = BYTES_OF(
        "#!lua name=a\n"
        "local function f(keys, args) return redis.pcall(args[1], keys[1]) end\n"
        "local add = redis.register_function\n"
        "add('plain', f)\n"
        "add{function_name = 'reads', callback = f, flags = {'no-writes'}}\n"
        "add{function_name = 'frees', callback = f, flags = {'allow-oom'}}\n");
    const char *full = "-FULL the disk of this shard's leader is full; free some space "
                       "there; reads still work";

    assert_true(function_load_library(db->scripts, code, &db->scripts->functions, &why));
    expect(db, "FCALL plain 1 a INCR", ":1", "add a 1 1 new");
    db->is_disk_full = true;
    expect(db, "FCALL plain 1 a GET", "$1 1", "");
    assert_false(db->aborted);
    expect(db, "FCALL reads 1 a GET", "$1 1", "");
    expect(db, "FCALL frees 1 a INCR", full, "");
    expect(db, "FCALL plain 1 a DEL", ":1", "clear a");
}

static void too_large_script_reply_is_refused(void **state)
{
    struct test_db *db = *state;
    db->reply_start = 0 - (REPLY_BYTES_MAX - 1000);
    expect_error(db, "return {1, string.rep('x', 2000)}", "reply too large");
    expect_run(db, "return #string.rep('x', 2000)", ":2000", "");
}

static void script_cannot_catch_a_refusal_at_a_limit(void **state)
{
    struct test_db *db = *state;
    test_db_run(db, "SADD a x");
    expect_error(db, "pcall(redis.pcall, 'SRANDMEMBER', KEYS[1], -20000000) return 1",
                 "ERR reply too large: a command can return at most 64 MB to a script");
    assert_true(db->aborted);
    expect_run(db, "redis.pcall('INCR', KEYS[1]) return 1", ":1", "");
    assert_false(db->aborted);
}

static void eval_keys_are_found_by_numkeys(void **state)
{
    struct test_db *db = *state;
    expect(db, "COMMAND GETKEYS EVAL x 2 a b c", "*2 $1 a $1 b", "");
    expect(db, "COMMAND GETKEYS EVAL x 0 a", "*0", "");
    expect(db, "COMMAND GETKEYS EVALSHA x 9 a", "*0", "");
    expect(db, "EVAL x 2 a", "-ERR Number of keys can't be greater than number of args", "");
}

static bool always_await_memory(void *ctx, bool throttled)
{
    (void)ctx;
    return throttled;
}

static void run_late_writer(void *db)
{
    run_script(db, "for i = 1, 1e5 do end return redis.call('SET', KEYS[1], 1)");
}

static uint32_t count_suspensions(struct test_db *db)
{
    struct coroutine *c = coroutine_new(&db->mem);
    uint32_t n = 0;

    for (coroutine_start(c, run_late_writer, db); !coroutine_resume(c, 10000);)
        n++;
    coroutine_free(c);
    return n;
}

static void long_script_runs_once_while_it_waits_for_memory(void **state)
{
    struct test_db *db = *state;

    db->view.await_memory = always_await_memory;
    db->is_disk_full = true;
    assert_true(count_suspensions(db) > 0 && db->aborted);
    assert_true(count_suspensions(db) == 0 && db->aborted);
    db->is_disk_full = false;
    assert_true(count_suspensions(db) > 0 && !db->aborted);
    assert_string_equal(db->effects, "put a 1 new");
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, test_db_setup, test_db_teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(script_effects_are_those_of_its_commands),
        TEST(lua_values_convert_to_replies),
        TEST(replies_convert_to_lua_values),
        TEST(tohex_takes_any_width),
        TEST(only_resource_limits_mark_script_aborted),
        TEST(script_cannot_catch_a_refusal_at_a_limit),
        TEST(script_checks_access_to_undeclared_keys),
        TEST(script_writes_fail_if_read_only_or_disk_full),
        TEST(functions_may_read_and_delete_on_full_disk),
        TEST(long_script_runs_once_while_it_waits_for_memory),
        TEST(too_large_script_reply_is_refused),
        TEST(eval_keys_are_found_by_numkeys),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
