/* SPDX-License-Identifier: Apache-2.0 */
/* Tests merge functions, the Lua programs that combine concurrent values under CONFLICT
 * merge (src/script/merge.h). */
#include "unit.h"

#include <stdio.h>

#include "mem_test_alloc.h"
#include "script/merge.h"

enum { VALUES_MAX = 8 };

struct fixture {
    struct mem mem;
    struct buf out, error;
    struct bytes values[VALUES_MAX];
    uint32_t n_values;
};

static int setup(void **state)
{
    struct fixture *f = test_calloc(1, sizeof *f);

    f->mem = mem_for_test();
    f->out = buf_new(&f->mem);
    f->error = buf_new(&f->mem);
    *state = f;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *f = *state;

    buf_free(&f->out);
    buf_free(&f->error);
    assert_int_equal(f->mem.used, 0);
    test_free(f);
    return 0;
}

static struct merge_function *compile_merge(struct fixture *f, const char *program)
{
    f->error.len = 0;
    struct merge_function *m = merge_function_new(&f->mem, bytes_of_str(program), false, &f->error);
    if (m == NULL) fail_msg("%.*s", (int)f->error.len, (const char *)f->error.at);
    return m;
}

static bool run_merge(struct fixture *f, struct merge_function *m)
{
    f->out.len = f->error.len = 0;
    return merge_function_run(m, BYTES_OF("the key"), f->values, f->n_values, &f->out, &f->error);
}

/* Sets the values to merge. `values` lists them, separated by `|`. */
static void set_values(struct fixture *f, const char *values)
{
    f->n_values = 0;
    while (*values != 0) {
        const size_t len = strcspn(values, "|");
        f->values[f->n_values++] = (struct bytes){(const uint8_t *)values, len};
        values += len + (values[len] == '|');
    }
}

static void expect_text(struct buf *b, const char *text)
{
    buf_put_u8(b, 0);
    b->len--;
    assert_string_equal((const char *)b->at, text);
}

static void expect_result(struct fixture *f, const char *program, const char *values,
                          const char *expected)
{
    struct merge_function *m = compile_merge(f, program);

    set_values(f, values);
    for (int i = 0; i < 2; i++) {
        if (!run_merge(f, m)) fail_msg("%.*s", (int)f->error.len, (const char *)f->error.at);
        expect_text(&f->out, expected);
    }
    merge_function_free(m);
}

static void expect_error(struct fixture *f, const char *program, const char *error)
{
    struct merge_function *m = compile_merge(f, program);

    set_values(f, "");
    for (int i = 0; i < 2; i++) {
        assert_false(run_merge(f, m));
        expect_text(&f->error, error);
        assert_int_equal(f->out.len, 0);
    }
    merge_function_free(m);
}

static void expect_refused(struct fixture *f, struct bytes program, const char *error)
{
    f->error.len = 0;
    assert_null(merge_function_new(&f->mem, program, false, &f->error));
    expect_text(&f->error, error);
}

static void merge_returns_result_of_program(void **state)
{
    struct fixture *f = *state;

    expect_result(f, "return math.max(unpack(values))", "9|10|-1", "10");
    expect_result(f, "local n = 0 for _, v in ipairs(values) do n = n + v end return n", "1|2|3.5",
                  "6.5");
    expect_result(f, "return key .. ': ' .. table.concat(values, ' ')", "first|then",
                  "the key: first then");
    expect_result(f, "return #values", "", "0");
    expect_result(f,
                  "local set, all = {}, {}\n"
                  "for _, v in ipairs(values) do for word in v:gmatch('[^,]+') do set[word] = "
                  "true end end\n"
                  "for word in pairs(set) do table.insert(all, word) end\n"
                  "return table.concat(all, ',')",
                  "pear,fig|apple,fig|", "apple,fig,pear");
}

