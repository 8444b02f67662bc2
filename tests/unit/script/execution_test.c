/* SPDX-License-Identifier: Apache-2.0 */
/* Tests scripts that are suspended, abandoned and killed on coroutines. */
#include "script/execution.h"

#include <stdlib.h>

#include "base/coroutine.h"
#include "data/command.h"

#include "mem_test_alloc.h"
#include "unit.h"

/* Uses the hook, the collector, large blocks and the library. The first line detects leftovers. */
#define MIXED_SCRIPT                                                                               \
    "if string.mark then return 0 end string.mark = 1 "                                            \
    "local t = {} for i = 1, 300 do t[i] = ('%40d'):format(i * 7919 % 1009) end table.sort(t) "    \
    "local s = table.concat(t):rep(30) collectgarbage() "                                          \
    "return #cmsgpack.unpack(cmsgpack.pack(cjson.decode(cjson.encode(t)))) + #s"
#define LARGE_SCRIPT "local s = ('x'):rep(1e4):rep(500) while true do end"

enum { MIXED_RESULT = 300 + 300 * 40 * 30, STEP_WORK = 20000 };

struct fixture {
    struct mem mem;
    struct script_cache *scripts;
};

struct job {
    struct script_cache *scripts;
    struct coroutine *coroutine;
    const char *text;
    lua_Integer result; /* -1 if the script has failed. */
};

static int set_up(void **state)
{
    struct fixture *f = *state = malloc(sizeof *f);

    f->mem = mem_for_test();
    f->scripts = command_new_script_cache(&f->mem);
    return 0;
}

static int tear_down(void **state)
{
    struct fixture *f = *state;

    assert_int_equal(f->scripts->n_large_executions, 0);
    script_cache_free(f->scripts);
    assert_int_equal(f->mem.used, 0);
    free(f);
    return 0;
}

static int call_script(lua_State *L)
{
    struct job *j = lua_touserdata(L, 1);

    lua_getfield(L, LUA_REGISTRYINDEX, SCRIPT_NAME);
    lua_call(L, 0, 1);
    j->result = lua_tointeger(L, -1);
    return 0;
}

static void run_job(void *arg)
{
    const struct sandbox_limits limits = {SIZE_MAX, SCRIPT_BYTES_MAX, SCRIPT_BYTES_MAX};
    struct job *j = arg;
    struct buf why = buf_new(mem_temporary(j->scripts->mem));
    struct script_execution e = {0};

    script_execution_await_start(j->scripts);
    struct script *script = script_cache_add(j->scripts, bytes_of_str(j->text), &why);
    script_execution_begin(&e, j->scripts, script_get_sandbox(j->scripts, script));
    if (!sandbox_run(e.sandbox, limits, call_script, j, &why)) j->result = -1;
    script_execution_end(&e);
    buf_free(&why);
}

static void start_job(struct job *j, struct fixture *f, const char *text)
{
    *j = (struct job){f->scripts, coroutine_new(&f->mem), text, 0};
    coroutine_start(j->coroutine, run_job, j);
}

static lua_Integer finish_job(struct job *j)
{
    while (!coroutine_resume(j->coroutine, STEP_WORK))
        continue;
    coroutine_free(j->coroutine);
    return j->result;
}

static lua_Integer run_in_one_piece(struct fixture *f, const char *text)
{
    struct job j = {.scripts = f->scripts, .text = text};

    run_job(&j);
    return j.result;
}

static void run_rounds(struct job *jobs, uint32_t n_jobs, uint32_t n_rounds)
{
    for (uint32_t i = 0; i < n_jobs * n_rounds; i++)
        assert_false(coroutine_resume(jobs[i % n_jobs].coroutine, STEP_WORK));
}

static void a_script_can_be_abandoned_at_every_suspension(void **state)
{
    struct fixture *f = *state;
    uint32_t n_steps = 0;
    struct job j;

    assert_int_equal(run_in_one_piece(f, MIXED_SCRIPT), MIXED_RESULT);
    const size_t used = f->mem.used;
    for (bool has_ended = false; !has_ended; n_steps++) {
        start_job(&j, f, MIXED_SCRIPT);
        for (uint32_t i = 0; i <= n_steps && !has_ended; i++)
            has_ended = coroutine_resume(j.coroutine, 1000);
        coroutine_free(j.coroutine);
        assert_int_equal(f->mem.used, used);
        assert_int_equal(run_in_one_piece(f, MIXED_SCRIPT), MIXED_RESULT);
    }
    assert_int_equal(j.result, MIXED_RESULT);
    assert_true(n_steps > 30);
}

