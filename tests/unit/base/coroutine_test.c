/* SPDX-License-Identifier: Apache-2.0 */
/* Tests coroutines (base/coroutine.h), and sorting in one (base/sort.h). */
#include "unit.h"

#include "base/coroutine.h"
#include "base/prng.h"
#include "base/sort.h"
#include "base/unwind.h"
#include "mem_test_alloc.h"

struct counter {
    struct mem *mem;
    uint32_t n;
};

/* Counts to 100, and holds a temporary buffer meanwhile. */
static void count(void *arg)
{
    struct counter *c = arg;
    void *held = mem_alloc(mem_temporary(c->mem), 1000);

    for (c->n = 0; c->n < 100; c->n++)
        coroutine_charge(c->mem, 2);
    mem_free(mem_temporary(c->mem), held, 1000);
}

static void each_step_does_the_given_work(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct coroutine *c = coroutine_new(&mem);
    struct counter counter = {.mem = &mem};

    coroutine_start(c, count, &counter);
    for (uint32_t step = 1; step < 10; step++) {
        assert_false(coroutine_resume(c, 20));
        assert_int_equal(counter.n, 10 * step);
        assert_ptr_equal(mem_temporary(&mem), &mem);
        coroutine_charge(&mem, 1000); /* Outside the coroutine, this has no effect. */
    }
    assert_true(coroutine_resume(c, 20));
    coroutine_free(c);
    assert_int_equal(mem.used, 0);
}

static void a_reset_frees_the_buffers_of_a_suspended_function(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct coroutine *c = coroutine_new(&mem);
    struct counter counter = {.mem = &mem};
    const size_t used = mem.used;

    coroutine_start(c, count, &counter);
    assert_false(coroutine_resume(c, 20));
    assert_true(mem.used > used);
    coroutine_reset(c);
    assert_int_equal(mem.used, used);

    coroutine_start(c, count, &counter);
    assert_true(coroutine_resume(c, UINT64_MAX));
    assert_int_equal(counter.n, 100);
    coroutine_free(c);
}

struct thrower {
    struct coroutine *coroutine; /* The coroutine that runs the thrower, or NULL. */
    struct unwind *unwind;
    bool was_caught;
};

static void yield_and_throw(const void *arg)
{
    const struct thrower *t = arg;

    if (t->coroutine != NULL) coroutine_yield(t->coroutine);
    unwind_throw(t->unwind);
}

static void catch_throw(void *arg)
{
    struct thrower *t = arg;

    t->was_caught = !unwind_try(t->unwind, yield_and_throw, t);
}

/* The sanitizers track setjmp() and the depth of calls for each stack. */
static void non_local_exits_work_on_both_stacks(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct coroutine *c = coroutine_new(&mem);

    for (uint32_t i = 0; i < 100; i++) {
        struct thrower inside = {c, &(struct unwind){0}, false};
        struct thrower outside = {NULL, &(struct unwind){0}, false};
        const bool is_abandoned = i % 2 == 0;

        coroutine_start(c, catch_throw, &inside);
        assert_false(coroutine_resume(c, 1));
        catch_throw(&outside);
        assert_true(is_abandoned || coroutine_resume(c, 1));
        assert_true(outside.was_caught && inside.was_caught == !is_abandoned);
        coroutine_reset(c);
    }
    coroutine_free(c);
}

enum { N_ITEMS = 21001 };
static struct sort_item items[N_ITEMS];

static int compare_addresses(const void *a, const void *b)
{
    const uintptr_t x = (uintptr_t)((const struct sort_item *)a)->at;
    const uintptr_t y = (uintptr_t)((const struct sort_item *)b)->at;

    return (x > y) - (x < y);
}

static void sort_all(void *mem)
{
    sort_items(items, N_ITEMS, compare_addresses, mem_temporary(mem));
}

static void many_equal_sort_keys_are_sorted_in_steps(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct coroutine *c = coroutine_new(&mem);
    struct prng prng = prng_seed(1);
    uint32_t n_steps = 1;

    for (uintptr_t i = 0; i < N_ITEMS; i++) {
        const uint64_t other = prng_below(&prng, i + 1);
        items[i] = items[other];
        items[other] = (struct sort_item){0, (const void *)i};
    }
    coroutine_start(c, sort_all, &mem);
    while (!coroutine_resume(c, 1000))
        n_steps++;
    assert_true(n_steps > 50);
    for (uintptr_t i = 0; i < N_ITEMS; i++)
        assert_int_equal((uintptr_t)items[i].at, i);
    coroutine_free(c);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_step_does_the_given_work),
        cmocka_unit_test(a_reset_frees_the_buffers_of_a_suspended_function),
        cmocka_unit_test(non_local_exits_work_on_both_stacks),
        cmocka_unit_test(many_equal_sort_keys_are_sorted_in_steps),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
