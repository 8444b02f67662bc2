/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the steps that each kind of work costs, the time limit, and the hashing of long strings. */
#include "unit.h"

#include <stdio.h>

#include "mem_test_alloc.h"
#include "script/merge.h"
#include "script/sandbox.h"

enum { PROGRAM_MAX = 1000 };

/* Runs a merge function.  Returns whether it succeeded; if not, it must have run out of steps. */
static bool succeeds(bool legacy, const char *program)
{
    struct mem mem = mem_for_test();
    struct buf out = buf_new(&mem), why = buf_new(&mem);
    struct merge_function *m = (legacy ? merge_function_new_legacy
                                       : merge_function_new)(&mem, bytes_of_str(program), &why);

    assert_non_null(m);
    const bool done = merge_function_run(m, BYTES_OF("key"), NULL, 0, &out, &why);
    buf_put_u8(&why, 0);
    if (!done && strstr((const char *)why.at, "too many steps") == NULL)
        fail_msg("%s: %s", program, (const char *)why.at);
    merge_function_free(m);
    buf_free(&out);
    buf_free(&why);
    return done;
}

static bool loop_succeeds(bool legacy, const char *setup, const char *body, int rounds)
{
    char program[PROGRAM_MAX];

    snprintf(program, sizeof program, "%s for i = 1, %d do %s end return 1", setup, rounds, body);
    return succeeds(legacy, program);
}

#define TEXTS "local s = ('a'):rep(1e3):rep(100) local r, x = s .. 'b' "
#define DIGITS "local s, x = ('0'):rep(1e3):rep(100) .. 1 "
#define LIST "local t = {} for i = 1, 7000 do t[i] = '' end "

static void work_on_long_values_counts_by_their_length(void **state)
{
    static const char *const loops[][2] = {
        {TEXTS, "s:upper()"},
        {TEXTS, "s:lower()"},
        {TEXTS, "s:reverse()"},
        {TEXTS, "s:sub(2)"},
        {TEXTS, "s:rep(2)"},
        {TEXTS, "s:byte(1, 7000)"},
        {TEXTS, "s:format()"},
        {TEXTS, "x = ('%s'):format(s)"},
        {TEXTS, "(''):find(s)"},
        {TEXTS "s = ('%0'):rep(1e4)", "(''):gsub('', s)"},
        {TEXTS, "x = s .. 'c'"},
        {TEXTS, "x = s < r"},
        {TEXTS, "x = s >= r"},
        {TEXTS, "pcall(function() error(s) end)"},
        {DIGITS, "x = s + 1"},
        {DIGITS, "x = 2 ^ s"},
        {DIGITS, "x = -s"},
        {DIGITS, "for j = 2, s do end"},
        {DIGITS, "tonumber(s)"},
        {DIGITS, "math.floor(s)"},
        {DIGITS, "select(s, 1)"},
        {DIGITS, "('a'):sub(s)"},
        {DIGITS, "('a'):find('a', s)"},
        {LIST, "table.concat(t)"},
        {LIST, "unpack(t)"},
        {"local t = {} for i = 1, 100 do t[i] = {} end", "table.sort(t, rawget)"},
    };
    (void)state;

    for (size_t i = 0; i < sizeof loops / sizeof *loops; i++)
        if (!loop_succeeds(false, loops[i][0], loops[i][1], 2) ||
            loop_succeeds(false, loops[i][0], loops[i][1], 5000))
            fail_msg("%s", loops[i][1]);
}

static void cheap_work_stays_cheap_beside_long_values(void **state)
{
    (void)state;
    assert_true(loop_succeeds(false, TEXTS, "for _ in pairs({a = i}) do end", 5000));
    assert_true(loop_succeeds(false, TEXTS, "x = s:sub(i, i + 9) < r", 20000));
    assert_true(loop_succeeds(false, TEXTS, "x = s == r or tonumber(r:len())", 20000));
}

/* The numbers of rounds were measured with the last build of feature level 3. */
static void a_legacy_merge_stops_at_the_same_step_as_level_3(void **state)
{
    static const struct {
        const char *setup, *body;
        int most_rounds;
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
        const int most = loops[i].most_rounds;
        assert_true(loop_succeeds(true, loops[i].setup, loops[i].body, most));
        assert_false(loop_succeeds(true, loops[i].setup, loops[i].body, most + 1));
    }
}

/* The string table is resized several times while these strings are created. */
static void similar_long_strings_are_distinct_and_found_again(void **state)
{
    (void)state;
    assert_true(succeeds(false,
                         "local t, pad = {}, ('x'):rep(100) "
                         "for i = 1, 10000 do t[pad .. i .. pad] = i end "
                         "for i = 1, 10000 do assert(t[pad .. i .. pad] == i) end "
                         "assert(('x'):rep(32) == 'xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx') return 1"));
}

static uint64_t clock_reads;

static uint64_t counting_clock(void)
{
    return ++clock_reads * 1000 * 1000; /* Each read advances the clock by 1 ms. */
}

static int call_program(lua_State *L)
{
    lua_getfield(L, LUA_REGISTRYINDEX, "test");
    lua_call(L, 0, 0);
    return 0;
}

/* Returns whether the program ends before the clock has been read 200 times. */
static bool ends_in_time(const char *program)
{
    struct mem mem = mem_for_test();
    struct buf why = buf_new(&mem);
    struct sandbox *sandbox = sandbox_new(&mem);

    assert_true(sandbox_compile(sandbox, "test", bytes_of_str(program), &why));
    sandbox_set_timer(sandbox, (struct sandbox_timer){counting_clock, 200 * 1000 * 1000});
    const bool done = sandbox_run(sandbox, (struct sandbox_limits){SIZE_MAX, 64 << 20},
                                  call_program, NULL, &why);
    buf_put_u8(&why, 0);
    assert_int_equal(sandbox_was_aborted(sandbox), !done);
    if (!done) assert_non_null(strstr((const char *)why.at, "more than 200 ms;"));
    sandbox_free(sandbox);
    buf_free(&why);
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

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(work_on_long_values_counts_by_their_length),
        cmocka_unit_test(cheap_work_stays_cheap_beside_long_values),
        cmocka_unit_test(a_legacy_merge_stops_at_the_same_step_as_level_3),
        cmocka_unit_test(similar_long_strings_are_distinct_and_found_again),
        cmocka_unit_test(the_clock_is_read_more_often_as_objects_grow),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
