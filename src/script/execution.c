/* SPDX-License-Identifier: Apache-2.0 */
/* Suspends, times and kills running scripts; see execution.h. */
#include "script/execution.h"

#include "base/coroutine.h"

enum { RESTORE_WORK = 256 }; /* The work of restoring a sandbox after a small script. */

/* Some of Lua's work cannot be counted (README.md), so a step also ends after this time. */
#define STEP_NS_MAX (6 * NS_PER_MS)

static uint64_t read_clock(const struct script_cache *s)
{
    return s->run_time_ns != NULL ? s->run_time_ns() : 0;
}

/* Returns the time since the previous call. */
static uint64_t take_elapsed_ns(struct script_execution *e)
{
    const uint64_t before_ns = e->switched_ns;

    e->switched_ns = read_clock(e->scripts);
    return e->switched_ns - before_ns;
}

static void count_run_time(struct script_execution *e)
{
    const uint64_t ns = take_elapsed_ns(e);

    e->run_ns += ns;
    e->scripts->spent_ns += ns;
}

static void release_execution(struct script_execution *e)
{
    struct script_execution **link = &e->scripts->executions;

    while (*link != e)
        link = &(*link)->next;
    *link = e->next;
    e->scripts->n_executions--;
    e->scripts->n_large_executions -= e->is_large;
    sandbox_return(e->sandbox);
}

static void on_coroutine_event(void *arg, enum coroutine_event event)
{
    struct script_execution *e = arg;

    e->was_suspended = true;
    switch (event) {
    case COROUTINE_SUSPENDED: count_run_time(e); break;
    case COROUTINE_RESUMED: sandbox_extend_time_limit(e->sandbox, take_elapsed_ns(e)); break;
    case COROUTINE_ABANDONED: release_execution(e); break;
    }
}

/* With its garbage, a script can have twice its limit. */
static bool has_space_for_large_execution(const struct script_cache *s)
{
    const size_t n = s->n_large_executions;

    return n == 0 ||
           (n < LARGE_EXECUTIONS_MAX && mem_has_space(s->mem, (n + 1) * 2 * SCRIPT_BYTES_MAX));
}

static bool on_sandbox_work(void *arg, size_t work, size_t used_bytes)
{
    struct script_execution *e = arg;
    struct script_cache *s = e->scripts;

    if (used_bytes > EXECUTION_SMALL_BYTES_MAX && !e->is_large) {
        while (!e->is_killed && !has_space_for_large_execution(s))
            if (!coroutine_end_step(s->mem)) break;
        e->is_large = true;
        s->n_large_executions++;
    }
    coroutine_charge(s->mem, work);
    if (read_clock(s) - e->switched_ns > STEP_NS_MAX && !coroutine_end_step(s->mem))
        count_run_time(e);
    return !e->is_killed;
}

void script_execution_await_start(struct script_cache *s)
{
    coroutine_charge(s->mem, RESTORE_WORK);
    while (s->n_executions >= EXECUTIONS_MAX)
        if (!coroutine_end_step(s->mem)) break;
}

void script_execution_begin(struct script_execution *e, struct script_cache *s,
                            struct sandbox *sandbox)
{
    e->scripts = s;
    e->sandbox = sandbox;
    e->switched_ns = read_clock(s);
    e->next = s->executions;
    s->executions = e;
    s->n_executions++;
    sandbox_set_timer(sandbox, (struct sandbox_timer){s->run_time_ns, *s->limit_ns});
    sandbox_borrow(sandbox, on_sandbox_work, e);
    coroutine_observe(s->mem, on_coroutine_event, e);
}

void script_execution_end(struct script_execution *e)
{
    coroutine_observe(e->scripts->mem, NULL, NULL);
    count_run_time(e);
    release_execution(e);
}

bool script_executions_kill(struct script_cache *s, bool functions)
{
    bool found = false;

    for (struct script_execution *e = s->executions; e != NULL; e = e->next)
        if ((e->fcall_name != NULL) == functions) found = e->is_killed = true;
    return found;
}
