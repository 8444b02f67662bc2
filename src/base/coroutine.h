/* SPDX-License-Identifier: Apache-2.0 */
/* Runs a long function in steps. A coroutine has its own stack, so the function can be suspended
 * at any depth and resumed in a later event loop iteration. No thread or clock is involved: the
 * function reports its work with coroutine_charge(), and is suspended when the work of the step is
 * used up. A run is therefore deterministic.
 *
 *      coroutine_start(c, run, arg);
 *      while (!coroutine_resume(c, work_max)) ...         other work, between the steps
 *
 * One unit of work is about the time that copying or comparing one short string takes.
 *
 * While the function runs, mem_temporary() returns an allocator that belongs to the coroutine. So
 * the function's temporary buffers survive the end of an iteration, and coroutine_reset() can free
 * them without resuming the function. */
#pragma once

#include <stdint.h>

#include "base/check.h"
#include "base/mem.h"

/* Returns a coroutine that has no function yet. `mem` must not be a temporary allocator. */
struct coroutine *coroutine_new(struct mem *mem);
/* Frees the coroutine. Accepts NULL. */
void coroutine_free(struct coroutine *c);
/* Makes the next coroutine_resume() call run(arg). The coroutine must be new or reset. */
void coroutine_start(struct coroutine *c, void (*run)(void *arg), void *arg);
/* Runs the function until it has done `work_max` units of work, yields or returns. Returns true if
 * the function has returned. */
bool coroutine_resume(struct coroutine *c, uint64_t work_max);
/* Abandons the function if it is suspended, and frees the temporary buffers that remain. */
void coroutine_reset(struct coroutine *c);

/* ---- for the function that the coroutine runs ---- */

/* Suspends the function until the next coroutine_resume(). */
void coroutine_yield(struct coroutine *c);
/* While `is_suspendable` is false, the function runs as if its caller had called it directly: it is
 * not suspended, it uses the caller's temporary allocator, and it may resume other coroutines. */
void coroutine_set_suspendable(struct coroutine *c, bool is_suspendable);
/* Lets the function continue to its end, regardless of the work that it charges. */
void coroutine_lift_limit(struct coroutine *c);

enum coroutine_event { COROUTINE_SUSPENDED, COROUTINE_RESUMED, COROUTINE_ABANDONED };
typedef void coroutine_observer_fn(void *arg, enum coroutine_event event);

/* Makes the running coroutine report its events to observer(arg), for code that holds more than
 * temporary buffers. NULL removes the observer. Does nothing outside a coroutine. */
void coroutine_observe(struct mem *mem, coroutine_observer_fn *observer, void *arg);
/* Acts as if the work of this step were used up. Returns false if the caller was not suspended. */
bool coroutine_end_step(struct mem *mem);

/* ---- reporting work ---- */

/* Makes coroutine_charge() outside a coroutine call on_spent(arg) after `work_max` units of work. A
 * function can thus start on the caller's stack, and be abandoned if it turns out to be long. */
static inline void coroutine_limit_caller(struct mem *mem, int64_t work_max,
                                          void (*on_spent)(void *arg), void *arg)
{
    mem = mem_temporary(mem);
    mem->work_left = work_max;
    mem->on_work_spent = on_spent;
    mem->work_arg = arg;
}

/* Undoes coroutine_limit_caller(). */
static inline void coroutine_unlimit_caller(struct mem *mem)
{
    mem_temporary(mem)->on_work_spent = NULL;
}

/* Reports work in code that must not be suspended. The next coroutine_charge() acts on it. */
static inline void coroutine_add_work(struct mem *mem, uint64_t work)
{
    mem_temporary(mem)->work_left -= (int64_t)work;
}

/* Implements coroutine_charge(). */
void coroutine_on_work_spent(struct mem *temporary);

/* Reports `work` units of work, and may suspend the caller. */
static inline void coroutine_charge(struct mem *mem, uint64_t work)
{
    mem = mem_temporary(mem);
    if (UNLIKELY(mem->work_left <= 0)) coroutine_on_work_spent(mem);
    mem->work_left -= (int64_t)work;
}