static void a_suspended_script_survives_other_runs_and_a_flush(void **state)
{
    struct fixture *f = *state;
    struct job j;

    start_job(&j, f, MIXED_SCRIPT);
    for (uint32_t i = 0; !coroutine_resume(j.coroutine, 5000); i++) {
        assert_int_equal(run_in_one_piece(f, MIXED_SCRIPT), MIXED_RESULT);
        if (i % 2 == 1) script_cache_clear(f->scripts);
    }
    coroutine_free(j.coroutine);
    assert_int_equal(j.result, MIXED_RESULT);
}

static void strings_stay_unique_while_their_table_grows(void **state)
{
    struct job j;

    start_job(&j, *state,
              "local t, n = {}, 0 for i = 1, 70000 do t['s' .. i] = i end collectgarbage() "
              "for i = 1, 70000 do if t['s' .. i] == i then n = n + 1 end end return n");
    assert_int_equal(finish_job(&j), 70000);
}

static void pcall_cannot_catch_a_kill(void **state)
{
    struct fixture *f = *state;
    struct job j;

    start_job(&j, f, "while true do pcall(function() while true do end end) end");
    run_rounds(&j, 1, 5);
    assert_false(script_executions_kill(f->scripts, true));
    assert_true(script_executions_kill(f->scripts, false));
    assert_int_equal(finish_job(&j), -1);
    assert_false(script_executions_kill(f->scripts, false));
}

static uint64_t clock_ns;

static uint64_t read_test_clock(void)
{
    return clock_ns += 20 * 1000;
}

static void the_time_limit_counts_only_the_steps(void **state)
{
    struct fixture *f = *state;
    struct job j;

    f->scripts->run_time_ns = read_test_clock;
    start_job(&j, f, MIXED_SCRIPT);
    while (!coroutine_resume(j.coroutine, 1000))
        clock_ns += NS_PER_SEC;
    assert_int_equal(j.result, MIXED_RESULT);
    coroutine_free(j.coroutine);

    /* No work limit ends these steps, so only the clock does. */
    uint32_t n_steps = 0;
    start_job(&j, f, "while true do end");
    for (; !coroutine_resume(j.coroutine, INT64_MAX); n_steps++)
        clock_ns += NS_PER_SEC;
    assert_int_equal(j.result, -1);
    assert_in_range(n_steps, 50, 80);
    coroutine_free(j.coroutine);
}

static void the_number_of_executions_is_limited(void **state)
{
    struct fixture *f = *state;
    struct job jobs[EXECUTIONS_MAX + 1];

    for (uint32_t i = 0; i <= EXECUTIONS_MAX; i++)
        start_job(&jobs[i], f, i < EXECUTIONS_MAX ? "while true do end" : "return 7");
    run_rounds(jobs, EXECUTIONS_MAX + 1, 3);
    coroutine_free(jobs[0].coroutine);
    assert_int_equal(finish_job(&jobs[EXECUTIONS_MAX]), 7);
    for (uint32_t i = 1; i < EXECUTIONS_MAX; i++)
        coroutine_free(jobs[i].coroutine);
}

static void large_executions_wait_for_memory(void **state)
{
    enum { N = LARGE_EXECUTIONS_MAX + 2 };
    struct fixture *f = *state;
    struct job jobs[N], small;

    f->mem.limit = SCRIPT_BYTES_MAX;
    for (uint32_t i = 0; i < N; i++)
        start_job(&jobs[i], f, LARGE_SCRIPT);
    run_rounds(jobs, N, 200);
    assert_int_equal(f->scripts->n_large_executions, 1);
    f->mem.limit = 0;
    run_rounds(jobs, N, 2);
    assert_int_equal(f->scripts->n_large_executions, LARGE_EXECUTIONS_MAX);
    start_job(&small, f, MIXED_SCRIPT);
    assert_int_equal(finish_job(&small), MIXED_RESULT);
    assert_true(script_executions_kill(f->scripts, false));
    for (uint32_t i = N; i-- > 0;)
        assert_int_equal(finish_job(&jobs[i]), -1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(a_script_can_be_abandoned_at_every_suspension, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(a_suspended_script_survives_other_runs_and_a_flush, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(strings_stay_unique_while_their_table_grows, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(pcall_cannot_catch_a_kill, set_up, tear_down),
        cmocka_unit_test_setup_teardown(the_time_limit_counts_only_the_steps, set_up, tear_down),
        cmocka_unit_test_setup_teardown(the_number_of_executions_is_limited, set_up, tear_down),
        cmocka_unit_test_setup_teardown(large_executions_wait_for_memory, set_up, tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
