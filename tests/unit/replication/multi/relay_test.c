/* SPDX-License-Identifier: Apache-2.0 */
/* Tests relaying between regions (src/replication/multi/relay.c). Sites 1 and 2 are in one
 * region, and site 3 is in another. rig.h describes the fixture. */
#include "rig.h"
#include "unit.h"

static struct rig *regions_new(bool supports_relays)
{
    struct rig *r = rig_new();

    for (uint32_t i = 1; i <= RIG_SITES; i++) {
        causal_set_window(r->sites[i].core, 1 << 20, supports_relays);
        for (uint32_t k = 1; k <= RIG_SITES; k++)
            causal_set_peer_distant(r->sites[i].core, (struct server_id){k}, (i == 3) != (k == 3));
    }
    rig_pass(r, 10 * NS_PER_MS);
    return r;
}

static void disconnect(struct rig *r, uint32_t a, uint32_t b)
{
    r->deaf[a][b] = r->deaf[b][a] = true;
    causal_on_peer_disconnected(r->sites[a].core, (struct server_id){b}, r->now);
    causal_on_peer_disconnected(r->sites[b].core, (struct server_id){a}, r->now);
}

/* Makes a write on site 3 and returns whether that site sends the write to site 2. */
static bool is_sent_directly(struct rig *r)
{
    rig_carry(r);
    const struct dot dot = rig_write(r, 3, 10);
    rig_turn(r, 3);
    const bool is_direct = rig_says(r, 3, 2, CAUSAL_MSG_ENTRIES);
    rig_carry(r);
    assert_true(rig_has(r, 2, dot));
    return is_direct;
}

static void a_write_passes_through_the_relay_and_is_acknowledged(void **state)
{
    struct rig *r = regions_new(true);

    (void)state;
    assert_false(is_sent_directly(r));
    assert_int_equal(causal_count_acks(r->sites[3].core, causal_last_own_dot(r->sites[3].core)), 2);
    rig_pass(r, NS_PER_SEC);
    for (uint32_t i = 1; i <= RIG_SITES; i++)
        assert_int_equal(rig_turn(r, i)->wake_at.ns, 0);
    rig_free(r);
}

static void below_level_4_there_is_no_relay(void **state)
{
    struct rig *r = regions_new(false);

    (void)state;
    assert_true(is_sent_directly(r));
    rig_free(r);
}

static void a_partitioned_relay_is_replaced_without_a_timeout(void **state)
{
    (void)state;
    for (uint32_t other = 2; other <= 3; other++) {
        struct rig *r = regions_new(true);
        r->deaf[1][other] = r->deaf[other][1] = true;
        const struct dot missed = rig_write(r, 3, 10);
        rig_carry(r);
        assert_false(rig_has(r, 2, missed));
        disconnect(r, 1, other);
        assert_true(is_sent_directly(r));
        rig_free(r);
    }
}

static void a_relay_that_applies_nothing_is_replaced(void **state)
{
    struct rig *r = regions_new(true);

    (void)state;
    r->sites[1].refuses = true;
    const struct dot dot = rig_write(r, 3, 10);
    rig_pass(r, 900 * NS_PER_MS);
    assert_false(rig_has(r, 2, dot));
    rig_pass(r, 200 * NS_PER_MS);
    assert_true(rig_has(r, 2, dot));
    rig_free(r);
}

static void a_relay_that_fails_unnoticed_is_bypassed(void **state)
{
    struct rig *r = regions_new(true);

    (void)state;
    r->deaf[1][2] = true;
    const struct dot dot = rig_write(r, 3, 10);
    rig_pass(r, 11 * NS_PER_SEC);
    assert_true(rig_has(r, 2, dot));
    rig_free(r);
}

/* Site 2 has missed a write that both other sites have, and both are due to be asked. */
static void a_nearby_site_is_asked_first(void **state)
{
    struct rig *r = regions_new(true);

    (void)state;
    r->deaf[1][2] = true;
    rig_write(r, 1, 10);
    rig_pass(r, 50 * NS_PER_MS);
    r->deaf[1][2] = false;
    rig_write(r, 1, 10);
    rig_carry(r);
    r->now.ns += 20 * NS_PER_SEC;
    rig_turn(r, 2);
    assert_true(rig_says(r, 2, 1, CAUSAL_MSG_RESEND));
    assert_false(rig_says(r, 2, 3, CAUSAL_MSG_RESEND));
    rig_free(r);
}

static void a_truncated_relay_choice_is_rejected(void **state)
{
    struct rig *r = regions_new(true);
    struct causal *c = r->sites[1].core;

    (void)state;
    causal_peer_find(r->sites[2].core, (struct server_id){1})->must_send_status = true;
    const struct causal_out *out = rig_turn(r, 2);
    struct bytes beat = out->msgs[out->n_msgs - 1].body;
    assert_int_equal(beat.at[0], CAUSAL_MSG_STATUS);
    beat.len--;
    assert_false(causal_receive(c, (struct server_id){2}, beat, NULL, r->now, r->wall));
    assert_int_equal(causal_peer_find(c, (struct server_id){2})->wants.n, 1);
    rig_free(r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_write_passes_through_the_relay_and_is_acknowledged),
        cmocka_unit_test(below_level_4_there_is_no_relay),
        cmocka_unit_test(a_partitioned_relay_is_replaced_without_a_timeout),
        cmocka_unit_test(a_relay_that_applies_nothing_is_replaced),
        cmocka_unit_test(a_relay_that_fails_unnoticed_is_bypassed),
        cmocka_unit_test(a_nearby_site_is_asked_first),
        cmocka_unit_test(a_truncated_relay_choice_is_rejected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