static void merge_values_are_binary_safe(void **state)
{
    struct fixture *f = *state;
    struct merge_function *m = compile_merge(f, "return values[1] .. values[2]");

    f->n_values = 2;
    f->values[0] = BYTES_OF("a\0\r\n");
    f->values[1] = (struct bytes){NULL, 0};
    assert_true(run_merge(f, m));
    assert_true(bytes_equal(buf_bytes(&f->out), f->values[0]));
    merge_function_free(m);
}

static void merge_must_return_string_or_number(void **state)
{
    struct fixture *f = *state;

    expect_result(f, "return 2 ^ 40", "", "1099511627776");
    expect_result(f, "return 0.1 + 0.2, {}", "", "0.3");
    expect_result(f, "return ''", "", "");
    expect_error(f, "", "merge: must return a string or a number, not nil");
    expect_error(f, "return {}", "merge: must return a string or a number, not table");
    expect_error(f, "return true", "merge: must return a string or a number, not boolean");
}

static void errors_name_the_line(void **state)
{
    struct fixture *f = *state;

    expect_refused(f, BYTES_OF("local x\nx = = 1"), "merge:2: unexpected symbol near '='");
    expect_error(f, "local x\nreturn x.y", "merge:2: attempt to index local 'x' (a nil value)");
    expect_error(f, "\nerror('not ours')", "merge:2: not ours");
    expect_error(f, "\n\nreturn ('x'):rep({})",
                 "merge:3: bad argument #1 to 'rep' (number expected, got table)");
    expect_error(f, "error({})", "the script raised a non-string error (table)");
    expect_error(f, "error()", "the script raised a non-string error (nil)");
}

static void bytecode_and_oversized_programs_are_refused(void **state)
{
    struct fixture *f = *state;
    char text[MERGE_TEXT_MAX + 1];

    expect_refused(f, BYTES_OF("\x1bLuaQ"),
                   "merge: Lua bytecode is not accepted; send the source code");
    memset(text, ' ', sizeof text);
    expect_refused(f, (struct bytes){(uint8_t *)text, sizeof text},
                   "merge: script too long: at most 16384 bytes");
    text[MERGE_TEXT_MAX] = 0;
    merge_function_free(compile_merge(f, text));
}

static void runaway_programs_hit_a_limit(void **state)
{
    struct fixture *f = *state;
    static const char steps[] = "merge:1: too many steps", memory[] = "not enough memory";

    expect_error(f, "while true do end", steps);
    expect_error(f, "while true do pcall(function() while true do end end) end", steps);
    expect_error(f, "return ('a'):rep(1e9)", steps);
    expect_error(f, "return (''):rep(1e9)", steps);
    expect_error(f, "return ('a'):rep(1e5):find(('.-'):rep(9) .. 'b')", steps);
    expect_error(f, "return ('a'):rep(1e5):find(('a'):rep(5e4) .. 'b', 1, true)", steps);
    expect_error(f, "local t = {} for i = 1, 1e5 do table.insert(t, 1, i) end", steps);
    expect_error(f, "table.insert({}, -2^31, 1)", steps);
    expect_error(f, "local t = {} for i = 1, 1e5 do t[i] = i % 7 end table.sort(t)", steps);
    expect_error(f, "local s = 'a' while true do s = s .. s end", memory);
    expect_error(f, "while true do pcall(string.rep, ('a'):rep(1e5), 1e5) end", memory);
    expect_error(f, "local t = {} for i = 1, 1e6 do t[i] = {} end", memory);
    expect_error(f, "local function f() return 1 + f() end f()", "merge:1: stack overflow");
    expect_error(f, "local function f() return ('a'):gsub('a', f) end f()", "C stack overflow");
    expect_error(f, "return unpack({}, 0, 2^31 - 1)", "merge:1: too many results to unpack");
    expect_error(f, "return ('a'):rep(100):find(('a?'):rep(100))",
                 "merge:1: pattern has more than 60 repeated items");
}

static const char report_program[] =
    "local s = '' for i = 1, 5000 do s = s .. string.format('%9d\\n', i) end return #s";

static void garbage_counts_only_without_collection(void **state)
{
    struct fixture *f = *state;
    struct merge_function *m = compile_merge(f, report_program);

    expect_result(f, report_program, "", "50000");
    merge_function_set_collection(m, false);
    assert_false(run_merge(f, m));
    expect_text(&f->error, "not enough memory");
    merge_function_free(m);
}

