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
/* Lets the function continue to its end, regardless of the work that it charges. */
void coroutine_lift_limit(struct coroutine *c);
/* Implements coroutine_charge(). */
void coroutine_add_work(struct coroutine *c, uint64_t work);

/* Reports `work` units of work, and may suspend the caller. Does nothing unless a coroutine of the
 * allocator `mem` is running. */
static inline void coroutine_charge(struct mem *mem, uint64_t work)
{
    struct coroutine *c = mem_temporary(mem)->coroutine;

    if (UNLIKELY(c != NULL)) coroutine_add_work(c, work);
}
