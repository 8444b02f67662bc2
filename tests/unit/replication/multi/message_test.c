/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the control messages of MODE multi replication (src/replication/multi/message.c).
 * rig.h describes the fixture. */
#include "rig.h"
#include "unit.h"

static void expect_silence(struct rig *r)
{
    for (uint32_t i = 1; i <= RIG_SITES; i++) {
        const struct causal_out *out = rig_turn(r, i);
        assert_int_equal(out->n_msgs, 0);
        assert_int_equal(out->wake_at.ns, 0);
    }
}

/* Scenario CC3. */
static void sites_that_know_all_of_each_other_say_nothing(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    expect_silence(r);
    rig_write(r, 1, 10);
    /* This is too short for a heartbeat, so none may be needed. */
    rig_pass(r, 10 * NS_PER_MS);
    expect_silence(r);
    assert_int_equal(causal_count_acks(r->sites[1].core, causal_last_own_dot(r->sites[1].core)), 2);
    rig_free(r);
}

static void an_acknowledgement_that_is_lost_is_asked_for(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    rig_write(r, 1, 10);
    rig_turn(r, 1);
    r->deaf[2][1] = true;
    rig_carry(r);
    r->deaf[2][1] = false;
    assert_int_equal(causal_count_acks(r->sites[1].core, causal_last_own_dot(r->sites[1].core)), 1);
    rig_pass(r, NS_PER_SEC);
    assert_int_equal(causal_count_acks(r->sites[1].core, causal_last_own_dot(r->sites[1].core)), 2);
    expect_silence(r);
    rig_free(r);
}

/* Sites 1 and 2 cannot reach each other, and converge through site 3. */
static void a_third_site_passes_on_what_two_cannot_tell_each_other(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    r->deaf[1][2] = r->deaf[2][1] = true;
    for (uint32_t i = 0; i < 50; i++) {
        const struct dot a = rig_write(r, 1, 10), b = rig_write(r, 2, 10);
        rig_pass(r, 200 * NS_PER_MS);
        assert_true(rig_has(r, 2, a) && rig_has(r, 1, b));
    }
    rig_free(r);
}

/* Rule M2 (tests/model/README.md). */
static void a_start_keeps_its_writer_once_all_others_have_answered(void **state)
{
    struct rig *r = rig_new();

    (void)state;
    const struct dot first = rig_write(r, 1, 10);
    rig_pass(r, NS_PER_SEC);
    rig_restart(r, 1, true);
    rig_carry(r);
    const struct dot second = rig_write(r, 1, 10);
    assert_int_equal(second.writer, first.writer);
    assert_int_equal(second.n, 2);

    rig_restart(r, 1, false);
    /* No peer has replied since the restart. */
    const struct dot third = rig_write(r, 1, 10);
    assert_int_not_equal(third.writer, first.writer);
    assert_int_equal(third.n, 1);
    rig_carry(r);
    assert_true(rig_has(r, 2, third) && rig_has(r, 3, third));
    rig_free(r);
}

static void what_makes_no_sense_is_refused(void **state)
{
    struct rig *r = rig_new();
    const struct bytes wrong[] = {{0},
                                  BYTES_OF("\0"),
                                  BYTES_OF("\6"),
                                  BYTES_OF("\6\0"),
                                  BYTES_OF("\6\1x"),
                                  BYTES_OF("\7"),
                                  BYTES_OF("\2"),
                                  BYTES_OF("\3"),
                                  BYTES_OF("\5x"),
                                  BYTES_OF("\1\2xx")};

    (void)state;
    for (uint32_t i = 0; i < sizeof wrong / sizeof *wrong; i++)
        assert_false(causal_receive(r->sites[1].core, (struct server_id){2}, wrong[i], NULL, r->now,
                                    r->wall));
    /* A message from a server that is not a member is ignored. */
    assert_true(causal_receive(r->sites[1].core, (struct server_id){9}, BYTES_OF("\5"), NULL,
                               r->now, r->wall));
    expect_silence(r);
    rig_free(r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(sites_that_know_all_of_each_other_say_nothing),
        cmocka_unit_test(an_acknowledgement_that_is_lost_is_asked_for),
        cmocka_unit_test(a_third_site_passes_on_what_two_cannot_tell_each_other),
        cmocka_unit_test(a_start_keeps_its_writer_once_all_others_have_answered),
        cmocka_unit_test(what_makes_no_sense_is_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