static void a_merge_cannot_observe_a_collection(void **state)
{
    expect_result(*state,
                  "local weak, s = setmetatable({{}}, {__mode = 'v'}), ('x'):rep(1e5) "
                  "for i = 1, 400 do local garbage = s .. i end return type(weak[1])",
                  "", "table");
}

static void making_garbage_costs_steps(void **state)
{
    struct fixture *f = *state;

    expect_error(f, "local s = ('x'):rep(1e3):rep(1e3) for i = 1, 400 do local x = s .. i end",
                 "too many steps");
    /* Each new key rebuilds the full table, and no object becomes garbage. */
    expect_error(f,
                 "local t = {} for i = 1, 4096 do t[-i] = i end "
                 "for i = 4097, 2e4 do t[4096 - i] = nil t[-i] = i end",
                 "too many steps");
}

/* Returns whether a merge that makes `rounds` strings of 10 KB succeeds. */
static bool merge_rounds(struct fixture *f, struct merge_function *m, int rounds)
{
    char text[16];

    snprintf(text, sizeof text, "%d", rounds);
    set_values(f, text);
    return run_merge(f, m);
}

/* The last round that succeeds is part of the protocol between replicas. The number without
 * collection was measured with 0.4.0. */
static void replicas_stop_a_merge_at_the_same_round(void **state)
{
    static const char program[] = "local s, t = ('x'):rep(1e4), {} for i = 1, values[1] do "
                                  "t[{}] = i t[i % 50] = s .. i end return 1";
    static const int rounds_max[] = {1627, 13027};
    struct fixture *f = *state;

    for (int collects = 0; collects < 2; collects++) {
        struct merge_function *a = compile_merge(f, program), *b = compile_merge(f, program);
        merge_function_set_collection(a, collects);
        merge_function_set_collection(b, collects);
        assert_true(merge_rounds(f, a, rounds_max[collects]));
        assert_false(merge_rounds(f, a, rounds_max[collects] + 1));
        assert_false(merge_rounds(f, b, rounds_max[collects] + 1));
        assert_true(merge_rounds(f, b, rounds_max[collects]));
        merge_function_free(a);
        merge_function_free(b);
    }
}

static void input_values_do_not_count_against_memory_limit(void **state)
{
    struct fixture *f = *state;
    struct merge_function *m = compile_merge(
        f, "return #values[1] > #values[2] and values[1] or values[2]");
    const size_t len = 2 * MERGE_BYTES_MAX;
    uint8_t *large = test_calloc(1, len);

    f->n_values = 2;
    f->values[0] = BYTES_OF("small");
    f->values[1] = (struct bytes){large, len};
    assert_true(run_merge(f, m));
    assert_int_equal(f->out.len, len);
    merge_function_free(m);
    test_free(large);
}

static void unsafe_and_nondeterministic_functions_are_absent(void **state)
{
    struct fixture *f = *state;
    static const char *const names[] = {
        "os",
        "io",
        "package",
        "debug",
        "coroutine",
        "require",
        "module",
        "dofile",
        "loadfile",
        "load",
        "loadstring",
        "print",
        "newproxy",
        "collectgarbage",
        "gcinfo",
        "getfenv",
        "setfenv",
        "next",
        "xpcall",
        "_G",
        "string.dump",
        "math.random",
        "math.randomseed",
        "math.sin",
        "table.foreach",
        "('').dump",
        "getmetatable('').__index.dump",
    };
    char program[100];

    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        snprintf(program, sizeof program, "return type(%s)", names[i]);
        expect_result(f, program, "", "nil");
    }
}

static void no_state_persists_between_runs(void **state)
{
    struct fixture *f = *state;

    expect_result(f,
                  "count = (count or 0) + 1\n"
                  "string.count = (string.count or 0) + 1\n"
                  "getmetatable('').count = (getmetatable('').count or 0) + 1\n"
                  "local all = count + string.count + getmetatable('').count\n"
                  "string, table, pairs = nil\n"
                  "return all",
                  "", "3");
}

