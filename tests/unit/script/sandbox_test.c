/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the Lua sandbox (src/script/sandbox.h): allocation failures, the limits on steps
 * and memory, and loading programs. */
#include "unit.h"

#include "mem_test_alloc.h"
#include "script/sandbox.h"

static const struct sandbox_limits high_limits = {1000 * 1000, 16 << 20, 0};

struct fixture {
    struct mem mem;
    struct sandbox *sandbox;
    struct buf error;
};

static void setup(struct fixture *f, const char *text)
{
    f->mem = mem_for_test();
    f->error = buf_new(&f->mem);
    f->sandbox = sandbox_new(&f->mem, false);
    if (!sandbox_compile(f->sandbox, "test", bytes_of_str(text), &f->error))
        fail_msg("%.*s", (int)f->error.len, (const char *)f->error.at);
}

static void teardown(struct fixture *f)
{
    sandbox_free(f->sandbox);
    buf_free(&f->error);
    assert_int_equal(f->mem.used, 0);
}

static int call_program(lua_State *L)
{
    lua_Number *result = lua_touserdata(L, 1);

    lua_getfield(L, LUA_REGISTRYINDEX, "test");
    lua_call(L, 0, 1);
    *result = lua_tonumber(L, -1);
    return 0;
}

static bool run_program(struct fixture *f, struct sandbox_limits limits, lua_Number *result)
{
    f->error.len = 0;
    return sandbox_run(f->sandbox, limits, call_program, result, &f->error);
}

static bool error_ends_with(const struct fixture *f, const char *text)
{
    const size_t len = strlen(text);

    return f->error.len >= len && memcmp(f->error.at + f->error.len - len, text, len) == 0;
}

static const char allocating_program[] =
    "local function deep(n) if n == 0 then return 0 end return 1 + deep(n - 1) end\n"
    "local set, size = {}, 0\n"
    "for word in ('a b c d e f g h'):gmatch('%a') do set[word] = word .. word end\n"
    "for k, v in pairs(set) do\n"
    "    size = size + #v:gsub('%a', function(c) return c .. k end)\n"
    "end\n"
    "local caught, why = pcall(error, 'no')\n"
    "local t = {}\n"
    "for i = 1, 40 do t[i] = tostring(41 - i) end\n"
    "table.sort(t, function(a, b) return a + 0 < b + 0 end)\n"
    "return deep(100) + size + #table.concat(t) + (caught and 1000 or #why)\n";

static void every_allocation_failure_is_a_clean_error(void **state)
{
    (void)state;
    struct fixture f;
    lua_Number result = 0;
    size_t bytes = 0;

    setup(&f, allocating_program);
    while (!run_program(&f, (struct sandbox_limits){high_limits.steps, bytes, 0}, &result)) {
        assert_true(error_ends_with(&f, "not enough memory"));
        bytes += 8;
    }
    assert_true(result == 100 + 32 + 71 + 2);
    assert_in_range(bytes, 10000, 100000);
    teardown(&f);
}

static void a_collection_at_any_point_keeps_the_result(void **state)
{
    (void)state;
    struct fixture f;

    setup(&f, allocating_program);
    const size_t used = f.mem.used;
    for (size_t bytes = 1; bytes < 40000; bytes += 16) {
        lua_Number result = 0;
        assert_true(run_program(&f, (struct sandbox_limits){SIZE_MAX, 1 << 20, bytes}, &result));
        assert_true(result == 100 + 32 + 71 + 2);
        assert_int_equal(f.mem.used, used);
        if (!run_program(&f, (struct sandbox_limits){SIZE_MAX, bytes, bytes}, &result))
            assert_true(error_ends_with(&f, "not enough memory"));
        assert_true(result == 100 + 32 + 71 + 2);
        buf_free(&f.error);
    }
    teardown(&f);
}

static size_t peak_bytes;

static int record_peak(lua_State *L)
{
    const struct mem *mem = lua_touserdata(L, lua_upvalueindex(1));

    if (mem->used > peak_bytes) peak_bytes = mem->used;
    return 0;
}

static int call_program_with_probe(lua_State *L)
{
    lua_pushcclosure(L, record_peak, 1);
    lua_setglobal(L, "probe");
    lua_getfield(L, LUA_REGISTRYINDEX, "test");
    lua_call(L, 0, 0);
    return 0;
}

/* Runs a program with a memory limit of 2 MB. Returns the most memory that the sandbox had taken
 * from the server at a call of probe(). */
static size_t peak_memory(const char *program, bool succeeds)
{
    const struct sandbox_limits limits = {SIZE_MAX, 2 << 20, 1 << 20};
    struct fixture f;

    setup(&f, program);
    peak_bytes = 0;
    assert_int_equal(sandbox_run(f.sandbox, limits, call_program_with_probe, &f.mem, &f.error),
                     succeeds);
    assert_true(succeeds || error_ends_with(&f, "not enough memory"));
    teardown(&f);
    return peak_bytes;
}

