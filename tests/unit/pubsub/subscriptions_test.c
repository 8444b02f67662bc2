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

static void fill(struct channel_table *r)
{
    char text[16];

    for (uint32_t i = 0; i < CHANNELS; i++)
        for (enum subscription_kind kind = CHANNEL_NAME; kind < N_CHANNEL_KINDS; kind++)
            channel_table_add(r, kind, name_of(text, i))->n_subscribers = i + 1;
}

static uint32_t count_patterns(const struct channel_table *r)
{
    uint32_t n = 0;

    for (const struct pubsub_channel *c = r->patterns; c != NULL; c = c->next_pattern)
        n++;
    return n;
}

static void channels_are_found_by_kind_and_name(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct channel_table r = channel_table_new(&mem);
    char text[16];

    assert_null(channel_table_find(&r, CHANNEL_NAME, name_of(text, 0)));
    fill(&r);
    for (uint32_t i = 0; i < CHANNELS; i += 2)
        channel_table_remove(&r, channel_table_find(&r, CHANNEL_PATTERN, name_of(text, i)));
    for (uint32_t i = 0; i < CHANNELS; i++) {
        assert_int_equal(channel_table_find(&r, CHANNEL_NAME, name_of(text, i))->n_subscribers,
                         i + 1);
        assert_int_equal(channel_table_find(&r, CHANNEL_PATTERN, name_of(text, i)) != NULL, i % 2);
    }
    assert_int_equal(r.n_channels[CHANNEL_PATTERN], CHANNELS / 2);
    assert_int_equal(count_patterns(&r), CHANNELS / 2);

    uint64_t at = 0, seen = 0;
    for (struct pubsub_channel *c = NULL; channel_table_next(&r, &at, &c);)
        seen++;
    assert_int_equal(seen, 2 * CHANNELS + CHANNELS / 2);
    assert_true(channel_table_clear(&r, UINT32_MAX));
    assert_int_equal(mem.used, 0);
}

static void one_that_has_moved_is_cleared_beside_the_next(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct channel_table r = channel_table_new(&mem), going;
    uint32_t calls = 1;

    fill(&r);
    channel_table_move(&going, &r);
    fill(&r);
    while (!channel_table_clear(&going, 100))
        calls++;
    assert_true(calls >= 3 * CHANNELS / 100);
    assert_int_equal(count_patterns(&r), CHANNELS);
    assert_true(channel_table_clear(&r, UINT32_MAX));
    assert_int_equal(mem.used, 0);
}

static void a_paused_search_survives_the_removal_of_its_pattern(void **state)
{
    (void)state;
    const struct bytes name = BYTES_OF("a-b-c");
    struct mem mem = mem_for_test();
    struct channel_table r = channel_table_new(&mem);
    const struct pubsub_channel *last = channel_table_add(&r, CHANNEL_PATTERN, BYTES_OF("*c")),
                                *found;
    struct glob_search match;
    uint64_t spent = 0;

    (void)channel_table_add(&r, CHANNEL_PATTERN, BYTES_OF("*x"));
    struct pubsub_channel *first = channel_table_add(&r, CHANNEL_PATTERN, BYTES_OF("*a*b*"));
    assert_int_equal(channel_table_next_match(&r, name, &match, &spent, 1, &found), GLOB_UNDECIDED);
    channel_table_remove(&r, first);
    assert_int_equal(channel_table_next_match(&r, name, &match, &spent, 1000, &found), GLOB_MATCH);
    assert_ptr_equal(found, last);
    assert_int_equal(channel_table_next_match(&r, name, &match, &spent, 1000, &found),
                     GLOB_MISMATCH);
    assert_true(channel_table_clear(&r, UINT32_MAX));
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
