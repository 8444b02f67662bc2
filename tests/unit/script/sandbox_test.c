/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the Lua sandbox (src/script/sandbox.h): allocation failures, the limits on steps
 * and memory, and loading programs. */
#include "unit.h"

#include "mem_test_alloc.h"
#include "script/sandbox.h"

static const struct sandbox_limits wide = {1000 * 1000, 16 << 20};

struct fixture {
    struct mem mem;
    struct sandbox *sandbox;
    struct buf why;
};

static void begin(struct fixture *f, const char *text)
{
    f->mem = mem_for_test();
    f->why = buf_new(&f->mem);
    f->sandbox = sandbox_new(&f->mem);
    if (!sandbox_compile(f->sandbox, "test", bytes_of_str(text), &f->why))
        fail_msg("%.*s", (int)f->why.len, (const char *)f->why.at);
}

static void end(struct fixture *f)
{
    sandbox_free(f->sandbox);
    buf_free(&f->why);
    assert_int_equal(f->mem.used, 0);
}

static int call(lua_State *L)
{
    lua_Number *answer = lua_touserdata(L, 1);

    lua_getfield(L, LUA_REGISTRYINDEX, "test");
    lua_call(L, 0, 1);
    *answer = lua_tonumber(L, -1);
    return 0;
}

static bool run(struct fixture *f, struct sandbox_limits bound, lua_Number *answer)
{
    f->why.len = 0;
    return sandbox_run(f->sandbox, bound, call, answer, &f->why);
}

static bool why_ends_with(const struct fixture *f, const char *text)
{
    const size_t len = strlen(text);

    return f->why.len >= len && memcmp(f->why.at + f->why.len - len, text, len) == 0;
}

static const char all_kinds_of_things[] =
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

static void any_allocation_may_fail(void **state)
{
    (void)state;
    struct fixture f;
    lua_Number answer = 0;
    size_t bytes = 0;

    begin(&f, all_kinds_of_things);
    while (!run(&f, (struct sandbox_limits){wide.steps, bytes}, &answer)) {
        assert_true(why_ends_with(&f, "not enough memory"));
        bytes += 8;
    }
    assert_true(answer == 100 + 32 + 71 + 2);
    assert_in_range(bytes, 10000, 100000);
    end(&f);
}

static void steps_are_counted(void **state)
{
    (void)state;
    struct fixture f;
    lua_Number answer = 0;
    size_t steps = 0;

    begin(&f, "local n = 0 for i = 1, 20000 do n = n + i end return n");
    while (!run(&f, (struct sandbox_limits){steps, wide.bytes}, &answer)) {
        assert_true(why_ends_with(&f, "too many steps"));
        steps += 1000;
    }
    assert_true(answer == 200010000);
    /* Each loop iteration takes two instructions. */
    assert_in_range(steps, 40000, 42000);
    end(&f);
}

static int call_both(lua_State *L)
{
    lua_Number *answer = lua_touserdata(L, 1);

    lua_getfield(L, LUA_REGISTRYINDEX, "other");
    lua_call(L, 0, 1);
    lua_getfield(L, LUA_REGISTRYINDEX, "test");
    lua_call(L, 0, 1);
    *answer = lua_tonumber(L, -1) + lua_tonumber(L, -2);
    return 0;
}

static void programs_are_added_to_those_there(void **state)
{
    (void)state;
    struct fixture f;
    lua_Number answer = 0;

    begin(&f, "return 1");
    assert_true(run(&f, wide, &answer));
    assert_false(sandbox_compile(f.sandbox, "test", BYTES_OF("return return"), &f.why));
    assert_true(sandbox_compile(f.sandbox, "other", BYTES_OF("return 10"), &f.why));
    assert_true(sandbox_run(f.sandbox, wide, call_both, &answer, &f.why));
    assert_true(answer == 11);
    end(&f);
}

static void a_text_that_takes_too_long_to_compile_is_refused(void **state)
{
    (void)state;
    struct fixture f;

    begin(&f, "return 1");
    struct buf text = buf_new(&f.mem);
    buf_putf(&text, "local floor return floor");
    for (int i = 0; i < 8192; i++)
        buf_putf(&text, " or floor");
    assert_true(sandbox_compile(f.sandbox, "most", buf_bytes(&text), &f.why));
    buf_putf(&text, " or(1)");
    assert_false(sandbox_compile(f.sandbox, "more", buf_bytes(&text), &f.why));
    buf_put_u8(&f.why, 0);
    assert_non_null(strstr((const char *)f.why.at, "at most 8192"));
    buf_free(&text);
    end(&f);
}

/* Lua raises "error in error handling" for a stack overflow during an overflow, and
 * allocates that text outside any protected call. This must be safe even with the
 * smallest memory limit that reaches the error. */
static void an_overflow_within_an_overflow_is_an_error(void **state)
{
    (void)state;
    struct fixture f;
    lua_Number answer = 0;
    size_t least = 0, most = 64 << 20;

    begin(&f, "local function endless() return 1 + endless() end\n"
              "local function deep(n)\n"
              "    if n > 0 then local more = deep(n - 1) return more end\n"
              "    pcall(endless)\n"
              "    return endless()\n"
              "end\n"
              "pcall(endless)\n"
              "deep(19995)\n");
    while (most - least > 1) {
        const size_t bytes = (least + most) / 2;
        assert_false(run(&f, (struct sandbox_limits){wide.steps, bytes}, &answer));
        if (why_ends_with(&f, "not enough memory"))
            least = bytes;
        else
            most = bytes;
    }
    assert_false(run(&f, (struct sandbox_limits){wide.steps, most}, &answer));
    assert_true(why_ends_with(&f, "error in error handling"));
    end(&f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(any_allocation_may_fail),
        cmocka_unit_test(steps_are_counted),
        cmocka_unit_test(programs_are_added_to_those_there),
        cmocka_unit_test(a_text_that_takes_too_long_to_compile_is_refused),
        cmocka_unit_test(an_overflow_within_an_overflow_is_an_error),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
