/* SPDX-License-Identifier: Apache-2.0 */
/* Runs the steps of a task with a large input in a coroutine. See task_compute.h. */
#include "route/request/task_compute.h"

#include "base/coroutine.h"
#include "route/route.h"

/* After this many suspensions in one event loop iteration, no task continues its computation. */
enum { STEPS_PER_ITERATION = 2 };

struct task_step {
    struct server *server;
    struct task *task;
    struct coroutine *coroutine;
    uint32_t n_suspensions;
    bool is_abandoned;
    bool result;
};

bool task_input_is_large(const struct server *s, uint64_t bytes)
{
    return bytes > replica_budget_step_work(&s->replica_budget);
}

void task_note_input(const struct server *s, struct task *t, uint64_t bytes)
{
    t->has_large_input |= task_input_is_large(s, bytes);
}

struct cursor task_keep_command(const struct server *s, struct task *t, const struct bytes *args,
                                uint32_t n_args)
{
    struct large_command *large = route_find_large_command(s, args);

    if (large == NULL) {
        forward_put_command(&t->args_buf, args, n_args);
    } else {
        t->args_buf = large->encoded;
        large->encoded = buf_new(s->mem);
    }
    return cursor_of(buf_bytes(&t->args_buf));
}

bool task_compute(struct task *t, void (*compute)(void *arg), void *arg)
{
    struct task_step *step = t->step;

    if (LIKELY(step == NULL)) {
        compute(arg);
        return false;
    }
    const uint32_t before = step->n_suspensions;
    coroutine_set_suspendable(step->coroutine, true);
    compute(arg);
    if (step->is_abandoned) coroutine_yield(step->coroutine);
    coroutine_set_suspendable(step->coroutine, false);
    return step->n_suspensions != before;
}

static void run_step(void *arg)
{
    struct task_step *step = arg;

    coroutine_set_suspendable(step->coroutine, false);
    step->result = step->task->step_fn(step->server, step->task);
}

static void free_step(struct server *s, struct task *t)
{
    coroutine_free(t->step->coroutine);
    mem_free(s->mem, t->step, sizeof *t->step);
    t->step = NULL;
}

bool task_step_in_coroutine(struct server *s, struct task *t)
{
    uint32_t *n_suspended = &s->route->tasks.n_suspended_steps;
    const bool may_work = *n_suspended < STEPS_PER_ITERATION;

    if (t->step == NULL) {
        t->step = mem_alloc(s->mem, sizeof *t->step);
        *t->step = (struct task_step){s, t, .coroutine = coroutine_new(s->mem)};
        coroutine_start(t->step->coroutine, run_step, t->step);
    } else if (!may_work) {
        return false;
    }
    if (coroutine_resume(t->step->coroutine,
                         may_work ? replica_budget_step_work(&s->replica_budget) : 0)) {
        const bool result = t->step->result;
        free_step(s, t);
        return result;
    }
    s->replica_budget.n_requests_split += t->step->n_suspensions++ == 0;
    ++*n_suspended;
    task_schedule_wakeup(s, s->now);
    return false;
}

void task_abandon_step(struct server *s, struct task *t)
{
    if (t->step == NULL) return;
    t->step->is_abandoned = true;
    (void)coroutine_resume(t->step->coroutine, UINT64_MAX);
    free_step(s, t);
}