static void memory_addresses_are_not_observable(void **state)
{
    struct fixture *f = *state;

    expect_result(f, "return tostring({}) .. tostring(error) .. tostring(nil) .. tostring(true)",
                  "", "tablefunctionniltrue");
    expect_result(f, "return tostring(setmetatable({}, {__tostring = function() return 'x' end}))",
                  "", "x");
    expect_error(f, "return ('%s'):format({})",
                 "merge:1: bad argument #1 to 'format' (string expected, got table)");
    expect_error(f, "for k in pairs({x = 1, [{}] = 1}) do return k end",
                 "merge:1: a table as a key has no order");
    expect_error(f, "for k in pairs({[error] = 1}) do return 1 end",
                 "merge:1: a function as a key has no order");
}

static void pairs_iterates_in_key_order(void **state)
{
    struct fixture *f = *state;

    expect_result(f,
                  "local t, all = {[true] = 1, [false] = 1, b = 1, a = 1, [-1] = 1, [2.5] = 1, "
                  "1, 1, 1}, ''\n"
                  "for k in pairs(t) do\n"
                  "    all = all .. tostring(k) .. ' '\n"
                  "    t[k], t[3] = nil\n"
                  "end\n"
                  "return all .. tostring(pairs(t)())",
                  "", "false true -1 1 2 2.5 a b nil");
}

/* A program that makes heavy use of tables and memory. The result includes the order of
 * table iteration. */
static const char table_heavy_program[] =
    "local t, seen = {}, {}\n"
    "for i = 1, 500 do\n"
    "    local s = tostring(i * 7919 % 1009)\n"
    "    t[s], t[i * 31 % 97] = i, {s}\n"
    "    seen[t[i * 31 % 97]] = s\n"
    "    if i % 3 == 0 then t[tostring(i)] = nil end\n"
    "end\n"
    "local all = {#t}\n"
    "for k, v in pairs(t) do all[#all + 1] = tostring(k) .. (seen[v] or v) end\n"
    "return table.concat(all, values[1]:lower())\n";

static void sites_with_same_values_get_same_result(void **state)
{
    struct fixture *f = *state;
    struct buf first = buf_new(&f->mem);

    for (int site = 0; site < 5; site++) {
        /* An extra allocation gives each sandbox different memory addresses. */
        void *other = mem_alloc(&f->mem, 1 + 1000 * (size_t)site);
        struct merge_function *m = compile_merge(f, table_heavy_program);
        for (int i = 0; i < site; i++) {
            /* The program fails if there are no values. */
            set_values(f, i % 2 == 0 ? "" : "some other text");
            assert_int_equal(run_merge(f, m), i % 2);
        }
        set_values(f, ",|second");
        assert_true(run_merge(f, m));
        if (site == 0) buf_put(&first, f->out.at, f->out.len);
        assert_true(bytes_equal(buf_bytes(&f->out), buf_bytes(&first)));
        merge_function_free(m);
        mem_free(&f->mem, other, 1 + 1000 * (size_t)site);
    }
    buf_free(&first);
}

#define CASE(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        CASE(merge_returns_result_of_program),
        CASE(merge_values_are_binary_safe),
        CASE(merge_must_return_string_or_number),
        CASE(errors_name_the_line),
        CASE(bytecode_and_oversized_programs_are_refused),
        CASE(runaway_programs_hit_a_limit),
        CASE(garbage_counts_only_without_collection),
        CASE(a_merge_cannot_observe_a_collection),
        CASE(making_garbage_costs_steps),
        CASE(replicas_stop_a_merge_at_the_same_round),
        CASE(input_values_do_not_count_against_memory_limit),
        CASE(unsafe_and_nondeterministic_functions_are_absent),
        CASE(no_state_persists_between_runs),
        CASE(memory_addresses_are_not_observable),
        CASE(pairs_iterates_in_key_order),
        CASE(sites_with_same_values_get_same_result),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
