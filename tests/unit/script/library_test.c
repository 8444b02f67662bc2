/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the Lua library functions that EVAL scripts have in addition to those of merge
 * functions. */
#include "unit.h"

#include "mem_test_alloc.h"
#include "script/json.h"
#include "script/library.h"
#include "script/sandbox.h"

static const struct sandbox_limits test_limits = {1000 * 1000, 16 << 20, 1 << 20};

struct fixture {
    struct mem mem;
    struct sandbox *sandbox;
    struct buf output; /* The program's result or error message. */
};

static int setup(void **state)
{
    struct fixture *f = test_malloc(sizeof *f);

    f->mem = mem_for_test();
    f->output = buf_new(&f->mem);
    f->sandbox = sandbox_new(&f->mem, false);
    sandbox_add_globals(f->sandbox, library_open_nondeterministic);
    sandbox_add_globals(f->sandbox, cjson_open);
    *state = f;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *f = *state;

    sandbox_free(f->sandbox);
    buf_free(&f->output);
    assert_int_equal(f->mem.used, 0);
    test_free(f);
    return 0;
}

static int call_program(lua_State *L)
{
    struct buf *output = lua_touserdata(L, 1);

    lua_getfield(L, LUA_REGISTRYINDEX, "test");
    lua_call(L, 0, LUA_MULTRET);
    for (int i = 2; i <= lua_gettop(L); i++) {
        lua_getglobal(L, "tostring");
        lua_pushvalue(L, i);
        lua_call(L, 1, 1);
        buf_putf(output, "%s%s", i > 2 ? " " : "", lua_tostring(L, -1));
        lua_pop(L, 1);
    }
    return 0;
}

/* Runs a program and returns its result or error message. All programs of one test share
 * a sandbox. */
static const char *run_program(struct fixture *f, const char *text)
{
    f->output.len = 0;
    assert_true(sandbox_compile(f->sandbox, "test", bytes_of_str(text), &f->output));
    assert_true(sandbox_run(f->sandbox, test_limits, call_program, &f->output, &f->output) ||
                f->output.len > 0);
    buf_put_u8(&f->output, 0);
    return (const char *)f->output.at;
}

#define expect_result(f, text, expected) assert_string_equal(run_program(f, text), expected)

static void expect_abort(struct fixture *f, const char *text, const char *error)
{
    if (strstr(run_program(f, text), error) == NULL) fail_msg("%s", (const char *)f->output.at);
    assert_true(sandbox_was_aborted(f->sandbox));
}

static void cjson_settings_last_for_one_run(void **state)
{
    struct fixture *f = *state;
    expect_result(f, "cjson.encode_number_precision(3) return cjson.encode(1 / 3)", "0.333");
    expect_result(f, "return cjson.encode(1 / 3)", "0.33333333333333");
    expect_result(f, "cjson.decode_max_depth(1) error('x', 0)", "x");
    expect_result(f, "return cjson.decode_max_depth()", "1000");
}

static void a_new_cjson_has_settings_of_its_own(void **state)
{
    struct fixture *f = *state;
    expect_result(f,
                  "cjson.encode_max_depth(5) local c = cjson.new() c.decode_max_depth(7) "
                  "return c.encode_max_depth(), c.decode_max_depth(), cjson.decode_max_depth()",
                  "1000 7 1000");
}

static void sparse_arrays_follow_cjson_settings(void **state)
{
    struct fixture *f = *state;
    expect_result(f, "cjson.encode_sparse_array(true) return cjson.encode({[11] = 1})",
                  "{\"11\":1}");
    expect_result(f, "cjson.encode_sparse_array(true, 3, 0) return cjson.encode({[3] = 1})",
                  "[null,null,1]");
    expect_result(f, "cjson.encode_sparse_array(nil, 2, 0) return cjson.encode({[3] = 1})",
                  "test:1: Cannot serialise table: excessively sparse array");
}

static void cjson_settings_cannot_lift_sandbox_limits(void **state)
{
    struct fixture *f = *state;
    expect_abort(f, "cjson.encode_sparse_array(false, 0) cjson.encode({[2^31 - 1] = 1})",
                 "too many steps");
    expect_result(f, "cjson.encode_max_depth(1e9) local t = {} t[1] = t cjson.encode(t)",
                  "test:1: stack overflow (too many nested tables)");
    expect_result(f, "cjson.decode_max_depth(2^31 - 1) cjson.decode(('['):rep(1e5))",
                  "test:1: stack overflow (too many nested tables)");
    expect_abort(f, "local t = {} while true do t[#t + 1] = cjson.new() end", "not enough memory");
}

static void xpcall_passes_errors_to_its_handler(void **state)
{
    struct fixture *f = *state;
    expect_result(f, "return xpcall(function() return 1, nil, 3 end, error)", "true 1 nil 3");
    expect_result(f, "return xpcall(function() error({}) end, type)", "false table");
    expect_result(f, "return xpcall(error, error)", "false error in error handling");
}

static void xpcall_cannot_catch_or_delay_abort(void **state)
{
    struct fixture *f = *state;
    expect_abort(f, "local function loop() while true do end end xpcall(loop, loop)",
                 "too many steps");
    expect_abort(f, "xpcall(error, function() while true do end end)", "too many steps");
    expect_abort(f, "while true do xpcall(error, error) end", "too many steps");
    expect_abort(f, "local function f() xpcall(f, f) error() end f()", "too many steps");
    expect_abort(f, "xpcall(function() return ('x'):rep(1e4):rep(1e4) end, type)",
                 "not enough memory");
    expect_abort(f, "xpcall(error, function() return ('x'):rep(1e4):rep(1e4) end)",
                 "not enough memory");
}

static void collectgarbage_frees_unreachable_objects(void **state)
{
    struct fixture *f = *state;
    expect_result(f,
                  "local before, s = gcinfo(), ('x'):rep(1e5) "
                  "repeat until collectgarbage('step') collectgarbage() "
                  "local held = collectgarbage('count') - before "
                  "s = nil collectgarbage() return held > 90, gcinfo() - before < 50",
                  "true true");
    expect_result(f,
                  "local t = setmetatable({{}, type}, {__mode = 'v'}) collectgarbage() "
                  "return t[1], t[2]",
                  "nil function");
    expect_abort(f, "while true do pcall(collectgarbage) end", "too many steps");
}

static void globals_are_restored_after_each_run(void **state)
{
    struct fixture *f = *state;
    expect_result(f, "_G.type = nil return type, _G._VERSION", "nil Lua 5.1");
    expect_result(f, "return type(_G.loadstring)", "nil");
}

static void table_maxn_is_charged_per_element(void **state)
{
    struct fixture *f = *state;
    expect_result(f, "return table.maxn({1, [7.5] = 2, ['9'] = 3}), table.maxn({})", "7.5 0");
    expect_abort(f,
                 "local t = {} for i = 1, 1e4 do t[i] = i end "
                 "for i = 1, 100 do table.maxn(t) end",
                 "too many steps");
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(cjson_settings_last_for_one_run),
        TEST(a_new_cjson_has_settings_of_its_own),
        TEST(sparse_arrays_follow_cjson_settings),
        TEST(cjson_settings_cannot_lift_sandbox_limits),
        TEST(xpcall_passes_errors_to_its_handler),
        TEST(xpcall_cannot_catch_or_delay_abort),
        TEST(collectgarbage_frees_unreachable_objects),
        TEST(globals_are_restored_after_each_run),
        TEST(table_maxn_is_charged_per_element),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
