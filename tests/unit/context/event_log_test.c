/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the limit of the event log and the merging of similar events. */
#include "context/event_log.h"

#include <stdlib.h>

#include "context/context.h"
#include "mem_test_alloc.h"
#include "unit.h"

static struct mem mem;

static int set_up(void **state)
{
    struct server *s = calloc(1, sizeof *s);

    assert_non_null(s);
    mem = mem_for_test();
    s->mem = &mem;
    s->incarnation.v = 7;
    *state = s;
    return 0;
}

static int tear_down(void **state)
{
    event_log_free(*state);
    free(*state);
    return mem.used == 0 ? 0 : -1;
}

static void add_event_after_delay(struct server *s, int64_t after_ms, enum cluster_event_kind kind)
{
    s->wall.ms += after_ms;
    event_log_add(s, kind, BYTES_OF("s2"), BYTES_OF(""), "text");
}

static void flapping_link_does_not_evict_other_events(void **state)
{
    struct server *s = *state;
    const struct event_log *log = event_log_ensure(s);
    uint64_t total = 0;

    add_event_after_delay(s, 1000, CLUSTER_EVENT_JOINED);
    for (int i = 0; i < 20000; i++)
        add_event_after_delay(s, 30000,
                              i % 2 == 0 ? CLUSTER_EVENT_SERVER_DOWN : CLUSTER_EVENT_SERVER_UP);
    assert_int_equal(log->n, 1 + 2 * EVENT_LOG_SIMILAR_MAX);
    assert_int_equal(log->at[0]->kind, CLUSTER_EVENT_JOINED);
    assert_int_equal(log->at[1]->time.ms, 31000);
    assert_int_equal(log->at[log->n - 1]->time.ms, s->wall.ms);
    for (uint32_t i = 0; i < log->n; i++)
        total += 1 + log->at[i]->merged;
    assert_int_equal(total, 20001);
}

static void event_log_retains_last_thousand_events(void **state)
{
    struct server *s = *state;
    const struct event_log *log = event_log_ensure(s);

    for (int i = 0; i < 1500; i++)
        add_event_after_delay(s, 3600 * 1000, CLUSTER_EVENT_RESTARTED);
    assert_int_equal(log->n, EVENT_LOG_MAX);
    for (uint32_t i = 0; i < log->n; i++)
        assert_int_equal(log->at[i]->id, 501 + i);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(flapping_link_does_not_evict_other_events, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(event_log_retains_last_thousand_events, set_up, tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
