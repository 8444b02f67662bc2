/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how a MODE multi replica measures the age of its backlog (struct causal_age). */
#include "unit.h"

#include "replication/multi/causal_state.h"

/* Updates `age` at `second`, and returns the age in seconds. The peer has `sent` writes of
 * writer 2, of which `received` have arrived. The peer lacks one write of writer 1. */
static uint64_t backlog_age_at(struct causal_age *age, uint64_t second, uint64_t sent,
                               uint64_t received)
{
    struct dot peer[] = {{1, second}, {2, sent}};
    struct dot own[] = {{1, second + 1}, {2, received}};
    const struct instant now = {second * NS_PER_SEC};

    causal_age_update(age, &(struct version_vector){.at = peer, .n = 2},
                      &(struct version_vector){.at = own, .n = 2}, now);
    return causal_age_ns(age, now) / NS_PER_SEC;
}

static void steady_backlog_age_is_never_underestimated(void **state)
{
    (void)state;
    struct causal_age age = {0};

    for (uint64_t t = 1; t <= 30; t++)
        assert_int_equal(backlog_age_at(&age, t, 1 + t, 1), t - 1);
    for (uint64_t t = 31; t <= 200; t++)
        assert_in_range(backlog_age_at(&age, t, 1 + t, 1 + t - 30), 30, 60);
    assert_int_equal(backlog_age_at(&age, 201, 201, 201), 0);
}

static void backlog_age_excludes_idle_time(void **state)
{
    (void)state;
    struct causal_age age = {0};

    assert_int_equal(backlog_age_at(&age, 1, 5, 5), 0);
    assert_int_equal(backlog_age_at(&age, 3600, 6, 5), 0);
    assert_int_equal(backlog_age_at(&age, 3602, 6, 5), 2);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(steady_backlog_age_is_never_underestimated),
        cmocka_unit_test(backlog_age_excludes_idle_time),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
