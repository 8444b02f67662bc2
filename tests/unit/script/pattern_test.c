/* SPDX-License-Identifier: Apache-2.0 */
/* Compares the sandbox's Lua pattern matching (src/script/pattern.h) with Lua's original
 * functions. */
#include "unit.h"

#include <lauxlib.h>
#include <lualib.h>
#include <stdio.h>

#include "base/prng.h"
#include "mem_test_alloc.h"
#include "script/merge.h"

/* A program that returns all results of find, match, gmatch and gsub for a text and a
 * pattern, including whether each call fails. */
static const char probe_program[] =
    "local text, pattern = values[1], values[2]\n"
    "local said = {}\n"
    "local function note(...)\n"
    "    for i = 1, select('#', ...) do\n"
    "        said[#said + 1] = tostring((select(i, ...)))\n"
    "    end\n"
    "    said[#said + 1] = ';'\n"
    "end\n"
    "local function try(f, ...)\n"
    "    local all = {pcall(f, ...)}\n"
    "    note(all[1], all[1] and unpack(all, 2, 40))\n"
    "end\n"
    "try(string.find, text, pattern)\n"
    "try(string.find, text, pattern, -3)\n"
    "try(string.find, text, pattern, 2, true)\n"
    "try(string.match, text, pattern, 3)\n"
    "try(function() for a, b in text:gmatch(pattern) do note(a, b) end end)\n"
    "try(string.gsub, text, pattern, '<%0%1>')\n"
    "try(string.gsub, text, pattern, '.', 2)\n"
    "try(string.gsub, text, pattern, {a = 'x', b = false, ab = 7})\n"
    "try(string.gsub, text, pattern, function(a, b) note(a, b) return b end)\n"
    "return table.concat(said, ' ')";

struct fixture {
    struct mem mem;
    struct merge_function *sandboxed;
    lua_State *lua;
    struct buf result, error;
};

static void setup(struct fixture *b)
{
    b->mem = mem_for_test();
    b->result = buf_new(&b->mem);
    b->error = buf_new(&b->mem);
    b->sandboxed = merge_function_new(&b->mem, BYTES_OF(probe_program), false, &b->error);
    assert_non_null(b->sandboxed);
    b->lua = luaL_newstate();
    assert_non_null(b->lua);
    luaL_openlibs(b->lua);
    assert_int_equal(luaL_loadstring(b->lua, probe_program), 0);
}

static void teardown(struct fixture *b)
{
    lua_close(b->lua);
    merge_function_free(b->sandboxed);
    buf_free(&b->result);
    buf_free(&b->error);
    assert_int_equal(b->mem.used, 0);
}

static void expect_same_as_lua(struct fixture *b, const char *text, const char *pattern)
{
    const struct bytes values[] = {bytes_of_str(text), bytes_of_str(pattern)};
    lua_State *L = b->lua;

    b->result.len = b->error.len = 0;
    if (!merge_function_run(b->sandboxed, BYTES_OF(""), values, 2, &b->result, &b->error))
        fail_msg("%.*s", (int)b->error.len, (const char *)b->error.at);
    lua_createtable(L, 2, 0);
    lua_pushstring(L, text);
    lua_rawseti(L, -2, 1);
    lua_pushstring(L, pattern);
    lua_rawseti(L, -2, 2);
    lua_setglobal(L, "values");
    lua_pushvalue(L, 1);
    lua_call(L, 0, 1);
    const char *expected = lua_tostring(L, -1);
    if (!bytes_equal(buf_bytes(&b->result), bytes_of_str(expected)))
        fail_msg("'%s' with '%s'\n  ours %.*s\n  Lua  %s", text, pattern, (int)b->result.len,
                 (const char *)b->result.at, expected);
    lua_settop(L, 1);
}

static void patterns_match_like_original_lua(void **state)
{
    (void)state;
    static const char *const cases[][2] = {
        {"  trim me ", "^%s*(.-)%s*$"},
        {"key = value, x=y", "(%w+)%s*=%s*(%w+)"},
        {"a,b,,c", "([^,]*)"},
        {"f(a(b)c)d)", "%b()"},
        {"THE (quick) fox", "%f[%a]%a+%f[%A]"},
        {"hello hello", "(h%a+) %1"},
        {"abc", "()b()"},
        {"x]y-z^", "[]%-^]"},
        {"x]y-z^", "[^]%-]"},
        {"a.b%c", "[%.%%]"},
        {"\x80\xff\x7f z", "[\x80-\xff]+"},
        {"az09_AZ", "[a-c0-]+"},
        {"a$b$", "$b$"},
        {"^^", "^^"},
        {"abc", "((a)(b))"},
        {"\t\n !~\x1f\x7f\xa0", "(%c*)(%p*)"},
        {"12afAFg", "%x+"},
        {"aaa", "a-a?$"},
        {"abab", ""},
        {"", ".-"},
        {"abc", "(("},
        {"abc", "a)"},
        {"abc", "[a"},
        {"abc", "[%"},
        {"abc", "%"},
        {"abc", "%1"},
        {"abc", "(a%1)"},
        {"abc", "%ba"},
        {"abc", "%fa"},
    };
    struct fixture b;

    setup(&b);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++)
        expect_same_as_lua(&b, cases[i][0], cases[i][1]);
    teardown(&b);
}

static void join_pieces(struct prng *prng, const char *const *pieces, uint32_t n, char *out)
{
    out[0] = 0;
    for (uint64_t left = prng_below(prng, 9); left > 0; left--)
        strcat(out, pieces[prng_below(prng, n)]);
}

static void random_patterns_match_like_original_lua(void **state)
{
    (void)state;
    static const char *const parts[] = {
        "a",      "b",       "c",   ".", "%a", "%A", "%d", "[ab]", "[^a]",
        "[a-c]",  "*",       "+",   "-", "?",  "*",  "-",  "(",    ")",
        "()",     "(a",      ".-)", "^", "$",  "%1", "%2", "%b()", "%bab",
        "%f[%a]", "%f[^ab]", "%",   "[", "]",  " ",  "%s", "[%w]", "%(",
    };
    static const char *const words[] = {"a", "b", "ab", "c", "aa", "(", ")", " ", "1", "-", "ba"};
    struct prng prng = prng_seed(14);
    struct fixture b;
    char text[64], pattern[64];

    setup(&b);
    for (int i = 0; i < 20000; i++) {
        join_pieces(&prng, words, sizeof words / sizeof words[0], text);
        join_pieces(&prng, parts, sizeof parts / sizeof parts[0], pattern);
        expect_same_as_lua(&b, text, pattern);
    }
    teardown(&b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(patterns_match_like_original_lua),
        cmocka_unit_test(random_patterns_match_like_original_lua),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
