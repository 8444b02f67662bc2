/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the table of subscribed channels and patterns (pubsub/subscriptions.h). */
#include "unit.h"

#include <stdio.h>

#include "mem_test_alloc.h"
#include "pubsub/subscriptions.h"

enum { CHANNELS = 5000 };

static struct bytes name_of(char text[16], uint32_t number)
{
    return (struct bytes){(const uint8_t *)text, (size_t)snprintf(text, 16, "channel-%u", number)};
}

static void fill(struct subscriptions *r)
{
    char text[16];

    for (uint32_t i = 0; i < CHANNELS; i++)
        for (enum subscription_kind kind = CHANNEL_NAME; kind < N_CHANNEL_KINDS; kind++)
            subscriptions_add(r, kind, name_of(text, i))->n = i + 1;
}

static uint32_t count_patterns(const struct subscriptions *r)
{
    uint32_t n = 0;

    for (const struct channel *c = r->patterns; c != NULL; c = c->next_pattern)
        n++;
    return n;
}

static void channels_are_found_by_kind_and_name(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct subscriptions r = subscriptions_new(&mem);
    char text[16];

    assert_null(subscriptions_find(&r, CHANNEL_NAME, name_of(text, 0)));
    fill(&r);
    for (uint32_t i = 0; i < CHANNELS; i += 2)
        subscriptions_remove(&r, subscriptions_find(&r, CHANNEL_PATTERN, name_of(text, i)));
    for (uint32_t i = 0; i < CHANNELS; i++) {
        assert_int_equal(subscriptions_find(&r, CHANNEL_NAME, name_of(text, i))->n, i + 1);
        assert_int_equal(subscriptions_find(&r, CHANNEL_PATTERN, name_of(text, i)) != NULL, i % 2);
    }
    assert_int_equal(r.n[CHANNEL_PATTERN], CHANNELS / 2);
    assert_int_equal(count_patterns(&r), CHANNELS / 2);

    uint64_t at = 0, seen = 0;
    for (struct channel *c = NULL; subscriptions_next(&r, &at, &c);)
        seen++;
    assert_int_equal(seen, 2 * CHANNELS + CHANNELS / 2);
    assert_true(subscriptions_clear(&r, UINT32_MAX));
    assert_int_equal(mem.used, 0);
}

static void one_that_has_moved_is_cleared_beside_the_next(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct subscriptions r = subscriptions_new(&mem), going;
    uint32_t calls = 1;

    fill(&r);
    subscriptions_move(&going, &r);
    fill(&r);
    while (!subscriptions_clear(&going, 100))
        calls++;
    assert_true(calls >= 3 * CHANNELS / 100);
    assert_int_equal(count_patterns(&r), CHANNELS);
    assert_true(subscriptions_clear(&r, UINT32_MAX));
    assert_int_equal(mem.used, 0);
}

static void a_paused_search_survives_the_removal_of_its_pattern(void **state)
{
    (void)state;
    const struct bytes name = BYTES_OF("a-b-c");
    struct mem mem = mem_for_test();
    struct subscriptions r = subscriptions_new(&mem);
    const struct channel *last = subscriptions_add(&r, CHANNEL_PATTERN, BYTES_OF("*c")), *found;
    struct glob_search match;
    uint64_t spent = 0;

    (void)subscriptions_add(&r, CHANNEL_PATTERN, BYTES_OF("*x"));
    struct channel *first = subscriptions_add(&r, CHANNEL_PATTERN, BYTES_OF("*a*b*"));
    assert_int_equal(subscriptions_search(&r, name, &match, &spent, 1, &found), GLOB_UNDECIDED);
    subscriptions_remove(&r, first);
    assert_int_equal(subscriptions_search(&r, name, &match, &spent, 1000, &found), GLOB_MATCH);
    assert_ptr_equal(found, last);
    assert_int_equal(subscriptions_search(&r, name, &match, &spent, 1000, &found), GLOB_MISMATCH);
    assert_true(subscriptions_clear(&r, UINT32_MAX));
    assert_int_equal(r.pattern_bytes, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(channels_are_found_by_kind_and_name),
        cmocka_unit_test(one_that_has_moved_is_cleared_beside_the_next),
        cmocka_unit_test(a_paused_search_survives_the_removal_of_its_pattern),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
