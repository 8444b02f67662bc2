/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the steps that each kind of work costs, the time limit, and the hashing of long strings. */
#include "unit.h"

#include <stdio.h>

#include "mem_test_alloc.h"
#include "script/merge.h"
#include "script/sandbox.h"

enum { PROGRAM_MAX = 1000 };

/* Runs a merge function.  Returns whether it succeeded; if not, it must have run out of steps. */
static bool merge_succeeds(bool legacy, const char *program)
{
    struct mem mem = mem_for_test();
    struct buf out = buf_new(&mem), error = buf_new(&mem);
    struct merge_function *m = merge_function_new(&mem, bytes_of_str(program), legacy, &error);

    assert_non_null(m);
    const bool done = merge_function_run(m, BYTES_OF("key"), NULL, 0, &out, &error);
    buf_put_u8(&error, 0);
    if (!done && strstr((const char *)error.at, "too many steps") == NULL)
        fail_msg("%s: %s", program, (const char *)error.at);
    merge_function_free(m);
    buf_free(&out);
    buf_free(&error);
    return done;
}

static bool loop_succeeds(bool legacy, const char *setup, const char *body, int rounds)
{
    char program[PROGRAM_MAX];

    snprintf(program, sizeof program, "%s for i = 1, %d do %s end return 1", setup, rounds, body);
    return merge_succeeds(legacy, program);
}

#define SETUP_TEXTS "local s = ('a'):rep(1e3):rep(100) local r, x = s .. 'b' "
#define SETUP_DIGITS "local s, x = ('0'):rep(1e3):rep(100) .. 1 "
#define SETUP_LIST "local t = {} for i = 1, 7000 do t[i] = '' end "

static void work_on_long_values_is_charged_by_length(void **state)
{
    static const char *const loops[][2] = {
        {SETUP_TEXTS, "s:upper()"},
        {SETUP_TEXTS, "s:lower()"},
        {SETUP_TEXTS, "s:reverse()"},
        {SETUP_TEXTS, "s:sub(2)"},
        {SETUP_TEXTS, "s:rep(2)"},
        {SETUP_TEXTS, "s:byte(1, 7000)"},
        {SETUP_TEXTS, "s:format()"},
        {SETUP_TEXTS, "x = ('%s'):format(s)"},
        {SETUP_TEXTS, "(''):find(s)"},
        {SETUP_TEXTS "s = ('%0'):rep(1e4)", "(''):gsub('', s)"},
        {SETUP_TEXTS, "x = s .. 'c'"},
        {SETUP_TEXTS, "x = s < r"},
        {SETUP_TEXTS, "x = s >= r"},
        {SETUP_TEXTS, "pcall(function() error(s) end)"},
        {SETUP_DIGITS, "x = s + 1"},
        {SETUP_DIGITS, "x = 2 ^ s"},
        {SETUP_DIGITS, "x = -s"},
        {SETUP_DIGITS, "for j = 2, s do end"},
        {SETUP_DIGITS, "tonumber(s)"},
        {SETUP_DIGITS, "math.floor(s)"},
        {SETUP_DIGITS, "select(s, 1)"},
        {SETUP_DIGITS, "('a'):sub(s)"},
        {SETUP_DIGITS, "('a'):find('a', s)"},
        {SETUP_LIST, "table.concat(t)"},
        {SETUP_LIST, "unpack(t)"},
        {"local t = {} for i = 1, 100 do t[i] = {} end", "table.sort(t, rawget)"},
    };
    (void)state;

    for (size_t i = 0; i < sizeof loops / sizeof *loops; i++)
        if (!loop_succeeds(false, loops[i][0], loops[i][1], 2) ||
            loop_succeeds(false, loops[i][0], loops[i][1], 5000))
            fail_msg("%s", loops[i][1]);
}

static void cheap_work_on_long_values_stays_cheap(void **state)
{
    (void)state;
    assert_true(loop_succeeds(false, SETUP_TEXTS, "for _ in pairs({a = i}) do end", 5000));
    assert_true(loop_succeeds(false, SETUP_TEXTS, "x = s:sub(i, i + 9) < r", 20000));
    assert_true(loop_succeeds(false, SETUP_TEXTS, "x = s == r or tonumber(r:len())", 20000));
}

