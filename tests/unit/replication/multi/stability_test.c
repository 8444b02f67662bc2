/* SPDX-License-Identifier: Apache-2.0 */
/* Tests causal stability (src/replication/multi/stability.c). An entry is stable once no older or
 * concurrent entry can still arrive. rig.h describes the fixture. */
#include "rig.h"
#include "unit.h"

/* Rule M11 (tests/model/README.md) and scenario PT2. */
static void entry_is_stable_only_when_all_sites_have_it(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    rig_write(r, 1, 10);
    rig_advance_time(r, NS_PER_SEC);
    /* The stable time does not advance while no site has tombstones to remove. */
    assert_int_equal(causal_stable_point(r->sites[1].core).time_ms, 0);

    r->has_tombstones = true;
    const int64_t now_ms = r->wall.ms;
    rig_advance_time(r, 3 * NS_PER_SEC);
    for (uint32_t i = 1; i <= RIG_SITES; i++) {
        const struct stable_point s = causal_stable_point(r->sites[i].core);
        assert_true(s.time_ms >= now_ms);
        assert_int_equal(s.index.v, 1);
    }

    r->drops_messages[1][3] = r->drops_messages[2][3] = true;
    rig_write(r, 1, 10);
    rig_advance_time(r, 10 * NS_PER_SEC);
    assert_int_equal(causal_stable_point(r->sites[1].core).index.v, 1);
    assert_int_equal(causal_stability_blocker(r->sites[1].core).v, 3);
    rig_free(r);
}

static void announced_clock_never_goes_back(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    r->has_tombstones = true;
    rig_advance_time(r, 3 * NS_PER_SEC);
    const int64_t announced = r->sites[1].core->clock;
    r->wall.ms -= 500000;
    rig_write(r, 1, 10);
    assert_true(r->sites[1].core->max_timestamp > announced);
    rig_restart(r, 1, true);
    assert_true(r->sites[1].core->clock >= announced);
    rig_free(r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(entry_is_stable_only_when_all_sites_have_it),
        cmocka_unit_test(announced_clock_never_goes_back),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
