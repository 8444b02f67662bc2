/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the table of subscribed channels and patterns (pubsub/channel_table.h). */
#include "unit.h"

#include <stdio.h>

#include "mem_test_alloc.h"
#include "pubsub/channel_table.h"

enum { N_CHANNELS = 5000 };

static struct bytes format_name(char text[16], uint32_t number)
{
    return (struct bytes){(const uint8_t *)text, (size_t)snprintf(text, 16, "channel-%u", number)};
}

static void fill_table(struct channel_table *table)
{
    char text[16];

    for (uint32_t i = 0; i < N_CHANNELS; i++)
        for (enum subscription_kind kind = CHANNEL_NAME; kind < N_CHANNEL_KINDS; kind++)
            channel_table_add(table, kind, format_name(text, i))->n_subscribers = i + 1;
}

static uint32_t count_patterns(const struct channel_table *table)
{
    uint32_t n = 0;

    for (const struct pubsub_channel *c = table->patterns; c != NULL; c = c->next_pattern)
        n++;
    return n;
}

static void channels_are_found_by_kind_and_name(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct channel_table table = channel_table_new(&mem);
    char text[16];

    assert_null(channel_table_find(&table, CHANNEL_NAME, format_name(text, 0)));
    fill_table(&table);
    for (uint32_t i = 0; i < N_CHANNELS; i += 2)
        channel_table_remove(&table,
                             channel_table_find(&table, CHANNEL_PATTERN, format_name(text, i)));
    for (uint32_t i = 0; i < N_CHANNELS; i++) {
        assert_int_equal(
            channel_table_find(&table, CHANNEL_NAME, format_name(text, i))->n_subscribers, i + 1);
        assert_int_equal(channel_table_find(&table, CHANNEL_PATTERN, format_name(text, i)) != NULL,
                         i % 2);
    }
    assert_int_equal(table.n_channels[CHANNEL_PATTERN], N_CHANNELS / 2);
    assert_int_equal(count_patterns(&table), N_CHANNELS / 2);

    uint64_t at = 0, seen = 0;
    for (; channel_table_seek(&table, &at) != NULL; at++)
        seen++;
    assert_int_equal(seen, 2 * N_CHANNELS + N_CHANNELS / 2);
    assert_true(channel_table_clear(&table, UINT32_MAX));
    assert_int_equal(mem.used, 0);
}

static void moved_table_is_cleared_independently_in_steps(void **state)
{
    (void)state;
    struct mem mem = mem_for_test();
    struct channel_table table = channel_table_new(&mem), moved;
    uint32_t calls = 1;

    fill_table(&table);
    channel_table_move(&moved, &table);
    fill_table(&table);
    while (!channel_table_clear(&moved, 100))
        calls++;
    assert_true(calls >= 3 * N_CHANNELS / 100);
    assert_int_equal(count_patterns(&table), N_CHANNELS);
    assert_true(channel_table_clear(&table, UINT32_MAX));
    assert_int_equal(mem.used, 0);
}

static void paused_search_survives_removal_of_its_pattern(void **state)
{
    (void)state;
    const struct bytes name = BYTES_OF("a-b-c");
    struct mem mem = mem_for_test();
    struct channel_table table = channel_table_new(&mem);
    const struct pubsub_channel *last = channel_table_add(&table, CHANNEL_PATTERN, BYTES_OF("*c")),
                                *found;
    struct glob_search match;
    uint64_t spent = 0;

    (void)channel_table_add(&table, CHANNEL_PATTERN, BYTES_OF("*x"));
    struct pubsub_channel *first = channel_table_add(&table, CHANNEL_PATTERN, BYTES_OF("*a*b*"));
    assert_int_equal(channel_table_next_match(&table, name, &match, &spent, 1, &found),
                     GLOB_UNDECIDED);
    channel_table_remove(&table, first);
    assert_int_equal(channel_table_next_match(&table, name, &match, &spent, 1000, &found),
                     GLOB_MATCH);
    assert_ptr_equal(found, last);
    assert_int_equal(channel_table_next_match(&table, name, &match, &spent, 1000, &found),
                     GLOB_MISMATCH);
    assert_true(channel_table_clear(&table, UINT32_MAX));
    assert_int_equal(table.pattern_bytes, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(channels_are_found_by_kind_and_name),
        cmocka_unit_test(moved_table_is_cleared_independently_in_steps),
        cmocka_unit_test(paused_search_survives_removal_of_its_pattern),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
