/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the sender's state of a reliable stream (shard/resend_window.h). */
#include "shard/resend_window.h"

#include "unit.h"

static void acknowledgement_frees_each_unit_once(void **state)
{
    struct resend_window w = {.sent = 10};
    (void)state;

    assert_int_equal(resend_window_acknowledge(&w, 4), 4);
    assert_int_equal(resend_window_acknowledge(&w, 4), 0);
    assert_int_equal(resend_window_acknowledge(&w, 2), 0);
    assert_int_equal(resend_window_in_flight(&w), 6);
    assert_int_equal(resend_window_unsent(&w, 15), 5);
    assert_int_equal(resend_window_unsent(&w, 8), 0);
}

static void late_acknowledgement_shortens_a_retransmission(void **state)
{
    struct resend_window w = {.acked = 4, .sent = 10};
    (void)state;

    resend_window_rewind(&w, w.acked);
    assert_int_equal(w.pass, 1);
    assert_int_equal(resend_window_unsent(&w, 10), 6);
    assert_int_equal(resend_window_acknowledge(&w, 7), 3);
    assert_int_equal(resend_window_in_flight(&w), 0);
    assert_int_equal(resend_window_unsent(&w, 10), 3);
}

static void timeout_doubles_until_the_timer_is_started_again(void **state)
{
    struct resend_window w = {.timeout_ns = 100};
    (void)state;

    resend_window_start_timer(&w, (struct instant){1000});
    assert_false(resend_window_poll_timer(&w, (struct instant){1099}));
    assert_true(resend_window_poll_timer(&w, (struct instant){1100}));
    assert_int_equal(resend_window_due_at(&w).ns, 1300);
    assert_true(resend_window_poll_timer(&w, (struct instant){1350}));
    assert_int_equal(resend_window_due_at(&w).ns, 1750);
    resend_window_start_timer(&w, (struct instant){1400});
    assert_int_equal(resend_window_due_at(&w).ns, 1500);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(acknowledgement_frees_each_unit_once),
        cmocka_unit_test(late_acknowledgement_shortens_a_retransmission),
        cmocka_unit_test(timeout_doubles_until_the_timer_is_started_again),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