/* The numbers of rounds were measured with the last build of feature level 3. */
static void a_legacy_merge_stops_at_the_same_step_as_level_3(void **state)
{
    static const struct {
        const char *setup, *body;
        int rounds_max;
    } loops[] = {
        {"", "tonumber(i) math.max(i, 1) select(1, i)", 76922},
        {"local s = ('a'):rep(2000)", "local x = s:sub(2) < s", 166664},
        {"local t = {} for i = 1, 9 do t[i] = '' end", "table.concat(t) unpack(t)", 124996},
        {"local s = ('a'):rep(1e5)", "pairs({})", 2506},
        {"local t = {} for i = 1, 50 do t[i .. ('k'):rep(40)] = i end", "pairs(t)", 3483},
        {"", "('%s'):format(('a b'):gsub(' ', ('-'):rep(20)))", 71499},
    };
    (void)state;

    for (size_t i = 0; i < sizeof loops / sizeof *loops; i++) {
        const int rounds_max = loops[i].rounds_max;
        assert_true(loop_succeeds(true, loops[i].setup, loops[i].body, rounds_max));
        assert_false(loop_succeeds(true, loops[i].setup, loops[i].body, rounds_max + 1));
    }
}

/* The string table is resized several times while these strings are created. */
static void similar_long_strings_are_distinct_and_found_again(void **state)
{
    (void)state;
    assert_true(merge_succeeds(
        false, "local t, pad = {}, ('x'):rep(100) "
               "for i = 1, 10000 do t[pad .. i .. pad] = i end "
               "for i = 1, 10000 do assert(t[pad .. i .. pad] == i) end "
               "assert(('x'):rep(32) == 'xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx') return 1"));
}

static uint64_t clock_reads;

static uint64_t counting_clock(void)
{
    return ++clock_reads * 1000 * 1000; /* Each read advances the clock by 1 ms. */
}

static int collect(lua_State *L)
{
    sandbox_collect_garbage(L);
    return 0;
}

static int call_program(lua_State *L)
{
    lua_register(L, "collect", collect);
    lua_getfield(L, LUA_REGISTRYINDEX, "test");
    lua_call(L, 0, 0);
    return 0;
}

/* Returns whether the program ends before the clock has been read 200 times. */
static bool ends_in_time(const char *program)
{
    struct mem mem = mem_for_test();
    struct buf error = buf_new(&mem);
    struct sandbox *sandbox = sandbox_new(&mem, false);

    assert_true(sandbox_compile(sandbox, "test", bytes_of_str(program), &error));
    sandbox_set_timer(sandbox, (struct sandbox_timer){counting_clock, 200 * 1000 * 1000});
    const bool done = sandbox_run(sandbox, (struct sandbox_limits){SIZE_MAX, 64 << 20, 8 << 20},
                                  call_program, NULL, &error);
    buf_put_u8(&error, 0);
    assert_int_equal(sandbox_was_aborted(sandbox), !done);
    if (!done) assert_non_null(strstr((const char *)error.at, "more than 200 ms;"));
    sandbox_free(sandbox);
    buf_free(&error);
    return done;
}

static void the_clock_is_read_more_often_as_objects_grow(void **state)
{
    (void)state;
    assert_true(ends_in_time("for i = 1, 10000 do end"));
    assert_false(ends_in_time("while true do pcall(function() while true do end end) end"));
    assert_true(ends_in_time("local s = 'a' for i = 1, 22 do s = s .. s end"));
    assert_false(
        ends_in_time("local s = 'a' for i = 1, 22 do s = s .. s end for i = 1, 10000 do end"));
}

static void a_collection_is_stopped_at_the_time_limit(void **state)
{
    (void)state;
    /* Building the list reads the clock 100 times. Each step of a collection reads it again. */
    assert_true(ends_in_time("local t for i = 1, 2e4 do t = {t} end"));
    assert_false(ends_in_time("local t for i = 1, 2e4 do t = {t} end "
                              "for i = 1, 20 do collect() end"));
    assert_true(ends_in_time("for i = 1, 20 do collect() end"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(work_on_long_values_is_charged_by_length),
        cmocka_unit_test(cheap_work_on_long_values_stays_cheap),
        cmocka_unit_test(a_legacy_merge_stops_at_the_same_step_as_level_3),
        cmocka_unit_test(similar_long_strings_are_distinct_and_found_again),
        cmocka_unit_test(the_clock_is_read_more_often_as_objects_grow),
        cmocka_unit_test(a_collection_is_stopped_at_the_time_limit),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
