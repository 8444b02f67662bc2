/* SPDX-License-Identifier: Apache-2.0 */
/* Tests causal delivery, and the buffer for entries that arrive too early
 * (src/replication/multi/receive.c). rig.h describes the fixture. */
#include "rig.h"
#include "unit.h"

/* Makes a write on site 1 and then a dependent write on site 2, and returns the second
 * write's dot. Site 3 receives only the second write. */
static struct dot write_unheard(struct rig *r, size_t bytes)
{
    r->deaf[1][3] = true;
    rig_write(r, 1, 10);
    rig_carry(r);
    const struct dot second = rig_write(r, 2, bytes);
    rig_carry(r);
    return second;
}

/* Rule M4 (tests/model/README.md). */
static void an_entry_waits_for_all_that_its_writer_had_seen(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    const struct dot second = write_unheard(r, 10);
    assert_false(rig_has(r, 3, second));
    assert_int_equal(r->sites[3].core->n_aside, 1);
    r->deaf[1][3] = false;
    rig_write(r, 1, 10); /* Site 3 still lacks the first write of site 1. */
    rig_carry(r);
    assert_int_equal(r->sites[3].taken, 0);
    rig_pass(r, SEC_NS);
    assert_int_equal(r->sites[3].taken, 3);
    assert_int_equal(r->sites[3].core->n_aside, 0);
    assert_int_equal(r->sites[3].core->aside_bytes, 0);
    rig_free(r);
}

/* Invariant N5 of causal_state.h. */
static void an_entry_without_room_aside_comes_again(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    r->sites[3].core->config.aside_bytes_max = 1000;
    const struct dot second = write_unheard(r, 1000);
    assert_int_equal(r->sites[3].core->n_aside, 0);
    rig_pass(r, SEC_NS);
    assert_true(rig_has(r, 3, second)); /* Site 2 has sent both writes. */
    rig_free(r);
}

static void an_entry_that_is_refused_is_tried_again(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    r->sites[2].refuses = true;
    const struct dot dot = rig_write(r, 1, BLOCK_BYTES_MIN);
    rig_carry(r);
    assert_false(rig_has(r, 2, dot));
    r->sites[2].refuses = false;
    rig_pass(r, 2 * SEC_NS);
    assert_true(rig_has(r, 2, dot));
    rig_free(r);
}

/* Scenario Q5. */
static void a_write_from_the_future_is_not_taken_and_told(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    r->wall.ms += 5000;
    const struct dot dot = rig_write(r, 1, 10);
    r->wall.ms -= 5000;
    rig_turn(r, 1);
    while (r->n_wire > 0)
        rig_deliver(r);
    assert_false(rig_has(r, 2, dot));
    assert_int_equal(rig_turn(r, 2)->early.v, 1);
    /* Wait until the write's timestamp has passed and the write has been requested
     * again. */
    rig_pass(r, 20 * SEC_NS);
    assert_true(rig_has(r, 2, dot));
    rig_free(r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_entry_waits_for_all_that_its_writer_had_seen),
        cmocka_unit_test(an_entry_without_room_aside_comes_again),
        cmocka_unit_test(an_entry_that_is_refused_is_tried_again),
        cmocka_unit_test(a_write_from_the_future_is_not_taken_and_told),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
