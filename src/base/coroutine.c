/* SPDX-License-Identifier: Apache-2.0 */
/* Implements coroutine.h with the ucontext functions of the C library.
 *
 * A coroutine's stack is as large as that of the main thread, because a Lua merge function can nest
 * library calls that need about 2 MB. Other functions touch only a few pages. The stack therefore
 * does not count against the memory limit. */
#include "base/coroutine.h"

#include <ucontext.h>

#include "base/temporary.h"

#ifndef __has_feature
#define __has_feature(feature) 0
#endif
#if defined(__SANITIZE_ADDRESS__) || __has_feature(address_sanitizer)
#include <sanitizer/asan_interface.h>
#define WITH_ASAN(call) call
#else
#define WITH_ASAN(call) (void)0
#endif
#if defined(__SANITIZE_THREAD__) || __has_feature(thread_sanitizer)
#include <sanitizer/tsan_interface.h>
#define WITH_TSAN(call) call
#else
#define WITH_TSAN(call) (void)0
#endif

/* A position at which execution can continue. The sanitizers need all fields but the first. */
struct context {
    ucontext_t registers;
    const void *stack;
    size_t stack_bytes;
    void *asan_fake_stack, *tsan_fiber;
};

struct coroutine {
    struct mem *mem, *temporary, *callers_temporary;
    void *stack;
    struct context own, caller;
    void (*run)(void *arg); /* NULL once the function has returned. */
    void *arg;
    coroutine_observer_fn *observer; /* May be NULL. */
    void *observer_arg;
};

static void notify_observer(const struct coroutine *c, enum coroutine_event event)
{
    if (c->observer != NULL) c->observer(c->observer_arg, event);
}

struct coroutine *coroutine_new(struct mem *mem)
{
    struct coroutine *c = mem_alloc_zeroed(mem, sizeof *c);

    c->mem = mem;
    c->temporary = temporary_mem_new(mem);
    c->own.stack = c->stack = mem->resize(mem->ctx, NULL, 0, MEM_STACK_BYTES);
    c->own.stack_bytes = MEM_STACK_BYTES;
    check(c->stack != NULL);
    return c;
}

void coroutine_reset(struct coroutine *c)
{
    notify_observer(c, COROUTINE_ABANDONED);
    c->observer = NULL;
    if (c->own.tsan_fiber != NULL) WITH_TSAN(__tsan_destroy_fiber(c->own.tsan_fiber));
    c->own.tsan_fiber = NULL;
    /* The frames that never returned have left their red zones on the stack. */
    WITH_ASAN(__asan_unpoison_memory_region(c->stack, MEM_STACK_BYTES));
    c->run = NULL;
    temporary_mark_abandoned(c->temporary);
    temporary_free_abandoned(c->temporary);
}

void coroutine_free(struct coroutine *c)
{
    if (c == NULL) return;
    coroutine_reset(c);
    temporary_mem_free(c->temporary);
    c->mem->resize(c->mem->ctx, c->stack, MEM_STACK_BYTES, 0);
    mem_free(c->mem, c, sizeof *c);
}

/* Saves the current position in `from`, and continues at `to`. swapcontext() does the same, but
 * AddressSanitizer intercepts that function and prints a warning. */
static NOT_INLINED void switch_context(struct context *volatile from, struct context *volatile to)
{
    volatile bool has_left = false;

    check(getcontext(&from->registers) == 0);
    if (!has_left) {
        has_left = true;
        WITH_ASAN(
            __sanitizer_start_switch_fiber(&from->asan_fake_stack, to->stack, to->stack_bytes));
        WITH_TSAN(from->tsan_fiber = __tsan_get_current_fiber());
        WITH_TSAN(__tsan_switch_to_fiber(to->tsan_fiber, 0));
        setcontext(&to->registers);
        check(false);
    }
    WITH_ASAN(__sanitizer_finish_switch_fiber(from->asan_fake_stack, &to->stack, &to->stack_bytes));
}

/* The first function on the coroutine's stack, which never returns. makecontext() passes only
 * 32-bit arguments, so the coroutine's address arrives in two halves. */
static void run_on_own_stack(uint32_t high, uint32_t low)
{
    struct coroutine *c = (struct coroutine *)(uintptr_t)((uint64_t)high << 32 | low);

    /* AddressSanitizer's fake stack of the previous function is reused. */
    WITH_ASAN(__sanitizer_finish_switch_fiber(c->own.asan_fake_stack, &c->caller.stack,
                                              &c->caller.stack_bytes));
    c->run(c->arg);
    c->run = NULL;
    coroutine_yield(c);
    check(false);
}

/* This is a separate function because compilers assume that getcontext() returns twice. */
static NOT_INLINED void init_registers(ucontext_t *registers)
{
    check(getcontext(registers) == 0);
}

void coroutine_start(struct coroutine *c, void (*run)(void *arg), void *arg)
{
    ucontext_t *registers = &c->own.registers;

    check(c->run == NULL && c->own.tsan_fiber == NULL);
    c->run = run;
    c->arg = arg;
    init_registers(registers);
    registers->uc_stack = (stack_t){.ss_sp = c->stack, .ss_size = MEM_STACK_BYTES};
    registers->uc_link = NULL;
    makecontext(registers, (void (*)(void))run_on_own_stack, 2,
                (uint32_t)((uint64_t)(uintptr_t)c >> 32), (uint32_t)(uintptr_t)c);
    WITH_TSAN(c->own.tsan_fiber = __tsan_create_fiber(0));
}

static void yield_when_spent(void *c)
{
    coroutine_yield(c);
}

bool coroutine_resume(struct coroutine *c, uint64_t work_max)
{
    check(c->run != NULL && mem_temporary(c->mem)->on_work_spent == NULL);
    c->callers_temporary = c->mem->temporary;
    c->mem->temporary = c->temporary;
    coroutine_limit_caller(c->mem, work_max < INT64_MAX ? (int64_t)work_max : INT64_MAX,
                           yield_when_spent, c);
    switch_context(&c->caller, &c->own);
    c->mem->temporary = c->callers_temporary;
    return c->run == NULL;
}

void coroutine_yield(struct coroutine *c)
{
    notify_observer(c, COROUTINE_SUSPENDED);
    switch_context(&c->own, &c->caller);
    notify_observer(c, COROUTINE_RESUMED);
}

/* Returns NULL outside a coroutine. */
static struct coroutine *running_coroutine(struct mem *mem)
{
    mem = mem_temporary(mem);
    return mem->on_work_spent == yield_when_spent ? mem->work_arg : NULL;
}

void coroutine_observe(struct mem *mem, coroutine_observer_fn *observer, void *arg)
{
    struct coroutine *c = running_coroutine(mem);

    if (c == NULL) return;
    c->observer = observer;
    c->observer_arg = arg;
}

bool coroutine_end_step(struct mem *mem)
{
    coroutine_on_work_spent(mem_temporary(mem));
    return running_coroutine(mem) != NULL;
}

void coroutine_set_suspendable(struct coroutine *c, bool is_suspendable)
{
    c->mem->temporary = is_suspendable ? c->temporary : c->callers_temporary;
}

void coroutine_lift_limit(struct coroutine *c)
{
    c->temporary->work_left = INT64_MAX;
}

void coroutine_on_work_spent(struct mem *temporary)
{
    temporary->work_left = INT64_MAX;
    if (temporary->on_work_spent != NULL) temporary->on_work_spent(temporary->work_arg);
}