static void collected_memory_is_reused(void **state)
{
    (void)state;
    assert_in_range(peak_memory("for i = 1, 2e5 do local t = {i} probe() end", true), 1, 2 << 20);
    assert_in_range(
        peak_memory("local s = '' for i = 1, 3e3 do s = s .. '0123456789' probe() end", true), 1,
        2 << 20);
    /* Each round leaves 1 MB of free blocks that the later rounds cannot use. */
    assert_in_range(peak_memory("for n = 8, 216, 16 do local t, s = {}, ('x'):rep(n) "
                                "for i = 1, 1.2e6 / (n + 70) do t[i] = s .. i probe() end end",
                                false),
                    1, 10 << 20);
}

static void memory_that_is_held_reaches_the_limit(void **state)
{
    (void)state;
    peak_memory("local t = {} for i = 1, 19 do t[i] = ('x'):rep(1e5) .. i end", true);
    peak_memory("local t = {} for i = 1, 23 do t[i] = ('x'):rep(1e5) .. i end", false);
    peak_memory("local a, b, c = {}, {}, {} for i = 1, 6e4 do a[i], b[i], c[i] = i, i, i end "
                "a, b, c = nil",
                false);
    peak_memory("pcall(function() local t while true do t = {t} end end)", false);
}

static void step_limit_counts_lua_instructions(void **state)
{
    (void)state;
    struct fixture f;
    lua_Number result = 0;
    size_t steps = 0;

    setup(&f, "local n = 0 for i = 1, 20000 do n = n + i end return n");
    while (!run_program(&f, (struct sandbox_limits){steps, high_limits.bytes, 0}, &result)) {
        assert_true(error_ends_with(&f, "too many steps"));
        steps += 1000;
    }
    assert_true(result == 200010000);
    /* Each loop iteration takes two instructions. */
    assert_in_range(steps, 40000, 42000);
    teardown(&f);
}

static int call_both_programs(lua_State *L)
{
    lua_Number *result = lua_touserdata(L, 1);

    lua_getfield(L, LUA_REGISTRYINDEX, "other");
    lua_call(L, 0, 1);
    lua_getfield(L, LUA_REGISTRYINDEX, "test");
    lua_call(L, 0, 1);
    *result = lua_tonumber(L, -1) + lua_tonumber(L, -2);
    return 0;
}

static void compile_adds_program_and_keeps_earlier_ones(void **state)
{
    (void)state;
    struct fixture f;
    lua_Number result = 0;

    setup(&f, "return 1");
    assert_true(run_program(&f, high_limits, &result));
    assert_false(sandbox_compile(f.sandbox, "test", BYTES_OF("return return"), &f.error));
    assert_true(sandbox_compile(f.sandbox, "other", BYTES_OF("return 10"), &f.error));
    assert_true(sandbox_run(f.sandbox, high_limits, call_both_programs, &result, &f.error));
    assert_true(result == 11);
    teardown(&f);
}

static void program_too_slow_to_compile_is_refused(void **state)
{
    (void)state;
    struct fixture f;

    setup(&f, "return 1");
    struct buf text = buf_new(&f.mem);
    buf_putf(&text, "local floor return floor");
    for (int i = 0; i < 8192; i++)
        buf_putf(&text, " or floor");
    assert_true(sandbox_compile(f.sandbox, "most", buf_bytes(&text), &f.error));
    buf_putf(&text, " or(1)");
    assert_false(sandbox_compile(f.sandbox, "more", buf_bytes(&text), &f.error));
    buf_put_u8(&f.error, 0);
    assert_non_null(strstr((const char *)f.error.at, "at most 8192"));
    buf_free(&text);
    teardown(&f);
}

/* Lua raises "error in error handling" for a stack overflow during an overflow, and
 * allocates that text outside any protected call. This must be safe even with the
 * smallest memory limit that reaches the error. */
static void an_overflow_within_an_overflow_is_an_error(void **state)
{
    (void)state;
    struct fixture f;
    lua_Number result = 0;
    size_t low = 0, high = 64 << 20;

    setup(&f, "local function endless() return 1 + endless() end\n"
              "local function deep(n)\n"
              "    if n > 0 then local more = deep(n - 1) return more end\n"
              "    pcall(endless)\n"
              "    return endless()\n"
              "end\n"
              "pcall(endless)\n"
              "deep(19995)\n");
    while (high - low > 1) {
        const size_t bytes = (low + high) / 2;
        assert_false(
            run_program(&f, (struct sandbox_limits){high_limits.steps, bytes, 0}, &result));
        if (error_ends_with(&f, "not enough memory"))
            low = bytes;
        else
            high = bytes;
    }
    assert_false(run_program(&f, (struct sandbox_limits){high_limits.steps, high, 0}, &result));
    assert_true(error_ends_with(&f, "error in error handling"));
    teardown(&f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_allocation_failure_is_a_clean_error),
        cmocka_unit_test(a_collection_at_any_point_keeps_the_result),
        cmocka_unit_test(collected_memory_is_reused),
        cmocka_unit_test(memory_that_is_held_reaches_the_limit),
        cmocka_unit_test(step_limit_counts_lua_instructions),
        cmocka_unit_test(compile_adds_program_and_keeps_earlier_ones),
        cmocka_unit_test(program_too_slow_to_compile_is_refused),
        cmocka_unit_test(an_overflow_within_an_overflow_is_an_error),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
