/* SPDX-License-Identifier: Apache-2.0 */
/* Tests relaying between regions (src/replication/multi/relay.c). Sites 1 and 2 are in one
 * region, and site 3 is in another. rig.h describes the fixture. */
#include "rig.h"
#include "unit.h"

static struct rig *rig_with_two_regions(bool supports_relays)
{
    struct rig *r = rig_new();

    for (uint32_t i = 1; i <= RIG_SITES; i++) {
        causal_set_window(r->sites[i].core, 1 << 20, supports_relays);
        for (uint32_t k = 1; k <= RIG_SITES; k++)
            causal_set_peer_distant(r->sites[i].core, (struct server_id){k}, (i == 3) != (k == 3));
    }
    rig_advance_time(r, 10 * NS_PER_MS);
    return r;
}

static void disconnect(struct rig *r, uint32_t a, uint32_t b)
{
    r->drops_messages[a][b] = r->drops_messages[b][a] = true;
    causal_on_peer_disconnected(r->sites[a].core, (struct server_id){b}, r->now);
    causal_on_peer_disconnected(r->sites[b].core, (struct server_id){a}, r->now);
}

/* Makes a write on site 3 and returns whether that site sends the write to site 2. */
static bool is_sent_directly(struct rig *r)
{
    rig_deliver_all(r);
    const struct dot dot = rig_write(r, 3, 10);
    rig_end_iteration(r, 3);
    const bool is_direct = rig_is_queued(r, 3, 2, CAUSAL_MSG_ENTRIES);
    rig_deliver_all(r);
    assert_true(rig_has_write(r, 2, dot));
    return is_direct;
}

static void relayed_write_is_acknowledged(void **state)
{
    struct rig *r = rig_with_two_regions(true);

    (void)state;
    assert_false(is_sent_directly(r));
    assert_int_equal(causal_count_acks(r->sites[3].core, causal_last_own_dot(r->sites[3].core)), 2);
    rig_advance_time(r, NS_PER_SEC);
    for (uint32_t i = 1; i <= RIG_SITES; i++)
        assert_int_equal(rig_end_iteration(r, i)->wake_at.ns, 0);
    rig_free(r);
}

static void relay_is_unused_below_feature_level_4(void **state)
{
    struct rig *r = rig_with_two_regions(false);

    (void)state;
    assert_true(is_sent_directly(r));
    rig_free(r);
}

static void partitioned_relay_is_replaced_without_timeout(void **state)
{
    (void)state;
    for (uint32_t other = 2; other <= 3; other++) {
        struct rig *r = rig_with_two_regions(true);
        r->drops_messages[1][other] = r->drops_messages[other][1] = true;
        const struct dot missed = rig_write(r, 3, 10);
        rig_deliver_all(r);
        assert_false(rig_has_write(r, 2, missed));
        disconnect(r, 1, other);
        assert_true(is_sent_directly(r));
        rig_free(r);
    }
}

static void stalled_relay_is_replaced(void **state)
{
    struct rig *r = rig_with_two_regions(true);

    (void)state;
    r->sites[1].declines_entries = true;
    const struct dot dot = rig_write(r, 3, 10);
    rig_advance_time(r, 900 * NS_PER_MS);
    assert_false(rig_has_write(r, 2, dot));
    rig_advance_time(r, 200 * NS_PER_MS);
    assert_true(rig_has_write(r, 2, dot));
    rig_free(r);
}

static void undetected_relay_failure_is_bypassed(void **state)
{
    struct rig *r = rig_with_two_regions(true);

    (void)state;
    r->drops_messages[1][2] = true;
    const struct dot dot = rig_write(r, 3, 10);
    rig_advance_time(r, 11 * NS_PER_SEC);
    assert_true(rig_has_write(r, 2, dot));
    rig_free(r);
}

/* Site 2 has missed a write that both other sites have, and may request it from either. */
static void resend_request_goes_to_same_region_first(void **state)
{
    struct rig *r = rig_with_two_regions(true);

    (void)state;
    r->drops_messages[1][2] = true;
    rig_write(r, 1, 10);
    rig_advance_time(r, 50 * NS_PER_MS);
    r->drops_messages[1][2] = false;
    rig_write(r, 1, 10);
    rig_deliver_all(r);
    r->now.ns += 20 * NS_PER_SEC;
    rig_end_iteration(r, 2);
    assert_true(rig_is_queued(r, 2, 1, CAUSAL_MSG_RESEND));
    assert_false(rig_is_queued(r, 2, 3, CAUSAL_MSG_RESEND));
    rig_free(r);
}

static void truncated_relay_choice_is_rejected(void **state)
{
    struct rig *r = rig_with_two_regions(true);
    struct causal *c = r->sites[1].core;

    (void)state;
    causal_peer_find(r->sites[2].core, (struct server_id){1})->must_send_status = true;
    const struct causal_out *out = rig_end_iteration(r, 2);
    struct bytes status = out->msgs[out->n_msgs - 1].body;
    assert_int_equal(status.at[0], CAUSAL_MSG_STATUS);
    status.len--;
    assert_false(causal_receive(c, (struct server_id){2}, status, NULL, r->now, r->wall));
    assert_int_equal(causal_peer_find(c, (struct server_id){2})->wants.n, 1);
    rig_free(r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(relayed_write_is_acknowledged),
        cmocka_unit_test(relay_is_unused_below_feature_level_4),
        cmocka_unit_test(partitioned_relay_is_replaced_without_timeout),
        cmocka_unit_test(stalled_relay_is_replaced),
        cmocka_unit_test(undetected_relay_failure_is_bypassed),
        cmocka_unit_test(resend_request_goes_to_same_region_first),
        cmocka_unit_test(truncated_relay_choice_is_rejected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
